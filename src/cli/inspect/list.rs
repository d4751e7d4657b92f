//! `m3ring inspect list`: the namespaces, blocks and commit log of a data directory.

use super::{BlockPath, InspectError, blocks, catalog, read_segment, segments};
use m3_dbnode::namespace::Namespace;
use m3_io::time;
use m3_metric::Timestamp;
use m3_metric::time::NS_PER_S;
use m3_shard::commitlog::check::{SegmentReport, check};
use m3_shard::{Extent, StoreOptions, block, tombstones, volumes::BLOCKS_DIR};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;

#[derive(Default)]
struct BlockTotals {
    files: u64,
    series: u64,
    samples: u64,
    bytes: u64,
    unreadable: u64,
}

/// Writes the list as text, and returns it as a document.
pub(super) async fn list(dir: &Path, out: &mut dyn Write) -> Result<Value, InspectError> {
    let catalog = catalog(dir).await?;
    let blocks = blocks(dir).await?;
    let mut namespaces = Vec::new();

    for namespace in catalog.namespaces.iter().chain(&catalog.deleted) {
        write!(out, "namespace {} (number {}): ", namespace.name, namespace.id.0)?;
        if catalog.is_deleted(namespace.id) {
            writeln!(out, "deleted, comes back if it is created again")?;
        } else {
            let StoreOptions { retention, block, .. } = namespace.options;
            match namespace.registered {
                true => writeln!(out, "kept for {retention}, blocks of {block}")?,
                false => writeln!(out, "kept for the node's --retention, blocks of {block}")?,
            }
        }
        let blocks = list_blocks(&blocks, namespace, out).await?;

        let dir = block::directory(&dir.join(BLOCKS_DIR), namespace.id);
        let each = tombstones::read(&dir, namespace.id).await?;
        let deletions = each.iter().filter(|one| one.is_deletion()).count();
        for shards in each.iter().filter_map(|one| one.shards.as_ref()) {
            let count = shards.len();
            let of = shards.of();
            writeln!(out, "  {count} of {of} shards are freed, but may still be in block files")?;
        }

        if deletions > 0 {
            writeln!(out, "  {deletions} deletions that are not yet applied on disk")?;
        }

        let retention = namespace.registered.then_some(namespace.options.retention);
        namespaces.push(json!({
            "name": namespace.name,
            "number": namespace.id.0,
            "deleted": catalog.is_deleted(namespace.id),
            "retentionSeconds": retention.map(|span| span.0 / NS_PER_S),
            "blockSeconds": namespace.options.block.0 / NS_PER_S,
            "pendingDeletions": deletions,
            "blocks": blocks,
        }));
    }

    Ok(json!({ "namespaces": namespaces, "commitLog": list_log(dir, out).await? }))
}

async fn list_blocks(
    blocks: &[BlockPath],
    namespace: &Namespace,
    out: &mut dyn Write,
) -> Result<Value, InspectError> {
    let ours: Vec<_> = blocks.iter().filter(|block| block.namespace == namespace.id).collect();
    let extent = Extent::default();
    ours.iter().for_each(|block| extent.add(block.name.start_ns, block.name.last_ns));

    let kept_from_ns = extent.kept_from(time::wall_ns(), namespace.options.retention);
    let mut documents = Vec::new();
    for files in ours.chunk_by(|a, b| a.bounds() == b.bounds()) {
        let mut totals = BlockTotals::default();
        for file in files {
            match file.open().await {
                Ok(Some(open)) => {
                    totals.files += 1;
                    // The largest file has nearly all series of the block.
                    totals.series = totals.series.max(u64::from(open.summary().series));
                    totals.samples += open.summary().samples;
                    totals.bytes += open.file_bytes();
                }
                Ok(None) => {}
                Err(_) => totals.unreadable += 1,
            }
        }

        let (start_ns, last_ns) = files[0].bounds();
        let [start, last] = [start_ns, last_ns].map(|ns| Timestamp(ns).second());
        let stubs = files.iter().filter(|file| file.name.is_stub()).count();
        let BlockTotals { files, series, samples, bytes, unreadable } = totals;
        write!(
            out,
            "  block {start} to {last}: {files} files, {series} series or more, {samples} samples, \
             {bytes} bytes"
        )?;

        if stubs > 0 {
            write!(out, ", {stubs} files are in the bucket")?;
        }
        if last_ns < kept_from_ns {
            write!(out, ", hidden since it is older than the retention")?;
        }
        if unreadable > 0 {
            write!(out, ", {unreadable} files that cannot be read (m3ring inspect verify)")?;
        }
        writeln!(out)?;

        documents.push(json!({
            "start": start.to_string(),
            "end": last.to_string(),
            "files": files,
            "seriesMin": series,
            "samples": samples,
            "bytes": bytes,
            "filesInBucket": stubs,
            "unreadableFiles": unreadable,
            "hidden": last_ns < kept_from_ns,
        }));
    }

    Ok(documents.into())
}

impl BlockPath {
    const fn bounds(&self) -> (i64, i64) {
        (self.name.start_ns, self.name.last_ns)
    }
}

async fn list_log(dir: &Path, out: &mut dyn Write) -> Result<Value, InspectError> {
    let mut total = SegmentReport::default();
    let mut count = 0u64;
    for (path, id) in segments(dir).await? {
        let Some(bytes) = read_segment(&path).await? else { continue };
        let report = check(id, &bytes, |_| {});
        count += 1;
        total.samples += report.samples;
        total.series += report.series;
        total.bytes += report.bytes;
    }

    writeln!(
        out,
        "commit log: {count} segments, {} samples since the last flushes, {} series, {} bytes",
        total.samples, total.series, total.bytes
    )?;
    let SegmentReport { samples, series, bytes, .. } = total;
    Ok(json!({ "segments": count, "samples": samples, "series": series, "bytes": bytes }))
}
