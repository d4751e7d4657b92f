//! What an operator can do to a placement with shards, and the guards of these operations.
//!
//! The guards come in M3's order: the instances exist or are absent, the zone, all shards are
//! available, the isolation groups. An operation only starts moves; the nodes finish them.

use m3_metric::btree;
use std::collections::BTreeSet;

use super::assign::by_id;
use super::plan::Plan;
use super::replicas::all;
use super::{BadChange, BadPlacement, Instance, Placement, Shard, ShardState};

/// A change of a placement's instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The instances take their share from the most loaded ones. One that is leaving stays.
    Add(Vec<Instance>),
    /// The shards of the instances go to the least loaded ones.
    Remove(Vec<String>),
    /// The candidates take the shards of the leaving instances. What their isolation groups forbid
    /// goes to the other instances.
    Replace { leaving: Vec<String>, candidates: Vec<Instance> },
    /// Takes back the moves to or from the instances; all moves if there are none.
    Cancel(Vec<String>),
    /// Changes the weights, isolation groups and endpoints that are not empty, and moves what that
    /// requires. Without instances it evens out the loads.
    Update(Vec<Instance>),
    /// Adds one replica of every shard, on the least loaded instances, including `added`.
    Raise { replicas: i64, added: Vec<Instance> },
}

impl Operation {
    /// The instances that the operation brings into the placement.
    #[must_use]
    pub fn added(&self) -> &[Instance] {
        match self {
            Self::Add(added)
            | Self::Replace { candidates: added, .. }
            | Self::Raise { added, .. } => added,
            Self::Remove(_) | Self::Cancel(_) | Self::Update(_) => &[],
        }
    }

    /// The instances that the operation takes out of the placement.
    #[must_use]
    pub fn leaving(&self) -> &[String] {
        match self {
            Self::Remove(leaving) | Self::Replace { leaving, .. } => leaving,
            _ => &[],
        }
    }
}

fn ids(instances: &[Instance]) -> Vec<String> {
    instances.iter().map(|one| one.id.clone()).collect()
}

impl Placement {
    /// Checks that the instances which `operation` changes or removes exist, that those it adds do
    /// not exist yet, and that at least one of the added is in `zone`.
    pub fn check_names(&self, operation: &Operation, zone: &str) -> Result<(), BadChange> {
        let existing = match operation {
            Operation::Cancel(ids) => ids.clone(),
            Operation::Update(changed) => by_id(changed.clone())?.into_keys().collect(),
            _ => operation.leaving().to_vec(),
        };
        if let Some(id) = existing.into_iter().find(|id| !self.instances.contains_key(id)) {
            return Err(BadChange::NotFound(id));
        }

        let added = by_id(operation.added().to_vec())?;
        let may_stay = |one: &Instance| {
            matches!(operation, Operation::Add(_))
                && (one.is_leaving() || self.is_in_leaving_set(one))
        };
        let is_taken = |id: &&String| self.instances.get(*id).is_some_and(|one| !may_stay(one));
        if let Some(id) = added.keys().find(is_taken) {
            return Err(BadPlacement::InstanceExists(id.clone()).into());
        }

        let needs_some = matches!(operation, Operation::Add(_) | Operation::Replace { .. });
        if (needs_some || !added.is_empty()) && !added.values().any(|one| one.zone == zone) {
            return Err(BadChange::OtherZone);
        }

        match operation {
            Operation::Remove(ids) if ids.is_empty() => {
                Err(BadChange::NoneNamed { field: "instanceIds" })
            }
            Operation::Replace { leaving, .. } if leaving.is_empty() => {
                Err(BadChange::NoneNamed { field: "leavingInstanceIDs" })
            }
            _ => Ok(()),
        }
    }

    /// The placement after `operation`, with a new epoch if a replica has changed. `force` permits
    /// the operation while shards are not available.
    pub fn apply(
        &self,
        operation: &Operation,
        zone: &str,
        force: bool,
        now_ns: i64,
    ) -> Result<Self, BadChange> {
        self.check_names(operation, zone)?;
        self.check_moves(self)?;

        let check_available = || {
            let ids: Vec<String> = self.unavailable().into_iter().map(str::to_owned).collect();
            if force || ids.is_empty() { Ok(()) } else { Err(BadChange::NotAvailable { ids }) }
        };
        let mut next = self.clone();

        match operation {
            _ if self.is_mirrored => next.apply_to_sets(operation, check_available())?,
            Operation::Cancel(ids) => next.cancel(ids)?,
            Operation::Remove(ids) if self.are_only_joining(ids) => next.cancel(ids)?,
            Operation::Update(changed) => {
                if next.update(changed) || changed.is_empty() {
                    check_available()?;
                    next.rebalance()?;
                }
            }
            Operation::Raise { replicas, added } => {
                self.check_next_factor(*replicas)?;
                check_available()?;
                next.raise(added)?;
            }
            Operation::Add(added) => {
                check_available()?;
                next.add(added)?;
            }
            Operation::Remove(_) | Operation::Replace { .. } => {
                check_available()?;
                next.replace(operation.leaving(), operation.added())?;
            }
        }

        next.check_moves(self)?;
        next.follow(self, now_ns);
        debug_assert_eq!(next.shards, self.shards, "an operation keeps the number of shards");
        debug_assert!(
            all(self)
                .filter(|(_, shard)| shard.is_held())
                .all(|(one, shard)| super::replicas::find(&next, &one.id, shard.id)
                    .is_some_and(Shard::is_held)),
            "an operation only starts moves: every instance keeps the data that it holds"
        );
        Ok(next)
    }

    /// Applies `operation` to a mirrored placement. `available` is the result of the caller's check
    /// that all shards are available. Its error is returned only for operations that would start
    /// new moves.
    fn apply_to_sets(
        &mut self,
        operation: &Operation,
        available: Result<(), BadChange>,
    ) -> Result<(), BadChange> {
        let exists = |one: &Instance| self.instances.contains_key(&one.id);
        match operation {
            Operation::Cancel(ids) => self.cancel_in_sets(ids)?,
            Operation::Add(added) if added.iter().all(exists) => {
                self.cancel_in_sets(&ids(added))?
            }
            Operation::Add(added) => available.and_then(|()| self.add_sets(added))?,
            Operation::Remove(ids) if self.have_no_data(ids) => self.cancel_in_sets(ids)?,
            Operation::Remove(ids) => available.and_then(|()| self.remove_sets(ids))?,
            Operation::Replace { leaving, candidates } => {
                available.and_then(|()| self.replace_members(leaving, candidates))?;
            }
            Operation::Update(changed) => {
                if self.update(changed) || changed.is_empty() {
                    available?;
                    self.check_not_moving()?;
                    self.share_weights(changed);
                    self.plan_sets(Self::rebalance)?;
                }
            }
            Operation::Raise { .. } => return Err(BadChange::RaiseOfSets),
        }
        self.check_sets()
    }

    /// Whether each of the instances is a replacement or in a new shard set, and no copy to it or
    /// to that set has finished.
    fn have_no_data(&self, ids: &[String]) -> bool {
        let is_new = |one: &Instance| one.shards.iter().all(Shard::is_joining);
        ids.iter().map(|id| &self.instances[id]).all(|one| {
            let is_member = |other: &&Instance| other.shard_set == one.shard_set;
            let members: Vec<&Instance> = self.instances.values().filter(is_member).collect();
            let is_candidate = members.len() > self.replicas as usize && is_new(one);
            is_candidate || members.into_iter().all(|its| is_new(its) && ids.contains(&its.id))
        })
    }

    /// Whether the instances have nothing but copies in progress, so that removing them cancels
    /// these.
    fn are_only_joining(&self, ids: &[String]) -> bool {
        let mut shards = ids.iter().map(|id| &self.instances[id].shards);
        shards.all(|shards| !shards.is_empty() && shards.iter().all(Shard::is_joining))
    }

    /// The instances that may get shards.
    fn staying(&self, leaving: &[String]) -> Vec<String> {
        let stays = |one: &&Instance| !one.is_leaving() && !leaving.contains(&one.id);
        self.instances.values().filter(stays).map(|one| one.id.clone()).collect()
    }

    pub(super) fn insert_empty(&mut self, added: &[Instance]) -> Result<(), BadPlacement> {
        let empty = |one: &Instance| Instance { shards: Vec::new(), ..one.clone() };
        self.add_stateless(added.iter().map(empty).collect())
    }

    fn cancel(&mut self, ids: &[String]) -> Result<(), BadChange> {
        let mut plan = Plan::new(self);
        self.replicas -= u32::from(plan.cancel(ids)?);
        plan.write(self)
    }

    pub(super) fn add(&mut self, added: &[Instance]) -> Result<(), BadChange> {
        let (returning, new): (Vec<Instance>, Vec<Instance>) =
            added.iter().cloned().partition(|one| self.instances.contains_key(&one.id));
        if !returning.is_empty() {
            self.cancel(&ids(&returning))?;
        }
        self.insert_empty(&new)?;
        let mut plan = Plan::new(self);
        plan.fill(&ids(added));
        plan.write(self)
    }

    pub(super) fn replace(
        &mut self,
        leaving: &[String],
        candidates: &[Instance],
    ) -> Result<(), BadChange> {
        self.insert_empty(candidates)?;
        let mut plan = Plan::new(self);
        let staying = self.staying(leaving);
        // With candidates, do not return shards that were moving to a leaving instance to their
        // source: a candidate takes over those moves too.
        plan.empty(leaving, if candidates.is_empty() { &staying } else { &[] })?;
        plan.distribute(&ids(candidates));

        let is_candidate = |id: &String| candidates.iter().any(|one| one.id == *id);
        plan.distribute(&staying.into_iter().filter(|id| !is_candidate(id)).collect::<Vec<_>>());
        plan.write(self)?;
        self.instances.retain(|id, one| !one.shards.is_empty() || !leaving.contains(id));
        Ok(())
    }

    /// Copies the weights, isolation groups and endpoints that are set in `changed` to the
    /// instances with the same ids. Returns whether a weight or an isolation group has changed.
    fn update(&mut self, changed: &[Instance]) -> bool {
        let mut is_uneven = false;
        for given in changed {
            let Some(one) = self.instances.get_mut(&given.id) else { continue };
            if given.weight != 0 && given.weight != one.weight {
                one.weight = given.weight;
                is_uneven = true;
            }
            if !given.isolation_group.is_empty() && given.isolation_group != one.isolation_group {
                one.isolation_group = given.isolation_group.clone();
                is_uneven = true;
            }

            if !given.endpoint.is_empty() && given.endpoint != one.endpoint {
                one.endpoint.clone_from(&given.endpoint);
                if let Some((host, port)) = given.endpoint.rsplit_once(':') {
                    one.hostname = host.to_owned();
                    one.port = port.parse().unwrap_or(one.port);
                }
            }
        }

        is_uneven
    }

    fn rebalance(&mut self) -> Result<(), BadChange> {
        let mut plan = Plan::new(self);
        let staying = self.staying(&[]);
        let groups: BTreeSet<&str> =
            btree::set(staying.iter().map(|id| self.instances[id].isolation_group.as_str()));
        if groups.len() < self.replicas as usize {
            return Err(BadPlacement::TooFewGroups.into());
        }

        plan.separate_groups()?;
        plan.distribute(&staying);
        plan.fill(&staying);
        plan.write(self)
    }

    fn check_next_factor(&self, requested: i64) -> Result<(), BadChange> {
        let replicas = self.replicas;
        if (1..i64::from(replicas)).contains(&requested) {
            return Err(BadChange::LowerFactor { replicas, requested });
        }
        if requested != i64::from(replicas) + 1 {
            return Err(BadChange::NotNextFactor { replicas, requested });
        }
        Ok(())
    }

    fn raise(&mut self, added: &[Instance]) -> Result<(), BadChange> {
        if self.moving_count() > 0 {
            return Err(BadChange::RaiseDuringMoves);
        }
        self.insert_empty(added)?;
        let mut plan = Plan::new(self);
        (0..self.shards).try_for_each(|shard| plan.add_replica(shard))?;
        plan.distribute(&self.staying(&[]));
        self.replicas += 1;
        plan.write(self)
    }

    /// Completes a lost placement that is being rebuilt from the record of which instance served
    /// which shards, by adding the replicas that no instance had served.
    ///
    /// If the old placement `had_moves` and a shard lacks just one of several replicas, that
    /// replica is copied as in a move. All other added replicas are marked available at once,
    /// preferably on instances without shards, which bootstrap their data.
    pub(crate) fn complete(&mut self, had_moves: bool) -> Result<(), BadChange> {
        let mut counts = vec![0_u32; self.shards as usize];
        for (_, shard) in all(self).filter(|(_, shard)| shard.is_held()) {
            let unknown = BadChange::OtherShardCount { shards: self.shards };
            *counts.get_mut(shard.id as usize).ok_or(unknown)? += 1;
        }

        let empty: Vec<String> = self
            .instances
            .values()
            .filter(|one| one.shards.is_empty())
            .map(|one| one.id.clone())
            .collect();

        let mut plan = Plan::new(self);
        for (shard, count) in (0..).zip(counts) {
            let missing = self.replicas.saturating_sub(count);
            if had_moves && missing == 1 && count > 0 {
                plan.add_replica(shard)?;
            } else {
                (0..missing).for_each(|_| plan.add_new(shard));
            }
        }

        plan.distribute(&empty);
        if had_moves {
            plan.distribute(&self.staying(&[]));
        }
        plan.write(self)?;

        let shards = self.instances.values_mut().flat_map(|one| &mut one.shards);
        let is_new = |shard: &&mut Shard| !shard.is_joining();
        shards.filter(is_new).for_each(|shard| shard.state = ShardState::Available);
        Ok(())
    }
}
