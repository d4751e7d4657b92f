//! Replays the commit logs of earlier runs while the core accepts writes (decision 0047).

use super::DbNode;
use m3_io::{boxed, yield_now};
use m3_metric::NamespaceId;
use m3_shard::NamespaceStore;
use m3_shard::commitlog::segment::Listing;
use m3_shard::commitlog::{SegmentId, release};
use m3_shard::register::{self, RegisterChange};
use m3_shard::replay::{self, ReplayOptions, ReplayStats};
use std::io;

/// Queued writes that are stored between two yields.
const WRITES_AT_ONCE: usize = 32;

impl DbNode {
    /// Queues the samples of all writes until [`Self::store_deferred`]. Until then the caller
    /// allows nothing but writes, and no change of the namespaces.
    pub fn defer_writes(&self) {
        self.state.replaying.set(true);
        for namespace in self.state.namespaces() {
            self.state.with(namespace, NamespaceStore::defer_writes);
        }
    }

    /// Reads the logs in `listing` into memory.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    #[boxed]
    pub async fn replay(
        &self,
        options: &ReplayOptions,
        listing: &Listing,
    ) -> io::Result<ReplayStats> {
        let stats = replay::replay(options, listing, &self.state.store).await?;
        self.state.store.borrow_mut().apply_tombstones()?;
        self.flusher.set_replayed(&stats);
        Ok(stats)
    }

    /// Stores the writes that were deferred, and later ones directly. Call this when all cores have
    /// replayed: a duplicate is not logged, so what it repeats must have been synced again.
    #[boxed]
    pub async fn store_deferred(&self) {
        for namespace in self.state.namespaces() {
            let store_some =
                |store: &mut NamespaceStore| (0..WRITES_AT_ONCE).all(|_| store.store_deferred());
            while self.state.with(namespace, store_some) == Some(true) {
                yield_now().await;
            }
        }
        debug_assert!(
            self.state.store.borrow().namespaces().all(|store| store.deferred_bytes() == 0),
            "no write is deferred after the replay"
        );
        self.state.replaying.set(false);
        self.state.replayed.notify_waiters();
    }

    /// Delays a write of `count` samples until the replay has ended, if the queue is full. Also if
    /// the write might reach the limit on series, which rejects only series that the log lacks.
    pub(super) async fn wait_unless_deferred(&self, namespace: NamespaceId, count: usize) {
        while self.state.replaying.get() {
            let replayed = self.state.replayed.notified();
            {
                let store = self.state.store.borrow();
                let bytes: u64 = store.namespaces().map(NamespaceStore::deferred_bytes).sum();
                let has_room = store.namespace(namespace).is_none_or(|of| of.has_room_for(count));
                if has_room && bytes < self.flusher.options.log_bytes_max {
                    return;
                }
            }
            replayed.await;
        }
    }

    /// Releases the segments of `listing` that the replay found `recyclable`. Call this when all
    /// cores have replayed.
    ///
    /// # Errors
    /// If a file cannot be renamed or removed.
    #[boxed]
    pub async fn recycle(&self, listing: &Listing, recyclable: &[SegmentId]) -> io::Result<()> {
        let kept = listing.segments.iter().filter(|segment| !recyclable.contains(segment));
        let needed = register::all_of(&kept.copied().collect::<Vec<_>>());
        let mut logs: Vec<_> = recyclable.iter().map(|id| (id.epoch, id.core)).collect();
        logs.dedup();
        let logs = logs.into_iter().map(|log| (log, needed.get(&log).copied())).collect();
        self.files.register.note(RegisterChange { logs, ..RegisterChange::default() }).await;
        release::recycle(&self.state.log.options().dir, recyclable).await
    }
}
