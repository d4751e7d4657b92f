//! Makes a backup of a directory that does not change.
//!
//! First each file gets its identity, which reads little of a block file. Files that the
//! destination already has are verified. Then the missing and corrupt ones are stored, and finally
//! the manifest. The objects of stubs are claimed and checked before any file is stored.
//!
//! Always holds: a backup is reported as successful only if all of its files were there, and the
//! destination was still locked, after its manifest was written.

use crate::catalog::Catalog;
use crate::error::BackupError;
use crate::identity::{QUARANTINED, corrupt_block, empty, identify, identify_bytes, object_of};
use crate::manifest::{Entry, Kind, Manifest, Origin};
use crate::objects::{BucketAccess, Needed, claims};
use crate::origin::{COPY, DirectoryId};
use crate::prune;
use crate::source::{Contents, epoch_holder};
use crate::store::Store;
use crate::throttle::Throttle;
use crate::verify::{check_there, find_corrupt, recheck};
use m3_io::helper::{self, Source};
use m3_metric::Timestamp;
use m3_metric::btree;
use m3_s3::Env;
use m3_shard::block;
use m3_shard::register::NamespaceFile;
use m3_shard::register::missing::LOST_LOG_FILE;
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;

/// The time, origin and extent of a new backup.
#[derive(Clone, Debug)]
pub struct BackupInfo {
    /// The backup has all samples stored before this time, in nanoseconds since 1970.
    pub taken_ns: i64,
    /// The version of the program.
    pub program: String,
    /// The data directory.
    pub id: DirectoryId,
    /// Its names.
    pub origin: Origin,
    /// Whether the objects of stubs are copied instead of claimed.
    pub with_objects: bool,
    /// The block files that the directory should have and lacks. The backup marks them as a node
    /// does, so that a prune keeps their last copy and a restored node warns of them.
    pub missing_blocks: Vec<NamespaceFile>,
    /// Whether commit logs are missing that no start has recorded as lost yet.
    pub lacks_log: bool,
}

/// The result of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupReport {
    pub name: String,
    /// The id of its data directory.
    pub directory: String,
    pub files: usize,
    /// The total size of those files.
    pub bytes: u64,
    /// The number of files that were newly stored.
    pub new_files: usize,
    /// The total size of the new files.
    pub new_bytes: u64,
    /// Bytes that earlier backups stored and that were not read back this time.
    pub unchecked_bytes: u64,
    /// Files whose stored copies were corrupt, and were stored again.
    pub repaired: Vec<String>,
    /// Files that are corrupt in the data directory, and so in the backup.
    pub corrupt: Vec<String>,
    /// Block files that the node has quarantined.
    pub quarantined: Vec<String>,
    /// The objects that are missing or corrupt in the bucket and have no copy, a line each.
    pub lost_objects: Vec<String>,
    /// The URL of the bucket that a restore needs.
    pub bucket: Option<String>,
    /// Backups at the destination that are not known to be of this data directory.
    pub foreign_backups: usize,
}

impl BackupReport {
    /// Whether the backup has met no corrupt file and no lost object.
    #[must_use]
    pub const fn is_intact(&self) -> bool {
        self.corrupt.is_empty() && self.lost_objects.is_empty()
    }
}

/// Makes a backup of the data directory `dir` in `store`, which must be open for changes. `env` has
/// the environment variables for the bucket to which the node has moved old blocks, if any.
///
/// # Errors
/// Earlier backups are unaffected.
pub fn take(
    store: &Store,
    dir: &Path,
    moment: BackupInfo,
    throttle: &Throttle,
    env: Env<'_>,
) -> Result<BackupReport, BackupError> {
    let is_left = store.begin()?;
    let name = new_name(store, moment.taken_ns)?;
    let taken = take_as(store, (dir, &name), moment, throttle, env);
    if taken.is_ok()
        && let Err(error) = clean_up(store, is_left)
    {
        tracing::warn!(%error, "the backup succeeded, but unused files could not be removed");
    }

    if is_left || taken.is_err() {
        let buckets = BucketAccess { env, configured: "" };
        match claims::delete_unused(store, taken.is_err().then_some(&*name), buckets) {
            Ok(left) => left.iter().for_each(|line| tracing::warn!("{line}")),
            Err(error) => tracing::debug!(%error, "unused claims stay until the next prune"),
        }
    }
    taken
}

fn take_as(
    store: &Store,
    (dir, name): (&Path, &str),
    moment: BackupInfo,
    throttle: &Throttle,
    env: Env<'_>,
) -> Result<BackupReport, BackupError> {
    let contents = Contents::of(dir)?;
    let mut files = identify_all(store, dir, &contents, throttle)?;
    mark_missing(&mut files, &moment);

    let catalog = Catalog::read(store)?;
    if catalog.backups.is_empty() {
        // A mistyped path, or a disk that is not mounted, looks like this.
        tracing::info!("the destination has no earlier backups: this one stores everything");
    }

    let origin = origin_at(&catalog, &moment);
    let mut needed = Needed::find(dir, &files, env)?;
    let bucket =
        if moment.with_objects { None } else { claims::write(store, &needed, (name, &origin))? };
    files.append(&mut needed.check(moment.with_objects)?);

    let directory = origin.directory.clone();
    let before = catalog.of(&directory).pop();
    let there = store.files()?;
    let mut seen = BTreeSet::new();
    let distinct = files.iter().filter(|file| seen.insert(file.id)).cloned();
    let (reused, mut missing): (Vec<_>, Vec<_>) = distinct.partition(|file| {
        check_there(&there, file).is_ok() && !store.is_linked(file, &dir.join(&file.path))
    });
    let checked = recheck(store, reused, before.and_then(|before| before.checked), throttle)?;
    missing.extend(checked.corrupt_files.iter().cloned());

    let as_they_are = store_all(store, dir, &missing, throttle)?;
    for entry in files.iter_mut().chain(&mut missing) {
        if let Some(stored) = as_they_are.iter().find(|stored| stored.path == entry.path) {
            entry.clone_from(stored);
        }
    }

    let lost = find_corrupt(store, &missing, |file| match object_of(&file.path) {
        Some(id) => needed.copy(store, (id, file), throttle),
        None => Ok(()),
    })?;
    let is_stored = |file: &Entry| lost.iter().all(|(copy, _)| copy.id != file.id);
    files.retain(is_stored);
    missing.retain(is_stored);
    if Contents::of(dir)?.files != contents.files {
        return Err(BackupError::SourceChanged(dir.to_owned()));
    }

    files.sort_by(|a, b| a.path.cmp(&b.path));
    let manifest = Manifest {
        taken_ns: moment.taken_ns,
        program: moment.program,
        generation: moment.id.generations.last().cloned(),
        origin: Some(origin),
        number: before.map_or(0, |before| before.number).saturating_add(1),
        checked: checked.last,
        bucket,
        objects: needed.objects,
        files,
    };
    commit(store, name, &manifest)?;
    if let Err(error) = store.forget_suspects(&checked.settled) {
        tracing::warn!(%error, "the next backup reads the repaired files back again");
    }

    // Backups of format version 1 name no data directory, and are attributed to that of a later
    // backup with the same block files. So read the catalog again, now with the new backup.
    let is_mixed = catalog.backups.iter().any(|one| one.directory != directory);
    let all = if is_mixed { Catalog::read(store).unwrap_or(catalog) } else { catalog };
    let repaired = checked.corrupt_files.into_iter().filter(is_stored).map(|file| file.path);

    Ok(BackupReport {
        name: name.to_owned(),
        unchecked_bytes: checked.unchecked_bytes,
        lost_objects: lost.iter().map(|(_, why)| why.clone()).collect(),
        foreign_backups: all.backups.len() - all.of(&directory).len(),
        directory,
        ..report(&manifest, &missing, repaired, needed.corrupt_stubs)
    })
}

fn identify_all(
    store: &Store,
    dir: &Path,
    contents: &Contents,
    throttle: &Throttle,
) -> Result<Vec<Entry>, BackupError> {
    for path in &contents.foreign {
        tracing::warn!(path, "is not in the backup: it cannot be a file of a node");
    }

    let mut files = Vec::new();
    for (path, _) in &contents.files {
        store.keep_lock()?;
        files.push(identify(dir, path, throttle)?);
    }

    files.extend(epoch_holder(dir));
    Ok(files)
}

/// Adds to `files` an empty marker file for each missing block file, and one for missing commit
/// logs. A node would create the same markers at its next start.
fn mark_missing(files: &mut Vec<Entry>, moment: &BackupInfo) {
    files.extend(moment.missing_blocks.iter().map(|(namespace, name)| {
        let path = block::directory(Path::new(BLOCKS_DIR), *namespace).join(name.corrupt_name());
        empty(path.display().to_string())
    }));

    if moment.lacks_log {
        files.retain(|file| file.path != LOST_LOG_FILE);
        files.push(empty(LOST_LOG_FILE.to_owned()));
    }
}

/// What a report says about the files of a backup.
fn report(
    manifest: &Manifest,
    new: &[Entry],
    repaired: impl Iterator<Item = String>,
    corrupt_stubs: Vec<String>,
) -> BackupReport {
    let corrupt_files = manifest.files.iter().filter(|file| corrupt_block(file).is_some());
    // Report a corrupt stub (the local index of an object in the bucket) even if an earlier backup
    // has stored it intact, since this backup does not include the stub's object.
    let paths = btree::set(corrupt_files.map(|file| file.path.clone()).chain(corrupt_stubs));
    let (quarantined, corrupt): (Vec<_>, Vec<_>) =
        paths.into_iter().partition(|path| path.ends_with(QUARANTINED));

    BackupReport {
        files: manifest.files.len(),
        bytes: manifest.bytes(),
        new_files: new.len(),
        new_bytes: new.iter().map(|file| file.bytes).sum(),
        bucket: manifest.bucket.clone(),
        repaired: repaired.filter(|path| !corrupt.contains(path)).collect(),
        corrupt,
        quarantined,
        ..BackupReport::default()
    }
}

/// The origin of a new backup, with the id that its data directory has at this destination. That
/// differs from the directory's own id if a copy of the directory has also made backups here.
fn origin_at(catalog: &Catalog, moment: &BackupInfo) -> Origin {
    let directory = catalog.directory_of(&moment.id);
    if directory == moment.origin.directory {
        return moment.origin.clone();
    }
    Origin { directory, restored_from: Some(COPY.to_owned()), ..moment.origin.clone() }
}

/// Writes the manifest.
fn commit(store: &Store, name: &str, manifest: &Manifest) -> Result<(), BackupError> {
    let is_complete = || {
        store.confirm_lock()?;
        let there = store.files()?;
        manifest.files.iter().try_for_each(|file| check_there(&there, file))
    };
    is_complete()?;

    store.add_backup(name, manifest)?;

    // Check again: this process may have been suspended until its lock expired, and a prune may
    // have removed files meanwhile.
    if let Err(error) = is_complete() {
        // Ignore a failure: if the manifest stays, `list` and `verify` report its missing files.
        let _ = store.withdraw_backup(name);
        return Err(error);
    }
    Ok(())
}

fn clean_up(store: &Store, is_left: bool) -> Result<(), BackupError> {
    if is_left {
        prune::sweep(store)?;
    }
    store.end()
}

/// Stores `files` of `dir` in the backup. A block file that is corrupt on disk is stored as it is,
/// since most of its samples can be read, under a new id computed from its actual bytes. Returns
/// the entries of those corrupt files.
fn store_all(
    store: &Store,
    dir: &Path,
    files: &[Entry],
    throttle: &Throttle,
) -> Result<Vec<Entry>, BackupError> {
    let corrupt = Mutex::new(Vec::new());
    let local: Vec<_> = files.iter().filter(|file| object_of(&file.path).is_none()).collect();
    helper::each(store.threads(), &local, |file| {
        let from = dir.join(&file.path);
        match store.add_file(&from, file, throttle) {
            Err(BackupError::Corrupt { .. }) if file.id.kind == Kind::Block => {
                let as_it_is = identify_bytes(Source::open(&from)?, &file.path, throttle)?;
                store.add_file(&from, &as_it_is, throttle)?;
                corrupt.lock().expect("nothing panics meanwhile").push(as_it_is);
                Ok(())
            }
            done => done,
        }
    })?;
    Ok(corrupt.into_inner().expect("nothing panicked"))
}

/// A name for a backup of that moment, so that names are in the order of their times.
fn new_name(store: &Store, taken_ns: i64) -> Result<String, BackupError> {
    // Also avoid the name of a failed backup that has left claims (lists of needed objects) in the
    // bucket, or they would be mistaken for the new backup's.
    let there = [store.backups()?, store.claim_lists()?].concat();
    let time = Timestamp(taken_ns).second().to_string().replace(':', "");
    let others = (2..).map(|number| format!("{time}-{number}"));
    let free = std::iter::once(time.clone()).chain(others).find(|name| !there.contains(name));
    Ok(free.unwrap_or(time))
}
