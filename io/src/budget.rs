//! A memory budget for the process: resident bytes plus bytes that are reserved but not resident
//! yet.
//!
//! Resident bytes count regardless of who allocated them. A core that needs the resident size reads
//! it from the kernel again if the last reading is too old, so the figure does not depend on one
//! core that may be busy. Code that is about to allocate a lot first reserves the bytes
//! ([`Budget::reserve`]) and shrinks the reservation as the memory becomes resident. So concurrent
//! requests cannot all count on the same free memory.
//!
//! Code that can free memory, such as a flush, announces that ([`Budget::announce_release`]). While
//! a release is pending, and for a while after it, writes that do not fit wait instead of being
//! rejected ([`Budget::delay_write`]).

mod share;
#[cfg(test)]
mod tests;

pub use share::{Definition, Share};

use crate::process::resident_bytes;
use crate::time::{self, Monotonic};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a reading of the resident size is reused near the limit. A reading costs tens of
/// microseconds.
const FRESH_FOR_MIN: Duration = Duration::from_millis(5);
/// Far below the limit, a reading is reused for as long as the free memory lasts at this rate of
/// growth, which no process reaches, and at most for [`FRESH_FOR_MAX`].
const GROWTH_BYTES_PER_MS: u64 = 64 << 20;
const FRESH_FOR_MAX: Duration = Duration::from_millis(200);

/// How long a write waits for memory that is about to become free. A write can wait three times: to
/// receive its body, to decode it, and to store it. The 24 seconds in total are less than the 30
/// after which Prometheus, the OpenTelemetry Collector and most others retry a request.
pub const WAIT_MAX: Duration = Duration::from_secs(8);
/// How often a task that waits for memory checks again.
pub const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The memory budget, shared by all cores.
#[derive(Debug)]
pub struct Budget {
    limit: u64,
    begun: Monotonic,
    resident: AtomicU64,
    reserved: AtomicU64,
    rejected: AtomicU64,
    /// The number of pending releases.
    pending_releases: AtomicU64,
    /// When the last release ended, in microseconds since `begun`; 0 if none has.
    released_at: AtomicU64,
    /// The number of writes in [`Self::delay_write`].
    waiting_writes: AtomicU64,
    rejected_writes: AtomicU64,
    /// Time of the last reading, in microseconds since `begun`.
    read_at: AtomicU64,
    read: fn() -> u64,
}

impl Budget {
    /// A budget of `limit` bytes; 0 is no limit.
    #[must_use]
    pub fn new(limit: u64) -> Arc<Self> {
        Self::reading(limit, resident_bytes)
    }

    /// A budget that gets the number of resident bytes from `read`.
    #[must_use]
    pub fn reading(limit: u64, read: fn() -> u64) -> Arc<Self> {
        Arc::new(Self {
            limit,
            begun: time::now(),
            resident: AtomicU64::new(if limit > 0 { read() } else { 0 }),
            reserved: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            pending_releases: AtomicU64::new(0),
            released_at: AtomicU64::new(0),
            waiting_writes: AtomicU64::new(0),
            rejected_writes: AtomicU64::new(0),
            read_at: AtomicU64::new(0),
            read,
        })
    }

    /// The limit in bytes; 0 is none.
    #[must_use]
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    /// The bytes of this budget's memory limit that are allotted to the purpose `share`
    /// ([`Share::of`]).
    #[inline]
    #[must_use]
    pub fn share(&self, share: Share) -> u64 {
        share.of(self.limit)
    }

    /// Resident plus reserved bytes. The resident size is from a recent reading.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.renew();
        self.used_by_last_reading()
    }

    fn used_by_last_reading(&self) -> u64 {
        let reserved = self.reserved.load(Ordering::Relaxed);
        self.resident.load(Ordering::Relaxed).saturating_add(reserved)
    }

    /// Whether the limit is reached.
    #[must_use]
    pub fn is_full(&self) -> bool {
        !self.has_room(1)
    }

    /// Whether `bytes` more would stay within the limit.
    #[must_use]
    pub fn has_room(&self, bytes: u64) -> bool {
        self.limit == 0 || self.used().saturating_add(bytes) <= self.limit
    }

    /// Reserves `bytes`, if they are within the limit.
    #[must_use]
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Option<MemoryReservation> {
        let mut reservation = self.empty_reservation();
        reservation.extend(bytes).then_some(reservation)
    }

    /// An empty reservation to extend later; available even when the limit is reached.
    pub fn empty_reservation(self: &Arc<Self>) -> MemoryReservation {
        MemoryReservation { budget: Arc::clone(self), bytes: 0, headroom: 0 }
    }

    /// An empty memory reservation that can only grow while a headroom of [`Share::LargeWriteRoom`]
    /// stays free. A large write keeps its reservation while it waits for more memory, so without
    /// that headroom it would make all ordinary writes wait too.
    pub fn for_large_write(self: &Arc<Self>) -> MemoryReservation {
        let headroom = self.share(Share::LargeWriteRoom);
        MemoryReservation { budget: Arc::clone(self), bytes: 0, headroom }
    }

    /// Announces that the caller, such as a flush, will free memory as soon as memory is scarce.
    /// Until the result is dropped, writes that do not fit wait for free memory instead of being
    /// rejected.
    pub fn announce_release(self: &Arc<Self>) -> PendingRelease {
        self.pending_releases.fetch_add(1, Ordering::Relaxed);
        PendingRelease(Arc::clone(self))
    }

    /// Whether memory is about to become free.
    fn is_release_pending(&self) -> bool {
        self.pending_releases.load(Ordering::Acquire) > 0
    }

    /// Sleeps briefly if memory is about to be freed and `until` has not passed. Returns whether it
    /// slept, in which case the caller should check again for free memory.
    pub async fn wait(&self, until: Monotonic) -> bool {
        let is_worth_it = self.is_release_pending() && time::now() < until;
        if is_worth_it {
            time::sleep(CHECK_EVERY).await;
        }
        is_worth_it
    }

    /// Sleeps briefly on behalf of a write that does not fit into memory. `until` is the write's
    /// deadline, [`WAIT_MAX`] after it began to wait.
    ///
    /// Returns `true` if the write should check again for free memory, and `false` if it must be
    /// rejected, which is then counted.
    ///
    /// Before its deadline, a write keeps waiting if something such as a flush is about to free
    /// memory ([`Self::announce_release`]), or has finished doing so no earlier than [`WAIT_MAX`]
    /// before the write began to wait. The second case covers the pause between two flushes:
    /// nothing is announced then, but requests in flight and the allocators of other cores are
    /// about to return memory.
    pub async fn delay_write(&self, until: Monotonic) -> bool {
        let is_recent = |at| until < self.begun.plus(Duration::from_micros(at) + 2 * WAIT_MAX);
        let may_get_room = self.is_release_pending()
            || matches!(self.released_at.load(Ordering::Relaxed), at @ 1.. if is_recent(at));
        if !may_get_room || time::now() >= until {
            self.rejected_writes.fetch_add(1, Ordering::Relaxed);
            return false;
        }

        self.waiting_writes.fetch_add(1, Ordering::Relaxed);
        let _waiting = WaitingWrite(self);
        time::sleep(CHECK_EVERY).await;
        true
    }

    /// Whether a write is waiting because it does not fit.
    #[must_use]
    pub fn has_waiting_writes(&self) -> bool {
        self.waiting_writes.load(Ordering::Relaxed) > 0
    }

    /// How many writes were rejected since the start.
    #[must_use]
    pub fn rejected_writes(&self) -> u64 {
        self.rejected_writes.load(Ordering::Relaxed)
    }

    /// How often a reservation was rejected since the start.
    #[must_use]
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// The error message for a client when the memory limit is reached. `what` says what is
    /// rejected as a result.
    #[must_use]
    pub fn rejection(&self, what: &str) -> String {
        let used = self.used() >> 20;
        let limit = self.limit() >> 20;
        format!(
            "memory limit reached: {what}; {used} MiB are in use, memory.limit is {limit} MiB. \
             Raise memory.limit or send fewer series"
        )
    }

    fn micros_since_begun(&self) -> u64 {
        u64::try_from(time::now().since(self.begun).as_micros()).unwrap_or(u64::MAX)
    }

    /// How long the last reading of the resident size is reused.
    fn fresh_for(&self) -> Duration {
        let free = self.limit.saturating_sub(self.used_by_last_reading());
        Duration::from_millis(free / GROWTH_BYTES_PER_MS).clamp(FRESH_FOR_MIN, FRESH_FOR_MAX)
    }

    fn renew(&self) {
        if self.limit == 0 {
            return;
        }

        let now = self.micros_since_begun();
        let last = self.read_at.load(Ordering::Relaxed);
        let is_fresh = now < last.saturating_add(self.fresh_for().as_micros() as u64);

        // Only one core reads the resident size from the kernel; meanwhile the others use the last
        // reading.
        if is_fresh
            || self
                .read_at
                .compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed)
                .is_err()
        {
            return;
        }

        self.read_again();
    }

    /// Reads the resident bytes even if the last reading is fresh, for a caller that has just freed
    /// memory.
    pub fn read_again(&self) {
        if self.limit > 0 {
            self.resident.store((self.read)(), Ordering::Relaxed);
        }
    }
}

/// Announces that memory is about to be freed, until dropped.
#[must_use = "what is dropped at once says nothing"]
#[derive(Debug)]
pub struct PendingRelease(Arc<Budget>);

impl Drop for PendingRelease {
    fn drop(&mut self) {
        self.0.released_at.fetch_max(self.0.micros_since_begun().max(1), Ordering::Relaxed);
        // Release ordering: a thread that sees no pending release also sees the new `released_at`.
        self.0.pending_releases.fetch_sub(1, Ordering::Release);
    }
}

/// Counts a write as waiting until dropped, which also happens if its client disconnects.
struct WaitingWrite<'a>(&'a Budget);

impl Drop for WaitingWrite<'_> {
    fn drop(&mut self) {
        self.0.waiting_writes.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Memory reserved for a caller; returned when dropped.
#[must_use = "a reservation that is dropped at once reserves nothing"]
#[derive(Debug)]
pub struct MemoryReservation {
    budget: Arc<Budget>,
    bytes: u64,
    /// The bytes of the limit that must stay free after this reservation is extended.
    headroom: u64,
}

impl MemoryReservation {
    /// Reserves `more` bytes if they are within the limit. Returns whether they are.
    #[must_use]
    pub fn extend(&mut self, more: u64) -> bool {
        // Check before adding: bytes that do not fit must not count even for a moment, or other
        // reservations would be rejected because of them.
        if self.budget.has_room(more.saturating_add(self.headroom)) {
            // Check again after adding: if two cores reserve at the same moment, at least one of
            // them sees the other's bytes.
            self.budget.reserved.fetch_add(more, Ordering::Relaxed);
            if self.budget.limit == 0 || self.budget.used_by_last_reading() <= self.budget.limit {
                self.bytes += more;
                return true;
            }
            self.budget.reserved.fetch_sub(more, Ordering::Relaxed);
        }

        self.budget.rejected.fetch_add(1, Ordering::Relaxed);
        false
    }

    /// Like [`Self::extend`], but waits up to [`WAIT_MAX`] if memory is about to be freed.
    pub async fn extend_or_wait(&mut self, more: u64) -> bool {
        let until = time::now().plus(WAIT_MAX);
        loop {
            if self.extend(more) {
                return true;
            }
            if !self.budget.delay_write(until).await {
                return false;
            }
        }
    }

    /// Releases `bytes` of the reservation, which are now resident or no longer needed.
    pub fn release(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.budget.reserved.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.release(u64::MAX);
    }
}
