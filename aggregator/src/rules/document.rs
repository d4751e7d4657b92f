//! The rules as M3's configuration writes them: the keys `mappingRules` and `rollupRules` below
//! `downsample.rules`.

use super::{
    Drop, EntryProblem, Grouping, MappingRule, Problem, RollupRule, RollupStep, RuleError,
    RuleKind, Step,
};
use crate::filter::Filter;
use crate::kinds::Aggregation;
use m3_metric::{StoragePolicy, go_duration};
use serde::{Deserialize, Serialize};

/// `downsample.rules`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RulesDocument {
    pub mapping_rules: Vec<MappingDocument>,
    pub rollup_rules: Vec<RollupDocument>,
}

/// An entry of `mappingRules`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct MappingDocument {
    /// Any text; by default the rule's number.
    pub name: String,
    /// As in [`Filter`].
    pub filter: String,
    /// Names of aggregations.
    pub aggregations: Vec<String>,
    /// Where the series are stored.
    pub storage_policies: Vec<PolicyDocument>,
    /// Whether matching series are dropped.
    pub drop: bool,
    /// Additional labels.
    pub tags: Vec<TagDocument>,
}

/// An entry of `rollupRules`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RollupDocument {
    /// Any text; by default the rule's number.
    pub name: String,
    /// As in [`Filter`].
    pub filter: String,
    pub transforms: Vec<StepDocument>,
    /// Where the result is stored.
    pub storage_policies: Vec<PolicyDocument>,
    /// Additional labels.
    pub tags: Vec<TagDocument>,
}

/// A resolution and a retention, as durations of Go or Prometheus.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyDocument {
    /// The length of a window.
    pub resolution: String,
    /// How long samples are kept.
    pub retention: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TagDocument {
    pub name: String,
    #[serde(default)]
    pub value: String,
}

/// A step; exactly one of the fields is set.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct StepDocument {
    pub transform: Option<TypeDocument>,
    /// An aggregation of each series.
    pub aggregate: Option<TypeDocument>,
    pub rollup: Option<RollupStepDocument>,
}

/// The name of a transformation or an aggregation.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TypeDocument {
    #[serde(rename = "type")]
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RollupStepDocument {
    pub metric_name: String,
    /// Labels that remain.
    pub group_by: Vec<String>,
    /// Labels that are taken out.
    pub exclude_by: Vec<String>,
    /// Names of aggregations.
    pub aggregations: Vec<String>,
}

/// Validated rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Mapping rules, in the document's order.
    pub mapping: Vec<MappingRule>,
    /// Rollup rules, in the document's order.
    pub rollup: Vec<RollupRule>,
}

impl RulesDocument {
    /// Parses and validates every rule.
    pub fn read(&self) -> Result<Rules, RuleError> {
        let mapping = self.mapping_rules.iter().enumerate();
        let rollup = self.rollup_rules.iter().enumerate();
        Ok(Rules {
            mapping: mapping.map(|(index, rule)| rule.read(index)).collect::<Result<_, _>>()?,
            rollup: rollup.map(|(index, rule)| rule.read(index)).collect::<Result<_, _>>()?,
        })
    }
}

/// The name of the rule at `index` of its list, or a default if it has none.
#[must_use]
pub fn name_of(name: &str, index: usize) -> String {
    if name.is_empty() { format!("#{}", index + 1) } else { name.to_owned() }
}

impl MappingDocument {
    /// Parses and validates the mapping rule at `index` of its list.
    pub fn read(&self, index: usize) -> Result<MappingRule, RuleError> {
        let name = name_of(&self.name, index);
        let read = || {
            Ok(MappingRule {
                name: name.clone(),
                filter: filter(&self.filter)?,
                aggregations: aggregations(&self.aggregations)?,
                policies: policies(&self.storage_policies)?,
                drop: if self.drop { Drop::Default } else { Drop::No },
                labels: labels(&self.tags),
            })
        };
        let rule = read().map_err(|fault: EntryProblem| fault.of(RuleKind::Mapping, &name))?;
        rule.check().map(|()| rule)
    }
}

impl RollupDocument {
    /// Parses and validates the rollup rule at `index` of its list.
    pub fn read(&self, index: usize) -> Result<RollupRule, RuleError> {
        let name = name_of(&self.name, index);
        let steps = self.transforms.iter().enumerate();
        let steps = steps.map(|(at, step)| step.read().map_err(|problem| problem.at(at)));

        let read = || {
            Ok(RollupRule {
                name: name.clone(),
                filter: filter(&self.filter)?,
                steps: steps.collect::<Result<_, _>>()?,
                policies: policies(&self.storage_policies)?,
                keep_original: true,
                labels: labels(&self.tags),
            })
        };
        let rule = read().map_err(|fault: EntryProblem| fault.of(RuleKind::Rollup, &name))?;
        rule.check().map(|()| rule)
    }
}

impl StepDocument {
    fn read(&self) -> Result<Step, Problem> {
        match (&self.transform, &self.aggregate, &self.rollup) {
            (Some(transform), None, None) => {
                transform.name.parse().map(Step::Transform).map_err(Problem::Transform)
            }
            (None, Some(aggregate), None) => {
                aggregate.name.parse().map(Step::Aggregate).map_err(Problem::Aggregation)
            }
            (None, None, Some(rollup)) => rollup.read().map(Step::Rollup),
            _ => Err(Problem::StepKind),
        }
    }
}

impl RollupStepDocument {
    fn read(&self) -> Result<RollupStep, Problem> {
        let labels = match (self.group_by.is_empty(), self.exclude_by.is_empty()) {
            (false, false) => return Err(Problem::BothGroupings),
            (_, true) => Grouping::By(self.group_by.clone()),
            (true, false) => Grouping::Without(self.exclude_by.clone()),
        };
        let aggregations = aggregations(&self.aggregations)?;
        Ok(RollupStep { metric_name: self.metric_name.clone(), labels, aggregations })
    }
}

fn filter(text: &str) -> Result<Filter, Problem> {
    text.parse().map_err(Problem::Filter)
}

fn aggregations(names: &[String]) -> Result<Vec<Aggregation>, Problem> {
    let read = |name: &String| name.parse().map_err(Problem::Aggregation);
    names.iter().map(read).collect()
}

fn labels(tags: &[TagDocument]) -> Vec<(String, String)> {
    tags.iter().map(|tag| (tag.name.clone(), tag.value.clone())).collect()
}

fn policies(documents: &[PolicyDocument]) -> Result<Vec<StoragePolicy>, EntryProblem> {
    let length = |key, text: &str| match go_duration::parse(text) {
        Ok(ns) if ns > 0 => Ok(ns),
        Ok(_) => Err(Problem::NotPositive(key)),
        Err(error) => Err(Problem::Duration(key, error)),
    };

    let read = |document: &PolicyDocument| {
        let resolution_ns = length("resolution", &document.resolution)?;
        let retention_ns = length("retention", &document.retention)?;
        Ok(StoragePolicy { resolution_ns, retention_ns })
    };
    let read = |(index, document)| read(document).map_err(|problem: Problem| problem.at(index));
    documents.iter().enumerate().map(read).collect()
}

#[cfg(test)]
mod tests;
