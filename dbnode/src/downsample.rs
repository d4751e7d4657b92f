//! One core's downsampler, which computes the values of aggregated namespaces.
//!
//! A *window* is an interval of one resolution, and yields one value for each output series. A
//! *rollup* aggregates many series into one. A *summary* has the count, sum and other statistics of
//! a series in a window.
//!
//! A [`WindowJob`] names the windows to compute ([`job`]). Every core with series of the job runs
//! it with a [`WindowBuilder`] ([`builder`]). The builder yields the values of single series, and
//! the core's contributions (*shares*) to rollups, which [`rollups`] combines. The coordinator
//! decides who runs which job.
//!
//! The builder reads samples from storage only where it has to. Storage passes on the samples of
//! series that match a rule ([`intake`]), and their summaries are a cache of the last windows
//! ([`cache`]). Samples of closed windows may still arrive, change or be deleted: [`late`] tracks
//! these dirty windows until they are recomputed ([`recompute`]), which is possible as long as
//! their samples are retained ([`kept`]).
//!
//! Invariant: a window's value is a function of the samples stored for it, so a crash, a late
//! sample or a repeated request leads to the same value. Samples that a rule drops from the
//! unaggregated namespace are stored as *inputs* in a hidden namespace for as long as a window may
//! need them.

mod aggregated;
mod builder;
mod cache;
mod intake;
mod job;
mod kept;
mod late;
mod ordinals;
mod recompute;
mod record;
mod rollups;
mod rules;
mod spans;
mod targets;
mod values;

pub use builder::WindowBuilder;
pub use intake::{NOT_AGGREGATED, RawTarget};
pub use job::{ChangedSeries, Lookback, RollupShare, WindowJob, WindowShares, with_last_deltas};
pub(crate) use job::{earliest_counted_ns, may_end_window};
pub use late::{WINDOWS_AT_ONCE, WindowRun};
pub use m3_aggregator::Cover;
pub use recompute::{DirtyChanges, RecomputeBacklog};
pub use record::DirtyRecord;
pub use rollups::{RollupCombiner, StoredSums};
pub use rules::{CarbonRules, Downsampling, Progress, WindowProgress};
pub(crate) use spans::Spans;
pub use values::WindowValues;

use aggregated::AggregatedSeries;
use cache::PastShares;
use foldhash::quality::RandomState;
use late::DirtyWindows;
use m3_aggregator::{Reach, Windows};
use m3_metric::Span;
use m3_shard::ShardMap;
use ordinals::OrdinalMap;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use targets::Targets;

/// The maximum number of resolutions of one node.
const LEVELS_MAX: usize = 32;

/// A 128-bit hash that identifies a series by its labels.
type Identity = [u64; 2];

pub struct Downsampler {
    shards: ShardMap,
    config: Arc<Downsampling>,
    /// The windows of each resolution.
    levels: Vec<Windows>,
    /// The series that match a rule. The index of a series here is its *slot*.
    aggregated: Vec<Option<AggregatedSeries>>,
    free: Vec<u32>,
    by_ordinal: OrdinalMap,
    by_labels: HashMap<Identity, u32>,
    /// Two hashers, because one hash of 64 bits is not enough to tell series apart.
    hashers: [RandomState; 2],
    /// The rollups to which series of this core contribute.
    targets: Targets,
    /// Grows with every change of the rules or namespaces.
    version: u32,
    /// Whether every series has been matched against the rules of `version`. Until then jobs read
    /// samples from storage instead of using summaries.
    is_reviewed: bool,
    /// Grows whenever samples of closed windows change.
    changes: u64,
    /// Grows whenever series with summaries are dropped for lack of memory.
    evictions: u64,
    /// The rollup shares of the last jobs. Rollups that compute rates need them in the next job.
    past_shares: Vec<PastShares>,
    /// Closed windows whose samples have changed.
    late: DirtyWindows,
    /// The next slot to check for an idle series.
    next_idle: u32,
    /// When the last sweep for idle series began.
    swept_ns: i64,
    /// When the last warning about samples that were too late for downsampling was logged.
    warned_ns: i64,
    stats: DownsampleStats,
}

/// Downsampling counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownsampleStats {
    /// Series that currently match a rule.
    pub series: u64,
    /// Samples that went into windows, once for each resolution.
    pub samples: u64,
    /// Samples that came after their window was closed.
    pub late: u64,
    /// Samples that an aggregate lacks, because their window could not be recomputed any more.
    pub too_late: u64,
    /// Closed windows that are waiting to be recomputed.
    pub waiting_windows: u64,
    /// Seconds that the oldest dirty window has been waiting.
    pub waiting_s: u64,
    /// Samples that a rule kept out of the unaggregated namespace.
    pub dropped: u64,
    /// Values computed.
    pub values: u64,
    /// How often a job took the windows of a series from memory.
    pub cached_series: u64,
    /// How often a job read the samples of a series from storage.
    pub read_series: u64,
}

impl Downsampler {
    #[must_use]
    pub fn new(shards: ShardMap) -> Self {
        Self {
            shards,
            config: Arc::default(),
            levels: Vec::new(),
            aggregated: Vec::new(),
            free: Vec::new(),
            by_ordinal: OrdinalMap::default(),
            by_labels: HashMap::new(),
            hashers: Default::default(),
            targets: Targets::default(),
            version: 0,
            is_reviewed: false,
            changes: 0,
            evictions: 0,
            past_shares: Vec::new(),
            late: DirtyWindows::default(),
            next_idle: 0,
            swept_ns: i64::MIN,
            warned_ns: i64::MIN,
            stats: DownsampleStats::default(),
        }
    }

    /// The current rules and namespaces.
    #[must_use]
    pub const fn config(&self) -> &Arc<Downsampling> {
        &self.config
    }

    #[must_use]
    pub fn stats(&self, now_ns: i64) -> DownsampleStats {
        let series = (self.aggregated.len() - self.free.len()) as u64;
        let waiting = self.waiting(now_ns);
        let waiting_s = waiting.since_ns.map_or(0, |since_ns| (now_ns - since_ns) / 1_000_000_000);
        let waiting_s = u64::try_from(waiting_s).unwrap_or_default();
        DownsampleStats { series, waiting_windows: waiting.windows, waiting_s, ..self.stats }
    }

    /// Applies a configuration. If the rules have changed, each series is matched against them at
    /// its next write, and jobs read stored samples instead of the per-window aggregates in memory
    /// until the caller calls [`Self::end_review`].
    pub fn set(&mut self, config: Arc<Downsampling>, now_ns: i64) {
        if self.config.source.is_some() && self.config.source != config.source {
            // The source namespace was deleted with all its series, so start from scratch.
            *self = Self { version: self.version, ..Self::new(self.shards) };
        }

        for resolution in config.resolutions() {
            if self.level_of(resolution).is_none() && self.levels.len() < LEVELS_MAX {
                // Begin with all past windows closed, since they may have been computed already.
                self.levels
                    .push(Windows::new(resolution, now_ns - now_ns.rem_euclid(resolution.0)));
            }
        }

        let key = |config: &Downsampling| (config.source, config.digest, config.is_used());
        if key(&self.config) != key(&config) {
            self.version += 1;
            self.is_reviewed = false;
            self.past_shares.clear();
            let has_rates = config.rules.reach() > Reach::Window;
            self.levels.iter_mut().for_each(|windows| windows.keep_previous(has_rates));
        }
        self.config = config;
    }

    /// Counts samples that this core, as coordinator, has not sent to the storage nodes because a
    /// rule drops them.
    pub const fn count_dropped(&mut self, count: u64) {
        self.stats.dropped += count;
    }

    /// Counts values that this core has stored.
    pub const fn count_values(&mut self, count: u64) {
        self.stats.values += count;
    }

    /// Approximately how many rollups this core's series contribute to.
    #[must_use]
    pub const fn rollup_count(&self) -> usize {
        self.targets.len()
    }

    fn identity(&self, labels: &[u8]) -> Identity {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(labels))
    }

    fn level_of(&self, resolution: Span) -> Option<usize> {
        self.levels.iter().position(|windows| windows.resolution() == resolution)
    }
}

#[cfg(test)]
mod tests;
