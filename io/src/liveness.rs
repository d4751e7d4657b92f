//! Finds the cores whose event loop no longer runs, for the health check.
//!
//! Time is counted in one-second ticks of the running cores, not read from a clock. So the count
//! stands still while the whole process is paused or the machine is suspended. In each iteration
//! (turn) of its event loop, a core copies the node's count. A core whose copy is [`STUCK_AFTER`]
//! behind is stuck.
//!
//! A busy core iterates its loop between its tasks, and an idle core does so at each tick.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::{CoreId, runtime, time};

const TICK_EVERY: Duration = Duration::from_secs(1);

/// A core is stuck if its event loop has not run for this long, while another core's has.
pub const STUCK_AFTER: Duration = Duration::from_secs(10);
const STUCK_AFTER_TICKS: u64 = STUCK_AFTER.as_secs() / TICK_EVERY.as_secs();

/// A count of ticks, on a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Ticks(AtomicU64);

/// When each core of a node has last run an iteration of its event loop.
#[derive(Debug)]
pub struct Liveness {
    latest: Ticks,
    /// For each core, the value of `latest` in the last iteration of its event loop.
    turned_at: Box<[Ticks]>,
}

/// The cores that are stuck; at least one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct StuckCores(Vec<StuckCore>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "core {core} is stuck: its event loop has not run for {} s (the limit is {} s)",
    .ticks * TICK_EVERY.as_secs(),
    STUCK_AFTER.as_secs()
)]
struct StuckCore {
    core: CoreId,
    ticks: u64,
}

impl Liveness {
    #[must_use]
    pub fn new(cores: usize) -> Self {
        Self { latest: Ticks::default(), turned_at: (0..cores).map(|_| Ticks::default()).collect() }
    }

    /// Shows the health check that `core` is alive, once per second and in each iteration of its
    /// event loop. Each core runs this task from its start to its end.
    pub async fn run(self: Arc<Self>, core: CoreId) {
        // Simulated cores share a thread and have no event loop to observe, so only their ticks
        // show that they are alive.
        if runtime::core::current().is_some() {
            let this = Arc::clone(&self);
            runtime::core::observe_turns(move || this.note_turn(core));
        }

        let mut ticks = 0;
        loop {
            time::tick(TICK_EVERY).await;
            ticks = self.tick(core, ticks);
        }
    }

    /// Counts a one-second timer tick of `core`, whose count was `before`, and returns the core's
    /// new count. The node's count is the maximum over the cores, so it grows by one per second
    /// however many cores tick.
    fn tick(&self, core: CoreId, before: u64) -> u64 {
        let ticks = before + 1;
        let latest = self.latest.0.fetch_max(ticks, Ordering::Relaxed);
        self.note_turn(core);

        if ticks > latest {
            for stuck in self.stuck().filter(|stuck| stuck.ticks == STUCK_AFTER_TICKS) {
                tracing::error!("{stuck}. The health check fails until it runs again");
            }
        }
        ticks.max(latest)
    }

    fn note_turn(&self, core: CoreId) {
        let latest = self.latest.0.load(Ordering::Relaxed);
        self.turned_at[core.index()].0.store(latest, Ordering::Relaxed);
    }

    fn stuck(&self) -> impl Iterator<Item = StuckCore> {
        let latest = self.latest.0.load(Ordering::Relaxed);
        let cores = (0..=u16::MAX).map(CoreId).zip(&self.turned_at);
        let lags = cores.map(move |(core, turned_at)| StuckCore {
            core,
            ticks: latest.saturating_sub(turned_at.0.load(Ordering::Relaxed)),
        });
        lags.filter(|lag| lag.ticks >= STUCK_AFTER_TICKS)
    }

    /// Fails if the event loop of a core has not run for [`STUCK_AFTER`].
    pub fn check(&self) -> Result<(), StuckCores> {
        let stuck: Vec<_> = self.stuck().collect();
        if stuck.is_empty() { Ok(()) } else { Err(StuckCores(stuck)) }
    }
}
