//! A search with a `limit` returns the beginning of its whole result, and the cores list no more.

use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{Node, now_ms};
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::ops::Range;

const CORES: usize = 2;
/// Each core has several slices of them.
const SERIES: usize = 10_000;
const LISTED: &str = "m3ring_query_limit_read_total{limit=\"metadata-read\"}";

/// The labels `a` and `b` of a series. Without `a`, series have another order, and pairs are equal.
fn labels_of(number: usize) -> (String, String) {
    ((number * 7919 % SERIES).to_string(), (number / 2).to_string())
}

fn write(node: &Node, numbers: Range<usize>) {
    let mut writer = WriteRequestWriter::default();
    for (a, b) in numbers.map(labels_of) {
        writer.push(&[("__name__", "m"), ("a", &a), ("b", &b)], &[(now_ms(), 1.0)]);
    }
    node.client().remote_write(&writer.body()).expect(200);
}

fn check(node: &Node, path: &str, headers: &[(&str, &str)], all: impl Iterator<Item = Json>) {
    let all = Vec::from_iter(all);
    for limit in [0, 1, 2, 300, all.len()] {
        let before = node.metric(LISTED);
        let path = format!("/api/v1/{path}?match[]=m&limit={limit}");
        let found = node.client().send("GET", &path, headers, &[]).expect(200).json();

        let count = if limit == 0 { all.len() } else { limit.min(all.len()) };
        assert!(found["data"].as_array().unwrap() == &all[..count], "{path}, {headers:?}");
        let warnings = (count < all.len()).then_some(["results truncated due to limit"]);
        assert_eq!(found["warnings"], json!(warnings), "{path}");

        let listed = (node.metric(LISTED) - before) as usize;
        assert!((count..=CORES * (count + 1)).contains(&listed), "{path}: {listed}");
    }
}

fn check_all(node: &Node) {
    let all = BTreeSet::from_iter((0..SERIES).map(labels_of));
    let series = all.iter().map(|(a, b)| json!({ "__name__": "m", "a": a, "b": b }));
    check(node, "series", &[], series);
    check(node, "label/a/values", &[], all.iter().map(|(a, _)| json!(a)));
    check(node, "labels", &[], ["__name__", "a", "b"].map(Json::from).into_iter());

    let restriction = r#"{"match":[{"name":"a","type":"EXISTS"}],"strip":["a"]}"#;
    let without_a = [("M3-Restrict-By-Tags-JSON", restriction)];
    let of_b = BTreeSet::from_iter(all.iter().map(|(_, b)| b));
    check(node, "series", &without_a, of_b.iter().map(|b| json!({ "__name__": "m", "b": b })));
    check(node, "label/b/values", &without_a, of_b.iter().map(|b| json!(b)));
    check(node, "labels", &without_a, ["__name__", "b"].map(Json::from).into_iter());
}

#[test]
fn a_limit_reaches_the_cores_and_keeps_the_first_results() {
    let args = ["--cores", "0,1"];
    let mut node = Node::start(&args);
    write(&node, 0..SERIES);
    check_all(&node);
    for core in 0..CORES {
        assert!(node.metric(&format!("m3ring_longest_task_poll_seconds{{core=\"{core}\"}}")) > 0.0);
    }

    // The same with all series in block files, and some in memory too.
    node.restart(&flushing("0"));
    write_until_flushed(&node, &[0], 2.0);
    node.restart(&args);
    write(&node, 0..SERIES / 3);
    check_all(&node);
}
