//! Searches at a remote, by the label and series endpoints of Prometheus' HTTP API.

use super::endpoint::{Endpoint, one_line};
use super::response::{self, passed_on};
use m3_coordinator::remote::{
    ExternalLabels, RemoteCall, RemoteError, RemoteReply, RemoteSearch, SearchTarget,
};
use m3_dbnode::request::MetadataResponse;
use m3_http::client::{ClientRequest, escape};
use m3_metric::labels::METRIC_NAME;
use m3_metric::limits::LABELS_PER_SERIES_MAX;
use m3_metric::quote::quote;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::{Labels, MatchOp, Matcher};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, Error as _, MapAccess, Visitor};
use std::collections::BTreeSet;
use std::fmt;

/// Bytes of a search's response, after decompression.
const JSON_BYTES_MAX: usize = 128 << 20;
/// The memory of an entry of a decoded list, besides its text.
const ENTRY_BYTES: usize = 48;

const GET_HEADERS: &[(&str, &str)] = &[("Accept-Encoding", "gzip")];
const POST_HEADERS: &[(&str, &str)] =
    &[("Accept-Encoding", "gzip"), ("Content-Type", "application/x-www-form-urlencoded")];

/// The selectors of `search`, for an endpoint that needs at least one.
pub(super) fn some_selectors(search: &RemoteSearch) -> Vec<Vec<Matcher>> {
    if search.selectors.is_empty() {
        return vec![vec![Matcher::new(MatchOp::Regex, METRIC_NAME, ".+")]];
    }
    search.selectors.clone()
}

/// What a search for `target` finds among `series`.
pub(super) fn found_in(
    series: impl Iterator<Item = Labels>,
    target: &SearchTarget,
) -> MetadataResponse {
    let mut names = BTreeSet::new();
    match target {
        SearchTarget::Series => return MetadataResponse::Series(series.collect()),
        SearchTarget::Names => series.for_each(|labels| {
            names.extend(labels.iter().map(|(name, _)| name.to_owned()));
        }),
        SearchTarget::Values(name) => {
            names.extend(series.filter_map(|labels| labels.get(name).map(str::to_owned)));
        }
    }
    MetadataResponse::Names(names.into_iter().collect())
}

/// Searches a server as if it stored its `external` labels.
pub(super) async fn search(
    endpoint: &Endpoint,
    (wanted, external): (&RemoteSearch, &ExternalLabels),
    call: &RemoteCall,
) -> Result<RemoteReply<MetadataResponse>, RemoteError> {
    let selectors = wanted.selectors.iter().flat_map(|matchers| external.for_search(matchers));
    let stored = RemoteSearch { selectors: selectors.collect(), ..wanted.clone() };
    let mut reply = search_stored(endpoint, &stored, call).await?;

    let mut added = external.0.iter().filter(|(_, value)| !value.is_empty());
    match (&mut reply.value, &wanted.target) {
        (MetadataResponse::Series(all), _) if !external.0.is_empty() => {
            all.iter_mut().for_each(|labels| *labels = external.apply(labels));
        }
        (MetadataResponse::Names(names), SearchTarget::Names) if !names.is_empty() => {
            names.extend(added.map(|(name, _)| name.clone()));
        }
        (MetadataResponse::Names(values), SearchTarget::Values(label)) => {
            let Some((_, value)) = added.find(|(name, _)| *name == label) else { return Ok(reply) };
            let mut selectors = some_selectors(&stored);
            selectors.iter_mut().for_each(|one| one.extend(ExternalLabels::lacking(label)));
            let lacking = RemoteSearch { selectors, target: SearchTarget::Names, ..stored };
            let names = list::<String>(endpoint, (&lacking, &lacking.selectors), call).await?;
            values.extend((!names.value.is_empty()).then(|| value.clone()));
        }
        _ => {}
    }
    Ok(reply)
}

async fn search_stored(
    endpoint: &Endpoint,
    search: &RemoteSearch,
    call: &RemoteCall,
) -> Result<RemoteReply<MetadataResponse>, RemoteError> {
    if search.target == SearchTarget::Series {
        let found = list(endpoint, (search, &some_selectors(search)), call).await?;
        let RemoteReply { value, warnings, limited } = found;
        let series = value.into_iter().map(|JsonLabels(labels)| labels).collect();
        return Ok(RemoteReply { value: MetadataResponse::Series(series), warnings, limited });
    }

    let found = match list(endpoint, (search, &search.selectors), call).await {
        // M3 takes one selector at a time.
        Err(RemoteError::Status { status: 400, .. }) if search.selectors.len() > 1 => {
            let mut all = RemoteReply::<Vec<String>>::default();
            for selector in search.selectors.chunks(1) {
                let mut one = list(endpoint, (search, selector), call).await?;
                all.value.append(&mut one.value);
                all.warnings.append(&mut one.warnings);
                all.limited.append(&mut one.limited);
            }
            all
        }
        found => found?,
    };

    let RemoteReply { value, warnings, limited } = found;
    Ok(RemoteReply { value: MetadataResponse::Names(value), warnings, limited })
}

/// The body of a response.
#[derive(Deserialize)]
struct Envelope<T> {
    status: String,
    data: Option<Vec<T>>,
    warnings: Option<Vec<String>>,
    error: Option<String>,
}

/// Makes one request for what `search` lists, among the series of `selectors`.
async fn list<T: DeserializeOwned>(
    endpoint: &Endpoint,
    (search, selectors): (&RemoteSearch, &[Vec<Matcher>]),
    call: &RemoteCall,
) -> Result<RemoteReply<Vec<T>>, RemoteError> {
    let form = form(search, selectors);
    let post =
        |path| ClientRequest { method: "POST", path, headers: POST_HEADERS, body: form.as_bytes() };
    let path;

    let request = match &search.target {
        SearchTarget::Names => post("/api/v1/labels"),
        SearchTarget::Series => post("/api/v1/series"),
        // Prometheus and M3 have no POST for this endpoint.
        SearchTarget::Values(name) => {
            path = format!("/api/v1/label/{}/values?{form}", path_name(name));
            ClientRequest { method: "GET", path: &path, headers: GET_HEADERS, body: &[] }
        }
    };
    let mut response = response::send(endpoint, request, call).await?;
    let mut body = Vec::new();
    response.read_all(&mut body, JSON_BYTES_MAX).await?;

    let entries = body.iter().filter(|byte| **byte == b',').count();
    call.reserve((body.len() + entries * ENTRY_BYTES) as u64)?;

    let malformed = |why: &str| {
        RemoteError::Malformed(format!("it is not the JSON of a search: {}", one_line(why)))
    };
    let Envelope::<T> { status, data, warnings, error } =
        serde_json::from_slice(&body).map_err(|error| malformed(&error.to_string()))?;
    if status != "success" {
        return Err(malformed(&error.unwrap_or(status)));
    }

    let mut reply = response.reply(data.unwrap_or_default());
    // Prometheus sends this bare warning from a label search if it has `remote_read`.
    let explained = warnings.iter().flatten().map(|text| match text.as_str() {
        "not implemented" => "a Prometheus among the remotes cannot search its own remote_read",
        other => other,
    });
    reply.warnings.extend(passed_on(explained));
    Ok(reply)
}

/// The parameters of a search. An unbounded time is left out, since servers have different limits.
fn form(search: &RemoteSearch, selectors: &[Vec<Matcher>]) -> String {
    let times = [("start", search.start_ms), ("end", search.end_ms)].into_iter();
    let times = times.filter(|(_, ms)| (TIME_MS_MIN + 1..TIME_MS_MAX).contains(ms));
    let times = times.map(|(name, ms)| format!("{name}={:.3}", ms as f64 / 1000.0));
    let selectors =
        selectors.iter().map(|all| format!("match%5B%5D={}", escape(&selector_text(all))));
    times.chain(selectors).collect::<Vec<_>>().join("&")
}

/// Whether every version of PromQL can write this label name without quotes.
fn is_plain(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// A selector in the syntax of PromQL.
#[must_use]
pub fn selector_text(matchers: &[Matcher]) -> String {
    let text = |Matcher { op, name, value }: &Matcher| {
        let name = if is_plain(name) { name.clone() } else { quote(name) };
        format!("{name}{}{}", op.symbol(), quote(value))
    };
    format!("{{{}}}", matchers.iter().map(text).collect::<Vec<_>>().join(","))
}

/// A label name in a path, with Prometheus' `U__` escaping where it is needed.
fn path_name(name: &str) -> String {
    if is_plain(name) && !name.starts_with("U__") {
        return name.to_owned();
    }
    let escaped = name.chars().map(|c| match c {
        '_' => "__".to_owned(),
        _ if c.is_ascii_alphanumeric() => c.to_string(),
        _ => format!("_{:x}_", u32::from(c)),
    });
    format!("U__{}", escaped.collect::<String>())
}

/// The labels of a series, from a JSON object.
struct JsonLabels(Labels);

impl<'de> Deserialize<'de> for JsonLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LabelsVisitor)
    }
}

struct LabelsVisitor;

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = JsonLabels;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the labels of a series")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonLabels, A::Error> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        // One label too many is enough for `from_pairs` to reject them.
        while pairs.len() <= LABELS_PER_SERIES_MAX
            && let Some(pair) = map.next_entry::<String, String>()?
        {
            pairs.extend(Some(pair).filter(|(_, value)| !value.is_empty()));
        }
        let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Labels::from_pairs(pairs).map(JsonLabels).map_err(A::Error::custom)
    }
}
