//! The local state that a data directory has for a bucket: its stubs, the stubs in its snapshots,
//! and its record. A stub is the local file with the labels and the index of an object.

use crate::claim::{ClaimKey, ClaimedNamespace, ClaimedStub};
use crate::error::BucketError;
use crate::plan::Waits;
use crate::text::Text;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use m3_io::boxed;
use m3_io::file::{self, DirEntry};
use m3_metric::NamespaceId;
use m3_shard::block::{self, BlockError, BlockName, ObjectId, RandomId, Stub, stub};
use m3_shard::register::NamespaceFile;
use m3_shard::tombstones;
use m3_shard::volumes::{BLOCKS_DIR, NAMESPACE_FILE};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The path of the [`Record`] in the data directory. It is beside the stubs, so that it is lost
/// together with them. The node then cannot delete its earlier claims, which keep the objects safe.
pub const RECORD_FILE: &str = "blocks/bucket.json";
const RECORD_VERSION: u32 = 1;
/// The most bytes of the record, of a namespace's document and of its tombstones.
pub const DOCUMENT_BYTES_MAX: u64 = 256 << 20;
/// The most attempts to scan the snapshots. An attempt fails if a snapshot is renamed, added or
/// removed meanwhile.
const SNAPSHOT_SCANS_MAX: usize = 20;

/// What a data directory remembers of its bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    version: u32,
    /// The URL of the bucket in which the objects were last found. Backups write their claims
    /// there.
    pub url: String,
    /// The S3 endpoint of that bucket. Empty if it is not known.
    #[serde(default)]
    pub endpoint: String,
    /// The store, a folder in the bucket, to which new objects are uploaded.
    pub store: Text<RandomId>,
    /// The id of the data directory that has written the claims of `runs`.
    pub directory: String,
    /// The runs whose claims may be in the bucket, the latest one last.
    pub runs: Vec<RecordedRun>,
    /// The stores in which the directory has had claims. The node runs garbage collection in them
    /// until they are empty, since no other node may know of them.
    #[serde(default)]
    pub used_stores: BTreeSet<Text<RandomId>>,
    /// The holders of the claims from which `m3ring bucket attach` has made this directory.
    #[serde(default)]
    pub attached: BTreeSet<String>,
    /// Whether the node has found objects in the bucket that were its own before it lost data, and
    /// for which it has no stubs now.
    #[serde(default)]
    pub lacks_history: bool,
    /// Whether `m3ring bucket download` has ended the uploads.
    pub is_downloading: bool,
    /// The objects that were downloaded since `m3ring bucket download`. Peers may still offer them.
    pub downloaded: BTreeSet<Text<ObjectId>>,
    /// The uploads that have been waiting for long; `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<Waits>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedRun {
    pub run: Text<RandomId>,
    /// The counter of the run's last claim. If this directory is a clone, the original may have
    /// written later claims in the same run.
    pub counter: u64,
    pub stores: BTreeSet<Text<RandomId>>,
    /// The node's total uptime when a later run had claimed all objects of the directory. This
    /// run's claims are deleted some time after that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_at_ms: Option<u64>,
}

impl RecordedRun {
    /// Whether the claim `key` was written in the run of the node that `self` records, with a
    /// counter up to the recorded one. A claim is a document in the bucket that lists the objects a
    /// node needs.
    pub(crate) fn has(&self, key: &ClaimKey) -> bool {
        self.run.0 == key.run && key.counter <= self.counter
    }
}

impl Record {
    #[must_use]
    pub fn new(url: String, store: RandomId) -> Self {
        Self {
            version: RECORD_VERSION,
            url,
            endpoint: String::new(),
            store: Text(store),
            directory: String::new(),
            runs: Vec::new(),
            used_stores: BTreeSet::new(),
            attached: BTreeSet::new(),
            lacks_history: false,
            is_downloading: false,
            downloaded: BTreeSet::new(),
            waits: None,
        }
    }

    pub fn decode(path: &Path, bytes: &[u8]) -> Result<Self, BucketError> {
        let bad = |why: String| BucketError::BadRecord { path: path.to_owned(), why };
        let record: Self = serde_json::from_slice(bytes).map_err(|error| bad(error.to_string()))?;
        if record.version != RECORD_VERSION {
            return Err(bad(format!("it has version {}, of a later release", record.version)));
        }
        Ok(record)
    }

    /// Reads the `bucket.json` of `data_dir`. `None` if no node has run there with a bucket.
    #[boxed]
    pub async fn read(data_dir: &Path) -> Result<Option<Self>, BucketError> {
        let path = data_dir.join(RECORD_FILE);
        read_if_there(&path).await?.map(|bytes| Self::decode(&path, &bytes)).transpose()
    }

    #[boxed]
    pub async fn write(&self, data_dir: &Path) -> Result<(), BucketError> {
        let bytes = serde_json::to_vec_pretty(self).expect("it has only texts and numbers");
        file::create_dir_all(data_dir.join(BLOCKS_DIR)).await?;
        Ok(file::replace_file(data_dir.join(RECORD_FILE), bytes).await?)
    }
}

async fn read_if_there(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match file::read_file(path, DOCUMENT_BYTES_MAX).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

async fn list_if_there(dir: &Path) -> io::Result<Vec<DirEntry>> {
    match file::list_dir(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

async fn subdirectories(dir: &Path) -> io::Result<BTreeSet<String>> {
    let entries = list_if_there(dir).await?.into_iter();
    Ok(entries.filter(|entry| entry.is_dir).map(|entry| entry.name).collect())
}

/// Parses the file name of a stub (the local index of an object in the bucket), quarantined or not.
/// `None` for any other file.
fn stub_name(file: &str) -> Option<BlockName> {
    BlockName::parse(file).or_else(|| BlockName::parse_corrupt(file)).filter(BlockName::is_stub)
}

/// The stubs on a disk.
#[derive(Debug, Default)]
pub struct Contents {
    /// The objects of all stubs, also of those in snapshots.
    pub objects: BTreeSet<ObjectId>,
    pub namespaces: Vec<ClaimedNamespace>,
    /// Whether a stub that the node serves is corrupt or missing, so that its object is not known.
    pub has_unreadable_stub: bool,
    /// The stubs that the cores list and the disk lacks.
    pub missing: Vec<NamespaceFile>,
}

/// Reads the descriptions of objects from stub files, and caches them.
#[derive(Debug)]
pub struct Stubs {
    data_dir: PathBuf,
    known: RefCell<BTreeMap<NamespaceFile, Arc<Stub>>>,
}

impl Stubs {
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), known: RefCell::default() }
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The description of an object in the bucket, read from `file`: the object's local stub, which
    /// must not be quarantined.
    #[boxed]
    pub async fn get(&self, file: NamespaceFile) -> Result<Arc<Stub>, BlockError> {
        self.get_in(&block::directory(&self.data_dir.join(BLOCKS_DIR), file.0), file).await
    }

    async fn get_in(&self, dir: &Path, file: NamespaceFile) -> Result<Arc<Stub>, BlockError> {
        if let Some(known) = self.known.borrow().get(&file) {
            return Ok(Arc::clone(known));
        }
        let stub = Arc::new(stub::read(dir, file.0, &file.1).await?);
        self.known.borrow_mut().insert(file, Arc::clone(&stub));
        Ok(stub)
    }

    /// Finds the stubs (local indexes of objects in the bucket) in the data directory and in its
    /// subdirectory `snapshots`. Directories are synced, so a stub that is not found cannot
    /// reappear after a crash. The caller must keep stubs from being replaced meanwhile.
    ///
    /// The stubs that the cores have `listed` count even if someone has removed their files.
    #[boxed]
    pub async fn scan(
        &self,
        snapshots: &str,
        listed: &BTreeSet<NamespaceFile>,
    ) -> Result<Contents, BucketError> {
        let mut seen = BTreeSet::new();
        let mut contents = self.scan_own(&mut seen).await?;
        for file in listed {
            if seen.insert(*file) {
                self.add_missing(*file, &mut contents);
            }
        }

        // Scan snapshots after the node's own stubs. A snapshot links a stub before the node may
        // remove it, so in this order no stub is missed.
        let snapshots = self.data_dir.join(snapshots);
        if file::exists(&snapshots).await? {
            contents.objects.extend(self.scan_snapshots(&snapshots, &mut seen).await?);
        }

        self.known.borrow_mut().retain(|file, _| seen.contains(file));
        Ok(contents)
    }

    /// The objects in the bucket that the snapshots in `dir` refer to. A snapshot is renamed when
    /// it is finished and before it is removed, and then looks empty under its old name. So the
    /// scan is repeated until the names no longer change.
    async fn scan_snapshots(
        &self,
        dir: &Path,
        seen: &mut BTreeSet<NamespaceFile>,
    ) -> Result<BTreeSet<ObjectId>, BucketError> {
        let mut objects = BTreeSet::new();
        let mut names = subdirectories(dir).await?;
        let mut unread = names.clone();

        for _ in 0..SNAPSHOT_SCANS_MAX {
            for name in &unread {
                objects.extend(self.scan_snapshot(&dir.join(name), seen).await?);
            }

            let names_after = subdirectories(dir).await?;
            if names_after == names {
                file::sync_dir(dir).await?;
                return Ok(objects);
            }
            unread = &names_after - &names;
            names = names_after;
        }
        Err(BucketError::SnapshotsChange)
    }

    /// The objects in the bucket that the stub files of one snapshot refer to. Missing files are no
    /// error, since the snapshot may be removed meanwhile.
    async fn scan_snapshot(
        &self,
        snapshot: &Path,
        seen: &mut BTreeSet<NamespaceFile>,
    ) -> Result<Vec<ObjectId>, BucketError> {
        let blocks = snapshot.join(BLOCKS_DIR);
        let mut objects = Vec::new();

        for number in subdirectories(&blocks).await? {
            let Ok(namespace) = number.parse().map(NamespaceId) else { continue };
            let dir = blocks.join(number);
            for entry in list_if_there(&dir).await? {
                let Some(name) = stub_name(&entry.name) else { continue };
                seen.insert((namespace, name));
                match self.get_in(&dir, (namespace, name)).await {
                    Ok(stub) => objects.push(stub.object.id),
                    Err(error) if error.is_gone() || error.is_corruption() => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(objects)
    }

    /// Adds to `contents`, from the cache, a stub (local index of an object) that a core still uses
    /// but whose file is missing.
    ///
    /// The node's claim (its list of needed objects, stored in the bucket) then still has the
    /// object. That protects the object from garbage collection, and the stub can be restored from
    /// the claim.
    fn add_missing(&self, (namespace, name): NamespaceFile, contents: &mut Contents) {
        contents.missing.push((namespace, name));
        let known = self.known.borrow();
        let Some(stub) = known.get(&(namespace, name)) else {
            contents.has_unreadable_stub = true;
            return;
        };

        contents.objects.insert(stub.object.id);
        let stub = claimed(&name, stub);
        match contents.namespaces.iter_mut().find(|of| of.number == namespace.0) {
            Some(of) => of.stubs.push(stub),
            None => contents.namespaces.push(ClaimedNamespace {
                number: namespace.0,
                document: None,
                tombstones: None,
                stubs: vec![stub],
            }),
        }
    }

    async fn scan_own(&self, seen: &mut BTreeSet<NamespaceFile>) -> Result<Contents, BucketError> {
        let mut contents = Contents::default();
        let blocks = self.data_dir.join(BLOCKS_DIR);
        if !file::exists(&blocks).await? {
            return Ok(contents);
        }

        for entry in file::list_dir(&blocks).await? {
            let Ok(namespace) = entry.name.parse().map(NamespaceId) else { continue };
            let dir = blocks.join(&entry.name);
            // Read the tombstones before the stubs (local indexes of objects in the bucket). A
            // tombstone is removed only after the stubs that it covers, so in this order `contents`
            // never has a stub whose tombstone was removed during the scan.
            let tombstones = read_if_there(&dir.join(tombstones::FILE_NAME)).await?;
            let document = read_if_there(&dir.join(NAMESPACE_FILE)).await?;
            let stubs = self.scan_namespace((&dir, namespace), &mut contents, seen).await?;

            contents.objects.extend(stubs.iter().map(|stub| stub.object.0));
            contents.namespaces.push(ClaimedNamespace {
                number: namespace.0,
                document: document.and_then(|bytes| String::from_utf8(bytes).ok()),
                tombstones: tombstones.map(|bytes| BASE64_STANDARD.encode(bytes)),
                stubs,
            });
        }
        file::sync_dir(&blocks).await?;
        Ok(contents)
    }

    async fn scan_namespace(
        &self,
        (dir, namespace): (&Path, NamespaceId),
        contents: &mut Contents,
        seen: &mut BTreeSet<NamespaceFile>,
    ) -> Result<Vec<ClaimedStub>, BucketError> {
        let entries = file::list_dir(dir).await?;
        // Without the sync, a power cut could bring back a removed stub.
        file::sync_dir(dir).await?;

        let mut stubs = Vec::new();
        for entry in &entries {
            let served = BlockName::parse(&entry.name);
            let Some(name) = stub_name(&entry.name) else { continue };
            seen.insert((namespace, name));

            match self.get_in(dir, (namespace, name)).await {
                Ok(stub) => stubs.push(claimed(&name, &stub)),
                // The stub is quarantined, so it cannot be read under its normal name. Its object
                // is known only if the stub was cached before.
                Err(error) if error.is_gone() && served.is_none() => {}
                Err(error) if error.is_corruption() => contents.has_unreadable_stub = true,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(stubs)
    }
}

fn claimed(name: &BlockName, stub: &Stub) -> ClaimedStub {
    ClaimedStub { file: name.file_name(), object: Text(stub.object.id), bytes: stub.object_bytes }
}
