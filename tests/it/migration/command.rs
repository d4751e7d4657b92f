//! `m3ring import` as a user runs it: its flags, its counts, `kill -9`, and the size on disk.

use super::{command, run};
use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{
    DAY_MS, HOUR_MS, NAMESPACE, Node, assert_contains, now_ms, numbered_body, wait_until,
};
use m3_metric::Timestamp;
use m3_testing::{Random, own_port};
use serde_json::{Value as Json, json};
use std::process::Stdio;
use std::time::Duration;

/// Saves the series `name{n="0"}`, `name{n="1"}` and so on as JSON lines, in a file called `name`.
fn save(node: &Node, name: &str, series: usize, samples: &[(i64, f64)]) {
    let (times, values): (Vec<_>, Vec<_>) = samples.iter().copied().unzip();
    let rest = format!("\"values\":{},\"timestamps\":{}}}\n", json!(values), json!(times));
    let line = |n| format!("{{\"metric\":{{\"__name__\":\"{name}\",\"n\":\"{n}\"}},{rest}");
    std::fs::write(node.dir().path().join(name), String::from_iter((0..series).map(line))).unwrap();
}

fn total(node: &Node, function: &str, selector: &str) -> f64 {
    let query = format!("sum({function}_over_time({selector}[400d])) or vector(0)");
    node.client().number(&query, now_ms())
}

#[test]
fn flags_select_and_label_the_samples() {
    let node = Node::start(&["--cores", "0"]);
    let day_ms = (now_ms() / DAY_MS - 5) * DAY_MS;
    save(&node, "a", 3, &Vec::from_iter((-24..48).map(|hour| (day_ms + hour * HOUR_MS, 1.0))));
    let day = &Timestamp(day_ms * 1_000_000).to_string()[..10];
    let import = ["import", "jsonl", "a", "--match", "a{n='0'}", "--match", "{n=~'2|7'}"];
    let import = [&import[..], &["--start", day, "--end", day, "--label", "site=x&y=z"]].concat();

    let (code, text) = run(&node, &[&import[..], &["--dry-run"]].concat());
    assert_contains(&text, &["dry run: 48 samples read, 48 would be stored, 0 would be rejected"]);
    assert_eq!((code, total(&node, "count", "a")), (Some(0), 0.0));
    for _ in 0..2 {
        let (code, text) = run(&node, &import);
        assert_contains(&text, &["48 samples read, 48 stored, 0 rejected"]);
        assert_eq!((code, total(&node, "count", "a")), (Some(0), 48.0));
    }
    assert_eq!(total(&node, "count", "a{site='x&y=z',n!='1'}"), 48.0);

    for (flags, expected, words) in [
        (["--start", "1790000000000"], 64, "Unix seconds"),
        (["--match", "rate(a[1m])"], 64, "a series selector"),
        (["--label", "site"], 64, "NAME=VALUE"),
        (["--namespace", "nosuch"], 1, "it has implicit"),
    ] {
        let (code, text) = run(&node, &[&import[..3], &flags].concat());
        assert!(code == Some(expected) && text.contains(words), "{flags:?}: {code:?} {text}");
    }
    assert_contains(&run(&node, &["import", "json", "a"]).1, &["expected one of", "jsonl"]);
}

#[test]
fn rejected_samples_are_counted_and_an_aggregated_namespace_can_be_filled() {
    let node = Node::start(&["--cores", "0"]);
    save(&node, "a", 2, &[(now_ms() - 20 * DAY_MS, 1.0), (now_ms() + 9 * DAY_MS, 2.0)]);
    let (code, text) = run(&node, &["import", "jsonl", "a"]);
    assert_contains(&text, &["4 samples read, 2 stored, 2 rejected", "future"]);
    assert_eq!(code, Some(1));

    let namespace = json!({ "name": "long", "options": { "coldWritesEnabled": true,
        "retentionOptions": { "retentionPeriodDuration": "90d", "blockSizeDuration": "24h" },
        "aggregationOptions": { "aggregations": [{ "aggregated": true, "attributes": {
            "resolutionDuration": "5m", "downsampleOptions": { "all": false } } }] } } });
    node.client().post_change(NAMESPACE, &namespace.to_string());
    save(&node, "b", 2, &[(now_ms() - 20 * DAY_MS, 1.0)]);
    let (code, text) = run(&node, &["import", "jsonl", "b", "--namespace", "long"]);
    assert_eq!(code, Some(0), "{text}");
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "5m:90d")];
    let path = "/api/v1/query?query=sum(count_over_time(b[30d]))";
    assert_contains(&node.client().send("GET", path, &headers, &[]).text(), &["\"2\"]"]);
}

#[test]
#[ignore = "long"]
fn nothing_is_missing_or_doubled_after_the_importer_or_the_node_is_killed() {
    let mut random = Random::new("import kills");
    let listen = format!("127.0.0.1:{}", own_port());
    let args = ["--cores", "0,1", "--commitlog.flushBytes", "256KiB", "--http.listen", &listen];
    let mut node = Node::start(&args);
    let start_ms = now_ms() - 3 * DAY_MS;
    save(&node, "a", 300, &Vec::from_iter((0..2000).map(|at| (start_ms + at * 99_000, at as f64))));

    for victim in ["importer", "both", "importer", "both", "node"] {
        let before = total(&node, "count", "a");
        let mut import = command(&node, &["import", "jsonl", "a"]);
        let mut import = import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        wait_until("the import stores more", || {
            import.try_wait().unwrap().is_some() || total(&node, "count", "a") > before
        });
        std::thread::sleep(Duration::from_millis(random.below(60)));
        if victim != "importer" {
            node.kill();
        }

        if victim != "node" {
            import.kill().unwrap();
        }
        if victim != "importer" {
            node.restart(&args);
        }
        import.wait().unwrap();
    }

    let (code, text) = run(&node, &["import", "jsonl", "a"]);
    assert!(code == Some(0) && text.contains("600000 samples read, 600000 stored"), "{text}");
    assert_eq!(total(&node, "count", "a"), 600_000.0);
    assert_eq!(total(&node, "sum", "a"), 300.0 * 1999.0 * 1000.0);
    let left = std::fs::read_dir(node.dir().path().join("m3ring")).unwrap().count();
    assert_eq!(left, 0, "a finished import leaves no checkpoint");
}

/// The number and the size of the block files that end before `end_ms`.
fn files_before(node: &Node, end_ms: i64) -> (usize, u64) {
    let status = node.client().get("/api/v1/status/tsdb/blocks").expect(200).json();
    let files = status["data"]["blocks"].as_array().unwrap().iter();
    let files: Vec<&Json> =
        files.filter(|one| one["maxTime"].as_i64().unwrap() <= end_ms).collect();
    (files.len(), files.iter().map(|one| one["stats"]["numBytes"].as_u64().unwrap()).sum())
}

#[test]
#[ignore = "long"]
fn a_year_that_is_imported_twice_compacts_to_the_size_of_one_that_was_written_live() {
    const SERIES: usize = 6;
    let end_ms = (now_ms() / DAY_MS - 3) * DAY_MS;
    let times = (end_ms - 365 * DAY_MS..end_ms).step_by(HOUR_MS as usize / 4);
    let samples = Vec::from_iter(times.map(|ms| (ms, (ms / 1000 % 977) as f64 / 4.0)));
    let [live, imported] = [(); 2].map(|()| Node::start(&flushing("0")));
    let mut client = live.client();
    for hours in samples.chunks(70) {
        client.remote_write(&numbered_body("a", SERIES, hours)).expect(200);
    }

    // The file has one series after the other, so every flush during the import writes a file for
    // each day of the year.
    save(&imported, "a", SERIES, &samples);
    for _ in 0..2 {
        assert_eq!(run(&imported, &["import", "jsonl", "a"]).0, Some(0));
    }

    // Flushed samples stay in memory until the next flush, and their block files are not compacted
    // before then.
    for node in [&live, &imported] {
        write_until_flushed(node, &[0], 3.0);
    }

    // Compaction merges the daily files of each 14-day period into one file. A year touches at most
    // 28 such periods, and the last may still have a file for each day.
    for node in [&live, &imported] {
        wait_until("the days are merged into periods", || files_before(node, end_ms).0 <= 28 + 14);
    }
    wait_until("the imported year takes as much space as the other", || {
        let [live_bytes, bytes] = [&live, &imported].map(|node| files_before(node, end_ms).1);
        bytes <= live_bytes + live_bytes / 100
    });
    assert_eq!(total(&imported, "count", "a"), (SERIES * samples.len()) as f64);
}

#[test]
fn a_label_merges_no_series_and_an_external_one_keeps_their_own() {
    let node = Node::start(&["--cores", "0"]);
    save(&node, "a", 2, &[(now_ms() - HOUR_MS, 1.0)]);
    for mode in ["--dry-run", "--restart"] {
        let (code, text) = run(&node, &["import", "jsonl", "a", "--label", "n=0", mode]);
        assert_contains(&text, &["would merge it with another series", "--external-label"]);
        assert_eq!(code, Some(1));
    }

    let flags = ["--external-label", "n=0", "--external-label", "dc=eu"];
    assert_eq!(run(&node, &[&["import", "jsonl", "a"], &flags[..]].concat()).0, Some(0));
    assert_eq!(total(&node, "count", "a{dc='eu',n=~'0|1'}"), 2.0);
}

#[test]
fn a_dropped_label_merges_no_series() {
    let node = Node::start(&["--cores", "0"]);
    save(&node, "a", 2, &[(now_ms() - HOUR_MS, 1.0)]);
    let import = ["import", "jsonl", "a", "--drop-label", "n"];

    let (code, text) = run(&node, &[&import[..], &["--dry-run"]].concat());
    assert_contains(&text, &["--drop-label would merge it with another series"]);
    assert_eq!(code, Some(1));

    assert_eq!(run(&node, &["import", "jsonl", "a", "--drop-label", "n=1"]).0, Some(0));
    assert_eq!([total(&node, "count", "a{n='0'}"), total(&node, "count", "a{n=''}")], [1.0; 2]);
}

#[test]
fn imported_buckets_have_the_bounds_of_scraped_ones() {
    let node = Node::start(&["--cores", "0"]);
    let time_s = now_ms() / 1000 - 60;
    let text = format!(
        "# TYPE a histogram\na_bucket{{le=\"1\"}} 3 {time_s}\n# TYPE b gauge\nb{{le=\"1\"}} 3 {time_s}\n# EOF\n"
    );
    std::fs::write(node.dir().path().join("file"), text).unwrap();
    assert_contains(&run(&node, &["import", "openmetrics", "file"]).1, &["as Prometheus 3 stores"]);
    assert_eq!(
        [total(&node, "sum", "a_bucket{le='1.0'}"), total(&node, "sum", "b{le='1'}")],
        [3.0; 2]
    );
}

#[test]
fn a_series_without_a_label_is_not_merged_silently_with_one_that_has_it() {
    let node = Node::start(&["--cores", "0"]);
    let time_s = now_ms() / 1000 - 60;
    let text = format!("j{{dc=\"a\"}} 1 {time_s}\nj 2 {time_s}\n# EOF\n");
    std::fs::write(node.dir().path().join("file"), text).unwrap();
    let import = |flag| run(&node, &["import", "openmetrics", "file", "--dry-run", flag, "dc=a"]);

    assert_contains(&import("--label").1, &["would merge it with another series"]);
    assert_contains(&import("--external-label").1, &["warning: --external-label merges"]);
}

#[test]
fn samples_that_a_rule_hides_at_once_are_not_reported_as_stored() {
    let rules = "retentionRules: [{selector: 'a{n=\"0\"}', keep: 7d}]";
    let node = crate::limits::start_with(rules, &["--cores", "0"]);
    wait_until("the rule is in force", || node.metric("m3ring_retention_change_pending") == 0.0);
    let samples = [30, 20, 1, 0].map(|days| (now_ms() - days * DAY_MS, 1.0));
    save(&node, "a", 2, &samples);

    // Imports twice, so that the test covers both new series and series that the node already has.
    for _ in 0..2 {
        let (code, text) = run(&node, &["import", "jsonl", "a"]);
        assert_contains(&text, &["8 samples read, 6 stored, 0 rejected", "2 hidden at once"]);
        assert_eq!((code, total(&node, "count", "a")), (Some(1), 6.0));
    }

    let body = std::fs::read(node.dir().path().join("a")).unwrap();
    let response = node.client().send("POST", "/api/v1/import", &[], &body).expect(400);
    assert_contains(&response.text(), &["2 samples are hidden at once", "other 6 samples"]);
}
