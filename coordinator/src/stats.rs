//! Counters of a coordinator's calls.

use m3_io::latency::Latency;
use m3_metric::WriteOutcome;
use std::time::Duration;

/// The counters of a coordinator.
#[derive(Clone, Debug, Default)]
pub struct CallStats {
    /// Writes that stored all their samples.
    pub writes: u64,
    /// Writes that did not store all their samples.
    pub write_errors: u64,
    /// Samples acknowledged.
    pub samples: u64,
    /// Samples rejected permanently.
    pub samples_bad: u64,
    /// Samples that were not stored but may be sent again.
    pub samples_retryable: u64,
    /// Samples that another one of their request has overwritten.
    pub samples_overwritten: u64,
    /// Exemplars that were not stored.
    pub exemplars_rejected: u64,
    /// Time from the call to its acknowledgment.
    pub write_latency: Latency,
    /// Queries that succeeded.
    pub queries: u64,
    /// Queries that were rejected or failed.
    pub query_errors: u64,
    /// Time from the request to its result.
    pub query_latency: Latency,
}

impl CallStats {
    /// Counts a write.
    pub fn write(&mut self, outcome: &WriteOutcome, span: Duration) {
        if outcome.is_whole() {
            self.writes += 1;
        } else {
            self.write_errors += 1;
        }

        self.samples += outcome.accepted;
        self.samples_bad += outcome.bad.count;
        self.samples_overwritten += outcome.overwritten.count;
        self.exemplars_rejected += outcome.exemplars_rejected;
        self.samples_retryable += outcome.retryable_count() + outcome.exhausted.count;
        self.write_latency.observe(span);
    }

    /// Counts a query.
    pub fn query(&mut self, ok: bool, span: Duration) {
        if ok {
            self.queries += 1;
        } else {
            self.query_errors += 1;
        }
        self.query_latency.observe(span);
    }
}
