//! The token buckets of a tenant's samples.
//!
//! One bucket counts only live samples, and decides on them. The other counts all samples, and
//! decides on bulk writes, such as imports. So those get what live samples leave of the rate, and
//! never cause a live sample to be rejected.
//!
//! Every node refills its own at the full rate, and reports what it takes to the leader's. It then
//! drains its own to that level. So the traffic may be spread over the nodes in any way, and what
//! they admit in excess between two reports is rejected after them.

use crate::token_bucket::TokenBucket;
use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How long `samples` take to be refilled at `rate` per second.
pub(crate) fn cost_ns(samples: u64, rate: f64) -> u64 {
    (samples as f64 * 1e9 / rate) as u64
}

#[derive(Debug, Default)]
pub(crate) struct RateBucket {
    tokens: TokenBucket,
    /// The rate that it was used with last.
    rate_bits: AtomicU64,
}

impl RateBucket {
    /// The bucket for `rate`. A new rate fills it, so the debt of one that was too low ends.
    pub(crate) fn at(&self, rate: f64) -> &TokenBucket {
        if self.rate_bits.load(Relaxed) != rate.to_bits() {
            self.rate_bits.store(rate.to_bits(), Relaxed);
            self.tokens.give_back(u64::MAX);
        }
        &self.tokens
    }

    /// Adopts the leader's level, unless the rate has changed since it was asked.
    pub(crate) fn drain_to(&self, rate: f64, at: Monotonic, deficit_ns: u64) {
        if self.rate_bits.load(Relaxed) == rate.to_bits() {
            self.tokens.drain_to(at, deficit_ns);
        }
    }
}
