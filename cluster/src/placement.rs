//! Placements: which instance of a service holds which shards. Pure.
//!
//! There is one placement document per service, and three kinds. m3db's is sharded: the replicas of
//! a shard are in different isolation groups. m3aggregator's is mirrored: groups of instances hold
//! the same shards. m3coordinator's has no shards.
//!
//! Invariant after [`Placement::check`]: every shard below `shards` has exactly `replicas` owners
//! that are not leaving, and no instance lists a shard twice.

mod assign;
mod error;
mod messages;
mod mirrored;
mod moves;
mod operations;
mod plan;
mod ranges;
mod replicas;
mod stored;
mod transition;

pub use error::BadChange;
pub use messages::{
    ADD_REQUEST, INIT_REQUEST, PLACEMENT, REMOVE_REQUEST, REPLACE_REQUEST, REPLICATION_REQUEST,
    SET_REQUEST,
};
pub use operations::Operation;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::jsonpb::{self, BadDocument, Canonical};
use crate::limits::{INSTANCES_MAX, SHARDS_MAX};

/// The instance of a local placement.
pub const LOCAL_ID: &str = "m3db_local";
/// Shards of a local placement, and per host of a cluster.
pub const SHARDS_PER_HOST: u32 = 64;
/// Shards of a cluster that may grow. An odd number spreads every shard over all cores of a node.
pub const SHARDS_DEFAULT: u32 = 1023;
pub const REPLICAS_DEFAULT: u32 = 3;

/// How a service uses shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementKind {
    /// Shards are distributed over isolation groups.
    Sharded,
    /// Shard sets, each held by as many instances as there are replicas.
    Mirrored,
    /// No shards.
    Stateless,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    pub instances: BTreeMap<String, Instance>,
    /// How many instances hold each shard.
    pub replicas: u32,
    pub shards: u32,
    pub is_sharded: bool,
    /// When the placement takes effect, in Unix nanoseconds; 0 means at once.
    pub cutover_ns: i64,
    /// Whether instances form shard sets.
    pub is_mirrored: bool,
    pub shard_set_max: u32,
    /// Whether instances form subclusters; stored but not used.
    pub is_subclustered: bool,
    /// Instances of a subcluster; stored but not used.
    pub instances_per_subcluster: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instance {
    /// The name, unique in the placement.
    pub id: String,
    /// The failure domain.
    pub isolation_group: String,
    pub zone: String,
    /// The instance's relative share of the shards.
    pub weight: u32,
    /// The address, `host:port`.
    pub endpoint: String,
    pub shards: Vec<Shard>,
    /// The shard set; 0 means none.
    pub shard_set: u32,
    pub hostname: String,
    pub port: u32,
    pub debug_port: u32,
    pub subcluster: u32,
}

/// A shard on an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub id: u32,
    pub state: ShardState,
    /// The instance it comes from; empty if from none.
    pub source: String,
    /// When it may be used, in Unix nanoseconds; 0 means at once.
    pub cutover_ns: i64,
    /// When it must no longer be used, in Unix nanoseconds; 0 means never.
    pub cutoff_ns: i64,
    /// The shard that took over its data, if any.
    pub redirect: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardState {
    /// The instance is fetching its data.
    Initializing,
    /// The instance serves it.
    Available,
    /// Another instance is fetching its data from here.
    Leaving,
}

/// Why a placement is invalid, in M3's words where M3 has the same check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPlacement {
    #[error("a placement needs at least one instance")]
    NoInstances,
    #[error("a placement has at most {INSTANCES_MAX} instances")]
    TooManyInstances,
    #[error("a placement has at most {INSTANCES_MAX} instances and {SHARDS_MAX} shards")]
    TooLarge,
    #[error("{name} is {value}, expected 1 to {max}")]
    OutOfRange { name: &'static str, value: i64, max: u32 },
    #[error("every instance needs an id")]
    MissingId,
    #[error("instance {0} is named twice")]
    DuplicateInstance(String),
    #[error("instance {0} is already in the placement")]
    InstanceExists(String),
    #[error("instance {id:?} is listed under the key {key:?}")]
    IdMismatch { id: String, key: String },
    #[error("instance {id} names shard {shard} twice")]
    DuplicateShard { id: String, shard: u32 },
    #[error("instance {id} has shard {shard}, but the placement has {shards} shards")]
    UnknownShard { id: String, shard: u32, shards: usize },
    #[error("shard {shard} has {owners} owners, expected as many as replicas: {replicas}")]
    OwnerCount { shard: usize, owners: u32, replicas: u32 },
    #[error(
        "not enough isolation groups to take shards, please make sure RF is less than number of \
         isolation groups"
    )]
    TooFewGroups,
    #[error("either every instance has a shard_set_id, or none")]
    PartialShardSets,
    #[error("shard set {set} has {members} instances, expected as many as replicas: {replicas}")]
    ShardSetSize { set: u32, members: usize, replicas: u32 },
    #[error("the instances of shard set {set} have different weights")]
    ShardSetWeights { set: u32 },
}

impl ShardState {
    const NAMES: [&'static str; 3] = ["INITIALIZING", "AVAILABLE", "LEAVING"];

    fn name(self) -> &'static str {
        match self {
            Self::Initializing => Self::NAMES[0],
            Self::Available => Self::NAMES[1],
            Self::Leaving => Self::NAMES[2],
        }
    }

    fn from_name(name: &str) -> Self {
        match name {
            "AVAILABLE" => Self::Available,
            "LEAVING" => Self::Leaving,
            _ => Self::Initializing,
        }
    }
}

impl Shard {
    /// A new shard without a source.
    fn initializing(id: u32) -> Self {
        Self {
            id,
            state: ShardState::Initializing,
            source: String::new(),
            cutover_ns: 0,
            cutoff_ns: 0,
            redirect: None,
        }
    }

    pub(crate) fn available(id: u32) -> Self {
        Self { state: ShardState::Available, ..Self::initializing(id) }
    }

    fn from_canonical(shard: &Map<String, Value>) -> Self {
        Self {
            id: shard.uint("id"),
            state: ShardState::from_name(shard.text("state")),
            source: shard.text("sourceId").to_string(),
            cutover_ns: shard.int("cutoverNanos"),
            cutoff_ns: shard.int("cutoffNanos"),
            redirect: shard
                .get("redirectToShardId")
                .and_then(Value::as_u64)
                .and_then(|id| u32::try_from(id).ok()),
        }
    }
}

impl Instance {
    /// The only instance of a local placement, reached at `port`.
    #[must_use]
    pub fn local(id: &str, port: u16) -> Self {
        Self {
            id: id.to_string(),
            isolation_group: "local".to_string(),
            zone: "embedded".to_string(),
            weight: 1,
            endpoint: format!("127.0.0.1:{port}"),
            hostname: "localhost".to_string(),
            port: u32::from(port),
            ..Self::default()
        }
    }

    /// Reads the instance from a canonical `placementpb.Instance`.
    #[must_use]
    pub fn from_canonical(instance: &Map<String, Value>) -> Self {
        let mut shards: Vec<Shard> =
            instance.objects("shards").map(Shard::from_canonical).collect();
        shards.sort_by_key(|shard| shard.id);

        Self {
            id: instance.text("id").to_string(),
            isolation_group: instance.text("isolationGroup").to_string(),
            zone: instance.text("zone").to_string(),
            weight: instance.uint("weight"),
            endpoint: instance.text("endpoint").to_string(),
            shards,
            shard_set: instance.uint("shardSetId"),
            hostname: instance.text("hostname").to_string(),
            port: instance.uint("port"),
            debug_port: instance.object("metadata").map_or(0, |meta| meta.uint("debugPort")),
            subcluster: instance.uint("subclusterId"),
        }
    }

    /// Whether the instance serves all its shards.
    fn is_available(&self) -> bool {
        self.shards.iter().all(|shard| shard.state == ShardState::Available)
    }
}

impl Placement {
    /// Reads the placement from a JSON document of the store.
    pub fn from_json(document: &Value) -> Result<Self, BadDocument> {
        jsonpb::read(document, &PLACEMENT).map(|placement| Self::from_canonical(&placement))
    }

    /// Reads the placement from a canonical `placementpb.Placement`.
    #[must_use]
    pub fn from_canonical(placement: &Map<String, Value>) -> Self {
        let instances = placement.object("instances").into_iter().flatten();
        let instances = instances.filter_map(|(id, instance)| {
            let mut instance = Instance::from_canonical(instance.as_object()?);
            if instance.id.is_empty() {
                instance.id.clone_from(id);
            }
            Some((id.clone(), instance))
        });

        Self {
            instances: instances.collect(),
            replicas: placement.uint("replicaFactor"),
            shards: placement.uint("numShards"),
            is_sharded: placement.flag("isSharded"),
            cutover_ns: placement.int("cutoverTime"),
            is_mirrored: placement.flag("isMirrored"),
            shard_set_max: placement.uint("maxShardSetId"),
            is_subclustered: placement.flag("isSubclustered"),
            instances_per_subcluster: placement.int("instancesPerSubcluster"),
        }
    }

    /// Whether `id` still has initializing shards without a source. It may mark these available at
    /// once.
    #[must_use]
    pub fn is_initializing(&self, id: &str) -> bool {
        self.instances.get(id).is_some_and(|instance| instance.shards.iter().any(is_fresh))
    }

    /// Marks the initializing shards of `id` without a source as available, since there is nothing
    /// to fetch.
    pub fn mark_available(&mut self, id: &str) {
        let Some(instance) = self.instances.get_mut(id) else { return };
        for shard in instance.shards.iter_mut().filter(|shard| is_fresh(shard)) {
            shard.state = ShardState::Available;
        }
    }

    /// Instances whose shards are not all available.
    #[must_use]
    pub fn unavailable(&self) -> Vec<&str> {
        let unavailable = self.instances.values().filter(|instance| !instance.is_available());
        unavailable.map(|instance| instance.id.as_str()).collect()
    }

    /// Adds instances to a placement without shards.
    pub fn add_stateless(&mut self, added: Vec<Instance>) -> Result<(), BadPlacement> {
        for instance in assign::by_id(added)?.into_values() {
            if self.instances.contains_key(&instance.id) {
                return Err(BadPlacement::InstanceExists(instance.id));
            }
            self.instances.insert(instance.id.clone(), instance);
        }

        if self.instances.len() > INSTANCES_MAX {
            return Err(BadPlacement::TooManyInstances);
        }
        Ok(())
    }

    /// Validates the invariants of every placement, and reports the first violation.
    pub fn check(&self) -> Result<(), BadPlacement> {
        if self.instances.len() > INSTANCES_MAX || self.shards > SHARDS_MAX {
            return Err(BadPlacement::TooLarge);
        }

        let mut owners = vec![0_u32; self.shards as usize];
        for (id, instance) in &self.instances {
            if *id != instance.id {
                return Err(BadPlacement::IdMismatch { id: instance.id.clone(), key: id.clone() });
            }
            check_shards(instance, &mut owners)?;
        }

        if !self.is_sharded {
            return Ok(());
        }

        for (shard, owners) in owners.iter().enumerate() {
            if *owners != self.replicas {
                return Err(BadPlacement::OwnerCount {
                    shard,
                    owners: *owners,
                    replicas: self.replicas,
                });
            }
        }

        Ok(())
    }
}

fn is_fresh(shard: &Shard) -> bool {
    shard.state == ShardState::Initializing && shard.source.is_empty()
}

/// Counts the owners of each shard; `owners` has one entry per shard of the placement.
fn check_shards(instance: &Instance, owners: &mut [u32]) -> Result<(), BadPlacement> {
    let mut before = None;
    for shard in &instance.shards {
        if before == Some(shard.id) {
            return Err(BadPlacement::DuplicateShard { id: instance.id.clone(), shard: shard.id });
        }

        before = Some(shard.id);
        let Some(owners) = owners.get_mut(shard.id as usize) else {
            let id = instance.id.clone();
            let shards = owners.len();
            return Err(BadPlacement::UnknownShard { id, shard: shard.id, shards });
        };

        if shard.state != ShardState::Leaving {
            *owners += 1;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests;
