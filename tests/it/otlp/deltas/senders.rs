//! Generated events, which senders export both as deltas and as cumulative values.

use super::{annotations, counter, past_hour_ms, point, resource, send_with};
use crate::harness::{Client, HOUR_MS, MINUTE_MS};
use crate::limits::start_with;
use m3_query::promql::ValueType;
use m3_query::promql::functions::{FUNCTIONS, Function};
use m3_testing::Random;
use serde_json::Value;
use std::collections::BTreeMap;

/// The functions that must give the result of a cumulative counter, without a warning.
const EQUAL_FUNCTIONS: [&str; 7] =
    ["rate", "irate", "delta", "idelta", "deriv", "changes", "resets"];
/// Graphs cover the middle of the hour, where the cumulative counters neither begin nor end.
const GRAPH_MS: (i64, i64) = (20 * MINUTE_MS, 50 * MINUTE_MS);
/// A service gets an event at this time if it has had none since the graphs began. Otherwise it
/// would look stopped, and have no series of deltas to compare.
const EVENT_DUE_MS: i64 = 35 * MINUTE_MS;

/// How the replicas of a service export. Their resources are equal.
#[derive(Clone, Copy, Debug)]
struct Service {
    interval_ms: i64,
    /// Whether the timestamps are multiples of the interval, as Micrometer's are.
    is_aligned: bool,
    replicas: i64,
    /// The percentage of intervals that have events. With `None`, every interval has one event per
    /// second.
    busy_percent: Option<u64>,
    /// Whether each replica is replaced once.
    restarts: bool,
}

impl Service {
    /// Generates an hour of events, and exports their counts by OTLP as the counters `NAME_delta`
    /// and `NAME_cumulative`. The exports are sent in random order, and some twice. Returns the
    /// number of events.
    fn send(&self, client: &mut Client, name: &str, begin_ms: i64, random: &mut Random) -> i64 {
        let mut requests = Vec::new();
        let mut events = 0;
        let mut has_event_in_graph = false;

        for replica in 0..self.replicas {
            // Exports are either exactly on the edges of query ranges, or so far from them that
            // jitter cannot move a point across an edge.
            let phase_ms = 5000 * random.below(self.interval_ms / 5000) + 1000 + 900 * replica;
            let mut start_ms = begin_ms + if self.is_aligned { 0 } else { phase_ms };
            let first_ms = start_ms;
            // The cumulative counter starts at 1000, because Prometheus extrapolates less for a
            // counter that is close to zero.
            let mut process = (start_ms, 1000);

            for number in 1..=HOUR_MS / self.interval_ms {
                let jitter_ms = if self.is_aligned { 0 } else { random.below(20_i64) };
                let time_ms = first_ms + number * self.interval_ms + jitter_ms;
                let count = match self.busy_percent {
                    None => self.interval_ms / 1000,
                    Some(percent) if random.below(100) < percent => 1 + random.below(3_i64),
                    Some(_) if !has_event_in_graph && time_ms >= begin_ms + EVENT_DUE_MS => 1,
                    Some(_) => 0,
                };
                if self.restarts && random.below(40) == 0 {
                    process = (start_ms, 0);
                }
                process.1 += count;
                events += count;
                has_event_in_graph |= count > 0 && time_ms >= begin_ms + GRAPH_MS.0;

                let instance = format!("{replica}-{}", process.0);
                let total = [point((process.0, time_ms), process.1)];
                let total = counter(&format!("{name}_cumulative"), false, &total);
                requests.push(resource(&[("service.instance.id", &instance)], &[total]));
                if count > 0 {
                    let delta = [point((start_ms, time_ms), count)];
                    let delta = counter(&format!("{name}_delta"), true, &delta);
                    let work = counter("work", true, &[point((start_ms, time_ms), 1 + replica)]);
                    let retries = usize::from(random.below(10) == 0);
                    requests.extend(vec![resource(&[], &[delta, work]); 1 + retries]);
                }
                start_ms = time_ms;
            }
        }

        // A request never has the same export twice, because the node would count that as two
        // instances of the service instead of as a retry.
        while !requests.is_empty() {
            let mut batch: Vec<Value> = Vec::new();
            while batch.len() < 50 && !requests.is_empty() {
                let at = random.below(requests.len());
                if batch.contains(&requests[at]) {
                    break;
                }
                batch.push(requests.swap_remove(at));
            }
            send_with(client, &[], &batch);
        }
        events
    }
}

/// The values of a graph by their times, with its annotations and whether any is a warning.
struct Graph {
    values: BTreeMap<i64, f64>,
    annotations: String,
    has_warning: bool,
}

fn graph(client: &mut Client, query: &str, (start_ms, end_ms): (i64, i64), step_s: i64) -> Graph {
    let [start, end, step] = [start_ms / 1000, end_ms / 1000, step_s].map(|s| s.to_string());
    let form = [("query", query), ("start", &start), ("end", &end), ("step", &step)];
    let response = client.post_form("/api/v1/query_range", &form).expect(200).json();

    let points = response["data"]["result"][0]["values"].as_array().into_iter().flatten();
    let parse = |point: &Value| {
        (point[0].as_i64().unwrap(), point[1].as_str().unwrap().parse::<f64>().unwrap())
    };
    Graph {
        values: points.map(parse).collect(),
        annotations: annotations(&response),
        has_warning: response.get("warnings").is_some(),
    }
}

/// Whether the query result `delta` has each value of `cumulative` at the same time, within the 1%
/// that jitter in the timestamps can cause.
fn has_values_of(delta: &Graph, cumulative: &Graph) -> bool {
    cumulative.values.iter().all(|(time, wanted)| {
        let is_close = |got: &f64| {
            (got - wanted).abs() <= wanted.abs() / 100.0 + 1e-9 || got.is_nan() && wanted.is_nan()
        };
        delta.values.get(time).is_some_and(is_close)
    })
}

/// PromQL queries that call `function` on the placeholder selector `X`. A function that takes a
/// range gets two queries: one with a range selector, and one with a subquery.
fn calls_of(function: &Function) -> Vec<String> {
    let call = |range: &str| {
        let args = function.args.iter().enumerate().map(|(at, kind)| match kind {
            ValueType::InstantVector if function.name == "info" && at > 0 => "{a=\"\"}".to_owned(),
            ValueType::InstantVector => "X".to_owned(),
            ValueType::RangeVector => format!("X[{range}]"),
            ValueType::Scalar => "0.5".to_owned(),
            ValueType::String => "\"a\"".to_owned(),
        });
        let call = format!("{}({})", function.name, Vec::from_iter(args).join(", "));
        if function.returns == ValueType::Scalar { call } else { format!("sum({call})") }
    };
    let mut calls = vec![call("5m"), call("5m:1m")];
    calls.dedup();
    calls
}

#[test]
fn every_function_gives_the_graph_of_a_cumulative_counter_or_says_why_not() {
    let mut random = Random::new("every_function_gives_the_graph");
    let begin_ms = past_hour_ms();
    let range_ms = (begin_ms + GRAPH_MS.0, begin_ms + GRAPH_MS.1);
    let others = ["sum(X)", "max(X * 2)", "sum(X - X offset 5m)", "topk(1, X)", "count(X)"];

    for dialect in ["prometheus", "m3"] {
        let config = format!("coordinator: {{query: {{dialect: {dialect}}}}}");
        let node = start_with(&config, &["--cores", "0,1"]);
        let mut client = node.client();

        for (number, busy_percent) in [100, 60, 8].into_iter().enumerate() {
            let is_aligned = random.below(2) == 0;
            let service = Service {
                interval_ms: random.of(&[10_000, 60_000]),
                is_aligned,
                replicas: if is_aligned { 3 } else { 1 },
                busy_percent: Some(busy_percent),
                restarts: false,
            };
            let name = format!("service{number}");
            service.send(&mut client, &name, begin_ms, &mut random);

            let calls = FUNCTIONS.iter().flat_map(calls_of).chain(others.map(str::to_owned));
            for call in calls.filter(|call| call.contains('X')) {
                let [delta, cumulative] = ["delta", "cumulative"].map(|kind| {
                    let query = call.replace('X', &format!("{name}_{kind}_total"));
                    graph(&mut client, &query, range_ms, 60)
                });
                // A delta series does not exist before its first event, so earlier steps are not
                // compared.
                let first_s = delta.values.keys().next().copied().unwrap_or(i64::MIN);
                let known = cumulative.values.into_iter().filter(|(time_s, _)| *time_s >= first_s);
                let cumulative = Graph { values: known.collect(), ..cumulative };

                let is_equal = has_values_of(&delta, &cumulative);
                let context = format!(
                    "{call} of {service:?} in {dialect}: {:?} against {:?}, {}",
                    delta.values, cumulative.values, delta.annotations
                );
                // With deltas all instances of the service share one series, so functions that
                // count series or their changes give other results.
                let counts_series = ["count(", "sum(changes(", "sum(present_over_time(X[5m])"];
                if service.replicas > 1 && counts_series.iter().any(|of| call.starts_with(of)) {
                    continue;
                }

                let is_growth = |name: &&str| call == format!("sum({name}(X[5m]))");
                if EQUAL_FUNCTIONS.iter().any(is_growth) {
                    assert!(is_equal && !delta.has_warning, "{context}");
                    assert!(busy_percent < 100 || delta.annotations.is_empty(), "{context}");
                } else if call != "sum(increase(X[5m]))" {
                    assert!(is_equal || delta.annotations.contains("delta metric"), "{context}");
                }
            }
        }
    }
}

#[test]
fn totals_are_exact_and_a_steady_rate_is_right_in_any_window() {
    let mut random = Random::new("totals_are_exact");
    let begin_ms = past_hour_ms();
    let node = start_with("", &["--cores", "0,1"]);
    let mut client = node.client();

    for number in 0..12 {
        let service = Service {
            interval_ms: random.of(&[10_000, 60_000, 60_000]),
            is_aligned: random.below(3) == 0,
            replicas: 1 + random.below(4_i64),
            busy_percent: random.of(&[None, None, Some(10), Some(90)]),
            restarts: true,
        };
        let name = format!("service{number}");
        let events = service.send(&mut client, &name, begin_ms, &mut random);

        for range_s in [60, 75, 300, 7200] {
            let query = format!("increase({name}_delta_total[{range_s}s])");
            let tiles = graph(&mut client, &query, (begin_ms, begin_ms + 3 * HOUR_MS), range_s);
            assert_eq!(tiles.values.values().sum::<f64>(), events as f64, "{query} {service:?}");
            assert!(!tiles.has_warning, "{query} {service:?}: {}", tiles.annotations);
        }

        for range_s in [75, 90, 135, 300].into_iter().filter(|_| service.busy_percent.is_none()) {
            let query = format!("sum(rate({name}_delta_total[{range_s}s]))");
            let range_ms = (begin_ms + GRAPH_MS.0, begin_ms + GRAPH_MS.1);
            let rates = graph(&mut client, &query, range_ms, 1);
            assert_eq!((rates.values.len(), rates.annotations.as_str()), (1801, ""), "{query}");

            for (time_s, rate) in rates.values {
                let error = (rate / service.replicas as f64 - 1.0).abs();
                assert!(error <= 0.02, "{query} of {service:?} is {rate} at {time_s}");
            }
        }
    }
}
