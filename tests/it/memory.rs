//! Backpressure: little memory makes senders wait instead of rejecting them, and samples that are
//! sent twice change nothing.

use crate::harness::{Client, Node, PATIENCE, Random, now_ms, parse_exposition, until, wait_until};
use crate::limits::start_with;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::budget::WAIT_MAX;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

/// Series of one sender.
const SERIES: usize = 500;
/// Samples of each in a request.
const SAMPLES: i64 = 100;

/// Request `number` of `sender`. Its values take as much memory as any.
fn body(sender: usize, number: i64, first_ms: i64) -> Vec<u8> {
    let mut random = Random::from_seed(number as u64 * 100 + sender as u64);
    let mut writer = WriteRequestWriter::default();
    for n in 0..SERIES {
        let at = |k: i64| first_ms + (number * SAMPLES + k) * 100;
        let samples: Vec<_> = (0..SAMPLES).map(|k| (at(k), random.next() as f64 / 7.0)).collect();
        let labels = [("__name__", "fast"), ("sender", &sender.to_string()), ("n", &n.to_string())];
        writer.push(&labels, &samples);
    }
    writer.body()
}

/// How many samples of `fast` the node has.
fn stored(client: &mut Client, end_ms: i64) -> u64 {
    let time = end_ms as f64 / 1e3;
    // A query gets 429 while memory is short, as a flush may still be running.
    let found = until("the query is accepted", PATIENCE, || {
        let response = client.query("sum(count_over_time(fast[1h]))", time);
        (response.status != 429).then(|| response.expect(200).json())
    });
    found["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap()
}

/// Several times the samples that fit, as fast as the node takes them.
#[test]
#[ignore = "system"]
fn writes_beyond_the_memory_limit_wait_and_are_not_rejected() {
    const SENDERS: usize = 4;
    const REQUESTS: i64 = 15;
    // The limit counts the program's code, of which an unoptimized build has 64 MiB resident.
    let node = start_with("memory: { limit: 116MiB }\n", &["--cores", "0,1"]);
    let end_ms = now_ms();
    let first_ms = end_ms - REQUESTS * SAMPLES * 100;

    // The time that each rejected request had waited.
    let rejected = Mutex::new(Vec::new());

    thread::scope(|scope| {
        for sender in 0..SENDERS {
            let mut client = node.client();
            let rejected = &rejected;
            scope.spawn(move || {
                for body in (0..REQUESTS).map(|number| body(sender, number, first_ms)) {
                    until("the write is accepted", PATIENCE, || {
                        let begun = Instant::now();
                        let response = client.remote_write(&body);
                        if response.status == 503 {
                            rejected.lock().unwrap().push(begun.elapsed());
                        }
                        (response.status != 503).then(|| response.expect(200))
                    });
                }
            });
        }
    });

    // A write waits at most `WAIT_MAX` for a flush, which a starved machine can exceed.
    let longest = rejected.into_inner().unwrap().into_iter().max();
    assert!(longest.is_none_or(|waited| waited >= WAIT_MAX), "rejected after {longest:?}");
    let sent = (SENDERS * SERIES) as u64 * (REQUESTS * SAMPLES) as u64;
    assert_eq!(stored(&mut node.client(), end_ms), sent);

    let metrics = parse_exposition(&node.metrics_text());
    assert_eq!(metrics["m3ring_memory_refused_total{what=\"write\"}"] > 0.0, longest.is_some());
    assert!(metrics["m3ring_flushes_total"] >= 2.0, "that was too little to need the disk");
}

/// Bytes that the node has written to its log.
fn logged(node: &Node) -> f64 {
    node.metric("m3ring_commitlog_bytes_total")
}

/// Two servers that send the same, or one that has not seen the responses: the second time costs
/// no log, and counts as stored. `tests/sim/memory.rs` shows that it costs no memory either.
#[test]
fn samples_sent_again_are_accepted_and_change_nothing() {
    for cores in ["0", "0,1"] {
        let node = Node::start(&["--cores", cores]);
        let mut client = node.client();
        let end_ms = now_ms();
        let first_ms = end_ms - 6 * SAMPLES * 100;
        let bodies: Vec<_> = (0..6).map(|number| body(0, number, first_ms)).collect();
        bodies.iter().for_each(|body| drop(client.remote_write(body).expect(200)));

        let before = logged(&node);
        for body in bodies.iter().chain(bodies.iter().rev()) {
            client.remote_write(body).expect(200);
        }

        assert_eq!(logged(&node), before, "nothing new was logged");
        assert_eq!(stored(&mut client, end_ms), 6 * SERIES as u64 * SAMPLES as u64);

        // Another value at a known time is news.
        let write = |client: &mut Client, value: f64| {
            client.write("changed", &[(end_ms - 5, value), (end_ms, 1.0)]).expect(200);
            client.value("changed", end_ms - 1)
        };
        for value in [1.0, 2.0, 2.0, 1.0] {
            assert_eq!(write(&mut client, value), value.to_string());
        }
    }
}

#[test]
fn a_node_uses_huge_pages_only_when_it_is_busy() {
    let may_use_huge_pages = |process: u32| {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        status.contains("THP_enabled:\t1")
    };
    let node = start_with("memory: { limit: 4GiB }\n", &["--cores", "0"]);
    let mut client = node.client();
    client.write("few", &[(now_ms(), 1.0)]).expect(200);
    assert!(!may_use_huge_pages(node.pid()));

    let samples: Vec<_> = (0..110_000).map(|at| (now_ms() - 120_000 + at, 1.0)).collect();
    let are_available = may_use_huge_pages(std::process::id());
    wait_until("a busy node has huge pages if the system has", || {
        client.write("many", &samples).expect(200);
        may_use_huge_pages(node.pid()) == are_available
    });
}
