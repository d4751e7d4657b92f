//! The core's set of block files: which blocks exist, which files are corrupt, and file removal.

use super::state::CoreState;
use crate::replica::{BlockList, Period};
use m3_io::{Permit, Semaphore, boxed, file};
use m3_metric::NamespaceId;
use m3_shard::block::{self, BlockName, FinishedFile};
use m3_shard::register::{RegisterChange, RegisterFile, missing};
use m3_shard::volumes::VolumeFile;
use std::cell::Cell;
use std::cmp::Reverse;
use std::io::{self, ErrorKind};
use std::rc::Rc;

/// A block file that was quarantined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorruptFile {
    pub namespace: NamespaceId,
    pub name: BlockName,
}

impl CorruptFile {
    #[must_use]
    pub const fn block(&self) -> Period {
        block_of(self.namespace, &self.name)
    }
}

const fn block_of(namespace: NamespaceId, name: &BlockName) -> Period {
    Period { namespace, first_ns: name.start_ns, last_ns: name.last_ns }
}

/// A core's block files as a set: registers, quarantines and removes them.
pub struct BlockFiles {
    state: Rc<CoreState>,
    /// The durable list of the files that the next startup must find, to detect missing files.
    pub(super) register: RegisterFile,
    /// Held while a file that startup would read is renamed or removed, and during a snapshot.
    removing: Semaphore,
    /// How many corrupt files this core has stopped reading, whichever core found them.
    excluded: Cell<u64>,
    /// How many block files this core has quarantined since startup.
    pub corrupt_files: Cell<u64>,
}

impl BlockFiles {
    pub(super) fn new(state: Rc<CoreState>, register: RegisterFile) -> Self {
        let files = Self {
            state,
            register,
            removing: Semaphore::new(1),
            excluded: Cell::new(0),
            corrupt_files: Cell::new(0),
        };
        files.publish_corrupt();
        files
    }

    /// Lists the blocks that the core has in memory or in local files. Objects in the bucket are
    /// not listed. `with_hidden` includes the blocks that are kept only for the grace period:
    /// expired blocks, and those of deleted namespaces.
    ///
    /// A file that several blocks were merged into is one entry, or with `divides_periods` one
    /// entry for each of its blocks. Replicas need the latter to compare digests, since they merge
    /// at different times.
    #[must_use]
    pub fn blocks(&self, with_hidden: bool, divides_periods: bool) -> BlockList {
        let mut held = self.state.blocks_in_memory();
        for store in self.state.store.borrow().namespaces() {
            for whole in store.volumes().local().map(|file| block_of(store.id(), &file.name)) {
                match divides_periods {
                    true => held.extend(self.state.blocks_of(whole)),
                    false => held.push(whole),
                }
            }
        }
        held.retain(|block| with_hidden || self.serves(*block));
        held.sort_unstable_by_key(|block| (Reverse(block.last_ns), *block));
        held.dedup();
        BlockList { held, corrupt: self.corrupt().iter().map(CorruptFile::block).collect() }
    }

    fn serves(&self, block: Period) -> bool {
        !self.state.catalog.borrow().is_deleted(block.namespace)
            && block.last_ns >= self.state.kept_from(block.namespace)
    }

    /// The corrupt files, whose samples are missing from query results. Those of expired blocks
    /// that are still on disk count too, since these blocks may become visible again.
    #[must_use]
    pub fn corrupt(&self) -> Vec<CorruptFile> {
        let store = self.state.store.borrow();
        let all = store.namespaces().flat_map(|store| {
            let names = store.volumes().corrupt().iter();
            names.map(|name| CorruptFile { namespace: store.id(), name: *name })
        });
        all.collect()
    }

    /// Tells the other cores how many corrupt files this one has.
    pub fn publish_corrupt(&self) {
        self.state.shared.corrupt_files.set(self.state.core, self.corrupt().len() as u64);
    }

    /// Whether no core of the node has a corrupt file. Reads shared counters, and wakes no core.
    #[must_use]
    pub fn is_node_intact(&self) -> bool {
        self.state.shared.corrupt_files.all().all(|count| count == 0)
    }

    /// Stops reading a file that some core has quarantined. Files from a run with a different core
    /// count are read by several cores.
    pub fn exclude_corrupt(&self, file: CorruptFile) {
        if let Some(store) = self.state.store.borrow_mut().namespace_mut(file.namespace)
            && store.volumes_mut().exclude_corrupt(&file.name)
        {
            self.excluded.update(|count| count + 1);
        }
        self.publish_corrupt();
        self.state.digests.borrow_mut().forget(|block| block.touches(&[file.block()]));
    }

    /// How many corrupt files this core has stopped reading. Several reads may fail on the same
    /// file, and only the first quarantines it. So a failed read is worth a retry whenever this
    /// count has grown since the read began.
    pub(super) const fn excluded(&self) -> u64 {
        self.excluded.get()
    }

    /// Removes a corrupt file after its samples were restored from peers or the bucket.
    #[boxed]
    pub async fn remove_repaired(&self, CorruptFile { namespace, name }: CorruptFile) {
        if self.state.store.borrow().keeps(&name) {
            let _no_snapshot = self.hold_snapshots().await;
            let change =
                RegisterChange { gone: vec![(namespace, name)], ..RegisterChange::default() };
            self.register.note(change).await;
            let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
            if let Err(error) = file::remove(dir.join(name.corrupt_name())).await {
                tracing::warn!(%error, "cannot remove a corrupt block file; the next startup repairs the block again");
            }
        }

        if let Some(store) = self.state.store.borrow_mut().namespace_mut(namespace) {
            store.volumes_mut().forget_corrupt(&name);
        }
        self.state.note_change();
    }

    /// Quarantines the files in which corruption was found, so that the rest can be served. The
    /// files are renamed and kept for inspection.
    pub(super) async fn quarantine(&self, namespace: NamespaceId) {
        let _no_snapshot = self.hold_snapshots().await;
        let corrupt = {
            let mut store = self.state.store.borrow_mut();
            let store = store.namespace_mut(namespace);
            store.map_or_else(Vec::new, |store| store.volumes_mut().unlist_corrupt())
        };
        self.excluded.update(|count| count + corrupt.len() as u64);
        self.publish_corrupt();

        let blocks: Vec<_> = corrupt.iter().map(|file| block_of(namespace, &file.name)).collect();
        self.state.digests.borrow_mut().forget(|block| block.touches(&blocks));

        for volume in &corrupt {
            match self.quarantine_on_disk(volume).await {
                // Another core has quarantined the file first, and has counted it.
                Ok(false) => continue,
                Err(error) => {
                    tracing::warn!(%error, "cannot quarantine a corrupt block file; the next startup detects it again")
                }
                Ok(true) => {}
            }

            tracing::error!(
                file = %volume.path().with_file_name(volume.name.corrupt_name()).display(),
                "quarantined a corrupt block file; query results lack its samples and carry a \
                 warning"
            );
            self.corrupt_files.set(self.corrupt_files.get() + 1);
        }
    }

    /// Renames a corrupt file to its quarantine name. If the file is missing, creates an empty file
    /// with that name. Returns false if another core has done this or is responsible for it.
    async fn quarantine_on_disk(&self, volume: &VolumeFile) -> io::Result<bool> {
        let (namespace, name) = volume.of_namespace();
        let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
        let is_kept = self.state.store.borrow().keeps(&name);

        match file::rename(volume.path(), dir.join(name.corrupt_name())).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Err(_) if is_kept => missing::mark(&dir, &name).await,
            Err(_) => Ok(false),
        }
    }

    /// Marks a file as corrupt because it is missing from the disk, so that the next quarantine
    /// handles it. A file that this core has removed on purpose is not affected: it was taken off
    /// the list of files first, and the quarantine looks only at listed files.
    pub(super) fn note_missing(&self, volume: &VolumeFile) {
        // The files of a deleted namespace are expected to vanish: core 0 removes them.
        if !self.state.catalog().is_deleted(volume.of_namespace().0) {
            volume.health().set_corrupt();
        }
    }

    /// Removes files that nobody reads any more; `by` is the file that they were compacted into. A
    /// file that cannot be removed is harmless and is found again at the next startup.
    pub(super) async fn remove_files(&self, files: &[Rc<VolumeFile>], by: Option<FinishedFile>) {
        debug_assert!(
            by.is_none_or(|by| files.iter().all(|file| file.name != by.name)),
            "a compaction's output has the name of none of its inputs"
        );

        let gone: Vec<_> = files.iter().map(|file| file.of_namespace()).collect();
        let Some((namespace, _)) = gone.first().copied() else { return };
        let new = by.map(|by| (namespace, by.name)).into_iter().collect();
        self.register.note(RegisterChange { gone, new, logs: Vec::new() }).await;

        let _no_snapshot = self.hold_snapshots().await;
        for volume in files {
            let path = volume.path();
            match file::remove(&path).await {
                Ok(()) => tracing::debug!(file = %path.display(), "removed a block file"),
                Err(error) => tracing::warn!(%error, "a block file cannot be removed"),
            }
        }
    }

    /// Waits for a snapshot in progress, and blocks new ones until the permit is dropped. Required
    /// before removing a file that startup would read.
    #[boxed]
    pub async fn hold_snapshots(&self) -> Permit {
        self.removing.acquire(1).await
    }
}
