//! Persists which downsampling windows are dirty, before a late sample or a deletion is
//! acknowledged. A window is dirty if its samples have changed after it was closed, so that its
//! value must be recomputed.

use super::find::{FileRows, Purpose};
use super::windows::WindowManager;
use crate::downsample::DirtyRecord;
use crate::downsample::earliest_counted_ns;
use crate::error::FetchError;
use crate::request::{Destination, LateRequest, LateResponse, Origin};
use m3_io::budget::Share;
use m3_io::{Pass, boxed, file, time};
use m3_metric::time::NS_PER_MS;
use m3_metric::{Matcher, NamespaceId, Samples, SeriesOrdinal, Span};
use m3_shard::ReadBuffer;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directory with one dirty-window file per core, in the data directory.
const DIR: &str = "late-windows";
/// Larger files are not read.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// When the file is loaded, forwarding times that are further than this in the future are ignored.
const CLOCK_BEHIND_MAX: Span = Span::from_s(24 * 3600);
/// Timeout for finding the series that a deletion affects.
const READ_MAX: Duration = Duration::from_secs(3600);

impl WindowManager {
    /// Handles a request of core 0 about the downsampling windows that must be recomputed because
    /// their samples have changed.
    #[boxed]
    pub async fn handle_late(&self, request: LateRequest) -> LateResponse {
        let now_ns = self.state.now_ns();
        let mut taken = None;

        match request {
            LateRequest::Look => {}
            LateRequest::Take(start_ns, resolution) => {
                let range = (start_ns, resolution);
                let store = self.state.store.borrow();
                taken = self.downsampler.borrow_mut().take_late(range, &store, now_ns);
            }
            LateRequest::End(resolution, made) => {
                self.downsampler.borrow_mut().end_late(resolution, made);
            }
            LateRequest::Backfill(from_ns, to_ns) => self.backfill(from_ns, to_ns).await,
            // While late writes are in progress, their windows are marked for recomputation in the
            // file, but not yet in memory. Rewriting the file now would lose them.
            LateRequest::Forget if self.late_writes.inside() > 0 => {}
            LateRequest::Forget => {
                self.downsampler.borrow_mut().forget_recomputed();
                self.save_late().await;
            }
        }
        LateResponse { waiting: self.downsampler.borrow().waiting(now_ns), taken }
    }

    async fn backfill(&self, from_ns: i64, to_ns: i64) {
        let source = self.state.catalog().unaggregated().id;
        let stored = self.state.with(source, |store| store.extent().range_ns()).flatten();
        let Some((first_ns, last_ns)) = stored else { return };

        let from_ns = from_ns.max(first_ns).max(self.state.kept_from(source));
        let to_ns = to_ns.min(last_ns);
        if from_ns <= to_ns {
            self.downsampler.borrow_mut().mark_all_dirty(from_ns, to_ns.saturating_add(1));
            self.save_late().await;
        }
    }

    /// The namespaces whose samples are downsampled.
    pub(super) fn inputs_of_windows(&self) -> Vec<NamespaceId> {
        let config = &self.state.catalog.borrow().downsampling;
        [config.source, config.inputs].into_iter().flatten().collect()
    }

    /// Durably marks for recomputation the downsampling windows that a deletion is about to affect,
    /// and pauses recomputation until the deletion is done. Returns false if the namespace is not
    /// downsampled.
    pub(super) async fn note_losses(
        &self,
        namespace: NamespaceId,
        selectors: &[Vec<Matcher>],
        (from_ns, to_ns): (i64, i64),
    ) -> bool {
        let is_used = self.state.catalog.borrow().downsampling.is_used();
        if !is_used || !self.inputs_of_windows().contains(&namespace) {
            return false;
        }

        self.downsampler.borrow_mut().hold();
        let range_ns = (from_ns.max(self.state.kept_from(namespace)), to_ns);
        let selectors: Vec<&[Matcher]> = selectors.iter().map(Vec::as_slice).collect();
        let noted = self.note_losses_of(namespace, &selectors, range_ns).await;
        for error in noted.unwrap_or_else(|error| vec![error.to_string()]) {
            tracing::warn!(%error, "cannot mark windows for recomputation; aggregated values may include deleted \
                 samples");
        }

        self.save_late().await;
        true
    }

    /// Marks for recomputation the downsampling windows in which samples of the series of
    /// `selectors` are deleted. Returns warnings about corrupt files, whose series could not be
    /// marked.
    async fn note_losses_of(
        &self,
        namespace: NamespaceId,
        selectors: &[&[Matcher]],
        (from_ns, to_ns): (i64, i64),
    ) -> Result<Vec<String>, FetchError> {
        // Begin one window earlier. A window's value is stored at the window's end, so the deletion
        // can cover the value but none of the window's samples. That window is recomputed too,
        // since running sums continue from stored values.
        let longest = self.state.catalog.borrow().downsampling.resolutions().into_iter().max();
        let range_ns = (from_ns.saturating_sub(longest.map_or(0, |longest| longest.0)), to_ns);
        let scanner = &*self.scanner;
        let find = async || {
            let mut budget = scanner.read_budget(time::now().plus(READ_MAX)).await;
            budget.ignore_memory_limit();
            let found =
                scanner.find(namespace, selectors, range_ns, None, Purpose::Labels, &mut budget);
            Ok((found.await?, budget))
        };
        let (found, mut budget) = scanner.retrying([namespace], find).await?;

        self.limit_losses();
        let note = |labels: &[u8], (first_ns, last_ns): (i64, i64)| {
            let span = (first_ns.max(from_ns), last_ns.max(from_ns).min(to_ns));
            if span.0 <= span.1 {
                self.downsampler.borrow_mut().note_loss(labels, span, self.state.now_ns());
            }
        };

        let mut labels = Vec::new();
        for FileRows { file, rows, .. } in &found.files {
            let rows: Vec<u32> = rows.iter().map(|SeriesOrdinal(row)| row).collect();
            for row in rows {
                budget.pause(0).await?;
                labels.clear();
                file.labels().labels(row, &mut labels).map_err(|_| FetchError::Undecodable)?;
                file.bounds(row).into_iter().for_each(|bounds| note(&labels, bounds));
            }
        }

        let memory: Vec<SeriesOrdinal> = found.memory.iter().collect();
        let mut buffer = ReadBuffer::default();
        for series in memory {
            budget.pause(buffer.values.len()).await?;
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { break };
            let read = store.read(series, range_ns.0, range_ns.1, &mut buffer);
            read.map_err(|_| FetchError::Undecodable)?;
            let times = buffer.runs.times();
            if let (Some(first_ns), Some(last_ns)) = (times.first(), times.last()) {
                note(&store.labels(series), (*first_ns, *last_ns));
            }
        }

        Ok(found.warnings)
    }

    /// Limits the memory for tracking individual series whose samples are deleted, and whose
    /// downsampled values must be recomputed. Otherwise deleting a burst of series would fill the
    /// memory, and leave none for the recomputation.
    fn limit_losses(&self) {
        let bytes_min = self.state.shared.memory.share(Share::FewSeries);
        let bytes = (self.scanner.spare_bytes() / 2).max(bytes_min);
        self.downsampler.borrow_mut().set_loss_room(bytes);
    }

    fn late_file(&self, core: u16) -> PathBuf {
        self.state.shared.data_dir.join(DIR).join(core.to_string())
    }

    /// Persists that downsampling windows must be recomputed, before their late samples are stored.
    /// Otherwise a crash could leave stored samples that no downsampled value includes. The caller
    /// must hold the returned guard until the samples are stored.
    pub(super) async fn expect_late(&self, to: Destination, samples: &Samples) -> Option<Pass> {
        if self.expect_for_targets(to, samples.as_slice()) {
            self.save_late().await;
        }
        let is_aggregated = !matches!(to.origin, Origin::Direct | Origin::Windows | Origin::Copy);
        if !is_aggregated || !self.state.catalog.borrow().downsampling.is_made_of(to.namespace) {
            return None;
        }
        let times_ns = || samples.as_slice().iter().map(|sample| sample.timestamp.0);
        // A branch-free pass first, since almost always no sample is late.
        let first_ns = times_ns().fold(i64::MAX, i64::min);
        let closed_ns = self.downsampler.borrow().closed_until();
        if first_ns.saturating_sub(NS_PER_MS) >= closed_ns {
            return None;
        }

        let counted_ns = times_ns().flat_map(|ts_ns| [earliest_counted_ns(ts_ns), ts_ns]);
        let mut late_ns = counted_ns.filter(|ts_ns| *ts_ns < closed_ns).peekable();
        late_ns.peek()?;

        let pass = self.late_writes.enter();
        self.downsampler.borrow_mut().expect_late(late_ns);
        self.save_late().await;
        pass
    }

    /// Persists exactly which series and downsampling windows are left to recompute. Call it when
    /// the commit log is closed.
    #[boxed]
    pub async fn save_late_at_exit(&self) {
        self.downsampler.borrow_mut().name_changed_series();
        self.save_late().await;
    }

    /// The downsampling windows to recompute and the late samples to forward, encoded as in their
    /// file, for another node.
    #[must_use]
    pub fn export_late(&self) -> Vec<u8> {
        self.to_save().0.encode()
    }

    /// What must be saved on disk: the downsampling windows to recompute and the late samples to
    /// forward. Also returns the version number of each of the two.
    fn to_save(&self) -> (DirtyRecord, u64, u64) {
        let (record, of_windows) = self.downsampler.borrow().to_save(&self.state.store.borrow());
        let (unsent, of_targets) = self.late_samples.borrow().to_save();
        let backlogs = self.late_samples.borrow().backlogs_to_save();
        (DirtyRecord { unsent, backlogs, ..record }, of_windows, of_targets)
    }

    fn needs_saving(&self) -> bool {
        self.downsampler.borrow().needs_saving() || self.late_samples.borrow().needs_saving()
    }

    /// Adds the downsampling windows to recompute and the late samples to forward from `record` to
    /// those in memory.
    fn add_record(&self, record: &DirtyRecord) {
        let now_ns = self.state.now_ns();
        let source = self.state.catalog().unaggregated().id;
        self.limit_losses();
        self.downsampler.borrow_mut().restore_late(record, now_ns);
        let within = (self.state.kept_from(source), now_ns.saturating_add(CLOCK_BEHIND_MAX.0));
        self.late_samples.borrow_mut().restore(&record.unsent, within);
        for (target, span) in &record.backlogs {
            self.late_samples.borrow_mut().restore_backlog(*target, span);
        }
    }

    /// Takes over the downsampling windows that another node had yet to recompute, and its late
    /// samples to forward. Returns whether they are saved on this node's disk.
    #[boxed]
    pub async fn import_late(&self, record: &DirtyRecord) -> bool {
        self.add_record(record);
        self.save_late().await;
        !self.needs_saving()
    }

    /// Persists the downsampling windows to recompute and the late samples to forward, if they have
    /// changed. After a failure, the next late sample retries.
    pub(super) async fn save_late(&self) {
        while self.needs_saving() {
            let _turn = self.late_file_lock.acquire(1).await;
            if !self.needs_saving() {
                return;
            }

            let (record, of_windows, of_targets) = self.to_save();
            if let Err(error) = self.write_late(&record).await {
                tracing::warn!(%error, "cannot save the late-windows file; after a crash, aggregated values may \
                     lack late samples");
                return;
            }

            self.downsampler.borrow_mut().set_saved(of_windows);
            self.late_samples.borrow_mut().set_saved(of_targets);
        }
    }

    async fn write_late(&self, record: &DirtyRecord) -> std::io::Result<()> {
        debug_assert_eq!(self.late_file_lock.available(), 0, "the caller holds the file's lock");

        let core = self.state.core.0;
        let path = self.late_file(core);
        let dir = self.state.shared.data_dir.join(DIR);
        file::create_dir_all(&dir).await?;

        let written = file::replace_file(path, record.encode()).await;
        written.map_err(|error| std::io::Error::other(error.to_string()))?;

        if core == 0 {
            // At startup, core 0 has loaded the files of cores that no longer exist. Its own file
            // now has their contents, so remove them.
            for other in self.late_files().await? {
                if other >= self.state.shared.shards.core_count {
                    file::remove(self.late_file(other)).await?;
                }
            }
        }
        Ok(())
    }

    /// The cores that have a file of downsampling windows to recompute.
    async fn late_files(&self) -> std::io::Result<Vec<u16>> {
        let dir = self.state.shared.data_dir.join(DIR);
        if !file::exists(&dir).await? {
            return Ok(Vec::new());
        }
        let entries = file::list_dir(&dir).await?;
        Ok(entries.iter().filter_map(|entry| entry.name.parse().ok()).collect())
    }

    /// Links this core's files of downsampling windows to recompute into the snapshot in `dir`.
    /// They are replaced atomically and never modified.
    pub(super) async fn link_late(&self, dir: &Path) -> std::io::Result<()> {
        debug_assert_eq!(self.late_file_lock.available(), 0, "the caller holds the file's lock");

        for core in self.own_late_files().await? {
            let to = dir.join(DIR).join(core.to_string());
            file::link_or_copy(self.late_file(core), to).await?;
        }
        Ok(())
    }

    /// The cores whose files of windows to recompute this core is responsible for: itself, and for
    /// core 0 those that no longer exist.
    async fn own_late_files(&self) -> std::io::Result<Vec<u16>> {
        let core = self.state.core.0;
        let is_ours = |other: &u16| {
            *other == core || core == 0 && *other >= self.state.shared.shards.core_count
        };
        Ok(self.late_files().await?.into_iter().filter(is_ours).collect())
    }

    /// Loads the downsampling windows to recompute and the late samples to forward that were saved
    /// before the restart.
    #[boxed]
    pub async fn restore_late(&self) {
        for other in self.own_late_files().await.unwrap_or_default() {
            let path = self.late_file(other);
            let record = match file::read_file(&path, FILE_BYTES_MAX).await {
                Ok(bytes) => DirtyRecord::decode(&bytes),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(_) => None,
            };

            let Some(record) = record else {
                let path = path.display();
                tracing::warn!(%path, "the late-windows file is corrupt: aggregated values may lack late samples");
                continue;
            };

            self.add_record(&record);
        }
        self.is_restored.set(true);
    }
}
