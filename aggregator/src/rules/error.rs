//! Validation errors of rules.

use super::{NAME_TEMPLATE, RULES_MAX, STEPS_MAX};
use crate::filter::BadFilter;
use crate::kinds::{Aggregation, MetricKind, UnknownAggregation, names};
use crate::transform::UnknownTransform;
use m3_metric::StoragePolicy;
use m3_metric::go_duration::BadDuration;
use std::fmt;

/// Which list of rules a rule is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// `mappingRules`.
    Mapping,
    /// `rollupRules`.
    Rollup,
}

impl fmt::Display for RuleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mapping => "mapping rule",
            Self::Rollup => "rollup rule",
        })
    }
}

/// An invalid rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {name:?}: {problem}")]
pub struct RuleError {
    pub kind: RuleKind,
    pub name: String,
    pub problem: Problem,
    /// Index of the offending entry in the list that [`Problem::keys`] leads to.
    pub entry: usize,
}

/// Why a rule is invalid. The texts name the key and say what would be valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("filter: {0}")]
    Filter(BadFilter),
    #[error("aggregations: {0}")]
    Aggregation(UnknownAggregation),
    #[error(
        "invalid aggregation types {0} for gauge; a gauge has: {valid}",
        valid = names(Aggregation::all().filter(|a| MetricKind::Gauge.allows(*a)))
    )]
    NotOfGauges(Aggregation),
    #[error("transform: {0}")]
    Transform(UnknownTransform),
    #[error("storagePolicies: {0}: {1}")]
    Duration(&'static str, BadDuration),
    #[error("storagePolicies: {0} has to be positive")]
    NotPositive(&'static str),
    #[error("storagePolicies is empty: name resolution and retention of an aggregated namespace")]
    NoPolicy,
    #[error("storagePolicies: no aggregated namespace has {policy}; {}", list_policies(.known))]
    UnknownPolicy { policy: StoragePolicy, known: Vec<StoragePolicy> },
    #[error("transforms: every entry has exactly one of transform, aggregate and rollup")]
    StepKind,
    #[error("transforms: aggregate has to come first; a rollup has aggregations of its own")]
    LateAggregate,
    #[error(
        "transforms: there is no rollup; a series is stored under its own labels by a mapping rule"
    )]
    NoRollup,
    #[error("transforms: {0} entries, at most {STEPS_MAX} are allowed")]
    TooManySteps(usize),
    #[error("the {0}th of its kind, at most {RULES_MAX} are allowed")]
    TooManyRules(usize),
    #[error("rollup: groupBy and excludeBy exclude each other")]
    BothGroupings,
    #[error("rollup: metricName is missing")]
    NoMetricName,
    #[error(
        "rollup: metricName {0:?}: the only template is {NAME_TEMPLATE}, and it may appear once"
    )]
    Template(String),
}

fn list_policies(policies: &[StoragePolicy]) -> String {
    if policies.is_empty() {
        return "there is none at all: create one first".to_owned();
    }
    let policies: Vec<_> = policies.iter().map(ToString::to_string).collect();
    format!("there are: {}", policies.join(" "))
}

impl Problem {
    /// The problem of the `entry`th entry of a list.
    pub(super) const fn at(self, entry: usize) -> EntryProblem {
        EntryProblem { problem: self, entry }
    }

    /// The path of keys below a rule of `downsample.rules` that leads to the problem. Callers skip
    /// keys that the rule does not have.
    #[must_use]
    pub fn keys(&self) -> Vec<&'static str> {
        match self {
            Self::Filter(_) => vec!["filter"],
            Self::Aggregation(_) | Self::NotOfGauges(_) => {
                vec!["transforms", "aggregate", "type", "rollup", "aggregations"]
            }
            Self::Transform(_) => vec!["transforms", "transform", "type"],
            Self::Duration(key, _) | Self::NotPositive(key) => vec!["storagePolicies", key],
            Self::NoPolicy | Self::UnknownPolicy { .. } => vec!["storagePolicies"],
            Self::StepKind | Self::NoRollup | Self::TooManySteps(_) => {
                vec!["transforms"]
            }
            Self::LateAggregate => vec!["transforms", "aggregate"],
            Self::TooManyRules(_) => vec![],
            Self::BothGroupings => vec!["transforms", "rollup", "excludeBy"],
            Self::NoMetricName | Self::Template(_) => vec!["transforms", "rollup", "metricName"],
        }
    }
}

/// A problem and the index of the list entry that has it.
#[derive(Debug)]
pub(super) struct EntryProblem {
    problem: Problem,
    entry: usize,
}

impl EntryProblem {
    pub(super) fn of(self, kind: RuleKind, name: &str) -> RuleError {
        RuleError { kind, name: name.to_owned(), problem: self.problem, entry: self.entry }
    }
}

impl From<Problem> for EntryProblem {
    fn from(problem: Problem) -> Self {
        problem.at(0)
    }
}
