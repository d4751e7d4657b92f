//! Counters of a server, for the metrics.

use m3_io::net::accept::ConnectionCounter;
use m3_io::net::tls::HandshakeCounts;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// Upper bounds of the latency buckets, in microseconds; a last bucket holds all slower responses.
pub const LATENCY_BOUNDS_US: [u64; 12] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000, 5_000_000,
    30_000_000,
];

/// Counters of one core's server.
#[derive(Debug, Default)]
pub struct ServerStats {
    connections: ConnectionCounter,
    totals: Cell<Totals>,
    /// There are few routes, so they are searched in order. The busiest usually comes first,
    /// because it was used first.
    routes: RefCell<Vec<RouteStats>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    bad_requests: u64,
    tls_requests: u64,
    timeouts: u64,
    bytes_in: u64,
    bytes_out: u64,
}

/// Counters of one route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteStats {
    /// The route's path, with a name in braces for the variable part; empty for no route.
    pub route: &'static str,
    /// Responses by the first digit of their status, from 1xx to 5xx.
    pub by_class: [u64; 5],
    /// Responses by latency, see [`LATENCY_BOUNDS_US`]; the last bucket holds all slower ones.
    pub buckets: [u64; LATENCY_BOUNDS_US.len() + 1],
    /// Microseconds of all responses together, from the end of the head to the end of the response.
    pub latency_us: u64,
}

/// A copy of the counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsSnapshot {
    /// Connections accepted.
    pub connections_opened: u64,
    pub connections_open: u64,
    /// Connections rejected because there were too many.
    pub connections_rejected: u64,
    /// Times that the process was out of descriptors.
    pub accept_exhausted: u64,
    /// Requests rejected before they reached a route: malformed or over a limit.
    pub bad_requests: u64,
    /// Bad requests that were TLS handshakes on a plaintext port.
    pub tls_requests: u64,
    /// Connections closed because the client was too slow.
    pub timeouts: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Handshakes, if there is TLS.
    pub handshakes: HandshakeCounts,
    /// Responses by route.
    pub routes: Vec<RouteStats>,
}

impl ServerStats {
    #[must_use]
    pub fn snapshot(&self) -> StatsSnapshot {
        let totals = self.totals.get();
        let connections = self.connections.counts();

        StatsSnapshot {
            connections_opened: connections.opened,
            connections_open: connections.opened - connections.closed,
            connections_rejected: connections.rejected,
            accept_exhausted: connections.exhausted,
            bad_requests: totals.bad_requests,
            tls_requests: totals.tls_requests,
            timeouts: totals.timeouts,
            bytes_in: totals.bytes_in,
            bytes_out: totals.bytes_out,
            handshakes: self.connections.handshakes(),
            routes: self.routes.borrow().clone(),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Totals)) {
        let mut totals = self.totals.get();
        change(&mut totals);
        self.totals.set(totals);
    }

    pub(super) const fn connections(&self) -> &ConnectionCounter {
        &self.connections
    }

    /// Counts a bad request, and whether it was a TLS handshake.
    pub(super) fn note_bad_request(&self, is_tls: bool) {
        self.update(|totals| {
            totals.bad_requests += 1;
            totals.tls_requests += u64::from(is_tls);
        });
    }

    pub(super) fn note_timeout(&self) {
        self.update(|totals| totals.timeouts += 1);
    }

    pub(super) fn note_in(&self, bytes: usize) {
        self.update(|totals| totals.bytes_in += bytes as u64);
    }

    pub(super) fn note_out(&self, bytes: usize) {
        self.update(|totals| totals.bytes_out += bytes as u64);
    }

    pub(super) fn note_response(&self, route: &'static str, status: u16, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_US.iter().take_while(|bound| us > **bound).count();
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        let mut routes = self.routes.borrow_mut();
        let at = routes.iter().position(|known| known.route == route).unwrap_or_else(|| {
            routes.push(RouteStats { route, ..RouteStats::default() });
            routes.len() - 1
        });
        routes[at].by_class[class] += 1;
        routes[at].buckets[bucket] += 1;
        routes[at].latency_us = routes[at].latency_us.saturating_add(us);
    }
}
