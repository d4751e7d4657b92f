//! What links have done and hold, for metrics.

use std::cell::Cell;

use crate::connection::EndReason;

/// How many links have ended, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndCounts {
    /// The other end closed it or its machine reset it.
    pub closed: u64,
    /// Nothing came for too long.
    pub silent: u64,
    /// What came was corrupt, or is nothing that this release knows.
    pub broken: u64,
    /// The other end gave a reason.
    pub dismissed: u64,
    /// This end closed it on purpose.
    pub stopped: u64,
}

impl EndCounts {
    pub(crate) fn add(&mut self, end: &EndReason) {
        let count = match end {
            EndReason::Closed | EndReason::Failed(_) => &mut self.closed,
            EndReason::Silent(_) => &mut self.silent,
            EndReason::Broken(_) => &mut self.broken,
            EndReason::Dismissed(_) => &mut self.dismissed,
            EndReason::Stopped(_) => &mut self.stopped,
        };
        *count += 1;
    }
}

/// Counts of the requests that a core has sent to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// Requests that were sent.
    pub requests: u64,
    /// Requests that got a response.
    pub responses: u64,
    /// Requests that were rejected.
    pub rejected: u64,
    /// Requests that the caller canceled.
    pub canceled: u64,
    /// Bytes of the bodies of requests that were sent.
    pub request_bytes: u64,
    /// Bytes of the bodies of responses.
    pub response_bytes: u64,
    /// Connections that failed before a link began.
    pub not_connected: u64,
    pub ended: EndCounts,
    pub up: usize,
    /// Requests in progress.
    pub in_progress: usize,
    /// Bytes that links hold at the moment: what waits to be sent, and responses that came in part.
    pub held_bytes: usize,
}

/// Counts of the requests that a core has received from other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerCounts {
    pub requests: u64,
    /// Requests that the client canceled.
    pub canceled: u64,
    /// Connections that were handed to another core.
    pub handed: u64,
    /// Connections that ended before a link began.
    pub handshake_failures: u64,
    /// Links that have ended.
    pub ended: EndCounts,
    /// Links that are up.
    pub up: usize,
    /// Requests in progress.
    pub in_progress: usize,
    /// Bytes that links hold at the moment: requests in progress and responses that wait.
    pub held_bytes: usize,
}

pub(crate) fn update<T: Copy>(cell: &Cell<T>, change: impl FnOnce(&mut T)) {
    let mut value = cell.get();
    change(&mut value);
    cell.set(value);
}
