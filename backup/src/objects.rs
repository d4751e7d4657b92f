//! The objects in a bucket that the stubs of a backup need. The backup claims them ([`claims`]), or
//! has copies, of which a restore makes local files ([`restore`]).
//!
//! Always holds: an object is relied on only if it was claimed, then seen without a mark, and then
//! seen with its length. Garbage collection cannot delete it after that.

pub(crate) mod claims;
pub(crate) mod local;
pub(crate) mod restore;

use crate::error::BackupError;
use crate::identity::{block_of, object_copy};
use crate::manifest::Entry;
use crate::store::{Sink, Store};
use crate::throttle::Throttle;
use m3_bucket::BucketUrl;
use m3_bucket::claim::{Claim, ClaimKey};
use m3_bucket::directory::{DOCUMENT_BYTES_MAX, RECORD_FILE, Record};
use m3_io::driver::Driver;
use m3_io::{blocking, runtime};
use m3_metric::NamespaceId;
use m3_metric::btree;
use m3_s3::client::BlockingClient;
use m3_s3::{Env, FailureCause, RequestError};
use m3_shard::block::{self, BlockName, ObjectId, ObjectRef, RandomId, stub};
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// A stub in a directory.
#[derive(Clone, Debug)]
pub(crate) struct StubFile {
    pub(crate) path: String,
    pub(crate) namespace: NamespaceId,
    pub(crate) name: BlockName,
    pub(crate) object: ObjectRef,
}

/// Runs asynchronous file operations on this thread.
fn run<T>(work: impl Future<Output = Result<T, BackupError>>) -> Result<T, BackupError> {
    runtime::run_here(Driver::Epoll, work).map_err(io::Error::other)?
}

/// Reads the stubs (local indexes of objects in the bucket) among the `files` of `dir`. Also
/// returns the paths of the corrupt ones.
pub(crate) fn read_stubs<'a>(
    dir: &Path,
    files: impl Iterator<Item = &'a Entry>,
) -> Result<(Vec<StubFile>, Vec<String>), BackupError> {
    let blocks = files.filter_map(|file| Some((file.path.clone(), block_of(&file.path)?)));
    let named: Vec<_> = blocks.filter(|(_, (_, name))| name.is_stub()).collect();
    if named.is_empty() {
        return Ok(Default::default());
    }

    run(async {
        let mut stubs = Vec::new();
        let mut corrupt = Vec::new();
        for (path, (namespace, name)) in named {
            let folder = block::directory(&dir.join(BLOCKS_DIR), namespace);
            match stub::read(&folder, namespace, &name).await.map(|stub| stub.object_ref()) {
                Ok(object) => stubs.push(StubFile { path, namespace, name, object }),
                Err(error) if error.is_corruption() => corrupt.push(path),
                Err(source) => return Err(BackupError::Stub { path, source }),
            }
        }
        Ok((stubs, corrupt))
    })
}

/// Reads the `bucket.json` of the data directory `dir`, which names its bucket.
pub(crate) fn read_record(dir: &Path) -> Result<Record, BackupError> {
    let path = dir.join(RECORD_FILE);
    let bytes = blocking::read_file(&path, DOCUMENT_BYTES_MAX).map_err(BackupError::NoRecord)?;
    Ok(Record::decode(&path, &bytes)?)
}

/// The keys for a new claim, a list that protects `objects` from the bucket's garbage collection.
/// There is one key for each top-level folder (store) that has some of the objects.
fn new_keys(holder: &str, objects: &BTreeSet<ObjectRef>) -> io::Result<Vec<ClaimKey>> {
    let run = RandomId::generate()?;
    let stores = btree::set(objects.iter().map(|object| object.id.store));
    let key = |store| ClaimKey { store, holder: holder.to_owned(), counter: 1, run };
    Ok(stores.into_iter().map(key).collect())
}

/// What a bucket has of some objects.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Those that garbage collection may delete in spite of a claim.
    pub(crate) marked: BTreeSet<ObjectId>,
    /// Those that are missing or have another length, with the reason.
    pub(crate) lost: BTreeMap<ObjectId, String>,
}

/// How the commands that manage backups reach the buckets of their objects.
#[derive(Clone, Copy)]
pub struct BucketAccess<'a> {
    pub env: Env<'a>,
    /// The URL of the configured bucket, to which objects may have been moved. May be empty.
    pub configured: &'a str,
}

impl BucketAccess<'_> {
    /// Opens the configured bucket if it has the top-level folder `store`. Otherwise opens the
    /// bucket at `recorded`, the URL saved in a backup.
    pub(crate) fn open(
        self,
        recorded: &str,
        store: Option<RandomId>,
    ) -> Result<ObjectBucket, BackupError> {
        if let Some(store) = store.filter(|_| !["", recorded].contains(&self.configured)) {
            let bucket = ObjectBucket::open(self.configured, self.env)?;
            if bucket.has_store(store)? {
                return Ok(bucket);
            }
        }
        ObjectBucket::open(recorded, self.env)
    }
}

/// The bucket in which a node has its old blocks.
#[derive(Debug)]
pub(crate) struct ObjectBucket {
    pub(crate) url: String,
    bucket: BlockingClient,
}

impl ObjectBucket {
    pub(crate) fn open(url: &str, env: Env<'_>) -> Result<Self, BackupError> {
        let parsed: BucketUrl = url.parse()?;
        let bucket = BlockingClient::new(&parsed.name, &parsed.prefix, env);
        Ok(Self { url: url.to_owned(), bucket: bucket.map_err(BackupError::Bucket)? })
    }

    fn write_claim(&self, keys: &[ClaimKey], claim: &Claim) -> Result<(), BackupError> {
        let bytes = claim.encode();
        let write = |key: &ClaimKey| self.bucket.put(&key.to_string(), bytes.clone());
        keys.iter().try_for_each(write).map_err(BackupError::Bucket)
    }

    fn delete_claim(&self, keys: &[ClaimKey]) -> Result<(), BackupError> {
        let delete = |key: &ClaimKey| self.bucket.remove(&key.to_string());
        keys.iter().try_for_each(delete).map_err(BackupError::Bucket)
    }

    fn has_store(&self, store: RandomId) -> Result<bool, BackupError> {
        let has = |folder| self.list(&format!("{store}/{folder}")).map(|all| !all.is_empty());
        Ok(has("claims")? || has("objects")?)
    }

    /// The names and lengths of what is in `folder`.
    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>, BackupError> {
        let listed = self.bucket.list(folder).map_err(BackupError::Bucket)?;
        Ok(listed.into_iter().map(|one| (one.name, one.bytes)).collect())
    }

    /// Finds which of `objects` are lost, and which the garbage collection has marked for deletion.
    /// Marks are listed first: a mark is deleted only after its object, so in this order an object
    /// that is being deleted cannot appear as present and unmarked.
    pub(crate) fn survey(&self, objects: &BTreeSet<ObjectRef>) -> Result<Survey, BackupError> {
        let stores = btree::set(objects.iter().map(|object| object.id.store));
        let mut survey = Survey::default();

        for store in stores {
            let marks = self.list(&format!("{store}/marks"))?;
            let there = self.list(&format!("{store}/objects"))?;
            for ObjectRef { id, bytes } in objects.iter().filter(|one| one.id.store == store) {
                let name = id.id.to_string();
                let why = match there.get(&name) {
                    None => "it is missing".to_owned(),
                    Some(has) if has != bytes => format!("it has {has} bytes instead of {bytes}"),
                    Some(_) => {
                        survey.marked.extend(marks.contains_key(&name).then_some(*id));
                        continue;
                    }
                };
                survey.lost.insert(*id, why);
            }
        }

        Ok(survey)
    }

    pub(crate) fn corrupt(&self, object: ObjectId, why: String) -> BackupError {
        let file = format!("the object {}", self.bucket.address(&object.to_string()));
        BackupError::Corrupt { file, why }
    }

    /// Gives the bytes of an object to `take`, unchecked.
    ///
    /// # Errors
    /// `Corrupt` if it is missing, or if `take` finds it so.
    pub(crate) fn read(&self, object: ObjectRef, take: Sink<'_>) -> Result<(), BackupError> {
        /// Keeps errors of reading this bucket apart from errors of `take`, which may write to a
        /// backup destination in another bucket.
        enum Failed {
            Read(RequestError),
            Take(BackupError),
        }

        impl From<RequestError> for Failed {
            fn from(error: RequestError) -> Self {
                Self::Read(error)
            }
        }

        let mut take = |piece: &[u8]| take(piece).map_err(Failed::Take);
        let read = self.bucket.download(&object.id.to_string(), object.bytes, &mut take);
        read.map_err(|failed| match failed {
            Failed::Read(error) if error.is(FailureCause::Missing) => {
                self.corrupt(object.id, "it is missing".to_owned())
            }
            Failed::Read(error) => BackupError::Bucket(error),
            Failed::Take(BackupError::Corrupt { why, .. }) => self.corrupt(object.id, why),
            Failed::Take(error) => error,
        })
    }
}

/// The objects of a new backup.
#[derive(Debug, Default)]
pub(crate) struct Needed {
    pub(crate) objects: BTreeSet<ObjectRef>,
    /// The paths of the stubs whose objects are unknown.
    pub(crate) corrupt_stubs: Vec<String>,
    /// `None` if there are no objects.
    pub(crate) bucket: Option<ObjectBucket>,
    survey: Survey,
}

impl Needed {
    /// Finds the objects in the bucket that a backup of `dir` depends on: those that the stubs
    /// (local indexes of objects) among its `files` refer to.
    pub(crate) fn find(dir: &Path, files: &[Entry], env: Env<'_>) -> Result<Self, BackupError> {
        let (stubs, corrupt_stubs) = read_stubs(dir, files.iter())?;
        let objects = btree::set(stubs.iter().map(|stub| stub.object));
        let open = || ObjectBucket::open(&read_record(dir)?.url, env);
        let bucket = (!objects.is_empty()).then(open).transpose()?;
        Ok(Self { objects, corrupt_stubs, bucket, survey: Survey::default() })
    }

    /// Checks the needed objects in the bucket, and returns a file entry for each that the backup
    /// must copy: all if it `copies_all`, otherwise those that are marked for deletion or lost. A
    /// lost object is included since an earlier backup may have stored its copy. Unless it
    /// `copies_all`, the caller must first protect the objects from garbage collection with a
    /// claim.
    pub(crate) fn check(&mut self, copies_all: bool) -> Result<Vec<Entry>, BackupError> {
        let Some(bucket) = &self.bucket else { return Ok(Vec::new()) };
        self.survey = bucket.survey(&self.objects)?;

        let Survey { marked, lost } = &self.survey;
        let is_copied =
            |of: &&ObjectRef| copies_all || marked.contains(&of.id) || lost.contains_key(&of.id);
        Ok(self.objects.iter().filter(is_copied).copied().map(object_copy).collect())
    }

    /// Stores `copy`, which is of the object `id`.
    ///
    /// # Errors
    /// `Corrupt` if the object is missing or corrupt.
    pub(crate) fn copy(
        &self,
        store: &Store,
        (id, copy): (ObjectId, &Entry),
        throttle: &Throttle,
    ) -> Result<(), BackupError> {
        let bucket = self.bucket.as_ref().expect("objects are in a bucket");
        if let Some(why) = self.survey.lost.get(&id) {
            return Err(bucket.corrupt(id, why.clone()));
        }

        let download = |take: Sink<'_>| {
            bucket.read(ObjectRef { id, bytes: copy.bytes }, &mut |piece| {
                throttle.pass(piece.len());
                take(piece)
            })
        };
        store.add(copy, &download, throttle)
    }
}
