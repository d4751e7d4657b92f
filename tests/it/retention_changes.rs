//! Changes of retention, by whichever way: the dry run predicts them, and they are a problem for as
//! long as they can be undone.

use crate::blocks::{files_before, flushing, write_until_flushed, write_until_only_in_files};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{
    Client, DAY_MS, HOUR_MS, NAMESPACE, Node, Random, TempDir, assert_contains, now_ms,
    numbered_body, peer, program, wait_until,
};
use crate::resolutions::add_namespace_of;
use m3_bucket::directory::{RECORD_FILE, Record};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::Histogram;
use m3_shard::block::RandomId;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use std::sync::Arc;

const DRY_RUN: &str = "/api/v1/retention/dry-run";
const PENDING: &str = "m3ring_retention_change_pending";
const PERIOD: &str = "compactor_blocks_retention_period";
const HIDES: &str = "a change of retention hides";

fn restart(node: &mut Node, config: &Value, flags: &[&str]) {
    restart_with(node, config, &[&["--cores", "0,1"], flags].concat());
}

fn restart_with(node: &mut Node, config: &Value, flags: &[&str]) {
    let file = node.dir().path().join("retention.yml");
    fs::write(&file, config.to_string()).unwrap();
    node.restart(&[&["-f", file.to_str().unwrap()], flags].concat());
}

/// Writes four series, each with a sample an hour before each of these days ago.
fn write(client: &mut Client, name: &str, days: impl IntoIterator<Item = i64>) {
    let sample = |day| (now_ms() - day * DAY_MS - HOUR_MS, 1.0);
    let samples = Vec::from_iter(days.into_iter().map(sample));
    client.remote_write(&numbered_body(name, 4, &samples)).expect(200);
}

fn count(node: &Node, selector: &str) -> u64 {
    let query = format!("sum(count_over_time({selector}[400d])) or vector(0)");
    node.client().number(&query, now_ms()) as u64
}

fn problems(node: &Node) -> String {
    node.client().get("/api/v1/status/node").expect(200).json()["data"]["problems"].to_string()
}

#[track_caller]
fn wait_for_problem(node: &Node, parts: &[&str]) {
    wait_until("the node has the problem", || {
        let problems = problems(node);
        parts.iter().all(|part| problems.contains(part))
    });
}

#[track_caller]
fn wait_for_no_problem(node: &Node) {
    wait_until("the node has no problem", || problems(node) == "[]");
}

fn dry_run(node: &Node, body: &Value) -> Value {
    node.client().post_json(DRY_RUN, &body.to_string()).expect(200).json()["data"].take()
}

fn set_retention(node: &Node, namespace: &str, period: &str) {
    let options = json!({ "retentionOptions": { "retentionPeriodDuration": period } });
    let body = json!({ "name": namespace, "options": options });
    node.client().change("PUT", NAMESPACE, &body.to_string());
}

/// Restarts a node with the tenant label `n` and no overrides. Returns the path of their file.
fn restart_with_tenants(node: &mut Node, retention: &str) -> std::path::PathBuf {
    let file = node.dir().path().join("overrides.yml");
    fs::write(&file, "{}").unwrap();
    let config = json!({ "retention": retention, "tenants": { "label": "n", "file": file } });
    restart(node, &config, &[]);
    file
}

#[test]
fn a_shorter_flag_is_a_problem_over_restarts_until_it_is_undone() {
    let mut node = Node::start(&["--cores", "0,1", "--retention", "1y"]);
    write(&mut node.client(), "load", [300, 200, 100]);
    node.client().write("fresh", &[(now_ms(), 1.0)]).expect(200);

    for _ in 0..2 {
        restart(&mut node, &json!({}), &["--retention", "12m"]);
        wait_for_problem(&node, &[HIDES, "93% of", "12m instead of 1y", "freed in 23h"]);
        assert_eq!(node.metric("m3ring_problems{topic=\"retention\"}"), 1.0);
        assert_eq!(count(&node, "load"), 0);
    }

    restart(&mut node, &json!({}), &["--retention", "250d"]);
    wait_for_problem(&node, &[HIDES, "31% of"]);
    restart(&mut node, &json!({}), &["--retention", "350d"]);
    assert_eq!(count(&node, "load"), 12);
    wait_for_no_problem(&node);
}

#[test]
fn a_shorter_retention_of_any_namespace_is_a_problem_until_it_is_undone() {
    let node = Node::start(&["--cores", "0,1"]);
    let client = &mut node.client();
    write(client, "load", [20, 10, 0]);
    add_namespace_of(client, "raw", (15 * 24, "24h"), None);
    wait_for_problem(&node, &[HIDES, "34% of", "namespace raw: 15d instead of"]);
    set_retention(&node, "raw", "30d");
    wait_for_no_problem(&node);

    client.send("DELETE", &format!("{NAMESPACE}/raw"), &[], b"").expect(200);
    wait_for_problem(&node, &["the deletion of namespace raw hides", "create it again"]);
    add_namespace_of(client, "raw", (5 * 24, "24h"), None);
    wait_for_problem(&node, &[HIDES, "67% of", "namespace raw: 5d instead of 30d"]);
    set_retention(&node, "raw", "30d");
    wait_for_no_problem(&node);

    add_namespace_of(client, "long", (90 * 24, "24h"), Some(("1h", false)));
    let headers = [
        ("Content-Encoding", "snappy"),
        ("M3-Metrics-Type", "aggregated"),
        ("M3-Storage-Policy", "1h:90d"),
    ];
    let body = numbered_body("load", 4, &[(now_ms() - 60 * DAY_MS, 1.0), (now_ms(), 1.0)]);
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
    set_retention(&node, "long", "40d");
    wait_for_problem(&node, &[HIDES, "50% of namespace long", "40d instead of 90d"]);
    set_retention(&node, "long", "90d");
    wait_for_no_problem(&node);
}

#[test]
fn hiding_a_small_tenant_is_predicted_and_is_a_problem() {
    let mut node = Node::start(&["--cores", "0,1"]);
    write(&mut node.client(), "load", [20, 10, 1]);
    node.client().write("fresh", &[(now_ms(), 1.0)]).expect(200);
    node.client().post_json(DRY_RUN, "overrides: {}").expect(400);
    let file = restart_with_tenants(&mut node, "30d");

    let overrides = json!({ "overrides": { "2": { PERIOD: "6m" } } });
    let run = dry_run(&node, &overrides);
    let tenant = &run["tenants"][0];
    assert!(tenant["tenant"] == "2" && tenant["newlyHiddenBytes"] == tenant["bytes"], "{run}");
    assert_eq!(run["needsForce"], false);

    fs::write(&file, overrides.to_string()).unwrap();
    wait_for_problem(&node, &[HIDES, "100% of tenant \\\"2\\\""]);
    fs::write(&file, "{}").unwrap();
    wait_for_no_problem(&node);
    assert_eq!(count(&node, "load"), 12);
}

#[test]
fn a_retention_of_zero_keeps_a_tenant_forever() {
    let mut node = Node::start(&["--cores", "0,1"]);
    write(&mut node.client(), "load", [300, 50, 0]);
    let file = restart_with_tenants(&mut node, "30d");

    let overrides = json!({ "defaults": { PERIOD: "60d" }, "overrides": { "0": { PERIOD: 0 } } });
    fs::write(&file, overrides.to_string()).unwrap();
    wait_until("the retentions apply", || {
        ["0", "1"].map(|n| count(&node, &format!("load{{n='{n}'}}"))) == [3, 2]
    });
}

#[test]
fn an_empty_overrides_file_fails_the_check_and_is_a_problem_of_a_new_node() {
    let mut node = Node::start(&["--cores", "0"]);
    let file = node.dir().path().join("overrides.yml");
    fs::write(&file, "").unwrap();
    let flags = ["--tenants.label", "n", "--tenants.file", file.to_str().unwrap()];

    let mut check = Command::new(program());
    let checked = check.arg("--check").args(flags).current_dir(node.dir().path()).output().unwrap();
    assert!(!checked.status.success());
    assert_contains(&String::from_utf8_lossy(&checked.stderr), &["is empty"]);

    restart(&mut node, &json!({}), &flags);
    wait_for_problem(&node, &["is empty"]);
    assert_eq!(node.metric("m3ring_tenants_config_is_good"), 0.0);
    fs::write(&file, "{}").unwrap();
    wait_for_no_problem(&node);
}

/// A configuration with any of the settings of retention. No cutoff is near a sample.
fn random_config(random: &mut Random, overrides: &std::path::Path) -> Value {
    let keep = |random: &mut Random| format!("{}d", 5 + 10 * random.below(8_usize));
    let mut config = json!({ "memory": { "limit": "1GiB" } });
    if random.below(3_usize) > 0 {
        config["retention"] = json!(keep(random));
    }
    if random.below(2_usize) > 0 {
        config["tenants"] = json!({ "label": "n", "file": overrides });
    }

    let mut rules = Vec::new();
    for selector in ["a{n='0'}", "a", "b"] {
        if random.below(3_usize) == 0 {
            let is_forced = random.below(4_usize) == 0;
            rules.push(json!({ "selector": selector, "keep": keep(random), "force": is_forced }));
        }
    }
    if !rules.is_empty() {
        config["retentionRules"] = json!(rules);
    }
    config
}

#[test]
#[ignore = "system"]
fn the_dry_run_says_what_a_start_with_the_configuration_hides() {
    const SAMPLES: f64 = 3.0 * 4.0 * 9.0;
    // With one core all samples take the same space, both in memory and in block files.
    const ONE_CORE: [&str; 2] = ["--cores", "0"];
    let mut random = Random::new("the_dry_run_says_what_a_start_hides");
    let mut node = Node::start(&ONE_CORE);
    for name in ["a", "b", "c"] {
        write(&mut node.client(), name, (0..9).map(|tens| 10 * tens));
    }

    let overrides = node.dir().path().join("overrides.yml");
    fs::write(&overrides, json!({ "overrides": { "1": { PERIOD: "35d" } } }).to_string()).unwrap();
    let counts = |node: &Node| {
        let each = ["a", "b", "c"].map(|name| [0, 1, 2, 3].map(|n| format!("{name}{{n='{n}'}}")));
        Vec::from_iter(each.as_flattened().iter().map(|selector| count(node, selector)))
    };

    for _ in 0..12 {
        let config = random_config(&mut random, &overrides);
        let run = dry_run(&node, &config);
        let before = counts(&node);

        restart_with(&mut node, &config, &ONE_CORE);
        wait_until("the change is checked", || {
            node.metric(PENDING) == 0.0 || node.stderr().contains("is not in force, because")
        });
        let has_waited = node.metric(PENDING) == 1.0;
        if has_waited {
            node.client().post_json("/api/v1/retention/force", "").expect(204);
        }

        // A dry run does not read an overrides file that the node does not have yet.
        if run["warnings"].to_string().contains("overrides.yml is not read") {
            continue;
        }
        let pairs = || before.iter().copied().zip(counts(&node));
        let hidden: u64 = pairs().map(|(before, after)| before.saturating_sub(after)).sum();
        let restored: u64 = pairs().map(|(before, after)| after.saturating_sub(before)).sum();

        let bytes = |name: &str| run["total"][name].as_f64().unwrap();
        let samples = |name: &str| (bytes(name) / bytes("bytes") * SAMPLES).round() as u64;
        let predicted =
            json!([samples("newlyHiddenBytes"), samples("restoredBytes"), run["needsForce"]]);
        let found = json!([hidden, restored, has_waited]);
        assert_eq!(predicted, found, "{config}, {run}, SEED={}", random.seed());
    }
}

#[test]
fn a_dry_run_warns_of_a_retention_that_does_not_wait_for_its_rules() {
    let node = Node::start(&["--cores", "0"]);
    for name in ["kept", "short", "short_too"] {
        write(&mut node.client(), name, (0..9).map(|tens| 10 * tens));
    }

    let rules = json!([{ "selector": "kept", "keep": "1y" },
        { "selector": "{__name__=~'short.*'}", "keep": "5d" }]);
    let run = dry_run(&node, &json!({ "retention": "75d", "retentionRules": rules }));
    assert_contains(&run["warnings"].to_string(), &["75d takes effect at once"]);
    assert_eq!(dry_run(&node, &json!({ "retentionRules": rules }))["warnings"], json!([]));
}

#[test]
fn a_text_import_counts_the_samples_that_a_rule_hides() {
    let mut node = Node::start(&["--cores", "0"]);
    restart(
        &mut node,
        &json!({ "retentionRules": [{ "selector": "{__name__=~'load.*'}", "keep": "7d" }] }),
        &[],
    );
    wait_until("the rule is in force", || node.metric(PENDING) == 0.0);

    let body = [20, 10, 0].map(|days| format!("load 1 {}\n", now_ms() - days * DAY_MS)).concat();
    let response = node.client().send("POST", "/api/v1/import/prometheus", &[], body.as_bytes());
    assert_contains(response.header("m3-samples-dropped").unwrap(), &["hidden=2"]);

    // From the second request on, the series is known.
    for days in [20, 19, 18] {
        let line = format!("load one=1 {}", now_ms() - days * DAY_MS);
        let response = node.client().send("POST", "/write?precision=ms", &[], line.as_bytes());
        assert_contains(response.header("m3-samples-dropped").unwrap(), &["hidden=1"]);
    }
}

#[test]
#[ignore = "system"]
fn what_the_first_current_sample_will_hide_is_predicted_and_is_a_problem() {
    let rules = json!({ "retentionRules": [{ "selector": "load", "keep": "7d" }] });
    for config in [json!({ "retention": "7d" }), rules] {
        let mut node = Node::start(&["--cores", "0,1"]);
        write(&mut node.client(), "load", [22, 21, 20]);
        let run = dry_run(&node, &config);
        assert_eq!(run["total"]["newlyHiddenBytes"], 0);
        assert_eq!(run["total"]["soonHiddenBytes"], run["total"]["bytes"]);
        assert_contains(&run["warnings"].to_string(), &["first current sample"]);

        restart(&mut node, &config, &[]);
        wait_for_problem(&node, &[HIDES, "100% of", "once current samples arrive"]);
        assert_eq!(count(&node, "load"), 12);
        node.client().write("fresh", &[(now_ms(), 1.0)]).expect(200);
        assert_eq!(count(&node, "load"), 0);
    }
}

#[test]
fn a_dry_run_rejects_a_body_that_it_would_misread() {
    let node = Node::start(&["--cores", "0"]);
    for (body, words) in [
        ("# m3ring.ymlretention: 1d", "--data-binary"),
        ("retension: 1d\nretentionRules: []", "unknown key retension"),
        ("retention: ${KEEP:1d}", "does not replace variables"),
    ] {
        assert_contains(&node.client().post_json(DRY_RUN, body).expect(400).text(), &[words]);
    }
}

#[test]
#[ignore = "system"]
fn aggregates_stay_visible_after_the_retention_of_a_tenant_or_the_namespace_is_raised() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let file = restart_with_tenants(&mut node, "30d");
    let client = &mut node.client();
    add_namespace_of(client, "long", (90 * 24, "24h"), Some(("1h", true)));
    client.write("fresh", &[(now_ms(), 1.0)]).expect(200);

    // As if the raw samples of these windows were freed.
    let headers = [
        ("Content-Encoding", "snappy"),
        ("M3-Metrics-Type", "aggregated"),
        ("M3-Storage-Policy", "1h:90d"),
    ];
    let body = numbered_body("load", 2, &[35, 10].map(|days| (now_ms() - days * DAY_MS, 1.0)));
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
    let windows = |node: &Node, range: &str| {
        node.client().number(&format!("sum(count_over_time(load{range})) or vector(0)"), now_ms())
    };

    for keep in ["7d", "25d"] {
        let overrides = json!({ "overrides": { "0": { PERIOD: keep } } });
        fs::write(&file, overrides.to_string()).unwrap();
        wait_until("the retention is in force", || dry_run(&node, &overrides)["inForce"] == true);
        assert_eq!(windows(&node, "{n='0'}[20d]"), 1.0, "{keep}");
        assert_eq!(windows(&node, "{n='1'}[20d]"), 0.0, "another tenant reads only raw samples");
        let start = (now_ms() - 20 * DAY_MS) / 1000;
        let export = node.client().get(&format!("/api/v1/export?match[]=load&start={start}"));
        assert!(export.header("m3-warnings").is_some(), "{keep}");
    }

    for _ in 0..2 {
        restart_with_tenants(&mut node, "60d");
        assert_eq!(windows(&node, "{n='1'}[40d]"), 2.0);
    }
    let export = node.client().get("/api/v1/export?match[]=load").expect(200);
    assert_contains(export.header("m3-warnings").unwrap(), &["only raw samples", "long"]);

    // The directory as `bucket attach` leaves it: without a KV, and with a record.
    node.kill();
    fs::remove_dir_all(node.dir().path().join("data/kv")).unwrap();
    let mut record = Record::new("s3://metrics".to_owned(), RandomId([1; 16]));
    record.attached.insert("lost".to_owned());
    let record_file = node.dir().path().join("data").join(RECORD_FILE);
    fs::write(record_file, json!(record).to_string()).unwrap();
    restart_with_tenants(&mut node, "60d");
    assert_eq!(windows(&node, "{n='1'}[40d]"), 2.0);
}

#[test]
fn coarser_aggregates_stay_visible_after_the_retention_of_finer_ones_is_raised() {
    let node = Node::start(&["--cores", "0", "--retention", "2d"]);
    let client = &mut node.client();
    add_namespace_of(client, "fine", (10 * 24, "24h"), Some(("5m", true)));
    add_namespace_of(client, "long", (90 * 24, "24h"), Some(("1h", true)));
    client.write("fresh", &[(now_ms(), 1.0)]).expect(200);

    let headers = [
        ("Content-Encoding", "snappy"),
        ("M3-Metrics-Type", "aggregated"),
        ("M3-Storage-Policy", "1h:90d"),
    ];
    let body = numbered_body("load", 1, &[(now_ms() - 15 * DAY_MS, 1.0)]);
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
    set_retention(&node, "fine", "30d");
    assert_eq!(client.number("count_over_time(load[20d])", now_ms()), 1.0);
}

#[test]
fn a_flag_takes_precedence_over_the_configuration_in_a_dry_run() {
    let node = Node::start(&["--cores", "0", "--retention", "90d"]);
    assert_eq!(dry_run(&node, &json!({ "retention": "1d" }))["namespace"]["keep"], "90d");
}

#[test]
#[ignore = "long"]
fn windows_stay_visible_after_their_rule_is_extended_or_removed() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let config = |rules: Value| {
        json!({ "retention": "90d", "retentionRules": rules, "blocks": { "freeAfter": "0s" },
            "commitlog": { "flushBytes": "64KiB" } })
    };
    let rule = |keep| json!([{ "selector": "load", "keep": keep, "then": ["1h:365d"] }]);
    add_namespace_of(&mut node.client(), "year", (365 * 24, "48h"), Some(("1h", false)));
    restart(&mut node, &config(rule("2d")), &[]);
    wait_until("the rule is in force", || node.metric(PENDING) == 0.0);

    write(&mut node.client(), "load", [3]);
    node.client().remote_write(&numbered_body("load", 4, &[(now_ms(), 1.0)])).expect(200);
    write_until_only_in_files(&node);
    let raw = "/api/v1/query?query=sum(count_over_time(load[20d]))";
    let raw_count = |node: &Node| {
        let headers = [("M3-Metrics-Type", "unaggregated")];
        let response = node.client().send("GET", raw, &headers, b"").expect(200).json();
        response["data"]["result"][0]["value"][1].clone()
    };

    // The node stops reading a file before it removes it. A kill in between would bring it back.
    wait_until("the old raw samples are freed", || {
        files_before(&node, now_ms() - 2 * DAY_MS).is_empty()
    });
    assert_eq!(dry_run(&node, &json!([]))["total"]["restoredBytes"], 0);

    for rules in [rule("30d"), json!([])] {
        restart(&mut node, &config(rules), &[]);
        wait_until("the change is in force", || node.metric(PENDING) == 0.0);
        assert_eq!(raw_count(&node), "4");
        assert_eq!(node.client().number("sum(count_over_time(load[20d]))", now_ms()), 8.0);
        assert!(node.client().get("/api/v1/export?match[]=load").header("m3-warnings").is_some());
    }
}

#[test]
fn an_export_has_the_histograms_that_a_rule_keeps_and_warns_of_downsampled_floats() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let client = &mut node.client();
    add_namespace_of(client, "year", (365 * 24, "48h"), Some(("1h", false)));
    write(client, "load", [20, 0]);
    let histogram = Histogram { count: 1.0, positive: vec![(1, 1.0)], ..Histogram::default() };
    let samples = [20, 0].map(|days| (now_ms() - days * DAY_MS, histogram.clone()));
    let mut writer = WriteRequestWriter::default();
    writer.push_histograms(&[("__name__", "load"), ("n", "native")], &samples);
    client.remote_write(&writer.body()).expect(200);

    let rule = json!({ "selector": "load", "keep": "7d", "then": ["1h:365d"], "force": true });
    restart(&mut node, &json!({ "retentionRules": [rule] }), &[]);
    wait_until("the rule is in force", || node.metric(PENDING) == 0.0);

    let exported = |n: &str| {
        let path = format!("/api/v1/export?match[]=load%7Bn=%22{n}%22%7D");
        let text = node.client().get(&path).expect(200).text();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.map(|line| line["timestamps"].as_array().unwrap().len()).sum::<usize>()
    };
    assert_eq!([exported("native"), exported("0")], [2, 1]);

    let warns = |parameters: &str| {
        let response = node.client().get(&format!("/api/v1/export?{parameters}")).expect(200);
        response.header("m3-warnings").is_some()
    };
    let recent = format!("match[]=load&start={}", (now_ms() - 6 * DAY_MS) / 1000);
    let each = ["match[]=load", "match[]=other", "match[]=load&namespace=year", &recent];
    assert_eq!(each.map(warns), [true, false, false, false]);

    let mut command = Command::new(program());
    command.args(["export", "jsonl", "--http.listen", &node.api.to_string()]);
    let output = command.env_clear().output().unwrap();
    assert_contains(&String::from_utf8_lossy(&output.stderr), &["lacks their floats before"]);
}

/// The expressions of the alerts about retention and about problems.
fn alerts_of_retention() -> Vec<&'static str> {
    let groups = include_str!("../../deploy/alerts/m3ring.yml").split("  - name: ");
    let is_wanted =
        |group: &&str| group.starts_with("m3ring-retention") || group.starts_with("m3ring-setup");
    let lines = groups.filter(is_wanted).flat_map(str::lines);
    lines.filter_map(|line| line.trim().strip_prefix("expr: ")).collect()
}

/// The node restarts once a day, by a clock that is ahead.
#[test]
#[ignore = "long"]
fn samples_that_expire_every_day_are_no_problem_and_fire_no_alert() {
    const LAST_DAY: i64 = 5;
    let Some(faketime) = peer("faketime") else { return };
    let printed =
        Command::new(faketime).args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
    let library =
        format!("LD_PRELOAD={}", String::from_utf8_lossy(&printed.unwrap().stdout).trim());

    let dir = Arc::new(TempDir::new("days"));
    let [file, overrides] = ["m3ring.yml", "overrides.yml"].map(|name| dir.path().join(name));
    fs::write(&overrides, json!({ "overrides": { "1": { PERIOD: "2d" } } }).to_string()).unwrap();
    let config = json!({ "retention": "3d", "tenants": { "label": "n", "file": overrides },
        "retentionRules": [{ "selector": "load{n='0'}", "keep": "1d" }] });
    fs::write(&file, config.to_string()).unwrap();
    let alerts = alerts_of_retention();
    assert!(alerts.len() >= 3, "{alerts:?}");

    for day in 0..=LAST_DAY {
        let clock = ["env", &library, "DONT_FAKE_MONOTONIC=1", &format!("FAKETIME=+{day}d")];
        let free_after = if day == LAST_DAY { "0s" } else { "24h" };
        let flags = ["-f", file.to_str().unwrap(), "--blocks.freeAfter", free_after];
        let node = Node::try_start_through(&clock, &dir, &[&flushing("0,1"), &flags[..]].concat());
        let node = node.unwrap();
        let client = &mut node.client();
        wait_until("the retentions are in force", || node.metric(PENDING) == 0.0);

        write(client, "load", [-day]);
        write_until_flushed(&node, &[-day], 2.0);
        let now = || now_ms() + day * DAY_MS;
        let kept = [0, 1, 2]
            .map(|n| client.number(&format!("count_over_time(load{{n='{n}'}}[9d])"), now()));
        assert_eq!(kept, [1, 2, 3].map(|days| days.min(day + 1) as f64), "day {day}");
        if day == LAST_DAY {
            wait_until("samples are freed", || node.metric("m3ring_expired_bytes_total") > 0.0);
        }

        let metrics = Client::new(node.metrics).get("/metrics").expect(200).text();
        let import = "/api/v1/import/prometheus?extra_label=job=m3ring&extra_label=instance=a";
        assert!(client.send("POST", import, &[], metrics.as_bytes()).status < 300);
        assert_eq!(client.number("m3ring_retention_rules", now()), 1.0);
        for alert in &alerts {
            assert_eq!(
                client.instant(alert, now())["data"]["result"],
                json!([]),
                "day {day}: {alert}"
            );
        }
        assert_eq!(problems(&node), "[]", "day {day}");
    }
}

#[test]
#[ignore = "system"]
fn only_a_changed_file_changes_the_rules_of_a_cluster() {
    let Some((etcd, specs)) = prepare() else { return };
    let rules = |count: usize| {
        let each = ["a", "b"].map(|name| json!({ "selector": name, "keep": "100d" }));
        json!({ "retentionRules": each[..count] }).to_string()
    };
    specs.iter().for_each(|spec| spec.configure(&rules(1)));
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let wait_for_rules = |cluster: &TestCluster, count: usize| {
        wait_until("the rules are in force", || {
            (0..3).all(|at| cluster.node(at).metric("m3ring_retention_rules") == count as f64)
        });
    };
    wait_for_rules(&cluster, 1);

    cluster.specs[0].configure(&rules(2));
    cluster.restart(&[0]);
    wait_for_rules(&cluster, 2);
    wait_for_problem(cluster.node(1), &["node b has other retentionRules"]);
    let run = dry_run(cluster.node(1), &rules(1).parse().unwrap());
    assert_eq!(run["inForce"], true, "a restart with an unchanged file changes nothing");
    assert_contains(&run["warnings"].to_string(), &["leaves the cluster's rules"]);
    assert_eq!(dry_run(cluster.node(1), &json!({ "retentionRules": null }))["inForce"], true);

    // An old file, a new disk with an old file, and no rules on the node that has written them.
    cluster.kill(2);
    cluster.specs[2].wipe();
    cluster.revive(2);
    cluster.wait_until_ready(2);
    cluster.specs[0].configure("{}");
    cluster.restart(&[0, 1]);
    (0..3).for_each(|at| wait_for_problem(cluster.node(at), &["has other retentionRules"]));
    wait_for_rules(&cluster, 2);

    cluster.specs[0].configure(&rules(0));
    cluster.restart(&[0]);
    wait_for_rules(&cluster, 0);
}
