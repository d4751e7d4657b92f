//! M3's JSON of rules, read and written.

use super::*;
use serde_json::json;

/// A rollup rule as M3's own clients send it back, with every field.
fn rollup() -> Value {
    json!({
        "id": "12669817-13ae-40e6-ba2f-33087b262c68", "name": "latency", "tombstoned": false,
        "cutoverMillis": 1_530_000_000_000_i64, "filter": "__name__:http_* route:*",
        "targets": [{
            "pipeline": [
                { "aggregation": "Max" },
                { "transformation": "PerSecond" },
                { "rollup": { "type": 0, "newName": "x", "tags": ["a", "b"], "aggregation": null } },
            ],
            "storagePolicies": ["10s:2d", "1m:40d"], "resendEnabled": false,
        }],
        "lastUpdatedBy": "", "lastUpdatedAtMillis": 1_530_000_000_000_i64, "keepOriginal": true,
        "tags": [{ "Name": "YQ==", "Value": "Yg==" }],
    })
}

#[test]
fn a_rule_is_written_as_it_was_read() {
    let rule: RollupRule = parse_rule(rollup().to_string().as_bytes()).unwrap();
    assert_eq!(rule.head.tags, [Tag { name: "a".to_string(), value: "b".to_string() }]);
    assert_eq!(rule.targets[0].pipeline[0], Operation::Aggregation("Max".to_string()));
    assert_eq!(serde_json::to_value(&rule).unwrap(), rollup());
}

#[test]
fn null_is_absent_and_unknown_fields_do_not_matter() {
    let body = r#"{"name":"n","filter":"a:b","tags":null,"id":null,"aggregation":null,"colour":1,
        "storagePolicies":["1m:2d"]}"#;
    let rule: MappingRule = parse_rule(body.as_bytes()).unwrap();
    assert_eq!(
        serde_json::to_value(&rule).unwrap(),
        json!({ "name": "n", "tombstoned": false, "filter": "a:b", "aggregation": null,
            "storagePolicies": ["1m:2d"], "dropPolicy": 0, "tags": [], "lastUpdatedBy": "",
            "lastUpdatedAtMillis": 0 })
    );

    let plain = r#"{"name":"n","filter":"a:b","tags":[{"name":"c","value":"d"}]}"#;
    let rule: MappingRule = parse_rule(plain.as_bytes()).unwrap();
    assert_eq!(rule.head.tags, [Tag { name: "c".to_string(), value: "d".to_string() }]);
}

#[test]
fn policies_and_aggregations_are_shown_as_m3_writes_them() {
    let mut rule: RollupRule = serde_json::from_value(rollup()).unwrap();
    rule.targets[0].storage_policies = vec!["60s:48h".to_string(), "odd".to_string()];
    rule.targets[0].pipeline = vec![
        Operation::Aggregation("max".to_string()),
        Operation::Rollup(Rollup {
            tags: vec!["b".to_string(), "a".to_string()],
            aggregation: vec!["sum".to_string(), "LAST".to_string(), "Sum".to_string()],
            ..Rollup::default()
        }),
    ];

    rule.make_canonical();
    assert_eq!(rule.targets[0].storage_policies, ["1m:2d", "odd"]);
    assert_eq!(rule.targets[0].pipeline[0], Operation::Aggregation("Max".to_string()));

    let shown = serde_json::to_value(&rule.targets[0].pipeline[1]).unwrap();
    assert_eq!(
        (&shown["rollup"]["tags"], &shown["rollup"]["aggregation"]),
        (&json!(["a", "b"]), &json!(["Last", "Sum"]))
    );
}

#[test]
fn what_is_missing_is_named_as_m3_names_it() {
    let rejected = |body: &str| parse_rule::<RollupRule>(body.as_bytes()).unwrap_err().to_string();
    let all = "Required: [RollupRule.name, RollupRule.filter, RollupRule.targets]";
    assert_eq!(rejected("{}"), all);
    let half = r#"{"name":"n","filter":"a:b","targets":[{"pipeline":[]}]}"#;
    assert_eq!(rejected(half), "Required: [RollupRule.targets[0].storagePolicies]");
    assert!(rejected("{").starts_with("Malformed Json: EOF"));
    assert!(rejected(r#"{"name":5}"#).starts_with("Malformed Json: invalid type"));
    let tag = r#"{"tags":[{"Name":"?","Value":""}]}"#;
    assert!(rejected(tag).contains("is not base64"), "{}", rejected(tag));
}
