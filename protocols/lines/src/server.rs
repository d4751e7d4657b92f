//! The line server of one core, for TCP connections and UDP packets.
//!
//! Suggested reading order: [`Handler`], [`serve_connections`], `connection`, `framing`,
//! [`serve_packets`].
//!
//! Always holds: every buffer has a bound and every wait for a client has a timeout; both are in
//! [`LineLimits`]. A connection is not read again until its earlier lines are handled, which gives
//! backpressure. UDP has none: packets that find the queue full are counted and dropped.

mod connection;
mod framing;
mod packets;
mod stats;
#[cfg(all(test, debug_assertions))]
mod tests;

use m3_io::Gate;
use m3_io::net::accept::{self, Admission, ConnectionCounter, ListenerTimeouts, Server};
use m3_io::net::{AcceptError, TcpListener, TcpStream};
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

pub use framing::Framing;
pub use packets::serve_packets;
pub use stats::{LineStats, LineStatsSnapshot};

/// The limits of a listener, all per core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LineLimits {
    /// Concurrent connections; any more are closed at once.
    pub connections: usize,
    /// A connection that sends nothing for this long is closed.
    pub idle_timeout: Duration,
    /// A connection that does not read its response within this time is closed.
    pub write_timeout: Duration,
    /// During shutdown, how long an idle connection or socket is still read.
    pub last_read: Duration,
    /// How long work in progress may take during shutdown.
    pub drain_timeout: Duration,
    /// Pause after the process ran out of descriptors.
    pub exhausted_pause: Duration,
    /// Bytes of queued packets; further packets are dropped.
    pub waiting_bytes: usize,
}

impl Default for LineLimits {
    fn default() -> Self {
        Self {
            connections: 1024,
            idle_timeout: Duration::from_secs(600),
            write_timeout: Duration::from_secs(30),
            last_read: Duration::from_millis(50),
            drain_timeout: Duration::from_secs(1),
            exhausted_pause: Duration::from_millis(100),
            waiting_bytes: 4 << 20,
        }
    }
}

/// Handles received lines, on the core that received them.
pub trait Handler: 'static {
    /// Handles complete lines or messages, typically some tens of kilobytes at once.
    fn handle(&self, part: &[u8]) -> impl Future<Output = ()>;
}

/// Handles what a connection receives, and may respond.
pub trait Responder: 'static {
    /// Handles complete lines or messages. Returns the bytes for the client, if there are any.
    fn respond(&self, part: &[u8]) -> impl Future<Output = Vec<u8>>;

    /// Called when a message over the size limit closes its connection.
    fn note_too_long(&self) {}
}

impl<H: Handler> Responder for H {
    async fn respond(&self, part: &[u8]) -> Vec<u8> {
        self.handle(part).await;
        Vec::new()
    }
}

/// What the connections of a listener share.
struct ServerState<H> {
    handler: Rc<H>,
    framing: Framing,
    limits: LineLimits,
    stats: Rc<LineStats>,
    /// The open connections; closed when the shutdown begins.
    connections: Gate,
}

/// Serves `listener` on this core until `stop` closes, then handles what was received by then.
///
/// # Errors
/// The listener failed. Open connections are still served until `stop` closes.
pub async fn serve_connections<H: Responder>(
    listener: TcpListener,
    framing: Framing,
    limits: LineLimits,
    handler: Rc<H>,
    stats: Rc<LineStats>,
    stop: Gate,
) -> Result<(), AcceptError> {
    let shared = Rc::new(ServerState { handler, framing, limits, stats, connections: Gate::new() });
    let pauses =
        ListenerTimeouts { drain_timeout: limits.drain_timeout, exhausted: limits.exhausted_pause };
    accept::serve(listener, shared, pauses, stop).await
}

impl<H: Responder> Server for ServerState<H> {
    fn connections(&self) -> &Gate {
        &self.connections
    }

    fn counter(&self) -> &ConnectionCounter {
        self.stats.connections()
    }

    fn admit(&self, open: usize) -> Admission {
        if open > self.limits.connections { Admission::Drop } else { Admission::Serve }
    }

    async fn serve(&self, stream: TcpStream, _peer: SocketAddr) {
        connection::run(self, stream).await;
    }

    /// These protocols have no error response.
    async fn reject(&self, _stream: TcpStream) {}
}
