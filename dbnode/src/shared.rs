//! Storage state that all cores of a node share.

use crate::changes::SeriesChanges;
use crate::memory::Memory;
use crate::periods::PeriodMerges;
use crate::query_memory::QueriesMemory;
use crate::recent::RecentReads;
use crate::uptime::UptimeClock;
use m3_io::CoreId;
use m3_shard::ShardMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// The shard map, directories and limits that all cores share.
#[derive(Debug)]
pub struct Shared {
    /// How series are distributed over cores.
    pub shards: ShardMap,
    pub data_dir: PathBuf,
    pub uptime: UptimeClock,
    /// How long hidden data stay on disk.
    pub free_after: Duration,
    pub memory: Arc<Memory>,
    pub queries_memory: Arc<QueriesMemory>,
    pub recent: RecentReads,
    /// The number of cores that reject writes because the disk is full.
    pub cores_rejecting: AtomicU32,
    /// Increases whenever old samples of a core change, which invalidates cached query results.
    pub changes: CoreCounters,
    pub series_changes: SeriesChanges,
    /// The number of corrupt files of each core. A core updates its number whenever it finds one.
    pub corrupt_files: CoreCounters,
    pub periods: PeriodMerges,
}

/// A number for each core, which only that core sets. The others read it without waking the core.
#[derive(Debug)]
pub struct CoreCounters(Box<[Counter]>);

/// A counter with its own cache line, to avoid false sharing between cores.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Counter(AtomicU64);

impl CoreCounters {
    /// Zero for each core.
    #[must_use]
    pub fn new(cores: u16) -> Self {
        Self((0..cores).map(|_| Counter::default()).collect())
    }

    #[must_use]
    pub fn get(&self, core: CoreId) -> u64 {
        self.0[core.index()].0.load(Ordering::Acquire)
    }

    pub fn set(&self, core: CoreId, value: u64) {
        self.0[core.index()].0.store(value, Ordering::Release);
    }

    /// The value of each core's counter, in the order of the cores.
    pub fn all(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|counter| counter.0.load(Ordering::Acquire))
    }
}
