//! A side that lacks inputs of a window gets them, waits for them, or rejects the sample. It never
//! stores a value of only those that it has.

use super::faults::{elected, flush_status};
use super::rig::{Rig, SOME_PODS, Shape, concurrently};
use crate::cluster::mistakes::until_unready;
use crate::cluster::windows::{
    ALL, Hits, PODS, ROLLUPS, add_mapping, add_rollups, add_rule, create_aggregated,
    wait_for_outputs,
};
use crate::harness::{assert_contains, now_ms, wait_until, write_body};
use serde_json::json;

/// The pods of [`SOME_PODS`].
const DROPPED_PODS: i64 = 11;

/// No counter has a sample between the request for a switch and the first window of the new side.
#[test]
#[ignore = "long"]
fn running_sums_stay_exact_across_switches_without_overlap() {
    let Some(mut rig) = Rig::start("tier_short", Shape { storage: 1, sets: &[] }) else { return };
    let pair = [1, 2];
    let mut create = rig.cluster.start_shard_sets(&[&pair]);
    create["switchAfter"] = json!("0s");
    rig.add_rules(&ROLLUPS, SOME_PODS);
    let mut hits = Hits::since(2, &ROLLUPS);
    hits.write(&mut rig.client(), 100, 1);

    rig.cluster.create_tier(&[&pair], &create);
    let first = hits.current_window() + 1;
    hits.write_into(&mut rig.client(), 100, first..first + 1);
    hits.wait_until_exact(&mut rig.client());

    // The next samples arrive when the tier, which has the previous ones, is gone.
    rig.cluster.change_tier("DELETE", "?switchAfter=0s", &json!({}));
    let first = hits.current_window() + 1;
    for at in pair {
        until_unready(&rig.cluster.specs[at], "has no aggregator tier");
    }
    pair.into_iter().for_each(|at| rig.cluster.kill(at));
    hits.write_into(&mut rig.client(), 100, first..first + 1);
    hits.wait_until_exact(&mut rig.client());

    // Nothing computes the windows from before the switch any more.
    let response = rig.client().remote_write(&hits.add(&[500])).expect(400);
    assert_contains(
        &response.text(),
        &[&format!("count={DROPPED_PODS},"), "too old to be aggregated"],
    );
    assert_eq!(rig.cluster.node(0).metric("m3ring_downsample_too_late_samples_total"), PODS as f64);
    wait_until("the log says why the stored samples change nothing", || {
        rig.cluster.node(0).stderr().contains("changed windows keep their values")
    });
}

#[test]
#[ignore = "long"]
fn a_new_rule_includes_the_samples_from_before_it() {
    concurrently(&[Shape::STANDALONE, Shape::PAIR], |shape| {
        let Some(rig) = Rig::start("tier_new_rule", shape) else { return };
        let client = &mut rig.client();
        let mut hits = Hits::since(60, &ROLLUPS[..1]);
        create_aggregated(&rig.cluster, false, 0);
        hits.write(client, 100, 2);

        add_mapping(client);
        add_rollups(client, &ROLLUPS[..1]);
        wait_for_outputs(&rig.cluster, 2);
        hits.write_into(client, 500, 1..2);

        // The running sum begins with the increase over the window before, which has no value.
        let mut expected = hits.expected();
        let before = expected[&("hits_by_app".to_owned(), 0)];
        expected.retain(|(_, window), _| *window == 1);
        expected.entry(("hits_by_app".to_owned(), 1)).and_modify(|sum| *sum -= before);
        hits.wait_for(client, &expected, |_| true);
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_has_missed_writes_computes_nothing_alone() {
    let Some(mut rig) = Rig::start("tier_stale", Shape::PAIR) else { return };
    rig.add_rules(&ROLLUPS, SOME_PODS);
    let mut hits = Hits::since(60, &ROLLUPS);
    hits.write(&mut rig.client(), 100, 1);
    rig.cluster.kill(1);
    hits.write(&mut rig.client(), 300, 2);
    hits.wait_until_exact(&mut rig.client());
    let stored = hits.expected();

    rig.cluster.kill(2);
    rig.cluster.revive(1);
    hits.write(&mut rig.client(), 500, 2);
    wait_until("the log says why windows wait", || {
        assert_eq!(hits.read(&mut rig.client(), ALL).as_ref(), Some(&stored));
        rig.cluster.node(1).stderr().contains("may lack samples that only the other member")
    });

    rig.cluster.revive(2);
    hits.wait_until_exact(&mut rig.client());
}

/// One member stays connected, but has no memory for writes.
#[test]
#[ignore = "long"]
fn a_member_that_has_rejected_writes_computes_nothing_alone() {
    let Some(mut rig) = Rig::start("tier_rejected", Shape::PAIR) else { return };
    rig.add_rules(&ROLLUPS, SOME_PODS);

    // No samples yet: a member without memory would reject the scans that a catch-up needs.
    rig.cluster.specs[1].configure("memory: {limit: 1MiB}");
    rig.cluster.restart(&[1]);
    let behind = |rig: &Rig| rig.total(1, |name| name.starts_with("m3ring_replica_behind_seconds"));
    wait_until("the member has caught up", || flush_status(&rig, 1)["canLead"] == true);

    let mut hits = Hits::since(60, &ROLLUPS);
    hits.write(&mut rig.client(), 100, 1);
    hits.wait_until_exact(&mut rig.client());

    // A replica checks its memory only between the parts of a large write.
    let large = hits.add(&Vec::from_iter(200..600));
    wait_until("the write is accepted", || rig.client().remote_write(&large).status < 300);
    wait_until("the member knows of the write", || behind(&rig) > 0.0);
    rig.cluster.kill(2);
    wait_until("the log says why windows wait", || {
        rig.cluster.node(1).stderr().contains("may lack samples that only the other member")
    });

    rig.cluster.revive(2);
    hits.wait_until_exact(&mut rig.client());
}

#[test]
#[ignore = "long"]
fn a_leader_without_memory_keeps_no_window_from_being_recomputed() {
    recompute_beside_a_member_without_memory("tier_full_leader", 1);
}

#[test]
#[ignore = "long"]
fn a_follower_without_memory_keeps_no_window_from_being_recomputed() {
    recompute_beside_a_member_without_memory("tier_full_follower", 2);
}

/// Member 1 has no memory, and `leader` is elected.
fn recompute_beside_a_member_without_memory(name: &str, leader: usize) {
    // As after a write that one member has missed, each read needs the samples of both.
    const MERGES: &str = "db: {client: {readMerge: raw}}";

    let Some(mut rig) = Rig::start(name, Shape::PAIR) else { return };
    let pair = Shape::PAIR.sets[0];
    rig.add_rules(&ROLLUPS, SOME_PODS);

    // No samples yet: a member without memory would reject the scans that a catch-up needs.
    rig.cluster.specs[1].configure(&format!("memory: {{limit: 1MiB}}\n{MERGES}"));
    rig.cluster.specs[2].configure(MERGES);
    for member in pair {
        rig.cluster.restart(&[*member]);
        wait_until("the member has caught up", || flush_status(&rig, *member)["canLead"] == true);
    }

    let mut hits = Hits::since(60, &ROLLUPS);
    hits.write(&mut rig.client(), 50, 1);
    hits.wait_until_exact(&mut rig.client());

    let other = elected(&rig, pair);
    if other != leader {
        rig.cluster.specs[other].status_client().post_json("/resign", "").expect(200);
        wait_until("the other member is elected", || elected(&rig, pair) == leader);
    }

    // The member still stores small writes. A read checks the memory only when its time slice is
    // over, so it needs many samples.
    for times_ms in Vec::from_iter(100..1000).chunks(20) {
        let small = hits.add(times_ms);
        wait_until("the write is accepted", || rig.client().remote_write(&small).status < 300);
    }
    hits.wait_until_exact(&mut rig.client());

    if leader == 2 {
        let log = rig.cluster.node(2).stderr();
        assert!(!log.contains("no longer the downsampling leader"), "the healthy member failed");
    }
}

#[test]
#[ignore = "long"]
fn a_sample_for_aggregates_only_is_rejected_if_it_is_too_late_for_them() {
    concurrently(&[Shape::STANDALONE, Shape::PAIR], |shape| {
        let Some(rig) = Rig::start("tier_aggregate_only", shape) else { return };
        let client = &mut rig.client();
        create_aggregated(&rig.cluster, false, 0);
        add_mapping(client);
        wait_for_outputs(&rig.cluster, 1);

        let begin_ms = now_ms();
        let mut write = |minutes: i64| {
            let labels = [("__name__", "hits"), ("app", "shop")];
            let body = write_body(&[(&labels, &[(begin_ms - minutes * 60_000, 1.0)])]);
            let headers = [("M3-Write-Type", "aggregate"), ("Content-Encoding", "snappy")];
            client.send("POST", "/api/v1/prom/remote/write", &headers, &body)
        };
        write(0).expect(200);
        // An aggregator still retains the first of these, and must reject it as a duplicate too.
        for minutes in [12 * 60 + 2, 12 * 60 + 2, 14 * 60] {
            let response = write(minutes).expect(400);
            assert_contains(&response.text(), &["count=1,", "too old to be aggregated"]);
        }
    });
}

#[test]
#[ignore = "long"]
fn an_import_reports_what_ends_up_in_no_namespace() {
    concurrently(&Shape::EACH_KIND, |shape| {
        let Some(rig) = Rig::start("tier_import", shape) else { return };
        let client = &mut rig.client();
        create_aggregated(&rig.cluster, false, 0);
        add_mapping(client);
        let drop = json!({ "name": "drop", "filter": "__name__:{hits,debug}", "dropPolicy": 2 });
        add_rule(client, "mapping", &drop);
        // Rules are adopted in order, so all nodes have the others too.
        add_rollups(client, &ROLLUPS[..1]);
        wait_for_outputs(&rig.cluster, 2);

        let times_ms = [1, 13, 14].map(|hours| now_ms() - hours * 3_600_000);
        let lines = ["hits", "debug", "plain"].map(|name| {
            json!({ "metric": { "__name__": name, "app": "shop" }, "values": [1, 1, 1],
                "timestamps": times_ms })
        });
        let body = lines.map(|line| line.to_string()).join("\n");
        let response = client.send("POST", "/api/v1/import", &[], body.as_bytes()).expect(400);
        let report = ["count=2,", "too old to be aggregated", "the other 4 samples were stored"];
        assert_contains(&response.text(), &report);
    });
}
