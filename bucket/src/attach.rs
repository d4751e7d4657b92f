//! Rebuilds a data directory from the bucket alone: the stubs, tombstones and namespaces that the
//! last claims of a lost node or cluster name. The result is that of a standalone node.
//!
//! The lost claims stay, so the objects are safe until the new node has written its own.

mod choice;

use crate::claim::{ClaimKey, ClaimedNamespace, HolderKind, is_named};
use crate::directory::Record;
use crate::error::BucketError;
use crate::store::ObjectStore;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use m3_io::{boxed, file, try_join_all};
use m3_metric::{NamespaceId, ShardSet, btree};
use m3_shard::ShardMap;
use m3_shard::block::{
    self, BlockError, BlockName, Descriptor, ObjectId, ObjectRef, Stub, Volume, stub,
};
use m3_shard::tombstones::{self, Deletion, FileNumber, Tombstone};
use m3_shard::volumes::{BLOCKS_DIR, NAMESPACE_FILE};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// Objects whose ends are read at a time.
const OBJECTS_AT_ONCE: usize = 16;
/// The run that the stubs of a cluster's objects are numbered in.
const EPOCH: u32 = 1;

/// What [`attach`] has done.
#[derive(Debug, Default)]
pub struct Attached {
    /// The keys of the claims that it has used.
    pub claims: Vec<String>,
    /// Whether one replica was named, which may have only some shards of its cluster.
    pub is_one_replica: bool,
    pub objects: u64,
    pub bytes: u64,
    /// Why objects were left out.
    pub lost: Vec<BlockError>,
}

/// Rebuilds the empty `data_dir` from the bucket, so that a node on it can read the uploaded
/// blocks.
///
/// `id` says whose blocks: it names a top-level folder of the bucket (store), a data directory, or
/// one claim (list of the objects that a node needs).
#[boxed]
pub async fn attach(
    store: &Rc<ObjectStore>,
    id: &str,
    data_dir: &Path,
    cores: ShardMap,
) -> Result<Attached, BucketError> {
    let claims = choice::find_claims(&store.client, id).await?;
    let newest = claims.last().expect("a claim was found");
    let mut attached = Attached {
        claims: claims.iter().map(|one| one.key.clone()).collect(),
        is_one_replica: newest.claim.kind == HolderKind::Replica && is_named(&newest.key, id),
        ..Attached::default()
    };

    // The newest claim comes last.
    let mut by_number: BTreeMap<u32, Vec<&ClaimedNamespace>> = BTreeMap::new();
    for namespace in claims.iter().flat_map(|one| &one.claim.namespaces) {
        by_number.entry(namespace.number).or_default().push(namespace);
    }

    let is_standalone = newest.claim.kind == HolderKind::Standalone;
    for (number, claimed) in by_number {
        let dir = block::directory(&data_dir.join(BLOCKS_DIR), NamespaceId(number));
        let namespace = Namespace { store, id: NamespaceId(number), dir: &dir, cores, claimed };
        namespace.attach(is_standalone, &newest.key, &mut attached).await?;
    }

    let bad_key = || BucketError::NoSuchClaim(id.to_owned());
    let folder = ClaimKey::parse(&newest.key).ok_or_else(bad_key)?.store;
    let mut record = Record::new(store.setup.url.to_string(), folder);
    record.attached = claims.iter().map(|one| one.holder().to_owned()).collect();
    record.write(data_dir).await?;
    Ok(attached)
}

/// One namespace, as the claims have it.
struct Namespace<'a> {
    store: &'a Rc<ObjectStore>,
    id: NamespaceId,
    dir: &'a Path,
    cores: ShardMap,
    claimed: Vec<&'a ClaimedNamespace>,
}

impl Namespace<'_> {
    async fn attach(
        &self,
        is_standalone: bool,
        key: &str,
        attached: &mut Attached,
    ) -> Result<(), BucketError> {
        let bad = |why: &str| BucketError::BadClaim { key: key.to_owned(), why: why.to_owned() };
        let mut all_tombstones = Vec::new();
        for text in self.claimed.iter().filter_map(|one| one.tombstones.as_ref()) {
            let bytes = BASE64_STANDARD.decode(text).ok();
            let each = bytes.and_then(|bytes| tombstones::decode(&bytes, self.id).ok());
            all_tombstones.extend(each.ok_or_else(|| bad("its tombstones cannot be decoded"))?);
        }

        let mut stubs = Vec::new();
        for one in self.claimed.iter().flat_map(|one| &one.stubs) {
            let name = BlockName::parse(&one.file).filter(BlockName::is_stub);
            let name = name.ok_or_else(|| bad("it names a file that is no stub"))?;
            stubs.push((ObjectRef { id: one.object.0, bytes: one.bytes }, name));
        }
        if !is_standalone {
            (stubs, all_tombstones) = self.put_in_order(stubs, all_tombstones, attached).await?;
        }

        // Write the tombstones before the stubs (local indexes of objects), so that no interruption
        // leaves deleted samples visible.
        file::create_dir_all(self.dir).await?;
        if !all_tombstones.is_empty() {
            tombstones::write(self.dir, self.id, &all_tombstones).await?;
        }
        if let Some(document) = self.claimed.iter().rev().find_map(|one| one.document.clone()) {
            file::replace_file(self.dir.join(NAMESPACE_FILE), document.into_bytes()).await?;
        }

        let write = async |(object, name): (ObjectRef, BlockName)| {
            let index = stub::fetch_index(&self.store.reader(), object, self.cores).await?;
            if index.descriptor.range_ns != (name.start_ns, name.last_ns) {
                return Err(BlockError::Unknown("a claim names an object of another period"));
            }
            let shards = ShardSet::all(1);
            let descriptor = index.descriptor.clone();
            let stub = Stub {
                object: descriptor,
                object_bytes: object.bytes,
                shards,
                omitted: Vec::new(),
            };
            stub::write(self.dir, name, &stub, &index).await.map(|_| object.bytes)
        };
        let written = for_intact(stubs.into_iter().map(&write), attached).await?;
        attached.objects += written.len() as u64;
        attached.bytes += written.iter().sum::<u64>();
        Ok(())
    }

    /// Converts the stubs (local indexes of objects) and deletions of a cluster's nodes for a
    /// standalone node. Replicas order writes and deletions by the time when they were made, but a
    /// standalone node by file number, and its tombstones cover all files up to a number. So
    /// objects to which a deletion was not applied yet are numbered first, and the others in upload
    /// order.
    async fn put_in_order(
        &self,
        stubs: Vec<(ObjectRef, BlockName)>,
        claimed: Vec<Tombstone>,
        attached: &mut Attached,
    ) -> Result<(Vec<(ObjectRef, BlockName)>, Vec<Tombstone>), BucketError> {
        // Keep only real deletions. A tombstone without a time only hides shards that have moved
        // away from one node.
        let deletions = Vec::from_iter(claimed.iter().filter_map(|one| Deletion::of(self.id, one)));

        // A replica forgets a deletion that a later one includes, and its objects then name only
        // the later one. The claim of a node that was away may still have the earlier deletion,
        // which would seem unapplied and hide the samples that were written after both.
        let deletions = tombstones::with_deletions(&[], 1, &deletions, i64::MIN);

        let distinct: BTreeMap<ObjectRef, BlockName> = btree::map(stubs);
        let describe = async |(object, name): (ObjectRef, BlockName)| {
            let index = stub::fetch_index(&self.store.reader(), object, self.cores).await?;
            let deletion_stamps = &index.descriptor.deletion_stamps;
            let is_unapplied = |one: &&Tombstone| {
                name.overlaps(one.from_ns, one.to_ns) && !deletion_stamps.contains(&one.stamp_ms)
            };
            let unapplied: Vec<_> = deletions.iter().filter(is_unapplied).collect();
            Ok((unapplied, index.descriptor, object, name))
        };
        let mut found = for_intact(distinct.into_iter().map(&describe), attached).await?;
        let uploaded_ns = found.iter().map(|(_, of, ..)| (of.id, of.uploaded_ns)).collect();
        found.sort_by_cached_key(|(unapplied, descriptor, ..)| {
            (Reverse(unapplied.len()), upload_order(descriptor, &uploaded_ns))
        });

        // Make one tombstone for each deletion and time range of objects, since the objects that a
        // deletion must cover come first only among those of the same time range.
        let mut tombstones: Vec<Tombstone> = Vec::new();
        for (number, (unapplied, .., name)) in (1..).zip(&found) {
            for deletion in unapplied {
                let from_ns = deletion.from_ns.max(name.start_ns);
                let to_ns = deletion.to_ns.min(name.last_ns);
                tombstones.retain(|earlier| {
                    (earlier.from_ns, earlier.to_ns) != (from_ns, to_ns)
                        || earlier.matchers != deletion.matchers
                });
                let last_files = vec![FileNumber { epoch: EPOCH, number }];
                let deletion = (*deletion).clone();
                tombstones.push(Tombstone { from_ns, to_ns, last_files, stamp_ms: 0, ..deletion });
            }
        }
        (1..).zip(&mut tombstones).for_each(|(number, one)| one.number = number);

        let rename = |(number, (_, _, object, name))| {
            (object, BlockName { volume: Volume::of_stub(EPOCH, number), ..name })
        };
        Ok(((1..).zip(found).map(rename).collect(), tombstones))
    }
}

/// A key by which an object sorts after those that were merged into it, even if a clock that was
/// ahead has dated them. `uploaded_ns` has the times of all objects that are sorted.
fn upload_order(object: &Descriptor, uploaded_ns: &BTreeMap<ObjectId, i64>) -> (i64, usize) {
    let inputs = btree::set(object.inputs.iter().map(|input| input.object));
    let inputs_ns = inputs.iter().filter_map(|id| uploaded_ns.get(id).copied());
    (inputs_ns.clone().fold(object.uploaded_ns, i64::max), inputs_ns.count())
}

/// The results of `reads`, without those of missing or corrupt objects.
async fn for_intact<T>(
    reads: impl Iterator<Item = impl Future<Output = Result<T, BlockError>>>,
    attached: &mut Attached,
) -> Result<Vec<T>, BlockError> {
    let reads = reads.map(async |read| match read.await {
        Err(error) if error.lost_object().is_none() => Err(error),
        result => Ok(result),
    });

    let mut intact = Vec::new();
    for result in try_join_all(OBJECTS_AT_ONCE, reads).await? {
        match result {
            Ok(value) => intact.push(value),
            Err(error) => attached.lost.push(error),
        }
    }
    Ok(intact)
}
