//! Reads stored files back and checks every checksum: all of them for `m3ring backup verify`, and
//! a share of those that a new backup reuses.

use crate::error::BackupError;
use crate::identity::{Check, QUARANTINED, corrupt_block, object_copy};
use crate::manifest::{Entry, FileId, Manifest};
use crate::objects::{BucketAccess, claims};
use crate::store::Store;
use crate::throttle::Throttle;
use m3_io::helper;
use m3_metric::btree;
use m3_s3::FailureCause;
use m3_shard::block::ObjectRef;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// Bytes of reused files that a backup reads back in any case.
const RECHECK_BYTES_MIN: u64 = 4 << 30;
/// This many consecutive backups verify all files: a week's worth of daily ones.
const RECHECK_ROUNDS: u64 = 7;

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Backups that were read.
    pub backups: usize,
    /// Stored files that were read.
    pub files: usize,
    /// The total size of those files.
    pub bytes: u64,
    /// Claimed objects that were looked for in their bucket.
    pub objects: usize,
    /// What is corrupt or missing, a line each.
    pub corrupt: Vec<String>,
}

/// Reads the backup `name`, or all, and checks each stored file once. Corrupt files are noted at
/// the destination, if that can be written, for the next backup to repair.
///
/// # Errors
/// The destination cannot be read or has no backup. Corruption is no error, but in the result.
pub fn verify(
    store: &Store,
    name: Option<&str>,
    throttle: &Throttle,
    buckets: BucketAccess<'_>,
) -> Result<Verified, BackupError> {
    let names = match name {
        Some(name) => vec![store.find(name)?],
        None => store.backups()?,
    };
    if names.is_empty() {
        return Err(BackupError::NoBackup(store.place().to_owned()));
    }

    let there = store.files()?;
    let mut wanted: BTreeMap<FileId, Entry> = BTreeMap::new();
    let mut objects = Uncopied::default();
    let mut corrupt = Vec::new();
    for name in &names {
        match store.manifest(name) {
            Ok(manifest) => {
                objects.add(name, &manifest);
                wanted.extend(manifest.files.into_iter().map(|file| (file.id, file)));
            }
            Err(error @ BackupError::Corrupt { .. }) => corrupt.push(error.to_string()),
            Err(error) => return Err(error),
        }
    }

    let wanted: Vec<_> = wanted.into_values().collect();
    let is_bad = |file: &&Entry| corrupt_block(file).is_some() && !file.path.ends_with(QUARANTINED);
    let why = "it was already corrupt in the data directory";
    corrupt.extend(wanted.iter().filter(is_bad).map(|file| file.corrupt(why.into()).to_string()));

    let corrupt_files = find_corrupt(store, &wanted, |file| {
        check_there(&there, file)?;
        read_checked(store, file, throttle, |_| Ok(()))
    })?;
    if let Err(error) = store.add_suspects(corrupt_files.iter().map(|(file, _)| file.id)) {
        tracing::warn!(%error, "cannot record the corrupt files for the next backup");
    }

    corrupt.extend(corrupt_files.into_iter().map(|(_, why)| why));
    let objects = objects.check(store, &mut corrupt, buckets)?;
    corrupt.sort();
    let bytes = wanted.iter().map(|file| file.bytes).sum();
    Ok(Verified { backups: names.len(), files: wanted.len(), bytes, objects, corrupt })
}

/// The objects of which backups have no copy.
#[derive(Default)]
struct Uncopied {
    /// By the URL of their bucket, with the names of the backups that claim them.
    claimed: BTreeMap<String, (Vec<String>, BTreeSet<ObjectRef>)>,
    /// Those that a self-contained backup could not copy.
    lost: BTreeSet<ObjectRef>,
}

impl Uncopied {
    fn add(&mut self, name: &str, manifest: &Manifest) {
        let stored = btree::set(manifest.files.iter().map(|file| file.id));
        let uncopied = manifest.objects.iter().filter(|of| !stored.contains(&object_copy(**of).id));
        let Some(url) = &manifest.bucket else { return self.lost.extend(uncopied) };

        let (names, objects) = self.claimed.entry(url.clone()).or_default();
        names.push(name.to_owned());
        objects.extend(uncopied);
    }

    /// Checks that the bucket still has the objects that backups refer to without copying them, and
    /// the claims that protect those objects from garbage collection. Adds a message to `corrupt`
    /// for each that is missing. Returns the number of objects checked.
    fn check(
        &self,
        store: &Store,
        corrupt: &mut Vec<String>,
        buckets: BucketAccess<'_>,
    ) -> Result<usize, BackupError> {
        let why = "was missing or corrupt when a backup was made";
        corrupt.extend(self.lost.iter().map(|object| format!("the object {} {why}", object.id)));

        for (url, (names, objects)) in &self.claimed {
            // If a bucket is configured, check only that one, since a restore with the same
            // settings would not look in the recorded bucket either.
            let url = if buckets.configured.is_empty() { url } else { buckets.configured };
            let bucket = buckets.open(url, None)?;
            for name in names {
                corrupt.append(&mut claims::find_missing(store, &bucket, name)?);
            }
            let lost = bucket.survey(objects)?.lost.into_iter();
            corrupt.extend(lost.map(|(id, why)| bucket.corrupt(id, why).to_string()));
        }
        Ok(self.claimed.values().map(|(_, objects)| objects.len()).sum())
    }
}

/// The result of verifying the files that a backup reuses.
pub(crate) struct Rechecked {
    pub(crate) corrupt_files: Vec<Entry>,
    /// The suspects among the files that were read.
    pub(crate) settled: Vec<FileId>,
    /// Where the next backup continues.
    pub(crate) last: Option<FileId>,
    pub(crate) unchecked_bytes: u64,
}

/// Checks some of the stored files that a new backup has `reused` from earlier ones: those that
/// `verify` found corrupt, and a fraction of the others. That fraction begins after the file
/// `after`, where the previous backup stopped.
pub(crate) fn recheck(
    store: &Store,
    reused: Vec<Entry>,
    after: Option<FileId>,
    throttle: &Throttle,
) -> Result<Rechecked, BackupError> {
    let bytes: u64 = reused.iter().map(|file| file.bytes).sum();
    let suspects = store.suspects()?;
    let (mut chosen, others): (Vec<_>, Vec<_>) =
        reused.into_iter().partition(|file| suspects.contains(&file.id));
    let settled = chosen.iter().map(|file| file.id).collect();
    let mut share =
        next_share(others, after, RECHECK_BYTES_MIN.max(bytes.div_ceil(RECHECK_ROUNDS)));
    let last = share.last().map(|file| file.id).or(after);
    chosen.append(&mut share);

    let unchecked_bytes = Mutex::new(bytes - chosen.iter().map(|file| file.bytes).sum::<u64>());
    let corrupt_files = find_corrupt(store, &chosen, |file| {
        match read_checked(store, file, throttle, |_| Ok(())) {
            // Count an archived file as unchecked, not as corrupt. Otherwise every backup would
            // upload it again, and undo the bucket's lifecycle rule that archived it.
            Err(error) if error.is(FailureCause::Archived) => {
                *unchecked_bytes.lock().expect("nothing panics meanwhile") += file.bytes;
                Ok(())
            }
            done => done,
        }
    })?;
    let corrupt_files = corrupt_files.into_iter().map(|(file, _)| file).collect();
    let unchecked_bytes = unchecked_bytes.into_inner().expect("nothing panicked");
    Ok(Rechecked { corrupt_files, settled, last, unchecked_bytes })
}

/// The files that follow `after` in identity order, wrapping around, until they total `bytes`.
fn next_share(mut files: Vec<Entry>, after: Option<FileId>, bytes: u64) -> Vec<Entry> {
    files.sort_by_key(|file| (Some(file.id) <= after, file.id));
    let mut sum = 0;
    files.retain(|file| {
        let is_within = sum < bytes;
        sum += file.bytes;
        is_within
    });
    files
}

/// Does `work` for each file. Returns those that it finds corrupt, with the reason.
pub(crate) fn find_corrupt(
    store: &Store,
    files: &[Entry],
    work: impl Fn(&Entry) -> Result<(), BackupError> + Sync,
) -> Result<Vec<(Entry, String)>, BackupError> {
    let corrupt_files = Mutex::new(Vec::new());
    helper::each(store.threads(), files, |file| match work(file) {
        Err(error @ BackupError::Corrupt { .. }) => {
            let found = (file.clone(), error.to_string());
            corrupt_files.lock().expect("nothing panics meanwhile").push(found);
            Ok(())
        }
        done => done,
    })?;

    let mut corrupt_files = corrupt_files.into_inner().expect("nothing panicked");
    corrupt_files.sort_by(|a, b| a.0.path.cmp(&b.0.path));
    Ok(corrupt_files)
}

/// Gives the bytes of a stored file to `take`. They are valid only if the result is `Ok`.
pub(crate) fn read_checked(
    store: &Store,
    file: &Entry,
    throttle: &Throttle,
    mut take: impl FnMut(&[u8]) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut check = Check::new(file);
    store.read_file(file, throttle, &mut |piece| {
        check.push(piece)?;
        take(piece)
    })?;
    check.finish()
}

/// Checks that a file is stored and has its length.
pub(crate) fn check_there(there: &BTreeMap<FileId, u64>, file: &Entry) -> Result<(), BackupError> {
    let why = match there.get(&file.id) {
        Some(bytes) if *bytes == file.bytes => return Ok(()),
        Some(bytes) => format!("it has {bytes} bytes instead of {}", file.bytes),
        None => "it is missing".to_owned(),
    };
    Err(file.corrupt(why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Kind;
    use std::collections::BTreeSet;

    #[test]
    fn consecutive_rechecks_cover_all_files() {
        let file = |number: u8| Entry {
            path: number.to_string(),
            bytes: u64::from(number) * 10,
            id: FileId { kind: Kind::Block, hash: [number.wrapping_mul(37); 32] },
        };
        let files: Vec<_> = (1..=100).map(file).collect();
        let bytes = files.iter().map(|file| file.bytes).sum::<u64>().div_ceil(RECHECK_ROUNDS);
        let mut after = Some(file(50).id);
        let mut seen = BTreeSet::new();

        for _ in 0..RECHECK_ROUNDS {
            let share = next_share(files.clone(), after, bytes);
            assert!(share.len() < files.len() / 3);
            after = share.last().map(|file| file.id);
            seen.extend(share.into_iter().map(|file| file.id));
        }

        assert_eq!(seen.len(), files.len());
    }
}
