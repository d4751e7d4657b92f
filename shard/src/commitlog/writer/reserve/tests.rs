//! A log on a disk that has no space for another segment.

#![allow(clippy::disallowed_methods, reason = "tests put files behind the log's back")]

use super::*;
use crate::commitlog::testing::*;
use crate::commitlog::{Payload, segment};

/// More than the disk of a test machine has.
const TOO_MUCH: u64 = 1 << 50;

#[test]
fn a_full_disk_rejects_before_anything_is_accepted() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let plan = Plan { segment_bytes: TOO_MUCH, ..Plan::default() };
        let mut node = Cores::start(dir.path(), &plan).await;
        let log = node.cores[0].log.clone();
        assert!(!log.holds(1) && !log.is_rejecting());

        for _ in 0..2 {
            let Err(LogRejection::Full(full)) = log.room(1).await else {
                panic!("there is no space")
            };
            let text = full.to_string();
            let place = dir.path().display().to_string();
            assert!(text.starts_with("the disk is full") && text.contains(&place), "{text}");
            assert!(text.contains("MiB are free"), "{text}");
        }

        assert!(log.is_rejecting());
        assert_eq!(log.stats().rejected, 2);

        // A write that skips admission is never acknowledged, not even at close.
        node.append(NAMESPACE, &samples(&["a"], 0, 1));
        let acked = time::timeout(Duration::from_millis(50), log.acknowledged()).await;
        assert!(acked.is_err(), "{acked:?}");

        let failed = log.close().await.unwrap_err().to_string();
        assert!(failed.contains("begin segment"), "{failed}");
        assert_eq!(log.acknowledged().await.unwrap_err().to_string(), failed);
        assert_eq!(image(dir.path()).len(), 0, "what was not begun leaves no file");

        let mut node = Cores::start(dir.path(), &Plan::default()).await;
        let part = samples(&["a"], 0, 1);
        node.write(&part).await;
        assert_eq!(node.read(NAMESPACE), held(&part));
    });
}

#[test]
fn admitted_writes_always_fit_into_reserved_space() {
    on_each(|| {
        let mut random = Random::new("what_is_let_in");
        async move {
            let dir = TempDir::new("log");
            let mut node = Cores::start(dir.path(), &Plan::default()).await;
            let log = node.cores[0].log.clone();
            let mut written = Vec::new();

            for request in 0..300 {
                // Sometimes more than a segment.
                let most = if random.below(20) == 0 { 900 } else { 40 };
                let count = 1 + random.below(most);
                let part = samples(&["a", "b"], request * 10_000, count as i64);
                let bytes = Payload::added_bytes_max(part.len(), 0, 100);
                log.room(bytes).await.unwrap();
                assert!(log.holds(bytes));

                let before = log.pending().len() as u64;
                node.append(NAMESPACE, &part);
                assert!(log.pending().len() as u64 - before <= bytes);
                assert!(log.holds(0), "request {request}");

                written.extend(part);
                if random.below(10) == 0 {
                    let _ = node.flush(&mut SampleMap::new());
                    assert!(log.holds(0) || log.pending().is_empty(), "the cut before {request}");
                }
                if random.below(3) == 0 {
                    log.acknowledged().await.unwrap();
                }
            }

            node.stop().await;
            assert_eq!(recovered(dir.path()).await.0, held(&written));
        }
    });
}

#[test]
fn spare_segment_files_are_deleted_for_a_flush() {
    on_each(|| async {
        let dir = TempDir::new("log");
        let name = |epoch, name: fn(SegmentId) -> String| {
            dir.path().join(name(SegmentId { epoch, core: 0, seq: 7 }))
        };
        std::fs::write(name(1, segment::free_name), [0; 5000]).unwrap();
        std::fs::write(name(2, segment::next_name), [0; 5000]).unwrap();

        let mut node = Cores::start(dir.path(), &Plan::default()).await;
        let log = node.cores[0].log.clone();
        node.write(&samples(&["a"], 0, 1)).await;
        assert!(log.remove_reusable().await && !log.remove_reusable().await);
        assert_eq!(image(dir.path()).len(), segments(dir.path()).len());

        node.write(&samples(&["a"], 1000, 1)).await;
        assert_eq!(log.stats().frames, 2);
    });
}
