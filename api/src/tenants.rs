//! `/api/v1/status/tenants`: the limits and the usage of tenants.

use super::StatusHandler;
use m3_cluster::tenants::{Limit, Tenancy, TenantLimits};
use m3_coordinator::rpc::{GetTenantUsage, TenantUsage};
use m3_coordinator::tenant_leader::service::ClusterUsage;
use m3_http::api::{ApiError, ErrorKind};
use m3_metric::Caller;
use m3_metric::btree;
use m3_status::problems::{self, Topic};
use m3_telemetry::CoreStats;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;

/// The rows that are written between two yields.
const ROWS_AT_ONCE: usize = 32;

impl StatusHandler {
    pub(super) async fn tenants_status(
        &self,
        caller: &Caller,
        name: Option<String>,
        metrics_max: usize,
    ) -> Result<String, ApiError> {
        let names = visible_tenants(caller, name)?;
        let Some(tenancy) = self.core.coordinator.catalog().tenants.clone() else {
            return Ok(json!({ "enabled": false, "tenants": [] }).to_string());
        };
        let request = GetTenantUsage { names: names.clone(), metrics_max };
        let usage = self.core.coordinator.tenants.usage(request).await;
        let cores = self.core.core_stats().await?;

        let mut names = names.unwrap_or_else(|| {
            let all = usage.led.keys().chain(usage.stored.keys()).chain(tenancy.overrides.keys());
            btree::set(all).into_iter().cloned().collect()
        });
        names.sort_by_cached_key(|name| Reverse(usage.led.get(name).map(|of| of.active_series)));

        // One matcher is the tenant's own label. Further matchers may hide some of the tenant's
        // metrics from the caller, so then no metric names are shown.
        let shows_metrics = caller.restriction.as_ref().is_none_or(|of| of.matchers.len() == 1);
        let mut rows = Vec::new();
        for some in names.chunks(ROWS_AT_ONCE) {
            let row =
                |name: &String| self.tenant_row(name, (&tenancy, &usage, &cores[0]), shows_metrics);
            rows.extend(some.iter().map(row));
            m3_io::yield_now().await;
        }

        let config = &self.core.shared.settings.config;
        let missing =
            usage.missing.iter().map(|node| format!("the figures of node {node} are missing"));
        let mut status = json!({
            "enabled": true,
            "label": tenancy.label,
            "header": config.tenants.has_header,
            "node": config.host.id,
            "activeWindowSeconds": config.tenants.active_window.as_secs(),
            "warnings": Vec::from_iter(missing),
        });
        status["tenants"] = Value::Array(rows);

        // Show the problems only to a caller that is no tenant, since errors in the file of tenant
        // limits may name other tenants.
        if caller.tenants.is_none() {
            let all = problems::merged(cores.iter().flat_map(|core| &core.problems));
            let texts = [Topic::Tenants, Topic::Retention].map(|of| problems::texts(&all, of));
            status["problems"] = json!(texts.concat());
            status["defaults"] = figures(tenancy.defaults.all());
        }
        Ok(status.to_string())
    }

    fn tenant_row(
        &self,
        name: &str,
        (tenancy, all, first_core): (&Tenancy, &ClusterUsage, &CoreStats),
        shows_metrics: bool,
    ) -> Value {
        let limits = tenancy.limits_of(name);
        let usage = all.led.get(name).cloned().unwrap_or_default();
        let tenant = self.core.shared.queries.tenants.named(name).unwrap_or_default();
        let figure = |limit: &Limit| {
            let value = tenant.figure(*limit).or_else(|| first_core.tenants.figure(name, *limit));
            Some((limit.key(), value?))
        };
        let metrics = usage.largest_metrics.iter().filter(|_| shows_metrics);
        let metrics = metrics.map(|(name, series)| json!({ "name": name, "series": series }));

        json!({
            "tenant": name,
            "enforced": limits.is_enforced,
            "activeSeries": usage.active_series,
            "samplesPerSecond": usage.samples_per_second,
            "storedBytes": all.stored.get(name).unwrap_or(&0),
            "querySeconds": tenant.account.busy_ns.load(Relaxed) as f64 / 1e9,
            "limits": figures(limits.all()),
            "usage": figures(Limit::ALL.iter().filter_map(figure)),
            "exceeded": btree::map(usage.exceeded.iter().cloned()),
            "largestMetrics": Vec::from_iter(metrics),
            "notes": notes(&usage, limits),
        })
    }
}

/// The tenants whose status is shown to `caller`, who may have asked for the tenant `name` only.
/// `None` means all tenants. Fails if the caller may not see what it asked for.
fn visible_tenants(caller: &Caller, name: Option<String>) -> Result<Option<Vec<String>>, ApiError> {
    match (&caller.tenants, name) {
        (None, name) if caller.restriction.is_none() => Ok(name.map(|name| vec![name])),
        (Some(own), None) => Ok(Some(own.names.clone())),
        (Some(own), Some(name)) if own.names.contains(&name) => Ok(Some(vec![name])),
        _ => Err(ApiError::new(
            ErrorKind::Forbidden,
            "the request may see only some series, and so only the usage of its own tenant: the \
             value of tenants.label in its user's labels, or in X-Scope-OrgID",
        )),
    }
}

/// A JSON object that maps the name of each limit to its value. Whole numbers are written without a
/// fraction.
fn figures(all: impl Iterator<Item = (&'static str, f64)>) -> Value {
    let number = |value: f64| if value.fract() == 0.0 { json!(value as u64) } else { json!(value) };
    all.map(|(key, value)| (key, number(value))).collect()
}

/// Remarks for the status that explain a tenant's usage figures, such as why they exceed a limit.
fn notes(usage: &TenantUsage, limits: &TenantLimits) -> Vec<&'static str> {
    let largest = usage.largest_metrics.first().map_or(0, |(_, series)| *series);
    let is_above = |limit, figure| limits.count(limit).is_some_and(|most| figure > most);
    let is_above =
        is_above(Limit::Series, usage.active_series) || is_above(Limit::SeriesPerMetric, largest);

    let all = [
        (!limits.is_enforced, "The limits are not enforced: what exceeds them is only counted."),
        (
            is_above && limits.is_enforced,
            "The tenant has more active series than its limit. A lowered limit rejects only new \
             series, so these are stored until they end.",
        ),
        (usage.is_counting, "The stored series are being counted, so the figures may be too low."),
        (usage.is_suspended, "The series limits are suspended until that count has ended."),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note).collect()
}
