//! Writes that bypass the page cache and are durable when they return (`O_DIRECT`, `O_DSYNC`).
//!
//! This is one operation instead of a write and a sync. Nothing is copied into the page cache, and
//! no worker thread of the ring waits for the disk. Some file systems reject such writes, some of
//! them only at the first write: see [`is_unsupported`]. Others accept the flags and do not keep
//! the promise: the kernel's FUSE completes an asynchronous direct write before the sync. So only
//! file systems that are known to keep it are used.
//!
//! Directly written data is not in the page cache, so it is also read fastest with direct I/O.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use compio::fs::OpenOptions;

use super::blocks::{BLOCK_BYTES, Blocks};
use super::open::{File, OpenMode, advance};
use super::space;
use crate::kernel::{self, Release};
use crate::{JoinHandle, boxed, error, give_way, pool, spawn_join, time, yield_now};

/// File systems that are known to make such writes durable, by their number in `statfs(2)`.
const TRUSTED: [u32; 4] = [
    0xef53,      // ext4
    0x5846_5342, // XFS
    BTRFS,
    0xf2f5_2010, // f2fs
];
const BTRFS: u32 = 0x9123_683e;
/// Kernels whose btrfs completes a queued direct write before it has synced it.
const BTRFS_FORGETS: Range<Release> = (5, 16, 0)..(6, 0, 8);
/// How often a write is retried that the kernel could not take for lack of a resource.
const RETRIES_MAX: u32 = 100;
const RETRY_DELAY: Duration = Duration::from_millis(5);

impl File {
    /// Opens an existing file for writes that bypass the page cache. [`File::write_blocks_at`] is
    /// the only way to write to it, and what it has written is durable.
    ///
    /// # Errors
    /// The operating system's error; `Unsupported` if the file system is not known to make such
    /// writes durable. See [`is_unsupported`].
    pub async fn open_direct(path: impl AsRef<Path>) -> io::Result<File> {
        let at = path.as_ref().to_owned();
        let kind = pool::run(move || space::kind(&at)).await;
        let kind =
            kind.map_err(|e| error::at_path("query the file system of", path.as_ref(), e))?;
        if !TRUSTED.contains(&kind) || kind == BTRFS && kernel::is_among(BTRFS_FORGETS) {
            let text = format!("direct writes on a file system of kind {kind:#x} are not trusted");
            let unknown = io::Error::new(io::ErrorKind::Unsupported, text);
            return Err(error::at_path("open", path.as_ref(), unknown));
        }

        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC);
        File::open(path.as_ref(), &options, OpenMode::OpenDirect).await
    }

    /// Begins to read a whole file of at most `max_bytes` past the page cache, into the memory of
    /// `blocks`. On return the read is submitted, and proceeds while the core works.
    ///
    /// The result is `None` after any failure; the file must then be read normally.
    #[boxed]
    pub async fn read_ahead(
        path: &Path,
        max_bytes: u64,
        mut blocks: Blocks,
    ) -> Option<JoinHandle<Option<Blocks>>> {
        let file = File::open_direct(path).await.ok()?;
        let len = usize::try_from(file.len().await.ok().filter(|len| *len <= max_bytes)?).ok()?;
        blocks.resize(0);
        blocks.reserve(len);

        let reading = spawn_join(async move {
            let Blocks { mut memory, begin } = blocks;
            let end = begin + len.next_multiple_of(BLOCK_BYTES);
            while memory.len() < begin + len {
                let at = (memory.len() - begin) as u64;
                let (read, back) = file.read_part(memory, end, at).await;
                read.ok().filter(|count| *count > 0)?;
                memory = back;
            }
            Some(Blocks { memory, begin })
        });

        // The task hands its read to the ring, and then the ring is submitted.
        yield_now().await;
        give_way(Duration::ZERO).await;
        Some(reading)
    }

    /// Writes all of `blocks` at `offset`. If the file was opened by [`File::open_direct`], the
    /// length and `offset` must be multiples of [`BLOCK_BYTES`], and the bytes are durable
    /// afterwards.
    ///
    /// # Errors
    /// The operating system's error; how much was written is then unknown. See [`is_unsupported`].
    #[boxed]
    pub async fn write_blocks_at(&self, blocks: Blocks, offset: u64) -> (io::Result<()>, Blocks) {
        let Blocks { mut memory, begin } = blocks;
        let mut at = begin;
        let mut retries = 0;

        while at < memory.len() {
            let (result, back) = self.write_part(memory, at, offset + (at - begin) as u64).await;
            memory = back;

            match advance(result) {
                // Direct writes through a ring have been seen to fail like this; nothing was
                // written.
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && retries < RETRIES_MAX => {
                    retries += 1;
                    time::sleep(RETRY_DELAY).await;
                }
                Ok(written) => at += whole_blocks(written),
                Err(e) => return (Err(self.context("write")(e)), Blocks { memory, begin }),
            }
        }

        (Ok(()), Blocks { memory, begin })
    }
}

/// Whether `error` means that the file system does not support direct writes, or not in these
/// blocks.
#[must_use]
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// How many of the written bytes count: only whole blocks, so that the next write begins at a
/// block. A write of less than a block, which only the page cache accepts, counts in full.
const fn whole_blocks(written: usize) -> usize {
    match written - written % BLOCK_BYTES {
        0 => written,
        whole => whole,
    }
}

#[cfg(test)]
mod tests {
    use super::BTRFS_FORGETS;
    use crate::kernel::parse;

    #[test]
    fn kernels_whose_btrfs_forgets_to_sync() {
        let forgets = |release| BTRFS_FORGETS.contains(&parse(release).unwrap());
        assert!(["5.16.0", "5.19.0-50-generic", "6.0.7-arch1-1"].into_iter().all(forgets));
        assert!(!["5.15.0-91-generic", "6.0.8", "6.1.0-13-amd64"].into_iter().any(forgets));
    }
}
