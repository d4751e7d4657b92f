//! Evicts series from memory whose samples are all in block files.
//!
//! Before a flush, a core counts the series without samples in memory. If there are many, it
//! renumbers the others ([`m3_shard::NamespaceStore::begin_eviction`]). The old series are freed
//! after the flush, once all cores have forgotten the old ordinals and all earlier queries have
//! finished.

use super::flush::FlushManager;
use m3_io::budget::MemoryReservation;
use m3_io::yield_now;
use m3_metric::NamespaceId;
use m3_shard::{NamespaceStore, SeriesSize};
use std::ops::Range;

/// Series that are moved between two yields: a few tenths of a millisecond.
const SERIES_AT_ONCE: u32 = 128;
/// Series that are counted between two yields.
const COUNTED_AT_ONCE: usize = 4096;
/// For [`Threshold::SomeMemory`], the unused series must take more than 1/N of the memory of the
/// namespace's series, and more than 1/N of the core's `few_series_bytes`.
const UNUSED_PART: u64 = 8;

/// What an eviction must free to be worthwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Threshold {
    /// See [`NamespaceStore::is_eviction_due`].
    ManySeries,
    /// The unused series take a significant amount of memory, however few they are. A few series
    /// with long labels can fill the memory.
    SomeMemory,
    AnySeries,
}

/// The outcome of [`FlushManager::evict_series`] over all namespaces.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evicted {
    pub(super) has_begun: bool,
    /// Whether an eviction was skipped because there was no memory to copy the series that stay.
    pub(super) lacks_memory: bool,
}

impl FlushManager {
    /// Starts evicting from memory the series whose samples are all in block files. Must be called
    /// before the flush starts.
    pub(super) async fn evict_series(&self, threshold: Threshold) -> Evicted {
        debug_assert!(!self.is_writing(), "series do not move during a flush");

        let mut evicted = Evicted::default();
        for namespace in self.state.namespaces() {
            let Some((all, unused)) = self.find_unused(namespace, threshold).await else {
                continue;
            };
            let bytes = self.state.with(namespace, |store| store.moving_bytes(all - unused));
            let bytes = bytes.unwrap_or_default();
            match self.reserve_to_move(bytes) {
                Some(reservation) => {
                    let step_bytes = bytes / all.count.div_ceil(SERIES_AT_ONCE.into()).max(1);
                    // `moved` is `None` if the namespace was deleted meanwhile.
                    let moved =
                        self.move_series(namespace, unused.count, reservation, step_bytes).await;
                    evicted.has_begun |= moved.is_some();
                }
                None => evicted.lacks_memory = true,
            }
        }
        evicted
    }

    /// The size of all series of a namespace, and the size of its series without samples in memory.
    /// `None` if the latter do not reach `threshold`.
    async fn find_unused(
        &self,
        namespace: NamespaceId,
        threshold: Threshold,
    ) -> Option<(SeriesSize, SeriesSize)> {
        let is_by_count = threshold == Threshold::ManySeries;
        let unused_min = if is_by_count { self.options.unused_series_min } else { 1 };
        // Skip the count if an eviction would not be due even with all series unused.
        let may_be_due =
            |store: &NamespaceStore| store.is_eviction_due(store.series_count(), unused_min);
        self.state.with(namespace, |store| may_be_due(store))?.then_some(())?;

        let unused = self.count_unused(namespace).await?;
        let store = self.state.store.borrow();
        let store = store.namespace(namespace)?;
        let all = store.series_size();
        let is_much = unused.bytes() > all.bytes().max(self.few_series_bytes()) / UNUSED_PART;

        let is_due = match threshold {
            Threshold::AnySeries if unused.count > 0 => may_be_due(store),
            Threshold::SomeMemory if is_much => may_be_due(store),
            _ => store.is_eviction_due(unused.count as u32, self.options.unused_series_min),
        };
        is_due.then_some((all, unused))
    }

    /// Reserves `bytes` for copying the series that survive an eviction, which are in memory twice
    /// until the next flush has ended. A small copy may exceed the memory limit, since only an
    /// eviction can bring the node below the limit again.
    fn reserve_to_move(&self, bytes: u64) -> Option<MemoryReservation> {
        let memory = &self.state.shared.memory;
        if bytes <= self.few_series_bytes() {
            return Some(memory.budget().empty_reservation());
        }
        memory.has_room_after_flushes(bytes).then(|| memory.budget().reserve(bytes)).flatten()
    }

    /// Runs the eviction of a namespace: copies the series that have samples, and drops the others.
    /// After each step `step_bytes` of the reservation are released, since the copies now count as
    /// resident memory. `None` if the namespace was deleted.
    async fn move_series(
        &self,
        namespace: NamespaceId,
        unused: u64,
        mut reservation: MemoryReservation,
        step_bytes: u64,
    ) -> Option<()> {
        self.state.with(namespace, NamespaceStore::begin_eviction)?;
        while self.state.with(namespace, |store| store.collect(SERIES_AT_ONCE))? {
            reservation.release(step_bytes);
            yield_now().await;
        }

        self.count(|stats| stats.series_left += unused);
        tracing::info!(namespace = namespace.0, unused, "evicting unused series from memory");
        Some(())
    }

    /// The number and label size of the series without samples in memory.
    async fn count_unused(&self, namespace: NamespaceId) -> Option<SeriesSize> {
        let Range { start, end } = self.state.with(namespace, |store| store.ordinals())?;
        let mut unused = SeriesSize::default();
        for begin in (start..end).step_by(COUNTED_AT_ONCE) {
            let series = begin..end.min(begin + COUNTED_AT_ONCE as u32);
            unused += self.state.with(namespace, |store| store.count_unused(series))?;
            yield_now().await;
        }
        Some(unused)
    }

    /// The namespaces whose eviction has renumbered all surviving series, and now waits for all
    /// cores to forget the old series numbers.
    #[must_use]
    pub fn evicted(&self) -> Vec<NamespaceId> {
        let store = self.state.store.borrow();
        store.namespaces().filter(|store| store.is_collected()).map(NamespaceStore::id).collect()
    }
}
