//! What the decoders of text formats and OTLP share: the labels common to many series of a request,
//! and appending samples to the batch.
//!
//! One line of Influx is many series that differ in their name only, and one OTLP histogram is many
//! series that differ in `le`. So the common labels are sorted, checked and encoded once
//! ([`CommonLabels`]), and a series copies them around the labels of its own.
//!
//! Always holds: a batch stays within [`DecodeLimits`], even if a short body names many labels many
//! times; labels written to it are canonical. A rejected request leaves the batch empty.
#![warn(clippy::arithmetic_side_effects)]

use crate::limits::too_many_samples;
use crate::naming::{NamePart, Naming, Output, Spelling};
use crate::{DecodeLimits, FormatError};
use m3_metric::labels::{iter_canonical, varint_len, write_label};
use m3_metric::limits::{LABEL_BLOCK_BYTES_MAX, LABEL_LITERAL_BYTES_MAX, LABELS_PER_SERIES_MAX};
use m3_metric::{
    Details, Exemplar, FingerprintKey, Histogram, LabelError, Labels, Sample, SeriesRef, Timestamp,
    WriteBatch,
};
use std::borrow::Cow;
use std::ops::Range;

/// Up to this size, the batch's buffer doubles when it grows. Beyond it, the buffer grows in larger
/// steps, since each step copies it to fresh pages.
const DOUBLED_BYTES_MAX: usize = 8 << 20;

/// Rejects a body over the limit before it is read.
pub(crate) const fn check_len(body: &[u8], limits: DecodeLimits) -> Result<(), FormatError> {
    let bytes = body.len();
    let limit = limits.decoded_bytes;
    if bytes > limit { Err(FormatError::BodyTooLarge { bytes, limit }) } else { Ok(()) }
}

/// Why samples are rejected.
#[derive(Debug)]
pub(crate) enum Rejection {
    /// A series, a line or a point cannot be stored; others are not affected.
    Part(Cow<'static, str>),
    /// The whole request is rejected.
    Request(FormatError),
}

impl From<LabelError> for Rejection {
    fn from(why: LabelError) -> Self {
        Self::Part(why.to_string().into())
    }
}

impl From<&'static str> for Rejection {
    fn from(why: &'static str) -> Self {
        Self::Part(why.into())
    }
}

impl From<String> for Rejection {
    fn from(why: String) -> Self {
        Self::Part(why.into())
    }
}

impl From<FormatError> for Rejection {
    fn from(why: FormatError) -> Self {
        Self::Request(why)
    }
}

/// A position in a batch to roll back to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    samples: usize,
    bytes: usize,
}

impl Mark {
    /// The position of the next sample.
    pub(crate) const fn samples(self) -> usize {
        self.samples
    }
}

/// Appends the samples of one request to a batch.
pub(crate) struct Sink<'a> {
    batch: &'a mut WriteBatch,
    limits: DecodeLimits,
    /// The labels of the current series.
    block: Vec<u8>,
    /// The details of the current samples.
    details: Details,
    naming: Naming<'a>,
    /// The fingerprint of the bytes that determine the current common labels; `None` if they are
    /// too long.
    sent: Option<NamePart>,
    /// Scratch buffer for encoding a sample's own labels, to fingerprint them.
    own_labels: Vec<u8>,
    /// The bytes that were hashed into fingerprints. They count against the limit on label bytes.
    named_bytes: usize,
}

impl<'a> Sink<'a> {
    /// Creates a sink that adds decoded samples to the batch of `output`, which it empties first.
    pub(crate) fn new(output: impl Into<Output<'a>>, limits: DecodeLimits) -> Self {
        let Output { batch, naming } = output.into();
        batch.clear();

        Self {
            batch,
            limits,
            block: Vec::new(),
            details: Details::NONE,
            naming,
            sent: None,
            own_labels: Vec::new(),
            named_bytes: 0,
        }
    }

    /// Whether the decoder must build the labels of the samples. It need not if the batch
    /// identifies series by fingerprints alone.
    pub(crate) const fn needs_labels(&self) -> bool {
        !matches!(self.naming, Naming::Names(_))
    }

    /// Fingerprints the labels that the following samples have in common, such as the tags of an
    /// Influx line. The fingerprint is computed from the request's raw `bytes` and from `context`,
    /// which together must determine those labels. Call this whenever the common labels change.
    pub(crate) fn set_common_bytes(&mut self, spelling: Spelling, context: &[u8], bytes: &[u8]) {
        if let Naming::Both(key) | Naming::Names(key) = self.naming {
            self.sent = NamePart::common(key, spelling, context, bytes);
        }
    }

    /// The key for fingerprints, if samples are identified by fingerprints alone and need no
    /// labels.
    pub(crate) const fn key_without_labels(&self) -> Option<&'a FingerprintKey> {
        if let Naming::Names(key) = self.naming { Some(key) } else { None }
    }

    /// Adds samples whose series are identified by fingerprints, without labels. `common` is the
    /// fingerprint of the labels that they share. `all` has, for each sample, the fingerprint of
    /// its other labels and its value. Returns `None`, and adds nothing, if a limit would be
    /// exceeded.
    #[inline]
    pub(crate) fn add_named(
        &mut self,
        common: NamePart,
        timestamp: Timestamp,
        all: impl ExactSizeIterator<Item = (NamePart, f64)> + Clone,
    ) -> Option<()> {
        let add = |sum: usize, (own, _)| Some(sum.saturating_add(common.and(own)?.bytes));
        let named_bytes = all.clone().try_fold(self.named_bytes, add)?;
        let count = self.batch.samples.len().saturating_add(all.len());
        if named_bytes > self.limits.decoded_bytes || count > self.limits.samples {
            return None;
        }

        self.named_bytes = named_bytes;
        let names = all.clone().map(|(own, _)| common.fingerprint.and(own.fingerprint));
        self.batch.fingerprints.extend(names);

        let series = SeriesRef::labels(0, 0);
        let sample =
            |(_, value): (_, f64)| Sample { series, timestamp, value_bits: value.to_bits() };
        self.batch.samples.extend(all.map(sample));
        Some(())
    }

    /// Marks the batch as having OTLP points of delta temporality ([`WriteBatch::has_deltas`]).
    pub(crate) const fn note_deltas(&mut self) {
        self.batch.has_deltas = true;
    }

    /// Sets the optional attributes, such as the start time, of the samples that are added next.
    pub(crate) const fn set_details(&mut self, details: Details) {
        self.details = details;
    }

    /// Adds a sample of the series with the `common` labels and its `own`, which ascend by name and
    /// replace common ones of the same name.
    pub(crate) fn add(
        &mut self,
        common: &CommonLabels,
        own: &[(&str, &str)],
        timestamp: Timestamp,
        value: f64,
    ) -> Result<(), Rejection> {
        let series = self.series(common, own)?;
        self.batch.append(series, timestamp, value);
        self.batch.samples.note_details(self.details);
        Ok(())
    }

    /// Like [`Self::add`], for a native histogram.
    pub(crate) fn add_histogram(
        &mut self,
        common: &CommonLabels,
        own: &[(&str, &str)],
        timestamp: Timestamp,
        histogram: &Histogram,
    ) -> Result<(), Rejection> {
        let series = self.series(common, own)?;
        let has_room = self.batch.append_histogram(series, timestamp, histogram);
        if has_room && self.batch.buffer.len() <= self.limits.decoded_bytes {
            self.batch.samples.note_details(self.details);
            return Ok(());
        }
        Err(FormatError::HistogramsTooLarge.into())
    }

    /// Adds an exemplar of the series with these labels. The exemplar is silently omitted if the
    /// labels are invalid, or the request has too many exemplars.
    pub(crate) fn add_exemplar(
        &mut self,
        common: &CommonLabels,
        own: &[(&str, &str)],
        exemplar: Exemplar,
    ) {
        if self.takes_exemplars() && common.write(own, &mut self.block).is_ok() {
            self.batch.exemplars.push(Labels::from_canonical(&self.block), exemplar);
        }
    }

    /// Whether there is room for more exemplars.
    pub(crate) const fn takes_exemplars(&self) -> bool {
        !self.batch.exemplars.is_full()
    }

    /// Adds the labels or the fingerprint of a series to the batch. The caller must then add
    /// exactly one sample.
    fn series(
        &mut self,
        common: &CommonLabels,
        own: &[(&str, &str)],
    ) -> Result<SeriesRef, Rejection> {
        if self.needs_labels() {
            common.write(own, &mut self.block)?;
        } else {
            self.block.clear();
        }

        match self.naming {
            Naming::Labels => {}
            Naming::Both(key) => match self.name(key, own) {
                Some(name) => self.batch.fingerprints.push(name.fingerprint),
                None => (self.naming, self.batch.fingerprints) = (Naming::Labels, Vec::new()),
            },
            Naming::Names(key) => {
                let name = self.name(key, own).ok_or(FormatError::SeriesTooLong)?;
                self.batch.fingerprints.push(name.fingerprint);
                self.named_bytes = self.named_bytes.saturating_add(name.bytes);
            }
        }
        Ok(self.push_block()?)
    }

    /// The fingerprint of the series with the current common labels and the labels `own`; `None` if
    /// they are too long.
    fn name(&mut self, key: &FingerprintKey, own: &[(&str, &str)]) -> Option<NamePart> {
        if own.is_empty() {
            return self.sent;
        }
        self.sent?.and(NamePart::own(key, own, &mut self.own_labels)?)
    }

    /// Adds the current labels, if the limits allow one more sample.
    fn push_block(&mut self) -> Result<SeriesRef, FormatError> {
        let DecodeLimits { decoded_bytes, samples } = self.limits;
        if self.batch.samples.len() >= samples {
            return Err(too_many_samples(samples));
        }

        let too_large = FormatError::LabelsTooLarge { limit: decoded_bytes };
        let labels = self.batch.buffer.len().saturating_add(self.block.len());
        if labels.max(self.named_bytes) > decoded_bytes {
            return Err(too_large);
        }
        if labels > self.batch.buffer.capacity().max(DOUBLED_BYTES_MAX) {
            self.batch.buffer.reserve_exact(decoded_bytes.min(labels.saturating_mul(4)));
        }
        self.batch.series_of_block(&self.block).ok_or(too_large)
    }

    /// Floats and histograms so far.
    pub(crate) fn samples(&self) -> (u64, u64) {
        let histograms = self.batch.samples.histogram_count();
        (self.batch.samples.len().saturating_sub(histograms) as u64, histograms as u64)
    }

    /// Where the batch ends now.
    pub(crate) fn mark(&self) -> Mark {
        Mark { samples: self.batch.samples.len(), bytes: self.batch.buffer.len() }
    }

    pub(crate) fn back_to(&mut self, mark: Mark) {
        self.batch.samples.truncate(mark.samples);
        self.batch.fingerprints.truncate(mark.samples);
        self.batch.buffer.truncate(mark.bytes);
    }

    /// Clears the batch: nothing of the request may be stored.
    pub(crate) fn abandon(self) {
        self.batch.clear();
    }
}

/// Labels that several series have, encoded once.
#[derive(Debug, Default)]
pub(crate) struct CommonLabels {
    /// Label fields, in the order of `labels`.
    encoded: Vec<u8>,
    labels: Vec<Label>,
    /// Scratch buffer for sorting the fields.
    sorted: Vec<u8>,
}

/// Where a label is in the encoded fields.
#[derive(Clone, Debug)]
struct Label {
    start: usize,
    name: Range<usize>,
    value: Range<usize>,
}

impl CommonLabels {
    /// Removes all labels and keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.encoded.clear();
        self.labels.clear();
    }

    /// Adds a label. One without a value does not exist, as in Prometheus.
    pub(crate) fn push(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            return;
        }
        let start = self.encoded.len();
        write_label(&mut self.encoded, name, value);

        // An encoded label ends with the name, the value's tag and length, and the value. So the
        // positions are computed backward from the end.
        let end = self.encoded.len();
        let value_start = end.saturating_sub(value.len());
        let name_end = value_start.saturating_sub(varint_len(value.len())).saturating_sub(1);
        let name = name_end.saturating_sub(name.len())..name_end;
        self.labels.push(Label { start, name, value: value_start..end });
    }

    /// The encoded labels. They are sorted and validated only after [`Self::seal`].
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        iter_canonical(&self.encoded)
    }

    /// Whether a label of this name was added.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.labels.iter().any(|label| self.encoded[label.name.clone()] == *name.as_bytes())
    }

    /// Sorts and validates the labels.
    pub(crate) fn seal(&mut self) -> Result<(), LabelError> {
        let Self { encoded, labels, sorted } = self;
        // Check the limits first, so that oversized labels are neither sorted nor quoted in an
        // error.
        if labels.len() > LABELS_PER_SERIES_MAX {
            return Err(LabelError::TooMany { count: labels.len(), max: LABELS_PER_SERIES_MAX });
        }

        for Label { name, value, .. } in labels.iter() {
            check(name.len(), value.len())?;
        }

        let name = |label: &Label| &encoded[label.name.clone()];
        if labels.is_sorted_by(|a, b| name(a) < name(b)) {
            return Ok(());
        }

        labels.sort_by(|a, b| name(a).cmp(name(b)));
        if let Some([twice, _]) = labels.array_windows().find(|[a, b]| name(a) == name(b)) {
            let text = |range: &Range<usize>| String::from_utf8_lossy(&encoded[range.clone()]);
            let all = labels.iter().map(|l| format!("{}: {}", text(&l.name), text(&l.value)));
            return Err(LabelError::Duplicate {
                name: text(&twice.name).into_owned(),
                labels: all.collect::<Vec<_>>().join(", "),
            });
        }

        sorted.clear();
        for label in labels {
            let from = label.start;
            let to = sorted.len();
            sorted.extend_from_slice(&encoded[from..label.value.end]);
            let moved = |at: usize| at.saturating_sub(from).saturating_add(to);
            *label = Label {
                start: to,
                name: moved(label.name.start)..moved(label.name.end),
                value: moved(label.value.start)..moved(label.value.end),
            };
        }

        std::mem::swap(encoded, sorted);
        Ok(())
    }

    /// Writes the canonical labels of a series to `out`: the common ones and its `own`, which are
    /// sorted by name.
    pub(crate) fn write(&self, own: &[(&str, &str)], out: &mut Vec<u8>) -> Result<(), LabelError> {
        out.clear();
        let mut copied = 0;
        let mut replaced = 0_usize;
        let mut rest = self.labels.as_slice();
        let name_of = |label: &Label| &self.encoded[label.name.clone()];

        for (name, value) in own {
            check(name.len(), value.len())?;
            let smaller = rest.partition_point(|label| name_of(label) < name.as_bytes());
            let (before, after) = rest.split_at(smaller);
            let end = before.last().map_or(copied, |label| label.value.end);
            out.extend_from_slice(&self.encoded[copied..end]);
            write_label(out, name, value);
            copied = end;
            rest = after;

            if let [same, after @ ..] = rest
                && name_of(same) == name.as_bytes()
            {
                copied = same.value.end;
                rest = after;
                replaced = replaced.saturating_add(1);
            }
        }

        out.extend_from_slice(&self.encoded[copied..]);
        let count = self.labels.len().saturating_add(own.len()).saturating_sub(replaced);
        if count == 0 {
            return Err(LabelError::None);
        }
        if count > LABELS_PER_SERIES_MAX {
            return Err(LabelError::TooMany { count, max: LABELS_PER_SERIES_MAX });
        }
        if out.len() > LABEL_BLOCK_BYTES_MAX {
            return Err(LabelError::BlockTooLong { bytes: out.len() });
        }

        Ok(())
    }
}

/// Checks that a label's name is not empty, and that neither its name nor its value is too long.
const fn check(name_bytes: usize, value_bytes: usize) -> Result<(), LabelError> {
    if name_bytes == 0 {
        return Err(LabelError::NameEmpty { index: 0 });
    }
    if name_bytes > LABEL_LITERAL_BYTES_MAX || value_bytes > LABEL_LITERAL_BYTES_MAX {
        let max = LABEL_LITERAL_BYTES_MAX;
        return Err(LabelError::LiteralTooLong { name_bytes, value_bytes, max });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
