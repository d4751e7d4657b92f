//! Forwarding to a site that throttles some tenants: the others go on, and nothing is lost.

use super::{ARGS, prepare, push, write_overrides};
use crate::cluster::machines::{self, TestCluster};
use crate::harness::{Client, HOUR_MS, Node, now_ms, wait_until, write_body};
use crate::sites::{Site, target, with_targets};
use serde_json::{Value as Json, json};

/// The values of the tenant label. The center throttles all but the last.
const TEAMS: [&str; 3] = ["a", "", "b"];
const SERIES: u32 = 8;

/// Returns the center, and the configuration of a site without tenants that forwards to it.
fn start_center() -> (Node, Json) {
    let limits = "overrides: {a: {ingestion_rate: 0.001}, anonymous: {ingestion_rate: 0.001}}";
    let center = Node::start_in(&prepare(limits, ""), &ARGS);
    for mut client in [center.client().of_tenant("a"), center.client()] {
        push(&mut client, "uses_up_the_burst", 0..5).expect(200);
    }

    let mut config = with_targets(&[target("center", center.api, &json!({}))]);
    config["coordinator"]["writeForwarding"]["promRemoteWrite"]["interval"] = json!("200ms");
    (center, config)
}

/// For each tenant, how many rounds of [`write_round`] the center has.
fn rounds_at(center: &Node) -> [f64; 3] {
    TEAMS.map(|team| {
        let query = format!("sum(count_over_time(m{{team='{team}'}}[1d])) or vector(0)");
        center.client().number(&query, now_ms()) / f64::from(2 * SERIES)
    })
}

/// Writes a late and a current sample of each series, and waits for those of the last tenant.
fn write_round(mut edge: Client, center: &Node, round: u32) {
    let samples = [(now_ms() - i64::from(round) * HOUR_MS, 1.0), (now_ms(), 1.0)];
    for (team, n) in TEAMS.iter().flat_map(|team| (0..SERIES).map(move |n| (team, n.to_string()))) {
        let mut labels = vec![("__name__", "m"), ("n", &n), ("team", team)];
        labels.retain(|(_, value)| !value.is_empty());
        let body = write_body(&[(&labels, &samples)]);
        wait_until("the write is accepted", || edge.remote_write(&body).status == 200);
    }
    wait_until("the other tenant arrives", || rounds_at(center) == [0.0, 0.0, f64::from(round)]);
}

#[test]
fn throttled_tenants_hold_up_no_other_and_catch_up_after_kill_9() {
    let (center, config) = start_center();
    let mut edge = Site::new();
    edge.cores = "0,1";
    edge.start(&config);
    (1..=2).for_each(|round| write_round(edge.client(), &center, round));
    assert!(edge.status()["problems"].to_string().contains("behind for tenant"));

    edge.cores = "0";
    edge.start(&config);
    write_round(edge.client(), &center, 3);

    // This rate is still too low for a window.
    let limits = "{ingestion_rate: 30, ingestion_burst_size: 1}";
    let file = format!("overrides: {{a: {{ingestion_rate: 0.001}}, anonymous: {limits}}}");
    write_overrides(center.dir(), &file);
    wait_until("one catches up", || rounds_at(&center) == [0.0, 3.0, 3.0]);

    write_overrides(center.dir(), "{}");
    wait_until("all have arrived", || rounds_at(&center) == [3.0; 3]);
    wait_until("no backlog is left", || edge.status()["targets"][0]["backlogs"].is_null());
}

#[test]
#[ignore = "long"]
fn the_backlog_of_a_throttled_tenant_survives_the_loss_of_each_node() {
    let Some((etcd, specs)) = machines::prepare() else { return };
    let (center, config) = start_center();
    specs.iter().for_each(|spec| spec.configure(&config.to_string()));
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    write_round(cluster.client(0), &center, 1);

    for down in 0..2 {
        cluster.kill(down);
        write_round(cluster.client(2), &center, 2 + down as u32);
        cluster.revive(down);
        cluster.wait_until_linked();
    }

    cluster.kill(2);
    write_overrides(center.dir(), "{}");
    wait_until("all have arrived", || rounds_at(&center) == [3.0; 3]);
}
