//! The permission `rules`, and users with labels, who see and affect only their own rules.

use super::{
    ARGS, CONFIG_API, active_second, alerts, firing, get, group, groups, post_group, prepare,
    reload, rules, series, texts, wait_for_result,
};
use crate::access::{section, user, write_file};
use crate::harness::{Client, Node, assert_contains, now_ms, wait_until};
use serde_json::json;

/// Two tenants and an operator.
const USERS: [&str; 3] = [
    "rights: [read, write, rules], labels: {team: a}",
    "rights: [read, write, rules], labels: {team: b}",
    "rights: [read, rules]",
];

/// A node with one alert in a file, and a client for each user's settings. The first must read.
fn start<const N: usize>(settings: [&str; N]) -> (Node, [Client; N]) {
    let users: [_; N] = std::array::from_fn(|at| user(&format!("user{at}"), settings[at]));
    let dir = prepare(&[group("g", "{alert: InFile, expr: vector(1)}")], &json!({}));
    write_file(&dir, &section(&users.each_ref()));

    let node = Node::start_in(&dir, &[&ARGS[..], &["--web.config.file", "web.yml"]].concat());
    let mut clients = users.map(|user| node.client().authorized(&user.proof));
    get(&mut clients[0], CONFIG_API);
    (node, clients)
}

#[test]
fn changes_need_the_permission_rules() {
    let (node, [mut writer, mut editor]) =
        start(["rights: [read, write]", "rights: [read, rules]"]);
    let body = group("g", "{record: r, expr: vector(1)}");
    let path = format!("{CONFIG_API}/ns/g");

    post_group(&mut node.client(), "ns", &body).expect(401);
    let rejected = post_group(&mut writer, "ns", &body).expect(403).json();
    assert_contains(rejected["error"].as_str().unwrap(), &["the permission \"rules\""]);
    post_group(&mut editor, "ns", &body).expect(202);
    wait_for_result(&mut writer, "r");

    writer.get(&path).expect(200);
    writer.send("DELETE", &path, &[], b"").expect(403);
    editor.send("DELETE", &path, &[], b"").expect(202);
    reload(&mut editor).expect(403);
}

#[test]
fn tenants_see_and_change_only_their_own_groups() {
    let (_node, [mut a, mut b, mut operator]) = start(USERS);
    for (client, name) in [(&mut a, "OfA"), (&mut b, "OfB")] {
        let rule = format!("{{alert: {name}, expr: vector(1)}}");
        post_group(client, "ns", &group("g", &rule)).expect(202);
        firing(client, name);
    }

    assert_eq!(texts(&groups(&mut operator, ""), "/tenant/team"), ["", "a", "b"]);
    assert_eq!(texts(&rules(&mut operator, "tenant=team=b"), "/name"), ["OfB"]);
    assert_eq!(texts(&alerts(&mut a), "/labels/alertname"), ["OfA"]);
    for path in ["/api/v1/rules", "/api/v1/alerts", CONFIG_API] {
        let text = get(&mut a, &format!("{path}?tenant=team=b")).text();
        let has_foreign = ["OfB", "InFile", "warnings"].iter().any(|word| text.contains(word));
        assert!(text.contains("OfA") && !has_foreign, "{text}");
    }

    let of_b = format!("{CONFIG_API}/ns?tenant=team=b");
    a.send("DELETE", &of_b, &[], b"").expect(202);
    a.send("DELETE", &of_b, &[], b"").expect(404);
    wait_for_result(&mut a, "absent(ALERTS)");
    assert_eq!(texts(&alerts(&mut b), "/labels/alertname"), ["OfB"]);
    operator.send("DELETE", &of_b, &[], b"").expect(202);
    wait_for_result(&mut b, "absent(ALERTS)");
}

#[test]
fn the_rules_of_a_tenant_read_and_write_only_its_series() {
    let (_node, [mut a, mut b, mut operator]) = start(USERS);
    a.write("input", &[(now_ms(), 1.0)]).expect(200);
    b.write("input", &[(now_ms(), 20.0)]).expect(200);
    let body = r#"
name: g
rules:
- {record: out_sum, expr: sum(input)}
- {record: out_foreign, expr: 'input{team="b"}'}
- {record: out_labeled, expr: input, labels: {team: b}}
- {record: out_unlabeled, expr: input, labels: {team: ''}}
- {record: out_replaced, expr: 'label_replace(input, "team", "b", "", "")'}
- alert: Own
  expr: vector(1)
  labels: {team: '{{ "b" }}'}
  annotations:
    sum: '{{ query "sum(input)" | first | value }}'
    foreign: '{{ query `{team="b"}` | len }}'
"#;
    post_group(&mut a, "ns", body).expect(202);

    let alert = firing(&mut a, "Own")["alerts"][0].take();
    assert_eq!(alert["labels"], json!({ "alertname": "Own", "team": "a" }));
    assert_eq!(alert["annotations"], json!({ "sum": "1", "foreign": "0" }));
    let recorded = series(&mut operator, "{__name__=~'out_.*'}");
    assert_eq!(texts(&recorded, "/metric/team"), ["a"; 4]);
    assert_eq!(texts(&recorded, "/value/1"), ["1"; 4]);
    assert_eq!(texts(&series(&mut b, "{__name__=~'.+'}"), "/metric/__name__"), ["input"]);
}

#[test]
fn anonymous_has_rules_for_unlabeled_series_and_their_state_is_beyond_its_limits() {
    let tenants = json!({ "tenants": { "label": "team", "header": true, "file": "limits.yml" } });
    let dir = prepare(&[], &tenants);
    let limits = "{max_fetched_series_per_query: 1, max_total_query_length: 10m}";
    std::fs::write(dir.path().join("limits.yml"), format!("overrides: {{anonymous: {limits}}}"))
        .unwrap();
    let mut node = Node::start_in(&dir, &ARGS);

    let mut client = node.client();
    client.write("input", &[(now_ms(), 1.0)]).expect(200);
    wait_until("the rules are loaded", || client.get(CONFIG_API).status != 503);
    let rules = "{alert: A, expr: input, labels: {n: a}}, {alert: A, expr: input, for: 1s}";
    let header = [("X-Scope-OrgID", "anonymous")];
    client
        .send("POST", &format!("{CONFIG_API}/ns"), &header, group("g", rules).as_bytes())
        .expect(202);
    let before = firing(&mut client, "A");

    node.kill();
    node.restart(&ARGS);
    assert_eq!(active_second(&firing(&mut node.client(), "A")), active_second(&before));
}
