//! A core's part in moving files to and from the bucket. Core 0 leads
//! (`coordinator/src/bucket.rs`), since an object may have series of several cores.

use super::delete::RewrittenFile;
use super::retention::wanted_bytes;
use super::{CorruptFile, DbNode};
use crate::replica::Period;
use m3_bucket::BucketError;
use m3_bucket::job::{Assignment, Job, Outcome, Worker};
use m3_bucket::store::ObjectStore;
use m3_io::{boxed, file, time};
use m3_metric::NamespaceId;
use m3_shard::block::{FinishedFile, Volume};
use m3_shard::register::RegisterChange;
use m3_shard::volumes::VolumeFile;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

/// The cache leaves so many times the disk space free below which space counts as short.
const CACHE_MARGIN: u64 = 2;

/// A block file of which a core is the keeper.
#[derive(Clone, Copy, Debug)]
pub struct KeptBlockFile {
    pub file: FinishedFile,
    /// Whether its samples are still read from memory.
    pub is_recent: bool,
}

/// What a core has of a namespace.
#[derive(Debug, Default)]
pub struct CoreFiles {
    pub kept: Vec<KeptBlockFile>,
    /// The stubs whose objects a read has just found missing or corrupt.
    pub lost: Vec<FinishedFile>,
    pub corrupt_stubs: Vec<CorruptFile>,
    /// The blocks with samples that are in no listed file yet.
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

    /// Whether the core has stubs that overlap a period, or any without one.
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

    /// Keeps the cache of the bucket from taking the disk's reserve, or the space that blocks need
    /// within `retentionSize`; never returns.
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
            time::tick(objects.setup.timing.look_every).await;
        }
    }

    #[must_use]
    pub fn core_files(&self, namespace: NamespaceId) -> CoreFiles {
        let stores = self.state.store.borrow();
        let Some(store) = stores.namespace(namespace) else { return CoreFiles::default() };
        let volumes = store.volumes();
        let visible: BTreeSet<_> = volumes.list().iter().map(|file| file.name).collect();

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

    /// Keeps the files of a period from being compacted, or none.
    #[boxed]
    pub async fn pin_files(&self, period: Option<Period>) {
        self.compactor.pinned.set(period);
        if period.is_some() {
            drop(self.compactor.lock.acquire(1).await);
        }
    }

    /// The volume of a stub with the number of the core's last file.
    #[must_use]
    pub fn last_volume(&self) -> Volume {
        let last = self.flusher.last_file();
        Volume::of_stub(last.epoch, last.number)
    }

    /// Leaves `numbers` to stubs. Returns false if the core has used one of them, or is writing a
    /// file of the pinned period with a lower one.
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

    /// Carries out a job on files that this core keeps, and registers a new stub.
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
            // Listed as made of itself: no commit log has its samples.
            let new = vec![(assignment.inventory.namespace, added.name)];
            self.files
                .register
                .note(RegisterChange { gone: new.clone(), new, logs: Vec::new() })
                .await;
        }
        Ok(outcome)
    }

    /// Has this core's reads use the stub that a job has written.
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

    /// Switches to the files that a job has written, and returns once no query reads the old ones.
    #[boxed]
    pub async fn replace_files(&self, namespace: NamespaceId, files: &[RewrittenFile]) {
        // Samples have moved between local files and objects.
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
