//! A few seeds with a bucket. More are run by `m3-sim --bucket --seeds COUNT`.

use m3_sim::cluster::run_bucket;
use m3_sim::{Event, Summary, run_seeds};

#[test]
#[ignore = "system"]
fn objects_stay_among_late_requests_crashes_clones_restores_and_moves() {
    let Summary { report, failure, .. } = run_seeds(0..20, 2, run_bucket);
    if let Some(failure) = failure {
        panic!("{failure}");
    }

    for event in [
        Event::SampleCompared,
        Event::ObjectUploaded,
        Event::ObjectCollected,
        Event::SlowRequest,
        Event::LostRequest,
        Event::LostResponse,
        Event::LateRequest,
        Event::Deletion,
        Event::RetentionChange,
        Event::PowerCut,
        Event::Clone,
        Event::RestoredBackup,
        Event::Attach,
        Event::CandidateChosen,
    ] {
        assert!(report.count(event) > 0, "no {event:?}: {report:?}");
    }
}

#[test]
#[ignore = "system"]
fn objects_are_safe_in_races_with_collection_deletions_moves_and_damage() {
    // Every 45th seed, from seed 2 on, plays a scripted race condition instead of random steps.
    // These seeds cycle through the eleven scripts.
    let Summary { report, failure, .. } = run_seeds(0..11, 2, |turn| run_bucket(2 + 45 * turn));
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    assert_eq!(report.count(Event::Scenario), 11, "{report:?}");
    assert_eq!(report.count(Event::AdoptionRaced), 4, "{report:?}");
}

#[test]
#[ignore = "system"]
fn the_claims_of_earlier_runs_go_after_a_day_of_short_runs() {
    let report = run_bucket(35).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(report.count(Event::Scenario), 1);
}

#[test]
#[ignore = "system"]
fn snapshots_that_are_renamed_do_not_disturb_claims() {
    let report = run_bucket(38).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(report.count(Event::Scenario), 1);
}

#[test]
fn a_seed_with_a_bucket_gives_the_same_run_each_time() {
    let [first, second] = [0, 0].map(|seed| run_bucket(seed).unwrap_or_else(|it| panic!("{it}")));
    assert_eq!(first, second);
}

#[test]
#[ignore = "system"]
fn a_recovery_puts_a_rewrite_after_an_object_that_a_wrong_clock_has_dated() {
    run_bucket(2371).unwrap_or_else(|failure| panic!("{failure}"));
}

/// A removed node still claims a deletion that the others have replaced by a later one.
#[test]
#[ignore = "system"]
fn a_recovery_keeps_the_samples_that_were_written_after_a_repeated_deletion() {
    run_bucket(2227).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "system"]
fn an_object_of_fewer_cores_is_rewritten_for_all_shards_after_moves() {
    run_bucket(20347).unwrap_or_else(|failure| panic!("{failure}"));
}
