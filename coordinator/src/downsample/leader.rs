//! The downsampling leader's work: it has every shard summed up by one replica, which merges the
//! samples of a majority as for a query, and it puts the rollups together.
//!
//! All values of a job are stamped with the time at which the job began. So a node that hung, and
//! stores its values long after it read their samples, replaces nothing newer.

use super::WindowEvaluator;
use crate::CoordinatorError;
use crate::cluster::Cluster;
use crate::cluster::layout::Layout;
use crate::cluster::windows::poll::Poll;
use crate::fan_out::ToOwner;
use crate::message::Message;
use crate::message::windows::{WindowsError, WindowsMessage};
use crate::read::{Reader, Sharded};
use crate::rpc::ReadError;
use m3_cluster::topology::{ReadLevel, ReadPlan, read_plan_for};
use m3_dbnode::catalog::{Catalog, Source};
use m3_dbnode::downsample::{
    Cover, Lookback, Progress, RollupShare, WINDOWS_AT_ONCE, WindowJob, WindowShares,
};
use m3_dbnode::request::{CoreRequest, ReadRaw, SumWindows};
use m3_io::{Permit, spawn_join, time};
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
const BACKOFF_PER_FAILURE: u32 = 32;
const BACKOFF_MAX: u32 = 6 * BACKOFF_PER_FAILURE;

/// A plan, and the layout that it is for.
type Plan = (Rc<Layout>, ReadPlan);

impl ToOwner for SumWindows {
    fn into_message(request: CoreRequest<Self>) -> Message {
        WindowsMessage::Sum(request).into()
    }
}

impl Sharded for SumWindows {
    /// A second replica may have a sample that it took for on time and has not synced yet.
    const NEEDS_SAMPLES: bool = true;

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
        let Some(cluster) = self.cluster.get() else { return Ok(false) };
        let Some(own) = cluster.window_status(resolution) else { return Ok(false) };
        if own.is_settled(self.node.now_ns()) {
            return Ok(false);
        }
        let poll = cluster.poll(resolution).await?;
        if poll.progress().until_ns >= own.due_ns || !cluster.is_me(&poll.leader()) {
            return Ok(false);
        }
        match Leader::claim(self, cluster, resolution).await? {
            Some(mut leader) => leader.compute_next().await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Handles a message of another core.
    pub(crate) async fn handle_windows(&self, message: WindowsMessage) {
        let Some(cluster) = self.cluster.get() else { return };
        match message {
            WindowsMessage::Sum(sum) => {
                let (window_job, stamp_ms) =
                    (Arc::clone(&sum.request.window_job), sum.request.stamp_ms);
                let deliver =
                    async |values| self.store_on_replicas(values, &window_job, stamp_ms).await;
                Box::pin(self.node.windows.sum_windows(sum, deliver)).await;
            }
            WindowsMessage::Changed(back) => {
                back.send(self.node.windows.downsampler().taken_series(&self.node.store()))
            }
            WindowsMessage::Late(back) => back.send(self.node.windows.export_late()),
            WindowsMessage::Status(resolution, back) => {
                back.send(cluster.window_status(resolution))
            }
            WindowsMessage::Recompute(window_job, back) => {
                back.send(self.recompute_as_leader(cluster, window_job).await)
            }
        }
    }
}

/// This node while it leads the downsampling of one resolution.
pub(super) struct Leader<'a> {
    evaluator: &'a WindowEvaluator,
    cluster: &'a Rc<Cluster>,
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
    cluster: &'a Cluster,
    resolution: Span,
    _permit: Permit,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.cluster.windows().change(self.resolution, |own| own.is_busy = false);
    }
}

impl<'a> Leader<'a> {
    /// `None` if it is another node's turn.
    pub(super) async fn claim(
        evaluator: &'a WindowEvaluator,
        cluster: &'a Rc<Cluster>,
        resolution: Span,
    ) -> Result<Option<Self>, WindowsError> {
        let turn = Turn { cluster, resolution, _permit: cluster.windows().turn.acquire(1).await };
        // Before the poll: of two that claim at once, at least one sees the other.
        cluster.windows().change(resolution, |own| own.is_busy = true);
        let poll = cluster.poll(resolution).await?;
        let (catalog, computed_ns) = (evaluator.node.catalog(), poll.progress().until_ns);
        let failed = BTreeSet::new();
        let leader = Self { evaluator, cluster, catalog, poll, computed_ns, failed, _turn: turn };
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
        self.cluster.windows().change(resolution, |own| match computed {
            Ok(until_ns) => {
                (own.progress, own.failures) = (Progress { until_ns, is_made: true }, 0)
            }
            Err(_) => own.failures = own.failures.saturating_add(1),
        });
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
        let is_cut = !window_job.is_recompute && wanted_ns < window_job.rollups_first_ns;
        let end_ns =
            window_job.first_ns.saturating_add(resolution.0 * (self.windows_at_once() - 1));
        window_job.reach_ns = window_job.reach_ns.min(end_ns);
        window_job.last_ns = window_job.last_ns.min(window_job.reach_ns);
        let until_ns = window_job.reach_ns;
        // Also where nothing is read: a node that is cut off, or whose clock is ahead, gets no
        // further.
        self.plan(&ShardSet::all(self.shard_count()?), until_ns)?;
        if window_job.first_ns <= until_ns {
            let (computed, backoff) =
                (self.compute(Arc::new(window_job)).await, &self.cluster.windows().backoff);
            backoff.set(match computed {
                Ok(()) => backoff.get().saturating_sub(1),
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
        let mut selector = window_job.selector(&what);
        for look in [Lookback::Near, Lookback::Far] {
            let Some(matchers) = selector else { break };
            let range_ns = window_job.range_ns(&what, look);
            let (read, rules) = (self.read(matchers, range_ns), self.poll.own().rules);
            let request =
                SumWindows { window_job: Arc::clone(&window_job), look, read, rules, stamp_ms };
            let mut far = Cover::default();
            for shards in self.slices(range_ns)? {
                for summed in self.sum(&request, &shards).await? {
                    shares.extend(summed.shares);
                    summed.far.iter().for_each(|selector| far.add_selector(selector));
                }
            }
            selector = far.selector();
        }
        self.evaluator.store_rollups(&what, shares, &window_job, stamp_ms).await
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
    ) -> Result<Vec<WindowShares>, WindowsError> {
        let mut plan = self.plan(shards, request.window_job.reach_ns)?;
        loop {
            let epoch = plan.0.topology.epoch();
            let (node, why) = match self.read_parts(plan, request).await {
                Ok(summed) => return Ok(summed),
                Err(ReadError::Fetch(error)) => return Err(CoordinatorError::from(error).into()),
                Err(ReadError::Node { node, why }) => (node, why),
            };
            let error = WindowsError::NodeFailed { node: Arc::clone(&node), why };
            if epoch == self.cluster.epoch() && !self.failed.insert(node) {
                return Err(error);
            }
            plan = self.plan(shards, request.window_job.reach_ns).map_err(|_| error)?;
        }
    }

    /// Unlike a query's, no part is hedged: another replica may not have closed the windows.
    async fn read_parts(
        &self,
        (layout, plan): Plan,
        request: &SumWindows,
    ) -> Result<Vec<WindowShares>, ReadError> {
        let deadline = time::now().plus(SUM_WITHIN);
        let start = |part| {
            let reader = Reader::of(self.cluster, Some(Rc::clone(&layout)));
            let (request, limits) = (request.clone(), deadline.into());
            spawn_join(async move { reader.read_part(part, request, Vec::new(), &limits).await })
        };
        // All end before a failure counts, or they would run beside the next attempt.
        let (mut responses, mut all) = (Vec::new(), Vec::new());
        for pending in plan.parts.into_iter().map(start).collect::<Vec<_>>() {
            responses.push(pending.await);
        }
        for of_node in responses {
            let of_node = of_node?;
            let node = of_node.node.as_ref().unwrap_or(&self.poll.me);
            for of_core in of_node.responses {
                let failed = |error| ReadError::node(node, CoordinatorError::from(error));
                all.push(of_core.map_err(failed)?);
            }
        }
        Ok(all)
    }

    /// Plans the reads, always of a majority, whatever level queries have: a value stays for years.
    fn plan(&self, shards: &ShardSet, until_ns: i64) -> Result<Plan, WindowsError> {
        let layout = self.cluster.placed_layout()?;
        let is_fit = |node: &str| {
            let is_well = !self.failed.contains(node) && self.cluster.is_complete(node);
            is_well && self.poll.may_read(node, until_ns)
        };
        let plan =
            read_plan_for(&layout.topology, ReadLevel::Majority, &self.poll.me, &is_fit, shards);
        plan.map(|plan| (layout, plan)).map_err(|not_met| WindowsError::NoMajority {
            shards: not_met.shards,
            unusable: not_met.unreachable.join(", "),
        })
    }

    fn shard_count(&self) -> Result<u32, WindowsError> {
        Ok(self.cluster.placed_layout()?.topology.shard_count())
    }

    fn halvings(&self) -> u32 {
        self.cluster.windows().backoff.get().div_ceil(BACKOFF_PER_FAILURE)
    }

    fn windows_at_once(&self) -> i64 {
        let cores = self.cluster.layout().map_or(1, |layout| layout.slots.len());
        let parts = self.cluster.node.windows.downsampler().rollup_count() * cores;
        let by_parts = (PARTS_AT_ONCE / parts.max(1)) as i64;
        let most = WINDOWS_AT_ONCE.min(by_parts).min(SPAN_AT_ONCE.0 / self.poll.resolution.0);
        (most >> self.halvings()).max(1)
    }

    /// All shards, in the sets that are read one after the other. Other cores and nodes are taken
    /// to have as many series as this one.
    fn slices(&self, (from_ns, to_ns): (i64, i64)) -> Result<Vec<ShardSet>, WindowsError> {
        let (of, store) = (self.shard_count()?, self.cluster.node.store());
        let series =
            store.namespace(self.catalog.unaggregated().id).map_or(0, |n| n.series_count());
        let minutes = to_ns.abs_diff(from_ns) / 60_000_000_000;
        let series = u64::from(series) * u64::from(self.cluster.me.cores);
        let bytes = series * (LABEL_BYTES + minutes * MINUTE_BYTES);
        let count = ((1 + bytes / BYTES_AT_ONCE) << self.halvings()).min(of.into());
        let mut slices = vec![ShardSet::new(of); count as usize];
        for shard in 0..of {
            // Neighbors stay together, since they have different primaries.
            slices[(u64::from(shard) * count / u64::from(of)) as usize].insert(shard);
        }
        Ok(slices)
    }
}
