//! StatsD lines go to any node of a cluster, and their metrics stay exact while owners fail.
//!
//! There are so many metrics that every owner stores some of them.

use super::machines::{NodeSpec, TestCluster, free_ports, prepare_many};
use super::windows::{add_drop, add_mapping, add_rule, create_aggregated};
use crate::harness::{Client, PATIENCE, encode_form, now_ms, signal, until, wait_until};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

const METRICS: usize = 24;

/// Sends the same lines again and again, and knows what they add up to.
#[derive(Default)]
struct Sender {
    /// The StatsD addresses, by node.
    addresses: BTreeMap<usize, String>,
    sent: u32,
}

impl Sender {
    /// Has a node listen from its next start on.
    fn listen(&mut self, specs: &[NodeSpec], at: usize, interval: &str) {
        let [port] = free_ports();
        let address = format!("127.0.0.1:{port}");
        let statsd = json!({ "listenAddress": address, "flushInterval": interval,
            "expireAfter": "1h" });
        specs[at].configure(&json!({ "coordinator": { "statsd": statsd } }).to_string());
        self.addresses.insert(at, address);
    }

    /// Sends a value of each kind and metric to these nodes in turn, and waits until they have it.
    fn send<const N: usize>(&mut self, cluster: &TestCluster<N>, nodes: &[usize]) {
        for at in nodes {
            self.sent += 1;
            let user = self.sent;
            let lines = (0..METRICS).map(|n| {
                let user = format!("{user}|s");
                let parts =
                    [("jobs", "1|c"), ("queue", "+1|g"), ("took", "1|ms"), ("users", &user)];
                parts.map(|(name, value)| format!("{name},n={n}:{value}\n")).concat()
            });

            let taken = || cluster.node(*at).metric("m3ring_lines_taken_total");
            let expected = taken() + 4.0 * METRICS as f64;
            let mut stream = TcpStream::connect(&self.addresses[at]).unwrap();
            stream.write_all(lines.collect::<String>().as_bytes()).unwrap();
            wait_until("the node has read the lines", || taken() >= expected);
        }
    }

    /// Waits until every metric has all values. No total has ever fallen or been too high.
    #[track_caller]
    fn wait_until_exact(&self, client: &mut Client, case: &str) {
        let begun = Instant::now();
        let sent = f64::from(self.sent);

        loop {
            let mut found = Vec::<f64>::new();
            for name in ["jobs", "queue"] {
                for values in series(client, name, &[]) {
                    assert!(values.is_sorted(), "{case}: {name} has fallen: {values:?}");
                    found.extend(values.last());
                }
            }

            for selector in [r#"took{agg="count"}"#, "users"] {
                found.extend(series(client, selector, &[]).iter().map(|of| of.iter().sum::<f64>()));
            }

            assert!(found.iter().all(|value| *value <= sent), "{case}: {found:?} of {sent}");
            if found == [sent; 4 * METRICS] {
                return println!("{case}: exact after {:?}", begun.elapsed());
            }
            assert!(begun.elapsed() < PATIENCE, "{case}: {found:?} of {sent}");
            std::thread::sleep(Duration::from_millis(300));
        }
    }
}

/// The values of each series of the last hour; none if the query fails.
fn series(client: &mut Client, selector: &str, headers: &[(&str, &str)]) -> Vec<Vec<f64>> {
    let query = format!("{selector}[1h]");
    let time = (now_ms() / 1000 + 60).to_string();
    let path = format!("/api/v1/query?{}", encode_form(&[("query", &query), ("time", &time)]));
    let headers = [headers, &[("M3-Read-Consistency-Level", "majority")]].concat();
    let response = client.send("GET", &path, &headers, b"").json();
    let value = |sample: &Json| sample[1].as_str().unwrap().parse().unwrap();
    let values = |one: &Json| one["values"].as_array().unwrap().iter().map(value).collect();
    response["data"]["result"].as_array().into_iter().flatten().map(values).collect()
}

/// Kills one owner and stops another, each within an interval that has values, and then restarts
/// all. The `receivers` are not among the first two `owners`.
fn fail_owners<const N: usize>(
    cluster: &mut TestCluster<N>,
    sender: &mut Sender,
    owners: &[usize],
    receivers: &[usize],
) {
    let mut client = cluster.client(*receivers.last().unwrap());
    let all: Vec<usize> = sender.addresses.keys().copied().collect();
    sender.send(cluster, &all);
    sender.wait_until_exact(&mut client, "all nodes are up");

    sender.send(cluster, receivers);
    cluster.kill(owners[0]);
    sender.send(cluster, receivers);
    sender.wait_until_exact(&mut client, "an owner is killed");
    cluster.revive(owners[0]);
    cluster.wait_until_ready(owners[0]);
    cluster.wait_until_linked_at(&all);
    sender.send(cluster, &all);
    sender.wait_until_exact(&mut client, "the killed owner is back");

    sender.send(cluster, receivers);
    signal(cluster.node(owners[1]).pid(), "STOP");
    sender.send(cluster, receivers);
    sender.wait_until_exact(&mut client, "an owner is stopped");
    sender.send(cluster, receivers);
    signal(cluster.node(owners[1]).pid(), "CONT");
    cluster.wait_until_linked_at(&all);
    sender.send(cluster, &all);
    sender.wait_until_exact(&mut client, "the stopped owner goes on");

    cluster.restart(owners);
    owners.iter().for_each(|at| cluster.wait_until_ready(*at));
    cluster.wait_until_linked_at(&all);
    sender.send(cluster, &all);
    sender.wait_until_exact(&mut client, "all owners are restarted");
}

fn replace<const N: usize>(cluster: &mut TestCluster<N>, leaving: usize, joining: usize) {
    cluster.revive(joining);
    let id = cluster.specs[leaving].id;
    let candidate = cluster.specs[joining].instance();
    let request = json!({ "leavingInstanceIDs": [id], "candidates": [candidate] });
    wait_until("the node is replaced", || cluster.change(0, "/replace", &request).status == 200);
}

/// Node a has two cores, b another interval, c no StatsD settings, and d is a coordinator.
#[test]
#[ignore = "long"]
fn metrics_are_exact_while_owners_fail_and_shards_move() {
    let Some((etcd, mut specs)) = prepare_many::<5>() else { return };
    let mut sender = Sender::default();
    for (at, interval) in [(0, "1s"), (1, "2s"), (3, "1s")] {
        sender.listen(&specs, at, interval);
    }
    (specs[0].cores, specs[3].role) = ("0,1", Some("coordinator"));
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 16);
    cluster.revive(3);
    cluster.wait_until_linked_at(&[3]);
    fail_owners(&mut cluster, &mut sender, &[0, 1, 2], &[3]);

    replace(&mut cluster, 2, 4);
    until("the moves have ended", PATIENCE, || {
        sender.send(&cluster, &[0, 1, 3]);
        std::thread::sleep(Duration::from_millis(200));
        cluster.placement(0).unavailable().is_empty().then_some(())
    });
    sender.send(&cluster, &[0, 1, 3]);
    sender.wait_until_exact(&mut cluster.client(3), "an owner is replaced");
    assert_eq!(cluster.node(3).metric("m3ring_lines_lost_total"), 0.0);

    // Every owner rejects it, and only its receiver counts it.
    TcpStream::connect(&sender.addresses[&3]).unwrap().write_all(b"jobs:-1|c|#n:0\n").unwrap();
    cluster.node(3).wait_for_log("cannot decrease");
    assert_eq!(cluster.node(3).metric("m3ring_lines_lost_total"), 1.0);
}

/// The interval is so long that only the shutdown stores it.
#[test]
#[ignore = "system"]
fn a_sole_owner_stores_its_open_interval_when_it_stops() {
    let Some((etcd, specs)) = prepare_many::<1>() else { return };
    let mut sender = Sender::default();
    sender.listen(&specs, 0, "24h");

    let mut cluster = TestCluster::start_some(etcd, specs, 1, 1, 16);
    for case in ["the first restart", "the second restart"] {
        sender.send(&cluster, &[0, 0]);
        cluster.nodes[0].take().unwrap().terminate();
        cluster.revive(0);
        sender.wait_until_exact(&mut cluster.client(0), case);
    }
}

#[test]
#[ignore = "long"]
fn metrics_are_exact_while_aggregators_fail() {
    let Some((etcd, specs)) = prepare_many::<5>() else { return };
    let mut sender = Sender::default();
    (0..3).for_each(|at| sender.listen(&specs, at, "1s"));
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 16);
    cluster.start_tier(&[&[3, 4]]);
    // Storage never has the samples of this counter, so its total is read from the tier.
    let mut client = cluster.client(0);
    add_mapping(&mut client);
    let last = json!({ "name": "last", "filter": "__name__:dropped", "aggregation": ["Last"],
        "storagePolicies": ["1s:72h"] });
    add_rule(&mut client, "mapping", &last);
    create_aggregated(&cluster, false, 1);
    add_drop(&mut client, "__name__:dropped");
    let address = sender.addresses[&0].clone();
    let add = |line: &str| TcpStream::connect(&address).unwrap().write_all(line.as_bytes());
    add("dropped:5|c\n").unwrap();
    wait_until("the line is read", || cluster.node(0).metric("m3ring_lines_taken_total") == 1.0);

    fail_owners(&mut cluster, &mut sender, &[3, 4], &[0, 1, 2]);
    add("dropped:2|c\n").unwrap();
    let policy = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:72h")];
    let totals = until("the total has continued", PATIENCE, || {
        std::thread::sleep(Duration::from_millis(300));
        let totals = series(&mut client, "dropped", &policy).pop()?;
        assert!(totals.is_sorted(), "{totals:?}");
        (totals.last()? > &5.0).then_some(totals)
    });
    assert_eq!(totals.last(), Some(&7.0));
}

#[test]
#[ignore = "system"]
fn values_take_one_link_to_each_owner_however_many_workers_that_has() {
    let Some((etcd, specs)) = prepare_many::<3>() else { return };
    for (spec, count) in specs[1..].iter().zip([7, 4]) {
        spec.configure(&format!("io: {{workers: {count}}}"));
    }
    let mut sender = Sender::default();
    sender.listen(&specs, 0, "1s");
    let cluster = TestCluster::start_some(etcd, specs, 3, 3, 16);
    let links = || cluster.node(0).metric("m3ring_links{direction=\"out\"}");

    // Until a node's first heartbeat, its cores get a link each.
    cluster.wait_until_linked_at(&[0]);
    sender.send(&cluster, &[0, 0]);
    sender.wait_until_exact(&mut cluster.client(0), "the owners have several workers");
    assert_eq!(links(), 4.0, "a main link and one for writes to each of two nodes");
}
