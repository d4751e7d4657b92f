//! A real Prometheus writes and a dashboard reads, while the commands of the manual turn one node
//! into three, add a fourth, replace a destroyed one, and remove one.

use crate::cluster::faults::load::query_at_level;
use crate::cluster::faults::prometheus::{RETRIED, config, newest_ms, wait_for_scrape};
use crate::cluster::machines::{TestCluster, prepare_many};
use crate::cluster::mistakes::until_unready;
use crate::cluster::security::command;
use crate::harness::{Client, now_ms, peer};
use crate::prometheus::{Prometheus, free_addr};
use crate::queries::same;
use std::time::Duration;

type Cluster = TestCluster<5>;

/// Runs a command with the configuration of node `a`.
fn run(cluster: &Cluster, line: &str) {
    let output = command(&cluster.specs[0], &line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "m3ring {line}: {output:?}");
}

/// Starts a new node, and returns it as the commands name it.
fn start(cluster: &mut Cluster, at: usize) -> String {
    cluster.revive(at);
    let spec = &cluster.specs[at];
    until_unready(spec, &format!("not node {}", spec.id));
    format!("{}={}", spec.id, spec.peer_addr())
}

fn grow_to_three(cluster: &mut Cluster) {
    cluster.nodes[0].take().unwrap().terminate();
    cluster.specs[0].configure("{}");
    // An unoptimized node takes long to read a placement with the default number of shards.
    let endpoint = cluster.specs[0].peer_addr();
    run(cluster, &format!("cluster found --endpoint {endpoint} --shards 33"));
    cluster.revive(0);
    cluster.wait_until_ready(0);
    let [b, c] = [1, 2].map(|at| start(cluster, at));
    run(cluster, &format!("placement add {b} {c} --replicas 3"));
}

fn add_replace_and_remove(cluster: &mut Cluster) {
    let d = start(cluster, 3);
    run(cluster, &format!("placement add {d}"));
    cluster.kill(2);
    cluster.specs[2].wipe();
    let e = start(cluster, 4);
    run(cluster, &format!("placement replace c {e}"));
    run(cluster, "placement remove b");
    cluster.nodes[1].take().unwrap().terminate();
}

/// Counts the samples of a histogram until `end_ms`. The response must have no warning.
fn count_buckets(client: &mut Client, end_ms: i64) -> f64 {
    let query = "sum(count_over_time(prometheus_tsdb_compaction_duration_seconds_bucket[1h]))";
    let response = query_at_level(client, query, end_ms, "unstrict_majority").unwrap().expect(200);
    assert_eq!(response.header("m3-results-limited"), None, "{}", response.text());
    assert!(response.json()["warnings"].is_null(), "{}", response.text());
    response.json()["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap()
}

#[test]
#[ignore = "long"]
fn neither_prometheus_nor_a_dashboard_notices_that_the_cluster_changes() {
    let Some(program) = peer("prometheus") else { return };
    let Some((etcd, mut specs)) = prepare_many() else { return };
    (specs[0].cores, specs[3].cores) = ("0,1", "0,1");
    let mut cluster = Cluster { etcd, specs, nodes: Default::default() };
    cluster.specs[0].configure("db: {discovery: {type: m3db_single_node}}");
    cluster.revive(0);
    let own = free_addr();
    let mut reader = cluster.client(0);
    let mut writer = Prometheus::run(&program, own, &config(own, cluster.specs[0].api()));
    wait_for_scrape(&mut reader);
    grow_to_three(&mut cluster);

    let mut reader = cluster.client(0);
    let grown_ms = now_ms();
    // The second scrape shows that the request with the first one was acknowledged.
    (0..2).for_each(|_| wait_for_scrape(&mut reader));
    let retried = writer.total(RETRIED);
    let buckets = count_buckets(&mut reader, grown_ms);
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| add_replace_and_remove(&mut cluster));
        while !operator.is_finished() {
            assert!(newest_ms(&mut reader) > grown_ms);
            assert_eq!(count_buckets(&mut reader, grown_ms), buckets);
            std::thread::sleep(Duration::from_millis(250));
        }
    });
    let everything = "{job=\"own\"}[1h]";
    let end_ms = now_ms();
    (0..2).for_each(|_| wait_for_scrape(&mut reader));
    let [failed, dropped] = ["failed", "dropped"]
        .map(|kind| writer.total(&format!("prometheus_remote_storage_samples_{kind}_total")));
    assert_eq!([writer.total(RETRIED), failed, dropped], [retried, 0.0, 0.0]);
    let scraped = writer.client.instant(everything, end_ms);
    drop(writer);
    let placement = cluster.placement(0);
    assert_eq!(placement.instances.keys().collect::<Vec<_>>(), ["a", "d", "e"]);
    assert_eq!(placement.replicas, 3);
    // Neither of the nodes that are left was there when most of the samples were written.
    cluster.kill(0);
    let held = query_at_level(&mut cluster.client(4), everything, end_ms, "majority").unwrap();
    same(&scraped, &held.expect(200).json()).unwrap_or_else(|why| panic!("{why}"));
}
