//! Shifts and slices, with results that follow from the definitions.

use crate::series::Range;
use crate::testing::Memory;
use crate::time::{Unit, Zone, parse_time};

/// The request covers the values 4 and 5.
fn memory() -> Memory {
    let mut memory = Memory::new(&[("a", &[0.0, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0])]);
    memory.request.range = Range { start_ms: 40_000, end_ms: 60_000 };
    memory
}

#[test]
fn values_come_from_another_time() {
    memory().assert_shows(&[
        ("timeShift(a,'20s')", "timeShift(a,\"-20s\"): 2 3"),
        ("timeShift(a,'+10s')", "timeShift(a,\"+10s\"): 5 6"),
        ("timeShift(timeShift(a,'-30s'),'+10s')", "timeShift(timeShift(a,\"-30s\"),\"+10s\"): 2 3"),
        ("timeStack(a,'20s',1,3)", "timeShift(a, -20s, 1): 2 3\ntimeShift(a, -20s, 2): 0 1"),
        ("timeStack(a,'10s20s',1,2)", "timeShift(a, -10s20s, 1): 1 2"),
        ("timeStack(a,'+10s',2,3)", "timeShift(a, +10s, 2): 6 7"),
        ("timeStack(a,'1d',3,3)", ""),
        ("timeSlice(a,'-30s')", "timeSlice(a, \"-30s\", \"now\"): - 5"),
        ("timeSlice(a,'-40s','-40s')", "timeSlice(a, \"-40s\", \"-40s\"): 4 -"),
    ]);
}

#[test]
fn only_the_shifted_range_is_fetched() {
    let memory = memory();
    assert_eq!(memory.render("timeShift(a,'30s')").unwrap()[0].start_ms, 40_000);
    let ranges: Vec<Range> = memory.fetches.take().into_iter().map(|fetch| fetch.0).collect();
    assert_eq!(ranges, [Range { start_ms: 10_000, end_ms: 30_000 }]);
}

#[test]
fn a_shift_can_keep_the_local_time_of_day() {
    let mut memory = memory();
    let zone = Zone::parse("Europe/Berlin").unwrap();
    let noon = |day| parse_time(&format!("12:00_202603{day}"), 0, &zone).unwrap();
    memory.request.zone = zone.clone();
    memory.request.range = Range { start_ms: noon(30), end_ms: noon(30) + 60_000 };
    for (align, start_ms) in [(true, noon(23)), (false, noon(23) - Unit::Hour.ms())] {
        let series = memory.render(&format!("timeShift(a,'1w',alignDST={align})")).unwrap();
        assert_eq!((series[0].start_ms, memory.fetches.take()[0].0.start_ms), (noon(30), start_ms));
    }
}

#[test]
fn mistakes_say_what_would_be_right() {
    memory().assert_rejects(&[
        ("timeShift(a,'')", "expected an interval"),
        ("timeStack(a,'é')", "expected an interval"),
        ("timeStack(a,'1s',-1e30,1e30)", "fetches per request"),
        ("timeStack(a,'1y',9000,9001)", "expected shifts of less than 8000 years"),
        ("timeSlice(a,'xx')", "startSliceAt of timeSlice is 'xx'; expected a time"),
    ]);
}
