//! Schedules that take several delays in the right order, which chance would rarely find.
//!
//! In most, a replica adopts an object that its uploader has meanwhile replaced, while garbage
//! collection is at some step of deleting it. The server holds the requests of both.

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
    /// The adopter's claim arrives after the object and its mark are gone.
    ClaimAfterDeletion,
    /// It arrives during the deletion, which lands after the adopter looks for the mark.
    DeletionAfterCheck,
    /// The same, but the deletions of object and mark land before it looks.
    DeletionBeforeCheck,
    /// The mark lands after the adoption. Then the adopter renews its claim whenever the collector
    /// has listed it.
    MarkAfterAdoption,
    /// A replica learns of a rewritten object, and perhaps only then of the deletion in it.
    ObjectBeforeDeletion,
    /// A replica cleans its files, and only then learns of the object without the deleted samples.
    CleaningBeforeObject,
    /// The shards of an object get different replicas, and some of them a new object.
    RewriteAfterMove,
    /// Samples are deleted and cleaned while their stub is quarantined.
    DeletionOverCorruptStub,
    /// A shard moves while its object is missing.
    MoveOfMissingObject,
    /// Several queries meet a corrupt stub while it is quarantined and restored.
    ReadsOfCorruptStub,
    /// Stubs are removed under a running node, or together with its commit log.
    RemovalOfStubs,
    /// Queries meet a bucket that throttles them, or is unreachable.
    ThrottledReads,
    /// A node restarts so often that no run lasts a day.
    FrequentRestarts,
    /// Snapshots are created and removed while claims are written.
    FrequentSnapshots,
}

impl Race {
    /// Those that share seeds in rotation.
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

    /// The number of nodes, of those in the first placement, and of replicas.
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

        // The adopter keeps whatever stub it gets, since it cannot read the next object.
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
        // If both replicas have uploaded the period, the collector may be ahead of its gate.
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

/// Has one replica upload an object, and holds the other's claim of it.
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

/// Writes samples, and waits until all replicas have a stub of them.
pub(super) async fn upload(sim: &Simulation, database: &mut Database<'_>) {
    let nodes = database.members();
    let has_stub = |node: &Rc<Machine>| !disks::objects(sim, node).is_empty();
    database.write(1000).await;
    wait("a replica has no stub", || nodes.iter().all(has_stub)).await;
}

/// Only a tombstone hides the deleted samples of an object that another replica is to rewrite.
async fn clean_early(sim: &Simulation, database: &mut Database<'_>) {
    upload(sim, database).await;
    pause(sim, 500).await;
    database.delete_through(&database.members()).await;

    for node in sim.shuffle(database.members()) {
        soon("deleted samples stay", async || node.send("POST", CLEAN, &[], b"").await).await;
        database.check_each_replica().await.unwrap_or_else(|why| panic!("after cleaning: {why}"));
    }
}

/// A replica must keep reading an object for the shards that its successor lacks.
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

/// A replica must keep an object until it has the deletions that were applied to it. They may be
/// lost with the others' disks, and it would lack samples that nobody has deleted.
async fn miss_deletion(sim: &Simulation, database: &mut Database<'_>) {
    let nodes = sim.shuffle(database.members());
    let (behind, others) = nodes.split_first().expect("there are replicas");
    upload(sim, database).await;

    // Long enough for its connections to end, with the deletion in them.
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

        // It may merge its objects itself, without the deletion.
        let stubs = disks::stubs(sim, behind).into_iter().map(|(_, stub)| stub.object);
        let merged = stubs.filter(|object| object.deletions.is_empty()).flat_map(|of| of.inputs);
        let mut kept = disks::objects(sim, behind);
        kept.extend(merged.map(|input| input.object));
        let is_kept = kept.is_superset(&before);
        assert!(is_kept, "{behind:?} has dropped samples for a deletion that it does not have");
        time::sleep(Duration::from_millis(5)).await;
    }
}
