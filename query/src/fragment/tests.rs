//! Fragments: what they fetch, what they return, what is rejected.

use super::*;
use crate::error::QueryError;
use crate::promql::{parse, plan};
use crate::resolution::Resolutions;
use crate::work::Context;
use crate::{Evaluation, Plan, QueryParams, Samples, Step};
use m3_metric::value::Value;
use m3_metric::{Labels, MatchOp, Matcher, slices};

fn planned(text: &str, samples_max: u64) -> Plan {
    let params = QueryParams { samples_max, ..QueryParams::range(600_000, 900_000, 60_000) };
    plan(parse(text).unwrap(), params).unwrap()
}

fn series(name: &str, host: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("host", host)]).unwrap()
}

#[test]
fn a_fragment_requests_the_samples_it_needs() {
    let range = |text: &str| planned(text, 1000).fetch_range_ms();
    assert_eq!(range("m"), Some((300_001, 900_000)));
    assert_eq!(range("rate(m[1m])"), Some((540_001, 900_000)));
    assert_eq!(range("m offset 1m"), Some((240_001, 840_000)));
    assert_eq!(range("m @ 100"), Some((-199_999, 100_000)));
    assert_eq!(range("sum_over_time(m[2m:1m])"), Some((240_001, 900_000)));
    assert_eq!(range("time()"), None);
}

#[test]
fn an_aggregation_travels_as_one_row_per_group() {
    let plan = planned("sum by (host) (rate(m_total[2m]))", 1000);
    let mut eval = FragmentEval::new(&plan.fragments()[0]);
    for i in 0..50 {
        let labels = Labels::from_pairs([("__name__", "m_total"), ("i", &i.to_string())]).unwrap();
        eval.push(labels.as_bytes(), &Samples::of_floats(&[600_000, 660_000], &[0.0, 60.0]))
            .unwrap();
    }

    let partial = eval.finish();
    assert_eq!((partial.series_fetched, partial.samples_fetched), (50, 100));
    let Body::Fold(fold) = partial.body else { panic!("not folded") };
    let rows = slices::complete(fold.finish(Pos::default(), &mut Context::default()));
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].samples().collect::<Vec<_>>(), [(1, 25.0)]);
}

#[test]
fn too_many_samples_are_rejected_on_the_core() {
    let plan = planned("m", 7);
    let mut eval = FragmentEval::new(&plan.fragments()[0]);
    let push = |eval: &mut FragmentEval, host| {
        eval.push(series("m", host).as_bytes(), &Samples::of_floats(&[500_000], &[1.0]))
    };
    assert_eq!(push(&mut eval, "a"), Ok(()));

    let error = push(&mut eval, "b").unwrap_err();
    assert_eq!(error, QueryError::TooManySamples);
    assert_eq!(
        error.to_string(),
        "query processing would load too many samples into memory in query execution"
    );
}

#[test]
fn a_restriction_adds_matchers_and_strips_labels() {
    let mut plan = planned("m + n", 1000);
    let only = Matcher::new(MatchOp::Equal, "host", "a");
    plan.restrict(std::slice::from_ref(&only), &["host".to_owned()]);
    assert!(plan.fragments().iter().all(|f| f.selection.matchers.last() == Some(&only)));

    let partials = ["m", "n"].iter().zip(plan.fragments()).map(|(name, fragment)| {
        let mut eval = FragmentEval::new(fragment);
        eval.push(series(name, "a").as_bytes(), &Samples::of_floats(&[600_000], &[1.0])).unwrap();
        vec![eval.finish()]
    });
    let partials = partials.collect();
    let mut evaluation = Evaluation::new(plan, partials);
    let Step::Done(Ok(output)) = evaluation.step() else { panic!("a small query is one step") };
    let Value::Matrix(series) = output.value else { panic!("no matrix") };
    assert!(series[0].labels.is_empty());
    assert_eq!(series[0].points[0], (600_000, 2.0));
}

#[test]
fn series_that_a_restriction_makes_equal_are_one_or_rejected() {
    // The second series begins where the first has ended, or a minute before.
    let evaluate = |text: &str, second_ms: i64| {
        let mut plan = planned(text, 1000);
        plan.restrict(&[], &["host".to_owned()]);

        let partials = plan.fragments().iter().map(|fragment| {
            let push = |host, times: &[i64], values: &[f64]| {
                let mut eval = FragmentEval::new(fragment);
                eval.push(series("m", host).as_bytes(), &Samples::of_floats(times, values))
                    .unwrap();
                eval.finish()
            };
            let stale = f64::from_bits(m3_metric::STALE_NAN_BITS);
            vec![push("a", &[600_000, 720_000], &[1.0, stale]), push("b", &[second_ms], &[2.0])]
        });

        let partials = partials.collect();
        match Evaluation::new(plan, partials).step() {
            Step::Done(result) => result,
            Step::Yield => panic!("a small query is one step"),
        }
    };

    for text in ["m", "-m", "topk(1, m)", "m * 2", "max_over_time(m[1m])"] {
        let Value::Matrix(all) = evaluate(text, 720_000).unwrap().value else {
            panic!("no matrix")
        };
        assert_eq!(all.len(), 1, "{text}");
        let first = all[0].points[0].0;
        let last = all[0].points.last().unwrap().0;
        assert_eq!((first, last >= 720_000), (600_000, true), "{text}");
    }

    for text in ["m", "-m", "topk(1, m)", "m * 2"] {
        assert_eq!(evaluate(text, 660_000), Err(QueryError::same_labelset()), "{text}");
    }
}

#[test]
fn long_work_yields() {
    let plan = planned("-m", 50_000_000);
    let mut eval = FragmentEval::new(&plan.fragments()[0]);
    for i in 0..40_000 {
        eval.push(series("m", &i.to_string()).as_bytes(), &Samples::of_floats(&[600_000], &[1.0]))
            .unwrap();
    }

    let mut evaluation = Evaluation::new(plan, vec![vec![eval.finish()]]);
    let mut yields = 0;
    while matches!(evaluation.step(), Step::Yield) {
        yields += 1;
    }
    assert!(yields > 1, "{yields} yields");
}

#[test]
fn partials_and_fragments_may_travel() {
    fn travels<T: Send>() {}
    travels::<Fragment>();
    travels::<Partial>();
}

const MINUTE_MS: i64 = 60_000;

/// The value of `text` at a minute, for a series with samples at `minutes` that are their values.
fn value_at(
    text: &str,
    minute: i64,
    minutes: impl Iterator<Item = i64>,
    resolutions: Resolutions<'_>,
) -> Option<f64> {
    let time_ms = minute * MINUTE_MS;
    let (times, values): (Vec<i64>, Vec<f64>) = minutes
        .take_while(|sampled| *sampled <= minute)
        .map(|sampled| (sampled * MINUTE_MS, sampled as f64))
        .unzip();

    let params = QueryParams {
        start_ms: time_ms,
        end_ms: time_ms,
        instant: true,
        ..planned("m", 1000).params
    };
    let plan = plan(parse(text).unwrap(), params).unwrap();
    let mut eval = FragmentEval::new(&plan.fragments()[0]);
    let labels = series("m_total", "a");
    let samples = Samples { resolutions, ..Samples::of_floats(&times, &values) };
    eval.push(labels.as_bytes(), &samples).unwrap();

    let Body::Rows(rows) = eval.finish().body else { panic!("not rows") };
    rows.first().and_then(|row| row.samples().next()).map(|(_, value)| value)
}

/// Hourly samples, then one a minute until 3:10.
#[test]
fn aggregated_samples_are_valid_until_the_next_is_there() {
    let resolutions = [(120 * MINUTE_MS, 60 * MINUTE_MS), (i64::MAX, 0)];
    let at = |text: &str, minute: i64, resolutions: Resolutions<'_>| {
        value_at(text, minute, [0, 60, 120].into_iter().chain(121..=190), resolutions)
    };

    for (text, minute, wanted) in [
        ("m_total", 59, Some(0.0)),
        ("m_total", 100, Some(60.0)),
        ("m_total", 130, Some(130.0)),
        ("m_total", 194, Some(190.0)),
        // A raw sample is not valid for longer than the lookback.
        ("m_total", 195, None),
        ("m_total", 250, None),
        ("avg_over_time(m_total[5m])", 100, Some(60.0)),
        ("avg_over_time(m_total[5m])", 150, Some(148.0)),
        ("avg_over_time(m_total[5m])", 200, None),
        ("increase(m_total[5m])", 59, None),
        ("increase(m_total[5m])", 100, Some(5.0)),
        ("rate(m_total[5m]) * 1", 100, Some(1.0 / 60.0)),
        ("changes(m_total[5m])", 100, Some(1.0)),
        ("max_over_time(m_total[1h])", 120, Some(120.0)),
    ] {
        let found = at(text, minute, &resolutions);
        let is_same = found.zip(wanted).is_none_or(|(a, b)| (a - b).abs() < 1e-9);
        assert!(found.is_some() == wanted.is_some() && is_same, "{text} at {minute}: {found:?}");
    }

    assert_eq!(at("m_total", 100, &[]), None, "a sample that was sent is gone after 5 minutes");
}

/// A counter that grows by one a minute does so where its resolution changes, too.
#[test]
fn a_rate_does_not_dip_where_the_resolution_changes() {
    let hour_ms = 60 * MINUTE_MS;
    // Hourly until 2:00, then each minute from `begin` to 3:10, then hourly from 5:00 on.
    let resolutions = [(120 * MINUTE_MS, hour_ms), (189 * MINUTE_MS, 0), (i64::MAX, hour_ms)];

    for begin in [121, 123] {
        for minute in 61..=420 {
            for (text, wanted) in [
                ("increase(m_total[5m])", 5.0),
                ("increase(m_total[2m])", 2.0),
                ("delta(m_total[5m])", 5.0),
                ("rate(m_total[5m]) * 1", 1.0 / 60.0),
            ] {
                let minutes = [0, 60, 120].into_iter().chain(begin..=190);
                let minutes = minutes.chain([300, 360, 420]);
                let found = value_at(text, minute, minutes, &resolutions);
                let is_right = found.is_some_and(|value| (value - wanted).abs() < 1e-9);
                assert!(is_right, "{text} at {minute}, sent from {begin} on: {found:?}");
            }
        }
    }

    // A series that returns after a long time counts as new.
    let late = [0, 60, 120].into_iter().chain(1003..=1100);
    let found = value_at("increase(m_total[5m])", 1004, late, &resolutions[..1]);
    assert_eq!(found, Some(1.5));
}
