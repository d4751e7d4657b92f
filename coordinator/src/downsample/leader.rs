//! The downsampling leader's work: it has every shard summed up by one replica, which has or
//! merges the samples of a majority as for a query, and its cores put the rollups together.
//!
//! All values of a job are stamped with the time at which the job began. So a node that hung, and
//! stores its values long after it read their samples, replaces nothing newer.

use super::poll::Poll;
use super::{WindowEvaluator, WindowStatuses};
use crate::CoordinatorError;
use crate::cluster::layout::Layout;
use crate::fan_out::ToOwner;
use crate::message::Message;
use crate::message::windows::{WindowsError, WindowsMessage};
use crate::read::{Reader, Sharded};
use crate::request::FetchOptions;
use crate::rpc::ReadError;
use m3_cluster::topology::{ReadLevel, ReadPart, read_plan_for};
use m3_dbnode::catalog::{Catalog, Source};
use m3_dbnode::downsample::{
    Cover, Lookback, RollupShare, WINDOWS_AT_ONCE, WindowJob, WindowShares,
};
use m3_dbnode::replica::Period;
use m3_dbnode::request::{CoreRequest, ReadRaw, SumWindows};
use m3_io::{Either, Permit, oneshot, race, spawn_join, time};
use m3_metric::murmur3::murmur3_32;
use m3_metric::{Matcher, ShardSet, Span, Timestamp};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long the nodes may take for the shards that are read at once.
const SUM_WITHIN: Duration = Duration::from_secs(300);
/// The time span of the windows of one job, unless a single window is longer.
const SPAN_AT_ONCE: Span = Span::from_s(3600);
/// The most windows of rollups in one job, unless one window has more.
const PARTS_AT_ONCE: usize = 1 << 17;
/// Bytes of series that a replica is to send another at once.
const BYTES_AT_ONCE: u64 = 32 << 20;
/// The estimated size of a series: of its labels, and of a minute of samples.
const LABEL_BYTES: u64 = 200;
const MINUTE_BYTES: u64 = 16;
/// A failure halves what is read at once. So many successful jobs double it again.
const BACKOFF_PER_FAILURE: u32 = 8;
const BACKOFF_MAX: u32 = 6 * BACKOFF_PER_FAILURE;

/// The first protocol version with [`Lookback::Both`].
const BOTH_VERSION_MIN: u8 = 2;

/// The parts of a read, and in a cluster the layout that they are for.
type Plan = (Option<Rc<Layout>>, Vec<ReadPart>);
/// The results of a primary's cores, with the shards that they are of.
type Summed = (Arc<ShardSet>, Vec<WindowShares>);

impl ToOwner for SumWindows {
    fn into_message(request: CoreRequest<Self>) -> Message {
        WindowsMessage::Sum(request).into()
    }
}

impl Sharded for SumWindows {
    fn digest_periods(&self) -> Option<Vec<Period>> {
        let first_ns = self.window_job.earliest_ns();
        let periods = self.read.periods().into_iter().map(|period| Period { first_ns, ..period });
        (self.look == Lookback::Both).then(|| periods.collect())
    }

    fn set_shards(&mut self, shards: Arc<ShardSet>) {
        self.read.shards = Some(shards);
    }

    /// A window has all series, whatever queries may read.
    fn set_series_max(&mut self, _: u64) {}

    fn to_raw(&self) -> ReadRaw {
        self.read.clone()
    }
}

impl WindowEvaluator {
    /// Has the next windows of a resolution computed, if some are due and this node leads.
    /// Returns whether it did. On core 0.
    pub async fn compute_windows(&self, resolution: Span) -> Result<bool, WindowsError> {
        let Some(own) = self.status(resolution) else { return Ok(false) };
        if own.is_settled(self.node.now_ns()) {
            return Ok(false);
        }
        let poll = self.poll(resolution).await?;
        if poll.progress().until_ns >= own.due_ns || poll.leader() != *poll.me {
            return Ok(false);
        }
        match Leader::claim(self, resolution).await? {
            Some(mut leader) => leader.compute_next().await.map(|()| true),
            None => Ok(false),
        }
    }
}

/// This node while it leads the downsampling of one resolution.
pub(super) struct Leader<'a> {
    evaluator: &'a WindowEvaluator,
    catalog: Arc<Catalog>,
    poll: Poll,
    /// The end of the last window that is computed.
    pub computed_ns: i64,
    /// Nodes that are not read again.
    failed: BTreeSet<Arc<str>>,
    _turn: Turn<'a>,
}

/// Marks this node as busy for the others, until it is dropped.
struct Turn<'a> {
    statuses: &'a WindowStatuses,
    resolution: Span,
    _permit: Permit,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.statuses.change(self.resolution, |own| own.is_busy = false);
    }
}

impl<'a> Leader<'a> {
    /// `None` if it is another node's turn.
    pub(super) async fn claim(
        evaluator: &'a WindowEvaluator,
        resolution: Span,
    ) -> Result<Option<Self>, WindowsError> {
        let statuses = &evaluator.statuses;
        let turn = Turn { statuses, resolution, _permit: statuses.turn.acquire(1).await };
        // Before the poll: of two that claim at once, at least one sees the other.
        statuses.change(resolution, |own| own.is_busy = true);
        let poll = evaluator.poll(resolution).await?;
        let (catalog, computed_ns) = (evaluator.node.catalog(), poll.progress().until_ns);
        let failed = BTreeSet::new();
        let leader = Self { evaluator, catalog, poll, computed_ns, failed, _turn: turn };
        Ok(leader.poll.may_lead().then_some(leader))
    }

    /// Whether windows are due that were never computed.
    pub(super) fn is_behind(&self) -> bool {
        self.computed_ns < self.poll.own().due_ns
    }

    /// Computes the first windows that are due.
    pub(super) async fn compute_next(&mut self) -> Result<(), WindowsError> {
        if !self.is_behind() {
            return Ok(());
        }
        let (resolution, due_ns) = (self.poll.resolution, self.poll.own().due_ns);
        self.evaluator.check_former_side(resolution, (self.computed_ns, due_ns)).await?;
        let computed = self.compute_some(WindowJob {
            resolution,
            first_ns: self.computed_ns + resolution.0,
            last_ns: due_ns,
            reach_ns: due_ns,
            inputs_first_ns: i64::MIN,
            rollups_first_ns: i64::MIN,
            is_recompute: false,
            is_every: true,
            changed: Vec::new(),
        });
        let computed = computed.await;
        self.evaluator.statuses.note_job(resolution, computed.as_ref().ok().copied());
        self.computed_ns = computed?;
        Ok(())
    }

    /// Computes as many windows of a job as fit one pass. Returns the end of the last one.
    pub(super) async fn compute_some(
        &mut self,
        mut window_job: WindowJob,
    ) -> Result<i64, WindowsError> {
        let resolution = window_job.resolution;
        let (wanted_ns, now_ns) = (window_job.first_ns, self.evaluator.node.now_ns());
        window_job.keep_to(
            &self.catalog.downsampling,
            self.catalog.kept_windows(resolution, now_ns),
            now_ns,
        );
        let starts = &self.catalog.downsampling.window_starts;
        let is_cut = !window_job.is_recompute
            && wanted_ns < window_job.rollups_first_ns
            && starts.contains(&(wanted_ns - resolution.0));
        // The last window that this side of a switch computes. A standalone node also knows where
        // its samples end, which spares it the empty windows of a long downtime.
        let mut before_ns = starts.end;
        if self.evaluator.cluster.get().is_none() && !window_job.is_recompute {
            before_ns = self.evaluator.node.windows.stored_until_ns().saturating_add(1);
        }
        let own_last_ns = before_ns.saturating_add(resolution.0 - 1);
        let own_last_ns = own_last_ns.saturating_sub(own_last_ns.rem_euclid(resolution.0));
        let end_ns =
            window_job.first_ns.saturating_add(resolution.0 * (self.windows_at_once() - 1));
        let until_ns =
            window_job.reach_ns.min(if end_ns < own_last_ns { end_ns } else { i64::MAX });
        window_job.reach_ns = until_ns.min(own_last_ns);
        window_job.last_ns = window_job.last_ns.min(window_job.reach_ns);
        // Also where nothing is read: a node that is cut off, or whose clock is ahead, gets no
        // further.
        self.plan(&ShardSet::all(self.shard_count()?), until_ns)?;
        if window_job.first_ns <= window_job.reach_ns {
            let (computed, backoff) =
                (self.compute(Arc::new(window_job)).await, &self.evaluator.statuses.backoff);
            backoff.set(match computed {
                Ok(()) => backoff.get().saturating_sub(1),
                Err(WindowsError::NoMajority { .. }) => backoff.get(),
                Err(_) => BACKOFF_MAX.min(backoff.get() + BACKOFF_PER_FAILURE),
            });
            computed?;
        }
        if is_cut {
            tracing::warn!(%resolution, "windows are skipped: their samples have expired");
        }
        Ok(until_ns)
    }

    async fn compute(&mut self, window_job: Arc<WindowJob>) -> Result<(), WindowsError> {
        let stamp_ms = Timestamp(self.evaluator.node.now_ns()).to_ms();
        let what = Arc::clone(&self.catalog.downsampling);
        let mut shares: Vec<RollupShare> = Vec::new();
        let rules = self.poll.own().rules;
        let mut next = window_job.selector(&what).zip(Some(ShardSet::all(self.shard_count()?)));
        for look in [self.first_look(), Lookback::Far] {
            let Some((matchers, shards)) = next else { break };
            let range_ns = window_job.range_ns(&what, look);
            let read = self.read(matchers, range_ns);
            let request =
                SumWindows { window_job: Arc::clone(&window_job), look, read, rules, stamp_ms };
            // Primaries that have made both passes must not be asked again.
            let (mut far, mut far_shards) = (Cover::default(), ShardSet::new(shards.of()));
            for slice in self.slices(&shards, range_ns) {
                for (of_part, cores) in self.sum(&request, &slice).await? {
                    for summed in cores {
                        shares.extend(summed.shares);
                        let Some(selector) = summed.far else { continue };
                        far.add_selector(&selector);
                        of_part.iter().for_each(|shard| far_shards.insert(shard));
                    }
                }
            }
            next = far.selector().zip(Some(far_shards));
        }
        self.combine(shares, &window_job, stamp_ms).await
    }

    /// Nodes of the first release know only `Near`, and do not wait for their journals.
    fn first_look(&self) -> Lookback {
        let knows_both = |node: &Arc<str>| {
            let peer = self.evaluator.cluster.get().and_then(|cluster| cluster.links.peer(node));
            *node == self.poll.me || peer.is_some_and(|peer| peer.version >= BOTH_VERSION_MIN)
        };
        if self.poll.nodes.keys().all(knows_both) { Lookback::Both } else { Lookback::Near }
    }

    /// Has each core combine and store some of the rollups.
    async fn combine(
        &self,
        shares: Vec<RollupShare>,
        window_job: &Arc<WindowJob>,
        stamp_ms: i64,
    ) -> Result<(), WindowsError> {
        let port = &self.evaluator.port;
        let mut by_core: Vec<Vec<_>> = port.peers().map(|_| Vec::new()).collect();
        for share in shares {
            let hash = murmur3_32(0, share.rollup.last().labels.as_bytes());
            by_core[hash as usize % port.peers().len()].push(share);
        }
        let mut pending = Vec::new();
        for (core, shares) in port.peers().zip(by_core) {
            let (back, stored) = oneshot();
            let message = WindowsMessage::Combine(shares, Arc::clone(window_job), stamp_ms, back);
            port.send(core, message.into()).await?;
            pending.push(stored);
        }
        // All end before a failure counts, or they would run beside the next attempt.
        let mut result = Ok(());
        for stored in pending {
            result = result.and(stored.await?);
        }
        result
    }

    fn read(&self, matchers: Vec<Matcher>, range_ns: (i64, i64)) -> ReadRaw {
        let what = &self.catalog.downsampling;
        let source =
            |namespace| Source { namespace, resolution_ms: 0, holds_all: false, from_ms: i64::MIN };
        let sources = [what.source, what.inputs].into_iter().flatten().map(source).collect();
        ReadRaw { sources, matchers, reach: range_ns.into(), has_details: false, shards: None }
    }

    /// Has some shards summed up. If a node fails, that begins again without it.
    async fn sum(
        &mut self,
        request: &SumWindows,
        shards: &ShardSet,
    ) -> Result<Vec<Summed>, WindowsError> {
        let mut plan = self.plan(shards, request.window_job.reach_ns)?;
        let epoch = || self.evaluator.cluster.get().map(|cluster| cluster.epoch());
        loop {
            let planned_in = plan.0.as_ref().map(|layout| layout.topology.epoch());
            // Without another replica there is nothing better than to wait.
            let is_replicated = plan.0.as_ref().is_some_and(|all| all.topology.is_replicated());
            let nodes = plan.1.iter().flat_map(|part| part.second.iter().chain([&part.primary]));
            let nodes = nodes.filter(|_| is_replicated).cloned().collect();
            let hung = self.evaluator.find_hung(self.poll.resolution, nodes);
            let (node, why) = match race(self.read_parts(plan, request), hung).await {
                Either::Left(Ok(summed)) => return Ok(summed),
                Either::Left(Err(ReadError::Fetch(error))) => {
                    return Err(CoordinatorError::from(error).into());
                }
                Either::Left(Err(ReadError::Node { node, why })) => (node, why),
                Either::Right(node) => (node, "its disk or one of its cores hangs".to_owned()),
            };
            let error = WindowsError::NodeFailed { node: Arc::clone(&node), why };
            if planned_in == epoch() && !self.failed.insert(node) {
                return Err(error);
            }
            plan = self.plan(shards, request.window_job.reach_ns).map_err(|_| error)?;
        }
    }

    /// Unlike a query's, no part is hedged: another replica may not have closed the windows.
    async fn read_parts(
        &self,
        (layout, parts): Plan,
        request: &SumWindows,
    ) -> Result<Vec<Summed>, ReadError> {
        let deadline = time::now().plus(SUM_WITHIN);
        let reader = Reader { layout, ..self.evaluator.fetcher.reader(&FetchOptions::default()) };
        let start = |part: ReadPart| {
            let (reader, request, limits) = (reader.clone(), request.clone(), deadline.into());
            let shards = Arc::clone(&part.shards);
            let read = async move { reader.read_part(part, request, Vec::new(), &limits).await };
            (shards, spawn_join(read))
        };
        // All end before a failure counts, or they would run beside the next attempt.
        let (mut responses, mut all) = (Vec::new(), Vec::new());
        for (shards, pending) in parts.into_iter().map(start).collect::<Vec<_>>() {
            responses.push((shards, pending.await));
        }
        for (shards, of_node) in responses {
            let of_node = of_node?;
            let node = of_node.node.as_ref().unwrap_or(&self.poll.me);
            let cores: Result<_, _> = of_node.responses.into_iter().collect();
            let failed = |error| match reader.cluster {
                Some(_) => ReadError::node(node, CoordinatorError::from(error)),
                None => ReadError::Fetch(error),
            };
            all.push((shards, cores.map_err(failed)?));
        }
        Ok(all)
    }

    /// Plans the reads, always of a majority, whatever level queries have: a value stays for years.
    fn plan(&self, shards: &ShardSet, until_ns: i64) -> Result<Plan, WindowsError> {
        let Some(cluster) = self.evaluator.cluster.get() else {
            let (primary, shards) = (Arc::clone(&self.poll.me), Arc::new(shards.clone()));
            return Ok((None, vec![ReadPart { primary, second: Vec::new(), shards }]));
        };
        let layout = cluster.placed_layout()?;
        let is_fit = |node: &str| {
            let is_well = !self.failed.contains(node) && cluster.is_complete(node);
            is_well && self.poll.may_read(node, until_ns)
        };
        // A member of a pair that lacks samples pulls them later, and has their windows recomputed.
        let level =
            if layout.has_pairs() { ReadLevel::UnstrictMajority } else { ReadLevel::Majority };
        let plan = read_plan_for(&layout.topology, level, &self.poll.me, &is_fit, shards);
        let plan = plan.map_err(|not_met| WindowsError::NoMajority {
            shards: not_met.shards,
            unusable: not_met.unreachable.join(", "),
        })?;
        // The storage nodes have one leader, which cannot do the work of all.
        let parts = match cluster.is_aggregator() {
            true => self.poll.prefer_leaders(&layout.topology, &plan.parts, is_fit),
            false => plan.parts,
        };
        Ok((Some(layout), parts))
    }

    /// A standalone node reads all its series as one shard.
    fn shard_count(&self) -> Result<u32, WindowsError> {
        let layout = self.evaluator.cluster.get().map(|cluster| cluster.placed_layout());
        Ok(layout.transpose()?.map_or(1, |layout| layout.topology.shard_count()))
    }

    fn halvings(&self) -> u32 {
        self.evaluator.statuses.backoff.get().div_ceil(BACKOFF_PER_FAILURE)
    }

    fn windows_at_once(&self) -> i64 {
        let layout = self.evaluator.cluster.get().and_then(|cluster| cluster.layout());
        let cores = layout.map_or(self.evaluator.port.peers().len(), |layout| layout.slots.len());
        let parts = self.evaluator.node.windows.downsampler().rollup_count() * cores;
        let by_parts = (PARTS_AT_ONCE / parts.max(1)) as i64;
        let most = WINDOWS_AT_ONCE.min(by_parts).min(SPAN_AT_ONCE.0 / self.poll.resolution.0);
        (most >> self.halvings()).max(1)
    }

    /// `shards`, in the sets that are read one after the other. Other cores and nodes are taken to
    /// have as many series as this one.
    fn slices(&self, shards: &ShardSet, (from_ns, to_ns): (i64, i64)) -> Vec<ShardSet> {
        let (of, store) = (shards.of(), self.evaluator.node.store());
        let series =
            store.namespace(self.catalog.unaggregated().id).map_or(0, |n| n.series_count());
        let minutes = to_ns.abs_diff(from_ns) / 60_000_000_000;
        let series = u64::from(series) * self.evaluator.port.peers().len() as u64;
        let bytes = series * (LABEL_BYTES + minutes * MINUTE_BYTES);
        let count = ((1 + bytes / BYTES_AT_ONCE) << self.halvings()).min(of.into());
        let mut slices = vec![ShardSet::new(of); count as usize];
        for shard in shards.iter() {
            // Neighbors stay together, since they have different primaries.
            slices[(u64::from(shard) * count / u64::from(of)) as usize].insert(shard);
        }
        slices.retain(|slice| !slice.is_empty());
        slices
    }
}
