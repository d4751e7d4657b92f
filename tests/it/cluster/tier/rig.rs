//! A standalone node, or storage nodes with or without a tier, each behind proxies.

use crate::cluster::faults::proxy::Proxy;
use crate::cluster::machines::{IDS, NodeSpec, TestCluster, prepare_many};
use crate::cluster::moves::etcd_proxy::EtcdProxy;
use crate::cluster::windows::{
    Rollup, add_drop, add_mapping, add_rollups, create_aggregated, wait_for_outputs,
};
use crate::harness::{Client, PATIENCE, Random, parse_exposition, until};
use crate::resolutions::add_namespace_of;
use serde_json::Value as Json;
use std::thread::{Builder, sleep};
use std::time::Duration;

/// Of the series of `hits`, those that the tests keep out of the unaggregated namespace.
pub const SOME_PODS: &str = "__name__:hits pod:1*";
/// The sweep is off, since it would hide what catching up leaves out.
const CONFIG: &str = "db: {client: {readConsistencyLevel: majority}, repair: {enabled: false}}\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The first nodes, each with a replica of all shards; 0 for a standalone node.
    pub storage: usize,
    /// The shard sets of the tier.
    pub sets: &'static [&'static [usize]],
}

impl Shape {
    pub const STANDALONE: Self = Self { storage: 0, sets: &[] };
    pub const THREE_NODES: Self = Self { storage: 3, sets: &[] };
    pub const PAIR: Self = Self { storage: 1, sets: &[&[1, 2]] };
    pub const TWO_PAIRS: Self = Self { storage: 1, sets: &[&[1, 2], &[3, 4]] };
    pub const SET_OF_THREE: Self = Self { storage: 3, sets: &[&[3, 4, 5]] };
    /// The three places where windows can be computed.
    pub const EACH_KIND: [Self; 3] = [Self::STANDALONE, Self::THREE_NODES, Self::TWO_PAIRS];

    /// The nodes that take writes and queries.
    pub fn coordinators(self) -> Vec<usize> {
        (0..self.storage.max(1)).collect()
    }
}

/// Runs `test` for all `shapes` at the same time.
pub fn concurrently(shapes: &[Shape], test: impl Fn(Shape) + Sync) {
    // Skips are recorded by the name of the thread.
    let name = std::thread::current().name().unwrap_or_default().to_owned();

    let failed: Vec<_> = std::thread::scope(|scope| {
        let start = |&shape: &Shape| {
            let thread = Builder::new().name(name.clone());
            let test = &test;
            (shape, thread.spawn_scoped(scope, move || test(shape)).unwrap())
        };
        let running: Vec<_> = shapes.iter().map(start).collect();
        running
            .into_iter()
            .filter_map(|(shape, thread)| thread.join().err().map(|_| shape))
            .collect()
    });
    assert!(failed.is_empty(), "failed: {failed:?}");
}

/// The paths of the rules of [`Rig::add_rules`].
pub struct Rules {
    pub sums: String,
    pub rollups: Vec<String>,
    pub drop: String,
}

pub struct Rig {
    pub cluster: TestCluster<{ IDS.len() }>,
    pub shape: Shape,
    /// The network between the nodes.
    pub proxy: Proxy,
    /// The way of each node to etcd.
    pub etcd_proxies: [EtcdProxy; IDS.len()],
    pub random: Random,
}

impl Rig {
    /// Starts all nodes, with only the unaggregated namespace. `None` if there is no etcd.
    pub fn start(name: &str, shape: Shape) -> Option<Self> {
        Self::start_with(name, shape, "")
    }

    /// [`Self::start`] with more configuration for the nodes that are not aggregators.
    pub fn start_with(name: &str, shape: Shape, config: &str) -> Option<Self> {
        let (etcd, mut specs) = prepare_many::<{ IDS.len() }>()?;
        let mut random = Random::new(name);
        let peer_addrs = specs.each_ref().map(NodeSpec::peer_addr);
        let proxy = Proxy::start(&peer_addrs, Random::from_seed(random.next()));
        let etcd_proxies = IDS.map(|_| EtcdProxy::start(&etcd.endpoints()));
        for (at, spec) in specs.iter_mut().enumerate() {
            let own = if shape.coordinators().contains(&at) { config } else { "" };
            spec.configure(&format!("{CONFIG}{own}"));
            spec.use_etcd(&etcd_proxies[at].endpoints);
            spec.proxy_port = Some(proxy.addrs[at].port());
            // Replicas divide their shards among their cores in different ways.
            spec.cores = ["0,1", "0", "0", "0"][at % 4];
        }

        let mut cluster = if shape == Shape::STANDALONE {
            specs[0].use_no_etcd();
            let mut one = TestCluster { etcd, specs, nodes: IDS.map(|_| None) };
            one.etcd.kill(0);
            one.revive(0);
            add_namespace_of(&mut one.client(0), "default", (720, "2h"), None);
            one
        } else {
            TestCluster::start_some(etcd, specs, shape.storage, shape.storage as u32, 12)
        };

        if !shape.sets.is_empty() {
            cluster.start_tier(shape.sets);
        }
        Some(Self { cluster, shape, proxy, etcd_proxies, random })
    }

    /// A client of the first node, which no test takes away for long.
    pub fn client(&self) -> Client {
        self.cluster.client(0)
    }

    /// Creates the aggregated namespace, and rules that sum up `hits`, roll them up, and drop the
    /// series that match `dropped`.
    pub fn add_rules(&self, rollups: &[Rollup], dropped: &str) -> Rules {
        let client = &mut self.client();
        create_aggregated(&self.cluster, false, 0);
        let sums = add_mapping(client);
        let drop = add_drop(client, dropped);
        let rollups = add_rollups(client, rollups);
        wait_for_outputs(&self.cluster, 1 + rollups.len());
        Rules { sums, rollups, drop }
    }

    /// The part of the cluster's status that is about windows.
    pub fn downsampling(&self) -> Json {
        until("the status can be read", PATIENCE, || {
            sleep(Duration::from_millis(100));
            let response = self.client().get("/api/v1/status/cluster");
            (response.status == 200).then(|| response.json()["data"]["downsampling"].take())
        })
    }

    /// The aggregator that is the downsampling leader.
    pub fn leader(&self) -> usize {
        until("an aggregator leads", PATIENCE, || {
            let leader = self.downsampling()["leader"].take();
            let leads = |at: &usize| leader == IDS[*at] && self.cluster.specs[*at].is_aggregator();
            self.cluster.running().into_iter().find(leads)
        })
    }

    /// The sum of the samples of a node's metrics whose names and labels `is_meant` accepts.
    pub fn total(&self, at: usize, is_meant: impl Fn(&str) -> bool) -> f64 {
        let metrics = parse_exposition(&self.cluster.node(at).metrics_text());
        let meant: Vec<_> = metrics.iter().filter(|(name, _)| is_meant(name)).collect();
        assert!(!meant.is_empty(), "node {} has no such metric", IDS[at]);
        meant.into_iter().map(|(_, value)| value).sum()
    }
}
