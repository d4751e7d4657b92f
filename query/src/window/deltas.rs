//! Evaluates `rate`, `increase` and the other functions that depend only on a counter's growth, for
//! a series of deltas.
//!
//! `increase` is the sum of the window's points, so that adjacent windows count each point once.
//! The other functions use the [`Cover`] of a step: the export intervals that would lie between the
//! window's first and last sample if the counter were cumulative.
//!
//! Invariant: the result of a step depends on no later point, and on no point more than
//! [`IDLE_MAX`] before its window. So it does not depend on the query's range, and may be cached.

mod cover;

use super::sums::sum;
use super::{RangeFunction, Scratch};
use crate::annotation::{Note, Notes};
use crate::histogram::{is_end, scaled, sum_of_deltas};
use crate::matrix::{Grid, Row, Sample};
use crate::number::{float, seconds};
use crate::samples::Samples;
use cover::{Cover, Timeline};
use m3_metric::deltas::IDLE_MAX;
use m3_metric::{Histogram, ResetHint, is_stale};
use std::borrow::Cow;

/// A series is reported as idle only after this long without a point. Until then a selector still
/// finds its last point, within the default lookback.
const SILENCE_NOTED_FROM_MS: i64 = 300_000;

/// A range function over deltas, and its windows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaCall {
    pub(crate) function: RangeFunction,
    pub(crate) range_ms: i64,
    /// 1 if a cumulative counter's window would include its left edge, otherwise 0.
    pub(crate) edge_ms: i64,
    /// Whether the selector is `anchored`. The rate is then the window's sum divided by its length,
    /// as it would be for a cumulative counter.
    pub(crate) is_anchored: bool,
    /// Where the windows end.
    pub(crate) lookup: Grid,
    /// The current time. Points that were due shortly before it may still be on their way.
    pub(crate) now_ms: i64,
}

/// The reasons why the result of some step may differ from that of a cumulative counter. Each
/// causes an annotation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Doubts {
    /// The series has stopped sending points, and its growth was taken to be zero.
    pub(crate) is_idle: bool,
    /// The export interval does not divide the range, so a window has too many or too few points.
    pub(crate) cuts_intervals: bool,
    /// The result is an average over the interval of the slowest of several writers.
    pub(crate) has_slower_writer: bool,
}

/// What [`DeltaCall::walk`] has found besides the values of the steps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Walked {
    /// The most samples in a window.
    pub(crate) most: usize,
    pub(crate) notes: Notes,
    pub(crate) doubts: Doubts,
}

impl DeltaCall {
    /// Evaluates the steps of one series into `row`. A long evaluation stops early, and the next
    /// call continues it.
    pub(crate) fn walk(
        &self,
        samples: &Samples<'_>,
        scratch: &mut Scratch,
        row: &mut Row,
    ) -> Walked {
        let live = || samples.times_ms.iter().zip(samples.values).filter(|one| !is_stale(*one.1));
        let floats = Timeline::new(live().map(|one| *one.0), samples.starts, samples.resolutions);
        scratch.values.clear();
        scratch.values.extend(live().map(|one| *one.1));
        scratch.sums.prepare(&scratch.values);

        let contents: Vec<_> = samples.histograms.iter().filter(|one| !is_end(&one.1)).collect();
        let histograms = Timeline::new(contents.iter().map(|one| one.0), samples.starts, &[]);
        scratch.portion.begin(scratch.values.len() + contents.len(), self.lookup.count);
        let mut walked = Walked::default();

        for step in 0..self.lookup.count {
            if scratch.portion.ends_at(step) {
                break;
            }
            if scratch.portion.is_done(step) {
                continue;
            }

            let end_ms = self.lookup.time(step);
            let start_ms = end_ms.saturating_sub(self.range_ms);
            let [last_float, last_histogram] = [&floats, &histograms].map(|of| of.last_ms(end_ms));
            if last_float.min(last_histogram) > Some(start_ms)
                && self.function != RangeFunction::Resets
            {
                walked.notes.add(Note::MixedWindow);
                continue;
            }

            let has_floats = last_float > last_histogram;
            let timeline = if has_floats { &floats } else { &histograms };
            let Some(cover) = self.cover(timeline, end_ms, &mut walked.doubts) else { continue };
            let result = if has_floats {
                walked.most = walked.most.max(cover.all().len());
                Some(Sample::Float(self.of_floats(&cover, timeline, scratch)))
            } else {
                let weight = contents[cover.all()].iter().map(|one| one.1.weight()).sum();
                scratch.portion.spend(weight);
                walked.most = walked.most.max(weight);
                self.of_histograms(&cover, timeline, &contents, &mut walked.notes)
            };
            if let Some(result) = result {
                row.push_sample(step, result);
            }
        }
        walked
    }

    /// Which delta samples count for the step whose window ends at `end_ms`, and how much time they
    /// cover. `None` if the step has no result.
    fn cover(&self, timeline: &Timeline, end_ms: i64, doubts: &mut Doubts) -> Option<Cover> {
        let silence_ms = end_ms.saturating_sub(timeline.last_ms(end_ms)?);
        if silence_ms >= self.range_ms.saturating_add(IDLE_MAX.to_ms()) {
            return None;
        }

        let window = timeline.window(end_ms, self.range_ms);
        if self.is_anchored && !window.all().is_empty() {
            return Some(window);
        }

        let intervals = |range_ms: i64| timeline.intervals(end_ms, range_ms, self.now_ms);
        let exact = match self.function {
            RangeFunction::Increase => None,
            RangeFunction::Irate | RangeFunction::Idelta => intervals(1),
            _ => {
                doubts.has_slower_writer |= timeline.has_slower_writer(end_ms, self.range_ms);
                intervals(self.range_ms.saturating_add(self.edge_ms))
            }
        };

        let cover = match exact {
            Some(cover) => cover,
            None if window.all().is_empty() && timeline.awaits_point(end_ms, self.now_ms) => {
                return None;
            }
            None if matches!(self.function, RangeFunction::Irate | RangeFunction::Idelta) => {
                let last = timeline.last_of(&window)?;
                doubts.cuts_intervals |= timeline.is_downsampled_at(end_ms)
                    && timeline.is_cut_by(&window, last.length_ms);
                last
            }
            None => {
                doubts.cuts_intervals |= self.function != RangeFunction::Resets
                    && timeline.is_cut_by(&window, self.range_ms);
                window
            }
        };
        doubts.is_idle |= cover.all().is_empty() && silence_ms >= SILENCE_NOTED_FROM_MS;
        Some(cover)
    }

    fn of_floats(&self, cover: &Cover, timeline: &Timeline, scratch: &mut Scratch) -> f64 {
        let Scratch { values, sums, portion, .. } = scratch;
        let weighted = |at: usize| values[at] * cover.weight(timeline, at);

        if matches!(self.function, RangeFunction::Changes | RangeFunction::Resets) {
            portion.spend(cover.all().len());
            return float(cover.counted(timeline).filter(|at| self.counts(values[*at])).count());
        }
        if self.function == RangeFunction::Deriv && cover.interval_ms > 0 {
            portion.spend(cover.all().len());
            return cover.all().map(|at| values[at] * cover.slope_weight(timeline, at)).sum();
        }

        let whole = match sums.between(cover.whole.start, cover.whole.end) {
            Some((sum, rest)) => sum + rest,
            None => {
                portion.spend(cover.whole.len());
                sum(&values[cover.whole.clone()])
            }
        };
        portion.spend(cover.edges().count());
        let total = cover.edges().map(weighted).fold(whole, |sum, part| sum + part);
        self.result_of(total, cover)
    }

    fn of_histograms(
        &self,
        cover: &Cover,
        timeline: &Timeline,
        contents: &[&(i64, Histogram)],
        notes: &mut Notes,
    ) -> Option<Sample> {
        if self.function == RangeFunction::Deriv {
            return None;
        }
        if matches!(self.function, RangeFunction::Changes | RangeFunction::Resets) {
            let changed = cover.counted(timeline).filter(|at| self.counts(contents[*at].1.count));
            return Some(Sample::Float(float(changed.count())));
        }

        let weighted = |at: usize| match cover.whole.contains(&at) {
            true => Cow::Borrowed(&contents[at].1),
            false => Cow::Owned(scaled(&contents[at].1, cover.weight(timeline, at))),
        };
        let mut parts: Vec<_> = cover.all().map(weighted).collect();
        if parts.is_empty() {
            let last = &contents[cover.all().end.saturating_sub(1)].1;
            let Histogram { schema, zero_threshold, ref bounds, .. } = *last;
            let bounds = bounds.clone();
            parts.push(Cow::Owned(Histogram {
                schema,
                zero_threshold,
                bounds,
                ..Histogram::default()
            }));
        }

        let sum = sum_of_deltas(parts.iter().map(Cow::as_ref));
        notes.add_if(sum.is_none(), Note::MixedSchemas);
        let sum = sum?;
        let lacks_bounds = parts.iter().any(|one| one.bounds.len() > sum.bounds.len());
        notes.add_if(lacks_bounds, Note::ReconciledInSum);

        let result = crate::histogram::changed(&sum, |count| self.result_of(count, cover));
        Some(Histogram { reset_hint: ResetHint::Gauge, ..result }.into())
    }

    /// Whether the function, `changes` or `resets`, counts a sample with this `delta`.
    fn counts(&self, delta: f64) -> bool {
        if self.function == RangeFunction::Resets { delta < 0.0 } else { delta != 0.0 }
    }

    /// The function's value if the counter has grown by `total` during `cover.length_ms`.
    fn result_of(&self, total: f64, cover: &Cover) -> f64 {
        match self.function {
            RangeFunction::Rate | RangeFunction::Irate | RangeFunction::Deriv => {
                total / seconds(cover.length_ms)
            }
            RangeFunction::Delta if cover.length_ms != self.range_ms => {
                total * seconds(self.range_ms) / seconds(cover.length_ms)
            }
            _ => total,
        }
    }
}

/// Whether, at some step, a series of OTLP deltas has no sample in the window of length `reach_ms`,
/// although it had one within [`IDLE_MAX`] before. Deltas are not sent while nothing happens, so
/// the result has a gap where a cumulative counter would have a value.
pub(crate) fn is_ever_idle(samples: &Samples<'_>, lookup: &Grid, reach_ms: i64) -> bool {
    let floats = samples.times_ms.iter().copied();
    let mut times: Vec<i64> = floats.chain(samples.histograms.iter().map(|one| one.0)).collect();
    times.sort_unstable();

    let idle_ms = reach_ms.max(SILENCE_NOTED_FROM_MS)..reach_ms.saturating_add(IDLE_MAX.to_ms());
    (0..lookup.count).map(|step| lookup.time(step)).any(|end_ms| {
        times[..times.partition_point(|ms| *ms <= end_ms)].last().is_some_and(|last_ms| {
            let silence_ms = end_ms.saturating_sub(*last_ms);
            idle_ms.contains(&silence_ms)
                && silence_ms >= crate::resolution::reach_ms(samples.resolutions, *last_ms, 1)
        })
    })
}
