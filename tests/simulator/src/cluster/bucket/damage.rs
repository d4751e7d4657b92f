//! Schedules in which a stub is corrupt or removed, or an object is missing for a while.

use super::database::Database;
use super::disks::{self, PAGE_BYTES};
use super::races::{upload, wait};
use super::{CLEAN, TIMING, soon, status};
use crate::cluster::machine::Machine;
use crate::cluster::moves::Operation;
use crate::cluster::outages::files_below;
use crate::cluster::retention::{query_path, samples_of};
use crate::cluster::{EPOCH_MS, Event, Simulation};
use m3_io::{time, try_join_all};
use m3_shard::block::BlockName;
use std::path::Path;
use std::time::Duration;

/// Clients that query a corrupt stub at once.
const READERS: usize = 6;
const RESTORED_WITHIN: Duration = Duration::from_secs(60);

/// Writes samples, and waits until only the bucket has them.
pub(super) async fn upload_and_trim(sim: &Simulation, database: &mut Database<'_>) {
    upload(sim, database).await;
    let node = database.any_member();
    wait("old samples stay on the disk", || {
        let files = disks::files(sim, &node, disks::BLOCKS);
        files.iter().all(|(_, name)| name.is_stub() || name.last_ns >= EPOCH_MS * 1_000_000)
    })
    .await;
}

/// Fails the run if a read succeeds without a warning.
async fn assert_not_silent(node: &Machine) {
    if let Ok(response) = node.get(&query_path()).await {
        assert!(response["warnings"].is_array(), "{node:?} lacks samples silently: {response}");
    }
}

async fn stop_and_corrupt_stubs(sim: &Simulation, node: &Machine) {
    sim.end_somehow(node).await;
    for (path, _) in disks::stubs(sim, node) {
        // A checksum, so that `disks` can still read the stub.
        assert!(node.host().corrupt(&path, PAGE_BYTES - 1), "a stub has a page");
        sim.log_fault(Event::CorruptedFile, (node, path));
    }
}

/// Queries race with each other and with the node to quarantine a stub, and go on while it is
/// restored. Each result must be complete or have a warning.
pub(super) async fn read_corrupt_stub(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    stop_and_corrupt_stubs(sim, &node).await;
    sim.start(&node);

    let deadline = time::now().plus(RESTORED_WITHIN);
    let read_until_complete = async |_| {
        while node.ready().await.is_err() && time::now() < deadline {
            sim.pause(1, 2).await;
        }

        while time::now() < deadline {
            let response = node.get(&query_path()).await?;
            if response["warnings"].is_null() {
                return database.contents.validate(&samples_of(&response));
            }
            sim.pause(1, 10).await;
        }
        Err("the stub is not restored".to_owned())
    };
    if let Err(why) = try_join_all(READERS, (0..READERS).map(&read_until_complete)).await {
        panic!("a read of a corrupt stub fails: {why}");
    }
}

/// The restored stub has all samples again, so the tombstone must stay until then.
pub(super) async fn delete_over_corrupt_stub(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    stop_and_corrupt_stubs(sim, &node).await;

    let restoring = sim.bucket.hold(|request| request.key.contains("/objects/"));
    sim.start(&node);
    soon("a node is not ready", async || node.ready().await).await;
    assert_not_silent(&node).await;
    database.delete_through(&database.members()).await;

    // The cleaning may have to wait for the attempt to restore the stub.
    let _ = time::timeout(TIMING.retry_after * 10, node.send("POST", CLEAN, &[], b"")).await;
    sim.pause(1, 1500).await;
    drop(restoring);
    soon("the stub is not restored", async || database.check_each_replica().await).await;
}

/// Someone removes stubs. Their objects must outlast renewed claims and garbage collection.
pub(super) async fn remove_stubs(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    let objects = disks::objects(sim, &node);
    let assert_objects_stay = async || {
        sim.pause(6000, 7000).await;
        for object in &objects {
            assert!(sim.bucket.storage.borrow().has(*object), "{object} was collected");
        }
    };

    // Without the commit log and its registers, the next start cannot tell what is missing.
    sim.end_somehow(&node).await;
    let disk = node.host().snapshot_disk();
    remove_files(sim, &node, |path| is_stub(path) || path.starts_with("/data/commitlog"));
    sim.start(&node);
    assert_objects_stay().await;
    sim.end_somehow(&node).await;
    node.host().restore_disk(disk);
    node.disks_lost.update(|count| count + 1);

    sim.start(&node);
    soon("a node is not ready", async || node.ready().await).await;
    sim.pause(1, 2000).await;
    remove_files(sim, &node, is_stub);
    if sim.chance(500) {
        assert_objects_stay().await;
    } else {
        database.delete_through(&database.members()).await;
        let _ = node.send("POST", CLEAN, &[], b"").await;
    }
    soon("the stub is not restored", async || database.check_each_replica().await).await;
}

fn is_stub(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| BlockName::parse(name.to_str()?));
    name.is_some_and(|name| name.is_stub())
}

fn remove_files(sim: &Simulation, node: &Machine, is_removed: fn(&Path) -> bool) {
    for path in sim.world.on(node.id, || files_below(Path::new("/data"))) {
        if is_removed(&path) {
            assert!(node.host().remove_file(&path), "it was listed");
            sim.log_fault(Event::CorruptedFile, (node, "removed", path));
        }
    }
}

/// The new owner would know nothing of the missing samples, so the move must wait for them.
pub(super) async fn move_missing_object(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    let mut missing = Vec::new();
    for object in disks::objects(sim, &node) {
        missing.extend(sim.bucket.storage.borrow_mut().stored.remove_entry(&object.to_string()));
    }

    // Otherwise the move may begin before the node has noticed.
    if sim.chance(500) {
        soon("a missing object is not reported", async || {
            let status = status(&node).await?;
            (!status.missing_objects.is_empty()).then_some(()).ok_or(format!("{status:?}"))
        })
        .await;
        assert_not_silent(&node).await;
    }

    let operation = Operation::Add(sim.spares().pop().expect("one node is left"));
    soon("no move begins", async || operation.send(&node, false).await).await;
    sim.pause(3000, 5000).await;
    assert!(sim.is_moving(), "a move has ended without a missing object");
    assert_not_silent(&node).await;

    sim.bucket.storage.borrow_mut().stored.extend(missing);
    wait("a move does not end", || !sim.is_moving()).await;
    soon("the object is not read again", async || database.check_each_replica().await).await;
}
