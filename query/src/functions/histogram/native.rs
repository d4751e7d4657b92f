//! Native histograms among the arguments of functions that take classic ones too.

use super::{HistogramFunction, HistogramTask};
use crate::annotation::{Note, Notes};
use crate::histogram::{QuantileNote, fraction, quantile};
use crate::matrix::{Histograms, is_absent};
use m3_metric::{Histogram, Labels};

/// A series of native histograms.
pub(super) struct Native {
    pub(super) labels: Labels,
    pub(super) histograms: Histograms,
    /// The classic histogram with the same labels. Where both have samples, there is no result.
    pub(super) twin: Option<usize>,
}

impl Native {
    pub(super) fn is_at(&self, step: usize) -> bool {
        self.histograms.binary_search_by_key(&step, |(step, _)| *step).is_ok()
    }
}

impl HistogramTask {
    /// Evaluates the call for one series of native histograms; returns the cells it touched.
    pub(super) fn native(&mut self, index: usize) -> usize {
        let Native { labels, histograms, twin } = &self.natives[index];
        let twin = twin.map(|group| self.members[group].as_slice()).unwrap_or_default();
        let has_twin =
            |step: usize| twin.iter().any(|(_, row)| !is_absent(self.rows[*row].at(step)));
        let mut out = self.results(labels);
        let mut notes = Notes::default();

        for (step, histogram) in histograms.iter() {
            if has_twin(*step) {
                notes.add(Note::MixedKinds);
                continue;
            }

            let mut result = |q: f64, histogram: &Histogram| {
                let (value, note) = quantile(q, histogram);
                notes.add_if(note == Some(QuantileNote::IsNan), Note::QuantileIsNan);
                notes.add_if(note == Some(QuantileNote::IsSkewed), Note::QuantileIsSkewed);
                value
            };

            if self.call.function == HistogramFunction::Fraction {
                let lower = self.arg(0, *step);
                let upper = self.arg(1, *step);
                let (value, has_nan) = fraction(lower, upper, histogram);
                notes.add_if(has_nan, Note::FractionWithoutNan);
                out[0].push(*step, value);
                continue;
            }

            for (at, row) in out.iter_mut().enumerate() {
                row.push(*step, result(self.arg(at, *step), histogram));
            }
        }

        let touched = histograms.weight() * out.len();
        let metric = self.subject(labels).to_owned();
        self.notes.entry(metric).or_default().merge(notes);
        self.native_out.extend(out);
        touched
    }
}
