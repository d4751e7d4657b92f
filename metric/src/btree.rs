//! Builds B-tree maps and sets from iterators, for code that does not run for each series.
//!
//! `collect` and `from_iter` sort the items first, and each call compiles its own copy of the
//! sort, which takes about 0.1 s of a release build. These functions insert the items one by one,
//! which is slower only for thousands of items.

use std::collections::{BTreeMap, BTreeSet};

/// Collects `entries` into a map. If a key is repeated, its last value is kept.
pub fn map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}

pub fn set<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    set.extend(items);
    set
}
