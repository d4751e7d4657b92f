//! Where the nodes stand with the windows of one resolution, and what follows from it: who makes
//! them, from which one on, and who may be read.
//!
//! This is no election, and needs no etcd. If two nodes make the same window, it gets the value of
//! the one that began later.

use crate::message::windows::{Candidate, Standing};
use m3_dbnode::downsample::Progress;
use m3_metric::Span;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node that closes windows so much later than another one, and one window, is left out.
const SLOW_NS: i64 = 60 * 1_000_000_000;

impl Standing {
    pub(super) const fn new(progress: Progress) -> Self {
        let (closed_ns, due_ns) = (i64::MIN, i64::MIN);
        Self { closed_ns, due_ns, progress, rules: 0, failures: 0, is_busy: false, best: None }
    }

    /// Whether the node knows without asking that no window is due.
    pub(super) fn is_settled(&self, now_ns: i64) -> bool {
        self.progress.is_made && (self.due_ns..=now_ns).contains(&self.progress.until_ns)
    }
}

/// What the nodes have answered.
pub(super) struct Poll {
    pub me: Arc<str>,
    pub resolution: Span,
    pub now_ns: i64,
    /// This one is among them.
    pub nodes: BTreeMap<Arc<str>, Standing>,
}

impl Poll {
    pub(super) fn own(&self) -> &Standing {
        &self.nodes[&self.me]
    }

    /// How far windows are made. Until one is, they begin where the first node heard of them: one
    /// that was away then must not make the cluster skip any.
    pub(super) fn progress(&self) -> Progress {
        let all = self.nodes.values().map(|node| node.progress);
        // Clocks that were ahead may have passed windows that are yet to come.
        let all = all.filter(|progress| progress.until_ns <= self.now_ns);
        let made = all.clone().filter(|progress| progress.is_made).max_by_key(|one| one.until_ns);
        let known = made.or_else(|| all.min_by_key(|one| one.until_ns));
        known.unwrap_or(Progress { until_ns: self.own().due_ns, is_made: false })
    }

    /// The best maker among those that have answered.
    pub(super) fn best(&self) -> Candidate {
        let closed_ns = self.own().closed_ns.saturating_sub(self.resolution.0 + SLOW_NS);
        let punctual = self.nodes.iter().filter(|(_, node)| node.closed_ns >= closed_ns);
        let all =
            punctual.map(|(id, one)| Candidate { failures: one.failures, node: id.to_string() });
        all.min().expect("this node is among them")
    }

    /// Who makes windows. That may be a node that only others reach.
    pub(super) fn maker(&self) -> String {
        let heard_of = self.others().filter_map(|node| node.best.clone());
        let unreached = heard_of.filter(|best| !self.nodes.contains_key(&*best.node));
        unreached.fold(self.best(), Candidate::min).node
    }

    /// Whether this node is the maker, and the one before it has finished.
    pub(super) fn may_make(&self) -> bool {
        self.maker() == *self.me && self.others().all(|node| !node.is_busy)
    }

    /// Whether a node may be read for the windows until `until_ns`.
    pub(super) fn may_read(&self, node: &str, until_ns: i64) -> bool {
        let is_fit = |node: &Standing| node.closed_ns >= until_ns && node.rules == self.own().rules;
        self.nodes.get(node).is_some_and(is_fit)
    }

    fn others(&self) -> impl Iterator<Item = &Standing> {
        self.nodes.iter().filter(|(id, _)| **id != self.me).map(|(_, node)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 10 * SLOW_NS;

    fn at(until_ns: i64, is_made: bool) -> Standing {
        Standing { closed_ns: NOW, due_ns: NOW, ..Standing::new(Progress { until_ns, is_made }) }
    }

    fn well() -> Standing {
        at(0, true)
    }

    /// What b has heard.
    fn poll(a: Option<Standing>, b: Standing, c: Standing) -> Poll {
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
    fn the_next_node_takes_over_from_one_that_is_away_failing_or_slow() {
        let takes_over = |a| poll(a, well(), well()).may_make();
        assert!(!takes_over(Some(well())));
        assert!(takes_over(None));
        assert!(takes_over(Some(Standing { failures: 1, ..well() })));
        assert!(takes_over(Some(Standing { closed_ns: 0, ..well() })));
        assert!(!takes_over(Some(Standing { failures: 1, is_busy: true, ..well() })));
        // Only the link between a and b is cut.
        let best = Some(Candidate { failures: 0, node: "a".to_owned() });
        assert_eq!(poll(None, well(), Standing { best, ..well() }).maker(), "a");
    }

    #[test]
    fn a_node_is_read_when_it_has_closed_the_window_and_has_the_same_rules() {
        let (a, c) = (Standing { closed_ns: 8, ..well() }, Standing { rules: 1, ..well() });
        let poll = poll(Some(a), well(), c);
        let read = |until_ns| ["a", "b", "c", "d"].map(|node| poll.may_read(node, until_ns));
        assert_eq!((read(8), read(9)), ([true, true, false, false], [false, true, false, false]));
    }
}
