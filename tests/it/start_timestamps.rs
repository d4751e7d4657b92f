//! Start timestamps of counters, from the sender to the query result.

use crate::blocks::{FLUSH, flushing, write_until_flushed};
use crate::harness::{Client, MINUTE_MS, Node, now_ms};
use crate::limits::start_with;
use m3_formats::remote_write2::Request2Writer;
use serde_json::json;

const CONFIG: &str = "coordinator: { query: { prometheus: { startTimestamps: true } } }\n";
/// Samples of a process until the next one begins.
const PER_PROCESS: i64 = 4;

/// Sends the sample `round`, a minute after the one before, of twelve counters. Every process
/// counts further than the one before it did, so no value falls.
fn write(client: &mut Client, first_ms: i64, round: i64) {
    let start = |ms: i64| {
        first_ms + (ms - first_ms) / MINUTE_MS / PER_PROCESS * PER_PROCESS * MINUTE_MS - 1000
    };
    let ms = first_ms + round * MINUTE_MS;
    let mut writer = Request2Writer::default();
    for n in 0..12 {
        let n = n.to_string();
        let labels = [("__name__", "jobs_total"), ("n", n.as_str())];
        writer.push_started(&labels, &[(ms, (round + 1) as f64)], &[], start);
    }

    client.remote_write2(&writer.body()).expect(204);
}

/// The result of all counters, which must be the same.
fn common_value(client: &mut Client, query: &str, ms: i64) -> Option<f64> {
    let response = client.instant(query, ms);
    let series = response["data"]["result"].as_array().unwrap();
    assert!(series.is_empty() || series.len() == 12, "{response}");
    let values = series.iter().map(|one| one["value"][1].as_str().unwrap().parse().unwrap());
    let values: Vec<f64> = values.collect();
    assert!(values.windows(2).all(|pair| pair[0] == pair[1]), "{response}");
    values.first().copied()
}

fn check(client: &mut Client, first_ms: i64, rounds: i64) {
    let last = rounds - 1;
    let at_ms = first_ms + last * MINUTE_MS;
    let resets = common_value(client, "resets(jobs_total[2h])", at_ms);
    assert_eq!(resets, Some((last / PER_PROCESS) as f64), "{rounds} rounds");

    // Every process began with nothing: the last value of each was counted since.
    let ended = (1..=last / PER_PROCESS).map(|process| process * PER_PROCESS);
    let counted = (ended.sum::<i64>() + rounds) as f64;
    let increase = common_value(client, "increase(jobs_total[2h])", at_ms).unwrap();
    assert!((increase - counted).abs() < 1e-6, "{increase} of {counted} in {rounds} rounds");

    let began_ms = first_ms + last / PER_PROCESS * PER_PROCESS * MINUTE_MS - 1000;
    let start = common_value(client, "start_timestamp(jobs_total)", at_ms);
    assert_eq!(start, Some(began_ms as f64 / 1e3));
}

#[test]
fn a_counter_reset_is_detected_by_its_start_timestamp() {
    let mut node = start_with(CONFIG, &flushing("0,1"));
    let first_ms = now_ms() - 60 * MINUTE_MS;
    let mut rounds = 0;

    for cores in ["0,1", "0", "0,1"] {
        for _ in 0..7 {
            write(&mut node.client(), first_ms, rounds);
            rounds += 1;
            check(&mut node.client(), first_ms, rounds);
        }

        // From only the commit log, and then from block files and the commit log after them.
        if rounds > 7 {
            write_until_flushed(&node, &[0], 2.0);
            check(&mut node.client(), first_ms, rounds);
        }

        node.restart(&[&["-f", "m3ring.yml", "--cores", cores][..], &FLUSH].concat());
        check(&mut node.client(), first_ms, rounds);
    }
}

#[test]
fn without_the_option_starts_change_nothing() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let first_ms = now_ms() - 60 * MINUTE_MS;
    (0..9).for_each(|round| write(&mut client, first_ms, round));
    let at_ms = first_ms + 8 * MINUTE_MS;
    assert_eq!(common_value(&mut client, "resets(jobs_total[2h])", at_ms), Some(0.0));
    assert_eq!(common_value(&mut client, "start_timestamp(jobs_total)", at_ms), None);
}

#[test]
fn otlp_brings_starts() {
    let node = start_with(CONFIG, &[]);
    let mut client = node.client();
    let ms = now_ms();
    let point = json!({"asInt": "7", "timeUnixNano": format!("{ms}000000"),
        "startTimeUnixNano": format!("{}000000", ms - 5000)});
    let sum = json!({"aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [point]});
    let metrics = json!([{"name": "jobs", "sum": sum}]);
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    client.post_json("/api/v1/otlp/v1/metrics", &body.to_string()).expect(200);
    assert_eq!(client.number("start_timestamp(jobs_total)", ms), (ms - 5000) as f64 / 1e3);
}

#[test]
fn otlp_deltas_are_accumulated() {
    let mut node = start_with(CONFIG, &["--cores", "0,1"]);
    let first_ms = now_ms() - 20 * MINUTE_MS;
    let ns = |minute: i64| format!("{}000000", first_ms + minute * MINUTE_MS);

    let send = |node: &Node, minute: i64| {
        let times = json!({"startTimeUnixNano": ns(minute - 1), "timeUnixNano": ns(minute)});
        let point = |more: serde_json::Value| {
            let mut point = times.clone();
            point.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]})
        };

        let metrics = json!([
            {"name": "jobs", "sum": point(json!({"asInt": minute}))},
            {"name": "span", "histogram": point(json!(
                {"count": minute, "sum": minute, "bucketCounts": [minute, 0], "explicitBounds": [5]}))},
        ]);
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
        let response = node.client().post_json("/api/v1/otlp/v1/metrics", &body.to_string());
        assert_eq!(response.expect(200).json(), json!({}));
    };

    // Values rise and fall, come late, and twice.
    for minute in [1, 2, 5, 4, 4, 3] {
        send(&node, minute);
    }

    for _ in 0..2 {
        for query in ["jobs_total", "span_count", "span_bucket{le=\"5\"}"] {
            let query = format!("increase({query}[10m])");
            let value = node.client().number(&query, first_ms + 5 * MINUTE_MS);
            assert!((value - 15.0).abs() < 1e-9, "{query}: {value}");
        }
        node.restart(&["-f", "m3ring.yml", "--cores", "0"]);
    }
}
