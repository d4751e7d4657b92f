//! Messages between the coordinators of a node's cores: a closed enum, one message for each core
//! and request. Samples to store have an inbox of their own ([`crate::ShareJob`]).
//!
//! If an inbox is full, the sender waits, so back-pressure reaches the client's socket; no message
//! is dropped. Every message carries its reply channel.

pub mod bucket;
pub mod forward;
pub mod replica;
pub mod retention;
pub mod windows;

use crate::CoordinatorError;
use crate::queries::TrackerRequest;
use crate::rpc::{
    GetTenantUsage, Job, ReportTenants, TenantUsageList, TenantsReported, WindowStatus,
};
use crate::usage::Uses;
use forward::ForwardMessage;
use m3_dbnode::error::{DeleteError, FetchError};
use m3_dbnode::request::{
    CoreRequest, EraseJob, EvaluateFragment, FindExemplars, LateRequest, LateResponse, ReadRaw,
    ReadSeries, SearchLabels, StoreExemplars,
};
use m3_dbnode::storage::inventory::InventoryJob;
use m3_dbnode::storage::{PurgeResult, RewrittenFile};
use m3_dbnode::tenant::QueryOwner;
use m3_io::{CoreId, ReplyTo};
use m3_metric::{Matcher, NamespaceId, ShardSet};
use m3_shard::block::BlockError;
use m3_shard::tombstones::{FileNumber, Tombstone};
use replica::ReplicaMessage;
use retention::RetentionMessage;
use std::collections::BTreeMap;
use std::sync::Arc;
use windows::WindowsMessage;

/// A request of one core to another.
pub enum Message {
    /// Do a part of the work on the bucket. From core 0.
    BucketTask(Box<bucket::CoreTask>),
    /// A request to the bucket manager, which runs on core 0.
    Bucket(Box<bucket::BucketRequest>),
    /// Do a part of write forwarding.
    Forward(Box<ForwardMessage>),
    /// Do a part of anti-entropy, of a bootstrap or of a digest read.
    Replica(ReplicaMessage),
    /// Store exemplars of series that the receiving core owns. The response is how many of them are
    /// stored.
    WriteExemplars(CoreRequest<StoreExemplars>),
    /// Find exemplars.
    Exemplars(CoreRequest<FindExemplars>),
    /// Evaluate fragments of queries over this core's series.
    Fragments(Vec<CoreRequest<EvaluateFragment>>),
    /// Do a part of a query's evaluation that needs no storage.
    Compute(ComputeRequest),
    /// Search labels or series.
    Metadata(CoreRequest<SearchLabels>),
    /// Read whole series.
    Read(CoreRequest<ReadSeries>),
    /// Read series as storage has them, for another replica.
    Raw(CoreRequest<ReadRaw>),
    /// Delete series, on all cores and on disk. To core 0.
    Delete(Box<DeleteJob>, ReplyTo<Result<(), CoordinatorError>>),
    /// Remove deleted samples from the disk. To core 0.
    Clean(ReplyTo<Result<(), CoordinatorError>>),
    /// Delete samples from memory. From core 0 to all.
    Erase(Box<EraseJob>),
    /// Use these tombstones from now on. From core 0 to all.
    Tombstones(NamespaceId, Arc<Vec<Tombstone>>, ReplyTo<()>),
    /// Rewrite the block files that have deleted samples. From core 0 to all.
    Purge(NamespaceId, ReplyTo<Result<PurgeResult, BlockError>>),
    /// Switch to these rewritten files. They have no samples that the tombstones up to this number
    /// cover. From core 0 to all.
    Rewritten(NamespaceId, Arc<Vec<RewrittenFile>>, u64, ReplyTo<()>),
    /// Do a part of freeing shards that have moved away. From core 0 to all.
    Free(FreeMessage),
    /// Do a part of the work of retention rules.
    Retention(Box<RetentionMessage>),
    /// Forget ordinals that are about to become invalid, and respond when no write in progress has
    /// any.
    ForgetOrdinals(StaleOrdinals, ReplyTo<()>),
    /// Report or update the backlog of closed windows to recompute. From core 0 to all.
    LateWindows(LateRequest, ReplyTo<LateResponse>),
    /// Do a part of downsampling.
    Windows(Box<WindowsMessage>),
    /// Return the node's status for a job. To core 0.
    JobStatus(Job, ReplyTo<Option<WindowStatus>>),
    /// Report what the storage holds.
    Inventory(InventoryJob),
    /// List the core's queries, or cancel one.
    Queries(TrackerRequest),
    /// For the result cache: return the number of the core's last change to samples old enough to
    /// be cached.
    LastChange(ReplyTo<u64>),
    /// Return the metrics that queries read since the last such message. From core 0 to all.
    Uses(ReplyTo<Uses>),
    /// A request about the usage of tenants.
    Tenants(TenantMessage),
}

/// A part of a query's evaluation, with its input.
pub struct ComputeRequest {
    pub(crate) job: m3_query::Job,
    pub(crate) owner: Option<QueryOwner>,
    pub(crate) reply: ReplyTo<Result<(), FetchError>>,
}

pub enum TenantMessage {
    /// Deliver a node's report on its tenants. To core 0.
    Report(ReportTenants, ReplyTo<TenantsReported>),
    /// Return the usage of tenants. To core 0.
    Usage(GetTenantUsage, ReplyTo<TenantUsageList>),
    /// Return the bytes in block files by the value of this label. From core 0 to all.
    StoredBytes(String, ReplyTo<Result<BTreeMap<String, u64>, FetchError>>),
}

const _: () = assert!(size_of::<Message>() <= 256, "a message is moved often: box what is large");

impl From<RetentionMessage> for Message {
    fn from(message: RetentionMessage) -> Self {
        Self::Retention(Box::new(message))
    }
}

/// A core's part in freeing shards that have moved to other nodes.
pub enum FreeMessage {
    /// Number the next block files above this one, and return the number of the last file.
    SkipFiles(u32, ReplyTo<u32>),
    /// Drop these shards from memory, and return the last file that may have samples of them.
    Drop(Arc<ShardSet>, ReplyTo<Result<FileNumber, DeleteError>>),
    /// Evict the dropped series and release the commit log, in the background.
    CleanUp(ReplyTo<()>),
    /// Return whether the work that [`Self::CleanUp`] started has finished.
    IsCleanedUp(ReplyTo<bool>),
    /// Rewrite some of the block files that have freed shards.
    Rewrite(NamespaceId, ReplyTo<PurgeResult>),
}

/// Names the series ordinals that routers must forget: those of one core in one namespace.
#[derive(Clone, Debug)]
pub struct StaleOrdinals {
    /// For a core of another node: that node's id, and the core's new round of ordinals. `None` for
    /// a core of this node.
    pub(crate) peer: Option<(Arc<str>, u64)>,
    pub(crate) core: CoreId,
    pub(crate) namespace: NamespaceId,
}

/// Series of which samples are to be deleted.
#[derive(Clone)]
pub struct DeleteJob {
    /// In all of these namespaces.
    pub namespaces: Vec<NamespaceId>,
    /// Selectors; their union is deleted.
    pub selectors: Vec<Vec<Matcher>>,
    /// The first deleted millisecond since the epoch.
    pub start_ms: i64,
    /// The last deleted millisecond since the epoch.
    pub end_ms: i64,
    /// In a cluster: the time of the request by the coordinator's clock, which is at least
    /// `end_ms`. Zero on a standalone node.
    pub stamp_ms: i64,
}
