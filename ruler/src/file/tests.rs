//! Parsing, validating and writing rule files.

use super::*;
use crate::limits::*;

fn error(text: &str) -> String {
    parse_file(text).unwrap_err().to_string()
}

#[test]
fn any_number_of_lines_may_be_commented_out() {
    let comments = "  # - record: old\n".repeat(500);
    let text = format!("groups:\n- name: g\n  rules:\n{comments}  - {{record: a, expr: b}}\n");
    assert_eq!(parse_file(&text).unwrap().value[0].rules.len(), 1);
}

#[test]
fn scalars_keep_their_spelling() {
    let text =
        "{name: 1e3, labels: {a: no, b: 010, c: 1.10, d: ~, e: 'null', f: !!str null, g: '${X}'}}";
    let group = parse_group(text).unwrap().value;
    assert_eq!(group.name, "1e3");
    assert_eq!(
        Vec::from_iter(group.labels.values()),
        ["no", "010", "1.10", "", "null", "null", "${X}"]
    );
}

#[test]
fn own_keys_win_over_merged_ones() {
    let text = "name: g\nrules:\n- &a {alert: A, expr: &e up, for: 1m}\n\
                - &b {alert: B, expr: *e, for: 2m, keep_firing_for: 3s}\n- {alert: C, <<: [*a, *b]}";
    let rules = parse_group(text).unwrap().value.rules;
    assert_eq!(rules[2], Rule { name: "C".into(), for_ms: 60_000, ..rules[1].clone() });
}

#[test]
fn empty_files_have_no_groups() {
    for text in ["", "# nothing", "---\n", "groups:", "\u{feff}groups: []\n---\n"] {
        assert_eq!(parse_file(text), Ok(Parsed { value: vec![], warnings: vec![] }), "{text}");
    }
    let parsed = parse_file("groups: []\n---\ngroups: [{name: a}]").unwrap();
    assert_eq!(parsed.warnings, [Reason::FurtherDocument.at(3)]);
}

#[test]
fn all_errors_are_reported_with_their_place() {
    assert_eq!(
        error("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n    for: 1m\n- name: g"),
        "line 6: group \"g\", rule 1 \"r\": for is only allowed in alerting rules\n\
         line 7: group \"g\": another group in this file has the same name"
    );
}

#[test]
fn invalid_groups_and_rules_are_rejected() {
    for (keys, reason) in [
        ("rules: [{expr: up}]", "record or alert is missing"),
        ("rules: [{alert: a}]", "expr is missing"),
        ("rules: [{alert: a, record: b, expr: up}]", "only one of record and alert"),
        ("rules: [{alert: a, expr: 'rate(up)'}]", "invalid expr"),
        ("rules: [{alert: a, expr: {job}}]", "expr must be text"),
        ("rules: [{alert: a, expr: up, for: 5}]", "write a duration like"),
        ("rules: [{alert: a, expr: up, fro: 5m}]", "unknown key \"fro\""),
        ("rules: [{alert: a, expr: up, labels: {x: '{{ $no }}'}}]", "invalid template in \"x\""),
        ("rules: [{alert: a, expr: up, annotations: {'': x}}]", "not allowed as a name"),
        ("rules: [{record: 'a{}', expr: up}]", "without braces"),
        ("rules: [{record: a, expr: up, annotations: {a: b}}]", "only allowed in alerting"),
        ("rules: x", "rules must be a list"),
        ("labels: {__name__: x}", "not allowed as a name"),
        ("labels: &a {x: *a}", "its own alias"),
        ("labels: *nothing", "invalid YAML"),
        ("name: again", "appears twice"),
        ("interval: 1ms", "at least 100ms"),
        ("interval: 1m, eval_offset: 1m", "shorter than interval"),
        ("query_offset: 1m, eval_delay: 2m", "only one of query_offset"),
        ("limit: many", "an integer"),
        ("partial_response_strategy: maybe", "abort or warn"),
        ("type: graphite", "type is not supported"),
        ("source_tenants: [a]", "source_tenants is not supported"),
    ] {
        let message = error(&format!("groups:\n- {{name: g, {keys}}}"));
        assert!(message.starts_with("line 2: ") && message.contains(reason), "{keys}: {message}");
    }
}

#[test]
fn foreign_keys_are_honored_or_reported() {
    let text = "{name: g, eval_delay: 5s, eval_offset: 1s, partial_response_strategy: WARN, \
                type: prometheus, source_tenants: [], concurrency: 2, limit: 1e+06}";
    let Parsed { value, warnings } = parse_group(text).unwrap();
    assert_eq!((value.query_offset_ms, value.eval_offset_ms), (Some(5_000), Some(1_000)));
    assert_eq!((value.allows_partial_data, value.limit, warnings.len()), (true, 1_000_000, 1));
    assert!(
        warnings[0].to_string().ends_with("concurrency is a setting of vmalert and is ignored")
    );
}

#[test]
fn limits_are_named() {
    assert!(error(&" ".repeat(FILE_BYTES_MAX + 1)).contains("bytes per rule file"));
    assert!(error(&"- ".repeat(100)).contains("levels of nesting"));
    let groups = "a,".repeat(GROUPS_PER_FILE_MAX + 1);
    assert!(error(&format!("groups: [{groups}]")).contains("groups per file"));

    let aliases = |copies| {
        let line = |n| format!("- &a{} [{}]\n", n + 1, format!("*a{n} ,").repeat(copies));
        error(&format!("- &a0 x\n{}", (0..100).map(line).collect::<String>()))
    };
    assert!(aliases(10).contains("aliases expanded"));
    assert!(aliases(1).contains("levels of nesting"));

    let rule = format!("- &r {{alert: a, expr: up, annotations: {{a: {}}}}}\n", "x".repeat(1_500));
    let full = format!("name: g\nrules:\n{rule}{}", "- *r\n".repeat(RULES_PER_GROUP_MAX - 1));
    assert_eq!(parse_group(&full).unwrap().value.rules.len(), 20_000);
    assert!(parse_group(&(full + "- *r")).unwrap_err().to_string().contains("rules per group"));
}

#[test]
fn written_groups_are_read_back() {
    let text = "{name: g, interval: 90s, query_offset: 0s, eval_offset: 1s, limit: 3, \
                partial_response_strategy: warn, rules: [{record: 'a:b', expr: 1}, \
                {alert: A, expr: \"up\\n> 0\\n\", for: 1d, keep_firing_for: 1ms, annotations: {a: ''}}]}";
    let mut group = parse_group(text).unwrap().value;
    let words = ["no", "010", "null", "<<", "a: b", "a #b", &"k".repeat(2_000)].map(String::from);
    let chars = ('\0'..='\u{a1}').chain(['\u{2028}', '\u{feff}', '\u{ffff}', '🔥']);
    let texts = chars.flat_map(|c| [format!("{c}"), format!("a{c}"), format!("a {c} b")]);
    group.labels = texts.chain(words).map(|text| (text.clone(), text)).collect();
    assert_eq!(parse_group(&write_group(&group)).unwrap().value, group);

    let groups = [group, Group { name: "no".into(), ..Group::default() }];
    assert_eq!(parse_file(&write_file(&groups)).unwrap().value, groups);
    let texts = Vec::from_iter(written_groups(&write_file(&groups)).unwrap());
    assert_eq!(texts, groups.each_ref().map(write_group));
    assert_eq!(written_name(&texts[1]).unwrap(), "no");
    assert_eq!(
        write_namespaces([("a/b", texts[1..].to_vec())]),
        "a/b:\n- name: \"no\"\n  rules: []\n"
    );
    assert_eq!(write_namespaces([]), "{}\n");
}

#[test]
fn duplicates_include_the_labels_of_groups() {
    let text = "groups:\n- {name: a, labels: {x: y}, rules: [{record: r, expr: 1}]}\n\
                - {name: b, rules: [{record: r, expr: 2, labels: {x: y}}, {record: r, expr: 3}]}";
    let expected = Duplicate { name: "r".into(), labels: [("x".into(), "y".into())].into() };
    assert_eq!(find_duplicates(&parse_file(text).unwrap().value), [expected]);
}

#[test]
fn parsing_stops_at_the_rule_whose_patterns_exceed_the_limit() {
    let rule = "- {record: r, expr: 'x{a=~\"(?:abcdefghij.........){1000}\"}'}\n";
    let text = format!("name: g\nrules:\n{}", rule.repeat(5_000));
    let error = parse_group_within(&text, usize::MAX).unwrap_err();
    assert!(error.is_limit() && error.problems.len() == 1, "{error}");
    assert!(error.to_string().contains("the cost of a group's patterns"), "{error}");
}
