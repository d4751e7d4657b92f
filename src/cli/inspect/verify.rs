//! `m3ring inspect verify`: reads every file and reports corruption.

use super::{
    BlockPath, DataFile, InspectError, blocks, catalog, read_segment, segments, unless_removed,
};
use crate::missing;
use m3_shard::block::{self, BlockError};
use m3_shard::commitlog::SegmentId;
use m3_shard::commitlog::check::check;
use m3_shard::{tombstones, volumes::BLOCKS_DIR};
use std::io::Write;
use std::path::Path;

/// Reads all files in `dir` and reports corruption to `out`. Returns whether all are intact.
pub(super) async fn all(dir: &Path, out: &mut dyn Write) -> Result<bool, InspectError> {
    let mut problems = Vec::new();
    match catalog(dir).await {
        Ok(catalog) => {
            problems = missing::describe(&missing::find(dir, &catalog).await?, &catalog);
            for namespace in &catalog.namespaces {
                let dir = block::directory(&dir.join(BLOCKS_DIR), namespace.id);
                let read = tombstones::read(&dir, namespace.id).await;
                problems.extend(read.err().map(|error| error.to_string()));
            }
        }
        Err(error) => problems.push(error.to_string()),
    }

    problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
    let mut files = 0u64;
    let mut found = 0u64;
    let blocks = blocks(dir).await?.into_iter().map(DataFile::Block);
    let segments = segments(dir).await?.into_iter().map(|(path, id)| DataFile::Segment(path, id));
    for file in blocks.chain(segments) {
        files += 1;
        found += u64::from(!one(&file, out).await?);
    }

    writeln!(out, "{files} files were read, {found} are corrupt")?;
    Ok(problems.is_empty() && found == 0)
}

/// Reads one file and reports corruption to `out`. Returns whether it is intact.
pub(super) async fn one(file: &DataFile, out: &mut dyn Write) -> Result<bool, InspectError> {
    match file {
        DataFile::Block(block) => {
            let Err(error) = read_block(block).await else { return Ok(true) };
            let state = if block.is_quarantined { " (quarantined by the node)" } else { "" };
            writeln!(out, "{}{state}: {error}", block.path.display())?;
            Ok(false)
        }
        DataFile::Segment(path, id) => one_segment(path, *id, out).await,
    }
}

async fn read_block(block: &BlockPath) -> Result<(), BlockError> {
    let Some(open) = block.open().await? else { return Ok(()) };
    if block.name.is_stub() {
        // Opening has checked all its pages. `bucket verify` checks its object.
        return Ok(());
    }

    let mut next = Some(0);
    while let Some(page) = next {
        next = unless_removed(open.check_pages(page).await)?.flatten();
    }
    open.check_samples().await
}

async fn one_segment(
    path: &Path,
    id: SegmentId,
    out: &mut dyn Write,
) -> Result<bool, InspectError> {
    let Some(bytes) = read_segment(path).await? else { return Ok(true) };
    let report = check(id, &bytes, |_| {});
    for (offset, what) in &report.corruption {
        writeln!(out, "{} at offset {offset}: {what}", path.display())?;
    }
    Ok(report.corruption.is_empty())
}
