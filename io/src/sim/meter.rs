//! Lets a test measure the memory and the work of a simulated node.
//!
//! Without a meter a node has no resident memory, and the clock stands still during a poll. With
//! one, `memory.limit` applies and time slices end, and both still follow from counts.

use std::rc::Rc;

use super::World;

/// What the world's one thread stands for at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// A task of a core.
    Core,
    /// A core's thread pool, which uses the node's memory but delays no task.
    Pool,
    /// Clients, the disk, the network and the simulator itself.
    Outside,
}

/// Counts what the nodes of a world use.
pub trait Meter {
    /// Charges what follows to `activity`, and returns the previous one.
    fn switch(&self, activity: Activity) -> Activity;

    /// A task has yielded or ended.
    fn end_poll(&self);

    /// The clock is read. Returns the nanoseconds that the work since the last reading has taken.
    fn read_clock(&self) -> u64;

    fn resident_bytes(&self) -> u64;
}

impl World {
    /// # Panics
    /// If the world has a meter already.
    pub fn set_meter(&self, meter: Rc<dyn Meter>) {
        assert!(self.meter.set(meter).is_ok(), "a world has one meter");
    }

    pub(crate) fn charge<T>(&self, activity: Activity, work: impl FnOnce() -> T) -> T {
        let Some(meter) = self.meter.get() else { return work() };
        let previous = meter.switch(activity);
        let result = work();
        meter.switch(previous);
        result
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.meter.get().map_or(0, |meter| meter.resident_bytes())
    }

    /// Moves the clock past the work that was done since its last reading.
    pub(super) fn pass_work(&self) {
        if let Some(meter) = self.meter.get() {
            self.now.set(self.now.get() + meter.read_clock());
        }
    }

    pub(super) fn poll_metered(&self, id: u64) {
        let Some(meter) = self.meter.get() else {
            self.executor.poll(id);
            return;
        };

        let activity =
            if self.executor.is_on_core(id) { Activity::Core } else { Activity::Outside };
        self.charge(activity, || self.executor.poll(id));
        self.pass_work();
        meter.end_poll();
    }
}
