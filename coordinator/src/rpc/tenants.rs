//! The requests to the leaders of tenants ([`crate::tenant_leader`]).

use super::messages::messages;
use m3_dbnode::message;
use m3_metric::wire::{numbers, record};
use std::time::Duration;

messages! {
    /// Count what tenants have sent through one node, and decide on their new series.
    ReportTenants { reports: Vec<TenantReport> = 1 }

    #[derive(Clone, Default)]
    TenantReport {
        name: String = 1,
        /// How long ago the sender last used another leader, if it has just changed to this one.
        other_leader_ago: Option<Duration> = 2,
        /// The ids of series that the sender has no decision on, by metric name.
        new: Vec<(String, Vec<u64>)> = 3,
        /// The sender's limits. It keeps the decisions until they change.
        limits: SeriesLimits = 4,
        /// The ids of admitted series that still get samples.
        renewed: Vec<u64> = 5,
        traffic: Option<TenantTraffic> = 6,
    }

    /// What has happened since the sender's previous report of traffic.
    #[derive(Clone)]
    TenantTraffic {
        /// How long ago the first of these samples may have arrived.
        age: Duration = 1,
        /// The samples that count for `rate`, which include those of rejected series.
        charged: u64 = 2,
        rate: Option<f64> = 3,
        /// By the key of the limit.
        exceeded: Vec<(String, u64)> = 4,
        /// Those of `charged` that were in bulk writes.
        bulk: u64 = 5,
    }

    /// In the order of the reports.
    TenantsReported { responses: Vec<TenantResponse> = 1 }

    #[derive(Default)]
    TenantResponse {
        active_series: u64 = 1,
        /// For each new series.
        verdicts: Vec<SeriesVerdict> = 2,
        /// The last metric that was at its limit, and its series.
        full_metric: Option<(String, u64)> = 3,
        /// What is missing from the cluster's token bucket.
        deficit_ns: u64 = 4,
        /// The same for live samples alone; `None` from a leader that does not tell them apart.
        live_deficit_ns: Option<u64> = 5,
    }

    /// Return what the node knows of the usage of these tenants, or else of all.
    #[derive(Clone)]
    GetTenantUsage { names: Option<Vec<String>> = 1, metrics_max: usize = 2 }

    TenantUsageList {
        /// Of the tenants that the node leads, or has led.
        led: Vec<(String, TenantUsage)> = 1,
        /// The bytes in the node's block files.
        stored: Vec<(String, u64)> = 2,
    }

    /// The usage of a tenant in the whole cluster.
    #[derive(Clone, Default)]
    TenantUsage {
        /// The time since the last report. It is shortest on the present leader.
        idle_for: Duration = 1,
        active_series: u64 = 2,
        /// The metrics with the most active series, the largest first.
        largest_metrics: Vec<(String, u64)> = 3,
        /// Samples within the rate limit, over the last minute.
        samples_per_second: f64 = 4,
        /// By the key of the limit, since the node has become the leader.
        exceeded: Vec<(String, u64)> = 5,
        /// Whether the stored series are not counted yet.
        is_counting: bool = 6,
        /// Whether that takes so long that new series pass unchecked.
        is_suspended: bool = 7,
    }
}

/// The limits on a tenant's active series.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeriesLimits {
    pub total: Option<u64>,
    pub per_metric: Option<u64>,
    pub is_enforced: bool,
}

record!(SeriesLimits { total, per_metric, is_enforced });

impl SeriesLimits {
    pub(crate) const fn are_set(self) -> bool {
        self.total.is_some() || self.per_metric.is_some()
    }
}

/// What a tenant's leader decides about a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesVerdict {
    /// The leader still counts the stored series: ask again.
    Pending,
    Admitted,
    /// The leader cannot count the stored series. The samples pass, but the series is not admitted.
    Unchecked,
    BeyondTotal,
    BeyondMetric,
}

numbers!(SeriesVerdict {
    Pending = 0, Admitted = 1, Unchecked = 2, BeyondTotal = 3, BeyondMetric = 4
});
