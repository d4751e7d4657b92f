//! Mistakes with a bucket: a lost disk, another endpoint, a rehearsal, a former store.

use super::standalone::{restart, uploaded};
use super::storage::{Storage, URL};
use super::{Samples, status, total, wait_until_uploaded};
use crate::backup::text;
use crate::cluster::machines::{TestCluster, prepare};
use crate::cluster::placement_commands::succeeds;
use crate::harness::{DAY_MS, Node, Random, TempDir, assert_contains, wait_until};
use std::fs;
use std::sync::Arc;

fn problems(node: &Node) -> String {
    status(&mut node.client())["problems"].to_string()
}

fn field(node: &Node, name: &str) -> String {
    status(&mut node.client())[name].as_str().unwrap().to_owned()
}

/// Starts a node on what `bucket attach` makes of `id`.
fn attached(storage: &Storage, id: &str) -> Node {
    let dir = Arc::new(TempDir::new("attached"));
    let data = dir.path().join("data");
    storage.run(&["bucket", "attach", id, "--bucket", URL, "--data-dir", text(&data)]).good();
    storage.start(&dir, &[])
}

#[test]
#[ignore = "long"]
fn a_node_that_comes_back_empty_tells_of_its_history() {
    let Some(storage) = Storage::minio() else { return };
    let (mut node, samples) = uploaded(&storage, &[], &mut Random::new("comes_back_empty"));
    let objects = storage.list("objects").len();
    wait_until("a claim has all stubs", || {
        let claims = storage.list("claims");
        let stubs = |key| String::from_utf8_lossy(&storage.get(key)).matches(".block").count();
        claims.len() == 1 && claims.keys().all(|key| stubs(key) == objects)
    });

    node.kill();
    fs::remove_dir_all(node.dir().path().join("data")).unwrap();
    restart(&storage, &mut node, &[]);
    wait_until("the node reports its objects", || {
        problems(&node).contains(&format!("lacks {objects} objects"))
    });

    Samples::write_old(&mut node.client(), &mut Random::from_seed(0));
    wait_until_uploaded(&node);
    restart(&storage, &mut node, &[]);
    wait_until("the problem outlasts uploads", || problems(&node).contains("bucket attach"));

    let problem = problems(&node);
    let claim = problem.split_once("bucket attach ").unwrap().1.split(',').next().unwrap();
    samples.assert_served(&mut attached(&storage, claim).client());
}

#[test]
#[ignore = "long"]
fn a_node_that_has_lost_its_commit_log_and_a_stub_says_so() {
    let Some(storage) = Storage::minio() else { return };
    let (mut node, _) = uploaded(&storage, &["--cores", "0,1"], &mut Random::new("lost_log"));
    restart(&storage, &mut node, &["--cores", "0,1"]);
    wait_until("the claim is renewed", || status(&mut node.client())["state"] == "active");
    node.kill();

    let data = node.dir().path().join("data");
    let files = fs::read_dir(data.join("blocks/00000000")).unwrap().map(|one| one.unwrap().path());
    fs::remove_file(files.filter(|path| text(path).ends_with(".block")).min().unwrap()).unwrap();
    fs::remove_dir_all(data.join("commitlog")).unwrap();

    restart(&storage, &mut node, &["--cores", "0,1"]);
    wait_until("the node reports the object", || problems(&node).contains("lacks 1 objects"));
}

#[test]
#[ignore = "long"]
fn another_storage_with_the_same_url_gets_no_object() {
    let Some((right, wrong)) = Storage::minio().zip(Storage::minio()) else { return };
    let mut random = Random::new("another_storage");
    let (mut node, mut samples) = uploaded(&right, &["--cores", "0,1"], &mut random);

    restart(&wrong, &mut node, &[]);
    samples.write(&mut node.client(), 0, &[samples.first_ms() + 20 * DAY_MS], &mut random);
    wait_until("the node says why it waits", || {
        let problems = problems(&node);
        problems.contains("nothing is uploaded") && problems.contains("AWS_ENDPOINT_URL")
    });
    assert!(wrong.list("objects").is_empty());

    // An outdated copy of the bucket, which lacks one object.
    for key in right.list("objects").into_keys().skip(1) {
        wrong.put(&key, &right.get(&key));
    }
    let copied = wrong.list("objects");
    assert!(!copied.is_empty());
    restart(&wrong, &mut node, &[]);
    wait_until("the node has checked its objects, and waits", || {
        let problems = problems(&node);
        problems.contains("nothing is uploaded") && problems.contains("missing or corrupt")
    });
    assert_eq!(wrong.list("objects"), copied);

    restart(&right, &mut node, &[]);
    samples.assert_served(&mut node.client());
}

#[test]
#[ignore = "long"]
fn a_running_node_uploads_nothing_once_its_endpoint_leads_to_an_empty_storage() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("an_empty_storage");
    let (node, mut samples) = uploaded(&storage, &[], &mut random);
    storage.list("objects").keys().for_each(|key| storage.remove(key));

    samples.write(&mut node.client(), 0, &[samples.first_ms() - 30 * DAY_MS], &mut random);
    wait_until("the node says why it waits", || problems(&node).contains("nothing is uploaded"));
    assert!(storage.list("objects").is_empty());
}

#[test]
#[ignore = "system"]
fn a_rehearsal_of_a_recovery_does_not_stand_in_for_the_original() {
    let Some(storage) = Storage::minio() else { return };
    let (mut node, samples) = uploaded(&storage, &[], &mut Random::new("a_rehearsal"));
    restart(&storage, &mut node, &[]);
    wait_until("the claim is renewed", || status(&mut node.client())["state"] == "active");
    let [store, original] = ["store", "directory"].map(|name| field(&node, name));

    let rehearsal = attached(&storage, &store);
    samples.clone().delete(&mut rehearsal.client(), 3);
    wait_until("it has a claim", || status(&mut rehearsal.client())["state"] == "active");
    let copy = field(&rehearsal, "directory");
    drop((node, rehearsal));

    let dir = TempDir::new("attached");
    let data = dir.path().join("data");
    let attach = ["bucket", "attach", &store, "--bucket", URL, "--data-dir", text(&data)];
    assert_contains(&storage.run(&attach).bad(), &[&original, &copy, "nothing was attached"]);
    samples.assert_served(&mut attached(&storage, &original).client());
}

#[test]
#[ignore = "long"]
fn erased_samples_leave_the_store_of_a_former_standalone_node() {
    let Some((etcd, mut specs)) = prepare() else { return };
    let Some(storage) = Storage::minio() else { return };
    let mut node = storage.start(&specs[0].dir, &[]);
    let mut samples = Samples::write_old(&mut node.client(), &mut Random::new("erased_samples"));
    wait_until_uploaded(&node);
    let store = field(&node, "store");
    node.terminate();
    let former = storage.list("claims");

    specs[0].variables = storage.variables();
    let bucket = format!("{{url: \"{URL}\", after: 1d, deleteAfter: 2s}}");
    specs[0].configure(&format!("blocks: {{bucket: {bucket}}}"));
    succeeds(&specs[0], "cluster found", &["only member"]);
    let mut cluster = TestCluster { etcd, specs, nodes: [None, None, None] };
    cluster.revive(0);
    cluster.wait_until_ready(0);

    let client = &mut cluster.client(0);
    wait_until("the cluster has claimed the objects", || {
        let status = status(client);
        status["state"] == "active" && status["problems"] == serde_json::json!([])
    });
    former.keys().for_each(|key| storage.remove(key));
    samples.delete(client, 5);
    client.post_form("/api/v1/admin/tsdb/clean_tombstones", &[]).expect(204);

    wait_until("the former store is empty", || {
        storage.list("objects").keys().all(|key| !key.starts_with(&store))
    });
    assert!(total(client, "objects") > 0);
    samples.assert_served(client);
}
