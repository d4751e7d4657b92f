//! Series whose samples have start timestamps.

use super::eval::metric_of;
use super::{FragmentEval, SeriesWork};
use crate::histogram::is_end;
use crate::number::seconds;
use crate::samples::Samples;
use crate::window::starts_along;
use m3_metric::{STALE_NAN_BITS, is_stale};

impl FragmentEval {
    /// Warns about a series whose start timestamps overlap earlier samples.
    pub(super) fn note_overlapping_starts(&mut self, canonical: &[u8]) {
        if let SeriesWork::Range { call, .. } = &self.fragment.work.series {
            self.annotations.overlapping_starts(metric_of(canonical), call.pos);
        }
    }
}

/// The start timestamp of each sample of either kind, in seconds, as the values of a series with
/// the same stale markers.
pub(super) fn as_values(samples: &Samples<'_>) -> (Vec<i64>, Vec<f64>) {
    let floats =
        samples.times_ms.iter().zip(samples.values).map(|(time, value)| (*time, is_stale(*value)));
    let ends = samples.histograms.iter().map(|(time, histogram)| (*time, is_end(histogram)));
    let mut all: Vec<(i64, bool)> = floats.chain(ends).collect();
    all.sort_unstable();

    let starts = starts_along(samples.starts, all.iter().map(|(time, _)| *time));
    let started = |((time, ends), start): (&(i64, bool), i64)| {
        (*time, if *ends { f64::from_bits(STALE_NAN_BITS) } else { seconds(start) })
    };
    all.iter().zip(starts).map(started).unzip()
}
