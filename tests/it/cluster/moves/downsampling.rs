//! Downsampled values are exact across moves, also if the downsampling leader is replaced.

use super::rig::{COORDINATOR, Rig, Shape, Step};
use crate::cluster::windows::{ADD_LAST, Hits, Values, add_mapping, add_rollup, create_aggregated};

/// Enough for windows to become due during both changes.
const WINDOWS: i64 = 15;
/// Of nodes without failures, the one with the lowest id leads.
const LEADER: usize = 0;

fn windows_are_exact(shape: Shape) {
    let Some(mut rig) = Rig::start("moves_downsampling", shape) else { return };
    let mut client = rig.cluster.client(COORDINATOR);
    add_mapping(&mut client);
    add_rollup(&mut client, "hits_by_app", &ADD_LAST);
    create_aggregated(&rig.cluster, false, 2);
    let mut hits = Hits::new();
    hits.write(&mut client, 100, WINDOWS);
    hits.write(&mut client, 500, WINDOWS);
    hits.watch(&mut client, 1, &Values::new());

    // Without other replicas, only the move itself can keep a window from missing samples.
    if shape.replicas == 1 {
        let add = rig.add();
        rig.round(None, |rig, _| {
            rig.submit(&add);
            hits.watch(&mut client, 5, &Values::new());
        });
    }
    let replace = rig.replace(LEADER);
    rig.round(replace.leaver, |rig, load| {
        rig.begin(&replace);
        rig.advance_to(Step::Copying, load);
        // They change the running sum of all later windows.
        hits.write(&mut client, 900, 3);
        rig.advance_to(Step::Frozen, load);
        rig.resume();
        rig.cluster.wait_for_moves(COORDINATOR);
        rig.conclude(&replace);
    });
    // A window may be computed between the parts of a late write, so only the end result counts.
    hits.wait_until_exact(&mut client);
}

#[test]
#[ignore = "long"]
fn windows_are_exact_with_three_replicas() {
    windows_are_exact(Shape::THREE_NODES);
}

#[test]
#[ignore = "long"]
fn windows_are_exact_with_one_replica() {
    windows_are_exact(Shape::ONE_REPLICA);
}
