//! Rolling restarts under load, also between the last release and this one.

use super::rig::Rig;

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
