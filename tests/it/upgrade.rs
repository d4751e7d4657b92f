//! A rolling upgrade from the previous release, and back, under load.

use crate::cluster::faults::rounds;
use crate::cluster::moves::restarts::restart;
use crate::cluster::moves::rig::{Rig, Shape};

/// Building the last release takes minutes, so `.ci/release` runs this and the gate does not.
#[test]
#[ignore = "needs the program of the last release in M3RING_RELEASED_BIN"]
fn releases_are_mixed_both_ways_and_shards_move_between_them() {
    let released = std::env::var("M3RING_RELEASED_BIN").expect("M3RING_RELEASED_BIN is set");
    for shape in Shape::ALL {
        let rig = Rig::start_with("moves_upgrade", shape, 1, "", Some(&released));
        let Some(mut rig) = rig else { return };
        let members = rig.members();
        for _ in 0..rounds(1) {
            restart(&mut rig, &members, None);
            restart(&mut rig, &members, Some(&released));
        }

        restart(&mut rig, &members[1..], None);
        let change = rig.add();
        rig.round(None, |rig, _| rig.submit(&change)).assert_available();
        rig.conclude(&change);
    }
}
