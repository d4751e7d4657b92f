//! Selects the files of a data directory or snapshot that belong in a backup, and says what is lost
//! with each.
//!
//! Symbolic links are followed where the node follows them. Of the commit log, what a start would
//! not read is left out.

use crate::error::BackupError;
use crate::identity::{COPIES, QUARANTINED, block_of, empty};
use crate::manifest::{Entry, is_inside};
use crate::origin::ID_FILE;
use m3_io::{blocking, helper};
use m3_metric::Timestamp;
use m3_shard::commitlog::SegmentId;
use m3_shard::commitlog::release::Disposal;
use m3_shard::commitlog::segment::{self, Listing, Name};
use m3_shard::volumes::BLOCKS_DIR;
use std::path::Path;

/// The directory of the commit log.
pub(crate) const LOG_DIR: &str = "commitlog";
/// A marker in a snapshot that a backup created and will remove.
pub const TAKEN_BY: &str = "taken-by";
/// The directories in which a node stores. Each may be a link or a mount point.
pub(crate) const NODE_DIRS: [&str; 6] =
    [BLOCKS_DIR, LOG_DIR, "kv", "late-windows", "quarantine", "replica"];
/// Files that are specific to one directory or run. With `whole.json` a restored replica would
/// claim to have everything that it ever acknowledged.
const LEFT_OUT: [&str; 9] = [
    blocking::LOCK_FILE,
    m3_bucket::CACHE_DIR,
    COPIES,
    "snapshots",
    "snapshot.json",
    TAKEN_BY,
    "lost+found",
    ID_FILE,
    "commitlog/whole.json",
];
/// The suffixes of files that are being written.
const UNFINISHED: [&str; 3] = [".unfinished", ".tmp", helper::PARTIAL];

/// Whether the file at `path` is neither backed up nor restored as it is.
pub(crate) fn is_left_out(path: &str) -> bool {
    LEFT_OUT.iter().any(|left_out| Path::new(path).starts_with(left_out))
}

/// Whether a node has run on `dir`.
pub fn has_data(dir: &Path) -> Result<bool, BackupError> {
    match blocking::list_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        listed => Ok(listed?.iter().any(|entry| NODE_DIRS.contains(&entry.name.as_str()))),
    }
}

/// The files of a directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The paths and lengths of the files that belong into a backup.
    pub(crate) files: Vec<(String, u64)>,
    /// Paths that cannot be a node's files.
    pub(crate) foreign: Vec<String>,
}

impl Contents {
    /// Lists the data directory or snapshot `dir`.
    pub(crate) fn of(dir: &Path) -> Result<Self, BackupError> {
        let mut contents = Self::default();
        contents.add(dir, "")?;
        Ok(contents)
    }

    fn add(&mut self, dir: &Path, within: &str) -> Result<(), BackupError> {
        let entries = blocking::list_dir(dir.join(within))?;
        let names = entries.iter().map(|entry| entry.name.as_str());
        let log = (within == LOG_DIR).then(|| Listing::from_names(names));

        for entry in &entries {
            let name = &entry.name;
            let path = if within.is_empty() { name.clone() } else { format!("{within}/{name}") };
            if name.starts_with('.')
                || name == "lost+found"
                || UNFINISHED.iter().any(|end| name.ends_with(end))
                || is_left_out(&path)
                || log.as_ref().is_some_and(|log| !is_read(log, name))
            {
                continue;
            }

            let is_nodes = path.split('/').next().is_some_and(|top| NODE_DIRS.contains(&top));
            let found = is_inside(&path).then(|| helper::metadata(&dir.join(&path)));
            match found {
                Some(Ok(found)) if found.is_file() => self.files.push((path, found.len())),
                Some(Ok(found)) if found.is_dir() && (entry.is_dir || is_nodes) => {
                    self.add(dir, &path)?;
                }
                // Such as a link to a disk that is not mounted.
                Some(Err(error)) if is_nodes => return Err(error.into()),
                _ => self.foreign.push(path),
            }
        }

        Ok(())
    }
}

/// Whether replay reads the commit log file `name`, or an operator may want to inspect it.
fn is_read(log: &Listing, name: &str) -> bool {
    match segment::parse_name(name) {
        Some(Name::Segment(id)) => log.segments.binary_search(&id).is_ok(),
        Some(Name::Free(_) | Name::Next(_)) => false,
        Some(Name::Released(_, disposal)) => disposal == Disposal::Corrupt,
        None => true,
    }
}

/// An empty file with the highest epoch of the commit log in its name. A new run must have a higher
/// one than all before it, also if their files are left out.
pub(crate) fn epoch_holder(dir: &Path) -> Option<Entry> {
    let entries = blocking::list_dir(dir.join(LOG_DIR)).unwrap_or_default();
    let log = Listing::from_names(entries.iter().map(|entry| entry.name.as_str()));
    let is_needed = log.segments.last().is_none_or(|last| last.epoch < log.last_epoch);
    let id = SegmentId { epoch: log.last_epoch, core: 0, seq: 0 };
    let holder = || empty(format!("{LOG_DIR}/{}", segment::free_name(id)));
    (log.last_epoch > 0 && is_needed).then(holder)
}

/// Whether `path` is a segment of the commit log.
pub(crate) fn is_segment(path: &str) -> bool {
    Path::new(path).starts_with(LOG_DIR)
        && Path::new(path).extension().is_some_and(|end| end == "log")
}

/// The consequence for a node of losing the file at `path`.
pub(crate) fn consequence(path: &str) -> String {
    if let Some((namespace, name)) = block_of(path.strip_suffix(QUARANTINED).unwrap_or(path)) {
        let [from, to] = [name.start_ns, name.last_ns].map(|ns| Timestamp(ns).second());
        return format!("namespace number {} lacks samples from {from} to {to}", namespace.0);
    }

    let text = match path.rsplit('/').next().unwrap_or(path) {
        _ if is_segment(path) => "recent samples may be missing",
        m3_shard::tombstones::FILE_NAME => "deleted samples may be back",
        _ if path.starts_with("kv/") => "rules, topics and the placement may be missing",
        _ => "the node starts without it",
    };
    text.to_owned()
}
