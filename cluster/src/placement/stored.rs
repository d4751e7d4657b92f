//! Reads a placement in exactly the form that [`Placement::to_json`] writes.
//!
//! Core 0 of every node reads the placement at each step of a move, and serves no write meanwhile.
//! With a thousand shards that takes tens of milliseconds by way of [`crate::jsonpb`], which
//! accepts all spellings of a document.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Instance, Placement, Shard, ShardState};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredPlacement<'a> {
    instances: BTreeMap<String, StoredInstance<'a>>,
    replica_factor: u32,
    num_shards: u32,
    is_sharded: bool,
    cutover_time: &'a str,
    is_mirrored: bool,
    max_shard_set_id: u32,
    is_subclustered: bool,
    instances_per_subcluster: u32,
}

#[derive(Deserialize)]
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

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredMetadata {
    debug_port: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StoredShard<'a> {
    id: u32,
    state: &'a str,
    source_id: String,
    cutover_nanos: &'a str,
    cutoff_nanos: &'a str,
    redirect_to_shard_id: Option<u32>,
}

impl StoredShard<'_> {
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
            instances_per_subcluster: stored.instances_per_subcluster.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canonical_document_is_read_as_any_other() {
        let (state, source) = (ShardState::Leaving, "b\"".to_owned());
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
        let text = placement.to_json().to_string();
        assert_eq!(Placement::from_stored(text.as_bytes()).as_ref(), Some(&placement));
        assert_eq!(Placement::from_json(&placement.to_json()).unwrap(), placement);
        for (from, to) in [("numShards", "num_shards"), ("LEAVING", "GONE"), ("\"11\"", "11")] {
            assert_eq!(Placement::from_stored(text.replace(from, to).as_bytes()), None, "{to}");
        }
    }
}
