//! The status of a cluster: the response of `/api/v1/status/cluster`, and the problems in it.

mod downsampling;
mod moves;

pub use super::progress::Phase;
pub use downsampling::{Downsampling, DownsamplingReport, ResolutionStatus, Side};
pub use moves::MoveReport;

use super::progress::Progress;
use super::sites::Sites;
use super::{ClusterView, loss_problem};
use crate::problems::{self, Problem, Topic};
use m3_cluster::Service;
use m3_cluster::placement::ShardState;
use m3_cluster::topology::Topology;
use m3_coordinator::rpc::RpcError;
use m3_metric::btree;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Clocks that differ by more seconds are a problem: they decide which of two values is the later.
pub const CLOCK_OFFSET_S_MAX: f64 = 1.0;
/// A replica that is behind another one by more seconds, although both are up, is a problem.
const BEHIND_S_MAX: f64 = 60.0;
/// A disk with less space counts as full.
const DISK_FREE_BYTES_MIN: u64 = 1 << 20;

/// The status of a cluster, as one node sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The cluster's id.
    pub id: String,
    /// The node that served the request.
    pub seen_by: String,
    #[serde(default)]
    pub placement: PlacementStatus,
    #[serde(default)]
    pub replication_factor: u32,
    #[serde(default)]
    pub etcd: EtcdStatus,
    pub shards: Coverage,
    /// The storage nodes and the aggregators, in the order of their ids.
    pub nodes: Vec<NodeStatus>,
    /// The instances that receive shards, in the order of their ids.
    #[serde(default)]
    pub moves: Vec<MoveReport>,
    #[serde(default)]
    pub downsampling: Downsampling,
    /// What needs attention, the worst first.
    pub problems: Vec<String>,
}

/// The placement of the node that served the request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PlacementStatus {
    /// A string, because JavaScript's numbers cannot hold it.
    pub epoch: String,
}

/// etcd, as the node that served the request sees it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct EtcdStatus {
    pub reachable: bool,
}

/// The shards by how many of their replicas can be read.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Coverage {
    pub all: u32,
    pub majority: u32,
    pub minority: u32,
    pub none: u32,
}

/// One node of a placement.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    pub id: String,
    /// Where the other nodes reach it.
    pub address: String,
    #[serde(default)]
    pub role: Role,
    /// The setting `role` in effect; `None` if the node does not report it.
    pub node_role: Option<String>,
    #[serde(default)]
    pub isolation_group: String,
    /// `None` for a storage node.
    pub shard_set: Option<u32>,
    pub state: State,
    /// Why the node is not up.
    pub reason: Option<String>,
    pub shards: ShardCounts,
    /// How far the node's clock is ahead of that of the node that served the request.
    pub clock_offset_seconds: Option<f64>,
    /// `None` if the node is down.
    pub report: Option<Report>,
}

/// Which placement names a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Storage,
    Aggregator,
}

/// Whether a node does its part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Up,
    /// The node responds, but is not a full member.
    Waiting,
    Down,
}

/// A node's shards by their state in the placement.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ShardCounts {
    pub available: u32,
    pub initializing: u32,
    pub leaving: u32,
}

/// What a node reports about itself. Another release may leave fields out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    pub version: String,
    pub uptime_seconds: u64,
    /// The wall clock, in nanoseconds since the epoch.
    pub clock_ns: i64,
    /// Series in memory, of all namespaces.
    pub series: u64,
    /// Bytes of block files, and of the commit log that is not in them yet.
    pub disk_bytes: u64,
    pub disk_free_bytes: Option<u64>,
    /// The setting `role` in effect.
    pub role: Option<String>,
    pub is_aggregator: bool,
    /// Whether the node has no sample at all.
    pub is_empty: bool,
    /// Closed windows that wait to be recomputed.
    pub waiting_windows: u64,
    /// The epoch of the node's placement.
    pub epoch: i64,
    /// `None` unless shards are moving to the node.
    pub joining: Option<Progress>,
    /// What the node lacks to be a full member.
    pub waits_for: Option<String>,
    /// Whether it has lost samples that no other replica is known to have.
    pub has_unrecovered_loss: bool,
    /// Its corrupt block files that no replica can restore.
    pub lost_files: usize,
    /// For how long the node could not follow etcd; `None` if it can.
    pub etcd_stale_seconds: Option<f64>,
    /// Whether etcd lacks changes that the node has.
    pub etcd_rolled_back: bool,
    /// The nodes that have other namespaces or rules.
    pub other_settings: Vec<String>,
    /// The nodes that this one does not reach.
    pub unreached: Vec<String>,
    /// The nodes that this one's reads avoid although they are up, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub avoided: BTreeMap<String, String>,
    /// For how long the node may have lacked samples, by the peer that has them.
    pub behind_seconds: BTreeMap<String, f64>,
    pub repair: Repair,
    pub downsampling: DownsamplingReport,
    /// The node's own requests to other sites.
    #[serde(skip_serializing_if = "Sites::is_empty")]
    pub sites: Sites,
    /// Mistakes in the set-up that the node has detected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// A digest of each setting that must be the same on all nodes, by its key.
    pub setting_digests: BTreeMap<String, u32>,
}

impl Report {
    /// Decodes the JSON that `node` has sent.
    ///
    /// # Errors
    /// The bytes are no report.
    pub fn decode(node: &str, json: &[u8]) -> Result<Self, RpcError> {
        serde_json::from_slice(json)
            .map_err(|error| RpcError::BadDocument { node: node.into(), error })
    }
}

/// What a node has got from other replicas since its start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Repair {
    /// Completed comparisons of all blocks.
    pub sweeps: u64,
    /// Blocks that the sweeps found different.
    pub differing_blocks: u64,
    /// Samples that the node lacked, apart from those of bootstraps and shard moves.
    pub samples: u64,
}

/// The topology of the placement that node `id` belongs to.
fn topology_of<'a>(view: &'a ClusterView, id: &str) -> Option<&'a Topology> {
    if view.shard_sets.contains_key(id) { view.tier.as_ref() } else { view.topology.as_ref() }
}

impl NodeStatus {
    /// The status of node `id`, from the `report` that it has sent, or from the error if asking it
    /// has failed.
    #[must_use]
    pub fn new(
        view: &ClusterView,
        id: &str,
        report: Result<Report, RpcError>,
        clock_offset_seconds: Option<f64>,
    ) -> Self {
        let (state, reason) = match &report {
            Err(why) => (State::Down, Some(why.to_string())),
            Ok(Report { waits_for: Some(what), .. }) => (State::Waiting, Some(what.clone())),
            Ok(_) => (State::Up, None),
        };

        let shard_set = view.shard_sets.get(id).copied();
        let shards = topology_of(view, id).map(|topology| ShardCounts::of(topology, id));
        Self {
            id: id.to_owned(),
            address: view.addresses.get(id).cloned().unwrap_or_default(),
            role: if shard_set.is_some() { Role::Aggregator } else { Role::Storage },
            node_role: report.as_ref().ok().and_then(|report| report.role.clone()),
            isolation_group: view.isolation_groups.get(id).cloned().unwrap_or_default(),
            shard_set,
            state,
            reason,
            shards: shards.unwrap_or_default(),
            clock_offset_seconds,
            report: report.ok(),
        }
    }

    /// What to do if the node has lost samples that no replica could restore.
    #[must_use]
    pub fn loss_problem(&self) -> Option<String> {
        let id = &self.id;
        match self.report.as_ref()? {
            Report { has_unrecovered_loss: true, .. } => Some(loss_problem(id)),
            Report { lost_files: count @ 1.., .. } => Some(format!(
                "node {id} has {count} corrupt block files that no replica can restore, so queries \
                 of their times warn and its shards do not move. Restore a backup, or run m3ring \
                 cluster accept-loss on that node"
            )),
            _ => None,
        }
    }
}

impl ShardCounts {
    /// Counts the shards of node `id` by their state.
    #[must_use]
    pub fn of(topology: &Topology, id: &str) -> Self {
        let mut counts = Self::default();
        let replicas = (0..topology.shard_count()).flat_map(|shard| topology.replicas(shard));
        for replica in replicas.filter(|replica| *replica.instance == *id) {
            match replica.state {
                ShardState::Available => counts.available += 1,
                ShardState::Initializing => counts.initializing += 1,
                ShardState::Leaving => counts.leaving += 1,
            }
        }

        counts
    }
}

impl Status {
    /// Computes the cluster's status and its problems from the status of each of the `nodes`, which
    /// the node `seen_by` has collected at `now_ns`.
    #[must_use]
    pub fn new(view: &ClusterView, seen_by: &str, mut nodes: Vec<NodeStatus>, now_ns: i64) -> Self {
        nodes.sort_by(|one, other| one.id.cmp(&other.id));
        let mut status = Self {
            id: view.id.to_string(),
            seen_by: seen_by.to_owned(),
            placement: PlacementStatus { epoch: view.epoch.to_string() },
            replication_factor: view.replication_factor,
            etcd: EtcdStatus::default(),
            shards: Coverage::default(),
            nodes,
            moves: Vec::new(),
            downsampling: Downsampling::default(),
            problems: Vec::new(),
        };

        match &view.topology {
            None => {
                let unusable = || "the placement cannot be used: the log says why".to_owned();
                status.problems.push(view.waits_for.clone().unwrap_or_else(unusable));
            }
            Some(topology) => {
                status.shards = status.coverage(topology);
                status.moves = status.find_moves(Service::M3db, topology, now_ns);
                if let Some(tier) = &view.tier {
                    status.moves.extend(status.find_moves(Service::M3aggregator, tier, now_ns));
                }

                status.downsampling = status.find_downsampling(view, now_ns);
                status.problems = status.find_problems(view.tier.as_ref());
                status.problems.extend(status.epoch_problems(Role::Storage, view.epoch, now_ns));

                let tier_epoch = view.tier.as_ref().map_or(0, Topology::epoch);
                status.problems.extend(status.epoch_problems(Role::Aggregator, tier_epoch, now_ns));
                status
                    .problems
                    .extend(view.waits_for.clone().filter(|_| view.is_left_out(seen_by)));
            }
        }
        status
    }

    fn node(&self, id: &str) -> Option<&NodeStatus> {
        let found = self.nodes.binary_search_by(|node| node.id.as_str().cmp(id));
        found.ok().map(|at| &self.nodes[at])
    }

    fn is_up(&self, id: &str) -> bool {
        self.node(id).is_some_and(|node| node.state == State::Up)
    }

    /// The peer that the node with this `report` lags furthest behind, and for how many seconds the
    /// node may have lacked samples that this peer has. Only peers that are up count.
    #[must_use]
    pub fn furthest_behind<'a>(&self, report: &'a Report) -> Option<(&'a String, &'a f64)> {
        let behind = report.behind_seconds.iter().filter(|(peer, _)| self.is_up(peer));
        behind.max_by(|one, other| one.1.total_cmp(other.1))
    }

    fn coverage(&self, topology: &Topology) -> Coverage {
        let mut shards = Coverage::default();
        let moving: BTreeSet<u32> = btree::set(topology.moves().iter().map(|one| one.shard));

        for shard in 0..topology.shard_count() {
            // At the end of a shard move, the shard is frozen for a moment, and `owners` then
            // counts the new replica although it does not serve yet. No replica is lost, so for a
            // moving shard only the replicas that have its samples are expected to be up.
            let owners = if moving.contains(&shard) {
                topology.holders(shard).count()
            } else {
                topology.owners(shard) as usize
            };
            match topology.holders(shard).filter(|one| self.is_up(&one.instance)).count() {
                0 => shards.none += 1,
                up if up >= owners => shards.all += 1,
                up if up > owners / 2 => shards.majority += 1,
                _ => shards.minority += 1,
            }
        }

        shards
    }

    fn find_problems(&self, tier: Option<&Topology>) -> Vec<String> {
        let Coverage { none, minority, .. } = self.shards;
        let lacking = [(none, "no replica"), (minority, "no majority of replicas")];
        let lacking = lacking.into_iter().filter(|(count, _)| *count > 0);
        let shards =
            lacking.map(|(count, what)| format!("{count} shards have {what} that can be read"));
        let down = self.nodes.iter().filter_map(|node| node.reason.clone());

        shards
            .chain(tier.and_then(|tier| self.tier_problem(tier)))
            .chain(down)
            .chain(self.nodes.iter().filter_map(NodeStatus::loss_problem))
            .chain(self.downsampling.problems())
            .chain(self.moves.iter().filter_map(|one| one.problem.clone()))
            .chain(self.nodes.iter().flat_map(|node| self.problems_of(node)))
            .chain(self.setup_problems())
            .collect()
    }

    /// The texts of the problems that the nodes have reported. Those about other sites (data
    /// centers) are left out, since a separate status shows them.
    fn setup_problems(&self) -> impl Iterator<Item = String> {
        let reports = self.nodes.iter().filter_map(|node| node.report.as_ref());
        let all = problems::merged(reports.flat_map(|report| &report.problems));
        all.into_iter().filter(|one| one.topic != Topic::Sites).map(|one| one.text)
    }

    /// Adds a problem for each node that is up, but that other nodes avoid reading from.
    ///
    /// `own` is the report of the node that serves this status request, if it has no shards and so
    /// is not among `self.nodes`.
    pub fn name_avoided(&mut self, own: Option<&Report>) {
        let reports = self.nodes.iter().filter_map(|node| node.report.as_ref()).chain(own);
        let avoided = reports.flat_map(|report| &report.avoided).filter(|(id, _)| self.is_up(id));
        for (id, why) in btree::map(avoided) {
            self.problems.push(format!("reads avoid node {id}: {why}"));
        }
    }

    /// Adds a problem for each setting in which the nodes differ.
    ///
    /// `own` is the report of the node that serves this status request, if it has no shards and so
    /// is not among `self.nodes`.
    pub fn compare_settings(&mut self, own: Option<&Report>) {
        let reports = self.nodes.iter().filter_map(|node| Some((&node.id, node.report.as_ref()?)));
        let mut nodes = BTreeMap::<&String, BTreeMap<u32, Vec<&str>>>::new();
        for (id, report) in reports.chain(own.map(|own| (&self.seen_by, own))) {
            for (key, digest) in &report.setting_digests {
                nodes.entry(key).or_default().entry(*digest).or_default().push(id);
            }
        }

        for (key, by_digest) in nodes.into_iter().filter(|(_, by_digest)| by_digest.len() > 1) {
            let mut groups: Vec<_> = by_digest.values().map(|ids| ids.join(", ")).collect();
            groups.sort();
            self.problems.push(format!(
                "the nodes have different settings for {key}, so results depend on the node: one \
                 value on {}",
                groups.join("; another on ")
            ));
        }
    }

    /// The problems of a node that responds.
    fn problems_of(&self, node: &NodeStatus) -> Vec<String> {
        let (id, Some(report)) = (&node.id, &node.report) else { return Vec::new() };
        let unreached = report.unreached.iter().filter(|peer| self.is_up(peer));
        let mut problems: Vec<_> =
            unreached.map(|peer| format!("node {id} does not reach node {peer}")).collect();
        if let Some((peer, seconds)) = self.furthest_behind(report)
            && *seconds > BEHIND_S_MAX
        {
            problems.push(format!("node {id} is {seconds:.0} s behind node {peer}"));
        }

        problems.extend(report.other_settings.iter().map(|peer| {
            format!("node {id} has other namespaces or rules than node {peer}, and does not use it")
        }));

        if report.disk_free_bytes.is_some_and(|bytes| bytes < DISK_FREE_BYTES_MIN) {
            problems.push(format!("the disk of node {id} is full"));
        }

        if report.etcd_rolled_back {
            problems.push(format!(
                "etcd lacks changes that node {id} has: run m3ring kv restore with its data \
                 directory"
            ));
        } else if let Some(seconds) = report.etcd_stale_seconds {
            problems.push(format!("node {id} could not follow etcd for {seconds:.0} s"));
        }

        if let Some(seconds) = node.clock_offset_seconds.map(f64::abs)
            && seconds > CLOCK_OFFSET_S_MAX
        {
            problems
                .push(format!("the clocks of {id} and {} differ by {seconds:.1} s", self.seen_by));
        }
        problems
    }
}
