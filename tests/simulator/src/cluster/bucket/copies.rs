//! Copies of disks, which stand for backups and clones, and the claims that the operator removes.
//!
//! A real backup has a blocking client, which cannot run here. So the scenario claims a copy's
//! objects as a backup does, and prunes that claim once a node has verified the copy.

use super::request::Sender;
use super::server::check_unused;
use super::{disks, status};
use crate::cluster::machine::Machine;
use crate::cluster::{Event, Simulation};
use m3_bucket::claim::{Claim, ClaimKey, HolderKind, mark_key};
use m3_bucket::status::Phase;
use m3_shard::block::RandomId;
use std::collections::BTreeSet;

/// The claims of a copy of a disk, one in each store.
#[must_use = "its objects stay until it is pruned"]
pub(super) struct BackupClaim(Vec<String>);

impl BackupClaim {
    /// Claims the objects of the stubs that `node` has now. `None` if one of them is marked, which
    /// a real backup would copy.
    pub(super) fn write(sim: &Simulation, node: &Machine) -> Option<Self> {
        let stubs = disks::objects(sim, node);
        let mut storage = sim.bucket.storage.borrow_mut();

        // The copy has unsynced changes too, so a power cut may bring a removed stub back.
        let own = storage.claims().filter(|(_, claim)| claim.sender.host == node.id);
        let objects = own.flat_map(|(_, claim)| &claim.claimed).chain(&stubs);
        let claim = Claim::new(HolderKind::Backup, format!("of {node:?}"), objects.copied());
        if claim.objects.iter().any(|object| storage.stored.contains_key(&mark_key(object.0))) {
            return None;
        }

        // It is listed before the claim of the node that takes its objects over. A listing of
        // several pages could otherwise miss both.
        let holder = "0-backup".to_owned();
        let run = RandomId(u128::from(sim.below(u64::MAX)).to_be_bytes());
        let key = |store| ClaimKey { store, holder: holder.clone(), counter: 1, run }.to_string();
        let keys = Vec::from_iter(claim.stores().into_iter().map(key));
        for key in &keys {
            storage.put(key, claim.encode().into(), Sender::default());
            sim.bucket.backups.borrow_mut().insert(key.clone(), stubs.clone());
        }
        Some(Self(keys))
    }

    pub(super) fn prune(self, sim: &Simulation) {
        for key in self.0 {
            sim.bucket.backups.borrow_mut().remove(&key);
            remove_claim(sim, &key, "a backup is pruned that has the last claim of");
        }
    }
}

fn remove_claim(sim: &Simulation, key: &str, what: &str) {
    tracing::info!("the operator removes {key}");
    let mut storage = sim.bucket.storage.borrow_mut();
    let Some(claim) = storage.stored.remove(key) else { panic!("a node has deleted {key}") };
    let released = claim.claimed.into_iter().filter(|object| !storage.is_claimed(*object));
    check_unused(sim, &released.collect::<BTreeSet<_>>(), what);
}

/// Whether a node runs, and has claimed and checked its objects since it started.
pub(super) async fn is_verified(node: &Machine) -> bool {
    node.is_running() && status(node).await.is_ok_and(|status| status.state != Phase::Verifying)
}

/// Forgets the claims from the machine of `node` that no node will delete: those of disks that it
/// no longer has, and those of earlier runs that were written late. The node is verified, or gone.
pub(super) fn forget_claims(sim: &Simulation, node: &Machine) {
    let is_orphan = |of: &Sender| {
        let is_late = of.is_delayed && of.starts != node.starts.get();
        of.host == node.id && (is_late || of.disks_lost != node.disks_lost.get())
    };
    let storage = sim.bucket.storage.borrow();
    let orphans = storage.claims().filter(|(_, claim)| is_orphan(&claim.sender));
    let keys = Vec::from_iter(orphans.map(|(key, _)| key.clone()));
    drop(storage);

    for key in keys {
        sim.count(Event::ClaimForgotten, 1);
        remove_claim(sim, &key, "the claim of a lost disk is the last one of");
    }
}
