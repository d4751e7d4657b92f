//! The endpoints that explain which rules apply to a series, and that try out a rule.

use super::error::reject;
use super::{AdminHandler, Context};
use m3_cluster::AdminError;
use m3_cluster::rules::Policies;
use m3_cluster::rules::report::{self, DryRun};
use m3_coordinator::request::{FetchOptions, SearchRequest, Selectors};
use m3_http::api::{AdminCall, ApiError, ErrorKind, Reply};
use m3_io::time;
use m3_metric::{Caller, Labels, MatchOp, StoragePolicy, Timestamp};
use m3_query::promql;

/// A series is live if it has a sample in this time before now.
const LIVE_MS: i64 = 3_600_000;
/// Maximum number of series that a dry run examines.
const SERIES_MAX: u64 = 1_000_000;
/// A dry run yields after this many series, which take less than a millisecond.
pub(super) const SERIES_PER_TURN: usize = 100;
/// Parameters that name a series by a selector.
const SELECTORS: [&str; 4] = ["match[]", "match", "series", "query"];

impl AdminHandler {
    pub(super) fn explain_rules(&self, call: &AdminCall) -> Result<Reply, ApiError> {
        let series = series_of(call)?;
        let catalog = self.core.coordinator.catalog();
        let downsampling = &catalog.downsampling;
        let mut explanation = match downsampling.carbon_plan(&series) {
            Some(plan) => report::explain_carbon(&plan),
            None => report::explain(&downsampling.rules, &series),
        };
        report::add_namespaces(&mut explanation, &catalog.unaggregated().name, |policy| {
            let id = downsampling.namespace(policy.parse::<StoragePolicy>().ok()?)?;
            let found = catalog.namespaces.iter().find(|namespace| namespace.id == id);
            found.map(|namespace| namespace.name.clone())
        });
        Ok(Reply::Data(explanation.to_string()))
    }

    pub(super) async fn try_rule(&self, call: &AdminCall) -> Result<Reply, ApiError> {
        let policies = self.core.coordinator.catalog().downsampling.policies();
        let parse = move |body: Vec<u8>| read_rules(&body, &policies);
        let mut run = self.core.parse_rules(call.body.clone(), parse).await?;

        for (at, matchers) in run.matchers().into_iter().enumerate() {
            let selectors = Selectors::Matchers(matchers);
            let (found, is_whole) = self.core.live_series(selectors, call.caller.clone()).await?;
            if !is_whole {
                run.set_incomplete();
            }
            for series in found.chunks(SERIES_PER_TURN) {
                series.iter().for_each(|labels| run.try_on(labels, at));
                m3_io::yield_now().await;
            }
        }

        Ok(Reply::Data(run.report().to_string()))
    }
}

impl Context {
    /// The series that a dry run examines, and whether these are all that match.
    pub(super) async fn live_series(
        &self,
        selectors: Selectors,
        caller: Caller,
    ) -> Result<(Vec<Labels>, bool), ApiError> {
        let now_ms = Timestamp(time::wall_ns()).to_ms();
        let search = SearchRequest {
            selectors,
            start_ms: now_ms.saturating_sub(LIVE_MS),
            end_ms: now_ms,
            fetch: FetchOptions {
                timeout: self.shared.settings.config.query.timeout,
                series_max: Some(SERIES_MAX),
                require_exhaustive: Some(false),
                caller,
                ..FetchOptions::default()
            },
        };

        let found = self.coordinator.searcher.series(search).await.map_err(reject)?;
        Ok((found.series, found.notes.limited.is_empty() && found.notes.warnings.is_empty()))
    }
}

/// The series that a request names: in its body, by a selector parameter, or by parameters that are
/// labels.
fn series_of(call: &AdminCall) -> Result<Labels, ApiError> {
    if !call.body.is_empty() {
        return report::parse_series(&call.body).map_err(rejected);
    }
    if let Some(labels) = call.params.filled("labels") {
        let body = format!("{{\"labels\":{labels}}}");
        return report::parse_series(body.as_bytes()).map_err(rejected);
    }

    let expected = "expected a series, as in ?match[]=up{job=\"api\"} or ?__name__=up&job=api";
    let selector = SELECTORS.iter().find_map(|name| Some((*name, call.params.filled(name)?)));
    let pairs = if let Some((name, text)) = selector {
        let matchers = promql::parse_any_selector(text)
            .map_err(|error| ApiError::bad_parameter(name, &error.to_string()))?;
        if let Some(other) = matchers.iter().find(|matcher| matcher.op != MatchOp::Equal) {
            let words = format!("{other} does not name a value; {expected}");
            return Err(ApiError::bad_parameter(name, &words));
        }
        matchers.into_iter().map(|matcher| (matcher.name, matcher.value)).collect()
    } else {
        let pairs = call.params.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        pairs.collect::<Vec<_>>()
    };

    if pairs.is_empty() {
        return Err(ApiError::bad_data(expected));
    }

    Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .map_err(|error| ApiError::bad_data(error.to_string()))
}

/// Reads rules in the format of R2's endpoints, or as copied out of a configuration.
fn read_rules(body: &[u8], policies: &Policies) -> Result<DryRun, ApiError> {
    if let Some(run) = DryRun::of_r2(body, policies).map_err(rejected)? {
        return Ok(run);
    }

    let text = std::str::from_utf8(body).map_err(|error| ApiError::bad_data(error.to_string()))?;
    let rules = m3_config::read_rules(text).map_err(|error| {
        let is_cut = !text.contains('\n') && !text.starts_with(['{', '[']);
        let hint = "; curl's -d @FILE joins the lines of a file, --data-binary @FILE does not";
        ApiError::bad_data(format!("{error}{}", if is_cut { hint } else { "" }))
    })?;
    DryRun::new(&rules, policies).map_err(rejected)
}

fn rejected(error: AdminError) -> ApiError {
    let kind = if error.status == 409 { ErrorKind::Conflict } else { ErrorKind::BadData };
    ApiError::new(kind, error.message)
}
