//! The first placement of a service: which instance gets which shards.
//!
//! Each shard goes to the instances with the lowest load for their weight, each in another
//! isolation group. Ties are decided by id, so the same request gives the same placement. Shards
//! are dealt range by range, so that every instance has some for each of its cores.

use m3_metric::btree;
use std::collections::{BTreeMap, BTreeSet};

use super::mirrored::set_id;
use super::ranges::Ranges;
use super::{BadPlacement, Instance, Placement, PlacementKind, Shard};
use crate::limits::{INSTANCES_MAX, SHARDS_MAX};

impl Placement {
    /// Creates the first placement of a service with `instances`.
    pub fn init(
        kind: PlacementKind,
        instances: Vec<Instance>,
        shards: i64,
        replicas: i64,
    ) -> Result<Self, BadPlacement> {
        let mut instances = by_id(instances)?;
        if instances.is_empty() {
            return Err(BadPlacement::NoInstances);
        }

        for instance in instances.values_mut() {
            instance.shards = Vec::new();
        }

        if kind == PlacementKind::Stateless {
            return Ok(Self { instances, replicas: 1, ..Self::default() });
        }

        let shards = within("num_shards", shards, SHARDS_MAX)?;
        let instances_max = u32::try_from(INSTANCES_MAX).expect("the limit is small");
        let replicas = within("replication_factor", replicas, instances_max)?;
        let mut placement =
            Self { instances, replicas, shards, is_sharded: true, ..Self::default() };
        match kind {
            PlacementKind::Mirrored => placement.assign_mirrored()?,
            _ => placement.assign_sharded()?,
        }

        placement.instances.values_mut().for_each(|one| one.shards.sort_by_key(|shard| shard.id));
        debug_assert_eq!(placement.check(), Ok(()), "a first placement is valid");
        Ok(placement)
    }

    fn dealing_order(&self) -> Vec<u32> {
        let mut shards = Vec::from_iter(0..self.shards);
        let ranges = Ranges::of(self.shards);
        shards.sort_by_key(|shard| ranges.position(*shard));
        shards
    }

    fn assign_sharded(&mut self) -> Result<(), BadPlacement> {
        let mut candidates: Vec<Candidate> = self
            .instances
            .values()
            .map(|one| Candidate::new(&one.id, &one.isolation_group, one.weight))
            .collect();
        let groups: BTreeSet<&str> =
            btree::set(candidates.iter().map(|candidate| candidate.group.as_str()));
        check_groups(groups.len(), self.replicas)?;

        for shard in self.dealing_order() {
            for id in take_shard(&mut candidates, self.replicas) {
                let instance = self.instances.get_mut(&id).expect("candidates come from instances");
                instance.shards.push(Shard::initializing(shard));
            }
        }

        Ok(())
    }

    fn assign_mirrored(&mut self) -> Result<(), BadPlacement> {
        self.is_mirrored = true;
        let sets = self.shard_sets()?;
        self.shard_set_max = sets.keys().copied().max().unwrap_or(0);

        // A shard set counts as one candidate, and a shard needs only one: its members are the
        // replicas.
        let mut candidates: Vec<Candidate> = sets
            .iter()
            .map(|(set, members)| {
                let weight = self.instances[&members[0]].weight;
                Candidate::new(&set_id(*set), &set.to_string(), weight)
            })
            .collect();

        for shard in self.dealing_order() {
            for padded in take_shard(&mut candidates, 1) {
                let set: u32 = padded.parse().expect("the id is the padded set");
                for member in &sets[&set] {
                    let instance = self.instances.get_mut(member).expect("members are instances");
                    instance.shards.push(Shard::initializing(shard));
                }
            }
        }

        for (set, members) in &sets {
            for member in members {
                self.instances.get_mut(member).expect("members are instances").shard_set = *set;
            }
        }
        Ok(())
    }

    /// The members of each shard set, a group of instances that all own the same shards. If the
    /// instances name their sets, those are checked and used. If none does, the instances are
    /// grouped automatically.
    pub(super) fn shard_sets(&self) -> Result<BTreeMap<u32, Vec<String>>, BadPlacement> {
        let mut sets: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for instance in self.instances.values() {
            sets.entry(instance.shard_set).or_default().push(instance.id.clone());
        }

        if sets.contains_key(&0) {
            if sets.len() > 1 {
                return Err(BadPlacement::PartialShardSets);
            }
            return self.grouped_sets();
        }

        for (set, members) in &sets {
            let members: Vec<&Instance> = members.iter().map(|id| &self.instances[id]).collect();
            check_set(*set, &members, self.replicas)?;
        }

        Ok(sets)
    }

    /// Groups instances of equal weight from different isolation groups. The largest groups come
    /// first, so that as few instances as possible are left over.
    fn grouped_sets(&self) -> Result<BTreeMap<u32, Vec<String>>, BadPlacement> {
        // A placement that was set by hand may have a replication factor of 0. The loop below would
        // then make empty sets forever.
        let instances_max = u32::try_from(INSTANCES_MAX).expect("the limit is small");
        within("replication_factor", self.replicas.into(), instances_max)?;

        let mut by_weight: BTreeMap<u32, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for instance in self.instances.values().rev() {
            let groups = by_weight.entry(instance.weight).or_default();
            groups.entry(&instance.isolation_group).or_default().push(&instance.id);
        }

        let mut sets = BTreeMap::new();
        let mut set = 0;

        for groups in by_weight.values_mut() {
            loop {
                groups.retain(|_, ids| !ids.is_empty());
                if groups.is_empty() {
                    break;
                }

                check_groups(groups.len(), self.replicas)?;
                let mut fullest: Vec<&mut Vec<&str>> = groups.values_mut().collect();
                fullest.sort_by_key(|ids| std::cmp::Reverse(ids.len()));

                let members = fullest.iter_mut().take(self.replicas as usize);
                let members: Vec<String> =
                    members.filter_map(|ids| ids.pop()).map(str::to_string).collect();
                debug_assert_eq!(
                    members.len(),
                    self.replicas as usize,
                    "a set has all its members"
                );
                set += 1;
                sets.insert(set, members);
            }
        }

        Ok(sets)
    }
}

/// A candidate for shards, with its current load.
struct Candidate {
    id: String,
    group: String,
    weight: u64,
    load: u64,
}

impl Candidate {
    fn new(id: &str, group: &str, weight: u32) -> Self {
        let weight = u64::from(weight.max(1));
        Self { id: id.to_string(), group: group.to_string(), weight, load: 0 }
    }
}

/// Gives one shard to `replicas` candidates in different groups and returns their ids. There must
/// be that many groups.
fn take_shard(candidates: &mut [Candidate], replicas: u32) -> Vec<String> {
    let mut takers: Vec<String> = Vec::with_capacity(replicas as usize);
    let mut groups: Vec<String> = Vec::with_capacity(replicas as usize);

    for _ in 0..replicas {
        let least = candidates
            .iter_mut()
            .filter(|candidate| !groups.contains(&candidate.group))
            // (load + 1) / weight, compared without dividing.
            .min_by(|left, right| {
                let left_share = (left.load + 1) * right.weight;
                let right_share = (right.load + 1) * left.weight;
                left_share.cmp(&right_share).then_with(|| left.id.cmp(&right.id))
            });
        if let Some(candidate) = least {
            candidate.load += 1;
            takers.push(candidate.id.clone());
            groups.push(candidate.group.clone());
        }
    }
    debug_assert_eq!(takers.len(), replicas as usize, "there is a group for every replica");

    takers
}

pub(super) fn by_id(instances: Vec<Instance>) -> Result<BTreeMap<String, Instance>, BadPlacement> {
    if instances.len() > INSTANCES_MAX {
        return Err(BadPlacement::TooManyInstances);
    }

    let mut named = BTreeMap::new();
    for instance in instances {
        if instance.id.trim().is_empty() {
            return Err(BadPlacement::MissingId);
        }
        if let Some(twin) = named.insert(instance.id.clone(), instance) {
            return Err(BadPlacement::DuplicateInstance(twin.id));
        }
    }

    Ok(named)
}

/// Checks that a shard set has one member for each replica, with equal weights and in different
/// isolation groups.
pub(super) fn check_set(
    set: u32,
    members: &[&Instance],
    replicas: u32,
) -> Result<(), BadPlacement> {
    if members.len() != replicas as usize {
        return Err(BadPlacement::ShardSetSize { set, members: members.len(), replicas });
    }
    let groups: BTreeSet<&str> = btree::set(members.iter().map(|one| one.isolation_group.as_str()));
    check_groups(groups.len(), replicas)?;
    if members.iter().any(|one| one.weight != members[0].weight) {
        return Err(BadPlacement::ShardSetWeights { set });
    }
    Ok(())
}

fn check_groups(groups: usize, replicas: u32) -> Result<(), BadPlacement> {
    if groups < replicas as usize {
        return Err(BadPlacement::TooFewGroups);
    }
    Ok(())
}

fn within(name: &'static str, value: i64, max: u32) -> Result<u32, BadPlacement> {
    u32::try_from(value)
        .ok()
        .filter(|value| (1..=max).contains(value))
        .ok_or(BadPlacement::OutOfRange { name, value, max })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_not_grouped_into_sets_without_members() {
        let instance = Instance { shard_set: 0, ..Instance::local("a", 9000) };
        let instances = [("a".to_owned(), instance)].into();
        let placement = Placement { instances, replicas: 0, ..Placement::default() };

        let sets = placement.shard_sets();

        assert!(matches!(sets, Err(BadPlacement::OutOfRange { value: 0, .. })), "{sets:?}");
    }
}
