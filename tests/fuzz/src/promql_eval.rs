//! The evaluation of PromQL: every query that can be parsed is evaluated or rejected within its
//! limits, and the same way a second time. Instant and range queries over a small fixed store.

use m3_metric::go_regex::Captures;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels, MatchOp, Matcher, ResetHint};
use m3_query::promql::{self, Expr};
use m3_query::{
    Evaluation, Fragment, FragmentEval, Partial, QueryError, QueryOutput, QueryParams, Samples,
    Selection, Step, pattern,
};

/// Most samples of a query: enough to have a meaning, too few for a long wait.
const SAMPLES_MAX: u64 = 20_000;
/// Most steps of about a millisecond that such a query takes.
const STEPS_MAX: usize = 10_000;
const CORES: usize = 2;

pub fn run(data: &[u8]) {
    let Some(expr) = std::str::from_utf8(data).ok().and_then(|text| promql::parse(text).ok())
    else {
        return;
    };

    let store = store();
    for (instant, end_ms) in [(true, 600_000), (false, 900_000)] {
        for (closed_windows, delays_names) in [(false, false), (true, false), (false, true)] {
            let params = QueryParams {
                end_ms,
                instant,
                samples_max: SAMPLES_MAX,
                closed_windows,
                delays_names,
                uses_starts: delays_names,
                keeps_metric_names: closed_windows,
                ..crate::fragment::PARAMS
            };
            let result = evaluate(&store, expr.clone(), params.clone());
            if let Ok(output) = &result {
                check(output, &params);
            }

            let again = evaluate(&store, expr.clone(), params);
            assert_eq!(format!("{result:?}"), format!("{again:?}"));
        }
    }
}

/// A series with its floats and its native histograms.
type Stored = (Labels, Vec<i64>, Vec<f64>, Vec<(i64, Histogram)>);

/// Counters, gauges, classic buckets and NaNs; native histograms of several layouts.
fn store() -> Vec<Stored> {
    let mut store = Vec::new();
    let mut add = |name: &str, pairs: &[(&str, &str)], value: &dyn Fn(i64) -> f64| {
        let named = [("__name__", name)].into_iter().chain(pairs.iter().copied());
        let labels = Labels::from_pairs(named).expect("good labels");
        let times: Vec<i64> = (0..60).map(|k| k * 15_000).collect();
        let values = times.iter().map(|ms| value(ms / 15_000)).collect();
        store.push((labels, times, values, Vec::new()));
    };
    add("c", &[("j", "a"), ("i", "0")], &|k| (k % 20) as f64);
    add("c", &[("j", "a"), ("i", "1")], &|k| (k * 3) as f64);
    add("c", &[("j", "b"), ("i", "0")], &|k| k as f64 / 7.0);
    add("g", &[("j", "a")], &|k| if k % 9 == 0 { f64::NAN } else { -(k as f64) });
    add("g", &[("j", "b")], &|k| if k % 5 == 0 { f64::INFINITY } else { 1e300 * k as f64 });

    for (le, share) in [("0.1", 1), ("1", 3), ("+Inf", 4)] {
        add("h_bucket", &[("le", le)], &|k| (k * share) as f64);
    }

    add("info", &[("j", "a"), ("v", "1.2")], &|_| 1.0);
    for (name, job, layout) in [("n", "a", 0), ("n", "b", 1), ("n", "c", 2), ("x", "a", 3)] {
        let labels = Labels::from_pairs([("__name__", name), ("j", job)]).expect("good labels");
        let histograms = (0..60).map(|k| (k * 15_000, histogram(layout, k)));
        let is_float = |ms: i64| layout == 3 && ms % 45_000 == 0;
        let times: Vec<i64> = (0..60).map(|k| k * 15_000).filter(|ms| is_float(*ms)).collect();
        let values = times.iter().map(|ms| *ms as f64).collect();
        store.push((labels, times, values, histograms.filter(|(ms, _)| !is_float(*ms)).collect()));
    }

    store
}

/// The histogram with number `k`: counters that begin again, gauges, named bounds that change.
fn histogram(layout: i32, k: i64) -> Histogram {
    let count = (k % 20) as f64;
    let mut histogram = Histogram {
        schema: if k % 7 == 0 { 1 } else { 2 },
        zero_threshold: if k % 11 == 0 { 1.5 } else { 0.001 },
        zero_count: count,
        count: count * 4.0,
        sum: if k % 13 == 0 { f64::NAN } else { count * 9.0 },
        positive: vec![(-2, count), (5, count)],
        negative: vec![(layout, count)],
        ..Histogram::default()
    };

    if layout == 1 {
        histogram.reset_hint = ResetHint::Gauge;
        histogram.count = f64::MAX;
        histogram.sum = -1e308;
    }

    if layout == 2 && k % 29 != 0 {
        histogram = Histogram {
            schema: SCHEMA_CUSTOM,
            count,
            sum: count,
            positive: vec![((k % 3) as i32, count)],
            bounds: if k % 2 == 0 { vec![-1.0, 2.0] } else { vec![0.0, 2.0, 3.0] },
            ..Histogram::default()
        };
    }
    histogram
}

fn evaluate(store: &[Stored], expr: Expr, params: QueryParams) -> Result<QueryOutput, QueryError> {
    let plan = promql::plan(expr, params)?;
    let fragments = plan.fragments().iter();
    let partials = fragments.map(|fragment| fetch(store, fragment)).collect::<Result<_, _>>()?;
    let mut evaluation = Evaluation::new(plan, partials);
    for _ in 0..STEPS_MAX {
        if let Step::Done(result) = evaluation.step() {
            return result;
        }
    }

    panic!("the evaluation does not end");
}

fn fetch(store: &[Stored], fragment: &Fragment) -> Result<Vec<Partial>, QueryError> {
    let mut evals: Vec<_> = (0..CORES).map(|_| FragmentEval::new(fragment)).collect();
    let Selection { matchers, start_ms, end_ms, .. } = &fragment.selection;
    let found = store.iter().filter(|(labels, ..)| matches(matchers, labels));
    for (index, (labels, times, values, histograms)) in found.enumerate() {
        let from = times.partition_point(|ms| ms < start_ms);
        let to = times.partition_point(|ms| ms <= end_ms).max(from);
        let floats = Samples::of_floats(&times[from..to], &values[from..to]);
        let from = histograms.partition_point(|(ms, _)| ms < start_ms);
        let to = histograms.partition_point(|(ms, _)| ms <= end_ms).max(from);
        let eval = &mut evals[index % CORES];
        eval.push(labels.as_bytes(), &Samples { histograms: &histograms[from..to], ..floats })?;
    }

    Ok(evals.into_iter().map(FragmentEval::finish).collect())
}

fn matches(matchers: &[Matcher], labels: &Labels) -> bool {
    matchers.iter().all(|matcher| {
        let value = labels.get(&matcher.name).unwrap_or_default();
        let is_match = || {
            pattern::compile(&matcher.value, Captures::Drop)
                .is_ok_and(|regex| regex.is_match_unlimited(value))
        };
        match matcher.op {
            MatchOp::Equal => value == matcher.value,
            MatchOp::NotEqual => value != matcher.value,
            MatchOp::Regex => is_match(),
            MatchOp::NotRegex => !is_match(),
        }
    })
}

fn check(output: &QueryOutput, params: &QueryParams) {
    match &output.value {
        Value::Scalar { time_ms, .. } | Value::String { time_ms, .. } => {
            assert_eq!(*time_ms, params.end_ms);
        }
        Value::Vector(elements) => {
            let mut all: Vec<&Labels> = elements.iter().map(|element| &element.labels).collect();
            all.sort_unstable();
            assert!(all.windows(2).all(|two| two[0] != two[1]), "a series twice: {elements:?}");
        }
        Value::Matrix(series) => {
            let mut all: Vec<&Labels> = series.iter().map(|one| &one.labels).collect();
            all.sort_unstable();
            assert!(all.windows(2).all(|two| two[0] != two[1]), "a series twice");

            for one in series {
                assert!(one.points.windows(2).all(|two| two[0].0 < two[1].0), "times ascend");
                let within = params.start_ms..=params.end_ms;
                assert!(params.instant || one.points.iter().all(|(ms, _)| within.contains(ms)));
                let points = &one.points;
                let histograms = &one.histograms;
                assert!(histograms.windows(2).all(|two| two[0].0 < two[1].0), "times ascend");
                let has_float = |ms: &i64| points.binary_search_by_key(ms, |point| point.0).is_ok();
                assert!(!histograms.iter().any(|(ms, _)| has_float(ms)), "two samples at a time");
            }
        }
    }
}
