//! What tenants share: one tenant's exemplars, imports and retention leave the others alone.

use super::{ARGS, of_a, prepare, push, row, section, start, write_overrides};
use crate::exemplars::{traces, version_2};
use crate::harness::{Client, DAY_MS, HOUR_MS, Node, now_ms, numbered_body, wait_until};
use crate::resolutions::add_namespace_of;
use m3_testing::TempDir;
use serde_json::json;
use std::sync::Arc;

const AGGREGATED: [(&str, &str); 2] =
    [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1h:8760h")];

/// A node with tenants that have no limits, and `more` settings.
fn start_with(more: &str) -> Node {
    let dir = Arc::new(TempDir::new("tenants"));
    let config = section(&dir, "{}", "") + "io: {workers: 3}\n" + more;
    std::fs::write(dir.path().join("tenants.yml"), config).unwrap();
    Node::start_in(&dir, &ARGS)
}

#[test]
fn the_exemplars_of_a_quiet_tenant_outlast_a_flood_and_a_restart() {
    let mut node = start_with("limits: {exemplarsMax: 30}");
    let headers = [("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")];
    let names = Vec::from_iter((0..300).map(|n| n.to_string()));

    for (tenant, count, ms) in [("a", 1, now_ms() - 1000), ("b", 300, now_ms())] {
        let all = Vec::from_iter(names[..count].iter().map(|n| (n.as_str(), ms, "trace")));
        let mut client = node.client().of_tenant(tenant);
        assert!(client.send("POST", "/api/v1/push", &headers, &version_2(&all)).status < 300);
    }

    let counts = |node: &Node| {
        ["a", "b"].map(|of| traces(&mut node.client().of_tenant(of), "latency").len())
    };
    assert_eq!(counts(&node), [1, 29]);
    node.kill();
    node.restart(&ARGS);
    assert_eq!(counts(&node), [1, 29]);
}

#[test]
fn metadata_that_is_no_longer_sent_makes_room() {
    let dir = prepare(&of_a("max_global_metadata_per_user: 1"), "activeWindow: 10s");
    let node = Node::start_in(&dir, &ARGS);
    let mut a = node.client().of_tenant("a");

    for name in ["old", "new"] {
        let page = format!("# HELP {name} help\n{name} 1\n");
        wait_until(name, || {
            a.send("POST", "/api/v1/import/prometheus", &[], page.as_bytes()).expect(204);
            a.get("/api/v1/metadata").json()["data"][name][0]["help"] == "help"
        });
    }
}

#[test]
fn bulk_writes_leave_live_samples_their_whole_burst() {
    let (node, [mut a, _]) = start("");
    write_overrides(node.dir(), "defaults: {ingestion_rate: 0.001, ingestion_burst_size: 100}");
    wait_until("the limit is in force", || row(&mut a)["limits"]["ingestion_burst_size"] == 100);

    for (kind, headers, count, age_ms, beyond) in [
        ("import", &[("M3-Import", "true")][..], 100, 0, 503),
        ("site", &[("M3-Forwarded", "true")], 100, 0, 503),
        ("history", &[], 100, DAY_MS, 429),
        ("large", &[], 1000, 0, 429),
    ] {
        let mut client = node.client().of_tenant(kind);
        let body = numbered_body("bulk", count, &[(now_ms() - age_ms, 1.0)]);
        client.send("POST", "/api/v1/push", headers, &body).expect(200);
        let again = client.send("POST", "/api/v1/push", headers, &body).expect(beyond);
        assert!(again.header("m3-throttled-tenants").is_none(), "the series lack the label");

        let statuses = [(); 3].map(|()| push(&mut client, "live", 0..50).status);
        assert_eq!(statuses, [200, 200, 429], "{kind}");
    }
}

/// A node with 90 days of raw samples and a year of hours, and `more` settings.
fn start_with_hours(more: &str, holds_all: bool) -> Node {
    let node = start_with(&format!("retention: 90d\n{more}"));
    add_namespace_of(&mut node.client(), "hours", (8760, "24h"), Some(("1h", holds_all)));
    push(&mut node.client().of_tenant("b"), "present", 0..50).expect(200);
    node
}

fn keep_a_for_one_day(node: &Node) {
    write_overrides(node.dir(), &of_a("compactor_blocks_retention_period: 1d"));
    let mut a = node.client().of_tenant("a");
    wait_until("the retention is in force", || {
        row(&mut a)["limits"]["compactor_blocks_retention_period"].is_number()
            && node.metric("m3ring_retention_change_pending") == 0.0
    });
}

#[test]
fn a_short_retention_does_not_change_the_namespaces_that_serve_other_tenants() {
    let node = start_with_hours("", true);
    let [mut a, mut b] = ["a", "b"].map(|tenant| node.client().of_tenant(tenant));
    let body = numbered_body("m", 1, &[((now_ms() / DAY_MS - 5) * DAY_MS, 1.0)]);
    for client in [&mut a, &mut b] {
        client.write("m", &[(now_ms(), 1.0)]).expect(200);
        client.send("POST", "/api/v1/push", &AGGREGATED, &body).expect(200);
    }

    let series = |client: &mut Client, selector: &str| {
        client.number(&format!("count(count_over_time({selector}[9d]))"), now_ms())
    };
    let mut counts =
        || [series(&mut a, "m"), series(&mut b, "m"), series(&mut node.client(), "m{team='b'}")];
    assert_eq!(counts(), [1.0, 1.0, 1.0]);
    keep_a_for_one_day(&node);
    wait_until("its own reads need the hours", || counts()[0] == 2.0);
    assert_eq!(counts(), [2.0, 1.0, 1.0]);
}

#[test]
#[ignore = "system"]
fn a_short_retention_limits_only_the_rollups_that_its_tenant_feeds() {
    let rule = |(name, by)| {
        let step = json!({ "metricName": name, "groupBy": [by], "aggregations": ["Sum"] });
        json!({ "name": name, "filter": "__name__:m", "transforms": [{ "rollup": step }],
            "storagePolicies": [{ "resolution": "1h", "retention": "8760h" }] })
    };
    let rules = json!([("each", "team"), ("all", "n")].map(rule));
    let config = format!("coordinator: {{downsample: {{rules: {{rollupRules: {rules}}}}}}}");
    let node = start_with_hours(&config, false);

    let hour_ms = (now_ms() / HOUR_MS - 72) * HOUR_MS;
    let write = |tenant, ms, value| {
        let body = numbered_body("m", 1, &[(hour_ms + ms, value)]);
        node.client().of_tenant(tenant).remote_write(&body).expect(200);
    };
    let sums = || {
        ["each{team='a'}", "each{team='b'}", "all"].map(|series| {
            node.client()
                .number(&format!("sum(sum_over_time({series}[99d])) or vector(0)"), now_ms())
        })
    };
    write("a", 1, 1.0);
    write("b", 1, 10.0);
    wait_until("the rollups are computed", || sums() == [1.0, 10.0, 11.0]);

    keep_a_for_one_day(&node);
    write("b", 2, 100.0);
    wait_until("the late sample is included", || sums()[1] == 110.0);

    let backfill = node.client().post_json("/api/v1/downsample/backfill", "").expect(200).text();
    assert!(backfill.contains("only for the last 1d"), "{backfill}");
    wait_until("it has ended", || node.metric("m3ring_downsample_waiting_windows") == 0.0);
    assert_eq!(sums(), [1.0, 110.0, 11.0], "a window with expired inputs keeps its value");
}
