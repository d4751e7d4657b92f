//! A leader's turn at a downsampling or forwarding job. The leader has each shard read by one
//! replica. As in a query, that replica first merges in the samples that a majority has and it
//! lacks.

use super::poll::Poll;
use super::status::Schedule;
use crate::CoordinatorError;
use crate::cluster::layout::Layout;
use crate::message::windows::WindowsError;
use crate::read::{Reader, Sharded};
use crate::rpc::ReadError;
use m3_cluster::topology::PlanOptions;
use m3_cluster::topology::ReadPart;
use m3_dbnode::error::FetchError;
use m3_dbnode::request::Request;
use m3_io::{Either, Permit, race, spawn_join, time};
use m3_metric::ShardSet;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The target size of the series that one replica sends to another for one batch of shards.
const BYTES_AT_ONCE: u64 = 32 << 20;
/// For estimating the size of a series: the bytes of its labels, and of one minute of its samples.
const LABEL_BYTES: u64 = 200;
const MINUTE_BYTES: u64 = 16;

/// The parts of a read, and in a cluster the layout that they are for.
type Plan = (Option<Rc<Layout>>, Vec<ReadPart>);
/// The results of a primary's cores, with the shards that they are of.
type PartResults<T> = (Arc<ShardSet>, Vec<T>);

/// The state of this node while it leads one job of downsampling or forwarding.
pub(crate) struct LeaderTurn<'a> {
    pub poll: Poll,
    /// The nodes that have failed during this turn, and are left out of its further reads.
    pub failed: BTreeSet<Arc<str>>,
    busy: Busy<'a>,
}

/// Marks this node as busy for the others, until it is dropped.
struct Busy<'a> {
    schedule: Schedule<'a>,
    /// `None` for work that runs in parallel with the job, and does not mark the node as busy.
    permit: Option<Permit>,
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        if self.permit.is_some() {
            self.schedule.statuses.change(self.schedule.resolution, |own| own.is_busy = false);
        }
    }
}

impl<'a> LeaderTurn<'a> {
    /// Tries to become the leader of a downsampling or forwarding job: marks this node as busy with
    /// it, and asks the other nodes for their status. `None` if another node is the leader.
    pub(crate) async fn claim(schedule: Schedule<'a>) -> Result<Option<Self>, WindowsError> {
        let busy = Busy { schedule, permit: Some(schedule.statuses.turn.acquire(1).await) };
        // Set the flag before polling, so that if two nodes claim at once, at least one sees the
        // other.
        schedule.statuses.change(schedule.resolution, |own| own.is_busy = true);
        let turn = Self { poll: schedule.poll().await?, failed: BTreeSet::new(), busy };
        Ok(turn.poll.may_lead().then_some(turn))
    }

    /// Like [`Self::claim`], for work that runs in parallel with the job and does not advance its
    /// progress. It does not mark this node as busy. `None` if another node leads.
    pub(crate) async fn beside(schedule: Schedule<'a>) -> Result<Option<Self>, WindowsError> {
        let busy = Busy { schedule, permit: None };
        let turn = Self { poll: schedule.poll().await?, failed: BTreeSet::new(), busy };
        Ok(turn.poll.may_lead().then_some(turn))
    }

    /// Has `request` served for `shards`, by replicas that have closed their downsampling or
    /// forwarding windows up to `until_ns`, and so treat further samples for that time as late. If
    /// a node fails, its shards are served again without it.
    pub(crate) async fn read<T, R>(
        &mut self,
        request: &R,
        shards: &ShardSet,
        (until_ns, within): (i64, Duration),
    ) -> Result<Vec<PartResults<T>>, WindowsError>
    where
        R: Sharded + Request<Response = Result<T, FetchError>>,
        T: 'static,
    {
        let schedule = self.busy.schedule;
        let mut done = Vec::new();
        let mut plan = self.plan(shards, until_ns)?;
        let epoch = || schedule.fetcher.cluster.get().map(|cluster| cluster.epoch());

        loop {
            let planned_in = plan.0.as_ref().map(|layout| layout.topology.epoch());
            // Watch for hung nodes only if there are other replicas to switch to.
            let is_replicated = plan.0.as_ref().is_some_and(|all| all.topology.is_replicated());
            let nodes = plan.1.iter().flat_map(|part| part.second.iter().chain([&part.primary]));
            let hung = schedule.find_hung(nodes.filter(|_| is_replicated).cloned().collect());
            let read = self.read_parts(plan, request, within, &mut done);

            let (node, why) = match race(read, hung).await {
                Either::Left(Ok(())) => return Ok(done),
                Either::Left(Err(ReadError::Fetch(error))) => {
                    return Err(CoordinatorError::from(error).into());
                }
                Either::Left(Err(ReadError::Node { node, why, .. })) => (node, why),
                Either::Right(node) => (node, "its disk or one of its cores hangs".to_owned()),
            };
            let error = WindowsError::NodeFailed { node: Arc::clone(&node), why };
            if planned_in == epoch() && !self.failed.insert(node) {
                return Err(error);
            }

            let mut left = ShardSet::new(shards.of());
            let is_left = |shard: &u32| !done.iter().any(|(part, _)| part.contains(*shard));
            shards.iter().filter(is_left).for_each(|shard| left.insert(shard));
            plan = self.plan(&left, until_ns).map_err(|_| error)?;
        }
    }

    /// Reads each planned set of shards from its replicas, and adds the successful results to
    /// `done`. Unlike in a query, slow reads are not hedged: another replica may still be accepting
    /// samples into the time windows that are read.
    async fn read_parts<T, R>(
        &self,
        (layout, parts): Plan,
        request: &R,
        within: Duration,
        done: &mut Vec<PartResults<T>>,
    ) -> Result<(), ReadError>
    where
        R: Sharded + Request<Response = Result<T, FetchError>>,
        T: 'static,
    {
        let deadline = time::now().plus(within);
        let fetcher = self.busy.schedule.fetcher;
        let reader = Reader { layout, ..fetcher.reader() };
        let start = |part: ReadPart| {
            let reader = reader.clone();
            let request = request.clone();
            let limits = deadline.into();
            let shards = Arc::clone(&part.shards);
            let read = async move { reader.read_part(part, request, Vec::new(), &limits).await };
            (shards, spawn_join(read))
        };

        // Wait for all parts even after a failure, or some would still run during the next attempt.
        let mut result = Ok(());
        for (shards, pending) in parts.into_iter().map(start).collect::<Vec<_>>() {
            let cores = pending.await.and_then(|of_node| {
                let node = of_node.node.as_ref().unwrap_or(&self.poll.me);
                let cores: Result<Vec<T>, FetchError> = of_node.responses.into_iter().collect();
                cores.map_err(|error| match reader.cluster {
                    Some(_) => ReadError::node(node, CoordinatorError::from(error)),
                    None => ReadError::Fetch(error),
                })
            });
            result = result.and(cores.map(|cores| done.push((shards, cores))));
        }

        result
    }

    /// Fails unless a majority of each shard's replicas has closed the job's time windows up to
    /// `until_ns`, and so treats further samples for that time as late.
    pub(crate) fn check_majority(&self, until_ns: i64) -> Result<(), WindowsError> {
        self.plan(&self.all_shards()?, until_ns).map(drop)
    }

    /// Plans the reads of `shards` for downsampling or forwarding. They always use a majority of
    /// the replicas, whatever consistency level queries use, because a sample that such a read
    /// misses is never added later.
    fn plan(&self, shards: &ShardSet, until_ns: i64) -> Result<Plan, WindowsError> {
        let Some(cluster) = self.busy.schedule.fetcher.cluster.get() else {
            let primary = Arc::clone(&self.poll.me);
            let shards = Arc::new(shards.clone());
            return Ok((None, vec![ReadPart { primary, second: Vec::new(), shards }]));
        };

        let layout = cluster.placed_layout()?;
        let is_fit = |node: &str| {
            let is_well = !self.failed.contains(node) && cluster.is_complete(node);
            is_well && self.poll.may_read(node, until_ns)
        };
        let level = layout.window_level();
        let options = PlanOptions { only: Some(shards), ..PlanOptions::default() };
        let plan = cluster.plan_among(&layout, level, &is_fit, options);
        let plan = plan.map_err(|not_met| WindowsError::NoMajority {
            shards: not_met.shards,
            unusable: not_met.unreachable.join(", "),
        })?;

        // In the aggregator tier, each shard's own leader reads it. The storage nodes have a single
        // leader for all shards, so there the reads stay spread over the replicas.
        let parts = match cluster.is_aggregator() {
            true => self.poll.prefer_leaders(&layout.topology, &plan.parts, is_fit),
            false => plan.parts,
        };
        Ok((Some(layout), parts))
    }

    /// The set of all shards. A standalone node treats all its series as one shard.
    pub(crate) fn all_shards(&self) -> Result<ShardSet, WindowsError> {
        let layout = self.busy.schedule.fetcher.cluster.get().map(|all| all.placed_layout());
        Ok(ShardSet::all(layout.transpose()?.map_or(1, |layout| layout.topology.shard_count())))
    }

    /// Splits `shards` into batches that are read one after the other, each with an estimated
    /// [`BYTES_AT_ONCE`]. The batch size is halved `halvings` times. The estimate assumes that
    /// every core has as many series as this one.
    pub(crate) fn slices(
        &self,
        shards: &ShardSet,
        (from_ns, to_ns): (i64, i64),
        halvings: u32,
    ) -> Vec<ShardSet> {
        let fetcher = self.busy.schedule.fetcher;
        let of = shards.of();
        let namespace = fetcher.node.catalog().unaggregated().id;
        let series = fetcher.node.store().namespace(namespace).map_or(0, |n| n.series_count());
        let minutes = to_ns.abs_diff(from_ns) / 60_000_000_000;
        let series = u64::from(series) * fetcher.port.peers().len() as u64;
        let bytes = series * (LABEL_BYTES + minutes * MINUTE_BYTES);
        let count = ((1 + bytes / BYTES_AT_ONCE) << halvings).min(of.into());
        let mut slices = vec![ShardSet::new(of); count as usize];
        for shard in shards.iter() {
            // Adjacent shards are read by different replicas, so a batch of them spreads over the
            // nodes.
            slices[(u64::from(shard) * count / u64::from(of)) as usize].insert(shard);
        }

        slices.retain(|slice| !slice.is_empty());
        slices
    }
}
