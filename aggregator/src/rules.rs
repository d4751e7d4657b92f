//! Mapping and rollup rules, as plain values. [`document`] reads them from configuration.
//!
//! A mapping rule says with which aggregations a series is stored in which aggregated namespaces. A
//! rollup rule aggregates many series into one.

pub mod document;
mod error;

use error::EntryProblem;
pub use error::{Problem, RuleError, RuleKind};

use crate::filter::Filter;
use crate::kinds::{Aggregation, MetricKind};
use crate::transform::Transform;
use m3_metric::StoragePolicy;

/// Rules of one kind.
pub const RULES_MAX: usize = 10_000;
/// Steps of a rollup rule.
pub const STEPS_MAX: usize = 32;
/// The template that stands for the name of the metric in the name of a rollup.
pub const NAME_TEMPLATE: &str = "{{ .MetricName }}";

/// Whether a series that matches is kept out of storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Drop {
    /// The series is stored.
    #[default]
    No,
    /// Drops the raw samples and the outputs of `downsample.all`. Other matching mapping rules and
    /// all matching rollup rules still apply. This is `drop: true`.
    Default,
    /// Also disables all mapping rules. Rollup rules still apply.
    Always,
}

/// With which aggregations series are stored, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappingRule {
    pub name: String,
    pub filter: Filter,
    /// If empty, the default of the metric's kind.
    pub aggregations: Vec<Aggregation>,
    /// The aggregated namespaces.
    pub policies: Vec<StoragePolicy>,
    pub drop: Drop,
    /// Labels added to the stored series.
    pub labels: Vec<(String, String)>,
}

/// Aggregates many series into one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupRule {
    pub name: String,
    pub filter: Filter,
    /// The pipeline. [`Step::Aggregate`] can only be the first step; at least one is a
    /// [`Step::Rollup`].
    pub steps: Vec<Step>,
    /// The aggregated namespaces.
    pub policies: Vec<StoragePolicy>,
    /// Whether the input samples are stored too.
    pub keep_original: bool,
    /// Labels added to the resulting series.
    pub labels: Vec<(String, String)>,
}

/// A step of a rollup rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Which value of each series' window is taken.
    Aggregate(Aggregation),
    /// Transforms the values so far.
    Transform(Transform),
    /// Aggregates across series.
    Rollup(RollupStep),
}

/// Which series become one, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupStep {
    /// The name of the resulting metric; may have [`NAME_TEMPLATE`] in it once.
    pub metric_name: String,
    /// Which labels the result keeps. Labels that a series lacks are omitted.
    pub labels: Grouping,
    /// If empty, `Last`.
    pub aggregations: Vec<Aggregation>,
}

/// Which labels remain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// Only these labels.
    By(Vec<String>),
    /// All labels but these.
    Without(Vec<String>),
}

impl MappingRule {
    /// Validates what the types do not enforce.
    pub fn check(&self) -> Result<(), RuleError> {
        let check = || {
            check_aggregations(&self.aggregations)?;
            if self.policies.is_empty() && self.drop == Drop::No {
                return Err(Problem::NoPolicy.into());
            }
            Ok(())
        };
        check().map_err(|fault: EntryProblem| fault.of(RuleKind::Mapping, &self.name))
    }
}

impl RollupRule {
    /// Validates what the types do not enforce.
    pub fn check(&self) -> Result<(), RuleError> {
        self.check_all().map_err(|fault| fault.of(RuleKind::Rollup, &self.name))
    }

    fn check_all(&self) -> Result<(), EntryProblem> {
        if self.steps.len() > STEPS_MAX {
            return Err(Problem::TooManySteps(self.steps.len()).at(STEPS_MAX));
        }

        for (index, step) in self.steps.iter().enumerate() {
            let checked = match step {
                Step::Aggregate(_) if index > 0 => Err(Problem::LateAggregate),
                Step::Aggregate(aggregation) => check_aggregations(&[*aggregation]),
                Step::Transform(_) => Ok(()),
                Step::Rollup(rollup) => check_aggregations(&rollup.aggregations)
                    .and_then(|()| check_name(&rollup.metric_name)),
            };
            checked.map_err(|problem| problem.at(index))?;
        }

        if !self.steps.iter().any(|step| matches!(step, Step::Rollup(_))) {
            return Err(Problem::NoRollup.into());
        }
        if self.policies.is_empty() { Err(Problem::NoPolicy.into()) } else { Ok(()) }
    }
}

/// Rules apply to gauges. A quantile needs all values, which only timers keep.
fn check_aggregations(aggregations: &[Aggregation]) -> Result<(), Problem> {
    let wrong = aggregations.iter().find(|aggregation| !MetricKind::Gauge.allows(**aggregation));
    wrong.map_or(Ok(()), |aggregation| Err(Problem::NotOfGauges(*aggregation)))
}

fn check_name(name: &str) -> Result<(), Problem> {
    if name.is_empty() {
        return Err(Problem::NoMetricName);
    }
    let rest = name.replacen(NAME_TEMPLATE, "", 1);
    if rest.contains("{{") || rest.contains("}}") {
        return Err(Problem::Template(name.to_owned()));
    }
    Ok(())
}
