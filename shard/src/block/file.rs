//! Reads a block file.
//!
//! Opening a file reads its last page, its labels and its directory. The samples stay on disk:
//! [`BlockFile::load`] reads those of selected series, and coalesces nearby ranges.

mod check;

use super::DeletedSamples;
use super::builder::BlockSummary;
use super::digest::Digest;
use super::layout::{
    Content, FOOTER_BYTES, FOOTER_MAGIC, Footer, HEADER_BYTES, HEADER_MAGIC, Header,
};
use super::name::BlockName;
use super::pages::{self, PAGE_BYTES, PAYLOAD_BYTES};
use super::rows::{Row, Rows, Timeline};
use super::source::PageSource;
use crate::column;
use crate::owner::{ShardMap, ShardRange};
use crate::runs::Runs;
use m3_index::{LabelTable, Postings};
use m3_io::file::KeptFile;
use m3_io::yield_now;
use m3_metric::{NamespaceId, SeriesOrdinal, ShardSet};
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zerocopy::FromBytes;

/// Largest gap between two ranges that is read too, because a separate read would cost more.
const GAP_BYTES: u64 = 32 << 10;
/// Series hashed before the task yields.
const HASHED_AT_ONCE: u32 = 64;
/// Marks a series whose ordinal in memory is not cached.
const UNKNOWN: u32 = u32::MAX;

/// Why a block file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The checksum of a page does not match.
    #[error(
        "the page at offset {} is corrupt, missing or belongs to another file",
        .page.saturating_mul(PAGE_BYTES as u64)
    )]
    Corrupt { page: u64 },
    /// The checksums match, but the content cannot be decoded.
    #[error("unknown content: {0}")]
    Unknown(&'static str),
    #[error("a later version of this program wrote it")]
    LaterVersion,
    /// Another core found the file corrupt and renamed it.
    #[error("another core has found it corrupt")]
    Quarantined,
}

impl BlockError {
    pub(super) const fn corrupt(page: u64) -> Self {
        Self::Corrupt { page }
    }

    /// Whether the file is corrupt, as opposed to an I/O failure.
    #[must_use]
    pub const fn is_corruption(&self) -> bool {
        !matches!(self, Self::Io(_) | Self::LaterVersion)
    }

    /// Whether the file does not exist, perhaps because it was just removed.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// An open block file.
#[derive(Debug)]
pub struct BlockFile {
    source: Box<dyn PageSource>,
    identity: u32,
    page_count: u64,
    labels: Arc<LabelTable>,
    rows: Rows,
    timelines: Vec<Timeline>,
    summary: BlockSummary,
    content: Content,
    stamp_ms_max: i64,
    /// The shard mapping that the file was written with.
    shards: ShardMap,
    /// Cached hash of each series id; zero if not computed. Empty until the first use.
    hashes: RefCell<Vec<u32>>,
    /// Whether [`Self::load`] found corruption.
    is_corrupt: Cell<bool>,
    /// Whether the file was removed after it was opened.
    is_gone: Cell<bool>,
    /// Cached ordinal in memory of each series, or [`UNKNOWN`].
    ordinals: RefCell<Vec<u32>>,
}

impl BlockFile {
    /// Opens the file `name` of `namespace` in `dir`.
    ///
    /// # Errors
    /// If it cannot be read, or is not what was written under this name.
    pub async fn open(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Result<Self, BlockError> {
        Self::open_at(dir.join(name.file_name()), namespace, name).await
    }

    /// Reads the timestamp of a file's first sample from its footer, without loading its labels.
    /// `None` if the file is gone or corrupt.
    pub async fn read_first_ns(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Option<i64> {
        let file = KeptFile::open(dir.join(name.file_name())).await.ok()?;
        let end = file.len().await.ok()? / PAGE_BYTES as u64 * PAYLOAD_BYTES as u64;
        let range = end.checked_sub(FOOTER_BYTES as u64)?..end;
        let bytes = pages::read(&file, name.identity(namespace), range).await.ok()?;
        let footer = Footer::read_from_bytes(&bytes).ok()?;
        (footer.magic == FOOTER_MAGIC).then(|| footer.first_ns.get())
    }

    /// Like [`Self::open`], for a file that has been renamed.
    pub async fn open_at(
        path: PathBuf,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Result<Self, BlockError> {
        let file = KeptFile::open(path).await?;
        let identity = name.identity(namespace);
        let len = file.len().await?;
        let page_count = len / PAGE_BYTES as u64;
        if page_count == 0 || !len.is_multiple_of(PAGE_BYTES as u64) {
            return Err(BlockError::corrupt(page_count));
        }

        // First the header, since a later version may have another footer.
        let header = pages::read(&file, identity, 0..HEADER_BYTES as u64).await?;
        let (content, shards) = check_header(&header)?;
        let end = page_count * PAYLOAD_BYTES as u64;
        let footer = pages::read(&file, identity, end - FOOTER_BYTES as u64..end).await?;
        let footer =
            Footer::read_from_bytes(&footer).map_err(|_| BlockError::Unknown("a short footer"))?;
        if footer.magic != FOOTER_MAGIC {
            // The file was cut after this page.
            return Err(BlockError::corrupt(page_count));
        }

        let places = [footer.labels_at, footer.timelines_at, footer.rows_at, footer.rows_end];
        let [labels_at, timelines_at, rows_at, rows_end] = places.map(u64::from);
        let times_at = footer.times_at.get();
        let ascend = [HEADER_BYTES as u64, times_at, labels_at, timelines_at, rows_at, rows_end];
        let stamp_bytes = if content == Content::Stamps { size_of::<i64>() as u64 } else { 0 };
        if !ascend.is_sorted() || rows_end > end - stamp_bytes {
            return Err(BlockError::Unknown("a footer with positions that do not ascend"));
        }

        let mut labels = pages::read(&file, identity, labels_at..rows_end + stamp_bytes).await?;
        let stamp = labels.split_off((rows_end - labels_at) as usize);
        let stamp_ms_max = stamp.try_into().map_or(0, i64::from_le_bytes);
        let rows = labels.split_off((rows_at - labels_at) as usize);
        let timelines = labels.split_off((timelines_at - labels_at) as usize);
        labels.shrink_to_fit();

        let labels = LabelTable::parse(labels)
            .map_err(|_| BlockError::Unknown("labels that cannot be decoded"))?;
        let times = times_at..labels_at;
        let timelines =
            Timeline::parse_all(&timelines, footer.timelines.get(), name.start_ns, times)?;
        let values = HEADER_BYTES as u64..times_at;
        let rows = Rows::parse(rows, footer.series.get(), timelines.len(), values)?;
        if labels.row_count() != footer.series.get() {
            return Err(BlockError::Unknown("more or fewer labels than series"));
        }

        let summary = BlockSummary {
            series: footer.series.get(),
            samples: footer.samples.get(),
            first_ns: footer.first_ns.get(),
            last_ns: footer.last_ns.get(),
            digest: Digest(u128::from_le_bytes(footer.digest)),
        };

        let labels = Arc::new(labels);
        Ok(Self {
            source: Box::new(file),
            identity,
            page_count,
            labels,
            rows,
            timelines,
            summary,
            content,
            stamp_ms_max,
            shards,
            hashes: RefCell::default(),
            is_corrupt: Cell::default(),
            is_gone: Cell::default(),
            ordinals: RefCell::default(),
        })
    }

    /// The label table, with one row per series.
    #[must_use]
    pub const fn labels(&self) -> &Arc<LabelTable> {
        &self.labels
    }

    /// The highest stamp in the file; zero if no sample has one.
    #[must_use]
    pub const fn stamp_ms_max(&self) -> i64 {
        self.stamp_ms_max
    }

    /// The kinds of data that the file may contain.
    #[must_use]
    pub const fn content(&self) -> Content {
        self.content
    }

    /// The memory that series `row` takes when loaded, measured in float samples.
    #[must_use]
    pub fn weight(&self, row: u32) -> u64 {
        self.rows.place(row).map_or(0, |place| {
            let count = self.timelines[place.timeline as usize].count;
            u64::from(count).max((place.bytes.end - place.bytes.start) / 8)
        })
    }

    /// The bytes of the values of series `row`. Timestamps and labels are shared with other series.
    #[must_use]
    pub fn value_bytes(&self, row: u32) -> u64 {
        self.rows.place(row).map_or(0, |place| place.bytes.end - place.bytes.start)
    }

    /// The times of the first and the last sample of the series `row`; `None` if there is no such
    /// series.
    #[must_use]
    pub fn bounds(&self, row: u32) -> Option<(i64, i64)> {
        let timeline = &self.timelines[self.rows.place(row)?.timeline as usize];
        Some((timeline.first_ns, timeline.last_ns))
    }

    #[must_use]
    pub const fn file_bytes(&self) -> u64 {
        self.page_count * PAGE_BYTES as u64
    }

    #[must_use]
    pub const fn summary(&self) -> &BlockSummary {
        &self.summary
    }

    /// Bytes of memory used while the file is open.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.labels.memory_bytes()
            + self.rows.memory_bytes()
            + (self.timelines.capacity() * size_of::<Timeline>()) as u64
            + u64::from(self.summary.series) * size_of::<u32>() as u64
            + (self.hashes.borrow().capacity() * size_of::<u32>()) as u64
    }

    /// The series in `part` of the shards. The first call hashes the labels of all series, some
    /// microseconds for each, so other tasks run meanwhile.
    pub async fn rows_in(&self, part: ShardRange) -> Postings {
        if part == ShardRange::ALL {
            return Postings::range(0..self.summary.series);
        }

        let places = self.shards.places(part);
        let mut found = Vec::new();
        for row in 0..self.summary.series {
            // A series without labels is unreadable in any shard.
            let hash = self.hash(row, self.shards).unwrap_or_default();
            if places.contains(&self.shards.place(self.shards.shard_of_hash(hash))) {
                found.push(SeriesOrdinal(row));
            }
            if row % HASHED_AT_ONCE == 0 {
                yield_now().await;
            }
        }

        found.into_iter().collect()
    }

    /// The series in `shards` of a placement. Hashes their labels as [`Self::rows_in`] does.
    pub async fn rows_of(&self, shards: &ShardSet) -> Postings {
        if shards.is_all() {
            return Postings::range(0..self.summary.series);
        }

        let mut found = Vec::new();
        for row in 0..self.summary.series {
            if shards.contains_hash(self.hash(row, self.shards).unwrap_or_default()) {
                found.push(SeriesOrdinal(row));
            }
            if row % HASHED_AT_ONCE == 0 {
                yield_now().await;
            }
        }

        found.into_iter().collect()
    }

    /// The hash of the id of series `row` under `shards`. The first call takes some microseconds.
    pub fn hash(&self, row: u32, shards: ShardMap) -> Result<u32, BlockError> {
        let known = self.hashes.borrow().get(row as usize).copied().unwrap_or_default();
        let is_alike = shards.hash_seed == self.shards.hash_seed;
        if known != 0 && is_alike {
            return Ok(known);
        }

        let mut labels = Vec::new();
        self.labels_of(row, &mut labels)?;

        let hash = shards.hash_of(&labels);
        let mut hashes = self.hashes.borrow_mut();
        if hashes.is_empty() {
            hashes.resize(self.summary.series as usize, 0);
        }
        if let Some(known) = hashes.get_mut(row as usize).filter(|_| is_alike) {
            *known = hash;
        }
        Ok(hash)
    }

    /// The cached ordinal in memory of series `row`.
    #[must_use]
    pub fn ordinal(&self, row: u32) -> Option<u32> {
        self.ordinals.borrow().get(row as usize).copied().filter(|ordinal| *ordinal != UNKNOWN)
    }

    /// Caches the ordinal in memory of series `row`.
    pub fn remember_ordinal(&self, row: u32, ordinal: u32) {
        let mut ordinals = self.ordinals.borrow_mut();
        if ordinals.is_empty() {
            ordinals.resize(self.summary.series as usize, UNKNOWN);
        }
        if let Some(known) = ordinals.get_mut(row as usize) {
            *known = ordinal;
        }
    }

    /// Reads the samples in `range_ns` of the series `rows`, which ascend.
    pub async fn load(&self, rows: &[u32], range_ns: (i64, i64)) -> Result<LoadedRows, BlockError> {
        let loaded = self.load_rows(rows, range_ns).await;
        if let Err(error) = &loaded {
            self.is_corrupt.set(self.is_corrupt.get() || error.is_corruption());
            self.is_gone.set(self.is_gone.get() || error.is_gone());
        }
        loaded
    }

    /// Whether [`Self::load`] found that it was removed.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.is_gone.get()
    }

    /// Whether corruption was found since the file was opened.
    #[must_use]
    pub const fn is_corrupt(&self) -> bool {
        self.is_corrupt.get()
    }

    async fn load_rows(
        &self,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<LoadedRows, BlockError> {
        let mut places = Vec::with_capacity(rows.len());
        let mut wanted = Vec::new();
        for row in rows {
            let place = self.rows.place(*row).ok_or(BlockError::Unknown("no such series"))?;
            let timeline = &self.timelines[place.timeline as usize];
            if timeline.first_ns <= range_ns.1 && timeline.last_ns >= range_ns.0 {
                wanted.push(place.timeline);
                places.push((*row, place));
            }
        }

        wanted.sort_unstable();
        wanted.dedup();

        let values = self.read_pieces(places.iter().map(|(_, place)| place.bytes.clone())).await?;
        let timeline_bytes = |number: &u32| self.timelines[*number as usize].bytes.clone();
        let encoded = self.read_pieces(wanted.iter().map(timeline_bytes)).await?;
        let mut timelines = Vec::with_capacity(wanted.len());
        for number in wanted {
            let Timeline { bytes, count, .. } = &self.timelines[number as usize];
            let mut times = Vec::new();
            column::times::decode(encoded.slice(bytes), *count as usize, &mut times)
                .map_err(|_| BlockError::Unknown("times that cannot be decoded"))?;
            if !times.is_sorted_by(|a, b| a < b) {
                return Err(BlockError::Unknown("times that do not ascend"));
            }
            timelines.push((number, times));
        }

        let deleted = Arc::default();
        let bytes = (values.bytes.len() + encoded.bytes.len()) as u64;
        Ok(LoadedRows { places, values, timelines, bytes, range_ns, deleted })
    }

    /// Reads ascending ranges of the stream, coalescing those with small gaps.
    async fn read_pieces(
        &self,
        ranges: impl Iterator<Item = Range<u64>>,
    ) -> Result<Pieces, BlockError> {
        let ranges: Vec<Range<u64>> = ranges.collect();
        let len: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        let places = Vec::with_capacity(ranges.len());
        let mut pieces = Pieces { places, bytes: Vec::with_capacity(len as usize) };

        for near in ranges.chunk_by(|a, b| b.start <= a.end + GAP_BYTES) {
            let begin = near[0].start;
            let end = near[near.len() - 1].end;
            let read = pages::read(&*self.source, self.identity, begin..end).await?;
            for Range { start, end } in near {
                pieces.places.push((*start, pieces.bytes.len()));
                pieces
                    .bytes
                    .extend_from_slice(&read[(start - begin) as usize..(end - begin) as usize]);
            }
        }

        Ok(pieces)
    }
}

/// Validates a header. Returns the file's content kind and shard mapping.
fn check_header(bytes: &[u8]) -> Result<(Content, ShardMap), BlockError> {
    let header =
        Header::read_from_bytes(bytes).map_err(|_| BlockError::Unknown("a short header"))?;
    if header.magic != HEADER_MAGIC {
        return Err(BlockError::Unknown("it does not begin with a header"));
    }

    let content = Content::of_version(header.version.get()).ok_or(BlockError::LaterVersion)?;
    let shards = ShardMap {
        // This program never writes a file with zero shards or cores.
        num_shards: header.num_shards.get().max(1),
        core_count: header.cores.get(),
        hash_seed: header.hash_seed.get(),
    };
    Ok((content, shards))
}

/// Ranges of the stream, without what lies between them.
#[derive(Debug)]
struct Pieces {
    /// Where each range begins in the stream and in `bytes`.
    places: Vec<(u64, usize)>,
    bytes: Vec<u8>,
}

impl Pieces {
    /// The bytes of `range`, which was read.
    fn slice(&self, range: &Range<u64>) -> &[u8] {
        let at = self.places.partition_point(|(start, _)| *start < range.start);
        let begin = self.places[at].1;
        &self.bytes[begin..begin + (range.end - range.start) as usize]
    }
}

/// Samples of some series of a block file, still encoded.
#[derive(Debug)]
pub struct LoadedRows {
    places: Vec<(u32, Row)>,
    values: Pieces,
    timelines: Vec<(u32, Vec<i64>)>,
    /// Bytes that were read: values and times.
    bytes: u64,
    range_ns: (i64, i64),
    deleted: Arc<DeletedSamples>,
}

impl LoadedRows {
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Hides the samples that are `deleted`.
    #[must_use]
    pub fn without(self, deleted: &Arc<DeletedSamples>) -> Self {
        Self { deleted: Arc::clone(deleted), ..self }
    }

    /// On a replica: merges the samples of series `row` into `out`, which is settled. Decodes into
    /// `scratch`.
    pub fn unite(&self, row: u32, scratch: &mut Runs, out: &mut Runs) -> Result<(), BlockError> {
        out.unite_read(scratch, |runs| self.read(row, runs))
    }

    /// Adds the samples of the series `row` to `out` as one run. A series that was not loaded, or
    /// has no samples in the range, adds none. On a replica, `out` must be empty.
    pub fn read(&self, row: u32, out: &mut Runs) -> Result<(), BlockError> {
        let Ok(at) = self.places.binary_search_by_key(&row, |(row, _)| *row) else { return Ok(()) };
        let place = &self.places[at].1;
        let find = self.timelines.binary_search_by_key(&place.timeline, |(number, _)| *number);
        let times = &self.timelines[find.expect("loaded with its series")].1;
        let (from_ns, to_ns) = self.range_ns;
        let begin = times.partition_point(|ts| *ts < from_ns);
        let end = begin + times[begin..].partition_point(|ts| *ts <= to_ns);
        if begin == end {
            return Ok(());
        }

        let unknown = |_| BlockError::Unknown("histograms that cannot be decoded");
        let unknown_details = |_| BlockError::Unknown("details that cannot be decoded");
        let column = self.values.slice(&place.bytes);
        let (column, details) = column::details::split(column).map_err(unknown_details)?;
        let (bytes, histograms) = column::histograms::split(column).map_err(unknown)?;
        let (out_times, out_values) = out.run_mut();
        let before = out_values.len();
        let decoded = column::values::decode(bytes, times.len(), begin..end, out_values);
        if decoded.is_err() || out_values.len() - before != end - begin {
            out_values.truncate(before);
            return Err(BlockError::Unknown("values that cannot be decoded"));
        }

        out_times.extend_from_slice(&times[begin..end]);
        self.deleted.strip(row, out);
        out.end();
        column::histograms::read(histograms, self.range_ns, |ts_ns, histogram| {
            out.push_histogram(ts_ns, histogram.clone());
        })
        .map_err(unknown)?;

        let details = details.decode(times.len(), out.wants_details());
        if let Some(all) = details.map_err(unknown_details)? {
            out.push_each_details(&times[begin..end], &all[begin..end]);
        }
        self.deleted.strip_by_stamps(row, out);
        Ok(())
    }
}
