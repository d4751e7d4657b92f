//! Rules that need more than their tenant's part of `memory.limit`.

use super::{
    ARGS, CONFIG_API, config, firing, get, group, post_group, prepare, rule_when, rules, texts,
};
use crate::harness::{Client, Node, assert_contains, now_ms, numbered_body, wait_until};
use serde_json::{Value as Json, json};

const PAGE: &str = "{alert: Page, expr: vector(1)}";

fn settings(limit: &str) -> Json {
    json!({ "memory": { "limit": limit }, "tenants": { "label": "team", "header": true } })
}

fn start(limit: &str) -> Node {
    Node::start_in(&prepare(&[], &settings(limit)), &ARGS)
}

fn client(node: &Node, tenant: &str) -> Client {
    let mut client = node.client().of_tenant(tenant);
    get(&mut client, CONFIG_API);
    client
}

/// A group whose rules each get a label of 60 kB. Under 512 MiB, a tenant can have about 450.
fn labeled(name: &str, count: usize) -> String {
    let label = "{{1}}".repeat(12_000);
    let rules = "{alert: Never, expr: none},".repeat(count);
    format!("{{name: {name}, interval: 1h, labels: {{a: '{label}'}}, rules: [{rules}]}}")
}

#[track_caller]
fn assert_fails_for_memory(client: &mut Client, name: &str) {
    let rule = rule_when(client, name, |rule| rule["health"] == "err");
    assert_contains(rule["lastError"].as_str().unwrap(), &["need more than", "memory.limit"]);
}

#[test]
fn a_tenant_cannot_store_more_groups_than_its_share_holds() {
    let node = start("512MiB");
    let [mut a, mut b] = ["a", "b"].map(|tenant| client(&node, tenant));
    post_group(&mut a, "one", &labeled("g", 400)).expect(202);
    wait_until("it is adopted", || a.get(&format!("{CONFIG_API}/one/g")).status == 200);

    let rejected = post_group(&mut a, "two", &labeled("g", 100)).expect(400);
    assert_contains(&rejected.text(), &["rule groups need more than", "memory.limit"]);
    post_group(&mut b, "two", &labeled("g", 100)).expect(202);
    post_group(&mut a, "one", &labeled("g", 399)).expect(202);
}

#[test]
#[ignore = "system"]
fn a_stored_group_that_does_not_fit_fails_until_there_is_room() {
    let mut node = start("4GiB");
    let mut a = client(&node, "a");
    post_group(&mut a, "one", &labeled("small", 250)).expect(202);
    for yaml in [labeled("huge", 1_000), labeled("large", 300), group("g", PAGE)] {
        post_group(&mut a, "two", &yaml).expect(202);
    }

    std::fs::write(node.dir().path().join("ruler.yml"), config(&settings("512MiB"))).unwrap();
    node.restart(&ARGS);
    let mut a = client(&node, "a");
    firing(&mut a, "Page");
    assert_fails_for_memory(&mut a, "huge");
    assert_fails_for_memory(&mut a, "large");
    let status = |node: &Node| get(&mut node.client(), "/api/v1/status/node").text();
    assert_contains(&status(&node), &["has not loaded 2 groups"]);
    assert_eq!(
        get(&mut a, &format!("{CONFIG_API}/two/huge")).text().matches("Never").count(),
        1_000
    );

    for path in ["two/huge", "one"] {
        a.send("DELETE", &format!("{CONFIG_API}/{path}"), &[], b"").expect(202);
    }
    wait_until("the large group is loaded", || !status(&node).contains("has not loaded"));
    assert_eq!(texts(&rules(&mut a, "rule_group[]=g"), "/name"), ["Page"]);
}

#[test]
#[ignore = "system"]
fn the_alerts_of_one_tenant_fail_only_its_own_rules() {
    let node = start("512MiB");
    let [mut a, mut b] = ["a", "b"].map(|tenant| client(&node, tenant));
    let series = numbered_body("down", 300, &[(now_ms(), 1.0)]);
    a.remote_write(&series).expect(200);

    // The alerts of each rule take 18 MB.
    let text = "x".repeat(60_000);
    let rule = |n| {
        format!("{{alert: A{n}, expr: 'last_over_time(down[1h])', annotations: {{a: {text}}}}},")
    };
    post_group(&mut a, "ns", &group("g", &String::from_iter((0..5).map(rule)))).expect(202);
    assert_fails_for_memory(&mut a, "A4");

    post_group(&mut b, "ns", &group("g", PAGE)).expect(202);
    firing(&mut b, "Page");
    let listed = get(&mut node.client(), "/api/v1/alerts").text();
    for words in ["Page", "left out for lack of memory"] {
        assert!(listed.contains(words), "{words}");
    }
}
