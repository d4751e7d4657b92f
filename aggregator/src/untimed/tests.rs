//! What is stored of each kind, and that memory is bounded.

use super::*;
use std::collections::BTreeMap;

fn id(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name)]).unwrap()
}

/// An aggregator that stores counters as sums per interval.
fn sums(limits: Limits) -> Untimed {
    Untimed::new(limits, Counters::Sum)
}

/// Name, aggregation or kind, and time in seconds where it is not the end of the interval.
fn name(labels: &Labels, time_ns: i64, end_s: i64) -> String {
    let mut name = labels.get("__name__").unwrap().to_owned();
    for label in ["agg", KIND_LABEL, "metric_type_"] {
        name.extend(labels.get(label).map(|value| format!(" {value}")));
    }
    if time_ns != Span::from_s(end_s).0 {
        name += &format!(" at {}", time_ns.div_euclid(Span::from_s(1).0));
    }
    name
}

/// The samples of the ten seconds before `s`.
fn flush(untimed: &mut Untimed, s: i64) -> Vec<(String, f64)> {
    let mut samples = Vec::new();
    let mut next = Some(0);
    let end = Span::from_s(s);
    let interval = (end - Span::from_s(10)).0..end.0;
    while let Some(from) = next {
        next = untimed.flush(&interval, from, 2, |labels, time_ns, value| {
            samples.push((name(labels, time_ns, s), value));
        });
    }

    samples
}

/// The samples of timestamped values.
fn flush_timestamped(untimed: &mut Untimed) -> Vec<(String, f64)> {
    let mut samples = Vec::new();
    let mut has_more = true;
    while has_more {
        has_more = untimed.flush_timestamped(1, |labels, time_ns, value| {
            samples.push((name(labels, time_ns, 0), value));
        });
    }
    samples.sort_by(|a, b| a.0.cmp(&b.0));
    samples
}

fn rows(rows: &[(&str, f64)]) -> Vec<(String, f64)> {
    rows.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect()
}

#[test]
fn sums_restart_and_gauges_stay() {
    let mut untimed = sums(Limits::default());
    let hits = id("hits");
    let load = id("load");
    for value in [1.0, 10.0] {
        untimed.counter(hits.as_bytes(), value).unwrap();
    }

    untimed.gauge(load.as_bytes(), 5.0, false).unwrap();
    untimed.gauge(load.as_bytes(), -2.0, true).unwrap();
    assert_eq!(flush(&mut untimed, 10), rows(&[("hits", 11.0), ("load", 3.0)]));
    assert_eq!(flush(&mut untimed, 20), rows(&[("load", 3.0)]));

    untimed.counter(hits.as_bytes(), 0.5).unwrap();
    untimed.gauge(load.as_bytes(), 1.0, true).unwrap();
    assert_eq!(flush(&mut untimed, 30), rows(&[("hits", 0.5), ("load", 4.0)]));

    // Idle for 300 seconds.
    assert_eq!(flush(&mut untimed, 329).len(), 1);
    assert_eq!(flush(&mut untimed, 330), []);
    assert!(untimed.is_empty());
    untimed.gauge(load.as_bytes(), 1.0, true).unwrap();
    assert_eq!(flush(&mut untimed, 340), rows(&[("load", 1.0)]));
}

#[test]
fn a_total_starts_at_zero_and_continues_until_it_is_idle() {
    let mut untimed = Untimed::default();
    let hits = id("hits");
    untimed.counter(hits.as_bytes(), 2.0).unwrap();
    untimed.counter(hits.as_bytes(), 3.0).unwrap();
    assert_eq!(flush(&mut untimed, 10), rows(&[("hits at 0", 0.0), ("hits", 5.0)]));
    assert_eq!(flush(&mut untimed, 20), rows(&[("hits", 5.0)]));

    untimed.counter(hits.as_bytes(), 1.0).unwrap();
    assert_eq!(untimed.counter(hits.as_bytes(), -1.0), Err(ValueError::Negative));
    assert_eq!(flush(&mut untimed, 30), rows(&[("hits", 6.0)]));
    assert_eq!(flush(&mut untimed, 329), rows(&[("hits", 6.0)]));
    assert_eq!(flush(&mut untimed, 330), []);
    assert!(untimed.is_empty());

    untimed.counter(hits.as_bytes(), 9.0).unwrap();
    assert_eq!(flush(&mut untimed, 340), rows(&[("hits at 330", 0.0), ("hits", 9.0)]));
    untimed.counter(hits.as_bytes(), f64::MAX).unwrap();
    assert_eq!(untimed.counter(hits.as_bytes(), f64::MAX), Err(ValueError::NotFinite));
}

/// In any order of arrival, even after later values were stored.
#[test]
fn counts_with_timestamps_are_totals_at_their_times() {
    let mut untimed = Untimed::default();
    let views = id("views");
    let at = |untimed: &mut Untimed, s, value| {
        untimed.counter_at(views.as_bytes(), Span::from_s(s).0, value)
    };
    for (s, value) in [(300, 4.0), (100, 1.0), (200, 1.0), (200, 1.0)] {
        at(&mut untimed, s, value).unwrap();
    }
    let want = [("views at 100", 1.0), ("views at 200", 3.0), ("views at 300", 7.0)];
    assert_eq!(flush_timestamped(&mut untimed), rows(&want));
    assert_eq!((flush_timestamped(&mut untimed), flush(&mut untimed, 400)), (vec![], vec![]));
    at(&mut untimed, 250, 10.0).unwrap();
    let want = [("views at 250", 13.0), ("views at 300", 17.0)];
    assert_eq!(flush_timestamped(&mut untimed), rows(&want));
    assert_eq!(flush(&mut untimed, 3600), [], "it is remembered for a day");
    at(&mut untimed, 3600, 1.0).unwrap();
    assert_eq!(flush_timestamped(&mut untimed), rows(&[("views at 3600", 18.0)]));

    let mut untimed = sums(Limits::default());
    at(&mut untimed, 100, 1.0).unwrap();
    at(&mut untimed, 100, -3.0).unwrap();
    at(&mut untimed, 50, 5.0).unwrap();
    assert_eq!(
        flush_timestamped(&mut untimed),
        rows(&[("views at 100", -2.0), ("views at 50", 5.0)])
    );
}

#[test]
fn gauges_with_timestamps_are_not_repeated() {
    let mut untimed = Untimed::default();
    let load = id("load");
    for (s, value) in [(200, 2.0), (100, 1.0), (200, 3.0)] {
        untimed.gauge_at(load.as_bytes(), Span::from_s(s).0, value).unwrap();
    }

    assert_eq!(
        flush_timestamped(&mut untimed),
        rows(&[("load at 100", 1.0), ("load at 200", 3.0)])
    );
    assert_eq!((flush_timestamped(&mut untimed), flush(&mut untimed, 400)), (vec![], vec![]));
}

#[test]
fn values_with_timestamps_are_limited_together() {
    let mut untimed =
        Untimed::new(Limits { timestamped: 40, ..Limits::default() }, Counters::Total);
    let views = id("views");
    let load = id("load");
    let mut taken = 0;
    while untimed.counter_at(views.as_bytes(), 1000 + taken, 1.0).is_ok() {
        taken += 1;
    }

    assert_eq!(taken, 40);
    assert!(untimed.has_many_timestamped());

    let full = Err(ValueError::TooManyTimestamped { max: 40 });
    assert_eq!(untimed.gauge_at(load.as_bytes(), 1, 1.0), full);
    assert_eq!(flush_timestamped(&mut untimed).len(), 40);
    assert!(!untimed.has_many_timestamped());
    untimed.gauge_at(load.as_bytes(), 1, 1.0).unwrap();

    // Half of the room is for new ones, so the first are forgotten.
    assert_eq!(untimed.counter_at(views.as_bytes(), 1010, 1.0), Err(ValueError::Late));
    untimed.counter_at(views.as_bytes(), 1030, 1.0).unwrap();
    let samples = flush_timestamped(&mut untimed);
    assert_eq!((samples.len(), samples.last().unwrap().1), (11, 41.0));

    flush(&mut untimed, 10);
    flush(&mut untimed, 200_000);
    assert!(untimed.is_empty());
    assert_eq!(untimed.timestamped, 0);
}

#[test]
fn kinds_of_one_name_have_labels_that_differ() {
    let mut untimed = sums(Limits::default());
    let jobs = id("jobs");
    untimed.set(jobs.as_bytes(), b"x").unwrap();
    assert_eq!(flush(&mut untimed, 10), rows(&[("jobs", 1.0)]));

    untimed.gauge(jobs.as_bytes(), 7.0, false).unwrap();
    untimed.counter(jobs.as_bytes(), 3.0).unwrap();
    untimed.set(jobs.as_bytes(), b"x").unwrap();
    untimed.timer(jobs.as_bytes(), &[5.0], 1).unwrap();
    untimed.gauge_at(jobs.as_bytes(), 0, 8.0).unwrap();
    untimed.counter_at(jobs.as_bytes(), 0, 4.0).unwrap();

    let samples = flush(&mut untimed, 20);
    assert!(samples.contains(&("jobs max".to_owned(), 5.0)), "{samples:?}");
    for want in [("jobs", 3.0), ("jobs gauge", 7.0), ("jobs set", 1.0)] {
        assert!(samples.contains(&(want.0.to_owned(), want.1)), "{want:?} in {samples:?}");
    }

    assert_eq!(
        flush_timestamped(&mut untimed),
        rows(&[("jobs dated_counter", 4.0), ("jobs gauge", 8.0)])
    );

    // The label is the client's own.
    let own = Labels::from_pairs([("__name__", "own"), (KIND_LABEL, "x")]).unwrap();
    untimed.counter(own.as_bytes(), 1.0).unwrap();
    untimed.gauge(own.as_bytes(), 2.0, false).unwrap();

    let samples = flush(&mut untimed, 30);
    let own = samples.into_iter().filter(|(name, _)| name.starts_with("own"));
    assert_eq!(own.collect::<Vec<_>>(), rows(&[("own x", 1.0), ("own x gauge", 2.0)]));
}

#[test]
fn a_timer_has_m3s_default_aggregations() {
    let mut untimed = Untimed::default();
    let latency = id("latency");
    for value in 1..=9 {
        untimed.timer(latency.as_bytes(), &[f64::from(value)], 1).unwrap();
    }

    untimed.timer(latency.as_bytes(), &[10.0], 11).unwrap();
    let samples: BTreeMap<_, _> = flush(&mut untimed, 10).into_iter().collect();

    let want = rows(&[
        ("latency sum", 155.0),
        ("latency sumsq", 1385.0),
        ("latency mean", 7.75),
        ("latency min", 1.0),
        ("latency max", 10.0),
        ("latency count", 20.0),
        ("latency stdev", ((20.0 * 1385.0 - 155.0 * 155.0) / 380.0f64).sqrt()),
        ("latency median", 10.0),
        ("latency p50", 10.0),
        ("latency p95", 10.0),
        ("latency p99", 10.0),
    ]);

    assert_eq!(samples, want.into_iter().collect());
    assert_eq!(flush(&mut untimed, 20), []);
}

#[test]
fn a_set_counts_its_members() {
    let mut untimed = Untimed::default();
    let users = id("users");
    for member in [0, 1, 2, 1u32] {
        untimed.set(users.as_bytes(), &member.to_le_bytes()).unwrap();
    }

    assert_eq!(flush(&mut untimed, 10), rows(&[("users", 3.0)]));
    for member in 0..200_000u32 {
        untimed.set(users.as_bytes(), &(member / 2).to_le_bytes()).unwrap();
    }
    let [(_, count)] = flush(&mut untimed, 20).try_into().unwrap();
    assert!((count / 100_000.0 - 1.0).abs() < 0.05, "{count}");
}

#[test]
fn what_does_not_fit_is_rejected() {
    let idle = Span::from_s(10);
    let mut untimed = sums(Limits { ids: 2, label_bytes: 1000, idle, ..Limits::default() });
    let [a, b, c] = ["a", "b", "c"].map(id);
    untimed.counter(a.as_bytes(), 1.0).unwrap();
    untimed.counter(b.as_bytes(), 1.0).unwrap();
    assert_eq!(untimed.counter(c.as_bytes(), 1.0), Err(ValueError::Full { max: 2 }));
    assert_eq!(untimed.set(a.as_bytes(), b"x"), Err(ValueError::Full { max: 2 }));
    assert_eq!(untimed.timer(a.as_bytes(), &[1.0, f64::NAN], 1), Err(ValueError::NotFinite));
    assert_eq!(flush(&mut untimed, 10).len(), 2);

    untimed.counter(a.as_bytes(), 1.0).unwrap();
    assert_eq!(flush(&mut untimed, 20).len(), 1);
    untimed.counter(c.as_bytes(), 1.0).unwrap();
    assert_eq!(flush(&mut untimed, 20), rows(&[("a", 1.0), ("c", 1.0)])[1..]);
    assert_eq!(untimed.len(), 2);
}

#[test]
fn long_names_are_limited_together() {
    let idle = Span::from_s(10);
    let mut untimed = sums(Limits { ids: 100, label_bytes: 2000, idle, ..Limits::default() });
    let long = |start: &str| id(&format!("{start}{}", "x".repeat(600)));
    for start in ["a", "b", "c"] {
        untimed.counter(long(start).as_bytes(), 1.0).unwrap();
    }

    let full = Err(ValueError::Long { max: 2000 });
    assert_eq!(untimed.counter(long("d").as_bytes(), 1.0), full);
    assert_eq!(untimed.timer(id(&"t".repeat(100)).as_bytes(), &[1.0], 1), full, "it has 12 series");

    untimed.counter(id("short").as_bytes(), 1.0).unwrap();
    assert_eq!(flush(&mut untimed, 10).len(), 4);
    assert_eq!(flush(&mut untimed, 20).len(), 0);
    assert!(untimed.is_empty());
    untimed.counter(long("d").as_bytes(), 1.0).unwrap();
}

/// The samples of `interval` when `kept` closes it at `s`, after `rebase` has seen them.
fn close(
    kept: &mut Untimed,
    (mut interval, s): (Untimed, i64),
    rebase: impl Fn(&mut Untimed, &mut MetricSamples),
) -> Vec<(String, f64)> {
    let end = Span::from_s(s);
    let everything = (0, usize::MAX);
    let mut all = Vec::new();
    let reject = |why: ValueError| panic!("{why}");
    kept.adopt(&interval, everything, reject);
    kept.close((&mut interval, end.0), everything, reject, |_, of| all.push(of));
    interval.close_timers(end.0, everything, |_, of| all.push(of));

    let mut samples = Vec::new();
    for mut of in all {
        rebase(kept, &mut of);
        let named = |(time_ns, value)| (name(&of.labels, time_ns, s), value);
        samples.extend(of.samples((end - Span::from_s(10)).0).map(named));
    }

    samples.sort_by(|a, b| a.0.cmp(&b.0));
    samples
}

fn add_every_kind(untimed: &mut Untimed, s: i64) {
    let shared = id("shared");
    let time_ns = Span::from_s(s).0;
    let shared = shared.as_bytes();
    untimed.set(shared, &s.to_le_bytes()).unwrap();
    untimed.gauge(shared, 2.0, s != 20).unwrap();
    untimed.counter(shared, 3.0).unwrap();
    untimed.timer(shared, &[1.0, 5.0], 2).unwrap();
    untimed.counter_at(id("dated").as_bytes(), time_ns.saturating_sub(3_000_000_000), 4.0).unwrap();
    untimed.gauge_at(id("level").as_bytes(), time_ns, 6.0).unwrap();
}

#[test]
fn separate_intervals_give_the_samples_of_one_aggregator() {
    for counters in [Counters::Total, Counters::Sum] {
        let new = || Untimed::new(Limits { idle: Span::from_s(30), ..Limits::default() }, counters);
        let mut alone = new();
        let mut kept = new();

        for s in (10..120).step_by(10) {
            let mut interval = new();
            if [10, 20, 30, 50, 110].contains(&s) {
                add_every_kind(&mut alone, s);
                add_every_kind(&mut interval, s);
            }

            let mut expected = Vec::new();
            alone.flush_timestamped(usize::MAX, |labels, time_ns, value| {
                expected.push((name(labels, time_ns, s), value));
            });
            expected.extend(flush(&mut alone, s));
            expected.sort_by(|a, b| a.0.cmp(&b.0));
            assert_eq!(close(&mut kept, (interval, s), |_, _| {}), expected, "{counters:?} at {s}");
        }
    }
}

#[test]
fn rebased_totals_and_gauges_continue_without_a_zero() {
    let mut kept = Untimed::default();
    let mut interval = Untimed::default();
    interval.counter(id("hits").as_bytes(), 3.0).unwrap();
    interval.counter_at(id("dated").as_bytes(), Span::from_s(10).0, 4.0).unwrap();
    interval.gauge(id("changed").as_bytes(), -1.0, true).unwrap();
    interval.gauge(id("set").as_bytes(), 7.0, false).unwrap();

    let first = close(&mut kept, (interval, 10), |kept, of| kept.rebase(of, 100.0));
    assert_eq!(first, rows(&[("changed", 99.0), ("dated", 104.0), ("hits", 103.0), ("set", 7.0)]));
    let repeated = close(&mut kept, (Untimed::default(), 20), |_, _| {});
    assert_eq!(repeated, rows(&[("changed", 99.0), ("hits", 103.0), ("set", 7.0)]));
}
