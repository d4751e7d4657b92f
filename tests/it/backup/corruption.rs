//! Bits that flip on the node's disk or at the destination.

use super::{FLUSHING, back_up, files, m3ring, names, restore, restored_content, stopped, text};
use crate::blocks::{oldest_file, write_until_flushed};
use crate::harness::{DAY_MS, Node, TempDir, assert_contains, now_ms};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Changes one bit in place, as a disk may.
fn flip(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let at = bytes.len() / 3;
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
}

/// The paths in the data directory of a backup's files that are not empty, and where they are
/// stored.
fn stored(to: &str) -> Vec<(String, PathBuf)> {
    let manifest = Path::new(to).join("backups").join(names(to).pop().unwrap());
    let entry = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        ["file", id, bytes, path] if bytes != "0" => {
            Some((path.to_owned(), Path::new(to).join("files").join(id)))
        }
        _ => None,
    };
    fs::read_to_string(manifest).unwrap().lines().filter_map(entry).collect()
}

#[test]
fn the_next_backup_repairs_the_stored_files() {
    let (dir, expected) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let backup = || back_up(to, &dir).good();
    backup();

    for is_verified in [false, true] {
        files(&place.path().join("files"))
            .iter()
            .filter(|f| f.metadata().unwrap().len() > 0)
            .for_each(|f| flip(f));
        if is_verified {
            m3ring(&["backup", "verify", to]).bad();
            assert!(place.path().join("damaged").exists());
        }

        assert!(backup().contains(".block was corrupt in earlier backups, and is repaired"));
        m3ring(&["backup", "verify", to]).good();
        assert!(!place.path().join("damaged").exists());
    }

    assert_eq!(restored_content(&[to, &names(to)[0]]), expected);
}

#[test]
fn corruption_on_the_node_does_not_reach_or_push_out_the_stored_copy() {
    let (dir, expected) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    let backup = || back_up(to, &dir);
    backup().good();
    let (block, _) = stored(to).into_iter().find(|(path, _)| path.ends_with(".block")).unwrap();
    flip(&data.join(&block));
    backup().good();
    assert_eq!(restored_content(&[to]), expected);

    // Where there is no intact copy, the file is stored as it is.
    let other = TempDir::new("backups");
    let outcome = m3ring(&["backup", text(other.path()), "--data-dir", text(&data)]).bad();
    assert!(outcome.contains("is corrupt in the data directory"), "{outcome}");
    m3ring(&["backup", "verify", text(other.path())]).bad();
    assert!(restore(&[text(other.path())]).1.good().contains("The restore is partial"));

    fs::rename(data.join(&block), data.join(format!("{block}.damaged"))).unwrap();
    assert!(backup().good().contains("quarantined"));
    let outcome = m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert_contains(&outcome, &["last intact copy", "2 backups are left"]);
}

#[test]
fn a_backup_reports_a_file_that_was_removed_from_the_node() {
    let mut node = Node::start(&FLUSHING);
    node.client().write("old", &[(now_ms() - 3 * DAY_MS, 1.0)]).expect(200);
    write_until_flushed(&node, &[0], 2.0);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = node.dir().path().join("data");
    let api = node.api.to_string();
    let backup = || m3ring(&["backup", to, "--data-dir", text(&data), "--http.listen", &api]);
    backup().good();

    let removed = oldest_file(&node);
    let name = removed.file_name().unwrap().to_str().unwrap();
    fs::remove_file(&removed).unwrap();
    assert_contains(&backup().good(), &[name, "an older backup"]);
    let pruned = m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert_contains(&pruned, &["last intact copy", "2 backups are left"]);

    let (dir, restored) = restore(&[to]);
    assert_contains(&restored.good(), &["The restore is partial"]);
    let response = Node::start_in(&dir, &FLUSHING).client().query("old[4d]", now_ms() as f64 / 1e3);
    assert_contains(&response.expect(200).json()["warnings"].to_string(), &[name]);

    node.kill();
    assert_contains(&backup().bad(), &[name, "An older backup may have the samples"]);
    let pruned = m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert_contains(&pruned, &["last intact copy", "2 backups are left"]);
    assert_contains(&restore(&[to]).1.good(), &["The restore is partial"]);
}

#[test]
fn a_partial_restore_saves_what_is_intact_whichever_file_is_corrupt() {
    let (dir, (count, _)) = stopped(1000);
    let place = TempDir::new("backups");
    let to = text(place.path());
    back_up(to, &dir).good();

    let mut all = stored(to);
    // One file of each kind.
    all.dedup_by_key(|(path, _)| path.replace(|c: char| c.is_ascii_digit(), ""));

    let name = names(to).remove(0);
    all.push(("manifest".to_owned(), place.path().join("backups").join(&name)));

    for (path, file) in all {
        flip(&file);
        let (restored, outcome) = restore(&[to, &name]);
        let outcome = outcome.bad();
        assert!(outcome.contains(&path) && outcome.contains("--partial"), "{path}: {outcome}");

        let data = restored.path().join("data");
        let outcome =
            m3ring(&["restore", to, &name, "--partial", "--data-dir", text(&data)]).good();
        assert!(outcome.contains(&path) && outcome.contains("is partial"), "{path}: {outcome}");

        let node = Node::start_in(&restored, &FLUSHING);
        let query = "sum(count_over_time({job=\"test\"}[1d]))";
        let result = node.client().query(query, now_ms() as f64 / 1e3 + 3600.0).expect(200).json();
        let found = result["data"]["result"][0]["value"][1].as_str().unwrap_or("0");
        let found: f64 = found.parse().unwrap();
        if path.ends_with(".block") {
            assert!(found < count && result["warnings"].is_array(), "{path}: {result}");
        } else if path.ends_with(".log") || path == "manifest" {
            assert!(found > 0.0, "{path}: {result}");
        } else {
            assert_eq!(found, count, "{path}");
        }
        flip(&file);
    }
}

#[test]
fn a_backup_that_cannot_be_restored_does_not_count_as_kept() {
    let (dir, _) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    let backup = |note: &str| {
        fs::write(data.join("note.txt"), note).unwrap();
        back_up(to, &dir).good();
    };
    backup("old");
    backup("good");
    backup("loses a file");
    fs::remove_file(stored(to).into_iter().find(|(path, _)| path == "note.txt").unwrap().1)
        .unwrap();
    backup("loses its manifest");

    let all = names(to);
    flip(&place.path().join("backups").join(&all[3]));
    assert!(restore(&[to]).1.bad().contains("cannot be read"));
    let outcome = m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert!(outcome.contains("3 backups are left, 1 files"), "{outcome}");

    restore(&[to, &all[1]]).1.good();
    backup("goes on");
    m3ring(&["backup", "remove", to, &all[3]]).good();
    restore(&[to]).1.good();
}
