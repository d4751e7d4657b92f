//! Range functions: compute a value from the samples of a window that moves over a series.
//!
//! Two indexes that only move forward mark the window, so a series costs samples plus steps.
//! Counter resets are found once per series. The most used functions have loops of their own
//! (`differences`, `simple`). Windows are open on the left: `(end - range, end]`.

use crate::annotation::{Annotations, Pos};
use crate::error::QueryError;
use crate::matrix::{Grid, Interval, Row};
use crate::number::{add_compensated, float, quantile, seconds};
use crate::portion::Portion;
use crate::resolution::{Resolutions, VALID_FOR, reach_ms, resolution_ms};
use crate::samples::Floats;
use m3_metric::sample::is_stale;
use std::ops::Range;

mod bounds;
mod deltas;
mod differences;
mod extremes;
mod mixed;
mod regression;
mod simple;
mod starts;
mod summaries;
mod sums;

pub(crate) use bounds::first_after;
pub(crate) use deltas::{DeltaCall, Walked, is_ever_idle};
pub(crate) use mixed::{MixedSeries, walk_mixed};
use regression::{deriv, double_exponential_smoothing, predict_linear};
pub(crate) use starts::starts_along;
use starts::{SampleStart, Starts, extrapolation_from};
use summaries::Omissions;
pub use summaries::WindowEdges;
use sums::{Sums, average, average_of_terms, sum};

/// The positions of a range function's windows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Windows {
    /// The lookup time of each window.
    pub(crate) lookup: Grid,
    /// How far before the lookup time the first sample may lie, exclusive.
    pub(crate) before_ms: i64,
    /// How far after the lookup time the last sample may lie.
    pub(crate) after_ms: i64,
}

/// A function from a window of samples to one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RangeFunction {
    Rate,
    Increase,
    Delta,
    Irate,
    Idelta,
    Sum,
    Avg,
    Min,
    Max,
    Count,
    First,
    Last,
    Present,
    Stddev,
    Stdvar,
    Mad,
    Quantile,
    Changes,
    Resets,
    Deriv,
    PredictLinear,
    Smoothing,
    TimeOfFirst,
    TimeOfLast,
    TimeOfMin,
    TimeOfMax,
}

impl RangeFunction {
    /// Whether the result keeps the metric's name.
    pub(crate) const fn keeps_name(self) -> bool {
        matches!(self, Self::First | Self::Last)
    }

    /// The fewest samples for which a window has a meaningful result.
    pub(crate) const fn samples_min(self) -> usize {
        match self {
            Self::Rate
            | Self::Increase
            | Self::Delta
            | Self::Irate
            | Self::Idelta
            | Self::Changes
            | Self::Resets
            | Self::Deriv
            | Self::PredictLinear
            | Self::Smoothing => 2,
            _ => 1,
        }
    }

    /// Whether the function visits every sample of a window, however much the windows overlap.
    const fn scans(self) -> bool {
        matches!(
            self,
            Self::Stddev
                | Self::Stdvar
                | Self::Mad
                | Self::Quantile
                | Self::Changes
                | Self::Deriv
                | Self::PredictLinear
                | Self::Smoothing
                | Self::TimeOfMin
                | Self::TimeOfMax
        )
    }

    /// How many scalar arguments it takes beside the window.
    pub(crate) const fn args(self) -> usize {
        match self {
            Self::Smoothing => 2,
            Self::Quantile | Self::PredictLinear => 1,
            _ => 0,
        }
    }

    /// Whether the result may depend on start timestamps.
    pub(crate) const fn may_use_starts(self) -> bool {
        matches!(self, Self::Rate | Self::Increase | Self::Irate | Self::Resets)
    }

    /// Whether a counter's result depends only on how much it grows, and not on its total.
    pub(crate) const fn needs_only_growth(self) -> bool {
        self.may_use_starts()
            || matches!(self, Self::Delta | Self::Idelta | Self::Deriv | Self::Changes)
    }

    /// Whether the function is meant for counters only.
    pub(crate) const fn wants_counter(self) -> bool {
        matches!(self, Self::Rate | Self::Increase)
    }
}

/// A range function and its window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RangeCall {
    pub(crate) function: RangeFunction,
    pub(crate) range_ms: i64,
    /// 1 if the window includes its left edge, as in Prometheus 2; otherwise 0.
    pub(crate) edge_ms: i64,
    /// Where the windows end.
    pub(crate) lookup: Grid,
    /// The times of the results; `predict_linear` counts from them.
    pub(crate) eval: Grid,
    /// The position of the function's first argument.
    pub(crate) pos: Pos,
}

impl RangeCall {
    /// How far a window reaches back: it has the samples in `(end - reach_ms, end]`.
    pub(crate) const fn reach_ms(&self) -> i64 {
        self.range_ms.saturating_add(self.edge_ms)
    }

    /// The window's length in steps, which is about how many windows contain each sample.
    fn overlap(&self) -> i64 {
        self.range_ms / self.lookup.step_ms.max(1)
    }

    /// Whether each sample is in at most two windows, not counting windows that are extended to
    /// find downsampled samples.
    const fn has_separate_windows(&self) -> bool {
        self.lookup.count < 2 || self.range_ms / 2 < self.lookup.step_ms
    }

    pub(crate) const fn windows(&self) -> Windows {
        Windows { lookup: self.lookup, before_ms: self.reach_ms(), after_ms: 0 }
    }
}

/// A scalar argument: one number, or one per step.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ScalarArg {
    Constant(f64),
    Steps(Vec<f64>),
}

impl ScalarArg {
    pub(crate) fn at(&self, step: usize) -> f64 {
        match self {
            Self::Constant(value) => *value,
            Self::Steps(values) => values.get(step).copied().unwrap_or(f64::NAN),
        }
    }
}

/// Buffers that live as long as a fragment, so that no series needs its own.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    times: Vec<i64>,
    values: Vec<f64>,
    resets: Vec<usize>,
    extremes: extremes::Extremes,
    sorted: Vec<f64>,
    sums: Sums,
    bounds: bounds::Bounds,
    factors: differences::Factors,
    /// The start timestamps of the next series; usually none.
    pub(crate) starts: Starts,
    /// The samples that the summaries of the next series stand for, beyond those passed as floats.
    pub(crate) omissions: Omissions,
    /// The steps of the next series that are to be evaluated.
    pub(crate) portion: Portion,
}

/// Prefix sums pay off when at least this many windows share a sample.
const OVERLAP_MIN: i64 = 4;

struct Window<'a> {
    times: &'a [i64],
    values: &'a [f64],
    start_ms: i64,
    end_ms: i64,
    /// Whether the window includes samples from before its start.
    is_widened: bool,
}

/// The timestamps that extrapolation needs of a window and its samples.
#[derive(Clone, Copy)]
struct Sampled {
    first_ms: i64,
    last_ms: i64,
    count: usize,
}

/// The resolutions of a window's first and last sample, in seconds; zero for raw samples.
#[derive(Clone, Copy, Default)]
struct EdgeResolutions {
    at_start: f64,
    at_end: f64,
}

/// Evaluates `call` over one series, and appends the results to `row`. A long evaluation stops
/// early, and the next call continues it (see [`Portion`]). Returns the number of samples in the
/// largest window.
pub(crate) fn walk(
    call: &RangeCall,
    args: &[ScalarArg],
    floats: Floats<'_>,
    scratch: &mut Scratch,
    annotations: &mut Annotations,
    row: &mut Row,
) -> Result<usize, QueryError> {
    let Floats { mut times, mut values, resolutions } = floats;
    let mut kept = (std::mem::take(&mut scratch.times), std::mem::take(&mut scratch.values));

    // For most counters, one pass shows that they have neither stale markers nor resets.
    let is_rising = call.function.wants_counter() && rises(values);
    if !is_rising && has_nan(values) && values.iter().any(|value| is_stale(*value)) {
        kept.0.clear();
        kept.1.clear();
        for (&time, &value) in times.iter().zip(values) {
            if !is_stale(value) {
                kept.0.push(time);
                kept.1.push(value);
            }
        }

        times = &kept.0;
        values = &kept.1;
    }

    let known;
    let (starts, overlaps): (&[SampleStart], &[usize]) = if scratch.starts.is_empty() {
        (&[], &[])
    } else {
        known = scratch.starts.with_overlaps(times);
        (&known.0, &known.1)
    };
    let mut walker =
        Walker { call, args, times, values, resolutions, starts, overlaps, scratch, reset: 0 };
    walker.prepare(is_rising);

    let has_all_samples = walker.scratch.omissions.is_empty();
    let result = if has_all_samples && walker.has_many_differences() {
        Ok(walker.run_differences(row))
    } else if has_all_samples && walker.is_simple() {
        Ok(walker.run_simple(row))
    } else {
        walker.run(annotations, row)
    };
    (scratch.times, scratch.values) = kept;
    result
}

fn has_nan(values: &[f64]) -> bool {
    // Counting instead of stopping at the first NaN lets the compiler use SIMD.
    values.iter().map(|value| usize::from(value.is_nan())).fold(0, usize::wrapping_add) > 0
}

/// Whether there are values, all are numbers, and none is below the one before it.
fn rises(values: &[f64]) -> bool {
    let [first, later @ ..] = values else { return false };
    // Counting instead of stopping at the first decrease lets the compiler use SIMD.
    let rising = values.iter().zip(later).map(|(before, after)| usize::from(after >= before));
    !first.is_nan() && rising.fold(0, usize::wrapping_add) == later.len()
}

struct Walker<'a> {
    call: &'a RangeCall,
    args: &'a [ScalarArg],
    times: &'a [i64],
    values: &'a [f64],
    resolutions: Resolutions<'a>,
    /// The start timestamp of each sample; empty if there are none.
    starts: &'a [SampleStart],
    /// The indexes of samples whose start timestamp is before the previous sample, although that
    /// sample belongs to another counter.
    overlaps: &'a [usize],
    scratch: &'a mut Scratch,
    /// The position in `scratch.resets` of the first counter reset that can still be in a window.
    reset: usize,
}

impl Walker<'_> {
    /// Prepares the evaluation of a series: finds its counter resets or computes its prefix sums,
    /// if the function needs them. `is_rising` says that the values are known never to decrease.
    fn prepare(&mut self, is_rising: bool) {
        self.scratch.resets.clear();
        self.scratch.extremes.clear();
        self.scratch.sums.clear();
        self.scratch.portion.begin(self.values.len(), self.call.lookup.count);

        let is_sum = matches!(self.call.function, RangeFunction::Sum | RangeFunction::Avg);
        if is_sum && self.call.lookup.count > 1 && self.call.overlap() >= OVERLAP_MIN {
            self.scratch.sums.prepare(self.values);
        }

        if matches!(
            self.call.function,
            RangeFunction::Rate | RangeFunction::Increase | RangeFunction::Resets
        ) {
            if !self.starts.is_empty() {
                let mut resets = std::mem::take(&mut self.scratch.resets);
                resets.extend((1..self.values.len()).filter(|at| self.is_reset(*at)));
                self.scratch.resets = resets;
            } else if !is_rising {
                let pairs = self.values.windows(2).enumerate();
                let resets = pairs.filter(|(_, p)| p[1] < p[0]).map(|(i, _)| i + 1);
                self.scratch.resets.extend(resets);
            }
            self.scratch.omissions.add_resets(&mut self.scratch.resets);
        }
    }

    /// Whether there is a counter reset before the sample `at`, which is not the first.
    fn is_reset(&self, at: usize) -> bool {
        self.values[at] < self.values[at - 1]
            || self.starts.get(at).is_some_and(|now| now.is_reset_after(self.starts[at - 1]))
    }

    fn run(&mut self, annotations: &mut Annotations, row: &mut Row) -> Result<usize, QueryError> {
        let mut low = 0;
        let mut high = 0;
        let mut most = 0;
        let mut widest = 0;
        let mut passed_by_low = 0;
        let mut passed_by_high = 0;
        let scans = self.call.function.scans();

        for step in 0..self.call.lookup.count {
            if self.scratch.portion.ends_at(step) {
                break;
            }

            let end_ms = self.call.lookup.time(step);
            let start_ms = end_ms.saturating_sub(self.call.reach_ms());
            high = first_after(end_ms, self.times, high, &mut passed_by_high);
            low = first_after(start_ms, self.times, low, &mut passed_by_low).min(high);

            let first = if self.resolutions.is_empty() {
                low
            } else {
                widest = self.widened(low, high, end_ms).max(widest);
                widest
            };
            most = most.max(self.scratch.omissions.count_between(first, high));
            if self.scratch.portion.is_done(step) {
                continue;
            }

            if first < high {
                if scans {
                    self.scratch.portion.spend(high - first);
                }
                let samples = first..high;
                let is_widened = first < low;
                let found = self.evaluate(step, end_ms, samples, is_widened, annotations)?;
                if let Some(value) = found {
                    row.push(step, value);
                }
            } else if high == self.times.len() && self.call.lookup.step_ms > 0 {
                break;
            }
        }

        Ok(most)
    }

    /// Extends the window `low..high` backward if it has too few samples for the function, and
    /// returns the index of its first sample. That happens only if the window's newest sample, or
    /// the last sample before the window, is downsampled. So `rate(x[1m])` still has a result at a
    /// resolution of 5 minutes.
    fn widened(&self, low: usize, high: usize, end_ms: i64) -> usize {
        let wanted = self.call.function.samples_min();
        if high == 0 || high - low >= wanted {
            return low;
        }
        let reach = |at: usize| reach_ms(self.resolutions, self.times[at], wanted);
        let from_ms = end_ms.saturating_sub(reach(high - 1).max(reach(low.saturating_sub(1))));
        let more = high.saturating_sub(wanted)..low;
        let too_old = self.times[more.clone()].iter().take_while(|time| **time <= from_ms).count();
        more.start + too_old
    }

    fn evaluate(
        &mut self,
        step: usize,
        end_ms: i64,
        Range { start: low, end: high }: Range<usize>,
        is_widened: bool,
        annotations: &mut Annotations,
    ) -> Result<Option<f64>, QueryError> {
        use RangeFunction as F;
        let window = Window {
            times: &self.times[low..high],
            values: &self.values[low..high],
            start_ms: end_ms.saturating_sub(self.call.range_ms),
            end_ms,
            is_widened,
        };
        let values = window.values;
        let last = values.len() - 1;
        let count = self.scratch.omissions.count_between(low, high);

        Ok(Some(match self.call.function {
            F::Rate | F::Increase | F::Delta => return Ok(self.extrapolated(&window, low, high)),
            F::Irate => {
                let is_reset = high - low > 1 && self.is_reset(high - 1);
                return Ok(instant_change(&window, Some(is_reset)));
            }
            F::Idelta => return Ok(instant_change(&window, None)),
            F::Sum => match self.sum_between(low, high) {
                Some((sum, rest)) => sum + rest,
                None => sum(values),
            },
            F::Avg => match self.sum_between(low, high) {
                Some((sum, rest)) => sum / float(count) + rest / float(count),
                None if count == values.len() => average(values),
                None => average_of_terms(values, count),
            },
            F::Min => self.extreme::<false>((low, high)),
            F::Max => self.extreme::<true>((low, high)),
            F::Count => float(count),
            F::First => values[0],
            F::Last => values[last],
            F::Present => 1.0,
            F::Stddev => variance(values).sqrt(),
            F::Stdvar => variance(values),
            F::Mad => self.median_deviation(low, high),
            F::Quantile => {
                let q = self.args[0].at(step);
                if q.is_nan() || !(0.0..=1.0).contains(&q) {
                    annotations.quantile_out_of_range(q, self.call.pos);
                }
                self.scratch.sorted.clear();
                self.scratch.sorted.extend_from_slice(values);
                quantile(q, &mut self.scratch.sorted)
            }
            F::Changes => changes(values),
            F::Resets => float(self.resets_within(low, high).len()),
            F::Deriv => return Ok(deriv(window.times, values)),
            F::PredictLinear => {
                let eval_ms = self.call.eval.time(step);
                let ahead = self.args[0].at(step);
                return Ok(predict_linear(window.times, values, eval_ms, ahead));
            }
            F::Smoothing => {
                let smoothing = self.args[0].at(step);
                let trend = self.args[1].at(step);
                return double_exponential_smoothing(values, smoothing, trend);
            }
            F::TimeOfFirst => seconds(window.times[0]),
            F::TimeOfLast => seconds(window.times[last]),
            F::TimeOfMin => time_of(&window, |value, best| value <= best),
            F::TimeOfMax => time_of(&window, |value, best| value >= best),
        }))
    }

    /// The sum of a window and its compensation, from prefix sums; `None` if the caller must add.
    fn sum_between(&mut self, low: usize, high: usize) -> Option<(f64, f64)> {
        let known = self.scratch.sums.between(low, high);
        if known.is_none() {
            self.scratch.portion.spend(high - low);
        }
        known
    }

    /// The range of `scratch.resets` that lists the counter resets within the samples `low..high`.
    /// A reset just before the sample `low` is not included.
    fn resets_within(&mut self, low: usize, high: usize) -> Range<usize> {
        let resets = &self.scratch.resets;
        while self.reset < resets.len() && resets[self.reset] <= low {
            self.reset += 1;
        }
        let rest = &resets[self.reset..];
        let count = rest.iter().take_while(|i| **i < high).count();
        self.scratch.portion.spend(count);
        self.reset..self.reset + count
    }

    /// The resolutions at the edges of the window `low..high`. If the sample just before the window
    /// is downsampled and still valid, its resolution counts for the start too, since it explains
    /// the gap before the window's first sample.
    fn edge_resolutions(&self, low: usize, high: usize) -> EdgeResolutions {
        if self.resolutions.is_empty() {
            return EdgeResolutions::default();
        }

        let of = |at: usize| resolution_ms(self.resolutions, self.times[at]);
        let mut at_start = of(low);
        if let Some(before) = low.checked_sub(1) {
            let distance_ms = self.times[low].saturating_sub(self.times[before]);
            if distance_ms <= of(before).saturating_mul(VALID_FOR) {
                at_start = at_start.max(of(before));
            }
        }
        EdgeResolutions { at_start: seconds(at_start), at_end: seconds(of(high - 1)) }
    }

    /// `rate`, `increase` and `delta`: the difference over the window, extrapolated to its edges.
    fn extrapolated(&mut self, window: &Window<'_>, low: usize, high: usize) -> Option<f64> {
        let counter = self.call.function != RangeFunction::Delta;
        let count = self.scratch.omissions.count_between(low, high);
        let zero_ms = if self.starts.is_empty() {
            None
        } else {
            self.note_overlaps(low, high);
            self.zero_within(low, window.start_ms)
        };

        if count < 2 && zero_ms.is_none() {
            return None;
        }

        let first = window.values[0];
        let last = self.values[high - 1];
        let mut result = last - first;
        if counter {
            let resets = self.resets_within(low, high);
            for &at in &self.scratch.resets[resets] {
                result += self.scratch.omissions.lost_before(at, self.values);
            }
        }

        let first_ms = window.times[0];
        let last_ms = self.times[high - 1];
        let sampled = Sampled { first_ms, last_ms, count };

        if let Some(zero_ms) = zero_ms {
            let mut factor = extrapolation_from(zero_ms, sampled, window.end_ms);
            if self.call.function == RangeFunction::Rate {
                factor /= seconds(self.call.range_ms);
            }
            return Some((result + first) * factor);
        }

        if window.is_widened {
            // The samples are further apart than the window is long. Scale their difference down to
            // the window's length.
            let per_second = result / seconds(last_ms - first_ms);
            let is_rate = self.call.function == RangeFunction::Rate;
            let length = if is_rate { 1.0 } else { seconds(self.call.range_ms) };
            return Some(per_second * length);
        }

        // A counter is not negative, so it is not extrapolated to before it would be zero.
        let share = (counter && result > 0.0 && first >= 0.0).then_some(first / result);
        let edges = Interval { start_ms: window.start_ms, end_ms: window.end_ms };
        let resolutions = self.edge_resolutions(low, high);
        let mut factor = extrapolation(sampled, edges, resolutions, share);
        let is_rate = self.call.function == RangeFunction::Rate;
        if is_rate && self.call.edge_ms > 0 {
            // Multiply before dividing, to round exactly as Prometheus 2 does.
            return Some(result * factor / seconds(self.call.range_ms));
        }

        if is_rate {
            factor /= seconds(self.call.range_ms);
        }
        Some(result * factor)
    }

    /// The start timestamp of the sample `low`, at which its counter was zero, if that is after
    /// `start_ms`.
    fn zero_within(&self, low: usize, start_ms: i64) -> Option<i64> {
        self.starts.get(low).and_then(|first| first.zero_after(start_ms))
    }

    /// Records, for a warning, whether the samples `low..high` mix two counters: one of them has
    /// another start timestamp than its predecessor in the window, and that start lies before the
    /// predecessor.
    fn note_overlaps(&mut self, low: usize, high: usize) {
        let next = self.overlaps.partition_point(|at| *at <= low);
        self.scratch.starts.is_overlapping |= self.overlaps.get(next).is_some_and(|at| *at < high);
    }

    fn extreme<const IS_MAX: bool>(&mut self, window: (usize, usize)) -> f64 {
        match self.call.has_separate_windows() {
            true => self.scratch.extremes.of_separate::<IS_MAX>(self.values, window),
            false => self.scratch.extremes.of_overlapping::<IS_MAX>(self.values, window),
        }
    }

    fn median_deviation(&mut self, low: usize, high: usize) -> f64 {
        let values = &self.values[low..high];
        if values.iter().any(|v| v.is_nan()) {
            return f64::NAN;
        }

        let sorted = &mut self.scratch.sorted;
        sorted.clear();
        sorted.extend_from_slice(values);

        let median = quantile(0.5, sorted);
        for value in sorted.iter_mut() {
            *value = (*value - median).abs();
        }

        quantile(0.5, sorted)
    }
}

/// The factor that extrapolates the difference between a window's first and last sample to the
/// whole window. `share` is the first value divided by the difference, for values that cannot be
/// negative.
#[inline]
fn extrapolation(
    Sampled { first_ms, last_ms, count }: Sampled,
    window: Interval,
    EdgeResolutions { at_start, at_end }: EdgeResolutions,
    share: Option<f64>,
) -> f64 {
    let mut to_start = seconds(first_ms.saturating_sub(window.start_ms));
    let mut to_end = seconds(window.end_ms.saturating_sub(last_ms));
    let sampled = seconds(last_ms - first_ms);
    let between = sampled / float(count - 1);

    // As in Prometheus: if the gap to an edge is at least 1.1 times the average distance between
    // samples (or the resolution, if larger), the series is assumed to start or end within the
    // window. It is then extrapolated by only half that average distance.
    if to_start >= between.max(at_start) * 1.1 {
        to_start = between / 2.0;
    }
    if let Some(to_zero) = share.map(|share| sampled * share)
        && to_zero < to_start
    {
        to_start = to_zero;
    }

    if to_end >= between.max(at_end) * 1.1 {
        to_end = between / 2.0;
    }
    if sampled == 0.0 { 1.0 } else { (sampled + to_start + to_end) / sampled }
}

fn variance(values: &[f64]) -> f64 {
    let mut count = 0.0;
    let mut mean = 0.0;
    let mut mean_c = 0.0;
    let mut aux = 0.0;
    let mut aux_c = 0.0;
    for &value in values {
        count += 1.0;
        let delta = value - (mean + mean_c);
        (mean, mean_c) = add_compensated(delta / count, mean, mean_c);
        (aux, aux_c) = add_compensated(delta * (value - (mean + mean_c)), aux, aux_c);
    }

    (aux + aux_c) / count
}

fn changes(values: &[f64]) -> f64 {
    #[allow(clippy::float_cmp, reason = "a change is any difference")]
    let changed = |p: &&[f64]| p[1] != p[0] && !(p[1].is_nan() && p[0].is_nan());
    float(values.windows(2).filter(changed).count())
}

fn time_of(window: &Window<'_>, better: impl Fn(f64, f64) -> bool) -> f64 {
    let mut best = window.values[0];
    let mut at = window.times[0];
    for (&time, &value) in window.times.iter().zip(window.values) {
        if better(value, best) || best.is_nan() {
            best = value;
            at = time;
        }
    }
    seconds(at)
}

/// `irate` and `idelta`: the difference of the last two samples. For `irate`, `is_reset` says
/// whether there is a counter reset between them.
fn instant_change(window: &Window<'_>, is_reset: Option<bool>) -> Option<f64> {
    let count = window.values.len();
    if count < 2 {
        return None;
    }

    let before = window.values[count - 2];
    let last = window.values[count - 1];
    let interval = window.times[count - 1] - window.times[count - 2];
    if interval == 0 {
        return None;
    }
    let Some(is_reset) = is_reset else { return Some(last - before) };
    // After a counter reset, the last value itself is the increase.
    let increase = if is_reset { last } else { last - before };
    Some(increase / seconds(interval))
}

#[cfg(test)]
mod tests;
