//! The `OpenAPI` document, generated from the routing tables.
//!
//! It is JSON, which is YAML too.

use super::status::StatusEndpoint;
use super::table::{self, ImportKind, Kind};
use crate::api::{AdminRoute, FindKind, GraphiteEndpoint, RuleKind, RulesRoute, SyntaxView};
use m3_metric::Permission;
use serde_json::{Map, Value, json};

/// A parameter of a request.
struct Param {
    name: &'static str,
    /// The type, as JSON schema names it.
    kind: &'static str,
    what: &'static str,
}

const fn param(name: &'static str, kind: &'static str, what: &'static str) -> Param {
    Param { name, kind, what }
}

type Params = &'static [Param];

const QUERY: Params = &[param("query", "string", "The query, in PromQL.")];
const AT: Params =
    &[param("time", "string", "Evaluation time, as Unix seconds or RFC 3339; default: now.")];
const RANGE: Params = &[
    param("start", "string", "Start time, as Unix seconds or RFC 3339."),
    param("end", "string", "End time, as Unix seconds or RFC 3339."),
];
const STEP: Params = &[param("step", "string", "Query resolution: seconds, or as in 1m30s.")];
const MATCH: Params =
    &[param("match[]", "string", "A series selector; may be given several times.")];
const LIMIT: Params = &[param("limit", "integer", "Maximum number of results; 0 is no limit.")];
const ENTRIES: Params = &[param("limit", "integer", "Entries of each list.")];
const EVALUATION: Params = &[
    param("timeout", "string", "Query timeout: seconds, or as in 30s."),
    param("lookback_delta", "string", "How far back a selector looks for a sample."),
    param("engine", "string", "prometheus or m3query. Or the header M3-Engine."),
    param("stats", "string", "Adds query statistics; with all, also per step."),
    param("trace", "boolean", "Adds a query trace."),
    param("nocache", "boolean", "Bypasses the query cache."),
];
/// The parameters that limit a fetch.
const FETCH: Params = &[
    param("docsLimit", "integer", "Series times blocks. Or the header M3-Limit-Max-Docs."),
    param("rangeLimit", "string", "The longest range. Or the header M3-Limit-Max-Range."),
    param("requireExhaustive", "boolean", "Fail instead of truncating a result at a limit."),
    param("requireNoWait", "boolean", "Fail if the read has to wait."),
];
const SEARCH: Params = &[
    param("search[]", "string", "A search term; may be given several times."),
    param("label", "string", "The label whose values are searched."),
    param("fuzz_threshold", "integer", "Minimum match score, from 0 to 100."),
    param("fuzz_alg", "string", "subsequence or jarowinkler."),
    param("case_sensitive", "boolean", "Whether case matters; default: true."),
    param("sort_by", "string", "alpha or score."),
    param("batch_size", "integer", "Results on each line of the response."),
    param("include_score", "boolean", "Adds the match score of each result."),
];
const EXTRA: Params =
    &[param("extra_label", "string", "A label for every series, as name=value; may repeat.")];
const SAMPLED: Params =
    &[param("timestamp", "string", "The timestamp of samples without one, in milliseconds.")];
const EXPORT: Params = &[
    param("format", "string", "jsonl, prometheus, promapi or chunks; for CSV, its columns."),
    param("max_rows_per_line", "integer", "The most samples on a line of JSON."),
    param("extra_label", "string", "A label that the series must have, as name=value."),
    param("extra_filters[]", "string", "Selectors of which the series must match one."),
    param("namespace", "string", "The name of a namespace; default: the unaggregated one."),
    param("skip_histograms", "boolean", "Leaves out native histograms."),
];
const CSV: Params = &[
    param("format", "string", "The columns, as in 1:time:unix_s,2:label:host,3:metric:load."),
    param("separator", "string", "comma, semicolon, tab, or one character."),
    param("decimal", "string", "The decimal mark: point or comma."),
    param("encoding", "string", "utf-8 or windows-1252."),
    param("time_column", "string", "The name or number of the column with the time."),
    param("time_format", "string", "unix_s, unix_ms, unix_us, unix_ns, excel or custom:LAYOUT."),
    param("date_order", "string", "dmy, mdy or ymd."),
    param("timezone", "string", "The zone of times that name none."),
    param("metric", "string", "The metric's name, if no column has it."),
    param("label_columns", "string", "Columns that are labels, separated by commas."),
    param("skip_columns", "string", "Columns to leave out, separated by commas."),
];
const HEAD: Params = &[param("skip_head", "boolean", "Skips data that is not in block files yet.")];
const ID: Params = &[param("id", "string", "The query's id in active_queries.")];
const RELABEL: Params = &[
    param("rules", "string", "Relabeling rules, as YAML; default: those in force."),
    param("series", "string", "Series to try, one on each line; may be given several times."),
];

const TARGETS: Params = &[
    param("target", "string", "A Graphite expression; may be given several times."),
    param("format", "string", "json (the default), pickle, csv or raw."),
    param("maxDataPoints", "integer", "Longer series are consolidated to this many points."),
    param("offset", "string", "Shifts the range, as in -1d."),
    param("compare", "string", "A time before from. As in M3, it is only validated."),
    param("noNullPoints", "boolean", "Leaves out null points, and series without others."),
    param("xFilesFactor", "number", "The share of points that an aggregation needs."),
    param("storage_step", "string", "The step of unaggregated data: seconds, or as in 1m."),
    param("template[name]", "string", "The value of a variable of template()."),
    param("limit", "integer", "Series of a fetch. Or the header M3-Limit-Max-Series."),
];
const FROM_UNTIL: Params = &[
    param("from", "string", "Start time: Unix seconds, or as in -1h or 04:00_20261224."),
    param("until", "string", "End time, written like from; default: now."),
    param("now", "string", "The time that relative times refer to."),
    param("tz", "string", "The time zone of dates, as in Europe/Berlin; default: UTC."),
    param("timeout", "string", "Query timeout: seconds, or as in 30s."),
];
const JSON_STYLE: Params = &[
    param("jsonp", "string", "The name of a JavaScript function that wraps the JSON."),
    param("pretty", "boolean", "Indents the JSON."),
];
const GLOB: Params = &[
    param("query", "string", "A path with globs, as in servers.*.cpu."),
    param("leavesOnly", "boolean", "Leaves out branches."),
];
const NODES: Params = &[
    param("format", "string", "treejson (the default), completer, nodelist, json or pickle."),
    param("wildcards", "boolean", "Adds the node * if there are several nodes."),
    param("position", "integer", "The node that nodelist returns; default: -1, the last."),
    param("automatic_variants", "boolean", "With completer, reads a,b as {a,b}."),
];
const BY_GLOB: Params = &[param("groupByExpr", "boolean", "Lists the paths of each query apart.")];
const EXPRESSIONS: Params =
    &[param("expr", "string", "A tag expression, as in dc=eu; may be given several times.")];
const FILTER: Params = &[param("filter", "string", "A regular expression for the results.")];
const TAG_PREFIX: Params = &[param("tagPrefix", "string", "How the tags begin.")];
const TAG_VALUES: Params = &[
    param("tag", "string", "The tag whose values are listed."),
    param("valuePrefix", "string", "How the values begin."),
];
const GROUPS: Params = &[
    param("grouped", "boolean", "Lists the functions by group."),
    param("group", "string", "Only the functions of this group."),
];
const TAGGED: Params = &[param("path", "string", "A path with tags, as in disk.used;dc=eu.")];

/// What a route is for: its group, a sentence, and its parameters.
type Description = (&'static str, &'static str, &'static [Params]);

fn about(kind: Kind) -> Description {
    match kind {
        Kind::RemoteWrite => ("write", "Ingests Prometheus remote write.", &[EXTRA]),
        Kind::JsonWrite => ("write", "Ingests one sample as JSON.", &[EXTRA]),
        Kind::InfluxWrite => ("write", "Ingests InfluxDB 1 line protocol.", &[EXTRA]),
        Kind::Influx2Write => ("write", "Ingests InfluxDB 2 line protocol.", &[EXTRA]),
        Kind::InfluxQuery => ("write", "Handles InfluxQL's CREATE and SHOW DATABASES.", &[]),
        Kind::InfluxPing => ("write", "Health check for InfluxDB clients.", &[]),
        Kind::TextWrite => ("write", "Ingests the Prometheus text format.", &[EXTRA, SAMPLED]),
        Kind::Import(ImportKind::JsonLines) => ("write", "Imports JSON lines.", &[EXTRA]),
        Kind::Import(ImportKind::Csv) => ("write", "Imports CSV.", &[CSV, EXTRA]),
        Kind::Import(ImportKind::Native) => {
            ("write", "Imports VictoriaMetrics' native format.", &[EXTRA])
        }
        Kind::OtlpWrite => ("write", "Ingests OTLP metrics.", &[EXTRA]),
        Kind::Query => {
            ("query", "Evaluates an instant query.", &[QUERY, AT, LIMIT, EVALUATION, FETCH])
        }
        Kind::QueryRange => {
            ("query", "Evaluates a range query.", &[QUERY, RANGE, STEP, LIMIT, EVALUATION, FETCH])
        }
        Kind::Labels => ("query", "Lists label names.", &[MATCH, RANGE, LIMIT, FETCH]),
        Kind::LabelValues => ("query", "Lists a label's values.", &[MATCH, RANGE, LIMIT, FETCH]),
        Kind::Series => ("query", "Lists series.", &[MATCH, RANGE, LIMIT, FETCH]),
        Kind::Search => ("query", "Lists labels whose values match, as M3 does.", &[RANGE, FETCH]),
        Kind::Find(what) => ("query", about_find(what), &[SEARCH, MATCH, RANGE, LIMIT]),
        Kind::Exemplars => ("query", "Lists exemplars of selected series.", &[QUERY, RANGE]),
        Kind::RemoteRead => ("query", "Returns samples by Prometheus' remote read.", &[]),
        Kind::Fragments => ("query", "Evaluates a part of another site's query.", &[]),
        Kind::Export(_) => ("query", "Streams raw samples.", &[MATCH, RANGE, EXPORT]),
        Kind::Federate => ("query", "Exposes the latest samples for federation.", &[MATCH]),
        Kind::Metadata => ("query", "Lists types, help and units of metrics.", &[ENTRIES]),
        Kind::Syntax(SyntaxView::Text) => ("query", "Formats a query.", &[QUERY]),
        Kind::Syntax(SyntaxView::Tree) => ("query", "Shows the tree of a query.", &[QUERY]),
        Kind::Syntax(SyntaxView::Functions) => ("query", "Shows M3's tree of a query.", &[QUERY]),
        Kind::Syntax(SyntaxView::Threshold) => {
            ("query", "Shows M3's tree of a query and the comparison with it.", &[QUERY])
        }
        Kind::DeleteSeries => ("admin", "Deletes samples of series.", &[MATCH, RANGE]),
        Kind::CleanTombstones => ("admin", "Frees the space of deleted samples.", &[]),
        Kind::AcceptLoss => ("admin", "Gives up the samples that this node has lost.", &[]),
        Kind::Snapshot => ("admin", "Creates a snapshot of all data.", &[HEAD]),
        Kind::SnapshotNamed => ("admin", "Removes a snapshot.", &[]),
        Kind::Health => ("status", "Shows the node's uptime.", &[]),
        Kind::Bootstrapped { .. } => ("status", "The readiness probe of m3db-operator.", &[]),
        Kind::Ready => ("status", "Shows which namespaces are ready.", &[]),
        Kind::Alive => ("status", "Liveness check.", &[]),
        Kind::ReadyText => ("status", "Readiness check.", &[]),
        Kind::Routes => ("status", "Lists all paths.", &[]),
        Kind::OpenApi => ("status", "Describes all endpoints: this document.", &[]),
        Kind::Metrics => ("status", "Shows the node's own metrics.", &[]),
        Kind::LogLevel => ("status", "Shows or sets the log level.", &[]),
        Kind::BuildInfo => ("status", "Shows the version.", &[]),
        Kind::Nothing | Kind::NoStream | Kind::Rules | Kind::Alerts => {
            ("status", "Always empty; for Prometheus clients.", &[])
        }
        Kind::Graphite(endpoint) => about_graphite(endpoint),
        Kind::Status(endpoint) => about_status(endpoint),
        Kind::Admin(route) => about_admin(route),
        Kind::WebUi => ("page", "Serves the web UI.", &[]),
        Kind::Aggregator(_) => ("status", "Shows the aggregator's status.", &[]),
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
    ("graphite", what, params)
}

fn about_status(endpoint: StatusEndpoint) -> Description {
    match endpoint {
        StatusEndpoint::Node => ("status", "Node status: disk space, queues, rejections.", &[]),
        StatusEndpoint::Cluster => ("status", "Cluster status: nodes, shards, lag, clocks.", &[]),
        StatusEndpoint::Sites => ("status", "Remotes and forwarding targets: errors, lag.", &[]),
        StatusEndpoint::Ha => ("status", "HA pairs and their elected replicas.", &[]),
        StatusEndpoint::Relabeling => ("status", "Relabeling: rules, errors, merged series.", &[]),
        StatusEndpoint::RelabelDryRun => {
            ("status", "Shows what relabeling rules would do to series.", &[RELABEL, MATCH])
        }
        StatusEndpoint::Runtime => ("status", "Shows runtime information.", &[]),
        StatusEndpoint::Import => ("status", "Shows which times each namespace accepts.", &[]),
        StatusEndpoint::Flags => ("status", "Shows how the node was started.", &[]),
        StatusEndpoint::Config => ("status", "Shows the configuration, without secrets.", &[]),
        StatusEndpoint::Features => ("status", "Lists the supported features.", &[]),
        StatusEndpoint::Series => ("status", "Shows cardinality statistics.", &[ENTRIES, MATCH]),
        StatusEndpoint::Blocks => ("status", "Lists the blocks on disk.", &[]),
        StatusEndpoint::Replay => ("status", "Shows the commit log replay status.", &[]),
        StatusEndpoint::ActiveQueries => ("queries", "Lists running queries.", &[]),
        StatusEndpoint::TopQueries => ("queries", "Lists the most expensive queries.", &[]),
        StatusEndpoint::CancelQuery => ("queries", "Cancels a query.", &[ID]),
        StatusEndpoint::MetricUsage => ("queries", "Shows metric usage statistics.", &[ENTRIES]),
        StatusEndpoint::ResetMetricUsage => ("queries", "Resets metric usage statistics.", &[]),
        StatusEndpoint::Profile => ("debugging", "Returns a CPU profile for pprof.", &[]),
        StatusEndpoint::Digests => {
            ("debugging", "Returns digests of a replica's own samples.", &[])
        }
        StatusEndpoint::Dump => ("debugging", "Returns a debug dump as one file.", &[]),
        StatusEndpoint::Targets | StatusEndpoint::ScrapePools | StatusEndpoint::Alertmanagers => {
            ("status", "Always empty; for Prometheus clients.", &[])
        }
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
            return ("admin", "Explains which rules match a series.", &[MATCH]);
        }
        AdminRoute::RulesDryRun => "Previews a rule on the stored series.",
        AdminRoute::Rules(route) => return ("rules", about_rules(route), &[]),
    };
    ("admin", what, &[])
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

pub(super) fn document(version: &str) -> String {
    let mut paths = Map::new();
    for (path, methods, permission, kind) in table::all() {
        let (group, summary, params) = about(kind);
        let names = path.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let in_path = |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
        let in_query = |param: &Param| {
            let Param { name, kind, what } = param;
            json!({"name": name, "in": "query", "description": what, "schema": {"type": kind}})
        };
        let params = params.iter().copied().flatten().map(in_query);
        let params: Vec<Value> = names.map(in_path).chain(params).collect();
        let security: Vec<Value> = permission.into_iter().flat_map(security).collect();
        let operation = json!({
            "tags": [group], "summary": summary, "parameters": params, "security": security
        });

        // Every GET route takes HEAD, and every route OPTIONS.
        let methods = methods.0.split(", ").filter(|name| !matches!(*name, "HEAD" | "OPTIONS"));
        let operations = methods.map(|name| (name.to_ascii_lowercase(), operation.clone()));
        paths.insert(path.to_owned(), Value::Object(operations.collect()));
    }

    let info = json!({
        "title": "m3ring",
        "version": version,
        "description": "Endpoints prefixed with prometheus/ or m3query/ use that engine.",
    });

    let schemes = json!({
        PASSWORD: {"type": "http", "scheme": "basic"},
        TOKEN: {"type": "http", "scheme": "bearer"},
    });
    let components = json!({"securitySchemes": schemes});
    json!({"openapi": "3.1.0", "info": info, "paths": paths, "components": components}).to_string()
}

/// The names of the two security schemes.
const PASSWORD: &str = "password";
const TOKEN: &str = "token";

/// Either scheme is accepted, for a user with the permission.
fn security(permission: Permission) -> [Value; 2] {
    [PASSWORD, TOKEN].map(|scheme| json!({scheme: [permission.to_string()]}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Api, ApiSettings, Listener};
    use crate::message::Request;
    use m3_metric::Timestamp;

    /// Whether a request with these parameters is understood.
    fn is_taken(path: &str, params: &str) -> bool {
        let mut request = Request::default();
        let target = format!("{path}?{params}");
        crate::wire::target::split(&target, &mut request.path, &mut request.query).unwrap();
        let api = Api::new(ApiSettings::default());
        api.route(Listener::Api, &mut request, Timestamp(1_700_000_000_000_000_000)).call.is_ok()
    }

    #[test]
    fn every_path_is_described_and_every_number_is_read() {
        let document: Value = serde_json::from_str(&document("1.2.3")).unwrap();
        let paths = document["paths"].as_object().unwrap();
        assert_eq!(paths.len(), table::routes().len(), "each path once");

        let mut checked = 0;
        // Graphite's parameters are parsed after routing, so its integration tests check them.
        for (path, item) in paths.iter().filter(|(_, item)| item["get"]["tags"][0] != "graphite") {
            for param in item["get"]["parameters"].as_array().into_iter().flatten() {
                // Any string is valid, so an invalid value cannot show that it is parsed.
                let name = param["name"].as_str().unwrap();
                let is_any = !["start", "end", "step"].contains(&name);
                if param["schema"]["type"] == "string" && is_any {
                    continue;
                }

                let path = path.replace("{name}", "job");
                let valid = "query=a:b&label=a&start=1&end=2&step=1&match[]=up&format=jsonl";
                assert!(is_taken(&path, valid), "{path}");
                assert!(!is_taken(&path, &format!("{name}=~&{valid}")), "{path} ignores {name}");
                checked += 1;
            }
        }

        assert!(checked > 30, "{checked}");
    }
}
