//! The external labels of a Prometheus.
//!
//! Its remote read adds them to the series that lack them, but after it has applied the matchers.
//! Only a matcher that equals one is special, and it leaves out the series that store the label.
//! Its searches know nothing of them. So matchers on these labels are applied here.

use m3_index::Matchers;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, MatchOp, Matcher};
use std::collections::BTreeMap;

/// The external labels that one selector of a search may have matchers on. Each doubles it.
const SEARCHED_LABELS_MAX: usize = 6;

/// The value that a series gets of each label that it lacks; empty for a label that is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExternalLabels(pub BTreeMap<String, String>);

impl ExternalLabels {
    /// Whether `matcher` accepts the external value of its label.
    fn satisfies(&self, matcher: &Matcher) -> bool {
        let Some(value) = self.0.get(&matcher.name) else { return false };
        let mut labels = Labels::default().to_builder();
        labels.set(&matcher.name, value);
        let compiled = Matchers::compile(std::slice::from_ref(matcher));
        compiled.is_ok_and(|compiled| compiled.matches(labels.finish().as_bytes()))
    }

    /// The matchers for a remote read. It may return more series than `matchers` select.
    #[must_use]
    pub fn for_read(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        let mut kept: Vec<_> = matchers.iter().filter(|m| !self.satisfies(m)).cloned().collect();
        if kept.len() < matchers.len() && kept.iter().all(|m| m.name != METRIC_NAME) {
            kept.push(has_name());
        }
        kept
    }

    /// The selectors that find the stored series which match `matchers` once they have the labels.
    #[must_use]
    pub fn for_search(&self, matchers: &[Matcher]) -> Vec<Vec<Matcher>> {
        let is_matched = |name: &&String| matchers.iter().any(|matcher| matcher.name == **name);
        let mut selectors = vec![matchers.to_vec()];
        for name in self.0.keys().filter(is_matched).take(SEARCHED_LABELS_MAX) {
            let mut of_label = matchers.iter().filter(|matcher| matcher.name == *name);
            let mut lacking = Vec::new();
            if of_label.all(|matcher| self.satisfies(matcher)) {
                lacking.clone_from(&selectors);
            }
            for selector in &mut lacking {
                selector.retain(|matcher| matcher.name != *name);
                selector.extend(Self::lacking(name));
            }

            let is_stored = Matcher::new(MatchOp::NotEqual, name, "");
            selectors.iter_mut().for_each(|selector| selector.push(is_stored.clone()));
            selectors.append(&mut lacking);
        }
        selectors
    }

    /// The matchers for the series that do not store the label `name`.
    #[must_use]
    pub fn lacking(name: &str) -> [Matcher; 2] {
        [Matcher::new(MatchOp::Equal, name, ""), has_name()]
    }

    /// A series with the labels that it lacks, and without those that are removed.
    #[must_use]
    pub fn apply(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        for (name, value) in &self.0 {
            if value.is_empty() {
                builder.remove(name);
            } else if labels.get(name).is_none() {
                builder.set(name, value);
            }
        }
        builder.finish()
    }
}

/// Prometheus rejects a selector that a series without labels would match.
fn has_name() -> Matcher {
    Matcher::new(MatchOp::Regex, METRIC_NAME, ".+")
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_query::promql::parse_any_selector;

    #[test]
    fn a_search_finds_the_series_that_match_with_their_external_labels() {
        let external = ExternalLabels([("dc".to_owned(), "eu".to_owned())].into());
        let stored = [None, Some("eu"), Some("us")].map(|dc| {
            let dc = dc.map(|value| ("dc", value));
            Labels::from_pairs([(METRIC_NAME, "m")].into_iter().chain(dc)).unwrap()
        });
        let matches = |matchers: &[Matcher], labels: &Labels| {
            Matchers::compile(matchers).unwrap().matches(labels.as_bytes())
        };

        for op in ["=", "!=", "=~", "!~"] {
            for value in ["", "eu", "us", "eu|us", ".+", ".*"] {
                let matchers = parse_any_selector(&format!("m{{dc{op}{value:?}}}")).unwrap();
                for labels in &stored {
                    let is_wanted = matches(&matchers, &external.apply(labels));
                    let selectors = external.for_search(&matchers);
                    let is_found = selectors.iter().any(|selector| matches(selector, labels));
                    assert_eq!(is_found, is_wanted, "{matchers:?} {labels:?}");
                    assert!(!is_wanted || matches(&external.for_read(&matchers), labels));
                }
            }
        }
    }
}
