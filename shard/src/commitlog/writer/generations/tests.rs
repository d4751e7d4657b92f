//! What a cut separates, and what is left when generations are released.

use super::*;
use crate::commitlog::LogRejection;
use crate::commitlog::segment::Name;
use crate::commitlog::testing::*;
use m3_io::{spawn_join, time};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// What a start finds: `blocks`, and over them what is replayed. There must be no corruption.
async fn found(dir: &Path, blocks: &SampleMap) -> SampleMap {
    let (replayed, stats) = recovered(dir).await;
    assert_eq!(stats.corruption, []);
    let mut held = blocks.clone();
    overlay(&mut held, &replayed);
    held
}

#[test]
fn a_cut_separates_what_was_pending_from_what_comes_after() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let mut node = Cores::start(dir.path(), &Plan::default()).await;
        let log = node.cores[0].log.clone();
        let parts: Vec<Vec<Written>> =
            (0..4).map(|part| samples(&["a", "b"], part * 10_000, 3)).collect();
        let mut blocks = SampleMap::new();
        let mut cuts = Vec::new();

        // None of them is written when the next one comes.
        for part in &parts {
            node.append(NAMESPACE, part);
            cuts.extend(node.flush(&mut blocks));
        }

        let last = samples(&["b", "c"], 90_000, 3);
        node.append(NAMESPACE, &last);
        assert_eq!((log.stats().frames, segments(dir.path()).len()), (0, 0));

        log.acknowledged().await.unwrap();
        assert_eq!(log.stats().frames, 5);
        assert_eq!(segments(dir.path()).len(), 5, "a generation has a segment of its own");
        assert_eq!(recovered(dir.path()).await.0, held(&[parts.concat(), last.clone()].concat()));

        for (cut, generation) in cuts.iter().enumerate() {
            log.release(*generation).await.unwrap();
            let left = [parts[cut + 1..].concat(), last.clone()].concat();
            let (found, stats) = recovered(dir.path()).await;
            assert_eq!((found, stats.corruption), (held(&left), Vec::new()), "after {cut}");
        }

        // Once more changes nothing.
        log.release(cuts[1]).await.unwrap();
        assert_eq!(segments(dir.path()).len(), 1);
    });
}

#[test]
fn an_empty_generation_costs_nothing() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let mut node = Cores::start(dir.path(), &Plan::default()).await;
        let log = node.cores[0].log.clone();
        let nothing = log.cut();
        assert_eq!((log.cut(), log.bytes_since_cut()), (nothing, 0));

        log.release(nothing).await.unwrap();
        assert_eq!(image(dir.path()).len(), 0);
        node.write(&samples(&["a"], 0, 3)).await;
        let bytes = log.bytes_since_cut();
        assert!(bytes > 0);

        node.append(NAMESPACE, &samples(&["a"], 10_000, 3));
        assert!(log.bytes_since_cut() > bytes, "what is pending counts");
        let first = log.cut();
        assert!(first > nothing);
        assert_eq!((log.cut(), log.bytes_since_cut()), (first, 0));

        log.release(first).await.unwrap();
        assert_eq!((log.cut(), log.stats().segments), (first, 1));
        assert_eq!(segments(dir.path()).len(), 0);
    });
}

#[test]
fn a_log_is_closed_after_a_cut_and_is_not_cut_any_more() {
    on_each(|| async {
        for is_released in [false, true] {
            let dir = TempDir::new("log");
            let mut node = Cores::start(dir.path(), &Plan::default()).await;
            let log = node.cores[0].log.clone();
            let parts = [samples(&["a"], 0, 3), samples(&["a", "b"], 10_000, 3)];
            let mut blocks = SampleMap::new();
            node.append(NAMESPACE, &parts[0]);

            let cuts = node.flush(&mut blocks);
            node.append(NAMESPACE, &parts[1]);
            node.stop().await;
            assert_eq!(recovered(dir.path()).await.0, held(&parts.concat()));

            if is_released {
                log.release(cuts[0]).await.unwrap();
                assert_eq!(recovered(dir.path()).await.0, held(&parts[1]));
            }
            assert_eq!(found(dir.path(), &blocks).await, held(&parts.concat()));

            // The writer has ended, so nobody seals this one.
            let late = log.cut();
            assert!(log.release(late).await.unwrap_err().to_string().contains("stopping"));
            // The next run goes on behind a log that begins in the middle.
            let node = Cores::start(dir.path(), &Plan::default()).await;
            assert_eq!(node.corruption(), []);
        }
    });
}

#[test]
fn writers_notice_nothing_of_cuts() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let node = Rc::new(RefCell::new(Cores::start(dir.path(), &Plan::default()).await));
        let log = node.borrow().cores[0].log.clone();
        let rounds = 30;

        let writers: Vec<_> = (0..20)
            .map(|writer| {
                let node = Rc::clone(&node);
                let log = log.clone();
                spawn_join(async move {
                    let name = format!("writer_{writer}");
                    for round in 0..rounds {
                        node.borrow_mut().append(NAMESPACE, &samples(&[&name], round * 1000, 1));
                        log.acknowledged().await.unwrap();
                    }
                })
            })
            .collect();

        let mut blocks = SampleMap::new();
        let mut generations = 0;
        while log.stats().frames < rounds as u64 {
            let cuts = node.borrow_mut().flush(&mut blocks);
            if generations % 3 == 0 {
                log.release(cuts[0]).await.unwrap();
            }
            generations += 1;
            time::sleep(Duration::from_millis(1)).await;
        }

        for writer in writers {
            writer.await;
        }

        assert!(generations > 2);
        let written: Vec<Written> =
            (0..20).flat_map(|writer| samples(&[&format!("writer_{writer}")], 0, rounds)).collect();
        assert_eq!(found(dir.path(), &blocks).await, held(&written));
    });
}

#[test]
fn a_release_that_fails_ends_the_log() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let mut node = Cores::start(dir.path(), &Plan::default()).await;
        let log = node.cores[0].log.clone();
        node.write(&samples(&["a"], 0, 3)).await;

        let cuts = node.flush(&mut SampleMap::new());
        log.sealed(cuts[0]).await.unwrap();
        std::fs::remove_file(segments(dir.path()).pop().unwrap()).unwrap();

        let failed = log.release(cuts[0]).await.unwrap_err();
        assert!(failed.to_string().contains("release 00000001-0000-00000000.log"), "{failed}");
        assert_eq!(log.room(0).await.unwrap_err(), LogRejection::Failed(failed.clone()));
        assert_eq!(log.release(cuts[0]).await.unwrap_err(), failed);
    });
}

/// Each start flushes what it replayed before it releases anything. Values are overwritten all the
/// time, so an old one that came back would show.
#[test]
fn random_flushes_releases_and_crashes_bring_nothing_old_back() {
    on_each(|| {
        let mut random = Random::new("random_flushes");
        async move {
            let dir = TempDir::in_memory("log");
            let mut written = SampleMap::new();
            let mut blocks = SampleMap::new();
            let mut value = 0;

            for run in 0..40 {
                let plan = Plan {
                    cores: 1 + random.below(3) as u16,
                    segment_bytes: 200 + random.below(2000),
                    ..Plan::default()
                };
                let mut node = Cores::start(dir.path(), &plan).await;
                assert_eq!(node.corruption(), [], "run {run}");

                let mut served = blocks.clone();
                overlay(&mut served, &node.read(NAMESPACE));
                assert_eq!(served, written, "run {run}");

                let mut is_old_released = false;
                for _ in 0..random.below(30) {
                    value += 1;
                    let name = format!("s{}", random.below(12));
                    let part = [(name, NOW_MS - 1000 * random.below(5) as i64, value)];
                    node.append(NAMESPACE, &part);
                    overlay(&mut written, &held(&part));
                    if random.below(3) > 0 {
                        continue;
                    }

                    let cuts = node.flush(&mut blocks);
                    if random.below(2) == 0 {
                        continue;
                    }

                    if !is_old_released {
                        release::old_logs(dir.path(), node.epoch, &[]).await.unwrap();
                        is_old_released = true;
                    }

                    for (core, cut) in node.cores.iter().zip(cuts) {
                        if random.below(3) > 0 {
                            core.log.release(cut).await.unwrap();
                        }
                    }
                }

                node.write(&[]).await;
                if random.below(2) == 0 {
                    node.stop().await;
                }
            }

            let left = image(dir.path()).into_keys().filter_map(|name| segment::parse_name(&name));
            let is_mark = |name: &Name| matches!(name, Name::Released(..));
            assert_eq!(left.filter(is_mark).count(), 0);
        }
    });
}
