//! A core's view of the time, and the warning that this machine's clock is behind.
//!
//! A namespace with M3's write window rejects samples that are more than `bufferFuture` ahead of
//! the clock. If the clock is behind by more than that, all new samples are rejected and their
//! senders drop them.

use super::state::CoreState;
use crate::cluster_time::ClusterTime;
use m3_io::time;
use m3_metric::Span;
use std::time::Duration;

/// Minimum interval between two warnings of a core.
const WARN_EVERY: Duration = Duration::from_secs(600);
/// A clock without a battery starts in 1970. A timestamp further ahead has the wrong unit.
const LAG_MAX: Span = Span::from_s(100 * 365 * 24 * 3600);

impl CoreState {
    /// Nanoseconds since the epoch; in a cluster, according to the majority of nodes.
    pub(super) fn now_ns(&self) -> i64 {
        self.cluster_time().now_ns()
    }

    /// The time according to this node and its peers.
    pub(super) fn cluster_time(&self) -> ClusterTime {
        self.peer_clocks.borrow().time(time::wall_ns(), time::now)
    }

    /// Warns that a sample was rejected for being `ahead` of the latest accepted timestamp.
    #[cold]
    pub(super) fn note_ahead(&self, ahead: Span) {
        let is_warned =
            self.lag_warned_at.get().is_some_and(|at| time::now().since(at) < WARN_EVERY);
        if is_warned || ahead > LAG_MAX {
            return;
        }

        self.lag_warned_at.set(Some(time::now()));
        tracing::warn!(
            beyond_buffer_future = %ahead,
            "rejecting samples whose timestamps are ahead of this machine's clock by more than \
             the namespace's bufferFuture. If they are current, the clock is behind: synchronize \
             it (timedatectl, NTP)"
        );
    }
}
