//! An LRU cache of open files, bounded by the core's share of descriptors.
//!
//! A query may need thousands of block files, while the process may be limited to a thousand
//! descriptors. So a core keeps the most recently used files open, and reopens others on demand.

use crate::boxed;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::{Rc, Weak};

use super::open::File;
use crate::local::Notify;
use crate::task::spend;

/// The longest read that is first tried in the page cache. A longer one would not gain.
const CACHED_READ_BYTES_MAX: usize = 64 << 10;
/// Bytes that take about as long to copy and to check as a system call.
const BYTES_PER_OPERATION: usize = 2 << 10;

/// The files that a core keeps open.
struct FileCache {
    /// Most files open for reading, and most that one job has open for writing.
    max: Cell<usize>,
    written_max: Cell<usize>,
    /// Files that are open or being opened.
    count: Cell<usize>,
    /// The open files, in order of last use.
    open: RefCell<BTreeMap<u64, Weak<Slot>>>,
    uses: Cell<u64>,
    /// Notified when a file is closed or used no more.
    free: Notify,
}

/// The limit of a core that has not called [`keep_open`].
const KEPT_DEFAULT: usize = 256;

thread_local! {
    static KEPT: Rc<FileCache> = Rc::new(FileCache {
        max: Cell::new(KEPT_DEFAULT),
        written_max: Cell::new(KEPT_DEFAULT),
        count: Cell::new(0),
        open: RefCell::default(),
        uses: Cell::new(0),
        free: Notify::new(),
    });
}

/// Sets how many files this core keeps open to read, and how many are open at once to write.
pub(crate) fn keep_open(read_max: usize, written_max: usize) {
    KEPT.with(|kept| {
        kept.max.set(read_max.max(1));
        kept.written_max.set(written_max.max(1));
    });
}

/// How many files one job may have open for writing.
#[must_use]
pub fn written_at_once_max() -> usize {
    KEPT.with(|kept| kept.written_max.get())
}

/// Closes the least recently used file; false if all are in use.
pub(crate) fn close_unused() -> bool {
    KEPT.with(Rc::clone).close_unused()
}

impl FileCache {
    fn close_unused(&self) -> bool {
        let is_idle = |slot: &Weak<Slot>| slot.upgrade().is_none_or(|slot| !slot.is_used());
        let found = self.open.borrow().iter().find(|(_, slot)| is_idle(slot)).map(|(at, _)| *at);
        let Some(at) = found else { return false };
        let slot = self.open.borrow_mut().remove(&at).and_then(|slot| slot.upgrade());
        if let Some(slot) = slot {
            slot.file.take();
        }
        true
    }
}

/// A read-only file that may be closed while it is not being read.
pub struct KeptFile {
    path: PathBuf,
    slot: Rc<Slot>,
}

#[derive(Default)]
struct Slot {
    file: RefCell<Option<Rc<Opened>>>,
    /// The key in [`FileCache::open`].
    used: Cell<u64>,
}

impl Slot {
    fn is_used(&self) -> bool {
        self.file.borrow().as_ref().is_some_and(|file| Rc::strong_count(file) > 1)
    }
}

struct Opened {
    file: File,
    _place: CacheSlot,
}

/// One unit of the core's limit on open files.
struct CacheSlot(Rc<FileCache>);

impl Drop for CacheSlot {
    fn drop(&mut self) {
        self.0.count.set(self.0.count.get() - 1);
        self.0.free.notify_waiters();
    }
}

/// Keeps a file open until dropped.
struct InUse {
    file: Rc<Opened>,
    kept: Rc<FileCache>,
}

impl Drop for InUse {
    fn drop(&mut self) {
        if self.kept.count.get() >= self.kept.max.get() {
            // Waiters check again after this task yields, and the file is free by then.
            self.kept.free.notify_waiters();
        }
    }
}

impl KeptFile {
    /// Opens an existing file.
    #[boxed]
    pub async fn open(path: PathBuf) -> io::Result<KeptFile> {
        let file = KeptFile { path, slot: Rc::default() };
        drop(file.begin().await?);
        Ok(file)
    }

    /// As [`Self::open`], for a few small reads at scattered places.
    #[boxed]
    pub async fn open_without_readahead(path: PathBuf) -> io::Result<KeptFile> {
        let file = KeptFile { path, slot: Rc::default() };
        // It is only advice.
        let _ = file.begin().await?.file.file.disable_readahead();
        Ok(file)
    }

    /// Opens the file if necessary. Waits while the limit is reached and all files are in use.
    async fn begin(&self) -> io::Result<InUse> {
        let kept = KEPT.with(Rc::clone);
        let opened = self.slot.file.borrow().clone();

        let file = match opened {
            Some(file) => {
                kept.open.borrow_mut().remove(&self.slot.used.get());
                file
            }
            None => {
                let place = kept.place().await;
                let file =
                    Rc::new(Opened { file: File::open_read(&self.path).await?, _place: place });
                // Another task may have opened it meanwhile; that one is closed after its use.
                kept.open.borrow_mut().remove(&self.slot.used.get());
                self.slot.file.replace(Some(Rc::clone(&file)));
                file
            }
        };

        let use_number = kept.uses.get() + 1;
        kept.uses.set(use_number);
        self.slot.used.set(use_number);
        kept.open.borrow_mut().insert(use_number, Rc::downgrade(&self.slot));
        Ok(InUse { file, kept })
    }

    /// See [`File::read_exact_at`].
    pub async fn read_exact_at(
        &self,
        mut buf: Vec<u8>,
        len: usize,
        offset: u64,
    ) -> (io::Result<()>, Vec<u8>) {
        let using = match self.begin().await {
            Ok(using) => using,
            Err(error) => return (Err(error), buf),
        };
        if len > CACHED_READ_BYTES_MAX || !using.file.file.read_cached(&mut buf, len, offset) {
            return using.file.file.read_exact_at(buf, len, offset).await;
        }
        spend(1 + (len / BYTES_PER_OPERATION) as u32).await;
        (Ok(()), buf)
    }

    /// Length in bytes.
    #[boxed]
    pub async fn len(&self) -> io::Result<u64> {
        self.begin().await?.file.file.len().await
    }
}

impl Drop for KeptFile {
    fn drop(&mut self) {
        let _ = KEPT.try_with(|kept| kept.open.borrow_mut().remove(&self.slot.used.get()));
    }
}

impl std::fmt::Debug for KeptFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeptFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl FileCache {
    /// Waits for a free slot, closing unused files to get one.
    async fn place(self: &Rc<Self>) -> CacheSlot {
        while self.count.get() >= self.max.get() {
            let free = self.free.notified();
            if !self.close_unused() {
                free.await;
            }
        }
        self.count.set(self.count.get() + 1);
        CacheSlot(Rc::clone(self))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the test looks at files behind the crate's back")]
mod tests {
    use super::*;
    use crate::spawn_join;
    use crate::testing::on_each;
    use m3_testing::TempDir;

    #[test]
    fn more_files_are_read_than_may_be_open() {
        let dir = TempDir::new("kept");
        std::fs::create_dir_all(dir.path()).unwrap();
        let path = |number: u8| dir.path().join(number.to_string());
        (0..50).for_each(|number| std::fs::write(path(number), [number; 8]).unwrap());

        let open_here = || {
            let entries = std::fs::read_dir("/proc/self/fd").unwrap();
            let links = entries.filter_map(|entry| std::fs::read_link(entry.unwrap().path()).ok());
            links.filter(|to| to.starts_with(dir.path())).count()
        };

        on_each(|_| async {
            keep_open(4, 4);
            let mut files = Vec::new();
            for number in 0..50 {
                files.push(Rc::new(KeptFile::open(path(number)).await.unwrap()));
                assert!(open_here() <= 4);
            }

            for round in 0..2 {
                let read = |(number, file): (usize, &Rc<KeptFile>)| {
                    let file = Rc::clone(file);
                    spawn_join(async move {
                        let (read, bytes) = file.read_exact_at(Vec::with_capacity(8), 8, 0).await;
                        read.unwrap();
                        assert_eq!(bytes, [number as u8; 8]);
                    })
                };
                let readers: Vec<_> = files.iter().enumerate().map(read).collect();
                for reader in readers {
                    reader.await;
                    assert!(open_here() <= 4, "round {round}");
                }
            }

            // The readers opened their files in any order. These four displace the first file.
            for file in &files[46..] {
                file.len().await.unwrap();
            }

            std::fs::remove_file(path(0)).unwrap();
            let gone = files[0].len().await.unwrap_err();
            assert_eq!(gone.kind(), io::ErrorKind::NotFound);
            std::fs::write(path(0), [0; 8]).unwrap();
            drop(files);
            assert_eq!(open_here(), 0);
        });
        keep_open(KEPT_DEFAULT, KEPT_DEFAULT);
    }
}
