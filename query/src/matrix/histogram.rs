//! The native histograms of a row.

use super::{ABSENT, Row};
use m3_metric::{Histogram, STALE_NAN_BITS};
use std::ops::Deref;
use std::sync::Arc;

/// The value of a cell whose histogram is in [`Row::histograms`].
pub(crate) const HISTOGRAM: f64 = f64::from_bits(STALE_NAN_BITS | 1);

/// Whether a cell stands for a histogram.
#[inline]
pub(crate) const fn is_histogram(value: f64) -> bool {
    value.to_bits() == HISTOGRAM.to_bits()
}

/// A value of either kind.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Sample {
    Float(f64),
    Histogram(Arc<Histogram>),
}

impl From<Histogram> for Sample {
    fn from(histogram: Histogram) -> Self {
        Self::Histogram(Arc::new(histogram))
    }
}

/// A histogram with its step.
type Entry = (usize, Arc<Histogram>);

/// Histograms by ascending step. Nearly every row has none, so it pays one word for them.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(clippy::box_collection, reason = "one word")]
pub(crate) struct Histograms(Option<Box<Vec<Entry>>>);

impl Deref for Histograms {
    type Target = [Entry];

    fn deref(&self) -> &Self::Target {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl Histograms {
    pub(crate) const NONE: Self = Self(None);

    fn push(&mut self, step: usize, histogram: Arc<Histogram>) {
        self.0.get_or_insert_default().push((step, histogram));
    }

    /// How many more samples the histograms count as than their cells do.
    pub(crate) fn weight(&self) -> usize {
        self.iter().map(|(_, histogram)| histogram.weight()).sum()
    }

    /// Repeats the only one over `count` steps.
    pub(super) fn repeat(&mut self, count: usize) {
        if let Some((_, only)) = self.first().cloned() {
            *self = Self(Some(Box::new((0..count).map(|step| (step, only.clone())).collect())));
        }
    }

    /// Adds the histograms of other steps.
    pub(super) fn extend(&mut self, other: &Self) {
        if !other.is_empty() {
            let all = self.0.get_or_insert_default();
            all.extend_from_slice(other);
            all.sort_by_key(|(step, _)| *step);
        }
    }
}

impl Row {
    pub(crate) fn histogram(&self, step: usize) -> Option<&Arc<Histogram>> {
        let at = self.histograms.binary_search_by_key(&step, |(step, _)| *step).ok()?;
        Some(&self.histograms[at].1)
    }

    /// Appends a histogram; steps must ascend.
    pub(crate) fn push_histogram(&mut self, step: usize, histogram: Arc<Histogram>) {
        self.push_cell(step, HISTOGRAM);
        self.histograms.push(step, histogram);
    }

    /// Appends a sample of either kind; steps must ascend.
    pub(crate) fn push_sample(&mut self, step: usize, sample: Sample) {
        match sample {
            Sample::Float(value) => self.push(step, value),
            Sample::Histogram(histogram) => self.push_histogram(step, histogram),
        }
    }

    /// Appends the sample that `from` has at `step`, where `value` is its cell.
    pub(crate) fn push_from(&mut self, from: &Self, step: usize, value: f64) {
        if is_histogram(value) {
            self.push_sample(step, from.sample(step, value));
        } else {
            self.push(step, value);
        }
    }

    /// Removes the samples of all steps but those that `keep` wants.
    pub(crate) fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        for (step, value) in (self.first..).zip(&mut self.values) {
            if !keep(step) {
                *value = ABSENT;
            }
        }
        if let Some(histograms) = &mut self.histograms.0 {
            histograms.retain(|(step, _)| keep(*step));
        }
    }

    /// Removes the histograms and returns them.
    pub(crate) fn take_histograms(&mut self) -> Histograms {
        let histograms = std::mem::take(&mut self.histograms);
        for (step, _) in histograms.iter() {
            self.values[step - self.first] = ABSENT;
        }
        histograms
    }
    #[inline]
    pub(crate) fn keep_floats(&mut self) {
        if !self.histograms.is_empty() {
            self.take_histograms();
        }
    }

    /// Whether any sample is a float.
    pub(crate) fn has_floats(&self) -> bool {
        self.samples().any(|(_, value)| !is_histogram(value))
    }
}

impl Row {
    /// The sample whose cell at `step` holds `value`.
    pub(crate) fn sample(&self, step: usize, value: f64) -> Sample {
        match self.histogram(step) {
            Some(histogram) if is_histogram(value) => Sample::Histogram(histogram.clone()),
            _ => Sample::Float(value),
        }
    }

    /// Maps each sample, of either kind, by `f`; `None` removes it.
    pub(crate) fn map_samples(&mut self, mut f: impl FnMut(usize, Sample) -> Option<Sample>) {
        let before = std::mem::take(self);
        for (step, value) in before.samples() {
            if let Some(sample) = f(step, before.sample(step, value)) {
                self.push_sample(step, sample);
            }
        }
        self.labels = before.labels;
        self.drops_name = before.drops_name;
    }

    /// Replaces the existing sample at `step` with a histogram.
    pub(crate) fn set_histogram(&mut self, step: usize, histogram: Arc<Histogram>) {
        self.values[step - self.first] = HISTOGRAM;
        let all = self.histograms.0.get_or_insert_default();
        let at = all.partition_point(|(other, _)| *other < step);
        all.insert(at, (step, histogram));
    }
}
