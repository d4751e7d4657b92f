//! A downsampling job: the windows to compute, and the range of samples that they need. A job
//! depends on no earlier job, so any node can compute any window at any time (decision 0032).
//!
//! A rate needs the last window with a value, up to an hour earlier. That is almost always the
//! previous window. So series are first read with a lookback of 2 minutes, and only those without a
//! sample there are read again with a lookback of an hour ([`Lookback`]). Without a previous value,
//! a counter's first value counts in full as an increase. So a counter without a sample in that
//! hour is looked up once more, over 7 days ([`WindowJob::history_ns`]).

use super::Downsampling;
use m3_aggregator::{Cover, Output, Reach, Rollup, Summary, Target};
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use m3_metric::wire::{numbers, record};
use m3_metric::{Labels, Matcher, Span, StoragePolicy};
use std::collections::{HashMap, HashSet};

/// The short lookback for the previous value of a rate. At least one window is always read.
pub(super) const NEAR_NS: i64 = 120 * 1_000_000_000;
/// How long a series' rate remembers the last window with a value, unless two windows are longer.
const REMEMBERED_NS: i64 = 3600 * 1_000_000_000;
/// How long the increase of a series remembers the last window with a value. A counter that returns
/// after a longer gap counts as new.
pub(super) const INCREASES_REMEMBER_NS: i64 = 7 * 24 * 3600 * 1_000_000_000;
/// How long the rate of a rollup remembers the last window with a value, unless two windows are
/// longer.
const ROLLUPS_REMEMBER_NS: i64 = 5 * 60 * 1_000_000_000;

/// How long a gap in a series may be for a rate to still use the value from before the gap.
pub(super) fn remembered_ns(resolution_ns: i64) -> i64 {
    REMEMBERED_NS.max(resolution_ns.saturating_mul(2))
}

/// Whether a sample is in the first millisecond of a second. A sample with delta temporality there
/// may belong to the window that ends at that second ([`m3_metric::deltas::counted_ms`]).
#[inline]
pub(crate) const fn may_end_window(ts_ns: i64) -> bool {
    ts_ns.rem_euclid(NS_PER_S) < NS_PER_MS
}

/// The earliest time at which a sample with this timestamp may be counted for downsampling. That is
/// `ts_ns`, except that a sample with delta temporality in the first millisecond of a second may
/// count one millisecond earlier, in the previous window. Deltas are recognized by the nanoseconds
/// in their timestamps, which other samples do not have.
#[inline]
pub(crate) const fn earliest_counted_ns(ts_ns: i64) -> i64 {
    let is_at_end = may_end_window(ts_ns) && ts_ns % NS_PER_S != 0;
    if is_at_end { ts_ns.saturating_sub(NS_PER_MS) } else { ts_ns }
}

/// Extends the time range of some windows by one millisecond, since samples with delta temporality
/// in the millisecond after the last window may count in that window.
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
    /// The end of the last window to compute for outputs that depend on earlier windows, such as
    /// rates. A changed window also changes their next values. Never before `last_ns`.
    pub reach_ns: i64,
    /// The first window for which the samples of dropped series are still retained.
    pub inputs_first_ns: i64,
    /// The end of the first window for which rollups are computed.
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

/// How far before a job's windows samples are read, to find the previous value for rates. Each
/// output of a series is computed in exactly one pass: `Near` (2 minutes) or `Far` (an hour).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookback {
    Near,
    Far,
    /// Like `Near`. But if a second replica has no samples that this replica lacks, this replica
    /// makes both passes at once, and uses its summaries where it can.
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
    /// Combines two lists of partial rollup aggregates into one list with one entry for each
    /// rollup. In each entry, the windows of `earlier` precede those of `later`.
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

/// A core's result of a downsampling job, besides the values of single series, which it stores
/// itself.
#[derive(Debug, Default)]
pub struct WindowShares {
    pub shares: Vec<RollupShare>,
    /// A selector of the series that need a pass with [`Lookback::Far`], if there are any.
    pub far: Option<Vec<Matcher>>,
}

record!(WindowShares { shares, far });

impl WindowJob {
    /// A selector of all series whose samples the job needs; `None` if it needs none.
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

    /// The rollups that the job's changed series contribute to. Of a chain of rollups only the last
    /// counts, since only that is stored.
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

    /// The time range of the samples that the job reads in its pass with the lookback `look`,
    /// inclusive.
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

    /// The earliest timestamp that this job reads with the long lookback for rates
    /// ([`Lookback::Far`]), under any rules.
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

    /// Removes the job's earliest windows if their samples have expired. If downsampling has moved
    /// between the storage nodes and the dedicated aggregators, also removes the windows from
    /// before this node took it over.
    pub fn keep_to(&mut self, config: &Downsampling, now_ns: i64) {
        let mut kept = config.kept_windows(self.resolution, config.recomputed_for(), now_ns);
        if !self.is_recompute {
            // In the first computation, a window that is longer than the retention still gets a
            // value, from its aggregates in memory.
            kept.raw_ns = kept.raw_ns.min(self.last_ns);
            kept.dropped_ns = kept.dropped_ns.min(self.last_ns);
            kept.rollups_ns =
                if config.rules.needs_inputs() { kept.dropped_ns } else { kept.raw_ns };
        }

        self.first_ns = self.first_ns.max(kept.raw_ns).max(self.own_first_ns(config));
        self.inputs_first_ns = kept.dropped_ns;
        self.rollups_first_ns = kept.rollups_ns.max(self.first_ns);
    }

    /// The end of the first window that this node computes, after downsampling has moved to it from
    /// the storage nodes or from the dedicated aggregators.
    const fn own_first_ns(&self, config: &Downsampling) -> i64 {
        let last_start_ns = self.before(config.window_starts.start, 1);
        last_start_ns.saturating_add(self.resolution.0).saturating_add(self.resolution.0)
    }

    /// Whether this is the first job on the storage nodes after the dedicated aggregators were
    /// removed, and rates need the last samples of series that a rule drops from raw storage. Only
    /// the aggregators have these samples.
    #[must_use]
    pub fn takes_over_inputs(&self, config: &Downsampling) -> bool {
        let is_first = !self.is_recompute && self.first_ns == self.own_first_ns(config);
        is_first && config.aggregator_retention.is_none() && config.needs_handover()
    }

    /// The end of the first window that a rollup needs, to compute its values from `first_ns` on.
    /// That is earlier if the rollup `has_rates`, which need previous values.
    pub(super) fn shares_first_ns(&self, first_ns: i64, has_rates: bool) -> i64 {
        let back_ns = ROLLUPS_REMEMBER_NS.max(2 * self.resolution.0);
        if has_rates { self.before(first_ns, back_ns) } else { first_ns }
    }

    /// The last window boundary that is at least `span_ns` before `end_ns`.
    pub(crate) const fn before(&self, end_ns: i64, span_ns: i64) -> i64 {
        let at_ns = end_ns.saturating_sub(span_ns);
        at_ns.saturating_sub(at_ns.rem_euclid(self.resolution.0))
    }

    pub(super) fn ends(&self, first_ns: i64, last_ns: i64) -> impl Iterator<Item = i64> + use<> {
        (first_ns..=last_ns).step_by(self.resolution.0 as usize)
    }
}

/// Merges the aggregate `part` (count, sum and so on) into the window that ends at `end_ns`, or
/// inserts that window. `windows` is sorted by the ends.
#[inline]
pub(super) fn merge_window(windows: &mut Vec<(i64, Summary)>, end_ns: i64, part: &Summary) {
    match windows.binary_search_by_key(&end_ns, |window| window.0) {
        Ok(at) => windows[at].1.merge(part),
        Err(at) => windows.insert(at, (end_ns, *part)),
    }
}
