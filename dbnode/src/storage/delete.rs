//! Deletes samples: from memory at once, from block files by tombstones and compaction.
//!
//! Core 0 coordinates a deletion (`coordinator/src/delete.rs`); here each core handles its own
//! series.

use super::compact::Compactor;
use super::digests::Digests;
use super::files::BlockFiles;
use super::flush::FlushManager;
use super::flush::QUERIES_EVERY;
use super::state::CoreState;
use super::windows::WindowManager;
use crate::error::{DeleteError, FetchError};
use crate::read_range::range_ns;
use crate::replica::Period;
use crate::request::EraseJob;
use m3_index::{Matchers, Postings};
use m3_io::panics::abort_on_panic_future;
use m3_io::time::Monotonic;
use m3_io::{Drained, boxed, file, time, yield_now};
use m3_metric::{NamespaceId, SeriesOrdinal};
use m3_shard::block::{self, BlockError, BlockFile, BlockName, FinishedFile};
use m3_shard::commitlog::Payload;
use m3_shard::register::{NamespaceFile, RegisterChange};
use m3_shard::stamps::DeletionScope;
use m3_shard::tombstones::{Deletion, Tombstone, Tombstones};
use m3_shard::volumes::VolumeFile;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Series whose samples are deleted between two yields.
pub(super) const SERIES_AT_ONCE: usize = 64;
/// How long a deletion waits for earlier queries. A slower query may return an overwritten value of
/// a sample that is being deleted.
const QUERY_WAIT: Duration = Duration::from_secs(5);
/// The result of a purge on one core.
#[derive(Debug)]
pub struct PurgeResult {
    /// Whether no deleted sample is left.
    pub is_clean: bool,
    /// Rewritten stubs, and files from a run with a different core count, which all cores must now
    /// switch to.
    pub rewritten: Vec<RewrittenFile>,
}

/// A block file that was rewritten without its deleted samples.
#[derive(Clone, Copy, Debug)]
pub struct RewrittenFile {
    pub name: BlockName,
    /// The new file; `None` if no sample was left.
    pub by: Option<FinishedFile>,
}

impl PurgeResult {
    pub(super) const fn nothing() -> Self {
        Self { is_clean: true, rewritten: Vec::new() }
    }
}

/// How long a purge waits for a flush, whose files may have deleted samples.
const FLUSH_WAIT: Duration = Duration::from_secs(60);

/// Deletes samples from a core's memory and block files.
pub struct Deleter {
    pub(super) state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    pub(super) flusher: Rc<FlushManager>,
    pub(super) compactor: Rc<Compactor>,
    pub(super) windows: Rc<WindowManager>,
    digests: Rc<Digests>,
    /// Files with freed shards that are not to be rewritten now.
    pub(super) postponed: RefCell<BTreeMap<NamespaceFile, Postponed>>,
}

/// Why a file with freed shards is not rewritten now.
#[derive(Clone, Copy, Debug)]
pub(super) enum Postponed {
    /// It expires soon, and has other shards too.
    Expiring,
    /// The last attempt failed; the next one is at this time.
    Until(Monotonic),
}

impl Deleter {
    pub(super) const fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        flusher: Rc<FlushManager>,
        compactor: Rc<Compactor>,
        windows: Rc<WindowManager>,
        digests: Rc<Digests>,
    ) -> Self {
        let postponed = RefCell::new(BTreeMap::new());
        Self { state, files, flusher, compactor, windows, digests, postponed }
    }

    /// Runs this core's part of a deletion. Downsampling windows that lose samples are recomputed
    /// afterwards.
    #[boxed]
    pub async fn erase(&self, job: EraseJob) {
        let range_ns = range_ns(job.start_ms, job.end_ms);
        let is_held = self.windows.note_losses(job.namespace, &job.selectors, range_ns).await;
        self.erase_noted(job).await;
        if is_held {
            self.windows
                .with_downsampler(|downsampler| downsampler.release_hold(self.state.now_ns()));
        }
    }

    async fn erase_noted(&self, job: EraseJob) {
        let selectors = Matchers::compile_all(&job.selectors);
        let selectors = selectors.expect("the leader has checked the selectors");
        let (from_ns, to_ns) = range_ns(job.start_ms, job.end_ms);
        let cover = DeletionScope { from_ns, to_ns, stamp_ms: job.stamp_ms };
        let range = Period { namespace: job.namespace, first_ns: from_ns, last_ns: to_ns };

        // Keep flushes from starting during the deletion. Then a file that is begun later has none
        // of the deleted samples, and a file that was begun earlier has no sample that was written
        // after the deletion.
        let no_freeze = self.flusher.freezing.acquire(1).await;
        let no_search = match job.stamp_ms {
            0 => None,
            _ => Some(self.state.erasing.acquire(1).await),
        };
        let files = self.digests.begin_deletion(range);
        job.begun.send(self.flusher.last_file());
        if job.go.await.is_err() {
            self.state.digests.borrow_mut().deleting = None;
            return;
        }

        // Wait for the queries that began before the new tombstones were set, since they still read
        // the deleted samples in files.
        let queries = self.unaware_queries(job.namespace);
        let ended = async move {
            for queries in queries {
                queries.await;
            }
        };
        m3_io::race(ended, time::sleep(QUERY_WAIT)).await;
        let erased = self.erase_from_memory(range, &selectors, cover).await;
        self.state.note_change();
        drop(no_search);
        let synced = self.state.synced().await.map_err(DeleteError::from);
        // Read the last file number again: a flush in progress may have failed and restarted with a
        // new one.
        let last_file = erased.and(synced).map(|()| self.flusher.last_file());
        drop(no_freeze);

        self.digests.end_deletion(range, &selectors, files).await;
        job.reply.send(last_file);
    }

    fn unaware_queries(&self, namespace: NamespaceId) -> Vec<Drained> {
        let mut store = self.state.store.borrow_mut();
        let store = store.namespace_mut(namespace);
        store.map(|store| store.volumes_mut().unaware_queries()).unwrap_or_default()
    }

    /// Deletes samples from memory, and drops the digests of their blocks.
    async fn erase_from_memory(
        &self,
        range: Period,
        selectors: &[Matchers],
        cover: DeletionScope,
    ) -> Result<(), DeleteError> {
        let namespace = range.namespace;
        for matchers in selectors {
            // Hold the list of files (`_list`), as a query does. Evicted series are not freed while
            // it is held, so the series numbers in `found` stay valid.
            let (found, blocks, _list) = {
                let store = self.state.store.borrow();
                let Some(store) = store.namespace(namespace) else { break };
                let found = store.search_all_time(matchers);
                let within =
                    |(first_ns, last_ns)| range.within(Period { first_ns, last_ns, namespace });
                let blocks: Vec<_> = store.blocks_with(&found).filter_map(within).collect();
                (found, blocks, store.volumes().list())
            };
            let found: Vec<u32> = found.iter().map(|SeriesOrdinal(series)| series).collect();

            for series in found.chunks(SERIES_AT_ONCE) {
                let erased = self.erase_series(namespace, series, cover).await;
                self.state.digests.borrow_mut().forget(|block| block.touches(&blocks));
                erased?;
                yield_now().await;
            }
        }

        Ok(())
    }

    /// Deletes samples of a few series from memory. The caller must ensure that no eviction
    /// invalidates the numbers in `series` meanwhile.
    pub(super) async fn erase_series(
        &self,
        namespace: NamespaceId,
        series: &[u32],
        cover: DeletionScope,
    ) -> Result<(), DeleteError> {
        debug_assert_eq!(self.flusher.freezing.available(), 0, "no flush begins during a deletion");

        let label_bytes = self.state.store.borrow().namespace(namespace).map_or(0, |store| {
            let labels = |series: &u32| store.labels_len(SeriesOrdinal(*series));
            series.iter().map(labels).sum()
        });

        // Reserve commit log space as for one sample per series, which is more than the entry for a
        // deletion takes.
        let room = self.state.log.room(Payload::added_bytes_max(series.len(), 0, label_bytes));
        if cover.stamp_ms == 0 {
            abort_on_panic_future(pin!(room)).await?;
        }
        self.state.check_usable()?;

        let mut stores = self.state.store.borrow_mut();
        let Some(store) = stores.namespace_mut(namespace) else { return Ok(()) };
        let mut downsampler = self.windows.downsampler.borrow_mut();
        let labels = series.iter().map(|series| store.labels(SeriesOrdinal(*series)));
        labels.for_each(|labels| downsampler.samples_are_deleted(&labels));

        let deleted = if cover.stamp_ms == 0 {
            store.delete(series, (cover.from_ns, cover.to_ns), &mut self.state.log.pending())
        } else {
            store.delete_covered(series, cover)
        };
        Ok(deleted.map_err(|_| FetchError::Undecodable)?)
    }

    /// Replaces a namespace's tombstones, which hides the samples they cover from all queries.
    pub fn set_tombstones(&self, namespace: NamespaceId, each: Arc<Vec<Tombstone>>) {
        let tombstones = Tombstones::new(each).expect("they were compiled to delete from memory");
        let known = self.state.tombstones(namespace).last().map_or(0, |last| last.number);
        let new = tombstones.each().iter().filter(|one| one.number > known);
        for shards in new.filter_map(|one| one.shards.as_ref()) {
            self.state.digests.borrow_mut().remove_shards(namespace, shards);
            self.postponed.borrow_mut().retain(|(of, _), _| *of != namespace);
        }

        if let Some(store) = self.state.store.borrow_mut().namespace_mut(namespace) {
            store.volumes_mut().set_tombstones(Rc::new(tombstones));
        }
        self.state.note_change();
    }

    /// Rewrites this core's block files that contain deleted samples.
    #[boxed]
    pub async fn purge(&self, namespace: NamespaceId) -> Result<PurgeResult, BlockError> {
        let begun = time::now();
        while self.flusher.is_writing() && time::now().since(begun) < FLUSH_WAIT {
            time::sleep(QUERIES_EVERY).await;
        }

        let _turn = self.compactor.lock.acquire(1).await;
        let files = self.state.with(namespace, |store| store.volumes().to_purge());
        let Some(files) = files else { return Ok(PurgeResult::nothing()) };
        let mut purged = PurgeResult::nothing();
        for volume in files {
            // A file that several cores read is rewritten by its owner only.
            if self.state.store.borrow().keeps(&volume.name) {
                self.purge_file(volume, true, &mut purged).await?;
            }
        }

        purged.is_clean = purged.is_clean
            && purged.rewritten.is_empty()
            && !self.flusher.is_writing()
            && !self.covers_corrupt_stub(namespace)
            && self.has_no_leftovers(namespace).await?;
        Ok(purged)
    }

    /// Whether a tombstone applies to a corrupt stub (the local index of an object in the bucket).
    /// The stub will be restored from the bucket with the deleted samples, so the tombstone is
    /// still needed.
    fn covers_corrupt_stub(&self, namespace: NamespaceId) -> bool {
        let tombstones = self.state.tombstones(namespace);
        let is_covered = |name: &BlockName| {
            name.is_stub() && tombstones.iter().any(|one| one.stamp_ms == 0 && one.concerns(name))
        };
        self.state.with(namespace, |of| of.volumes().corrupt().iter().any(is_covered)) == Some(true)
    }

    /// Removes from a file the samples that tombstones cover. Without `may_rewrite`, the file is
    /// only deleted if they cover all of it. Returns false if a rewrite was needed but not allowed.
    /// The caller holds the compaction lock.
    pub(super) async fn purge_file(
        &self,
        volume: Rc<VolumeFile>,
        may_rewrite: bool,
        purged: &mut PurgeResult,
    ) -> Result<bool, BlockError> {
        let (namespace, name) = volume.of_namespace();
        let open = match volume.open().await {
            Ok(open) => open,
            // A missing file has expired since it was listed. A stub (the local index of an object
            // in the bucket) may be missing for another reason, so mark it to be restored.
            Err(error) if error.is_gone() => {
                if name.is_stub() {
                    self.files.note_missing(&volume);
                    self.files.quarantine(namespace).await;
                }
                return Ok(true);
            }
            Err(error) => return self.skip_if_corrupt(namespace, name, error).await.map(|()| true),
        };

        if volume.name.is_stub() {
            return self.purge_stub(volume, &open, purged).await.map(|()| true);
        }

        let listed = self.state.with(namespace, |store| {
            let volumes = store.volumes();
            let last = volumes.tombstones().last_number();
            (volumes.list().without_memory(), last, Rc::clone(volumes.dir()))
        });
        let Some((list, last, dir)) = listed else { return Ok(true) };
        let deleted = list.deleted(&volume, &open).await;
        if deleted.is_empty() {
            volume.purged().update(|known| known.max(last));
            return Ok(true);
        }

        let has_rest = deleted.whole().len() < u64::from(open.summary().series);
        // Holding the list would keep the compacted file from being removed.
        drop((list, open));

        let files = vec![volume];
        if has_rest && !may_rewrite {
            return Ok(false);
        }
        if has_rest && !self.compactor.has_space(&dir, &files).await {
            return Err(BlockError::Io(ErrorKind::StorageFull.into()));
        }

        self.rewrite_file(files, None, purged).await.map(|()| true)
    }

    /// Rewrites a stub (the local index of an object in the bucket) without the shards that this
    /// node has given up.
    ///
    /// Deleted samples are not removed here: that takes a rewrite of the object. Until then
    /// `purged` is not clean, unless the tombstone has a stamp (the write time of a deletion in a
    /// cluster). Such a tombstone stays anyway, and hides the samples.
    async fn purge_stub(
        &self,
        volume: Rc<VolumeFile>,
        open: &BlockFile,
        purged: &mut PurgeResult,
    ) -> Result<(), BlockError> {
        let (namespace, name) = volume.of_namespace();
        let tombstones =
            self.state.with(namespace, |store| Rc::clone(store.volumes().tombstones()));
        let Some(tombstones) = tombstones else { return Ok(()) };
        purged.is_clean &= tombstones.matching(&name, open).all(|one| one.stamp_ms != 0);

        let stub = open.stub().expect("the file is a stub");
        if stub.shards_left(&name, tombstones.each()) == stub.shards {
            volume.freed().update(|known| known.max(tombstones.last_number()));
            return Ok(());
        }
        self.rewrite_file(vec![volume], None, purged).await
    }

    /// Rewrites the single file in `files` without its deleted samples and the `expired` series
    /// (rows).
    pub(super) async fn rewrite_file(
        &self,
        files: Vec<Rc<VolumeFile>>,
        expired: Option<Postings>,
        purged: &mut PurgeResult,
    ) -> Result<(), BlockError> {
        let (namespace, name) = files[0].of_namespace();
        // A replaced stub (the local index of an object in the bucket) is left for core 0 to
        // remove. Core 0 lists the objects that this node needs, and must always find either the
        // old stub or the new one.
        let written = if name.part.is_of(self.state.shared.shards) && !name.is_stub() {
            self.compactor.merge(namespace, files, expired).await
        } else {
            let written = self.compactor.rewrite(namespace, &files, expired).await;
            written.map(|by| purged.rewritten.push(RewrittenFile { name, by }))
        };

        match written {
            Ok(()) => Ok(()),
            Err(error) => self.skip_if_corrupt(namespace, name, error).await,
        }
    }

    /// Handles an `error` in purging the file `name`. Returns the error, unless this task or
    /// another one quarantines the file. A quarantined file is not served, so its deleted samples
    /// need not be removed.
    async fn skip_if_corrupt(
        &self,
        namespace: NamespaceId,
        name: BlockName,
        error: BlockError,
    ) -> Result<(), BlockError> {
        if error.is_corruption() {
            self.files.quarantine(namespace).await;
        }

        let is_served = self.state.with(namespace, |of| of.volumes().all().any(|one| *one == name));
        if is_served == Some(true) { Err(error) } else { Ok(()) }
    }

    /// Switches to the new files of `rewritten`, and returns once no query reads the old ones.
    /// `purged` is the last tombstone that the rewrite applied.
    #[boxed]
    pub async fn replace_rewritten(
        &self,
        namespace: NamespaceId,
        rewritten: &[RewrittenFile],
        purged: u64,
    ) {
        let replaced: Vec<_> = {
            let mut store = self.state.store.borrow_mut();
            let Some(store) = store.namespace_mut(namespace) else { return };
            let volumes = store.volumes_mut();
            let replace = |file: &RewrittenFile| volumes.replace_named(&file.name, file.by, purged);
            rewritten.iter().filter_map(replace).collect()
        };
        self.list_expired_outputs(namespace, rewritten);
        while replaced.iter().any(|file| Rc::strong_count(file) > 1) {
            time::sleep(QUERIES_EVERY).await;
        }

        // Only the core that owns a file records its replacement in the durable list of files. Core
        // 0 removes the old files afterwards.
        let kept: Vec<_> =
            rewritten.iter().filter(|file| self.state.store.borrow().keeps(&file.name)).collect();
        let gone = kept.iter().map(|file| (namespace, file.name)).collect();
        let new = kept.iter().filter_map(|file| Some((namespace, file.by?.name))).collect();
        self.files.register.note(RegisterChange { gone, new, logs: Vec::new() }).await;
    }

    /// Adds a rewrite's output to the core's list of files if the old file expired during the
    /// rewrite, so that retention removes the output too. It would otherwise stay on the disk until
    /// the next start.
    fn list_expired_outputs(&self, namespace: NamespaceId, rewritten: &[RewrittenFile]) {
        let kept_from = self.state.kept_from(namespace);
        for by in rewritten.iter().filter_map(|file| file.by) {
            let is_ours = by.name.part.concerns(self.state.core, self.state.shared.shards);
            if !is_ours || by.name.last_ns >= kept_from {
                continue;
            }

            self.state.with(namespace, |store| {
                if store.volumes().all().all(|listed| *listed != by.name) {
                    store.volumes_mut().found(vec![by]);
                }
            });
        }
    }

    /// Removes the files from the disk that [`Self::replace_rewritten`] replaced on all cores.
    #[boxed]
    pub async fn remove_rewritten(&self, namespace: NamespaceId, rewritten: &[RewrittenFile]) {
        let _no_snapshot = self.files.hold_snapshots().await;
        let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
        for file in rewritten {
            // The next purge finds a file that could not be removed.
            if let Err(error) = file::remove(dir.join(file.name.file_name())).await {
                tracing::warn!(%error, "a block file with deleted samples cannot be removed");
            }
        }
    }

    /// Whether the disk has only files that the core lists. Any other file would be read at the
    /// next startup, and may contain deleted samples.
    pub(super) async fn has_no_leftovers(
        &self,
        namespace: NamespaceId,
    ) -> Result<bool, BlockError> {
        let dir = {
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return Ok(true) };
            Rc::clone(store.volumes().dir())
        };
        if !file::exists(&dir).await? {
            return Ok(true);
        }

        // Without the sync, a power cut could bring back a removed file.
        file::sync_dir(&dir).await?;

        let entries = file::list_dir(&dir).await?;
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return Ok(true) };
        let core = self.state.core;
        let shards = self.state.shared.shards;
        let ours = entries.iter().filter_map(|entry| BlockName::parse(&entry.name));
        let mut ours = ours.filter(|name| name.part.is_owned_by(core, shards));
        Ok(ours.all(|name| store.volumes().all().any(|known| *known == name)))
    }

    /// The tombstones of a namespace; empty if there is no such namespace.
    #[must_use]
    pub fn tombstones(&self, namespace: NamespaceId) -> Arc<Vec<Tombstone>> {
        self.state.tombstones(namespace)
    }

    /// The cluster-wide deletions that overlap `range_ns` in a namespace.
    #[must_use]
    pub fn deletions(&self, namespace: NamespaceId, range_ns: (i64, i64)) -> Vec<Deletion> {
        self.state.deletions(namespace, range_ns)
    }
}
