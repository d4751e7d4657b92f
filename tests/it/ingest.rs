//! The other ingestion protocols: what each kind of sender sends can be queried afterwards.

use crate::harness::{Client, Node, Response, assert_contains, gzip, now_ms};
use crate::limits::start_with;
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use serde_json::{Value, json};

const V2: [(&str, &str); 3] = [
    ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "2.0.0"),
];
const OTLP: &str = "/api/v1/otlp/v1/metrics";

/// The values of a query at a time, by the label `by`.
fn values_by(client: &mut Client, query: &str, by: &str, ms: i64) -> Vec<(String, String)> {
    let response = client.instant(query, ms);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let result = response["data"]["result"].as_array().unwrap().iter();
    let mut found: Vec<_> =
        result.map(|one| (text(&one["metric"][by]), text(&one["value"][1]))).collect();
    found.sort();
    found
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect()
}

#[test]
fn telegraf_s_influxdb_output() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();

    // What it sends at its start.
    let response = client.post_form("/query", &[("q", "CREATE DATABASE \"telegraf\"")]).expect(200);
    assert_eq!(response.json(), json!({"results": [{"statement_id": 0}]}));

    for method in ["GET", "HEAD"] {
        let response = client.send(method, "/ping", &[], b"").expect(204);
        assert!(response.header("x-influxdb-version").unwrap().starts_with("1."));
    }

    let body = format!(
        "cpu,cpu=cpu0,host=a usage_idle=98.5,usage_user=1.5 {ms}000000\n\
         system,host=a load1=0.25,n_cpus=2i,uptime_format=\" 1:02\" {ms}000000\n"
    );
    let headers = [("Content-Type", "text/plain; charset=utf-8"), ("Content-Encoding", "gzip")];
    let response = client.send("POST", "/write?db=telegraf", &headers, &gzip(body.as_bytes()));
    assert!(response.expect(204).body.is_empty());

    assert_eq!(
        values_by(&mut client, "{host=\"a\"}", "__name__", ms),
        pairs(&[
            ("cpu_usage_idle", "98.5"),
            ("cpu_usage_user", "1.5"),
            ("system_load1", "0.25"),
            ("system_n_cpus", "2"),
        ])
    );

    // Version 2 of the output; `precision` is a parameter in both.
    let body = format!("mem,host=b used=7u {}", ms / 1000);
    let path = "/api/v2/write?org=o&bucket=b&precision=s";
    client.send("POST", path, &[("Authorization", "Token t")], body.as_bytes()).expect(204);
    assert_eq!(values_by(&mut client, "mem_used", "host", ms), pairs(&[("b", "7")]));
}

#[test]
fn influx_lines_that_cannot_be_stored() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();
    let mut post = |path: &str, body: &str| client.send("POST", path, &[], body.as_bytes());
    let error =
        |response: Response| response.expect(400).json()["error"].as_str().unwrap().to_owned();
    let good = format!("m,a=good v=1 {ms}000000");
    let response = error(post("/write", &format!("{good}\nnot a line\n")));
    assert_eq!(
        response,
        "partial write: unable to parse 'not a line': invalid field format (line 2) dropped=1"
    );

    let ahead = format!("m v=1 {}", ms / 1000 + 864_000);
    let response = error(post("/api/v1/influxdb/write?precision=s", &ahead));
    assert!(response.starts_with("datapoint too far in future"), "{response}");
    assert_eq!(error(post("/write", "")), "empty request body");
    assert!(error(post("/write?precision=d", &good)).contains("invalid precision"));

    let response = post("/api/v2/write", "bad").expect(400).json();
    assert_eq!(response["code"], "invalid");
    assert!(response["message"].as_str().unwrap().starts_with("unable to parse 'bad'"));
    assert_eq!(values_by(&mut client, "m_v", "a", ms), pairs(&[("good", "1")]));
    client.get("/query?q=SHOW+MEASUREMENTS").expect(400);
}

#[test]
fn the_first_requests_of_influxdb_clients() {
    let mut node = Node::start(&[]);
    let health = node.client().get("/health").expect(200).json();
    assert_eq!((&health["name"], &health["status"]), (&json!("influxdb"), &json!("pass")));
    assert!(health["uptime"].is_string());

    let list = |node: &Node| {
        let response = node.client().get("/query?q=show+databases%3B").expect(200).json();
        let series = &response["results"][0]["series"][0];
        assert_eq!((&series["name"], &series["columns"]), (&json!("databases"), &json!(["name"])));
        series["values"].clone()
    };
    assert_eq!(list(&node), json!([]));

    for statement in ["CREATE DATABASE \"my plant\" WITH DURATION 30d", "create database b;"] {
        let response = node.client().post_form("/query", &[("q", statement)]).expect(200);
        assert_eq!(response.json(), json!({"results": [{"statement_id": 0}]}));
    }

    assert_eq!(list(&node), json!([["my plant"], ["b"]]));
    node.restart(&[]);
    assert_eq!(list(&node), json!([["my plant"], ["b"]]));
    for statement in ["CREATE DATABASE", "CREATE DATABASE c; CREATE DATABASE d"] {
        node.client().post_form("/query", &[("q", statement)]).expect(400);
    }
}

/// An OTLP request: for each scope its name and a metric.
fn scopes(scopes: &[(&str, Value)]) -> String {
    let scopes: Vec<_> = scopes
        .iter()
        .map(|(name, metric)| json!({"scope": {"name": name}, "metrics": [metric]}))
        .collect();
    json!({"resourceMetrics": [{"scopeMetrics": scopes}]}).to_string()
}

#[test]
fn two_things_of_one_name() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let ms = now_ms();
    let calls = |value: u32| {
        let point = json!({"asInt": value.to_string(), "timeUnixNano": format!("{ms}000000")});
        json!({"name": "calls", "gauge": {"dataPoints": [point]}})
    };
    let body = scopes(&[("otelgrpc", calls(5)), ("otelconnect", calls(7))]);
    assert_eq!(client.post_json(OTLP, &body).expect(200).json(), json!({}));

    let found = values_by(&mut client, "calls", "otel_scope_name", ms);
    assert_eq!(found, pairs(&[("otelconnect", "7"), ("otelgrpc", "5")]));

    // These have the same labels. The last one wins, and the response reports that.
    let body = scopes(&[("x", calls(5)), ("x", calls(7)), ("x", calls(8))]);
    let partial = &client.post_json(OTLP, &body).expect(200).json()["partialSuccess"];
    assert_eq!(partial["rejectedDataPoints"], "2");
    let why = partial["errorMessage"].as_str().unwrap();
    assert_contains(why, &["{__name__=\"calls\"}", "5 was overwritten by 7"]);

    let page = format!("twice 1 {ms}\ntwice 2 {ms}\n");
    let path = "/api/v1/import/prometheus";
    let response = client.send("POST", path, &[], page.as_bytes()).expect(204);
    let header = response.header("m3-samples-overwritten").unwrap();
    assert!(header.starts_with("count=1, last=") && header.contains("twice"), "{header}");
    assert!(node.metrics_text().contains("\nm3ring_samples_overwritten_total 3\n"));
}

#[test]
fn samples_without_a_time_are_of_now() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    for round in 0..3 {
        let mut writer = WriteRequestWriter::default();
        writer.push(&[("__name__", "v1")], &[(0, f64::from(round))]);
        client.remote_write(&writer.body()).expect(200);
        let mut writer = Request2Writer::default();
        writer.push(&[("__name__", "v2")], &[(0, f64::from(round))]);
        client.send("POST", "/api/v1/write", &V2, &writer.body()).expect(204);
    }

    let point = json!({"asDouble": 2});
    let body = scopes(&[("x", json!({"name": "otlp", "gauge": {"dataPoints": [point]}}))]);
    client.post_json(OTLP, &body).expect(200);
    for name in ["v1", "v2", "otlp"] {
        assert_eq!(values_by(&mut client, name, "", now_ms()), pairs(&[("", "2")]), "{name}");
        assert_eq!(values_by(&mut client, name, "", 1000), []);
    }
}

#[test]
fn points_of_otlp_are_counted_as_points() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();
    let histogram = |ms: i64| {
        json!({"timeUnixNano": format!("{ms}000000"), "count": 3, "sum": 2.0,
            "bucketCounts": [1, 1, 1], "explicitBounds": [1, "Infinity"]})
    };
    let points = [histogram(ms), histogram(ms + 864_000_000), histogram(ms + 864_000_000)];
    let metric = json!({"name": "h", "histogram":
        {"aggregationTemporality": 2, "dataPoints": points}});
    let body = scopes(&[("x", metric)]);
    let partial = &client.post_json(OTLP, &body).expect(200).json()["partialSuccess"];
    assert_eq!(partial["rejectedDataPoints"], "2", "{partial}");
    assert_eq!(values_by(&mut client, "h_bucket", "le", ms), pairs(&[("+Inf", "3"), ("1", "1")]));

    // What exporters offer besides gzip.
    let snappy = snap::raw::Encoder::new().compress_vec(body.as_bytes()).unwrap();
    for (encoding, body) in [("snappy", snappy), ("zstd", zstd(body.as_bytes()))] {
        let headers = [("Content-Type", "application/json"), ("Content-Encoding", encoding)];
        let response = client.send("POST", OTLP, &headers, &body).expect(200);
        assert_eq!(response.json()["partialSuccess"]["rejectedDataPoints"], "2");
    }
}

#[test]
fn parameters_of_an_import() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let then = now_ms() - 7_200_000;
    let path = "/api/v1/import/prometheus";
    let target = format!("{path}?timestamp={then}&extra_label=site=paris&extra_label=job=backup");
    let page = "size_bytes{job=\"x\"} 123\n# EOF\nfiles 4\n# EOF\n";
    client.send("POST", &target, &[], page.as_bytes()).expect(204);

    for (name, value) in [("size_bytes", "123"), ("files", "4")] {
        let query = format!("{name}{{job=\"backup\"}}");
        assert_eq!(values_by(&mut client, &query, "site", then), pairs(&[("paris", value)]));
        assert_eq!(values_by(&mut client, name, "site", now_ms()), []);
    }

    client.send("POST", &format!("{path}?timestamp=soon"), &[], b"a 1").expect(400);
    // Every write endpoint accepts such labels.
    let target = "/write?extra_label=site=rome&precision=ms";
    client.send("POST", target, &[], format!("m v=1 {then}").as_bytes()).expect(204);
    assert_eq!(values_by(&mut client, "m_v", "site", then), pairs(&[("rome", "1")]));
}

#[test]
fn remote_write_2() {
    for cores in ["0", "0,1"] {
        let node = Node::start(&["--cores", cores]);
        let mut client = node.client();
        let ms = now_ms();
        let written = |response: &Response| {
            ["samples", "histograms", "exemplars"].map(|what| {
                let name = format!("x-prometheus-remote-write-{what}-written");
                response.header(&name).map(|count| count.parse::<u64>().unwrap())
            })
        };

        // Again and again, so that the sender's texts and series are known.
        for round in 0..5 {
            let mut writer = Request2Writer::default();
            for number in 0..500 {
                let pod = format!("pod-{number}");
                let labels = [("__name__", "requests_total"), ("job", "api"), ("pod", &pod)];
                writer.push(&labels, &[(ms - 4000 + round * 1000, f64::from(number))]);
            }
            let response = client.send("POST", "/api/v1/write", &V2, &writer.body()).expect(204);
            assert_eq!(written(&response), [Some(500), Some(0), Some(0)], "cores {cores}");
        }

        let query = "sum(count_over_time(requests_total[1m]))";
        assert_eq!(values_by(&mut client, query, "", ms), pairs(&[("", "2500")]));
        assert_eq!(values_by(&mut client, "sum(requests_total)", "", ms), pairs(&[("", "124750")]));

        // The response reports what is not stored, and the rest is stored.
        let mut writer = Request2Writer::default();
        writer.push(&[("__name__", "fine")], &[(ms, 1.0)]);
        writer.push_with(&[("__name__", "native")], &[], &[(3, b"\x08\x01")]);
        writer.push(&[("__name__", "ahead")], &[(ms + 864_000_000, 1.0)]);

        let response = client.send("POST", "/api/v1/write", &V2, &writer.body()).expect(400);
        assert_eq!(written(&response), [Some(1), Some(0), Some(0)]);
        assert!(response.text().contains("bad_request_errors: count=2"), "{}", response.text());
        assert_eq!(values_by(&mut client, "fine", "__name__", ms), pairs(&[("fine", "1")]));

        let unknown = [("Content-Type", "application/x-protobuf;proto=other.Request")];
        let response = client.send("POST", "/api/v1/write", &unknown, &writer.body()).expect(415);
        assert!(response.text().contains("io.prometheus.write.v2.Request"));
    }
}

/// A zstd frame whose blocks are not compressed.
fn zstd(data: &[u8]) -> Vec<u8> {
    let mut frame = b"\x28\xb5\x2f\xfd\x00\x58".to_vec();
    for block in data.chunks(100_000) {
        frame.extend(&((block.len() as u32) << 3).to_le_bytes()[..3]);
        frame.extend(block);
    }
    frame.extend([1, 0, 0]);
    frame
}

#[test]
fn vmagent_s_zstd() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let ms = now_ms();
    let headers = [
        ("Content-Type", "application/x-protobuf"),
        ("Content-Encoding", "zstd"),
        ("X-VictoriaMetrics-Remote-Write-Version", "1"),
    ];

    let mut writer = WriteRequestWriter::default();
    for number in 0..3000 {
        let pod = format!("pod-{number}");
        writer.push(&[("__name__", "up"), ("pod", &pod)], &[(ms, 1.0)]);
    }

    for _ in 0..3 {
        client.send("POST", "/api/v1/write", &headers, &zstd(writer.message())).expect(200);
    }

    assert_eq!(values_by(&mut client, "sum(up)", "", ms), pairs(&[("", "3000")]));
    // It sends snappy from then on if it is rejected.
    let response = client.send("POST", "/api/v1/write", &headers, b"x").expect(400);
    assert!(response.text().contains("zstd: corrupt input"));
}

#[test]
fn otlp() {
    let node = start_with("otlp: { promoteResourceAttributes: host.name, delta: reject }\n", &[]);
    let mut client = node.client();
    let ms = now_ms();
    let metric = |name: &str, temporality: u32, value: u32| {
        json!({"name": name, "unit": "s", "sum": {
            "aggregationTemporality": temporality, "isMonotonic": true,
            "dataPoints": [{"asInt": value.to_string(), "timeUnixNano": format!("{ms}000000"),
                "attributes": [{"key": "http.route", "value": {"stringValue": "/a"}}]}]}})
    };

    let export = |metrics: &[Value]| {
        json!({"resourceMetrics": [{
            "resource": {"attributes": [
                {"key": "service.name", "value": {"stringValue": "cart"}},
                {"key": "host.name", "value": {"stringValue": "h1"}}]},
            "scopeMetrics": [{"metrics": metrics}]}]})
        .to_string()
    };
    let response = client.post_json(OTLP, &export(&[metric("cpu.time", 2, 7)])).expect(200);
    assert_eq!(response.json(), json!({}));

    let found = values_by(
        &mut client,
        "cpu_time_seconds_total{job=\"cart\",http_route=\"/a\"}",
        "host_name",
        ms,
    );
    assert_eq!(found, pairs(&[("h1", "7")]));
    assert_eq!(values_by(&mut client, "target_info", "job", ms), pairs(&[("cart", "1")]));

    // A part that cannot be stored is a partial success; a whole request is an error.
    let both = export(&[metric("cpu.time", 2, 8), metric("delta", 1, 8)]);
    let partial = &client.post_json(OTLP, &both).expect(200).json()["partialSuccess"];
    assert_eq!(partial["rejectedDataPoints"], "1");
    assert!(partial["errorMessage"].as_str().unwrap().contains("\"delta\": otlp.delta rejects"));

    let response = client.post_json(OTLP, &export(&[metric("delta", 1, 8)])).expect(400).json();
    assert_eq!(response["code"], 3);

    // Protobuf, as the collector sends it: a gauge `g` of 1.5.
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let mut point = vec![3 << 3 | 1];
    point.extend((ms * 1_000_000).to_le_bytes());
    point.push(4 << 3 | 1);
    point.extend(1.5_f64.to_le_bytes());

    let metric = [field(1, b"g"), field(5, &field(1, &point))].concat();
    let body = field(1, &field(2, &field(2, &metric)));
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "gzip")];
    let response = client.send("POST", OTLP, &headers, &gzip(&body)).expect(200);
    assert_eq!((response.header("content-type"), response.body.len()), (Some(headers[0].1), 0));
    assert_eq!(values_by(&mut client, "g", "__name__", ms), pairs(&[("g", "1.5")]));

    client.send("POST", OTLP, &headers[..1], b"\x0a\xff").expect(400);
    client.send("POST", OTLP, &[], &body).expect(415);
}

#[test]
fn metric_metadata_survives_a_restart() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let page = b"# HELP fuel_litres How much is left.\n# TYPE fuel_litres gauge\nfuel_litres 1\n";
    let text = "/api/v1/import/prometheus";
    node.client().send("POST", text, &[], page).expect(204);

    let mut body = WriteRequestWriter::default();
    body.push(&[("__name__", "trips_total")], &[(now_ms(), 1.0)]);
    let headers = [("Prometheus-Metric-Type", "counter")];
    let write = "/api/v1/prom/remote/write";
    node.client().send("POST", write, &headers, &body.body()).expect(200);

    let headers = [("Prometheus-Metric-Type", "meter")];
    node.client().send("POST", write, &headers, &body.body()).expect(400);

    for _ in 0..2 {
        let mut client = node.client();
        let mut metadata = |params| {
            client.get(&format!("/api/v1/metadata{params}")).expect(200).json()["data"].take()
        };
        let fuel = json!({"fuel_litres": [
            {"type": "gauge", "help": "How much is left.", "unit": ""}]});
        assert_eq!(metadata("?metric=fuel_litres"), fuel);
        assert_eq!(metadata("?limit=1"), fuel);
        assert_eq!(metadata("")["trips_total"][0]["type"], "counter");
        assert_eq!(metadata("?metric=other"), json!({}));
        assert!(client.get("/api/v1/metadata?limit=a").expect(400).text().contains("a number"));

        node.terminate();
        node.restart(&["--cores", "0"]);
    }
}

#[test]
fn a_text_exposition_is_imported() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let path = "/api/v1/import/prometheus";
    let page = node.metrics_text();
    client.send("POST", path, &[("Content-Encoding", "gzip")], &gzip(page.as_bytes())).expect(204);

    let lines = page.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count();
    let ms = now_ms();
    let count = values_by(&mut client, "count({__name__=~\".+\"})", "", ms);
    assert_eq!(count, pairs(&[("", &lines.to_string())]));

    let response = client.send("POST", path, &[], b"fine 1\nbad{ 2\n").expect(400);
    assert_contains(&response.text(), &["line 2: expected the name of a label"]);
    assert!(
        values_by(&mut client, "fine", "", ms).is_empty(),
        "an invalid exposition is rejected as a whole"
    );
}

/// After some rounds these series are recognized by the bytes that are sent.
#[test]
fn known_series_get_the_same_responses_as_new_ones() {
    for cores in ["0", "0,1"] {
        let node = Node::start(&["--cores", cores]);
        let mut client = node.client();
        let begin_ms = now_ms() - 10_000;
        let page = |client: &mut Client, page: String| {
            client.send("POST", "/api/v1/import/prometheus", &[], page.as_bytes()).expect(204)
        };

        for (round, ms) in (0..40).zip(begin_ms..) {
            let same = format!("m_v{{job=\"t\"}} 1 {ms}\nm_v{{ job=\"t\" }} 1 {ms}\n");
            let response = page(&mut client, format!("# HELP m_v round {round}\n{same}"));
            assert_eq!(response.header("m3-samples-overwritten"), None);

            let lines = format!("m,job=i v=2,w=9 {ms}\nm,job=i\\ 2 w=9,v=3 {ms}\n");
            client.send("POST", "/write?precision=ms", &[], lines.as_bytes()).expect(204);
            for (job, value) in [("o", 4), ("p", 5)] {
                let point = json!({"asDouble": value, "timeUnixNano": format!("{ms}000000")});
                let metric = json!({"name": "m.v", "gauge": {"dataPoints": [point]}});
                let name = json!({"key": "service.name", "value": {"stringValue": job}});
                let body = json!({"resourceMetrics": [{"resource": {"attributes": [name]},
                    "scopeMetrics": [{"metrics": [metric]}]}]});
                client.post_json(OTLP, &body.to_string()).expect(200);
            }
        }

        let ms = begin_ms + 50;
        let sums = [("i", "80"), ("i 2", "120"), ("o", "160"), ("p", "200"), ("t", "40")];
        assert_eq!(values_by(&mut client, "sum_over_time(m_v[1m])", "job", ms), pairs(&sums));
        let twice = format!("m_v{{job=\"t\"}} 1 {ms}\nm_v{{ job=\"t\" }} 2 {ms}\n");
        assert!(page(&mut client, twice).header("m3-samples-overwritten").is_some());
    }
}
