//! Errors and warnings about the keys of a file, for the readers of all sections.

use super::yaml::{Entry, Located, Tree};
use super::{ConfigError, nearest};

pub(super) fn bad_value(tree: &Tree, key: &str, expected: &str) -> ConfigError {
    ConfigError::BadValue {
        location: tree.location(),
        key: key.to_string(),
        value: tree.describe(),
        expected: expected.to_string(),
    }
}

pub(super) fn push_once(keys: &mut Vec<String>, key: &str) {
    if !keys.iter().any(|known| known == key) {
        keys.push(key.to_owned());
    }
}

pub(super) fn unknown_in(section: &str, entry: &Entry, known: &[&'static str]) -> ConfigError {
    ConfigError::UnknownKey {
        location: entry.location(),
        key: format!("{section}.{}", entry.key),
        nearest: nearest(&entry.key, known.iter().copied()).map(|name| format!("{section}.{name}")),
    }
}

/// Notes that `key` is left out because of `error`.
pub(super) fn warn_of(keys: &mut Vec<String>, key: &str, error: &ConfigError) {
    push_once(keys, &format!("{key} (ignored: {error})"));
}
