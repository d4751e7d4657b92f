//! Scripted races, which need several delays in an order that random runs would rarely produce.
//!
//! A replica *adopts* an object when it uses another replica's upload instead of making its own.
//! The adopter writes a claim of the object, and then checks that the object has no *mark*, which
//! garbage collection writes before it deletes an object.
//!
//! In the first four races, a replica adopts an object that its uploader has already replaced,
//! while garbage collection is deleting the object. The simulated S3 server holds back the requests
//! of the adopter and the collector to force their order.

use super::database::Database;
use super::request::Request;
use super::server::Gate;
use super::settle::shards_of;
use super::storage::objects_of_claim;
use super::{CLEAN, TIMING, damage, disks, routines, soon, throttling};
use crate::cluster::machine::Machine;
use crate::cluster::moves::Operation;
use crate::cluster::network::Cuts;
use crate::cluster::{Event, Simulation};
use m3_bucket::claim::mark_key;
use m3_io::sim::HostId;
use m3_io::time;
use m3_shard::block::ObjectId;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Long enough for every node to collect garbage once more.
const PASS_MS: u64 = 2 * TIMING.collect_every.as_millis() as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Race {
    /// The adopter's claim arrives after the object and its mark have been deleted.
    ClaimAfterDeletion,
    /// The adopter's claim arrives while the object's deletion is in flight. The deletion takes
    /// effect after the adopter has checked for the mark.
    DeletionAfterCheck,
    /// The adopter's claim arrives while the object's deletion is in flight. The object and its
    /// mark are both deleted before the adopter checks for the mark.
    DeletionBeforeCheck,
    /// The mark is written after the adoption. The collector's reads of claims are then so slow
    /// that the adopter always replaces its claim between the collector's listing and reading it.
    MarkAfterAdoption,
    /// A replica learns of an object that was rewritten without some deleted samples, possibly
    /// before it learns of that deletion.
    ObjectBeforeDeletion,
    /// A replica cleans its tombstones before it learns of the rewritten object that lacks the
    /// deleted samples.
    CleaningBeforeObject,
    /// A move gives the shards of one object different replicas, and then only some of these shards
    /// get a new object.
    RewriteAfterMove,
    /// Samples are deleted and the tombstones are cleaned while the samples' stub is quarantined.
    DeletionOverCorruptStub,
    /// A shard moves while its object is missing.
    MoveOfMissingObject,
    /// Several queries need a corrupt stub while it is being quarantined and restored.
    ReadsOfCorruptStub,
    /// Stubs are removed from the disk while their node runs, or together with its commit log.
    RemovalOfStubs,
    /// The bucket throttles the reads of queries, or is unreachable.
    ThrottledReads,
    /// A node restarts so often that it never stays up for a day.
    FrequentRestarts,
    /// Snapshots are created and removed while claims are written.
    FrequentSnapshots,
}

impl Race {
    /// The races that one seed in 45 cycles through. The other races have seeds of their own.
    pub(in crate::cluster) const ALL: [Self; 11] = [
        Self::ClaimAfterDeletion,
        Self::DeletionAfterCheck,
        Self::DeletionBeforeCheck,
        Self::MarkAfterAdoption,
        Self::ObjectBeforeDeletion,
        Self::CleaningBeforeObject,
        Self::RewriteAfterMove,
        Self::DeletionOverCorruptStub,
        Self::MoveOfMissingObject,
        Self::ReadsOfCorruptStub,
        Self::RemovalOfStubs,
    ];

    /// The cluster that this script needs: the number of nodes, how many of them own shards at the
    /// start (0 for standalone nodes), and the replication factor.
    pub(in crate::cluster) const fn cluster(self) -> (u8, u8, u8) {
        match self {
            Self::ObjectBeforeDeletion => (3, 3, 3),
            Self::RewriteAfterMove => (3, 2, 2),
            Self::DeletionOverCorruptStub
            | Self::ReadsOfCorruptStub
            | Self::RemovalOfStubs
            | Self::FrequentRestarts
            | Self::FrequentSnapshots
            | Self::ThrottledReads => (2, 0, 1),
            Self::MoveOfMissingObject => (2, 1, 1),
            _ => (2, 2, 2),
        }
    }

    pub(super) async fn play(self, sim: &Rc<Simulation>, database: &mut Database<'_>) {
        sim.log_fault(Event::Scenario, self);
        match self {
            Self::ObjectBeforeDeletion => miss_deletion(sim, database).await,
            Self::CleaningBeforeObject => clean_early(sim, database).await,
            Self::RewriteAfterMove => rewrite_after_move(sim, database).await,
            Self::DeletionOverCorruptStub => damage::delete_over_corrupt_stub(sim, database).await,
            Self::MoveOfMissingObject => damage::move_missing_object(sim, database).await,
            Self::ReadsOfCorruptStub => damage::read_corrupt_stub(sim, database).await,
            Self::RemovalOfStubs => damage::remove_stubs(sim, database).await,
            Self::ThrottledReads => throttling::read_while_throttled(sim, database).await,
            Self::FrequentRestarts => routines::restart_often(sim, database).await,
            Self::FrequentSnapshots => routines::snapshot_often(sim, database).await,
            _ => self.adopt_garbage(sim, database).await,
        }
    }

    async fn adopt_garbage(self, sim: &Rc<Simulation>, database: &mut Database<'_>) {
        let server = &sim.bucket;
        let (claiming, adopter, object) = hold_adopters_claim(sim, database).await;
        let key = object.to_string();
        let mark = mark_key(object);
        let is_gone = |key: &str| !server.storage.borrow().stored.contains_key(key);

        // The adopter is the replica that uses another replica's upload instead of making its own.
        // Hold back its requests for all other objects. Otherwise it could switch to the object
        // that replaces the deleted one, which would hide that it referred to a deleted object.
        let own = key.clone();
        let _reading = server.hold(move |request| {
            let is_other = request.key.contains("/objects/") && request.key != own;
            request.sender.host == adopter && is_other
        });

        let collecting = match self {
            Self::ClaimAfterDeletion => None,
            Self::MarkAfterAdoption => Some(hold_one(sim, "PUT", &mark)),
            _ => Some(hold_one(sim, "DELETE", &key)),
        };
        database.write(500).await;
        // Wait until the mock server holds back garbage collection's request, or the object is
        // already gone. If both replicas have uploaded the same time range, the object may have
        // been deleted before the server began to hold back requests.
        wait("the object is not collected", || {
            let is_held = collecting.as_ref().is_some_and(|gate| gate.caught.get().is_some());
            is_held || is_gone(&key) && is_gone(&mark)
        })
        .await;

        let checking = server.hold(is_from(adopter, "HEAD", &mark));
        drop(claiming);
        pause(sim, if self == Self::DeletionAfterCheck { PASS_MS } else { 200 }).await;
        let has_checked = checking.caught.get().is_some();

        let [first, second] = match self {
            Self::DeletionBeforeCheck => [collecting, Some(checking)],
            _ => [Some(checking), collecting],
        };
        drop(first);
        pause(sim, 100).await;
        drop(second);

        if self == Self::MarkAfterAdoption {
            let is_read = move |of: &Request| of.sender.host != adopter && of.is_on_claim("GET");
            let _slow = server.delay(2 * TIMING.renew_every, is_read);
            pause(sim, 4 * PASS_MS).await;
        }
        pause(sim, 100).await;
        sim.count(Event::AdoptionRaced, has_checked.into());
    }
}

fn is_from(host: HostId, method: &'static str, key: &str) -> impl Fn(&Request) -> bool + use<> {
    let key = key.to_owned();
    move |request| request.sender.host == host && request.is(method, &key)
}

fn hold_one(sim: &Simulation, method: &'static str, key: &str) -> Rc<Gate> {
    let key = key.to_owned();
    sim.bucket.hold(move |request| request.is(method, &key))
}

pub(super) async fn wait(what: &str, has_happened: impl Fn() -> bool) {
    soon(what, async || has_happened().then_some(()).ok_or_else(String::new)).await;
}

async fn pause(sim: &Simulation, ms: u64) {
    sim.pause(ms, ms + ms / 4).await;
    disks::check(sim);
}

/// Lets one replica upload an object, which the other replica then adopts instead of uploading its
/// own copy. Holds back the adopter's write of its claim, the list in the bucket of the objects
/// that it needs. Returns the gate that holds that write until it is dropped, the adopter, and the
/// object.
async fn hold_adopters_claim(
    sim: &Rc<Simulation>,
    database: &mut Database<'_>,
) -> (Rc<Gate>, HostId, ObjectId) {
    let adopted = Rc::new(Cell::new(None));
    let own = Rc::clone(sim);
    let noted = Rc::clone(&adopted);
    let claiming = sim.bucket.hold(move |request| {
        let storage = own.bucket.storage.borrow();
        let is_foreign = |object: &ObjectId| {
            let stored = storage.stored.get(&object.to_string());
            stored.is_some_and(|stored| stored.sender.host != request.sender.host)
        };
        if noted.get().is_none() && request.is_on_claim("PUT") {
            let object = objects_of_claim(&request.body).into_iter().find(is_foreign);
            noted.set(object.map(|object| (request.sender.host, object)));
        }
        noted.get().is_some_and(|(host, _)| host == request.sender.host)
            && request.is_on_claim("PUT")
    });

    database.write(1000).await;
    wait("no replica adopts an object", || adopted.get().is_some()).await;
    let (adopter, object) = adopted.get().expect("it was awaited");
    (claiming, adopter, object)
}

/// Writes old samples, and waits until they are in the bucket, so that every replica has a stub:
/// the local file that stands in for an uploaded object.
pub(super) async fn upload(sim: &Simulation, database: &mut Database<'_>) {
    let nodes = database.members();
    let has_stub = |node: &Rc<Machine>| !disks::objects(sim, node).is_empty();
    database.write(1000).await;
    wait("a replica has no stub", || nodes.iter().all(has_stub)).await;
}

/// Deletes uploaded samples, and has a replica clean its tombstones while another replica has yet
/// to rewrite the object in the bucket without these samples. Until that rewrite only the tombstone
/// hides the object's deleted samples, so cleaning must not bring them back.
async fn clean_early(sim: &Simulation, database: &mut Database<'_>) {
    upload(sim, database).await;
    pause(sim, 500).await;
    database.delete_through(&database.members()).await;

    for node in sim.shuffle(database.members()) {
        soon("deleted samples stay", async || node.send("POST", CLEAN, &[], b"").await).await;
        database.check_each_replica().await.unwrap_or_else(|why| panic!("after cleaning: {why}"));
    }
}

/// Adds a node, so that shards move, and then makes the replicas rewrite an uploaded object. If the
/// new object has only some of the old object's shards, a replica must keep its stub (the local
/// file that stands in for an object) of the old object for its remaining shards.
async fn rewrite_after_move(sim: &Simulation, database: &mut Database<'_>) {
    upload(sim, database).await;
    let operation = Operation::Add(sim.spares().pop().expect("one node is left"));
    soon("no move begins", async || operation.send(&database.any_member(), false).await).await;
    wait("a move does not end", || !sim.is_moving()).await;

    let members = database.members();
    for _ in 0..2 {
        database.write(0).await;
        for _ in 0..300 {
            for node in &members {
                let owned = shards_of(sim, node);
                let stubs = disks::stubs(sim, node);
                let lacking = stubs.iter().fold(owned, |left, (_, of)| left.and_not(&of.shards));
                assert!(lacking.is_empty(), "{node:?} has lost its stub of {lacking:?}");
            }
            time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// One replica misses a deletion, and the other replicas rewrite the object in the bucket without
/// the deleted samples. The first replica must keep the old object until it has received the
/// deletion. Otherwise, if the deletion were lost with the others' disks, samples would be missing
/// that no recorded deletion explains.
async fn miss_deletion(sim: &Simulation, database: &mut Database<'_>) {
    let nodes = sim.shuffle(database.members());
    let (behind, others) = nodes.split_first().expect("there are replicas");
    upload(sim, database).await;

    // The pause lets the isolated replica's connections time out. Otherwise they would deliver the
    // deletion when the partition heals.
    let cuts = Cuts::from_nodes(sim, behind.id);
    pause(sim, 4000).await;
    let before = disks::objects(sim, behind);
    database.delete_through(others).await;
    database.write_through(others, 300).await;
    wait("no replica rewrites an object", || disks::objects(sim, &others[0]).is_disjoint(&before))
        .await;

    pause(sim, 100).await;
    cuts.heal(&sim.world);
    for _ in 0..2000 {
        if disks::has_tombstones(sim, behind) {
            break;
        }

        // The replica may merge its old objects into a new one. The old objects still count as kept
        // if that merge applied no deletion.
        let stubs = disks::stubs(sim, behind).into_iter().map(|(_, stub)| stub.object);
        let merged = stubs.filter(|object| object.deletions.is_empty()).flat_map(|of| of.inputs);
        let mut kept = disks::objects(sim, behind);
        kept.extend(merged.map(|input| input.object));
        let is_kept = kept.is_superset(&before);
        assert!(is_kept, "{behind:?} has dropped samples for a deletion that it does not have");
        time::sleep(Duration::from_millis(5)).await;
    }
}
