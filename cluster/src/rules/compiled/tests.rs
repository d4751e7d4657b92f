//! Which rules a series follows, and what happens to rules that cannot be executed.

use super::*;
use crate::rules::view::{MappingRule, RuleSet as View};
use m3_aggregator::Target;

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn set(namespace: &str, filter: &str, policy: &str) -> View {
    let mut rule = MappingRule { storage_policies: vec![policy.to_string()], ..Default::default() };
    rule.head.name = "r".to_string();
    rule.head.filter = filter.to_string();
    View { namespace: namespace.to_string(), mapping_rules: vec![rule], ..View::default() }
}

#[test]
fn a_series_follows_the_rules_of_its_namespace() {
    let policy = |text: &str| text.parse::<StoragePolicy>().unwrap();
    let policies = Policies { all: vec![policy("1m:2d"), policy("10s:2d")], automatic: vec![] };
    let sets = vec![set("default", "app:*", "1m:2d"), set("other", "app:*", "10s:2d")];
    let current = CurrentRules { sets, policies };
    let compiled = CompiledRules::new(&current);
    assert_eq!(compiled.problems, Vec::<String>::new());

    let stored = |namespace: Option<&str>| {
        let mut pairs = vec![("__name__", "m"), ("app", "a")];
        pairs.extend(namespace.map(|name| (NAMESPACE_LABEL, name)));
        let labels = labels(&pairs);
        let plan = compiled.of(&labels).plan(&labels);
        assert!(plan.keep_raw);
        plan.outputs.iter().map(|output| output.policy.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(stored(None), ["1m:2d"]);
    assert_eq!(stored(Some("default")), ["1m:2d"]);
    assert_eq!(stored(Some("other")), ["10s:2d"]);
    assert_eq!(stored(Some("unknown")), Vec::<String>::new());
}

#[test]
fn a_rule_without_a_namespace_for_its_samples_does_nothing_and_says_so() {
    let automatic = vec!["1m:2d".parse().unwrap()];
    let policies = Policies { all: automatic.clone(), automatic };
    let current = CurrentRules { sets: vec![set("default", "app:*", "5m:1y")], policies };
    let compiled = CompiledRules::new(&current);
    assert_eq!(
        compiled.problems,
        ["mapping rule \"r\" of default: no aggregated namespace has 5m:1y"]
    );

    let series = labels(&[("__name__", "m"), ("app", "a")]);
    let plan = compiled.of(&series).plan(&series);
    assert_eq!(plan.outputs.len(), 1, "what every series gets");
    assert_eq!(plan.outputs[0].target, Target::Series(series));
}
