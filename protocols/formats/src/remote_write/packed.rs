//! Reads a body through a small window, and yields the time, value and fingerprint of every sample,
//! but no label bytes.
//!
//! A decompressed request is larger than the CPU's fastest caches, and a node that knows all of the
//! request's series reads each byte only once. So the body is decompressed piece by piece into a
//! [`Window`], where each series is read in place and overwritten later. Only a body of the usual
//! form is read this way. Any other body, or a corrupt one, is left to
//! [`super::Decoder::decompress`], which also reports the errors.
//!
//! A series with native histograms or exemplars counts as usual. The batch gets the bytes of the
//! histograms and the labels of the exemplars.
//!
//! Always holds: the result is the same as that of [`super::Mode::Fast`] for the same body.

use super::forward::points_of;
use super::window::{HISTORY, Window};
use super::{
    CONTENT_GROWTH, KNOWN_CONTENT_BYTES_MAX, Tail, is_label_fields, series_at, split_tail,
    take_usual_sample,
};
use crate::exemplar;
use crate::histogram;
use crate::proto::{Field, Reader, Value};
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;
use m3_metric::{
    Details, FingerprintKey, STALE_NAN_BITS, Sample, Timestamp, WriteBatch, fingerprint,
};

/// A body with a longer series does not fit the window, and is decompressed in full instead.
const SERIES_BYTES_MAX: usize = HISTORY - 16;

/// Reads bodies, one after the other, through the same window.
#[derive(Debug, Default)]
pub(super) struct PackedReader {
    window: Vec<u8>,
}

impl PackedReader {
    /// Decompresses the `elements` of a snappy block, whose header has `declared` its decompressed
    /// length, and adds the samples and their series' fingerprints to `batch`.
    ///
    /// `None` if the body has more than `samples_max` samples, or is unusual or corrupt. The batch
    /// may then hold some of the samples, so the caller must clear it.
    pub(super) fn read(
        &mut self,
        elements: &[u8],
        declared: usize,
        samples_max: usize,
        key: &FingerprintKey,
        batch: &mut WriteBatch,
    ) -> Option<()> {
        let mut window = Window::new(&mut self.window, elements);
        let content_max = CONTENT_GROWTH.saturating_mul(declared).min(KNOWN_CONTENT_BYTES_MAX);
        let mut pass = Pass { read: 0, key, samples_max, content_max };

        // The number of decompressed bytes that were already parsed and dropped from the sliding
        // buffer `window`.
        let mut before = 0;

        loop {
            window.fill()?;
            pass.series(window.content(), batch)?;

            let filled = window.content().len();
            if before + filled > declared {
                return None;
            }
            if window.has_ended() {
                return (pass.read == filled && before + filled == declared).then_some(());
            }

            let dropped = window.slide(pass.read);
            before += dropped;
            pass.read -= dropped;
        }
    }
}

struct Pass<'a> {
    /// How far the window is read.
    read: usize,
    key: &'a FingerprintKey,
    /// Most samples.
    samples_max: usize,
    /// The most bytes of histograms that may be added to the batch's buffer.
    content_max: usize,
}

impl Pass<'_> {
    /// Adds to `batch` the series that are complete in `window`, the part of the body that is
    /// decompressed at the moment.
    fn series(&mut self, window: &[u8], batch: &mut WriteBatch) -> Option<()> {
        while let Some((begin, len)) = header(&window[self.read..])? {
            let begin = self.read + begin;
            let Some(frame) = window.get(begin..begin + len) else { break };

            if let Some(Tail { labels, mut earlier, timestamp, value_bits }) = split_tail(frame) {
                let series = series_at(0, labels);
                let fingerprint = self.key.fingerprint(&frame[..labels])?;
                while let Some((timestamp, value_bits)) = take_usual_sample(&mut earlier) {
                    batch.samples.push(Sample { series, timestamp, value_bits });
                    batch.fingerprints.push(fingerprint);
                }

                if batch.samples.len() >= self.samples_max {
                    return None;
                }
                batch.samples.push(Sample { series, timestamp, value_bits });
                batch.fingerprints.push(fingerprint);
            } else {
                read_histograms_and_exemplars(frame, self.key, batch)?;
                let is_full = batch.samples.len() > self.samples_max;
                if is_full || batch.buffer.len() > self.content_max {
                    return None;
                }
            }
            self.read = begin + len;
        }
        Some(())
    }
}

/// Reads a series that has labels and then native histograms or exemplars, nothing else.
#[cold]
fn read_histograms_and_exemplars(
    frame: &[u8],
    key: &FingerprintKey,
    batch: &mut WriteBatch,
) -> Option<()> {
    let mut labels = 0;
    let mut fingerprint = None;
    let mut has_exemplar = false;
    let mut reader = Reader::new(frame);

    loop {
        let begin = reader.position();
        let Some(field) = reader.next().ok()? else {
            return (fingerprint.is_some() || has_exemplar).then_some(());
        };

        match field {
            Field { number: 1, value: Value::Bytes(_) } if labels == begin => {
                labels = reader.position();
            }
            Field { number: 3, value: Value::Bytes(message) } => {
                let labels_bytes = &frame[..labels];
                if !has_exemplar && !are_valid_labels(labels_bytes) {
                    return None;
                }
                has_exemplar = true;
                exemplar::push(labels_bytes, message, &mut batch.exemplars);
            }
            Field { number: 4, value: Value::Bytes(message) }
                if points_of(message).next().is_none() =>
            {
                let labels_bytes = &frame[..labels];
                if fingerprint.is_none() {
                    if !are_valid_labels(labels_bytes) {
                        return None;
                    }
                    fingerprint = Some(key.fingerprint(labels_bytes)?);
                }

                let series = series_at(0, labels);
                let sent = histogram::decode(message).ok()?;
                let timestamp = Timestamp::from_ms(sent.ms)?;

                match sent.histogram.ok()? {
                    Some(histogram) => {
                        batch.append_histogram(series, timestamp, &histogram).then_some(())?;
                        batch.samples.note_details(Details::with_start(sent.start_ms));
                    }
                    None => {
                        batch.histogram_markers += 1;
                        let value_bits = STALE_NAN_BITS;
                        batch.samples.push(Sample { series, timestamp, value_bits });
                    }
                }
                batch.fingerprints.push(fingerprint?);
            }
            _ => return None,
        }
    }
}

/// Whether these are label fields that are valid for a series.
fn are_valid_labels(labels: &[u8]) -> bool {
    labels.len() <= LABEL_BLOCK_BYTES_MAX && is_label_fields(labels)
}

/// Parses the tag and the length of the series at the front of `bytes`, and returns the offset and
/// the length of its content. `Some(None)` means that more bytes are needed; `None` means that this
/// is no series, or one that is too long.
#[inline(always)]
fn header(bytes: &[u8]) -> Option<Option<(usize, usize)>> {
    const TAG: u8 = 0x0a;
    let Some((&tag, rest)) = bytes.split_first() else { return Some(None) };
    if tag != TAG {
        return None;
    }

    let mut len = 0;
    for (place, &byte) in rest.iter().take(3).enumerate() {
        len |= usize::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return (len <= SERIES_BYTES_MAX).then_some(Some((place + 2, len)));
        }
    }

    if rest.len() < 3 { Some(None) } else { None }
}

const _: () = assert!(fingerprint::BYTES_MAX < SERIES_BYTES_MAX);
