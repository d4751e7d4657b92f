//! A histogram of latencies, as metrics show it.

use std::time::Duration;

/// Upper bounds of the latency buckets, in seconds.
pub const LATENCY_BOUNDS_S: [f64; 12] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

/// A histogram of latencies.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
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
