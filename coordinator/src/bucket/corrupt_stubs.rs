//! Restores quarantined stubs from the bucket, or gives them up if their objects are lost too.

use super::BucketManager;
use crate::message::bucket::CoreTask;
use m3_bucket::BucketError;
use m3_bucket::claim::{self, StoredClaim};
use m3_bucket::inventory::Inventory;
use m3_bucket::job::Job;
use m3_dbnode::storage::CorruptFile;
use m3_metric::btree;
use m3_shard::block::{BlockName, ObjectId, ObjectRef};
use std::collections::{BTreeMap, BTreeSet};

impl BucketManager {
    /// Rebuilds corrupt stubs (local index files of objects) from their objects in the bucket. A
    /// failure does not stop the others, and the first error is returned.
    pub(super) async fn restore_stubs(
        &self,
        inventory: &Inventory,
        corrupt: &BTreeSet<CorruptFile>,
    ) -> Result<(), BucketError> {
        let objects = self.objects_of(corrupt).await?;
        let mut restored = Ok(());
        for file in corrupt {
            let object = objects.get(file).copied();
            restored = restored.and(self.restore_stub(inventory, *file, object).await);
        }
        restored
    }

    async fn restore_stub(
        &self,
        inventory: &Inventory,
        file: CorruptFile,
        object: Option<ObjectRef>,
    ) -> Result<(), BucketError> {
        let is_restored = inventory.stubs.iter().any(|one| one.name().is_made_of(&file.name));
        if !is_restored {
            let object =
                object.ok_or_else(|| BucketError::UnknownStub(file.name.corrupt_name()))?;
            let job = Job::Restore { name: file.name, object, shards: self.held_shards() };
            self.run_round(file.namespace, None, |_| vec![job]).await?;
            // The last check of this node's objects in the bucket skipped this one, since its stub
            // (local index file) was corrupt. So have the check repeated.
            self.is_verified.set(false);
        }

        self.remove_corrupt_stub(file).await?;
        tracing::info!(name = file.name.corrupt_name(), "restored a corrupt stub from the bucket");
        Ok(())
    }

    /// Gives up the object `id` at the operator's request, by removing its corrupt stubs (local
    /// index files). Fails unless the object in the bucket is itself missing or corrupt.
    pub(super) async fn forget_corrupt_stubs(&self, id: ObjectId) -> Result<(), BucketError> {
        let _purging = self.purging.acquire(1).await;
        let mut corrupt = BTreeSet::new();
        for namespace in self.namespaces() {
            corrupt.extend(
                self.refresh_listing(namespace).await?.into_iter().flat_map(|of| of.corrupt_stubs),
            );
        }
        if corrupt.is_empty() {
            return Err(BucketError::NotMissing(id));
        }

        let mut objects = self.objects_of(&corrupt).await?;
        objects.retain(|_, object| object.id == id);
        self.check_lost(*objects.values().next().ok_or(BucketError::NotMissing(id))?).await?;

        for file in objects.into_keys() {
            self.remove_corrupt_stub(file).await?;
        }
        tracing::warn!(object = %id, "the operator has given up the samples of an object");
        Ok(())
    }

    async fn remove_corrupt_stub(&self, file: CorruptFile) -> Result<(), BucketError> {
        // First tell all cores to stop reading the corrupt file. A core that found it missing
        // without being told would assume that it had expired.
        self.port.call_all(|back| CoreTask::Exclude(file, back).into()).await?;
        self.port.call_all(|back| CoreTask::RemoveCorrupt(file, back).into()).await?;
        Ok(())
    }

    /// Finds the object that each corrupt stub (local index file) refers to. The stubs cannot be
    /// read, so it looks them up in the claims in the bucket, which list each node's stubs and
    /// objects.
    async fn objects_of(
        &self,
        corrupt: &BTreeSet<CorruptFile>,
    ) -> Result<BTreeMap<CorruptFile, ObjectRef>, BucketError> {
        let mut claims = Vec::new();
        for store in self.claimant.stores() {
            claims.extend(claim::read_all(self.store.client(), store).await?);
        }
        let holder = &self.claimant.holder;
        let (own, others): (Vec<_>, Vec<_>) =
            claims.into_iter().partition(|one| one.holder() == holder.directory);

        // A copied data directory has a new id, so its files may be listed only in the claims
        // (lists of needed objects) of another directory. Use those only if they agree, and only on
        // a standalone node: in a cluster, other nodes use the same file names for other objects.
        let inherited = |file| {
            let objects = others.chunks(1).filter_map(|claim| object_of(claim, file));
            let mut objects = btree::set(objects);
            objects.pop_first().filter(|_| objects.is_empty() && holder.cluster.is_none())
        };
        let find = |file| object_of(&own, file).or_else(|| inherited(file));
        Ok(corrupt.iter().filter_map(|file| Some((*file, find(file)?))).collect())
    }
}

/// The object that `claims` (lists of needed objects) record for the stub file `file`, or for an
/// earlier version of that file.
fn object_of(claims: &[StoredClaim], file: &CorruptFile) -> Option<ObjectRef> {
    let namespaces = claims.iter().rev().flat_map(|one| &one.claim.namespaces);
    let mut stubs = namespaces.filter(|of| of.number == file.namespace.0).flat_map(|of| &of.stubs);
    let is_it = |name: BlockName| name == file.name || file.name.is_made_of(&name);
    let found = stubs.find(|one| BlockName::parse(&one.file).is_some_and(is_it))?;
    Some(ObjectRef { id: found.object.0, bytes: found.bytes })
}
