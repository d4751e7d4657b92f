//! UDP sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use compio::BufResult;
use compio::buf::{IntoInner, IoBufMut};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::RecvFlags;
use socket2::{Domain, Protocol, Socket, Type};

use super::{Options, bind, bind_error, new_socket, no_room};
use crate::error::IoError;
use crate::{blocking, task};

pub const DATAGRAM_BYTES_MAX: usize = 65_535;
/// Most datagrams that [`UdpSocket::recv_many`] takes at once: about 0.1 ms of a core's time.
const DATAGRAMS_MAX: usize = 256;
/// Bytes that may wait in the kernel, if net.core.rmem_max allows it.
const WAITING_BYTES: usize = 8 << 20;

/// A UDP socket of this core.
#[derive(Debug)]
pub struct UdpSocket {
    backend: Backend,
    addr: SocketAddr,
}

/// The implementation behind a socket.
#[derive(Debug)]
enum Backend {
    Real(compio::net::UdpSocket),
    #[cfg(debug_assertions)]
    Sim(crate::sim::SimUdpSocket),
}

impl UdpSocket {
    /// Binds `addr`; port 0 lets the system choose. Does not wait.
    pub fn bind(addr: SocketAddr, options: Options) -> Result<UdpSocket, IoError> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let (sim, addr) = crate::sim::SimUdpSocket::bind(&world, addr, options.reuse_port)?;
            return Ok(UdpSocket { backend: Backend::Sim(sim), addr });
        }

        let open = || {
            let socket = new_socket(addr, Type::DGRAM, Protocol::UDP)?;
            // The kernel may grant less. That is no error: a smaller buffer only drops more
            // datagrams in a burst.
            let _ = socket.set_recv_buffer_size(WAITING_BYTES);
            bind(&socket, addr, options.reuse_port)?;
            let inner = compio::net::UdpSocket::from_std(socket.into())?;
            let addr = inner.local_addr()?;
            Ok(UdpSocket { backend: Backend::Real(inner), addr })
        };
        open().map_err(bind_error(addr))
    }

    /// A socket on a port of the system's choice, for requests to `server`. A read fails at once
    /// if the server's host says that nothing listens there.
    pub(super) fn connect(server: SocketAddr) -> io::Result<UdpSocket> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let own = SocketAddr::new(world.own_ip(), 0);
            return Self::bind(own, Options::default()).map_err(io::Error::other);
        }

        let socket = new_socket(server, Type::DGRAM, Protocol::UDP)?;
        socket.connect(&server.into())?;
        let inner = compio::net::UdpSocket::from_std(socket.into())?;
        let addr = inner.local_addr()?;
        Ok(UdpSocket { backend: Backend::Real(inner), addr })
    }

    /// The address it is bound to, with the port the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Waits for a datagram and appends it to the spare capacity of `buf`; bytes that do not fit
    /// are lost. Returns its length and its sender.
    ///
    /// # Errors
    /// `InvalidInput` if `buf` has no spare capacity; otherwise the operating system's error.
    pub async fn recv_from(&self, buf: Vec<u8>) -> (io::Result<(usize, SocketAddr)>, Vec<u8>) {
        if buf.len() == buf.capacity() {
            return (Err(no_room()), buf);
        }
        match &self.backend {
            Backend::Real(inner) => {
                let BufResult(result, buf) = inner.recv_from(buf.uninit()).await;
                task::spend(1).await;
                (result, buf.into_inner())
            }
            #[cfg(debug_assertions)]
            Backend::Sim(sim) => {
                let mut buf = buf;
                let (datagram, from) = sim.recv().await;
                let len = datagram.len().min(buf.capacity() - buf.len());
                buf.extend_from_slice(&datagram[..len]);
                (Ok((len, from)), buf)
            }
        }
    }

    /// Waits for a datagram, then takes those that have arrived since, as long as `buf` has room
    /// for the longest one. Each is appended to `buf` and followed by the byte `end`. Returns their
    /// number.
    ///
    /// # Errors
    /// `InvalidInput` if `buf` has no spare capacity for [`DATAGRAM_BYTES_MAX`] bytes and `end`;
    /// otherwise the operating system's error.
    pub async fn recv_many(&self, buf: Vec<u8>, end: u8) -> (io::Result<usize>, Vec<u8>) {
        let has_room = |buf: &Vec<u8>| buf.capacity() - buf.len() > DATAGRAM_BYTES_MAX;
        if !has_room(&buf) {
            return (Err(no_room()), buf);
        }

        let (first, mut buf) = self.recv_from(buf).await;
        if let Err(error) = first {
            return (Err(error), buf);
        }

        buf.push(end);
        let mut count = 1;
        while count < DATAGRAMS_MAX && has_room(&buf) && self.recv_now(&mut buf) {
            buf.push(end);
            count += 1;
        }

        (Ok(count), buf)
    }

    /// Appends a datagram to `buf` without waiting. Returns whether one had arrived.
    fn recv_now(&self, buf: &mut Vec<u8>) -> bool {
        match &self.backend {
            Backend::Real(inner) => loop {
                match rustix::net::recv(inner, spare_capacity(buf), RecvFlags::DONTWAIT) {
                    Ok(_) => return true,
                    Err(Errno::INTR) => {}
                    // An error other than "nothing there" is reported by the next wait.
                    Err(_) => return false,
                }
            },
            #[cfg(debug_assertions)]
            Backend::Sim(sim) => {
                let datagram = sim.recv_now();
                buf.extend_from_slice(datagram.as_deref().unwrap_or_default());
                datagram.is_some()
            }
        }
    }

    pub async fn send_to(&self, buf: Vec<u8>, to: SocketAddr) -> (io::Result<usize>, Vec<u8>) {
        match &self.backend {
            Backend::Real(inner) => {
                let BufResult(result, buf) = inner.send_to(buf, to).await;
                (result, buf)
            }
            #[cfg(debug_assertions)]
            Backend::Sim(sim) => (sim.send(&buf, to), buf),
        }
    }
}

/// Holds a UDP address for this process until its cores bind it together.
///
/// Without it, another process could bind the port while a long log is replayed, and one of the
/// same user could share it and silently take a part of the datagrams. What arrives while it is
/// held is lost, as if nobody had bound the address.
#[derive(Debug)]
pub struct UdpReservation(Mutex<Option<Socket>>);

impl UdpReservation {
    /// Reserves the UDP address `addr`, so that no other process can bind it before the cores do.
    /// Needs no async runtime.
    pub fn take(addr: SocketAddr) -> Result<UdpReservation, IoError> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let free = crate::sim::SimUdpSocket::bind(&world, addr, false);
            return free.map(|_| UdpReservation(Mutex::default()));
        }

        let open = || {
            let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
            // Binding without SO_REUSEPORT fails if any other socket has the address. Setting the
            // option afterwards lets our cores bind it.
            bind(&socket, addr, false)?;
            socket.set_reuse_port(true)?;
            Ok(socket)
        };
        let socket = open().map_err(bind_error(addr))?;
        Ok(UdpReservation(Mutex::new(Some(socket))))
    }

    /// Releases the reservation. Call this as soon as a core has bound the address: that core's
    /// socket then keeps other processes out, and the reservation's socket, which nobody reads,
    /// would otherwise receive a part of the datagrams.
    pub fn release(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// Datagrams to local port `port` that the kernel has dropped, for want of room or for a wrong
/// checksum, on all sockets that are bound now. Reads a file of the kernel; does not wait.
pub fn datagrams_dropped(port: u16) -> u64 {
    let tables = ["/proc/net/udp", "/proc/net/udp6"];
    let text = |table| blocking::read_text(table).unwrap_or_default();
    tables.map(text).iter().flat_map(|text| text.lines()).filter_map(|row| drops(row, port)).sum()
}

/// The count of dropped datagrams in a row of `/proc/net/udp`, if the row's socket has `port`.
fn drops(row: &str, port: u16) -> Option<u64> {
    let (_, local_port) = row.split_whitespace().nth(1)?.rsplit_once(':')?;
    let is_it = u16::from_str_radix(local_port, 16) == Ok(port);
    row.split_whitespace().next_back().filter(|_| is_it)?.parse().ok()
}
