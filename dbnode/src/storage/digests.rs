//! Per-shard digests of a core's samples, which replicas compare ([`crate::replica`]).
//!
//! They leave out what is in the bucket: replicas share those objects instead of comparing them.

use super::budget::ObjectUse;
use super::find::Scanner;
use super::state::CoreState;
use crate::error::{FetchError, SaveError};
use crate::replica::cache::DigestKey;
use crate::replica::state_file::StateFile;
use crate::replica::{DigestRange, Period, SampleDigest, ShardDigests};
use m3_index::Matchers;
use m3_io::{Semaphore, boxed, time, yield_now};
use m3_metric::ShardSet;
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::{Wire, record};
use m3_shard::ShardRange;
use m3_shard::volumes::VolumeFile;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The digests of a block, as saved on disk.
struct SavedDigests {
    key: DigestKey,
    /// Combines [`Digests::signature`] and [`Digests::hidden_signature`].
    signature: u32,
    sums: ShardDigests,
}

record!(SavedDigests { key, signature, sums });

/// Computes the digests by which replicas compare their samples, and finds what differs.
pub struct Digests {
    pub(super) state: Rc<CoreState>,
    pub(super) scanner: Rc<Scanner>,
    /// Admits one write of the state file at a time.
    saving: Semaphore,
}

impl Digests {
    pub(super) fn new(state: Rc<CoreState>, scanner: Rc<Scanner>) -> Self {
        Self { state, scanner, saving: Semaphore::new(1) }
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
    #[boxed]
    pub async fn by_shard(&self, range: &DigestRange) -> Result<ShardDigests, FetchError> {
        let hidden = self.hidden_signature(range.period);
        if !self.is_closed_block(range.period) || range.with_hidden && hidden != 0 {
            return self.compute(range, ObjectUse::Skipped).await;
        }
        self.state.digests.borrow_mut().set_hidden(range.period, hidden);

        let part = if range.part == self.part() { ShardRange::ALL } else { range.part };
        let key = DigestKey { block: range.period, shard_count: range.shards.of(), part };
        let cell = self.state.digests.borrow_mut().cell(key);
        let all = match cell.get() {
            Some(all) => all,
            None => {
                // Cover all shards, because each peer has different ones in common with this node.
                let shards = Arc::new(ShardSet::all(key.shard_count));
                let all = self
                    .compute(&DigestRange { shards, ..range.clone() }, ObjectUse::Skipped)
                    .await?;
                let hidden = self.hidden_signature(range.period);
                self.state.digests.borrow_mut().set_hidden(range.period, hidden);
                cell.get_or_init(|| all)
            }
        };
        Ok(all.iter().filter(|(shard, _)| range.shards.contains(*shard)).copied().collect())
    }

    /// The per-shard digests of all samples in a range, those in the bucket too.
    #[boxed]
    pub async fn of_everything(&self, range: &DigestRange) -> Result<ShardDigests, FetchError> {
        self.compute(range, ObjectUse::Required).await
    }

    /// Computes the per-shard digests of a range from its samples, bypassing the cache.
    async fn compute(
        &self,
        range: &DigestRange,
        objects: ObjectUse<'_>,
    ) -> Result<ShardDigests, FetchError> {
        let count = range.shards.of().max(1);
        let sums = self.scan(range, objects, |sums: &mut BTreeMap<u32, SampleDigest>, series| {
            *sums.entry(series.hash % count).or_default() += series.sum();
            Ok(())
        });
        Ok(sums.await?.into_iter().collect())
    }

    /// Identifies what retention rules hide of a block; zero if nothing.
    fn hidden_signature(&self, block: Period) -> u32 {
        let cutoffs = self.state.cutoffs_by_blocks(block);
        cutoffs.map_or(0, |cutoffs| cutoffs.signature((block.first_ns, block.last_ns)))
    }

    /// Whether a period is exactly one block that has ended and of which nothing has expired.
    fn is_closed_block(&self, period: Period) -> bool {
        let Period { namespace, first_ns, last_ns } = period;
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return false };
        let has_file = || {
            let mut files = store.volumes().local().map(|file| file.name);
            files.any(|name| (name.start_ns, name.last_ns) == (first_ns, last_ns))
        };
        last_ns < time::wall_ns()
            && first_ns >= self.state.kept_from(namespace)
            && (store.block_bounds(first_ns) == (first_ns, last_ns) || has_file())
    }

    /// Drops the digests of earlier runs, also on disk, after a loss of unknown samples.
    #[boxed]
    pub async fn clear(&self) -> Result<(), SaveError> {
        self.state.digests.borrow_mut().is_restored = true;
        let has_restored = std::mem::take(&mut self.state.digests.borrow_mut().has_restored);
        self.state.digests.borrow_mut().forget(|_| has_restored);
        self.save().await
    }

    /// Starts a deletion in `range`. Returns the files from before its tombstone, since compaction
    /// may remove the deleted samples from later ones.
    pub(super) fn begin_deletion(&self, range: Period) -> Vec<Rc<VolumeFile>> {
        self.state.digests.borrow_mut().deleting = Some(range);
        self.files_in(range)
    }

    fn files_in(&self, range: Period) -> Vec<Rc<VolumeFile>> {
        let store = self.state.store.borrow();
        let files =
            store.namespace(range.namespace).into_iter().flat_map(|of| of.volumes().local());
        files.filter(|file| file.name.overlaps(range.first_ns, range.last_ns)).cloned().collect()
    }

    /// Ends a deletion: drops the digests of blocks in whose files the selectors match samples.
    /// `before` is what [`Self::begin_deletion`] has returned.
    pub(super) async fn end_deletion(
        &self,
        range: Period,
        selectors: &[Matchers],
        before: Vec<Rc<VolumeFile>>,
    ) {
        let mut files = self.files_in(range);
        files.retain(|file| before.iter().all(|old| old.name != file.name));
        for file in before.into_iter().chain(files) {
            let block =
                Period { first_ns: file.name.start_ns, last_ns: file.name.last_ns, ..range };
            let is_cached = self.state.digests.borrow().has_any(block);
            if is_cached && may_match(&file, selectors, range).await {
                self.state.digests.borrow_mut().forget(|cached| cached.touches(&[block]));
            }
        }
        self.state.digests.borrow_mut().deleting = None;

        // The tombstone has changed the signatures of the blocks that keep their digests.
        let is_in_use = self.state.digests.borrow().is_restored;
        if is_in_use && let Err(error) = self.save().await {
            tracing::debug!(%error, "the next start reads blocks again to compare them");
        }
    }

    /// A hash of the names of a block's files, and of the tombstones that concern them.
    fn signature(&self, block: Period) -> u32 {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(block.namespace) else { return 0 };
        let volumes = store.volumes();
        let files = volumes.local().map(|file| &file.name);
        let files = files.filter(|name| name.overlaps(block.first_ns, block.last_ns));
        let each = files.map(|name| {
            let tombstones = volumes.tombstones().each().iter().filter(|one| one.concerns(name));
            let last = tombstones.map(|one| one.number).max().unwrap_or_default();
            murmur3_32(last as u32, name.file_name().as_bytes())
        });
        each.fold(0, u32::wrapping_add)
    }

    /// Writes the cached digests to disk if they have changed. After an error, outdated ones may
    /// still be there.
    #[boxed]
    pub async fn save(&self) -> Result<(), SaveError> {
        let _turn = self.saving.acquire(1).await;
        self.state.digests.borrow_mut().forget(|block| !self.is_closed_block(block));

        let saved = |(key, sums): (DigestKey, &ShardDigests)| SavedDigests {
            key,
            signature: self.signature(key.block) ^ self.state.digests.borrow().hidden(key.block),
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
    #[boxed]
    pub async fn restore(&self) {
        let all: Vec<SavedDigests> = self.state_file("sums").read().await.unwrap_or_default();
        let mut cache = self.state.digests.borrow_mut();
        if std::mem::replace(&mut cache.is_restored, true) {
            return;
        }

        let in_memory = self.state.blocks_in_memory();
        for SavedDigests { key, signature, sums } in all {
            let hidden = self.hidden_signature(key.block);
            if !key.block.touches(&in_memory) && signature == self.signature(key.block) ^ hidden {
                cache.set_hidden(key.block, hidden);
                cache.cell(key).get_or_init(|| sums);
                cache.has_restored = true;
            }
        }
    }
}

/// Whether a series that matches has samples in `range` of a file. Reads only its labels, and is
/// true if that fails.
async fn may_match(volume: &VolumeFile, selectors: &[Matchers], range: Period) -> bool {
    let was_open = volume.opened().is_some();
    let Ok(file) = volume.open().await else { return true };
    if !was_open {
        // The labels of all files might not fit in memory.
        volume.close();
    }

    let overlaps = |(first_ns, last_ns)| first_ns <= range.last_ns && last_ns >= range.first_ns;
    for matchers in selectors {
        if file.labels().search(matchers).iter().any(|row| file.bounds(row.0).is_none_or(overlaps))
        {
            return true;
        }
        yield_now().await;
    }
    false
}
