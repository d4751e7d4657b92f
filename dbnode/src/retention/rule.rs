//! One entry of `retentionRules`. A [`Rule`] is valid, since it is checked when it is deserialized.

use super::label_value;
use m3_index::Matchers;
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex};
use m3_metric::policy::BadPolicy;
use m3_metric::promql_duration::{parse_ms, write_ms};
use m3_metric::{MatchOp, Matcher, Span, StoragePolicy};
use m3_query::promql::parse_any_selector;
use serde::{Deserialize, Serialize};
use std::fmt::{Display, from_fn};

/// The most rules. A read of old samples tries them in turn for each series.
pub const RULES_MAX: usize = 256;
const KEEP_MIN: Span = Span::from_s(1);
const KEEP_MAX: Span = Span::from_s(100 * 365 * 24 * 3600);

/// How long the raw samples of some series are kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "RuleDocument", into = "RuleDocument")]
pub struct Rule {
    pub selector: String,
    pub matchers: Vec<Matcher>,
    pub keep: Span,
    /// The aggregated namespaces that the series are downsampled to.
    pub then: Vec<StoragePolicy>,
    /// Whether the rule may hide any share of the stored bytes.
    pub force: bool,
    /// `keep` as it was written.
    keep_text: String,
    /// The pattern of each matcher. Unlike [`Matchers`], cores can share these.
    patterns: Vec<Option<Regex>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleDocument {
    selector: String,
    keep: String,
    #[serde(default)]
    then: Vec<String>,
    #[serde(default)]
    force: bool,
}

/// Why a rule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    #[error("selector: {0}; expected a series selector, as in '{{env=\"dev\"}}'")]
    Selector(String),
    #[error("keep is {0:?}, expected a duration from 1s to 100y, as in 7d")]
    Keep(String),
    #[error("then: {0}")]
    Policy(#[from] BadPolicy),
    #[error("then: {0} needs a resolution above zero and below its retention, as in 5m:1y")]
    Resolution(StoragePolicy),
    #[error("then: {policy} must have a longer retention than keep, which is {keep}")]
    NotLonger { policy: StoragePolicy, keep: String },
}

fn bad_selector(error: impl Display) -> RuleError {
    RuleError::Selector(error.to_string())
}

/// A retention as PromQL writes durations.
#[must_use]
pub fn duration_text(span: Span) -> String {
    from_fn(|f| write_ms(f, span.to_ms())).to_string()
}

impl TryFrom<RuleDocument> for Rule {
    type Error = RuleError;

    fn try_from(document: RuleDocument) -> Result<Self, RuleError> {
        let matchers = parse_any_selector(&document.selector).map_err(bad_selector)?;
        let compiled = Matchers::compile(&matchers).map_err(bad_selector)?;
        compiled.check_always_cheap(&Budget::default()).map_err(bad_selector)?;
        let pattern = |matcher: &Matcher| {
            let is_regex = matches!(matcher.op, MatchOp::Regex | MatchOp::NotRegex);
            is_regex.then(|| Regex::new(&matcher.value, Anchor::Whole, Captures::Drop)).transpose()
        };
        let patterns = matchers.iter().map(pattern).collect::<Result<_, _>>();
        let patterns = patterns.map_err(bad_selector)?;

        let keep = parse_ms(&document.keep).ok().map(Span::from_ms);
        let keep = keep.filter(|keep| (KEEP_MIN..=KEEP_MAX).contains(keep));
        let keep = keep.ok_or_else(|| RuleError::Keep(document.keep.clone()))?;

        let mut then = Vec::new();
        for text in &document.then {
            let policy: StoragePolicy = text.parse()?;
            if !(1..policy.retention_ns).contains(&policy.resolution_ns) {
                return Err(RuleError::Resolution(policy));
            }
            if policy.retention_ns <= keep.0 {
                return Err(RuleError::NotLonger { policy, keep: document.keep });
            }
            then.push(policy);
        }
        then.sort_unstable();
        then.dedup();

        let RuleDocument { selector, keep: keep_text, force, .. } = document;
        Ok(Self { selector, matchers, keep, then, force, keep_text, patterns })
    }
}

impl From<Rule> for RuleDocument {
    fn from(Rule { selector, keep_text, then, force, .. }: Rule) -> Self {
        let then = then.iter().map(ToString::to_string).collect();
        Self { selector, keep: keep_text, then, force }
    }
}

impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        (&self.matchers, self.keep, &self.then, self.force)
            == (&other.matchers, other.keep, &other.then, other.force)
    }
}

impl Rule {
    /// Whether the series with these canonical labels matches.
    pub(super) fn matches(&self, labels: &[u8]) -> bool {
        self.may_match(|name| Some(label_value(labels, name)))
    }

    /// Whether a series may match of which only some labels are known.
    pub(super) fn may_match<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.matchers.iter().zip(&self.patterns).all(|(matcher, pattern)| {
            let Some(value) = value_of(&matcher.name) else { return true };
            let fits = match pattern {
                Some(pattern) => pattern.is_match_unlimited(value),
                None => value == matcher.value,
            };
            fits == matches!(matcher.op, MatchOp::Equal | MatchOp::Regex)
        })
    }

    /// How long raw samples stay whose windows do not exist.
    pub(super) fn longest(&self) -> Span {
        self.then.iter().map(|policy| Span(policy.retention_ns)).fold(self.keep, Span::max)
    }
}
