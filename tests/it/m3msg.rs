//! The m3msg listener: what is acknowledged is stored or can never be, and the rest is retried.

use crate::harness::{DAY_MS, Node, PATIENCE, assert_contains, now_ms, wait_until};
use crate::limits::start_with;
use crate::lines::listener_addr;
use crate::resolutions::add_namespace_of;
use m3_formats::m3msg::{MessageId, Messages};
use m3_fuzz::m3msg::{Message, metric_id, read_ack};
use m3_metric::Labels;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

/// The section as M3's sample files have it.
pub const CONFIG: &str = "
coordinator:
  ingest:
    ingester: {workerPoolSize: 10000, opPool: {size: 10000}, retry: {maxRetries: 3}}
    m3msg:
      server: {listenAddress: '127.0.0.1:0', retry: {maxBackoff: 10s, jitter: true}}
      handler: {blackholePolicies: ['5m:1d']}
";
const SHARD: u64 = 7;
/// The id of the message with which [`Producer::send`] ends.
const LAST: u64 = u64::MAX;

/// A message with the value `id`.
pub fn message(id: u64, policy: &str, tags: &[(&str, &str)], time_ms: i64) -> Message {
    Message {
        id: MessageId { shard: SHARD, id },
        policy: policy.parse().unwrap(),
        metric_id: metric_id(tags),
        time_ns: time_ms * 1_000_000,
        value_bits: (id as f64).to_bits(),
    }
}

/// A message for each of `count` series of the metric `numbered`.
pub fn numbered(count: u64, policy: &str, time_ms: i64) -> Vec<Message> {
    let one =
        |n: u64| message(n, policy, &[("__name__", "numbered"), ("n", &n.to_string())], time_ms);
    (0..count).map(one).collect()
}

pub struct Producer(TcpStream);

impl Producer {
    pub fn connect(node: &Node) -> Self {
        let stream = TcpStream::connect(listener_addr(node, "m3msg")).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Self(stream)
    }

    /// Sends messages, and returns the ids that are acknowledged. A blackholed message follows
    /// them, whose acknowledgment shows that all are handled.
    pub fn send(&mut self, messages: &[Message]) -> BTreeSet<u64> {
        let last = message(LAST, "5m:1d", &[("a", "b")], 1);
        let frames: Vec<u8> = messages.iter().chain([&last]).flat_map(Message::frame).collect();
        let mut sender = self.0.try_clone().unwrap();
        let sending = std::thread::spawn(move || sender.write_all(&frames).unwrap());
        let mut acknowledged = BTreeSet::new();
        while !acknowledged.remove(&LAST) {
            let mut prefix = [0; 4];
            self.0.read_exact(&mut prefix).unwrap();
            let mut ack = vec![0; u32::from_be_bytes(prefix) as usize];
            self.0.read_exact(&mut ack).unwrap();
            for MessageId { shard, id } in read_ack(&ack) {
                assert!(shard == SHARD && acknowledged.insert(id), "{shard}, {id}");
            }
        }

        sending.join().unwrap();
        acknowledged
    }
}

fn start(more: &str) -> Node {
    let node = start_with(&format!("{CONFIG}{more}"), &["--cores", "0,1"]);
    add_namespace_of(&mut node.client(), "tens", (48, "2h"), Some(("10s", false)));
    node
}

/// The result of an instant query in the namespace of `policy`.
pub fn stored(node: &Node, policy: &str, query: &str, time_ms: i64) -> serde_json::Value {
    let query = crate::harness::escape(query);
    let path = format!("/api/v1/query?query={query}&time={}", time_ms / 1000 + 1);
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)];
    node.client().send("GET", &path, &headers, b"").expect(200).json()["data"]["result"].take()
}

#[test]
fn acknowledged_messages_survive_a_kill() {
    let mut node = start("");
    let now = now_ms();
    let acknowledged = Producer::connect(&node).send(&numbered(5000, "10s:2d", now));
    assert_eq!(acknowledged, (0..5000).collect());
    node.kill();
    node.restart(&["--cores", "0,1"]);
    assert_eq!(stored(&node, "10s:2d", "sum(numbered)", now)[0]["value"][1], "12497500");
}

#[test]
fn frames_that_an_m3aggregator_sent_are_decoded() {
    let mut frames = include_bytes!("../fuzz/corpus/m3msg/from_m3aggregator").as_slice();
    let Messages { batches, invalid_ids, .. } = Messages::read(&mut frames);
    let [one] = &batches[..] else { panic!("{batches:?}") };
    assert_eq!(one.policy.to_string(), "10s:2d");
    let ids: Vec<_> = one.ids.iter().chain(&invalid_ids).map(|id| (id.shard, id.id)).collect();
    assert_eq!(ids, [(52, 2), (63, 1), (46, 1), (57, 1)]);

    let wanted = [
        (r#"{__name__="timer",agg="p99"}"#, 10.0_f64),
        (r#"{__g0__="a",__g1__="b"}"#, 42.0),
        (r#"{__name__="zero"}"#, 0.0),
    ];
    for (sample, (labels, value)) in one.batch.samples.as_slice().iter().zip(wanted) {
        assert_eq!(Labels::from_canonical(one.batch.labels_of(sample)).quoted_id(), labels);
        assert_eq!(sample.timestamp.0, 1_798_330_420_000_000_000);
        assert_eq!(sample.value_bits, value.to_bits());
    }
}

#[test]
fn ids_become_the_labels_that_m3_stores() {
    let node = start("");
    let now = now_ms();
    let path = [("__g0__", "a"), ("__g1__", "b"), ("__option_id_scheme__", "graphite")];
    let mut messages = vec![
        message(1, "10s:2d", &path, now),
        message(2, "10s:2d", &[("z", "ü"), ("empty", ""), ("__name__", "unsorted")], now),
    ];
    for (id, suffix) in [(3, ".p99"), (4, ".count")] {
        let mut timer = message(id, "10s:2d", &[("__name__", "timer"), ("job", "a")], now);
        timer.metric_id.extend(suffix.as_bytes());
        messages.push(timer);
    }

    assert_eq!(Producer::connect(&node).send(&messages).len(), 4);
    for (query, labels, value) in [
        ("{__g0__=\"a\"}", json!({ "__g0__": "a", "__g1__": "b" }), "1"),
        ("unsorted", json!({ "__name__": "unsorted", "z": "ü" }), "2"),
        ("timer{agg=\"p99\"}", json!({ "__name__": "timer", "agg": "p99", "job": "a" }), "3"),
        ("timer{agg=\"count\"}", json!({ "__name__": "timer", "agg": "count", "job": "a" }), "4"),
    ] {
        let found = &stored(&node, "10s:2d", query, now)[0];
        assert_eq!((&found["metric"], &found["value"][1]), (&labels, &json!(value)), "{query}");
    }
}

#[test]
fn messages_that_can_never_be_stored_are_acknowledged_and_counted() {
    let node = start("limits: {seriesPerNamespaceMax: 100}\n");
    let now = now_ms();
    let tags = [("__name__", "good")];
    let mut producer = Producer::connect(&node);
    let mut prefixed = message(1, "10s:2d", &tags, now);
    prefixed.metric_id.splice(..0, *b"stats.gauges.");
    let mut cut = message(2, "10s:2d", &tags, now);
    cut.metric_id.pop();
    let messages = [
        prefixed,
        cut,
        message(3, "10s:2d", &[("a", "1"), ("a", "2")], now),
        message(4, "10s:2d", &[], now),
        message(5, "0s:2d", &tags, now),
        message(6, "10s:2d", &tags, now - 3 * DAY_MS),
        message(7, "10s:2d", &tags, now + DAY_MS),
        message(8, "10s:2d", &tags, now),
    ];
    producer.0.write_all(b"\0\0\0\x02\xff\xff").unwrap();
    assert_eq!(producer.send(&messages), (1..=8).collect());
    assert_eq!(stored(&node, "10s:2d", "good", now)[0]["value"][1], "8");
    let count = |what: &str| node.metric(&format!("m3ring_m3msg_{what}_total"));
    assert_eq!(["stored", "rejected", "blackholed"].map(count), [1.0, 8.0, 1.0]);
    node.wait_for_log("not a message of m3msg");

    assert_eq!(producer.send(&numbered(300, "10s:2d", now)).len(), 300);
    let series = node.metric("m3ring_series{namespace=\"tens\"}");
    assert!(series < 200.0, "{series}");
    assert_eq!(["stored", "rejected", "unacknowledged"].map(count), [series, 309.0 - series, 0.0]);

    producer.0.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    assert!(!matches!(producer.0.read(&mut [0]), Ok(1)), "the connection is closed");
    node.wait_for_log("the client uses another protocol");
    wait_until("the connection is counted", || node.metric("m3ring_m3msg_connections") == 0.0);
}

#[test]
fn messages_are_not_acknowledged_until_their_namespace_exists() {
    let node = start("");
    let now = now_ms();
    let mut producer = Producer::connect(&node);
    let tags = [("__name__", "waiting")];
    // More policies than the node decodes at once.
    let mut messages: Vec<_> =
        (1..=40).map(|days| message(days, &format!("1m:{days}d"), &tags, now)).collect();
    messages.push(message(0, "10s:2d", &tags, now));
    assert_eq!(producer.send(&messages), [0].into());
    assert_eq!(node.metric("m3ring_m3msg_unacknowledged_total"), 40.0);
    node.wait_for_log("could not find namespace for storage policy: 1m:1d");

    add_namespace_of(&mut node.client(), "minutes", (30 * 24, "24h"), Some(("1m", false)));
    assert_eq!(producer.send(&messages), [0, 30].into());
    assert_eq!(stored(&node, "1m:30d", "waiting", now)[0]["value"][1], "30");
}

#[test]
fn settings_that_cannot_be_honored_are_rejected() {
    for (section, words) in [
        ("server: {tls: {mode: strict, certFile: a}}", "one of disabled, permissive"),
        ("handler: {blackholePolicies: [10s]}", "resolution:retention"),
    ] {
        let dir = std::sync::Arc::new(crate::harness::TempDir::new("m3msg"));
        std::fs::write(dir.path().join("m.yml"), format!("ingest: {{m3msg: {{{section}}}}}"))
            .unwrap();
        let Err(failed) = Node::try_start_in(&dir, &["-f", "m.yml"]) else { panic!("{section}") };
        assert_contains(&failed.stderr, &["m.yml:1", words]);
    }
}
