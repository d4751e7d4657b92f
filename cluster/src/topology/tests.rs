//! What a placement says by shard; and the placements that the other tests here use.

use super::*;
use crate::placement::{Instance, LOCAL_ID, PlacementKind, SHARDS_PER_HOST};
use m3_testing::Random;
use std::collections::BTreeMap;

/// A placement with `nodes`, each in an isolation group of its own, that nobody serves yet.
pub(super) fn new_placement(nodes: &[&str], shards: i64, replicas: i64) -> Placement {
    let instance =
        |id: &&str| Instance { isolation_group: id.to_string(), ..Instance::local(id, 9000) };
    let instances = nodes.iter().map(instance).collect();
    Placement::init(PlacementKind::Sharded, instances, shards, replicas).unwrap()
}

/// A placement whose `nodes` serve all their shards.
pub(super) fn placement(nodes: &[&str], shards: i64, replicas: i64) -> Placement {
    let mut placement = new_placement(nodes, shards, replicas);
    nodes.iter().for_each(|id| placement.mark_available(id));
    placement
}

/// `shard` begins to move from the instance `from` to `to`, which may be new.
pub(super) fn move_shard(placement: &mut Placement, shard: u32, from: &str, to: &str) {
    let shards = &mut placement.instances.get_mut(from).unwrap().shards;
    let moved = shards.iter_mut().find(|found| found.id == shard).unwrap();
    moved.state = ShardState::Leaving;

    let state = ShardState::Initializing;
    let source = from.to_owned();
    let copy = Shard { state, source, ..moved.clone() };
    let taker = placement.instances.entry(to.to_owned());
    let taker = taker.or_insert_with(|| Instance::local(to, 9000));
    taker.shards.push(copy);
    taker.shards.sort_by_key(|shard| shard.id);
}

/// A placement with moves under way, and some shards that are new. It has the nodes `n0` to `n6`.
pub(super) fn random_placement(random: &mut Random) -> Placement {
    let names: Vec<String> = (0..1 + random.below(7_u32)).map(|at| format!("n{at}")).collect();
    let ids: Vec<&str> = names.iter().map(String::as_str).collect();
    let replicas = 1 + random.below(names.len());
    let shards = 1 + random.below(20_u32);
    let mut placement = new_placement(&ids, shards.into(), replicas.try_into().unwrap());
    for id in &ids {
        if random.below(8_u32) > 0 {
            placement.mark_available(id);
        }
    }

    for shard in 0..shards {
        let has = |id: &&str| placement.instances[*id].shards.iter().any(|one| one.id == shard);
        let from = ids.iter().copied().find(has).unwrap();
        let to = ids.iter().copied().find(|id| !has(id));
        if let Some(to) = to.filter(|_| random.below(3_u32) == 0) {
            move_shard(&mut placement, shard, from, to);
        }
    }

    placement
}

fn three_nodes() -> Placement {
    placement(&["a", "b", "c"], 12, 3)
}

fn serving(topology: &Topology, shard: u32) -> Vec<&str> {
    topology.serving(shard).map(|replica| &*replica.instance).collect()
}

#[test]
fn a_standalone_node_has_all_shards() {
    let standalone = Topology::standalone(LOCAL_ID, SHARDS_PER_HOST);
    let local = vec![Instance::local(LOCAL_ID, 9000)];
    let shards = i64::from(SHARDS_PER_HOST);
    let mut placement = Placement::init(PlacementKind::Sharded, local, shards, 1).unwrap();
    assert_eq!(Topology::new(&placement).unwrap().primary(0), None, "it is not ready yet");
    placement.mark_available(LOCAL_ID);
    assert_eq!(Topology::new(&placement).unwrap(), standalone);
    assert!((0..SHARDS_PER_HOST).all(|shard| standalone.is_served_by(shard, LOCAL_ID)));
    assert!(!standalone.is_served_by(SHARDS_PER_HOST, LOCAL_ID), "there is no such shard");
}

#[test]
fn queries_use_all_nodes() {
    let topology = Topology::new(&three_nodes()).unwrap();
    let mut shards = BTreeMap::<&str, u32>::new();
    for shard in 0..topology.shard_count() {
        *shards.entry(&topology.primary(shard).unwrap().instance).or_default() += 1;
    }
    assert_eq!(shards, BTreeMap::from([("a", 4), ("b", 4), ("c", 4)]));
}

/// While a shard moves from `a` to `d`, `a` does all that it did, and `d` nothing.
#[test]
fn a_shard_that_moves_is_served_by_as_many_as_before() {
    let mut placement = three_nodes();
    move_shard(&mut placement, 5, "a", "d");

    let topology = Topology::new(&placement).unwrap();
    assert_eq!(serving(&topology, 5), ["a", "b", "c"]);
    assert_eq!((topology.replicas(5).len(), topology.owners(5)), (4, 3));
    assert!(!topology.is_served_by(5, "d"));
    assert_eq!(topology.primary(5), Topology::new(&three_nodes()).unwrap().primary(5));

    placement.instances.get_mut("a").unwrap().shards.remove(5);
    placement.instances.get_mut("d").unwrap().shards[0].state = ShardState::Available;
    let topology = Topology::new(&placement).unwrap();
    assert_eq!(serving(&topology, 5), ["b", "c", "d"]);
}

#[test]
fn an_invalid_forced_placement_is_rejected() {
    let mut placement = three_nodes();
    placement.instances.get_mut("a").unwrap().shards.pop();
    let error = Topology::new(&placement).unwrap_err();
    assert!(error.to_string().starts_with("shard 11 has 2 owners"), "{error}");
}

/// The nodes of a new placement begin one after the other. What the first one has alone would be
/// lost to the others.
#[test]
fn the_first_node_of_a_new_placement_is_no_majority() {
    let mut placement = new_placement(&["a", "b", "c"], 12, 3);
    placement.mark_available("b");
    let topology = Topology::new(&placement).unwrap();
    assert_eq!(serving(&topology, 0), ["b"]);
    assert_eq!(topology.owners(0), 3);
}

#[test]
fn a_frozen_shard_counts_its_new_owners_with_the_joining_one_down() {
    let mut placement = three_nodes();
    move_shard(&mut placement, 5, "a", "d");
    assert!(placement.freeze("d", &[5], 100) && !placement.freeze("d", &[5], 200));
    let topology = Topology::new(&placement).unwrap();
    assert_eq!((serving(&topology, 5), topology.owners(5)), (vec!["b", "c"], 3));
    assert_eq!((topology.epoch(), topology.moves()[0].frozen_at), (100, Some(100)));
    let is_enough = |ids: &[&str]| topology.is_enough(5, |id| ids.contains(&id));
    assert!(is_enough(&["a"]) && is_enough(&["b", "c"]) && !is_enough(&["b"]));

    assert!(placement.finish("d", &[(5, 100)], 50), "a clock that is behind stops nothing");
    let topology = Topology::new(&placement).unwrap();
    assert_eq!((serving(&topology, 5), topology.epoch()), (vec!["b", "c", "d"], 101));
    assert_eq!(["a", "b", "d"].map(|id| topology.last_gain(id)), [0, 101, 101]);
}

#[test]
fn a_thaw_voids_the_finish_of_that_freeze() {
    let mut placement = placement(&["a"], 1, 1);
    move_shard(&mut placement, 0, "a", "b");
    placement.freeze("b", &[0], 100);
    assert!(placement.thaw(100, 200) && !placement.thaw(100, 300));
    let topology = Topology::new(&placement).unwrap();
    assert_eq!((serving(&topology, 0), topology.last_gain("a")), (vec!["a"], 200));
    placement.freeze("b", &[0], 400);
    assert!(!placement.finish("b", &[(0, 100)], 500) && placement.finish("b", &[(0, 400)], 500));
    assert!(placement.instances.keys().eq(["b"]), "an instance goes with its last shard");
}
