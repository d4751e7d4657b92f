//! Rules that say where a path's samples go, as M3 reads them from `carbon.ingester.rules`.
//!
//! The first rule that matches decides, unless it has `continue: true`. Then the next one that
//! matches decides as well.

use m3_metric::StoragePolicy;
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex, TooExpensive};
use serde::{Deserialize, Serialize};

/// The pattern that M3's users write to match every path.
const EVERYTHING: &str = ".*";
/// The aggregation of a rule that names none.
const KIND_DEFAULT: &str = "Mean";

/// A rule in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RuleDocument {
    /// Paths in which this regular expression matches somewhere.
    pub pattern: String,
    /// Paths that contain this text; instead of `pattern`.
    pub contains: String,
    /// Whether later rules are tried too.
    #[serde(rename = "continue")]
    pub goes_on: bool,
    pub aggregation: AggregationDocument,
    /// The namespaces that get the samples.
    pub policies: Vec<PolicyDocument>,
}

/// How a rule aggregates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AggregationDocument {
    /// Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The name of one of M3's aggregations; defaults to mean.
    #[serde(rename = "type")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
}

/// The resolution and the retention of an aggregated namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyDocument {
    /// Time between samples, as in `10s`.
    pub resolution: String,
    /// How long samples are kept, as in `48h`.
    pub retention: String,
}

/// Where samples go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// To the downsampler, which gets their aggregations from [`Rules::aggregations_of`].
    Downsampler,
    /// Unaggregated, into the aggregated namespaces with these policies.
    Namespaces(Vec<StoragePolicy>),
}

/// How the samples of a rule are aggregated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aggregated {
    /// The aggregation's name, which the caller has to validate.
    pub kind: String,
    /// The policies of the target namespaces. If empty, all aggregated namespaces.
    pub policies: Vec<StoragePolicy>,
}

/// An invalid carbon rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("carbon.ingester.rules, rule {rule}: {why}")]
pub struct RuleError {
    /// The number of the rule, from 1.
    pub rule: usize,
    pub why: RuleProblem,
}

/// Why a carbon rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleProblem {
    #[error("pattern {pattern:?} is not a valid regular expression: {why}")]
    Regex { pattern: String, why: String },
    #[error("it has both pattern {pattern:?} and contains {contains:?}; make two rules of them")]
    PatternAndContains { pattern: String, contains: String },
    #[error(
        "it has no policies; name the resolution and the retention of the aggregated namespaces \
         that get its samples"
    )]
    NoPolicies,
    #[error(
        "resolution {:?} and retention {:?} must be positive durations, as in 10s and 48h",
        .0.resolution, .0.retention
    )]
    Policy(PolicyDocument),
    #[error("policy {0} is listed twice")]
    DuplicatePolicy(StoragePolicy),
    #[error(
        "policies {0} and {1} differ in resolution, which only aggregation can give them; enable \
         it or make two rules"
    )]
    MixedResolutions(StoragePolicy, StoragePolicy),
    #[error("more than {} different targets", u16::MAX)]
    TooManyTargets,
}

/// Validated rules.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Rule>,
    targets: Vec<Target>,
}

#[derive(Clone, Debug)]
struct Rule {
    matches: Matches,
    goes_on: bool,
    target: u16,
    aggregated: Option<Aggregated>,
}

#[derive(Clone, Debug)]
enum Matches {
    Everything,
    Pattern(Regex),
    Contains(String),
}

impl Matches {
    /// False if the budget is used up.
    fn holds(&self, path: &str, budget: &Budget) -> bool {
        match self {
            Self::Everything => true,
            Self::Pattern(pattern) => pattern.is_match(path, budget) == Ok(true),
            Self::Contains(text) => path.contains(text.as_str()),
        }
    }
}

/// What M3 does without rules: every path to all aggregated namespaces, by its mean.
impl Default for Rules {
    fn default() -> Self {
        let aggregated = Some(Aggregated { kind: KIND_DEFAULT.to_owned(), policies: Vec::new() });
        let rule = Rule { matches: Matches::Everything, goes_on: false, target: 0, aggregated };
        Self { rules: vec![rule], targets: vec![Target::Downsampler] }
    }
}

impl Rules {
    /// Validates rules. An empty list gives [`Rules::default`].
    ///
    /// # Errors
    /// The first rule that M3 would reject.
    pub fn new(documents: &[RuleDocument]) -> Result<Self, RuleError> {
        if documents.is_empty() {
            return Ok(Self::default());
        }

        let mut rules = Vec::new();
        let mut targets = Vec::new();
        for (number, document) in (1..).zip(documents) {
            let reject = |why| RuleError { rule: number, why };
            let matches = read_matches(document).map_err(reject)?;
            let (target, aggregated) = read_target(document).map_err(reject)?;
            let known = targets.iter().position(|known| *known == target);
            let at = known.unwrap_or_else(|| {
                targets.push(target);
                targets.len().saturating_sub(1)
            });
            let target = u16::try_from(at).map_err(|_| reject(RuleProblem::TooManyTargets))?;
            rules.push(Rule { matches, goes_on: document.goes_on, target, aggregated });
        }

        Ok(Self { rules, targets })
    }

    /// The distinct targets of all rules.
    #[must_use]
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Every aggregation that a rule names.
    pub fn aggregations(&self) -> impl Iterator<Item = &Aggregated> {
        self.rules.iter().filter_map(|rule| rule.aggregated.as_ref())
    }

    /// The aggregations that the downsampler computes for `path`.
    #[must_use]
    pub fn aggregations_of(&self, path: &str) -> Vec<&Aggregated> {
        // The path was within the limit when it was written.
        let budget = Budget::unlimited();
        self.deciding(path, &budget).filter_map(|rule| rule.aggregated.as_ref()).collect()
    }

    fn deciding(&self, path: &str, budget: &Budget) -> impl Iterator<Item = &Rule> {
        let mut is_decided = false;
        self.rules
            .iter()
            .filter(|rule| rule.matches.holds(path, budget))
            .take_while(move |rule| !std::mem::replace(&mut is_decided, !rule.goes_on))
    }

    /// Where the samples of `path` go.
    pub fn targets_of(&self, path: &str) -> Result<Targets, TooExpensive> {
        let budget = Budget::default();
        let mut found = Targets::default();
        for rule in self.deciding(path, &budget) {
            if !found.iter().any(|target| target == usize::from(rule.target)) {
                match found.first {
                    None => found.first = Some(rule.target),
                    Some(_) => found.more.push(rule.target),
                }
            }
        }

        budget.check().map(|()| found)
    }
}

/// Distinct indices into [`Rules::targets`]. Most paths have one, which needs no allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    first: Option<u16>,
    more: Vec<u16>,
}

impl Targets {
    /// Whether no rule matches the path.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    /// Indices into [`Rules::targets`].
    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.first.iter().chain(&self.more).map(|target| usize::from(*target))
    }
}

fn read_matches(document: &RuleDocument) -> Result<Matches, RuleProblem> {
    let RuleDocument { pattern, contains, .. } = document;
    match (pattern.as_str(), contains.as_str()) {
        ("" | EVERYTHING, "") => Ok(Matches::Everything),
        ("", text) => Ok(Matches::Contains(text.to_owned())),
        (pattern, "") => {
            let reject = |why| RuleProblem::Regex { pattern: pattern.to_owned(), why };
            let compiled = Regex::new(pattern, Anchor::Anywhere, Captures::Drop);
            compiled.map(Matches::Pattern).map_err(|error| reject(error.to_string()))
        }
        _ => Err(RuleProblem::PatternAndContains {
            pattern: pattern.clone(),
            contains: contains.clone(),
        }),
    }
}

fn read_target(document: &RuleDocument) -> Result<(Target, Option<Aggregated>), RuleProblem> {
    let mut policies: Vec<StoragePolicy> =
        document.policies.iter().map(read_policy).collect::<Result<_, _>>()?;
    if policies.is_empty() {
        return Err(RuleProblem::NoPolicies);
    }

    let AggregationDocument { enabled, kind } = &document.aggregation;
    let is_aggregated = enabled.unwrap_or(true);
    policies.sort_unstable();

    for two in policies.windows(2) {
        if two[0] == two[1] {
            return Err(RuleProblem::DuplicatePolicy(two[0]));
        }
        if !is_aggregated && two[0].resolution_ns != two[1].resolution_ns {
            return Err(RuleProblem::MixedResolutions(two[0], two[1]));
        }
    }

    if !is_aggregated {
        return Ok((Target::Namespaces(policies), None));
    }
    let kind = kind.clone().unwrap_or_else(|| KIND_DEFAULT.to_owned());
    Ok((Target::Downsampler, Some(Aggregated { kind, policies })))
}

fn read_policy(document: &PolicyDocument) -> Result<StoragePolicy, RuleProblem> {
    let PolicyDocument { resolution, retention } = document;
    let read = format!("{resolution}:{retention}").parse().ok();
    let is_good = |policy: &StoragePolicy| policy.resolution_ns > 0 && policy.retention_ns > 0;
    read.filter(is_good).ok_or_else(|| RuleProblem::Policy(document.clone()))
}
