//! Reads a block file.
//!
//! Opening a file reads its last page, its labels and its directory (`open`). The samples stay on
//! disk or in the bucket, until [`BlockFile::load`] reads those of selected series (`load`).

mod check;
mod extract;
mod load;
mod open;
mod partial;

pub use load::LoadedRows;
pub use open::Outline;
pub(super) use open::{Tail, read_footer, read_header};
pub use partial::Extract;

use super::builder::BlockSummary;
use super::error::BlockError;
use super::layout::Content;
use super::object::Stub;
use super::pages::PAGE_BYTES;
use super::rows::{Rows, Timeline};
use super::source::PageSource;
use crate::owner::{ShardMap, ShardRange};
use m3_index::{LabelTable, Postings};
use m3_io::time::{self, Monotonic};
use m3_io::yield_now;
use m3_metric::{SeriesOrdinal, ShardSet};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Series hashed before the task yields.
const HASHED_AT_ONCE: u32 = 64;
/// Marks a series whose ordinal in memory is not cached.
const UNKNOWN: u32 = u32::MAX;
/// How long queries leave out an object that was found missing or corrupt.
const LOST_FOR: Duration = Duration::from_secs(30);

/// Whether reads have found a file corrupt, or its object lost. It is kept when the file is closed.
#[derive(Debug, Default)]
pub struct Health {
    is_corrupt: Cell<bool>,
    /// When its object was last found missing or corrupt, and the error.
    lost: RefCell<Option<(Monotonic, String)>>,
}

impl Health {
    /// Records whether a failed read shows that the local file is corrupt, or that its object in
    /// the bucket is lost.
    pub fn note(&self, error: &BlockError) {
        self.is_corrupt.update(|before| before || error.is_corruption());
        if error.lost_object().is_some() {
            self.lost.replace(Some((time::now(), error.to_string())));
        }
    }

    /// Marks the file as corrupt although no read on this core has failed, for example because
    /// another core has quarantined it.
    pub fn set_corrupt(&self) {
        self.is_corrupt.set(true);
    }

    /// Whether the local file is corrupt.
    #[must_use]
    pub const fn is_corrupt(&self) -> bool {
        self.is_corrupt.get()
    }

    /// The error text, if this file's object in the bucket was found missing or corrupt in the last
    /// 30 seconds.
    #[must_use]
    pub fn lost(&self) -> Option<String> {
        let lost = self.lost.borrow();
        let recent = lost.as_ref().filter(|(at, _)| time::now().since(*at) < LOST_FOR);
        recent.map(|(_, why)| why.clone())
    }
}

/// An open block file.
#[derive(Debug)]
pub struct BlockFile {
    /// Where the samples are: in the file itself, or in the object of a stub.
    source: Rc<dyn PageSource>,
    identity: u32,
    /// The number of pages of `source`.
    page_count: u64,
    stub: Option<Rc<Stub>>,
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
    health: Rc<Health>,
    /// Whether the file was removed after it was opened.
    is_gone: Cell<bool>,
    /// For each row, the ordinal that the same series has in the core's memory, or [`UNKNOWN`]. A
    /// cache.
    ordinals: RefCell<Vec<u32>>,
}

impl BlockFile {
    /// The description of the object in the bucket, if this file is a stub: the local index of such
    /// an object.
    #[must_use]
    pub fn stub(&self) -> Option<&Stub> {
        self.stub.as_deref()
    }

    /// The assignment of series to shards and cores that the file was written with.
    #[must_use]
    pub const fn shard_map(&self) -> ShardMap {
        self.shards
    }

    /// The label table, with one row per series.
    #[must_use]
    pub const fn labels(&self) -> &Arc<LabelTable> {
        &self.labels
    }

    /// The latest write time (stamp) of any sample in the file; zero if no sample has one. Replicas
    /// store such times to resolve conflicts.
    #[must_use]
    pub const fn stamp_ms_max(&self) -> i64 {
        self.stamp_ms_max
    }

    /// The kinds of data that the file may contain besides floats, such as native histograms or
    /// start timestamps.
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

    /// The offset in the file at which the values of series `row` begin. It identifies the series
    /// within the file.
    pub(crate) fn value_offset(&self, row: u32) -> u64 {
        self.rows.place(row).map_or(0, |place| place.bytes.start)
    }

    /// The number of the list of timestamps of series `row`. Series with the same number have
    /// identical timestamps.
    #[must_use]
    pub fn timeline_of(&self, row: u32) -> Option<u32> {
        self.rows.place(row).map(|place| place.timeline)
    }

    /// The times of the first and the last sample of the series `row`; `None` if there is no such
    /// series.
    #[must_use]
    pub fn bounds(&self, row: u32) -> Option<(i64, i64)> {
        let timeline = &self.timelines[self.rows.place(row)?.timeline as usize];
        Some((timeline.first_ns, timeline.last_ns))
    }

    /// The size of the file. For a stub (the local index of an object in the bucket), the size of
    /// the object.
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
        (size_of::<Self>() + size_of::<LabelTable>()) as u64
            + self.labels.memory_bytes()
            + self.rows.memory_bytes()
            + (self.timelines.capacity() * size_of::<Timeline>()) as u64
            + u64::from(self.summary.series) * size_of::<u32>() as u64
            + (self.hashes.borrow().capacity() * size_of::<u32>()) as u64
    }

    /// The series that belong to the shard range `part`. The first call hashes the labels of all
    /// series, which takes some microseconds each, so it yields to other tasks.
    pub async fn rows_in(&self, part: ShardRange) -> Postings {
        if part == ShardRange::ALL {
            return Postings::range(0..self.summary.series);
        }

        let places = self.shards.places(part);
        let mut found = Vec::new();
        for row in 0..self.summary.series {
            // A series whose labels cannot be decoded gets hash 0. It is unreadable in any shard.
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

    /// The series that belong to `shards`, a set of shards of the cluster's placement. The first
    /// call hashes the labels of all series, so it yields to other tasks.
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

    /// The hash of the id of series `row`, with the hash seed of `shards`. Computing it takes some
    /// microseconds, so it is cached for each row if that seed is the file's own.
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

    /// The number that the core's in-memory store has for the file's series `row`, if that is
    /// cached.
    #[must_use]
    pub fn ordinal(&self, row: u32) -> Option<u32> {
        self.ordinals.borrow().get(row as usize).copied().filter(|ordinal| *ordinal != UNKNOWN)
    }

    /// Caches `ordinal`, the number that the core's in-memory store has for the file's series
    /// `row`.
    pub fn remember_ordinal(&self, row: u32, ordinal: u32) {
        let mut ordinals = self.ordinals.borrow_mut();
        if ordinals.is_empty() {
            ordinals.resize(self.summary.series as usize, UNKNOWN);
        }
        if let Some(known) = ordinals.get_mut(row as usize) {
            *known = ordinal;
        }
    }

    /// Whether [`Self::load`] has found that the file was removed from the disk.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.is_gone.get()
    }

    /// Takes note of a failed read of samples, and returns its error.
    fn failed(&self, error: BlockError) -> BlockError {
        let error = match &self.stub {
            Some(stub) => error.in_object(stub.object.id),
            None => error,
        };
        self.health.note(&error);
        self.is_gone.update(|before| before || error.is_gone());
        error
    }
}
