//! Deltas give the results of cumulative counters, or the response says why they do not.

mod features;
mod senders;

use super::attributes;
use crate::harness::{Client, HOUR_MS, MINUTE_MS, Node, assert_contains, now_ms, parse_exposition};
use crate::sites::Site;
use serde_json::{Value, json};

/// A whole hour at least six hours ago, so that tests can write five hours of OTLP data points
/// after it.
fn past_hour_ms() -> i64 {
    now_ms() / HOUR_MS * HOUR_MS - 6 * HOUR_MS
}

fn point((start_ms, time_ms): (i64, i64), count: i64) -> Value {
    json!({
        "startTimeUnixNano": format!("{start_ms}000000"),
        "timeUnixNano": format!("{time_ms}000000"),
        "asInt": count,
    })
}

fn counter(name: &str, is_delta: bool, points: &[Value]) -> Value {
    let temporality = if is_delta { 1 } else { 2 };
    let sum =
        json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points});
    json!({"name": name, "sum": sum})
}

/// An OTLP counter with delta temporality, with one data point for each of `counts`, in consecutive
/// intervals from `begin_ms` on. An interval whose count is zero has no point.
fn deltas(name: &str, (begin_ms, interval_ms): (i64, i64), counts: &[i64]) -> Value {
    let starts_ms = (0..).map(|number| begin_ms + number * interval_ms);
    let each = starts_ms.zip(counts).filter(|(_, count)| **count > 0);
    let points = each.map(|(start_ms, count)| point((start_ms, start_ms + interval_ms), *count));
    counter(name, true, &Vec::from_iter(points))
}

/// The `ResourceMetrics` in an OTLP export from the service `shop`, with the further resource
/// attributes `more`.
fn resource(more: &[(&str, &str)], metrics: &[Value]) -> Value {
    let all = attributes(&[&[("service.name", "shop")], more].concat());
    json!({"resource": {"attributes": all}, "scopeMetrics": [{"metrics": metrics}]})
}

fn send_with(client: &mut Client, headers: &[(&str, &str)], resources: &[Value]) {
    let body = json!({"resourceMetrics": resources}).to_string();
    let headers = [&[("Content-Type", "application/json")], headers].concat();
    let response = client.send("POST", "/v1/metrics", &headers, body.as_bytes());
    assert_eq!(response.expect(200).json(), json!({}));
}

fn send(client: &mut Client, metrics: &[Value]) {
    send_with(client, &[], &[resource(&[], metrics)]);
}

/// The warnings and infos of a response.
fn annotations(response: &Value) -> String {
    let all = ["warnings", "infos"].iter().filter_map(|kind| response[kind].as_array()).flatten();
    Vec::from_iter(all.filter_map(Value::as_str)).join("\n")
}

#[test]
fn only_an_equal_export_is_a_retry() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let minute = (past_hour_ms(), MINUTE_MS);
    let gauge = |value| json!({"name": "heap", "gauge": {"dataPoints": [{"asInt": value}]}});

    // Each request is sent twice, so that the test covers both new series and series that the node
    // already has.
    for _ in 0..2 {
        for count in [30, 20, 10] {
            send(&mut client, &[deltas("counts", minute, &[count])]);
            send(&mut client, &[deltas("gauges", minute, &[20]), gauge(count)]);
        }

        let replica = resource(&[], &[deltas("batched", minute, &[20])]);
        send_with(&mut client, &[], &[replica.clone(), replica.clone(), replica]);

        let micrometer = [("User-Agent", "Micrometer-OTLP-Exporter-Java/1.15.0")];
        send_with(&mut client, &micrometer, &[resource(&[], &[deltas("equal", minute, &[30])])]);

        // The Collector's count connector uses the timestamps of the logs that it counts, which may
        // be whole seconds or finer.
        let second_ms = minute.0 + 1000;
        for (name, count, time_ms) in [("coarse", 30, second_ms), ("fine", 60, second_ms + 7)] {
            let logs = counter(name, true, &[point((second_ms, time_ms), count)]);
            let mut batch = resource(&[], &[logs]);
            batch["scopeMetrics"][0]["scope"] = json!({"name": "connector/countconnector"});
            send_with(&mut client, &[], &[batch]);
        }

        let mut statsd = resource(&[], &[deltas("statsd", minute, &[30])]);
        statsd["scopeMetrics"][0]["scope"] = json!({"name": "receiver/statsdreceiver"});
        send_with(&mut client, &[], &[statsd]);
    }

    for name in ["counts", "gauges", "batched", "equal", "coarse", "fine", "statsd"] {
        let query = format!("increase({name}_total[1m])");
        assert_eq!(client.number(&query, minute.0 + MINUTE_MS), 60.0, "{name}");
    }
}

#[test]
fn thousands_of_streams_that_relabeling_merges_lose_no_event() {
    const STREAMS: usize = 5000;
    let node = crate::relabel::start("[{action: labeldrop, regex: user}]", "", "0,1");
    let mut client = node.client();
    let interval_ms = (past_hour_ms(), past_hour_ms() + MINUTE_MS);

    let of_user = |user: usize, mut point: Value| {
        point["attributes"] = attributes(&[("user", &user.to_string())]);
        point
    };
    let mut size = point(interval_ms, 0);
    size.as_object_mut().unwrap().remove("asInt");
    size["count"] = json!(1);
    size["zeroCount"] = json!(1);
    let sizes = Vec::from_iter((0..STREAMS).map(|user| of_user(user, size.clone())));
    let sizes = json!({"aggregationTemporality": 1, "dataPoints": sizes});
    let orders = Vec::from_iter((0..STREAMS).map(|user| of_user(user, point(interval_ms, 1))));
    let metrics =
        [counter("orders", true, &orders), json!({"name": "sizes", "exponentialHistogram": sizes})];

    for host in ["a", "b", "a", "b"] {
        send_with(&mut client, &[], &[resource(&[("host.name", host)], &metrics)]);
    }
    for query in ["increase(orders_total[1m])", "histogram_count(increase(sizes[1m]))"] {
        assert_eq!(client.number(query, interval_ms.1), 2.0 * STREAMS as f64, "{query}");
    }
}

#[test]
fn a_silent_series_has_a_rate_of_zero_for_three_hours_also_after_a_restart() {
    let begin_ms = past_hour_ms();
    let last_ms = begin_ms + 10 * MINUTE_MS;
    let cores = ["--cores", "0,1", "--io.workers", "4"];
    let mut node = Node::start(&cores);
    send(&mut node.client(), &[deltas("orders", (begin_ms, MINUTE_MS), &[10; 10])]);

    for _ in 0..2 {
        let mut client = node.client();
        let stopped = "sum(rate(orders_total[5m])) == 0";
        assert_eq!(client.value(stopped, last_ms), Value::Null);

        for minutes in [6, 60, 180] {
            let response = client.instant(stopped, last_ms + minutes * MINUTE_MS);
            assert_eq!(response["data"]["result"][0]["value"][1], "0", "{minutes} minutes");
            assert_contains(&response["infos"].to_string(), &["without recent samples"]);
        }
        assert_eq!(client.value(stopped, last_ms + 185 * MINUTE_MS), Value::Null);

        node.terminate();
        node.restart(&cores);
    }
}

#[test]
fn a_point_that_is_on_its_way_does_not_lower_the_rate() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let now = now_ms();

    // The export that was due five seconds ago has not arrived.
    let begin_ms = now - 5000 - 11 * MINUTE_MS;
    send(&mut client, &[deltas("late", (begin_ms, MINUTE_MS), &[60; 10])]);
    assert_eq!(client.number("rate(late_total[5m])", now), 1.0);
    assert_eq!(client.value("increase(late_total[1m]) == 0", now), Value::Null);

    // Two instances of a service export at whole minutes, and only one of them has sent the last
    // minute yet.
    let end_ms = (now + 20_000) / MINUTE_MS * MINUTE_MS;
    let minutes = (end_ms - 10 * MINUTE_MS, MINUTE_MS);
    send(&mut client, &[deltas("aligned", minutes, &[60; 10])]);
    send(&mut client, &[deltas("aligned", minutes, &[60; 9])]);
    assert_eq!(client.number("rate(aligned_total[5m])", end_ms), 2.0);
}

/// An OTLP counter with delta temporality and the data points `(start, end, count)`. Times are in
/// seconds after `begin_ms`.
fn points(name: &str, begin_ms: i64, all: impl IntoIterator<Item = (i64, i64, i64)>) -> Value {
    let ms = |seconds: i64| begin_ms + seconds * 1000;
    let each = all.into_iter().map(|(start, end, count)| point((ms(start), ms(end)), count));
    counter(name, true, &Vec::from_iter(each))
}

#[test]
fn an_irregular_interval_is_not_taken_for_the_period_of_exports() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms() + 7000;
    let metrics = [
        // The spanmetrics connector starts each point at the end of the previous point.
        points("spans", begin_ms, [(0, 60, 1), (60, 1260, 600), (1260, 9060, 600)]),
        // Node.js starts each point at the first event that it counts.
        points("node", begin_ms, (1..9).map(|n| (120 * n - 7, 120 * n, 60))),
        points("flushed", begin_ms, [(0, 60, 60), (60, 80, 20), (80, 120, 40), (120, 180, 60)]),
        points("slow", begin_ms, (0..5).map(|n| (600 * n, 600 * n + 600, 600))),
        points("hourly", begin_ms, (0..4).map(|n| (3600 * n, 3600 * n + 3600, 3600))),
    ];
    send(&mut client, &metrics);

    let mut at = |query: &str, seconds: i64| client.number(query, begin_ms + seconds * 1000);
    for end in [1260, 9060] {
        assert_eq!([30, 330].map(|later| at("rate(spans_total[5m])", end + later)), [2.5, 0.0]);
    }
    assert_eq!([1, 59, 61].map(|later| at("irate(node_total[5m])", 480 + later)), [1.0, 1.0, 0.0]);
    assert_eq!([7300, 9000, 10_700].map(|end| at("rate(hourly_total[90m])", end)), [1.0; 3]);
    for seconds in 60..230 {
        assert_eq!(at("rate(flushed_total[75s])", seconds), 1.0, "at {seconds} s");
        assert_eq!(at("rate(slow_total[15m])", 10 * seconds + 600), 1.0, "at {seconds}0 s");
    }
}

#[test]
fn a_flush_or_a_late_export_causes_no_spike_and_hides_no_events() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms() + 7000;
    let between = |name: &str, times: &[i64], burst_at: i64| {
        let count = |pair: &[i64]| pair[1] - pair[0] + if pair[1] == burst_at { 600 } else { 0 };
        points(name, begin_ms, times.windows(2).map(|pair| (pair[0], pair[1], count(pair))))
    };

    let last_ms = begin_ms + 5 * MINUTE_MS;
    let metrics = [
        deltas("stopped", (begin_ms, MINUTE_MS), &[60; 5]),
        counter("stopped", true, &[point((last_ms, last_ms + 80), 60)]),
        between("burst", &[0, 10, 20, 30, 40, 54, 60, 70, 80], 54),
        between("late", &[0, 60, 125, 180, 240, 307, 360, 420, 488, 540], 0),
    ];
    send(&mut client, &metrics);

    let mut at = |query: &str, seconds: i64| client.number(query, begin_ms + seconds * 1000);
    for seconds in 301..360 {
        let rate = at("rate(stopped_total[75s])", seconds);
        assert!((rate - 2.0).abs() < 0.01, "{rate} at {seconds} s");
    }
    assert_eq!(at("rate(burst_total[30s])", 62), 31.0);
    for seconds in 125..540 {
        assert_eq!(at("rate(late_total[75s])", seconds), 1.0, "at {seconds} s");
    }
}

#[test]
fn a_query_that_needs_no_total_or_names_the_label_gets_no_warning() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms();
    send(&mut client, &[deltas("orders", (begin_ms, MINUTE_MS), &[10; 10])]);

    for (query, is_warned) in [
        ("rate(orders_total[5m]) and last_over_time(orders_total[1h])", false),
        ("vector(1) unless on () max_over_time(orders_total[1h])", false),
        ("sum(orders_total{__temporality__=~\"delta\"})", false),
        ("rate(orders_total[5m]) and last_over_time(orders_total[1h]) > 5", true),
        ("last_over_time(orders_total[1h]) and rate(orders_total[5m])", true),
    ] {
        let response = client.instant(query, begin_ms + 10 * MINUTE_MS);
        assert_eq!(response.get("warnings").is_some(), is_warned, "{query}: {response}");
    }
}

#[test]
fn writers_with_different_intervals_add_up_in_any_order() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms();

    for (name, writers) in
        [("a", [(60, 0), (5, 2)]), ("b", [(5, 2), (60, 0)]), ("c", [(60, 0), (10, 0)])]
    {
        for (every, phase) in writers {
            let starts = (0..1200 / every).map(|n| n * every + phase);
            let all = starts.map(|start| (start, start + every, every));
            send(&mut client, &[points(name, begin_ms, all)]);
        }

        for seconds in 600..660 {
            let rate = client.number(&format!("rate({name}_total[2m])"), begin_ms + seconds * 1000);
            assert!((rate - 2.0).abs() < 0.04, "{name} is {rate} at {seconds} s");
        }

        for (range, is_noted) in [("30s", true), ("2m", false)] {
            let response =
                client.instant(&format!("rate({name}_total[{range}])"), begin_ms + 630_000);
            let infos = annotations(&response);
            assert_eq!(infos.contains("several writers"), is_noted, "{range}: {infos}");
        }
    }
}

#[test]
#[ignore = "system"]
fn deltas_take_little_more_space_than_cumulative_samples() {
    const MINUTES: i64 = 300;
    let mut random = m3_testing::Random::new("deltas_take_little_more_space");
    let begin_ms = past_hour_ms() - 3 * 24 * HOUR_MS;
    let jitter = (0..=MINUTES).map(|minute| minute * MINUTE_MS + random.below(4_i64));
    let times_ms = Vec::from_iter(jitter.map(|ms| begin_ms + ms));
    let counts = Vec::from_iter((0..200 * MINUTES).map(|_| random.below(21_i64)));

    // A live process exports all its series once a minute. A backfill of old data is sent one
    // series at a time.
    for is_history in [false, true] {
        let [delta_bytes, cumulative_bytes] = [true, false].map(|is_delta| {
            let mut node = Node::start(&["--cores", "0"]);
            let mut exports = vec![Vec::new(); MINUTES as usize];
            for (series, counts) in counts.chunks(MINUTES as usize).enumerate() {
                let mut total = 0;
                for (minute, count) in counts.iter().enumerate() {
                    total += count;
                    let start_ms = times_ms[if is_delta { minute } else { 0 }];
                    let times_ms = (start_ms, times_ms[minute + 1]);
                    let mut one = point(times_ms, if is_delta { *count } else { total });
                    one["attributes"] = attributes(&[("series", &series.to_string())]);
                    exports[if is_history { series } else { minute }].push(one);
                }
            }

            let mut client = node.client();
            exports.iter().for_each(|all| send(&mut client, &[counter("orders", is_delta, all)]));
            node.terminate();
            node.restart(&["--cores", "0"]);

            let function = if is_delta { "increase" } else { "last_over_time" };
            let total =
                node.client().number(&format!("sum({function}(orders_total[7d]))"), now_ms());
            assert_eq!(total, counts.iter().sum::<i64>() as f64);

            let metrics = parse_exposition(&node.metrics_text());
            let sizes = metrics.iter().filter(|(name, _)| name.starts_with("m3ring_block_bytes"));
            sizes.map(|(_, bytes)| bytes).sum::<f64>()
        });

        let ratio = delta_bytes / cumulative_bytes;
        let ratio_max = if is_history { 2.0 } else { 1.5 };
        println!("{delta_bytes} against {cumulative_bytes} bytes");
        assert!(ratio <= ratio_max, "{ratio}");
    }
}

#[test]
fn cumulative_replicas_with_equal_resources_are_reported_and_restarts_are_not() {
    let site = Site::started(&json!({}));
    let mut client = site.client();
    let begin_ms = past_hour_ms();
    let mut export = |job: &str, start_ms: i64, minute: i64| {
        let orders = [point((start_ms, begin_ms + minute * MINUTE_MS), minute)];
        let mut sent = resource(&[], &[counter("orders", false, &orders)]);
        sent["resource"]["attributes"] = attributes(&[("service.name", job)]);
        send_with(&mut client, &[], &[sent]);
    };

    for minute in 1..30 {
        export("restarted", begin_ms + minute / 10 * 10 * MINUTE_MS - 1000, minute);
        export("replicated", begin_ms, minute);
        export("replicated", begin_ms + 20_000, minute);
    }

    let problems = problems_of(&site, "equal OTLP resources");
    assert_contains(&problems, &["replicated", "orders_total", "service.instance.id"]);
    assert!(!problems.contains("restarted"), "{problems}");
}

#[test]
fn replicas_of_an_up_down_counter_and_summaries_that_count_intervals_are_reported() {
    let site = Site::started(&json!({}));
    let mut client = site.client();
    let begin_ms = past_hour_ms();
    let mut export = |job: &str, metric: Value| {
        let mut sent = resource(&[], &[metric]);
        sent["resource"]["attributes"] = attributes(&[("service.name", job)]);
        send_with(&mut client, &[], &[sent]);
    };
    let active = |times_ms, count| {
        let mut sum = counter("active", false, &[point(times_ms, count)]);
        sum["sum"]["isMonotonic"] = json!(false);
        sum
    };
    let timer = |times_ms| {
        let mut summary = point(times_ms, 0);
        summary.as_object_mut().unwrap().remove("asInt");
        summary["count"] = json!(5);
        json!({"name": "timer", "summary": {"dataPoints": [summary]}})
    };

    for minute in 1..30 {
        let time_ms = begin_ms + minute * MINUTE_MS;
        export("alone", active((begin_ms, time_ms), 100 - minute));
        export("alone", timer((begin_ms, time_ms)));
        export("replicated", active((begin_ms, time_ms), 30));
        export("replicated", active((begin_ms + 20_000, time_ms + 20_000), 10));
        export("stepped", timer((time_ms - MINUTE_MS, time_ms)));
    }

    let problems = problems_of(&site, "OTLP summaries");
    assert_contains(&problems, &["replicated", "active", "stepped", "timer"]);
    assert!(!problems.contains("alone"), "{problems}");
}

/// Waits until a problem in the node's status contains `words`, and returns all problems.
fn problems_of(site: &Site, words: &str) -> String {
    let mut problems = String::new();
    crate::harness::wait_until(words, || {
        let status = site.client().get("/api/v1/status/node").expect(200).json();
        problems = status["data"]["problems"].to_string();
        problems.contains(words)
    });
    problems
}
