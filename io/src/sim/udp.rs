//! Simulated datagrams: they overtake each other, and a full socket loses them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::World;
use super::net::{HostAddr, Net};
use crate::error::IoError;
use crate::net::DATAGRAM_BYTES_MAX;

/// Most bytes that wait for one socket; what arrives beyond is lost.
const WAITING_BYTES_MAX: usize = 256 << 10;

/// The sockets bound to each address, with their numbers.
pub(super) type Bound = BTreeMap<HostAddr, Vec<(u64, Rc<RefCell<Inbox>>)>>;

/// Datagrams on their way to one socket.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// By time of arrival, and a number that makes it unique.
    coming: BTreeMap<(u64, u64), (Vec<u8>, SocketAddr)>,
    bytes: usize,
    waker: Option<Waker>,
}

impl Inbox {
    fn take(&mut self, now: u64) -> Option<(Vec<u8>, SocketAddr)> {
        let first = self.coming.first_entry().filter(|first| first.key().0 <= now)?;
        let (datagram, from) = first.remove();
        self.bytes -= datagram.len();
        Some((datagram, from))
    }
}

pub(crate) struct SimUdpSocket {
    world: Rc<World>,
    at: HostAddr,
    number: u64,
    inbox: Rc<RefCell<Inbox>>,
}

impl std::fmt::Debug for SimUdpSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimUdpSocket").field("at", &self.at).finish()
    }
}

impl Drop for SimUdpSocket {
    fn drop(&mut self) {
        let mut net = self.world.net().borrow_mut();
        if let Some(there) = net.datagrams.get_mut(&self.at) {
            there.retain(|(number, _)| *number != self.number);
        }
    }
}

impl SimUdpSocket {
    pub(crate) fn bind(
        world: &Rc<World>,
        addr: SocketAddr,
        reuse_port: bool,
    ) -> Result<(Self, SocketAddr), IoError> {
        let number = world.number();
        let mut net = world.net().borrow_mut();
        let addr = net.choose_port(addr);
        let at = (world.here().id, addr);
        let there = net.datagrams.entry(at).or_default();
        if !there.is_empty() && !reuse_port {
            return Err(IoError::AddressInUse { addr });
        }

        let inbox = Rc::default();
        there.push((number, Rc::clone(&inbox)));
        Ok((SimUdpSocket { world: Rc::clone(world), at, number, inbox }, addr))
    }

    /// Sends a datagram. Nobody learns whether it arrives.
    pub(crate) fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(io::Error::from_raw_os_error(libc::EMSGSIZE));
        }

        let arrives = self.world.now() + self.world.with_rng(|rng| rng.between(5_000, 300_000));
        let number = self.world.number();
        let (here, addr) = self.at;
        let host = Net::host_at(here, to.ip());
        let net = self.world.net().borrow();
        let is_lost = host != here && !net.connects(here, host);
        let there = net.datagrams.get(&(host, to)).filter(|there| !there.is_empty() && !is_lost);
        let Some(there) = there else { return Ok(datagram.len()) };

        // Several sockets may share the address (SO_REUSEPORT). As on Linux, one sender always
        // reaches the same one of them.
        let (_, inbox) = &there[usize::from(addr.port()) % there.len()];
        let mut inbox = inbox.borrow_mut();
        if inbox.bytes + datagram.len() <= WAITING_BYTES_MAX {
            inbox.bytes += datagram.len();
            inbox.coming.insert((arrives, number), (datagram.to_vec(), addr));
            inbox.waker.take().into_iter().for_each(Waker::wake);
        }
        Ok(datagram.len())
    }

    /// Waits for a datagram.
    pub(crate) async fn recv(&self) -> (Vec<u8>, SocketAddr) {
        loop {
            let arrives = poll_fn(|cx| {
                let mut inbox = self.inbox.borrow_mut();
                if let Some(((when, _), _)) = inbox.coming.first_key_value() {
                    return Poll::Ready(*when);
                }
                inbox.waker = Some(cx.waker().clone());
                Poll::Pending
            })
            .await;

            if arrives > self.world.now() {
                Rc::clone(&self.world).sleep_until(arrives).await;
            }

            let taken = self.inbox.borrow_mut().take(self.world.now());
            if let Some((datagram, from)) = taken {
                self.world.note(datagram.len() as u64);
                return (datagram, from);
            }
        }
    }

    /// A datagram that has arrived already.
    pub(crate) fn recv_now(&self) -> Option<Vec<u8>> {
        self.inbox.borrow_mut().take(self.world.now()).map(|(datagram, _)| datagram)
    }
}
