//! Replicas recover what they missed or lost: by catch-up, bootstrap and repair.
//!
//! `M3RING_CLUSTER_DAMAGE` sets how often 20 block files are corrupted (default 1).

use super::machines::{TestCluster, prepare};
use crate::harness::{
    HOUR_MS, PATIENCE, Random, now_ms, numbered_body, parse_exposition, setting, until, wait_until,
};
use m3_shard::block::BlockName;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

const SERIES: usize = 20;
/// Samples of a series in one write.
const SAMPLES: i64 = 30;
const WRITTEN: f64 = (SERIES as i64 * SAMPLES) as f64;

/// Three replicas that take late samples, in blocks of an hour, and flush often.
struct Replicas {
    three: TestCluster,
    /// The start of the block in which the test began.
    hour_ms: i64,
}

fn config(repair: &str, period_max: &str) -> String {
    format!(
        "db: {{client: {{writeTimeout: 1s}}, repair: {repair}}}\ncommitlog: {{flushBytes: 64KiB}}\n\
         blocks: {{periodMax: {period_max}}}"
    )
}

impl Replicas {
    fn start(repair: &str) -> Option<Self> {
        let (etcd, specs) = prepare()?;
        specs.iter().for_each(|spec| spec.configure(&config(repair, "0s")));
        let retention = json!({ "retentionPeriodDuration": "96h", "blockSizeDuration": "1h" });
        let three = TestCluster::start_with_retention(etcd, specs, 16, &retention);
        Some(Self { three, hour_ms: now_ms() / HOUR_MS * HOUR_MS })
    }

    /// The start of the one-hour block that began `hours` before the block in which the test
    /// started.
    const fn block_ms(&self, hours: i64) -> i64 {
        self.hour_ms - hours * HOUR_MS
    }

    /// Writes values that do not compress, through node 0.
    fn write(&self, name: &str, from_ms: i64) {
        let samples: Vec<_> =
            (from_ms..from_ms + SAMPLES).map(|ms| (ms, (ms as f64).sqrt())).collect();
        let body = numbered_body(name, SERIES, &samples);
        wait_until("a write is accepted", || self.three.client(0).remote_write(&body).status < 300);
    }

    /// Writes filler series until all nodes have flushed twice, so that the earlier samples are in
    /// no commit log any more.
    fn flush(&self) {
        self.wait_until_equal();
        let flushes = || [0, 1, 2].map(|at| self.metric(at, "m3ring_flushes_total"));
        let before = flushes();
        wait_until("all nodes flush", || {
            self.write("filler", now_ms() - 30 * HOUR_MS);
            flushes().iter().zip(before).all(|(now, before)| *now >= before + 2.0)
        });
    }

    fn metric(&self, at: usize, name: &str) -> f64 {
        let metrics = parse_exposition(&self.three.node(at).metrics_text());
        metrics.get(name).copied().unwrap_or(f64::NAN)
    }

    fn wait_until_equal(&self) -> Json {
        until("the replicas are equal", PATIENCE, || {
            let first = self.three.digests(0);
            (self.three.digests(1) == first && self.three.digests(2) == first).then_some(first)
        })
    }

    /// Waits until node 2 has fetched the writes that it missed from both peers, and has saved to
    /// disk how far it has read each peer's list of recent writes.
    fn wait_for_positions(&self) {
        let behind =
            |id| self.metric(2, &format!("m3ring_replica_behind_seconds{{peer=\"{id}\"}}"));
        wait_until("it has caught up", || behind("a") + behind("b") == 0.0);
        let saved = || fs::read(self.data(2).join("replica/positions-0000")).ok();
        let before = saved();
        self.write("filler", self.block_ms(40));
        wait_until("it has saved that", || saved() != before);
        // Also wait for node 2 to have the filler. A write is acknowledged before the third replica
        // has it, and the position that node 2 has just saved may be from before that write.
        self.wait_until_equal();
    }

    /// Counts the samples of `kept` with a majority read through node `at`. Returns `None` if the
    /// query is rejected or has a warning.
    fn count(&self, at: usize) -> Option<f64> {
        let path = "/api/v1/query?query=sum(count_over_time(kept[24h]))";
        let level = [("M3-Read-Consistency-Level", "majority")];
        let response = self.three.client(at).send("GET", path, &level, b"").json();
        let count = response["data"]["result"][0]["value"][1].as_str().unwrap_or("0");
        let is_sure = response["status"] == "success" && response["warnings"].is_null();
        is_sure.then(|| count.parse().unwrap())
    }

    fn data(&self, at: usize) -> PathBuf {
        self.three.specs[at].dir.path().join("data")
    }

    /// The files in the directory `dir` of node `at` whose names contain `part`.
    fn files(&self, at: usize, dir: &str, part: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.data(at).join(dir)).unwrap().map(Result::unwrap);
        let named = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
        named.map(|entry| entry.path()).collect()
    }

    fn block_files(&self, at: usize, hours: i64) -> Vec<PathBuf> {
        let files = self.files(at, "blocks/00000000", &format!("{}000000_", self.block_ms(hours)));
        assert!(!files.is_empty(), "node {at} has no file of {hours} hours ago");
        files
    }

    /// Kills node `at`, flips one bit in each of its files of `blocks`, and restarts the node. A
    /// block is given as the number of hours by which it precedes the test.
    fn corrupt(&mut self, at: usize, blocks: std::ops::Range<i64>, random: &mut Random) {
        self.three.kill(at);
        for path in blocks.flat_map(|hours| self.block_files(at, hours)) {
            let mut bytes = fs::read(&path).unwrap();
            let offset = random.below(bytes.len().max(1));
            bytes.iter_mut().skip(offset).take(1).for_each(|byte| *byte ^= 4);
            fs::write(path, bytes).unwrap();
        }
        self.three.revive(at);
    }
}

#[test]
#[ignore = "system"]
fn a_node_that_was_down_gets_what_it_missed_and_no_more() {
    let Some(mut replicas) = Replicas::start("{enabled: false}") else { return };
    replicas.write("kept", replicas.block_ms(1));
    replicas.wait_for_positions();
    replicas.three.kill(2);
    for from_ms in [now_ms() - 1000, replicas.block_ms(1) + 500, replicas.block_ms(9)] {
        replicas.write("kept", from_ms);
    }

    // Kills the node that coordinated the writes. Node 2 must catch up without it.
    replicas.three.kill(0);
    replicas.three.revive(2);
    wait_until("it has caught up", || {
        let has_pulled = replicas.metric(2, "m3ring_repair_samples_total") >= 3.0 * WRITTEN;
        has_pulled && replicas.three.digests(2) == replicas.three.digests(1)
    });
    assert_eq!(replicas.metric(2, "m3ring_repair_samples_total"), 3.0 * WRITTEN);
}

#[test]
#[ignore = "long"]
fn a_bootstrap_needs_the_samples_of_all_other_replicas() {
    let Some(mut replicas) = Replicas::start("{enabled: false}") else { return };
    for (hours, lost) in [(1, ""), (2, "commitlog")] {
        // Only nodes 0 and 1 get the write. Then node 0 is down, and node 1 loses its copy.
        replicas.three.kill(2);
        replicas.write("kept", replicas.block_ms(hours));
        replicas.three.kill(0);
        replicas.three.kill(1);
        fs::remove_dir_all(replicas.data(1).join(lost)).unwrap();
        replicas.three.revive(1);
        replicas.three.revive(2);
        wait_until("it logs what it waits for", || {
            assert_eq!([replicas.count(1), replicas.count(2)], [None, None]);
            replicas.three.node(1).stderr().contains("node a is down")
        });
        replicas.three.client(1).get("/ready").expect(503);
        replicas.three.revive(0);
        replicas.three.wait_until_ready(1);
        replicas.three.kill(0);

        let count = until("the others read it", PATIENCE, || replicas.count(2));
        assert_eq!(count, hours as f64 * WRITTEN);
        replicas.three.revive(0);
    }
}

/// First corrupts some blocks on one replica, and then different blocks on each replica.
#[test]
#[ignore = "system"]
fn corrupt_files_are_repaired_and_no_result_is_wrong() {
    let mut random = Random::new("corrupt_files");
    let Some(mut replicas) = Replicas::start("{enabled: false}") else { return };
    (1..21).for_each(|hours| replicas.write("kept", replicas.block_ms(hours)));

    for _ in 0..setting("M3RING_CLUSTER_DAMAGE", 1) {
        replicas.flush();
        let whole = replicas.wait_until_equal();

        for hit in [&[(1, 1..6)][..], &[(0, 6..11), (1, 11..16), (2, 16..21)]] {
            hit.iter().for_each(|(at, blocks)| replicas.corrupt(*at, blocks.clone(), &mut random));
            let begun = Instant::now();
            let mut correct = 0;
            let mut rejected = 0;

            wait_until("all is repaired", || {
                let is_repaired = |at: usize| {
                    let count = replicas.count(at);
                    assert!(count.is_none_or(|count| count == 20.0 * WRITTEN), "{count:?}");
                    *if count.is_some() { &mut correct } else { &mut rejected } += 1;
                    count.is_some()
                        && replicas.three.digests(at) == whole
                        && replicas.files(at, "blocks/00000000", ".damaged").is_empty()
                };
                [0, 1, 2].map(is_repaired) == [true; 3]
            });

            let pulled =
                hit.iter().map(|(at, _)| replicas.metric(*at, "m3ring_repair_samples_total"));
            assert_eq!(pulled.sum::<f64>(), 5.0 * WRITTEN * hit.len() as f64);

            println!(
                "{} blocks on {} nodes repaired in {:?}; {correct} results correct, {rejected} rejected",
                5 * hit.len(),
                hit.len(),
                begun.elapsed()
            );
        }
    }

    // If a block is corrupt on all replicas, responses must warn of the loss.
    replicas.flush();
    (0..3).for_each(|at| replicas.three.kill(at));
    (0..3).for_each(|at| replicas.corrupt(at, 1..2, &mut random));

    wait_until("responses warn of the corruption", || {
        assert_eq!(replicas.count(0), None);
        let response =
            replicas.three.client(0).get("/api/v1/query?query=count_over_time(kept[1d])");
        let mut nodes = replicas.three.nodes.iter().flatten();
        let all_know = nodes.all(|node| node.stderr().contains("corrupt on all replicas"));
        all_know && response.json()["warnings"].to_string().contains("is corrupt")
    });
}

/// The test removes block files together with the node's manifest of its files (`register`), so
/// only the background comparison of replicas (repair) can notice that the block files are missing.
#[test]
#[ignore = "long"]
fn a_sweep_finds_what_was_removed_by_hand() {
    let Some(mut replicas) = Replicas::start("{checkInterval: 300ms}") else { return };
    (2..6).for_each(|hours| replicas.write("kept", replicas.block_ms(hours)));
    replicas.flush();
    replicas.wait_for_positions();

    // The nodes have cached the digests of this block by now, and the write makes these digests
    // outdated.
    replicas.write("kept", replicas.block_ms(3) + 500);
    replicas.flush();
    replicas.wait_for_positions();

    let whole = replicas.wait_until_equal();
    replicas.three.kill(2);
    let files = [replicas.block_files(2, 4), replicas.files(2, "commitlog", "register")];
    files.iter().flatten().for_each(|path| fs::remove_file(path).unwrap());
    replicas.three.revive(2);

    let counted = |name: &str| replicas.metric(2, &format!("m3ring_repair_{name}_total"));
    wait_until("a sweep has ended", || counted("sweeps") >= 1.0);
    assert_eq!(replicas.three.digests(2), whole);

    let found = ["differing_blocks", "differing_series", "samples"].map(counted);
    assert_eq!(found, [1.0, SERIES as f64, WRITTEN]);
    let [series, digests] = ["series_bytes", "digest_bytes"].map(counted);
    println!("equal after one sweep; {series} bytes of series differed, {digests} more moved");
}

#[test]
#[ignore = "long"]
fn a_deletion_makes_repair_read_only_the_blocks_with_a_match() {
    let Some(mut replicas) = Replicas::start("{checkInterval: 300ms}") else { return };
    (2..6).for_each(|hours| replicas.write("kept", replicas.block_ms(hours)));
    replicas.write("gone", replicas.block_ms(3));
    replicas.flush();
    let sweep = |replicas: &Replicas| {
        let sweeps = || replicas.metric(2, "m3ring_repair_sweeps_total");
        let before = sweeps();
        wait_until("a whole sweep has passed", || sweeps() >= before + 2.0);
    };
    let delete = |replicas: &Replicas, name: &str| {
        let path = format!("/api/v1/admin/tsdb/delete_series?match[]={name}");
        replicas.three.client(2).send("POST", &path, &[], b"").expect(204);
    };
    // The status lists a file's series only if the node has read the file since its start, which
    // shows the blocks that repair has read.
    let read_blocks = |replicas: &Replicas| -> Vec<i64> {
        sweep(replicas);
        let listed = replicas.three.client(2).get("/api/v1/status/tsdb/blocks").json();
        let blocks = listed["data"]["blocks"].as_array().unwrap();
        let is_read = |hours: &i64| {
            let is_it = |block: &&Json| block["minTime"] == replicas.block_ms(*hours);
            blocks.iter().filter(is_it).any(|block| block["stats"]["numSeries"].as_u64() > Some(0))
        };
        (2..6).filter(is_read).collect()
    };
    wait_until("each block is one file", || {
        (2..6).all(|hours| replicas.block_files(2, hours).len() == 1)
    });
    // A restarted node reads the blocks of all writes that its peers received after it last saved
    // its catch-up progress. Those reads must not be mistaken for reads of repair.
    replicas.wait_for_positions();
    sweep(&replicas);

    delete(&replicas, "nothing");
    replicas.three.restart(&[2]);
    assert_eq!(read_blocks(&replicas), [0; 0], "after a restart");
    delete(&replicas, "nothing_either");
    assert_eq!(read_blocks(&replicas), [0; 0]);
    delete(&replicas, "gone");
    assert_eq!(read_blocks(&replicas), [3]);
}

#[test]
#[ignore = "long"]
fn replicas_with_different_periods_agree_and_one_that_lost_its_disk_copies_their_files() {
    const REPAIR: &str = "{enabled: true, checkInterval: 1s}";
    let Some(mut replicas) = Replicas::start(REPAIR) else { return };
    (12..22).for_each(|hours| replicas.write("kept", replicas.block_ms(hours)));
    replicas.flush();

    for (at, period_max) in [(0, "9h"), (1, "3h")] {
        replicas.three.specs[at].configure(&config(REPAIR, period_max));
        replicas.three.restart(&[at]);
        replicas.three.wait_until_ready(at);
    }
    let hours_max = |replicas: &Replicas, at| {
        let files = replicas.files(at, "blocks/00000000", ".block");
        let names = files.iter().filter_map(|path| BlockName::parse(path.file_name()?.to_str()?));
        names.map(|name| (name.last_ns - name.start_ns + 1) / 1_000_000 / HOUR_MS).max()
    };
    wait_until("they have merged", || {
        hours_max(&replicas, 0) > Some(3) && hours_max(&replicas, 1) == Some(3)
    });
    assert_eq!(hours_max(&replicas, 2), Some(1));

    // A late write creates a block file whose time range is already covered by a file that was
    // merged from several blocks.
    replicas.write("kept", replicas.block_ms(15) + 1000);
    replicas.flush();
    let before = replicas.wait_until_equal();

    replicas.three.kill(2);
    replicas.three.specs[2].wipe();
    replicas.three.revive(2);
    replicas.three.wait_until_ready(2);
    assert_eq!(replicas.wait_until_equal(), before);
    assert!(hours_max(&replicas, 2) >= Some(3), "it has copied samples instead of files");

    replicas.three.kill(0);
    assert_eq!(until("the others read it", PATIENCE, || replicas.count(2)), 11.0 * WRITTEN);
}
