//! The `rate_limit` of the web configuration: a token bucket that all cores share.

use m3_config::web::RateLimit;
use m3_coordinator::token_bucket::TokenBucket;
use m3_io::time::Monotonic;

#[derive(Debug)]
pub(super) struct Bucket {
    interval_ns: u64,
    size_ns: u64,
    tokens: TokenBucket,
}

impl Bucket {
    pub(super) fn new(limit: RateLimit) -> Self {
        let interval_ns = u64::try_from(limit.interval.as_nanos()).unwrap_or(u64::MAX);
        let size_ns = interval_ns.saturating_mul(limit.burst.into());
        Self { interval_ns, size_ns, tokens: TokenBucket::default() }
    }

    /// Takes one token, if there is one.
    pub(super) fn take(&self, now: Monotonic) -> bool {
        self.tokens.take(now, self.interval_ns, self.size_ns).is_ok()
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
