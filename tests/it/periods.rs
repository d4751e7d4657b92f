//! Old blocks are merged into periods (decision 0087). The reference is a node that merges none.

use crate::blocks::FLUSH;
use crate::harness::{DAY_MS, HOUR_MS, Node, now_ms, numbered_body, wait_until, write_body};
use crate::hidden_data::block_files;
use crate::limits::start_with;
use m3_shard::block::BlockName;
use m3_testing::Random;
use serde_json::Value as Json;

const DAYS: i64 = 40;
const SERIES: usize = 12;
const RULES: &str = "retentionRules: [{selector: 'x{n=~\"[01]\"}', keep: 500h, force: true}]";
const DAY_NS: i64 = DAY_MS * 1_000_000;

/// The number of days in each block file.
fn days_of_files(node: &Node) -> Vec<i64> {
    let names = block_files(node).into_iter().filter_map(|path| {
        let name = BlockName::parse(path.file_name()?.to_str()?)?;
        Some((name.last_ns - name.start_ns + 1) / DAY_NS)
    });
    names.collect()
}

/// Restarts a node with all its samples in block files.
fn flush_and_restart(node: &mut Node, args: &[&str]) {
    // Writes filler, because a stopping node does not flush a short commit log.
    let filler = Vec::from_iter((0..1000).map(|at| (now_ms() - at, (at as f64).sqrt())));
    node.client().remote_write(&numbered_body("filler", 20, &filler)).expect(200);
    node.terminate();
    node.restart(args);
}

struct Twins {
    merging: Node,
    reference: Node,
    random: Random,
    first_ms: i64,
}

impl Twins {
    fn restart(&mut self, config: &str) {
        for (node, period) in [(&mut self.merging, "14d"), (&mut self.reference, "0s")] {
            let file = node.dir().path().join("m3ring.yml");
            std::fs::write(&file, config).unwrap();
            let file = file.to_str().unwrap();
            flush_and_restart(
                node,
                &["-f", file, "--io.workers", "2", "--blocks.periodMax", period],
            );
            wait_until("the rules are in force", || {
                node.metric("m3ring_retention_change_pending") == 0.0
            });
        }
    }

    /// Writes the series `n` to both nodes. Each day gets a sample with a chance of one in
    /// `rarity`.
    fn write(&mut self, n: usize, rarity: i64) {
        let mut samples = Vec::new();
        for day_ms in (0..DAYS).map(|day| self.first_ms + day * DAY_MS) {
            if self.random.below(rarity) == 0 {
                let ms = day_ms + self.random.of(&[0, 5 * HOUR_MS, DAY_MS - 1]);
                samples.push((ms, f64::from(self.random.below(1000_u32))));
            }
        }

        let body = write_body(&[(&[("__name__", "x"), ("n", &n.to_string())], &samples)]);
        let [a, b] = [&self.merging, &self.reference].map(|of| of.client().remote_write(&body));
        assert_eq!(a.status, b.status);
    }

    /// The `start` and `end` parameters of a random range of at most `days_max` days.
    fn range(&mut self, days_max: i64) -> String {
        let start_ms = self.first_ms + self.random.below(DAYS * 24) * HOUR_MS;
        let end_ms = start_ms + self.random.below(days_max * 24) * HOUR_MS;
        format!("start={}&end={}", start_ms / 1000, end_ms / 1000)
    }

    fn post(&self, path: &str) {
        for node in [&self.merging, &self.reference] {
            node.client().post_form(path, &[]).expect(204);
        }
    }

    fn compare(&mut self) {
        for _ in 0..15 {
            let days_max = self.random.of(&[1, 4, 30]);
            let range = self.range(days_max);
            for path in [
                "series?match[]=x",
                "label/n/values?match[]=x",
                "query_range?query=sum_over_time(x[3d])&step=5d&nocache=1",
                "query_range?query=last_over_time(x[6h])&step=6h&nocache=1",
            ] {
                let path = format!("/api/v1/{path}&{range}");
                let get = |node: &Node| -> Json { node.client().get(&path).expect(200).json() };
                assert_eq!(get(&self.merging), get(&self.reference), "{path}");
            }

            // The node that merges blocks must not hit the series limit more often than the
            // reference node. So a series in a merged file must not count if it has no sample in
            // the queried blocks.
            let path = format!("/api/v1/query_range?query=count(x)&step=1h&nocache=1&{range}");
            let limit = (1 + self.random.below(SERIES)).to_string();
            let headers =
                [("M3-Limit-Max-Series", &*limit), ("M3-Limit-Require-Exhaustive", "true")];
            let status = |node: &Node| node.client().send("GET", &path, &headers, b"").status;
            let of_merging = status(&self.merging);

            // Retry, since the reference node may at first count fewer series: it skips a new
            // file whose samples lie outside the range. Once each block is compacted into one file,
            // it counts all series of the queried blocks.
            let what = format!("the reference responds {of_merging} to {path} with {limit} series");
            wait_until(&what, || of_merging <= status(&self.reference));
        }
    }
}

#[test]
#[ignore = "system"]
fn searches_and_queries_are_the_same_before_during_and_after_merges() {
    let start = || start_with("", &["--io.workers", "2", "--blocks.periodMax", "0s"]);
    let mut twins = Twins {
        merging: start(),
        reference: start(),
        random: Random::new("searches_and_queries_are_the_same_with_periods"),
        first_ms: (now_ms() / DAY_MS - DAYS - 1) * DAY_MS,
    };
    (0..SERIES).for_each(|n| twins.write(n, if n < SERIES / 2 { 5 } else { 1 }));

    twins.restart("");
    twins.compare();
    wait_until("the days are merged", || {
        let days = days_of_files(&twins.merging);
        days.contains(&14) && days.len() < DAYS as usize
    });
    assert!(days_of_files(&twins.reference).iter().all(|days| *days == 1));

    for step in 0..16 {
        let n = twins.random.below(SERIES);
        match twins.random.below(6) {
            0 | 1 => twins.write(n, 3),
            2 | 3 => {
                let selector = crate::harness::escape(&format!("x{{n='{n}'}}"));
                let range = twins.range(5);
                twins.post(&format!("/api/v1/admin/tsdb/delete_series?match[]={selector}&{range}"));
            }
            4 => twins.post("/api/v1/admin/tsdb/clean_tombstones"),
            _ => twins.restart(if step < 8 { "" } else { RULES }),
        }
        twins.compare();
    }

    twins.restart(RULES);
    twins.compare();
}

#[test]
#[ignore = "system"]
fn a_short_read_of_a_period_counts_against_the_disk_limit_as_one_of_its_blocks() {
    let config =
        "db: {limits: {maxRecentlyQueriedSeriesDiskBytesRead: {value: 20KiB, lookback: 5m}}}";
    let mut node = Node::start(&["--io.workers", "1"]);
    let first_ms = (now_ms() / DAY_MS / 14 - 3) * 14 * DAY_MS;

    // A day of these samples takes about 200 bytes, and the file merged from 14 days 2,700. So 20
    // KiB allow about 100 queries only if each counts as reading one day.
    let times = (first_ms..first_ms + 14 * DAY_MS).step_by(HOUR_MS as usize);
    let samples = Vec::from_iter(times.map(|ms| (ms, (ms as f64).sqrt().sin())));
    node.client().remote_write(&numbered_body("m", 1, &samples)).expect(200);

    let file = node.dir().path().join("limits.yml");
    std::fs::write(&file, config).unwrap();
    flush_and_restart(&mut node, &["-f", file.to_str().unwrap(), "--io.workers", "1"]);
    wait_until("the days are merged", || days_of_files(&node).contains(&14));

    let is_served = |turn: &i64| {
        let time_s = (first_ms + 3 * DAY_MS + HOUR_MS) / 1000 + turn;
        node.client().get(&format!("/api/v1/query?query=m&time={time_s}")).status == 200
    };
    let served = (0..200).take_while(is_served).count();
    assert!((70..140).contains(&served), "{served} queries were served");
}

#[test]
#[ignore = "system"]
fn deleted_samples_leave_the_disk_when_their_period_begins_to_expire() {
    let args = ["--io.workers", "1"];
    let mut node = Node::start(&args);
    let today = now_ms() / DAY_MS;
    let first_ms = (today / 14 - 3) * 14 * DAY_MS;
    let days = |count: i64| Vec::from_iter((0..count).map(|day| (first_ms + day * DAY_MS, 1.0)));
    node.client().remote_write(&numbered_body("secret", 1, &days(3))).expect(200);
    node.client().remote_write(&numbered_body("kept", 1, &days(14))).expect(200);
    flush_and_restart(&mut node, &args);
    wait_until("the days are merged", || days_of_files(&node).contains(&14));

    let is_on_disk = |node: &Node| {
        let mut contents = block_files(node).into_iter().flat_map(std::fs::read);
        contents.any(|bytes| bytes.windows(6).any(|text| text == b"secret"))
    };
    node.client().post_form("/api/v1/admin/tsdb/delete_series?match[]=secret", &[]).expect(204);
    assert!(is_on_disk(&node));

    let retention = format!("{}d", today - first_ms / DAY_MS - 7);
    flush_and_restart(&mut node, &["--io.workers", "1", "--retention", &retention]);
    wait_until("the period is rewritten", || !is_on_disk(&node));
    assert_eq!(node.client().number("count_over_time(kept[99d])", now_ms()), 6.0);
    let lowest_s = node.metric("prometheus_tsdb_lowest_timestamp_seconds");
    assert_eq!(lowest_s, ((first_ms + 7 * DAY_MS) / 1000) as f64);
}

#[test]
#[ignore = "system"]
fn a_size_limit_shortens_the_periods_and_holds() {
    const LIMIT_BYTES: u64 = 2 << 20;
    let limit = LIMIT_BYTES.to_string();
    let args = [&["--io.workers", "1", "--retention.size", &limit][..], &FLUSH].concat();
    let mut node = Node::start(&args);
    let today = now_ms() / DAY_MS;

    // A day of samples takes about 10 KiB, so about 180 of the 300 days fit into the size limit.
    for day in today - 300..today {
        let times = (0..100).map(|at| day * DAY_MS + at * 60_000);
        let samples = Vec::from_iter(times.map(|ms| (ms, (ms as f64).sqrt().sin())));
        node.client().remote_write(&numbered_body("m", 16, &samples)).expect(200);
    }
    node.terminate();
    node.restart(&args);

    let file_bytes = || {
        block_files(&node).iter().flat_map(std::fs::metadata).map(|of| of.len()).collect::<Vec<_>>()
    };
    wait_until("the old days are merged", || {
        let days = days_of_files(&node);
        let merged: i64 = days.iter().filter(|days| **days > 1).sum();
        merged > 40 && file_bytes().iter().sum::<u64>() < LIMIT_BYTES
    });
    assert!(days_of_files(&node).iter().all(|days| *days < 14), "{:?}", days_of_files(&node));

    let count = |days: i64| {
        let query = format!("sum(count_over_time(m[{days}d]))");
        node.client().number(&query, today * DAY_MS - 1)
    };
    assert_eq!(count(50), 50.0 * 1600.0);
    assert!(count(400) < 300.0 * 1600.0);
}
