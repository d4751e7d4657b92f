//! Mistakes of an operator that must not make results partial without a warning.

use super::conflicts::{mean, write};
use super::machines::{NodeSpec, PLACEMENT, TestCluster, prepare};
use super::sample;
use crate::harness::{Client, NAMESPACE, Response, now_ms, wait_until};
use serde_json::json;
use std::process::Command;

/// Waits until `/ready` of a node is 503 with this text.
pub fn until_unready(spec: &NodeSpec, text: &str) {
    wait_until(text, || {
        let ready = Client::new(spec.api()).get("/ready");
        ready.status == 503 && ready.text().contains(text)
    });
}

pub fn set_retention(three: &TestCluster, at: usize, retention: &str) -> Response {
    let options = json!({ "retentionOptions": { "retentionPeriodDuration": retention } });
    let body = json!({ "name": "default", "options": options }).to_string();
    three.client(at).send("PUT", NAMESPACE, &[], body.as_bytes())
}

/// Creates a placement that gives the three nodes these ids.
pub fn init_placement(three: &TestCluster, ids: [&str; 3], replicas: u32) -> Response {
    let instances = [0, 1, 2].map(|at| {
        json!({ "id": ids[at], "isolationGroup": ids[at], "zone": "embedded", "weight": 1,
            "endpoint": three.specs[at].peer_addr().to_string() })
    });
    let body = json!({ "numShards": 64, "replicationFactor": replicas, "instances": instances });
    three.client(0).post_json(&format!("{PLACEMENT}/init"), &body.to_string())
}

pub fn with_cold_writes() -> Option<TestCluster> {
    let (etcd, specs) = prepare()?;
    Some(TestCluster::start_with_cold_writes(etcd, specs))
}

#[test]
#[ignore = "long"]
fn a_node_that_missed_a_change_gets_it_without_etcd_and_hides_nothing() {
    let Some(mut three) = with_cold_writes() else { return };
    three.kill(2);
    set_retention(&three, 0, "720h").expect(200);

    let then = now_ms() - 20 * 86_400_000;
    write(&three, 0, "new", now_ms(), 1.0);
    write(&three, 0, "old", then, 7.0);
    three.etcd.kill(0);
    three.revive(2);

    wait_until("the node has the newer retention", || {
        for at in [0, 1] {
            assert_eq!(mean(&three, at, "majority", "old", then), 7.0, "queried {at}");
        }
        three.client(2).get("/ready").text().contains("720h")
    });
    three.kill(0);
    assert_eq!(mean(&three, 2, "majority", "old", then), 7.0);
}

#[test]
#[ignore = "long"]
fn a_deleted_placement_comes_back_only_with_its_owners() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    write(&three, 0, "kept", now, 7.0);
    three.client(0).send("DELETE", PLACEMENT, &[], b"").expect(200);
    for (ids, replicas) in [(["a", "b", "d"], 3), (["a", "b", "c"], 1)] {
        let text = init_placement(&three, ids, replicas).expect(400).text();
        assert!(text.contains("[a, b, c], which still hold the data"), "{text}");
    }

    // A node that was wiped meanwhile must not count as complete.
    three.kill(2);
    three.specs[2].wipe();
    three.specs[2].configure("db: {client: {writeTimeout: 1s}}");
    three.revive(2);
    init_placement(&three, ["a", "b", "c"], 3).expect(200);
    three.wait_until_ready(2);
    three.kill(0);
    three.kill(1);
    assert_eq!(mean(&three, 2, "one", "kept", now), 7.0);
}

#[test]
#[ignore = "long"]
fn a_second_process_with_the_same_id_is_no_replica() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let twin = NodeSpec::new("a", &three.etcd);
    let node = twin.start();
    until_unready(&twin, "another process has the same id");
    three.kill(2);
    let rejected = node.client().remote_write(&sample("x", now_ms()));
    assert!(rejected.status >= 500, "only b would have it: {}", rejected.text());
    three.wait_until_ready(0);
}

#[test]
#[ignore = "system"]
fn a_node_that_the_placement_does_not_name_is_not_ready() {
    let Some(three) = TestCluster::start(3) else { return };
    let other = NodeSpec::new("c2", &three.etcd);
    let node = other.start();
    until_unready(&other, "[a, b, c] and not node c2");
    let is_warning = |line: &str| line.contains("WARN") && line.contains("not node c2");
    wait_until("the log warns", || node.stderr().lines().any(is_warning));
}

#[test]
#[ignore = "system"]
fn a_disk_that_was_rolled_back_is_not_read() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let [data, snapshot] = ["data", "snapshot"].map(|name| three.specs[1].dir.path().join(name));
    three.kill(1);
    assert!(Command::new("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());
    three.kill(2);

    let checkpoint =
        |three: &TestCluster| three.etcd.ctl(&["get", "m3ring/_checkpoint/default_env/b"]);
    let incarnation = |three: &TestCluster| {
        checkpoint(three).split(',').find(|field| field.contains("life")).map(str::to_owned)
    };
    let before = incarnation(&three);
    three.revive(1);
    wait_until("etcd knows of this run", || incarnation(&three) != before);

    let now = now_ms();
    write(&three, 0, "after", now, 7.0);
    three.kill(1);
    three.kill(0);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();
    three.specs[1].configure("db: {client: {writeTimeout: 1s}}");
    three.revive(1);
    three.revive(2);
    until_unready(&three.specs[1], "lost samples");

    let partial = three.client(2).query("after", now as f64 / 1e3).expect(200);
    assert_eq!(partial.header("m3-results-limited"), Some("read_consistency_not_met"));
    three.revive(0);
    three.wait_until_ready(1);

    // Otherwise the read may go to the third node, which need not have caught up yet.
    [0, 2].into_iter().for_each(|at| three.kill(at));
    assert_eq!(mean(&three, 1, "one", "after", now), 7.0);
}

#[test]
#[ignore = "long"]
fn a_disk_that_was_rolled_back_reports_no_loss_of_a_peer_with_a_newer_disk() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let [data, snapshot] = ["data", "snapshot"].map(|name| three.specs[1].dir.path().join(name));
    let now = now_ms();
    write(&three, 0, "kept", now, 7.0);

    // The file of checkpoints names a node by the length and the text of its id.
    let wait_until_seen = |three: &TestCluster, at: usize, id: u8| {
        let path = three.specs[at].dir.path().join("data/replica/checkpoints-0000");
        let read = || std::fs::read(&path).unwrap_or_default();
        wait_until("a checkpoint is saved", || read().windows(2).any(|bytes| bytes == [1, id]));
    };
    wait_until_seen(&three, 1, b'a');
    three.kill(1);
    assert!(Command::new("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());

    // The new disk of a learns of its last run only, and the snapshot has the one before.
    three.revive(1);
    three.restart(&[0]);
    three.wait_until_linked();
    three.kill(0);
    three.specs[0].wipe();
    three.revive(0);
    three.wait_until_ready(0);
    wait_until_seen(&three, 0, b'b');

    let losses =
        |three: &TestCluster, at| three.node(at).stderr().matches("was rolled back").count();
    three.kill(1);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();
    three.revive(1);
    wait_until("b finds its loss", || losses(&three, 1) > 0);
    three.wait_until_ready(1);
    three.wait_until_linked();

    assert_eq!(losses(&three, 0), 0, "{}", three.node(0).stderr());
    assert_eq!(mean(&three, 0, "all", "kept", now), 7.0);
}
