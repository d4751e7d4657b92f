//! The rules in force, ready for matching.

use std::collections::BTreeMap;

use m3_aggregator::{Cover, Filter, MappingRule, Reach, RollupRule, RuleKind, RuleSet, Rules};
use m3_metric::{Labels, Span, StoragePolicy};

use super::{CurrentRules, NAMESPACE_DEFAULT, Policies, convert};

/// The label that names the rules that a series follows.
pub const NAMESPACE_LABEL: &str = "__m3_namespace__";

/// The rules of all namespaces.
#[derive(Debug, Default)]
pub struct CompiledRules {
    sets: BTreeMap<String, RuleSet>,
    /// For series whose namespace has no rules.
    without_rules: RuleSet,
    /// The rules that are not executed, and why; for the log and the API.
    pub problems: Vec<String>,
}

impl CompiledRules {
    /// Compiles the rules of the KV store. A rule is ignored for a storage policy that no namespace
    /// has. If it has no other policy, it is ignored entirely, and no rule drops its series.
    #[must_use]
    pub fn new(current: &CurrentRules) -> Self {
        let policies = &current.policies;
        let mut compiled = Self::without_rules(policies);

        for set in &current.sets {
            let mut rules = Rules::default();
            for rule in &set.mapping_rules {
                match convert::mapping(rule) {
                    Ok(rule) => rules.mapping.push(rule),
                    Err(error) => compiled.problems.push(error.message),
                }
            }

            for rule in &set.rollup_rules {
                match convert::rollup(rule) {
                    Ok(targets) => rules.rollup.extend(targets),
                    Err(error) => compiled.problems.push(error.message),
                }
            }
            compiled.add(&set.namespace, rules, policies);
        }

        compiled
    }

    /// Compiles the rules of a configuration, which are those of the default namespace.
    #[must_use]
    pub fn of_config(rules: Rules, policies: &Policies) -> Self {
        let mut compiled = Self::without_rules(policies);
        compiled.add(NAMESPACE_DEFAULT, rules, policies);
        compiled
    }

    fn without_rules(policies: &Policies) -> Self {
        let without_rules = RuleSet::new(&[], &[], &policies.automatic, &policies.all);
        Self { without_rules: without_rules.unwrap_or_default(), ..Self::default() }
    }

    fn add(&mut self, namespace: &str, mut rules: Rules, policies: &Policies) {
        let problems = &mut self.problems;
        let mut waiting = Vec::new();
        let mut is_usable = |kind: RuleKind, name: &str, filter: &Filter, wanted: &mut Vec<_>| {
            let is_without = wanted.is_empty();
            wanted.retain(|policy: &StoragePolicy| {
                let is_known = policies.all.contains(policy);
                if !is_known {
                    problems.push(format!(
                        "{kind} {name:?} of {namespace}: no aggregated namespace has {policy}"
                    ));
                }
                is_known
            });

            let is_waiting = !is_without && wanted.is_empty();
            waiting.extend(is_waiting.then(|| (kind, filter.clone())));
            !is_waiting
        };
        rules.mapping.retain_mut(|MappingRule { name, filter, policies, .. }| {
            is_usable(RuleKind::Mapping, name, filter, policies)
        });
        rules.rollup.retain_mut(|RollupRule { name, filter, policies, .. }| {
            is_usable(RuleKind::Rollup, name, filter, policies)
        });
        match RuleSet::new(&rules.mapping, &rules.rollup, &policies.automatic, &policies.all) {
            Ok(set) => drop(self.sets.insert(namespace.to_string(), set.with_waiting(waiting))),
            Err(error) => {
                self.problems.push(format!("no rule of {namespace} is in force: {error}"))
            }
        }
    }

    /// Whether no rule can match any series.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.without_rules.is_empty() && self.sets.values().all(RuleSet::is_empty)
    }

    /// The furthest that one window's samples can affect later windows, for any series.
    #[must_use]
    pub fn reach(&self) -> Reach {
        self.sets.values().map(RuleSet::reach).max().unwrap_or_default()
    }

    /// Whether a rule takes rates or increases of what a rollup has summed up.
    #[must_use]
    pub fn has_rates_of_rollups(&self) -> bool {
        self.sets.values().any(RuleSet::has_rates_of_rollups)
    }

    /// Adds the series that feed windows of this resolution to `cover`.
    pub fn cover(&self, resolution: Span, cover: &mut Cover) {
        self.sets
            .values()
            .chain([&self.without_rules])
            .for_each(|set| set.cover(resolution, cover));
    }

    /// Whether a rollup may need what only the inputs namespace has.
    #[must_use]
    pub fn needs_inputs(&self) -> bool {
        self.sets.values().any(RuleSet::needs_inputs)
    }

    /// The labels shared by all series that feed the rollup with these `labels`, under any rule
    /// set.
    #[must_use]
    pub fn common_labels<'a>(&self, labels: &'a Labels) -> Vec<(&'a str, &'a str)> {
        let mut common: Vec<_> = labels.iter().collect();
        for set in self.sets.values() {
            let of_set = set.common_labels(labels);
            common.retain(|label| of_set.contains(label));
        }
        common
    }

    /// The rules that a series follows.
    #[must_use]
    pub fn of(&self, labels: &Labels) -> &RuleSet {
        self.sets.get(Self::namespace_of(labels)).unwrap_or(&self.without_rules)
    }

    #[must_use]
    pub fn namespace_of(labels: &Labels) -> &str {
        labels.get(NAMESPACE_LABEL).unwrap_or(NAMESPACE_DEFAULT)
    }
}

#[cfg(test)]
mod tests;
