//! The limits of tenants: their keys, the document that a cluster shares, and the limits in force.

use m3_metric::Span;
use m3_metric::quote::quote;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;

/// The burst of a tenant without `ingestion_burst_size`, in seconds of its rate.
const DEFAULT_BURST_S: f64 = 10.0;

/// The retention that 0 stands for, in seconds. As in Mimir, it keeps samples forever.
const FOREVER_S: f64 = 100.0 * 365.0 * 86_400.0;

/// Defines [`Limit`], with the key of each.
macro_rules! limits {
    ($($variant:ident = $key:literal,)+) => {
        /// A key of the overrides file.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Limit {
            $($variant,)+
        }

        impl Limit {
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            #[must_use]
            pub const fn key(self) -> &'static str {
                match self {
                    $(Self::$variant => $key,)+
                }
            }
        }
    };
}

limits! {
    Series = "max_global_series_per_user",
    SeriesPerMetric = "max_global_series_per_metric",
    Rate = "ingestion_rate",
    Burst = "ingestion_burst_size",
    Metadata = "max_global_metadata_per_user",
    ConcurrentQueries = "max_concurrent_queries",
    QueuedQueries = "max_outstanding_requests_per_tenant",
    QueryWeight = "query_weight",
    FetchedSeries = "max_fetched_series_per_query",
    QueryLength = "max_total_query_length",
    QueryMemory = "max_query_memory_bytes",
    RulesPerGroup = "ruler_max_rules_per_rule_group",
    RuleGroups = "ruler_max_rule_groups_per_tenant",
    Retention = "compactor_blocks_retention_period",
}

impl Limit {
    #[must_use]
    pub fn of_key(key: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|limit| limit.key() == key)
    }

    /// The error of a `tenant` that has reached this limit's `value`. `present` is a sentence with
    /// the present figure, and with what the tenant can do.
    pub fn error(self, tenant: &str, value: impl Display, present: impl Display) -> String {
        format!(
            "tenant {} has reached its limit {} of {value}: {present}. An operator can raise the \
             limit in tenants.file",
            quote(tenant),
            self.key()
        )
    }
}

/// One section of the overrides file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Section {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce: Option<bool>,
    /// By key, so that the keys of a later release are ignored. Durations are in seconds.
    pub limits: BTreeMap<String, f64>,
}

/// The overrides file, as the KV store has it (`cluster/FORMAT.md`).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overrides {
    /// The `tenants.label` of the node that has read the file.
    pub label: String,
    pub defaults: Section,
    pub overrides: BTreeMap<String, Section>,
}

/// The limits of one tenant.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantLimits {
    /// Zero is no limit.
    values: [f64; Limit::ALL.len()],
    /// Otherwise what exceeds a limit is only counted.
    pub is_enforced: bool,
    pub retention: Option<Span>,
}

impl TenantLimits {
    /// These limits, as far as `section` has no others.
    fn with(&self, section: &Section) -> Self {
        let mut limits = self.clone();
        for (key, value) in &section.limits {
            if let Some(limit) = Limit::of_key(key) {
                let is_forever = limit == Limit::Retention && *value == 0.0;
                limits.values[limit as usize] = if is_forever { FOREVER_S } else { *value };
            }
        }

        limits.is_enforced = section.enforce.unwrap_or(self.is_enforced);
        limits.retention = limits.span(Limit::Retention);
        limits
    }

    /// The value of a limit, if it is set.
    #[must_use]
    pub fn value(&self, limit: Limit) -> Option<f64> {
        match self.values[limit as usize] {
            value if value > 0.0 => Some(value),
            _ if limit == Limit::Burst => Some(self.value(Limit::Rate)? * DEFAULT_BURST_S),
            _ => None,
        }
    }

    /// The value of a limit that is a whole number.
    #[must_use]
    pub fn count(&self, limit: Limit) -> Option<u64> {
        self.value(limit).map(|value| value as u64)
    }

    /// The value of a limit that is a duration.
    #[must_use]
    pub fn span(&self, limit: Limit) -> Option<Span> {
        let ms = (self.value(limit)? * 1e3).round() as i64;
        Some(Span(ms.saturating_mul(1_000_000)))
    }

    /// The keys and values of the limits that are set.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, f64)> {
        Limit::ALL.iter().filter_map(|limit| Some((limit.key(), self.value(*limit)?)))
    }
}

/// The tenant label and the limits in force.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tenancy {
    pub label: String,
    pub defaults: TenantLimits,
    /// They include the defaults.
    pub overrides: BTreeMap<String, TenantLimits>,
    /// The file that they are from.
    pub file: Overrides,
}

impl Tenancy {
    /// `is_enforced` applies where the file does not say so itself.
    #[must_use]
    pub fn new(file: Overrides, is_enforced: bool) -> Self {
        let defaults = TenantLimits { is_enforced, ..TenantLimits::default() }.with(&file.defaults);
        let overrides = file.overrides.iter().map(|(name, own)| (name.clone(), defaults.with(own)));
        Self { label: file.label.clone(), overrides: overrides.collect(), defaults, file }
    }

    #[must_use]
    pub fn limits_of(&self, tenant: &str) -> &TenantLimits {
        self.overrides.get(tenant).unwrap_or(&self.defaults)
    }
}
