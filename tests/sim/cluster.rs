//! A few seeds with several nodes. Many are run by `m3-sim --cluster --seeds COUNT`.

use m3_sim::Event;
use m3_sim::cluster::{catch_up_after_idling, count_requests, run, run_with_site};

#[test]
#[ignore = "long"]
fn a_seed_of_a_cluster_is_the_same_run_each_time() {
    let held = |seed| run(seed).unwrap_or_else(|failure| panic!("{failure}"));
    // A run must acknowledge and compare enough samples, since a cluster that rejects everything
    // would trivially lose nothing.
    let usual = [(Event::SampleAcked, 20), (Event::SampleCompared, 200)];

    // The four seeds are runs without shard moves, with random moves, with scripted faults around
    // one move, and with downsampling.
    let moves = Some((Event::Finish, 0));
    let windows = Some((Event::WindowCompared, 100));
    for (first, own) in [(4, None), (1, None), (3, moves), (22, windows)] {
        // Any new task in the node changes the order of events in a seed's run, and so how much the
        // run exercises. So this tries up to five seeds of the same kind, which are eight apart.
        let mut runs = (first..).step_by(8).take(5).map(|seed| (seed, held(seed)));
        let busy = runs.find(|(seed, report)| {
            println!("seed {seed}: {report:?}");
            usual.into_iter().chain(own).all(|(event, least)| report.count(event) > least)
        });
        let (seed, report) = busy.expect("one of five seeds exercises enough");
        assert_eq!(report, held(seed), "seed {seed}");
    }
}

#[test]
#[ignore = "system"]
fn a_seed_with_a_second_site_is_the_same_run_each_time() {
    let held = |seed| run_with_site(seed).unwrap_or_else(|failure| panic!("{failure}"));
    // Any new task in the node changes the order of events in a seed's run, and so how much the run
    // exercises. So this tries up to five seeds.
    let busy = (0..5).map(|seed| (seed, held(seed))).find(|(seed, report)| {
        println!("seed {seed}: {report:?}");
        report.count(Event::SampleForwarded) > 20 && report.count(Event::CompleteResult) > 0
    });
    let (seed, report) = busy.expect("one of five seeds exercises enough");
    assert_eq!(report, held(seed), "seed {seed}");
}

#[test]
#[ignore = "system"]
fn queries_over_both_sites_are_compared_with_a_node_that_has_all_samples() {
    let report_of = |seed| run_with_site(seed).unwrap_or_else(|failure| panic!("{failure}"));
    let mut reports = (1..10).map(report_of);
    assert!(reports.any(|report| report.count(Event::ResultCompared) > 10));
}

#[test]
#[ignore = "system"]
fn replicas_merge_old_blocks_among_the_faults() {
    let report_of = |seed| run(seed).unwrap_or_else(|failure| panic!("{failure}"));
    assert!((0..24).map(report_of).any(|report| report.count(Event::PeriodFile) > 0));
}

#[test]
#[ignore = "system"]
fn requests_between_nodes_do_not_grow_with_the_cores() {
    let of_one_core = count_requests(3, 1);
    println!("{of_one_core:?}");
    assert_eq!(of_one_core.for_write, 2);
    // Per second and peer: two polls for writes that this node has missed, one poll for missed
    // deletions, and half a heartbeat.
    assert!(of_one_core.per_idle_second <= 7);
    assert_eq!(count_requests(3, 64), of_one_core);
}

#[test]
#[ignore = "system"]
fn a_write_takes_one_request_for_each_of_many_nodes() {
    let requests = count_requests(16, 2);
    println!("{requests:?}");
    assert_eq!(requests.for_write, 15);
}

#[test]
#[ignore = "system"]
fn a_replica_of_an_idle_cluster_catches_up_with_a_missed_write() {
    let took = catch_up_after_idling();
    println!("{took:?}");
    assert!(took.as_secs() < 6, "{took:?}");
}

#[test]
#[ignore = "system"]
fn rules_continue_when_the_clock_jumps_after_the_other_nodes_have_left() {
    run(2285).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "system"]
fn a_tenant_reaches_its_limit_while_shards_move_and_nodes_end() {
    let report_of = |seed| run(seed).unwrap_or_else(|failure| panic!("{failure}"));
    let mut reports = (1..300).step_by(12).map(report_of);
    let events = [Event::SeriesRejected, Event::Finish, Event::Kill];
    assert!(reports.any(|report| events.iter().all(|event| report.count(*event) > 0)));
}
