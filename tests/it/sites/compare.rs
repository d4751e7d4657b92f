//! Compares the responses of sites with those of one node that has all the data.

use super::workload::{ALL_METRICS, Request, any_query, selector};
use crate::harness::{Client, Random, encode_form};
use m3_formats::remote_read::{Query, decode_response, encode_request};
use m3_metric::{Histogram, Labels, MatchOp, Matcher, ResetHint};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// The header that keeps a site from querying its remotes.
pub const NO_FANOUT: [(&str, &str); 1] = [("M3-Fanout", "none")];

/// A named client of a site.
pub type View = (&'static str, Client);

/// The parts of a response that do not depend on where series are stored.
pub fn outcome(client: &mut Client, request: &Request) -> Json {
    let form = Vec::from_iter(request.form.iter().map(|(name, value)| (*name, value.as_str())));
    let response = client.get(&format!("{}?{}", request.path, encode_form(&form)));
    let mut body = response.json();
    for list in ["/data/result", "/data", "/warnings", "/infos"] {
        if let Some(list) = body.pointer_mut(list).and_then(Json::as_array_mut) {
            list.sort_by_cached_key(|one| one.get("metric").unwrap_or(one).to_string());
        }
    }

    // An error names the series that it meets first, so only its beginning is the same.
    let error = body["error"].as_str().map(|text| String::from_iter(text.chars().take(20)));
    json!({ "status": response.status, "error": error, "data": body["data"].take(),
        "warnings": body["warnings"].take(), "infos": body["infos"].take() })
}

/// The first difference, apart from the rounding of sums in another order.
pub fn difference(wanted: &Json, found: &Json) -> Option<String> {
    let number = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    let is_close = |one: &str, other: &str| {
        let both = number(one).zip(number(other));
        both.is_some_and(|(one, other)| (one - other).abs() <= 1e-9 * one.abs().max(1.0))
    };

    match (wanted, found) {
        _ if wanted == found => None,
        (Json::String(one), Json::String(other)) if is_close(one, other) => None,
        (Json::Array(one), Json::Array(other)) if one.len() == other.len() => {
            one.iter().zip(other).find_map(|(one, other)| difference(one, other))
        }
        (Json::Object(one), Json::Object(other)) if one.keys().eq(other.keys()) => {
            let differs = |key| Some(format!("{key}: {}", difference(&one[key], &other[key])?));
            one.keys().find_map(differs)
        }
        _ => Some(format!("{:.400} instead of {:.400}", found.to_string(), wanted.to_string())),
    }
}

/// Asserts that each view responds as `whole` does. Returns the responses.
#[track_caller]
pub fn same_responses(whole: &mut Client, views: &mut [View], requests: &[Request]) -> Vec<Json> {
    let mut failures = Vec::new();
    let compare = |request| {
        let wanted = outcome(whole, request);
        for (name, client) in views.iter_mut() {
            let differs = difference(&wanted, &outcome(client, request));
            failures.extend(differs.map(|how| format!("{name}: {request:?}\n    {how}")));
        }
        wanted
    };
    let responses = requests.iter().map(compare).collect();
    let first = failures[..failures.len().min(20)].join("\n");
    assert!(failures.is_empty(), "{} responses differ:\n{first}", failures.len());
    responses
}

/// [`same_responses`] for `count` generated queries over a workload that ends at `end_ms`.
#[track_caller]
pub fn same_query_results(
    whole: &mut Client,
    views: &mut [View],
    random: &mut Random,
    (count, end_ms): (usize, i64),
) {
    // Empty results are equal but prove nothing, so only the others count.
    let mut left = count;
    for _ in 0..100 {
        let queries = Vec::from_iter((0..left).map(|_| any_query(random, end_ms)));
        let responses = same_responses(whole, views, &queries);
        left -= responses.iter().filter(|one| one["data"]["result"][0].is_object()).count();
    }
    assert_eq!(left, 0, "the queries find nothing");
}

/// Searches of label names, label values and series, with and without selectors.
pub fn searches(random: &mut Random, end_ms: i64) -> Vec<Request> {
    let mut requests = Vec::new();
    for path in ["labels", "label/dc/values", "label/__name__/values", "series"] {
        for selectors in usize::from(path == "series")..3 {
            let [start, end] = [end_ms / 1000 - 3600, end_ms / 1000 + 1].map(|s| s.to_string());
            let mut form = vec![("start", start), ("end", end)];
            form.extend((0..selectors).map(|_| ("match[]", selector(random, &ALL_METRICS))));
            requests.push(Request { path: format!("/api/v1/{path}"), form });
        }
    }

    requests
}

/// A native histogram, or the bits of a float.
pub type Sample = Result<Histogram, u64>;

/// All samples, by remote read. Hints of counter resets are left out, since each store derives its
/// own. `None` if the request is rejected.
pub fn read_all(
    client: &mut Client,
    headers: &[(&str, &str)],
) -> Option<BTreeMap<(Labels, i64), Sample>> {
    let matchers = vec![Matcher::new(MatchOp::NotEqual, "__name__", "")];
    let body = encode_request(&[Query { start_ms: 0, end_ms: 4_000_000_000_000, matchers }]);
    let headers = [headers, &[("Content-Encoding", "snappy")]].concat();
    let response = client.send("POST", "/api/v1/read", &headers, &body);
    let response = Some(response).filter(|response| response.status == 200)?;
    let mut samples = BTreeMap::new();

    for series in decode_response(&response.body, 1 << 30).unwrap().remove(0) {
        let floats = series.points.iter().map(|(ms, value)| (*ms, Err(value.to_bits())));
        let histograms = series.histograms.into_iter().map(|(ms, mut histogram)| {
            if histogram.reset_hint != ResetHint::Gauge {
                histogram.reset_hint = ResetHint::default();
            }
            (ms, Ok(histogram))
        });

        for (ms, sample) in floats.chain(histograms) {
            let earlier = samples.insert((series.labels.clone(), ms), sample);
            assert!(earlier.is_none(), "{:?} has two samples at {ms}", series.labels);
        }
    }

    Some(samples)
}

/// Asserts that remote read returns the same samples from each view as from `whole`.
#[track_caller]
pub fn same_samples(whole: &mut Client, views: &mut [View]) {
    let wanted = read_all(whole, &[]).unwrap();
    assert!(!wanted.is_empty());
    for (name, client) in views {
        let found = read_all(client, &[]).unwrap_or_else(|| panic!("{name} rejects remote read"));
        for key in wanted.keys().chain(found.keys()) {
            assert_eq!(found.get(key), wanted.get(key), "{name}: {key:?}");
        }
    }
}
