//! Prometheus' TSDB: [`PrometheusSource`] reads its blocks and its `wal`, and [`BlockWriter`]
//! writes a block.
//!
//! A block is a directory with `meta.json`, `index`, `tombstones` and the segment files in
//! `chunks`. Each block is one part of an import. Its series are read in the order of the index,
//! which is that of their chunks, so both files are read sequentially.
//!
//! Always holds: no byte of an index, a chunk or a tombstone is used before its checksum is
//! verified. Of a block only the symbols and the tombstones are in memory.
//!
//! Format: `tsdb/docs/format` of Prometheus.

mod block;
mod chunks;
mod file;
mod index;
mod meta;
#[cfg(test)]
mod tests;
mod tombstones;
mod wal;
mod writer;

pub use writer::{BlockWriter, WrittenBlock};

use crate::{MigrationError, Part, Selection, Sink, Source};
use block::Block;
use file::{io_error, unsuitable};
use hashbrown::HashMap;
use m3_io::blocking::{self, DirEntry};
use m3_io::helper::ReadLock;
use std::path::{Path, PathBuf};
use wal::Wal;

/// Thanos and Mimir put this file into a block some hours before they delete it.
const DELETION_MARK: &str = "deletion-mark.json";

/// A data directory of Prometheus, a snapshot, a directory of Thanos' blocks, or one block.
#[derive(Debug)]
pub struct PrometheusSource {
    dir: PathBuf,
    blocks: Vec<Block>,
    /// The write-ahead log, which is the last part of the import, after the blocks.
    wal: Option<Wal>,
    skips_unreadable: bool,
}

impl PrometheusSource {
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), blocks: Vec::new(), wal: None, skips_unreadable: false }
    }

    /// Leaves out the blocks whose `meta.json` or tombstones are corrupt, with a warning.
    #[must_use]
    pub const fn skipping_unreadable_blocks(mut self) -> Self {
        self.skips_unreadable = true;
        self
    }

    /// Fails unless the directory has blocks or a log that can be listed.
    pub fn check(&self) -> Result<(), MigrationError> {
        self.block_dirs(Wal::open(&self.dir)?.is_some()).map(drop)
    }

    /// Whether a Prometheus runs with this data directory.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(ReadLock::take(&self.dir.join("lock")), Ok(None))
    }

    /// The directories of all blocks. Prometheus' temporary directories are left out, since their
    /// names have a suffix after the ULID. Fails if there are neither blocks nor a WAL.
    fn block_dirs(&self, has_wal: bool) -> Result<Vec<PathBuf>, MigrationError> {
        let entries = list(&self.dir)?;
        if has(&entries, meta::FILE) {
            return Ok(vec![self.dir.clone()]);
        }

        let blocks = entries.iter().filter(|entry| meta::is_ulid(&entry.name));
        let blocks: Vec<_> = blocks.map(|entry| self.dir.join(&entry.name)).collect();
        if has_wal || !blocks.is_empty() {
            return Ok(blocks);
        }

        let has_blocks = |dir: &PathBuf| {
            let is_data = |entry: &DirEntry| meta::is_ulid(&entry.name) || entry.name == "wal";
            list(dir).is_ok_and(|entries| entries.iter().any(is_data))
        };
        let why = if let Some(below) =
            entries.iter().map(|e| self.dir.join(&e.name)).find(has_blocks)
        {
            format!("it has no TSDB blocks, but {} has; import that directory", below.display())
        } else {
            "it has no TSDB blocks; name a data directory of Prometheus, a snapshot, or a block \
             with its meta.json"
                .to_owned()
        };
        Err(unsuitable(&self.dir, why))
    }
}

impl Source for PrometheusSource {
    fn parts(
        &mut self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        let wal = Wal::open(&self.dir)?;
        let dirs = self.block_dirs(wal.is_some())?;
        let mut blocks = without_replaced(open_blocks(dirs, self.skips_unreadable, sink)?);

        // Replay the WAL from the end of the newest complete block. A partial block has only some
        // of the samples of its time range.
        let complete = blocks.iter().filter(|block| !block.meta.is_partial);
        let end_ms = complete.map(|block| block.meta.times_ms.end).max();
        self.wal = wal.map(|wal| wal.beginning_at(end_ms.unwrap_or(i64::MIN))).filter(|wal| {
            wal.part().times_ms.is_none_or(|times| times.start() <= selection.times_ms.end())
        });

        blocks.retain(|block| {
            let times = &block.meta.times_ms;
            times.start <= *selection.times_ms.end() && times.end > *selection.times_ms.start()
        });
        // Of blocks with the same start, the one written later is imported later: a ULID begins
        // with the time of writing.
        blocks.sort_by_cached_key(|block| (block.meta.times_ms.start, block.meta.ulid.clone()));
        self.blocks = blocks;
        self.blocks
            .iter()
            .map(Block::part)
            .chain(self.wal.iter().map(|wal| Ok(wal.part())))
            .collect()
    }

    fn read(
        &mut self,
        part: usize,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        match self.blocks.get(part) {
            Some(block) => block.read(selection, sink),
            None => self.wal.as_ref().expect("the last part is the WAL").read(selection, sink),
        }
    }
}

/// Opens the blocks to import. Skips blocks that are marked for deletion, incomplete or
/// downsampled, with one warning for each kind.
fn open_blocks(
    dirs: Vec<PathBuf>,
    skips_unreadable: bool,
    sink: &mut dyn Sink,
) -> Result<Vec<Block>, MigrationError> {
    let mut blocks = Vec::new();
    let mut marked = Vec::new();
    let mut incomplete = Vec::new();
    let mut downsampled = Vec::new();

    for dir in dirs {
        let entries = list(&dir)?;
        if has(&entries, DELETION_MARK) {
            marked.push(dir);
        } else if !has(&entries, meta::FILE) {
            incomplete.push(dir);
        } else {
            let opened = match Block::open(dir) {
                Ok(block) if skips_unreadable => block.part().map(|_| block),
                opened => opened,
            };
            let block = match opened {
                Err(error) if skips_unreadable && error.is_permanent() => {
                    sink.warn(&format!("skipped a block: {error}"));
                    continue;
                }
                opened => opened?,
            };

            if block.meta.is_deletable {
                marked.push(block.dir);
            } else if block.meta.is_downsampled {
                downsampled.push(block.dir);
            } else {
                blocks.push(block);
            }
        }
    }

    for (dirs, what) in [
        (marked, "marked for deletion"),
        (incomplete, "without meta.json, as after an interrupted upload or copy"),
        (downsampled, "downsampled by Thanos, with aggregates instead of samples"),
    ] {
        match dirs.as_slice() {
            [] => {}
            [dir] => sink.warn(&format!("skipped a block {what}: {}", dir.display())),
            [dir, others @ ..] => sink.warn(&format!(
                "skipped blocks {what}: {} and {} more",
                dir.display(),
                others.len()
            )),
        }
    }

    Ok(blocks)
}

/// Leaves out the blocks that were compacted into another block. They may still have samples that
/// the compaction has deleted.
fn without_replaced(mut blocks: Vec<Block>) -> Vec<Block> {
    let metas = || blocks.iter().map(|block| &block.meta);
    let mut by_origin = HashMap::<_, Vec<_>>::new();
    for meta in metas() {
        for origin in meta.sources.iter().chain(&meta.parents) {
            by_origin.entry(origin).or_default().push(meta);
        }
    }

    let is_replaced = |meta: &meta::Meta| {
        let origins = [&meta.ulid].into_iter().chain(meta.sources.first());
        origins.filter_map(|ulid| by_origin.get(ulid)).flatten().any(|other| other.replaces(meta))
    };
    let mut replaced = metas().map(is_replaced).collect::<Vec<_>>().into_iter();
    drop(by_origin);
    blocks.retain(|_| replaced.next() == Some(false));
    blocks
}

fn list(dir: &Path) -> Result<Vec<DirEntry>, MigrationError> {
    blocking::list_dir(dir).map_err(io_error("list", dir))
}

fn has(entries: &[DirEntry], name: &str) -> bool {
    entries.iter().any(|entry| entry.name == name)
}
