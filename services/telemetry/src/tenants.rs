//! The metric families of tenants. The largest tenants have series of their own, and the rest are
//! summed up as `other`.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_cluster::tenants::Limit;
use m3_coordinator::tenants::registry::TenantState;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The tenants that are named in metrics.
const NAMED_MAX: usize = 1000;
const OTHER: &str = "other";
/// The limits on samples, with Mimir's reasons.
const REASONS: [(Limit, &str); 3] = [
    (Limit::Series, "per_user_series_limit"),
    (Limit::SeriesPerMetric, "per_metric_series_limit"),
    (Limit::Rate, "rate_limited"),
];

/// What only core 0 knows of tenants.
#[derive(Clone, Debug, Default)]
pub struct TenantStats {
    /// Whether the last reload of `tenants.file` has failed.
    pub is_file_bad: bool,
    /// The entries of metric metadata for which there was no space.
    pub dropped_metadata: u64,
    by_name: BTreeMap<String, Counts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    metadata: u64,
    rule_groups: u64,
    largest_group: u64,
}

impl TenantStats {
    pub fn add_metadata(&mut self, tenant: &str, count: u64) {
        self.by_name.entry(tenant.to_owned()).or_default().metadata += count;
    }

    pub fn add_rule_group(&mut self, tenant: &str, rules: u64) {
        let counts = self.by_name.entry(tenant.to_owned()).or_default();
        counts.rule_groups += 1;
        counts.largest_group = counts.largest_group.max(rules);
    }

    /// The tenant's current usage of a `limit` on metadata or rules, such as its number of rule
    /// groups. `None` for any other limit.
    #[must_use]
    pub fn figure(&self, tenant: &str, limit: Limit) -> Option<f64> {
        let counts = self.by_name.get(tenant).copied().unwrap_or_default();
        match limit {
            Limit::Metadata => Some(counts.metadata as f64),
            Limit::RuleGroups => Some(counts.rule_groups as f64),
            Limit::RulesPerGroup => Some(counts.largest_group as f64),
            _ => None,
        }
    }
}

/// The tenants of a scrape, each with its value of the label `tenant`.
struct Labeled<'a>(Vec<(&'a str, &'a TenantState)>);

impl<'a> Labeled<'a> {
    fn new(s: &'a Scrape<'_>) -> Self {
        let mut all =
            Vec::from_iter(s.node.tenants.iter().map(|tenant| (tenant.name(), &**tenant)));
        all.sort_by_cached_key(|(_, tenant)| Reverse(tenant.active_series.load(Relaxed)));
        all.iter_mut().skip(NAMED_MAX).for_each(|(label, _)| *label = OTHER);
        Self(all)
    }

    fn sums(&self, of: impl Fn(&TenantState) -> f64) -> BTreeMap<[&'a str; 1], f64> {
        let mut sums = BTreeMap::new();
        for (label, tenant) in &self.0 {
            *sums.entry([*label]).or_default() += of(tenant);
        }
        sums
    }

    /// How many samples or requests have exceeded each of `limits`, keyed by two label values: the
    /// tenant's, and the one that comes with the limit. A configured limit gets an entry even while
    /// its count is zero, so that PromQL's `increase` sees the first rejection.
    fn exceeded(
        &self,
        s: &Scrape<'_>,
        limits: impl IntoIterator<Item = (Limit, &'a str)>,
    ) -> BTreeMap<[&'a str; 2], f64> {
        let mut sums = BTreeMap::new();
        for (limit, second) in limits {
            for (label, tenant) in &self.0 {
                let count = tenant.account.exceeded(limit);
                if count > 0 || value_of(s, tenant, limit).is_some() {
                    *sums.entry([*label, second]).or_default() += count as f64;
                }
            }
        }
        sums
    }
}

fn value_of(s: &Scrape<'_>, tenant: &TenantState, limit: Limit) -> Option<f64> {
    s.catalog.tenants.as_ref()?.limits_of(tenant.name()).value(limit)
}

pub(super) fn tenants(text: &mut Exposition, s: &Scrape<'_>) {
    let first = s.cores.first().map(|core| &core.tenants);
    let help = "Whether the last reload of tenants.file succeeded.";
    text.gauge(
        "m3ring_tenants_config_is_good",
        help,
        f64::from(first.is_none_or(|of| !of.is_file_bad)),
    );
    let help = "Entries of metric metadata that were dropped because the stored metadata has \
                reached its limit of 2 MiB.";
    text.counter("m3ring_metadata_dropped_total", help, first.map_or(0, |of| of.dropped_metadata));

    let all = Labeled::new(s);
    usage(text, &all);
    limits(text, s, &all);
}

fn usage(text: &mut Exposition, all: &Labeled<'_>) {
    let mut family = |kind, name, help, of: fn(&TenantState) -> f64| {
        text.family(kind, name, ["tenant"], help, all.sums(of));
    };

    let help = "Active series of a tenant in the whole cluster; every node reports the same total. \
                In all tenant metrics, tenants beyond the 1,000 largest are summed up under the \
                name other.";
    family(GAUGE, "m3ring_tenant_active_series", help, |of| of.active_series.load(Relaxed) as f64);
    let help = "Samples that were sent to this node, and have passed their tenant's limits.";
    family(COUNTER, "m3ring_tenant_samples_total", help, |of| of.samples.load(Relaxed) as f64);
    let help = "Bytes of a tenant in this node's block files.";
    family(GAUGE, "m3ring_tenant_stored_bytes", help, |of| of.stored_bytes.load(Relaxed) as f64);

    let help = "Time that a tenant's queries and rules have run on this node's worker threads.";
    family(COUNTER, "m3ring_tenant_query_seconds_total", help, |of| {
        of.account.busy_ns.load(Relaxed) as f64 / 1e9
    });
    let help = "Queries that wait on this node because of max_concurrent_queries.";
    family(GAUGE, "m3ring_tenant_queued_queries", help, |of| of.slots.counts().queued as f64);
}

fn limits(text: &mut Exposition, s: &Scrape<'_>, all: &Labeled<'_>) {
    let help = "Samples that exceeded a limit of their tenant. If the limit is not enforced, they \
                are counted but still stored.";
    let mut discarded = all.exceeded(s, REASONS);
    if s.node.beyond_tenants_max > 0 {
        discarded.insert([OTHER, "too_many_tenants"], s.node.beyond_tenants_max as f64);
    }
    let name = "m3ring_tenant_discarded_samples_total";
    text.family(COUNTER, name, ["tenant", "reason"], help, discarded);

    let help = "Queries, rule groups and metadata entries that exceeded a limit of their tenant, \
                whether or not the limit is enforced.";
    let others = Limit::ALL.iter().filter(|limit| {
        !matches!(limit, Limit::Burst | Limit::QueryWeight | Limit::Retention)
            && REASONS.iter().all(|(of_samples, _)| of_samples != *limit)
    });
    let exceeded = all.exceeded(s, others.map(|limit| (*limit, limit.key())));
    text.family(COUNTER, "m3ring_tenant_limit_exceeded_total", ["tenant", "name"], help, exceeded);

    let mut values = Vec::new();
    let mut figures = Vec::new();
    for (name, tenant) in all.0.iter().take(NAMED_MAX) {
        for limit in Limit::ALL {
            let Some(value) = value_of(s, tenant, *limit) else { continue };
            let figure =
                tenant.figure(*limit).or_else(|| s.cores.first()?.tenants.figure(name, *limit));
            values.push(([*name, limit.key()], value));
            figures.extend(figure.map(|figure| ([*name, limit.key()], figure)));
        }
    }
    let help =
        "The limits that a tenant has, by their keys in tenants.file. Durations are seconds.";
    text.family(GAUGE, "m3ring_tenant_limit", ["tenant", "name"], help, values);
    let help = "A tenant's current usage, for example its number of series, to compare with \
                m3ring_tenant_limit. For query limits it covers this node, and for other limits \
                the whole cluster.";
    text.family(GAUGE, "m3ring_tenant_usage", ["tenant", "name"], help, figures);

    let help = "Tenants whose series limits are not enforced, because the node has not finished \
                counting their stored series.";
    let suspended = all.0.iter().filter(|(_, tenant)| tenant.usage.load().is_suspended);
    text.gauge("m3ring_tenants_suspended", help, suspended.count() as f64);
}
