//! Graphite queries against a real node, and what their tests share: a node with a carbon
//! listener, sending lines to it, and requests to the Graphite endpoints.

use crate::harness::{Client, Node, Response, encode_form, now_ms, wait_until};
use crate::limits::start_with;
use crate::lines::{listener_addr, send};
use crate::resolutions::add_namespace_of;
use serde_json::Value as Json;
use std::fmt::Write as _;

mod access;
mod answers;
mod cluster;
mod endpoints;
mod grafana;
mod graphite_web;
mod limits;
mod m3_scenario;
mod paths;
mod storage;

/// Where M3 has the Graphite endpoints. They are also at the root.
pub const GRAPHITE: &str = "/api/v1/graphite";
/// A configuration with nothing but a carbon listener. Lines with an indent of four spaces can be
/// appended as further keys of `coordinator.carbon`.
pub const CARBON: &str =
    "coordinator:\n  carbon:\n    ingester: {listenAddress: \"127.0.0.1:0\"}\n";

/// Starts a node of two cores with [`CARBON`]. Lines go to the unaggregated namespace.
pub fn start() -> Node {
    start_with(CARBON, &["--cores", "0,1"])
}

/// Starts a node of two cores that stores lines as they are in an aggregated namespace with a
/// resolution of 10 s and a retention of 48 h, which takes samples of any age.
pub fn start_aggregated() -> Node {
    let config = "coordinator:\n  carbon:\n    ingester:\n      listenAddress: 127.0.0.1:0\n      \
                  rules:\n        - {pattern: .*, aggregation: {enabled: false}, policies: \
                  [{resolution: 10s, retention: 48h}]}\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let mut client = node.client();
    add_namespace_of(&mut client, "raw", (48, "2h"), None);
    add_namespace_of(&mut client, "graphite", (48, "2h"), Some(("10s", true)));
    node
}

/// The current time in Unix seconds, rounded down to a multiple of `unit_s`.
pub fn now_rounded(unit_s: i64) -> i64 {
    now_ms() / 1000 / unit_s * unit_s
}

/// The carbon lines of one path. Points are Unix seconds and a value.
pub fn lines_of(path: &str, points: impl IntoIterator<Item = (i64, f64)>) -> String {
    points.into_iter().fold(String::new(), |mut lines, (time, value)| {
        writeln!(lines, "{path} {value} {time}").unwrap();
        lines
    })
}

/// Sends carbon lines and returns when all are stored. None may be malformed or lost.
#[track_caller]
pub fn send_lines(node: &Node, lines: &str) {
    let count = |name: &str| node.metric(&format!("m3ring_lines_{name}_total"));
    let failed = || count("lost") + count("malformed");
    let taken_before = count("taken");
    let failed_before = failed();
    send(listener_addr(node, "carbon"), lines.as_bytes());
    let taken = taken_before + lines.lines().count() as f64;
    wait_until("the lines are stored", || count("taken") >= taken || failed() > failed_before);
    assert_eq!(failed(), failed_before, "lines were malformed or lost");
}

/// A GET of `endpoint`, such as `render` or `metrics/find`, below [`GRAPHITE`].
#[track_caller]
pub fn get(client: &mut Client, endpoint: &str, params: &[(&str, &str)]) -> Response {
    client.get(&format!("{GRAPHITE}/{endpoint}?{}", encode_form(params)))
}

/// Posts one target to `render`, with a range in Unix seconds and further parameters.
#[track_caller]
pub fn try_render(
    client: &mut Client,
    target: &str,
    (from, until): (i64, i64),
    more: &[(&str, &str)],
) -> Response {
    let from = from.to_string();
    let until = until.to_string();
    let form = [&[("target", target), ("from", &from), ("until", &until)], more].concat();
    client.post_form(&format!("{GRAPHITE}/render"), &form)
}

/// The JSON of a [`try_render`] that must succeed.
#[track_caller]
pub fn render(client: &mut Client, target: &str, range: (i64, i64)) -> Json {
    try_render(client, target, range, &[]).expect(200).json()
}

/// The names of the series in the JSON of `render`, in order.
pub fn targets(rendered: &Json) -> Vec<&str> {
    rendered.as_array().unwrap().iter().map(|series| series["target"].as_str().unwrap()).collect()
}

/// The values of one series in the JSON of `render`.
pub fn values(series: &Json) -> Vec<Option<f64>> {
    series["datapoints"].as_array().unwrap().iter().map(|point| point[0].as_f64()).collect()
}

/// The `id` of each node that `metrics/find` returns, in order, and whether it is a leaf.
#[track_caller]
pub fn find(client: &mut Client, query: &str) -> Vec<(String, bool)> {
    let found = get(client, "metrics/find", &[("query", query)]).expect(200).json();
    let entry = |node: &Json| (node["id"].as_str().unwrap().to_owned(), node["leaf"] == 1);
    found.as_array().unwrap().iter().map(entry).collect()
}
