//! The claims of backups, which keep garbage collection from deleting their objects.
//!
//! Always holds: the destination lists a claim from before it is written until it is deleted, and
//! it is deleted only while its backup has no manifest. So no crash leaves an unknown one.

use super::{BucketAccess, Needed, ObjectBucket, new_keys};
use crate::error::BackupError;
use crate::manifest::Origin;
use crate::store::Store;
use m3_bucket::claim::{Claim, ClaimKey, HolderKind};
use m3_s3::S3_SCHEME;
use std::collections::BTreeMap;

/// The beginning of the holder in a backup's claims. Those of nodes have only an id.
const HOLDER: &str = "backup-";

/// Claims the objects of the new backup `name`. Returns the URL of their bucket, if there are any.
pub(crate) fn write(
    store: &Store,
    needed: &Needed,
    (name, origin): (&str, &Origin),
) -> Result<Option<String>, BackupError> {
    let Some(bucket) = &needed.bucket else { return Ok(None) };
    let keys = new_keys(&format!("{HOLDER}{}-{name}", origin.directory), &needed.objects)?;
    let lines: String = keys.iter().map(|key| format!("{key}\n")).collect();
    store.add_claim_list(name, &format!("{}\n{lines}", bucket.url))?;

    let place = store.place();
    let place = if place.starts_with(S3_SCHEME) {
        place.to_owned()
    } else {
        format!("{}:{}", origin.host, std::path::absolute(place)?.display())
    };
    let objects = needed.objects.iter().map(|object| object.id);
    let claim = Claim::new(HolderKind::Backup, format!("{name} in {place}"), objects);
    bucket.write_claim(&keys, &claim)?;
    Ok(Some(bucket.url.clone()))
}

/// The bucket and the keys of the claims of the backup `name`.
fn read_list(store: &Store, name: &str) -> Result<(String, Vec<ClaimKey>), BackupError> {
    let text = store.claim_list(name)?;
    let mut lines = text.lines();
    let url = lines.next().unwrap_or_default().to_owned();

    // Others may write to the destination, and must not get the claim of a node deleted.
    let is_own = |key: &ClaimKey| key.holder.starts_with(HOLDER) && key.holder.ends_with(name);
    let keys = lines.map(|line| ClaimKey::parse(line).filter(is_own)).collect::<Option<Vec<_>>>();
    keys.map(|keys| (url, keys)).ok_or_else(|| BackupError::Corrupt {
        file: format!("the list of the claims of {name}"),
        why: "it has an invalid line. m3ring bucket status lists the claims".to_owned(),
    })
}

/// The claims of the backup `name` that are not in `bucket`, a line each.
pub(crate) fn find_missing(
    store: &Store,
    bucket: &ObjectBucket,
    name: &str,
) -> Result<Vec<String>, BackupError> {
    let why = "so the objects of the backup may be deleted";
    if !store.claim_lists()?.iter().any(|listed| listed == name) {
        return Ok(vec![format!("the list of the claims of {name} is missing, {why}")]);
    }
    let keys = match read_list(store, name) {
        Err(error @ BackupError::Corrupt { .. }) => return Ok(vec![error.to_string()]),
        read => read?.1,
    };

    let mut missing = Vec::new();
    for key in keys.iter().map(ToString::to_string) {
        let (folder, file) = key.rsplit_once('/').expect("a key has folders");
        if !bucket.list(folder)?.contains_key(file) {
            missing.push(format!("the claim {key} is missing from {}, {why}", bucket.url));
        }
    }
    Ok(missing)
}

/// Fails if the bucket lacks their store, where a deletion would succeed and do nothing.
fn delete(buckets: BucketAccess<'_>, url: &str, keys: &[ClaimKey]) -> Result<(), BackupError> {
    let Some(first) = keys.first() else { return Ok(()) };
    let bucket = buckets.open(url, Some(first.store))?;
    for key in keys {
        if bucket.has_store(key.store)? {
            return bucket.delete_claim(keys);
        }
    }
    Err(BackupError::NoStore(bucket.url))
}

/// Deletes the claims of backups that were removed or have failed, or `only` those of one. Returns
/// a line for each that stays; the next call tries it again.
pub(crate) fn delete_unused(
    store: &Store,
    only: Option<&str>,
    buckets: BucketAccess<'_>,
) -> Result<Vec<String>, BackupError> {
    let mut names = store.claim_lists()?;
    names.retain(|name| only.is_none_or(|only| only == name));
    // Without the lock, a running backup would look like a failed one.
    if names.is_empty() || !store.try_lock()? {
        return Ok(Vec::new());
    }

    let backups = store.backups()?;
    // Each request to a bucket that does not respond takes long.
    let mut failures: BTreeMap<String, String> = BTreeMap::new();
    let mut notes = Vec::new();
    for name in names.iter().filter(|name| !backups.contains(name)) {
        let (url, keys) = match read_list(store, name) {
            Err(error @ BackupError::Corrupt { .. }) => {
                notes.push(error.to_string());
                continue;
            }
            read => read?,
        };

        store.confirm_lock()?;
        if !failures.contains_key(&url) {
            match delete(buckets, &url, &keys) {
                Ok(()) => store.remove_claim_list(name)?,
                Err(error) => drop(failures.insert(url.clone(), error.to_string())),
            }
        }
        if let Some(why) = failures.get(&url) {
            notes.extend(keys.iter().map(|key| {
                format!(
                    "a claim of {name} stays, and keeps its objects: {why}. The next prune tries \
                     again, or run m3ring bucket forget {key} --force --bucket '{url}'"
                )
            }));
        }
    }

    Ok(notes)
}
