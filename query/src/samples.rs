//! The samples of a series as input to an evaluation.

use crate::resolution::Resolutions;
use m3_metric::Histogram;
use m3_metric::summary::Summary;

/// The samples of one series, borrowed. Times are milliseconds since the epoch and ascend without
/// repetition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Samples<'a> {
    /// The times of the floats.
    pub times_ms: &'a [i64],
    /// The floats, one for each time.
    pub values: &'a [f64],
    /// Native histograms with their timestamps, which no float shares. One whose sum is the stale
    /// marker ends the series, as a float does.
    pub histograms: &'a [(i64, Histogram)],
    /// Pairs of a sample's timestamp and its start timestamp, for floats and histograms. Only used
    /// if [`crate::Fragment::uses_starts`].
    pub starts: &'a [(i64, i64)],
    /// The resolutions of the floats.
    pub resolutions: Resolutions<'a>,
    /// Summaries that stand for further float samples, in order of time. A summary's time range
    /// contains no other sample, and no edge of [`crate::Fragment::window_edges`]. Only series of
    /// raw floats without a `__temporality__` label may have summaries.
    pub summaries: &'a [Summary],
}

impl<'a> Samples<'a> {
    /// A series of raw floats only.
    #[must_use]
    pub fn of_floats(times_ms: &'a [i64], values: &'a [f64]) -> Self {
        Self { times_ms, values, ..Self::default() }
    }

    /// The number of float samples, including those that precomputed aggregates (`summaries`)
    /// replace.
    #[inline]
    #[must_use]
    pub fn float_count(&self) -> u64 {
        let summarized = self.summaries.iter().map(|summary| u64::from(summary.stored));
        self.values.len() as u64 + summarized.sum::<u64>()
    }

    /// These samples without those at or after `end_ms`.
    pub(crate) fn before(&self, end_ms: i64) -> Self {
        let floats = self.times_ms.partition_point(|ms| *ms < end_ms);
        let histograms = self.histograms.partition_point(|(ms, _)| *ms < end_ms);
        Self {
            times_ms: &self.times_ms[..floats],
            values: &self.values[..floats],
            histograms: &self.histograms[..histograms],
            ..*self
        }
    }

    pub(crate) fn floats(&self) -> Floats<'a> {
        Floats { times: self.times_ms, values: self.values, resolutions: self.resolutions }
    }
}

/// The floats of a series.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Floats<'a> {
    pub(crate) times: &'a [i64],
    /// One for each time.
    pub(crate) values: &'a [f64],
    pub(crate) resolutions: Resolutions<'a>,
}
