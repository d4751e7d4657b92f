//! The accept loop that all listeners of the node share.
//!
//! Each connection is counted and served by its own task, a panic ends only that connection, and at
//! shutdown all get the same time to drain. The server decides how many there may be
//! ([`Server::admit`]).
//!
//! If the listener has TLS, the handshake is in the connection's task, before [`Server::serve`]
//! gets the stream: a handshake waits for the client, and the loop must not. A protocol that begins
//! with plain bytes starts TLS after them ([`secure`]).

use super::tls::{Acceptor, CurrentTls, HandshakeCounts, handshake};
use super::{AcceptError, TcpListener, TcpStream};
use crate::{Either, Gate, panics, race, time, try_spawn};
use std::cell::Cell;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The decision about a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Serve,
    /// There are too many connections: send the client an error.
    Reject,
    /// There are far too many connections: close it at once.
    Drop,
}

/// The protocol that a listener serves.
pub trait Server: 'static {
    /// The open connections. The gate closes at shutdown.
    fn connections(&self) -> &Gate;

    fn counter(&self) -> &ConnectionCounter;

    /// Decides whether to admit a new connection. `open` includes it.
    fn admit(&self, open: usize) -> Admission;

    /// Serves a connection to its end.
    fn serve(&self, stream: TcpStream, peer: SocketAddr) -> impl Future<Output = ()>;

    /// Tells a client that there are too many connections.
    fn reject(&self, stream: TcpStream) -> impl Future<Output = ()>;
}

/// How many connections a listener had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Served.
    pub opened: u64,
    /// Served connections that have ended.
    pub closed: u64,
    /// Rejected or dropped because there were too many.
    pub rejected: u64,
    /// Times that the process was out of descriptors.
    pub exhausted: u64,
}

/// Counts connections.
#[derive(Debug, Default)]
pub struct ConnectionCounter {
    connections: Cell<ConnectionCounts>,
    handshakes: Cell<HandshakeCounts>,
}

impl ConnectionCounter {
    pub fn counts(&self) -> ConnectionCounts {
        self.connections.get()
    }

    pub fn handshakes(&self) -> HandshakeCounts {
        self.handshakes.get()
    }

    fn update(&self, change: impl FnOnce(&mut ConnectionCounts)) {
        let mut counts = self.connections.get();
        change(&mut counts);
        self.connections.set(counts);
    }
}

#[derive(Clone, Copy, Debug)]
pub struct ListenerTimeouts {
    /// How long connections may drain after the stop.
    pub drain_timeout: Duration,
    /// The pause after the process ran out of descriptors.
    pub exhausted: Duration,
}

/// Serves `listener` on this core until `stop` closes, then gives its connections time to end.
///
/// # Errors
/// The listener broke. Open connections are still served until `stop` closes.
pub async fn serve<S: Server>(
    listener: TcpListener,
    server: Rc<S>,
    pauses: ListenerTimeouts,
    stop: Gate,
) -> Result<(), AcceptError> {
    let result = accept_until_stopped(&listener, &server, pauses.exhausted, &stop).await;
    // New connections must find a closed port, not a queue that is never served.
    drop(listener);
    if result.is_err() {
        stop.closed().await;
    }

    let connections = server.connections();
    connections.close();
    if time::timeout(pauses.drain_timeout, connections.drained()).await.is_err() {
        tracing::warn!(
            connections = connections.inside(),
            "closing the connections that are still open at the drain deadline"
        );
    }
    result
}

async fn accept_until_stopped<S: Server>(
    listener: &TcpListener,
    server: &Rc<S>,
    exhausted_pause: Duration,
    stop: &Gate,
) -> Result<(), AcceptError> {
    loop {
        match race(stop.closed(), listener.accept()).await {
            Either::Left(()) => return Ok(()),
            Either::Right(Ok((stream, peer))) => begin(server, stream, peer, listener.acceptor()),
            Either::Right(Err(AcceptError::Exhausted(error))) => {
                server.counter().update(|counts| counts.exhausted += 1);
                tracing::warn!(
                    %error,
                    "out of file descriptors: accepting pauses; raise the limit (ulimit -n)"
                );
                time::sleep(exhausted_pause).await;
            }
            Either::Right(Err(AcceptError::Connection(error))) => {
                tracing::debug!(%error, "a connection failed before it was accepted");
            }
            Either::Right(Err(error @ AcceptError::Listener(_))) => {
                tracing::error!(%error, "the listener is broken: no more connections are accepted");
                return Err(error);
            }
        }
    }
}

/// Performs the TLS handshake, if TLS is on. False if it fails or the server is stopping.
async fn start_tls<S: Server>(server: &S, stream: &TcpStream, tls: Option<Acceptor>) -> bool {
    let Some(acceptor) = tls else { return true };
    // Boxed, so that the connection takes no memory for it later.
    let attempt = Box::pin(handshake::perform(stream, &acceptor, &server.counter().handshakes));
    matches!(race(attempt, server.connections().closed()).await, Either::Left(true))
}

/// Upgrades a connection of `server` to TLS, if `tls` is currently on. False if the handshake fails
/// or the server is stopping. The simulated world has no TLS.
pub async fn secure<S: Server>(server: &S, stream: &TcpStream, tls: &CurrentTls) -> bool {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return true;
    }
    start_tls(server, stream, tls.acceptor()).await
}

/// Starts to serve a connection, or to reject it.
fn begin<S: Server>(server: &Rc<S>, stream: TcpStream, peer: SocketAddr, tls: Option<Acceptor>) {
    let Some(pass) = server.connections().enter() else { return };
    let admission = server.admit(server.connections().inside());
    if admission != Admission::Serve {
        server.counter().update(|counts| counts.rejected += 1);
    }

    let theirs = Rc::clone(server);
    let started = match admission {
        Admission::Drop => return,
        Admission::Reject => try_spawn(async move {
            if start_tls(&*theirs, &stream, tls).await {
                theirs.reject(stream).await;
            }
            drop(pass);
        }),
        Admission::Serve => try_spawn(async move {
            theirs.counter().update(|counts| counts.opened += 1);
            if start_tls(&*theirs, &stream, tls).await {
                // A panic over what one client sent ends that client's connection.
                let _ = panics::catch_future(pin!(theirs.serve(stream, peer))).await;
            }
            theirs.counter().update(|counts| counts.closed += 1);
            drop(pass);
        }),
    };

    if let Err(error) = started {
        server.counter().update(|counts| counts.rejected += 1);
        tracing::debug!(%error, "a connection was dropped");
    }
}
