//! The steps of shard moves, as they show in the placements that etcd stores.
//!
//! Faults aim at these steps. The placements are read here without the nodes' own topology, so that
//! a mistake in that does not hide itself.

use m3_cluster::placement::{Placement, Shard, ShardState};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Begin,
    Freeze,
    Finish,
    Thaw,
    Cancel,
}

fn replicas(placement: &Placement) -> impl Iterator<Item = (&str, &Shard)> {
    let instances = placement.instances.values();
    instances.flat_map(|one| one.shards.iter().map(|shard| (one.id.as_str(), shard)))
}

fn find<'a>(placement: &'a Placement, id: &str, shard: u32) -> Option<&'a Shard> {
    placement.instances.get(id)?.shards.iter().find(|one| one.id == shard)
}

fn is_joining(shard: &Shard) -> bool {
    shard.state == ShardState::Initializing && !shard.source.is_empty()
}

/// The shards that move, with the ids of their joiners.
pub(super) fn moves(placement: &Placement) -> impl Iterator<Item = (&str, &Shard)> {
    replicas(placement).filter(|(_, shard)| is_joining(shard))
}

/// The instances that have the samples of a shard.
pub(super) fn holders(placement: &Placement, shard: u32) -> impl Iterator<Item = &str> {
    let holds = move |one: &Shard| one.id == shard && one.state != ShardState::Initializing;
    replicas(placement).filter(move |(_, one)| holds(one)).map(|(id, _)| id)
}

/// The joiners that lose a frozen shard from one placement to the next, with that shard.
pub(super) fn canceled(before: &Placement, after: &Placement) -> Vec<(String, u32)> {
    let frozen = moves(before).filter(|(_, shard)| shard.cutover_ns != 0);
    let gone = frozen.filter(|(id, shard)| find(after, id, shard.id).is_none());
    gone.map(|(id, shard)| (id.to_owned(), shard.id)).collect()
}

/// The steps that lead from one placement to the next.
pub(super) fn between(before: &Placement, after: &Placement) -> BTreeSet<Step> {
    let is_new = |(id, shard): (&str, &Shard)| !find(before, id, shard.id).is_some_and(is_joining);
    let step = |(id, was): (&str, &Shard)| match find(after, id, was.id) {
        None => Some(Step::Cancel),
        Some(now) if !is_joining(now) => Some(Step::Finish),
        Some(now) if now.cutover_ns == was.cutover_ns => None,
        Some(now) if now.cutover_ns == 0 => Some(Step::Thaw),
        Some(_) => Some(Step::Freeze),
    };
    let begin = moves(after).any(is_new).then_some(Step::Begin);
    moves(before).filter_map(step).chain(begin).collect()
}

/// Checks what must hold for every change of a placement whose shards have been served.
pub(super) fn validate(before: &Placement, after: &Placement) -> Result<(), String> {
    let was = before.cutover_ns;
    let now = after.cutover_ns;
    if now < was || (now == was && !between(before, after).is_empty()) {
        return Err(format!("the epoch {now} follows {was}"));
    }

    for shard in 0..after.shards {
        let [held, holding] = [before, after].map(|one| holders(one, shard).count());
        if holding < held {
            return Err(format!("shard {shard} has {holding} holders after {held}"));
        }
        if moves(after).filter(|(_, moving)| moving.id == shard).count() > 1 {
            return Err(format!("shard {shard} has two moves"));
        }
    }

    Ok(())
}
