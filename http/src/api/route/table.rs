//! All endpoints: their kinds, their paths, and one description of each.
//!
//! An endpoint has a variant of [`Kind`] or [`StatusEndpoint`], a row of [`TABLE`] for each of its
//! paths, and a line in [`about`]. Graphite, rules and placements have their own tables of paths.

use super::aggregator;
use super::description::{Description, all_tenants, per_tenant, write};
use super::params::{
    AT, BY_GLOB, CSV, ENTRIES, EVALUATION, EXPORT, EXPRESSIONS, EXTRA, FETCH, FILTER, FROM_UNTIL,
    GLOB, GROUPS, HEAD, ID, JSON_STYLE, LIMIT, MATCH, NODES, OBJECT, Params, QUERY, RANGE, RELABEL,
    RELABEL_STEPS, RULE_FILTER, SAMPLED, SEARCH, STEP, TAG_PREFIX, TAG_VALUES, TAGGED,
    TARGET_FILTER, TARGET_METADATA, TARGETS, TENANT, TENANT_NAME,
};
use crate::api::{AdminRoute, FindKind, GraphiteEndpoint, RuleKind, RulesRoute, SyntaxView};
use crate::message::Method;
use crate::reply::Family;
use m3_metric::Permission;

/// The format of an export endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExportKind {
    ByParameter,
    Csv,
    Native,
}

/// The format of a write whose body has any length, and is read as it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportKind {
    JsonLines,
    Csv,
    Native,
}

/// What a route does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    RemoteWrite,
    JsonWrite,
    InfluxWrite,
    Influx2Write,
    InfluxQuery,
    InfluxPing,
    TextWrite,
    Import(ImportKind),
    OtlpWrite,
    Query,
    QueryRange,
    Labels,
    LabelValues,
    Series,
    DeleteSeries,
    CleanTombstones,
    AcceptLoss,
    Snapshot,
    SnapshotNamed,
    Search,
    Find(FindKind),
    Graphite(GraphiteEndpoint),
    RemoteRead,
    Fragments,
    Exemplars,
    Health,
    /// A health probe in M3DB's format. With `is_required`, it fails unless the node is
    /// bootstrapped.
    Bootstrapped {
        is_required: bool,
    },
    Ready,
    Alive,
    ReadyText,
    Routes,
    OpenApi,
    Metrics,
    LogLevel,
    BuildInfo,
    /// A list that is always empty.
    Nothing,
    /// An event stream that would stay empty: the client is told to request the list instead.
    NoStream,
    Metadata,
    Ruler(RulerEndpoint),
    Syntax(SyntaxView),
    Status(StatusEndpoint),
    Federate,
    Export(ExportKind),
    Admin(AdminRoute),
    Aggregator(aggregator::AggregatorEndpoint),
    WebUi,
}

/// What a status route does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatusEndpoint {
    Node,
    Cluster,
    Sites,
    Bucket,
    BucketDownload,
    BucketForget,
    Ha,
    Tenants,
    Relabeling,
    RelabelDryRun,
    RetentionDryRun,
    RetentionForce,
    Backfill,
    Runtime,
    Import,
    Flags,
    Config,
    Features,
    User,
    Series,
    Blocks,
    Replay,
    ActiveQueries,
    TopQueries,
    CancelQuery,
    MetricUsage,
    ResetMetricUsage,
    Profile,
    Digests,
    Dump,
    Targets,
    TargetMetadata,
    RelabelSteps,
    ScrapePools,
}

/// What a route of recording and alerting rules does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RulerEndpoint {
    Rules,
    Alerts,
    Alertmanagers,
    Config,
    Reload,
}

impl Kind {
    /// The permission that a request with `method` needs. It is `listed`, from the route's row in
    /// the table, except that reading rule groups needs only the permission to read.
    pub(super) fn permission(
        self,
        listed: Option<Permission>,
        method: Method,
    ) -> Option<Permission> {
        match (self, method) {
            (Self::Ruler(RulerEndpoint::Config), Method::Get | Method::Head) => READ,
            _ => listed,
        }
    }
}

/// The methods of a route, as `Allow` lists them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Methods(pub(super) &'static str);

const GET: Methods = Methods("GET, HEAD, OPTIONS");
pub(super) const POST: Methods = Methods("POST, OPTIONS");
const POST_PUT: Methods = Methods("POST, PUT, OPTIONS");
pub(super) const GET_POST: Methods = Methods("GET, HEAD, POST, OPTIONS");
/// For routes that reject a method themselves.
const ANY: Methods = Methods("GET, HEAD, POST, PUT, DELETE, PATCH, OPTIONS");
const POST_DELETE: Methods = Methods("POST, DELETE, OPTIONS");
pub(super) const DELETE: Methods = Methods("DELETE, OPTIONS");
pub(super) const GET_POST_DELETE: Methods = Methods("GET, HEAD, POST, DELETE, OPTIONS");
const GET_DELETE: Methods = Methods("GET, HEAD, DELETE, OPTIONS");
const GET_POST_PUT: Methods = Methods("GET, HEAD, POST, PUT, OPTIONS");
const GET_POST_PUT_DELETE: Methods = Methods("GET, HEAD, POST, PUT, DELETE, OPTIONS");

impl Methods {
    pub(super) fn take(self, method: Method) -> bool {
        self.0.split(", ").any(|name| name == method.name())
    }
}

pub(super) struct Entry {
    pub(super) path: &'static str,
    pub(super) methods: Methods,
    /// The required permission; `None` means that no authentication is needed.
    pub(super) permission: Option<Permission>,
    pub(super) kind: Kind,
    /// Whether the route also exists below `/prometheus` and `/m3query`.
    pub(super) prefixed: bool,
}

const OPEN: Option<Permission> = None;
pub(super) const READ: Option<Permission> = Some(Permission::Read);
const WRITE: Option<Permission> = Some(Permission::Write);
const RULES: Option<Permission> = Some(Permission::Rules);
pub(super) const ADMIN: Option<Permission> = Some(Permission::Admin);

const fn entry(
    path: &'static str,
    methods: Methods,
    permission: Option<Permission>,
    kind: Kind,
) -> Entry {
    Entry { path, methods, permission, kind, prefixed: false }
}

/// A route that also exists below the prefixes `/prometheus` and `/m3query`, which clients of
/// Prometheus may have in their server URL.
const fn prefixed(
    path: &'static str,
    methods: Methods,
    permission: Option<Permission>,
    kind: Kind,
) -> Entry {
    Entry { path, methods, permission, kind, prefixed: true }
}

const fn admin(path: &'static str, methods: Methods, route: AdminRoute) -> Entry {
    entry(path, methods, ADMIN, Kind::Admin(route))
}

const fn status(
    path: &'static str,
    methods: Methods,
    permission: Option<Permission>,
    endpoint: StatusEndpoint,
) -> Entry {
    prefixed(path, methods, permission, Kind::Status(endpoint))
}

/// A name in braces stands for one part of the path. Literal paths come before such paths.
pub(super) static TABLE: &[Entry] = &[
    entry("/api/v1/prom/remote/write", POST, WRITE, Kind::RemoteWrite),
    prefixed("/api/v1/write", POST, WRITE, Kind::RemoteWrite),
    prefixed("/api/v1/push", POST, WRITE, Kind::RemoteWrite),
    prefixed("/api/v1/query", GET_POST, READ, Kind::Query),
    prefixed("/api/v1/query_range", GET_POST, READ, Kind::QueryRange),
    prefixed("/api/v1/labels", GET_POST, READ, Kind::Labels),
    prefixed("/api/v1/series", GET_POST, READ, Kind::Series),
    entry("/api/v1/json/write", POST, WRITE, Kind::JsonWrite),
    entry("/api/v1/influxdb/write", POST, WRITE, Kind::InfluxWrite),
    entry("/write", POST, WRITE, Kind::InfluxWrite),
    entry("/api/v2/write", POST, WRITE, Kind::Influx2Write),
    prefixed("/api/v1/otlp/v1/metrics", POST, WRITE, Kind::OtlpWrite),
    entry("/otlp/v1/metrics", POST, WRITE, Kind::OtlpWrite),
    entry("/api/v1/push/influx/write", POST, WRITE, Kind::InfluxWrite),
    prefixed("/api/v1/import/prometheus", POST, WRITE, Kind::TextWrite),
    prefixed("/api/v1/import", POST_PUT, WRITE, Kind::Import(ImportKind::JsonLines)),
    prefixed("/api/v1/import/csv", POST_PUT, WRITE, Kind::Import(ImportKind::Csv)),
    prefixed("/api/v1/import/native", POST_PUT, WRITE, Kind::Import(ImportKind::Native)),
    prefixed("/api/v1/search", GET_POST, READ, Kind::Search),
    prefixed("/api/v1/search/metric_names", GET_POST, READ, Kind::Find(FindKind::Metrics)),
    prefixed("/api/v1/search/label_names", GET_POST, READ, Kind::Find(FindKind::LabelNames)),
    prefixed("/api/v1/search/label_values", GET_POST, READ, Kind::Find(FindKind::LabelValues)),
    entry("/api/v1/prom/remote/read", GET_POST, READ, Kind::RemoteRead),
    prefixed("/api/v1/read", GET_POST, READ, Kind::RemoteRead),
    prefixed("/api/v1/export", GET_POST, READ, Kind::Export(ExportKind::ByParameter)),
    prefixed("/api/v1/export/csv", GET_POST, READ, Kind::Export(ExportKind::Csv)),
    prefixed("/api/v1/export/native", GET_POST, READ, Kind::Export(ExportKind::Native)),
    prefixed("/api/v1/fragment", POST, READ, Kind::Fragments),
    prefixed("/api/v1/query_exemplars", GET_POST, READ, Kind::Exemplars),
    prefixed("/api/v1/format_query", GET_POST, READ, Kind::Syntax(SyntaxView::Text)),
    prefixed("/api/v1/parse_query", GET_POST, READ, Kind::Syntax(SyntaxView::Tree)),
    prefixed("/api/v1/parse", GET, READ, Kind::Syntax(SyntaxView::Functions)),
    prefixed("/api/v1/threshold", GET, READ, Kind::Syntax(SyntaxView::Threshold)),
    prefixed("/api/v1/metadata", GET, READ, Kind::Metadata),
    prefixed("/api/v1/rules", GET, READ, Kind::Ruler(RulerEndpoint::Rules)),
    prefixed("/api/v1/alerts", GET, READ, Kind::Ruler(RulerEndpoint::Alerts)),
    prefixed("/config/v1/rules", GET, READ, RULER_CONFIG),
    entry("/-/reload", POST_PUT, ADMIN, Kind::Ruler(RulerEndpoint::Reload)),
    prefixed("/api/v1/status/buildinfo", GET, READ, Kind::BuildInfo),
    status("/api/v1/status/node", GET, READ, StatusEndpoint::Node),
    status("/api/v1/status/cluster", GET, READ, StatusEndpoint::Cluster),
    status("/api/v1/status/sites", GET, READ, StatusEndpoint::Sites),
    status("/api/v1/status/bucket", GET, READ, StatusEndpoint::Bucket),
    status("/api/v1/status/ha", GET, READ, StatusEndpoint::Ha),
    status("/api/v1/status/tenants", GET, READ, StatusEndpoint::Tenants),
    status("/api/v1/status/relabeling", GET, READ, StatusEndpoint::Relabeling),
    status("/api/v1/status/runtimeinfo", GET, READ, StatusEndpoint::Runtime),
    status("/api/v1/status/import", GET, WRITE, StatusEndpoint::Import),
    status("/api/v1/status/flags", GET, READ, StatusEndpoint::Flags),
    status("/api/v1/status/config", GET, READ, StatusEndpoint::Config),
    status("/api/v1/status/user", GET, READ, StatusEndpoint::User),
    status("/api/v1/status/tsdb", GET, READ, StatusEndpoint::Series),
    status("/api/v1/status/tsdb/blocks", GET, READ, StatusEndpoint::Blocks),
    status("/api/v1/status/walreplay", GET, READ, StatusEndpoint::Replay),
    status("/api/v1/status/active_queries", GET, READ, StatusEndpoint::ActiveQueries),
    status("/api/v1/status/top_queries", GET, READ, StatusEndpoint::TopQueries),
    status("/api/v1/admin/queries/cancel", POST_PUT, ADMIN, StatusEndpoint::CancelQuery),
    status("/api/v1/status/metric_names_stats", GET_POST, READ, StatusEndpoint::MetricUsage),
    status(
        "/api/v1/admin/status/metric_names_stats/reset",
        POST_PUT,
        ADMIN,
        StatusEndpoint::ResetMetricUsage,
    ),
    status("/api/v1/features", GET, READ, StatusEndpoint::Features),
    status("/api/v1/targets", GET, READ, StatusEndpoint::Targets),
    status("/api/v1/targets/metadata", GET, READ, StatusEndpoint::TargetMetadata),
    status("/api/v1/targets/relabel_steps", GET, READ, StatusEndpoint::RelabelSteps),
    status("/api/v1/scrape_pools", GET, READ, StatusEndpoint::ScrapePools),
    prefixed("/api/v1/alertmanagers", GET, READ, Kind::Ruler(RulerEndpoint::Alertmanagers)),
    prefixed("/api/v1/notifications", GET, READ, Kind::Nothing),
    prefixed("/api/v1/notifications/live", GET, READ, Kind::NoStream),
    prefixed("/federate", GET_POST, READ, Kind::Federate),
    prefixed("/api/v1/admin/tsdb/delete_series", POST_PUT, ADMIN, Kind::DeleteSeries),
    prefixed("/api/v1/admin/tsdb/clean_tombstones", POST_PUT, ADMIN, Kind::CleanTombstones),
    prefixed("/api/v1/admin/tsdb/snapshot", POST_PUT, ADMIN, Kind::Snapshot),
    entry("/api/v1/admin/cluster/accept_loss", POST, ADMIN, Kind::AcceptLoss),
    entry("/api/v1/admin/bucket/download", POST_DELETE, ADMIN, BUCKET_DOWNLOAD),
    entry("/api/v1/admin/bucket/forget", POST, ADMIN, Kind::Status(StatusEndpoint::BucketForget)),
    entry("/health", GET, OPEN, Kind::Health),
    entry("/ready", GET, OPEN, Kind::Ready),
    entry(BOOTSTRAPPED, GET, READ, Kind::Bootstrapped { is_required: true }),
    entry("/-/healthy", GET, OPEN, Kind::Alive),
    entry("/-/ready", GET, OPEN, Kind::ReadyText),
    prefixed("/metrics", GET_POST, READ, Kind::Metrics),
    entry("/ping", GET, OPEN, Kind::InfluxPing),
    entry("/query", GET_POST, WRITE, Kind::InfluxQuery),
    entry(OTLP_PATH, POST, WRITE, Kind::OtlpWrite),
    entry("/opentelemetry/v1/metrics", POST, WRITE, Kind::OtlpWrite),
    entry("/opentelemetry/api/v1/push", POST, WRITE, Kind::OtlpWrite),
    entry("/api/v3/write_lp", POST, WRITE, Kind::InfluxWrite),
    entry("/influx/write", POST, WRITE, Kind::InfluxWrite),
    entry("/influx/api/v2/write", POST, WRITE, Kind::Influx2Write),
    entry("/influx/query", GET_POST, WRITE, Kind::InfluxQuery),
    entry("/influx/ping", GET, OPEN, Kind::InfluxPing),
    entry("/", GET, READ, Kind::WebUi),
    entry("/graph", GET, READ, Kind::WebUi),
    entry("/targets", GET, READ, Kind::WebUi),
    entry("/service-discovery", GET, READ, Kind::WebUi),
    entry("/alerts", GET, READ, Kind::WebUi),
    entry("/rules", GET, READ, Kind::WebUi),
    entry("/config", GET, READ, Kind::WebUi),
    entry("/flags", GET, READ, Kind::WebUi),
    entry("/tsdb-status", GET, READ, Kind::WebUi),
    entry("/alertmanager-discovery", GET, READ, Kind::WebUi),
    entry("/routes", GET, OPEN, Kind::Routes),
    entry("/api/v1/openapi", GET, OPEN, Kind::OpenApi),
    entry("/api/v1/openapi.yaml", GET, OPEN, Kind::OpenApi),
    entry("/debug/log/level", GET_POST_PUT, ADMIN, Kind::LogLevel),
    entry("/debug/pprof/profile", GET, ADMIN, Kind::Status(StatusEndpoint::Profile)),
    entry("/debug/digests", GET, ADMIN, Kind::Status(StatusEndpoint::Digests)),
    entry("/debug/dump", GET, ADMIN, Kind::Status(StatusEndpoint::Dump)),
    admin("/api/v1/database/create", POST, AdminRoute::DatabaseCreate),
    admin("/api/v1/database/namespace/create", POST, AdminRoute::DatabaseCreate),
    admin("/api/v1/services/m3db/namespace", GET_POST_PUT, AdminRoute::Namespace),
    admin("/api/v1/services/m3db/namespace/ready", POST, AdminRoute::NamespaceReady),
    admin("/api/v1/services/m3db/schema", POST_DELETE, AdminRoute::Schema),
    admin("/api/v1/namespace", GET_POST_PUT, AdminRoute::Namespace),
    admin("/api/v1/topic", GET_POST_PUT_DELETE, AdminRoute::Topic),
    admin("/api/v1/topic/init", POST, AdminRoute::TopicInit),
    admin("/api/v1/kvstore", POST, AdminRoute::KvStore),
    admin("/api/v1/rules/explain", GET_POST, AdminRoute::RulesExplain),
    admin("/api/v1/rules/dry-run", POST, AdminRoute::RulesDryRun),
    entry("/api/v1/relabel/dry-run", GET_POST, ADMIN, Kind::Status(StatusEndpoint::RelabelDryRun)),
    entry("/api/v1/retention/dry-run", POST, ADMIN, Kind::Status(StatusEndpoint::RetentionDryRun)),
    entry("/api/v1/retention/force", POST, ADMIN, Kind::Status(StatusEndpoint::RetentionForce)),
    entry("/api/v1/downsample/backfill", GET_POST, ADMIN, Kind::Status(StatusEndpoint::Backfill)),
    prefixed("/api/v1/label/{name}/values", GET_POST, READ, Kind::LabelValues),
    prefixed("/api/v1/admin/tsdb/snapshot/{name}", DELETE, ADMIN, Kind::SnapshotNamed),
    prefixed("/config/v1/rules/{namespace}", GET_POST_DELETE, RULES, RULER_CONFIG),
    prefixed("/config/v1/rules/{namespace}/{group}", GET_DELETE, RULES, RULER_CONFIG),
    entry("/assets/{name}", GET, READ, Kind::WebUi),
    admin("/api/v1/services/m3db/namespace/{id}", DELETE, AdminRoute::NamespaceNamed),
    admin("/api/v1/namespace/{id}", DELETE, AdminRoute::NamespaceNamed),
];

pub(super) static METRICS_TABLE: &[Entry] = &[
    entry("/metrics", GET_POST, READ, Kind::Metrics),
    entry("/health", GET, OPEN, Kind::Health),
    entry("/-/healthy", GET, OPEN, Kind::Alive),
    entry("/-/ready", GET, OPEN, Kind::ReadyText),
];

const BUCKET_DOWNLOAD: Kind = Kind::Status(StatusEndpoint::BucketDownload);
const RULER_CONFIG: Kind = Kind::Ruler(RulerEndpoint::Config);
const BOOTSTRAPPED: &str = "/bootstrappedinplacementornoplacement";

/// The path that OpenTelemetry's exporters append to their endpoint.
pub const OTLP_PATH: &str = "/v1/metrics";

/// The routes of `otlp.grpcListenAddress`.
pub(super) static OTLP_TABLE: &[Entry] = &[entry(OTLP_PATH, POST, WRITE, Kind::OtlpWrite)];

pub(super) static PROBES_TABLE: &[Entry] = &[
    entry("/health", GET, OPEN, Kind::Bootstrapped { is_required: false }),
    entry(BOOTSTRAPPED, GET, OPEN, Kind::Bootstrapped { is_required: true }),
];

pub(super) static AGGREGATOR_TABLE: &[Entry] = &[
    entry("/health", ANY, OPEN, Kind::Aggregator(aggregator::AggregatorEndpoint::Health)),
    entry("/status", ANY, READ, Kind::Aggregator(aggregator::AggregatorEndpoint::Status)),
    entry("/resign", ANY, ADMIN, Kind::Aggregator(aggregator::AggregatorEndpoint::Resign)),
];

/// The one description of each endpoint. A status endpoint has its line in [`about_status`].
#[expect(clippy::too_many_lines, reason = "a table, with an entry for each endpoint")]
pub(super) fn about(kind: Kind) -> Description {
    match kind {
        Kind::RemoteWrite => write(Family::Write, "Ingests Prometheus remote write.", &[EXTRA]),
        Kind::JsonWrite => write(Family::JsonWrite, "Ingests one sample as JSON.", &[EXTRA]),
        Kind::InfluxWrite => {
            write(Family::Influx, "Ingests InfluxDB 1 or 3 line protocol.", &[EXTRA])
        }
        Kind::Influx2Write => write(Family::Influx2, "Ingests InfluxDB 2 line protocol.", &[EXTRA]),
        Kind::InfluxQuery => {
            per_tenant("write", "Handles InfluxQL's CREATE and SHOW DATABASES.", &[])
                .replying(Family::Influx)
        }
        Kind::InfluxPing => per_tenant("write", "Health check for InfluxDB clients.", &[])
            .replying(Family::Influx)
            .probe(),
        Kind::TextWrite => {
            write(Family::TextWrite, "Ingests the Prometheus text format.", &[EXTRA, SAMPLED])
        }
        Kind::Import(ImportKind::JsonLines) => {
            write(Family::TextWrite, "Imports JSON lines.", &[EXTRA])
        }
        Kind::Import(ImportKind::Csv) => write(Family::TextWrite, "Imports CSV.", &[CSV, EXTRA]),
        Kind::Import(ImportKind::Native) => {
            write(Family::TextWrite, "Imports VictoriaMetrics' native format.", &[EXTRA])
        }
        Kind::OtlpWrite => write(Family::Otlp, "Ingests OTLP metrics.", &[EXTRA]),
        Kind::Query => per_tenant(
            "query",
            "Evaluates an instant query.",
            &[QUERY, AT, LIMIT, EVALUATION, FETCH],
        )
        .replying(Family::Query)
        .for_sites(),
        Kind::QueryRange => per_tenant(
            "query",
            "Evaluates a range query.",
            &[QUERY, RANGE, STEP, LIMIT, EVALUATION, FETCH],
        )
        .replying(Family::Query)
        .for_sites(),
        Kind::Labels => {
            per_tenant("query", "Lists label names.", &[MATCH, RANGE, LIMIT, FETCH]).for_sites()
        }
        Kind::LabelValues => {
            per_tenant("query", "Lists a label's values.", &[MATCH, RANGE, LIMIT, FETCH])
                .for_sites()
        }
        Kind::Series => {
            per_tenant("query", "Lists series.", &[MATCH, RANGE, LIMIT, FETCH]).for_sites()
        }
        Kind::Search => {
            per_tenant("query", "Lists labels whose values match, as M3 does.", &[RANGE, FETCH])
                .for_sites()
        }
        Kind::Find(what) => per_tenant("query", about_find(what), &[SEARCH, MATCH, RANGE, LIMIT]),
        Kind::Exemplars => {
            per_tenant("query", "Lists exemplars of selected series.", &[QUERY, RANGE])
        }
        Kind::RemoteRead => per_tenant("query", "Returns samples by Prometheus' remote read.", &[])
            .replying(Family::RemoteRead)
            .for_sites(),
        Kind::Fragments => {
            per_tenant("query", "Evaluates a part of another site's query.", &[]).for_sites()
        }
        Kind::Export(_) => per_tenant("query", "Streams raw samples.", &[MATCH, RANGE, EXPORT]),
        Kind::Federate => {
            per_tenant("query", "Exposes the latest samples for federation.", &[MATCH])
        }
        Kind::Metadata => {
            per_tenant("query", "Lists types, help and units of metrics.", &[ENTRIES])
        }
        Kind::Syntax(SyntaxView::Text) => per_tenant("query", "Formats a query.", &[QUERY]),
        Kind::Syntax(SyntaxView::Tree) => {
            per_tenant("query", "Shows the tree of a query.", &[QUERY])
        }
        Kind::Syntax(SyntaxView::Functions) => {
            per_tenant("query", "Shows M3's tree of a query.", &[QUERY]).replying(Family::Admin)
        }
        Kind::Syntax(SyntaxView::Threshold) => {
            per_tenant("query", "Shows M3's tree of a query and the comparison with it.", &[QUERY])
                .replying(Family::Admin)
        }
        Kind::DeleteSeries => per_tenant("admin", "Deletes samples of series.", &[MATCH, RANGE]),
        Kind::CleanTombstones => all_tenants("admin", "Frees the space of deleted samples.", &[]),
        Kind::AcceptLoss => {
            all_tenants("admin", "Gives up the samples that this node has lost.", &[])
        }
        Kind::Snapshot => all_tenants("admin", "Creates a snapshot of all data.", &[HEAD]),
        Kind::SnapshotNamed => all_tenants("admin", "Removes a snapshot.", &[]),
        Kind::Health => per_tenant("status", "Shows the node's uptime.", &[]).probe().for_sites(),
        Kind::Bootstrapped { .. } => {
            per_tenant("status", "The readiness probe of m3db-operator.", &[]).probe()
        }
        Kind::Ready => {
            per_tenant("status", "Shows which namespaces are ready.", &[]).probe().for_sites()
        }
        Kind::Alive => per_tenant("status", "Liveness check.", &[]).probe().for_sites(),
        Kind::ReadyText => per_tenant("status", "Readiness check.", &[]).probe().for_sites(),
        Kind::Routes => per_tenant("status", "Lists all paths.", &[]),
        Kind::OpenApi => per_tenant("status", "Describes all endpoints: this document.", &[]),
        Kind::Metrics => all_tenants("status", "Shows the node's own metrics.", &[]),
        Kind::LogLevel => all_tenants("status", "Shows or sets the log level.", &[]),
        Kind::BuildInfo => per_tenant("status", "Shows the version.", &[]),
        Kind::Nothing | Kind::NoStream => {
            per_tenant("status", "Always empty; for Prometheus clients.", &[])
        }
        Kind::Ruler(endpoint) => about_ruler(endpoint),
        Kind::Graphite(endpoint) => about_graphite(endpoint),
        Kind::Status(endpoint) => about_status(endpoint),
        Kind::Admin(route) => about_admin(route).replying(Family::Admin),
        Kind::WebUi => per_tenant("page", "Serves the web UI.", &[]),
        Kind::Aggregator(endpoint) => Description {
            is_probe: endpoint == aggregator::AggregatorEndpoint::Health,
            ..all_tenants("status", "Shows the aggregator's status.", &[]).replying(Family::Admin)
        },
    }
}

const fn about_ruler(endpoint: RulerEndpoint) -> Description {
    match endpoint {
        RulerEndpoint::Rules => per_tenant(
            "ruler",
            "Lists recording and alerting rules.",
            &[RULE_FILTER, MATCH, TENANT],
        ),
        RulerEndpoint::Alerts => per_tenant("ruler", "Lists pending and firing alerts.", &[TENANT]),
        RulerEndpoint::Alertmanagers => per_tenant("ruler", "Lists the Alertmanagers.", &[]),
        RulerEndpoint::Config => {
            per_tenant("ruler", "Shows, sets or deletes rule groups, as Mimir does.", &[TENANT])
        }
        RulerEndpoint::Reload => {
            all_tenants("ruler", "Reads rule files and scrape jobs again.", &[])
        }
    }
}

const fn about_find(kind: FindKind) -> &'static str {
    match kind {
        FindKind::Metrics => "Fuzzy search for metric names.",
        FindKind::LabelNames => "Fuzzy search for label names.",
        FindKind::LabelValues => "Fuzzy search for the values of a label.",
    }
}

fn about_graphite(endpoint: GraphiteEndpoint) -> Description {
    use GraphiteEndpoint as Endpoint;
    let (what, params): (_, &[Params]) = match endpoint {
        Endpoint::Render => ("Evaluates targets.", &[TARGETS, FROM_UNTIL, JSON_STYLE, FETCH]),
        Endpoint::Find => {
            ("Lists the nodes that a glob ends in.", &[GLOB, NODES, FROM_UNTIL, JSON_STYLE, FETCH])
        }
        Endpoint::Expand => {
            ("Lists the paths that globs match.", &[GLOB, BY_GLOB, FROM_UNTIL, JSON_STYLE, FETCH])
        }
        Endpoint::Index => ("Lists the paths of all series.", &[FROM_UNTIL, JSON_STYLE, FETCH]),
        Endpoint::Functions => ("Describes all functions.", &[GROUPS, JSON_STYLE]),
        Endpoint::Function => ("Describes a function.", &[JSON_STYLE]),
        Endpoint::Version => ("Shows the compatible version of graphite-web.", &[]),
        Endpoint::Events => ("Always empty; for Graphite clients.", &[JSON_STYLE]),
        Endpoint::Tags => ("Lists tags.", &[FILTER, LIMIT, FROM_UNTIL, JSON_STYLE]),
        Endpoint::Tag => ("Lists the values of a tag.", &[FILTER, LIMIT, FROM_UNTIL, JSON_STYLE]),
        Endpoint::FindSeries => ("Lists series by tags.", &[EXPRESSIONS, FROM_UNTIL, JSON_STYLE]),
        Endpoint::CompleteTags => {
            ("Completes a tag.", &[EXPRESSIONS, TAG_PREFIX, ENTRIES, FROM_UNTIL, JSON_STYLE])
        }
        Endpoint::CompleteValues => {
            ("Completes a value.", &[EXPRESSIONS, TAG_VALUES, ENTRIES, FROM_UNTIL, JSON_STYLE])
        }
        Endpoint::TagSeries => ("Returns the canonical name of a series.", &[TAGGED]),
        Endpoint::TagMultiSeries => ("Returns the canonical names of series.", &[TAGGED]),
    };
    per_tenant("graphite", what, params).replying(Family::Graphite)
}

fn about_status(endpoint: StatusEndpoint) -> Description {
    match endpoint {
        StatusEndpoint::Node => {
            all_tenants("status", "Node status: disk space, queues, rejections.", &[])
        }
        StatusEndpoint::Cluster => {
            all_tenants("status", "Cluster status: nodes, shards, lag, clocks.", &[])
        }
        StatusEndpoint::Sites => {
            all_tenants("status", "Remotes and forwarding targets: errors, lag.", &[])
        }
        StatusEndpoint::Bucket => {
            all_tenants("status", "Object storage: bytes, backlog, missing objects, claims.", &[])
        }
        StatusEndpoint::BucketDownload => {
            all_tenants("admin", "Begins or cancels the download of all objects.", &[])
        }
        StatusEndpoint::BucketForget => {
            all_tenants("admin", "Gives up the samples of a missing object.", &[OBJECT])
        }
        StatusEndpoint::Ha => all_tenants("status", "HA pairs and their elected replicas.", &[]),
        StatusEndpoint::Tenants => per_tenant(
            "status",
            "Shows the usage and the limits of tenants.",
            &[TENANT_NAME, ENTRIES],
        ),
        StatusEndpoint::Relabeling => {
            all_tenants("status", "Relabeling: rules, errors, merged series.", &[])
        }
        StatusEndpoint::RelabelDryRun => all_tenants(
            "status",
            "Shows what relabeling rules would do to series.",
            &[RELABEL, MATCH],
        ),
        StatusEndpoint::RetentionDryRun => {
            all_tenants("admin", "Shows what the configuration in the body would hide.", &[])
        }
        StatusEndpoint::RetentionForce => {
            all_tenants("admin", "Confirms a change of retention that hides most data.", &[])
        }
        StatusEndpoint::Backfill => {
            all_tenants("admin", "Downsamples stored samples; GET shows the progress.", &[RANGE])
        }
        StatusEndpoint::Runtime => per_tenant("status", "Shows runtime information.", &[]),
        StatusEndpoint::Import => {
            per_tenant("status", "Shows which times each namespace accepts.", &[])
        }
        StatusEndpoint::Flags => all_tenants("status", "Shows how the node was started.", &[]),
        StatusEndpoint::Config => {
            all_tenants("status", "Shows the configuration, without secrets.", &[])
        }
        StatusEndpoint::Features => per_tenant("status", "Lists the supported features.", &[]),
        StatusEndpoint::User => {
            per_tenant("status", "Shows the client's user and permissions.", &[])
        }
        StatusEndpoint::Series => {
            per_tenant("status", "Shows cardinality statistics.", &[ENTRIES, MATCH])
        }
        StatusEndpoint::Blocks => all_tenants("status", "Lists the blocks on disk.", &[]),
        StatusEndpoint::Replay => per_tenant("status", "Shows the commit log replay status.", &[]),
        StatusEndpoint::ActiveQueries => per_tenant("queries", "Lists running queries.", &[]),
        StatusEndpoint::TopQueries => {
            per_tenant("queries", "Lists the most expensive queries.", &[])
        }
        StatusEndpoint::CancelQuery => all_tenants("queries", "Cancels a query.", &[ID]),
        StatusEndpoint::MetricUsage => {
            all_tenants("queries", "Shows metric usage statistics.", &[ENTRIES])
        }
        StatusEndpoint::ResetMetricUsage => {
            all_tenants("queries", "Resets metric usage statistics.", &[])
        }
        StatusEndpoint::Profile => {
            all_tenants("debugging", "Returns a CPU profile for pprof.", &[])
        }
        StatusEndpoint::Digests => {
            all_tenants("debugging", "Returns digests of a replica's own samples.", &[])
        }
        StatusEndpoint::Dump => all_tenants("debugging", "Returns a debug dump as one file.", &[]),
        StatusEndpoint::Targets => per_tenant("status", "Lists scrape targets.", &[TARGET_FILTER]),
        StatusEndpoint::TargetMetadata => {
            per_tenant("status", "Lists the metadata of scrape targets.", &[TARGET_METADATA])
        }
        StatusEndpoint::RelabelSteps => {
            per_tenant("status", "Shows how a job relabels a target.", &[RELABEL_STEPS])
        }
        StatusEndpoint::ScrapePools => per_tenant("status", "Lists the scrape jobs.", &[]),
    }
}

fn about_admin(route: AdminRoute) -> Description {
    let what = match route {
        AdminRoute::DatabaseCreate => "Creates a namespace, and a placement if there is none.",
        AdminRoute::Placement(_) => "Shows, extends or deletes the placement.",
        AdminRoute::PlacementInit(_) => "Creates the placement.",
        AdminRoute::PlacementRemove(_) => "Removes instances from the placement.",
        AdminRoute::PlacementReplace(_) => "Replaces instances of the placement.",
        AdminRoute::PlacementReplication(_) => "Raises the replication factor by one.",
        AdminRoute::PlacementCancel(_) => "Cancels shard moves.",
        AdminRoute::PlacementUpdate(_) => "Changes weights, isolation groups and endpoints.",
        AdminRoute::PlacementSet(_) => "Sets the whole placement.",
        AdminRoute::PlacementInstance(_) => "Removes an instance from the placement.",
        AdminRoute::Namespace => "Shows, adds or changes namespaces.",
        AdminRoute::NamespaceReady => "Marks a namespace as ready.",
        AdminRoute::NamespaceNamed => "Deletes a namespace.",
        AdminRoute::Schema => "Sets or deletes the schema of a namespace.",
        AdminRoute::Topic => "Shows, changes or deletes a topic.",
        AdminRoute::TopicInit => "Creates a topic.",
        AdminRoute::KvStore => "Sets a value that M3 keeps in its KV store.",
        AdminRoute::InfluxCreate | AdminRoute::InfluxShow => {
            "Handles InfluxQL's CREATE and SHOW DATABASES."
        }
        AdminRoute::RulesExplain => {
            return all_tenants("admin", "Explains which rules match a series.", &[MATCH]);
        }
        AdminRoute::RulesDryRun => "Previews a rule on the stored series.",
        AdminRoute::Rules(route) => return all_tenants("rules", about_rules(route), &[]),
    };
    all_tenants("admin", what, &[])
}

const fn about_rules(route: RulesRoute) -> &'static str {
    match route {
        RulesRoute::Namespaces => "Lists or creates namespaces of rules.",
        RulesRoute::Namespace => "Shows or deletes a namespace's rules.",
        RulesRoute::Validate => "Validates a set of rules.",
        RulesRoute::Update => "Changes several rules at once.",
        RulesRoute::Rules(RuleKind::Mapping) => "Creates a mapping rule.",
        RulesRoute::Rules(RuleKind::Rollup) => "Creates a rollup rule.",
        RulesRoute::Rule(_) => "Shows, changes or deletes a rule.",
        RulesRoute::History(_) => "Shows the history of a rule.",
    }
}
