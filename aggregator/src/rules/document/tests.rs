//! Valid rule documents, and the errors for invalid ones.

use super::*;

fn read(yaml: &str) -> Result<Rules, String> {
    let document: RulesDocument =
        serde_saphyr::from_str(yaml).map_err(|error| error.to_string())?;
    document.read().map_err(|error| error.to_string())
}

const POLICY: &str = "storagePolicies: [{resolution: 10s, retention: 2d}]";

#[test]
fn a_rule_is_read_with_its_defaults() {
    let rules = read(&format!(
        "{{mappingRules: [{{filter: 'app:a*', {POLICY}}}, {{filter: 'app:b', drop: true}}]}}"
    ))
    .unwrap();
    let [first, second] = rules.mapping.as_slice() else { panic!("{rules:?}") };
    assert_eq!((first.name.as_str(), second.name.as_str()), ("#1", "#2"));
    assert_eq!(first.policies[0].to_string(), "10s:2d");
    assert_eq!((first.drop, second.drop), (Drop::No, Drop::Default));
    assert_eq!(read("{}").unwrap(), Rules::default());
}

#[test]
fn errors_name_rule_key_and_remedy() {
    let mapping = |rule: &str| format!("{{mappingRules: [{{name: x, {rule}}}]}}");
    let rollup = |steps: &str| {
        format!("{{rollupRules: [{{name: x, filter: 'a:b', transforms: [{steps}], {POLICY}}}]}}")
    };

    for (yaml, words) in [
        (mapping(POLICY), ["mapping rule \"x\"", "filter", "__name__:*"]),
        (
            mapping("filter: 'a:b'"),
            ["mapping rule \"x\"", "storagePolicies", "aggregated namespace"],
        ),
        (
            mapping(&format!("filter: 'a:b', aggregations: [P95], {POLICY}")),
            ["x", "P95 for gauge", "Last Min"],
        ),
        (
            mapping(&format!("filter: 'a:b', aggregations: [Avg], {POLICY}")),
            ["x", "\"Avg\"", "Mean"],
        ),
        (
            mapping("filter: 'a:b', storagePolicies: [{resolution: 10, retention: 2d}]"),
            ["x", "resolution", "missing unit"],
        ),
        (
            mapping("filter: 'a:b', storagePolicies: [{resolution: 10s, retention: 0}]"),
            ["x", "retention", "positive"],
        ),
        (rollup(""), ["rollup rule \"x\"", "no rollup", "mapping rule"]),
        (rollup("{transform: {type: persecond}}"), ["x", "\"persecond\"", "PerSecond"]),
        (rollup("{}"), ["x", "transforms", "exactly one"]),
        (
            rollup("{rollup: {metricName: m}}, {aggregate: {type: Sum}}"),
            ["x", "aggregate", "first"],
        ),
        (
            rollup("{rollup: {metricName: m, groupBy: [a], excludeBy: [b]}}"),
            ["x", "groupBy", "excludeBy"],
        ),
        (rollup("{rollup: {groupBy: [a]}}"), ["x", "metricName", "missing"]),
        (rollup("{rollup: {metricName: '{{ .Name }}'}}"), ["x", ".Name", "{{ .MetricName }}"]),
        (rollup("{rollup: {metricName: m, groupby: [a]}}"), ["groupby", "groupBy", ""]),
    ] {
        let error = read(&yaml).unwrap_err();
        assert!(words.iter().all(|word| error.contains(word)), "{yaml}\n{error}");
    }
}
