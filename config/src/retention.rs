//! `retentionRules`, which set retention and downsampling by selector.

use super::findings::bad_value;
use super::yaml::{Located, Tree};
use super::{ConfigError, document, rules};
use m3_dbnode::retention::{RULES_MAX, Rule};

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
