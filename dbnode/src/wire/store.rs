//! The encoding of samples that are sent to a replica.
//!
//! Nearly all name their series by ordinal. They are coded as in the commit log, in some six bytes
//! each. What only few samples have follows in lists of marks: labels, native histograms and
//! details. Only those bytes of the buffer are sent that samples point to.

use super::read_appended;
use crate::request::{Destination, Origin, Request, WriteResponse};
use m3_metric::wire::{Reader, Wire, WireError, numbers, record};
use m3_metric::{Details, Extra, HistogramRef, Sample, Samples, SeriesRef, Timestamp};
use m3_shard::SeriesSample;
use m3_shard::commitlog::entry::{self, Entries, Entry, Payload};
use m3_shard::commitlog::frame::FRAME_HEADER_BYTES;
use std::sync::Arc;

/// Store samples of series that the receiving core owns: what a [`crate::request::WriteJob`] has,
/// as plain data.
#[derive(Clone, Debug)]
pub struct StoreSamples {
    pub to: Destination,
    pub samples: Samples,
    /// The bytes that the samples point into; empty if there are none.
    pub buffer: Arc<Vec<u8>>,
}

impl Request for StoreSamples {
    /// A panic arrives as a failure in the counts.
    type Response = WriteResponse;
}

numbers!(Origin { Client = 0, Direct = 1, AggregateOnly = 2, Windows = 3, Replica = 4, Copy = 5 });
// The flags are in the header of the request, which can gain fields.
record!(Destination { namespace, origin } not sent: is_forwarded, is_only_copy, may_wait_until);

impl Wire for WriteResponse {
    fn write(&self, out: &mut Vec<u8>) {
        // The cause of a failure is in the acknowledgment, which can gain fields.
        let Self { counts, learned, panicked, superseded_by, has_stale_placement: _ } = self;
        match panicked {
            // The coordinator keeps running, and must not count any sample as stored.
            Some(panicked) => {
                let mut counts = counts.clone();
                counts.fail(panicked.to_string());
                counts.write(out);
            }
            None => counts.write(out),
        }

        learned.write(out);
        superseded_by.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (counts, learned) = Wire::read(from)?;
        Ok(Self { counts, learned, superseded_by: read_appended(from)?, ..Self::default() })
    }
}

impl Wire for StoreSamples {
    fn write(&self, out: &mut Vec<u8>) {
        self.to.write(out);
        let mut coded = Payload::default();
        let mut named = MarkWriter::default();
        let mut extras = MarkWriter::default();
        let mut used = Vec::new();
        let mut name = None;
        let mut start_ms = 0_i64;
        let mut stamps = MarkWriter::default();
        let mut stamp_ms = 0_i64;
        let mut series = u32::MAX;
        let mut has_labels = false;

        coded.samples(self.samples.as_slice().iter().map(|sample| {
            let ordinal = sample.series.to_ordinal();
            has_labels |= ordinal.is_none();
            // The next ordinal takes no byte.
            series = ordinal.unwrap_or(series.wrapping_add(1));
            SeriesSample { series, ts_ns: sample.timestamp.0, bits: sample.value_bits }
        }));

        let has_marks = has_labels || self.samples.whole().extras().next().is_some();
        for (position, (sample, extra)) in (0..).zip(self.samples.iter()).take_while(|_| has_marks)
        {
            if sample.series.to_ordinal().is_none() {
                let is_new = name.replace(sample.series) != Some(sample.series);
                let bytes = if is_new { sample.series.labels_in(&self.buffer) } else { &[] };
                named.mark(position, if is_new { bytes.len() + 1 } else { 0 });
                used.extend_from_slice(bytes);
            }
            if let Some(Extra { histogram, details }) = extra {
                let bytes = histogram.map(|histogram| histogram.bytes_in(&self.buffer));
                extras.mark(position, bytes.map_or(0, |bytes| bytes.len() + 1));
                used.extend_from_slice(bytes.unwrap_or_default());
                details.start_ms.wrapping_sub(start_ms).write(&mut extras.bytes);
                start_ms = details.start_ms;
                if details.stamp_ms != stamp_ms {
                    stamps.place(position);
                    details.stamp_ms.wrapping_sub(stamp_ms).write(&mut stamps.bytes);
                    stamp_ms = details.stamp_ms;
                }
            }
        }

        coded.end_section(self.to.namespace);
        let coded = coded.take(Vec::new());
        let coded = &coded[FRAME_HEADER_BYTES..];
        for bytes in [coded, &named.bytes, &extras.bytes, &used, &stamps.bytes] {
            bytes.len().write(out);
            out.extend_from_slice(bytes);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let to = Wire::read(from)?;
        let coded = from.bytes()?;
        let named = Marks::new(from.bytes()?)?;
        let extras = Marks::new(from.bytes()?)?;
        let used = from.bytes()?;
        from.reserve(used.len())?;

        let stamps = Marks::new(from.bytes()?)?;
        let details = Details::NONE;
        let mut side = SideData { named, extras, stamps, used, consumed: 0, name: None, details };
        let mut samples = Samples::default();

        match Entries(coded).next() {
            Some(Ok(Entry::Samples { samples: coded_samples, .. })) => {
                let count = coded_samples.remaining() as usize;
                // Each takes a byte or more.
                if count > coded.len() {
                    return Err(WireError::Malformed("number of samples"));
                }
                from.reserve(count * size_of::<Sample>())?;
                samples = side.assemble_all(coded_samples, from)?;
            }
            Some(_) => return Err(WireError::Malformed("samples")),
            None => {}
        }

        if [side.named.next, side.extras.next, side.stamps.next] != [Marks::NONE; 3] {
            return Err(WireError::Malformed("mark of no sample"));
        }

        Ok(Self { to, samples, buffer: Arc::new(used.to_vec()) })
    }
}

/// The labels, histograms and details that have not been decoded yet.
struct SideData<'a> {
    /// Samples that name their series by labels.
    named: Marks<'a>,
    /// Samples with an [`Extra`].
    extras: Marks<'a>,
    /// Samples with an [`Extra`] whose stamp differs from the previous one.
    stamps: Marks<'a>,
    /// Labels and histograms, in the order of the samples.
    used: &'a [u8],
    /// How much of `used` has been read.
    consumed: usize,
    /// The last labels.
    name: Option<SeriesRef>,
    /// The last details.
    details: Details,
}

impl SideData<'_> {
    /// The samples with their labels and extras.
    fn assemble_all(
        &mut self,
        mut coded: entry::Samples<'_>,
        from: &mut Reader<'_>,
    ) -> Result<Samples, WireError> {
        let malformed = |_| WireError::Malformed("sample");
        // Nearly always no sample has a mark, and the loop before the first one has few steps.
        let unmarked = self.named.next.min(self.extras.next).min(coded.remaining()) as usize;
        let mut all = Vec::with_capacity(coded.remaining() as usize);
        for sample in coded.by_ref().take(unmarked) {
            let SeriesSample { series, ts_ns, bits: value_bits } = sample.map_err(malformed)?;
            let series = SeriesRef::ordinal(series);
            let timestamp = Timestamp(ts_ns);
            all.push(Sample { series, timestamp, value_bits });
        }

        let mut samples = Samples::from(all);
        for sample in coded {
            self.assemble(sample.map_err(malformed)?, &mut samples, from)?;
        }
        Ok(samples)
    }

    /// Adds a sample with its labels and extras to `samples`.
    #[inline(always)]
    fn assemble(
        &mut self,
        sample: SeriesSample,
        samples: &mut Samples,
        from: &mut Reader<'_>,
    ) -> Result<(), WireError> {
        let SeriesSample { series, ts_ns, bits } = sample;
        let position = samples.len() as u32;
        let is_named = self.named.next == position;
        let series = if is_named { self.labels()? } else { SeriesRef::ordinal(series) };
        let sample = Sample { series, timestamp: Timestamp(ts_ns), value_bits: bits };
        if self.extras.next == position {
            // The list of them grows to twice its length.
            from.reserve(2 * size_of::<(u32, Extra)>())?;
            samples.push_with(sample, Some(&self.extra()?));
        } else {
            samples.push(sample);
        }
        Ok(())
    }

    #[cold]
    fn labels(&mut self) -> Result<SeriesRef, WireError> {
        if let Some(len) = self.named.len()? {
            let (offset, len) = self.place(len)?;
            self.name = Some(SeriesRef::labels(offset, len));
        }
        self.named.advance()?;
        self.name.ok_or(WireError::Malformed("no labels"))
    }

    fn extra(&mut self) -> Result<Extra, WireError> {
        let place = self.extras.len()?.map(|len| self.place(len)).transpose()?;
        let histogram = place.map(|(offset, len)| HistogramRef { offset, len });
        let Details { start_ms, stamp_ms } = &mut self.details;
        *start_ms = start_ms.wrapping_add(Wire::read(&mut self.extras.rest)?);
        if self.stamps.next == self.extras.next {
            *stamp_ms = stamp_ms.wrapping_add(Wire::read(&mut self.stamps.rest)?);
            self.stamps.advance()?;
        }

        self.extras.advance()?;
        Ok(Extra { histogram, details: self.details })
    }

    /// The offset and the length of the next `len` bytes of the buffer.
    fn place(&mut self, len: usize) -> Result<(u32, u32), WireError> {
        let offset = self.consumed;
        let end = self.consumed.checked_add(len);
        let end = end.filter(|end| *end <= self.used.len());
        self.consumed = end.ok_or(WireError::Malformed("labels past the end"))?;
        let place = (u32::try_from(offset), u32::try_from(len));
        let (Ok(offset), Ok(len)) = place else { return Err(WireError::TooLarge) };
        Ok((offset, len))
    }
}

/// Marks of some samples: how many samples are between one and the mark before, and a length.
#[derive(Default)]
struct MarkWriter {
    bytes: Vec<u8>,
    /// The position behind the last mark.
    consumed: u32,
}

impl MarkWriter {
    fn mark(&mut self, position: u32, len: usize) {
        self.place(position);
        len.write(&mut self.bytes);
    }

    /// Begins a mark that has something else than a length.
    fn place(&mut self, position: u32) {
        (position - self.consumed).write(&mut self.bytes);
        self.consumed = position + 1;
    }
}

/// Reads what a [`MarkWriter`] wrote.
struct Marks<'a> {
    rest: Reader<'a>,
    /// The position of the next mark, or [`Self::NONE`].
    next: u32,
}

impl<'a> Marks<'a> {
    const NONE: u32 = u32::MAX;

    fn new(bytes: &'a [u8]) -> Result<Self, WireError> {
        // Before the first position.
        let mut marks = Self { rest: Reader::new(bytes, 0), next: u32::MAX };
        marks.advance()?;
        Ok(marks)
    }

    /// Advances to the mark after the present one, which has been read.
    fn advance(&mut self) -> Result<(), WireError> {
        self.next = if self.rest.is_empty() {
            Self::NONE
        } else {
            let between = u32::read(&mut self.rest)?;
            let next = self.next.wrapping_add(1).checked_add(between);
            next.ok_or(WireError::Malformed("position"))?
        };
        Ok(())
    }

    /// The length at the mark, which is stored plus one.
    fn len(&mut self) -> Result<Option<usize>, WireError> {
        usize::read(&mut self.rest).map(|len| len.checked_sub(1))
    }
}

#[cfg(test)]
pub(super) mod tests;
