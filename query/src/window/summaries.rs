//! Evaluates windows over a series in which summaries replace some runs of samples (decision 0086).
//!
//! Each summary becomes two stand-in samples, at the times of the first and the last sample that it
//! replaces. Their values depend on the function: for `sum_over_time` they are the sum and its
//! rounding error, for `max_over_time` both are the maximum, and for `rate` they are the first and
//! the last value. So the usual code evaluates the windows, and only has to correct sample counts
//! and counter resets.
//!
//! Invariant: a window contains all samples of a summary, or none.

use super::{RangeCall, RangeFunction as F};
use crate::matrix::Grid;
use crate::samples::Samples;
use m3_metric::is_stale;
use m3_metric::summary::Summary;

/// Summaries are used only for ranges of at least this length. A shorter window seldom contains all
/// samples that a series has in a block file.
const RANGE_MS_MIN: i64 = 24 * 60 * 60 * 1000;

/// Where the windows of a function that can use summaries begin and end.
#[derive(Clone, Copy, Debug)]
pub struct WindowEdges {
    ends: Grid,
    reach_ms: i64,
}

impl WindowEdges {
    pub(crate) fn of(call: &RangeCall) -> Option<Self> {
        let is_supported = matches!(
            call.function,
            F::Rate
                | F::Increase
                | F::Delta
                | F::Sum
                | F::Avg
                | F::Min
                | F::Max
                | F::Count
                | F::First
                | F::Last
                | F::Present
                | F::TimeOfFirst
                | F::TimeOfLast
        );
        (is_supported && call.range_ms >= RANGE_MS_MIN && call.lookup.step_ms >= 0)
            .then_some(Self { ends: call.lookup, reach_ms: call.reach_ms() })
    }

    /// Whether some window may contain only a part of the time from `first_ms` to `last_ms`.
    #[must_use]
    pub fn divide(&self, first_ms: i64, last_ms: i64) -> bool {
        // A window that ends exactly at `last_ms` counts too, since in M3's PromQL dialect a
        // selector with an offset may omit the sample at the very end of its range.
        self.has_end_within(first_ms, last_ms)
            || self.has_end_within(
                first_ms.saturating_add(self.reach_ms),
                last_ms.saturating_add(self.reach_ms).saturating_sub(1),
            )
    }

    fn has_end_within(&self, from_ms: i64, to_ms: i64) -> bool {
        let distance_ms = from_ms.saturating_sub(self.ends.start_ms).max(0).unsigned_abs();
        let step = distance_ms.div_ceil(self.ends.step_ms.max(1).unsigned_abs());
        usize::try_from(step).is_ok_and(|step| {
            step < self.ends.count && (from_ms..=to_ms).contains(&self.ends.time(step))
        })
    }
}

/// The samples of a summary that lie between its two stand-in samples, and so are not evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Omission {
    /// The index of the summary's second stand-in sample.
    pub(crate) at: usize,
    pub(crate) count: usize,
    /// The `count` of this omission plus those of all earlier omissions.
    total: usize,
    drops: f64,
}

/// The omissions of the current series, in order. Usually there are none.
#[derive(Debug, Default)]
pub(crate) struct Omissions(Vec<Omission>);

impl Omissions {
    /// Merges the floats of `samples` with two stand-in samples for each summary (the precomputed
    /// aggregate of a run of samples). Returns their times and values without stale markers.
    /// Records in `self` what the stand-ins omit: the number of samples between them, and counter
    /// resets.
    pub(crate) fn merge(&mut self, function: F, samples: &Samples<'_>) -> (Vec<i64>, Vec<f64>) {
        let len = samples.values.len() + 2 * samples.summaries.len();
        let mut merged = (Vec::with_capacity(len), Vec::with_capacity(len));
        let mut rest = (samples.times_ms, samples.values);
        let mut total = 0;
        self.clear();

        for summary in samples.summaries {
            let before = rest.0.partition_point(|ms| *ms < summary.first_ms);
            append(&mut merged, (&rest.0[..before], &rest.1[..before]));
            rest = (&rest.0[before..], &rest.1[before..]);
            assert!(rest.0.first().is_none_or(|ms| *ms > summary.last_ms), "a summary is whole");

            if summary.count == 1 {
                append(&mut merged, (&[summary.first_ms], &[summary.first]));
                continue;
            }

            append(&mut merged, (&[summary.first_ms, summary.last_ms], &values(function, summary)));
            let count = summary.count as usize - 2;
            total += count;
            self.0.push(Omission { at: merged.0.len() - 1, count, total, drops: summary.drops });
        }

        append(&mut merged, rest);
        debug_assert!(merged.0.is_sorted_by(|a, b| a < b), "summaries ascend, and are apart");
        merged
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn as_slice(&self) -> &[Omission] {
        &self.0
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of stored samples that the samples `low..high` represent. That is more than `high
    /// - low` where two samples stand in for a precomputed aggregate of a longer run.
    #[inline]
    pub(super) fn count_between(&self, low: usize, high: usize) -> usize {
        if self.is_empty() {
            return high - low;
        }
        high - low + self.total_before(high) - self.total_before(low)
    }

    fn total_before(&self, index: usize) -> usize {
        let before = &self.0[..self.0.partition_point(|omission| omission.at < index)];
        before.last().map_or(0, |omission| omission.total)
    }

    /// Each summary (the precomputed aggregate of a run of samples) is represented by two stand-in
    /// samples. For each summary that contains a counter reset, this adds the index of the second
    /// to `resets`, which stays sorted.
    pub(super) fn add_resets(&self, resets: &mut Vec<usize>) {
        if !self.is_empty() {
            resets.extend(self.0.iter().filter(|one| one.drops != 0.0).map(|one| one.at));
            resets.sort_unstable();
            resets.dedup();
        }
    }

    /// What to add to a counter's increase for the resets between the samples `at - 1` and `at`.
    /// That is the value before the reset. If the two samples stand for a summarized run of
    /// samples, it is the sum of the values before each reset in that run.
    #[inline]
    pub(super) fn lost_before(&self, at: usize, values: &[f64]) -> f64 {
        let omission = self.0.binary_search_by_key(&at, |omission| omission.at);
        omission.map_or(values[at - 1], |found| self.0[found].drops)
    }
}

/// The values of the two samples that give `function` the same result as the whole run of samples
/// that `summary` aggregates.
const fn values(function: F, summary: &Summary) -> [f64; 2] {
    match function {
        F::Sum | F::Avg => [summary.sum.0, summary.sum.1],
        F::Min => [summary.min; 2],
        F::Max => [summary.max; 2],
        _ => [summary.first, summary.last],
    }
}

/// Appends the samples that are not stale markers.
fn append(merged: &mut (Vec<i64>, Vec<f64>), (times, values): (&[i64], &[f64])) {
    if super::has_nan(values) {
        let samples = times.iter().copied().zip(values.iter().copied());
        merged.extend(samples.filter(|(_, value)| !is_stale(*value)));
    } else {
        merged.0.extend_from_slice(times);
        merged.1.extend_from_slice(values);
    }
}

#[cfg(test)]
mod tests {
    use super::WindowEdges;
    use crate::matrix::Grid;
    use m3_testing::Random;

    #[test]
    fn a_time_is_divided_if_a_window_has_a_part_of_it_or_ends_at_it() {
        let mut random = Random::new("a_time_is_divided_if_a_window_has_a_part_of_it");
        for _ in 0..20_000 {
            let start_ms = random.below(40_i64) - 20;
            let ends = Grid { start_ms, step_ms: random.below(12), count: 1 + random.below(5) };
            let edges = WindowEdges { ends, reach_ms: 1 + random.below(30_i64) };
            let first_ms = random.below(80_i64) - 40;
            let last_ms = first_ms + random.below(6_i64);

            let is_divided = (0..ends.count).map(|step| ends.time(step)).any(|end_ms| {
                let window = end_ms - edges.reach_ms + 1..=end_ms;
                let count = (first_ms..=last_ms).filter(|ms| window.contains(ms)).count() as i64;
                (1..=last_ms - first_ms).contains(&count) || end_ms == last_ms
            });
            let case = format!("{first_ms}..={last_ms} in {edges:?}");
            assert_eq!(edges.divide(first_ms, last_ms), is_divided, "{case}");
        }
    }
}
