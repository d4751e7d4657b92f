//! A cluster whose members change, with a coordinator, and the ledger of all that was sent to it.
//!
//! The storage nodes reach etcd through a proxy, and the coordinator directly. So the test can read
//! and change the placement while it holds a move at one of its steps.

use super::clients;
use super::etcd_proxy::{EtcdProxy, Hold};
use crate::cluster::faults::load::{Load, Request, assert_all_acked, latencies};
use crate::cluster::faults::rounds;
use crate::cluster::machines::{IDS, MOVE_PATIENCE, NodeSpec, TestCluster};
use crate::cluster::mistakes::until_unready;
use crate::cluster::turns::wait_for_turn;
use crate::harness::{HOUR_MS, PATIENCE, POLL, Random, now_ms, numbered_body, until, wait_until};
use crate::ledger::{Ledger, Writer};
use m3_cluster::placement::{Placement, ShardState};
use m3_testing::Etcd;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The index of the coordinator. The nodes before it are members or spares.
pub const COORDINATOR: usize = IDS.len() - 1;
/// Repair is off, since it would hide what a move leaves out. At this rate a copy takes a second.
const CONFIG: &str = "commitlog: {flushBytes: 64KiB}\n\
    db: {client: {readConsistencyLevel: majority}, repair: {enabled: false},\n  \
    bootstrap: {peers: {streamBytesPerSecondMax: 512KiB}}}\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub members: usize,
    pub replicas: u32,
    shards: u32,
}

impl Shape {
    pub const THREE_NODES: Self = Self { members: 3, replicas: 3, shards: 12 };
    pub const FIVE_NODES: Self = Self { members: 5, replicas: 3, shards: 21 };
    pub const ONE_REPLICA: Self = Self { members: 2, replicas: 1, shards: 7 };
    pub const ALL: [Self; 3] = [Self::THREE_NODES, Self::ONE_REPLICA, Self::FIVE_NODES];

    /// The rounds of a test that has `usual` of them in the gate. Five nodes get half as many,
    /// since each of theirs costs twice as much.
    pub fn rounds(self, usual: usize) -> usize {
        if self == Self::FIVE_NODES { (rounds(usual) / 2).max(1) } else { rounds(usual) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Copying,
    Frozen,
    Finished,
}

/// The move of one shard, between nodes by their indexes.
#[derive(Clone, Copy, Debug)]
pub struct Move {
    pub shard: u32,
    pub from: usize,
    pub to: usize,
    pub is_frozen: bool,
}

/// A request that changes the placement.
#[derive(Debug)]
pub struct Change {
    pub endpoint: &'static str,
    pub body: Json,
    pub leaver: Option<usize>,
    pub joiner: Option<usize>,
}

/// What the clients of a round saw.
pub struct Outcome {
    pub writes: Vec<Request>,
    failed_reads: Vec<String>,
}

impl Outcome {
    /// Asserts that no request was rejected by two nodes.
    #[track_caller]
    pub fn assert_available(&self) {
        assert_all_acked(&self.writes);
        assert_eq!(self.failed_reads.first(), None);
    }
}

pub struct Rig {
    pub cluster: TestCluster<{ IDS.len() }>,
    pub proxy: Arc<EtcdProxy>,
    pub random: Random,
    pub shape: Shape,
    /// The number of samples that were written before the first round.
    pub history: usize,
    ledger: Ledger,
    rounds: u32,
}

fn index(id: &str) -> usize {
    IDS.iter().position(|known| *known == id).unwrap()
}

pub fn moves(placement: &Placement) -> Vec<Move> {
    let mut moves = Vec::new();
    for (id, instance) in &placement.instances {
        for shard in instance.shards.iter().filter(|one| one.state == ShardState::Initializing) {
            let from = index(&shard.source);
            let to = index(id);
            let is_frozen = shard.cutover_ns != 0;
            moves.push(Move { shard: shard.id, from, to, is_frozen });
        }
    }

    moves
}

/// The nodes that have a shard `AVAILABLE`.
pub fn owners(placement: &Placement, shard: u32) -> Vec<usize> {
    let instances = placement.instances.values().filter(|instance| {
        instance.shards.iter().any(|one| one.id == shard && one.state == ShardState::Available)
    });
    instances.map(|instance| index(&instance.id)).collect()
}

fn hurry_at_steps(load: &Load, proxy: &EtcdProxy) {
    let mut seen = proxy.arrived();
    while !load.is_over() {
        std::thread::sleep(POLL / 4);
        let arrived = proxy.arrived();
        if std::mem::replace(&mut seen, arrived) != arrived {
            load.hurry();
        }
    }
}

impl Rig {
    /// `None` if there is no etcd.
    pub fn start(name: &str, shape: Shape) -> Option<Self> {
        Self::start_with(name, shape, 1, "", None)
    }

    /// [`Self::start`] with so many members of etcd, more configuration for the storage nodes, and
    /// another program for the first members.
    pub fn start_with(
        name: &str,
        shape: Shape,
        etcd_members: usize,
        config: &str,
        program: Option<&str>,
    ) -> Option<Self> {
        wait_for_turn();
        let etcd = Etcd::start_members("etcd", etcd_members)?;
        let proxy = Arc::new(EtcdProxy::start(&etcd.endpoints()));
        let mut specs = IDS.map(|id| NodeSpec::new(id, &etcd));
        for (at, spec) in specs.iter_mut().enumerate().take(COORDINATOR) {
            spec.use_etcd(&proxy.endpoints);
            spec.configure(&format!("{CONFIG}{config}"));
            spec.cores = ["0", "0,1", "0"][at % 3];
            spec.program = program.filter(|_| at < shape.members).map(str::to_owned);
        }

        specs[COORDINATOR].configure(&format!("{CONFIG}role: coordinator"));
        let Shape { members, replicas, shards } = shape;
        let cluster = TestCluster::start_some(etcd, specs, members, replicas, shards);
        let random = Random::new(name);
        let ledger = Ledger::default();
        let mut rig = Self { cluster, proxy, random, shape, history: 0, ledger, rounds: 0 };
        rig.cluster.revive(COORDINATOR);
        rig.settle();
        rig.write_history();
        rig.wait_until_equal();
        Some(rig)
    }

    /// Writes samples that no encoding shortens into blocks that have ended, until all members
    /// have block files.
    fn write_history(&mut self) {
        const SERIES: usize = 100;
        let mut client = self.cluster.client(COORDINATOR);
        let now = now_ms();
        let has_files = |at: usize| self.cluster.node(at).metric("m3ring_flushes_total") > 0.0;
        let mut requests = 0;

        wait_until("all members have block files", || {
            let from_ms = now - (50 + requests % 4 * 20) * HOUR_MS + requests * 1000;
            let samples: Vec<_> =
                (from_ms..from_ms + 30).map(|ms| (ms, (ms as f64).sqrt())).collect();
            let body = numbered_body("history", SERIES, &samples);
            wait_until("a write is accepted", || client.remote_write(&body).status < 300);
            self.history += SERIES * samples.len();
            requests += 1;

            // Enough for a flush on every core. More would only make the copies longer.
            if requests > 8 {
                std::thread::sleep(Duration::from_secs(1));
            }
            requests >= 4 && (0..self.shape.members).all(has_files)
        });
    }

    pub fn placement(&self) -> Placement {
        self.cluster.placement(COORDINATOR)
    }

    pub fn members(&self) -> Vec<usize> {
        self.placement().instances.keys().map(|id| index(id)).collect()
    }

    pub fn any_member(&mut self) -> usize {
        let members = self.members();
        self.random.of(&members)
    }

    /// Starts a node that is no member. It may have been one, and then still has that directory.
    pub fn start_spare(&mut self) -> usize {
        let members = self.members();
        let is_spare = |at: &usize| !members.contains(at) && self.cluster.nodes[*at].is_none();
        let spares: Vec<_> = (0..COORDINATOR).filter(is_spare).collect();
        let spare = self.random.of(&spares);
        self.cluster.revive(spare);
        until_unready(&self.cluster.specs[spare], &format!("not node {}", IDS[spare]));
        spare
    }

    pub fn add(&mut self) -> Change {
        let joiner = self.start_spare();
        let body = json!({ "instances": [self.cluster.specs[joiner].instance()] });
        Change { endpoint: "", body, leaver: None, joiner: Some(joiner) }
    }

    pub fn remove(leaver: usize) -> Change {
        let body = json!({ "instanceIds": [IDS[leaver]] });
        Change { endpoint: "/remove", body, leaver: Some(leaver), joiner: None }
    }

    pub fn replace(&mut self, leaver: usize) -> Change {
        let joiner = self.start_spare();
        let body = json!({ "leavingInstanceIDs": [IDS[leaver]],
            "candidates": [self.cluster.specs[joiner].instance()] });
        Change { endpoint: "/replace", body, leaver: Some(leaver), joiner: Some(joiner) }
    }

    pub fn replace_any(&mut self) -> Change {
        let leaver = self.any_member();
        self.replace(leaver)
    }

    pub fn raise_replicas(&mut self) -> Change {
        let mut change = Change { endpoint: "/replication", ..self.add() };
        change.body["replicationFactor"] = json!(self.placement().replicas + 1);
        change
    }

    /// Requests a change until the placement has it. A slow node or etcd may cause a rejection,
    /// also of a request that took effect.
    pub fn submit(&self, change: &Change) {
        let before = self.placement();
        let mut last = String::new();
        wait_until("the change is accepted", || {
            let response = self.cluster.change(COORDINATOR, change.endpoint, &change.body);
            if response.status != 200 && response.text() != last {
                last = response.text();
                println!("{change:?}: {} {last}", response.status);
            }
            response.status == 200 || self.placement() != before
        });
    }

    /// Begins a change, and holds it while shards are copied. Returns its moves.
    pub fn begin(&self, change: &Change) -> Vec<Move> {
        self.proxy.hold(Hold::Steps);
        self.submit(change);
        let moves = moves(&self.placement());
        assert!(!moves.is_empty(), "{change:?} moves nothing");
        moves
    }

    /// Lets the change that was begun go on until `step`, and holds it there. Returns that
    /// placement.
    pub fn advance_to(&mut self, step: Step, load: &Load) -> Placement {
        match step {
            Step::Copying => {
                self.pause(load);
                self.placement()
            }
            Step::Frozen => until("a shard is frozen", MOVE_PATIENCE, || {
                // A step that arrives from now on may be the finish.
                let arrived = self.proxy.arrived();
                let placement = self.placement();
                let moves = moves(&placement);
                assert!(!moves.is_empty(), "the moves have ended without a freeze");

                if moves.iter().any(|one| one.is_frozen) {
                    return Some(placement);
                }

                self.proxy.release(arrived);
                std::thread::sleep(2 * POLL);
                None
            }),
            Step::Finished => {
                self.proxy.hold(Hold::Nothing);
                self.cluster.wait_for_moves(COORDINATOR)
            }
        }
    }

    /// Lets a change that is held go on. What was held is sometimes lost.
    pub fn resume(&mut self) {
        if self.random.below(2) == 0 {
            self.proxy.disconnect();
        }
        self.proxy.hold(Hold::Nothing);
    }

    /// Cancels the change that is held. The steps that were held reach etcd afterwards.
    pub fn cancel(&self) {
        self.submit(&Change { endpoint: "/cancel", body: json!({}), leaver: None, joiner: None });
        self.proxy.hold(Hold::Nothing);
    }

    /// Lets the load run for a moment, whether or not it is accepted.
    pub fn pause(&mut self, load: &Load) {
        load.hurry();
        std::thread::sleep(Duration::from_millis(self.random.below(400)));
        load.hurry();
    }

    /// Waits until no shard moves and every member may be read.
    pub fn settle(&self) {
        let placement = self.cluster.wait_for_moves(COORDINATOR);
        for shard in 0..self.shape.shards {
            let owners = owners(&placement, shard);
            assert_eq!(owners.len(), placement.replicas as usize, "shard {shard}: {owners:?}");
        }
        self.cluster.wait_until_linked_at(&[self.members(), vec![COORDINATOR]].concat());
    }

    /// Runs `faults` under load, which the coordinator and one member get, but not the node
    /// `spared`. Then waits until the moves have ended, and reads all that was ever written.
    pub fn round(
        &mut self,
        spared: Option<usize>,
        faults: impl FnOnce(&mut Self, &Load),
    ) -> Outcome {
        let round = self.rounds;
        let history = self.history;
        let begun = Instant::now();
        let members: Vec<_> = self.members().into_iter().filter(|at| Some(*at) != spared).collect();
        let loaded = [COORDINATOR, self.random.of(&members)];
        let mut load = Load::new(loaded.map(|at| self.cluster.specs[at].api()).into(), round);
        // Most of a round is waiting. The clients hurry whenever a move takes a step.
        load.idle_pauses = 80;

        let load = &load;
        let proxy = Arc::clone(&self.proxy);
        let mut writer = [Writer::new(0, &mut self.random)];

        let failed_reads = std::thread::scope(|scope| {
            let running = load.running();
            scope.spawn(|| clients::write(load, round, &mut writer[0]));
            scope.spawn(|| hurry_at_steps(load, &proxy));

            let reader = scope.spawn(|| clients::read(load, round, history));
            load.wait_for_acks(&[0, 1], 1);
            faults(self, load);
            self.settle();
            load.wait_for_acks(&[0, 1], 3);
            drop(running);
            reader.join().unwrap()
        });

        self.ledger.add(&mut writer);
        self.rounds += 1;

        let queried = self.any_member();
        let all = (0..self.rounds).collect::<BTreeSet<_>>();
        let what = format!("round {round}, queried {}", IDS[queried]);
        self.ledger.check(&mut self.cluster.client(queried), &all, &what);
        self.wait_until_equal();

        let writes = load.since(begun);
        let failed = writes.iter().filter(|one| one.acked_by.is_none()).count();
        println!(
            "round {round} took {:.1?}; writes: {}; {failed} writes and {} reads failed",
            begun.elapsed(),
            latencies(&writes),
            failed_reads.len()
        );
        Outcome { writes, failed_reads }
    }

    /// Asserts that the placement has the joiner and not the leaver, and stops the latter.
    pub fn conclude(&mut self, change: &Change) {
        let members = self.members();
        assert!(change.joiner.is_none_or(|at| members.contains(&at)), "{members:?} {change:?}");
        if let Some(leaver) = change.leaver {
            assert!(!members.contains(&leaver), "{members:?} {change:?}");
            self.cluster.kill(leaver);
        }
    }

    /// Waits until the owners of each shard have the same samples. Nobody may write meanwhile.
    fn wait_until_equal(&self) {
        let placement = self.placement();
        let members = self.members();
        let begun = Instant::now();

        loop {
            let mut digests = IDS.map(|_| Json::Null);
            members.iter().for_each(|at| digests[*at] = self.cluster.digests(*at));

            let of_owners = |shard: u32| {
                let of = |at: usize| (IDS[at], &digests[at]["default"][shard.to_string()]);
                (shard, owners(&placement, shard).into_iter().map(of).collect::<Vec<_>>())
            };
            let mut shards = (0..self.shape.shards).map(of_owners);
            let differing = shards.find(|(_, all)| all.iter().any(|one| one.1 != all[0].1));
            let Some(differing) = differing else { return };
            assert!(begun.elapsed() < PATIENCE, "the replicas differ: {differing:?}");
            std::thread::sleep(Duration::from_millis(300));
        }
    }
}
