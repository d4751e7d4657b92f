//! Shard sets are added, removed and repaired, and their members end with the same shards.

use std::collections::BTreeMap;

use m3_testing::Random;

use super::super::replicas::{all, find};
use super::super::{Instance, Operation, Placement, PlacementKind, Shard};
use super::{finish, init, instance, joining};

/// Instances such as `a1`, whose digit is the isolation group.
fn nodes(ids: &str) -> Vec<Instance> {
    ids.split(' ').map(|id| instance(id, &id[1..], 1)).collect()
}

fn names(ids: &str) -> Vec<String> {
    ids.split_whitespace().map(String::from).collect()
}

fn replace(leaving: &str, candidates: Vec<Instance>) -> Operation {
    Operation::Replace { leaving: names(leaving), candidates }
}

fn tier(ids: &str, replicas: u32) -> Placement {
    let mut tier = init(PlacementKind::Mirrored, &nodes(ids), 12, replicas.into()).unwrap();
    names(ids).iter().for_each(|id| tier.mark_available(id));
    tier
}

fn forced(tier: &Placement, operation: &Operation) -> Placement {
    tier.apply(operation, "", true, 0).unwrap()
}

fn joiners(tier: &Placement) -> Vec<String> {
    tier.instances.keys().filter(|id| !joining(tier, id).is_empty()).cloned().collect()
}

/// Finishes all moves, checks the shard sets, and describes them as `members:shards`.
fn settle(mut tier: Placement) -> String {
    while let Some(id) = joiners(&tier).pop() {
        let shards = joining(&tier, &id);
        let left = tier.copies_left();
        finish(&mut tier, &id, &shards);
        tier.check_moves(&tier).unwrap();
        assert_eq!(tier.copies_left(), left - shards.len());
    }

    let mut sets = BTreeMap::<u32, Vec<&Instance>>::new();
    tier.instances.values().for_each(|one| sets.entry(one.shard_set).or_default().push(one));

    let describe = |members: Vec<&Instance>| {
        let shards = |one: &Instance| one.shards.iter().map(|its| its.id).collect::<Vec<_>>();
        let first = shards(members[0]);
        assert!(members.len() == tier.replicas as usize && !first.is_empty(), "{tier:?}");
        assert!(members.iter().all(|one| shards(one) == first), "{tier:?}");
        let ids: String = members.iter().map(|one| one.id.as_str()).collect();
        format!("{ids}:{}", first.len())
    };
    sets.into_values().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn sets_are_added_and_removed_whole_and_members_replaced() {
    let two = tier("a1 a2 b1 b2", 2);
    for (operation, copies, result) in [
        (Operation::Add(nodes("c2 c3")), 8, "a1a2:4 b1b2:4 c2c3:4"),
        (Operation::Remove(names("a1 a2")), 12, "b1b2:12"),
        (replace("a1", nodes("x2 c3")), 6, "a2c3:6 b1b2:6"),
        (replace("a1 b2", nodes("d2 c1")), 12, "a2c1:6 b1d2:6"),
        (Operation::Update(vec![instance("a1", "", 3)]), 6, "a1a2:9 b1b2:3"),
    ] {
        let moving = two.apply(&operation, "", false, 0).unwrap();
        assert_eq!(moving.copies_left(), copies);
        assert_eq!(settle(forced(&moving, &Operation::Cancel(Vec::new()))), "a1a2:6 b1b2:6");
        assert_eq!(settle(moving), result);
    }
}

#[test]
fn what_would_break_a_set_is_rejected_in_the_words_of_m3() {
    let two = tier("a1 a2 b1 b2", 2);
    for (operation, text) in [
        (Operation::Add(nodes("c1")), "no valid instance for mirror placement"),
        (Operation::Add(nodes("c1 d1")), "no valid instance for mirror placement"),
        (Operation::Remove(names("a1")), "found 1 count of shard set id 1, expecting 2"),
        (Operation::Remove(names("a1 a2 b1 b2")), "delete the placement instead"),
        (replace("a1", nodes("c2")), "no valid instance for mirror placement"),
        (replace("a1", vec![instance("c", "1", 2)]), "could not find instances with weight 1"),
        (replace("a1 b1", nodes("c1")), "could not replace 2 instances with 1 instances"),
        (replace("a1 a2", nodes("c1 c2")), "one instance after the other"),
        (Operation::Update(vec![instance("a1", "2", 0)]), "not enough isolation groups"),
        (Operation::Raise { replicas: 3, added: nodes("c3") }, "cannot be changed"),
    ] {
        let error = two.apply(&operation, "", true, 0).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn a_new_set_whose_member_dies_can_be_repaired_or_removed() {
    let mut half = forced(&tier("a1 a2", 2), &Operation::Add(nodes("b1 b2")));
    assert_eq!(settle(forced(&half, &Operation::Remove(names("b1 b2")))), "a1a2:12");
    let shards = joining(&half, "b1");
    finish(&mut half, "b1", &shards);
    assert!(half.apply(&Operation::Cancel(Vec::new()), "", false, 0).is_err());
    assert_eq!(settle(forced(&half, &Operation::Remove(names("b1 b2")))), "a1a2:12");

    for (dead, result) in
        [("b1", "a1a2:6 b2c3:6"), ("b2", "a1a2:6 b1c3:6"), ("a2", "a1c3:6 b1b2:6")]
    {
        let repaired = forced(&half, &replace(dead, nodes("c3")));
        assert!(repaired.instances.get(dead).is_none_or(Instance::is_leaving));
        assert_eq!(settle(repaired), result);
    }
}

#[test]
fn any_sequence_of_operations_keeps_the_data_and_ends_with_whole_sets() {
    let mut random =
        Random::new("any_sequence_of_operations_keeps_the_data_and_ends_with_whole_sets");
    for round in 0..300 {
        let replicas = 1 + round % 3;
        let set = |letter: char| (1..=replicas).map(move |group| format!("{letter}{group}"));
        let ids = |letters: &str| letters.chars().flat_map(set).collect::<Vec<_>>().join(" ");
        let mut tier = tier(&ids("ab"), replicas);

        for letter in 'c'..='z' {
            let one = tier.instances.values().nth(random.below(tier.instances.len())).unwrap();
            let members = tier.instances.values().filter(|its| its.shard_set == one.shard_set);

            let operation = match random.below(8_usize) {
                0 => Operation::Add(nodes(&ids(&letter.to_string()))),
                1 => Operation::Remove(members.map(|its| its.id.clone()).collect()),
                2 => replace(&one.id, nodes(&format!("{letter}{}", one.isolation_group))),
                3 => Operation::Cancel(vec![one.id.clone()]),
                _ => {
                    let id = one.id.clone();
                    let mut shards = joining(&tier, &one.id);
                    shards.truncate(1 + random.below(8_usize));
                    finish(&mut tier, &id, &shards);
                    continue;
                }
            };
            let Ok(next) = tier.apply(&operation, "", true, 0) else { continue };

            for (one, shard) in all(&tier).filter(|(_, shard)| shard.is_held()) {
                assert!(find(&next, &one.id, shard.id).is_some_and(Shard::is_held));
            }

            settle(next.clone());
            tier = next;
        }
    }
}
