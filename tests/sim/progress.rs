//! Runs one seed of each script with overload or a half-broken node. Each script asserts its own
//! bounds. `m3-sim --progress --seeds COUNT` runs more seeds.

use m3_sim::Event;
use m3_sim::cluster::{ProgressScenario, run_progress};

fn play(scenario: ProgressScenario) {
    let report = run_progress(scenario as u64).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(report.count(Event::Scenario), 1);
}

#[test]
#[ignore = "system"]
fn a_backlog_on_all_nodes_does_not_deadlock_their_links() {
    play(ProgressScenario::Burst);
}

#[test]
#[ignore = "system"]
fn three_times_the_capacity_is_shed_and_the_capacity_is_served() {
    play(ProgressScenario::AboveCapacity);
}

#[test]
#[ignore = "system"]
fn a_cluster_recovers_within_ten_seconds_of_a_stall() {
    play(ProgressScenario::Stall);
}

#[test]
fn work_stops_on_all_nodes_when_its_clients_leave() {
    play(ProgressScenario::ClientsLeave);
}

#[test]
#[ignore = "system"]
fn rules_keep_their_share_of_the_cores_beside_a_flood_of_queries() {
    play(ProgressScenario::RulesBesideFlood);
}

#[test]
#[ignore = "system"]
fn retries_do_not_multiply_failing_writes() {
    play(ProgressScenario::FailingWrites);
}

#[test]
#[ignore = "system"]
fn a_node_that_cannot_call_out_harms_no_other() {
    play(ProgressScenario::CannotCallOut);
}

#[test]
#[ignore = "system"]
fn a_node_that_cannot_reach_one_peer_harms_no_other() {
    play(ProgressScenario::CannotReachOnePeer);
}

#[test]
#[ignore = "system"]
fn reads_avoid_a_node_with_a_slow_disk() {
    play(ProgressScenario::SlowDisk);
}

#[test]
#[ignore = "system"]
fn reads_avoid_a_node_with_a_slow_network() {
    play(ProgressScenario::SlowNetwork);
}

#[test]
#[ignore = "system"]
fn reads_avoid_a_node_that_cannot_reach_the_bucket() {
    play(ProgressScenario::CannotReachBucket);
}

#[test]
#[ignore = "system"]
fn reads_avoid_a_node_that_alone_lacks_objects() {
    play(ProgressScenario::LacksObjects);
}

#[test]
#[ignore = "system"]
fn a_node_that_cannot_reach_alertmanager_leaves_its_groups_to_the_others() {
    play(ProgressScenario::CannotReachAlertmanager);
}

#[test]
#[ignore = "system"]
fn other_replicas_forward_for_a_node_that_cannot_reach_the_target() {
    play(ProgressScenario::CannotReachTarget);
}

#[test]
#[ignore = "system"]
fn a_node_at_its_memory_limit_leaves_its_groups_to_the_others() {
    play(ProgressScenario::FullMemory);
}

#[test]
#[ignore = "system"]
fn nodes_use_the_last_addresses_while_the_name_server_fails() {
    play(ProgressScenario::FailingNameServer);
}

#[test]
#[ignore = "system"]
fn files_that_hang_stop_neither_scrapes_nor_the_disk() {
    play(ProgressScenario::HangingMount);
}

#[test]
#[ignore = "system"]
fn nodes_whose_log_is_not_read_go_on_serving() {
    play(ProgressScenario::StuckLog);
}

#[test]
#[ignore = "system"]
fn nodes_take_more_series_than_their_memory_holds_and_recover() {
    play(ProgressScenario::SeriesBurst);
}

/// Writes that wait for the stalled commit log fill the links to the node's cores.
#[test]
#[ignore = "system"]
fn statsd_owners_are_polled_although_writes_fill_their_links() {
    run_progress(692).unwrap_or_else(|failure| panic!("{failure}"));
}

/// The node has 12 MiB free, and too few series for an eviction to free more.
#[test]
#[ignore = "system"]
fn a_replica_with_little_free_memory_catches_up() {
    run_progress(1044).unwrap_or_else(|failure| panic!("{failure}"));
}
