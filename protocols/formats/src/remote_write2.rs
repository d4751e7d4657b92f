//! Remote write 2.0: a symbol table, and series whose labels are references into it.
//!
//! There are two ways to read a body:
//!
//! - [`Decoder::read`] writes the labels of every series to the batch.
//! - [`Decoder::read_known`] writes only the fingerprints of the labels, for a node that looks
//!   series up by them. Clients repeat themselves: with the same symbols in the same order, a
//!   series has the same references as last time. So the decoder caches the fingerprints that
//!   belong to a symbol table (`remote_write2/known.rs`), and then assembles no labels at all.
//!
//! Always holds: both ways give the same samples with the same labels, which are canonical. A
//! series with invalid labels is skipped and counted; a malformed body is rejected.
//!
//! Format: `io.prometheus.write.v2.Request` of the "Remote-Write 2.0" specification: `Request`
//! (4 symbols, 5 timeseries), `TimeSeries` (1 labels_refs, 2 samples, 3 histograms, 4 exemplars,
//! 5 metadata), `Sample` (1 value, 2 timestamp in milliseconds, 3 start_timestamp), `Metadata`
//! (1 type, 3 help_ref, 4 unit_ref).
#![warn(clippy::arithmetic_side_effects)]

use crate::histogram::{self, HistogramSample};
use crate::limits::too_many_samples;
use crate::metadata::{Families, MetricType, shorten};
use crate::proto::{Field, Reader, Value};
use crate::remote_write::malformed;
use crate::snappy::{self, declared_len};
use crate::{Contents, DecodeLimits, FormatError, exemplar};
use known::Tables;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{
    Details, FingerprintKey, HistogramError, Labels, STALE_NAN_BITS, Sample, SeriesRef, Timestamp,
    WriteBatch,
};
use std::borrow::Cow;
use std::sync::Arc;
use symbols::{BadLabels, Symbols};
pub use writer::Request2Writer;

mod known;
mod symbols;
mod writer;

/// The name of the message in a content type.
pub const MESSAGE: &str = "io.prometheus.write.v2.Request";

/// Bytes of a message that are kept for the next one; a larger buffer is freed.
const MESSAGE_BYTES_KEPT: usize = 8 << 20;

/// Decodes requests, one after the other, with reused memory.
#[derive(Debug)]
pub struct Decoder {
    limits: DecodeLimits,
    snappy: snap::raw::Decoder,
    /// The decompressed message.
    message: Vec<u8>,
    /// The labels of the current series.
    block: Vec<u8>,
    /// The key of all fingerprints, including the cached ones.
    key: Option<Arc<FingerprintKey>>,
    tables: Tables,
    keeps_starts: bool,
}

impl Decoder {
    /// A decoder that enforces `limits`; the limit on decoded bytes also applies to the labels that
    /// it builds. `key` is the node's key for fingerprints of series, which [`Self::read_known`]
    /// needs.
    #[must_use]
    pub fn new(limits: DecodeLimits, key: Option<Arc<FingerprintKey>>) -> Self {
        let decoded_bytes = limits.decoded_bytes.min(1 << 30);
        Self {
            limits: DecodeLimits { decoded_bytes, ..limits },
            snappy: snap::raw::Decoder::new(),
            message: Vec::new(),
            block: Vec::new(),
            key,
            tables: Tables::default(),
            keeps_starts: false,
        }
    }

    /// Sets whether the batch gets the start timestamps of samples. Otherwise they are ignored.
    #[must_use]
    pub fn keeping_starts(self, keeps_starts: bool) -> Self {
        Self { keeps_starts, ..self }
    }

    /// Decodes a snappy block into `batch`, which is cleared first and gets at most `label_bytes`
    /// of labels. Returns the counts and the metric metadata.
    ///
    /// # Errors
    /// The body is malformed or too large. The batch is then empty.
    pub fn read(
        &mut self,
        body: &[u8],
        label_bytes: usize,
        batch: &mut WriteBatch,
    ) -> Result<(Contents, Families), FormatError> {
        batch.clear();
        self.decompress(body)?;
        let read = self.read_message(label_bytes, batch);
        if read.is_err() {
            batch.clear();
        }
        self.trim();
        read
    }

    /// Reads the samples, histograms and exemplars of `body` into the batch, with fingerprints in
    /// place of the labels of the samples' series.
    ///
    /// Returns false if the body must be read by [`Self::read`]: the decoder has no key for
    /// fingerprints, or anything in the body is invalid, too large or unusually encoded.
    pub fn read_known(&mut self, body: &[u8], batch: &mut WriteBatch) -> bool {
        batch.clear();
        let Some(key) = self.key.clone() else { return false };
        let read = self.decompress(body).ok().and_then(|()| {
            let Self { limits, message, block, tables, keeps_starts, .. } = self;
            tables.read(message, (*limits, *keeps_starts), &key, block, batch)
        });
        if read.is_none() {
            batch.clear();
        }

        self.trim();
        read.is_some()
    }

    /// Frees the memory of an unusually large message.
    fn trim(&mut self) {
        if self.message.capacity() > MESSAGE_BYTES_KEPT {
            self.message = Vec::new();
        }
    }

    fn decompress(&mut self, body: &[u8]) -> Result<(), FormatError> {
        let length = declared_len(body, self.limits.decoded_bytes)?;
        self.message.resize(length, 0);
        match self.snappy.decompress(body, &mut self.message) {
            Ok(written) if written == length => Ok(()),
            _ => Err(snappy::CORRUPT),
        }
    }

    fn read_message(
        &mut self,
        label_bytes: usize,
        batch: &mut WriteBatch,
    ) -> Result<(Contents, Families), FormatError> {
        let Self { limits, message, block, keeps_starts, .. } = self;
        let mut symbols = Symbols::read(message)?;

        let mut walk = Walk {
            limits: DecodeLimits {
                decoded_bytes: limits.decoded_bytes.min(label_bytes),
                ..*limits
            },
            symbols: &mut symbols,
            block,
            batch,
            keeps_starts: *keeps_starts,
            contents: Contents::default(),
            families: Families::default(),
            last_rejected: None,
            rejected_labels: Vec::new(),
        };

        let mut reader = Reader::new(message);
        loop {
            let at = reader.position();
            let malformed = |why| malformed(why, at);
            match reader.next().map_err(malformed)? {
                None => return Ok(walk.finish()),
                Some(Field { number: 5, value: Value::Bytes(frame) }) => {
                    walk.series(frame).map_err(|why| match why {
                        RequestError::Malformed(what) => malformed(what),
                        RequestError::Full(why) => why,
                    })?;
                }
                Some(_) => {}
            }
        }
    }
}

/// Why reading a series ends the whole request.
enum RequestError {
    Malformed(&'static str),
    Full(FormatError),
}

impl From<&'static str> for RequestError {
    fn from(what: &'static str) -> Self {
        Self::Malformed(what)
    }
}

/// Why a sample cannot be stored.
enum BadSample {
    Labels(BadLabels),
    Time(i64),
    Histogram(HistogramError),
}

/// The state of reading a request.
struct Walk<'a, 'm> {
    limits: DecodeLimits,
    symbols: &'a mut Symbols<'m>,
    block: &'a mut Vec<u8>,
    batch: &'a mut WriteBatch,
    keeps_starts: bool,
    contents: Contents,
    families: Families,
    /// Only the last rejection gets an error text: formatting one for each would take longer than
    /// storing the samples.
    last_rejected: Option<BadSample>,
    /// The labels of the last rejected sample's series, if they are valid.
    rejected_labels: Vec<u8>,
}

impl Walk<'_, '_> {
    fn finish(self) -> (Contents, Families) {
        let mut contents = self.contents;
        let id = || Labels::from_canonical(&self.rejected_labels).quoted_id();
        contents.rejected.last = self.last_rejected.map(|why| match why {
            BadSample::Labels(why) => why.to_string(),
            BadSample::Histogram(why) => format!("{why}: id={}", id()),
            BadSample::Time(ms) => format!(
                "timestamp out of range: id={}, timestamp_unix_millis={ms}; years 1677 to 2262 \
                 can be stored",
                id()
            ),
        });
        (contents.with_counts(&self.batch.samples), self.families)
    }

    fn series(&mut self, frame: &[u8]) -> Result<(), RequestError> {
        let refs = label_refs(frame)?;
        let labels = self.symbols.write_labels(&refs, self.block);
        let begin = self.batch.buffer.len();
        let place = match &labels {
            Ok(()) => Some(self.place()?),
            Err(_) => None,
        };
        let before = self.batch.samples.len();
        let mut bad_labels = labels.err();
        let mut reader = Reader::new(frame);

        while let Some(field) = reader.next()? {
            match (field.number, field.value) {
                (2, Value::Bytes(sample)) => {
                    let SentSample { ms, value_bits, start_ms } = sample_of(sample)?;
                    self.claim_one()?;

                    match (place, Timestamp::from_ms(ms)) {
                        (Some(series), Some(timestamp)) => {
                            self.batch.samples.push(Sample { series, timestamp, value_bits });
                            self.note_start(start_ms);
                        }
                        (None, _) => {
                            self.reject(bad_labels.take().map(BadSample::Labels));
                        }
                        (Some(place), None) => self.reject_sample(place, BadSample::Time(ms)),
                    }
                }
                (3, Value::Bytes(message)) => {
                    let sent = histogram::decode(message)?;
                    self.claim_one()?;
                    match place {
                        Some(place) => self.histogram(place, sent)?,
                        None => self.reject(bad_labels.take().map(BadSample::Labels)),
                    }
                }
                (4, Value::Bytes(message)) => {
                    add_one(&mut self.contents.exemplars);
                    if place.is_some() {
                        push_exemplar(message, self.symbols, self.block, self.batch);
                    }
                }
                (5, Value::Bytes(metadata)) => {
                    add_one(&mut self.contents.metadata);
                    if place.is_some() {
                        // Invalid metadata is no reason to reject samples.
                        let _ = self.metadata(metadata, &refs);
                    }
                }
                (2..=5, _) => return Err("wrong wire type in a series".into()),
                _ => {}
            }
        }

        if self.batch.samples.len() == before {
            // No sample uses the labels.
            self.batch.buffer.truncate(begin);
        }
        Ok(())
    }

    /// Records the start timestamp of the last sample, if it is known and wanted.
    fn note_start(&mut self, start_ms: i64) {
        if self.keeps_starts && start_ms > 0 {
            self.batch.samples.note_details(Details::with_start(start_ms));
        }
    }

    fn histogram(&mut self, series: SeriesRef, sent: HistogramSample) -> Result<(), RequestError> {
        let Some(timestamp) = Timestamp::from_ms(sent.ms) else {
            self.reject_sample(series, BadSample::Time(sent.ms));
            return Ok(());
        };

        match sent.histogram {
            Ok(Some(histogram)) => {
                let has_room = self.batch.append_histogram(series, timestamp, &histogram);
                let bytes = self.batch.buffer.len();
                let limit = self.limits.decoded_bytes;
                if !has_room || bytes > limit {
                    return Err(RequestError::Full(FormatError::ContentTooLarge {
                        bytes: Some(bytes),
                        limit,
                    }));
                }

                self.note_start(sent.start_ms);
            }
            // A histogram's stale marker is stored as the float stale marker, which ends both kinds
            // of series.
            Ok(None) => {
                let value_bits = STALE_NAN_BITS;
                self.batch.samples.push(Sample { series, timestamp, value_bits });
                add_one(&mut self.batch.histogram_markers);
            }
            Err(why) => self.reject_sample(series, BadSample::Histogram(why)),
        }
        Ok(())
    }

    /// Copies the current labels to the batch.
    fn place(&mut self) -> Result<SeriesRef, RequestError> {
        let limit = self.limits.decoded_bytes;
        let bytes = self.batch.buffer.len().saturating_add(self.block.len());
        let too_large =
            || RequestError::Full(FormatError::ContentTooLarge { bytes: Some(bytes), limit });
        if bytes > limit {
            return Err(too_large());
        }
        self.batch.series_of_block(self.block).ok_or_else(too_large)
    }

    fn claim_one(&self) -> Result<(), RequestError> {
        let limit = self.limits.samples;
        let seen = self.contents.rejected.count.saturating_add(self.batch.samples.len() as u64);
        if seen < limit as u64 {
            return Ok(());
        }
        Err(RequestError::Full(too_many_samples(limit)))
    }

    fn reject(&mut self, why: Option<BadSample>) {
        add_one(&mut self.contents.rejected.count);
        if why.is_some() {
            self.last_rejected = why;
        }
    }

    fn reject_sample(&mut self, series: SeriesRef, why: BadSample) {
        self.rejected_labels.clear();
        self.rejected_labels.extend_from_slice(series.labels_in(&self.batch.buffer));
        self.reject(Some(why));
    }

    fn metadata(&mut self, metadata: &[u8], refs: &[u8]) -> Result<(), &'static str> {
        let mut kind = 0;
        let mut help = "";
        let mut unit = "";
        let mut reader = Reader::new(metadata);
        while let Some(field) = reader.next()? {
            match (field.number, field.value) {
                (1, Value::Varint(value)) => kind = value,
                (3, Value::Varint(value)) => help = self.symbols.get(value).unwrap_or_default(),
                (4, Value::Varint(value)) => unit = self.symbols.get(value).unwrap_or_default(),
                _ => {}
            }
        }

        if kind == 0 && help.is_empty() && unit.is_empty() {
            return Ok(());
        }

        let kind = MetricType::from_number(kind);
        let Some(name) = self.symbols.value_of(refs, METRIC_NAME) else { return Ok(()) };
        if let Some(entry) = self.families.entry(family_of(name, kind)) {
            entry.metric_type = kind;
            if entry.help.is_empty() {
                entry.help = shorten(help).to_owned();
                entry.unit = shorten(unit).to_owned();
            }
        }
        Ok(())
    }
}

/// Adds an exemplar of the series whose canonical labels are `block`, unless it is a bad one.
fn push_exemplar(message: &[u8], symbols: &Symbols<'_>, block: &[u8], batch: &mut WriteBatch) {
    if batch.exemplars.is_full() {
        return;
    }
    let Ok(refs) = label_refs(message) else { return };
    if let Some(exemplar) = exemplar::read_with(message, symbols.pairs(&refs)) {
        batch.exemplars.push(Labels::from_canonical(block), exemplar);
    }
}

fn add_one(count: &mut u64) {
    *count = count.saturating_add(1);
}

/// The label references of a series as packed varints. Clients write them as one field; protobuf
/// also allows several, and single values.
fn label_refs(frame: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    let mut refs = Cow::Borrowed(&[][..]);
    let mut reader = Reader::new(frame);
    while let Some(field) = reader.next()? {
        match (field.number, field.value) {
            (1, Value::Bytes(packed)) if refs.is_empty() => refs = Cow::Borrowed(packed),
            (1, Value::Bytes(packed)) => refs.to_mut().extend_from_slice(packed),
            (1, Value::Varint(one)) => m3_metric::labels::write_varint(refs.to_mut(), one),
            (1, _) => return Err("wrong wire type of label references"),
            _ => {}
        }
    }

    Ok(refs)
}

#[derive(Default)]
struct SentSample {
    /// Milliseconds since the epoch.
    ms: i64,
    value_bits: u64,
    /// The start timestamp, in milliseconds since the epoch; zero if unknown.
    start_ms: i64,
}

#[inline]
fn sample_of(sample: &[u8]) -> Result<SentSample, &'static str> {
    let mut found = SentSample::default();
    let mut reader = Reader::new(sample);
    while let Some(field) = reader.next()? {
        match (field.number, field.value) {
            (1, Value::Fixed64(bits)) => found.value_bits = bits,
            (2, Value::Varint(varint)) => found.ms = varint.cast_signed(),
            (3, Value::Varint(varint)) => found.start_ms = varint.cast_signed(),
            (1..=3, _) => return Err("wrong wire type in a sample"),
            _ => {}
        }
    }

    Ok(found)
}

/// The family of a series: its name without what a classic histogram or summary appends.
fn family_of(name: &str, kind: MetricType) -> &str {
    let endings: &[&str] = match kind {
        MetricType::Histogram | MetricType::GaugeHistogram => &["_bucket", "_sum", "_count"],
        MetricType::Summary => &["_sum", "_count"],
        _ => &[],
    };
    endings.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

#[cfg(test)]
mod tests;
