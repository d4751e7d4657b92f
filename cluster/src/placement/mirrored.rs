//! Operations on a mirrored placement, whose instances form shard sets that own the same shards.
//!
//! The planner sees each set as one instance of a placement with one replica, and chooses the set
//! that a shard belongs to. The replicas of the shard then move there one after the other, since
//! only one may move at a time: [`Placement::finish`] starts the next move.
//!
//! Invariant: a shard belongs to the set of its joining replica. Without one, all its replicas are
//! in one set.

use m3_metric::btree;
use std::collections::{BTreeMap, BTreeSet};

use super::assign::{by_id, check_set};
use super::replicas::{by_shard, find};
use super::{BadChange, BadPlacement, Instance, Placement, Shard, ShardState};

/// The instance id under which the planner sees a whole shard set (instances that own the same
/// shards). It is zero-padded, so that the ids sort as the numbers do.
pub(super) fn set_id(set: u32) -> String {
    format!("{set:010}")
}

/// An instance without shards that stands for the whole shard set of `member` in planning.
fn set_of(member: &Instance) -> Instance {
    let id = set_id(member.shard_set);
    let weight = member.weight;
    let shard_set = member.shard_set;
    Instance { isolation_group: id.clone(), id, weight, shard_set, ..Instance::default() }
}

impl Placement {
    fn members(&self, set: u32) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(move |one| one.shard_set == set)
    }

    /// The members of a set, without one that is being replaced.
    fn staying_members(&self, set: u32) -> Vec<&Instance> {
        self.members(set).filter(|one| !one.is_leaving()).collect()
    }

    /// The source and the joining instance of a shard that moves.
    fn move_of(&self, shard: u32) -> Option<(&Instance, &Instance)> {
        self.instances.values().find_map(|one| {
            let joining = find(self, &one.id, shard).filter(|its| its.is_joining())?;
            Some((self.instances.get(&joining.source)?, one))
        })
    }

    /// For each shard, the id of the shard set (instances that own the same shards) that owns it. A
    /// moving shard counts for the set that it moves to.
    fn owning_sets(&self) -> Vec<u32> {
        let owner = |replicas: Vec<(&Instance, &Shard)>| {
            let decisive = replicas.iter().max_by_key(|(_, its)| its.is_joining());
            decisive.map_or(0, |(one, _)| one.shard_set)
        };
        by_shard(self).into_iter().map(owner).collect()
    }

    /// Whether the instance is in a shard set that is being removed.
    pub(super) fn is_in_leaving_set(&self, instance: &Instance) -> bool {
        self.is_mirrored && !self.owning_sets().contains(&instance.shard_set)
    }

    /// How many replicas of shards remain to be copied until all moves have ended. In a mirrored
    /// placement a shard's replicas move one after the other, so this includes those still waiting.
    #[must_use]
    pub fn copies_left(&self) -> usize {
        if !self.is_mirrored {
            return self.moving_count();
        }

        let left = |(replicas, set): (Vec<(&Instance, &Shard)>, u32)| {
            let must_move = |(one, its): &&(&Instance, &Shard)| {
                one.shard_set != set || its.state == ShardState::Leaving
            };
            replicas.iter().filter(must_move).count()
        };
        by_shard(self).into_iter().zip(self.owning_sets()).map(left).sum()
    }

    /// A placement for planning, with a replication factor of 1, in which each shard set (instances
    /// that own the same shards) is a single instance.
    fn of_sets(&self) -> Self {
        let mut sets = BTreeMap::<String, Instance>::new();
        let mut put = |member: &Instance, shard: Shard| {
            let set = sets.entry(set_id(member.shard_set)).or_insert_with(|| set_of(member));
            set.shards.push(shard);
        };
        for (shard, replicas) in (0..).zip(by_shard(self)) {
            match self.move_of(shard).filter(|(from, to)| from.shard_set != to.shard_set) {
                Some((from, to)) => {
                    put(from, Shard { state: ShardState::Leaving, ..Shard::available(shard) });
                    put(to, Shard { source: set_id(from.shard_set), ..Shard::initializing(shard) });
                }
                None => put(replicas[0].0, Shard::available(shard)),
            }
        }

        Self { instances: sets, replicas: 1, shards: self.shards, ..Self::default() }
    }

    /// Removes the replica of `shard` from the instance `id`, and returns it.
    fn take_replica(&mut self, id: &str, shard: u32) -> Option<Shard> {
        let shards = &mut self.instances.get_mut(id)?.shards;
        shards.binary_search_by_key(&shard, |one| one.id).ok().map(|at| shards.remove(at))
    }

    fn put_replica(&mut self, id: &str, shard: Shard) {
        if let Some(one) = self.instances.get_mut(id) {
            one.shards.insert(one.shards.partition_point(|its| its.id < shard.id), shard);
        }
    }

    fn set_state(&mut self, id: &str, shard: u32, state: ShardState) {
        if let Some(replica) = self.take_replica(id, shard) {
            self.put_replica(id, Shard { state, ..replica });
        }
    }

    /// Cancels the move of `shard`, and returns the id of the instance that it was leaving. `None`
    /// if the shard is not moving.
    fn take_back(&mut self, shard: u32) -> Option<String> {
        let (from, to) = self.move_of(shard).map(|(from, to)| (from.id.clone(), to.id.clone()))?;
        self.take_replica(&to, shard);
        self.set_state(&from, shard, ShardState::Available);
        Some(from)
    }

    /// Starts to move a replica of `shard` to a member of `set` that lacks it: the replica of
    /// `source`, or else one that is in another set.
    fn start_move(&mut self, shard: u32, set: u32, source: Option<&str>) {
        let has = |one: &Instance| find(self, &one.id, shard).is_some();
        let may_give = |one: &&Instance| source.map_or(one.shard_set != set, |id| one.id == id);
        let givers = self.instances.values().filter(may_give).filter(|one| has(one));
        let takers = || self.members(set).filter(|one| !has(one));

        // A move within an isolation group keeps the replicas in different groups meanwhile.
        let best = givers
            .flat_map(|from| takers().map(move |to| (from, to)))
            .min_by_key(|(from, to)| (to.is_leaving(), from.isolation_group != to.isolation_group));
        if let Some((source, to)) = best.map(|(from, to)| (from.id.clone(), to.id.clone())) {
            self.set_state(&source, shard, ShardState::Leaving);
            self.put_replica(&to, Shard { source, ..Shard::initializing(shard) });
        }
    }

    /// Call it when the instance `id` has finished copying `shards`. For each, starts to move the
    /// next replica that is still outside the shard set of `id` into that set.
    pub(super) fn continue_moves(&mut self, id: &str, shards: &[u32]) {
        let Some(set) = self.instances.get(id).map(|one| one.shard_set) else { return };
        shards.iter().for_each(|shard| self.start_move(*shard, set, None));
        self.remove_empty_sets();
    }

    fn remove_empty_sets(&mut self) {
        let with_shards = self.instances.values().filter(|one| !one.shards.is_empty());
        let sets: BTreeSet<u32> = btree::set(with_shards.map(|one| one.shard_set));
        self.instances.retain(|_, one| sets.contains(&one.shard_set));
    }

    /// Checks that every set which keeps shards is complete and valid.
    pub(super) fn check_sets(&self) -> Result<(), BadChange> {
        for set in btree::set(self.owning_sets()) {
            check_set(set, &self.staying_members(set), self.replicas)?;
        }
        Ok(())
    }

    /// Rejects a shard set without shards.
    pub fn check_sets_have_shards(&self) -> Result<(), BadChange> {
        let owning = btree::set(self.owning_sets());
        let is_idle = |one: &&Instance| one.shards.is_empty() && !owning.contains(&one.shard_set);
        match self.instances.values().find(is_idle) {
            Some(one) => Err(BadChange::IdleSet { id: one.id.clone(), shards: self.shards }),
            None => Ok(()),
        }
    }

    /// Calls `plan` on a simplified placement in which each shard set is a single instance. Then
    /// starts to move every shard that `plan` has given to another set.
    pub(super) fn plan_sets(
        &mut self,
        plan: impl FnOnce(&mut Self) -> Result<(), BadChange>,
    ) -> Result<(), BadChange> {
        // An instance that is still initializing has never served its shards, and so cannot be the
        // source of a move.
        let ids = self.instances.keys().filter(|id| self.is_initializing(id));
        let ids: Vec<String> = ids.cloned().collect();
        if !ids.is_empty() {
            return Err(BadChange::NotAvailable { ids });
        }

        let mut sets = self.of_sets();
        plan(&mut sets)?;
        for (shard, (before, set)) in
            (0..).zip(self.owning_sets().into_iter().zip(sets.owning_sets()))
        {
            if before != set {
                let source = self.take_back(shard).filter(|id| self.instances[id].shard_set != set);
                self.start_move(shard, set, source.as_deref());
            }
        }

        Ok(())
    }

    /// Fails while any shard is moving. It guards operations that redistribute shards among the
    /// shard sets: during moves, they could leave a member of a remaining set without any shard.
    pub(super) fn check_not_moving(&self) -> Result<(), BadChange> {
        if self.moving_count() > 0 { Err(BadChange::SetsDuringMoves) } else { Ok(()) }
    }

    /// Gives the weights in `changed` to all members of their sets.
    pub(super) fn share_weights(&mut self, changed: &[Instance]) {
        for given in changed.iter().filter(|given| given.weight != 0) {
            let set = self.instances[&given.id].shard_set;
            let members = self.instances.values_mut().filter(|one| one.shard_set == set);
            members.for_each(|one| one.weight = given.weight);
        }
    }

    /// Adds `added` as new shard sets, whose ids follow the highest that was ever used.
    pub(super) fn add_sets(&mut self, added: &[Instance]) -> Result<(), BadChange> {
        self.check_not_moving()?;
        let instances = by_id(added.to_vec())?;
        let replicas = self.replicas;
        let groups = Self { instances, replicas, ..Self::default() }.shard_sets();
        let groups = groups.map_err(|error| match error {
            BadPlacement::TooFewGroups => BadChange::NoWholeSet { replicas },
            other => other.into(),
        })?;
        self.insert_empty(added)?;

        let mut new = Vec::new();
        for members in groups.into_values() {
            self.shard_set_max = self.shard_set_max.checked_add(1).ok_or(BadPlacement::TooLarge)?;
            for one in self.instances.values_mut().filter(|one| members.contains(&one.id)) {
                one.shard_set = self.shard_set_max;
            }
            new.push(set_of(&self.instances[&members[0]]));
        }

        self.plan_sets(|sets| sets.add(&new))?;
        self.check_sets_have_shards()
    }

    /// Removes the shard sets whose members are `ids`.
    pub(super) fn remove_sets(&mut self, ids: &[String]) -> Result<(), BadChange> {
        let leaving: BTreeSet<u32> = btree::set(ids.iter().map(|id| self.instances[id].shard_set));
        for set in leaving.iter().copied() {
            let members: Vec<String> = self.members(set).map(|one| one.id.clone()).collect();
            let named = members.iter().filter(|id| ids.contains(id)).count();
            if named < members.len() {
                return Err(BadChange::PartOfSet { set, named, members });
            }
        }

        if self.owning_sets().iter().all(|set| leaving.contains(set)) {
            return Err(BadChange::LastSet);
        }

        self.plan_sets(|sets| {
            let leaving = leaving.into_iter().map(set_id);
            let leaving: Vec<_> = leaving.filter(|id| sets.instances.contains_key(id)).collect();
            sets.replace(&leaving, &[])
        })?;
        self.remove_empty_sets();
        Ok(())
    }

    /// Replaces each of `leaving` by one of `candidates`. As in M3, spare candidates are not used.
    pub(super) fn replace_members(
        &mut self,
        leaving: &[String],
        candidates: &[Instance],
    ) -> Result<(), BadChange> {
        let leaving = btree::set(leaving);
        if candidates.len() < leaving.len() {
            let leaving = leaving.len();
            let candidates = candidates.len();
            return Err(BadChange::TooFewCandidates { leaving, candidates });
        }

        for id in leaving {
            let new = self.successor(&self.instances[id], candidates)?;
            self.insert_empty(std::slice::from_ref(&new))?;
            self.hand_over(id, &new)?;
        }

        Ok(())
    }

    /// The unused candidate that fits best into the set of `old`.
    fn successor(&self, old: &Instance, candidates: &[Instance]) -> Result<Instance, BadChange> {
        let unused = candidates.iter().filter(|one| !self.instances.contains_key(&one.id));
        let equal: Vec<&Instance> = unused.filter(|one| one.weight == old.weight).collect();
        if equal.is_empty() {
            return Err(BadChange::OtherWeight { weight: old.weight });
        }

        let others = self.staying_members(old.shard_set).into_iter().filter(|one| one.id != old.id);
        let groups: Vec<String> = others.map(|one| one.isolation_group.clone()).collect();
        let fitting = equal.into_iter().filter(|one| !groups.contains(&one.isolation_group));
        let best = fitting.min_by_key(|one| one.isolation_group != old.isolation_group);
        let best = best.ok_or_else(|| BadChange::NoSuccessor { id: old.id.clone(), groups })?;
        Ok(Instance { shard_set: old.shard_set, ..best.clone() })
    }

    /// Moves all shards off the instance `id`, which `new` replaces. `id` may be dead, and a
    /// shard's move cannot finish while a replica that is not moving is down. So if another replica
    /// of a shard is moving to another shard set, that move is canceled, and the replica on `id`
    /// moves first.
    fn hand_over(&mut self, id: &str, new: &Instance) -> Result<(), BadChange> {
        let sets = self.owning_sets();
        for replica in self.instances[id].shards.clone() {
            let shard = replica.id;
            match replica.state {
                ShardState::Leaving => {}
                ShardState::Initializing => {
                    self.take_replica(id, shard);
                    self.put_replica(&new.id, replica);
                }
                ShardState::Available => {
                    if self.move_of(shard).is_some_and(|(from, to)| from.shard_set == to.shard_set)
                    {
                        return Err(BadChange::SecondMove { shard, id: id.to_owned() });
                    }
                    self.take_back(shard);
                    self.start_move(shard, sets[shard as usize], Some(id));
                }
            }
        }

        self.instances.retain(|other, one| other != id || !one.shards.is_empty());
        Ok(())
    }

    /// Cancels the moves from or to the shard sets of the instances `ids`, or all moves if `ids` is
    /// empty. A shard that already has a complete replica in its new set keeps moving.
    pub(super) fn cancel_in_sets(&mut self, ids: &[String]) -> Result<(), BadChange> {
        let named: BTreeSet<u32> = btree::set(ids.iter().map(|id| self.instances[id].shard_set));
        let is_named = |one: &Instance| named.is_empty() || named.contains(&one.shard_set);
        let mut canceled = Vec::new();
        let mut is_late = false;
        let mut joiners = BTreeSet::new();

        for (shard, replicas) in (0..).zip(by_shard(self)) {
            let found = self.move_of(shard).filter(|(from, to)| is_named(from) || is_named(to));
            let Some((from, to)) = found else { continue };
            if replicas.iter().all(|(one, its)| its.is_joining() || one.shard_set == from.shard_set)
            {
                canceled.push(shard);
                joiners.extend((from.shard_set == to.shard_set).then(|| to.id.clone()));
            } else {
                is_late = true;
            }
        }

        if is_late && canceled.is_empty() {
            return Err(BadChange::SetMoveHasProgressed);
        }

        canceled.into_iter().for_each(|shard| drop(self.take_back(shard)));
        self.instances.retain(|id, one| !one.shards.is_empty() || !joiners.contains(id));
        self.remove_empty_sets();
        self.check_sets().map_err(|_| BadChange::ReplaceHasProgressed)
    }
}
