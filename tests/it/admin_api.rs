//! The admin API: topics, runtime settings, rules, and the aggregator's own listener.

use crate::harness::{Client, Node, Response, now_ms, wait_until, write_body};
use serde_json::{Value, json};
use std::net::SocketAddr;

fn send(client: &mut Client, method: &str, path: &str, body: &Value) -> Response {
    let headers = [("Content-Type", "application/json"), ("Topic-Name", "t")];
    let body = if body.is_null() { String::new() } else { body.to_string() };
    client.send(method, path, &headers, body.as_bytes())
}

/// Requests like the recorded ones, which differ in what M3 also takes or also rejects.
#[test]
fn topics_take_what_m3_takes() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let path = "/api/v1/topic";
    let shards = json!({ "number_of_shards": "8" });
    let topic = send(&mut client, "POST", "/api/v1/topic/init", &shards).expect(200).json();
    assert_eq!(topic["topic"], json!({ "name": "t", "numberOfShards": 8, "consumerServices": [] }));

    let service = |kind: Value, filters: Value| {
        let id = json!({ "name": "a", "environment": "e", "zone": "z" });
        json!({ "consumerService": { "serviceId": id, "consumptionType": kind,
            "messageTtlNanos": 5, "filters": filters } })
    };
    let mut rejected = |body: &Value, status: u16, words: &str| {
        let response = send(&mut client, "POST", path, body).expect(status);
        let error = response.json()["error"].as_str().unwrap().to_owned();
        assert!(error.starts_with(words), "{error}");
    };

    rejected(
        &service(Value::Null, Value::Null),
        400,
        "invalid consumption type in protobuf: UNKNOWN",
    );

    let filter = json!({ "percentageFilter": { "percentage": 100 } });
    let words =
        "invalid topic: invalid percentage in filter for consumer [name: a, env: e, zone: z]";
    rejected(&service(json!(1), filter), 400, words);
    rejected(&json!({ "consumer": {} }), 400, "unknown field \"consumer\"");

    let filter = json!({ "routingPolicyFilter": { "allowedTrafficTypes": ["x"] } });
    let added = send(&mut client, "POST", path, &service(json!(1), filter)).expect(200).json();
    let shown = &added["topic"]["consumerServices"][0];
    assert_eq!(
        (&shown["consumptionType"], &shown["messageTtlNanos"]),
        (&json!("SHARED"), &json!("5"))
    );

    let routing = json!({ "allowedTrafficTypes": ["x"], "isDefault": false });
    assert_eq!(shown["filters"]["routingPolicyFilter"], routing);
    let again = send(&mut client, "POST", path, &service(json!(2), Value::Null)).expect(409).json();
    let words = "service [name: a, env: e, zone: z] is already consuming the topic";
    assert_eq!(again["error"], words);

    let other = client.get(path).expect(404).json();
    assert_eq!(other["error"], "key not found", "without the header it is another topic");
}

/// M3 returns 500 for three of its seven settings, because its `switch` does not fall through.
#[test]
fn every_setting_of_m3_can_be_set() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let level = |word: &str| json!({ "value": word });

    for (key, first, second) in [
        ("m3db.client.bootstrap-consistency-level", level("none"), level("majority")),
        ("m3db.client.read-consistency-level", level("one"), level("unstrict_majority")),
        ("m3db.client.write-consistency-level", level("one"), level("all")),
        ("m3db.node.cluster-new-series-insert-limit", level("100"), level("200")),
        ("m3db.node.encoders-per-block-limit", json!({ "value": 100 }), level("7")),
    ] {
        let mut set = |value: &Value| {
            let body = json!({ "Key": key, "value": value, "commit": true, "comment": "ignored" });
            send(&mut client, "POST", "/api/v1/kvstore", &body).expect(200).json()
        };
        assert_eq!(set(&first)["old"], json!({}), "{key}");

        let response = set(&second);
        let shown =
            first["value"].as_str().map_or_else(|| first["value"].to_string(), str::to_owned);
        assert_eq!((&response["old"], &response["new"]), (&level(&shown), &second));
        assert_eq!(response["version"], 2);
    }

    let limits = json!({ "key": "m3db.query.limits", "commit": true, "value":
        { "maxRecentlyQueriedSeriesBlocks": { "limit": 9, "forceWaited": false } } });
    send(&mut client, "POST", "/api/v1/kvstore", &limits).expect(200);
    let response = send(&mut client, "POST", "/api/v1/kvstore", &limits).expect(200).json();
    assert_eq!(response["old"], json!({ "maxRecentlyQueriedSeriesBlocks": { "limit": "9" } }));

    let bad = json!({ "key": "m3db.query.limits", "value": { "max": {} } });
    let rejected = send(&mut client, "POST", "/api/v1/kvstore", &bad).expect(400).json();
    assert_eq!(rejected["error"], "unknown field \"max\" in kvpb.QueryLimits");
}

#[test]
fn the_aggregators_listener_reports_the_leader() {
    let node = Node::start(&["--cores", "0,1", "--aggregator.listen", "127.0.0.1:0"]);
    let banner = node.stderr();
    let line = banner.lines().find_map(|line| line.trim().strip_prefix("aggregator http://"));
    let addr: SocketAddr = line.unwrap().strip_suffix("/status").unwrap().parse().unwrap();
    let mut client = Client::new(addr);
    let ok = json!({ "state": "OK" });
    assert_eq!(client.get("/health").expect(200).json(), ok);
    assert_eq!(client.send("POST", "/resign", &[], b"").expect(200).json(), ok);

    let leads =
        json!({ "status": { "flushStatus": { "electionState": "leader", "canLead": true } } });
    assert_eq!(client.get("/status").expect(200).json(), leads);
    let rejected = client.get("/resign").expect(400).json();
    assert_eq!(rejected, json!({ "state": "Error", "error": "request must be POST" }));
    client.get("/api/v1/query?query=1").expect(404);
}

/// An aggregated namespace of two days for what rules name, beside the unaggregated one.
fn add_aggregated(client: &mut Client, resolution: &str) {
    let create = json!({ "type": "local", "namespaceName": "default", "retentionTime": "48h" });
    send(client, "POST", "/api/v1/database/create", &create).expect(200);
    let namespace = json!({ "name": "aggregated", "options": {
        "retentionOptions": { "retentionPeriodDuration": "48h", "blockSizeDuration": "2h",
            "bufferFutureDuration": "10m", "bufferPastDuration": "10m" },
        "indexOptions": { "enabled": true, "blockSizeDuration": "2h" },
        "aggregationOptions": { "aggregations": [{ "aggregated": true, "attributes":
            { "resolutionDuration": resolution, "downsampleOptions": { "all": false } } }] } } });
    send(client, "POST", "/api/v1/services/m3db/namespace", &namespace).expect(200);
}

/// Sums a metric by its label `app`.
fn by_app() -> Value {
    let rollup = json!({ "type": 0, "newName": "{{ .MetricName }}_by_app", "tags": ["app"],
        "aggregation": ["Sum"] });
    json!({ "name": "by app", "filter": "__name__:requests app:a* pod:*", "keepOriginal": true,
        "targets": [{ "pipeline": [{ "rollup": rollup }], "storagePolicies": ["1m:2d"] }] })
}

#[test]
fn rules_are_followed_by_all_cores_and_after_a_restart() {
    let args = ["--cores", "0,1"];
    let mut node = Node::start(&args);
    let mut client = node.client();
    add_aggregated(&mut client, "1m");
    let base = "/r2/v1/namespaces";
    send(&mut client, "POST", base, &json!({ "id": "default" })).expect(201);

    let rules = format!("{base}/default/rollup-rules");
    let made = send(&mut client, "POST", &rules, &by_app()).expect(201).json();
    let path = format!("{rules}/{}", made["id"].as_str().unwrap());
    let series = json!({ "labels": { "__name__": "requests", "app": "api", "pod": "p" } });
    let explain = |client: &mut Client| {
        let response = send(client, "POST", "/api/v1/rules/explain", &series).expect(200).json();
        response["data"]["outputs"].clone()
    };
    let stored = json!([{ "rule": { "kind": "rollup rule", "name": "by app" },
        "storagePolicy": "1m:2d",
        "stored": [{ "__name__": "requests_by_app", "__rollup__": "true", "app": "api" }] }]);

    // Each connection may be another core's.
    for _ in 0..8 {
        assert_eq!(explain(&mut node.client()), stored);
    }

    node.restart(&args);
    let mut client = node.client();
    assert_eq!(explain(&mut client), stored);
    assert_eq!(client.get(&path).expect(200).json(), made);
    send(&mut client, "DELETE", &path, &Value::Null).expect(200);
    assert_eq!(client.get(&path).expect(404).json()["code"], 404);

    let states = client.get(&format!("{path}/history")).expect(200).json();
    assert_eq!(states["rollupRules"].as_array().unwrap().len(), 2);
    for _ in 0..8 {
        assert_eq!(explain(&mut node.client()), json!([]));
    }

    client.send("PUT", &rules, &[], b"{}").expect(405);
    client.get(&format!("{base}/default/other-rules")).expect(404);
}

#[test]
fn a_dry_run_applies_a_rule_to_the_existing_series() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let mut writer = m3_formats::remote_write::WriteRequestWriter::default();
    for pod in 0..60 {
        for app in ["api", "auth", "web"] {
            let pod = pod.to_string();
            let labels = [("__name__", "requests"), ("app", app), ("pod", &pod)];
            writer.push(&labels, &[(now_ms(), 1.0)]);
        }
    }

    client.remote_write(&writer.body()).expect(200);
    let mut run = |rule: &Value| send(&mut client, "POST", "/api/v1/rules/dry-run", rule);
    let report = run(&json!({ "rollupRule": by_app() })).expect(200).json()["data"].clone();
    assert_eq!((&report["seriesMatched"], &report["seriesResulting"]), (&json!(120), &json!(2)));
    assert_eq!((&report["isComplete"], &report["originalsDropped"]), (&json!(true), &json!(0)));
    assert_eq!(report["examples"].as_array().unwrap().len(), 10);
    assert_eq!(report["problems"], json!(["no aggregated namespace has 1m:2d: create it first"]));

    let drop = json!({ "mappingRule": { "filter": "app:web", "dropPolicy": 1 } });
    let report = run(&drop).expect(200).json()["data"].clone();
    assert_eq!((&report["seriesMatched"], &report["originalsDropped"]), (&json!(60), &json!(60)));
    let bad = run(&json!({ "mappingRule": { "filter": "app:*b*c" } })).expect(400).json();
    assert!(bad["error"].as_str().unwrap().contains("invalid filter"), "{bad}");
}

/// The rules are those of the KV, and the series are older than they.
#[test]
fn rules_change_while_samples_arrive() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    add_aggregated(&mut client, "1s");

    let write = || {
        let sample = [(now_ms(), 1.0)];
        let series = |pod| [("__name__", "requests"), ("app", "api"), ("pod", pod)];
        let one = series("1");
        let two = series("2");
        let three = series("3");
        let body = write_body(&[(&one, &sample), (&two, &sample), (&three, &sample)]);
        node.client().remote_write(&body).expect(200);
    };
    write();

    let sum_appears = |metric: &str| {
        let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:2d")];
        let path = format!("/api/v1/query?query=max_over_time({metric}%5B5m%5D)");
        wait_until(metric, || {
            write();
            let response = node.client().send("GET", &path, &headers, b"").expect(200).json();
            response["data"]["result"][0]["value"][1] == "3"
        });
    };
    send(&mut client, "POST", "/r2/v1/namespaces", &json!({ "id": "default" })).expect(201);

    let rules = "/r2/v1/namespaces/default/rollup-rules";
    let mut rule = by_app();
    rule["targets"][0]["storagePolicies"] = json!(["1s:2d"]);

    // Otherwise the sum is that of all samples of a second, of which there are many.
    let last = json!({ "aggregation": "Last" });
    rule["targets"][0]["pipeline"].as_array_mut().unwrap().insert(0, last);
    let made = send(&mut client, "POST", rules, &rule).expect(201).json();
    sum_appears("requests_by_app");

    let path = format!("{rules}/{}", made["id"].as_str().unwrap());
    rule["targets"][0]["pipeline"][1]["rollup"]["newName"] = json!("other");
    send(&mut client, "PUT", &path, &rule).expect(200);
    sum_appears("other");
}
