//! Handles the stubs in a restored data directory. A stub is the local index of an object in a
//! bucket. If the backup has a copy of the object, the stub becomes a local block file. Otherwise
//! the directory writes a claim, which keeps the object in the bucket.

use super::{ObjectBucket, StubFile, local, new_keys, read_record, read_stubs};
use crate::error::BackupError;
use crate::identity::{block_of, object_copy};
use crate::manifest::{Entry, Manifest};
use crate::origin::host_name;
use crate::source::consequence;
use crate::store::Store;
use crate::throttle::Throttle;
use m3_bucket::Text;
use m3_bucket::claim::{Claim, ClaimKey, HolderKind};
use m3_bucket::directory::{RECORD_FILE, Record, RecordedRun};
use m3_io::helper;
use m3_metric::btree;
use m3_s3::Env;
use m3_shard::volumes::BLOCKS_DIR;
use std::io;
use std::path::Path;

/// The stubs of a directory that is being restored.
#[derive(Debug)]
pub(crate) struct RestoredStubs<'a> {
    dir: &'a Path,
    /// The URL of the bucket to use instead of the bucket that the backup names.
    moved_to: Option<&'a str>,
    /// One message for each missing or corrupt object, which also states the consequence.
    pub(crate) losses: Vec<String>,
    /// The bucket that the directory needs.
    pub(crate) url: Option<String>,
    /// The bucket, and the keys of the claims that this restore has tried to write there.
    claims: Option<(ObjectBucket, Vec<ClaimKey>)>,
    /// The paths of the stubs that neither a bucket nor a copy can serve.
    lost: Vec<String>,
}

impl<'a> RestoredStubs<'a> {
    pub(crate) const fn new(dir: &'a Path, moved_to: Option<&'a str>) -> Self {
        Self { dir, moved_to, losses: Vec::new(), url: None, claims: None, lost: Vec::new() }
    }

    /// Handles each stub (the local index of an object in a bucket) among the restored `files`. The
    /// stub becomes a full block file if the backup has a copy of its object. Otherwise the object
    /// is claimed, which keeps it in the bucket, or recorded as lost. `directory` is the new id of
    /// the data directory.
    pub(crate) fn provide<'b>(
        &mut self,
        (store, manifest): (&Store, &Manifest),
        files: impl Iterator<Item = &'b Entry>,
        directory: &str,
        env: Env<'_>,
    ) -> Result<(), BackupError> {
        let (stubs, corrupt) = read_stubs(self.dir, files)?;
        // If the manifest lists no objects, take the bucket from the restored `bucket.json`. A
        // corrupt manifest may have lost the bucket's URL, and earlier releases did not write it.
        let is_unlisted = manifest.objects.is_empty() && !stubs.is_empty();
        let recorded = || read_record(self.dir).ok().filter(|_| is_unlisted);
        let url = manifest.bucket.clone().or_else(|| recorded().map(|record| record.url));
        let url = url.map(|url| self.moved_to.map_or(url, str::to_owned));
        let stored = btree::set(manifest.files.iter().map(|file| file.id));

        // The `corrupt` stubs were already corrupt on the node. Without a bucket, nothing can
        // rebuild them, so their samples are lost. The caller reports them with the other corrupt
        // block files.
        self.lost.extend(corrupt.into_iter().filter(|_| url.is_none()));

        let mut remote = Vec::new();
        for stub in stubs {
            let copy = object_copy(stub.object);
            let replaced = if stored.contains(&copy.id) {
                let unlimited = Throttle::default();
                local::replace(self.dir, &stub, &|take| store.read_file(&copy, &unlimited, take))
            } else {
                let file = format!("the object {}", stub.object.id);
                let why = "it was missing or corrupt when the backup was made".to_owned();
                Err(BackupError::Corrupt { file, why })
            };

            match replaced {
                Err(BackupError::Corrupt { .. }) if url.is_some() => remote.push(stub),
                Err(error @ BackupError::Corrupt { .. }) => {
                    self.note_loss(&stub, &error);
                    self.lost.push(stub.path);
                }
                replaced => replaced?,
            }
        }

        let Some(url) = url.filter(|_| !remote.is_empty()) else {
            // Without stubs, `bucket.json` would only tie the directory to a bucket that may be
            // gone.
            if !manifest.objects.is_empty() {
                helper::remove(&self.dir.join(RECORD_FILE))?;
            }
            return Ok(());
        };
        self.url = Some(url.clone());
        match self.claim(&url, &remote, directory, env) {
            Err(error @ BackupError::Bucket(_)) => {
                self.losses.push(format!("{error}; the objects are neither claimed nor checked"));
                Ok(())
            }
            claimed => claimed,
        }
    }

    fn note_loss(&mut self, stub: &StubFile, error: &BackupError) {
        self.losses.push(format!("{error}; {}", consequence(&stub.path)));
    }

    /// Writes a claim, which protects the objects of `stubs` from the bucket's garbage collection,
    /// and then checks that the objects are intact. An object that is already marked for deletion
    /// is downloaded.
    fn claim(
        &mut self,
        url: &str,
        stubs: &[StubFile],
        directory: &str,
        env: Env<'_>,
    ) -> Result<(), BackupError> {
        let objects = btree::set(stubs.iter().map(|stub| stub.object));
        let keys = new_keys(directory, &objects)?;
        write_record(self.dir, url, directory, &keys)?;

        // The claim has the kind of a backup, not of a node: it lists no namespaces, so
        // `m3ring bucket attach` could not rebuild a directory from it.
        let name = format!("restored to {}:{}", host_name(), self.dir.canonicalize()?.display());
        let claim = Claim::new(HolderKind::Backup, name, objects.iter().map(|object| object.id));
        let (bucket, keys) = self.claims.insert((ObjectBucket::open(url, env)?, keys));
        bucket.write_claim(keys, &claim)?;
        let survey = bucket.survey(&objects)?;

        let mut lost = Vec::new();
        for stub in stubs {
            let id = stub.object.id;
            if let Some(why) = survey.lost.get(&id) {
                lost.push((stub, bucket.corrupt(id, why.clone())));
            } else if survey.marked.contains(&id) {
                match local::replace(self.dir, stub, &|take| bucket.read(stub.object, take)) {
                    Err(error @ BackupError::Corrupt { .. }) => lost.push((stub, error)),
                    replaced => replaced?,
                }
            }
        }

        // The stubs of lost objects stay. The node warns of them, and reads an object again if it
        // reappears.
        lost.iter().for_each(|(stub, error)| self.note_loss(stub, error));
        if let Some(last) = self.losses.last_mut().filter(|_| lost.len() == stubs.len()) {
            last.push_str(". No object is there: check --bucket and AWS_ENDPOINT_URL");
        }
        Ok(())
    }

    /// Replaces each stub (the local index of an object in a bucket) whose samples are lost with an
    /// empty quarantined block file. The node can then start without a bucket, and queries that
    /// lack those samples get a warning.
    pub(crate) fn substitute(&self) -> io::Result<()> {
        for stub in &self.lost {
            let (_, name) = block_of(stub).expect("a stub is a block file");
            let path = self.dir.join(stub);
            helper::write_file(&path.with_file_name(name.downloaded().corrupt_name()), b"")?;
            helper::remove(&path)?;
            helper::sync_dir(path.parent().unwrap_or(self.dir))?;
        }
        Ok(())
    }

    /// Deletes the claims by which a failed restore has protected objects in the bucket from
    /// garbage collection. The next attempt writes new claims.
    pub(crate) fn abandon(&self) {
        let Some((bucket, keys)) = &self.claims else { return };
        if let Err(error) = bucket.delete_claim(keys) {
            for key in keys {
                tracing::warn!(%error, "the claim {key} may stay; m3ring bucket forget removes it");
            }
        }
    }
}

/// Writes `bucket.json`, which tells the node which claims (lists of needed objects in the bucket)
/// its earlier runs have written. The restore's claim `keys` is entered as such a claim, so the
/// node deletes it after writing its own. The runs of the directory that was backed up are removed
/// from the file, since that directory may still need their claims.
fn write_record(dir: &Path, url: &str, directory: &str, keys: &[ClaimKey]) -> io::Result<()> {
    let ClaimKey { store, counter, run, .. } = keys[0];
    let stores = keys.iter().map(|key| Text(key.store)).collect();
    let mut record = read_record(dir).unwrap_or_else(|_| Record::new(url.to_owned(), store));
    url.clone_into(&mut record.url);
    directory.clone_into(&mut record.directory);
    record.runs = vec![RecordedRun { run: Text(run), counter, stores, replaced_at_ms: None }];

    helper::write_file(&dir.join(RECORD_FILE), &serde_json::to_vec_pretty(&record)?)?;
    helper::sync_dir(&dir.join(BLOCKS_DIR))
}
