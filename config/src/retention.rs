//! `retentionRules`: retention and downsampling by selector.

use super::findings::{bad_value, unknown_in};
use super::yaml::{self, Node, Tree};
use super::{ConfigError, document, rules};
use m3_dbnode::retention::{RULES_MAX, Rule};
use std::path::Path;

pub(super) const KEY: &str = "retentionRules";

pub(super) fn read(key: &str, tree: &Tree) -> Result<Vec<Rule>, ConfigError> {
    let items = rules::items(key, tree)?;
    if items.len() > RULES_MAX {
        return Err(bad_value(tree, key, &format!("at most {RULES_MAX} rules")));
    }

    let mut all: Vec<Rule> = Vec::new();
    for (item, number) in items.iter().zip(1..) {
        let name = || format!("retention rule {number}");
        let rule: Rule = document::read(item, name)?;

        // The author expects such a rule to keep samples, which the earlier one would remove.
        let shadows = |other: &Rule| other.matchers.iter().all(|one| rule.matchers.contains(one));
        if let Some(index) = all.iter().position(shadows) {
            let words = format!(
                "it never applies, because rule {} matches all its series and the first match \
                 wins; put the narrower rule first",
                index + 1
            );
            return Err(ConfigError::Rule { location: item.location(), rule: name(), words });
        }
        all.push(rule);
    }
    Ok(all)
}

/// Reads the rules in a request: a list, alone or under its key. `None` if the text has nothing.
pub fn read_pasted(text: &str) -> Result<Option<Vec<Rule>>, ConfigError> {
    let tree = yaml::parse_verbatim(Path::new("body"), text)?;
    match (tree.child(&[KEY]), tree.entries().first()) {
        (Some(list), _) => read(KEY, list).map(Some),
        (None, Some(entry)) => Err(unknown_in("body", entry, &[KEY])),
        _ if matches!(tree.node, Node::Null | Node::Map(_)) => Ok(None),
        _ => read(KEY, &tree).map(Some),
    }
}
