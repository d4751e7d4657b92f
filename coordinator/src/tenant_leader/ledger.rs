//! What a leader knows of one tenant: its active series, its token bucket and its traffic.
//!
//! The series are a set of ids, so the count is exact whichever nodes report a series, and however
//! often. The time is an argument.

use crate::rpc::{
    SeriesLimits, SeriesVerdict, TenantReport, TenantResponse, TenantTraffic, TenantUsage,
};
use crate::tenants::rate::{RateBucket, cost_ns};
use hashbrown::HashMap;
use m3_cluster::tenants::Limit;
use m3_io::time::Monotonic;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The series are divided into so many tables, since growing or scanning one blocks the core.
pub(super) const PARTS: usize = 32;
/// How long new series wait until the stored ones are counted. Senders give up after 30 seconds.
pub(super) const COUNT_WAIT_MAX: Duration = Duration::from_secs(20);
/// The time over which the rate is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// Each series of a metric holds a clone, so the references count them.
#[derive(Clone, Default)]
struct Metric(Rc<()>);

impl Metric {
    fn series(&self) -> u64 {
        Rc::strong_count(&self.0) as u64 - 1
    }
}

struct Series {
    /// `None` while the series is known only by a renewal.
    metric: Option<Metric>,
    active_until_s: u32,
    /// Whether it would have been rejected if the limits were enforced.
    is_beyond_limit: bool,
}

fn seconds(time: Monotonic) -> u32 {
    (time.0 / 1_000_000_000) as u32
}

#[derive(Default)]
pub(super) struct Ledger {
    parts: [HashMap<u64, Series>; PARTS],
    count: u64,
    metrics: BTreeMap<String, Metric>,
    /// The largest metrics, unless series have been added or removed since they were found.
    largest: Vec<(String, u64)>,
    /// When the last count of the stored series began.
    pub(super) count_begun: Option<Monotonic>,
    pub(super) is_counting: bool,
    pub(super) reported: Monotonic,
    bucket: RateBucket,
    live_bucket: RateBucket,
    /// The samples of the reports within the [`RATE_WINDOW`], each with its time.
    traffic: VecDeque<(Range<Monotonic>, u64)>,
    exceeded: BTreeMap<Limit, u64>,
}

impl Ledger {
    pub(super) const fn series_count(&self) -> u64 {
        self.count
    }

    /// Adds a series whatever the limits, or keeps it active for longer.
    pub(super) fn keep_active(&mut self, id: u64, metric: Option<&str>, until: Monotonic) {
        self.entry(id, metric, until);
    }

    fn entry(&mut self, id: u64, metric: Option<&str>, until: Monotonic) -> &mut Series {
        let series = self.parts[id as usize % PARTS].entry(id).or_insert_with(|| {
            self.count += 1;
            Series { metric: None, active_until_s: 0, is_beyond_limit: false }
        });
        series.active_until_s = series.active_until_s.max(seconds(until));

        if let (None, Some(name)) = (&series.metric, metric) {
            self.largest.clear();
            let known = self.metrics.get(name).cloned();
            series.metric =
                known.or_else(|| Some(self.metrics.entry(name.into()).or_default().clone()));
        }
        series
    }

    fn series_of(&self, metric: &str) -> u64 {
        self.metrics.get(metric).map_or(0, Metric::series)
    }

    fn is_suspended(&self, now: Monotonic) -> bool {
        self.is_counting && self.count_begun.is_some_and(|begun| now.since(begun) > COUNT_WAIT_MAX)
    }

    /// Whether the new series of a report must wait until the stored ones are counted.
    pub(super) fn delays(&self, report: &TenantReport, now: Monotonic) -> bool {
        let may_reject = report.limits.are_set() && report.limits.is_enforced;
        may_reject && !report.new.is_empty() && self.is_counting && !self.is_suspended(now)
    }

    /// Counts a report. Its series are active for `window`.
    pub(super) fn apply(
        &mut self,
        report: &TenantReport,
        now: Monotonic,
        window: Duration,
    ) -> TenantResponse {
        let until = now.plus(window);
        let mut response = TenantResponse::default();
        report.renewed.iter().for_each(|id| self.keep_active(*id, None, until));

        for (metric, ids) in &report.new {
            let first = response.verdicts.len();
            for id in ids {
                let verdict = self.decide(*id, metric, report.limits, now);
                let is_admitted = verdict == SeriesVerdict::Admitted;
                if is_admitted || !report.limits.is_enforced {
                    self.entry(*id, Some(metric), until).is_beyond_limit = !is_admitted;
                }
                response.verdicts.push(verdict);
            }
            if response.verdicts[first..].contains(&SeriesVerdict::BeyondMetric) {
                response.full_metric = Some((metric.clone(), self.series_of(metric)));
            }
        }

        if let Some(traffic) = &report.traffic {
            self.add_traffic(traffic, now, &mut response);
        }
        response.active_series = self.count;
        response
    }

    fn decide(&self, id: u64, metric: &str, limits: SeriesLimits, now: Monotonic) -> SeriesVerdict {
        let known = self.parts[id as usize % PARTS].get(&id);
        // A series that was stored beyond a limit stays when the limit is enforced.
        if !limits.are_set() || known.is_some_and(|of| !of.is_beyond_limit || limits.is_enforced) {
            return SeriesVerdict::Admitted;
        }
        if self.is_counting && limits.is_enforced {
            return if self.is_suspended(now) {
                SeriesVerdict::Unchecked
            } else {
                SeriesVerdict::Pending
            };
        }

        let added = u64::from(known.is_none());
        if limits.total.is_some_and(|most| self.count + added > most) {
            SeriesVerdict::BeyondTotal
        } else if limits.per_metric.is_some_and(|most| self.series_of(metric) + added > most) {
            SeriesVerdict::BeyondMetric
        } else {
            SeriesVerdict::Admitted
        }
    }

    /// Adds to `response` what is missing from the token buckets afterwards.
    fn add_traffic(
        &mut self,
        traffic: &TenantTraffic,
        now: Monotonic,
        response: &mut TenantResponse,
    ) {
        let begun = Monotonic(now.0.saturating_sub(traffic.age.as_nanos() as u64));
        while self.traffic.pop_front_if(|(time, _)| now.since(time.end) > RATE_WINDOW).is_some() {}
        self.traffic.push_back((begun..now, traffic.charged));

        for (key, count) in &traffic.exceeded {
            if let Some(limit) = Limit::of_key(key) {
                let total = self.exceeded.entry(limit).or_default();
                *total = total.saturating_add(*count);
            }
        }

        let Some(rate) = traffic.rate else { return };
        let charge = |bucket: &RateBucket, samples| {
            // The samples are stored already, so the bucket may go into debt.
            let _ = bucket.at(rate).take(begun, cost_ns(samples, rate), u64::MAX);
            bucket.at(rate).deficit_ns(now)
        };
        let live = traffic.charged.saturating_sub(traffic.bulk);
        response.deficit_ns = charge(&self.bucket, traffic.charged);
        response.live_deficit_ns = Some(charge(&self.live_bucket, live));
    }

    /// Removes the series of one part that are no longer active.
    pub(super) fn expire(&mut self, part: usize, now: Monotonic) {
        let series = &mut self.parts[part];
        let before = series.len();
        series.retain(|_, series| series.active_until_s >= seconds(now));
        self.count -= (before - series.len()) as u64;
        if series.len() < before {
            self.largest.clear();
        }
        series.shrink_to(2 * series.len());

        if part == PARTS - 1 {
            self.metrics.retain(|_, metric| metric.series() > 0);
        }
    }

    fn largest_metrics(&mut self, count: usize) -> Vec<(String, u64)> {
        let count = count.min(self.metrics.len());
        if self.largest.len() < count {
            let metrics = self.metrics.iter().map(|(name, of)| (Reverse(of.series()), name));
            let mut metrics = Vec::from_iter(metrics);
            metrics.select_nth_unstable(count - 1);
            metrics.truncate(count);
            metrics.sort_unstable();
            self.largest = metrics.into_iter().map(|(of, name)| (name.clone(), of.0)).collect();
        }
        self.largest[..count].to_vec()
    }

    /// The samples of a report count as evenly spread over its time.
    fn samples_per_second(&self, now: Monotonic) -> f64 {
        let within_window = |(time, samples): &(Range<Monotonic>, u64)| {
            let outside = now.since(time.start).saturating_sub(RATE_WINDOW);
            let length = time.end.since(time.start).max(Duration::from_nanos(1));
            *samples as f64 * length.saturating_sub(outside).div_duration_f64(length)
        };
        let samples = self.traffic.iter().map(within_window).fold(0.0, |sum, more| sum + more);
        samples / RATE_WINDOW.as_secs_f64()
    }

    pub(super) fn usage(&mut self, metrics_max: usize, now: Monotonic) -> TenantUsage {
        TenantUsage {
            idle_for: now.since(self.reported),
            active_series: self.count,
            largest_metrics: self.largest_metrics(metrics_max),
            samples_per_second: self.samples_per_second(now),
            exceeded: self.exceeded.iter().map(|(of, count)| (of.key().into(), *count)).collect(),
            is_counting: self.is_counting,
            is_suspended: self.is_suspended(now),
        }
    }
}
