//! Merges the samples that several sites have of one series.
//!
//! Sites may have copies of the same samples, or may each scrape the same target. Interleaving two
//! scrapes would show false counter resets, and count every stretch of time twice. So the first
//! source is used wherever it has samples. A later source only fills the time before it, after it,
//! and in its gaps. Deltas are different: all distinct deltas are added up, and copies count once.

mod deltas;

use m3_dbnode::request::SeriesDetails;
use m3_metric::ResetHint;
use m3_metric::labels::is_delta;
use m3_metric::sample::is_stale;
use m3_metric::value::Series;
use std::ops::RangeInclusive;

/// The shortest and the longest scrape interval that is assumed of a series, in milliseconds.
const INTERVAL_MIN_MS: i64 = 500;
const INTERVAL_MAX_MS: i64 = 120_000;
/// The shortest range that is merged. With one sample of each site, two scrapes of a target look
/// like one scrape that has moved to another site.
pub(crate) const RANGE_MIN_MS: i64 = 2 * INTERVAL_MAX_MS;

/// A series as queries need it.
#[derive(Debug, Default)]
pub(crate) struct DetailedSeries {
    pub series: Series,
    pub details: SeriesDetails,
}

impl From<Series> for DetailedSeries {
    fn from(series: Series) -> Self {
        Self { series, details: SeriesDetails::default() }
    }
}

/// A sample that is no stale marker: its time, and its value or the count of its histogram.
type Live = (i64, f64);

/// Merges two clusters' versions of one series: adds the samples of the less preferred one,
/// `later`, to `first`. If the series is read as a counter, switching between the two does not look
/// like a reset. Returns whether they are different counters that just have the same labels.
pub(crate) fn merge(first: &mut DetailedSeries, later: DetailedSeries, is_counter: bool) -> bool {
    if is_delta(first.series.labels.as_bytes()) {
        return deltas::merge(first, later);
    }

    let DetailedSeries { series: mut later, details: later_details } = later;
    let own = live_samples(&first.series);
    let other = live_samples(&later);

    let interval_ms = interval_of(&own, &other);
    let is_continuous = |a: &Live, b: &Live| {
        let step_ms = interval_ms.max(resolution_at(&first.details.resolutions, b.0));
        let is_copy = has(&other, a) && has(&other, b);
        let is_gap = b.0.saturating_sub(a.0) > step_ms.saturating_add(step_ms / 2);
        !(is_gap || is_copy && has_between(&other, a.0, b.0))
    };
    let stretches: Vec<&[Live]> = own.chunk_by(is_continuous).collect();
    let is_own_scrape = is_own_scrape(&stretches, &other);

    // If the second source scraped the target itself, instead of having a copy, ignore its samples
    // within one scrape interval of the first source's. Such a sample is no sign of a gap in the
    // first source, whose next sample may just lie outside the range of the read.
    let margin_ms = if is_own_scrape { interval_ms.min(INTERVAL_MAX_MS) - 1 } else { 0 };
    let covered = cover(&mut first.series, (&stretches, &other), margin_ms);
    debug_assert!(covered.is_sorted_by_key(|range| *range.end()), "covered ranges ascend");
    retain(&mut later, |ms| {
        let at = covered.partition_point(|range| *range.end() < ms);
        covered.get(at).is_none_or(|range| !range.contains(&ms))
    });

    let added = live_samples(&later);
    add_samples(&mut first.series, later);
    add_details(first, &later_details, &added);

    let are_different = is_counter && is_own_scrape && are_different_counters(&own, &other);
    if is_counter && is_own_scrape {
        let all = live_samples(&first.series);
        for [from, to] in all.array_windows() {
            if has_time(&added, from.0) != has_time(&added, to.0)
                && let Some(increase) = increase_between(&other, (from.0, to.0))
            {
                continue_counter(&mut first.series, (from.0, to.0), increase, are_different);
            }
        }
    }
    are_different
}

/// Whether two sources have unrelated counters under the same labels. That is so if every
/// comparable sample of `own` is far from the values of `other` around its time, by more than a
/// clock difference could explain.
fn are_different_counters(own: &[Live], other: &[Live]) -> bool {
    let is_far = |(time_ms, value): &Live| {
        let next = other.partition_point(|(ms, _)| ms < time_ms);
        let around = other.get(next.checked_sub(2)?..next + 2)?;
        let [low, high] = [around[0].1, around[3].1];
        let slack = high - low;
        let is_rising = around.is_sorted_by(|a, b| a.1 <= b.1);
        is_rising.then(|| !(low - slack..=high + slack).contains(value))
    };
    let mut compared = own.iter().filter_map(is_far).peekable();
    compared.peek().is_some() && compared.all(|is_far| is_far)
}

fn has_time(samples: &[Live], time_ms: i64) -> bool {
    samples.binary_search_by_key(&time_ms, |(ms, _)| *ms).is_ok()
}

fn has(samples: &[Live], (time_ms, value): &Live) -> bool {
    let found = samples.binary_search_by_key(time_ms, |(ms, _)| *ms);
    found.is_ok_and(|at| samples[at].1.to_bits() == value.to_bits())
}

/// The time of the first sample after `time_ms`.
fn next_ms(samples: &[Live], time_ms: i64) -> Option<i64> {
    samples.get(samples.partition_point(|(ms, _)| *ms <= time_ms)).map(|(ms, _)| *ms)
}

fn has_between(samples: &[Live], after_ms: i64, before_ms: i64) -> bool {
    next_ms(samples, after_ms).is_some_and(|ms| ms < before_ms)
}

/// The median of the times between samples.
fn median_step_ms(samples: &[Live]) -> Option<i64> {
    let steps = samples.array_windows().map(|[a, b]| b.0.saturating_sub(a.0));
    let mut steps: Vec<i64> = steps.collect();
    let middle = steps.len().checked_sub(1)? / 2;
    Some(*steps.select_nth_unstable(middle).1)
}

/// The scrape interval of the first source (`own`). A few samples far apart would suggest too long
/// an interval, so it is capped at the larger of the other source's interval and
/// [`INTERVAL_MAX_MS`].
fn interval_of(own: &[Live], other: &[Live]) -> i64 {
    let other_ms = median_step_ms(other).unwrap_or(1);
    median_step_ms(own).map_or(other_ms, |own_ms| own_ms.min(other_ms.max(INTERVAL_MAX_MS))).max(1)
}

/// Whether the `other` source has its own scrape of the series, and not a copy: during one of the
/// first source's `stretches`, it has a sample that the first source lacks.
fn is_own_scrape(stretches: &[&[Live]], other: &[Live]) -> bool {
    let interval_ms = median_step_ms(other).filter(|ms| *ms >= INTERVAL_MIN_MS).unwrap_or(0);
    let reach_ms = interval_ms.min(INTERVAL_MAX_MS) * 3 / 4;
    stretches.iter().any(|stretch| {
        // A run (stretch) of a single sample spans no time, so no other sample could fall within
        // it. Widen it by three quarters of a scrape interval on each side.
        let reach_ms = if stretch.len() == 1 && !has(other, &stretch[0]) { reach_ms } else { 0 };
        let from_ms = stretch[0].0.saturating_sub(reach_ms);
        let until_ms = stretch[stretch.len() - 1].0.saturating_add(reach_ms);
        let last = other[..other.partition_point(|(ms, _)| *ms <= until_ms)].last();
        last.is_some_and(|last| last.0 >= from_ms && !has(stretch, last))
    })
}

/// The time ranges in which the first source is used, ascending: its gapless `stretches`, widened
/// by `margin_ms`. Also removes from `series` the stale markers after a stretch if the `other`
/// source had a sample before them, since the series did not end there.
fn cover(
    series: &mut Series,
    (stretches, other): (&[&[Live]], &[Live]),
    margin_ms: i64,
) -> Vec<RangeInclusive<i64>> {
    let mut all_times: Vec<i64> = times(series).collect();
    all_times.sort_unstable();

    let mut covered = Vec::with_capacity(stretches.len());
    let mut outdated = Vec::new();
    for (at, stretch) in stretches.iter().enumerate() {
        let last_ms = stretch[stretch.len() - 1].0;
        let resumed_ms = stretches.get(at + 1).map_or(i64::MAX, |next| next[0].0);
        let after = &all_times[all_times.partition_point(|ms| *ms <= last_ms)..];
        let markers = &after[..after.partition_point(|ms| *ms < resumed_ms)];

        let mut until_ms = last_ms.saturating_add(margin_ms).min(resumed_ms);
        if let Some(stale_ms) = markers.first() {
            until_ms = last_ms;
            if next_ms(other, last_ms).is_some_and(|ms| ms <= *stale_ms) {
                outdated.extend_from_slice(markers);
            }
        }
        covered.push(stretch[0].0.saturating_sub(margin_ms)..=until_ms);
    }
    debug_assert!(outdated.is_sorted(), "outdated markers ascend, for the binary search");
    retain(series, |ms| outdated.binary_search(&ms).is_err());
    covered
}

fn resolution_at(resolutions: &[(i64, i64)], time_ms: i64) -> i64 {
    let at = resolutions.partition_point(|(until_ms, _)| *until_ms < time_ms);
    resolutions.get(at).map_or(0, |(_, resolution_ms)| *resolution_ms)
}

/// Copies the start timestamps and resolutions of the `added` samples from their source, `later`,
/// into `merged`.
fn add_details(merged: &mut DetailedSeries, later: &SeriesDetails, added: &[Live]) {
    let DetailedSeries { series, details } = merged;
    details.starts.extend(later.starts.iter().filter(|(ms, _)| has_time(added, *ms)));
    details.starts.sort_by_key(|(ms, _)| *ms);
    if added.is_empty() || details.resolutions.is_empty() && later.resolutions.is_empty() {
        return;
    }

    let mut resolutions: Vec<(i64, i64)> = Vec::new();
    for (ms, _) in &series.points {
        let source = if has_time(added, *ms) { later } else { &*details };
        let resolution_ms = resolution_at(&source.resolutions, *ms);
        resolutions.pop_if(|(_, last_ms)| *last_ms == resolution_ms);
        resolutions.push((*ms, resolution_ms));
    }
    resolutions.pop_if(|(_, last_ms)| *last_ms == 0);
    details.resolutions = resolutions;
}

/// Adds the samples of `more` to `series`. If both have a sample at the same time, that of `more`
/// wins.
pub(crate) fn add_samples(series: &mut Series, mut more: Series) {
    let mut taken: Vec<i64> = times(&more).collect();
    if taken.is_empty() {
        return;
    }

    taken.sort_unstable();
    retain(series, |ms| taken.binary_search(&ms).is_err());
    series.points.append(&mut more.points);
    series.points.sort_by_key(|(ms, _)| *ms);
    series.histograms.append(&mut more.histograms);
    series.histograms.sort_by_key(|(ms, _)| *ms);
}

/// Keeps the samples at the times for which `keep` holds.
pub(crate) fn retain(series: &mut Series, keep: impl Fn(i64) -> bool) {
    series.points.retain(|(ms, _)| keep(*ms));
    series.histograms.retain(|(ms, _)| keep(*ms));
}

/// The times of the floats, then those of the histograms.
fn times(series: &Series) -> impl Iterator<Item = i64> {
    series.points.iter().map(|(ms, _)| *ms).chain(series.histograms.iter().map(|(ms, _)| *ms))
}

fn live_samples(series: &Series) -> Vec<Live> {
    let floats = series.points.iter().copied().filter(|(_, value)| !is_stale(*value));
    let histograms = series.histograms.iter().filter(|(_, histogram)| !is_stale(histogram.sum));
    let mut all: Vec<Live> = floats.chain(histograms.map(|(ms, one)| (*ms, one.count))).collect();
    all.sort_by_key(|(ms, _)| *ms);
    all
}

/// Estimates a counter's increase between two times, from the `samples` around them or nearest to
/// them. `None` if the counter was reset there, or has fewer than two samples.
fn increase_between(samples: &[Live], (from_ms, to_ms): (i64, i64)) -> Option<f64> {
    let last = samples.len().checked_sub(1).filter(|last| *last > 0)?;
    let begin = samples.partition_point(|(ms, _)| *ms <= from_ms).saturating_sub(1).min(last - 1);
    let end = samples.partition_point(|(ms, _)| *ms < to_ms).clamp(begin + 1, last);

    let share = to_ms.abs_diff(from_ms) as f64 / samples[end].0.abs_diff(samples[begin].0) as f64;
    let is_rising = samples[begin..=end].is_sorted_by(|a, b| a.1 <= b.1);
    is_rising.then_some((samples[end].1 - samples[begin].1) * share)
}

/// Makes a counter continuous where its source changes between `from_ms` and `to_ms`. If it falls
/// there, or if the sources `are_different` counters, the samples from `to_ms` up to the next reset
/// are shifted so that it grows by `increase`. For example, 100 followed by 98 and 103, with an
/// increase of 5, becomes 100, 105 and 110.
fn continue_counter(
    series: &mut Series,
    (from_ms, to_ms): (i64, i64),
    increase: f64,
    are_different: bool,
) {
    if let Ok(at) = series.histograms.binary_search_by_key(&to_ms, |(ms, _)| *ms) {
        let hint = &mut series.histograms[at].1.reset_hint;
        if *hint == ResetHint::Unknown {
            *hint = ResetHint::NoReset;
        }
    }

    let find = |time_ms: i64| series.points.binary_search_by_key(&time_ms, |(ms, _)| *ms);
    let (Ok(from), Ok(to)) = (find(from_ms), find(to_ms)) else { return };
    let before = series.points[from].1;
    let mut previous = series.points[to].1;

    if previous < before || are_different {
        let offset = before + increase - previous;
        for (_, value) in series.points[to..].iter_mut().filter(|(_, value)| !is_stale(*value)) {
            if *value < previous {
                break;
            }
            previous = *value;
            // Rounding must not leave the shifted value below `before`, which would look like a
            // reset.
            *value = (*value + offset).max(before);
        }
    }
}

#[cfg(test)]
mod tests;
