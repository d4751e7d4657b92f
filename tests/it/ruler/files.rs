//! Rule files that change, are renamed or are invalid.

use super::{
    ARGS, CONFIG_API, active_second, evaluated, firing, get, group, groups, prepare, reload, rules,
    start, texts, wait_for_result, write_rules,
};
use crate::harness::{Node, assert_contains, signal};
use m3_state::settings::rule_files::{Namespace, RuleFilesError, check_complete};
use serde_json::json;
use std::fs;

const ALERT: &str = "{alert: Always, expr: vector(1)}";
const BAD: &str = "{record: broken, expr: 'sum('}";
const ARE_GOOD: &str = "m3ring_rule_files_are_good";

#[test]
fn a_change_a_signal_and_a_request_reload_the_files_and_alerts_stay() {
    let node = start(ALERT);
    let mut client = node.client();
    let before = firing(&mut client, "Always");
    let add = |name: &str| {
        let rules = format!("{{record: {name}, expr: vector(1)}}, {ALERT}");
        write_rules(node.dir(), "a", &[group("g", &rules)]);
    };

    add("changed");
    wait_for_result(&mut client, "changed");

    add("signaled");
    signal(node.pid(), "HUP");
    node.wait_for_log("SIGHUP: reading the rule files");
    wait_for_result(&mut client, "signaled");

    add("requested");
    reload(&mut client).expect(200);
    assert_contains(&get(&mut client, CONFIG_API).text(), &["record: requested"]);
    wait_for_result(&mut client, "requested");
    assert_eq!(firing(&mut client, "Always")["alerts"], before["alerts"]);
}

#[test]
fn a_bad_or_missing_file_prevents_the_start() {
    let dir = prepare(&[group("good", ALERT), group("bad", BAD)], &json!({}));
    let failed = Node::try_start_in(&dir, &ARGS).unwrap_err();
    assert_contains(&failed.stderr, &["a.rules: line 3", "broken", "invalid expr"]);
    assert!(!failed.status.success());

    let failed = Node::try_start_in(&dir, &["--cores", "0", "--rules", "none.yml"]).unwrap_err();
    assert_contains(&failed.stderr, &["none.yml"]);
}

#[test]
fn one_bad_file_cancels_a_reload_and_is_reported_until_it_is_gone() {
    let node = start(ALERT);
    let mut client = node.client();
    firing(&mut client, "Always");
    write_rules(node.dir(), "b", &[group("bad", BAD)]);
    let reason = ["b.rules: line 2", "broken", "invalid expr"];
    assert_contains(&reload(&mut client).expect(500).text(), &reason);

    write_rules(node.dir(), "a", &[group("new", "{record: later, expr: vector(1)}")]);
    assert_contains(&reload(&mut client).expect(500).text(), &reason);
    for path in ["/api/v1/rules", "/api/v1/status/node"] {
        assert_contains(&get(&mut client, path).text(), &reason);
    }
    node.wait_for_log(reason[0]);
    assert_eq!(node.metric(ARE_GOOD), 0.0);
    assert_eq!(evaluated(&mut client, "Always")["state"], "firing");
    assert_eq!(texts(&rules(&mut client, ""), "/name"), ["Always"]);

    fs::remove_file(node.dir().path().join("b.rules")).unwrap();
    wait_for_result(&mut client, "later and absent(ALERTS)");
    assert_eq!(node.metric(ARE_GOOD), 1.0);
    assert!(!get(&mut client, "/api/v1/rules").text().contains("b.rules"));
}

#[test]
fn alerts_stay_when_their_file_is_renamed() {
    let node = start(ALERT);
    let mut client = node.client();
    wait_for_result(&mut client, "count_over_time(ALERTS[1h]) > 1");
    let before = firing(&mut client, "Always");

    fs::rename(node.dir().path().join("a.rules"), node.dir().path().join("b.rules")).unwrap();
    reload(&mut client).expect(200);

    let files = texts(&groups(&mut client, ""), "/file");
    assert!(matches!(&files[..], [file] if file.ends_with("/b.rules")), "{files:?}");
    assert_eq!(active_second(&firing(&mut client, "Always")), active_second(&before));
}

#[test]
fn rules_go_with_their_file_but_not_with_its_contents_or_its_directory() {
    let check = |directory: &str, yaml: Option<&str>| {
        let name = format!("{}/{directory}/r.yml", env!("CARGO_MANIFEST_DIR"));
        let file = |yaml: &str| Namespace { name: name.clone(), yaml: yaml.to_owned() };
        let patterns = [name.replace("r.yml", "*.yml").into()];
        check_complete(&patterns, &[file("groups: [{name: g}]")], yaml.map(file).as_slice())
    };

    assert!(check("src", None).and(check("src", Some("groups: []"))).is_ok());
    assert!(matches!(check("src", Some("\n")), Err(RuleFilesError::Emptied(_))));
    assert!(matches!(check("gone", None), Err(RuleFilesError::Io(_))));
}
