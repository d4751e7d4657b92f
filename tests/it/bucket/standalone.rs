//! One node and its bucket: the life of uploaded samples, outages, and the operator's commands.

use super::storage::{Storage, URL};
use super::{SERIES, Samples, query_path, reads, status, total, wait_until_uploaded};
use crate::backup::text;
use crate::harness::{Node, Random, TempDir, assert_contains, now_ms, numbered_body, wait_until};
use serde_json::Value as Json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Starts a node, and waits until it has uploaded some samples.
pub(super) fn uploaded(storage: &Storage, args: &[&str], random: &mut Random) -> (Node, Samples) {
    let node = storage.start(&Arc::new(TempDir::new("bucket")), args);
    let samples = Samples::write_old(&mut node.client(), random);
    wait_until_uploaded(&node);
    (node, samples)
}

pub fn restart(storage: &Storage, node: &mut Node, args: &[&str]) {
    node.kill();
    *node = storage.start(&Arc::clone(node.dir()), args);
}

/// Waits until the node has finished the bucket requests that follow its start: the verification of
/// the objects that it has uploaded, and the first garbage collection.
fn wait_until_active(node: &Node) {
    wait_until("the node has verified its objects", || {
        let status = status(&mut node.client());
        status["state"] == "active" && !status["collectedSecondsAgo"].is_null()
    });
}

/// The bytes read from the bucket, summed over the lines of a query's trace.
fn bytes_from_the_bucket(trace: &str) -> u64 {
    let number_before = |(at, _)| trace[..at].rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    trace.match_indices(" bytes from the bucket").map(number_before).sum()
}

/// Tests the life of samples in an S3 bucket: their upload, reads with an empty and a filled cache,
/// late writes, a deletion, garbage collection of old objects, and the download back to disk.
fn samples_go_to_the_bucket_and_back(storage: &Storage, mut random: Random) {
    let (mut node, mut samples) = uploaded(storage, &["--cores", "0,1"], &mut random);
    samples.assert_served(&mut node.client());
    let first_objects = storage.list("objects");
    assert_eq!(first_objects.values().sum::<u64>(), total(&mut node.client(), "bucketBytes"));
    assert_contains(&storage.run_at(&node, &["bucket", "status"]).good(), &[URL, "no problems"]);
    let verified = storage.run_at(&node, &["bucket", "verify"]).good();
    assert_contains(&verified, &["deleting work", " 0 missing or corrupt"]);

    let data = node.dir().path().join("data");
    storage.run(&["inspect", "verify", "--data-dir", text(&data)]).good();

    // Restarts with a different number of cores and an empty cache. Each request now takes 50 ms.
    storage.set_delay_ms(50);
    restart(storage, &mut node, &[]);
    wait_until_active(&node);
    let mut client = node.client();
    let at_start = reads(&node);
    let found = client.get("/api/v1/series?match[]=old&start=0").expect(200).json();
    assert_eq!(found["data"].as_array().unwrap().len(), SERIES);
    assert_eq!(reads(&node), at_start, "a search of labels needs no request");

    // The selectors of a query run at once, and share the requests for the same parts of the
    // bucket's objects.
    let selectors: Vec<_> =
        (0..8).map(|n| format!("sum_over_time(old{{n=\"{n}\"}}[30d])")).collect();
    let traced = client.get(&format!("{}&trace=1", query_path(&selectors.join(" or "))));
    let requested = bytes_from_the_bucket(&traced.expect(200).text());
    assert!((1..=first_objects.values().sum()).contains(&requested), "{requested} bytes");
    samples.assert_served(&mut client);
    let cold = reads(&node) - at_start;
    assert!((1.0..=4.0 * first_objects.len() as f64).contains(&cold), "{cold} requests");
    samples.assert_served(&mut client);
    assert_eq!(reads(&node) - at_start, cold, "the cache has everything");

    // One write replaces an uploaded sample, and one is new.
    let first_ms = samples.first_ms();
    samples.write(&mut client, 3, &[first_ms, first_ms + 1], &mut random);
    samples.delete(&mut client, 5);
    samples.assert_served(&mut client);
    client.post_form("/api/v1/admin/tsdb/clean_tombstones", &[]).expect(204);
    assert!(storage.list("objects").len() > first_objects.len(), "objects are rewritten");
    samples.assert_served(&mut client);

    // A claim is a file in the bucket that lists the objects which a node needs. The claim from
    // before the restart protects the old objects until `bucket forget` removes that claim.
    storage.set_delay_ms(0);
    let earlier: Vec<_> = storage.list("claims").into_keys().collect();
    restart(storage, &mut node, &["--blocks.bucket.deleteAfter", "2s"]);
    wait_until_active(&node);
    assert!(first_objects.keys().all(|key| storage.list("objects").contains_key(key)));
    let rejected = storage.run_at(&node, &["bucket", "forget", &earlier[0]]).bad();
    assert_contains(&rejected, &["nothing was removed", "--force"]);
    let left = storage.list("claims");
    for claim in earlier.iter().filter(|claim| left.contains_key(*claim)) {
        storage.run_at(&node, &["bucket", "forget", claim, "--force"]).good();
    }
    wait_until("the bucket has only what the node reads", || {
        storage.list("objects").values().sum::<u64>() == total(&mut node.client(), "bucketBytes")
    });
    samples.assert_served(&mut node.client());

    node.kill();
    let failed = Node::try_start_in(node.dir(), &["--cores", "0"]).unwrap_err();
    assert_contains(&failed.stderr, &[URL, "--bucket", "bucket download"]);
    restart(storage, &mut node, &[]);
    let downloaded = storage.run_at(&node, &["bucket", "download"]).good();
    assert_contains(&downloaded, &["all samples of this node are on its disk"]);
    storage.set_outage(true);
    node.restart(&["--cores", "0"]);
    samples.assert_served(&mut node.client());
    assert_eq!(status(&mut node.client())["state"], "disabled");
}

#[test]
#[ignore = "long"]
fn samples_go_to_seaweedfs_and_back() {
    let Some(storage) = Storage::seaweedfs() else { return };
    samples_go_to_the_bucket_and_back(&storage, Random::new("samples_go_to_seaweedfs"));
}

#[test]
#[ignore = "system"]
fn samples_go_to_minio_and_back() {
    let Some(storage) = Storage::minio() else { return };
    samples_go_to_the_bucket_and_back(&storage, Random::new("samples_go_to_minio"));
}

#[test]
#[ignore = "long"]
fn the_cache_gives_way_to_blocks_within_a_size_limit() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("the_cache_gives_way");
    let (mut node, samples) = uploaded(&storage, &["--cores", "0"], &mut random);
    restart(&storage, &mut node, &["--cores", "0", "--retention.size", "2MiB"]);
    wait_until("the cache is used", || {
        samples.assert_served(&mut node.client());
        node.metric("m3ring_bucket_cache_bytes") > 0.0
    });

    let now = now_ms();
    let newest = Vec::from_iter((now - 1000..now).map(|ms| (ms, random.below(u64::MAX) as f64)));
    node.client().remote_write(&numbered_body("newest", 250, &newest)).expect(200);
    wait_until("the cache is empty", || node.metric("m3ring_bucket_cache_bytes") == 0.0);
    samples.assert_served(&mut node.client());
}

#[test]
#[ignore = "long"]
fn an_outage_or_a_lost_object_is_never_silent() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("an_outage_or_a_lost_object");
    let (mut node, samples) = uploaded(&storage, &["--cores", "0,1"], &mut random);
    let uncached = ["--cores", "0,1", "--blocks.bucket.cacheBytes", "0"];

    storage.set_outage(true);
    restart(&storage, &mut node, &uncached);
    let mut client = node.client();
    let now = now_ms();
    client.write("recent", &[(now, 7.0)]).expect(200);
    assert_eq!(client.number("recent", now), 7.0);
    assert_contains(&client.get(&query_path("old[30d]")).expect(503).text(), &["bucket"]);
    storage.set_outage(false);
    samples.assert_served(&mut client);

    let objects = storage.list("objects");
    let key = objects.keys().next().unwrap();
    let bytes = storage.get(key);
    let assert_partial = |node: &Node| {
        let (found, warnings) = Samples::read(&mut node.client());
        assert!(found.0.len() < samples.0.len());
        assert!(found.0.iter().all(|(at, bits)| samples.0.get(at) == Some(bits)));
        assert_contains(&warnings.to_string(), &[key]);
        assert_contains(&storage.run(&["bucket", "verify", "--bucket", URL]).bad(), &[key]);
        found
    };

    let mut corrupt = bytes.clone();
    corrupt[1000] ^= 1;
    storage.put(key, &corrupt);
    assert_partial(&node);
    storage.put(key, &bytes);
    wait_until("the object is tried again", || {
        std::thread::sleep(Duration::from_secs(1));
        Samples::read(&mut client) == (samples.clone(), Json::Null)
    });
    let rejected = storage.run_at(&node, &["bucket", "forget", objects.keys().last().unwrap()]);
    assert_contains(&rejected.bad(), &["not among this node's missing objects"]);

    storage.remove(key);
    restart(&storage, &mut node, &uncached);
    wait_until_active(&node);
    wait_until("the alert's metric", || node.metric("m3ring_bucket_missing_objects") == 1.0);
    assert_contains(&storage.run_at(&node, &["bucket", "status"]).bad(), &[key, "forget"]);
    storage.put(key, &bytes);
    assert_contains(&storage.run_at(&node, &["bucket", "forget", key]).bad(), &["intact again"]);
    wait_until("the alert ends", || node.metric("m3ring_bucket_missing_objects") == 0.0);

    storage.remove(key);
    let left = assert_partial(&node);
    wait_until("the alert's metric", || node.metric("m3ring_bucket_missing_objects") == 1.0);
    storage.run_at(&node, &["bucket", "forget", key]).good();
    left.assert_served(&mut node.client());
}

#[test]
#[ignore = "long"]
fn a_wrong_prefix_gets_no_object_and_a_copied_directory_restores_its_stub() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("a_wrong_prefix");
    let (mut node, mut samples) = uploaded(&storage, &[], &mut random);

    restart(&storage, &mut node, &["--bucket", "s3://backups/typo"]);
    wait_until_active(&node);
    assert_contains(&storage.run_at(&node, &["bucket", "status"]).bad(), &["nothing is upl", URL]);
    let key = storage.list("objects").into_keys().next().unwrap();
    let rejected = storage.run_at(&node, &["bucket", "forget", &key]).bad();
    assert_contains(&rejected, &["none of this node's objects", "--force"]);
    node.kill();

    let copy = Arc::new(TempDir::new("copied"));
    let mut files = files_in(&node.dir().path().join("data"));
    files.iter_mut().find(|(path, _)| text(path).ends_with(".block")).unwrap().1[100] ^= 1;
    write_files(&copy.path().join("data"), files);
    let node = storage.start(&copy, &[]);
    samples.write(&mut node.client(), 0, &[samples.first_ms() + 1], &mut random);
    wait_until("the stub is restored", || {
        Samples::read(&mut node.client()) == (samples.clone(), Json::Null)
    });

    wait_until_active(&node);
    wait_until("a removed claim is reported", || {
        storage.list("claims").keys().for_each(|key| storage.remove(key));
        let verified = storage.run_at(&node, &["bucket", "verify"]);
        format!("{verified:?}").contains("claim is not in the bucket")
    });
}

#[test]
#[ignore = "long"]
fn an_object_given_up_under_a_wrong_prefix_is_recovered_from_the_earlier_claim() {
    let Some(storage) = Storage::minio() else { return };
    let (mut node, samples) = uploaded(&storage, &[], &mut Random::new("an_object_given_up"));
    node.kill();
    let earlier = storage.list("claims").into_keys().next_back().unwrap();
    let earlier = earlier.rsplit('/').next().unwrap();

    restart(&storage, &mut node, &["--bucket", "s3://backups/typo"]);
    wait_until_active(&node);
    wait_until("the objects are missing", || node.metric("m3ring_bucket_missing_objects") > 0.0);
    let key = storage.list("objects").into_keys().next().unwrap();
    storage.run_at(&node, &["bucket", "forget", &key, "--force"]).good();
    restart(&storage, &mut node, &[]);
    wait_until_active(&node);
    assert!(Samples::read(&mut node.client()).0.0.len() < samples.0.len());
    let listed = storage.run_at(&node, &["bucket", "status", "--bucket", URL]).good();
    assert_contains(&listed, &[earlier]);

    let dir = Arc::new(TempDir::new("attached"));
    let data = dir.path().join("data");
    storage.run(&["bucket", "attach", earlier, "--bucket", URL, "--data-dir", text(&data)]).good();
    samples.assert_served(&mut storage.start(&dir, &[]).client());
}

#[test]
#[ignore = "long"]
fn a_query_with_too_many_requests_is_rejected() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("too_many_requests");
    let (mut node, _) = uploaded(&storage, &["--cores", "0,1"], &mut random);

    let limit = "coordinator: {limits: {perQuery: {maxBucketRequests: 1}}}";
    std::fs::write(node.dir().path().join("limit.yml"), limit).unwrap();
    restart(&storage, &mut node, &["--cores", "0,1", "-f", "limit.yml"]);
    let rejected = node.client().get(&query_path("old[30d]")).expect(422);
    assert_contains(&rejected.text(), &["maxBucketRequests"]);
}

#[test]
#[ignore = "system"]
fn a_lost_node_is_recovered_from_the_bucket() {
    let Some(storage) = Storage::minio() else { return };
    let mut random = Random::new("a_lost_node_is_recovered");
    let (node, mut samples) = uploaded(&storage, &["--cores", "0,1"], &mut random);
    let claims = storage.list("claims");
    samples.delete(&mut node.client(), 2);
    wait_until("a claim has the deletion", || {
        storage.list("claims").keys().all(|key| !claims.contains_key(key))
    });
    let store = status(&mut node.client())["store"].as_str().unwrap().to_owned();

    let attach = |id: &str, dir: &TempDir| {
        let data = dir.path().join("data");
        storage.run(&["bucket", "attach", id, "--bucket", URL, "--data-dir", text(&data)])
    };
    assert_contains(&attach(&store, node.dir()).bad(), &["is not empty"]);
    let listed = ["bucket", "status", "--bucket", URL, "--http.listen", &node.api.to_string()];
    drop(node);
    assert_contains(&storage.run(&listed).good(), &[&store, "standalone"]);

    let dir = Arc::new(TempDir::new("attached"));
    assert_contains(&attach("0123", &dir).bad(), &["no claim of 0123"]);
    attach(&store, &dir).good();
    let node = storage.start(&dir, &[]);
    samples.assert_served(&mut node.client());

    // The deletion hides only what was written before it.
    samples.write(&mut node.client(), 2, &[samples.first_ms()], &mut random);
    samples.assert_served(&mut node.client());
}

/// The files below `dir`, by their paths in it.
pub fn files_in(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            let inner = files_in(&entry.path()).into_iter();
            files.extend(inner.map(|(path, bytes)| (name.join(path), bytes)));
        } else {
            files.push((name, std::fs::read(entry.path()).unwrap()));
        }
    }
    files
}

fn write_files(dir: &Path, files: Vec<(PathBuf, Vec<u8>)>) {
    for (path, bytes) in files {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
}

/// `version-1` has files as the first release wrote them. From the bucket, it has an object with
/// samples and the list of the objects that the node needs. From the data directory, it has the
/// file that stands in for the object, and `bucket.json`.
#[test]
fn the_first_formats_are_read() {
    let Some(storage) = Storage::minio() else { return };
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/bucket/version-1");
    let keys = files_in(&stored.join("bucket"));
    keys.iter().for_each(|(key, bytes)| storage.put(text(key), bytes));

    let [attached, copied] = ["attached", "copied"].map(|name| Arc::new(TempDir::new(name)));
    let store = text(&keys[0].0).split('/').next().unwrap();
    let data = attached.path().join("data");
    storage.run(&["bucket", "attach", store, "--bucket", URL, "--data-dir", text(&data)]).good();
    write_files(&copied.path().join("data/blocks"), files_in(&stored.join("blocks")));

    for dir in [attached, copied] {
        let node = storage.start(&dir, &[]);
        assert_eq!(node.client().number("sum(sum_over_time(up[1m]))", 1_700_006_430_000), 23.0);
    }
}
