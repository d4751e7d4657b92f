//! Looks up the replicas of a shard in a placement, which lists them by instance.

use super::{Instance, Placement, Shard, ShardState};

/// The replica of `shard` on the instance `id`.
pub(super) fn find<'a>(placement: &'a Placement, id: &str, shard: u32) -> Option<&'a Shard> {
    let shards = &placement.instances.get(id)?.shards;
    shards.binary_search_by_key(&shard, |one| one.id).ok().map(|at| &shards[at])
}

/// All replicas, ordered by instance.
pub(super) fn all(placement: &Placement) -> impl Iterator<Item = (&Instance, &Shard)> {
    placement.instances.values().flat_map(|one| one.shards.iter().map(move |shard| (one, shard)))
}

/// The replicas of each shard.
pub(super) fn by_shard(placement: &Placement) -> Vec<Vec<(&Instance, &Shard)>> {
    let mut shards = vec![Vec::new(); placement.shards as usize];
    for (one, shard) in all(placement) {
        if let Some(replicas) = shards.get_mut(shard.id as usize) {
            replicas.push((one, shard));
        }
    }
    shards
}

impl Shard {
    /// Whether the instance has the shard's data.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.state != ShardState::Initializing
    }
}

impl Instance {
    /// Whether the instance is giving up all its shards, and is removed with the last one.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        !self.shards.is_empty() && self.shards.iter().all(|one| one.state == ShardState::Leaving)
    }
}

impl Placement {
    /// How many shards are being copied to another instance.
    #[must_use]
    pub fn moving_count(&self) -> usize {
        all(self).filter(|(_, shard)| shard.is_joining()).count()
    }
}
