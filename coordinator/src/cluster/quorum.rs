//! Decides which replicas count toward a quorum, and how long a request waits for enough of them.
//!
//! An open connection alone does not make a replica usable. Since its start, the replica must have
//! answered a heartbeat, which reports its clock and checks its data directory. It must also have
//! the same namespaces and rules as this node. This node itself counts only if its address in the
//! placement leads to this process.

use super::Cluster;
use super::layout::{Layout, Member, Side};
use super::retry_budget::RetryBudget;
use crate::CoordinatorError;
use crate::health::Reporter;
use crate::rpc::{Cause, HealthReport};
use m3_cluster::topology::{Acks, Verdict, WriteLevel};
use m3_dbnode::cluster_time::ClockReading;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, race};
use m3_metric::{ShardSet, Span};
use m3_peer::To;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// For this long after a node starts or a connection opens or closes, missing replicas are expected
/// to become usable soon.
const SETTLES_WITHIN: Duration = Duration::from_secs(2);
/// The pauses before the retries of a request, in milliseconds. They add up to [`SETTLES_WITHIN`].
const PAUSES_MS: [u64; 6] = [0, 20, 80, 300, 600, 1000];

/// Limits a core's retries, except those during a restart or a change of the placement.
pub(super) type Budget = RetryBudget<256, 10>;

const OTHER_SETTINGS: &str = "it has other namespaces or rules; see that all nodes reach etcd and \
    have free disk space";

/// The error when this node's clock disagrees with the clocks of most other nodes.
#[derive(Debug, thiserror::Error)]
#[error("the clock of node {node} is {seconds} s {side} most others: synchronize it (NTP)")]
pub struct WrongClock {
    node: Arc<str>,
    seconds: u64,
    side: &'static str,
}

/// This node has other namespaces or rules than the sender of a request.
#[derive(Debug, thiserror::Error)]
#[error("node {node}: {OTHER_SETTINGS}")]
pub(crate) struct OtherSettings {
    node: Arc<str>,
}

/// What the last heartbeat showed of another node.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    /// Which run of the node responded. The number changes with each restart.
    pub incarnation: u64,
    pub clock: ClockReading,
    /// Whether its namespaces or rules have differed from this node's for some time.
    pub has_other_settings: bool,
}

/// The retries of one request.
pub(crate) struct Retries<'a> {
    cluster: &'a Cluster,
    timeout: Duration,
    /// The epochs of the storage placement and the aggregator placement at the last attempt.
    epoch: [i64; 2],
    /// No retry begins after `until` while the placement stays the same, and none at all after
    /// `last`.
    until: Monotonic,
    last: Monotonic,
    done: usize,
    /// Whether a replica had another placement than this node. Whichever is behind will soon catch
    /// up, so retrying for longer is worthwhile.
    has_met_stale: bool,
}

impl<'a> Retries<'a> {
    /// The retries of a request with this `timeout`. Normally no retry begins after a quarter of
    /// the timeout. While the placement is changing, retries continue for up to three quarters.
    pub(crate) fn new(cluster: &'a Cluster, timeout: Duration) -> Self {
        cluster.retry_budget.note_request();
        let now = time::now();
        let epoch = cluster.epochs();
        let until = now.plus(timeout / 4);
        let last = now.plus(timeout / 4 * 3);
        Self { cluster, timeout, epoch, until, last, done: 0, has_met_stale: false }
    }

    /// Records why an attempt failed. After an outdated placement, retries go on for longer.
    pub(crate) fn note(&mut self, cause: Cause) {
        self.has_met_stale |= cause == Cause::StalePlacement;
    }

    /// Whether a placement has changed since the last attempt.
    fn is_outdated(&self) -> bool {
        self.epoch != self.cluster.epochs()
    }

    /// Takes a retry from the core's budget, and returns false if none is left. A request's first
    /// retry is free, since every write in progress needs one when a replica evicts series. Retries
    /// are also free while nodes restart or the placement changes.
    fn take_budget(&self) -> bool {
        let budget = &self.cluster.retry_budget;
        if self.done == 0 || self.cluster.is_settling() {
            return true;
        }
        if budget.is_spent() {
            return false;
        }

        budget.spend();
        true
    }

    /// Waits for the next retry. Returns whether there is one.
    pub(crate) async fn next(&mut self) -> bool {
        if !self.is_outdated() {
            let is_patient = self.has_met_stale || self.cluster.has_frozen();
            let left = if is_patient { self.last } else { self.until }.since(time::now());
            let pause_ms = PAUSES_MS.get(self.done).or(PAUSES_MS.last().filter(|_| is_patient));
            let Some(pause_ms) = pause_ms.filter(|_| !left.is_zero()) else { return false };
            if !is_patient && !self.take_budget() {
                return false;
            }
            self.done += 1;

            let pause = time::sleep(left.min(Duration::from_millis(*pause_ms)));
            race(self.cluster.changed.notified(), pause).await;
            if !self.is_outdated() {
                return true;
            }
        }

        let now = time::now();
        self.until = self.last.min(now.plus(self.timeout / 4));
        self.epoch = self.cluster.epochs();
        self.done = 0;
        now < self.last
    }
}

impl Cluster {
    /// Records another node's response to a heartbeat.
    pub fn set_heartbeat(&self, node: &Arc<str>, heartbeat: Heartbeat) {
        self.node.set_peer_clock(Arc::clone(node), heartbeat.clock);
        let before = self.heartbeats.borrow_mut().insert(Arc::clone(node), heartbeat);
        if before.is_none_or(|before| before.incarnation != heartbeat.incarnation) {
            self.last_start.set(time::now());
        }
    }

    /// What this node reports of itself in a heartbeat.
    #[must_use]
    pub fn health_report(&self) -> HealthReport {
        let mut unreached = Vec::new();
        for layout in self.layouts() {
            let down = layout.topology.instances().filter(|node| !self.is_up(node));
            unreached.extend(down.map(ToString::to_string));
        }

        HealthReport {
            unreached,
            write_latency: self.shared.health.own_writes.recent(time::now()),
            is_at_memory_limit: self.shared.storage.memory.is_nearly_full(),
            lacks_objects: self.shared.health.lacks_objects.load(Ordering::Relaxed),
        }
    }

    /// Records the health that a node reported in a heartbeat, where all cores can read it.
    pub fn set_health(&self, node: &Arc<str>, incarnation: u64, report: &HealthReport) {
        let from = Reporter { node, incarnation, is_own: self.is_me(node) };
        self.shared.health.set_report(&from, report, time::now());
    }

    /// Records this node's own health, and forgets the health of nodes that are down.
    pub fn refresh_health(&self) {
        self.shared.health.retain(|node| self.is_up(node));
        self.set_health(&self.me.id, self.me.incarnation, &self.health_report());
    }

    /// Whether the address that the placement has for this node leads to this process.
    #[must_use]
    pub fn owns_address(&self) -> bool {
        self.owns_address.load(Ordering::Relaxed)
    }

    /// Whether `node` is up, and for some time has had namespaces or rules that differ from this
    /// node's.
    #[must_use]
    pub fn has_other_settings(&self, node: &str) -> bool {
        let peer = self.links.peer(node).filter(|peer| peer.is_up && !self.is_me(node));
        let heartbeats = self.heartbeats.borrow();
        peer.zip(heartbeats.get(node)).is_some_and(|(peer, last)| {
            last.incarnation == peer.incarnation && last.has_other_settings
        })
    }

    /// Why this coordinator sends no writes and reads to the replica `node`; `None` if it is
    /// usable.
    pub(crate) fn why_unusable(&self, node: &str) -> Option<&'static str> {
        if self.is_me(node) {
            if self.has_wrong_role.get() {
                return Some("it runs with another role than its placement needs");
            }
            let elsewhere = "its address in the placement does not lead to this process";
            return (!self.owns_address()).then_some(elsewhere);
        }
        let Some(peer) = self.links.peer(node).filter(|peer| peer.is_up) else {
            return Some("the node is down");
        };

        match self.heartbeats.borrow().get(node).filter(|last| last.incarnation == peer.incarnation)
        {
            None => Some("the node has not responded to a heartbeat yet"),
            Some(last) => last.has_other_settings.then_some(OTHER_SETTINGS),
        }
    }

    /// The link for writes to another node.
    pub(crate) fn write_link<'a>(&self, node: &'a Member) -> To<'a> {
        To::core(&node.id, self.receiving_core(node.cores).0, node.incarnation)
    }

    /// The core of a peer with this many `cores` that receives this core's writes, and distributes
    /// them within the peer. The cores of this node are spread over those of the peer.
    pub fn receiving_core(&self, cores: u16) -> CoreId {
        CoreId(self.port.core().0 % cores)
    }

    pub(crate) fn is_usable(&self, node: &str) -> bool {
        self.why_unusable(node).is_none()
    }

    /// Whether replicas that are missing now may be usable in a moment: a connection or the
    /// placement has just changed, or a shard is frozen, which means that a move is about to end
    /// and neither the old nor the new node serves it.
    pub(crate) fn is_settling(&self) -> bool {
        let is_recent = |at: Monotonic| time::now().since(at) < SETTLES_WITHIN;
        let has_changed = |node: &str| self.links.peer(node).is_some_and(|of| is_recent(of.since));
        self.layouts().any(|layout| {
            layout.topology.has_frozen()
                || is_recent(self.placed_at.get())
                || layout.members.iter().any(|one| has_changed(&one.id))
        })
    }

    /// Counts the replicas that cannot be used as failed.
    pub(super) fn fail_unusable(&self, layout: &Layout, acks: &mut Acks) {
        for member in &layout.members {
            if let Some(why) = self.why_unusable(&member.id) {
                acks.fail(&member.id, why);
            }
        }
    }

    /// Fails unless enough replicas of every shard are usable for a write. That applies to the
    /// storage nodes, and also to the aggregator tier while current samples are sent there.
    pub fn check_write_quorum(&self) -> Result<(), CoordinatorError> {
        self.check_quorum_of(Side::Storage)?;
        if self.tier_routing().is_some_and(|tier| self.node.now_ns() < tier.tier_until_ns) {
            let of_tier = |why| CoordinatorError::Consistency(format!("aggregator tier: {why}"));
            self.check_quorum_of(Side::Tier).map_err(of_tier)?;
        }
        Ok(())
    }

    fn check_quorum_of(&self, side: Side) -> Result<(), CoordinatorError> {
        let layout = self.placed_layout_of(side)?;
        let shards = ShardSet::all(layout.topology.shard_count());
        let level = match self.write_level(&layout) {
            // At the end of a move, a shard briefly lacks one replica (it is frozen). Even at level
            // `none`, it then needs another replica to send to.
            WriteLevel::None if layout.topology.has_frozen() => WriteLevel::One,
            level => level,
        };
        let mut acks = Acks::new(&layout.topology, level, shards);
        self.fail_unusable(&layout, &mut acks);
        match acks.verdict() {
            Verdict::Failed(text) => Err(CoordinatorError::Consistency(text)),
            Verdict::Met | Verdict::Waiting => Ok(()),
        }
    }

    /// Fails unless enough replicas of every shard are usable for a write, among the storage nodes
    /// or the aggregator tier as `side` says. Before failing, it waits if nodes have just started
    /// or reconnected, or if a shard briefly lacks a replica at the end of a move.
    pub(crate) async fn wait_for_write_quorum(&self, side: Side) -> Result<(), CoordinatorError> {
        let are_all_usable = !self.has_frozen()
            && self.layout_of(side).is_some_and(|all| {
                // The nodes of a new aggregator tier appear in `members` only once they serve
                // requests, so check that none is missing.
                (side == Side::Storage || all.members.len() == all.topology.instances().count())
                    && all.members.iter().all(|one| self.is_usable(&one.id))
            });

        let mut retries = Retries::new(self, self.levels.get().write_timeout);
        loop {
            let quorum = if are_all_usable { Ok(()) } else { self.check_quorum_of(side) };
            if quorum.is_ok() || !self.is_settling() || !retries.next().await {
                return quorum;
            }
        }
    }

    /// Whether enough replicas of every shard are usable for a read.
    pub fn check_read_quorum(&self) -> Result<(), CoordinatorError> {
        let layout = self.placed_layout_of(Side::Storage)?;
        self.plan(&layout, self.levels.get().read, &BTreeSet::new(), Default::default()).map(drop)
    }

    /// Whether this node's clock agrees with most others.
    pub fn check_clock(&self) -> Result<(), WrongClock> {
        let Some(Span(ahead_ns)) = self.node.cluster_time().own_error() else { return Ok(()) };
        let node = Arc::clone(&self.me.id);
        let seconds = ahead_ns.unsigned_abs() / 1_000_000_000;
        let side = if ahead_ns > 0 { "ahead of" } else { "behind" };
        Err(WrongClock { node, seconds, side })
    }

    /// The digest of this core's namespaces and rules, as requests carry it.
    pub(crate) fn settings(&self) -> Option<u32> {
        Some(self.node.catalog().settings_digest)
    }

    /// Rejects a request whose sender has other namespaces, downsampling rules or retention rules,
    /// as the digest `theirs` shows. By its own settings, this replica might drop samples that the
    /// sender believes to be stored, or leave them out of query results.
    pub(crate) fn check_settings(&self, theirs: Option<u32>) -> Result<(), OtherSettings> {
        let is_same = theirs == self.settings();
        is_same.then_some(()).ok_or_else(|| OtherSettings { node: Arc::clone(&self.me.id) })
    }
}
