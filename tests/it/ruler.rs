//! Recording and alerting rules in real nodes, and what their tests share.
//!
//! A test waits for a state or for a number of evaluations, never for a time. A slow machine misses
//! turns, which changes no result.

mod alertmanagers;
mod cluster;
mod config_api;
mod evaluation;
mod files;
mod listing;
mod memory;
mod partial_data;
mod sites;
mod tenants;

use crate::harness::{
    Client, Node, PATIENCE, Response, TempDir, escape, now_ms, until, wait_until,
};
use crate::sites::merged;
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::Arc;

/// The flags of a node in a directory of [`prepare`].
const ARGS: [&str; 4] = ["--cores", "0", "-f", "ruler.yml"];
const CONFIG_API: &str = "/prometheus/config/v1/rules";
const INTERVAL_MS: i64 = 1_000;

/// A configuration whose groups run often and see the newest samples, with the keys of `more`.
fn config(more: &Json) -> String {
    let interval = format!("{INTERVAL_MS}ms");
    let global = json!({ "evaluation_interval": interval, "rule_query_offset": "0s" });
    merged(json!({ "global": global }), more).to_string()
}

/// The keys that make a node read the files of [`write_rules`].
fn rule_files() -> Json {
    json!({ "rule_files": ["*.rules"] })
}

/// A group with `rules`, which are in YAML's flow style.
fn group(name: &str, rules: &str) -> String {
    format!("{{name: {name:?}, rules: [{rules}]}}")
}

/// Replaces `NAME.rules` in one step. The first group is on line 2.
fn write_rules(dir: &TempDir, name: &str, groups: &[String]) {
    let text = groups.iter().fold("groups:\n".to_owned(), |text, one| text + "- " + one + "\n");
    let unfinished = dir.path().join("unfinished");
    fs::write(&unfinished, text).unwrap();
    fs::rename(unfinished, dir.path().join(format!("{name}.rules"))).unwrap();
}

/// A node's directory with `groups` in `a.rules`, and `more` in its configuration.
fn prepare(groups: &[String], more: &Json) -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("ruler"));
    write_rules(&dir, "a", groups);
    fs::write(dir.path().join("ruler.yml"), config(&merged(rule_files(), more))).unwrap();
    dir
}

/// A node with `rules` in the group `g` of `a.rules`.
fn start(rules: &str) -> Node {
    start_with(rules, &json!({}))
}

fn start_with(rules: &str, more: &Json) -> Node {
    Node::start_in(&prepare(&[group("g", rules)], more), &ARGS)
}

fn reload(client: &mut Client) -> Response {
    client.send("POST", "/-/reload", &[], b"")
}

/// Sets a group as Grafana and mimirtool do: without a content type.
fn post_group(client: &mut Client, namespace: &str, yaml: &str) -> Response {
    client.send("POST", &format!("{CONFIG_API}/{}", escape(namespace)), &[], yaml.as_bytes())
}

#[track_caller]
fn items(list: &Json) -> Vec<Json> {
    list.as_array().unwrap_or_else(|| panic!("not a list: {list}")).clone()
}

/// The text at a JSON `pointer` in each item, sorted.
#[track_caller]
fn texts(list: &[Json], pointer: &str) -> Vec<String> {
    let text = |item: &Json| item.pointer(pointer).and_then(Json::as_str).map(str::to_owned);
    let mut all: Vec<_> = list.iter().map(|item| text(item).unwrap_or_default()).collect();
    all.sort();
    all
}

/// A successful response. A node responds with 503 until it has read the stored groups.
#[track_caller]
fn get(client: &mut Client, path: &str) -> Response {
    until(path, PATIENCE, || Some(client.get(path)).filter(|one| one.status != 503)).expect(200)
}

#[track_caller]
fn groups(client: &mut Client, query: &str) -> Vec<Json> {
    items(&get(client, &format!("/api/v1/rules?{query}")).json()["data"]["groups"])
}

#[track_caller]
fn rules(client: &mut Client, query: &str) -> Vec<Json> {
    groups(client, query).iter().flat_map(|group| items(&group["rules"])).collect()
}

#[track_caller]
fn alerts(client: &mut Client) -> Vec<Json> {
    items(&get(client, "/api/v1/alerts").json()["data"]["alerts"])
}

/// Waits until the status of the rule `name` meets a condition, and returns that status.
#[track_caller]
fn rule_when(client: &mut Client, name: &str, mut holds: impl FnMut(&Json) -> bool) -> Json {
    let mut printed = String::new();
    until(&format!("the status of {name}"), PATIENCE, || {
        let rule = rules(client, &format!("rule_name[]={name}")).pop()?;
        let summary = format!("{name}: {} {} {}", rule["state"], rule["health"], rule["lastError"]);
        if summary != printed {
            println!("{summary}");
            printed = summary;
        }
        holds(&rule).then_some(rule)
    })
}

/// The status of the rule `name`, once it is healthy and has a firing alert.
#[track_caller]
fn firing(client: &mut Client, name: &str) -> Json {
    rule_when(client, name, |rule| rule["state"] == "firing" && rule["health"] == "ok")
}

/// The status of the rule `name` after an evaluation that began after this call.
#[track_caller]
fn evaluated(client: &mut Client, name: &str) -> Json {
    let mut times = Vec::new();
    rule_when(client, name, |rule| {
        times.push(rule["lastEvaluation"].clone());
        times.dedup();
        times.len() > 2
    })
}

/// The series that `query` gives now; none while it fails.
fn series(client: &mut Client, query: &str) -> Vec<Json> {
    let response = client.query(query, now_ms() as f64 / 1e3);
    assert_ne!(response.status, 400, "{}", response.text());
    response.json()["data"]["result"].as_array().cloned().unwrap_or_default()
}

#[track_caller]
fn wait_for_result(client: &mut Client, query: &str) {
    wait_until(query, || !series(client, query).is_empty());
}

/// Waits until the recorded series `name` has a sample of every turn, from its first until now.
#[track_caller]
fn wait_for_every_turn(client: &mut Client, name: &str, interval_ms: i64) {
    let end_ms = now_ms();
    wait_until(&format!("{name} has no gap"), || {
        let Some(found) = series(client, &format!("{name}[1h]")).pop() else { return false };
        let time_ms = |sample: &Json| (sample[0].as_f64().unwrap() * 1e3).round() as i64;
        let times: Vec<_> = items(&found["values"]).iter().map(time_ms).collect();
        let is_fine = |pair: &[i64]| pair[0] >= end_ms || pair[1] - pair[0] == interval_ms;
        times.last() >= Some(&end_ms) && times.windows(2).all(is_fine)
    });
}

/// When the first alert of a rule became active. `ALERTS_FOR_STATE` keeps whole seconds.
#[track_caller]
fn active_second(rule: &Json) -> &str {
    let time = rule["alerts"][0]["activeAt"].as_str().unwrap_or_else(|| panic!("{rule}"));
    time.split(['.', 'Z']).next().unwrap()
}
