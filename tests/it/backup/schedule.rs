//! Backups that the node makes by itself.

use super::{FLUSHING, content, fill, m3ring, restored_content, text};
use crate::harness::{Node, PATIENCE, TempDir, until, wait_until};
use std::fs;

/// A configuration file with a schedule.
fn scheduled(dir: &TempDir, to: &str) -> String {
    let file = dir.path().join("m3ring.yml");
    fs::write(&file, format!("backup:\n  to: {to}\n  every: 1h\n  keep: 3\n")).unwrap();
    text(&file).to_owned()
}

#[test]
fn the_node_makes_backups_and_remembers_the_last_one() {
    let place = TempDir::new("scheduled");
    let to = place.path().join("backups");
    let file = scheduled(&place, text(&to));
    let mut node = Node::start(&FLUSHING);
    fill(&node, 0, 300);

    let expected = content(&node);
    let args = [&FLUSHING[..], &["-f", &file]].concat();
    node.restart(&args);

    let last = "m3ring_backup_last_success_timestamp_seconds";
    let time = until("a backup", PATIENCE, || Some(node.metric(last)).filter(|time| *time > 0.0));
    assert!(node.metric("m3ring_backup_bytes_total") > 0.0);
    assert_eq!(node.metric("m3ring_backup_failures_total"), 0.0);
    assert!(node.stderr().contains("backup"), "{}", node.stderr());

    // The next one is due in an hour, counted from the one at the destination.
    node.restart(&args);

    let again =
        until("the last backup", PATIENCE, || Some(node.metric(last)).filter(|time| *time > 0.0));
    assert!((again - time).abs() < 30.0, "{again} is another one than {time}");
    assert!(m3ring(&["backup", "list", text(&to)]).good().ends_with("1 backups\n"));
    assert_eq!(restored_content(&[text(&to)]), expected);
}

#[test]
fn a_backup_that_fails_does_not_harm_the_node() {
    let place = TempDir::new("scheduled");
    fs::write(place.path().join("file"), "in the way").unwrap();
    let file = scheduled(&place, text(&place.path().join("file/backups")));
    let node = Node::start(&[&FLUSHING[..], &["-f", &file]].concat());
    wait_until("a failure", || node.metric("m3ring_backup_failures_total") > 0.0);
    assert!(node.stderr().contains("the backup failed"), "{}", node.stderr());
    fill(&node, 0, 100);
    assert!(content(&node).0 > 0.0);
}
