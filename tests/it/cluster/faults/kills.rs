//! One node dies, or two, or the power fails for all three.

use super::load::{acks_of, assert_all_acked, latencies, query_at_level};
use super::rig::{ALL, Rig, others};
use super::rounds;
use crate::cluster::machines::start_together;
use crate::harness::{Client, now_ms};
use crate::powercut::Disk;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Every node has a writer, so each kill is also that of a coordinator.
#[test]
#[ignore = "long"]
fn no_write_fails_twice_while_one_node_is_killed() {
    let Some(mut rig) = Rig::start("one_killed", 3) else { return };
    let mut before = Vec::new();
    let mut after = Vec::new();

    for round in 0..rounds(20) {
        let victim = round % 3;
        let mut killed = Instant::now();
        let requests = rig.round(|rig, load| {
            killed = Instant::now();
            rig.three.kill(victim);
            load.wait_for_acks(&others(victim), 3 + rig.random.below(10));
            rig.three.revive(victim);
        });
        assert_all_acked(&requests);

        for request in requests {
            if request.begun + request.took < killed {
                before.push(request);
            } else if request.begun < killed + Duration::from_secs(1) {
                after.push(request);
            }
        }

        // In the other rounds the next node dies while this one may still be behind.
        if round % 4 == 0 {
            rig.wait_until_equal();
        }
    }

    println!("writes before a kill: {}; in its second: {}", latencies(&before), latencies(&after));
    rig.finish("one of three killed");
}

#[test]
#[ignore = "long"]
fn nothing_is_acknowledged_while_two_nodes_are_down() {
    let Some(mut rig) = Rig::start("two_killed", 1) else { return };
    let mut rejected = Vec::new();

    for round in 0..rounds(5) {
        let left = round % 3;
        let [first, second] = others(round % 3);

        rig.round(|rig, load| {
            rig.three.kill(first);
            rig.three.kill(second);

            let requests = load.wait_until(|requests| {
                let rejections = requests.iter().flat_map(|one| &one.rejections);
                rejections.filter(|why| why.contains("consistency level majority")).count() >= 10
            });
            assert_eq!(acks_of(left, &requests), 0, "round {round}: {requests:#?}");

            rejected.extend(requests);
            assert_reads_report_no_quorum(&mut rig.three.client(left));
            rig.three.revive(first);
            load.wait_for_acks(&[left, first], 3);
            rig.three.revive(second);
        });
    }

    println!("rejections without a majority: {}", latencies(&rejected));
    rig.finish("two of three killed");
}

fn assert_reads_report_no_quorum(client: &mut Client) {
    let query = "count(count_over_time(crash_test[1h]))";
    let unstrict =
        query_at_level(client, query, now_ms(), "unstrict_majority").unwrap().expect(200);
    assert_eq!(unstrict.header("m3-results-limited"), Some("read_consistency_not_met"));
    assert!(unstrict.json()["data"]["result"][0].is_object(), "{}", unstrict.text());
    let strict = query_at_level(client, query, now_ms(), "majority").unwrap();
    let says_why = strict.text().contains("unable to satisfy consistency requirements");
    assert!(strict.status >= 500 && says_why, "{} {}", strict.status, strict.text());
}

/// Each node has a file system of its own; `powercut` shows that a cut loses what is not synced.
#[test]
#[ignore = "long"]
fn a_power_cut_of_all_nodes_loses_nothing() {
    let disks: Option<Vec<_>> = ALL.iter().map(|_| Disk::new(2 << 30)).collect();
    let Some(disks) = disks else { return };
    let dirs = ALL.map(|at| Arc::clone(&disks[at].dir));
    let Some(mut rig) = Rig::start_in("power_cuts", 1, dirs) else { return };

    for _ in 0..rounds(5) {
        rig.round(|rig, load| {
            load.wait_for_acks(&ALL, 1 + rig.random.below(20));
            std::thread::scope(|scope| {
                for disk in &disks {
                    scope.spawn(|| disk.cut().unwrap());
                }
            });
            ALL.into_iter().for_each(|at| rig.three.kill(at));
            disks.iter().for_each(Disk::back);
            rig.three.nodes = start_together(&rig.three.specs);
        });
        assert_eq!(rig.total("m3ring_commitlog_damage_total"), 0.0);
    }

    rig.finish("power cuts of all three");
}
