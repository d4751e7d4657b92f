//! Merges the deltas that several sites have of one series.
//!
//! Each site has added up the points of each millisecond, and lists the OTLP exports that those
//! points came from. Sums of different exports are added. Sums of the same exports are copies, and
//! count once.

use super::{
    DetailedSeries, add_details, add_samples, live_samples, next_ms, resolution_at, retain,
};
use m3_metric::deltas::{counted_ms, export_of, interval_ms};
use m3_metric::value::Series;
use m3_metric::{Span, Timestamp};
use m3_query::sum_of_deltas;

/// How the sums that two sources have of one millisecond relate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The later source has nothing that the first one lacks.
    Included,
    /// The first source has nothing that the later one lacks.
    Includes,
    Distinct,
    /// Some exports are in both sums, and each sum also has exports that the other lacks.
    Overlaps,
    /// At least one source does not list its exports.
    Unknown,
}

/// Merges two clusters' versions of a series of deltas: adds those of `later` to `first`. Each
/// sample is the sum of the OTLP data points of one millisecond. Returns whether some deltas may
/// have been lost, because it is unclear whether two such sums contain the same data points. Only
/// the larger sum is kept then.
pub(super) fn merge(first: &mut DetailedSeries, mut later: DetailedSeries) -> bool {
    let own = live_samples(&first.series);
    let mut is_doubtful = false;
    let mut has_equal_sums = false;
    let mut copies = Vec::new();

    for (ms, value) in live_samples(&later.series) {
        let Ok(at) = own.binary_search_by_key(&ms, |(ms, _)| *ms) else { continue };
        let resolutions = [&*first, &later].map(|of| resolution_at(&of.details.resolutions, ms));
        if resolutions[0] != resolutions[1] {
            continue;
        }

        let relation = relate(exports_at(first, ms), exports_at(&later, ms));
        is_doubtful |= relation == Relation::Overlaps
            || relation == Relation::Unknown && !is_close(own[at].1, value);
        has_equal_sums |= relation == Relation::Unknown && value != 0.0;
        match relation {
            Relation::Includes => put(&mut first.series, &later.series, ms, false),
            Relation::Distinct => put(&mut first.series, &later.series, ms, true),
            Relation::Overlaps | Relation::Unknown if value.abs() > own[at].1.abs() => {
                put(&mut first.series, &later.series, ms, false);
            }
            Relation::Included | Relation::Overlaps | Relation::Unknown => {}
        }
        keep_longer_interval(first, &later, ms);
        copies.push(ms);
    }
    retain(&mut later.series, |ms| copies.binary_search(&ms).is_err());

    // Equal sums at the same time were counted once above, as copies of each other. But if the two
    // clusters have no OTLP export in common, the sums are probably separate counts that happen to
    // be equal, and one of them was lost.
    let [own_ns, later_ns] = [&*first, &later].map(|of| of.details.points_ns.as_slice());
    is_doubtful |= has_equal_sums && relate(own_ns, later_ns) == Relation::Distinct;

    remove_covered(&mut later, first);
    remove_covered(first, &later);

    // Drop what still collides: a raw sample without a start time may have the same timestamp as a
    // downsampled sample of the other source.
    let own = live_samples(&first.series);
    retain(&mut later.series, |ms| own.binary_search_by_key(&ms, |(ms, _)| *ms).is_err());

    let added = live_samples(&later.series);
    add_samples(&mut first.series, later.series);
    add_details(first, &later.details, &added);

    let points_ns = &mut first.details.points_ns;
    points_ns.append(&mut later.details.points_ns);
    points_ns.sort_unstable();
    points_ns.dedup();
    is_doubtful
}

/// Gives the merged sum at `ms` the longer of the two sources' intervals, as storage does when it
/// adds up several writers. A query needs that to detect that the series has several writers.
fn keep_longer_interval(first: &mut DetailedSeries, later: &DetailedSeries, ms: i64) {
    let find = |of: &DetailedSeries| of.details.starts.binary_search_by_key(&ms, |one| one.0).ok();
    if let Some((to, from)) = find(first).zip(find(later)) {
        let own_ms = &mut first.details.starts[to].1;
        let other_ms = later.details.starts[from].1;
        if interval_ms(other_ms, ms) > interval_ms(*own_ms, ms) {
            *own_ms = other_ms;
        }
    }
}

/// Whether two sums differ by no more than rounding, as from adding in another order.
fn is_close(a: f64, b: f64) -> bool {
    a.to_bits() == b.to_bits() || (a - b).abs() <= a.abs() * 1e-9
}

/// The nanosecond times of the OTLP data points that `source` has added up into its sample at `ms`.
/// The nanoseconds identify the export that each data point came from.
fn exports_at(source: &DetailedSeries, ms: i64) -> &[i64] {
    let all = &source.details.points_ns;
    let before = |ms: i64| all.partition_point(|ns| *ns < Span::from_ms(ms).0);
    &all[before(ms)..before(ms.saturating_add(1))]
}

fn relate(own: &[i64], later: &[i64]) -> Relation {
    let is_known = |all: &[i64]| all.first().is_some_and(|ns| export_of(Timestamp(*ns)) != 0);
    match later.iter().filter(|ns| own.binary_search(ns).is_ok()).count() {
        _ if !is_known(own) || !is_known(later) => Relation::Unknown,
        common if common == later.len() => Relation::Included,
        common if common == own.len() => Relation::Includes,
        0 => Relation::Distinct,
        _ => Relation::Overlaps,
    }
}

/// Replaces the sample of `series` at `ms` by the sample of `other`. With `adds`, it adds the two
/// instead.
fn put(series: &mut Series, other: &Series, ms: i64, adds: bool) {
    fn find<T>(samples: &[(i64, T)], ms: i64) -> Option<usize> {
        samples.binary_search_by_key(&ms, |one| one.0).ok()
    }

    if let Some((to, from)) = find(&series.points, ms).zip(find(&other.points, ms)) {
        let own = if adds { series.points[to].1 } else { 0.0 };
        series.points[to].1 = own + other.points[from].1;
    }
    if let Some((to, from)) = find(&series.histograms, ms).zip(find(&other.histograms, ms)) {
        let own = adds.then_some(&series.histograms[to].1);
        if let Some(sum) = sum_of_deltas(own.into_iter().chain([&other.histograms[from].1])) {
            series.histograms[to].1 = sum;
        }
    }
}

/// Removes the samples of `finer` that are already counted in a downsampled sample of `coarser`.
fn remove_covered(finer: &mut DetailedSeries, coarser: &DetailedSeries) {
    let windows = live_samples(&coarser.series);
    let DetailedSeries { series, details } = finer;
    retain(series, |ms| {
        let start_ms = match resolution_at(&details.resolutions, ms) {
            0 => {
                let start = details.starts.binary_search_by_key(&ms, |(ms, _)| *ms);
                counted_ms(start.map_or(0, |at| details.starts[at].1), ms)
            }
            resolution_ms => ms.saturating_sub(resolution_ms),
        };
        next_ms(&windows, start_ms).is_none_or(|end_ms| {
            let resolution_ms = resolution_at(&coarser.details.resolutions, end_ms);
            end_ms < ms || start_ms < end_ms.saturating_sub(resolution_ms)
        })
    });
}
