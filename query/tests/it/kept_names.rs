//! Which functions keep a metric's name with `keeps_metric_names`, wherever they are evaluated.

use crate::store::{Mode, Store, Times};
use m3_metric::Labels;
use m3_metric::value::Value;
use m3_query::QueryError;

/// `W` stands for a range vector, and `V` for an instant vector.
const KEEPING: [&str; 16] = [
    "avg_over_time(W)",
    "min_over_time(W)",
    "max_over_time(W)",
    "first_over_time(W)",
    "last_over_time(W)",
    "quantile_over_time(0.5, W)",
    "quantile_over_time(time() / 1000, W)",
    "predict_linear(W, 60)",
    "double_exponential_smoothing(W, 0.5, 0.5)",
    "ceil(V)",
    "floor(V)",
    "round(V)",
    "clamp(V, 0, 5)",
    "clamp_min(V, 0)",
    "clamp_max(V, 5)",
    "round(max_over_time(W))",
];
const DROPPING: [&str; 9] = [
    "rate(W)",
    "sum_over_time(W)",
    "count_over_time(W)",
    "stddev_over_time(W)",
    "abs(V)",
    "-V",
    "round(rate(W))",
    "max_over_time(rate(W)[2m:30s])",
    "max_over_time(W) * 2",
];

/// The metric names in the result of `text` over the metrics that match `names`.
fn names_of(text: &str, names: &str, mode: Mode) -> Result<Vec<String>, QueryError> {
    let mut store = Store::default();
    for (name, host) in [("a", "x"), ("a", "y"), ("b", "x"), ("b", "y")] {
        let labels = Labels::from_pairs([("__name__", name), ("host", host)]).unwrap();
        (0..30).for_each(|step| store.add(&labels, i64::from(step) * 10_000, f64::from(step)));
    }

    let text = text.replace('V', &format!("{{__name__=~'{names}'}}"));
    let Value::Vector(all) = store.query_in(&text, Times::Instant(290_000), 3, mode)?.value else {
        panic!("{text}")
    };

    let name = |labels: &Labels| labels.get("__name__").unwrap_or_default().to_owned();
    let mut names: Vec<_> = all.iter().map(|one| name(&one.labels)).collect();
    names.sort();
    Ok(names)
}

#[test]
fn only_functions_that_keep_the_meaning_keep_the_name() {
    for (window, delays_names) in [("V[2m]", false), ("V[2m:10s]", false), ("V[2m]", true)] {
        let mode = Mode { keeps_metric_names: true, delays_names, ..Mode::default() };
        for text in KEEPING.map(|text| text.replace('W', window)) {
            let names = |text: &str| names_of(text, "a|b", mode).unwrap();
            assert_eq!(names(&text), ["a", "a", "b", "b"], "{text}");

            for outer in
                ["max by (__name__) (", "stddev by (__name__) (", "topk by (__name__) (1, "]
            {
                assert_eq!(names(&format!("{outer}{text})")), ["a", "b"], "{outer}{text})");
            }

            assert_eq!(names(&format!("sum without (host) ({text})")), [""], "{text}");
            if !text.starts_with("first") && !text.starts_with("last") {
                assert_eq!(names_of(&text, "a", Mode::default()).unwrap(), ["", ""], "{text}");
            }
        }

        for text in DROPPING.map(|text| text.replace('W', window)) {
            assert_eq!(names_of(&text, "a", mode).unwrap(), ["", ""], "{text}");
            assert!(names_of(&text, "a|b", mode).is_err(), "{text}");
        }
    }
}
