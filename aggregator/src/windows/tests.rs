//! Windows in and out of order, what is in doubt, and limits.

use super::*;
use crate::kinds::Aggregation::Sum;
use m3_testing::Random;
use std::collections::BTreeMap;

const S: i64 = m3_metric::time::NS_PER_S;
const SLOT: Slot = Slot(39);

fn windows() -> Windows {
    let mut windows = Windows::new(Span(10 * S), 0);
    windows.keep_previous(true);
    windows
}

/// The ends in seconds and the sums of the closed windows from the one that ends at `first_s`.
fn sums(windows: &Windows, first_s: i64) -> Result<Vec<(i64, f64)>, InDoubt> {
    let mut found = Vec::new();
    let range = (first_s * S, windows.closed_ns());
    windows.has_closed(range.0, range.1).then_some(()).ok_or(InDoubt)?;
    windows.between(SLOT, range, &mut found)?;
    Ok(found.iter().map(|(end_ns, one)| (end_ns / S, one.value(Sum).unwrap())).collect())
}

fn retire(windows: &mut Windows, until_s: i64) {
    while windows.retire(until_s * S, 1, |_, _| {}) {}
}

#[test]
fn a_window_has_its_start_and_not_its_end() {
    let mut windows = windows();
    for (s, value) in [(9, 1.0), (10, 2.0), (20, 8.0), (19, 4.0)] {
        assert_eq!(windows.observe(SLOT, s * S, value), Observed::Counted);
    }

    windows.close(20 * S);
    assert_eq!(sums(&windows, 10), Ok(vec![(10, 1.0), (20, 6.0)]));
    assert_eq!(windows.observe(SLOT, 19 * S + 1, 1.0), Observed::Later);
    assert_eq!(sums(&windows, 10), Err(InDoubt));
    assert_eq!(windows.observe(SLOT, 21 * S, 1.0), Observed::Counted);

    windows.close(30 * S);
    assert_eq!(sums(&windows, 30), Ok(vec![(30, 9.0)]));
}

#[test]
fn ends_are_floored_and_held() {
    let windows = windows();
    let ends = [(-1, 0), (0, 10), (-10, 0), (-11, -10), (9, 10)];
    assert!(ends.iter().all(|(s, end)| windows.end_of(s * S) == end * S));
    assert_eq!(windows.end_of(i64::MAX), i64::MAX);
    assert_eq!(windows.end_of(i64::MIN).rem_euclid(10 * S), 0);
}

#[test]
fn slots_and_memory_are_reused_without_their_samples() {
    let mut windows = windows();
    for s in [1, 11] {
        let _ = windows.observe(SLOT, s * S, 1.0);
    }

    windows.close(10 * S);
    retire(&mut windows, 10);
    windows.clear(SLOT);

    let _ = windows.observe(SLOT, 21 * S, 3.0);
    windows.close(30 * S);
    assert_eq!(sums(&windows, 20), Ok(vec![(30, 3.0)]));
    assert_eq!(windows.before(SLOT, 30 * S, 0), Ok(None));
    assert_eq!(sums(&windows, 10), Err(InDoubt), "it is retired");
}

#[test]
fn what_may_be_missing_is_in_doubt() {
    let mut windows = windows();
    // After a start, the earlier samples of the open windows are unknown.
    windows.doubt_until(35 * S);
    for s in [36, 45] {
        let _ = windows.observe(SLOT, s * S, 5.0);
    }

    windows.close(50 * S);
    assert_eq!((sums(&windows, 40), sums(&windows, 50)), (Err(InDoubt), Ok(vec![(50, 5.0)])));
    assert_eq!(windows.before(SLOT, 50 * S, 40 * S), Err(InDoubt));
    assert_eq!(windows.before(SLOT, 50 * S, 41 * S), Ok(None));
    windows.mark_slot_dirty(SLOT);
    assert_eq!(sums(&windows, 50), Err(InDoubt));
}

#[test]
fn too_many_windows_are_in_doubt_and_not_lost() {
    let mut windows = windows();
    let max = WINDOWS_MAX as i64;
    for window in (1..=max + 1).rev().chain([max + 5]) {
        assert_eq!(windows.observe(SLOT, window * 10 * S, 1.0), Observed::Counted);
    }
    windows.close((max + 7) * 10 * S);
    assert!((1..=max + 6).all(|window| sums(&windows, window * 10).is_err()));
    assert_eq!(sums(&windows, (max + 7) * 10), Ok(Vec::new()));
}

/// Any samples in any order, also while a window is half retired.
#[test]
fn a_summary_is_correct_or_in_doubt() {
    let mut random = Random::new("a_summary_is_correct_or_in_doubt");
    let mut windows = windows();
    let mut stored = BTreeMap::new();
    let mut trusted = 0;
    let slots = [0, 1, 17, 39, 70].map(Slot);

    for round in 20..4_000 {
        let now = round * 3 * S;
        for slot in slots {
            let late = if random.below(12) == 0 { random.below(60) * S } else { 0 };
            if random.below(3) == 0 {
                let ts = now - late;
                let value = random.of(&[1.0, 2.0, f64::NAN]);
                let _ = windows.observe(slot, ts, value);
                stored.insert((slot, ts), value);
            }
        }

        let end = windows.end_of(now - 15 * S);
        windows.close(end);
        windows.retire(end - 20 * S, random.below(5), |_, _| {});

        for slot in slots {
            let of = |end: i64| {
                let samples = stored.range((slot, end - 10 * S)..(slot, end));
                let summary = Summary::of(samples.map(|((_, ts), value)| (*ts, *value)));
                (summary.count() > 0).then_some((end, summary))
            };

            let mut found = Vec::new();
            if windows.between(slot, (end, end), &mut found).is_ok() {
                assert_eq!(found.pop(), of(end));
            }
            if let Ok(before) = windows.before(slot, end, 0) {
                assert_eq!(before, (1..end / S / 10).rev().find_map(|at| of(at * 10 * S)));
                trusted += usize::from(before.is_some());
            }
        }
    }

    assert!(trusted > 5_000, "{trusted}");
}
