//! `retentionSize` in a real node.

use crate::harness::{Node, assert_contains, now_ms, numbered_body, wait_until};
use crate::migration::{command, run};
use serde_json::json;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const DAY_MS: i64 = 86_400_000;
const SERIES: usize = 20;
/// The samples per series and day. A day of all series then takes about 150 KiB.
const SAMPLES: i64 = 1000;
const LIMITED: [&str; 4] = ["--io.workers", "2", "--storage.tsdb.retention.size", "2MB"];

/// A day of values that do not compress.
fn samples(day: i64) -> Vec<(i64, f64)> {
    let sample = |ms: i64| (ms, BuildHasherDefault::<DefaultHasher>::new().hash_one(ms) as f64);
    (0..SAMPLES).map(|at| day * DAY_MS + 1000 + at * 60_000).map(sample).collect()
}

fn body(day: i64) -> Vec<u8> {
    numbered_body("m", SERIES, &samples(day))
}

/// The ten days before `today` as JSON lines, which take about 1.4 MiB when stored.
fn json_lines(today: i64) -> String {
    let mut text = String::new();
    for day in today - 10..today {
        let (times, values): (Vec<_>, Vec<_>) = samples(day).into_iter().unzip();
        let rest = format!("\"values\":{},\"timestamps\":{}}}\n", json!(values), json!(times));
        for n in 0..SERIES {
            text += &format!("{{\"metric\":{{\"__name__\":\"m\",\"n\":\"{n}\"}},{rest}");
        }
    }
    text
}

fn stored_samples(node: &Node) -> f64 {
    node.client().number("sum(count_over_time(m[99d])) or vector(0)", now_ms())
}

/// How many days up to `last` are stored. They must all be complete.
#[track_caller]
fn kept_days(node: &Node, last: i64) -> i64 {
    // Uses a single query, since the size limit may delete the oldest day between two queries.
    let path = format!(
        "/api/v1/query_range?query=sum(count_over_time(m[1d]))&step=1d&start={}&end={}",
        (last - 200) * 86_400,
        (last + 1) * 86_400
    );
    let response = node.client().get(&path).expect(200).json();
    let days = response["data"]["result"][0]["values"].as_array().unwrap();
    for (day, age) in days.iter().rev().zip(0..) {
        assert_eq!(day[0].as_f64(), Some(((last + 1 - age) * 86_400) as f64), "a hole: {response}");
        assert_eq!(day[1], (SERIES as i64 * SAMPLES).to_string(), "{response}");
    }
    days.len() as i64
}

fn wait_until_it_fits(node: &Node) {
    wait_until("the node is within its limit", || {
        node.metrics_text().contains("\nm3ring_retention_used_bytes ")
            && node.metric("m3ring_retention_used_bytes")
                < node.metric("m3ring_retention_limit_bytes")
    });
}

#[test]
#[ignore = "system"]
fn ten_times_the_limit_with_kills_fails_no_write_and_leaves_no_hole() {
    let today = now_ms() / DAY_MS;
    let mut node = Node::start(&LIMITED);
    for (written, day) in (today - 150..today).enumerate() {
        node.client().remote_write(&body(day)).expect(200);
        if written % 17 == 0 {
            node.kill();
            node.restart(&LIMITED);
        }
    }
    wait_until_it_fits(&node);

    // Restarts first, since the estimate of the effective retention needs two days in block files,
    // and the newest days may all be in the commit log.
    node.kill();
    node.restart(&LIMITED);
    wait_until("the history is estimated", || {
        node.metrics_text().contains("\nm3ring_retention_effective_seconds ")
    });
    assert!(node.metric("m3ring_retention_effective_seconds") < 15.0 * 86_400.0);

    // Deleted days do not come back when the node restarts without the limit.
    node.kill();
    node.restart(&[]);
    assert!((2..15).contains(&kept_days(&node, today - 1)));
    assert_contains(
        &node.client().remote_write(&body(today - 50)).expect(400).text(),
        &["out of retention"],
    );
}

#[test]
fn a_limit_above_the_size_of_the_file_system_is_a_problem() {
    let node = Node::start(&["--storage.tsdb.retention.size", "1000TB"]);
    let status = || node.client().get("/api/v1/status/node").text();
    wait_until("it is reported", || status().contains("the disk fills before anything is deleted"));
}

#[test]
fn the_limit_of_a_new_node_is_in_force_before_its_first_write() {
    let mut node = Node::start(&LIMITED);
    node.kill();

    node.restart(&LIMITED);
    let response = node.client().send("POST", "/api/v1/retention/force", &[], b"");
    assert_contains(&response.text(), &["the configured one is in force"]);
}

#[test]
fn a_limit_that_deletes_most_samples_needs_a_confirmation() {
    let today = now_ms() / DAY_MS;
    let mut node = Node::start(&["--io.workers", "2", "--retention.size", "8MiB"]);
    for day in today - 24..today {
        node.client().remote_write(&body(day)).expect(200);
    }
    wait_until("the dry run sees the block files", || {
        let response = node.client().send("POST", "/api/v1/retention/dry-run", &[], b"");
        let size = &response.expect(200).json()["data"]["size"];
        size["effectiveSeconds"].is_number() && size["deletedBytes"] == 0
    });

    node.terminate();
    node.restart(&["--io.workers", "2", "--retention.size", "1MiB"]);
    node.wait_for_log("retentionSize is not in force");
    assert_eq!(kept_days(&node, today - 1), 24);

    node.client().send("POST", "/api/v1/retention/force", &[], b"").expect(204);
    node.kill();
    node.restart(&[]);
    assert!((2..12).contains(&kept_days(&node, today - 1)));
}

#[test]
fn the_commit_log_of_a_run_without_a_limit_costs_no_samples() {
    let today = now_ms() / DAY_MS;
    let mut node = Node::start(&["--io.workers", "2"]);
    for day in today - 24..today {
        node.client().remote_write(&body(day)).expect(200);
    }
    node.kill();

    node.restart(&["--io.workers", "2", "--retention.size", "7MiB"]);
    wait_until_it_fits(&node);
    wait_until("the files of the old commit log are gone", || {
        let files = std::fs::read_dir(node.dir().path().join("data/commitlog")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>() < 3 << 20
    });
    assert_eq!(kept_days(&node, today - 1), 24);
}

#[test]
fn an_import_that_does_not_fit_says_so_before_it_stores_anything() {
    let today = now_ms() / DAY_MS;
    let mut node = Node::start(&["--io.workers", "2", "--retention.size", "1MiB"]);
    std::fs::write(node.dir().path().join("file"), json_lines(today)).unwrap();
    let too_large = ["200000 samples of the import take about 1.", "retentionSize of 1.0 MiB"];

    let (code, text) = run(&node, &["import", "jsonl", "file"]);
    assert_contains(&text, &too_large);
    assert_eq!((code, stored_samples(&node)), (Some(1), 0.0));

    node.terminate();
    node.restart(&["--io.workers", "2", "--retention.size", "3MiB"]);
    let (code, text) = run(&node, &["import", "jsonl", "file"]);
    assert_eq!((code, kept_days(&node, today - 1)), (Some(0), 10), "{text}");
}

#[test]
#[ignore = "system"]
fn an_import_of_unknown_size_stops_at_the_limit_unless_it_is_forced() {
    let today = now_ms() / DAY_MS;
    let node = Node::start(&["--io.workers", "2", "--retention.size", "1MiB"]);
    let path = node.dir().path().join("file");
    std::fs::write(&path, json_lines(today)).unwrap();
    let (_, text) = run(&node, &["import", "jsonl", "file", "--dry-run"]);
    assert_contains(&text, &["warning: 200000 samples of the import take"]);

    let mut import = command(&node, &["import", "jsonl", "-"]);
    let output = import.stdin(std::fs::File::open(&path).unwrap()).output().unwrap();
    assert_contains(&String::from_utf8_lossy(&output.stderr), &["higher --retention.size"]);
    assert_contains(&String::from_utf8_lossy(&output.stdout), &["incomplete: "]);
    assert_eq!(output.status.code(), Some(1));
    assert!((1.0..140_000.0).contains(&stored_samples(&node)));

    let body = json_lines(today);
    let response = node.client().send("POST", "/api/v1/import", &[], body.as_bytes()).expect(400);
    assert_contains(&response.text(), &["retentionSize of 1.0 MiB", "the import ended there"]);

    let (_, text) = run(&node, &["import", "jsonl", "file", "--force"]);
    assert_contains(&text, &["warning: ", "deletes its oldest samples", "200000 samples read"]);
    wait_until("the oldest day is deleted", || {
        let text = run(&node, &["import", "jsonl", "file", "--dry-run"]).1;
        text.contains("retentionSize has deleted that time for good")
    });
}
