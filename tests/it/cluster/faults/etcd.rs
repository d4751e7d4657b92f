//! etcd hangs, changes its leader, is down and comes back empty. Reads and writes go on.
//!
//! `M3RING_ETCD_AWAY_SECONDS` makes each time that it is down so much longer.

use super::load::{Load, Request, assert_all_acked, latencies, query_at_level};
use super::rig::{ALL, Rig};
use super::rounds;
use crate::harness::{Response, now_ms, setting, wait_until};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The writes by what etcd did meanwhile.
#[derive(Default)]
struct Phases(BTreeMap<&'static str, Vec<Request>>);

impl Phases {
    /// Asserts that every node accepts writes and serves reads.
    fn observe(&mut self, phase: &'static str, rig: &Rig, load: &Load) {
        self.0.entry(phase).or_default().extend(load.wait_for_acks(&ALL, 20));
        for at in ALL {
            let query = "count(count_over_time(crash_test[1h]))";
            let found =
                query_at_level(&mut rig.three.client(at), query, now_ms(), "majority").unwrap();
            assert!(found.json()["data"]["result"][0].is_object(), "{phase}: {}", found.text());
        }
    }
}

/// Changes a document in etcd, without changing what the nodes do.
fn change(rig: &Rig, at: usize) -> Response {
    let key = "m3db.client.write-consistency-level";
    let body = json!({ "key": key, "value": { "value": "majority" }, "commit": true });
    rig.three.client(at).post_json("/api/v1/kvstore", &body.to_string())
}

fn wait_until_followed(rig: &Rig) {
    let revisions = || rig.each("m3ring_etcd_revision");
    let before = revisions().into_iter().fold(0.0, f64::max);
    wait_until("a change is accepted", || change(rig, 0).status == 200);
    wait_until("all nodes hear of it", || revisions().iter().all(|revision| *revision > before));
}

fn lose_etcd(rig: &mut Rig, load: &Load, phases: &mut Phases) {
    let members = rig.three.etcd.endpoints().len();
    phases.observe("is well", rig, load);
    (0..members).for_each(|member| rig.three.etcd.hang(member, true));
    phases.observe("hangs", rig, load);
    (0..members).for_each(|member| rig.three.etcd.hang(member, false));
    wait_until_followed(rig);

    if members > 1 {
        let leader = rig.three.etcd.leader();
        rig.three.etcd.kill(leader);
        phases.observe("elects", rig, load);
        wait_until_followed(rig);
    }

    (0..members).for_each(|member| rig.three.etcd.kill(member));
    std::thread::sleep(Duration::from_secs(setting("M3RING_ETCD_AWAY_SECONDS", 0)));
    phases.observe("is down", rig, load);

    let node = rig.random.below(3);
    rig.three.kill(node);
    rig.three.revive(node);
    load.wait_for_acks(&ALL, 3);
    rig.three.etcd.restart_all();
    wait_until_followed(rig);
}

fn wipe_etcd(rig: &mut Rig, load: &Load, phases: &mut Phases) {
    for member in 0..rig.three.etcd.endpoints().len() {
        rig.three.etcd.kill(member);
        rig.three.etcd.wipe(member);
    }

    rig.three.etcd.restart_all();
    // One node finds it empty at its start, the others while they run.
    rig.three.kill(0);
    rig.three.revive(0);

    let rejects = |at| {
        wait_until("the empty etcd is noticed", || {
            let rejected = change(rig, at);
            assert!(rejected.status >= 500, "{} {}", rejected.status, rejected.text());
            rejected.text().contains("the store is empty")
        });
    };

    // A rejection may take as long as a node waits for etcd.
    std::thread::scope(|scope| {
        for at in ALL {
            scope.spawn(move || rejects(at));
        }
    });
    rig.wait_until_linked();
    phases.observe("is empty", rig, load);

    let keys = rig.three.etcd.ctl(&["get", "--prefix", "--keys-only", "m3ring/"]);
    assert_eq!(keys.trim(), "", "nobody begins a new cluster there");
}

fn outlive_etcd(members: usize) {
    let Some(mut rig) = Rig::start("etcd_faults", members) else { return };
    let mut phases = Phases::default();
    for _ in 0..rounds(1) {
        assert_all_acked(&rig.round(|rig, load| lose_etcd(rig, load, &mut phases)));
    }

    assert_all_acked(&rig.round(|rig, load| wipe_etcd(rig, load, &mut phases)));
    for (phase, requests) in phases.0 {
        println!("writes while an etcd of {members} {phase}: {}", latencies(&requests));
    }
    rig.finish(&format!("faults of an etcd of {members}"));
}

#[test]
#[ignore = "system"]
fn the_nodes_outlive_an_etcd_of_one_member() {
    outlive_etcd(1);
}

#[test]
#[ignore = "long"]
fn the_nodes_outlive_an_etcd_of_three_members() {
    outlive_etcd(3);
}
