//! Finds the samples of an import that are accepted, and that its user will nevertheless miss.

use super::Writer;
use m3_dbnode::request::{Destination, Origin};
use m3_dbnode::retention::Cutoffs;
use m3_metric::{Labels, WriteBatch};
use std::time::Duration;

/// An aggregator accepts late samples for at least so many of its longest windows.
const WINDOWS_ACCEPTED_MIN: i64 = 3;

/// Counts of accepted samples. Each is in at most one of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// A downsampling rule drops their series, and none aggregates it.
    pub discarded: u64,
    /// They are past the retention of their rule or tenant.
    pub hidden: u64,
    /// They are stored, but too old for the aggregator tier.
    pub unaggregated: u64,
}

/// What the rules do with one series.
#[derive(Clone, Copy, Default)]
struct SeriesRules {
    is_dropped: bool,
    is_aggregated: bool,
    /// Raw samples before this are hidden.
    cutoff_ns: i64,
}

impl Writer {
    /// See [`super::Ingest::examine_import`].
    pub(super) fn examine_import(
        &self,
        to: Destination,
        batch: &WriteBatch,
        tier_accepts: Duration,
    ) -> Imported {
        let mut imported = Imported::default();
        let catalog = self.node.catalog();
        let Some(validator) = self.validator(to, self.node.now_ns()) else { return imported };
        let now_ns = validator.now_ns;

        // Retention counts back from the newest block until live samples arrive, and then from the
        // clock.
        let cutoffs = catalog.cutoffs(to.namespace, i64::MIN, || now_ns);
        let cutoffs = cutoffs.map(|of| Cutoffs::new(of.retentions, now_ns).without_windows());
        let config = &catalog.downsampling;
        let downsamples = to.origin == Origin::Client && config.is_used();
        if cutoffs.is_none() && !downsamples {
            return imported;
        }

        let longest_ns = config.resolutions().last().map_or(0, |resolution| resolution.0);
        let tier_accepts_ns = i64::try_from(tier_accepts.as_nanos()).unwrap_or(i64::MAX);
        let tier_accepts_ns = tier_accepts_ns.max(longest_ns.saturating_mul(WINDOWS_ACCEPTED_MIN));
        let aggregated_from_ns =
            if catalog.tier.is_some() { now_ns.saturating_sub(tier_accepts_ns) } else { i64::MIN };

        let rules_of = |bytes: &[u8]| {
            let Ok(labels) = Labels::parse(bytes) else {
                return SeriesRules { cutoff_ns: i64::MIN, ..SeriesRules::default() };
            };
            let plan = downsamples.then(|| config.plan(&labels));
            SeriesRules {
                is_dropped: plan.as_ref().is_some_and(|plan| !plan.keep_raw),
                is_aggregated: plan.is_some_and(|plan| !plan.outputs.is_empty()),
                cutoff_ns: cutoffs.as_ref().map_or(i64::MIN, |all| all.of(labels.as_bytes())),
            }
        };

        let accepted = validator.options.accepted(now_ns);
        let mut last = None;
        for (sample, extra) in batch.samples.iter() {
            if !accepted.contains(&sample.timestamp) {
                continue;
            }
            let labels = batch.labels_of(&sample);
            last.take_if(|(known, _): &mut (&[u8], SeriesRules)| *known != labels);
            let (_, rules) = *last.get_or_insert_with(|| (labels, rules_of(labels)));

            // Downsampling rules ignore native histograms.
            let is_float = extra.is_none_or(|extra| extra.histogram.is_none());
            let is_aggregated = is_float && rules.is_aggregated;
            let is_too_late = sample.timestamp.0 < aggregated_from_ns;
            if is_float && rules.is_dropped {
                imported.discarded += u64::from(!is_aggregated);
            } else if sample.timestamp.0 < rules.cutoff_ns {
                imported.hidden += 1;
            } else {
                imported.unaggregated += u64::from(is_aggregated && is_too_late);
            }
        }
        imported
    }
}
