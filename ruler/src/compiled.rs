//! A rule group prepared for evaluation. Compiling parses every expression, so a node does it once,
//! on a helper thread, and its cores share the result.
//!
//! Templates are kept as text and parsed on demand: a parsed template is up to 200 times as large,
//! and only a rule that has alerts needs its templates.
//!
//! Always holds: compiling stops at the first rule that exceeds the given memory.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, MatchOp, Matcher};
use m3_query::promql::{self, Combined, Expr};
use twox_hash::XxHash64;

use crate::file::{Group, Rule, RuleKind};
use crate::limits::{ERROR_CHARS_MAX, OUTAGE_TOLERANCE_MS, patterns_cost};
use crate::memory::{Account, ENTRY_BYTES, NoMemory, map_bytes};
use crate::template;

pub const ALERT_NAME: &str = "alertname";
pub(crate) const ALERTS: &str = "ALERTS";
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";

/// The estimated memory of the task that evaluates a group, and of the group's metrics.
const GROUP_BYTES: usize = 16 << 10;
/// How many copies of a group's name exist, mostly in the labels of the group's metrics.
const NAME_COPIES: usize = 32;
/// The estimated memory of a rule without its texts, plus room for its last error message.
const RULE_BYTES: usize = 768 + ERROR_CHARS_MAX;
/// The memory for remembering one missed evaluation until it is backfilled.
const MISSED_TURN_BYTES: usize = 24;

/// The memory accounts that are charged for the groups of one tenant.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// For the results of queries, alerts, and the series that need stale markers.
    pub results: Arc<Account>,
    /// For the copies of alerts that are made for API responses.
    pub listed_alerts: Arc<Account>,
}

#[derive(Debug)]
pub struct CompiledGroup {
    /// The group without its labels and rules, which are in `rules`.
    pub(crate) header: Group,
    pub(crate) tenant: Labels,
    pub(crate) accounts: Accounts,
    pub rules: Vec<Arc<CompiledRule>>,
    /// Equal for groups with the same rules and labels.
    pub rules_digest: u64,
    /// The estimated memory of this definition on a node that evaluates the group.
    pub bytes: usize,
    /// Set if the group did not fit into memory. `rules` then has only the placeholder rule of
    /// [`Self::failed`].
    pub failure: Option<NoMemory>,
}

impl PartialEq for CompiledGroup {
    fn eq(&self, other: &Self) -> bool {
        self.header == other.header
            && self.rules_digest == other.rules_digest
            && self.failure == other.failure
    }
}

impl CompiledGroup {
    /// Compiles `group`. Returns `None` if the result needs more memory than `bytes_max`. The
    /// labels of `tenant` override all other labels of the group's series and alerts.
    #[must_use]
    pub fn new(
        group: &Group,
        tenant: &Labels,
        accounts: &Accounts,
        bytes_max: usize,
    ) -> Option<Self> {
        let mut counts = BTreeMap::new();
        for rule in &group.rules {
            *counts.entry(&rule.name).or_insert(0) += 1;
        }

        let mut bytes = header_bytes(group);
        let mut rules = Vec::with_capacity(group.rules.len());
        for rule in &group.rules {
            if bytes > bytes_max {
                break;
            }
            let source = Rule { labels: group.labels_of(rule), ..rule.clone() };
            let rule = CompiledRule::new(source, counts[&rule.name] > 1, tenant);
            bytes += rule.bytes;
            rules.push(Arc::new(rule));
        }

        (bytes <= bytes_max).then(|| Self {
            header: Group {
                name: group.name.clone(),
                labels: BTreeMap::new(),
                rules: Vec::new(),
                ..*group
            },
            tenant: tenant.clone(),
            accounts: accounts.clone(),
            rules,
            rules_digest: hash(&(&group.labels, &group.rules)),
            bytes,
            failure: None,
        })
    }

    /// Compiles a rule group without a memory limit, for use in command-line tools.
    #[must_use]
    pub fn unlimited(group: &Group, tenant: &Labels) -> Arc<Self> {
        let accounts =
            Accounts { results: Account::unlimited(), listed_alerts: Account::unlimited() };
        Arc::new(Self::new(group, tenant, &accounts, usize::MAX).expect("there is no limit"))
    }

    /// Makes a placeholder for a group that does not fit into memory. Its only rule has the group's
    /// name and always fails with `failure`, so the API lists the reason and an alert reports it,
    /// as for any failing rule.
    #[must_use]
    pub fn failed(name: &str, tenant: &Labels, accounts: &Accounts, failure: NoMemory) -> Self {
        let rule = Rule {
            kind: RuleKind::Alerting,
            name: name.into(),
            expr: String::new(),
            for_ms: 0,
            keep_firing_for_ms: 0,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        };
        let group = Group { name: name.into(), rules: vec![rule], ..Group::default() };
        let compiled = Self::new(&group, tenant, accounts, usize::MAX).expect("there is no limit");
        Self { failure: Some(failure), ..compiled }
    }

    #[must_use]
    pub fn has_rules_of(&self, kind: RuleKind) -> bool {
        self.rules.iter().any(|rule| rule.source.kind == kind)
    }

    /// The estimated memory of the group's entry in a response of the rules API, without its
    /// alerts.
    #[must_use]
    pub fn status_bytes(&self) -> usize {
        self.rules.iter().map(|rule| rule.status_bytes).sum::<usize>() + RULE_BYTES
    }
}

fn header_bytes(group: &Group) -> usize {
    let is_filled = group.rules.iter().any(|rule| rule.kind == RuleKind::Recording);
    let interval_ms = group.interval_ms.filter(|_| is_filled);
    let missed_turns = interval_ms.map_or(0, |ms| OUTAGE_TOLERANCE_MS / ms);

    GROUP_BYTES
        + NAME_COPIES * group.name.len()
        + map_bytes(&group.labels)
        + MISSED_TURN_BYTES * missed_turns as usize
}

pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = XxHash64::with_seed(0);
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Debug)]
pub struct CompiledRule {
    /// The rule, with the labels of its group.
    pub(crate) source: Rule,
    /// The expression as Prometheus prints it.
    pub(crate) query: String,
    pub(crate) inputs: Inputs,
    /// The labels that every series or alert of the rule has. An empty value means that none of
    /// them has the label.
    fixed_labels: BTreeMap<String, String>,
    pub(crate) templates_may_query: bool,
    /// Whether another rule of the group has the same name.
    pub(crate) shares_name: bool,
    /// A hash of its kind, name and labels.
    pub(crate) identity: u64,
    pub(crate) query_hash: u64,
    pub(crate) bytes: usize,
    status_bytes: usize,
}

impl CompiledRule {
    fn new(source: Rule, shares_name: bool, tenant: &Labels) -> Self {
        // An expression that does not parse is no error here. Its query fails at each evaluation
        // instead.
        let mut expr = promql::parse(&source.expr).ok();
        expr.iter_mut().for_each(promql::sort_matchers);
        let mut query = expr.as_ref().map_or_else(|| source.expr.clone(), Expr::to_string);
        query.shrink_to_fit();
        // Compiled regular expressions are not kept, but their cost is charged as if it were
        // memory. That bounds the time that a starting node spends on compiling one tenant's rules.
        let expr_bytes = source.expr.len() + expr.as_ref().map_or(0, patterns_cost);
        let inputs = expr.map(|expr| Inputs::new(&expr, &query)).unwrap_or_default();

        let mut fixed_labels = source.labels.clone();
        if source.kind == RuleKind::Alerting {
            fixed_labels.retain(|_, text| template::is_constant(text));
            fixed_labels.insert(METRIC_NAME.into(), String::new());
            fixed_labels.insert(ALERT_NAME.into(), source.name.clone());
        } else {
            fixed_labels.insert(METRIC_NAME.into(), source.name.clone());
        }
        fixed_labels.extend(tenant.iter().map(|(name, value)| (name.into(), value.into())));

        let maps_bytes = map_bytes(&source.labels) + map_bytes(&source.annotations);
        let status_bytes = RULE_BYTES + source.name.len() + query.len() + maps_bytes;
        let matchers = inputs.selectors.iter().flatten();
        let inputs_bytes: usize =
            matchers.map(|one| ENTRY_BYTES + one.name.len() + one.value.len()).sum();
        let mut texts = source.labels.values().chain(source.annotations.values());

        Self {
            templates_may_query: texts.any(|text| text.contains("{{") && text.contains("query")),
            identity: hash(&(source.kind, &source.name, &source.labels)),
            query_hash: hash(&query),
            bytes: status_bytes
                + expr_bytes
                + inputs_bytes
                + map_bytes(&fixed_labels)
                + size_of_val(&inputs.windows[..]),
            status_bytes,
            source,
            query,
            inputs,
            fixed_labels,
            shares_name,
        }
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.source.kind == RuleKind::Recording
    }

    pub(crate) fn fixed_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fixed_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether a series or alert with these labels could come from this rule: it has the rule's
    /// name and all labels that the rule sets to a constant value.
    pub(crate) fn may_produce(&self, labels: &Labels) -> bool {
        self.fixed_labels().all(|(name, value)| labels.get(name).unwrap_or("") == value)
    }

    pub(crate) fn fixed_label(&self, name: &str) -> Option<&str> {
        self.fixed_labels.get(name).map(String::as_str)
    }

    /// An upper bound on the bytes that the rule's name and constant labels add to the encoded
    /// labels of a series.
    pub(crate) fn fixed_labels_bytes(&self) -> usize {
        self.fixed_labels().map(|(name, value)| name.len() + value.len() + 12).sum()
    }
}

/// The functions that need two samples in their window.
const GROWTH_FUNCTIONS: [&str; 10] = [
    "rate",
    "irate",
    "increase",
    "delta",
    "idelta",
    "deriv",
    "changes",
    "resets",
    "predict_linear",
    "double_exponential_smoothing",
];

/// The range of time that a selector reads, relative to the time of the query. For
/// `rate(x[5m] offset 1h)`, `offset_ms` is one hour and the other durations are five minutes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// How long before the time of the query the window ends: the sum of the `offset` modifiers.
    pub(crate) offset_ms: i64,
    /// The length of the window: the selector's range plus those of the subqueries around it. The
    /// lookback is not included.
    pub(crate) reach_ms: i64,
    /// The part of `reach_ms` in which missing samples change the result. It excludes the range of
    /// a function that uses only the last samples, such as `irate`.
    pub(crate) averaged_ms: i64,
    /// The selector's range if it is an argument of one of the [`GROWTH_FUNCTIONS`]; otherwise
    /// zero.
    pub(crate) growth_range_ms: i64,
    pub(crate) combined: Combined,
    pub(crate) is_in_subquery: bool,
}

/// The metrics that a rule reads.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    pub(crate) selectors: Vec<Vec<Matcher>>,
    /// One for each selector.
    pub(crate) windows: Vec<Window>,
    /// Whether the rule may also read metrics that [`Self::names`] does not list.
    pub(crate) reads_unnamed: bool,
    /// Whether the rule may read more than the newest sample of a series.
    pub(crate) has_history: bool,
}

impl Inputs {
    fn new(expr: &Expr, printed: &str) -> Self {
        let uses = expr.selector_uses();
        let selectors = Vec::from_iter(uses.iter().map(|one| one.selector.to_matchers()));
        let windows = uses.iter().map(|one| Window {
            offset_ms: one.offset_ms,
            reach_ms: one.reach_ms,
            averaged_ms: match one.function {
                "irate" | "idelta" | "last_over_time" => one.reach_ms - one.range_ms,
                _ => one.reach_ms,
            },
            growth_range_ms: if GROWTH_FUNCTIONS.contains(&one.function) {
                one.range_ms
            } else {
                0
            },
            combined: one.combined,
            is_in_subquery: one.reach_ms > one.range_ms,
        });

        let lacks_name = selectors.iter().any(|one| value_of(one, METRIC_NAME).is_none());
        Self {
            selectors,
            windows: windows.collect(),
            // `info` reads series that no selector names.
            reads_unnamed: lacks_name || printed.contains("info("),
            has_history: printed.contains('[') || printed.contains(" offset "),
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.selectors.iter().filter_map(|selector| value_of(selector, METRIC_NAME))
    }
}

/// The value that a selector requires for `label` with an `=` matcher, if it has one.
pub(crate) fn value_of<'a>(selector: &'a [Matcher], label: &str) -> Option<&'a str> {
    let found = selector.iter().find(|one| one.name == label && one.op == MatchOp::Equal);
    found.map(|matcher| matcher.value.as_str())
}
