//! Rules as R2's clients send and see them: M3's JSON.
//!
//! Reading is as tolerant as M3's: fields may be missing or null, and unknown ones are ignored.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use m3_aggregator::Aggregation;
use m3_metric::StoragePolicy;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// What a mapping rule and a rollup rule have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Head {
    /// The rule's id, given by this node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// A name that no other live rule of its kind has in the namespace.
    pub name: String,
    pub tombstoned: bool,
    /// When this state took effect, in milliseconds since the epoch.
    #[serde(skip_serializing_if = "is_zero")]
    pub cutover_millis: i64,
    /// The series that the rule matches: `label:glob label:glob`.
    pub filter: String,
    /// Labels that the results get.
    pub tags: Vec<Tag>,
    /// Who made the change; empty, because this node knows no users.
    pub last_updated_by: String,
    /// When the change was made, in milliseconds since the epoch.
    pub last_updated_at_millis: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// A rule that stores single series in aggregated namespaces, or drops them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MappingRule {
    #[serde(flatten)]
    pub head: Head,
    /// Names of aggregations; none are those that the metric's kind has by default.
    #[serde(serialize_with = "null_if_none", deserialize_with = "none_if_null")]
    pub aggregation: Vec<String>,
    /// Where to store, as `resolution:retention`.
    pub storage_policies: Vec<String>,
    /// 0 drops nothing, 1 drops in any case, 2 drops if no other rule matches.
    pub drop_policy: u32,
}

/// A rule that makes new series out of many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RollupRule {
    #[serde(flatten)]
    pub head: Head,
    /// What to compute, and where to store it.
    pub targets: Vec<Target>,
    /// Whether the original series are stored too.
    pub keep_original: bool,
}

/// One pipeline of a rollup rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Target {
    /// What happens to the values, in this order.
    pub pipeline: Vec<Operation>,
    /// Where to store, as `resolution:retention`.
    pub storage_policies: Vec<String>,
    /// Whether late samples correct values that were stored. Here they always do.
    pub resend_enabled: bool,
}

/// One step of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Aggregates each series by itself, by this aggregation.
    Aggregation(String),
    /// Transforms successive values, by this transformation.
    Transformation(String),
    /// Aggregates many series into one.
    Rollup(Rollup),
}

/// The step that makes a new series.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rollup {
    /// 0 keeps the labels in `tags`, 1 keeps all others.
    #[serde(rename = "type")]
    pub kind: u32,
    /// The new series' name; `{{ .MetricName }}` stands for the old one.
    pub new_name: String,
    /// Names of labels.
    pub tags: Vec<String>,
    /// Names of aggregations; none are those that the metric's kind has by default.
    #[serde(serialize_with = "null_if_none", deserialize_with = "none_if_null")]
    pub aggregation: Vec<String>,
}

/// M3 shows no aggregations as null.
fn null_if_none<S: Serializer>(names: &[String], to: S) -> Result<S::Ok, S::Error> {
    (!names.is_empty()).then_some(names).serialize(to)
}

fn none_if_null<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// A label that a rule adds.
///
/// M3 writes `{"Name":"...","Value":"..."}` with both in base64. That is read and written here too;
/// `{"name":"...","value":"..."}` is read as plain text, as in M3's YAML.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tag {
    pub name: String,
    pub value: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EncodedTag {
    name: String,
    value: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum GivenTag {
    Encoded(EncodedTag),
    Plain { name: String, value: String },
}

impl Serialize for Tag {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let encode = |text: &str| BASE64.encode(text);
        EncodedTag { name: encode(&self.name), value: encode(&self.value) }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Tag {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let decode = |text: &str| {
            let bytes = BASE64.decode(text).ok();
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
                serde::de::Error::custom(format!(
                    "{text:?} of a tag is not base64; {{\"name\":...,\"value\":...}} takes plain text"
                ))
            })
        };
        Ok(match GivenTag::deserialize(from)? {
            GivenTag::Plain { name, value } => Self { name, value },
            GivenTag::Encoded(tag) => Self { name: decode(&tag.name)?, value: decode(&tag.value)? },
        })
    }
}

/// A kind of rule.
pub trait Rule: Clone + Default + PartialEq + Serialize + DeserializeOwned {
    /// The kind in texts.
    const KIND: &'static str;
    /// M3's name of the type, for texts about missing fields.
    const TYPE: &'static str;
    /// The JSON field of a list of such rules.
    const LIST: &'static str;

    /// The fields that both kinds of rules have.
    fn head(&self) -> &Head;
    fn head_mut(&mut self) -> &mut Head;
    /// Normalizes policies, aggregations and label names to the form that M3 shows. Invalid ones
    /// stay as they are.
    fn make_canonical(&mut self);
    /// The rule as M3 shows it once it is deleted.
    fn tombstoned(&self) -> Self;
    /// The first required field that is missing.
    fn missing(given: &Value) -> Option<String>;
}

impl Rule for MappingRule {
    const KIND: &'static str = "mapping rule";
    const TYPE: &'static str = "MappingRule";
    const LIST: &'static str = "mappingRules";

    fn head(&self) -> &Head {
        &self.head
    }

    fn head_mut(&mut self) -> &mut Head {
        &mut self.head
    }

    fn make_canonical(&mut self) {
        canonical_aggregations(&mut self.aggregation);
        canonical_policies(&mut self.storage_policies);
    }

    fn tombstoned(&self) -> Self {
        Self { head: self.head.clone(), ..Self::default() }
    }

    fn missing(_: &Value) -> Option<String> {
        None
    }
}

impl Rule for RollupRule {
    const KIND: &'static str = "rollup rule";
    const TYPE: &'static str = "RollupRule";
    const LIST: &'static str = "rollupRules";

    fn head(&self) -> &Head {
        &self.head
    }

    fn head_mut(&mut self) -> &mut Head {
        &mut self.head
    }

    fn make_canonical(&mut self) {
        for target in &mut self.targets {
            canonical_policies(&mut target.storage_policies);
            for operation in &mut target.pipeline {
                match operation {
                    Operation::Rollup(rollup) => {
                        canonical_aggregations(&mut rollup.aggregation);
                        rollup.tags.sort_unstable();
                    }
                    Operation::Aggregation(name) => {
                        if let Ok(aggregation) = name.parse::<Aggregation>() {
                            *name = aggregation.name().to_string();
                        }
                    }
                    Operation::Transformation(_) => {}
                }
            }
        }
    }

    fn tombstoned(&self) -> Self {
        Self { head: self.head.clone(), ..Self::default() }
    }

    fn missing(given: &Value) -> Option<String> {
        let Some(targets) = given.get("targets").and_then(Value::as_array) else {
            return Some("targets".to_string());
        };
        let missing = targets.iter().position(|target| target.get("storagePolicies").is_none());
        missing.map(|at| format!("targets[{at}].storagePolicies"))
    }
}

/// `60s:48h` is `1m:2d`.
fn canonical_policies(texts: &mut [String]) {
    for text in texts {
        if let Ok(policy) = text.parse::<StoragePolicy>() {
            *text = policy.to_string();
        }
    }
}

/// Deduplicates and sorts names in M3's order, in which two quantiles were appended later.
fn canonical_aggregations(names: &mut Vec<String>) {
    let read: Result<Vec<Aggregation>, _> = names.iter().map(|name| name.parse()).collect();
    let Ok(mut read) = read else { return };
    read.sort_unstable_by_key(|one| (matches!(one, Aggregation::P25 | Aggregation::P75), *one));
    read.dedup();
    *names = read.iter().map(|aggregation| aggregation.name().to_string()).collect();
}

/// The latest state of a namespace's live rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RuleSet {
    #[serde(rename = "id")]
    pub namespace: String,
    /// Increases with every change.
    pub version: u64,
    /// When the last change took effect, in milliseconds since the epoch.
    pub cutover_millis: i64,
    /// By name.
    pub mapping_rules: Vec<MappingRule>,
    /// By name.
    pub rollup_rules: Vec<RollupRule>,
}

/// A rule namespace, which names the rules that a group of series follows. It is unrelated to
/// storage namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Namespace {
    pub id: String,
    /// The version of its rules when it was created or deleted.
    pub for_rule_set_version: u64,
    pub tombstoned: bool,
    /// Who created or deleted it; empty, because this node knows no users.
    pub last_updated_by: String,
    /// When it was created or deleted, in milliseconds since the epoch.
    pub last_updated_at_millis: i64,
}

/// Changes that are made together or not at all.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Update {
    #[serde(rename = "rulesetChanges")]
    pub changes: Changes,
    /// The version of the rules that the changes were made for.
    #[serde(rename = "rulesetVersion")]
    pub version: u64,
}

/// The changes of an [`Update`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Changes {
    /// The namespace; empty is the one in the path.
    pub namespace: String,
    pub mapping_rule_changes: Vec<Change<MappingRule>>,
    pub rollup_rule_changes: Vec<Change<RollupRule>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change<R> {
    /// `add`, `change` or `delete`.
    #[serde(default)]
    pub op: String,
    /// Which rule to delete or change.
    #[serde(rename = "ruleID")]
    pub id: Option<String>,
    /// The rule to add, or its new state.
    #[serde(rename = "ruleData")]
    pub rule: Option<R>,
}

/// Why a request body is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadBody {
    #[error("Malformed Json: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("Required: [{}]", .0.join(", "))]
    MissingFields(Vec<String>),
}

/// Parses a body, in which null is the same as absent.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, BadBody> {
    Ok(serde_json::from_value(value_of(body)?)?)
}

/// Parses a rule and checks that it has the fields M3 requires.
pub fn parse_rule<R: Rule>(body: &[u8]) -> Result<R, BadBody> {
    let value = value_of(body)?;
    let rule: R = serde_json::from_value(value.clone())?;
    let mut missing = Vec::new();
    for (name, text) in [("name", &rule.head().name), ("filter", &rule.head().filter)] {
        if text.is_empty() {
            missing.push(format!("{}.{name}", R::TYPE));
        }
    }

    missing.extend(R::missing(&value).map(|name| format!("{}.{name}", R::TYPE)));
    if missing.is_empty() {
        return Ok(rule);
    }
    Err(BadBody::MissingFields(missing))
}

fn value_of(body: &[u8]) -> Result<Value, BadBody> {
    let mut value = serde_json::from_slice(body)?;
    remove_nulls(&mut value);
    Ok(value)
}

/// Removes fields that are null. The depth is bounded by that of the parser.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
