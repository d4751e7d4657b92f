//! `increase`, `rate`, `irate` and `resets` of deltas. The increase of a window is the sum of its
//! samples, and nothing is extrapolated.
//!
//! Always holds: windows are open on the left in both dialects, so adjacent ones count each sample
//! once, unless they cut a downsampled sample.

use super::sums::sum;
use super::{RangeFunction, Scratch};
use crate::annotation::{Note, Notes};
use crate::histogram::{divided, is_end, sum_of_deltas};
use crate::matrix::{Grid, Row, Sample};
use crate::number::seconds;
use crate::resolution::{Resolutions, resolution_ms};
use crate::samples::Samples;
use m3_metric::{Histogram, ResetHint, is_stale};

/// A counter function and its windows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaCall {
    pub(crate) function: RangeFunction,
    pub(crate) range_ms: i64,
    /// Where the windows end.
    pub(crate) lookup: Grid,
}

/// The floats of one window, by their positions in the series.
struct FloatWindow {
    low: usize,
    high: usize,
    /// The part of the first sample that lies before the window. Only a downsampled one has any.
    share_before: f64,
}

impl DeltaCall {
    /// Evaluates the next portion of a series' steps. Returns the most samples in a window.
    pub(crate) fn walk(
        &self,
        samples: &Samples<'_>,
        scratch: &mut Scratch,
        row: &mut Row,
    ) -> (usize, Notes) {
        let floats = samples.times_ms.iter().copied().zip(samples.values.iter().copied());
        scratch.times.clear();
        scratch.values.clear();
        for (time, value) in floats.filter(|(_, value)| !is_stale(*value)) {
            scratch.times.push(time);
            scratch.values.push(value);
        }
        scratch.sums.clear();
        scratch.sums.prepare(&scratch.values);

        let histograms: Vec<_> = samples.histograms.iter().filter(|one| !is_end(&one.1)).collect();
        let histograms_until = |ms| histograms.partition_point(|one| one.0 <= ms);
        scratch.portion.begin(scratch.times.len() + histograms.len(), self.lookup.count);
        let mut notes = Notes::default();
        let mut most = 0;

        for step in 0..self.lookup.count {
            if scratch.portion.ends_at(step) {
                break;
            }
            if scratch.portion.is_done(step) {
                continue;
            }

            let end_ms = self.lookup.time(step);
            let start_ms = end_ms.saturating_sub(self.range_ms);
            let floats = self.float_window(&scratch.times, samples.resolutions, end_ms);
            let histograms = &histograms[histograms_until(start_ms)..histograms_until(end_ms)];
            let weight: usize = histograms.iter().map(|one| one.1.weight()).sum();
            scratch.portion.spend(weight);
            most = most.max(floats.high - floats.low + weight);

            let result = match (floats.low < floats.high, !histograms.is_empty()) {
                (false, false) => None,
                _ if self.function == RangeFunction::Resets => Some(Sample::Float(0.0)),
                (true, false) => {
                    self.of_floats(&floats, samples.resolutions, scratch).map(Sample::Float)
                }
                (false, true) => self.of_histograms(histograms, &mut notes).map(Sample::from),
                (true, true) => {
                    notes.add(Note::MixedWindow);
                    None
                }
            };
            if let Some(result) = result {
                row.push_sample(step, result);
            }
        }
        (most, notes)
    }

    /// A downsampled sample is the sum of the time before it. So a window ends with the last whole
    /// one and gets a part of its first, and a range of any length has the right rate.
    fn float_window(
        &self,
        times: &[i64],
        resolutions: Resolutions<'_>,
        end_ms: i64,
    ) -> FloatWindow {
        let resolution = |at: usize| match resolutions {
            [] => 0,
            _ => resolution_ms(resolutions, times[at]),
        };
        let high = times.partition_point(|ms| *ms <= end_ms);
        let last_resolution = high.checked_sub(1).map_or(0, resolution);
        let unfinished_ms = end_ms.checked_rem_euclid(last_resolution).unwrap_or(0);

        let start_ms = end_ms.saturating_sub(unfinished_ms).saturating_sub(self.range_ms);
        let low = times[..high].partition_point(|ms| *ms <= start_ms);
        let mut share_before = 0.0;
        if low < high && resolution(low) > 0 {
            let inside = seconds(times[low].saturating_sub(start_ms)) / seconds(resolution(low));
            share_before = 1.0 - inside.min(1.0);
        }
        FloatWindow { low, high, share_before }
    }

    fn of_floats(
        &self,
        &FloatWindow { low, high, share_before }: &FloatWindow,
        resolutions: Resolutions<'_>,
        scratch: &mut Scratch,
    ) -> Option<f64> {
        let Scratch { times, values, sums, portion, .. } = scratch;
        if self.function == RangeFunction::Irate {
            let last = high - 1;
            let interval_ms = match resolution_ms(resolutions, times[last]) {
                0 => times[last] - times[low..last].last()?,
                resolution => resolution,
            };
            return Some(values[last] / seconds(interval_ms));
        }

        let mut increase = match sums.between(low, high) {
            Some((sum, rest)) => sum + rest,
            None => {
                portion.spend(high - low);
                sum(&values[low..high])
            }
        };
        if share_before > 0.0 {
            increase -= values[low] * share_before;
        }
        Some(increase / self.divisor())
    }

    fn of_histograms(&self, window: &[&(i64, Histogram)], notes: &mut Notes) -> Option<Histogram> {
        let result = if self.function == RangeFunction::Irate {
            let [(before_ms, _), (last_ms, last)] = window.last_chunk()?;
            divided(last, seconds(last_ms - before_ms))
        } else {
            let sum = sum_of_deltas(window.iter().map(|one| &one.1));
            notes.add_if(sum.is_none(), Note::MixedSchemas);
            let sum = sum?;
            let lacks_bounds = window.iter().any(|one| one.1.bounds.len() > sum.bounds.len());
            notes.add_if(lacks_bounds, Note::ReconciledInSum);
            divided(&sum, self.divisor())
        };
        Some(Histogram { reset_hint: ResetHint::Gauge, ..result })
    }

    fn divisor(&self) -> f64 {
        if self.function == RangeFunction::Rate { seconds(self.range_ms) } else { 1.0 }
    }
}
