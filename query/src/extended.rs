//! Extended range selectors, `anchored` and `smoothed`, which have values at their windows' edges.
//!
//! An ordinary window has only the samples inside it, so `rate` has to extrapolate. Here a window
//! also has the newest sample at or before its start and, if smoothed, the first one at or after
//! its end, each within the lookback. At an edge, an anchored window has the value of the sample
//! before that edge; a smoothed one interpolates between the samples on either side. `increase` is
//! then the difference between the two edges.
//!
//! Selectors without these modifiers do not use this module.

use crate::annotation::Pos;
use crate::matrix::{Grid, Interval};
use crate::number::{float, seconds};
use crate::portion::Portion;
use crate::resolution::{Resolutions, reach_ms};
use crate::samples::Floats;
use crate::window::RangeFunction;
use m3_metric::sample::is_stale;
use std::ops::Range;

mod histogram;

/// How a selector gets values at its window's edges, where there is rarely a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edges {
    /// `anchored`: the newest sample at or before each edge.
    Anchored,
    /// `smoothed`: a value between the samples on either side of each edge.
    Smoothed,
}

impl Edges {
    /// PromQL's keyword.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Anchored => "anchored",
            Self::Smoothed => "smoothed",
        }
    }
}

/// The output that is computed from a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowOutput {
    /// The value at the end of a window of length zero.
    Value,
    /// The result of `rate`, `increase`, `delta`, `changes` or `resets`.
    Result(RangeFunction),
    /// The window's samples, with one at each edge. There is only one window.
    Samples,
}

/// A selector with `anchored` or `smoothed`, and what is computed from its windows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ExtendedCall {
    pub(crate) wanted: WindowOutput,
    pub(crate) edges: Edges,
    pub(crate) range_ms: i64,
    /// How far from an edge the samples that determine its value may be.
    pub(crate) lookback_ms: i64,
    /// Where the windows end.
    pub(crate) lookup: Grid,
    /// The position of the selector.
    pub(crate) pos: Pos,
}

/// The floats of a series, without stale markers.
struct Track<'a> {
    times: &'a [i64],
    values: &'a [f64],
    /// Whether any value is below the one before it.
    falls: bool,
}

/// Moves along the samples of a series, from window to window.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    /// How many samples lie at or before the window's start.
    before: usize,
    /// How many samples lie before the window's end, including one at the end if it is anchored.
    within: usize,
}

impl ExtendedCall {
    /// How far before a window's end its first sample may lie, exclusive.
    pub(crate) const fn before_ms(&self) -> i64 {
        self.range_ms.saturating_add(self.lookback_ms)
    }

    /// How far after a window's end its last sample may lie.
    pub(crate) const fn after_ms(&self) -> i64 {
        match self.edges {
            Edges::Anchored => 0,
            Edges::Smoothed => self.lookback_ms,
        }
    }

    /// The edges of the window of a step.
    fn window(&self, step: usize) -> Interval {
        let end_ms = self.lookup.time(step);
        Interval { start_ms: end_ms.saturating_sub(self.range_ms), end_ms }
    }

    /// The samples that affect the window from `start_ms` to `end_ms`: the newest one at or before
    /// its start, those inside, and if it is smoothed the first one at or after its end.
    fn samples(
        &self,
        cursor: &mut Cursor,
        window: Interval,
        times: &[i64],
        resolutions: Resolutions<'_>,
    ) -> Range<usize> {
        let Interval { start_ms, end_ms } = window;
        let is_smoothed = self.edges == Edges::Smoothed;
        while times.get(cursor.before).is_some_and(|time| *time <= start_ms) {
            cursor.before += 1;
        }

        let is_within = |time: i64| time < end_ms || time == end_ms && !is_smoothed;
        while times.get(cursor.within).is_some_and(|time| is_within(*time)) {
            cursor.within += 1;
        }

        // A downsampled sample is valid for longer than a raw one.
        let reach = |time: i64| match resolutions {
            [] => self.lookback_ms,
            _ => self.lookback_ms.max(reach_ms(resolutions, time, 1)),
        };
        let mut first = cursor.before;
        let mut end = cursor.within;
        if let Some(before) = first.checked_sub(1).map(|before| times[before])
            && start_ms.saturating_sub(before) < reach(before)
        {
            first -= 1;
        }

        let after = times.get(end).filter(|_| is_smoothed);
        if after.is_some_and(|after| after.saturating_sub(end_ms) <= reach(*after)) {
            end += 1;
        }
        first..end.max(first)
    }

    /// Evaluates the call for one series of floats. `emit` receives steps and values in order.
    /// Returns the largest number of samples that a window needed.
    pub(crate) fn walk(
        &self,
        floats: Floats<'_>,
        portion: &mut Portion,
        mut emit: impl FnMut(usize, f64),
    ) -> usize {
        let without_ends = without_ends(floats);
        let track = Track::new(without_ends.as_ref(), floats);
        let mut cursor = Cursor::default();
        let mut most = 0;
        let scans = track.falls || self.wanted == WindowOutput::Result(RangeFunction::Changes);
        portion.begin(track.times.len(), self.lookup.count);

        for step in 0..self.lookup.count {
            if portion.ends_at(step) {
                break;
            }

            let window = self.window(step);
            let samples = self.samples(&mut cursor, window, track.times, floats.resolutions);
            most = most.max(samples.len());
            if portion.is_done(step) {
                continue;
            }

            portion.spend(if scans { samples.len() } else { 0 });
            if let Some(value) = self.of_floats(&track, samples, window) {
                emit(step, value);
            }
        }

        most
    }

    /// The result of a window with the samples `at`.
    fn of_floats(&self, track: &Track<'_>, at: Range<usize>, window: Interval) -> Option<f64> {
        let last = *track.times.get(at.clone())?.last()?;
        match self.wanted {
            WindowOutput::Value => track.value_at(at, window.end_ms),
            // There must be a sample after the start.
            _ if last <= window.start_ms => None,
            WindowOutput::Result(RangeFunction::Changes) => Some(track.changes(at)),
            WindowOutput::Result(RangeFunction::Resets) => Some(track.resets(at)),
            WindowOutput::Result(function) => {
                let is_counter = function != RangeFunction::Delta;
                let difference = track.difference(at, window, self.edges, is_counter)?;
                let is_rate = function == RangeFunction::Rate;
                Some(if is_rate { difference / seconds(self.range_ms) } else { difference })
            }
            WindowOutput::Samples => None,
        }
    }

    /// The times and values of the only window, with one at each of its edges.
    pub(crate) fn points(&self, floats: Floats<'_>) -> (Vec<i64>, Vec<f64>) {
        let without_ends = without_ends(floats);
        let track = Track::new(without_ends.as_ref(), floats);
        let window = self.window(0);
        let at = self.samples(&mut Cursor::default(), window, track.times, floats.resolutions);
        let Track { times, values, .. } = track;
        if times[at.clone()].last().is_none_or(|last| *last <= window.start_ms) {
            return (Vec::new(), Vec::new());
        }

        let (left, right) = track.at_edges(at.clone(), window, self.edges, false);
        let inside = track.inside(at, window);
        let times = [&[window.start_ms], &times[inside.clone()], &[window.end_ms][..]].concat();
        (times, [&[left], &values[inside], &[right][..]].concat())
    }
}

/// Times and values without stale markers; `None` if the series has no stale marker.
fn without_ends(Floats { times, values, .. }: Floats<'_>) -> Option<(Vec<i64>, Vec<f64>)> {
    let samples = times.iter().copied().zip(values.iter().copied());
    let has_ends = values.iter().any(|value| is_stale(*value));
    has_ends.then(|| samples.filter(|(_, value)| !is_stale(*value)).unzip())
}

/// `whole` times the fraction of the interval between two samples that has passed at `time_ms`.
#[allow(clippy::cast_precision_loss, reason = "distances are far below 2^53")]
fn share(whole: f64, time_ms: i64, from_ms: i64, to_ms: i64) -> f64 {
    whole * time_ms.saturating_sub(from_ms) as f64 / to_ms.saturating_sub(from_ms) as f64
}

impl<'a> Track<'a> {
    /// The floats of a series; `without_ends` replaces them if it has stale markers.
    fn new(without_ends: Option<&'a (Vec<i64>, Vec<f64>)>, floats: Floats<'a>) -> Self {
        let all = (floats.times, floats.values);
        let (times, values) = without_ends.map_or(all, |(times, values)| (times, values));
        let falls = values.iter().zip(values.iter().skip(1)).any(|(before, now)| now < before);
        Self { times, values, falls }
    }

    /// Interpolates linearly between sample `at` and the next one. A counter reset between them is
    /// taken to happen right after the first, to zero.
    fn between(&self, at: usize, time_ms: i64, is_counter: bool) -> f64 {
        let mut from = self.values[at];
        let to = self.values[at + 1];
        if is_counter && to < from {
            from = 0.0;
        }
        from + share(to - from, time_ms, self.times[at], self.times[at + 1])
    }

    /// The value at `time_ms`; after the last sample, that sample's value.
    fn value_at(&self, at: Range<usize>, time_ms: i64) -> Option<f64> {
        let next = at.start + self.times[at.clone()].partition_point(|time| *time < time_ms);
        if next < at.end && self.times[next] == time_ms {
            return Some(self.values[next]);
        }
        let before = next.checked_sub(1).filter(|before| *before >= at.start)?;
        let is_last = next == at.end;
        Some(if is_last { self.values[before] } else { self.between(before, time_ms, false) })
    }

    /// The values at a window's start and end. Requires a sample after its start.
    fn at_edges(
        &self,
        at: Range<usize>,
        Interval { start_ms, end_ms }: Interval,
        edges: Edges,
        is_counter: bool,
    ) -> (f64, f64) {
        let first = at.start;
        let last = at.end - 1;
        let is_smoothed = edges == Edges::Smoothed;
        let left = if is_smoothed && self.times[first] < start_ms {
            self.between(first, start_ms, is_counter)
        } else {
            self.values[first]
        };

        let right = if self.times[last] > end_ms && last > first {
            self.between(last - 1, end_ms, is_counter)
        } else {
            self.values[last]
        };
        (left, right)
    }

    /// The samples of `at` that lie between the edges of a window.
    fn inside(&self, at: Range<usize>, window: Interval) -> Range<usize> {
        let first = at.start + usize::from(self.times[at.start] <= window.start_ms);
        let end = at.end - usize::from(self.times[at.end - 1] >= window.end_ms);
        first..end.max(first)
    }

    /// The difference between the edges, for a counter corrected for resets.
    fn difference(
        &self,
        at: Range<usize>,
        window: Interval,
        edges: Edges,
        is_counter: bool,
    ) -> Option<f64> {
        if self.times[at.start] > window.end_ms {
            return None;
        }

        let (left, right) = self.at_edges(at.clone(), window, edges, is_counter);
        let mut lost = 0.0;
        if is_counter && self.falls {
            let mut before = left;
            for value in self.values[self.inside(at, window)].iter().chain([&right]) {
                if *value < before {
                    lost += before;
                }
                before = *value;
            }
        }
        Some(right - left + lost)
    }

    fn changes(&self, at: Range<usize>) -> f64 {
        #[allow(clippy::float_cmp, reason = "a change is any difference")]
        let changed = |pair: &&[f64]| pair[1] != pair[0] && !(pair[1].is_nan() && pair[0].is_nan());
        float(self.values[at].windows(2).filter(changed).count())
    }

    fn resets(&self, at: Range<usize>) -> f64 {
        if !self.falls {
            return 0.0;
        }
        float(self.values[at].windows(2).filter(|pair| pair[1] < pair[0]).count())
    }
}

#[cfg(test)]
mod tests;
