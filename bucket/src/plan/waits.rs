//! Saves the planner's long waits, so that they continue after a restart.
//!
//! A replica waits hours for its turn to upload, and days before it merges a disputed object.
//! Without this, a node that restarts more often than that would never do such work.

use super::{Planner, Waiting};
use m3_metric::NamespaceId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A wait is saved once it has lasted 1/N of `Timing::takeover`. Most waits end earlier, and cause
/// no disk write.
const SAVED_AFTER_PART: u32 = 12;

/// The long waits, as they are saved in the data directory's record. Times are total uptimes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Waits {
    /// See [`super::Situation::peers_changed_at`].
    peers_changed_at_ms: u64,
    periods: Vec<WaitingPeriod>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WaitingPeriod {
    namespace: u32,
    range_ns: (i64, i64),
    since_ms: u64,
}

impl Planner {
    /// Since when each time range of `namespaces` has been waiting for work on the bucket, to be
    /// saved across restarts. Short waits are left out; `None` if no wait remains.
    #[must_use]
    pub fn long_waits(
        &self,
        namespaces: &[NamespaceId],
        uptime: Duration,
        peers_changed_at: Duration,
    ) -> Option<Waits> {
        let mut periods = Vec::new();
        for (&(namespace, range_ns), Waiting { since, .. }) in &self.waiting {
            let is_long = uptime.saturating_sub(*since) >= self.timing.takeover / SAVED_AFTER_PART;
            if is_long && namespaces.contains(&namespace) {
                let since_ms = since.as_millis() as u64;
                periods.push(WaitingPeriod { namespace: namespace.0, range_ns, since_ms });
            }
        }

        let peers_changed_at_ms = peers_changed_at.as_millis() as u64;
        (!periods.is_empty()).then_some(Waits { peers_changed_at_ms, periods })
    }

    /// Restores since when each time range has been waiting for work on the bucket, as saved before
    /// a restart. Returns the total uptime at which another replica's objects last changed.
    pub fn resume(&mut self, waits: &Waits, uptime: Duration) -> Duration {
        // A crash may have set the uptime back.
        let time_of = |ms| Duration::from_millis(ms).min(uptime);
        for WaitingPeriod { namespace, range_ns, since_ms } in &waits.periods {
            let since = time_of(*since_ms);
            let waiting = Waiting { since, fingerprint: 0, changed_at: uptime, retry_at: uptime };
            self.waiting.insert((NamespaceId(*namespace), *range_ns), waiting);
        }
        time_of(waits.peers_changed_at_ms)
    }
}
