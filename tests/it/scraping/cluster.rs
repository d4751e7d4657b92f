//! Scraping in a real cluster. The simulator has the schedules of faults.

use super::{Exporter, config, targets, wait_for, write};
use crate::cluster::machines::{IDS, TestCluster, prepare_many};
use crate::harness::{now_ms, wait_until};
use serde_json::json;

#[test]
#[ignore = "system"]
fn a_coordinator_lists_all_targets_and_those_of_a_killed_node_move() {
    let Some((etcd, mut specs)) = prepare_many::<4>() else { return };
    let exporter =
        Exporter::start(|request| match request.head.contains(&format!("Bearer {}", IDS[0])) {
            true => request.send("403 Forbidden", ""),
            false => request.send_text("a 1\n"),
        });
    let job = |n| exporter.job(&format!("j{n}"), json!({ "bearer_token_file": "token" }));
    let mut config = config(&Vec::from_iter((0..40).map(job)));
    config["global"]["scrape_interval"] = "5s".into();
    for spec in &specs[..3] {
        spec.configure(&config.to_string());
        write(&spec.dir, "token", spec.id);
    }

    specs[3].role = Some("coordinator");
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 4);
    cluster.revive(3);
    let client = &mut cluster.client(3);
    wait_until("each target is up, those of the rejected node through a peer", || {
        let all = targets(client, "");
        let of_first = || all.iter().filter(|one| one["owner"] == IDS[0]);
        all.iter().filter(|one| one["health"] == "up").count() == 40
            && of_first().count() > 0
            && of_first().all(|one| one["through"].is_string())
    });

    wait_for(client, "count(a) == 40");
    let killed_ms = now_ms();
    cluster.kill(1);
    wait_for(client, &format!("count(timestamp(a) > {}) == 40", killed_ms / 1000 + 2));
    let since = format!("min(min_over_time(up[{}ms]))", now_ms() - killed_ms);
    assert_eq!(client.number(&since, now_ms()), 1.0);
}
