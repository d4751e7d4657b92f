//! The endpoints besides queries that clients of Prometheus and M3 call: syntax, status, federation
//! and query statistics.

use crate::blocks::flushing;
use crate::harness::{
    Client, Node, PATIENCE, encode_form, gunzip, in_parallel, now_ms, parse_exposition, peer,
    until, wait_until, write_body,
};
use crate::limits::start_with;
use crate::prometheus::{Prometheus, free_addr, remote_read};
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::{Value, json};
use std::time::Duration;

/// Queries to compare with Prometheus' formatting. Each selector has at most one matcher, since
/// older versions do not sort them.
const TO_FORMAT: [&str; 9] = [
    "sum(rate(a[5m]))by(job)/1",
    "-{__name__=~\"a.*\"} offset -5m",
    "sum by (job) (rate(http_requests_total{code='500'}[5m])) / on (job) group_left () sum by (job) \
     (rate(http_requests_total[5m])) + 1 > bool 5",
    "quantile_over_time(0.99, sum without (instance) (rate(http_requests_total{code='500'}[5m] offset \
     1w))[1h:5m] @ end())",
    "histogram_quantile(0.99, sum by (le, job, handler, instance, method, namespace) \
     (rate(http_request_duration_seconds_bucket{job=~'.+'}[5m]))) * 1000",
    "first_of_the_operands_of_a_chain ^ second_of_the_operands_of_a_chain ^ third_of_the_operands ^ \
     fourth_of_the_operands ^ fifth",
    "count_values('version', build_information_of_all_services) unless ignoring (version) \
     (build_information_of_all_services == 1 or build_information_of_old_services)",
    "label_join(label_replace(up, 'a_long_name', '$1', 'instance', '(.*):.*'), 'another_long_name', \
     ',', 'a_long_name', 'job')",
    "(a_metric_with_a_long_name + a_metric_with_a_longer_name * a_metric_with_the_longest_name_of_all) \
     % (a_metric_with_a_long_name - 3)",
];

fn data(client: &mut Client, path: &str, form: &[(&str, &str)]) -> Value {
    let response = client.get(&format!("{path}?{}", encode_form(form))).expect(200).json();
    assert_eq!(response["status"], "success", "{response}");
    response["data"].clone()
}

#[test]
fn queries_are_formatted_as_in_prometheus() {
    let Some(program) = peer("prometheus") else { return };
    let mut theirs = Prometheus::run(&program, free_addr(), "");
    let node = Node::start(&["--cores", "0"]);
    for query in TO_FORMAT {
        let form = [("query", query)];
        let wanted = data(&mut theirs.client, "/api/v1/format_query", &form);
        assert_eq!(data(&mut node.client(), "/api/v1/format_query", &form), wanted);
        let posted = node.client().post_form("/prometheus/api/v1/format_query", &form).expect(200);
        assert_eq!(posted.json()["data"], wanted);
    }
}

#[test]
fn syntax_as_prometheus_and_m3_show_it() {
    let node = Node::start(&["--cores", "0"]);
    let client = &mut node.client();
    let form = [("query", "sum by (job) (a{b=~'c'}) > on (d) rate(e[5m] offset 1m) - 3")];
    let tree = data(client, "/api/v1/parse_query", &form);
    let name = |name: &str| json!({"name": "__name__", "type": "=", "value": name});
    let selector = json!({
        "type": "vectorSelector", "name": "a", "offset": 0, "timestamp": null, "startOrEnd": null,
        "anchored": false, "smoothed": false, "offsetExpr": null,
        "matchers": [name("a"), {"name": "b", "type": "=~", "value": "c"}],
    });
    let wanted = json!({
        "type": "aggregation", "op": "sum", "param": null, "grouping": ["job"], "without": false,
        "expr": selector,
    });
    assert_eq!(tree["lhs"], wanted);
    let wanted = json!({
        "card": "one-to-one", "labels": ["d"], "on": true, "include": [],
        "fillValues": {"lhs": null, "rhs": null},
    });
    assert_eq!((&tree["op"], &tree["matching"]), (&json!(">"), &wanted));
    let wanted = json!({
        "type": "call", "func": {
            "name": "rate", "argTypes": ["matrix"], "variadic": 0, "returnType": "vector",
        },
        "args": [{
            "type": "matrixSelector", "name": "e", "range": 300_000, "offset": 60_000,
            "timestamp": null, "startOrEnd": null, "anchored": false, "smoothed": false,
            "matchers": [name("e")], "rangeExpr": null, "offsetExpr": null,
        }],
    });
    assert_eq!(tree["rhs"]["lhs"], wanted);
    assert_eq!(tree["rhs"]["matching"], Value::Null, "a number has no labels");
    assert_eq!(tree["rhs"]["rhs"], json!({"type": "numberLiteral", "val": "3"}));

    let mut m3s = |path: &str, query: &str| {
        client.get(&format!("{path}?{}", encode_form(&[("query", query)]))).expect(200).json()
    };
    let fetch = json!({"name": "fetch"});
    let rate = json!({"name": "rate", "children": [fetch]});
    let wanted = json!({"name": "-", "children": [rate, {"name": "scalar"}]});
    assert_eq!(m3s("/api/v1/parse", "rate(a[5m]) - 3"), wanted);
    for query in ["rate(a[5m]) > 10", "10 < rate(a[5m])", "(rate(a[5m]) > 10)"] {
        let wanted = json!({"query": rate, "threshold": {"comparator": ">", "value": 10}});
        assert_eq!(m3s("/api/v1/threshold", query), wanted, "{query}");
    }
    assert_eq!(m3s("/api/v1/threshold", "rate(a[5m])"), json!({"query": rate}));

    for path in ["format_query", "parse_query", "parse", "threshold"] {
        for query in ["", "sum(", "rate(a)"] {
            let path = format!("/api/v1/{path}?{}", encode_form(&[("query", query)]));
            let text = client.get(&path).expect(400).json()["error"].to_string();
            assert!(text.contains("parse error: "), "{text}");
        }
    }
}

/// Writes `count` series of `metric` with a sample at each of `times`; half of them are of job `b`.
fn write(node: &Node, metric: &str, count: usize, times: &[i64]) {
    let mut writer = WriteRequestWriter::default();
    for number in 0..count {
        let id = number.to_string();
        let job = ["a", "b"][number % 2];
        let samples: Vec<_> = times.iter().map(|ms| (*ms, number as f64)).collect();
        writer.push(&[("__name__", metric), ("id", &id), ("job", job)], &samples);
    }
    node.client().remote_write(&writer.body()).expect(200);
}

#[test]
fn cardinality_of_all_cores() {
    let node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    write(&node, "small", 10, &[now - 1000, now]);
    write(&node, "large", 300, &[now]);
    write(&node, "medium", 40, &[now]);

    let client = &mut node.client();
    let status = data(client, "/api/v1/status/tsdb", &[("limit", "3")]);
    let list = |name: &str| {
        let list = status[name].as_array().unwrap().iter();
        let pair = |one: &Value| (one["name"].as_str().unwrap().to_owned(), one["value"].as_u64());
        list.map(pair).collect::<Vec<_>>()
    };

    let wanted = |list: &[(&str, u64)]| {
        list.iter().map(|(name, value)| ((*name).to_owned(), Some(*value))).collect::<Vec<_>>()
    };
    let head = &status["headStats"];
    assert_eq!((&head["numSeries"], &head["numLabelPairs"]), (&json!(350), &json!(3 + 300 + 2)));
    assert_eq!(head["chunkCount"], 350);

    let bound = |name: &str| head[name].as_i64().unwrap();
    assert!(bound("minTime") <= now - 1000 && bound("maxTime") >= now, "{head}");
    let metrics = wanted(&[("large", 300), ("medium", 40), ("small", 10)]);
    assert_eq!(list("seriesCountByMetricName"), metrics);
    let values = wanted(&[("id", 300), ("__name__", 3), ("job", 2)]);
    assert_eq!(list("labelValueCountByLabelName"), values);

    // Each series has `job` and one letter.
    let bytes = list("memoryInBytesByLabelName");
    assert!(bytes.contains(&("job".to_owned(), Some(350 * 4))), "{bytes:?}");
    let pairs = wanted(&[("__name__=large", 300), ("job=a", 175), ("job=b", 175)]);
    assert_eq!(list("seriesCountByLabelValuePair"), pairs);

    let restricted =
        [("M3-Restrict-By-Tags-JSON", r#"{"match":[{"name":"job","type":"EQUAL","value":"a"}]}"#)];
    for path in ["tsdb", "active_queries", "top_queries"] {
        let path = format!("/api/v1/status/{path}");
        let why = client.send("GET", &path, &restricted, b"").expect(400).text();
        assert!(why.contains("may see only some"), "{why}");
    }

    for (limit, why) in [("0", "positive"), ("x", "positive"), ("10001", "exceed 10000")] {
        let path = format!("/api/v1/status/tsdb?limit={limit}");
        let text = client.get(&path).expect(400).json()["error"].to_string();
        assert!(text.contains(why), "{text}");
    }
}

/// The parameters and the lists of VictoriaMetrics' cardinality explorer.
#[test]
fn cardinality_of_some_series() {
    let node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    write(&node, "large", 300, &[now]);
    write(&node, "small", 10, &[now]);
    let client = &mut node.client();
    let mut status = |form: &[(&str, &str)]| data(client, "/api/v1/status/tsdb", form);
    let one = |name: &str, value: u64| json!({"name": name, "value": value});
    let all = status(&[("topN", "2"), ("focusLabel", "job")]);
    assert_eq!((&all["totalSeries"], &all["totalLabelValuePairs"]), (&json!(310), &json!(930)));
    assert_eq!(all["seriesCountByFocusLabelValue"], json!([one("a", 155), one("b", 155)]));
    assert_eq!(all["seriesCountByLabelName"], json!([one("__name__", 310), one("id", 310)]));

    let form =
        [("match[]", "{job='a',id=~'.'}"), ("match[]", "small{id='1'}"), ("focusLabel", "id")];
    let some = status(&form);
    assert_eq!((&some["totalSeries"], &some["headStats"]["numSeries"]), (&json!(11), &json!(11)));
    let metric = |name: &str, value: u64| json!({"name": name, "value": value, "requestsCount": 0, "lastRequestTimestamp": 0});
    assert_eq!(some["seriesCountByMetricName"], json!([metric("small", 6), metric("large", 5)]));
    assert_eq!(some["seriesCountByFocusLabelValue"][0], one("0", 2));
    assert_eq!(some["labelValueCountByLabelName"][0], one("id", 6));
    assert_eq!(some["seriesCountByLabelValuePair"][0], one("job=a", 10));
    assert_eq!(status(&[("match[]", "nothing")])["totalSeries"], 0);
    assert_eq!(
        all["seriesCountByLabelValuePair"],
        status(&[("topN", "2")])["seriesCountByLabelValuePair"]
    );

    let today = &m3_metric::Timestamp(now * 1_000_000).to_string()[..10];
    assert_eq!(status(&[("date", today)])["totalSeries"], 310);
    for (form, why) in [
        (("date", "2200-01-01"), "in the future"),
        (("date", "tomorrow"), "a day is expected"),
        (("match[]", "{job="), "match[]"),
        (("match[]", "{}"), "match[]"),
    ] {
        let path = format!("/api/v1/status/tsdb?{}", encode_form(&[form]));
        let text = client.get(&path).expect(400).json()["error"].to_string();
        assert!(text.contains(why), "{text}");
    }
}

#[test]
fn block_files_are_listed_while_their_samples_are_still_in_memory() {
    let node = Node::start(&flushing("0"));
    let mut times = now_ms() - 600_000..;
    until("a flush", PATIENCE, || {
        write(&node, "growing", 500, &Vec::from_iter(times.by_ref().take(2)));
        (node.metric("m3ring_flushes_total") > 0.0).then_some(())
    });

    let blocks = data(&mut node.client(), "/api/v1/status/tsdb/blocks", &[]);
    assert!(blocks["blocks"][0]["stats"]["numBytes"].as_u64() > Some(0), "{blocks}");
}

#[test]
fn cardinality_of_a_day_covers_memory_and_block_files() {
    let node = Node::start(&flushing("0,1"));
    let days = [0, 1, 2].map(|ago| (now_ms() / 86_400_000 - ago) * 86_400_000);
    write(&node, "ended", 3000, &[days[2]]);

    let mut times = days[1]..;
    // Samples are read from their files once a later flush has dropped them from memory.
    until("three flushes of each core", PATIENCE, || {
        write(&node, "growing", 2000, &Vec::from_iter(times.by_ref().take(20)));
        (node.metric("m3ring_flushes_total") >= 6.0).then_some(())
    });
    write(&node, "growing", 2500, &[days[0]]);
    node.client().remote_write(&write_body(&[(&[("job", "a")], &[(days[0], 1.0)])])).expect(200);

    let status = |ms: Option<i64>, form: &[(&str, &str)]| {
        let date = ms.map(|ms| m3_metric::Timestamp(ms * 1_000_000).to_string()[..10].to_owned());
        let form = [&[("date", date.as_deref().unwrap_or_default())], form].concat();
        data(&mut node.client(), "/api/v1/status/tsdb", &form)
    };
    assert_eq!(days.map(|ms| status(Some(ms), &[])["totalSeries"].take()), [2501, 2000, 3000]);
    assert_eq!(status(Some(0), &[])["totalSeries"], 0);

    // Both ways of counting agree where they count the same series. The selectors overlap.
    let form = [
        ("match[]", "growing"),
        ("match[]", "growing{job='a'}"),
        ("focusLabel", "job"),
        ("limit", "3"),
    ];
    let [mut of_day, mut in_memory] = [Some(days[0]), None].map(|day| status(day, &form));
    of_day["headStats"] = Value::Null;
    in_memory["headStats"] = Value::Null;
    assert_eq!(of_day, in_memory);
}

#[test]
fn status_endpoints_describe_the_node() {
    let node = Node::start(&["--cores", "0"]);
    let client = &mut node.client();
    let mut data = |path: &str| data(client, &format!("/api/v1/{path}"), &[]);
    let runtime = data("status/runtimeinfo");
    assert_eq!((&runtime["GOMAXPROCS"], &runtime["corruptionCount"]), (&json!(1), &json!(0)));
    assert_eq!(runtime["storageRetention"], "100y", "of the implicit namespace");

    let flags = data("status/flags");
    assert!(flags.as_object().unwrap().values().all(Value::is_string));
    assert_eq!(flags["query.lookback-delta"], "5m");

    // The harness spreads its nodes over the machine's CPUs.
    let cpus = format!("1 (cpus [{}])", flags["io.cores"].as_str().unwrap());
    assert!(node.stderr().contains(&cpus), "{cpus}: {}", node.stderr());
    assert_eq!(flags["cores"], flags["io.cores"], "a flag is also listed under its own name");

    let yaml = data("status/config")["yaml"].as_str().unwrap().to_owned();
    assert!(yaml.contains("\n    timeout: 30s\n"), "{yaml}");
    assert_eq!(data("features")["promql_functions"]["rate"], true);
    assert_eq!(data("status/tsdb/blocks"), json!({"blocks": []}));
    assert_eq!(data("status/walreplay")["current"], 0);

    let targets = json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}});
    assert_eq!(data("targets?state=active"), targets);
    assert_eq!(data("alertmanagers")["activeAlertmanagers"], json!([]));
    for path in ["targets/metadata", "notifications"] {
        assert_eq!(data(path), json!([]), "{path}");
    }

    client.get("/api/v1/notifications/live").expect(204);
}

#[test]
fn federation_returns_the_newest_samples() {
    let node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    write(&node, "a", 2, &[now - 3000, now - 2000]);
    write(&node, "b", 2, &[now - 2000]);
    write(&node, "old", 2, &[now - 400_000]);

    let labels = [("__name__", "ended"), ("job", "a")];
    let stale = f64::from_bits(m3_metric::STALE_NAN_BITS);
    node.client()
        .remote_write(&write_body(&[(&labels, &[(now - 2000, 1.0), (now - 1000, stale)])]));

    let form = [("match[]", "{job=~\".+\"}"), ("match[]", "b{id=\"1\"}")];
    let path = format!("/federate?{}", encode_form(&form));
    let client = &mut node.client();
    let response = client.get(&path).expect(200);
    assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));

    let time = now - 2000;
    let wanted = format!(
        "# TYPE a untyped\na{{id=\"0\",job=\"a\",instance=\"\"}} 0 {time}\n\
         a{{id=\"1\",job=\"b\",instance=\"\"}} 1 {time}\n# TYPE b untyped\n\
         b{{id=\"0\",job=\"a\",instance=\"\"}} 0 {time}\n\
         b{{id=\"1\",job=\"b\",instance=\"\"}} 1 {time}\n"
    );
    assert_eq!(response.text(), wanted);

    let accept = [("Accept", "application/openmetrics-text;version=1.0.0;q=0.6,text/plain;q=0.5")];
    let response = client.send("GET", &path, &accept, b"").expect(200);
    assert!(response.text().ends_with("\n# EOF\n"), "{}", response.text());
    let why = client.get("/federate?match[]=b%7B").expect(400).text();
    assert!(why.contains("match[]"), "{why}");
}

/// The expected numbers follow Prometheus 3.14: a sample counts once for every window that contains
/// it.
#[test]
fn query_stats_count_samples() {
    let node = Node::start(&["--cores", "0,1"]);
    let times: Vec<i64> = (0..10).map(|at| 1_700_000_000_000 + at * 10_000).collect();
    write(&node, "a", 4, &times);

    let client = &mut node.client();
    let mut samples = |query: &str| {
        let range = [("start", "1700000030"), ("end", "1700000080"), ("step", "10")];
        let form = [&[("query", query)][..], &range, &[("stats", "all")]].concat();
        let stats = data(client, "/api/v1/query_range", &form)["stats"].clone();
        assert!(stats["timings"]["evalTotalTime"].as_f64().unwrap() > 0.0, "{stats}");
        let samples = &stats["samples"];
        assert!(samples["peakSamples"].as_u64().unwrap() > 0, "{stats}");
        ["totalQueryableSamples", "samplesRead"].map(|name| samples[name].as_u64().unwrap())
    };
    assert_eq!(samples("a"), [4 * 6, 4 * 6]);
    assert_eq!(samples("sum(count_over_time(a[30s]))"), [4 * 6 * 3, 4 * (3 + 5)]);
    assert_eq!(samples("a + a offset 10s"), [4 * 12, 4 * 12]);

    let plain = data(client, "/api/v1/query", &[("query", "a"), ("time", "1700000030")]);
    assert_eq!(plain.get("stats"), None);
}

/// Compares per-step sample counts with a Prometheus that reads the same samples from the node. No
/// sample lies on a window's edge, because Prometheus 2 includes the left edge.
#[test]
fn samples_of_each_step_are_those_of_prometheus() {
    let Some(program) = peer("prometheus") else { return };
    let node = Node::start(&["--cores", "0,1"]);
    let times: Vec<i64> = (0..20).map(|at| 1_700_000_000_000 + at * 10_000).collect();
    write(&node, "a", 4, &times);

    let mut theirs = Prometheus::run(&program, free_addr(), &remote_read(&node));
    let mut ours = node.client();
    let range = [("start", "1700000093"), ("end", "1700000153"), ("step", "20"), ("stats", "all")];
    let instant = [("time", "1700000103"), ("stats", "all")];

    let mut same = |path: &str, query: &str, form: &[(&str, &str)]| {
        let form = [&[("query", query)], form].concat();
        let [wanted, got] = [&mut theirs.client, &mut ours].map(|client| {
            let samples = data(client, path, &form)["stats"]["samples"].clone();
            ["totalQueryableSamples", "totalQueryableSamplesPerStep"]
                .map(|name| samples[name].clone())
        });
        assert_eq!(got, wanted, "{path} {query}");
        assert!(wanted[1].as_array().is_some_and(|steps| !steps.is_empty()), "{wanted:?}");
    };

    for query in [
        "a",
        "nothing",
        "sum(a) by (job) + 1",
        "a + a offset 10s",
        "a @ 1700000050",
        "sum(count_over_time(a[45s]))",
        "rate(a[1m]) + rate(a{id='1'}[1m])",
        "sum_over_time(a[35s] @ 1700000058)",
        "max_over_time(a[58s:7s])",
        "max_over_time(sum(a)[58s:7s])",
        "max_over_time(rate(a[25s])[58s:7s])",
        "max_over_time(max_over_time(a[25s:4s])[58s:7s])",
        "quantile_over_time(scalar(sum(a)) / 100, a[35s])",
        "absent_over_time(a[35s])",
    ] {
        same("/api/v1/query_range", query, &range);
        same("/api/v1/query", query, &instant);
    }

    for query in ["a[35s]", "a[58s:7s]", "sum(a)[58s:7s]"] {
        same("/api/v1/query", query, &instant);
    }
    let form = [&[("query", "rate(a[45s])")][..], &range[..3], &[("stats", "true")]].concat();
    let samples = data(&mut ours, "/api/v1/query_range", &form)["stats"]["samples"].clone();
    assert_eq!(samples.get("totalQueryableSamplesPerStep"), None);
}

/// The trace has VictoriaMetrics' format.
#[test]
fn query_traces_show_each_stage() {
    let node = Node::start(&["--cores", "0,1"]);
    let times: Vec<i64> = (0..20).map(|at| 1_700_000_000_000 + at * 10_000).collect();
    write(&node, "a", 40, &times);

    let client = &mut node.client();
    let query = "sum(rate(a[1m])) + count(a{id!='7'})";
    let range = [("start", "1700000100"), ("end", "1700000150"), ("step", "10")];
    let parts = |work: &Value| work["children"].as_array().unwrap().clone();
    let took = |work: &Value| work["duration_msec"].as_f64().unwrap();

    for wanted in ["trace", "explain"] {
        let form = [&[("query", query), (wanted, "1")], &range[..]].concat();
        let path = format!("/api/v1/query_range?{}", encode_form(&form));
        let trace = client.get(&path).expect(200).json()["trace"].clone();
        assert_eq!(trace["message"], query);

        let steps = parts(&trace);
        let words =
            ["parse", "plan", "fetch 2 selectors", "merge the partial", "write 1 series with 6"];
        assert_eq!(steps.len(), words.len(), "{trace}");

        for (step, words) in steps.iter().zip(words) {
            assert!(step["message"].as_str().unwrap().starts_with(words), "{step}");
        }

        let sum: f64 = steps.iter().map(took).sum();
        assert!(sum > 0.0 && sum <= took(&trace) + 0.01, "{trace}");
        let selectors = parts(&steps[2]);
        let rate = "{__name__=\"a\"}[1m], Rate, sum";
        assert_eq!(selectors[0]["message"], rate);

        let counted = |selector: &Value, what: &str| -> u64 {
            let of_core = |core: &Value| {
                let text = core["message"].as_str().unwrap().to_owned();
                let before = text.split(what).next().unwrap().trim();
                before.rsplit(' ').next().unwrap().parse::<u64>().unwrap()
            };
            assert_eq!(parts(selector).len(), 2, "one for each core");
            parts(selector).iter().map(of_core).sum()
        };
        assert_eq!([0, 1].map(|at| counted(&selectors[at], " series,")), [40, 39]);
        assert!(counted(&selectors[0], " samples;") >= 40 * 10);
    }

    let plain = client.query("a", 1_700_000_100.0).expect(200).json();
    assert_eq!(plain.get("trace"), None);
    let why = client.get("/api/v1/query?query=a&trace=perhaps").expect(400).text();
    assert!(why.contains("\\\"trace\\\""), "{why}");
}

/// The search endpoints that Grafana's autocompletion calls, in Prometheus' NDJSON format.
#[test]
fn names_are_found_by_fuzzy_search() {
    let node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    for metric in ["node_cpu_seconds_total", "node_memory_bytes", "process_cpu_seconds_total"] {
        write(&node, metric, 4, &[now]);
    }
    write(&node, "long_gone", 1, &[now - 30 * 24 * 3_600_000]);
    let page = b"# TYPE up gauge\n# HELP up Whether it is.\nup 1\n";
    node.client().send("POST", "/api/v1/import/prometheus", &[], page).expect(204);
    let find = |what: &str, form: &[(&str, &str)]| -> Vec<Value> {
        let path = format!("/api/v1/search/{what}?{}", encode_form(form));
        let response = node.client().get(&path).expect(200);
        let lines = "application/x-ndjson; charset=utf-8";
        assert_eq!(response.header("content-type"), Some(lines));
        response.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let end = |has_more: bool| json!({"status": "success", "has_more": has_more});
    let names = |lines: &[Value]| -> Vec<String> {
        let results = lines.iter().filter_map(|line| line["results"].as_array()).flatten();
        results.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    };
    let up = json!({"results": [{"name": "up", "type": "gauge", "help": "Whether it is."}]});
    let request = [("search[]", "UP"), ("case_sensitive", "false"), ("include_metadata", "true")];
    assert_eq!(
        find("metric_names", &request)[0]["results"].as_array().unwrap().last(),
        up["results"].get(0)
    );
    let cpu =
        find("metric_names", &[("search[]", "pcpu"), ("search[]", "node_c"), ("sort_by", "score")]);
    assert_eq!(names(&cpu), ["node_cpu_seconds_total", "process_cpu_seconds_total"]);
    let all = find("metric_names", &[("limit", "3"), ("batch_size", "2")]);
    let count = |line: &Value| line["results"].as_array().map(Vec::len);
    assert_eq!(all.iter().map(count).collect::<Vec<_>>(), [Some(2), Some(1), None]);
    assert_eq!((all.last(), names(&all).len()), (Some(&end(true)), 3));
    assert_eq!(names(&find("label_names", &[("search[]", "jb")])), ["job"]);
    let value = [("label", "id"), ("match[]", "node_memory_bytes"), ("search[]", "3")];
    let value = find("label_values", &[&value[..], &[("include_score", "1")]].concat());
    assert_eq!(value, [json!({"results": [{"value": "3", "score": 1}]}), end(false)]);
    assert_eq!(find("metric_names", &[("search[]", "gone")]), [json!({"results": []}), end(false)]);

    for (path, why) in [
        ("label_values", "missing required parameter"),
        ("metric_names?sort_by=score", "requires search[]"),
        ("metric_names?sort_dir=asc", "sort_dir is only valid"),
        ("metric_names?fuzz_threshold=101", "must be 0-100"),
        ("metric_names?limit=10001", "not exceed 10000"),
        ("metric_names?fuzz_alg=soundex", "must be one of"),
    ] {
        let text = node.client().get(&format!("/api/v1/search/{path}")).expect(400).text();
        assert!(text.contains(why), "{path}: {text}");
    }
}

/// VictoriaMetrics' endpoint, plus the parameter `unusedFor`.
#[test]
fn unused_metrics_are_listed() {
    let mut node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    for metric in ["read_often", "read_once", "never_read"] {
        write(&node, metric, 4, &[now]);
    }
    let queries = ["read_often", "rate(read_often[1m]) + read_once", "{__name__=~'read_of.*'}"];
    for query in queries {
        node.client().query(query, now as f64 / 1e3).expect(200);
    }
    node.client().get("/api/v1/series?match[]=never_read").expect(200);
    let path = "/api/v1/status/metric_names_stats";
    let records = |node: &Node, form: &[(&str, &str)]| {
        let response =
            node.client().get(&format!("{path}?{}", encode_form(form))).expect(200).json();
        assert!(response["statsCollectedRecordsTotal"].is_u64(), "{response}");
        let records = response["records"].as_array().unwrap().clone();
        let pair = |one: &Value| {
            let count = &one["queryRequestsCount"];
            let last = &one["lastRequestTimestamp"];
            assert_eq!(count == 0, last == 0, "{one}");
            (one["metricName"].as_str().unwrap().to_owned(), count.as_u64().unwrap())
        };
        records.iter().map(pair).collect::<Vec<_>>()
    };
    let named = |list: &[(&str, u64)]| {
        list.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect::<Vec<_>>()
    };
    let all = named(&[("never_read", 0), ("read_once", 1), ("read_often", 3)]);
    assert_eq!(records(&node, &[]), all);
    assert_eq!(records(&node, &[("unusedFor", "30d")]), all[..1]);
    assert_eq!(records(&node, &[("le", "1"), ("match_pattern", "once|often")]), all[1..2]);
    assert_eq!(records(&node, &[("limit", "2")]), all[..2]);

    assert!(node.terminate().0.success());
    node.restart(&["--cores", "0"]);
    assert_eq!(records(&node, &[]), all, "it outlives a restart");
    node.client().post_form("/api/v1/admin/status/metric_names_stats/reset", &[]).expect(204);
    assert_eq!(records(&node, &[("le", "0")]).len(), 3);
    for (name, value) in [("le", "-1"), ("limit", "x"), ("unusedFor", "x"), ("match_pattern", "(")]
    {
        let path = format!("{path}?{}", encode_form(&[(name, value)]));
        node.client().get(&path).expect(400);
    }
}

/// Checks that the node returns a pprof profile and keeps serving queries while it records one.
#[test]
#[ignore = "system"]
fn cpu_profile_is_recorded_under_load() {
    let node = Node::start(&["--cores", "0,1"]);
    let times: Vec<i64> = (0..100).map(|at| 1_700_000_000_000 + at * 60_000).collect();
    write(&node, "busy", 500, &times);
    let download = || node.client().get("/debug/pprof/profile?seconds=2");
    let record = || {
        std::thread::scope(|scope| {
            let profile = scope.spawn(download);
            let query = "quantile_over_time(0.5, busy[1h])";
            while !profile.is_finished() {
                // The result cache would leave nothing to profile.
                let range = [("start", "1700003600"), ("end", "1700005900"), ("step", "20")];
                let form: Vec<_> =
                    [("query", query), ("nocache", "1")].into_iter().chain(range).collect();
                node.client()
                    .get(&format!("/api/v1/query_range?{}", encode_form(&form)))
                    .expect(200);
            }
            profile.join().unwrap().expect(200)
        })
    };

    // A node that gets little CPU in those two seconds has too few samples for every function.
    wait_until("one profile has the functions of queries and of storage", || {
        let file = record();
        assert_eq!(file.header("content-disposition"), Some("attachment; filename=\"cpu.prof\""));
        let bytes = gunzip(&file.body);
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("nanoseconds"));
        ["m3_query::", "window.rs", "m3_dbnode::storage"].iter().all(|part| text.contains(part))
    });

    for seconds in ["0", "x", "601", "-1"] {
        let why = node.client().get(&format!("/debug/pprof/profile?seconds={seconds}")).expect(400);
        assert!(why.text().contains("from 1 to 600"), "{}", why.text());
    }
}

/// M3's own tests check the names of the archive's members.
#[test]
fn debug_dump_has_all_members() {
    let node = Node::start(&["--cores", "0"]);
    let responses = in_parallel(2, |_| node.client().get("/debug/dump"));
    let mut statuses = [responses[0].status, responses[1].status];
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 429], "one profile at a time");

    let dump = responses.into_iter().find(|response| response.status == 200).unwrap().body;
    let text = String::from_utf8_lossy(&dump);
    for name in ["cpu.prof", "heap.prof", "goroutine.prof", "host.json", "namespace.json"] {
        assert_eq!(text.matches(name).count(), 2, "{name}: the member, and its entry in the list");
    }

    assert!(text.contains("m3ring_series") && text.contains("GOMAXPROCS"));
}

#[test]
#[ignore = "system"]
fn a_query_of_one_series_yields_and_times_out() {
    let node = Node::start(&["--cores", "0"]);
    let times: Vec<i64> = (0..50_000).map(|at| 1_700_000_000_000 + at * 1000).collect();
    write(&node, "long", 1, &times);

    // Each query reads some 10^11 samples: stored ones, or those of a subquery.
    for windows in ["long[30d]", "vector(time())[1d:1s]"] {
        let query = format!("count_over_time(mad_over_time({windows})[10d:1s])");
        let form = [("query", &*query), ("time", "1701000000"), ("timeout", "1s")];
        let response = node.client().post_form("/api/v1/query", &form).expect(503).json();
        assert_eq!(response["errorType"], "timeout", "{query}");
        // The only core is free again.
        write(&node, "other", 1, &times[..1]);
    }
}

/// A query that would take hours.
const ENDLESS: &str = "quantile_over_time(0.5, endless[1h:1s])";

#[test]
fn queries_are_listed_canceled_and_logged() {
    let config = "coordinator: {middleware: {logging: {threshold: 1ms}}, query: {timeout: 600s}}\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let times: Vec<i64> = (0..200).map(|at| 1_700_000_000_000 + at * 60_000).collect();
    write(&node, "endless", 200, &times);
    let form = [("query", ENDLESS), ("start", "1700001000"), ("end", "1700011900"), ("step", "1")];
    let path = format!("/api/v1/query_range?{}", encode_form(&form));
    let headers = [("X-Dashboard-Uid", "board"), ("X-Panel-Id", "7"), ("X-Grafana-Org-Id", "1")];
    let client = &mut node.client();
    let mut running = |what: &str, count: usize| {
        until(what, PATIENCE, || {
            let list = client.get("/api/v1/status/active_queries").expect(200).json();
            let list = list["data"].as_array().unwrap().clone();
            (list.len() == count).then_some(list)
        })
    };
    std::thread::scope(|scope| {
        let request = scope.spawn(|| node.client().send("GET", &path, &headers, b""));
        let query = running("the query to be listed", 1).remove(0);
        assert_eq!((&query["query"], &query["dashboard_uid"]), (&json!(ENDLESS), &json!("board")));
        assert_eq!((&query["step"], &query["panel_id"]), (&json!(1000), &json!("7")));
        let id = query["id"].as_str().unwrap();
        let cancel = || node.client().post_form("/api/v1/admin/queries/cancel", &[("id", id)]);
        cancel().expect(200);
        let response = request.join().unwrap().expect(499).json();
        assert_eq!(
            (&response["errorType"], &response["error"]),
            (&json!("canceled"), &json!("query was canceled"))
        );
        cancel().expect(404);
    });
    // A query also ends when its client disconnects.
    let mut leaving = node.client();
    leaving.write_raw(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).unwrap();
    running("the query to be listed", 1);
    drop(leaving);
    running("the query to end", 0);

    let top = client.get("/api/v1/status/top_queries?topN=1&maxLifetime=1h").expect(200).json();
    for list in ["topByCount", "topByAvgDuration", "topBySumDuration", "topByAvgMemoryUsage"] {
        let first = &top[list][0];
        assert_eq!((&first["query"], &first["count"]), (&json!(ENDLESS), &json!(2)), "{list}");
        assert_eq!(first["timeRangeSeconds"], 10_900);
    }
    let logged = until("the log to name both", PATIENCE, || {
        let text = node.stderr();
        (text.matches("slow query").count() >= 2).then_some(text)
    });
    assert!(logged.contains("board") && logged.contains("canceled"), "{logged}");
    let metrics = parse_exposition(&node.metrics_text());
    assert_eq!(
        (metrics["m3ring_queries_running"], metrics["m3ring_slow_queries_total"]),
        (0.0, 2.0)
    );
    client.post_form("/api/v1/admin/queries/cancel", &[("id", "zz")]).expect(400);
}

/// The work stops even in the middle of a fetch.
#[test]
fn work_stops_when_the_client_disconnects() {
    let node = Node::start(&["--cores", "0,1"]);
    let times: Vec<i64> = (0..200).map(|at| 1_700_000_000_000 + at * 60_000).collect();
    write(&node, "slow", 2000, &times);

    let tasks = || -> f64 {
        let metrics = parse_exposition(&node.metrics_text());
        metrics.iter().filter(|(name, _)| name.starts_with("m3ring_tasks")).map(|(_, n)| n).sum()
    };
    let form = encode_form(&[
        ("query", "quantile_over_time(0.5, slow[4h])"),
        ("start", "1700001000"),
        ("end", "1700011900"),
        ("step", "1"),
        ("timeout", "600s"),
    ]);
    let mut leaving = node.client();
    let head = format!("GET /api/v1/query_range?{form} HTTP/1.1\r\nHost: x\r\n\r\n");
    leaving.write_raw(head.as_bytes()).unwrap();

    // The number of tasks cannot tell when the fetch has begun, since the node's own tasks come and
    // go. The whole query takes many times this CPU time.
    wait_until("the query to run", || node.metric("m3ring_queries_running") == 1.0);
    let begun = node.cpu();
    wait_until("the cores to work", || node.cpu() >= begun + Duration::from_millis(300));
    let working = tasks();

    // The connection, and the work on each core, are three tasks. One more or less may be the
    // node's own.
    drop(leaving);
    wait_until("the cores to stop", || tasks() <= working - 2.0);
    wait_until("the query to end", || node.metric("m3ring_queries_running") == 0.0);
    assert_eq!(node.metric("coordinator_fetch_success"), 0.0, "the query has run to its end");
}

/// Runs Debian's promtool with its usual query commands.
#[test]
fn promtool_queries_work() {
    let Some(promtool) = peer("promtool") else { return };
    let node = Node::start(&["--cores", "0,1"]);
    let now = now_ms();
    write(&node, "a", 4, &[now - 2000, now - 1000]);

    let url = format!("http://{}", node.api);
    for (args, wanted) in [
        (["query", "instant", &url, "sum(a)"], "{} => 6 @"),
        (["query", "range", &url, "count(a)"], "4 @["),
        (["query", "series", "--match=a", &url], "id=\"3\""),
        (["query", "labels", &url, "job"], "a\nb\n"),
    ] {
        let output = std::process::Command::new(&promtool).args(args).output().unwrap();
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && text.contains(wanted), "{args:?}: {text}");
    }
}

#[test]
fn features_and_duration_expressions_are_listed_as_in_prometheus() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let features = client.get("/api/v1/features").expect(200).json();
    for (group, name) in
        [("promql", "anchored"), ("promql_operators", "</"), ("templating_functions", "humanize")]
    {
        assert_eq!(features["data"][group][name], true, "{group}.{name}");
    }

    let tree = client.post_form("/api/v1/parse_query", &[("query", "x[(step() + 1m) * 2]")]).json();
    let number = |val, unit| json!({"type": "numberLiteral", "val": val, "duration": unit});
    let node = |op, lhs, rhs, wrapped| {
        json!({"type": "durationExpr", "op": op, "wrapped": wrapped,
            "lhs": lhs, "rhs": rhs})
    };
    let sum = node("+", node("step", json!(null), json!(null), false), number("60", true), true);
    assert_eq!(tree["data"]["rangeExpr"], node("*", sum, number("2", false), false));
}
