//! Acks are counted for every shard; the texts are M3's.

use super::super::tests::{move_shard, new_placement, placement, random_placement};
use super::*;
use m3_testing::Random;

fn acks(level: WriteLevel) -> Acks {
    let topology = Topology::new(&placement(&["a", "b", "c"], 12, 3)).unwrap();
    Acks::new(&topology, level, ShardSet::all(12))
}

#[test]
fn two_of_three_are_a_majority() {
    let mut acks = acks(WriteLevel::Majority);
    assert_eq!(acks.verdict(), Verdict::Waiting);
    assert_eq!(acks.ack("a"), Verdict::Waiting);
    assert_eq!(acks.ack("a"), Verdict::Waiting, "the same node again");
    assert_eq!(acks.ack("x"), Verdict::Waiting, "a node that has none of the shards");
    assert_eq!(acks.fail("b", "its disk is full"), Verdict::Waiting);
    assert_eq!(acks.ack("c"), Verdict::Met);
}

#[test]
fn a_level_that_is_not_met_is_named_as_m3_does() {
    let mut acks = acks(WriteLevel::Majority);
    acks.ack("b");
    acks.fail("a", "no connection");
    let words = "failed to meet consistency level majority with 1/3 success, 3 nodes responded, \
                 errors: [error writing to host a: no connection \
                 error writing to host c: its disk is full]";
    assert_eq!(acks.fail("c", "its disk is full"), Verdict::Failed(words.to_owned()));
    assert_eq!(acks.ack("a"), Verdict::Met, "the part was sent again");
}

#[test]
fn nodes_without_a_response_fail_at_the_timeout() {
    let mut acks = acks(WriteLevel::All);
    acks.ack("b");
    assert!(acks.silent().map(|node| &**node).eq(["a", "c"]));
    let Verdict::Failed(words) = acks.fail_pending("no answer within 10s") else {
        panic!("it waits")
    };
    assert!(words.starts_with("failed to meet consistency level all with 1/3 success"), "{words}");
    assert!(words.contains("error writing to host c: no answer within 10s"), "{words}");
    assert_eq!(acks.silent().count(), 0);
}

#[test]
fn levels_differ_in_what_they_wait_for() {
    assert_eq!(acks(WriteLevel::None).verdict(), Verdict::Met);
    assert_eq!(acks(WriteLevel::One).ack("c"), Verdict::Met);
    let mut all = acks(WriteLevel::All);
    assert_eq!([all.ack("a"), all.ack("b")], [Verdict::Waiting, Verdict::Waiting]);
    assert!(matches!(all.fail("c", "down"), Verdict::Failed(_)));
}

/// While a shard moves from `a` to `d`, `a` counts, and what `d` may have does not.
#[test]
fn a_node_that_copies_a_shard_does_not_count() {
    let mut placement = placement(&["a", "b", "c"], 12, 3);
    move_shard(&mut placement, 5, "a", "d");
    let topology = Topology::new(&placement).unwrap();
    let mut touched = ShardSet::new(12);
    touched.insert(5);
    let mut acks = Acks::new(&topology, WriteLevel::Majority, touched);
    assert_eq!([acks.ack("d"), acks.ack("b")], [Verdict::Waiting, Verdict::Waiting]);
    assert_eq!(acks.ack("a"), Verdict::Met);
}

#[test]
fn one_node_of_a_new_placement_takes_no_majority() {
    let mut placement = new_placement(&["a", "b", "c"], 12, 3);
    placement.mark_available("a");
    let topology = Topology::new(&placement).unwrap();
    let acks = Acks::new(&topology, WriteLevel::Majority, ShardSet::all(12));
    let Verdict::Failed(words) = acks.verdict() else { panic!("it waits for nobody") };
    assert!(words.contains("with 0/3 success, 0 nodes responded, errors: []"), "{words}");
}

/// Compares the verdict with a count of the same responses shard by shard.
fn by_shard(topology: &Topology, level: WriteLevel, touched: &ShardSet, acked: &[&str]) -> bool {
    touched.iter().all(|shard| {
        let has = topology.serving(shard).filter(|one| acked.contains(&&*one.instance)).count();
        has >= level.needed(topology.owners(shard)) as usize
    })
}

#[test]
fn groups_count_as_shards_do() {
    let mut random = Random::new("groups_count_as_shards_do");
    for _ in 0..3_000 {
        let topology = Topology::new(&random_placement(&mut random)).unwrap();
        let level = WriteLevel::ALL[random.below(4_usize)];
        let mut touched = ShardSet::new(topology.shard_count());
        for _ in 0..random.below(8_u32) {
            touched.insert(random.below(topology.shard_count()));
        }

        let mut acks = Acks::new(&topology, level, touched.clone());
        let mut acked = Vec::<&str>::new();
        let mut failed = Vec::<&str>::new();
        let nodes: Vec<&str> = topology.instances().map(|id| &**id).collect();

        for _ in 0..random.below(12_u32) {
            let node = nodes[random.below(nodes.len())];
            let verdict = if random.below(2_u32) == 0 {
                acked.push(node);
                acks.ack(node)
            } else {
                failed.push(node);
                acks.fail(node, "down")
            };
            assert_eq!(verdict, acks.verdict());
        }

        let hoped: Vec<&str> =
            nodes.iter().copied().filter(|id| acked.contains(id) || !failed.contains(id)).collect();
        let is_right = match acks.verdict() {
            Verdict::Met => by_shard(&topology, level, &touched, &acked),
            Verdict::Waiting => {
                !by_shard(&topology, level, &touched, &acked)
                    && by_shard(&topology, level, &touched, &hoped)
            }
            Verdict::Failed(_) => !by_shard(&topology, level, &touched, &hoped),
        };

        let verdict = acks.verdict();
        assert!(is_right, "{verdict:?} of {level} after {acked:?}, {failed:?}: {topology:#?}");
        assert_ne!(acks.fail_pending("late"), Verdict::Waiting);
    }
}
