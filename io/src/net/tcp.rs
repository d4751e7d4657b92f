//! TCP listeners and streams.

mod detached;
mod relay;
mod secured;

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::mem::MaybeUninit;
use std::net::{Shutdown, SocketAddr};
use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

use compio::BufResult;
use compio::buf::{IntoInner, IoBuf, IoBufMut};
use compio::io::{AsyncRead, AsyncWrite};
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, TcpKeepalive, Type};

use super::connection_limit::{self, ConnectionSlot, IdleGuard};
use super::tls::session::Session;
use super::tls::{Acceptor, CurrentTls};
use super::{Options, bind, bind_error, new_socket, no_room};
use crate::driver::Driver;
use crate::error::IoError;
use crate::runtime::core;
use crate::{boxed, external, task, time};

pub use detached::Detached;

/// A socket that accepts connections on this core.
#[derive(Debug)]
pub struct TcpListener {
    backend: ListenerBackend,
    addr: SocketAddr,
    tls: CurrentTls,
}

/// The implementation behind a listener.
#[derive(Debug)]
enum ListenerBackend {
    Real(compio::net::TcpListener),
    #[cfg(debug_assertions)]
    Sim(crate::sim::SimListener),
}

/// Why `accept` failed, classified by what the caller should do next.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The process or the system is out of descriptors or memory (EMFILE, ENFILE, ENOBUFS, ENOMEM):
    /// wait before retrying; the connection stays in the queue.
    #[error(
        "cannot accept a connection: {0}; raise the limit on open files (ulimit -n, LimitNOFILE=) \
         or lower the connection limit"
    )]
    Exhausted(io::Error),
    /// Only this connection failed: retry at once.
    #[error("a connection failed before it was accepted: {0}")]
    Connection(io::Error),
    #[error("the listener is broken: {0}")]
    Listener(io::Error),
}

impl AcceptError {
    pub(super) fn sort(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => {
                AcceptError::Exhausted(error)
            }
            Some(libc::EBADF | libc::EINVAL | libc::ENOTSOCK | libc::EOPNOTSUPP | libc::EFAULT) => {
                AcceptError::Listener(error)
            }
            _ => AcceptError::Connection(error),
        }
    }
}

impl TcpListener {
    /// Listens on `addr`; port 0 lets the system choose. Does not wait.
    pub fn bind(addr: SocketAddr, options: Options) -> Result<TcpListener, IoError> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let (sim, addr) = crate::sim::SimListener::bind(&world, addr, options.reuse_port)?;
            let backend = ListenerBackend::Sim(sim);
            let tls = CurrentTls::default();
            return Ok(TcpListener { backend, addr, tls });
        }

        let listen = || {
            let socket = new_socket(addr, Type::STREAM, Protocol::TCP)?;
            // A restart must not wait until connections of the last run time out.
            socket.set_reuse_address(true)?;
            bind(&socket, addr, options.reuse_port)?;
            socket.listen(i32::try_from(options.backlog).unwrap_or(i32::MAX))?;

            let inner = compio::net::TcpListener::from_std(socket.into())?;
            let addr = inner.local_addr()?;
            let backend = ListenerBackend::Real(inner);
            let tls = CurrentTls::default();
            Ok(TcpListener { backend, addr, tls })
        };
        listen().map_err(bind_error(addr))
    }

    /// Uses the current setting of `tls` for each new connection that [`super::accept::serve`]
    /// serves. The simulated world has no TLS.
    #[must_use]
    pub fn with_tls(self, tls: CurrentTls) -> TcpListener {
        TcpListener { tls, ..self }
    }

    /// The TLS acceptor for a new connection; `None` is plain TCP.
    pub(super) fn acceptor(&self) -> Option<Acceptor> {
        match &self.backend {
            ListenerBackend::Real(_) => self.tls.acceptor(),
            #[cfg(debug_assertions)]
            ListenerBackend::Sim(_) => None,
        }
    }

    /// The address it listens on, with the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Waits for a connection. A connection that arrives while the future is being dropped may be
    /// closed at once. When the core has too many connections, an idle one is closed to make room
    /// (`net/connection_limit.rs`).
    pub async fn accept(&self) -> Result<(TcpStream, SocketAddr), AcceptError> {
        match &self.backend {
            ListenerBackend::Real(listener) => loop {
                let accepted = listener.accept().await.map_err(AcceptError::sort);
                if matches!(accepted, Err(AcceptError::Exhausted(_))) {
                    connection_limit::end_idle();
                }
                let (inner, addr) = accepted?;
                task::spend(1).await;

                let Some(place) = ConnectionSlot::take() else { continue };
                let stream = TcpStream::new(StreamBackend::Real(inner), Some(place));
                stream.shared.note_idle();
                connection_limit::make_room().await;
                return Ok((stream, addr));
            },
            #[cfg(debug_assertions)]
            ListenerBackend::Sim(sim) => {
                let stream = sim.accept().await;
                let (_, peer) = stream.addrs();
                Ok((TcpStream::new(StreamBackend::Sim(stream), None), peer))
            }
        }
    }
}

/// A TCP connection. Clones share it, for a reader and a writer in separate tasks. It closes with
/// the last clone.
#[derive(Clone, Debug)]
pub struct TcpStream {
    shared: Rc<Shared>,
}

#[derive(Debug)]
pub(super) struct Shared {
    backend: StreamBackend,
    /// An operation was dropped before its end, so the kernel may still be working on it.
    abandoned: Cell<bool>,
    /// Whether nothing was read since the last write.
    is_quiet: Cell<bool>,
    /// Set while the connection is idle.
    idle: RefCell<Option<IdleGuard>>,
    /// Whether the connection is exempt from idle eviction.
    is_kept: Cell<bool>,
    /// The connection's slot under the core's connection limit; `None` for an outgoing connection.
    place: Option<ConnectionSlot>,
    /// Set after the handshake of a connection with TLS.
    tls: OnceCell<Box<RefCell<Session>>>,
    /// Whether a task waits for bytes of a connection with TLS.
    is_awaited: Cell<bool>,
}

/// The implementation behind a connection.
#[derive(Debug)]
enum StreamBackend {
    Real(compio::net::TcpStream),
    #[cfg(debug_assertions)]
    Sim(Rc<crate::sim::SimStream>),
}

/// Runs an operation on the simulated connection, if this is one.
macro_rules! in_world {
    ($shared:expr, $sim:ident => $operation:expr) => {
        #[cfg(debug_assertions)]
        if let StreamBackend::Sim($sim) = &$shared.backend {
            return $operation;
        }
    };
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.close_tls();
        if self.abandoned.get() {
            // A read or write was dropped before it finished, and the kernel keeps the socket open
            // for it. So closing the descriptor would not end the connection, but a shutdown does.
            // A second shutdown is harmless.
            self.end();
        }
    }
}

impl Shared {
    /// Ends the connection in both directions.
    pub(super) fn end(&self) {
        in_world!(self, sim => sim.reset());
        self.close_tls();
        let _ = self.socket().shutdown(Shutdown::Both);
    }

    /// With TLS, sends `close_notify`.
    fn close_tls(&self) {
        if let Some(session) = self.tls.get() {
            session.borrow_mut().close(&self.socket());
        }
    }

    /// Marks an accepted connection as idle, so that it may be closed to make room for a new one.
    /// Does so only if nothing was read since its last write, and [`TcpStream::keep`] was not
    /// called.
    fn note_idle(self: &Rc<Self>) {
        if self.place.is_some() && self.is_quiet.get() && !self.is_kept.get() {
            self.idle.borrow_mut().get_or_insert_with(|| IdleGuard::begin(self));
        }
    }

    /// Whether bytes have arrived that were not read.
    pub(super) fn has_unread(&self) -> bool {
        matches!(self.peek(), Ok(1..))
    }

    /// Looks at the next byte without waiting. 0 means that the peer has closed.
    fn peek(&self) -> io::Result<usize> {
        let flags = libc::MSG_PEEK | libc::MSG_DONTWAIT;
        self.socket().recv_with_flags(&mut [MaybeUninit::uninit()], flags)
    }

    fn socket(&self) -> SockRef<'_> {
        SockRef::from(self.real())
    }

    /// The operating system's socket. Never called for a simulated connection: every operation
    /// handles that case first and returns early.
    fn real(&self) -> &compio::net::TcpStream {
        match &self.backend {
            StreamBackend::Real(inner) => inner,
            #[cfg(debug_assertions)]
            StreamBackend::Sim(_) => unreachable!("a simulated connection has no socket"),
        }
    }
}

/// A weak handle that can abort a connection, but does not keep it open.
#[derive(Debug)]
pub(super) struct AbortHandle(Weak<Shared>);

impl AbortHandle {
    pub(super) fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(super) fn end(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.end();
        }
    }
}

/// Marks the connection as abandoned unless [`InFlight::done`] is called.
struct InFlight<'a> {
    shared: &'a Shared,
    done: bool,
}

impl InFlight<'_> {
    fn done(mut self) {
        self.done = true;
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.done {
            self.shared.abandoned.set(true);
        }
    }
}

/// The probes of an idle connection that may go unanswered before it ends.
const KEEPALIVE_PROBES: u32 = 3;
/// Time between two checks whether the peer has closed.
const PEER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time until the first check whether the peer has closed. Most queries end sooner, and so avoid
/// the check's system call.
const PEER_CHECK_DELAY: Duration = Duration::from_millis(10);

impl TcpStream {
    fn new(backend: StreamBackend, place: Option<ConnectionSlot>) -> Self {
        let abandoned = Cell::new(false);
        let is_quiet = Cell::new(true);
        let idle = RefCell::default();
        let tls = OnceCell::new();
        let is_awaited = Cell::new(false);
        let is_kept = Cell::new(false);
        let shared = Shared { backend, abandoned, is_quiet, idle, is_kept, place, tls, is_awaited };
        TcpStream { shared: Rc::new(shared) }
    }

    fn begin(&self) -> InFlight<'_> {
        InFlight { shared: &self.shared, done: false }
    }

    /// Connects to a Unix domain socket, which then behaves like a TCP connection without options.
    #[boxed]
    pub async fn connect_unix(path: &Path) -> io::Result<TcpStream> {
        let subject = path.display().to_string();
        let context =
            |e: io::Error| io::Error::new(e.kind(), format!("cannot connect to {subject}: {e}"));

        #[cfg(debug_assertions)]
        if crate::sim::current().is_some() {
            return Err(context(io::ErrorKind::Unsupported.into()));
        }

        // The non-blocking connect does not wait for the server, but resolving the path can hang on
        // its mount. So it runs on a thread of its own, with a timeout.
        let address = SockAddr::unix(path).map_err(context)?;
        let connect = move || {
            let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
            socket.connect(&address).map(|()| socket)
        };
        let socket = external::run(&subject, external::FILE_TIMEOUT, connect).await?;
        let socket = socket.map_err(context)?;

        socket.set_nonblocking(core::driver() == Driver::Epoll)?;
        let inner = compio::net::TcpStream::from_std(socket.into())?;
        Ok(TcpStream::new(StreamBackend::Real(inner), None))
    }

    pub async fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
        let context =
            |e: io::Error| io::Error::new(e.kind(), format!("cannot connect to {addr}: {e}"));

        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let stream = crate::sim::SimStream::connect(world, addr).await.map_err(context)?;
            return Ok(TcpStream::new(StreamBackend::Sim(stream), None));
        }

        let socket = new_socket(addr, Type::STREAM, Protocol::TCP).map_err(context)?;
        let socket = compio::net::TcpSocket::from_std_stream(socket.into()).map_err(context)?;
        let inner = socket.connect(addr).await.map_err(context)?;
        Ok(TcpStream::new(StreamBackend::Real(inner), None))
    }

    /// Reads once, appending to the spare capacity of `buf`. Returns the number of bytes read; 0
    /// means that the peer sends no more.
    ///
    /// Dropping the future loses the buffer and perhaps bytes of the stream, so close the
    /// connection then.
    ///
    /// # Errors
    /// `InvalidInput` if `buf` has no spare capacity; otherwise the operating system's error.
    pub async fn read(&self, buf: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        if buf.len() == buf.capacity() {
            return (Err(no_room()), buf);
        }
        if let Some(session) = self.shared.tls.get() {
            return self.read_secured(session, buf).await;
        }

        let in_flight = self.begin();
        #[cfg(debug_assertions)]
        if let StreamBackend::Sim(sim) = &self.shared.backend {
            let mut buf = buf;
            let most = buf.capacity() - buf.len();
            let result = sim.read(&mut buf, most).await;
            in_flight.done();
            return (result, buf);
        }

        self.shared.note_idle();
        let mut inner = self.shared.real();
        let BufResult(result, buf) = inner.read(buf.uninit()).await;
        self.shared.idle.take();
        self.shared.is_quiet.set(false);
        in_flight.done();
        task::spend(1).await;
        (result, buf.into_inner())
    }

    /// Writes all of `buf`.
    ///
    /// # Errors
    /// The operating system's error; how much was sent is then unknown.
    pub async fn write_all(&self, mut buf: Vec<u8>) -> (io::Result<()>, Vec<u8>) {
        let mut done = 0;
        while done < buf.len() {
            let (result, back) = self.write_part(buf, done).await;
            buf = back;
            match result {
                Ok(0) => return (Err(io::ErrorKind::WriteZero.into()), buf),
                Ok(sent) => done += sent,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return (Err(e), buf),
            }
        }

        task::spend(1).await;
        (Ok(()), buf)
    }

    /// Writes once, from `begin` of `buf` on, as much as the socket takes. For callers that watch
    /// the progress of a long write.
    pub async fn write_from(&self, buf: Vec<u8>, begin: usize) -> (io::Result<usize>, Vec<u8>) {
        let written = self.write_part(buf, begin).await;
        task::spend(1).await;
        written
    }

    async fn write_part(&self, buf: Vec<u8>, begin: usize) -> (io::Result<usize>, Vec<u8>) {
        if let Some(session) = self.shared.tls.get() {
            return (self.write_secured(session, &buf[begin..]).await, buf);
        }

        let in_flight = self.begin();
        #[cfg(debug_assertions)]
        if let StreamBackend::Sim(sim) = &self.shared.backend {
            let result = sim.write(&buf[begin..]).await;
            in_flight.done();
            return (result, buf);
        }

        let mut inner = self.shared.real();
        let BufResult(result, slice) = inner.write(buf.slice(begin..)).await;
        self.shared.is_quiet.set(true);
        in_flight.done();
        (result, slice.into_inner())
    }

    /// Shuts down the sending direction; reading still works. Does not wait.
    ///
    /// # Errors
    /// The operating system's error, unless the connection is down already.
    pub fn shutdown(&self) -> io::Result<()> {
        self.stop(Shutdown::Write)
    }

    /// Ends the connection in both directions, and with it reads and writes in flight. Does not
    /// wait.
    pub fn abort(&self) -> io::Result<()> {
        self.stop(Shutdown::Both)
    }

    fn stop(&self, how: Shutdown) -> io::Result<()> {
        in_world!(self.shared, sim => {
            if how == Shutdown::Write { sim.end() } else { sim.reset() }
            Ok(())
        });
        self.shared.close_tls();
        match self.shared.socket().shutdown(how) {
            Err(e) if e.kind() == io::ErrorKind::NotConnected => Ok(()),
            other => other,
        }
    }

    /// Keeps an accepted connection from being closed, while it is idle, to make room for a new
    /// one. For a peer that would reconnect at once.
    pub fn keep(&self) {
        self.shared.is_kept.set(true);
    }

    /// Sends small writes at once instead of waiting to fill a packet (TCP_NODELAY).
    pub fn set_nodelay(&self, on: bool) -> io::Result<()> {
        in_world!(self.shared, _sim => Ok(()));
        self.shared.socket().set_tcp_nodelay(on)
    }

    /// Probes the peer while the connection is idle. That keeps its entry in a firewall or a NAT
    /// gateway, and ends the connection if the peer has vanished.
    pub fn keep_alive(&self, every: Duration) -> io::Result<()> {
        in_world!(self.shared, _sim => Ok(()));
        let probes = TcpKeepalive::new().with_time(every).with_interval(every);
        self.shared.socket().set_tcp_keepalive(&probes.with_retries(KEEPALIVE_PROBES))
    }

    /// Whether the peer has neither closed the connection nor sent bytes that were not read.
    pub fn is_reusable(&self) -> bool {
        if self.is_peer_closed() {
            return false;
        }

        in_world!(self.shared, _sim => true);
        match self.shared.tls.get() {
            Some(session) => !session.borrow().has_unread(),
            None => !self.shared.has_unread(),
        }
    }

    /// The address of the peer.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        in_world!(self.shared, sim => Ok(sim.addrs().1));
        self.shared.real().peer_addr()
    }

    /// Whether the peer has closed or reset the connection and everything it sent was read. One
    /// system call, no waiting.
    pub fn is_peer_closed(&self) -> bool {
        in_world!(self.shared, sim => sim.is_peer_closed());
        if let Some(session) = self.shared.tls.get()
            && !self.shared.is_awaited.get()
        {
            // With TLS the peer closes by an encrypted record, so the pending bytes must be read
            // and decrypted.
            return session.borrow_mut().is_peer_closed(&self.shared.socket());
        }

        match self.shared.peek() {
            Ok(count) => count == 0,
            Err(e) => {
                let alive = [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted];
                !alive.contains(&e.kind())
            }
        }
    }

    /// Resolves within a quarter of a second after the peer has closed. Race it against work that
    /// is useless then, such as a long query.
    pub async fn peer_closed(&self) {
        time::sleep(PEER_CHECK_DELAY).await;
        while !self.is_peer_closed() {
            time::sleep(PEER_CHECK_INTERVAL).await;
        }
    }
}
