//! A node of an earlier version with a bucket, retention rules, tenants and a rule group.

use super::{SHOWN_MAX, commits_with, differences, flush, json, part, sorted, unpack};
use crate::backup::text;
use crate::blocks::flushing;
use crate::bucket::standalone::files_in;
use crate::bucket::storage::{Storage, URL};
use crate::harness::{Node, TempDir, now_ms};
use serde_json::Value as Json;
use std::fs;
use std::sync::Arc;

/// Each of the `requests` is a path, a tenant and a response. That is a status with either a text,
/// or warnings and a result.
fn assert_same_results(node: &Node, requests: &Json, when: &str) {
    let requests = requests.as_array().expect("a list of requests");
    assert!(!requests.is_empty());

    let mut found = Vec::new();
    for request in requests {
        let path = request[0].as_str().expect("a path");
        let headers = Vec::from_iter(request[1].as_str().map(|tenant| ("X-Scope-OrgID", tenant)));
        let recorded = &request[2];
        let response = node.client().send("GET", path, &headers, b"");
        assert_eq!(recorded[0], response.status, "{when}: {path}: {}", response.text());

        if recorded[1].is_string() {
            differences(path, &recorded[1], &response.text().into(), &mut found);
        } else {
            let body = response.json();
            differences(path, &recorded[1], &body["warnings"], &mut found);
            differences(path, &sorted(&recorded[2]), &part(&body), &mut found);
        }
    }

    found.truncate(SHOWN_MAX);
    assert!(found.is_empty(), "{when}:\n{}", found.join("\n"));
}

#[test]
#[ignore = "system"]
fn buckets_tenants_and_rules_of_earlier_versions_give_the_same_results() {
    for commit in commits_with("features.tar.zst") {
        let dir = Arc::new(TempDir::new("stored-features"));
        let Some(()) = unpack(&commit.join("features.tar.zst"), 0, dir.path()) else { return };
        let Some(storage) = Storage::minio() else { return };
        // MinIO rejects the short name of the original bucket, so the keys move to `URL`.
        let keys = files_in(&dir.path().join("bucket/metrics"));
        keys.iter().for_each(|(key, bytes)| storage.put(text(key), bytes));

        let recorded = json(&commit.join("features.json"));
        let check = |node: &Node, lists: &[&str], when: &str| {
            for list in lists {
                assert_same_results(node, &recorded[list], &format!("{} {when}", commit.display()));
            }
        };
        let start = |dir, args: &[&str]| storage.start(dir, &[&["-f", "node.yml"], args].concat());

        // First, while the bucket has only the claims of the earlier version.
        let attached = Arc::new(TempDir::new("stored-attached"));
        let data = attached.path().join("data");
        let store = text(&keys[0].0).split('/').next().unwrap();
        storage
            .run(&["bucket", "attach", store, "--bucket", URL, "--data-dir", text(&data)])
            .good();
        for name in ["node.yml", "overrides.yml"] {
            fs::copy(dir.path().join(name), attached.path().join(name)).unwrap();
        }

        let node = start(&attached, &[]);
        // Retention counts from the newest sample.
        node.client().write("current", &[(now_ms(), 1.0)]).expect(200);
        check(&node, &["uploaded"], "from the bucket alone");
        drop(node);

        let node = start(&dir, &flushing("0"));
        check(&node, &["uploaded", "local"], "at the first start");
        flush(&node);
        check(&node, &["uploaded", "local"], "after a flush");
        drop(node);

        let node = start(&dir, &["--cores", "0,1"]);
        check(&node, &["uploaded", "local"], "after a kill and a start");
    }
}
