//! Backups in a directory, on the node's disk or on another one.
//!
//! Every file is copied. A hard link or a reflink would share its blocks with the node's file, and
//! one flipped bit would then be in the node and in all of its backups.

use super::{Access, BACKUPS, FILES, Feed, Sink, write_checked};
use crate::error::{BackupError, DestinationError};
use crate::identity::each_piece;
use crate::manifest::{Entry, FileId};
use crate::throttle::Throttle;
use m3_io::blocking::{self, DirLock, LOCK_FILE};
use m3_io::helper::{self, Source};
use m3_io::{IoError, helper::sync_dir};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What file systems, network shares and file managers leave in a directory that is empty.
const CLUTTER: [&str; 5] = ["lost+found", "desktop.ini", "Thumbs.db", "@eaDir", "#recycle"];

#[derive(Debug)]
pub(super) struct Dir {
    path: PathBuf,
    /// The lock, and the identity of its file.
    lock: Option<(DirLock, (u64, u64))>,
}

impl Dir {
    pub(super) fn open(path: &Path, access: Access) -> Result<Self, BackupError> {
        let shown = path.display().to_string();
        if access == Access::Change {
            helper::create_top_dir(path)?;
            check_unused(path)?;
        } else if let Err(error) = blocking::list_dir(path.join(BACKUPS)) {
            let is_none = [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind());
            return Err(if is_none { BackupError::NoBackup(shown) } else { error.into() });
        }

        if access == Access::Read {
            return Ok(Self { path: path.to_owned(), lock: None });
        }

        helper::ensure_file(&path.join(LOCK_FILE))?;
        let lock = blocking::lock_dir(path).map_err(|error| match error {
            IoError::DirLocked { holder, .. } => BackupError::Busy {
                place: shown,
                holder: holder.map_or("unknown".to_owned(), |pid| format!("process {pid}")),
            },
            other => BackupError::Lock(other),
        })?;
        let file = file_number(lock.path())?;

        for folder in [BACKUPS, FILES] {
            helper::create_dirs(path, Path::new(folder))?;
        }

        Ok(Self { path: path.to_owned(), lock: Some((lock, file)) })
    }

    /// A lock on a file that was removed excludes no other process.
    pub(super) fn confirm_lock(&self) -> Result<(), BackupError> {
        match &self.lock {
            Some((lock, file)) if file_number(lock.path()).ok() != Some(*file) => {
                Err(BackupError::LockRemoved(lock.path().to_owned()))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn is_same_file(&self, name: &str, other: &Path) -> bool {
        let stored = file_number(&self.path.join(name));
        stored.is_ok_and(|stored| file_number(other).is_ok_and(|other| other == stored))
    }

    /// The names of the files that killed backups had begun to store.
    pub(super) fn partial_files(&self) -> Result<Vec<String>, BackupError> {
        let is_partial = |name: &String| {
            name.strip_suffix(helper::PARTIAL).is_some_and(|id| id.parse::<FileId>().is_ok())
        };
        let names = self.list(FILES)?.into_iter().map(|(name, _)| name);
        Ok(names.filter(is_partial).map(|name| format!("{FILES}/{name}")).collect())
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BackupError> {
        let entries = blocking::list_dir(self.path.join(folder))?;
        let files = entries.into_iter().filter(|entry| !entry.is_dir);
        Ok(files.map(|entry| (entry.name, entry.len)).collect())
    }

    pub(super) fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, BackupError> {
        Ok(blocking::read_file(self.path.join(name), bytes_max)?)
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let path = self.path.join(name);
        helper::write_file(&path, bytes)?;
        Ok(sync_dir(path.parent().unwrap_or(&self.path))?)
    }

    /// Removes files of one folder, durably.
    pub(super) fn remove(&self, names: &[String]) -> Result<(), BackupError> {
        for name in names {
            helper::remove(&self.path.join(name))?;
        }
        let folder = names.first().and_then(|name| name.split_once('/')).map_or("", |(dir, _)| dir);
        self.sync(folder)
    }

    pub(super) fn sync(&self, folder: &str) -> Result<(), BackupError> {
        Ok(sync_dir(&self.path.join(folder))?)
    }

    pub(super) fn read(
        &self,
        name: &str,
        entry: &Entry,
        throttle: &Throttle,
        take: Sink<'_>,
    ) -> Result<(), BackupError> {
        let mut source = Source::open(&self.path.join(name))?;
        let mut is_taken = true;
        let read = each_piece(&mut source, throttle, |piece| {
            take(piece).inspect_err(|_| is_taken = false)
        });
        match read {
            // A bad sector, or a checksum of the file system.
            Err(BackupError::Io(error)) if is_taken => Err(entry.corrupt(error.to_string())),
            read => read,
        }
    }

    pub(super) fn add(&self, name: &str, from: Feed<'_>, entry: &Entry) -> Result<(), BackupError> {
        write_checked(&self.path.join(name), from, entry)
    }
}

/// The device and the inode of a file.
fn file_number(path: &Path) -> io::Result<(u64, u64)> {
    helper::metadata(path).map(|found| (found.dev(), found.ino()))
}

/// Checks that the directory is a destination already, or has no foreign files.
fn check_unused(path: &Path) -> Result<(), BackupError> {
    let is_harmless = |name: &str| {
        [FILES, LOCK_FILE].contains(&name) || CLUTTER.contains(&name) || name.starts_with('.')
    };
    let entries = blocking::list_dir(path)?;
    let has_backups = entries.iter().any(|entry| entry.name == BACKUPS);
    match entries.iter().find(|entry| !has_backups && !is_harmless(&entry.name)) {
        None => Ok(()),
        Some(other) => {
            Err(DestinationError::NotEmpty { path: path.to_owned(), entry: other.name.clone() }
                .into())
        }
    }
}
