//! Applies the limits of tenants to a request that writes no samples.
//!
//! A read of several tenants is within the limits of each, so naming another one gains nothing.

use super::registry::{Registry, TenantState};
use super::slots::QuerySlot;
use crate::CoordinatorError;
use m3_cluster::tenants::{Limit, TenantLimits};
use m3_dbnode::catalog::Catalog;
use m3_dbnode::tenant::QueryOwner;
use m3_io::time;
use m3_metric::Span;
use m3_query::QueryError;
use std::sync::Arc;
use std::time::Duration;

/// A request is beyond a limit of its tenant. The text names tenant, limit and present figure.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct LimitExceeded(String);

impl From<LimitExceeded> for CoordinatorError {
    fn from(LimitExceeded(text): LimitExceeded) -> Self {
        Self::Query(QueryError::Execution(text))
    }
}

/// The tenants of a request with their limits; none for an operator.
#[derive(Clone, Default)]
pub struct RequestTenants {
    all: Vec<(Arc<TenantState>, TenantLimits)>,
    /// Whether the request has one tenant, which has an account of its own.
    is_exclusive: bool,
}

impl RequestTenants {
    pub(crate) fn new(registry: &Registry, catalog: &Catalog, names: &[String]) -> Self {
        let Some(tenancy) = catalog.tenants.as_deref() else { return Self::default() };
        let find =
            |name: &String| (registry.for_request(tenancy, name), tenancy.limits_of(name).clone());
        let mut all = Vec::from_iter(names.iter().map(find));
        let is_exclusive = matches!(names, [name] if name == all[0].0.name());

        // Requests take their slots in the same order, so that none waits for another in a cycle.
        all.sort_by_key(|(tenant, _)| tenant.account.number);
        all.dedup_by_key(|(tenant, _)| tenant.account.number);
        Self { all, is_exclusive }
    }

    /// So many series show that a read exceeds an enforced `max_fetched_series_per_query`.
    pub(crate) fn series_read_max(&self) -> u64 {
        let enforced = self.all.iter().filter(|(_, limits)| limits.is_enforced);
        let most = enforced.filter_map(|(_, limits)| limits.count(Limit::FetchedSeries)).min();
        most.unwrap_or(u64::MAX).saturating_add(1)
    }

    /// The tenant that a read is charged to: of several, the one with the least memory and weight.
    pub(crate) fn owner(&self, is_for_rule: bool) -> Option<QueryOwner> {
        if self.all.is_empty() {
            return is_for_rule.then(QueryOwner::internal);
        }

        let owners = self.all.iter().map(|(tenant, limits)| QueryOwner {
            account: Arc::clone(&tenant.account),
            weight: limits.value(Limit::QueryWeight).unwrap_or(1.0),
            memory_bytes_max: limits.count(Limit::QueryMemory),
            is_enforced: limits.is_enforced,
            is_for_rule,
            is_exclusive: self.is_exclusive,
        });
        let memory = |of: &QueryOwner| (!of.is_enforced, of.memory_bytes_max.unwrap_or(u64::MAX));
        owners.min_by(|a, b| memory(a).cmp(&memory(b)).then(a.weight.total_cmp(&b.weight)))
    }

    /// Counts a `figure` that is above a limit. `present` is as in [`Limit::error`].
    ///
    /// # Errors
    /// It is, and the limit is enforced.
    pub fn check(
        &self,
        limit: Limit,
        figure: f64,
        present: impl Fn() -> String,
    ) -> Result<(), LimitExceeded> {
        for (tenant, limits) in &self.all {
            let Some(most) = limits.value(limit).filter(|most| figure > *most) else { continue };
            tenant.account.note_exceeded(limit, 1);
            if limits.is_enforced {
                let duration = limits.span(limit).filter(|_| limit == Limit::QueryLength);
                let most = duration.map_or_else(|| most.to_string(), |span| span.to_string());
                return Err(LimitExceeded(limit.error(tenant.name(), most, present())));
            }
        }
        Ok(())
    }

    /// Applies `max_total_query_length`.
    pub fn check_length(&self, length_ms: i64) -> Result<(), LimitExceeded> {
        self.check(Limit::QueryLength, length_ms as f64 / 1e3, || {
            let length = Span(length_ms.saturating_mul(1_000_000));
            format!("the request covers {length}; ask for a shorter range")
        })
    }

    /// Applies `max_fetched_series_per_query`.
    pub(crate) fn check_series(&self, count: u64) -> Result<(), LimitExceeded> {
        self.check(Limit::FetchedSeries, count as f64, || {
            format!("the request matches at least {count} series; narrow its selectors")
        })
    }

    /// Waits until a read may run, for at most `timeout`.
    ///
    /// # Errors
    /// Too many reads wait already, or the time is over.
    pub async fn wait_for_slots(&self, timeout: Duration) -> Result<Vec<QuerySlot>, LimitExceeded> {
        let deadline = time::now().plus(timeout);
        let mut slots = Vec::with_capacity(self.all.len());

        for (tenant, limits) in &self.all {
            let running_max = limits.count(Limit::ConcurrentQueries).unwrap_or(u64::MAX);
            let queued_max = limits.count(Limit::QueuedQueries).unwrap_or(u64::MAX);
            let reject = |limit: Limit, most| {
                let counts = tenant.slots.counts();
                let present = format!(
                    "{} of its queries run on this node, and {} wait; send fewer at once",
                    counts.running, counts.queued
                );
                tenant.account.note_exceeded(limit, 1);
                LimitExceeded(limit.error(tenant.name(), most, present))
            };

            let mut allowed = running_max;
            if !limits.is_enforced {
                let is_beyond =
                    tenant.slots.counts().running >= running_max.saturating_add(queued_max);
                tenant.account.note_exceeded(Limit::QueuedQueries, is_beyond.into());
                allowed = u64::MAX;
            }

            let slot = tenant.slots.enter(allowed, queued_max);
            let slot = slot.ok_or_else(|| reject(Limit::QueuedQueries, queued_max))?;
            match time::timeout(deadline.since(time::now()), slot).await {
                Ok(Ok(slot)) => slots.push(slot),
                _ => return Err(reject(Limit::ConcurrentQueries, running_max)),
            }
        }
        Ok(slots)
    }
}
