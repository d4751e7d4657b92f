//! Which files a tombstone concerns, and its file.

use super::document::{decode, encode};
use super::*;
use crate::block::Volume;
use m3_metric::{MatchOp, NamespaceId};

const NAMESPACE: NamespaceId = NamespaceId(7);

fn selector(job: &str) -> Vec<Matcher> {
    vec![
        Matcher::new(MatchOp::Equal, "job", job),
        Matcher::new(MatchOp::NotRegex, "instance", "a|ü.*"),
    ]
}

fn last_files(files: &[(u32, u32)]) -> Vec<FileNumber> {
    files.iter().map(|(epoch, number)| FileNumber { epoch: *epoch, number: *number }).collect()
}

fn shards(of: u32, each: &[u32]) -> ShardSet {
    let mut shards = ShardSet::new(of);
    each.iter().for_each(|shard| shards.insert(*shard));
    shards
}

#[test]
fn a_tombstone_concerns_what_was_written_before_it() {
    let selectors = [selector("x")];
    let all = with(&[], 1, &selectors, (100, 200), &last_files(&[(5, 7), (5, 0)]), 0);

    let is_concerned = |core: u16, epoch, number, start_ns| {
        all[0].concerns(&BlockName {
            start_ns,
            last_ns: start_ns + 9,
            // This run has two cores, another one had four.
            part: ShardRange { number: core, of: if core < 2 { 2 } else { 4 } },
            volume: Volume { epoch, number, merges: 3 },
        })
    };

    assert!(is_concerned(0, 5, 7, 100) && is_concerned(0, 5, 7, 91) && is_concerned(0, 5, 7, 200));
    assert!(!is_concerned(0, 5, 7, 90) && !is_concerned(0, 5, 7, 201), "another time");
    assert!(!is_concerned(0, 5, 8, 100) && !is_concerned(0, 6, 1, 100), "written later");
    assert!(is_concerned(1, 4, 99, 100) && !is_concerned(1, 5, 1, 100));
    assert!(is_concerned(3, 4, 99, 100), "a core of an earlier run");
    assert!(!is_concerned(3, 5, 1, 100) && !is_concerned(3, 6, 1, 100), "a core of a later run");
}

#[test]
fn a_repeated_deletion_takes_the_place_of_the_earlier_one() {
    let files = last_files(&[(1, 1)]);
    let first = with(&[], 1, &[selector("x"), selector("y")], (100, 200), &files, 0);
    assert_eq!(first.iter().map(|one| one.number).collect::<Vec<_>>(), [1, 2]);
    let second = with(&first, 3, &[selector("x")], (100, 300), &files, 0);
    let numbers = |all: &[Tombstone]| all.iter().map(|one| one.number).collect::<Vec<_>>();
    assert_eq!(numbers(&second), [2, 3]);
    // A shorter range does not cover what the longer one does.
    assert_eq!(numbers(&with(&second, 4, &[selector("x")], (100, 299), &files, 0)), [2, 3, 4]);
    assert_eq!(numbers(&with(&second, 4, &[selector("z")], (0, 400), &files, 250)), [3, 4]);
}

#[test]
fn the_file_round_trips_and_every_changed_byte_is_detected() {
    let files = last_files(&[(1, 1), (u32::MAX, 0)]);
    let mut all = with(&[], 1, &[selector("x"), selector("")], (i64::MIN, i64::MAX), &files, 0);
    all.extend(with(&all, 3, &[Vec::new()], (-5, 5), &[], i64::MIN).pop());
    check_file(&all, 1);
    for of in [1, 7, 8, 100, 1024] {
        check_file(&leave(&all, 4, &shards(of, &[0, of / 2, of - 1]), &files), 4);
    }
    all[0].part = ShardRange { number: 5, of: 64 };
    check_file(&all, 2);
}

/// Version 1 as programs before parts of shards wrote it, and versions 2 and 4.
#[test]
fn the_bytes_are_those_that_blocks_md_describes() {
    let left = leave(&[], 3, &shards(10, &[0, 2, 9]), &last_files(&[(1, 7)]));
    let all = [Tombstone { shards: None, ..left[0].clone() }];
    let range = [Tombstone { part: ShardRange { number: 5, of: 64 }, ..all[0].clone() }];
    let always =
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let head = |version| [&b"M3RTMB\r\n"[..], &[version, 0, 0, 0]].concat();
    let versions =
        [(&all[..], 1, &[][..]), (&range[..], 2, &[5, 64]), (&left[..], 4, &[0, 1, 0, 10, 5, 2])];
    for (each, version, part) in versions {
        let bytes = encode(each, NAMESPACE);
        assert_eq!(bytes[..12], head(version));
        assert_eq!(bytes[16..], [&[1, 3][..], always, part, &[1, 1, 7, 0]].concat());
    }
}

#[test]
fn deletions_with_stamps_have_version_3_and_replace_what_they_include() {
    let deletion = |to_ns, stamp_ms| {
        let cover = DeletionScope { from_ns: 1, to_ns, stamp_ms };
        Deletion { namespace: NAMESPACE, matchers: Vec::new(), cover }
    };
    let first = with_deletions(&[], 3, &[deletion(5, 9)], 0);
    assert_eq!(encode(&first, NAMESPACE)[16..], [1, 3, 2, 10, 0, 1, 18, 0, 0]);
    check_file(&first, 3);

    let numbers = |new, kept_from_ns| -> Vec<u64> {
        with_deletions(&first, 4, &[new], kept_from_ns).iter().map(|one| one.number).collect()
    };
    assert_eq!(numbers(deletion(5, 8), 0), [3]);
    assert_eq!(numbers(deletion(5, 10), 0), [4]);
    assert_eq!(numbers(deletion(4, 10), 0), [3, 4]);
    assert_eq!(numbers(deletion(6, 8), 0), [3, 4]);
    assert_eq!(numbers(deletion(6, 8), 6), [4]);
}

#[test]
fn shards_that_leave_and_deletions_do_not_replace_each_other() {
    let numbers = |all: &[Tombstone]| all.iter().map(|one| one.number).collect::<Vec<_>>();
    let files = last_files(&[(1, 1)]);
    let cover = DeletionScope { from_ns: i64::MIN, to_ns: 5, stamp_ms: 9 };
    let everything = [Deletion { namespace: NAMESPACE, matchers: Vec::new(), cover }];
    let left = leave(&[], 1, &ShardSet::all(10), &files);
    assert!(!everything[0].is_among(&left), "the node still has to take the deletion");
    assert_eq!(Tombstones::new(left.into()).unwrap().stamped().count(), 0);

    let both = with_deletions(&leave(&[], 1, &shards(10, &[1, 2]), &files), 2, &everything, 0);
    check_file(&both, 4);
    let after = |new: ShardSet| numbers(&leave(&both, 3, &new, &files));
    assert_eq!(after(shards(10, &[1, 3])), [1, 2, 3]);
    assert_eq!(after(shards(11, &[1, 2])), [1, 2, 3], "shards of another placement");
    assert_eq!(after(shards(10, &[1, 2, 3])), [2, 3]);
    check_file(&both[1..], 3);
}

fn check_file(all: &[Tombstone], version: u8) {
    let bytes = encode(all, NAMESPACE);
    assert_eq!(bytes[8], version);
    assert_eq!(decode(&bytes, NAMESPACE).as_deref(), Ok(all));
    assert!(decode(&bytes, NamespaceId(8)).is_err(), "the file of another namespace");

    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(decode(&changed, NAMESPACE).is_err(), "byte {at}");
        assert!(decode(&bytes[..at], NAMESPACE).is_err(), "cut at {at}");
    }
}
