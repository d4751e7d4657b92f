//! Records which instances hold the data of which shards. The record outlives the placement, so
//! that a deleted and recreated placement does not send reads to nodes that lack the data. It keeps
//! the epoch too, since nodes never adopt a lower one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{AdminError, Call};
use crate::Error;
use crate::documents::{Scope, parse};
use crate::kv::Versioned;
use crate::placement::{Placement, Shard};

/// The instances that have served shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners {
    shard_count: u64,
    replicas: u64,
    epoch: i64,
    by_instance: BTreeMap<String, BTreeSet<u32>>,
}

impl Owners {
    #[must_use]
    pub fn key(scope: &Scope) -> String {
        scope.own_key("shard-owners")
    }

    /// The owners in a placement; `None` as long as no instance serves.
    #[must_use]
    pub fn of(placement: &Placement) -> Option<Self> {
        let mut by_instance = shards_of(placement, Shard::is_held);
        by_instance.retain(|_, shards| !shards.is_empty());
        let shard_count = placement.shards.into();
        let replicas = placement.replicas.into();
        let epoch = placement.cutover_ns;
        (!by_instance.is_empty()).then_some(Self { shard_count, replicas, epoch, by_instance })
    }

    /// The number of shards in the record; 0 if there is none that can be read.
    pub(super) async fn recorded_shards(call: Call<'_>) -> Result<i64, Error> {
        let key = Self::key(call.scope);
        let owners = call.kv.get(&key).await?.and_then(|stored| Self::decode(&key, &stored).ok());
        Ok(owners.and_then(|owners| owners.shard_count.try_into().ok()).unwrap_or(0))
    }

    pub(super) const fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The record as a document.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { shard_count, replicas, epoch, by_instance } = self;
        let mut document = json!({ "numShards": shard_count, "replicaFactor": replicas });
        document["instances"] = json!(by_instance);
        // Nodes of releases without epochs rewrite a record that differs from their own.
        if *epoch != 0 {
            document["epoch"] = json!(epoch);
        }
        document.to_string().into_bytes()
    }

    pub(super) fn decode(key: &str, stored: &Versioned) -> Result<Self, Error> {
        let read = |mut document: Value| {
            Some(Self {
                shard_count: document["numShards"].as_u64()?,
                replicas: document["replicaFactor"].as_u64()?,
                epoch: document["epoch"].as_i64().unwrap_or(0),
                by_instance: serde_json::from_value(document.get_mut("instances")?.take()).ok()?,
            })
        };
        read(parse(key, stored)?).ok_or_else(|| Error::BadDocument {
            key: key.to_owned(),
            reason: "it does not say which instances own the shards".to_owned(),
        })
    }

    /// Rejects a new placement unless every owner gets the shards that it had.
    pub(super) fn check_kept(&self, new: &Placement) -> Result<(), AdminError> {
        let given = shards_of(new, |shard| !shard.is_joining());
        let is_kept = (self.shard_count, self.replicas) == (new.shards.into(), new.replicas.into())
            && self.by_instance.iter().all(|(id, shards)| given.get(id) == Some(shards));
        if is_kept { Ok(()) } else { Err(self.mismatch()) }
    }

    /// The instances of `dealt` with the shards that they had. Dealing them again would give other
    /// shards once any have moved.
    pub(super) fn restore(&self, dealt: &Placement) -> Result<Placement, AdminError> {
        let mut restored = dealt.clone();
        for (id, instance) in &mut restored.instances {
            let shards = self.by_instance.get(id).into_iter().flatten();
            instance.shards = shards.map(|shard| Shard::available(*shard)).collect();
        }

        let is_same = (self.shard_count, self.replicas)
            == (dealt.shards.into(), dealt.replicas.into())
            && self.by_instance.keys().all(|id| dealt.instances.contains_key(id));
        if !is_same || restored.complete(self.epoch > 0).is_err() {
            return Err(self.mismatch());
        }

        // An instance that the deleted placement did not have must be added, not listed.
        let mut pairs = restored.instances.values().zip(dealt.instances.values());
        if pairs.any(|(now, dealt)| now.shards.is_empty() && !dealt.shards.is_empty()) {
            return Err(self.mismatch());
        }
        Ok(restored)
    }

    fn mismatch(&self) -> AdminError {
        let Self { shard_count, replicas, by_instance, .. } = self;
        let ids: Vec<_> = by_instance.keys().map(String::as_str).collect();
        AdminError::bad_request(format!(
            "the deleted placement had {shard_count} shards in {replicas} replicas on the \
             instances [{}], which still hold the data. This one assigns shards differently, so \
             queries would miss samples. Send these instances and numbers to placement/init, which \
             gives each its shards back, or add ?force=true to accept the loss",
            ids.join(", ")
        ))
    }
}

fn shards_of(
    placement: &Placement,
    is_wanted: impl Fn(&Shard) -> bool,
) -> BTreeMap<String, BTreeSet<u32>> {
    let instances = placement.instances.iter().map(|(id, instance)| {
        let shards = instance.shards.iter().filter(|shard| is_wanted(shard));
        (id.clone(), shards.map(|shard| shard.id).collect())
    });
    instances.collect()
}
