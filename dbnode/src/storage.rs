//! The storage of one core: [`DbNode`] is the write path, and holds a component for each other job.
//!
//! Every component owns its locks and counters, and has handles on the components below it only:
//!
//! 1. `CoreState`: the store, the commit log, the catalog and the clock. All components use it.
//! 2. [`BlockFiles`]: registers, quarantines and removes files. [`Scrubber`] and [`Retention`] need
//!    nothing else.
//! 3. [`FlushManager`]: flushes and eviction. [`Compactor`] merges the files that it writes.
//! 4. `Scanner`: finds and reads series in turns, for [`Reads`], [`Exemplars`] and [`Digests`].
//! 5. [`WindowManager`]: the downsampler, and the reads for its windows.
//! 6. [`Deleter`] and [`Snapshotter`], which hold back several of the others while they work, and
//!    [`Transfers`], which exchanges files with other nodes. `bucket` has a core's part in uploads.
//!
//! A write is appended to memory and to the commit log's pending payload, a few thousand samples
//! between yields, and returns once the log has acknowledged it. A read goes series by series and
//! yields often. The store may change meanwhile, but ordinals stay valid.

mod batches;
mod bucket;
mod budget;
mod clock;
mod compact;
mod compare;
mod delete;
mod deltas;
mod digests;
mod evict;
mod exemplars;
mod expire;
mod files;
mod find;
mod flush;
mod forward_windows;
mod free;
pub mod inventory;
mod late_windows;
mod measure;
mod merge;
mod opener;
mod parts;
mod peer_series;
mod read;
mod reader;
mod reclaim;
mod release;
mod replay;
mod retention;
mod scrub;
mod search;
mod snapshot;
mod state;
mod transfer;
mod window_job;
mod windows;

pub use bucket::{CoreFiles, KeptBlockFile};
pub use compact::Compactor;
pub use compare::SCAN_WITHIN;
pub use delete::{Deleter, PurgeResult, RewrittenFile};
pub use digests::Digests;
pub use exemplars::Exemplars;
pub use expire::{ExpiredRows, Expiry};
pub use files::{BlockFiles, CorruptFile};
pub use flush::{FlushManager, FlushOptions, FlushSetup, FlushStats};
pub use forward_windows::SeriesSink;
pub use parts::Part;
pub use read::Reads;
pub use retention::{Retention, lacking_bytes, until};
pub use scrub::Scrubber;
pub use snapshot::{SnapshotJob, Snapshotter};
pub use transfer::{ReceivedFiles, TransferError, Transfers};
pub use windows::WindowManager;

pub use crate::read_range::range_ns;

use crate::catalog::Catalog;
use crate::changes::{AGES, ChangedSeries, SeriesValues};
use crate::cluster_time::{ClockReading, ClusterTime};
use crate::downsample::RawTarget;
use crate::memory::NoMemory;
use crate::request::{Destination, Origin, WriteJob, WriteResponse};
use crate::shared::Shared;
use crate::turn::QueryTurns;
use find::Scanner;
use m3_io::budget::WAIT_MAX;
use m3_io::panics::{self, Panicked, abort_on_panic_future};
use m3_io::time::Monotonic;
use m3_io::{boxed, failpoint, time};
use m3_metric::labels::METRIC_NAME;
use m3_metric::samples::SampleRange;
use m3_metric::{Extra, Labels, NamespaceId, Sample, Samples, SeriesOrdinal, Span};
use m3_shard::commitlog::{CommitLog, LogFailed, LogRejection, Payload};
use m3_shard::series::AggregateMode;
use m3_shard::{
    Admission, CoreStore, LearnedSeries, NamespaceStore, StoreOutcome, ValidationResult,
};
use reclaim::AdmittedSamples;
use state::CoreState;
use std::cell::RefCell;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Samples that a write stores before it yields and checks the memory limit.
const SAMPLES_AT_ONCE: usize = 4096;
/// Native histograms that a write stores before it yields. One costs as much as about ten floats,
/// and sometimes thousands.
const HISTOGRAMS_AT_ONCE: usize = 256;
/// Series that are checked against the series limit between two yields.
const ADMITTED_AT_ONCE: usize = 512;
/// A sample that is older than this on arrival is late, and invalidates cached query results.
pub const LATE_AFTER: Span = Span::from_s(240);
/// After a write has panicked, how long this core waits before it ends the process itself. Normally
/// the core that received the request quarantines the body and ends the process first.
const END_WITHIN: Duration = Duration::from_secs(2);

/// Storage of one core.
pub struct DbNode {
    state: Rc<CoreState>,
    scanner: Rc<Scanner>,
    series_tenants: RefCell<SeriesValues>,
    series_metrics: RefCell<SeriesValues>,
    pub files: Rc<BlockFiles>,
    pub flusher: Rc<FlushManager>,
    pub compactor: Rc<Compactor>,
    pub windows: Rc<WindowManager>,
    pub reads: Reads,
    pub exemplars: Exemplars,
    pub digests: Rc<Digests>,
    pub deleter: Deleter,
    pub retention: Retention,
    pub scrubber: Scrubber,
    pub snapshotter: Snapshotter,
    pub transfers: Transfers,
}

impl DbNode {
    /// Assembles the storage of a core from its `store` and its commit log.
    #[must_use]
    pub fn new(
        store: CoreStore,
        log: CommitLog,
        catalog: Arc<Catalog>,
        shared: Arc<Shared>,
        flushing: FlushSetup,
    ) -> Self {
        let FlushSetup { flusher, helper, options, epoch, register } = flushing;
        let state = Rc::new(CoreState::new(store, log, catalog, shared));
        let files = Rc::new(BlockFiles::new(state.clone(), register));
        let flusher = FlushManager::new(state.clone(), files.clone(), flusher, options, epoch);
        let flusher = Rc::new(flusher);
        let compactor =
            Rc::new(Compactor::new(state.clone(), files.clone(), flusher.clone(), helper));
        let scanner = Rc::new(Scanner::new(state.clone(), files.clone(), flusher.clone()));
        let windows = Rc::new(WindowManager::new(state.clone(), scanner.clone()));
        let digests = Rc::new(Digests::new(state.clone(), scanner.clone()));

        Self {
            reads: Reads::new(state.clone(), scanner.clone()),
            exemplars: Exemplars::new(state.clone(), scanner.clone()),
            deleter: Deleter::new(
                state.clone(),
                files.clone(),
                flusher.clone(),
                compactor.clone(),
                windows.clone(),
                digests.clone(),
            ),
            retention: Retention::new(state.clone(), files.clone()),
            scrubber: Scrubber::new(state.clone(), files.clone()),
            snapshotter: Snapshotter::new(state.clone(), files.clone(), windows.clone()),
            transfers: Transfers::new(
                state.clone(),
                files.clone(),
                flusher.clone(),
                compactor.clone(),
                windows.clone(),
            ),
            series_tenants: RefCell::default(),
            series_metrics: RefCell::default(),
            state,
            scanner,
            files,
            flusher,
            compactor,
            windows,
            digests,
        }
    }

    /// The namespaces as this core knows them.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.state.catalog()
    }

    #[must_use]
    pub fn log(&self) -> &CommitLog {
        &self.state.log
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.state.shared.data_dir
    }

    /// The storage state and limits that all cores of the node share.
    #[must_use]
    pub fn shared(&self) -> &Shared {
        &self.state.shared
    }

    /// The bytes of memory that queries on this core hold for samples loaded from block files.
    #[must_use]
    pub fn read_batch_bytes(&self) -> u64 {
        self.state.batches.bytes()
    }

    /// The scheduler that gives each query on this core its time slices.
    #[must_use]
    pub fn turns(&self) -> &QueryTurns {
        &self.scanner.turns
    }

    /// The in-memory store, for reading.
    #[must_use]
    pub fn store(&self) -> std::cell::Ref<'_, CoreStore> {
        self.state.store.borrow()
    }

    /// Nanoseconds since the epoch; in a cluster, according to the majority of nodes.
    #[must_use]
    pub fn now_ns(&self) -> i64 {
        self.state.now_ns()
    }

    /// The time according to this node and its peers.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        self.state.cluster_time()
    }

    pub fn set_peer_clock(&self, node: Arc<str>, reading: ClockReading) {
        self.state.peer_clocks.borrow_mut().set(node, reading);
    }

    pub fn retain_peer_clocks(&self, is_member: impl Fn(&str) -> bool) {
        self.state.peer_clocks.borrow_mut().retain(is_member);
    }

    /// Sets the warning that every read returns while the node has lost samples that no replica
    /// could restore. `None` removes the warning.
    pub fn set_loss_warning(&self, warning: Option<String>) {
        self.state.loss_warning.replace(warning);
    }

    /// Whether the node lacks samples that no replica could restore.
    #[must_use]
    pub fn has_unrecovered_loss(&self) -> bool {
        self.state.loss_warning.borrow().is_some()
    }

    /// The oldest timestamp that a namespace still serves. Earlier samples are past retention.
    #[must_use]
    pub fn kept_from(&self, namespace: NamespaceId) -> i64 {
        self.state.kept_from(namespace)
    }

    /// Frees the memory of evicted series, once the running queries have ended. An eviction
    /// renumbers the remaining series, so call this only after all cores have forgotten the old
    /// series numbers.
    #[boxed]
    pub async fn end_eviction(&self, namespace: NamespaceId) {
        if let Some(queries) = self.state.with(namespace, |store| store.volumes_mut().queries()) {
            queries.await;
        }
        let room = if self.flusher.is_reclaiming() { 0 } else { self.scanner.spare_bytes() };
        self.windows.with_downsampler(|downsampler| {
            downsampler.follow_moves(&self.state.store.borrow(), namespace, room);
        });
        let old = self.state.with(namespace, NamespaceStore::end_eviction);
        self.flusher.free_evicted(old).await;
    }

    /// Switches to the conflict rule of a cluster: of two samples with the same timestamp, the
    /// sample with the higher stamp (a write time that the coordinator assigns) wins, not the last
    /// one written.
    pub fn become_replica(&self) {
        self.state.store.borrow_mut().become_replica();
    }

    /// Replaces the catalog: the namespaces, rules and limits that this core uses. Never waits or
    /// fails: stored data is not touched, whatever the new namespace options are.
    pub fn set_catalog(&self, catalog: Arc<Catalog>) {
        catalog.apply(&mut self.state.store.borrow_mut());
        let downsampling = Arc::clone(&catalog.downsampling);
        self.windows.downsampler.borrow_mut().set(downsampling, self.state.now_ns());
        *self.state.catalog.borrow_mut() = catalog;
        self.series_tenants.take();
        self.series_metrics.take();
        self.state.note_change();
        self.retention.note_hidden();
    }

    /// Appends samples to memory and to the commit log's pending payload. Their labels and
    /// histograms are in `buffer`. Accepted samples are durable once [`Self::acknowledged`]
    /// returns.
    pub async fn write(&self, to: Destination, samples: &Samples, buffer: &[u8]) -> WriteResponse {
        if samples.is_empty() {
            return WriteResponse::default();
        }

        self.state.shared.memory.huge_pages.note_samples(samples.len() as u64);
        if self.state.replaying.get() {
            Box::pin(self.wait_unless_deferred(to.namespace, samples.len())).await;
        }
        let until = time::now().plus(WAIT_MAX);
        self.flusher.wait_to_write(until).await;

        let _late = self.windows.expect_late(to, samples).await;
        self.write_parts(to, samples, buffer, until).await.unwrap_or_else(|error| {
            let mut response = WriteResponse::default();
            match error {
                WriteError::Log(failed) => response.counts.fail(failed.to_string()),
                WriteError::Full(text) => response.counts.retryable.add(samples.len() as u64, text),
                WriteError::Panicked(panicked) => response.panicked = Some(panicked),
            }
            response
        })
    }

    /// A counter that increases whenever old samples change. The query cache compares it with the
    /// value in the responses that its entries were built from.
    #[must_use]
    pub fn last_change(&self) -> u64 {
        self.state.last_change()
    }

    /// The [`Self::last_change`] counter of every core. It is read from shared memory, so no core
    /// is woken.
    pub fn last_changes(&self) -> impl Iterator<Item = u64> {
        self.state.shared.changes.all()
    }

    /// The change counters of all cores for a tenant, some metrics, or both. The query cache
    /// compares them to detect stale results. The result has one counter for changes of any age,
    /// and one for the changes of samples older than each of [`AGES`].
    #[must_use]
    pub fn last_changes_of(
        &self,
        tenant: Option<&str>,
        metrics: &[String],
    ) -> [u64; AGES.len() + 1] {
        self.state.shared.series_changes.last(tenant, metrics)
    }

    /// Invalidates cached query results if the oldest sample of a write, at `first_ns`, is older
    /// than [`LATE_AFTER`]. If `series` is given, only the results of its tenants and metrics are
    /// invalidated.
    pub fn note_if_late(&self, first_ns: i64, series: Option<&ChangedSeries>) {
        if first_ns < self.late_before_ns() {
            self.state.note_change_of(series);
        }
    }

    fn late_before_ns(&self) -> i64 {
        self.state.cluster_time().latest_ns().saturating_sub(LATE_AFTER.0)
    }

    /// The tenants and metrics of the late samples of a write, for [`Self::note_if_late`]. Samples
    /// count as late from half of [`LATE_AFTER`] on, since they may become late during the write.
    ///
    /// `None` if even the oldest sample, at `first_ns`, is not late, or if no query reads the
    /// change counters by tenant and metric.
    #[must_use]
    pub fn late_series(
        &self,
        store: &NamespaceStore,
        samples: (&[Sample], &[u8]),
        first_ns: i64,
    ) -> Option<ChangedSeries> {
        if !self.state.shared.series_changes.is_read() {
            return None;
        }
        let late_ns = self.late_before_ns().saturating_add(LATE_AFTER.0 / 2);
        if first_ns >= late_ns {
            return None;
        }

        let catalog = self.state.catalog.borrow();
        let tenants = catalog.tenants.as_ref().map(|tenancy| {
            self.series_tenants.borrow_mut().of_late(store, &tenancy.label, samples, late_ns)
        });
        let metrics =
            self.series_metrics.borrow_mut().of_late(store, METRIC_NAME, samples, late_ns);
        Some(ChangedSeries { tenants: tenants.unwrap_or_default(), metrics, first_ns })
    }

    /// Invalidates the cached query results and block digests that `samples` affect.
    #[inline]
    fn note_late(&self, store: &NamespaceStore, samples: &[Sample], buffer: &[u8]) {
        let namespace = store.id();
        let first_ns = samples.iter().map(|sample| sample.timestamp.0).fold(i64::MAX, i64::min);
        let series = self.late_series(store, (samples, buffer), first_ns);
        self.note_if_late(first_ns, series.as_ref());
        if self.state.digests.borrow().reaches(first_ns) {
            self.state.invalidate_digests(namespace, samples);
        }
    }

    /// An upper bound on the bytes that the samples `part` of a write add to the commit log. Label
    /// lengths are looked up only if the log has not already reserved space for the worst case.
    fn log_bytes_max(&self, namespace: NamespaceId, part: SampleRange<'_>, buffer: &[u8]) -> u64 {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return 0 };
        let extras = part.extras().map(|extra| 1 + usize::from(extra.details.stamp_ms != 0)).sum();
        let most = |bytes| Payload::added_bytes_max(part.len(), extras, bytes);
        let bytes_max = most(store.label_bytes_max(part.len()) + buffer.len() as u64);
        if self.state.log.holds(bytes_max) {
            return bytes_max;
        }

        let labels = part.as_slice().iter().map(|sample| match sample.series.to_ordinal() {
            Some(ordinal) => store.labels_len(SeriesOrdinal(ordinal)),
            None => u64::from(sample.series.labels_len()),
        });
        let histograms = part.extras().filter_map(|extra| extra.histogram);
        let histograms = histograms.map(|histogram| u64::from(histogram.len));
        bytes_max.min(most(labels.sum::<u64>() + histograms.sum::<u64>()))
    }

    /// Waits until the commit log has acknowledged all earlier appends, and records a failure in
    /// `response`.
    pub async fn acknowledged(&self, response: &mut WriteResponse) {
        if response.panicked.is_some() || response.counts.retryable.count > 0 {
            return;
        }
        self.windows.save_late().await;
        if let Err(failed) = abort_on_panic_future(pin!(self.state.log.acknowledged())).await {
            response.counts.fail(failed.to_string());
        }
    }

    /// Waits until the commit log has acknowledged everything that the core has stored.
    pub async fn synced(&self) -> Result<(), LogRejection> {
        self.state.synced().await
    }

    /// Writes samples in chunks, yielding and checking the memory limit in between.
    async fn write_parts(
        &self,
        to: Destination,
        samples: &Samples,
        buffer: &[u8],
        until: Monotonic,
    ) -> Result<WriteResponse, WriteError> {
        let mut response = WriteResponse::default();
        let mut done = 0;

        while done < samples.len() {
            let end = samples.len().min(done + SAMPLES_AT_ONCE);
            let admitted = match self.admit_part(to, (samples, buffer), done..end, until).await {
                Ok(admitted) => admitted,
                Err(full) => {
                    response.counts.unavailable.add((samples.len() - done) as u64, full.text);
                    break;
                }
            };

            self.state.check_usable().map_err(|_| WriteError::ending())?;
            let part = samples.part(done..done + admitted.count);
            let part = part.with_histograms(HISTOGRAMS_AT_ONCE);
            let bytes_max = self.log_bytes_max(to.namespace, part, buffer);
            abort_on_panic_future(pin!(self.state.log.room(bytes_max))).await?;

            // A panic here leaves series inconsistent, so the node exits once the core that holds
            // the request body has saved it for inspection (`quarantine.rs`). Until then neither
            // the store nor the commit log's write buffer is used.
            match panics::catch_before_abort(|| self.write_part(to, part, buffer)) {
                Ok(Some(written)) => response.add(written, done),
                Ok(None) => return Err(WriteError::deleted()),
                Err(panicked) => {
                    self.state.is_poisoned.set(true);
                    self.state.log.abort(&panicked.text);
                    return Err(WriteError::Panicked(panicked));
                }
            }
            done += part.len();

            if admitted.reservation.is_some() {
                // Measure resident memory again before the reservation is dropped, so that the new
                // series always count as either reserved or resident.
                self.state.shared.memory.budget().read_again();
                self.flusher.publish_flush_bytes();
            }
        }

        Ok(response)
    }

    /// Admits the samples with the indexes `part` of a write: waits until there is memory for their
    /// new series, or fails. Yields to other tasks before every part but the first.
    async fn admit_part(
        &self,
        to: Destination,
        (samples, buffer): (&Samples, &[u8]),
        part: Range<usize>,
        until: Monotonic,
    ) -> Result<AdmittedSamples, NoMemory> {
        // Downsampled values skip the memory check: they are few, and no client would resend them.
        let is_checked = to.origin != Origin::Windows;
        if part.start > 0 {
            if is_checked {
                self.flusher.continue_write(until).await?;
            }
            m3_io::yield_now().await;
        }

        // The store of a core that is about to exit may be inconsistent.
        if !is_checked || self.state.check_usable().is_err() {
            return Ok(AdmittedSamples { count: part.len(), reservation: None });
        }
        self.flusher.admit_series(to.namespace, (&samples.as_slice()[part], buffer), until).await
    }

    /// Stores some samples of a write, and passes them on to the downsampler. Returns `None` if the
    /// namespace was deleted.
    fn write_part(
        &self,
        to: Destination,
        part: SampleRange<'_>,
        buffer: &[u8],
    ) -> Option<StoreOutcome> {
        let Destination { namespace, origin, .. } = to;
        let now_ns = self.state.now_ns();
        let mut stores = self.state.store.borrow_mut();
        let catalog = self.state.catalog.borrow();
        if catalog.is_deleted(namespace) && origin != Origin::Copy {
            return None;
        }

        let store = stores.namespace_mut(namespace)?;
        let config = &catalog.downsampling;
        let mode = match origin {
            _ if config.source != Some(namespace) || !config.is_used() => AggregateMode::Off,
            Origin::Client => AggregateMode::ByRoute,
            Origin::AggregateOnly => AggregateMode::Only,
            Origin::Direct | Origin::Windows | Origin::Replica | Origin::Copy => AggregateMode::Off,
        };
        failpoint("store", buffer);
        store.set_aggregate_mode(mode);

        let mut payload = self.state.log.pending();
        let mut written = store.write(part, buffer, &mut payload);

        // This must follow the write: another core that sees the changed counter must also find the
        // new series in this core's Bloom filter.
        self.note_late(store, part.as_slice(), buffer);
        self.windows.note_for_targets((to, store), part.as_slice(), &written.learned);
        if store.volumes().is_replica() && self.may_lose_to_files(part, now_ns) {
            written.superseded_by = written.superseded_by.max(Some(0));
        }

        if mode != AggregateMode::Off {
            // The store has not written the samples that depend on downsampling rules
            // (`handed_back`). The downsampler decides where they go, and writes them.
            store.set_aggregate_mode(AggregateMode::ByRoute);
            let keeps_raw = mode == AggregateMode::ByRoute;
            let to = RawTarget { namespace, keeps_raw, is_only_copy: to.is_only_copy };
            let mut downsampler = self.windows.downsampler.borrow_mut();
            downsampler.take(&mut stores, to, &mut written, now_ns, &mut payload);
        } else if origin == Origin::Replica
            && config.is_made_of(namespace)
            && catalog.may_aggregate(part.as_slice())
        {
            self.windows.downsampler.borrow_mut().note_pulled(part.as_slice(), buffer, now_ns);
        }
        Some(written)
    }

    /// Whether `part` has a sample that has no stamp (a write time that resolves conflicts), and is
    /// old enough to collide with a sample that exists only in a block file. Writes are compared
    /// with memory only, so the coordinator has to send such a sample again with a stamp, to be
    /// sure that it wins.
    fn may_lose_to_files(&self, part: SampleRange<'_>, now_ns: i64) -> bool {
        let age = time::now().since(self.flusher.in_memory_since());
        let until_ns = now_ns.saturating_sub(age.as_nanos() as i64);
        let until_ns = until_ns.max(self.transfers.received_until_ns.get());
        let is_old = |sample: &Sample| sample.timestamp.0 <= until_ns;
        let is_unstamped = |extra: Option<&Extra>| extra.is_none_or(|of| of.details.stamp_ms == 0);
        // Check only the timestamps first, without branches: almost always no sample is that old.
        part.as_slice().iter().fold(false, |any, sample| any | is_old(sample))
            && part.iter().any(|(sample, extra)| is_old(&sample) && is_unstamped(extra))
    }

    /// Counts the samples of a write that validation rejected.
    pub fn note_rejected(&self, namespace: NamespaceId, judgement: &ValidationResult) {
        if let Some(store) = self.state.store.borrow_mut().namespace_mut(namespace) {
            store.note_rejected(judgement.out_of_window);
        }
        judgement.ahead.into_iter().for_each(|ahead| self.state.note_ahead(ahead));
    }

    /// Counts samples that this core, as coordinator, has rejected because of the series limit, and
    /// so has not sent to the replicas.
    pub fn note_exhausted(&self, namespace: NamespaceId, count: u64) {
        self.state.with(namespace, |store| store.note_exhausted(count));
    }

    /// Says for each series whether it is within the series limit; `None` if there is no limit.
    /// The list ends early if the namespace is missing.
    #[boxed]
    pub async fn admit(&self, namespace: NamespaceId, series: &[Labels]) -> Option<Vec<Admission>> {
        if self.state.with(namespace, |store| store.has_series_limit()) == Some(false) {
            return None;
        }

        let mut admissions = Vec::with_capacity(series.len());
        for some in series.chunks(ADMITTED_AT_ONCE) {
            let now = time::now();
            let admit = |store: &mut NamespaceStore| {
                admissions.extend(some.iter().map(|labels| store.admit(labels.as_bytes(), now)));
            };
            if self.state.check_usable().is_err() || self.state.with(namespace, admit).is_none() {
                break;
            }
            m3_io::yield_now().await;
        }

        Some(admissions)
    }

    /// Stores the samples of a job, and waits until they are durable. Must not be canceled.
    pub async fn run_write_job(&self, job: WriteJob) -> WriteResponse {
        let WriteJob { to, samples, buffer, epoch } = job;
        let mut response = self.write(to, &samples, &buffer).await;

        // Release these before waiting for the sync. The sender can reuse the buffer only when no
        // other core holds it. And `epoch` marks this write as in progress, which makes an eviction
        // wait, since the write may use the old series numbers.
        drop((buffer, epoch));
        self.acknowledged(&mut response).await;

        if let Some(panicked) = response.panicked.clone() {
            // The sender's core exits the process after saving the request body for inspection.
            // This is the fallback in case that core is gone.
            m3_io::spawn(async move {
                time::sleep(END_WITHIN).await;
                panic!("storing a request panicked: {}", panicked.text);
            });
        }
        response
    }
}

impl WriteResponse {
    /// Adds the outcome of storing one part of a write, whose first sample has the index `begin`.
    fn add(&mut self, part: StoreOutcome, begin: usize) {
        let begin = u32::try_from(begin).expect("samples of a request are bounded");
        self.counts += part.counts;
        self.superseded_by = self.superseded_by.max(part.superseded_by);
        let moved = |one: LearnedSeries| LearnedSeries { position: begin + one.position, ..one };
        self.learned.extend(part.learned.into_iter().map(moved));
    }
}

/// Why samples could not be written.
enum WriteError {
    Log(LogFailed),
    /// The disk is full; the text is for the sender.
    Full(String),
    Panicked(Panicked),
}

impl WriteError {
    fn deleted() -> Self {
        Self::Log(LogFailed::NamespaceDeleted)
    }

    fn ending() -> Self {
        Self::Log(LogFailed::Stopping)
    }
}

impl From<LogRejection> for WriteError {
    fn from(rejected: LogRejection) -> Self {
        match rejected {
            LogRejection::Failed(failed) => Self::Log(failed),
            LogRejection::Full(full) => Self::Full(full.to_string()),
        }
    }
}
