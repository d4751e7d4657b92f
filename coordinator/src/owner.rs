//! Chooses the node that does some work for the whole cluster: its *owner*.
//!
//! The owner is the candidate with the highest hash of node and work. That takes no request and no
//! etcd, and when a node comes or goes, only its own work moves. Nodes that see different
//! candidates may both own the same work for a while, so it must be harmless if it runs twice.
//!
//! Invariant: the hash function never changes, since nodes of two releases must agree on the owner.

use crate::cluster::Cluster;
use crate::cluster::layout::Side;
use std::cmp::Reverse;
use std::sync::Arc;
use twox_hash::XxHash64;

/// Something that one node does for all.
#[derive(Clone, Copy, Debug)]
pub enum Work<'a> {
    /// A background job, or the limits of a tenant.
    Named(&'a str),
    /// The rule group with this hash.
    RuleGroup(u64),
    /// The scrape target with this id.
    Target(u64),
    /// The check of a change of retention, which the node with the least id does.
    RetentionCheck,
}

impl Work<'_> {
    /// The priority of `node` for this cluster-wide work: the node with the highest rank does it.
    /// Never zero.
    pub(crate) fn rank(self, node: &str) -> u64 {
        let node = node.as_bytes();
        let hash = match self {
            Self::Named(name) => XxHash64::oneshot(XxHash64::oneshot(0, node), name.as_bytes()),
            Self::RuleGroup(hash) | Self::Target(hash) => XxHash64::oneshot(hash, node),
            Self::RetentionCheck => 0,
        };
        hash.max(1)
    }

    #[must_use]
    pub fn owner_among(self, candidates: &[Arc<str>]) -> Option<&Arc<str>> {
        candidates.iter().max_by_key(|node| (self.rank(node), Reverse(*node)))
    }

    /// Whether `node` rather than `other` would be chosen to do this cluster-wide work.
    #[must_use]
    pub fn prefers(self, node: &Arc<str>, other: &Arc<str>) -> bool {
        (self.rank(node), Reverse(node)) > (self.rank(other), Reverse(other))
    }

    /// Whether this node is the one that does this cluster-wide work, among the storage nodes that
    /// are up.
    #[must_use]
    pub fn is_owned_in(self, cluster: &Cluster) -> bool {
        let Some(layout) = cluster.layout_of(Side::Storage) else { return false };
        let up = layout.topology.storing().filter(|node| cluster.is_up(node));
        self.owner_among(&Vec::from_iter(up.cloned())).is_some_and(|node| cluster.is_me(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_work_of_a_lost_node_moves() {
        let nodes = ["c", "a", "b"].map(Arc::from);
        let mut moved = 0;
        for number in 0..300 {
            for work in [Work::Named(&number.to_string()), Work::RuleGroup(number)] {
                let before = work.owner_among(&nodes);
                let has_moved = before != work.owner_among(&nodes[1..]);
                assert_eq!(has_moved, before == nodes.first());
                moved += usize::from(has_moved);
            }
        }

        assert!((150..250).contains(&moved), "{moved} of 600");
        assert_eq!(Work::RetentionCheck.owner_among(&nodes), Some(&nodes[1]));
    }
}
