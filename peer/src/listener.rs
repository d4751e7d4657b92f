//! Accepts links on one core, and passes on the requests that come.
//!
//! All cores listen on one port. The first bytes of a connection say which core it is for
//! ([`crate::greeting`]). If it is another one, the connection is handed to it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use m3_io::net::accept::{self, Admission, ConnectionCounter, ListenerTimeouts, Server};
use m3_io::net::tls::CurrentTls;
use m3_io::net::{self, AcceptError, Detached, TcpListener, TcpStream};
use m3_io::{Either, Gate, boxed, race, runtime, spawn, time};

use crate::connection::{Connection, EndReason};
use crate::counts::update;
use crate::error::{HandshakeError, OutdatedRelease};
use crate::frame::{FrameError, Kind, Message, VERSIONS};
use crate::greeting::{Hello, NodeIdentity, TICKET_BYTES, TargetCore, Ticket, Welcome, common};
use crate::incoming::Incoming;
use crate::server::{IncomingRequest, ServerLink};
use crate::{ListenerCounts, Options};

/// The pause after the process ran out of descriptors.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);
/// How many connections above the limit are sent a reason before they are closed.
const REJECTED_MAX: usize = 16;

/// A connection on its way to the core that it is for; [`PeerListener::adopt`] takes it there.
#[derive(Debug)]
pub struct HandedConnection(Detached);

/// One core's listener for other nodes.
pub struct PeerListener {
    me: NodeIdentity,
    options: Rc<Options>,
    core: u16,
    handle: Box<dyn Fn(IncomingRequest)>,
    hand_over: Box<dyn Fn(u16, HandedConnection)>,
    /// Set when a probe of this process arrives.
    is_probed: RefCell<Arc<AtomicBool>>,
    tls: RefCell<CurrentTls>,
    connections: Gate,
    counter: ConnectionCounter,
    counts: Rc<Cell<ListenerCounts>>,
    links: RefCell<BTreeMap<u64, Rc<ServerLink>>>,
    next: Cell<u64>,
}

impl fmt::Debug for PeerListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerListener")
            .field("me", &self.me)
            .field("core", &self.core)
            .finish_non_exhaustive()
    }
}

impl PeerListener {
    /// The listener of this core. `handle` gets each request and must not block: it responds, or
    /// starts a task that does. `hand_over` sends a connection to the core with that number, and
    /// must not wait either; one that it drops is closed, and the other node connects again.
    pub fn new(
        me: NodeIdentity,
        options: Options,
        handle: impl Fn(IncomingRequest) + 'static,
        hand_over: impl Fn(u16, HandedConnection) + 'static,
    ) -> Rc<Self> {
        let core = runtime::current_core().map_or(0, |core| core.0);
        Self::on(core, me, options, handle, hand_over)
    }

    /// As [`Self::new`], for core `core`.
    pub(crate) fn on(
        core: u16,
        me: NodeIdentity,
        options: Options,
        handle: impl Fn(IncomingRequest) + 'static,
        hand_over: impl Fn(u16, HandedConnection) + 'static,
    ) -> Rc<Self> {
        Rc::new(Self {
            me,
            options: Rc::new(options),
            core,
            handle: Box::new(handle),
            hand_over: Box::new(hand_over),
            is_probed: RefCell::default(),
            tls: RefCell::default(),
            connections: Gate::new(),
            counter: ConnectionCounter::default(),
            counts: Rc::default(),
            links: RefCell::default(),
            next: Cell::new(0),
        })
    }

    /// Uses `tls` for new links. The TCP listener itself must have no TLS, since a connection
    /// begins with plain bytes.
    pub fn set_tls(&self, tls: CurrentTls) {
        *self.tls.borrow_mut() = tls;
    }

    /// Sets `flag` whenever a [`Self::probe`] of this process arrives on this core.
    pub fn on_probe(&self, flag: Arc<AtomicBool>) {
        self.is_probed.replace(flag);
    }

    /// Sends this process' incarnation to `address` in place of a ticket. It arrives only if the
    /// address leads to this process; any other node closes the connection.
    ///
    /// # Errors
    /// Nothing listens there.
    #[boxed]
    pub async fn probe(&self, address: &str) -> std::io::Result<()> {
        let stream = net::connect(address, None, self.options.connect_timeout).await?;
        stream.write_all(self.me.incarnation.to_le_bytes().to_vec()).await.0
    }

    /// Accepts on `listener` until `stop` closes. Then requests in progress have `drain_timeout`
    /// to end, and new ones are rejected.
    ///
    /// # Errors
    /// The listener broke.
    #[boxed]
    pub async fn listen(
        self: &Rc<Self>,
        listener: TcpListener,
        drain_timeout: Duration,
        stop: Gate,
    ) -> Result<(), AcceptError> {
        let pauses = ListenerTimeouts { drain_timeout, exhausted: EXHAUSTED_PAUSE };
        accept::serve(listener, Rc::clone(self), pauses, stop).await
    }

    /// Takes a connection that another core has accepted.
    pub fn adopt(self: &Rc<Self>, handed: HandedConnection) {
        let Some(pass) = self.connections.enter() else { return };
        let this = Rc::clone(self);
        spawn(async move {
            match handed.0.attach() {
                Ok(stream) => this.welcome(stream).await,
                Err(error) => tracing::debug!(%error, "a connection was lost between two cores"),
            }
            drop(pass);
        });
    }

    /// What the links have done, and what they hold.
    #[must_use]
    pub fn counts(&self) -> ListenerCounts {
        let mut counts = self.counts.get();
        for link in self.links.borrow().values() {
            counts.up += 1;
            counts.in_progress += link.in_progress();
            counts.held_bytes += link.held_bytes();
        }
        counts
    }

    /// Reads which core a connection is for; `None` for a probe of this process.
    async fn ticket(&self, stream: &TcpStream) -> Result<Option<TargetCore>, HandshakeError> {
        let mut bytes = Vec::new();
        while bytes.len() < TICKET_BYTES {
            // The bytes after the ticket are for the core that gets the connection.
            let (read, part) = stream.read(Vec::with_capacity(TICKET_BYTES - bytes.len())).await;
            if read? == 0 {
                return Err(EndReason::Closed.into());
            }
            bytes.extend(part);
        }

        if bytes == self.me.incarnation.to_le_bytes() {
            return Ok(None);
        }
        let ticket = bytes.first_chunk().map(|bytes| Ticket::decode(*bytes));
        let ticket = ticket.unwrap_or(Err(FrameError::Malformed("a ticket")));
        Ok(Some(ticket?.0))
    }

    /// Starts TLS if the connection must or wants to have it. Returns false if that fails.
    async fn secure(&self, stream: &TcpStream) -> bool {
        let tls = self.tls.borrow().clone();
        if self.options.allows_plaintext && tls.acceptor().is_some() {
            match time::timeout(self.options.connect_timeout, stream.begins_tls()).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => return true,
                Ok(Err(_)) | Err(_) => return false,
            }
        }
        accept::secure(self, stream, &tls).await
    }

    /// Performs the handshake on a connection that is for this core, and serves it until it ends.
    async fn welcome(&self, stream: TcpStream) {
        let peer = stream.peer_addr().ok();
        if !self.secure(&stream).await {
            return update(&self.counts, |counts| counts.handshake_failures += 1);
        }

        let connection = Connection::start(stream, &self.options);
        let mut incoming = Incoming::new();
        let greeted =
            time::timeout(self.options.connect_timeout, connection.message(&mut incoming));
        let greeted = match greeted.await {
            Ok(Ok(message)) => self.validate(&message).map_err(EndReason::from),
            Ok(Err(end)) => Err(end),
            Err(_) => Err(EndReason::Silent(self.options.connect_timeout)),
        };

        let (hello, version) = match greeted {
            Ok(greeted) => greeted,
            Err(end) => {
                update(&self.counts, |counts| counts.handshake_failures += 1);
                tracing::warn!(?peer, reason = %end, "rejected the connection of another node");
                return connection.end(end);
            }
        };

        let options = &self.options;
        let welcome = Welcome {
            me: self.me.clone(),
            version,
            requests_max: options.requests_max,
            window_bytes: options.window_bytes as u64,
            request_bytes_max: options.request_bytes_max as u64,
            has_lanes: matches!(hello.wanted, TargetCore::Any(_)),
        };
        connection.send(Message::about(0, Kind::WELCOME, welcome.encode()));
        connection.agree(version);
        incoming.agree(version, options.request_bytes_max);

        let counts = Rc::clone(&self.counts);
        let max = hello.response_bytes_max;
        let link =
            ServerLink::new(connection, hello.me.node, &welcome, Rc::clone(options), max, counts);
        self.serve_link(&link, incoming).await;
    }

    async fn serve_link(&self, link: &Rc<ServerLink>, incoming: Incoming) {
        let number = self.next.replace(self.next.get() + 1);
        self.links.borrow_mut().insert(number, Rc::clone(link));

        let mut run = pin!(link.run(incoming, &self.handle));
        let stopped = async {
            self.connections.closed().await;
            link.stop(&format!("node {} stops", self.me.node)).await;
        };
        let end = match race(run.as_mut(), stopped).await {
            Either::Left(end) => end,
            Either::Right(()) => run.await,
        };
        self.links.borrow_mut().remove(&number);
        update(&self.counts, |counts| counts.ended.add(&end));
        tracing::debug!(node = %link.from, reason = %end, "a link from another node has ended");
    }

    /// Checks that the client can be served, and chooses the protocol version.
    fn validate(&self, message: &Message) -> Result<(Hello, u8), HandshakeError> {
        if message.kind != Kind::HELLO {
            return Err(FrameError::Unexpected(message.kind).into());
        }

        let hello = Hello::decode(&message.body)?;
        let me = &self.me;
        let it = &hello.me;
        if it.cluster != me.cluster {
            return Err(HandshakeError::OtherCluster { me: me.clone(), peer: hello.me });
        }
        if let TargetCore::Core(core) = hello.wanted
            && core != self.core
        {
            return Err(HandshakeError::NoSuchCore { me: me.clone(), core });
        }

        if hello.versions.end() < VERSIONS.start() {
            return Err(OutdatedRelease(hello.me.node).into());
        }
        let ours = VERSIONS;
        let theirs = hello.versions.clone();
        let Some(version) = common(&ours, &theirs) else {
            let me = Arc::clone(&me.node);
            let peer = hello.me.node;
            return Err(HandshakeError::NoCommonVersion { me, ours, peer, theirs });
        };

        Ok((hello, version))
    }
}

impl Server for PeerListener {
    fn connections(&self) -> &Gate {
        &self.connections
    }

    fn counter(&self) -> &ConnectionCounter {
        &self.counter
    }

    fn admit(&self, open: usize) -> Admission {
        let max = self.options.accepted_max;
        match open {
            _ if open <= max => Admission::Serve,
            _ if open <= max + REJECTED_MAX => Admission::Reject,
            _ => Admission::Drop,
        }
    }

    async fn serve(&self, stream: TcpStream, peer: SocketAddr) {
        stream.keep();
        let ticket = time::timeout(self.options.connect_timeout, self.ticket(&stream)).await;
        let silent = |_| Err(EndReason::Silent(self.options.connect_timeout).into());
        let wanted = match ticket.unwrap_or_else(silent) {
            Ok(Some(wanted)) => wanted.among(self.me.cores),
            Ok(None) => return self.is_probed.borrow().store(true, Ordering::Relaxed),
            Err(reason) => {
                update(&self.counts, |counts| counts.handshake_failures += 1);
                tracing::debug!(%peer, %reason, "a connection to the node port is not from a node");
                return;
            }
        };

        if wanted == self.core {
            return self.welcome(stream).await;
        }

        match stream.detach() {
            Ok(detached) => {
                update(&self.counts, |counts| counts.handed += 1);
                (self.hand_over)(wanted, HandedConnection(detached));
            }
            Err(error) => tracing::warn!(%peer, %error, "a connection cannot go to another core"),
        }
    }

    async fn reject(&self, stream: TcpStream) {
        let node = &self.me.node;
        let max = self.options.accepted_max;
        let text = format!("a core of node {node} has the {max} links it accepts (accepted_max)");
        Connection::start(stream, &self.options).end(EndReason::Stopped(text.into()));
    }
}
