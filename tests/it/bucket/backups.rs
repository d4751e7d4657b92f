//! Backups and restores of a node whose old blocks are in a bucket.

use super::standalone::{restart, uploaded};
use super::storage::{Storage, URL};
use super::{Samples, status, total};
use crate::backup::{CommandOutput, command, output, text};
use crate::harness::{DAY_MS, Node, Random, TempDir, assert_contains, now_ms, wait_until};
use m3_bucket::claim::ClaimKey;
use m3_bucket::directory::RECORD_FILE;
use m3_io::driver::Driver;
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::block::{BlockName, stub};
use serde_json::Value as Json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A stopped or running node with uploaded samples, and a destination for its backups.
struct Site {
    node: Node,
    samples: Samples,
    random: Random,
    data: String,
    to: String,
    storage: Storage,
}

impl Site {
    fn start(test: &'static str) -> Option<Self> {
        let storage = Storage::minio()?;
        let mut random = Random::new(test);
        let (node, samples) = uploaded(&storage, &["--cores", "0,1"], &mut random);
        let [data, to] = ["data", "backups"].map(|name| node.dir().path().join(name));
        let [data, to] = [data, to].map(|path| text(&path).to_owned());
        Some(Self { node, samples, random, data, to, storage })
    }

    fn backup(&self, flags: &[&str]) -> CommandOutput {
        let words = [&["backup", &self.to, "--data-dir", &self.data], flags].concat();
        self.storage.run_at(&self.node, &words)
    }

    /// Runs `m3ring backup COMMAND TO` on this test's backup destination, with the further
    /// arguments `words`.
    fn manage(&self, command: &str, words: &[&str]) -> CommandOutput {
        self.storage.run(&[&["backup", command, &self.to], words].concat())
    }

    fn restore(&self, into: &TempDir, flags: &[&str]) -> CommandOutput {
        let data = into.path().join("data");
        self.storage.run(&[&["restore", &self.to, "--data-dir", text(&data)], flags].concat())
    }

    /// Runs `m3ring` with a secret key that the bucket rejects. That makes the bucket fail at once,
    /// whereas the command would retry an outage for a long time.
    fn run_rejected(&self, words: &[&str]) -> CommandOutput {
        let variables = self.storage.variables();
        let mut command = command(words);
        command.envs(variables.iter().map(|one| one.split_once('=').unwrap()));
        output(command.env("AWS_SECRET_ACCESS_KEY", "wrong"))
    }

    /// The bucket keys of the claims (lists of needed objects) of the nodes or backups whose id
    /// begins with `holder`.
    fn claims(&self, holder: &str) -> Vec<String> {
        let is_held = |key: &String| key.contains(&format!("/claims/{holder}"));
        self.storage.list("claims").into_keys().filter(is_held).collect()
    }

    fn first_object(&self) -> String {
        self.storage.list("objects").into_keys().next().unwrap()
    }

    fn newest_manifest(&self) -> String {
        let manifests = files(&Path::new(&self.to).join("backups"));
        fs::read_to_string(manifests.last().unwrap()).unwrap()
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// The block files of the only namespace in the data directory of `dir`.
fn blocks(dir: &TempDir) -> Vec<(PathBuf, BlockName)> {
    let folders = files(&dir.path().join("data/blocks")).into_iter().filter(|path| path.is_dir());
    let named =
        |path: PathBuf| Some((path.clone(), BlockName::parse(path.file_name()?.to_str()?)?));
    folders.flat_map(|folder| files(&folder)).filter_map(named).collect()
}

fn stub_count(dir: &TempDir) -> usize {
    blocks(dir).iter().filter(|(_, name)| name.is_stub()).count()
}

fn new_dir() -> Arc<TempDir> {
    Arc::new(TempDir::new("restored"))
}

#[track_caller]
fn assert_warns_of_a_part(node: &Node, all: &Samples) {
    let (found, warnings) = Samples::read(&mut node.client());
    assert!((1..all.0.len()).contains(&found.0.len()));
    assert!(found.0.iter().all(|(at, bits)| all.0.get(at) == Some(bits)));
    assert_ne!(warnings, Json::Null);
}

#[test]
#[ignore = "long"]
fn a_claim_keeps_the_objects_of_a_backup_and_of_its_restore() {
    let Some(mut site) = Site::start("a_claim_keeps_the_objects") else { return };
    site.samples.assert_served(&mut site.node.client());
    let objects = site.storage.list("objects");
    assert_contains(&site.backup(&[]).good(), &[URL, "--with-objects"]);
    let first_claims = site.claims("backup-");
    let claim: Json = serde_json::from_slice(&site.storage.get(&first_claims[0])).unwrap();
    assert_eq!(claim["kind"], "backup");
    assert_eq!(claim["objects"], Json::from_iter(objects.keys().cloned()));
    assert_contains(claim["name"].as_str().unwrap(), &[&site.to]);

    // Backups must leave out the local cache of the bucket. Stop the node to test that, since a
    // running node is backed up from a snapshot, which never has the cache.
    site.node.kill();
    assert!(!files(&Path::new(&site.data).join(m3_bucket::CACHE_DIR)).is_empty());
    site.backup(&[]).good();
    let manifest = site.newest_manifest();
    assert!(manifest.starts_with("m3ring backup 3\n"), "{manifest}");
    assert!(!manifest.contains(m3_bucket::CACHE_DIR) && !manifest.contains("bucket-objects"));
    assert_contains(&site.manage("list", &[]).good(), &[&format!("needs {URL}")]);
    assert_contains(&site.manage("verify", &[]).good(), &[&format!("{} objects", objects.len())]);

    assert_eq!(site.claims("backup-").len(), 2);
    site.manage("prune", &["--backup.keep", "1"]).good();
    let [left] = &site.claims("backup-")[..] else { panic!("one claim is left") };
    assert_ne!(*left, first_claims[0]);

    let before = site.claims("");
    let dir = new_dir();
    assert_contains(&site.restore(&dir, &["--namespace", "implicit"]).good(), &["--bucket", URL]);
    let mut new = site.claims("");
    new.retain(|key| !before.contains(key));
    let key = ClaimKey::parse(&new[0]).unwrap();
    let node = site.storage.start(&dir, &["--blocks.bucket.deleteAfter", "2s"]);
    site.samples.assert_served(&mut node.client());
    wait_until("the node has a claim too", || site.claims(&key.holder).len() > 1);
    assert!(before.iter().all(|key| site.claims("").contains(key)), "others' claims stay");

    // The node's record lists the runs whose claims (lists of needed objects) it will delete later.
    // It must have only the restore and the current run, and no run of the node that was backed up.
    let record = fs::read(dir.path().join("data").join(RECORD_FILE)).unwrap();
    let record: Json = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["runs"].as_array().unwrap().len(), 2);
    assert_eq!(record["runs"][0]["run"], key.run.to_string());
    assert_eq!(status(&mut node.client())["directory"], key.holder);

    site.storage.remove(left);
    assert_contains(&site.manage("verify", &[]).bad(), &[left, "may be deleted"]);
}

#[test]
#[ignore = "system"]
fn a_backup_with_objects_is_restored_without_the_bucket() {
    let Some(mut site) = Site::start("a_backup_with_objects") else { return };
    let first_ms = site.samples.first_ms();
    site.samples.write(&mut site.node.client(), 3, &[first_ms, first_ms + 1], &mut site.random);
    site.samples.delete(&mut site.node.client(), 5);
    site.node.terminate();

    site.backup(&["--with-objects"]).good();
    assert_contains(&site.backup(&["--with-objects"]).good(), &["of which 0 with 0 bytes"]);
    assert_eq!(site.claims("backup-"), [""; 0]);

    // Corrupt the backup's copy of one object, and delete another object from the bucket. The next
    // backup repairs the corrupt copy, and reuses its existing copy of the deleted object.
    let manifest = site.newest_manifest();
    let mut copies = manifest.lines().filter(|line| line.contains(" bucket-objects/"));
    let copy = copies.next_back().unwrap().split(' ').nth(1).unwrap();
    let copy = Path::new(&site.to).join("files").join(copy);
    let mut bytes = fs::read(&copy).unwrap();
    bytes[1000] ^= 1;
    fs::write(&copy, &bytes).unwrap();
    assert_contains(&site.manage("verify", &[]).bad(), &["bucket-objects/", "wrong checksum"]);
    let partial = new_dir();
    assert_contains(&site.restore(&partial, &[]).bad(), &["bucket-objects/", "--partial"]);
    site.restore(&partial, &["--partial"]).good();
    assert_warns_of_a_part(&Node::start_in(&partial, &["--cores", "0"]), &site.samples);
    site.storage.remove(&site.first_object());
    assert_contains(&site.backup(&["--with-objects"]).good(), &["is repaired"]);

    site.storage.set_outage(true);
    assert!(!site.manage("list", &[]).good().contains("needs"));
    site.manage("verify", &[]).good();
    let dir = new_dir();
    assert!(!site.restore(&dir, &[]).good().contains("--bucket"));
    let is_private =
        |path: &Path| fs::metadata(path).unwrap().permissions().mode().is_multiple_of(8);
    assert!(blocks(&dir).iter().all(|(path, name)| !name.is_stub() && is_private(path)));
    let is_empty_mark = |at: &Path| at.ends_with("LOCK") || at.ends_with(".safe-defaults");
    assert!(files(&dir.path().join("data")).iter().all(|at| at.is_dir() || is_empty_mark(at)));
    let data = dir.path().join("data");
    site.storage.run(&["inspect", "verify", "--data-dir", text(&data)]).good();
    let mut node = Node::start_in(&dir, &["--cores", "0"]);
    site.samples.assert_served(&mut node.client());

    // The restored node needs no objects from a bucket, so its backup has format 2, which earlier
    // releases can read.
    node.terminate();
    site.storage.run(&["backup", &site.to, "--data-dir", text(&data)]).good();
    assert!(site.newest_manifest().starts_with("m3ring backup 2\n"));
}

#[test]
#[ignore = "long"]
fn a_restore_gives_only_the_shards_of_a_stub() {
    let Some(mut site) = Site::start("only_the_shards_of_a_stub") else { return };
    site.node.terminate();

    // Restrict each stub (the local index of an object) to some of its object's shards, as shard
    // moves in a cluster would. The first stub is left without any series.
    let stubs = blocks(site.node.dir()).into_iter().filter(|(_, name)| name.is_stub());
    for (at, (path, name)) in stubs.enumerate() {
        let mut shards = ShardSet::new(3);
        (0..at.min(2)).for_each(|shard| shards.insert(shard as u32));
        let folder = path.parent().unwrap();
        let namespace = NamespaceId(text(folder).rsplit('/').next().unwrap().parse().unwrap());
        let names = (&name, name.rewritten());
        let narrow = stub::rewrite(folder, namespace, names, |stub| stub.shards = shards);
        m3_io::runtime::run_here(Driver::Epoll, narrow).unwrap().unwrap();
        fs::remove_file(&path).unwrap();
    }
    site.backup(&["--with-objects"]).good();

    let original = site.storage.start(site.node.dir(), &[]);
    let (expected, _) = Samples::read(&mut original.client());
    assert!((1..site.samples.0.len()).contains(&expected.0.len()));
    let dir = new_dir();
    site.restore(&dir, &[]).good();
    expected.assert_served(&mut Node::start_in(&dir, &["--cores", "0"]).client());
}

#[test]
#[ignore = "long"]
fn marked_objects_are_copied() {
    let Some(mut site) = Site::start("marked_objects_are_copied") else { return };
    site.node.terminate();
    let objects: Vec<_> = site.storage.list("objects").into_keys().collect();
    let mark = |key: &str| site.storage.put(&key.replace("/objects/", "/marks/"), b"");

    // Garbage collection marks an object before it deletes it, so a marked object must be copied.
    // Here one is marked before the backup and then deleted, and another is marked before the
    // restore.
    mark(&objects[0]);
    site.backup(&[]).good();
    assert_eq!(site.newest_manifest().matches(" bucket-objects/").count(), 1);
    site.storage.remove(&objects[0]);
    mark(&objects[1]);
    site.manage("verify", &[]).good();
    let dir = new_dir();
    site.restore(&dir, &[]).good();
    assert_eq!(stub_count(&dir), objects.len() - 2);

    site.storage.remove(&objects[1]);
    site.samples.assert_served(&mut site.storage.start(&dir, &[]).client());
}

#[test]
#[ignore = "long"]
fn a_missing_object_is_named() {
    let Some(mut site) = Site::start("a_missing_object_is_named") else { return };
    site.node.terminate();
    site.backup(&[]).good();
    let key = site.first_object();
    let bytes = site.storage.get(&key);

    let half = bytes.len() / 2;
    site.storage.put(&key, &bytes[..half]);
    let lengths = format!("{half} bytes instead of {}", bytes.len());
    assert_contains(&site.manage("verify", &[]).bad(), &[&key, &lengths]);
    site.storage.remove(&key);
    assert_contains(&site.backup(&[]).bad(), &[&key, "it is missing", "the backup lacks it"]);

    let claims = site.claims("");
    let dir = new_dir();
    assert_contains(&site.restore(&dir, &[]).bad(), &[&key, "lacks samples from", "--partial"]);
    assert_eq!(site.claims(""), claims, "a failed restore leaves no claim");
    assert_contains(&site.restore(&dir, &["--partial"]).good(), &[&key]);
    assert_warns_of_a_part(&site.storage.start(&dir, &[]), &site.samples);

    let mut corrupt = bytes;
    corrupt[1000] ^= 1;
    site.storage.put(&key, &corrupt);
    assert_contains(&site.backup(&["--with-objects"]).bad(), &[&key, "wrong checksum"]);
    let dir = new_dir();
    assert_contains(&site.restore(&dir, &[]).bad(), &[&key, "when the backup was made"]);
    site.restore(&dir, &["--partial"]).good();
    assert_warns_of_a_part(&Node::start_in(&dir, &["--cores", "0"]), &site.samples);
}

#[test]
#[ignore = "long"]
fn no_failure_leaves_a_claim_for_good() {
    let Some(mut site) = Site::start("no_failure_leaves_a_claim") else { return };
    site.node.terminate();
    let rejected = site.run_rejected(&["backup", &site.to, "--data-dir", &site.data]).bad();
    assert_contains(&rejected, &["the bucket with the old blocks cannot be used", URL]);
    assert_eq!(site.manage("list", &[]).good(), "0 backups\n");

    // Make a backup fail after it has written its claim (its list of needed objects), by putting a
    // folder where it must store a file. The failed backup must remove that claim.
    site.backup(&[]).good();
    let claims = site.claims("backup-");
    let manifest = site.newest_manifest();
    let stored = manifest.lines().find_map(|line| line.strip_prefix("file block-")).unwrap();
    let stored = Path::new(&site.to).join(format!("files/block-{}", &stored[..64]));
    fs::remove_file(&stored).unwrap();
    fs::create_dir(&stored).unwrap();
    site.backup(&[]).bad();
    assert_eq!(site.claims("backup-"), claims);
    fs::remove_dir(&stored).unwrap();
    site.backup(&[]).good();

    let dir = new_dir();
    let data = dir.path().join("data");
    let restore = ["restore", &site.to, "--data-dir", text(&data)];
    assert_contains(&site.run_rejected(&restore).bad(), &["neither claimed nor checked"]);
    site.run_rejected(&[&restore[..], &["--partial"]].concat()).good();
    site.samples.assert_served(&mut site.storage.start(&dir, &[]).client());

    let list = site.manage("list", &[]).good();
    let mut names = list.lines().filter_map(|line| line.split(' ').next());
    let name = names.find(|name| claims[0].contains(&format!("-{name}/"))).unwrap();
    let removed = site.run_rejected(&["backup", "remove", &site.to, name]).bad();
    assert_contains(&removed, &["1 backups are left", &format!("bucket forget {}", claims[0])]);
    assert_eq!(site.claims("backup-").len(), 2);
    site.manage("prune", &[]).good();
    assert_eq!(site.claims("backup-").len(), 1);

    // The backup destination has files that list the claims (lists of needed objects) of backups. A
    // forged one that names a node's claim must not make a prune delete that claim.
    let all = site.claims("");
    let of_node = all.iter().find(|key| !key.contains("backup-")).unwrap();
    let list = Path::new(&site.to).join("claims-2020-01-01T000000Z");
    fs::write(list, format!("{URL}\n{of_node}\n")).unwrap();
    assert_contains(&site.manage("prune", &[]).bad(), &["an invalid line"]);
    assert_eq!(site.claims(""), all);
}

#[test]
#[ignore = "long"]
fn scheduled_backups_claim_or_copy() {
    let Some(mut site) = Site::start("scheduled_backups_claim_or_copy") else { return };
    let objects = total(&mut site.node.client(), "objects") as usize;

    for (with_objects, to) in [(false, "s3://backups/claiming"), (true, "s3://backups/copying")] {
        let schedule = format!("backup: {{to: \"{to}\", withObjects: {with_objects}}}");
        fs::write(site.node.dir().path().join("schedule.yml"), schedule).unwrap();
        site.node.kill();
        site.node = site.storage.start(&Arc::clone(site.node.dir()), &["-f", "schedule.yml"]);
        site.node.wait_for_log("a backup is made");
        assert_eq!(site.claims("backup-").len(), 1);

        site.to = to.to_owned();
        let dir = new_dir();
        site.restore(&dir, &[]).good();
        assert_eq!(stub_count(&dir), if with_objects { 0 } else { objects });
        site.samples.assert_served(&mut site.storage.start(&dir, &[]).client());
    }
}

#[test]
fn a_scheduled_backup_that_lacks_an_object_counts_as_a_failure() {
    let Some(mut site) = Site::start("a_scheduled_backup_lacks_an_object") else { return };
    site.storage.remove(&site.first_object());
    let schedule = format!("backup: {{to: {}}}", site.to);
    fs::write(site.node.dir().path().join("schedule.yml"), schedule).unwrap();
    restart(&site.storage, &mut site.node, &["-f", "schedule.yml"]);
    site.node.wait_for_log("a backup is made");
    wait_until("a failure", || site.node.metric("m3ring_backup_failures_total") == 1.0);
}

#[test]
#[ignore = "long"]
fn a_node_restored_with_its_objects_lacks_nothing_and_is_a_candidate_for_a_recovery() {
    let Some(mut site) = Site::start("a_node_restored_with_its_objects") else { return };
    let store = status(&mut site.node.client())["store"].take();
    site.node.terminate();
    site.backup(&["--with-objects"]).good();
    fs::remove_dir_all(&site.data).unwrap();
    site.restore(site.node.dir(), &[]).good();

    restart(&site.storage, &mut site.node, &[]);
    wait_until("an upload", || total(&mut site.node.client(), "objects") > 0);
    let status = status(&mut site.node.client());
    assert!(!status["problems"].to_string().contains("lacks"), "{status}");

    let dir = new_dir();
    let attach = [
        "bucket",
        "attach",
        store.as_str().unwrap(),
        "--bucket",
        URL,
        "--data-dir",
        text(dir.path()),
    ];
    assert_contains(&site.storage.run(&attach).bad(), &[status["directory"].as_str().unwrap()]);
}

#[test]
#[ignore = "long"]
fn a_restore_looks_for_the_objects_where_they_have_moved() {
    let Some(mut site) = Site::start("a_restore_looks_for_the_objects") else { return };
    site.backup(&[]).good();
    site.node.kill();
    for key in site.storage.list("objects").into_keys() {
        site.storage.put(&format!("moved/{key}"), &site.storage.get(&key));
        site.storage.remove(&key);
    }

    let moved = format!("{URL}/moved");
    assert_contains(&site.restore(&new_dir(), &[]).bad(), &["--partial", "check --bucket"]);
    let dir = new_dir();
    assert_contains(&site.restore(&dir, &["--bucket", &moved]).good(), &[&moved]);
    site.samples.assert_served(&mut site.storage.start(&dir, &["--bucket", &moved]).client());
}

#[test]
#[ignore = "long"]
fn verify_and_remove_follow_a_bucket_that_has_moved() {
    let Some(mut site) = Site::start("verify_and_remove_follow_a_bucket") else { return };
    site.node.terminate();
    site.backup(&[]).good();
    site.manage("verify", &["--bucket", &format!("{URL}/moved")]).bad();
    let claim = format!("moved/{}", site.claims("backup-")[0]);
    for key in ["objects", "claims"].into_iter().flat_map(|of| site.storage.list(of).into_keys()) {
        site.storage.put(&format!("moved/{key}"), &site.storage.get(&key));
        site.storage.remove(&key);
    }

    let moved = format!("{URL}/moved");
    site.manage("verify", &[]).bad();
    site.manage("verify", &["--bucket", &moved]).good();

    let list = site.manage("list", &[]).good();
    let name = list.split(' ').next().unwrap();
    let is_claimed =
        || site.storage.with_client(async |client| client.exists(&claim).await.unwrap());
    assert_contains(&site.manage("remove", &[name]).bad(), &["does not have its store"]);
    assert!(is_claimed());
    site.manage("prune", &["--bucket", &moved]).good();
    assert!(!is_claimed());
}

#[test]
#[ignore = "long"]
fn a_prune_keeps_the_last_copy_of_an_object_that_the_bucket_lacks() {
    let Some(mut site) = Site::start("a_prune_keeps_the_last_copy") else { return };
    site.node.terminate();
    site.backup(&["--with-objects"]).good();
    site.backup(&[]).good();
    let key = site.first_object();
    let bytes = site.storage.get(&key);
    let prune = || site.manage("prune", &["--backup.keep", "1"]).good();

    site.storage.remove(&key);
    assert_contains(&prune(), &[&key, "2 backups are left"]);
    site.storage.put(&key, &vec![0; bytes.len()]);
    assert_contains(&prune(), &[&key, "wrong checksum", "2 backups are left"]);
    site.storage.put(&key, &bytes);
    assert_contains(&prune(), &["1 backups are left"]);
}

#[test]
#[ignore = "long"]
fn a_prune_keeps_the_last_backup_from_before_the_upload_of_a_lost_object() {
    let Some(mut site) = Site::start("a_prune_keeps_the_last_backup") else { return };
    let objects = site.storage.list("objects");
    restart(&site.storage, &mut site.node, &["--blocks.bucket.after", "100d"]);
    let time_ms = site.samples.first_ms() - 30 * DAY_MS;
    site.samples.write(&mut site.node.client(), 0, &[time_ms], &mut site.random);
    site.backup(&[]).good();
    let list = site.manage("list", &[]).good();
    let first = list.split(' ').next().unwrap();

    restart(&site.storage, &mut site.node, &[]);
    wait_until("an upload", || total(&mut site.node.client(), "objects") > objects.len() as u64);
    let key = site.storage.list("objects").into_keys().find(|key| !objects.contains_key(key));
    site.storage.remove(&key.unwrap());
    for flags in [&[][..], &["--with-objects"]] {
        site.backup(flags).bad();
        let pruned = site.manage("prune", &["--backup.keep", "1"]).good();
        assert_contains(&pruned, &[&format!("{first} stays"), "2 backups are left"]);
    }

    // Remove the lost object's stub (its local index), so that the next backup does not know of the
    // object. A prune must still keep the first backup, which has the object's samples.
    site.node.terminate();
    let stubs = blocks(site.node.dir()).into_iter().filter(|(_, name)| name.is_stub());
    fs::remove_file(stubs.min().unwrap().0).unwrap();
    site.backup(&[]);
    site.manage("prune", &["--backup.keep", "1"]).good();

    let dir = new_dir();
    site.restore(&dir, &[first]).good();
    let node = site.storage.start(&dir, &[]);
    let count = node.client().number("sum(count_over_time(old[90d]))", now_ms());
    assert_eq!(count, site.samples.0.len() as f64);
}
