//! Removes old backups of one data directory, and the files and claims that no backup needs.
//!
//! Manifests are removed first, so every file that a manifest lists exists even after a crash.
//! Always holds: a backup that lacks files does not count as kept, and the last intact copy of a
//! block file that is corrupt on the node stays, as does that of an object that the bucket lacks
//! and that of a lost commit log.

use crate::catalog::{Backup, Catalog, OTHER_DIRECTORIES};
use crate::error::BackupError;
use crate::identity::{Check, corrupt_block, object_copy, object_of};
use crate::manifest::{FileId, Kind, Manifest};
use crate::objects::{BucketAccess, claims};
use crate::store::Store;
use m3_metric::btree;
use m3_shard::block::ObjectRef;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupRetention {
    /// Keep this many of the newest; at least one.
    pub count: usize,
    /// Also keep all that are younger than this.
    pub age: Duration,
}

/// The result of a prune.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The backups that were removed, the oldest one first.
    pub removed: Vec<String>,
    /// Backups that stay although they are old or not this directory's, a line each.
    pub notes: Vec<String>,
    /// The claims of removed backups that could not be deleted, a line each.
    pub claims_left: Vec<String>,
    /// How many are left, of all data directories.
    pub kept: usize,
    /// Stored files that were removed.
    pub files: usize,
    /// The total size of the removed files.
    pub bytes: u64,
}

/// Removes the backups of the data directory with the id `directory` that `keep` does not retain at
/// `now_ns`. `store` must be open for changes, and `catalog` must have been read after opening it.
pub fn prune(
    store: &Store,
    catalog: &Catalog,
    directory: &str,
    keep: BackupRetention,
    now_ns: i64,
    buckets: BucketAccess<'_>,
) -> Result<Pruned, BackupError> {
    let has_manifests = !catalog.backups.is_empty() || !catalog.unreadable.is_empty();
    if !has_manifests && !store.is_unfinished()? && !store.files()?.is_empty() {
        return Err(BackupError::NoManifests(store.place().to_owned()));
    }

    let own = catalog.of(directory);
    let young_ns = now_ns.saturating_sub(i64::try_from(keep.age.as_nanos()).unwrap_or(i64::MAX));
    let mut lost = corrupt_blocks(store, own.last().copied())?;
    let mut claimed = Claimed::of(store, own.last().copied())?;
    let mut removed = Vec::new();
    let mut notes = Vec::new();
    let mut complete = 0;
    let mut next_lost_log = None;

    for backup in own.iter().rev() {
        let is_young = !keep.age.is_zero() && backup.taken_ns >= young_ns;
        let is_wanted = complete < keep.count.max(1) || is_young;
        complete += usize::from(backup.missing == 0);

        let block = take_intact(store, backup, &mut lost)?;
        if block.is_some() {
            // The intact file may be a stub, which only indexes an object in the bucket. So the
            // objects of this backup need a last copy too.
            claimed.add(Claimed::of(store, Some(backup))?);
        }
        let copies = claimed.take_copies(store, backup)?;
        let precedes_loss =
            backup.has_run && next_lost_log.is_some() && next_lost_log != backup.lost_log;
        next_lost_log = backup.lost_log;
        if is_wanted {
            continue;
        }

        let block = block.map(|path| format!("{path}, which is corrupt on the node"));
        let log = precedes_loss.then(|| "the commit log, of which the node has lost files".into());
        match block.or(log).or_else(|| claimed.find_lost(store, &copies, buckets)) {
            Some(what) => {
                notes.push(format!("{} stays: it has the last intact copy of {what}", backup.name));
            }
            None => removed.push(backup.name.clone()),
        }
    }

    removed.reverse();
    let others = catalog.backups.len() - own.len();
    if others > 0 {
        notes.push(format!("{others} backups of other data directories stay. {OTHER_DIRECTORIES}"));
    }

    notes.extend(catalog.unreadable.iter().map(|(name, why)| format!("{name} stays: {why}")));
    remove_all(store, removed, notes, buckets)
}

/// Removes the backup `name`, of any data directory. `store` is open for changes.
///
/// # Errors
/// There is no such backup, or the destination cannot be changed.
pub fn remove(store: &Store, name: &str, buckets: BucketAccess<'_>) -> Result<Pruned, BackupError> {
    remove_all(store, vec![store.find(name)?], Vec::new(), buckets)
}

fn remove_all(
    store: &Store,
    removed: Vec<String>,
    notes: Vec<String>,
    buckets: BucketAccess<'_>,
) -> Result<Pruned, BackupError> {
    store.remove_backups(&removed)?;
    let (files, bytes) = sweep(store)?;
    if store.try_lock()? {
        store.end()?;
    }

    let claims_left = claims::delete_unused(store, None, buckets)?;
    Ok(Pruned { removed, notes, claims_left, kept: store.backups()?.len(), files, bytes })
}

/// The objects of the newest backup whose samples no backup that was examined so far has.
#[derive(Default)]
struct Claimed {
    /// `None` if that backup is self-contained, so that it lacks only objects that were lost.
    url: Option<String>,
    objects: BTreeSet<ObjectRef>,
}

impl Claimed {
    fn of(store: &Store, newest: Option<&Backup>) -> Result<Self, BackupError> {
        let Some(newest) = newest else { return Ok(Self::default()) };
        let Manifest { bucket, objects, .. } = store.manifest(&newest.name)?;
        Ok(Self { url: bucket, objects })
    }

    fn add(&mut self, older: Self) {
        self.url = self.url.take().or(older.url);
        self.objects.extend(older.objects);
    }

    /// Removes from `self` and returns the bucket's objects whose samples `backup` may contain
    /// itself: as a copy of the object, or in block files from before the object was uploaded.
    fn take_copies(
        &mut self,
        store: &Store,
        backup: &Backup,
    ) -> Result<BTreeSet<ObjectRef>, BackupError> {
        if self.objects.is_empty() {
            return Ok(BTreeSet::new());
        }

        let Manifest { files, objects, .. } = store.manifest(&backup.name)?;
        let copied = btree::set(files.iter().filter_map(|file| object_of(&file.path)));
        let has_samples = |one: &ObjectRef| copied.contains(&one.id) || !objects.contains(one);
        Ok(self.objects.extract_if(.., has_samples).collect())
    }

    /// Checks that `objects` can be read intact from the bucket. Returns `None` if they can, and
    /// otherwise a description of the samples that may be lost.
    fn find_lost(
        &self,
        store: &Store,
        objects: &BTreeSet<ObjectRef>,
        buckets: BucketAccess<'_>,
    ) -> Option<String> {
        let first = objects.first()?.id;
        let Some(url) = &self.url else {
            return Some(format!("the samples of {first}, which later backups lack"));
        };

        let read = buckets.open(url, Some(first.store)).and_then(|bucket| {
            objects.iter().try_for_each(|object| {
                let copy = object_copy(*object);
                let mut check = Check::new(&copy);
                bucket.read(*object, &mut |piece| store.keep_lock().and(check.push(piece)))?;
                check.finish()
            })
        });
        read.err().map(|error| format!("samples that cannot be read from the bucket ({error})"))
    }
}

/// The paths of the block files that are corrupt in `backup`.
fn corrupt_blocks(store: &Store, backup: Option<&Backup>) -> Result<BTreeSet<String>, BackupError> {
    let Some(backup) = backup else { return Ok(BTreeSet::new()) };
    let files = store.manifest(&backup.name)?.files;
    Ok(files.iter().filter_map(corrupt_block).map(str::to_owned).collect())
}

/// Removes from `lost` the block files that `backup` has intact. Returns one of them.
fn take_intact(
    store: &Store,
    backup: &Backup,
    lost: &mut BTreeSet<String>,
) -> Result<Option<String>, BackupError> {
    if lost.is_empty() {
        return Ok(None);
    }
    let mut files = store.manifest(&backup.name)?.files;
    files.retain(|file| file.id.kind == Kind::Block && lost.remove(&file.path));
    Ok(files.pop().map(|file| file.path))
}

/// Removes the stored files that no backup needs. Returns how many, and their bytes.
///
/// # Errors
/// Nothing is removed if a manifest has a later version, because its files are unknown.
pub(crate) fn sweep(store: &Store) -> Result<(usize, u64), BackupError> {
    let mut files = 0;
    let mut bytes = 0;
    let (mut names, mut unused) = find_unused(store)?;

    // A full bucket cannot store the lock. Files are removed one by one, largest first, until it
    // can; each removal first checks that no other process has the lock or has added a backup.
    loop {
        let is_locked = store.try_lock()?;
        if store.backups()? != names {
            (names, unused) = find_unused(store)?;
        }

        let count = if is_locked { unused.len() } else { unused.len().min(1) };
        let ids: Vec<_> = unused.iter().take(count).map(|(id, _)| *id).collect();
        store.remove_files(&ids)?;
        files += count;
        bytes += unused.drain(..count).map(|(_, bytes)| bytes).sum::<u64>();
        if unused.is_empty() {
            return Ok((files, bytes));
        }
    }
}

/// Stored files with their lengths in bytes.
type SizedFiles = Vec<(FileId, u64)>;

/// The names of all backups, and the stored files that none of them needs, the largest first.
fn find_unused(store: &Store) -> Result<(Vec<String>, SizedFiles), BackupError> {
    let mut stored = store.files()?;
    let names = store.backups()?;
    for name in &names {
        let bytes = store.manifest_bytes(name)?;
        let manifest = match Manifest::decode(name, &bytes) {
            Err(BackupError::Corrupt { .. }) => Manifest::salvage(&bytes),
            decoded => decoded?,
        };
        for file in manifest.files {
            stored.remove(&file.id);
        }
    }

    let mut unused: Vec<_> = stored.into_iter().collect();
    unused.sort_by_key(|(_, bytes)| Reverse(*bytes));
    Ok((names, unused))
}
