//! Downsampling in a cluster's status: the leaders, and how far windows are computed.
//!
//! Leaders follow from the ranks that the nodes report, as they do for the nodes themselves. So the
//! status names the node that does the work, also while etcd is down or still has another one.

use super::{NodeStatus, Role, Status, topology_of};
use crate::ClusterView;
use m3_cluster::topology::Topology;
use m3_coordinator::jobs::{ResolutionStats, WindowStats};
use m3_metric::Timestamp;
use m3_metric::btree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Windows that are behind by more seconds, and one window, are a problem.
const BEHIND_S_MAX: f64 = 60.0;

/// Which nodes downsample, and how far they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Downsampling {
    pub side: Side,
    /// The node that has windows computed and combines rollups; `None` if all are down.
    pub leader: Option<String>,
    /// The finest first.
    pub resolutions: Vec<ResolutionStatus>,
    /// Ascending; empty without a tier.
    pub shard_sets: Vec<ShardSetStatus>,
}

/// The nodes that downsample the samples which arrive now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    #[default]
    Storage,
    Tier,
}

/// How far the windows of one resolution are computed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResolutionStatus {
    pub resolution: String,
    pub resolution_seconds: f64,
    /// The end of the last window that is stored, in Unix seconds; `None` before the first.
    pub flushed_until: Option<f64>,
    /// The time span of the windows that are due and not computed.
    pub behind_seconds: f64,
}

/// Aggregators that have the same shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ShardSetStatus {
    pub id: u32,
    pub members: Vec<String>,
    /// `None` if all members are down.
    pub leader: Option<String>,
    /// The set's latest flush time in etcd, in Unix seconds.
    pub flushed_until: Option<f64>,
}

/// A node's part in downsampling.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DownsamplingReport {
    /// The node with the lowest rank leads, and of several that with the lowest id.
    pub rank: u32,
    pub resolutions: Vec<ResolutionStatus>,
    /// The latest flush time of the node's election in etcd, in Unix seconds.
    pub flushed_until: Option<f64>,
}

fn seconds(ns: i64) -> f64 {
    Timestamp(ns).to_ms() as f64 / 1e3
}

impl DownsamplingReport {
    /// Builds one node's report on its downsampling. `flushed_ns` is the time up to which
    /// downsampled values are stored, as last recorded in etcd.
    #[must_use]
    pub fn new(windows: &WindowStats, flushed_ns: Option<i64>) -> Self {
        let status = |one: &ResolutionStats| ResolutionStatus {
            resolution: one.resolution.to_string(),
            resolution_seconds: seconds(one.resolution.0),
            flushed_until: one.flushed_ns.map(seconds),
            behind_seconds: seconds(one.behind.0),
        };
        let resolutions = windows.resolutions.iter().map(status).collect();
        Self { rank: windows.rank, resolutions, flushed_until: flushed_ns.map(seconds) }
    }
}

impl Downsampling {
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let is_late =
            |one: &&ResolutionStatus| one.behind_seconds > one.resolution_seconds + BEHIND_S_MAX;
        self.resolutions.iter().filter(is_late).map(|one| {
            format!(
                "downsampling to {} is {:.0} s behind: see the log of node {}",
                one.resolution,
                one.behind_seconds,
                self.leader.as_deref().unwrap_or_default()
            )
        })
    }
}

impl Status {
    pub(super) fn find_downsampling(&self, view: &ClusterView, now_ns: i64) -> Downsampling {
        let is_tiers_turn = view.switch.is_some_and(|of| of.to_tier == (now_ns >= of.at_ns));
        let (side, role) = match view.tier.is_some() && is_tiers_turn {
            true => (Side::Tier, Role::Aggregator),
            false => (Side::Storage, Role::Storage),
        };
        let is_on_side = |node: &NodeStatus| node.role == role;
        let reports = self.reports(view, is_on_side);
        let mut resolutions: Vec<_> =
            reports.flat_map(|(_, of)| &of.resolutions).cloned().collect();

        // Every node reports how far each resolution is downsampled. The most advanced report of a
        // resolution is sorted first, so that `dedup_by` keeps it.
        resolutions.sort_by(|a, b| {
            let [of_a, of_b] = [a, b].map(|one| one.flushed_until.unwrap_or(f64::MIN));
            a.resolution_seconds.total_cmp(&b.resolution_seconds).then(of_b.total_cmp(&of_a))
        });
        resolutions.dedup_by(|a, b| a.resolution == b.resolution);

        let shard_set = |id: u32| {
            let is_member = |node: &NodeStatus| node.shard_set == Some(id);
            let members = self.nodes.iter().filter(|node| is_member(node));
            let times = self.reports(view, is_member).filter_map(|(_, of)| of.flushed_until);
            ShardSetStatus {
                id,
                members: members.map(|node| node.id.clone()).collect(),
                leader: self.leader(view, is_member).map(str::to_owned),
                flushed_until: times.max_by(f64::total_cmp),
            }
        };

        let ids: BTreeSet<u32> = btree::set(view.shard_sets.values().copied());
        Downsampling {
            side,
            leader: self.leader(view, is_on_side).map(str::to_owned),
            resolutions,
            shard_sets: ids.into_iter().map(shard_set).collect(),
        }
    }

    /// Whether node `id` is the leader for downsampling: among the aggregators of its shard set,
    /// or, if it is a storage node, among all storage nodes.
    #[must_use]
    pub fn leads(&self, view: &ClusterView, id: &str) -> bool {
        let shard_set = view.shard_sets.get(id).copied();
        self.leader(view, |node| node.shard_set == shard_set) == Some(id)
    }

    fn leader(&self, view: &ClusterView, is_meant: impl Fn(&NodeStatus) -> bool) -> Option<&str> {
        self.reports(view, is_meant).min_by_key(|(id, of)| (of.rank, *id)).map(|(id, _)| id)
    }

    /// The downsampling reports of the nodes that `is_meant` selects, with their ids. Nodes that do
    /// not respond or have no shards are left out.
    fn reports(
        &self,
        view: &ClusterView,
        is_meant: impl Fn(&NodeStatus) -> bool,
    ) -> impl Iterator<Item = (&str, &DownsamplingReport)> {
        let has_shards =
            |id: &str| topology_of(view, id).is_some_and(|of| !of.held_by(id).is_empty());
        let nodes = self.nodes.iter().filter(move |node| is_meant(node) && has_shards(&node.id));
        nodes.filter_map(|node| Some((&*node.id, &node.report.as_ref()?.downsampling)))
    }

    /// A problem message if some shards of the aggregator tier accept no samples, because too few
    /// of their replicas are up. Of two replicas one is enough; of more, a majority is needed.
    pub(super) fn tier_problem(&self, tier: &Topology) -> Option<String> {
        let is_unavailable = |shard: &u32| {
            let owners = tier.holders(*shard).count();
            let up = tier.holders(*shard).filter(|one| self.is_up(&one.instance)).count();
            up == 0 || (owners > 2 && up <= owners / 2)
        };
        let count = (0..tier.shard_count()).filter(is_unavailable).count();
        (count > 0).then(|| {
            format!(
                "{count} shards of the aggregator tier have too few replicas, so writes that are \
                 aggregated fail and all windows wait: start a member of their shard set, or if \
                 they are lost, run m3ring placement delete --force --service m3aggregator"
            )
        })
    }
}
