//! OpenTelemetry: deltas, the settings of the translation, and the paths that clients assume.

mod deltas;
mod grpc;

use crate::harness::{Node, assert_contains, now_ms, wait_until};
use crate::limits::start_with;
use serde_json::{Value, json};

const MINUTE_MS: i64 = 60_000;

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

/// An OTLP metric with one data point, which covers the minute before `ms`.
fn metric(name: &str, kind: &str, is_delta: bool, ms: i64, mut point: Value) -> Value {
    point["startTimeUnixNano"] = json!(format!("{}000000", ms - MINUTE_MS));
    point["timeUnixNano"] = json!(format!("{ms}000000"));
    let temporality = if is_delta { 1 } else { 2 };
    let data =
        json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point]});
    json!({"name": name, kind: data})
}

fn export(node: &Node, resource: &[(&str, &str)], metrics: &[Value]) {
    let resource = json!({"attributes": attributes(resource)});
    let scopes = json!([{"metrics": metrics}]);
    let body = json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": scopes}]});
    let response = node.client().post_json("/v1/metrics", &body.to_string());
    assert_eq!(response.expect(200).json(), json!({}));
}

#[test]
fn deltas_of_writers_with_equal_times_add_up_and_copies_do_not() {
    let ms = now_ms() - 10 * MINUTE_MS;
    let exponential = json!({"count": 2, "sum": 3, "positive": {"bucketCounts": [2]}});
    let metrics = [
        metric("orders", "sum", true, ms, json!({"asInt": 3})),
        metric("sizes", "exponentialHistogram", true, ms, exponential),
    ];
    let check_orders = |node: &Node| {
        let mut client = node.client();
        assert_eq!(client.number("orders_total", ms), 30.0);
        assert_eq!(client.number("sum(increase(orders_total[1m]))", ms), 30.0);
        assert_eq!(client.number("rate(orders_total[1m] offset 1m)", ms + MINUTE_MS), 0.5);
        assert_eq!(client.number("increase(orders_total[1m])", ms + MINUTE_MS), 0.0);
    };

    for dialect in ["prometheus", "m3"] {
        let mut node = start_with(&format!("coordinator: {{query: {{dialect: {dialect}}}}}"), &[]);
        for pid in (0..20).map(|attempt| (attempt % 10).to_string()) {
            export(&node, &[("service.name", "shop"), ("process.pid", &pid)], &metrics);
        }
        check_orders(&node);

        node.kill();
        node.restart(&[]);
        assert_eq!(node.client().number("histogram_count(increase(sizes[1m]))", ms), 20.0);

        let exported = node.client().get("/api/v1/export?match[]=orders_total").expect(200).text();
        for target in [&node, &Node::start(&[])] {
            target.client().post_json("/api/v1/import", &exported).expect(204);
            check_orders(target);
        }
    }
}

#[test]
fn merged_streams_of_deltas_add_up_however_they_are_batched() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();
    let scope = |name: &str, zone: &str, flags: u32| {
        let zone = attributes(&[("zone", zone)]);
        let point = json!({"count": 1, "zeroCount": 1, "flags": flags, "attributes": zone});
        let sizes = metric("sizes", "exponentialHistogram", true, ms, point);
        json!({"scope": {"name": name}, "metrics": [sizes]})
    };
    let mut scopes = vec![scope("a", "x", 0), scope("b", "x", 0), scope("a", "y", 0)];
    scopes.extend((0..20).map(|n| scope("without a value", &n.to_string(), 1)));

    for batch in scopes.chunks(1).chain([&scopes[..]]) {
        let body = json!({"resourceMetrics": [{"scopeMetrics": batch}]});
        client.post_json("/v1/metrics?extra_label=zone=all", &body.to_string()).expect(200);
    }
    assert_eq!(client.number("sum(histogram_count(increase(sizes[1m])))", ms), 3.0);
}

#[test]
fn the_settings_of_prometheus_change_names_and_labels() {
    let ms = now_ms();
    let resource = [("service.name", "shop"), ("host.name", "a"), ("process.pid", "7")];
    let point = json!({"asInt": 1, "attributes": attributes(&[("_a..b", "c")])});
    let mut counter = metric("cpu.time", "sum", false, ms, point);
    counter["unit"] = json!("s");
    let buckets = json!({"count": 1, "bucketCounts": [1, 0], "explicitBounds": [5]});
    let metrics = [counter, metric("span", "histogram", false, ms, buckets)];

    for (settings, query) in [
        ("translation_strategy: NoTranslation", r#"{"cpu.time", "_a..b"="c"}"#),
        ("translation_strategy: NoUTF8EscapingWithSuffixes", r#"{"cpu.time_seconds_total"}"#),
        ("translation_strategy: UnderscoreEscapingWithoutSuffixes", r#"cpu_time{key_a__b="c"}"#),
        ("label_name_underscore_sanitization: false", r#"{_a__b="c"}"#),
        ("label_name_preserve_multiple_underscores: false", r#"{key_a_b="c"}"#),
        ("promote_resource_attributes: [service.name]", r#"span_count{service_name="shop"}"#),
        (
            "promote_all_resource_attributes: true, ignore_resource_attributes: [host.name]",
            r#"span_count{process_pid="7", host_name=""}"#,
        ),
        ("keep_identifying_resource_attributes: true", r#"target_info{service_name="shop"}"#),
        ("convert_histograms_to_nhcb: true", "histogram_fraction(0, 5, span)"),
        ("instanceAttributes: [host.name, process.pid]", r#"span_count{instance="a:7"}"#),
    ] {
        let node = start_with(&format!("otlp: {{{settings}}}"), &[]);
        export(&node, &resource, &metrics);
        assert_eq!(node.client().number(query, ms), 1.0, "{settings}");
    }
}

#[test]
fn invalid_input_is_handled_as_in_prometheus_only_with_one_of_its_strategies() {
    const ESCAPING: &str = "translation_strategy: UnderscoreEscapingWithSuffixes";
    const NO_SUFFIXES: &str = "translation_strategy: UnderscoreEscapingWithoutSuffixes";
    const UTF8: &str = "translation_strategy: NoTranslation";
    const PROMOTING: &str =
        "translation_strategy: NoTranslation, promote_resource_attributes: [__]";

    let ms = now_ms();
    let request = |of_resource: &str, name: &str, point: Value| {
        let resource = attributes(&[("service.name", "shop"), (of_resource, "r")]);
        let scopes = json!([{"metrics": [metric(name, "sum", false, ms, point)]}]);
        json!({"resourceMetrics": [{"resource": {"attributes": resource}, "scopeMetrics": scopes}]})
    };
    let in_point =
        |key| request("a", "m", json!({"asInt": 1, "attributes": attributes(&[(key, "p")])}));
    let in_resource = |key| request(key, "m", json!({"asInt": 1}));
    let named = |name| request("a", name, json!({"asInt": 1}));
    // This resource has no attribute that would produce a `target_info` series. If one were stored,
    // the response would be a partial success instead of an error.
    let without_value = request("service.namespace", "m", json!({}));
    let empty_exemplar = request("a", "m", json!({"asInt": 1, "exemplars": [{}]}));

    // Each case expects either a query whose result is 1, or an error with the given text.
    for (settings, body, expected) in [
        ("", in_point("都市"), Ok("m_total{__='p'}")),
        ("", in_resource("都市"), Ok("m_total * on () target_info{__='r'}")),
        ("", in_resource(""), Ok("m_total")),
        ("", named("注文"), Err("no character that is valid")),
        ("", without_value.clone(), Err("without a value")),
        ("", empty_exemplar.clone(), Ok("m_total")),
        (ESCAPING, empty_exemplar, Err("an exemplar without a value")),
        (ESCAPING, in_point("都市"), Err("otlp.translation_strategy")),
        (ESCAPING, in_point("_"), Ok("m_total{key_='p'}")),
        (ESCAPING, in_resource("都市"), Err("都市")),
        (ESCAPING, named("注文"), Ok("total")),
        (ESCAPING, without_value, Ok("m_total == bool 0")),
        (NO_SUFFIXES, named("__"), Ok("__")),
        (NO_SUFFIXES, named("_._"), Err("no character that is valid")),
        (UTF8, in_point("都市"), Ok("m{'都市'='p'}")),
        (UTF8, in_resource("__"), Ok("target_info{__='r'}")),
        (UTF8, in_resource(""), Err("no valid label name")),
        (PROMOTING, in_resource("__"), Err("no valid label name")),
    ] {
        println!("{settings}: {body}");
        let node = start_with(&format!("otlp: {{{settings}}}"), &[]);
        let response = node.client().post_json("/v1/metrics", &body.to_string());
        match expected {
            Ok(query) => {
                response.expect(200);
                assert_eq!(node.client().number(query, ms), 1.0);
            }
            Err(why) => assert_contains(&response.expect(400).text(), &[why]),
        }
    }
}

#[test]
fn many_short_lived_processes_with_cumulative_counters_are_reported() {
    let node = Node::start(&["--cores", "0"]);
    let first_ms = now_ms() - MINUTE_MS;

    // The node checks the jobs in the order of their exports. So once it has logged its warning
    // about `shop`, it has also checked the other jobs, which must cause no warning.
    for (job, processes) in [("deltas", 100), ("restarted", 10), ("shop", 100)] {
        for pid in 0..processes {
            let resource = [("service.name", job), ("process.pid", &pid.to_string())];
            let orders =
                metric("orders", "sum", job == "deltas", first_ms + pid, json!({"asInt": 7}));
            export(&node, &resource, &[orders]);
        }
    }

    wait_until("the processes are reported", || node.stderr().contains("several OTLP resources"));
    assert_contains(&node.stderr(), &["shop", "differs in process_pid"]);
    assert_eq!(node.metric("m3ring_problems{topic=\"otlp\"}"), 1.0);
}

#[test]
fn processes_of_an_sdk_without_an_instance_id_keep_their_own_counters() {
    const SDK: &str = "telemetry.sdk.name";

    let ms = now_ms();
    let requests = |marker: &str| {
        let scopes =
            json!([{"metrics": [metric("orders", "sum", false, ms, json!({"asInt": 7}))]}]);
        let resources = (0..100).map(|pid| {
            let pid = pid.to_string();
            let own = [
                ("service.name", "shop"),
                ("host.name", "a"),
                ("process.pid", &pid),
                (marker, "x"),
            ];
            json!({"resource": {"attributes": attributes(&own)}, "scopeMetrics": scopes})
        });
        resources.map(|one| json!({"resourceMetrics": [one]}).to_string()).collect::<Vec<_>>()
    };

    for (settings, path, marker, first_instance, total) in [
        ("", "/v1/metrics", SDK, "a:0", 700.0),
        ("", "/v1/metrics", "os.type", "", 7.0),
        ("", "/v1/metrics", "service.instance.id", "x", 7.0),
        ("", "/api/v1/otlp/v1/metrics", SDK, "", 7.0),
        ("", "/otlp/v1/metrics", SDK, "", 7.0),
        ("instanceAttributes: []", "/v1/metrics", SDK, "", 7.0),
        ("instanceAttributes: [process.pid]", "/v1/metrics", SDK, "0", 700.0),
        ("instanceAttributes: [process.pid]", "/api/v1/otlp/v1/metrics", SDK, "0", 700.0),
    ] {
        let node = start_with(&format!("otlp: {{{settings}}}"), &[]);
        let mut client = node.client();
        for body in requests(marker) {
            client.post_json(path, &body).expect(200);
        }

        let first = format!("orders_total{{instance=\"{first_instance}\"}}");
        assert_eq!(client.number(&first, ms), 7.0, "{settings} {path} {marker}");
        assert_eq!(client.number("sum(orders_total)", ms), total, "{settings} {path} {marker}");
    }
}

#[test]
fn only_replicas_that_mix_their_counters_are_reported() {
    let node = start_with("otlp: {promote_resource_attributes: [zone]}", &["--cores", "0"]);
    let first_ms = now_ms() - 20 * MINUTE_MS;
    for (minute, attribute) in (0..14).flat_map(|minute| [(minute, "zone"), (minute, "host.name")])
    {
        let orders =
            metric("orders", "sum", false, first_ms + minute * MINUTE_MS, json!({"asInt": minute}));
        export(&node, &[("service.name", "half-promoted"), (attribute, "a")], &[orders]);
    }

    // The node checks the jobs in the order of their exports. So once it has logged its warning
    // about `shop`, it has also checked the other jobs, which must cause no warning.
    for (job, attribute) in [
        ("deltas", "host.name"),
        ("promoted", "zone"),
        ("restarted", "host.name"),
        ("shop", "host.name"),
    ] {
        for (minute, replica) in (0..14).flat_map(|minute| [(minute, "a"), (minute, "b")]) {
            let replica = if job == "restarted" && minute > 2 { "b" } else { replica };
            let ms = first_ms + minute * MINUTE_MS;
            let orders = metric("orders", "sum", job == "deltas", ms, json!({"asInt": minute}));
            export(&node, &[("service.name", job), (attribute, replica)], &[orders]);
        }
    }

    wait_until("the replicas are reported", || node.stderr().contains("several OTLP resources"));
    assert_contains(&node.stderr(), &["shop", "differs in host_name", "otlp.instanceAttributes"]);
    assert_eq!(node.metric("m3ring_problems{topic=\"otlp\"}"), 1.0);
}

#[test]
fn deltas_by_start_timestamps_keep_their_series_and_are_reported_where_they_are_wrong() {
    let ms = now_ms();
    let starts = "coordinator: {query: {dialect: m3, prometheus: {startTimestamps: true}}}";
    for (policy, label, problems) in [("auto", "", 1.0), ("store", "delta", 0.0)] {
        let node = start_with(&format!("{starts}\notlp: {{delta: {policy}}}"), &[]);
        export(&node, &[], &[metric("orders", "sum", true, ms, json!({"asInt": 3}))]);

        let query = format!("orders_total{{__temporality__=\"{label}\"}}");
        assert_eq!(node.client().number(&query, ms), 3.0);
        assert_eq!(node.metric("m3ring_problems{topic=\"otlp\"}"), problems);
    }
}

#[test]
fn influx_clients_find_the_paths_of_other_databases() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();
    for path in ["/influx/write", "/influx/api/v2/write", "/api/v3/write_lp"] {
        let line = format!("m,path={path} v=1 {ms}");
        client
            .send("POST", &format!("{path}?precision=millisecond"), &[], line.as_bytes())
            .expect(204);
    }

    let lines = format!("m v=1 {ms}\nbroken");
    client.send("POST", "/api/v3/write_lp?accept_partial=false", &[], lines.as_bytes()).expect(400);
    assert_eq!(client.number("count(m_v)", ms), 3.0);
}
