//! Measures how long a replica takes to store and sync a write.
//!
//! Only one write of the node is timed at a time. The reported latency is the second shortest of
//! the last four. So a single pause, which delays all writes in progress, does not look like a slow
//! disk, and a single quick write does not look like a recovery.

use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const WRITES_KEPT: usize = 4;
/// If the timed write has run for this long, the disk hangs, and the write's age is reported as the
/// latency.
const HUNG_AFTER: Duration = Duration::from_secs(2);
/// After this time without writes, the last ones say nothing about the disk.
const VALID_FOR: Duration = Duration::from_secs(20);
/// A peak is remembered for at least this long, and at most for twice as long.
const PEAK_KEPT: Duration = Duration::from_secs(15);

/// Measures the latency of this node's writes. `begun` and `last_ended` are [`Monotonic`] times,
/// where 0 means none.
#[derive(Debug, Default)]
pub(crate) struct WriteLatency {
    /// When the write began that is being timed.
    begun: AtomicU64,
    last_ended: AtomicU64,
    count: AtomicUsize,
    took_ns: [AtomicU64; WRITES_KEPT],
}

impl WriteLatency {
    /// Starts timing a write, unless another is being timed. If this returns true, the caller must
    /// call [`Self::end`] after the write.
    pub(crate) fn begin(&self, now: Monotonic) -> bool {
        self.begun.load(Relaxed) == 0
            && self.begun.compare_exchange(0, now.0.max(1), Relaxed, Relaxed).is_ok()
    }

    pub(crate) fn end(&self, now: Monotonic) {
        let took_ns = now.0.saturating_sub(self.begun.swap(0, Relaxed));
        self.took_ns[self.count.fetch_add(1, Relaxed) % WRITES_KEPT].store(took_ns, Relaxed);
        self.last_ended.store(now.0, Relaxed);
    }

    /// The second shortest duration of the last four timed writes, or the age of a write that
    /// hangs. `None` if there were too few recent writes.
    pub(crate) fn recent(&self, now: Monotonic) -> Option<Duration> {
        let age = |at: &AtomicU64| match at.load(Relaxed) {
            0 => None,
            at => Some(now.since(Monotonic(at))),
        };
        if let Some(hung) = age(&self.begun).filter(|age| *age >= HUNG_AFTER) {
            return Some(hung);
        }

        // Report nothing until enough writes were timed. The unused entries are zero, so a node
        // that has just started would seem to have the fastest disk.
        let has_enough = self.count.load(Relaxed) >= WRITES_KEPT - 1;
        age(&self.last_ended).filter(|age| has_enough && *age < VALID_FOR)?;
        let mut took_ns = self.took_ns.each_ref().map(|took_ns| took_ns.load(Relaxed));
        took_ns.sort_unstable();
        Some(Duration::from_nanos(took_ns[1]))
    }
}

/// The highest latency that a node has recently reported.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeakLatency {
    /// When the interval of `current` began.
    since: Monotonic,
    current: Option<Duration>,
    previous: Option<Duration>,
}

impl PeakLatency {
    pub(super) fn note(&mut self, latency: Option<Duration>, now: Monotonic) {
        if now.since(self.since) >= PEAK_KEPT {
            *self = Self { since: now, current: None, previous: self.current };
        }
        self.current = self.current.max(latency);
    }

    pub(super) fn highest(&self) -> Option<Duration> {
        self.current.max(self.previous)
    }
}
