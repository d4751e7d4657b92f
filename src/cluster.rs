//! What every core of a node must know of its cluster.
//!
//! Core 0 follows the documents in etcd. When something has changed it builds a [`ClusterView`]
//! from them and sends it to all cores, which route by it.

pub mod others;
pub mod progress;
pub mod status;

use m3_cluster::admin::read_placement;
use m3_cluster::kv::Versioned;
use m3_cluster::topology::level::{READ_LEVEL, WRITE_LEVEL};
use m3_cluster::topology::{ReadLevel, Topology, WriteLevel};
use m3_cluster::{ClusterId, Scope, Service};
use m3_coordinator::cluster::NO_PLACEMENT;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

/// Why a node does not count as the replica that has its id.
pub(crate) fn address_problem(id: &str, address: &str) -> String {
    format!(
        "the placement has node {id} at {address}, which does not lead to this process, so it stores \
         nothing. Either another process has the same id (db.hostID), or db.listenAddress or the \
         placement's endpoint is wrong"
    )
}

/// Documents in etcd by their keys.
pub type Documents = BTreeMap<String, Versioned>;

/// What every core must know of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    pub id: ClusterId,
    /// Who has which shard; `None` without a placement.
    pub topology: Option<Topology>,
    /// The highest epoch that the node has adopted, also if the placement is deleted.
    pub epoch: i64,
    /// Where the nodes in the placement listen for each other.
    pub addresses: BTreeMap<Arc<str>, String>,
    /// Nodes that lack samples they had acknowledged: they take writes and are not read.
    pub incomplete: BTreeSet<Arc<str>>,
    /// The levels that were set at run time.
    pub write_level: Option<WriteLevel>,
    pub read_level: Option<ReadLevel>,
    /// Whether this node is meant to have shards; otherwise it is a coordinator.
    pub needs_shards: bool,
    /// What this node waits for before it is a full member; `None` if it is one.
    pub waits_for: Option<String>,
}

impl ClusterView {
    /// The view of node `host_id` from the documents of a scope. If the placement cannot be used,
    /// that of the previous view `before` stays.
    #[must_use]
    pub fn new(
        id: ClusterId,
        (scope, host_id): (&Scope, &str),
        documents: &Documents,
        before: Option<&Self>,
    ) -> Self {
        let level = |setting: &str| documents.get(&scope.setting_key(setting));
        let prefix = scope.incomplete_prefix();
        let incomplete = documents.keys().filter_map(|key| key.strip_prefix(&prefix));
        let mut view = Self {
            id,
            topology: None,
            epoch: before.map_or(0, |before| before.epoch),
            addresses: BTreeMap::new(),
            incomplete: incomplete.map(Arc::from).collect(),
            write_level: level(WRITE_LEVEL).and_then(read_level),
            read_level: level(READ_LEVEL).and_then(read_level),
            needs_shards: false,
            waits_for: None,
        };
        let key = scope.placement_key(Service::M3db);
        let Some(stored) = documents.get(&key) else {
            view.waits_for = Some(NO_PLACEMENT.to_owned());
            return view;
        };
        let read = || -> Result<_, Box<dyn std::error::Error>> {
            let placement = read_placement(&key, stored)?;
            let (epoch, own) = (placement.cutover_ns, view.epoch);
            if epoch < own && own > 0 {
                return Err(format!("its epoch {epoch} is lower than this node's, {own}").into());
            }
            Ok((Topology::new(&placement)?, placement))
        };
        match read() {
            Ok((topology, placement)) => {
                let address = |(id, one): (&String, &m3_cluster::placement::Instance)| {
                    (Arc::from(id.as_str()), one.endpoint.clone())
                };
                view.addresses = placement.instances.iter().map(address).collect();
                (view.epoch, view.topology) = (topology.epoch(), Some(topology));
            }
            Err(why) => {
                tracing::error!(%why, "the placement cannot be used; the one before it stays");
                view.topology = before.and_then(|before| before.topology.clone());
                view.addresses = before.map(|before| before.addresses.clone()).unwrap_or_default();
            }
        }
        view.waits_for = view.lacks(host_id);
        view
    }

    /// Adds what node `host_id` knows best itself: whether it has all that it acknowledged.
    #[must_use]
    pub fn with_own_state(mut self, host_id: &str, is_complete: bool) -> Self {
        self.incomplete.remove(host_id);
        let Some(topology) = &self.topology else { return self };
        if !is_complete && topology.is_holder(host_id) {
            self.incomplete.insert(host_id.into());
        }
        self.waits_for = self.lacks(host_id);
        self
    }

    /// Whether this node is meant to have shards, and the placement does not name it.
    #[must_use]
    pub fn is_left_out(&self, host_id: &str) -> bool {
        self.needs_shards && self.topology.is_some() && !self.addresses.contains_key(host_id)
    }

    /// What `host_id` lacks to be a full member.
    fn lacks(&self, host_id: &str) -> Option<String> {
        if self.incomplete.contains(host_id) {
            return Some(format!(
                "node {host_id} has lost samples that it had acknowledged: it takes writes, and \
                 queries read the other replicas until it has them back, for which all must be up"
            ));
        }
        if self.is_left_out(host_id) {
            let ids: Vec<&str> = self.addresses.keys().map(|id| &**id).collect();
            return Some(format!(
                "the placement names the instances [{}] and not node {host_id}, so it stores nothing: \
                 add it with m3ring placement add, stop it if it was removed, set db.hostID to the \
                 id of the instance that it replaces, or use --role coordinator",
                ids.join(", ")
            ));
        }
        let topology = self.topology.as_ref()?;
        let shards = 0..topology.shard_count();
        let is_waiting = |shard: &u32| {
            let mut replicas = topology.replicas(*shard).iter();
            replicas.any(|replica| *replica.instance == *host_id && !replica.holds())
        };
        // A node that copies shards coordinates requests like any other.
        let joining = topology.moves().iter().filter(|one| *one.to == *host_id).count();
        match shards.filter(is_waiting).count() - joining {
            0 => None,
            count => Some(format!("{count} shards of node {host_id} are not available yet")),
        }
    }
}

/// A level that was set over `kvstore`. An unknown one is ignored.
fn read_level<L: FromStr>(stored: &Versioned) -> Option<L> {
    let document: serde_json::Value = serde_json::from_slice(&stored.value).ok()?;
    document["value"].as_str()?.parse().ok()
}
