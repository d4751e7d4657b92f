//! The requests and responses between nodes. Data requests are those of `m3_dbnode::request`.
//!
//! A `message!` can gain and lose fields. A `record!` is a value inside one, and never changes.
//!
//! A field named `settings` is the digest of the sender's namespaces and rules. `epoch` and
//! `owners` are the epoch and the digest of the shard owners of the placement that the request was
//! planned with. A replica rejects a request if its own differ.

use super::{Cause, RpcError};
use crate::result_cache::Change;
use m3_bucket::inventory::Offer;
use m3_cluster::topology::journal::JournalPosition;
use m3_dbnode::downsample::{Progress, WindowJob};
use m3_dbnode::error::FetchError;
use m3_dbnode::forward::{SampleSet, TargetId, TenantSpan};
use m3_dbnode::message;
use m3_dbnode::replica::files::FileGroup;
use m3_dbnode::replica::{DigestRange, Period, ShardDigests};
use m3_dbnode::request::{Request, WriteResponse};
use m3_dbnode::wire::StoreSamples;
use m3_metric::wire::{Reader, Wire, WireError, record};
use m3_metric::{Labels, Matcher, NamespaceId, ShardSet, Span};
use m3_peer::LinkError;
use m3_shard::tombstones::Deletion;
use m3_shard::{Admission, ShardRange};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Defines structs with public fields, and implements their encoding by `message!`.
macro_rules! messages {
    ($($(#[$meta:meta])* $name:ident {
        $($(#[$doc:meta])* $field:ident: $type:ty = $tag:tt),* $(,)?
    })+) => {$(
        $(#[$meta])*
        #[derive(Debug)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type),*
        }

        message!($name { $($field = $tag),* });
    )+};
}
pub(super) use messages;

// Reads and writes.
messages! {
    /// The response to a request that only succeeds or fails.
    Empty {}

    /// Precedes a data request that reads.
    #[derive(Default)]
    ReadHeader {
        /// The nodes whose samples the receiver merges with its own. For a search, those whose
        /// deletions it applies first.
        second: Vec<String> = 1,
        /// How many series each core may read; empty if the request has one limit for all.
        series_max: Vec<u64> = 2,
        owners: u32 = 3,
        settings: Option<u32> = 4,
        epoch: i64 = 5,
        tenant: Option<ReadTenant> = 6,
        /// Whether a read without a tenant is for a rule or a window, and not for a client.
        is_internal: bool = 7,
        /// As in [`GetChanges`].
        metrics: Vec<String> = 8,
    }

    /// The tenant that a read is charged to, as in `QueryOwner`.
    #[derive(Clone)]
    ReadTenant { name: String = 1, is_for_rule: bool = 2, is_exclusive: bool = 3 }

    /// Precedes the results of a read.
    ReadStatus {
        /// For the result cache: the node's change counters before it read.
        changes: Vec<Change> = 1,
        error: Option<ReadError> = 2,
        /// The cause of a [`ReadError::Node`] in `error`. It is sent separately, because the
        /// encoding of that error cannot gain a field.
        cause: Cause = 3,
    }

    /// Precedes the samples that a core of a replica is to store.
    WriteHeader {
        /// The storing core's round (the time between two of its evictions) in which the samples'
        /// ordinals are valid; 0 if all samples name their series by labels.
        round: u64 = 1,
        batch: BatchHeader = 2,
        owners: u32 = 3,
        settings: Option<u32> = 4,
        epoch: i64 = 5,
        /// As in the samples' `Destination`.
        is_forwarded: bool = 6,
        is_only_copy: bool = 7,
        /// How long the receiver may defer the write, so that it shares a disk sync with other
        /// writes.
        delay_max_ms: u32 = 8,
    }

    WriteAck {
        /// The storing core's current round, in which the ordinals in `result` are valid.
        round: u64 = 1,
        /// `None` if the samples were ignored because their ordinals are no longer valid.
        result: Option<WriteResponse> = 2,
        /// Why the result has samples to retry, if it has any.
        cause: Cause = 3,
    }

    /// Check series of one core against the series limit.
    AdmitSeries {
        namespace: NamespaceId = 1,
        series: Vec<Labels> = 2,
        /// The core that owns the series; `None` means the core that receives the request.
        core: Option<u32> = 3,
    }

    SeriesAdmitted {
        /// In the order of the series; `None` if the node has no limit.
        admissions: Option<Vec<Admission>> = 1,
    }

    ExemplarsStored { count: u64 = 1 }

    /// Forget the ordinals that a core of the sender handed out before `round`.
    ForgetOrdinals { core: u32 = 1, namespace: NamespaceId = 2, round: u64 = 3 }

    /// Return the node's change counters, by which the result cache validates its entries.
    GetChanges {
        /// Only the changes that concern this tenant.
        tenant: Option<String> = 1,
        /// Only the changes that concern these metrics, if there are any. Release 4205cfd ignores
        /// this.
        metrics: Vec<String> = 2,
    }
    LastChanges { changes: Vec<Change> = 1 }

    /// Carry out a [`crate::message::DeleteJob`].
    DeleteSeries {
        namespaces: Vec<NamespaceId> = 1,
        selectors: Vec<Vec<Matcher>> = 2,
        start_ms: i64 = 3,
        end_ms: i64 = 4,
        stamp_ms: i64 = 5,
        settings: Option<u32> = 6,
        epoch: i64 = 7,
    }

    /// Remove deleted samples from the disk.
    CleanTombstones {}
}

// Anti-entropy.
messages! {
    /// Precedes a request for one core. Such requests use the node's main connection and not one
    /// for writes, so that a large response never delays the acknowledgment of a write.
    CoreHeader {
        /// The receiving core, identified by the range of shards that it owns on its node.
        core: ShardRange = 1,
        settings: Option<u32> = 2,
        epoch: i64 = 3,
        /// Whether the request is part of a shard move to the sender. A node that has lost samples
        /// rejects such a request.
        is_move: bool = 4,
        /// Whether the sender has a bucket and adopts objects. A sender without one would mistake
        /// the receiver's local samples for all of its data.
        has_bucket: bool = 5,
    }

    /// Return the journal entries from `position` on that concern `reader`.
    ReadJournal {
        position: Option<JournalPosition> = 1,
        reader: Recipient = 2,
        /// Whether to return all entries, whomever they concern and however young they are.
        lists_all: bool = 3,
    }

    JournalPage {
        /// Where the next read starts.
        position: JournalPosition = 1,
        /// `None` if the journal does not reach back far enough.
        entries: Option<Vec<JournalEntry>> = 2,
        is_catching_up: bool = 3,
    }

    GetJournalState {}

    /// A summary of a node's journals. While it stays the same, they have no new entries, and the
    /// node's placement and settings are unchanged, so a peer need not read them again.
    #[derive(Clone, Copy, PartialEq, Eq)]
    JournalState {
        incarnation: u64 = 1,
        /// Grows with every entry in the journal of any core.
        entries: u64 = 2,
        epoch: i64 = 3,
        settings: Option<u32> = 4,
    }

    /// List the core's blocks.
    ListBlocks {
        /// Whether to list expired blocks and those of deleted namespaces too.
        with_hidden: bool = 1,
        /// Whether to list each block of a merged period separately. Release ce4b025 does not ask
        /// for that: it would consider such a block received as soon as it had one late file of the
        /// block.
        divides_periods: bool = 2,
    }

    /// Return the checksum of each shard in a range.
    GetChecksums { range: DigestRange = 1, with_hidden: bool = 5 }
    Checksums { by_shard: ShardDigests = 1 }

    /// Return the series in a range, except those with one of these digests.
    PullSeries { range: DigestRange = 1, digests: Vec<u64> = 2, with_hidden: bool = 5 }

    /// Return the ids of the write batches in the journals since each cursor that have samples in
    /// `periods`. The response is `None` if the node cannot tell, or must not be read.
    ReadDigest {
        owners: u32 = 1,
        periods: Vec<Period> = 2,
        cursors: Vec<JournalCursor> = 3,
        settings: Option<u32> = 4,
        epoch: i64 = 5,
        /// As in [`GetChanges`].
        tenant: Option<String> = 6,
        metrics: Vec<String> = 7,
    }

    #[derive(Clone)]
    JournalDigest {
        /// One list for each cursor.
        batches: Vec<Vec<BatchId>> = 1,
        /// For the result cache: the node's change counters before it read its journals.
        changes: Vec<Change> = 2,
        /// The node's deletions in the periods.
        deletions: Vec<Deletion> = 3,
    }

    /// Return all deletions, unless their digest equals `digest`, which means that the sender has
    /// them already.
    ListDeletions { digest: u64 = 1 }
    DeletionList { deletions: Vec<Deletion> = 1 }
}

// Block files.
messages! {
    /// List the core's files.
    ListFiles {
        /// If set, list the node's objects in the bucket instead, and omit them if they have this
        /// digest. Only for core 0.
        objects_unless: Option<u64> = 1,
    }
    FileList {
        groups: Vec<FileGroup> = 1,
        /// `None` from a node that has no bucket, or whose release knows none.
        objects: Option<ObjectList> = 2,
    }

    /// What a node has in its bucket.
    ObjectList {
        url: String = 1,
        /// Whether it has reached the bucket since its start.
        is_verified: bool = 2,
        is_downloading: bool = 3,
        /// Whether its local files may have samples that its objects have too.
        has_untrimmed: bool = 4,
        digest: u64 = 5,
        /// The objects that peers may adopt. Empty if the request named the current `digest`.
        offers: Vec<Offer> = 6,
        /// Whether it has objects that it cannot offer until their stubs are restored.
        has_corrupt_stubs: bool = 7,
    }

    /// Prepare block files with the samples of `shards` from the files of `block` and `part`, to be
    /// read with [`ReadPiece`]. The response is `None` if the core cannot do that.
    OfferFiles { block: Period = 1, part: ShardRange = 2, shards: Arc<ShardSet> = 3 }

    /// Return bytes of a file of an offer.
    ReadPiece { offer: u64 = 1, file: usize = 2, offset: u64 = 3, len: u64 = 4 }
}

/// Store the shares of a batch on the cores that own their series.
#[derive(Debug)]
pub struct NodeWrite {
    pub shares: Vec<CoreShare>,
}

#[derive(Debug)]
pub struct CoreShare {
    pub core: u32,
    pub header: WriteHeader,
    pub samples: StoreSamples,
}

#[derive(Debug)]
pub struct NodeWriteAcks {
    /// In the order of the shares.
    pub acks: Vec<WriteAck>,
}

// These are records and not messages, so that the samples are not copied to encode a field. Their
// headers are messages, and can still gain fields.
record!(NodeWrite { shares });
record!(CoreShare { core, header, samples });
record!(NodeWriteAcks { acks });

/// Bytes of a block file, encoded with their length first.
#[derive(Debug)]
pub struct FilePiece(pub Vec<u8>);

impl Wire for FilePiece {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.len().write(out);
        out.extend_from_slice(&self.0);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = from.len(1)?;
        Ok(Self(from.take(len)?.to_vec()))
    }
}

// Downsampling. Windows are identified by their end times.
messages! {
    /// Return the node's status for one resolution; `None` if it has closed no such window.
    GetWindowStatus { resolution: Span = 1 }

    #[derive(Clone)]
    WindowStatus {
        /// The last window that the node has closed. A sample that arrives for a closed window is
        /// recorded as late.
        closed_ns: i64 = 1,
        /// The last window that is due by the node's clock.
        due_ns: i64 = 2,
        progress: Progress = 3,
        /// The digest of the node's rules and namespaces.
        rules: u32 = 4,
        /// The node with the lowest rank leads. A node's rank rises with each consecutive job that
        /// fails, and is otherwise lowest for the elected leader.
        rank: u32 = 5,
        /// Whether the node is running a job, or about to.
        is_busy: bool = 6,
        /// The best candidate for leader among the nodes that this node reaches.
        best: Option<Candidate> = 7,
    }

    /// Recompute the first windows of a job. Sent to the downsampling leader.
    Recompute { job: WindowJob = 1 }

    Recomputed {
        /// The last window that was recomputed.
        until_ns: i64 = 1,
        /// The last window that was ever computed. Later windows need no recomputing: they will
        /// include the changes when they are first computed.
        computed_ns: i64 = 2,
    }

    /// Return the windows that wait to be recomputed.
    GetLateWindows {}
    LateWindows {
        /// The late-windows file of each core.
        records: Vec<Vec<u8>> = 1,
    }
}

// Write forwarding.
messages! {
    /// Return the node's status for one target; `None` if it has no such target.
    GetTargetStatus { target: TargetId = 1 }

    /// Send a target a request without samples, and fail unless it accepts that.
    ProbeTarget { target: TargetId = 1 }

    /// The response to a `LateSamplesRequest`: the sets of all cores.
    LateSampleSets { sets: Vec<SampleSet> = 1 }

    /// The response to a `BacklogRequest`; `None` from a core that has not stored the change.
    TenantBacklogs { cores: Vec<Option<Vec<TenantSpan>>> = 1 }
}

// The node itself.
messages! {
    /// Respond once the node has adopted this revision of etcd.
    AwaitRevision { revision: u64 = 1 }

    /// Return the node's part of `/api/v1/status/cluster`, in the JSON of that route.
    GetReport {}

    /// Return the node's copy of etcd, as its file has it.
    GetEtcdCopy {}

    /// Adopt this copy of etcd if it is newer than the node's.
    PutEtcdCopy { bytes: Vec<u8> = 1 }

    /// Decide the claim of an HA pair's replica, in JSON, for a node that cannot reach etcd.
    ClaimHaTerm { bytes: Vec<u8> = 1 }

    /// A request about recording and alerting rules, in JSON.
    CallRuler { bytes: Vec<u8> = 1 }

    /// A request about scrape targets, in JSON.
    CallScraper { bytes: Vec<u8> = 1 }

    /// Request the metrics of a target that the receiver has discovered too.
    FetchTarget { id: u64 = 1 }

    FetchedTarget { is_reached: bool = 1, content_type: String = 2, body: Vec<u8> = 3 }

    /// Report what a retention policy would do to the node's samples. Both are JSON.
    MeasureRetention { policy: Vec<u8> = 1, is_estimate: bool = 2 }

    /// A document that has a format of its own.
    Document { bytes: Vec<u8> = 1 }

    /// List the running queries.
    ListQueries {}
    QueryList { queries: Vec<ActiveQuery> = 1 }

    ActiveQuery {
        duration: Duration = 1,
        /// The query's entry in `/api/v1/status/active_queries`.
        json: String = 2,
        /// Who may see the entry, besides administrators.
        owner: String = 3,
    }

    CancelQuery { id: u64 = 1 }
    QueryCanceled { was_running: bool = 1 }

    /// A heartbeat, or an exchange of metric metadata.
    #[derive(Default)]
    HeartbeatRequest {
        /// The version of the receiver's metadata that the sender has.
        has: Option<MetadataVersion> = 1,
        families: Option<String> = 2,
        /// Whether the response should leave out the metric metadata, so that it is small.
        is_brief: bool = 3,
        /// The last checkpoint of the receiver that the sender has seen.
        seen: Option<Checkpoint> = 4,
    }

    #[derive(Default)]
    HeartbeatResponse {
        clock_ns: i64 = 1,
        version: MetadataVersion = 2,
        families: Option<String> = 3,
        /// The last checkpoint of the requesting node that this one has seen.
        seen: Option<Checkpoint> = 4,
        checkpoint: Option<Checkpoint> = 5,
        settings: Option<u32> = 6,
        /// How many changes the node's local copy of etcd includes, which shows whose copy is
        /// newer.
        change_count: Option<u64> = 7,
        /// Set by release 4205cfd and later ones. A node without it is rejected.
        is_supported_release: bool = 8,
        health: HealthReport = 9,
        /// Digests of state that peers poll, each with the number of its [`crate::polls::Subject`].
        digests: Vec<(u8, u64)> = 10,
        /// Set by the releases after ce4b025. Old blocks are merged only if all nodes have it.
        knows_periods: bool = 11,
    }

    /// What a node knows of its own faults.
    #[derive(Clone, Default, PartialEq, Eq)]
    HealthReport {
        /// The nodes to which it has no link.
        unreached: Vec<String> = 1,
        /// The typical duration of the node's recent writes (the second shortest of four); `None`
        /// if there were too few.
        write_latency: Option<Duration> = 2,
        is_at_memory_limit: bool = 3,
        /// Whether it finds some of its objects in the bucket missing or corrupt.
        lacks_objects: bool = 4,
    }
}

record!(Change { owner, number });

/// The response of a node to the data request `R`.
pub struct ReadResponse<R: Request> {
    pub status: ReadStatus,
    /// One for each core; empty after an error.
    pub results: Vec<R::Response>,
}

/// Why a node has no results for a read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadError {
    /// The error of one core.
    Fetch(FetchError),
    /// A node failed. Other replicas may have the same data.
    Node { node: Arc<str>, why: String, cause: Cause },
}

impl ReadError {
    pub(crate) fn node(node: &Arc<str>, why: impl std::fmt::Display) -> Self {
        Self::Node { node: Arc::clone(node), why: why.to_string(), cause: Cause::Other }
    }

    /// The failure of a node that has rejected a request, or has not responded.
    pub(crate) fn rejected(node: &Arc<str>, error: &RpcError) -> Self {
        let cause = match error {
            RpcError::Link(LinkError::Down { .. } | LinkError::Lost { .. }) => Cause::Unreachable,
            _ => error.cause(),
        };
        Self::Node { node: Arc::clone(node), why: error.to_string(), cause }
    }
}

impl ReadStatus {
    #[must_use]
    pub const fn new(changes: Vec<Change>, error: Option<ReadError>) -> Self {
        let cause = match &error {
            Some(ReadError::Node { cause, .. }) => *cause,
            Some(ReadError::Fetch(_)) | None => Cause::Unstated,
        };
        Self { changes, error, cause }
    }

    /// Converts the status of a read on another node into that node's counters of changes to old
    /// samples, which the result cache needs, or into its error.
    pub(crate) fn into_result(self) -> Result<Vec<Change>, ReadError> {
        match self.error {
            None => Ok(self.changes),
            Some(ReadError::Node { node, why, .. }) => {
                Err(ReadError::Node { node, why, cause: self.cause })
            }
            Some(error) => Err(error),
        }
    }
}

impl WriteAck {
    #[must_use]
    pub fn new(round: u64, result: Option<WriteResponse>) -> Self {
        let failed = result.as_ref().filter(|result| result.counts.retryable_count() > 0);
        let cause = failed.map(|result| Cause::stale_if(result.has_stale_placement));
        Self { round, result, cause: cause.unwrap_or_default() }
    }

    /// The result in an acknowledgment from another node, with `has_stale_placement` restored from
    /// `cause`.
    pub(crate) fn into_result(self) -> Option<WriteResponse> {
        let result = self.result?;
        let has_stale_placement = self.cause == Cause::StalePlacement;
        Some(WriteResponse { has_stale_placement, ..result })
    }
}

impl Wire for ReadError {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Fetch(error) => (1_u8, error.clone()).write(out),
            Self::Node { node, why, .. } => (2_u8, (node.to_string(), why.clone())).write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match u8::read(from)? {
            1 => Self::Fetch(Wire::read(from)?),
            2 => Self::Node {
                node: String::read(from)?.into(),
                why: Wire::read(from)?,
                cause: Cause::Unstated,
            },
            _ => return Err(WireError::Malformed("error of a read")),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BatchId {
    /// Identifies one core of a coordinator in one incarnation.
    pub writer: u64,
    pub number: u64,
}

record!(BatchId { writer, number });

/// A replica's core that should receive some of a batch's samples. `incarnation` is the run of its
/// node that the coordinator knew of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// A hash of the node's id.
    pub node: u32,
    pub incarnation: u64,
    pub core: u32,
}

record!(Recipient { node, incarnation, core });

/// What a replica enters in its journal for its share of a batch.
#[derive(Clone, Debug)]
pub struct BatchHeader {
    pub id: BatchId,
    /// The cores of other replicas that should have some of the same samples.
    pub others: Vec<Recipient>,
}

record!(BatchHeader { id, others });

/// Samples that a core has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// `None` if the samples came from another replica, or were stored only in part.
    pub batch: Option<BatchId>,
    pub period: Period,
}

record!(JournalEntry { batch, period });

/// A position in the journal of a core, before which `reader` has all samples.
#[derive(Clone, Copy, Debug)]
pub struct JournalCursor {
    /// The core that has the journal.
    pub part: ShardRange,
    pub position: JournalPosition,
    pub reader: Recipient,
}

record!(JournalCursor { part, position, reader });

/// A node that could lead downsampling. The candidate with the lowest rank leads, and ties go to
/// the lowest id. Failures raise the rank, so a failing leader hands over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    pub rank: u32,
    pub node: String,
}

record!(Candidate { rank, node });

/// Identifies the state of a node's metric metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataVersion {
    pub incarnation: u64,
    pub changes: u64,
}

record!(MetadataVersion { incarnation, changes });

/// A point in the history of a node's data directory. Peers remember the last one, so that the node
/// can detect that its directory was rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The incarnation of the process.
    #[serde(rename = "life")]
    pub incarnation: u64,
    pub count: u64,
}

record!(Checkpoint { incarnation, count });
