//! Merges many selectors into one, so that a single read finds all their series.
//!
//! Always holds: the merged selector matches every series that was added, and perhaps others. Its
//! size is bounded.

use crate::filter::{Candidates, Filter};
use m3_metric::go_regex::quote;
use m3_metric::{MatchOp, Matcher};
use std::collections::{BTreeMap, BTreeSet};

/// Most labels in the merged selector.
const LABELS_MAX: usize = 32;
/// Bytes of the pattern for one label. Beyond that the label matches any value.
const PATTERN_BYTES_MAX: usize = 16 << 10;

/// A selector that matches a superset of the series added to it.
#[derive(Debug, Default)]
pub struct Cover {
    /// The labels that all added series have; `None` until a series is added.
    labels: Option<BTreeMap<String, Alternatives>>,
}

/// Alternative regular expressions for one label's value.
#[derive(Debug, Default)]
struct Alternatives {
    all: BTreeSet<String>,
    bytes: usize,
}

impl Cover {
    /// Adds the series that have these labels, whatever others they have.
    pub fn add<'a>(&mut self, labels: impl IntoIterator<Item = (&'a str, &'a str)>) {
        self.add_patterns(labels.into_iter().map(|(name, value)| (name, quote(value))).collect());
    }

    /// Adds every series.
    pub fn add_all(&mut self) {
        self.add([]);
    }

    /// Adds the series that a filter matches.
    pub fn add_filter(&mut self, filter: &Filter) {
        let patterns = filter.conditions().iter().filter_map(|condition| {
            let pattern = match condition.pattern.reach() {
                Candidates::Values(all) => all.into_iter().map(quote).collect::<Vec<_>>().join("|"),
                Candidates::Prefix(prefix) => quote(prefix) + "(?s:.*)",
                Candidates::Any => return None,
            };
            Some((condition.name.as_str(), pattern))
        });
        self.add_patterns(patterns.collect());
    }

    /// Adds the series of another cover, given as its [`Self::selector`].
    pub fn add_selector(&mut self, selector: &[Matcher]) {
        self.add_patterns(selector.iter().map(|one| (&*one.name, one.value.clone())).collect());
    }

    fn add_patterns(&mut self, mut patterns: BTreeMap<&str, String>) {
        let labels = self.labels.get_or_insert_with(|| {
            let names = patterns.keys().take(LABELS_MAX);
            names.map(|name| ((*name).to_owned(), Alternatives::default())).collect()
        });
        labels.retain(|name, choices| {
            let Some(pattern) = patterns.remove(name.as_str()) else { return false };
            let bytes = pattern.len() + 1;
            if choices.all.insert(pattern) {
                choices.bytes += bytes;
            }
            choices.bytes <= PATTERN_BYTES_MAX
        });
    }

    /// The merged selector; `None` if nothing was added. An empty one matches all series.
    #[must_use]
    pub fn selector(self) -> Option<Vec<Matcher>> {
        let matcher = |(name, choices): (String, Alternatives)| {
            Matcher::new(MatchOp::Regex, name, Vec::from_iter(choices.all).join("|"))
        };
        Some(self.labels?.into_iter().map(matcher).collect())
    }
}
