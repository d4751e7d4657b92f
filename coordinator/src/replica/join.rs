//! The joining replica's side of a shard move (decision 0040). Runs on core 0.
//!
//! It fetches block files, then pulls samples in rounds ([`round`]) until little is left. The node
//! then freezes the shards, and a last round gets all that their sources have acknowledged.
//!
//! Invariant: a shard is reported as finished only after a synced round with enough sources, each
//! of which was complete and had adopted the shard's present freeze.

mod round;
mod state;

use super::Replica;
use crate::cluster::layout::{Layout, Member};
use crate::cluster::peers::Sources;
use crate::message::Message;
use crate::message::replica::{JoinStep, ReplicaError, ReplicaMessage};
use m3_cluster::topology::Move;
use m3_io::time::Monotonic;
use m3_io::{boxed, spawn_join, time};
use m3_metric::ShardSet;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Shards are ready for their freeze after a round that is this short, or after so many rounds.
const SHORT_ROUND: Duration = Duration::from_secs(2);
const ROUNDS_MAX: u32 = 5;
/// A source that has been failing this long is avoided, and the other shards go on without it. A
/// shorter failure is usual: nodes adopt an epoch at different times.
const FAILING_FOR_MAX: Duration = Duration::from_secs(3);

/// What a joining replica is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MovePhase {
    /// No shard moves to the node.
    #[default]
    Idle,
    Files,
    Samples,
    /// The shards are copied, and cannot be frozen yet.
    Waiting,
    Frozen,
}

/// The shards that move to a node.
#[derive(Clone, Debug, Default)]
pub struct MoveStatus {
    pub phase: MovePhase,
    pub shards: u32,
    /// Why the last step failed, if it did.
    pub problem: Option<String>,
    /// Shards that the node has taken over since it started.
    pub finished_shards: u64,
    pub freezes: u64,
    /// How long the last freeze lasted.
    pub last_freeze: Duration,
}

/// What a core remembers between the steps of a move.
#[derive(Default)]
pub(super) struct Joiner {
    status: RefCell<MoveStatus>,
    /// See [`JoinStep::attempt`].
    attempt: Cell<u64>,
    /// The shards and the digest of the namespaces that the attempt is for.
    attempted: RefCell<(Vec<u32>, u32)>,
    /// The rounds of this attempt.
    rounds: Cell<u32>,
    /// The first and the last time of each source's failures in a row.
    failures: RefCell<BTreeMap<Arc<str>, (Monotonic, Monotonic)>>,
    /// When exemplars were first copied in this attempt, in milliseconds since the epoch.
    exemplars_ms: Cell<Option<i64>>,
    positions: round::Positions,
}

impl Joiner {
    /// Voids what earlier rounds have achieved, so that the next one compares everything.
    pub(super) fn start_over(&self) {
        self.attempt.update(|attempt| attempt + 1);
        self.rounds.set(0);
        self.exemplars_ms.set(None);
    }
}

/// Moves with the nodes to copy from, the preferred one first.
type Plan<'a> = Vec<(&'a Move, Vec<&'a Arc<str>>)>;

impl Replica {
    /// The shards that move to this node; on core 0.
    #[must_use]
    pub fn move_status(&self) -> MoveStatus {
        self.joiner.status.borrow().clone()
    }

    /// Lets `change` update the status of the moves.
    pub fn update_moves(&self, change: impl FnOnce(&mut MoveStatus)) {
        change(&mut self.joiner.status.borrow_mut());
    }

    /// Takes note of the shards that move to this node. Must be called before any shard is freed.
    pub fn set_joining(&self, shards: Vec<u32>) {
        self.update_moves(|status| {
            status.shards = shards.len() as u32;
            if shards.is_empty() {
                status.phase = MovePhase::Idle;
                status.problem = None;
            }
        });

        let now = (shards, self.node.catalog().namespaces_digest);
        if *self.joiner.attempted.borrow() != now {
            self.joiner.attempted.replace(now);
            self.joiner.failures.take();
            self.joiner.start_over();
        }
    }

    /// Copies the shards that are not frozen, for one round, if `epoch` is the present one. Returns
    /// those that may be frozen now.
    #[boxed]
    pub async fn copy_shards(self: &Rc<Self>, epoch: i64) -> Result<Vec<u32>, ReplicaError> {
        self.cluster.check_epoch(epoch)?;
        let layout = self.cluster.placed_layout()?;
        let (mut plan, mut problem) = self.plan_moves(&layout, false);
        self.update_moves(|status| status.phase = MovePhase::Files);

        // Each shard's files come from one source.
        let first = plan.iter().filter_map(|(one, from)| Some((*from.first()?, one.shard)));
        let first = self.cluster.sources(&layout, first);
        self.run_steps(&layout, (first, true), (&mut plan, &mut problem)).await?;
        self.update_moves(|status| status.phase = MovePhase::Samples);

        let begun = time::now();
        let sources = self.sources_of(&layout, &plan);
        self.run_steps(&layout, (sources, false), (&mut plan, &mut problem)).await?;
        self.joiner.rounds.update(|rounds| rounds + u32::from(!plan.is_empty()));
        if time::now().since(begun) >= SHORT_ROUND && self.joiner.rounds.get() < ROUNDS_MAX {
            return problem.map_or(Ok(Vec::new()), Err);
        }

        self.update_moves(|status| status.phase = MovePhase::Waiting);
        plan.retain(|(one, _)| {
            self.check_staying(&layout, one).map_err(|why| problem = Some(why)).is_ok()
        });
        self.copy_exemplars(&layout, &self.sources_of(&layout, &plan)).await?;
        match problem {
            Some(why) if plan.is_empty() => Err(why),
            _ => Ok(plan.iter().map(|(one, _)| one.shard).collect()),
        }
    }

    /// Runs the last round of the frozen shards, if `epoch` is the present one. Returns those that
    /// may be finished, each with the epoch of its freeze.
    #[boxed]
    pub async fn pull_frozen(self: &Rc<Self>, epoch: i64) -> Result<Vec<(u32, i64)>, ReplicaError> {
        self.cluster.check_epoch(epoch)?;
        let layout = self.cluster.placed_layout()?;
        let attempt = self.joiner.attempt.get();
        let (mut plan, mut problem) = self.plan_moves(&layout, true);
        self.update_moves(|status| status.phase = MovePhase::Frozen);

        let sources = self.sources_of(&layout, &plan);
        self.run_steps(&layout, (sources, false), (&mut plan, &mut problem)).await?;
        if let Some(why) = problem.filter(|_| plan.is_empty()) {
            return Err(why);
        }

        self.copy_exemplars(&layout, &self.sources_of(&layout, &plan)).await?;
        let has_left =
            |(one, from): &&(&Move, Vec<_>)| one.is_replacement && from.contains(&&one.source);
        let leaving = plan.iter().filter(has_left).map(|(one, _)| &one.source).collect();
        let sources = plan.iter().flat_map(|(_, from)| from).copied().collect();
        self.take_over_windows(leaving, sources).await?;
        if !self.cluster.corrupt_files().await?.is_empty() {
            return Err(ReplicaError::Corrupt { node: Arc::clone(&self.cluster.me.id) });
        }

        let namespaces = self.node.catalog().namespaces_digest;
        if (attempt, namespaces) != (self.joiner.attempt.get(), self.joiner.attempted.borrow().1) {
            return Err(ReplicaError::Outdated);
        }
        Ok(plan.iter().filter_map(|(one, _)| Some((one.shard, one.frozen_at?))).collect())
    }

    /// Whether a node may be copied from.
    fn is_fit(&self, node: &str) -> bool {
        self.cluster.is_usable(node) && self.cluster.is_complete(node)
    }

    /// Chooses the sources of the shards that move to this node and are frozen, or that are not.
    /// Also returns why a shard is left out, if one is.
    fn plan_moves<'a>(
        &self,
        layout: &'a Layout,
        is_frozen: bool,
    ) -> (Plan<'a>, Option<ReplicaError>) {
        let topology = &layout.topology;
        let failures = self.joiner.failures.borrow();
        let mut plan = Plan::new();
        let mut problem = None;
        let moves = topology.moves().iter().filter(|one| self.cluster.is_me(&one.to));

        for one in moves.filter(|one| one.frozen_at.is_some() == is_frozen) {
            let holders = topology.holders(one.shard).map(|replica| &replica.instance);
            let (mut fit, unfit): (Vec<_>, Vec<_>) = holders.partition(|id| self.is_fit(id));

            // Of the sources that keep failing, the one that was tried longest ago comes first.
            let failed_at = |id: &Arc<str>| {
                let (first, last) = *failures.get(id)?;
                (last.since(first) >= FAILING_FOR_MAX).then_some(last)
            };
            fit.sort_by_key(|id| (failed_at(id), **id != one.source));

            let is_enough = |count: &usize| {
                topology.is_enough(one.shard, |id| fit[..*count].iter().any(|of| ***of == *id))
            };
            if let Some(count) = (0..=fit.len()).find(is_enough) {
                plan.push((one, fit[..count].to_vec()));
            } else {
                let nodes = unfit.iter().map(|id| &***id).collect::<Vec<_>>().join(", ");
                problem = Some(ReplicaError::TooFewSources { shard: one.shard, nodes });
            }
        }

        (plan, problem)
    }

    fn sources_of(&self, layout: &Layout, plan: &Plan<'_>) -> Sources {
        let pairs = plan.iter().flat_map(|(one, from)| from.iter().map(|id| (*id, one.shard)));
        self.cluster.sources(layout, pairs)
    }

    /// Fails if a freeze would leave a shard with fewer replicas than it has to.
    fn check_staying(&self, layout: &Layout, one: &Move) -> Result<(), ReplicaError> {
        let leaves = |id: &Arc<str>| one.is_replacement && *id == one.source;
        let mut holders = layout.topology.holders(one.shard).map(|replica| &replica.instance);
        match holders.find(|id| !leaves(id) && !self.is_fit(id)) {
            Some(node) => {
                Err(ReplicaError::OwnerUnfit { node: Arc::clone(node), shard: one.shard })
            }
            None => Ok(()),
        }
    }

    /// Has all cores fetch files or do a round, with all sources at once. Fails if a source does.
    /// If that lasts, removes its shards from the plan instead, and records why.
    async fn run_steps(
        self: &Rc<Self>,
        layout: &Layout,
        (sources, is_files): (Sources, bool),
        (plan, problem): (&mut Plan<'_>, &mut Option<ReplicaError>),
    ) -> Result<(), ReplicaError> {
        let epoch = layout.topology.epoch();
        let attempt = self.joiner.attempt.get();
        let start = |(node, shards): (Member, Arc<ShardSet>)| {
            let source = Arc::clone(&node.id);
            let incarnation = node.incarnation;
            let step = JoinStep { source, incarnation, shards, epoch, attempt, is_files };
            let port = Rc::clone(&self.cluster.port);
            let message =
                move |reply| Message::Replica(ReplicaMessage::Join(Box::new(step.clone()), reply));
            let run = async move { port.call_all(message).await?.into_iter().collect() };
            (node.id, spawn_join(run))
        };

        let mut failed = BTreeSet::new();
        let mut passing = None;

        for (node, pending) in sources.into_iter().map(start).collect::<Vec<_>>() {
            let result: Result<(), ReplicaError> = pending.await;
            let mut failures = self.joiner.failures.borrow_mut();

            match result {
                Ok(()) if is_files => {}
                Ok(()) => drop(failures.remove(&node)),
                Err(why) if epoch != self.cluster.epoch() => passing = Some(why),
                Err(why) => {
                    let now = time::now();
                    let (first, last) = failures.entry(Arc::clone(&node)).or_insert((now, now));
                    *last = now;
                    if now.since(*first) < FAILING_FOR_MAX {
                        passing = Some(why);
                    } else {
                        *problem = Some(why);
                        failed.insert(node);
                    }
                }
            }
        }

        plan.retain(|(_, from)| from.iter().all(|id| !failed.contains(*id)));
        passing.map_or(Ok(()), Err)
    }
}
