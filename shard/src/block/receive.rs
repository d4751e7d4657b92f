//! Stores the block files of another node.
//!
//! Checksums and header depend on a file's name, and the name's volume belongs to the node. So each
//! page is verified under the old name and written under the new one. Nothing is decoded.
//!
//! Always holds: a file gets its name only after all its pages were verified and synced.

use super::error::BlockError;
use super::file::BlockFile;
use super::layout::{Content, FOOTER_BYTES, FOOTER_MAGIC, Footer, HEADER_MAGIC, Header};
use super::name::BlockName;
use super::output::{Files, FinishedFile, Output};
use super::pages::{PAGE_BYTES, PAYLOAD_BYTES, checksum};
use crate::owner::ShardMap;
use m3_io::{boxed, yield_now};
use m3_metric::{NamespaceId, ShardSet};
use std::path::Path;
use zerocopy::FromBytes;

/// The length of a piece of a file is a multiple of this.
pub const PIECE_ALIGN: u64 = PAGE_BYTES as u64;
/// Most bytes that are written between two syncs. A long sync would delay those of the commit log.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// Most series of a file that [`BlockFile::is_mostly_within`] looks at.
const SAMPLED_ROWS: u32 = 1024;
/// Series hashed before the task yields.
const HASHED_AT_ONCE: usize = 64;

/// The files that [`receive`] has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFiles {
    pub files: Vec<FinishedFile>,
    /// The time of their last sample, in nanoseconds since the epoch.
    pub last_ns: i64,
}

/// Stores block files that another node sends, in `dir`. `next` returns the next bytes of the
/// files, one file after the other.
///
/// Each entry of `files` has a file as the sender names it, and the name that it gets here. Both
/// names must have the same time range.
///
/// # Errors
///
/// If `next` or the disk fails, or a file is corrupt or of a later version. None of the files is
/// left on disk then.
pub async fn receive<E: From<BlockError>>(
    dir: &Path,
    namespace: NamespaceId,
    files: &[(FinishedFile, BlockName)],
    mut next: impl AsyncFnMut() -> Result<Vec<u8>, E>,
) -> Result<StoredFiles, E> {
    let mut out = Files::new(dir);
    let stored = async {
        let mut last_ns = i64::MIN;
        for (from, to) in files {
            last_ns = last_ns.max(receive_one(&mut out, namespace, from, *to, &mut next).await?);
        }
        Ok(StoredFiles { files: out.name_all().await.map_err(BlockError::Io)?, last_ns })
    };
    let stored: Result<_, E> = stored.await;
    if stored.is_err() {
        out.remove_all().await;
    }
    stored
}

/// Receives one block file from another node, and writes it under `name`. Returns the time of its
/// last sample.
async fn receive_one<E: From<BlockError>>(
    out: &mut Files<'_>,
    namespace: NamespaceId,
    from: &FinishedFile,
    name: BlockName,
    next: &mut impl AsyncFnMut() -> Result<Vec<u8>, E>,
) -> Result<i64, E> {
    let identities = [from.name, name].map(|name| name.identity(namespace));
    let mut at = 0;
    let mut synced = 0;

    loop {
        let mut bytes = next().await?;
        let page = at / PIECE_ALIGN;
        let len = bytes.len() as u64;
        if len == 0 || !len.is_multiple_of(PIECE_ALIGN) || len > from.bytes - at {
            return Err(BlockError::corrupt(page).into());
        }

        rename_pages(&mut bytes, page, identities, &name)?;
        at += len;

        let last_ns =
            (at == from.bytes).then(|| last_ns_of(&bytes, at / PIECE_ALIGN)).transpose()?;
        let output = Output { name, bytes, is_last: last_ns.is_some() };
        out.append(output).await.map_err(BlockError::Io)?;
        if let Some(last_ns) = last_ns {
            return Ok(last_ns);
        }

        if at - synced >= UNSYNCED_BYTES_MAX {
            out.sync_unfinished().await.map_err(BlockError::Io)?;
            synced = at;
        }
    }
}

/// Adapts `pages` of a block file, which begin with page number `first`, to the file's new `name`.
/// A page's checksum includes a hash of the file's name, so each page is verified with the `old`
/// hash and gets a checksum with the `new` one.
fn rename_pages(
    pages: &mut [u8],
    first: u64,
    [old, new]: [u32; 2],
    name: &BlockName,
) -> Result<(), BlockError> {
    for (number, page) in (first..).zip(pages.as_chunks_mut::<PAGE_BYTES>().0) {
        let (payload, crc) = page.split_at_mut(PAYLOAD_BYTES);
        if checksum(old, number, payload).to_le_bytes() != *crc {
            return Err(BlockError::corrupt(number));
        }
        if number == 0 {
            rename_header(payload, name)?;
        }
        crc.copy_from_slice(&checksum(new, number, payload).to_le_bytes());
    }
    Ok(())
}

fn rename_header(payload: &mut [u8], name: &BlockName) -> Result<(), BlockError> {
    let header = Header::mut_from_prefix(payload).ok().map(|(header, _)| header);
    let header = header.filter(|header| header.magic == HEADER_MAGIC);
    let header = header.ok_or(BlockError::Unknown("it does not begin with a header"))?;
    Content::of_version(header.version.get()).ok_or(BlockError::LaterVersion)?;

    // The new name must keep the time range, because the file stores times relative to the start of
    // its block.
    if (header.start_ns.get(), header.last_ns.get()) != (name.start_ns, name.last_ns) {
        return Err(BlockError::Unknown("it is of another block"));
    }

    header.core = name.part.number.into();
    header.cores = name.part.of.into();
    header.epoch = name.volume.epoch.into();
    header.number = name.volume.number.into();
    header.merges = name.volume.merges.into();
    Ok(())
}

/// Reads the time of a block file's last sample from its footer. `pages` are the file's last pages,
/// and `page_count`, its total number of pages, is only for the error.
fn last_ns_of(pages: &[u8], page_count: u64) -> Result<i64, BlockError> {
    let end = pages.len() - (PAGE_BYTES - PAYLOAD_BYTES);
    let footer = Footer::ref_from_bytes(&pages[end - FOOTER_BYTES..end]).ok();
    let footer = footer.filter(|footer| footer.magic == FOOTER_MAGIC);
    footer.map(|footer| footer.last_ns.get()).ok_or(BlockError::corrupt(page_count))
}

impl BlockFile {
    /// Whether all of the file's series seem to be in the shards `wanted`.
    ///
    /// Small files are checked completely. In large ones only evenly spaced series are, so a
    /// fraction of a percent may be in other shards. Hashing all labels would take longer than
    /// sending the file to another node.
    #[boxed]
    pub async fn is_mostly_within(&self, wanted: &ShardSet, shards: ShardMap) -> bool {
        let count = self.summary().series;
        let step = count.div_ceil(SAMPLED_ROWS).max(1) as usize;
        for (at, row) in (0..count).step_by(step).enumerate() {
            if !self.hash(row, shards).is_ok_and(|hash| wanted.contains_hash(hash)) {
                return false;
            }
            if at % HASHED_AT_ONCE == 0 {
                yield_now().await;
            }
        }

        true
    }
}
