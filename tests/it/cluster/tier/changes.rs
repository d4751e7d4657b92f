//! A tier is created, changed and deleted under load, and no window is lost or counted twice.

use super::rig::{Rig, Shape, concurrently};
use super::traffic::{HEAD_START, Traffic};
use crate::cluster::faults::load::assert_all_acked;
use crate::cluster::machines::{IDS, MOVE_PATIENCE};
use crate::cluster::mistakes::until_unready;
use crate::cluster::value;
use crate::cluster::windows::{Hits, ROLLUPS};
use crate::harness::{now_ms, until, wait_until};
use serde_json::json;
use std::time::{Duration, Instant};

/// The seconds from creating or deleting a tier to the first window of the new side.
const SWITCH_AFTER: i64 = 8;

fn computed(rig: &Rig, nodes: &[usize]) -> f64 {
    nodes.iter().map(|at| rig.cluster.node(*at).metric("m3ring_downsample_values_total")).sum()
}

/// Waits until no shard of the tier moves and it has exactly these members.
#[track_caller]
fn wait_for_members(rig: &Rig, members: &[usize]) {
    until("the moves of the tier have ended", MOVE_PATIENCE, || {
        std::thread::sleep(Duration::from_millis(150));
        let tier = rig.cluster.tier()?;
        let has_members = tier.instances.keys().eq(members.iter().map(|at| IDS[*at]));
        (has_members && tier.unavailable().is_empty()).then_some(())
    });
}

/// By default a tier takes over after ten minutes, which is longer than any test waits.
#[test]
#[ignore = "system"]
fn a_new_tier_takes_over_at_once_and_keeps_dropped_samples_from_storage_nodes() {
    let Some(mut rig) = Rig::start("tier_new", Shape::PAIR) else { return };
    let coordinator = IDS.len() - 1;
    rig.cluster.specs[coordinator].role = Some("coordinator");
    rig.cluster.revive(coordinator);
    rig.add_rules(&ROLLUPS[..1], "__name__:hits");
    let mut hits = Hits::since(HEAD_START, &ROLLUPS[..1]);
    let mut client = rig.cluster.client(coordinator);
    hits.write(&mut rig.client(), 100, 3);
    hits.write(&mut client, 300, 3);
    hits.wait_until_exact(&mut client);
    assert_eq!(rig.downsampling()["side"], "tier");
    assert_eq!(computed(&rig, &[0]), 0.0);
    assert!(computed(&rig, &[1, 2]) > 0.0);
    for metric in ["m3ring_series{", "m3ring_samples_stored_total{"] {
        let is_input = |name: &str| name.starts_with(metric) && !name.contains("\"seconds\"");
        assert_eq!(rig.total(0, is_input), 0.0, "{metric} of the storage node");
        assert!(rig.total(1, is_input) + rig.total(2, is_input) > 0.0, "{metric} of the tier");
    }
    assert_eq!(value(&mut client, "count(hits)", now_ms()), None);

    // No storage node is needed to accept them, and their windows are stored once one is back.
    rig.cluster.kill(0);
    let open = hits.current_window() - HEAD_START;
    hits.write_into(&mut client, 500, open..open + 2);
    rig.cluster.revive(0);
    hits.wait_until_exact(&mut client);
}

#[test]
#[ignore = "long"]
fn members_are_replaced_and_shard_sets_added_and_removed_under_load() {
    let shapes = [Shape::PAIR, Shape { storage: 1, sets: &[&[1, 2, 3]] }];
    concurrently(&shapes, |shape| {
        let Some(mut rig) = Rig::start("tier_moves", shape) else { return };
        Traffic::run(&mut rig, |rig, traffic| {
            traffic.wait_for_windows(1);
            let begun = Instant::now();
            move_shards(rig, traffic);
            assert_all_acked(&traffic.load.since(begun));
        });
    });
}

/// Ends with none of the first members, so the open windows and running sums must have moved.
fn move_shards(rig: &mut Rig, traffic: &Traffic) {
    let mut first = rig.shape.sets[0].to_vec();
    let leaver = rig.leader();
    let joiner = first.len() + 1;
    let second: Vec<_> = (joiner + 1..=joiner + first.len()).collect();
    let change = |rig: &mut Rig, endpoint, body, members: &[usize]| {
        let begun = Instant::now();
        rig.cluster.change_tier("POST", endpoint, &body);
        wait_for_members(rig, members);
        println!("window {}: {endpoint} {body}: {:.1?}", traffic.current_window(), begun.elapsed());
        for at in rig.cluster.running().into_iter().skip(1).filter(|at| !members.contains(at)) {
            rig.cluster.kill(at);
        }
        traffic.wait_for_windows(2);
    };

    let candidates = rig.cluster.start_aggregators(&[joiner], 1);
    first.retain(|at| *at != leaver);
    first.push(joiner);
    let replace = json!({ "leavingInstanceIDs": [IDS[leaver]], "candidates": candidates });
    change(rig, "/replace", replace, &first);

    let add = json!({ "instances": rig.cluster.start_aggregators(&second, 2) });
    change(rig, "", add, &[&first[..], &second].concat());
    wait_until("the new set computes windows", || computed(rig, &second) > 0.0);

    let remove = json!({ "instanceIds": first.iter().map(|at| IDS[*at]).collect::<Vec<_>>() });
    change(rig, "/remove", remove, &second);
}

#[test]
#[ignore = "long"]
fn a_tier_is_created_and_deleted_on_a_running_cluster() {
    let Some(mut rig) = Rig::start("tier_switch", Shape::THREE_NODES) else { return };
    let storage = [0, 1, 2];
    let pair = [3, 4];
    let after = format!("{SWITCH_AFTER}s");
    let mut create = rig.cluster.start_shard_sets(&[&pair]);
    create["switchAfter"] = json!(after);
    Traffic::run(&mut rig, |rig, traffic| {
        // Waits until a window is stored that began after the switch.
        let wait_for_switch =
            || traffic.wait_for_window(traffic.current_window() + SWITCH_AFTER + 2);
        rig.cluster.create_tier(&[&pair], &create);
        wait_for_switch();
        assert_eq!(rig.downsampling()["side"], "tier");
        assert!(computed(rig, &storage) > 0.0 && computed(rig, &pair) > 0.0);

        rig.cluster.change_tier("DELETE", &format!("?switchAfter={after}"), &json!({}));
        wait_for_switch();
        assert_eq!(rig.downsampling()["side"], "storage");
        for at in pair {
            until_unready(&rig.cluster.specs[at], "has no aggregator tier");
        }
        pair.into_iter().for_each(|at| rig.cluster.kill(at));
        traffic.load.wait_for_acks(&storage, 1);
    });
}
