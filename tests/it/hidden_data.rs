//! Data that a retention, a deleted namespace or a wrong clock hides comes back when the cause is
//! gone; what is deleted for good does not.

use crate::blocks::{
    FLUSH, files_before, flushing, write_until_flushed, write_until_only_in_files,
};
use crate::harness::{
    Client, DAY_MS, HOUR_MS, NAMESPACE, Node, escape, now_ms, numbered_body, program, wait_until,
};
use crate::resolutions::add_namespace_of;
use serde_json::json;
use std::fs;
use std::path::PathBuf;

/// Creates a namespace that keeps samples for `days`; with a resolution an aggregated one.
fn create(client: &mut Client, name: &str, days: i64, resolution: Option<&str>) {
    add_namespace_of(client, name, (24 * days, "2h"), resolution.map(|length| (length, false)));
}

fn set_retention(client: &mut Client, days: i64) {
    let retention = json!({ "retentionPeriodDuration": format!("{}h", 24 * days) });
    let options = json!({ "retentionOptions": retention });
    let body = json!({ "name": "default", "options": options }).to_string();
    let json = [("Content-Type", "application/json")];
    client.send("PUT", NAMESPACE, &json, body.as_bytes()).expect(200);
}

fn delete(client: &mut Client, name: &str) {
    client.send("DELETE", &format!("{NAMESPACE}/{name}"), &[], b"").expect(200);
}

/// The headers that choose an aggregated namespace, or none.
fn choice(policy: Option<&str>) -> Vec<(&str, &str)> {
    let policy = policy.map(|p| vec![("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", p)]);
    policy.unwrap_or_default()
}

/// Writes samples of `count` series, one an hour, at the hours `hours` ago.
fn write(client: &mut Client, policy: Option<&str>, name: &str, hours: std::ops::Range<i64>) {
    let samples: Vec<_> = hours.rev().map(|ago| (now_ms() - ago * HOUR_MS, ago as f64)).collect();

    let path = "/api/v1/prom/remote/write";
    client.send("POST", path, &choice(policy), &numbered_body(name, 8, &samples)).expect(200);
}

/// The samples of `name` in the last `days`.
fn count(client: &mut Client, policy: Option<&str>, name: &str, days: i64) -> u64 {
    let query = escape(&format!("sum(count_over_time({name}[{days}d]))"));
    let path = format!("/api/v1/query?query={query}&time={}", now_ms() as f64 / 1e3);
    let response = client.send("GET", &path, &choice(policy), b"").expect(200).json();
    let value = response["data"]["result"][0]["value"][1].as_str();
    value.map_or(0, |text| text.parse().unwrap())
}

pub fn block_files(node: &Node) -> Vec<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|e| e.unwrap().path());
    let all = list(node.dir().path().join("data/blocks")).flat_map(list);
    all.filter(|path| path.extension().is_some_and(|extension| extension == "block")).collect()
}

/// M3's own way to change a namespace's options: delete it, and create it again. Meanwhile samples
/// come in, and the node may exit.
#[test]
fn a_namespace_that_is_created_again_has_its_data() {
    let mut node = Node::start(&flushing("0,1"));
    let mut client = node.client();
    create(&mut client, "default", 10, None);
    create(&mut client, "hours", 20, Some("1h"));

    let noise = write_until_flushed(&node, &[0, 3], 3.0);
    write(&mut client, None, "up", 0..200);
    write(&mut client, Some("1h:480h"), "up", 0..400);

    let check = |node: &Node, gap: u64, when: &str| {
        let client = &mut node.client();
        assert_eq!(count(client, None, "up", 9), 8 * 200, "{when}");
        assert_eq!(count(client, Some("1h:480h"), "up", 19), 8 * 400, "{when}");
        assert_eq!(count(client, None, "noise", 9), 2 * noise, "{when}");
        assert_eq!(count(client, None, "gap", 9), gap, "{when}");
        let series = client.get("/api/v1/series?match[]=up").expect(200).json();
        assert_eq!(series["data"].as_array().unwrap().len(), 8, "{when}");
    };
    check(&node, 0, "at first");

    for (round, cores) in ["", "0,1", "0"].into_iter().enumerate() {
        let mut client = node.client();
        delete(&mut client, "default");
        delete(&mut client, "hours");
        assert_eq!(count(&mut client, None, "up", 9), 0, "deleted");

        write(&mut client, None, "gap", round as i64 * 10..round as i64 * 10 + 10);
        if !cores.is_empty() {
            node.restart(&flushing(cores));
            client = node.client();
            assert_eq!(count(&mut client, None, "up", 9), 0, "deleted, after kill -9");
        }

        create(&mut client, "hours", 20, Some("1h"));
        create(&mut client, "default", 30, None);
        check(&node, 80 * (round as u64 + 1), &format!("created again, cores {cores:?}"));
    }

    let log = node.stderr();
    assert!(
        log.contains("is deleted and hidden") || log.contains("is back with its data"),
        "{log}"
    );
}

/// This includes what `database/create` hides on a node that has collected for two months.
#[test]
fn what_a_retention_hides_comes_back_with_a_longer_one() {
    let node = Node::start(&flushing("0,1"));
    let mut client = node.client();
    let sent = write_until_flushed(&node, &[0, 20, 60], 3.0);
    write(&mut client, None, "up", 0..60 * 24);

    let create = r#"{"type":"local","namespaceName":"default"}"#;
    client.post_json("/api/v1/database/create", create).expect(200);
    let counts = |client: &mut Client| ["noise", "up"].map(|name| count(client, None, name, 70));
    let [noise, up] = counts(&mut client);
    assert!(noise <= sent && up <= 8 * 25, "{noise} and {up} are left");

    let files = block_files(&node).len();
    let hidden = "m3ring_hidden_bytes{namespace=\"default\",reason=\"retention\"}";
    wait_until("the metric and the log report hidden files", || {
        let is_logged = node.stderr().contains("older than the retention and hidden");
        is_logged && node.metric(hidden) > 0.0
    });
    set_retention(&mut client, 90);
    assert_eq!(counts(&mut client), [3 * sent, 8 * 60 * 24]);
    assert!(block_files(&node).len() >= files.min(3));
}

/// Numbers of directories go to other namespaces when these are created in another order.
#[test]
fn a_node_without_kv_knows_its_namespaces() {
    let mut node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let all = [("default", 5, None), ("months", 60, Some("1h")), ("years", 900, Some("5h"))];
    let policies = [None, Some("1h:1440h"), Some("5h:21600h")];
    for ((name, days, resolution), policy) in all.into_iter().zip(policies) {
        create(&mut client, name, days, resolution);
        write(&mut client, policy, name, 0..90);
    }

    let check = |node: &Node, when: &str| {
        for ((name, ..), policy) in all.iter().zip(policies) {
            for (other, ..) in all {
                let wanted = if other == *name { 720 } else { 0 };
                assert_eq!(count(&mut node.client(), policy, other, 4), wanted, "{when}: {name}");
            }
        }
    };
    check(&node, "before");
    node.terminate();
    fs::remove_dir_all(node.dir().path().join("data/kv")).unwrap();
    node.restart(&["--cores", "0"]);
    check(&node, "without kv");
    assert!(node.stderr().contains("restored from the documents"), "{}", node.stderr());

    let mut client = node.client();
    for (name, days, resolution) in all.into_iter().rev() {
        create(&mut client, name, days, resolution);
    }

    check(&node, "created again in another order");
    let again = json!({ "type": "local", "namespaceName": "default" }).to_string();
    client.post_json("/api/v1/database/create", &again).expect(400);
}

/// A node that had two cores has one now, or three: none may write the files of the others again.
#[test]
#[ignore = "system"]
fn cleaning_leaves_no_deleted_sample_whatever_the_cores_were() {
    let mut node = Node::start(&flushing("0,1"));
    let sent = write_until_flushed(&node, &[0, 3], 3.0);

    for (kept, cores) in [(15, "0"), (10, "0,1,2"), (5, "0,1")] {
        node.restart(&flushing(cores));
        let mut client = node.client();
        let gone: Vec<_> = (kept..20).map(|n| n.to_string()).collect();
        let selector = format!("noise{{n=~\"{}\"}}", gone.join("|"));
        let path = format!("/api/v1/admin/tsdb/delete_series?match[]={}", escape(&selector));
        client.send("POST", &path, &[], b"").expect(204);
        client.send("POST", "/api/v1/admin/tsdb/clean_tombstones", &[], b"").expect(204);

        for file in block_files(&node) {
            let mut command = std::process::Command::new(program());
            let data = node.dir().path().join("data");
            let dump = command.args(["inspect", "dump"]).arg(&file).arg("--data-dir").arg(data);
            let text = String::from_utf8(dump.output().unwrap().stdout).unwrap();
            for n in &gone {
                assert!(!text.contains(&format!("n=\"{n}\"")), "{} has {n}", file.display());
            }
        }

        assert_eq!(count(&mut client, None, "noise", 9), 2 * sent / 20 * kept, "{cores}");
    }
}

/// The cores that do not keep the KV took its samples for those of a namespace that never was.
#[test]
fn the_commit_log_of_a_deleted_namespace_is_not_corrupt() {
    let args = ["--cores", "0,1", "--blocks.freeAfter", "0s"];
    let mut node = Node::start(&args);
    let mut client = node.client();
    create(&mut client, "default", 10, None);
    write(&mut client, None, "up", 0..100);
    delete(&mut client, "default");
    write(&mut client, None, "up", 0..10);
    node.restart(&[&args[..], &FLUSH].concat());
    write_until_flushed(&node, &[0], 3.0);

    let names = || {
        let entries = fs::read_dir(node.dir().path().join("data/commitlog")).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
    };
    wait_until("the old logs are released", || {
        let is_old = |name: &String| name.starts_with("00000001-");
        !names().iter().any(is_old)
    });
    assert!(!names().iter().any(|name| name.contains("damaged")), "{:?}", names());
    assert!(!node.stderr().contains("kept for inspection"), "{}", node.stderr());
}

#[test]
#[ignore = "long"]
fn hidden_files_are_freed_after_the_grace_period() {
    let args = ["--cores", "0,1", "--blocks.freeAfter", "1s"];
    let mut node = Node::start(&[&args[..], &FLUSH].concat());
    create(&mut node.client(), "default", 30, None);
    write_until_flushed(&node, &[0, 10], 8.0);
    write_until_only_in_files(&node);
    node.terminate();
    let old_files = |node: &Node| files_before(node, now_ms() - 5 * DAY_MS).into_iter();

    // A compaction can shrink the total by any factor, but keeps all samples of the largest file.
    let sizes = old_files(&node).map(|path| fs::metadata(path).unwrap().len());
    let least = sizes.max().expect("the old samples have a file") as f64 / 2.0;

    node.restart(&[&args[..], &FLUSH].concat());
    let mut client = node.client();
    set_retention(&mut client, 5);
    wait_until("hidden files are freed", || old_files(&node).count() == 0);
    wait_until("they are counted", || node.metric("m3ring_expired_bytes_total") >= least);

    delete(&mut client, "default");
    wait_until("a deleted namespace is freed", || block_files(&node).is_empty());
}

/// With a lagging clock all new samples are rejected, and only the sender would know.
#[test]
fn a_lagging_clock_is_logged() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let create = r#"{"type":"local","namespaceName":"default"}"#;
    client.post_json("/api/v1/database/create", create).expect(200);
    let sample = [(now_ms() + 600_000, 1.0)];
    client.write("up", &sample).expect(400);
    node.wait_for_log("the clock is behind");
}
