//! What a core has asked of a bucket since the start.

use m3_io::latency::Latency;
use std::ops::AddAssign;

/// The requests of one kind. Each attempt counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationStats {
    pub succeeded: u64,
    /// Requests for an object that does not exist, which is the usual response for a mark.
    pub not_found: u64,
    pub failed: u64,
    /// Bytes of the bodies, sent and received.
    pub bytes: u64,
    pub latency: Latency,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RequestStats {
    /// In the order of [`Operation::ALL`].
    pub operations: [OperationStats; 5],
    /// Slow reads that were sent a second time.
    pub hedges: u64,
}

impl AddAssign for RequestStats {
    fn add_assign(&mut self, other: Self) {
        for (sum, one) in self.operations.iter_mut().zip(other.operations) {
            sum.succeeded += one.succeeded;
            sum.not_found += one.not_found;
            sum.failed += one.failed;
            sum.bytes += one.bytes;
            sum.latency.add(&one.latency);
        }
        self.hedges += other.hedges;
    }
}
