//! Applies retention rules in a read of several resolutions.
//!
//! Invariant: under a rule that downsamples (a rule with `then`), an expired raw sample is hidden
//! or freed only if the downsampled value of its window is stored. The value is looked up each
//! time, so this also holds after restores, shard moves and unfinished backfills.

use super::{NamespacePart, SeriesReader};
use crate::catalog::Source;
use crate::error::FetchError;
use crate::read_range::ReadRange;
use crate::replica::Period;
use crate::retention::{Class, Cutoffs, Target};
use crate::storage::find::Scanner;
use crate::storage::peer_series::Scope;
use m3_io::time;
use m3_metric::{Span, Timestamp, is_stale};
use std::collections::HashSet;
use std::time::Duration;

/// Timeout for looking up the windows of one rule.
const LOOKUP_WITHIN: Duration = Duration::from_secs(1800);

/// The windows of the current series in one aggregated namespace.
struct Windows<'a> {
    ends_ms: &'a [i64],
    /// A stale marker stands for a value that was removed.
    values: &'a [f64],
    resolution_ms: i64,
    /// The end of the read. Windows that end later may exist, but were not read.
    read_until_ms: i64,
}

impl<'a> Windows<'a> {
    fn of(target: &Target, parts: &'a [NamespacePart<'_>]) -> Self {
        let mut present = parts.iter().filter(|part| part.is_present).map(|part| &part.reader);
        let reader = present.find(|reader| reader.namespace == target.namespace);
        Self {
            ends_ms: reader.map_or(&[], |reader| &reader.buffer.times_ms),
            values: reader.map_or(&[], |reader| &reader.buffer.values),
            resolution_ms: Span(target.policy.resolution_ns).to_ms().max(1),
            read_until_ms: reader.map_or(i64::MAX, |reader| Timestamp(reader.range_ns.1).to_ms()),
        }
    }

    /// Whether a downsampled value is stored for the window that contains the timestamp `ms`. If
    /// that window ends after the read's range, the previous window is checked instead.
    fn cover(&self, ms: i64) -> bool {
        let start_ms = ms - ms.rem_euclid(self.resolution_ms);
        let end_ms = start_ms + self.resolution_ms;
        let wanted_ms = if end_ms > self.read_until_ms { start_ms } else { end_ms };
        self.ends_ms.binary_search(&wanted_ms).is_ok_and(|at| !is_stale(self.values[at]))
    }
}

impl SeriesReader<'_> {
    /// Makes later reads leave out the samples that retention rules hide.
    pub(in crate::storage) fn apply_retention_rules(&mut self) {
        for NamespacePart { reader, .. } in &mut self.parts {
            reader.cutoffs = self.state.cutoffs(reader.namespace, reader.range_ns.0);
            if let Some(cutoffs) = reader.cutoffs.take() {
                reader.cutoffs = Some(cutoffs.clone().without_windows());
                self.cutoffs = cutoffs.retentions.downsamples().then_some(cutoffs);
            }
        }
    }

    /// Removes the expired raw samples of the current series for which the read has a downsampled
    /// value. If the read has no aggregated namespace, removes all expired raw samples. Native
    /// histograms are never downsampled, so they stay.
    pub(super) fn hide_downsampled(&mut self) {
        let Some(cutoffs) = &self.cutoffs else { return };
        let (targets, cutoff_ms) = {
            let store = self.state.store.borrow();
            let Some(labels) = self.labels(&store) else { return };
            let class = cutoffs.retentions.policy.class_of(&labels);
            (cutoffs.retentions.targets_of(class), Timestamp(cutoffs.of_class(class)).to_ms())
        };

        let raw_count = self.parts.partition_point(|part| part.resolution_ms == 0);
        let (raw, aggregated) = self.parts.split_at_mut(raw_count);
        let has_windows = !aggregated.is_empty();
        for windows in targets.iter().map(|target| Windows::of(target, aggregated)) {
            for reader in raw.iter_mut().filter(|part| part.is_present).map(|of| &mut of.reader) {
                let mut times_ms = std::mem::take(&mut reader.buffer.times_ms);
                let mut values = std::mem::take(&mut reader.buffer.values);
                let is_kept = |ms: &i64| {
                    *ms >= cutoff_ms || has_windows && !windows.cover(reader.counted_ms(*ms))
                };

                let mut times = times_ms.iter();
                values.retain(|_| times.next().is_some_and(is_kept));
                times_ms.retain(is_kept);
                reader.buffer.times_ms = times_ms;
                reader.buffer.values = values;
            }
        }
    }

    /// Whether each namespace in `targets` has a downsampled value for every raw sample of the
    /// current series. NaNs need no value, nor do samples that are past the target's retention.
    /// Always false for a series with native histograms, which are not downsampled.
    fn is_downsampled(&self, targets: &[Target], cutoffs: &Cutoffs) -> bool {
        let Some(raw) = self.parts.first().filter(|part| part.is_present) else { return false };
        let buffer = &raw.reader.buffer;

        let has_all = |target: &Target| {
            let windows = Windows::of(target, &self.parts);
            let from_ms = Timestamp(cutoffs.of_span(Span(target.policy.retention_ns))).to_ms();
            let mut samples = buffer.times_ms.iter().zip(&buffer.values);
            samples.all(|(ms, value)| {
                *ms < from_ms || value.is_nan() || windows.cover(raw.reader.counted_ms(*ms))
            })
        };
        buffer.histograms.is_empty() && targets.iter().all(has_all) && !self.has_unsummed_deltas()
    }
}

impl Scanner {
    /// The labels of the series whose expired raw samples in `period` are all downsampled. Only
    /// series under a retention rule that downsamples (a rule with `then`) are considered.
    pub(in crate::storage) async fn downsampled(
        &self,
        cutoffs: &Cutoffs,
        period: Period,
        scope: Scope<'_>,
    ) -> Result<HashSet<Vec<u8>>, FetchError> {
        let retentions = &cutoffs.retentions;
        let source = |namespace, resolution_ns| {
            let resolution_ms = Span(resolution_ns).to_ms();
            Source { namespace, resolution_ms, holds_all: false, from_ms: i64::MIN }
        };
        let mut complete = HashSet::new();

        for (index, rule) in retentions.policy.rules.iter().enumerate() {
            let class = Class::Rule(index);
            let targets = retentions.targets_of(class);
            let last_ns = period.last_ns.min(cutoffs.of_class(class).saturating_sub(1));
            if targets.is_empty() || last_ns < period.first_ns {
                continue;
            }

            let mut sources = vec![source(period.namespace, 0)];
            sources.extend(targets.iter().map(|to| source(to.namespace, to.policy.resolution_ns)));
            let selectors = [rule.matchers.as_slice()];
            let reach = ReadRange { resolutions_after: 1, ..(period.first_ns, last_ns).into() };
            let budget = self.read_budget(time::now().plus(LOOKUP_WITHIN)).await;
            let mut series = self.series(&sources, &selectors, reach, scope, budget).await?;

            // The series with raw samples are numbered first.
            let raw_count = series.len_by_source().next().unwrap_or_default();
            for at in 0..raw_count {
                if series.read(at).await?
                    && series.is_downsampled(targets, cutoffs)
                    && let Some(labels) = series.labels(&self.state.store.borrow())
                    && retentions.policy.class_of(&labels) == class
                {
                    complete.insert(labels.into_owned());
                }
            }
        }
        Ok(complete)
    }
}
