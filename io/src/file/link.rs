//! Hard links, and removal of whole directories.
//!
//! A hard link costs nothing and shares the bytes. So only files that never change under their name
//! may be linked. File systems without hard links get a copy.

use std::io;
use std::path::{Path, PathBuf};

use super::open::File;
use super::tree::{list_dir, remove, remove_dir};
use crate::error::at_path;
use crate::pool;

/// Bytes that a copy reads at once.
const PIECE_BYTES: usize = 1 << 20;

/// Creates the hard link `to`, which must not exist, to the file `from`. Durable after
/// [`sync_dir`](super::sync_dir) of its parent.
pub async fn link(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let done = world.link(from.as_ref(), to.as_ref()).await;
        return done.map_err(|e| at_path("link", from.as_ref(), e));
    }
    let done =
        pool::write(compio::fs::hard_link(from.as_ref().to_owned(), to.as_ref().to_owned())).await;
    done.map_err(|e| at_path("link", from.as_ref(), e))
}

/// Like [`link`], but falls back to a durable copy if the file system does not support that.
pub async fn link_or_copy(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    match link(from.as_ref(), to.as_ref()).await {
        Err(error) if is_unsupported(&error) => copy(from.as_ref(), to.as_ref()).await,
        linked => linked,
    }
}

/// Whether `error` says that a hard link is impossible, so that a copy may work instead: the paths
/// are on different file systems, links are unsupported or not permitted, or the file already has
/// the maximum number of links.
fn is_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, PermissionDenied, TooManyLinks, Unsupported};
    matches!(error.kind(), CrossesDevices | PermissionDenied | TooManyLinks | Unsupported)
}

async fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let source = File::open_read(from).await?;
    let copy = File::create_new(to).await?;
    let mut at = 0;
    let mut bytes = Vec::with_capacity(PIECE_BYTES);

    loop {
        let (read, mut piece) = source.read_at(bytes, at).await;
        if read? == 0 {
            break;
        }

        let len = piece.len() as u64;
        let written;
        (written, piece) = copy.write_all_at(piece, at).await;
        written?;
        at += len;
        piece.clear();
        bytes = piece;
    }

    copy.sync_all().await?;
    copy.close().await
}

/// Removes a directory with everything in it. Durable after [`sync_dir`](super::sync_dir) of its
/// parent.
///
/// # Errors
/// The directory may be partly removed.
pub async fn remove_all(path: impl AsRef<Path>) -> io::Result<()> {
    let mut dirs: Vec<PathBuf> = vec![path.as_ref().to_owned()];
    let mut at = 0;
    while let Some(dir) = dirs.get(at).cloned() {
        for entry in list_dir(&dir).await? {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                dirs.push(path);
            } else {
                remove(path).await?;
            }
        }
        at += 1;
    }

    // In the list each directory precedes its subdirectories, so remove in reverse order.
    for dir in dirs.iter().rev() {
        remove_dir(dir).await?;
    }

    Ok(())
}
