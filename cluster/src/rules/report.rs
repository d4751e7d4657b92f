//! Explains and dry-runs rules: what happens to a given series, and what a rule would do to the
//! existing series.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use m3_aggregator::rules::RuleKind;
use m3_aggregator::{Filter, Output, Plan, RuleSet, Rules};
use m3_metric::{Labels, MatchOp, Matcher};
use serde_json::{Map, Value, json};

use super::view::{self, MappingRule, RollupRule};
use super::{AdminError, CompiledRules, Policies, convert};

/// Series in the response of a dry run.
const EXAMPLES: usize = 10;
/// Where carbon's rules stand in the configuration.
const CARBON_RULES: &str = "carbon.ingester.rules";
/// The most distinct filters in a dry run, each of which costs a search.
const FILTERS_MAX: usize = 100;
/// The most distinct output series that a dry run counts.
const RESULTS_MAX: usize = 4_000_000;

fn shown(labels: &Labels) -> Value {
    let pairs = labels.iter().map(|(name, value)| (name.to_string(), Value::from(value)));
    Value::Object(pairs.collect::<Map<_, _>>())
}

/// Parses the series in a `{"labels":{...}}` body.
pub fn parse_series(body: &[u8]) -> Result<Labels, AdminError> {
    let requested: Value = view::parse(body)?;
    let expected = "expected a series, as in {\"labels\":{\"__name__\":\"up\",\"job\":\"api\"}}";
    let given = requested.get("labels").and_then(Value::as_object);
    let given = given.ok_or_else(|| AdminError::bad_request(expected))?;
    let pairs = given.iter().map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    let pairs: Option<Vec<_>> = pairs.collect();
    let pairs = pairs
        .ok_or_else(|| AdminError::bad_request(format!("a label is not a string: {expected}")))?;
    Labels::from_pairs(pairs).map_err(AdminError::bad_request)
}

/// Explains which rules match a series and why the others do not, and what each rule stores where.
#[must_use]
pub fn explain(rules: &CompiledRules, series: &Labels) -> Value {
    let namespace = CompiledRules::namespace_of(series);
    let explanation = rules.of(series).explain(series);
    let named =
        |(kind, name): &(RuleKind, String)| json!({ "kind": kind.to_string(), "name": name });

    let of_rules = explanation.rules.iter().map(|rule| {
        json!({
            "kind": rule.kind.to_string(),
            "name": rule.name,
            "namespace": namespace,
            "filter": rule.filter,
            "matches": rule.mismatch.is_none(),
            "reason": rule.mismatch.as_ref().map(ToString::to_string),
        })
    });

    let outputs = explanation.outputs.iter().map(|output| {
        stored(&output.output, output.rule.as_ref().map_or(Value::Null, named), &output.stored)
    });
    json!({
        "namespace": namespace,
        "originalStored": explanation.raw_dropped_by.is_none(),
        "originalDroppedBy": explanation.raw_dropped_by,
        "rules": of_rules.collect::<Vec<_>>(),
        "outputs": outputs.collect::<Vec<_>>(),
        "problems": rules.problems,
    })
}

/// Explains a carbon series, to which only carbon's own rules apply; `plan` is their result.
#[must_use]
pub fn explain_carbon(plan: &Plan) -> Value {
    let rule = json!({ "kind": "carbon", "name": CARBON_RULES });
    let outputs = plan.outputs.iter().map(|output| stored(output, rule.clone(), &output.stored()));
    json!({
        "originalStored": plan.keep_raw,
        "originalDroppedBy": (!plan.keep_raw).then_some(CARBON_RULES),
        "rules": [],
        "outputs": outputs.collect::<Vec<_>>(),
        "problems": [],
    })
}

/// Adds the list `storedIn` to an explanation: the namespaces that get samples of the series, each
/// with the responsible rule. Raw samples go to `unaggregated`; `name_of` maps storage policies to
/// namespaces.
pub fn add_namespaces(
    explanation: &mut Value,
    unaggregated: &str,
    name_of: impl Fn(&str) -> Option<String>,
) {
    let mut stored = Vec::new();
    if explanation["originalStored"] == true {
        stored.push(json!({ "namespace": unaggregated, "storagePolicy": null, "rule": null }));
    }

    for output in explanation["outputs"].as_array().into_iter().flatten() {
        let policy = &output["storagePolicy"];
        let rule = &output["rule"]["name"];
        let namespace = policy.as_str().and_then(&name_of);
        let entry = json!({ "namespace": namespace, "storagePolicy": policy, "rule": rule });
        if !stored.contains(&entry) {
            stored.push(entry);
        }
    }

    explanation["storedIn"] = Value::Array(stored);
}

fn stored(output: &Output, rule: Value, series: &[Labels]) -> Value {
    json!({
        "rule": rule,
        "storagePolicy": output.policy.to_string(),
        "stored": series.iter().map(shown).collect::<Vec<_>>(),
    })
}

/// A trial of rules against the existing series.
#[derive(Debug)]
pub struct DryRun {
    filters: Vec<Filter>,
    rules: RuleSet,
    problems: Vec<String>,
    matched: u64,
    dropped: u64,
    results: HashSet<u64>,
    examples: Vec<Value>,
    is_complete: bool,
}

impl DryRun {
    /// Reads `{"mappingRule":{...}}` or `{"rollupRule":{...}}` with a rule in R2's format. `None`
    /// for any other body, since rules can also be written as in the configuration.
    pub fn of_r2(body: &[u8], policies: &Policies) -> Result<Option<Self>, AdminError> {
        let Ok(requested) = view::parse::<Value>(body) else { return Ok(None) };
        let rules = match (requested.get("mappingRule"), requested.get("rollupRule")) {
            (Some(rule), None) if !is_of_config(rule) => {
                let rule: MappingRule = view::parse(rule.to_string().as_bytes())?;
                Rules { mapping: vec![convert::mapping(&rule)?], rollup: Vec::new() }
            }
            (None, Some(rule)) if !is_of_config(rule) => {
                let rule: RollupRule = view::parse(rule.to_string().as_bytes())?;
                Rules { mapping: Vec::new(), rollup: convert::rollup(&rule)? }
            }
            _ => return Ok(None),
        };
        Self::new(&rules, policies).map(Some)
    }

    /// Starts a dry run. Fails if there are no rules or too many.
    pub fn new(rules: &Rules, policies: &Policies) -> Result<Self, AdminError> {
        let mapping = rules.mapping.iter().map(|rule| (&rule.filter, &rule.policies));
        let rollup = rules.rollup.iter().map(|rule| (&rule.filter, &rule.policies));
        let mut filters = Vec::new();
        let mut wanted = Vec::new();
        for (filter, policies) in mapping.chain(rollup) {
            if !filters.contains(filter) {
                filters.push(filter.clone());
            }
            wanted.extend_from_slice(policies);
        }

        if filters.is_empty() || filters.len() > FILTERS_MAX {
            return Err(AdminError::bad_request(format!(
                "{} rules with different filters, expected 1 to {FILTERS_MAX}, as in the \
                 configuration, {{\"mappingRule\":{{\"filter\":\"app:nginx*\",\"storagePolicies\":\
                 [\"1m:40d\"]}}}} or {{\"rollupRule\":{{...}}}}",
                filters.len()
            )));
        }

        wanted.sort_unstable();
        wanted.dedup();

        let missing = wanted.iter().filter(|policy| !policies.all.contains(policy));
        let problems =
            missing.map(|policy| format!("no aggregated namespace has {policy}: create it first"));
        let mapping = &rules.mapping;
        let rollup = &rules.rollup;

        Ok(Self {
            filters,
            problems: problems.collect(),
            rules: RuleSet::new(mapping, rollup, &[], &wanted).map_err(AdminError::bad_request)?,
            matched: 0,
            dropped: 0,
            results: HashSet::new(),
            examples: Vec::new(),
            is_complete: true,
        })
    }

    /// For each filter, matchers that select a superset of the series it matches.
    #[must_use]
    pub fn matchers(&self) -> Vec<Vec<Matcher>> {
        self.filters.iter().map(conditions).collect()
    }

    /// Tries the rules on a series that the `at`th of [`Self::matchers`] found.
    pub fn try_on(&mut self, series: &Labels, at: usize) {
        let (before, this) = self.filters.split_at(at);
        if !this[0].matches(series) || before.iter().any(|filter| filter.matches(series)) {
            return;
        }

        self.matched += 1;
        let plan = self.rules.plan(series);
        self.dropped += u64::from(!plan.keep_raw);

        let is_example = self.examples.len() < EXAMPLES;
        let mut stored = Vec::new();

        for output in &plan.outputs {
            for labels in output.stored() {
                if self.results.len() < RESULTS_MAX {
                    let mut hasher = DefaultHasher::new();
                    (output.policy, &labels).hash(&mut hasher);
                    self.results.insert(hasher.finish());
                } else {
                    self.is_complete = false;
                }
                if is_example {
                    let policy = output.policy.to_string();
                    stored.push(json!({ "storagePolicy": policy, "labels": shown(&labels) }));
                }
            }
        }

        if is_example {
            self.examples.push(json!({ "series": shown(series), "stored": stored }));
        }
    }

    /// Records that there are more series than it was tried on.
    pub fn set_incomplete(&mut self) {
        self.is_complete = false;
    }

    /// How many series match, how many result, and examples.
    #[must_use]
    pub fn report(self) -> Value {
        json!({
            "seriesMatched": self.matched,
            "seriesResulting": self.results.len(),
            "originalsDropped": self.dropped,
            "isComplete": self.is_complete,
            "examples": self.examples,
            "problems": self.problems,
        })
    }
}

/// Whether a rule is written as in the configuration, not as R2's endpoints take it.
fn is_of_config(rule: &Value) -> bool {
    let policies = rule.get("storagePolicies").and_then(Value::as_array);
    ["transforms", "aggregations", "drop"].iter().any(|key| rule.get(key).is_some())
        || policies.is_some_and(|policies| policies.iter().any(Value::is_object))
}

fn conditions(filter: &Filter) -> Vec<Matcher> {
    let matchers = filter.conditions().iter().map(|condition| {
        let pattern = condition.pattern.to_string();
        let is_value = !pattern.contains(['*', '?', '[', '{', '!']);
        let (op, value) =
            if is_value { (MatchOp::Equal, pattern) } else { (MatchOp::NotEqual, String::new()) };
        Matcher::new(op, condition.name.as_str(), value)
    });
    matchers.collect()
}

#[cfg(test)]
mod tests;
