//! Ports for programs that get their listen address from the test, and that listen there again
//! after a kill.
//!
//! A port that the kernel chose can go to any other socket as soon as it is closed. So these lie
//! below the kernel's range, and each is given once. Processes keep out of each other's way by
//! blocks: a block belongs to whoever holds the UDP port with its first number.

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// For tests whose stored data names its ports. [`own_port`] returns none of them, and by default
/// Linux chooses ephemeral ports from 32768 on.
pub const FIXED_PORTS: Range<u16> = 27_300..27_500;
const PORTS: Range<u16> = 10_000..FIXED_PORTS.start;
const BLOCK_PORTS: u16 = 100;

struct Blocks {
    /// Held until the process ends.
    claims: Vec<UdpSocket>,
    left: Range<u16>,
}

/// Binds `port` without listening. A child that another thread starts holds the socket until its
/// exec, and a listener would keep the port's real user out meanwhile.
fn probe(port: u16) -> rustix::io::Result<()> {
    let socket =
        net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

/// A TCP port of the loopback that is free, and that no other test gets.
///
/// # Panics
///
/// If all are taken.
pub fn own_port() -> u16 {
    static BLOCKS: Mutex<Blocks> = Mutex::new(Blocks { claims: Vec::new(), left: 0..0 });
    let mut blocks = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port: &u16| probe(*port).is_ok();
    let claim = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
    loop {
        if let Some(port) = blocks.left.find(is_free) {
            return port;
        }
        let claimed = PORTS.step_by(BLOCK_PORTS.into()).find_map(claim);
        let (first, socket) = claimed.unwrap_or_else(|| panic!("all ports of {PORTS:?} are taken"));
        blocks.claims.push(socket);
        // The claim holds the first port for UDP, which a StatsD listener needs too.
        blocks.left = first + 1..first + BLOCK_PORTS;
    }
}
