//! Statistics of a namespace's data in memory, for status endpoints.

use super::NamespaceStore;
use crate::series::SampleRoute;
use m3_index::{Index, Postings};

/// Statistics of the series and samples in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadStats {
    /// Series, also those without a sample in memory.
    pub series: u64,
    /// Pairs of a series and a block that it has samples in.
    pub chunks: u64,
    /// The first instant of the first block and the last instant of the last one that have samples,
    /// in nanoseconds since the epoch.
    pub range_ns: Option<(i64, i64)>,
}

/// The series that still get samples.
#[derive(Clone, Copy, Debug)]
pub struct ActiveSeries {
    pub count: u64,
    /// The label bytes of those that were added since the last freeze, at least.
    pub new_label_bytes: u64,
}

impl NamespaceStore {
    #[must_use]
    pub fn head(&self) -> HeadStats {
        let first = self.active.first_key_value().map(|(number, _)| *number);
        let last = self.active.last_key_value().map(|(number, _)| *number);
        let range_ns = first.zip(last).map(|(first, last)| {
            (self.block_start(first), self.blocks.bounds(self.block_start(last)).1)
        });
        let chunks = self.active.values().map(Postings::len).sum();
        HeadStats { series: u64::from(self.series_count()), chunks, range_ns }
    }

    /// Estimates the series that still get samples.
    #[must_use]
    pub fn active_series(&self) -> ActiveSeries {
        let all = u64::from(self.series_count());
        let count = self.table.active_count();
        let new = u64::from(self.ordinals().end.saturating_sub(self.logged_before)).min(all);
        let active_new = new.saturating_sub(all.saturating_sub(count));
        ActiveSeries { count, new_label_bytes: self.label_bytes() / all.max(1) * active_new }
    }

    /// The timestamp of the oldest sample in memory; once that has expired, the start of the oldest
    /// block in memory.
    #[must_use]
    pub fn oldest_in_memory_ns(&self) -> Option<i64> {
        let (first, _) = self.active.first_key_value()?;
        Some(self.block_start(*first).max(self.oldest_written_ns))
    }

    /// The first and the last instant of each block of which memory has had samples.
    pub fn active_blocks(&self) -> impl Iterator<Item = (i64, i64)> {
        self.active.keys().map(|number| self.block_bounds(self.block_start(*number)))
    }

    /// Those of [`Self::active_blocks`] in which memory has had samples of one of `series`.
    pub fn blocks_with(&self, series: &Postings) -> impl Iterator<Item = (i64, i64)> {
        let blocks = self.active.iter().filter(|(_, active)| !active.and(series).is_empty());
        blocks.map(|(number, _)| self.block_bounds(self.block_start(*number)))
    }

    /// The series that are still in the index although their samples are deleted or have expired.
    /// A series whose samples a rule keeps out of the namespace is not among them.
    #[must_use]
    pub fn emptied_series(&self) -> Postings {
        let all = Postings::range(self.ordinals());
        let idle = self.active.values().fold(all, |idle, active| idle.and_not(active));
        idle.iter().filter(|series| self.route(series.0) != SampleRoute::HandedBack).collect()
    }

    /// The first instant whose block has at least this number.
    fn block_start(&self, number: i32) -> i64 {
        let mut low = i64::MIN;
        let mut high = i64::MAX;
        while low < high {
            // Rounded down, also before 1970.
            let middle = low.wrapping_add_unsigned(high.abs_diff(low) / 2);
            if self.blocks.number_of(middle) < number {
                low = middle.saturating_add(1);
            } else {
                high = middle;
            }
        }

        low
    }

    /// The series index; `None` during an eviction, which is brief.
    #[must_use]
    pub const fn index(&self) -> Option<&Index> {
        if self.eviction.is_none() { Some(&self.index) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use crate::{NamespaceStore, ShardMap, StoreOptions};
    use m3_io::CoreId;
    use m3_metric::{NamespaceId, Span};

    #[test]
    fn blocks_are_found_on_both_sides_of_1970() {
        let block = Span::from_s(3600);
        let options = StoreOptions { retention: block, block, window: None };
        let shards = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };
        let store = NamespaceStore::new(NamespaceId(0), options, shards, CoreId::FIRST);
        for number in [-500_000, -2, -1, 0, 1, 500_000] {
            assert_eq!(store.block_start(number), i64::from(number) * block.0);
        }
    }
}
