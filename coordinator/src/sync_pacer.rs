//! Paces the syncs of a node with many cores, by deferring writes whose senders have time.
//!
//! A write costs a sync on every core. While that exceeds the node's rate, writes wait and are
//! released together (decision 0071). Races between cores only make a write leave early.
//!
//! Invariant: a write waits for no more than a fraction of the time that its connection was idle.

use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// A write may wait for 1/N of its connection's idle time.
const IDLE_PART: u32 = 4;
/// A sender with less time is busy, and its writes never wait.
const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_millis(250);
/// A write waits only if so many others are expected meanwhile.
const OTHERS_MIN: u32 = 2;
/// The last gap between writes is 1/N of their mean. So the gap before a lone sender's write is
/// enough to keep it from waiting.
const GAP_PART: u64 = (IDLE_PART * OTHERS_MIN) as u64;
/// A longer gap says nothing more about the next one.
const GAP_MAX: Duration = DELAY_MAX.saturating_mul(IDLE_PART + 1);
const NEVER: u64 = u64::MAX;

/// How long a write may wait if its connection was `idle` so long before it.
pub(crate) fn delay_max(idle: Duration) -> Option<Duration> {
    Some(DELAY_MAX.min(idle / IDLE_PART)).filter(|delay| *delay >= DELAY_MIN)
}

/// Shared by the cores of a node. All times are [`Monotonic`].
#[derive(Debug)]
pub struct SyncPacer {
    /// The time from one sync to the next at the node's rate.
    interval_ns: u64,
    /// When the syncs so far are within the rate.
    free_at: AtomicU64,
    /// When the deferred writes are released.
    release_at: AtomicU64,
    last_write_at: AtomicU64,
    mean_gap_ns: AtomicU64,
}

impl SyncPacer {
    /// At a rate of 0, no write waits.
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

    /// Until when a write to so many `cores` is deferred, if it may wait until `latest`.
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

    /// Follows the last deferred share of a write. Returns whether the caller has to call
    /// [`Self::release`] at `due`, since nobody does so earlier.
    pub(crate) fn schedule(&self, due: Monotonic) -> bool {
        self.release_at.fetch_min(due.0, SeqCst) > due.0
    }

    /// Whether the caller has to wake the cores. If not, an earlier release has taken its place.
    pub(crate) fn release(&self, due: Monotonic) -> bool {
        self.release_at.compare_exchange(due.0, NEVER, SeqCst, SeqCst).is_ok()
    }

    pub(crate) fn note_syncs(&self, count: usize, now: Monotonic) {
        self.free_at.fetch_max(now.0 + count as u64 * self.interval_ns, SeqCst);
    }
}
