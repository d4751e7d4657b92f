//! Aggregated namespaces of a real process that is killed in the middle of windows: each window has
//! the value of all samples that were acknowledged, once, also for series that a rule drops.
//!
//! This also holds for samples that come late, and for those that are deleted.
//!
//! `M3RING_WINDOW_KILLS` sets the number of rounds (default 4). The simulator does the same with
//! minutes of samples and power cuts (`tests/simulator/src/windows.rs`).

use crate::blocks::{FLUSH, corrupt_oldest_file, fill_one_series, flushing};
use crate::cluster::windows::read_windows;
use crate::harness::{
    Node, PATIENCE, Random, assert_contains, escape, now_ms, setting, wait_until, write_body,
};
use crate::limits::start_with;
use crate::lines::{listener_addr, send};
use crate::resolutions::add_namespace_of;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

const RULES: &str = r#"
coordinator:
  downsample:
    rules:
      mappingRules:
        - {name: noise, filter: "__name__:noisy", drop: true}
      rollupRules:
        - name: calm
          filter: "__name__:noisy"
          transforms:
            - aggregate: {type: Last}
            - rollup: {metricName: calm, groupBy: [group], aggregations: [Sum]}
          storagePolicies:
            - {resolution: 1s, retention: 1h}
        - name: total
          filter: "__name__:requests"
          transforms:
            - transform: {type: Increase}
            - rollup: {metricName: total, groupBy: [group], aggregations: [Sum]}
            - transform: {type: Add}
          storagePolicies:
            - {resolution: 1s, retention: 1h}
"#;

const HEADERS: [(&str, &str); 2] =
    [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:1h")];

/// Values by the second at which their window ends.
type Windows = BTreeMap<i64, f64>;

fn create(node: &Node) {
    create_with(node, false);
}

fn create_with(node: &Node, has_cold_writes: bool) {
    for (name, aggregation) in [
        ("default", r#"{"aggregated":false}"#),
        (
            "every_second",
            r#"{"aggregated":true,"attributes":{"resolutionDuration":"1s",
                "downsampleOptions":{"all":true}}}"#,
        ),
    ] {
        let body = format!(
            r#"{{"name":"{name}","options":{{"retentionOptions":{{"retentionPeriodDuration":"1h",
            "blockSizeDuration":"30m","bufferFutureDuration":"2m","bufferPastDuration":"10m"}},
            "coldWritesEnabled":{has_cold_writes},
            "aggregationOptions":{{"aggregations":[{aggregation}]}}}}}}"#
        );
        node.client().post_json("/api/v1/services/m3db/namespace", &body).expect(200);
    }
}

/// The samples of the series `name` in the aggregated namespace.
fn windows(node: &Node, name: &str) -> Windows {
    let path = format!("/api/v1/query?query={}%5B30m%5D", escape(name));
    let response = node.client().send("GET", &path, &HEADERS, b"").expect(200).json();
    let result = response["data"]["result"].as_array().unwrap().clone();
    assert!(result.len() <= 1, "{response}");
    let sample = |sample: &Json| {
        let value = sample[1].as_str().unwrap().parse().unwrap();
        (sample[0].as_f64().unwrap() as i64, value)
    };
    result.iter().flat_map(|series| series["values"].as_array().unwrap()).map(sample).collect()
}

#[test]
#[ignore = "long"]
fn windows_are_right_after_kill_minus_nine() {
    let mut random = Random::new("windows");
    let mut node = start_with(RULES, &FLUSH);
    let args = [&["-f", "m3ring.yml"][..], &FLUSH].concat();
    create(&node);

    let mut plain = Windows::new();
    let mut calm = Windows::new();
    let mut value = 0.0;

    for round in 0..=setting("M3RING_WINDOW_KILLS", 4) {
        // Any round but the first may be empty.
        for _ in 0..random.below(20_u32).max(u32::from(round == 0)) {
            value += 1.0;
            let ms = now_ms();
            let noisy = |number| [("__name__", "noisy"), ("group", "a"), ("number", number)];
            let one = noisy("1");
            let two = noisy("2");
            let sample = [(ms, value)];
            let body = write_body(&[
                (&[("__name__", "plain")], &sample),
                (&one, &sample),
                (&two, &sample),
            ]);
            node.client().remote_write(&body).expect(200);

            let end = ms / 1000 + 1;
            plain.insert(end, value);
            calm.insert(end, 2.0 * value);
            sleep(Duration::from_millis(random.below(200)));
        }
        node.restart(&args);
    }

    // The last window closes some seconds after its end, when nobody waits for late samples, and
    // that of a sum over series a moment later.
    await_windows(&node, "plain", &plain);
    await_windows(&node, "calm", &calm);
    let raw = node.client().query("noisy", now_ms() as f64 / 1000.0).expect(200).json();
    assert_eq!(raw["data"]["result"], serde_json::json!([]));
}

/// Rules apply to samples from every ingestion protocol.
#[test]
fn every_protocol_follows_the_rules() {
    let node = start_with(RULES, &[]);
    create(&node);

    let client = &mut node.client();
    let ms = now_ms();
    let json = |name: &str| {
        let time = ms as f64 / 1000.0;
        let tags = json!({"__name__": name, "group": "json"});
        json!({"tags": tags, "timestamp": time.to_string(), "value": 1}).to_string()
    };
    for name in ["noisy", "plain"] {
        client.post_json("/api/v1/json/write", &json(name)).expect(200);
    }

    let labels = [("__name__", "noisy"), ("group", "remote")];
    client.remote_write(&write_body(&[(&labels, &[(ms, 1.0)])])).expect(200);
    let text = format!("noisy{{group=\"text\"}} 1 {ms}\n");
    client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes()).expect(204);

    let raw = client.query("{group=~\".+\"}", ms as f64 / 1000.0).expect(200).json();
    let result = raw["data"]["result"].as_array().unwrap();
    let names: Vec<_> = result.iter().map(|one| &one["metric"]["__name__"]).collect();
    assert_eq!(names, ["plain"], "the others are dropped: {raw}");
    wait_until("its window is closed", || !windows(&node, "plain").is_empty());
}

/// Series of each metric that comes late.
const LATE: i64 = 6;

/// A sample a second of some of these series, `seconds` after `begin_s`.
fn write_late(
    node: &Node,
    begin_s: i64,
    seconds: std::ops::Range<i64>,
    series: std::ops::Range<i64>,
) {
    for number in series {
        let name = number.to_string();
        let samples = |value: fn(i64) -> f64| -> Vec<(i64, f64)> {
            seconds.clone().map(|at| ((begin_s + at) * 1000, value(at))).collect()
        };
        let states = samples(|at| at as f64);
        let counts = samples(|at| (at * 2) as f64);
        let labels = |metric| [("__name__", metric), ("group", "a"), ("number", name.as_str())];
        let body = write_body(&[
            (&[("__name__", "plain"), ("number", &name)], &states),
            (&labels("noisy"), &states),
            (&labels("requests"), &counts),
        ]);
        node.client().remote_write(&body).expect(200);
    }
}

/// Waits until the aggregated series `name` has exactly these windows.
fn await_windows(node: &Node, name: &str, wanted: &Windows) {
    let begun = Instant::now();
    loop {
        let found = windows(node, name);
        if found == *wanted {
            return;
        }
        let is_hopeless = begun.elapsed() > PATIENCE;
        assert!(!is_hopeless, "{name}\n found {found:?}\nwanted {wanted:?}\n{}", node.stderr());
        sleep(Duration::from_millis(100));
    }
}

/// Senders deliver after an outage what they held back, and the node exits before it has summed
/// that up, each time with another number of cores.
#[test]
#[ignore = "system"]
fn windows_have_all_late_samples_after_kill_minus_nine() {
    let mut node = start_with(RULES, &flushing("0,1"));
    create(&node);
    let begin_s = now_ms() / 1000 - 200;
    // First there are all series, with a hole in the middle.
    write_late(&node, begin_s, 0..20, 0..LATE);
    write_late(&node, begin_s, 40..60, 0..LATE);

    let sums = |seconds: &[i64], value: &dyn Fn(i64) -> f64| -> Windows {
        seconds.iter().map(|at| (begin_s + at + 1, value(*at))).collect()
    };
    let with_hole: Vec<i64> = (0..20).chain(40..60).collect();
    await_windows(&node, "calm", &sums(&with_hole, &|at| (LATE * at) as f64));
    await_windows(&node, "total", &sums(&with_hole, &|at| (LATE * at * 2) as f64));
    for (cores, series) in [("0", 0..2), ("0,1,2", 2..4), ("0,1", 4..LATE)] {
        write_late(&node, begin_s, 20..40, series);
        node.restart(&[&["-f", "m3ring.yml"][..], &flushing(cores)].concat());
    }

    let all: Vec<i64> = (0..60).collect();
    await_windows(&node, "calm", &sums(&all, &|at| (LATE * at) as f64));
    await_windows(&node, "total", &sums(&all, &|at| (LATE * at * 2) as f64));
    await_windows(&node, "plain{number=\"3\"}", &sums(&all, &|at| at as f64));
}

/// A spike is deleted, and the node exits at once.
#[test]
fn deleted_samples_leave_the_windows() {
    let mut node = start_with(RULES, &["--cores", "0,1"]);
    create(&node);

    let begin_s = now_ms() / 1000 - 200;
    let write = |number: &str, samples: &[(i64, f64)]| {
        let samples: Vec<_> = samples.iter().map(|(at, v)| ((begin_s + at) * 1000, *v)).collect();
        let labels = [("__name__", "noisy"), ("group", "a"), ("number", number)];
        let plain = [("__name__", "plain")];
        let body = write_body(&[(&labels, &samples), (&plain, &samples)]);
        node.client().remote_write(&body).expect(200);
    };
    write("2", &[(1, 1.0), (2, 1.0), (4, 1.0)]);
    write("1", &[(1, 1.0), (2, 1e9), (3, 1e9), (4, 1.0)]);

    let end = |at: i64| begin_s + at + 1;
    let calm = [(end(1), 2.0), (end(2), 1e9 + 1.0), (end(3), 1e9), (end(4), 2.0)];
    await_windows(&node, "calm", &calm.into());
    await_windows(
        &node,
        "plain",
        &[(end(1), 1.0), (end(2), 1e9), (end(3), 1e9), (end(4), 1.0)].into(),
    );

    let path = format!(
        "/api/v1/admin/tsdb/delete_series?match[]=noisy{{number=\"1\"}}&match[]=plain&start={}&end={}",
        begin_s + 2,
        begin_s + 3
    );
    node.client().send("POST", &path, &[], b"").expect(204);
    node.restart(&["-f", "m3ring.yml", "--cores", "0,1"]);
    await_windows(&node, "calm", &[(end(1), 2.0), (end(2), 1.0), (end(4), 2.0)].into());
    await_windows(&node, "plain", &[(end(1), 1.0), (end(4), 1.0)].into());
}

#[test]
fn a_deletion_that_finds_a_corrupt_block_recomputes_the_windows_of_other_blocks() {
    let mut node = start_with(RULES, &flushing("0"));
    create_with(&node, true);
    let second = now_ms() / 1000 - 200;
    node.client().write("older", &[((second - 2400) * 1000, 1.0)]).expect(200);
    node.client().write("plain", &[(second * 1000, 1e9), (second * 1000 + 1000, 1.0)]).expect(200);
    fill_one_series(&node, "filler", (second - 600) * 1000, 200, 2.0);
    await_windows(&node, "plain", &[(second + 1, 1e9), (second + 2, 1.0)].into());
    wait_until("no window waits", || node.metric("m3ring_downsample_waiting_windows") == 0.0);

    assert!(node.terminate().0.success());
    corrupt_oldest_file(&node);
    node.restart(&["-f", "m3ring.yml", "--cores", "0"]);

    let path = format!("/api/v1/admin/tsdb/delete_series?match[]=plain&end={second}");
    node.client().send("POST", &path, &[], b"").expect(204);
    await_windows(&node, "plain", &[(second + 2, 1.0)].into());
    assert_contains(&node.stderr(), &["aggregated values may include deleted samples"]);
}

#[test]
fn a_float_that_a_histogram_overwrites_leaves_the_windows() {
    let mut node = start_with(RULES, &[]);
    create(&node);
    let second = now_ms() / 1000 - 200;
    let labels = [("__name__", "plain")];
    let floats = [(0, 1.0), (500, 2.0), (1000, 3.0)].map(|(ms, value)| (second * 1000 + ms, value));
    node.client().remote_write(&write_body(&[(&labels, &floats)])).expect(200);
    await_windows(&node, "plain", &[(second + 1, 2.0), (second + 2, 3.0)].into());
    let overwrite = |node: &Node, ms: i64| {
        let line = json!({ "metric": { "__name__": "plain" }, "timestamps": [ms],
            "histograms": [{ "count": 1, "sum": 1, "positive": [[0, 1]] }] });
        node.client().send("POST", "/api/v1/import", &[], line.to_string().as_bytes()).expect(204);
    };

    overwrite(&node, floats[1].0);
    await_windows(&node, "plain", &[(second + 1, 1.0), (second + 2, 3.0)].into());

    // The node has seen no float of the series since its start.
    assert!(node.terminate().0.success());
    node.restart(&["-f", "m3ring.yml"]);
    overwrite(&node, floats[2].0);
    await_windows(&node, "plain", &[(second + 1, 1.0)].into());
}

/// A sender delivers old lines. Rules keep only their aggregates, and then change at a restart.
#[test]
fn old_carbon_lines_are_aggregated_or_lost_and_new_rules_leave_other_windows() {
    let rules = |kind: &str| {
        let rule = json!({ "pattern": ".*", "aggregation": { "type": kind },
            "policies": [{ "resolution": "1s", "retention": "72h" }] });
        let ingester = json!({ "listenAddress": "127.0.0.1:0", "rules": [rule] });
        json!({ "coordinator": { "carbon": { "ingester": ingester } } }).to_string()
    };
    let mut node = start_with(&rules("count"), &[]);
    add_namespace_of(&mut node.client(), "default", (72, "2h"), None);
    add_namespace_of(&mut node.client(), "seconds", (72, "2h"), Some(("1s", false)));
    let second = now_ms() / 1000 - 60;
    let value = |node: &Node, path: &str| {
        let query = format!("{{__g0__=\"{path}\"}}[1d]");
        Vec::from_iter(read_windows(&mut node.client(), &query, 0).unwrap().into_values())
    };
    let is_aggregated = |node: &Node, path: &str| {
        !value(node, path).is_empty() && node.metric("m3ring_downsample_waiting_windows") == 0.0
    };

    let lines = format!("steady 7 {second}\nsteady 7 {}\n", second - 13 * 3600);
    send(listener_addr(&node, "carbon"), lines.as_bytes());
    wait_until("the recent line is aggregated", || is_aggregated(&node, "steady"));
    assert_eq!(node.metric("m3ring_lines_lost_total"), 1.0);
    assert_contains(&node.stderr(), &["too old to be aggregated"]);

    send(listener_addr(&node, "carbon"), format!("late 7 {second}\n").as_bytes());
    wait_until("the line is stored", || node.metric("m3ring_downsample_late_samples_total") == 2.0);
    assert!(node.terminate().0.success());
    std::fs::write(node.dir().path().join("m3ring.yml"), rules("max")).unwrap();
    node.restart(&["-f", "m3ring.yml"]);
    wait_until("the late line is aggregated", || is_aggregated(&node, "late"));
    assert_eq!(value(&node, "steady"), [1.0]);
}

#[test]
fn a_counter_continues_after_a_gap_of_hours() {
    let node = start_with(&RULES.replace("retention: 1h", "retention: 72h"), &[]);
    add_namespace_of(&mut node.client(), "default", (72, "2h"), None);
    add_namespace_of(&mut node.client(), "seconds", (72, "2h"), Some(("1s", false)));
    let sample = |minutes: i64, value: f64| (now_ms() - minutes * 60_000, value);
    let samples = [sample(100, 1000.0), sample(1, 1010.0)];
    let labels = [("__name__", "requests"), ("group", "a")];
    node.client().remote_write(&write_body(&[(&labels, &samples)])).expect(200);

    let mut totals = Vec::new();
    wait_until("both windows are stored", || {
        let values = read_windows(&mut node.client(), "total[1d]", 0).unwrap();
        totals = values.into_values().collect();
        totals.len() == 2
    });
    assert_eq!(totals, [1000.0, 1010.0]);
}

#[test]
fn a_dropped_series_is_stored_while_its_aggregate_has_no_namespace() {
    let only_dropped = r#"mappingRules:
        - {name: junk, filter: "__name__:junk", drop: true}"#;
    let node = start_with(&RULES.replace("mappingRules:", only_dropped), &[]);
    add_namespace_of(&mut node.client(), "default", (72, "2h"), None);
    let is_stored = |name: &str| {
        let ms = now_ms();
        let number = ms.to_string();
        let labels = [("__name__", name), ("group", "a"), ("number", &number)];
        node.client().remote_write(&write_body(&[(&labels, &[(ms, 1.0)])])).expect(200);

        let query = format!("{name}{{number=\"{number}\"}}");
        let response = node.client().query(&query, ms as f64 / 1000.0 + 1.0).expect(200).json();
        response["data"]["result"] != json!([])
    };

    wait_until("the rules are in force", || !is_stored("junk"));
    assert!(is_stored("noisy"), "the sample is neither stored nor aggregated");

    add_namespace_of(&mut node.client(), "seconds", (1, "30m"), Some(("1s", false)));
    wait_until("the series is dropped", || !is_stored("noisy"));
}
