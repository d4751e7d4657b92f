//! One seed of each script for rules. More are run by `m3-sim --rules --seeds COUNT`.

use m3_sim::cluster::{RulerScenario, run_pages, run_rules};
use m3_sim::{Event, Report};

fn play(scenario: RulerScenario) -> Report {
    let report = run_rules(scenario as u64).unwrap_or_else(|failure| panic!("{failure}"));
    for event in [Event::RecordedSampleCompared, Event::AlertStateValidated, Event::AlertReceived] {
        assert!(report.count(event) > 50, "{report:?}");
    }
    report
}

#[test]
#[ignore = "system"]
fn alerts_and_recorded_series_continue_over_20_kills_of_leaders() {
    assert_eq!(play(RulerScenario::LeadersKilled).count(Event::RulerFailover), 20);
}

#[test]
#[ignore = "long"]
fn alerts_and_recorded_series_continue_over_20_kills_while_etcd_is_down() {
    assert_eq!(play(RulerScenario::LeadersKilledWithoutEtcd).count(Event::RulerFailover), 20);
}

#[test]
#[ignore = "system"]
fn rules_do_not_wait_for_senders_after_the_nodes_have_restarted_one_by_one() {
    run_rules(36).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "system"]
fn a_leader_that_was_cut_off_continues_the_alerts_of_its_successor() {
    play(RulerScenario::LeaderReturns);
}

#[test]
#[ignore = "system"]
fn rules_fail_visibly_and_alerts_keep_firing_while_all_nodes_are_cut_off() {
    play(RulerScenario::NodesPartitioned);
}

#[test]
#[ignore = "system"]
fn the_last_node_keeps_the_alerts_of_dead_leaders_firing() {
    play(RulerScenario::MajorityKilled);
}

#[test]
#[ignore = "system"]
fn the_last_node_reports_failing_rules_although_its_first_request_to_alertmanager_fails() {
    run_rules(697).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "system"]
fn rules_continue_after_a_restart_of_all_nodes_and_do_so_alike_in_each_run() {
    assert_eq!(play(RulerScenario::ClusterRestarts), play(RulerScenario::ClusterRestarts));
}

#[test]
#[ignore = "system"]
fn rules_continue_after_a_restart_of_a_standalone_node() {
    play(RulerScenario::StandaloneRestarts);
}

#[test]
fn a_pager_gets_each_page_and_each_resolution_once() {
    // Seed 564 suspends a node's machine while one of the node's cores has no scrape target. Later
    // the node loses its quorum.
    for seed in [1, 2, 3, 564] {
        let report = run_pages(seed).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.count(Event::PageCompared) >= 10, "{report:?}");
    }
}
