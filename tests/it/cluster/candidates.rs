//! A placement change is rejected unless the instances that it depends on respond.

use super::machines::{NodeSpec, TestCluster, prepare_many};
use crate::harness::wait_until;
use m3_testing::etcd::Etcd;
use serde_json::{Value as Json, json};

/// Waits until adding `instance` is rejected with `text`. A node may still be starting at first.
fn assert_rejected(cluster: &TestCluster<4>, instance: &Json, text: &str) {
    let add = json!({ "instances": [instance], "force": true });
    wait_until(text, || cluster.change(0, "", &add).expect(400).text().contains(text));
}

#[test]
#[ignore = "system"]
fn only_a_node_of_this_cluster_with_the_given_id_can_be_added() {
    let Some((etcd, specs)) = prepare_many::<4>() else { return };
    let Some(other_etcd) = Etcd::start("other") else { return };
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 7);
    let before = cluster.placement(0);
    let new = cluster.specs[3].instance();
    assert_rejected(&cluster, &new, "instance d does not respond at 127.0.0.1:");

    let stranger = NodeSpec::new("e", &other_etcd);
    let _node = stranger.start();
    assert_rejected(&cluster, &stranger.instance(), "node e to cluster ");

    cluster.revive(3);
    let mut misnamed = new.clone();
    misnamed["id"] = json!("e");
    assert_rejected(&cluster, &misnamed, "the node at that address has the id d, not e");

    let mut wildcard = new.clone();
    wildcard["endpoint"] = json!(new["endpoint"].as_str().unwrap().replace("127.0.0.1", "0.0.0.0"));
    assert_rejected(&cluster, &wildcard, "expected host:port of its machine");

    cluster.kill(2);
    assert_rejected(&cluster, &new, "every instance that stays must be up");
    assert_eq!(cluster.placement(0), before);
    let replace = json!({ "leavingInstanceIDs": ["c"], "candidates": [new] });
    wait_until("the dead node is replaced", || {
        cluster.change(0, "/replace", &replace).status == 200
    });
    assert_eq!(cluster.wait_for_moves(0).instances.keys().collect::<Vec<_>>(), ["a", "b", "d"]);
}
