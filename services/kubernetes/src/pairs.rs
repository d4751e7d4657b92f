//! The labels or the annotations of an object. All pairs together take two allocations, instead of
//! two allocations per pair.

use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pairs {
    /// All names and values, in the order of the names.
    text: Box<str>,
    /// For each pair, the offsets in `text` at which its name and its value end.
    ends: Box<[[usize; 2]]>,
}

impl Pairs {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.ends.iter().scan(0, |start, &[name_end, value_end]| {
            let name = &self.text[std::mem::replace(start, value_end)..name_end];
            Some((name, &self.text[name_end..value_end]))
        })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(own, _)| *own == name).map(|(_, value)| value)
    }
}

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = Option::<BTreeMap<String, String>>::deserialize(deserializer)?;

        let mut text = String::new();
        let mut ends = Vec::new();
        for (name, value) in map.into_iter().flatten() {
            text.push_str(&name);
            ends.push([text.len(), text.len() + value.len()]);
            text.push_str(&value);
        }
        Ok(Self { text: text.into(), ends: ends.into() })
    }
}
