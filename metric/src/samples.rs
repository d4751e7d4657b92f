//! Lists of samples on their way from a request to memory, the commit log and the aggregation
//! windows.
//!
//! A sample refers to its series by label bytes, which are in a separate buffer, or by the ordinal
//! that the series' owner reported. Few samples have extras: a native histogram instead of the
//! value, or [`Details`]. Extras are in a second list, so they cost nothing when absent.
//! [`Samples::push_with`] forwards both, so that callers need not know which extras exist.
//!
//! Always holds: the second list follows the order of the first, and each of its entries belongs to
//! one sample.

use crate::Timestamp;
use std::ops::Range;

/// The most extras for which memory is reserved in advance: the samples of a usual request.
const EXTRAS_RESERVED_MAX: usize = 2048;

/// How a sample names its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesRef {
    /// Where the label bytes begin, or the ordinal.
    at: u32,
    /// The length of the label bytes, or [`BY_ORDINAL`].
    len: u32,
}

/// The `len` that marks a reference by ordinal. Label bytes are never so long, since a request has
/// less than 4 GiB.
const BY_ORDINAL: u32 = u32::MAX;

impl SeriesRef {
    /// The series whose `len` label bytes are at `offset` of the buffer.
    #[must_use]
    pub const fn labels(offset: u32, len: u32) -> Self {
        debug_assert!(len != BY_ORDINAL, "a request has less than 4 GiB");
        Self { at: offset, len }
    }

    /// A reference to a series by its ordinal: its number on the core that stores the series.
    #[must_use]
    pub const fn ordinal(ordinal: u32) -> Self {
        Self { at: ordinal, len: BY_ORDINAL }
    }

    /// The series' number on the core that stores it; `None` if this refers to it by its labels.
    #[inline]
    #[must_use]
    pub const fn to_ordinal(self) -> Option<u32> {
        if self.len == BY_ORDINAL { Some(self.at) } else { None }
    }

    /// The length of the series' encoded labels; zero if this refers to the series by its number.
    #[inline]
    #[must_use]
    pub const fn labels_len(self) -> u32 {
        if self.len == BY_ORDINAL { 0 } else { self.len }
    }

    /// The series' encoded labels in `buffer`; empty if this refers to the series by its number.
    #[inline]
    #[must_use]
    pub fn labels_in(self, buffer: &[u8]) -> &[u8] {
        if self.len == BY_ORDINAL {
            return &[];
        }
        let start = self.at as usize;
        &buffer[start..start + self.len as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub series: SeriesRef,
    pub timestamp: Timestamp,
    /// The bits of the value; meaningless for a native histogram.
    pub value_bits: u64,
}

const _: () = assert!(size_of::<Sample>() == 24, "a core runs through all samples several times");

/// Optional attributes of a sample besides time and value. Most samples have none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The start time of the counter, in milliseconds since the epoch; zero if unknown. For a delta
    /// it is the length of the interval ([`crate::deltas`]).
    pub start_ms: i64,
    /// For an out-of-order sample in a cluster: when a coordinator accepted it, in milliseconds
    /// since the epoch; otherwise zero. Of two samples with the same time, replicas keep the higher
    /// stamp.
    pub stamp_ms: i64,
}

impl Details {
    pub const NONE: Self = Self { start_ms: 0, stamp_ms: 0 };

    /// Details with only a start time, in milliseconds since the epoch.
    #[must_use]
    pub const fn with_start(start_ms: i64) -> Self {
        Self { start_ms, stamp_ms: 0 }
    }

    #[must_use]
    pub const fn stamped(stamp_ms: i64) -> Self {
        Self { start_ms: 0, stamp_ms }
    }

    #[inline]
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }
}

/// Where the canonical bytes of a native histogram are in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistogramRef {
    pub offset: u32,
    pub len: u32,
}

impl HistogramRef {
    /// The encoded histogram in `buffer` ([`crate::Histogram::encode`]).
    #[must_use]
    pub fn bytes_in(self, buffer: &[u8]) -> &[u8] {
        let start = self.offset as usize;
        &buffer[start..start + self.len as usize]
    }
}

/// The optional parts of a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extra {
    /// The native histogram that replaces the float value.
    pub histogram: Option<HistogramRef>,
    pub details: Details,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PositionedExtra {
    position: u32,
    extra: Extra,
}

/// A list of samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    all: Vec<Sample>,
    extras: Vec<PositionedExtra>,
}

impl From<Vec<Sample>> for Samples {
    fn from(all: Vec<Sample>) -> Self {
        Self { all, extras: Vec::new() }
    }
}

impl Samples {
    /// An empty list with room for `count` samples.
    #[must_use]
    pub fn with_capacity(count: usize) -> Self {
        Self { all: Vec::with_capacity(count), extras: Vec::new() }
    }

    #[inline]
    #[must_use]
    pub const fn len(&self) -> usize {
        self.all.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// How many of the samples are native histograms.
    #[must_use]
    pub fn histogram_count(&self) -> usize {
        self.extras.iter().filter(|placed| placed.extra.histogram.is_some()).count()
    }

    /// Adds a float sample that has no optional [`Details`], such as a start time.
    #[inline(always)]
    pub fn push(&mut self, sample: Sample) {
        self.all.push(sample);
    }

    /// Adds float samples that have no optional [`Details`], such as start times.
    #[inline(always)]
    pub fn extend(&mut self, samples: impl Iterator<Item = Sample>) {
        self.all.extend(samples);
    }

    #[inline(always)]
    pub fn push_with(&mut self, sample: Sample, extra: Option<&Extra>) {
        if let Some(extra) = extra {
            self.push_extra(*extra);
        }
        self.all.push(sample);
    }

    /// Adds a native histogram.
    pub fn push_histogram(
        &mut self,
        series: SeriesRef,
        timestamp: Timestamp,
        histogram: HistogramRef,
    ) {
        self.push_extra(Extra { histogram: Some(histogram), ..Extra::default() });
        self.all.push(Sample { series, timestamp, value_bits: 0 });
    }

    /// Records the optional parts (native histogram, [`Details`]) of the sample that is added next.
    ///
    /// # Panics
    /// If there are 2^32 samples.
    fn push_extra(&mut self, extra: Extra) {
        let position = u32::try_from(self.all.len()).expect("a request's samples are bounded");
        debug_assert!(
            self.extras.last().is_none_or(|last| last.position < position),
            "extras are in the order of their samples, at most one entry for each"
        );
        if position == 0 {
            // If the first sample has optional parts, usually all have. For example, all
            // out-of-order samples of a backlog have their time of arrival.
            self.extras.reserve(self.all.capacity().min(EXTRAS_RESERVED_MAX));
        }
        self.extras.push(PositionedExtra { position, extra });
    }

    /// Sets the optional attributes, such as the start time, of the last sample in the list.
    ///
    /// # Panics
    /// If there is none.
    pub fn note_details(&mut self, details: Details) {
        if details.is_none() {
            return;
        }

        let position = u32::try_from(self.all.len() - 1).expect("a request's samples are bounded");
        match self.extras.last_mut().filter(|placed| placed.position == position) {
            Some(placed) => placed.extra.details = details,
            None => {
                let extra = Extra { details, ..Extra::default() };
                self.extras.push(PositionedExtra { position, extra });
            }
        }
    }

    /// Replaces the content of the native histogram at a position.
    ///
    /// # Panics
    /// If the sample has neither a native histogram nor [`Details`].
    pub fn set_histogram(&mut self, position: usize, histogram: HistogramRef) {
        let found = self.extras.binary_search_by_key(&position, |placed| placed.position as usize);
        self.extras[found.expect("the sample is a histogram")].extra.histogram = Some(histogram);
    }

    /// Records `stamp_ms` as the time of arrival of all samples at or before the time `last` that
    /// have none yet. Of two out-of-order samples with the same timestamp, replicas keep the one
    /// that arrived later ([`Details::stamp_ms`]).
    pub fn stamp(&mut self, last: Timestamp, stamp_ms: i64) {
        // A fold without an early exit has no branch per sample. That is faster, since nearly
        // always no sample is late.
        if !self.all.iter().fold(false, |any, one| any | (one.timestamp <= last)) {
            return;
        }

        let mut extras = Vec::with_capacity(self.all.len());
        for (position, (sample, extra)) in (0..).zip(self.iter()) {
            let mut extra = extra.copied().unwrap_or_default();
            if sample.timestamp <= last && extra.details.stamp_ms == 0 {
                extra.details.stamp_ms = stamp_ms;
            }
            extras
                .extend((extra != Extra::default()).then_some(PositionedExtra { position, extra }));
        }

        self.extras = extras;
    }

    /// The series, time and float value of all samples, without native histograms and [`Details`].
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> &[Sample] {
        &self.all
    }

    /// Like [`Self::as_slice`], but mutable. The caller must not reorder the samples, since their
    /// native histograms and [`Details`] refer to them by position.
    pub fn as_mut_slice(&mut self) -> &mut [Sample] {
        &mut self.all
    }

    #[must_use]
    pub fn extra(&self, position: usize) -> Option<&Extra> {
        let found = self.extras.binary_search_by_key(&position, |placed| placed.position as usize);
        Some(&self.extras[found.ok()?].extra)
    }

    /// All samples, each with its optional parts: a native histogram or [`Details`].
    pub fn iter(&self) -> Iter<'_> {
        self.whole().iter()
    }

    /// The whole list.
    #[must_use]
    pub fn whole(&self) -> SampleRange<'_> {
        SampleRange { first: 0, samples: &self.all, extras: &self.extras }
    }

    /// The samples at these positions.
    ///
    /// # Panics
    /// If there are fewer.
    #[must_use]
    pub fn part(&self, range: Range<usize>) -> SampleRange<'_> {
        let before =
            |end: usize| self.extras.partition_point(|placed| (placed.position as usize) < end);
        let extras = &self.extras[before(range.start)..before(range.end)];
        SampleRange { first: range.start as u32, samples: &self.all[range], extras }
    }

    /// Removes the samples from position `count` on.
    pub fn truncate(&mut self, count: usize) {
        self.all.truncate(count);
        while self.extras.pop_if(|placed| placed.position as usize >= count).is_some() {}
    }

    /// Keeps those samples for which `is_kept` holds.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&Sample, Option<&Extra>) -> bool) {
        let mut kept = Self::with_capacity(self.all.len());
        for (sample, extra) in self.iter() {
            if is_kept(&sample, extra) {
                kept.push_with(sample, extra);
            }
        }
        *self = kept;
    }

    /// Removes all samples and keeps the memory.
    pub fn clear(&mut self) {
        self.all.clear();
        self.extras.clear();
    }
}

/// A contiguous range of a [`Samples`] list.
#[derive(Clone, Copy, Debug)]
pub struct SampleRange<'a> {
    /// The position of the range's first sample in the whole list.
    first: u32,
    samples: &'a [Sample],
    extras: &'a [PositionedExtra],
}

impl<'a> SampleRange<'a> {
    #[must_use]
    pub const fn len(&self) -> usize {
        self.samples.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    /// The series, time and float value of the samples, without native histograms and [`Details`].
    #[must_use]
    pub const fn as_slice(&self) -> &'a [Sample] {
        self.samples
    }

    /// The optional parts (native histogram, [`Details`]) of those samples that have any.
    pub fn extras(&self) -> impl Iterator<Item = &'a Extra> + use<'a> {
        self.extras.iter().map(|placed| &placed.extra)
    }

    /// The longest prefix of the range with at most `most` native histograms. This bounds the work
    /// on a range, since processing a histogram costs far more than processing a float.
    #[must_use]
    pub fn with_histograms(self, most: usize) -> Self {
        let mut histograms =
            self.extras.iter().enumerate().filter(|(_, placed)| placed.extra.histogram.is_some());
        let Some((at, placed)) = histograms.nth(most) else { return self };
        let count = (placed.position - self.first) as usize;
        Self { samples: &self.samples[..count], extras: &self.extras[..at], ..self }
    }

    /// The samples, each with its optional parts: a native histogram or [`Details`].
    #[inline]
    #[must_use]
    pub fn iter(&self) -> Iter<'a> {
        Iter { position: self.first, samples: self.samples.iter(), extras: self.extras }
    }
}

/// Iterates over samples with their extras.
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    position: u32,
    samples: std::slice::Iter<'a, Sample>,
    extras: &'a [PositionedExtra],
}

impl<'a> Iterator for Iter<'a> {
    type Item = (Sample, Option<&'a Extra>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let sample = *self.samples.next()?;
        let mut extra = None;
        if let [placed, rest @ ..] = self.extras
            && placed.position == self.position
        {
            extra = Some(&placed.extra);
            self.extras = rest;
        }

        self.position += 1;
        Some((sample, extra))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.samples.size_hint()
    }
}

#[cfg(test)]
mod tests;
