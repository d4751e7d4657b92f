//! The storage of backups: a directory or a bucket.
//!
//! Both have the same layout (`FORMAT.md`): `files/` has each stored file under its identity,
//! `backups/` a manifest for each backup, and `unfinished` is there while a backup is made. The
//! parts below only know names and bytes. Always holds: one process at a time changes a
//! destination, and a manifest is there only if all of its files are.

mod dir;
mod lease;
mod s3;

use crate::destination::Destination;
use crate::error::BackupError;
use crate::identity::{Check, each_piece};
use crate::manifest::{self, Entry, FileId, Manifest};
use crate::throttle::Throttle;
use dir::Dir;
use m3_io::helper::{NewFile, Source};
use m3_metric::btree;
use m3_s3::Env;
use m3_s3::FailureCause;
use s3::S3;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;

/// The folder of stored files.
const FILES: &str = "files";
/// The folder of manifests.
const BACKUPS: &str = "backups";
/// A marker that exists during a backup, and after an interrupted one.
const UNFINISHED: &str = "unfinished";
/// Lists the stored files that `verify` found corrupt.
const SUSPECTS: &str = "damaged";
/// Before the name of a backup: the list of its claims.
const CLAIMS: &str = "claims-";

/// What a destination is opened for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only to read.
    Read,
    /// To add or remove backups, which one process does at a time.
    Change,
    /// Only to remove backups. The destination must exist, and may be full.
    Remove,
}

/// Takes the bytes of a file, piece by piece.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), BackupError>;
/// Gives the bytes of a file to a sink.
pub(crate) type Feed<'a> = &'a dyn Fn(Sink<'_>) -> Result<(), BackupError>;

/// A destination of backups.
#[derive(Debug)]
pub struct Store {
    place: String,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Dir(Dir),
    S3(Box<S3>),
}

impl Store {
    /// Opens the destination `place`: a directory, or `s3://BUCKET/PREFIX`, for which `env` has the
    /// usual variables.
    ///
    /// # Errors
    /// The destination is invalid, unreachable or locked, or there are no credentials.
    pub fn open(place: &str, access: Access, env: Env<'_>) -> Result<Self, BackupError> {
        let kind = match Destination::parse(place)? {
            Destination::S3 { bucket, prefix } => {
                Kind::S3(Box::new(S3::open(bucket, prefix, access, env)?))
            }
            Destination::Dir(path) => Kind::Dir(Dir::open(path, access)?),
        };
        Ok(Self { place: place.to_owned(), kind })
    }

    /// The destination as it was given.
    #[must_use]
    pub fn place(&self) -> &str {
        &self.place
    }

    /// How many files are read or written at once: a disk is fastest with one, and a network with
    /// several.
    pub(crate) const fn threads(&self) -> usize {
        match self.kind {
            Kind::Dir(_) => 1,
            Kind::S3(_) => s3::THREADS,
        }
    }

    /// Renews the lock if that is due. Long work calls this in between.
    pub(crate) fn keep_lock(&self) -> Result<(), BackupError> {
        match &self.kind {
            Kind::Dir(_) => Ok(()),
            Kind::S3(s3) => s3.keep_lock(),
        }
    }

    /// Checks at the destination that the lock, if this process took it, is still its own.
    pub(crate) fn confirm_lock(&self) -> Result<(), BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.confirm_lock(),
            Kind::S3(s3) => s3.confirm_lock(),
        }
    }

    /// Takes the destination's lock unless this process has it. Returns false if the lock is free,
    /// but the bucket is too full to store the lock file.
    pub(crate) fn try_lock(&self) -> Result<bool, BackupError> {
        match &self.kind {
            Kind::Dir(_) => Ok(true),
            Kind::S3(s3) => s3.try_lock(),
        }
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.list(folder),
            Kind::S3(s3) => s3.list(folder),
        }
    }

    fn has(&self, name: &str) -> Result<bool, BackupError> {
        Ok(self.list("")?.iter().any(|(found, _)| found == name))
    }

    fn get(&self, name: &str) -> Result<Vec<u8>, BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.get(name, manifest::BYTES_MAX),
            Kind::S3(s3) => s3.get(name, manifest::BYTES_MAX),
        }
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.put(name, bytes),
            Kind::S3(s3) => s3.put(name, bytes.to_vec()),
        }
    }

    fn remove(&self, names: &[String]) -> Result<(), BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.remove(names),
            Kind::S3(s3) => s3.remove(names),
        }
    }

    /// The stored files with their lengths, those of an unfinished backup included.
    pub(crate) fn files(&self) -> Result<BTreeMap<FileId, u64>, BackupError> {
        let found = self.list(FILES)?.into_iter();
        Ok(found.filter_map(|(name, bytes)| Some((name.parse().ok()?, bytes))).collect())
    }

    /// The names of all backups, in the order of their times.
    pub(crate) fn backups(&self) -> Result<Vec<String>, BackupError> {
        let mut names: Vec<_> = self.list(BACKUPS)?.into_iter().map(|(name, _)| name).collect();
        names.retain(|name| parse_name(name).is_some());
        names.sort_by(|a, b| parse_name(a).cmp(&parse_name(b)));
        Ok(names)
    }

    /// `name`, if there is such a backup.
    pub(crate) fn find(&self, name: &str) -> Result<String, BackupError> {
        let all = self.backups()?;
        let place = &self.place;
        let newest = all.last().ok_or_else(|| BackupError::NoBackup(place.to_owned()))?;
        if all.iter().any(|found| found == name) {
            return Ok(name.to_owned());
        }

        Err(BackupError::UnknownBackup {
            name: name.to_owned(),
            destination: place.to_owned(),
            newest: newest.clone(),
        })
    }

    /// The manifest of the backup `name`, unchecked.
    pub(crate) fn manifest_bytes(&self, name: &str) -> Result<Vec<u8>, BackupError> {
        self.get(&format!("{BACKUPS}/{name}"))
    }

    pub(crate) fn manifest(&self, name: &str) -> Result<Manifest, BackupError> {
        Manifest::decode(name, &self.manifest_bytes(name)?)
    }

    /// Adds the manifest of a backup, all of whose files are stored.
    pub(crate) fn add_backup(&self, name: &str, manifest: &Manifest) -> Result<(), BackupError> {
        if let Kind::Dir(dir) = &self.kind {
            dir.sync(FILES)?;
        }
        self.put(&format!("{BACKUPS}/{name}"), &manifest.encode())
    }

    /// Removes the manifest that this process has just added, even if it has lost the lock.
    pub(crate) fn withdraw_backup(&self, name: &str) -> Result<(), BackupError> {
        let name = format!("{BACKUPS}/{name}");
        match &self.kind {
            Kind::Dir(dir) => dir.remove(&[name]),
            Kind::S3(s3) => s3.remove_unlocked(&name),
        }
    }

    /// Removes manifests. Their files stay.
    pub(crate) fn remove_backups(&self, names: &[String]) -> Result<(), BackupError> {
        let names: Vec<_> = names.iter().map(|name| format!("{BACKUPS}/{name}")).collect();
        self.confirm_lock()?;
        self.remove(&names)
    }

    /// Removes stored files, and those that were begun and not finished.
    pub(crate) fn remove_files(&self, ids: &[FileId]) -> Result<(), BackupError> {
        let mut names: Vec<_> = ids.iter().map(file_name).collect();
        if let Kind::Dir(dir) = &self.kind {
            names.append(&mut dir.partial_files()?);
        }
        self.confirm_lock()?;
        self.remove(&names)
    }

    /// Marks the start of a backup. Returns whether an earlier one was interrupted, and may have
    /// left unreferenced files.
    pub(crate) fn begin(&self) -> Result<bool, BackupError> {
        let is_left = self.is_unfinished()?;
        self.put(UNFINISHED, b"A backup is being made, or one has not ended.\n")?;
        Ok(is_left)
    }

    /// Whether the store may hold files that no manifest lists, because a backup is running, or one
    /// has failed and its files are not removed yet. Completed backups are unaffected.
    pub(crate) fn is_unfinished(&self) -> Result<bool, BackupError> {
        self.has(UNFINISHED)
    }

    /// Marks that no unreferenced files are left.
    pub(crate) fn end(&self) -> Result<(), BackupError> {
        self.remove(&[UNFINISHED.to_owned()])
    }

    /// The names of the backups that may have claims, which protect objects in a node's bucket from
    /// garbage collection. Removed and failed backups are included.
    pub(crate) fn claim_lists(&self) -> Result<Vec<String>, BackupError> {
        let all = self.list("")?;
        let names = all.iter().filter_map(|(name, _)| name.strip_prefix(CLAIMS));
        Ok(names.filter(|name| parse_name(name).is_some()).map(str::to_owned).collect())
    }

    pub(crate) fn claim_list(&self, name: &str) -> Result<String, BackupError> {
        Ok(String::from_utf8_lossy(&self.get(&format!("{CLAIMS}{name}"))?).into_owned())
    }

    pub(crate) fn add_claim_list(&self, name: &str, text: &str) -> Result<(), BackupError> {
        self.put(&format!("{CLAIMS}{name}"), text.as_bytes())
    }

    pub(crate) fn remove_claim_list(&self, name: &str) -> Result<(), BackupError> {
        self.remove(&[format!("{CLAIMS}{name}")])
    }

    /// The stored files that `verify` found corrupt. The list is only a hint, and has no lock.
    pub(crate) fn suspects(&self) -> Result<BTreeSet<FileId>, BackupError> {
        let bytes = if self.has(SUSPECTS)? { self.get(SUSPECTS)? } else { Vec::new() };
        Ok(String::from_utf8_lossy(&bytes).lines().filter_map(|line| line.parse().ok()).collect())
    }

    pub(crate) fn add_suspects(
        &self,
        ids: impl Iterator<Item = FileId>,
    ) -> Result<(), BackupError> {
        let mut ids = btree::set(ids);
        if ids.is_empty() {
            return Ok(());
        }
        ids.append(&mut self.suspects()?);
        self.set_suspects(&ids)
    }

    /// Removes `ids`, and files that are no longer stored, from the list of files that `verify`
    /// found corrupt ([`Self::suspects`]).
    pub(crate) fn forget_suspects(&self, ids: &[FileId]) -> Result<(), BackupError> {
        if ids.is_empty() {
            return Ok(());
        }
        let mut left = self.suspects()?;
        let stored = self.files()?;
        left.retain(|id| !ids.contains(id) && stored.contains_key(id));
        self.set_suspects(&left)
    }

    fn set_suspects(&self, ids: &BTreeSet<FileId>) -> Result<(), BackupError> {
        if ids.is_empty() {
            return self.remove(&[SUSPECTS.to_owned()]);
        }
        self.put(SUSPECTS, ids.iter().map(|id| format!("{id}\n")).collect::<String>().as_bytes())
    }

    /// Whether the stored file of `entry` is a hard link to `from`, as in backups of version 1.
    /// That is no copy: corruption on the disk hits both.
    pub(crate) fn is_linked(&self, entry: &Entry, from: &Path) -> bool {
        matches!(&self.kind, Kind::Dir(dir) if dir.is_same_file(&file_name(&entry.id), from))
    }

    /// Stores the file `from`, which is that of `entry`, in place of any stored one.
    ///
    /// # Errors
    /// `Corrupt` if the file does not match `entry`.
    pub(crate) fn add_file(
        &self,
        from: &Path,
        entry: &Entry,
        throttle: &Throttle,
    ) -> Result<(), BackupError> {
        // An empty entry may be a placeholder that has no source file.
        if entry.bytes == 0 {
            return self.put(&file_name(&entry.id), b"");
        }
        self.add(entry, &|take| each_piece(&mut Source::open(from)?, throttle, take), throttle)
    }

    /// Stores the bytes that `from` produces as the file of `entry`, replacing any stored one.
    /// Fails with `Corrupt` if they do not match `entry`. `from` must limit its own read rate.
    pub(crate) fn add(
        &self,
        entry: &Entry,
        from: Feed<'_>,
        throttle: &Throttle,
    ) -> Result<(), BackupError> {
        match &self.kind {
            Kind::Dir(dir) => dir.add(&file_name(&entry.id), from, entry),
            Kind::S3(s3) => s3.add(&file_name(&entry.id), from, entry, throttle),
        }
    }

    /// Gives the bytes of the stored file of `entry` to `take`, unchecked.
    ///
    /// # Errors
    /// `Corrupt` if it is gone, or the disk cannot read it.
    pub(crate) fn read_file(
        &self,
        entry: &Entry,
        throttle: &Throttle,
        take: Sink<'_>,
    ) -> Result<(), BackupError> {
        let name = file_name(&entry.id);
        let read = match &self.kind {
            Kind::Dir(dir) => dir.read(&name, entry, throttle, take),
            Kind::S3(s3) => s3.read(&name, entry.bytes, throttle, take),
        };
        match read {
            Err(error) if error.is(FailureCause::Missing) => {
                Err(entry.corrupt("it is missing".to_owned()))
            }
            read => read,
        }
    }
}

fn file_name(id: &FileId) -> String {
    format!("{FILES}/{id}")
}

/// The time in the name of a backup, and its number among those of that second. `None` for the
/// name of any other file.
fn parse_name(name: &str) -> Option<(&str, u32)> {
    const SHAPE: &str = "0000-00-00T000000Z";
    let (time, rest) = name.split_at_checked(SHAPE.len())?;
    let fits = |(byte, shape): (u8, u8)| byte == shape || shape == b'0' && byte.is_ascii_digit();
    let digits = rest.strip_prefix('-').filter(|digits| !digits.starts_with('+'));
    let number = if rest.is_empty() { 1 } else { digits?.parse().ok()? };
    time.bytes().zip(SHAPE.bytes()).all(fits).then_some((time, number))
}

/// Writes a new file at `path`, if `from` has the content of `entry`.
pub(crate) fn write_checked(path: &Path, from: Feed<'_>, entry: &Entry) -> Result<(), BackupError> {
    let mut file = NewFile::create(path)?;
    let mut check = Check::new(entry);
    from(&mut |piece| {
        check.push(piece)?;
        Ok(file.write_all(piece)?)
    })?;

    check.finish()?;
    Ok(file.finish()?)
}
