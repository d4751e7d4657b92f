//! The labels of targets and series before, during and after relabeling.

use super::{Exporter, config, data, result, start, targets, wait_for, wait_for_problem};
use crate::harness::{PATIENCE, escape, now_ms, until};
use serde_json::{Value as Json, json};

#[test]
fn the_limits_of_a_series_apply_only_to_the_labels_that_are_stored() {
    let exporter = Exporter::start(|request| {
        let many = String::from_iter((0..200).map(|n| format!("x{n}=\"1\",")));
        let long = "v".repeat(70_000);
        request.send_text(&format!("many{{{many}}} 1\nlong{{x=\"{long}\"}} 2\n"));
    });
    let group = |kind: &str, prefix: &str, count: usize, bytes: usize| {
        let labels = (0..count).map(|n| (format!("{prefix}{n}"), "v".repeat(bytes)));
        let labels = Json::from_iter(labels.chain([("kind".to_owned(), kind.to_owned())]));
        json!({ "targets": [exporter.addr], "labels": labels })
    };
    let node = start(&config(&[json!({
        "job_name": "j",
        "static_configs": [
            group("many", "__meta_", 300, 1),
            group("long", "__meta_", 1, 300_000),
            group("removed", "tag", 300, 1),
            group("kept", "own", 300, 1),
        ],
        "relabel_configs": [
            { "action": "labeldrop", "regex": "tag.*" },
            { "target_label": "added", "replacement": "yes" },
        ],
        "metric_relabel_configs": [{ "action": "labeldrop", "regex": "x.*" }],
    })]));
    let client = &mut node.client();

    wait_for(client, "sum(many{added='yes'}) == 3 and sum(long) == 6");
    assert!(result(client, "{kind='kept'}", now_ms()).is_empty());
    wait_for_problem(client, "leaves out 1 of its targets");
    let listed = targets(client, "").into_iter().find(|one| one["labels"]["kind"] == "many");
    assert_eq!(listed.unwrap()["discoveredLabels"]["__meta_299"], "v");
}

#[test]
fn the_steps_of_a_kept_and_of_a_dropped_target_are_listed() {
    let rules = json!([
        { "source_labels": ["zone"], "target_label": "copy" },
        { "source_labels": ["copy"], "regex": "a", "action": "keep" },
        { "regex": "zone", "action": "labeldrop" },
    ]);
    let groups = json!([{ "targets": ["127.0.0.1:1"], "labels": { "zone": "b" } }]);
    let node = start(&config(&[
        json!({ "job_name": "j", "static_configs": groups, "relabel_configs": rules }),
    ]));
    let client = &mut node.client();
    let path = |pool: &str, labels: &str| {
        format!("/api/v1/targets/relabel_steps?scrapePool={pool}&labels={}", escape(labels))
    };
    let column = |steps: &Json, key: &str| {
        Json::from_iter(steps["steps"].as_array().unwrap().iter().map(|step| step[key].clone()))
    };

    let kept = data(client, &path("j", r#"{"zone": "a"}"#));
    let both = json!({ "zone": "a", "copy": "a" });
    assert_eq!(column(&kept, "output"), json!([both, both, { "copy": "a" }]));
    assert_eq!(column(&kept, "keep"), json!([true, true, true]));
    let first = json!({ "source_labels": ["zone"], "separator": ";", "regex": "(.*)",
        "target_label": "copy", "replacement": "$1", "action": "replace" });
    assert_eq!(kept["steps"][0]["rule"], first);

    let listed = until("it is dropped", PATIENCE, || {
        Some(data(client, "/api/v1/targets")).filter(|all| all["droppedTargetCounts"]["j"] == 1)
    });
    let target = &listed["droppedTargets"][0];
    assert_eq!(target["scrapePool"], "j");
    let dropped = data(client, &path("j", &target["discoveredLabels"].to_string()));
    assert_eq!(column(&dropped, "keep"), json!([true, false, false]));
    assert_eq!(dropped["steps"][0]["output"]["copy"], "b");
    assert_eq!(dropped["steps"][2]["output"], json!({}));

    for (pool, labels) in [("", "{}"), ("j", ""), ("j", "[]"), ("j", r#"{"":"a"}"#), ("k", "{}")] {
        client.get(&path(pool, labels)).expect(400);
    }
    let of_tenant = data(client, &format!("{}&extra_label=team=a", path("j", "{}")));
    assert_eq!(of_tenant, json!({ "steps": [] }));
}
