//! `retentionRules` on a real node. `m3-sim --retention` has clusters, restores and wrong clocks.

use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{
    DAY_MS, HOUR_MS, Node, assert_contains, escape, now_ms, numbered_body, program, wait_until,
};
use crate::hidden_data::block_files;
use crate::resolutions::add_namespace_of;
use crate::{exemplars, streamed};
use m3_formats::remote_read::Query;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const DRY_RUN: &str = "/api/v1/retention/dry-run";
const FORCE: &str = "/api/v1/retention/force";
const PENDING: &str = "m3ring_retention_change_pending";
const AT_ONCE: &str = "blocks: {freeAfter: 0s}";

fn restart(node: &mut Node, cores: &str, config: &str) {
    let file = node.dir().path().join("retention.yml");
    fs::write(&file, config).unwrap();
    node.restart(&[&flushing(cores)[..], &["-f", file.to_str().unwrap()]].concat());
}

/// Restarts the node with the retention `rules` and `more` settings, and waits until the rules are
/// in force.
fn apply(node: &mut Node, rules: &str, more: &str) {
    restart(node, "0,1", &format!("retentionRules: [{rules}]\n{more}\n"));
    wait_until("the rules are in force", || node.metric(PENDING) == 0.0);
}

/// Writes four series. For each of `days`, they get a sample that is that many days and one hour
/// old.
fn write(node: &Node, name: &str, days: &[i64]) {
    let samples = Vec::from_iter(days.iter().map(|day| (now_ms() - day * DAY_MS - HOUR_MS, 1.0)));
    node.client().remote_write(&numbered_body(name, 4, &samples)).expect(200);
}

fn count(node: &Node, selector: &str) -> u64 {
    let query = format!("sum(count_over_time({selector}[100d])) or vector(0)");
    node.client().number(&query, now_ms()) as u64
}

fn disk_bytes(node: &Node) -> f64 {
    block_files(node).iter().flat_map(fs::metadata).map(|file| file.len() as f64).sum()
}

fn dry_run(node: &Node, body: &str) -> Value {
    node.client().post_json(DRY_RUN, body).expect(200).json()["data"].clone()
}

/// Whether each kind of read finds the metric `latency` between 12 and 8 days ago.
fn reads(node: &Node) -> Vec<bool> {
    let client = &mut node.client();
    let [start, end] = [12, 8].map(|days| (now_ms() - days * DAY_MS) / HOUR_MS * 3600);
    let paths = [
        "/api/v1/query_range?query=last_over_time(latency[1d])&step=3600".to_owned(),
        "/api/v1/series?match[]=latency".to_owned(),
        "/api/v1/label/__name__/values?limit=0".to_owned(),
        "/api/v1/export?match[]=latency".to_owned(),
        format!(
            "/api/v1/graphite/render?format=json&noNullPoints=true&from={start}&until={end}&target={}",
            escape("seriesByTag('name=latency')")
        ),
    ];
    let get = |path| client.get(&format!("{path}&start={start}&end={end}")).expect(200).text();
    let mut found = Vec::from(paths.map(get).map(|text| text.contains("latency")));

    let query = Query { start_ms: start * 1000, ..streamed::query("latency", end * 1000) };
    let (chunks, samples) = streamed::read(client, &[query]);
    found.extend([chunks, samples].map(|all| all.iter().any(|series| !series.is_empty())));
    found.push(!exemplars::traces(client, "latency").is_empty());
    found
}

#[test]
#[ignore = "system"]
fn a_rule_hides_samples_from_every_read_until_it_is_removed() {
    let mut node = Node::start(&flushing("0,1"));
    write(&node, "latency", &[10, 0]);
    write(&node, "other", &[10, 0]);
    let exemplar = exemplars::version_2(&[("0", now_ms() - 10 * DAY_MS, "a")]);
    assert!(node.client().remote_write2(&exemplar).status < 300);

    for place in ["memory", "block files"] {
        apply(&mut node, "{selector: latency, keep: 7d}", "");
        assert_eq!(reads(&node), [false; 8], "{place}");
        assert_eq!([count(&node, "latency"), count(&node, "other")], [4, 8], "{place}");

        apply(&mut node, "", "");
        assert_eq!(reads(&node), [true; 8], "{place}");
        write_until_flushed(&node, &[0], 6.0);
    }
}

#[test]
#[ignore = "system"]
fn a_longer_rule_outlasts_the_namespace_and_its_removal_can_be_taken_back() {
    let mut node = Node::start(&flushing("0,1"));
    let rules = "{selector: 'slo{n=\"0\"}', keep: 2d}, {selector: slo, keep: 60d}";
    apply(&mut node, rules, "retention: 7d");
    for name in ["slo", "other"] {
        write(&node, name, &[50, 5, 0]);
    }
    write_until_flushed(&node, &[0], 6.0);

    for (rules, kept) in [(rules, 10), ("", 8), (rules, 10)] {
        apply(&mut node, rules, "retention: 7d");
        assert_eq!([count(&node, "slo"), count(&node, "other")], [kept, 8], "{rules}");
    }
    node.client().write("slo", &[(now_ms() - 61 * DAY_MS, 1.0)]).expect(400);
}

#[test]
#[ignore = "system"]
fn a_change_that_hides_most_bytes_waits_for_force_and_then_empties_the_result_cache() {
    let mut node = Node::start(&flushing("0,1"));
    write(&node, "latency", &[11, 10, 9, 0]);
    let config = "retentionRules: [{selector: latency, keep: 7d}]";
    assert_eq!(dry_run(&node, config)["needsForce"], true);
    assert_eq!(dry_run(&node, &config.replace('}', ", force: true}"))["needsForce"], false);

    restart(&mut node, "0,1", config);
    node.wait_for_log("is not in force, because it would hide");
    assert_eq!(node.metric("m3ring_problems{topic=\"retention\"}"), 1.0);
    assert_eq!(reads(&node)[..7], [true; 7]);

    node.client().post_json(FORCE, "").expect(204);
    assert_eq!(reads(&node), [false; 8]);
    node.client().post_json(FORCE, "").expect(409);
    restart(&mut node, "0,1", config);
    assert_eq!((count(&node, "latency"), node.metric(PENDING)), (4, 0.0));
}

#[test]
#[ignore = "long"]
fn the_dry_run_predicts_the_bytes_that_are_freed_with_another_number_of_cores() {
    let mut node = Node::start(&flushing("0"));
    write(&node, "other", &[10]);
    let old_ms = (now_ms() / DAY_MS - 10) * DAY_MS;
    let samples = Vec::from_iter((0..2000).map(|at| (old_ms + at, (at as f64).sin())));
    node.client().remote_write(&numbered_body("noise", 20, &samples)).expect(200);
    let sent = 20 * 2000;
    let recent = write_until_flushed(&node, &[0], 3.0);
    let rule = "{selector: 'noise{n!=\"0\"}', keep: 7d, force: true}";

    let run = dry_run(&node, &format!("[{rule}]"));
    assert_eq!([&run["rules"][0]["series"], &run["namespace"]["series"]], [19, 5], "{run}");
    assert_eq!(run["rules"][0]["keep"], "7d");
    assert_eq!(run["namespace"]["hiddenBytes"], 0);
    assert_eq!(count(&node, "noise"), sent + recent);

    apply(&mut node, rule, "");
    let predicted = dry_run(&node, "[]")["total"]["restoredBytes"].as_f64().unwrap();
    let before = disk_bytes(&node);
    apply(&mut node, rule, AT_ONCE);
    wait_until("the space is freed", || node.metric("m3ring_expired_bytes_total") >= predicted);
    let freed = before - disk_bytes(&node);
    assert!((0.8..1.25).contains(&(freed / predicted)), "{freed} freed, {predicted} predicted");

    apply(&mut node, "", "");
    assert_eq!([count(&node, "noise"), count(&node, "other")], [sent / 20 + recent, 4]);
}

#[test]
#[ignore = "long"]
fn raw_samples_stay_until_a_backfill_has_computed_their_windows() {
    let mut node = Node::start(&flushing("0"));
    let start_ms = (now_ms() / DAY_MS - 4) * DAY_MS;
    let samples = Vec::from_iter((0..240).map(|at| (start_ms + at * 60_000 + 1, at as f64)));
    node.client().remote_write(&numbered_body("load", 4, &samples)).expect(200);
    write_until_flushed(&node, &[0], 3.0);

    let rule = "{selector: load, keep: 1d, then: ['1h:30d']}";
    apply(&mut node, rule, &format!("{AT_ONCE}\nretention: 2d"));
    node.wait_for_log("no aggregated namespace has that resolution");
    assert_eq!(count(&node, "load"), 960);
    add_namespace_of(&mut node.client(), "hours", (720, "24h"), Some(("1h", false)));
    wait_until("the samples wait", || node.metric("m3ring_retention_waiting_bytes") > 0.0);
    assert_eq!(count(&node, "load"), 960);

    let backfill = |flags: &[&str]| {
        let mut command = Command::new(program());
        command.args(["downsample", "backfill", "--http.listen", &node.api.to_string()]);
        let output = command.args(flags).env_clear().output().unwrap();
        assert!(output.stdout.ends_with(b"all windows are computed\n"), "{output:?}");
    };
    backfill(&["--end", &((start_ms + 2 * HOUR_MS) / 1000 - 1).to_string()]);
    assert_eq!(count(&node, "load"), 4 * (2 + 120));
    backfill(&[]);
    wait_until("the space is freed", || node.metric("m3ring_expired_bytes_total") > 0.0);
    assert_eq!(count(&node, "load"), 4 * 4);
    assert_eq!(node.client().value("sum_over_time(load{n='0'}[9d])", now_ms()), "596");

    // Deletions at two timestamps also make the node recompute the hourly downsampled values
    // between them. The raw samples of those hours have expired and are gone from disk, so the
    // downsampled values must stay as they are.
    let sum_after_deletions = |node: &Node, offset_ms: i64| {
        for ms in [start_ms + offset_ms, start_ms + offset_ms + 5 * HOUR_MS] {
            node.client().remote_write(&numbered_body("load", 1, &[(ms, 59.0)])).expect(200);
            let range = format!("start={}&end={}", ms / 1000, ms / 1000 + 1);
            let path = format!("/api/v1/admin/tsdb/delete_series?match[]=load&{range}");
            node.client().post_json(&path, "").expect(204);
        }
        let waiting = || node.metric("m3ring_downsample_waiting_windows");
        wait_until("they are recomputed", || waiting() == 0.0);
        node.client().value("sum_over_time(load{n='0'}[4h])", start_ms + 4 * HOUR_MS)
    };
    assert_eq!(sum_after_deletions(&node, 5), "596");

    // Lengthening the retention does not bring the raw samples back, so the downsampled values must
    // still stay as they are.
    apply(&mut node, &rule.replace("1d", "9d"), &format!("{AT_ONCE}\nretention: 2d"));
    assert_eq!(sum_after_deletions(&node, 5005), "596");
}

#[test]
fn tenants_get_their_retentions_from_the_overrides_file_while_the_node_runs() {
    let mut node = Node::start(&flushing("0,1"));
    for name in ["latency", "slo"] {
        write(&node, name, &[50, 10, 0]);
    }
    node.client().write("latency", &[(now_ms() - 10 * DAY_MS, 1.0)]).expect(200);

    let file = node.dir().path().join("overrides.yml");
    fs::write(&file, "{}").unwrap();
    let more = format!("retention: 30d\ntenants: {}", json!({ "label": "n", "file": file }));
    apply(&mut node, "{selector: slo, keep: 20d}", &more);
    let counts = || ["0", "1", "2", "3", ""].map(|n| count(&node, &format!("latency{{n='{n}'}}")));
    assert_eq!(counts(), [2, 2, 2, 2, 1]);

    let keep = |period| json!({ "compactor_blocks_retention_period": period });
    let mut all =
        json!({ "0": keep("7d"), "1": keep("60d"), "2": keep("7d"), "anonymous": keep("7d") });
    all["2"]["enforce"] = json!(false);
    fs::write(&file, json!({ "overrides": all }).to_string()).unwrap();
    wait_until("the retentions apply", || counts() == [1, 3, 2, 2, 0]);
    assert_eq!(count(&node, "slo"), 8);

    let run = dry_run(&node, "");
    let first = ["tenant", "series", "hiddenBytes"].map(|key| &run["tenants"][0][key]);
    assert!(first[0] == "0" && first[1] == 1 && first[2] != 0, "{run}");

    fs::write(&file, "{}").unwrap();
    wait_until("the samples are back", || counts() == [2, 2, 2, 2, 1]);
    for loss in ["100% of tenant \"anonymous\"", "% of the series with the namespace's retention"] {
        wait_until("the log says what each change hides", || node.stderr().contains(loss));
    }
}

#[test]
fn bad_rules_are_rejected_with_their_number_and_what_is_expected() {
    let node = Node::start(&["--cores", "0"]);
    for (rule, words) in [
        (json!({ "selector": "rate(a[1m])", "keep": "1d" }), "expected a series selector"),
        (json!({ "selector": "{a=~'('}", "keep": "1d" }), "expected a series selector"),
        (json!({ "selector": "a" }), "keep"),
        (json!({ "selector": "a", "keep": "0s" }), "from 1s to 100y"),
        (json!({ "selector": "a", "keep": 7 }), "keep"),
        (json!({ "selector": "a", "keeps": "1d" }), "keeps"),
        (json!({ "selector": "a", "keep": "1d", "then": ["5m"] }), "resolution:retention"),
        (json!({ "selector": "a", "keep": "1d", "then": ["1y:5m"] }), "below its retention"),
        (json!({ "selector": "a", "keep": "9d", "then": ["5m:2d"] }), "longer retention than keep"),
        (json!({ "selector": "up{env='prod'}", "keep": "1y" }), "put the narrower rule first"),
    ] {
        let body = json!({ "retentionRules": [{ "selector": "up", "keep": "1d" }, rule] });
        let error = node.client().post_json(DRY_RUN, &body.to_string()).expect(400).text();
        assert_contains(&error, &["retention rule 2", words]);
    }
    node.client().post_json(DRY_RUN, r#"{"rules":[]}"#).expect(400);
    node.client().post_json("/api/v1/downsample/backfill", "").expect(409);
}

#[test]
fn the_status_of_the_node_lists_the_rules_in_force() {
    let mut node = Node::start(&flushing("0,1"));
    let rules = |node: &Node| {
        node.client().get("/api/v1/status/node").expect(200).json()["data"]["retentionRules"].take()
    };
    assert_eq!(rules(&node), json!([]));

    apply(&mut node, "{selector: latency, keep: 5d}", "");
    let rule = json!({ "selector": "latency", "keep": "5d", "then": [], "force": false });
    assert_eq!(rules(&node), json!([rule]));
}
