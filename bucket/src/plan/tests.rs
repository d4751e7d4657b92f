//! Tests of the planner: when a period is uploaded, by which replica, and when files may be
//! removed.

use super::*;
use m3_metric::Span;
use m3_shard::block::{Content, Descriptor, ObjectId, RandomId, Stub, Volume};
use m3_shard::{ShardMap, ShardRange};
use std::sync::Arc;

const DAY_NS: i64 = 86_400_000_000_000;
/// The first period of a namespace with a long retention.
const PERIOD: Period = (0, 14 * DAY_NS - 1);
const WHOLE: ShardRange = ShardRange { number: 0, of: 1 };
const SHARDS: u32 = 4;
const HOUR_S: u64 = 3600;

fn planner() -> Planner {
    let hour = Duration::from_secs(HOUR_S);
    Planner::new(Timing {
        check_every: Duration::from_secs(2),
        settle: Duration::from_secs(5),
        takeover: hour,
        retry_after: Duration::from_secs(20),
        renew_every: hour,
        collect_every: 24 * hour,
        earlier_runs_after: 24 * hour,
    })
}

fn shards(members: &[u32]) -> ShardSet {
    let mut set = ShardSet::new(SHARDS);
    members.iter().for_each(|shard| set.insert(*shard));
    set
}

/// A replica with a local file of `bytes` for each of these days.
fn replica(days: &[i64], bytes: u64) -> Inventory {
    let file_of = |day: &i64| {
        let start_ns = day * DAY_NS;
        let volume = Volume { epoch: 1, number: 1, merges: 0 };
        let name = BlockName { start_ns, last_ns: start_ns + DAY_NS - 1, part: WHOLE, volume };
        LocalFile { file: FinishedFile { name, bytes }, is_recent: false }
    };
    Inventory {
        namespace: NamespaceId(1),
        namespace_name: "default".to_owned(),
        block: Span(DAY_NS),
        retention: Span(1000 * DAY_NS),
        kept_from_ns: 0,
        is_replica: true,
        cores: ShardMap { num_shards: 1024, core_count: 1, hash_seed: 0 },
        shard_count: SHARDS,
        local: days.iter().map(file_of).collect(),
        stubs: Vec::new(),
        unflushed: Vec::new(),
        tombstones: Arc::default(),
    }
}

const fn object(number: u8) -> ObjectId {
    ObjectId { store: RandomId([0; 16]), id: RandomId([number; 16]) }
}

/// Adds the stub (local index) of an object that has the shards `members` of [`PERIOD`], and was
/// merged from the objects `inputs`.
fn add_stub(inventory: &mut Inventory, number: u8, members: &[u32], inputs: &[u8]) {
    let places = inventory.places(WHOLE);
    let input = |older: &u8| Input {
        object: object(*older),
        shards: shards(members),
        places: (places.start, places.end),
        omitted: Vec::new(),
    };
    let descriptor = Descriptor {
        id: object(number),
        namespace: inventory.namespace,
        namespace_name: inventory.namespace_name.clone(),
        range_ns: PERIOD,
        part: WHOLE,
        shards: shards(members),
        content: Content::Stamps,
        uploaded_ns: 30 * DAY_NS,
        inputs: inputs.iter().map(input).collect(),
        deletions: Vec::new(),
        deletion_stamps: Vec::new(),
    };

    let stub =
        Stub { object: descriptor, object_bytes: 8000, shards: shards(members), omitted: vec![] };
    let volume = Volume::of_stub(2, number.into());
    let name = BlockName { start_ns: PERIOD.0, last_ns: PERIOD.1, part: WHOLE, volume };
    inventory.push(FinishedFile { name, bytes: 100 }, Arc::new(stub), ObjectState::Intact);
}

/// Day 30, after an uptime of `seconds`, on the replica at `position` of three.
fn situation(seconds: u64, position: u32) -> Situation {
    Situation {
        uptime: Duration::from_secs(seconds),
        now_ns: 30 * DAY_NS,
        uploads_before_ns: 23 * DAY_NS,
        groups: vec![ShardGroup { shards: ShardSet::all(SHARDS), position, replicas: 3 }],
        may_upload: true,
        is_cleaning: false,
        peers_changed_at: Duration::ZERO,
        object_bytes_max: OBJECT_BYTES_MAX,
    }
}

/// The jobs that are planned in the situation `now`, on a node whose files have not changed since
/// its start.
fn jobs(inventory: &Inventory, now: &Situation) -> Vec<Job> {
    let mut planner = planner();
    planner.plan(inventory, &Situation { uptime: Duration::ZERO, ..now.clone() });
    planner.plan(inventory, now).round.map(|round| round.jobs).unwrap_or_default()
}

#[test]
fn only_whole_periods_that_are_old_enough_are_uploaded() {
    let inventory = replica(&[0, 13, 14, 22], 1000);
    assert!(jobs(&inventory, &situation(4, 0)).is_empty(), "the files may still change");
    let [Job::Upload(upload)] = &jobs(&inventory, &situation(5, 0))[..] else { panic!() };
    assert_eq!((upload.range_ns, upload.local.len()), (PERIOD, 2));

    assert!(jobs(&replica(&[14, 22], 1000), &situation(9 * HOUR_S, 0)).is_empty());
    assert!(jobs(&inventory, &Situation { may_upload: false, ..situation(5, 0) }).is_empty());
}

#[test]
fn a_period_is_a_tenth_of_the_retention_and_fits_an_object() {
    let first = |inventory: &Inventory, bytes_max| periods::of(inventory, bytes_max).pop_first();
    let days: Vec<_> = (0..14).collect();
    let inventory = replica(&days, 1000);
    assert_eq!(first(&inventory, 14_000), Some(PERIOD));
    assert_eq!(first(&inventory, 13_999), Some((0, 7 * DAY_NS - 1)));
    assert_eq!(first(&inventory, 1), Some((0, DAY_NS - 1)), "a block is never divided");

    let short = Inventory { retention: Span(35 * DAY_NS), ..inventory };
    assert_eq!(first(&short, u64::MAX), Some((0, 3 * DAY_NS - 1)));
}

#[test]
fn each_further_replica_waits_another_hour() {
    let inventory = replica(&[0], 1000);
    let uploads = |seconds, position| !jobs(&inventory, &situation(seconds, position)).is_empty();
    let backlog = |position| planner().plan(&inventory, &situation(0, position)).oldest_due_ns;
    assert_eq!([0, 1].map(backlog), [Some(PERIOD.1), None]);
    assert!(!uploads(HOUR_S - 1, 1) && uploads(HOUR_S, 1));
    assert!(!uploads(2 * HOUR_S - 1, 2) && uploads(2 * HOUR_S, 2));
}

#[test]
fn a_replica_that_restarts_every_half_hour_gets_its_turn_after_two_hours() {
    let inventory = replica(&[0], 1000);
    let mut saved = None::<String>;
    let mut has_uploaded = Vec::new();

    for run in 0..4 {
        let [start, end] = [run, run + 1].map(|halves| situation(halves * HOUR_S / 2, 2));
        let mut planner = planner();
        let waits = saved.map(|text| serde_json::from_str(&text).unwrap());
        let peers_changed_at = waits.map_or(start.uptime, |of| planner.resume(&of, start.uptime));

        planner.plan(&inventory, &Situation { peers_changed_at, ..start });
        let end = Situation { peers_changed_at, ..end };
        has_uploaded.push(planner.plan(&inventory, &end).round.is_some());

        let waits = planner.long_waits(&[inventory.namespace], end.uptime, peers_changed_at);
        saved = waits.map(|waits| serde_json::to_string(&waits).unwrap());
    }
    assert_eq!(has_uploaded, [false, false, false, true]);
}

#[test]
fn local_files_are_trimmed_once_all_their_shards_have_objects() {
    let mut inventory = replica(&[0], 1000);
    add_stub(&mut inventory, 1, &[0, 1], &[]);
    assert!(jobs(&inventory, &situation(5, 1)).is_empty());

    add_stub(&mut inventory, 2, &[2, 3], &[]);
    let [Job::Trim { local, stubs }] = &jobs(&inventory, &situation(5, 1))[..] else { panic!() };
    assert_eq!((local.len(), stubs.len()), (1, 2));

    inventory.stubs.iter_mut().for_each(|one| one.state = ObjectState::Lost);
    assert!(jobs(&inventory, &situation(100, 1)).is_empty(), "a lost object replaces nothing");
}

#[test]
fn late_samples_are_merged_when_they_are_an_eighth_of_the_object() {
    for (bytes, is_merged) in [(999, false), (1000, true)] {
        let mut inventory = replica(&[3], bytes);
        add_stub(&mut inventory, 1, &[0, 1, 2, 3], &[]);
        let mut planner = planner();
        let trim = planner.plan(&inventory, &situation(0, 0)).round.unwrap().jobs.remove(0);
        planner.note_done(inventory.namespace, &trim, &[]);

        assert_eq!(planner.plan(&inventory, &situation(60, 0)).round.is_some(), is_merged);
    }
}

/// Half of the series have an object, and the other half only a tiny local file. That happens when
/// `cluster found` has downloaded one object, and the node then starts with fewer cores.
#[test]
fn series_without_an_object_are_due_however_few_they_are() {
    let mut inventory = replica(&[3], 1);
    inventory.local[0].file.name.part = ShardRange { number: 1, of: 2 };
    add_stub(&mut inventory, 1, &[0, 1, 2, 3], &[]);
    inventory.stubs[0].file.name.part = ShardRange { number: 0, of: 2 };

    assert_eq!(planner().plan(&inventory, &situation(0, 0)).oldest_due_ns, Some(PERIOD.1));
    let [Job::Upload(upload)] = &jobs(&inventory, &situation(5, 0))[..] else { panic!() };
    assert_eq!((upload.part, upload.local.len(), upload.stubs.len()), (WHOLE, 1, 1));
}

#[test]
fn a_stub_loses_only_the_shards_that_a_newer_object_names() {
    let mut inventory = replica(&[], 0);
    add_stub(&mut inventory, 1, &[0, 1, 2, 3], &[]);
    add_stub(&mut inventory, 2, &[0, 1], &[1]);
    let [Job::Narrow { shards: left, .. }] = &jobs(&inventory, &situation(0, 1))[..] else {
        panic!()
    };
    assert_eq!(*left, shards(&[2, 3]));

    add_stub(&mut inventory, 3, &[2, 3], &[1]);
    assert!(matches!(jobs(&inventory, &situation(0, 1))[..], [Job::Remove(_)]));
    inventory.stubs[2].state = ObjectState::Marked;
    assert!(matches!(jobs(&inventory, &situation(0, 1))[..], [Job::Narrow { .. }]));
}

#[test]
fn two_uploads_of_a_period_are_merged_and_a_marked_object_is_rewritten_at_once() {
    let mut inventory = replica(&[], 0);
    add_stub(&mut inventory, 1, &[0, 1, 2, 3], &[]);
    assert!(jobs(&inventory, &situation(9 * HOUR_S, 0)).is_empty());

    let mut twice = inventory.clone();
    add_stub(&mut twice, 2, &[0, 1, 2, 3], &[]);
    let [Job::Upload(upload)] = &jobs(&twice, &situation(5, 0))[..] else { panic!() };
    assert_eq!(upload.stubs.len(), 2);

    inventory.stubs[0].state = ObjectState::Marked;
    assert!(matches!(jobs(&inventory, &situation(0, 2))[..], [Job::Upload(_)]));
}

#[test]
fn the_input_of_an_interrupted_trim_stays_unless_the_object_is_intact() {
    let mut inventory = replica(&[0], 1000);
    let input = inventory.local[0].file;
    let output = FinishedFile { name: input.name.rewritten(), ..input };
    inventory.local.push(LocalFile { file: output, is_recent: false });
    add_stub(&mut inventory, 1, &[0, 1, 2, 3], &[]);

    for state in [ObjectState::Intact, ObjectState::Marked, ObjectState::Lost] {
        inventory.stubs[0].state = state;
        let is_removed = matches!(jobs(&inventory, &situation(0, 1))[..], [Job::Remove(_)]);
        assert_eq!(is_removed, state == ObjectState::Intact);
    }
}
