//! The samples that one tenant has in a write: its rate, its counters and its errors.

use crate::rpc::SeriesVerdict;
use crate::tenants::rate::{RateBucket, cost_ns};
use crate::tenants::registry::TenantState;
use crate::write::Traffic;
use m3_cluster::tenants::{Limit, TenantLimits};
use m3_io::time::{self, Monotonic};
use m3_metric::quote::quote;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The samples of one tenant in a write.
pub(super) struct Share {
    pub tenant: Arc<TenantState>,
    pub limits: TenantLimits,
    /// The samples that count for the rate; `None` if they are beyond it.
    pub charged: Option<u64>,
    /// Whether they get only what live samples leave of the rate.
    pub is_bulk: bool,
    pub samples: u64,
    pub beyond_total: u64,
    pub beyond_metric: u64,
    pub pending: u64,
}

impl Share {
    /// Takes the samples from the token buckets, or returns how long they would have to wait.
    pub(super) fn charge(&mut self, traffic: Traffic, now: Monotonic) -> Result<(), Duration> {
        if let (None, Some(rate)) = (self.charged, self.limits.value(Limit::Rate)) {
            let burst = self.limits.count(Limit::Burst).unwrap_or(0).max(1);
            self.is_bulk |= traffic != Traffic::Live || self.samples > burst;
            // An import takes each token as soon as it can, which would leave none to other sites.
            let is_import = matches!(traffic, Traffic::Import | Traffic::StreamedImport);
            let burst = if is_import { burst / 2 } else { burst };

            // A request above the burst passes when the bucket is full, since it never would else.
            let size_ns = cost_ns(burst.max(self.samples), rate);
            let cost_ns = cost_ns(self.samples, rate);
            self.bucket().at(rate).take(now, cost_ns, size_ns)?;
            if !self.is_bulk {
                let _ = self.tenant.bucket.at(rate).take(now, cost_ns, u64::MAX);
            }
        }
        self.charged.get_or_insert(self.samples);
        Ok(())
    }

    /// The bucket that decides on these samples.
    fn bucket(&self) -> &RateBucket {
        if self.is_bulk { &self.tenant.bucket } else { &self.tenant.live_bucket }
    }

    pub(super) const fn is_rate_limited(&self) -> bool {
        self.charged.is_none() && self.limits.is_enforced
    }

    pub(super) const fn keeps(&self, verdict: SeriesVerdict) -> bool {
        let passes = matches!(verdict, SeriesVerdict::Admitted | SeriesVerdict::Unchecked);
        !self.limits.is_enforced || passes && self.charged.is_some()
    }

    /// The samples beyond each limit.
    pub(super) fn exceeded(&self) -> impl Iterator<Item = (Limit, u64)> {
        let counts = match self.charged {
            Some(_) => [0, self.beyond_metric, self.beyond_total],
            None => [self.samples, 0, 0],
        };
        let limits = [Limit::Rate, Limit::SeriesPerMetric, Limit::Series];
        limits.into_iter().zip(counts).filter(|(_, count)| *count > 0)
    }

    /// Counts the samples for their tenant.
    pub(super) fn commit(&self) {
        let mut admitted = self.samples;
        for (limit, count) in self.exceeded() {
            self.tenant.account.note_exceeded(limit, count);
            admitted -= if self.limits.is_enforced { count } else { 0 };
        }
        self.tenant.samples.fetch_add(admitted, Relaxed);

        // Otherwise a tenant's rejected series would use up the rate of its known ones.
        let charged = self.charged.unwrap_or(0);
        let rejected = charged.min(self.beyond_total + self.beyond_metric);
        self.give_back(rejected);
        let total =
            if self.is_bulk { &self.tenant.charged_bulk } else { &self.tenant.charged_live };
        total.fetch_add(charged - rejected, Relaxed);
    }

    /// Returns the tokens of a write that the sender will repeat.
    pub(super) fn refund(&self) {
        self.give_back(self.charged.unwrap_or(0));
    }

    fn give_back(&self, samples: u64) {
        if let (1.., Some(rate)) = (samples, self.limits.value(Limit::Rate)) {
            self.tenant.bucket.at(rate).give_back(cost_ns(samples, rate));
            if !self.is_bulk {
                self.tenant.live_bucket.at(rate).give_back(cost_ns(samples, rate));
            }
        }
    }

    pub(super) fn error(&self, limit: Limit) -> String {
        const KNOWN: &str = "whose samples are stored, while new series are rejected; \
                             /api/v1/status/tenants lists its largest metrics";
        let tenant = &self.tenant;
        let value = self.limits.value(limit).unwrap_or(0.0);
        let present = match limit {
            Limit::Series => {
                format!("it has {} active series, {KNOWN}", tenant.active_series.load(Relaxed))
            }
            Limit::SeriesPerMetric => {
                let (metric, count) = &**tenant.full_metric.load();
                format!("the metric {} has {count} active series, {KNOWN}", quote(metric))
            }
            _ => format!(
                "it has used {:.0} samples of its {} of {}, and the request has {} more; send fewer \
                 samples per second",
                self.bucket().at(value).deficit_ns(time::now()) as f64 / 1e9 * value,
                Limit::Burst.key(),
                self.limits.count(Limit::Burst).unwrap_or(0),
                self.samples,
            ),
        };
        limit.error(tenant.name(), value, present)
    }
}
