//! A node whose disk is full: it rejects writes, serves queries, and recovers by itself once there
//! is space.
//!
//! Needs a disk of its own, as [`crate::powercut`] does; without one the tests are skipped.

use crate::crash::core_lists;
use crate::harness::{Client, Node, Random, now_ms, parse_exposition, varied_body, wait_until};
use crate::ledger::{LastResponse, Ledger, Writer, under_load};
use crate::machine::small_write;
use crate::powercut::Disk;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

/// Two segments of the commit log fit, and a third one while nothing else is there.
const DISK_BYTES: u64 = 400 << 20;

/// Another program's file, which takes all the space but for `left` bytes.
fn fill(disk: &Disk, left: usize) -> PathBuf {
    let path = disk.data().join("another-program");
    let mut file = File::create(&path).unwrap();
    let mut piece = vec![7; 1 << 20];
    // No file system has smaller blocks. On btrfs, smaller pieces rewrite the last one for hours.
    while piece.len() >= 1024 {
        while file.write_all(&piece).and_then(|()| file.sync_data()).is_ok() {}
        piece.truncate(piece.len() / 2);
    }

    let len = file.metadata().unwrap().len();
    file.set_len(len.saturating_sub(left as u64)).unwrap();
    file.sync_all().unwrap();
    path
}

/// Sends series with long labels, which fill the commit log quickly, until one request is rejected.
fn write_until_rejected(client: &mut Client, round: usize) -> String {
    for request in 0..1000 {
        let padding = "long ".repeat(1500);
        let names = (0..400).map(|number| format!("{padding}{round} {request} {number}"));
        let body = varied_body(&[("__name__", "filler")], "padding", names, &[(now_ms(), 1.0)]);
        let response = client.remote_write(&body);
        if response.status != 200 {
            assert_eq!(response.status, 500, "{}", response.text());
            return response.text();
        }
    }
    panic!("the disk is never full");
}

/// Fills the disk under load, but for `left` bytes. Returns how the writers ended, the text of a
/// rejection, and the file that takes the space.
fn fill_under_load(
    disk: &Disk,
    node: &Node,
    writers: &mut [Writer],
    left: usize,
    round: usize,
) -> (Vec<LastResponse>, (String, PathBuf)) {
    under_load(writers, node.api, 0, |_| {
        sleep(Duration::from_millis(200));
        let filler = fill(disk, left);
        (write_until_rejected(&mut node.client(), round), filler)
    })
}

#[test]
#[ignore = "long"]
fn a_full_disk_costs_nothing_that_was_acknowledged_and_ends_by_itself() {
    let (one, two) = core_lists();
    let mut random = Random::new("a_full_disk");

    // The disk is too small for two cores to make space by flushes.
    for (cores, driver, lefts) in [(&one, "auto", &[0, 80 << 20][..]), (&two, "epoll", &[0])] {
        let Some(disk) = Disk::new(DISK_BYTES) else { return };
        let what = format!("cores {cores}, driver {driver}");
        let args = ["--cores", cores.as_str(), "--io.driver", driver];
        let mut node = Node::start_in(&disk.dir, &args);
        let mut ledger = Ledger::default();
        let all = BTreeSet::from([0]);
        let mut writers: Vec<Writer> = (0..3).map(|id| Writer::new(id, &mut random)).collect();

        for (round, left) in lefts.iter().copied().enumerate() {
            let (responses, (text, filler)) =
                fill_under_load(&disk, &node, &mut writers, left, round);
            assert!(text.contains("the disk is full") && text.contains("MiB are free"), "{text}");
            assert_eq!(responses, [LastResponse::Rejected(500); 3]);
            ledger.add(&mut writers);
            ledger.check(&mut node.client(), &all, &what);

            let metrics = parse_exposition(&node.metrics_text());
            assert!(metrics["m3ring_disk_full_refused_total"] >= 4.0, "{what}");
            assert!(metrics["m3ring_disk_total_bytes"] > 300e6, "{what}");
            if left == 0 {
                std::fs::remove_file(&filler).unwrap();
            }

            // With some space left, less than a commit log segment, the samples fit into block
            // files. Then the commit log can reuse its files, even if it has only one.
            let mut client = node.client();
            wait_until("writes go on", || {
                let is_logged = node.stderr().matches("the disk has space again").count() > round;
                is_logged && small_write(&mut client) == 200
            });
            let _ = std::fs::remove_file(&filler);
        }

        node.restart(&args);
        ledger.check(&mut node.client(), &all, &what);
        ledger.check_found(&mut node.client(), 5, &what);
        assert_eq!(small_write(&mut node.client()), 200, "{what}");
        println!("{what}: {} acknowledged samples are there", ledger.acked());
    }
}

/// Where nothing can be reserved, the commit log finds out that the disk is full when it writes.
#[test]
#[ignore = "system"]
fn a_full_disk_is_a_rejection_where_nothing_can_be_reserved() {
    let (one, _) = core_lists();
    for kind in ["ext3", "btrfs"] {
        let Some(disk) = Disk::of_kind(kind, DISK_BYTES) else { continue };
        let args = ["--cores", one.as_str()];
        let mut node = Node::start_in(&disk.dir, &args);
        let mut random = Random::new("a_full_disk_where_nothing");
        let mut ledger = Ledger::default();
        let mut writers: Vec<Writer> = (0..3).map(|id| Writer::new(id, &mut random)).collect();

        for round in 0..2 {
            let (responses, (text, filler)) = fill_under_load(&disk, &node, &mut writers, 0, round);
            assert!(text.contains("the disk is full"), "{kind}: {text}");
            assert!(!responses.contains(&LastResponse::Closed), "{responses:?}");
            assert!(node.ended().is_none(), "{kind}: {}", node.stderr());
            ledger.add(&mut writers);
            ledger.check(&mut node.client(), &BTreeSet::from([0]), kind);
            std::fs::remove_file(&filler).unwrap();
            let mut client = node.client();
            wait_until("writes go on", || small_write(&mut client) == 200);
        }

        node.restart(&args);
        ledger.check(&mut node.client(), &BTreeSet::from([0]), kind);
        println!("{kind}: {} acknowledged samples are there", ledger.acked());
    }
}
