//! The canonical document of a placement: M3's JSON with every field, in M3's order.
//!
//! Core 0 of a node reads and writes the placement at each step of a move, and serves no write
//! meanwhile. With a thousand shards that takes tens of milliseconds by way of a JSON tree, which
//! [`crate::jsonpb`] needs to accept all spellings of a document.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Instance, Placement, Shard, ShardState};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredPlacement<'a> {
    #[serde(borrow)]
    instances: BTreeMap<String, StoredInstance<'a>>,
    replica_factor: u32,
    num_shards: u32,
    is_sharded: bool,
    #[serde(borrow)]
    cutover_time: Cow<'a, str>,
    is_mirrored: bool,
    max_shard_set_id: u32,
    is_subclustered: bool,
    instances_per_subcluster: i64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredInstance<'a> {
    id: String,
    isolation_group: String,
    zone: String,
    weight: u32,
    endpoint: String,
    #[serde(borrow)]
    shards: Vec<StoredShard<'a>>,
    shard_set_id: u32,
    hostname: String,
    port: u32,
    metadata: StoredMetadata,
    subcluster_id: u32,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredMetadata {
    debug_port: u32,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredShard<'a> {
    id: u32,
    state: &'a str,
    source_id: String,
    #[serde(borrow)]
    cutover_nanos: Cow<'a, str>,
    #[serde(borrow)]
    cutoff_nanos: Cow<'a, str>,
    redirect_to_shard_id: Option<u32>,
}

impl StoredShard<'_> {
    fn of(shard: &Shard) -> Self {
        Self {
            id: shard.id,
            state: shard.state.name(),
            source_id: shard.source.clone(),
            cutover_nanos: shard.cutover_ns.to_string().into(),
            cutoff_nanos: shard.cutoff_ns.to_string().into(),
            redirect_to_shard_id: shard.redirect,
        }
    }

    fn read(self) -> Option<Shard> {
        ShardState::NAMES.contains(&self.state).then_some(Shard {
            id: self.id,
            state: ShardState::from_name(self.state),
            source: self.source_id,
            cutover_ns: self.cutover_nanos.parse().ok()?,
            cutoff_ns: self.cutoff_nanos.parse().ok()?,
            redirect: self.redirect_to_shard_id,
        })
    }
}

impl StoredInstance<'_> {
    fn of(instance: &Instance) -> Self {
        Self {
            id: instance.id.clone(),
            isolation_group: instance.isolation_group.clone(),
            zone: instance.zone.clone(),
            weight: instance.weight,
            endpoint: instance.endpoint.clone(),
            shards: instance.shards.iter().map(StoredShard::of).collect(),
            shard_set_id: instance.shard_set,
            hostname: instance.hostname.clone(),
            port: instance.port,
            metadata: StoredMetadata { debug_port: instance.debug_port },
            subcluster_id: instance.subcluster,
        }
    }

    fn read(self) -> Option<Instance> {
        let shards: Vec<_> =
            self.shards.into_iter().map(StoredShard::read).collect::<Option<_>>()?;
        (!self.id.is_empty() && shards.is_sorted_by_key(|shard| shard.id)).then_some(Instance {
            id: self.id,
            isolation_group: self.isolation_group,
            zone: self.zone,
            weight: self.weight,
            endpoint: self.endpoint,
            shards,
            shard_set: self.shard_set_id,
            hostname: self.hostname,
            port: self.port,
            debug_port: self.metadata.debug_port,
            subcluster: self.subcluster_id,
        })
    }
}

impl Placement {
    /// The canonical document.
    #[must_use]
    pub fn to_document(&self) -> String {
        let instances =
            self.instances.iter().map(|(id, one)| (id.clone(), StoredInstance::of(one)));
        let stored = StoredPlacement {
            instances: instances.collect(),
            replica_factor: self.replicas,
            num_shards: self.shards,
            is_sharded: self.is_sharded,
            cutover_time: self.cutover_ns.to_string().into(),
            is_mirrored: self.is_mirrored,
            max_shard_set_id: self.shard_set_max,
            is_subclustered: self.is_subclustered,
            instances_per_subcluster: self.instances_per_subcluster,
        };
        serde_json::to_string(&stored).expect("all keys are strings")
    }

    /// The same as a tree, to be part of another document.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        serde_json::from_str(&self.to_document()).expect("the document is JSON")
    }

    /// Reads a canonical document; `None` for any other, which [`Self::from_json`] may still read.
    pub(crate) fn from_stored(document: &[u8]) -> Option<Self> {
        let stored: StoredPlacement<'_> = serde_json::from_slice(document).ok()?;
        let instances = stored.instances.into_iter().map(|(id, one)| Some((id, one.read()?)));
        Some(Self {
            instances: instances.collect::<Option<_>>()?,
            replicas: stored.replica_factor,
            shards: stored.num_shards,
            is_sharded: stored.is_sharded,
            cutover_ns: stored.cutover_time.parse().ok()?,
            is_mirrored: stored.is_mirrored,
            shard_set_max: stored.max_shard_set_id,
            is_subclustered: stored.is_subclustered,
            instances_per_subcluster: stored.instances_per_subcluster,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canonical_document_is_read_as_any_other() {
        let state = ShardState::Leaving;
        let source = "b\"".to_owned();
        let shard = Shard { id: 1, state, source, cutover_ns: 2, cutoff_ns: 3, redirect: Some(4) };
        let shards = vec![Shard::initializing(0), shard];
        let local = Instance::local("a", 5);
        let instance = Instance { shards, shard_set: 6, debug_port: 7, subcluster: 8, ..local };

        let placement = Placement {
            instances: [("a".to_owned(), instance)].into(),
            replicas: 9,
            shards: 10,
            is_sharded: true,
            cutover_ns: 11,
            shard_set_max: 12,
            instances_per_subcluster: 13,
            ..Placement::default()
        };
        let text = placement.to_document();

        let expected = r#"{"instances":{"a":{"id":"a","isolationGroup":"local","zone":"embedded",
            "weight":1,"endpoint":"127.0.0.1:5","shards":[{"id":0,"state":"INITIALIZING",
            "sourceId":"","cutoverNanos":"0","cutoffNanos":"0","redirectToShardId":null},{"id":1,
            "state":"LEAVING","sourceId":"b\"","cutoverNanos":"2","cutoffNanos":"3",
            "redirectToShardId":4}],"shardSetId":6,"hostname":"localhost","port":5,
            "metadata":{"debugPort":7},"subclusterId":8}},"replicaFactor":9,"numShards":10,
            "isSharded":true,"cutoverTime":"11","isMirrored":false,"maxShardSetId":12,
            "isSubclustered":false,"instancesPerSubcluster":13}"#;
        assert_eq!(text, expected.split_whitespace().collect::<String>());
        assert_eq!(Placement::from_stored(text.as_bytes()).as_ref(), Some(&placement));
        assert_eq!(Placement::from_json(&placement.to_json()).unwrap(), placement);

        for (from, to) in [("numShards", "num_shards"), ("LEAVING", "GONE"), ("\"11\"", "11")] {
            assert_eq!(Placement::from_stored(text.replace(from, to).as_bytes()), None, "{to}");
        }
    }
}
