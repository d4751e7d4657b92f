//! The jobs that change a node's files, and how a core carries them out.
//!
//! A job opens its files on its own, so it may read those of other cores. It only writes new files;
//! the caller then has the cores use them, and removes the old ones.
//!
//! Invariant: a stub is written only after its object was claimed, seen without a mark and read, in
//! this order. The caller writes the claim.

use crate::claim::mark_key;
use crate::error::BucketError;
use crate::inventory::{Inventory, Offer, StubFile};
use crate::store::{ObjectStore, ObjectUpload};
use m3_io::idle::Helper;
use m3_io::{boxed, file};
use m3_metric::ShardSet;
use m3_shard::ShardRange;
use m3_shard::block::{
    BlockBuilder, BlockError, BlockName, Descriptor, FinishedFile, Input, ObjectId, ObjectRef,
    Stub, Volume, stub,
};
use m3_shard::compact::{self, CopyTarget, Inputs};
use m3_shard::tombstones::{Deletion, Tombstones};
use m3_shard::volumes::{VolumeFile, Volumes};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The most inputs that an object inherits. A node that has one of the others merges it once more.
const INHERITED_INPUTS_MAX: usize = 256;

/// What must hold for an upload to be worth it. Only the open files can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    /// A local file has series of its shards.
    HasLocal,
    /// A deletion matches a series of an object that was not made without it.
    HasDeleted,
}

/// Merges all samples of some shards in a period into a new object.
#[derive(Clone, Debug)]
pub struct Upload {
    pub range_ns: (i64, i64),
    pub part: ShardRange,
    pub shards: ShardSet,
    pub local: Vec<FinishedFile>,
    pub stubs: Vec<StubFile>,
    pub condition: Condition,
    /// Equal for uploads whose condition has the same outcome.
    pub(crate) fingerprint: u64,
}

#[derive(Clone, Debug)]
pub enum Job {
    Upload(Upload),
    /// Writes a stub for the shards of an offer.
    Adopt(Offer),
    /// Writes a corrupt stub again, in its place in write order.
    Restore {
        name: BlockName,
        object: ObjectRef,
        shards: Option<ShardSet>,
    },
    /// Rewrites local files without what the objects of the stubs have.
    Trim {
        local: Vec<FinishedFile>,
        stubs: Vec<FinishedFile>,
    },
    /// Has a stub read only these shards.
    Narrow {
        name: BlockName,
        shards: ShardSet,
    },
    /// Removes a file whose samples others have.
    Remove(BlockName),
    /// Replaces a stub by a local file.
    Download(StubFile),
}

impl Job {
    /// The time that its files overlap.
    #[must_use]
    pub fn range_ns(&self) -> (i64, i64) {
        let of = |name: &BlockName| (name.start_ns, name.last_ns);
        match self {
            Self::Upload(Upload { range_ns, .. }) | Self::Adopt(Offer { range_ns, .. }) => {
                *range_ns
            }
            Self::Trim { stubs, .. } => of(&stubs[0].name),
            Self::Restore { name, .. } | Self::Narrow { name, .. } | Self::Remove(name) => of(name),
            Self::Download(one) => of(one.name()),
        }
    }

    /// The part of the node's series that it concerns.
    #[must_use]
    pub fn part(&self) -> ShardRange {
        match self {
            Self::Upload(Upload { part, .. }) | Self::Adopt(Offer { part, .. }) => *part,
            Self::Trim { local, .. } => local[0].name.part,
            Self::Restore { name, .. } | Self::Narrow { name, .. } | Self::Remove(name) => {
                name.part
            }
            Self::Download(one) => one.name().part,
        }
    }
}

/// A job with all that a core needs for it.
#[derive(Debug)]
pub struct Assignment {
    pub job: Job,
    /// The files and tombstones that it was planned from.
    pub inventory: Arc<Inventory>,
    /// The object that it uploads or adopts, which is claimed.
    pub object: Option<ObjectId>,
    /// The volume of a new stub. All files before it are in the inventory, and all tombstones that
    /// are not in it concern the stub.
    pub volume: Volume,
    /// When the inventory was taken, in nanoseconds since the epoch.
    pub planned_ns: i64,
}

/// The files that a job has written, and those that they make unnecessary.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub added: Option<FinishedFile>,
    pub replaced: Vec<(BlockName, Option<FinishedFile>)>,
}

/// What a core has for its jobs.
pub struct Worker<'a> {
    pub store: &'a Rc<ObjectStore>,
    pub helper: &'a Helper,
    /// The directory of all block files.
    pub blocks: &'a Path,
    /// The disk space that downloads leave free.
    pub reserve_bytes: u64,
}

impl Worker<'_> {
    /// Carries out a job. After an error no local file has changed.
    #[boxed]
    pub async fn run(&self, assignment: &Assignment) -> Result<Outcome, BucketError> {
        let inventory = &*assignment.inventory;
        let namespace = inventory.namespace;
        let dir = m3_shard::block::directory(self.blocks, namespace);
        let added = |added| Outcome { added, replaced: Vec::new() };
        let replaced = |replaced| Outcome { added: None, replaced };

        Ok(match &assignment.job {
            Job::Upload(upload) => added(Box::pin(self.upload(assignment, upload)).await?),
            Job::Adopt(Offer { object, range_ns, part, shards, .. }) => {
                let (start_ns, last_ns) = *range_ns;
                let name = BlockName { start_ns, last_ns, part: *part, volume: assignment.volume };
                added(Some(self.adopt(inventory, *object, name, Some(shards)).await?))
            }
            Job::Restore { name, object, shards } => {
                // The object may be marked: the node has it already, and will upload it again.
                let name = name.rewritten();
                added(Some(self.write_stub(inventory, *object, name, shards.as_ref()).await?))
            }
            Job::Trim { local, stubs } => {
                let volumes = self.volumes(inventory, [&local[..], stubs].concat())?;
                let list = volumes.list();
                let (stubs, local): (Vec<_>, Vec<_>) =
                    list.iter().cloned().partition(|file| file.name.is_stub());
                let tools = (self.helper, inventory.cores);
                replaced(
                    Box::pin(compact::trim(tools, (&dir, namespace), &list, (&local, &stubs)))
                        .await?,
                )
            }
            Job::Narrow { name, shards } => {
                let narrow = |stub: &mut Stub| stub.shards = shards.clone();
                let new = stub::rewrite(&dir, namespace, (name, name.rewritten()), narrow).await?;
                replaced(vec![(*name, Some(new))])
            }
            Job::Remove(name) => replaced(vec![(*name, None)]),
            Job::Download(one) => {
                replaced(vec![(*one.name(), Box::pin(self.download(inventory, one)).await?)])
            }
        })
    }

    /// The `files` of the inventory, for this job alone.
    fn volumes(
        &self,
        inventory: &Inventory,
        files: Vec<FinishedFile>,
    ) -> Result<Volumes, BucketError> {
        let tombstones = Tombstones::new(Arc::clone(&inventory.tombstones));
        let mut volumes = Volumes::new(self.blocks, inventory.namespace);
        volumes.set_replica(inventory.is_replica);
        volumes.set_objects(Some(self.store.reader()));
        volumes.set_tombstones(Rc::new(tombstones.map_err(std::io::Error::other)?));
        volumes.found(files);
        Ok(volumes)
    }

    /// Returns the new stub; `None` if the condition does not hold.
    async fn upload(
        &self,
        assignment: &Assignment,
        upload: &Upload,
    ) -> Result<Option<FinishedFile>, BucketError> {
        let Assignment { inventory, volume, .. } = assignment;
        let Upload { range_ns, part, shards, .. } = upload;
        let files = upload.local.iter().chain(upload.stubs.iter().map(|one| &one.file));
        let earlier = files.filter(|file| file.name.volume < *volume).copied().collect();
        let volumes = self.volumes(inventory, earlier)?;
        let list = volumes.list();

        let deletions = deletions_in(&volumes, inventory, &upload.stubs).await?;
        if upload.condition == Condition::HasDeleted && !deletions.has_new {
            return Ok(None);
        }
        let inputs = Inputs::open(&list, &list, (&[*part], Some(shards))).await?;
        if upload.condition == Condition::HasLocal && !inputs.has_local_series(*range_ns) {
            return Ok(None);
        }

        let mut descriptor = Descriptor {
            id: assignment.object.expect("an upload has its object"),
            namespace: inventory.namespace,
            namespace_name: inventory.namespace_name.clone(),
            range_ns: *range_ns,
            part: *part,
            shards: shards.clone(),
            content: inputs.content(),
            uploaded_ns: assignment.planned_ns,
            inputs: Vec::new(),
            deletions: deletions.stamped,
            deletion_stamps: inventory.deletion_stamps(*range_ns),
        };
        upload.stubs.iter().for_each(|one| add_input(&mut descriptor, inventory, one));
        let object = self.send(&inputs, &descriptor, inventory).await?;

        let name =
            BlockName { start_ns: range_ns.0, last_ns: range_ns.1, part: *part, volume: *volume };
        let adopt = async {
            // All of it, since older objects go without being compared with it.
            stub::verify(&self.store.reader(), object).await?;
            self.adopt(inventory, object, name, Some(shards)).await
        };
        adopt.await.map(Some).map_err(|error| BucketError::NotAdopted(Box::new(error)))
    }

    async fn send(
        &self,
        inputs: &Inputs,
        descriptor: &Descriptor,
        inventory: &Inventory,
    ) -> Result<ObjectRef, BucketError> {
        let mut upload = ObjectUpload::new(self.store, descriptor.id);
        let sent = async {
            let builder = BlockBuilder::for_object(descriptor, inventory.cores);
            let append = async |bytes: Vec<u8>| {
                upload.append(&bytes).await.map_err(|error| BlockError::Bucket(error.into()))
            };
            let (rest, _) =
                inputs.encode(self.helper, builder, descriptor.range_ns, append).await?;
            upload.append(&rest).await?;
            upload.finish().await
        };

        let sent = sent.await;
        if sent.is_err() {
            upload.abort().await;
        }
        sent
    }

    /// Writes the stub of an object that is claimed, unless it is marked.
    async fn adopt(
        &self,
        inventory: &Inventory,
        object: ObjectRef,
        name: BlockName,
        shards: Option<&ShardSet>,
    ) -> Result<FinishedFile, BucketError> {
        if self.store.client.exists(&mark_key(object.id)).await? {
            return Err(BucketError::Marked(object.id));
        }
        self.write_stub(inventory, object, name, shards).await
    }

    /// Reads the end of an object, and writes a stub for `shards` of it, or for all.
    async fn write_stub(
        &self,
        inventory: &Inventory,
        object: ObjectRef,
        name: BlockName,
        shards: Option<&ShardSet>,
    ) -> Result<FinishedFile, BucketError> {
        let index = stub::fetch_index(&self.store.reader(), object, inventory.cores).await?;
        let Descriptor { namespace, range_ns, part, .. } = index.descriptor;
        if (namespace, range_ns, part)
            != (inventory.namespace, (name.start_ns, name.last_ns), name.part)
        {
            return Err(BucketError::OtherObject(object.id));
        }

        let all = &index.descriptor.shards;
        let shards = match shards {
            Some(shards) if shards.of() == all.of() => shards.and(all),
            other => other.unwrap_or(all).clone(),
        };
        let descriptor = index.descriptor.clone();
        let stub =
            Stub { object: descriptor, object_bytes: object.bytes, shards, omitted: Vec::new() };
        let dir = m3_shard::block::directory(self.blocks, namespace);
        Ok(stub::write(&dir, name, &stub, &index).await?)
    }

    async fn download(
        &self,
        inventory: &Inventory,
        one: &StubFile,
    ) -> Result<Option<FinishedFile>, BucketError> {
        let bytes = one.stub.object_bytes;
        // The other cores download at the same time.
        let needed = bytes.saturating_mul(inventory.cores.core_count.into()) + self.reserve_bytes;
        if file::disk_space(self.blocks).await.is_ok_and(|space| space.available < needed) {
            return Err(BucketError::NoSpace(bytes));
        }

        let volumes = self.volumes(inventory, vec![one.file])?;
        let list = volumes.list();
        let target = CopyTarget {
            dir: volumes.dir(),
            namespace: inventory.namespace,
            name: one.name().downloaded(),
            parts: &[ShardRange::ALL],
        };
        Ok(compact::copy(self.helper, inventory.cores, target, &list, &list).await?)
    }
}

/// The deletions that match series in the objects of an upload.
struct MatchingDeletions {
    stamped: Vec<Deletion>,
    /// Whether one of them was not applied when its object was made.
    has_new: bool,
}

async fn deletions_in(
    volumes: &Volumes,
    inventory: &Inventory,
    stubs: &[StubFile],
) -> Result<MatchingDeletions, BlockError> {
    let mut found = MatchingDeletions { stamped: Vec::new(), has_new: false };
    let is_stub = |file: &&Rc<VolumeFile>| file.name.is_stub();
    for volume in volumes.list().iter().filter(is_stub) {
        let file = volume.open().await?;
        let one = stubs.iter().find(|one| *one.name() == volume.name).expect("it is of the upload");

        for tombstone in volumes.tombstones().matching(&volume.name, &file) {
            let deletion = Deletion::of(inventory.namespace, tombstone);
            found.has_new |=
                deletion.as_ref().is_none_or(|of| !one.stub.object.deletions.contains(of));
            found.stamped.extend(deletion.filter(|deletion| !found.stamped.contains(deletion)));
        }
    }
    Ok(found)
}

/// Records that an object has all that this node reads of `older` in its shards and part.
fn add_input(object: &mut Descriptor, inventory: &Inventory, older: &StubFile) {
    let shards = object.shards.and(&older.shards);
    let places = inventory.places(object.part);
    let within = |(begin, end): (u32, u32)| (begin.max(places.start), end.min(places.end));
    let omitted = older.stub.omitted.clone();

    // The holder of an earlier input could not tell which of its rows those are.
    let inherited = if omitted.is_empty() { inventory.inputs_of(older) } else { &[] };
    let inherited = &inherited[inherited.len().saturating_sub(INHERITED_INPUTS_MAX)..];
    for input in inherited {
        let input = Input {
            shards: shards.and(&input.shards),
            places: within(input.places),
            ..input.clone()
        };
        if !input.shards.is_empty()
            && input.places.0 < input.places.1
            && !object.inputs.contains(&input)
        {
            object.inputs.push(input);
        }
    }
    for deletion in older.stub.object.deletions.iter().filter(|_| !inherited.is_empty()) {
        if !object.deletions.contains(deletion) {
            object.deletions.push(deletion.clone());
        }
    }

    let own = inventory.places(older.name().part);
    object.inputs.push(Input {
        object: older.id(),
        shards,
        places: within((own.start, own.end)),
        omitted,
    });
}
