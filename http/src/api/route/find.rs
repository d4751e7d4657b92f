//! Parameters of Prometheus' fuzzy search for names and values.

use super::{Api, calls};
use crate::api::options::{self, LimitParam};
use crate::api::{ApiError, Call, FindCall, FindKind};
use crate::message::Request;
use m3_metric::fuzzy::{FuzzyQuery, Order, Similarity};
use m3_metric::labels::METRIC_NAME;
use m3_metric::quote::quote;
use m3_metric::{Span, Timestamp};

/// Default number of results, and of results per line, as in Prometheus.
const RESULTS: usize = 100;
/// The most results that can be requested, as in Prometheus.
const RESULTS_MAX: usize = 10_000;
/// Most search terms in one request, as in Prometheus.
const TEXTS_MAX: usize = 32;
/// The default time range, ending now, as in Prometheus.
const AGE: Span = Span::from_s(3600);

impl Api {
    pub(super) fn find(
        &self,
        kind: FindKind,
        request: &mut Request,
        now: Timestamp,
    ) -> Result<Call, ApiError> {
        let options = self.query_options(request, None, LimitParam::Truncate)?;
        let mut metadata = calls::metadata(request, now, options)?;
        if request.query.filled("start").is_none() {
            let end_ms = metadata.end_ms.min(now.to_ms());
            metadata.start_ms = end_ms.saturating_sub(AGE.to_ms()).max(metadata.start_ms);
        }

        let label = match kind {
            FindKind::Metrics => Some(METRIC_NAME.to_owned()),
            FindKind::LabelNames => None,
            FindKind::LabelValues => {
                let missing = || ApiError::bad_data("missing required parameter \"label\"");
                Some(request.query.filled("label").ok_or_else(missing)?.to_owned())
            }
        };

        let texts: Vec<&str> = request.query.all("search[]").collect();
        if texts.len() > TEXTS_MAX {
            let count = texts.len();
            return Err(ApiError::bad_data(format!(
                "too many search[] terms: got {count}, maximum is {TEXTS_MAX}"
            )));
        }

        for text in &texts {
            calls::check_length("search[]", text)?;
        }

        let order = order(request, !texts.is_empty())?;
        let with_case = flag(request, "case_sensitive", true)?;
        let likeness = likeness(request)?;
        let least = threshold(request)?;
        let sought = FuzzyQuery::new(texts.into_iter(), likeness, least, with_case);

        Ok(Call::Find(FindCall {
            kind,
            label,
            sought,
            order,
            most: count(request, "limit")?,
            per_line: count(request, "batch_size")?,
            with_score: flag(request, "include_score", false)?,
            with_metadata: kind == FindKind::Metrics && flag(request, "include_metadata", false)?,
            metadata,
        }))
    }
}

fn order(request: &Request, has_texts: bool) -> Result<Order, ApiError> {
    let reject = |why: &str| Err(ApiError::bad_data(why));
    match (request.query.filled("sort_by"), request.query.filled("sort_dir")) {
        (None, Some(_)) => reject("sort_dir is only valid when sort_by is set"),
        (None, None) | (Some("alpha"), None | Some("asc")) => Ok(Order::Name),
        (Some("alpha"), Some("dsc")) => Ok(Order::NameDown),
        (Some("alpha"), Some(_)) => reject("invalid sort_dir: must be \"asc\" or \"dsc\""),
        (Some("score"), Some(_)) => reject("sort_dir is not supported for sort_by=score"),
        (Some("score"), None) if has_texts => Ok(Order::Score),
        (Some("score"), None) => reject("sort_by=score requires search[] to be set"),
        (Some(_), _) => reject("invalid sort_by: must be \"alpha\" or \"score\""),
    }
}

fn likeness(request: &Request) -> Result<Similarity, ApiError> {
    match request.query.filled("fuzz_alg") {
        None | Some("subsequence") => Ok(Similarity::Subsequence),
        Some("jarowinkler") => Ok(Similarity::JaroWinkler),
        Some(other) => Err(ApiError::bad_data(format!(
            "unsupported fuzz_alg {}: must be one of [subsequence jarowinkler]",
            quote(other)
        ))),
    }
}

/// The minimum match score, in percent.
fn threshold(request: &Request) -> Result<u8, ApiError> {
    let Some(text) = request.query.filled("fuzz_threshold") else { return Ok(0) };
    text.parse().ok().filter(|percent| *percent <= 100).ok_or_else(|| {
        ApiError::bad_data(format!("invalid fuzz_threshold {}: must be 0-100", quote(text)))
    })
}

fn count(request: &Request, name: &str) -> Result<usize, ApiError> {
    let Some(text) = request.query.filled(name) else { return Ok(RESULTS) };
    let reject =
        |why: &str| ApiError::bad_data(format!("invalid {name} {}: must {why}", quote(text)));
    match text.parse::<usize>() {
        Ok(0) | Err(_) => Err(reject("be a positive integer")),
        Ok(count) if count > RESULTS_MAX => Err(reject(&format!("not exceed {RESULTS_MAX}"))),
        Ok(count) => Ok(count),
    }
}

fn flag(request: &Request, name: &str, default: bool) -> Result<bool, ApiError> {
    let Some(text) = request.query.filled(name) else { return Ok(default) };
    options::parse_bool(text)
        .map_err(|_| ApiError::bad_data(format!("invalid {name} {}: must be boolean", quote(text))))
}
