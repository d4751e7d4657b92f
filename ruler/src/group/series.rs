//! The series of a rule that have no stale marker yet, and selectors to read them back.
//!
//! Always holds: a series is added before its sample is written and removed after its marker is,
//! so a write that fails or is dropped loses no marker.

use std::collections::{BTreeMap, BTreeSet};

use m3_metric::labels::write_label;
use m3_metric::quote::quote;
use m3_metric::value::Series;
use m3_metric::{Labels, Matcher};

use super::Sample;
use crate::memory::{ENTRY_BYTES, MAP_BYTES};

/// The series of a rule that have no stale marker yet. The keys are the bytes of [`Labels`],
/// because bytes compare much faster.
#[derive(Default)]
pub(super) struct LiveSeries(BTreeMap<Box<[u8]>, Times>);

#[derive(Clone, Copy)]
struct Times {
    /// The time of the series' last sample in a result of the rule.
    seen_ms: i64,
    /// The time of the series' last sample that is known to be stored.
    stored_ms: i64,
}

impl LiveSeries {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the allocation that an emptied map keeps, and returns the estimated memory of the
    /// series.
    pub(super) fn shrink(&mut self) -> usize {
        if self.0.is_empty() {
            self.0.clear();
            return 0;
        }
        MAP_BYTES + self.0.keys().map(|labels| ENTRY_BYTES + labels.len()).sum::<usize>()
    }

    pub(super) fn contains(&self, labels: &Labels) -> bool {
        self.0.contains_key(labels.as_bytes())
    }

    pub(super) fn add(&mut self, labels: &Labels, time_ms: i64) {
        if let Some(times) = self.0.get_mut(labels.as_bytes()) {
            times.seen_ms = times.seen_ms.max(time_ms);
        } else {
            self.0.insert(labels.as_bytes().into(), Times { seen_ms: time_ms, stored_ms: time_ms });
        }
    }

    fn ended(&self, time_ms: i64) -> impl Iterator<Item = (Labels, Times)> {
        let ended = self.0.iter().filter(move |(_, times)| times.seen_ms < time_ms);
        ended.map(|(labels, times)| (Labels::from_canonical(labels), *times))
    }

    /// Stale markers for the series that were in earlier results, but not in the result at
    /// `time_ms`.
    pub(super) fn markers(&self, time_ms: i64) -> impl Iterator<Item = Sample> {
        self.ended(time_ms).map(move |(labels, _)| Sample::stale(labels, time_ms))
    }

    /// For an evaluation at `time_ms` that runs after evaluations with later timestamps: stale
    /// markers for the series that those evaluations had, but that `result` lacks.
    pub(super) fn markers_of_later(&self, time_ms: i64, result: &[Sample]) -> Vec<Sample> {
        let present: BTreeSet<_> = result.iter().map(|sample| &sample.labels).collect();
        self.ended(i64::MAX)
            .filter(|(labels, times)| times.seen_ms > time_ms && !present.contains(labels))
            .map(|(labels, _)| Sample::stale(labels, time_ms))
            .collect()
    }

    /// Stale markers for all series, at `time_ms` or just after the series' last sample if that is
    /// later.
    pub(super) fn final_markers(&self, time_ms: i64) -> impl Iterator<Item = Sample> {
        self.ended(i64::MAX)
            .map(move |(labels, times)| Sample::stale(labels, time_ms.max(times.seen_ms + 1)))
    }

    /// Additional stale markers for ended series whose last stored sample is older than the
    /// lookback.
    ///
    /// Queries do not return stale markers. So a node that restores the group's state infers one if
    /// an instant query finds nothing although a sample is within the lookback. With a lookback of
    /// 5 minutes, that cannot reveal a marker 10 minutes after the last sample, and the node would
    /// restore a resolved alert as active. So another marker is written 1 ms before the lookback
    /// ends.
    pub(super) fn backdated_markers(
        &self,
        time_ms: i64,
        lookback_ms: i64,
    ) -> impl Iterator<Item = Sample> {
        self.ended(time_ms)
            .map(move |(labels, times)| Sample::stale(labels, times.stored_ms + lookback_ms - 1))
            .filter(move |marker| marker.time_ms < time_ms)
    }

    /// Records that the samples and stale markers for `time_ms` are stored, and forgets the series
    /// that have ended.
    pub(super) fn confirm(&mut self, time_ms: i64) {
        self.forget_before(time_ms);
        self.0.values_mut().for_each(|times| times.stored_ms = times.stored_ms.max(time_ms));
    }

    pub(super) fn remove(&mut self, labels: &Labels) {
        self.0.remove(labels.as_bytes());
    }

    pub(super) fn remove_if(&mut self, is_removed: impl Fn(&Labels) -> bool) {
        self.0.retain(|labels, _| !is_removed(&Labels::from_canonical(labels)));
    }

    pub(super) fn forget_before(&mut self, time_ms: i64) {
        self.0.retain(|_, times| times.seen_ms >= time_ms);
    }
}

/// `labels` with `changes` applied in order; an empty value removes a label. This runs for each
/// sample, and unlike `LabelsBuilder` it does not allocate for each label.
pub(super) fn with_labels<'a>(
    labels: &'a Labels,
    changes: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Labels {
    let mut pairs = Vec::with_capacity(16);
    pairs.extend(labels.iter());
    for (name, value) in changes {
        match pairs.binary_search_by_key(&name, |pair| pair.0) {
            Ok(index) => pairs[index].1 = value,
            Err(index) => pairs.insert(index, (name, value)),
        }
    }

    let mut bytes = Vec::with_capacity(labels.as_bytes().len() + 128);
    for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        write_label(&mut bytes, name, value);
    }
    Labels::from_canonical(&bytes)
}

/// PromQL's matchers for these labels, each followed by a comma.
pub(super) fn matchers<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    labels.map(|(name, value)| format!("{}={},", quote(name), quote(value))).collect()
}

/// The times of the series' float samples, followed by the times of its histogram samples.
pub(super) fn times(series: &Series) -> impl Iterator<Item = i64> {
    let histograms = series.histograms.iter().map(|(time_ms, _)| *time_ms);
    series.points.iter().map(|(time_ms, _)| *time_ms).chain(histograms)
}

pub(super) fn selector_text(selector: &[Matcher]) -> String {
    let texts = selector
        .iter()
        .map(|one| format!("{}{}{}", quote(&one.name), one.op.symbol(), quote(&one.value)));
    format!("{{{}}}", Vec::from_iter(texts).join(","))
}
