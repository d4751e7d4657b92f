//! What a shard has besides its samples moves with it.

use crate::cluster::conflicts::{mean, write};
use crate::cluster::machines::{TestCluster, prepare_many};
use crate::cluster::status::{describe_metric, wait_for_description};
use crate::harness::{Client, HOUR_MS, now_ms, wait_until};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::{Exemplar, Timestamp};
use serde_json::json;

const TRACES: usize = 30;

fn write_exemplars(client: &mut Client, time_ms: i64) {
    let mut writer = WriteRequestWriter::default();
    for number in (0..TRACES).map(|number| number.to_string()) {
        let labels = [("__name__", "traced"), ("n", &number)];
        let time = Timestamp::from_ms(time_ms);
        let exemplar = Exemplar::new([("trace_id", number.as_str())], time.unwrap(), 0.5).unwrap();
        writer.push(&labels, &[(time_ms, 1.0)]).push_exemplars(&labels, &[exemplar]);
    }
    client.remote_write(&writer.body()).expect(200);
}

fn assert_has_exemplars(client: &mut Client) {
    let found = client.get("/api/v1/query_exemplars?query=traced").expect(200).json();
    let all = found["data"].as_array().unwrap();
    assert_eq!(all.len(), TRACES, "{found}");
    for series in all {
        let exemplars = series["exemplars"].as_array().unwrap();
        let traces: Vec<_> = exemplars.iter().map(|one| &one["labels"]["trace_id"]).collect();
        assert_eq!(traces, [&series["seriesLabels"]["n"]], "{series}");
    }
}

fn replace_all_nodes(members: usize, replicas: u32) {
    let Some((etcd, mut specs)) = prepare_many::<6>() else { return };
    specs[members].cores = "0,1";
    for spec in &specs {
        spec.configure("{db: {repair: {enabled: false}}, commitlog: {flushBytes: 64KiB}}");
    }
    let mut cluster = TestCluster::start_some(etcd, specs, members, replicas, 10);
    let now = now_ms();
    let then = now_ms() - 50 * HOUR_MS;
    for (name, time_ms) in [("gone", then), ("again", then), ("kept", then), ("changed", then)] {
        write(&cluster, 0, name, time_ms, 7.0);
    }
    // The deleted samples stay in block files, where only a tombstone hides them.
    let mut filler = 0;
    wait_until("all nodes have block files", || {
        filler += 1;
        (0..20).for_each(|ms| write(&cluster, 0, "filler", then + filler * 20 + ms, 0.1));
        (0..members).all(|at| cluster.node(at).metric("m3ring_flushes_total") > 0.0)
    });
    write(&cluster, 0, "gone", now, 7.0);
    let delete = [("match[]", "gone"), ("match[]", "again")];
    cluster.client(0).post_form("/api/v1/admin/tsdb/delete_series", &delete).expect(204);
    write(&cluster, 0, "again", then, 2.0);
    write(&cluster, 0, "changed", then, 3.0);
    write_exemplars(&mut cluster.client(0), now);
    describe_metric(&mut cluster.client(0), "described");

    for (old, new) in (0..members).zip(members..) {
        cluster.revive(new);
        let replace = json!({ "leavingInstanceIDs": [cluster.specs[old].id],
            "candidates": [cluster.specs[new].instance()] });
        wait_until("the new node is accepted", || {
            cluster.change(old, "/replace", &replace).status == 200
        });
        cluster.wait_for_moves(new);
        cluster.kill(old);
    }
    let last = 2 * members - 1;
    for level in ["one", "all"] {
        let samples = [("gone", then), ("gone", now), ("again", then), ("kept", then)];
        let found = samples.map(|(name, time_ms)| mean(&cluster, last, level, name, time_ms));
        assert_eq!(found, [0.0, 0.0, 2.0, 7.0], "at {level}");
        assert_eq!(mean(&cluster, last, level, "changed", then), 3.0, "at {level}");
    }
    assert_has_exemplars(&mut cluster.client(last));
    wait_for_description(&mut cluster.client(last), "described");
}

#[test]
#[ignore = "system"]
fn deletions_exemplars_and_metadata_outlive_all_nodes_with_three_replicas() {
    replace_all_nodes(3, 3);
}

#[test]
#[ignore = "long"]
fn deletions_exemplars_and_metadata_outlive_all_nodes_with_one_replica() {
    replace_all_nodes(2, 1);
}
