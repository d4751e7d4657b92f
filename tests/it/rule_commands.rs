//! `m3ring rules check`, `rules test` and `rules backfill` as a user runs them.

use crate::harness::{HOUR_MS, Node, TempDir, assert_contains, now_ms, program};
use crate::{limits, migration};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::{Histogram, Labels};
use m3_ruler::schedule::{Grid, group_hash};
use std::process::Command;

const MINUTE_MS: i64 = 60_000;

/// Runs `m3ring rules` among `files`. Returns the exit code and all output.
fn run(files: &[(&str, &str)], args: &[&str]) -> (Option<i32>, String) {
    let dir = TempDir::new("rule-commands");
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).unwrap();
    }

    let output =
        Command::new(program()).arg("rules").args(args).current_dir(dir.path()).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// A file with the group `g`, whose samples are at whole minutes.
fn group(rules: &str) -> String {
    format!("groups:\n- name: g\n  eval_offset: 0s\n  query_offset: 0s\n  rules: [{rules}]\n")
}

/// A whole hour, 20 hours ago.
fn past_ms() -> i64 {
    (now_ms() / HOUR_MS - 20) * HOUR_MS
}

fn backfill(node: &Node, rules: &str, start_ms: i64, minutes: i64) -> (Option<i32>, String) {
    std::fs::write(node.dir().path().join("r.yml"), rules).unwrap();
    let start = (start_ms / 1000).to_string();
    let end = (start_ms / 1000 + minutes * 60).to_string();
    migration::run(node, &["rules", "backfill", "r.yml", "--start", &start, "--end", &end])
}

/// Writes the series `minute`, whose values count the minutes from `start_ms`.
fn write_minutes(node: &Node, start_ms: i64, count: i64) {
    let samples: Vec<_> = (0..count).map(|n| (start_ms + n * MINUTE_MS, n as f64)).collect();
    node.client().write("minute", &samples).expect(200);
}

#[test]
fn check_reports_each_file() {
    let good = group("{record: a, expr: up}, {record: a, expr: up}");
    let bad = group("{alert: A, expr: up, labels: {b: '{{ $label.b }}'}}");
    let files = [("good.yml", &*good), ("bad.yml", &*bad)];

    let (code, text) = run(&files, &["check", "good.yml"]);
    assert_contains(&text, &["good.yml: ok, 2 rules", "good.yml: warning: several rules"]);
    assert_eq!(code, Some(0));

    let (code, text) = run(&files, &["check", "bad.yml", "none.yml", "good.yml"]);
    assert_contains(&text, &["bad.yml: FAILED", "line 5", "$label", "none.yml: FAILED", ": ok"]);
    assert_eq!(code, Some(1));
}

#[test]
fn check_points_at_a_no_break_space() {
    let pasted = "groups:\n- name:\u{a0}g\n  interval: 1m\n";
    let (code, text) = run(&[("r.yml", pasted)], &["check", "r.yml"]);
    assert_contains(&text, &["line 2 has a no-break space"]);
    assert_eq!(code, Some(1));
}

#[test]
fn test_finds_rules_beside_the_file_and_selects_by_name() {
    let rules = group("{record: a, expr: 2}");
    let tests = "rule_files: ['*.rules']\ntests:\n\
        - {name: right, promql_expr_test: [{expr: a, exp_samples: [{labels: a, value: 2}]}]}\n\
        - {name: wrong, promql_expr_test: [{expr: a, exp_samples: [{labels: a, value: 3}]}]}\n";
    let files = [("sub/a.rules", &*rules), ("sub/t.yml", tests)];

    let (code, text) = run(&files, &["test", "sub/t.yml"]);
    assert_contains(&text, &["test 2 \"wrong\"", "a{} 3", "a{} 2", "1 passed, 1 failed"]);
    assert_eq!(code, Some(1));

    let (code, text) = run(&files, &["test", "sub/t.yml", "--run", "^r"]);
    assert_eq!((code, &*text), (Some(0), "sub/t.yml: 1 passed, 0 failed, 1 skipped\n"));
    assert_eq!(run(&files, &["test", "sub/t.yml", "--run", "("]).0, Some(64));

    let (code, text) = run(&[("t.yml", "rule_files: [none.yml]")], &["test", "t.yml"]);
    assert_contains(&text, &["warning: rule_files: no file matches none.yml"]);
    assert_eq!(code, Some(0));
}

#[test]
#[ignore = "system"]
fn the_shipped_alerts_pass_their_tests() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts/m3ring.test.yml");
    let (code, text) = run(&[], &["test", file]);
    assert!(code == Some(0) && !text.contains("warning"), "{text}");
}

#[test]
fn backfill_records_chains_with_stale_markers_and_can_be_repeated() {
    let node = Node::start(&["--cores", "0"]);
    let start_ms = past_ms();
    write_minutes(&node, start_ms, 600);
    // The series ends with the first query, and the first rule reads the second.
    let rules = group(
        "{record: twice, expr: early * 2}, {record: early, expr: minute < 512, labels: {a: b}}, \
         {alert: A, expr: minute}",
    );

    for _ in 0..2 {
        let (code, text) = backfill(&node, &rules, start_ms, 599);
        assert_contains(&text, &["1026 samples read, 1026 stored, 0 rejected"]);
        assert_eq!(code, Some(0));

        let mut client = node.client();
        assert_eq!(client.number("count_over_time(twice[1d])", now_ms()), 512.0);
        assert_eq!(client.number("twice{a='b'}", start_ms + 511 * MINUTE_MS), 1022.0);
        assert!(client.value("twice or early or ALERTS", start_ms + 512 * MINUTE_MS).is_null());
    }
    assert_eq!(migration::run(&node, &["rules", "backfill", "r.yml"]).0, Some(64));
}

#[test]
fn backfill_uses_the_grid_of_the_absolute_path_less_the_query_offset() {
    let node = Node::start(&["--cores", "0"]);
    let start_ms = past_ms();
    let rules = "groups: [{name: g, rules: [{record: clock, expr: time()}]}]";
    let (code, text) = backfill(&node, rules, start_ms, 10);
    assert_eq!(code, Some(0), "{text}");

    let path = node.dir().path().join("r.yml").canonicalize().unwrap();
    let grid =
        Grid::new(group_hash(&Labels::default(), path.to_str().unwrap(), "g"), MINUTE_MS, None);
    let time_ms = grid.after(start_ms + MINUTE_MS) - 30_000;
    assert_eq!(node.client().number("clock == timestamp(clock)", time_ms), time_ms as f64 / 1e3);
}

#[test]
fn backfill_keeps_the_layout_of_native_histograms() {
    let node = Node::start(&["--cores", "0"]);
    let start_ms = past_ms();
    let base = Histogram { count: 3.0, sum: 4.5, positive: vec![(1, 3.0)], ..Histogram::default() };
    let custom = Histogram { schema: SCHEMA_CUSTOM, bounds: vec![1.0, 2.0, 9.0], ..base.clone() };
    let exponential = Histogram { schema: 3, zero_threshold: 0.001, ..base };
    let mut request = WriteRequestWriter::default();
    request.push_histograms(&[("__name__", "h"), ("n", "1")], &[(start_ms, custom)]);
    request.push_histograms(&[("__name__", "h"), ("n", "2")], &[(start_ms, exponential)]);
    node.client().remote_write(&request.body()).expect(200);

    let (code, text) = backfill(&node, &group("{record: half, expr: h / 2}"), start_ms, 10);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(node.client().number("count(half == h / 2)", start_ms + MINUTE_MS), 2.0);
    assert_eq!(node.client().number("count(half)", start_ms + 5 * MINUTE_MS), 0.0);
}

#[test]
fn backfill_shortens_its_queries_and_stores_no_partial_result() {
    let config =
        "coordinator: {limits: {perQuery: {maxFetchedRange: 1h, requireExhaustive: false}}}";
    let node = limits::start_with(config, &["--cores", "0"]);
    let start_ms = past_ms();
    write_minutes(&node, start_ms, 200);

    let rules = group("{record: fits, expr: minute}, {record: cut, expr: 'rate(minute[2h])'}");
    let (code, text) = backfill(&node, &rules, start_ms, 199);
    assert_contains(&text, &["incomplete: 200 samples read, 200 stored", "rule cut, from"]);
    assert_eq!(code, Some(1));
    assert_eq!(node.client().number("fits", start_ms + 199 * MINUTE_MS), 199.0);
    assert!(node.client().value("cut", start_ms + 199 * MINUTE_MS).is_null());
}
