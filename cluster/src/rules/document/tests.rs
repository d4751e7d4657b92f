//! The lifecycle of a rule, and the limits of its history.

use super::*;

fn rule(name: &str, filter: &str) -> MappingRule {
    let mut rule =
        MappingRule { storage_policies: vec!["1m:2d".to_string()], ..Default::default() };
    rule.head.name = name.to_string();
    rule.head.filter = filter.to_string();
    rule
}

#[test]
fn a_recreated_rule_keeps_its_id() {
    let mut document = Document { namespace: "n".to_string(), ..Document::default() };
    let id = document.add(rule("a", "x:1"), 1).unwrap();
    let other = document.add(rule("b", "x:1"), 1).unwrap();
    assert_ne!(id, other);
    assert_eq!(id.len(), 36);
    assert_eq!(document.add(rule("a", "x:2"), 2).unwrap_err().status, 409);

    let is_taken = document.change(&other, rule("a", "x:2"), 2).unwrap_err();
    assert_eq!(is_taken.message, "mapping rule 'a' already exists");

    document.change(&id, rule("a", "x:2"), 2).unwrap();
    document.remove::<MappingRule>(&id, 3).unwrap();
    assert_eq!(
        document.remove::<MappingRule>(&id, 4).unwrap_err().message,
        "a is already tombstoned"
    );
    assert_eq!(document.rule::<MappingRule>(&id).unwrap_err().status, 404);
    assert_eq!(document.view(9).mapping_rules.len(), 1);
    assert_eq!(document.add(rule("a", "x:5"), 5).unwrap(), id);

    let states = document.history::<MappingRule>(&id).unwrap();
    let history_rows: Vec<_> = states
        .iter()
        .map(|state| (state.head.cutover_millis, &*state.head.filter, state.head.tombstoned))
        .collect();
    assert_eq!(
        history_rows,
        [(5, "x:5", false), (3, "x:2", true), (2, "x:2", false), (1, "x:1", false)]
    );
    assert!(states[1].storage_policies.is_empty(), "as M3 shows a deleted rule");
    assert!(document.history::<RollupRule>(&id).is_err(), "it is no rollup rule");
}

#[test]
fn history_is_bounded_and_what_is_in_force_stays() {
    let mut document = Document { namespace: "n".to_string(), ..Document::default() };
    let id = document.add(rule("a", "x:0"), 0).unwrap();
    for now in 1..100 {
        document.change(&id, rule("a", &format!("x:{now}")), now).unwrap();
    }
    let states = document.history::<MappingRule>(&id).unwrap();
    assert_eq!((states.len(), &*states[0].head.filter), (RULE_STATES_MAX, "x:99"));

    // Long filters: the document would be too large with all states of all rules.
    let filter = format!("x:{}", "y".repeat(RULES_BYTES_MAX / 200));
    let ids: Vec<String> =
        (0..100).map(|n| document.add(rule(&format!("r{n}"), &filter), 100).unwrap()).collect();
    for now in 101..105 {
        for (n, id) in ids.iter().enumerate() {
            document.change(id, rule(&format!("r{n}"), &filter), now).unwrap();
        }
    }
    assert!(document.encode().unwrap().len() <= RULES_BYTES_MAX);
    let view = document.view(1);
    assert_eq!(view.mapping_rules.len(), 101);
    assert!(view.mapping_rules.iter().all(|rule| rule.head.cutover_millis >= 99));

    // Deleted rules give way, live ones do not.
    document.remove::<MappingRule>(&ids[0], 200).unwrap();
    let more = |n: i64| rule(&format!("s{n}"), &filter);
    (0..105).for_each(|n| drop(document.add(more(n), 201)));
    let rejected = document.encode().unwrap_err();
    assert!(rejected.message.contains("may have 2097152"), "{}", rejected.message);
    assert!(document.history::<MappingRule>(&ids[0]).is_err());
    assert_eq!(document.view(1).mapping_rules.len(), 205);
}

#[test]
fn incomplete_changes_name_the_missing_field() {
    let mut document = Document::default();
    let change = |op: &str, rule| Change { op: op.to_string(), id: None, rule };
    let rejected = document.apply::<MappingRule>(change("add", None), 1).unwrap_err();
    assert_eq!(rejected.message, "the operation \"add\" on a mapping rule needs ruleData");
    let rejected = document.apply(change("change", Some(rule("a", "b:c"))), 1).unwrap_err();
    assert_eq!(rejected.message, "the operation \"change\" on a mapping rule needs ruleData.id");
    assert!(document.apply::<MappingRule>(change("delete", None), 1).is_err());
    let rejected = document.apply::<MappingRule>(change("drop", None), 1).unwrap_err();
    assert!(rejected.message.starts_with("unknown op type drop"));
}
