//! The last step of every run with a bucket: all disks are lost, and a standalone node must read
//! the original's samples from the bucket alone.
//!
//! Copies have gone their own way by then, and their claims are the newer ones: a clone of a disk,
//! or a rehearsal of the recovery. The operator names the store, and the original only if asked.

use super::database::{Contents, Database};
use super::{CLEAN, HOUR, Run, set_day, soon, status};
use crate::cluster::machine::Machine;
use crate::cluster::{Event, Simulation};
use m3_bucket::attach::attach;
use m3_bucket::store::ObjectStore;
use m3_bucket::{BucketError, claim};
use m3_io::file;
use m3_io::sim::End;
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

/// What the operator knows of the lost system.
#[derive(Clone)]
struct Original {
    store: String,
    /// The last claim of a standalone node; `None` for a cluster.
    claim: Option<String>,
}

impl Original {
    /// The operator's choice among the lines of `candidates`.
    fn choose(&self, candidates: &str) -> String {
        let is_original = |id: &&str| match &self.claim {
            // A claim that was on its way at the loss has the same run and a higher counter.
            Some(key) => {
                claim::is_named(key, id) || key.rsplit('-').next() == id.rsplit('-').next()
            }
            None => *id == format!("{}/cluster", self.store),
        };
        let mut ids = candidates.lines().filter_map(|line| Some(line.trim().split_once(": ")?.0));
        ids.find(is_original)
            .unwrap_or_else(|| panic!("the original is not among {candidates}"))
            .into()
    }
}

pub(super) async fn check(mut run: Run<'_>) {
    let sim = run.sim;
    let [node, spare] = [0, 1].map(|at| Rc::clone(&sim.machines[at]));
    let contents = run.database.contents.clone();
    let status =
        soon("there is no status", async || status(&run.database.any_member()).await).await;

    if sim.plan.is_standalone() && sim.chance(600) {
        clone(&mut run).await;
    }
    for lost in run.database.members() {
        sim.end_somehow(&lost).await;
    }
    let claim = sim.plan.is_standalone().then(|| last_claim(sim, &node));
    let original = Original { store: status.store, claim };

    let is_clone = |machine: &Machine| run.twin.is_some() && machine.id == spare.id;
    for lost in sim.machines.iter().filter(|machine| !is_clone(machine)) {
        sim.end_somehow(lost).await;
        sim.lose_disk(lost);
    }
    if let Some(twin) = &mut run.twin {
        diverge(sim, &mut twin.database).await;
    }

    if sim.chance(500) {
        sim.end_somehow(&spare).await;
        sim.lose_disk(&spare);
        let mut rehearsal = recover(sim, &spare, &original, contents.clone()).await;
        diverge(sim, &mut rehearsal).await;
    }

    // The copy goes on collecting garbage, and so does the recovered node.
    let recovered = recover(sim, &node, &original, contents).await;
    sim.pause(1, 3000).await;
    soon("the attached node does not serve", async || recovered.check(&node).await).await;
}

/// Starts a clone of the standalone node, and lets it change its samples beside the original.
async fn clone(run: &mut Run<'_>) {
    run.clone_node().await;
    let claims_before = run.claims_of_original();
    let twin = run.twin.as_mut().expect("no object is marked at rest");
    diverge(run.sim, &mut twin.database).await;

    // Otherwise the clone would be the original's successor, like a restored backup.
    soon("the original writes no claim", async || {
        let has_renewed = run.claims_of_original() >= claims_before + 2;
        has_renewed.then_some(()).ok_or_else(String::new)
    })
    .await;
}

/// Has a copy overwrite, delete and hide samples, and gives it time to rewrite its objects.
async fn diverge(sim: &Simulation, copy: &mut Database<'_>) {
    copy.write(300).await;
    copy.delete_through(&copy.members()).await;
    if sim.chance(500) {
        copy.change_retention().await;
    }
    if sim.chance(500) {
        let _ = copy.any_member().send("POST", CLEAN, &[], b"").await;
    }
    sim.pause(300, 3000).await;
}

/// The key of the claim that the present disk of `node` has written last.
fn last_claim(sim: &Simulation, node: &Machine) -> String {
    let storage = sim.bucket.storage.borrow();
    let own = storage.claims().filter(|(_, claim)| {
        claim.sender.host == node.id && claim.sender.disks_lost == node.disks_lost.get()
    });
    let counter = |key: &&String| claim::ClaimKey::parse(key).map(|key| key.counter);
    own.map(|(key, _)| key).max_by_key(counter).expect("the original has a claim").clone()
}

/// Attaches the original's objects to the empty disk of `node`, starts it and checks its samples.
async fn recover<'a>(
    sim: &'a Simulation,
    node: &Rc<Machine>,
    original: &Original,
    contents: Contents,
) -> Database<'a> {
    sim.log_fault(Event::Attach, node);
    let settings = sim.plan.standalone_settings(node.id, &mut sim.rng.borrow_mut());
    let setup = settings.bucket.clone().expect("the node has a bucket");
    node.settings.replace(settings);
    set_day(node, HOUR);

    let original = original.clone();
    let was_asked = Rc::new(Cell::new(false));
    let is_asked = Rc::clone(&was_asked);
    sim.world.start_program(node.id, async move {
        let data_dir = Path::new("/data");
        file::create_dir_all(data_dir).await.expect("the disk works");
        let store = ObjectStore::uncached(setup);
        let cores = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 0 };

        let mut attached = attach(&store, &original.store, data_dir, cores).await;
        if let Err(BucketError::SeveralCandidates { candidates, .. }) = &attached {
            is_asked.set(true);
            attached = attach(&store, &original.choose(candidates), data_dir, cores).await;
        }
        let lost = attached.expect("the claims are attached").lost;
        assert!(lost.is_empty(), "{lost:?}");
    });
    let end = Rc::clone(&sim.world).ended(node.id).await;
    assert_eq!(end, End::Returned, "attaching fails");
    sim.count(Event::CandidateChosen, was_asked.get().into());

    sim.start(node);
    let recovered = Database::new(sim, Some(Rc::clone(node)), contents);
    soon("the attached node is not ready", async || node.ready().await).await;
    recovered.write_recent().await;
    soon("the attached node does not serve", async || recovered.check(node).await).await;
    recovered
}
