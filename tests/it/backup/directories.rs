//! The directories at both ends of a backup: links, stray files, locks, owners and modes.

use super::{
    FLUSHING, back_up, command, content, files, fill, m3ring, names, output, restore,
    restored_content, stopped, text,
};
use crate::harness::{Node, TempDir, program};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// The user and group `nobody`.
const NOBODY: u32 = 65534;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// The owner of what this process creates.
fn own_user(dir: &TempDir) -> u32 {
    dir.path().metadata().unwrap().uid()
}

#[test]
fn linked_folders_are_backed_up_and_restored_into() {
    let (dir, expected) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    let disk = dir.path().join("disk");
    fs::rename(data.join("commitlog"), &disk).unwrap();
    symlink(&disk, data.join("commitlog")).unwrap();
    symlink(place.path(), data.join("shortcut")).unwrap();
    fs::write(disk.join("whole.json"), "{}").unwrap();
    back_up(to, &dir).good();
    let inside = m3ring(&["backup", text(&disk.join("x/../y")), "--data-dir", text(&data)]).bad();
    assert!(inside.contains("inside the data directory"), "{inside}");

    let restored = Arc::new(TempDir::new("restored"));
    let into = restored.path().join("data");
    let fast = restored.path().join("fast");
    [&into, &fast].into_iter().try_for_each(fs::create_dir).unwrap();
    symlink(&fast, into.join("commitlog")).unwrap();
    m3ring(&["restore", to, "--data-dir", text(&into)]).good();
    assert!(!fast.join("whole.json").exists() && !into.join("shortcut").exists());
    assert_eq!(content(&Node::start_in(&restored, &FLUSHING)), expected);

    // A disk that is not mounted.
    fs::remove_dir_all(&disk).unwrap();
    assert!(back_up(to, &dir).bad().contains("commitlog"));
}

#[test]
fn stray_files_at_the_destination_are_no_backups() {
    let (dir, _) = stopped(100);
    let place = TempDir::new("backups");
    let to = text(place.path());
    fs::write(place.path().join("Thumbs.db"), "").unwrap();
    back_up(to, &dir).good();

    let name = names(to).remove(0);
    let stray = ["backups/desktop.ini", &format!("backups/{name}.bak"), "files/README"];
    stray.iter().for_each(|path| fs::write(place.path().join(path), "mine").unwrap());

    let begun = place.path().join(format!("files/bytes-{}.partial", "ab".repeat(32)));
    fs::write(&begun, "of a killed backup").unwrap();
    m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert_eq!(names(to), [&*name]);
    assert!(stray.iter().all(|path| place.path().join(path).exists()) && !begun.exists());

    restore(&[to]).1.good();
    let among = m3ring(&["restore", to, "--data-dir", text(&place.path().join("files/x"))]).bad();
    assert!(among.contains("holds the backups"), "{among}");
}

#[test]
fn a_schedule_with_a_bad_destination_is_rejected() {
    let dir = Arc::new(TempDir::new("schedule"));
    let data = dir.path().join("data");
    let file = dir.path().join("m3ring.yml");
    for to in [text(&data.join("backups")), "gs://bucket/x", "~/backups"] {
        fs::write(&file, format!("backup: {{to: '{to}'}}\n")).unwrap();
        let outcome = m3ring(&["--check", "-f", text(&file), "--data-dir", text(&data)]).bad();
        assert!(outcome.contains("backup.to"), "{outcome}");
        let rejected = Node::try_start_in(&dir, &["-f", text(&file)]).unwrap_err().stderr;
        assert!(rejected.contains("backup.to"), "{rejected}");
    }
}

/// As root the directories are another user's, as a service's are; otherwise this user's.
#[test]
fn backups_and_restores_are_private_and_belong_to_the_owner_of_their_directory() {
    let (dir, _) = stopped(500);
    let path = |name: &str| dir.path().join(name);
    let owner = if own_user(&dir) == 0 { NOBODY } else { own_user(&dir) };

    for (name, exists) in [("prepared", true), ("new", false)] {
        let to = path(&format!("{name}-backups"));
        let into = path(&format!("{name}-data"));
        for top in [&to, &into].into_iter().filter(|_| exists) {
            fs::create_dir(top).unwrap();
            set_mode(top, 0o755);
            chown(top, Some(owner), None).unwrap();
        }

        m3ring(&["backup", text(&to), "--data-dir", text(&path("data"))]).good();
        let outcome = m3ring(&["restore", text(&to), "--data-dir", text(&into)]).good();
        let expected = if exists { owner } else { own_user(&dir) };
        assert_eq!(outcome.contains("chown"), expected == 0, "{outcome}");

        for file in [files(&to), files(&into)].concat() {
            let folder = file.parent().filter(|folder| !exists || ![&*to, &*into].contains(folder));
            for entry in folder.into_iter().chain([&*file]) {
                let found = entry.metadata().unwrap();
                assert_eq!(
                    (found.mode() & 0o007, found.uid()),
                    (0, expected),
                    "{}",
                    entry.display()
                );
            }
        }
    }
}

#[test]
fn reading_the_data_directory_is_enough() {
    let mut node = Node::start(&FLUSHING);
    fill(&node, 0, 100);

    let expected = content(&node);
    let dir = Arc::clone(node.dir());
    let data = dir.path().join("data");
    let to = dir.path().join("backups");
    fs::create_dir(&to).unwrap();
    set_mode(&to, 0o777);
    set_mode(dir.path(), 0o755);
    set_mode(&data.join("LOCK"), 0o444);

    let api = node.api.to_string();
    let words = ["backup", text(&to), "--data-dir", text(&data), "--http.listen", &api];
    let backup = || {
        if own_user(&dir) != 0 {
            return output(&mut command(&words));
        }
        // Root may write anywhere. Another user may be unable to reach the program by its path.
        let mut reader = Command::new("/proc/self/fd/0");
        reader.stdin(fs::File::open(program()).unwrap()).uid(NOBODY).gid(NOBODY);
        output(reader.args(words).env_clear())
    };
    backup().good();
    assert!(node.terminate().0.success());

    backup().good();
    assert_eq!(restored_content(&[text(&to)]), expected);
}

#[test]
fn a_snapshot_that_another_backup_reads_is_not_removed() {
    let node = Node::start(&FLUSHING);
    let place = TempDir::new("backups");
    let data = node.dir().path().join("data");
    let api = node.api.to_string();
    let made = node.client().post_form("/api/v1/admin/tsdb/snapshot", &[]).expect(200).json();
    let snapshot = data.join("snapshots").join(made["data"]["name"].as_str().unwrap());
    // No process here has this id, as for one in another container.
    fs::write(snapshot.join("taken-by"), "8388608\n").unwrap();

    let in_use = fs::File::open(snapshot.join("snapshot.json")).unwrap();
    in_use.lock_shared().unwrap();
    let words = ["backup", text(place.path()), "--data-dir", text(&data), "--http.listen", &api];
    m3ring(&words).good();
    assert!(snapshot.exists());

    in_use.unlock().unwrap();
    m3ring(&words).good();
    assert!(!snapshot.exists());
}
