//! Stores the block files of another node, and remembers what came from where.
//!
//! The core that keeps files of their shard range writes and registers them. Then every core that
//! has shards of the range installs them, the keeper last: it may rewrite or remove what it lists.

use super::{TransferError, Transfers, key_of, span, touching};
use crate::replica::files::{FileDigests, FileGroup, FileOffer};
use crate::replica::{Period, ShardDigests};
use m3_io::file;
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::NamespaceStore;
use m3_shard::block::{self, BlockName, FinishedFile, StoredFiles};
use m3_shard::register::RegisterChange;
use m3_shard::volumes::Receipt;
use std::sync::Arc;

/// Files of another node that are on this node's disk, and that no core reads yet.
#[derive(Debug)]
pub struct ReceivedFiles {
    pub block: Period,
    pub stored: StoredFiles,
    receipt: Receipt,
    digests: Option<FileDigests>,
}

impl Transfers {
    /// Those of `shards` that the core has not received in the range of a group, from whichever
    /// node. `source` is the incarnation of the node that has the group.
    #[must_use]
    pub fn not_received(&self, source: u64, group: &FileGroup, shards: &ShardSet) -> ShardSet {
        let store = self.state.store.borrow();
        let store = store.namespace(group.block.namespace);
        let receipts = store.map_or(&[][..], |store| store.volumes().receipts(span(group.block)));

        // The groups of one node have different samples, also if their ranges overlap.
        let counts = |receipt: &&Receipt| {
            receipt.part == group.part
                || (receipt.source != source && receipt.part.overlaps(group.part))
        };
        let has = |shard| receipts.iter().filter(counts).any(|one| one.shards.contains(shard));
        let mut lacking = ShardSet::new(shards.of());
        shards.iter().filter(|shard| !has(*shard)).for_each(|shard| lacking.insert(shard));
        lacking
    }

    /// Whether the core had samples of a block before it received files of it.
    #[must_use]
    pub fn had_samples(&self, block: Period) -> bool {
        self.state.store.borrow().namespace(block.namespace).is_some_and(|store| {
            let first = store.volumes().receipts(span(block)).first();
            !first.map_or_else(|| self.is_empty(store, block), |first| first.was_empty)
        })
    }

    /// Whether the core has received files from this incarnation of a node.
    #[must_use]
    pub fn has_received_from(&self, source: u64) -> bool {
        self.state.store.borrow().namespaces().any(|store| store.volumes().has_receipts_of(source))
    }

    /// Whether the core has all samples of `shards` that are in the files of a group.
    #[must_use]
    pub fn has_received(&self, source: u64, group: &FileGroup, shards: &ShardSet) -> bool {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(group.block.namespace) else { return false };
        let is_of_group = |one: &&Receipt| {
            (one.source, one.part, one.signature, one.shards.of())
                == (source, group.part, group.signature, shards.of())
        };
        let receipts = || store.volumes().receipts(span(group.block)).iter().filter(is_of_group);
        shards.iter().all(|shard| receipts().any(|one| one.shards.contains(shard)))
    }

    fn is_empty(&self, store: &NamespaceStore, block: Period) -> bool {
        touching(store, block).next().is_none() && !self.has_unflushed(store, block)
    }

    /// Durably stores the files that `source` has offered for `shards` of a group. `next` returns
    /// their pieces in order. `None` if the namespace was deleted meanwhile.
    ///
    /// # Errors
    /// No file is left.
    pub async fn receive(
        &self,
        (source, group, shards): (u64, &FileGroup, Arc<ShardSet>),
        offer: FileOffer,
        mut next: impl AsyncFnMut() -> Result<Vec<u8>, TransferError>,
    ) -> Result<Option<ReceivedFiles>, TransferError> {
        let FileGroup { block, part, .. } = *group;
        let Period { namespace, first_ns: start_ns, last_ns } = block;
        let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
        let rename = |from: &FinishedFile| {
            (*from, BlockName { start_ns, last_ns, part, volume: self.flusher.next_volume() })
        };
        let files: Vec<_> = offer.files.iter().map(rename).collect();
        let mut left = offer.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);

        // Before each piece, since the other cores fill the same disk.
        let next = async || -> Result<Vec<u8>, TransferError> {
            self.check_space(left).await?;
            let piece = next().await?;
            left = left.saturating_sub(piece.len() as u64);
            Ok(piece)
        };
        let stored = block::receive(&dir, namespace, &files, next).await?;

        if self.state.store.borrow().namespace(namespace).is_none() {
            for FinishedFile { name, .. } in &stored.files {
                // What is left is removed by the next startup.
                let _ = file::remove(dir.join(name.file_name())).await;
            }
            return Ok(None);
        }

        // Listed as made of themselves: no commit log and no other file has their samples.
        let new: Vec<_> = stored.files.iter().map(|file| (namespace, file.name)).collect();
        self.files.register.note(RegisterChange { gone: new.clone(), new, logs: Vec::new() }).await;
        let receipt =
            Receipt { source, part, signature: offer.signature, shards, was_empty: false };
        Ok(Some(ReceivedFiles { block, stored, receipt, digests: offer.digests }))
    }

    async fn check_space(&self, bytes: u64) -> Result<(), TransferError> {
        let needed = bytes.saturating_add(self.compactor.reserve_bytes());
        match file::disk_space(&self.state.log.options().dir).await {
            Ok(space) if space.available < needed => {
                Err(TransferError::NoSpace { needed, available: space.available })
            }
            _ => Ok(()),
        }
    }

    /// Has this core's reads use received files.
    pub fn install(&self, received: &ReceivedFiles) {
        let ReceivedFiles { block, stored, receipt, .. } = received;
        let digests = self.digests_with(received);

        let is_freed = {
            let mut store = self.state.store.borrow_mut();
            let Some(store) = store.namespace_mut(block.namespace) else { return };
            let receipt = Receipt { was_empty: self.is_empty(store, *block), ..receipt.clone() };

            // A transfer may outlast the move that it was for.
            let is_freed =
                stored.files.iter().any(|file| store.volumes().has_local_tombstone(&file.name, 0));
            if !is_freed {
                store.volumes_mut().add_receipt(span(*block), receipt);
            }
            if stored.files.is_empty() {
                return;
            }

            store.extent().add(block.first_ns, block.last_ns);
            store.volumes_mut().found(stored.files.clone());
            is_freed
        };

        self.note_received(block.namespace, stored.last_ns);
        let mut cache = self.state.digests.borrow_mut();
        cache.forget(|cached| cached.touches(&[*block]));
        if let Some(digests) = digests.filter(|_| !is_freed) {
            cache.cell(key_of(*block, &receipt.shards)).get_or_init(|| digests);
        }
    }

    /// Takes note that files have brought samples up to `last_ns`, which memory never had.
    pub(in crate::storage) fn note_received(&self, namespace: NamespaceId, last_ns: i64) {
        if self.state.catalog().downsampling.is_made_of(namespace) {
            self.windows.with_downsampler(|downsampler| downsampler.doubt_until(last_ns));
        }

        let last_ns = last_ns.min(self.state.now_ns());
        self.received_until_ns.update(|until_ns| until_ns.max(last_ns));
        self.state.note_change();
    }

    /// The digests that the block has once the files are installed, if they follow from the known
    /// ones: both nodes hide the same samples, and no shard has samples both here and in the files.
    fn digests_with(&self, received: &ReceivedFiles) -> Option<ShardDigests> {
        let ReceivedFiles { block, receipt, digests, .. } = received;
        let FileDigests { by_shard, deletions } = digests.as_ref()?;
        let own = self.state.deletions(block.namespace, span(*block));
        let hide_the_same =
            own.len() == deletions.len() && own.iter().all(|one| deletions.contains(one));
        let is_kept = block.first_ns >= self.state.kept_from(block.namespace);
        if receipt.part != self.own_part() || !hide_the_same || !is_kept {
            return None;
        }

        let mut all = by_shard.clone();
        if !self.is_empty(self.state.store.borrow().namespace(block.namespace)?, *block) {
            all.extend(self.state.digests.borrow().of_stored(key_of(*block, &receipt.shards))?);
        }
        all.sort_unstable_by_key(|(shard, _)| *shard);
        all.is_sorted_by(|a, b| a.0 < b.0).then_some(all)
    }
}
