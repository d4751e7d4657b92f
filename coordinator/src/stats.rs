//! Counters of a coordinator's calls.

use m3_metric::WriteOutcome;
use std::time::Duration;

/// Upper bounds of the latency buckets, in seconds.
pub const LATENCY_BOUNDS_S: [f64; 12] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

/// A histogram of latencies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Latency {
    /// Observations by bucket; the last bucket holds all longer ones.
    pub buckets: [u64; LATENCY_BOUNDS_S.len() + 1],
    /// Sum of all observations in seconds.
    pub sum_s: f64,
}

impl Latency {
    /// Adds an observation.
    pub fn observe(&mut self, span: Duration) {
        let seconds = span.as_secs_f64();
        let bucket = LATENCY_BOUNDS_S.iter().take_while(|bound| seconds > **bound).count();
        self.buckets[bucket] += 1;
        self.sum_s += seconds;
    }

    /// Adds another histogram.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.buckets.iter_mut().zip(other.buckets) {
            *mine += theirs;
        }
        self.sum_s += other.sum_s;
    }
}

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
