//! Merges the samples that several sites have of one series.
//!
//! Sites may have copies of the same samples, or their own scrapes of one target. Interleaving the
//! latter would show counter resets and count every stretch of time twice. So the first source
//! counts from its first to its last sample, and a later one only before and after.

use m3_dbnode::request::SeriesDetails;
use m3_metric::ResetHint;
use m3_metric::sample::is_stale;
use m3_metric::value::Series;

/// The longest scrape interval that is assumed of a series, in milliseconds.
const INTERVAL_MAX_MS: i64 = 120_000;

/// A series as queries need it. Only this site's samples have details.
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

/// Adds the samples of a `later` source to `first`. If the series is read as a counter, a change of
/// source is no reset.
pub(crate) fn merge(first: &mut DetailedSeries, mut later: Series, is_counter: bool) {
    let DetailedSeries { series, details } = first;
    let (own, other) = (live_samples(series), live_samples(&later));
    let (Some(&(first_ms, _)), Some(&(last_ms, _))) = (own.first(), own.last()) else {
        return add_samples(series, later);
    };
    let after = other.partition_point(|(ms, _)| *ms <= last_ms);
    let overlap = &other[other.partition_point(|(ms, _)| *ms < first_ms)..after];
    let is_copy = overlap.last().is_some_and(|(ms, value)| {
        own.binary_search_by_key(ms, |(ms, _)| *ms).is_ok_and(|at| own[at].1 == *value)
    });
    let is_own_scrape = !overlap.is_empty() && !is_copy;
    // The range of a read cuts off the first source's next sample, which is due within an interval.
    // That is no reason to change to another scrape.
    let margin_ms = |pair: Option<&[Live; 2]>| match pair {
        Some([(a, _), (b, _)]) if is_own_scrape => b.saturating_sub(*a).min(INTERVAL_MAX_MS) - 1,
        _ => 0,
    };
    let from_ms = first_ms.saturating_sub(margin_ms(own.first_chunk()));
    let mut until_ms = last_ms.saturating_add(margin_ms(own.last_chunk()));
    if let Some(stale_ms) = times(series).filter(|ms| *ms > last_ms).min() {
        until_ms = last_ms;
        // The series has not ended if the other source has seen it since.
        if other.get(after).is_some_and(|(ms, _)| *ms <= stale_ms) {
            retain(series, |ms| ms <= last_ms);
        }
    }
    retain(&mut later, |ms| !(from_ms..=until_ms).contains(&ms));
    let before = other.iter().rev().map(|(ms, _)| *ms).find(|ms| *ms < from_ms);
    let next = other[after..].iter().map(|(ms, _)| *ms).find(|ms| *ms > until_ms);
    add_samples(series, later);
    let resolutions = &mut details.resolutions;
    if let Some(before_ms) = before.filter(|_| !resolutions.is_empty()) {
        resolutions.insert(0, (before_ms, 0));
    }
    if let Some((until_ms, _)) = resolutions.last_mut().filter(|_| next.is_some()) {
        *until_ms = last_ms.min(*until_ms);
    }
    if is_counter && is_own_scrape {
        let changes = [before.map(|ms| (ms, first_ms)), next.map(|ms| (last_ms, ms))];
        for change in changes.into_iter().flatten() {
            if let Some(increase) = increase_between(&other, change) {
                continue_counter(series, change, increase);
            }
        }
    }
}

/// Adds the samples of `more`. Of two at the same time, that of `more` stays.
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

/// A counter's increase between two times, by the samples around them; `None` if it was reset.
fn increase_between(samples: &[Live], (from_ms, to_ms): (i64, i64)) -> Option<f64> {
    let begin = samples.partition_point(|(ms, _)| *ms <= from_ms).checked_sub(1)?;
    let around = samples.get(begin..=samples.partition_point(|(ms, _)| *ms < to_ms))?;
    let ((first_ms, first), (last_ms, last)) = (around.first()?, around.last()?);
    let share = to_ms.abs_diff(from_ms) as f64 / last_ms.abs_diff(*first_ms) as f64;
    around.is_sorted_by(|a, b| a.1 <= b.1).then_some((last - first) * share)
}

/// Hides that a counter falls where its source changes: the samples from `to_ms` on are raised, up
/// to their next reset.
fn continue_counter(series: &mut Series, (from_ms, to_ms): (i64, i64), increase: f64) {
    if let Ok(at) = series.histograms.binary_search_by_key(&to_ms, |(ms, _)| *ms) {
        let hint = &mut series.histograms[at].1.reset_hint;
        if *hint == ResetHint::Unknown {
            *hint = ResetHint::NoReset;
        }
    }
    let find = |time_ms: i64| series.points.binary_search_by_key(&time_ms, |(ms, _)| *ms);
    let (Ok(from), Ok(to)) = (find(from_ms), find(to_ms)) else { return };
    let (before, mut previous) = (series.points[from].1, series.points[to].1);
    if previous < before {
        let offset = before + increase - previous;
        for (_, value) in series.points[to..].iter_mut().filter(|(_, value)| !is_stale(*value)) {
            if *value < previous {
                break;
            }
            previous = *value;
            // Rounding must not leave it below the sample before.
            *value = (*value + offset).max(before);
        }
    }
}

#[cfg(test)]
mod tests;
