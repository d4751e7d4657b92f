//! Evicts series that have no samples in memory.
//!
//! Flushes move samples to block files, so a series that is no longer written ends up with none in
//! memory. When there are many such series, their entries, labels and postings are freed. The table
//! and the index are append-only, so live series are moved to the end, a few at a time, and
//! everything before them is then freed ([`crate::table`]). A series that is written after its
//! eviction is a new series.
//!
//! While series move there are two indexes, and each series is found in one of them. Ordinals from
//! before stay valid until [`NamespaceStore::end_eviction`].
//!
//! Always holds: until then each series moves at most once, so an old ordinal leads to the current
//! one in a single step.

use super::{FrozenIndex, NamespaceStore, SeriesSize};
use crate::series::{NO_SUCCESSOR, SampleRoute};
use crate::table::OldRegion;
use m3_index::{Index, Matchers, Postings, ValueCursor};
use m3_metric::SeriesOrdinal;
use std::ops::Range;

/// The series that are yet to move.
pub(super) struct Eviction {
    /// The index from before the eviction.
    index: Index,
    /// The ordinals still to be moved or evicted.
    left: Range<u32>,
    /// For the last moved series: the old ordinal of the series that usually follows it in a write,
    /// and its own new ordinal.
    last: (u32, u32),
    /// How many series were evicted so far.
    removed: u32,
}

/// The memory of evicted series. Dropping it may be slow, and is allowed on any thread.
pub struct OldSeries {
    _region: OldRegion,
    _index: Option<Index>,
}

impl Eviction {
    pub(super) fn search(&self, matchers: &Matchers) -> Postings {
        if self.left.is_empty() {
            return Postings::default();
        }
        let mut found = self.index.search(matchers);
        found.remove_before(SeriesOrdinal(self.left.start));
        found
    }

    /// The label names of the series in `among`. Both the old index and the `new` one are searched,
    /// since `among` may have series numbers from before or after the eviction has renumbered them.
    pub(super) fn label_names(&self, new: &Index, among: &Postings) -> Vec<String> {
        union(self.index.label_names(Some(among)), new.label_names(Some(among)))
    }

    pub(super) fn label_values(&self, new: &Index, name: &str, among: &Postings) -> Vec<String> {
        union(self.index.label_values(name, Some(among)), new.label_values(name, Some(among)))
    }

    pub(super) fn label_values_max(&self, name: &str) -> u64 {
        self.index.label_values_max(name)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.index.memory_bytes()
    }
}

fn union(mut a: Vec<String>, b: Vec<String>) -> Vec<String> {
    a.extend(b);
    a.sort_unstable();
    a.dedup();
    a
}

impl NamespaceStore {
    /// The next batch of the values of label `name`, as in [`Index::next_label_values`].
    ///
    /// An eviction of series rebuilds the index. If one begins or ends between two calls, both may
    /// return the same value.
    pub fn next_label_values(
        &self,
        name: &str,
        among: &Postings,
        bound: Option<&str>,
        cursor: &mut ValueCursor,
    ) -> Option<Vec<String>> {
        let old = self.eviction.as_ref().map(|eviction| &eviction.index);
        let among = if old.is_some() { Some(among) } else { self.unless_all(among) };
        let mut indexes = old.into_iter().chain([&self.index]);
        indexes.find_map(|index| index.next_label_values(name, among, bound, cursor))
    }

    /// The fraction of the series that the current eviction has removed, from 0 to 1.
    #[must_use]
    pub fn evicted_part(&self) -> f64 {
        let Some(eviction) = &self.eviction else { return 0.0 };
        f64::from(eviction.removed) / eviction.index.series_count().max(1) as f64
    }

    /// Whether any sample of `series` is in memory.
    fn has_samples(&self, series: u32) -> bool {
        let cold = self.table.cold(series);
        cold.blocks().next().is_some()
            || self.table.hot(series).open_block().is_some()
            || self.late.iter().any(|late| late.has(series))
            // A downsampling rule drops this series, so it never has samples here. Keep it anyway,
            // so that its next sample need not add it again.
            || self.table.hot(series).route() == SampleRoute::HandedBack
    }

    /// The number and label size of the series in the range `series` that have no samples in
    /// memory.
    #[must_use]
    pub fn count_unused(&self, series: Range<u32>) -> SeriesSize {
        let mut unused = SeriesSize::default();
        for series in series.filter(|series| !self.has_samples(*series)) {
            unused += SeriesSize { count: 1, label_bytes: self.labels_len(SeriesOrdinal(series)) };
        }
        unused
    }

    /// How many series evictions have renumbered or removed since startup.
    #[must_use]
    pub const fn moves(&self) -> u64 {
        self.moves
    }

    /// Whether evicting `unused` series is worthwhile.
    ///
    /// Normally they must be at least `unused_min`, and over a quarter of all series. Near the
    /// limit on series, where new ones are about to be rejected, over a sixteenth is enough.
    #[must_use]
    pub fn is_eviction_due(&self, unused: u32, unused_min: u32) -> bool {
        let count = self.series_count();
        let is_near_limit = count >= self.series_max - self.series_max / 8;
        let is_much = unused >= unused_min.max(1) && unused > count / 4;
        let is_due = is_much || is_near_limit && unused > count / 16;
        is_due && self.eviction.is_none() && self.table.has_ordinals()
    }

    /// Begins an eviction of the series without samples. [`Self::collect`] carries it out.
    ///
    /// The caller guarantees that no flush runs until all surviving series have been renumbered.
    ///
    /// # Panics
    /// If an eviction is in progress already.
    pub fn begin_eviction(&mut self) {
        assert!(self.eviction.is_none(), "one eviction ends before the next begins");
        let left = self.table.ordinals();
        self.table.begin_region();
        let first = SeriesOrdinal(self.table.ordinals().start);
        let index = std::mem::replace(&mut self.index, Index::starting_at(first));
        self.frozen_index = FrozenIndex::default();
        self.eviction =
            Some(Eviction { index, left, last: (NO_SUCCESSOR, NO_SUCCESSOR), removed: 0 });
    }

    /// Processes the next `count` series of the eviction: a series with samples gets a new number,
    /// and any other is removed. Returns whether series are left.
    pub fn collect(&mut self, count: u32) -> bool {
        for _ in 0..count {
            let Some(eviction) = &mut self.eviction else { return false };
            let Some(series) = eviction.left.next() else { return false };
            self.moves += 1;
            if self.has_samples(series) {
                self.relocate(series);
            } else {
                self.table.remove(series);
                self.eviction.iter_mut().for_each(|eviction| eviction.removed += 1);
            }
        }
        self.eviction.as_ref().is_some_and(|eviction| !eviction.left.is_empty())
    }

    fn relocate(&mut self, series: u32) {
        let successor = self.table.hot(series).next;
        let ordinal = self.table.relocate(series);
        self.index.insert(SeriesOrdinal(ordinal), &self.table.labels(ordinal));

        let hot = self.table.hot(ordinal);
        let cold = self.table.cold(ordinal);
        let late = self.late.iter().flat_map(|late| late.times(series));
        let late = late.map(|ts_ns| self.blocks.number_of(ts_ns));
        let mut last = None;
        for block in cold.blocks().chain(hot.open_block()).chain(late) {
            if last.replace(block) != Some(block) {
                self.active.entry(block).or_default().extend([SeriesOrdinal(ordinal)]);
            }
        }

        self.late.iter_mut().for_each(|late| late.rename(series, ordinal));
        self.histograms.iter_mut().for_each(|histograms| histograms.rename(series, ordinal));
        self.details.iter_mut().for_each(|details| details.rename(series, ordinal));
        self.stamps.iter_mut().for_each(|stamps| stamps.rename(series, ordinal));

        // Each series links to the one that usually follows it in writes, and renumbering breaks
        // that link. It is restored if this series is the successor of the one renumbered just
        // before. That is the usual case, since senders keep the order in which their series first
        // arrived, which is also the order of the numbers.
        let Some(eviction) = &mut self.eviction else { return };
        let (awaited, previous) = std::mem::replace(&mut eviction.last, (successor, ordinal));
        if awaited == series {
            self.table.remember(previous, ordinal);
        }
    }

    /// The number that `series` has after an eviction has renumbered the series. Adds the series
    /// again if it was evicted.
    pub(super) fn follow_move(&mut self, series: u32) -> u32 {
        if let Some(ordinal) = self.table.current(series) {
            return ordinal;
        }

        let labels = self.table.labels(series).into_owned();
        let ordinal = self.table.find(&labels).unwrap_or_else(|| {
            let shard = self.table.cold(series).shard;
            let kind = self.table.cold(series).kind;
            self.insert_owned(&labels, shard, kind)
        });
        self.table.came_back(series, ordinal);
        ordinal
    }

    /// Whether an eviction has renumbered or removed all series, and [`Self::end_eviction`] has not
    /// been called.
    #[must_use]
    pub fn is_collected(&self) -> bool {
        self.eviction.as_ref().is_some_and(|eviction| eviction.left.is_empty())
    }

    /// The number that `series` has now, since an eviction renumbers the active series. `None` if
    /// the series was evicted.
    #[must_use]
    pub(crate) fn current(&self, series: u32) -> Option<u32> {
        self.table.current(series)
    }

    /// Forgets the series numbers from before the eviction and returns what can be freed.
    ///
    /// The caller guarantees that no query and no other core still holds such a number.
    ///
    /// # Panics
    /// If series are yet to be renumbered.
    pub fn end_eviction(&mut self) -> OldSeries {
        assert!(self.is_collected(), "all series have moved");
        let first = SeriesOrdinal(self.table.ordinals().start);
        self.active.values_mut().for_each(|series| series.remove_before(first));
        self.order.forget_before(first.0);
        let index = self.eviction.take().map(|eviction| eviction.index);
        OldSeries { _region: self.table.end_region(), _index: index }
    }
}
