//! A core's part in moving block files to and from the object storage bucket. Core 0 coordinates
//! the work (`coordinator/src/bucket.rs`), since an object may have series of several cores.
//!
//! A *stub* is the local file with the labels and the index of an object. The samples are in the
//! bucket.

use super::delete::RewrittenFile;
use super::retention::wanted_bytes;
use super::{CorruptFile, DbNode};
use crate::replica::Period;
use m3_bucket::BucketError;
use m3_bucket::job::{Assignment, Job, Outcome, Worker};
use m3_bucket::store::ObjectStore;
use m3_io::{boxed, file, time};
use m3_metric::NamespaceId;
use m3_metric::btree;
use m3_shard::block::{FinishedFile, Volume};
use m3_shard::register::RegisterChange;
use m3_shard::volumes::VolumeFile;
use std::ops::Range;
use std::rc::Rc;

/// The bucket's disk cache leaves this many times the low-disk-space threshold free.
const CACHE_MARGIN: u64 = 2;

/// A block file that this core is responsible for rewriting and removing.
#[derive(Clone, Copy, Debug)]
pub struct KeptBlockFile {
    pub file: FinishedFile,
    /// Whether the last flush wrote the file, so that queries still read its samples from memory.
    pub is_recent: bool,
}

/// The state of one core's block files in a namespace, from which uploads are planned.
#[derive(Debug, Default)]
pub struct CoreFiles {
    pub kept: Vec<KeptBlockFile>,
    /// The stubs whose objects a read has just found missing or corrupt.
    pub lost: Vec<FinishedFile>,
    pub corrupt_stubs: Vec<CorruptFile>,
    /// The first and last timestamp of each block that has samples which are only in memory.
    pub unflushed: Vec<(i64, i64)>,
}

const fn finished(file: &VolumeFile) -> FinishedFile {
    FinishedFile { name: file.name, bytes: file.bytes }
}

impl DbNode {
    /// Gives the core the bucket that its store reads objects from.
    pub fn set_bucket(&self, objects: Rc<ObjectStore>) {
        assert!(self.state.objects.set(objects).is_ok(), "a core has one bucket");
    }

    #[must_use]
    pub fn bucket(&self) -> Option<&Rc<ObjectStore>> {
        self.state.objects.get()
    }

    /// Whether the core has a stub (the local index of an object in the bucket) that overlaps
    /// `period`. With `None`, whether it has any stub.
    #[must_use]
    pub fn has_stubs(&self, period: Option<Period>) -> bool {
        let stores = self.state.store.borrow();
        let mut stores = stores.namespaces().filter(|_| self.bucket().is_some());
        stores.any(|store| {
            let Period { namespace, first_ns, last_ns } =
                period.unwrap_or(Period::all_of(store.id()));
            let mut names = store.volumes().all().chain(store.volumes().corrupt());
            namespace == store.id()
                && names.any(|name| name.is_stub() && name.overlaps(first_ns, last_ns))
        })
    }

    /// Periodically resizes the bucket's disk cache, so that the cache takes neither the disk's
    /// reserve nor the space that block files need within `retentionSize`. Never returns.
    #[boxed]
    pub async fn fit_cache_always(&self) {
        let Some(objects) = self.bucket() else { return };
        let cores = i64::from(self.state.shared.shards.core_count);
        loop {
            if let Ok(space) = file::disk_space(&self.state.shared.data_dir).await {
                let reserve =
                    (CACHE_MARGIN * wanted_bytes(space)).max(self.compactor.reserve_bytes());
                let spare = space.available.cast_signed() - reserve.cast_signed();
                let bytes_max = self.retention.cache_bytes_max.get() / cores.cast_unsigned();
                let allowed = i64::try_from(bytes_max).unwrap_or(i64::MAX)
                    - objects.stats().cache_bytes.cast_signed();
                objects.fit_cache(allowed.min(spare / cores)).await;
            }
            time::tick(objects.setup.timing.check_every).await;
        }
    }

    #[must_use]
    pub fn core_files(&self, namespace: NamespaceId) -> CoreFiles {
        let stores = self.state.store.borrow();
        let Some(store) = stores.namespace(namespace) else { return CoreFiles::default() };
        let volumes = store.volumes();
        let visible = btree::set(volumes.list().iter().map(|file| file.name));

        let kept = volumes.files().filter(|file| stores.keeps(&file.name));
        let kept = kept
            .map(|of| KeptBlockFile { file: finished(of), is_recent: !visible.contains(&of.name) });
        let lost = volumes.files().filter(|file| file.health().lost().is_some());
        let corrupt = volumes.corrupt().iter().filter(|name| name.is_stub());
        let is_writing = self.flusher.is_writing();
        CoreFiles {
            kept: kept.collect(),
            lost: lost.map(|file| finished(file)).collect(),
            corrupt_stubs: corrupt.map(|name| CorruptFile { namespace, name: *name }).collect(),
            unflushed: store
                .active_blocks()
                .filter(|block| store.has_unflushed(*block, is_writing))
                .collect(),
        }
    }

    /// Excludes the files of `period` from compaction while an upload reads them, and waits for a
    /// running compaction to end. `None` lifts the exclusion.
    #[boxed]
    pub async fn pin_files(&self, period: Option<Period>) {
        self.compactor.pinned.set(period);
        if period.is_some() {
            drop(self.compactor.lock.acquire(1).await);
        }
    }

    /// The position in write order for a new stub (the local index of an object in the bucket): the
    /// highest file number that this core has used or skipped.
    #[must_use]
    pub fn last_volume(&self) -> Volume {
        let last = self.flusher.last_file();
        Volume::of_stub(last.epoch, last.number)
    }

    /// Reserves the file numbers `numbers` for stubs (local indexes of objects in the bucket), so
    /// that later flushes use higher numbers.
    ///
    /// Returns false if the core has used one of these numbers already, or if a running flush,
    /// which has a lower number, is writing samples of the period that is being uploaded.
    pub fn reserve_numbers(&self, numbers: Range<u32>) -> bool {
        let is_free = self.flusher.last_file().number < numbers.start;
        self.flusher.skip_files_to(numbers.end);

        let is_flushing = |period: Period| {
            let range_ns = (period.first_ns, period.last_ns);
            self.state.with(period.namespace, |store| store.has_unflushed(range_ns, true))
                == Some(true)
        };
        is_free
            && !(self.flusher.is_writing() && self.compactor.pinned.get().is_some_and(is_flushing))
    }

    /// Runs a bucket job, such as an upload, on files that this core is responsible for. If the job
    /// writes a stub (the local index of an object), the stub is added to the durable list of files
    /// that must exist at startup.
    #[boxed]
    pub async fn run_job(&self, assignment: &Assignment) -> Result<Outcome, BucketError> {
        let blocks = self.state.store.borrow().blocks_dir().to_owned();
        let worker = Worker {
            store: self.bucket().ok_or(BucketError::NoBucket)?,
            helper: &self.compactor.helper,
            blocks: &blocks,
            reserve_bytes: self.compactor.reserve_bytes(),
        };
        let outcome = worker.run(assignment).await?;

        if let Some(added) = outcome.added {
            // Register the stub as a rewrite of itself, by listing it as both `gone` and `new`. A
            // file that is only `new` would count as a flush, whose samples can be recovered from
            // the commit log.
            let new = vec![(assignment.inventory.namespace, added.name)];
            self.files
                .register
                .note(RegisterChange { gone: new.clone(), new, logs: Vec::new() })
                .await;
        }
        Ok(outcome)
    }

    /// Makes the stub (local index of an object) that a bucket job has written visible to this
    /// core's reads, if the stub covers shards of this core.
    pub fn add_stub(&self, assignment: &Assignment, stub: FinishedFile) {
        let namespace = assignment.inventory.namespace;
        if !stub.name.part.concerns(self.state.core, self.state.shared.shards) {
            return;
        }

        self.state.with(namespace, |store| {
            store.extent().add(stub.name.start_ns, stub.name.last_ns);
            store.volumes_mut().found(vec![stub]);
        });
        if !matches!(assignment.job, Job::Upload(_)) {
            self.transfers.note_received(namespace, stub.name.last_ns);
        }
    }

    /// Switches to the files that a bucket job has rewritten, and returns once no query reads the
    /// old ones.
    #[boxed]
    pub async fn replace_files(&self, namespace: NamespaceId, files: &[RewrittenFile]) {
        // Where samples have moved between local files and objects, cached digests are outdated.
        let moved = files
            .iter()
            .filter(|of| !of.name.is_stub() || of.by.is_some_and(|by| !by.name.is_stub()));
        let block = |of: &RewrittenFile| Period {
            namespace,
            first_ns: of.name.start_ns,
            last_ns: of.name.last_ns,
        };
        let blocks: Vec<_> = moved.map(block).collect();
        self.state.digests.borrow_mut().forget(|cached| cached.touches(&blocks));
        self.deleter.replace_rewritten(namespace, files, 0).await;
    }
}
