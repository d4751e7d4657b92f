//! Compaction: merges the files of a block into one, in the background.

mod periods;

use super::files::BlockFiles;
use super::flush::FlushManager;
use super::flush::{LATE_NS, QUERIES_EVERY, RETRY_AFTER};
use super::state::CoreState;
use crate::replica::Period;
use m3_index::Postings;
use m3_io::budget::Share;
use m3_io::idle::Helper;
use m3_io::time::Monotonic;
use m3_io::{Semaphore, boxed, file, time};
use m3_metric::{NamespaceId, SeriesOrdinal};
use m3_shard::NamespaceStore;
use m3_shard::block::{BlockError, FinishedFile, Stub, stub};
use m3_shard::compact::{self, MemoryCheck};
use m3_shard::volumes::{VolumeFile, VolumeList, opening_bytes, span_of};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The interval between searches for files to compact, as a multiple of the interval at which the
/// core checks for a flush.
const CHECK_INTERVAL_FACTOR: u32 = 5;
const DEFERRED_FOR: Duration = Duration::from_secs(300);

type RangeNs = (i64, i64);

/// Compacts a core's block files.
pub struct Compactor {
    state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    flusher: Rc<FlushManager>,
    /// The idle-priority thread for work that can wait: compaction, and freeing unused memory.
    pub(super) helper: Helper,
    /// Held while block files are compacted or rewritten.
    pub(super) lock: Semaphore,
    /// The period whose files an upload is reading.
    pub(super) pinned: Cell<Option<Period>>,
    /// The blocks whose compaction was postponed for lack of memory, each with the time of the
    /// attempt.
    deferred: RefCell<Vec<(NamespaceId, RangeNs, Monotonic)>>,
    /// When the disk last lacked the space to merge a period.
    periods_deferred_at: Cell<Option<Monotonic>>,
    /// While set, every block with two or more files is compacted. Set when `retentionSize` would
    /// otherwise have to delete samples.
    pub compacts_all: Cell<bool>,
    /// The size of the running compaction's inputs. They stay on disk beside the output until the
    /// end.
    merging_bytes: Cell<u64>,
}

impl Compactor {
    pub(super) fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        flusher: Rc<FlushManager>,
        helper: Helper,
    ) -> Self {
        Self {
            state,
            files,
            flusher,
            helper,
            lock: Semaphore::new(1),
            pinned: Cell::new(None),
            deferred: RefCell::default(),
            periods_deferred_at: Cell::new(None),
            compacts_all: Cell::new(false),
            merging_bytes: Cell::new(0),
        }
    }

    /// Compacts block files whenever there is work; never returns.
    #[boxed]
    pub async fn run(&self) {
        loop {
            time::tick(self.flusher.check_every() * CHECK_INTERVAL_FACTOR).await;
            for namespace in self.state.namespaces() {
                self.filter_open_files(namespace).await;
                self.purge_expiring_period(namespace).await;
                while self.compact(namespace).await || self.merge_period(namespace).await {}
            }
        }
    }

    /// Adds the series of open block files to this core's Bloom filter, if the filter lacks them.
    /// That is the case for files from before the start, and for files from other nodes.
    #[boxed]
    async fn filter_open_files(&self, namespace: NamespaceId) {
        let next = |store: &mut NamespaceStore| {
            store.is_filtered().then(|| store.volumes().next_to_filter()).flatten()
        };
        while let Some(file) = self.state.with(namespace, next).flatten()
            && let Some(filtered) = file.add_series().await
        {
            self.state.with(namespace, |store| store.volumes().note_filtered(&filtered));
        }
    }

    /// Compacts the files of one block that is due. Returns whether the caller should go on with
    /// the next block: false if none is due, or if the disk is full or failing.
    async fn compact(&self, namespace: NamespaceId) -> bool {
        let _turn = self.lock.acquire(1).await;
        let shards = self.state.shared.shards;
        let (files, dir) = {
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return false };
            let now_ns = time::wall_ns();
            let has_ended = |last_ns: i64| now_ns.saturating_sub(LATE_NS) > last_ns;
            let volumes = store.volumes();
            let usual_max = self.flusher.options.files_per_block_max;
            let files_max = if self.compacts_all.get() { 2 } else { usual_max };
            let pinned = self.excluded_ranges(namespace);
            let Some(files) = volumes.to_merge(shards, files_max, has_ended, &pinned) else {
                return false;
            };
            (files, Rc::clone(volumes.dir()))
        };

        if !self.has_space(&dir, &files).await {
            time::sleep(RETRY_AFTER).await;
            return false;
        }
        self.compact_files(namespace, files).await
    }

    /// Merges `files` into one file. Without enough memory the merge is postponed, and a corrupt
    /// input is quarantined. The caller holds the compaction lock. Returns false if the caller
    /// should not try other files now.
    async fn compact_files(&self, namespace: NamespaceId, files: Vec<Rc<VolumeFile>>) -> bool {
        let excluded = self.files.excluded();
        let block = span_of(&files);
        // The merge waits until no query holds an `Rc` of its inputs. A strong reference here would
        // make it wait forever.
        let inputs = Vec::from_iter(files.iter().map(Rc::downgrade));
        let has_room = self.memory_check();
        let merged = match has_room(opening_bytes(files.iter().map(|file| &**file)).await) {
            true => {
                self.merging_bytes.set(files.iter().map(|file| file.bytes).sum());
                self.merge_within(namespace, files, None, Some(has_room)).await
            }
            false => Err(BlockError::NoMemory),
        };
        self.merging_bytes.set(0);

        match merged {
            Ok(()) => true,
            Err(BlockError::NoMemory) => {
                inputs.iter().filter_map(Weak::upgrade).for_each(|file| file.close());
                tracing::warn!(
                    namespace = namespace.0,
                    retry_after_s = DEFERRED_FOR.as_secs(),
                    "block files are not compacted, since their labels need more memory than is \
                     free: raise memory.limit"
                );
                self.deferred.borrow_mut().push((namespace, block, time::now()));
                true
            }
            Err(error) => {
                tracing::error!(namespace = namespace.0, %error, "compaction failed");
                self.files.quarantine(namespace).await;
                if self.files.excluded() > excluded {
                    return true;
                }
                // Retrying at once does not help with a full or failing disk.
                time::sleep(RETRY_AFTER).await;
                false
            }
        }
    }

    /// An upper bound on the disk space that compacting all blocks would free. It assumes that each
    /// block shrinks to the size of its largest file.
    #[must_use]
    pub fn compactable_bytes(&self) -> u64 {
        let shards = self.state.shared.shards;
        let mut bytes = self.merging_bytes.get();

        for store in self.state.store.borrow().namespaces() {
            let pinned = self.excluded_ranges(store.id());
            for files in store.volumes().due_for_merge(shards, 2, |_| true, &pinned) {
                let sizes = files.iter().map(|file| file.bytes);
                bytes += sizes.clone().sum::<u64>() - sizes.max().unwrap_or(0);
            }
        }
        bytes
    }

    /// The time ranges that must not be compacted now: those that are being uploaded, and those
    /// whose compaction failed for lack of memory within [`DEFERRED_FOR`].
    fn excluded_ranges(&self, namespace: NamespaceId) -> Vec<RangeNs> {
        let mut deferred = self.deferred.borrow_mut();
        deferred.retain(|(_, _, at)| time::now().since(*at) < DEFERRED_FOR);

        let pinned = self.pinned.get().map(|of| (of.namespace, (of.first_ns, of.last_ns)));
        let all = deferred.iter().map(|(of, block, _)| (*of, *block)).chain(pinned);
        all.filter(|(of, _)| *of == namespace).map(|(_, range)| range).collect()
    }

    /// Returns the function by which a compaction reserves the memory that it is about to take.
    /// Each call replaces the previous reservation, and returns false if the memory is not free. A
    /// small amount is granted even at the memory limit.
    fn memory_check(&self) -> MemoryCheck {
        let flusher = Rc::clone(&self.flusher);
        let reservation = RefCell::new(self.state.shared.memory.budget().empty_reservation());

        Box::new(move |bytes| {
            let memory = &flusher.state.shared.memory;
            let mut reservation = reservation.borrow_mut();
            reservation.release(u64::MAX);
            if bytes <= flusher.few_series_bytes() {
                return true;
            }

            // Once allocated, the bytes count twice: as reserved and as resident. The memory that
            // is kept free for flushes may be used while no flush runs. Otherwise a node whose
            // memory is full of active series would never compact.
            let flush_bytes = if flusher.is_writing() { memory.flush_bytes() } else { 0 };
            let room = 2 * bytes + flush_bytes + memory.share(Share::WriteRoom);
            memory.has_room(room) && reservation.extend(bytes)
        })
    }

    /// Whether the disk has space for a compacted copy of `files`, besides a reserve for what
    /// cannot wait: the commit log and flushes.
    pub(super) async fn has_space(&self, dir: &Path, files: &[Rc<VolumeFile>]) -> bool {
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let kept = self.reserve_bytes();
        file::disk_space(dir).await.map_or(true, |space| space.available >= bytes + kept)
    }

    /// The disk space that is left to the commit log and to flushes.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.state.log.options().segment_bytes * 2
    }

    /// Replaces `files` with a single file that omits deleted samples, and the `expired` series
    /// (rows) of the first file. The caller holds the compaction lock. Nothing has changed after an
    /// error.
    pub(super) async fn merge(
        &self,
        namespace: NamespaceId,
        files: Vec<Rc<VolumeFile>>,
        expired: Option<Postings>,
    ) -> Result<(), BlockError> {
        self.merge_within(namespace, files, expired, None).await
    }

    async fn merge_within(
        &self,
        namespace: NamespaceId,
        files: Vec<Rc<VolumeFile>>,
        expired: Option<Postings>,
        has_room: Option<MemoryCheck>,
    ) -> Result<(), BlockError> {
        debug_assert!(
            files.iter().all(|file| file.name.part.is_of(self.state.shared.shards)),
            "no other core reads the files that are replaced"
        );

        let (dir, list, purged) = {
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return Ok(()) };
            let volumes = store.volumes();
            (
                Rc::clone(volumes.dir()),
                volumes.list().without_memory(),
                volumes.tombstones().last_number(),
            )
        };

        let merged = self.write_merged(namespace, &dir, list, &files, expired, has_room).await?;
        let is_replaced = {
            let mut store = self.state.store.borrow_mut();
            let store = store.namespace_mut(namespace);
            store.map(|store| store.volumes_mut().replace(&files, merged, purged)).is_some()
        };

        if !is_replaced {
            // The namespace was deleted meanwhile.
            if let Some(merged) = merged {
                let _ = file::remove(dir.join(merged.name.file_name())).await;
            }
            return Ok(());
        }

        // Wait for the queries that started earlier and still use the old files, before removing
        // those.
        while files.iter().any(|file| Rc::strong_count(file) > 1) {
            time::sleep(QUERIES_EVERY).await;
        }

        self.flusher.count(|stats| stats.merged += files.len() as u64);
        self.files.remove_files(&files, merged).await;
        Ok(())
    }

    async fn write_merged(
        &self,
        namespace: NamespaceId,
        dir: &Path,
        mut list: VolumeList,
        files: &[Rc<VolumeFile>],
        expired: Option<Postings>,
        has_room: Option<MemoryCheck>,
    ) -> Result<Option<FinishedFile>, BlockError> {
        debug_assert_eq!(self.lock.available(), 0, "the caller holds the compaction lock");

        // A crash after a compaction may leave an input file beside its output. Such a leftover
        // gets no replacement: a rewrite of it would have the output's name, and so overwrite a
        // file that may have more samples.
        if let [file] = files
            && list.iter().any(|other| other.name.is_made_of(&file.name))
        {
            return Ok(None);
        }

        if files[0].name.is_stub() {
            return self.rewrite_stub(dir, &files[0], expired.unwrap_or_default()).await;
        }

        if let Some(rows) = expired {
            list = list.without_rows(files[0].name, rows);
        }
        let helper = &self.helper;
        let shards = self.state.shared.shards;
        compact::merge(helper, shards, namespace, dir, &list, files, has_room).await
    }

    /// Rewrites a stub (the local index of an object) so that it hides the shards that this node no
    /// longer serves, and the `expired` series (rows). The object in the bucket does not change.
    async fn rewrite_stub(
        &self,
        dir: &Path,
        volume: &VolumeFile,
        mut expired: Postings,
    ) -> Result<Option<FinishedFile>, BlockError> {
        let (namespace, name) = volume.of_namespace();
        let file = volume.open().await?;
        let before = file.stub().expect("the file is a stub");
        let shards = before.shards_left(&name, &self.state.tombstones(namespace));
        if shards.is_empty() {
            return Ok(None);
        }

        expired.extend(before.omitted.iter().copied().map(SeriesOrdinal));
        let change = |stub: &mut Stub| {
            stub.shards = shards;
            stub.omitted = expired.iter().map(|SeriesOrdinal(row)| row).collect();
        };
        let written = stub::rewrite(dir, namespace, (&name, name.rewritten()), change).await;
        written.map(Some).inspect_err(|error| volume.health().note(error))
    }

    /// Rewrites a file without its deleted samples and `expired` rows. The caller replaces the old
    /// file. Nothing has changed after an error.
    pub(super) async fn rewrite(
        &self,
        namespace: NamespaceId,
        files: &[Rc<VolumeFile>],
        expired: Option<Postings>,
    ) -> Result<Option<FinishedFile>, BlockError> {
        let (dir, list) = {
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return Ok(None) };
            (Rc::clone(store.volumes().dir()), store.volumes().list().without_memory())
        };
        self.write_merged(namespace, &dir, list, files, expired, None).await
    }
}
