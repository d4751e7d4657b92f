//! How the rules of all groups relate: which have the same name, and which read another's results.
//!
//! Always holds: a tenant's rule depends only on rules of the same tenant and of the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use m3_metric::go_regex::{Budget, Captures, Regex, TooExpensive, compile_cost};
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, MatchOp, Matcher};
use m3_query::pattern;

use crate::compiled::{
    ALERT_NAME, ALERTS, ALERTS_FOR_STATE, CompiledGroup, CompiledRule, hash, value_of,
};
use crate::file::{Group, RuleKind};
use crate::id::GroupId;
use crate::limits::{PRODUCERS_PER_RULE_MAX, PRODUCERS_WORK_MAX, REMOVAL_DELAY_MS_MAX};

/// The work units that are charged for comparing one matcher with a rule. The next constant is the
/// charge for each unit of a regular expression's [`compile_cost`].
const MATCH_WORK: usize = 30;
const COMPILE_WORK: usize = 1_000;

pub type Groups = BTreeMap<GroupId, Arc<CompiledGroup>>;

#[derive(Clone, Debug)]
pub(crate) struct IndexedRule {
    pub(crate) id: Arc<GroupId>,
    pub(crate) group: Arc<CompiledGroup>,
    position: usize,
}

impl IndexedRule {
    pub(crate) fn rule(&self) -> &Arc<CompiledRule> {
        &self.group.rules[self.position]
    }

    /// Whether `other` comes after this rule in the same group.
    pub(crate) fn precedes(&self, other: &Arc<CompiledRule>) -> bool {
        self.group.rules[self.position + 1..].iter().any(|rule| Arc::ptr_eq(rule, other))
    }

    /// Whether this rule is `producer` itself, or comes after it in the same group and reads its
    /// metric by name. A group runs its rules in order, so it handles such a dependency itself, and
    /// needs no help from the index of dependencies between rules.
    pub(crate) fn follows(&self, producer: &Self) -> bool {
        let is_named =
            || self.rule().inputs.names().any(|name| name == producer.rule().source.name);
        Arc::ptr_eq(&self.id, &producer.id)
            && (producer.position == self.position
                || producer.position < self.position && is_named())
    }
}

/// Positions in [`RuleIndex::rules`].
type Positions = Vec<u32>;

/// The rules of one tenant and name.
#[derive(Debug, Default)]
struct Named {
    positions: Positions,
    /// A hash of these rules' groups, definitions and schedules, by which edits are detected.
    digest: u64,
    edits: Edits,
}

/// When the rules of one name were last edited, as uptimes ([`crate::backend::Backend::now_ms`]).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Edits {
    pub(crate) changed_ms: Option<i64>,
    /// Set if the last edit has left fewer rules of this name. That may be the first half of moving
    /// a rule to another group.
    pub(crate) reduced_ms: Option<i64>,
}

#[derive(Debug, Default)]
pub struct RuleIndex {
    rules: Vec<IndexedRule>,
    /// By tenant and name.
    names: BTreeMap<Labels, BTreeMap<String, Named>>,
    /// For each group, the rules that read other rules' results, each with those other rules.
    producers: BTreeMap<Arc<GroupId>, Vec<(IndexedRule, Positions)>>,
    /// The names of all metrics that rules write, each with the tenants whose rules write it.
    pub metrics: Arc<BTreeMap<String, BTreeSet<Labels>>>,
    /// A group whose dependencies are known only in part, because finding them exceeded a limit.
    pub incomplete: Option<Arc<GroupId>>,
}

/// Compares by address. An index is built once for each change of the groups, and is too large to
/// compare by contents.
impl PartialEq for RuleIndex {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl RuleIndex {
    /// Builds the index, and records `now_ms` as the time of all edits since `previous`. This is
    /// slow with many rules, so call it on a helper thread.
    #[must_use]
    pub fn new(groups: &Groups, previous: &Self, now_ms: i64) -> Self {
        let mut index = Self::default();
        let mut metrics = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, group) in groups {
            let id = Arc::new(id.clone());
            let Group { interval_ms, eval_offset_ms, query_offset_ms, .. } = group.header;
            let schedule = (id.hash(), interval_ms, eval_offset_ms, query_offset_ms);
            let names = index.names.entry(group.tenant.clone()).or_default();
            for (position, rule) in group.rules.iter().enumerate() {
                let named = names.entry(rule.source.name.clone()).or_default();
                named.positions.push(index.rules.len() as u32);
                named.digest = hash(&(named.digest, schedule, rule.identity, rule.query_hash));
                index.rules.push(IndexedRule {
                    id: Arc::clone(&id),
                    group: Arc::clone(group),
                    position,
                });

                let written = match rule.source.kind {
                    RuleKind::Recording => &[rule.source.name.as_str()][..],
                    RuleKind::Alerting => &[ALERTS, ALERTS_FOR_STATE],
                };
                for &name in written {
                    metrics.entry(name.to_owned()).or_default().insert(group.tenant.clone());
                }
            }
        }
        index.metrics = Arc::new(metrics);
        index.note_edits(previous, now_ms);

        let budget = Budget::default();
        for of_tenant in index.rules.chunk_by(|a, b| a.id.tenant == b.id.tenant) {
            budget.set(PRODUCERS_WORK_MAX);
            for reader in of_tenant {
                let mut found = BTreeSet::new();
                if index.find_producers(reader, &budget, &mut found).is_err() {
                    index.incomplete = Some(Arc::clone(&reader.id));
                }
                if !found.is_empty() {
                    let of_group = index.producers.entry(Arc::clone(&reader.id)).or_default();
                    of_group.push((reader.clone(), Vec::from_iter(found)));
                }
            }
        }
        index
    }

    fn note_edits(&mut self, previous: &Self, now_ms: i64) {
        for named in self.names.values_mut().flat_map(BTreeMap::values_mut) {
            named.edits.changed_ms = Some(now_ms);
        }

        for (tenant, names) in &previous.names {
            let is_kept = |old: &Named| {
                !old.positions.is_empty()
                    || old.edits.reduced_ms > Some(now_ms - REMOVAL_DELAY_MS_MAX)
            };
            for (name, old) in names.iter().filter(|(_, old)| is_kept(old)) {
                let new =
                    self.names.entry(tenant.clone()).or_default().entry(name.clone()).or_default();
                if new.digest == old.digest {
                    new.edits = old.edits;
                } else if new.positions.len() < old.positions.len() {
                    new.edits.reduced_ms = Some(now_ms);
                }
            }
        }
    }

    fn named(&self, tenant: &Labels, name: &str) -> Option<&Named> {
        self.names.get(tenant)?.get(name)
    }

    pub(crate) fn edits(&self, tenant: &Labels, name: &str) -> Edits {
        self.named(tenant, name).map(|named| named.edits).unwrap_or_default()
    }

    /// Whether a rule of `tenant`, or a rule that belongs to no tenant, writes `metric`.
    pub(crate) fn writes(&self, tenant: &Labels, metric: &str) -> bool {
        let tenants = self.metrics.get(metric);
        tenants.is_some_and(|all| all.contains(tenant) || all.contains(&Labels::default()))
    }

    /// The recording rules whose metric name `selector` matches, with `=` or with `=~`, among the
    /// rules of `tenant` and those that belong to no tenant.
    pub(crate) fn recorders(&self, tenant: &Labels, selector: &[Matcher]) -> Vec<&IndexedRule> {
        let budget = Budget::default();
        budget.set(PRODUCERS_WORK_MAX);
        let mut patterns = Patterns::new(&budget);
        let operator = Labels::default();
        let mut found = Vec::new();

        for names in BTreeSet::from([tenant, &operator]).iter().filter_map(|of| self.names.get(*of))
        {
            let named = matching(names, selector, METRIC_NAME, &mut patterns).unwrap_or_default();
            let rules = named.into_iter().flatten().map(|at| &self.rules[*at as usize]);
            found.extend(rules.filter(|one| one.rule().is_recording()));
        }
        found
    }

    /// Whether any rule could give an alert with these labels.
    #[must_use]
    pub fn may_fire(&self, labels: &Labels) -> bool {
        let name = labels.get(ALERT_NAME).unwrap_or_default();
        let named = self.names.values().filter_map(|names| names.get(name));
        let mut positions = named.flat_map(|named| &named.positions);
        positions.any(|at| self.rules[*at as usize].rule().may_produce(labels))
    }

    fn find_producers(
        &self,
        reader: &IndexedRule,
        budget: &Budget,
        found: &mut BTreeSet<u32>,
    ) -> Result<(), TooExpensive> {
        let inputs = &reader.rule().inputs;
        let mut patterns = Patterns::new(budget);
        let operator = Labels::default();
        let tenants = BTreeSet::from([&reader.group.tenant, &operator]);

        for selector in &inputs.selectors {
            let reads_alerts = value_of(selector, METRIC_NAME) == Some(ALERTS);
            let label = if reads_alerts { ALERT_NAME } else { METRIC_NAME };
            for names in tenants.iter().filter_map(|tenant| self.names.get(*tenant)) {
                for &position in
                    matching(names, selector, label, &mut patterns)?.into_iter().flatten()
                {
                    budget.spend(MATCH_WORK * selector.len())?;
                    let producer = &self.rules[position as usize];
                    let rule = producer.rule();

                    // A rule that reads only the newest sample of an earlier rule in its own group
                    // is not recorded as depending on it, since the order of evaluation guarantees
                    // that sample.
                    let is_needed = inputs.has_history || !reader.follows(producer);
                    if is_needed
                        && rule.is_recording() != reads_alerts
                        && may_match(rule, selector, &mut patterns)?
                    {
                        found.insert(position);
                    }
                    if found.len() > PRODUCERS_PER_RULE_MAX {
                        return Err(TooExpensive);
                    }
                }
            }
        }
        Ok(())
    }

    /// The rules of a tenant that have the kind and the name of `rule`.
    pub(crate) fn namesakes(
        &self,
        tenant: &Labels,
        rule: &CompiledRule,
    ) -> impl Iterator<Item = &IndexedRule> {
        let positions = self.named(tenant, &rule.source.name).map(|named| &named.positions);
        let named = positions.into_iter().flatten().map(|at| &self.rules[*at as usize]);
        named.filter(|other| other.rule().source.kind == rule.source.kind)
    }

    /// The dependencies of a group's rules, as pairs of a rule and a rule whose result it reads.
    pub(crate) fn producers(
        &self,
        id: &GroupId,
    ) -> impl Iterator<Item = (&IndexedRule, &IndexedRule)> {
        self.producers.get(id).into_iter().flatten().flat_map(move |(reader, positions)| {
            positions.iter().map(move |at| (reader, &self.rules[*at as usize]))
        })
    }
}

/// The regular expressions of one rule, compiled when they are first needed.
pub(crate) struct Patterns<'a> {
    budget: &'a Budget,
    /// By their text. `None` marks an invalid pattern, which the rule's own query reports.
    compiled: BTreeMap<&'a str, Option<Regex>>,
}

impl<'a> Patterns<'a> {
    pub(crate) const fn new(budget: &'a Budget) -> Self {
        Self { budget, compiled: BTreeMap::new() }
    }

    /// False only if the value is known, and the matcher is known to reject it.
    pub(crate) fn may_accept(&mut self, matcher: &'a Matcher, value: Option<&str>) -> bool {
        value.is_none_or(|value| self.accepts(matcher, value).unwrap_or(true))
    }

    fn accepts(&mut self, matcher: &'a Matcher, value: &str) -> Result<bool, TooExpensive> {
        let text = matcher.value.as_str();
        self.budget.spend(MATCH_WORK)?;
        if matches!(matcher.op, MatchOp::Equal | MatchOp::NotEqual) {
            return Ok((text == value) == (matcher.op == MatchOp::Equal));
        }

        if !self.compiled.contains_key(text) {
            self.budget.spend(COMPILE_WORK.saturating_mul(compile_cost(text) as usize))?;
            self.compiled.insert(text, pattern::compile(text, Captures::Drop).ok());
        }
        let Some(regex) = &self.compiled[text] else { return Ok(false) };
        Ok(regex.is_match(value, self.budget)? == (matcher.op == MatchOp::Regex))
    }
}

/// Whether `selector` could match the results of `rule`, judging by the labels that the rule sets
/// to a constant value. The metric name is not compared.
fn may_match<'a>(
    rule: &CompiledRule,
    selector: &'a [Matcher],
    patterns: &mut Patterns<'a>,
) -> Result<bool, TooExpensive> {
    for matcher in selector.iter().filter(|one| one.name != METRIC_NAME) {
        if let Some(value) = rule.fixed_label(&matcher.name)
            && !patterns.accepts(matcher, value)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The positions of the rules whose names satisfy the selector's `=` or `=~` matcher for `label`,
/// which is `__name__` or `alertname`.
fn matching<'a, 'n>(
    names: &'n BTreeMap<String, Named>,
    selector: &'a [Matcher],
    label: &str,
    patterns: &mut Patterns<'a>,
) -> Result<Vec<&'n Positions>, TooExpensive> {
    if let Some(name) = value_of(selector, label) {
        return Ok(Vec::from_iter(names.get(name).map(|named| &named.positions)));
    }

    let mut found = Vec::new();
    if let Some(matcher) = selector.iter().find(|one| one.name == label && one.op == MatchOp::Regex)
    {
        for (name, named) in names {
            found.extend(patterns.accepts(matcher, name)?.then_some(&named.positions));
        }
    }
    Ok(found)
}
