//! Provides for the stubs of a restored directory: each becomes a local file if the backup has its
//! object, or else the directory claims the object.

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
use m3_s3::Env;
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// The stubs of a directory that is being restored.
#[derive(Debug)]
pub(crate) struct RestoredStubs<'a> {
    dir: &'a Path,
    /// The bucket that takes the place of the backup's.
    moved_to: Option<&'a str>,
    /// What is missing or corrupt and what follows from that, a line each.
    pub(crate) losses: Vec<String>,
    /// The bucket that the directory needs.
    pub(crate) url: Option<String>,
    /// Its claims there, which may exist.
    claims: Option<(ObjectBucket, Vec<ClaimKey>)>,
    /// The paths of the stubs that neither a bucket nor a copy can serve.
    lost: Vec<String>,
}

impl<'a> RestoredStubs<'a> {
    pub(crate) const fn new(dir: &'a Path, moved_to: Option<&'a str>) -> Self {
        Self { dir, moved_to, losses: Vec::new(), url: None, claims: None, lost: Vec::new() }
    }

    /// Provides for the stubs among the restored `files`. `directory` is the new id.
    pub(crate) fn provide<'b>(
        &mut self,
        (store, manifest): (&Store, &Manifest),
        files: impl Iterator<Item = &'b Entry>,
        directory: &str,
        env: Env<'_>,
    ) -> Result<(), BackupError> {
        let (stubs, corrupt) = read_stubs(self.dir, files)?;
        // A corrupt manifest may have lost its bucket, and earlier releases wrote none.
        let is_unlisted = manifest.objects.is_empty() && !stubs.is_empty();
        let recorded = || read_record(self.dir).ok().filter(|_| is_unlisted);
        let url = manifest.bucket.clone().or_else(|| recorded().map(|record| record.url));
        let url = url.map(|url| self.moved_to.map_or(url, str::to_owned));
        let stored: BTreeSet<_> = manifest.files.iter().map(|file| file.id).collect();

        // These were corrupt on the node, and are reported like any such block file.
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
            // Without stubs, the record would only tie the directory to a bucket that may be gone.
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

    /// Claims the objects of `stubs` and then checks them. A marked one is downloaded.
    fn claim(
        &mut self,
        url: &str,
        stubs: &[StubFile],
        directory: &str,
        env: Env<'_>,
    ) -> Result<(), BackupError> {
        let objects: BTreeSet<_> = stubs.iter().map(|stub| stub.object).collect();
        let keys = new_keys(directory, &objects)?;
        write_record(self.dir, url, directory, &keys)?;

        // Not of a node's kind: it has no namespaces, so nothing can be attached from it.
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

        // These stubs stay: the node warns of them, and reads an object that comes back.
        lost.iter().for_each(|(stub, error)| self.note_loss(stub, error));
        if let Some(last) = self.losses.last_mut().filter(|_| lost.len() == stubs.len()) {
            last.push_str(". No object is there: check --bucket and AWS_ENDPOINT_URL");
        }
        Ok(())
    }

    /// Puts a quarantined file in place of each stub that nothing can serve. The node then starts
    /// without a bucket, and warns the queries that lack those samples.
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

    /// Deletes the claims of a restore that has failed. The next attempt writes new ones.
    pub(crate) fn abandon(&self) {
        let Some((bucket, keys)) = &self.claims else { return };
        if let Err(error) = bucket.delete_claim(keys) {
            for key in keys {
                tracing::warn!(%error, "the claim {key} may stay; m3ring bucket forget removes it");
            }
        }
    }
}

/// Records the claim as that of an earlier run, so that the node deletes it once it has its own.
/// The runs of the original are dropped, since it may still need their claims.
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
