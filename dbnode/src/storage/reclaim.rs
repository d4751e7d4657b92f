//! Keeps memory free for flushes, and recovers from the memory limit (decision 0082).
//!
//! Each core publishes how much memory its next flush will take, and new series must leave that
//! much free. Under memory pressure a core makes reclaim *attempts*. An attempt evicts the series
//! without samples in memory, and then flushes, however short the commit log is. Series that get no
//! further samples can then be evicted by the next attempt.
//!
//! Always holds: an attempt needs no more free memory than a flush. An eviction copies the series
//! that stay. If there is no memory for the copy, writes are paused for one flush. No series has
//! samples in memory after that flush, so nothing has to be copied.

mod schedule;

use super::evict::{Evicted, Threshold};
use super::flush::FlushManager;
use crate::memory::NoMemory;
use m3_io::budget::{CHECK_EVERY, MemoryReservation, Share, WAIT_MAX};
use m3_io::time::{self, Monotonic};
use m3_metric::{NamespaceId, Sample};
use m3_shard::commitlog::LogFailed;
use m3_shard::{NamespaceStore, NewSeries, SeriesSize};
use schedule::{Pressure, Schedule};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// Near the memory limit, a write checks the limit again after new series with this many label
/// bytes.
const NEW_LABEL_BYTES_AT_ONCE: u64 = 256 << 10;
/// After [`FlushManager::make_room`] has waited in vain, it does not wait again for this long.
/// Otherwise a node whose memory is full of active series would do little but wait.
const ROOM_RETRY_AFTER: Duration = Duration::from_secs(60);

/// A core's state for freeing memory under pressure, and for keeping memory free for flushes.
#[derive(Default)]
pub(super) struct Reclaimer {
    schedule: RefCell<Schedule>,
    /// The value of [`crate::memory::Memory::shortages`] at the last check.
    shortages: Cell<u64>,
    attempt: Cell<Option<Attempt>>,
    holds_writes: Cell<bool>,
    may_await_writes: Cell<bool>,
    /// When [`FlushManager::make_room`] has last waited in vain.
    lacked_room_at: Cell<Option<Monotonic>>,
    /// This core's part of [`crate::memory::Memory::flush_bytes`].
    published_bytes: Cell<u64>,
    /// How much more this core's flush would take if all its series had samples, as last published.
    published_idle_bytes: Cell<u64>,
}

/// A running attempt to reclaim memory. It lasts until the evicted series are freed.
#[derive(Clone, Copy)]
struct Attempt {
    reason: Pressure,
    has_evicted: bool,
}

/// The first samples of a write, for whose new series there is memory.
pub(super) struct AdmittedSamples {
    pub(super) count: usize,
    /// Near the memory limit, the reservation for the new series of these samples.
    pub(super) reservation: Option<MemoryReservation>,
}

impl FlushManager {
    /// This core's equal part, in bytes, of the fraction [`Share::FewSeries`] of the memory limit.
    /// Series that take less memory than this are too few to matter: they are always admitted, and
    /// not worth an eviction.
    pub(super) fn few_series_bytes(&self) -> u64 {
        let shared = &self.state.shared;
        shared.memory.share(Share::FewSeries) / u64::from(shared.shards.core_count)
    }

    fn has_few_series(&self) -> bool {
        let store = self.state.store.borrow();
        let bytes: u64 = store.namespaces().map(|store| store.series_size().bytes()).sum();
        bytes < self.few_series_bytes()
    }

    /// Tells all cores how much memory this one needs to flush, and for its tables to grow.
    pub(super) fn publish_flush_bytes(&self) {
        let mut flush = 0;
        let mut full_flush = 0;
        let mut growth = 0;
        for store in self.state.store.borrow().namespaces() {
            // A core runs one flush of one namespace at a time.
            let running = if self.is_writing() { store.running_flush_bytes() } else { 0 };
            flush = store.flush_bytes().max(running).max(flush);
            full_flush = store.full_flush_bytes().max(full_flush);
            growth += store.growth_bytes();
        }

        let memory = &self.state.shared.memory;
        let bytes = flush + growth;
        memory.expect_flush(self.reclaimer.published_bytes.replace(bytes), bytes);

        // Idle series need no reserve during a flush: the running flush returns its memory before
        // the next flush begins.
        let idle = if self.is_writing() { 0 } else { full_flush.saturating_sub(flush) };
        memory.expect_idle_series(self.reclaimer.published_idle_bytes.replace(idle), idle);
    }

    /// Records that a flush has ended. Series that were evicted before it can now be freed as soon
    /// as the writes in progress have ended.
    pub(super) fn await_writes(&self) {
        self.reclaimer.may_await_writes.set(true);
    }

    /// Whether evicted series are waiting for the writes in progress to end, because these writes
    /// may use the series numbers from before the eviction. A write must not wait for memory then:
    /// it would wait for itself.
    fn awaits_writes(&self) -> bool {
        self.reclaimer.may_await_writes.get()
            && self.state.store.borrow().namespaces().any(NamespaceStore::is_collected)
    }

    /// Delays a write, at most until `until`, while an attempt to free memory by evicting series
    /// has paused writes, or while memory is short and about to be freed.
    pub(super) async fn wait_to_write(&self, until: Monotonic) {
        let memory = &self.state.shared.memory;
        self.update_pending_release();
        while self.reclaimer.holds_writes.get() && time::now() < until {
            time::sleep(CHECK_EVERY).await;
        }
        while memory.is_short() && !self.awaits_writes() && memory.budget().wait(until).await {}
    }

    /// While memory is short, asks the cores to evict unused series, and waits for at most
    /// [`WAIT_MAX`]. It is for background work that must continue even at the memory limit. After a
    /// wait that did not help, calls return at once for [`ROOM_RETRY_AFTER`].
    pub(super) async fn make_room(&self) {
        let memory = &self.state.shared.memory;
        let until = time::now().plus(WAIT_MAX);
        let failed_at = &self.reclaimer.lacked_room_at;
        if failed_at.get().is_some_and(|at| time::now().since(at) < ROOM_RETRY_AFTER) {
            return;
        }

        while memory.is_short() && (self.is_writing() || !self.has_few_series()) {
            if time::now() >= until {
                return failed_at.set(Some(time::now()));
            }
            memory.note_shortage();
            time::sleep(CHECK_EVERY).await;
        }
    }

    /// Waits until memory is below the limit, so that a write can store its next part. Fails if
    /// that does not happen by `until`.
    pub(super) async fn continue_write(&self, until: Monotonic) -> Result<(), NoMemory> {
        let memory = &self.state.shared.memory;
        loop {
            self.wait_to_write(until).await;
            if !memory.is_full() {
                return Ok(());
            }
            memory.delay_write(if self.awaits_writes() { time::now() } else { until }).await?;
        }
    }

    /// Waits until there is memory for the new series in a prefix of `samples`, and for their
    /// flush. Returns the length of that prefix, which is at least one sample. Fails if there is no
    /// memory by `until`.
    pub(super) async fn admit_series(
        &self,
        namespace: NamespaceId,
        (samples, buffer): (&[Sample], &[u8]),
        until: Monotonic,
    ) -> Result<AdmittedSamples, NoMemory> {
        let memory = &self.state.shared.memory;
        let cores = u64::from(self.state.shared.shards.core_count);
        let all = AdmittedSamples { count: samples.len(), reservation: None };

        // Fast path without lookups: there is room even if every sample has a new series, and every
        // core gets such a write at the same time.
        let most = SeriesSize { count: samples.len() as u64, label_bytes: buffer.len() as u64 };
        if memory.has_room_for_series(most.bytes_as_new() * cores) {
            return Ok(all);
        }

        let find =
            |store: &mut NamespaceStore| store.new_series(samples, buffer, NEW_LABEL_BYTES_AT_ONCE);
        let Some(NewSeries { size, samples: count }) = self.state.with(namespace, find) else {
            return Ok(all);
        };

        // A core with few series admits new series without a check: evicting its series would free
        // too little to make room.
        while size.count > 0 && !self.has_few_series() {
            // New series must normally leave some memory free for other writes. A write that cannot
            // wait, because an eviction is waiting for it to end, may use that memory.
            let may_wait = !self.awaits_writes();
            let room = if may_wait { memory.share(Share::WriteRoom) } else { 0 };
            if let Some(reservation) = memory.reserve_for_series(size.bytes_as_new(), room) {
                return Ok(AdmittedSamples { count, reservation: Some(reservation) });
            }
            self.observe_pressure();
            self.update_pending_release();
            memory.delay_series(if may_wait { until } else { time::now() }).await?;
        }
        Ok(AdmittedSamples { count, reservation: None })
    }

    /// Whether a request has lacked memory since the last check. That can happen to a large request
    /// before memory counts as scarce.
    pub(super) fn has_new_shortages(&self) -> bool {
        self.reclaimer.shortages.get() != self.state.shared.memory.shortages()
    }

    fn observe_pressure(&self) {
        let memory = &self.state.shared.memory;
        let shortages = memory.shortages();
        let has_lacked = self.reclaimer.shortages.replace(shortages) != shortages;

        let pressure = if !has_lacked && !memory.is_scarce() {
            None
        } else if self.has_few_series() && !self.keeps_old_logs() {
            // This core has too few series for an eviction to help.
            None
        } else if has_lacked || memory.is_nearly_full() {
            Some(Pressure::Urgent)
        } else {
            Some(Pressure::Scarce)
        };
        self.reclaimer.schedule.borrow_mut().observe(time::now(), pressure);
    }

    /// Whether an attempt to free memory by evicting series is running, or begins soon enough for a
    /// write to wait for it.
    pub(super) fn is_reclaiming(&self) -> bool {
        let soon = || time::now().plus(WAIT_MAX / 2);
        self.reclaimer.attempt.get().is_some()
            || self.reclaimer.schedule.borrow().is_urgent_by(soon)
    }

    /// Like [`Self::is_reclaiming`], but also takes into account a request that has just lacked
    /// memory, which the core would otherwise notice only at its next periodic check.
    pub(super) fn expects_eviction(&self) -> bool {
        self.observe_pressure();
        self.is_reclaiming()
    }

    /// Begins an attempt to free memory if one is due, and returns whether it did. The caller then
    /// evicts series and flushes.
    pub(super) fn begin_attempt(&self) -> bool {
        self.observe_pressure();
        let reason = self.reclaimer.schedule.borrow().due(time::now());
        self.reclaimer.attempt.set(reason.map(|reason| Attempt { reason, has_evicted: false }));
        reason.is_some()
    }

    /// Evicts unused series before a flush, if that is worthwhile. If an urgent attempt to free
    /// memory has no memory to copy the series that stay, it pauses writes, flushes, and evicts
    /// again.
    pub(super) async fn evict_before_flush(&self) -> Result<(), LogFailed> {
        let threshold = match self.reclaimer.attempt.get() {
            _ if self.is_cleanup_pending() => Threshold::AnySeries,
            Some(_) => Threshold::SomeMemory,
            None => Threshold::ManySeries,
        };
        let Evicted { mut has_begun, lacks_memory } = self.evict_series(threshold).await;
        let Some(Attempt { reason, .. }) = self.reclaimer.attempt.get() else { return Ok(()) };

        if lacks_memory && reason == Pressure::Urgent {
            self.reclaimer.holds_writes.set(true);
            let again = self.flush_and_evict(threshold).await;
            self.reclaimer.holds_writes.set(false);
            has_begun |= again?.has_begun;
        }

        self.reclaimer.attempt.set(Some(Attempt { reason, has_evicted: has_begun }));
        Ok(())
    }

    async fn flush_and_evict(&self, threshold: Threshold) -> Result<Evicted, LogFailed> {
        self.flush().await?;
        self.free_flushed().await;

        let evicted = self.evict_series(threshold).await;
        if evicted.lacks_memory {
            tracing::warn!("not enough memory to evict unused series; it is tried again");
        }
        Ok(evicted)
    }

    /// Records that the core has freed what memory it could. This ends a running attempt to free
    /// memory by evicting series.
    pub(super) fn note_release(&self) {
        self.reclaimer.may_await_writes.set(false);
        self.reclaimer.shortages.set(self.state.shared.memory.shortages());
        let mut schedule = self.reclaimer.schedule.borrow_mut();
        schedule.note_release();

        let Some(Attempt { reason, has_evicted }) = self.reclaimer.attempt.take() else { return };
        schedule.note_attempt(time::now(), reason, has_evicted);
        self.count(|stats| match has_evicted {
            true => stats.helpful_reclaims += 1,
            false => stats.fruitless_reclaims += 1,
        });
    }
}
