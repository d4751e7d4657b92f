//! Moving windows: results for a short series, and every aggregation against its definition.

use super::window::Window;
use crate::reduce::{NAMES, Reducer};
use crate::series::Range;
use crate::testing::{Memory, NULL};

/// The request covers the last four points.
fn memory() -> Memory {
    let mut memory = Memory::new(&[("a", &[1.0, 5.0, 3.0, NULL, 8.0, 2.0, 6.0])]);
    memory.request.range.start_ms = 30_000;
    memory
}

#[test]
fn a_window_ends_before_its_point() {
    memory().assert_shows(&[
        ("movingAverage(a,3)", "movingAverage(a,3): 3 4 5.5 5"),
        ("movingAverage(a,'35s')", "movingAverage(a,\"35s\"): 3 4 5.5 5"),
        ("movingAverage(a,'-30s',0.7)", "movingAverage(a,\"-30s\"): 3 - - -"),
        ("movingAverage(xFilesFactor(a,1),2)", "movingAverage(a,2): 4 - - 5"),
        ("movingSum(a,'2')", "movingSum(a,2): 8 3 8 10"),
        ("movingSum(a,1)", "movingSum(a,1): 3 - 8 2"),
        ("movingMin(a,3)", "movingMin(a,3): 1 3 3 2"),
        ("movingMax(a,100)", "movingMax(a,100): 5 5 8 8"),
        ("movingMedian(a,3)", "movingMedian(a,3): 3 5 8 8"),
        ("movingWindow(a,3,'avg')", "movingAverage(a,3): 3 4 5.5 5"),
        ("movingWindow(a,3,'diff')", "movingDiff(a,3): -7 2 -5 6"),
        ("exponentialMovingAverage(a,3)", "exponentialMovingAverage(a,3): 3 5.5 3.75 4.875"),
        ("stdev(a,2)", "stddev(a,2): - 0 3 2"),
        ("stdev(a,5,0.6)", "stddev(a,5): - - - 2.494438"),
        ("movingAverage(missing,3)", ""),
    ]);
}

#[test]
fn only_the_extended_range_is_fetched() {
    let memory = memory();
    assert_eq!(memory.render("movingAverage(a,2)").unwrap()[0].start_ms, 30_000);
    let ranges: Vec<Range> = memory.fetches.take().into_iter().map(|fetch| fetch.0).collect();
    assert_eq!(ranges, [Range { start_ms: 10_000, end_ms: 70_000 }]);
}

#[test]
fn points_refer_to_the_step_of_the_argument() {
    let target = "movingSum(smartSummarize(a,'20s'),1)";
    let expected = "movingSum(smartSummarize(a, \"20s\", \"sum\"),1): 8 8";
    assert_eq!(memory().show(target), expected);
    // The step of a line is half of the range, so no extension is ever long enough.
    assert_eq!(memory().show("movingSum(aggregateLine(a),5)"), "");
}

#[test]
fn mistakes_say_what_would_be_right() {
    memory().assert_rejects(&[
        ("movingSum(a,0)", "expected a positive number of points or interval"),
        ("movingSum(a,'5s')", "expected at least the step of the series, 10s"),
        ("movingSum(a,'zz')", "expected an interval"),
        ("movingSum(a,'10y')", "points per series"),
        ("movingSum(a,1e30)", "points per series"),
        ("movingWindow(a,2,'stddev')", "or the function stdev"),
        ("stdev(a,-1)", "expected a positive number of points"),
    ]);
}

#[test]
fn every_aggregation_agrees_with_its_definition() {
    let mut values: Vec<f64> = (0..400).map(|n| f64::from(n * n % 37 - 15) / 7.0 + 0.1).collect();
    values[40..50].fill(NULL);
    (values[3], values[10], values[20], values[22]) =
        (NULL, 1e18, f64::INFINITY, f64::NEG_INFINITY);

    for name in NAMES.iter().chain(&["p0", "p90", "p100"]) {
        let reducer = Reducer::parse(name).unwrap();
        for points in [1, 2, 7, 360, 361, 400] {
            let results = Window { points, reducer, total: points, factor: 0.0 }.results(&values);
            assert_eq!(results.len(), values.len() + 1 - points);

            for (index, (window, result)) in values.windows(points).zip(results).enumerate() {
                let expected = match reducer {
                    Reducer::Median => Reducer::Percentile(50.0).reduce(window),
                    _ => reducer.reduce(window),
                };
                let is_close =
                    (result - expected).abs() <= 1e-12 * expected.abs().clamp(1.0, 1e300);
                assert!(
                    is_close || result == expected || (result.is_nan() && expected.is_nan()),
                    "{name} of {points} at {index}: {result}, not {expected}"
                );
            }
        }
    }
}

#[test]
fn long_series_stay_accurate() {
    let counter: Vec<f64> = (0..20_000).map(|n| 1e15 + f64::from(n)).collect();
    let memory = Memory::new(&[("constant", &vec![0.1; 20_000]), ("counter", &counter)]);
    for (target, expected) in [
        ("derivative(movingAverage(constant,30))", 0.0),
        ("derivative(movingAverage(constant,400))", 0.0),
        ("derivative(movingMedian(counter,100))", 1.0),
        ("stdev(constant,100)", 0.0),
        ("round(stdev(counter,7),9)", 2.0),
    ] {
        let values = memory.render(target).unwrap().remove(0).values;
        assert_eq!(values.len(), 20_000);
        assert_eq!(values[401..].iter().find(|value| **value != expected), None, "{target}");
    }
}
