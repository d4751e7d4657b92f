//! The results of rules beside other sites.

use super::{
    ARGS, CONFIG_API, active_second, evaluated, firing, get, group, rule_when, start_with,
    wait_for_result,
};
use crate::harness::{assert_contains, now_ms, numbered_body, wait_until};
use crate::sites::{Site, remote, with_remotes};
use serde_json::json;
use std::time::Duration;

#[test]
fn owns_hides_neither_recorded_series_nor_the_state_of_alerts() {
    let other = Site::started(&json!({}));
    other.client().remote_write(&numbered_body("input", 2, &[(now_ms(), 5.0)])).expect(200);
    let remotes = with_remotes(&[remote("far", other.addr, &json!({ "owns": { "n": ["1"] } }))]);
    let mut node = start_with("{record: r, expr: input}, {alert: A, expr: r, for: 1s}", &remotes);

    let before = firing(&mut node.client(), "A");
    // Of these, `owns` still hides the one with n="1".
    node.client().remote_write(&numbered_body("raw", 2, &[(now_ms(), 10.0)])).expect(200);
    wait_for_result(&mut node.client(), "sum(r) == 5 and sum({__name__=~'r|raw|ALERTS'}) == 16");

    node.kill();
    node.restart(&ARGS);
    assert_eq!(active_second(&firing(&mut node.client(), "A")), active_second(&before));
}

#[test]
fn forwarded_results_without_the_external_labels_are_a_problem() {
    let center = Site::started(&json!({}));
    let target = json!({ "name": "center", "url": format!("http://{}/api/v1/write", center.addr) });
    let settings = json!({
        "global": { "external_labels": { "dc": "eu" } },
        "coordinator": { "writeForwarding": { "promRemoteWrite": { "targets": [target] } } },
    });
    let rules = "{record: fine, expr: 1, labels: {dc: eu}}, {record: bare, expr: 1}";
    let node = start_with(rules, &settings);

    let status = || get(&mut node.client(), "/api/v1/status/sites").text();
    wait_until("the problem", || status().contains("recorded series"));
    assert_contains(&status(), &["series bare lacks the external label dc"]);
}

#[test]
fn a_rule_of_one_tenant_does_not_show_what_owns_hides_from_another() {
    let other = Site::started(&json!({}));
    let mut config = with_remotes(&[remote("far", other.addr, &json!({ "owns": { "n": ["1"] } }))]);
    config["tenants"] = json!({ "label": "team", "header": true });
    let node = start_with("{record: total, expr: 'sum(raw{team=\"a\"})'}", &config);
    let post = |tenant, path: &str, body: &[u8]| {
        node.client().send("POST", path, &[("X-Scope-OrgID", tenant)], body)
    };
    evaluated(&mut node.client(), "total");

    post("a", "/api/v1/prom/remote/write", &numbered_body("raw", 2, &[(now_ms(), 10.0)]))
        .expect(200);
    let rules = group("g", "{record: raw, expr: vector(1)}");
    wait_until("it is set", || {
        post("b", &format!("{CONFIG_API}/ns"), rules.as_bytes()).status == 202
    });
    evaluated(&mut node.client(), "raw");

    let sum = |tenant| post(tenant, "/api/v1/query?query=sum(raw)", b"").expect(200).json();
    assert_eq!(sum("a")["data"]["result"][0]["value"][1], "10");
    assert_eq!(sum("b")["data"]["result"][0]["value"][1], "1");
}

#[test]
#[ignore = "long"]
fn a_rule_waits_for_the_senders_of_a_site_that_was_down() {
    let mut other = Site::started(&json!({}));
    let remotes = with_remotes(&[remote("far", other.addr, &json!({}))]);
    let node = start_with("{alert: A, expr: 'max_over_time(input[20s])'}", &remotes);
    let before = rule_when(&mut node.client(), "A", |rule| {
        other.client().write("input", &[(now_ms(), 1.0)]).expect(200);
        rule["state"] == "firing"
    });

    let down_ms = now_ms();
    other.kill();
    wait_until("the samples are out of the range", || now_ms() > down_ms + 21_000);
    other.start(&json!({}));
    // The pause of the sender, in which a rule that does not wait would find no samples.
    std::thread::sleep(Duration::from_secs(4));

    let backlog = Vec::from_iter((down_ms..now_ms() + 60_000).step_by(500).map(|ms| (ms, 1.0)));
    other.client().write("input", &backlog).expect(200);
    assert_eq!(active_second(&firing(&mut node.client(), "A")), active_second(&before));
}
