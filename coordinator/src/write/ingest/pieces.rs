//! Stores a large batch as several writes, one after the other.
//!
//! A write is routed without yielding, and its routes and shares take several times the memory of
//! its samples. Between two pieces other tasks run, and the memory limit is checked.

use super::Ingest;
use m3_dbnode::request::{Destination, WriteResponse};
use m3_metric::{SeriesRef, WriteBatch};
use std::ops::Range;

/// The requests of Prometheus and vmagent are smaller than these.
const PIECE_SERIES_MAX: usize = 1 << 14;
const PIECE_SAMPLES_MAX: usize = 1 << 17;
const PIECE_LABEL_BYTES_MAX: usize = 4 << 20;
/// The memory in which a flush sorts and indexes a series, apart from its labels.
const FLUSH_BYTES_PER_SERIES: usize = 128;

impl Ingest<'_> {
    /// Whether a batch with labels is too large for one write, and must be stored by
    /// [`Self::write_in_pieces`].
    #[must_use]
    pub(super) fn is_large(batch: &WriteBatch) -> bool {
        let count = batch.samples.len();
        let may_be = count > PIECE_SERIES_MAX || batch.buffer.len() > PIECE_LABEL_BYTES_MAX;
        may_be && end_of_piece(batch, 0) < count
    }

    /// Stores a large batch as several consecutive writes (pieces). After the first one that fails
    /// with a retryable error, the remaining samples are not written and count as failed too.
    pub(super) async fn write_in_pieces(&self, batch: &WriteBatch) -> WriteResponse {
        let budget = self.writer.shared.storage.memory.budget();
        // Reserve the memory that flushing the written series will need. Otherwise one request
        // could fill the memory with series before a flush has made room.
        let mut for_flush = budget.for_large_write();
        let mut response = WriteResponse::default();
        let mut piece = WriteBatch::default();
        let mut begin = 0;
        // Do not defer these writes to share a disk sync with others. Each is large enough to
        // justify its own sync, and deferring it would only delay the rest of the batch.
        let to = Destination { may_wait_until: None, ..self.to };

        while begin < batch.samples.len() && response.panicked.is_none() {
            let left = (batch.samples.len() - begin) as u64;
            let counts = &mut response.counts;
            let failures = [&mut counts.unavailable, &mut counts.retryable];
            if let Some(failed) = failures.into_iter().find(|failed| failed.count > 0) {
                failed.count += left;
                break;
            }

            m3_io::yield_now().await;
            let end = end_of_piece(batch, begin);
            copy_piece(batch, begin..end, &mut piece);
            m3_io::yield_now().await;

            budget.read_again();
            self.writer.node.flusher.update_pending_release();
            if !for_flush.extend_or_wait(flush_bytes(&piece)).await {
                counts.unavailable.add(left, budget.rejection("the write is rejected for now"));
                break;
            }

            let written = self
                .writer
                .write_and_learn(to, std::mem::take(&mut piece), |spare| piece = spare)
                .await;
            response.counts += written.counts;
            response.panicked = written.panicked;
            begin = end;
        }
        response
    }
}

/// About how much memory a flush needs for the series in `piece`, a part of a large batch.
fn flush_bytes(piece: &WriteBatch) -> u64 {
    let series = piece.samples.as_slice().chunk_by(|a, b| a.series == b.series).count();
    (series * FLUSH_BYTES_PER_SERIES + piece.buffer.len()) as u64
}

/// The exclusive end of the next part of a large batch to write, which starts at index `begin`. The
/// part stays within the size limits, but has at least one sample.
fn end_of_piece(batch: &WriteBatch, begin: usize) -> usize {
    let rest = &batch.samples.as_slice()[begin..];
    let runs = rest[..rest.len().min(PIECE_SAMPLES_MAX)].chunk_by(|a, b| a.series == b.series);
    let mut label_bytes = 0;
    let mut end = begin;

    for run in runs.take(PIECE_SERIES_MAX) {
        label_bytes += run[0].series.labels_len() as usize;
        if label_bytes > PIECE_LABEL_BYTES_MAX && end > begin {
            break;
        }
        end += run.len();
    }
    end
}

/// Replaces `piece` by some samples of `batch`, with their labels and native histograms.
fn copy_piece(batch: &WriteBatch, range: Range<usize>, piece: &mut WriteBatch) {
    piece.clear();
    if batch.fingerprints.len() == batch.samples.len() {
        piece.fingerprints.extend_from_slice(&batch.fingerprints[range.clone()]);
    }

    let mut append = |bytes: &[u8]| {
        let offset = u32::try_from(piece.buffer.len()).expect("a request has less than 4 GiB");
        piece.buffer.extend_from_slice(bytes);
        offset
    };
    let mut last = None;
    for (mut sample, extra) in batch.samples.part(range).iter() {
        let sent = sample.series;
        sample.series = match last {
            Some((known, copied)) if known == sent => copied,
            _ => SeriesRef::labels(append(sent.labels_in(&batch.buffer)), sent.labels_len()),
        };
        last = Some((sent, sample.series));

        let mut extra = extra.copied();
        if let Some(histogram) = extra.as_mut().and_then(|extra| extra.histogram.as_mut()) {
            histogram.offset = append(histogram.bytes_in(&batch.buffer));
        }
        piece.samples.push_with(sample, extra.as_ref());
    }
}
