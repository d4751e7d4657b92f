//! A standalone node, three nodes and a tier store what a real M3 stored for the same rules and
//! samples (`m3_testing::outside`).
//!
//! The recording takes minutes. So it is played once as it is, with samples that are all late, and
//! once ten times as fast, with samples that are on time.

use super::rig::{Rig, Shape, concurrently};
use crate::harness::{Client, MINUTE_MS, PATIENCE, encode_form, now_ms, wait_until, write_body};
use crate::resolutions::add_namespace_of;
use m3_testing::outside::shared_text;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

type Labels = BTreeMap<String, String>;
/// Values by the second of the recording.
type Samples = Vec<(i64, f64)>;
type Series = BTreeMap<Labels, Samples>;

/// The aggregated namespaces: name in the recording, resolution in seconds, retention in hours, and
/// whether it holds all series.
const NAMESPACES: [(&str, i64, i64, bool); 2] =
    [("10s:6h", 10, 6, false), ("1m:24h", 60, 24, true)];

struct Recording {
    rules: Json,
    sent: Series,
    stored: Vec<Json>,
}

fn labels(labels: &Json) -> Labels {
    serde_json::from_value(labels.clone()).unwrap()
}

fn number(value: &Json) -> f64 {
    value.as_f64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap())
}

fn series(line: &Json) -> (Labels, Samples) {
    let sample = |sample: &Json| (sample[0].as_i64().unwrap(), number(&sample[1]));
    (labels(&line["labels"]), line["samples"].as_array().unwrap().iter().map(sample).collect())
}

impl Recording {
    fn read() -> Option<Self> {
        let lines = |name: &str| -> Option<Vec<Json>> {
            let text = shared_text(&format!("rules-answers/{name}.jsonl"))?;
            Some(text.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
        };
        let file: Json = serde_saphyr::from_str(&shared_text("rules-answers/rules.yml")?).unwrap();
        let sent = lines("sent")?.iter().map(series).collect();
        Some(Self { rules: file["coordinator"].clone(), sent, stored: lines("stored")? })
    }

    /// What M3 stored in a namespace, except where m3ring differs on purpose.
    fn expected(&self, namespace: &str, speed: i64) -> Series {
        let mut expected = Series::new();
        let stored = self.stored.iter().filter(|line| line["namespace"] == namespace);

        for (labels, mut samples) in stored.map(series) {
            match (namespace, &*labels["__name__"]) {
                // The last window was still open when M3 was queried.
                ("1m:24h", "queue_size_by_zone") => {
                    samples.push((180, if labels["zone"] == "a" { 7.0 } else { 12.0 }));
                }
                (_, "http_requests_by_status_code") => {
                    samples.iter_mut().for_each(|(_, rate)| *rate *= speed as f64);
                }
                // M3 writes three aggregations into one series; ours has a series for each.
                ("10s:6h", "multi_gauge") => {
                    expected.extend(self.aggregations(&labels));
                    continue;
                }
                _ => {}
            }
            expected.insert(labels, samples);
        }

        assert!(!expected.is_empty(), "the recording has no namespace {namespace}");
        expected
    }

    fn aggregations(&self, labels: &Labels) -> [(Labels, Samples); 3] {
        ["max", "min", "mean"].map(|aggregation| {
            let windows = self.sent[labels].chunk_by(|a, b| a.0 / 10 == b.0 / 10).map(|window| {
                let values = window.iter().map(|(_, value)| *value);
                let value = match aggregation {
                    "max" => values.fold(f64::MIN, f64::max),
                    "min" => values.fold(f64::MAX, f64::min),
                    _ => values.sum::<f64>() / window.len() as f64,
                };
                (window[0].0 / 10 * 10 + 10, value)
            });

            let mut labels = labels.clone();
            labels.insert("agg".to_owned(), aggregation.to_owned());
            (labels, windows.collect())
        })
    }

    fn play(&self, shape: Shape, speed: i64) {
        let mut config = format!("coordinator: {}", self.rules);
        for (recorded, seconds) in [("10s", 10), ("1m", 60)] {
            config =
                config.replace(&format!("\"{recorded}\""), &format!("\"{}s\"", seconds / speed));
        }
        let Some(rig) = Rig::start_with("tier_recorded", shape, &config) else { return };
        let client = &mut rig.client();
        create_namespaces(&rig, speed);

        let minute_ms = MINUTE_MS / speed;
        let second_ms = 1000 / speed;
        // All windows have closed, or none has.
        let ago_ms = if speed == 1 { 5 * MINUTE_MS } else { 4000 };
        let begin_ms = (now_ms() - ago_ms) / minute_ms * minute_ms;
        for (labels, samples) in &self.sent {
            let labels: Vec<_> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
            let at = |(second, value): &(i64, f64)| (begin_ms + second * second_ms, *value);
            let body = write_body(&[(&labels, &samples.iter().map(at).collect::<Vec<_>>())]);
            wait_until("the write is accepted", || client.remote_write(&body).status < 300);
        }

        let policies = NAMESPACES.map(|(name, seconds, hours, _)| {
            (name, Some(format!("{}s:{hours}h", seconds / speed)))
        });
        let mut values = 0;
        for (namespace, policy) in policies.into_iter().chain([("unaggregated", None)]) {
            let expected = self.expected(namespace, speed);
            wait_for(namespace, &expected, || read(client, policy.as_deref(), begin_ms, second_ms));
            values += expected.values().map(Vec::len).sum::<usize>();
        }
        println!("{shape:?} at {speed} times the speed: {values} values are as in M3");
    }
}

fn create_namespaces(rig: &Rig, speed: i64) {
    let client = &mut rig.client();
    for (_, seconds, hours, holds_all) in NAMESPACES {
        let name = format!("every_{seconds}");
        let resolution = format!("{}s", seconds / speed);
        add_namespace_of(client, &name, (hours, "1h"), Some((&resolution, holds_all)));
        let ready = json!({ "name": name }).to_string();
        client.post_change("/api/v1/services/m3db/namespace/ready", &ready);
    }

    let series = json!({ "labels": { "__name__": "edge_conns", "app": "nginx" } }).to_string();
    for at in rig.shape.coordinators() {
        wait_until("the node has the rules and both namespaces", || {
            let explained =
                rig.cluster.client(at).post_json("/api/v1/rules/explain", &series).json();
            explained["data"]["outputs"].as_array().is_some_and(|outputs| outputs.len() == 2)
        });
    }
}

/// All series of the namespace with this policy, or of the unaggregated one.
fn read(client: &mut Client, policy: Option<&str>, begin_ms: i64, second_ms: i64) -> Series {
    let path = format!("/api/v1/query?{}", encode_form(&[("query", r#"{__name__=~".+"}[1h]"#)]));
    let headers = match policy {
        Some(policy) => vec![("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)],
        None => vec![("M3-Metrics-Type", "unaggregated")],
    };
    let response = client.send("GET", &path, &headers, b"").json();
    let sample = |sample: &Json| {
        let ms = (number(&sample[0]) * 1e3).round() as i64 - begin_ms;
        assert_eq!(ms % second_ms, 0, "{sample}");
        (ms / second_ms, number(&sample[1]))
    };

    let series = |one: &Json| {
        (labels(&one["metric"]), one["values"].as_array().unwrap().iter().map(sample).collect())
    };
    response["data"]["result"].as_array().into_iter().flatten().map(series).collect()
}

/// The parts of a rollup may be added in any order.
fn is_close(a: &(i64, f64), b: &(i64, f64)) -> bool {
    a.0 == b.0 && (a.1 - b.1).abs() <= 1e-12 * b.1.abs()
}

fn wait_for(namespace: &str, expected: &Series, mut read: impl FnMut() -> Series) {
    let begun = Instant::now();
    loop {
        let found = read();
        let differs = |labels: &&Labels| match (found.get(*labels), expected.get(*labels)) {
            (Some(a), Some(b)) => {
                a.len() != b.len() || !a.iter().zip(b).all(|(a, b)| is_close(a, b))
            }
            _ => true,
        };

        let all: BTreeSet<_> = found.keys().chain(expected.keys()).collect();
        let Some(labels) = all.into_iter().find(differs) else { return };
        let found = found.get(labels);
        let expected = expected.get(labels);
        assert!(begun.elapsed() < PATIENCE, "{namespace} {labels:?}\n{found:?}\nM3: {expected:?}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[test]
#[ignore = "long"]
fn late_samples_give_the_same_windows_as_in_m3() {
    let Some(recording) = Recording::read() else { return };
    concurrently(&Shape::EACH_KIND, |shape| recording.play(shape, 1));
}

#[test]
#[ignore = "long"]
fn samples_on_time_give_the_same_windows_as_in_m3() {
    let Some(recording) = Recording::read() else { return };
    concurrently(&Shape::EACH_KIND, |shape| recording.play(shape, 10));
}
