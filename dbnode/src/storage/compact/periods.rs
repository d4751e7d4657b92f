//! Merges the blocks of each period that has ended into one file, so that a query over a long range
//! opens few files. A period is a run of consecutive blocks of up to 14 days (decision 0087).

use super::{Compactor, DEFERRED_FOR};
use crate::snapshots;
use crate::storage::retention::wanted_bytes;
use m3_io::{boxed, file, time};
use m3_metric::{NamespaceId, Span, Timestamp};
use m3_shard::block::BlockName;
use m3_shard::periods::PeriodGrid;
use m3_shard::volumes::{PeriodRules, VolumeFile, span_of};
use m3_shard::{BLOCKS_PER_FILE_MAX, NamespaceStore, StoreOptions};
use std::rc::Rc;

/// While snapshots exist, a merge must leave 1/N of the disk free: an input file that a snapshot
/// has hard-linked keeps its space after the merge.
const SNAPSHOTS_FREE_PART: u64 = 4;

impl Compactor {
    /// Merges the files of one period (up to 14 days of consecutive old blocks) into one file, if
    /// that is due. Returns whether another one should be tried now.
    #[boxed]
    pub(super) async fn merge_period(&self, namespace: NamespaceId) -> bool {
        if self.due_period(namespace).is_none() {
            return false;
        }
        let Some(_turn) = self.state.shared.periods.take_turn() else { return false };

        let begun = time::now();
        let goes_on = {
            let _lock = self.lock.acquire(1).await;
            let Some(files) = self.due_period(namespace) else { return false };
            if !self.has_space_for_period(&files).await {
                tracing::warn!(
                    namespace = namespace.0,
                    retry_after_s = DEFERRED_FOR.as_secs(),
                    "old blocks are not merged, since the disk has too little free space: long \
                     queries stay slower. With a snapshot, a quarter of the disk must stay free"
                );
                self.periods_deferred_at.set(Some(time::now()));
                return false;
            }

            let [from, to] = <[_; 2]>::from(span_of(&files)).map(|ns| Timestamp(ns).second());
            tracing::debug!(namespace = namespace.0, files = files.len(), %from, %to, "merging a period");
            self.compact_files(namespace, files).await
        };

        // Pause for as long as the merge took, so that flushes, deletions and queries get half of
        // the time.
        time::sleep(time::now().since(begun)).await;
        goes_on
    }

    /// Purges deleted samples from a file that holds several merged blocks, by rewriting it, once
    /// its first block is past retention. Without the merge, that block's file would now be
    /// removed, and its deleted samples with it.
    #[boxed]
    pub(super) async fn purge_expiring_period(&self, namespace: NamespaceId) {
        let due = || self.state.with(namespace, |store| self.expiring_period(store)).flatten();
        if due().is_none() {
            return;
        }

        let _lock = self.lock.acquire(1).await;
        let Some(files) = due().map(|file| vec![file]) else { return };
        if self.has_space(&self.state.shared.data_dir, &files).await {
            self.compact_files(namespace, files).await;
        }
    }

    fn expiring_period(&self, store: &NamespaceStore) -> Option<Rc<VolumeFile>> {
        let kept_from_ns = store.kept_from(time::wall_ns());
        let excluded_ranges = self.excluded_ranges(store.id());
        let is_due = |name: &BlockName| {
            let first_block_ns = store.block_bounds(name.start_ns).1;
            first_block_ns < kept_from_ns.min(name.last_ns)
                && !name.is_stub()
                && name.part.is_of(self.state.shared.shards)
                && !excluded_ranges.iter().any(|range| name.overlaps(range.0, range.1))
        };
        store.volumes().to_purge().into_iter().find(|file| is_due(&file.name))
    }

    fn due_period(&self, namespace: NamespaceId) -> Option<Vec<Rc<VolumeFile>>> {
        let bytes_max = self.state.shared.periods.bytes_max();
        let is_deferred = |at| time::now().since(at) < DEFERRED_FOR;
        if bytes_max == 0
            || self.periods_deferred_at.get().is_some_and(is_deferred)
            || self.state.catalog.borrow().is_deleted(namespace)
        {
            return None;
        }

        let stores = self.state.store.borrow();
        let store = stores.namespace(namespace)?;
        let StoreOptions { block, retention, .. } = *store.options();
        let longest = Span(block.0.saturating_mul(BLOCKS_PER_FILE_MAX));
        let grid = PeriodGrid::new(block, retention, longest.min(self.flusher.options.period_max));
        if !grid.joins_blocks() {
            return None;
        }

        // Wait one more block after the end of a period (the blocks that are merged into one file):
        // late samples and downsampled values for the period still arrive during that time.
        let now_ns = time::wall_ns();
        let ends_ns = (store.kept_from(now_ns), now_ns.saturating_sub(block.0));
        let excluded_ranges = self.excluded_ranges(namespace);
        let is_busy = |range: (i64, i64)| {
            store.has_unflushed(range, self.flusher.is_writing())
                || excluded_ranges.iter().any(|other| other.0 <= range.1 && range.0 <= other.1)
        };

        let rules = PeriodRules { grid, bytes_max, ends_ns };
        let files = store.volumes().period_to_merge(self.state.shared.shards, &rules, is_busy)?;
        debug_assert!(span_of(&files).1 <= ends_ns.1, "the period has ended");
        Some(files)
    }

    /// Whether the disk keeps its reserve if `files` are merged, assuming that all other cores that
    /// may merge at the same time write as much.
    async fn has_space_for_period(&self, files: &[Rc<VolumeFile>]) -> bool {
        let shared = &self.state.shared;
        let Ok(space) = file::disk_space(&shared.data_dir).await else { return true };
        let has_snapshots =
            snapshots::names(&shared.data_dir).await.is_ok_and(|names| !names.is_empty());

        let for_snapshots = if has_snapshots { space.total / SNAPSHOTS_FREE_PART } else { 0 };
        let kept = self.reserve_bytes().max(wanted_bytes(space)).max(for_snapshots);
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        space.available >= kept + bytes * u64::from(shared.periods.running_max())
    }
}
