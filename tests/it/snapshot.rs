//! Snapshots of a node under load: what was acknowledged before is in them, what was sent after the
//! response is not, and `kill -9` at any moment leaves whole ones only.
//!
//! `M3RING_SNAPSHOT_ROUNDS` sets the number of rounds (default 20).

use crate::crash::core_lists;
use crate::harness::{
    Client, Node, Random, SignalOnDrop, TempDir, now_ms, numbered_body, setting, wait_until,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ROUTE: &str = "/api/v1/admin/tsdb/snapshot";
/// Series that each write has a sample of.
pub const SERIES: usize = 400;

/// Counts up: write number N has the value N in every series, one millisecond after the last one.
pub struct Counter {
    pub begin_ms: i64,
    sent: AtomicU64,
    pub acked: AtomicU64,
}

impl Counter {
    pub fn new() -> Self {
        Self {
            begin_ms: now_ms() - 7_200_000,
            sent: AtomicU64::default(),
            acked: AtomicU64::default(),
        }
    }

    /// Writes until the node is gone.
    pub fn run(&self, addr: SocketAddr) {
        let mut client = Client::new(addr);
        loop {
            // What was not acknowledged is sent again.
            let number = self.acked.load(Ordering::SeqCst) + 1;
            self.sent.store(number, Ordering::SeqCst);
            let sample = [(self.begin_ms + number as i64, number as f64)];
            match client.try_remote_write(&numbered_body("counted", SERIES, &sample)) {
                Ok(response) if response.status < 300 => self.acked.store(number, Ordering::SeqCst),
                _ => return,
            }
        }
    }

    /// The last number that a node has of every series, and the last that it has of any: one write
    /// may be there in part. None is missing before.
    fn last_in(&self, client: &mut Client) -> (u64, u64) {
        let at_ms = self.begin_ms + self.sent.load(Ordering::SeqCst) as i64;
        let mut value = |query: &str| client.number(query, at_ms) as u64;
        let newest = value("max(max_over_time(counted[3h]))");
        let count = value("min(count_over_time(counted[3h]))");
        assert!(count == newest || count + 1 == newest, "{count} samples up to number {newest}");
        let series = value("count(count_over_time(counted[3h]))");
        assert!(series == SERIES as u64 || newest < 2, "{series} series up to number {newest}");
        (count, newest)
    }
}

fn names(data: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(data.join("snapshots")).into_iter().flatten();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with("unfinished-")).collect()
}

/// A copy of `from` in a directory of its own, as a node's data directory.
fn copied(from: &Path) -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("snapshot-copy"));
    let copied = Command::new("cp").arg("-a").arg(from).arg(dir.path().join("data")).status();
    assert!(copied.unwrap().success());
    dir
}

#[test]
#[ignore = "long"]
fn a_snapshot_under_load_has_what_was_acknowledged_before_and_nothing_later() {
    let rounds = setting("M3RING_SNAPSHOT_ROUNDS", 20);
    let mut random = Random::new("snapshot_under_load");
    let dir = Arc::new(TempDir::new("snapshots"));
    let data = dir.path().join("data");
    let (one, two) = core_lists();
    let counter = Counter::new();

    // For each acknowledged snapshot: what was acknowledged before it, and what was sent until the
    // response.
    let taken: Mutex<Vec<(String, u64, u64)>> = Mutex::default();

    for round in 0..rounds {
        let cores = if round % 4 < 2 { &two } else { &one };
        let flags = ["--cores", cores, "--commitlog.flushBytes", "64KiB"];
        let mut node = Node::start_in(&dir, &flags);
        let addr = node.api;
        let enough = counter.acked.load(Ordering::SeqCst) + 1 + random.below(20);
        let pauses: Vec<_> = (0..20).map(|_| random.below(60)).collect();

        std::thread::scope(|scope| {
            // The threads end with the node, also if something is wrong here.
            let _end = SignalOnDrop(node.pid(), "KILL");
            scope.spawn(|| counter.run(addr));

            scope.spawn(|| {
                let mut client = Client::new(addr);
                for pause_ms in pauses {
                    std::thread::sleep(Duration::from_millis(pause_ms));
                    let before = counter.acked.load(Ordering::SeqCst);
                    let Ok(response) = client.try_send("POST", ROUTE, &[], b"") else { return };
                    if response.status != 200 {
                        return;
                    }
                    let name = response.json()["data"]["name"].as_str().unwrap().to_owned();
                    taken.lock().unwrap().push((name, before, counter.sent.load(Ordering::SeqCst)));
                }
            });

            wait_until("writes", || counter.acked.load(Ordering::SeqCst) >= enough);
            std::thread::sleep(Duration::from_millis(random.below(50)));
        });
        node.kill();

        // All that have a name are whole, also one whose response did not arrive.
        let all = taken.lock().unwrap().drain(..).collect::<Vec<_>>();
        let acked: BTreeSet<_> = all.iter().map(|(name, ..)| name.clone()).collect();
        let there = names(&data);
        assert!(acked.is_subset(&there), "round {round}: {acked:?} of {there:?}");

        let chosen = there.iter().nth(random.below(there.len().max(1) as u64) as usize);
        if let Some(name) = chosen {
            let path = data.join("snapshots").join(name);
            // Elsewhere or in its place, where the files are the node's own.
            let opened = match random.below(2) {
                0 => Node::start_in(&copied(&path), &["--cores", &one]),
                _ => Node::start(&["--cores", &two, "--data-dir", path.to_str().unwrap()]),
            };
            let (whole, last) = counter.last_in(&mut opened.client());
            if let Some((_, before, until)) = all.iter().find(|(taken, ..)| taken == name) {
                let what = format!("round {round}: {before} <= {whole}, {last} <= {until}");
                assert!(*before <= whole && last <= *until, "{what}");
            }
            assert_eq!(opened.metric("m3ring_commitlog_damage_total"), 0.0);
        }

        for name in there {
            std::fs::remove_dir_all(data.join("snapshots").join(name)).unwrap();
        }
    }

    let node = Node::start_in(&dir, &[]);
    assert!(counter.last_in(&mut node.client()).0 >= counter.acked.load(Ordering::SeqCst));
}

#[test]
fn snapshots_are_listed_counted_and_removed() {
    let node = Node::start(&[]);
    let mut client = node.client();
    client.send("POST", "/api/v1/import/prometheus", &[], b"room 21\n").expect(204);

    let made = client.send("PUT", "/prometheus/api/v1/admin/tsdb/snapshot?skip_head=0", &[], b"");
    let made = made.expect(200).json();
    let name = made["data"]["name"].as_str().unwrap().to_owned();
    assert_eq!(made["status"], "success");

    let path: PathBuf = node.dir().path().join("data/snapshots").join(&name);
    let document = std::fs::read_to_string(path.join("snapshot.json")).unwrap();
    let document: serde_json::Value = serde_json::from_str(&document).unwrap();
    assert_eq!((&document["format"], &document["name"]), (&1.into(), &name.as_str().into()));
    assert!(document["begunNanos"].as_i64() <= document["momentNanos"].as_i64());

    wait_until("the metric", || node.metrics_text().contains("\nm3ring_snapshots 1\n"));
    let wrong = client.send("POST", &format!("{ROUTE}?skip_head=perhaps"), &[], b"").expect(400);
    assert!(wrong.text().contains("skip_head"), "{}", wrong.text());

    client.send("DELETE", &format!("{ROUTE}/{name}"), &[], b"").expect(204);
    client.send("DELETE", &format!("{ROUTE}/{name}"), &[], b"").expect(404);
    client.send("DELETE", &format!("{ROUTE}/.."), &[], b"").expect(404);
    assert!(!path.exists());
}
