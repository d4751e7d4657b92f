//! One core's downsampler, which computes the values of aggregated namespaces as samples arrive.
//!
//! Storage passes it the samples of series that match a rule ([`intake`]), and it summarizes them
//! in the open windows of each resolution. When a window closes, [`values`] computes its values and
//! rollup parts, and [`rollups`] combines the parts of all cores. Core 0 decides when windows close
//! (`src/node/windows.rs`); the coordinator moves parts and stores values.
//!
//! Samples of closed windows may still arrive, change or be deleted. [`late`] tracks these dirty
//! windows, and [`recompute`] recomputes their values.
//!
//! In a cluster a core may lack samples, so its windows only serve to detect late samples, and
//! [`clustered`] computes the values from merged reads.
//!
//! Invariant: a window's value is a function of the samples stored for it, so a crash, a late
//! sample or a repeated request leads to the same value. Samples that a rule drops from the
//! unaggregated namespace are stored as *inputs* in a hidden namespace for as long as a window may
//! need them.

mod aggregated;
mod clustered;
mod intake;
mod late;
mod ordinals;
mod recompute;
mod record;
mod rollups;
mod rules;
mod spans;
mod targets;
mod values;

pub use clustered::{
    ChangedSeries, Lookback, RollupCombiner, RollupShare, StoredSums, WindowBuilder, WindowJob,
    WindowShares,
};
pub use intake::NOT_AGGREGATED;
pub use late::{WINDOWS_AT_ONCE, WindowRun};
pub use m3_aggregator::Cover;
pub use recompute::{DirtyChanges, RecomputeBacklog, RecomputeJob, RecomputeState};
pub use record::DirtyRecord;
pub use rollups::{Pass, RollupKey, RollupPart, SentParts};
pub use rules::{CarbonRules, Downsampling, Progress, WindowProgress};
pub use values::{ClosingWindow, WindowValues};

use aggregated::AggregatedSeries;
use foldhash::quality::RandomState;
use late::DirtyWindows;
use m3_aggregator::{Slot, Windows};
use m3_metric::Span;
use m3_shard::{ReadBuffer, ShardMap};
use ordinals::OrdinalMap;
use rollups::Rollups;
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
    levels: Vec<Level>,
    /// The series that match a rule, by slot.
    aggregated: Vec<Option<AggregatedSeries>>,
    free: Vec<u32>,
    by_ordinal: OrdinalMap,
    by_labels: HashMap<Identity, u32>,
    /// Two, because one hash of 64 bits is not enough to tell series apart.
    hashers: [RandomState; 2],
    /// The rollups to which series of this core contribute.
    targets: Targets,
    /// The number of windows that are being turned into values.
    closing: u32,
    /// A logical clock of changes to series, by which a closing window recognizes series that are
    /// newer than itself.
    moment: u64,
    /// The value of `moment` at the last reset.
    began: u64,
    /// The rollups that this core combines.
    rollups: Rollups,
    /// The rollups of closed windows that are being recomputed.
    recomputed_rollups: Rollups,
    /// Closed windows whose samples have changed.
    late: DirtyWindows,
    /// The next slot to check for an idle series.
    next_idle: u32,
    buffer: ReadBuffer,
    stats: DownsampleStats,
}

/// The open windows of one resolution.
struct Level {
    windows: Windows,
    /// The end of the last window that was closed.
    closed_ns: i64,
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
    /// Samples that arrived after the other inputs of their rollup's window had expired.
    pub too_late: u64,
    /// Closed windows that are waiting to be recomputed.
    pub waiting_windows: u64,
    /// Seconds that the oldest dirty window has been waiting.
    pub waiting_s: u64,
    /// Samples that a rule kept out of the unaggregated namespace.
    pub dropped: u64,
    /// Values computed.
    pub values: u64,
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
            closing: 0,
            moment: 0,
            began: 0,
            rollups: Rollups::default(),
            recomputed_rollups: Rollups::default(),
            late: DirtyWindows::default(),
            next_idle: 0,
            buffer: ReadBuffer::default(),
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

    /// Applies the initial configuration, and resumes after the last window written before startup.
    pub fn start(&mut self, config: Arc<Downsampling>, now_ns: i64) {
        // A cluster may already have computed every window that has ended.
        let is_standalone = config.in_cluster.is_none();
        let written =
            if is_standalone { config.written.clone() } else { WindowProgress::default() };
        self.set_levels(config, |resolution| written.until(resolution), now_ns);
    }

    /// Applies a new configuration. Series are matched against it when they are next written.
    pub fn set(&mut self, config: Arc<Downsampling>, now_ns: i64) {
        if self.config.source.is_some() && self.config.source != config.source {
            // The namespace was deleted, and its series with it.
            let moment = self.moment + 1;
            *self = Self { moment, began: moment, ..Self::new(self.shards) };
        }
        self.set_levels(config, |_| None, now_ns);
    }

    fn set_levels(
        &mut self,
        config: Arc<Downsampling>,
        written: impl Fn(Span) -> Option<i64>,
        now_ns: i64,
    ) {
        for resolution in config.resolutions() {
            if self.level_of(resolution).is_none() && self.levels.len() < LEVELS_MAX {
                self.levels.push(Level::new(resolution, written(resolution), now_ns));
            }
        }
        self.config = config;
    }

    fn identity(&self, labels: &[u8]) -> Identity {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(labels))
    }

    fn level_of(&self, resolution: Span) -> Option<usize> {
        self.levels.iter().position(|level| level.windows.resolution() == resolution)
    }
}

impl Level {
    /// Treats the windows that end by `written_ns` as done; without it, all that have ended.
    fn new(resolution: Span, written_ns: Option<i64>, now_ns: i64) -> Self {
        let now_ns = now_ns - now_ns.rem_euclid(resolution.0);
        // A clock that was ahead may have written windows that are yet to come.
        let closed_ns = written_ns.unwrap_or(now_ns).min(now_ns);
        Self { windows: Windows::new(resolution, closed_ns), closed_ns }
    }

    /// Marks a series' summaries in all started windows to be reread from storage when they close.
    fn doubt(&mut self, slot: u32, now_ns: i64) {
        let (last_ns, mut end_ns) = (self.windows.end_of(now_ns), self.closed_ns);
        while end_ns < last_ns {
            end_ns = end_ns.saturating_add(self.windows.resolution().0);
            let _ = self.windows.mark_dirty(Slot(slot), end_ns);
        }
    }
}

#[cfg(test)]
mod tests;
