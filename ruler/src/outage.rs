//! How long rules wait for the senders after an outage. Times are milliseconds of uptime.

/// vmagent doubles its pause after each failure up to a minute, and adds up to a tenth. Prometheus
/// pauses for at most five seconds.
const RETRY_MS_MAX: i64 = 66_000;
/// The time for the retry itself.
const DELIVERY_MS: i64 = 2_000;

/// A time in which senders could not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub length_ms: i64,
    pub end_ms: i64,
    /// Whether the node may have kept scraping meanwhile, and so has a backlog of its own.
    pub has_scraped: bool,
}

impl Outage {
    /// How long after its end all senders have retried. Rules that ran sooner would take the
    /// missing samples for absent series, unless their offset keeps them from reading that far.
    #[must_use]
    pub fn retry_wait_ms(self, offset_ms: i64) -> i64 {
        let wait_ms = (self.length_ms + self.length_ms / 10).clamp(0, RETRY_MS_MAX) + DELIVERY_MS;
        if self.length_ms + wait_ms <= offset_ms { 0 } else { wait_ms }
    }

    #[must_use]
    pub fn retried_ms(self, offset_ms: i64) -> i64 {
        self.end_ms + self.retry_wait_ms(offset_ms)
    }
}
