//! The requests that a core serves, and their responses. They are plain data, without clocks,
//! channels or shared memory, so that another node can send the same ones.
//!
//! Process-local context travels beside a request, in [`CoreRequest`]. A reply whose receiver is
//! gone (the client closed its connection) has no effect.

use crate::catalog::Source;
use crate::downsample::{DirtyChanges, Lookback, RecomputeBacklog, WindowJob, WindowShares};
use crate::error::{DeleteError, FetchError};
use crate::forward::{SampleSet, TargetId, TenantSpan, ThrottledTenant};
use crate::query_memory::QueryMemory;
use crate::read_range::{ReadRange, range_ns};
use crate::replica_merge::{RawSeries, SecondReplica};
use crate::tenant::QueryOwner;
use crate::trace::FragmentSteps;
use m3_io::panics::Panicked;
use m3_io::time::Monotonic;
use m3_io::{Epoch, PendingReply, ReplyTo, time};
use m3_metric::fetch::MetricStats;
use m3_metric::value::Series;
use m3_metric::{
    Labels, Matcher, NamespaceId, Samples, SeriesExemplar, SeriesExemplars, ShardSet, Span,
    WriteOutcome,
};
use m3_query::{Fragment, Partial};
use m3_shard::LearnedSeries;
use m3_shard::exemplars::LateExemplarPolicy;
use m3_shard::tombstones::FileNumber;
use std::sync::Arc;
use std::time::Duration;

/// A request and the type of its response.
pub trait Request: Clone + Send + 'static {
    type Response: Send;
}

/// A request on its way to a core, with its process-local context.
pub struct CoreRequest<R: Request> {
    pub request: R,
    /// How long the caller waits for the response.
    pub time_left: Duration,
    /// The memory account of the calling query, if there is one.
    pub budget: Option<Arc<QueryMemory>>,
    /// Other replicas' samples for an [`EvaluateFragment`] or [`ReadSeries`], to be merged with the
    /// core's own. All cores get the same.
    pub second: Option<Arc<SecondReplica>>,
    pub reply: ReplyTo<R::Response>,
}

impl<R: Request> CoreRequest<R> {
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        time::now().plus(self.time_left)
    }

    /// The tenant of the calling query.
    #[must_use]
    pub fn owner(&self) -> Option<&QueryOwner> {
        self.budget.as_ref()?.owner()
    }
}

/// Who writes samples, which decides whether rules apply to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A client whose samples are subject to the downsampling rules.
    #[default]
    Client,
    /// A client that names the namespace: the samples are stored there as they are.
    Direct,
    /// A client that wants its samples in aggregated namespaces only.
    AggregateOnly,
    /// The downsampler. Its values are stored regardless of their age.
    Windows,
    /// Another replica, which identifies series by labels. Samples go to the namespace where that
    /// replica has them, whatever the current rules say, and their closed windows are recomputed.
    Replica,
    /// Another replica, in a shard move or a bootstrap. No window is recomputed, and the samples
    /// are stored even in a deleted namespace, which may be created again.
    Copy,
}

#[derive(Clone, Copy, Debug)]
pub struct Destination {
    pub namespace: NamespaceId,
    pub origin: Origin,
    /// Whether the samples have been forwarded already, by another site or by other replicas. Late
    /// samples of such a write are not forwarded again, so that they do not bounce between sites.
    pub is_forwarded: bool,
    /// Whether the samples go only to an aggregator tier, and to no storage node, whatever the
    /// rules say.
    pub is_only_copy: bool,
    /// Until when the write may wait for other writes, so that they share one sync of the commit
    /// log.
    pub may_wait_until: Option<Monotonic>,
}

impl Destination {
    #[must_use]
    pub const fn new(namespace: NamespaceId, origin: Origin) -> Self {
        Self { namespace, origin, is_forwarded: false, is_only_copy: false, may_wait_until: None }
    }
}

pub struct WriteJob {
    pub to: Destination,
    /// The samples that belong to the receiving core.
    pub samples: Samples,
    /// The bytes that the samples point into; empty if there are none.
    pub buffer: Arc<Vec<u8>>,
    /// Keeps the ordinals in `samples` valid while the job exists, even if the sender has stopped
    /// waiting.
    pub epoch: Epoch,
}

/// The outcome of a [`WriteJob`], sent once the commit log has acknowledged it.
#[derive(Debug, Default)]
pub struct WriteResponse {
    /// How many samples were accepted and rejected.
    pub counts: WriteOutcome,
    /// The ordinals of the series that were identified by labels, by sample position. The sender
    /// may use them until it is told to forget them. They belong to a namespace number, which is
    /// never reused.
    pub learned: Vec<LearnedSeries>,
    /// Set if the write panicked. The node exits after the sender's core has quarantined the
    /// request body.
    pub panicked: Option<Panicked>,
    /// In a cluster: set if a sample lost, or may have lost, against an earlier write or deletion
    /// with this stamp. The coordinator must send the sample again with a higher stamp.
    pub superseded_by: Option<i64>,
    /// In a cluster: whether samples must be retried because a replica has another placement.
    pub has_stale_placement: bool,
}

/// Run a downsampling job: store the values of single series, and return the core's contributions
/// to rollups.
#[derive(Clone, Debug)]
pub struct SumWindows {
    pub window_job: Arc<WindowJob>,
    pub look: Lookback,
    /// The samples to read. Other replicas get the same request.
    pub read: ReadRaw,
    /// The digest of the leader's rules and namespaces.
    pub rules: u32,
    /// The stamp to store with the computed values. Between replicas, the higher stamp wins.
    pub stamp_ms: i64,
}

impl Request for SumWindows {
    type Response = Result<WindowShares, FetchError>;
}

/// Send samples to a forwarding target.
#[derive(Clone, Debug)]
pub struct ForwardSamples {
    pub target: TargetId,
    /// The series and the range to read. Other replicas get the same request.
    pub read: ReadRaw,
    /// Which of the samples in `read` are sent.
    pub samples: Arc<SampleSet>,
    /// The samples are read at once, but not sent before this time.
    pub not_before_ns: i64,
    /// Whether to leave out the late samples that have arrived since the job began. Older samples
    /// of the same series may have arrived with them, and the target must get those first.
    pub omits_late: bool,
    /// Tenants whose samples go to their backlog instead of being sent. So do the samples of
    /// tenants that the target throttles now. With `None`, throttled requests are retried instead.
    pub deferred: Option<Vec<ThrottledTenant>>,
    /// Whether the samples are from a tenant's backlog.
    pub is_backlog: bool,
}

impl Request for ForwardSamples {
    type Response = Result<NotForwarded, FetchError>;
}

/// What a core has left out of a [`ForwardSamples`].
#[derive(Debug, Default)]
pub struct NotForwarded {
    /// The number of series for which late samples were left out.
    pub omissions: u64,
    /// What the leader has to add to the backlogs of tenants.
    pub deferred: Vec<TenantSpan>,
}

/// A forwarding job's request about the late samples of a target before `end_ns`: first to take
/// them for sending, and afterwards (`are_sent`) to forget them.
#[derive(Clone, Copy, Debug)]
pub struct LateSamplesRequest {
    pub target: TargetId,
    pub job: i64,
    pub end_ns: i64,
    /// Whether the job has sent the late samples that it took, so that the core forgets them.
    pub are_sent: bool,
}

/// A request of core 0 about dirty windows: closed windows whose samples have changed.
#[derive(Clone, Copy, Debug)]
pub enum LateRequest {
    /// Only report the backlog.
    Look,
    /// Take the dirty range with this start and resolution.
    Take(i64, Span),
    /// Finish the taken range. `Some((until_ns, closed_ns))` if it was recomputed up to the window
    /// that ends at `until_ns`; `None` if it failed and stays dirty.
    End(Span, Option<(i64, i64)>),
    /// Mark the windows of all stored samples between these instants dirty.
    Backfill(i64, i64),
    /// Remove recomputed ranges from the dirty-window file.
    Forget,
}

#[derive(Debug, Default)]
pub struct LateResponse {
    /// The backlog of dirty windows.
    pub waiting: RecomputeBacklog,
    /// The range that was taken; `None` while samples are being deleted.
    pub taken: Option<DirtyChanges>,
}

#[derive(Clone, Debug)]
pub struct EvaluateFragment {
    /// The namespaces to read, finest resolution first.
    pub sources: Vec<Source>,
    pub fragment: Fragment,
    /// Series that the core may fetch; beyond that the request is rejected or truncated.
    pub series_max: u64,
    /// Whether to truncate instead of reject.
    pub cut: bool,
    /// Whether to return timings.
    pub is_traced: bool,
    /// Restricts the read to these shards; `None` reads all series of the core.
    pub shards: Option<Arc<ShardSet>>,
    /// Whether to find out [`FragmentResponse::has_only_floats`].
    pub checks_floats: bool,
    /// Whether the cores of a node evaluate the fragment one after the other, to save memory.
    pub is_serial: bool,
}

impl EvaluateFragment {
    /// The request that reads the samples for this evaluation from another replica. They are passed
    /// as [`CoreRequest::second`], and merged with the evaluating replica's own.
    #[must_use]
    pub fn raw(&self) -> ReadRaw {
        ReadRaw {
            sources: self.sources.clone(),
            matchers: self.fragment.selection.matchers.clone(),
            reach: ReadRange::of(&self.fragment),
            has_details: self.fragment.uses_starts(),
            shards: self.shards.clone(),
        }
    }
}

impl Request for EvaluateFragment {
    type Response = FragmentResponse;
}

/// One core's result and statistics for a fragment.
pub struct FragmentResponse {
    /// Series that matched, fetched or not.
    pub matched: u64,
    /// The number of matched series times the blocks they are in.
    pub docs: u64,
    /// Series with a sample in the range.
    pub with_samples: u64,
    /// Fetched series that are aggregated, at least in part.
    pub aggregated: u64,
    /// The resolutions of the samples in milliseconds, zero for unaggregated ones. Empty if only an
    /// unaggregated namespace was read.
    pub resolutions_ms: Vec<i64>,
    /// Bytes of labels and samples, roughly.
    pub bytes: u64,
    /// Fetched series by metric name; at most [`METRIC_NAMES_MAX`] names.
    pub metrics: Vec<(String, MetricStats)>,
    /// Warnings about corrupt block files.
    pub warnings: Vec<String>,
    /// Timings, if requested.
    pub trace: Option<Box<FragmentSteps>>,
    /// The core's [`crate::DbNode::last_change`] from before the read.
    pub change: u64,
    /// Memory of the result, charged to the calling query.
    pub held_bytes: u64,
    /// Whether no series of the metric has a native histogram, including series that the selector
    /// does not match.
    pub has_only_floats: bool,
    /// Whether raw samples were read from before [`Source::from_ms`], because the aggregated
    /// namespace lacks blocks for that time.
    pub reads_all_raw: bool,
    pub partial: Result<Partial, FetchError>,
}

impl FragmentResponse {
    /// A response that counts no series.
    #[must_use]
    pub const fn new(change: u64, partial: Result<Partial, FetchError>) -> Self {
        Self {
            matched: 0,
            docs: 0,
            with_samples: 0,
            aggregated: 0,
            resolutions_ms: Vec::new(),
            bytes: 0,
            metrics: Vec::new(),
            warnings: Vec::new(),
            trace: None,
            change,
            held_bytes: 0,
            has_only_floats: false,
            reads_all_raw: false,
            partial,
        }
    }
}

/// Metric names that one core counts for `M3-Metric-Stats`.
pub const METRIC_NAMES_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct SearchLabels {
    pub namespace: NamespaceId,
    /// Selectors; the search covers their union. An empty list means all series.
    pub selectors: Vec<Vec<Matcher>>,
    /// Start, in milliseconds since the epoch.
    pub start_ms: i64,
    /// End, inclusive.
    pub end_ms: i64,
    pub want: MetadataQuery,
    /// Nodes of older releases ignore the limit, and return all results.
    pub limit: Option<SearchLimit>,
}

/// Restricts a search for names, values or series to its first results in sorted order.
#[derive(Clone, Debug)]
pub struct SearchLimit {
    pub count: u64,
    /// The labels that the caller does not see. Series are compared and returned without them.
    pub strip: Vec<String>,
}

impl Request for SearchLabels {
    /// The result, and warnings about corrupt block files.
    type Response = Result<(MetadataResponse, Vec<String>), FetchError>;
}

/// What [`SearchLabels`] wants.
#[derive(Clone, Debug)]
pub enum MetadataQuery {
    Names,
    /// Values of one label.
    Values(String),
    /// Series, at most this many.
    Series(u64),
    /// Label names with their values. A non-empty `names` restricts the result to these labels.
    Tags {
        names: Vec<String>,
        names_only: bool,
    },
}

/// One core's result for a [`SearchLabels`].
#[derive(Debug)]
pub enum MetadataResponse {
    /// Sorted names or values.
    Names(Vec<String>),
    Series(Vec<Labels>),
    /// Names and their values.
    Tags(Vec<(String, Vec<String>)>),
}

#[derive(Clone, Debug)]
pub struct FindExemplars {
    pub namespace: NamespaceId,
    /// Selectors; the exemplars of their union are wanted.
    pub selectors: Vec<Vec<Matcher>>,
    /// Start, in milliseconds since the epoch.
    pub start_ms: i64,
    /// End, inclusive.
    pub end_ms: i64,
}

impl Request for FindExemplars {
    /// The series that have exemplars, sorted by labels.
    type Response = Result<Vec<SeriesExemplars>, FetchError>;
}

/// Store exemplars of series that the receiving core owns.
#[derive(Clone, Debug)]
pub struct StoreExemplars {
    pub namespace: NamespaceId,
    /// What to do with out-of-order exemplars.
    pub late: LateExemplarPolicy,
    pub exemplars: Vec<SeriesExemplar>,
    /// Between nodes: the epoch of the placement that the exemplars were routed by.
    pub epoch: i64,
}

impl Request for StoreExemplars {
    /// How many of the exemplars are stored.
    type Response = u64;
}

impl MetadataResponse {
    /// How many names, values or series.
    #[must_use]
    pub fn len(&self) -> u64 {
        let len = match self {
            Self::Names(names) => names.len(),
            Self::Series(series) => series.len(),
            Self::Tags(tags) => tags.iter().map(|(_, values)| 1 + values.len()).sum(),
        };
        len as u64
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Samples to delete from memory. The core pauses flushes, reports its last block file, and deletes
/// once `go` resolves.
pub struct EraseJob {
    pub namespace: NamespaceId,
    /// Selectors; their union is deleted.
    pub selectors: Vec<Vec<Matcher>>,
    /// The first deleted millisecond since the epoch.
    pub start_ms: i64,
    /// The last deleted millisecond.
    pub end_ms: i64,
    /// In a cluster: samples with higher stamps stay. Otherwise zero.
    pub stamp_ms: i64,
    /// The core replies here once flushes are paused, with the number of its last block file that
    /// may have samples from before the deletion.
    pub begun: ReplyTo<FileNumber>,
    /// Resolves once tombstones hide the samples in the files up to that number. The core waits for
    /// it, since an overwritten value in a file would reappear when the newer value leaves memory.
    pub go: PendingReply<()>,
    /// The core replies here after the deletion, again with the number of its last block file that
    /// may have samples from before the deletion.
    pub reply: ReplyTo<Result<FileNumber, DeleteError>>,
}

#[derive(Clone, Debug)]
pub struct ReadSeries {
    /// The namespaces to read, finest resolution first.
    pub sources: Vec<Source>,
    /// All of these must match.
    pub matchers: Vec<Matcher>,
    /// Start, in milliseconds since the epoch.
    pub start_ms: i64,
    /// End, inclusive.
    pub end_ms: i64,
    /// Series the core may read.
    pub series_max: u64,
    /// Whether to truncate instead of reject.
    pub cut: bool,
    /// Samples the core may read.
    pub samples_max: u64,
    /// Whether the read is charged to the node-wide query limits.
    pub is_counted: bool,
    /// Restricts the read to these shards; `None` reads all series of the core.
    pub shards: Option<Arc<ShardSet>>,
    /// Set if the caller evaluates a query over the series.
    pub for_query: Option<QueryRead>,
}

/// What a query needs of a [`ReadSeries`]. The response then has [`SeriesRead::details`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryRead {
    /// The range to read, with its margins for aggregated samples.
    pub reach: ReadRange,
    pub uses_starts: bool,
}

impl ReadSeries {
    pub(crate) fn reach(&self) -> ReadRange {
        self.for_query.map_or_else(|| range_ns(self.start_ms, self.end_ms).into(), |q| q.reach)
    }

    /// The request that reads the same series from another replica. Its samples are passed as
    /// [`CoreRequest::second`], and merged with the reading replica's own.
    #[must_use]
    pub fn raw(&self) -> ReadRaw {
        ReadRaw {
            sources: self.sources.clone(),
            matchers: self.matchers.clone(),
            reach: self.reach(),
            has_details: self.for_query.is_some_and(|query| query.uses_starts),
            shards: self.shards.clone(),
        }
    }
}

impl Request for ReadSeries {
    type Response = Result<SeriesRead, FetchError>;
}

/// One core's result for a [`ReadSeries`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeriesRead {
    pub series: Vec<Series>,
    /// Warnings about corrupt or missing block files.
    pub warnings: Vec<String>,
    /// Set if the request had [`ReadSeries::for_query`], unless a node of an older release served
    /// it.
    pub details: Option<ReadDetails>,
}

/// What a query needs to know of a read besides the samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadDetails {
    /// Series that matched, read or not.
    pub matched: u64,
    /// The number of matched series times the blocks they are in.
    pub docs: u64,
    /// One for each series.
    pub series: Vec<SeriesDetails>,
}

/// The fields of [`m3_query::Samples`] that a [`Series`] lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesDetails {
    pub starts: Vec<(i64, i64)>,
    pub resolutions: Vec<(i64, i64)>,
    /// The stored timestamps of raw deltas in nanoseconds, ascending. They show whether two sums of
    /// the same millisecond are copies of each other, or come from different writers.
    pub points_ns: Vec<i64>,
}

/// Read series as stored, for a replica that merges them with its own.
#[derive(Clone, Debug)]
pub struct ReadRaw {
    /// The namespaces to read, the finest resolution first.
    pub sources: Vec<Source>,
    /// All of these must match.
    pub matchers: Vec<Matcher>,
    pub reach: ReadRange,
    /// Whether to include sample details, such as start timestamps.
    pub has_details: bool,
    /// Restricts the read to these shards; `None` reads all series of the core.
    pub shards: Option<Arc<ShardSet>>,
}

impl Request for ReadRaw {
    type Response = Result<RawSeries, FetchError>;
}
