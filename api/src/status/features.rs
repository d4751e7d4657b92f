//! `/api/v1/features`. Clients take a feature that is not listed for unsupported.

use m3_config::Config;
use m3_formats::otlp::DeltaPolicy;
use m3_http::reply::json::Object;
use m3_query::promql::functions::FUNCTIONS;
use m3_query::promql::{AggregateOp, BinaryOp};

/// Supported API features, by their names in Prometheus.
const API_FEATURES: [&str; 14] = [
    "admin",
    "lifecycle",
    "openapi_3.1",
    "label_values_match",
    "otlp_write_receiver",
    "query_stats",
    "query_warnings",
    "remote_write_receiver",
    "search",
    "search_fuzz_alg_jarowinkler",
    "search_fuzz_alg_subsequence",
    "time_range_labels",
    "time_range_series",
    "exclude_alerts",
];
/// Supported PromQL features, by their names in Prometheus.
const LANGUAGE_FEATURES: [&str; 19] = [
    "anchored",
    "at_modifier",
    "bool",
    "by",
    "duration_expr",
    "fill",
    "fill_left",
    "fill_right",
    "group_left",
    "group_right",
    "ignoring",
    "negative_offset",
    "offset",
    "on",
    "per_query_lookback_delta",
    "per_step_stats",
    "smoothed",
    "subqueries",
    "without",
];

pub(super) fn push_features(json: &mut String, config: &Config) {
    use AggregateOp as A;
    use BinaryOp as B;

    let aggregations = [
        A::Sum,
        A::Avg,
        A::Count,
        A::Min,
        A::Max,
        A::Group,
        A::Stddev,
        A::Stdvar,
        A::Topk,
        A::Bottomk,
        A::Quantile,
        A::CountValues,
        A::Limitk,
        A::LimitRatio,
    ];

    let operators = [
        B::Add,
        B::Sub,
        B::Mul,
        B::Div,
        B::Mod,
        B::Pow,
        B::Atan2,
        B::Eql,
        B::Neq,
        B::Gtr,
        B::Lss,
        B::Gte,
        B::Lte,
        B::And,
        B::Or,
        B::Unless,
    ];

    let names = aggregations.map(A::name).into_iter().chain(operators.map(B::symbol));
    let names = names.chain(["=~", "!~", "@", "</", ">/"]);
    let stores_deltas = config.otlp.options().deltas != DeltaPolicy::Reject;
    let storage =
        [("exemplar_storage", config.exemplars_max > 0), ("st_storage", config.query.uses_starts)];

    let mut object = Object::begin(json);
    push_group(object.key("api"), API_FEATURES, &[]);
    push_group(object.key("otlp_receiver"), [], &[("native_delta_ingestion", stores_deltas)]);
    push_group(object.key("prometheus"), ["server_mode"], &[]);
    push_group(
        object.key("promql"),
        LANGUAGE_FEATURES,
        &[("delayed_name_removal", config.query.delays_names)],
    );
    push_group(object.key("promql_functions"), FUNCTIONS.iter().map(|function| function.name), &[]);
    push_group(object.key("promql_operators"), names, &[]);
    push_group(object.key("rules"), ["keep_firing_for", "query_offset"], &[]);
    push_group(object.key("templating_functions"), m3_ruler::template::function_names(), &[]);
    push_group(object.key("tsdb"), ["native_histograms"], &storage);
    object.end();
}

/// Writes the features that every node has, and those that depend on a setting.
fn push_group<'a>(
    out: &mut String,
    always: impl IntoIterator<Item = &'a str>,
    optional: &[(&'a str, bool)],
) {
    let mut features = Object::begin(out);
    for (name, is_on) in always.into_iter().map(|name| (name, true)).chain(optional.iter().copied())
    {
        features.plain(name, is_on);
    }
    features.end();
}
