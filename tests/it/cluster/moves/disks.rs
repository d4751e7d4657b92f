//! A disk is wiped and a node is replaced, under load. A rolling restart follows.

use super::clients::{COUNT_HISTORY, try_count};
use super::restarts::restart;
use super::rig::{COORDINATOR, Rig, Shape};
use crate::cluster::conflicts::{mean, write};
use crate::cluster::faults::load::{query_at_level, success};
use crate::cluster::faults::rounds;
use crate::harness::{assert_contains, now_ms, wait_until};

test_each_shape!(a_disk_is_wiped_a_node_is_replaced_and_all_restart);

fn a_disk_is_wiped_a_node_is_replaced_and_all_restart(shape: Shape) {
    let Some(mut rig) = Rig::start("moves_disks", shape) else { return };
    for _ in 0..rounds(1) {
        let mut members = rig.members();
        let [leaver, wiped] =
            [(); 2].map(|()| members.swap_remove(rig.random.below(members.len())));
        let change = rig.replace(leaver);
        let outcome = rig.round(change.leaver, |rig, _| {
            // The bootstrap runs beside the move, and needs the samples of the leaver.
            if shape.replicas > 1 {
                wipe(rig, wiped);
            }
            rig.submit(&change);
            rig.cluster.wait_until_ready(wiped);
        });
        outcome.assert_available();
        rig.conclude(&change);

        let members = rig.members();
        restart(&mut rig, &members, None);
    }

    if shape.replicas == 1 {
        lose_the_only_replica(&mut rig);
    }
}

fn wipe(rig: &mut Rig, node: usize) {
    rig.cluster.kill(node);
    rig.cluster.specs[node].wipe();
    rig.cluster.revive(node);
}

/// The samples of the node are lost, and no others. Queries say so until the operator accepts the
/// loss. Its shards take new samples.
fn lose_the_only_replica(rig: &mut Rig) {
    let [wiped, other] = rig.members()[..] else { panic!("the shape has two members") };
    let kept = rig.cluster.digests(other);
    wipe(rig, wiped);
    rig.cluster.node(wiped).wait_for_log("lost samples");
    rig.cluster.wait_until_ready(wiped);
    rig.settle();
    assert_eq!(rig.cluster.digests(other), kept);

    let warnings = || {
        let mut client = rig.cluster.client(COORDINATOR);
        let response = query_at_level(&mut client, COUNT_HISTORY, now_ms() + 1000, "majority");
        success(response).unwrap().json()["warnings"].to_string()
    };
    assert_contains(&warnings(), &["has lost data"]);
    rig.cluster.client(wiped).post_json("/api/v1/admin/cluster/accept_loss", "{}").expect(200);
    wait_until("the warning ends", || warnings() == "null");

    let left = try_count(&mut rig.cluster.client(COORDINATOR), COUNT_HISTORY, "majority").unwrap();
    assert!((1..rig.history).contains(&left), "{left} of {}", rig.history);
    let now = now_ms();
    write(&rig.cluster, COORDINATOR, "later", now, 7.0);
    assert_eq!(mean(&rig.cluster, other, "majority", "later", now), 7.0);
}
