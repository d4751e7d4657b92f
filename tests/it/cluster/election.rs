//! Leader elections as an operator sees them: in `/status`, the cluster's status, metrics and etcd.

use super::machines::{NodeSpec, TestCluster, free_ports, prepare, prepare_many};
use super::security::command;
use super::windows::create_aggregated;
use crate::harness::{
    Client, PATIENCE, assert_contains, now_ms, parse_exposition, signal, until, wait_until,
};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The seconds for which samples are written ahead of time.
const SECONDS: i64 = 100;

/// A cluster whose nodes listen as M3's aggregator does.
struct Electing<const N: usize> {
    cluster: TestCluster<N>,
    /// The listeners of the storage nodes.
    ports: Vec<u16>,
}

fn listen(specs: &[NodeSpec; 3]) -> Vec<u16> {
    let ports = free_ports::<3>();
    for (spec, port) in specs.iter().zip(ports) {
        let http = json!({ "listenAddress": format!("127.0.0.1:{port}") });
        spec.configure(&json!({ "m3aggregator": { "http": http } }).to_string());
    }
    ports.into()
}

impl<const N: usize> Electing<N> {
    fn operator(&self, at: usize) -> Client {
        match self.ports.get(at) {
            Some(port) => Client::new(([127, 0, 0, 1], *port).into()),
            None => self.cluster.specs[at].status_client(),
        }
    }

    fn state(&self, at: usize) -> Json {
        self.operator(at).get("/status").expect(200).json()["status"]["flushStatus"].take()
    }

    fn resign(&self, at: usize) {
        let response = self.operator(at).send("POST", "/resign", &[], b"");
        assert_eq!(response.expect(200).json(), json!({ "state": "OK" }));
    }

    fn metric(&self, at: usize, name: &str) -> Option<f64> {
        parse_exposition(&self.cluster.node(at).metrics_text()).get(name).copied()
    }

    fn status(&self, at: usize) -> Json {
        std::thread::sleep(Duration::from_millis(100));
        self.cluster.client(at).get("/api/v1/status/cluster").expect(200).json()["data"].take()
    }

    /// Waits until one of the `nodes` is the leader and the others follow.
    #[track_caller]
    fn leader(&self, nodes: &[usize]) -> usize {
        until("one node leads", PATIENCE, || {
            std::thread::sleep(Duration::from_millis(100));
            let leads = |at: &&usize| self.state(**at)["electionState"] == "leader";
            let leaders: Vec<_> = nodes.iter().filter(leads).collect();
            (leaders.len() == 1).then(|| *leaders[0])
        })
    }

    /// As [`Self::leader`], and until etcd has elected that node.
    #[track_caller]
    fn elected(&self, nodes: &[usize], shard_set: &str) -> usize {
        let name = format!("m3ring_election_is_leader{{shard_set=\"{shard_set}\"}}");
        until("the leader is elected", PATIENCE, || {
            Some(self.leader(nodes)).filter(|at| self.metric(*at, &name) == Some(1.0))
        })
    }

    /// Waits until a further window is stored, as node `at` sees it. Returns the end of the last.
    #[track_caller]
    fn next_window(&self, at: usize) -> i64 {
        let name = "m3ring_downsample_flushed_timestamp_seconds{resolution=\"1s\"}";
        let before = self.metric(at, name);
        until("a window is stored", PATIENCE, || {
            std::thread::sleep(Duration::from_millis(100));
            self.metric(at, name).filter(|now| Some(*now) > before).map(|now| now as i64)
        })
    }
}

fn others(of: usize) -> [usize; 2] {
    [(of + 1) % 3, (of + 2) % 3]
}

#[test]
#[ignore = "long"]
fn windows_go_on_when_the_leader_resigns_stops_or_hangs_and_when_etcd_is_down() {
    let Some((etcd, specs)) = prepare() else { return };
    let ports = listen(&specs);
    let mut three = Electing { cluster: TestCluster::start_at(etcd, specs, 3), ports };
    create_aggregated(&three.cluster, true, 1);
    let first_s = now_ms() / 1000;
    let ticks: Vec<_> = (0..SECONDS).map(|at| ((first_s + at) * 1000 + 500, at as f64)).collect();
    three.cluster.client(0).write("ticks", &ticks).expect(200);
    let changes = |three: &Electing<3>| {
        let all = three.cluster.etcd.ctl(&["get", "--prefix", "m3ring/_changes/", "-w", "fields"]);
        all.lines().filter(|line| line.contains("\"Version\"")).collect::<String>()
    };

    let first = three.elected(&[0, 1, 2], "storage");
    let caught_up = json!({ "electionState": "follower", "canLead": true });
    wait_until("a follower can lead", || three.state(others(first)[0]) == caught_up);
    three.next_window(first);
    let before = changes(&three);
    wait_until("etcd has flush times", || {
        let key = "m3ring/_election/default_env/storage/flush";
        three.cluster.etcd.ctl(&["get", key]).contains(r#""untilNs":{"1000000000":"#)
    });
    three.resign(first);
    let second = three.elected(&others(first), "storage");
    wait_until("another node computes windows", || {
        others(first).iter().any(|at| three.metric(*at, "m3ring_downsample_is_leader") == Some(1.0))
    });
    assert!(!before.is_empty() && changes(&three) == before, "elections change no documents");

    three.cluster.nodes[second].take().unwrap().terminate();
    three.elected(&others(second), "storage");
    three.next_window(first);
    three.cluster.revive(second);
    three.cluster.wait_until_linked();

    let hung = three.elected(&[0, 1, 2], "storage");
    signal(three.cluster.node(hung).pid(), "STOP");
    // The first of these may have been stored before.
    (0..2).for_each(|_| _ = three.next_window(others(hung)[0]));
    signal(three.cluster.node(hung).pid(), "CONT");

    three.cluster.etcd.kill(0);
    wait_until("all leases are lost", || {
        let name = "m3ring_election_is_leader{shard_set=\"storage\"}";
        (0..3).all(|at| three.metric(at, name) == Some(0.0))
    });
    let without_etcd = three.leader(&[0, 1, 2]);
    three.resign(without_etcd);
    three.leader(&[0, 1, 2]);
    let count = SECONDS.min(three.next_window(0) - first_s) as usize;
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:72h")];
    let read = three.cluster.client(0).send("GET", "/api/v1/query?query=ticks[1h]", &headers, b"");
    let values = read.expect(200).json()["data"]["result"][0]["values"].take();
    let expected: Vec<_> =
        (0..SECONDS).map(|at| json!([first_s + at + 1, at.to_string()])).collect();
    assert_eq!(values.as_array().unwrap()[..count], expected[..count]);
}

#[test]
#[ignore = "system"]
fn each_shard_set_has_a_leader_and_that_of_the_first_leads_the_tier() {
    let Some((etcd, specs)) = prepare_many::<5>() else { return };
    let cluster = TestCluster::start_some(etcd, specs, 1, 1, 8);
    let mut five = Electing { cluster, ports: Vec::new() };
    five.cluster.start_tier(&[&[1, 2], &[3, 4]]);
    create_aggregated(&five.cluster, true, 1);
    let resigned = five.elected(&[1, 2], "1");
    five.resign(resigned);
    five.elected(&[3 - resigned], "1");
    five.elected(&[3, 4], "2");

    let status = until("both sets have flush times in etcd", PATIENCE, || {
        let status = five.status(0);
        let has_time = |at: usize| status["downsampling"]["shardSets"][at]["flushedUntil"].is_f64();
        let of_tier = &status["downsampling"];
        let is_led = of_tier["leader"] == of_tier["shardSets"][0]["leader"];
        (has_time(0) && has_time(1) && is_led && status["problems"] == json!([])).then_some(status)
    });
    let of_tier = &status["downsampling"];
    let nodes = &status["nodes"];
    assert_eq!([&of_tier["side"], &of_tier["resolutions"][0]["resolution"]], ["tier", "1s"]);
    let set = &of_tier["shardSets"][1];
    assert_eq!(json!([set["id"], set["members"]]), json!([2, ["d", "e"]]));
    assert!(set["leader"] == "d" || set["leader"] == "e", "{set}");
    assert_eq!([&nodes[0]["role"], &nodes[1]["role"]], ["storage", "aggregator"]);
    assert!(nodes[4]["shards"]["available"].as_u64() > Some(0), "{status}");
    let output = command(&five.cluster.specs[0], &["cluster", "status"]);
    let screen = String::from_utf8(output.stdout).unwrap();
    assert_contains(
        &screen,
        &["on the aggregators, leader: ", "FLUSH TIME IN ETCD", " aggregator "],
    );

    five.cluster.kill(3);
    five.cluster.kill(4);
    until("the set is missed", PATIENCE, || {
        let status = five.status(0);
        let is_listed = status["problems"][0].as_str()?.contains("shards of the aggregator tier");
        (is_listed && status["downsampling"]["shardSets"][1]["leader"].is_null()).then_some(())
    });
}
