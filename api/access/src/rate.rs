//! The `rate_limit` of the web configuration: a token bucket that all cores share.
//!
//! The only state is the time at which the bucket will be full again. A request advances it by one
//! interval, and is rejected if that is further ahead than the bucket's size.

use m3_config::web::RateLimit;
use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug)]
pub(super) struct Bucket {
    interval_ns: u64,
    size_ns: u64,
    /// When it is full again.
    full_ns: AtomicU64,
}

impl Bucket {
    pub(super) fn new(limit: RateLimit) -> Self {
        let interval_ns = u64::try_from(limit.interval.as_nanos()).unwrap_or(u64::MAX);
        let size_ns = interval_ns.saturating_mul(limit.burst.into());
        Self { interval_ns, size_ns, full_ns: AtomicU64::new(0) }
    }

    /// Takes one token, if there is one.
    pub(super) fn take(&self, now: Monotonic) -> bool {
        let take = |full_ns: u64| {
            let next = full_ns.max(now.0).saturating_add(self.interval_ns);
            (next - now.0 <= self.size_ns).then_some(next)
        };
        self.full_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_burst_passes_and_then_one_for_each_interval() {
        let bucket = Bucket::new(RateLimit { interval: Duration::from_secs(1), burst: 3 });
        let taken = |ms| {
            let now = Monotonic::default().plus(Duration::from_millis(ms));
            (0..10).filter(|_| bucket.take(now)).count()
        };
        assert_eq!([50_000, 50_999, 51_000, 53_500, 99_000].map(taken), [3, 0, 1, 2, 3]);
    }
}
