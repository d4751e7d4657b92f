//! Moves while etcd is slow, dies during a freeze, or has lost its data.
//!
//! `M3RING_ETCD_AWAY_SECONDS` makes the time that it is down so much longer.

use super::etcd_proxy::Hold;
use super::rig::{COORDINATOR, Rig, Shape, Step};
use crate::cluster::faults::rounds;
use crate::cluster::security::command;
use crate::harness::{setting, wait_until};
use serde_json::json;
use std::time::Duration;

test_each_shape!(moves_outlive_the_faults_of_etcd);

fn moves_outlive_the_faults_of_etcd(shape: Shape) {
    let Some(mut rig) = Rig::start("moves_etcd", shape) else { return };
    for _ in 0..rounds(1) {
        die_during_a_freeze(&mut rig);
        lose_all_data(&mut rig);
    }
}

/// Only the coordinator hears of the change from etcd. Then etcd is slow until it dies, so the
/// coordinator hears of each step before the storage nodes do.
fn die_during_a_freeze(rig: &mut Rig) {
    let change = rig.replace_any();
    let has_majority = rig.shape.replicas >= 3;

    let outcome = rig.round(change.leaver, |rig, load| {
        rig.proxy.hold(Hold::Everything);
        rig.submit(&change);
        load.wait_for_acks(&[0, 1], 2);
        rig.proxy.delay_responses(Duration::from_millis(100));
        rig.proxy.hold(Hold::Steps);
        rig.advance_to(Step::Frozen, load);
        rig.proxy.delay_responses(Duration::ZERO);
        rig.cluster.etcd.kill(0);
        rig.resume();
        std::thread::sleep(Duration::from_secs(setting("M3RING_ETCD_AWAY_SECONDS", 0)));
        if has_majority {
            load.wait_for_acks(&[0, 1], 5);
        } else {
            rig.pause(load);
        }
        rig.cluster.etcd.restart(0);
    });

    if has_majority {
        outcome.assert_available();
    }
    rig.conclude(&change);
}

/// An empty etcd takes no change until a node's copy is restored, and the epoch does not restart.
fn lose_all_data(rig: &mut Rig) {
    let change = rig.add();
    let restorer = rig.any_member();
    let before = rig.placement();

    let outcome = rig.round(None, |rig, load| {
        rig.cluster.etcd.kill(0);
        rig.cluster.etcd.wipe(0);
        rig.cluster.etcd.restart(0);

        let instances = [rig.cluster.specs[restorer].instance()];
        let init = json!({ "numShards": 1, "replicationFactor": 1, "instances": instances });
        wait_until("the empty etcd is noticed", || {
            let [added, created] = [(change.endpoint, &change.body), ("/init", &init)]
                .map(|(endpoint, body)| rig.cluster.change(COORDINATOR, endpoint, body));
            assert!(added.status >= 400 && created.status >= 500, "{}", created.text());
            [added, created].iter().all(|one| one.text().contains("the store is empty"))
        });
        load.wait_for_acks(&[0, 1], 2);

        let output = command(&rig.cluster.specs[restorer], &["kv", "restore"]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(rig.placement(), before);
        rig.begin(&change);
        rig.cancel();
    });

    outcome.assert_available();
    assert!(rig.placement().cutover_ns > before.cutover_ns);
    rig.cluster.kill(change.joiner.unwrap());
}
