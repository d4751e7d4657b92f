//! Which exemplars are accepted, which are evicted, and how replay restores them.

use super::*;
use crate::commitlog::entry::{Entries, Entry};
use crate::commitlog::frame::FRAME_HEADER_BYTES;
use m3_metric::Timestamp;

const HERE: NamespaceId = NamespaceId(3);

fn one(series: &str, ns: i64, value: f64) -> SeriesExemplar {
    let series = Labels::from_pairs([("__name__", series)]).unwrap();
    let exemplar = Exemplar::new([("trace_id", "abc")], Timestamp(ns), value).unwrap();
    SeriesExemplar { series, exemplar }
}

fn keeping(count: usize) -> Exemplars {
    let mut exemplars = Exemplars::default();
    exemplars.set_count_max(count);
    exemplars
}

/// Names of series, each with the times of its exemplars.
fn all(exemplars: &Exemplars, range_ns: (i64, i64)) -> Vec<(String, Vec<i64>)> {
    let mut found = Vec::new();
    let mut last = None;
    loop {
        last = exemplars.find(HERE, (last.as_ref(), 2), range_ns, |_| true, &mut found);
        if last.is_none() {
            break;
        }
    }

    let name = |series: &Labels| series.get("__name__").unwrap().to_owned();
    let times = |of: &SeriesExemplars| of.exemplars.iter().map(|e| e.timestamp.0).collect();
    found.iter().map(|of| (name(&of.series), times(of))).collect()
}

fn named(name: &str, times: &[i64]) -> (String, Vec<i64>) {
    (name.to_owned(), times.to_vec())
}

#[test]
fn only_newer_exemplars_are_accepted() {
    let mut exemplars = keeping(10);
    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 5, 1.0)),
        ExemplarOutcome::New
    );
    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 5, 1.0)),
        ExemplarOutcome::Known
    );
    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 4, 9.0)),
        ExemplarOutcome::Rejected
    );
    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 5, 2.0)),
        ExemplarOutcome::New,
        "another one of the same time"
    );

    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 5, 1.5)),
        ExemplarOutcome::Rejected
    );
    assert_eq!(
        exemplars.add(HERE, LateExemplarPolicy::Reject, one("b", 1, 1.0)),
        ExemplarOutcome::New,
        "series do not matter to others"
    );

    assert_eq!(
        exemplars.add(NamespaceId(4), LateExemplarPolicy::Reject, one("a", 1, 1.0)),
        ExemplarOutcome::New
    );
    assert_eq!(all(&exemplars, (0, 10)), [named("a", &[5, 5]), named("b", &[1])]);
    assert_eq!(all(&exemplars, (2, 5)), [named("a", &[5, 5])]);
    assert_eq!(
        keeping(0).add(HERE, LateExemplarPolicy::Reject, one("a", 5, 1.0)),
        ExemplarOutcome::Rejected
    );
}

#[test]
fn the_oldest_go_first() {
    let mut exemplars = keeping(3);
    for (name, ns) in [("a", 1), ("b", 2), ("a", 3), ("c", 4), ("a", 5)] {
        exemplars.add(HERE, LateExemplarPolicy::Reject, one(name, ns, 1.0));
    }

    assert_eq!(exemplars.numbers(), 2..5);
    assert_eq!(all(&exemplars, (0, 10)), [named("a", &[3, 5]), named("c", &[4])]);
    exemplars.set_count_max(1);
    assert_eq!(all(&exemplars, (0, 10)), [named("a", &[5])]);

    exemplars.set_count_max(0);
    assert!(exemplars.is_empty() && exemplars.by_series.is_empty());
    assert_eq!(exemplars.memory_bytes(), 0);
}

#[test]
fn long_labels_take_the_place_of_many() {
    let mut exemplars = keeping(100);
    for ns in 0..100 {
        let mut long = one("a", ns, 1.0);
        let label = format!("{ns}{}", "x".repeat(30_000));
        long.series = Labels::from_pairs([("a", label.as_str())]).unwrap();
        exemplars.add(HERE, LateExemplarPolicy::Reject, long);
    }
    assert!(exemplars.memory_bytes() <= 100 * BYTES_EACH);
    assert_eq!(exemplars.len(), 3);
}

#[test]
fn deleting_a_namespace_drops_its_exemplars() {
    let mut exemplars = keeping(10);
    exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 1, 1.0));
    exemplars.add(NamespaceId(4), LateExemplarPolicy::Reject, one("a", 2, 1.0));
    exemplars.add(HERE, LateExemplarPolicy::Reject, one("a", 3, 1.0));
    exemplars.keep_namespaces(|id| id == HERE);
    assert_eq!((exemplars.len(), exemplars.numbers()), (2, 3..5));
    assert_eq!(all(&exemplars, (0, 10)), [named("a", &[1, 3])]);
}

/// At each flush, the stored exemplars are written to the commit log again, so that its earlier
/// part can be deleted. So a replay may see old exemplars after newer ones, and see some twice.
#[test]
fn replay_restores_exemplars_in_any_order() {
    let mut exemplars = keeping(100);
    for ns in 0..20 {
        exemplars.add(
            HERE,
            LateExemplarPolicy::Reject,
            one(if ns % 2 == 0 { "a" } else { "b" }, ns, 1.0),
        );
    }

    let mut payload = Payload::default();
    exemplars.log(15..20, &mut payload);

    let mut numbers = exemplars.numbers();
    while !numbers.is_empty() {
        let (piece, bytes) = exemplars.log_piece(&numbers, 200);
        let before = payload.len();
        exemplars.log(piece.clone(), &mut payload);
        assert!(!piece.is_empty() && (payload.len() - before) as u64 <= bytes);
        numbers.start = piece.end;
    }

    let payload = payload.take(Vec::new()).split_off(FRAME_HEADER_BYTES);
    let mut again = keeping(10);
    for _ in 0..100 {
        for entry in Entries(&payload) {
            let Ok(Entry::Exemplar { namespace, exemplar }) = entry else { panic!() };
            again.collect(namespace, exemplar);
        }
    }

    again.finish_replay();
    let last = [named("a", &[10, 12, 14, 16, 18]), named("b", &[11, 13, 15, 17, 19])];
    assert_eq!(all(&again, (0, 100)), last);
}

#[test]
fn out_of_order_exemplars_are_inserted_in_order() {
    let mut exemplars = keeping(4);
    let add = |exemplars: &mut Exemplars, name, ns| {
        exemplars.add(HERE, LateExemplarPolicy::Accept, one(name, ns, 1.0))
    };
    for ns in [50, 20, 40, 30] {
        assert_eq!(add(&mut exemplars, "a", ns), ExemplarOutcome::New);
        assert_eq!(add(&mut exemplars, "a", ns), ExemplarOutcome::Known);
    }

    assert_eq!(all(&exemplars, (0, 100)), [named("a", &[20, 30, 40, 50])]);
    assert_eq!(all(&exemplars, (25, 45)), [named("a", &[30, 40])]);

    // The storage is full. The next exemplar to be evicted is the one that arrived first, at time
    // 50. That is newer than time 10, so the exemplar at time 10 is rejected instead.
    assert_eq!(add(&mut exemplars, "a", 10), ExemplarOutcome::Rejected);
    assert_eq!(add(&mut exemplars, "a", 60), ExemplarOutcome::New);
    assert_eq!(all(&exemplars, (0, 100)), [named("a", &[20, 30, 40, 60])]);

    for ns in [61, 62, 63] {
        assert_eq!(add(&mut exemplars, "b", ns), ExemplarOutcome::New);
    }

    assert_eq!(all(&exemplars, (0, 100)), [named("a", &[60]), named("b", &[61, 62, 63])]);
    assert_eq!(add(&mut exemplars, "b", 64), ExemplarOutcome::New);
    assert_eq!((exemplars.by_series.len(), exemplars.len()), (1, 4));
}

#[test]
fn the_tenant_that_uses_most_gives_way_also_in_a_replay() {
    for busy in ["busy".to_owned(), "b".repeat(2500)] {
        let [mut live, mut replayed] = [(); 2].map(|()| keeping(10));
        live.add(HERE, LateExemplarPolicy::Accept, one("quiet", 5, 1.0));
        live.set_tenant_label(Some("__name__"));
        replayed.set_tenant_label(Some("__name__"));
        replayed.collect(HERE, one("quiet", 5, 1.0));

        let flood = (10..3000).map(|ns| one(&busy, ns, 1.0));
        for sent in flood.chain([one("quiet", 1, 1.0)]) {
            replayed.collect(HERE, sent.clone());
            assert_eq!(live.add(HERE, LateExemplarPolicy::Accept, sent), ExemplarOutcome::New);
        }
        let late = live.add(HERE, LateExemplarPolicy::Accept, one(&busy, 9, 1.0));
        assert_eq!(late, ExemplarOutcome::Rejected);
        replayed.finish_replay();

        let first_ns = if busy == "busy" { 2992 } else { 2997 };
        let wanted = [named(&busy, &Vec::from_iter(first_ns..3000)), named("quiet", &[1, 5])];
        for exemplars in [live, replayed] {
            let mut found = all(&exemplars, (0, 3000));
            found.sort();
            assert_eq!(found, wanted);
            assert_eq!(exemplars.log_piece(&exemplars.numbers(), 1 << 20).0, exemplars.numbers());
        }
    }
}
