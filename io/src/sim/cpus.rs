//! Cores that are busy or paused, for tests of overload and stalls.
//!
//! A test assigns a CPU cost to a failpoint. When a core passes that failpoint, its clock advances
//! ahead of the world's by the cost, and its tasks wait until the world has caught up. So each core
//! has a capacity of its own, and simulating a second of overload takes few polls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use super::executor::TaskLocation;
use super::{HostId, World};
use crate::CoreId;

#[derive(Default)]
pub(super) struct Cpus {
    /// The failpoint that costs time, and how much.
    cost: Cell<Option<(&'static str, Duration)>>,
    spent: Cell<Duration>,
    /// The time of the world until which each core is busy. `None` stands for all cores of the
    /// host.
    busy_until: RefCell<BTreeMap<(HostId, Option<CoreId>), u64>>,
}

impl World {
    /// From now on a core is busy for `cost` whenever it passes the [`crate::failpoint`] `name`.
    pub fn set_cost(&self, name: &'static str, cost: Duration) {
        self.cpus.cost.set(Some((name, cost)));
    }

    /// What all cores together have spent because of [`Self::set_cost`].
    #[must_use]
    pub fn cpu_spent(&self) -> Duration {
        self.cpus.spent.get()
    }

    /// Stops the program of a host for `span`, as SIGSTOP does. Its connections stay open.
    pub fn pause(&self, host: HostId, span: Duration) {
        let until = self.now() + span.as_nanos() as u64;
        self.cpus.busy_until.borrow_mut().insert((host, None), until);
    }

    /// Stops a host for `span`, as the suspension of a virtual machine does: its monotonic clock
    /// stands still, and its wall clock is right again afterwards.
    pub fn suspend(&self, host: HostId, span: Duration) {
        self.pause(host, span);
        let times = self.now()..self.now() + span.as_nanos() as u64;
        self.host(host).suspensions.borrow_mut().push(times);
    }

    /// Stops one core for at least `span`, as a blocking system call does.
    pub fn block_core(&self, host: HostId, core: CoreId, span: Duration) {
        let until = self.now() + span.as_nanos() as u64;
        let mut busy_until = self.cpus.busy_until.borrow_mut();
        let known = busy_until.entry((host, Some(core))).or_default();
        *known = until.max(*known);
    }

    pub(super) fn charge_cpu(&self, name: &str) {
        let Some((_, cost)) = self.cpus.cost.get().filter(|(at, _)| *at == name) else { return };
        let place = self.executor.here();
        let until = self.now_at(place) + cost.as_nanos() as u64;
        self.cpus.busy_until.borrow_mut().insert((place.host, place.core), until);
        self.cpus.spent.update(|spent| spent + cost);
    }

    /// The time as a task at this location sees it: the time of the world, or the end of its core's
    /// busy period if that is later.
    pub(super) fn now_at(&self, TaskLocation { host, core }: TaskLocation) -> u64 {
        let busy_until = self.cpus.busy_until.borrow();
        if core.is_none() || busy_until.is_empty() {
            return self.now();
        }
        let ends = [core, None].map(|core| busy_until.get(&(host, core)).copied());
        ends.into_iter().flatten().fold(self.now(), u64::max)
    }

    /// Postpones the ready task `id` if its core is busy. Returns whether it was postponed.
    pub(super) fn defer_if_busy(&self, id: u64) -> bool {
        let later = |place| Some(self.now_at(place)).filter(|when| *when > self.now());
        !self.cpus.busy_until.borrow().is_empty() && self.executor.defer(id, later)
    }
}
