//! Runs seeds of the simulator: `M3RING_SIM_SEEDS` of them, from `M3RING_SIM_FROM` on. For many
//! seeds, `cargo run --profile sim -p m3-sim -- --seeds COUNT` is faster.

use m3_sim::{Event, Summary, run, run_seeds};
use m3_testing::setting;

const SEEDS: u64 = 20;
const THREADS: u64 = 2;

#[test]
#[ignore = "system"]
fn acknowledged_is_readable_and_readable_was_sent() {
    let from = setting("M3RING_SIM_FROM", 0);
    let end = from + setting("M3RING_SIM_SEEDS", SEEDS);
    let Summary { report: total, failure, .. } = run_seeds(from..end, THREADS, run);
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    println!("seeds {from} to {end}: {total:?}");

    // Checks that the seeds did real work, since a run in which nothing happens violates no
    // invariant.
    if end - from >= SEEDS {
        let samples = [Event::SampleAcked, Event::SampleCompared];
        assert!(samples.iter().all(|event| total.count(*event) > 10_000), "{total:?}");
        let events =
            [Event::Kill, Event::PowerCut, Event::Stop, Event::FaultExit, Event::PeriodFile];
        assert!(events.iter().all(|event| total.count(*event) > 0), "{total:?}");
    }
}

#[test]
#[ignore = "system"]
fn a_seed_is_the_same_run_each_time() {
    for seed in 1000..1002 {
        let first = run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        let again = run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(first, again, "seed {seed} ran differently the second time");
    }
}
