//! The nodes of a cluster on this machine, each with ports of its own, and their etcd.
//!
//! Ports stay the same when a process starts again, since the placement names them. Everything
//! listens only on the loopback.

use crate::harness::{Client, Node, PATIENCE, Response, TempDir, until, wait_until};
use m3_cluster::placement::Placement;
use m3_testing::etcd::Etcd;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub const PLACEMENT: &str = "/api/v1/services/m3db/placement";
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
    /// The ports for peers, for the API and for metrics.
    ports: [u16; 3],
    /// The port that the placement names, if a proxy stands before the node.
    pub proxy_port: Option<u16>,
    /// The value of `--cores`.
    pub cores: &'static str,
    /// Another program than the one under test.
    pub program: Option<String>,
}

impl NodeSpec {
    /// A node of the cluster with this etcd.
    pub fn new(id: &'static str, etcd: &Etcd) -> Self {
        Self::in_dir(id, etcd, Arc::new(TempDir::new(id)))
    }

    /// [`Self::new`] in an existing directory.
    pub fn in_dir(id: &'static str, etcd: &Etcd, dir: Arc<TempDir>) -> Self {
        let ports = free_ports();
        let spec = Self { id, dir, ports, proxy_port: None, cores: "0", program: None };
        spec.configure("{}");
        spec.use_etcd(&etcd.endpoints());
        spec
    }

    /// Makes the node reach etcd at these addresses from its next start on.
    pub fn use_etcd(&self, endpoints: &[String]) {
        let (id, port) = (self.id, self.ports[0]);
        let file = format!(
            "db:\n  hostID: {{resolver: config, value: {id}}}\n  listenAddress: 127.0.0.1:{port}\n  \
             discovery:\n    type: m3db_cluster\n    m3dbCluster: {{endpoints: [\"{}\"]}}\n",
            endpoints.join("\", \"")
        );
        std::fs::write(self.dir.path().join("n.yml"), file).unwrap();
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
        let [_, api, metrics] = self.ports.map(|port| format!("127.0.0.1:{port}"));
        let args = ["--cores", self.cores, "-f", "n.yml", "-f", "more.yml", "--http.listen", &api];
        let args = [&args[..], &["--metrics.listen", &metrics]].concat();
        // These nodes start often and hold little: clearing huge pages would dominate their work.
        let mut through = vec!["env", "MIMALLOC_ALLOW_THP=0"];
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
        let (id, port) = (self.id, self.host()["port"].take());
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
            self.client(0).post_json(&path, &body.to_string()).expect(200);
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
        let (path, all) = ("/api/v1/query?query=nothing", [("M3-Read-Consistency-Level", "all")]);
        wait_until("all nodes reach each other", || {
            nodes.iter().all(|at| self.client(*at).send("GET", path, &all, b"").status == 200)
        });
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
}
