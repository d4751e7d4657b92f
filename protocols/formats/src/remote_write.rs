//! Remote write v1: from a snappy block to samples whose labels are not decoded yet.
//!
//! A body is a list of `TimeSeries` messages. Clients write a series' labels first and its samples
//! last, so the tail of a message tells whether it is `labels..., samples...`: the label fields are
//! then everything before them, and the samples point at them. That is [`Mode::Fast`].
//!
//! The tail alone cannot prove it: a message may end in bytes that look like a sample but are the
//! end of a label. So the labels of the fast path are *unchecked*. Whoever looks up the series
//! checks them: either the span's bytes equal those of a known series, which were once parsed as
//! whole label fields, or they are parsed strictly. If the span is whole label fields, what follows
//! it are the samples. If not, the body is read again in [`Mode::Strict`], which walks every field
//! of every message.
//!
//! A node that knows series by their fingerprints reads a body through a small window first
//! (`remote_write/packed.rs`), and decompresses it only if some of it is new or unusual.
//!
//! Messages of another form (other orders, histograms, exemplars, unknown fields) are each parsed
//! strictly at once. Labels that are not contiguous are copied to the end of the buffer, one after
//! the other.
//!
//! Always holds: both modes give the same samples, in the same order, for every body whose fast
//! samples have spans of whole label fields. Nothing is allocated per sample.
//!
//! Format: `prometheus.WriteRequest` (field 1 timeseries, 3 metadata), `TimeSeries` (1 labels,
//! 2 samples, 3 exemplars, 4 histograms; M3's own 101, 102 and 1001 are skipped), `Sample`
//! (1 value, 2 timestamp in milliseconds). Samples and histograms may have the start timestamp of
//! version 2, as another site forwards them, and the points of a sum of deltas (`forward.rs`).

use crate::snappy::{self, declared_len};
use crate::zstd::ZstdDecoder;
use crate::{Contents, DecodeLimits, FormatError};
use m3_metric::labels::read_label;
use m3_metric::{FingerprintKey, SeriesRef, Timestamp, WriteBatch};
use std::borrow::Cow;
pub use writer::WriteRequestWriter;

pub mod forward;
mod packed;
mod strict;
mod window;
mod writer;

/// The limit on the decoded size of a body's native histograms, as a multiple of its length.
/// Decoded buckets hold absolute counts, the body only deltas.
const CONTENT_GROWTH: usize = 4;
/// The most bytes of histograms in a body that is read by fingerprints, without being decompressed
/// in full. For more, memory has to be reserved first.
pub(crate) const KNOWN_CONTENT_BYTES_MAX: usize = 4 << 20;
/// The largest `gathered` buffer that is kept for the next body; a larger one is freed.
const GATHERED_BYTES_KEPT: usize = 8 << 20;

/// How to split a body into samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// By the tail of each message; labels are unchecked.
    Fast,
    /// Field by field; every span is whole label fields.
    Strict,
}

/// Decodes remote writes, one after the other, with reused memory.
#[derive(Debug)]
pub struct Decoder {
    limits: DecodeLimits,
    snappy: snap::raw::Decoder,
    zstd: ZstdDecoder,
    /// Label fields that are not contiguous, and the contents of histograms, until they are copied
    /// to the buffer's end.
    gathered: Vec<u8>,
    packed: packed::PackedReader,
}

impl Decoder {
    #[must_use]
    pub fn new(limits: DecodeLimits) -> Self {
        let decoded_bytes = limits.decoded_bytes.min(1 << 30);
        Self {
            limits: DecodeLimits { decoded_bytes, ..limits },
            snappy: snap::raw::Decoder::new(),
            zstd: ZstdDecoder::default(),
            gathered: Vec::new(),
            packed: packed::PackedReader::default(),
        }
    }

    /// Reads the samples of `body` and the fingerprints of their series into `batch`, without
    /// storing labels or decompressing the whole body at once.
    ///
    /// The samples are the same as with [`Mode::Fast`]. Returns false if the body is unusual or
    /// corrupt; the caller must then use [`Self::decompress`] and [`Self::split`].
    pub fn read_packed(
        &mut self,
        body: &[u8],
        key: &FingerprintKey,
        batch: &mut WriteBatch,
    ) -> bool {
        batch.clear();
        let varint = body.iter().take(5).position(|byte| *byte < 0x80);
        let declared = declared_len(body, self.limits.decoded_bytes);
        let (Some(last), Ok(declared)) = (varint, declared) else { return false };
        let elements = &body[last + 1..];
        let most = self.limits.samples;
        let read = self.packed.read(elements, declared, most, key, batch);
        if read.is_none() {
            batch.clear();
        }
        read.is_some()
    }

    /// Decompresses `body` into the batch's buffer and returns the length. Old bytes in the buffer
    /// are overwritten.
    ///
    /// # Errors
    /// The body is not a snappy block or is larger than allowed; the content of the batch is then
    /// unspecified.
    pub fn decompress(
        &mut self,
        body: &[u8],
        batch: &mut WriteBatch,
    ) -> Result<usize, FormatError> {
        batch.clear_samples();
        let length = declared_len(body, self.limits.decoded_bytes)?;
        if batch.buffer.len() < length {
            batch.buffer.resize(length, 0);
        } else {
            batch.buffer.truncate(length);
        }

        match self.snappy.decompress(body, &mut batch.buffer) {
            Ok(written) if written == length => Ok(length),
            _ => Err(snappy::CORRUPT),
        }
    }

    /// Like [`Self::decompress`], for the zstd frame that vmagent sends. The frame need not declare
    /// its length, so at most `limit` bytes are decompressed.
    pub fn decompress_zstd(
        &mut self,
        body: &[u8],
        limit: usize,
        batch: &mut WriteBatch,
    ) -> Result<usize, FormatError> {
        batch.clear_samples();
        self.zstd.decompress(body, limit.min(self.limits.decoded_bytes), &mut batch.buffer)?;
        Ok(batch.buffer.len())
    }

    /// Splits the first `body_len` bytes of the batch's buffer into samples.
    ///
    /// # Errors
    /// The body is malformed; nothing of it must be stored.
    pub fn split(
        &mut self,
        body_len: usize,
        batch: &mut WriteBatch,
        mode: Mode,
    ) -> Result<Contents, FormatError> {
        self.gathered.clear();
        let WriteBatch { buffer, samples, histogram_markers, exemplars, .. } = batch;

        let mut walk = strict::Walk {
            body: &buffer[..body_len],
            at: 0,
            samples,
            histogram_markers,
            exemplars,
            gathered: &mut self.gathered,
            gathered_max: CONTENT_GROWTH.saturating_mul(body_len).min(self.limits.decoded_bytes),
            contents: Contents::default(),
            last_rejected: None,
            samples_max: self.limits.samples,
        };
        walk.request(mode)?;

        let contents = walk.finish();
        buffer.extend_from_slice(&self.gathered);
        if self.gathered.capacity() > GATHERED_BYTES_KEPT {
            self.gathered = Vec::new();
        }
        Ok(contents.with_counts(&batch.samples))
    }
}

/// The error for a request of either version that is malformed at byte `at`.
pub(crate) const fn malformed(why: &'static str, at: usize) -> FormatError {
    let message = "remote write request";
    FormatError::Message { message, why: Cow::Borrowed(why), at: Some(at) }
}

/// Whether `span` consists of complete protobuf label fields.
///
/// [`Mode::Fast`] guesses where a series' labels end from the last bytes of its message, and this
/// check confirms the guess.
#[must_use]
pub fn is_label_fields(span: &[u8]) -> bool {
    let mut rest = span;
    while !rest.is_empty() {
        if read_label(&mut rest).is_err() {
            return false;
        }
    }
    true
}

/// The samples at the end of a series, as clients write them, and what precedes them.
struct Tail<'a> {
    /// The length of the label fields.
    labels: usize,
    /// The encoded fields of all samples but the last. Usually empty: only backlogs and other sites
    /// send several samples of a series.
    earlier: &'a [u8],
    timestamp: Timestamp,
    value_bits: u64,
}

#[inline(always)]
fn split_tail(frame: &[u8]) -> Option<Tail<'_>> {
    let (last, timestamp, value_bits) = last_sample(frame)?;
    let mut labels = last;
    while let Some((before, ..)) = last_sample(&frame[..labels]) {
        labels = before;
    }
    Some(Tail { labels, earlier: &frame[labels..last], timestamp, value_bits })
}

/// Takes a sample from the front of `rest` if it has the usual encoding: a value, which is omitted
/// if it is zero, and a timestamp of six bytes. Returns its time and the bits of its value.
#[inline(always)]
fn take_usual_sample(rest: &mut &[u8]) -> Option<(Timestamp, u64)> {
    let (value_bits, time) = match *rest {
        [0x12, 16, 0x09, after @ ..] => {
            let (value, time) = after.split_first_chunk()?;
            (u64::from_le_bytes(*value), time)
        }
        [0x12, 7, time @ ..] => (0, time),
        _ => return None,
    };
    let (time, after) = time.strip_prefix(&[0x10])?.split_first_chunk()?;
    let timestamp = time_of(time)?;
    *rest = after;
    Some((timestamp, value_bits))
}

/// The one sample at the end of `frame`, if it ends as clients write it. Returns the number of
/// bytes before it, its time, and its value.
#[inline(always)]
fn last_sample(frame: &[u8]) -> Option<(usize, Timestamp, u64)> {
    const FULL: usize = 18;
    const ZERO: usize = 9;

    let len = frame.len();
    // A series that does not begin with a label is left to the strict parser.
    if len <= ZERO || frame[0] != 0x0a {
        return None;
    }

    if len > FULL {
        let tail: &[u8; FULL] = frame.last_chunk()?;
        if tail[0] == 0x12 && tail[1] == 16 && tail[2] == 0x09 && tail[11] == 0x10 {
            let value = u64::from_le_bytes(*tail[3..].first_chunk()?);
            return Some((len - FULL, time_of(tail.last_chunk()?)?, value));
        }
    }

    let tail: &[u8; ZERO] = frame.last_chunk()?;
    if tail[0] == 0x12 && tail[1] == 7 && tail[2] == 0x10 {
        // Protobuf omits a value of zero; its bits are those of positive zero.
        return Some((len - ZERO, time_of(tail.last_chunk()?)?, 0));
    }

    None
}

/// A varint of exactly six bytes: any time in milliseconds between 1971 and 2109.
#[inline]
pub(super) fn time_of(bytes: &[u8; 6]) -> Option<Timestamp> {
    let mut word = [0u8; 8];
    word[..6].copy_from_slice(bytes);
    let word = u64::from_le_bytes(word);
    const MORE: u64 = 0x0080_8080_8080;

    if word & 0x8080_8080_8080 != MORE || bytes[5] == 0 {
        return None;
    }

    let mut ms = 0;
    for (place, &byte) in bytes.iter().enumerate() {
        ms |= u64::from(byte & 0x7f) << (7 * place);
    }

    Timestamp::from_ms(ms.cast_signed())
}

/// The series with `labels` label bytes at `offset`.
fn series_at(offset: usize, labels: usize) -> SeriesRef {
    SeriesRef::labels(narrow(offset), narrow(labels))
}

fn narrow(n: usize) -> u32 {
    u32::try_from(n).expect("bodies are bounded by 1 GiB")
}

#[cfg(test)]
pub(crate) mod tests;
