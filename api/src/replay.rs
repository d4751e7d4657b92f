//! Delays the calls that need all samples until the commit log is replayed (decision 0047).

use super::{not_ready, reject};
use m3_coordinator::CoordinatorError;
use m3_http::api::{ApiError, Call};
use m3_io::{Notify, boxed, time};
use std::cell::Cell;
use std::time::Duration;

/// How long a readiness probe waits for the replay. Kubernetes gives it a second.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(500);

const REPLAYING: &str = "the node is replaying its commit log: it accepts writes, and serves \
    other requests when it has all samples";

/// Whether the node replays, serves or stops.
pub struct Lifecycle {
    query_timeout: Duration,
    stopping: Cell<bool>,
    /// Whether all cores have replayed their commit logs.
    is_replayed: Cell<bool>,
    /// Notified when the replay has finished, and when the node stops.
    replayed: Notify,
}

impl Lifecycle {
    pub(crate) fn new(query_timeout: Duration) -> Self {
        Self {
            query_timeout,
            stopping: Cell::new(false),
            is_replayed: Cell::new(false),
            replayed: Notify::new(),
        }
    }

    /// Makes readiness probes fail from now on.
    pub fn set_stopping(&self) {
        self.stopping.set(true);
        self.replayed.notify_waiters();
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    /// Records that the commit log is replayed, so that calls no longer wait for that.
    pub fn set_replayed(&self) {
        self.is_replayed.set(true);
        self.replayed.notify_waiters();
    }

    #[must_use]
    pub const fn is_replayed(&self) -> bool {
        self.is_replayed.get()
    }

    /// Waits until all cores have replayed the commit log. Returns false if the node stops before.
    #[boxed]
    pub async fn replayed(&self) -> bool {
        loop {
            let changed = self.replayed.notified();
            if self.is_replayed.get() || self.stopping.get() {
                return self.is_replayed.get();
            }
            changed.await;
        }
    }

    /// How long `call` may wait for the replay of the commit log; `None` if it need not wait.
    pub(super) fn replay_wait_max(&self, call: &Call) -> Option<Duration> {
        match call {
            Call::Write(_)
            | Call::Health
            | Call::Alive(_)
            | Call::Bootstrapped { is_required: false }
            | Call::Ready { reads: false, .. }
            | Call::Immediate(_)
            | Call::LogLevel(_)
            | Call::Profile(_)
            | Call::WebUi(_) => None,
            Call::Ready { .. } | Call::ReadyText => Some(PROBE_WAIT_MAX),
            _ => Some(self.query_timeout),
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
