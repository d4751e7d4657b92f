//! Finds files that the registers list but the data directory lacks, at startup and for `m3ring
//! inspect verify`. The usual causes are a copy of a running node's directory, or files removed by
//! hand.

use m3_backup::origin::ID_FILE;
use m3_dbnode::catalog::Catalog;
use m3_io::{file, time};
use m3_metric::{NamespaceId, Timestamp, btree};
use m3_shard::Extent;
use m3_shard::block::{self, BlockName};
use m3_shard::register::missing::{self, LOST_LOG_FILE, MissingData};
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Lists the missing files of the data directory `dir`.
pub async fn find(dir: &Path, catalog: &Catalog) -> io::Result<Vec<MissingData>> {
    let now_ns = time::wall_ns();
    let storage = catalog.storage().into_iter().filter(|(id, _)| !catalog.is_deleted(*id));
    let kept_from = |retention| Extent::default().kept_from(now_ns, retention);
    let kept: BTreeMap<NamespaceId, i64> =
        btree::map(storage.map(|(id, options)| (id, kept_from(options.retention))));
    let ids: Vec<_> = kept.keys().copied().collect();
    let is_kept = |(id, name): &(NamespaceId, BlockName)| {
        kept.get(id).is_some_and(|from_ns| name.last_ns >= *from_ns)
    };
    let found = missing::find(dir, &ids, is_kept).await?;
    if found.is_empty() {
        return Ok(found);
    }

    // A running node may have compacted files between the listings of two directories, which makes
    // them look missing. So search again, and report only what is missing both times.
    let again = missing::find(dir, &ids, is_kept).await?;
    Ok(found.into_iter().filter(|missing| again.contains(missing)).collect())
}

/// Describes the missing files: one line per block, and one per commit log.
#[must_use]
pub fn describe(missing: &[MissingData], catalog: &Catalog) -> Vec<String> {
    let mut blocks: BTreeMap<(NamespaceId, i64, i64), Vec<&BlockName>> = BTreeMap::new();
    let mut texts = Vec::new();
    for one in missing {
        match one {
            MissingData::File(id, name) => {
                blocks.entry((*id, name.start_ns, name.last_ns)).or_default().push(name);
            }
            MissingData::Log { .. } => texts.push(one.to_string()),
        }
    }

    let files = blocks.into_iter().map(|((id, start_ns, last_ns), files)| {
        let named = catalog.namespaces.iter().find(|namespace| namespace.id == id);
        let name = named.map_or_else(|| format!("number {}", id.0), |found| found.name.clone());
        let [from, to] = [start_ns, last_ns].map(|ns| Timestamp(ns).second());
        let count = files.len();
        let first = files[0].file_name();
        format!(
            "namespace {name} lacks samples from {from} to {to}: {count} block files are missing, \
             the first is {first}"
        )
    });
    files.chain(texts).collect()
}

/// Marks each missing block file on disk as if it were corrupt, so that responses which lack its
/// samples carry a warning.
pub async fn mark(dir: &Path, missing: &[MissingData]) -> io::Result<()> {
    for one in missing {
        let MissingData::File(id, name) = one else { continue };
        let dir = block::directory(&dir.join(BLOCKS_DIR), *id);
        file::create_dir_all(&dir).await?;
        missing::mark(&dir, name).await?;
    }
    Ok(())
}

/// Whether a part of the commit log is among the missing files.
#[must_use]
pub fn includes_log(missing: &[MissingData]) -> bool {
    missing.iter().any(|one| matches!(one, MissingData::Log { .. }))
}

/// If commit logs are missing, records that in the data directory, so that pruning keeps the last
/// backup that has them.
///
/// Must run before the cores write their new lists of expected files (registers), after which the
/// loss can no longer be detected.
pub async fn mark_lost_log(dir: &Path, missing: &[MissingData]) -> io::Result<()> {
    // A directory without an id is new, or has no backups.
    if !file::exists(dir.join(ID_FILE)).await? {
        return Ok(());
    }
    if !includes_log(missing) && !file::list_dir(dir.join("commitlog")).await?.is_empty() {
        return Ok(());
    }

    let now = format!("{}\n", Timestamp(time::wall_ns()));
    file::replace_file(dir.join(LOST_LOG_FILE), now.into_bytes()).await.map_err(io::Error::other)
}
