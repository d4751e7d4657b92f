//! Sockets of a core: TCP listeners that share a port between cores, TCP streams, UDP.
//!
//! A read appends to the spare capacity of its buffer, so a body is read in place, without zeroing
//! or copying.

pub mod accept;
mod connect;
pub(crate) mod connection_limit;
pub mod dns;
mod polled;
mod tcp;
#[cfg(test)]
mod tests;
pub mod tls;
mod udp;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

use crate::driver::Driver;
use crate::error::IoError;
use crate::runtime::core;

pub use connect::{Rotation, connect, secure};
pub use polled::PolledStream;
pub use tcp::{AcceptError, Detached, TcpListener, TcpStream};
pub use udp::{DATAGRAM_BYTES_MAX, UdpReservation, UdpSocket, datagrams_dropped};

/// How a socket is bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Whether every core may bind the same address (SO_REUSEPORT); the kernel then distributes
    /// connections.
    pub reuse_port: bool,
    /// Most connections that wait to be accepted; the kernel may have a lower bound
    /// (net.core.somaxconn). Unused for UDP.
    pub backlog: u32,
}

impl Default for Options {
    fn default() -> Self {
        Options { reuse_port: false, backlog: 4096 }
    }
}

/// Holds a TCP address for this process until it is dropped, while its cores bind it together.
///
/// The cores' listeners share the address by `SO_REUSEPORT`, which any process of the same user
/// could use to take a part of the connections. So the address is reserved before the cores start.
/// The reservation keeps a second node out, although nobody listens until the log is replayed:
///
/// 1. The socket binds with `SO_REUSEADDR`, so that connections of the last run in `TIME_WAIT` do
///    not block it, and listens for a moment. Only one socket can do that without `SO_REUSEPORT`,
///    so if two processes start at the same time, at most one proceeds.
/// 2. The socket clears `SO_REUSEADDR`. A bound socket without that option, even one that does not
///    listen, makes step 1 fail for every other process.
/// 3. The socket sets `SO_REUSEPORT`, which lets our cores bind the address, and stops listening.
///    Connections are rejected until the cores listen, and then all go to the cores.
///
/// This works because the kernel compares the current options of sockets at each `bind` and
/// `listen`, not the options that they had when they were bound (socket(7);
/// `inet_csk_bind_conflict`).
#[derive(Debug)]
pub struct Reservation {
    _holder: Holder,
    addr: SocketAddr,
}

/// Releases the port when dropped.
#[derive(Debug)]
enum Holder {
    Socket(#[expect(dead_code, reason = "being bound is its use")] Socket),
    #[cfg(debug_assertions)]
    Sim(#[expect(dead_code, reason = "being reserved is its use")] crate::sim::SimReservation),
}

/// How many ephemeral ports are tried if other processes keep taking them first.
const PORTS_TRIED_MAX: usize = 100;

impl Reservation {
    /// Reserves the TCP address `addr`, so that no other process can bind it before the cores
    /// listen. Needs no async runtime.
    pub fn take(addr: SocketAddr) -> Result<Reservation, IoError> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let (held, addr) = crate::sim::SimReservation::take(&world, addr)?;
            return Ok(Reservation { _holder: Holder::Sim(held), addr });
        }

        let taken = if addr.port() == 0 { take_any(addr) } else { hold(addr) };
        let lacks_family = |error: &io::Error| error.raw_os_error() == Some(libc::EAFNOSUPPORT);
        if addr.ip() == Ipv6Addr::UNSPECIFIED && taken.as_ref().is_err_and(lacks_family) {
            // The kernel has no IPv6. `[::]` is meant as "all addresses", so use `0.0.0.0` instead.
            return Self::take((Ipv4Addr::UNSPECIFIED, addr.port()).into());
        }

        let socket = taken.map_err(bind_error(addr))?;
        let bound = socket.local_addr().map_err(bind_error(addr))?;
        let addr = bound.as_socket().unwrap_or(addr);
        Ok(Reservation { _holder: Holder::Socket(socket), addr })
    }

    /// The address, with the port that the system chose; bind it with [`Options::reuse_port`].
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

/// Whether this machine has the address `::1`, which many containers lack.
#[must_use]
pub fn has_ipv6_loopback() -> bool {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return false;
    }
    take_any((Ipv6Addr::LOCALHOST, 0).into()).is_ok()
}

/// Binds a socket to `addr` so that other processes cannot take the address, but this node's
/// listeners can share it. [`Reservation`] explains each step.
fn hold(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    bind(&socket, addr, false)?;
    socket.listen(1)?;
    socket.set_reuse_address(false)?;
    socket.set_reuse_port(true)?;
    socket.shutdown(Shutdown::Both)?;
    Ok(socket)
}

/// Reserves a port that the system chooses. A socket that was bound to port 0 loses its port when
/// it stops listening, as it does in [`hold`]. So a temporary socket only finds a free port number,
/// and [`hold`] then binds that number explicitly.
fn take_any(addr: SocketAddr) -> io::Result<Socket> {
    let mut tried = 0;
    loop {
        let chosen = {
            let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
            bind(&socket, addr, false)?;
            socket.local_addr()?.as_socket()
        };
        let chosen = chosen.ok_or_else(|| io::Error::other("the socket has no IP address"))?;
        match hold(SocketAddr::new(addr.ip(), chosen.port())) {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse && tried < PORTS_TRIED_MAX => tried += 1,
            taken => return taken,
        }
    }
}

/// A new socket, blocking or non-blocking as the thread's I/O driver requires.
fn new_socket(addr: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), kind, Some(protocol))?;
    // With epoll, an operation is tried first and must not block. With io_uring, the operation
    // waits in the kernel, which needs a blocking socket.
    socket.set_nonblocking(core::driver() == Driver::Epoll)?;
    Ok(socket)
}

fn bind(socket: &Socket, addr: SocketAddr, reuse_port: bool) -> io::Result<()> {
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    if addr.is_ipv6() {
        // [::] means both address families here, whatever the system's default is.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&addr.into())
}

fn bind_error(addr: SocketAddr) -> impl FnOnce(io::Error) -> IoError {
    move |source| match source.kind() {
        io::ErrorKind::AddrInUse => IoError::AddressInUse { addr },
        _ => IoError::Bind { addr, source },
    }
}

fn no_room() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the buffer has no spare capacity to read into")
}
