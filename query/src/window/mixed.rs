//! Range functions over series that have native histograms.
//!
//! The floats of such a series take the usual path. Then every window with histograms is visited
//! again: how the two kinds combine depends on the function.

use super::starts::{SampleStart, extrapolation_from};
use super::{
    EdgeResolutions, RangeCall, RangeFunction, Sampled, ScalarArg, Scratch, extrapolation, walk,
};
use crate::annotation::{Annotations, Note, Notes};
use crate::error::QueryError;
use crate::histogram::{Accumulator, Incompatible, Sum, divided, is_end, is_reset, is_same};
use crate::matrix::{Interval, Row, Sample};
use crate::number::{float, seconds};
use crate::samples::Floats;
use m3_metric::{Histogram, ResetHint, is_stale};

/// A series with histograms besides its floats.
pub(crate) struct MixedSeries<'a> {
    pub(crate) metric: &'a str,
    pub(crate) floats: Floats<'a>,
    /// The histograms with their timestamps, which no float shares.
    pub(crate) histograms: &'a [(i64, &'a Histogram)],
}

/// Like [`walk`], for a series with histograms.
pub(crate) fn walk_mixed(
    call: &RangeCall,
    args: &[ScalarArg],
    series: &MixedSeries<'_>,
    scratch: &mut Scratch,
    annotations: &mut Annotations,
    mut emit: impl FnMut(usize, Sample),
) -> Result<usize, QueryError> {
    let floats = series.floats.times.iter().copied().zip(series.floats.values.iter().copied());
    let (times, values): (Vec<i64>, Vec<f64>) = floats.filter(|(_, v)| !is_stale(*v)).unzip();
    let histograms: Vec<_> =
        series.histograms.iter().filter(|(_, h)| !is_end(h)).copied().collect();
    let mut results = Row::default();
    let resolutions = series.floats.resolutions;
    let all_floats = Floats { times: &times, values: &values, resolutions };
    let mut most = walk(call, args, all_floats, scratch, annotations, &mut results)?;
    let mut results = results.samples().peekable();
    let starts = scratch.starts.along(histograms.iter().map(|(time, _)| *time));
    let float_starts = scratch.starts.along(times.iter().copied());

    let mut resets = match call.function {
        RangeFunction::Rate | RangeFunction::Increase | RangeFunction::Resets => {
            let pairs = histograms.windows(2);
            std::iter::once(false).chain(pairs.map(|pair| is_reset(pair[1].1, pair[0].1))).collect()
        }
        _ => vec![false; starts.len()],
    };
    for (at, pair) in starts.windows(2).enumerate() {
        resets[at + 1] |= pair[1].is_reset_after(pair[0]);
    }

    let mut notes = Notes::default();
    let mut of_floats = 0..0;
    let mut of_histograms = 0..0;
    let weight = histograms.iter().map(|(_, h)| h.weight()).sum::<usize>();
    scratch.portion.begin(times.len() + weight, call.lookup.count);

    for step in 0..call.lookup.count {
        if scratch.portion.ends_at(step) {
            break;
        }

        let end_ms = call.lookup.time(step);
        let start_ms = end_ms.saturating_sub(call.reach_ms());
        advance(&mut of_floats, times.len(), |at| times[at], start_ms, end_ms);
        advance(&mut of_histograms, histograms.len(), |at| histograms[at].0, start_ms, end_ms);

        let result = results.next_if(|(at, _)| *at == step).map(|(_, value)| value);
        if scratch.portion.is_done(step) {
            continue;
        }
        if of_histograms.is_empty() {
            if let Some(value) = result {
                emit(step, Sample::Float(value));
            }
            continue;
        }

        let window = Window {
            call,
            times: &times[of_floats.clone()],
            values: &values[of_floats.clone()],
            histograms: &histograms[of_histograms.clone()],
            resets: resets.get(of_histograms.clone()).unwrap_or_default(),
            starts: starts.get(of_histograms.clone()).unwrap_or_default(),
            float_starts: float_starts.get(of_floats.clone()).unwrap_or_default(),
            end_ms,
        };

        let held = window.histograms.iter().map(|(_, h)| h.weight()).sum::<usize>();
        most = most.max(of_floats.len() + held);
        scratch.portion.spend(of_floats.len() + held);
        scratch.starts.is_overlapping |= window.has_overlap();
        if let Some(sample) = window.evaluate(result, &mut notes) {
            emit(step, sample);
        }
    }

    annotations.note(notes, series.metric, call.pos);
    Ok(most)
}

/// Moves a window forward: after `start_ms`, up to `end_ms`.
fn advance(
    window: &mut std::ops::Range<usize>,
    count: usize,
    time: impl Fn(usize) -> i64,
    start_ms: i64,
    end_ms: i64,
) {
    while window.end < count && time(window.end) <= end_ms {
        window.end += 1;
    }
    while window.start < window.end && time(window.start) <= start_ms {
        window.start += 1;
    }
}

/// The samples of a window that has at least one histogram.
struct Window<'a> {
    call: &'a RangeCall,
    times: &'a [i64],
    values: &'a [f64],
    histograms: &'a [(i64, &'a Histogram)],
    /// For each histogram, whether a counter reset precedes it.
    resets: &'a [bool],
    /// The start timestamp of each histogram; usually empty.
    starts: &'a [SampleStart],
    /// The start timestamp of each float; usually empty.
    float_starts: &'a [SampleStart],
    end_ms: i64,
}

/// A sample of either kind, as it is stored.
#[derive(Clone, Copy)]
enum Stored<'a> {
    /// A float and its index in the window.
    Float(f64, usize),
    Histogram(&'a Histogram, bool),
}

impl Window<'_> {
    /// `result` is that of the floats alone.
    fn evaluate(&self, result: Option<f64>, notes: &mut Notes) -> Option<Sample> {
        use RangeFunction as F;
        let is_mixed = !self.times.is_empty();
        let number = |value| Some(Sample::Float(value));
        let histogram = |found: Option<Histogram>| found.map(Sample::from);

        match self.call.function {
            F::Rate | F::Increase | F::Delta | F::Sum | F::Avg if is_mixed => {
                notes.add(Note::MixedWindow);
                None
            }
            F::Rate | F::Increase | F::Delta => histogram(self.extrapolated(notes)),
            F::Sum | F::Avg => histogram(self.together(notes)),
            F::Irate | F::Idelta => self.instant_change(result, notes),
            F::Count => number(float(self.times.len() + self.histograms.len())),
            F::Present => number(1.0),
            F::First | F::Last => {
                let is_first = self.call.function == F::First;
                let at = if is_first { 0 } else { self.histograms.len() - 1 };
                let (time, found) = self.histograms[at];
                let other = if is_first { self.times.first() } else { self.times.last() };
                match other {
                    Some(other) if (*other < time) == is_first => result.map(Sample::Float),
                    _ => histogram(Some(found.clone())),
                }
            }
            F::TimeOfFirst => {
                let first = self.histograms[0].0;
                number(seconds(self.times.first().map_or(first, |time| first.min(*time))))
            }
            F::TimeOfLast => {
                let last = self.histograms[self.histograms.len() - 1].0;
                number(seconds(self.times.last().map_or(last, |time| last.max(*time))))
            }
            F::Changes => number(self.count_pairs(|before, now| match (before, now) {
                (Stored::Float(a, _), Stored::Float(b, _)) => a != b && !(a.is_nan() && b.is_nan()),
                (Stored::Histogram(a, _), Stored::Histogram(b, _)) => !is_same(a, b),
                _ => true,
            })),
            F::Resets => number(self.count_pairs(|before, now| match (before, now) {
                (Stored::Float(a, _), Stored::Float(b, at)) => b < a || self.is_float_reset(at),
                (Stored::Histogram(..), Stored::Histogram(_, is_reset)) => is_reset,
                _ => true,
            })),
            _ => {
                notes.add_if(is_mixed, Note::IgnoredInWindow);
                result.map(Sample::Float)
            }
        }
    }

    /// All samples in time order.
    fn stored(&self) -> impl Iterator<Item = (i64, Stored<'_>)> {
        let mut floats = self.times.iter().zip(self.values).enumerate().peekable();
        let mut histograms = self.histograms.iter().enumerate().peekable();
        std::iter::from_fn(move || {
            let next = histograms.peek().map(|(_, (time, _))| *time);
            if let Some((at, (time, value))) =
                floats.next_if(|(_, (time, _))| next.is_none_or(|next| **time < next))
            {
                return Some((*time, Stored::Float(*value, at)));
            }
            let (at, (time, histogram)) = histograms.next()?;
            let is_reset = self.resets.get(at).copied().unwrap_or_default();
            Some((*time, Stored::Histogram(histogram, is_reset)))
        })
    }

    /// Whether there is a counter reset between the float `at` and the one before it.
    fn is_float_reset(&self, at: usize) -> bool {
        at > 0
            && self
                .float_starts
                .get(at)
                .is_some_and(|now| now.is_reset_after(self.float_starts[at - 1]))
    }

    /// Whether a histogram after the first has a start timestamp before the previous one, which is
    /// then of another counter.
    fn has_overlap(&self) -> bool {
        self.call.function.wants_counter()
            && self.starts.windows(2).any(|pair| pair[1].overlaps(pair[0]))
    }

    fn count_pairs(&self, is_counted: impl Fn(Stored<'_>, Stored<'_>) -> bool) -> f64 {
        let pairs = self.stored().zip(self.stored().skip(1));
        float(pairs.filter(|((_, before), (_, now))| is_counted(*before, *now)).count())
    }

    /// `sum_over_time` and `avg_over_time`.
    fn together(&self, notes: &mut Notes) -> Option<Histogram> {
        let mean = self.call.function == RangeFunction::Avg;
        let mut many = Accumulator::new(self.histograms[0].1);
        for (_, histogram) in &self.histograms[1..] {
            match many.add(histogram, mean) {
                Ok(is_reconciled) => notes.add_if(is_reconciled, Note::ReconciledInGroup),
                Err(Incompatible) => {
                    notes.add(Note::MixedSchemas);
                    return None;
                }
            }
        }

        notes.add_if(many.collides(), Note::CollidedInGroup);
        Some(many.finish(mean))
    }

    /// `rate`, `increase` and `delta`.
    fn extrapolated(&self, notes: &mut Notes) -> Option<Histogram> {
        let count = self.histograms.len();
        let (first_ms, first) = self.histograms[0];
        let (last_ms, last) = self.histograms[count - 1];
        let window_start_ms = self.end_ms.saturating_sub(self.call.range_ms);
        let zero_ms = self.starts.first().and_then(|first| first.zero_after(window_start_ms));
        if count < 2 && zero_ms.is_none() {
            return None;
        }

        let is_counter = self.call.function != RangeFunction::Delta;
        let is_gauge = |histogram: &Histogram| histogram.reset_hint == ResetHint::Gauge;
        if is_counter {
            let any = self.histograms.iter().any(|(_, histogram)| is_gauge(histogram));
            notes.add_if(any, Note::NotCounter);
        } else {
            notes.add_if(!is_gauge(first) || !is_gauge(last), Note::NotGauge);
        }

        let difference =
            if count < 2 { Some(Sum::new(first)) } else { self.difference(is_counter, notes) };
        let Some(mut difference) = difference else {
            notes.add(Note::MixedSchemas);
            return None;
        };

        let all = difference.count();
        let share = (is_counter && all > 0.0 && first.count >= 0.0).then_some(first.count / all);
        let sampled = Sampled { first_ms, last_ms, count };
        let window = Interval { start_ms: window_start_ms, end_ms: self.end_ms };
        let mut factor = match zero_ms {
            Some(zero_ms) => {
                if count > 1 && difference.add(first, 1.0).is_err() {
                    notes.add(Note::MixedSchemas);
                    return None;
                }
                extrapolation_from(zero_ms, sampled, self.end_ms)
            }
            None => extrapolation(sampled, window, EdgeResolutions::default(), share),
        };

        if self.call.function == RangeFunction::Rate {
            factor /= seconds(self.call.range_ms);
        }

        difference.change(|count| count * factor);
        Some(Histogram { reset_hint: ResetHint::Gauge, ..difference.finish() })
    }

    /// The last histogram minus the first, corrected for counter resets. `None` if they are
    /// incompatible.
    fn difference(&self, is_counter: bool, notes: &mut Notes) -> Option<Sum> {
        let (_, first) = self.histograms[0];
        let (_, last) = self.histograms[self.histograms.len() - 1];
        let mut sum = Sum::new(last);

        // What came before a reset at the second histogram has no part in the difference.
        if !(is_counter && self.resets[1]) {
            let added = sum.add(first, -1.0).ok()?;
            notes.add_if(added.is_reconciled, Note::ReconciledInDifference);
        }

        if is_counter {
            for (pair, is_reset) in self.histograms[1..].windows(2).zip(&self.resets[2..]) {
                if pair[0].1.is_custom() != last.is_custom() {
                    return None;
                }
                if *is_reset {
                    let added = sum.add(pair[0].1, 1.0).ok()?;
                    notes.add_if(added.is_reconciled, Note::ReconciledInSum);
                }
            }
        }
        Some(sum)
    }

    /// `irate` and `idelta`: the difference of the last two samples.
    fn instant_change(&self, result: Option<f64>, notes: &mut Notes) -> Option<Sample> {
        let is_rate = self.call.function == RangeFunction::Irate;
        let mut last_two = [None; 2];
        self.stored().for_each(|sample| last_two = [last_two[1], Some(sample)]);

        let [Some((before_ms, before)), Some((last_ms, last))] = last_two else { return None };
        let (before, last, is_reset_after) = match (before, last) {
            (Stored::Float(..), Stored::Float(..)) => return result.map(Sample::Float),
            (Stored::Histogram(before, _), Stored::Histogram(last, is_reset_after)) => {
                (before, last, is_reset_after)
            }
            _ => {
                notes.add(Note::MixedWindow);
                return None;
            }
        };

        let gauges = [before, last].map(|one| one.reset_hint == ResetHint::Gauge);
        if is_rate {
            notes.add_if(gauges.contains(&true), Note::NotCounter);
        } else {
            notes.add_if(gauges.contains(&false), Note::NotGauge);
        }

        let mut sum = Sum::new(last);
        if !is_rate || !(is_reset_after || is_reset(last, before)) {
            match sum.add(before, -1.0) {
                Ok(added) => notes.add_if(added.is_reconciled, Note::ReconciledInDifference),
                Err(Incompatible) => {
                    notes.add(Note::MixedSchemas);
                    return None;
                }
            }
        }

        let mut change = sum.finish();
        if is_rate {
            change = divided(&change, seconds(last_ms - before_ms));
        }
        change.reset_hint = ResetHint::Gauge;
        Some(Sample::from(change))
    }
}
