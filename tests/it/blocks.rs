//! Block files: flushes, queries over them, corruption, retention, and the eviction of series.

use crate::harness::{
    Client, DAY_MS, NAMESPACE, Node, PATIENCE, assert_contains, now_ms, numbered_body,
    parse_exposition, program, until, varied_body, wait_until,
};
use crate::limits::start_with;
use crate::stop::segments;
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The least that a node takes.
pub const FLUSH: [&str; 2] = ["--commitlog.flushBytes", "64KiB"];

/// The samples of one [`write_noise`]: more than half of what makes a node flush.
const ROUND_SAMPLES: u64 = 20 * 200;

/// The flags of a node on these cores that flushes often.
pub fn flushing(cores: &str) -> Vec<&str> {
    [&["--cores", cores][..], &FLUSH].concat()
}

/// The body that creates a namespace `default` with blocks of this size.
fn namespace(block: &str) -> String {
    let retention = json!({ "retentionPeriodDuration": "720h", "blockSizeDuration": block,
        "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
    let options = json!({ "coldWritesEnabled": true, "bootstrapEnabled": true, "flushEnabled": true,
        "writesToCommitLog": true, "cleanupEnabled": true, "snapshotEnabled": true,
        "retentionOptions": retention,
        "indexOptions": { "enabled": true, "blockSizeDuration": block } });
    json!({ "name": "default", "options": options }).to_string()
}

/// Writes the series `noise`, with values that no encoding shortens. Each round has 20 seconds.
fn write_noise(client: &mut Client, first_ms: i64, round: i64) {
    let times = (0..200).map(|at| first_ms + round * 20_000 + at * 100);
    let samples: Vec<_> = times.map(|ms| (ms, (ms as f64).sqrt())).collect();
    client.remote_write(&numbered_body("noise", 20, &samples)).expect(200);
}

/// Writes noise until the node has flushed `count` more times. Each of the `days` ago gets the same
/// samples. Returns the number of samples of each day.
pub fn write_until_flushed(node: &Node, days: &[i64], count: f64) -> u64 {
    let mut client = node.client();
    let flushes = || node.metric("m3ring_flushes_total");
    let mut seen = flushes();
    let first_ms = now_ms() - 3_600_000;
    let wanted = seen + count;
    let mut rounds = 0;
    let mut rounds_at_flush = 0;

    wait_until("the node flushes", || {
        days.iter().for_each(|day| write_noise(&mut client, first_ms - day * DAY_MS, rounds));
        rounds += 1;

        // A flush is due by now. At full speed, samples would pile up in memory while it is slow,
        // and their times would pass the present.
        if rounds > rounds_at_flush + 6 {
            std::thread::sleep(Duration::from_secs(1));
        }

        let now = flushes();
        if now > seen {
            seen = now;
            rounds_at_flush = rounds;
        }
        seen >= wanted
    });
    rounds as u64 * ROUND_SAMPLES
}

/// Writes noise until all earlier samples are only in block files: memory does not have them, and a
/// restart does not replay them. No number of flushes ensures that, because a core releases its log
/// only after every core has flushed and the logs of earlier runs are deleted.
pub fn write_until_only_in_files(node: &Node) {
    // The samples of a flush stay in memory until the next one.
    for _ in 0..2 {
        let earlier = segments(node.dir());
        wait_until("the log is released", || {
            write_until_flushed(node, &[0], 1.0);
            !earlier.iter().any(|segment| segment.exists())
        });
    }
}

/// Writes requests of `batch` samples, a millisecond apart, until the node has made `flushes`.
pub fn fill_one_series(node: &Node, name: &str, first_ms: i64, batch: usize, flushes: f64) {
    let mut client = node.client();
    let mut samples = (0..).map(|at: i64| (first_ms + at, (at as f64).sqrt()));
    wait_until("the node flushes", || {
        client.write(name, &samples.by_ref().take(batch).collect::<Vec<_>>()).expect(200);
        node.metric("m3ring_flushes_total") >= flushes
    });
}

/// The number of samples in the hours around `days` ago, and the response's warnings.
fn count(client: &mut Client, days: i64) -> (u64, Vec<String>) {
    let at = (now_ms() - days * DAY_MS) as f64 / 1e3;
    let response = client.query("sum(count_over_time(noise[3h]))", at + 3600.0).expect(200).json();
    let value = response["data"]["result"][0]["value"][1].as_str().unwrap_or("0");
    let warnings = response["warnings"].as_array().cloned().unwrap_or_default();
    let warnings = warnings.iter().map(|text| text.as_str().unwrap().to_owned());
    (value.parse().unwrap(), warnings.collect())
}

/// The files of the implicit namespace, but for those that are being written.
fn files(node: &Node) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(node.dir().path().join("data/blocks/00000000")) else {
        return Vec::new();
    };
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension != "unfinished"));
    files.sort();
    files
}

/// The files of the implicit namespace whose block ends before `before_ms`.
pub fn files_before(node: &Node, before_ms: i64) -> Vec<PathBuf> {
    let is_old = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let last_ns = name.split('_').nth(1).map(|ns| ns.parse::<i64>().unwrap());
        last_ns.is_some_and(|last_ns| last_ns / 1_000_000 < before_ms)
    };
    files(node).into_iter().filter(is_old).collect()
}

pub fn oldest_file(node: &Node) -> PathBuf {
    files(node).remove(0)
}

/// Flips a bit in the first page of a stopped node's oldest block file, and returns its path.
pub fn corrupt_oldest_file(node: &Node) -> PathBuf {
    let path = oldest_file(node);
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(&path, bytes).unwrap();
    path
}

#[test]
fn samples_are_served_from_memory_and_files_whatever_the_cores() {
    let mut node = Node::start(&flushing("0,1"));
    let sent = write_until_flushed(&node, &[0, 3], 3.0);
    for cores in ["0,1", "0", "0,1,2"] {
        for days in [0, 3] {
            assert_eq!(count(&mut node.client(), days), (sent, Vec::new()), "{cores}, {days} ago");
        }
        node.restart(&flushing(cores));
    }

    assert_eq!(count(&mut node.client(), 3).0, sent);
    assert!(!files(&node).is_empty());
}

#[test]
fn a_query_searches_no_file_whose_samples_are_all_of_another_time() {
    let mut node = Node::start(&flushing("0"));
    let noon_ms = (now_ms() / DAY_MS - 2) * DAY_MS + DAY_MS / 2;
    node.client().write("once", &[(noon_ms, 1.0)]).expect(200);
    write_until_flushed(&node, &[0], 3.0);
    node.restart(&["--cores", "0"]);

    // A selector looks back five minutes.
    for (after_ms, files) in [(-1, 0), (0, 1), (299_999, 1), (600_000, 0)] {
        let time = (noon_ms + after_ms) as f64 / 1e3;
        let response = node.client().get(&format!("/api/v1/query?query=once&time={time}&trace=1"));
        assert_eq!(response.json()["data"]["result"].as_array().unwrap().len(), files);
        assert!(response.text().contains(&format!("; {files} block file")), "{}", response.text());
    }

    let later_s = noon_ms / 1000 + 600;
    let path = format!("/api/v1/series?match[]=once&start={later_s}&end={}", later_s + 1);
    assert_eq!(node.client().get(&path).json()["data"][0]["__name__"], "once");
}

#[test]
fn a_corrupt_block_is_reported_and_the_rest_is_served() {
    let args = flushing("0");
    let mut node = Node::start(&args);

    // One file: of several, the kill might leave both them and their compacted copy.
    let old_ms = now_ms() - 3 * DAY_MS - 3_600_000;
    write_noise(&mut node.client(), old_ms, 0);
    let sent = write_until_flushed(&node, &[0], 2.0);
    node.kill();

    let corrupt = corrupt_oldest_file(&node);
    node.restart(&args);
    write_noise(&mut node.client(), old_ms, 1);

    // For every kind of request, and again after a restart, the rest is served with a warning.
    for _ in 0..2 {
        let (found, warnings) = count(&mut node.client(), 3);
        assert!((ROUND_SAMPLES..2 * ROUND_SAMPLES).contains(&found), "{found}");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("is corrupt"), "{warnings:?}");

        for path in ["series?match[]=noise", "labels", "label/n/values"] {
            let response = node.client().get(&format!("/api/v1/{path}")).expect(200).json();
            assert!(response["warnings"][0].as_str().unwrap().contains("is corrupt"), "{response}");
        }

        assert_eq!(count(&mut node.client(), 0), (sent, Vec::new()));
        assert!(!corrupt.exists() && files(&node)[0].extension().unwrap() == "damaged");
        node.restart(&args);
    }
}

#[test]
#[ignore = "system"]
fn all_reads_that_meet_a_corrupt_block_at_once_return_a_warning() {
    let mut node = Node::start(&flushing("0"));
    write_noise(&mut node.client(), now_ms() - 3 * DAY_MS, 0);
    let sent = write_until_flushed(&node, &[0], 2.0);
    node.kill();
    corrupt_oldest_file(&node);
    node.restart(&["--cores", "0,1"]);

    // The selectors of a query run at once, and only one of them quarantines the file.
    let counts: Vec<_> =
        (0..20).map(|n| format!("sum(count_over_time(noise{{n=\"{n}\"}}[4d]))")).collect();
    let response = node.client().query(&counts.join(" + "), now_ms() as f64 / 1e3);
    let response = response.expect(200).json();
    assert_eq!(response["data"]["result"][0]["value"][1], sent.to_string());
    assert_contains(&response["warnings"].to_string(), &["is corrupt"]);
}

#[test]
fn a_file_that_is_removed_under_a_node_is_reported_and_the_rest_is_served() {
    let mut node = Node::start(&flushing("0"));
    write_noise(&mut node.client(), now_ms() - 3 * DAY_MS, 0);
    let sent = write_until_flushed(&node, &[0], 2.0);
    node.restart(&["--cores", "0,1"]);
    fs::remove_file(oldest_file(&node)).unwrap();

    for _ in 0..2 {
        let (found, warnings) = count(&mut node.client(), 3);
        assert_eq!((found, warnings.len()), (0, 1), "{warnings:?}");
        assert_eq!(count(&mut node.client(), 0), (sent, Vec::new()));
        node.restart(&["--cores", "0"]);
    }
}

#[test]
fn a_deleted_namespace_leaves_the_disk_and_does_not_come_back() {
    let args = [&["--cores", "0,1", "--blocks.freeAfter", "0s"][..], &FLUSH].concat();
    let node = Node::start(&args);
    let mut client = node.client();
    let create = &namespace("12h");
    client.post_json(NAMESPACE, create).expect(200);

    let sent = write_until_flushed(&node, &[0], 3.0);
    assert_eq!(count(&mut client, 0).0, sent);
    assert!(!files(&node).is_empty());

    client.send("DELETE", &format!("{NAMESPACE}/default"), &[], b"").expect(200);
    client.post_json(NAMESPACE, create).expect(200);
    assert_eq!(count(&mut client, 0).0, 0, "created again, it is empty");
    wait_until("the files are removed", || files(&node).is_empty());
}

#[test]
fn a_shorter_retention_frees_the_disk_at_once() {
    let args = ["--cores", "0,1", "--blocks.freeAfter", "0s"];
    let node = Node::start(&[&args[..], &FLUSH].concat());
    let mut client = node.client();
    let create = &namespace("2h");
    client.post_json(NAMESPACE, create).expect(200);

    let sent = write_until_flushed(&node, &[0, 3, 10], 3.0);
    assert_eq!([0, 3, 10].map(|days| count(&mut client, days).0), [sent; 3]);

    let shorter = r#"{"name":"default","options":{"retentionOptions":{
        "retentionPeriodDuration":"120h"}}}"#;
    let json = [("Content-Type", "application/json")];
    client.send("PUT", NAMESPACE, &json, shorter.as_bytes()).expect(200);
    assert_eq!([0, 3, 10].map(|days| count(&mut client, days).0), [sent, sent, 0]);

    wait_until("the files of expired blocks are removed", || {
        files_before(&node, now_ms() - 6 * DAY_MS).is_empty()
    });
}

/// A core without any series must not keep the other cores' flushed samples in the commit log.
#[test]
fn a_core_without_samples_does_not_keep_the_log() {
    let node = Node::start(&flushing("0,1"));
    fill_one_series(&node, "single", now_ms() - 3_600_000, 1000, 5.0);
    // Each flush begins a segment; released segments have other names.
    wait_until("the log is released", || {
        let entries = fs::read_dir(node.dir().path().join("data/commitlog")).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with('0')).count() <= 3
    });
}

/// `m3ring inspect` beside the running node and without it.
#[test]
fn inspect_lists_verifies_and_dumps_the_data_directory() {
    let mut node = Node::start(&flushing("0"));
    write_until_flushed(&node, &[0, 3], 3.0);

    let data = node.dir().path().join("data");
    let data = data.to_str().unwrap();
    let inspect = |words: &[&str]| {
        let mut command = Command::new(program());
        let ran = command.arg("inspect").args(words).args(["--data-dir", data]).output().unwrap();
        let text = String::from_utf8(ran.stdout).unwrap() + &String::from_utf8_lossy(&ran.stderr);
        (ran.status.code(), text)
    };
    let (code, text) = inspect(&[]);
    assert_eq!(code, Some(0), "{text}");
    assert_contains(&text, &["namespace implicit (number 0)", " 20 series"]);
    assert!(text.contains("commit log: ") && text.contains(" samples since the last"), "{text}");

    let (code, text) = inspect(&["verify"]);
    assert_eq!(code, Some(0), "{text}");

    // A compaction may remove the file meanwhile.
    let text = until("a file is there as long as it is read", PATIENCE, || {
        let file = files(&node).remove(0);
        let (_, text) = inspect(&["dump", file.to_str().unwrap()]);
        file.exists().then_some(text)
    });
    let first = text.lines().next().unwrap();
    assert!(first.starts_with("noise{n=\"0\"} ") && text.ends_with("# EOF\n"), "{first}");
    node.kill();

    let file = files(&node).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).unwrap();

    let (code, text) = inspect(&["verify"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(file.to_str().unwrap()) && text.contains("1 are corrupt"), "{text}");
    let (code, text) = inspect(&["anything"]);
    assert!(code == Some(64) && text.contains("usage: m3ring inspect"), "{text}");
}

/// Writes one sample to each of `count` series of a wave. Returns the status.
fn write_wave(client: &mut Client, wave: usize, count: usize) -> u16 {
    let labels = [("__name__", "up"), ("wave", &wave.to_string())];
    let pods = (0..count).map(|pod| format!("pod-{pod:06}"));
    client.remote_write(&varied_body(&labels, "pod", pods, &[(now_ms(), 1.0)])).status
}

/// Checks the series of each wave, according to a query and to the label values endpoint.
fn check_waves(client: &mut Client, waves: usize, count: usize) {
    let now = now_ms() as f64 / 1e3;
    let response = client.query("count by (wave) (last_over_time(up[2h]))", now).expect(200).json();
    let found = response["data"]["result"].as_array().unwrap();
    assert_eq!(found.len(), waves, "{response}");
    let wanted = count.to_string();
    assert!(found.iter().all(|wave| wave["value"][1] == wanted.as_str()), "{response}");
    let values = client.get("/api/v1/label/wave/values").expect(200).json();
    assert_eq!(values["data"].as_array().unwrap().len(), waves, "{values}");
}

/// Series churn, as in a Kubernetes cluster whose pods come and go.
#[test]
#[ignore = "system"]
fn series_that_are_not_written_any_more_leave_memory() {
    const COUNT: usize = 11_000;
    const WAVES: usize = 6;

    let node = Node::start(&flushing("0"));
    let mut client = node.client();
    let held = || {
        let metrics = parse_exposition(&node.metrics_text());
        ["m3ring_series", "m3ring_memory_bytes"]
            .map(|name| metrics[&format!("{name}{{namespace=\"implicit\"}}")])
    };

    let mut one_wave_bytes = 0.0;
    for wave in 0..WAVES {
        assert_eq!(write_wave(&mut client, wave, COUNT), 200);
        if wave < WAVES / 2 {
            one_wave_bytes = held()[1].max(one_wave_bytes);
        }

        // All waves that have left take less than one that is there. The count of series drops
        // when an eviction begins, their memory only after the flush that follows.
        wait_until("the wave leaves memory", || {
            write_until_flushed(&node, &[0], 1.0);
            let [series, bytes] = held();
            println!("wave {wave}: {series} series, {bytes} bytes; one wave took {one_wave_bytes}");
            series < COUNT as f64 && bytes < one_wave_bytes
        });
    }

    check_waves(&mut client, WAVES, COUNT);
    // One that comes back is the series it was.
    assert_eq!(write_wave(&mut client, 0, COUNT), 200);
    check_waves(&mut client, WAVES, COUNT);
}

#[test]
fn a_full_namespace_takes_new_series_when_old_ones_have_left() {
    const COUNT: usize = 400;
    const WAVES: usize = 10;
    let limit = "limits: { seriesPerNamespaceMax: 2000 }\n";
    let node = start_with(limit, &flushing("0,1"));
    let mut client = node.client();
    // These series exist before the namespace is full.
    write_until_flushed(&node, &[0], 1.0);
    client.remote_write(&numbered_body("burst", 2500, &[(now_ms(), 1.0)])).expect(429);

    for wave in 0..WAVES {
        until("new series are accepted", PATIENCE, || match write_wave(&mut client, wave, COUNT) {
            200 => Some(()),
            429 => {
                write_until_flushed(&node, &[0], 2.0);
                None
            }
            other => panic!("{other}"),
        });
    }
    check_waves(&mut client, WAVES, COUNT);
}
