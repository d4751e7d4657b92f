//! A machine of a simulated world: its disk, its clock, its faults, and the runs of its program.
//!
//! A world has one or more machines, and every task runs on one of them. A task on a core of the
//! machine's program ends with that program. Any other task, such as a test's client, survives it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use super::disk::Disk;
use super::log::HostLog;
use super::program::Incarnation;
use super::threads::Threads;
use super::{Crash, Direct, End, Faults};

/// One machine of a world, counted from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub u8);

impl HostId {
    /// The machine of a world that has only one.
    pub const FIRST: Self = Self(0);

    /// The address at which the other machines reach this machine. A loopback address always means
    /// the local machine.
    #[must_use]
    pub fn ip(self) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 0, 0, self.0.saturating_add(1)))
    }
}

/// The content of a disk at one instant.
#[derive(Debug)]
pub struct DiskSnapshot(Disk);

/// A simulated machine: its program, clocks, disk and faults.
pub struct Host {
    pub(super) id: HostId,
    pub(super) disk: RefCell<Disk>,
    pub(super) log: HostLog,
    /// How far the wall clock is ahead, in nanoseconds.
    ahead_ns: Cell<i64>,
    /// How much faster the machine's monotonic and wall clocks run, in millionths.
    drift: Cell<i32>,
    /// The periods, in the time of the world, during which the machine's monotonic clock stands
    /// still.
    pub(super) suspensions: RefCell<Vec<Range<u64>>>,
    faults: Cell<Faults>,
    direct: Cell<Direct>,
    /// How much longer the sync of a file may take, in nanoseconds.
    pub(super) slowness_ns: Cell<u64>,
    stalled: Cell<fn(&Path) -> bool>,
    pub(super) threads: Threads,
    pub(super) injected: Cell<u64>,
    pub(super) crash: Cell<Option<Crash>>,
    /// The current incarnation of the program.
    pub(super) running: RefCell<Option<Rc<Incarnation>>>,
    pub(super) end: RefCell<End>,
    /// Tasks that wait for the program to exit.
    pub(super) ended: RefCell<Vec<Waker>>,
    pub(super) signals: RefCell<BTreeMap<u64, Waker>>,
    pub(super) signalled: Cell<bool>,
    armed: RefCell<BTreeMap<String, Vec<u8>>>,
    crash_at: RefCell<Option<(String, Crash, Duration)>>,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Host").field(&self.id).finish()
    }
}

impl Host {
    pub(super) fn new(id: HostId) -> Self {
        Self {
            id,
            disk: RefCell::new(Disk::new()),
            log: HostLog::new(),
            ahead_ns: Cell::default(),
            drift: Cell::default(),
            suspensions: RefCell::default(),
            faults: Cell::default(),
            direct: Cell::default(),
            slowness_ns: Cell::new(0),
            stalled: Cell::new(|_| false),
            threads: Threads::new(),
            injected: Cell::new(0),
            crash: Cell::new(None),
            running: RefCell::default(),
            end: RefCell::new(End::Returned),
            ended: RefCell::default(),
            signals: RefCell::default(),
            signalled: Cell::new(false),
            armed: RefCell::default(),
            crash_at: RefCell::default(),
        }
    }

    /// Sets how far the wall clock is ahead from now on.
    pub fn set_clock(&self, ahead: Duration) {
        self.ahead_ns.set(i64::try_from(ahead.as_nanos()).unwrap_or(i64::MAX));
    }

    /// Sets how far the wall clock is behind from now on.
    pub fn set_clock_behind(&self, behind: Duration) {
        self.ahead_ns.set(i64::try_from(behind.as_nanos()).map_or(i64::MIN, i64::wrapping_neg));
    }

    /// Speeds up both clocks by `millionths`; a negative value slows them. Call this before
    /// anything runs on the host, since its monotonic clock never goes back.
    pub fn set_drift(&self, millionths: i32) {
        self.drift.set(millionths);
    }

    /// Ends the program before its next step, if it runs.
    pub fn crash(&self, how: Crash) {
        self.crash.set(Some(how));
    }

    /// Crashes the program when the time `after` has passed since it reached the
    /// [`crate::failpoint`] `name`.
    pub fn crash_at(&self, name: &str, how: Crash, after: Duration) {
        *self.crash_at.borrow_mut() = Some((name.to_owned(), how, after));
    }

    /// Takes the kind and the delay of the crash that [`Host::crash_at`] has set for the failpoint
    /// `name`, if any.
    pub(super) fn reach(&self, name: &str) -> Option<(Crash, Duration)> {
        let wanted = self.crash_at.borrow_mut().take_if(|(at, ..)| at == name);
        wanted.map(|(_, how, after)| (how, after))
    }

    /// Sends the program the signal that asks it to stop.
    pub fn terminate(&self) {
        self.signalled.set(true);
        let waiting = std::mem::take(&mut *self.signals.borrow_mut());
        waiting.into_values().for_each(Waker::wake);
    }

    /// From now on the program panics at the [`crate::failpoint`] `name` whenever the data passed
    /// to that failpoint contains `bytes`. Empty `bytes` match all data.
    pub fn arm(&self, name: &str, bytes: &[u8]) {
        self.armed.borrow_mut().insert(name.to_owned(), bytes.to_vec());
    }

    /// Undoes [`Host::arm`].
    pub fn disarm(&self, name: &str) {
        self.armed.borrow_mut().remove(name);
    }

    pub(super) fn is_armed(&self, name: &str, what: &[u8]) -> bool {
        let armed = self.armed.borrow();
        let Some(bytes) = armed.get(name) else { return false };
        bytes.is_empty() || what.windows(bytes.len()).any(|window| window == bytes)
    }

    /// Whether the program runs.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running.borrow().is_some()
    }

    /// How the last run of the program ended.
    #[must_use]
    pub fn end(&self) -> End {
        self.end.borrow().clone()
    }

    /// Sets how often operations fail from now on.
    pub fn set_faults(&self, faults: Faults) {
        self.faults.set(faults);
    }

    pub(super) fn faults(&self) -> Faults {
        self.faults.get()
    }

    /// Fills the disk, as another program could: files may take `left` more bytes, and more when
    /// some are removed. `None` gives all the space back.
    pub fn fill_disk(&self, left: Option<u64>) {
        self.disk.borrow_mut().limit(left);
    }

    /// Replaces the disk by an empty one. Only while nothing runs on the host.
    pub fn lose_disk(&self) {
        assert!(!self.is_running(), "the disk of a running program is not replaced");
        *self.disk.borrow_mut() = Disk::new();
    }

    /// A copy of the disk at this instant, like a snapshot of a volume.
    #[must_use]
    pub fn snapshot_disk(&self) -> DiskSnapshot {
        DiskSnapshot(self.disk.borrow().clone())
    }

    /// Rolls the disk back to a snapshot. Only while nothing runs there.
    pub fn restore_disk(&self, DiskSnapshot(mut disk): DiskSnapshot) {
        assert!(!self.is_running(), "the disk of a running program is not replaced");
        disk.unlock_all();
        *self.disk.borrow_mut() = disk;
    }

    /// From now on the sync of a file takes up to `more` longer.
    pub fn slow_disk(&self, more: Duration) {
        self.slowness_ns.set(more.as_nanos() as u64);
    }

    /// From now on the syncs of the files that `which` selects wait, and all others continue.
    pub fn stall_syncs(&self, which: fn(&Path) -> bool) {
        self.stalled.set(which);
    }

    pub(super) fn is_stalled(&self, path: &Path) -> bool {
        self.stalled.get()(path)
    }

    /// Inverts a byte of a file permanently, as a bad disk would. False if there is no such byte.
    pub fn corrupt(&self, path: &Path, at: usize) -> bool {
        self.disk.borrow_mut().corrupt(path, at)
    }

    /// Removes a file, as another process would. False if there is no such file.
    pub fn remove_file(&self, path: &Path) -> bool {
        self.disk.borrow_mut().remove(path).is_ok()
    }

    /// Sets whether the file system supports direct writes.
    pub fn set_direct(&self, direct: Direct) {
        self.direct.set(direct);
    }

    pub(super) fn rejects_direct_at_open(&self) -> bool {
        self.direct.get() == Direct::NotOpened
    }

    pub(super) fn rejects_direct(&self) -> bool {
        self.direct.get() != Direct::Taken
    }

    /// The number of errors injected so far.
    #[must_use]
    pub fn injected(&self) -> u64 {
        self.injected.get()
    }

    /// What this host's monotonic clock shows when the simulation's true time is `now`.
    pub(super) fn monotonic(&self, now: u64) -> u64 {
        let all = self.suspensions.borrow();
        let suspended: u64 = all.iter().map(|one| now.clamp(one.start, one.end) - one.start).sum();
        self.with_drift(now - suspended)
    }

    fn with_drift(&self, now: u64) -> u64 {
        let drift = i128::from(self.drift.get());
        let more = i128::from(now) * drift / 1_000_000;
        u64::try_from(i128::from(now) + more).unwrap_or(u64::MAX)
    }

    /// The earliest true time of the simulation at which this host's monotonic clock shows `shown`.
    pub(super) fn world_time(&self, shown: u64) -> u64 {
        let delay = |when: u64, one: &Range<u64>| match when > one.start {
            true => when.saturating_add(one.end - one.start),
            false => when,
        };
        self.suspensions.borrow().iter().fold(self.without_drift(shown), delay)
    }

    fn without_drift(&self, shown: u64) -> u64 {
        let drift = i128::from(self.drift.get());
        if drift == 0 {
            return shown;
        }

        let about = i128::from(shown) * 1_000_000 / (1_000_000 + drift);
        let mut when = u64::try_from(about).unwrap_or(u64::MAX);
        while when < u64::MAX && self.with_drift(when) < shown {
            when += 1;
        }

        when
    }

    /// What this host's wall clock shows when the simulation's true time is `now`.
    pub(super) fn wall_ns(&self, now: u64) -> i64 {
        let shown = super::EPOCH_NS.saturating_add_unsigned(self.with_drift(now));
        shown.saturating_add(self.ahead_ns.get())
    }
}
