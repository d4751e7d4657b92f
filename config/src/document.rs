//! Deserializes structured values of a configuration, such as rules and mappings, with serde.

use super::ConfigError;
use super::yaml::{Tree, location};
use serde::de::DeserializeOwned;

/// Deserializes a value. `name` gives what an error calls it.
pub(super) fn read<T: DeserializeOwned>(
    tree: &Tree,
    name: impl FnOnce() -> String,
) -> Result<T, ConfigError> {
    m3_yaml::from_tree(tree).map_err(|error| ConfigError::Rule {
        location: location(&tree.file, error.line),
        rule: name(),
        words: error.words,
    })
}

/// Deserializes the items of the list at `key`.
pub(super) fn read_items<T: DeserializeOwned>(
    key: &str,
    items: &[Tree],
) -> Result<Vec<T>, ConfigError> {
    items.iter().zip(1..).map(|(item, at)| read(item, || format!("{key}, entry {at}"))).collect()
}
