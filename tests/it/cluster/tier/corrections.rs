//! Late samples, deletions and changes of rules correct the aggregates in the same way on a
//! standalone node, on storage nodes and in a tier.

use super::rig::{Rig, Rules, SOME_PODS, Shape, concurrently};
use crate::cluster::windows::{
    ADD_FIRST, Hits, OPEN_WINDOWS, PODS, ROLLUPS, Values, add_rollup, add_rule, wait_for_outputs,
};
use crate::harness::{Client, wait_until, write_body};
use serde_json::json;

const WINDOWS: i64 = 5;
/// Samples are written so many seconds after their time: on time, but their windows are due soon.
const AGE: i64 = 11;
/// A pod whose samples are in the unaggregated namespace, and one whose samples are dropped.
const KEPT_AND_DROPPED: [i64; 2] = [3, 13];

#[test]
#[ignore = "long"]
fn late_samples_deletions_and_rule_changes_correct_the_aggregates() {
    concurrently(&Shape::EACH_KIND, |shape| {
        let Some(mut rig) = Rig::start("tier_corrections", shape) else { return };
        let rules = rig.add_rules(&ROLLUPS, SOME_PODS);
        let mut hits = Hits::since(AGE, &ROLLUPS);
        hits.write(&mut rig.client(), 100, WINDOWS);
        hits.write(&mut rig.client(), 500, WINDOWS);
        hits.wait_until_exact(&mut rig.client());

        write_late(&mut rig.client(), &mut hits);
        hits.wait_until_exact(&mut rig.client());

        delete(&mut rig.client(), &mut hits);
        // The corrections are still to be made, and the running sums have to be read back.
        rig.cluster.restart(&rig.cluster.running());
        hits.wait_until_exact(&mut rig.client());

        change_rules(&rig, &mut hits, &rules);
    });
}

/// Adds a last sample to the first windows, and overwrites one in the middle.
fn write_late(client: &mut Client, hits: &mut Hits) {
    hits.write(client, 900, 2);
    for pod in KEPT_AND_DROPPED {
        let value = hits.samples.get_mut(&(pod, 2500)).unwrap();
        *value += 7.0;
        let labels = [("__name__", "hits"), ("app", "shop"), ("pod", &pod.to_string())];
        let body = write_body(&[(&labels, &[(hits.begin_ms + 2500, *value)])]);
        wait_until("the write is accepted", || client.remote_write(&body).status < 300);
    }
}

/// Deletes whole series, and of others one window and a half. The selectors match only samples.
fn delete(client: &mut Client, hits: &mut Hits) {
    for (further, times) in [(0, -1000..=WINDOWS * 1000), (1, 1000..=2200)] {
        let pods = KEPT_AND_DROPPED.map(|pod| pod + further);
        let selector = format!(r#"hits{{pod=~"{}|{}",of=""}}"#, pods[0], pods[1]);
        let [start, end] =
            [times.start(), times.end()].map(|ms| ((hits.begin_ms + ms) as f64 / 1e3).to_string());
        let form = [("match[]", &*selector), ("start", &start), ("end", &end)];
        wait_until("the deletion is accepted", || {
            client.post_form("/api/v1/admin/tsdb/delete_series", &form).status == 204
        });
        hits.samples.retain(|(pod, ms), _| !(pods.contains(pod) && times.contains(ms)));
    }
}

/// A window is computed with the rules that hold when it is due, or recomputed, from all its
/// samples: also from those that were written before the change.
fn change_rules(rig: &Rig, hits: &mut Hits, rules: &Rules) {
    let client = &mut rig.client();
    let first = hits.current_window() - AGE + 4;
    hits.write_into(client, 100, first..first + 3);
    let miss = |client: &mut Client, time_ms: i64| {
        wait_until("the write is accepted", || {
            client.write("misses", &[(time_ms, 2.0)]).status < 300
        });
    };
    // No rule matches this series yet, which nodes remember.
    miss(client, hits.begin_ms - 60_000);

    let mut maxima = client.get(&rules.sums).expect(200).json();
    maxima["aggregation"] = json!(["Max"]);
    client.change("PUT", &rules.sums, &maxima.to_string());
    for rule in [&rules.rollups[0], &rules.drop] {
        client.change("DELETE", rule, "");
    }
    let misses = json!({ "name": "misses", "filter": "__name__:misses", "aggregation": ["Sum"],
        "storagePolicies": ["1s:72h"] });
    add_rule(client, "mapping", &misses);
    for name in ["hits_now", "hits_too"] {
        add_rollup(client, name, &["Last", "rollup"]);
    }
    wait_for_outputs(&rig.cluster, 4);
    // On a slow machine the first windows may have closed under the former rules.
    let from = (hits.current_window() - OPEN_WINDOWS + 2).max(first);
    let changed = from..from + 3;

    hits.write_into(client, 500, changed.clone());
    miss(client, hits.begin_ms + from * 1000);
    hits.rollups.retain(|(name, _)| *name != "hits_by_app");
    hits.rollups.extend(["hits_now", "hits_too"].map(|name| (name, ADD_FIRST)));
    hits.wait_for(client, &with_maxima(hits), |window| changed.contains(&window));
    wait_until("the new rule applies to a series that had none", || {
        let values = hits.read(client, "misses").unwrap_or_default();
        values.get(&("misses".to_owned(), from)) == Some(&2.0)
    });
    let stored = client.number("count(hits)", hits.begin_ms + changed.end * 1000);
    assert_eq!(stored, PODS as f64, "no series is dropped any more");

    // A late sample has its window recomputed with the new rules.
    hits.write_into(client, 700, from..from + 1);
    let expected = with_maxima(hits);
    hits.wait_for(client, &expected, |window| changed.contains(&window));
}

/// The expected values if each pod has its maximum instead of its sum.
fn with_maxima(hits: &Hits) -> Values {
    let mut values = hits.expected();
    // The samples of a pod are in order, and rise.
    values.extend(
        hits.samples.iter().map(|((pod, ms), value)| ((pod.to_string(), ms / 1000), *value)),
    );
    values
}
