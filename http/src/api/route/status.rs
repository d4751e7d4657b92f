//! Status endpoints: the node's state, active queries and scrape targets.

use super::table::StatusEndpoint;
use super::{ADMIN_BODY_BYTES_MAX, Api, calls};
use crate::api::options::{LimitParam, TIMEOUT_MAX, is_set};
use crate::api::scrape::ScrapeCall;
use crate::api::source::owner_of;
use crate::api::{
    ApiError, BucketCall, Call, QueriesCall, RelabelCall, Reply, RetentionCall, StatusCall,
    UsageCall, duration, narrowing,
};
use crate::message::{Method, Request};
use m3_formats::time::parse_exact;
use m3_metric::quote::quote;
use m3_metric::{Permission, Span, Timestamp};
use serde_json::json;
use std::time::Duration;

/// Entries of each list of `status/tsdb`, as in Prometheus.
const ENTRIES: usize = 10;
/// The maximum of `ENTRIES` in a request, as in Prometheus.
const ENTRIES_MAX: usize = 10_000;
/// Entries of each list of `status/top_queries`, as in VictoriaMetrics.
const QUERIES: usize = 20;
/// Entries of `status/metric_names_stats`, as in VictoriaMetrics.
const METRICS: usize = 1000;
/// The largest metrics of each tenant in `status/tenants`: the default, and the most.
const TENANT_METRICS: usize = 10;
const TENANT_METRICS_MAX: usize = 100;
/// Default duration of a CPU profile, as in Go.
const PROFILE: Duration = Duration::from_secs(30);
/// Default maximum age of the entries of `status/top_queries`, as in VictoriaMetrics.
const QUERIES_AGE: Duration = Duration::from_secs(600);

impl Api {
    fn relabel_dry_run(&self, request: &mut Request) -> Result<Call, ApiError> {
        let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
        let series = request.query.all("series").filter(|text| !text.trim().is_empty());
        let series: Vec<_> = series.map(str::to_owned).collect();
        let selectors = calls::selectors(request)?;
        if series.is_empty() && selectors.is_empty() {
            return Err(ApiError::bad_data(
                "name a series, as in series=up{job=\"api\"}, or select stored ones with match[]",
            ));
        }

        let rules = request.query.get("rules").map(str::to_owned);
        Ok(Call::Relabel(RelabelCall { rules, series, selectors, caller }))
    }

    fn tenants(&self, request: &Request) -> Result<Call, ApiError> {
        let caller = crate::api::options::restricted(self.caller(request), request)?;
        let name = request.query.filled("tenant").map(str::to_owned);
        let metrics_max = match request.query.filled("limit").map(str::parse) {
            None => TENANT_METRICS,
            Some(Ok(count @ 1..=TENANT_METRICS_MAX)) => count,
            Some(_) => {
                let why = format!("expected a number of metrics from 1 to {TENANT_METRICS_MAX}");
                return Err(ApiError::bad_parameter("limit", &why));
            }
        };
        Ok(Call::Status(StatusCall::Tenants { caller, name, metrics_max }))
    }

    fn bucket(&self, endpoint: StatusEndpoint, request: &mut Request) -> Result<Call, ApiError> {
        self.read_form(request)?;
        let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
        let call = match (endpoint, request.method) {
            (StatusEndpoint::BucketDownload, Method::Delete) => BucketCall::CancelDownload,
            (StatusEndpoint::BucketDownload, _) => BucketCall::Download,
            (StatusEndpoint::BucketForget, _) => BucketCall::Forget {
                key: request.query.get("object").unwrap_or_default().to_owned(),
                is_forced: is_set(request, "force")?,
            },
            _ => BucketCall::Status,
        };
        Ok(Call::Bucket(call, caller))
    }

    fn retention_dry_run(&self, request: &mut Request) -> Result<Call, ApiError> {
        self.inflate(request, ADMIN_BODY_BYTES_MAX)?;
        let text = std::str::from_utf8(&request.body);
        let text =
            text.map_err(|_| ApiError::bad_data("the body must be YAML or JSON in UTF-8"))?;
        Ok(Call::Retention(RetentionCall::DryRun(text.to_owned()), self.caller(request)))
    }

    fn backfill(&self, request: &mut Request, now: Timestamp) -> Result<Call, ApiError> {
        self.read_form(request)?;
        if request.method == Method::Post {
            narrowing::allow_only(request, &["start", "end"])?;
        }
        let range_ms = (request.method == Method::Post).then_some(calls::bounds(request, now)?);
        Ok(Call::Retention(RetentionCall::Backfill(range_ms), self.caller(request)))
    }

    fn scrape(&self, endpoint: StatusEndpoint, request: &Request) -> Result<Call, ApiError> {
        let text = |name| request.query.filled(name).map(str::to_owned);
        let (call, empty) = match endpoint {
            StatusEndpoint::ScrapePools => (ScrapeCall::Pools, "{\"scrapePools\":[]}"),
            StatusEndpoint::RelabelSteps => {
                let needed =
                    |name| text(name).ok_or_else(|| ApiError::bad_parameter(name, "it is missing"));
                let pool = needed("scrapePool")?;
                (ScrapeCall::RelabelSteps { pool, labels: needed("labels")? }, "{\"steps\":[]}")
            }
            StatusEndpoint::TargetMetadata => {
                let limit = text("limit").map(|text| text.parse::<i64>()).transpose();
                let limit =
                    limit.map_err(|_| ApiError::bad_parameter("limit", "expected a number"))?;
                let targets_max = limit.and_then(|limit| usize::try_from(limit).ok());
                (
                    ScrapeCall::Metadata {
                        selector: text("match_target"),
                        metric: text("metric"),
                        targets_max,
                    },
                    "[]",
                )
            }
            _ => {
                // As in Prometheus, an unknown `state` lists no target.
                let state =
                    text("state").map(|state| state.to_lowercase()).filter(|state| state != "any");
                let [lists_active, lists_dropped] = ["active", "dropped"]
                    .map(|one| state.as_ref().is_none_or(|state| state == one));
                let call =
                    ScrapeCall::Targets { pool: text("scrapePool"), lists_active, lists_dropped };
                (call, "{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":{}}")
            }
        };

        // Scrape targets are information for the node's administrator, so a caller who may see only
        // some series gets an empty list.
        let is_restricted = has_restricted_user(request) || self.is_narrowed(request)?;
        Ok(if is_restricted {
            Call::Immediate(Reply::Data(empty.to_owned()))
        } else {
            Call::Scrape(call)
        })
    }

    /// Whether the configuration, a header or a parameter restricts a request to some series.
    fn is_narrowed(&self, request: &Request) -> Result<bool, ApiError> {
        Ok(self.settings.caller.restriction.is_some()
            || request.headers.filled("m3-restrict-by-tags-json").is_some()
            || !narrowing::matchers(request)?.is_empty())
    }

    fn queries(&self, endpoint: StatusEndpoint, request: &mut Request) -> Result<Call, ApiError> {
        self.read_form(request)?;
        // A proxy that restricts its clients in this way may send all their queries as one user's.
        if self.is_narrowed(request)? {
            return Err(ApiError::covers_all_series());
        }

        let call = match endpoint {
            StatusEndpoint::ActiveQueries => QueriesCall::Active,
            StatusEndpoint::TopQueries => top_queries(request)?,
            _ => QueriesCall::Cancel(query_id(request)?),
        };
        let sees_all =
            self.settings.exposure.permissions_of(request).admin && !has_restricted_user(request);
        Ok(Call::Queries { call, owner: (!sees_all).then(|| owner_of(request)) })
    }

    /// Tells a client who it is for the node.
    fn user(&self, request: &Request) -> Call {
        let had = self.settings.exposure.permissions_of(request);
        let all = [Permission::Read, Permission::Write, Permission::Rules, Permission::Admin];
        let permissions = all.into_iter().filter(|one| had.have(*one)).map(|one| one.to_string());
        let user = json!({
            "name": request.user.as_ref().map(|user| &user.name),
            "permissions": Vec::from_iter(permissions),
            "restricted": has_restricted_user(request),
            "local": request.is_local,
        });
        Call::Immediate(Reply::Data(user.to_string()))
    }

    /// Parses the parameters of a status endpoint.
    pub(super) fn status(
        &self,
        endpoint: StatusEndpoint,
        request: &mut Request,
        now: Timestamp,
    ) -> Result<Call, ApiError> {
        let data = |json: &str| Ok(Call::Immediate(Reply::Data(json.to_owned())));
        match endpoint {
            StatusEndpoint::Node => {
                let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
                Ok(Call::Status(StatusCall::Node(caller)))
            }
            StatusEndpoint::Tenants => self.tenants(request),
            StatusEndpoint::Cluster => {
                let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
                Ok(Call::Status(StatusCall::Cluster(caller)))
            }
            StatusEndpoint::Sites => {
                let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
                Ok(Call::Status(StatusCall::Sites(caller)))
            }
            StatusEndpoint::Bucket
            | StatusEndpoint::BucketDownload
            | StatusEndpoint::BucketForget => self.bucket(endpoint, request),
            StatusEndpoint::Ha => {
                let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
                Ok(Call::Status(StatusCall::Ha(caller)))
            }
            StatusEndpoint::Relabeling => {
                let caller = self.query_options(request, None, LimitParam::Fetch)?.caller;
                Ok(Call::Status(StatusCall::Relabeling(caller)))
            }
            StatusEndpoint::RetentionDryRun => self.retention_dry_run(request),
            StatusEndpoint::RetentionForce => {
                self.read_form(request)?;
                narrowing::allow_only(request, &[])?;
                Ok(Call::Retention(RetentionCall::Force, self.caller(request)))
            }
            StatusEndpoint::Backfill => self.backfill(request, now),
            StatusEndpoint::RelabelDryRun => self.relabel_dry_run(request),
            StatusEndpoint::Runtime => Ok(Call::Status(StatusCall::Runtime)),
            StatusEndpoint::Import => Ok(Call::Status(StatusCall::Import)),
            StatusEndpoint::Flags => Ok(Call::Status(StatusCall::Flags)),
            StatusEndpoint::Config => Ok(Call::Status(StatusCall::Config)),
            StatusEndpoint::Features => Ok(Call::Status(StatusCall::Features)),
            StatusEndpoint::Series => {
                let most = entries(request)?;
                let mut options = self.query_options(request, None, LimitParam::Fetch)?;
                let storage = options.storage.pop();
                let timeout = options.timeout;
                let caller = options.caller;
                Ok(Call::Status(StatusCall::Series {
                    day: day(request, now)?,
                    selectors: calls::selectors(request)?,
                    focus: request.query.filled("focusLabel").map(str::to_owned),
                    most,
                    storage,
                    timeout,
                    caller,
                }))
            }
            StatusEndpoint::Blocks => {
                let mut options = self.query_options(request, None, LimitParam::Fetch)?;
                Ok(Call::Status(StatusCall::Blocks { storage: options.storage.pop() }))
            }
            // This endpoint exists for clients of Prometheus. It always returns zeros, and shows no
            // progress even while the node replays its commit log.
            StatusEndpoint::Replay => data("{\"min\":0,\"max\":0,\"current\":0}"),
            StatusEndpoint::ActiveQueries
            | StatusEndpoint::TopQueries
            | StatusEndpoint::CancelQuery => self.queries(endpoint, request),
            StatusEndpoint::User => Ok(self.user(request)),
            StatusEndpoint::MetricUsage | StatusEndpoint::ResetMetricUsage => {
                let options = self.query_options(request, None, LimitParam::Truncate)?;
                let is_reset = endpoint == StatusEndpoint::ResetMetricUsage;
                let call = if is_reset { UsageCall::Reset } else { metric_usage(request)? };
                Ok(Call::Usage { call, options })
            }
            StatusEndpoint::Profile => profile(request).map(Call::Profile),
            StatusEndpoint::Digests => {
                Ok(Call::Digests(self.query_options(request, None, LimitParam::Fetch)?.caller))
            }
            StatusEndpoint::Dump => {
                Ok(Call::Dump(self.query_options(request, None, LimitParam::Fetch)?.caller))
            }
            StatusEndpoint::Targets
            | StatusEndpoint::TargetMetadata
            | StatusEndpoint::RelabelSteps
            | StatusEndpoint::ScrapePools => self.scrape(endpoint, request),
        }
    }
}

fn has_restricted_user(request: &Request) -> bool {
    request.user.as_ref().is_some_and(|user| user.is_tenant_restricted())
}

/// How many entries each list of `status/tsdb` has: Prometheus' `limit`, `VictoriaMetrics`' `topN`.
fn entries(request: &Request) -> Result<usize, ApiError> {
    let given = request.query.filled("limit").or_else(|| request.query.filled("topN"));
    let Some(text) = given else { return Ok(ENTRIES) };
    let limit = text.parse::<i64>().ok().filter(|limit| *limit > 0);
    let limit = limit.ok_or_else(|| ApiError::bad_data("limit must be a positive number"))?;
    usize::try_from(limit)
        .ok()
        .filter(|limit| *limit <= ENTRIES_MAX)
        .ok_or_else(|| ApiError::bad_data(format!("limit must not exceed {ENTRIES_MAX}")))
}

/// Parses `date`, as `VictoriaMetrics` does: the start of a day in UTC.
fn day(request: &Request, now: Timestamp) -> Result<Option<Timestamp>, ApiError> {
    let Some(text) = request.query.filled("date") else { return Ok(None) };
    let why = match parse_exact(&format!("{text}T00:00:00Z")) {
        // The client's time zone and clock may be ahead.
        Some(midnight) if midnight - now <= Span::from_s(2 * 86_400) => return Ok(Some(midnight)),
        Some(_) => "the day is in the future",
        None => "a day is expected, as in 2026-01-31",
    };
    Err(ApiError::bad_parameter("date", why))
}

/// The duration of a CPU profile.
fn profile(request: &Request) -> Result<Duration, ApiError> {
    let Some(text) = request.query.filled("seconds") else { return Ok(PROFILE) };
    let seconds = text.parse().ok().map(Duration::from_secs);
    let seconds = seconds.filter(|span| !span.is_zero() && *span <= TIMEOUT_MAX);
    seconds.ok_or_else(|| {
        let why = format!("a whole number from 1 to {} is expected", TIMEOUT_MAX.as_secs());
        ApiError::bad_parameter("seconds", &why)
    })
}

fn query_id(request: &Request) -> Result<u64, ApiError> {
    let text = request.query.get("id").unwrap_or_default();
    u64::from_str_radix(text, 16).map_err(|_| {
        let why = "the id of a query is expected, as /api/v1/status/active_queries shows it";
        ApiError::bad_parameter("id", why)
    })
}

/// Reads `VictoriaMetrics`' parameters, and `unusedFor`.
fn metric_usage(request: &Request) -> Result<UsageCall, ApiError> {
    let number = |name: &str| {
        let text = request.query.filled(name);
        let reject =
            |text: &str| ApiError::bad_parameter(name, &format!("{} is not a count", quote(text)));
        text.map(|text| text.parse::<u64>().map_err(|_| reject(text))).transpose()
    };
    let most = number("limit")?.map_or(METRICS, |most| usize::try_from(most).unwrap_or(usize::MAX));
    let pattern = request.query.filled("match_pattern").map(str::to_owned);
    let unused_for = span(request, "unusedFor")?;
    Ok(UsageCall::Find { most, count_max: number("le")?, pattern, unused_for })
}

/// Parses a duration parameter.
fn span(request: &Request, name: &str) -> Result<Option<Duration>, ApiError> {
    let Some(text) = request.query.filled(name) else { return Ok(None) };
    let ns = duration::parse_any(text).ok().and_then(|ns| u64::try_from(ns).ok());
    let span = ns.map(Duration::from_nanos).ok_or_else(|| {
        let why = format!("cannot parse {} to a valid duration", quote(text));
        ApiError::bad_parameter(name, &why)
    });
    span.map(Some)
}

fn top_queries(request: &Request) -> Result<QueriesCall, ApiError> {
    let most = match request.query.filled("topN") {
        None => QUERIES,
        Some(text) => text.parse().map_err(|_| {
            ApiError::bad_parameter("topN", &format!("{} is not a number", quote(text)))
        })?,
    };
    let age_max = span(request, "maxLifetime")?.unwrap_or(QUERIES_AGE);
    Ok(QueriesCall::Top { most, age_max })
}
