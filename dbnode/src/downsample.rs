//! One core's downsampler: what aggregated namespaces hold, made from samples as they arrive.
//!
//! Storage hands it the samples of the series that a rule concerns ([`intake`]). It sums them up in
//! the open windows of every resolution that is asked for. When a window closes, [`values`] makes
//! values and parts of rollups of it, and [`rollups`] puts the parts of all cores together. Core 0
//! says when that happens (`src/node/windows.rs`), and the coordinator moves parts and stores
//! values.
//!
//! Samples of closed windows may still come, change or go. [`late`] knows these windows, and
//! [`again`] makes their values again.
//!
//! In a cluster a core may lack samples. There its windows only tell which samples are late, and
//! [`anew`] makes the values.
//!
//! Always holds: a window's value is a function of the samples that storage has for it. So a crash,
//! a late sample or a repeated request leads to the same value. Samples that a rule keeps out of
//! the unaggregated namespace are stored as *inputs*, in a namespace that nobody sees, for as long
//! as a window may need them.

mod again;
mod aggregated;
mod anew;
mod carbon;
mod intake;
mod late;
mod ordinals;
mod record;
mod rollups;
mod rules;
mod spans;
mod targets;
mod values;

pub use again::{Again, Piece, Taken, Waiting};
pub use anew::{Changed, Look, Making, Share, Sheet, StoredSums, Summed, Sums};
pub use carbon::CarbonRules;
pub use late::{Extent, WINDOWS_AT_ONCE};
pub use m3_aggregator::Cover;
pub use record::Record;
pub use rollups::{Pass, RollupKey, RollupPart, SentParts};
pub use rules::{Downsampling, Progress, WindowProgress};
pub use values::{Closing, Values};

use aggregated::AggregatedSeries;
use foldhash::quality::RandomState;
use late::Late;
use m3_aggregator::{Slot, Windows};
use m3_metric::Span;
use m3_shard::{ReadBuffer, ShardMap};
use ordinals::OrdinalMap;
use rollups::Rollups;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use targets::Targets;

/// Most resolutions of one node.
const LEVELS_MAX: usize = 32;

/// Tells the labels of a series from all others.
type Identity = [u64; 2];

/// One core's downsampler.
pub struct Downsampler {
    shards: ShardMap,
    /// What is computed.
    what: Arc<Downsampling>,
    /// The windows of each resolution.
    levels: Vec<Level>,
    /// The series that rules concern, by their slots.
    aggregated: Vec<Option<AggregatedSeries>>,
    free: Vec<u32>,
    by_ordinal: OrdinalMap,
    by_labels: HashMap<Identity, u32>,
    /// Two, because one hash of 64 bits is not enough to tell series apart.
    hashers: [RandomState; 2],
    /// The rollups to which series of this core contribute.
    targets: Targets,
    /// Windows that are being turned into values.
    closing: u32,
    /// Counts what happens to series, so that a window that is being closed tells those apart that
    /// are newer than itself.
    moment: u64,
    /// The moment at which everything began anew.
    began: u64,
    /// The rollups that this core puts together.
    rollups: Rollups,
    /// Those of closed windows that are made again.
    rollups_again: Rollups,
    /// Closed windows whose samples have changed.
    late: Late,
    /// The next slot to look at for series that are not written any more.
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

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownsampleStats {
    /// Series that rules concern at the moment.
    pub series: u64,
    /// Samples that went into windows, once for each resolution.
    pub samples: u64,
    /// Samples that came after their window was closed.
    pub late: u64,
    /// Samples that came when the others of their rollup's window were not kept any more.
    pub too_late: u64,
    /// Closed windows that have to be made again at the moment.
    pub waiting_windows: u64,
    /// Seconds for which the first of them has been waiting.
    pub waiting_s: u64,
    /// Samples that a rule kept out of the unaggregated namespace.
    pub dropped: u64,
    /// Values that were made.
    pub values: u64,
}

impl Downsampler {
    /// A downsampler that computes nothing yet.
    #[must_use]
    pub fn new(shards: ShardMap) -> Self {
        Self {
            shards,
            what: Arc::default(),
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
            rollups_again: Rollups::default(),
            late: Late::default(),
            next_idle: 0,
            buffer: ReadBuffer::default(),
            stats: DownsampleStats::default(),
        }
    }

    /// What is computed.
    #[must_use]
    pub const fn what(&self) -> &Arc<Downsampling> {
        &self.what
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self, now_ns: i64) -> DownsampleStats {
        let series = (self.aggregated.len() - self.free.len()) as u64;
        let waiting = self.waiting(now_ns);
        let waiting_s = waiting.since_ns.map_or(0, |since_ns| (now_ns - since_ns) / 1_000_000_000);
        let waiting_s = u64::try_from(waiting_s).unwrap_or_default();
        DownsampleStats { series, waiting_windows: waiting.windows, waiting_s, ..self.stats }
    }

    /// Computes `what`, and goes on where values were written before the node started.
    pub fn start(&mut self, what: Arc<Downsampling>, now_ns: i64) {
        // A cluster may have made every window that has ended.
        let is_alone = what.in_cluster.is_none();
        let written = if is_alone { what.written.clone() } else { WindowProgress::default() };
        self.set_levels(what, |resolution| written.until(resolution), now_ns);
    }

    /// From now on computes `what`. Series have to be looked at again, as they are written.
    pub fn set(&mut self, what: Arc<Downsampling>, now_ns: i64) {
        if self.what.source.is_some() && self.what.source != what.source {
            // The namespace was deleted, and its series with it.
            let moment = self.moment + 1;
            *self = Self { moment, began: moment, ..Self::new(self.shards) };
        }
        self.set_levels(what, |_| None, now_ns);
    }

    fn set_levels(
        &mut self,
        what: Arc<Downsampling>,
        written: impl Fn(Span) -> Option<i64>,
        now_ns: i64,
    ) {
        for resolution in what.resolutions() {
            if self.level_of(resolution).is_none() && self.levels.len() < LEVELS_MAX {
                self.levels.push(Level::new(resolution, written(resolution), now_ns));
            }
        }
        self.what = what;
    }

    fn identity(&self, labels: &[u8]) -> Identity {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(labels))
    }

    fn level_of(&self, resolution: Span) -> Option<usize> {
        self.levels.iter().position(|level| level.windows.resolution() == resolution)
    }
}

impl Level {
    /// Windows that end until `written_ns` are done, or else all that have ended.
    fn new(resolution: Span, written_ns: Option<i64>, now_ns: i64) -> Self {
        let now_ns = now_ns - now_ns.rem_euclid(resolution.0);
        // A clock that was ahead may have written windows that are yet to come.
        let closed_ns = written_ns.unwrap_or(now_ns).min(now_ns);
        Self { windows: Windows::new(resolution, closed_ns), closed_ns }
    }

    /// Has the samples of a series read again when the windows close that have begun.
    fn doubt(&mut self, slot: u32, now_ns: i64) {
        let (last_ns, mut end_ns) = (self.windows.end_of(now_ns), self.closed_ns);
        while end_ns < last_ns {
            end_ns = end_ns.saturating_add(self.windows.resolution().0);
            let _ = self.windows.doubt(Slot(slot), end_ns);
        }
    }
}

#[cfg(test)]
mod tests;
