//! The origin of a backup: the id of a data directory, and its human-readable names.
//!
//! A directory gets a random id with its first snapshot or backup. Paths and node names would not
//! do: a node that starts on an empty disk has the same ones as before.
//!
//! A copy of a directory has the same id at first. It gets a new one if a node finds it with
//! another path, node name, host name or inode. A clone of a whole machine may differ in none of
//! these. So a node also begins a new generation, a random number, at each start and snapshot, and
//! each backup names the latest. Two copies know different ones ([`crate::Catalog::directory_of`]).
//!
//! Always holds: the id is in no backup. A restored directory has a new one, because the original
//! may still be in use.

use crate::manifest::{Origin, is_name};
use m3_io::{blocking, helper};
use m3_metric::Hex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The file with a [`DirectoryId`], in the data directory.
pub const ID_FILE: &str = "kv/directory.json";
pub const ID_FILE_BYTES_MAX: u64 = 64 << 10;
/// Bytes of an id, before it is written as hexadecimal digits.
const ID_BYTES: usize = 8;
/// Generations that a directory remembers. After more starts and snapshots without a backup, it
/// takes its own backups for those of a copy.
const GENERATIONS_MAX: usize = 2_000;
/// [`Origin::restored_from`] of a copy.
pub(crate) const COPY: &str = "copy";

/// The content of [`ID_FILE`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectoryId {
    /// Hexadecimal digits.
    pub id: String,
    /// Like [`Origin::restored_from`].
    pub restored_from: Option<String>,
    /// The name of the node that last ran there.
    pub node: Option<String>,
    /// Where that node found the directory.
    pub path: Option<String>,
    /// The host on which that node ran.
    pub host: Option<String>,
    /// The directory's inode number then.
    pub inode: Option<u64>,
    /// The generations, the latest one last.
    pub generations: Vec<String>,
}

impl DirectoryId {
    /// A new id, of a directory that no node has claimed yet.
    pub fn new(restored_from: Option<String>) -> io::Result<Self> {
        Ok(Self { id: random_id()?, restored_from, ..Self::default() })
    }

    /// The id, with a new generation, once the node `node` runs on the directory `dir`.
    pub fn claimed(mut self, node: &str, dir: &Path) -> io::Result<Self> {
        let path = shown_path(dir);
        let host = host_name();
        let inode = inode_of(dir);
        let differs =
            |before: &Option<String>, now: &str| before.as_ref().is_some_and(|it| it != now);
        let changes = [
            ("path", differs(&self.path, &path)),
            ("node name", differs(&self.node, node)),
            ("host name", differs(&self.host, &host)),
            ("inode", self.has_other_inode(inode)),
        ];
        if let Some((what, _)) = changes.iter().find(|(_, has_changed)| *has_changed) {
            tracing::warn!(
                "the data directory has another {what} than before, so it may be a copy and gets a \
                 new id. It no longer prunes the backups of directory {}",
                self.id
            );
            self = Self::new(Some(COPY.to_owned()))?;
        }

        self.generations.push(random_id()?);
        self.generations.drain(..self.generations.len().saturating_sub(GENERATIONS_MAX));
        Ok(Self { node: Some(node.to_owned()), path: Some(path), host: Some(host), inode, ..self })
    }

    fn has_other_inode(&self, inode: Option<u64>) -> bool {
        self.inode.zip(inode).is_some_and(|(before, now)| before != now)
    }

    /// `None` if the bytes are corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let document: Value = serde_json::from_slice(bytes).ok()?;
        let text = |key: &str| document[key].as_str().map(str::to_owned);
        let id = text("id").filter(|id| is_name(id))?;
        let generations = document["generations"].as_array().into_iter().flatten();
        let generations = generations.filter_map(Value::as_str);
        Some(Self {
            id,
            restored_from: text("restoredFrom"),
            node: text("node"),
            path: text("path"),
            host: text("host"),
            inode: document["inode"].as_u64(),
            generations: generations.filter(|one| is_name(one)).map(str::to_owned).collect(),
        })
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { id, restored_from, node, path, host, inode, generations } = self;
        let document = json!({
            "id": id, "restoredFrom": restored_from, "node": node, "path": path, "host": host,
            "inode": inode, "generations": generations,
        });
        format!("{document}\n").into_bytes()
    }

    /// The id of `dir`, if it has one. That of a copy on which no node has run yet is derived.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        let found = match blocking::read_file(dir.join(ID_FILE), ID_FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => Self::decode(&read?),
        };
        let inode = inode_of(dir);
        Ok(found.map(|found| {
            if !found.has_other_inode(inode) {
                return found;
            }
            let id = derived_id(&found.id, &inode.unwrap_or_default().to_string());
            Self { id, restored_from: Some(COPY.to_owned()), generations: Vec::new(), ..found }
        }))
    }

    /// The id for a new backup of `dir`, which gets one if it has none.
    #[must_use]
    pub fn of(dir: &Path, node: &str) -> Self {
        let create = || Self::new(None).and_then(|id| id.write(dir).map(|()| id));
        Self::read(dir).and_then(|found| found.map_or_else(create, Ok)).unwrap_or_else(|error| {
            tracing::warn!(%error, "the data directory has no id; node name and path identify it");
            Self { id: derived_id(node, &shown_path(dir)), ..Self::default() }
        })
    }

    /// Durably gives `dir` this id.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let folder = Path::new(ID_FILE).parent().expect("the file is in a folder");
        helper::create_dirs(dir, folder)?;
        helper::write_file(&dir.join(ID_FILE), &self.encode())?;
        helper::sync_dir(&dir.join(folder))
    }
}

impl Origin {
    /// The origin of a new backup of `dir`. `node` is used if no node has left its name there.
    #[must_use]
    pub fn of(id: &DirectoryId, dir: &Path, node: &str) -> Self {
        Self {
            directory: id.id.clone(),
            node: printable(id.node.as_deref().unwrap_or(node)),
            host: printable(&host_name()),
            path: printable(&shown_path(dir)),
            restored_from: id.restored_from.as_deref().map(printable),
        }
    }
}

fn random_id() -> io::Result<String> {
    Ok(Hex(&blocking::random()?[..ID_BYTES]).to_string())
}

/// An id for a directory that cannot store a new one.
pub(crate) fn derived_id(first: &str, second: &str) -> String {
    Hex(&Sha256::digest(format!("{first}\n{second}"))[..ID_BYTES]).to_string()
}

/// Unlike its path, the inode number of a directory is the same in every container that mounts it.
fn inode_of(dir: &Path) -> Option<u64> {
    helper::metadata(dir).ok().map(|metadata| metadata.ino())
}

fn shown_path(dir: &Path) -> String {
    dir.canonicalize().unwrap_or_else(|_| dir.to_owned()).display().to_string()
}

fn printable(text: &str) -> String {
    text.escape_default().to_string()
}

/// The name of this host; empty if it is unknown.
pub(crate) fn host_name() -> String {
    let name = blocking::read_file("/proc/sys/kernel/hostname", 256).unwrap_or_default();
    String::from_utf8_lossy(&name).trim().to_owned()
}
