//! The web UI's files and the node status endpoint. `ui/tests` checks the UI itself in a browser.

use crate::blocks::flushing;
use crate::harness::{Node, gunzip, now_ms, wait_until};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// The headers that prevent script injection through label values.
const SECURITY_HEADERS: [(&str, &str); 3] = [
    ("content-security-policy", "script-src 'self'"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
];

#[test]
fn the_web_ui_is_served_and_cacheable() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    for path in ["/", "/graph?g0.expr=up&g0.tab=0"] {
        let page = client.get(path).expect(200);
        assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
        for (name, part) in SECURITY_HEADERS {
            assert!(page.header(name).is_some_and(|value| value.contains(part)), "{path} {name}");
        }
        for file in page.text().split(['"', '\'']).filter_map(|part| part.strip_prefix("./assets/"))
        {
            client.get(&format!("/assets/{file}")).expect(200);
        }
    }

    let plain = client.get("/assets/app.js").expect(200);
    let tag = plain.header("etag").expect("a browser can revalidate the file").to_owned();
    let packed = client.send("GET", "/assets/app.js", &[("Accept-Encoding", "gzip")], b"");
    assert_eq!(packed.header("content-encoding"), Some("gzip"));
    assert_eq!(gunzip(&packed.body), plain.body);

    let known = client.send("GET", "/assets/app.js", &[("If-None-Match", &tag)], b"");
    assert_eq!((known.status, known.body.len()), (304, 0));
    client.get("/assets/nothing.js").expect(404);
    assert_eq!(client.get("/assets/api.md").expect(200).text(), include_str!("../../docs/api.md"));
}

#[test]
fn every_built_file_is_served() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let dist = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui/dist");
    assert_eq!(client.get("/").expect(200).body, fs::read(dist.join("index.html")).unwrap());

    for file in fs::read_dir(dist.join("assets")).unwrap().map(Result::unwrap) {
        let path = format!("/assets/{}", file.file_name().display());
        assert!(client.get(&path).expect(200).body == fs::read(file.path()).unwrap(), "{path}");
    }
}

#[test]
fn node_status_has_namespaces_rejections_and_deletions() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let now = now_ms();
    client.write("up", &[(now - 60_000, 1.0)]).expect(200);
    let wrong = r#"{"tags":{"a":"b"},"timestamp":"1","value":"x"}"#;
    client.post_json("/api/v1/json/write", wrong).expect(400);
    client.post_json("/api/v1/json/write", wrong).expect(400);
    let create = |name: &str| {
        format!(
            r#"{{"name":"{name}","options":{{"retentionOptions":{{"retentionPeriodDuration":"48h",
                "blockSizeDuration":"2h","bufferPastDuration":"10m","bufferFutureDuration":"2m"}}}}}}"#
        )
    };
    client.post_json("/api/v1/services/m3db/namespace", &create("kept")).expect(200);
    client.post_json("/api/v1/services/m3db/namespace", &create("gone")).expect(200);
    client.send("DELETE", "/api/v1/services/m3db/namespace/gone", &[], b"").expect(200);

    let status = client.get("/api/v1/status/node").expect(200).json()["data"].take();
    let kept = &status["namespaces"][0];
    assert_eq!((&kept["name"], &kept["series"]), (&"kept".into(), &1.into()), "{status}");
    assert_eq!(
        (&kept["retention"], &kept["blockSize"]),
        (&172_800.into(), &7200.into()),
        "{status}"
    );
    assert_eq!(kept["oldestSample"].as_i64(), Some(now - 60_000), "{status}");
    let rejection = &status["refusals"][0];
    assert_eq!((&rejection["status"], &rejection["count"]), (&400.into(), &2.into()), "{status}");
    let reason = rejection["last"]["text"].as_str().unwrap();
    assert!(reason.contains("expected a number"), "{reason}");
    let deleted = &status["waiting"]["deleted"][0];
    assert_eq!(deleted["what"], "namespace gone", "{status}");
    assert!(deleted["freedAt"].as_i64().is_some_and(|ms| ms > now), "{status}");
    assert!(status["disk"]["commitLog"].as_u64() > Some(0), "{status}");
    assert!(status["disk"]["free"].as_u64() <= status["disk"]["total"].as_u64(), "{status}");

    let restricted =
        [("M3-Restrict-By-Tags-JSON", r#"{"match":[{"name":"a","type":"EQUAL","value":"b"}]}"#)];
    client.send("GET", "/api/v1/status/node", &restricted, b"").expect(400);
}

fn node_status(node: &Node) -> Value {
    node.client().get("/api/v1/status/node").expect(200).json()["data"].take()
}

#[test]
fn the_oldest_sample_is_found_in_memory_and_in_block_files() {
    let args = flushing("0,1");
    let mut node = Node::start(&args);
    let namespace = |node: &Node| node_status(node)["namespaces"][0].take();
    let write = |times: &[(i64, f64)]| {
        node.client().write("up", times).expect(200);
    };
    let oldest = 1_700_000_000_123;

    // The second one is out of order.
    for ms in [oldest + 1000, oldest] {
        write(&[(ms, 1.0)]);
        assert_eq!(namespace(&node)["oldestSample"], ms);
    }

    let mut later = oldest + 2000..;
    wait_until("a flush", || {
        write(&later.by_ref().take(20_000).map(|ms| (ms, (ms as f64).sqrt())).collect::<Vec<_>>());
        namespace(&node)["bytes"] != 0
    });
    assert!(node.terminate().0.success());

    node.restart(&args);
    assert_eq!(namespace(&node)["oldestSample"], oldest);
}

#[test]
fn rejected_writes_are_listed_by_cause_with_their_client() {
    let node = Node::start(&["--cores", "0,1"]);
    let client = &mut node.client();
    let create = r#"{"type":"local","namespaceName":"default","retentionTime":"48h"}"#;
    client.post_json("/api/v1/database/create", create).expect(200);
    for (name, days) in [("future", 9), ("past", -9), ("older", -10)] {
        let samples = [(now_ms() + days * 86_400_000, 1.0)];
        client.write(name, &samples).expect(400);
    }

    client.remote_write(b"\x05no snappy").expect(400);
    client.post_json("/api/v1/json/write", "no JSON").expect(400);
    let status = node_status(&node)["refusals"][0].take();
    assert_eq!((&status["reason"], &status["count"]), (&"wrong or too old".into(), &5.into()));

    let expected = [
        ("corrupt compression or encoding", &["snappy"][..]),
        ("malformed request", &["invalid JSON"]),
        ("timestamp too far in the future", &["future"]),
        ("timestamp too old", &["older", "past"]),
    ];

    for (at, (cause, texts)) in expected.into_iter().enumerate() {
        let found = &status["causes"][at];
        assert!(found["cause"] == cause && found["count"] == texts.len(), "{status}");
        for (at, text) in texts.iter().enumerate() {
            let write = &found["recent"][at];
            assert!(write["text"].as_str().unwrap().contains(text), "{write}");
            assert_eq!(write["client"], "127.0.0.1");
        }
    }
}
