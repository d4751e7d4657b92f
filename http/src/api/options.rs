//! Options of queries and writes from headers and parameters: M3's limits, restrictions, engine and
//! timeout. Errors have M3's texts where M3 has one.
//!
//! Always holds: a header takes precedence over the parameter of the same meaning, and an empty one
//! counts as absent.
#![warn(clippy::arithmetic_side_effects)]

use super::{ApiError, EngineName, FetchLimits, QueryOptions, StatsLevel, WriteOptions, duration};
use crate::message::{Method, Request};
use m3_formats::time::parse_exact;
use m3_metric::family::MetricType;
use m3_metric::fetch::{StorageRestriction, TagRestriction};
use m3_metric::go_duration::{self, BadDuration};
use m3_metric::limits::QUERY_BYTES_MAX;
use m3_metric::quote::quote;
use m3_metric::{Caller, MatchOp, Matcher, Span, StoragePolicy};
use serde_json::Value as Json;
use std::time::Duration;

/// The longest timeout that a query may request, as in M3, unless the node's own is longer.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Bytes of a JSON header: as many as a query's text. Parsed JSON takes many times its length in
/// memory, so the limit on all headers would not be enough.
pub const JSON_HEADER_BYTES_MAX: usize = QUERY_BYTES_MAX;
/// Matchers and labels that `M3-Restrict-By-Tags-JSON` may name.
pub const RESTRICT_MATCHERS_MAX: usize = 64;
/// Policies that `M3-Restrict-By-Storage-Policies` may name.
pub const RESTRICT_POLICIES_MAX: usize = 16;

/// Which meaning the parameter `limit` of a route has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitParam {
    /// Prometheus' meaning: results beyond the limit are omitted from the response.
    Truncate,
    /// M3's, the same as `M3-Limit-Max-Series`: a fetch of more series is rejected.
    Fetch,
}

/// Parses the options of a query. `pinned` is the engine that the path names, `default_timeout` is
/// the node's.
pub fn query_options(
    request: &Request,
    caller: Caller,
    pinned: Option<EngineName>,
    default_timeout: Duration,
    limit: LimitParam,
) -> Result<QueryOptions, ApiError> {
    check_choices(request)?;
    let mut limits = fetch_limits(request)?;
    let mut truncate = None;
    match limit {
        LimitParam::Truncate => truncate = result_limit(request)?,
        LimitParam::Fetch if limits.series.is_none() => {
            limits.series = request.query.filled("limit").map(parse_count).transpose()?;
        }
        LimitParam::Fetch => {}
    }

    Ok(QueryOptions {
        engine: pinned.unwrap_or_else(|| engine(request)),
        timeout: timeout(request, default_timeout)?,
        lookback_ms: lookback(request)?,
        caller: restricted(caller, request)?,
        storage: storage_restrictions(request)?,
        read_level: request.headers.filled("m3-read-consistency-level").map(str::to_owned),
        related_from_ms: related_queries(request)?,
        limits,
        truncate,
        stats: match request.query.filled("stats") {
            None | Some("false") => StatsLevel::Nothing,
            Some("all") => StatsLevel::EachStep,
            Some(_) => StatsLevel::Total,
        },
        trace: is_set(request, "trace")? || is_set(request, "explain")?,
        nocache: is_set(request, "nocache")?,
        is_for_rule: is_set(request, "as_rule")?,
        is_local: is_local(request)?,
    })
}

/// Whether any `M3-Fanout` header forbids asking other sites.
fn is_local(request: &Request) -> Result<bool, ApiError> {
    let given = request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("m3-fanout"));
    given.map(|(_, value)| value).try_fold(false, |is_local, value| match value {
        "" => Ok(is_local),
        "none" => Ok(true),
        other => Err(ApiError::bad_data(format!(
            "unknown M3-Fanout {}: send none for this site's data alone, or leave the header out",
            quote(other)
        ))),
    })
}

/// Sets which series `caller` may see in this request.
///
/// The header `M3-Restrict-By-Tags-JSON` replaces the restriction that `caller` has from the
/// configuration. The matchers of the user's tenants, and the request's extra labels and filter,
/// are then added. So nothing in a request lifts a user's tenant restriction.
pub fn restricted(mut caller: Caller, request: &Request) -> Result<Caller, ApiError> {
    if let Some(given) = tag_restriction(request)? {
        caller.restriction = Some(given);
    }
    if let Some(user) = request.user.as_ref().filter(|user| user.is_tenant_restricted()) {
        caller.restriction.get_or_insert_default().matchers.extend(user.matchers());
    }

    let extra = super::narrowing::matchers(request)?;
    if !extra.is_empty() {
        caller.restriction.get_or_insert_default().matchers.extend(extra);
    }
    Ok(caller)
}

/// Whether a parameter is present and true.
pub(super) fn is_set(request: &Request, name: &str) -> Result<bool, ApiError> {
    let flag = request.query.filled(name).map(parse_bool).transpose();
    flag.map(Option::unwrap_or_default)
        .map_err(|why| ApiError::bad_parameter(name, &why.to_string()))
}

/// Rejects values that M3 does not know in `M3-Read-Consistency-Level` and
/// `M3-Iterate-Equal-Timestamp-Strategy`. The second header has no effect here, because a series
/// has one sample for each time.
fn check_choices(request: &Request) -> Result<(), ApiError> {
    const CHOICES: [(&str, &str, &str); 2] = [
        (
            "m3-read-consistency-level",
            "ReadConsistencyLevel",
            "none one unstrict_majority majority unstrict_all all",
        ),
        (
            "m3-iterate-equal-timestamp-strategy",
            "IterateEqualTimestampStrategy",
            "iterate_last_pushed iterate_highest_value iterate_lowest_value \
             iterate_highest_frequency_value",
        ),
    ];

    for (header, name, choices) in CHOICES {
        let Some(given) = request.headers.filled(header) else { continue };
        if !choices.split(' ').any(|choice| choice == given) {
            let words = format!("invalid {name} '{given}' valid types are: [{choices}]");
            return Err(ApiError::bad_data(words));
        }
    }

    Ok(())
}

/// Rejects JSON headers that are too long, before they are parsed.
pub fn check_json_headers(request: &Request) -> Result<(), ApiError> {
    for name in ["M3-Restrict-By-Tags-JSON", "M3-Map-Tags-JSON"] {
        let len = request.headers.get(name).map_or(0, str::len);
        if len > JSON_HEADER_BYTES_MAX {
            return Err(ApiError::bad_data(format!(
                "header {name} is {len} bytes long, at most {JSON_HEADER_BYTES_MAX} are allowed"
            )));
        }
    }
    Ok(())
}

/// The type of the metrics of a write, as `Prometheus-Metric-Type` names it.
pub fn metric_type(request: &Request) -> Result<Option<MetricType>, ApiError> {
    let Some(given) = request.headers.filled("prometheus-metric-type") else { return Ok(None) };
    let name = given.to_ascii_lowercase().replace('_', "");
    let known = MetricType::from_name(&name);
    known.map(Some).ok_or_else(|| {
        ApiError::bad_data(format!(
            "unknown prom metric type {given}: Prometheus-Metric-Type is one of counter, gauge, \
             gauge_histogram, histogram, info, stateset, summary"
        ))
    })
}

pub fn write_options(request: &Request) -> Result<WriteOptions, ApiError> {
    let aggregate_only = match request.headers.filled("m3-write-type") {
        None | Some("default") => false,
        Some("aggregate") => true,
        Some(other) => {
            return Err(ApiError::bad_data(format!("unrecognized write type: {other}")));
        }
    };

    let is_forwarded = request.headers.get("m3-forwarded") == Some("true");
    let is_import = request.headers.get("m3-import") == Some("true");
    let forwarded_by = request.headers.get("m3-forwarded-by");
    let window_ms = request.headers.get("m3-forwarded-window");
    Ok(WriteOptions {
        needs_valid_lines: false,
        is_native_otlp: false,
        is_never_retried: false,
        storage: write_storage(request)?,
        aggregate_only,
        is_forwarded,
        forwarded_by: forwarded_by.and_then(|id| u64::from_str_radix(id, 16).ok()),
        window_ms: window_ms.and_then(|ms| ms.parse().ok()),
        is_import,
        continues_import: false,
        idle: request.idle,
    })
}

/// Which namespace a write goes to. M3 names the types differently here than for queries, and
/// ignores the policy if no type is given.
fn write_storage(request: &Request) -> Result<Option<StorageRestriction>, ApiError> {
    let policy = request.headers.filled("m3-storage-policy");
    match request.headers.filled("m3-metrics-type") {
        None => Ok(None),
        Some("unaggregated") if policy.is_some() => {
            Err(ApiError::bad_data("storage policy should not be set for unaggregated metrics"))
        }
        Some("unaggregated") => Ok(Some(StorageRestriction::Unaggregated)),
        Some("aggregated") => {
            let policy = policy.and_then(|text| storage_policy(text).ok()).ok_or_else(|| {
                ApiError::bad_data("could not parse storage policy: invalid storage policy string")
            })?;
            Ok(Some(StorageRestriction::Aggregated(policy)))
        }
        Some(other) => Err(ApiError::bad_data(format!("unrecognized metrics type: {other}"))),
    }
}

/// The engine that `M3-Engine` or `engine` selects; any other name is ignored, as in M3.
#[must_use]
pub fn engine(request: &Request) -> EngineName {
    match either(request, "m3-engine", "engine") {
        Some("m3query") => EngineName::M3Query,
        _ => EngineName::Prometheus,
    }
}

fn either<'a>(request: &'a Request, header: &str, param: &str) -> Option<&'a str> {
    request.headers.filled(header).or_else(|| request.query.filled(param))
}

/// The query timeout. A parameter over the server's maximum is capped, as in Prometheus; a header
/// over it is rejected, as in M3.
fn timeout(request: &Request, default: Duration) -> Result<Duration, ApiError> {
    let header = request.headers.filled("m3-timeout").or_else(|| request.headers.filled("timeout"));
    if let Some(text) = header {
        return within_m3_s_limit(read_timeout(text, go_duration::parse)?);
    }
    let Some(text) = request.query.filled("timeout") else { return Ok(default) };
    Ok(read_timeout(text, duration::parse_any)?.min(TIMEOUT_MAX.max(default)))
}

/// Rejects a GET range query whose parameter `timeout` exceeds [`TIMEOUT_MAX`], as M3 does. A POST,
/// which clients of Prometheus use, is not rejected: its timeout is capped instead.
pub fn check_timeout_as_m3(request: &Request) -> Result<(), ApiError> {
    match request.query.filled("timeout") {
        Some(text) if request.method == Method::Get && go_duration::parse(text).is_ok() => {
            within_m3_s_limit(read_timeout(text, duration::parse_any)?).map(drop)
        }
        _ => Ok(()),
    }
}

fn within_m3_s_limit(length: Duration) -> Result<Duration, ApiError> {
    if length <= TIMEOUT_MAX {
        return Ok(length);
    }
    let span = |length: Duration| Span(i64::try_from(length.as_nanos()).unwrap_or(i64::MAX));
    let length = span(length);
    let max = span(TIMEOUT_MAX);
    Err(bad_timeout(&format!("{length} greater than max {max}")))
}

fn read_timeout(
    text: &str,
    read: impl Fn(&str) -> Result<i64, BadDuration>,
) -> Result<Duration, ApiError> {
    let ns = read(text).map_err(|error| bad_timeout(&error.to_string()))?;
    match u64::try_from(ns) {
        Ok(ns @ 1..) => Ok(Duration::from_nanos(ns)),
        _ => Err(bad_timeout(&format!("less than or equal to zero {}", Span(ns)))),
    }
}

fn bad_timeout(why: &str) -> ApiError {
    ApiError::bad_data(format!("could not parse timeout: err=invalid 'timeout': {why}"))
}

fn lookback(request: &Request) -> Result<Option<i64>, ApiError> {
    for name in ["lookback", "lookback_delta"] {
        let Some(mut text) = request.query.filled(name) else { continue };
        if text == "step" {
            text = request.query.filled("step").ok_or_else(|| {
                ApiError::bad_parameter(name, "\"step\" needs the parameter step")
            })?;
        }

        let ns = duration::parse_any(text).map_err(|_| {
            ApiError::bad_parameter(
                name,
                &format!("cannot parse {} to a valid duration", quote(text)),
            )
        })?;
        let ms = ns / 1_000_000;
        if ms <= 0 {
            return Err(ApiError::bad_parameter(name, "must be a positive duration"));
        }

        return Ok(Some(ms));
    }
    Ok(None)
}

/// Validates that `M3-Limit-Instance-Multiple` is a number. The header has no effect here; in M3 it
/// spreads a limit over several nodes.
fn check_instance_multiple(request: &Request) -> Result<(), ApiError> {
    let Some(text) = request.headers.filled("m3-limit-instance-multiple") else { return Ok(()) };
    let number = text.parse::<f64>().ok();
    if number.is_some_and(|number| number.is_finite() && number >= 0.0) {
        return Ok(());
    }

    Err(ApiError::bad_data(format!(
        "could not parse instance multiple: input={text}, err=strconv.ParseFloat: parsing {}: \
         invalid syntax",
        quote(text)
    )))
}

fn fetch_limits(request: &Request) -> Result<FetchLimits, ApiError> {
    check_instance_multiple(request)?;
    let count = |header, param| either(request, header, param).map(parse_count).transpose();
    let flag = |header, param, name| {
        either(request, header, param).map(|text| parse_flag(text, name)).transpose()
    };

    let range_ms = match either(request, "m3-limit-max-range", "rangeLimit") {
        None => None,
        Some(text) => {
            let reject = |why: &dyn std::fmt::Display| {
                ApiError::bad_data(format!(
                    "could not parse duration limit: input={text}, err={why}"
                ))
            };
            let ns = go_duration::parse(text).map_err(|error| reject(&error))?;
            if ns < 0 {
                return Err(reject(&"it is negative, and a range is not"));
            }

            Some(ns / 1_000_000)
        }
    };

    Ok(FetchLimits {
        series: request.headers.filled("m3-limit-max-series").map(parse_count).transpose()?,
        docs: count("m3-limit-max-docs", "docsLimit")?,
        range_ms,
        returned_series: count("m3-limit-max-returned-series", "returnedSeriesLimit")?,
        returned_samples: count("m3-limit-max-returned-datapoints", "returnedDatapointsLimit")?,
        returned_metadata: count(
            "m3-limit-max-returned-seriesmetadata",
            "returnedSeriesMetadataLimit",
        )?,
        metric_stats: count(
            "m3-limit-max-metric-metadata-stats",
            "returnedMaxMetricMetadataStats",
        )?,
        require_exhaustive: flag("m3-limit-require-exhaustive", "requireExhaustive", "limit")?,
        require_no_wait: flag("m3-limit-require-no-wait", "requireNoWait", "no-wait")?
            .unwrap_or(false),
    })
}

/// Parses Prometheus' `limit`, with Prometheus' error texts.
fn result_limit(request: &Request) -> Result<Option<u64>, ApiError> {
    let Some(text) = request.query.filled("limit") else { return Ok(None) };
    let reject = |why: &str| Err(ApiError::bad_parameter("limit", why));

    match text.parse::<i64>() {
        Ok(limit) => match u64::try_from(limit) {
            Ok(limit) => Ok(Some(limit)),
            Err(_) => reject("limit must be non-negative"),
        },
        Err(error) => {
            use std::num::IntErrorKind::{NegOverflow, PosOverflow};
            let why = match error.kind() {
                PosOverflow | NegOverflow => "value out of range",
                _ => "invalid syntax",
            };
            reject(&format!("strconv.Atoi: parsing {}: {why}", quote(text)))
        }
    }
}

/// Reads a number that is not negative; errors have M3's texts.
pub fn parse_count(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| {
        let digits = text.trim_start_matches('+');
        let why = if text.starts_with('-') {
            "must not be negative"
        } else if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
            "value out of range"
        } else {
            "invalid syntax"
        };

        ApiError::bad_data(format!(
            "could not parse value: input={text}, err=strconv.Atoi: parsing {}: {why}",
            quote(text)
        ))
    })
}

fn parse_flag(text: &str, name: &str) -> Result<bool, ApiError> {
    parse_bool(text).map_err(|why| {
        ApiError::bad_data(format!("could not parse {name}: input={text}, err={why}"))
    })
}

/// An invalid boolean, with Go's error text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("strconv.ParseBool: parsing {}: invalid syntax", quote(.0))]
pub struct BoolError(String);

/// Parses a boolean as Go does.
pub fn parse_bool(text: &str) -> Result<bool, BoolError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(BoolError(text.to_owned())),
    }
}

/// The namespaces that the storage headers select.
fn storage_restrictions(request: &Request) -> Result<Vec<StorageRestriction>, ApiError> {
    let kind = request.headers.filled("m3-metrics-type");
    let policy = request.headers.filled("m3-storage-policy").map(storage_policy).transpose()?;
    if let Some(several) = request.headers.filled("m3-restrict-by-storage-policies") {
        if kind.is_some() || policy.is_some() {
            return Err(ApiError::bad_data(
                "restrict by policies is incompatible with M3-Metrics-Type and M3-Storage-Policy \
                 headers",
            ));
        }
        return restrictions_by_policies(several);
    }

    let invalid =
        |why: String| ApiError::bad_data(format!("could not validate restrict options: err={why}"));

    match (kind, policy) {
        (None, None) => Ok(Vec::new()),
        (Some("unaggregated"), None) => Ok(vec![StorageRestriction::Unaggregated]),
        (Some("unaggregated"), Some(policy)) => Err(invalid(format!(
            "expected no storage policy for unaggregated metrics type, instead got: {policy}"
        ))),
        (Some("aggregated"), Some(policy)) if policy.resolution_ns > 0 => {
            Ok(vec![StorageRestriction::Aggregated(policy)])
        }
        (Some("aggregated"), _) => {
            Err(invalid("expected positive resolution window, instead got: 0s".to_owned()))
        }
        (Some(other), _) => Err(ApiError::bad_data(format!(
            "could not parse metrics type: input={other}, err=unrecognized metrics type: {other}"
        ))),
        (None, Some(_)) => Err(invalid("unknown metrics type: unknown".to_owned())),
    }
}

/// Reads `1m:14d;5m:60d`.
fn restrictions_by_policies(text: &str) -> Result<Vec<StorageRestriction>, ApiError> {
    let parts = text.split(';').filter(|part| !part.is_empty());
    let policies = parts.map(|part| storage_policy(part).map(StorageRestriction::Aggregated));
    let policies = policies.collect::<Result<Vec<_>, _>>()?;
    if policies.is_empty() {
        let text = "M3-Restrict-By-Storage-Policies names no policy: e.g. 1m:14d";
        return Err(ApiError::bad_data(text));
    }
    if policies.len() > RESTRICT_POLICIES_MAX {
        return Err(ApiError::bad_data(format!(
            "M3-Restrict-By-Storage-Policies names {} policies, at most {RESTRICT_POLICIES_MAX} \
             are allowed",
            policies.len()
        )));
    }

    Ok(policies)
}

/// The earliest start of the time ranges in `M3-Related-Queries`, which are `start:end`, separated
/// by semicolons.
fn related_queries(request: &Request) -> Result<Option<i64>, ApiError> {
    let Some(text) = request.headers.filled("m3-related-queries") else { return Ok(None) };
    let invalid = |why: String| {
        ApiError::bad_data(format!(
            "could not parse related query options: err=invalid 'M3-Related-Queries': {why}"
        ))
    };

    let mut from_ms = i64::MAX;
    for pair in text.split(';') {
        // As in M3, the times must be Unix seconds. An RFC 3339 time has colons, which separate
        // start and end here.
        let Some((start, end)) = pair.split_once(':').filter(|(_, end)| !end.contains(':')) else {
            return Err(invalid(format!(
                "expected colon-separated pair of start/end timestamps, but got {pair}"
            )));
        };

        let time = |text: &str| {
            let parsed = parse_exact(text);
            parsed.ok_or_else(|| invalid(format!("Cannot parse {text} to time in pair {pair}")))
        };
        let start = time(start)?;
        let end = time(end)?;
        if start > end {
            return Err(invalid(format!("startTime after endTime in pair {pair}")));
        }

        from_ms = from_ms.min(start.to_ms());
    }

    let storage = ["m3-metrics-type", "m3-storage-policy", "m3-restrict-by-storage-policies"];
    if storage.into_iter().any(|name| request.headers.filled(name).is_some()) {
        return Err(ApiError::bad_data(
            "related queries are incompatible with M3-Metrics-Type, Restrict-By-Storage-Policies, \
             and M3-Storage-Policy headers",
        ));
    }

    Ok(Some(from_ms))
}

fn storage_policy(text: &str) -> Result<StoragePolicy, ApiError> {
    text.parse().map_err(|_| {
        ApiError::bad_data(format!(
            "could not parse storage policy: input={text}, err=invalid storage policy string"
        ))
    })
}

fn tag_restriction(request: &Request) -> Result<Option<TagRestriction>, ApiError> {
    let Some(text) = request.headers.filled("m3-restrict-by-tags-json") else { return Ok(None) };
    let bad = |why: String| {
        ApiError::bad_data(format!("could not parse M3-Restrict-By-Tags-JSON: {why}"))
    };
    let json: Json = serde_json::from_str(text).map_err(|e| bad(e.to_string()))?;
    let fields = match json {
        Json::Null => return Ok(None),
        Json::Object(fields) => fields,
        _ => return Err(bad("expected an object".to_owned())),
    };

    let list = |name: &str| match fields.get(name) {
        None | Some(Json::Null) => Ok(None),
        Some(Json::Array(items)) if items.len() <= RESTRICT_MATCHERS_MAX => Ok(Some(items)),
        Some(_) => Err(bad(format!("{name} must be a list of at most {RESTRICT_MATCHERS_MAX}"))),
    };
    let mut matchers = Vec::new();
    for item in list("match")?.into_iter().flatten() {
        matchers.push(tag_matcher(item)?);
    }

    let strip = match list("strip")? {
        None => matchers.iter().map(|matcher| matcher.name.clone()).collect(),
        Some(items) => items
            .iter()
            .map(|item| item.as_str().map(str::to_owned))
            .collect::<Option<Vec<_>>>()
            .ok_or_else(|| bad("strip must be a list of label names".to_owned()))?,
    };
    Ok((!matchers.is_empty() || !strip.is_empty()).then_some(TagRestriction { matchers, strip }))
}

fn tag_matcher(item: &Json) -> Result<Matcher, ApiError> {
    let field = |name: &str| item.get(name).and_then(Json::as_str).unwrap_or_default();
    let name = field("name");
    let value = field("value");

    let (op, value) = match field("type") {
        "EQUAL" => (MatchOp::Equal, value),
        "NOTEQUAL" => (MatchOp::NotEqual, value),
        "REGEXP" => (MatchOp::Regex, value),
        "NOTREGEXP" => (MatchOp::NotRegex, value),
        "EXISTS" => (MatchOp::NotEqual, ""),
        "NOTEXISTS" => (MatchOp::Equal, ""),
        "ALL" => {
            return Err(ApiError::bad_data("ALL type not supported as a tag matcher restriction"));
        }
        other => {
            return Err(ApiError::bad_data(format!("matcher type {other} not recognized")));
        }
    };

    if name.is_empty() {
        return Err(ApiError::bad_data("name must be set unless using MatchAll"));
    }

    Ok(Matcher::new(op, name, value))
}

#[cfg(test)]
mod tests;
