//! Stores the details of samples as runs, and compares them with what was written for each sample.

use super::{DetailRun, DetailRuns, SeriesDetails, assign, runs_of};
use m3_metric::Details;
use m3_testing::Random;

#[test]
fn each_sample_has_the_details_that_were_written_last() {
    let mut random = Random::or_seed("each_sample_has_the_start", 5);
    for _ in 0..2_000 {
        let times: Vec<i64> = (0..random.below(20) as i64).map(|at| at * 3).collect();
        let run = |random: &mut Random| {
            let first_ns = random.below(60) as i64;
            let last_ns = first_ns + random.below(20) as i64;
            let start_ms = 1_800_000_000_000 + random.below(4) as i64;
            DetailRun { first_ns, last_ns, details: Details::with_start(start_ms) }
        };
        let runs: Vec<DetailRun> = (0..random.below(6)).map(|_| run(&mut random)).collect();
        let mut all = vec![Details::with_start(7)];
        assign(&runs, &times, &mut all);

        let covers = |run: &&DetailRun, ts| run.first_ns <= ts && ts <= run.last_ns;
        let last = |ts: &i64| runs.iter().rev().find(|run| covers(run, *ts));
        let of = |ts| last(ts).map_or(Details::NONE, |run| run.details);
        let wanted: Vec<Details> = times.iter().map(of).collect();
        assert_eq!(all, wanted, "{runs:?}");

        let mut packed = Vec::new();
        let mut again = Vec::new();
        runs_of(&times, &all, |run| packed.push(run));
        assign(&packed, &times, &mut again);
        assert_eq!(again, all);
    }
}

#[test]
fn a_counter_takes_one_run_until_it_resets() {
    let mut starts = DetailRuns::default();
    let of = Details::with_start;
    let start = |ts_ns, start_ms| SeriesDetails { series: 3, ts_ns, details: of(start_ms) };
    (1..=100).for_each(|ts| starts.note(start(ts, 1)));
    let after_one = starts.memory_bytes();
    (101..=200).for_each(|ts| starts.note(start(ts, 100)));

    let run = |first_ns, last_ns, start_ms| {
        let details = of(start_ms);
        DetailRun { first_ns, last_ns, details }
    };
    assert!(starts.of(3).eq([run(1, 100, 1), run(101, 200, 100)]));
    assert!(starts.memory_bytes() > after_one);

    starts.rename(3, 4);
    assert_eq!((starts.of(3).count(), starts.of(4).count()), (0, 2));
    starts.expire(101);
    assert!(starts.of(4).eq([run(101, 200, 100)]));
    assert!(starts.remove(4) > 0 && starts.is_empty() && starts.memory_bytes() == 0);
}
