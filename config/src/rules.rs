//! `coordinator.downsample.rules`: M3's mapping and rollup rules.

use super::findings::{bad_value, unknown_in};
use super::yaml::{self, Node, SettingErrors, Tree};
use super::{ConfigError, document};
use m3_aggregator::rules::document::{MappingDocument, RollupDocument, name_of};
use m3_aggregator::rules::{RuleError, RuleKind};
use m3_aggregator::{Rules, RulesDocument};
use m3_yaml::nearest;
use serde::de::DeserializeOwned;
use std::path::Path;

/// The keys below [`super::schema`]'s key for the rules.
const LISTS: [&str; 2] = ["mappingRules", "rollupRules"];
/// The keys around the rules in a configuration.
const AROUND: [&str; 3] = ["coordinator", "downsample", "rules"];
/// What errors call a text that came over HTTP.
const BODY: &str = "body";

/// Reads and checks the rules below `key`.
pub(super) fn read(key: &str, tree: &Tree) -> Result<RulesDocument, ConfigError> {
    let entries = match &tree.node {
        Node::Null => return Ok(RulesDocument::default()),
        Node::Map(entries) => entries,
        _ => return Err(bad_value(tree, key, &format!("the keys {}", LISTS.join(" and ")))),
    };

    let mut document = RulesDocument::default();
    for entry in entries.iter() {
        let list = || items(&format!("{key}.{}", entry.key), &entry.value);
        match entry.key.as_str() {
            "mappingRules" => document.mapping_rules = read_list(list()?, mapping)?,
            "rollupRules" => document.rollup_rules = read_list(list()?, rollup)?,
            _ => return Err(unknown_in(key, entry, &LISTS)),
        }
    }

    Ok(document)
}

/// Reads rules that were copied out of a configuration: a list or a single rule, with or without
/// the enclosing keys.
pub fn read_pasted(text: &str) -> Result<Rules, ConfigError> {
    let mut tree = &yaml::parse_verbatim(Path::new(BODY), text)?;
    while let Some(inside) = tree.child(&AROUND) {
        tree = inside;
    }

    let document = if tree.child(&LISTS).is_some() {
        read(AROUND[2], tree)?
    } else {
        let tree = tree.child(&["mappingRule", "rollupRule"]).unwrap_or(tree);
        let rules = match &tree.node {
            Node::List(items) => &items[..],
            _ => std::slice::from_ref(tree),
        };
        let mut document = RulesDocument::default();
        for (index, rule) in rules.iter().enumerate() {
            if is_rollup(rule) {
                document.rollup_rules.push(rollup(rule, index)?);
            } else {
                document.mapping_rules.push(mapping(rule, index)?);
            }
        }

        document
    };
    Ok(document.read().expect("each of its rules was checked"))
}

/// Only rollup rules have the key `transforms`, which may be misspelled.
fn is_rollup(rule: &Tree) -> bool {
    rule.entries().iter().any(|entry| nearest(&entry.key, ["transforms"]).is_some())
}

/// The items of a list, which may be empty.
pub(super) fn items<'a>(key: &str, tree: &'a Tree) -> Result<&'a [Tree], ConfigError> {
    match &tree.node {
        Node::Null => Ok(&[]),
        Node::List(items) => Ok(items),
        _ => Err(bad_value(tree, key, "a list")),
    }
}

fn read_list<T>(
    items: &[Tree],
    read: fn(&Tree, usize) -> Result<T, ConfigError>,
) -> Result<Vec<T>, ConfigError> {
    items.iter().enumerate().map(|(index, item)| read(item, index)).collect()
}

fn mapping(tree: &Tree, index: usize) -> Result<MappingDocument, ConfigError> {
    let rule: MappingDocument = read_rule(RuleKind::Mapping, tree, index)?;
    rule.read(index).map_err(|error| rule_error(tree, &error))?;
    Ok(rule)
}

fn rollup(tree: &Tree, index: usize) -> Result<RollupDocument, ConfigError> {
    let rule: RollupDocument = read_rule(RuleKind::Rollup, tree, index)?;
    rule.read(index).map_err(|error| rule_error(tree, &error))?;
    Ok(rule)
}

fn read_rule<T: DeserializeOwned>(
    kind: RuleKind,
    tree: &Tree,
    index: usize,
) -> Result<T, ConfigError> {
    document::read(tree, || {
        let name = name_of(&tree.child(&["name"]).map(Tree::describe).unwrap_or_default(), index);
        format!("{kind} {name:?}")
    })
}

fn rule_error(tree: &Tree, error: &RuleError) -> ConfigError {
    ConfigError::Rule {
        location: tree.location_of(&error.problem.keys(), error.entry),
        rule: format!("{} {:?}", error.kind, error.name),
        words: error.problem.to_string(),
    }
}
