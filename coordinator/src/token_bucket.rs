//! A token bucket that all cores share.
//!
//! The only state is the time at which the bucket will be full again. Taking tokens advances it by
//! the time in which they are refilled, and fails if it would be further ahead than the size.

use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Amounts are the nanoseconds in which they are refilled. A new bucket is full.
#[derive(Debug, Default)]
pub struct TokenBucket {
    full_ns: AtomicU64,
}

impl TokenBucket {
    /// Takes `cost_ns` of tokens from a bucket that holds `size_ns`. Tokens are measured by the
    /// time that it takes to refill them.
    ///
    /// # Errors
    /// The bucket has too few tokens. The error is the time until it has enough.
    pub fn take(&self, now: Monotonic, cost_ns: u64, size_ns: u64) -> Result<(), Duration> {
        let next = |full_ns: u64| full_ns.max(now.0).saturating_add(cost_ns);
        let take = |full_ns| Some(next(full_ns)).filter(|next| next - now.0 <= size_ns);
        match self.full_ns.try_update(Relaxed, Relaxed, take) {
            Ok(_) => Ok(()),
            Err(full_ns) => Err(Duration::from_nanos(next(full_ns) - now.0 - size_ns)),
        }
    }

    /// Puts tokens that were taken but not used back into the bucket. `cost_ns` is the amount,
    /// measured by the time that it takes to refill them.
    pub(crate) fn give_back(&self, cost_ns: u64) {
        let earlier = |full_ns: u64| full_ns.saturating_sub(cost_ns);
        self.full_ns.update(Relaxed, Relaxed, earlier);
    }

    /// How much is missing from a full bucket.
    pub(crate) fn deficit_ns(&self, now: Monotonic) -> u64 {
        self.full_ns.load(Relaxed).saturating_sub(now.0)
    }

    /// Lowers the level of the bucket as if, at the time `at`, it had been `deficit_ns` short of
    /// full. Does nothing if the level is that low already.
    pub(crate) fn drain_to(&self, at: Monotonic, deficit_ns: u64) {
        self.full_ns.fetch_max(at.0.saturating_add(deficit_ns), Relaxed);
    }
}
