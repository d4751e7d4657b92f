//! Deleting series, as with Prometheus' admin routes: from memory, from block files, for good.

use crate::blocks::{fill_one_series, flushing, write_until_flushed};
use crate::harness::{Client, HOUR_MS, Node, escape, now_ms, numbered_body, write_body};
use serde_json::{Value as Json, json};
use std::fs;

const DELETE: &str = "/api/v1/admin/tsdb/delete_series";
const CLEAN: &str = "/api/v1/admin/tsdb/clean_tombstones";

const SERIES: i64 = 20;

/// Writes a sample a second to twenty series, for `seconds` from `from_ms` on, and then on other
/// series until all of that is in block files.
fn write_to_files(node: &Node, from_ms: i64, seconds: i64) {
    write(node, from_ms, seconds);
    fill_one_series(node, "filler", from_ms, 2000, node.metric("m3ring_flushes_total") + 3.0);
}

fn write(node: &Node, from_ms: i64, seconds: i64) {
    let samples: Vec<_> = (0..seconds).map(|at| (from_ms + at * 1000, at as f64)).collect();
    node.client().remote_write(&numbered_body("gone", SERIES as usize, &samples)).expect(200);
}

/// Samples of series that match, at any time of the last two hours.
fn count(client: &mut Client, selector: &str) -> i64 {
    client.number(&format!("sum(count_over_time({selector}[2h]))"), now_ms()) as i64
}

#[test]
fn deleted_series_are_gone_from_memory_and_files_and_stay_so() {
    let mut node = Node::start(&flushing("0,1"));
    let from_ms = now_ms() - 3_600_000;
    write_to_files(&node, from_ms, 100);

    // Some more that are in memory.
    write(&node, from_ms + 100_000, 100);
    let mut client = node.client();
    assert_eq!(count(&mut client, "gone"), SERIES * 200);
    let response = client.send("POST", &format!("{DELETE}?match[]=gone{{n=\"3\"}}"), &[], b"");
    assert!(response.expect(204).body.is_empty());

    // Half of another series, by a form and PUT.
    let start = from_ms as f64 / 1e3;
    let end = (from_ms + 99_000) as f64 / 1e3;
    let path = format!("{DELETE}?match[]=gone{{n=\"4\"}}&start={start}&end={end}");
    client.send("PUT", &path, &[], b"").expect(204);

    let check = |client: &mut Client, when: &str| {
        assert_eq!(count(client, "gone{n=\"3\"}"), 0, "{when}");
        assert_eq!(count(client, "gone{n=\"4\"}"), 100, "{when}");
        assert_eq!(count(client, "gone"), (SERIES - 2) * 200 + 100, "{when}");
        let series = client.get("/api/v1/series?match[]=gone").expect(200).json();
        assert_eq!(series["data"].as_array().unwrap().len() as i64, SERIES - 1, "{when}");
    };
    check(&mut client, "at once");

    for cores in ["0,1", "0", "0,1,2"] {
        node.restart(&flushing(cores));
        check(&mut node.client(), &format!("after kill -9, with the cores {cores}"));
    }

    // What is written later stays, also at the same times with the same values.
    write(&node, from_ms, 10);
    assert_eq!(count(&mut node.client(), "gone{n=\"3\"}"), 10);
    assert_eq!(count(&mut node.client(), "gone{n=\"4\"}"), 110);
    node.restart(&flushing("0"));
    assert_eq!(count(&mut node.client(), "gone{n=\"3\"}"), 10);
}

/// Writes a sample a minute, four in all, to series that Graphite finds as `tree.NAME`.
fn write_named(node: &Node, names: &[&str], first_ms: i64) {
    let samples = [0, 1, 2, 3].map(|at| (first_ms + at * 60_000, 1.0));
    for name in names {
        let labels = [("__g0__", "tree"), ("__g1__", name), ("job", "j"), (name, "own")];
        let mut labels = labels.to_vec();
        labels.sort_unstable();
        node.client().remote_write(&write_body(&[(&labels, &samples)])).expect(200);
    }
}

/// Checks that every search finds just these series of [`write_named`].
fn assert_listed(node: &Node, names: &[&str], when: &str) {
    let get = |path: &str| node.client().get(path).expect(200).json();
    let column = |list: &Json, key: &str| -> Json {
        list.as_array().unwrap().iter().map(|entry| entry[key].clone()).collect()
    };
    let selector = format!("match[]={}", escape(r#"{job="j"}"#));
    let wanted = json!(names);
    assert_eq!(
        column(&get(&format!("/api/v1/series?{selector}"))["data"], "__g1__"),
        wanted,
        "{when}"
    );
    assert_eq!(get("/api/v1/label/__g1__/values")["data"], wanted, "{when}");
    assert_eq!(
        column(&get("/api/v1/graphite/metrics/find?query=tree.*"), "text"),
        wanted,
        "{when}"
    );
    let mut labels = [&["__g0__", "__g1__", "job"], names].concat();
    labels.sort_unstable();
    assert_eq!(get(&format!("/api/v1/labels?{selector}"))["data"], json!(labels), "{when}");

    // Only series in memory are counted.
    let counted = get(&format!("/api/v1/status/tsdb?focusLabel=__g1__&{selector}"));
    let counted = column(&counted["data"]["seriesCountByFocusLabelValue"], "name");
    let is_wanted = |name: &Json| names.contains(&name.as_str().unwrap());
    assert!(counted.as_array().unwrap().iter().all(is_wanted), "{when}: {counted}");
}

#[test]
#[ignore = "system"]
fn a_series_leaves_the_searches_with_its_last_sample() {
    let mut node = Node::start(&flushing("0,1"));
    let first_ms = now_ms() / 1000 * 1000 - 1_800_000;
    write_named(&node, &["both", "file", "middle_in_file"], first_ms);
    write_until_flushed(&node, &[0], 6.0);
    node.restart(&flushing("0,1"));
    write_named(&node, &["both", "memory", "middle_in_memory"], first_ms);
    let delete = |pattern: &str, first: i64, last: i64| {
        let [start, end] = [first, last].map(|at| first_ms / 1000 + at * 60);
        let selector = escape(&format!("{{__g1__=~\"{pattern}\"}}"));
        let path = format!("{DELETE}?match[]={selector}&start={start}&end={end}");
        node.client().send("POST", &path, &[], b"").expect(204);
    };

    delete(".+", 0, 0);
    delete(".+", 2, 3);
    let all = ["both", "file", "memory", "middle_in_file", "middle_in_memory"];
    assert_listed(&node, &all, "with one sample left");
    delete("both|file|memory", 1, 1);
    assert_listed(&node, &all[3..], "at once");
    node.restart(&flushing("0"));
    assert_listed(&node, &all[3..], "after a replay");
    write_until_flushed(&node, &[0], 2.0);
    assert_listed(&node, &all[3..], "after flushes");
    node.client().send("POST", CLEAN, &[], b"").expect(204);
    node.restart(&flushing("0,1"));
    assert_listed(&node, &all[3..], "after cleaning");
    write_named(&node, &["memory"], first_ms);
    assert_listed(&node, &all[2..], "written again");
}

#[test]
fn a_deleted_series_does_not_return_while_its_block_expires() {
    let mut node = Node::start(&flushing("0"));
    let first_ms = (now_ms() / HOUR_MS - 5) * HOUR_MS;
    write_named(&node, &["deleted"], first_ms);
    write_named(&node, &["kept"], first_ms + HOUR_MS - 240_000);
    write_until_flushed(&node, &[0], 3.0);
    let path = format!("{DELETE}?match[]={{job=\"j\"}}&end={}", first_ms / 1000 + 600);
    node.client().send("POST", &path, &[], b"").expect(204);
    node.client().write("newest", &[(now_ms(), 1.0)]).expect(200);

    // The deletion's range has expired, and the next deletion drops the tombstones that are idle.
    let retention = format!("{}s", (now_ms() - first_ms) / 1000 - 900);
    node.restart(&["--cores", "0", "--retention", &retention, "--blocks.freeAfter", "0s"]);
    node.client().send("POST", &format!("{DELETE}?match[]=other"), &[], b"").expect(204);
    assert_listed(&node, &["kept"], "after the range has expired");
}

#[test]
fn cleaning_removes_deleted_samples_from_the_disk() {
    let args = flushing("0");
    let mut node = Node::start(&args);
    let from_ms = now_ms() - 3_600_000;
    write_to_files(&node, from_ms, 600);

    let mut client = node.client();
    let dir = node.dir().path().join("data/blocks/00000000");
    let bytes = || -> u64 {
        let files = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap());
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    };
    let before = bytes();
    client.send("POST", &format!("{DELETE}?match[]=filler"), &[], b"").expect(204);
    client.send("POST", CLEAN, &[], b"").expect(204);
    assert!(bytes() < before / 2, "{} bytes of {before} are left", bytes());
    assert_eq!(count(&mut client, "gone"), SERIES * 600);

    node.restart(&args);
    assert_eq!(count(&mut node.client(), "gone"), SERIES * 600);
    assert_eq!(count(&mut node.client(), "filler"), 0);
}

#[test]
fn a_deletion_that_names_nothing_is_rejected() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let response = client.send("POST", DELETE, &[], b"").expect(400).json();
    assert_eq!(response["errorType"], "bad_data");
    assert_eq!(response["error"], "no match[] parameter provided");

    for selector in ["{}", "{job=~\".*\"}", "sum(up)", "up["] {
        let path = format!("{DELETE}?match[]={}", escape(selector));
        client.send("POST", &path, &[], b"").expect(400);
    }

    // What no core could compile is rejected before anything changes.
    let many: String = (0..257).map(|n| format!("a!=\"{n}\",")).collect();
    let selector = escape(&format!("up{{{many}}}"));
    client.send("POST", &format!("{DELETE}?match[]={selector}"), &[], b"").expect(400);

    let bad = r#"{"match":[{"name":"a","type":"REGEXP","value":"("}]}"#;
    let restricted = [("M3-Restrict-By-Tags-JSON", bad)];
    client.send("POST", &format!("{DELETE}?match[]=up"), &restricted, b"").expect(400);
    client.send("GET", DELETE, &[], b"").expect(405);
    client.send("POST", &format!("{DELETE}?match[]=nothing_has_this_name"), &[], b"").expect(204);
}
