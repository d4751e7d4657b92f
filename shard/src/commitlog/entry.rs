//! The payload of a frame: definitions of series, samples of series with their details,
//! and exemplars.
//!
//! A sample is encoded relative to the previous one in its section, and a series to the previous
//! one in its frame. Nothing is relative to an earlier frame, so that losing one frame does not
//! change what another means.

use super::edits;
use super::frame::FRAME_HEADER_BYTES;
use crate::column::bits::{unzigzag, word, zigzag};
use crate::details::SeriesDetails;
use crate::series::SeriesSample;
use m3_metric::labels::{is_canonical, read_varint, write_varint};
use m3_metric::{Details, Exemplar, Labels, NamespaceId, SeriesExemplar, Timestamp, ValueKind};
use std::hint::select_unpredictable;

const ENTRY_SERIES: u8 = 1;
const ENTRY_SAMPLES: u8 = 2;
const ENTRY_DELETION: u8 = 3;
const ENTRY_HISTOGRAM: u8 = 4;
const ENTRY_EXEMPLAR: u8 = 5;
const ENTRY_STARTS: u8 = 6;
const ENTRY_STAMP: u8 = 7;
const ENTRY_EDITED_SERIES: u8 = 8;

const NEXT_SERIES: u8 = 1 << 3;
const SAME_TIME: u8 = 1 << 4;
const TIME_IN_MS: u8 = 1 << 5;

/// Most bytes of a definition without its labels, a sample, and a section without its samples.
const SERIES_BYTES_MAX: u64 = 1 + 3 * 5 + 1 + 10;
const SAMPLE_BYTES_MAX: u64 = 1 + 10 + 10 + 8;
const SECTION_BYTES_MAX: u64 = 1 + 2 * 5 + 10;
/// Most bytes of a histogram without its content, together with its details.
const EXTRA_BYTES_MAX: u64 = 1 + 2 * 5 + 10 + 5 + 5 + 2 * 10;
/// Most bytes of an exemplar without its labels and those of its series.
const EXEMPLAR_BYTES_MAX: u64 = 1 + 5 + 10 + 8 + 2 * 5;

/// What the first sample of a section is relative to.
const BEFORE_FIRST: SeriesSample = SeriesSample { series: u32::MAX, ts_ns: 0, bits: 0 };
/// The bytes that writing a sample may change.
const SAMPLE_ROOM: usize = 32;
/// Bytes of a sample of the next series at the same time, at most.
const USUAL_SAMPLE_BYTES: usize = 9;

/// A payload under construction. Series are written at once; samples gather in an open section.
///
/// The buffer begins with room for the frame's header, so that a frame can be written as a single
/// buffer.
#[derive(Debug)]
pub struct Payload {
    bytes: Vec<u8>,
    section: Vec<u8>,
    section_count: u32,
    last: Option<SeriesSample>,
    /// The stamp of the samples being added.
    stamp_ms: i64,
    /// The labels of the last series; empty if there is none.
    last_labels: Vec<u8>,
    edits: Vec<u8>,
}

impl Default for Payload {
    fn default() -> Self {
        let bytes = vec![0; FRAME_HEADER_BYTES];
        Self {
            bytes,
            section: Vec::new(),
            section_count: 0,
            last: None,
            stamp_ms: 0,
            last_labels: Vec::new(),
            edits: Vec::new(),
        }
    }
}

impl Payload {
    /// An upper bound on the bytes that `count` samples add to the commit log.
    ///
    /// `extras` of them are histograms or have a start time or a write time (stamp). The caller
    /// must count a sample with a stamp twice in `extras`: it may need a section (a list of samples
    /// with one header) of its own, which splits another section in two. `bytes` is the total size
    /// of the labels and histograms.
    #[must_use]
    pub const fn added_bytes_max(count: usize, extras: usize, bytes: u64) -> u64 {
        let samples = count as u64 * (SERIES_BYTES_MAX + SAMPLE_BYTES_MAX);
        2 * SECTION_BYTES_MAX + samples + extras as u64 * EXTRA_BYTES_MAX + bytes
    }

    /// An upper bound on the bytes that an exemplar adds. `label_bytes` includes the labels of its
    /// series.
    #[must_use]
    pub const fn exemplar_bytes_max(label_bytes: usize) -> u64 {
        EXEMPLAR_BYTES_MAX + label_bytes as u64
    }

    /// Bytes gathered so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() - FRAME_HEADER_BYTES + self.section.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends the definition of `series`, with its labels. They are stored as the difference from
    /// the previous series' labels if that is shorter.
    pub fn series(
        &mut self,
        namespace: NamespaceId,
        series: u32,
        shard: u32,
        kind: ValueKind,
        canonical: &[u8],
    ) {
        let mut written = (ENTRY_SERIES, canonical);
        if !self.last_labels.is_empty() {
            self.edits.clear();
            edits::write(&self.last_labels, canonical, &mut self.edits);
            if self.edits.len() < canonical.len() {
                written = (ENTRY_EDITED_SERIES, &self.edits);
            }
        }
        canonical.clone_into(&mut self.last_labels);

        let (entry, labels) = written;
        self.bytes.push(entry);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, u64::from(series));
        write_varint(&mut self.bytes, u64::from(shard));
        self.bytes.push(kind as u8);
        write_varint(&mut self.bytes, labels.len() as u64);
        self.bytes.extend_from_slice(labels);
    }

    /// Adds a sample to the open section: the list of samples that [`Self::end_section`] will write
    /// under one header.
    #[inline(always)]
    pub fn sample(&mut self, sample: SeriesSample) {
        let last = self.last.replace(sample).unwrap_or(BEFORE_FIRST);
        self.section_count += 1;
        // For speed, the buffer grows by the largest size of a sample, and is truncated afterwards.
        // A constant size needs no call of `memcpy`, and only one check of the capacity.
        let at = self.section.len();
        self.section.extend_from_slice(&[0; SAMPLE_ROOM]);
        let room = self.section.last_chunk_mut().expect("it was just added");
        let len = write_sample(sample, last, room);
        self.section.truncate(at + len);
    }

    /// Like [`Self::sample`] for each, and faster.
    #[inline]
    pub fn samples(&mut self, all: impl ExactSizeIterator<Item = SeriesSample>) {
        let mut last = self.last.unwrap_or(BEFORE_FIRST);
        let mut at = self.section.len();
        self.section_count += u32::try_from(all.len()).expect("a request's samples are bounded");
        self.section.resize(at + all.len() * USUAL_SAMPLE_BYTES, 0);

        for sample in all {
            if self.section.len() < at + SAMPLE_ROOM {
                self.section.resize(at + at / 4 + SAMPLE_ROOM, 0);
            }
            let room = self.section[at..].first_chunk_mut().expect("it has room");
            at += write_sample(sample, last, room);
            last = sample;
        }

        self.section.truncate(at);
        self.last = Some(last);
    }

    /// Sets the write time (stamp) that is logged with the following samples and histograms of
    /// `namespace`. The caller must reset it to zero after them.
    #[inline]
    pub fn set_stamp(&mut self, namespace: NamespaceId, stamp_ms: i64) {
        if stamp_ms != self.stamp_ms {
            self.end_section(namespace);
            self.stamp_ms = stamp_ms;
        }
    }

    fn write_stamp(&mut self, namespace: NamespaceId) {
        if self.stamp_ms != 0 {
            self.bytes.push(ENTRY_STAMP);
            write_varint(&mut self.bytes, u64::from(namespace.0));
            write_varint(&mut self.bytes, zigzag(self.stamp_ms));
        }
    }

    /// Appends a native histogram, whose canonical bytes are `content`.
    pub fn histogram(&mut self, namespace: NamespaceId, series: u32, ts_ns: i64, content: &[u8]) {
        self.write_stamp(namespace);
        self.bytes.push(ENTRY_HISTOGRAM);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, u64::from(series));
        write_varint(&mut self.bytes, zigzag(ts_ns));
        write_varint(&mut self.bytes, content.len() as u64);
        self.bytes.extend_from_slice(content);
    }

    /// Appends the start times of samples. The series, timestamp and start time of each item in
    /// `all` are encoded as differences from those of the item before it.
    pub fn details(&mut self, namespace: NamespaceId, all: &[SeriesDetails]) {
        if all.is_empty() {
            return;
        }

        let mut encoded = Vec::new();
        let mut last = SeriesDetails::default();
        for one in all {
            let series = i64::from(one.series) - i64::from(last.series);
            let start_ms = one.details.start_ms.wrapping_sub(last.details.start_ms);
            write_varint(&mut encoded, zigzag(series));
            write_varint(&mut encoded, zigzag(one.ts_ns.wrapping_sub(last.ts_ns)));
            write_varint(&mut encoded, zigzag(start_ms));
            last = *one;
        }

        self.bytes.push(ENTRY_STARTS);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, all.len() as u64);
        write_varint(&mut self.bytes, encoded.len() as u64);
        self.bytes.extend_from_slice(&encoded);
    }

    /// Appends an exemplar of the series with the canonical labels `series`. The entry includes
    /// these labels, so the commit log need not have defined the series before.
    pub fn exemplar(&mut self, namespace: NamespaceId, series: &[u8], exemplar: &Exemplar) {
        self.bytes.push(ENTRY_EXEMPLAR);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, zigzag(exemplar.timestamp.0));
        self.bytes.extend_from_slice(&exemplar.value_bits.to_le_bytes());
        for labels in [series, exemplar.labels.as_bytes()] {
            write_varint(&mut self.bytes, labels.len() as u64);
            self.bytes.extend_from_slice(labels);
        }
    }

    /// Writes the samples that were added since the last call as one entry (a section) of
    /// `namespace`. Does nothing if there are none.
    pub fn end_section(&mut self, namespace: NamespaceId) {
        if self.section_count == 0 {
            return;
        }

        self.write_stamp(namespace);
        self.bytes.push(ENTRY_SAMPLES);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, u64::from(self.section_count));
        write_varint(&mut self.bytes, self.section.len() as u64);
        self.bytes.extend_from_slice(&self.section);
        self.section.clear();
        self.section_count = 0;
        self.last = None;
    }

    /// Appends an entry that deletes the samples of `series` in `range_ns`. The series' numbers
    /// must ascend, and the commit log must already have the labels of each.
    pub fn deletion(&mut self, namespace: NamespaceId, range_ns: (i64, i64), series: &[u32]) {
        self.bytes.push(ENTRY_DELETION);
        write_varint(&mut self.bytes, u64::from(namespace.0));
        write_varint(&mut self.bytes, zigzag(range_ns.0));
        write_varint(&mut self.bytes, zigzag(range_ns.1));
        write_varint(&mut self.bytes, series.len() as u64);

        let mut last = 0;
        for series in series {
            write_varint(&mut self.bytes, u64::from(series - last));
            last = *series;
        }
    }

    /// Returns the finished payload, preceded by room for a frame's header. `empty` is cleared and
    /// becomes the buffer for the next payload.
    ///
    /// # Panics
    /// If a section is open.
    pub fn take(&mut self, mut empty: Vec<u8>) -> Vec<u8> {
        assert!(self.section_count == 0, "a request ends its section before it lets go");
        self.last_labels.clear();
        empty.clear();
        empty.resize(FRAME_HEADER_BYTES, 0);
        std::mem::replace(&mut self.bytes, empty)
    }
}

/// Writes a sample that follows `last`, and returns its length.
#[inline(always)]
fn write_sample(sample: SeriesSample, last: SeriesSample, room: &mut [u8; SAMPLE_ROOM]) -> usize {
    let (class, value) = value_class(sample.bits, last.bits);
    let mut flags = NEXT_SERIES | SAME_TIME;
    let mut at = 1;
    let mut put = |mut number: u64| {
        while number >= 0x80 {
            room[at] = number as u8 | 0x80;
            number >>= 7;
            at += 1;
        }
        room[at] = number as u8;
        at += 1;
    };

    if sample.series != last.series.wrapping_add(1) {
        flags ^= NEXT_SERIES;
        put(zigzag(i64::from(sample.series) - i64::from(last.series)));
    }
    if sample.ts_ns != last.ts_ns {
        let change = sample.ts_ns.wrapping_sub(last.ts_ns);
        let is_in_ms = change % 1_000_000 == 0;
        flags ^= SAME_TIME | if is_in_ms { TIME_IN_MS } else { 0 };
        put(zigzag(if is_in_ms { change / 1_000_000 } else { change }));
    }

    room[0] = flags | class;
    room[at..at + 8].copy_from_slice(&value.to_le_bytes());
    at + usize::from(VALUE_BYTES[usize::from(class & 7)])
}

/// Bytes of a value by its class. 0: +0.0. 1..=4: an integer. 5: the high four bytes of a float
/// whose low four are zero. 6: all eight bytes. 7: the same as the previous sample in this section.
const VALUE_BYTES: [u8; 8] = [0, 1, 2, 4, 6, 4, 8, 0];

/// Chooses how to store a value. Returns its class, such as zero, a small integer or the same as
/// `last`, and a number of which the class says how many low bytes to write. It mostly avoids
/// branches, since the class varies unpredictably from one series to the next.
#[inline(always)]
fn value_class(bits: u64, last: u64) -> (u8, u64) {
    // A shortcut for values that need all eight bytes (class 6). As a float, an integer of up to
    // six bytes has zeros in its lowest six bits, which a measured fraction rarely has.
    if bits & 0x3f != 0 && bits != last {
        return (6, bits);
    }

    let whole = f64::from_bits(bits) as i64;
    let is_integer = ((whole as f64).to_bits() == bits) & (whole.unsigned_abs() < 1 << 47);
    let size = (whole ^ whole >> 63) as u64;
    let integer =
        1 + u8::from(size >= 1 << 7) + u8::from(size >= 1 << 15) + u8::from(size >= 1 << 31);
    let float = select_unpredictable(bits as u32 == 0, (5, bits >> 32), (6, bits));
    let (class, value) = select_unpredictable(is_integer, (integer, whole as u64), float);
    (select_unpredictable(bits == 0, 0, select_unpredictable(bits == last, 7, class)), value)
}

/// A payload with a correct checksum that cannot be decoded: another version or a bug wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadEntry(pub &'static str);

/// One entry of a payload.
#[derive(Debug)]
pub enum Entry<'a> {
    /// Defines the ordinal `series` for the rest of this run's log.
    Series {
        namespace: NamespaceId,
        /// The ordinal in this run's log.
        series: u32,
        shard: u32,
        kind: ValueKind,
        labels: &'a [u8],
        /// Whether `labels` are edits, which [`edits::LastSeries`] applies.
        are_edits: bool,
    },
    /// Samples of one namespace.
    Samples {
        namespace: NamespaceId,
        samples: Samples<'a>,
    },
    /// A native histogram.
    Histogram {
        namespace: NamespaceId,
        /// The series' ordinal in this run's log.
        series: u32,
        /// Nanoseconds since the epoch.
        ts_ns: i64,
        /// The histogram's canonical bytes.
        content: &'a [u8],
    },
    /// The stamp of the samples or the histogram in the next entry.
    Stamp {
        namespace: NamespaceId,
        /// In milliseconds since the epoch.
        stamp_ms: i64,
    },
    /// Details of samples.
    Details {
        namespace: NamespaceId,
        /// The details, with series' ordinals in this run's log.
        all: Vec<SeriesDetails>,
    },
    Exemplar {
        namespace: NamespaceId,
        exemplar: SeriesExemplar,
    },
    /// Deletes all samples of these series in a time range.
    Deletion {
        namespace: NamespaceId,
        /// The first and the last instant, in nanoseconds since the epoch.
        range_ns: (i64, i64),
        /// Ordinals in this run's log, ascending.
        series: Vec<u32>,
    },
}

/// Decodes the entries of a payload.
pub struct Entries<'a>(pub &'a [u8]);

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, BadEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let entry = read_entry(&mut self.0);
        if entry.is_err() {
            self.0 = &[];
        }
        Some(entry)
    }
}

fn read_entry<'a>(rest: &mut &'a [u8]) -> Result<Entry<'a>, BadEntry> {
    let kind = byte(rest)?;
    let namespace = NamespaceId(number(rest)?);

    match kind {
        ENTRY_SERIES | ENTRY_EDITED_SERIES => {
            let are_edits = kind == ENTRY_EDITED_SERIES;
            let series = number(rest)?;
            let shard = number(rest)?;
            let kind = ValueKind::from_code(byte(rest)?).ok_or(BadEntry("unknown value kind"))?;
            let len = number(rest)? as usize;
            let (labels, tail) = rest.split_at_checked(len).ok_or(BadEntry("labels past end"))?;
            *rest = tail;
            Ok(Entry::Series { namespace, series, shard, kind, labels, are_edits })
        }
        ENTRY_SAMPLES => {
            let count = number(rest)?;
            let len = number(rest)? as usize;
            let (bytes, tail) = rest.split_at_checked(len).ok_or(BadEntry("samples past end"))?;
            *rest = tail;
            Ok(Entry::Samples { namespace, samples: Samples { bytes, count, last: BEFORE_FIRST } })
        }
        ENTRY_HISTOGRAM => {
            let series = number(rest)?;
            let ts_ns = unzigzag(varint(rest)?);
            let len = number(rest)? as usize;
            let (content, tail) =
                rest.split_at_checked(len).ok_or(BadEntry("histogram past end"))?;
            *rest = tail;
            Ok(Entry::Histogram { namespace, series, ts_ns, content })
        }
        ENTRY_STAMP => Ok(Entry::Stamp { namespace, stamp_ms: unzigzag(varint(rest)?) }),
        ENTRY_STARTS => {
            let count = number(rest)? as usize;
            let len = number(rest)? as usize;
            let (bytes, tail) = rest.split_at_checked(len).ok_or(BadEntry("starts past end"))?;
            *rest = tail;
            Ok(Entry::Details { namespace, all: read_details(bytes, count)? })
        }
        ENTRY_EXEMPLAR => {
            let timestamp = Timestamp(unzigzag(varint(rest)?));
            let (bits, tail) = rest.split_first_chunk().ok_or(BadEntry("value past end"))?;
            *rest = tail;
            let value_bits = u64::from_le_bytes(*bits);
            let series = labels(rest)?;
            let labels = labels(rest)?;
            let exemplar = Exemplar { timestamp, value_bits, labels };
            Ok(Entry::Exemplar { namespace, exemplar: SeriesExemplar { series, exemplar } })
        }
        ENTRY_DELETION => {
            let range_ns = (unzigzag(varint(rest)?), unzigzag(varint(rest)?));
            let count = number(rest)? as usize;
            if count > rest.len() {
                return Err(BadEntry("series past end"));
            }

            let mut series = Vec::with_capacity(count);
            let mut last = 0u32;
            for _ in 0..count {
                last = last.checked_add(number(rest)?).ok_or(BadEntry("series out of range"))?;
                series.push(last);
            }

            Ok(Entry::Deletion { namespace, range_ns, series })
        }
        _ => Err(BadEntry("unknown entry")),
    }
}

fn read_details(mut bytes: &[u8], count: usize) -> Result<Vec<SeriesDetails>, BadEntry> {
    // Details take at least three bytes per sample.
    let mut all = Vec::with_capacity(count.min(bytes.len() / 3));
    let mut last = SeriesDetails::default();
    for _ in 0..count {
        let [series, time, start] = [(); 3].map(|()| varint(&mut bytes).map(unzigzag));
        let series = i64::from(last.series).saturating_add(series?);
        last = SeriesDetails {
            series: u32::try_from(series).map_err(|_| BadEntry("series out of range"))?,
            ts_ns: last.ts_ns.wrapping_add(time?),
            details: Details::with_start(last.details.start_ms.wrapping_add(start?)),
        };
        all.push(last);
    }

    if bytes.is_empty() { Ok(all) } else { Err(BadEntry("bytes after the last start")) }
}

/// The samples of one section.
#[derive(Clone, Debug)]
pub struct Samples<'a> {
    bytes: &'a [u8],
    count: u32,
    last: SeriesSample,
}

impl Samples<'_> {
    /// The number of samples left.
    #[must_use]
    pub const fn remaining(&self) -> u32 {
        self.count
    }

    #[inline(always)]
    fn read(&mut self) -> Result<SeriesSample, BadEntry> {
        let control = byte(&mut self.bytes)?;
        let mut sample = self.last;
        if control & NEXT_SERIES != 0 {
            sample.series = sample.series.wrapping_add(1);
        } else {
            let change = unzigzag(varint(&mut self.bytes)?);
            let series = i64::from(sample.series).saturating_add(change);
            sample.series = u32::try_from(series).map_err(|_| BadEntry("series out of range"))?;
        }

        if control & SAME_TIME == 0 {
            let change = unzigzag(varint(&mut self.bytes)?);
            let scale = if control & TIME_IN_MS == 0 { 1 } else { 1_000_000 };
            sample.ts_ns = sample.ts_ns.wrapping_add(change.wrapping_mul(scale));
        }

        sample.bits = self.read_value(control & 7)?;
        self.last = sample;
        Ok(sample)
    }

    #[inline(always)]
    fn read_value(&mut self, class: u8) -> Result<u64, BadEntry> {
        let count = VALUE_BYTES[usize::from(class & 7)];
        let word = word(self.bytes, 0);
        self.bytes = self.bytes.get(usize::from(count)..).ok_or(BadEntry("value past end"))?;
        let unused = (64 - 8 * u32::from(count)) % 64;
        let integer = ((((word << unused) as i64) >> unused) as f64).to_bits();
        let stored = select_unpredictable(class < 5, integer, word << unused);
        let known = select_unpredictable(class == 0, 0, self.last.bits);
        Ok(select_unpredictable(count == 0, known, stored))
    }
}

impl Iterator for Samples<'_> {
    type Item = Result<SeriesSample, BadEntry>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.count == 0 {
            return (!std::mem::take(&mut self.bytes).is_empty())
                .then_some(Err(BadEntry("bytes after the last sample")));
        }

        self.count -= 1;
        let sample = self.read();
        if sample.is_err() {
            self.count = 0;
            self.bytes = &[];
        }
        Some(sample)
    }
}

#[inline]
fn byte(rest: &mut &[u8]) -> Result<u8, BadEntry> {
    let (&first, tail) = rest.split_first().ok_or(BadEntry("entry past end"))?;
    *rest = tail;
    Ok(first)
}

/// Reads the labels of an exemplar or of its series, which may be empty.
fn labels(rest: &mut &[u8]) -> Result<Labels, BadEntry> {
    let len = number(rest)? as usize;
    let (labels, tail) = rest.split_at_checked(len).ok_or(BadEntry("labels past end"))?;
    *rest = tail;
    if !labels.is_empty() && !is_canonical(labels) {
        return Err(BadEntry("labels that are not canonical"));
    }
    Ok(Labels::from_canonical(labels))
}

#[inline]
fn varint(rest: &mut &[u8]) -> Result<u64, BadEntry> {
    read_varint(rest).map_err(|_| BadEntry("number past end"))
}

fn number(rest: &mut &[u8]) -> Result<u32, BadEntry> {
    u32::try_from(varint(rest)?).map_err(|_| BadEntry("number over 32 bits"))
}

#[cfg(test)]
mod tests;
