//! The tenants that a node has seen, with their counters. All cores share them.
//!
//! Any client can make up names, so their number is bounded, and idle tenants are forgotten.

use super::rate::RateBucket;
use super::slots::QuerySlots;
use crate::rpc::TenantUsage;
use arc_swap::ArcSwap;
use hashbrown::HashMap;
use m3_cluster::tenants::{Limit, Tenancy};
use m3_dbnode::tenant::TenantAccount;
use m3_io::time::{self, Monotonic};
use m3_metric::caller::ANONYMOUS;
use m3_metric::quote::quote;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The bits of a tenant's number. Numbers are reused only after all others.
pub(crate) const NUMBER_BITS: u32 = 20;
/// The active window has so many ticks, by which series expire and are renewed.
const TICKS: u32 = 20;
/// How long a new tenant keeps its place although its leader counts no series: the first ones are
/// admitted before they are counted.
const COUNTED_WITHIN: Duration = Duration::from_secs(5);

/// A tenant, as one node knows it.
#[derive(Default)]
pub struct TenantState {
    pub account: Arc<TenantAccount>,
    pub slots: QuerySlots,
    /// The samples that this node has admitted.
    pub samples: AtomicU64,
    /// The samples that it has counted for the rate: live ones, and those of bulk writes.
    pub(crate) charged_live: AtomicU64,
    pub(crate) charged_bulk: AtomicU64,
    pub(crate) bucket: RateBucket,
    pub(crate) live_bucket: RateBucket,
    /// The bytes in this node's block files.
    pub stored_bytes: AtomicU64,
    /// In the cluster, by the leader's last response.
    pub active_series: AtomicU64,
    /// In the cluster, as of the last poll.
    pub usage: ArcSwap<TenantUsage>,
    /// The last metric that was at its limit, and its series.
    pub(crate) full_metric: ArcSwap<(String, u64)>,
    /// The rank of the leader that got the last report, and when; zero before the first.
    pub(crate) leader: AtomicU64,
    pub(crate) reported_ns: AtomicU64,
    has_series: AtomicBool,
    /// When it began to count for `tenants.max`.
    admitted_ns: AtomicU64,
    used_ns: AtomicU64,
}

impl TenantState {
    #[must_use]
    pub fn name(&self) -> &str {
        &self.account.name
    }

    /// Whether it counts for `tenants.max`.
    pub(crate) fn has_series(&self) -> bool {
        self.has_series.load(Relaxed)
    }

    /// The present figure for a limit, if the coordinator has one.
    #[must_use]
    pub fn figure(&self, limit: Limit) -> Option<f64> {
        let count = match limit {
            Limit::Rate => return Some(self.usage.load().samples_per_second),
            Limit::Series => self.active_series.load(Relaxed),
            Limit::SeriesPerMetric => {
                self.usage.load().largest_metrics.first().map_or(0, |of| of.1)
            }
            Limit::ConcurrentQueries => self.slots.counts().running,
            Limit::QueuedQueries => self.slots.counts().queued,
            Limit::QueryMemory => self.account.memory_bytes.load(Relaxed),
            _ => return None,
        };
        Some(count as f64)
    }
}

#[derive(Clone, Default)]
struct Known {
    by_name: BTreeMap<Arc<str>, Arc<TenantState>>,
    by_number: HashMap<u32, Arc<TenantState>>,
    last_number: u32,
}

/// A tenant cannot have series, because too many others have.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "tenant {} is new, and {count} tenants have active series, which reaches the limit tenants.max \
     of {max}. An operator can raise it, or list the tenant in tenants.file",
    quote(.name)
)]
pub struct TooManyTenants {
    name: String,
    count: u64,
    max: u64,
}

/// The tenants of a node.
pub struct Registry {
    known: ArcSwap<Known>,
    max: u64,
    /// How long a series is active after its last sample.
    pub(crate) window: Duration,
    with_series: AtomicU64,
    limits_changed_ns: AtomicU64,
    /// The samples that were rejected with [`TooManyTenants`].
    pub beyond_max: AtomicU64,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    #[must_use]
    pub fn new(max: usize, window: Duration) -> Self {
        assert!(max < 1 << (NUMBER_BITS - 3), "most numbers are free");
        Self {
            known: ArcSwap::default(),
            max: max as u64,
            window,
            with_series: AtomicU64::new(0),
            limits_changed_ns: AtomicU64::new(0),
            beyond_max: AtomicU64::new(0),
        }
    }

    /// A twentieth of the active window.
    pub(crate) fn tick(&self) -> Duration {
        self.window / TICKS
    }

    /// Sorted by name.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<TenantState>> {
        self.known.load().by_name.values().cloned().collect()
    }

    #[must_use]
    pub fn named(&self, name: &str) -> Option<Arc<TenantState>> {
        self.known.load().by_name.get(name).cloned()
    }

    pub(crate) fn numbered(&self, number: u32) -> Option<Arc<TenantState>> {
        self.known.load().by_number.get(&number).cloned()
    }

    /// The tenant of a request that writes no series. While there are too many tenants without
    /// series, further ones are charged to `anonymous`.
    #[must_use]
    pub fn for_request(&self, tenancy: &Tenancy, name: &str) -> Arc<TenantState> {
        let known = self.known.load();
        let has_room = known.by_name.contains_key(name)
            || tenancy.overrides.contains_key(name)
            || (known.by_name.len() as u64) < self.with_series.load(Relaxed) + self.max;
        self.find_or_add(if has_room { name } else { ANONYMOUS })
    }

    /// The tenant of a new series.
    pub(crate) fn for_series(
        &self,
        tenancy: &Tenancy,
        name: &str,
    ) -> Result<Arc<TenantState>, TooManyTenants> {
        let count = self.with_series.load(Relaxed);
        let has_room = count < self.max
            || name == ANONYMOUS
            || tenancy.overrides.contains_key(name)
            || self.named(name).is_some_and(|tenant| tenant.has_series());
        if !has_room {
            return Err(TooManyTenants { name: name.to_owned(), count, max: self.max });
        }

        let tenant = self.find_or_add(name);
        if !tenant.has_series() {
            tenant.admitted_ns.store(time::now().0, Relaxed);
        }
        if !tenant.has_series.swap(true, Relaxed) {
            self.with_series.fetch_add(1, Relaxed);
        }
        Ok(tenant)
    }

    /// Frees the place of a tenant whose series have all ended.
    pub(crate) fn note_no_series(&self, tenant: &TenantState, now: Monotonic) {
        let is_new = now.since(Monotonic(tenant.admitted_ns.load(Relaxed))) < COUNTED_WITHIN;
        if !is_new && tenant.has_series.swap(false, Relaxed) {
            self.with_series.fetch_sub(1, Relaxed);
        }
    }

    fn find_or_add(&self, name: &str) -> Arc<TenantState> {
        let now_ns = time::now().0;
        loop {
            if let Some(tenant) = self.named(name) {
                tenant.used_ns.store(now_ns, Relaxed);
                return tenant;
            }

            self.known.rcu(|known| {
                let mut known = Known::clone(known);
                let mut numbers = (known.last_number + 1..1 << NUMBER_BITS).chain(1..);
                let number = numbers.find(|number| !known.by_number.contains_key(number));
                known.last_number = number.expect("the tenants are bounded");

                let account = Arc::new(TenantAccount::new(name, known.last_number));
                let new = Arc::new(TenantState {
                    account,
                    used_ns: now_ns.into(),
                    ..TenantState::default()
                });
                let tenant = known.by_name.entry(name.into()).or_insert(new);
                known.by_number.insert(tenant.account.number, Arc::clone(tenant));
                known
            });
        }
    }

    /// Forgets the tenants that have had no series and no request for an active window.
    pub(crate) fn forget_idle(&self, now: Monotonic) {
        let is_idle = |tenant: &Arc<TenantState>| {
            now.since(Monotonic(tenant.used_ns.load(Relaxed))) > self.window
                && !tenant.has_series()
                && tenant.stored_bytes.load(Relaxed) == 0
                && tenant.slots.counts().running == 0
        };
        if !self.known.load().by_name.values().any(is_idle) {
            return;
        }

        self.known.rcu(|known| {
            let mut known = Known::clone(known);
            known.by_name.retain(|_, tenant| !is_idle(tenant));
            known.by_number.retain(|_, tenant| known.by_name.contains_key(tenant.name()));
            known
        });
    }

    /// Has the series that were rejected until now decided again, and the queries that wait.
    pub(crate) fn note_new_limits(&self, tenancy: Option<&Tenancy>) {
        self.limits_changed_ns.fetch_max(time::now().0, Relaxed);

        for tenant in self.all() {
            let limits = tenancy.map(|all| all.limits_of(tenant.name()));
            let enforced = limits.filter(|limits| limits.is_enforced);
            let running_max = enforced.and_then(|limits| limits.count(Limit::ConcurrentQueries));
            tenant.slots.set_running_max(running_max.unwrap_or(u64::MAX));
        }
    }

    /// When the node last adopted other limits.
    #[must_use]
    pub fn limits_changed(&self) -> Monotonic {
        Monotonic(self.limits_changed_ns.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_tenant_keeps_its_place_until_its_series_are_counted() {
        let registry = Registry::new(1, Duration::from_secs(600));
        let tenancy = Tenancy::default();
        let before = time::now();
        let first = registry.for_series(&tenancy, "first").unwrap();

        registry.note_no_series(&first, before);
        assert!(registry.for_series(&tenancy, "second").is_err());

        registry.note_no_series(&first, time::now().plus(COUNTED_WITHIN));
        assert!(registry.for_series(&tenancy, "second").is_ok());
    }
}
