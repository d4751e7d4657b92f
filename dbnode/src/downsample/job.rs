//! A job: some windows to compute, and the samples that this takes. A job depends on no earlier
//! one, so any node can compute any window at any time (decision 0032).
//!
//! A rate needs the last window with a value, up to an hour earlier. That is almost always the
//! previous window, so series are first read with a short lookback, and only those with no sample
//! there are reread for the whole hour ([`Lookback`]). A first value counts in full as an increase,
//! so a counter with none in that hour is looked up once more ([`WindowJob::history_ns`]).

use super::Downsampling;
use m3_aggregator::{Cover, Output, Reach, Rollup, Summary, Target};
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use m3_metric::wire::{numbers, record};
use m3_metric::{Labels, Matcher, Span, StoragePolicy};
use std::collections::{HashMap, HashSet};

/// The short lookback, unless a window is longer.
pub(super) const NEAR_NS: i64 = 120 * 1_000_000_000;
/// How long a series' rate remembers the last window with a value, unless two windows are longer.
const REMEMBERED_NS: i64 = 3600 * 1_000_000_000;
/// The same for a series' increase. A counter that returns after a longer gap counts as new.
pub(super) const INCREASES_REMEMBER_NS: i64 = 7 * 24 * 3600 * 1_000_000_000;
/// The same for the rate of a rollup.
const ROLLUPS_REMEMBER_NS: i64 = 5 * 60 * 1_000_000_000;

/// How long a series' rate remembers the last window with a value.
pub(super) fn remembered_ns(resolution_ns: i64) -> i64 {
    REMEMBERED_NS.max(resolution_ns.saturating_mul(2))
}

/// Whether a sample is in the first millisecond of a second. A delta there may belong to the window
/// that ends with it ([`m3_metric::deltas::counted_ms`]).
#[inline]
pub(crate) const fn may_end_window(ts_ns: i64) -> bool {
    ts_ns.rem_euclid(NS_PER_S) < NS_PER_MS
}

/// The earliest instant for which a written sample may count. Only deltas have nanoseconds.
#[inline]
pub(crate) const fn earliest_counted_ns(ts_ns: i64) -> i64 {
    let is_at_end = may_end_window(ts_ns) && ts_ns % NS_PER_S != 0;
    if is_at_end { ts_ns.saturating_sub(NS_PER_MS) } else { ts_ns }
}

/// The range to read for the samples of some windows, with the deltas at the end of the last one.
#[must_use]
pub const fn with_last_deltas((from_ns, to_ns): (i64, i64)) -> (i64, i64) {
    (from_ns, to_ns.saturating_add(NS_PER_MS))
}

/// The windows that are computed together, identified by their end times.
#[derive(Clone, Debug)]
pub struct WindowJob {
    /// The length of the windows.
    pub resolution: Span,
    pub first_ns: i64,
    pub last_ns: i64,
    /// The last window for outputs that depend on earlier windows; not before `last_ns`.
    pub reach_ns: i64,
    /// The first window for which the samples of dropped series are still retained.
    pub inputs_first_ns: i64,
    /// The first window of rollups.
    pub rollups_first_ns: i64,
    /// Whether the windows were computed before, so that a stored value may have to be removed.
    pub is_recompute: bool,
    /// Whether the job covers all series, rather than only `changed` and their rollups.
    pub is_every: bool,
    pub changed: Vec<ChangedSeries>,
}

record!(WindowJob {
    resolution,
    first_ns,
    last_ns,
    reach_ns,
    inputs_first_ns,
    rollups_first_ns,
    is_recompute,
    is_every,
    changed,
});

/// A series whose samples have changed in closed windows.
#[derive(Clone, Debug)]
pub struct ChangedSeries {
    pub labels: Labels,
    /// The end of the first changed window.
    pub first_ns: i64,
    /// The end of the last changed window.
    pub last_ns: i64,
    /// Whether samples were deleted.
    pub has_losses: bool,
}

record!(ChangedSeries { labels, first_ns, last_ns, has_losses });

/// How far back series are read. Each output of a series is computed in exactly one of the two
/// passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookback {
    Near,
    Far,
    /// `Near`, unless the replica lacks no sample of a second one. Then it makes both passes
    /// itself, and takes what it can from its summaries.
    Both,
}

numbers!(Lookback { Near = 0, Far = 1, Both = 2 });

/// One core's contribution to a rollup.
#[derive(Clone, Debug)]
pub struct RollupShare {
    pub policy: StoragePolicy,
    pub rollup: Rollup,
    /// Summaries by window end, ascending.
    pub windows: Vec<(i64, Summary)>,
}

record!(RollupShare { policy, rollup, windows });

impl RollupShare {
    /// One share for each rollup, with its `earlier` windows and the `later` ones.
    #[must_use]
    pub fn join(earlier: Vec<Self>, mut later: Vec<Self>) -> Vec<Self> {
        if earlier.is_empty() {
            return later;
        }

        let indexes: HashMap<_, _> =
            later.iter().enumerate().map(|(at, one)| ((one.policy, &one.rollup), at)).collect();
        let places: Vec<_> =
            earlier.iter().map(|one| indexes.get(&(one.policy, &one.rollup)).copied()).collect();
        for (share, at) in earlier.into_iter().zip(places) {
            match at {
                Some(at) => drop(later[at].windows.splice(..0, share.windows)),
                None => later.push(share),
            }
        }

        later
    }
}

/// The work that remains after a core has stored the values of single series.
#[derive(Debug, Default)]
pub struct WindowShares {
    pub shares: Vec<RollupShare>,
    /// The series that need [`Lookback::Far`], if there are any.
    pub far: Option<Vec<Matcher>>,
}

record!(WindowShares { shares, far });

impl WindowJob {
    /// A selector of all series that are needed; `None` if none is.
    #[must_use]
    pub fn selector(&self, config: &Downsampling) -> Option<Vec<Matcher>> {
        let mut cover = Cover::default();
        if self.is_every {
            config.cover(self.resolution, &mut cover);
        }

        self.changed.iter().for_each(|changed| cover.add(changed.labels.iter()));
        for rollup in self.changed_rollups(config) {
            cover.add(config.rules.common_labels(&rollup.labels));
        }

        cover.selector()
    }

    /// The stored rollups that changed series go into.
    pub(super) fn changed_rollups(&self, config: &Downsampling) -> HashSet<Rollup> {
        let outputs = self.changed.iter().flat_map(|changed| config.plan(&changed.labels).outputs);
        let stored = |output: Output| match output.target {
            Target::Rollup(rollup) => Some(rollup.last().clone()),
            Target::Series(_) => None,
        };
        outputs.filter(|output| self.concerns(output)).filter_map(stored).collect()
    }

    const fn concerns(&self, output: &Output) -> bool {
        output.policy.resolution_ns == self.resolution.0
    }

    /// The time range of the samples needed, inclusive.
    #[must_use]
    pub fn range_ns(&self, config: &Downsampling, look: Lookback) -> (i64, i64) {
        let back_ns = match look {
            _ if config.rules.reach() == Reach::Window => 0,
            Lookback::Near | Lookback::Both => NEAR_NS,
            Lookback::Far => remembered_ns(self.resolution.0),
        };
        let first_ns = self.shares_first_ns(self.first_ns, config.rules.has_rates_of_rollups());
        (self.before(first_ns, back_ns + self.resolution.0), self.reach_ns - 1)
    }

    /// The earliest instant that any rules may need.
    #[must_use]
    pub fn earliest_ns(&self) -> i64 {
        let back_ns = remembered_ns(self.resolution.0) + self.resolution.0;
        self.before(self.shares_first_ns(self.first_ns, true), back_ns)
    }

    /// The time range in which a counter's previous value is looked for if [`Lookback::Far`] has
    /// none, inclusive.
    #[must_use]
    pub fn history_ns(&self, config: &Downsampling) -> (i64, i64) {
        let (far_ns, _) = self.range_ns(config, Lookback::Far);
        (self.before(far_ns, INCREASES_REMEMBER_NS), far_ns - 1)
    }

    /// Skips the first windows if they belong to the other side of a switch, or if their samples
    /// have expired.
    pub fn keep_to(&mut self, config: &Downsampling, now_ns: i64) {
        let mut kept = config.kept_windows(self.resolution, config.recomputed_for(), now_ns);
        if !self.is_recompute {
            // A window that is longer than the retention still gets a value, from its summaries.
            kept.raw_ns = kept.raw_ns.min(self.last_ns);
            kept.dropped_ns = kept.dropped_ns.min(self.last_ns);
            kept.rollups_ns =
                if config.rules.needs_inputs() { kept.dropped_ns } else { kept.raw_ns };
        }

        self.first_ns = self.first_ns.max(kept.raw_ns).max(self.own_first_ns(config));
        self.inputs_first_ns = kept.dropped_ns;
        self.rollups_first_ns = kept.rollups_ns.max(self.first_ns);
    }

    /// The first window of this side of a switch.
    const fn own_first_ns(&self, config: &Downsampling) -> i64 {
        let last_start_ns = self.before(config.window_starts.start, 1);
        last_start_ns.saturating_add(self.resolution.0).saturating_add(self.resolution.0)
    }

    /// Whether this is the first job of the storage nodes after a tier, and rates need the last
    /// samples that only the tier got.
    #[must_use]
    pub fn takes_over_inputs(&self, config: &Downsampling) -> bool {
        let is_first = !self.is_recompute && self.first_ns == self.own_first_ns(config);
        is_first && config.aggregator_retention.is_none() && config.needs_handover()
    }

    /// The first window to summarize for a rollup, whose own rates need some earlier ones.
    pub(super) fn shares_first_ns(&self, first_ns: i64, has_rates: bool) -> i64 {
        let back_ns = ROLLUPS_REMEMBER_NS.max(2 * self.resolution.0);
        if has_rates { self.before(first_ns, back_ns) } else { first_ns }
    }

    /// The last end of a window that is at least `span_ns` before `end_ns`.
    pub(crate) const fn before(&self, end_ns: i64, span_ns: i64) -> i64 {
        let at_ns = end_ns.saturating_sub(span_ns);
        at_ns.saturating_sub(at_ns.rem_euclid(self.resolution.0))
    }

    pub(super) fn ends(&self, first_ns: i64, last_ns: i64) -> impl Iterator<Item = i64> + use<> {
        (first_ns..=last_ns).step_by(self.resolution.0 as usize)
    }
}

/// Adds a part to `windows`, which are sorted by their ends.
#[inline]
pub(super) fn merge_window(windows: &mut Vec<(i64, Summary)>, end_ns: i64, part: &Summary) {
    match windows.binary_search_by_key(&end_ns, |window| window.0) {
        Ok(at) => windows[at].1.merge(part),
        Err(at) => windows.insert(at, (end_ns, *part)),
    }
}
