//! What the scripted [`super::scenarios`] do to a cluster, and how they look for lost samples.
//!
//! Nothing here reaches into a node. A node keeps an old placement because it is cut off, or
//! because its disk does not sync its copy of etcd. A move waits because etcd holds a transaction.

use super::machine::{Machine, NAMESPACE};
use super::moves::Operation;
use super::readers::{self, Level};
use super::steps::Step;
use super::{Event, Simulation, TIMEOUT, now_ms, until, writers};
use m3_io::sim::{Crash, HostId};
use m3_io::{spawn_join, time};
use std::rc::Rc;
use std::time::Duration;

pub(super) type Node<'a> = &'a Rc<Machine>;

/// The nodes of a scenario by their parts. With fewer replicas `b`, and then `a`, own nothing.
pub(super) struct Stage {
    pub sim: Rc<Simulation>,
    pub a: Rc<Machine>,
    pub b: Rc<Machine>,
    pub leaver: Rc<Machine>,
    pub joiner: Rc<Machine>,
}

impl Stage {
    /// The leaver is the first node, which is the primary of shard 0, and the joiner is the last.
    pub(super) fn new(sim: &Rc<Simulation>) -> Self {
        let last = sim.machines.len() - 1;
        let [leaver, a, b, joiner] = [0, 1, 2, last].map(|at| Rc::clone(&sim.machines[at]));
        Self { sim: Rc::clone(sim), a, b, leaver, joiner }
    }

    /// `a`, `b`, the leaver and the joiner.
    pub(super) const fn nodes(&self) -> [Node<'_>; 4] {
        [&self.a, &self.b, &self.leaver, &self.joiner]
    }

    pub(super) fn replacement(&self) -> Operation {
        Operation::Replace { leaver: Rc::clone(&self.leaver), joiner: Rc::clone(&self.joiner) }
    }

    pub(super) async fn send(&self, operation: Operation) {
        until("a change is rejected", async || operation.send(&self.a, false).await).await;
    }

    /// Begins a move, and returns when etcd holds the transaction of `step`.
    pub(super) async fn begin_until(&self, operation: Operation, step: Step) {
        self.sim.etcd.hold(&[step]);
        self.send(operation).await;
        self.wait_until_held(step).await;
    }

    pub(super) async fn replace_until(&self, step: Step) {
        self.begin_until(self.replacement(), step).await;
    }

    pub(super) async fn wait_until_held(&self, step: Step) {
        let is_held = self.sim.etcd.wait(TIMEOUT, |etcd| etcd.is_holding(step)).await;
        assert!(is_held, "no node attempts the step {step:?} within {TIMEOUT:?}");
        // The placement before this step reaches all nodes.
        self.wait(100).await;
    }

    /// Lets the move go on for up to `ms`, in which it finishes only if the nodes find that safe.
    pub(super) async fn release_for(&self, ms: u64) {
        self.sim.etcd.hold(&[]);
        self.wait_for_end(Duration::from_millis(ms)).await;
    }

    /// Lets the move go on, which nothing keeps from finishing.
    pub(super) async fn finish(&self) {
        self.sim.etcd.hold(&[]);
        assert!(self.wait_for_end(TIMEOUT).await, "a move does not finish within {TIMEOUT:?}");
    }

    pub(super) async fn wait_for_end(&self, most: Duration) -> bool {
        let has_ended = self.sim.etcd.wait(most, |_| !self.sim.is_moving()).await;
        self.wait(100).await;
        has_ended
    }

    /// Waits up to `ms` until the leaver has no samples.
    pub(super) async fn wait_until_freed(&self, ms: u64) {
        let has_samples =
            async || !self.leaver.digests(NAMESPACE).await.is_ok_and(|all| all.is_empty());
        let freed = async {
            while has_samples().await {
                self.wait(50).await;
            }
        };
        let _ = time::timeout(Duration::from_millis(ms), freed).await;
    }

    pub(super) async fn wait(&self, ms: u64) {
        self.sim.pause(ms, ms + ms / 4).await;
    }

    fn each_way(one: &[Node<'_>], other: &[HostId], act: impl Fn(HostId, HostId)) {
        for (node, other) in one.iter().flat_map(|node| other.iter().map(move |to| (node, *to))) {
            act(node.id, other);
            act(other, node.id);
        }
    }

    pub(super) fn cut(&self, one: &[Node<'_>], other: &[Node<'_>]) {
        self.sim.log_fault(Event::Partition, (one, other));
        let other = Vec::from_iter(other.iter().map(|node| node.id));
        Self::each_way(one, &other, |from, to| self.sim.world.cut(from, to));
    }

    pub(super) fn heal(&self, one: &[Node<'_>], other: &[Node<'_>]) {
        tracing::info!("healed: {:?}", (one, other));
        let other = Vec::from_iter(other.iter().map(|node| node.id));
        Self::each_way(one, &other, |from, to| self.sim.world.heal(from, to));
    }

    /// The `stale` nodes hear neither from etcd nor from the `current` ones.
    pub(super) fn split(&self, stale: &[Node<'_>], current: &[Node<'_>]) {
        self.cut(stale, current);
        self.sim.log_fault(Event::EtcdCutOff, stale);
        let etcd = Vec::from_iter(self.sim.plan.etcd_hosts());
        Self::each_way(stale, &etcd, |from, to| self.sim.world.cut(from, to));
    }

    pub(super) async fn crash(&self, node: &Machine, how: Crash) {
        self.sim.end(node, Some(how)).await;
        node.resume_disk();
    }

    /// Starts a node again with an empty disk.
    pub(super) async fn wipe(&self, node: &Machine) {
        self.crash(node, Crash::Process).await;
        self.sim.lose_disk(node);
        self.sim.start_all();
    }

    /// Begins to write a sample of every series of each node, through that node.
    pub(super) fn write(&self, nodes: &[Node<'_>]) -> impl Future<Output = ()> + use<> {
        self.at_once(nodes, async |sim, node| {
            let _ = writers::write_all_series(&sim, &node, now_ms()).await;
        })
    }

    /// Begins to read at majority through each node, in all ways. The ledger validates the results.
    pub(super) fn read(&self, nodes: &[Node<'_>]) -> impl Future<Output = ()> + use<> {
        let ways = [0, 1, 2].map(|way| {
            self.at_once(nodes, async move |sim, node| {
                let read = match way {
                    0 => readers::samples(&sim, &node, Level::Majority, None).await.map(drop),
                    1 => readers::counts(&sim, &node, Level::Majority).await,
                    _ => readers::series(&sim, &node).await,
                };
                readers::count_outcome(&sim, &node, &read);
            })
        });
        async move {
            for way in ways {
                way.await;
            }
        }
    }

    /// Fails the run if two groups of nodes both take themselves for a majority.
    pub(super) async fn write_and_read_everywhere(&self) {
        self.write(&self.nodes()).await;
        self.read(&self.nodes()).await;
    }

    /// Starts `work` for each node now, and returns a future for the end of all.
    fn at_once<F: AsyncFnOnce(Rc<Simulation>, Rc<Machine>) + Copy + 'static>(
        &self,
        nodes: &[Node<'_>],
        work: F,
    ) -> impl Future<Output = ()> + use<F> {
        let start = |node: &Node<'_>| {
            let sim = Rc::clone(&self.sim);
            let node = Rc::clone(node);
            spawn_join(async move { work(sim, node).await })
        };
        let tasks = Vec::from_iter(nodes.iter().map(start));
        async move {
            for task in tasks {
                task.await;
            }
        }
    }
}
