//! Tenants on real nodes: the header, the overrides file, and what a client sees at each limit.

mod cardinality;
mod cluster;
mod forwarding;
mod isolation;
mod reads;
mod writes;

use crate::harness::{Client, Node, Response, assert_contains, now_ms, wait_until};
use crate::limits::series;
use m3_testing::TempDir;
use serde_json::{Value as Json, json};
use std::fs;
use std::ops::Range;
use std::sync::Arc;

const ARGS: [&str; 4] = ["-f", "tenants.yml", "--cores", "0"];

fn write_overrides(dir: &TempDir, text: &str) {
    fs::write(dir.path().join("overrides.new"), text).unwrap();
    fs::rename(dir.path().join("overrides.new"), dir.path().join("overrides.yml")).unwrap();
}

/// Writes an overrides file, and returns the section `tenants` with `more` keys.
fn section(dir: &TempDir, overrides: &str, more: &str) -> String {
    write_overrides(dir, overrides);
    let file = dir.path().join("overrides.yml");
    format!("tenants: {{label: team, header: true, file: {file:?}, {more}}}\n")
}

fn prepare(overrides: &str, more: &str) -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("tenants"));
    let config = section(&dir, overrides, more) + "io: {workers: 3}";
    fs::write(dir.path().join("tenants.yml"), config).unwrap();
    dir
}

/// The file in which only the tenant `a` has limits.
fn of_a(limits: &str) -> String {
    format!("overrides: {{a: {{{limits}}}}}")
}

/// A node on which `a` has these limits, and clients of `a` and `b`.
fn start(limits: &str) -> (Node, [Client; 2]) {
    let node = Node::start_in(&prepare(&of_a(limits), ""), &ARGS);
    let clients = ["a", "b"].map(|tenant| node.client().of_tenant(tenant));
    (node, clients)
}

fn push(client: &mut Client, metric: &str, numbers: Range<usize>) -> Response {
    let body = series(metric, numbers.start, numbers.len(), now_ms());
    client.send("POST", "/api/v1/push", &[], &body)
}

/// The number of series that a client sees.
fn count(client: &mut Client) -> f64 {
    client.number("count({__name__!=''}) or vector(0)", now_ms() + 1000)
}

fn status(client: &mut Client) -> Json {
    client.get("/api/v1/status/tenants").expect(200).json()["data"].take()
}

/// The status of a client's own tenant.
fn row(client: &mut Client) -> Json {
    status(client)["tenants"][0].take()
}

#[track_caller]
fn assert_error(response: Response, status: u16, parts: &[&str]) {
    assert_contains(response.expect(status).json()["error"].as_str().unwrap(), parts);
}

fn wait_for_series_limit(client: &mut Client, limit: u64) {
    wait_until("the limit is in force", || {
        row(client)["limits"]["max_global_series_per_user"] == limit
    });
}

#[test]
fn the_header_names_one_tenant_for_writes_and_several_for_reads() {
    let (node, [mut a, mut b]) = start("");
    let client = |tenant| node.client().of_tenant(tenant);
    push(&mut a, "m", 0..1).expect(200);
    push(&mut b, "m", 0..2).expect(200);
    push(&mut node.client(), "m", 0..4).expect(200);
    push(&mut client("(.*)"), "m", 0..8).expect(200);

    for (tenant, series) in [("a", 1), ("b|a", 3), ("anonymous", 4), ("a|(.*)", 9), ("c", 0)] {
        assert_eq!(count(&mut client(tenant)), f64::from(series), "{tenant}");
    }
    assert_eq!(count(&mut node.client()), 15.0);
    let values = a.get("/prometheus/api/v1/label/team/values").expect(200).json();
    assert_eq!(values["data"], json!(["a"]));

    assert_error(push(&mut client("a|b"), "m", 0..1), 400, &["several tenants"]);
    for invalid in ["", "a|", "a b", "..", &"x".repeat(151)] {
        let response = node.client().of_tenant(invalid).get("/api/v1/labels");
        assert_error(response, 400, &["not the name of a tenant"]);
    }
}

#[test]
fn a_node_can_be_told_to_ignore_the_header() {
    let node = Node::start(&["--cores", "0", "--tenants.header=false"]);
    push(&mut node.client().of_tenant("a"), "m", 0..2).expect(200);
    assert_eq!(count(&mut node.client().of_tenant("no tenant")), 2.0);
    assert_eq!(status(&mut node.client())["enabled"], false);
}

#[test]
fn a_bad_file_leaves_the_last_limits_in_force_also_after_a_restart() {
    let (mut node, [mut a, _]) = start("max_global_series_per_user: 5");
    push(&mut a, "m", 0..9).expect(400);
    let misspelled = of_a("max_global_series_per_usr: 9");

    for (text, words) in
        [("", "is empty"), (&misspelled, "did you mean max_global_series_per_user?")]
    {
        write_overrides(node.dir(), text);
        wait_until("the status has the error", || {
            status(&mut node.client())["problems"].to_string().contains(words)
        });
        assert_eq!(node.metric("m3ring_tenants_config_is_good"), 0.0);
        assert!(status(&mut a)["problems"].is_null(), "the error may name other tenants");
        push(&mut a, "m", 0..9).expect(400);
    }

    node.kill();
    node.restart(&ARGS);
    let mut a = node.client().of_tenant("a");
    push(&mut a, "m", 0..9).expect(400);

    write_overrides(node.dir(), &of_a("max_global_series_per_user: 9"));
    wait_for_series_limit(&mut a, 9);
    push(&mut a, "m", 0..9).expect(200);
    wait_until("the file is good", || node.metric("m3ring_tenants_config_is_good") == 1.0);

    let failed = Node::try_start_in(&prepare(&misspelled, ""), &ARGS).unwrap_err();
    assert_contains(&failed.stderr, &["overrides.yml:1", "unknown key"]);
}

#[test]
fn rule_groups_are_limited() {
    let (_node, [mut a, mut b]) =
        start("ruler_max_rules_per_rule_group: 2, ruler_max_rule_groups_per_tenant: 1");
    let post = |client: &mut Client, name: &str, rules: usize| {
        let rules = (0..rules).map(|at| json!({ "record": format!("r{at}"), "expr": "1" }));
        let group = json!({ "name": name, "rules": Vec::from_iter(rules) }).to_string();
        client.send("POST", "/prometheus/config/v1/rules/ns", &[], group.as_bytes())
    };

    post(&mut b, "one", 3).expect(202);
    assert_error(post(&mut a, "one", 3), 400, &["per_rule_group of 2", "has 3 rules"]);
    post(&mut a, "one", 1).expect(202);
    post(&mut a, "one", 2).expect(202);
    assert_error(post(&mut a, "two", 1), 400, &["per_tenant of 1", "has 1 rule groups"]);
    assert_eq!(row(&mut a)["usage"]["ruler_max_rules_per_rule_group"], 2);
}
