//! What is stored for one series: the outcome of all rules.
//!
//! For each window, an [`Output`] takes the series' own value ([`Source::Value`]) and applies its
//! transformations. The result is stored, or goes into a [`Rollup`] together with the values of
//! other series for the same window. The rollup computes one value for each of its aggregations and
//! applies its own transformations to each. These values are stored, or go into the next rollup.
//! All values have the window's end as their timestamp.

use crate::kinds::Aggregation;
use crate::summary::Summary;
use crate::transform::Transform;
use m3_metric::labels::{DELTA_STATISTIC, TEMPORALITY, is_delta};
use m3_metric::time::NS_PER_S;
use m3_metric::{Labels, Span, StoragePolicy};

/// The label that names the aggregation, if a rule stores several aggregations of one series.
pub const AGGREGATION_LABEL: &str = "agg";
/// The label that every rolled up series has, with the value `true`.
pub const ROLLUP_LABEL: &str = "__rollup__";
/// The label of the hidden series that stores a running sum, if that sum is not the last step of
/// its rule.
pub const SUM_LABEL: &str = "__m3_sum__";

/// What is stored and computed for one series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Whether the samples themselves are stored in the unaggregated namespace.
    pub keep_raw: bool,
    pub outputs: Vec<Output>,
}

impl Plan {
    /// Whether no downsampling rule affects the series: its raw samples are stored, and nothing is
    /// computed from them.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.keep_raw && self.outputs.is_empty()
    }
}

/// One value per window that is computed from a series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Output {
    /// The aggregated namespace; its resolution is the windows' length.
    pub policy: StoragePolicy,
    pub source: Source,
    /// Transformations of the series' own values. These never include a running sum, which only a
    /// rollup can have.
    pub transforms: Vec<Transform>,
    pub target: Target,
}

impl Output {
    /// The labels of the series that this output finally stores, after all its rollups.
    #[must_use]
    pub fn stored(&self) -> Vec<Labels> {
        match &self.target {
            Target::Series(labels) => vec![labels.clone()],
            Target::Rollup(rollup) => {
                rollup.last().series().into_iter().map(|(_, labels)| labels).collect()
            }
        }
    }
}

/// Which windows are affected by the samples of one window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Only that window.
    #[default]
    Window,
    /// That window, and the next one with a value, whose rate or increase is computed from it.
    Next,
    /// That window and all later ones, since they continue a running sum.
    Later,
}

impl Reach {
    pub(crate) fn of<'a>(transforms: impl IntoIterator<Item = &'a Transform>) -> Self {
        let of_one = |transform: &Transform| match transform {
            Transform::Absolute | Transform::Reset => Self::Window,
            Transform::PerSecond | Transform::Increase => Self::Next,
            Transform::Add => Self::Later,
        };
        transforms.into_iter().map(of_one).max().unwrap_or_default()
    }
}

impl Output {
    /// How many later windows of this output a sample can affect: none, the next one as for a rate,
    /// or all as for a running sum.
    #[must_use]
    pub fn reach(&self) -> Reach {
        let own = Reach::of(&self.transforms);
        match &self.target {
            Target::Series(_) => own,
            Target::Rollup(rollup) => rollup.reach().max(own),
        }
    }
}

/// The input that an output takes from the series' window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// All samples: merge the window's [`crate::Summary`] into that of the rollup.
    Samples,
    /// One aggregate of the window, which counts as one sample at the window's end.
    Value(Aggregation),
    /// The sum of the window's deltas divided by its length in seconds, which counts as one sample
    /// at the window's end.
    SumPerSecond,
}

impl Source {
    /// The value that this source takes from the summary of a downsampling window of this `length`.
    /// `None` if the window has no such value, and for [`Self::Samples`].
    #[must_use]
    #[inline]
    pub fn value(self, window: &Summary, length: Span) -> Option<f64> {
        match self {
            Self::Samples => None,
            Self::Value(aggregation) => window.value(aggregation),
            Self::SumPerSecond => {
                Some(window.value(Aggregation::Sum)? * NS_PER_S as f64 / length.0 as f64)
            }
        }
    }
}

/// Where an output goes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// Stored under these labels. Labels that a rule adds can exceed the limits of storage, which
    /// validates them like those of any new series.
    Series(Labels),
    /// Aggregated with the outputs of other series.
    Rollup(Rollup),
}

/// An aggregation across series. Series with an equal `Rollup` feed the same one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rollup {
    /// The result's labels, without [`AGGREGATION_LABEL`].
    pub labels: Labels,
    /// Never empty.
    pub aggregations: Vec<Aggregation>,
    /// Transformations of each result, with a state for each aggregation.
    pub transforms: Vec<Transform>,
    /// The rollup that gets all results of this one. If there is none, the results are stored.
    pub next: Option<Box<Self>>,
}

impl Rollup {
    /// The labels under which each aggregation is stored, if this is the last rollup.
    #[must_use]
    pub fn series(&self) -> Vec<(Aggregation, Labels)> {
        let is_one = self.aggregations.len() == 1;
        let labels = |aggregation| match aggregation {
            _ if is_one => self.labels.clone(),
            other if other != Aggregation::Sum && is_delta(self.labels.as_bytes()) => {
                with_temporality(&with_aggregation(&self.labels, other), DELTA_STATISTIC)
            }
            _ => with_aggregation(&self.labels, aggregation),
        };
        self.aggregations.iter().map(|aggregation| (*aggregation, labels(*aggregation))).collect()
    }

    /// How many later windows an input value can affect, in this rollup or in those that it feeds:
    /// none, the next one as for a rate, or all as for a running sum.
    #[must_use]
    pub fn reach(&self) -> Reach {
        let own = Reach::of(&self.transforms);
        self.next.as_ref().map_or(own, |next| next.reach().max(own))
    }

    /// Whether this rollup, or one that it feeds, takes rates or increases of its results.
    #[must_use]
    pub fn has_rates(&self) -> bool {
        let is_rate = |transform| matches!(transform, &Transform::PerSecond | &Transform::Increase);
        self.transforms.iter().any(is_rate) || self.next.as_ref().is_some_and(|n| n.has_rates())
    }

    /// The last rollup of the chain that begins with this one. Only its results are stored.
    #[must_use]
    pub fn last(&self) -> &Self {
        let mut last = self;
        while let Some(next) = &last.next {
            last = next;
        }
        last
    }
}

/// `labels` with the label that names the aggregation.
pub(crate) fn with_aggregation(labels: &Labels, aggregation: Aggregation) -> Labels {
    let mut builder = labels.to_builder();
    builder.set(AGGREGATION_LABEL, &aggregation.name().to_ascii_lowercase());
    builder.finish()
}

pub(crate) fn with_temporality(labels: &Labels, value: &str) -> Labels {
    let mut builder = labels.to_builder();
    builder.set(TEMPORALITY, value);
    builder.finish()
}
