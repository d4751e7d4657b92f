//! Two changes at once, and nodes that act on a placement that is out of date.

use super::clients::{COUNT_HISTORY, try_count};
use super::etcd_proxy::{EtcdProxy, Hold};
use super::rig::{COORDINATOR, Rig, Shape, moves};
use crate::cluster::faults::load::success;
use crate::cluster::faults::rounds;
use crate::cluster::machines::{NodeSpec, PLACEMENT};
use crate::harness::{
    Client, Node, PATIENCE, SignalOnDrop, in_parallel, now_ms, numbered_body, signal, until,
    wait_until,
};

const SERIES: usize = 50;

test_each_shape!(one_of_two_changes_wins_and_stale_nodes_mislead_nobody);

fn one_of_two_changes_wins_and_stale_nodes_mislead_nobody(shape: Shape) {
    let Some(mut rig) = Rig::start("moves_stale", shape) else { return };
    let proxy = EtcdProxy::start(&rig.cluster.etcd.endpoints());
    let spec = NodeSpec::new("k", &rig.cluster.etcd);
    spec.use_etcd(&proxy.endpoints);
    spec.configure("role: coordinator");

    let second = spec.start();
    for round in 0..rounds(1) {
        proxy.hold(Hold::Nothing);
        wait_until("the coordinator has etcd and a quorum", || {
            [PLACEMENT, "/ready"].iter().all(|path| second.client().get(path).status == 200)
        });
        change_twice(&mut rig, &second);
        proxy.hold(Hold::Everything);
        miss_a_change(&mut rig, &second, round);
    }
}

/// Two coordinators are told to replace different nodes. If both did, a sample that only these two
/// nodes have would be lost.
fn change_twice(rig: &mut Rig, second: &Node) {
    let members = rig.members();
    let changes = [rig.replace(members[0]), rig.replace(members[1])];
    let apis = [rig.cluster.specs[COORDINATOR].api(), second.api];
    rig.proxy.hold(Hold::Steps);

    let winner = until("a change is accepted", PATIENCE, || {
        let responses = in_parallel(2, |at| {
            let path = format!("{PLACEMENT}{}", changes[at].endpoint);
            Client::new(apis[at]).post_json(&path, &changes[at].body.to_string())
        });
        let moves = moves(&rig.placement());
        let winner =
            changes.iter().position(|one| moves.first().map(|first| first.to) == one.joiner)?;
        assert!(moves.iter().all(|one| Some(one.from) == changes[winner].leaver), "{moves:?}");

        let lost = &responses[1 - winner];
        println!("the second change: {} {}", lost.status, lost.text());
        assert!(lost.status >= 400);
        Some(winner)
    });
    rig.cluster.kill(changes[1 - winner].joiner.unwrap());

    let outcome = rig.round(changes[winner].leaver, |rig, _| rig.proxy.hold(Hold::Nothing));
    outcome.assert_available();
    rig.conclude(&changes[winner]);
}

/// A coordinator without etcd hangs while a node is replaced, and with three replicas so does that
/// node. Their first requests afterwards are planned with the old placement.
fn miss_a_change(rig: &mut Rig, second: &Node, round: usize) {
    let change = rig.replace_any();
    let leaver = rig.cluster.node(change.leaver.unwrap());
    let mut stale = vec![(second.pid(), second.api)];
    stale.extend((rig.shape.replicas > 1).then(|| (leaver.pid(), leaver.api)));
    let hang = |(pid, _): &(u32, _)| {
        signal(*pid, "STOP");
        SignalOnDrop(*pid, "CONT")
    };
    let hanging: Vec<_> = stale.iter().map(hang).collect();
    rig.round(change.leaver, |rig, _| rig.submit(&change));
    let missed = format!("missed_{round}");
    let now = now_ms();
    let body = numbered_body(&missed, SERIES, &[(now, 1.0)]);
    let current = || rig.cluster.client(COORDINATOR);
    wait_until("a write is accepted", || current().remote_write(&body).status < 300);

    // The nodes stay without etcd, and get their requests at the moment they wake up.
    rig.proxy.hold(Hold::Everything);
    let read = |api, query: &str, expected| {
        let found = try_count(&mut Client::new(api), query, "majority");
        assert!(found.as_ref().map_or(true, |found| *found == expected), "{query}: {found:?}");
        found.is_ok()
    };
    let write = |at: usize| {
        let name = format!("stale_{round}_{at}");
        let body = numbered_body(&name, SERIES, &[(now, 1.0)]);
        let is_acked = success(Client::new(stale[at].1).try_remote_write(&body)).is_ok();
        is_acked && read(rig.cluster.specs[COORDINATOR].api(), &format!("count({name})"), SERIES)
    };
    let request = |number: usize| match (number / 3, number % 3) {
        (at, 0) => write(at),
        (at, 1) => read(stale[at].1, &format!("count({missed})"), SERIES),
        (at, _) => read(stale[at].1, COUNT_HISTORY, rig.history),
    };
    std::thread::scope(|scope| {
        scope.spawn(|| in_parallel(3 * stale.len(), request));
        drop(hanging);
    });
    wait_until("the coordinator has the placement from a peer", || (0..3).all(request));
    rig.proxy.hold(Hold::Nothing);
    rig.conclude(&change);
}
