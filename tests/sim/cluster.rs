//! A few seeds with several nodes. Many are run by `m3-sim --cluster --seeds COUNT`.

use m3_sim::Event;
use m3_sim::cluster::{run, run_with_site};

#[test]
fn a_seed_of_a_cluster_is_the_same_run_each_time() {
    let held = |seed| run(seed).unwrap_or_else(|failure| panic!("{failure}"));
    // Without moves, with random ones, with a script of faults around one, and with downsampling.
    let first = [4, 1, 3, 22].map(held);
    assert_eq!(first, [4, 1, 3, 22].map(held));
    assert!(first[3].count(Event::WindowCompared) > 100, "{:?}", first[3]);
    assert!(first[2].count(Event::Finish) > 0, "{:?}", first[2]);
    // A cluster that rejects everything would lose nothing.
    for report in first {
        assert!(report.count(Event::SampleAcked) > 20, "{report:?}");
        assert!(report.count(Event::SampleCompared) > 200, "{report:?}");
    }
}

#[test]
fn a_seed_with_a_second_site_is_the_same_run_each_time() {
    let held = || run_with_site(0).unwrap_or_else(|failure| panic!("{failure}"));
    let report = held();
    assert_eq!(report, held());
    assert!(report.count(Event::SampleForwarded) > 20, "{report:?}");
    assert!(report.count(Event::CompleteResult) > 0, "{report:?}");
}
