//! The window summaries in memory are a cache for downsampling jobs. This file decides when a job
//! can use them, and when they are dropped.
//!
//! Invariant: a job gets the same result from the summaries as from this core's stored samples. So
//! any change of storage that bypasses the summaries marks the affected windows as *in doubt*, and
//! jobs read such windows from storage.

use super::aggregated::{Destination, WatchedOutput};
use super::builder::Current;
use super::job::remembered_ns;
use super::{Downsampler, RollupShare, WindowBuilder, WindowValues};
use m3_aggregator::windows::CHUNK_SLOTS;
use m3_aggregator::{InDoubt, Slot, Windows};
use m3_metric::labels::iter_canonical;
use m3_metric::{ShardSet, Span};
use m3_shard::CoreStore;
use std::collections::HashSet;
use std::sync::Arc;

/// How long a closed window stays in memory: long enough for another leader to take over.
const CLOSED_KEPT: Span = Span::from_s(10);
/// Series that are processed between two yields.
const SLOTS_AT_ONCE: u32 = 1024;
/// If more series than this lack usable summaries, the job searches all its series instead of
/// building a selector for these.
const SELECTED_MAX: usize = 4096;
/// An idle series is tracked this much longer than rates remember its last value, and for at least
/// ten windows.
const IDLE_MARGIN: Span = Span::from_s(600);
/// How many sweeps for idle series run within the time after which a series counts as idle.
const SWEEPS_OF_IDLE: u64 = 4;
/// If the time to close windows goes back by more than this plus one window, the clock was ahead
/// before, and closed windows are opened again.
const CLOCK_STEP: Span = Span::from_s(60);

/// A job's shares of the rollups that compute rates. The next job for the same shards needs them as
/// previous values.
pub(super) struct PastShares {
    level: u8,
    shards: Option<Arc<ShardSet>>,
    /// The job's last window, and [`Downsampler::changes`] when it began.
    last_ns: i64,
    changes: u64,
    shares: Vec<RollupShare>,
}

impl Downsampler {
    /// The version of the downsampling rules, if some series have yet to be matched against it;
    /// otherwise `None`.
    #[must_use]
    pub fn pending_review(&self) -> Option<u32> {
        (!self.is_reviewed).then_some(self.version)
    }

    /// Records that all further samples are handled by the rules of `version`. `newest_ns` is the
    /// latest timestamp that was stored before. Windows up to that time are read from storage,
    /// since their aggregates in memory may be incomplete.
    pub fn end_review(&mut self, version: u32, newest_ns: Option<i64>) {
        let incomplete_ns = Some(self.config.complete_from_ns).filter(|ns| *ns > i64::MIN);
        newest_ns.max(incomplete_ns).into_iter().for_each(|newest_ns| self.doubt_until(newest_ns));
        self.is_reviewed |= version == self.version;
    }

    /// Records that storage has samples up to `newest_ns` that the per-window aggregates in memory
    /// lack. Downsampling jobs then read the windows up to that time from storage.
    pub fn doubt_until(&mut self, newest_ns: i64) {
        self.changes += 1;
        self.levels.iter_mut().for_each(|windows| windows.doubt_until(newest_ns));
    }

    /// Closes the windows of `resolution` that end by `until_ns`. Samples that arrive for them
    /// afterwards are late. `newest_ns` is an upper bound on the timestamps in storage.
    pub fn close(&mut self, resolution: Span, until_ns: i64, newest_ns: i64) {
        let Some(level) = self.level_of(resolution) else { return };
        let windows = &mut self.levels[level];
        let closed_ns = windows.closed_ns();
        if until_ns < closed_ns.saturating_sub(CLOCK_STEP.0 + resolution.0) {
            windows.reopen(until_ns, newest_ns.min(closed_ns - 1));
            self.changes += 1;
        }
        windows.close(until_ns);
    }

    /// Frees some of the in-memory aggregates of windows that were closed a while ago. Returns
    /// whether more may be left.
    pub fn retire(&mut self, resolution: Span) -> bool {
        let Some(level) = self.level_of(resolution) else { return false };
        let windows = &mut self.levels[level];
        let aggregated = &mut self.aggregated;
        let until_ns = windows.closed_ns().saturating_sub(CLOSED_KEPT.0);
        self.past_shares.retain(|past| {
            usize::from(past.level) != level || past.last_ns + resolution.0 > until_ns
        });
        windows.retire(until_ns, SLOTS_AT_ONCE as usize / CHUNK_SLOTS, |Slot(slot), end_ns| {
            if let Some(Some(series)) = aggregated.get_mut(slot as usize) {
                series.seen_ns = series.seen_ns.max(end_ns);
            }
        })
    }

    fn has_summaries(&self, builder: &WindowBuilder<'_>) -> bool {
        let job = builder.job;
        self.is_reviewed
            && builder.version == self.version
            && self.levels[usize::from(builder.level)].has_closed(job.first_ns, job.reach_ns)
    }

    /// Makes a downsampling job use the per-window aggregates in memory instead of stored samples;
    /// `None` if it cannot. Otherwise returns this core's partial rollup aggregates of earlier
    /// windows, kept from the previous job for rates. The caller adds them to the job's result.
    pub fn use_cache(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        shards: Option<&Arc<ShardSet>>,
    ) -> Option<Vec<RollupShare>> {
        let job = builder.job;
        if job.is_recompute || !job.is_every || !self.has_summaries(builder) {
            return None;
        }

        let mut shares = Vec::new();
        if self.config.rules.has_rates_of_rollups() {
            let last_ns = job.rollups_first_ns - job.resolution.0;
            let wanted = (builder.level, shards, last_ns, self.changes);
            let is_wanted = |past: &PastShares| {
                (past.level, past.shards.as_ref(), past.last_ns, past.changes) == wanted
            };
            let at = self.past_shares.iter().position(is_wanted)?;
            shares = self.past_shares.swap_remove(at).shares;

            let first_ns = job.shares_first_ns(job.rollups_first_ns, true);
            shares.retain_mut(|share| {
                share.windows.retain(|(end_ns, _)| *end_ns >= first_ns);
                !share.windows.is_empty()
            });
        }

        builder.doubtful = Some(HashSet::new());
        Some(shares)
    }

    /// Remembers `shares`, a job's partial aggregates on this core, for the rollups that compute
    /// rates, for the next job of the same `shards`.
    pub fn keep_shares(
        &mut self,
        builder: &WindowBuilder<'_>,
        shards: Option<&Arc<ShardSet>>,
        shares: &[RollupShare],
    ) {
        let job = builder.job;
        let level = builder.level;
        let changes = builder.changes;
        if !job.is_recompute && job.is_every && self.config.rules.has_rates_of_rollups() {
            let shares = shares.iter().filter(|share| share.rollup.has_rates()).cloned().collect();
            self.past_shares.retain(|past| past.level != level || past.shards.as_ref() != shards);
            let shards = shards.cloned();
            let last_ns = job.reach_ns;
            self.past_shares.push(PastShares { level, shards, last_ns, changes, shares });
        }
    }

    /// Adds the next batch of series in `shards` to a downsampling job, from their per-window
    /// aggregates in memory. Series without usable aggregates are left for the next pass, which
    /// reads storage. Returns whether more series are left. Fails if the aggregates as a whole have
    /// become unusable.
    pub fn add_cached(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        (store, shards): (&CoreStore, Option<&ShardSet>),
        out: &mut WindowValues,
    ) -> Result<bool, InDoubt> {
        self.has_summaries(builder).then_some(()).ok_or(InDoubt)?;
        let job = builder.job;
        let level = builder.level;
        let windows = &self.levels[usize::from(level)];
        let shards = shards.filter(|shards| !shards.is_all());
        let since_ns = job.first_ns - remembered_ns(job.resolution.0);
        let slots = self.aggregated.len() as u32;
        let mut count = 0;
        let some = builder.next_slot..slots.min(builder.next_slot + SLOTS_AT_ONCE);
        builder.next_slot = some.end;

        for slot in some {
            let Some(series) = &self.aggregated[slot as usize] else { continue };
            if shards.is_some_and(|shards| !shards.contains_hash(series.hash)) {
                continue;
            }

            builder.windows.clear();
            let range_ns = (job.first_ns, job.reach_ns);
            let mut found = windows.between(Slot(slot), range_ns, &mut builder.windows);
            if found.is_ok() && builder.windows.is_empty() {
                continue;
            }

            let outputs = || series.outputs.iter().filter(|output| output.level == level);
            found = found.and_then(|()| match outputs().map(WatchedOutput::rates).max() {
                None | Some(0) => Ok(()),
                Some(1) => match windows.before(Slot(slot), job.first_ns, since_ns)? {
                    // Only storage can tell a new counter from one that was idle.
                    None if outputs().any(WatchedOutput::has_increase) => Err(InDoubt),
                    before => {
                        before.into_iter().for_each(|before| builder.windows.insert(0, before));
                        Ok(())
                    }
                },
                // A rate of rates needs more than one earlier window.
                Some(_) => Err(InDoubt),
            });

            let needs_labels = found.is_err() || outputs().any(|one| one.to == Destination::Itself);
            let labels = needs_labels.then(|| self.labels_of(series, store));
            let Some(labels) = labels.unwrap_or_else(|| Some(Default::default())) else { continue };

            if found.is_ok() {
                let outputs = &series.outputs[..];
                let is_dropped = series.is_dropped;
                let current = Current { labels: &labels, outputs, is_dropped, is_complete: true };
                builder.add(current, &self.targets, out);
                count += 1;
            } else if let Some(doubtful) = &mut builder.doubtful {
                doubtful.insert(slot);
                match doubtful.len() {
                    ..SELECTED_MAX => builder.next_pass.add(iter_canonical(&labels)),
                    _ => builder.next_pass.add_all(),
                }
            }
        }

        self.stats.cached_series += count;
        Ok(builder.next_slot < slots)
    }

    /// Stops tracking the series that storage has evicted from memory. That drops their per-window
    /// aggregates, so downsampling jobs must read all current windows from storage.
    pub(super) fn forget_evicted(&mut self) {
        let free_before = self.free.len();
        for slot in 0..self.aggregated.len() as u32 {
            let is_evicted =
                self.aggregated(slot).is_some_and(|one| one.ordinal.or(one.input).is_none());
            if is_evicted && !self.late.has_losses(slot) {
                self.drop_aggregated(slot);
            }
        }

        if self.free.len() > free_before {
            self.evictions += 1;
            self.changes += 1;
            self.levels.iter_mut().for_each(Windows::doubt_all);
        }
    }

    /// Whether the downsampler has stopped tracking evicted series since the job of `builder`
    /// began. If the job has used the aggregates in memory, it may have missed these series.
    #[must_use]
    pub const fn has_evicted_since(&self, builder: &WindowBuilder<'_>) -> bool {
        builder.evictions != self.evictions
    }

    /// Checks the next batch of series in a periodic sweep, and stops tracking those that have been
    /// idle for long. Returns their series numbers in the unaggregated namespace. The caller must
    /// clear the cached result of matching these series against the rules. `None` if no sweep is
    /// due.
    pub fn forget_idle(&mut self, now_ns: i64) -> Option<Vec<u32>> {
        let longest = self.levels.iter().map(|windows| windows.resolution().0).max().unwrap_or(0);
        let idle_ns = longest.saturating_mul(10).max(remembered_ns(longest) + IDLE_MARGIN.0);
        let mut forgotten = Vec::new();
        let slots = self.aggregated.len() as u32;

        if self.next_idle == 0 {
            // `abs_diff`, since the clock may have gone back.
            if now_ns.abs_diff(self.swept_ns) < idle_ns.unsigned_abs() / SWEEPS_OF_IDLE {
                return None;
            }
            self.swept_ns = now_ns;
        }

        let some = self.next_idle..slots.min(self.next_idle + SLOTS_AT_ONCE);
        self.next_idle = if some.end < slots { some.end } else { 0 };

        for slot in some {
            let Some(aggregated) = self.aggregated_mut(slot) else { continue };
            if aggregated.seen_ns == i64::MIN {
                // The series is new, and its first window is still open. Its idle time counts from
                // now.
                aggregated.seen_ns = now_ns;
            } else if aggregated.seen_ns < now_ns.saturating_sub(idle_ns)
                && !self.levels.iter().any(|windows| windows.has(Slot(slot)))
                && !self.late.has_losses(slot)
            {
                forgotten
                    .extend(self.drop_aggregated(slot).and_then(|aggregated| aggregated.ordinal));
            }
        }

        Some(forgotten)
    }
}
