//! The memory limit. Near it, writes wait for memory to be freed and are rejected as retryable if
//! none is; queries fail with the reason. This keeps the node from being OOM-killed.
//!
//! The budget counts resident memory plus reservations for requests in flight ([`m3_io::budget`]):
//! headers and bodies while they arrive (`http::server`), bodies while they are decompressed
//! (`http::api`), responses while they are written. Writes that add series and queries that read
//! samples allocate gradually, and recheck the limit every few milliseconds.
//!
//! New series must also leave the memory free that the next flush of every core will take. Samples
//! of known series and queries may use that memory. It then counts as scarce, which starts a flush.
//!
//! As memory fills up it is first *scarce* (cores flush and drop caches), then *short* (writes
//! wait), and then *full* (requests are rejected).

mod huge_pages;

pub use huge_pages::HugePages;

use m3_io::budget::{Budget, MemoryReservation, Share, WAIT_MAX};
use m3_io::time::{self, Monotonic};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The default memory limit for a machine or cgroup with `available` bytes.
///
/// It leaves a tenth free, but at least [`ROOM_MIN`] or a third, whichever is less. That margin is
/// for allocations between two measurements, and for the kernel's memory in a cgroup. For example,
/// 10 GiB give 9 GiB, and 512 MiB give 416 MiB.
#[must_use]
pub fn share_of(available: u64) -> u64 {
    available - (available / 10).max(ROOM_MIN.min(available / 3))
}

/// The margin above the default limit, for the bytes that the node may briefly hold beyond it.
const ROOM_MIN: u64 = 96 << 20;

/// The minimum interval at which a core returns memory to the OS, unless usage has grown by
/// [`Share::AllocatorGrowth`] since.
const COLLECT_EVERY: Duration = Duration::from_secs(2);
const SMALL_QUERY_BYTES: u64 = 1 << 20;

thread_local! {
    /// When this core last returned memory to the OS, and how much was in use afterwards.
    static COLLECTED: Cell<Option<(Monotonic, u64)>> = const { Cell::new(None) };
}

/// Returns all free memory of this thread to the OS.
pub fn release_all() {
    mimalloc::collect(true);
}

/// An admin request's document up to this size is admitted without checking the memory limit.
const DOCUMENT_BYTES_SURE: u64 = 4 << 20;

/// The memory limit is reached. The text says what was rejected and what to do, and may come from
/// another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct NoMemory {
    pub text: String,
}

/// The memory budget of the node and its counters.
#[derive(Debug)]
pub struct Memory {
    budget: Arc<Budget>,
    rejected_queries: AtomicU64,
    /// Whether a write was rejected and little memory has been freed since.
    writes_wait: AtomicBool,
    /// See [`Self::flush_bytes`].
    flush_bytes: AtomicU64,
    /// The additional bytes that flushes will take if the series without samples in memory get
    /// samples. Writes to known series are not checked for that, so new series must leave it free.
    idle_flush_bytes: AtomicU64,
    /// How often memory was lacking for new series, or for a query to open a file.
    waits: AtomicU64,
    pub huge_pages: HugePages,
}

/// See [`Memory::keep_free`].
pub(crate) struct KeptFree<'a> {
    memory: &'a Memory,
    bytes: u64,
}

impl Drop for KeptFree<'_> {
    fn drop(&mut self) {
        self.memory.expect_flush(self.bytes, 0);
    }
}

impl Memory {
    /// A budget of `limit` bytes; 0 is no limit.
    #[must_use]
    pub fn new(limit: u64) -> Self {
        Self { huge_pages: HugePages::defer(limit), ..Self::within(Budget::new(limit)) }
    }

    fn within(budget: Arc<Budget>) -> Self {
        Self {
            budget,
            rejected_queries: AtomicU64::default(),
            writes_wait: AtomicBool::default(),
            flush_bytes: AtomicU64::default(),
            idle_flush_bytes: AtomicU64::default(),
            waits: AtomicU64::default(),
            huge_pages: HugePages::default(),
        }
    }

    /// The budget, for reservations made before a request is dispatched.
    #[must_use]
    pub const fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// The limit in bytes; 0 means no limit.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.budget.limit()
    }

    /// The size in bytes of the part of the memory limit that is meant for the purpose `share`.
    #[must_use]
    pub fn share(&self, share: Share) -> u64 {
        self.budget.share(share)
    }

    /// Whether the limit is reached even after this core has returned its free memory.
    #[must_use]
    pub fn is_full(&self) -> bool {
        !self.has_room(1)
    }

    /// Whether so little is free that even small queries fail.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        !self.has_room(SMALL_QUERY_BYTES)
    }

    /// Whether `bytes` are free, if need be after this core has returned its free memory.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        self.budget.has_room(bytes) || self.collect() && self.budget.has_room(bytes)
    }

    /// Updates the node's estimate of the memory for flushes, after one core's estimate for its
    /// next flush has changed from `before` to `bytes`.
    pub(crate) fn expect_flush(&self, before: u64, bytes: u64) {
        if bytes != before {
            self.flush_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// Updates the node's total after one core's estimate has changed from `before` to `bytes`. The
    /// estimate is the additional memory that the core's next flush takes if its idle series get
    /// samples.
    pub(crate) fn expect_idle_series(&self, before: u64, bytes: u64) {
        if bytes != before {
            self.idle_flush_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// Keeps new series from using `bytes` of memory, as is done with the memory for flushes, until
    /// the guard is dropped. Unlike a reservation, this succeeds even if the bytes are not free
    /// yet.
    pub(crate) fn keep_free(&self, bytes: u64) -> KeptFree<'_> {
        self.expect_flush(0, bytes);
        KeptFree { memory: self, bytes }
    }

    /// The bytes of memory to keep free on all cores together: an estimate for their running or
    /// next flushes and for the growth of their series tables, plus the bytes of `keep_free`.
    #[must_use]
    pub fn flush_bytes(&self) -> u64 {
        self.flush_bytes.load(Ordering::Relaxed)
    }

    /// Whether `bytes` are free besides [`Self::flush_bytes`].
    #[must_use]
    pub fn has_room_after_flushes(&self, bytes: u64) -> bool {
        self.budget.has_room(bytes.saturating_add(self.flush_bytes()))
    }

    /// Whether new series of `bytes` would leave room for flushes and for other writes.
    pub(crate) fn has_room_for_series(&self, bytes: u64) -> bool {
        self.leaves_room(bytes.saturating_add(self.share(Share::WriteRoom)))
    }

    /// Whether `bytes` are free, besides the memory that flushes would take if every series got
    /// samples.
    fn leaves_room(&self, bytes: u64) -> bool {
        self.has_room_after_flushes(bytes.saturating_add(self.idle_flush_bytes()))
    }

    fn idle_flush_bytes(&self) -> u64 {
        self.idle_flush_bytes.load(Ordering::Relaxed)
    }

    /// Reserves `bytes` for new series, if the memory for flushes and `room` further bytes stay
    /// free. Otherwise counts a shortage, which makes the cores evict unused series.
    pub(crate) fn reserve_for_series(&self, bytes: u64, room: u64) -> Option<MemoryReservation> {
        let has_room = || self.leaves_room(bytes + room);
        let fits = has_room() || self.collect() && has_room();
        let reservation = fits.then(|| self.budget.reserve(bytes)).flatten();
        if reservation.is_none() {
            self.note_shortage();
        }
        reservation
    }

    /// Reserves `bytes` that a query allocates at once, if enough stays free for flushes or for
    /// writes, whichever need more. Otherwise counts a shortage, which makes the cores evict unused
    /// series.
    pub(crate) fn reserve_for_query(&self, bytes: u64) -> Option<MemoryReservation> {
        // Measure resident memory again if over half of the limit is used. Other queries may have
        // allocated their memory and released its reservation since the last measurement.
        if !self.budget.has_room(self.limit() / 2) {
            self.budget.read_again();
        }

        let room = self.flush_bytes().max(self.share(Share::WriteRoom));
        let fits = self.has_room(bytes.saturating_add(room));
        let reservation = fits.then(|| self.budget.reserve(bytes)).flatten();
        if reservation.is_none() {
            self.note_shortage();
        }
        reservation
    }

    /// Counts that a request has lacked memory. The cores notice, and evict their unused series.
    pub(crate) fn note_shortage(&self) {
        self.waits.fetch_add(1, Ordering::Relaxed);
    }

    /// Pauses a write whose new series do not fit, or rejects it if waiting does not help.
    pub(crate) async fn delay_series(&self, until: Monotonic) -> Result<(), NoMemory> {
        if self.budget.delay_write(until).await {
            return Ok(());
        }
        Err(self.rejection(&format!(
            "new series are rejected for now, since {} MiB must stay free for flushes and writes",
            (self.flush_bytes() + self.idle_flush_bytes() + self.share(Share::WriteRoom))
                .div_ceil(1 << 20)
        )))
    }

    /// A counter that increases whenever series or labels do not fit, or a write is rejected.
    pub(crate) fn shortages(&self) -> u64 {
        self.waits.load(Ordering::Relaxed) + self.budget.rejected_writes()
    }

    /// Whether so little memory is left that cores should free some, or a write is waiting for
    /// memory.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        !self.has_room_after_flushes(self.share(Share::Scarce)) || self.budget.has_waiting_writes()
    }

    /// The bytes that can be allocated before memory counts as scarce.
    pub(crate) fn spare_bytes(&self) -> u64 {
        match self.limit() {
            0 => u64::MAX,
            limit => (limit - self.share(Share::Scarce))
                .saturating_sub(self.budget.used() + self.flush_bytes()),
        }
    }

    /// Whether so little is left that writes should wait for more.
    pub(crate) fn is_short(&self) -> bool {
        !self.has_room_after_flushes(self.share(Share::WriteRoom))
    }

    /// Delays a request while memory is short and more is about to be freed, at most until `until`.
    /// Returns whether the memory limit is reached after the wait.
    pub async fn wait(&self, until: Monotonic) -> bool {
        while self.is_short() && self.budget.wait(until).await {}
        self.is_full()
    }

    /// Returns this core's free memory to the OS, unless that was done a moment ago and usage has
    /// barely grown since. Returns false if it was skipped.
    pub fn collect(&self) -> bool {
        let now = time::now();
        let little = self.share(Share::AllocatorGrowth);
        if let Some((last, left)) = COLLECTED.get()
            && now.since(last) < COLLECT_EVERY
            && self.budget.used() <= left.saturating_add(little)
        {
            return false;
        }

        release_all();
        self.budget.read_again();
        COLLECTED.set(Some((now, self.budget.used())));
        true
    }

    /// Writes and queries rejected since startup.
    #[must_use]
    pub fn rejected(&self) -> (u64, u64) {
        (self.budget.rejected_writes(), self.rejected_queries.load(Ordering::Relaxed))
    }

    /// Admits a write unless the limit is reached, or was reached and little has been freed since.
    /// Waits first if memory may be freed.
    pub async fn admit_write(&self) -> Result<(), NoMemory> {
        let waits = self.writes_wait.load(Ordering::Relaxed);
        // After a rejection, require extra room. Otherwise a full node would accept a few requests
        // out of many whenever a little memory is freed.
        let room = if waits { self.share(Share::WritesResume) } else { 0 };
        let until = time::now().plus(WAIT_MAX);
        while self.wait(until).await || room > 0 && !self.budget.has_room(room) {
            self.delay_write(until).await?;
        }
        if waits {
            self.writes_wait.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Pauses a write at the limit, or rejects it if waiting does not help.
    pub(crate) async fn delay_write(&self, until: Monotonic) -> Result<(), NoMemory> {
        if self.budget.delay_write(until).await {
            return Ok(());
        }
        self.writes_wait.store(true, Ordering::Relaxed);
        Err(self.rejection("the write is rejected for now"))
    }

    /// Lets a query start or continue, unless the limit is reached.
    pub fn admit_query(&self) -> Result<(), NoMemory> {
        if self.is_full() { Err(self.reject_query()) } else { Ok(()) }
    }

    /// Counts a query as rejected, and returns the error.
    #[must_use]
    pub fn reject_query(&self) -> NoMemory {
        self.rejected_queries.fetch_add(1, Ordering::Relaxed);
        self.rejection("the query is rejected")
    }

    /// Like [`Self::reject_query`], for a query of `bytes` that is rejected for its size while
    /// smaller queries still fit.
    #[must_use]
    pub fn reject_large_query(&self, bytes: u64) -> NoMemory {
        self.rejected_queries.fetch_add(1, Ordering::Relaxed);
        self.rejection(&format!(
            "the query is rejected, since its {} MiB would leave too little for other requests",
            bytes.div_ceil(1 << 20)
        ))
    }

    /// Reserves about `bytes` for writing a response, until the result is dropped.
    pub fn admit_response(&self, bytes: u64) -> Result<MemoryReservation, NoMemory> {
        self.budget.reserve(bytes).ok_or_else(|| {
            self.rejected_queries.fetch_add(1, Ordering::Relaxed);
            self.rejection(&format!(
                "the query's response of about {} MiB is rejected",
                bytes >> 20
            ))
        })
    }

    /// Reserves `bytes` for parsing the document of an admin request. A small document is always
    /// admitted, because the request may be what frees memory.
    pub fn admit_document(&self, bytes: u64) -> Result<MemoryReservation, NoMemory> {
        let mut reservation = self.budget.empty_reservation();
        if bytes <= DOCUMENT_BYTES_SURE || reservation.extend(bytes) {
            return Ok(reservation);
        }
        Err(self.rejection("the document is rejected"))
    }

    fn rejection(&self, what: &str) -> NoMemory {
        NoMemory { text: self.budget.rejection(what) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Memory, share_of};
    use m3_io::budget::{Budget, CHECK_EVERY};
    use m3_io::driver::Driver;
    use m3_io::time;
    use std::pin::{Pin, pin};
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::{Context, Poll, Waker};

    #[test]
    fn writes_resume_only_after_enough_memory_is_freed() {
        static RESIDENT: AtomicU64 = AtomicU64::new(0);
        let memory = Memory::within(Budget::reading(3200, || RESIDENT.load(Ordering::Relaxed)));
        let writes_at = |resident| {
            RESIDENT.store(resident, Ordering::Relaxed);
            memory.budget.read_again();
            ready(memory.admit_write()).is_ok()
        };
        assert!(writes_at(3199), "there was always room");
        assert!(!writes_at(3200));
        assert!(!writes_at(3190) && !writes_at(3101), "the limit was reached, little came free");
        assert!(memory.admit_query().is_ok(), "a query gives back what it takes");
        assert!(writes_at(3100) && writes_at(3199));
        assert_eq!(memory.rejected(), (3, 0));
    }

    /// The result of a future that does not wait.
    fn ready<T>(future: impl Future<Output = T>) -> T {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => value,
            Poll::Pending => {
                panic!("nobody is about to free memory, so there is nothing to wait for")
            }
        }
    }

    /// Whether `future` is still waiting after it has checked a few times.
    async fn waits<T>(future: Pin<&mut impl Future<Output = T>>) -> bool {
        time::timeout(3 * CHECK_EVERY, future).await.is_err()
    }

    fn run(test: impl Future<Output = ()>) {
        m3_io::runtime::run_here(Driver::Epoll, test).unwrap();
    }

    #[test]
    fn a_write_keeps_waiting_between_two_releases() {
        let memory = Memory::within(Budget::reading(3200, || 3000));
        let in_flight = memory.budget.reserve(200).unwrap();
        assert!(ready(memory.admit_write()).is_err(), "nothing has been freed so far");

        run(async {
            let pending_release = memory.budget.announce_release();
            let mut first = pin!(memory.admit_write());
            assert!(waits(first.as_mut()).await);
            drop(pending_release);

            let mut second = pin!(memory.admit_write());
            let mut body = memory.budget.empty_reservation();
            let mut third = pin!(body.extend_or_wait(1));
            assert!(waits(first.as_mut()).await, "it began before the release ended");
            assert!(waits(second.as_mut()).await, "it began just after that");
            assert!(waits(third.as_mut()).await, "its body is still arriving");

            drop(in_flight);
            assert!(first.await.is_ok() && second.await.is_ok() && third.await);
        });
        assert_eq!(memory.rejected(), (1, 0));
    }

    /// After a rejection, writes resume only once a certain amount of memory is free. With a large
    /// memory limit, that is more than the amount below which writes are normally delayed. A write
    /// must wait for the larger amount.
    #[test]
    fn a_write_waits_for_the_room_at_which_writes_resume() {
        const GIB: u64 = 1 << 30;
        let memory = Memory::within(Budget::reading(32 * GIB, || 30 * GIB));
        let mut held = memory.budget.reserve(2 * GIB).unwrap();
        assert!(ready(memory.admit_write()).is_err());

        held.release(GIB / 2);
        run(async {
            let _pending_release = memory.budget.announce_release();
            let mut write = pin!(memory.admit_write());
            assert!(waits(write.as_mut()).await);
            drop(held);
            assert!(write.await.is_ok());
        });
    }

    #[test]
    fn memory_is_scarce_while_a_large_body_waits() {
        let memory = Memory::within(Budget::reading(3200, || 1600));
        run(async {
            let _pending_release = memory.budget.announce_release();
            let mut body = memory.budget.empty_reservation();
            let mut write = pin!(body.extend_or_wait(2000));
            assert!(!memory.is_scarce());
            assert!(waits(write.as_mut()).await && memory.is_scarce());
        });
        assert!(!memory.is_scarce());
    }

    #[test]
    fn the_share_leaves_room() {
        const MIB: u64 = 1 << 20;
        assert_eq!(share_of(0), 0);
        assert_eq!(share_of(96 * MIB), 64 * MIB);
        assert_eq!(share_of(512 * MIB), 416 * MIB);
        assert_eq!(share_of(100_000 * MIB), 90_000 * MIB);
    }
}
