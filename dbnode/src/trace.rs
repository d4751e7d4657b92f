//! Timings of a query fragment on one core, for queries with `trace=1`.
//!
//! Invariant: an untraced query reads no clock and allocates nothing for this.

use m3_io::time::{self, Monotonic};
use m3_shard::block::BucketUsage;
use std::time::Duration;

/// The timings and counts of one fragment on one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct FragmentSteps {
    /// Time until the query's first turn on the core.
    pub waited: Duration,
    /// Time to find the series, in memory and in block files.
    pub searched: Duration,
    /// Time to read and decode samples, including the turns of other queries.
    pub read: Duration,
    pub evaluated: Duration,
    pub series: u64,
    pub samples: u64,
    /// Block files that contain matching series.
    pub files: u64,
    /// Bytes that were read from block files.
    pub disk_bytes: u64,
    /// Requests to the bucket for what the cache lacked, without retries.
    pub bucket_requests: u64,
    pub bucket_bytes: u64,
}

/// Records timings if tracing is on.
#[derive(Debug, Default)]
pub struct Trace(Option<(Monotonic, Box<FragmentSteps>)>);

impl Trace {
    #[must_use]
    pub fn begin(is_wanted: bool) -> Self {
        Self(is_wanted.then(|| (time::now(), Box::default())))
    }

    /// Records that the query got its first turn.
    pub fn note_turn(&mut self) {
        if let Some((begun, steps)) = &mut self.0 {
            steps.waited = time::now().since(*begun);
        }
    }

    /// Records that the search has finished, with matches in `files` files.
    pub fn note_search(&mut self, files: usize) {
        if let Some((begun, steps)) = &mut self.0 {
            steps.searched = time::now().since(*begun) - steps.waited;
            steps.files = files as u64;
        }
    }

    /// The moment at which a series is about to be evaluated.
    #[inline]
    #[must_use]
    pub fn clock(&self) -> Option<Monotonic> {
        self.0.as_ref().map(|_| time::now())
    }

    /// Records that a series with `samples` samples was evaluated since `begun`.
    #[inline]
    pub fn note_series(&mut self, begun: Option<Monotonic>, samples: u64) {
        if let (Some((_, steps)), Some(begun)) = (&mut self.0, begun) {
            steps.evaluated += time::now().since(begun);
            steps.series += 1;
            steps.samples += samples;
        }
    }

    #[inline]
    pub fn note_disk(&mut self, bytes: u64) {
        if let Some((_, steps)) = &mut self.0 {
            steps.disk_bytes += bytes;
        }
    }

    /// Finishes the trace; `None` if tracing is off.
    #[must_use]
    pub fn end(self, bucket: &BucketUsage) -> Option<Box<FragmentSteps>> {
        let (begun, mut steps) = self.0?;
        steps.bucket_requests = bucket.requests.get();
        steps.bucket_bytes = bucket.bytes.get();
        let others = steps.waited + steps.searched + steps.evaluated;
        steps.read = time::now().since(begun).saturating_sub(others);
        Some(steps)
    }
}

impl FragmentSteps {
    #[must_use]
    pub fn total(&self) -> Duration {
        let parts = [self.waited, self.searched, self.read, self.evaluated];
        parts.into_iter().fold(Duration::ZERO, Duration::saturating_add)
    }
}
