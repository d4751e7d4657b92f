//! Tests of the merge of two sources of a series.

use super::*;
use m3_metric::labels::{DELTA, TEMPORALITY};
use m3_metric::sample::STALE_NAN_BITS;
use m3_metric::{Histogram, Labels};
use m3_testing::Random;

const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

fn floats(points: &[(i64, f64)]) -> Series {
    Series { points: points.to_vec(), ..Series::default() }
}

fn histograms(counts: &[(i64, f64)]) -> Series {
    let one = |(ms, count): &(i64, f64)| (*ms, Histogram { count: *count, ..Histogram::default() });
    Series { histograms: counts.iter().map(one).collect(), ..Series::default() }
}

fn merged(first: Series, later: Series, is_counter: bool) -> Series {
    let mut first = first.into();
    merge(&mut first, later.into(), is_counter);
    first.series
}

/// The merged floats, with -1 for a stale marker.
fn points(first: &[(i64, f64)], later: &[(i64, f64)], is_counter: bool) -> Vec<(i64, f64)> {
    let points = merged(floats(first), floats(later), is_counter).points.into_iter();
    points.map(|(ms, value)| (ms, if is_stale(value) { -1.0 } else { value })).collect()
}

#[test]
fn copies_of_stretches_of_a_series_give_the_series() {
    let mut random = Random::new("copies_of_stretches_of_a_series_give_the_series");
    for _ in 0..2000 {
        let mut whole = Series::default();
        let mut ms = 0;
        for _ in 0..12 {
            ms += 1 + i64::from(random.below(30));
            let value = f64::from(random.below(50));
            match random.below(6) {
                0 => whole.points.push((ms, STALE)),
                1 => whole.histograms.extend(histograms(&[(ms, value)]).histograms),
                _ => whole.points.push((ms, value)),
            }
        }

        let mut stretch = || {
            let from_ms = i64::from(random.below(150));
            from_ms..from_ms + i64::from(random.below(150))
        };
        let one = stretch();
        let other = stretch();
        let part = |keep: &dyn Fn(i64) -> bool| {
            let mut part = whole.clone();
            retain(&mut part, keep);
            part
        };

        let first = part(&|ms| one.contains(&ms));
        let later = part(&|ms| other.contains(&ms));
        let wanted = part(&|ms| one.contains(&ms) || other.contains(&ms));
        let found = merged(first, later, true);

        // Compares as text, because a stale marker is a NaN, which is not equal to itself.
        assert_eq!(format!("{found:?}"), format!("{wanted:?}"), "{one:?} {other:?}");
    }
}

#[test]
fn a_second_scrape_counts_only_where_the_first_has_ended() {
    let first = [(20, 2.0), (30, 3.0), (40, 4.0)];
    let later = [(15, 7.0), (25, 7.0), (35, 7.0), (45, 7.0)];
    assert_eq!(points(&first, &later, false), first);
    let later = [(5, 7.0), (15, 7.0), (25, 7.0), (35, 7.0), (45, 7.0), (55, 7.0)];
    let wanted = [(5, 7.0), (20, 2.0), (30, 3.0), (40, 4.0), (55, 7.0)];
    assert_eq!(points(&first, &later, false), wanted);
    let later = [(10, 7.0), (20, 7.0), (30, 7.0), (40, 7.0), (50, 7.0)];
    let wanted = [(10, 7.0), (20, 2.0), (30, 3.0), (40, 4.0), (50, 7.0)];
    assert_eq!(points(&first, &later, false), wanted);
}

#[test]
fn a_series_ends_when_it_has_ended_at_both_sites() {
    let first = [(10, 1.0), (20, 2.0), (30, STALE)];
    let goes_on = [(15, 1.5), (25, 2.5), (35, 3.5)];
    assert_eq!(points(&first, &goes_on, false), [(10, 1.0), (20, 2.0), (25, 2.5), (35, 3.5)]);
    let ends = [(15, 1.5), (22, 2.5), (27, STALE)];
    assert_eq!(points(&first, &ends, false), [(10, 1.0), (20, 2.0), (22, 2.5), (27, -1.0)]);
    let returns = [(90, 9.0)];
    assert_eq!(points(&first, &returns, false), [(10, 1.0), (20, 2.0), (30, -1.0), (90, 9.0)]);
    assert_eq!(points(&[(25, STALE)], &goes_on, false), goes_on);
}

#[test]
fn a_change_of_source_is_no_counter_reset() {
    let first = [(10, 110.0), (20, 120.0)];
    let behind = [(15, 15.0), (25, 25.0), (35, 35.0), (45, 45.0), (55, 3.0)];
    let wanted = [(10, 110.0), (20, 120.0), (35, 135.0), (45, 145.0), (55, 3.0)];
    assert_eq!(points(&first, &behind, true), wanted, "the reset at 55 is real");
    assert_eq!(points(&first, &behind, false)[2], (35, 35.0), "other reads see stored values");
    let ahead = [(-5, 995.0), (5, 1005.0), (15, 1015.0)];
    assert_eq!(points(&first, &ahead, true), [(-5, 995.0), (10, 1010.0), (20, 1020.0)]);
    let restarted = [(15, 115.0), (25, 1.0), (35, 11.0)];
    assert_eq!(points(&first, &restarted, true)[2], (35, 11.0));
}

#[test]
fn a_change_of_source_is_no_reset_of_a_histogram() {
    let first = || histograms(&[(10, 110.0), (20, 120.0)]);
    let hints = |later: &[(i64, f64)]| -> Vec<_> {
        let all = merged(first(), histograms(later), true).histograms;
        all.into_iter().map(|(ms, histogram)| (ms, histogram.reset_hint)).skip(2).collect()
    };
    assert_eq!(hints(&[(15, 100.0), (25, 105.0), (35, 110.0)]), [(35, ResetHint::NoReset)]);
    assert_eq!(hints(&[(15, 100.0), (25, 1.0), (35, 2.0)]), [(35, ResetHint::Unknown)]);
}

#[test]
fn samples_of_other_sites_are_not_taken_for_downsampled_ones() {
    let details = SeriesDetails { resolutions: vec![(i64::MAX, 10)], ..SeriesDetails::default() };
    let mut first = DetailedSeries { series: floats(&[(20, 2.0), (30, 3.0)]), details };
    merge(&mut first, floats(&[(1, 1.0), (2, 1.0), (41, 4.0)]).into(), false);
    assert_eq!(first.details.resolutions, [(2, 0), (30, 10)]);
}

/// A counter that grows by one a millisecond, read `early_ms` before each timestamp.
fn scrapes(times: impl Iterator<Item = i64>, early_ms: i64) -> Vec<(i64, f64)> {
    times.map(|ms| (ms, (1_000_000 + ms - early_ms) as f64)).collect()
}

#[test]
fn a_gap_is_filled_from_the_other_source_without_a_reset_or_a_doubled_time() {
    let mut random = Random::new("a_gap_is_filled_from_the_other_source");
    for _ in 0..500 {
        let from_ms = 15_000 * i64::from(1 + random.below(20));
        let gap = from_ms..from_ms + 15_000 * i64::from(4 + random.below(40));
        let first = scrapes((0..1_200_000).step_by(15_000).filter(|ms| !gap.contains(ms)), 0);
        let offset_ms = i64::from(random.below(15_000));
        let early_ms = i64::from(random.below(60_000)) - 30_000;
        let later = scrapes((offset_ms..1_200_000).step_by(15_000), early_ms);

        let found = points(&first, &later, true);
        for [a, b] in found.array_windows() {
            assert!((15_000..30_000).contains(&(b.0 - a.0)), "{gap:?} {offset_ms}: {a:?} {b:?}");
            assert!(a.1 <= b.1, "{gap:?} {offset_ms} {early_ms}: {a:?} {b:?}");
        }
    }
}

#[test]
fn a_copy_adds_every_sample_that_the_first_source_lacks() {
    let whole = scrapes((0..150_000).step_by(15_000), 0);
    let first: Vec<_> = whole.iter().copied().filter(|(ms, _)| *ms != 45_000).collect();
    assert_eq!(points(&first, &whole, true), whole);
}

#[test]
fn a_single_sample_at_the_start_of_a_range_is_no_reset() {
    let later = scrapes((1000..60_000).step_by(15_000), 40_000);
    let found = points(&scrapes([0].into_iter(), 0), &later, true);
    assert_eq!(found, scrapes([0, 16_000, 31_000, 46_000].into_iter(), 0));
}

#[test]
fn different_counters_with_equal_labels_are_noticed_and_do_not_jump() {
    let counter = |from: f64, shift_ms: i64| {
        let sample = |n: i32| (10_000 * i64::from(n) + shift_ms, from + f64::from(10 * n));
        (0..30).map(sample).collect::<Vec<_>>()
    };
    let mut own = counter(1000.0, 0);
    own.drain(10..14);

    for (from, are_different) in [(900_000.0, true), (0.0, true), (1003.0, false)] {
        let mut first = DetailedSeries::from(floats(&own));
        assert_eq!(merge(&mut first, floats(&counter(from, 3000)).into(), true), are_different);

        let points = first.series.points;
        let increase = points[points.len() - 1].1 - points[0].1;
        assert!(points.len() > own.len() && points.is_sorted_by(|a, b| a.1 <= b.1), "{points:?}");
        assert!((increase - 290.0).abs() < 0.001, "{from}: {increase}");
    }
}

#[test]
fn deltas_of_two_sources_count_once_in_either_order() {
    let source = |points: &[(i64, f64)], resolutions: &[(i64, i64)]| DetailedSeries {
        series: Series {
            labels: Labels::from_pairs([(TEMPORALITY, DELTA)]).unwrap(),
            ..floats(points)
        },
        details: SeriesDetails { resolutions: resolutions.to_vec(), ..SeriesDetails::default() },
    };
    let raw = || source(&[(3, 1.0), (7, 2.0), (12, 4.0), (13, 8.0)], &[]);
    let downsampled = || source(&[(10, 3.0), (12, 4.0), (14, 16.0)], &[(10, 10)]);

    for (mut first, later) in [(raw(), downsampled()), (downsampled(), raw())] {
        merge(&mut first, later, true);
        assert_eq!(first.series.points, [(10, 3.0), (12, 4.0), (13, 8.0), (14, 16.0)]);
    }
}

#[test]
fn a_sum_of_two_sites_deltas_has_the_longer_interval() {
    let source = |interval_ms: i64, export: i64| DetailedSeries {
        series: Series {
            labels: Labels::from_pairs([(TEMPORALITY, DELTA)]).unwrap(),
            ..floats(&[(60_000, 1.0)])
        },
        details: SeriesDetails {
            starts: vec![(60_000, interval_ms)],
            points_ns: vec![60_000_000_000 + export],
            ..SeriesDetails::default()
        },
    };

    for (own_ms, other_ms) in [(10_000, 60_000), (60_000, 10_000)] {
        let mut first = source(own_ms, 1);
        merge(&mut first, source(other_ms, 2), true);
        assert_eq!(first.series.points, [(60_000, 2.0)]);
        assert_eq!(first.details.starts, [(60_000, 60_000)]);
    }
}

#[test]
fn equal_downsampled_sums_are_doubtful_if_the_sites_have_different_exports() {
    let source = |export: i64| DetailedSeries {
        series: Series {
            labels: Labels::from_pairs([(TEMPORALITY, DELTA)]).unwrap(),
            ..floats(&[(10, 3.0), (12, 1.0)])
        },
        details: SeriesDetails {
            resolutions: vec![(10, 10)],
            points_ns: vec![12_000_000 + export],
            ..SeriesDetails::default()
        },
    };

    assert!(!deltas::merge(&mut source(1), source(1)));
    assert!(deltas::merge(&mut source(1), source(2)));
}
