//! Native histograms from the sender to storage and back: what remote write brings, remote read
//! returns, wherever the samples are meanwhile.

use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{Client, Node, now_ms};
use crate::ledger::read_within;
use m3_formats::histogram;
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::{Histogram, MatchOp, Matcher, ResetHint, STALE_NAN_BITS};
use serde_json::json;
use std::collections::BTreeMap;

const SERIES: usize = 12;

/// The histogram that series number `of` has in a round: exponential, with floats, or custom.
fn taken(of: usize, round: i32) -> Histogram {
    let count = f64::from(round + 1);
    let sum = count * 0.7;

    match of % 3 {
        0 => Histogram {
            schema: 3,
            zero_threshold: 1e-128,
            zero_count: 2.0,
            count: 2.0 + 21.0 * count,
            sum,
            positive: (0..20).map(|index| (index * 2, count)).collect(),
            negative: vec![(-4, count)],
            ..Histogram::default()
        },
        1 => Histogram {
            reset_hint: ResetHint::Gauge,
            count: count * 1.5,
            sum,
            positive: vec![(7, count * 1.5)],
            ..Histogram::default()
        },
        _ => Histogram {
            schema: SCHEMA_CUSTOM,
            count,
            sum,
            positive: vec![(2, count)],
            bounds: vec![0.1, 0.5],
            ..Histogram::default()
        },
    }
}

/// A histogram, or the bits of a float.
pub type Sample = Result<Histogram, u64>;

/// The samples that were acknowledged, by series.
pub type Sent = Vec<BTreeMap<i64, Sample>>;

fn write(client: &mut Client, sent: &mut Sent, of: usize, ms: i64, sample: Sample) {
    let number = of.to_string();
    let labels = [("__name__", "latency"), ("n", number.as_str())];
    let mut writer = WriteRequestWriter::default();
    match &sample {
        Ok(histogram) => writer.push_histograms(&labels, &[(ms, histogram.clone())]),
        Err(bits) => writer.push(&labels, &[(ms, f64::from_bits(*bits))]),
    };
    client.remote_write(&writer.body()).expect(200);
    sent[of].insert(ms, sample);
}

/// A round of all series in one request of version 2.
fn write_round(client: &mut Client, sent: &mut Sent, round: i32, ms: i64) {
    let mut writer = Request2Writer::default();
    for (of, samples) in sent.iter_mut().enumerate() {
        let mut message = Vec::new();
        histogram::encode(ms, &taken(of, round), &mut message);
        let labels = [("__name__", "latency"), ("n", &of.to_string())];
        writer.push_with(&labels, &[], &[(3, &message)]);
        samples.insert(ms, Ok(taken(of, round)));
    }

    writer.push(&[("__name__", "beside")], &[(ms, 1.0)]);
    let response = client.remote_write2(&writer.body()).expect(204);
    let written = |what| response.header(&format!("x-prometheus-remote-write-{what}-written"));
    assert_eq!((written("samples"), written("histograms")), (Some("1"), Some("12")));
}

fn check(client: &mut Client, sent: &Sent, what: &str) {
    let matchers = vec![Matcher::new(MatchOp::Equal, "__name__", "latency")];
    let read = read_within(client, vec![matchers], (0, now_ms() + 3_600_000)).remove(0);
    let mut found: Sent = vec![BTreeMap::new(); SERIES];
    for series in read {
        let number = series.labels.get("n").unwrap().parse::<usize>().unwrap();
        let floats = series.points.iter().map(|(ms, value)| (*ms, Err(value.to_bits())));
        found[number].extend(floats);
        found[number].extend(series.histograms.into_iter().map(|(ms, found)| (ms, Ok(found))));
    }

    for (of, (found, sent)) in found.iter().zip(sent).enumerate() {
        assert!(found == sent, "{what}: series {of} has\n{found:?}\ninstead of\n{sent:?}");
    }
}

#[test]
fn histograms_are_kept_like_floats() {
    let mut node = Node::start(&flushing("0,1"));
    let mut sent: Sent = vec![BTreeMap::new(); SERIES];
    let begin = now_ms() - 1_800_000;
    let at = |round: i32| begin + i64::from(round) * 15_000;
    for round in 0..30 {
        write_round(&mut node.client(), &mut sent, round, at(round));
    }

    check(&mut node.client(), &sent, "in memory");
    node.restart(&flushing("0"));
    check(&mut node.client(), &sent, "after kill -9, with fewer cores");
    write_until_flushed(&node, &[0], 2.0);
    check(&mut node.client(), &sent, "in files");

    // Late ones, and others in the place of what is in files.
    let mut client = node.client();
    write(&mut client, &mut sent, 0, at(3), Ok(taken(0, 77)));
    write(&mut client, &mut sent, 0, at(4), Err(5.0_f64.to_bits()));
    write(&mut client, &mut sent, 1, at(5) + 1, Ok(taken(1, 78)));
    write(&mut client, &mut sent, 2, at(40), Err(STALE_NAN_BITS));
    write(&mut client, &mut sent, 2, at(6), Err(6.0_f64.to_bits()));
    write(&mut client, &mut sent, 2, at(6), Ok(taken(2, 79)));
    check(&mut client, &sent, "written over");
    node.restart(&flushing("0,1"));
    check(&mut node.client(), &sent, "written over, after kill -9");
    write_until_flushed(&node, &[0], 2.0);
    check(&mut node.client(), &sent, "in several files");

    let from = at(10);
    let to = at(20);
    let path = format!(
        "/api/v1/admin/tsdb/delete_series?match[]=latency{{n=~%220|1%22}}&start={}&end={}",
        from as f64 / 1e3,
        to as f64 / 1e3
    );
    node.client().send("POST", &path, &[], b"").expect(204);

    for samples in &mut sent[..2] {
        samples.retain(|ms, _| !(from..=to).contains(ms));
    }

    check(&mut node.client(), &sent, "deleted");
    node.restart(&flushing("0"));
    check(&mut node.client(), &sent, "deleted, after kill -9");
}

/// The ways to send samples of both kinds in one request.
const PROTOCOLS: [&str; 3] = ["remote write 1", "remote write 2", "import"];

/// Sends one request in which each series has three samples at `ms`. The bits of the series' number
/// say which of them are histograms.
fn write_conflicts(client: &mut Client, sent: &mut Sent, protocol: &str, ms: i64) {
    let mut version1 = WriteRequestWriter::default();
    let mut version2 = Request2Writer::default();
    let mut lines = String::new();

    for (at, of) in (0..3).flat_map(|at| (0..8).map(move |of| (at, of))) {
        let number = of.to_string();
        let labels = [("__name__", "latency"), ("n", number.as_str())];
        let mut line =
            json!({ "metric": { "__name__": "latency", "n": number }, "timestamps": [ms] });

        // Replicas rank the bits of a negative float above a histogram, and those of others below.
        let float = f64::from(if of % 3 == 0 { -1 - at } else { 9 - at });

        let sample = if of >> at & 1 == 1 {
            let sum = f64::from(9 - at);
            let one =
                Histogram { count: 1.0, sum, positive: vec![(0, 1.0)], ..Histogram::default() };
            let mut message = Vec::new();
            histogram::encode(ms, &one, &mut message);
            version1.push_histograms(&labels, &[(ms, one.clone())]);
            version2.push_with(&labels, &[], &[(3, &message)]);
            line["histograms"] = json!([{ "count": 1, "sum": sum, "positive": [[0, 1]] }]);
            Ok(one)
        } else {
            version1.push(&labels, &[(ms, float)]);
            version2.push(&labels, &[(ms, float)]);
            line["values"] = json!([float]);
            Err(float.to_bits())
        };

        lines.push_str(&format!("{line}\n"));
        sent[of].insert(ms, sample);
    }

    match protocol {
        "remote write 1" => client.remote_write(&version1.body()).expect(200),
        "remote write 2" => client.remote_write2(&version2.body()).expect(204),
        _ => client.send("POST", "/api/v1/import", &[], lines.as_bytes()).expect(204),
    };
}

/// Checks that the last sample wins, within a request and across requests, on time and late.
/// Returns what must be stored.
pub fn check_conflicts(client: &mut Client) -> Sent {
    let mut sent: Sent = vec![BTreeMap::new(); SERIES];
    // Ahead of the clock a sample is punctual however slow the machine is.
    for first_ms in [now_ms() + 60_000, now_ms() - 300_000] {
        for (ms, protocol) in (first_ms..).zip(PROTOCOLS) {
            write_conflicts(client, &mut sent, protocol, ms);
            check(client, &sent, protocol);
        }
        for float in [2.0, -2.0] {
            for sample in [Ok(taken(0, 1)), Err(f64::to_bits(float))].iter().cycle().take(3) {
                write(client, &mut sent, 8, first_ms, sample.clone());
                check(client, &sent, "across requests");
            }
        }
    }

    sent
}

#[test]
fn the_last_write_wins_between_a_histogram_and_a_float() {
    let mut node = Node::start(&flushing("0,1"));
    let sent = check_conflicts(&mut node.client());
    node.restart(&flushing("0"));
    check(&mut node.client(), &sent, "after a replay");
    write_until_flushed(&node, &[0], 2.0);
    check(&mut node.client(), &sent, "in files");
}

/// The first floats of a series are stored only after it has been matched against the rules.
#[test]
fn a_histogram_overwrites_a_float_of_a_series_that_is_new_to_the_rules() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let aggregated = json!({ "name": "agg", "retentionTime": "48h", "resolution": "1m" });
    let database = json!({ "type": "local", "namespaceName": "raw", "retentionTime": "48h",
        "aggregatedNamespace": aggregated });
    client.post_json("/api/v1/database/create", &database.to_string()).expect(200);

    let mut sent: Sent = vec![BTreeMap::new(); SERIES];
    write_conflicts(&mut client, &mut sent, PROTOCOLS[0], now_ms());

    let last = |of: usize| format!("latency{{n=\"{of}\"}}");
    for (of, samples) in sent.iter().enumerate().take(8) {
        let (ms, sample) = samples.first_key_value().unwrap();
        let found = client.instant(&last(of), *ms);
        let is_histogram = found["data"]["result"][0]["histogram"].is_array();
        assert_eq!(is_histogram, sample.is_ok(), "{found}");
    }
}

#[test]
fn histograms_are_queried() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let mut sent = vec![BTreeMap::new(); SERIES];
    let begin = now_ms() - 600_000;
    for round in 0..10 {
        write_round(&mut client, &mut sent, round, begin + i64::from(round) * 15_000);
    }

    let end = (begin + 9 * 15_000) as f64 / 1e3;
    let mut first_series = |query: &str| {
        let response = client.query(query, end).expect(200).json();
        response["data"]["result"][0].clone()
    };
    let count = first_series("sum(histogram_count(latency{n=~\"0|3|6|9\"}))");
    assert_eq!(count["value"][1], "848");
    assert_eq!(first_series("latency{n=\"2\"}")["histogram"][1]["count"], "10");
    assert_eq!(first_series("histogram_count(increase(latency{n=\"0\"}[1m]))")["value"][1], "84");

    let middle = first_series("histogram_quantile(0.5, rate(latency{n=\"0\"}[2m]))");
    assert!(middle["value"][1].as_str().unwrap().parse::<f64>().unwrap() > 1.0, "{middle}");
    let range = first_series("latency{n=\"0\"}[1m]");
    assert_eq!(range["histograms"].as_array().unwrap().len(), 4, "{range}");
}

#[test]
fn a_histogram_that_is_none_is_named() {
    let node = Node::start(&["--cores", "0"]);
    let mut message = Vec::new();
    histogram::encode(now_ms(), &taken(0, 1), &mut message);

    // Its count once more, by which it has nine observations.
    message.extend([1 << 3, 9]);
    let mut writer = Request2Writer::default();
    writer.push_with(&[("a", "b")], &[], &[(3, &message)]);

    let response = node.client().remote_write2(&writer.body()).expect(400);
    let text = response.text();
    assert!(text.contains("44 observations found in buckets"), "{text}");
    assert!(text.contains("{a=\\\"b\\\"}"), "{text}");
}
