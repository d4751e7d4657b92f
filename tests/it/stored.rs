//! Backward compatibility: the data of earlier versions, and the flags, settings, endpoints and
//! metrics of the last release.
//!
//! `tests/stored` has a directory for each commit that counts as released, and its README lists the
//! files. Further commits in `stored` of the shared test data are tested too.
//!
//! The date does not matter: every request names its time, and the namespaces keep their samples
//! for ten years.
//!
//! Two responses are equal if their JSON is equal, ignoring the order of series, labels and names.

mod cluster;
mod features;
mod standalone;

use crate::blocks::flushing;
use crate::harness::{Node, Random, TempDir, now_ms, peer, program, wait_until};
use m3_testing::outside::shared_root;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;

/// The commit of the last release. Only its flags, settings, endpoints and metrics must remain.
const LAST_RELEASE: &str = "f7cc761";
/// The most differences that a failed test prints.
const SHOWN_MAX: usize = 5;
/// The series that is written to cause a flush. Searches find a series by the block of its samples,
/// so this one may appear in results for times shortly before it was written.
const NOISE: &str = "noise_of_this_test";

fn own_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored")
}

/// The directories with the data and the recorded responses of earlier versions, one for each Git
/// commit, sorted by name.
pub fn commits() -> Vec<PathBuf> {
    let shared = fs::read_dir(shared_root().join("stored")).into_iter().flatten();
    let entries = fs::read_dir(own_root()).unwrap().chain(shared).map(Result::unwrap);

    let mut paths: BTreeMap<_, _> =
        entries.map(|entry| (entry.file_name(), entry.path())).collect();
    paths.retain(|_, path| path.join("answers.json").is_file());
    assert!(!paths.is_empty(), "tests/stored has no commit");
    paths.into_values().collect()
}

pub fn json(path: &Path) -> Json {
    let text = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The test data directories of those earlier versions (Git commits) that have the file `name`.
fn commits_with(name: &str) -> Vec<PathBuf> {
    let mut paths = commits();
    paths.retain(|path| path.join(name).is_file());
    assert!(!paths.is_empty(), "no commit in `stored` has {name}");
    paths
}

/// Unpacks an archive without the first `strip` names of its paths. Returns `None` if `tar` or
/// `zstd` is not installed.
fn unpack(archive: &Path, strip: usize, into: &Path) -> Option<()> {
    let tar = peer("tar")?;
    let zstd = peer("zstd")?;
    fs::create_dir_all(into).unwrap();

    let strip = format!("--strip-components={strip}");
    let args = [strip.as_str(), "--no-same-owner", "-x", "-f"];
    let mut command = Command::new(tar);
    command.arg("-I").arg(zstd).args(args).arg(archive).arg("-C").arg(into);

    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {stderr}", archive.display());
    Some(())
}

/// Unpacks the data directory that an earlier version wrote, from the test data in `commit`, into a
/// temporary directory on which a [`Node`] can start.
pub fn copy(commit: &Path) -> Option<Arc<TempDir>> {
    let dir = TempDir::new("stored");
    // The archive has one directory, whose name does not matter.
    unpack(&commit.join("data.tar.zst"), 1, &dir.path().join("data"))?;
    Some(Arc::new(dir))
}

/// The part of a response that is compared. Lists whose order has no meaning are sorted.
fn part(body: &Json) -> Json {
    let data = body.get("data").unwrap_or(body);
    sorted(data.get("result").unwrap_or(data))
}

/// Sorts the lists of series, labels and names in `json`, and removes the series [`NOISE`], which
/// the test writes only to cause flushes. Lists of lists, such as samples and buckets, keep their
/// order.
fn sorted(json: &Json) -> Json {
    let is_noise = |one: &Json| *one == NOISE || one["__name__"] == NOISE;
    match json {
        Json::Array(items) => {
            let items = items.iter().filter(|one| !is_noise(one));
            let mut items: Vec<_> = items.map(sorted).collect();
            if !items.iter().any(Json::is_array) {
                items.sort_by_cached_key(Json::to_string);
            }
            Json::Array(items)
        }
        Json::Object(fields) => {
            Json::Object(fields.iter().map(|(name, value)| (name.clone(), sorted(value))).collect())
        }
        other => other.clone(),
    }
}

/// Adds to `found` each difference between the recorded JSON `then` and the current JSON `now`, as
/// `place: then -> now`. `place` is the path of the compared values.
fn differences(place: &str, then: &Json, now: &Json, found: &mut Vec<String>) {
    match (then, now) {
        (Json::Object(then), Json::Object(now)) => {
            for name in then.keys().chain(now.keys()).collect::<BTreeSet<_>>() {
                let of = |fields: &serde_json::Map<String, Json>| {
                    fields.get(name).cloned().unwrap_or_default()
                };
                differences(&format!("{place}.{name}"), &of(then), &of(now), found);
            }
        }
        (Json::Array(then), Json::Array(now)) if then.len() == now.len() => {
            for (index, (then, now)) in then.iter().zip(now).enumerate() {
                differences(&format!("{place}[{index}]"), then, now, found);
            }
        }
        (Json::Array(then), Json::Array(now)) => {
            let missing = then.iter().find(|one| !now.contains(one));
            let new = now.iter().find(|one| !then.contains(one));
            let counts = (then.len(), now.len());
            found.push(format!("{place}: {counts:?} entries; missing: {missing:?}; new: {new:?}"));
        }
        _ if then == now => {}
        _ => found.push(format!("{place}: {then} -> {now}")),
    }
}

/// Sends `node` the requests that were recorded with an earlier version, in the directory `commit`,
/// and asserts that the responses are the same. `when` goes into the failure message.
fn same_results(node: &Node, commit: &Path, when: &str) {
    same_results_as(node, &commit.join("answers.json"), when);
}

/// Sends `node` the requests in the file `recorded`, and asserts that the responses equal those in
/// the file. `when` goes into the failure message.
fn same_results_as(node: &Node, recorded: &Path, when: &str) {
    let mut found = differences_from(node, &json(recorded));
    let count = found.len();
    found.truncate(SHOWN_MAX);
    assert!(found.is_empty(), "{} {when}: {count}:\n{}", recorded.display(), found.join("\n"));
}

/// Where the node's results differ from those that are `recorded`.
pub fn differences_from(node: &Node, recorded: &Json) -> Vec<String> {
    let requests = recorded["asked"].as_array().expect("a list of requests");
    assert!(!requests.is_empty());

    let mut found = Vec::new();
    let mut client = node.client();
    for one in requests {
        let path = one[0].as_str().expect("a path");
        // Only the paths of requests were recorded, so the `topic-name` header is taken from the
        // recorded response.
        let topic = one[1][1]["topic"]["name"].as_str();
        let headers: Vec<_> = topic.iter().map(|name| ("topic-name", *name)).collect();
        let response = client.send("GET", path, &headers, b"");
        let status = Json::from(response.status);
        differences(&format!("status of {path}"), &one[1][0], &status, &mut found);
        if one[1][0] == status {
            differences(path, &sorted(&one[1][1]), &part(&response.json()), &mut found);
        }
    }

    found
}

/// Writes new samples until the node has flushed all earlier samples, and serves them from block
/// files.
pub fn flush(node: &Node) {
    let mut random = Random::new("stored");
    let mut client = node.client();
    let flushes = || node.metric("m3ring_flushes_total");

    // Queries read a block file only after the next flush has ended, so this takes two flushes.
    let wanted = flushes() + 2.0;
    wait_until("the node flushes", || {
        let now = now_ms();
        let samples: Vec<_> =
            (0..1000).map(|at| (now + at, f64::from_bits(random.next() >> 2))).collect();
        client.write(NOISE, &samples).expect(200);
        flushes() >= wanted
    });
}

#[test]
#[ignore = "system"]
fn data_of_earlier_versions_gives_the_same_results() {
    for commit in commits() {
        let Some(dir) = copy(&commit) else { return };
        // Starts with one core, so that a single flush covers all series.
        let one = flushing("0");
        let mut node = Node::start_in(&dir, &one);
        same_results(&node, &commit, "at the first start, on one core");
        flush(&node);
        same_results(&node, &commit, "after a flush");

        for cores in ["0", "0,1", "0,1,2"] {
            node.restart(&["--cores", cores]);
            same_results(&node, &commit, &format!("after a flush and a start on cores {cores}"));
        }

        drop(node);
        // Repeats the check on a fresh copy, with the number of cores that wrote the data.
        let Some(dir) = copy(&commit) else { return };
        let mut node = Node::start_in(&dir, &["--cores", "0,1"]);
        same_results(&node, &commit, "at the first start, on two cores");
        assert!(node.terminate().0.success());

        node.restart(&["--cores", "0,1"]);
        same_results(&node, &commit, "after a stop and a start");
    }
}

fn backup_names(place: &Path) -> Vec<String> {
    let entries = fs::read_dir(place.join("backups")).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
#[ignore = "system"]
fn backups_of_earlier_versions_are_restored_and_continued() {
    for commit in commits_with("backup.tar.zst") {
        let place = TempDir::new("stored-backup");
        let Some(()) = unpack(&commit.join("backup.tar.zst"), 0, place.path()) else { return };
        let to = place.path().to_str().unwrap();
        let good = |args: &[&str]| {
            let output = run(args);
            assert!(output.status.success(), "{}: {args:?}: {output:?}", commit.display());
        };
        let one = flushing("0");
        let stored = backup_names(place.path());

        for which in ["its backup", "a new backup beside it"] {
            good(&["backup", "verify", to]);
            let dir = Arc::new(TempDir::new("stored"));
            let data = dir.path().join("data");

            // The backup that this test adds is from another host than the earlier version's
            // backup, so the `restore` command has to name the backup to restore.
            let mut new = backup_names(place.path());
            new.retain(|name| !stored.contains(name));
            let new: Vec<_> = new.iter().map(String::as_str).collect();
            good(&[&["restore", to], &new[..], &["--data-dir", data.to_str().unwrap()]].concat());

            let mut node = Node::start_in(&dir, &one);
            same_results(&node, &commit, &format!("restored from {which}"));
            flush(&node);
            node.restart(&["--cores", "0,1"]);
            same_results(&node, &commit, &format!("restored from {which}, flushed and restarted"));
            assert!(node.terminate().0.success());

            good(&["backup", to, "--data-dir", data.to_str().unwrap()]);
            good(&["backup", "prune", to, "--backup.keep=1", "--data-dir", data.to_str().unwrap()]);
            let left = backup_names(place.path());
            assert!(stored.iter().all(|name| left.contains(name)), "the original's stay: {left:?}");
        }
    }
}

/// Runs the node's program in a new directory.
fn run(args: &[&str]) -> Output {
    let dir = TempDir::new("offered");
    Command::new(program()).args(args).current_dir(dir.path()).output().unwrap()
}

/// The strings in the JSON list `then` that are not in `now`.
fn missing<'a>(then: &'a Json, now: &BTreeSet<String>) -> Vec<&'a str> {
    let then = then.as_array().expect("a list").iter().map(|one| one.as_str().unwrap());
    then.filter(|one| !now.contains(one.trim_matches('"'))).collect()
}

/// The settings in what `m3ring config` prints, with their full names.
fn settings(config: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut above: Vec<&str> = Vec::new();
    for line in config.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let depth = (line.len() - line.trim_start().len()) / 2;
        let (name, value) = line.trim().split_once(':').expect("a key");
        above.truncate(depth);
        above.push(name);
        if !value.is_empty() {
            found.insert(above.join("."), value.trim().to_owned());
        }
    }

    found
}

#[test]
fn what_the_last_release_offered_is_still_there() {
    let node = Node::start(&["--cores", "0"]);
    let routes = node.client().get("/routes").expect(200).json();
    let routes = routes["routes"].as_array().expect("a list of routes").iter();
    let routes = routes.map(|route| route.as_str().unwrap().to_owned()).collect();
    let metrics = node.metrics_text().lines().map(str::to_owned).collect();

    let offered = json(&own_root().join(LAST_RELEASE).join("offered.json"));
    assert_eq!(missing(&offered["routes"], &routes), [""; 0], "routes");
    assert_eq!(missing(&offered["metrics"], &metrics), [""; 0], "metrics");

    for flag in offered["flags"].as_array().expect("a list").iter().map(|f| f.as_str().unwrap()) {
        // Only check that the flag is known. It gets no value, so "needs a value" proves that.
        // A boolean flag needs none and is switched on; `--tenants.label` is passed because one
        // such flag requires it.
        let output = run(&["config", "--tenants.label", "team", flag]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() || stderr.contains("needs a value"), "{stderr}");
    }

    for flag in offered["commandFlags"].as_array().into_iter().flatten() {
        let output = run(&["config", flag.as_str().unwrap()]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let is_known = stderr.contains("needs a value") || stderr.contains("is for m3ring");
        assert!(is_known, "{flag}: {stderr}");
    }

    let dir = TempDir::new("offered");
    let file = dir.path().join("then.yml");
    let then = offered["config"].as_str().expect("a text");
    fs::write(&file, then).unwrap();

    let output = run(&["config", "-f", file.to_str().unwrap()]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "its configuration is rejected: {stderr}");

    let now = settings(&String::from_utf8_lossy(&output.stdout));
    for (key, value) in settings(then) {
        assert_eq!(now.get(&key), Some(&value), "{key}");
    }
}
