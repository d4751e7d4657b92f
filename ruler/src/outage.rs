//! How long rules wait after an outage for senders, such as remote write clients, to retry. Times
//! are milliseconds of uptime.

/// The longest pause between a sender's retries. vmagent doubles its pause after each failure up to
/// a minute, and adds up to a tenth. Prometheus pauses for at most five seconds.
const RETRY_MS_MAX: i64 = 66_000;
/// The time allowed for the retried request to be delivered.
const DELIVERY_MS: i64 = 2_000;

/// A period in which senders, such as remote write clients, could not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub length_ms: i64,
    pub end_ms: i64,
    /// Whether the node may have kept scraping meanwhile, and so has a backlog of its own.
    pub has_scraped: bool,
}

impl Outage {
    /// How long rules must wait after the outage's end until all clients, such as remote write
    /// senders, have retried their writes. A rule that ran sooner would mistake the missing samples
    /// for absent series. Zero if the query offset `offset_ms` is so long that the retries arrive
    /// before any query reads the time of the outage.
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
