//! Runs a core's part of a downsampling job.
//!
//! Windows are computed from the summaries in memory where possible, and otherwise from stored
//! samples. Stored samples are merged with those of other replicas if the replicas differ. After
//! downsampling has moved between the storage nodes and an aggregator tier (the two *sides*), they
//! are also merged with the samples of the other side.

use super::budget::ReadBudget;
use super::peer_series::Scope;
use super::windows::WindowManager;
use crate::downsample::{
    Lookback, RollupShare, WindowBuilder, WindowShares, WindowValues, with_last_deltas,
};
use crate::error::FetchError;
use crate::replica_merge::SecondReplica;
use crate::request::{CoreRequest, ReadRaw, Request, SumWindows};
use crate::retention::Cutoffs;
use m3_metric::Matcher;
use std::fmt::Display;

const VALUES_AT_ONCE: usize = 8192;
const LABEL_BYTES_AT_ONCE: usize = 1 << 20;
/// During a job, the labels of a series are in memory three times: in the open file, and in the
/// series table and the index of the aggregated namespace.
const LABEL_COPIES: u64 = 3;

/// Whether enough downsampled `values` have been collected to store them in one write.
fn is_full(values: &WindowValues) -> bool {
    let label_bytes: usize = values.stored.values().map(|batch| batch.buffer.len()).sum();
    values.count >= VALUES_AT_ONCE || label_bytes >= LABEL_BYTES_AT_ONCE
}

fn other_rules() -> FetchError {
    FetchError::Limit("the node has other rules or namespaces".to_owned())
}

fn not_stored(error: impl Display) -> FetchError {
    FetchError::Limit(error.to_string())
}

impl WindowManager {
    /// Runs a downsampling job on this core. Passes the downsampled values of single series to
    /// `deliver`, and replies with this core's contributions to rollups. `read_other_side` fetches
    /// samples that only the dedicated aggregators have, or, if this node is an aggregator, that
    /// only the storage nodes have.
    pub async fn sum_windows<E: Display>(
        &self,
        pending: CoreRequest<SumWindows>,
        read_other_side: impl AsyncFn(ReadRaw) -> Result<Option<SecondReplica>, E>,
        mut deliver: impl AsyncFnMut(WindowValues) -> Result<(), E>,
    ) {
        let namespaces = pending.request.read.sources.iter().map(|source| source.namespace);
        loop {
            let excluded = self.scanner.files.excluded();
            let Some(summed) =
                self.sum_once(&pending, &read_other_side, &mut deliver).await.transpose()
            else {
                continue;
            };
            if !self.scanner.should_retry(namespaces.clone(), excluded, &summed).await {
                return pending.reply.send(summed);
            }
        }
    }

    /// One try at [`Self::sum_windows`]. `None` if the per-window aggregates in memory became
    /// unusable meanwhile, so that the job must be repeated.
    async fn sum_once<E: Display>(
        &self,
        pending: &CoreRequest<SumWindows>,
        read_other_side: &impl AsyncFn(ReadRaw) -> Result<Option<SecondReplica>, E>,
        deliver: &mut impl AsyncFnMut(WindowValues) -> Result<(), E>,
    ) -> Result<Option<WindowShares>, FetchError> {
        let SumWindows { window_job, look, read, rules, .. } = &pending.request;
        let catalog = self.state.catalog();
        let config = &catalog.downsampling;
        let builder = self.downsampler.borrow_mut().begin_job(window_job);
        let mut builder = builder.filter(|_| config.digest == *rules).ok_or_else(other_rules)?;
        builder.freed_until_ns = catalog.freed_ns(catalog.unaggregated(), &[]);

        let shards = read.shards.as_ref();
        let second = pending.second.as_deref();
        let is_alone = *look == Lookback::Both && !second.is_some_and(SecondReplica::has_samples);
        let mut past = None;
        if is_alone && !second.is_some_and(|second| self.lacks_deletions_of(second)) {
            past = self.downsampler.borrow_mut().use_cache(&mut builder, shards);
        }
        let mut selector = Some(read.matchers.clone());
        if past.is_some() {
            if !self.add_cached(pending, &mut builder, deliver).await? {
                return Ok(None);
            }
            // The series without usable aggregates in memory are read from storage. They match both
            // the builder's selector and the request's, so the two are combined.
            selector = builder.next_pass().map(|own| [own, read.matchers.clone()].concat());
        }
        let passes = match look {
            Lookback::Far => &[Lookback::Far][..],
            _ if is_alone => &[Lookback::Near, Lookback::Far],
            _ => &[Lookback::Near],
        };
        for pass in passes {
            let Some(matchers) = selector else { break };
            builder.look = *pass;
            let range_ns = window_job.range_ns(config, *pass);
            // After downsampling has moved between the aggregators and the storage nodes, earlier
            // samples may be only on the nodes that did it before. The request includes their
            // samples for the short lookback only, so fetch those for the long one here.
            let mut other_side = None;
            if is_alone && *pass == Lookback::Far {
                let matchers = matchers.clone();
                let reach = with_last_deltas(range_ns).into();
                let far = ReadRaw { matchers, reach, ..read.clone() };
                other_side = read_other_side(far).await.map_err(not_stored)?;
            }
            let merged = other_side.as_ref().or(second);
            self.add_stored(pending, (&matchers, range_ns, merged), &mut builder, deliver).await?;
            selector = builder.next_pass();
        }
        if let Some(matchers) = builder.begin_history() {
            let history = (&matchers[..], window_job.history_ns(config), second);
            self.add_stored(pending, history, &mut builder, deliver).await?;
            let mut values = WindowValues::default();
            self.downsampler.borrow_mut().end_history(&mut builder, &mut values);
            deliver(values).await.map_err(not_stored)?;
        }

        let mut downsampler = self.downsampler.borrow_mut();
        if past.is_some() && downsampler.has_evicted_since(&builder) {
            return Ok(None);
        }
        let shares = downsampler.shares(&mut builder).ok_or_else(other_rules)?;
        let shares = RollupShare::join(past.unwrap_or_default(), shares);
        if is_alone {
            downsampler.keep_shares(&builder, shards, &shares);
        }
        Ok(Some(WindowShares { shares, far: selector }))
    }

    /// Whether another replica knows a deletion that this one has not applied yet.
    fn lacks_deletions_of(&self, second: &SecondReplica) -> bool {
        let store = self.state.store.borrow();
        self.inputs_of_windows().into_iter().any(|namespace| {
            let own = store.namespace(namespace).map(|store| store.volumes().tombstones().each());
            second.deletions(namespace).any(|one| !own.is_some_and(|own| one.is_among(own)))
        })
    }

    pub(super) async fn budget_for<'a>(
        &'a self,
        pending: &CoreRequest<impl Request>,
        is_canceled: &'a dyn Fn() -> bool,
    ) -> Result<ReadBudget<'a>, FetchError> {
        let mut budget = self.scanner.read_budget(pending.deadline()).await;
        budget.cancel_if(is_canceled)?;
        // Ignore the memory limit, or a node at its limit would never catch up with its windows.
        budget.ignore_memory_limit();
        Ok(budget)
    }

    /// Adds the series whose per-window aggregates are in memory to `builder`. Returns false if
    /// these aggregates became unusable meanwhile.
    async fn add_cached<E: Display>(
        &self,
        pending: &CoreRequest<SumWindows>,
        builder: &mut WindowBuilder<'_>,
        deliver: &mut impl AsyncFnMut(WindowValues) -> Result<(), E>,
    ) -> Result<bool, FetchError> {
        let is_canceled = || pending.reply.is_abandoned();
        let mut budget = self.budget_for(pending, &is_canceled).await?;
        let shards = pending.request.read.shards.as_deref();
        let mut values = WindowValues::default();

        loop {
            let added = self.with_downsampler(|downsampler| {
                downsampler.add_cached(builder, (&self.state.store.borrow(), shards), &mut values)
            });
            let Ok(has_more) = added else { return Ok(false) };
            if !has_more || is_full(&values) {
                budget.wait(self.scanner.flusher.make_room()).await?;
                budget.wait(deliver(std::mem::take(&mut values))).await?.map_err(not_stored)?;
            }
            if !has_more {
                return Ok(true);
            }

            budget.look().await?;
        }
    }

    /// Reads the series of `matchers` that the job needs from storage, merges in the samples of the
    /// `second` replica, and adds them to `builder`.
    async fn add_stored<E: Display>(
        &self,
        pending: &CoreRequest<SumWindows>,
        (matchers, range_ns, second): (&[Matcher], (i64, i64), Option<&SecondReplica>),
        builder: &mut WindowBuilder<'_>,
        deliver: &mut impl AsyncFnMut(WindowValues) -> Result<(), E>,
    ) -> Result<(), FetchError> {
        let read = &pending.request.read;
        let raw = self.state.catalog().unaggregated().id;
        for part in self.scanner.parts(raw, range_ns, read.shards.clone(), LABEL_COPIES).await {
            let scope = Scope { shards: part.as_deref(), second };
            self.add_part(pending, (matchers, range_ns, scope), builder, deliver).await?;
        }

        if builder.look != Lookback::Near {
            return Ok(());
        }
        let map = self.state.shared.shards;
        let serves = |labels: &[u8]| {
            let hash = map.hash_of(labels);
            map.core_of(map.shard_of_hash(hash)) == self.state.core
                && read.shards.as_ref().is_none_or(|shards| shards.contains_hash(hash))
        };
        let mut values = WindowValues::default();
        self.downsampler.borrow_mut().add_emptied(builder, serves, &mut values);
        deliver(values).await.map_err(not_stored)
    }

    async fn add_part<E: Display>(
        &self,
        pending: &CoreRequest<SumWindows>,
        (matchers, range_ns, scope): (&[Matcher], (i64, i64), Scope<'_>),
        builder: &mut WindowBuilder<'_>,
        deliver: &mut impl AsyncFnMut(WindowValues) -> Result<(), E>,
    ) -> Result<(), FetchError> {
        let read = &pending.request.read;
        let raw = self.state.catalog().unaggregated().id;
        let room = self.scanner.make_room_to_read(raw, range_ns).await;
        let is_canceled = || pending.reply.is_abandoned();
        let budget = self.budget_for(pending, &is_canceled).await?;
        let selectors = [matchers];
        let reach = with_last_deltas(range_ns).into();
        let mut series =
            self.scanner.series(&read.sources, &selectors, reach, scope, budget).await?;
        drop(room);

        let mut samples = Vec::new();
        let job = &pending.request.window_job;
        let cutoffs = self.state.cutoffs(raw, range_ns.0);
        builder.cutoffs = cutoffs.filter(|_| job.is_recompute);
        let cutoffs = builder.cutoffs.clone().map(Cutoffs::without_windows);
        let mut values = WindowValues::default();

        for at in 0..series.len() {
            let is_needed = {
                let store = self.state.store.borrow();
                let labels = series.next_labels(&store, at);
                labels.is_some_and(|labels| self.downsampler.borrow().is_needed(builder, &labels))
            };

            if !is_needed {
                series.skip(at).await?;
                continue;
            }
            if !series.read(at).await? {
                break;
            }

            samples.clear();
            series.copy_samples(&mut samples);
            samples.retain(|(ts_ns, _)| (range_ns.0..=range_ns.1).contains(ts_ns));
            if let Some(cutoffs) = &cutoffs
                && let Some(labels) = series.labels(&self.state.store.borrow())
            {
                // Skip windows that begin before the retention cutoff. Some of their samples may
                // have been freed, so the stored value is better than a recomputed one.
                let cutoff_ns = cutoffs.of(&labels);
                samples.retain(|(ts_ns, _)| job.before(*ts_ns, 0) >= cutoff_ns);
            }
            if let Some(labels) =
                series.labels(&self.state.store.borrow()).filter(|_| !samples.is_empty())
            {
                self.downsampler.borrow_mut().add_stored(builder, &labels, &samples, &mut values);
            }

            if is_full(&values) {
                series.wait(deliver(std::mem::take(&mut values))).await?.map_err(not_stored)?;
            }
        }

        drop(series);
        deliver(values).await.map_err(not_stored)
    }
}
