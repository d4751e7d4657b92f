//! What a node knows of replicas that are up but impaired, itself included (decision 0064).
//!
//! Nodes report in their heartbeats which peers they do not reach, how long their writes take,
//! whether memory is full, and whether they lack objects. A coordinator adds what its reads show: a
//! replica that lost a hedge, or cannot read its disk or the bucket. All cores share the result,
//! and read it without a lock.
//!
//! Invariant: health only changes which replicas a read prefers. An impaired replica is still read
//! if the quorum needs it.

#[cfg(test)]
mod tests;
mod write_latency;

use crate::rpc::HealthReport;
use arc_swap::ArcSwap;
use m3_cluster::topology::Penalty;
use m3_io::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use write_latency::PeakLatency;
pub(crate) use write_latency::WriteLatency;

/// A node's writes count as slow if they take more than this many times the recent peak latency of
/// the other nodes, and also more than [`SLOW_WRITE_MIN`].
const SLOW_WRITE_FACTOR: u32 = 5;
const SLOW_WRITE_MIN: Duration = Duration::from_millis(50);
/// The status names a node once its writes have been slow for this long. By then the others have
/// reported whether theirs were slow too.
const SLOW_WRITES_NAMED_AFTER: Duration = Duration::from_secs(5);

/// How long reads avoid a replica after a hedged read found other replicas to be faster.
const AVOIDED_MIN: Duration = Duration::from_secs(2);
/// If a replica is late again soon after it was avoided, it is avoided this many times as long.
const AVOIDED_FACTOR: u32 = 4;
/// The longest time for which a replica is avoided. A replica that returns an error gets this time
/// at once. The status names only replicas that are avoided for this long.
const AVOIDED_MAX: Duration = Duration::from_secs(30);

/// The penalty for choosing a primary that some node cannot reach. Such a primary lacks that node's
/// latest writes, and has to merge samples from other replicas. A read's plan prefers low
/// penalties.
const MISSES_WRITES: u32 = 1;
// An impaired node gets a lower penalty as a second replica than as the primary, because a second
// replica mostly just lists its journal.
const IMPAIRED_SECOND: u32 = 2;
const IMPAIRED_PRIMARY: u32 = 4;
/// The penalty for a second replica that cannot reach its primary, which it must call in a search.
const NO_LINK_BACK: u32 = 8;
const NO_LINK: u32 = 1000;

/// Why a read has found that a replica should be avoided.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadFault {
    #[error("it responds much later than other replicas")]
    Late,
    /// The text of the replica's error.
    #[error("{0}")]
    Failed(String),
}

#[derive(Clone, Debug)]
struct Avoidance {
    fault: ReadFault,
    since: Monotonic,
    span: Duration,
}

impl Avoidance {
    fn is_in_force(&self, now: Monotonic) -> bool {
        now.since(self.since) < self.span
    }

    /// Whether reads still avoid the node, or stopped only recently: after an avoidance of 10 s,
    /// for another 10 s. A new fault in that time counts as a repetition.
    fn is_recent(&self, now: Monotonic) -> bool {
        now.since(self.since) < 2 * self.span
    }
}

#[derive(Clone, Debug, Default)]
struct NodeHealth {
    incarnation: Option<u64>,
    report: HealthReport,
    /// Whether this entry describes the local node.
    is_own: bool,
    write_peak: PeakLatency,
    slow_writes_since: Option<Monotonic>,
    /// Whether the node lacks a connection to or from some other running node.
    is_unreached: bool,
    avoidance: Option<Avoidance>,
}

impl NodeHealth {
    fn is_impaired(&self, now: Monotonic) -> bool {
        self.slow_writes_since.is_some()
            || self.report.is_at_memory_limit
            || self.report.lacks_objects
            || self.avoidance.as_ref().is_some_and(|avoidance| avoidance.is_in_force(now))
    }

    fn problem(&self, now: Monotonic) -> Option<String> {
        let has_lasted = |since| now.since(since) >= SLOW_WRITES_NAMED_AFTER;
        if let Some(latency) = self.report.write_latency
            && self.slow_writes_since.is_some_and(has_lasted)
        {
            return Some(format!(
                "its writes take {} ms, far longer than on other nodes; check for a slow disk",
                latency.as_millis()
            ));
        }
        if self.report.is_at_memory_limit {
            return Some("it is at its memory.limit".to_owned());
        }
        if self.report.lacks_objects {
            return Some("it lacks objects of the bucket; see m3ring bucket status".to_owned());
        }

        let avoidance = self.avoidance.as_ref().filter(|avoidance| avoidance.is_in_force(now))?;
        (avoidance.span == AVOIDED_MAX).then(|| avoidance.fault.to_string())
    }
}

/// The node that a [`HealthReport`] is from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reporter<'a> {
    pub node: &'a Arc<str>,
    pub incarnation: u64,
    /// Whether it is this node.
    pub is_own: bool,
}

type Nodes = BTreeMap<Arc<str>, NodeHealth>;

/// The health of all nodes, as this one sees it.
#[derive(Debug, Default)]
pub struct Health {
    nodes: ArcSwap<Nodes>,
    pub(crate) own_writes: WriteLatency,
    /// For this node's [`HealthReport::lacks_objects`].
    pub(crate) lacks_objects: AtomicBool,
}

impl Health {
    /// Records a node's health report. If the node has restarted, reads stop avoiding it.
    pub(crate) fn set_report(&self, from: &Reporter<'_>, report: &HealthReport, now: Monotonic) {
        let Reporter { node, incarnation, is_own } = *from;
        self.change(|nodes| {
            let health = nodes.entry(Arc::clone(node)).or_default();
            if health.incarnation.replace(incarnation).is_some_and(|was| was != incarnation) {
                health.avoidance = None;
            }
            health.is_own = is_own;
            health.report.clone_from(report);
            health.write_peak.note(report.write_latency, now);
            compare_writes(nodes, now);
        });
    }

    /// Forgets the nodes that are down or have left the cluster.
    pub(crate) fn retain(&self, is_up: impl Fn(&str) -> bool) {
        if !self.nodes.load().keys().all(|node| is_up(node)) {
            self.change(|nodes| nodes.retain(|node, _| is_up(node)));
        }
    }

    /// Notes that `node` has no link to `peer`, until its next report.
    pub(crate) fn note_unreached(&self, node: &Arc<str>, peer: &str) {
        if !lacks_link(&self.nodes.load(), node, peer) {
            self.change(|nodes| {
                nodes.entry(Arc::clone(node)).or_default().report.unreached.push(peer.to_owned());
            });
        }
    }

    /// Has reads avoid a replica for a while.
    pub(crate) fn avoid(&self, node: &Arc<str>, fault: &ReadFault, now: Monotonic) {
        self.change(|nodes| {
            let avoidance = &mut nodes.entry(Arc::clone(node)).or_default().avoidance;
            let span = match (fault, &*avoidance) {
                (ReadFault::Failed(_), _) => AVOIDED_MAX,
                // Reads that were already running at the first fault do not extend the time.
                (_, Some(last)) if last.is_in_force(now) => return,
                (_, Some(last)) if last.is_recent(now) => {
                    AVOIDED_MAX.min(last.span * AVOIDED_FACTOR)
                }
                _ => AVOIDED_MIN,
            };
            *avoidance = Some(Avoidance { fault: fault.clone(), since: now, span });
        });
    }

    pub(crate) fn has_slow_writes(&self, node: &str) -> bool {
        self.nodes.load().get(node).is_some_and(|health| health.slow_writes_since.is_some())
    }

    pub(crate) fn is_at_memory_limit(&self, node: &str) -> bool {
        self.nodes.load().get(node).is_some_and(|health| health.report.is_at_memory_limit)
    }

    /// Calls `plan` with a function that gives the penalty for reading from a replica, which is
    /// higher the less healthy the replica is. Passes `None` instead if all nodes are healthy.
    pub(crate) fn with_penalty<T>(
        &self,
        now: Monotonic,
        plan: impl FnOnce(Option<Penalty<'_>>) -> T,
    ) -> T {
        let nodes = self.nodes.load();
        let penalty = |primary: &str, replica: &str| {
            let Some(health) = nodes.get(replica) else { return 0 };
            let impaired = u32::from(health.is_impaired(now));
            if primary == replica {
                return IMPAIRED_PRIMARY * impaired
                    + MISSES_WRITES * u32::from(health.is_unreached);
            }

            IMPAIRED_SECOND * impaired
                + NO_LINK * u32::from(lacks_link(&nodes, primary, replica))
                + NO_LINK_BACK * u32::from(lacks_link(&nodes, replica, primary))
        };

        let is_healthy = |of: &NodeHealth| !of.is_impaired(now) && !of.is_unreached;
        plan(if nodes.values().all(is_healthy) { None } else { Some(&penalty) })
    }

    /// The nodes that reads avoid for more than a moment, each with the reason.
    #[must_use]
    pub fn problems(&self, now: Monotonic) -> BTreeMap<String, String> {
        let nodes = self.nodes.load();
        nodes.iter().filter_map(|(node, of)| Some((node.to_string(), of.problem(now)?))).collect()
    }

    fn change(&self, change: impl Fn(&mut Nodes)) {
        self.nodes.rcu(|nodes| {
            let mut nodes = Nodes::clone(nodes);
            change(&mut nodes);
            mark_unreached(&mut nodes);
            nodes
        });
    }
}

fn lacks_link(nodes: &Nodes, from: &str, to: &str) -> bool {
    nodes.get(from).is_some_and(|health| health.report.unreached.iter().any(|peer| peer == to))
}

/// Sets `is_unreached` for both nodes of each missing connection. Connections to a node that nobody
/// reaches are ignored: that node is simply down.
fn mark_unreached(nodes: &mut Nodes) {
    let mut ends = BTreeSet::new();
    for (node, health) in &*nodes {
        for peer in &health.report.unreached {
            if !nodes.keys().all(|other| lacks_link(nodes, other, peer)) {
                ends.extend([node.to_string(), peer.clone()]);
            }
        }
    }

    for (node, health) in nodes {
        health.is_unreached = ends.contains(&**node);
    }
}

/// Marks the nodes whose writes take far longer than those of most others, and than this node's.
///
/// Reports are from different moments, and a shared disk is slow for each node in turn. So a node's
/// latest report is compared with the recent peaks of the others.
fn compare_writes(nodes: &mut Nodes, now: Monotonic) {
    let peak_of = |(node, health): (&Arc<str>, &NodeHealth)| {
        Some((health.write_peak.highest()?, Arc::clone(node)))
    };
    let mut peaks = Vec::from_iter(nodes.iter().filter_map(peak_of));
    peaks.sort_unstable();
    let own_peak = nodes.values().find(|of| of.is_own).and_then(|own| own.write_peak.highest());

    for (node, health) in nodes {
        let mut others = peaks.iter().filter(|(_, other)| other != node).map(|(peak, _)| *peak);
        let median = others.nth(peaks.len().saturating_sub(1) / 2);
        let usual = median.max(own_peak.filter(|_| !health.is_own));
        let is_slow = health.report.write_latency.zip(usual).is_some_and(|(latency, usual)| {
            latency > usual.saturating_mul(SLOW_WRITE_FACTOR).max(SLOW_WRITE_MIN)
        });
        health.slow_writes_since = is_slow.then(|| health.slow_writes_since.unwrap_or(now));
    }
}
