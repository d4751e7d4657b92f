//! Tests of which files are merged into periods. A block lasts 10 ns here, and a period four
//! blocks.

use super::*;
use crate::block::{FinishedFile, Volume};
use crate::owner::{LOCAL_SHARDS, ShardRange};
use m3_metric::{NamespaceId, Span};
use std::ops::RangeInclusive;
use std::path::Path;

const SHARDS: ShardMap = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 0 };

fn file(blocks: RangeInclusive<i64>, number: u32, bytes: u64) -> FinishedFile {
    let name = BlockName {
        start_ns: blocks.start() * 10,
        last_ns: blocks.end() * 10 + 9,
        part: ShardRange::ALL,
        volume: Volume { epoch: 1, number, merges: u32::from(blocks.start() < blocks.end()) },
    };
    FinishedFile { name, bytes }
}

/// A file of 100 bytes for each block, written in their order.
fn blocks(numbers: impl IntoIterator<Item = i64>) -> Vec<FinishedFile> {
    numbers.into_iter().map(|block| file(block..=block, block as u32, 100)).collect()
}

fn volumes(files: Vec<FinishedFile>) -> Volumes {
    let mut volumes = Volumes::new(Path::new("blocks"), NamespaceId(0));
    volumes.found(files);
    volumes
}

/// Runs all merges that are due at `now_ns`, and returns the time range of each, in order.
fn merges(volumes: &mut Volumes, bytes_max: u64, now_ns: i64) -> Vec<Period> {
    let grid = PeriodGrid::new(Span(10), Span(400), Span(i64::MAX));
    let rules = PeriodRules { grid, bytes_max, ends_ns: (0, now_ns) };
    let mut spans = Vec::new();

    while let Some(files) = volumes.period_to_merge(SHARDS, &rules, |_| false) {
        let name = crate::compact::merged_name(&files);
        let bytes = files.iter().map(|file| file.bytes).sum();
        volumes.replace(&files, Some(FinishedFile { name, bytes }), 0);
        spans.push((name.start_ns, name.last_ns));
    }
    spans
}

#[test]
fn consecutive_blocks_of_periods_that_have_ended_are_merged_once() {
    let mut volumes = volumes(blocks([1, 2, 3, 4, 6, 7, 8, 9]));
    assert_eq!(merges(&mut volumes, u64::MAX, 100), [(60, 79), (10, 39)]);
    assert_eq!(merges(&mut volumes, u64::MAX, 119), [(80, 99)]);
}

#[test]
fn a_large_period_is_halved() {
    assert_eq!(merges(&mut volumes(blocks(0..4)), 399, 100), [(20, 39), (0, 19)]);
    assert_eq!(merges(&mut volumes(blocks(0..4)), 199, 100), []);
}

#[test]
fn periods_grow_with_the_history() {
    let large = |blocks: RangeInclusive<i64>| {
        Vec::from_iter(blocks.map(|block| file(block..=block, block as u32, 1 << 20)))
    };
    let mut volumes = volumes(large(0..=14));
    assert_eq!(merges(&mut volumes, u64::MAX, 39), []);

    volumes.found(large(15..=15));
    assert_eq!(merges(&mut volumes, u64::MAX, 39), [(20, 39), (0, 19)]);
    volumes.found(large(16..=31));
    assert_eq!(merges(&mut volumes, u64::MAX, 39), [(0, 39)]);
}

#[test]
fn late_files_are_compacted_by_block_until_they_are_an_eighth_of_their_period() {
    let mut volumes = volumes(vec![file(0..=3, 4, 800), file(1..=1, 5, 40), file(1..=1, 6, 40)]);
    assert_eq!(merges(&mut volumes, u64::MAX, 100), []);
    assert_eq!(volumes.to_merge(SHARDS, 8, |_| true, &[]).map(|files| files.len()), Some(2));

    volumes.found(vec![file(3..=3, 7, 20)]);
    assert_eq!(merges(&mut volumes, u64::MAX, 100), [(0, 39)]);
}

#[test]
fn an_input_that_a_crash_has_left_never_gets_behind_its_period() {
    for later in [4, 5] {
        let mut volumes =
            volumes(vec![file(1..=1, 1, 9), file(0..=3, 4, 800), file(1..=1, later, 9)]);
        assert!(volumes.to_merge(SHARDS, 2, |_| true, &[]).is_none());
        assert_eq!(merges(&mut volumes, u64::MAX, 100), [(0, 39)]);
    }
}

#[test]
fn a_file_of_another_core_count_between_the_inputs_stops_only_a_standalone_node() {
    let mut other = file(0..=0, 1, 100);
    other.name.part = ShardRange { number: 0, of: 2 };
    for (is_replica, wanted) in [(false, &[][..]), (true, &[(0, 39)])] {
        let mut volumes = volumes([blocks(0..4), vec![other]].concat());
        volumes.set_replica(is_replica);
        assert_eq!(merges(&mut volumes, u64::MAX, 100), wanted);
    }
}

#[test]
fn a_late_file_expires_with_its_period() {
    let mut volumes = volumes(vec![file(0..=3, 4, 800), file(1..=1, 5, 9)]);
    assert!(volumes.expire(39).is_empty());
    assert!(volumes.take_oldest(39, u64::MAX, |_| true).is_empty());
    assert_eq!(volumes.expire(40).len(), 2);
}
