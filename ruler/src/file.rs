//! Prometheus' rule files: their types, parsing, validation, and writing them back.
//!
//! `yaml` turns the text into a tree, `parse` turns that into groups, and `write` does the reverse.
//!
//! Always holds: the expressions and templates of a parsed group are valid, and parsing what was
//! written gives equal groups.

use std::collections::BTreeMap;
use std::fmt;

mod error;
mod parse;
#[cfg(test)]
mod tests;
mod write;

pub use error::{FileError, Problem, Reason};
pub use parse::{parse_file, parse_group, parse_group_within};
pub use write::{write_file, write_group, write_namespaces, written_groups, written_name};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    pub interval_ms: Option<i64>,
    /// `query_offset`, vmalert's `eval_delay` or Mimir's `evaluation_delay`.
    pub query_offset_ms: Option<i64>,
    /// vmalert's `eval_offset`: where in each interval the group runs.
    pub eval_offset_ms: Option<i64>,
    /// The most series or alerts of each rule; 0 for no limit.
    pub limit: usize,
    /// Thanos' `partial_response_strategy: warn`.
    pub allows_partial_data: bool,
    pub labels: BTreeMap<String, String>,
    pub rules: Vec<Rule>,
}

impl Group {
    /// The group's labels, overridden by those of `rule`.
    #[must_use]
    pub fn labels_of(&self, rule: &Rule) -> BTreeMap<String, String> {
        self.labels.clone().into_iter().chain(rule.labels.clone()).collect()
    }
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum RuleKind {
    Recording,
    Alerting,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    pub kind: RuleKind,
    /// The value of `record` or `alert`.
    pub name: String,
    pub expr: String,
    pub for_ms: i64,
    pub keep_firing_for_ms: i64,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

/// The content of a valid text, and what was ignored in it.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed<T> {
    pub value: T,
    pub warnings: Vec<Problem>,
}

/// A name and labels that several rules have, so that their results may collide.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Duplicate {
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

impl fmt::Display for Duplicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "several rules have the name {:?} and the labels {:?}", self.name, self.labels)
    }
}

/// What promtool's lint `duplicate-rules` finds in the groups of a file.
#[must_use]
pub fn find_duplicates(groups: &[Group]) -> Vec<Duplicate> {
    let mut counts = BTreeMap::new();
    for group in groups {
        for rule in &group.rules {
            let key = Duplicate { name: rule.name.clone(), labels: group.labels_of(rule) };
            *counts.entry(key).or_insert(0) += 1;
        }
    }

    counts.into_iter().filter(|(_, count)| *count > 1).map(|(key, _)| key).collect()
}
