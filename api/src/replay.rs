//! Delays the calls that need all samples until the commit log is replayed (decision 0047).

use super::{CallHandler, not_ready, reject};
use m3_coordinator::CoordinatorError;
use m3_http::api::{ApiError, Call};
use m3_io::time;
use std::time::Duration;

/// How long a readiness probe waits for the replay. Kubernetes gives it a second.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(500);

const REPLAYING: &str = "the node is replaying its commit log: it accepts writes, and serves \
    other requests when it has all samples";

impl CallHandler {
    /// Lets all calls through from now on.
    pub fn set_replayed(&self) {
        self.is_replayed.set(true);
        self.replayed.notify_waiters();
    }

    #[must_use]
    pub const fn is_replayed(&self) -> bool {
        self.is_replayed.get()
    }

    /// Waits until all cores have replayed. Returns false if the node stops before.
    pub async fn replayed(&self) -> bool {
        loop {
            let changed = self.replayed.notified();
            if self.is_replayed.get() || self.stopping.get() {
                return self.is_replayed.get();
            }
            changed.await;
        }
    }

    /// How long `call` may wait for the replay; `None` if it does not need it.
    pub(super) fn replay_wait_max(&self, call: &Call) -> Option<Duration> {
        match call {
            Call::Write(_)
            | Call::Health
            | Call::Ready { reads: false, .. }
            | Call::Immediate(_)
            | Call::LogLevel(_)
            | Call::Profile(_)
            | Call::WebUi(_) => None,
            Call::Ready { .. } | Call::ReadyText => Some(PROBE_WAIT_MAX),
            _ => Some(self.shared.settings.config.query.timeout),
        }
    }

    pub(super) async fn wait_for_replay(&self, wait_max: Duration) -> Result<(), ApiError> {
        match time::timeout(wait_max, self.replayed()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(reject(CoordinatorError::Stopping)),
            Err(_) => Err(not_ready(REPLAYING)),
        }
    }
}
