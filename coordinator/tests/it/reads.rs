//! What reads return when replicas are down, and what holds over nodes as it does over cores.

use crate::nodes::{NAMES, Nodes, fetch, labels, now_ms, run};
use m3_cluster::topology::ReadLevel;
use m3_coordinator::CoordinatorError;
use m3_coordinator::request::{
    ExemplarsRequest, Limited, QueryRequest, ReadRequest, SearchRequest, Selection, Selectors,
};
use m3_metric::{Exemplar, NamespaceId, SeriesExemplar, Timestamp};
use m3_shard::exemplars::LateExemplarPolicy;

fn search(text: &str, now_ms: i64) -> SearchRequest {
    SearchRequest {
        selectors: Selectors::Texts(vec![text.to_owned()]),
        start_ms: now_ms - 3_600_000,
        end_ms: now_ms,
        fetch: fetch(ReadLevel::UnstrictMajority),
    }
}

#[test]
fn a_level_that_is_not_met_is_reported_or_rejected() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        nodes.write("a", 0..100, (now_ms, 1.0)).await;
        nodes.kill("b").await;
        nodes.kill("c").await;
        nodes.settle().await;

        let query = |level| nodes.query("a", "sum(up)", (now_ms, level));
        let (sum, notes) = query(ReadLevel::UnstrictMajority).await.unwrap();
        assert_eq!((sum.as_str(), notes.limited), (" 100", vec![Limited::Consistency(24)]));
        assert!(notes.warnings[0].contains("unstrict_majority"), "{:?}", notes.warnings);

        let Err(CoordinatorError::Consistency(why)) = query(ReadLevel::Majority).await else {
            panic!("it is rejected")
        };

        assert!(why.starts_with("unable to satisfy consistency requirements: shards=24"), "{why}");
        assert!(query(ReadLevel::One).await.unwrap().1.limited.is_empty());
    });
}

/// The coordinator has not noticed yet that another one is gone.
#[test]
fn a_read_goes_on_without_a_node_that_fails() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        nodes.write("a", 0..300, (now_ms, 1.0)).await;
        for name in ["b", "c"] {
            nodes.kill(name).await;
            let at = (now_ms, ReadLevel::Majority);
            assert_eq!(nodes.query("a", "sum(up)", at).await.unwrap().0, " 300");
            nodes.restart(name).await;
        }
    });
}

#[test]
fn limits_hold_over_all_nodes() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        nodes.write("a", 0..300, (now_ms, 1.0)).await;

        let mut request = QueryRequest {
            text: "up".to_owned(),
            start_ms: now_ms,
            end_ms: now_ms,
            step_ms: None,
            series_shown_max: None,
            counts_samples: false,
            is_traced: true,
            uses_cache: false,
            fetch: fetch(ReadLevel::Majority),
        };
        request.fetch.series_max = Some(100);
        request.fetch.require_exhaustive = Some(false);

        let output = nodes.coordinator("b").engine.query(&request).await.unwrap();
        let m3_metric::value::Value::Vector(found) = output.value else { panic!("a vector") };
        assert_eq!((found.len(), output.notes.limited), (100, vec![Limited::Series]));
        let trace = format!("{:?}", output.notes.trace.unwrap());
        assert!(trace.contains("node a, core 0") && trace.contains("node c, core 0"), "{trace}");

        request.fetch.require_exhaustive = Some(true);
        let rejected = nodes.coordinator("b").engine.query(&request).await.unwrap_err().to_string();
        assert!(rejected.contains("series_matched=300"), "{rejected}");
    });
}

#[test]
fn kept_results_follow_late_samples_on_any_node() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        let begin_ms = now_ms - 1_800_000;
        for minute in 0..20 {
            nodes.write("a", 0..10, (begin_ms + minute * 60_000, 1.0)).await;
        }

        let request = QueryRequest {
            text: "sum(up)".to_owned(),
            start_ms: begin_ms,
            end_ms: begin_ms + 600_000,
            step_ms: Some(60_000),
            series_shown_max: None,
            counts_samples: false,
            is_traced: false,
            uses_cache: true,
            fetch: fetch(ReadLevel::Majority),
        };

        let query = async || {
            let output = nodes.coordinator("a").engine.query(&request).await.unwrap();
            let m3_metric::value::Value::Matrix(series) = output.value else { panic!("a matrix") };
            series[0].points.iter().map(|(_, value)| *value).collect::<Vec<_>>()
        };
        assert_eq!(query().await, [10.0; 11]);
        assert_eq!(query().await, [10.0; 11]);

        nodes.write("c", [77], (begin_ms + 300_000, 5.0)).await;
        let after = [[10.0; 5].as_slice(), &[15.0; 6]].concat();
        assert_eq!(query().await, after);

        // Another plan, other owners.
        nodes.kill("b").await;
        nodes.settle().await;
        assert_eq!(query().await, after);
    });
}

#[test]
fn searches_raw_reads_and_exemplars_see_all_nodes() {
    run(async {
        let nodes = Nodes::start(1).await;
        let now_ms = now_ms();
        nodes.write("a", 0..90, (now_ms, 1.0)).await;

        let exemplars = (0..90).map(|number| SeriesExemplar {
            series: labels(number),
            exemplar: Exemplar::new([], Timestamp::from_ms_saturating(now_ms), 1.0).unwrap(),
        });
        let exemplars = exemplars.collect();
        let coordinator = nodes.coordinator("a");
        let stored = coordinator.writer.write_exemplars(
            NamespaceId(0),
            LateExemplarPolicy::Accept,
            exemplars,
        );
        assert_eq!(stored.await, 90);

        for through in NAMES {
            let coordinator = nodes.coordinator(through);
            let values = coordinator.searcher.label_values("pod".to_owned(), search("up", now_ms));
            assert_eq!(values.await.unwrap().names.len(), 90);
            assert_eq!(
                coordinator.searcher.series(search("up", now_ms)).await.unwrap().series.len(),
                90
            );

            let read = ReadRequest {
                selection: Selection::Text("up".to_owned()),
                start_ms: now_ms - 1000,
                end_ms: now_ms,
            };
            let read = coordinator.engine.read(&[read], &fetch(ReadLevel::Majority)).await.unwrap();
            assert_eq!(read.0[0].series.len(), 90);

            let request = ExemplarsRequest {
                text: "up".to_owned(),
                start_ms: now_ms - 1000,
                end_ms: now_ms,
                fetch: fetch(ReadLevel::One),
            };
            assert_eq!(coordinator.searcher.exemplars(&request).await.unwrap().series.len(), 90);
        }
    });
}

#[test]
fn a_deletion_needs_a_majority_and_reaches_every_replica() {
    run(async {
        let nodes = Nodes::start(3).await;
        let now_ms = now_ms();
        nodes.write("a", 0..50, (now_ms, 1.0)).await;

        let coordinator = nodes.coordinator("a");
        let delete = || coordinator.deleter.delete_series(search("up{pod=~\"pod-000.\"}", now_ms));
        nodes.kill("b").await;
        nodes.kill("c").await;
        nodes.settle().await;

        let Err(CoordinatorError::Unavailable(why)) = delete().await else {
            panic!("it is rejected")
        };

        assert!(why.contains("consistency level majority"), "{why}");
        let (count, _) = nodes.query("a", "count(up)", (now_ms, ReadLevel::One)).await.unwrap();
        assert_eq!(count, " 50");
        nodes.restart("c").await;
        delete().await.unwrap();
        nodes.restart("b").await;

        // The one that missed it merges for some shards, and is merged with for others.
        for through in NAMES {
            let (count, _) =
                nodes.query(through, "count(up)", (now_ms, ReadLevel::All)).await.unwrap();
            assert_eq!(count, " 40");
        }

        nodes.coordinator("b").deleter.take_deletions(&"c".into()).await.unwrap();
        for through in NAMES {
            for level in [ReadLevel::One, ReadLevel::All] {
                let (count, _) = nodes.query(through, "count(up)", (now_ms, level)).await.unwrap();
                assert_eq!(count, " 40");
            }
        }
    });
}

#[test]
fn a_correction_counts_though_a_replica_missed_it() {
    run(async {
        let nodes = Nodes::start(3).await;
        let then_ms = now_ms() - 600_000;
        nodes.write("a", 0..50, (then_ms, 7.0)).await;
        nodes.kill("b").await;
        nodes.settle().await;

        // Stamps are milliseconds.
        m3_io::time::sleep(std::time::Duration::from_millis(2)).await;
        nodes.write("c", 0..50, (then_ms, 1.0)).await;
        nodes.restart("b").await;
        for through in NAMES {
            let (sum, _) =
                nodes.query(through, "sum(up)", (then_ms, ReadLevel::All)).await.unwrap();
            assert_eq!(sum, " 50");
        }
    });
}

#[test]
fn a_cluster_remembers_a_limited_number_of_deletions() {
    run(async {
        let nodes = Nodes::start(3).await;
        let coordinator = nodes.coordinator("a");
        let now_ms = now_ms();
        let selectors = Selectors::Texts((0..1000).map(|number| format!("m{number}")).collect());
        coordinator
            .deleter
            .delete_series(SearchRequest { selectors, ..search("", now_ms) })
            .await
            .unwrap();

        let rejected = coordinator.deleter.delete_series(search("up", now_ms)).await.unwrap_err();
        assert!(rejected.to_string().contains("at most 1000"), "{rejected}");

        // This one takes the place of the one that it repeats.
        coordinator.deleter.delete_series(search("m7", now_ms)).await.unwrap();
    });
}

#[test]
fn a_search_with_a_limit_has_the_first_results_of_all_nodes() {
    run(async {
        let nodes = Nodes::start(1).await;
        let now_ms = now_ms();
        assert!(nodes.write("a", 0..900, (now_ms, 1.0)).await.is_whole());
        let mut expected = Vec::from_iter((0..900).map(labels));
        expected.sort();
        let mut pods = Vec::from_iter(expected.iter().map(|labels| labels.get("pod").unwrap()));
        pods.sort_unstable();

        let searcher = &nodes.coordinator("b").searcher;
        for most in [1, 7, 900] {
            let mut request = search("up", now_ms);
            request.fetch.results_max = Some(most as u64);
            assert_eq!(searcher.series(request.clone()).await.unwrap().series, expected[..most]);
            let values = searcher.label_values("pod".to_owned(), request).await.unwrap();
            assert_eq!(values.names, pods[..most]);
        }
    });
}
