//! How even nodes and cores are, and what a large placement costs.
//!
//! `cargo test -p m3-cluster --release figures -- --ignored --nocapture` prints the figures.

use std::collections::BTreeSet;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;

use super::super::replicas::by_shard;
use super::super::{Instance, Operation, Placement, SHARDS_DEFAULT};
use super::{instance, served, settled};
use crate::admin::Owners;

/// Node `number` of a cluster with so many isolation groups.
fn node(number: u32, groups: u32) -> Instance {
    let id = format!("m3ring-{number:03}");
    let endpoint = format!("{id}.m3ring.monitoring.svc:9000");
    Instance { endpoint, ..instance(&id, &format!("group-{}", number % groups), 1) }
}

fn dealt(nodes: u32, groups: u32, shards: u32) -> Placement {
    served(&(0..nodes).map(|number| node(number, groups)).collect::<Vec<_>>(), shards, 3)
}

/// The placements on the way from 3 to `nodes` nodes, which are added one at a time.
fn grown(nodes: u32, groups: u32, shards: u32) -> Vec<Placement> {
    let mut all = vec![dealt(3, groups, shards)];
    for number in 3..nodes {
        let add = Operation::Add(vec![node(number, groups)]);
        all.push(settled(all.last().unwrap().apply(&add, "", false, 0).unwrap()));
    }
    all
}

fn largest_over_mean(loads: &[usize]) -> f64 {
    (loads.iter().max().unwrap() * loads.len()) as f64 / loads.iter().sum::<usize>() as f64
}

fn per_node(placement: &Placement) -> f64 {
    largest_over_mean(&placement.instances.values().map(|one| one.shards.len()).collect::<Vec<_>>())
}

/// The series of the fullest core in the cluster over the mean, for evenly distributed hashes.
fn per_core(placement: &Placement, core_count: u16) -> f64 {
    let map = ShardMap { num_shards: LOCAL_SHARDS, core_count, hash_seed: 0 };
    // The hashes of a shard repeat after so many, modulo the local shards.
    let period = LOCAL_SHARDS >> (placement.shards | LOCAL_SHARDS).trailing_zeros();
    let mut loads = Vec::new();
    for one in placement.instances.values() {
        let mut cores = vec![0; core_count.into()];
        for shard in &one.shards {
            for hash in (0..period).map(|turn| shard.id + turn * placement.shards) {
                cores[usize::from(map.core_of(map.shard_of_hash(hash)).0)] += 1;
            }
        }
        loads.extend(cores);
    }

    largest_over_mean(&loads)
}

fn replica_sets(placement: &Placement) -> usize {
    let shards = by_shard(placement);
    let sets = shards.iter().map(|all| all.iter().map(|(one, _)| &one.id).collect::<Vec<_>>());
    sets.collect::<BTreeSet<_>>().len()
}

fn assert_even(placement: &Placement) {
    let nodes = per_node(placement);
    let cores = per_core(placement, 32);
    let count = placement.instances.len();
    let shards = placement.shards;
    assert!(nodes <= 1.1 && cores <= 1.25, "{count} nodes, {shards} shards: {nodes}, {cores}");
}

#[test]
fn a_new_placement_loads_all_nodes_and_cores() {
    for nodes in [3, 4, 7, 12, 24, 31, 48_u32] {
        assert_even(&dealt(nodes, nodes, (64 * nodes).next_power_of_two()));
    }
    for nodes in [3, 12, 48] {
        let placement = dealt(nodes, 3, SHARDS_DEFAULT);
        assert_even(&placement);
        assert_eq!(replica_sets(&placement), nodes as usize / 3);
    }
}

#[test]
fn a_cluster_stays_even_while_it_grows() {
    grown(48, 48, SHARDS_DEFAULT).iter().for_each(assert_even);
    // With an even number, that takes more than four shards for each core.
    grown(12, 12, 1024).iter().for_each(assert_even);
    // Three groups have the same share each, so nodes are even only when the groups are.
    grown(48, 3, SHARDS_DEFAULT).iter().step_by(3).for_each(assert_even);
}

fn packed_len(document: &[u8]) -> usize {
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    packed.write_all(document).unwrap();
    packed.finish().unwrap().len()
}

#[test]
#[ignore = "prints figures"]
fn figures_of_balance() {
    println!("worst at 3 to 48 nodes: per node | per core at 2 8 32 48 64 cores | sets at 48");
    let show = |name: &str, all: &[Placement]| {
        let worst = |of: &dyn Fn(&Placement) -> f64| all.iter().map(of).fold(0.0, f64::max);
        let cores = [2, 8, 32, 48, 64].map(|cores| worst(&|one| per_core(one, cores)));
        let sets = replica_sets(all.last().unwrap());
        println!("{name}: {:.3} | {cores:.3?} | {sets}", worst(&per_node));
    };
    let usual = (3..=48_u32).map(|nodes| dealt(nodes, nodes, (64 * nodes).next_power_of_two()));
    show("init, 64 per node rounded up", &usual.collect::<Vec<_>>());

    for shards in [256, SHARDS_DEFAULT, 1024, 4096] {
        let all: Vec<_> = (3..=48).map(|nodes| dealt(nodes, nodes, shards)).collect();
        show(&format!("init, {shards}"), &all);
        show(&format!("grown, {shards}"), &grown(48, 48, shards));
        let all: Vec<_> = grown(48, 3, shards).into_iter().step_by(3).collect();
        show(&format!("grown in 3 groups, {shards}"), &all);
    }
}

#[test]
#[ignore = "prints figures"]
#[expect(clippy::disallowed_methods, reason = "the figures include times")]
fn figures_of_scale() {
    for (nodes, shards) in [(100, SHARDS_DEFAULT), (100, 8191), (1000, 8191)] {
        let mut placement = grown(nodes, nodes + 1, shards).pop().unwrap();
        // Real epochs have 19 digits.
        for shard in placement.instances.values_mut().flat_map(|one| &mut one.shards) {
            shard.cutover_ns = 1_800_000_000_000_000_000 + shard.cutover_ns * 987_654_321_987;
        }

        let document = placement.to_json().to_string().into_bytes();
        let record = Owners::of(&placement).unwrap().encode();
        let began = std::time::Instant::now();
        let read = Placement::from_json(&serde_json::from_slice(&document).unwrap()).unwrap();
        crate::Topology::new(&read).unwrap();

        println!(
            "{nodes} nodes, {shards} shards: {} bytes, {} packed; record {}, {} packed; adopted in \
             {:?}; {:.3} per node; {} sets, {} if dealt",
            document.len(),
            packed_len(&document),
            record.len(),
            packed_len(&record),
            began.elapsed(),
            per_node(&placement),
            replica_sets(&placement),
            replica_sets(&dealt(nodes, nodes, shards)),
        );

        let new = vec![node(nodes, nodes + 1)];
        let old = vec![node(0, 1).id];
        let replace = Operation::Replace { leaving: old.clone(), candidates: new.clone() };
        let operations = [
            ("add", Operation::Add(new)),
            ("replace", replace),
            ("remove", Operation::Remove(old)),
        ];

        for (name, operation) in operations {
            let began = std::time::Instant::now();
            let next = placement.apply(&operation, "", false, 0).unwrap();
            let took = began.elapsed();
            let joiners =
                next.instances.values().filter(|one| one.shards.iter().any(|its| its.is_joining()));
            println!(
                "  {name}: {} moves to {} nodes, {took:?}",
                next.moving_count(),
                joiners.count()
            );
        }
    }
}
