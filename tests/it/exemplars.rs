//! Exemplars: taken from every format that has them, found by queries, kept like samples.

use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{Client, Node, REMOTE_WRITE, Response, escape, now_ms, numbered_body, peer};
use crate::limits::start_with;
use crate::prometheus::{Prometheus, free_addr};
use m3_formats::proto::{put_bytes, put_fixed64, put_varint};
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::labels::write_varint;
use m3_metric::{Exemplar, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const PATH: &str = "/api/v1/query_exemplars";

fn exemplar(ms: i64, value: f64, trace: &str) -> Exemplar {
    Exemplar::new([("trace_id", trace)], Timestamp::from_ms(ms).unwrap(), value).unwrap()
}

/// The response's data for all times.
fn find(client: &mut Client, query: &str) -> Value {
    client.get(&format!("{PATH}?query={}", escape(query))).expect(200).json()["data"].clone()
}

/// The traces of each series, by the label `n`.
pub fn traces(client: &mut Client, query: &str) -> BTreeMap<String, Vec<String>> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = find(client, query);
    let series = all.as_array().unwrap().iter();
    let of = |series: &Value| {
        let exemplars = series["exemplars"].as_array().unwrap().iter();
        let traces = exemplars.map(|exemplar| text(&exemplar["labels"]["trace_id"])).collect();
        (text(&series["seriesLabels"]["n"]), traces)
    };
    series.map(of).collect()
}

fn written(response: &Response) -> Option<&str> {
    response.header("x-prometheus-remote-write-exemplars-written")
}

/// A request of version 2 with one exemplar for each series: its `n`, time and trace.
pub fn version_2(exemplars: &[(&str, i64, &str)]) -> Vec<u8> {
    let mut writer = Request2Writer::default();
    for (n, ms, trace) in exemplars {
        let mut refs = Vec::new();
        write_varint(&mut refs, writer.symbol("trace_id"));
        write_varint(&mut refs, writer.symbol(trace));
        let mut message = Vec::new();
        put_bytes(&mut message, 1, &refs);
        put_fixed64(&mut message, 2, 0.5_f64.to_bits());
        put_varint(&mut message, 3, ms.cast_unsigned());
        writer.push_with(&[("__name__", "latency"), ("n", n)], &[], &[(4, &message)]);
    }

    writer.body()
}

#[test]
fn every_protocol_accepts_exemplars() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let ms = now_ms() / 1000 * 1000 - 5000;
    let mut writer = WriteRequestWriter::default();
    let labels = [("__name__", "v1"), ("job", "a")];
    writer.push(&labels, &[(ms, 1.0)]).push_exemplars(&labels, &[exemplar(ms + 250, 0.5, "1f")]);
    client.remote_write(&writer.body()).expect(200);
    let wanted = json!([{
        "seriesLabels": {"__name__": "v1", "job": "a"},
        "exemplars": [
            {"labels": {"trace_id": "1f"}, "value": "0.5", "timestamp": (ms + 250) as f64 / 1e3},
        ],
    }]);
    assert_eq!(find(&mut client, "v1"), wanted);
    // Every selector of an expression counts, whatever is done with the samples.
    let query = "sum(rate(other[5m])) / quantile by (job) (0.5, v1{job=~\"a|b\"} offset 1h)";
    assert_eq!(find(&mut client, query), wanted);
    assert_eq!(client.post_form(PATH, &[("query", "v1")]).expect(200).json()["data"], wanted);

    // Twice, because a series that is known is read in another way.
    for (round, trace) in [(0, "a1"), (1, "a2"), (2, "a3")] {
        let body = version_2(&[("1", ms + round, trace), ("2", ms + round, trace)]);
        let response = client.remote_write2(&body).expect(204);
        assert_eq!(written(&response), Some("2"));
    }
    let each = ["a1", "a2", "a3"].map(str::to_owned).to_vec();
    let both = BTreeMap::from([("1".to_owned(), each.clone()), ("2".to_owned(), each)]);
    assert_eq!(traces(&mut client, "latency"), both);

    let page = format!(
        "text_bucket{{le=\"1\"}} 8 {} # {{trace_id=\"t\"}} 0.67 {}\ntext_sum 1 # {{broken\n",
        ms / 1000,
        ms / 1000 - 1
    );
    client.send("POST", "/api/v1/import/prometheus", &[], page.as_bytes()).expect(204);
    let found = find(&mut client, "{__name__=~\"text.*\"}");
    assert_eq!(found[0]["exemplars"][0]["timestamp"], ms / 1000 - 1);
    assert_eq!(
        (&found[0]["exemplars"][0]["value"], found.as_array().unwrap().len()),
        (&json!("0.67"), 1)
    );

    let ns = (ms * 1_000_000).to_string();
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{
    "name": "otlp", "histogram": {"aggregationTemporality": 2, "dataPoints": [{
        "timeUnixNano": ns, "count": 2, "sum": 3, "bucketCounts": [1, 1, 0],
        "explicitBounds": [1, 5],
        "exemplars": [
            {"timeUnixNano": ns, "asDouble": 0.5, "traceId": "5b8efff798038103d269b633813fc60c",
             "spanId": "eee19b7ec3c1b174",
             "filteredAttributes": [{"key": "user", "value": {"stringValue": "x"}}]},
            {"timeUnixNano": ns, "asInt": "7", "traceId": "not hex"},
        ]}]}}]}]}]});
    client.post_json("/api/v1/otlp/v1/metrics", &request.to_string()).expect(200);
    let found = find(&mut client, "otlp_bucket");
    let of = |at: usize| {
        let one = &found[at]["exemplars"][0];
        (found[at]["seriesLabels"]["le"].clone(), one["value"].clone(), one["labels"].clone())
    };
    assert_eq!(of(0), (json!("+Inf"), json!("7"), json!({})));
    let labels = json!({"trace_id": "5b8efff798038103d269b633813fc60c",
        "span_id": "eee19b7ec3c1b174", "user": "x"});
    assert_eq!(of(1), (json!("1"), json!("0.5"), labels));
}

#[test]
fn an_invalid_exemplar_does_not_fail_the_write() {
    let node = Node::start(&["--cores", "0", "--retention", "30d"]);
    let mut client = node.client();
    let ms = now_ms();
    let mut write = |n: &str, ms: i64, trace: &str| {
        let body = version_2(&[(n, ms, trace)]);
        let response = client.remote_write2(&body).expect(204);
        written(&response).unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(write("1", ms, "first"), 1);
    assert_eq!(write("1", ms, "first"), 1, "it is there");
    assert_eq!(write("1", ms - 1, "older"), 1);
    assert_eq!(write("1", ms + 3_600_000, "in an hour"), 0, "it would keep others out");
    assert_eq!(write("1", ms - 1000 * 86_400_000, "years ago"), 0, "past the retention");
    assert_eq!(write("2", ms, &"x".repeat(121)), 0, "more than 128 characters");
    assert_eq!(write("2", ms, &"\u{e9}".repeat(120)), 1);
    assert_eq!(write("1", ms + 1, "second"), 1);
    let first = ["older", "first", "second"];
    assert_eq!(traces(&mut client, "latency{n=\"1\"}")["1"], first);

    // Grafana's probe for exemplar support, with times in milliseconds.
    let probe = client.get(&format!("{PATH}?query=test&start={ms}&end={ms}")).expect(200);
    assert_eq!(probe.text(), "{\"status\":\"success\",\"data\":[]}\n");
    let at = |ms: i64| format!("{}.{:03}", ms / 1000, ms % 1000);
    let range = format!("{PATH}?query=latency&start={}&end={}", at(ms + 1), at(ms + 1));
    let found = client.get(&range).expect(200).json();
    assert_eq!(found["data"][0]["exemplars"].as_array().unwrap().len(), 1);
    for (query, text) in [
        ("", "no expression"),
        ("?query=sum(", "parse error"),
        ("?query=a&start=5&end=4", "end timestamp must not be before start"),
        ("?query=a&start=x", "cannot parse"),
    ] {
        let rejected = client.get(&format!("{PATH}{query}")).expect(400).text();
        assert!(rejected.contains(text) && rejected.contains("bad_data"), "{rejected}");
    }
    assert_eq!(find(&mut client, "1 + 2"), json!([]));
    let restrict = r#"{"match":[{"name":"n","type":"EQUAL","value":"2"}],"strip":["n"]}"#;
    let headers = [("M3-Restrict-By-Tags-JSON", restrict)];
    let found = client.send("GET", &format!("{PATH}?query=latency"), &headers, b"").expect(200);
    assert_eq!(found.json()["data"][0]["seriesLabels"], json!({"__name__": "latency"}));
    assert_eq!(found.json()["data"].as_array().unwrap().len(), 1);
}

/// After an outage a collector delivers what it held back in any order.
#[test]
fn late_exemplars_of_a_collector_are_kept() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let begin = now_ms() - 600_000;
    let send = |node: &Node, minute: i64| {
        let ns = ((begin + minute * 60_000) * 1_000_000).to_string();
        let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{
            "name": "late", "gauge": {"dataPoints": [{"timeUnixNano": ns, "asDouble": 1, "exemplars":
                [{"timeUnixNano": ns, "asDouble": minute, "traceId": format!("0{minute}")}]}]}}]}]}]});
        node.client().post_json("/api/v1/otlp/v1/metrics", &request.to_string()).expect(200);
    };

    for minute in [9, 3, 7, 1, 7] {
        send(&node, minute);
    }

    let wanted = ["01", "03", "07", "09"].map(str::to_owned).to_vec();
    assert_eq!(traces(&mut node.client(), "late")[""], wanted);

    // What is not kept is counted.
    let rejected = |node: &Node| node.metric("m3ring_exemplars_refused_total");
    assert_eq!(rejected(&node), 0.0);

    node.client().remote_write2(&version_2(&[("1", begin, "a")])).expect(204);
    node.client().remote_write2(&version_2(&[("1", begin - 1, "b")])).expect(204);
    node.client().remote_write2(&version_2(&[("2", begin + 7_200_000, "c")])).expect(204);
    assert_eq!(rejected(&node), 1.0, "the one from the future");
    node.restart(&["--cores", "0"]);
    assert_eq!(traces(&mut node.client(), "late")[""], wanted);
}

#[test]
fn exemplars_of_out_of_order_samples_are_kept() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let now = now_ms();
    for (age_ms, trace) in [(0, "c"), (3_600_000, "a"), (60_000, "b"), (3_600_000, "a")] {
        let ms = now - age_ms;
        let labels = [("__name__", "latency"), ("n", "1")];
        let mut writer = WriteRequestWriter::default();
        writer.push(&labels, &[(ms, 1.0)]).push_exemplars(&labels, &[exemplar(ms, 0.5, trace)]);
        client.remote_write(&writer.body()).expect(200);
        let response = client.remote_write2(&version_2(&[("2", ms, trace)])).expect(204);
        assert_eq!(written(&response), Some("1"));
    }

    for _ in 0..2 {
        let found = traces(&mut node.client(), "latency");
        assert_eq!([&found["1"], &found["2"]], [&["a", "b", "c"]; 2]);
        node.restart(&["--cores", "0"]);
    }
}

#[test]
fn exemplars_are_kept_like_samples() {
    let mut node = Node::start(&flushing("0,1"));
    let mut sent = BTreeMap::<String, Vec<String>>::new();
    let begin = now_ms() - 60_000;
    let mut round = 0;

    let mut write = |node: &Node, sent: &mut BTreeMap<String, Vec<String>>| {
        let mut client = node.client();
        for _ in 0..5 {
            round += 1;
            let trace = format!("trace-{round}");
            let names: Vec<String> = (0..12).map(|n| n.to_string()).collect();
            let exemplars: Vec<_> =
                names.iter().map(|n| (n.as_str(), begin + round, trace.as_str())).collect();
            let body = version_2(&exemplars);
            let response = client.remote_write2(&body).expect(204);
            assert_eq!(written(&response), Some("12"));
            names.into_iter().for_each(|n| sent.entry(n).or_default().push(trace.clone()));
        }
    };

    let check = |node: &Node, sent: &BTreeMap<_, _>, what: &str| {
        assert_eq!(&traces(&mut node.client(), "latency"), sent, "{what}");
    };
    write(&node, &mut sent);
    check(&node, &sent, "in memory");
    node.restart(&flushing("0"));
    check(&node, &sent, "after kill -9, with fewer cores");
    write(&node, &mut sent);
    write_until_flushed(&node, &[0], 3.0);
    write(&node, &mut sent);
    node.restart(&flushing("0,1"));
    check(&node, &sent, "after flushes and kill -9, with more cores");

    // Twice, so that no log of the first runs is left.
    for _ in 0..2 {
        write_until_flushed(&node, &[0], 3.0);
        write(&node, &mut sent);
        assert!(node.terminate().0.success());
        node.restart(&flushing("0,1"));
        check(&node, &sent, "after an orderly stop");
    }
}

#[test]
fn the_newest_are_kept() {
    let config = "limits: { exemplarsMax: 10 }\n";
    let mut node = start_with(config, &["--cores", "0"]);
    let begin = now_ms() - 60_000;
    for round in 0..30 {
        let trace = round.to_string();
        let body = version_2(&[("1", begin + round, &trace)]);
        node.client().remote_write2(&body).expect(204);
    }

    let last: Vec<String> = (20..30).map(|round| round.to_string()).collect();
    assert_eq!(traces(&mut node.client(), "latency")["1"], last);
    assert_eq!(node.metric("m3ring_exemplars"), 10.0);
    assert!(node.ended().is_none());

    let none = start_with("limits: { exemplarsMax: 0 }\n", &["--cores", "0"]);
    let response = none.client().remote_write2(&version_2(&[("1", begin, "a")]));
    assert_eq!(written(&response.expect(204)), Some("0"));
    assert_eq!(find(&mut none.client(), "latency"), json!([]));
}

#[test]
fn a_real_prometheus_returns_the_same() {
    let Some(program) = peer("prometheus") else { return };
    let options = ["--web.enable-remote-write-receiver", "--enable-feature=exemplar-storage"];
    let mut theirs = Prometheus::run_with(&program, free_addr(), "", &options);
    let node = Node::start(&["--cores", "0,1"]);
    let mut ours = node.client();
    let begin = now_ms() - 60_000;
    let mut write = |body: &[u8]| {
        ours.send("POST", "/api/v1/write", &REMOTE_WRITE, body).expect(200);
        theirs.client.send("POST", "/api/v1/write", &REMOTE_WRITE, body).expect(204);
    };
    let names: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    let labels: Vec<_> = names.iter().map(|n| [("__name__", "latency"), ("n", n)]).collect();

    // It takes exemplars of series only that it has.
    write(&numbered_body("latency", 20, &[(begin, 1.0)]));

    for round in 0..10 {
        let mut writer = WriteRequestWriter::default();
        for (at, labels) in labels.iter().enumerate() {
            let trace = format!("{round}-{at}");
            let ms = begin + round * 5000 + at as i64;
            let values = [round as f64 * 1e-9, -0.0, f64::INFINITY, 1e21, 0.1];
            let one = exemplar(ms, values[at % 5], &trace);
            // The same again. None is older: Prometheus drops those, as it does late samples.
            writer.push_exemplars(labels, &[one.clone(), one]);
        }

        write(&writer.body());
    }

    for query in ["latency", "latency{n=~\"1.*\"} + on () latency{n=\"1\"}", "up", "1"] {
        let path = format!("{PATH}?query={}", escape(query));
        for range in
            [String::new(), format!("&start={}&end={}", begin / 1000 + 10, begin / 1000 + 30)]
        {
            let path = format!("{path}{range}");
            let one = theirs.client.get(&path);
            let other = ours.get(&path).expect(200).json();
            if one.status == 204 {
                // Prometheus returns no body for a query without a selector.
                assert_eq!(other["data"], json!([]), "{path}");
            } else {
                assert_eq!(one.expect(200).json(), other, "{path}");
            }
        }
    }

    assert_eq!(find(&mut ours, "latency").as_array().unwrap().len(), 20);
}
