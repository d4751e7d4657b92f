//! A cluster and its bucket: one copy for all replicas, moves, and the loss of everything else.

use super::storage::{Storage, URL};
use super::{Samples, status, total, wait_until_uploaded};
use crate::backup::text;
use crate::cluster::machines::{NodeSpec, TestCluster, prepare, prepare_many};
use crate::cluster::placement_commands::{named, succeeds};
use crate::harness::{Random, assert_contains, wait_until};
use std::sync::Arc;

fn use_bucket(spec: &mut NodeSpec, storage: &Storage) {
    spec.variables = storage.variables();
    spec.configure(&format!("blocks: {{bucket: {{url: \"{URL}\", after: 1d}}}}"));
}

#[test]
#[ignore = "system"]
fn replicas_share_one_copy_which_outlives_all_disks_and_etcd() {
    let Some((etcd, mut specs)) = prepare_many::<4>() else { return };
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("replicas_share_one_copy");
    specs[1].cores = "0,1";
    [0, 1, 3].into_iter().for_each(|at| use_bucket(&mut specs[at], &storage));
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 16);
    let mut samples = Samples::write_old(&mut cluster.client(0), &mut random);

    // Nothing is uploaded while one node could not read it.
    wait_until("the status names the node", || {
        status(&mut cluster.client(0))["problems"].to_string().contains("node c")
    });
    assert!(storage.list("objects").is_empty());
    use_bucket(&mut cluster.specs[2], &storage);
    cluster.restart(&[2]);

    // Each period has its own uploader, so the last one may still be in memory somewhere.
    let stored = || storage.list("objects").values().sum::<u64>();
    let last_sum = |cluster: &TestCluster<4>, at| total(&mut cluster.client(at), "bucketBytes");
    (0..3).for_each(|at| wait_until_uploaded(cluster.node(at)));
    wait_until("all read the same", || (0..3).all(|at| last_sum(&cluster, at) == stored()));
    (0..3).for_each(|at| wait_until_uploaded(cluster.node(at)));
    (0..3).for_each(|at| samples.assert_served(&mut cluster.client(at)));

    let objects = storage.list("objects");
    cluster.revive(3);
    let replace = format!("placement replace c {}", named(&cluster.specs[3]));
    succeeds(&cluster.specs[0], &replace, &[]);
    wait_until("the new node has the stubs", || last_sum(&cluster, 3) == stored());
    assert_eq!(total(&mut cluster.client(3), "localBytes"), 0);
    assert_eq!(storage.list("objects"), objects, "a move rewrites nothing");

    let claims = storage.list("claims");
    let holders = [0, 1, 3].map(|at| status(&mut cluster.client(at))["directory"].take());
    samples.delete(&mut cluster.client(0), 7);
    samples.assert_served(&mut cluster.client(3));
    wait_until("the claims have the deletion", || {
        let is_member = |key: &String| holders.iter().any(|id| key.contains(id.as_str().unwrap()));
        !storage.list("claims").keys().any(|key| is_member(key) && claims.contains_key(key))
    });
    let store = status(&mut cluster.client(0))["store"].as_str().unwrap().to_owned();
    drop(cluster);

    // The procedure of the manual.
    let Some((etcd, mut specs)) = prepare() else { return };
    specs.iter_mut().for_each(|spec| use_bucket(spec, &storage));
    let data = specs[0].dir.path().join("data");
    let attach = ["bucket", "attach", &store, "--bucket", URL, "--data-dir", text(&data)];
    assert_contains(&storage.run(&attach).good(), &[&format!("attached {}", objects.len())]);
    let mut standalone = storage.start(&specs[0].dir, &[]);
    samples.assert_served(&mut standalone.client());
    standalone.terminate();
    succeeds(&specs[0], "cluster found", &["only member"]);

    let mut cluster = TestCluster { etcd, specs, nodes: [None, None, None] };
    cluster.revive_together(&[0, 1]);
    cluster.wait_until_ready(0);
    samples.assert_served(&mut cluster.client(0));
    let add = format!("placement add {}", named(&cluster.specs[1]));
    succeeds(&cluster.specs[0], &add, &[]);
    samples.assert_served(&mut cluster.client(1));
}

#[test]
#[ignore = "long"]
fn a_cluster_that_comes_back_empty_tells_of_its_history() {
    let Some((etcd, mut specs)) = prepare_many::<1>() else { return };
    let Some(storage) = Storage::minio() else { return };
    use_bucket(&mut specs[0], &storage);
    let mut cluster = TestCluster::start_some(etcd, specs, 1, 1, 4);
    Samples::write_old(&mut cluster.client(0), &mut Random::new("a_cluster_comes_back_empty"));
    wait_until_uploaded(cluster.node(0));
    cluster.restart(&[0]);
    wait_until("the claim is renewed", || status(&mut cluster.client(0))["state"] == "active");

    cluster.kill(0);
    let dir = Arc::clone(&cluster.specs[0].dir);
    cluster.specs[0].wipe();
    drop(cluster);

    let Some((etcd, mut specs)) = prepare_many::<1>() else { return };
    specs[0] = NodeSpec::in_dir("a", &etcd, dir);
    use_bucket(&mut specs[0], &storage);
    let cluster = TestCluster::start_some(etcd, specs, 1, 1, 4);
    wait_until("the node reports its objects", || {
        status(&mut cluster.client(0))["problems"].to_string().contains("bucket attach")
    });
}
