//! A node frees the space of the shards that it gave away, and of no others.

use crate::cluster::machines::{NodeSpec, PLACEMENT, TestCluster, prepare_many};
use crate::harness::{HOUR_MS, Node, now_ms, varied_body, wait_until};
use serde_json::json;

const SERIES: u32 = 600;
/// Samples of each series in each of the [`AGES_H`].
const SAMPLES: i64 = 60;
const AGES_H: [i64; 3] = [100, 50, 1];
/// These do not line up with the cores of a node.
const SHARDS: u32 = 50;
const CONFIG: &str = "{blocks: {freeAfter: 0s}, db: {repair: {enabled: false}}, \
    commitlog: {flushBytes: 64KiB}}";

/// Starts the first `members` nodes with samples in block files. Returns the time of the writes.
fn start<const N: usize>(members: usize, replicas: u32) -> Option<(TestCluster<N>, i64)> {
    let (etcd, mut specs) = prepare_many::<N>()?;
    specs[0].cores = "0,1";
    specs.iter().for_each(|spec| spec.configure(CONFIG));

    let cluster = TestCluster::start_some(etcd, specs, members, replicas, SHARDS);
    let now = now_ms();
    for age_h in AGES_H {
        // Values that do not compress, so that the size of a file follows its series.
        let sample = |at: i64| (now - age_h * HOUR_MS + at * 1000, (at as f64 + 0.5).sqrt());
        write(&cluster, &(0..SAMPLES).map(sample).collect::<Vec<_>>());
    }

    let all_bytes = f64::from(SERIES) * SAMPLES as f64 * 3.0 * 4.5;
    let share = f64::from(replicas) / members as f64;
    wait_until("the samples are in block files", || {
        (0..members).all(|at| file_bytes(&cluster.specs[at]) as f64 > all_bytes * share)
    });
    Some((cluster, now))
}

fn write<const N: usize>(cluster: &TestCluster<N>, samples: &[(i64, f64)]) {
    let body = varied_body(&[("__name__", "kept")], "n", 0..SERIES, samples);
    wait_until("the write is accepted", || cluster.client(0).remote_write(&body).status == 200);
}

#[track_caller]
fn assert_has_all<const N: usize>(cluster: &TestCluster<N>, now: i64, more: i64) {
    cluster.wait_until_linked_at(&[0]);
    let found = cluster.client(0).number("sum(count_over_time(kept[200h]))", now);
    assert_eq!(found, f64::from(SERIES) * (3 * SAMPLES + more) as f64);
}

/// The size of a node's block files, as the file system has it.
fn file_bytes(spec: &NodeSpec) -> u64 {
    let list = |dir: std::path::PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let files = list(spec.dir.path().join("data/blocks")).flat_map(|dir| list(dir.path()));
    let blocks = files.filter(|file| file.file_name().to_string_lossy().ends_with(".block"));
    blocks.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

fn series(node: &Node) -> f64 {
    node.metric("m3ring_series{namespace=\"default\"}")
}

fn wait_until_freed(node: &Node) {
    node.wait_for_log("removed the freed shards from all block files");
    wait_until("nothing is left to free", || {
        node.metric("m3ring_shards_to_free") + node.metric("m3ring_files_to_rewrite_bytes") == 0.0
    });
}

#[test]
#[ignore = "system"]
fn a_node_frees_the_shards_that_it_gave_away_and_takes_them_back() {
    let Some((mut cluster, now)) = start::<2>(1, 1) else { return };
    let before = file_bytes(&cluster.specs[0]);
    // These stay in memory and in the commit log.
    write(&cluster, &[(now - 2000, 1.0)]);
    assert_eq!(series(cluster.node(0)), f64::from(SERIES));
    cluster.revive(1);
    let add = json!({ "instances": [cluster.specs[1].instance()] });
    wait_until("the new node is accepted", || cluster.change(0, "", &add).status == 200);
    cluster.wait_for_moves(0);
    wait_until_freed(cluster.node(0));
    let after = file_bytes(&cluster.specs[0]);
    let left = series(cluster.node(0));
    println!("{before} bytes became {after}, and {SERIES} series {left}");
    assert!(after < before * 4 / 5, "{before} bytes became {after}");
    assert!(left > 0.0 && left < f64::from(SERIES) * 0.7, "{left} series");
    assert_has_all(&cluster, now, 1);

    cluster.kill(0);
    cluster.specs[0].cores = "0";
    cluster.revive(0);
    write(&cluster, &[(now - 1000, 1.0)]);
    assert_eq!(series(cluster.node(0)), left, "the replay brings no series back");
    let remove = json!({ "instanceIds": ["b"] });
    wait_until("the node is removed", || cluster.change(0, "/remove", &remove).status == 200);
    cluster.wait_for_moves(0);
    wait_until_freed(cluster.node(1));
    assert_eq!((file_bytes(&cluster.specs[1]), series(cluster.node(1))), (0, 0.0));

    cluster.kill(1);
    assert_has_all(&cluster, now, 2);
    cluster.kill(0);
    cluster.specs[0].cores = "0,1";
    cluster.revive(0);
    assert_has_all(&cluster, now, 2);
}

#[test]
#[ignore = "long"]
fn a_node_that_was_replaced_while_it_was_down_frees_everything() {
    let Some((mut cluster, now)) = start::<4>(3, 3) else { return };
    cluster.kill(2);
    cluster.revive(3);

    let replace =
        json!({ "leavingInstanceIDs": ["c"], "candidates": [cluster.specs[3].instance()] });
    wait_until("the node is replaced", || cluster.change(0, "/replace", &replace).status == 200);
    cluster.wait_for_moves(0);

    // The files are those of a run with another number of cores.
    cluster.specs[2].cores = "0,1";
    cluster.revive(2);
    wait_until_freed(cluster.node(2));
    assert_eq!((file_bytes(&cluster.specs[2]), series(cluster.node(2))), (0, 0.0));
    assert_has_all(&cluster, now, 0);
}

#[test]
#[ignore = "long"]
fn a_placement_that_is_created_wrongly_frees_nothing() {
    let Some((mut cluster, now)) = start::<3>(1, 1) else { return };
    (1..3).for_each(|at| cluster.revive(at));

    let create = |at: usize| {
        let path = format!("{PLACEMENT}?force=true");
        cluster.client(0).send("DELETE", &path, &[], b"").expect(200);
        let placement = json!({ "num_shards": SHARDS, "replication_factor": 1,
            "instances": [cluster.specs[at].instance()] });
        cluster.change(0, "/init?force=true", &placement).expect(200);
        cluster.wait_for_moves(0);
    };
    create(1);
    cluster.node(0).wait_for_log("no move has copied them");
    cluster.node(1).wait_for_log("a full member of the cluster");
    assert_eq!(
        cluster.node(1).metric("m3ring_cluster_unrecovered_loss"),
        0.0,
        "it has never had samples"
    );

    // The shards move on, without the samples.
    let replace =
        json!({ "leavingInstanceIDs": ["b"], "candidates": [cluster.specs[2].instance()] });
    wait_until("the node is replaced", || cluster.change(0, "/replace", &replace).status == 200);
    cluster.wait_for_moves(0);
    cluster.wait_until_linked_at(&[0]);
    assert_eq!(cluster.node(0).metric("m3ring_shards_to_free"), 0.0);

    create(0);
    assert_has_all(&cluster, now, 0);
}
