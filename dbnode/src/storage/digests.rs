//! Per-shard digests of a core's samples, which replicas compare ([`crate::replica`]).

use super::find::Scanner;
use super::state::CoreState;
use crate::error::{FetchError, SaveError};
use crate::replica::cache::DigestKey;
use crate::replica::state_file::StateFile;
use crate::replica::{DigestRange, Period, SampleDigest, ShardDigests};
use m3_io::time;
use m3_metric::ShardSet;
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::{Wire, record};
use m3_shard::ShardRange;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The digests of a block, as saved on disk.
struct SavedDigests {
    key: DigestKey,
    /// See [`Digests::signature`].
    signature: u32,
    sums: ShardDigests,
}

record!(SavedDigests { key, signature, sums });

/// Computes the digests by which replicas compare their samples, and finds what differs.
pub struct Digests {
    pub(super) state: Rc<CoreState>,
    pub(super) scanner: Rc<Scanner>,
}

impl Digests {
    pub(super) const fn new(state: Rc<CoreState>, scanner: Rc<Scanner>) -> Self {
        Self { state, scanner }
    }

    /// This core's part of the node's series.
    #[must_use]
    pub fn part(&self) -> ShardRange {
        ShardRange::of_core(self.state.core, self.state.shared.shards.core_count)
    }

    /// This core's state file for `subject`.
    #[must_use]
    pub fn state_file(&self, subject: &str) -> StateFile {
        StateFile::new(&self.state.shared.data_dir, subject, self.part())
    }

    /// The per-shard digests of a range. Those of a closed block are cached.
    pub async fn by_shard(&self, range: &DigestRange) -> Result<ShardDigests, FetchError> {
        if !self.is_closed_block(range.period) {
            return self.compute(range).await;
        }
        let part = if range.part == self.part() { ShardRange::ALL } else { range.part };
        let key = DigestKey { block: range.period, shard_count: range.shards.of(), part };
        let cell = self.state.digests.borrow_mut().cell(key);
        let all = match cell.get() {
            Some(all) => all,
            None => {
                // Cover all shards, because each peer has different ones in common with this node.
                let shards = Arc::new(ShardSet::all(key.shard_count));
                let all = self.compute(&DigestRange { shards, ..range.clone() }).await?;
                cell.get_or_init(|| all)
            }
        };
        Ok(all.iter().filter(|(shard, _)| range.shards.contains(*shard)).copied().collect())
    }

    /// Computes the per-shard digests of a range from its samples, bypassing the cache.
    pub async fn compute(&self, range: &DigestRange) -> Result<ShardDigests, FetchError> {
        let count = range.shards.of().max(1);
        let sums = self.scan(range, |sums: &mut BTreeMap<u32, SampleDigest>, series| {
            *sums.entry(series.hash % count).or_default() += series.sum();
            Ok(())
        });
        Ok(sums.await?.into_iter().collect())
    }

    /// Whether a period is exactly one block that has ended and of which nothing has expired.
    fn is_closed_block(&self, period: Period) -> bool {
        let Period { namespace, first_ns, last_ns } = period;
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return false };
        let has_file = || {
            let mut files = store.volumes().all();
            files.any(|name| (name.start_ns, name.last_ns) == (first_ns, last_ns))
        };
        last_ns < time::wall_ns()
            && first_ns >= self.state.kept_from(namespace)
            && (store.block_bounds(first_ns) == (first_ns, last_ns) || has_file())
    }

    /// Drops the digests of earlier runs, also on disk, after a loss of unknown samples.
    pub async fn clear(&self) -> Result<(), SaveError> {
        self.state.digests.borrow_mut().is_restored = true;
        let has_restored = std::mem::take(&mut self.state.digests.borrow_mut().has_restored);
        self.state.digests.borrow_mut().forget(|_| has_restored);
        self.save().await
    }

    /// A hash of the names of a block's files, and of the tombstones that concern them.
    fn signature(&self, block: Period) -> u32 {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(block.namespace) else { return 0 };
        let volumes = store.volumes();
        let files = volumes.all().filter(|name| name.overlaps(block.first_ns, block.last_ns));
        let each = files.map(|name| {
            let tombstones = volumes.tombstones().each().iter().filter(|one| one.concerns(name));
            let last = tombstones.map(|one| one.number).max().unwrap_or_default();
            murmur3_32(last as u32, name.file_name().as_bytes())
        });
        each.fold(0, u32::wrapping_add)
    }

    /// Writes the cached digests to disk if they have changed. After an error, outdated ones may
    /// still be there.
    pub async fn save(&self) -> Result<(), SaveError> {
        self.state.digests.borrow_mut().forget(|block| !self.is_closed_block(block));
        let saved = |(key, sums): (DigestKey, &ShardDigests)| SavedDigests {
            key,
            signature: self.signature(key.block),
            sums: sums.clone(),
        };
        let all: Vec<SavedDigests> = self.state.digests.borrow().iter().map(saved).collect();
        let mut bytes = Vec::new();
        all.write(&mut bytes);
        let hash = Some(murmur3_32(0, &bytes));
        if self.state.digests.borrow().saved == hash {
            return Ok(());
        }
        // The digests may cover samples that are not durable yet.
        self.state.synced().await?;
        self.state_file("sums").write(&all).await?;
        self.state.digests.borrow_mut().saved = hash;
        Ok(())
    }

    /// Loads the saved digests of blocks whose files are unchanged and that have no samples in
    /// memory.
    pub async fn restore(&self) {
        let all: Vec<SavedDigests> = self.state_file("sums").read().await.unwrap_or_default();
        let mut cache = self.state.digests.borrow_mut();
        if std::mem::replace(&mut cache.is_restored, true) {
            return;
        }
        let in_memory = self.state.blocks_in_memory();
        for SavedDigests { key, signature, sums } in all {
            if !key.block.touches(&in_memory) && signature == self.signature(key.block) {
                cache.cell(key).get_or_init(|| sums);
                cache.has_restored = true;
            }
        }
    }
}
