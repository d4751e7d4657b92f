//! Offers block files to another node, and reads them for it.
//!
//! An offer holds open descriptors, so compaction and retention may remove its files meanwhile. It
//! ends when all its bytes were read, or when nobody reads any more.

use super::{TransferError, Transfers, key_of, touching};
use crate::replica::Period;
use crate::replica::files::{FileDigests, FileGroup, FileOffer, PIECE_BYTES_MAX};
use m3_io::file::File;
use m3_io::{boxed, spawn, time};
use m3_metric::ShardSet;
use m3_shard::block::{BlockError, BlockName, FinishedFile};
use m3_shard::compact::{self, CopyTarget};
use m3_shard::volumes::{VolumeFile, VolumeList};
use m3_shard::{NamespaceStore, ShardRange};
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The most offers of a core.
const OFFERS_MAX: usize = 64;
/// The most files of an offer. More are merged into one.
const FILES_MAX: usize = 16;
/// An offer ends if it was not read in one such interval.
const IDLE_MAX: Duration = Duration::from_secs(60);

pub(super) struct OpenOffer {
    files: Vec<(FinishedFile, File)>,
    unread_bytes: Cell<u64>,
}

/// The files of a group at one moment.
struct Sources {
    dir: Rc<Path>,
    files: Vec<Rc<VolumeFile>>,
    list: VolumeList,
    /// Whether a tombstone that only this node has concerns one of them.
    has_local_tombstones: bool,
    digests: Option<FileDigests>,
}

fn hash_of(name: &BlockName) -> u64 {
    twox_hash::XxHash64::oneshot(0, name.file_name().as_bytes())
}

impl Transfers {
    /// The local files of the core, also the hidden ones, the newest block first.
    #[must_use]
    pub fn groups(&self) -> Vec<FileGroup> {
        let mut groups = BTreeMap::new();
        for store in self.state.store.borrow().namespaces() {
            for file in store.volumes().local() {
                let BlockName { start_ns: first_ns, last_ns, part, .. } = file.name;
                let block = Period { namespace: store.id(), first_ns, last_ns };
                let group = groups.entry((Reverse(last_ns), block, part)).or_insert_with(|| {
                    let is_flushed = !self.has_unflushed(store, block);
                    FileGroup { block, part, bytes: 0, signature: 0, is_flushed }
                });
                group.bytes += file.bytes;
                group.signature = group.signature.wrapping_add(hash_of(&file.name));
            }
        }

        groups.into_values().collect()
    }

    /// Offers the samples of `wanted` in the files of a group. `None` if the group is gone, or if
    /// these shards have to be copied out of it and the disk has no space for that.
    #[boxed]
    pub async fn offer(
        &self,
        block: Period,
        part: ShardRange,
        wanted: &ShardSet,
    ) -> Result<Option<FileOffer>, TransferError> {
        if self.offers.borrow().len() >= OFFERS_MAX {
            return Err(TransferError::TooManyOffers { max: OFFERS_MAX });
        }

        let offered = match self.offer_unchanged(block, part, wanted).await {
            Ok(None) => self.offer_copy(block, part, wanted).await,
            offered => offered,
        };
        if offered.as_ref().is_err_and(BlockError::is_corruption) {
            self.files.quarantine(block.namespace).await;
            return Ok(None);
        }

        Ok(offered?)
    }

    /// `None` if the files have more than is wanted.
    async fn offer_unchanged(
        &self,
        block: Period,
        part: ShardRange,
        wanted: &ShardSet,
    ) -> Result<Option<FileOffer>, BlockError> {
        let Some(sources) = self.sources(block, part, wanted) else { return Ok(None) };
        if sources.has_local_tombstones || sources.files.len() > FILES_MAX {
            return Ok(None);
        }

        let mut open = Vec::new();
        for file in &sources.files {
            if !wanted.is_all() {
                let was_open = file.opened().is_some();
                let read = file.open().await?;
                if !read.is_mostly_within(wanted, self.state.shared.shards).await {
                    return Ok(None);
                }
                if !was_open {
                    file.close();
                }
            }

            let named = FinishedFile { name: file.name, bytes: file.bytes };
            match File::open_read(file.path()).await.map_err(BlockError::Io) {
                Ok(descriptor) => open.push((named, descriptor)),
                // A copy finds out whether another core has quarantined it.
                Err(error) if error.is_gone() => return Ok(None),
                Err(error) => return Err(error),
            }
        }

        Ok(Some(self.hold(open, sources)))
    }

    async fn offer_copy(
        &self,
        block: Period,
        part: ShardRange,
        wanted: &ShardSet,
    ) -> Result<Option<FileOffer>, BlockError> {
        let _turn = self.compactor.lock.acquire(1).await;
        let Some(mut sources) = self.sources(block, part, wanted) else { return Ok(None) };
        let Sources { dir, files, list, digests, .. } = &mut sources;
        if !self.compactor.has_space(dir, files).await {
            return Ok(None);
        }

        if let Some(digests) = digests {
            digests.by_shard.retain(|(shard, _)| wanted.contains(*shard));
        }

        // Another core may number files of `part`.
        let part = self.own_part();
        let volume = self.flusher.next_volume();
        let name = BlockName { part, volume, ..files[0].name };
        let target =
            CopyTarget { dir, namespace: block.namespace, name, parts: &[ShardRange::ALL] };
        let helper = &self.compactor.helper;
        let shards = self.state.shared.shards;
        let copy = compact::export(helper, shards, (target, wanted), list, files).await?;
        Ok(Some(self.hold(copy.into_iter().collect(), sources)))
    }

    fn sources(&self, block: Period, part: ShardRange, wanted: &ShardSet) -> Option<Sources> {
        let store = self.state.store.borrow();
        let store = store.namespace(block.namespace)?;
        let volumes = store.volumes();
        let is_in_group = |name: &BlockName| {
            (name.start_ns, name.last_ns, name.part) == (block.first_ns, block.last_ns, part)
        };
        let files: Vec<_> =
            volumes.local().filter(|file| is_in_group(&file.name)).cloned().collect();
        let has_local_tombstones =
            files.iter().any(|file| volumes.has_local_tombstone(&file.name, file.purged().get()));
        let is_all = part == self.own_part() && touching(store, block).all(is_in_group);

        (!files.is_empty()).then(|| Sources {
            dir: Rc::clone(volumes.dir()),
            files,
            list: volumes.list().without_memory(),
            has_local_tombstones,
            digests: is_all.then(|| self.digests_of_files(store, block, wanted)).flatten(),
        })
    }

    /// The cached digests of a block, if they are those of its files.
    fn digests_of_files(
        &self,
        store: &NamespaceStore,
        block: Period,
        shards: &ShardSet,
    ) -> Option<FileDigests> {
        // Freeing shards deletes their samples before it drops the digests.
        if self.has_unflushed(store, block) || self.flusher.freezing.available() == 0 {
            return None;
        }
        let by_shard = self.state.digests.borrow().of_stored(key_of(block, shards))?.clone();
        let deletions = self.state.deletions(block.namespace, (block.first_ns, block.last_ns));
        Some(FileDigests { by_shard, deletions })
    }

    fn hold(&self, open: Vec<(FinishedFile, File)>, sources: Sources) -> FileOffer {
        let id = self.last_offer.get() + 1;
        self.last_offer.set(id);

        let files: Vec<_> = open.iter().map(|(file, _)| *file).collect();
        let mut unread = files.iter().map(|file| file.bytes).sum();

        if unread > 0 {
            let offer = OpenOffer { files: open, unread_bytes: Cell::new(unread) };
            let offers = Rc::clone(&self.offers);
            offers.borrow_mut().insert(id, Rc::new(offer));

            spawn(async move {
                loop {
                    time::sleep(IDLE_MAX).await;
                    let left = offers.borrow().get(&id).map(|offer| offer.unread_bytes.get());
                    let Some(left) = left.filter(|left| *left < unread) else { break };
                    unread = left;
                }
                let idle = offers.borrow_mut().remove(&id);
                close(idle).await;
            });
        }

        let hashes = sources.files.iter().map(|file| hash_of(&file.name));
        let signature = hashes.fold(0, u64::wrapping_add);
        FileOffer { id, files, signature, digests: sources.digests }
    }

    /// Reads `len` bytes of file number `file` of an offer. Each byte is read once.
    #[boxed]
    pub async fn read(
        &self,
        id: u64,
        file: usize,
        (offset, len): (u64, u64),
    ) -> Result<Vec<u8>, TransferError> {
        let offer = self.offers.borrow().get(&id).cloned();
        let offer = offer.ok_or(TransferError::NoSuchPiece)?;
        let fits = |(named, _): &&(FinishedFile, File)| {
            len <= PIECE_BYTES_MAX && len <= named.bytes.saturating_sub(offset)
        };
        let (_, open) = offer.files.get(file).filter(fits).ok_or(TransferError::NoSuchPiece)?;
        let (read, bytes) = open.read_exact_at(Vec::new(), len as usize, offset).await;
        read.map_err(BlockError::Io)?;
        offer.unread_bytes.update(|unread| unread.saturating_sub(len));
        if offer.unread_bytes.get() == 0 {
            self.offers.borrow_mut().remove(&id);
            close(Some(offer)).await;
        }
        Ok(bytes)
    }
}

/// Closing a file that has no name frees its space, which would block the core in a drop.
async fn close(offer: Option<Rc<OpenOffer>>) {
    let Some(offer) = offer.and_then(Rc::into_inner) else { return };
    for (_, file) in offer.files {
        let _ = file.close().await;
    }
}
