//! A few seeds with retention rules. More are run by `m3-sim --retention --seeds COUNT`.

use m3_sim::cluster::{run_deltas, run_retention};
use m3_sim::{Event, Summary, run_seeds};

#[test]
#[ignore = "long"]
fn retention_rules_hold_among_deletions_moves_restores_and_wrong_clocks() {
    let Summary { report, failure, .. } = run_seeds(0..12, 2, run_retention);
    if let Some(failure) = failure {
        panic!("{failure}");
    }

    for event in [
        Event::HiddenSampleAbsent,
        Event::HiddenSampleBack,
        Event::RawSampleAwaitsWindow,
        Event::WindowValidated,
        Event::ExpiredBytesFreed,
        Event::Deletion,
        Event::MoveWhileHidden,
        Event::RestoredBackup,
        Event::WrongClock,
        Event::PeriodFile,
    ] {
        assert!(report.count(event) > 0, "no {event:?}: {report:?}");
    }
}

#[test]
#[ignore = "system"]
fn freed_series_do_not_return_with_a_power_failure() {
    for seed in [162, 411] {
        run_retention(seed).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
#[ignore = "long"]
fn deltas_count_once_with_downsampling_moves_a_bucket_and_another_site() {
    let Summary { report, failure, .. } = run_seeds(5..13, 2, run_deltas);
    if let Some(failure) = failure {
        panic!("{failure}");
    }

    for event in [
        Event::TotalCompared,
        Event::MoveWhileHidden,
        Event::LostDisk,
        Event::SiteOutage,
        Event::PeriodFile,
    ] {
        assert!(report.count(event) > 0, "no {event:?}: {report:?}");
    }
}

/// A node crashes twice around a late point at the end of a window, and is then replaced.
#[test]
#[ignore = "system"]
fn a_late_delta_keeps_its_interval_through_two_crashes_and_a_move() {
    run_deltas(4893).unwrap_or_else(|failure| panic!("{failure}"));
}
