//! The nodes of a cluster on this machine, each with ports of its own, and their etcd.
//!
//! Ports stay the same when a process starts again, since the placement names them. Everything
//! listens only on the loopback.

use super::turns::wait_for_turn;
use crate::harness::{Client, Node, PATIENCE, Response, TempDir, in_parallel, until, wait_until};
use m3_cluster::placement::Placement;
use m3_testing::etcd::Etcd;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub const PLACEMENT: &str = "/api/v1/services/m3db/placement";
/// The placement of the aggregator tier.
pub const TIER: &str = "/api/v1/services/m3aggregator/placement";
/// A move is many steps, and its nodes wait between some of them.
pub const MOVE_PATIENCE: Duration = PATIENCE.saturating_mul(3);
/// The ids of the nodes of a [`TestCluster`].
pub const IDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Free ports that no other test takes while a node is down.
pub fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| m3_testing::own_port())
}

/// A node's identity, directory and ports: what stays the same when it starts again.
#[derive(Debug)]
pub struct NodeSpec {
    pub id: &'static str,
    pub dir: Arc<TempDir>,
    /// The ports for peers, for the API, for metrics and for an aggregator's status.
    ports: [u16; 4],
    /// The port that the placement names, if a proxy stands before the node.
    pub proxy_port: Option<u16>,
    /// The value of `--cores`.
    pub cores: &'static str,
    /// The value of `--role`.
    pub role: Option<&'static str>,
    /// Another program than the one under test.
    pub program: Option<String>,
    /// Environment variables, each as `NAME=VALUE`.
    pub variables: Vec<String>,
}

impl NodeSpec {
    /// A node of the cluster with this etcd.
    pub fn new(id: &'static str, etcd: &Etcd) -> Self {
        Self::in_dir(id, etcd, Arc::new(TempDir::new(id)))
    }

    /// [`Self::new`] in an existing directory.
    pub fn in_dir(id: &'static str, etcd: &Etcd, dir: Arc<TempDir>) -> Self {
        let ports = free_ports();
        let spec = Self {
            id,
            dir,
            ports,
            proxy_port: None,
            cores: "0",
            role: None,
            program: None,
            variables: Vec::new(),
        };
        spec.configure("{}");
        spec.use_etcd(&etcd.endpoints());
        spec
    }

    /// Makes the node reach etcd at these addresses from its next start on.
    pub fn use_etcd(&self, endpoints: &[String]) {
        let id = self.id;
        let port = self.ports[0];
        let file = format!(
            "db:\n  hostID: {{resolver: config, value: {id}}}\n  listenAddress: 127.0.0.1:{port}\n  \
             discovery:\n    type: m3db_cluster\n    m3dbCluster: {{endpoints: [\"{}\"]}}\n",
            endpoints.join("\", \"")
        );
        std::fs::write(self.dir.path().join("n.yml"), file).unwrap();
    }

    /// Makes the node a standalone one from its next start on.
    pub fn use_no_etcd(&self) {
        std::fs::write(self.dir.path().join("n.yml"), "{}").unwrap();
    }

    pub fn is_aggregator(&self) -> bool {
        self.role == Some("aggregator")
    }

    /// A client of an aggregator's `/health`, `/status` and `/resign`.
    pub fn status_client(&self) -> Client {
        Client::new(([127, 0, 0, 1], self.ports[3]).into())
    }

    /// Removes the data directory of a node that is down.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(self.dir.path().join("data")).unwrap();
    }

    /// More configuration, which wins over what is there.
    pub fn configure(&self, text: &str) {
        std::fs::write(self.dir.path().join("more.yml"), text).unwrap();
    }

    pub fn api(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[1]).into()
    }

    /// The address at which the node listens for peers.
    pub fn peer_addr(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[0]).into()
    }

    pub fn start(&self) -> Node {
        let [_, api, metrics, status] = self.ports.map(|port| format!("127.0.0.1:{port}"));
        let args = ["--cores", self.cores, "-f", "n.yml", "-f", "more.yml", "--http.listen", &api];
        let mut args = [&args[..], &["--metrics.listen", &metrics]].concat();
        args.extend(self.role.into_iter().flat_map(|role| ["--role", role]));
        if self.is_aggregator() {
            args.extend(["--aggregator.listen", &status]);
        }

        // These nodes start often and hold little: clearing huge pages would dominate their work.
        let mut through = vec!["env", "MIMALLOC_ALLOW_THP=0"];
        through.extend(self.variables.iter().map(String::as_str));
        if let Some(program) = &self.program {
            through.extend(["sh", "-c", r#"shift; exec "$0" "$@""#, program]);
        }

        let started = Node::try_start_through(&through, &self.dir, &args);
        started.unwrap_or_else(|rejected| panic!("{}\n{}", rejected.status, rejected.stderr))
    }

    /// The node's entry in the `hosts` of `database/create`.
    pub fn host(&self) -> Json {
        let port = self.proxy_port.unwrap_or(self.ports[0]);
        json!({ "id": self.id, "address": "127.0.0.1", "port": port,
            "isolationGroup": self.id, "zone": "embedded" })
    }

    /// The node as an instance of a placement, in an isolation group of its own.
    pub fn instance(&self) -> Json {
        let id = self.id;
        let port = self.host()["port"].take();
        json!({ "id": id, "isolation_group": id, "zone": "embedded", "weight": 1,
            "endpoint": format!("127.0.0.1:{port}"), "hostname": id, "port": port })
    }
}

/// Starts an etcd and prepares the nodes `a`, `b` and `c`; `None` if there is no etcd.
pub fn prepare() -> Option<(Etcd, [NodeSpec; 3])> {
    prepare_many()
}

/// [`prepare`] with any number of nodes.
pub fn prepare_many<const N: usize>() -> Option<(Etcd, [NodeSpec; N])> {
    wait_for_turn();
    let etcd = Etcd::start("etcd")?;
    let specs = std::array::from_fn(|at| NodeSpec::new(IDS[at], &etcd));
    Some((etcd, specs))
}

/// Starts the nodes of all specs at the same time.
pub fn start_together<const N: usize>(specs: &[NodeSpec; N]) -> [Option<Node>; N] {
    start_first(specs, N)
}

fn start_first<const N: usize>(specs: &[NodeSpec; N], count: usize) -> [Option<Node>; N] {
    std::thread::scope(|scope| {
        let start = |at: usize| (at < count).then(|| scope.spawn(move || specs[at].start()));
        std::array::from_fn(start).map(|node| Some(node?.join().unwrap()))
    })
}

/// An etcd and some nodes with a namespace.
#[derive(Debug)]
pub struct TestCluster<const N: usize = 3> {
    pub etcd: Etcd,
    pub specs: [NodeSpec; N],
    pub nodes: [Option<Node>; N],
}

impl TestCluster {
    /// Starts all, with so many replicas of each shard; `None` if there is no etcd.
    pub fn start(replicas: u32) -> Option<Self> {
        let (etcd, specs) = prepare()?;
        Some(Self::start_at(etcd, specs, replicas))
    }

    /// Starts the nodes of prepared specs.
    pub fn start_at(etcd: Etcd, specs: [NodeSpec; 3], replicas: u32) -> Self {
        let nodes = [0, 1, 2].map(|at: usize| Some(specs[at].start()));
        let three = Self { etcd, specs, nodes };
        three.create(replicas);
        three.wait_until_linked();
        three
    }

    /// Starts three replicas of a namespace that accepts samples of any age.
    pub fn start_with_cold_writes(etcd: Etcd, specs: [NodeSpec; 3]) -> Self {
        let retention = json!({ "retentionPeriodDuration": "48h", "blockSizeDuration": "2h",
            "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
        Self::start_with_retention(etcd, specs, 64, &retention)
    }

    /// [`Self::start_with_cold_writes`] with this number of shards and these `retentionOptions`.
    pub fn start_with_retention(
        etcd: Etcd,
        specs: [NodeSpec; 3],
        shards: u32,
        retention: &Json,
    ) -> Self {
        let nodes = start_together(&specs);
        let three = Self { etcd, specs, nodes };
        three.create_with_cold_writes(3, 3, shards, retention);
        three
    }

    fn create(&self, replicas: u32) {
        self.create_database(replicas);
        let ready = r#"{"name":"default"}"#;
        self.client(1).post_json("/api/v1/services/m3db/namespace/ready", ready).expect(200);
    }

    /// Has the first node create placement and namespace.
    pub fn create_database(&self, replicas: u32) {
        let hosts: Vec<_> = self.specs.iter().map(NodeSpec::host).collect();
        let create = json!({ "type": "cluster", "namespaceName": "default",
            "retentionTime": "48h", "numShards": "64", "replicationFactor": replicas.to_string(),
            "hosts": hosts });
        self.client(0).post_json("/api/v1/database/create", &create.to_string()).expect(200);
    }
}

impl<const N: usize> TestCluster<N> {
    /// Starts the first nodes as the `members` of a placement, with a namespace that accepts
    /// samples of any age for 30 days. The others are spares, which [`Self::revive`] starts.
    pub fn start_some(
        etcd: Etcd,
        specs: [NodeSpec; N],
        members: usize,
        replicas: u32,
        shards: u32,
    ) -> Self {
        let retention = json!({ "retentionPeriodDuration": "720h", "blockSizeDuration": "2h",
            "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
        let nodes = start_first(&specs, members);
        let cluster = Self { etcd, specs, nodes };
        cluster.create_with_cold_writes(members, replicas, shards, &retention);
        cluster
    }

    fn create_with_cold_writes(&self, members: usize, replicas: u32, shards: u32, kept: &Json) {
        let instances: Vec<_> = self.specs[..members].iter().map(NodeSpec::instance).collect();
        let placement = json!({ "num_shards": shards, "replication_factor": replicas,
            "instances": instances });
        let options = json!({ "coldWritesEnabled": true, "retentionOptions": kept });
        for (path, body) in [
            ("placement/init", placement),
            ("namespace", json!({ "name": "default", "options": options })),
            ("namespace/ready", json!({ "name": "default" })),
        ] {
            let path = format!("/api/v1/services/m3db/{path}");
            self.client(0).post_change(&path, &body.to_string());
        }

        self.wait_until_linked_at(&(0..members).collect::<Vec<_>>());
    }

    /// Waits until every node can read all replicas. One that is back is found within a second.
    pub fn wait_until_linked(&self) {
        self.wait_until_linked_at(&(0..N).collect::<Vec<_>>());
    }

    /// [`Self::wait_until_linked`] for some of the nodes.
    #[track_caller]
    pub fn wait_until_linked_at(&self, nodes: &[usize]) {
        let path = "/api/v1/query?query=nothing";
        let all = [("M3-Read-Consistency-Level", "all")];
        wait_until("all nodes reach each other", || {
            nodes.iter().all(|at| self.client(*at).send("GET", path, &all, b"").status == 200)
        });
    }

    /// Starts spares as aggregators, and creates a tier with these shard sets. It takes over at
    /// once if no sample has been written.
    pub fn start_tier(&mut self, sets: &[&[usize]]) {
        let request = self.start_shard_sets(sets);
        self.create_tier(sets, &request);
    }

    /// Starts spares as aggregators, and returns the request that creates a tier of them.
    pub fn start_shard_sets(&mut self, sets: &[&[usize]]) -> Json {
        let numbered = sets.iter().zip(1..);
        let instances: Vec<_> =
            numbered.flat_map(|(members, set)| self.start_aggregators(members, set)).collect();
        json!({ "num_shards": 8, "replication_factor": sets[0].len(), "instances": instances })
    }

    /// Starts spares as aggregators, and returns them as the instances of a shard set.
    pub fn start_aggregators(&mut self, members: &[usize], set: u32) -> Vec<Json> {
        members.iter().for_each(|at| self.specs[*at].role = Some("aggregator"));
        self.revive_together(members);
        let instance = |at: &usize| {
            let mut instance = self.specs[*at].instance();
            instance["shard_set_id"] = set.into();
            instance
        };
        members.iter().map(instance).collect()
    }

    /// Sends the request of [`Self::start_shard_sets`], and waits until the aggregators are ready.
    pub fn create_tier(&self, sets: &[&[usize]], request: &Json) {
        self.change_tier("POST", "/init", request);
        sets.concat().into_iter().for_each(|at| self.wait_until_ready(at));
    }

    /// Sends a request to an endpoint below [`TIER`] until the placement has changed. A slow node
    /// or etcd may cause a rejection, also of a request that took effect.
    #[track_caller]
    pub fn change_tier(&self, method: &str, endpoint: &str, body: &Json) {
        let members = || self.tier().map(|tier| tier.instances.into_keys().collect::<Vec<_>>());
        let path = format!("{TIER}{endpoint}");
        let before = members();
        let mut last = String::new();
        let json = [("Content-Type", "application/json")];
        wait_until("the change of the tier is accepted", || {
            let response = self.client(0).send(method, &path, &json, body.to_string().as_bytes());
            if response.status != 200 && response.text() != last {
                last = response.text();
                println!("{method} {path}: {} {last}", response.status);
            }
            response.status == 200 || members() != before
        });
    }

    /// The placement of the tier, if there is one.
    #[track_caller]
    pub fn tier(&self) -> Option<Placement> {
        let read = || Some(self.client(0).get(TIER)).filter(|one| [200, 404].contains(&one.status));
        let response = until("the placement of the tier can be read", PATIENCE, read);
        let parse = || Placement::from_json(&response.json()["placement"]).unwrap();
        (response.status == 200).then(parse)
    }

    /// Posts to an endpoint below [`PLACEMENT`], such as `/replace`.
    pub fn change(&self, at: usize, endpoint: &str, body: &Json) -> Response {
        self.client(at).post_json(&format!("{PLACEMENT}{endpoint}"), &body.to_string())
    }

    /// The placement in etcd, read through a node.
    #[track_caller]
    pub fn placement(&self, at: usize) -> Placement {
        let read = || Some(self.client(at).get(PLACEMENT)).filter(|one| one.status == 200);
        let response = until("the placement can be read", PATIENCE, read);
        Placement::from_json(&response.json()["placement"]).unwrap()
    }

    /// Waits until all shards are available, and returns that placement.
    #[track_caller]
    pub fn wait_for_moves(&self, at: usize) -> Placement {
        until("the moves have ended", MOVE_PATIENCE, || {
            std::thread::sleep(Duration::from_millis(150));
            Some(self.placement(at)).filter(|placement| placement.unavailable().is_empty())
        })
    }

    pub fn client(&self, at: usize) -> Client {
        Client::new(self.specs[at].api())
    }

    /// A node that runs.
    pub fn node(&self, at: usize) -> &Node {
        self.nodes[at].as_ref().unwrap()
    }

    pub fn digests(&self, at: usize) -> Json {
        self.client(at).get("/debug/digests").expect(200).json()
    }

    #[track_caller]
    pub fn wait_until_ready(&self, at: usize) {
        wait_until("the node is ready", || self.client(at).get("/ready").status == 200);
    }

    /// Ends a node as `kill -9` does.
    pub fn kill(&mut self, at: usize) {
        if let Some(mut node) = self.nodes[at].take() {
            node.kill();
        }
    }

    /// Starts a node again with what it has stored.
    pub fn revive(&mut self, at: usize) {
        self.nodes[at] = Some(self.specs[at].start());
    }

    /// [`Self::revive`] for several nodes at the same time.
    pub fn revive_together(&mut self, nodes: &[usize]) {
        let specs = &self.specs;
        let started = in_parallel(nodes.len(), |number| specs[nodes[number]].start());
        nodes.iter().zip(started).for_each(|(at, node)| self.nodes[*at] = Some(node));
    }

    /// The nodes that run.
    pub fn running(&self) -> Vec<usize> {
        (0..N).filter(|at| self.nodes[*at].is_some()).collect()
    }

    /// Kills these nodes, and starts them again once all are down.
    pub fn restart(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|at| self.kill(*at));
        self.revive_together(nodes);
    }
}
