//! VictoriaMetrics' parameters `extra_label` and `extra_filters[]`, by which a proxy restricts a
//! client to some series.
//!
//! Invariant: an endpoint honors them or rejects them. Nothing else in a request widens them.

use super::{ApiError, form};
use crate::message::Request;
use m3_metric::quote::quote;
use m3_metric::{MatchOp, Matcher};
use m3_query::promql::parse_any_selector;

const LABEL: &str = "extra_label";
pub(super) const FILTERS: [&str; 2] = ["extra_filters[]", "extra_filters"];
/// The most bytes of all these parameters of a request.
const BYTES_MAX: usize = 64 << 10;
/// Parameters that clients and proxies add to any request, and that are not meant to limit it.
const NEUTRAL: [&str; 8] =
    ["_", "authKey", "dedup", "engine", "nocache", "partial_response", "timeout", "trace"];
/// How much of an unknown parameter an error shows.
const SHOWN_BYTES_MAX: usize = 100;

/// The matchers that the parameters add to every selector of a request.
pub(super) fn matchers(request: &Request) -> Result<Vec<Matcher>, ApiError> {
    let Some(first) = first_given(request) else { return Ok(Vec::new()) };
    let all = request.query.iter().filter(|(name, _)| is_narrowing(name));
    if all.map(|(name, text)| name.len() + text.len()).sum::<usize>() > BYTES_MAX {
        let why = format!("extra labels and filters may have {} KiB in all", BYTES_MAX >> 10);
        return Err(ApiError::bad_parameter(first, &why));
    }

    let mut matchers = filter(request)?;
    for label in request.query.all(LABEL) {
        let Some((name, value)) = label.split_once('=').filter(|(name, _)| !name.is_empty()) else {
            let why = format!("{} is not name=value", quote(label));
            return Err(ApiError::bad_parameter(LABEL, &why));
        };
        matchers.push(Matcher::new(MatchOp::Equal, name, value));
    }
    Ok(matchers)
}

/// Several filters are alternatives, which the matchers of one selector cannot express.
fn filter(request: &Request) -> Result<Vec<Matcher>, ApiError> {
    let reject = |why: &str| ApiError::bad_parameter(FILTERS[0], why);
    let mut filters = request.query.iter().filter(|(name, _)| FILTERS.contains(name));
    let Some((_, text)) = filters.next() else { return Ok(Vec::new()) };

    if filters.any(|(_, other)| other != text) {
        return Err(reject(
            "only exports take several filters: combine them into one, as in {team=~\"a|b\"}",
        ));
    }
    parse_any_selector(text).map_err(|error| reject(&error.to_string()))
}

/// Rejects the parameters, for an endpoint that cannot be restricted to some series.
pub(super) fn reject(request: &Request) -> Result<(), ApiError> {
    let why = "this endpoint cannot be restricted to some series: leave the parameter out, or give \
               the client a user with labels";
    first_given(request).map_or(Ok(()), |name| Err(ApiError::bad_parameter(name, why)))
}

/// Rejects a misspelled parameter, which would restrict nothing.
pub(super) fn check_spelling(request: &Request) -> Result<(), ApiError> {
    let is_similar = |name: &str| name.starts_with(LABEL) || name.starts_with("extra_filter");
    let mut names = request.query.iter().map(|(name, _)| name);
    match names.find(|name| is_similar(name) && !is_narrowing(name)) {
        Some(name) => Err(ApiError::bad_data(format!(
            "there is no parameter {}: write {LABEL} or {}",
            quote(name),
            FILTERS[0]
        ))),
        None => Ok(()),
    }
}

/// Rejects what was meant to limit a deletion, and would not.
pub(super) fn check_deletion(request: &Request) -> Result<(), ApiError> {
    if request.query.get("namespace").is_some() {
        let why = "a deletion covers all namespaces, unless the headers M3-Metrics-Type and \
                   M3-Storage-Policy choose one";
        return Err(ApiError::bad_parameter("namespace", why));
    }

    allow_only(request, &["match[]", "start", "end", LABEL, FILTERS[0]])
}

/// Rejects the parameters and the body that a request to change data would otherwise ignore.
pub(super) fn allow_only(request: &Request, known: &[&str]) -> Result<(), ApiError> {
    // Some clients send an empty document with every POST.
    let is_blank = |text: &[u8]| [&b""[..], b"{}", b"null"].contains(&text.trim_ascii());
    if let Some(why) = form::unread(request).filter(|_| !is_blank(&request.body)) {
        return Err(ApiError::bad_data(why));
    }

    let is_unknown = |name: &&str| {
        !(known.contains(name)
            || NEUTRAL.contains(name)
            || is_narrowing(name)
            || is_blank(name.as_bytes()))
    };
    let Some(name) = request.query.iter().map(|(name, _)| name).find(is_unknown) else {
        return Ok(());
    };
    let name = quote(&name[..name.floor_char_boundary(SHOWN_BYTES_MAX)]);
    let known = if known.is_empty() { "no parameters".to_owned() } else { known.join(", ") };
    Err(ApiError::bad_data(format!(
        "the parameter {name} would not limit this request, so nothing was changed: it takes {known}"
    )))
}

fn first_given(request: &Request) -> Option<&str> {
    request.query.iter().map(|(name, _)| name).find(|name| is_narrowing(name))
}

fn is_narrowing(name: &str) -> bool {
    name == LABEL || FILTERS.contains(&name)
}
