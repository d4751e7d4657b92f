//! What every core of a node must know of its cluster.
//!
//! Core 0 follows the documents in etcd. When something has changed it builds a [`ClusterView`]
//! from them and sends it to all cores, which route by it.

pub mod candidates;
pub mod others;
pub mod problems;
pub mod progress;
pub mod sites;
pub mod status;

use m3_cluster::admin::{TierSwitch, read_placement};
use m3_cluster::kv::Versioned;
use m3_cluster::placement::{BadPlacement, Instance, Placement};
use m3_cluster::topology::level::{READ_LEVEL, WRITE_LEVEL};
use m3_cluster::topology::{ReadLevel, Topology, WriteLevel};
use m3_cluster::{ClusterId, Scope, Service};
use m3_coordinator::cluster::NO_PLACEMENT;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

/// The message for a node whose address in the placement does not lead to this process, so that it
/// does not count as that replica.
pub fn address_problem(id: &str, address: &str) -> String {
    format!(
        "the placement has node {id} at {address}, which does not lead to this process, so it stores \
         nothing. Either another process has the same id (db.hostID), or db.listenAddress or the \
         placement's endpoint is wrong"
    )
}

/// The message for a node whose bootstrap could not restore all samples, with what to do about it.
pub fn loss_problem(id: &str) -> String {
    format!(
        "node {id} has lost samples that no other replica is known to have, so queries warn and \
         its shards do not move. Start it with its former data directory or a backup, or run \
         m3ring cluster accept-loss on that node"
    )
}

/// The message with which an aggregator waits while its cluster has no aggregator tier.
const NO_TIER: &str = "the cluster has no aggregator tier: create one with m3ring placement init \
    --service m3aggregator, or stop this node if the tier was deleted. A placement of m3aggregator \
    that was created before its aggregators ran has no effect: delete it first";

/// Why a placement in etcd is not adopted.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error(transparent)]
    Document(#[from] m3_cluster::Error),
    #[error(transparent)]
    Placement(#[from] BadPlacement),
    #[error("its epoch {epoch} is lower than this node's, {own}")]
    OldEpoch { epoch: i64, own: i64 },
}

/// The last time that downsampling moved from the storage nodes to an aggregator tier, or back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switch {
    /// Downsampling windows that begin before this time are still computed by the previous nodes.
    pub at_ns: i64,
    pub to_tier: bool,
}

/// Documents in etcd by their keys.
pub type Documents = BTreeMap<String, Versioned>;

/// What every core must know of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    pub id: ClusterId,
    /// Which storage node has which shard; `None` without a placement.
    pub topology: Option<Topology>,
    /// The highest epoch (version) of the placement that the node has adopted. It is kept even if
    /// the placement is deleted.
    pub epoch: i64,
    /// Which aggregator has which shard; `None` without a tier. A deleted tier stays until its last
    /// windows are emitted.
    pub tier: Option<Topology>,
    /// The epoch of the tier; 0 without one.
    pub tier_epoch: i64,
    /// The shard set of each aggregator.
    pub shard_sets: BTreeMap<Arc<str>, u32>,
    /// The last move of downsampling to or from an aggregator tier; `None` if the cluster never had
    /// one.
    pub switch: Option<Switch>,
    /// The address on which each storage node and aggregator listens for other nodes.
    pub addresses: BTreeMap<Arc<str>, String>,
    /// The isolation group of each storage node and aggregator.
    pub isolation_groups: BTreeMap<Arc<str>, String>,
    /// The replication factor of storage; 0 without a placement.
    pub replication_factor: u32,
    /// Nodes that lack samples they had acknowledged: they take writes and are not read.
    pub incomplete: BTreeSet<Arc<str>>,
    /// Whether this node lacks samples that no replica could restore.
    pub has_unrecovered_loss: bool,
    /// The write consistency level, if it was set at run time. The next field is the same for
    /// reads.
    pub write_level: Option<WriteLevel>,
    pub read_level: Option<ReadLevel>,
    /// Whether this node is meant to have shards; otherwise it is a coordinator.
    pub needs_shards: bool,
    /// Whether this node is an aggregator, whose shards are those of the aggregator tier.
    pub is_aggregator: bool,
    /// What this node waits for before it is a full member; `None` if it is one.
    pub waits_for: Option<String>,
}

impl ClusterView {
    /// Builds the node `host_id`'s view of the cluster (placements, addresses and settings) from
    /// the `documents` in etcd. If a placement there cannot be used, the view keeps the placement
    /// of the previous view `before`.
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
            tier: None,
            tier_epoch: 0,
            shard_sets: BTreeMap::new(),
            switch: None,
            addresses: BTreeMap::new(),
            isolation_groups: BTreeMap::new(),
            replication_factor: 0,
            incomplete: incomplete.map(Arc::from).collect(),
            has_unrecovered_loss: false,
            write_level: level(WRITE_LEVEL).and_then(read_level),
            read_level: level(READ_LEVEL).and_then(read_level),
            needs_shards: false,
            is_aggregator: false,
            waits_for: None,
        };

        if let Err(why) = view.read_storage(scope, documents) {
            tracing::error!(%why, "the placement cannot be used; the one before it stays");
            if let Some(before) = before {
                view.topology.clone_from(&before.topology);
                view.replication_factor = before.replication_factor;
                view.keep_addresses(before, before.topology.as_ref());
            }
        }

        if let Err(why) = view.read_tier(scope, documents, before) {
            tracing::error!(%why, "the tier's placement cannot be used; the one before it stays");
            if let Some(before) = before {
                view.tier = before.tier.clone();
                view.tier_epoch = before.tier_epoch;
                view.switch = before.switch;
                view.shard_sets = before.shard_sets.clone();
                view.keep_addresses(before, before.tier.as_ref());
            }
        }

        view.waits_for = view.lacks(host_id);
        view
    }

    fn read_storage(&mut self, scope: &Scope, documents: &Documents) -> Result<(), Unusable> {
        let key = scope.placement_key(Service::M3db);
        let Some(stored) = documents.get(&key) else { return Ok(()) };
        let placement = read_placement(&key, stored)?;
        let topology = self.add_placement(&placement, self.epoch)?;
        self.replication_factor = placement.replicas;
        self.epoch = topology.epoch();
        self.topology = Some(topology);
        Ok(())
    }

    fn read_tier(
        &mut self,
        scope: &Scope,
        documents: &Documents,
        before: Option<&Self>,
    ) -> Result<(), Unusable> {
        let key = TierSwitch::key(scope);
        let Some(stored) = documents.get(&key) else { return Ok(()) };
        let TierSwitch { at_ns, to_tier, former, .. } = TierSwitch::decode(&key, stored)?;
        self.switch = Some(Switch { at_ns, to_tier });

        let key = scope.placement_key(Service::M3aggregator);
        let placement = match documents.get(&key).filter(|_| to_tier) {
            Some(stored) => read_placement(&key, stored)?,
            None => match former {
                Some(former) => former,
                None => return Ok(()),
            },
        };

        // A newly created aggregator tier counts the epochs (versions) of its placement from the
        // start, so they are not compared with those of the previous tier.
        let same = before.filter(|before| before.switch == self.switch);
        let topology = self.add_placement(&placement, same.map_or(0, |same| same.tier_epoch))?;
        let set = |one: &Instance| (Arc::from(one.id.as_str()), one.shard_set);
        self.shard_sets = placement.instances.values().map(set).collect();
        self.tier_epoch = topology.epoch();
        self.tier = Some(topology);
        Ok(())
    }

    /// Adds the node addresses of a placement and returns its topology. Fails if the placement is
    /// invalid, or its epoch (version) is below `own`, which is the epoch that this node has
    /// adopted.
    fn add_placement(&mut self, placement: &Placement, own: i64) -> Result<Topology, Unusable> {
        let epoch = placement.cutover_ns;
        if epoch < own && own > 0 {
            return Err(Unusable::OldEpoch { epoch, own });
        }
        let topology = Topology::new(placement)?;
        for one in placement.instances.values() {
            self.addresses.entry(one.id.as_str().into()).or_insert_with(|| one.endpoint.clone());
            self.isolation_groups.insert(one.id.as_str().into(), one.isolation_group.clone());
        }
        Ok(topology)
    }

    fn keep_addresses(&mut self, before: &Self, of: Option<&Topology>) {
        let ids = of.into_iter().flat_map(Topology::instances);
        let known = ids.filter_map(|id| Some((Arc::clone(id), before.addresses.get(id)?.clone())));
        self.addresses.extend(known);
    }

    /// The placement in which this node has its shards: the aggregator tier's on an aggregator, and
    /// otherwise the storage nodes'.
    #[must_use]
    pub const fn own(&self) -> Option<&Topology> {
        if self.is_aggregator { self.tier.as_ref() } else { self.topology.as_ref() }
    }

    /// The epoch (version) of the placement in which this node has its shards: [`Self::own`].
    #[must_use]
    pub const fn own_epoch(&self) -> i64 {
        if self.is_aggregator { self.tier_epoch } else { self.epoch }
    }

    /// Sets in this view whether this node (`host_id`) still has all samples that it has
    /// acknowledged. The node knows that best, so `is_complete` overrides what etcd says.
    #[must_use]
    pub fn with_own_state(mut self, host_id: &str, is_complete: bool) -> Self {
        self.incomplete.remove(host_id);
        if !is_complete && self.own().is_some_and(|own| own.is_holder(host_id)) {
            self.incomplete.insert(host_id.into());
        }
        self.waits_for = self.lacks(host_id);
        self
    }

    /// Whether this node is meant to have shards, and its placement does not name it.
    #[must_use]
    pub fn is_left_out(&self, host_id: &str) -> bool {
        self.needs_shards && self.own().is_some_and(|own| !names(own, host_id))
    }

    /// A message that says why the node `host_id` is not a full member yet; `None` if it is one.
    fn lacks(&self, host_id: &str) -> Option<String> {
        let (other, service, role) = match self.is_aggregator {
            true => (&self.topology, Service::M3db, "without"),
            false => (&self.tier, Service::M3aggregator, "with"),
        };

        if other.as_ref().is_some_and(|other| names(other, host_id)) {
            return Some(format!(
                "node {host_id} is in the placement of {}, which does not fit its role, so it \
                 stores nothing: start it {role} --role aggregator on an empty data directory, or \
                 give it another db.hostID",
                service.name()
            ));
        }

        let Some(topology) = self.own() else {
            return Some(if self.is_aggregator { NO_TIER } else { NO_PLACEMENT }.to_owned());
        };
        if self.topology.is_none() {
            return Some(NO_PLACEMENT.to_owned());
        }
        if self.incomplete.contains(host_id) {
            return Some(format!(
                "node {host_id} has lost samples that it had acknowledged: it takes writes, and \
                 queries read the other replicas until it has them back, for which all must be up"
            ));
        }

        if self.is_left_out(host_id) {
            let ids: Vec<&str> = topology.instances().map(|id| &**id).collect();
            let flag = if self.is_aggregator { " --service m3aggregator" } else { "" };
            return Some(format!(
                "the placement names the instances [{}] and not node {host_id}, so it stores nothing: \
                 add it with m3ring placement add{flag}, stop it if it was removed, set db.hostID \
                 to the id of the instance that it replaces, or use --role coordinator",
                ids.join(", ")
            ));
        }

        let shards = 0..topology.shard_count();
        let is_waiting = |shard: &u32| {
            let mut replicas = topology.replicas(*shard).iter();
            replicas.any(|replica| *replica.instance == *host_id && !replica.holds())
        };

        // Shards that the node is still copying in a shard move do not count, since it coordinates
        // requests like any other node meanwhile.
        let joining = topology.moves().iter().filter(|one| *one.to == *host_id).count();
        match shards.filter(is_waiting).count() - joining {
            0 => None,
            count => Some(format!("{count} shards of node {host_id} are not available yet")),
        }
    }
}

fn names(topology: &Topology, id: &str) -> bool {
    topology.instances().any(|instance| **instance == *id)
}

/// Parses a consistency level that was set through the `kvstore` endpoint. An unknown level is
/// ignored.
fn read_level<L: FromStr>(stored: &Versioned) -> Option<L> {
    let document: serde_json::Value = serde_json::from_slice(&stored.value).ok()?;
    document["value"].as_str()?.parse().ok()
}
