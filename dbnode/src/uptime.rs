//! The total uptime of a data directory: how long nodes have served from it, over all their runs.
//!
//! It measures the periods that may be longer than a run (decision 0083). The wall clock may be
//! wrong, and the monotonic clock is reset at each start. Core 0 saves the total with the
//! [`crate::grace_period::GracePeriods`].
//!
//! Invariant: it never runs ahead. A crash sets it back to the last save, so a period can only get
//! longer.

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
    /// Takes in the saved total, before any core serves.
    pub fn load(&self, earlier_runs: Duration) {
        assert!(self.earlier_runs.set(earlier_runs).is_ok(), "the uptime is loaded once");
    }

    /// Lets the clock run. The startup does not count, since no mistake can be undone during it.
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
