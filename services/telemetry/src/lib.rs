//! The node's own metrics: every core's plain counters, collected at a scrape and rendered as text.
//!
//! Families that exist in M3's coordinator have M3's names; our own begin with `m3ring_`.
//! Invariant: counters are plain fields of one core, and cores share nothing for counting.

mod bucket;
mod cluster;
mod exposition;
mod families;
mod ha;
pub mod log;
mod m3msg;
mod memory;
#[cfg(test)]
mod reference;
pub mod rejections;
mod relabel;
mod ruler;
mod scrape;
mod scraping;
mod setup;
mod sites;
mod tenants;

pub use cluster::lost_files;
pub use families::render;
pub use ruler::{GroupStats, QueueStats, RulerMemory, RulerStats};
pub use scrape::NodeStats;
pub use scraping::{PoolStats, ScrapingStats};
pub use tenants::TenantStats;

use crate::rejections::RejectionsByCause;
use m3_access::AccessStats;
use m3_bucket::status::BucketStatus;
use m3_bucket::store::StoreStats;
use m3_cluster::topology::Topology;
use m3_coordinator::admission::AdmissionCounts;
use m3_coordinator::cluster::HedgeCounts;
use m3_coordinator::jobs::WindowStats;
use m3_coordinator::queries::QueryCounts;
use m3_coordinator::replica::AntiEntropyStats;
use m3_coordinator::rewrite::RewriteStats;
use m3_coordinator::stats::CallStats;
use m3_dbnode::downsample::DownsampleStats;
use m3_dbnode::snapshots::SnapshotUsage;
use m3_dbnode::storage::{DbNode, FlushStats};
use m3_ha::HaStats;
use m3_http::server::StatsSnapshot;
use m3_io::background::JobStats;
use m3_io::time;
use m3_lines::server::LineStatsSnapshot;
use m3_metric::NamespaceId;
use m3_peer::{LinkCounts, ListenerCounts};
use m3_shard::WriteStats;
use m3_shard::block::BlockName;
use m3_shard::commitlog::writer::LogStats;
use m3_shard::replay::ReplayStats;
use m3_status::problems::{self, Problem};
use m3_status::progress::Progress;
use m3_status::sites::Sites;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The counters of scheduled backups since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct BackupStats {
    /// The time of the last backup, in nanoseconds since the epoch; 0 if there is none.
    pub last_ns: i64,
    pub failures: u64,
    /// Bytes that were stored.
    pub bytes: u64,
    /// The total duration of all backups.
    pub took: Duration,
}

/// The counters of one namespace on one core.
#[derive(Clone, Debug)]
pub struct NamespaceStats {
    pub id: NamespaceId,
    pub writes: WriteStats,
    pub series: u64,
    pub memory_bytes: u64,
    /// The part of that memory that open block files take.
    pub open_file_bytes: u64,
    /// Block files that this core reads.
    pub files: u64,
    pub file_bytes: u64,
    /// Where the first block with samples begins, in memory or on disk.
    pub first_ns: Option<i64>,
    /// The timestamp of the oldest sample in memory.
    pub oldest_in_memory_ns: Option<i64>,
    /// The files of the oldest block within the retention.
    pub oldest_files: Vec<BlockName>,
    /// The number and size of the expired block files that this core will remove.
    pub hidden: (u64, u64),
}

/// The counters of one core's line protocol listeners.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinesStats {
    pub sockets: LineStatsSnapshot,
    /// Samples and values that were accepted.
    pub taken: u64,
    /// Carbon samples that match no rule, and StatsD values that a mapping drops.
    pub unwanted: u64,
    /// Lines and messages that could not be read.
    pub malformed: u64,
    /// Samples that could not be stored.
    pub lost: u64,
    /// Packets that the kernel dropped because the node did not read them in time. Core 0 has the
    /// total of all cores.
    pub packets_dropped: u64,
    pub m3msg: M3msgStats,
}

/// The counters of one core's m3msg listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct M3msgStats {
    pub sockets: LineStatsSnapshot,
    pub stored: u64,
    /// Messages that can never be stored.
    pub rejected: u64,
    pub blackholed: u64,
    /// Messages that the producer has to send again.
    pub unacknowledged: u64,
}

/// The state of relabeling on one core.
#[derive(Clone, Debug, Default)]
pub struct RelabelStats {
    pub rules: u64,
    pub is_file_bad: bool,
    pub rewrites: RewriteStats,
}

/// All counters of one core.
#[derive(Clone, Debug, Default)]
pub struct CoreStats {
    /// How far downsampling has come, and whether this node leads it. Only core 0 sets this.
    pub windows: WindowStats,
    pub election: ElectionStats,
    pub namespaces: Vec<NamespaceStats>,
    pub log: LogStats,
    pub replay: ReplayStats,
    pub calls: CallStats,
    /// The number of running queries, and of slow queries so far.
    pub queries: QueryCounts,
    pub admission: AdmissionCounts,
    /// Reads that were hedged to other replicas because one was slow.
    pub hedges: HedgeCounts,
    /// The counters of the HTTP server of the API.
    pub api: StatsSnapshot,
    /// The counters of the other HTTP servers: the one for `/metrics`, and the aggregator's.
    pub metrics: StatsSnapshot,
    pub lines: LinesStats,
    pub ha: HaStats,
    pub ruler: RulerStats,
    pub scraping: ScrapingStats,
    /// The disk usage against `retentionSize`. Only core 0 sets this, and only if there is a limit.
    pub size: Option<m3_dbnode::retention::SizeReport>,
    pub access: AccessStats,
    pub relabeling: RelabelStats,
    pub tenants: TenantStats,
    /// The background jobs that repeat, by name.
    pub jobs: BTreeMap<&'static str, JobStats>,
    /// Tasks alive.
    pub tasks: u64,
    /// The longest time that a task has lately run without yielding.
    pub longest_stretch: Duration,
    /// Messages waiting in the core's inbox.
    pub backlog: u64,
    /// The number of data files that were missing at the start. Only core 0 sets this.
    pub missing: u64,
    /// The number of shards that have moved to other nodes and are still on disk, and the bytes of
    /// the block files that must be rewritten to remove freed shards.
    pub to_free: (u64, u64),
    /// The counters of scheduled backups. Only core 0 sets this.
    pub backups: BackupStats,
    /// `None` if the node has no bucket.
    pub bucket: Option<StoreStats>,
    /// The state of the bucket. Only core 0 sets this.
    pub bucket_status: Option<BucketStatus>,
    /// The number and size of snapshots. Only core 0 sets this.
    pub snapshots: SnapshotUsage,
    /// Requests whose work panicked.
    pub panics: u64,
    /// Bytes that retention has freed.
    pub expired_bytes: u64,
    /// Bytes that a retention rule has expired, but that are too few to be worth rewriting their
    /// files yet.
    pub postponed_bytes: u64,
    /// Bytes that a retention rule has expired, but that are kept until they have been downsampled.
    pub waiting_bytes: u64,
    /// Block files in which corruption was found.
    pub corrupt_files: u64,
    /// Bytes of block files that were read to detect corruption.
    pub scrubbed_bytes: u64,
    pub flushes: FlushStats,
    pub downsampled: DownsampleStats,
    /// Exemplars, and the bytes of memory they hold.
    pub exemplars: (u64, u64),
    /// Bytes of the commit log that wait for a flush.
    pub unflushed_bytes: u64,
    /// The memory of the samples that queries have loaded from files.
    pub read_batch_bytes: u64,
    /// The anti-entropy counters; `None` on a standalone node.
    pub anti_entropy: Option<AntiEntropyStats>,
    /// Rejected writes by status.
    pub rejections: BTreeMap<u16, RejectionsByCause>,
    /// The counters of outgoing and incoming RPCs; `None` on a standalone node.
    pub peers: Option<(LinkCounts, ListenerCounts)>,
    /// The last heartbeat to each peer. Only core 0 sets this.
    pub heartbeats: Vec<HeartbeatStats>,
    /// The node's membership state. Only core 0 sets this.
    pub cluster: Option<ClusterState>,
    /// The placement, if there is one. Only core 0 sets this.
    pub placement: Option<PlacementStats>,
    /// The counters of remotes and forwarding targets.
    pub sites: Sites,
    pub problems: Vec<Problem>,
    /// The cluster's id, and the digests of the settings that must be equal on its nodes. Only core
    /// 0 sets this.
    pub shared_settings: Option<(String, BTreeMap<String, u32>)>,
}

/// The problems of all cores, each once.
#[must_use]
pub fn problems_of(cores: &[CoreStats]) -> Vec<Problem> {
    problems::merged(cores.iter().flat_map(|core| &core.problems))
}

/// The placement as a node has it.
#[derive(Clone, Debug)]
pub struct PlacementStats {
    /// The node's id.
    pub me: Arc<str>,
    pub topology: Topology,
    /// The replication factor of the storage nodes, even if this node is an aggregator.
    pub replication_factor: u32,
    /// `None` unless shards are moving to the node.
    pub progress: Option<Progress>,
}

/// A node's state in its leader election.
#[derive(Clone, Copy, Debug, Default)]
pub struct ElectionStats {
    /// `None` unless the node should be a candidate. Otherwise the aggregator shard set whose
    /// election it belongs to, or `Some(None)` for the election of the storage nodes.
    pub shard_set: Option<Option<u32>>,
    pub is_leader: bool,
    /// How often the node was elected.
    pub terms: u64,
    /// The time up to which downsampling windows are stored, as last recorded in etcd for this
    /// election.
    pub flushed_ns: Option<i64>,
}

/// The result of the last heartbeat to a peer.
#[derive(Clone, Debug)]
pub struct HeartbeatStats {
    pub node: Arc<str>,
    /// How many seconds the peer's clock is ahead; `None` if it did not respond.
    pub clock_offset_s: Option<f64>,
    /// Whether reads avoid the peer although it is up.
    pub is_avoided: bool,
}

/// A node's membership state, and how current its view of etcd is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    pub is_full_member: bool,
    /// How long the watch on etcd has been failing; `None` if it works.
    pub stale_for: Option<Duration>,
    /// Whether etcd is older than the node's copy of it, as after etcd was restored from a backup.
    pub is_rolled_back: bool,
    /// Whether the node has lost samples that no other replica is known to have.
    pub has_unrecovered_loss: bool,
    /// The newest etcd revision that the node has applied.
    pub revision: u64,
}

impl CoreStats {
    /// Copies the counters of `node` and its coordinator.
    #[must_use]
    pub fn gather(node: &DbNode, calls: CallStats) -> Self {
        let store = node.store();
        let exemplars = store.exemplars();

        let namespaces = store.namespaces().map(|store| {
            let kept_from_ns = store.kept_from(time::wall_ns());
            let kept = || store.volumes().all().filter(|name| name.last_ns >= kept_from_ns);
            let start_ns = kept().map(|name| name.start_ns).min();
            // A file that holds several merged blocks may begin with blocks that have already
            // expired.
            let visible_ns = start_ns.map(|ns| ns.max(store.block_bounds(kept_from_ns.max(ns)).0));
            let head_start_ns = store.head().range_ns.map(|(first, _)| first);

            NamespaceStats {
                id: store.id(),
                writes: store.stats(),
                series: u64::from(store.series_count()),
                memory_bytes: store.memory_bytes(),
                open_file_bytes: store.volumes().memory_bytes(),
                files: store.volumes().all().count() as u64,
                file_bytes: store.volumes().disk_bytes(),
                first_ns: visible_ns.into_iter().chain(head_start_ns).min(),
                oldest_in_memory_ns: store.oldest_in_memory_ns(),
                oldest_files: kept().filter(|n| Some(n.start_ns) == start_ns).copied().collect(),
                hidden: node.retention.hidden(store.id()),
            }
        });

        Self {
            namespaces: namespaces.collect(),
            log: node.log().stats(),
            calls,
            tasks: m3_io::task::live_tasks() as u64,
            longest_stretch: m3_io::task::longest_stretch(),
            panics: m3_io::panics::caught(),
            expired_bytes: node.retention.expired_bytes.get(),
            postponed_bytes: node.retention.postponed_bytes.get(),
            waiting_bytes: node.retention.waiting_bytes.get(),
            corrupt_files: node.files.corrupt_files.get(),
            scrubbed_bytes: node.scrubber.scrubbed_bytes.get(),
            flushes: node.flusher.stats(),
            downsampled: node.windows.downsampler().stats(time::wall_ns()),
            unflushed_bytes: node.log().bytes_since_cut(),
            read_batch_bytes: node.read_batch_bytes(),
            exemplars: (exemplars.len() as u64, exemplars.memory_bytes() as u64),
            ..Self::default()
        }
    }
}
