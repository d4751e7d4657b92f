//! The network between nodes: a TCP proxy on the loopback before each of them.
//!
//! A proxy learns the caller from a connection's greeting, and forwards frame by frame. So it can
//! partition any two nodes in either direction, and corrupt exactly one frame.

use crate::cluster::machines::IDS;
use crate::harness::Random;
use m3_peer::frame::{HEAD_BYTES, Head, Kind};
use m3_peer::greeting::{Hello, TICKET_BYTES, TargetCore};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// The delay of a late frame. Linux waits as long before it retransmits a lost segment.
pub const DELAY: Duration = Duration::from_millis(200);
/// Frames on their way in one direction of a connection; the sender waits with further ones.
const FRAMES_MAX: usize = 1024;

/// The way from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Open,
    /// Connections that the first one opens to the second one are ended.
    Refused,
    /// Nothing arrives and no error is reported. What was sent arrives when the path opens again.
    Silent,
    /// This percentage of frames is delayed by [`DELAY`], and those behind them wait.
    Late {
        percent: u32,
    },
}

/// The corruption of one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Corruption {
    FlippedBit,
    /// The connection ends within it.
    Truncation,
}

/// The proxies, which end with the value.
pub struct Proxy {
    pub addrs: Vec<SocketAddr>,
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    /// The state of each path, by sender and receiver.
    ways: Vec<Vec<Route>>,
    next_corruption: Option<Corruption>,
    connections: Vec<Arc<Connection>>,
    random: Random,
    has_ended: bool,
}

struct Connection {
    /// The calling node and the called node.
    nodes: [usize; 2],
    streams: [TcpStream; 2],
    /// Whether it is the link by which a core knows that a node is up.
    is_main: bool,
    is_welcome: AtomicBool,
    /// Whether a frame of the connection was corrupted, or it has ended.
    is_spoiled: AtomicBool,
}

struct Frame {
    kind: Kind,
    bytes: Vec<u8>,
    came: Instant,
}

impl Proxy {
    /// Proxies before the nodes that listen at `peer_addrs`.
    pub fn start(peer_addrs: &[SocketAddr], random: Random) -> Self {
        let ways = vec![vec![Route::Open; peer_addrs.len()]; peer_addrs.len()];
        let connections = Vec::new();
        let state = State { ways, next_corruption: None, connections, random, has_ended: false };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });

        let addrs = peer_addrs.iter().copied().enumerate().map(|(to, peer_addr)| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let addr = listener.local_addr().unwrap();
            let shared = Arc::clone(&shared);
            spawn(move || {
                for caller in listener.incoming().take_while(|_| !shared.lock().has_ended) {
                    let shared = Arc::clone(&shared);
                    spawn(move || shared.serve(caller?, to, peer_addr));
                }
            });
            addr
        });
        Self { addrs: addrs.collect(), shared }
    }

    pub fn set(&self, from: usize, to: usize, way: Route) {
        let mut state = self.shared.lock();
        state.ways[from][to] = way;
        if way == Route::Refused {
            let opened = state.connections.iter().filter(|one| one.nodes == [from, to]);
            opened.for_each(|one| one.end());
        }
        self.shared.changed.notify_all();
    }

    /// Sets both ways between two nodes.
    pub fn set_between(&self, one: usize, other: usize, way: Route) {
        self.set(one, other, way);
        self.set(other, one, way);
    }

    /// Sets all ways from and to a node.
    pub fn set_around(&self, node: usize, way: Route) {
        let others = (0..self.addrs.len()).filter(|other| *other != node);
        others.for_each(|other| self.set_between(node, other, way));
    }

    pub fn set_all(&self, way: Route) {
        (0..self.addrs.len()).for_each(|node| self.set_around(node, way));
    }

    /// Corrupts the next request or response on an intact connection.
    pub fn corrupt_next(&self, corruption: Corruption) {
        self.shared.lock().next_corruption = Some(corruption);
    }

    pub fn has_corrupted(&self) -> bool {
        self.shared.lock().next_corruption.is_none()
    }

    /// The number of main links, from a core to another node, that are up.
    pub fn main_links(&self) -> usize {
        let is_up = |one: &Connection| one.is_welcome.load(SeqCst) && !one.is_spoiled.load(SeqCst);
        self.shared.lock().connections.iter().filter(|one| one.is_main && is_up(one)).count()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.set_all(Route::Refused);
        self.shared.lock().has_ended = true;
        // Wakes the threads that accept.
        self.addrs.iter().for_each(|addr| drop(TcpStream::connect(addr)));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Waits while the way is silent.
    fn passable(&self, from: usize, to: usize) -> MutexGuard<'_, State> {
        self.changed.wait_while(self.lock(), |state| state.ways[from][to] == Route::Silent).unwrap()
    }

    fn serve(&self, mut caller: TcpStream, to: usize, peer_addr: SocketAddr) -> io::Result<()> {
        let mut ticket = [0; TICKET_BYTES];
        caller.read_exact(&mut ticket)?;
        let Ok(Frame { bytes: greeting, .. }) = Frame::read(&caller) else {
            // A node checks with only a ticket that its address leads to itself.
            return TcpStream::connect(peer_addr)?.write_all(&ticket);
        };

        let hello = Hello::decode(&greeting[HEAD_BYTES..]).map_err(io::Error::other)?;
        // A coordinator does not give its id. It counts as the last node.
        let known = IDS.iter().position(|id| **id == *hello.me.node);
        let from = known.unwrap_or_else(|| self.lock().ways.len() - 1);
        let mut state = self.passable(from, to);
        if state.ways[from][to] == Route::Refused {
            return Ok(());
        }

        let mut called = TcpStream::connect(peer_addr)?;
        caller.set_nodelay(true).and(called.set_nodelay(true))?;
        called.write_all(&[&ticket[..], &greeting].concat())?;

        let connection = Arc::new(Connection {
            nodes: [from, to],
            streams: [caller, called],
            is_main: matches!(hello.wanted, TargetCore::Any(_)),
            is_welcome: AtomicBool::new(false),
            is_spoiled: AtomicBool::new(false),
        });
        state.connections.push(Arc::clone(&connection));
        drop(state);
        self.carry(&connection);
        self.lock().connections.retain(|one| !Arc::ptr_eq(one, &connection));
        Ok(())
    }

    /// Reading and delivering have a thread each, so that the delays of frames do not add up.
    fn carry(&self, connection: &Connection) {
        std::thread::scope(|scope| {
            for side in 0..2 {
                let (sender, frames) = mpsc::sync_channel(FRAMES_MAX);
                scope.spawn(move || {
                    let stream = &connection.streams[side];
                    while Frame::read(stream).is_ok_and(|frame| sender.send(frame).is_ok()) {}
                    connection.is_spoiled.store(true, SeqCst);
                });

                scope.spawn(move || {
                    let _ = frames.iter().try_for_each(|one| self.deliver(connection, side, one));
                    // The end of a connection does not pass a silent way either.
                    drop(self.passable(connection.nodes[side], connection.nodes[1 - side]));
                    connection.end();
                });
            }
        });
    }

    fn deliver(&self, connection: &Connection, side: usize, frame: Frame) -> io::Result<()> {
        let Frame { kind, mut bytes, came } = frame;
        let from = connection.nodes[side];
        let to = connection.nodes[1 - side];
        let mut state = self.passable(from, to);
        let chance = state.random.below(100);
        let bit = state.random.below(bytes.len() * 8);
        let is_late = matches!(state.ways[from][to], Route::Late { percent } if chance < percent);
        let has_data = kind.is_request() || kind == Kind::RESPONSE;
        let spoils = |_: &mut Corruption| has_data && !connection.is_spoiled.swap(true, SeqCst);
        let corruption = state.next_corruption.take_if(spoils);

        drop(state);
        if is_late {
            sleep(DELAY.saturating_sub(came.elapsed()));
        }
        match corruption {
            Some(Corruption::FlippedBit) => bytes[bit / 8] ^= 1 << (bit % 8),
            Some(Corruption::Truncation) => bytes.truncate(bit / 8),
            None => {}
        }

        (&connection.streams[1 - side]).write_all(&bytes)?;
        connection.is_welcome.fetch_or(kind == Kind::WELCOME, SeqCst);
        if corruption == Some(Corruption::Truncation) {
            connection.end();
        }
        Ok(())
    }
}

impl Connection {
    fn end(&self) {
        self.is_spoiled.store(true, SeqCst);
        self.streams.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }
}

impl Frame {
    fn read(mut stream: &TcpStream) -> io::Result<Self> {
        let mut head = [0; HEAD_BYTES];
        stream.read_exact(&mut head)?;
        // Accepts any version: the frame's own is passed.
        let Head { kind, length, .. } = Head::decode(&head, head[4]).map_err(io::Error::other)?;
        let mut bytes = head.to_vec();
        bytes.resize(HEAD_BYTES + length as usize, 0);
        stream.read_exact(&mut bytes[HEAD_BYTES..])?;
        Ok(Self { kind, bytes, came: Instant::now() })
    }
}
