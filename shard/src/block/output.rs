//! Writes block files under temporary names, syncs them, then renames them.
//!
//! A crash leaves complete files and unfinished ones, which the next start removes.

use super::name::BlockName;
use m3_io::boxed;
use m3_io::file::{self, File};
use m3_metric::wire::record;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Bytes to append to a file.
#[derive(Debug)]
pub struct Output {
    pub name: BlockName,
    pub bytes: Vec<u8>,
    /// Whether these bytes complete the file.
    pub is_last: bool,
}

/// A file that is complete and durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedFile {
    pub name: BlockName,
    /// The file size.
    pub bytes: u64,
}

record!(FinishedFile { name, bytes });

/// The block files that one flush or compaction writes.
#[derive(Debug)]
pub struct Files<'a> {
    dir: &'a Path,
    /// Files that are being written, and their lengths. Some may be closed for the time being.
    unfinished: BTreeMap<BlockName, (Option<File>, u64)>,
    /// Files that are complete and synced, but not yet renamed.
    done: Vec<FinishedFile>,
}

impl<'a> Files<'a> {
    /// Writes into `dir`, which is created if it does not exist.
    #[must_use]
    pub const fn new(dir: &'a Path) -> Self {
        Self { dir, unfinished: BTreeMap::new(), done: Vec::new() }
    }

    /// Appends to a file, and syncs it if that completes it.
    ///
    /// # Errors
    /// After an error only [`Self::remove_all`] may be called.
    pub async fn append(&mut self, output: Output) -> io::Result<()> {
        let Output { name, bytes, is_last } = output;
        let path = self.dir.join(name.unfinished_name());

        let (file, before) = match self.unfinished.get_mut(&name) {
            Some((file, len)) => match file.take() {
                Some(file) => (file, *len),
                None => (File::open_write(path).await?, *len),
            },
            None => {
                if self.unfinished.is_empty() && self.done.is_empty() {
                    file::create_dir_all(self.dir).await?;
                }
                let file = File::create_new(path).await?;
                self.unfinished.insert(name, (None, 0));
                (file, 0)
            }
        };

        let len = before + bytes.len() as u64;
        file.write_all_at(bytes, before).await.0?;

        if is_last {
            self.unfinished.remove(&name);
            self.done.push(FinishedFile { name, bytes: len });
            file.sync_all().await?;
            return file.close().await;
        }

        let open = self.unfinished.values().filter(|(file, _)| file.is_some()).count();
        let file = if open < file::written_at_once_max() {
            Some(file)
        } else {
            // The kernel may report a disk error only to descriptors that are open at the time.
            file.sync_data().await?;
            file.close().await?;
            None
        };
        self.unfinished.insert(name, (file, len));
        Ok(())
    }

    /// Gives up a file that is not complete.
    pub(crate) async fn discard(&mut self, name: &BlockName) {
        if self.unfinished.remove(name).is_some() {
            // The next start removes what is left.
            let _ = file::remove(self.dir.join(name.unfinished_name())).await;
        }
    }

    /// Syncs what was appended so far.
    pub(super) async fn sync_unfinished(&self) -> io::Result<()> {
        for file in self.unfinished.values().filter_map(|(file, _)| file.as_ref()) {
            file.sync_data().await?;
        }
        Ok(())
    }

    /// Opens the last complete file, which has not been renamed.
    pub(crate) async fn open_last(&self) -> io::Result<Option<(FinishedFile, File)>> {
        let Some(last) = self.done.last() else { return Ok(None) };
        Ok(Some((*last, File::open_read(self.dir.join(last.name.unfinished_name())).await?)))
    }

    /// Durably renames all files, which must be complete, to their final names.
    ///
    /// # Errors
    /// Some files may have been renamed.
    #[boxed]
    pub async fn name_all(&mut self) -> io::Result<Vec<FinishedFile>> {
        debug_assert!(
            self.unfinished.is_empty(),
            "all files are complete before any gets its name"
        );

        for FinishedFile { name, .. } in &self.done {
            let from = self.dir.join(name.unfinished_name());
            file::rename(from, self.dir.join(name.file_name())).await?;
        }
        if !self.done.is_empty() {
            file::sync_dir(self.dir).await?;
        }
        Ok(self.done.clone())
    }

    /// Removes the written files. Unfinished files that cannot be removed are cleaned up at the
    /// next start; a renamed one is harmless, because it duplicates samples in memory.
    pub async fn remove_all(self) {
        let done = self.done.iter().map(|written| &written.name);
        let unfinished: Vec<_> = self.unfinished.keys().chain(done).copied().collect();
        drop(self.unfinished);
        for name in unfinished {
            for name in [name.unfinished_name(), name.file_name()] {
                let _ = file::remove(self.dir.join(name)).await;
            }
        }
    }
}
