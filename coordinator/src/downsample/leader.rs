//! The work of the node that leads downsampling. In its [`LeaderTurn`], it has one replica of each
//! shard compute the windows of that shard's series. Its own cores then combine the partial
//! rollups.
//!
//! All values of a job are stamped with the time at which the job began. So a node that hung, and
//! stores its values long after it read their samples, does not overwrite newer values.

use super::WindowEvaluator;
use crate::fan_out::ToOwner;
use crate::jobs::LeaderTurn;
use crate::message::Message;
use crate::message::windows::{WindowsError, WindowsMessage};
use crate::read::Sharded;
use m3_dbnode::catalog::{Catalog, Source};
use m3_dbnode::downsample::{
    Cover, Lookback, RollupShare, WINDOWS_AT_ONCE, WindowJob, with_last_deltas,
};
use m3_dbnode::replica::Period;
use m3_dbnode::request::{CoreRequest, ReadRaw, SumWindows};
use m3_io::{boxed, oneshot};
use m3_metric::murmur3::murmur3_32;
use m3_metric::{Matcher, ShardSet, Span, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for computing the windows of one batch of shards.
const SUM_WITHIN: Duration = Duration::from_secs(300);
/// The time span of the windows of one job, unless a single window is longer.
const SPAN_AT_ONCE: Span = Span::from_s(3600);
/// The most partial rollup values in one job (rollups times cores times windows), unless a single
/// window has more.
const PARTS_AT_ONCE: usize = 1 << 17;
/// A failed job adds this much to the backoff counter, and a successful job subtracts 1. So a
/// failure halves the size of later jobs, and this many successes double it again.
const BACKOFF_PER_FAILURE: u32 = 8;
const BACKOFF_MAX: u32 = 6 * BACKOFF_PER_FAILURE;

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

    fn is_for_windows(&self) -> bool {
        true
    }

    fn set_shards(&mut self, shards: Arc<ShardSet>) {
        self.read.shards = Some(shards);
    }

    /// Does nothing: downsampling must read all series, whatever limit queries have.
    fn set_series_max(&mut self, _: u64) {}

    fn to_raw(&self) -> ReadRaw {
        self.read.clone()
    }
}

impl WindowEvaluator {
    /// Has the next downsampling windows of a resolution computed, if some are due and this node is
    /// the leader for downsampling. Returns whether it did. On core 0.
    #[boxed]
    pub async fn compute_windows(&self, resolution: Span) -> Result<bool, WindowsError> {
        let poll = self.schedule(resolution).poll_if_due().await?;
        if poll.is_none_or(|poll| poll.leader() != *poll.me) {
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
    turn: LeaderTurn<'a>,
    /// The end of the last window that is computed.
    pub computed_ns: i64,
}

impl<'a> Leader<'a> {
    /// Starts downsampling for `resolution` as the cluster's leader; `None` if another node is the
    /// leader.
    pub(super) async fn claim(
        evaluator: &'a WindowEvaluator,
        resolution: Span,
    ) -> Result<Option<Self>, WindowsError> {
        let turn = LeaderTurn::claim(evaluator.schedule(resolution)).await?;
        Ok(turn.map(|turn| {
            let catalog = evaluator.node.catalog();
            let computed_ns = turn.poll.progress().until_ns;
            Self { evaluator, catalog, turn, computed_ns }
        }))
    }

    /// Whether downsampling windows are due that were never computed.
    pub(super) fn is_behind(&self) -> bool {
        self.computed_ns < self.turn.poll.own().due_ns
    }

    /// Computes the oldest downsampling windows that are due.
    pub(super) async fn compute_next(&mut self) -> Result<(), WindowsError> {
        if !self.is_behind() {
            return Ok(());
        }

        let resolution = self.turn.poll.resolution;
        let due_ns = self.turn.poll.own().due_ns;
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

    /// Computes the first downsampling windows of a job, as many as are computed at once. Returns
    /// the end time of the last one.
    pub(super) async fn compute_some(
        &mut self,
        mut window_job: WindowJob,
    ) -> Result<i64, WindowsError> {
        let resolution = window_job.resolution;
        let wanted_ns = window_job.first_ns;
        let now_ns = self.evaluator.node.now_ns();
        window_job.keep_to(&self.catalog.downsampling, now_ns);

        let starts = &self.catalog.downsampling.window_starts;
        let is_cut = !window_job.is_recompute
            && wanted_ns < window_job.rollups_first_ns
            && starts.contains(&(wanted_ns - resolution.0));
        let is_orphaned = window_job.is_recompute
            && wanted_ns.saturating_sub(resolution.0) < self.catalog.downsampling.computed_from_ns;

        // Find the last window that this side (storage nodes or aggregator tier) must compute
        // before the other takes over. A standalone node also stops at its newest sample, which
        // spares it the empty windows of a long downtime.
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

        // Check this even if nothing is read below. A node that is cut off, or whose clock is
        // ahead, must not advance the progress.
        self.turn.check_majority(until_ns)?;

        if window_job.first_ns <= window_job.reach_ns {
            let computed = self.compute(Arc::new(window_job)).await;
            let backoff = &self.evaluator.statuses.backoff;
            backoff.set(match computed {
                Ok(()) => backoff.get().saturating_sub(1),
                Err(WindowsError::NoMajority { .. }) => backoff.get(),
                Err(_) => BACKOFF_MAX.min(backoff.get() + BACKOFF_PER_FAILURE),
            });
            computed?;
        }

        if is_orphaned {
            tracing::warn!(
                %resolution,
                "changed windows keep their values: they are from before the deletion of the \
                 aggregator tier"
            );
        } else if is_cut {
            tracing::warn!(%resolution, "windows are skipped: their samples have expired");
        }
        Ok(until_ns)
    }

    async fn compute(&mut self, window_job: Arc<WindowJob>) -> Result<(), WindowsError> {
        let stamp_ms = Timestamp(self.evaluator.node.now_ns()).to_ms();
        if window_job.takes_over_inputs(&self.catalog.downsampling) {
            if self.catalog.tier.is_some() {
                // Downsampling is moving from the dedicated aggregators (`tier`) to the storage
                // nodes. Rates need the previous sample of each series, and only the aggregators
                // have it if a rule drops the series' raw samples. This extra pass makes the
                // storage nodes fetch and store those samples, for use after the aggregators are
                // gone.
                self.sum(&window_job, &[Lookback::Far], stamp_ms).await?;
            } else if self.catalog.downsampling.inputs_lost_ns.is_some() {
                tracing::warn!(
                    resolution = %window_job.resolution,
                    "the last samples of dropped series are lost with the aggregator tier: their \
                     next value has no increase, and running sums lack it"
                );
            }
        }

        let shares = self.sum(&window_job, &[Lookback::Both, Lookback::Far], stamp_ms).await?;
        let combined = self.combine(shares, &window_job, stamp_ms).await;
        if window_job.is_recompute && !matches!(combined, Err(WindowsError::Superseded)) {
            self.evaluator.statuses.note_recomputation(combined.is_ok());
        }
        combined
    }

    /// Has the replicas compute the downsampling windows of all shards. `looks` says how far before
    /// the windows they read: first by its first entry, and then by the next for the series that
    /// need older samples. Returns the replicas' partial results of rollup rules, which
    /// [`Self::combine`] merges.
    async fn sum(
        &mut self,
        window_job: &Arc<WindowJob>,
        looks: &[Lookback],
        stamp_ms: i64,
    ) -> Result<Vec<RollupShare>, WindowsError> {
        let what = Arc::clone(&self.catalog.downsampling);
        let mut shares: Vec<RollupShare> = Vec::new();
        let rules = self.turn.poll.own().rules;
        let mut next = window_job.selector(&what).zip(Some(self.turn.all_shards()?));

        for look in looks.iter().copied() {
            let Some((matchers, shards)) = next else { break };
            let range_ns = with_last_deltas(window_job.range_ns(&what, look));
            let read = self.read(matchers, range_ns);
            let request =
                SumWindows { window_job: Arc::clone(window_job), look, read, rules, stamp_ms };

            // Collect the series that need older samples, and only the shards that reported some. A
            // replica that has already read further back by itself must not be asked again.
            let mut far = Cover::default();
            let mut far_shards = ShardSet::new(shards.of());
            for slice in self.turn.slices(&shards, range_ns, self.halvings()) {
                let limits = (window_job.reach_ns, SUM_WITHIN);
                for (of_part, cores) in self.turn.read(&request, &slice, limits).await? {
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

        Ok(shares)
    }

    /// Distributes the partial results of rollup rules (`shares`) among this node's cores by output
    /// series. Each core merges and stores those that it gets.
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

        // Wait for all cores even after a failure, or some would still run during the next attempt.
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

    fn halvings(&self) -> u32 {
        self.evaluator.statuses.backoff.get().div_ceil(BACKOFF_PER_FAILURE)
    }

    fn windows_at_once(&self) -> i64 {
        let layout = self.evaluator.cluster.get().and_then(|cluster| cluster.layout());
        let cores = layout.map_or(self.evaluator.port.peers().len(), |layout| layout.slots.len());
        let parts = self.evaluator.node.windows.downsampler().rollup_count() * cores;
        let by_parts = (PARTS_AT_ONCE / parts.max(1)) as i64;
        let most = WINDOWS_AT_ONCE.min(by_parts).min(SPAN_AT_ONCE.0 / self.turn.poll.resolution.0);
        (most >> self.halvings()).max(1)
    }
}
