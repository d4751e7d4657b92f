//! Reads relabeling rules: a list, alone or under the key `metric_relabel_configs`.
//!
//! Values are read as Prometheus reads them: `1.0` and `yes` are text, a key without a value is
//! empty, and `${1}` is no variable.

use super::yaml::{self, Entry, Located, Node, SettingErrors, Tree};
use super::{ConfigError, nearest};
use m3_coordinator::relabel::{RuleConfig, Rules};
use serde_json::{Value, json};
use std::path::Path;

const SECTION: &str = "metric_relabel_configs";
/// The same rules in the configuration of a remote write, which is what the web UI suggests.
const SENDERS_SECTION: &str = "write_relabel_configs";
const KEYS: [&str; 7] =
    ["source_labels", "separator", "regex", "modulus", "target_label", "replacement", "action"];

/// The rules in `text`; `None` if it has nothing, not even an empty list. `file` is its name in
/// errors.
pub fn read(file: &Path, text: &str) -> Result<Option<Rules>, ConfigError> {
    let tree = yaml::parse_verbatim(file, text)?;
    let mut list = &tree;
    for entry in tree.entries() {
        if ![SECTION, SENDERS_SECTION].contains(&entry.key.as_str()) || tree.entries().len() > 1 {
            let words = format!("expected a list of rules, alone or under {SECTION}");
            return Err(invalid(entry, format!("unexpected key {}", entry.key), words));
        }
        list = &entry.value;
    }

    let items = match &list.node {
        Node::Null => return Ok(None),
        Node::List(items) => items,
        _ => return Err(list.bad_value(SECTION, "a list of rules, each after a dash")),
    };

    compile(items).map(Some)
}

/// Validates a list of rules inside the configuration.
pub(super) fn read_list(items: &[Tree]) -> Result<Vec<RuleConfig>, ConfigError> {
    Ok(compile(items)?.configs().cloned().collect())
}

pub(super) fn print_list(rules: &[RuleConfig]) -> Value {
    let print = |rule: &RuleConfig| {
        json!({ "action": rule.action, "source_labels": rule.source_labels,
            "separator": rule.separator, "regex": rule.regex, "modulus": rule.modulus,
            "target_label": rule.target_label, "replacement": rule.replacement })
    };
    rules.iter().map(print).collect()
}

fn compile(items: &[Tree]) -> Result<Rules, ConfigError> {
    let mut rules = Rules::default();
    for (item, number) in items.iter().zip(1..) {
        let rule = format!("rule {number}");
        rules.push(read_rule(item, &rule)?).map_err(|error| ConfigError::Rule {
            location: item.location(),
            rule,
            words: error.to_string(),
        })?;
    }

    Ok(rules)
}

fn read_rule(item: &Tree, name: &str) -> Result<RuleConfig, ConfigError> {
    let Node::Map(entries) = &item.node else {
        return Err(item.bad_value(name, "keys such as source_labels and action"));
    };

    let mut rule = RuleConfig::default();
    for entry in entries.iter() {
        let key = entry.key.as_str();
        let value = &entry.value;
        let text_of = |value: &Tree| match value.text() {
            Some(text) => Ok(text.to_owned()),
            None => Err(value.bad_value(key, "a text; put it in quotes if it begins with [ or {")),
        };

        match (key, &value.node) {
            ("source_labels", Node::Null) | ("modulus", Node::Null) => {}
            ("source_labels", Node::List(names)) => {
                rule.source_labels = names.iter().map(text_of).collect::<Result<_, _>>()?;
            }
            ("source_labels", _) => return Err(value.bad_value(key, "a list, as in [job]")),
            ("modulus", _) => {
                let modulus = value.canonical().parse();
                rule.modulus = modulus.map_err(|_| value.bad_value(key, "a positive integer"))?;
            }
            ("separator", _) => rule.separator = text_of(value)?,
            ("regex", _) => rule.regex = text_of(value)?,
            ("target_label", _) => rule.target_label = text_of(value)?,
            ("replacement", _) => rule.replacement = text_of(value)?,
            ("action", _) => rule.action = text_of(value)?,
            _ => {
                let hint = match nearest(key, KEYS) {
                    Some(nearest) => format!("did you mean {nearest}?"),
                    None => format!("expected one of {}", KEYS.join(", ")),
                };
                return Err(invalid(entry, name.to_owned(), format!("unknown key {key}; {hint}")));
            }
        }
    }

    Ok(rule)
}

fn invalid(entry: &Entry, rule: String, words: String) -> ConfigError {
    ConfigError::Rule { location: entry.location(), rule, words }
}

#[cfg(test)]
mod tests;
