//! Three nodes behind their proxies, and the ledger of all that was sent to them.

use super::load::{Load, Request, spread};
use super::proxy::Proxy;
use crate::cluster::machines::{IDS, NodeSpec, TestCluster};
use crate::cluster::turns::wait_for_turn;
use crate::harness::{Random, TempDir, wait_until};
use crate::ledger::{Ledger, Writer};
use m3_testing::Etcd;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const ALL: [usize; 3] = [0, 1, 2];
/// One node divides its shards in another way than the others.
const CORES: [&str; 3] = ["0", "1", "0,1"];
/// The sweep is off, since it would hide what catching up leaves out.
const CONFIG: &str = "db: {client: {readConsistencyLevel: majority}, repair: {enabled: false}}";

pub struct Rig {
    pub three: TestCluster,
    pub proxy: Proxy,
    pub random: Random,
    ledger: Ledger,
    rounds: u32,
    requests: Vec<Request>,
    reads: usize,
    equal_after: Vec<Duration>,
}

/// The two nodes beside `node`.
pub fn others(node: usize) -> [usize; 2] {
    [(node + 1) % 3, (node + 2) % 3]
}

impl Rig {
    /// `None` if there is no etcd.
    pub fn start(name: &str, etcd_members: usize) -> Option<Self> {
        Self::start_in(name, etcd_members, ALL.map(|at| Arc::new(TempDir::new(IDS[at]))))
    }

    pub fn start_in(name: &str, etcd_members: usize, dirs: [Arc<TempDir>; 3]) -> Option<Self> {
        wait_for_turn();
        let etcd = Etcd::start_members("etcd", etcd_members)?;
        let mut random = Random::new(name);
        let mut specs = ALL.map(|at| NodeSpec::in_dir(IDS[at], &etcd, Arc::clone(&dirs[at])));
        let peer_addrs = specs.each_ref().map(NodeSpec::peer_addr);
        let proxy = Proxy::start(&peer_addrs, Random::from_seed(random.next()));
        for (at, spec) in specs.iter_mut().enumerate() {
            spec.proxy_port = Some(proxy.addrs[at].port());
            spec.cores = CORES[at];
            spec.configure(CONFIG);
        }

        let three = TestCluster::start_with_cold_writes(etcd, specs);
        let rig = Self {
            three,
            proxy,
            random,
            ledger: Ledger::default(),
            rounds: 0,
            requests: Vec::new(),
            reads: 0,
            equal_after: Vec::new(),
        };
        rig.wait_until_linked();
        Some(rig)
    }

    /// Runs `faults` under load; it leaves all nodes running and all ways open. Then reads what was
    /// written. Returns the round's requests.
    pub fn round(&mut self, faults: impl FnOnce(&mut Self, &Load)) -> Vec<Request> {
        let round = self.rounds;
        let begun = Instant::now();
        let load = &Load::new(self.three.specs.iter().map(NodeSpec::api).collect(), round);
        let mut writers = ALL.map(|home| Writer::new(home as u32, &mut self.random));

        std::thread::scope(|scope| {
            let running = load.running();
            for (home, writer) in writers.iter_mut().enumerate() {
                scope.spawn(move || load.write(home, writer));
            }

            let reader = scope.spawn(|| load.read());
            load.wait_for_acks(&ALL, 3);
            faults(self, load);
            self.wait_until_linked();
            load.wait_for_acks(&ALL, 1);
            drop(running);
            self.reads += reader.join().unwrap();
        });

        self.ledger.add(&mut writers);
        for at in ALL {
            let what = format!("round {round}, queried {at}");
            self.ledger.check(&mut self.three.client(at), &[round].into(), &what);
        }

        self.rounds += 1;
        self.requests.extend(load.since(begun));
        load.since(begun)
    }

    /// Waits until every core reaches both other nodes, and all may be read.
    pub fn wait_until_linked(&self) {
        let cores: usize = CORES.iter().map(|list| list.split(',').count()).sum();
        wait_until("all cores are linked", || self.proxy.main_links() == 2 * cores);
        self.three.wait_until_linked();
    }

    /// Waits until all replicas have the same samples. Nobody may write meanwhile.
    pub fn wait_until_equal(&mut self) {
        let begun = Instant::now();
        wait_until("the digests are equal", || {
            let [a, b, c] = ALL.map(|at| self.three.digests(at));
            let has_samples = a["default"].as_object().is_some_and(|shards| !shards.is_empty());
            has_samples && a == b && b == c
        });
        self.equal_after.push(begun.elapsed());
    }

    /// A metric of each node that runs.
    pub fn each(&self, metric: &str) -> Vec<f64> {
        let nodes = self.three.nodes.iter().flatten();
        nodes.map(|node| node.metric(metric)).collect()
    }

    pub fn total(&self, metric: &str) -> f64 {
        self.each(metric).iter().sum()
    }

    /// Reads the samples of all rounds once the replicas are equal, and prints the figures.
    pub fn finish(mut self, what: &str) {
        self.wait_until_equal();
        self.ledger.check(&mut self.three.client(0), &(0..self.rounds).collect(), what);
        self.ledger.check_found(&mut self.three.client(1), 1 + self.ledger.series() / 50, what);
        assert!(self.reads > 0, "no read succeeded");

        println!(
            "{what}: {} rounds, {} writes, {} repeated, {} rejected twice; none of {} acknowledged \
             samples lost, {} reads correct meanwhile; equal digests after {}",
            self.rounds,
            self.requests.len(),
            self.requests.iter().filter(|one| !one.rejections.is_empty()).count(),
            self.requests.iter().filter(|one| one.acked_by.is_none()).count(),
            self.ledger.acked(),
            self.reads,
            spread(self.equal_after),
        );
    }
}
