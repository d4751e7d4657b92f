//! Parsed API requests: [`Call`] and its parameters.
//!
//! Always holds: a `Call` carries only validated values. Times are milliseconds since the epoch
//! between [`m3_metric::time::TIME_MS_MIN`] and [`m3_metric::time::TIME_MS_MAX`], so they convert
//! to nanoseconds and can be added without overflow. No type here refers to a socket.

use super::database::InfluxDatabase;
use super::reply::Reply;
use super::ruler::RulerCall;
use super::scrape::ScrapeCall;
use crate::ingest::tag_map::TagMap;
use crate::message::{Method, Params};
use m3_formats::export::csv::CsvWriter;
use m3_formats::{Encoding, Format, remote_read};
use m3_metric::family::{FamilyFilter, MetricType};
use m3_metric::fetch::StorageRestriction;
use m3_metric::fuzzy::{FuzzyQuery, Order};
use m3_metric::{Caller, Matcher, Timestamp, User};
use std::sync::Arc;
use std::time::Duration;

/// A parsed and validated API request.
#[derive(Debug)]
pub enum Call {
    /// Store samples. Returns [`Reply::Write`].
    Write(Box<WriteCall>),
    /// An instant query. Returns [`Reply::Value`].
    Query(QueryCall),
    /// A range query. Returns [`Reply::Value`].
    QueryRange(QueryRangeCall),
    /// The names of labels. Returns [`Reply::Names`].
    Labels(MetadataCall),
    /// The values of one label. Returns [`Reply::Names`].
    LabelValues {
        /// The label, unescaped.
        name: String,
        metadata: MetadataCall,
    },
    /// Series by selectors; there is at least one. Returns [`Reply::Series`].
    Series(MetadataCall),
    /// Delete the samples of series by selectors; there is at least one. Returns [`Reply::Done`].
    DeleteSeries(MetadataCall),
    /// Remove deleted samples from the disk. Returns [`Reply::Done`].
    CleanTombstones,
    /// Give up the samples that no replica could restore. Returns [`Reply::Data`].
    AcceptLoss,
    /// Create or delete a snapshot. Returns [`Reply::Data`] or [`Reply::Done`].
    Snapshot(SnapshotCall),
    /// Parse a query without running it. Returns [`Reply::Data`], or [`Reply::Admin`] in M3's
    /// format.
    Syntax(SyntaxCall),
    /// The node's status. Returns [`Reply::Data`].
    Status(StatusCall),
    /// Active or recent queries. Returns [`Reply::Admin`] in VictoriaMetrics' format, or
    /// [`Reply::Data`].
    Queries {
        call: QueriesCall,
        /// Whose queries are listed; `None` is everybody's.
        owner: Option<String>,
    },
    /// Read or reset metric usage statistics. Returns [`Reply::Admin`] in VictoriaMetrics' format,
    /// or [`Reply::Done`].
    Usage { call: UsageCall, options: QueryOptions },
    /// A dry run of relabeling rules. Returns [`Reply::Data`].
    Relabel(RelabelCall),
    /// Retention rules and their downsampling. Has the caller, since it covers all tenants.
    Retention(RetentionCall, Caller),
    /// The node's object storage. Has the caller, since it covers all tenants.
    Bucket(BucketCall, Caller),
    /// Recording and alerting rules. Returns [`Reply::Admin`].
    Ruler(Box<RulerCall>),
    /// Scrape targets. Returns [`Reply::Admin`].
    Scrape(ScrapeCall),
    /// A CPU profile of this duration. Returns [`Reply::File`].
    Profile(Duration),
    /// The debug dump. Returns [`Reply::File`]. Has the caller, since it covers all tenants.
    Dump(Caller),
    /// The digests of a replica's own samples, by namespace and shard. Returns [`Reply::Admin`].
    Digests(Caller),
    /// The newest samples at `end_ms` of the series that match. Returns [`Reply::Exposition`].
    Federate(MetadataCall),
    /// Type, help and unit of metrics. Returns [`Reply::Data`].
    Families {
        wanted: FamilyFilter,
        /// A caller who is restricted to some series sees only the metrics of those.
        caller: Caller,
    },
    /// M3's tag completion. Returns [`Reply::Search`].
    Search(SearchCall),
    /// Exemplars of the series that a query selects. Returns [`Reply::Exemplars`].
    Exemplars(ExemplarsCall),
    /// Prometheus' search for names and values. Returns [`Reply::Admin`], as JSON lines.
    Find(FindCall),
    /// One of Graphite's endpoints. Returns [`Reply::Graphite`].
    Graphite(Box<GraphiteCall>),
    /// Remote read. Returns [`Reply::RemoteRead`].
    RemoteRead(RemoteReadCall),
    /// Raw samples of any number of series. Returns [`Reply::Stream`].
    Export(Box<ExportCall>),
    /// The fragments of another site's query, which are in the request's body. Returns
    /// [`Reply::Partials`].
    Fragments(QueryOptions),
    /// Whether the process is alive. Returns [`Reply::Health`].
    Health,
    /// Another liveness check, with the reply of a healthy node.
    Alive(Reply),
    /// A health probe in M3DB's format. With `is_required`, it fails unless the node is
    /// bootstrapped.
    Bootstrapped { is_required: bool },
    /// Which namespaces are ready. Returns [`Reply::Ready`].
    Ready {
        /// Whether to check readiness for reads.
        reads: bool,
        /// Whether to check readiness for writes.
        writes: bool,
        /// Whether the node must have had a write quorum since it started.
        joined: bool,
    },
    /// Prometheus' `/-/ready`. Returns [`Reply::Text`], or rejected as unavailable.
    ReadyText,
    /// The node's part in the election of its shard set. Returns [`Reply::Admin`] in M3's format.
    ElectionStatus,
    /// Hand the leadership to another node. Returns [`Reply::Admin`] in M3's format.
    Resign,
    /// The node's own metrics. Returns [`Reply::Metrics`].
    Metrics,
    /// Reads the log level, after setting it if one is given. Returns [`Reply::Data`].
    LogLevel(Option<String>),
    /// A file of the web UI. Returns [`Reply::WebUi`].
    WebUi(WebUiCall),
    /// An admin endpoint. Returns [`Reply::Admin`], or an error in M3's format, without
    /// `errorType`.
    Admin(Box<AdminCall>),
    /// The HTTP layer has the reply already: return it unchanged.
    Immediate(Reply),
}

/// A request about the node's object storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketCall {
    /// Returns [`Reply::Data`]; the others return [`Reply::Done`].
    Status,
    Download,
    CancelDownload,
    /// Give up the missing object with this key.
    Forget {
        key: String,
        is_forced: bool,
    },
}

/// A request about retention rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionCall {
    /// Show what the rules in this YAML or JSON would do. Returns [`Reply::Data`].
    DryRun(String),
    /// Put the configured change into force. Returns [`Reply::Done`].
    Force,
    /// Downsample the stored samples between two times, in milliseconds. Without a range, only
    /// count the windows that are still pending. Returns [`Reply::Data`].
    Backfill(Option<(i64, i64)>),
}

/// A dry run of relabeling rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelabelCall {
    /// The rules, as YAML; `None` for those in force.
    pub rules: Option<String>,
    /// Series in PromQL's notation, one on each line.
    pub series: Vec<String>,
    /// Selectors of stored series.
    pub selectors: Vec<String>,
    /// Needed because the rules are those of all tenants.
    pub caller: Caller,
}

/// A snapshot operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotCall {
    /// Create a snapshot.
    Make {
        /// Whether the snapshot may lack the newest samples, which are not in block files yet.
        skips_head: bool,
    },
    /// Delete the snapshot with this name.
    Remove(String),
}

/// Samples to store. They are in the request's body, which the storing core reads
/// ([`crate::ingest::BodyReader`]).
#[derive(Clone, Debug)]
pub struct WriteCall {
    pub format: Format,
    /// How the body is compressed. For remote write, `format` implies it.
    pub encoding: Encoding,
    /// The timestamp for samples that have none: when the request arrived, unless it names another
    /// time.
    pub now: Timestamp,
    /// Labels to set on every series. The user's tenant labels come last.
    pub map: Option<TagMap>,
    /// The authenticated user, if any.
    pub user: Option<Arc<User>>,
    /// The type of the metrics, where the body names none.
    pub metric_type: Option<MetricType>,
    pub database: Option<InfluxDatabase>,
    pub options: WriteOptions,
}

impl WriteCall {
    /// [`Self::now`] in whole milliseconds, the precision of Prometheus' formats.
    #[must_use]
    pub fn arrival(&self) -> Timestamp {
        Timestamp::from_ms_saturating(self.now.to_ms())
    }
}

/// A request for a file of the web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebUiCall {
    pub name: String,
    /// Whether the browser accepts gzip.
    pub takes_gzip: bool,
    /// The entity tags of the browser's cached copies.
    pub known: Option<String>,
}

/// A request to a status endpoint.
#[derive(Clone, Debug, PartialEq)]
pub enum StatusCall {
    /// The node's state, for operators. Has the caller, since it covers all tenants.
    Node(Caller),
    /// The cluster's state, for operators. Has the caller, since it covers all tenants.
    Cluster(Caller),
    /// The state of other sites, for operators. Has the caller, since it covers all tenants.
    Sites(Caller),
    /// The elections of HA pairs. Has the caller, since it covers all tenants.
    Ha(Caller),
    /// The usage and the limits of the tenants that the caller may see.
    Tenants {
        caller: Caller,
        /// Only the tenant with this name.
        name: Option<String>,
        /// How many of each tenant's largest metrics are listed.
        metrics_max: usize,
    },
    /// Which times each namespace accepts.
    Import,
    /// The state of relabeling. Has the caller, since it covers all tenants.
    Relabeling(Caller),
    /// Information about the process.
    Runtime,
    /// The settings, by name.
    Flags,
    /// The settings, as a configuration file.
    Config,
    /// The supported API and PromQL features.
    Features,
    /// Cardinality statistics of the series in memory.
    Series {
        /// Only series that one of these selectors matches. Empty: all.
        selectors: Vec<String>,
        /// The label whose values are listed separately.
        focus: Option<String>,
        /// Count the series of the day that starts at this time, instead of those in memory.
        day: Option<Timestamp>,
        /// Entries of each list.
        most: usize,
        /// The namespace; `None` is the unaggregated one.
        storage: Option<StorageRestriction>,
        timeout: Duration,
        /// Needed because the lists cover all series.
        caller: Caller,
    },
    /// The block files.
    Blocks {
        /// The namespace; `None` is the unaggregated one.
        storage: Option<StorageRestriction>,
    },
}

/// A request about active or recent queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueriesCall {
    /// List the running queries.
    Active,
    /// List the most expensive recent queries.
    Top {
        /// Entries of each list.
        most: usize,
        /// How long ago a query may have finished.
        age_max: Duration,
    },
    /// Cancel the query with this id.
    Cancel(u64),
}

/// A request about metric usage statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UsageCall {
    /// List recently written metrics, the least used first.
    Find {
        /// Most metrics to return.
        most: usize,
        /// Only metrics that were read at most this often.
        count_max: Option<u64>,
        /// Only metrics whose name has a part that this regular expression matches.
        pattern: Option<String>,
        /// Only metrics that were not read for this long.
        unused_for: Option<Duration>,
    },
    /// Reset the statistics.
    Reset,
}

/// A query to parse and display, not to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxCall {
    /// PromQL, not empty, at most `QUERY_BYTES_MAX` bytes.
    pub text: String,
    pub view: SyntaxView,
}

/// How a parsed query is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyntaxView {
    /// The query as text, over as many lines as it needs.
    Text,
    /// Prometheus' tree of expressions.
    Tree,
    /// M3's tree of functions.
    Functions,
    /// M3's tree of functions, with a comparison at its root split off.
    Threshold,
}

impl SyntaxView {
    /// Whether the response has M3's format, without the `status` and `data` wrapper of Prometheus'
    /// API.
    #[must_use]
    pub const fn is_m3s(self) -> bool {
        matches!(self, Self::Functions | Self::Threshold)
    }
}

/// How to store the samples of a write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteOptions {
    /// Which namespace, by `M3-Metrics-Type` and `M3-Storage-Policy`; `None` is the default.
    pub storage: Option<StorageRestriction>,
    /// `M3-Write-Type: aggregate`: skip the unaggregated write.
    pub aggregate_only: bool,
    /// `M3-Forwarded: true`: another site forwards the samples.
    pub is_forwarded: bool,
    /// `M3-Forwarded-By`: the id of the forwarding site. A request with this header but without
    /// `M3-Forwarded` only asks which sites this site forwards to.
    pub forwarded_by: Option<u64>,
    /// `M3-Forwarded-Window`: the start of the forwarding window, in milliseconds. It shows that
    /// the samples arrived on time at the forwarding site.
    pub window_ms: Option<i64>,
    /// `M3-Import: true`: the response also counts the samples that downsampling rules discard.
    pub is_import: bool,
    /// Whether earlier pieces of the same body are stored.
    pub continues_import: bool,
    /// InfluxDB 3's `accept_partial=false`: one malformed line rejects the request.
    pub needs_valid_lines: bool,
    /// Whether an OTLP request came by gRPC or to the standard OTLP path, and not to a path that
    /// imitates another database.
    pub is_native_otlp: bool,
    /// Whether the client is known to send no request twice.
    pub is_never_retried: bool,
    /// How long the connection was idle before the request.
    pub idle: Duration,
}

/// An instant query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryCall {
    /// PromQL, not empty, at most `QUERY_BYTES_MAX` bytes.
    pub text: String,
    /// The evaluation time, in milliseconds since the epoch.
    pub time_ms: i64,
    pub options: QueryOptions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct QueryRangeCall {
    /// PromQL, not empty, at most `QUERY_BYTES_MAX` bytes.
    pub text: String,
    /// The first step, in milliseconds since the epoch.
    pub start_ms: i64,
    /// No step is after this, in milliseconds since the epoch; not before `start_ms`.
    pub end_ms: i64,
    /// Milliseconds between steps, positive; there are at most `QUERY_POINTS_PER_SERIES_MAX`.
    pub step_ms: i64,
    pub options: QueryOptions,
}

/// A search of labels or series.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataCall {
    /// The series selectors of `match[]`; the search covers their union. Empty: all series.
    pub selectors: Vec<String>,
    /// Earliest time of interest, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest time of interest, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub options: QueryOptions,
}

/// An export of raw samples.
#[derive(Debug)]
pub struct ExportCall {
    /// A series has to match one of these selectors.
    pub selectors: Vec<String>,
    /// Further selectors. If there are any, a series has to match one of them too.
    pub filters: Vec<String>,
    pub start_ms: i64,
    /// Inclusive.
    pub end_ms: i64,
    /// The name of the namespace; it takes precedence over the options.
    pub namespace: Option<String>,
    pub format: ExportFormat,
    /// The most samples on one line of JSON; positive.
    pub line_samples_max: usize,
    /// Whether native histograms are left out.
    pub skips_histograms: bool,
    pub options: QueryOptions,
}

#[derive(Debug)]
pub enum ExportFormat {
    JsonLines,
    /// The result of a range query.
    Matrix,
    /// Prometheus' text format.
    Text,
    Csv(CsvWriter),
    /// The frames of a streamed remote read.
    Chunks,
    /// VictoriaMetrics' blocks, in which values are decimal.
    Native,
}

/// M3's tag completion.
#[derive(Clone, Debug, PartialEq)]
pub struct SearchCall {
    /// Only series that match all of these matchers.
    pub matchers: Vec<Matcher>,
    /// Only these labels; empty: all.
    pub names: Vec<String>,
    /// Whether only names are wanted, without their values.
    pub names_only: bool,
    /// Earliest time of interest, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest time of interest, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub options: QueryOptions,
}

/// A search for exemplars.
#[derive(Clone, Debug, PartialEq)]
pub struct ExemplarsCall {
    /// PromQL, of which only the selectors matter.
    pub text: String,
    /// Earliest exemplar, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest exemplar, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub options: QueryOptions,
}

/// What a search finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindKind {
    /// Metric names.
    Metrics,
    LabelNames,
    LabelValues,
}

/// A fuzzy search for metric names, label names or label values.
#[derive(Clone, Debug, PartialEq)]
pub struct FindCall {
    pub kind: FindKind,
    /// The label whose values are searched; `None` for label names.
    pub label: Option<String>,
    /// The search terms and how they are matched.
    pub sought: FuzzyQuery,
    pub order: Order,
    /// Most results, positive.
    pub most: usize,
    /// Results per line of the response, positive.
    pub per_line: usize,
    /// Whether results include their match score.
    pub with_score: bool,
    /// Whether results include type, help and unit of metrics.
    pub with_metadata: bool,
    /// The series and the time range to search.
    pub metadata: MetadataCall,
}

/// A request to one of Graphite's endpoints.
#[derive(Clone, Debug, PartialEq)]
pub struct GraphiteCall {
    pub endpoint: GraphiteEndpoint,
    /// The tag or the function that the path names; otherwise empty.
    pub name: String,
    /// Whether the path is graphite-web's, without M3's prefix.
    pub is_at_root: bool,
    /// The parameters of the form and of the URL, not yet validated.
    pub params: Params,
    /// Why the body was not read as a form, if there is such a body.
    pub unread_body: Option<String>,
    /// When the request arrived, in milliseconds since the epoch.
    pub now_ms: i64,
    pub options: QueryOptions,
}

/// The endpoints of graphite-web, of which M3 has `Render` and `Find`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GraphiteEndpoint {
    Render,
    Find,
    Expand,
    Index,
    Functions,
    Function,
    Version,
    Events,
    Tags,
    Tag,
    FindSeries,
    CompleteTags,
    CompleteValues,
    TagSeries,
    TagMultiSeries,
}

impl GraphiteEndpoint {
    /// Whether the response depends on the stored series.
    #[must_use]
    pub const fn reads_series(self) -> bool {
        !matches!(
            self,
            Self::Functions
                | Self::Function
                | Self::Version
                | Self::Events
                | Self::TagSeries
                | Self::TagMultiSeries
        )
    }
}

/// A remote read: samples of whole series.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteReadCall {
    /// The queries; the response has one result for each, in their order.
    pub queries: Vec<ReadQuery>,
    /// Whether the response is a stream of chunks.
    pub is_streamed: bool,
    pub options: QueryOptions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReadQuery {
    /// Earliest sample, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest sample, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub selection: Selection,
}

impl From<remote_read::Query> for ReadQuery {
    fn from(query: remote_read::Query) -> Self {
        let remote_read::Query { start_ms, end_ms, matchers } = query;
        Self { start_ms, end_ms, selection: Selection::Matchers(matchers) }
    }
}

/// Which series a remote read wants.
#[derive(Clone, Debug, PartialEq)]
pub enum Selection {
    /// Series that match all of these matchers.
    Matchers(Vec<Matcher>),
    /// Series that match this PromQL selector.
    Text(String),
}

/// The engine that a request names in `M3-Engine`. There is only one engine; the name selects the
/// JSON format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineName {
    /// Prometheus' JSON.
    #[default]
    Prometheus,
    /// M3's JSON, with `step_size_ms` per series.
    M3Query,
}

impl EngineName {
    /// The engine's name in `M3-Engine`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Prometheus => "prometheus",
            Self::M3Query => "m3query",
        }
    }
}

/// Which query statistics a response includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StatsLevel {
    #[default]
    Nothing,
    Total,
    /// Totals and the samples of each step (`stats=all`).
    EachStep,
}

/// How to evaluate a query, from headers and parameters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryOptions {
    /// The engine whose format the response has.
    pub engine: EngineName,
    /// How long the query may take, at most ten minutes.
    pub timeout: Duration,
    /// The lookback in milliseconds; `None` is the node's default.
    pub lookback_ms: Option<i64>,
    /// The caller, restricted by `M3-Restrict-By-Tags-JSON`: matchers that are added to every
    /// selector, and labels that are removed from results.
    pub caller: Caller,
    /// Only these namespaces, by `M3-Metrics-Type` and `M3-Storage-Policy`, or by
    /// `M3-Restrict-By-Storage-Policies`. If empty, the query's range selects them.
    pub storage: Vec<StorageRestriction>,
    /// The earliest time (milliseconds since the epoch) in `M3-Related-Queries`; the selected
    /// namespaces must cover those queries too.
    pub related_from_ms: Option<i64>,
    pub limits: FetchLimits,
    /// `M3-Read-Consistency-Level`, one of M3's names; `None` is the node's default.
    pub read_level: Option<String>,
    /// Prometheus' `limit`: results beyond it are omitted, with the warning
    /// [`super::WARNING_TRUNCATED`]. `None` and zero mean no limit.
    ///
    /// For names, values and series, the reply writer cuts the list, and the coordinator may stop
    /// once it has found one more than this. For queries, the coordinator cuts the result, because
    /// in M3's dialect `limit` instead limits the series that are fetched.
    pub truncate: Option<u64>,
    /// The parameter `stats`.
    pub stats: StatsLevel,
    /// Whether the response includes a query trace (`trace=1` or `explain=1`).
    pub trace: bool,
    /// Whether to bypass the query cache (`nocache=1`, as in VictoriaMetrics).
    pub nocache: bool,
    /// `M3-Fanout: none`: no other site is asked.
    pub is_local: bool,
    /// Whether a query is evaluated as that of a recording or alerting rule.
    pub is_for_rule: bool,
}

/// Limits of one fetch. `None` is the node's default and zero is no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchLimits {
    /// Series (`M3-Limit-Max-Series`).
    pub series: Option<u64>,
    /// Index documents: series times blocks (`M3-Limit-Max-Docs`).
    pub docs: Option<u64>,
    /// Length of time in milliseconds (`M3-Limit-Max-Range`).
    pub range_ms: Option<i64>,
    /// Series of the response (`M3-Limit-Max-Returned-Series`); the reply writer applies it.
    pub returned_series: Option<u64>,
    /// Samples of the response (`M3-Limit-Max-Returned-Datapoints`); the reply writer applies it.
    pub returned_samples: Option<u64>,
    /// Names, values or labels of the response (`M3-Limit-Max-Returned-SeriesMetadata`); the reply
    /// writer applies it.
    pub returned_metadata: Option<u64>,
    /// Entries of `M3-Metric-Stats`; the reply writer applies it.
    pub metric_stats: Option<u64>,
    /// Whether a fetch over its limits is rejected (M3's default) or truncated, with a warning.
    pub require_exhaustive: Option<bool>,
    /// Whether a read that had to wait is rejected.
    pub require_no_wait: bool,
}

/// A request to an admin route.
#[derive(Debug)]
pub struct AdminCall {
    pub caller: Caller,
    pub route: AdminRoute,
    /// The method; the route accepts it.
    pub method: Method,
    /// The variable part of the path, if the route has one: namespace or instance.
    pub id: Option<String>,
    /// The id of a rule in the path, if the route has one.
    pub rule: Option<String>,
    /// Parameters of the URL.
    pub params: Params,
    /// `Cluster-Environment-Name`.
    pub environment: Option<String>,
    /// `Cluster-Zone-Name`.
    pub zone: Option<String>,
    /// `Topic-Name`, or M3's default.
    pub topic: String,
    /// `Dry-Run: true`.
    pub dry_run: bool,
    /// `Force: true` or `?force=true`.
    pub force: bool,
    /// Whether the client is no administrator, and may only do a node's first setup.
    pub is_first_setup: bool,
    /// The body, regardless of its content type.
    pub body: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AdminRoute {
    /// POST `/api/v1/database/create` and its alias `.../namespace/create`.
    DatabaseCreate,
    /// GET, POST, DELETE `.../placement`.
    Placement(Service),
    /// POST `.../placement/init`.
    PlacementInit(Service),
    /// POST `.../placement/remove`.
    PlacementRemove(Service),
    /// POST `.../placement/replace`.
    PlacementReplace(Service),
    /// POST `.../placement/replication`.
    PlacementReplication(Service),
    /// POST `.../placement/cancel`.
    PlacementCancel(Service),
    /// POST `.../placement/update`.
    PlacementUpdate(Service),
    /// POST `.../placement/set`.
    PlacementSet(Service),
    /// DELETE `.../placement/{id}`.
    PlacementInstance(Service),
    /// GET, POST, PUT `/api/v1/services/m3db/namespace`.
    Namespace,
    /// POST `.../namespace/ready`.
    NamespaceReady,
    /// DELETE `.../namespace/{id}`.
    NamespaceNamed,
    /// POST, DELETE `/api/v1/services/m3db/schema`.
    Schema,
    /// GET, POST, PUT, DELETE `/api/v1/topic`.
    Topic,
    /// POST `/api/v1/topic/init`.
    TopicInit,
    /// POST `/api/v1/kvstore`.
    KvStore,
    /// `CREATE DATABASE` at `/query`, for clients of InfluxDB; the id is its name.
    InfluxCreate,
    /// `SHOW DATABASES` at `/query`.
    InfluxShow,
    /// Everything below `/r2/v1/namespaces`.
    Rules(RulesRoute),
    /// GET, POST `/api/v1/rules/explain`: which rules apply to a series.
    RulesExplain,
    /// POST `/api/v1/rules/dry-run`: what a rule would do.
    RulesDryRun,
}

/// The routes below `/r2/v1/namespaces`, by which rules are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RulesRoute {
    /// GET, POST `/r2/v1/namespaces`.
    Namespaces,
    /// GET, DELETE `.../{namespace}`.
    Namespace,
    /// POST `.../{namespace}/ruleset/validate`.
    Validate,
    /// POST `.../{namespace}/ruleset/update`.
    Update,
    /// POST `.../{namespace}/mapping-rules`.
    Rules(RuleKind),
    /// GET, PUT, DELETE `.../{namespace}/mapping-rules/{rule}`.
    Rule(RuleKind),
    /// GET `.../{namespace}/mapping-rules/{rule}/history`.
    History(RuleKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RuleKind {
    /// `mapping-rules`.
    Mapping,
    /// `rollup-rules`.
    Rollup,
}

/// A service that has placements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Service {
    /// The database.
    M3db,
    M3aggregator,
    M3coordinator,
}
