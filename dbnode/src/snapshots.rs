//! Snapshots of the node's data. Each is a complete data directory in `snapshots/NAME/`, plus
//! `snapshot.json`, which records when it was taken.
//!
//! Files are hard links, so a snapshot uses no space until the node removes its own links
//! (shard/FORMAT.md, "Snapshots"). [`crate::storage::Snapshotter`] adds each core's files.
//!
//! Invariant: a directory with a snapshot's name is complete and durable. It has another name while
//! it is created or removed, and startup deletes such leftovers.

use m3_io::boxed;
use m3_io::file::{self, DirEntry};
use m3_metric::{NamespaceId, Timestamp};
use m3_shard::block;
use m3_shard::register::missing::LOST_LOG_FILE;
use m3_shard::tombstones;
use m3_shard::volumes::{BLOCKS_DIR, NAMESPACE_FILE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directory of all snapshots, in the data directory.
pub const SNAPSHOTS_DIR: &str = "snapshots";
pub const MANIFEST_FILE: &str = "snapshot.json";
/// The manifest version that this program writes.
pub const FORMAT: u32 = 1;
/// The maximum number of snapshots that a node has at a time.
pub const SNAPSHOTS_MAX: usize = 32;
/// The name prefix of a snapshot that is being created or removed.
const UNFINISHED: &str = "unfinished-";
/// The subdirectories of a snapshot, in order of creation.
const DIRS: [&str; 4] = [BLOCKS_DIR, "commitlog", "kv", "late-windows"];
/// The KV file, and a cluster node's mirror of etcd. The mirror is linked last, since it must not
/// be the older of the two.
const KV_FILES: [&str; 2] = ["kv/store.kv", "kv/cache.kv"];

/// The contents of `snapshot.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`FORMAT`].
    pub format: u32,
    /// The name of the snapshot and of its directory.
    pub name: String,
    /// When the snapshot was requested, in nanoseconds since the epoch. It has every write
    /// acknowledged before.
    #[serde(rename = "begunNanos")]
    pub begun_ns: i64,
    /// When the snapshot was taken. It has no write sent afterwards.
    #[serde(rename = "momentNanos")]
    pub moment_ns: i64,
    pub version: String,
    /// The number of cores of the node.
    pub cores: u16,
    /// Whether samples that were not yet in block files are left out.
    #[serde(rename = "skipHead", default)]
    pub skips_head: bool,
}

/// The number of snapshots and the disk space they use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotUsage {
    pub snapshots: u64,
    /// Bytes of the files that only snapshots have.
    pub bytes: u64,
}

/// Whether `name` is a valid snapshot name, which rules out paths.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !name.is_empty() && name.bytes().all(is_plain) && !name.starts_with(UNFINISHED)
}

async fn entries(dir: &Path) -> io::Result<Vec<DirEntry>> {
    match file::list_dir(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// The names of all snapshots, oldest first.
#[boxed]
pub async fn names(data_dir: &Path) -> io::Result<Vec<String>> {
    let all = entries(&data_dir.join(SNAPSHOTS_DIR)).await?;
    let all = all.into_iter().filter(|entry| entry.is_dir && is_name(&entry.name));
    Ok(all.map(|entry| entry.name).collect())
}

/// Removes a snapshot; false if it does not exist. After an error it is either intact, or the next
/// startup removes the rest.
#[boxed]
pub async fn remove(data_dir: &Path, name: &str) -> io::Result<bool> {
    if !names(data_dir).await?.iter().any(|known| known == name) {
        return Ok(false);
    }
    let dir = data_dir.join(SNAPSHOTS_DIR);
    let unfinished = dir.join(format!("{UNFINISHED}{name}"));
    file::rename(dir.join(name), &unfinished).await?;
    file::sync_dir(&dir).await?;
    file::remove_all(unfinished).await?;
    Ok(true)
}

/// Removes the snapshots that earlier runs left half created or half removed.
#[boxed]
pub async fn remove_unfinished(data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.join(SNAPSHOTS_DIR);
    for entry in entries(&dir).await? {
        if entry.is_dir && entry.name.starts_with(UNFINISHED) {
            file::remove_all(dir.join(&entry.name)).await?;
        }
    }
    Ok(())
}

/// Measures the disk space that only snapshots use.
#[boxed]
pub async fn usage(data_dir: &Path) -> io::Result<SnapshotUsage> {
    let names = names(data_dir).await?;
    // By inode: links in snapshots, all links, and size.
    let mut files: BTreeMap<u64, (u64, u64, u64)> = BTreeMap::new();
    let dir = data_dir.join(SNAPSHOTS_DIR);
    let mut dirs: Vec<PathBuf> = names.iter().map(|name| dir.join(name)).collect();
    while let Some(dir) = dirs.pop() {
        for entry in entries(&dir).await? {
            if entry.is_dir {
                dirs.push(dir.join(&entry.name));
            } else {
                files.entry(entry.inode).or_insert((0, entry.links, entry.len)).0 += 1;
            }
        }
    }

    let only_here = files.values().filter(|(here, links, _)| here >= links);
    Ok(SnapshotUsage { snapshots: names.len() as u64, bytes: only_here.map(|(.., len)| len).sum() })
}

#[derive(Debug)]
pub struct PendingSnapshot {
    data_dir: PathBuf,
    name: String,
    namespaces: Vec<NamespaceId>,
}

impl PendingSnapshot {
    /// Creates the directories of a snapshot requested at `begun_ns`.
    #[boxed]
    pub async fn begin(
        data_dir: &Path,
        begun_ns: i64,
        namespaces: Vec<NamespaceId>,
    ) -> io::Result<Self> {
        let second = Timestamp(begun_ns).second().to_string().replace(['-', ':'], "");
        let name = format!("{second}-{begun_ns:016x}");
        let unfinished = Self { data_dir: data_dir.to_owned(), name, namespaces };
        let made = unfinished.make_dirs().await;
        if made.is_err() {
            unfinished.abort().await;
        }
        made.map(|()| unfinished)
    }

    async fn make_dirs(&self) -> io::Result<()> {
        for dir in DIRS {
            file::create_dir_all(self.dir().join(dir)).await?;
        }
        for namespace in &self.namespaces {
            let dir = block::directory(&self.dir().join(BLOCKS_DIR), *namespace);
            file::create_dir_all(dir).await?;
        }
        Ok(())
    }

    /// The temporary directory of the snapshot.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.data_dir.join(SNAPSHOTS_DIR).join(format!("{UNFINISHED}{}", self.name))
    }

    async fn link(&self, file: &Path) -> io::Result<()> {
        match file::link_or_copy(self.data_dir.join(file), self.dir().join(file)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            linked => linked,
        }
    }

    /// Links the current KV files, which are replaced atomically and never modified.
    #[boxed]
    pub async fn add_kv(&self) -> io::Result<()> {
        for file in KV_FILES {
            self.link(Path::new(file)).await?;
        }
        Ok(())
    }

    /// Links the tombstones and namespace documents, which are also replaced atomically.
    #[boxed]
    pub async fn add_documents(&self) -> io::Result<()> {
        self.link(Path::new(m3_bucket::directory::RECORD_FILE)).await?;
        self.link(Path::new(LOST_LOG_FILE)).await?;
        for namespace in &self.namespaces {
            let dir = block::directory(Path::new(BLOCKS_DIR), *namespace);
            for name in [tombstones::FILE_NAME, NAMESPACE_FILE] {
                self.link(&dir.join(name)).await?;
            }
        }
        Ok(())
    }

    /// Makes everything durable, gives the snapshot its final name and returns that name.
    #[boxed]
    pub async fn finish(&self, manifest: Manifest) -> io::Result<String> {
        let name = self.name.clone();
        let dir = self.dir();
        for namespace in &self.namespaces {
            file::sync_dir(block::directory(&dir.join(BLOCKS_DIR), *namespace)).await?;
        }

        for part in DIRS {
            file::sync_dir(dir.join(part)).await?;
        }

        let manifest = Manifest { name: name.clone(), ..manifest };
        let mut bytes = serde_json::to_vec_pretty(&manifest).map_err(io::Error::other)?;
        bytes.push(b'\n');
        let written = file::replace_file(dir.join(MANIFEST_FILE), bytes).await;
        written.map_err(|error| io::Error::other(error.to_string()))?;

        let all = self.data_dir.join(SNAPSHOTS_DIR);
        file::rename(dir, all.join(&name)).await?;
        file::sync_dir(all).await?;
        Ok(name)
    }

    /// Removes the partial snapshot. Whatever remains is removed at the next startup.
    #[boxed]
    pub async fn abort(&self) {
        if let Err(error) = file::remove_all(self.dir()).await {
            tracing::warn!(%error, "cannot remove a partial snapshot; the next startup removes it");
        }
    }
}

#[cfg(test)]
mod tests;
