//! Reads one pass of an import on a helper thread, and hands its samples to core 0 in batches.

use m3_metric::labels::METRIC_NAME;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{Histogram, Labels, SeriesRef, Timestamp, WriteBatch};
use m3_migration::{MigrationError, PrometheusSource, Selection, Sink, Source};
use std::ops::RangeInclusive;
use std::path::Path;

/// A batch is sent to core 0 once it has this many samples, or `BATCH_BYTES` of labels and
/// histograms.
const BATCH_SAMPLES: usize = 20_000;
const BATCH_BYTES: usize = 1 << 20;
const RUNNING: &str = "Prometheus is still running: stop it";

pub(super) struct Pass {
    pub(super) has_only_alerts: bool,
    pub(super) times_ms: RangeInclusive<i64>,
}

pub(super) enum Message {
    Samples(WriteBatch),
    /// Why some samples are left out.
    Loss(String),
    /// The reader is making progress, even if it has found no samples that the pass selects.
    Progress,
}

/// Reads the samples of `pass` and sends them to `sender`. Fails only if another attempt may
/// succeed. A corrupt block or log is reported as a loss, and the others are still read.
pub(super) fn read(dir: &Path, pass: &Pass, sender: flume::Sender<Message>) -> Result<(), String> {
    let mut source = PrometheusSource::new(dir).skipping_unreadable_blocks();
    if source.is_in_use() {
        return Err(RUNNING.to_owned());
    }

    let has_series = |labels: &[u8]| {
        let name = || Labels::from_canonical(labels).get(METRIC_NAME).map(str::to_owned);
        !pass.has_only_alerts || matches!(name().as_deref(), Some("ALERTS" | "ALERTS_FOR_STATE"))
    };
    let times_ms = pass.times_ms.clone();
    let selection = Selection { selectors: &[], has_series: &has_series, times_ms };
    let mut sink = Batches { selection: &selection, sender, batch: WriteBatch::default() };

    let parts = source.parts(&selection, &mut sink).map_err(|error| error.to_string())?;
    for part in 0..parts.len() {
        match source.read(part, &selection, &mut sink) {
            Ok(()) => {}
            Err(error) if error.is_permanent() => sink.warn(&error.to_string()),
            Err(error) => return Err(error.to_string()),
        }
    }
    sink.flush().map_err(|error| error.to_string())?;

    // A Prometheus that runs without a lock file can only be detected by its writes, so check that
    // the directory has not changed during the pass.
    let later = source.parts(&selection, &mut sink).map_err(|error| error.to_string())?;
    if later == parts { Ok(()) } else { Err(RUNNING.to_owned()) }
}

/// The [`version`] of a directory in which Prometheus is running.
pub(super) const IN_USE: u32 = 0;

/// A hash that changes when Prometheus writes to its directory. `None` if the directory cannot be
/// read.
pub(super) fn version(dir: &Path) -> Option<u32> {
    let mut source = PrometheusSource::new(dir).skipping_unreadable_blocks();
    if source.is_in_use() {
        return Some(IN_USE);
    }

    let times_ms = i64::MIN..=i64::MAX;
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms };
    let (sender, _warnings) = flume::unbounded();
    let mut sink = Batches { selection: &selection, sender, batch: WriteBatch::default() };

    let parts = source.parts(&selection, &mut sink).ok()?;
    let versions = parts.into_iter().filter_map(|part| part.version);
    Some(versions.fold(IN_USE + 1, |hash, version| murmur3_32(hash, version.as_bytes())))
}

struct Batches<'a> {
    selection: &'a Selection<'a>,
    sender: flume::Sender<Message>,
    batch: WriteBatch,
}

impl Batches<'_> {
    fn flush(&mut self) -> Result<(), MigrationError> {
        if self.batch.samples.is_empty() {
            return Ok(());
        }
        let sent = self.sender.send(Message::Samples(std::mem::take(&mut self.batch)));
        sent.map_err(|_| MigrationError::Request("the node stops".to_owned()))
    }

    /// Adds the samples of one series that are in the selected time range.
    fn add<T>(
        &mut self,
        labels: &[u8],
        samples: impl Iterator<Item = (i64, T)>,
        append: impl Fn(&mut WriteBatch, SeriesRef, Timestamp, T),
    ) -> Result<(), MigrationError> {
        let selection = self.selection;
        let mut series = None;

        for (time_ms, value) in samples.filter(|(ms, _)| selection.times_ms.contains(ms)) {
            let new = || self.batch.series_of_block(labels).expect("a batch is far below 4 GiB");
            let series_ref = *series.get_or_insert_with(new);
            append(&mut self.batch, series_ref, Timestamp::from_ms_saturating(time_ms), value);

            if self.batch.samples.len() >= BATCH_SAMPLES || self.batch.buffer.len() >= BATCH_BYTES {
                self.flush()?;
                series = None;
            }
        }
        Ok(())
    }
}

impl Sink for Batches<'_> {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        self.add(labels, times_ms.iter().copied().zip(values.iter().copied()), WriteBatch::append)
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        let samples = histograms.iter().map(|(ms, histogram)| (*ms, histogram));
        self.add(labels, samples, |batch, series, time, histogram| {
            assert!(batch.append_histogram(series, time, histogram), "it is far below 4 GiB");
        })
    }

    fn reject(&mut self, _: u64, why: &str) {
        self.warn(why);
    }

    // `warn` and `progress` ignore failed sends. If the node is stopping, the send of the next
    // batch fails too, and ends the pass.
    fn warn(&mut self, text: &str) {
        let _ = self.sender.send(Message::Loss(text.to_owned()));
    }

    fn progress(&mut self, _: u64) {
        let _ = self.sender.try_send(Message::Progress);
    }
}
