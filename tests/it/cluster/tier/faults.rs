//! The leader of a tier fails in every way under load. Windows go on meanwhile, and each is exact.

use super::rig::{Rig, Shape, concurrently};
use super::traffic::Traffic;
use crate::cluster::faults::proxy::Route;
use crate::cluster::faults::rounds;
use crate::cluster::machines::IDS;
use crate::cluster::moves::etcd_proxy::Hold;
use crate::harness::{PATIENCE, SignalOnDrop, parse_exposition, signal, until, wait_until};
use serde_json::Value as Json;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// With those that follow, more windows than a lease has seconds.
const WINDOWS_WITHOUT_ETCD: i64 = 6;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Terminated,
    Suspended,
    Resigned,
    CutOff,
    /// It keeps its lease.
    CutOffFromNodes,
    /// It keeps its lease, and goes on getting samples.
    CutOffFromAggregators,
    /// Another node is elected while it works.
    CutOffFromEtcd,
    WholeSetRestarted,
    KilledWhileEtcdIsDown,
}

const FAULTS: [Fault; 10] = [
    Fault::Killed,
    Fault::Terminated,
    Fault::Suspended,
    Fault::Resigned,
    Fault::CutOff,
    Fault::CutOffFromNodes,
    Fault::CutOffFromAggregators,
    Fault::CutOffFromEtcd,
    Fault::WholeSetRestarted,
    Fault::KilledWhileEtcdIsDown,
];

#[test]
#[ignore = "long"]
fn every_window_is_stored_once_and_exact_whatever_happens_to_the_leader() {
    concurrently(&[Shape::TWO_PAIRS, Shape::SET_OF_THREE], |shape| {
        let Some(mut rig) = Rig::start("tier_faults", shape) else { return };
        Traffic::run(&mut rig, |rig, traffic| {
            traffic.wait_for_windows(1);
            let mut left = Vec::new();
            for _ in 0..rounds(FAULTS.len()) {
                if left.is_empty() {
                    left.extend(FAULTS);
                }
                let fault = left.swap_remove(rig.random.below(left.len()));
                round(rig, traffic, fault);
            }
        });
    });
}

/// A member is no candidate for some seconds after it has lost its lease.
#[test]
#[ignore = "long"]
fn a_leader_that_resigns_is_not_elected_again_before_the_other_member_is_a_candidate() {
    let Some(rig) = Rig::start("tier_resign", Shape::PAIR) else { return };
    let pair = Shape::PAIR.sets[0];
    let leader = elected(&rig, pair);
    let follower = without(pair, leader)[0];
    let candidates = || {
        sleep(Duration::from_millis(200));
        let prefix = "m3ring/_election/default_env/shardset/1/lock/";
        rig.cluster.etcd.ctl(&["get", "--prefix", "--keys-only", prefix]).matches(prefix).count()
    };
    wait_until("both are candidates", || candidates() == 2);
    rig.etcd_proxies[follower].hold(Hold::Everything);
    wait_until("the follower's lease has expired", || candidates() == 1);

    rig.cluster.specs[leader].status_client().post_json("/resign", "").expect(200);
    sleep(Duration::from_secs(1));
    rig.etcd_proxies[follower].hold(Hold::Nothing);

    assert_eq!(elected(&rig, pair), follower);
    wait_until("both are candidates again", || candidates() == 2);
}

fn round(rig: &mut Rig, traffic: &Traffic, fault: Fault) {
    let leader = rig.leader();
    // Any moment between two windows.
    sleep(Duration::from_millis(rig.random.below(1000)));

    let first = traffic.current_window();
    let begun = Instant::now();
    let shape = rig.shape;
    println!("{shape:?}, window {first}: {} is {fault:?}", IDS[leader]);
    inflict(rig, traffic, fault, leader);

    let lasted = begun.elapsed();
    shape.sets.iter().for_each(|set| wait_until_equal(rig, set));

    // A member of a pair that is on its own computes windows from what it has.
    if shape.sets[0].len() == 2 {
        traffic.allow_partial_since(first - 1);
    }
    println!("{shape:?}: {fault:?} lasted {lasted:.1?}; caught up after {:.1?}", begun.elapsed());
}

/// Causes a fault, waits until samples are accepted and windows stored in spite of it, and ends it.
fn inflict(rig: &mut Rig, traffic: &Traffic, fault: Fault, leader: usize) {
    let set = *rig.shape.sets.iter().find(|set| set.contains(&leader)).unwrap();
    let goes_on = || {
        traffic.wait_for_windows(1);
        traffic.load.wait_for_acks(&[0], 1);
    };

    match fault {
        Fault::Killed => {
            rig.cluster.kill(leader);
            goes_on();
            rig.cluster.revive(leader);
        }
        Fault::Terminated => {
            let mut node = rig.cluster.nodes[leader].take().unwrap();
            assert!(node.terminate().0.success(), "{}", node.stderr());
            goes_on();
            rig.cluster.revive(leader);
        }
        Fault::Suspended => {
            let pid = rig.cluster.node(leader).pid();
            let _resume = SignalOnDrop(pid, "CONT");
            signal(pid, "STOP");
            goes_on();
        }
        Fault::Resigned => {
            let resigned = elected(rig, set);
            wait_until("the leader resigns", || {
                rig.cluster.specs[resigned].status_client().post_json("/resign", "").status == 200
            });
            elected(rig, &without(set, resigned));
            goes_on();
        }
        Fault::CutOff | Fault::CutOffFromNodes => {
            rig.proxy.set_around(leader, Route::Silent);
            if matches!(fault, Fault::CutOff) {
                rig.etcd_proxies[leader].hold(Hold::Everything);
            }
            goes_on();
        }
        Fault::CutOffFromAggregators => {
            for other in without(&rig.shape.sets.concat(), leader) {
                rig.proxy.set_between(leader, other, Route::Refused);
            }
            traffic.wait_for_windows(3);
        }
        Fault::CutOffFromEtcd => {
            let isolated = elected(rig, set);
            rig.etcd_proxies[isolated].hold(Hold::Everything);
            elected(rig, &without(set, isolated));
            goes_on();
        }
        Fault::WholeSetRestarted => {
            rig.cluster.restart(set);
            goes_on();
        }
        Fault::KilledWhileEtcdIsDown => {
            rig.cluster.etcd.kill(0);
            traffic.wait_for_windows(WINDOWS_WITHOUT_ETCD);
            rig.cluster.kill(leader);
            goes_on();
            rig.cluster.revive(leader);
            goes_on();
            rig.cluster.etcd.restart(0);
        }
    }

    rig.proxy.set_all(Route::Open);
    rig.etcd_proxies.iter().for_each(|proxy| proxy.hold(Hold::Nothing));
}

fn without(nodes: &[usize], one: usize) -> Vec<usize> {
    nodes.iter().copied().filter(|at| *at != one).collect()
}

pub(super) fn flush_status(rig: &Rig, at: usize) -> Json {
    sleep(Duration::from_millis(50));
    rig.cluster.specs[at].status_client().get("/status").json()["status"]["flushStatus"].take()
}

/// Waits until one of `members` has won its set's election in etcd, and leads.
#[track_caller]
pub(super) fn elected(rig: &Rig, members: &[usize]) -> usize {
    let has_won = |at: usize| {
        let metrics = parse_exposition(&rig.cluster.node(at).metrics_text());
        metrics.iter().any(|(name, is)| name.starts_with("m3ring_election_is_leader") && *is == 1.0)
    };
    let leads = |at: usize| flush_status(rig, at)["electionState"] == "leader";
    until("a member is elected", PATIENCE, || {
        members.iter().copied().find(|at| leads(*at) && has_won(*at))
    })
}

/// Waits until the members of a set have the same samples, so that any of them may fail next.
fn wait_until_equal(rig: &Rig, set: &[usize]) {
    wait_until("all members can lead", || {
        set.iter().all(|at| flush_status(rig, *at)["canLead"] == true)
    });
    wait_until("the members have the same samples", || {
        sleep(Duration::from_millis(100));
        let digests: Vec<_> = set.iter().map(|at| rig.cluster.digests(*at)).collect();
        digests.iter().all(|one| *one == digests[0])
    });
}
