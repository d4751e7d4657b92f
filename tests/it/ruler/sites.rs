//! The results of rules beside other sites.

use super::{ARGS, active_second, firing, get, start_with, wait_for_result};
use crate::harness::{assert_contains, now_ms, numbered_body, wait_until};
use crate::sites::{Site, remote, with_remotes};
use serde_json::json;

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
