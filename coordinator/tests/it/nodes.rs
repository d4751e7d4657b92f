//! Three nodes in one thread. A node can be killed and restarted like a process: its connections
//! end, and it comes back with the same data and a new incarnation number.

use crate::core::{Core, catalog, namespace};
use m3_cluster::placement::{Instance, Placement, PlacementKind};
use m3_cluster::topology::{ReadLevel, Topology, WriteLevel};
use m3_coordinator::IngestRequest;
use m3_coordinator::cluster::{Heartbeat, Levels, Membership};
use m3_coordinator::message::Message;
use m3_coordinator::request::{FetchOptions, Notes, QueryRequest};
use m3_coordinator::result_cache::ResultCache;
use m3_coordinator::shared::{QueryDefaults, Shared};
use m3_coordinator::tenants::registry::Registry;
use m3_coordinator::{Coordinator, CoordinatorError};
use m3_dbnode::cluster_time::ClockReading;
use m3_dbnode::memory::Memory;
use m3_dbnode::query_memory::QueriesMemory;
use m3_dbnode::recent::{RecentConfig, RecentReads};
use m3_dbnode::shared::CoreCounters;
use m3_io::driver::Driver;
use m3_io::mesh::{Port, mesh};
use m3_io::net::{self, TcpListener};
use m3_io::runtime::run_here;
use m3_io::{Gate, spawn, time};
use m3_metric::labels::LabelLimits;
use m3_metric::value::Value;
use m3_metric::{Labels, NamespaceId, Timestamp, WriteBatch, WriteOutcome};
use m3_peer::{Links, NodeIdentity, Options, PeerListener};
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];
pub(crate) const SHARDS: ShardMap =
    ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 0 };
pub(crate) const PLACEMENT_SHARDS: i64 = 24;

/// The parts of a node that end when its process is killed.
pub(crate) struct Process {
    pub(crate) coordinator: Rc<Coordinator>,
    links: Rc<Links>,
    stop: Gate,
    ended: Gate,
}

/// A node with its data.
pub(crate) struct Node {
    name: &'static str,
    core: Core,
    addr: SocketAddr,
    process: RefCell<Option<Process>>,
}

pub(crate) struct Nodes {
    nodes: Vec<Node>,
    topology: Topology,
    incarnations: Cell<u64>,
}

/// Runs a test with each of its tasks on this thread.
pub(crate) fn run(test: impl Future<Output = ()>) {
    run_here(Driver::Epoll, test).unwrap();
}

/// Options for a read at `read_level`, with a timeout that suffices in the slowest build.
pub(crate) fn fetch(read_level: ReadLevel) -> FetchOptions {
    let read_level = Some(read_level);
    FetchOptions { timeout: Duration::from_secs(60), read_level, ..FetchOptions::default() }
}

pub(crate) const LEVELS: Levels = Levels {
    always_merges: false,
    fetch_timeout: Duration::from_secs(15),
    write: WriteLevel::Majority,
    read: ReadLevel::UnstrictMajority,
    write_timeout: Duration::from_secs(10),
};

fn shared() -> Shared {
    let query = QueryDefaults {
        dialect: m3_coordinator::shared::Dialect::Auto,
        default_step_ms: 60_000,
        lookback_ms: 300_000,
        samples_max: 50_000_000,
        delays_names: false,
        uses_starts: false,
        keeps_metric_names: false,
        series_max: Some(0),
        docs_max: 0,
        range_max_ms: 0,
        require_exhaustive: false,
        logged_after: None,
    };

    let storage = Arc::new(m3_dbnode::Shared {
        shards: SHARDS,
        data_dir: PathBuf::new(),
        uptime: Default::default(),
        free_after: Duration::from_secs(24 * 3600),
        memory: Arc::new(Memory::new(0)),
        queries_memory: QueriesMemory::new(Arc::new(Memory::new(0)), 0, 0),
        recent: RecentReads::new(&RecentConfig::default()),
        cores_rejecting: AtomicU32::new(0),
        changes: CoreCounters::new(SHARDS.core_count),
        series_changes: Default::default(),
        corrupt_files: CoreCounters::new(SHARDS.core_count),
        periods: m3_dbnode::periods::PeriodMerges::new(SHARDS.core_count, false, false),
    });

    Shared {
        storage,
        query,
        labels: LabelLimits::default(),
        results: ResultCache::new(1 << 20),
        routes: Arc::new(m3_coordinator::routes::Routes::new(SHARDS.core_count)),
        tenants: Registry::new(1, Duration::from_secs(1200)),
        journal_ends: CoreCounters::new(SHARDS.core_count),
        journal_activity: Default::default(),
        syncs: m3_coordinator::sync_pacer::SyncPacer::new(0),
        cells_per_part: None,
        late_writes: Default::default(),
        health: Default::default(),
    }
}

pub(crate) fn topology(shards: i64, replicas: i64) -> Topology {
    let instance =
        |id: &str| Instance { isolation_group: id.to_owned(), ..Instance::local(id, 9000) };
    let instances = NAMES.map(instance).to_vec();
    let kind = PlacementKind::Sharded;
    let mut placement = Placement::init(kind, instances, shards, replicas).unwrap();
    NAMES.iter().for_each(|id| placement.mark_available(id));
    Topology::new(&placement).unwrap()
}

impl Nodes {
    /// Starts all nodes with the replication factor `replicas`, and waits until they know each
    /// other.
    pub(crate) async fn start(replicas: i64) -> Self {
        let topology = topology(PLACEMENT_SHARDS, replicas);
        let mut nodes = Vec::new();
        let catalog = catalog(&[namespace(0, None, true)]);
        for name in NAMES {
            let core = Core::start(SHARDS, 0, &catalog).await;
            let addr = SocketAddr::from(([127, 0, 0, 1], m3_testing::own_port()));
            nodes.push(Node { name, core, addr, process: RefCell::default() });
        }

        let nodes = Self { nodes, topology, incarnations: Cell::new(1) };
        NAMES.iter().for_each(|name| nodes.begin(name));
        nodes.introduce();
        nodes.settle().await;
        nodes
    }

    fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|node| node.name == name).unwrap()
    }

    pub(crate) fn coordinator(&self, name: &str) -> Rc<Coordinator> {
        Rc::clone(&self.node(name).process.borrow().as_ref().expect("it runs").coordinator)
    }

    /// Flushes a node's samples, and evicts all its series from memory.
    pub(crate) async fn evict_series(&self, name: &str) {
        let node = &self.node(name).core.node;
        node.flusher.set_old_logs_gone();
        // Flushed samples stay in memory until the next flush, so this takes two flushes.
        node.flusher.flush().await.unwrap();
        node.flusher.flush().await.unwrap();
        node.flusher.request_cleanup();
        node.flusher.flush_when_due().await.unwrap();

        assert_eq!(node.flusher.evicted(), [NamespaceId(0)]);
        self.coordinator(name).writer.invalidate_ordinals(NamespaceId(0)).await.unwrap();
        node.end_eviction(NamespaceId(0)).await;
    }

    pub(crate) fn is_up(&self, name: &str) -> bool {
        self.node(name).process.borrow().is_some()
    }

    /// Starts the process of a node.
    fn begin(&self, name: &str) {
        let node = self.node(name);
        let incarnation = self.incarnations.replace(self.incarnations.get() + 1);
        let me = NodeIdentity { cluster: "c".into(), node: name.into(), incarnation, cores: 1 };
        let links = Links::new(me.clone(), Options::default());
        let port: Rc<Port<Message>> = Rc::new(mesh(1, 64).remove(0));
        let shares = mesh(1, 64).remove(0);
        let shared = Arc::new(shared());
        let id = name.into();
        let owns_address = Arc::new(true.into());

        let membership = Membership {
            id,
            incarnation,
            links: Rc::clone(&links),
            levels: LEVELS,
            owns_address,
            is_aggregator: false,
        };

        let coordinator = Coordinator::new(Rc::clone(&node.core.node), (port, shares), shared);
        coordinator.join(membership);

        let coordinator = Rc::new(coordinator);
        coordinator.cluster().unwrap().set_topologies(Some(self.topology.clone()), None);
        spawn(Rc::clone(&coordinator).serve());

        let rpcs = coordinator.dispatcher();
        let peer_listener = PeerListener::new(
            me,
            Options::default(),
            move |request| rpcs.dispatch(request),
            |_, _| panic!("it has one core"),
        );
        let listener = TcpListener::bind(node.addr, net::Options::default()).unwrap();

        let stop = Gate::new();
        let ended = Gate::new();
        let stopping = stop.clone();
        let end = ended.clone();
        spawn(async move {
            peer_listener.listen(listener, Duration::ZERO, stopping).await.unwrap();
            end.close();
        });
        node.process.replace(Some(Process { coordinator, links, stop, ended }));
    }

    /// Tells all nodes the addresses of the others.
    fn introduce(&self) {
        for node in &self.nodes {
            let others = self.nodes.iter().filter(|other| other.name != node.name);
            let others: BTreeMap<Arc<str>, String> =
                others.map(|other| (other.name.into(), other.addr.to_string())).collect();
            if let Some(process) = &*node.process.borrow() {
                process.links.set_nodes(others);
            }
        }
    }

    /// Waits until every node knows who is up.
    pub(crate) async fn settle(&self) {
        let knows = |node: &Node| {
            let process = node.process.borrow();
            process.as_ref().is_none_or(|process| {
                let cluster = process.coordinator.cluster().unwrap();
                for (name, peer) in
                    NAMES.iter().filter_map(|id| Some((id, process.links.peer(id)?)))
                {
                    let sent = time::now();
                    let wall_ns = time::wall_ns();
                    let received = time::now();
                    let clock = ClockReading { wall_ns, sent, received, sent_wall_ns: wall_ns };
                    let heartbeat = Heartbeat {
                        incarnation: peer.incarnation,
                        clock,
                        has_other_settings: false,
                    };
                    cluster.set_heartbeat(&Arc::from(*name), heartbeat);
                }

                NAMES.iter().all(|name| cluster.is_up(name) == self.is_up(name))
            })
        };

        let settled = async {
            while !self.nodes.iter().all(knows) {
                time::sleep(Duration::from_millis(1)).await;
            }
        };
        time::timeout(Duration::from_secs(60), settled).await.expect("the nodes find each other");
    }

    /// Ends the process of a node, without waiting for the other nodes to notice.
    pub(crate) async fn kill(&self, name: &str) {
        let process = self.node(name).process.take().expect("it runs");
        process.links.set_nodes(BTreeMap::new());
        process.stop.close();
        process.ended.closed().await;
    }

    /// The links of a running node.
    pub(crate) fn links(&self, name: &str) -> Rc<Links> {
        Rc::clone(&self.node(name).process.borrow().as_ref().expect("it runs").links)
    }

    /// Starts a node again, and waits until all know it.
    pub(crate) async fn restart(&self, name: &str) {
        self.begin(name);
        self.introduce();
        self.settle().await;
    }

    /// Writes a value of some series through a node.
    pub(crate) async fn write(
        &self,
        through: &str,
        series: impl IntoIterator<Item = usize>,
        (ts_ms, value): (i64, f64),
    ) -> WriteOutcome {
        let mut batch = WriteBatch::default();
        for number in series {
            let series = batch.series(&labels(number)).unwrap();
            batch.append(series, Timestamp::from_ms_saturating(ts_ms), value);
        }

        let coordinator = self.coordinator(through);
        let request = IngestRequest::default();
        coordinator.writer.ingest(request, &mut batch).await.unwrap().unwrap()
    }

    /// The result of an instant query as text, and its notes.
    pub(crate) async fn query(
        &self,
        through: &str,
        text: &str,
        (ts_ms, level): (i64, ReadLevel),
    ) -> Result<(String, Notes), CoordinatorError> {
        let request = QueryRequest {
            text: text.to_owned(),
            start_ms: ts_ms,
            end_ms: ts_ms,
            step_ms: None,
            series_shown_max: None,
            counts_samples: false,
            is_traced: false,
            uses_cache: false,
            fetch: fetch(level),
        };
        let output = self.coordinator(through).engine.query(&request).await?;
        Ok((shown(&output.value), output.notes))
    }
}

/// A vector as text, in the order of its labels.
pub(crate) fn shown(value: &Value) -> String {
    let Value::Vector(elements) = value else { return format!("{value:?}") };
    let mut lines: Vec<String> = elements
        .iter()
        .map(|element| {
            let labels: Vec<_> = element.labels.iter().map(|(n, v)| format!("{n}={v}")).collect();
            format!("{} {}", labels.join(","), element.value)
        })
        .collect();
    lines.sort();
    lines.join("\n")
}

pub(crate) fn labels(number: usize) -> Labels {
    let pod = format!("pod-{number:04}");
    Labels::from_pairs([("__name__", "up"), ("pod", pod.as_str())]).unwrap()
}

/// The current time in milliseconds, rounded down to a whole second.
pub(crate) fn now_ms() -> i64 {
    time::wall_ns() / 1_000_000_000 * 1000
}
