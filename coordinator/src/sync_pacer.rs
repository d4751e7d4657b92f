//! Limits the rate of disk syncs on a node with many cores, by deferring the writes of clients that
//! send seldom.
//!
//! A write costs one sync of the commit log on every core that it touches. While the node syncs
//! faster than its configured rate, writes are held back and then released together, so that they
//! share their syncs (decision 0004). A race between cores can only release a write too early,
//! which is harmless.
//!
//! Invariant: a write waits for at most a quarter of the time that its connection was idle before
//! it.

use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// A write may be deferred for the time that its connection was idle, divided by this number.
const IDLE_PART: u32 = 4;
/// A write that could be deferred for less than this comes from a busy client, and is not deferred.
const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_millis(250);
/// A write is deferred only if more than this many other writes are expected during the wait.
/// Otherwise there would be too few to share a sync with.
const OTHERS_MIN: u32 = 2;
/// The newest gap between two writes enters the moving average of the gaps with a weight of one
/// divided by this number. The value ensures that a node's only client is never deferred: after 800
/// ms of idleness the average is at least 100 ms, so at most 2 other writes are expected in the 200
/// ms that the write could wait.
const GAP_PART: u64 = (IDLE_PART * OTHERS_MIN) as u64;
/// Gaps between writes count as at most this long, so that the average recovers quickly from a long
/// pause.
const GAP_MAX: Duration = DELAY_MAX.saturating_mul(IDLE_PART + 1);
const NEVER: u64 = u64::MAX;

/// How long a write may be deferred if its connection was `idle` before it: 100 ms after 400 ms of
/// idleness, for example. `None` if it must not be deferred.
pub(crate) fn delay_max(idle: Duration) -> Option<Duration> {
    Some(DELAY_MAX.min(idle / IDLE_PART)).filter(|delay| *delay >= DELAY_MIN)
}

/// Decides which writes are deferred, to keep the node's disk syncs within a rate. All cores share
/// it. Fields that end in `_at` hold [`Monotonic`] times.
#[derive(Debug)]
pub struct SyncPacer {
    /// The time that one sync uses up at the configured rate: 1 ms for 1,000 syncs per second.
    interval_ns: u64,
    /// The earliest time at which a write can sync again without exceeding the rate.
    free_at: AtomicU64,
    /// When the deferred writes are released next, or [`NEVER`].
    release_at: AtomicU64,
    last_write_at: AtomicU64,
    mean_gap_ns: AtomicU64,
}

impl SyncPacer {
    /// A pacer for this rate of syncs. With a rate of 0, no write is deferred.
    #[must_use]
    pub fn new(syncs_per_second: usize) -> Self {
        Self {
            interval_ns: 1_000_000_000_u64.checked_div(syncs_per_second as u64).unwrap_or(0),
            free_at: AtomicU64::new(0),
            release_at: AtomicU64::new(NEVER),
            last_write_at: AtomicU64::new(0),
            mean_gap_ns: AtomicU64::new(GAP_MAX.as_nanos() as u64 / GAP_PART),
        }
    }

    /// Decides whether to defer a write that goes to this many `cores`, and that may wait until
    /// `latest`. Returns when to release the write, or `None` if it proceeds now, in which case its
    /// syncs are counted.
    pub(crate) fn admit(
        &self,
        cores: usize,
        latest: Monotonic,
        now: Monotonic,
    ) -> Option<Monotonic> {
        let gap = now.since(Monotonic(self.last_write_at.swap(now.0, SeqCst))).min(GAP_MAX);
        let mean_ns =
            (self.mean_gap_ns.load(SeqCst) * (GAP_PART - 1) + gap.as_nanos() as u64) / GAP_PART;
        self.mean_gap_ns.store(mean_ns, SeqCst);

        let free_at = Monotonic(self.free_at.load(SeqCst));
        let has_others = Duration::from_nanos(mean_ns) * OTHERS_MIN < latest.since(now);
        if has_others && now < free_at {
            return Some(latest.min(free_at));
        }
        self.note_syncs(cores, now);
        None
    }

    /// Registers that deferred writes must be released by `due`. Call it after all shares of a
    /// write are in the cores' inboxes. Returns true if no release is scheduled at or before `due`:
    /// the caller must then call [`Self::release`] at that time.
    pub(crate) fn schedule(&self, due: Monotonic) -> bool {
        self.release_at.fetch_min(due.0, SeqCst) > due.0
    }

    /// Clears the scheduled release of deferred writes, if it is still the one for `due`. Returns
    /// true if the caller must now wake the cores to store those writes, and false if an earlier
    /// release has replaced this one.
    pub(crate) fn release(&self, due: Monotonic) -> bool {
        self.release_at.compare_exchange(due.0, NEVER, SeqCst, SeqCst).is_ok()
    }

    pub(crate) fn note_syncs(&self, count: usize, now: Monotonic) {
        self.free_at.fetch_max(now.0 + count as u64 * self.interval_ns, SeqCst);
    }
}
