//! Estimates the memory that series take, and that the next flush will need for them.
//!
//! A flush builds a label table of the series that were written since the last one. The index has
//! counted what the new ones add to it. The others count with their average.

use super::NamespaceStore;
use m3_index::Index;
use m3_metric::labels::{is_canonical, sort_fields};
use m3_metric::{Sample, SeriesRef};
use std::ops::{AddAssign, Sub};

/// Bytes that a series takes in the table and the index, besides its labels.
const SERIES_BYTES: u64 = 300;
/// A flush sorts all series, and has the old order and the new one.
const ORDER_BYTES: u64 = 12;
/// The first flush of a series closes its stream, and may find timestamps that no other one has.
const FIRST_FLUSH_BYTES: u64 = 96;
/// The batch of series that a flush encodes, and the output that it has yet to write.
const BUFFER_BYTES_MAX: u64 = 4 << 20;
/// New labels are in the commit log's buffer, the table and the index, and twice in a flush.
const NEW_LABEL_COPIES: u64 = 5;

/// Some series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesSize {
    pub count: u64,
    pub label_bytes: u64,
}

impl SeriesSize {
    /// About the memory that they take, without their samples.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.count * SERIES_BYTES + self.label_bytes
    }

    /// About the memory that adding and flushing them takes, if they share no label.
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

/// The series that the first samples of a write would add.
#[derive(Clone, Copy, Debug)]
pub struct NewSeries {
    pub size: SeriesSize,
    /// The number of those samples.
    pub samples: usize,
}

/// The index at the last freeze.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FrozenIndex {
    series: u64,
    building_bytes: u64,
    /// How many of its series have got a sample since.
    pub(super) written_again: u64,
}

impl FrozenIndex {
    fn of(index: &Index) -> Self {
        let building_bytes = index.table_building_bytes();
        Self { series: index.series_count(), building_bytes, written_again: 0 }
    }
}

/// The flush of the last freeze.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FrozenFlush {
    bytes: u64,
    series: u64,
    /// How many of its series it has copied.
    pub(super) copied: u64,
}

impl NamespaceStore {
    /// Turns the estimate of the next flush into that of the running one.
    pub(super) fn freeze_footprint(&mut self) {
        let FrozenIndex { series, written_again, .. } = self.frozen_index;
        let series = self.index.series_count().saturating_sub(series) + written_again;
        self.frozen_flush = FrozenFlush { bytes: self.flush_bytes(), series, copied: 0 };
        self.frozen_index = FrozenIndex::of(&self.index);
    }

    /// What the running flush has yet to take. At least half of its memory is resident by the time
    /// that it has copied its last series.
    #[must_use]
    pub fn running_flush_bytes(&self) -> u64 {
        let FrozenFlush { bytes, series, copied } = self.frozen_flush;
        bytes - bytes / 2 / series.max(1) * copied.min(series)
    }

    /// All series in memory.
    #[must_use]
    pub fn series_size(&self) -> SeriesSize {
        SeriesSize { count: self.series_count().into(), label_bytes: self.label_bytes() }
    }

    /// About the most memory that a flush would take if it began now.
    #[must_use]
    pub fn flush_bytes(&self) -> u64 {
        self.flush_bytes_with(self.frozen_index.written_again)
    }

    /// The same once every series in memory has got a sample.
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

    /// About the memory that an eviction takes to move the series that are `staying`. Their labels
    /// are copied, and the distinct ones again for the index.
    #[must_use]
    pub fn moving_bytes(&self, staying: SeriesSize) -> u64 {
        staying.bytes() + staying.label_bytes.min(self.index.memory_bytes())
    }

    /// The memory that tables take when they double, if a few more series will make them.
    #[must_use]
    pub fn growth_bytes(&self) -> u64 {
        self.table.growth_bytes()
    }

    /// The series that `samples` would add, up to the one that reaches `label_bytes_max`. A series
    /// counts again if its samples are not in a row.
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
