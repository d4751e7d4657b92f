//! Which replicas serve a read, and how consistency levels react when nodes are down.

use super::super::tests::{placement, random_placement};
use super::*;
use m3_testing::Random;

fn three_nodes() -> Topology {
    Topology::new(&placement(&["a", "b", "c"], 12, 3)).unwrap()
}

/// Formats each group of shards in a plan with the replicas that it is read from, the one that
/// evaluates the query first: `a+c: [0, 2]`.
fn shown(plan: &ReadPlan) -> Vec<String> {
    let part = |part: &ReadPart| {
        let nodes: Vec<&str> =
            [&part.primary].into_iter().chain(&part.second).map(|id| &**id).collect();
        format!("{}: {:?}", nodes.join("+"), part.shards.iter().collect::<Vec<_>>())
    };
    plan.parts.iter().map(part).collect()
}

#[test]
fn a_majority_read_uses_all_nodes_in_pairs() {
    let plan = read_plan(&three_nodes(), ReadLevel::Majority, "b", &|_| true).unwrap();
    let parts = ["a+b: [0, 3, 6, 9]", "b+c: [1, 4, 7, 10]", "c+a: [2, 5, 8, 11]"];
    assert_eq!((shown(&plan), plan.not_met), (parts.map(str::to_owned).to_vec(), 0));
    let all = read_plan(&three_nodes(), ReadLevel::All, "b", &|_| true).unwrap();
    assert_eq!(shown(&all)[1], "b+a+c: [1, 4, 7, 10]");
}

#[test]
fn a_small_read_has_one_part_on_its_own_node_unless_that_is_impaired() {
    let nodes_of = |local: &str, impaired: &str| {
        let penalty = |_: &str, replica: &str| u32::from(replica == impaired);
        let options = PlanOptions { only: None, penalty: Some(&penalty), is_small: true };
        let plan = read_plan_with(&three_nodes(), ReadLevel::Majority, local, &|_| true, options);
        let [part] = <[_; 1]>::try_from(plan.unwrap().parts).unwrap();
        assert!(part.shards.is_all());
        format!("{}{}", part.primary, part.second.concat())
    };
    assert_eq!(["a", "b", "c", "other"].map(|local| nodes_of(local, "")), ["ab", "bc", "ca", "ab"]);
    assert_eq!(["a", "b"].map(|impaired| nodes_of("a", impaired)), ["bc", "ac"]);
}

#[test]
fn single_replica_reads_stay_local() {
    for level in [ReadLevel::None, ReadLevel::One] {
        let plan = read_plan(&three_nodes(), level, "b", &|_| true).unwrap();
        assert_eq!(shown(&plan), ["b: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]"]);
        // A coordinator that stores no shard spreads the read over all nodes.
        assert_eq!(read_plan(&three_nodes(), level, "x", &|_| true).unwrap().parts.len(), 3);
    }
    let standalone = Topology::standalone("m3db_local", 64);
    let plan = read_plan(&standalone, ReadLevel::All, "m3db_local", &|_| true).unwrap();
    assert!(plan.parts.len() == 1 && plan.parts[0].shards.is_all());
}

#[test]
fn an_unreachable_node_is_planned_around() {
    let topology = three_nodes();
    let plan = read_plan(&topology, ReadLevel::Majority, "a", &|node| node != "b").unwrap();
    assert_eq!(shown(&plan), ["a+c: [0, 2, 4, 6, 8, 10]", "c+a: [1, 3, 5, 7, 9, 11]"]);

    // `b` fails while the read runs: only its part is planned again, and again by two replicas.
    let plan = read_plan(&topology, ReadLevel::UnstrictMajority, "a", &|_| true).unwrap();
    let lost = &plan.parts[1];
    assert_eq!(&*lost.primary, "b");
    let again = read_plan_with(
        &topology,
        ReadLevel::UnstrictMajority,
        "a",
        &|node| node != "b",
        PlanOptions { only: Some(&lost.shards), ..PlanOptions::default() },
    );
    assert_eq!(shown(&again.unwrap()), ["a+c: [4, 10]", "c+a: [1, 7]"]);
}

#[test]
fn a_replica_with_a_penalty_is_read_only_if_the_level_needs_it() {
    let plan = |level, down: &str, penalty: Penalty<'_>| {
        let options = PlanOptions { penalty: Some(penalty), ..PlanOptions::default() };
        let plan = read_plan_with(&three_nodes(), level, "c", &|id| id != down, options).unwrap();
        assert_eq!(plan.not_met, 0);
        Vec::from_iter(
            plan.parts.iter().map(|part| format!("{}{}", part.primary, part.second.concat())),
        )
    };

    let c_is_slow = |_: &str, replica: &str| u32::from(replica == "c");
    assert_eq!(plan(ReadLevel::Majority, "", &c_is_slow), ["ab", "ba"]);
    assert_eq!(plan(ReadLevel::One, "", &c_is_slow), ["a", "b"]);
    assert_eq!(plan(ReadLevel::Majority, "b", &c_is_slow), ["ac", "ca"]);

    let c_cannot_call = |primary: &str, replica: &str| u32::from(primary == "c" && replica != "c");
    assert_eq!(plan(ReadLevel::Majority, "b", &c_cannot_call), ["ac"]);
    assert_eq!(plan(ReadLevel::All, "", &c_cannot_call), ["abc", "bac"]);
}

#[test]
fn an_unstrict_level_says_what_it_did_not_meet_and_a_strict_one_fails() {
    let topology = three_nodes();
    let only_a = |node: &str| node == "a";
    let plan = read_plan(&topology, ReadLevel::UnstrictMajority, "b", &only_a).unwrap();
    assert_eq!((plan.parts.len(), plan.not_met), (1, 12));
    let plan = read_plan(&topology, ReadLevel::UnstrictAll, "a", &|node| node != "c").unwrap();
    assert_eq!((plan.parts.len(), plan.not_met), (2, 12));

    let error = read_plan(&topology, ReadLevel::Majority, "b", &only_a).unwrap_err();
    assert_eq!(
        error.to_string(),
        "unable to satisfy consistency requirements: shards=12, err=[failed to meet consistency \
         level majority with 1/3 success, 1 nodes responded, errors: [error fetching from host b: \
         cannot be read error fetching from host c: cannot be read]]"
    );
    let error = read_plan(&topology, ReadLevel::UnstrictMajority, "b", &|_| false).unwrap_err();
    assert_eq!((error.shards, error.reached, error.owners), (12, 0, 3));
    let plan = read_plan(&topology, ReadLevel::None, "b", &|_| false).unwrap();
    assert_eq!((plan.parts.len(), plan.not_met), (0, 12));
}

#[test]
fn every_shard_has_one_primary_and_enough_second_replicas() {
    let mut random = Random::new("every_shard_has_one_primary");
    for _ in 0..3_000 {
        let topology = Topology::new(&random_placement(&mut random)).unwrap();
        let level = ReadLevel::ALL[random.below(6_usize)];
        let away: Vec<String> =
            (0..random.below(3_u32)).map(|_| format!("n{}", random.below(7_u32))).collect();
        let is_up = |node: &str| away.iter().all(|away| away != node);
        let up = |shard| topology.serving(shard).filter(|one| is_up(&one.instance)).count();
        let owners = |shard| topology.owners(shard);
        let shards = 0..topology.shard_count();
        let planned = read_plan(&topology, level, "n0", &is_up);
        let failed =
            shards.clone().filter(|shard| up(*shard) < level.needed(owners(*shard)) as usize);

        let plan = match planned {
            Err(error) => {
                assert_eq!(error.shards as usize, failed.count(), "{error}");
                assert!(error.shards > 0);
                continue;
            }
            Ok(plan) => plan,
        };
        assert_eq!(failed.count(), 0, "{level} without {away:?}: {topology:#?}");

        let mut not_met = 0;
        for shard in shards {
            let mut parts = plan.parts.iter().filter(|part| part.shards.contains(shard));
            let asked = parts.next().map_or(vec![], |part| {
                [&part.primary].into_iter().chain(&part.second).map(|id| &**id).collect()
            });
            assert!(parts.next().is_none(), "shard {shard} has two primaries: {plan:?}");

            let wanted = level.wanted(owners(shard)) as usize;
            assert_eq!(asked.len(), up(shard).min(wanted), "shard {shard}: {plan:?}");
            assert!(asked.iter().all(|id| is_up(id) && topology.is_served_by(shard, id)));
            assert!((1..asked.len()).all(|at| !asked[..at].contains(&asked[at])), "{plan:?}");
            not_met += u32::from(asked.len() < wanted);
        }

        assert_eq!(plan.not_met, not_met);
        let mut known: Vec<_> =
            plan.parts.iter().map(|part| (&part.primary, &part.second)).collect();
        known.dedup();
        assert_eq!(known.len(), plan.parts.len(), "two parts with the same nodes: {plan:?}");
    }
}
