//! Every operation with a kill at one of its steps; moves that are canceled, and freezes that are
//! taken back.

use super::etcd_proxy::Hold;
use super::rig::{COORDINATOR, Change, Move, Rig, Shape, Step, moves, owners};
use crate::cluster::faults::load::Load;
use crate::harness::{SignalOnDrop, signal, wait_until};
use m3_cluster::placement::Placement;
use std::path::Path;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Add,
    Remove,
    Replace,
    ReplaceDead,
    RaiseReplicas,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Joiner,
    Leaver,
    /// An owner that stays; with one replica, the leaver.
    Source,
    EtcdLeader,
}

const OPERATIONS: [Operation; 5] = [
    Operation::Add,
    Operation::Remove,
    Operation::Replace,
    Operation::ReplaceDead,
    Operation::RaiseReplicas,
];
// The lengths have no common divisor, so twelve consecutive numbers give all pairs.
const STEPS: [Step; 3] = [Step::Copying, Step::Frozen, Step::Finished];
const VICTIMS: [Victim; 4] = [Victim::Joiner, Victim::Leaver, Victim::Source, Victim::EtcdLeader];

test_each_shape!(no_operation_loses_samples_to_a_kill_at_any_step);

fn no_operation_loses_samples_to_a_kill_at_any_step(shape: Shape) {
    let first = Shape::ALL.iter().position(|one| *one == shape).unwrap() * OPERATIONS.len();
    // The replication factor cannot be lowered, so each pass has a new cluster.
    let rounds: Vec<_> =
        OPERATIONS.into_iter().cycle().take(shape.rounds(OPERATIONS.len())).collect();

    for (pass, operations) in rounds.chunks(OPERATIONS.len()).enumerate() {
        let config = "blocks: {freeAfter: 0s}";
        let Some(mut rig) = Rig::start_with("moves_kills", shape, 3, config, None) else { return };
        let shift = rig.random.below(operations.len());
        for (at, &operation) in operations.iter().enumerate() {
            let number = first + pass + (at + shift) % operations.len();
            let step = STEPS[number % STEPS.len()];
            let victim = VICTIMS[number % VICTIMS.len()];
            println!("{operation:?}, with a kill of the {victim:?} when it is {step:?}");
            operate(&mut rig, operation, step, victim);
        }
    }
}

fn operate(rig: &mut Rig, operation: Operation, step: Step, victim: Victim) {
    let change = match operation {
        Operation::Add => rig.add(),
        Operation::Remove => Rig::remove(rig.any_member()),
        Operation::Replace | Operation::ReplaceDead => rig.replace_any(),
        Operation::RaiseReplicas => rig.raise_replicas(),
    };

    let mut keeps_majority = false;
    let outcome = rig.round(change.leaver, |rig, load| {
        let dead = change.leaver.filter(|_| operation == Operation::ReplaceDead);
        dead.into_iter().for_each(|dead| rig.cluster.kill(dead));

        let begun = rig.begin(&change);
        if let Some(dead) = dead.filter(|_| rig.shape.replicas == 1) {
            assert_move_waits(rig);
            rig.cluster.revive(dead);
        }

        let placement = rig.advance_to(step, load);
        let frozen = moves(&placement).into_iter().find(|one| one.is_frozen);
        let node = choose(victim, frozen.unwrap_or(begun[0]), &placement);
        let is_owner =
            |node| (0..placement.shards).any(|at| owners(&placement, at).contains(&node));
        keeps_majority = rig.shape.replicas >= 3 && !node.is_some_and(is_owner);
        kill_and_revive(rig, load, node);
    });

    if keeps_majority {
        outcome.assert_available();
    }
    if let Some(leaver) = change.leaver.filter(|at| rig.cluster.nodes[*at].is_some()) {
        let blocks = rig.cluster.specs[leaver].dir.path().join("data/blocks");
        // The history alone takes more than that on every node.
        wait_until("the leaver has freed its space", || bytes_below(&blocks) < 8 << 10);
    }
    rig.conclude(&change);
}

/// With its only replica down a shard cannot move, and the status says why.
fn assert_move_waits(rig: &Rig) {
    wait_until("the status has the problem of the move", || {
        std::thread::sleep(Duration::from_millis(100));
        let status = rig.cluster.client(COORDINATOR).get("/api/v1/status/cluster").expect(200);
        let of_move = &status.json()["data"]["moves"][0];
        of_move["problem"].is_string() && of_move["phase"] != "unreachable"
    });
}

/// The node that is the victim; `None` for the leader of etcd.
fn choose(victim: Victim, moved: Move, placement: &Placement) -> Option<usize> {
    let stays = |at: &usize| ![moved.from, moved.to].contains(at);
    match victim {
        Victim::Joiner => Some(moved.to),
        Victim::Leaver => Some(moved.from),
        Victim::Source => {
            owners(placement, moved.shard).into_iter().find(stays).or(Some(moved.from))
        }
        Victim::EtcdLeader => None,
    }
}

fn kill_and_revive(rig: &mut Rig, load: &Load, node: Option<usize>) {
    let Some(node) = node else {
        let leader = rig.cluster.etcd.leader();
        rig.cluster.etcd.kill(leader);
        rig.resume();
        rig.pause(load);
        return rig.cluster.etcd.restart(leader);
    };

    let was_running = rig.cluster.nodes[node].is_some();
    rig.cluster.kill(node);
    rig.resume();
    rig.pause(load);
    if was_running {
        rig.cluster.revive(node);
    }
}

fn bytes_below(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(file) if file.is_file() => file.len(),
        _ => bytes_below(&entry.path()),
    };
    entries.map(bytes).sum()
}

test_each_shape!(a_move_is_canceled_or_thawed_without_a_loss);

fn a_move_is_canceled_or_thawed_without_a_loss(shape: Shape) {
    let Some(mut rig) = Rig::start("moves_canceled", shape) else { return };
    let mut change = rig.replace_any();

    for round in 0..shape.rounds(3) {
        if round > 0 && round % 3 == 0 {
            change = rig.replace_any();
        }
        match round % 3 {
            0 => cancel(&mut rig, &change, Step::Frozen),
            1 => cancel(&mut rig, &change, Step::Copying),
            _ => {
                thaw(&mut rig, &change);
                rig.conclude(&change);
            }
        }
    }
}

fn cancel(rig: &mut Rig, change: &Change, step: Step) {
    let all_owners = |placement: Placement| {
        (0..placement.shards).map(|shard| owners(&placement, shard)).collect::<Vec<_>>()
    };
    let before = all_owners(rig.placement());
    let outcome = rig.round(None, |rig, load| {
        rig.begin(change);
        rig.advance_to(step, load);
        rig.cancel();
    });

    assert_eq!(all_owners(rig.placement()), before);
    assert_eq!(rig.members().len(), rig.shape.members);

    if rig.shape.replicas >= 3 {
        outcome.assert_available();
    }
}

/// The joiner hangs in its freeze. When it wakes up, it lacks what the leaver has taken since.
fn thaw(rig: &mut Rig, change: &Change) {
    let outcome = rig.round(change.leaver, |rig, load| {
        rig.begin(change);
        rig.advance_to(Step::Frozen, load);
        let joiner = rig.cluster.node(change.joiner.unwrap()).pid();
        let frozen = Instant::now();
        signal(joiner, "STOP");

        let _wakes_up = SignalOnDrop(joiner, "CONT");
        rig.proxy.disconnect();
        rig.proxy.hold(Hold::Nothing);

        wait_until("the freeze is taken back", || {
            std::thread::sleep(Duration::from_millis(300));
            let moves = moves(&rig.placement());
            assert!(!moves.is_empty(), "only the joiner may finish a move");
            moves.iter().all(|one| !one.is_frozen)
        });
        println!("the freeze was taken back after {:.1?}", frozen.elapsed());
        load.wait_for_acks(&[0, 1], 3);
    });
    if rig.shape.replicas >= 3 {
        outcome.assert_available();
    }
}
