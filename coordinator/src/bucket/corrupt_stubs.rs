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
    /// Writes corrupt stubs again. One that fails does not stop the others.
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
            // It was not among the objects that were checked.
            self.is_verified.set(false);
        }

        self.remove_corrupt_stub(file).await?;
        tracing::info!(name = file.name.corrupt_name(), "restored a corrupt stub from the bucket");
        Ok(())
    }

    /// Removes the corrupt stubs of an object that is missing or corrupt as well.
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
        // A core that found the file gone without knowing why would take it for expired.
        self.port.call_all(|back| CoreTask::Exclude(file, back).into()).await?;
        self.port.call_all(|back| CoreTask::RemoveCorrupt(file, back).into()).await?;
        Ok(())
    }

    /// The objects that this directory's claims name for corrupt stubs.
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

        // A copied directory has a new id. In a cluster, other nodes use the same file names.
        let inherited = |file| {
            let objects = others.chunks(1).filter_map(|claim| object_of(claim, file));
            let mut objects = btree::set(objects);
            objects.pop_first().filter(|_| objects.is_empty() && holder.cluster.is_none())
        };
        let find = |file| object_of(&own, file).or_else(|| inherited(file));
        Ok(corrupt.iter().filter_map(|file| Some((*file, find(file)?))).collect())
    }
}

/// The object that claims name for a stub, or for one that it was rewritten from.
fn object_of(claims: &[StoredClaim], file: &CorruptFile) -> Option<ObjectRef> {
    let namespaces = claims.iter().rev().flat_map(|one| &one.claim.namespaces);
    let mut stubs = namespaces.filter(|of| of.number == file.namespace.0).flat_map(|of| &of.stubs);
    let is_it = |name: BlockName| name == file.name || file.name.is_made_of(&name);
    let found = stubs.find(|one| BlockName::parse(&one.file).is_some_and(is_it))?;
    Some(ObjectRef { id: found.object.0, bytes: found.bytes })
}
