//! `anchored` and `smoothed` selectors over series with native histograms.
//!
//! A window with floats and histograms has no difference and no value between them. Changes and
//! resets are counted over both kinds together.

use super::{Cursor, Edges, ExtendedCall, Track, WindowOutput, without_ends};
use crate::annotation::{Note, Notes};
use crate::histogram::{Incompatible, Sum, is_end, is_reset, is_same, scaled};
use crate::matrix::{Interval, Sample};
use crate::number::{float, seconds};
use crate::portion::Portion;
use crate::samples::Floats;
use crate::window::RangeFunction;
use m3_metric::{Histogram, ResetHint};
use std::ops::Range;
use std::sync::Arc;

/// A histogram and its time.
type Timed<'a> = (i64, &'a Histogram);

/// A sample of either kind.
#[derive(Clone, Copy)]
enum Stored<'a> {
    Float(f64),
    Histogram(&'a Histogram),
}

/// A series with histograms besides its floats.
struct Mixed<'a> {
    floats: Track<'a>,
    histograms: Vec<Timed<'a>>,
    /// The timestamps of the histograms.
    histogram_times: Vec<i64>,
}

impl ExtendedCall {
    /// Like [`ExtendedCall::walk`], for a series with histograms. Also returns its annotations.
    pub(crate) fn walk_mixed(
        &self,
        floats: Floats<'_>,
        histograms: &[(i64, Histogram)],
        portion: &mut Portion,
        mut emit: impl FnMut(usize, Sample),
    ) -> (usize, Notes) {
        let without_ends = without_ends(floats);
        let resolutions = floats.resolutions;
        let all = Mixed::new(Track::new(without_ends.as_ref(), floats), histograms);
        let mut of_floats = Cursor::default();
        let mut of_histograms = Cursor::default();
        let mut most = 0;
        let mut notes = Notes::default();
        let weight = histograms.iter().map(|(_, h)| h.weight()).sum::<usize>();
        portion.begin(floats.times.len() + weight, self.lookup.count);

        for step in 0..self.lookup.count {
            if portion.ends_at(step) {
                break;
            }

            let window = self.window(step);
            let floats = self.samples(&mut of_floats, window, all.floats.times, resolutions);
            let histograms = self.samples(&mut of_histograms, window, &all.histogram_times, &[]);
            if portion.is_done(step) {
                continue;
            }

            let weights = all.histograms[histograms.clone()].iter().map(|(_, h)| h.weight());
            let held = floats.len() + weights.sum::<usize>();
            most = most.max(held);
            portion.spend(held);

            let is_counted = matches!(
                self.wanted,
                WindowOutput::Result(RangeFunction::Changes | RangeFunction::Resets)
            );

            let sample = if is_counted {
                self.counted(&all, floats, histograms, window).map(Sample::Float)
            } else if all.is_mixed(self.seen(window)) {
                notes.add(Note::MixedWindow);
                None
            } else if histograms.is_empty() {
                self.of_floats(&all.floats, floats, window).map(Sample::Float)
            } else {
                self.of_histograms(&all.histograms[histograms], window, &mut notes)
                    .map(Sample::from)
            };

            if let Some(sample) = sample {
                emit(step, sample);
            }
        }

        (most, notes)
    }

    /// The time in which a window can see samples.
    const fn seen(&self, window: Interval) -> Interval {
        Interval {
            start_ms: window.end_ms.saturating_sub(self.before_ms()),
            end_ms: window.end_ms.saturating_add(self.after_ms()),
        }
    }

    /// The number of changes or counter resets, starting from the newest sample of either kind
    /// before the window.
    fn counted(
        &self,
        all: &Mixed<'_>,
        mut floats: Range<usize>,
        mut histograms: Range<usize>,
        Interval { start_ms, .. }: Interval,
    ) -> Option<f64> {
        let time = |sample: Option<i64>| sample.unwrap_or(i64::MIN);
        let first_float = time(all.floats.times[floats.clone()].first().copied());
        let first_histogram = time(all.histograms[histograms.clone()].first().map(|(t, _)| *t));
        if first_float <= start_ms && first_histogram <= start_ms {
            let older = if first_float < first_histogram { &mut floats } else { &mut histograms };
            older.start = older.end.min(older.start + 1);
        }

        let samples = all.stored(floats, histograms);
        if samples.last().is_none_or(|(time, _)| *time <= start_ms) {
            return None;
        }

        let is_change = self.wanted == WindowOutput::Result(RangeFunction::Changes);
        let counts = |pair: &&[(i64, Stored<'_>)]| match (pair[0].1, pair[1].1) {
            (Stored::Float(a), Stored::Float(b)) if is_change => {
                a != b && !(a.is_nan() && b.is_nan())
            }
            (Stored::Float(a), Stored::Float(b)) => b < a,
            (Stored::Histogram(a), Stored::Histogram(b)) if is_change => !is_same(a, b),
            (Stored::Histogram(a), Stored::Histogram(b)) => is_reset(b, a),
            _ => true,
        };
        Some(float(samples.windows(2).filter(counts).count()))
    }

    /// The result of a window of histograms.
    fn of_histograms(
        &self,
        histograms: &[Timed<'_>],
        window: Interval,
        notes: &mut Notes,
    ) -> Option<Histogram> {
        let found = match self.wanted {
            WindowOutput::Value => value_at(histograms, window.end_ms, notes),
            WindowOutput::Result(function) => self.difference(histograms, window, function, notes),
            WindowOutput::Samples => Ok(None),
        };
        found.unwrap_or_else(|Incompatible| {
            notes.add(Note::MixedSchemas);
            None
        })
    }

    /// `rate`, `increase` and `delta`: the difference between the edges of a window.
    fn difference(
        &self,
        histograms: &[Timed<'_>],
        window: Interval,
        function: RangeFunction,
        notes: &mut Notes,
    ) -> Result<Option<Histogram>, Incompatible> {
        let Interval { start_ms, end_ms } = window;
        let (first_ms, first) = histograms[0];
        let (last_ms, _) = histograms[histograms.len() - 1];
        if last_ms <= start_ms || first_ms > end_ms {
            return Ok(None);
        }

        let is_counter = function != RangeFunction::Delta;
        for (_, histogram) in histograms {
            if histogram.is_custom() != first.is_custom() {
                return Err(Incompatible);
            }
            let is_gauge = histogram.reset_hint == ResetHint::Gauge;
            notes.add_if(is_counter && is_gauge, Note::NotCounter);
        }

        let (left, right) = self.at_edges(histograms, window, is_counter, notes)?;
        let gauges = [&left, &right].map(|edge| edge.reset_hint == ResetHint::Gauge);
        notes.add_if(!is_counter && gauges.contains(&false), Note::NotGauge);

        let mut sum = Sum::new(&right);
        let added = sum.add(&left, -1.0)?;
        notes.add_if(added.is_reconciled, Note::ReconciledInDifference);

        if is_counter {
            let inside = histograms.iter().filter(|(ms, _)| *ms > start_ms && *ms < end_ms);
            let mut before = &left;
            // An interpolated value already includes a reset between its samples, and the first
            // sample of a series cannot be a reset.
            let is_between = self.edges == Edges::Smoothed && first_ms < start_ms;
            let mut is_known = is_between || first_ms > start_ms;

            // Likewise for the last sample, if it is the value at the end.
            let is_last = last_ms < end_ms;
            let inside = inside.map(|(_, histogram)| *histogram);
            for current in inside.chain((!is_last).then_some(&right)) {
                if !is_known && is_reset(current, before) {
                    let added = sum.add(before, 1.0)?;
                    notes.add_if(added.is_reconciled, Note::ReconciledInSum);
                }
                before = current;
                is_known = false;
            }
        }

        if function == RangeFunction::Rate {
            let length = seconds(self.range_ms);
            sum.change(|count| count / length);
        }
        Ok(Some(Histogram { reset_hint: ResetHint::Gauge, ..sum.finish() }))
    }

    /// The values at a window's start and end. Requires a histogram after its start.
    fn at_edges(
        &self,
        histograms: &[Timed<'_>],
        Interval { start_ms, end_ms }: Interval,
        is_counter: bool,
        notes: &mut Notes,
    ) -> Result<(Histogram, Histogram), Incompatible> {
        let (first_ms, first) = histograms[0];
        let (last_ms, last) = histograms[histograms.len() - 1];
        let left = if self.edges == Edges::Smoothed && first_ms < start_ms {
            between(histograms[0], histograms[1], start_ms, is_counter, notes)?
        } else {
            first.clone()
        };

        let right = if last_ms > end_ms && histograms.len() > 1 {
            let before = histograms[histograms.len() - 2];
            between(before, (last_ms, last), end_ms, is_counter, notes)?
        } else {
            last.clone()
        };
        Ok((left, right))
    }

    /// Like [`ExtendedCall::points`], for the histograms of a series; `None` if the window also has
    /// floats.
    pub(crate) fn points_of_histograms(
        &self,
        floats: Floats<'_>,
        histograms: &[(i64, Histogram)],
        notes: &mut Notes,
    ) -> Option<Vec<(i64, Arc<Histogram>)>> {
        let without_ends = without_ends(floats);
        let all = Mixed::new(Track::new(without_ends.as_ref(), floats), histograms);
        let window = self.window(0);
        if all.is_mixed(self.seen(window)) {
            notes.add(Note::MixedWindow);
            return None;
        }

        let seen = self.samples(&mut Cursor::default(), window, &all.histogram_times, &[]);
        let seen = &all.histograms[seen];
        if seen.last().is_none_or(|(time, _)| *time <= window.start_ms) {
            return Some(Vec::new());
        }
        let Ok((left, right)) = self.at_edges(seen, window, false, notes) else {
            notes.add(Note::MixedSchemas);
            return Some(Vec::new());
        };

        let inside =
            seen.iter().filter(|(time, _)| *time > window.start_ms && *time < window.end_ms);
        let mut points = vec![(window.start_ms, Arc::new(left))];
        points.extend(inside.map(|(time, found)| (*time, Arc::new((*found).clone()))));
        points.push((window.end_ms, Arc::new(right)));
        Some(points)
    }
}

/// The histogram at `time_ms`; after the last one, that one.
fn value_at(
    histograms: &[Timed<'_>],
    time_ms: i64,
    notes: &mut Notes,
) -> Result<Option<Histogram>, Incompatible> {
    let next = histograms.partition_point(|(time, _)| *time < time_ms);
    let before = next.checked_sub(1).map(|before| histograms[before]);
    Ok(match (before, histograms.get(next)) {
        (_, Some((time, exact))) if *time == time_ms => Some((*exact).clone()),
        (Some(before), Some(next)) => {
            let is_counter = next.1.reset_hint != ResetHint::Gauge;
            Some(between(before, *next, time_ms, is_counter, notes)?)
        }
        (Some((_, last)), None) => Some(last.clone()),
        (None, _) => None,
    })
}

/// Interpolates linearly between two histograms. A counter reset between them is taken to happen
/// right after the first, to zero.
#[allow(clippy::cast_precision_loss, reason = "distances are far below 2^53")]
fn between(
    (from_ms, from): Timed<'_>,
    (to_ms, to): Timed<'_>,
    time_ms: i64,
    is_counter: bool,
    notes: &mut Notes,
) -> Result<Histogram, Incompatible> {
    let share = time_ms.saturating_sub(from_ms) as f64 / to_ms.saturating_sub(from_ms) as f64;
    if from.is_custom() != to.is_custom() {
        return Err(Incompatible);
    }
    if is_counter && is_reset(to, from) {
        return Ok(scaled(to, share));
    }

    let mut sum = Sum::new(to);
    let added = sum.add(from, -1.0)?;
    notes.add_if(added.is_reconciled, Note::ReconciledInDifference);
    sum.change(|count| count * share);

    let added = sum.add(from, 1.0)?;
    notes.add_if(added.is_reconciled, Note::ReconciledInSum);
    Ok(sum.finish())
}

impl<'a> Mixed<'a> {
    /// The samples of a series without stale markers.
    fn new(floats: Track<'a>, histograms: &'a [(i64, Histogram)]) -> Self {
        let histograms = histograms.iter().filter(|(_, found)| !is_end(found));
        let histograms: Vec<_> = histograms.map(|(time, found)| (*time, found)).collect();
        let histogram_times = histograms.iter().map(|(time, _)| *time).collect();
        Self { floats, histograms, histogram_times }
    }

    /// Whether a time range has both floats and histograms.
    fn is_mixed(&self, Interval { start_ms, end_ms }: Interval) -> bool {
        [self.floats.times, &self.histogram_times].into_iter().all(|times| {
            let first = times.get(times.partition_point(|time| *time <= start_ms));
            first.is_some_and(|time| *time <= end_ms)
        })
    }

    /// Samples of both kinds in time order.
    fn stored(&self, floats: Range<usize>, histograms: Range<usize>) -> Vec<(i64, Stored<'a>)> {
        let histograms = self.histograms[histograms].iter();
        let mut all: Vec<_> =
            histograms.map(|(time, found)| (*time, Stored::Histogram(found))).collect();
        let times = self.floats.times[floats.clone()].iter();
        let values = self.floats.values[floats].iter();
        all.extend(times.zip(values).map(|(time, value)| (*time, Stored::Float(*value))));
        all.sort_by_key(|(time, _)| *time);
        all
    }
}
