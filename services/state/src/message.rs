//! Messages between cores about the node itself: its lifecycle, settings and counters. Requests on
//! data are `m3_coordinator::message::Message`.

use crate::ruler::RulerMessage;
use crate::scrape::ScrapeMessage;
use m3_access::Rules;
use m3_cluster::admin::{AdminReply, AdminRequest};
use m3_config::SizeLimit;
use m3_config::relabel_file::RelabelingChange;
use m3_coordinator::cluster::Heartbeat;
use m3_coordinator::rpc::{
    AggregateStatsd, GetStatsdStatus, RpcError, StatsdRejections, StatsdStatus,
};
use m3_coordinator::usage::Usage;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::error::SnapshotError;
use m3_dbnode::replica::Period;
use m3_dbnode::retention::{SizePressure, SizeReport};
use m3_dbnode::snapshots::SNAPSHOTS_MAX;
use m3_dbnode::storage::SnapshotJob;
use m3_formats::statsd::Values;
use m3_ha::arbiter::{Decision, Request};
use m3_ha::election::Election;
use m3_http::api::InfluxDatabase;
use m3_io::ReplyTo;
use m3_io::time::Monotonic;
use m3_metric::NamespaceId;
use m3_metric::family::{FamilyFilter, FamilyMetadata};
use m3_peer::HandedConnection;
use m3_shard::commitlog::SegmentId;
use m3_status::ClusterView;
use m3_telemetry::CoreStats;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a client waits until this node has adopted its change.
pub const ADOPTED_WITHIN: Duration = Duration::from_secs(5);

/// A deleted namespace that gets its data back if it is created again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedNamespace {
    pub id: NamespaceId,
    pub name: String,
    /// How much longer its data stays on disk, in milliseconds of the node's uptime.
    pub left_ms: u64,
}

/// A message between cores about the node.
pub enum NodeMessage {
    /// An admin request, to core 0, which keeps the KV.
    Admin(AdminRequest, ReplyTo<AdminReply>),
    /// The first message to each core: the catalog, and the block files that the start has found.
    Prepare(Arc<Catalog>, Arc<m3_shard::BlockListing>, ReplyTo<()>),
    /// Use this catalog of namespaces from now on. From core 0 to all.
    Catalog(Arc<Catalog>, ReplyTo<()>),
    /// Store metric metadata. To core 0.
    Families(Vec<FamilyMetadata>),
    /// The label bytes of some series that were written to an Influx database. To core 0.
    Database(Box<InfluxDatabase>, Vec<Vec<u8>>),
    /// Return metric metadata, as JSON. To core 0.
    FindFamilies(FamilyFilter, ReplyTo<String>),
    /// Aggregate values of StatsD metrics that the receiving core owns.
    Statsd(Box<StatsdRequest>),
    /// A request about HA pairs. To core 0, and only if they are enabled.
    Ha(Box<HaRequest>),
    /// A message about recording and alerting rules.
    Ruler(Box<RulerMessage>),
    Scrape(Box<ScrapeMessage>),
    /// A request about the record of deletions. To core 0.
    Deletions(Box<DeletionRequest>),
    /// No more lines will arrive: store what is buffered. From core 0 to all, once all have
    /// drained.
    FinishLines(ReplyTo<()>),
    /// Return the deleted namespaces whose data are on disk. To core 0.
    Deleted(ReplyTo<Vec<DeletedNamespace>>),
    /// Return which metrics queries read. To core 0.
    Usage(ReplyTo<Usage>),
    /// Reset the record of which metrics queries read. To core 0.
    ResetUsage(ReplyTo<()>),
    /// Create a snapshot and return its name; `true` skips what is not in block files yet. To core
    /// 0.
    Snapshot(bool, ReplyTo<Result<String, SnapshotFailure>>),
    /// Add the core's part to a snapshot. From core 0 to all.
    JoinSnapshot(Box<SnapshotJob>),
    /// Remove the snapshot of this name and return whether there was one. To core 0.
    RemoveSnapshot(String, ReplyTo<Result<bool, SnapshotFailure>>),
    /// Return the core's counters.
    Stats(ReplyTo<Box<CoreStats>>),
    /// All samples that the core replayed are in block files. Lists the corrupt segments, which are
    /// kept for an operator to examine. To core 0.
    Flushed(Vec<SegmentId>),
    /// The commit logs of earlier runs are released. From core 0 to all.
    OldLogsGone,
    /// Use these access rules from now on. From core 0 to all.
    Access(Arc<Rules>),
    /// The file of relabeling rules has changed. From core 0 to all.
    Relabeling(RelabelingChange, ReplyTo<()>),
    /// The cluster view has changed. From core 0 to all.
    Cluster(Arc<ClusterView>, ReplyTo<()>),
    /// Respond when the documents of this etcd revision are adopted. To core 0.
    CatchUp(u64, ReplyTo<Result<(), NotAdopted>>),
    /// Give up the samples that no replica could restore. To core 0.
    AcceptLoss(ReplyTo<Result<AcceptedLoss, NotAccepted>>),
    /// Put the configured retentions into force, whatever they hide. To core 0.
    ForceRetention(ReplyTo<Result<(), NotInForce>>),
    /// Apply `retentionSize` now, since a flush has ended. To core 0.
    CheckSize(ReplyTo<()>),
    /// Return what this `retentionSize` and `retentionSizeKeep` would do. To core 0.
    TrySize(SizeLimit, Duration, ReplyTo<io::Result<SizeReport>>),
    /// Return a time before which no downsampling window needs to be recomputed. From core 0 to
    /// all.
    DirtyFrom(ReplyTo<i64>),
    /// Return the blocks with samples that are in no file yet; `None` during the replay. From core
    /// 0 to all.
    UnflushedBlocks(ReplyTo<Option<Vec<Period>>>),
    /// Return an upper bound on the disk space that compactions can free. From core 0 to all.
    CompactableBytes(ReplyTo<u64>),
    /// From now on, act on this pressure from `retentionSize`. From core 0 to all.
    SizePressure(SizePressure, ReplyTo<()>),
    /// Free what has expired now. From core 0 to all.
    Expire(ReplyTo<()>),
    /// Finish the running downsampling job and hand the leadership to another node. To core 0.
    Resign(ReplyTo<()>),
    /// The node is about to stop: resign, and do not campaign again. To core 0.
    Withdraw(ReplyTo<()>),
    /// Another node has responded to a heartbeat. From core 0 to all.
    Heartbeat(Arc<str>, Heartbeat),
    /// Take over a connection of another node, which the sender has accepted.
    Adopt(HandedConnection),
    /// Start to listen, with this cluster view. From core 0 to the others.
    Serve(Option<Arc<ClusterView>>),
    /// Respond when all cores have sent this. To core 0.
    Barrier(ReplyTo<()>),
    /// The node is about to stop: flush until the commit log has at most the given number of bytes,
    /// or until the given deadline, and respond with the log's size. From core 0 to all.
    ShortenLog(u64, Monotonic, ReplyTo<u64>),
    /// Accept no more requests, and respond when those in progress are done. From core 0 to all.
    Drain(ReplyTo<()>),
    /// Close the commit log and exit. From core 0 to all, once all have drained.
    Close,
}

impl From<ScrapeMessage> for NodeMessage {
    fn from(message: ScrapeMessage) -> Self {
        Self::Scrape(Box::new(message))
    }
}

/// StatsD values that another core of this node has received.
pub enum StatsdRequest {
    /// Add these values to the current interval, on a node that aggregates by itself.
    Values(Values),
    /// Add forwarded values, on a node that owns their metrics in a cluster.
    Aggregate(AggregateStatsd, ReplyTo<Result<StatsdRejections, RpcError>>),
    /// Respond to another owner's poll for the status of intervals.
    Status(GetStatsdStatus, ReplyTo<Result<StatsdStatus, RpcError>>),
}

/// What a core needs of the elections of HA pairs.
pub enum HaRequest {
    /// Decide a replica's claim to sample times.
    Claim(Request, ReplyTo<Decision>),
    /// Return the elections of all pairs.
    Elections(ReplyTo<Vec<Election>>),
}

/// A deletion, as the KV store has it (`cluster/FORMAT.md`).
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deletion {
    /// The selectors of the deleted series. Empty if the site was not involved in forwarding at the
    /// time.
    pub selectors: Vec<String>,
    pub start_ms: i64,
    /// Inclusive, and not after `at_ns`.
    pub end_ms: i64,
    pub at_ns: i64,
}

/// A request about the recorded deletions, against which samples from other sites are checked.
pub enum DeletionRequest {
    /// Record a deletion.
    Record(Deletion, ReplyTo<()>),
    /// Return the deletions that cover any time at or after this one, in milliseconds.
    List(i64, ReplyTo<Vec<Deletion>>),
}

/// The wait for this node to adopt a change in etcd has timed out.
#[derive(Debug, thiserror::Error)]
#[error(
    "the change is stored in etcd, but this node has not adopted it after {ADOPTED_WITHIN:?}; its \
     log says why"
)]
pub struct NotAdopted;

/// Why a snapshot was not created or removed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFailure {
    #[error(
        "there are {SNAPSHOTS_MAX} snapshots, the most that a node has: remove one with DELETE \
         /api/v1/admin/tsdb/snapshot/NAME"
    )]
    TooMany,
    #[error("the snapshot failed: the node is stopping")]
    Stopping,
    #[error("the snapshot failed: {0}")]
    Core(#[from] SnapshotError),
    #[error("the snapshot failed: {0}")]
    Io(#[from] io::Error),
}

impl NodeMessage {
    /// The kind of message, for the log.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Admin(..) => "admin",
            Self::Prepare(..) => "prepare",
            Self::Catalog(..) => "catalog",
            Self::Families(_) => "families",
            Self::Database(..) => "database",
            Self::FindFamilies(..) => "find families",
            Self::Statsd(_) => "statsd",
            Self::Ha(_) => "HA pairs",
            Self::Ruler(_) => "ruler",
            Self::Scrape(_) => "scrape",
            Self::CheckSize(_) => "check size",
            Self::TrySize(..) => "try size",
            Self::DirtyFrom(_) => "dirty from",
            Self::UnflushedBlocks(_) => "unflushed blocks",
            Self::CompactableBytes(_) => "compactable bytes",
            Self::SizePressure(..) => "size pressure",
            Self::Expire(_) => "expire",
            Self::Deletions(_) => "deletions",
            Self::FinishLines(_) => "finish lines",
            Self::Deleted(_) => "deleted",
            Self::Usage(_) => "usage",
            Self::ResetUsage(_) => "reset usage",
            Self::Snapshot(..) => "snapshot",
            Self::JoinSnapshot(_) => "join snapshot",
            Self::RemoveSnapshot(..) => "remove snapshot",
            Self::Stats(_) => "stats",
            Self::Flushed(_) => "flushed",
            Self::OldLogsGone => "old logs gone",
            Self::Access(_) => "access",
            Self::Relabeling(..) => "relabeling",
            Self::Cluster(..) => "cluster",
            Self::CatchUp(..) => "catch up",
            Self::AcceptLoss(_) => "accept loss",
            Self::ForceRetention(_) => "force retention",
            Self::Resign(_) => "resign",
            Self::Withdraw(_) => "withdraw",
            Self::Heartbeat(..) => "heartbeat",
            Self::Adopt(_) => "adopt",
            Self::Serve(_) => "serve",
            Self::Barrier(_) => "barrier",
            Self::ShortenLog(..) => "shorten log",
            Self::Drain(_) => "drain",
            Self::Close => "close",
        }
    }
}

/// The lost data that a node has stopped trying to recover, at an operator's request.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AcceptedLoss {
    /// Whether it had lost samples of unknown series and times.
    pub lost_samples: bool,
    /// How many corrupt block files it has deleted.
    pub corrupt_files: usize,
}

/// Why a loss cannot be accepted.
#[derive(Debug, thiserror::Error)]
pub enum NotAccepted {
    #[error("this node has no shards of a cluster: use the node that m3ring cluster status names")]
    NoReplica,
    #[error(
        "this node is still trying to restore its samples from the other replicas: start all of \
         them, if necessary with empty data directories, and wait until m3ring cluster status \
         names this node"
    )]
    Bootstrapping,
    #[error("the node is stopping")]
    Stopping,
    #[error("the node cannot record that its loss is accepted: {0}")]
    NotSaved(Box<dyn std::error::Error + Send + Sync>),
}

/// Why the configured retentions were not put into force.
#[derive(Debug, thiserror::Error)]
pub enum NotInForce {
    #[error("no change of retention is waiting: the configured one is in force")]
    Unchanged,
    #[error(
        "the configured change of retention is not in force, because it would hide {percent}% of \
         the stored bytes. Check it with POST /api/v1/retention/dry-run. If it is right, add \
         force: true to the rule, or call POST /api/v1/retention/force"
    )]
    NeedsForce { percent: u64 },
    #[error(
        "retentionSize is not in force, because it would delete {percent}% of the stored bytes for \
         good. If that is right, call POST /api/v1/retention/force. Until then no size limit \
         applies"
    )]
    SizeNeedsForce { percent: u64 },
    #[error(
        "retention by selector or tenant begins when all nodes are up and run a release that has \
         it: {0}"
    )]
    NodeMissing(String),
    #[error("the configured change of retention is not in force yet: {0}")]
    Failed(Box<dyn std::error::Error + Send + Sync>),
}
