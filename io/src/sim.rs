//! The simulated backend: a whole world in one thread, generated from a seed.
//!
//! Inside [`World::enter`] everything in this crate is simulated. Tasks of all cores run in an
//! order that the seed gives, the clock moves only with them, files and sockets are in memory.
//! [`Host::crash`] ends a program like `kill -9` or a power cut; after a power cut the disk holds a
//! legal subset of what was not synced. The same seed gives exactly the same run: [`World::trace`]
//! is a hash over every step and is equal for both.
//!
//! A world has one machine or several ([`Host`]), each with one program at a time: a node. A world
//! is used like its first machine, so that a test with one node needs no other name. Between
//! machines there is a network that can be cut and broken ([`links`]). What is outside of the nodes
//! (clients, and the code that crashes them) runs in tasks of [`World::spawn`] and survives them.
//! One of them can be a [`NameServer`].

mod cpus;
mod disk;
mod executor;
mod file;
mod fs;
mod host;
pub mod links;
mod log;
mod meter;
mod name_server;
mod net;
mod pipe;
mod program;
mod rng;
#[cfg(test)]
mod tests;
mod threads;
mod udp;

use std::cell::{Cell, OnceCell, RefCell};
use std::future::{Future, poll_fn};
use std::ops::Deref;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Once;
use std::task::Poll;
use std::time::Duration;

use executor::{Executor, TaskLocation};

use crate::CoreId;
use disk::Disk;
pub(crate) use file::SimFile;
pub(crate) use fs::SimLock;
pub use host::{DiskSnapshot, Host, HostId};
pub use log::has_log;
pub use meter::{Activity, Meter};
pub use name_server::{NameServer, NameServerReply};
use net::Net;
pub(crate) use net::{SimDetached, SimListener, SimReservation, SimStream};
pub(crate) use program::Program;
pub use rng::Rng;
pub(crate) use udp::SimUdpSocket;

/// Wall time at the beginning of every world: 2026-01-01 in nanoseconds.
pub const EPOCH_NS: i64 = 1_767_225_600 * 1_000_000_000;
/// Most polls in one world. A run with more is stuck.
pub const POLLS_MAX: u64 = 20_000_000;

/// How the node is crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// `kill -9`: what was written stays, synced or not.
    Process,
    /// A power cut: a legal subset of what was not synced stays.
    Power,
}

/// How the last run of the node ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Exited normally.
    Returned,
    /// Crashed on request.
    Crashed(Crash),
    /// A task panicked, which ends the process.
    Panicked(String),
}

/// How often operations fail, in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// A read fails with EIO.
    pub read: u32,
    /// A write, an allocation or a change of a directory fails with EIO.
    pub write: u32,
    /// A write or an allocation fails with ENOSPC.
    pub full: u32,
    /// A sync fails with EIO, and what it should have made durable never will be.
    pub sync: u32,
    /// A read or a write does less than it was asked to, without an error.
    pub short: u32,
}

/// Whether the simulated file system supports direct writes (`O_DIRECT`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direct {
    /// Direct writes work.
    #[default]
    Taken,
    /// Opening a file for direct writes fails.
    NotOpened,
    /// Opening succeeds, but each direct write fails.
    NotWritten,
}

/// A simulation of machines with their clocks, disks and network, on one thread. The seed
/// determines the whole run.
pub struct World {
    seed: u64,
    rng: RefCell<Rng>,
    /// The source of simulated random bytes.
    secrets: RefCell<Rng>,
    now: Cell<u64>,
    polls: Cell<u64>,
    trace: Cell<u64>,
    executor: Executor,
    net: RefCell<Net>,
    next: Cell<u64>,
    hosts: Vec<Host>,
    cpus: cpus::Cpus,
    meter: OnceCell<Rc<dyn Meter>>,
}

/// A world with one machine is used like that machine.
impl Deref for World {
    type Target = Host;

    fn deref(&self) -> &Host {
        self.host(HostId::FIRST)
    }
}

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The simulation that this thread is running; `None` outside of a simulation.
pub(crate) fn current() -> Option<Rc<World>> {
    WORLD.try_with(|world| world.try_borrow().ok()?.clone()).ok().flatten()
}

/// The simulated machine of the current task, and the simulated time since the simulation began.
/// For a log that merges the lines of all machines.
#[must_use]
pub fn host_and_age() -> Option<(HostId, Duration)> {
    current().map(|world| (world.here().id, Duration::from_nanos(world.now())))
}

/// The panic payload of [`crate::runtime::run_cores`] when the node crashed or panicked.
#[derive(Debug)]
pub struct NodeEnded;

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World").field("seed", &self.seed).field("now", &self.now.get()).finish()
    }
}

impl World {
    /// The world of `seed`, with one machine and its empty disk.
    #[must_use]
    pub fn new(seed: u64) -> Rc<World> {
        Self::with_hosts(seed, 1)
    }

    /// The world of `seed`, with `hosts` machines and their empty disks.
    ///
    /// # Panics
    /// Without a machine.
    #[must_use]
    pub fn with_hosts(seed: u64, hosts: u8) -> Rc<World> {
        assert!(hosts > 0, "a world has a machine");
        Rc::new(World {
            seed,
            rng: RefCell::new(Rng::new(seed)),
            secrets: RefCell::new(Rng::new(!seed)),
            now: Cell::new(1),
            polls: Cell::new(0),
            trace: Cell::new(0),
            executor: Executor::default(),
            net: RefCell::new(Net::default()),
            next: Cell::new(0),
            hosts: (0..hosts).map(|id| Host::new(HostId(id))).collect(),
            cpus: cpus::Cpus::default(),
            meter: OnceCell::new(),
        })
    }

    /// A machine of the world.
    ///
    /// # Panics
    /// If it has no such machine.
    #[must_use]
    pub fn host(&self, id: HostId) -> &Host {
        &self.hosts[usize::from(id.0)]
    }

    /// The machine on which the current task runs, or the first machine if no task runs.
    pub(crate) fn here(&self) -> &Host {
        self.host(self.executor.here().host)
    }

    /// The address of the machine on which the current task runs.
    pub(crate) fn own_ip(&self) -> std::net::IpAddr {
        self.here().id.ip()
    }

    /// Runs `inside` with this simulation as the thread's current one, so that clocks, files and
    /// sockets are simulated. Afterwards drops all tasks of the simulation.
    pub fn enter<T>(self: &Rc<Self>, inside: impl FnOnce() -> T) -> T {
        struct Leave;
        impl Drop for Leave {
            fn drop(&mut self) {
                let world = WORLD.with_borrow_mut(Option::take);
                // Tasks and world refer to each other, so the tasks are dropped explicitly.
                if let Some(world) = world {
                    WORLD.with_borrow_mut(|slot| *slot = Some(Rc::clone(&world)));
                    world.hosts.iter().for_each(|host| world.executor.end_program(host.id));
                    world.executor.end_outside();
                    WORLD.with_borrow_mut(Option::take);
                }
            }
        }

        quiet_panics();
        crate::task::reset_spent();
        WORLD.with_borrow_mut(|slot| *slot = Some(Rc::clone(self)));
        let _leave = Leave;
        inside()
    }

    /// Starts a task outside of the nodes. It runs while they do, and in [`World::run`].
    pub fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        self.spawn_on(HostId::FIRST, work);
    }

    /// Like [`World::spawn`], on the machine `host`: with its network, its disk and its clock.
    pub fn spawn_on(&self, host: HostId, work: impl Future<Output = ()> + 'static) {
        self.executor.spawn(TaskLocation { host, core: None }, Box::pin(work));
    }

    /// Runs `work` on the machine `host`, to start its program there.
    pub fn on<T>(&self, host: HostId, work: impl FnOnce() -> T) -> T {
        self.executor.at(TaskLocation { host, core: None }, work)
    }

    pub fn run(&self, while_true: impl Fn() -> bool) {
        loop {
            self.end_due();
            if !while_true() {
                return;
            }
            self.turn();
        }
    }

    /// Called when the current program passes the failpoint `name`. Charges the failpoint's CPU
    /// cost, and schedules the crash that [`Host::crash_at`] has requested, if any.
    pub(crate) fn reach(self: &Rc<Self>, name: &str) {
        self.charge_cpu(name);
        let host = self.here();
        if let Some((how, after)) = host.reach(name) {
            let world = Rc::clone(self);
            let id = host.id;
            self.spawn(async move {
                world.take_exactly(after).await;
                world.host(id).crash(how);
            });
        }
    }

    pub(crate) fn is_armed(&self, name: &str, what: &[u8]) -> bool {
        self.core().is_some() && self.here().is_armed(name, what)
    }

    /// A hash of all events of the simulation so far, by which two runs can be compared.
    pub fn trace(&self) -> u64 {
        self.trace.get()
    }

    pub fn polls(&self) -> u64 {
        self.polls.get()
    }

    pub(crate) fn core(&self) -> Option<CoreId> {
        self.executor.core()
    }

    /// The true time of the world in nanoseconds. The machines' clocks may differ from it.
    fn now(&self) -> u64 {
        self.now.get()
    }

    /// The monotonic clock of the current task's machine.
    pub(crate) fn monotonic(&self) -> u64 {
        self.pass_work();
        self.here().monotonic(self.now_at(self.executor.here()))
    }

    /// The wall clock of the current task's machine.
    pub(crate) fn wall_ns(&self) -> i64 {
        self.here().wall_ns(self.now_at(self.executor.here()))
    }

    /// Simulated random bytes.
    pub(crate) fn random(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        let mut secrets = self.secrets.borrow_mut();
        bytes
            .chunks_mut(8)
            .for_each(|part| part.copy_from_slice(&secrets.next_u64().to_le_bytes()));
        bytes
    }

    pub(crate) fn with_rng<T>(&self, draw: impl FnOnce(&mut Rng) -> T) -> T {
        draw(&mut self.rng.borrow_mut())
    }

    pub(crate) fn disk(&self) -> &RefCell<Disk> {
        &self.here().disk
    }

    pub(crate) fn net(&self) -> &RefCell<Net> {
        &self.net
    }

    /// A unique number.
    pub(crate) fn number(&self) -> u64 {
        let number = self.next.get();
        self.next.set(number + 1);
        number
    }

    /// Mixes `what` into the hash that [`World::trace`] returns.
    pub(crate) fn note(&self, what: u64) {
        let mixed = (self.trace.get().rotate_left(5) ^ what).wrapping_mul(0x517c_c1b7_2722_0a95);
        self.trace.set(mixed);
    }

    /// Decides whether an operation fails.
    pub(crate) fn fails(&self, per_mille: impl Fn(&Faults) -> u32) -> bool {
        let host = self.here();
        let per_mille = per_mille(&host.faults());
        // Only the node's operations fail. A failure in a test's client would not test the node.
        let fails =
            per_mille > 0 && self.core().is_some() && self.with_rng(|r| r.chance(per_mille));
        if fails {
            host.injected.set(host.injected.get() + 1);
        }
        fails
    }

    /// How many of `len` bytes a read or write transfers: all, unless [`Faults::short`] makes it
    /// short.
    pub(crate) fn portion(&self, len: usize) -> usize {
        let per_mille = self.here().faults().short;
        self.with_rng(
            |rng| {
                if len > 1 && rng.chance(per_mille) { 1 + rng.index(len - 1) } else { len }
            },
        )
    }

    pub(crate) fn start(&self, work: Pin<Box<dyn Future<Output = ()>>>) {
        self.executor.spawn(self.executor.here(), work);
    }

    /// Advances the clock by `span` without running a task. This simulates a blocking sleep of a
    /// node whose cores have not started yet.
    pub(crate) fn pass(&self, span: Duration) {
        let span = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        self.now.set(self.now.get().saturating_add(span));
        self.executor.fire(self.now.get());
    }

    /// Waits until the monotonic clock of the current task's machine shows `when`.
    pub(crate) async fn sleep_until_shown(self: Rc<Self>, when: u64) {
        // Check again after each sleep: a suspension of the host postpones the wakeup.
        while self.now() < self.here().world_time(when) {
            let until = self.here().world_time(when);
            Rc::clone(&self).sleep_until(until).await;
        }
    }

    async fn sleep_until(self: Rc<Self>, when: u64) {
        let mut timer = Timer { world: self, key: None };
        poll_fn(|cx| {
            timer.unset();
            if timer.world.now.get() >= when {
                return Poll::Ready(());
            }
            timer.key = Some(timer.world.executor.set_timer(when, cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Lets an operation take between `low` and `high` nanoseconds.
    pub(crate) async fn take(self: &Rc<Self>, low: u64, high: u64) {
        let span = self.with_rng(|r| r.between(low, high));
        Rc::clone(self).sleep_until(self.now.get() + span).await;
    }

    /// Waits for `span`.
    async fn take_exactly(self: &Rc<Self>, span: Duration) {
        let span = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Rc::clone(self).sleep_until(self.now().saturating_add(span)).await;
    }

    /// Resolves when the program is asked to stop.
    pub(crate) async fn terminated(self: Rc<Self>) {
        let number = self.number();
        poll_fn(|cx| {
            let host = self.here();
            if host.signalled.get() {
                return Poll::Ready(());
            }
            host.signals.borrow_mut().insert(number, cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Polls one task, or moves the clock to the next timer.
    fn step(&self) {
        let chosen = self.executor.choose(&mut self.rng.borrow_mut());
        let Some(id) = chosen else {
            let next = self.executor.next_timer();
            let next = next.unwrap_or_else(|| {
                panic!("all {} tasks wait and no timer runs", self.executor.tasks())
            });
            self.now.set(self.now.get().max(next));
            return self.executor.fire(self.now.get());
        };
        if self.defer_if_busy(id) {
            return;
        }

        self.polls.set(self.polls.get() + 1);
        assert!(self.polls.get() < POLLS_MAX, "the run does not end: {POLLS_MAX} polls");
        self.note(id);
        self.poll_metered(id);

        let took = self.with_rng(|r| r.between(200, 20_000));
        self.now.set(self.now.get() + took);
        self.executor.fire(self.now.get());
    }
}

struct Timer {
    world: Rc<World>,
    key: Option<(u64, u64)>,
}

impl Timer {
    fn unset(&mut self) {
        if let Some(key) = self.key.take() {
            self.world.executor.unset_timer(key);
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.unset();
    }
}

/// Installs a panic hook that records the text of a panic on a simulated core instead of printing
/// it. Such a panic is an event of the simulation: it ends one simulated node, not the test.
fn quiet_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let on_core = current().is_some_and(|world| world.core().is_some());
            if !on_core {
                return before(info);
            }
            if crate::panics::note(info) == crate::panics::Scope::Caught {
                return;
            }

            let message = info.payload_as_str().unwrap_or("(no message)");
            let place = info.location().map(ToString::to_string).unwrap_or_default();
            PANIC.with_borrow_mut(|slot| *slot = Some(format!("{message} ({place})")));
        }));
    });
}
