//! Converts the rules that clients write to those that the aggregator executes.

use std::str::FromStr;

use m3_aggregator::rules::{
    Drop, Grouping, MappingRule, Problem, RULES_MAX, RollupRule, RollupStep, RuleError, RuleKind,
    Step,
};
use m3_metric::StoragePolicy;

use super::AdminError;
use super::view::{self, Head, Operation, Rule, RuleSet, Tag};

/// Validates rules. A storage policy need not have a namespace yet, since it may be created later.
pub(crate) fn check(rules: &RuleSet) -> Result<(), AdminError> {
    check_names(&rules.mapping_rules)?;
    check_names(&rules.rollup_rules)?;

    let mut count = rules.mapping_rules.len();
    rules.mapping_rules.iter().try_for_each(|rule| mapping(rule).map(drop))?;
    for rule in &rules.rollup_rules {
        count += rollup(rule)?.len();
    }

    if count > RULES_MAX {
        return Err(AdminError::bad_request(format!(
            "there are {count} rules, and may be {RULES_MAX}"
        )));
    }
    check_results(&rules.rollup_rules)
}

fn check_names<R: Rule>(rules: &[R]) -> Result<(), AdminError> {
    let mut names: Vec<&str> = rules.iter().map(|rule| &*rule.head().name).collect();
    names.sort_unstable();
    match names.array_windows().find(|[a, b]| a == b) {
        Some([name, _]) => {
            Err(AdminError::conflict(format!("{} '{name}' already exists", R::KIND)))
        }
        None => Ok(()),
    }
}

/// Two rollups with the same result would overwrite each other's values.
fn check_results(rules: &[view::RollupRule]) -> Result<(), AdminError> {
    let operations =
        rules.iter().flat_map(|rule| &rule.targets).flat_map(|target| &target.pipeline);
    let mut results: Vec<(&str, Vec<&str>)> = operations
        .filter_map(|operation| match operation {
            Operation::Rollup(rollup) => {
                let mut tags: Vec<&str> = rollup.tags.iter().map(String::as_str).collect();
                tags.sort_unstable();
                Some((rollup.new_name.as_str(), tags))
            }
            _ => None,
        })
        .collect();
    results.sort_unstable();

    match results.array_windows().find(|[a, b]| a == b) {
        Some([(name, tags), _]) => Err(AdminError::conflict(format!(
            "more than one rollup operations with name '{name}' and tags '[{}]' exist",
            tags.join(" ")
        ))),
        None => Ok(()),
    }
}

/// The aggregator's form of a mapping rule.
pub(super) fn mapping(rule: &view::MappingRule) -> Result<MappingRule, AdminError> {
    let named = RuleContext { kind: RuleKind::Mapping, head: &rule.head };
    let drop = match rule.drop_policy {
        0 => Drop::No,
        1 => Drop::Always,
        2 => Drop::Default,
        other => {
            return Err(named.reject(format!(
                "dropPolicy is {other}, expected 0 (drop nothing), 1 (drop always) or 2 (drop if no \
                 other rule matches)"
            )));
        }
    };

    if drop != Drop::No && !(rule.aggregation.is_empty() && rule.storage_policies.is_empty()) {
        return Err(named.reject("a rule that drops has neither aggregation nor storagePolicies"));
    }

    let read = MappingRule {
        name: rule.head.name.clone(),
        filter: named.filter()?,
        aggregations: named.list(&rule.aggregation, Problem::Aggregation)?,
        policies: named.policies(&rule.storage_policies)?,
        drop,
        labels: labels(&rule.head.tags),
    };
    read.check().map_err(AdminError::bad_request)?;
    Ok(read)
}

/// The aggregator's form of a rollup rule: one rule for each target.
pub(super) fn rollup(rule: &view::RollupRule) -> Result<Vec<RollupRule>, AdminError> {
    let named = RuleContext { kind: RuleKind::Rollup, head: &rule.head };
    if rule.targets.is_empty() {
        return Err(named.reject("targets is empty: give at least one pipeline"));
    }

    let of_target = |target: &view::Target| {
        let read = RollupRule {
            name: rule.head.name.clone(),
            filter: named.filter()?,
            steps: target.pipeline.iter().map(|step| named.step(step)).collect::<Result<_, _>>()?,
            policies: named.policies(&target.storage_policies)?,
            keep_original: rule.keep_original,
            labels: labels(&rule.head.tags),
        };
        read.check().map_err(AdminError::bad_request)?;
        Ok(read)
    };
    rule.targets.iter().map(of_target).collect()
}

fn labels(tags: &[Tag]) -> Vec<(String, String)> {
    tags.iter().map(|tag| (tag.name.clone(), tag.value.clone())).collect()
}

/// The kind and name of a rule, for its error messages.
struct RuleContext<'a> {
    kind: RuleKind,
    head: &'a Head,
}

impl RuleContext<'_> {
    fn reject(&self, message: impl std::fmt::Display) -> AdminError {
        AdminError::bad_request(format!("{} {:?}: {message}", self.kind, self.head.name))
    }

    fn problem(&self, problem: Problem) -> AdminError {
        let name = self.head.name.clone();
        AdminError::bad_request(RuleError { kind: self.kind, name, problem, entry: 0 })
    }

    fn filter(&self) -> Result<m3_aggregator::Filter, AdminError> {
        self.head.filter.parse().map_err(|error| self.problem(Problem::Filter(error)))
    }

    fn list<T: FromStr>(
        &self,
        names: &[String],
        problem: fn(T::Err) -> Problem,
    ) -> Result<Vec<T>, AdminError> {
        let read = |name: &String| name.parse().map_err(|error| self.problem(problem(error)));
        names.iter().map(read).collect()
    }

    fn policies(&self, texts: &[String]) -> Result<Vec<StoragePolicy>, AdminError> {
        let mut policies: Vec<StoragePolicy> = Vec::with_capacity(texts.len());
        for text in texts {
            let policy = text.parse().map_err(|error| self.reject(error))?;
            if policies.contains(&policy) {
                return Err(self.reject(format!("duplicate storage policy '{policy}'")));
            }
            policies.push(policy);
        }
        Ok(policies)
    }

    fn step(&self, operation: &Operation) -> Result<Step, AdminError> {
        Ok(match operation {
            Operation::Aggregation(name) => Step::Aggregate(
                name.parse().map_err(|error| self.problem(Problem::Aggregation(error)))?,
            ),
            Operation::Transformation(name) => Step::Transform(
                name.parse().map_err(|error| self.problem(Problem::Transform(error)))?,
            ),
            Operation::Rollup(rollup) => Step::Rollup(RollupStep {
                metric_name: rollup.new_name.clone(),
                labels: match rollup.kind {
                    0 => Grouping::By(rollup.tags.clone()),
                    1 => Grouping::Without(rollup.tags.clone()),
                    other => {
                        return Err(self.reject(format!(
                            "the type of a rollup is {other}, expected 0 (tags remain) or 1 (all \
                             others remain)"
                        )));
                    }
                },
                aggregations: self.list(&rollup.aggregation, Problem::Aggregation)?,
            }),
        })
    }
}
