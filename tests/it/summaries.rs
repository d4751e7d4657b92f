//! Long range selectors on a real node, which reads a precomputed summary in place of each whole
//! day (decision 0086).
//!
//! The reference is a range query with short steps. The edges of its ranges fall within every day,
//! so it can use no summary and decodes all samples.

use crate::blocks::{FLUSH, write_until_flushed};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{Client, DAY_MS, HOUR_MS, MINUTE_MS, Node, now_ms, numbered_body, wait_until};
use crate::limits::start_with;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::{Histogram, STALE_NAN_BITS};
use m3_testing::Random;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

const CONFIG: &str = "coordinator: { query: { prometheus: { startTimestamps: true } } }
retentionRules: [{selector: 'x_total{n=\"1\"}', keep: 100h}]
blocks: {periodMax: 96h}
";
const DAYS: i64 = 10;
const SERIES: usize = 8;
const STEP_MS: i64 = 20 * MINUTE_MS;
const FUNCTIONS: [&str; 8] = [
    "increase",
    "rate",
    "sum_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "count_over_time",
    "last_over_time",
];

/// Writes a sample of the counter `x_total` with the label `n` for every hour of a time range.
/// Series 2 has start timestamps for a while, and series 3 may have a native histogram.
fn write(client: &mut Client, random: &mut Random, n: usize, (first_ms, last_ms): (i64, i64)) {
    let mut total = f64::from(random.below(1000_u32));
    let mut sample = |ms: i64| {
        let is_reset = random.below(if ms % DAY_MS == 0 { 3 } else { 60 }) == 0;
        total = if is_reset { 0.5 } else { total + 0.1 * f64::from(random.below(99_u32)) };
        match random.below(200) {
            0 => (ms, f64::NAN),
            1..6 => (ms, f64::from_bits(STALE_NAN_BITS)),
            _ => (ms, total),
        }
    };
    let samples = Vec::from_iter((first_ms..=last_ms).step_by(HOUR_MS as usize).map(&mut sample));

    let histogram = Histogram { count: 1.0, zero_count: 1.0, ..Histogram::default() };
    let has_histogram = n == 3 && random.below(3) == 0;
    let histograms = Vec::from_iter(has_histogram.then_some((last_ms + 1, histogram)));
    let start = |ms: i64| if n == 2 && ms / DAY_MS % 3 == 0 { ms - MINUTE_MS } else { 0 };

    let number = n.to_string();
    let labels = [("__name__", "x_total"), ("n", number.as_str())];
    let mut writer = Request2Writer::default();
    writer.push_started(&labels, &samples, &histograms, start);

    // The retention rule rejects the old samples of series 1.
    let status = client.remote_write2(&writer.body()).status;
    assert!(status == 204 || n == 1 && status == 400, "{status}");
}

/// The values at `at_ms` by series.
fn values_at(response: &Json, at_ms: i64) -> BTreeMap<String, f64> {
    let of_series = |series: &Json| {
        let points = series["values"].as_array().cloned().unwrap_or(vec![series["value"].clone()]);
        let point = points.into_iter().find(|point| point[0] == at_ms / 1000)?;
        Some((series["metric"].to_string(), point[1].as_str()?.parse().unwrap()))
    };
    response["data"]["result"].as_array().unwrap().iter().filter_map(of_series).collect()
}

fn compare(client: &mut Client, random: &mut Random, today_ms: i64) {
    let function = random.of(&FUNCTIONS);
    let selector = random.of(&["", "n!='3'", "n!='3'"]);
    let query = format!("{function}(x_total{{{selector}}}[{}])", random.of(&["2d", "100h", "30d"]));
    let at_ms = today_ms - random.below(4_i64) * DAY_MS + random.of(&[0, 0, 7 * HOUR_MS + STEP_MS]);

    let [start, end, step] =
        [today_ms - DAYS * DAY_MS, today_ms + DAY_MS, STEP_MS].map(|ms| (ms / 1000).to_string());
    let form = [("query", &*query), ("start", &start), ("end", &end), ("step", &step)];
    let wanted = client.post_form("/api/v1/query_range?nocache=1", &form).expect(200).json();
    let wanted = values_at(&wanted, at_ms);
    assert!(!wanted.is_empty(), "{query} at {at_ms}");

    for turn in ["computes the summaries", "finds them"] {
        let got = values_at(&client.instant(&query, at_ms), at_ms);
        let is_close =
            |a: f64, b: f64| (a - b).abs() <= a.abs() * 1e-13 || a.is_nan() && b.is_nan();
        let is_same = got.keys().eq(wanted.keys())
            && got.values().zip(wanted.values()).all(|(a, b)| is_close(*a, *b));
        assert!(is_same, "{query} at {at_ms}, which {turn}: {got:?} instead of {wanted:?}");
    }
}

/// Writes [`DAYS`] days of samples that end at 09:00 yesterday. Returns the start of yesterday,
/// which the tests use as their "today".
fn write_history(client: &mut Client, random: &mut Random) -> i64 {
    let today_ms = now_ms() / DAY_MS * DAY_MS - DAY_MS;
    let range_ms = (today_ms - DAYS * DAY_MS, today_ms + 9 * HOUR_MS);
    (0..SERIES).for_each(|n| write(client, random, n, range_ms));
    today_ms
}

/// Replaces, adds or deletes some samples of a series, or has the node flush.
fn change(node: &Node, random: &mut Random, today_ms: i64) {
    let client = &mut node.client();
    let n = random.below(SERIES);
    let from_ms = today_ms - DAYS * DAY_MS + random.below(DAYS * 24 - 30) * HOUR_MS;
    let to_ms = from_ms + random.of(&[0, 3, 30]) * HOUR_MS;

    match random.below(8) {
        0..3 => write(client, random, n, (from_ms, to_ms)),
        3 | 4 => write(client, random, n, (from_ms + STEP_MS, to_ms + STEP_MS)),
        5 | 6 => {
            let [start, end] = [from_ms, to_ms].map(|ms| (ms / 1000).to_string());
            let selector = format!("x_total{{n='{n}'}}");
            let form = [("match[]", &*selector), ("start", &start), ("end", &end)];
            client.post_form("/api/v1/admin/tsdb/delete_series", &form).expect(204);
        }
        _ => drop(write_until_flushed(node, &[0], 2.0)),
    }
}

#[test]
#[ignore = "system"]
fn results_are_those_of_all_samples_under_late_writes_and_deletions() {
    let mut random = Random::new("results_are_those_of_all_samples");
    for dialect in ["prometheus", "m3"] {
        let args = [&["--io.workers", "2", "--query.dialect", dialect][..], &FLUSH].concat();
        let node = start_with(CONFIG, &args);
        let client = &mut node.client();
        let today_ms = write_history(client, &mut random);
        write_until_flushed(&node, &[0], 4.0);

        for _ in 0..16 {
            change(&node, &mut random, today_ms);
            (0..8).for_each(|_| compare(client, &mut random, today_ms));
        }
    }
}

#[test]
#[ignore = "long"]
fn results_are_those_of_all_samples_on_replicas_that_differ() {
    let mut random = Random::new("results_are_those_of_all_samples_on_replicas");
    let Some((etcd, specs)) = prepare() else { return };
    for (spec, period) in specs.iter().zip(["96h", "48h", "0s"]) {
        spec.configure(&format!(
            "blocks: {{periodMax: {period}}}\ncommitlog: {{flushBytes: 64KiB}}"
        ));
    }
    let retention = json!({ "retentionPeriodDuration": "1000h", "blockSizeDuration": "24h" });
    let mut three = TestCluster::start_with_retention(etcd, specs, 8, &retention);
    let today_ms = write_history(&mut three.client(0), &mut random);
    write_until_flushed(three.node(0), &[0], 4.0);

    for behind in [0, 1, 2] {
        let other = (behind + 1) % 3;
        three.kill(behind);
        (0..4).for_each(|_| change(three.node(other), &mut random, today_ms));

        // The first queries run while the restarted node fetches the changes that it has missed.
        three.revive(behind);
        (0..8).for_each(|_| compare(&mut three.client(other), &mut random, today_ms));
        three.wait_until_ready(behind);
        three.wait_until_linked_at(&[0, 1, 2]);
        (0..8).for_each(|_| compare(&mut three.client(behind), &mut random, today_ms));
    }
}

/// The result of `increase` over 30 days, and the bytes that it has read from disk.
fn traced_increase(node: &Node, at_ms: i64) -> (String, u64) {
    let path = format!("/api/v1/query?query=sum(increase(slo_total[30d]))&time={}", at_ms / 1000);
    let response = node.client().get(&format!("{path}&trace=1")).expect(200).json();
    let trace = response["trace"].to_string();
    let (before, _) = trace.split_once(" bytes from disk").unwrap();
    let bytes = before.rsplit(' ').next().unwrap().parse().unwrap();
    (response["data"]["result"][0]["value"][1].to_string(), bytes)
}

#[test]
#[ignore = "system"]
fn a_long_window_reads_only_its_edges_again() {
    let node = start_with("", &[&["--io.workers", "1"][..], &FLUSH].concat());
    let at_ms = now_ms() / DAY_MS * DAY_MS - DAY_MS / 2;
    let times = (at_ms - 31 * DAY_MS..at_ms).step_by(10 * MINUTE_MS as usize);
    let samples = Vec::from_iter(times.map(|ms| (ms, (ms as f64).sqrt())));
    node.client().remote_write(&numbered_body("slo_total", 5, &samples)).expect(200);
    write_until_flushed(&node, &[0], 3.0);

    // Retries, because after a compaction the next query has to compute again the per-day
    // aggregates that let later queries skip the samples of whole days.
    let (first, all_bytes) = traced_increase(&node, at_ms);
    wait_until("the query reads little", || {
        let (again, bytes) = traced_increase(&node, at_ms);
        assert_eq!(again, first);
        bytes < all_bytes / 2
    });
}
