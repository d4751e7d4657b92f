//! Stubs that are corrupt or removed. Their objects have the only copy of the samples.

use super::standalone::{restart, uploaded};
use super::storage::Storage;
use super::{Samples, status};
use crate::blocks::{corrupt_oldest_file, oldest_file};
use crate::harness::{PATIENCE, Random, until, wait_until};
use serde_json::Value as Json;

#[test]
#[ignore = "system"]
fn a_stub_that_is_removed_under_a_node_is_restored() {
    let Some(storage) = Storage::minio() else { return };
    let (node, samples) = uploaded(&storage, &[], &mut Random::new("a_stub_that_is_removed"));
    std::fs::remove_file(oldest_file(&node)).unwrap();

    storage.run_at(&node, &["bucket", "download"]).good();
    samples.assert_served(&mut node.client());
}

#[test]
#[ignore = "long"]
fn a_corrupt_stub_of_a_missing_object_can_be_given_up() {
    let Some(storage) = Storage::minio() else { return };
    let (mut node, _) = uploaded(&storage, &[], &mut Random::new("a_corrupt_stub"));
    node.kill();
    corrupt_oldest_file(&node);
    let mut keys: Vec<_> = storage.list("objects").into_keys().collect();
    keys.iter().for_each(|key| storage.remove(key));
    restart(&storage, &mut node, &[]);

    let reported = until("the status names the stub's object", PATIENCE, || {
        let problems = status(&mut node.client())["problems"].to_string();
        keys.iter().position(|key| problems.contains(key))
    });
    assert!(Samples::read(&mut node.client()).1.to_string().contains(".damaged"));

    storage.run_at(&node, &["bucket", "forget", &keys.remove(reported)]).good();
    for key in &keys {
        storage.run_at(&node, &["bucket", "forget", key, "--force"]).good();
    }
    wait_until("the warnings end", || Samples::read(&mut node.client()).1 == Json::Null);
}
