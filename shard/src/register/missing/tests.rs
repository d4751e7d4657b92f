//! Copies each part of a node's directory at a different moment of its history.

use super::super::read::RegisterStep;
use super::super::{Register, RegisterChange};
use super::*;
use crate::block::Volume;
use crate::commitlog::SegmentId;

const OWNER: RegisterOwner = RegisterOwner { epoch: 3, volume_epoch: 3, core: 0, core_count: 1 };

fn file(number: u32, merges: u32) -> NamespaceFile {
    let volume = Volume { epoch: 3, number, merges };
    (NamespaceId(7), BlockName { start_ns: 0, last_ns: 9, part: ShardRange::ALL, volume })
}

/// What is on the disk at a moment.
#[derive(Clone)]
struct Moment {
    files: Vec<NamespaceFile>,
    segments: std::ops::Range<u32>,
    register: RegisterHistory,
}

/// Two flushes, a merge of their files, a third flush.
fn moments() -> Vec<Moment> {
    let log = |from| vec![((3, 0), Some(NeededSegments { from, until: from, since_ns: 1 }))];
    let flush =
        |number, from| RegisterChange { gone: vec![], new: vec![file(number, 0)], logs: log(from) };
    let merge = RegisterChange {
        gone: vec![file(1, 0), file(2, 0)],
        new: vec![file(2, 1)],
        logs: Vec::new(),
    };
    let changes = [flush(1, 2), flush(2, 4), merge, flush(3, 5)];
    let logs = [((3, 0), NeededSegments { from: 0, until: 0, since_ns: 1 })].into();
    let register = Register { owner: OWNER, files: BTreeSet::new(), logs };
    let mut register = RegisterHistory { register, steps: Vec::new() };
    let mut all = vec![Moment { files: vec![], segments: 0..1, register: register.clone() }];

    for change in changes {
        let logs_before = register.register.logs.clone();
        register.register.apply(&change);
        register.steps.push(RegisterStep { change, logs_before });
        let files = register.register.files.iter().copied().collect();
        let from = register.register.logs[&(3, 0)].from;
        all.push(Moment { files, segments: from..from + 1, register: register.clone() });
    }

    all
}

fn look(files: &Moment, log: &Moment, register: &Moment) -> Vec<MissingData> {
    missing(vec![register.register.clone()], &contents(files, log), |_| true)
}

fn contents(files: &Moment, log: &Moment) -> DirContents {
    let segments = log.segments.clone().map(|seq| SegmentId { epoch: 3, core: 0, seq });
    let log = Listing { segments: segments.collect(), last_epoch: 3, ..Listing::default() };
    DirContents { files: files.files.iter().copied().collect(), log }
}

/// The next start, with one core, has the same epoch and could not remove that register.
#[test]
fn the_register_of_an_aborted_start_with_more_cores_is_ignored() {
    let moments = moments();
    let mut aborted = moments[0].register.clone();
    aborted.register.owner = RegisterOwner { core: 1, core_count: 2, ..OWNER };

    let before = &moments[3];
    let now = &moments[4];
    for registers in [[&aborted, &now.register], [&now.register, &aborted]] {
        let find =
            |files| missing(registers.map(Clone::clone).into(), &contents(files, now), |_| true);
        assert_eq!(find(now), []);
        assert_eq!(find(before), [MissingData::File(file(3, 0).0, file(3, 0).1)]);
    }
}

/// The log and its register are of one moment, the block files of any other.
#[test]
fn a_copy_is_complete_or_its_gaps_are_reported() {
    let moments = moments();
    for (of_log, log) in moments.iter().enumerate() {
        for (of_files, files) in moments.iter().enumerate() {
            let missing = look(files, log, log);
            // The merge between the moments 2 and 3 moves no sample out of the log.
            let is_whole = of_files >= of_log || (of_files, of_log) == (2, 3);
            let what = format!("files of {of_files}, log of {of_log}: {missing:?}");
            assert_eq!(missing.is_empty(), is_whole, "{what}");
        }
    }

    assert_eq!(
        look(&moments[3], &moments[4], &moments[4]),
        [MissingData::File(file(3, 0).0, file(3, 0).1)]
    );
    let text = look(&moments[3], &moments[4], &moments[4])[0].to_string();
    assert!(text.contains("1970-01-01T00:00:00Z"), "{text}");
}

/// A file that went while the others of its directory were copied.
#[test]
fn one_source_of_a_merged_file_is_not_enough() {
    let moments = moments();
    let mut part = moments[2].clone();
    part.files.remove(0);
    assert_eq!(look(&part, &moments[3], &moments[3]).len(), 1);
    assert_eq!(look(&part, &moments[2], &moments[2]).len(), 1);
}

#[test]
fn a_log_without_its_beginning_is_named() {
    let moments = moments();
    let missing = look(&moments[1], &moments[2], &moments[1]);
    let segments = (2, 3);
    assert_eq!(missing, [MissingData::Log { log: (3, 0), segments, since_ns: 1 }]);
    // Here the block files are as new as the log.
    assert_eq!(look(&moments[2], &moments[2], &moments[1]), []);
}

/// A program that knows no registers leaves files of a later run.
#[test]
fn a_stale_register_reports_nothing() {
    let moments = moments();
    let mut later = moments[0].clone();
    let (namespace, mut name) = file(1, 0);
    name.volume.epoch = 4;
    later.files = vec![(namespace, name)];
    assert_eq!(look(&later, &moments[4], &moments[4]), []);
}
