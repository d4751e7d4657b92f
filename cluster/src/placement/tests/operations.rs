//! Operations keep the invariants, move no more than they must, and reject what they cannot do.

use m3_testing::Random;

use super::super::replicas::{all, find};
use super::super::{BadChange, BadPlacement, Instance, Operation, Placement, PlacementKind};
use super::super::{Shard, ShardState};
use super::{finish, init, instance, joining, served, settled};

/// Instances in groups of their own, one for each letter.
fn nodes(ids: &str) -> Vec<Instance> {
    names(ids).iter().map(|id| instance(id, id, 1)).collect()
}

fn names(ids: &str) -> Vec<String> {
    ids.chars().map(String::from).collect()
}

fn replace(leaving: &str, candidates: Vec<Instance>) -> Operation {
    Operation::Replace { leaving: names(leaving), candidates }
}

fn forced(placement: &Placement, operation: &Operation) -> Placement {
    placement.apply(operation, "", true, 0).unwrap()
}

fn rejection(placement: &Placement, operation: &Operation, force: bool) -> String {
    placement.apply(operation, "", force, 0).unwrap_err().to_string()
}

/// The number of shards that each instance owns.
fn loads(placement: &Placement) -> Vec<usize> {
    let owned =
        |one: &Instance| one.shards.iter().filter(|its| its.state != ShardState::Leaving).count();
    placement.instances.values().map(owned).collect()
}

/// Asserts that every instance owns its share, give or take one shard.
#[track_caller]
fn assert_loads(placement: &Placement, shares: &[usize]) {
    let loads = loads(placement);
    let is_close = loads.iter().zip(shares).all(|(load, share)| load.abs_diff(*share) <= 1);
    assert!(loads.len() == shares.len() && is_close, "{loads:?}");
}

#[test]
fn guards_come_in_the_order_of_m3() {
    let moving = forced(&served(&nodes("abc"), 64, 3), &Operation::Add(nodes("d")));
    let elsewhere = |id: &str| vec![Instance { zone: "moon".to_owned(), ..instance(id, "a", 1) }];
    for (operation, text) in [
        (replace("x", elsewhere("a")), "instance not found: x"),
        (replace("b", elsewhere("a")), "instance a is already in the placement"),
        (replace("b", elsewhere("e")), "no new instances found in the valid zone"),
        (Operation::Add(nodes("e")), "instances do not have all shards available: [a, b, c, d]"),
        (Operation::Remove(names("")), "the request names no instance in instanceIds"),
    ] {
        assert_eq!(rejection(&moving, &operation, false), text);
    }

    let three = served(&nodes("abc"), 64, 3);
    for operation in [
        Operation::Remove(names("a")),
        replace("b", vec![instance("e", "a", 1)]),
        Operation::Update(vec![instance("b", "a", 0)]),
        Operation::Raise { replicas: 4, added: Vec::new() },
    ] {
        assert!(rejection(&three, &operation, true).starts_with("not enough isolation groups"));
    }

    assert!(rejection(&three, &replace("ab", nodes("de")), true).contains("after the other"));
    let lower = Operation::Raise { replicas: 2, added: Vec::new() };
    assert!(rejection(&three, &lower, true).contains("cannot be lowered"));
}

#[test]
fn only_the_shards_of_the_named_instance_move() {
    for shards in [1, 7, 64, 100, 1000, 8192] {
        let five = served(&nodes("abcde"), shards, 3);
        let own: Vec<u32> = five.instances["a"].shards.iter().map(|shard| shard.id).collect();
        let replaced = forced(&five, &replace("a", nodes("f")));
        assert_eq!((joining(&replaced, "f"), replaced.moving_count()), (own.clone(), own.len()));

        let removed = forced(&five, &Operation::Remove(names("a")));
        assert_eq!(removed.moving_count(), own.len());
        let added = forced(&five, &Operation::Add(nodes("f")));
        assert_eq!(added.moving_count(), joining(&added, "f").len());

        // A removal cannot be as even, since most instances may take only some of the shards.
        for (next, count, spread_max) in [(replaced, 5, 1), (removed, 4, 3), (added, 6, 1)] {
            let loads = loads(&settled(next));
            let spread = loads.iter().max().unwrap() - loads.iter().min().unwrap();
            assert!(loads.len() == count && spread <= spread_max, "{shards} shards: {loads:?}");
        }
    }
}

#[test]
fn what_the_group_of_a_candidate_forbids_goes_to_the_others() {
    let four = served(&nodes("abcd"), 64, 2);
    let four = settled(forced(&four, &Operation::Add(nodes("e"))));
    let next = forced(&four, &replace("e", vec![instance("f", "a", 1)]));
    let shared = four.instances["e"].shards.iter().filter(|its| find(&four, "a", its.id).is_some());
    assert_eq!(next.moving_count() - joining(&next, "f").len(), shared.count());
    assert!(next.instances["e"].is_leaving());
}

#[test]
fn weights_and_groups_move_what_they_require() {
    let four = served(&nodes("abcd"), 120, 2);
    let heavier = forced(&four, &Operation::Update(vec![instance("a", "", 2)]));
    // Instance a has all shards of b already, so the 12 that b gives up go to c and d.
    assert_loads(&heavier, &[96, 48, 48, 48]);
    assert!(heavier.moving_count() <= 36 + 12, "{}", heavier.moving_count());
    let back = forced(&heavier, &Operation::Update(vec![instance("a", "", 1)]));
    assert_loads(&back, &[60; 4]);
    assert!(back.moving_count() < heavier.moving_count(), "{}", back.moving_count());
    let joined = forced(&four, &Operation::Update(vec![instance("b", "a", 0)]));
    assert_loads(&settled(joined.clone()), &[60; 4]);
    assert_eq!(forced(&joined, &Operation::Cancel(Vec::new())).moving_count(), 0);

    let readdressed = Instance { endpoint: "b.example:9100".to_owned(), ..instance("b", "", 0) };
    let next = heavier.apply(&Operation::Update(vec![readdressed]), "", false, 0).unwrap();
    assert_eq!((next.instances["b"].port, loads(&next)), (9100, loads(&heavier)));
}

#[test]
fn an_update_without_instances_finishes_a_large_addition() {
    let mut placement =
        settled(forced(&served(&nodes("abc"), 96, 3), &Operation::Add(nodes("def"))));
    assert_eq!(loads(&placement), [64, 64, 64, 32, 32, 32], "one move for each shard");
    placement = settled(forced(&placement, &Operation::Update(Vec::new())));
    assert_eq!(loads(&placement), [48; 6]);
    assert_eq!(forced(&placement, &Operation::Update(Vec::new())), placement);
}

#[test]
fn a_canceled_or_redirected_move_ends_its_freeze() {
    let mut moving = forced(&served(&nodes("abc"), 8, 3), &replace("c", nodes("d")));
    moving.freeze("d", &[1], 0);

    let cutovers = |placement: &Placement, id: &str| {
        [0, 1].map(|shard| find(placement, id, shard).unwrap().cutover_ns)
    };
    let redirected = forced(&moving, &replace("d", nodes("e")));
    assert_eq!(redirected.instances.keys().collect::<Vec<_>>(), ["a", "b", "c", "e"]);
    assert_eq!(cutovers(&redirected, "c"), [0, redirected.cutover_ns]);
    assert_eq!(cutovers(&redirected, "e"), [0, 0]);
    assert_eq!(find(&redirected, "e", 1).unwrap().source, "c");

    for operation in [Operation::Cancel(names("c")), Operation::Remove(names("d"))] {
        let canceled = moving.apply(&operation, "", false, 0).unwrap();
        assert!(canceled.unavailable().is_empty() && !canceled.instances.contains_key("d"));
        assert_eq!(cutovers(&canceled, "c"), [moving.cutover_ns + 1; 2]);
    }

    assert_eq!(loads(&forced(&moving, &Operation::Add(nodes("c")))), [8; 3]);
}

#[test]
fn a_raise_can_be_canceled_until_a_shard_has_finished() {
    let raise = |replicas, ids| Operation::Raise { replicas, added: nodes(ids) };
    let one = served(&nodes("a"), 8, 1);
    let mut raising = forced(&one, &raise(2, "bc"));
    assert_eq!((raising.replicas, loads(&raising)), (2, vec![8, 4, 4]));
    assert!(rejection(&raising, &raise(3, ""), true).contains("while shards move"));
    assert!(rejection(&raising, &Operation::Cancel(names("b")), true).contains("as a whole"));

    let canceled = forced(&raising, &Operation::Cancel(Vec::new()));
    assert_eq!((canceled.replicas, &canceled.instances), (1, &one.instances));
    let first = joining(&raising, "b")[0];
    finish(&mut raising, "b", &[first]);

    let text = rejection(&raising, &Operation::Cancel(Vec::new()), true);
    assert!(text.starts_with("1 of 8 shards already have"), "{text}");
    assert_eq!(loads(&settled(forced(&settled(raising), &raise(3, "")))), [8; 3]);
}

#[test]
fn an_instance_that_never_came_up_can_be_replaced_or_removed() {
    let mut placement = init(PlacementKind::Sharded, &nodes("abcd"), 8, 3).unwrap();
    names("abc").iter().for_each(|id| placement.mark_available(id));
    let mut replaced = forced(&placement, &replace("d", nodes("e")));
    assert_eq!(replaced.instances["e"].shards, placement.instances["d"].shards);
    replaced.mark_available("e");
    assert!(replaced.unavailable().is_empty() && !replaced.instances.contains_key("d"));
    // The others are read for their own shards, so they must copy what they get.
    let removed = forced(&placement, &Operation::Remove(names("d")));
    assert_eq!((removed.moving_count(), loads(&settled(removed))), (6, vec![8; 3]));
}

fn random_operation(random: &mut Random, placement: &Placement, fresh: &str) -> Operation {
    let ids: Vec<&String> = placement.instances.keys().collect();
    let some = random.of(&ids).clone();
    let other = random.of(&ids).clone();
    let mut draw =
        |id: &str| instance(id, &random.below(7_u32).to_string(), 1 + random.below(3_u32));
    let new = draw(fresh);
    let second = draw(&format!("{fresh}+"));
    let changed = draw(&some);

    match random.below(12) {
        0 | 1 => Operation::Add(vec![new]),
        2 => Operation::Add(vec![new, second]),
        3 => Operation::Add(vec![changed]),
        4 => Operation::Remove(vec![some]),
        5 => Operation::Remove(vec![some, other]),
        6 => Operation::Replace { leaving: vec![some], candidates: vec![new] },
        7 => Operation::Replace { leaving: vec![some], candidates: vec![new, second] },
        8 => Operation::Cancel(vec![some]),
        9 => Operation::Cancel(Vec::new()),
        10 => Operation::Update(vec![changed]),
        _ => Operation::Raise { replicas: i64::from(placement.replicas) + 1, added: vec![new] },
    }
}

/// Checks an operation by the rules of the protocol, whatever it chose.
fn check_step(before: &Placement, operation: &Operation, next: &Placement) {
    let held = |of: &Placement| -> Vec<(String, u32)> {
        all(of)
            .filter(|(_, its)| its.is_held())
            .map(|(one, its)| (one.id.clone(), its.id))
            .collect()
    };
    assert_eq!(held(before), held(next), "only nodes change who holds a shard");

    let is_new = |(_, its): &(&Instance, &Shard)| !its.is_held() && !its.is_joining();
    assert!(all(next).filter(is_new).count() <= all(before).filter(is_new).count());
    let is_changed = !all(before).map(|(_, its)| its).eq(all(next).map(|(_, its)| its));
    assert!(next.cutover_ns >= before.cutover_ns + i64::from(is_changed));

    for (one, its) in all(next).filter(|(_, its)| its.frozen_at().is_some()) {
        assert_eq!(find(before, &one.id, its.id), Some(its), "a freeze was invented");
    }

    for (one, was) in all(before).filter(|(_, was)| was.frozen_at().is_some()) {
        let now = find(next, &one.id, was.id).filter(|now| now.source == was.source);

        // A source that keeps its shard after all takes writes again, so the copy must catch up.
        let source_state = |of: &Placement| find(of, &was.source, was.id).map(|its| its.state);
        let is_other_move = source_state(before) != source_state(next);
        if is_other_move {
            assert_eq!(now.and_then(Shard::frozen_at), None, "another move kept the freeze");
        }

        let now = now.filter(|_| !is_other_move);
        assert!(now.is_none_or(|now| now == was), "a move that goes on lost its freeze");
        if now.is_none() && find(before, &was.source, was.id).unwrap().state == ShardState::Leaving
        {
            assert_eq!(find(next, &was.source, was.id).unwrap().cutover_ns, next.cutover_ns);
        }
    }

    for one in next.instances.values().filter(|one| one.is_leaving()) {
        assert!(before.instances[&one.id].is_leaving() || operation.leaving().contains(&one.id));
    }

    if before.unavailable().is_empty() {
        let mut joiners = all(next).filter(|(_, its)| its.is_joining());
        assert!(joiners.all(|(one, its)| match operation {
            Operation::Add(added) => added.iter().any(|new| new.id == one.id),
            Operation::Remove(leaving) | Operation::Replace { leaving, .. } =>
                leaving.contains(&its.source),
            _ => true,
        }));
    }
}

#[test]
fn random_operations_and_steps_keep_the_invariants() {
    let mut random = Random::new("random_operations_and_steps_keep_the_invariants");
    let mut applied = 0;

    for round in 0..150 {
        let shards = random.of(&[1, 7, 12, 64, 100]);
        let replicas = 1 + random.below(3_i64);
        let first = nodes(&"abcdef"[..3 + random.below(4_usize)]);
        let mut placement = init(PlacementKind::Sharded, &first, shards, replicas).unwrap();
        first.iter().skip(random.below(2)).for_each(|one| placement.mark_available(&one.id));

        for step in 0..30 {
            let operation = random_operation(&mut random, &placement, &format!("n{step}"));
            match placement.apply(&operation, "", true, 0) {
                Ok(next) => {
                    check_step(&placement, &operation, &next);
                    placement = next;
                    applied += 1;
                }
                Err(
                    error @ (BadChange::Invalid(
                        BadPlacement::OwnerCount { .. } | BadPlacement::DuplicateShard { .. },
                    )
                    | BadChange::TwoMoves { .. }
                    | BadChange::SourceLacksShard { .. }
                    | BadChange::NoJoiner { .. }
                    | BadChange::SameGroup { .. }),
                ) => panic!("round {round}, step {step}: {operation:?} broke a rule: {error}"),
                Err(_) => {}
            }

            let id = random.of(&placement.instances.keys().collect::<Vec<_>>()).clone();
            let mut some = joining(&placement, &id);
            some.retain(|_| random.below(2) == 0);
            match random.below(5) {
                0 => _ = placement.freeze(&id, &some, 0),
                1 => finish(&mut placement, &id, &some),
                2 => placement.mark_available(&id),
                3 => placement = settled(placement),
                _ => {}
            }
        }
    }

    assert!(applied > 1500, "only {applied} operations were accepted");
}
