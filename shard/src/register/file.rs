//! The file `register-CORE` in the commit log's directory. A core's register lists the block files
//! and log segments that must exist, so that a start can detect missing files.

use super::read::RegisterHistory;
use super::{LogId, Register, RegisterChange, RegisterOwner, encode_change};
use m3_io::file::{self, File};
use m3_io::{Semaphore, boxed};
use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;

const PREFIX: &str = "register-";
/// Larger files are not read.
const BYTES_MAX: u64 = 1 << 30;
/// Changes are appended to the file. It is rewritten once they exceed both this size and the size
/// that it had after the last rewrite.
const CHANGES_BYTES_MIN: u64 = 64 << 10;
/// Attempts to remove a stale register.
const REMOVALS: usize = 8;

fn path_of(dir: &Path, core: u16) -> PathBuf {
    dir.join(format!("{PREFIX}{core:04}"))
}

fn core_of(name: &str) -> Option<u16> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// The register file of a running core.
#[derive(Debug)]
pub struct RegisterFile {
    path: PathBuf,
    register: RefCell<Register>,
    /// Held during a write.
    writing: Semaphore,
    /// Where the next change is appended; `None` if there is no file.
    end: Cell<Option<u64>>,
    /// The length at which the file is rewritten.
    end_max: Cell<u64>,
}

impl RegisterFile {
    /// Writes a core's register, its list of the files that must exist, into the commit log's
    /// directory `dir`. It replaces the core's earlier one.
    ///
    /// First syncs `dir` and `block_dirs`: the listed files exist, but a killed process may have
    /// left their names unsynced.
    #[boxed]
    pub async fn begin(dir: &Path, register: Register, block_dirs: &[Rc<Path>]) -> Self {
        let path = path_of(dir, register.owner.core);
        let register = RefCell::new(register);
        let begun = Self {
            path,
            register,
            writing: Semaphore::new(1),
            end: Cell::default(),
            end_max: Cell::default(),
        };

        let written = async {
            for dir in block_dirs {
                if file::exists(dir).await? {
                    file::sync_dir(dir).await?;
                }
            }
            file::sync_dir(dir).await?;
            begun.write_whole().await
        };
        let written = written.await;
        begun.remove_on_error(written).await;
        begun
    }

    #[must_use]
    pub fn owner(&self) -> RegisterOwner {
        self.register.borrow().owner
    }

    /// The commit logs that the register lists as still needed.
    #[must_use]
    pub fn logs(&self) -> Vec<LogId> {
        self.register.borrow().logs.keys().copied().collect()
    }

    /// Durably records a change in the register, the core's list of the files that must exist. Call
    /// it before removing the files that the change makes obsolete.
    ///
    /// If the write fails, as on a full disk, the register is removed until a later change can be
    /// written.
    #[boxed]
    pub async fn note(&self, change: RegisterChange) {
        if change == RegisterChange::default() {
            return;
        }

        let _turn = self.writing.acquire(1).await;
        self.register.borrow_mut().apply(&change);

        let record = encode_change(&change);
        let written = match self.end.get() {
            Some(end) if end + record.len() as u64 <= self.end_max.get() => {
                self.append(record, end).await
            }
            _ => self.write_whole().await,
        };
        self.remove_on_error(written).await;
    }

    async fn append(&self, record: Vec<u8>, end: u64) -> io::Result<()> {
        let file = File::open_write(&self.path).await?;
        let len = record.len() as u64;
        file.write_all_at(record, end).await.0?;
        file.sync_data().await?;
        self.end.set(Some(end + len));
        file.close().await
    }

    async fn write_whole(&self) -> io::Result<()> {
        let bytes = self.register.borrow().encode();
        let len = bytes.len() as u64;
        let written = file::replace_file(&self.path, bytes).await;
        written.map_err(|error| io::Error::other(error.to_string()))?;
        self.end.set(Some(len));
        self.end_max.set(len + len.max(CHANGES_BYTES_MIN));
        Ok(())
    }

    /// If `written` is an error, removes the register's file, since an outdated register would make
    /// the next start report missing files.
    async fn remove_on_error(&self, written: io::Result<()>) {
        let Err(error) = written else { return };
        self.end.set(None);
        tracing::debug!(%error, "cannot write the register: copies cannot be checked for gaps");
        remove(&self.path).await;
    }
}

/// Removes an outdated register: a core's list of the files that must exist.
async fn remove(path: &Path) {
    for _ in 0..REMOVALS {
        match file::remove(path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => continue,
            _ => {}
        }
        if file::sync_dir(path.parent().unwrap_or(Path::new("."))).await.is_ok() {
            return;
        }
    }
    tracing::warn!(
        file = %path.display(),
        "a register is out of date and cannot be removed: the next start may wrongly report \
         missing files"
    );
}

/// Writes `register` into `dir`, the commit log directory of a snapshot.
#[boxed]
pub async fn write_to(dir: &Path, register: &Register) -> io::Result<()> {
    let written = file::replace_file(path_of(dir, register.owner.core), register.encode()).await;
    written.map_err(|error| io::Error::other(error.to_string()))
}

/// Reads the registers, in which each core lists the files that must exist, from the commit log
/// directory `dir`. An unusable one is skipped with a warning.
#[boxed]
pub async fn read_all(dir: &Path) -> io::Result<Vec<RegisterHistory>> {
    let mut found = Vec::new();
    for entry in file::list_dir(dir).await? {
        if core_of(&entry.name).is_none() {
            continue;
        }

        let path = dir.join(&entry.name);
        match file::read_file(&path, BYTES_MAX).await {
            Ok(bytes) => match RegisterHistory::decode(&bytes) {
                Ok(history) => found.push(history),
                Err(error) => tracing::warn!(file = %path.display(), %error, "it is ignored"),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }

    Ok(found)
}

/// Removes the registers (lists of the files that must exist) that an earlier run with more cores
/// has left for the cores from `core_count` on.
#[boxed]
pub async fn remove_others(dir: &Path, core_count: u16) -> io::Result<()> {
    for entry in file::list_dir(dir).await? {
        if core_of(&entry.name).is_some_and(|core| core >= core_count) {
            remove(&dir.join(entry.name)).await;
        }
    }
    Ok(())
}
