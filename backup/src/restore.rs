//! Restores a backup into a data directory.
//!
//! Every byte is verified as it is copied. A marker file says that the directory is incomplete; it
//! is removed last, and no node starts while it exists. A corrupt file does not stop the others
//! from being restored, but the marker then stays unless the operator has accepted a partial
//! restore.

use crate::catalog::{Catalog, UNKNOWN};
use crate::error::BackupError;
use crate::identity::{QUARANTINED, block_of, corrupt_block};
use crate::manifest::{Entry, FileId, Kind, Manifest};
use crate::objects::restore::RestoredStubs;
use crate::origin::DirectoryId;
use crate::source::{NODE_DIRS, consequence, is_left_out, is_segment};
use crate::store::Store;
use crate::throttle::Throttle;
use crate::verify::{check_there, find_corrupt, read_checked};
use m3_bucket::directory::RECORD_FILE;
use m3_io::blocking::{self, LOCK_FILE};
use m3_io::helper::{self, NewFile, sync_dir};
use m3_metric::btree;
use m3_s3::Env;
use m3_shard::register::missing::LOST_LOG_FILE;
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The marker file of an incomplete restore.
pub const RESTORING: &str = "restoring";
/// Bytes of [`RESTORING`].
const NOTE_BYTES_MAX: u64 = 4096;
const LOST_LOG: &str = "commit logs were missing on the node; recent samples may be missing, unless \
    an older backup has them";

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreRequest<'a> {
    /// The backup; the newest one if that is unambiguous.
    pub name: Option<&'a str>,
    /// Whether only some of the block files are wanted.
    pub is_selective: bool,
    /// Whether to accept the intact files of a corrupt backup.
    pub accepts_partial: bool,
    /// The URL where the objects of its stubs are now; by default that in the backup.
    pub bucket: Option<&'a str>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The backup's name.
    pub name: String,
    /// The new id of the data directory, which is the holder of its claims.
    pub directory: String,
    /// The moment up to which there are samples.
    pub taken_ns: i64,
    /// Files that were restored intact.
    pub files: usize,
    /// The total size of those files.
    pub bytes: u64,
    /// What is corrupt and what follows from that, a line each. The restore is partial if any is.
    pub losses: Vec<String>,
    /// The URL of the bucket that the node needs, if the directory has stubs.
    pub bucket: Option<String>,
    /// Whether a node that does not run as root may be unable to use the files.
    pub may_need_chown: bool,
}

/// Restores a backup into `dir`, which is new or empty.
///
/// A selective restore first restores everything but the block files, and then calls `choose` with
/// `dir`. That returns the wanted directories of block files (one for each namespace), and removes
/// the other namespaces from the files that are already restored.
///
/// # Errors
/// The directory is in use, the choice is ambiguous, or the backup is corrupt. What was restored
/// stays, and no node starts on it. Repeating the call resumes the restore.
pub fn restore(
    store: &Store,
    wanted: RestoreRequest<'_>,
    dir: &Path,
    choose: impl FnOnce(&Path) -> Result<BTreeSet<String>, BackupError>,
    env: Env<'_>,
) -> Result<Restored, BackupError> {
    let name = match wanted.name {
        Some(name) => store.find(name)?,
        None => Catalog::read(store)?.newest()?.name.clone(),
    };
    let (manifest, mut losses) = read_manifest(store, &name, wanted.accepts_partial)?;
    let there = store.files()?;
    helper::create_top_dir(dir)?;
    let note = format!("the backup {name} of {}\n", store.place());
    let is_begun = check_empty(dir, &note)?;
    helper::ensure_file(&dir.join(LOCK_FILE))?;
    let _lock = blocking::lock_dir(dir).map_err(BackupError::Lock)?;
    helper::write_file(&dir.join(RESTORING), note.as_bytes())?;
    sync_dir(dir)?;

    let files = manifest.files.iter().filter(|file| !is_left_out(&file.path));
    let files = files.filter(|file| file.path != LOST_LOG_FILE).cloned();
    let (blocks, others): (Vec<_>, Vec<_>) =
        files.partition(|file| file.path.starts_with(&format!("{BLOCKS_DIR}/")));
    let mut corrupt = fetch(store, &there, &others, dir)?;
    let chosen = wanted.is_selective.then(|| choose(dir)).transpose();
    // If `choose` fails and a restored file is corrupt, report the corruption too: a corrupt KV
    // store would explain why a namespace is not found.
    let chosen = chosen.map_err(|error| match corrupt.first() {
        Some((_, why)) => {
            BackupError::AfterCorruption { error: Box::new(error), corruption: why.clone() }
        }
        None => error,
    })?;
    let is_wanted = |file: &Entry| {
        let directory = file.path.split('/').nth(1).unwrap_or_default();
        file.path == RECORD_FILE || chosen.as_ref().is_none_or(|chosen| chosen.contains(directory))
    };
    let (blocks, unwanted): (Vec<_>, Vec<_>) = blocks.into_iter().partition(is_wanted);
    if is_begun {
        // An earlier, unfinished attempt may have restored namespaces that are not wanted now.
        unwanted.iter().try_for_each(|file| remove_restored(dir, &file.path))?;
    }
    corrupt.append(&mut fetch(store, &there, &blocks, dir)?);
    losses.extend(corrupt.iter().map(|(file, why)| format!("{why}; {}", consequence(&file.path))));

    let all = || others.iter().chain(&blocks);
    let intact = || all().filter(|file| corrupt.iter().all(|(bad, _)| bad.path != file.path));
    let id = DirectoryId::new(None)?;
    let mut stubs = RestoredStubs::new(dir, wanted.bucket);
    stubs.provide((store, &manifest), intact(), &id.id, env).inspect_err(|_| stubs.abandon())?;
    losses.append(&mut stubs.losses);
    if !losses.is_empty() && !wanted.accepts_partial {
        stubs.abandon();
        return Err(unfinished(&name, &losses));
    }

    stubs.substitute()?;
    corrupt.iter().try_for_each(|(file, _)| substitute(store, &there, file, dir))?;
    losses.extend(all().filter_map(corrupt_block).map(|path| {
        format!(
            "{path} was corrupt on the node; {}, unless an older backup has it",
            consequence(path)
        )
    }));
    if manifest.files.iter().any(|file| file.path == LOST_LOG_FILE && file.bytes == 0) {
        losses.push(LOST_LOG.to_owned());
    }
    let original = manifest.origin.as_ref().map_or(UNKNOWN, |origin| &origin.directory);
    let is_whole = losses.is_empty() && !wanted.is_selective;
    let parent = if is_whole { format!("{original}/{name}") } else { "partial".to_owned() };
    let id = DirectoryId { restored_from: Some(parent), ..id };
    let may_need_chown = finish(dir, &id)?;

    Ok(Restored {
        name,
        directory: id.id,
        taken_ns: manifest.taken_ns,
        files: intact().count(),
        bytes: intact().map(|file| file.bytes).sum(),
        losses,
        bucket: stubs.url,
        may_need_chown,
    })
}

/// Removes the restored file at `path`. If that is a stub (the local index of an object in a
/// bucket), also removes the full block file that the restore may have replaced it with.
fn remove_restored(dir: &Path, path: &str) -> Result<(), BackupError> {
    let file = dir.join(path);
    if let Some((_, name)) = block_of(path).filter(|(_, name)| name.is_stub()) {
        helper::remove(&file.with_file_name(name.downloaded().file_name()))?;
    }
    Ok(helper::remove(&file)?)
}

/// Lets a node start on `dir`. Returns [`Restored::may_need_chown`].
fn finish(dir: &Path, id: &DirectoryId) -> Result<bool, BackupError> {
    id.write(dir)?;
    let owner = helper::metadata(&dir.join(RESTORING))?.uid();
    let may_need_chown = owner == 0 || owner != helper::metadata(dir)?.uid();

    helper::remove(&dir.join(RESTORING))?;
    sync_dir(dir)?;
    Ok(may_need_chown)
}

/// Reads the manifest of the backup `name`. If it is corrupt and the caller `accepts_partial`,
/// returns its readable part, and a message for the user that files may be missing.
fn read_manifest(
    store: &Store,
    name: &str,
    accepts_partial: bool,
) -> Result<(Manifest, Vec<String>), BackupError> {
    let bytes = store.manifest_bytes(name)?;
    let error = match Manifest::decode(name, &bytes) {
        Err(error @ BackupError::Corrupt { .. }) => error,
        decoded => return decoded.map(|manifest| (manifest, Vec::new())),
    };
    let salvaged = Manifest::salvage(&bytes);
    let losses = vec![format!("{error}; files may be missing")];
    match salvaged.files.len() {
        0 => Err(error),
        _ if accepts_partial => Ok((salvaged, losses)),
        _ => Err(unfinished(name, &losses)),
    }
}

fn unfinished(name: &str, losses: &[String]) -> BackupError {
    BackupError::Incomplete { name: name.to_owned(), losses: losses.to_vec() }
}

/// Writes a substitute for the corrupt `file`, so that the node can serve the rest and warn its
/// clients.
fn substitute(
    store: &Store,
    there: &BTreeMap<FileId, u64>,
    file: &Entry,
    dir: &Path,
) -> Result<(), BackupError> {
    let path = dir.join(&file.path);
    if block_of(&file.path).is_some() {
        // An empty file with this suffix marks the block file as corrupt, so that queries which
        // lack its samples carry a warning.
        helper::write_file(&dir.join(format!("{}{QUARANTINED}", file.path)), b"")?;
    } else if let Some(&bytes) = there.get(&file.id).filter(|_| is_segment(&file.path)) {
        // Each commit log frame has its own checksum, and replay skips the corrupt ones.
        let mut new = NewFile::create(&path)?;
        let stored = Entry { bytes, ..file.clone() };
        match store.read_file(&stored, &Throttle::default(), &mut |piece| Ok(new.write_all(piece)?))
        {
            Ok(()) | Err(BackupError::Corrupt { .. }) => new.finish()?,
            Err(error) => return Err(error),
        }
    }
    Ok(sync_dir(path.parent().unwrap_or(dir))?)
}

/// Checks that `dir` is empty, or has an unfinished restore whose `RESTORING` file contains `note`,
/// and so is of the same backup. Returns true in the second case.
fn check_empty(dir: &Path, note: &str) -> Result<bool, BackupError> {
    let is_nothing = |name: &str| {
        [LOCK_FILE, "lost+found"].contains(&name)
            || name.starts_with('.')
            || name.strip_suffix(helper::PARTIAL) == Some(RESTORING)
    };

    // A node's own subdirectories may exist already if they are empty, since each may be the mount
    // point of another disk, or a link to one.
    let is_prepared = |name: &str| {
        let inside = || blocking::list_dir(dir.join(name));
        NODE_DIRS.contains(&name)
            && inside().is_ok_and(|inside| inside.iter().all(|entry| is_nothing(&entry.name)))
    };

    let entries = blocking::list_dir(dir)?;
    let other = entries.iter().find(|entry| !is_nothing(&entry.name) && !is_prepared(&entry.name));
    let Some(other) = other else { return Ok(false) };
    let dir = dir.to_owned();
    match blocking::read_file(dir.join(RESTORING), NOTE_BYTES_MAX) {
        Ok(found) if found == note.as_bytes() => Ok(true),
        Ok(found) => {
            let backup = String::from_utf8_lossy(&found).trim().to_owned();
            Err(BackupError::OtherRestore { dir, backup })
        }
        Err(_) => Err(BackupError::TargetNotEmpty { dir, entry: other.name.clone() }),
    }
}

/// Restores files, durably. Returns those that are corrupt, with the reason.
fn fetch(
    store: &Store,
    there: &BTreeMap<FileId, u64>,
    files: &[Entry],
    dir: &Path,
) -> Result<Vec<(Entry, String)>, BackupError> {
    let folders = btree::set(files.iter().filter_map(|f| Path::new(&f.path).parent()));
    folders.iter().try_for_each(|folder| helper::create_dirs(dir, folder))?;

    let corrupt = find_corrupt(store, files, |file| {
        let path = dir.join(&file.path);
        // A block file gets its final name only after it is verified. So one that an earlier
        // attempt has left under that name need not be fetched again.
        let is_done = || helper::metadata(&path).is_ok_and(|found| found.len() == file.bytes);
        if file.id.kind == Kind::Block && is_done() {
            return Ok(());
        }

        check_there(there, file)?;
        let mut new = NewFile::create(&path)?;
        read_checked(store, file, &Throttle::default(), |piece| Ok(new.write_all(piece)?))?;
        Ok(new.finish()?)
    })?;

    folders.iter().try_for_each(|folder| sync_dir(&dir.join(folder)))?;
    Ok(corrupt)
}
