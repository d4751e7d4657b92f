//! Finds the filters that can match a series without looking at all of them.
//!
//! Every filter is indexed by one of its conditions: the one that the fewest other filters share.
//! So a label that all series and many rules share costs nothing. Among equally rare conditions,
//! exact values are preferred to a prefix, and a prefix to a wildcard.

use crate::filter::Candidates;
use crate::filter::{Condition, Filter};
use foldhash::fast::RandomState;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use std::collections::HashMap;

type Map<K, V> = HashMap<K, V, RandomState>;

/// Filters by the labels that they require. A filter is identified by its index in the list.
#[derive(Debug, Default)]
pub(super) struct FilterIndex {
    by_label: Map<String, LabelIndex>,
}

#[derive(Debug, Default)]
struct LabelIndex {
    by_value: Map<String, Vec<usize>>,
    by_prefix: Map<String, Vec<usize>>,
    /// The lengths of all prefixes, ascending.
    prefix_lengths: Vec<usize>,
    /// Filters that any value can match.
    rest: Vec<usize>,
}

impl FilterIndex {
    pub(super) fn new<'a>(filters: impl Iterator<Item = &'a Filter> + Clone) -> Self {
        let mut uses: Map<Key<'_>, usize> = Map::default();
        for key in filters.clone().flat_map(Filter::conditions).flat_map(keys) {
            *uses.entry(key).or_default() += 1;
        }

        let mut index = Self::default();
        for (place, filter) in filters.enumerate() {
            let cost = |condition: &&Condition| {
                let uses = keys(condition).into_iter().map(|key| uses[&key]).max();
                (uses, breadth(condition))
            };
            let rarest = filter.conditions().iter().min_by_key(cost);
            let condition = rarest.expect("a filter has a condition");
            let label = index.by_label.entry(condition.name.clone()).or_default();
            label.insert(condition, place);
        }

        index
    }

    /// The indices of all filters that can match, ascending.
    pub(super) fn candidates(&self, labels: &Labels) -> Vec<usize> {
        let mut found = Vec::new();
        if self.by_label.is_empty() {
            return found;
        }

        for (name, value) in labels.iter() {
            if let Some(label) = self.by_label.get(name) {
                label.find(value, &mut found);
            }
        }

        found.sort_unstable();
        // A filter that lists a value twice is indexed twice.
        found.dedup();
        found
    }
}

/// A label name, and the value or prefix to look up; `None` is any value.
type Key<'a> = (&'a str, Option<(bool, &'a str)>);

/// The keys of a condition. A series needs one of them for the condition to hold.
fn keys(condition: &Condition) -> Vec<Key<'_>> {
    let name = condition.name.as_str();
    match condition.pattern.reach() {
        Candidates::Values(values) => values.into_iter().map(|v| (name, Some((true, v)))).collect(),
        Candidates::Prefix(prefix) => vec![(name, Some((false, prefix)))],
        Candidates::Any => vec![(name, None)],
    }
}

/// How many series probably meet a condition, from few to many.
fn breadth(condition: &Condition) -> (u8, bool) {
    let is_name = condition.name == METRIC_NAME;
    match condition.pattern.reach() {
        Candidates::Values(_) => (0, !is_name),
        Candidates::Prefix(_) => (1, !is_name),
        // Every metric has a name, and not every one has another label.
        Candidates::Any => (2, is_name),
    }
}

impl LabelIndex {
    fn insert(&mut self, condition: &Condition, place: usize) {
        match condition.pattern.reach() {
            Candidates::Values(values) => {
                for value in values {
                    self.by_value.entry(value.to_owned()).or_default().push(place);
                }
            }
            Candidates::Prefix(prefix) => {
                self.by_prefix.entry(prefix.to_owned()).or_default().push(place);
                if let Err(at) = self.prefix_lengths.binary_search(&prefix.len()) {
                    self.prefix_lengths.insert(at, prefix.len());
                }
            }
            Candidates::Any => self.rest.push(place),
        }
    }

    fn find(&self, value: &str, found: &mut Vec<usize>) {
        found.extend(self.by_value.get(value).into_iter().flatten());
        // A length inside a character is no prefix of this value.
        let prefixes = self
            .prefix_lengths
            .iter()
            .map_while(|length| (*length <= value.len()).then(|| value.get(..*length)));
        for prefix in prefixes.flatten() {
            found.extend(self.by_prefix.get(prefix).into_iter().flatten());
        }

        found.extend(&self.rest);
    }
}
