//! Which windows can still be computed, because all their inputs are retained, and so what becomes
//! of a late sample.
//!
//! Invariant: jobs and writes use the same limits. A sample that no job will include is counted and
//! logged, and it is rejected unless it is stored as it is.

use super::aggregated::Destination;
use super::job::remembered_ns;
use super::{Downsampler, Downsampling};
use m3_aggregator::{Reach, Rollup};
use m3_metric::{Span, Timestamp};
use m3_shard::{StoreOptions, StoreOutcome};

/// How late a sample may be, unless three windows are longer. A sender can deliver its backlog this
/// long after an outage and still get complete rollups.
const INPUTS_KEPT_MIN: Span = Span::from_s(12 * 3600);
/// The lower bound of the period from which the block size of inputs is derived.
const INPUTS_USED_MIN: Span = Span::from_s(2 * 3600);
/// Inputs are kept at most this much longer than late samples are accepted, so that the windows of
/// the oldest of those can be recomputed.
const RECOMPUTED_WITHIN: Span = Span::from_s(600);
/// The pause between two warnings of a core about samples that are too late.
const WARN_EVERY: Span = Span::from_s(60);

/// The error for a sample that would end up in no namespace.
pub(super) const TOO_LATE: &str = "the sample is too old to be aggregated, and a rule or \
    M3-Write-Type keeps it out of the unaggregated namespace; write older data to an aggregated \
    namespace directly";

/// The ends of the first windows of a resolution whose inputs are all retained.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptWindows {
    /// For series that are stored in the unaggregated namespace.
    pub(super) raw_ns: i64,
    /// For series that rules drop.
    pub(super) dropped_ns: i64,
    /// For rollups, which may also need the windows before. Each is also limited by
    /// [`Downsampling::first_window_of`].
    pub(super) rollups_ns: i64,
}

/// What the aggregates of its series make of a late sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Inclusion {
    /// Some aggregate will include it.
    pub(super) is_included: bool,
    /// Some aggregate will lack it, although its namespace retains that window.
    pub(super) is_left_out: bool,
}

impl Downsampling {
    /// The store options of inputs, which are kept as long as a window or its transformations may
    /// need them.
    #[must_use]
    pub fn input_options(&self) -> StoreOptions {
        let longest = self.resolutions().last().map_or(0, |resolution| resolution.0);
        let used = longest.saturating_mul(3).max(INPUTS_USED_MIN.0);
        let retention = self.recomputed_for().0.saturating_add(self.lookback_ns(Span(longest)));
        StoreOptions { retention: Span(retention), block: Span(used / 4), window: None }
    }

    /// How late a sample may be whose window needs inputs.
    fn accepted_for(&self) -> Span {
        let longest = self.resolutions().last().map_or(0, |resolution| resolution.0);
        let configured = self.aggregator_retention.unwrap_or(INPUTS_KEPT_MIN);
        let kept_ns = longest.saturating_mul(3).max(configured.0);
        // Windows that are overdue because the node was down still need their inputs.
        let behind_ns = self.written.earliest().map_or(0, |ns| self.now_ns.saturating_sub(ns));
        Span(kept_ns.saturating_add(behind_ns.max(0)))
    }

    /// How long windows that need inputs are recomputed.
    pub(super) fn recomputed_for(&self) -> Span {
        let accepted_ns = self.accepted_for().0;
        Span(accepted_ns.saturating_add(RECOMPUTED_WITHIN.0.min(accepted_ns / 4)))
    }

    /// How long before a window its transformations need samples.
    fn lookback_ns(&self, resolution: Span) -> i64 {
        if self.rules.reach() > Reach::Window { remembered_ns(resolution.0) } else { 0 }
    }

    /// The first windows that can be computed at `now_ns`, if inputs are used for `inputs`.
    pub(super) fn kept_windows(&self, resolution: Span, inputs: Span, now_ns: i64) -> KeptWindows {
        let first_within = |retention_ns| first_window(resolution, retention_ns, now_ns);

        let policies = self.namespaces.iter().map(|(policy, ..)| policy);
        let policies = policies.filter(|policy| policy.resolution_ns == resolution.0);
        let values_ns = policies.map(|policy| policy.retention_ns).max().unwrap_or_default();
        // An aggregator has nothing but inputs.
        let is_aggregator = self.aggregator_retention.is_some();
        let retained_ns =
            if is_aggregator { values_ns } else { values_ns.min(self.raw_retention.0) };
        let dropped_ns = retained_ns.min(inputs.0);
        let raw_ns = if is_aggregator { dropped_ns } else { retained_ns };

        // Without tenants, all rollups have the same limit, so jobs need not read beyond it.
        let rules = self.retentions.as_ref().filter(|_| !is_aggregator);
        let rules = rules.filter(|_| self.tenant_label.is_none());
        let retained_ns = rules.map_or(retained_ns, |all| retained_ns.min(all.shortest().0));

        let continued_ns = self.continued_ns(resolution, retained_ns);
        let rollups_ns = if self.rules.needs_inputs() { dropped_ns } else { raw_ns };
        KeptWindows {
            raw_ns: first_within(raw_ns),
            dropped_ns: first_within(dropped_ns),
            rollups_ns: first_within(rollups_ns.min(continued_ns)),
        }
    }

    /// How far back rollups are computed whose inputs are retained for `retained_ns`. A counter
    /// whose earlier samples have expired would look new, and a running sum would start over.
    fn continued_ns(&self, resolution: Span, retained_ns: i64) -> i64 {
        retained_ns - self.lookback_ns(resolution).min(retained_ns / 2)
    }

    /// The end of the first window of a rollup that retention rules and the retentions of tenants
    /// allow to be recomputed. A rollup without the tenant label may have inputs of any tenant.
    #[must_use]
    pub fn first_window_of(&self, rollup: &Rollup, resolution: Span, now_ns: i64) -> i64 {
        let retentions = self.retentions.as_ref().filter(|_| self.aggregator_retention.is_none());
        let Some((all, label)) = retentions.zip(self.tenant_label.as_ref()) else {
            return i64::MIN;
        };

        let keep = match rollup.last().labels.get(label) {
            Some(tenant) => all.shortest_of(all.classes_of(label, tenant)),
            None => all.shortest(),
        };
        first_window(resolution, self.continued_ns(resolution, keep.0), now_ns)
    }
}

/// The end of the first window that is wholly within a retention.
const fn first_window(resolution: Span, retention_ns: i64, now_ns: i64) -> i64 {
    let from_ns = now_ns.saturating_sub(retention_ns);
    let into_ns = from_ns.rem_euclid(resolution.0);
    from_ns.saturating_sub(into_ns).saturating_add(resolution.0 * 2)
}

impl Downsampler {
    /// For each level, the first windows that still take late samples at `now_ns`.
    pub(super) fn accepted_windows(&self, now_ns: i64) -> Vec<KeptWindows> {
        let inputs = self.config.accepted_for();
        let levels = self.levels.iter();
        levels.map(|level| self.config.kept_windows(level.resolution(), inputs, now_ns)).collect()
    }

    /// What becomes of a sample of the series in `slot`. `accepted` are the
    /// [`Self::accepted_windows`] at `now_ns`.
    pub(super) fn inclusion(
        &self,
        (slot, is_dropped): (u32, bool),
        ts_ns: i64,
        (accepted, now_ns): (&[KeptWindows], i64),
    ) -> Inclusion {
        let config = &self.config;
        let mut inclusion = Inclusion::default();
        for output in self.aggregated(slot).iter().flat_map(|series| &series.outputs) {
            let level = usize::from(output.level);
            let windows = &self.levels[level];
            let end_ns = windows.end_of(ts_ns);
            let start_ns = end_ns.saturating_sub(windows.resolution().0);
            let first_ns = match output.to {
                Destination::Rollup(number) => {
                    let own_ns = self.targets.get(number).map_or(i64::MIN, |target| {
                        config.first_window_of(&target.key.rollup, windows.resolution(), now_ns)
                    });
                    accepted[level].rollups_ns.max(own_ns)
                }
                _ if is_dropped => accepted[level].dropped_ns,
                _ => accepted[level].raw_ns,
            };
            let is_retained = config.namespaces.iter().any(|(policy, id, _)| {
                *id == output.namespace && end_ns > now_ns.saturating_sub(policy.retention_ns)
            });

            let is_included = if end_ns > windows.closed_ns() {
                true
            } else if config.window_starts.contains(&start_ns) {
                is_retained && end_ns >= first_ns
            } else {
                // The other side of a switch gets the sample too, and decides for its own windows.
                start_ns >= config.computed_from_ns
            };
            inclusion.is_included |= is_included;
            inclusion.is_left_out |= is_retained && !is_included;
        }
        inclusion
    }

    /// Counts a sample that an aggregate will lack, and logs that from time to time.
    #[cold]
    pub(super) fn note_too_late(&mut self, ts_ns: i64, now_ns: i64, written: &StoreOutcome) {
        if written.superseded_by.is_some() {
            // The coordinator sends this write again, with a stamp.
            return;
        }

        self.stats.too_late += 1;
        if now_ns.abs_diff(self.warned_ns) >= WARN_EVERY.0.unsigned_abs() {
            self.warned_ns = now_ns;
            tracing::warn!(
                timestamp = %Timestamp(ts_ns),
                "samples are too old to be aggregated: the other inputs of their windows have \
                 expired, or were in an aggregator tier that is gone. \
                 m3ring_downsample_too_late_samples_total counts them"
            );
        }
    }
}
