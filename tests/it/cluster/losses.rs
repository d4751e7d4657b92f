//! Where a shard move meets another operation: hidden samples, a lost or corrupt sole replica, a
//! restored etcd, and a removed node that is started again.

use super::conflicts::{mean, write};
use super::machines::{TestCluster, prepare_many};
use super::mistakes::until_unready;
use super::security::command;
use crate::harness::{
    HOUR_MS, NAMESPACE, PATIENCE, assert_contains, now_ms, numbered_body, until, wait_until,
};
use m3_metric::NamespaceId;
use m3_shard::block::{self, BlockName};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::PathBuf;

type Cluster = TestCluster<3>;

const ACCEPT: &str = "run m3ring cluster accept-loss on that node";
/// The limit that makes a move take longer than any test.
const SLOW_COPY: &str = "db: {bootstrap: {peers: {streamBytesPerSecondMax: 1}}}";

/// A cluster of the first `members` nodes, which all have the configuration `more`.
fn start(members: usize, replicas: u32, more: &str) -> Option<Cluster> {
    let (etcd, specs) = prepare_many()?;
    specs.iter().for_each(|spec| spec.configure(more));
    Some(TestCluster::start_some(etcd, specs, members, replicas, 7))
}

/// Starts node `to`, and begins to replace node `from` with it.
fn begin_replacement(cluster: &mut Cluster, from: usize, to: usize) {
    cluster.revive(to);
    until_unready(&cluster.specs[to], "and not node");
    let body = json!({ "leavingInstanceIDs": [cluster.specs[from].id],
        "candidates": [cluster.specs[to].instance()] });
    wait_until("the move begins", || {
        cluster.change(to, "/replace", &body);
        cluster.placement(to).instances.contains_key(cluster.specs[to].id)
    });
}

fn replace(cluster: &mut Cluster, from: usize, to: usize) {
    begin_replacement(cluster, from, to);
    cluster.wait_for_moves(to);
    cluster.kill(from);
}

fn empty(cluster: &mut Cluster, at: usize) {
    cluster.kill(at);
    cluster.specs[at].wipe();
    cluster.revive(at);
}

fn options(retention: &str) -> String {
    let retention = json!({ "retentionPeriodDuration": retention, "blockSizeDuration": "2h",
        "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
    let options = json!({ "coldWritesEnabled": true, "retentionOptions": retention });
    json!({ "name": "default", "options": options }).to_string()
}

fn set_retention(cluster: &Cluster, at: usize, retention: &str) {
    let options = json!({ "retentionOptions": { "retentionPeriodDuration": retention } });
    let body = json!({ "name": "default", "options": options }).to_string();
    cluster.client(at).change("PUT", NAMESPACE, &body);

    // A node with a slow disk adopts the change late, and rejects reads until then.
    cluster.client(at).post_change(&format!("{NAMESPACE}/ready"), r#"{"name":"default"}"#);
}

fn problems(cluster: &Cluster, at: usize) -> String {
    let status = cluster.client(at).get("/api/v1/status/cluster").expect(200).json();
    status["data"]["problems"].to_string()
}

/// The number of samples of `water`, and the warnings of that query.
fn count(cluster: &Cluster, at: usize) -> (u64, String) {
    let path = "/api/v1/query?query=sum(count_over_time(water[30d]))";
    let query = || Some(cluster.client(at).get(path)).filter(|response| response.status == 200);
    let response = until("a query succeeds", PATIENCE, query).json();
    let count = response["data"]["result"][0]["value"][1].as_str().unwrap_or("0");
    let warnings = response["warnings"].as_array().into_iter().flatten();
    (count.parse().unwrap(), warnings.filter_map(Json::as_str).collect())
}

fn accept_loss(cluster: &Cluster, at: usize) -> String {
    let output = command(&cluster.specs[at], &["cluster", "accept-loss"]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn block_files(cluster: &Cluster, at: usize) -> Vec<PathBuf> {
    let blocks = cluster.specs[at].dir.path().join("data/blocks");
    let dir = block::directory(&blocks, NamespaceId(0));
    let files = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let is_block = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        BlockName::parse(&name).is_some()
    };
    files.filter(is_block).collect()
}

/// Writes 20,000 samples of ten days ago, which node 0 flushes, and 80 that stay in its memory,
/// half of them that old too.
fn write_water(cluster: &Cluster) {
    let then = now_ms() - 240 * HOUR_MS;
    let block_ms = then - then % (2 * HOUR_MS);
    let samples: Vec<_> = (block_ms..block_ms + 200).map(|ms| (ms, (ms as f64).sqrt())).collect();
    let body = numbered_body("water", 100, &samples);
    wait_until("the write is accepted", || cluster.client(0).remote_write(&body).status < 300);
    wait_until("the samples are flushed", || !block_files(cluster, 0).is_empty());

    write(cluster, 0, "water", then - 24 * HOUR_MS, 1.0);
    write(cluster, 0, "water", now_ms() - 1000, 1.0);
}

const WATER: u64 = 20_080;
const SMALL_LOG: &str = "commitlog: {flushBytes: 64KiB}\ndb: {client: {writeTimeout: 2s}}";

#[test]
#[ignore = "long"]
fn expired_samples_survive_a_move_and_a_bootstrap() {
    let Some(mut cluster) = start(2, 2, SMALL_LOG) else { return };
    write_water(&cluster);
    set_retention(&cluster, 0, "48h");
    assert_eq!(count(&cluster, 0), (40, String::new()));

    replace(&mut cluster, 0, 2);
    empty(&mut cluster, 1);
    cluster.wait_until_ready(1);
    // Only the copy that the bootstrap made is left.
    empty(&mut cluster, 2);
    cluster.wait_until_ready(2);

    set_retention(&cluster, 1, "720h");
    assert_eq!(count(&cluster, 1), (WATER, String::new()));
    assert!(!problems(&cluster, 1).contains(ACCEPT));
}

#[test]
#[ignore = "system"]
fn a_deleted_namespace_moves_and_no_removed_node_purges_it_or_brings_its_rules() {
    let Some(mut cluster) = start(1, 1, SMALL_LOG) else { return };
    write_water(&cluster);
    cluster.client(0).change("DELETE", &format!("{NAMESPACE}/default"), "");
    replace(&mut cluster, 0, 1);

    cluster.specs[0].configure(
        "blocks: {freeAfter: 0s}\ncoordinator: {downsample: {rules: {mappingRules: \
         [{name: unwanted, filter: '__name__:gas', drop: true}]}}}",
    );
    cluster.revive(0);
    cluster.node(0).wait_for_log("these rules are not used");
    // It has had its turn to purge once it has freed the shards that it gave away.
    cluster.node(0).wait_for_log("freeing shards");

    cluster.client(1).post_change(NAMESPACE, &options("720h"));
    assert_eq!(count(&cluster, 1), (WATER, String::new()));
    for at in [0, 1] {
        let now = now_ms();
        write(&cluster, at, "gas", now, 3.0 + at as f64);
        assert_eq!(mean(&cluster, 1, "majority", "gas", now), 3.0 + at as f64);
    }
}

#[test]
#[ignore = "long"]
fn an_emptied_sole_replica_warns_and_gives_no_shard_away_until_its_loss_is_accepted() {
    let Some(mut cluster) = start(1, 1, SMALL_LOG) else { return };
    write_water(&cluster);
    let data = cluster.specs[0].dir.path().join("data");
    let volume = data.with_file_name("volume");
    cluster.kill(0);
    fs::rename(&data, &volume).unwrap();
    cluster.revive(0);

    let (found, warnings) = count(&cluster, 0);
    assert_eq!(found, 0);
    assert_contains(&warnings, &["node a has lost data"]);
    assert_eq!(cluster.node(0).metric("m3ring_cluster_unrecovered_loss"), 1.0);
    begin_replacement(&mut cluster, 0, 1);
    wait_until("the move is stuck", || problems(&cluster, 1).contains("is stuck: node a has"));
    cluster.restart(&[0]);
    assert_contains(&count(&cluster, 1).1, &["node a has lost data"]);

    // The volume lacks what the node has acknowledged in the meantime, which may be nothing.
    cluster.kill(0);
    cluster.specs[0].wipe();
    fs::rename(&volume, &data).unwrap();
    cluster.revive(0);
    wait_until("the loss is reported", || {
        problems(&cluster, 0).contains("node a has lost samples that no")
    });
    assert_contains(&accept_loss(&cluster, 0), &["node a counts as complete"]);
    cluster.wait_for_moves(1);
    assert_eq!(count(&cluster, 1), (WATER, String::new()));
    assert_contains(&accept_loss(&cluster, 1), &["node b has no loss to accept"]);
}

#[test]
#[ignore = "system"]
fn a_node_that_is_emptied_right_after_its_first_write_warns() {
    let Some(mut cluster) = start(1, 1, SMALL_LOG) else { return };
    write(&cluster, 0, "water", now_ms() - 1000, 1.0);

    empty(&mut cluster, 0);
    assert_contains(&count(&cluster, 0).1, &["node a has lost data"]);
}

#[test]
#[ignore = "system"]
fn two_emptied_replicas_of_three_warn_of_what_the_third_missed() {
    let Some(mut cluster) = start(3, 3, SMALL_LOG) else { return };
    write(&cluster, 2, "water", now_ms() - 2000, 1.0);
    // Its digests include samples that it has yet to sync.
    wait_until("it is synced", || cluster.node(2).metric("m3ring_commitlog_syncs_total") > 0.0);
    wait_until("all have it", || cluster.digests(2) == cluster.digests(0));
    cluster.kill(2);
    write(&cluster, 0, "water", now_ms() - 1000, 1.0);
    cluster.kill(1);
    empty(&mut cluster, 0);
    empty(&mut cluster, 1);
    cluster.revive(2);

    (0..3).for_each(|at| cluster.wait_until_ready(at));
    for at in 0..3 {
        let (found, warnings) = count(&cluster, at);
        assert_eq!(found, 40);
        assert_contains(&warnings, &["has lost data"]);
    }
    assert_contains(&accept_loss(&cluster, 0), &["node b has lost samples", ACCEPT]);
    accept_loss(&cluster, 1);
    assert_eq!(count(&cluster, 2), (40, String::new()));
    wait_until("nothing is wrong", || problems(&cluster, 2) == "[]");
}

#[test]
#[ignore = "system"]
fn a_restart_with_buffered_acknowledgments_is_no_loss_to_accept() {
    let Some(mut cluster) = start(1, 1, "commitlog: {ack: buffered}") else { return };
    write(&cluster, 0, "water", now_ms() - 1000, 1.0);
    cluster.nodes[0].take().unwrap().terminate();
    cluster.revive(0);
    assert_eq!(count(&cluster, 0), (40, String::new()));

    empty(&mut cluster, 0);
    assert_contains(&count(&cluster, 0).1, &["node a has lost data"]);
}

#[test]
#[ignore = "long"]
fn a_corrupt_file_of_a_sole_replica_holds_a_move_until_its_loss_is_accepted() {
    let Some(mut cluster) = start(1, 1, SMALL_LOG) else { return };
    write_water(&cluster);
    cluster.kill(0);
    let size = |path: &PathBuf| path.metadata().unwrap().len();
    let largest = block_files(&cluster, 0).into_iter().max_by_key(size).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&largest, bytes).unwrap();
    cluster.revive(0);

    begin_replacement(&mut cluster, 0, 1);
    wait_until("the status names the command", || {
        problems(&cluster, 1)
            .contains("node a has 1 corrupt block files that no replica can restore")
    });
    let (left, warnings) = count(&cluster, 1);
    assert_contains(&warnings, &["is corrupt"]);
    assert!((80..WATER).contains(&left), "{left}");

    assert_contains(&accept_loss(&cluster, 0), &["deleted 1 corrupt block files"]);
    cluster.wait_for_moves(1);
    assert_eq!(count(&cluster, 1), (left, String::new()));
}

#[test]
#[ignore = "long"]
fn a_move_is_not_canceled_on_an_etcd_that_was_restored_to_before_it() {
    let Some(mut cluster) = start(1, 1, "") else { return };
    write(&cluster, 0, "water", now_ms() - 1000, 1.0);
    cluster.etcd.snapshot();
    cluster.specs[1].configure(SLOW_COPY);
    begin_replacement(&mut cluster, 0, 1);
    cluster.kill(1);
    wait_until("node a knows of the move", || problems(&cluster, 0).contains("the move to node b"));
    cluster.etcd.roll_back();

    wait_until("the command names the remedy", || {
        let output = command(&cluster.specs[0], &["placement", "cancel"]);
        assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("m3ring kv restore")
    });
    assert_eq!(cluster.placement(0).instances.len(), 2);

    assert!(command(&cluster.specs[0], &["kv", "restore"]).status.success());
    wait_until("the move is canceled", || cluster.change(0, "/cancel", &json!({})).status == 200);
    assert_eq!(cluster.placement(0).instances.keys().collect::<Vec<_>>(), ["a"]);
    assert_eq!(count(&cluster, 0), (40, String::new()));
}
