//! The simulated network: connections with latency, pieces of any size, and resets.
//!
//! Loopback addresses belong to the host that uses them. [`super::links`] says what is between
//! hosts.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::links::Links;
use super::pipe::{Ending, NEVER, Piece, Pipe};
use super::{HostId, World};
use crate::error::IoError;

/// Most bytes in flight in one direction.
const PIPE_BYTES_MAX: usize = 64 << 10;
/// How often a connection is tried without a response. The first pause is a second, each further
/// one twice as long, as with Linux.
const CONNECTS_MAX: u32 = 7;

/// An address of a host.
pub(super) type HostAddr = (HostId, SocketAddr);

/// Listeners and reservations by address.
#[derive(Debug, Default)]
pub(crate) struct Net {
    listeners: BTreeMap<HostAddr, Vec<Listening>>,
    reserved: BTreeMap<HostAddr, u64>,
    /// Connections on their way to another core.
    detached: BTreeMap<u64, Rc<SimStream>>,
    /// The ends of connections that were accepted.
    accepted: Vec<Weak<SimStream>>,
    pub(super) datagrams: super::udp::Bound,
    pub(super) links: Links,
    /// Hosts without power.
    dark: BTreeSet<HostId>,
    port: u16,
    reservations: u64,
}

/// A listener's number, and its queue.
type Listening = (u64, Rc<RefCell<Queue>>);

/// Connections that wait to be accepted.
#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Rc<SimStream>>,
    waker: Option<Waker>,
}

impl Net {
    /// Ends everything that the program of `host` has.
    pub(super) fn reset(world: &World, host: HostId) {
        let (queued, accepted, detached) = {
            let mut net = world.net().borrow_mut();
            net.reserved.retain(|(of, _), _| *of != host);
            net.datagrams.retain(|(of, _), _| *of != host);
            let queued = net.listeners.extract_if(.., |(of, _), _| *of == host);
            let queued: Vec<_> = queued.flat_map(|(_, there)| there).collect();
            let accepted: Vec<_> = net.accepted.iter().filter_map(Weak::upgrade).collect();
            let detached = net.detached.extract_if(.., |_, stream| stream.host() == host);
            let detached: Vec<_> = detached.collect();
            (queued, accepted, detached)
        };

        for (_, queue) in queued {
            let waiting = std::mem::take(&mut queue.borrow_mut().waiting);
            waiting.iter().for_each(|stream| stream.reset());
        }

        accepted.iter().filter(|stream| stream.host() == host).for_each(|stream| stream.reset());
        drop(detached);
    }

    /// From now on nobody hears of `host`, not even that its connections have ended.
    pub(super) fn power_off(&mut self, host: HostId) {
        self.dark.insert(host);
    }

    /// Powers `host` on. It resets connections from before the power cut when they send.
    pub(super) fn power_on(world: &World, host: HostId) {
        if world.net().borrow_mut().dark.remove(&host) {
            world.release(None);
        }
    }

    pub(super) fn is_dark(&self, host: HostId) -> bool {
        self.dark.contains(&host)
    }

    /// The host that `here` reaches at an address.
    pub(super) fn host_at(here: HostId, ip: IpAddr) -> HostId {
        match ip {
            IpAddr::V4(v4) if v4.octets()[..3] == [10, 0, 0] => {
                HostId(v4.octets()[3].saturating_sub(1))
            }
            _ => here,
        }
    }

    /// Whether a packet gets from one host to another, and the response back.
    pub(super) fn connects(&self, from: HostId, to: HostId) -> bool {
        let is_dark = self.dark.contains(&from) || self.dark.contains(&to);
        !is_dark && !self.links.is_cut(from, to) && !self.links.is_cut(to, from)
    }

    /// The listeners that a connection to `addr` reaches.
    fn listeners_at(&self, (host, addr): HostAddr) -> Option<&Vec<Listening>> {
        let any = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), addr.port());
        let found = [addr, any].map(|addr| self.listeners.get(&(host, addr)));
        found.into_iter().flatten().find(|there| !there.is_empty())
    }

    pub(super) fn choose_port(&mut self, addr: SocketAddr) -> SocketAddr {
        if addr.port() != 0 {
            return addr;
        }
        self.port = self.port.wrapping_add(1);
        SocketAddr::new(addr.ip(), 30_000 + self.port % 30_000)
    }
}

/// An address reserved for a program.
#[derive(Debug)]
pub(crate) struct SimReservation {
    at: HostAddr,
    number: u64,
}

impl SimReservation {
    pub(crate) fn take(world: &World, addr: SocketAddr) -> Result<(Self, SocketAddr), IoError> {
        let mut net = world.net().borrow_mut();
        let addr = net.choose_port(addr);
        let at = (world.here().id, addr);
        if net.reserved.contains_key(&at) {
            return Err(IoError::AddressInUse { addr });
        }

        net.reservations += 1;
        let number = net.reservations;
        net.reserved.insert(at, number);
        Ok((SimReservation { at, number }, addr))
    }
}

impl Drop for SimReservation {
    fn drop(&mut self) {
        if let Some(world) = super::current() {
            // A later incarnation of the program may have the address.
            let reserved = &mut world.net().borrow_mut().reserved;
            if reserved.get(&self.at) == Some(&self.number) {
                reserved.remove(&self.at);
            }
        }
    }
}

/// A listener of one core.
#[derive(Debug)]
pub(crate) struct SimListener {
    at: HostAddr,
    number: u64,
    queue: Rc<RefCell<Queue>>,
}

impl SimListener {
    pub(crate) fn bind(
        world: &World,
        addr: SocketAddr,
        reuse_port: bool,
    ) -> Result<(Self, SocketAddr), IoError> {
        let number = world.number();
        let mut net = world.net().borrow_mut();
        let addr = net.choose_port(addr);
        let at = (world.here().id, addr);
        let there = net.listeners.entry(at).or_default();
        if !there.is_empty() && !reuse_port {
            return Err(IoError::AddressInUse { addr });
        }

        let queue = Rc::default();
        there.push((number, Rc::clone(&queue)));
        Ok((SimListener { at, number, queue }, addr))
    }

    pub(crate) async fn accept(&self) -> Rc<SimStream> {
        poll_fn(|cx| {
            let mut queue = self.queue.borrow_mut();
            if let Some(stream) = queue.waiting.pop_front() {
                return Poll::Ready(stream);
            }
            queue.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        if let Some(world) = super::current() {
            let mut net = world.net().borrow_mut();
            if let Some(there) = net.listeners.get_mut(&self.at) {
                there.retain(|(number, _)| *number != self.number);
            }
        }
        let waiting = std::mem::take(&mut self.queue.borrow_mut().waiting);
        waiting.iter().for_each(|stream| stream.reset());
    }
}

/// A connection on its way to another core of this thread. The world keeps it, since a message
/// between cores may hold only what can leave a thread.
#[derive(Debug)]
pub(crate) struct SimDetached(u64);

impl SimDetached {
    pub(crate) fn new(stream: &Rc<SimStream>) -> Self {
        let number = stream.world.number();
        stream.world.net().borrow_mut().detached.insert(number, Rc::clone(stream));
        Self(number)
    }

    fn take(&self) -> Option<Rc<SimStream>> {
        super::current()?.net().borrow_mut().detached.remove(&self.0)
    }

    pub(crate) fn attach(self) -> io::Result<Rc<SimStream>> {
        self.take().ok_or_else(|| io::Error::from_raw_os_error(libc::ECONNRESET))
    }
}

impl Drop for SimDetached {
    fn drop(&mut self) {
        drop(self.take());
    }
}

/// One end of a connection.
pub(crate) struct SimStream {
    world: Rc<World>,
    incoming: Rc<RefCell<Pipe>>,
    outgoing: Rc<RefCell<Pipe>>,
    local: SocketAddr,
    peer: SocketAddr,
}

impl std::fmt::Debug for SimStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimStream").field("local", &self.local).field("peer", &self.peer).finish()
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        // Closing with unread data resets the connection, as in TCP.
        let is_rude = {
            let mut incoming = self.incoming.borrow_mut();
            incoming.is_unread = true;
            incoming.bytes > 0
        };
        if is_rude {
            return self.reset();
        }

        self.end();
        if !self.is_remote() {
            self.incoming.borrow_mut().end(Ending::Closed);
        }
    }
}

impl SimStream {
    pub(crate) async fn connect(world: Rc<World>, addr: SocketAddr) -> io::Result<Rc<SimStream>> {
        let here = world.here().id;
        let there = Net::host_at(here, addr.ip());
        if here == there {
            world.take(20_000, 500_000).await;
        } else {
            Self::reach(&world, here, there).await?;
        }

        let mut net = world.net().borrow_mut();
        let is_refused = net.links.is_refused(here, there);
        let listening = net.listeners_at((there, addr)).filter(|_| !is_refused);
        let listening =
            listening.ok_or_else(|| io::Error::from_raw_os_error(libc::ECONNREFUSED))?;
        let chosen = world.with_rng(|rng| rng.index(listening.len()));
        let queue = Rc::clone(&listening[chosen].1);
        let ip = if here == there { addr.ip() } else { here.ip() };
        let local = net.choose_port(SocketAddr::new(ip, 0));
        let pipe = |from, to| Rc::new(RefCell::new(Pipe { from, to, ..Pipe::default() }));
        let to = pipe(here, there);
        let from = pipe(there, here);
        to.borrow_mut().is_of_client = true;

        let end = |incoming: &Rc<_>, outgoing: &Rc<_>, local, peer| SimStream {
            world: Rc::clone(&world),
            incoming: Rc::clone(incoming),
            outgoing: Rc::clone(outgoing),
            local,
            peer,
        };
        let ours = end(&from, &to, local, addr);
        let theirs = Rc::new(end(&to, &from, addr, local));
        if here != there {
            net.links.add(&to, &from);
        }

        net.accepted.retain(|stream| stream.strong_count() > 0);
        net.accepted.push(Rc::downgrade(&theirs));
        drop(net);

        let waker = {
            let mut queue = queue.borrow_mut();
            queue.waiting.push_back(theirs);
            queue.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
        Ok(Rc::new(ours))
    }

    /// Waits until another host responds.
    async fn reach(world: &Rc<World>, here: HostId, there: HostId) -> io::Result<()> {
        for tried in 0..CONNECTS_MAX {
            world.travel(here, there).await;
            if world.net().borrow().connects(here, there) {
                world.travel(there, here).await;
                return Ok(());
            }
            world.take_exactly(Duration::from_secs(1 << tried)).await;
        }
        Err(io::Error::from_raw_os_error(libc::ETIMEDOUT))
    }

    /// The host of this end.
    fn host(&self) -> HostId {
        self.incoming.borrow().to
    }

    fn is_remote(&self) -> bool {
        self.incoming.borrow().is_remote()
    }

    /// Breaks the connection for both ends. The other host learns it later, or never.
    pub(crate) fn reset(&self) {
        if !self.is_remote() {
            self.incoming.borrow_mut().end(Ending::Reset);
            return self.outgoing.borrow_mut().end(Ending::Reset);
        }

        {
            let mut incoming = self.incoming.borrow_mut();
            incoming.is_unread = true;
            incoming.read_end = Some(Ending::Reset);
            incoming.discard();
            incoming.wake();
        }
        self.send_ending(Ending::Reset);
    }

    /// Says that nothing more will be sent.
    pub(crate) fn end(&self) {
        if self.is_remote() {
            return self.send_ending(Ending::Closed);
        }
        self.outgoing.borrow_mut().end(Ending::Closed);
    }

    /// Tells the other host that this end sends no more.
    fn send_ending(&self, how: Ending) {
        let before = self.outgoing.borrow().write_end;
        if before == Some(Ending::Reset) || before == Some(how) {
            return;
        }

        self.outgoing.borrow_mut().write_end = Some(how);
        let arrives = self.world.arrival(&self.outgoing.borrow());
        if let Some(arrives) = arrives {
            self.outgoing.borrow_mut().push(arrives, Piece::Ending(how));
        }
        self.outgoing.borrow_mut().wake();
    }

    pub(crate) fn addrs(&self) -> (SocketAddr, SocketAddr) {
        (self.local, self.peer)
    }

    pub(crate) fn is_peer_closed(&self) -> bool {
        self.incoming.borrow().is_over(self.world.now())
    }

    /// Appends at most `most` bytes that have arrived; 0 means the end.
    pub(crate) async fn read(&self, buf: &mut Vec<u8>, most: usize) -> io::Result<usize> {
        loop {
            let arrives = poll_fn(|cx| self.poll_arrival(cx)).await?;
            let Some(when) = arrives else { return Ok(0) };
            if when > self.world.now() {
                Rc::clone(&self.world).sleep_until(when).await;
                continue;
            }
            let Some(count) = self.take_piece(buf, most) else { continue };
            self.world.note(count as u64);
            return Ok(count);
        }
    }

    /// When the next piece arrives; `None` means the end.
    fn poll_arrival(&self, cx: &Context<'_>) -> Poll<io::Result<Option<u64>>> {
        let mut pipe = self.incoming.borrow_mut();
        match (pipe.pieces.front(), pipe.read_end) {
            // After a reset at this end, nothing that the other end has sent is waited for.
            (_, Some(end)) if pipe.is_unread => Poll::Ready(end.read_error().map(|()| None)),
            (Some((when, _)), _) if *when != NEVER => Poll::Ready(Ok(Some(*when))),
            (None, Some(end)) => Poll::Ready(end.read_error().map(|()| None)),
            _ => {
                pipe.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Takes bytes that have arrived; `None` if it was something else.
    fn take_piece(&self, buf: &mut Vec<u8>, most: usize) -> Option<usize> {
        let mut pipe = self.incoming.borrow_mut();
        let (when, piece) = pipe.pieces.pop_front()?;

        let mut piece = match piece {
            Piece::Bytes(bytes) => bytes,
            Piece::Ending(how) => {
                pipe.read_end = Some(how);
                if how == Ending::Reset {
                    let mut outgoing = self.outgoing.borrow_mut();
                    outgoing.write_end = Some(how);
                    outgoing.wake();
                }
                return None;
            }
        };

        let most = most.min(piece.len());
        let is_part = self.world.with_rng(|rng| rng.chance(200));
        let count = if is_part { self.world.with_rng(|rng| 1 + rng.index(most)) } else { most };
        let rest = self.world.charge(super::Activity::Outside, || piece.split_off(count));

        buf.extend_from_slice(&piece);
        if !rest.is_empty() {
            pipe.pieces.push_front((when, Piece::Bytes(rest)));
        }

        pipe.bytes -= count;
        pipe.writer.take().into_iter().for_each(Waker::wake);
        Some(count)
    }

    /// Sends some of `bytes`, which must not be empty.
    pub(crate) async fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let room = poll_fn(|cx| {
            let mut pipe = self.outgoing.borrow_mut();
            if let Some(end) = pipe.write_end {
                return Poll::Ready(Err(end.write_error()));
            }
            if pipe.bytes >= PIPE_BYTES_MAX {
                pipe.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(PIPE_BYTES_MAX - pipe.bytes))
        })
        .await?;

        let count = bytes.len().min(room);
        if self.is_remote() {
            self.world.send(&self.outgoing, &self.incoming, &bytes[..count]);
            return Ok(count);
        }

        let latency = self.world.with_rng(|rng| rng.between(5_000, 300_000));
        let arrives = self.world.now() + latency;
        let piece = self.world.charge(super::Activity::Outside, || bytes[..count].to_vec());
        self.outgoing.borrow_mut().push(arrives, Piece::Bytes(piece));
        Ok(count)
    }
}
