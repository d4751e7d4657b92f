//! The cluster that an earlier version left: an etcd and three replicas, of which `c` lacks the
//! last day, a correction and a deletion.
//!
//! The placement has the nodes' ports, so they are fixed. Test runs on one machine take turns.

use super::{SHOWN_MAX, commits_with, differences_from, flush, json, unpack};
use crate::blocks::flushing;
use crate::harness::{Node, Program, TempDir, peer, until, wait_until};
use m3_testing::FIXED_PORTS;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const ETCD_PORTS: [u16; 2] = [27379, 27380];
const NODES: [(&str, u16); 3] = [("a", 27400), ("b", 27410), ("c", 27420)];
/// A lock: the process that listens on this port may use the other ports.
const TURN_PORT: u16 = 27399;
/// How long other test runs may hold the ports.
const TURN_MAX: Duration = Duration::from_secs(900);

fn etcd(program: &Path, dir: &Path) -> Program {
    let [clients, peers] = ETCD_PORTS.map(|port| format!("http://127.0.0.1:{port}"));
    let words = format!(
        "--name default --data-dir e --listen-client-urls {clients} --advertise-client-urls \
         {clients} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} \
         --initial-cluster default={peers}"
    );
    Program::run(program, &words.split(' ').map(str::to_owned).collect::<Vec<_>>(), dir)
}

/// Starts the nodes on their directories, each with the configuration in it.
fn start(dirs: &[Arc<TempDir>], more: &[&str]) -> Vec<Node> {
    let args = [&["-f", "n.yml"], more].concat();
    dirs.iter().map(|dir| Node::start_in(dir, &args)).collect()
}

/// Once all nodes are ready, each gives the recorded results at once.
fn same_results(nodes: &[Node], commit: &Path, when: &str) {
    for node in nodes {
        wait_until(&format!("a node is ready {when}"), || {
            node.client().get("/ready").status == 200
        });
    }

    let recorded = json(&commit.join("cluster.json"));
    for (node, (name, _)) in nodes.iter().zip(NODES) {
        let mut found = differences_from(node, &recorded);
        found.truncate(SHOWN_MAX);
        let commit = commit.display();
        let found = found.join("\n");
        assert!(found.is_empty(), "{commit}, node {name} {when}:\n{found}\n{}", node.stderr());
    }
}

#[test]
#[ignore = "system"]
fn clusters_of_earlier_versions_give_the_same_results() {
    let mut ports = NODES.iter().map(|(_, port)| port).chain(&ETCD_PORTS).chain([&TURN_PORT]);
    assert!(ports.all(|port| FIXED_PORTS.contains(port)), "other tests may get these ports");

    for commit in commits_with("cluster.tar.zst") {
        let Some(program) = peer("etcd") else { return };
        let all = TempDir::new("stored-cluster");
        let Some(()) = unpack(&commit.join("cluster.tar.zst"), 0, all.path()) else { return };
        let config = fs::read_to_string(all.path().join("n.yml")).unwrap();
        let dirs = NODES.map(|(name, port)| {
            let dir = Arc::new(TempDir::new("stored-replica"));
            fs::rename(all.path().join(name), dir.path().join("data")).unwrap();
            // The harness chooses the ports of the API and of the metrics.
            let own = config.replace("${API}", "0").replace("${METRICS}", "0");
            let own = own.replace("${NODE}", &port.to_string());
            let own = own.replace("environment, envVarName: ID", &format!("config, value: {name}"));
            fs::write(dir.path().join("n.yml"), own).unwrap();
            dir
        });
        let bind = || TcpListener::bind(("127.0.0.1", TURN_PORT)).ok();
        let _turn = until("the ports of the stored cluster are free", TURN_MAX, bind);
        let _etcd = etcd(&program, all.path());

        let nodes = start(&dirs, &flushing("0"));
        same_results(&nodes, &commit, "at the first start");
        nodes.iter().for_each(flush);
        same_results(&nodes, &commit, "after a flush");
        drop(nodes);
        same_results(&start(&dirs, &["--cores", "0,1"]), &commit, "after a kill and a start");
    }
}
