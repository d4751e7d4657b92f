//! Test files that pass and fail, and the notation of their series.

use super::notation::{Sample, format_histogram, parse_series, parse_values};
use super::*;
use crate::template::shortest;

const RULES: &str = r#"
groups:
  - name: alerts
    interval: 1h
    rules:
      - alert: Backlog
        expr: queue:sum > 2
        for: 2m
        labels: {page: no, code: 010}
        annotations: {summary: '{{ $value }} in {{ $externalLabels.site }}{{ $externalURL }}'}
  - name: sums
    rules:
      - {record: 'queue:sum', expr: sum(queue)}
      - {record: clash, expr: '{twin="yes"}'}
"#;

fn run_file(text: &str) -> Result<Report, TestFileError> {
    let read_rules = |pattern: &str| {
        let text = if pattern == "bad.yml" { "groups: 1" } else { RULES };
        let file = RuleFile { name: pattern.to_owned(), text: text.to_owned() };
        Ok(if pattern == "none*" { Vec::new() } else { vec![file] })
    };
    run(text, &read_rules, &|name| name != "skip me")
}

/// The output of one test with these keys; empty if it passes.
fn failures(settings: &str, keys: &str) -> String {
    let keys = keys.replace('\n', " ");
    let report =
        run_file(&format!("rule_files: [r.yml, r.yml]\n{settings}\ntests: [{{{keys}}}]")).unwrap();
    assert_eq!(report.passed + report.failed.len(), 1);
    report.failed.iter().map(ToString::to_string).collect()
}

#[test]
fn firing_alerts_are_those_of_the_last_evaluation_in_the_given_order() {
    let keys = "name: n, external_labels: {site: eu}, external_url: /ui,
        input_series: [{series: queue, values: 1+1x9}],
        alert_rule_test: [
          {eval_time: 3m59s, alertname: Backlog, exp_alerts: null},
          {eval_time: 4m59s, alertname: Backlog, exp_alerts: [
            {exp_labels: {page: no, code: 010}, exp_annotations: {summary: 5 in eu/ui}}]}]";
    assert_eq!(failures("group_eval_order: [sums, alerts]", keys), "");

    let expected = r#"test 1 "n"
  alert "Backlog" at 4m59s: wrong result
    expected:
      {alertname="Backlog", code="010", page="no"}
        summary: "5 in eu/ui"
    actual: nothing"#;
    assert_eq!(failures("", keys), expected);
}

#[test]
fn queries_see_inputs_recorded_series_and_histograms() {
    let keys = "interval: 30s, start_timestamp: 1970-01-01T02:00:00+01:00,
        input_series: [
          {series: queue, values: 1 2 3 _ stale},
          {series: h, values: '{{count:2 sum:3 buckets:[1 0 1]}}+{{count:1 buckets:[1]}}x4'}],
        promql_expr_test: [
          {expr: time(), eval_time: 1s, exp_samples: [{value: 3601}]},
          {expr: 1/0, eval_time: 0, exp_samples: [{labels: '{}', value: .inf}]},
          {expr: 'queue:sum', eval_time: 1m, exp_samples: [{labels: 'queue:sum', value: 3}]},
          {expr: 'queue:sum', eval_time: 2m},
          {expr: 'count_over_time(vector(1)[1m:])', exp_samples: [{value: 3}]},
          {expr: h, eval_time: 1m, exp_samples: [{labels: h,
            histogram: '{{sum:3 count:4 buckets:[3 0 1 0] counter_reset_hint:not_reset}}'}]}]";
    assert_eq!(failures("evaluation_interval: 20s", keys), "");
}

#[test]
fn only_a_fuzzy_comparison_ignores_the_last_bit() {
    let keys = "promql_expr_test: [{expr: 0.1 + 0.2, exp_samples: [{value: 0.3}]}]";
    assert_eq!(failures("fuzzy_compare: true", keys), "");
    assert!(failures("", keys).ends_with("{} 0.3\n    actual:\n      {} 0.30000000000000004"));
}

#[test]
fn a_failure_names_its_place() {
    let twins = r#"[{series: 'a{twin="yes"}', values: 1}, {series: 'b{twin="yes"}', values: 1}]"#;
    for (keys, expected) in [
        ("input_series: [{series: a, values: 1+1}]", "input series a: invalid value \"1+1\""),
        ("input_series: [{series: a, values: '{{schema:99}}'}]", "a{}: histogram schema 99"),
        (&format!("input_series: {twins}"), "rule \"clash\" at 0s: vector contains metrics"),
        ("alert_rule_test: [{eval_time: 1m}]", "at 1m: alertname is missing"),
        ("promql_expr_test: [{expr: 'a[1m]'}]", "query a[1m] at 0s: the result is neither"),
        ("promql_expr_test: [{expr: a, eval_time: 99y}]", "eval_time: exceeds the limit"),
        ("promql_expr_test: [{expr: a, exp_samples: [{histogram: 1}]}]", "expected one histogram"),
    ] {
        let output = failures("", keys);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn files_are_validated_and_tests_selected() {
    assert!(matches!(run_file("tests: [{input: []}]"), Err(TestFileError::Document(_))));
    assert!(matches!(run_file("tests: [~]"), Err(TestFileError::Document(_))));
    assert!(matches!(run_file("evaluation_interval: 5"), Err(TestFileError::Document(_))));
    assert!(matches!(run_file("rule_files: [bad.yml]"), Err(TestFileError::Rules { .. })));
    assert!(matches!(run_file("group_eval_order: [a, a]"), Err(TestFileError::RepeatedGroup(_))));

    let report = run_file("rule_files: [none*]\ntests: [{name: skip me}, {name: b}]").unwrap();
    assert_eq!((report.passed, report.skipped), (1, 1));
    assert_eq!(report.warnings, ["rule_files: no file matches none*"]);
}

#[test]
fn a_file_may_use_one_anchor_many_times() {
    let text = format!("tests:\n- &t {{name: a}}\n{}", "- *t\n".repeat(500));
    assert_eq!(run_file(&text).unwrap().passed, 501);
}

#[test]
fn values_are_expanded() {
    for (text, expected) in [
        ("-1-2x2 _x2 7x1 _ 1e-1+1e+1x1 -Inf", "-1 -3 -5 _ _ 7 7 _ 0.1 10.1 -Inf"),
        ("{{ }}x1 {{n_buckets:[0 1 0 2]}}", "{{}} {{}} {{n_offset:1 n_buckets:[1 0 2]}}"),
        (
            "{{offset:1 buckets:[5]}}-{{schema:1 offset:1 buckets:[1 2]}}x1",
            "{{offset:1 buckets:[5]}} {{offset:1 buckets:[2]}}",
        ),
    ] {
        let items = parse_values(text).unwrap().into_iter().map(|item| match item {
            None => "_".to_owned(),
            Some(Sample::Float(value)) => shortest(value),
            Some(Sample::Histogram(histogram, _)) => format_histogram(&histogram),
        });
        assert_eq!(items.collect::<Vec<_>>().join(" "), expected);
    }

    let (labels, items) = parse_series(r#"up {a="} \" x"} 1"#).unwrap();
    assert_eq!((labels.get("a"), items.len()), (Some("} \" x"), 1));
}

#[test]
fn bad_series_are_rejected() {
    for (line, expected) in [
        ("a{b!='c'} 1", NotationError::Label("b".into())),
        ("a 1x", NotationError::Value("1x".into())),
        ("a {{sum:1", NotationError::Value("{{sum:1".into())),
        ("a {{sum:1 sum:2}}", NotationError::Field("sum".into())),
        ("a {{total:1}}", NotationError::Field("total".into())),
        ("a {{buckets:1}}", NotationError::Field("buckets:1".into())),
        ("a {{schema:1}}+{{}}x1", NotationError::Increment),
        ("a 1x18446744073709551615", NotationError::TooLong),
    ] {
        assert_eq!(parse_series(line), Err(expected));
    }
}
