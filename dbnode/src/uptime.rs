//! The total uptime of a data directory: how long nodes have served from it, over all their runs.
//!
//! It measures waiting times that may be longer than one run (decision 0083). Other clocks cannot:
//! the wall clock may be wrong, and the monotonic clock is reset at each start. Core 0 saves the
//! total with the [`crate::grace_period::GracePeriods`].
//!
//! Invariant: the total is never too high. A crash sets it back to the last saved value, so a
//! waiting time can only get longer.

use m3_io::time::{self, Monotonic};
use std::sync::OnceLock;
use std::time::Duration;

/// The clock of the total uptime, which every core can read.
#[derive(Debug, Default)]
pub struct UptimeClock {
    earlier_runs: OnceLock<Duration>,
    serving_since: OnceLock<Monotonic>,
}

impl UptimeClock {
    /// Sets the saved uptime of earlier runs. Call it once, before any core serves.
    pub fn load(&self, earlier_runs: Duration) {
        assert!(self.earlier_runs.set(earlier_runs).is_ok(), "the uptime is loaded once");
    }

    /// Starts the clock when the node begins to serve. Startup does not count toward grace periods,
    /// since an operator cannot undo a mistake during it.
    pub fn start(&self) {
        assert!(self.serving_since.set(time::now()).is_ok(), "a node starts once");
    }

    #[must_use]
    pub fn total(&self) -> Duration {
        let this_run = self.serving_since.get().map(|since| time::now().since(*since));
        let earlier_runs = self.earlier_runs.get().copied().unwrap_or_default();
        earlier_runs.saturating_add(this_run.unwrap_or_default())
    }
}
