//! Rolling restarts under load, also between the last release and this one.

use super::rig::{COORDINATOR, Rig, Shape};
use crate::cluster::faults::rounds;

/// Restarts members one after the other, as the manual says, with `program` or the one under test.
pub fn restart(rig: &mut Rig, members: &[usize], program: Option<&str>) {
    let outcome = rig.round(None, |rig, load| {
        for &at in members {
            load.hurry();
            rig.cluster.nodes[at].take().unwrap().terminate();
            rig.cluster.specs[at].program = program.map(str::to_owned);
            rig.cluster.revive(at);
            rig.cluster.wait_until_ready(at);
        }
    });
    if rig.shape.replicas >= 3 {
        outcome.assert_available();
        let mut rejections = outcome.writes.iter().flat_map(|one| &one.rejections);
        assert_eq!(rejections.find(|why| why.contains("consistency")), None);
    }
}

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
