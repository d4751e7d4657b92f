//! A few seeds with scrape targets. More are run by `m3-sim --scraping --seeds COUNT`.

use m3_sim::cluster::run_scraping;
use m3_sim::{Event, Summary, run_seeds};

#[test]
#[ignore = "long"]
fn no_fault_of_a_cluster_shows_in_the_series_of_its_targets() {
    let Summary { report, failure, .. } = run_seeds(0..6, 2, run_scraping);
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    assert!(report.count(Event::PeriodFile) > 0, "no blocks were merged: {report:?}");
}

/// A node is cut off from its peers and its targets, and returns just after a series has ended that
/// only its peers have seen.
#[test]
#[ignore = "system"]
fn series_that_begin_and_end_while_their_owner_is_cut_off_get_stale_markers() {
    run_scraping(1249).unwrap_or_else(|failure| panic!("{failure}"));
}
