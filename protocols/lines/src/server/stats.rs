//! Counters of a listener, for the metrics.

use m3_io::net::accept::{ConnectionCounter, ConnectionCounts};
use std::cell::Cell;

/// Counters of one core's listener.
#[derive(Debug, Default)]
pub struct LineStats {
    connections: ConnectionCounter,
    rest: Cell<LineStatsSnapshot>,
}

/// A copy of the counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineStatsSnapshot {
    /// Connections accepted.
    pub connections_opened: u64,
    pub connections_closed: u64,
    /// Connections closed at once because there were too many.
    pub connections_rejected: u64,
    /// Times that the process was out of descriptors.
    pub accept_exhausted: u64,
    /// Connections closed because they were idle or did not read their responses.
    pub timeouts: u64,
    /// Lines and messages over the length limit.
    pub too_long: u64,
    /// Connections closed because they began with HTTP or TLS.
    pub other_protocol: u64,
    /// Bytes received.
    pub bytes: u64,
    /// Packets received.
    pub packets: u64,
    /// Received packets that were dropped because the queue was full.
    pub packets_shed: u64,
}

impl LineStats {
    #[must_use]
    pub fn snapshot(&self) -> LineStatsSnapshot {
        let ConnectionCounts { opened, closed, rejected, exhausted } = self.connections.counts();
        LineStatsSnapshot {
            connections_opened: opened,
            connections_closed: closed,
            connections_rejected: rejected,
            accept_exhausted: exhausted,
            ..self.rest.get()
        }
    }

    pub(super) const fn connections(&self) -> &ConnectionCounter {
        &self.connections
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut LineStatsSnapshot)) {
        let mut all = self.rest.get();
        change(&mut all);
        self.rest.set(all);
    }
}
