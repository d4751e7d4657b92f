//! What operators see of other sites: the status endpoint, `m3ring sites` and the metrics.

use super::{Site, Target, merged, remote, target, with_remotes, with_targets};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{
    PATIENCE, assert_contains, now_ms, numbered_body, parse_exposition, program, until, wait_until,
};
use serde_json::json;
use std::net::SocketAddr;
use std::process::Command;

/// The output of `m3ring sites`, if it exits with `code`.
fn screen(addr: SocketAddr, code: i32) -> Option<String> {
    let mut command = Command::new(program());
    let output = command.args(["sites", "--http.listen", &addr.to_string()]).env_clear().output();
    let output = output.unwrap();
    (output.status.code() == Some(code)).then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
fn failures_of_remotes_and_targets_are_shown_until_they_end() {
    let mut eu = Site::started(&json!({}));
    let copy = Target::start();
    assert_eq!(eu.status(), json!({ "remotes": [], "targets": [], "problems": [] }));
    assert_contains(&screen(eu.addr, 0).unwrap(), &["no other sites"]);

    let secret = json!({ "bearerToken": "sesame" });
    let keys = merged(json!({ "errorBehavior": "warn", "owns": { "dc": ["eu"] } }), &secret);
    let remotes = with_remotes(&[remote("eu", eu.addr, &keys)]);
    let us = Site::started(&merged(remotes, &with_targets(&[target("copy", copy.addr, &secret)])));
    let mut client = us.client();
    assert_eq!(us.status()["remotes"][0]["state"], "unused");
    client.instant("up", now_ms());
    let shown = us.status()["remotes"][0].take();
    assert_eq!([&shown["state"], &shown["errorBehavior"]], ["up", "warn"]);
    assert_eq!([&shown["requests"], &shown["failures"]], [1, 0]);
    assert_eq!(shown["owns"], json!({ "dc": ["eu"] }));

    eu.kill();
    copy.respond_with(503);
    client.instant("up", now_ms());
    client.write("up", &[(now_ms(), 1.0)]).expect(200);
    wait_until("a request is repeated", || us.status()["targets"][0]["retries"] != 0);
    let ill = screen(us.addr, 1).unwrap();
    assert_contains(&ill, &["dc=eu", "the remote eu failed", "the target copy failed", "503"]);
    assert!(!us.status().to_string().contains("sesame"));

    eu.start(&json!({}));
    copy.respond_with(200);
    client.instant("up", now_ms());
    let well = until("all is well", PATIENCE, || screen(us.addr, 0));
    assert_contains(&well, &["earlier errors", "target copy at", "no problems"]);
    let shown = us.status()["targets"][0].take();
    let until_s = shown["forwardedUntil"].as_f64().unwrap();
    let seen_at_s = until_s + shown["lagSeconds"].as_f64().unwrap();
    assert!(until_s < seen_at_s && seen_at_s <= (now_ms() + 1) as f64 / 1e3, "{shown}");
    let metrics = parse_exposition(&us.node().metrics_text());
    assert_eq!(metrics["m3ring_remote_requests_total{remote=\"eu\"}"], 3.0);
    assert_eq!(metrics["m3ring_remote_failures_total{remote=\"eu\"}"], 1.0);
    assert!(metrics["m3ring_forwarding_samples_total{target=\"copy\"}"] >= 1.0);
    assert!(metrics["m3ring_forwarding_lag_seconds{target=\"copy\"}"] > 0.0);

    let only = r#"{"match":[{"name":"team","type":"EQUAL","value":"a"}]}"#;
    let restricted = [("M3-Restrict-By-Tags-JSON", only)];
    client.send("GET", "/api/v1/status/sites", &restricted, b"").expect(400);
}

#[test]
fn every_node_shows_what_its_cluster_has_forwarded() {
    let Some((etcd, specs)) = prepare() else { return };
    let copy = Target::start();
    for spec in &specs {
        spec.configure(&with_targets(&[target("copy", copy.addr, &json!({}))]).to_string());
    }

    let three = TestCluster::start_at(etcd, specs, 3);
    let body = numbered_body("up", 100, &[(now_ms(), 1.0)]);
    wait_until("the samples are stored", || three.client(0).remote_write(&body).status == 200);
    for at in 0..3 {
        wait_until("the node counts the samples of all nodes", || {
            let status = three.client(at).get("/api/v1/status/sites").expect(200).json();
            let shown = &status["data"]["targets"][0];
            shown["samples"].as_u64() >= Some(100) && shown["lagSeconds"].is_number()
        });
    }
}
