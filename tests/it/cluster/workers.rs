//! Nodes with more workers than the machine of the tests has CPUs.

use super::machines::{TestCluster, prepare};
use crate::harness::{now_ms, wait_until, write_body};
use crate::{cache, wide_queries};

const SERIES: usize = 200;
const ROUNDS: i64 = 5;

#[test]
#[ignore = "system"]
fn a_write_takes_one_link_to_each_replica_however_many_workers_that_has() {
    let Some((etcd, specs)) = prepare() else { return };
    let workers = [4, 7, 1];
    for (spec, count) in specs.iter().zip(workers) {
        spec.configure(&format!("io: {{workers: {count}}}"));
    }
    let cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let links = || cluster.node(0).metric("m3ring_links{direction=\"out\"}");
    let main_links = f64::from(2 * workers[0]);
    wait_until("every worker has a link to each other node", || links() == main_links);

    let mut client = cluster.node(0).client();
    let numbers = Vec::from_iter((0..SERIES).map(|number| number.to_string()));
    let labels = Vec::from_iter(numbers.iter().map(|n| [("__name__", "up"), ("n", n.as_str())]));
    let begin_ms = now_ms() - ROUNDS;
    for round in 0..ROUNDS {
        let samples = [(begin_ms + round, 1.0)];
        let series = Vec::from_iter(labels.iter().map(|labels| (&labels[..], &samples[..])));
        client.remote_write(&write_body(&series)).expect(200);
    }

    for at in 0..3 {
        wait_until("every replica has stored all samples", || {
            cluster.node(at).metric("m3ring_samples_stored_total{namespace=\"default\"}")
                >= SERIES as f64 * ROUNDS as f64
        });
    }
    assert_eq!(links(), main_links + 2.0);
}

#[test]
#[ignore = "system"]
fn a_backlog_from_before_the_start_of_the_replicas_is_sent_once() {
    let before_start_ms = now_ms() - 1000;
    let Some(cluster) = TestCluster::start(3) else { return };
    let stored = || cluster.node(0).metric("m3ring_samples_stored_total{namespace=\"default\"}");

    // A write may also be repeated because a replica is not ready for it.
    let times_stored = |write: i64| {
        let before = stored();
        cluster.client(0).write("backlog", &[(before_start_ms - write, 1.0)]).expect(200);
        wait_until("the coordinator has stored its own share", || stored() > before);
        stored() - before
    };
    let counts = Vec::from_iter((0..5).map(times_stored));
    assert!(counts.contains(&1.0), "{counts:?}");
}

#[test]
#[ignore = "long"]
fn a_node_sends_each_group_once_however_many_workers_it_has() {
    let Some((etcd, specs)) = prepare() else { return };
    specs.iter().for_each(|spec| {
        spec.configure("io: {workers: 8}\ncoordinator: {query: {dialect: prometheus}}")
    });
    let cluster = TestCluster::start_some(etcd, specs, 3, 1, 63);
    let mut client = cluster.client(0);
    let end_s = now_ms() / 1000;
    wide_queries::write(&mut client, end_s);
    wide_queries::check_responses(&mut client, end_s);

    let received = || cluster.node(0).metric("m3ring_link_bytes_total{direction=\"in\"}");
    let before = received();
    wide_queries::query(&mut client, wide_queries::BY_POD, end_s, "");
    // Two nodes send 200 groups of 361 steps, with 24 bytes for each.
    let ratio = (received() - before) / f64::from(2 * 200 * 361 * 24);
    assert!((0.9..1.2).contains(&ratio), "{ratio}");
}

#[test]
#[ignore = "system"]
fn late_samples_leave_the_cached_results_of_other_metrics_and_times() {
    let Some((etcd, specs)) = prepare() else { return };
    let cluster = TestCluster::start_with_cold_writes(etcd, specs);
    cache::check_invalidation_by_metric(cluster.node(0));
    cache::check_invalidation_by_time(cluster.node(0));
}
