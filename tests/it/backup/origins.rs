//! Several data directories at one destination: none removes the backups of another, and a restore
//! does not guess.

use super::{back_up, files, m3ring, names, restore, restored_content, stopped, text};
use crate::harness::{Node, PATIENCE, TempDir, assert_contains, until, wait_until};
use sha2::{Digest, Sha256};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

fn prune(to: &str, more: &[&str]) -> super::CommandOutput {
    m3ring(&[&["backup", "prune", to], more, &["--backup.keep", "1"]].concat())
}

/// Runs a node that keeps one backup, until it has made it.
fn run_schedule(dir: &Arc<TempDir>, to: &str) -> String {
    run_schedule_as(dir, to, "m3db_local")
}

fn run_schedule_as(dir: &Arc<TempDir>, to: &str, name: &str) -> String {
    let file = dir.path().join("m3ring.yml");
    let config = format!("backup: {{to: {to}, keep: 1}}\ndb: {{hostID: {{value: {name}}}}}\n");
    fs::write(&file, config).unwrap();
    let node = Node::start_in(dir, &["--cores", "0", "-f", text(&file)]);
    until("a backup", PATIENCE, || {
        Some(node.stderr()).filter(|log| log.contains("a backup is made"))
    })
}

#[test]
fn a_node_that_lost_its_disk_does_not_push_out_its_backups() {
    let (dir, expected) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    back_up(to, &dir).good();
    back_up(to, &dir).good();
    let good = names(to);
    fs::remove_dir_all(&data).unwrap();
    let log = run_schedule(&dir, to);
    assert!(log.contains("2 backups of other data directories"), "{log}");
    prune(to, &["--data-dir", text(&data)]).good();
    assert!(prune(to, &[]).bad().contains("DIRECTORY"));
    assert_eq!(names(to)[..2], good);

    let (rejected, outcome) = restore(&[to]);
    let outcome = outcome.bad();
    assert!(outcome.contains(&good[1]) && outcome.contains(&names(to)[2]), "{outcome}");
    assert_contains(&outcome, &["NAME", "node ", text(&data)]);
    assert!(!rejected.path().join("data").exists());
    assert_eq!(restored_content(&[to, &good[1]]), expected);

    let listed = m3ring(&["backup", "list", to]).good();
    let first = listed.split("directory ").nth(1).unwrap().split(' ').next().unwrap();
    assert!(prune(to, &[first]).good().contains(&format!("removed {}\n", good[0])));
    m3ring(&["backup", "remove", to, &names(to)[1]]).good();
    assert!(restore(&[to]).1.good().contains(&good[1]));
}

#[test]
fn a_restored_directory_succeeds_the_original_until_that_goes_on() {
    let (original, _) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    back_up(to, &original).good();

    let (restored, outcome) = restore(&[to]);
    outcome.good();
    run_schedule(&restored, to);

    let both = names(to);
    assert_eq!(both.len(), 2, "it prunes only its own");
    assert!(restore(&[to]).1.good().contains(&format!("restored {} ", both[1])));
    back_up(to, &original).good();
    assert!(restore(&[to]).1.bad().contains("several data directories"));
}

#[test]
fn a_node_on_a_copy_of_a_directory_is_another_one() {
    let (original, _) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    run_schedule(&original, to);
    let copy = Arc::new(TempDir::new("copy"));
    fs::rename(original.path().join("data"), copy.path().join("data")).unwrap();
    run_schedule(&copy, to);
    assert_eq!(names(to).len(), 2);
}

/// The file with the id of the data directory in `dir`.
fn id_file(dir: &TempDir) -> std::path::PathBuf {
    dir.path().join("data/kv/directory.json")
}

fn start_and_stop(dir: &Arc<TempDir>) {
    let before = fs::read(id_file(dir)).unwrap();
    let mut node = Node::start_in(dir, &["--cores", "0"]);
    wait_until("the node claims its directory", || fs::read(id_file(dir)).unwrap() != before);
    assert!(node.terminate().0.success());
}

/// A data directory with one backup, made by its schedule.
fn with_one_backup() -> (Arc<TempDir>, TempDir) {
    let dir = Arc::new(TempDir::new("original"));
    let place = TempDir::new("backups");
    run_schedule(&dir, text(place.path()));
    (dir, place)
}

#[test]
fn a_clone_with_any_difference_prunes_nothing_of_the_original_and_says_why() {
    for what in ["node name", "host name", "inode"] {
        let (dir, place) = with_one_backup();
        let to = text(place.path());
        let data = dir.path().join("data");
        let original = names(to);
        if what == "host name" {
            let mut id: serde_json::Value =
                serde_json::from_slice(&fs::read(id_file(&dir)).unwrap()).unwrap();
            id["host"] = "where-the-original-runs".into();
            fs::write(id_file(&dir), id.to_string()).unwrap();
        } else if what == "inode" {
            let moved = dir.path().join("original");
            fs::rename(&data, &moved).unwrap();
            assert!(Command::new("cp").arg("-a").args([&moved, &data]).status().unwrap().success());
            let refused = prune(to, &["--data-dir", text(&data)]).bad();
            assert_contains(&refused, &["no backups of the configured", "copied or moved"]);
        }

        let name = if what == "node name" { "staging" } else { "m3db_local" };
        let log = run_schedule_as(&dir, to, name);
        assert_contains(&log, &[&format!("has another {what} than before"), "1 backups of other"]);
        assert_eq!((names(to).len(), &names(to)[0]), (2, &original[0]), "{what}");
        assert_contains(&restore(&[to]).1.bad(), &["several data directories", &original[0]]);
    }
}

/// Two machines that were cloned with their disk and names differ only in the file with the id, so
/// they take turns on one directory here.
#[test]
fn identical_clones_each_keep_and_prune_their_own_backups() {
    let (dir, place) = with_one_backup();
    let to = text(place.path());
    let data = dir.path().join("data");
    let mut ids = [(); 2].map(|()| fs::read(id_file(&dir)).unwrap());
    let mut newest = [String::new(), String::new()];
    for (round, machine) in [0, 1, 1, 0, 1].into_iter().enumerate() {
        fs::write(id_file(&dir), &ids[machine]).unwrap();
        start_and_stop(&dir);
        ids[machine] = fs::read(id_file(&dir)).unwrap();
        if round == 1 {
            assert_contains(&prune(to, &["--data-dir", text(&data)]).bad(), &["a copy of it"]);
        }

        let before = names(to);
        back_up(to, &dir).good();
        newest[machine] = names(to).into_iter().find(|name| !before.contains(name)).unwrap();
        prune(to, &["--data-dir", text(&data)]).good();
        let mut expected: Vec<_> = newest.iter().filter(|name| !name.is_empty()).cloned().collect();
        expected.sort();
        assert_eq!(names(to), expected, "round {round}");
    }
    assert_contains(&restore(&[to]).1.bad(), &["several data directories", &newest[0], &newest[1]]);
}

#[test]
fn a_restored_directory_of_another_node_does_not_succeed_the_original() {
    let (_original, place) = with_one_backup();
    let to = text(place.path());
    let (restored, outcome) = restore(&[to]);
    outcome.good();
    run_schedule_as(&restored, to, "staging");
    assert_contains(&restore(&[to]).1.bad(), &["node m3db_local", "node staging"]);
}

#[test]
fn a_directory_and_backups_without_generations_stay_together() {
    let (dir, place) = with_one_backup();
    let to = text(place.path());
    let data = dir.path().join("data");
    let old = "2020-01-01T000000Z";
    rewrite(to, &names(to)[0], old, |line| {
        Some(if line.starts_with("program") { "program 0.1.0" } else { line }.to_owned())
    });
    let mut id: serde_json::Value =
        serde_json::from_slice(&fs::read(id_file(&dir)).unwrap()).unwrap();
    for key in ["host", "inode", "generations"] {
        id.as_object_mut().unwrap().remove(key).unwrap();
    }
    fs::write(id_file(&dir), id.to_string()).unwrap();

    start_and_stop(&dir);
    back_up(to, &dir).good();
    let outcome = prune(to, &["--data-dir", text(&data)]).good();
    assert!(outcome.contains(&format!("removed {old}")), "{outcome}");
    assert_eq!(names(to).len(), 1);
}

/// Changes the lines of a manifest, and renames it.
fn rewrite(to: &str, name: &str, new_name: &str, change: impl Fn(&str) -> Option<String>) {
    let dir = Path::new(to).join("backups");
    let old = fs::read_to_string(dir.join(name)).unwrap();
    let lines = old.lines().filter(|line| !line.starts_with("sum ")).filter_map(change);
    let body: String = lines.map(|line| line + "\n").collect();
    let sum: String = Sha256::digest(&body).iter().map(|byte| format!("{byte:02x}")).collect();
    fs::remove_file(dir.join(name)).unwrap();
    fs::write(dir.join(new_name), format!("{body}sum {sum}\n")).unwrap();
}

#[test]
fn backups_of_version_1_belong_to_the_directory_that_has_their_blocks() {
    let (dir, _) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    back_up(to, &dir).good();
    let old = "2020-01-01T000000Z";
    rewrite(to, &names(to)[0], old, |line| match line.split(' ').next().unwrap() {
        "m3ring" => Some("m3ring backup 1".to_owned()),
        "taken" | "program" | "file" => Some(line.to_owned()),
        _ => None,
    });
    // Block files were hard links then.
    let blocks = files(&dir.path().join("data/blocks"));
    let block = blocks.iter().find(|path| text(path).ends_with(".block")).unwrap();
    let stored = files(&place.path().join("files"));
    let stored = stored.iter().find(|path| fs::read(path).unwrap() == fs::read(block).unwrap());
    fs::remove_file(stored.unwrap()).unwrap();
    fs::hard_link(block, stored.unwrap()).unwrap();

    run_schedule(&Arc::new(TempDir::new("empty")), to);
    assert_eq!(names(to)[0], old);
    back_up(to, &dir).good();
    assert_eq!(std::os::unix::fs::MetadataExt::nlink(&fs::metadata(block).unwrap()), 1);
    let outcome = prune(to, &["--data-dir", text(&dir.path().join("data"))]).good();
    assert_contains(&outcome, &[&format!("removed {old}"), "2 backups are left"]);
}

#[test]
fn a_clock_that_was_ahead_does_not_make_an_old_backup_the_newest() {
    let (dir, _) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    back_up(to, &dir).good();

    let ahead = "2200-01-01T000000Z";
    rewrite(to, &names(to)[0], ahead, |line| {
        Some(if line.starts_with("taken") { "taken 7258118400000000000" } else { line }.to_owned())
    });
    back_up(to, &dir).good();
    assert!(!restore(&[to]).1.good().contains(ahead));
    assert!(prune(to, &[]).good().contains(&format!("removed {ahead}")));
}
