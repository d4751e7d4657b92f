//! The series of a query on one core, assembled from memory and block files.
//!
//! Memory and each block file number their series independently, so series are matched by labels. A
//! query that only needs memory compares none. A file caches the ordinals in memory of its series,
//! so later queries compare no labels for those either.
//!
//! Another replica may add samples to these series, and series of its own.

use crate::block::DeletedSamples;
use crate::block::{Access, BlockError, BlockFile, BucketUsage, LoadedRows};
use crate::labels::LabelPicker;
use crate::namespace::{NamespaceStore, ReadBuffer, WARMED_AT_ONCE};
use crate::volumes::{Summaries, VolumeList};
use foldhash::fast;
use foldhash::quality::RandomState;
use hashbrown::{HashMap, HashTable};
use m3_index::Postings;
use m3_io::try_join_all;
use m3_metric::SeriesOrdinal;
use std::borrow::Cow;
use std::hash::BuildHasher;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

mod pieces;
mod union;

pub use pieces::{Pieces, SummaryRules};
pub use union::Union;

/// The file number in `Selection::rows` for a series that another replica has sent.
const REPLICAS: u32 = u32::MAX;
/// Once a series has this many samples, its buffers are allocated at their final size, since each
/// doubling would copy all samples.
const LONG_SERIES: usize = 8192;
/// Local files that are read at a time.
const FILES_AT_ONCE: usize = 4;
/// Files that are read at a time if some are objects, whose reads mostly wait.
const OBJECTS_AT_ONCE: usize = 64;

/// The matching series, each with the sources of its samples.
#[derive(Default)]
pub struct Selection {
    series: Vec<Origin>,
    /// Labels of the series that are not in memory.
    labels: Vec<u8>,
    by_hash: HashTable<(u64, u32)>,
    hasher: RandomState,
    /// Series with ordinals from this one on were added or moved after the query began, so their
    /// ordinals do not identify them. Zero if no ordinal can be used.
    ordinals_end: u32,
    by_ordinal: HashMap<u32, u32, fast::RandomState>,
    files: Vec<SelectedFile>,
    /// Triples of series number, file number and row in that file. `finish` sorts them by series.
    /// Within a series, the entries of [`REPLICAS`] come last.
    rows: Vec<(u32, u32, u32)>,
    /// The start of each series in `rows`, and the end of the last.
    begins: Vec<u32>,
    /// Pins the samples that the query found in memory.
    _volumes: VolumeList,
}

/// A block file with samples of a selection.
#[derive(Clone)]
pub struct SelectedFile {
    pub file: Rc<BlockFile>,
    pub deleted: Arc<DeletedSamples>,
    pub summaries: Rc<Summaries>,
}

/// What is read of one file of a selection.
pub struct FileLoad {
    number: u32,
    /// Ascending.
    rows: Vec<u32>,
    range_ns: (i64, i64),
}

/// Where the labels of a series are.
enum Origin {
    Memory(SeriesOrdinal),
    File(Range<usize>),
}

impl Selection {
    /// Starts a query's selection of series with those `found` in memory. `volumes` must be the
    /// list of block files at the moment of that search.
    #[must_use]
    pub fn new(found: &Postings, volumes: VolumeList) -> Self {
        Self {
            series: found.iter().map(Origin::Memory).collect(),
            _volumes: volumes,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.series.len()
    }

    /// Whether block files have samples of the selected series.
    #[must_use]
    pub const fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether objects in the bucket have samples of the selected series.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        self.files.iter().any(|selected| selected.file.stub().is_some())
    }

    /// The number of block files with samples of the selected series.
    #[must_use]
    pub const fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Whether no series matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// The labels of series number `at`.
    ///
    /// # Panics
    /// If there is no such series.
    #[must_use]
    pub fn labels<'a>(&'a self, store: &'a NamespaceStore, at: usize) -> Cow<'a, [u8]> {
        match &self.series[at] {
            Origin::Memory(series) => store.labels(*series),
            Origin::File(range) => Cow::Borrowed(&self.labels[range.clone()]),
        }
    }

    /// The labels of series number `at`, of which those that `picker` does not want may be missing,
    /// and the size of all its labels in bytes.
    ///
    /// # Panics
    /// If there is no such series.
    #[inline]
    pub fn pick<'a>(
        &'a self,
        store: &'a NamespaceStore,
        at: usize,
        picker: &'a mut LabelPicker,
    ) -> (&'a [u8], u64) {
        match &self.series[at] {
            Origin::Memory(series) => (store.pick(*series, picker), store.labels_len(*series)),
            Origin::File(range) => (&self.labels[range.clone()], range.len() as u64),
        }
    }

    /// From now on matches the series of files with those in memory by their in-memory numbers
    /// where possible, which is faster than by labels. The result is wrong if an eviction renumbers
    /// series meanwhile, so the caller must check [`NamespaceStore::moves`] afterwards.
    pub const fn use_ordinals(&mut self, store: &NamespaceStore) {
        self.ordinals_end = store.ordinals().end;
    }

    /// Indexes the series in `range`, so that the series of block files can be matched with them.
    pub fn index(&mut self, store: &NamespaceStore, range: Range<usize>) {
        for at in range {
            if let (1.., Origin::Memory(series)) = (self.ordinals_end, &self.series[at]) {
                self.by_ordinal.insert(series.0, at as u32);
                continue;
            }
            let hash = self.hasher.hash_one(&*self.labels(store, at));
            self.by_hash.insert_unique(hash, (hash, at as u32), |(hash, _)| *hash);
        }
    }

    /// Adds a block file. Files come in the order in which they were written.
    pub fn add_file(&mut self, file: SelectedFile) {
        self.files.push(file);
    }

    /// Adds series `rows` of the file that was added last.
    pub fn add_rows(
        &mut self,
        store: &NamespaceStore,
        rows: impl Iterator<Item = u32>,
    ) -> Result<(), BlockError> {
        let number = self.files.len() - 1;
        let file = Rc::clone(&self.files[number].file);
        for row in rows {
            let known = file.ordinal(row).filter(|ordinal| store.ordinals().contains(ordinal));
            let at = match known.filter(|ordinal| *ordinal < self.ordinals_end) {
                Some(ordinal) => self.number_of(ordinal),
                None => self.find(store, &file, row)?,
            };
            self.rows.push((at, number as u32, row));
        }

        Ok(())
    }

    /// Adds a series of another replica, where it has the number `row`. Call this after the last
    /// file.
    pub fn add_replicated(&mut self, store: &NamespaceStore, labels: &[u8], row: u32) {
        let begin = self.labels.len();
        self.labels.extend_from_slice(labels);
        let (at, _) = self.find_last(store, begin);
        self.rows.push((at, REPLICAS, row));
    }

    /// The `row` numbers that [`Self::add_replicated`] was given for series number `at`.
    pub fn replicated(&self, at: usize) -> impl Iterator<Item = u32> + '_ {
        let rows = self.rows_of(at..at + 1).iter().rev();
        rows.take_while(|(_, file, _)| *file == REPLICAS).map(|(_, _, row)| *row)
    }

    /// The number in this selection of the series whose number in the in-memory store is `ordinal`.
    /// Adds the series if it is new.
    fn number_of(&mut self, ordinal: u32) -> u32 {
        let next = self.series.len() as u32;
        let at = *self.by_ordinal.entry(ordinal).or_insert(next);
        if at == next {
            self.series.push(Origin::Memory(SeriesOrdinal(ordinal)));
        }
        at
    }

    /// The additional memory that the selection takes when its largest buffer doubles.
    #[must_use]
    pub fn growth_bytes(&self) -> u64 {
        let series = self.series.capacity() * size_of::<Origin>();
        let rows = self.rows.capacity() * size_of::<(u32, u32, u32)>();
        self.labels.capacity().max(series).max(rows) as u64
    }

    /// The number in this selection of the series `row` of a file, found by its labels. Adds the
    /// series if it is new.
    fn find(
        &mut self,
        store: &NamespaceStore,
        file: &BlockFile,
        row: u32,
    ) -> Result<u32, BlockError> {
        let begin = self.labels.len();
        file.labels()
            .labels(row, &mut self.labels)
            .map_err(|_| BlockError::Unknown("labels that cannot be decoded"))?;
        let (at, ordinal) = self.find_last(store, begin);
        if let Some(ordinal) = ordinal {
            file.remember_ordinal(row, ordinal);
        }
        Ok(at)
    }

    /// Looks up the series whose labels were just appended at `begin`. Returns its number in this
    /// selection, and its number in the in-memory store if it was found there. The labels are kept
    /// only if the series is new.
    fn find_last(&mut self, store: &NamespaceStore, begin: usize) -> (u32, Option<u32>) {
        if self.ordinals_end > 0
            && let Some(ordinal) = store.find(&self.labels[begin..])
            && ordinal < self.ordinals_end
        {
            self.labels.truncate(begin);
            return (self.number_of(ordinal), Some(ordinal));
        }

        let hash = self.hasher.hash_one(&self.labels[begin..]);
        let is_same = |(other, at): &(u64, u32)| {
            *other == hash && *self.labels(store, *at as usize) == self.labels[begin..]
        };
        if let Some((_, at)) = self.by_hash.find(hash, is_same) {
            self.labels.truncate(begin);
            return (*at, None);
        }

        let at = self.series.len() as u32;
        self.series.push(Origin::File(begin..self.labels.len()));
        self.by_hash.insert_unique(hash, (hash, at), |(hash, _)| *hash);
        (at, None)
    }

    /// Groups the added rows of files and other replicas by series, keeping files in write order.
    /// Call this after the last file.
    pub fn finish(&mut self) {
        let mut ends = vec![0; self.series.len() + 1];
        for (series, _, _) in &self.rows {
            ends[*series as usize + 1] += 1;
        }

        let mut sum = 0;
        for end in &mut ends {
            sum += *end;
            *end = sum;
        }

        self.begins.clone_from(&ends);
        let mut sorted = vec![(0, 0, 0); self.rows.len()];
        for row in &self.rows {
            let next = &mut ends[row.0 as usize];
            sorted[*next as usize] = *row;
            *next += 1;
        }

        self.rows = sorted;
    }

    fn rows_of(&self, series: Range<usize>) -> &[(u32, u32, u32)] {
        match (self.begins.get(series.start), self.begins.get(series.end)) {
            (Some(begin), Some(end)) => &self.rows[*begin as usize..*end as usize],
            // There are no files.
            _ => &[],
        }
    }

    /// The next batch of series to load, from number `at` on: as many series as have at most
    /// `samples_max` samples in the files together, but at least one.
    #[must_use]
    pub fn batch(&self, at: usize, samples_max: u64) -> Range<usize> {
        self.batch_by(at, samples_max, BlockFile::weight)
    }

    /// The number of samples that the range of `series` has in the files, as [`Self::batch`]
    /// counts.
    #[must_use]
    pub fn weight(&self, series: Range<usize>) -> u64 {
        let rows = self.rows_of(series).iter();
        rows.filter_map(|(_, file, row)| Some(self.files.get(*file as usize)?.file.weight(*row)))
            .sum()
    }

    fn batch_by(&self, at: usize, most: u64, weigh: fn(&BlockFile, u32) -> u64) -> Range<usize> {
        let mut sum = 0;
        for (series, file, row) in self.rows_of(at..self.len()) {
            sum += self.files.get(*file as usize).map_or(0, |of| weigh(&of.file, *row));
            if sum > most {
                return at..(*series as usize).max(at + 1);
            }
        }
        at..self.len()
    }

    /// For each file, the rows that must be read for the range of `series`.
    #[must_use]
    pub fn loads(&self, series: Range<usize>, range_ns: (i64, i64)) -> Vec<FileLoad> {
        let rows = self.rows_of(series).iter().filter(|(_, file, _)| *file != REPLICAS);
        let mut all: Vec<(u32, u32)> = rows.map(|(_, file, row)| (*file, *row)).collect();
        all.sort_unstable();

        let of_file = |rows: &[(u32, u32)]| FileLoad {
            number: rows[0].0,
            rows: rows.iter().map(|(_, row)| *row).collect(),
            range_ns,
        };
        all.chunk_by(|a, b| a.0 == b.0).map(of_file).collect()
    }

    /// Reads samples from the files.
    pub async fn load(
        &self,
        loads: Vec<FileLoad>,
        access: Access<'_>,
    ) -> Result<LoadedSamples, BlockError> {
        let load = async |FileLoad { number, rows, range_ns }| {
            let SelectedFile { file, deleted, .. } = &self.files[number as usize];
            Ok((number, file.load_for(access, &rows, range_ns).await?.without(deleted)))
        };
        let at_once = if self.has_objects() { OBJECTS_AT_ONCE } else { FILES_AT_ONCE };
        try_join_all(at_once, loads.into_iter().map(&load)).await.map(LoadedSamples)
    }

    /// Fetches about `bytes_max` bytes of samples from the bucket into the cache, for the series
    /// from number `at` on. Returns the number of the first series that it has not covered.
    ///
    /// The query reads these series in several batches, which then need no requests of their own.
    pub async fn prefetch(
        &self,
        (at, bytes_max): (usize, u64),
        range_ns: (i64, i64),
        usage: &BucketUsage,
    ) -> Result<usize, BlockError> {
        let series = self.batch_by(at, bytes_max, BlockFile::value_bytes);
        let file_of = |load: &FileLoad| &self.files[load.number as usize].file;
        let mut wanted = self.loads(series.clone(), range_ns);
        wanted.retain(|load| file_of(load).stub().is_some());

        let fetches = wanted.iter().map(|load| file_of(load).prefetch(usage, &load.rows, range_ns));
        try_join_all(OBJECTS_AT_ONCE, fetches).await?;
        Ok(series.end)
    }

    /// The hash that decides the shard of series number `at`.
    pub fn hash(&self, store: &NamespaceStore, at: usize) -> Result<u32, BlockError> {
        if let Origin::Memory(series) = self.series[at] {
            return Ok(store.hash(series));
        }
        match self.rows_of(at..at + 1).first() {
            Some((_, file, row)) if *file != REPLICAS => {
                self.files[*file as usize].file.hash(*row, store.shards())
            }
            _ => Ok(store.shards().hash_of(&self.labels(store, at))),
        }
    }

    /// Puts the samples of series number `at` in `range_ns` together in `out`, from `loaded` and
    /// from memory.
    pub fn read(
        &self,
        store: &NamespaceStore,
        at: usize,
        loaded: &LoadedSamples,
        range_ns: (i64, i64),
        out: &mut ReadBuffer,
    ) -> Result<(), BlockError> {
        self.gather(store, at, loaded, range_ns, out)?;
        out.finish();
        Ok(())
    }

    /// Like [`Self::read`], but leaves the samples in `out.runs`, without converting them to
    /// milliseconds.
    pub fn gather(
        &self,
        store: &NamespaceStore,
        at: usize,
        loaded: &LoadedSamples,
        range_ns: (i64, i64),
        out: &mut ReadBuffer,
    ) -> Result<(), BlockError> {
        if at.is_multiple_of(WARMED_AT_ONCE) {
            let next = self.series[at..].iter().take(WARMED_AT_ONCE);
            let in_memory = next.filter_map(|origin| match origin {
                Origin::Memory(series) => Some(*series),
                Origin::File(_) => None,
            });
            store.warm(in_memory, (!out.wants_newest).then_some(range_ns));
        }

        out.runs.clear();
        let rows = self.rows_of(at..at + 1);
        for (number, (_, file, row)) in rows.iter().enumerate() {
            let was_short = out.runs.times().len() < LONG_SERIES;
            loaded.gather(store, (*file, *row), range_ns, out)?;
            if was_short && out.runs.times().len() >= LONG_SERIES {
                let later = rows[number + 1..].iter();
                out.runs.reserve(later.map(|(_, file, row)| loaded.count(*file, *row)).sum());
            }
        }
        self.gather_memory(store, at, range_ns, out)
    }

    /// Adds the samples that series number `at` has in memory to `out.runs`.
    #[inline]
    fn gather_memory(
        &self,
        store: &NamespaceStore,
        at: usize,
        range_ns: (i64, i64),
        out: &mut ReadBuffer,
    ) -> Result<(), BlockError> {
        if let Origin::Memory(series) = self.series[at] {
            store
                .read_into(series, range_ns, out)
                .map_err(|_| BlockError::Unknown("a stream in memory that cannot be decoded"))?;
        }
        Ok(())
    }
}

/// Samples of some series, read from block files but not decoded.
#[derive(Debug, Default)]
pub struct LoadedSamples(Vec<(u32, LoadedRows)>);

impl LoadedSamples {
    /// Estimates how many of the bytes that were read from block files count against a query's
    /// limits. A compacted file covers several of the namespace's time blocks, each `block` long,
    /// and only the share of the blocks that overlap the read's time range counts. See
    /// [`LoadedRows::bytes_of_blocks`].
    #[must_use]
    pub fn bytes_of_blocks(&self, block: m3_metric::Span) -> u64 {
        self.0.iter().map(|(_, rows)| rows.bytes_of_blocks(block)).sum()
    }

    fn of_file(&self, number: u32) -> Option<&LoadedRows> {
        let found = self.0.binary_search_by_key(&number, |(file, _)| *file);
        found.ok().map(|found| &self.0[found].1)
    }

    /// The number of samples that were loaded of one file's series.
    fn count(&self, file: u32, row: u32) -> usize {
        self.of_file(file).map_or(0, |rows| rows.count(row))
    }

    /// Adds the samples of one file's series to `out.runs`.
    #[inline]
    fn gather(
        &self,
        store: &NamespaceStore,
        (file, row): (u32, u32),
        range_ns: (i64, i64),
        out: &mut ReadBuffer,
    ) -> Result<(), BlockError> {
        let Some(rows) = self.of_file(file) else { return Ok(()) };
        if store.volumes().is_replica() {
            out.runs.unite_read(&mut out.place, |runs| rows.read_within(row, range_ns, runs))
        } else {
            rows.read_within(row, range_ns, &mut out.runs)
        }
    }
}
