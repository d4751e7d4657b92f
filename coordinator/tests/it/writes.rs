//! Who has a sample when its write is acknowledged, and which errors senders get otherwise.

use crate::core::namespace;
use crate::nodes::{NAMES, Nodes, PLACEMENT_SHARDS, now_ms, run, topology};
use m3_cluster::topology::ReadLevel;
use m3_dbnode::catalog::Catalog;
use m3_metric::NamespaceId;
use m3_testing::Random;
use std::collections::BTreeMap;

#[test]
fn every_node_returns_what_any_node_accepted() {
    for replicas in [1, 2, 3] {
        run(async move {
            let nodes = Nodes::start(replicas).await;
            let now_ms = now_ms();
            // The second time series go by ordinals.
            for (at, through) in NAMES.iter().cycle().take(6).enumerate() {
                let point = (now_ms - 60_000 + at as i64, at as f64);
                let counts = nodes.write(through, 0..500, point).await;
                assert!(counts.is_whole() && counts.accepted == 500, "{counts:?}");
            }

            for through in NAMES {
                for level in [ReadLevel::UnstrictMajority, ReadLevel::All] {
                    let at = (now_ms, level);
                    let (sum, notes) = nodes.query(through, "sum(up)", at).await.unwrap();
                    assert_eq!((sum.as_str(), notes.warnings.len()), (" 2500", 0));
                    let (count, _) = nodes.query(through, "count(up)", at).await.unwrap();
                    assert_eq!(count, " 500", "every series is counted once");
                }
            }
        });
    }
}

#[test]
fn one_node_may_be_away_but_not_two() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        nodes.write("a", 0..100, (now_ms - 3000, 1.0)).await;
        nodes.kill("c").await;

        let counts = nodes.write("a", 0..200, (now_ms - 2000, 2.0)).await;
        assert!(counts.is_whole(), "{counts:?}");
        nodes.settle().await;

        let counts = nodes.write("b", 0..200, (now_ms - 1000, 3.0)).await;
        assert!(counts.is_whole(), "{counts:?}");
        nodes.kill("b").await;
        nodes.settle().await;

        let counts = nodes.write("a", 0..200, (now_ms, 4.0)).await;
        assert_eq!((counts.accepted, counts.unavailable.count), (0, 200));
        let why = counts.unavailable.last.unwrap();
        assert!(why.starts_with("failed to meet consistency level majority with 0/3"), "{why}");

        // Nobody has it then.
        let (sum, notes) = nodes.query("a", "sum(up)", (now_ms, ReadLevel::One)).await.unwrap();
        assert_eq!((sum.as_str(), notes.warnings.len()), (" 600", 0));
    });
}

/// A core invalidates ordinals when many of its series have left memory.
#[test]
fn ordinals_that_a_node_gives_up_are_used_by_nobody() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        for round in 0..20 {
            let through = NAMES[round % 3];
            nodes
                .coordinator(NAMES[round % 2])
                .writer
                .invalidate_ordinals(NamespaceId(0))
                .await
                .unwrap();
            let counts = nodes.write(through, 0..50, (now_ms + round as i64, round as f64)).await;
            assert!(counts.is_whole(), "{counts:?}");
        }

        let at = (now_ms + 1000, ReadLevel::All);
        assert_eq!(nodes.query("a", "sum(up)", at).await.unwrap().0, " 950");
    });
}

/// As a coordinator without shards, which is in no placement and is not notified.
#[test]
fn a_write_with_ordinals_that_were_given_up_is_sent_again() {
    run(async {
        let nodes = Nodes::start(1).await;
        let now_ms = now_ms();
        assert!(nodes.write("a", 0..50, (now_ms, 1.0)).await.is_whole());

        let replica = nodes.coordinator("b");
        replica.cluster().unwrap().set_topologies(None, None);
        replica.writer.invalidate_ordinals(NamespaceId(0)).await.unwrap();
        replica.cluster().unwrap().set_topologies(Some(topology(PLACEMENT_SHARDS, 1)), None);

        let counts = nodes.write("a", 0..50, (now_ms + 1, 2.0)).await;
        assert!(counts.is_whole(), "{counts:?}");
        let at = (now_ms + 1000, ReadLevel::All);
        assert_eq!(nodes.query("a", "sum(up)", at).await.unwrap().0, " 100");
    });
}

/// The namespace of a rule's inputs is hidden, and so is a deleted one until it is restored.
#[test]
fn evicted_ordinals_of_a_hidden_namespace_stay_invalid_after_a_change_of_the_catalog() {
    run(async {
        let nodes = Nodes::start(1).await;
        let now_ms = now_ms();
        assert!(nodes.write("a", 0..50, (now_ms, 1.0)).await.is_whole());

        // Without a placement, the replica tells no other node of the eviction.
        let replica = nodes.coordinator("b");
        replica.cluster().unwrap().set_topologies(None, None);
        nodes.evict_series("b").await;
        replica.cluster().unwrap().set_topologies(Some(topology(PLACEMENT_SHARDS, 1)), None);
        let deleted = vec![namespace(0, None, true)];
        replica.forget_deleted(&Catalog { deleted, ..Catalog::default() });

        let counts = nodes.write("a", 0..50, (now_ms + 1, 2.0)).await;
        assert!(counts.is_whole(), "{counts:?}");
        let at = (now_ms + 1000, ReadLevel::All);
        assert_eq!(nodes.query("a", "sum(up)", at).await.unwrap().0, " 100");
    });
}

/// The rule of the whole: what was acknowledged is seen by every later read at a majority, whatever
/// node is down meanwhile, and through whichever node one reads.
#[test]
fn no_acknowledged_sample_is_lost_while_one_node_at_a_time_is_away() {
    let mut random = Random::or_seed("no_acknowledged_sample_is_lost", 4);
    run(async {
        let nodes = Nodes::start(3).await;
        let begun_ms = now_ms() - 600_000;
        let mut newest: BTreeMap<usize, f64> = BTreeMap::new();
        let mut down: Option<&str> = None;

        for round in 0..60_i64 {
            match (down, random.below(4)) {
                (Some(name), 0 | 1) => {
                    nodes.restart(name).await;
                    down = None;
                }
                (None, 0) => {
                    let name = NAMES[random.below(3_usize)];
                    nodes.kill(name).await;
                    down = Some(name);
                }
                _ => {}
            }

            let up: Vec<&str> = NAMES.into_iter().filter(|name| nodes.is_up(name)).collect();
            let series: Vec<usize> = (0..40).filter(|_| random.below(2) == 0).collect();
            let point = (begun_ms + round * 1000, round as f64);
            let through = up[random.below(up.len())];
            let counts = nodes.write(through, series.iter().copied(), point).await;

            // A node that has just gone may have got the request.
            if counts.is_whole() {
                newest.extend(series.iter().map(|number| (*number, round as f64)));
            } else {
                panic!("SEED={}: {counts:?}", random.seed());
            }

            let through = up[random.below(up.len())];
            let at = (begun_ms + round * 1000, ReadLevel::Majority);
            let (found, _) = nodes.query(through, "up", at).await.unwrap();
            let expected: Vec<_> = newest
                .iter()
                .map(|(number, value)| format!("__name__=up,pod=pod-{number:04} {value}"))
                .collect();
            assert_eq!(found, expected.join("\n"), "SEED={} round {round}", random.seed());
        }
    });
}

#[test]
fn a_coordinator_with_another_placement_is_rejected() {
    run(async {
        let nodes = Nodes::start(2).await;
        let now = now_ms();
        nodes.coordinator("a").cluster().unwrap().set_topologies(Some(topology(7, 2)), None);
        let rejected = nodes.write("a", 0..50, (now, 1.0)).await;
        assert!(rejected.retryable.last.unwrap().contains("stale placement"));
        assert!(nodes.query("a", "count(up)", (now, ReadLevel::Majority)).await.is_err());
    });
}

#[test]
fn the_write_of_an_outdated_release_is_rejected_with_the_upgrade_steps() {
    run(async {
        let nodes = Nodes::start(3).await;
        let links = nodes.links("a");
        let sent =
            links.call(m3_peer::To::node("b"), 21, Vec::new, std::time::Duration::from_secs(60));

        let text = sent.await.unwrap_err().to_string();
        assert!(text.contains("node a runs a release that is too old"), "{text}");
        assert!(text.contains("through release 4205cfd, or stop all nodes"), "{text}");
    });
}
