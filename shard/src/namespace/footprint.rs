//! Estimates the memory that series take, and that the next flush will need for them.
//!
//! A flush builds a label table of the series that were written since the last flush. For new
//! series, the index has counted what they add to that table. Older series count with their
//! average.

use super::NamespaceStore;
use m3_index::Index;
use m3_metric::labels::{is_canonical, sort_fields};
use m3_metric::{Sample, SeriesRef};
use std::ops::{AddAssign, Sub};

/// Bytes that a series takes in the table and the index, besides its labels.
const SERIES_BYTES: u64 = 300;
/// The bytes for each series that a flush needs to sort all series, with the old and the new order.
const ORDER_BYTES: u64 = 12;
/// The extra bytes for the first flush of a series, which closes its stream and may have to store
/// timestamps that no other series shares.
const FIRST_FLUSH_BYTES: u64 = 96;
/// The most bytes for the batch of series that a flush encodes, and for its unwritten output.
const BUFFER_BYTES_MAX: u64 = 4 << 20;
/// The labels of a new series are in memory this many times: in the commit log's buffer, the series
/// table and the index, and twice during a flush.
const NEW_LABEL_COPIES: u64 = 5;

/// The number of some series, and the total size of their labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesSize {
    pub count: u64,
    pub label_bytes: u64,
}

impl SeriesSize {
    /// About the memory that these series take, without their samples.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.count * SERIES_BYTES + self.label_bytes
    }

    /// Estimates the memory for adding and flushing these series, if none of their labels is known.
    #[must_use]
    pub const fn bytes_as_new(self) -> u64 {
        self.count * (SERIES_BYTES + ORDER_BYTES + FIRST_FLUSH_BYTES)
            + self.label_bytes * NEW_LABEL_COPIES
    }
}

impl AddAssign for SeriesSize {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.label_bytes += other.label_bytes;
    }
}

impl Sub for SeriesSize {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_sub(other.count),
            label_bytes: self.label_bytes.saturating_sub(other.label_bytes),
        }
    }
}

/// The new series in a prefix of a write's samples.
#[derive(Clone, Copy, Debug)]
pub struct NewSeries {
    pub size: SeriesSize,
    /// The number of samples in that prefix.
    pub samples: usize,
}

/// The size of the index at the last freeze, that is, when the last flush began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FrozenIndex {
    series: u64,
    building_bytes: u64,
    /// How many of the series in that index have got a sample since.
    pub(super) written_again: u64,
}

impl FrozenIndex {
    fn of(index: &Index) -> Self {
        let building_bytes = index.table_building_bytes();
        Self { series: index.series_count(), building_bytes, written_again: 0 }
    }
}

/// The estimated memory and the progress of the flush that began with the last freeze.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FrozenFlush {
    bytes: u64,
    series: u64,
    /// How many of `series` the flush has copied so far.
    pub(super) copied: u64,
}

impl NamespaceStore {
    /// When a flush begins, records its estimated memory and series count, and starts the estimate
    /// for the next flush from the current index.
    pub(super) fn freeze_footprint(&mut self) {
        let FrozenIndex { series, written_again, .. } = self.frozen_index;
        let series = self.index.series_count().saturating_sub(series) + written_again;
        self.frozen_flush = FrozenFlush { bytes: self.flush_bytes(), series, copied: 0 };
        self.frozen_index = FrozenIndex::of(&self.index);
    }

    /// An estimate of the memory that the running flush has yet to allocate.
    ///
    /// It begins as the flush's estimated total, and falls to half of that as the series are
    /// copied. By the last series at least half is allocated, and so shows in the process' used
    /// memory.
    #[must_use]
    pub fn running_flush_bytes(&self) -> u64 {
        let FrozenFlush { bytes, series, copied } = self.frozen_flush;
        bytes - bytes / 2 / series.max(1) * copied.min(series)
    }

    /// The number of all series in memory, and the total size of their labels.
    #[must_use]
    pub fn series_size(&self) -> SeriesSize {
        SeriesSize { count: self.series_count().into(), label_bytes: self.label_bytes() }
    }

    /// About the most memory that a flush would take if it began now.
    #[must_use]
    pub fn flush_bytes(&self) -> u64 {
        self.flush_bytes_with(self.frozen_index.written_again)
    }

    /// Like [`Self::flush_bytes`], assuming that every series in memory has got a sample.
    #[must_use]
    pub fn full_flush_bytes(&self) -> u64 {
        self.flush_bytes_with(self.frozen_index.series)
    }

    fn flush_bytes_with(&self, written_again: u64) -> u64 {
        let FrozenIndex { series, building_bytes, .. } = self.frozen_index;
        let of_old = building_bytes / series.max(1) * written_again.min(series);
        let of_new = self.index.table_building_bytes().saturating_sub(building_bytes);
        let all = self.index.series_count();
        let first_bytes = all.saturating_sub(series) * FIRST_FLUSH_BYTES;
        let buffer_bytes = (2 * (of_old + of_new)).min(BUFFER_BYTES_MAX);
        of_old + of_new + first_bytes + buffer_bytes + all * ORDER_BYTES
    }

    /// About the extra memory that an eviction needs for the series that are `staying`.
    ///
    /// It copies them into a new series table and a new index. The table takes all their labels,
    /// and the index each distinct label once more.
    #[must_use]
    pub fn moving_bytes(&self, staying: SeriesSize) -> u64 {
        staying.bytes() + staying.label_bytes.min(self.index.memory_bytes())
    }

    /// The memory that the series table will allocate when it next grows, if it is nearly full.
    #[must_use]
    pub fn growth_bytes(&self) -> u64 {
        self.table.growth_bytes()
    }

    /// Measures the new series in `samples`. Stops once their labels have reached
    /// `label_bytes_max`, so the result may cover only a prefix. A series whose samples are not
    /// adjacent counts repeatedly.
    #[must_use]
    pub fn new_series(&self, samples: &[Sample], buffer: &[u8], label_bytes_max: u64) -> NewSeries {
        let mut size = SeriesSize::default();
        let mut sorted = Vec::new();
        let mut previous = SeriesRef::ordinal(0);

        for (at, sample) in samples.iter().enumerate() {
            let is_repeated = std::mem::replace(&mut previous, sample.series) == sample.series;
            if is_repeated || sample.series.to_ordinal().is_some() {
                continue;
            }
            if size.label_bytes >= label_bytes_max {
                return NewSeries { size, samples: at };
            }

            let labels = sample.series.labels_in(buffer);
            let is_known = self.table.find(labels).is_some()
                || !is_canonical(labels)
                    && sort_fields(labels, &mut sorted).is_ok()
                    && self.table.find(&sorted).is_some();
            if !is_known {
                size += SeriesSize { count: 1, label_bytes: labels.len() as u64 };
            }
        }

        NewSeries { size, samples: samples.len() }
    }
}
