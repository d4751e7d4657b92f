//! The status of all nodes for one resolution, and what follows from it: which node leads, from
//! which window on, and which nodes may be read.
//!
//! This is not an election, and needs no etcd. If two nodes compute the same window, it gets the
//! value of the one that began later.

use crate::rpc::{Candidate, WindowStatus};
use m3_dbnode::downsample::Progress;
use m3_metric::Span;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node that closes windows so much later than another one, and one window, is left out.
const SLOW_NS: i64 = 60 * 1_000_000_000;

impl WindowStatus {
    pub(crate) const fn new(progress: Progress) -> Self {
        let (closed_ns, due_ns) = (i64::MIN, i64::MIN);
        Self { closed_ns, due_ns, progress, rules: 0, failures: 0, is_busy: false, best: None }
    }

    /// Whether the node knows without a poll that no window is due.
    pub(crate) fn is_settled(&self, now_ns: i64) -> bool {
        self.progress.is_made && (self.due_ns..=now_ns).contains(&self.progress.until_ns)
    }
}

/// The responses of the nodes.
pub(crate) struct Poll {
    pub me: Arc<str>,
    pub resolution: Span,
    pub now_ns: i64,
    /// Includes this node.
    pub nodes: BTreeMap<Arc<str>, WindowStatus>,
}

impl Poll {
    pub(crate) fn own(&self) -> &WindowStatus {
        &self.nodes[&self.me]
    }

    /// How far windows are computed. Until one is, they begin where the first node heard of them:
    /// one that was down then must not make the cluster skip any.
    pub(crate) fn progress(&self) -> Progress {
        let all = self.nodes.values().map(|node| node.progress);
        // Clocks that were ahead may have passed windows that are yet to come.
        let all = all.filter(|progress| progress.until_ns <= self.now_ns);
        let computed =
            all.clone().filter(|progress| progress.is_made).max_by_key(|one| one.until_ns);
        let known = computed.or_else(|| all.min_by_key(|one| one.until_ns));
        known.unwrap_or(Progress { until_ns: self.own().due_ns, is_made: false })
    }

    /// The best leader among the nodes that have responded.
    pub(crate) fn best(&self) -> Candidate {
        let closed_ns = self.own().closed_ns.saturating_sub(self.resolution.0 + SLOW_NS);
        let on_time = self.nodes.iter().filter(|(_, node)| node.closed_ns >= closed_ns);
        let all =
            on_time.map(|(id, one)| Candidate { failures: one.failures, node: id.to_string() });
        all.min().expect("this node is among them")
    }

    /// The leader. It may be a node that only others reach.
    pub(crate) fn leader(&self) -> String {
        let heard_of = self.others().filter_map(|node| node.best.clone());
        let unreached = heard_of.filter(|best| !self.nodes.contains_key(&*best.node));
        unreached.fold(self.best(), Candidate::min).node
    }

    /// Whether this node is the leader, and the one before it has finished.
    pub(crate) fn may_lead(&self) -> bool {
        self.leader() == *self.me && self.others().all(|node| !node.is_busy)
    }

    /// Whether a node may be read for the windows until `until_ns`.
    pub(crate) fn may_read(&self, node: &str, until_ns: i64) -> bool {
        let is_fit =
            |node: &WindowStatus| node.closed_ns >= until_ns && node.rules == self.own().rules;
        self.nodes.get(node).is_some_and(is_fit)
    }

    fn others(&self) -> impl Iterator<Item = &WindowStatus> {
        self.nodes.iter().filter(|(id, _)| **id != self.me).map(|(_, node)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 10 * SLOW_NS;

    fn at(until_ns: i64, is_made: bool) -> WindowStatus {
        WindowStatus {
            closed_ns: NOW,
            due_ns: NOW,
            ..WindowStatus::new(Progress { until_ns, is_made })
        }
    }

    fn well() -> WindowStatus {
        at(0, true)
    }

    /// The poll of node b.
    fn poll(a: Option<WindowStatus>, b: WindowStatus, c: WindowStatus) -> Poll {
        let nodes =
            a.map(|a| ("a".into(), a)).into_iter().chain([("b".into(), b), ("c".into(), c)]);
        Poll { me: "b".into(), resolution: Span(1), now_ns: NOW, nodes: nodes.collect() }
    }

    #[test]
    fn no_window_is_skipped_for_a_node_that_is_new_or_was_ahead() {
        let until = |a, b, c| poll(Some(a), b, c).progress().until_ns;
        assert_eq!(until(at(5, true), at(7, true), at(9, false)), 7);
        assert_eq!(until(at(5, false), at(7, false), at(9, false)), 5);
        assert_eq!(until(at(NOW + 1, true), at(7, true), at(6, true)), 7);
    }

    #[test]
    fn the_next_node_takes_over_from_one_that_is_down_failing_or_slow() {
        let takes_over = |a| poll(a, well(), well()).may_lead();
        assert!(!takes_over(Some(well())));
        assert!(takes_over(None));
        assert!(takes_over(Some(WindowStatus { failures: 1, ..well() })));
        assert!(takes_over(Some(WindowStatus { closed_ns: 0, ..well() })));
        assert!(!takes_over(Some(WindowStatus { failures: 1, is_busy: true, ..well() })));
        // Only the link between a and b is cut.
        let best = Some(Candidate { failures: 0, node: "a".to_owned() });
        assert_eq!(poll(None, well(), WindowStatus { best, ..well() }).leader(), "a");
    }

    #[test]
    fn a_node_is_read_when_it_has_closed_the_window_and_has_the_same_rules() {
        let (a, c) = (WindowStatus { closed_ns: 8, ..well() }, WindowStatus { rules: 1, ..well() });
        let poll = poll(Some(a), well(), c);
        let read = |until_ns| ["a", "b", "c", "d"].map(|node| poll.may_read(node, until_ns));
        assert_eq!((read(8), read(9)), ([true, true, false, false], [false, true, false, false]));
    }
}
