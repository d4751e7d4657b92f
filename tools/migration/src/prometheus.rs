//! Prometheus' TSDB blocks: [`PrometheusSource`] reads them, and [`BlockWriter`] writes one.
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
mod writer;

pub use writer::{BlockWriter, WrittenBlock};

use crate::{MigrationError, Part, Selection, Sink, Source};
use block::Block;
use file::{io_error, unsuitable};
use hashbrown::HashMap;
use m3_io::blocking::{self, DirEntry};
use std::path::{Path, PathBuf};

/// Thanos and Mimir put this file into a block some hours before they delete it.
const DELETION_MARK: &str = "deletion-mark.json";
const TAKE_A_SNAPSHOT: &str = "start Prometheus with --web.enable-admin-api, run `curl -X POST \
    http://localhost:9090/api/v1/admin/tsdb/snapshot`, and import the new directory in";

/// A data directory of Prometheus, a snapshot, a directory of Thanos' blocks, or one block.
#[derive(Debug)]
pub struct PrometheusSource {
    dir: PathBuf,
    blocks: Vec<Block>,
}

impl PrometheusSource {
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), blocks: Vec::new() }
    }

    /// The directories of all blocks. Temporary ones have a suffix after their ULID.
    fn block_dirs(&self) -> Result<Vec<PathBuf>, MigrationError> {
        let entries = list(&self.dir)?;
        if has(&entries, meta::FILE) {
            return Ok(vec![self.dir.clone()]);
        }

        let blocks = entries.iter().filter(|entry| meta::is_ulid(&entry.name));
        let blocks: Vec<_> = blocks.map(|entry| self.dir.join(&entry.name)).collect();
        if !blocks.is_empty() {
            return Ok(blocks);
        }

        let has_blocks = |dir: &PathBuf| {
            list(dir).is_ok_and(|entries| entries.iter().any(|entry| meta::is_ulid(&entry.name)))
        };
        let why = if self.has_log("wal") {
            format!("it has no blocks yet, all data is in the WAL. To import it, {}", self.advice())
        } else if let Some(below) = entries.iter().map(|e| self.dir.join(&e.name)).find(has_blocks)
        {
            format!("it has no TSDB blocks, but {} has; import that directory", below.display())
        } else {
            "it has no TSDB blocks; name a data directory of Prometheus, a snapshot, or a block \
             with its meta.json"
                .to_owned()
        };
        Err(unsuitable(&self.dir, why))
    }

    fn has_log(&self, name: &str) -> bool {
        // A log that cannot be listed may have samples too.
        match blocking::list_dir(self.dir.join(name)) {
            Ok(entries) => entries.iter().any(|entry| entry.len > 0),
            Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
        }
    }

    fn advice(&self) -> String {
        format!("{TAKE_A_SNAPSHOT} {}", self.dir.join("snapshots").display())
    }
}

impl Source for PrometheusSource {
    fn parts(
        &mut self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        // Also without blocks, because the error then advises a snapshot.
        if self.has_log("wbl") {
            sink.warn(
                "recent out-of-order samples are only in the log wbl. They are not imported, and a \
                 snapshot lacks them too. To include them, use m3ring import remote-read, or wait \
                 until Prometheus has written its next block",
            );
        }

        let mut blocks = without_replaced(open_blocks(self.block_dirs()?, sink)?);
        // The WAL begins where the blocks with all series end.
        let complete = blocks.iter().filter(|block| !block.meta.is_partial);
        let end_ms = complete.map(|block| block.meta.times_ms.end).max();
        let wants_wal = end_ms.is_none_or(|end| *selection.times_ms.end() >= end);
        if wants_wal && self.has_log("wal") {
            sink.warn(&format!(
                "the most recent samples, usually up to 3 hours, are only in the WAL and are not \
                 imported. To include them, {}",
                self.advice()
            ));
        }
        blocks.retain(|block| {
            let times = &block.meta.times_ms;
            times.start <= *selection.times_ms.end() && times.end > *selection.times_ms.start()
        });
        // A ULID begins with the time at which the block was written.
        blocks.sort_by_cached_key(|block| (block.meta.times_ms.start, block.meta.ulid.clone()));
        self.blocks = blocks;
        self.blocks.iter().map(Block::part).collect()
    }

    fn read(
        &mut self,
        part: usize,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        self.blocks[part].read(selection, sink)
    }
}

/// The blocks with raw samples that are in use, with a warning for each kind of other block.
fn open_blocks(dirs: Vec<PathBuf>, sink: &mut dyn Sink) -> Result<Vec<Block>, MigrationError> {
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
            let block = Block::open(dir)?;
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

/// Leaves out the blocks that were compacted into another one. They may still have samples that
/// were deleted there.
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
