//! Blocking work on threads beside the cores: backups and their file copies.
//!
//! A core starts such work with [`run`] and continues. Files are read and written sequentially,
//! once. So their data is kept out of the page cache, and is synced in small pieces, which leaves
//! the disk to the commit log in between.
//!
//! Always holds: a file gets its final name only when it is complete and synced.
#![expect(clippy::disallowed_methods, reason = "these threads belong to no core and may block")]

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rustix::fs::Advice;

use crate::error::at_path;
use crate::oneshot::{PendingReply, oneshot};

mod presence;
mod private;
mod runner;
#[cfg(test)]
mod tests;

pub use presence::{ReadLock, has_exited, is_unlocked, pid_scope};
pub use private::{create_dirs, create_top_dir, ensure_file};
pub use runner::{Items, Runner};

/// Bytes after which what was written is synced.
const SYNCED_EVERY: u64 = 8 << 20;
/// About a tenth of a CPU when competing with a core.
const NICENESS: i32 = 10;
/// The suffix of an incomplete file.
pub const PARTIAL: &str = ".partial";

/// Runs `work` on a thread of its own. The reply is its result.
pub fn run<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<PendingReply<T>> {
    let (reply_to, reply) = oneshot();
    let work = move || {
        give_way();
        reply_to.send(work());
    };
    thread::Builder::new().name(name.to_owned()).spawn(work)?;
    Ok(reply)
}

/// Lowers the priority of this thread and of those that it starts.
pub fn give_way() {
    // Without permission the thread simply keeps its priority.
    let _ = rustix::process::nice(NICENESS);
}

/// Does `work` for each item, on at most `threads` threads at once. After a failure no item is
/// begun.
pub fn each<T: Sync, E: Send>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let next = AtomicUsize::new(0);
    let take_turns = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = work(item) {
                next.store(items.len(), Ordering::Relaxed);
                return Err(error);
            }
        }
        Ok(())
    };

    thread::scope(|scope| {
        let others: Vec<_> =
            (1..threads.min(items.len())).map(|_| scope.spawn(take_turns)).collect();
        let mut done = take_turns();
        for other in others {
            let other = other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            done = done.and(other);
        }
        done
    })
}

/// Blocks the thread for `span`.
pub fn sleep(span: Duration) {
    thread::sleep(span);
}

/// A file that is read once, from its beginning to its end.
#[derive(Debug)]
pub struct Source {
    file: fs::File,
    path: PathBuf,
}

impl Source {
    /// Opens the file at `path`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path).map_err(|e| at_path("open", path, e))?;
        // Only a hint: older kernels do not know it.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::NoReuse);
        Ok(Self { file, path: path.to_owned() })
    }

    /// The current length of the file.
    pub fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata().map_err(|e| at_path("look at", &self.path, e))?.len())
    }

    /// Fills `into` from offset `at`, independently of the sequential position.
    ///
    /// # Errors
    /// The operating system's error, or `UnexpectedEof` if there are fewer.
    pub fn read_exact_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        let read = std::os::unix::fs::FileExt::read_exact_at(&self.file, into, at);
        read.map_err(|e| at_path("read", &self.path, e))
    }
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.file.read(into).map_err(|e| at_path("read", &self.path, e))
    }
}

/// A file that is written. It gets its name by [`Self::finish`]; if it is dropped before, it is
/// removed.
#[derive(Debug)]
pub struct NewFile {
    file: fs::File,
    path: PathBuf,
    partial: PathBuf,
    written: u64,
    synced: u64,
    is_finished: bool,
}

impl NewFile {
    /// Begins the file `path`, closed to other users. What an earlier attempt left of it is
    /// overwritten.
    pub fn create(path: &Path) -> io::Result<Self> {
        let partial = partial_of(path);
        // An existing file of that name may be a link to something else.
        remove(&partial)?;
        let file = private::create_file(&partial).map_err(|e| at_path("create", &partial, e))?;
        let path = path.to_owned();
        Ok(Self { file, path, partial, written: 0, synced: 0, is_finished: false })
    }

    /// Syncs the file and gives it its name, which is durable after [`sync_dir`].
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all().map_err(|e| at_path("sync", &self.partial, e))?;
        let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed);
        rename(&self.partial, &self.path)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes).map_err(|e| at_path("write", &self.partial, e))?;
        self.written += written as u64;
        if self.written - self.synced >= SYNCED_EVERY {
            self.file.sync_data().map_err(|e| at_path("sync", &self.partial, e))?;
            let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed);
            self.synced = self.written;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // The caller that dropped the file already has an error to report.
            let _ = fs::remove_file(&self.partial);
        }
    }
}

fn partial_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PARTIAL);
    PathBuf::from(name)
}

/// Writes a whole file as [`NewFile`] does.
pub fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = NewFile::create(path)?;
    file.write_all(bytes)?;
    file.finish()
}

/// Opens a named pipe or a device for writing, which waits until a pipe has a reader.
pub fn open_pipe(path: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().write(true).open(path).map_err(|e| at_path("open", path, e))
}

/// What is at `path`, after symbolic links are followed.
pub fn metadata(path: &Path) -> io::Result<fs::Metadata> {
    fs::metadata(path).map_err(|e| at_path("look at", path, e))
}

/// Renames a file, replacing an existing one. Durable after [`sync_dir`].
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(|e| at_path("rename", from, e))
}

/// Removes a file, if it is there. Durable after [`sync_dir`].
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.map_err(|e| at_path("remove", path, e)),
    }
}

/// Makes created, renamed and removed entries of a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    let synced = fs::File::open(path).and_then(|dir| dir.sync_all());
    synced.map_err(|e| at_path("sync", path, e))
}
