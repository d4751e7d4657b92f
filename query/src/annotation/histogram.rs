//! Annotations about native histograms.
//!
//! A function may raise the same annotation in every window of every series. So it only sets a bit
//! in [`Notes`], and the texts are built once.

use super::{Annotations, Kind, of_metric};
use crate::annotation::Pos;
use m3_metric::quote::quote;
use m3_metric::wire::{Reader, Wire, WireError};

/// One kind of annotation. Its subject is a metric, or for some kinds an operator. Sets of them are
/// sent between nodes, so the numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Note {
    /// A window has floats and histograms.
    MixedWindow = 0,
    /// A group has floats and histograms.
    MixedGroup = 1,
    /// Some histograms have exponential buckets, others custom buckets.
    MixedSchemas = 2,
    /// Classic and native histograms have the same labels.
    MixedKinds = 3,
    /// A function for counters got a gauge.
    NotCounter = 4,
    /// A function for gauges got a counter.
    NotGauge = 5,
    /// A function for floats ignored the histograms of a window.
    IgnoredInWindow = 6,
    /// An aggregation of floats ignored histograms.
    IgnoredInGroup = 7,
    /// Histograms with conflicting counter reset hints were added.
    CollidedInSum = 8,
    /// Histograms with conflicting counter reset hints were subtracted.
    CollidedInDifference = 9,
    /// Histograms with conflicting counter reset hints were aggregated.
    CollidedInGroup = 10,
    /// Histograms with different custom bounds were added.
    ReconciledInSum = 11,
    /// Histograms with different custom bounds were subtracted.
    ReconciledInDifference = 12,
    /// Histograms with different custom bounds were aggregated.
    ReconciledInGroup = 13,
    /// A quantile lies among observations of NaN.
    QuantileIsNan = 14,
    /// A quantile is higher because of observations of NaN.
    QuantileIsSkewed = 15,
    /// A fraction excludes observations of NaN.
    FractionWithoutNan = 16,
    /// An operator has no meaning between two floats.
    FloatAndFloat = 17,
    /// An operator has no meaning between a float and a histogram.
    FloatAndHistogram = 18,
    /// An operator has no meaning between a histogram and a float.
    HistogramAndFloat = 19,
    /// An operator has no meaning between two histograms.
    HistogramAndHistogram = 20,
    /// An operator cannot combine exponential and custom buckets.
    Incompatible = 21,
}

impl Note {
    const ALL: [Self; 22] = [
        Self::MixedWindow,
        Self::MixedGroup,
        Self::MixedSchemas,
        Self::MixedKinds,
        Self::NotCounter,
        Self::NotGauge,
        Self::IgnoredInWindow,
        Self::IgnoredInGroup,
        Self::CollidedInSum,
        Self::CollidedInDifference,
        Self::CollidedInGroup,
        Self::ReconciledInSum,
        Self::ReconciledInDifference,
        Self::ReconciledInGroup,
        Self::QuantileIsNan,
        Self::QuantileIsSkewed,
        Self::FractionWithoutNan,
        Self::FloatAndFloat,
        Self::FloatAndHistogram,
        Self::HistogramAndFloat,
        Self::HistogramAndHistogram,
        Self::Incompatible,
    ];

    const fn kind(self) -> Kind {
        match self {
            Self::IgnoredInWindow
            | Self::IgnoredInGroup
            | Self::ReconciledInSum
            | Self::ReconciledInDifference
            | Self::ReconciledInGroup
            | Self::QuantileIsNan
            | Self::QuantileIsSkewed
            | Self::FractionWithoutNan
            | Self::FloatAndFloat
            | Self::FloatAndHistogram
            | Self::HistogramAndFloat
            | Self::HistogramAndHistogram => Kind::Info,
            _ => Kind::Warning,
        }
    }

    fn text(self, subject: &str) -> String {
        let named = || quote(subject);
        let collided = |what| format!("conflicting counter resets during histogram {what}");
        let reconciled = |what| format!("mismatched custom buckets were reconciled during {what}");
        let types = |left, right| {
            format!(
                "incompatible sample types encountered for binary operator {}: {left} {subject} \
                 {right}",
                named()
            )
        };

        match self {
            Self::MixedWindow => {
                format!("encountered a mix of histograms and floats for metric name {}", named())
            }
            Self::MixedGroup => {
                "encountered a mix of histograms and floats for aggregation".to_owned()
            }
            Self::MixedSchemas => format!(
                "vector contains a mix of histograms with exponential and custom buckets schemas \
                 for metric name {}",
                named()
            ),
            Self::MixedKinds => {
                format!(
                    "vector contains a mix of classic and native histograms{}",
                    of_metric(subject)
                )
            }
            Self::NotCounter => {
                format!("this native histogram metric is not a counter: {}", named())
            }
            Self::NotGauge => format!("this native histogram metric is not a gauge: {}", named()),
            Self::IgnoredInWindow => format!(
                "ignored histograms in a range containing both floats and histograms for metric \
                 name {}",
                named()
            ),
            Self::IgnoredInGroup => format!("ignored histogram in {subject} aggregation"),
            Self::CollidedInSum => collided("addition"),
            Self::CollidedInDifference => collided("subtraction"),
            Self::CollidedInGroup => collided("aggregation"),
            Self::ReconciledInSum => reconciled("addition"),
            Self::ReconciledInDifference => reconciled("subtraction"),
            Self::ReconciledInGroup => reconciled("aggregation"),
            Self::QuantileIsNan => format!(
                "input to histogram_quantile has NaN observations, result is NaN{}",
                of_metric(subject)
            ),
            Self::QuantileIsSkewed => format!(
                "input to histogram_quantile has NaN observations, result is skewed higher{}",
                of_metric(subject)
            ),
            Self::FractionWithoutNan => format!(
                "input to histogram_fraction has NaN observations, which are excluded from all \
                 fractions{}",
                of_metric(subject)
            ),
            Self::FloatAndFloat => types("float", "float"),
            Self::FloatAndHistogram => types("float", "histogram"),
            Self::HistogramAndFloat => types("histogram", "float"),
            Self::HistogramAndHistogram => types("histogram", "histogram"),
            Self::Incompatible => {
                format!("incompatible bucket layout encountered for binary operator {subject}")
            }
        }
    }
}

/// A set of [`Note`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notes(u32);

impl Wire for Notes {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Wire::read(from).map(Self)
    }
}

impl Notes {
    pub(crate) const fn add(&mut self, note: Note) {
        self.0 |= 1 << note as u8;
    }

    pub(crate) const fn add_if(&mut self, holds: bool, note: Note) {
        if holds {
            self.add(note);
        }
    }

    pub(crate) const fn merge(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl Annotations {
    /// Adds the annotations in `notes`, about `subject`.
    pub(crate) fn note(&mut self, notes: Notes, subject: &str, pos: Pos) {
        if notes == Notes::default() {
            return;
        }
        for note in Note::ALL.into_iter().filter(|note| notes.0 & 1 << *note as u8 != 0) {
            self.add(note.kind(), &note.text(subject), pos);
        }
    }
}
