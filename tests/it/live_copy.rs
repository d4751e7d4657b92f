//! A data directory that is copied part by part while its node runs, as `cp -a` does: the copy has
//! everything that was acknowledged before, or its node reports what is missing.

use crate::blocks::flushing;
use crate::harness::{Client, Node, SignalOnDrop, TempDir, program, signal, wait_until};
use crate::ledger::read_within;
use crate::snapshot::{Counter, SERIES};
use m3_metric::{MatchOp, Matcher};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The number of flushes of all cores.
fn flushes(node: &Node) -> f64 {
    node.metric("m3ring_flushes_total")
}

/// Whether a node has the numbers 1 to `last` in every series.
fn is_complete(counter: &Counter, client: &mut Client, last: u64) -> bool {
    let matchers = vec![Matcher::new(MatchOp::Equal, "__name__", "counted")];
    let range_ms = (counter.begin_ms, counter.begin_ms + last as i64);
    let found = read_within(client, vec![matchers], range_ms).remove(0);
    found.len() == SERIES && found.iter().all(|series| series.points.len() as u64 == last)
}

#[test]
#[ignore = "long"]
fn a_copy_of_a_running_node_is_complete_or_reports_what_it_lacks() {
    let node = Node::start(&flushing("0"));
    let data = node.dir().path().join("data");
    let counter = Counter::new();
    let flushes = || flushes(&node);
    let api = node.api;
    let mut reported = 0;
    let mut complete = 0;

    std::thread::scope(|scope| {
        scope.spawn(|| counter.run(api));
        // The writer ends with the node, also if something is wrong here.
        let _end = SignalOnDrop(node.pid(), "KILL");

        for round in 0..4 {
            let dirs = match round % 2 {
                0 => ["blocks", "commitlog", "kv", "late-windows"],
                _ => ["commitlog", "kv", "blocks", "late-windows"],
            };
            let before = counter.acked.load(Ordering::SeqCst);
            let copy = Arc::new(TempDir::new("copied"));
            std::fs::create_dir(copy.path().join("data")).unwrap();

            for dir in dirs {
                let to = copy.path().join("data");
                // Files that disappear meanwhile are errors, which are ignored. With the commit log
                // first, the copy is complete only if no flush or compaction tears one directory.
                if round % 2 == 1 {
                    signal(node.pid(), "STOP");
                }

                let mut cp = Command::new("cp");
                cp.arg("-a").arg(data.join(dir)).arg(to).output().unwrap();
                signal(node.pid(), "CONT");

                // Samples move between the two copies that matter. The file of the first flush may
                // have been copied already.
                let later = flushes() + if dir == dirs[0] { 2.0 } else { 0.0 };
                wait_until("a flush", || flushes() >= later);
            }

            let data_dir = copy.path().join("data");
            let mut verify = Command::new(program());
            let verified = verify.args(["inspect", "verify", "--data-dir"]).arg(&data_dir).output();
            let verified = verified.unwrap();
            let opened = Node::start_in(&copy, &[]);
            let is_complete = is_complete(&counter, &mut opened.client(), before);
            let is_reported = opened.stderr().contains(" ERROR ");
            let what = format!("round {round}, {before} numbers: {}", opened.stderr());
            assert!(is_complete || is_reported, "{what}");
            assert_eq!(verified.status.success(), !is_reported, "{verified:?}, {what}");
            assert!(round % 2 == 0 || is_complete && !is_reported, "the log came first: {what}");

            reported += u32::from(is_reported);
            complete += u32::from(is_complete);
        }
    });

    println!("{complete} copies were complete, {reported} reported what they lack");
    assert!(reported > 0, "no copy lacked anything");
}

#[test]
fn queries_warn_of_a_missing_file_across_restarts() {
    let mut node = Node::start(&flushing("0"));
    let mut client = node.client();
    let body: String = (0..3000).map(|series| format!("room{{n=\"{series}\"}} 21\n")).collect();
    // The second flush releases what the first one may have left of the commit log.
    wait_until("two flushes", || {
        client.send("POST", "/api/v1/import/prometheus", &[], body.as_bytes()).expect(204);
        flushes(&node) >= 2.0
    });

    let blocks = node.dir().path().join("data/blocks/00000000");
    let files = || {
        let files =
            std::fs::read_dir(&blocks).into_iter().flatten().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|end| end == "block")).collect::<Vec<_>>()
    };
    assert!(node.terminate().0.success());

    let gone = files().remove(0);
    std::fs::remove_file(&gone).unwrap();

    for start in 0..2 {
        let mut again = Node::start_in(node.dir(), &[]);
        let name = gone.file_name().unwrap().to_str().unwrap();
        assert_eq!(again.stderr().contains(name), start == 0, "{}", again.stderr());
        let response = again.client().get("/api/v1/query?query=count(room)").expect(200).text();
        assert!(response.contains("warnings"), "{response}");

        let page = again.client().get("/federate?match%5B%5D=room").expect(200);
        assert_eq!(page.header("m3-results-limited"), Some("block_files_missing"));
        let missing = again.metric("m3ring_missing_files_total");
        assert_eq!(missing, if start == 0 { 1.0 } else { 0.0 });
        again.terminate();
    }
}
