//! Operations on files and directories by path.

use std::io;
use std::path::{Path, PathBuf};

use super::open::File;
use super::space::DiskSpace;
use crate::blocking::{self, DirEntry, DirLock};
use crate::error::{IoError, at_path};
use crate::{descriptors, pool};

/// Renames a file, replacing an existing one. Durable after [`sync_dir`] of both parents.
pub async fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let done = world.rename(from.as_ref(), to.as_ref()).await;
        return done.map_err(|e| at_path("rename", from.as_ref(), e));
    }
    let done =
        pool::write(compio::fs::rename(from.as_ref().to_owned(), to.as_ref().to_owned())).await;
    done.map_err(|e| at_path("rename", from.as_ref(), e))
}

/// Removes a file. Durable after [`sync_dir`] of its parent.
pub async fn remove(path: impl AsRef<Path>) -> io::Result<()> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let done = world.remove(path.as_ref()).await;
        return done.map_err(|e| at_path("remove", path.as_ref(), e));
    }
    let done = pool::write(compio::fs::remove_file(path.as_ref().to_owned())).await;
    done.map_err(|e| at_path("remove", path.as_ref(), e))
}

/// Removes an empty directory. Durable after [`sync_dir`] of its parent.
pub async fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let done = world.remove(path.as_ref()).await;
        return done.map_err(|e| at_path("remove", path.as_ref(), e));
    }
    let done = pool::write(compio::fs::remove_dir(path.as_ref().to_owned())).await;
    done.map_err(|e| at_path("remove", path.as_ref(), e))
}

/// Makes created, renamed and removed entries of a directory durable.
pub async fn sync_dir(path: impl AsRef<Path>) -> io::Result<()> {
    let dir = File::open_read(path.as_ref()).await?;
    dir.sync_all().await
}

/// Creates a directory and its parents, and syncs every directory that got a new entry.
pub async fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let create = async || {
        let path = path.as_ref().to_owned();
        pool::run(move || blocking::create_dir_all(path)).await
    };
    descriptors::retry(create).await
}

/// The entries of a directory, sorted by name.
pub async fn list_dir(path: impl AsRef<Path>) -> io::Result<Vec<DirEntry>> {
    let list = async || {
        let path = path.as_ref().to_owned();
        pool::run(move || blocking::list_dir(path)).await
    };
    descriptors::retry(list).await
}

/// Whether something has that path.
///
/// # Errors
/// The operating system's error, unless it says that nothing is there.
pub async fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return Ok(world.exists(path.as_ref()));
    }

    match pool::read(compio::fs::metadata(path.as_ref().to_owned())).await {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(at_path("look at", path.as_ref(), e)),
    }
}

/// Reads a whole file of the data directory, of at most `max_bytes`. For any other file, use
/// [`crate::external::read_file`].
pub async fn read_file(path: impl AsRef<Path>, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open_read(path.as_ref()).await?;
    let len = file.len().await?;
    let too_large = || at_path("read", path.as_ref(), blocking::too_large(max_bytes));
    if len > max_bytes {
        return Err(too_large());
    }

    // Room for one byte more than the file has, so that the read that finds the end of the file
    // needs no larger buffer.
    let mut buf = Vec::with_capacity(usize::try_from(len).unwrap_or(usize::MAX - 1) + 1);

    loop {
        let at = buf.len() as u64;
        let (result, back) = file.read_at(buf, at).await;
        buf = back;
        match result {
            Ok(0) => return Ok(buf),
            Ok(_) if buf.len() as u64 > max_bytes => return Err(too_large()),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }

        if buf.len() == buf.capacity() {
            buf.reserve(8192);
        }
    }
}

/// Replaces the file at `path` by `bytes`, durably. A reader finds the old file or the new one,
/// whole, now and after a crash. Two writers of the same path must take turns: the temporary file
/// has a fixed name beside it, so that crashes do not leave many of them.
///
/// # Errors
/// The operating system's error, and whether the old file is certainly still there.
pub async fn replace_file(path: impl AsRef<Path>, bytes: Vec<u8>) -> Result<(), ReplaceError> {
    let path = path.as_ref();
    let temporary: PathBuf = blocking::temporary_beside(path);
    if let Err(error) = write_whole(&temporary, bytes).await {
        // Frees the space on a full disk. The caller gets the write's error, not the removal's.
        let _ = remove(&temporary).await;
        return Err(ReplaceError::Unchanged(error));
    }
    rename(temporary, path).await.map_err(ReplaceError::InDoubt)?;
    sync_dir(blocking::parent_of(path)).await.map_err(ReplaceError::InDoubt)
}

async fn write_whole(path: &Path, bytes: Vec<u8>) -> io::Result<()> {
    let file = match File::create_new(path).await {
        // Remove a leftover temporary file instead of overwriting it. It may have been renamed to
        // its final name, hard-linked by a snapshot, and then have got its temporary name back in a
        // power cut. Overwriting it would then change the snapshot.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            remove(path).await?;
            File::create_new(path).await?
        }
        created => created?,
    };

    let (written, _) = file.write_all_at(bytes, 0).await;
    written?;
    file.sync_all().await?;
    file.close().await
}

/// Why a file could not be replaced, and what state it is in.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The old file is still there.
    #[error("{0}")]
    Unchanged(io::Error),
    /// Readers may find the old file or the new one, and a power cut may change which of the two.
    #[error("{0}; the old file or the new one is there")]
    InDoubt(io::Error),
}

/// Locks a directory for this process.
pub async fn lock_dir(path: impl AsRef<Path>) -> Result<DirLock, IoError> {
    let path = path.as_ref().to_owned();
    pool::run(move || blocking::lock_dir(path)).await
}

/// Space on the file system that holds `path`.
pub async fn disk_space(path: impl AsRef<Path>) -> io::Result<DiskSpace> {
    let path = path.as_ref().to_owned();
    pool::run(move || blocking::disk_space(&path)).await
}
