//! The cases that are explored. Each seeded bug is searched for in one that passes without it.

use super::{A, B, Case, L, LOST, M, MISSED, Move, N, SeededBug};
use crate::search::{assert_found, assert_holds};

const N_FOR_L: Move = Move { joins: N, leaves: Some(L) };

const REPLACE: Case = Case {
    holders: &[A, B, L],
    moves: &[N_FOR_L],
    has_begun: true,
    has_other_shards: false,
    thaws: 0,
    cancels: 0,
    other_changes: 0,
    crashes: 0,
    losses: 0,
    only_loser: None,
    stale: None,
    digest_reader: None,
    bug: None,
};
const LOSS: Case = Case { losses: 1, ..REPLACE };
const ONE_REPLICA: Case = Case { holders: &[L], has_begun: false, ..REPLACE };
const ONE_TO_THREE: Case = Case {
    holders: &[A],
    moves: &[Move { joins: B, leaves: None }, Move { joins: N, leaves: None }],
    ..ONE_REPLICA
};

fn explore(case: Case, bugs: &[SeededBug]) {
    println!("{case:?}: {} states", assert_holds(&case.model()));
    for bug in bugs {
        let violation = match bug {
            SeededBug::IncompleteSource
            | SeededBug::WriteCheckedOnce
            | SeededBug::OwnNodeIgnoresEpoch => LOST,
            _ => MISSED,
        };
        assert_found(bug, &Case { bug: Some(*bug), ..case }.model(), violation);
    }
}

#[test]
#[ignore = "system"]
fn the_only_replica_is_replaced() {
    let bugs = [
        SeededBug::SourceIgnoresEpoch,
        SeededBug::WriteCheckedOnce,
        SeededBug::ReadCheckedOnce,
        SeededBug::OwnNodeIgnoresEpoch,
        SeededBug::ReadHasNewestEpoch,
        SeededBug::FrozenLeaverIsRead,
        SeededBug::JoinerAcknowledges,
        SeededBug::SourcesOutliveFreeze,
        SeededBug::FinishWithoutCompare,
        SeededBug::EpochNotDurable,
    ];
    explore(Case { crashes: 1, thaws: 1, ..ONE_REPLICA }, &bugs);
}

#[test]
#[ignore = "system"]
fn one_of_three_replicas_is_replaced_whoever_is_unreachable() {
    explore(Case { has_begun: false, ..REPLACE }, &[SeededBug::NoFreeze]);
    explore(Case { stale: Some(L), ..REPLACE }, &[SeededBug::AnySourceIsEnough]);
    explore(Case { stale: Some(A), ..REPLACE }, &[]);
}

#[test]
#[ignore = "system"]
fn a_disk_is_lost_during_a_move() {
    explore(Case { holders: &[A, L], ..LOSS }, &[SeededBug::IncompleteSource]);
    for (node, bug) in [
        (A, SeededBug::BootstrapIgnoresEpoch),
        (L, SeededBug::OldEpochAfterLoss),
        (N, SeededBug::CompleteWithoutShards),
    ] {
        explore(Case { only_loser: Some(node), stale: Some(B), ..LOSS }, &[bug]);
    }

    let case = Case { has_other_shards: true, only_loser: Some(N), stale: Some(B), ..LOSS };
    explore(case, &[SeededBug::BootstrapSkipsFrozenShard]);
}

#[test]
#[ignore = "system"]
fn a_digest_read_follows_a_move() {
    let reader = Case { digest_reader: Some(N), stale: Some(A), ..REPLACE };
    explore(reader, &[SeededBug::PositionsOutliveFinish, SeededBug::PositionIgnoresEpoch]);
    let reader = Case { digest_reader: Some(L), stale: Some(N), thaws: 1, ..REPLACE };
    explore(reader, &[SeededBug::PositionsOutliveThaw]);
}

#[test]
#[ignore = "system"]
fn the_replication_factor_is_raised() {
    explore(ONE_TO_THREE, &[SeededBug::FrozenJoinerNotCounted]);
}

#[test]
#[ignore = "system"]
fn moves_and_faults_follow_each_other() {
    const BACK: &[Move] = &[N_FOR_L, Move { joins: L, leaves: Some(N) }];
    const TWO: &[Move] = &[N_FOR_L, Move { joins: M, leaves: Some(B) }];
    const ANOTHER: &[Move] = &[N_FOR_L, Move { joins: M, leaves: Some(L) }];
    const FOURTH: &[Move] = &[Move { joins: N, leaves: None }];

    explore(Case { moves: BACK, thaws: 1, ..ONE_REPLICA }, &[]);
    explore(Case { moves: ANOTHER, cancels: 1, ..ONE_REPLICA }, &[]);
    explore(Case { other_changes: 1, thaws: 1, ..ONE_REPLICA }, &[]);
    if !crate::wants_larger_cases() {
        return;
    }

    let faults = Case { has_begun: false, crashes: 1, ..LOSS };
    for case in [
        faults,
        Case { losses: 2, ..REPLACE },
        Case { has_other_shards: true, losses: 2, ..REPLACE },
        Case { thaws: 1, ..LOSS },
        Case { other_changes: 1, ..LOSS },
        Case { cancels: 1, ..LOSS },
        Case { digest_reader: Some(N), crashes: 1, ..LOSS },
        Case { moves: BACK, digest_reader: Some(L), ..REPLACE },
        Case { moves: BACK, ..LOSS },
        Case { digest_reader: Some(L), thaws: 1, cancels: 1, ..REPLACE },
        Case { digest_reader: Some(A), thaws: 1, ..REPLACE },
        Case { moves: TWO, ..REPLACE },
        Case { moves: ANOTHER, cancels: 1, ..REPLACE },
        Case { holders: &[A, L], thaws: 1, ..faults },
        Case { crashes: 1, losses: 1, ..ONE_TO_THREE },
        Case { moves: FOURTH, ..faults },
    ] {
        explore(case, &[]);
    }
}
