//! Compaction: merges the files of one block, or of the blocks of a period.
//!
//! Each flush writes a file for every block that it has samples of, and out-of-order samples add
//! more. A query reads all of them, so they are merged into one: series by series in the order of
//! labels that all files have. The core reads, and its helper thread decodes, merges and encodes.
//!
//! The samples of some shards are copied for another node in the same way ([`export`]), and those
//! of a period into an object ([`Inputs::encode`]). [`trim`] then removes them from local files.
//!
//! Always holds: the output equals its inputs together, where the last write of a timestamp wins
//! and deleted samples are omitted. Inputs that a crash leaves beside it are thus harmless, as long
//! as the tombstones remain. On a replica the higher rank wins instead ([`crate::stamps`]).

mod merger;
mod trim;

pub use merger::{Inputs, MemoryCheck};
pub use trim::trim;

use crate::block::{BlockBuilder, BlockError, BlockName, Files, FinishedFile, Output, Volume};
use crate::owner::{ShardMap, ShardRange};
use crate::volumes::{VolumeFile, VolumeList, span_of};
use m3_io::boxed;
use m3_io::file::File;
use m3_io::idle::Helper;
use m3_metric::{NamespaceId, ShardSet};
use std::io;
use std::path::Path;
use std::rc::Rc;

/// Merges `files` of `namespace` in `dir` into one new file. `files` are ordered oldest first.
/// Leaves out the samples that the tombstones of `list` cover. Returns `None` if no sample is left.
///
/// # Errors
/// If a file cannot be read or written, or `has_room` denies memory. Then nothing has changed.
#[boxed]
pub async fn merge(
    helper: &Helper,
    shards: ShardMap,
    namespace: NamespaceId,
    dir: &Path,
    list: &VolumeList,
    files: &[Rc<VolumeFile>],
    has_room: Option<MemoryCheck>,
) -> Result<Option<FinishedFile>, BlockError> {
    let name = merged_name(files);
    let target = CopyTarget { dir, namespace, name, parts: &[ShardRange::ALL] };
    let inputs = Inputs::open(list, files, (target.parts, None)).await?;
    write_named(helper, shards, target, inputs.within(has_room)).await
}

/// The name of the file that [`merge`] makes of `files`.
pub(crate) fn merged_name(files: &[Rc<VolumeFile>]) -> BlockName {
    let newest = files.last().expect("some files are merged").name;
    debug_assert!(files.iter().all(|file| file.name.part == newest.part), "they are of one part");
    debug_assert!(files.iter().all(|file| !file.name.is_stub()), "stubs are not compacted");
    debug_assert!(files.is_sorted_by_key(|file| file.name.volume), "the oldest file comes first");

    let (start_ns, last_ns) = span_of(files);
    let merges = 1 + files.iter().map(|file| file.name.volume.merges).max().unwrap_or_default();
    BlockName { start_ns, last_ns, part: newest.part, volume: Volume { merges, ..newest.volume } }
}

/// The file that [`copy`] writes.
#[derive(Clone, Copy, Debug)]
pub struct CopyTarget<'a> {
    pub dir: &'a Path,
    pub namespace: NamespaceId,
    /// The file name. Its shard range includes all of `parts`.
    pub name: BlockName,
    /// The shards whose series are copied.
    pub parts: &'a [ShardRange],
}

/// Copies the samples of some shards from `files` to one file. The files are of one block, the
/// oldest first. Leaves out what the tombstones of `list` cover. Returns nothing if no sample is
/// left.
///
/// # Errors
/// If a file cannot be read or written. Then nothing has changed.
#[boxed]
pub async fn copy(
    helper: &Helper,
    shards: ShardMap,
    target: CopyTarget<'_>,
    list: &VolumeList,
    files: &[Rc<VolumeFile>],
) -> Result<Option<FinishedFile>, BlockError> {
    let inputs = Inputs::open(list, files, (target.parts, None)).await?;
    write_named(helper, shards, target, inputs).await
}

async fn write_named(
    helper: &Helper,
    shards: ShardMap,
    target: CopyTarget<'_>,
    inputs: Inputs,
) -> Result<Option<FinishedFile>, BlockError> {
    let mut out = Files::new(target.dir);
    let written = match write_copy(helper, shards, target, inputs, &mut out).await {
        Ok(()) => out.name_all().await.map_err(BlockError::Io),
        Err(error) => Err(error),
    };
    match written.as_deref() {
        Ok([]) => Ok(None),
        Ok([written]) => Ok(Some(*written)),
        _ => {
            out.remove_all().await;
            Err(written.err().unwrap_or(BlockError::Io(io::ErrorKind::NotFound.into())))
        }
    }
}

/// Like [`copy`], but a series must be in the shards `wanted` as well as in `target.parts`, and the
/// new file is returned open and already unlinked.
///
/// So the file is gone once it is closed. A crash may leave an unfinished file, which the next
/// start removes.
///
/// The series of a shard are interleaved with others, so each call reads the files from end to end.
///
/// # Errors
/// If a file cannot be read or written.
#[boxed]
pub async fn export(
    helper: &Helper,
    shards: ShardMap,
    (target, wanted): (CopyTarget<'_>, &ShardSet),
    list: &VolumeList,
    files: &[Rc<VolumeFile>],
) -> Result<Option<(FinishedFile, File)>, BlockError> {
    let inputs = Inputs::open(list, files, (target.parts, Some(wanted))).await?;
    let mut out = Files::new(target.dir);
    let open = match write_copy(helper, shards, target, inputs, &mut out).await {
        Ok(()) => out.open_last().await.map_err(BlockError::Io),
        Err(error) => Err(error),
    };
    out.remove_all().await;
    open
}

async fn write_copy(
    helper: &Helper,
    shards: ShardMap,
    target: CopyTarget<'_>,
    inputs: Inputs,
    out: &mut Files<'_>,
) -> Result<(), BlockError> {
    let CopyTarget { namespace, name, .. } = target;
    let builder = BlockBuilder::new(inputs.content(), namespace, &name, shards);

    let append = async |bytes| Ok(out.append(Output { name, bytes, is_last: false }).await?);
    let (bytes, summary) = inputs.encode(helper, builder, (i64::MIN, i64::MAX), append).await?;
    if summary.series > 0 {
        out.append(Output { name, bytes, is_last: true }).await?;
    }
    Ok(())
}
