//! Alertmanagers are discovered, relabeled and reached like targets.

use super::{ARGS, Exporter, data, problems, wait_for_problem, write};
use crate::harness::{Node, TempDir, wait_until};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Starts a server that accepts alerts at any path. At `/list` it serves HTTP service discovery
/// with its own address, and fails from the third request on.
fn start_server() -> Exporter {
    Exporter::start(|request| {
        let list = json!([{ "targets": [request.stream.local_addr().unwrap().to_string()] }]);
        let body = match request.path.as_str() {
            "/list" if request.number > 1 => return request.send("500 Broken", ""),
            "/list" => list,
            _ => json!({ "access_token": "granted" }),
        };
        request.send("200 OK\r\nContent-Type: application/json", &body.to_string());
    })
}

/// Starts a node with an alert that always fires, and with `entries` as `alerting.alertmanagers`.
fn start(entries: &Json) -> Node {
    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "rules.yml", "groups: [{name: g, rules: [{alert: A, expr: vector(1)}]}]");
    let config = json!({
        "global": { "evaluation_interval": "1s" },
        "rule_files": ["rules.yml"],
        "ruler": { "resendDelay": "1s" },
        "alerting": { "alertmanagers": entries },
    });
    write(&dir, "prometheus.yml", &config.to_string());
    Node::start_in(&dir, &ARGS)
}

#[test]
fn alerts_reach_what_files_and_http_name_and_a_failing_discovery_keeps_it() {
    let server = start_server();
    let addr = server.addr;
    let by_http = json!({ "url": format!("http://{addr}/list"), "refresh_interval": "1s" });
    let node = start(&json!([
        { "http_sd_configs": [by_http], "path_prefix": "http" },
        { "file_sd_configs": [{ "files": ["pagers.json"] }], "path_prefix": "file" },
    ]));
    let client = &mut node.client();

    wait_until("the alert arrives", || server.has_seen("POST /http/api/v2/alerts "));
    wait_for_problem(client, "entry 2 of alerting.alertmanagers has no Alertmanager");
    write(node.dir(), "pagers.json", &json!([{ "targets": [addr] }]).to_string());
    wait_until("the alert arrives", || server.has_seen("POST /file/api/v2/alerts "));

    wait_for_problem(client, "cannot look up the Alertmanagers of");
    assert!(problems(client).iter().all(|text| !text.contains("has no Alertmanager")));
    let url = |prefix| json!({ "url": format!("http://{addr}/{prefix}/api/v2/alerts") });
    let listed = data(client, "/api/v1/alertmanagers");
    assert_eq!(listed["activeAlertmanagers"], json!([url("file"), url("http")]));

    write(node.dir(), "pagers.json", "[]");
    wait_until("it is removed", || {
        data(client, "/api/v1/alertmanagers")["activeAlertmanagers"] == json!([url("http")])
    });
}

#[test]
fn rules_drop_and_redirect_alertmanagers_which_have_the_client_settings_of_a_job() {
    let server = start_server();
    let addr = server.addr;
    let node = start(&json!([{
        "static_configs": [
            { "targets": ["first", "second"], "labels": { "role": "pager" } },
            { "targets": ["127.0.0.1:1"] },
        ],
        "relabel_configs": [
            { "source_labels": ["role"], "regex": "pager", "action": "keep" },
            { "target_label": "__address__", "replacement": addr },
            { "source_labels": ["role"], "target_label": "__alerts_path__", "replacement": "/$1" },
        ],
        "oauth2": { "client_id": "i", "token_url": format!("http://{addr}/token") },
        "http_headers": { "X-Team": { "values": ["a"] } },
    }]));

    wait_until("the alert arrives", || server.has_seen("POST /pager "));
    assert!(server.has_seen("Authorization: Bearer granted") && server.has_seen("X-Team: a"));
    let expected = json!({
        "activeAlertmanagers": [{ "url": format!("http://{addr}/pager") }],
        "droppedAlertmanagers": [{ "url": "http://127.0.0.1:1/api/v2/alerts" }],
    });
    assert_eq!(data(&mut node.client(), "/api/v1/alertmanagers"), expected);
}

#[test]
fn an_alertmanager_may_redirect_be_a_port_or_lack_its_password() {
    let has_arrived = Arc::new(AtomicBool::new(false));
    let arrival = Arc::clone(&has_arrived);
    let server = Exporter::start(move |request| match request.path.as_str() {
        "/api/v2/alerts" => request.send("308 Moved\r\nLocation: /moved", ""),
        _ => {
            arrival.fetch_or(request.body.contains("alertname"), SeqCst);
            request.send("200 OK", "");
        }
    });
    let port = json!([{ "targets": [format!(":{}", server.addr.port())] }]);
    let node = start(&json!([
        { "static_configs": port },
        { "static_configs": port, "basic_auth": { "password_file": "missing" } },
    ]));

    wait_for_problem(&mut node.client(), "missing");
    wait_until("the alert arrives", || has_arrived.load(SeqCst));
}
