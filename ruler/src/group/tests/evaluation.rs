//! Evaluation of a group whose leader does not change.

use m3_metric::{MatchOp, Matcher};
use serde_json::json;

use super::*;
use crate::file::RuleKind;
use crate::status::{Filter, Selector, scientific};

#[test]
fn chains_work_with_few_writes() {
    let world = World::new(&["x 1 2 stale 4"]);
    let group = group(
        "rules: [{record: a, expr: x}, {record: b, expr: x * 10}, {record: c, expr: a + b}, \
         {alert: A, expr: a}, {record: d, expr: 'count({alertstate=\"firing\"})'}]",
    );
    let counts = block_on(group.evaluate(at(&group, 0), &world));
    assert_eq!(counts, Counts { evaluations: 5, samples: 6, ..Counts::default() });
    assert_eq!(world.calls.take(), "qqwqqwnqw");

    world.run(&group, 1..4);
    assert_eq!(world.values("c", &group, 0..4), "11 22 _ 44");
    assert_eq!(world.values("d", &group, 0..4), "1 1 _ 1");
}

#[test]
fn rules_run_together_unless_they_read_their_group_or_have_failed() {
    let world = World::new(&["x 1 2 3 4 5 6"]);
    let group = group(
        "rules: [{record: a, expr: x}, {record: b, expr: x * 10}, {alert: A, expr: x > 2}, \
         {record: c, expr: a + b}, {record: d, expr: count(ALERTS)}, \
         {record: e, expr: x + 1}, {record: f, expr: x + 2}]",
    );
    assert_eq!(world.run(&group, 0..3), "2+A");
    assert_eq!(world.batches.take(), [3, 2, 3, 2]);

    world.failing.set(Some("x * 10"));
    world.run(&group, 3..5);
    assert_eq!(world.batches.take(), [3, 2]);
    assert_eq!(health(&group)[..3], [Health::Ok, Health::Err, Health::Ok]);

    assert_eq!(world.values("c", &group, 0..3), "11 22 33");
    assert_eq!(world.values("d", &group, 0..3), "_ _ 1");
    assert_eq!(world.values("a", &group, 0..5), "1 2 3 4 5");
    assert_eq!(world.values("f", &group, 0..5), "3 4 5 6 7");
}

#[test]
fn a_rule_that_becomes_slow_has_its_own_time_and_leaves_its_batch() {
    // The rules' queries run concurrently as one batch. If the slow one takes 200 ms, the batch
    // still finishes. At 2000 ms the batch is canceled.
    for slow_ms in [200, 2000] {
        let world = World::new(&["x 1 2 3 4"]);
        let group = group(
            "rules: [{record: a, expr: x}, {record: b, expr: x + 1}, {record: c, expr: x * 10}]",
        );
        world.run(&group, 0..2);
        world.slow.set(Some(("x * 10", slow_ms)));
        world.run(&group, 2..3);

        let times = Vec::from_iter(group.status().rules.iter().map(|rule| rule.evaluation_time));
        assert_eq!(times, [0.0, 0.0, slow_ms as f64 / 1000.0]);
        world.run(&group, 3..4);
        assert_eq!(world.batches.take(), [3, 3, 2]);
        assert_eq!(world.values("c", &group, 0..4), "10 20 30 40");
    }
}

#[test]
fn rules_with_large_results_run_alone() {
    let series = Vec::from_iter((0..100).map(|n| format!("x{{n=\"{n}\"}} _ _ 1 1")));
    let series = Vec::from_iter(series.iter().map(String::as_str).chain(["x 1 1 1 1"]));
    let world = World::new(&series);
    let pool = crate::memory::Pool::new("results", 1 << 20, |_| true);
    let group = memory::group_in(&pool, "rules: [{record: a, expr: x}, {record: b, expr: x}]");

    // The third evaluation finds the results too large for a concurrent batch, and repeats both
    // queries one by one.
    for (turn, queries) in [(0, 2), (1, 2), (2, 4), (3, 2)] {
        world.run(&group, turn..turn + 1);
        assert_eq!(world.calls.take().matches('q').count(), queries, "turn {turn}");
    }
    assert_eq!(world.batches.take(), [2, 2]);
    assert_eq!(health(&group), [Health::Ok; 2]);
}

#[test]
fn alerts_wait_keep_firing_and_resolve() {
    let world = World::new(&["x 1 0 1 1 1 0 1 0x30"]);
    let group = group("rules: [{alert: A, expr: x > 0, for: 2m, keep_firing_for: 2m}]");
    assert_eq!(world.run(&group, 0..11), "4+A 5+A 6+A 7+A 8+A 9-A 10-A");
    assert!(world.run(&group, 11..30).ends_with("22-A 23-A"));
    assert_eq!(world.values("ALERTS{alertstate='pending'}", &group, 0..5), "1 _ 1 1 _");
    assert_eq!(world.values("ALERTS{alertstate='firing'}", &group, 3..10), "_ 1 1 1 1 1 _");
    assert_eq!(
        world.values("ALERTS_FOR_STATE", &group, 8..10),
        format!("{} _", at(&group, 2) / 1000)
    );
}

#[test]
fn resending_waits_for_the_delay_but_changes_do_not() {
    let world = World::new(&["x 1x5 0x3 1x5"]);
    let settings = Settings { resend_delay_ms: 3 * MINUTE, ..Settings::default() };
    let rules = parse("rules: [{alert: A, expr: x > 0, for: 1m}]");
    let group = state_of(&rules, "f", Labels::default(), settings);
    assert_eq!(world.run(&group, 0..15), "1+A 4+A 6-A 9-A 11+A 14+A");
}

#[test]
fn status_and_notifications_have_the_json_of_prometheus() {
    let world = World::new(&["x{team='b'} 15"]);
    let rules = parse(
        "eval_offset: 0s, labels: {team: c}, rules: [{record: r, expr: 7}, {alert: A, expr: x>1, \
         labels: {v: '{{ $value }}'}, annotations: {a: '{{ query \"r\" | first | label \"team\" }}'}}]",
    );
    let settings = Settings { external_url: "http://m3ring/".into(), ..Settings::default() };
    let tenant = Labels::from_pairs([("team", "a")]).unwrap();
    let group = state_of(&rules, "f", tenant, settings.clone());
    assert_eq!(
        group.status(),
        GroupStatus::unknown(&group.definition().compiled, "f", settings.interval_ms)
    );
    block_on(group.evaluate(START_MS, &world));

    let time = "2027-01-15T08:00:00Z";
    let labels = json!({"alertname": "A", "team": "a", "v": "15"});
    let sent = json!([{
        "labels": labels, "annotations": {"a": "a"},
        "startsAt": time, "endsAt": "2027-01-15T08:04:00Z",
        "generatorURL": "http://m3ring/graph?g0.expr=x+%3E+1&g0.tab=1",
    }]);
    assert_eq!(json!(world.memory.take_notifications()), sent);

    let status = json!({
        "name": "g", "file": "f", "interval": 60, "limit": 0,
        "evaluationTime": 0, "lastEvaluation": time,
        "rules": [{
            "type": "recording", "name": "r", "query": "7", "labels": {"team": "c"},
            "health": "ok", "evaluationTime": 0, "lastEvaluation": time,
        }, {
            "type": "alerting", "name": "A", "query": "x > 1", "state": "firing",
            "labels": {"team": "c", "v": "{{ $value }}"}, "annotations": rules.rules[1].annotations,
            "duration": 0, "keepFiringFor": 0,
            "health": "ok", "evaluationTime": 0, "lastEvaluation": time,
            "alerts": [{
                "labels": labels, "annotations": {"a": "a"},
                "state": "firing", "activeAt": time, "value": "1.5e+01",
            }],
        }],
    });
    assert_eq!(json!(group.status()), status);
    assert_eq!(serde_json::from_value::<GroupStatus>(status).unwrap(), group.status());
    assert_eq!(
        [0.0, -1e-300, f64::NAN, f64::INFINITY].map(scientific),
        ["0e+00", "-1e-300", "NaN", "+Inf"]
    );
}

#[test]
fn filters_select_rules() {
    let status =
        group("rules: [{record: r, expr: 1}, {alert: A, expr: x, labels: {s: page}}]").status();
    let names = |filter: Filter| -> Option<String> {
        Some(
            filter
                .apply(status.clone())
                .unwrap()?
                .rules
                .into_iter()
                .map(|rule| rule.name)
                .collect(),
        )
    };
    let matching = |ops: &[MatchOp]| {
        let selector = |&op| Selector::new(&[Matcher::new(op, "s", "p.*")]).unwrap();
        names(Filter { selectors: ops.iter().map(selector).collect(), ..Filter::default() })
    };
    assert_eq!(
        names(Filter { kind: Some(RuleKind::Recording), ..Filter::default() }).unwrap(),
        "r"
    );
    assert_eq!(names(Filter { rule_names: vec!["A".into()], ..Filter::default() }).unwrap(), "A");
    assert_eq!(matching(&[MatchOp::Equal]), None);
    assert_eq!(matching(&[MatchOp::Equal, MatchOp::Regex]).unwrap(), "A");
    assert_eq!(matching(&[MatchOp::NotRegex]).unwrap(), "r");

    let bare = Filter { exclude_alerts: true, ..Filter::default() }.apply(status).unwrap();
    assert_eq!(json!(bare)["rules"][1].get("alerts"), Some(&json!(null)));
}

#[test]
fn bad_results_fail_the_rule_and_write_nothing() {
    for (keys, message) in [
        ("limit: 1, rules: [{record: r, expr: x}]", "exceeded limit of 1 with 2 series"),
        ("limit: 1, rules: [{alert: A, expr: x}]", "exceeded limit of 1 with 2 alerts"),
        ("rules: [{record: r, expr: x, labels: {i: ''}}]", "after applying rule labels"),
        ("rules: [{alert: A, expr: x, labels: {i: c}}]", "after applying alert labels"),
        ("rules: [{record: r, expr: 'x[1m]'}]", "not a vector or scalar"),
    ] {
        let world = World::new(&["x{i='a'} 1", "x{i='b'} 1"]);
        let group = group(keys);
        world.run(&group, 0..1);
        assert!(group.status().rules[0].last_error.ends_with(message), "{keys}");
        assert_eq!(world.calls.take(), "q");
    }
}

#[test]
fn a_failing_rule_keeps_firing_for_the_tolerance_and_alerts() {
    let world = World::new(&["x 1 0x70"]);
    let group = group("rules: [{alert: A, expr: x > 0}]");
    world.run(&group, 0..1);
    world.is_partial.set(true);
    assert_eq!(world.run(&group, 1..4), "1+A 2+A 3+A 3+M3ringRuleFailing");
    assert_eq!(group.status().rules[0].last_error, "partial data: a remote");
    assert!(world.run(&group, 4..62).ends_with("60+A 60+M3ringRuleFailing 61+M3ringRuleFailing"));

    world.is_partial.set(false);
    assert_eq!(world.run(&group, 62..63), "62-A 62-M3ringRuleFailing");
}

/// The notifier drops the retry of an alert that another leader may have contradicted meanwhile.
#[test]
fn no_other_leader_can_contradict_the_alert_about_failing_rules() {
    let world = World::new(&["x 1x5"]);
    let group = group("rules: [{record: r, expr: x}]");
    world.failing.set(Some("x"));
    assert_eq!(world.run(&group, 0..2), "");

    block_on(group.evaluate(at(&group, 2), &world));
    block_on(group.resend(at(&group, 4), &world));
    let sent = world.memory.take_notifications();
    assert_eq!(sent.len(), 2, "{sent:?}");
    for alert in sent {
        assert_eq!(alert.labels.get("alertname"), Some("M3ringRuleFailing"));
        assert!(alert.next_turn_ms >= alert.ends_at_ms, "{alert:?}");
    }
}

#[test]
fn a_failing_recording_rule_resolves_no_alert_that_depends_on_it() {
    let world = World::new(&["x 1x10 0"]);
    let group =
        group("rules: [{record: a, expr: x}, {record: b, expr: a}, {alert: A, expr: b > 0}]");
    world.run(&group, 0..1);
    world.failing.set(Some("x"));
    assert!(world.run(&group, 1..11).contains("10+A"));
    assert!(group.status().rules[2].last_error.starts_with("b is out of date"));

    world.failing.set(None);
    assert!(world.run(&group, 11..12).starts_with("11-A"));
}

#[test]
fn allowed_partial_data_is_shown() {
    let world = World::new(&["x 1"]);
    let group = group("partial_response_strategy: warn, rules: [{alert: A, expr: x}]");
    world.is_partial.set(true);
    assert_eq!(block_on(group.evaluate(at(&group, 0), &world)).partial, 1);
    assert_eq!(world.memory.take_notifications()[0].annotations["partial_data"], "a remote");
    assert_eq!(health(&group), [Health::Ok]);
    assert_eq!(group.status().rules[0].last_error, "partial data: a remote");
}

#[test]
fn an_unavailable_template_query_fails_a_rule_only_in_a_label() {
    let world = World::new(&["x 1"]);
    let group = group(
        "rules: [{alert: A, expr: x, labels: &t {a: '{{ query \"y\" }}'}}, {alert: B, expr: x, annotations: *t}]",
    );
    world.failing.set(Some("y"));
    assert_eq!(world.run(&group, 0..1), "0+B");
    assert_eq!(health(&group), [Health::Err, Health::Ok]);
    assert!(
        group.status().rules[1].alerts()[0].annotations["a"]
            .starts_with("<error expanding template: ")
    );
}

#[test]
fn a_failing_write_loses_neither_alerts_nor_markers() {
    let world = World::new(&["x 0 1 1"]);
    let group = group("rules: [{record: r, expr: x == 0}, {alert: A, expr: x > 0}]");
    world.run(&group, 0..1);
    world.are_writes_down.set(true);
    assert_eq!(world.run(&group, 1..2), "1+A");
    assert_eq!(health(&group), [Health::Err; 2]);
    assert!(!block_on(group.fill(at(&group, 1), &world)));

    world.are_writes_down.set(false);
    world.run(&group, 2..3);
    assert_eq!(world.values("r", &group, 0..3), "0 0 _");
}

#[test]
fn a_hanging_write_delays_an_alert_by_one_interval() {
    let world = World::new(&["x 1"]);
    let group = group("rules: [{alert: A, expr: x}]");
    interrupt(group.evaluate(at(&group, 0), &world), 2, || ());
    block_on(group.resend(at(&group, 0) + 1, &world));
    assert_eq!(world.calls.take(), "qw");

    interrupt(group.evaluate(at(&group, 1), &world), 2, || ());
    assert_eq!(world.calls.take(), "nqw");
}

#[test]
fn rejected_samples_fail_only_their_rule() {
    let group = group("rules: [{record: a, expr: 1, labels: {invalid: x}}, {record: b, expr: 1}]");
    World::default().run(&group, 0..1);
    assert_eq!(health(&group), [Health::Err, Health::Ok]);
}

#[test]
fn a_series_that_moves_between_rules_gets_no_marker() {
    let world = World::new(&["x 1 2 1 3"]);
    let group = group("rules: [{record: r, expr: x == 1}, {record: r, expr: x == 2}]");
    world.run(&group, 0..4);
    assert_eq!(world.values("r", &group, 0..4), "1 2 1 _");
}

#[test]
fn late_fills_write_exact_markers() {
    let series = ["1 2 3 4 5", "1 0 0 0 0", "0 2 3 0 0", "0 0 0 4 0", "1 0 3 0 5"];
    let world = World::default();
    for (i, values) in series.iter().enumerate() {
        world.load(&format!("x{{i='{i}'}} {values}"));
    }
    let group =
        group("rules: [{record: a, expr: x > 0}, {record: b, expr: a}, {alert: A, expr: x == 2}]");
    world.run(&group, 0..1);
    world.run(&group, 4..5);

    assert!((1..4).all(|turn| block_on(group.fill(at(&group, turn), &world))));
    for (i, values) in series.iter().enumerate() {
        assert_eq!(world.values(&format!("b{{i='{i}'}}"), &group, 0..5), values.replace('0', "_"));
    }
    assert!(!world.calls.take().contains('n'));
}

#[test]
fn state_follows_updates_and_removed_rules_end() {
    let world = World::new(&["x{i='a'} 1x9", "y{i='b'} 1x9"]);
    let group = group(
        "rules: [{alert: A, expr: x}, {alert: A, expr: y}, {record: r, expr: x}, {record: s, expr: x}]",
    );
    world.run(&group, 0..1);

    let new = parse("rules: [{alert: A, expr: y, for: 1h}, {record: s, expr: x, labels: {i: a}}]");
    group.update(&CompiledGroup::unlimited(&new, &Labels::default()), Settings::default());
    assert_eq!(world.run(&group, 1..2), "1+Ab 1-Aa");

    block_on(group.remove(at(&group, 2), &world)).unwrap();
    let ends = world.memory.take_notifications().into_iter().map(|alert| alert.ends_at_ms);
    assert_eq!(Vec::from_iter(ends), [at(&group, 1), at(&group, 2)]);
    let values = ["r", "s", "count(ALERTS)"].map(|expr| world.values(expr, &group, 0..3));
    assert_eq!(values, ["1 _ _", "1 1 _", "2 1 _"]);
}

#[test]
fn samples_that_the_storage_could_not_accept_resolve_no_alert() {
    let world = World::new(&["x 1"]);
    let group = group("rules: [{alert: A, expr: x}]");
    world.are_writes_down.set(true);
    assert!(world.run(&group, 0..10).contains("9+A"));
}
