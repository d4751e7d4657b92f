//! Nodes that respond, and the places where tests run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use m3_io::driver::{Driver, DriverChoice, probe};
use m3_io::net::{self, TcpListener};
use m3_io::runtime::{RING_ENTRIES_DEFAULT, run_here};
use m3_io::sim::World;
use m3_io::{Gate, spawn, time};
use m3_testing::Random;

use crate::{IncomingRequest, Links, ListenerCounts, NodeIdentity, Options, PeerListener};

/// Responds with the request's body.
pub(super) const ECHO: u8 = 16;
/// Responds with as many bytes as the body says.
pub(super) const SIZED: u8 = 17;
/// Waits until the request is canceled.
pub(super) const STUCK: u8 = 18;
/// Responds with the time left in milliseconds.
pub(super) const TIME_LEFT: u8 = 19;
/// Responds like `ECHO`, after a while.
pub(super) const SLOW: u8 = 20;
/// Drops the request.
pub(super) const DROPPED: u8 = 21;
/// Everything else is rejected.
pub(super) const REJECTED: u8 = 99;

/// Worlds in which a test runs, each with another order of events.
const WORLDS: u64 = 20;

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// The time limit for what must not wait for a timer. It is strict only in simulated time: real
/// time also passes while the machine is busy.
pub(super) fn at_once() -> Duration {
    Duration::from_secs(if IS_SIMULATED.get() { 1 } else { 30 })
}

/// Runs `test` over real sockets with each driver that this machine allows. It gets a seed.
pub(super) fn on_sockets<F: Future<Output = ()> + 'static>(test: impl Fn(u64) -> F) -> u64 {
    IS_SIMULATED.set(false);
    let seed = Random::new("links").seed();
    let ring = probe(DriverChoice::IoUring, 1, RING_ENTRIES_DEFAULT);
    let ring = m3_testing::outside::machine("io_uring", ring).map(|ring| ring.driver);
    for driver in [Some(Driver::Epoll), ring].into_iter().flatten() {
        eprintln!("driver {driver:?}");
        run_here(driver, test(seed)).unwrap();
    }
    seed
}

/// Runs `test` over real sockets and in some simulated worlds.
pub(super) fn everywhere<F: Future<Output = ()> + 'static>(test: impl Fn(u64) -> F) {
    let seed = on_sockets(&test);
    for seed in seed..seed + WORLDS {
        in_world(seed, test(seed));
    }
}

/// Runs `test` in the simulated world of `seed`.
pub(super) fn in_world(seed: u64, test: impl Future<Output = ()> + 'static) {
    eprintln!("world {seed}");
    IS_SIMULATED.set(true);

    let world = World::new(seed);
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    world.enter(|| {
        world.spawn(async move {
            test.await;
            done.set(true);
        });
        world.run(|| !is_done.get());
    });
}

pub(super) async fn until(holds: impl Fn() -> bool) {
    let held = async {
        while !holds() {
            time::sleep(Duration::from_millis(1)).await;
        }
    };
    time::timeout(Duration::from_secs(60), held).await.expect("it never holds");
}

/// What node `name` says of itself.
pub(super) fn me(name: &str, incarnation: u64) -> NodeIdentity {
    NodeIdentity { cluster: "c1".into(), node: name.into(), incarnation, cores: 1 }
}

/// A node with one core that responds.
pub(super) struct TestNode {
    pub(super) name: &'static str,
    pub(super) server: Rc<PeerListener>,
    pub(super) addr: SocketAddr,
    pub(super) stop: Gate,
    pub(super) incarnation: u64,
    /// Requests whose handler saw their cancellation.
    pub(super) canceled: Rc<Cell<u32>>,
    ended: Gate,
}

impl TestNode {
    pub(super) fn start(name: &'static str, options: Options) -> Self {
        Self::start_at("127.0.0.1:0".parse().unwrap(), me(name, 7), name, options)
    }

    pub(super) fn start_at(
        addr: SocketAddr,
        me: NodeIdentity,
        name: &'static str,
        options: Options,
    ) -> Self {
        let incarnation = me.incarnation;
        let canceled = Rc::new(Cell::new(0));
        let count = Rc::clone(&canceled);
        let handle = move |request| spawn(respond(request, Rc::clone(&count)));
        let server = PeerListener::new(me, options, handle, |_, _| panic!("it has one core"));
        let listener = TcpListener::bind(addr, net::Options::default()).unwrap();
        let addr = listener.local_addr();
        let stop = Gate::new();
        let ended = Gate::new();
        let serving = Rc::clone(&server);
        let stopping = stop.clone();
        let end = ended.clone();
        spawn(async move {
            serving.listen(listener, Duration::from_secs(10), stopping).await.unwrap();
            end.close();
        });
        Self { name, server, addr, stop, incarnation, canceled, ended }
    }

    /// Waits until the counts are so.
    pub(super) async fn until(&self, holds: impl Fn(ListenerCounts) -> bool) {
        until(|| holds(self.server.counts())).await;
    }

    /// Ends it, and its connections with it.
    pub(super) async fn end(self) {
        self.stop.close();
        self.ended.closed().await;
    }
}

async fn respond(mut request: IncomingRequest, canceled: Rc<Cell<u32>>) {
    let body = request.take_body();
    match request.kind {
        ECHO => request.respond(body),
        SIZED => {
            let length = u64::from_le_bytes(body.try_into().unwrap());
            request.respond(vec![3; length as usize]);
        }
        STUCK => {
            request.canceled().await;
            assert!(request.is_canceled());
            canceled.set(canceled.get() + 1);
        }
        TIME_LEFT => {
            let left = request.time_left.as_millis() as u64;
            request.respond(left.to_le_bytes().to_vec());
        }
        SLOW => {
            time::sleep(Duration::from_millis(200)).await;
            request.respond(body);
        }
        DROPPED => {}
        other => request.reject(format!("no kind {other}")),
    }
}

/// The nodes' names and addresses.
pub(super) fn nodes(peers: &[&TestNode]) -> BTreeMap<Arc<str>, String> {
    peers.iter().map(|peer| (peer.name.into(), peer.addr.to_string())).collect()
}

/// Node a's links to others.
pub(super) fn links_to(peers: &[&TestNode]) -> Rc<Links> {
    let links = Links::new(me("a", 1), Options::default());
    links.set_nodes(nodes(peers));
    links
}

/// A node with several cores, which respond with their numbers. They share a thread, and only the
/// first one listens.
pub(super) struct Cores {
    pub(super) addr: SocketAddr,
    listeners: Rc<RefCell<Vec<Rc<PeerListener>>>>,
}

impl Cores {
    pub(super) fn start(name: &str, cores: u16) -> Self {
        let me = NodeIdentity { cores, ..me(name, 7) };
        let listeners: Rc<RefCell<Vec<Rc<PeerListener>>>> = Rc::default();
        for core in 0..cores {
            let others = Rc::downgrade(&listeners);
            let hand_over = move |core: u16, handed| {
                let others = others.upgrade().expect("the node runs");
                others.borrow()[usize::from(core)].adopt(handed);
            };
            let handle = move |request: IncomingRequest| request.respond(vec![core as u8]);
            let server = PeerListener::on(core, me.clone(), Options::default(), handle, hand_over);
            listeners.borrow_mut().push(server);
        }

        let any = "127.0.0.1:0".parse().unwrap();
        let listener = TcpListener::bind(any, net::Options::default()).unwrap();
        let addr = listener.local_addr();
        let first = Rc::clone(&listeners.borrow()[0]);
        spawn(async move { first.listen(listener, Duration::ZERO, Gate::new()).await.unwrap() });
        Self { addr, listeners }
    }

    pub(super) fn handed(&self) -> u64 {
        self.listeners.borrow().iter().map(|server| server.counts().handed).sum()
    }
}
