//! Every state in which a crash can leave a release, and what becomes of old logs.

#![allow(clippy::disallowed_methods, reason = "tests put files into the state that a crash leaves")]

use super::*;
use crate::commitlog::testing::*;
use m3_metric::NamespaceId;
use std::collections::BTreeSet;

/// Starts after a crash during the release of `last`: all is there, or only `later`. Then the next
/// run finishes the release.
async fn check(dir: &Path, last: SegmentId, all: &SampleMap, later: &SampleMap, case: &str) {
    let is_there = segment::path(dir, last).exists();
    for _ in 0..2 {
        let (found, stats) = recovered(dir).await;
        assert_eq!(stats.corruption, [], "{case}");
        assert!(found == *if is_there { all } else { later }, "{case}, is there: {is_there}");
    }

    let epoch = listing(dir).next_epoch();
    assert_eq!(epoch, last.epoch + 1, "{case}");
    old_logs(dir, epoch, &[]).await.unwrap();
    let is_free = |name: &String| matches!(segment::parse_name(name), Some(Name::Free(_)));
    assert!(image(dir).keys().all(is_free), "{case}");
}

#[test]
fn an_interrupted_release_is_atomic() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let parts = generations(dir.path()).await;
        let disk = image(dir.path());
        let all = parts.iter().flat_map(|(part, _)| part.clone()).collect::<Vec<_>>();

        for (at, (_, last)) in parts.iter().enumerate() {
            let later: Vec<_> = parts[at + 1..].iter().flat_map(|(part, _)| part.clone()).collect();
            let mut names = vec![segment::released_name(*last, Disposal::Free)];
            names.extend((0..=last.seq).map(|seq| segment::free_name(SegmentId { seq, ..*last })));

            for name in names {
                restore(dir.path(), &disk);
                // Nothing can be renamed to the name of a directory: the release stops there.
                let wall = dir.path().join(&name);
                std::fs::create_dir(&wall).unwrap();
                release_through(dir.path(), *last, Disposal::Free).await.unwrap_err();
                std::fs::remove_dir(&wall).unwrap();
                check(dir.path(), *last, &held(&all), &held(&later), &name).await;
            }
        }
    });
}

#[test]
fn files_of_a_release_may_reach_the_disk_in_any_order() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let parts = generations(dir.path()).await;
        let disk = image(dir.path());
        let last = parts[0].1;
        let later = held(&[parts[1].0.clone(), parts[2].0.clone()].concat());
        let mark = dir.path().join(segment::released_name(last, Disposal::Free));
        for done in 0..1u32 << last.seq {
            restore(dir.path(), &disk);
            std::fs::rename(segment::path(dir.path(), last), &mark).unwrap();
            for seq in (0..last.seq).filter(|seq| done >> seq & 1 == 1) {
                std::fs::remove_file(segment::path(dir.path(), SegmentId { seq, ..last })).unwrap();
            }
            check(dir.path(), last, &SampleMap::new(), &later, &format!("{done:b}")).await;
        }
    });
}

#[test]
fn the_epoch_is_still_known_if_no_released_file_can_be_reused() {
    on_each(|| async {
        for is_in_snapshot in [true, false] {
            let dir = TempDir::in_memory("log");
            let last = SegmentId { epoch: 2, core: 0, seq: 0 };
            let path = segment::path(dir.path(), last);
            std::fs::write(&path, b"samples").unwrap();
            if is_in_snapshot {
                std::fs::hard_link(&path, dir.path().join("snapshot")).unwrap();
            } else {
                for seq in 0..FREE_FILES_MAX as u32 {
                    let name = segment::free_name(SegmentId { epoch: 1, core: 0, seq });
                    std::fs::write(dir.path().join(name), b"").unwrap();
                }
            }

            release_through(dir.path(), last, Disposal::Free).await.unwrap();
            let found = listing(dir.path());
            assert_eq!((found.segments.len(), found.last_epoch), (0, 2), "{is_in_snapshot}");
        }
    });
}

/// Runs with one and two cores, which overwrite the same samples. One log is corrupt, and one has
/// samples of a namespace that nobody created.
async fn old_runs(dir: &Path) -> BTreeSet<(u32, u16)> {
    let other = NamespaceId(1);
    for run in 1..=5u32 {
        let plan = Plan {
            cores: 1 + run as u16 % 2,
            segment_bytes: 400,
            namespaces: vec![(NAMESPACE, namespace_options()), (other, namespace_options())],
            namespaces_below: 2,
            ..Plan::default()
        };
        let mut node = Cores::start(dir, &plan).await;
        assert_eq!(node.epoch, run);

        for request in 0..10 {
            let name = format!("s{}", request % 5);
            node.write(&[(name, NOW_MS - 1000 * request, u64::from(run))]).await;
        }

        if run == 4 {
            node.append(other, &samples(&["a"], 0, 2));
        }
        node.acknowledged().await.unwrap();
        node.stop().await;
    }

    let corrupt = SegmentId { epoch: 2, core: 0, seq: 1 };
    let path = segment::path(dir, corrupt);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[70] ^= 1;
    std::fs::write(path, bytes).unwrap();
    BTreeSet::from([(2, 0), (4, 0)])
}

#[test]
fn old_logs_are_released_oldest_first_and_corrupt_ones_are_kept() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let kept = old_runs(dir.path()).await;
        let disk = image(dir.path());
        let plan = Plan { cores: 2, ..Plan::default() };
        let is_kept = |id: &SegmentId| kept.contains(&(id.epoch, id.core));
        let old = listing(dir.path()).segments;
        let target = |id: &SegmentId| match is_kept(id) {
            true => segment::released_name(*id, Disposal::Corrupt),
            false => segment::free_name(*id),
        };
        // The last one is no name of a file, so the release ends.
        for wall in old.iter().map(target).chain(["wall".to_owned()]) {
            restore(dir.path(), &disk);
            let mut node = Cores::start(dir.path(), &plan).await;
            let corrupt: Vec<_> =
                node.cores.iter().flat_map(|core| core.replay.corrupt.clone()).collect();
            assert!(corrupt.len() == 2 && corrupt.iter().all(is_kept), "{corrupt:?}");
            let mut truth = node.read(NAMESPACE);
            let mut blocks = SampleMap::new();
            let _ = node.flush(&mut blocks);
            let new = [("s1".to_owned(), NOW_MS - 1000, 99)];
            node.write(&new).await;
            overlay(&mut truth, &held(&new));
            std::fs::create_dir(dir.path().join(&wall)).unwrap();
            let released = old_logs(dir.path(), node.epoch, &corrupt).await;
            // With enough free files others are removed, and no name is in the way.
            assert!(released.is_ok() || wall != "wall", "{released:?}");
            std::fs::remove_dir(dir.path().join(&wall)).unwrap();
            let epoch = node.epoch;
            drop(node);

            // Whatever is left, no value comes back that was overwritten.
            let node = Cores::start(dir.path(), &plan).await;
            let mut found = blocks.clone();
            overlay(&mut found, &node.read(NAMESPACE));
            assert_eq!(found, truth, "stopped at {wall}");
            let corrupt: Vec<_> =
                node.cores.iter().flat_map(|core| core.replay.corrupt.clone()).collect();
            old_logs(dir.path(), node.epoch, &corrupt).await.unwrap();
            assert_eq!((listing(dir.path()).segments, node.epoch), (Vec::new(), epoch + 1));
            // Corrupt logs are whole and unchanged.
            let left = image(dir.path());
            for id in old.iter().filter(|id| is_kept(id)) {
                let name = segment::released_name(*id, Disposal::Corrupt);
                assert_eq!(left.get(&name), disk.get(&segment::file_name(*id)), "{name}");
            }
        }
    });
}
