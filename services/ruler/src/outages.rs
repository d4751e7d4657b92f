//! Tracks the periods in which a core could not serve: the node was down, paused, suspended, or
//! without a quorum. A suspension shows only as a jump of the wall clock, so every such jump counts
//! as an outage.
//!
//! After an outage, senders have a backlog that rules must wait for, and another node may have led
//! the groups. Times are milliseconds since the start of the process.

use m3_coordinator::Coordinator;
use m3_dbnode::DbNode;
use m3_io::time;
use m3_metric::time::NS_PER_MS;
use m3_ruler::outage::Outage;
use m3_state::ruler::{Assignment, PeersBacklog};
use m3_state::shared::Shared;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often a node with rules stores the time, to know its downtime at the next start.
pub(crate) const UPTIME_RECORDED_EVERY: Duration = Duration::from_secs(5);
/// If a core pauses for longer than this, the other nodes may have considered this node dead.
const PAUSE_MS_MAX: i64 = 2_000;
/// How long it takes to detect that peers are gone and the quorum is lost. Writes already fail
/// during that time, so it is added to an outage's length.
const DETECTION_MS: i64 = 5_000;
/// A successful quorum check is reused for this long, because a check visits every shard.
const QUORUM_KEPT_MS: i64 = 100;
/// The longest that rules keep waiting, beyond the senders' retries, while late samples still
/// arrive.
const DRAIN_MS_MAX: i64 = 240_000;

pub(crate) struct Outages {
    shared: Arc<Shared>,
    node: Rc<DbNode>,
    coordinator: Rc<Coordinator>,
    /// Whether there are rule groups. Without any, nothing calls [`Self::observe`] regularly, so
    /// outages are not tracked.
    is_watching: Cell<bool>,
    /// When the core was last seen with a quorum.
    served_ms: Cell<Option<i64>>,
    lacks_quorum: Cell<bool>,
    /// The cluster's time at the start of the process. It moves if the machine was suspended.
    start_ms: Cell<i64>,
    /// The end of the last outage whose length is known.
    resumed_ms: Cell<i64>,
    /// The last moment of any outage.
    interrupted_ms: Cell<i64>,
    /// The outage from which senders may still have a backlog.
    awaited: Cell<Option<Outage>>,
    awaited_since_ms: Cell<i64>,
    /// Whether the downtime before this start is the only outage so far.
    has_only_restarted: Cell<bool>,
    peers: Cell<PeersBacklog>,
}

impl Outages {
    pub(crate) fn new(shared: Arc<Shared>, node: Rc<DbNode>, coordinator: Rc<Coordinator>) -> Self {
        Self {
            shared,
            node,
            coordinator,
            is_watching: Cell::new(false),
            served_ms: Cell::new(None),
            lacks_quorum: Cell::new(false),
            start_ms: Cell::new(0),
            resumed_ms: Cell::new(0),
            interrupted_ms: Cell::new(0),
            awaited: Cell::new(None),
            awaited_since_ms: Cell::new(0),
            has_only_restarted: Cell::new(false),
            peers: Cell::default(),
        }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        time::now().since(self.shared.started).as_millis() as i64
    }

    pub(crate) fn is_watching(&self) -> bool {
        self.is_watching.get()
    }

    pub(crate) fn assign(&self, assignment: &Assignment) {
        let has_groups = !assignment.groups.is_empty();
        if !self.is_watching.replace(has_groups) {
            self.served_ms.set(assignment.downtime_ms.map(|ms| -ms));
            self.has_only_restarted.set(assignment.downtime_ms.is_some());
            self.lacks_quorum.set(true);
            self.start_ms.set(self.read_start_ms());
        }
        self.peers.set(assignment.peers);
        self.observe();
    }

    pub(crate) fn has_quorum(&self) -> bool {
        match self.coordinator.cluster() {
            Some(cluster) => cluster.check_write_quorum().and(cluster.check_read_quorum()).is_ok(),
            None => !self.is_cluster(),
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.shared.settings.config.discovery.is_cluster()
    }

    /// Detects the start and the end of an outage of this node: a pause, a suspension of the
    /// machine, or the loss of the quorum. Call it every second, since a longer gap between calls
    /// can count as a pause.
    pub(crate) fn observe(&self) {
        if !self.is_watching() {
            return;
        }

        self.detect_outage();

        // If a peer has served while this node was down, the senders have no backlog. That stays
        // true when the peer stops, as it does next in a rolling restart. After any other outage,
        // the peer's report may be from before the outage, and so does not end the wait for good.
        if self.has_only_restarted.get() && self.peers.get() == PeersBacklog::Absent {
            self.awaited.take();
        }
    }

    fn detect_outage(&self) {
        let now_ms = self.now_ms();
        if self.node.cluster_time().is_in_doubt() {
            self.note_interruption();
        }

        // After a jump of the wall clock, the last time at which the node was known to work is
        // moved back by the jump. The outage then includes a suspension of the machine, during
        // which the monotonic clock stood still.
        let start_ms = self.read_start_ms();
        let jump_ms = (start_ms - self.start_ms.replace(start_ms)).abs();
        if jump_ms > PAUSE_MS_MAX {
            self.served_ms.update(|served_ms| served_ms.map(|ms| ms - jump_ms));
        }

        let unseen_ms = self.served_ms.get().map(|ms| now_ms - ms);
        if unseen_ms.is_some_and(|ms| ms < QUORUM_KEPT_MS) {
            return;
        }

        let was_out =
            self.lacks_quorum.replace(!self.has_quorum()) || unseen_ms > Some(PAUSE_MS_MAX);
        if was_out || self.lacks_quorum.get() {
            self.note_interruption();
        }
        if self.lacks_quorum.get() {
            return;
        }

        self.served_ms.set(Some(now_ms));
        let mut awaited = self.awaited.take();
        if let Some(unseen_ms) = unseen_ms.filter(|_| was_out) {
            // A remote write client may not have retried between two outages in quick succession,
            // so they are merged into one.
            let earlier = awaited.filter(|_| now_ms - self.awaited_since_ms.get() < DRAIN_MS_MAX);
            if earlier.is_none() {
                self.awaited_since_ms.set(now_ms);
            }
            let own_ms = unseen_ms + if self.is_cluster() { DETECTION_MS } else { 0 };
            let both_ms = earlier.map_or(0, |one| now_ms - one.end_ms + one.length_ms);
            let length_ms = own_ms.max(both_ms);
            awaited = Some(Outage { length_ms, end_ms: now_ms, has_scraped: self.is_cluster() });
            if self.resumed_ms.replace(now_ms) > 0 {
                self.has_only_restarted.set(false);
            }
        }
        self.awaited.set(awaited.filter(|outage| self.may_have_backlog(*outage, now_ms)));
    }

    fn read_start_ms(&self) -> i64 {
        self.coordinator.now_ns() / NS_PER_MS - self.now_ms()
    }

    pub(crate) fn resumed_ms(&self) -> i64 {
        self.observe();
        self.resumed_ms.get()
    }

    fn may_have_backlog(&self, outage: Outage, now_ms: i64) -> bool {
        let is_arriving = self.is_receiving_backlog() || self.peers.get() == PeersBacklog::Arriving;
        let drain_ms = if is_arriving { outage.length_ms.min(DRAIN_MS_MAX) } else { 0 };
        now_ms < outage.retried_ms(0) + drain_ms
    }

    pub(crate) fn is_receiving_backlog(&self) -> bool {
        self.shared.queries.late_writes.are_arriving(self.coordinator.now_ns())
    }

    /// Whether this node still expects samples that clients have buffered during its last outage,
    /// regardless of what its peers report now.
    pub(crate) fn is_recovering(&self) -> bool {
        self.observe();
        self.awaited.get().is_some()
    }

    /// The outage, if any, after which a rule group with the query offset `offset_ms` must wait for
    /// clients to deliver their buffered samples. `None` while the node has no quorum, so that the
    /// group runs and its failure is visible.
    pub(crate) fn awaited(&self, offset_ms: i64) -> Option<Outage> {
        self.observe();
        let awaited = self.awaited.get().filter(|one| one.retry_wait_ms(offset_ms) > 0);
        awaited.filter(|_| !self.lacks_quorum.get() && self.peers.get() != PeersBacklog::Absent)
    }

    /// Records that the node is out of service right now. Rule groups call this too, because their
    /// queries and writes may fail before the loss of the quorum is detected.
    pub(crate) fn note_interruption(&self) {
        self.interrupted_ms.set(self.now_ms());
    }

    pub(crate) fn interrupted_ms(&self) -> i64 {
        self.interrupted_ms.get()
    }

    pub(crate) fn was_interrupted(&self, since_ms: i64) -> bool {
        self.interrupted_ms.get() >= since_ms
    }

    /// Whether another node or process may have evaluated this node's rule groups since the uptime
    /// `since_ms`. That is always true for a negative uptime, a time before this start, since the
    /// node's previous process may have sent alerts that it did not store.
    pub(crate) fn may_be_replaced(&self, since_ms: i64) -> bool {
        since_ms < 0 || self.is_cluster() && self.was_interrupted(since_ms)
    }
}
