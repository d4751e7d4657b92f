//! All rules, compiled so that those matching a new series are found quickly.
//!
//! [`RuleSet::plan`] is called once for each series; the caller caches the plan until rules change.
//! [`RuleSet::explain`] gives the reasons for it.

mod explain;
mod index;
mod labels;

pub use explain::{Explanation, OutputExplanation, RuleExplanation};

use crate::cover::Cover;
use crate::filter::Filter;
use crate::kinds::{Aggregation, MetricKind};
use crate::plan::{
    Output, Plan, ROLLUP_LABEL, Reach, Rollup, Source, Target, with_aggregation, with_temporality,
};
use crate::rules::{Drop, MappingRule, Problem, RULES_MAX, RollupRule, RuleError, RuleKind, Step};
use crate::transform::Transform;
use index::FilterIndex;
use m3_metric::labels::{DELTA, DELTA_STATISTIC, METRIC_NAME, TEMPORALITY, is_delta};
use m3_metric::{Labels, Span, StoragePolicy};

/// Rules, ready for matching.
#[derive(Debug, Default)]
pub struct RuleSet {
    mapping: Vec<MappingRule>,
    mapping_index: FilterIndex,
    rollup: Vec<RollupRule>,
    rollup_index: FilterIndex,
    /// The policies of the namespaces that store every series.
    automatic: Vec<StoragePolicy>,
    /// The filters of the rules that are inactive because no namespace has their storage policy
    /// yet.
    waiting: Vec<(RuleKind, Filter)>,
}

/// Where an output comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Automatic,
    Mapping(usize),
    Rollup(usize),
}

impl RuleSet {
    /// Compiles rules. `automatic` are the policies of the namespaces with `downsample.all`,
    /// `policies` those of all aggregated namespaces.
    ///
    /// # Errors
    /// A rule is invalid, or has a policy that no namespace has.
    pub fn new(
        mapping: &[MappingRule],
        rollup: &[RollupRule],
        automatic: &[StoragePolicy],
        policies: &[StoragePolicy],
    ) -> Result<Self, RuleError> {
        let check = |kind, index, name: &String, wanted: &[StoragePolicy]| {
            let unknown = wanted.iter().find(|policy| !policies.contains(policy));
            let problem = if index >= RULES_MAX {
                Problem::TooManyRules(index + 1)
            } else if let Some(policy) = unknown {
                Problem::UnknownPolicy { policy: *policy, known: policies.to_vec() }
            } else {
                return Ok(());
            };
            Err(RuleError { kind, name: name.clone(), problem, entry: 0 })
        };

        for (index, rule) in mapping.iter().enumerate() {
            rule.check()?;
            check(RuleKind::Mapping, index, &rule.name, &rule.policies)?;
        }

        for (index, rule) in rollup.iter().enumerate() {
            rule.check()?;
            check(RuleKind::Rollup, index, &rule.name, &rule.policies)?;
        }

        Ok(Self {
            mapping: mapping.to_vec(),
            mapping_index: FilterIndex::new(mapping.iter().map(|rule| &rule.filter)),
            rollup: rollup.to_vec(),
            rollup_index: FilterIndex::new(rollup.iter().map(|rule| &rule.filter)),
            automatic: automatic.to_vec(),
            waiting: Vec::new(),
        })
    }

    /// Adds the filters of the rules that are inactive because no namespace has their storage
    /// policy yet. The raw samples of a series that such a rule would aggregate are not dropped,
    /// since they would then be stored nowhere.
    #[must_use]
    pub fn with_waiting(self, waiting: Vec<(RuleKind, Filter)>) -> Self {
        Self { waiting, ..self }
    }

    /// Whether nothing is downsampled.
    #[must_use]
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.mapping.is_empty() && self.rollup.is_empty() && self.automatic.is_empty()
    }

    /// How many later windows a sample can affect under any of the rollup rules: none, the next one
    /// as for a rate, or all as for a running sum.
    #[must_use]
    pub fn reach(&self) -> Reach {
        Reach::of(self.rollup.iter().flat_map(|rule| transforms_of(&rule.steps)))
    }

    /// Whether any [`Rollup`] applies a rate or an increase to its aggregated results.
    #[must_use]
    pub fn has_rates_of_rollups(&self) -> bool {
        self.rollup.iter().any(|rule| {
            let first = rule.steps.iter().position(|step| matches!(step, Step::Rollup(_)));
            let (own, behind) = rule.steps.split_at(first.unwrap_or_default());
            let steps = if has_sum(own) { &rule.steps[..] } else { behind };
            transforms_of(steps).any(|transform| transform.is_rate())
        })
    }

    /// Adds the series that are aggregated at `resolution` to `cover`, a selector that matches a
    /// superset of them.
    pub fn cover(&self, resolution: Span, cover: &mut Cover) {
        let is_in = |all: &[StoragePolicy]| all.iter().any(|one| one.resolution_ns == resolution.0);
        if is_in(&self.automatic) {
            return cover.add_all();
        }
        let mapping = self.mapping.iter().map(|rule| (&rule.filter, &rule.policies));
        let all = mapping.chain(self.rollup.iter().map(|rule| (&rule.filter, &rule.policies)));
        all.filter(|(_, policies)| is_in(policies))
            .for_each(|(filter, _)| cover.add_filter(filter));
    }

    /// Whether a rollup rule may need the hidden namespace that keeps data only for recomputing
    /// downsampled values. That namespace has the raw samples that a rule drops from ordinary
    /// storage, and each running sum that is not its rule's last step.
    #[must_use]
    pub fn needs_inputs(&self) -> bool {
        let drops = self.mapping.iter().any(|rule| rule.drop != Drop::No);
        let hides_sum = |steps: &[Step]| steps.split_last().is_some_and(|(_, rest)| has_sum(rest));
        self.rollup.iter().any(|rule| drops || !rule.keep_original || hides_sum(&rule.steps))
    }

    /// The labels that every input series of a rollup has, given the rollup's result `labels`. They
    /// are those that no rule adds or changes. Series that are no inputs may have them too.
    #[must_use]
    pub fn common_labels<'a>(&self, labels: &'a Labels) -> Vec<(&'a str, &'a str)> {
        let is_added = |name: &str| {
            let mut added = self.rollup.iter().flat_map(|rule| &rule.labels);
            [METRIC_NAME, ROLLUP_LABEL, TEMPORALITY].contains(&name)
                || added.any(|(added, _)| added == name)
        };
        labels.iter().filter(|(name, _)| !is_added(name)).collect()
    }

    /// What the rules store for a series: whether its raw samples are kept, and which downsampled
    /// values are computed. Labels that begin with `__m3` take part in matching and are not stored.
    #[must_use]
    pub fn plan(&self, labels: &Labels) -> Plan {
        let matched = self.matched(labels);
        let mut outputs: Vec<Output> = Vec::new();
        for (_, output) in self.outputs(labels, &matched) {
            // Identical outputs of several rules are merged.
            if !outputs.contains(&output) {
                outputs.push(output);
            }
        }
        Plan { keep_raw: self.dropped_by(&matched).is_none(), outputs }
    }

    fn matched(&self, labels: &Labels) -> Matched {
        let mut mapping = self.mapping_index.candidates(labels);
        mapping.retain(|rule| self.mapping[*rule].filter.matches(labels));
        let mut rollup = self.rollup_index.candidates(labels);
        rollup.retain(|rule| self.rollup[*rule].filter.matches(labels));

        let disables_mapping = mapping.iter().any(|rule| self.mapping[*rule].drop == Drop::Always);
        let would_aggregate = |(kind, filter): &(RuleKind, Filter)| {
            (*kind == RuleKind::Rollup || !disables_mapping) && filter.matches(labels)
        };
        // Skip this check if no rule matches: such a series is not dropped anyway.
        let has_rules = !mapping.is_empty() || !rollup.is_empty();
        let is_waiting = has_rules && self.waiting.iter().any(would_aggregate);
        Matched { mapping, rollup, is_waiting }
    }

    /// The rule that drops the series' raw samples, if there is one.
    fn dropped_by(&self, matched: &Matched) -> Option<Origin> {
        if matched.is_waiting {
            return None;
        }
        let mapping = matched.mapping.iter().find(|rule| self.mapping[**rule].drop != Drop::No);
        let rollup = || matched.rollup.iter().find(|rule| !self.rollup[**rule].keep_original);
        mapping.map(|rule| Origin::Mapping(*rule)).or_else(|| rollup().map(|r| Origin::Rollup(*r)))
    }

    fn outputs(&self, labels: &Labels, matched: &Matched) -> Vec<(Origin, Output)> {
        let mut outputs = self.mapped(labels, matched);
        for index in &matched.rollup {
            let rule = &self.rollup[*index];
            let (source, transforms, rollup) = pipeline(rule, labels);
            let target = Target::Rollup(rollup);
            let first = Output { policy: rule.policies[0], source, transforms, target };
            let all =
                rule.policies.iter().map(|policy| Output { policy: *policy, ..first.clone() });
            outputs.extend(all.map(|output| (Origin::Rollup(*index), output)));
        }

        outputs
    }

    /// The downsampled series that mapping rules and `downsample.all` derive from this series, each
    /// with the rule or setting that asks for it.
    fn mapped(&self, labels: &Labels, matched: &Matched) -> Vec<(Origin, Output)> {
        if matched.mapping.is_empty() && self.automatic.is_empty() {
            return Vec::new();
        }

        let rules = || matched.mapping.iter().map(|index| (*index, &self.mapping[*index]));
        if rules().any(|(_, rule)| rule.drop == Drop::Always) {
            return Vec::new();
        }

        let has_deltas = is_delta(labels.as_bytes());
        let defaults = [default_aggregation(labels)];
        let mut series = Vec::new();
        for (index, rule) in rules().filter(|(_, rule)| rule.drop == Drop::No) {
            let none = rule.aggregations.is_empty();
            let aggregations = if none { &defaults[..] } else { &rule.aggregations };
            let mut aggregations = adapted(aggregations, has_deltas);
            // Always store the sum of deltas, since their rate is computed from it.
            if has_deltas && !aggregations.contains(&Aggregation::Sum) {
                aggregations.push(Aggregation::Sum);
            }

            for aggregation in &aggregations {
                let labels = labels::mapped(labels, &rule.labels, *aggregation);
                let rows = rule
                    .policies
                    .iter()
                    .map(|policy| (Origin::Mapping(index), *policy, *aggregation, labels.clone()));
                series.extend(rows);
            }
        }

        if self.dropped_by(matched).is_none() {
            let own = labels::stored(labels);
            // If a mapping rule stores the series under a storage policy, `downsample.all` does not
            // store it under that policy too.
            let is_mapped = |policy| series.iter().any(|(_, mapped, ..)| *mapped == policy);
            let free: Vec<_> =
                self.automatic.iter().copied().filter(|policy| !is_mapped(*policy)).collect();
            let rows = free
                .into_iter()
                .map(|policy| (Origin::Automatic, policy, defaults[0], own.clone()));
            series.extend(rows);
        }
        distinct(&series)
    }
}

/// The rules that match a series, by index.
struct Matched {
    mapping: Vec<usize>,
    rollup: Vec<usize>,
    /// Whether a rule would aggregate the series, but is inactive because no namespace has its
    /// storage policy yet.
    is_waiting: bool,
}

/// A value to store: its origin, policy, aggregation and labels.
type Row = (Origin, StoragePolicy, Aggregation, Labels);

/// Makes one downsampled series for each of `rows`. Where several aggregations would be stored
/// under the same labels, each gets a label that names the aggregation.
fn distinct(rows: &[Row]) -> Vec<(Origin, Output)> {
    let output = |(origin, policy, aggregation, labels): &Row| {
        let shares = |(_, other_policy, other, other_labels): &Row| {
            other_policy == policy && other != aggregation && other_labels == labels
        };
        let is_shared = rows.iter().any(shares);
        let own = match (is_delta(labels.as_bytes()), *aggregation) {
            // The sum of deltas keeps the labels of the raw series, so that queries treat both as
            // one series and count each window once.
            (true, Aggregation::Sum) => labels.clone(),
            (true, other) => with_temporality(&with_aggregation(labels, other), DELTA_STATISTIC),
            (false, any) if is_shared => with_aggregation(labels, any),
            (false, _) => labels.clone(),
        };

        let source = Source::Value(*aggregation);
        let target = Target::Series(own);
        (*origin, Output { policy: *policy, source, transforms: Vec::new(), target })
    };
    rows.iter().map(output).collect()
}

/// The default aggregation for a series: that of counters for counters and deltas, and otherwise
/// that of gauges. Prometheus' samples count as gauges.
fn default_aggregation(labels: &Labels) -> Aggregation {
    let is_counter = labels.get(labels::TYPE_LABEL) == Some(MetricKind::Counter.name())
        || is_delta(labels.as_bytes());
    let kind = if is_counter { MetricKind::Counter } else { MetricKind::Gauge };
    kind.defaults()[0]
}

/// A rule's aggregations, adapted to its input. For deltas, `Last` becomes `Sum`, unless `Sum` is
/// listed too: `Last` preserves the increase of a cumulative counter, and `Sum` does the same for
/// deltas.
fn adapted(aggregations: &[Aggregation], has_deltas: bool) -> Vec<Aggregation> {
    let mut adapted = aggregations.to_vec();
    if has_deltas && !adapted.contains(&Aggregation::Sum) {
        let last = adapted.iter_mut().filter(|one| **one == Aggregation::Last);
        last.for_each(|one| *one = Aggregation::Sum);
    }
    adapted
}

fn transforms_of(steps: &[Step]) -> impl Iterator<Item = &Transform> {
    steps.iter().filter_map(|step| match step {
        Step::Transform(transform) => Some(transform),
        _ => None,
    })
}

fn has_sum(steps: &[Step]) -> bool {
    steps.contains(&Step::Transform(Transform::Add))
}

/// Translates the steps of a rollup rule for one series. Returns the value to take from each
/// window, the transformations before the first rollup, and the chain of rollups.
fn pipeline(rule: &RollupRule, series: &Labels) -> (Source, Vec<Transform>, Rollup) {
    let default = default_aggregation(series);
    let mut source = Source::Value(default);
    let mut transforms = Vec::new();
    let mut rollups: Vec<Rollup> = Vec::new();
    // Whether the values at the current step are still deltas, or sums of deltas. With several
    // aggregations, it is enough that one is a sum.
    let mut has_deltas = is_delta(series.as_bytes());
    // Whether the values are another aggregate of deltas, such as their maximum. Such a result has
    // no counterpart for a cumulative counter.
    let mut is_statistic = false;

    for (index, step) in rule.steps.iter().enumerate() {
        match step {
            Step::Aggregate(aggregation) => {
                let aggregation = match (aggregation, rule.steps.get(index + 1)) {
                    // A rule that takes Max or Min before a rate is written for a cumulative
                    // counter, and only wants its growth. For deltas, the growth is their sum.
                    (Aggregation::Max | Aggregation::Min, Some(Step::Transform(next)))
                        if has_deltas && next.is_rate() =>
                    {
                        Aggregation::Sum
                    }
                    _ => adapted(&[*aggregation], has_deltas)[0],
                };
                source = Source::Value(aggregation);
                is_statistic |= has_deltas && aggregation != Aggregation::Sum;
                has_deltas &= aggregation == Aggregation::Sum;
            }
            Step::Transform(Transform::Increase) if has_deltas => has_deltas = false,
            // The rate of deltas is their sum divided by the window's seconds. Dividing before the
            // preceding aggregations gives the same result as after them, so divide in `source`,
            // the first step.
            Step::Transform(Transform::PerSecond) if has_deltas => {
                source = Source::SumPerSecond;
                has_deltas = false;
            }
            Step::Transform(transform) => {
                has_deltas &= *transform != Transform::Add;
                match rollups.last_mut() {
                    Some(rollup) => rollup.transforms.push(*transform),
                    None => transforms.push(*transform),
                }
            }
            Step::Rollup(step) => {
                if index == 0 {
                    source = Source::Samples;
                }
                let none = step.aggregations.is_empty();
                let aggregations =
                    if none { vec![default] } else { adapted(&step.aggregations, has_deltas) };

                // A rollup's input is all results of the previous rollup. If that has several
                // aggregations, the sum of its results is no longer a sum of deltas.
                let is_mixed = rollups.last().is_some_and(|last| last.aggregations.len() > 1);
                let has_sums = aggregations.contains(&Aggregation::Sum) && !is_mixed;
                is_statistic |= has_deltas && !has_sums;
                has_deltas &= has_sums;

                let labels = labels::rolled_up(series, step, &rule.labels);
                rollups.push(Rollup { labels, aggregations, transforms: Vec::new(), next: None });
            }
        }
    }

    if let Some(last) = rollups.last_mut().filter(|_| has_deltas || is_statistic) {
        let temporality = if has_deltas { DELTA } else { DELTA_STATISTIC };
        last.labels = with_temporality(&last.labels, temporality);
    }

    if transforms.contains(&Transform::Add) {
        // Only rollups can store a running sum, so add a rollup whose only input is this series.
        let labels = series.clone();
        let aggregations = vec![Aggregation::Sum];
        let transforms = std::mem::take(&mut transforms);
        rollups.insert(0, Rollup { labels, aggregations, transforms, next: None });
    }

    let whole = rollups
        .into_iter()
        .rev()
        .reduce(|next, rollup| Rollup { next: Some(Box::new(next)), ..rollup });
    (source, transforms, whole.expect("a checked rollup rule has a rollup"))
}

#[cfg(test)]
mod tests;
