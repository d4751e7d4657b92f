//! One block file of a namespace, with what a core remembers of it.

use super::Summaries;
use crate::block::{
    BlockError, BlockFile, BlockName, Content, DeletedSamples, Extract, FinishedFile, Health,
    ObjectReader, Outline,
};
use crate::tombstones::Tombstones;
use m3_index::{Matchers, Postings};
use m3_io::{Semaphore, file};
use m3_metric::{Matcher, NamespaceId, SeriesOrdinal};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The memory of a series in an open file, besides its labels.
const ROW_BYTES: u64 = 16;
/// Smaller files are cheap to open, so their footer is not read first to estimate their memory.
const LARGE_FILE_BYTES: u64 = 256 << 10;

/// The selectors by which a search extracts its series from closed files.
#[derive(Debug)]
pub struct ExtractKey {
    pub selectors: Vec<Vec<Matcher>>,
    /// The compiled `selectors`, without the matchers that may be expensive.
    pub compiled: Vec<Matchers>,
}

/// The series that a search last copied out of a closed file, cached for the same selectors.
#[derive(Debug)]
pub(super) struct LastExtract {
    key: Rc<ExtractKey>,
    extract: Extract,
    /// How many extracts were made since the file was closed.
    count: u32,
}

/// A block file, opened when it is needed.
#[derive(Debug)]
pub struct VolumeFile {
    pub name: BlockName,
    /// The file size.
    pub bytes: u64,
    pub(super) dir: Rc<Path>,
    pub(super) namespace: NamespaceId,
    pub(super) open: RefCell<Option<Rc<BlockFile>>>,
    pub(super) last_extract: RefCell<Option<LastExtract>>,
    /// Held while the file is being opened.
    pub(super) opening: Semaphore,
    pub(super) outline: Cell<Option<Outline>>,
    pub(super) has_deltas: Cell<Option<bool>>,
    /// Whether the core's Bloom filter has all series of this file.
    pub(super) is_filtered: Cell<bool>,
    /// The last use, by a counter that all files of the namespace share.
    pub(super) used: Cell<u64>,
    pub(super) uses: Rc<Cell<u64>>,
    pub summaries: Rc<Summaries>,
    pub(super) health: Rc<Health>,
    pub(super) objects: Option<Rc<dyn ObjectReader>>,
    /// The tombstones with numbers up to this cover no sample in the file.
    pub(super) purged: Cell<u64>,
    /// For a stub: the shards that tombstones with numbers up to this have freed are no longer
    /// read.
    pub(super) narrowed: Cell<u64>,
    /// A cache of the file's deleted samples, with the tombstones from which they were computed.
    pub(super) deleted: RefCell<Option<(Rc<Tombstones>, Arc<DeletedSamples>)>>,
}

impl VolumeFile {
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.join(self.name.file_name())
    }

    #[must_use]
    pub const fn of_namespace(&self) -> (NamespaceId, BlockName) {
        (self.namespace, self.name)
    }

    /// Opens the file, unless it is open.
    pub async fn open(&self) -> Result<Rc<BlockFile>, BlockError> {
        if let Some(open) = self.opened() {
            return Ok(open);
        }

        // Concurrent queries share one copy of the labels.
        let _turn = self.opening.acquire(1).await;
        if let Some(open) = self.opened() {
            return Ok(open);
        }

        let name = (self.namespace, &self.name);
        let health = Rc::clone(&self.health);
        let mut opened =
            BlockFile::open_with(self.path(), name, self.objects.clone(), health).await;
        if opened.as_ref().is_err_and(BlockError::is_gone) && self.is_quarantined().await {
            opened = Err(BlockError::Quarantined);
        }

        let open = Rc::new(opened.inspect_err(|error| self.health.note(error))?);
        *self.open.borrow_mut() = Some(Rc::clone(&open));
        self.last_extract.take();
        Ok(open)
    }

    /// Copies the series that match `key` out of the closed file, and caches them. Also returns how
    /// many bytes [`Self::open`] would read.
    pub async fn extract(&self, key: &Rc<ExtractKey>) -> Result<(Extract, u64), BlockError> {
        let file = FinishedFile { name: self.name, bytes: self.bytes };
        let health = Rc::clone(&self.health);
        let (extract, bytes) =
            BlockFile::open_partially(self.path(), self.namespace, file, &key.compiled, health)
                .await?;

        let last = LastExtract {
            key: Rc::clone(key),
            extract: extract.clone(),
            count: self.extract_count().saturating_add(1),
        };
        self.last_extract.replace(Some(last));
        Ok((extract, bytes))
    }

    /// Whether the file is closed, and large enough to have many labels.
    #[must_use]
    pub fn is_costly_to_open(&self) -> bool {
        self.bytes >= LARGE_FILE_BYTES && self.open.borrow().is_none()
    }

    /// What the footer tells about the file. It is read once and cached. `None` after an error, and
    /// for a small file, which is cheap to open anyway.
    pub async fn outline(&self) -> Option<Outline> {
        if self.bytes >= LARGE_FILE_BYTES && self.outline.get().is_none() {
            self.outline.set(BlockFile::read_outline(&self.dir, self.namespace, &self.name).await);
        }
        self.outline.get()
    }

    /// The cached result of [`Self::may_have_deltas`]. `None` if the file has not been searched.
    #[must_use]
    pub fn known_to_have_deltas(&self) -> Option<bool> {
        self.has_deltas.get()
    }

    /// Whether the file has series that match `deltas`, the matcher for series with delta
    /// temporality. Of a closed file only a few pages are read, and a closed stub (the local index
    /// of an object in the bucket) counts as having some. An unreadable file counts as having none:
    /// it may lie before the query's range, and must not fail the query.
    pub async fn may_have_deltas(&self, deltas: &Matchers) -> bool {
        let has_deltas = match self.opened() {
            Some(file) => Some(!file.labels().search(deltas).is_empty()),
            None if self.name.is_stub() => return true,
            None => {
                let file = FinishedFile { name: self.name, bytes: self.bytes };
                let health = Rc::clone(&self.health);
                let selectors = std::slice::from_ref(deltas);
                let read =
                    BlockFile::open_partially(self.path(), self.namespace, file, selectors, health);
                read.await.ok().map(|(extract, _)| !matches!(extract, Extract::Empty))
            }
        };
        self.has_deltas.set(has_deltas);
        has_deltas == Some(true)
    }

    /// Reads from the header which kinds of data the file may contain. `None` after an error, and
    /// for a stub (the local index of an object in the bucket).
    pub async fn read_content(&self) -> Option<Content> {
        BlockFile::read_content(&self.dir, self.namespace, &self.name).await
    }

    /// The last result of [`Self::extract`], if that had the same selectors.
    #[must_use]
    pub fn known_extract(&self, key: &ExtractKey) -> Option<Extract> {
        let last = self.last_extract.borrow();
        let last = last.as_ref().filter(|last| last.key.selectors == key.selectors)?;
        let is_gone = matches!(&last.extract, Extract::Series(file) if file.is_gone());
        (!is_gone).then(|| last.extract.clone())
    }

    /// How often searches have copied their matching series out of the file ([`Self::extract`])
    /// instead of opening it. [`Self::open`] and [`Self::close`] reset the count.
    #[must_use]
    pub fn extract_count(&self) -> u32 {
        self.last_extract.borrow().as_ref().map_or(0, |last| last.count)
    }

    /// Whether the file was found corrupt and renamed (quarantined), by this core or by another one
    /// that reads the same file. The flag in memory is checked after the disk: a repair may remove
    /// the renamed file at any time, but only after the flag is set.
    async fn is_quarantined(&self) -> bool {
        file::exists(self.dir.join(self.name.corrupt_name())).await.unwrap_or(false)
            || self.health.is_corrupt()
    }

    /// Closes the file. Current readers are unaffected.
    pub fn close(&self) {
        *self.open.borrow_mut() = None;
        *self.last_extract.borrow_mut() = None;
        *self.deleted.borrow_mut() = None;
    }

    /// The number of the last tombstone that has been applied to the file. Neither it nor an
    /// earlier tombstone covers a sample in the file.
    #[must_use]
    pub const fn purged(&self) -> &Cell<u64> {
        &self.purged
    }

    /// Tracks the removal of shards that the node no longer serves: the tombstones of such shards
    /// have been applied to the file up to this tombstone number.
    ///
    /// For a stub (the local index of an object in the bucket), applied means that the stub no
    /// longer reads these shards. The object still has them.
    #[must_use]
    pub const fn freed(&self) -> &Cell<u64> {
        if self.name.is_stub() { &self.narrowed } else { &self.purged }
    }

    #[must_use]
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Notes that a query uses the file.
    pub fn touch(&self) {
        self.uses.set(self.uses.get() + 1);
        self.used.set(self.uses.get());
    }

    /// The file, if it is open and was not found to be removed.
    #[must_use]
    pub fn opened(&self) -> Option<Rc<BlockFile>> {
        self.open.borrow().clone().filter(|open| !open.is_gone())
    }

    /// The samples of this file that reads must skip: those that `tombstones` cover, and for a stub
    /// (the local index of an object in the bucket) the object's series that the stub excludes.
    /// `file` must be the result of opening this file.
    pub(super) async fn deleted(
        &self,
        tombstones: &Rc<Tombstones>,
        file: &BlockFile,
    ) -> Arc<DeletedSamples> {
        let partial = file.stub().filter(|stub| !stub.is_whole() || !stub.omitted.is_empty());
        if partial.is_none() && !tombstones.concern(&self.name, self.purged.get()) {
            return Arc::default();
        }
        if let Some((of, deleted)) = &*self.deleted.borrow()
            && Rc::ptr_eq(of, tombstones)
        {
            return Arc::clone(deleted);
        }

        let mut deleted = tombstones.deleted(&self.name, file, self.purged.get()).await;
        if let Some(stub) = partial {
            let all = Postings::range(0..file.summary().series);
            let mut unread = all.and_not(&file.rows_of(&stub.shards).await);
            unread.extend(stub.omitted.iter().copied().map(SeriesOrdinal));
            deleted.omit(file, unread);
        }

        let deleted = Arc::new(deleted);
        *self.deleted.borrow_mut() = Some((Rc::clone(tombstones), Arc::clone(&deleted)));
        deleted
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let of_extract = match &*self.last_extract.borrow() {
            Some(LastExtract { extract: Extract::Series(file), .. }) => file.memory_bytes(),
            _ => 0,
        };
        of_extract + self.open.borrow().as_ref().map_or(0, |open| open.memory_bytes())
    }
}

/// About the memory that opening the closed ones of `files` takes.
pub async fn opening_bytes(files: impl Iterator<Item = &VolumeFile>) -> u64 {
    let mut bytes = 0;
    for file in files.filter(|file| file.is_costly_to_open()) {
        if let Some(Outline { series, label_bytes, .. }) = file.outline().await {
            bytes += label_bytes.min(file.bytes) + series * ROW_BYTES;
        }
    }
    bytes
}
