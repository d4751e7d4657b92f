//! Walks a body field by field.

use super::forward::{HISTOGRAM, POINT_EXPORT, SAMPLE, points_of};
use super::{
    Mode, Tail, is_label_fields, malformed, narrow, series_at, split_tail, take_usual_sample,
};
use crate::exemplar;
use crate::histogram::{self, HistogramSample};
use crate::limits::too_many_samples;
use crate::proto::{Field, Reader, Value};
use crate::{Contents, FormatError};
use m3_metric::deltas::export_of;
use m3_metric::labels::read_label;
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;
use m3_metric::{
    Details, ExemplarBatch, HistogramError, HistogramRef, Labels, STALE_NAN_BITS, Sample, Samples,
    Timestamp,
};

/// The state of a walk: a body and what was found in it.
pub(super) struct Walk<'a> {
    /// The decompressed body.
    pub(super) body: &'a [u8],
    /// The current offset in `body`.
    pub(super) at: usize,
    /// The samples so far.
    pub(super) samples: &'a mut Samples,
    /// How many of the samples are stale markers of histograms.
    pub(super) histogram_markers: &'a mut u64,
    /// The exemplars so far.
    pub(super) exemplars: &'a mut ExemplarBatch,
    /// Label fields that are not contiguous in the body, and the contents of histograms.
    pub(super) gathered: &'a mut Vec<u8>,
    /// The limit on the length of `gathered`.
    pub(super) gathered_max: usize,
    /// What was seen so far.
    pub(super) contents: Contents,
    /// The last of the samples that no namespace could store.
    pub(super) last_rejected: Option<RejectedSample>,
    /// Most samples that are accepted.
    pub(super) samples_max: usize,
}

/// A sample that no namespace could store: its labels are too long, its timestamp is out of range,
/// or it is an invalid histogram.
pub(super) struct RejectedSample {
    offset: usize,
    labels: usize,
    ms: i64,
    histogram: Option<HistogramError>,
}

impl Walk<'_> {
    pub(super) fn request(&mut self, mode: Mode) -> Result<(), FormatError> {
        let body = self.body;
        let mut reader = Reader::new(body);

        loop {
            self.at = reader.position();
            let Some(field) = reader.next().map_err(|what| self.malformed(what))? else {
                return Ok(());
            };

            match (field.number, field.value) {
                (1, Value::Bytes(frame)) => {
                    let start = reader.position() - frame.len();
                    self.series(start, frame, mode)?;
                }
                (3, Value::Bytes(_)) => self.contents.metadata += 1,
                (1 | 3, _) => return Err(self.malformed("wrong wire type")),
                _ => {}
            }
        }
    }

    /// Returns what the body held. Only the last rejected sample gets an error text: a text for
    /// each would take longer than storing the samples.
    pub(super) fn finish(mut self) -> Contents {
        if let Some(RejectedSample { offset, labels: len, ms, histogram }) =
            self.last_rejected.take()
        {
            let labels = Labels::parse(self.span(offset, len));
            self.contents.rejected.last = Some(match (labels, histogram) {
                (Ok(labels), Some(why)) => format!("{why}: id={}", labels.quoted_id()),
                (Ok(labels), None) => format!(
                    "timestamp out of range: id={}, timestamp_unix_millis={ms}; years 1677 to \
                     2262 can be stored, and remote write sends milliseconds",
                    labels.quoted_id()
                ),
                (Err(why), _) => why.to_string(),
            });
        }
        self.contents
    }

    /// The `len` label bytes at `offset`. Offsets beyond the body's end refer to `gathered`, which
    /// has copies of the labels that are not contiguous in the body.
    fn span(&self, offset: usize, len: usize) -> &[u8] {
        span_in(self.body, self.gathered, offset, len)
    }

    #[inline]
    fn series(&mut self, start: usize, frame: &[u8], mode: Mode) -> Result<(), FormatError> {
        if mode == Mode::Fast
            && let Some(Tail { labels, mut earlier, timestamp, value_bits }) = split_tail(frame)
            // Labels above the limit take the strict path, which rejects them before they are
            // hashed.
            && labels <= LABEL_BLOCK_BYTES_MAX
        {
            let series = series_at(start, labels);
            while let Some((timestamp, value_bits)) = take_usual_sample(&mut earlier) {
                self.push(Sample { series, timestamp, value_bits })?;
            }
            return self.push(Sample { series, timestamp, value_bits });
        }
        self.series_strictly(start, frame)
    }

    fn push(&mut self, sample: Sample) -> Result<(), FormatError> {
        self.claim_one()?;
        self.samples.push(sample);
        Ok(())
    }

    /// Fails if one more sample would exceed the request's limit on samples. Rejected samples count
    /// toward that limit too.
    fn claim_one(&self) -> Result<(), FormatError> {
        let seen = self.contents.rejected.count.saturating_add(self.samples.len() as u64);
        if seen < self.samples_max as u64 {
            return Ok(());
        }
        Err(too_many_samples(self.samples_max))
    }

    /// A faster path for a series that has labels and then only samples in the usual encoding, as
    /// in imports and backlogs. For any other series it returns false and adds nothing.
    fn usual_series(&mut self, start: usize, frame: &[u8]) -> bool {
        let mut rest = frame;
        while rest.first() == Some(&0x0a) {
            if read_label(&mut rest).is_err() {
                return false;
            }
        }

        let labels = frame.len() - rest.len();
        let before = self.samples.len();
        let series = series_at(start, labels);
        while (1..=LABEL_BLOCK_BYTES_MAX).contains(&labels) && self.claim_one().is_ok() {
            let Some((timestamp, value_bits)) = take_usual_sample(&mut rest) else { break };
            self.samples.push(Sample { series, timestamp, value_bits });
            if rest.is_empty() {
                return true;
            }
        }

        self.samples.truncate(before);
        false
    }

    /// Parses a series field by field. One pass finds the labels and a second reads the samples,
    /// since samples may precede the labels.
    fn series_strictly(&mut self, start: usize, frame: &[u8]) -> Result<(), FormatError> {
        if self.usual_series(start, frame) {
            return Ok(());
        }

        let (offset, labels) = self.labels(start, frame)?;
        let mut reader = Reader::new(frame);

        while let Some(field) = reader.next().map_err(|what| self.malformed(what))? {
            match (field.number, field.value) {
                (SAMPLE | HISTOGRAM, Value::Bytes(sum)) if points_of(sum).next().is_some() => {
                    points_of(sum).try_for_each(|point| self.point(point, offset, labels))?;
                }
                (2, Value::Bytes(sample)) => self.float(sample, offset, labels)?,
                (3, Value::Bytes(message)) => {
                    self.contents.exemplars += 1;
                    let series = span_in(self.body, self.gathered, offset, labels);
                    exemplar::push(series, message, self.exemplars);
                }
                (4, Value::Bytes(message)) => self.histogram(message, offset, labels)?,
                (1..=4, value) if !matches!(value, Value::Bytes(_)) => {
                    return Err(self.malformed("wrong wire type"));
                }
                _ => {}
            }
        }

        Ok(())
    }

    /// Takes a sample of the series whose labels are at `offset`.
    fn float(&mut self, sample: &[u8], offset: usize, labels: usize) -> Result<(), FormatError> {
        let (ms, value_bits, start_ms) = self.sample(sample)?;
        self.claim_one()?;

        match Timestamp::from_ms(ms) {
            Some(timestamp) if labels <= LABEL_BLOCK_BYTES_MAX => {
                let series = series_at(offset, labels);
                self.samples.push(Sample { series, timestamp, value_bits });
                self.samples.note_details(Details::with_start(start_ms));
            }
            _ => {
                self.contents.rejected.count += 1;
                self.last_rejected = Some(RejectedSample { offset, labels, ms, histogram: None });
            }
        }
        Ok(())
    }

    /// Adds an OTLP delta point that another m3ring installation has forwarded. Remote write has
    /// only milliseconds, so the nanoseconds come in a field of their own. Adding them makes the
    /// timestamp equal to the one that the sender has stored.
    #[cold]
    fn point(&mut self, point: &[u8], offset: usize, labels: usize) -> Result<(), FormatError> {
        let before = self.samples.len();
        let mut export_ns = 0;

        let mut reader = Reader::new(point);
        while let Some(field) = reader.next().map_err(|what| self.malformed(what))? {
            match (field.number, field.value) {
                (SAMPLE, Value::Bytes(sample)) => self.float(sample, offset, labels)?,
                (HISTOGRAM, Value::Bytes(message)) => self.histogram(message, offset, labels)?,
                (POINT_EXPORT, Value::Varint(ns)) => {
                    export_ns = export_of(Timestamp(ns.cast_signed()))
                }
                _ => {}
            }
        }

        for sample in &mut self.samples.as_mut_slice()[before..] {
            sample.timestamp.0 = sample.timestamp.0.saturating_add(export_ns);
        }
        Ok(())
    }

    /// Takes a histogram of the series whose labels are at `offset`.
    fn histogram(
        &mut self,
        message: &[u8],
        offset: usize,
        labels: usize,
    ) -> Result<(), FormatError> {
        let HistogramSample { ms, start_ms, histogram } =
            histogram::decode(message).map_err(|what| self.malformed(what))?;
        self.claim_one()?;

        let timestamp = Timestamp::from_ms(ms).filter(|_| labels <= LABEL_BLOCK_BYTES_MAX);
        let (timestamp, histogram) = match (timestamp, histogram) {
            (Some(timestamp), Ok(Some(histogram))) => (timestamp, histogram),
            // A histogram's stale marker is stored as the float stale marker, which ends both kinds
            // of series.
            (Some(timestamp), Ok(None)) => {
                *self.histogram_markers += 1;
                let series = series_at(offset, labels);
                let value_bits = STALE_NAN_BITS;
                self.samples.push(Sample { series, timestamp, value_bits });
                return Ok(());
            }
            (_, histogram) => {
                self.contents.rejected.count += 1;
                let histogram = histogram.err();
                self.last_rejected = Some(RejectedSample { offset, labels, ms, histogram });
                return Ok(());
            }
        };

        let begin = self.gathered.len();
        histogram.encode(self.gathered);

        let bytes = self.gathered.len();
        let limit = self.gathered_max;
        if bytes > limit {
            return Err(FormatError::ContentTooLarge { bytes: Some(bytes), limit });
        }

        let place =
            HistogramRef { offset: narrow(self.body.len() + begin), len: narrow(bytes - begin) };
        self.samples.push_histogram(series_at(offset, labels), timestamp, place);
        self.samples.note_details(Details::with_start(start_ms));
        Ok(())
    }

    /// The offset and length of the label fields of the series `frame`. They are in the body if
    /// they are contiguous there. Otherwise they are copied to the buffer `gathered`, whose offsets
    /// continue after the body's end.
    fn labels(&mut self, start: usize, frame: &[u8]) -> Result<(usize, usize), FormatError> {
        let mut first = 0;
        let mut end = 0;
        let mut together = true;
        let mut reader = Reader::new(frame);

        loop {
            let before = reader.position();
            let Some(field) = reader.next().map_err(|what| self.malformed(what))? else { break };
            let Field { number: 1, value: Value::Bytes(_) } = field else { continue };
            let plain_tag = frame[before] == 0x0a;
            if end == 0 {
                first = before;
                together = plain_tag;
            } else {
                together = together && plain_tag && end == before;
            }
            end = reader.position();
        }

        // Bytes that are not a label message make the whole request malformed. A label that is
        // merely invalid affects only its series, which is rejected later.
        let (offset, labels) =
            if together { (start + first, end - first) } else { self.gather(frame)? };
        if labels > LABEL_BLOCK_BYTES_MAX || is_label_fields(self.span(offset, labels)) {
            Ok((offset, labels))
        } else {
            Err(self.malformed("a label is not a Label message"))
        }
    }

    fn gather(&mut self, frame: &[u8]) -> Result<(usize, usize), FormatError> {
        let start = self.gathered.len();
        let mut reader = Reader::new(frame);
        while let Some(field) = reader.next().map_err(|what| self.malformed(what))? {
            if let Field { number: 1, value: Value::Bytes(label) } = field {
                self.gathered.push(0x0a);
                m3_metric::labels::write_varint(self.gathered, label.len() as u64);
                self.gathered.extend_from_slice(label);
            }
        }

        Ok((self.body.len() + start, self.gathered.len() - start))
    }

    /// The time, the value and the start timestamp of a sample.
    fn sample(&self, sample: &[u8]) -> Result<(i64, u64, i64), FormatError> {
        let mut ms = 0;
        let mut value_bits = 0;
        let mut start_ms = 0;
        let mut reader = Reader::new(sample);
        while let Some(field) = reader.next().map_err(|what| self.malformed(what))? {
            match (field.number, field.value) {
                (1, Value::Fixed64(bits)) => value_bits = bits,
                (2, Value::Varint(varint)) => ms = varint.cast_signed(),
                (3, Value::Varint(varint)) => start_ms = varint.cast_signed(),
                (1 | 2, _) => return Err(self.malformed("wrong wire type in a sample")),
                _ => {}
            }
        }

        Ok((ms, value_bits, start_ms))
    }

    fn malformed(&self, what: &'static str) -> FormatError {
        malformed(what, self.at)
    }
}

/// The `len` bytes at `offset`. Offsets beyond the end of `body` refer to `gathered`.
fn span_in<'a>(body: &'a [u8], gathered: &'a [u8], offset: usize, len: usize) -> &'a [u8] {
    match offset.checked_sub(body.len()) {
        // An empty span at the body's very end is taken from the body.
        Some(at) if len > 0 => &gathered[at..at + len],
        _ => &body[offset..offset + len],
    }
}
