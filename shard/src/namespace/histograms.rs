//! Writing native histograms.
//!
//! Aggregation rules do not apply to histograms: they are stored as sent, and aggregated namespaces
//! have none. A histogram may replace a float that is aggregated, so the downsampler learns of it.

use super::{NamespaceStore, StoreOutcome};
use crate::commitlog::Payload;
use crate::commitlog::entry::BadEntry;
use crate::histograms::PLACEHOLDER;
use crate::series::{AggregateMode, SampleRoute, SeriesSample, State};
use m3_metric::{Details, Histogram, HistogramError};

impl NamespaceStore {
    /// Stores a histogram, whose canonical bytes are `content`, and appends it to `payload`, unless
    /// it is a duplicate.
    pub(super) fn write_histogram(
        &mut self,
        series: u32,
        ts_ns: i64,
        content: &[u8],
        payload: &mut Payload,
    ) -> Result<(), HistogramError> {
        let histogram = Histogram::decode(&mut &*content)?;
        if self.append_histogram(series, ts_ns, &histogram) {
            self.log_series(series, payload);
            payload.histogram(self.id, series, ts_ns, content);
        }
        Ok(())
    }

    /// Has the downsampler look at the window of a stored histogram. The placeholder is a NaN,
    /// which no aggregate includes.
    pub(super) fn watch_histogram(&self, series: u32, ts_ns: i64, written: &mut StoreOutcome) {
        let may_be_watched =
            matches!(self.route(series), SampleRoute::Watched | SampleRoute::Undecided);
        if self.aggregate_mode == AggregateMode::ByRoute && may_be_watched {
            written.watched.push(SeriesSample { series, ts_ns, bits: PLACEHOLDER });
        }
    }

    /// Adds a histogram to its series; false if it is stored already.
    pub(super) fn append_histogram(
        &mut self,
        series: u32,
        ts_ns: i64,
        histogram: &Histogram,
    ) -> bool {
        if !self.append(series, ts_ns, PLACEHOLDER) {
            if self.is_known_histogram(series, ts_ns, histogram) {
                return false;
            }
            // The sample may be of an earlier generation, and a content needs one in its own.
            self.append_late(series, self.blocks.number_of(ts_ns), ts_ns, PLACEHOLDER);
        }
        self.push_histogram(series, ts_ns, histogram);
        true
    }

    /// Stores the content of a sample.
    pub(super) fn push_histogram(&mut self, series: u32, ts_ns: i64, histogram: &Histogram) {
        if self.histograms[State::Current as usize].push(series, ts_ns, histogram) {
            self.volumes.filter().add_histogram(&self.table.labels(series));
        }
    }

    /// Adds a histogram from the commit log, unless it has expired.
    pub fn replay_histogram(
        &mut self,
        series: u32,
        ts_ns: i64,
        mut content: &[u8],
        stamp_ms: i64,
        now_ns: i64,
    ) -> Result<(), BadEntry> {
        let histogram = Histogram::decode(&mut content);
        let histogram = histogram.map_err(|_: HistogramError| BadEntry("a broken histogram"))?;
        if ts_ns < now_ns.saturating_sub(self.options.retention.0) {
            return Ok(());
        }

        if self.volumes.is_replica() {
            let sample = SeriesSample { series, ts_ns, bits: PLACEHOLDER };
            self.join(sample, Some(&histogram), Details::stamped(stamp_ms));
        } else {
            self.append_histogram(series, ts_ns, &histogram);
        }
        Ok(())
    }
}
