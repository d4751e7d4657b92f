//! The rules of the aggregator. The first line of `data` is a document as JSON, each further line
//! the labels of a series: `name=value name=value`.

use m3_aggregator::{Output, RuleSet, Rules, RulesDocument, Source};
use m3_metric::Labels;

/// Series of one run.
const SERIES_MAX: usize = 16;

/// Reads `data` as rules and series.
///
/// # Panics
/// If rules that were read cannot be used, if a rule that matches is overlooked, or if an
/// explanation says something else than the plan.
pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut lines = text.split('\n');
    let document = serde_json::from_str::<RulesDocument>(lines.next().unwrap_or_default());
    let Ok(rules) = document.map(|document| document.read()) else { return };
    let rules = match rules {
        Ok(rules) => rules,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let mapped = rules.mapping.iter().flat_map(|rule| &rule.policies);
    let policies: Vec<_> =
        mapped.chain(rules.rollup.iter().flat_map(|rule| &rule.policies)).copied().collect();
    let set = RuleSet::new(&rules.mapping, &rules.rollup, &policies, &policies);
    let set = set.unwrap_or_else(|error| panic!("{error}"));

    for line in lines.take(SERIES_MAX) {
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        if let Ok(labels) = Labels::from_pairs(pairs) {
            check(&rules, &set, &labels);
        }
    }
}

fn check(rules: &Rules, set: &RuleSet, labels: &Labels) {
    let plan = set.plan(labels);
    let explanation = set.explain(labels);
    assert_eq!(plan.keep_raw, explanation.raw_dropped_by.is_none(), "{labels:?}");
    let explained = |output: &Output| explanation.outputs.iter().any(|o| o.output == *output);
    assert!(plan.outputs.iter().all(explained), "{labels:?}: {plan:?}");

    for output in &plan.outputs {
        assert!(!output.stored().is_empty(), "{output:?}");
        assert!(output.source != Source::Samples || output.transforms.is_empty(), "{output:?}");
    }

    // The plan uses an index of the rules, this does not.
    let matching = rules.rollup.iter().filter(|rule| rule.filter.matches(labels));
    let wanted: usize = matching.map(|rule| rule.policies.len()).sum();
    let is_rollup = |kind| kind == m3_aggregator::rules::RuleKind::Rollup;
    let found = explanation.outputs.iter();
    let found = found.filter(|o| o.rule.as_ref().is_some_and(|(kind, _)| is_rollup(*kind)));
    assert_eq!(found.count(), wanted, "{labels:?}");
}
