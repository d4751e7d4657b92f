//! The parameters of endpoints, as the `OpenAPI` document lists them.

/// A parameter of a request.
pub(super) struct Param {
    pub(super) name: &'static str,
    /// The type, as JSON schema names it.
    pub(super) kind: &'static str,
    pub(super) what: &'static str,
}

const fn param(name: &'static str, kind: &'static str, what: &'static str) -> Param {
    Param { name, kind, what }
}

pub(super) type Params = &'static [Param];

pub(super) const QUERY: Params = &[param("query", "string", "The query, in PromQL.")];
pub(super) const AT: Params =
    &[param("time", "string", "Evaluation time, as Unix seconds or RFC 3339; default: now.")];
pub(super) const RANGE: Params = &[
    param("start", "string", "Start time, as Unix seconds or RFC 3339."),
    param("end", "string", "End time, as Unix seconds or RFC 3339."),
];
pub(super) const STEP: Params =
    &[param("step", "string", "Query resolution: seconds, or as in 1m30s.")];
pub(super) const MATCH: Params =
    &[param("match[]", "string", "A series selector; may be given several times.")];
pub(super) const LIMIT: Params =
    &[param("limit", "integer", "Maximum number of results; 0 is no limit.")];
pub(super) const ENTRIES: Params = &[param("limit", "integer", "Entries of each list.")];
pub(super) const EVALUATION: Params = &[
    param("timeout", "string", "Query timeout: seconds, or as in 30s."),
    param("lookback_delta", "string", "How far back a selector looks for a sample."),
    param("engine", "string", "prometheus or m3query. Or the header M3-Engine."),
    param("stats", "string", "Adds query statistics; with all, also per step."),
    param("trace", "boolean", "Adds a query trace."),
    param("nocache", "boolean", "Bypasses the query cache."),
    param("as_rule", "boolean", "Evaluates as a rule does: Prometheus' dialect, majority reads."),
];
/// The parameters that limit a fetch.
pub(super) const FETCH: Params = &[
    param("docsLimit", "integer", "Series times blocks. Or the header M3-Limit-Max-Docs."),
    param("rangeLimit", "string", "The longest range. Or the header M3-Limit-Max-Range."),
    param("requireExhaustive", "boolean", "Fail instead of truncating a result at a limit."),
    param("requireNoWait", "boolean", "Fail if the read has to wait."),
    param("extra_label", "string", "A label that the series must have, as name=value."),
    param("extra_filters[]", "string", "A selector that the series must match."),
];
pub(super) const SEARCH: Params = &[
    param("search[]", "string", "A search term; may be given several times."),
    param("label", "string", "The label whose values are searched."),
    param("fuzz_threshold", "integer", "Minimum match score, from 0 to 100."),
    param("fuzz_alg", "string", "subsequence or jarowinkler."),
    param("case_sensitive", "boolean", "Whether case matters; default: true."),
    param("sort_by", "string", "alpha or score."),
    param("batch_size", "integer", "Results on each line of the response."),
    param("include_score", "boolean", "Adds the match score of each result."),
];
pub(super) const EXTRA: Params =
    &[param("extra_label", "string", "A label for every series, as name=value; may repeat.")];
pub(super) const SAMPLED: Params =
    &[param("timestamp", "string", "The timestamp of samples without one, in milliseconds.")];
pub(super) const EXPORT: Params = &[
    param("format", "string", "jsonl, prometheus, promapi or chunks; for CSV, its columns."),
    param("max_rows_per_line", "integer", "The most samples on a line of JSON."),
    param("extra_label", "string", "A label that the series must have, as name=value."),
    param("extra_filters[]", "string", "Selectors of which the series must match one."),
    param("namespace", "string", "The name of a namespace; default: the unaggregated one."),
    param("skip_histograms", "boolean", "Leaves out native histograms."),
];
pub(super) const CSV: Params = &[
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
pub(super) const HEAD: Params =
    &[param("skip_head", "boolean", "Skips data that is not in block files yet.")];
pub(super) const ID: Params = &[param("id", "string", "The query's id in active_queries.")];
pub(super) const RELABEL: Params = &[
    param("rules", "string", "Relabeling rules, as YAML; default: those in force."),
    param("series", "string", "Series to try, one on each line; may be given several times."),
];

pub(super) const TARGETS: Params = &[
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
pub(super) const FROM_UNTIL: Params = &[
    param("from", "string", "Start time: Unix seconds, or as in -1h or 04:00_20261224."),
    param("until", "string", "End time, written like from; default: now."),
    param("now", "string", "The time that relative times refer to."),
    param("tz", "string", "The time zone of dates, as in Europe/Berlin; default: UTC."),
    param("timeout", "string", "Query timeout: seconds, or as in 30s."),
];
pub(super) const JSON_STYLE: Params = &[
    param("jsonp", "string", "The name of a JavaScript function that wraps the JSON."),
    param("pretty", "boolean", "Indents the JSON."),
];
pub(super) const GLOB: Params = &[
    param("query", "string", "A path with globs, as in servers.*.cpu."),
    param("leavesOnly", "boolean", "Leaves out branches."),
];
pub(super) const NODES: Params = &[
    param("format", "string", "treejson (the default), completer, nodelist, json or pickle."),
    param("wildcards", "boolean", "Adds the node * if there are several nodes."),
    param("position", "integer", "The node that nodelist returns; default: -1, the last."),
    param("automatic_variants", "boolean", "With completer, reads a,b as {a,b}."),
];
pub(super) const BY_GLOB: Params =
    &[param("groupByExpr", "boolean", "Lists the paths of each query apart.")];
pub(super) const EXPRESSIONS: Params =
    &[param("expr", "string", "A tag expression, as in dc=eu; may be given several times.")];
pub(super) const FILTER: Params =
    &[param("filter", "string", "A regular expression for the results.")];
pub(super) const TAG_PREFIX: Params = &[param("tagPrefix", "string", "How the tags begin.")];
pub(super) const TAG_VALUES: Params = &[
    param("tag", "string", "The tag whose values are listed."),
    param("valuePrefix", "string", "How the values begin."),
];
pub(super) const GROUPS: Params = &[
    param("grouped", "boolean", "Lists the functions by group."),
    param("group", "string", "Only the functions of this group."),
];
pub(super) const TAGGED: Params =
    &[param("path", "string", "A path with tags, as in disk.used;dc=eu.")];
pub(super) const RULE_FILTER: Params = &[
    param("type", "string", "alert or record."),
    param("rule_name[]", "string", "Only rules of this name; may be given several times."),
    param("rule_group[]", "string", "Only groups of this name; may be given several times."),
    param("file[]", "string", "Only groups of this file or namespace; may be given several times."),
    param("exclude_alerts", "boolean", "Leaves the alerts of the rules out."),
    param("group_limit", "integer", "Maximum number of groups in the response."),
    param("group_next_token", "string", "The groupNextToken of the previous response."),
];
pub(super) const TENANT: Params =
    &[param("tenant", "string", "For a user without labels: a label of a tenant, as in team=a.")];
pub(super) const OBJECT: Params = &[
    param("object", "string", "The key of an object, as the status of the bucket shows it."),
    param("force", "boolean", "Gives it up although all objects of the node are missing."),
];
pub(super) const TENANT_NAME: Params =
    &[param("tenant", "string", "Only the tenant of this name.")];
pub(super) const TARGET_FILTER: Params = &[
    param("state", "string", "active, dropped or any."),
    param("scrapePool", "string", "Only the targets of this job."),
];
pub(super) const RELABEL_STEPS: Params = &[
    param("scrapePool", "string", "The job whose relabel_configs are applied."),
    param("labels", "string", "The discovered labels of a target, as a JSON object."),
];
pub(super) const TARGET_METADATA: Params = &[
    param("match_target", "string", "A selector for the labels of targets."),
    param("metric", "string", "Only this metric family."),
    param("limit", "integer", "Maximum number of targets."),
];
