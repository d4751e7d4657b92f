//! The HTTP server of one core: accepts connections, serves the requests of each in order, and
//! stops gracefully.
//!
//! Suggested reading order: [`serve`], then `connection` (the loop of one connection), `body`
//! (bodies of any length), `http2` and `grpc` (OTLP), [`gzip`], `stats`.
//!
//! Always holds: every wait on a client has a deadline and every buffer a bound; both are in
//! [`ServerLimits`]. A connection of HTTP/1 serves one request at a time, so its responses leave in
//! the order of the requests. A request that began before the shutdown gets its response.

use crate::cors::Cors;
use crate::message::{Request, Response, TransferGuard};
use date::DateLine;
use m3_io::budget::{Budget, Share};
use m3_io::net::accept::{self, Admission, ConnectionCounter, ListenerTimeouts, Server};
use m3_io::net::tls::Protocols;
use m3_io::net::{AcceptError, TcpListener, TcpStream};
use m3_io::{Gate, Semaphore};
use m3_metric::limits::{BODY_BYTES_MAX, HEAD_BYTES_MAX};
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

mod body;
mod connection;
mod date;
mod grpc;
mod http2;
mod receive;
mod response;
mod stats;
mod stream;

pub use body::BodyStream;
pub use stats::{LATENCY_BOUNDS_US, RouteStats, ServerStats, StatsSnapshot};

/// The limits of a server, all per core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerLimits {
    /// Bytes of a request's line and headers; over it: 431.
    pub head_bytes: usize,
    /// Bytes of a body as it arrives, unless it is streamed; over it: 413.
    pub body_bytes: usize,
    /// Connections served at once; over it: 503 and close.
    pub connections: usize,
    /// Time from a connection's or a request's first byte to the end of its head; over it: 408, or
    /// 503 for a write.
    pub head_timeout: Duration,
    /// Average bytes a second that a body must arrive with; below it: 408, or 503 for a write.
    pub body_bytes_per_second: u64,
    /// How far a slow body may fall behind `body_bytes_per_second`.
    pub body_grace: Duration,
    /// Time from a body's first byte to its last, at any rate; over it: 408, or 503 for a write.
    pub body_timeout: Duration,
    /// How long a connection may idle between requests; over it: closed.
    pub idle_timeout: Duration,
    /// How long a client may read nothing of a response that is being sent. The whole response may
    /// take `body_timeout`. A streamed one may take that long for each chunk, since its client has
    /// to store what it reads.
    pub write_timeout: Duration,
    /// How long requests in progress may take after the shutdown begins.
    pub drain_timeout: Duration,
    /// After a rejection, how long to keep reading from a client that still sends, so that it sees
    /// the response. A body that is rejected while it arrives is read to its end.
    pub linger_timeout: Duration,
    /// Most bytes that are read during `linger_timeout`.
    pub linger_bytes: usize,
    /// Pause after the process ran out of descriptors.
    pub exhausted_pause: Duration,
    /// Bytes of body buffers that are kept for reuse.
    pub spare_body_bytes: usize,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            head_bytes: HEAD_BYTES_MAX,
            body_bytes: BODY_BYTES_MAX,
            connections: 10_000,
            head_timeout: Duration::from_secs(10),
            body_bytes_per_second: 1024,
            body_grace: Duration::from_secs(10),
            body_timeout: Duration::from_secs(300),
            idle_timeout: Duration::from_secs(300),
            write_timeout: Duration::from_secs(30),
            drain_timeout: Duration::from_secs(30),
            linger_timeout: Duration::from_secs(2),
            linger_bytes: BODY_BYTES_MAX,
            exhausted_pause: Duration::from_millis(100),
            spare_body_bytes: 32 << 20,
        }
    }
}

/// Handles requests, on the core that accepted the connection.
pub trait Handler: 'static {
    /// The HTTP versions that the listener accepts. With HTTP/2, each OTLP gRPC call reaches the
    /// handler as a request to OTLP's HTTP endpoint.
    fn protocols(&self) -> Protocols {
        Protocols::Http1
    }

    /// Replaces the path of an HTTP/1 request, before anything depends on it.
    fn rewrite(&self, _request: &mut Request) {}

    /// Authenticates and authorizes a request before its body is read, and sets its user. An error
    /// is the response that rejects it.
    fn admit(&self, _request: &mut Request) -> impl Future<Output = Result<(), Response>> {
        std::future::ready(Ok(()))
    }

    /// Decides whether a body of about `bytes` may be received. The error is the reason for
    /// rejecting it.
    fn admit_body(&self, _request: &Request, _bytes: usize) -> Result<TransferGuard, String> {
        Ok(None)
    }

    /// The web pages that may read the response to `request`.
    fn cors(&self, _request: &Request) -> Cors {
        Cors::AnyOrigin
    }

    /// Adds the headers common to all responses, including those that no request caused.
    fn complete(&self, _response: &mut Response) {}

    /// Handles `request`, which belongs to the connection: take out (`std::mem::take`) what must
    /// outlive the response. The future is dropped if the drain deadline passes before it is ready.
    fn handle(&self, request: &mut Request) -> impl Future<Output = Response>;

    /// Whether [`Self::handle_streamed`] reads the body of `request` as it arrives.
    fn streams_body(&self, _request: &Request) -> bool {
        false
    }

    /// Like [`Self::handle`], for a body of any length. If it is not read to its end, the
    /// connection is closed after the response.
    fn handle_streamed(
        &self,
        request: &mut Request,
        _body: &mut BodyStream<'_>,
    ) -> impl Future<Output = Response> {
        self.handle(request)
    }
}

/// Connections per core that are accepted even at the memory limit; any more get a 503.
const CONNECTIONS_GUARANTEED: usize = 1000;

/// What the connections of a server share.
struct ServerState<H> {
    handler: Rc<H>,
    limits: ServerLimits,
    stats: Rc<ServerStats>,
    date: DateLine,
    /// Closed from outside to start the shutdown.
    stop: Gate,
    /// The open connections; closed when the shutdown begins.
    connections: Gate,
    bodies: BodyPool,
    /// The gRPC calls that wait while their message arrives.
    waiting_calls: Semaphore,
    /// The memory budget for bodies that arrive.
    budget: Arc<Budget>,
}

impl<H> ServerState<H> {
    /// Resolves when `drain_timeout` has passed since the shutdown began.
    async fn drained(&self) {
        self.connections.closed().await;
        m3_io::time::sleep(self.limits.drain_timeout).await;
    }

    /// Keeps the buffer of a body for the next one, unless little memory is left.
    fn keep_body(&self, body: Vec<u8>) {
        if self.budget.has_room(self.budget.share(Share::Scarce)) {
            self.bodies.give(body, self.limits.spare_body_bytes);
        }
    }
}

/// Body buffers that are kept for reuse.
#[derive(Debug, Default)]
struct BodyPool {
    spare: RefCell<Vec<Vec<u8>>>,
    bytes: std::cell::Cell<usize>,
}

impl BodyPool {
    fn take(&self) -> Vec<u8> {
        let body = self.spare.borrow_mut().pop().unwrap_or_default();
        self.bytes.set(self.bytes.get() - body.capacity());
        body
    }

    fn give(&self, mut body: Vec<u8>, bytes_max: usize) {
        let bytes = self.bytes.get() + body.capacity();
        // A few large bodies must not take the place of many ordinary ones.
        let ordinary = body.capacity() > 0 && body.capacity() <= bytes_max / 8;
        if ordinary && bytes <= bytes_max {
            body.clear();
            self.bytes.set(bytes);
            self.spare.borrow_mut().push(body);
        }
    }
}

/// Serves `listener` on this core within `budget` until `stop` closes, then lets requests in
/// progress finish within the drain deadline and closes the other connections.
///
/// # Errors
/// The listener failed. Open connections are still served until `stop` closes.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    limits: ServerLimits,
    handler: Rc<H>,
    stats: Rc<ServerStats>,
    budget: Arc<Budget>,
    stop: Gate,
) -> Result<(), AcceptError> {
    let shared = Rc::new(ServerState {
        handler,
        limits,
        stats,
        date: DateLine::default(),
        stop: stop.clone(),
        connections: Gate::new(),
        bodies: BodyPool::default(),
        waiting_calls: Semaphore::new(grpc::WAITING_CALLS_MAX),
        budget,
    });

    let pauses =
        ListenerTimeouts { drain_timeout: limits.drain_timeout, exhausted: limits.exhausted_pause };
    accept::serve(listener, shared, pauses, stop).await
}

impl<H: Handler> Server for ServerState<H> {
    fn connections(&self) -> &Gate {
        &self.connections
    }

    fn counter(&self) -> &ConnectionCounter {
        self.stats.connections()
    }

    fn admit(&self, open: usize) -> Admission {
        let mut limit = self.limits.connections;
        if open > CONNECTIONS_GUARANTEED && self.budget.is_full() {
            // At the memory limit, accept only the guaranteed number of connections. Each takes
            // memory before it has sent a request that could be rejected.
            limit = limit.min(CONNECTIONS_GUARANTEED);
        }

        // Sending a 503 also holds a connection for a moment. Beyond a tenth over the limit,
        // connections are dropped without a response.
        if open > limit + limit / 10 + 16 {
            Admission::Drop
        } else if open > limit {
            Admission::Reject
        } else {
            Admission::Serve
        }
    }

    async fn serve(&self, stream: TcpStream, peer: SocketAddr) {
        let _ = stream.set_nodelay(true);
        connection::run(self, stream, peer).await;
    }

    async fn reject(&self, stream: TcpStream) {
        let _ = stream.set_nodelay(true);
        connection::reject(self, stream).await;
    }
}

#[cfg(test)]
mod tests;
