//! The end of a run with a bucket: nothing fails any more, and the nodes must come to rest.
//!
//! Then every old sample is in the bucket once and on no disk, and the bucket has no garbage. Some
//! runs go on to download everything, and all end with a recovery.

use super::database::Database;
use super::server::Faults;
use super::{CLEAN, DOWNLOAD, HOUR, Run, SNAPSHOT, copies, disks, recovery, soon, status};
use crate::cluster::machine::{Machine, name_of};
use crate::cluster::{EPOCH_MS, Event, Simulation};
use m3_bucket::status::Phase;
use m3_io::blocking;
use m3_metric::ShardSet;
use m3_shard::block::Stub;
use std::collections::BTreeSet;

/// Blocks that end before this are old enough to be uploaded.
const OLD_BEFORE_NS: i64 = EPOCH_MS * 1_000_000 - 2 * HOUR.as_nanos() as i64;
/// By then an idle node has asked for a flush of old samples, and its cores have noticed that.
const FLUSHED_WITHIN_MS: u64 = 3200;
/// By then the last replica has taken over the upload of a file that has settled.
const UPLOADED_WITHIN_MS: u64 = 3000;

pub(super) async fn check(mut run: Run<'_>) {
    let sim = run.sim;
    tracing::info!("the faults are over");
    sim.bucket.faults.set(Faults::default());
    sim.bucket.is_down_until.set(None);

    if let Some(twin) = run.twin.take() {
        let node = twin.database.any_member();
        soon("a clone does not serve", async || twin.database.check(&node).await).await;
        sim.end_somehow(&node).await;
        sim.lose_disk(&node);
    }
    for node in run.nodes() {
        soon("a download goes on", async || node.delete(DOWNLOAD).await).await;
        remove_snapshots(sim, &node).await;
        soon("a node is not verified", async || {
            copies::is_verified(&node).await.then_some(()).ok_or(format!("{node:?}"))
        })
        .await;
    }
    run.saved.take().into_iter().for_each(|(_, claim)| claim.prune(sim));
    run.restored.drain(..).for_each(|(_, claim)| claim.prune(sim));

    // A file that has only deleted samples is not uploaded, and stays as on any node.
    let database = &run.database;
    if sim.report.borrow().count(Event::Deletion) > 0 {
        let clean = async || database.any_member().send("POST", CLEAN, &[], b"").await;
        soon("deleted samples stay", clean).await;
    }

    come_to_rest(sim, database).await;
    let node = database.any_member();
    soon("a node does not serve", async || database.check(&node).await).await;

    if sim.chance(125) {
        Box::pin(download(&run)).await;
    }
    Box::pin(upload_the_rest(sim, database)).await;
    Box::pin(recovery::check(run)).await;

    sim.machines.iter().for_each(|node| node.begin_end(None));
    for node in &sim.machines {
        node.ended().await;
    }
    disks::check(sim);
}

async fn come_to_rest(sim: &Simulation, database: &Database<'_>) {
    soon("the bucket has not come to rest", async || {
        disks::check(sim);
        sim.machines.iter().for_each(|node| copies::forget_claims(sim, node));
        is_uploaded_once(sim, database)?;
        is_collected(sim)?;
        database.check_each_replica().await
    })
    .await;
}

async fn remove_snapshots(sim: &Simulation, node: &Machine) {
    let list = || blocking::list_dir(disks::SNAPSHOTS).unwrap_or_default();
    for entry in sim.world.on(node.id, list) {
        let _ = node.delete(&format!("{SNAPSHOT}/{}", entry.name)).await;
    }
}

/// The shards that a node owns.
pub(super) fn shards_of(sim: &Simulation, node: &Machine) -> ShardSet {
    if sim.plan.is_standalone() {
        return ShardSet::all(1);
    }

    let placement = sim.etcd.placement();
    let mut owned = ShardSet::new(placement.shards);
    let shards = placement.instances.get(&name_of(node.id)).into_iter().flat_map(|of| &of.shards);
    shards.for_each(|shard| owned.insert(shard.id));
    owned
}

/// Whether no old block is on a disk, and no two objects have the same shard, part and time.
fn is_uploaded_once(sim: &Simulation, database: &Database<'_>) -> Result<(), String> {
    if sim.is_moving() {
        return Err("shards move".to_owned());
    }

    let frees = sim.plan.free_after.is_some();
    let is_hidden = |last_ns: i64| database.contents.hides(last_ns / 1_000_000);
    let mut read: Vec<Stub> = Vec::new();
    for node in database.members() {
        for (path, name) in disks::files(sim, &node, disks::BLOCKS) {
            // Without freeing, files stay for the shards that the node has given away.
            let may_stay = match is_hidden(name.last_ns) {
                true => !frees,
                false => name.is_stub() || !frees && !sim.plan.is_standalone(),
            };
            if name.last_ns < OLD_BEFORE_NS && !may_stay {
                return Err(format!("{node:?} still has {path:?}"));
            }
        }

        let owned = shards_of(sim, &node);
        let stubs = disks::stubs(sim, &node).into_iter().map(|(_, stub)| stub);
        let stubs = stubs.filter(|stub| !is_hidden(stub.object.range_ns.1));
        read.extend(stubs.map(|stub| Stub { shards: stub.shards.and(&owned), ..stub }));
    }

    for (_, ms) in database.contents.stored() {
        let has_it = |one: &Stub| {
            (one.object.range_ns.0..=one.object.range_ns.1).contains(&(ms * 1_000_000))
        };
        if !read.iter().any(has_it) {
            return Err(format!("no object has the time {ms}"));
        }
    }

    let overlap = |one: &Stub, other: &Stub| {
        let [a, b] = [one, other].map(|stub| &stub.object);
        a.id != b.id
            && a.range_ns.0.max(b.range_ns.0) <= a.range_ns.1.min(b.range_ns.1)
            && a.part.overlaps(b.part)
            && !one.shards.and(&other.shards).is_empty()
    };
    let mut pairs = read.iter().flat_map(|one| read.iter().map(move |other| (one, other)));
    pairs
        .find(|(one, other)| overlap(one, other))
        .map_or(Ok(()), |(one, other)| Err(format!("two objects overlap: {one:?} and {other:?}")))
}

/// Whether the bucket has only the objects of stubs, and the claims of running nodes.
fn is_collected(sim: &Simulation) -> Result<(), String> {
    if sim.bucket.delayed.get() > 0 {
        return Err("requests are late".to_owned());
    }

    let storage = sim.bucket.storage.borrow();
    let used: BTreeSet<_> = sim.machines.iter().flat_map(|of| disks::objects(sim, of)).collect();
    if let Some(object) = storage.objects().difference(&used).next() {
        return Err(format!("{object} is not collected"));
    }

    for (key, claim) in storage.claims() {
        let node = sim.machines.iter().find(|node| node.id == claim.sender.host);
        if node.is_none_or(|node| node.starts.get() != claim.sender.starts) {
            return Err(format!("the claim {key} stays, of {:?}", claim.sender));
        }
    }

    // An upload whose beginning was repeated has no parts, and goes with its object.
    let marks = storage.stored.keys().filter(|key| key.contains("/marks/"));
    let mut left = marks.chain(storage.unfinished().filter(|of| !storage.stored.contains_key(*of)));
    left.next().map_or(Ok(()), |key| Err(format!("{key} stays")))
}

/// Waits until the bucket has every old sample, also those that were only in memory.
async fn upload_the_rest(sim: &Simulation, database: &Database<'_>) {
    sim.bucket.ends_silence.notify_waiters();
    sim.pause(FLUSHED_WITHIN_MS, FLUSHED_WITHIN_MS + 100).await;
    come_to_rest(sim, database).await;

    // Without freeing, a disk does not show whether a late sample waits for its upload.
    if sim.plan.free_after.is_none() && !sim.plan.is_standalone() {
        let uploads = || sim.report.borrow().count(Event::ObjectUploaded);
        let mut before = None;
        while before.replace(uploads()) != Some(uploads()) {
            sim.pause(UPLOADED_WITHIN_MS, UPLOADED_WITHIN_MS + 100).await;
        }
        come_to_rest(sim, database).await;
    }
}

/// Has all nodes download their objects, read their samples without a bucket, and use it again.
async fn download(run: &Run<'_>) {
    let sim = run.sim;
    let members = run.database.members();
    for node in &members {
        soon("no download begins", async || node.send("POST", DOWNLOAD, &[], b"").await).await;
    }

    for node in &members {
        soon("a download does not end", async || {
            let status = status(node).await?;
            (status.state == Phase::Downloaded).then_some(()).ok_or(format!("{status:?}"))
        })
        .await;
    }
    let mut setups = Vec::new();
    for node in &members {
        sim.end_somehow(node).await;
        setups.push(node.settings.borrow_mut().bucket.take());
    }

    sim.count(Event::Downloaded, 1);
    run.start_all().await;
    soon("a node does not serve without the bucket", async || {
        run.database.check_each_replica().await?;
        run.database.check(&members[0]).await
    })
    .await;

    for (node, setup) in members.iter().zip(setups) {
        sim.end_somehow(node).await;
        node.settings.borrow_mut().bucket = setup;
    }
    run.start_all().await;
    for node in &members {
        soon("a download goes on", async || node.delete(DOWNLOAD).await).await;
    }
}
