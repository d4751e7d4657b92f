//! The state of groups, rules and alerts as `/api/v1/rules` shows it, and the filters of that
//! endpoint. The JSON is that of Prometheus, and also travels between nodes.

use std::collections::BTreeMap;

use m3_metric::go_regex::{Budget, Captures, Regex, TooExpensive};
use m3_metric::{Labels, MatchOp, Matcher, Timestamp};
use m3_query::pattern::{self, PatternError};
use serde::{Deserialize, Serialize, Serializer};

use crate::compiled::CompiledGroup;
use crate::file::{Rule, RuleKind};

/// `lastEvaluation` before the first one: the zero time of Go.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// Durations are in seconds, and times in RFC 3339.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    pub name: String,
    pub file: String,
    pub rules: Vec<RuleStatus>,
    #[serde(serialize_with = "serialize_seconds")]
    pub interval: f64,
    pub limit: usize,
    #[serde(serialize_with = "serialize_seconds")]
    pub evaluation_time: f64,
    pub last_evaluation: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleStatus {
    pub name: String,
    pub query: String,
    pub labels: BTreeMap<String, String>,
    pub health: Health,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_error: String,
    #[serde(serialize_with = "serialize_seconds")]
    pub evaluation_time: f64,
    pub last_evaluation: String,
    #[serde(rename = "type")]
    pub kind: RuleKind,
    #[serde(flatten)]
    pub alerting: Option<AlertingStatus>,
}

/// The fields that only an alerting rule has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AlertingStatus {
    pub state: AlertState,
    #[serde(serialize_with = "serialize_seconds")]
    pub duration: f64,
    #[serde(serialize_with = "serialize_seconds")]
    pub keep_firing_for: f64,
    pub annotations: BTreeMap<String, String>,
    /// `None` with `exclude_alerts`.
    pub alerts: Option<Vec<AlertStatus>>,
}

/// A pending or firing alert, also as `/api/v1/alerts` lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AlertStatus {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub state: AlertState,
    pub active_at: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_firing_since: Option<String>,
    pub value: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    #[default]
    Unknown,
    Ok,
    Err,
}

/// A rule has the highest state of its alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertState {
    Unknown,
    Inactive,
    Pending,
    Firing,
}

impl GroupStatus {
    /// A group that was not evaluated yet, or whose leader does not respond.
    #[must_use]
    pub fn unknown(compiled: &CompiledGroup, file: &str, default_interval_ms: i64) -> Self {
        let group = &compiled.header;
        let rules =
            compiled.rules.iter().map(|rule| RuleStatus::unknown(&rule.source, &rule.query));

        Self {
            name: group.name.clone(),
            file: file.into(),
            rules: rules.collect(),
            interval: seconds(group.interval_ms.unwrap_or(default_interval_ms)),
            limit: group.limit,
            evaluation_time: 0.0,
            last_evaluation: NEVER.into(),
        }
    }

    pub fn alerts(&self) -> impl Iterator<Item = &AlertStatus> {
        self.rules.iter().flat_map(RuleStatus::alerts)
    }
}

impl RuleStatus {
    pub(crate) fn unknown(rule: &Rule, query: &str) -> Self {
        Self {
            name: rule.name.clone(),
            query: query.into(),
            labels: rule.labels.clone(),
            health: Health::Unknown,
            last_error: String::new(),
            evaluation_time: 0.0,
            last_evaluation: NEVER.into(),
            kind: rule.kind,
            alerting: (rule.kind == RuleKind::Alerting).then(|| AlertingStatus {
                state: AlertState::Unknown,
                duration: seconds(rule.for_ms),
                keep_firing_for: seconds(rule.keep_firing_for_ms),
                annotations: rule.annotations.clone(),
                alerts: Some(Vec::new()),
            }),
        }
    }

    #[must_use]
    pub fn alerts(&self) -> &[AlertStatus] {
        self.alerting.as_ref().and_then(|rule| rule.alerts.as_deref()).unwrap_or_default()
    }
}

/// The parameters of `/api/v1/rules` that select rules. An empty list selects all.
#[derive(Default)]
pub struct Filter {
    /// `type`
    pub kind: Option<RuleKind>,
    /// `rule_name[]`
    pub rule_names: Vec<String>,
    /// `match[]`
    pub selectors: Vec<Selector>,
    pub exclude_alerts: bool,
    /// Limits the work of the patterns over all groups of a request.
    pub budget: Budget,
}

impl Filter {
    /// What is left of `group`. `None` if that is no rule, since Prometheus omits such a group.
    pub fn apply(&self, mut group: GroupStatus) -> Result<Option<GroupStatus>, TooExpensive> {
        for mut rule in std::mem::take(&mut group.rules) {
            if self.exclude_alerts
                && let Some(alerting) = &mut rule.alerting
            {
                alerting.alerts = None;
            }
            if self.matches(&rule)? {
                group.rules.push(rule);
            }
        }
        Ok((!group.rules.is_empty()).then_some(group))
    }

    fn matches(&self, rule: &RuleStatus) -> Result<bool, TooExpensive> {
        let has_name = self.rule_names.is_empty() || self.rule_names.contains(&rule.name);
        if !has_name || self.kind.is_some_and(|kind| kind != rule.kind) {
            return Ok(false);
        }

        for selector in &self.selectors {
            if selector.matches(&rule.labels, &self.budget)? {
                return Ok(true);
            }
        }
        Ok(self.selectors.is_empty())
    }
}

/// One `match[]`. It applies to the labels in a rule's definition, with templates unexpanded.
pub struct Selector(Vec<(Matcher, Option<Regex>)>);

impl Selector {
    pub fn new(matchers: &[Matcher]) -> Result<Self, PatternError> {
        let compiled = matchers.iter().map(|matcher| {
            let is_regex = matches!(matcher.op, MatchOp::Regex | MatchOp::NotRegex);
            let regex = is_regex.then(|| pattern::compile(&matcher.value, Captures::Drop));
            Ok((matcher.clone(), regex.transpose()?))
        });
        compiled.collect::<Result<_, _>>().map(Self)
    }

    fn matches(
        &self,
        labels: &BTreeMap<String, String>,
        budget: &Budget,
    ) -> Result<bool, TooExpensive> {
        for (matcher, regex) in &self.0 {
            let value = labels.get(&matcher.name).map_or("", String::as_str);
            let is_match = match regex {
                Some(regex) => regex.is_match(value, budget)?,
                None => value == matcher.value,
            };
            if is_match != matches!(matcher.op, MatchOp::Equal | MatchOp::Regex) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub(crate) fn label_map(labels: &Labels) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

pub(crate) fn rfc3339(time_ms: i64) -> String {
    Timestamp::from_ms_saturating(time_ms).to_string()
}

pub(crate) fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

/// Go's `FormatFloat(value, 'e', -1, 64)`.
pub(crate) fn scientific(value: f64) -> String {
    let text = format!("{value:e}");
    match text.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) => format!("{digits}e{exponent:+03}"),
        _ => format!("{value:+}").replace("inf", "Inf"),
    }
}

/// Writes `60` as Go does, since some clients read it into an integer and reject `60.0`.
fn serialize_seconds<S: Serializer>(seconds: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if seconds.fract() == 0.0 {
        serializer.serialize_i64(*seconds as i64)
    } else {
        serializer.serialize_f64(*seconds)
    }
}
