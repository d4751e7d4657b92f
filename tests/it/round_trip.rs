//! Round trips: what was written is read back bit for bit from memory, from block files, after
//! compaction, after kill -9, and with another number of cores.
//!
//! `M3RING_KEPT_SCRAPES` sets the number of scrapes of the shared capture that are written.

use crate::blocks::flushing;
use crate::harness::{
    Client, DAY_MS, HOUR_MS, Node, Random, now_ms, setting, wait_until, write_body,
};
use crate::ledger::read_within;
use m3_metric::{Labels, MatchOp, Matcher};
use m3_query::promql;
use m3_testing::outside::shared_text;
use std::collections::BTreeMap;

/// Samples by series; values as bits.
type Written = BTreeMap<Vec<u8>, BTreeMap<i64, u64>>;

/// Writes samples and remembers them.
fn write(client: &mut Client, samples: &[(Labels, i64, f64)], held: &mut Written) {
    let mut by_series: BTreeMap<&Labels, Vec<(i64, f64)>> = BTreeMap::new();
    for (labels, ms, value) in samples {
        by_series.entry(labels).or_default().push((*ms, *value));
        let series = held.entry(labels.as_bytes().to_vec()).or_default();
        series.insert(*ms, value.to_bits());
    }

    let labels: Vec<Vec<_>> = by_series.keys().map(|labels| labels.iter().collect()).collect();
    let series: Vec<_> =
        labels.iter().map(Vec::as_slice).zip(by_series.values().map(Vec::as_slice)).collect();
    client.remote_write(&write_body(&series)).expect(200);
}

/// Compares everything that the node has with what was written.
fn check(client: &mut Client, held: &Written, what: &str) {
    let everything = Matcher::new(MatchOp::NotEqual, "__name__", "");
    let range = (now_ms() - 400 * DAY_MS, now_ms() + DAY_MS);
    let found = read_within(client, vec![vec![everything]], range).remove(0);
    assert_eq!(found.len(), held.len(), "{what}: series");

    for series in found {
        let wanted = &held[series.labels.as_bytes()];
        let points = series.points.iter().map(|(ms, value)| (*ms, value.to_bits()));
        let found: BTreeMap<_, _> = points.collect();
        assert!(found == *wanted, "{what}: {:?}", series.labels);
    }
}

/// Writes further samples to the same blocks until their files are compacted.
fn write_until_compacted(node: &Node, held: &mut Written) {
    let labels = Labels::from_pairs([("__name__", "filler")]).unwrap();
    let mut client = node.client();
    let from_ms = now_ms() - 6 * HOUR_MS;
    let mut round = 0;
    wait_until("files are compacted", || {
        let samples = (0..2000).map(|at| {
            let ms = from_ms + round * 2000 + at;
            (labels.clone(), ms, (ms as f64).sqrt())
        });
        write(&mut client, &samples.collect::<Vec<_>>(), held);
        round += 1;
        node.metric("m3ring_block_files_merged_total") > 0.0
    });
}

/// Checks the node's data before and after a compaction, and after restarts with other cores.
fn check_in_every_state(mut node: Node, held: &mut Written) {
    check(&mut node.client(), held, "at first");
    write_until_compacted(&node, held);
    check(&mut node.client(), held, "merged");
    for cores in ["0,1", "0", "0,1"] {
        node.restart(&flushing(cores));
        check(&mut node.client(), held, &format!("after kill -9, with the cores {cores}"));
    }
}

#[test]
#[ignore = "system"]
fn a_capture_of_real_exporters_comes_back() {
    let Some(capture) = shared_text("data/capture.jsonl.zst") else { return };
    let node = Node::start(&flushing("0,1"));
    let mut client = node.client();
    let mut held = Written::new();
    let scrapes = setting("M3RING_KEPT_SCRAPES", 120) as usize;
    let mut known: BTreeMap<String, Labels> = BTreeMap::new();
    let mut shift_ms = None;

    for line in capture.lines().take(scrapes) {
        let (job, ms, text): (String, i64, String) = serde_json::from_str(line).unwrap();
        let shift_ms = *shift_ms.get_or_insert(now_ms() - 5 * HOUR_MS - ms);
        let samples = text.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (key, value) = line.rsplit_once(' ').unwrap();
            let labels = known.entry(format!("{job} {key}")).or_insert_with(|| {
                let matchers = promql::parse_selector(key).unwrap();
                let pairs = matchers.iter().map(|m| (m.name.as_str(), m.value.as_str()));
                let pairs = pairs.filter(|(_, value)| !value.is_empty());
                Labels::from_pairs(pairs.chain([("job", job.as_str())])).unwrap()
            });
            (labels.clone(), ms + shift_ms, value.parse().unwrap())
        });
        write(&mut client, &samples.collect::<Vec<_>>(), &mut held);
    }

    assert!(held.len() > 500, "{} series", held.len());
    check_in_every_state(node, &mut held);
}

/// Values of every class that the encodings know, and of none; some late, some written twice.
#[test]
#[ignore = "system"]
fn values_of_every_kind_come_back() {
    let mut random = Random::new("values_of_every_kind_come_back");
    let node = Node::start(&flushing("0,1"));
    let mut client = node.client();
    let mut held = Written::new();
    let labels: Vec<_> = (0..40)
        .map(|n| Labels::from_pairs([("__name__", "kind"), ("n", &format!("{n}"))]).unwrap())
        .collect();
    let odd = [0x7ff0_0000_0000_0002, 0x7ff8_0000_0000_0001, 1 << 63, 1, f64::INFINITY.to_bits()];
    let from_ms = now_ms() - 30 * HOUR_MS;

    for round in 0..400 {
        let samples = labels.iter().enumerate().map(|(n, labels)| {
            let late = if random.below(20) == 0 { random.below(20 * 3600) as i64 } else { 0 };
            let ms = from_ms + round * 250_000 - late * 1000 + random.below(3) as i64;

            let value = match n % 8 {
                0 => 42.0,
                1 => (round / 7) as f64,
                2 => round as f64 * 1e6 + random.below(1000) as f64,
                3 => (round as f64 / 100.0).sin(),
                4 => random.below(10_000) as f64 / 100.0,
                5 => f64::from_bits(random.next()),
                6 => f64::from_bits(random.of(&odd)),
                _ => 1e15 + random.below(1 << 30) as f64,
            };
            (labels.clone(), ms, value)
        });
        write(&mut client, &samples.collect::<Vec<_>>(), &mut held);
    }

    check_in_every_state(node, &mut held);
}

#[test]
fn a_year_in_blocks_lies_beside_a_day_in_memory() {
    let mut node = Node::start(&flushing("0,1"));
    let mut client = node.client();
    let mut held = Written::new();
    let labels: Vec<_> = (0..20)
        .map(|n| Labels::from_pairs([("__name__", "year"), ("n", &format!("{n}"))]).unwrap())
        .collect();

    let write_days =
        |client: &mut Client, held: &mut Written, days: std::ops::Range<i64>, step_ms| {
            let now = now_ms();
            for day in days.rev() {
                let samples = (0..DAY_MS / step_ms).flat_map(|at| {
                    let ms = now - (day + 1) * DAY_MS + at * step_ms;
                    let value = ((ms / 1000) as f64).sqrt();
                    labels.iter().map(move |labels| (labels.clone(), ms, value))
                });
                write(client, &samples.collect::<Vec<_>>(), held);
            }
        };
    write_days(&mut client, &mut held, 1..366, 2 * HOUR_MS);

    wait_until("the year is in blocks", || {
        let files = node.metric("m3ring_block_files{namespace=\"implicit\"}");
        if files < 365.0 {
            // Something more to write, so that a flush becomes due.
            write_days(&mut client, &mut held, 0..1, 60_000);
        }
        files >= 365.0
    });
    write_days(&mut client, &mut held, 0..1, 60_000);
    check(&mut client, &held, "a year and a day");

    let total: usize = held.values().map(BTreeMap::len).sum();
    let query = "sum(count_over_time(year[370d]))";
    let counted = |client: &mut Client| client.number(query, now_ms()) as usize;
    assert_eq!(counted(&mut client), total);

    node.restart(&["--cores", "0"]);
    assert_eq!(counted(&mut node.client()), total);
    check(&mut node.client(), &held, "after kill -9");
}
