//! Limits that protect the node: what they reject, what they allow, and their error messages.

use crate::harness::{
    Client, Node, PATIENCE, Program, TempDir, assert_contains, escape, now_ms, peer, until,
    wait_until, write_body,
};
use crate::prometheus::free_addr;
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::{Value, json};
use std::sync::Arc;

/// A body of `count` series `metric{n}` with one sample each.
pub fn series(metric: &str, first: usize, count: usize, ms: i64) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for n in first..first + count {
        writer.push(&[("__name__", metric), ("n", &n.to_string())], &[(ms, n as f64)]);
    }
    writer.body()
}

/// Starts a node with a configuration file.
pub fn start_with(config: &str, args: &[&str]) -> Node {
    let dir = Arc::new(TempDir::new("limits"));
    let file = dir.path().join("m3ring.yml");
    std::fs::write(&file, config).unwrap();
    Node::start_in(&dir, &[&["-f", file.to_str().unwrap()], args].concat())
}

#[test]
fn a_full_namespace_rejects_new_series_and_serves_the_others() {
    let node = start_with("limits: { seriesPerNamespaceMax: 100 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms();
    client.remote_write(&series("known", 0, 100, now - 2000)).expect(200);

    let rejected = client.remote_write(&series("flood", 0, 50, now - 1000)).expect(429);
    assert!(rejected.text().contains("retryable_errors: count=50"), "{}", rejected.text());
    assert!(rejected.text().contains("limits.seriesPerNamespaceMax"), "{}", rejected.text());

    client.remote_write(&series("known", 0, 100, now)).expect(200);
    let metrics = node.metrics_text();
    assert!(metrics.contains("m3ring_series{namespace=\"implicit\"} 100"), "{metrics}");
    assert_eq!(client.value("count(known)", now), "100");
    let flood = client.instant("flood", now);
    assert_eq!(flood["data"]["result"].as_array().unwrap().len(), 0);
}

#[test]
#[ignore = "system"]
fn only_memory_and_time_bound_an_aggregation_unless_a_limit_is_set() {
    let mut node = start_with("{}", &["--cores", "0"]);
    let now = now_ms();
    for first in (0..5).map(|part| part * 20_001) {
        node.client().remote_write(&series("many", first, 20_001, now)).expect(200);
    }

    for query in ["count(many)", "count(many >= 0)", "count(sum by (n) (many))"] {
        assert_eq!(node.client().value(query, now), "100005", "{query}");
    }

    let assert_rejected = |node: &Node, query: &str, headers: &[(&str, &str)], words: &str| {
        let path = format!("/api/v1/query?query={}", escape(query));
        assert_contains(&node.client().send("GET", &path, headers, b"").text(), &[words]);
    };
    assert_rejected(&node, "many", &[], "series_limit=100000");
    assert_rejected(&node, "count(many)", &[("M3-Limit-Max-Series", "9")], "series_limit=9,");

    for (config, query, words) in [
        ("query: {dialect: m3}", "count(many)", "series_limit=100000"),
        ("limits: {perQuery: {maxFetchedSeries: 100000}}", "count(many)", "series_limit=100000"),
        (
            "limits: {perQuery: {maxMemoryBytes: 8MiB}}",
            "count(sum by (n) (many))",
            "maxMemoryBytes",
        ),
    ] {
        std::fs::write(node.dir().path().join("m3ring.yml"), format!("coordinator: {{{config}}}"))
            .unwrap();
        node.restart(&["--cores", "0", "-f", "m3ring.yml"]);
        assert_rejected(&node, query, &[], words);
    }

    assert_eq!(node.client().value("count(many)", now), "100005");
}

/// vmagent drops a batch of samples if the response has status 400 or 409. After any other error it
/// retries the batch forever.
#[test]
fn a_full_namespace_does_not_block_vmagent() {
    let node = start_with("limits: { seriesPerNamespaceMax: 3 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms();
    let mut writer = WriteRequestWriter::default();
    for n in ["1", "2", "3", "4"] {
        writer.push(&[("__name__", "many"), ("n", n)], &[(now, 1.0)]);
    }
    let zstd = crate::companions::zstd(writer.message());
    for (agent, encoding, body, status) in [
        ("vmagent", "zstd", zstd, 409),
        ("vmagent", "snappy", writer.body(), 400),
        ("Prometheus/3.0.0", "snappy", writer.body(), 429),
    ] {
        let headers = [("User-Agent", agent), ("Content-Encoding", encoding)];
        let response = client.send("POST", "/api/v1/write", &headers, &body).expect(status);
        assert!(response.text().contains("limits.seriesPerNamespaceMax"), "{}", response.text());
    }

    let Some(vmagent) = peer("vmagent") else { return };
    let own = free_addr();
    let args = format!(
        "-httpListenAddr={own} -remoteWrite.queues=1 -remoteWrite.url=http://{}/api/v1/write",
        node.api
    );
    let args: Vec<_> = args.split(' ').map(str::to_owned).collect();
    let _agent = Program::run(&vmagent, &args, node.dir().path());
    // vmagent sends each round as a separate batch, with the three known series and one too many.
    for value in ["2", "3", "4"] {
        let page: String = (1..=4).map(|n| format!("many{{n=\"{n}\"}} {value}\n")).collect();
        until("vmagent takes the samples", PATIENCE, || {
            Client::new(own)
                .try_send("POST", "/api/v1/import/prometheus", &[], page.as_bytes())
                .ok()
        });
        wait_until("vmagent delivers them", || {
            let found = client.get("/api/v1/query?query=min(many)").json();
            found["data"]["result"][0]["value"][1] == value
        });
    }
}

#[test]
fn labels_over_the_limits_are_rejected_and_the_other_series_stored() {
    let config =
        "limits: { labelsPerSeriesMax: 3, labelNameBytesMax: 8, labelValueBytesMax: 16 }\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let mut client = node.client();
    let now = now_ms();
    let one = [(now, 1.0)];
    let long = "v".repeat(17);

    let cases: [(&[(&str, &str)], &str); 3] = [
        (
            &[("__name__", "a"), ("b", "1"), ("c", "1"), ("d", "1")],
            "too many labels: count=4, max=3",
        ),
        (
            &[("__name__", "a"), ("a_long_name", "1")],
            "label literal is too long: nameLength=11, valueLength=1, maxLength=8",
        ),
        (
            &[("__name__", "a"), ("b", &long)],
            "label literal is too long: nameLength=1, valueLength=17, maxLength=16",
        ),
    ];

    for (labels, text) in cases {
        let good: &[(&str, &str)] = &[("__name__", "good"), ("n", text.get(..15).unwrap())];
        let rejected =
            client.remote_write(&write_body(&[(good, &one), (labels, &one)])).expect(400);
        assert!(rejected.text().contains(text), "{}", rejected.text());
        assert!(rejected.text().contains("count=1"), "{}", rejected.text());
    }

    assert_eq!(client.value("count({__name__=~\".+\"})", now), "2", "two texts begin alike");
}

#[test]
fn at_the_memory_limit_writes_and_queries_are_rejected_for_now() {
    // No process fits into this limit, so the node exceeds it from its first measurement on.
    let node = start_with("memory: { limit: 1000000 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let body = write_body(&[]);
    let rejected = until("the limit to be noticed", PATIENCE, || {
        let response = client.remote_write(&body);
        (response.status == 503).then_some(response)
    });
    assert_eq!(rejected.header("retry-after"), Some("5"));
    assert!(rejected.text().contains("memory limit reached"), "{}", rejected.text());

    let query = client.query("vector(1)", 0.0).expect(429);
    assert!(query.text().contains("memory.limit is 0 MiB"), "{}", query.text());
    client.get("/health").expect(200);
    let metrics = node.metrics_text();
    assert!(metrics.contains("m3ring_memory_refused_total{what=\"query\"} 1"), "{metrics}");
}

/// How far the node may exceed its memory limit, because of writes that arrive between two
/// measurements of its memory.
const SLACK_MIB: u64 = 48;

#[test]
fn the_replay_after_a_crash_stays_within_the_memory_limit() {
    let args = ["--io.workers", "4", "-f", "m3ring.yml"];
    let mut node = start_with("memory: { limit: 160000000 }\n", &args[..2]);
    let now = now_ms();
    node.client().remote_write(&series("before", 0, 100, now)).expect(200);

    node.kill();
    node.restart(&args);
    wait_until("the log is replayed", || node.client().get("/ready").status == 200);
    assert_eq!(node.client().value("count(before)", now), "100");
    assert!(node.peak_mib() < 160, "{} MiB were resident", node.peak_mib());
}

#[test]
#[ignore = "system"]
fn a_flood_of_series_stays_within_the_memory_limit_and_the_node_recovers() {
    let node = start_with("memory: { limit: 160000000 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms();
    let mut write = |name, first| {
        let body = series(name, first, 2000, now);
        until("the write to be accepted", PATIENCE, || {
            let response = client.remote_write(&body);
            (response.status != 503).then(|| response.expect(200))
        });
    };

    // Writes new series until the node has had to evict some.
    let evictions = || node.metric("m3ring_memory_reclaims_total{result=\"evicted\"}");
    let mut stored = 0;
    while evictions() == 0.0 {
        assert!(stored < 2_000_000, "the limit is never reached");
        for _ in 0..10 {
            write("flood", stored);
            stored += 2000;
        }
    }

    write("after", 0);
    wait_until("queries to be served", || {
        client.query("count(after)", now as f64 / 1e3).status == 200
    });
    assert_eq!(client.value("count(after)", now), "2000");

    let peak = node.peak_mib();
    assert!(peak < 160 + SLACK_MIB, "{peak} MiB were resident");
    println!("{stored} series were stored, {peak} MiB were resident");
}

#[test]
fn a_query_that_needs_more_memory_than_there_is_fails_and_gives_it_back() {
    let node = start_with("memory: { limit: 200000000 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms();
    for first in (0..10_000).step_by(2000) {
        client.remote_write(&series("wide", first, 2000, now - 4_000_000)).expect(200);
    }

    // 10,000 series at 4,000 steps: 40 M samples.
    let end = now / 1000;
    let path = format!(
        "/api/v1/query_range?query=last_over_time(wide[2h])&start={}&end={end}&step=1",
        end - 4000
    );
    for query in [path.as_str(), &path.replace("[2h])", "[2h])*2")] {
        let response = client.get(query);
        assert_eq!(response.status, 429, "{:.300}", response.text());
        assert!(response.text().contains("memory limit reached"), "{}", response.text());
        assert!(response.header("retry-after").is_some());
    }

    let peak = node.peak_mib();
    wait_until("the memory to be free again", || {
        client.remote_write(&series("wide", 0, 10, now)).status == 200
    });
    assert_eq!(client.value("count(last_over_time(wide[2h]))", now), "10000");
    assert!(peak < 200 + SLACK_MIB, "{peak} MiB were resident");
    println!("{peak} MiB were resident at most");
}

/// Changes the query limits of a running node, by setting the key `m3db.query.limits` through M3's
/// key-value API.
fn set_query_limits(node: &Node, value: &Value) {
    let body = json!({ "key": "m3db.query.limits", "value": value, "commit": true });
    node.client().post_json("/api/v1/kvstore", &body.to_string()).expect(200);
}

#[test]
fn limits_of_all_queries_change_while_the_node_runs() {
    let config = "db: { limits: { maxRecentlyQueriedSeriesBlocks: { value: 1000 } } }\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let now = now_ms();
    node.client().remote_write(&series("read", 0, 20, now)).expect(200);
    let query = |headers: &[(&str, &str)]| {
        let path = format!("/api/v1/query?query=count(read)&time={}", now as f64 / 1e3);
        node.client().send("GET", &path, headers, b"")
    };
    let blocks = |limit: Value| json!({ "maxRecentlyQueriedSeriesBlocks": limit });
    assert_eq!(query(&[]).expect(200).header("m3-waited"), None);

    // The limit counts what queries have read within `lookbackSeconds`. Changing that time resets
    // the count, so the query above does not count: the next one reads 20 of the 30 allowed, and
    // the one after it exceeds the limit.
    set_query_limits(&node, &blocks(json!({ "limit": 30, "lookbackSeconds": 86400 })));
    query(&[]).expect(200);
    let rejected = query(&[]).expect(400).text();
    let text = "query aborted due to limit: name=docs-matched, limit=30, current=";
    assert!(rejected.contains(text) && rejected.contains("within=24h0m0s"), "{rejected}");
    assert!(rejected.contains("db.limits.maxRecentlyQueriedSeriesBlocks"), "{rejected}");

    set_query_limits(&node, &blocks(json!({ "forceExceeded": true })));
    let rejected = query(&[]).expect(400).text();
    assert_contains(&rejected, &["query aborted due to forced limit: name=docs-matched"]);
    node.client().get("/api/v1/labels").expect(200);

    let waits = json!({ "limit": 10000, "lookbackSeconds": 5, "forceWaited": true });
    set_query_limits(&node, &json!({ "maxRecentlyQueriedSeriesDiskRead": waits }));
    let waited = query(&[]).expect(200);
    let header = waited.header("m3-waited");
    assert_eq!(header, Some("{\"waitedIndex\":0,\"waitedSeriesRead\":20}"));
    let rejected = query(&[("M3-Limit-Require-No-Wait", "true")]).expect(400).text();
    assert_contains(&rejected, &["operation waited for permits when requiring no waiting"]);

    let metadata = json!({ "maxRecentlyQueriedMetadataRead": { "limit": 2 } });
    set_query_limits(&node, &metadata);
    let rejected = node.client().get("/api/v1/label/n/values").expect(400).text();
    assert!(rejected.contains("name=metadata-read, limit=2"), "{rejected}");
    query(&[("M3-Limit-Require-No-Wait", "true")]).expect(200);

    let negative = blocks(json!({ "limit": -1 }));
    let body = json!({ "key": "m3db.query.limits", "value": negative, "commit": true });
    let why = node.client().post_json("/api/v1/kvstore", &body.to_string()).expect(400).text();
    assert!(why.contains("query limit requires limit >= 0 (-1)"), "{why}");
    assert!(node.metric("m3ring_query_limit_refused_total{limit=\"docs-matched\"}") >= 2.0);
}

#[test]
fn limits_of_all_queries_outlive_a_restart() {
    let mut node = Node::start(&["--cores", "0"]);
    let now = now_ms();
    node.client().remote_write(&series("read", 0, 5, now)).expect(200);
    set_query_limits(&node, &json!({ "maxRecentlyQueriedSeriesDiskRead": { "limit": 5 } }));
    for _ in 0..2 {
        let rejected = node.client().query("read", now as f64 / 1e3).expect(400).text();
        assert!(rejected.contains("name=disk-series-read, limit=5"), "{rejected}");
        node.restart(&["--cores", "0"]);
    }

    set_query_limits(&node, &json!({}));
    node.client().query("read", now as f64 / 1e3).expect(200);
}

#[test]
fn results_that_take_too_much_memory_are_rejected() {
    let range = "/api/v1/query_range?query=read&start=1700000000&end=1700003000&step=1&lookback=1h";
    let small = "/api/v1/query?query=count(read)&time=1700000000";

    for (config, status, text) in [
        (
            "coordinator: { limits: { perQuery: { maxMemoryBytes: 1000000 } } }\n",
            422,
            "more than 1000000 bytes, the limit of one query",
        ),
        ("memory: { queriesLimit: 1000000 }\n", 429, "raise memory.queriesLimit"),
    ] {
        let node = start_with(config, &["--cores", "0,1"]);
        node.client().remote_write(&series("read", 0, 100, 1_700_000_000_000)).expect(200);
        for _ in 0..3 {
            let rejected = node.client().get(range).expect(status);
            assert!(rejected.text().contains(text), "{}", rejected.text());
            assert_eq!(rejected.header("retry-after").is_some(), status == 429);
            node.client().get(small).expect(200);
        }

        let held = || node.metric("m3ring_queries_memory_bytes");
        wait_until("the memory is released", || held() == 0.0);
    }
}
