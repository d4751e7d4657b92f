//! Queries over many series, whose evaluation is divided among the workers.

use crate::harness::{Client, Node, assert_contains, encode_form, gunzip, now_ms};
use crate::limits::start_with;
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::Histogram;
use serde_json::Value as Json;

pub const BY_POD: &str = "count(sum by (pod) (wide_total) > 100)";

/// Their values are exact, whatever the order of a sum.
const DIVIDED: [&str; 8] = [
    BY_POD,
    "histogram_quantile(0.5, sum by (pod, le) (wide_total)) and on (pod) info{pod='3'}",
    "sum by (app) (wide_total * on (pod) group_left (app) info)",
    "sum(max_over_time(wide_total[5m:1m]))",
    "quantile(0.9, wide_total)",
    "sum(wide_total * (wide_total > 5))",
    "max(wide_total / on () group_left () sum(info))",
    "sum(max_over_time(wide_total[5m:1m])) / max(max_over_time(wide_total[5m:1m]))",
];

const OTHERS: [&str; 4] = [
    "sum(wide_total * on (pod) group_left info{app='3'})",
    "wide_total * on (pod) group_left wide_total",
    // These duplicates match no series, and are an error only while the left side has samples.
    "wide_total * on (pod) group_left twice{pod='none'}",
    "wide_total offset 1d * on (pod) group_left twice{pod='none'}",
];

/// Writes an hour of 200 pods with 16 buckets each.
pub fn write(client: &mut Client, end_s: i64) {
    let samples = |first: i64| {
        Vec::from_iter(
            (0..16).map(|at| ((end_s - (15 - at) * 240) * 1000, ((first + at) % 23) as f64)),
        )
    };
    let mut writer = WriteRequestWriter::default();
    for number in 0..200 {
        let pod = number.to_string();
        let app = (number % 7).to_string();
        writer.push(&[("__name__", "info"), ("app", &app), ("pod", &pod)], &samples(1));
        for bound in 0..16 {
            let le = if bound == 15 { "+Inf".to_owned() } else { bound.to_string() };
            writer.push(
                &[("__name__", "wide_total"), ("le", &le), ("pod", &pod)],
                &samples(number + bound),
            );
        }
    }
    for copy in ["a", "b"] {
        writer.push(&[("__name__", "twice"), ("copy", copy), ("pod", "none")], &samples(1));
    }
    client.remote_write(&writer.body()).expect(200);
}

pub fn query(client: &mut Client, text: &str, end_s: i64, more: &str) -> Json {
    let form = encode_form(&[("query", text)]);
    let start_s = end_s - 3600;
    client
        .get(&format!(
            "/api/v1/query_range?{form}&start={start_s}&end={end_s}&step=10&nocache=1{more}"
        ))
        .json()
}

/// Compares the responses with those of one worker that reads every selector as it is written.
pub fn check_responses(client: &mut Client, end_s: i64) {
    let single = Node::start(&["--io.workers", "1"]);
    write(&mut single.client(), end_s);

    let mut errors = 0;
    for text in DIVIDED.into_iter().chain(OTHERS) {
        let expected = query(&mut single.client(), text, end_s, "&stats=all");
        let found = query(client, text, end_s, "");
        for field in ["/data/result", "/error", "/warnings", "/infos"] {
            assert_eq!(found.pointer(field), expected.pointer(field), "{field} of {text}");
        }
        errors += usize::from(found["status"] == "error");
    }
    assert_eq!(errors, 2);
}

#[test]
#[ignore = "system"]
fn responses_do_not_depend_on_the_workers() {
    let end_s = now_ms() / 1000;
    for workers in ["3", "32"] {
        let node = Node::start(&["--io.workers", workers]);
        let mut client = node.client();
        write(&mut client, end_s);
        check_responses(&mut client, end_s);

        let mut trace = |text| query(&mut client, text, end_s, "&trace=1")["trace"].to_string();
        DIVIDED.into_iter().for_each(|text| assert_contains(&trace(text), &["on several cores"]));
        assert_contains(&trace(DIVIDED[5]), &["copied from an equal selector"]);
        assert_contains(&trace(DIVIDED[6]), &["join / with a small side, on "]);
        assert_contains(&trace(DIVIDED[7]), &["copied from an equal subexpression"]);
        assert_contains(&trace(OTHERS[0]), &["pod=~"]);
    }
}

#[test]
fn a_large_result_has_the_same_bytes_from_several_cores() {
    let end_s = now_ms() / 1000;
    let nodes = ["1", "5"].map(|workers| Node::start(&["--io.workers", workers]));
    let [mut one, mut many] = nodes.each_ref().map(Node::client);
    write(&mut one, end_s);
    write(&mut many, end_s);

    let range = format!("query_range?start={}&end={end_s}&step=60&nocache=1", end_s - 3600);
    for request in [range, format!("query?time={end_s}")] {
        let path = format!("/api/v1/{request}&query=wide_total");
        assert_contains(&many.get(&format!("{path}&trace=1")).text(), &["as JSON, on 5 cores"]);

        for limit in [
            ("M3-Limit-Max-Returned-Series", "0"),
            ("M3-Limit-Max-Returned-Series", "2"),
            ("M3-Limit-Max-Returned-Datapoints", "1"),
        ] {
            let expected = one.send("GET", &path, &[limit], b"").expect(200).body;
            assert!(many.send("GET", &path, &[limit], b"").body == expected, "{path}, {limit:?}");
            let compressed = many.send("GET", &path, &[limit, ("Accept-Encoding", "gzip")], b"");
            assert!(gunzip(&compressed.body) == expected, "{path}, {limit:?}");
        }
    }
}

#[test]
fn many_workers_reach_a_limit_on_memory_only_if_one_does() {
    let end_s = now_ms() / 1000;
    let responses = ["1", "32"].map(|workers| {
        let config = "coordinator: {limits: {perQuery: {maxMemoryBytes: 4MiB}}}\n";
        let node = start_with(config, &["--io.workers", workers]);
        write(&mut node.client(), end_s);
        [
            BY_POD,
            "sum(topk by (pod) (1, wide_total))",
            "sum(info * on (pod) wide_total{le='1'} * on (pod) wide_total{le='2'})",
            "count(sum by (pod, le) (wide_total))",
        ]
        .map(|text| query(&mut node.client(), text, end_s, ""))
    });

    assert_eq!(
        responses[0].each_ref().map(|one| &one["status"]),
        ["success", "success", "success", "error"]
    );
    assert_eq!(responses[0], responses[1]);
}

#[test]
fn a_native_histogram_that_matches_nothing_in_a_join_still_raises_its_warning() {
    let end_s = now_ms() / 1000;
    let args = ["--io.workers", "8"];
    let mut node = Node::start(&args);
    write(&mut node.client(), end_s);
    let text = "sum(rate(wide_total[10m]) * on (pod) group_left info{app='3'})";
    assert_contains(
        &query(&mut node.client(), text, end_s, "&trace=1")["trace"].to_string(),
        &["pod=~"],
    );

    let labels = [("__name__", "wide_total"), ("le", "1"), ("pod", "0")];
    let mut writer = WriteRequestWriter::default();
    writer.push_histograms(&labels, &[(end_s * 1000 - 1, Histogram::default())]);
    node.client().remote_write(&writer.body()).expect(200);

    for place in ["in memory", "in a block file"] {
        let warnings = query(&mut node.client(), text, end_s, "")["warnings"].to_string();
        assert!(warnings.contains("mix of histograms and floats"), "{place}: {warnings}");
        node.terminate();
        node.restart(&args);
        assert_eq!(node.metric("m3ring_replay_samples_total"), 0.0);
    }
}
