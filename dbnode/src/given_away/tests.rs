//! Which changes of a placement let a node free a shard.

use super::Role::{Copies, Holds};
use super::*;

const DAY_MS: u64 = 86_400_000;

/// Follows a placement of `epoch` at uptime 0; returns how many shards were lost without a move.
fn observe(record: &mut ShardRecord, epoch: i64, shards: &[(Role, i64)]) -> u32 {
    record.observe(epoch, 0, |shard| shards[shard as usize])
}

fn due(record: &ShardRecord, uptime_ms: u64, is_short: bool) -> Vec<u32> {
    record.due(uptime_ms, DAY_MS, is_short).iter().collect()
}

fn restarted(record: &ShardRecord) -> ShardRecord {
    ShardRecord::decode(&record.encode()).unwrap()
}

/// A node that holds shards 0 and 1 of three in epoch 10.
fn holder() -> ShardRecord {
    let mut record = ShardRecord::new(3, false);
    observe(&mut record, 10, &[(Holds, 0), (Holds, 10), (Role::None, 0)]);
    record
}

const MOVED: [(Role, i64); 3] = [(Role::None, 20), (Holds, 10), (Role::None, 20)];

#[test]
fn a_shard_that_has_moved_is_freed_after_the_grace_period_or_when_the_disk_is_short() {
    let mut record = holder();
    assert_eq!(observe(&mut record, 20, &MOVED), 0);
    for record in [restarted(&record), record] {
        assert_eq!(record.waiting(), 1, "the node never had shard 2");
        assert!(due(&record, DAY_MS - 1, false).is_empty());
        assert_eq!([due(&record, DAY_MS, false), due(&record, 0, true)], [[0], [0]]);
    }
}

#[test]
fn a_node_that_was_down_waits_for_the_grace_period_even_if_the_disk_is_short() {
    for mut record in [restarted(&holder()), ShardRecord::before_moves(3)] {
        observe(&mut record, 20, &[MOVED[0], MOVED[1], (Role::None, 0)]);
        assert!(due(&record, DAY_MS - 1, true).is_empty());
        assert_eq!(due(&record, DAY_MS, false), [0]);
    }
}

#[test]
fn a_shard_that_was_taken_without_a_move_is_never_freed() {
    // A placement that is deleted and created, and an old one that is set by force.
    for (epoch, moved_at) in [(0, 0), (20, 0), (20, 10)] {
        let mut record = holder();
        assert_eq!(observe(&mut record, epoch, &[(Role::None, moved_at); 3]), 2);

        // Later moves pass on what the new owners have, also by way of this node.
        for role in [Role::None, Copies, Role::None] {
            record.keep(&ShardSet::new(3), false);
            assert_eq!(observe(&mut record, 30, &[(role, 30), (Role::None, 30), MOVED[2]]), 0);
            assert!(due(&restarted(&record), u64::MAX, true).is_empty());
        }

        observe(&mut record, 40, &[(Holds, 40); 3]);
        observe(&mut record, 50, &[(Role::None, 50); 3]);
        assert_eq!(due(&record, DAY_MS, false), [0, 1, 2], "it has held them since");
    }
}

#[test]
fn a_move_from_another_process_with_the_same_id_frees_nothing() {
    let mut record = holder();
    record.distrust();
    observe(&mut record, 20, &[(Role::None, 20); 3]);
    assert!(due(&record, u64::MAX, true).is_empty());
}

#[test]
fn a_shard_that_comes_back_is_kept_and_a_canceled_copy_is_freed() {
    let mut record = holder();
    observe(&mut record, 20, &MOVED);
    record.set_dropped(&record.due(DAY_MS, DAY_MS, false));
    assert!(due(&record, DAY_MS, true).is_empty());
    assert_eq!(due(&restarted(&record), DAY_MS, false), [0], "the log was not released");
    let mut done = record.clone();
    done.set_cleaned_up();
    assert_eq!(restarted(&done).waiting(), 0);

    record.keep(&ShardSet::all(3), false);
    record.set_cleaned_up();
    assert!(due(&restarted(&record), u64::MAX, true).is_empty());
    let canceled = [(Role::None, 20), (Holds, 10), (Role::None, 30)];
    let mut down = restarted(&record);
    observe(&mut down, 30, &canceled);
    assert_eq!(due(&down, DAY_MS, false), [0, 2], "neither was ever frozen");
    record.keep(&ShardSet::all(3), true);
    let mut down = restarted(&record);
    observe(&mut record, 30, &canceled);
    assert_eq!(due(&record, DAY_MS, false), [0, 2]);
    observe(&mut down, 30, &canceled);
    assert_eq!(due(&down, DAY_MS, false), [2], "it may have served shard 0 before it stopped");
}

#[test]
fn the_document_is_as_format_md_describes_and_a_damaged_one_is_rejected() {
    let mut record = holder();
    record.observe(20, 7, |shard| MOVED[shard as usize]);
    let text = "epoch 20\nabsent 2\nheld 1\nmoved 7 true 0\n";
    assert_eq!(String::from_utf8(record.encode()).unwrap(), text);
    for (from, to) in
        [("2\n", "3\n"), ("d 1", "d 1,2"), ("true", "yes"), ("held", "new"), (text, "")]
    {
        assert_eq!(ShardRecord::decode(text.replace(from, to).as_bytes()), None, "{to}");
    }
}
