//! Changes of the step, with times and values that follow from the definitions.

use crate::testing::{Memory, NULL};
use crate::time::{Zone, parse_time};

/// The request leaves out the first point.
fn memory() -> Memory {
    let mut memory = Memory::new(&[
        ("a", &[9.0, 1.0, 2.0, 3.0, NULL, 5.0, 6.0, 7.0, 8.0]),
        ("sparse", &[NULL, NULL, 0.0, NULL, 2.0, NULL, 3.0, NULL, 4.0]),
    ]);
    memory.request.range.start_ms = 10_000;
    memory
}

#[test]
fn intervals_get_the_aggregate_of_their_points() {
    let memory = memory();
    for (target, start, step, shown) in [
        ("summarize(a,'30s')", 0, 30, r#"summarize(a, "30s", "sum"): 3 8 21 -"#),
        ("summarize(a,'25s','count')", 0, 25, r#"summarize(a, "25s", "count"): 2 1 3 1"#),
        ("summarize(a,'30s','avg',true)", 10, 30, r#"summarize(a, "30s", "avg", true): 2 5.5 7.5"#),
        ("summarize(xFilesFactor(a,0.7),'30s')", 0, 30, r#"summarize(a, "30s", "sum"): - - 21 -"#),
        ("smartSummarize(a,'40s','max')", 10, 40, r#"smartSummarize(a, "40s", "max"): 3 8"#),
        (
            "smartSummarize(a,'1min','sum',true)",
            10,
            60,
            r#"smartSummarize(a, "1min", "sum"): 17 15"#,
        ),
        (
            "smartSummarize(a,'1min','sum','hours')",
            0,
            60,
            r#"smartSummarize(a, "1min", "sum"): 20 21"#,
        ),
        ("hitcount(a,'25s')", -10, 25, r#"hitcount(a, "25s"): 5 55 80 180"#),
        ("hitcount(a,'1min',true)", -30, 60, r#"hitcount(a, "1min"): 120 290"#),
        ("compressPeriodicGaps(sparse)", 20, 20, "compressPeriodicGaps(sparse): 0 2 3 4"),
        ("compressPeriodicGaps(a)", 10, 10, "compressPeriodicGaps(a): 1 2 3 - 5 6 7 8"),
    ] {
        assert_eq!(memory.show(target), shown);
        let series = memory.render(target).unwrap().remove(0);
        assert_eq!((series.start_ms, series.step_ms), (start * 1_000, step * 1_000), "{target}");
    }
}

#[test]
fn an_interval_may_be_shorter_than_the_step() {
    Memory::new(&[("a", &[1.0, NULL, 3.0])]).assert_shows(&[
        ("summarize(a,'5s')", r#"summarize(a, "5s", "sum"): 1 - - - 3 - -"#),
        ("hitcount(a,'5s')", r#"hitcount(a, "5s"): 5 5 - - 15 15"#),
    ]);
}

#[test]
fn the_range_is_aligned_in_the_time_zone_of_the_request() {
    let mut memory = memory();
    let zone = Zone::parse("Asia/Kolkata").unwrap();
    let time = |text| parse_time(text, 0, &zone).unwrap();
    memory.request.zone = zone.clone();
    memory.request.range.start_ms = time("10:20_20260108");
    memory.request.range.end_ms = time("11:00_20260108");

    for (unit, start) in [
        ("hours", "10:00_20260108"),
        ("1d", "00:00_20260108"),
        ("weeks", "00:00_20260105"),
        ("weeks7", "00:00_20260104"),
        ("months", "00:00_20260101"),
    ] {
        let series = memory.render(&format!("smartSummarize(a,'1d','sum','{unit}')")).unwrap();
        assert_eq!(series[0].start_ms, time(start), "{unit}");
    }
}

#[test]
fn consolidation_applies_only_above_max_data_points() {
    let mut memory = memory();
    assert_eq!(memory.show("cumulative(a)"), r#"consolidateBy(a,"sum"): 1 2 3 - 5 6 7 8"#);
    memory.request.max_data_points = Some(3);
    memory.assert_shows(&[
        ("cumulative(a)", r#"consolidateBy(a,"sum"): 6 11 15"#),
        ("consolidateBy(a,'first')", r#"consolidateBy(a,"first"): 1 5 7"#),
    ]);
}

#[test]
fn mistakes_say_what_would_be_right() {
    memory().assert_rejects(&[
        ("summarize(a,'')", "expected an interval in quotes"),
        ("summarize(a,'-1min')", "expected an interval of at least 1s"),
        ("hitcount(a,'0s')", "expected an interval of at least 1s"),
        ("summarize(a,'1h','best')", "expected an aggregation"),
        ("smartSummarize(a,'1h','sum','noon')", "expected one of 'years'"),
        ("consolidateBy(a,'median')", "expected one of 'sum'"),
        ("summarize(summarize(a,'100y'),'1s')", "points per series"),
        ("hitcount(summarize(a,'100y'),'1s')", "points per series"),
    ]);
}
