//! Flushes samples from memory to block files, which bounds memory and the commit log.
//!
//! A flush starts by freezing the store and cutting the commit log, without yielding in between.
//! The frozen samples are written to block files while new ones arrive. Once they are durable, the
//! log before the cut is released; the samples stay in memory until the next flush. Block files
//! hold no exemplars, so these are first rewritten to the log after the cut.
//!
//! A failed flush is retried with the same samples, which the commit log keeps until then.

use super::files::BlockFiles;
use super::reclaim::Reclaimer;
use super::state::CoreState;
use crate::memory;
use m3_io::budget::PendingRelease;
use m3_io::idle::Helper;
use m3_io::time::Monotonic;
use m3_io::{Notify, Semaphore, boxed, file, race, time, yield_now};
use m3_metric::NamespaceId;
use m3_shard::block::{self, FinishedFile, Volume};
use m3_shard::commitlog::{Generation, LogFailed, LogRejection, SegmentId};
use m3_shard::flush::{FlushError, Flusher};
use m3_shard::register::{NeededSegments, RegisterChange, RegisterFile};
use m3_shard::replay::ReplayStats;
use m3_shard::tombstones::FileNumber;
use m3_shard::{NamespaceStore, OldSeries};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a core waits after a failed flush or compaction.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often a core checks whether queries still use samples or files that are to be removed.
pub(super) const QUERIES_EVERY: Duration = Duration::from_millis(20);
/// A block is flushed this long after its end, to leave time for out-of-order samples.
pub(super) const LATE_NS: i64 = 10 * 60 * 1_000_000_000;
/// Series whose memory is freed between two yields.
const SERIES_AT_ONCE: usize = 1024;
/// A core has few series if they are at most 1/N of [`FlushOptions::series_per_log`]. Its flushes
/// are then short, so the size of new labels does not postpone them.
const FEW_SERIES_PART: u64 = 10;
/// When memory is scarce, a core flushes at 1/N of the usual commit log size. A smaller flush would
/// free too little.
const SCARCE_PART: u64 = 8;
/// A commit log of this many times the flush threshold is flushed before shutdown. The labels of
/// many series can make it that long.
const LONG_LOG_FACTOR: u64 = 2;
/// An idle core multiplies the interval of its periodic checks by this.
const IDLE_INTERVAL_FACTOR: u32 = 5;
/// Commit logs that together are shorter than this stay at shutdown. Their replay takes a
/// millisecond, and a flush would leave a tiny file for each core and block.
const SHORT_LOGS_BYTES: u64 = 64 << 10;
/// Bytes of exemplars that are rewritten to the commit log at once.
const LOG_BYTES_AT_ONCE: u64 = 1 << 20;

/// When a core flushes and compacts.
#[derive(Clone, Copy, Debug)]
pub struct FlushOptions {
    /// Commit log size that triggers a flush.
    pub log_bytes_max: u64,
    /// With more active series than this, the trigger size grows in proportion: twice the series,
    /// twice the log. A flush has a fixed cost for each series, which more samples amortize.
    pub series_per_log: u64,
    /// The upper bound on the grown trigger size, derived from the memory limit.
    pub grown_log_bytes_max: u64,
    /// How often the core checks whether a flush is due.
    pub check_every: Duration,
    /// Number of files at which a block is compacted even though it still receives samples.
    pub files_per_block_max: usize,
    /// The longest period into which old blocks are merged on the disk; zero for none.
    pub period_max: m3_metric::Span,
    /// Number of tombstones in a namespace at which deleted samples are purged from disk.
    pub tombstones_max: usize,
    /// Minimum number of series without samples that makes an eviction worthwhile.
    pub unused_series_min: u32,
}

/// The threads and the persistent state that startup hands to a core's storage.
pub struct FlushSetup {
    pub(super) flusher: Flusher,
    pub(super) helper: Helper,
    pub(super) options: FlushOptions,
    pub(super) epoch: u32,
    pub(super) register: RegisterFile,
}

/// Flushes a core's samples to block files, and evicts series that have none left in memory.
pub struct FlushManager {
    pub(super) state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    flusher: Flusher,
    /// The number of this run in the names of block files.
    epoch: u32,
    pub(super) options: FlushOptions,
    /// Bytes that were replayed at startup and are not flushed yet.
    replayed_bytes: Cell<u64>,
    /// Label bytes of the replayed series. They take far more space in memory than in the log.
    replayed_labels: Cell<u64>,
    /// Commit log bytes that a flush has cut off but not yet released.
    unreleased_bytes: Cell<u64>,
    /// While shutdown waits for the commit log to shrink: the size that it may keep.
    stop_bytes_max: Cell<Option<u64>>,
    /// Wakes the flush loop before its next periodic check.
    hurry: Notify,
    /// Whether nothing was written between the last two checks, and no flush is needed soon.
    is_idle: Cell<bool>,
    /// Bytes of exemplars that were rewritten to the commit log since the last cut.
    repeated_bytes: Cell<u64>,
    /// Whether the commit logs of earlier runs are deleted. No log of this run may be released
    /// before that.
    are_old_logs_gone: Cell<bool>,
    /// Whether the last flush released its part of the commit log.
    is_log_released: Cell<bool>,
    /// Whether this core is counted in [`crate::Shared::cores_rejecting`].
    is_rejecting: Cell<bool>,
    /// The highest file number that the core has used or skipped in this run.
    number: Cell<u32>,
    /// When the last flush began, in nanoseconds since the epoch.
    begun_ns: Cell<i64>,
    /// When the last flush and the one before it froze their samples; initially the start time.
    frozen_at: Cell<[Monotonic; 2]>,
    /// Memory has all samples that were written after this.
    in_memory_since: Cell<Monotonic>,
    stats: Cell<FlushStats>,
    /// Whether samples are being written to files.
    is_writing: Cell<bool>,
    /// Whether memory still holds the samples of the last flush.
    has_written: Cell<bool>,
    /// How often [`Self::request_cleanup`] was called, and how many of these calls are carried out.
    cleanups: Cell<(u64, u64)>,
    pub(super) reclaimer: Reclaimer,
    /// Held while this core is able to free memory, so that requests wait instead of failing.
    pending_release: RefCell<Option<PendingRelease>>,
    /// Held while samples are deleted from memory, to keep a flush from starting.
    pub(super) freezing: Semaphore,
}

/// Flush and compaction counters since startup.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushStats {
    pub flushes: u64,
    pub failures: u64,
    pub files: u64,
    /// Block files that compaction replaced.
    pub merged: u64,
    /// Series evicted from memory.
    pub series_left: u64,
    /// Attempts to free memory near the limit that did, and that did not, evict series.
    pub helpful_reclaims: u64,
    pub fruitless_reclaims: u64,
    /// How long the flush in progress has been running; 0 if none is.
    pub running_s: u64,
}

impl FlushSetup {
    /// What a core needs for flushing. `epoch` numbers this run of the node in the names of block
    /// files.
    #[must_use]
    pub fn new(
        (flusher, helper): (Flusher, Helper),
        options: FlushOptions,
        epoch: u32,
        register: RegisterFile,
    ) -> Self {
        Self { flusher, helper, options, epoch, register }
    }
}

impl FlushManager {
    pub(super) fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        flusher: Flusher,
        options: FlushOptions,
        epoch: u32,
    ) -> Self {
        Self {
            state,
            files,
            flusher,
            epoch,
            options,
            replayed_bytes: Cell::new(0),
            replayed_labels: Cell::new(0),
            unreleased_bytes: Cell::new(0),
            stop_bytes_max: Cell::new(None),
            hurry: Notify::new(),
            is_idle: Cell::new(false),
            repeated_bytes: Cell::new(0),
            are_old_logs_gone: Cell::new(false),
            is_log_released: Cell::new(false),
            is_rejecting: Cell::new(false),
            number: Cell::new(0),
            begun_ns: Cell::new(time::wall_ns()),
            frozen_at: Cell::new([time::now(); 2]),
            in_memory_since: Cell::new(time::now()),
            stats: Cell::default(),
            is_writing: Cell::new(false),
            has_written: Cell::new(false),
            cleanups: Cell::default(),
            reclaimer: Reclaimer::default(),
            pending_release: RefCell::new(None),
            freezing: Semaphore::new(1),
        }
    }

    /// Whether samples are being written to files that are not on the core's list yet.
    pub(super) const fn is_writing(&self) -> bool {
        self.is_writing.get()
    }

    /// A point in time such that all samples written since then are still in memory.
    pub(super) fn in_memory_since(&self) -> Monotonic {
        self.in_memory_since.get()
    }

    /// The number that identifies this run of the node, from startup to exit, in the names of block
    /// files.
    #[must_use]
    pub const fn epoch(&self) -> u32 {
        self.epoch
    }

    /// The highest file number that the core has used or skipped ([`Self::skip_files_to`]) in this
    /// run, or 0 if none. A file with that number may be unfinished, or may not exist.
    pub(super) const fn last_file(&self) -> FileNumber {
        FileNumber { epoch: self.epoch, number: self.number.get() }
    }

    /// Makes the core number its next files above `number`. Returns the highest file number that it
    /// has used or skipped.
    pub fn skip_files_to(&self, number: u32) -> u32 {
        self.number.update(|last| last.max(number));
        self.number.get()
    }

    /// Asks the core to evict all series without samples and to release its commit log soon, even
    /// if the series are few and the log is short.
    pub fn request_cleanup(&self) {
        self.cleanups.update(|(requested, done)| (requested + 1, done));
    }

    /// Whether a [`Self::request_cleanup`] is not carried out yet.
    #[must_use]
    pub const fn is_cleanup_pending(&self) -> bool {
        let (requested, done) = self.cleanups.get();
        requested > done
    }

    /// A new position in write order for a block file: one that no file of this core has, and that
    /// no tombstone names yet.
    pub(super) fn next_volume(&self) -> Volume {
        self.number.set(self.number.get() + 1);
        Volume { epoch: self.epoch, number: self.number.get(), merges: 0 }
    }

    /// How often a core looks for work in the background.
    #[must_use]
    pub const fn check_every(&self) -> Duration {
        self.options.check_every
    }

    /// The number of tombstones in a namespace at which deleted samples are purged from disk.
    #[must_use]
    pub const fn tombstones_max(&self) -> usize {
        self.options.tombstones_max
    }

    /// Counts the commit logs that were replayed at startup toward the size at which the next flush
    /// is due.
    pub fn set_replayed(&self, replay: &ReplayStats) {
        self.replayed_bytes.set(replay.bytes);
        let store = self.state.store.borrow();
        self.replayed_labels.set(store.namespaces().map(NamespaceStore::label_bytes).sum());
    }

    /// Records that the commit logs from before the restart are deleted, so flushes may now
    /// truncate the current commit log.
    pub fn set_old_logs_gone(&self) {
        self.are_old_logs_gone.set(true);
    }

    #[must_use]
    pub fn stats(&self) -> FlushStats {
        let running_ns = match self.is_writing.get() {
            true => time::wall_ns().saturating_sub(self.begun_ns.get()),
            false => 0,
        };
        let running_s = u64::try_from(running_ns / 1_000_000_000).unwrap_or_default();
        FlushStats { running_s, ..self.stats.get() }
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut FlushStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }

    /// Waits until a flush is due, and flushes. Fails if the commit log fails or is closed.
    #[boxed]
    pub async fn flush_when_due(&self) -> Result<(), LogFailed> {
        // By now the caller has freed the series that the previous call evicted, so record that
        // memory was released.
        self.note_release();

        let mut logged_bytes = None;
        loop {
            let bytes = self.state.log.stats().bytes;
            self.is_idle.set(logged_bytes.replace(bytes) == Some(bytes) && !self.is_needed_soon());
            race(self.next_check(self.options.check_every), self.hurry.notified()).await;

            // While memory still has the samples of the last flush (`has_written`), make no attempt
            // to evict series. Freeing those samples, further below, is cheaper and may be enough.
            let is_due = self.is_flush_due();
            let is_attempt = !self.has_written.get() && self.begin_attempt();
            if is_due || is_attempt {
                // After a flush the commit log repeats the labels and numbers of all series, so
                // renumbering them now costs nothing. Evict only if the last flush truncated the
                // log: otherwise the log may have samples of an evicted series, and a deletion
                // could no longer find that series.
                let may_evict = self.is_log_released.get() && !self.is_stopping();
                let (wanted, _) = self.cleanups.get();
                if may_evict {
                    self.evict_before_flush().await?;
                }

                self.free_if_scarce().await;
                self.flush().await?;
                self.await_writes();
                if may_evict {
                    self.cleanups.update(|(requested, _)| (requested, wanted));
                }
                return Ok(());
            }

            if self.has_written.get() && self.unflushed_samples() >= self.options.log_bytes_max {
                // With many series, flushes are far apart. Enough samples have arrived since the
                // last one to serve queries of recent data, so free the flushed samples without
                // waiting for the next flush.
                self.free_written(true).await;
                self.has_written.set(false);
            }

            if self.has_written.get() && (self.is_memory_wanted() || self.has_new_shortages()) {
                self.free_flushed().await;
                self.note_release();
            }
            self.update_pending_release();
        }
    }

    fn is_needed_soon(&self) -> bool {
        self.is_stopping() || self.is_cleanup_pending() || self.state.shared.memory.is_scarce()
    }

    /// Sleeps until the next run of a periodic check with the interval `every`. An idle core uses a
    /// longer interval, since each check wakes the core.
    pub(super) async fn next_check(&self, every: Duration) {
        time::tick(if self.is_idle.get() { every * IDLE_INTERVAL_FACTOR } else { every }).await;
    }

    /// If the commit log has more bytes than this at shutdown, it is flushed while the node still
    /// serves requests.
    #[must_use]
    pub const fn serving_bytes_max(&self) -> u64 {
        self.options.log_bytes_max.saturating_mul(LONG_LOG_FACTOR)
    }

    /// Whether shutdown should flush the commit logs, which have `bytes` on all cores together.
    /// Never with a series limit: only the log tells the next start which series were admitted.
    #[must_use]
    pub fn is_worth_emptying(&self, bytes: u64) -> bool {
        let has_limit =
            self.state.store.borrow().namespaces().any(NamespaceStore::has_series_limit);
        !has_limit && bytes >= SHORT_LOGS_BYTES.min(self.options.log_bytes_max)
    }

    /// For shutdown: flushes until the commit log has at most `bytes_max` bytes. Gives up at the
    /// time `until`, or after a failed flush.
    #[boxed]
    pub async fn shorten_log(&self, bytes_max: u64, until: Monotonic) {
        let before = self.stats.get();
        // Limit the flushes, since peers may go on writing. Two are needed, because the first flush
        // of a run does not release the log.
        let flushes_max = 2 + u64::from(self.is_writing.get());
        let should_stop = || {
            let stats = self.stats.get();
            // A core can truncate its log only after every core has flushed and the logs of earlier
            // runs are deleted. With `bytes_max` above zero, a core with a short log may never
            // flush, so do not wait for that.
            let is_stuck = bytes_max > 0 && self.awaits_other_cores();
            let are_done = is_stuck || stats.flushes >= before.flushes + flushes_max;
            are_done || stats.failures > before.failures || time::now() >= until
        };

        self.stop_bytes_max.set(Some(bytes_max));
        while self.log_bytes() > bytes_max && !should_stop() {
            self.hurry.notify_waiters();
            time::sleep(QUERIES_EVERY).await;
        }
        self.stop_bytes_max.set(None);
    }

    /// Whether this core has flushed, but cannot truncate its commit log until all other cores have
    /// flushed too.
    const fn awaits_other_cores(&self) -> bool {
        !self.are_old_logs_gone.get() && self.stats.get().flushes > 0
    }

    /// Whether the commit logs from before the restart must stay because this core has not flushed
    /// yet. No core evicts series before those logs are gone.
    pub(super) const fn keeps_old_logs(&self) -> bool {
        !self.are_old_logs_gone.get() && self.stats.get().flushes == 0
    }

    const fn is_stopping(&self) -> bool {
        self.stop_bytes_max.get().is_some()
    }

    /// The bytes that the next start would replay, without exemplars.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.unflushed_bytes() + self.unreleased_bytes.get()
    }

    /// Delays a query while memory is short and a flush is about to free some, at most
    /// until `until`. Returns whether the memory limit is still reached.
    pub async fn wait_for_memory(&self, until: Monotonic) -> bool {
        self.update_pending_release();
        self.state.shared.memory.wait(until).await
    }

    /// Tells all cores whether this core can free memory soon, so that requests wait instead of
    /// failing. It can if a flush is running or worthwhile, if memory holds flushed samples, or if
    /// an eviction is due. Whether memory is scarce now must not matter: another core can fill the
    /// memory before the next update.
    pub fn update_pending_release(&self) {
        let memory = &self.state.shared.memory;
        if memory.limit() == 0 {
            return;
        }

        let can_free = self.is_writing.get()
            || self.has_written.get()
            || self.is_flush_worth_it()
            || self.is_reclaiming();
        let mut pending_release = self.pending_release.borrow_mut();
        if can_free != pending_release.is_some() {
            *pending_release = can_free.then(|| memory.budget().announce_release());
        }
        self.publish_flush_bytes();
    }

    fn is_memory_wanted(&self) -> bool {
        self.state.shared.memory.is_scarce() || self.is_reclaiming()
    }

    /// While memory is scarce, frees the samples that are already in block files.
    async fn free_if_scarce(&self) {
        if self.is_memory_wanted() {
            self.free_flushed().await;
        }
    }

    /// Frees the samples that are already in block files, and returns their memory to the OS.
    pub(super) async fn free_flushed(&self) {
        if self.has_written.get() {
            self.free_written(true).await;
            self.return_memory().await;
            self.has_written.set(false);
        }
    }

    /// Frees evicted series on the flush's helper thread, since each has many allocations. The
    /// compaction thread has idle priority, and would not run while writes keep the core busy.
    pub(super) async fn free_evicted(&self, old: Option<OldSeries>) {
        let is_needed = self.is_memory_wanted();
        let _ = self.flusher.helper.run(move || drop(old)).await;
        if is_needed {
            self.return_memory().await;
        }
    }

    /// Returns to the OS the free memory that the allocator holds for this core and its helper.
    async fn return_memory(&self) {
        let _ = self.flusher.helper.run(memory::release_all).await;
        memory::release_all();
        self.state.shared.memory.budget().read_again();
    }

    /// Bytes of the log that a flush would release.
    fn unflushed_bytes(&self) -> u64 {
        let new_bytes = self.state.log.bytes_since_cut().saturating_sub(self.repeated_bytes.get());
        new_bytes + self.replayed_bytes.get()
    }

    /// The bytes of the commit log that are not flushed yet, without the labels that the log
    /// repeats after every flush. Otherwise a node whose labels alone exceed the threshold would
    /// flush all the time. The labels of new series count in full, since their memory is freed only
    /// after flushes.
    fn unflushed_samples(&self) -> u64 {
        let store = self.state.store.borrow();
        let repeated: u64 = store.namespaces().map(NamespaceStore::repeated_label_bytes).sum();
        let saved: u64 = store.namespaces().map(NamespaceStore::saved_label_bytes).sum();
        (self.unflushed_bytes() + saved).saturating_sub(repeated)
    }

    /// Whether the commit log has reached the size for a flush.
    fn is_log_full(&self) -> bool {
        let FlushOptions { log_bytes_max, series_per_log, grown_log_bytes_max, .. } = self.options;
        let bytes = self.unflushed_samples();
        if bytes < log_bytes_max {
            return false;
        }

        let mut active = 0;
        let mut new_label_bytes = 0;
        for series in self.state.store.borrow().namespaces().map(NamespaceStore::active_series) {
            active += series.count;
            new_label_bytes += series.new_label_bytes;
        }

        // A flush would not free the labels of active series, so they raise the threshold.
        let kept = if active > series_per_log / FEW_SERIES_PART { new_label_bytes } else { 0 };
        let grown = (log_bytes_max.saturating_mul(active) / series_per_log).max(log_bytes_max);
        bytes >= grown.saturating_add(kept).min(grown_log_bytes_max)
    }

    /// Whether a flush would free a significant amount of memory.
    fn is_flush_worth_it(&self) -> bool {
        let replayed = if self.replayed_bytes.get() > 0 { self.replayed_labels.get() } else { 0 };
        self.unflushed_samples() + replayed >= self.options.log_bytes_max / SCARCE_PART
    }

    /// Whether the log is long enough, memory is scarce, the disk is full, a cleanup is requested,
    /// or a block that had samples at the time of the last flush has ended.
    fn is_flush_due(&self) -> bool {
        let is_rejecting = self.state.log.is_rejecting();
        if is_rejecting != self.is_rejecting.replace(is_rejecting) {
            let count = &self.state.shared.cores_rejecting;
            debug_assert!(
                is_rejecting || count.load(Ordering::Relaxed) > 0,
                "a core that was rejecting is counted"
            );
            let change = if is_rejecting { 1 } else { u32::MAX };
            count.fetch_add(change, Ordering::Relaxed);
        }

        let delays_stop = self.stop_bytes_max.get().is_some_and(|most| self.log_bytes() > most);
        if (delays_stop || self.is_cleanup_pending()) && !self.awaits_other_cores() {
            return true;
        }
        if self.unflushed_bytes() == 0 {
            return false;
        }

        // The disk is full. Old logs can be deleted only after all cores have flushed.
        if self.state.shared.cores_rejecting.load(Ordering::Relaxed) > 0 {
            return true;
        }

        let has_ended = |store: &NamespaceStore| {
            let (_, last_ns) = store.block_bounds(self.begun_ns.get().saturating_sub(LATE_NS));
            time::wall_ns().saturating_sub(LATE_NS) > last_ns
        };
        self.is_log_full()
            || self.is_flush_worth_it() && self.state.shared.memory.is_scarce()
            || self.state.store.borrow().namespaces().any(has_ended)
    }

    /// Writes all samples stored before this call to block files, and releases their part of the
    /// commit log. Fails if the log fails or is closed.
    #[boxed]
    pub async fn flush(&self) -> Result<(), LogFailed> {
        debug_assert!(!self.is_writing.get(), "one flush ends before the next begins");
        debug_assert!(!self.state.replaying.get(), "the replay ends before the first flush");

        let begun = time::now();
        self.begun_ns.set(time::wall_ns());
        self.unreleased_bytes.update(|bytes| bytes + self.unflushed_bytes());
        self.replayed_bytes.set(0);

        let (generation, exemplars) = {
            let _no_deletion = self.freezing.acquire(1).await;
            // Do not yield between setting the samples aside for the flush (`freeze`) and starting
            // a new part of the commit log (`cut`). The earlier part must have exactly the samples
            // that are flushed.
            let mut store = self.state.store.borrow_mut();
            store.freeze();
            self.frozen_at.update(|[last, _]| [time::now(), last]);
            self.repeated_bytes.set(0);
            (self.state.log.cut(), store.exemplars().numbers())
        };

        let mut written = Vec::new();
        self.is_writing.set(true);
        self.update_pending_release();
        for namespace in self.state.namespaces() {
            written.push((namespace, self.write_until_done(namespace).await));
        }

        let are_kept = self.log_exemplars(exemplars.clone()).await?;
        let is_released = self.are_old_logs_gone.get();
        self.is_log_released.set(is_released);
        self.note_flush(&written, is_released.then_some(generation)).await?;
        if is_released {
            let _no_snapshot = self.files.hold_snapshots().await;
            self.state.log.release(generation).await?;
        }

        // If the disk was too full to rewrite the exemplars to the commit log, try again: deleting
        // the flushed part of the log may have made room.
        if !are_kept && !self.log_exemplars(exemplars).await? {
            tracing::warn!("the disk is full: exemplars are in memory only until the next flush");
        }
        if is_released {
            self.unreleased_bytes.set(0);
        }
        self.free_written(false).await;

        let files: u64 = written.iter().map(|(_, files)| files.len() as u64).sum();
        for (namespace, files) in written {
            let is_deleted = {
                let mut store = self.state.store.borrow_mut();
                let store = store.namespace_mut(namespace);
                store.map(|store| store.volumes_mut().written(files.clone())).is_none()
            };
            if is_deleted {
                self.remove_orphans(namespace, &files).await;
            }
        }

        self.is_writing.set(false);
        self.has_written.set(true);
        self.publish_flush_bytes();
        self.count(|stats| {
            stats.flushes += 1;
            stats.files += files;
        });

        let took_ms = time::now().since(begun).as_millis() as u64;
        tracing::info!(files, took_ms, "flushed samples to block files");
        Ok(())
    }

    /// Records in the register (the durable list of files that must exist at startup) the files
    /// that a flush wrote. Also records that the commit log is no longer needed up to the end of
    /// `released`, the part of the log that the flush covers.
    async fn note_flush(
        &self,
        written: &[(NamespaceId, Vec<FinishedFile>)],
        released: Option<Generation>,
    ) -> Result<(), LogFailed> {
        let last = match released {
            Some(generation) => self.state.log.end_of(generation).await?,
            None => None,
        };
        let since_ns = self.begun_ns.get();
        let needed = |SegmentId { epoch, core, seq }| {
            let from = seq + 1;
            let until = seq + 1;
            ((epoch, core), Some(NeededSegments { from, until, since_ns }))
        };

        let files = written.iter().flat_map(|(namespace, files)| {
            files.iter().map(|file| (*namespace, file.name)).collect::<Vec<_>>()
        });
        let new = files.collect();
        let logs = last.into_iter().map(needed).collect();
        self.files.register.note(RegisterChange { gone: Vec::new(), new, logs }).await;
        Ok(())
    }

    /// Records that this core no longer needs the commit logs of earlier runs.
    #[boxed]
    pub async fn forget_old_logs(&self) {
        let logs = self.files.register.logs().into_iter();
        let old = logs.filter(|(epoch, _)| *epoch < self.state.log.options().epoch);
        let logs = old.map(|log| (log, None)).collect();
        self.files.register.note(RegisterChange { logs, ..RegisterChange::default() }).await;
    }

    /// Writes the samples of a namespace that were set aside (frozen) for this flush, retrying
    /// until it succeeds.
    async fn write_until_done(&self, namespace: NamespaceId) -> Vec<FinishedFile> {
        loop {
            self.number.set(self.number.get() + 1);
            let volume = Volume { epoch: self.epoch, number: self.number.get(), merges: 0 };

            match self.flusher.flush(&self.state.store, namespace, volume).await {
                Ok(written) => return written,
                Err(FlushError::Deleted) => return Vec::new(),
                Err(error) if error.is_full() && self.state.log.remove_reusable().await => {}
                Err(error) => {
                    self.count(|stats| stats.failures += 1);
                    let retry_after_s = RETRY_AFTER.as_secs();
                    tracing::error!(
                        namespace = namespace.0,
                        %error,
                        retry_after_s,
                        "flush failed; the commit log keeps the samples"
                    );
                    time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Removes files of a namespace that was deleted while they were written.
    async fn remove_orphans(&self, namespace: NamespaceId, files: &[FinishedFile]) {
        let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
        for written in files {
            // Errors are ignored: the next namespace deletion or startup removes what is left.
            let _ = file::remove(dir.join(written.name.file_name())).await;
        }
    }

    /// Frees the samples of the second-to-last flush, and with `all` those of the last flush too.
    /// Queries then read them from block files.
    async fn free_written(&self, all: bool) {
        assert!(!(all && self.is_writing.get()), "frozen samples stay until their flush has ended");

        let frozen_at = self.frozen_at.get()[usize::from(!all)];
        self.in_memory_since.update(|since| since.max(frozen_at));

        for namespace in self.state.namespaces() {
            let (queries, ordinals) = {
                let mut store = self.state.store.borrow_mut();
                let Some(store) = store.namespace_mut(namespace) else { continue };
                let Some(queries) = store.volumes_mut().show_written() else { continue };
                (queries, store.ordinals())
            };

            // Earlier queries do not list these files, and still need the samples in memory.
            queries.await;

            for begin in ordinals.clone().step_by(SERIES_AT_ONCE) {
                {
                    let mut store = self.state.store.borrow_mut();
                    let Some(store) = store.namespace_mut(namespace) else { break };
                    for series in begin..ordinals.end.min(begin + SERIES_AT_ONCE as u32) {
                        store.drop_written(series, all);
                    }
                }
                yield_now().await;
            }
        }
    }

    /// Rewrites the exemplars `numbers` to the commit log, so that the log from before a flush can
    /// be deleted. Returns false if the disk is full.
    async fn log_exemplars(&self, mut numbers: Range<u64>) -> Result<bool, LogFailed> {
        if numbers.is_empty() {
            return Ok(true);
        }
        loop {
            let (piece, bytes) =
                self.state.store.borrow().exemplars().log_piece(&numbers, LOG_BYTES_AT_ONCE);
            if piece.is_empty() {
                match self.state.log.acknowledged().await {
                    Err(LogRejection::Full(_)) => return Ok(false),
                    Err(LogRejection::Failed(failed)) => return Err(failed),
                    Ok(()) => {}
                }
                return Ok(true);
            }

            match self.state.log.room(bytes).await {
                Ok(()) => {}
                Err(LogRejection::Full(_)) => return Ok(false),
                Err(LogRejection::Failed(failed)) => return Err(failed),
            }
            numbers.start = piece.end;

            let mut payload = self.state.log.pending();
            let before = payload.len();
            self.state.store.borrow().exemplars().log(piece, &mut payload);
            debug_assert!(
                (payload.len() - before) as u64 <= bytes,
                "exemplars fit into the room that the log has reserved"
            );
            let repeated = &self.repeated_bytes;
            repeated.set(repeated.get() + (payload.len() - before) as u64);
        }
    }
}
