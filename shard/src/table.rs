//! The series of one namespace on one core, found by following the previous series.
//!
//! A sender repeats its series in the same order. So each series remembers its successor, and the
//! next record's label bytes are compared with those of the guess. A hit walks no labels, computes
//! no hash and does no lookup. Labels that a sender has not sorted are sorted for a second
//! comparison. After a miss the bytes are hashed and looked up in the table. They are parsed only
//! if they are not there either.
//!
//! Always holds: only equal canonical bytes identify a series. A hash merely selects what to
//! compare with. Ordinals are assigned in ascending order and never reused.

mod lookahead;
mod region;

pub use lookahead::FETCHED_AT_ONCE;
pub(crate) use lookahead::Lookahead;
pub use region::OldRegion;

use crate::labels::LabelStore;
use crate::series::{Cold, Hot, NO_SUCCESSOR};
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use m3_metric::labels::sort_fields;
use m3_metric::{SeriesOrdinal, ShardId, ValueKind};
use std::borrow::Cow;
use std::hash::BuildHasher;
use std::ops::Range;

/// The number of series entries in one allocation, which has 4 MiB of `Hot` entries. The table
/// grows by adding such pieces, so full pieces are never copied.
const PIECE: usize = 1 << 16;
/// The number of ordinals that can be assigned. The last piece of the `u32` range is not used,
/// because it contains the marker [`NO_SUCCESSOR`].
const ORDINALS_MAX: u32 = u32::MAX - (PIECE as u32 - 1);
/// Series sampled for an estimate.
const SERIES_COUNTED_MAX: u64 = 1024;
/// Prometheus' default lookback: a series without a sample for this long has ended.
const ACTIVE_NS: i64 = 5 * 60 * 1_000_000_000;

/// All series of one namespace on one core.
#[derive(Default)]
pub struct SeriesTable {
    hot: Vec<Vec<Hot>>,
    cold: Vec<Vec<Cold>>,
    labels: LabelStore,
    by_hash: HashTable<(u32, u32)>,
    seed: RandomState,
    /// The first ordinal in use ([`region`]).
    first: u32,
    /// One more than the last ordinal.
    end: u32,
}

/// How the series of records were found. Ingest speed depends on `followed`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FindStats {
    /// Found by following the previous series.
    pub followed: u64,
    /// Found by hash lookup.
    pub looked_up: u64,
    /// Found by parsing, because the bytes as sent were unknown.
    pub parsed: u64,
}

impl SeriesTable {
    #[must_use]
    pub fn count(&self) -> u32 {
        self.by_hash.len() as u32
    }

    #[must_use]
    pub const fn ordinals(&self) -> Range<u32> {
        self.first..self.end
    }

    /// The canonical label bytes of `series`.
    #[inline]
    #[must_use]
    pub fn labels(&self, series: u32) -> Cow<'_, [u8]> {
        self.labels.get(self.hot(series).labels())
    }

    /// Whether the canonical label bytes of `series` are `bytes`.
    #[inline]
    #[must_use]
    pub fn has_labels(&self, series: u32, bytes: &[u8]) -> bool {
        let labels = self.hot(series).labels();
        labels.len as usize == bytes.len() && self.labels.is(labels.place, bytes)
    }

    /// The store with the labels of all series. [`Hot::labels`] gives a series' place in it.
    pub(crate) const fn label_store(&self) -> &LabelStore {
        &self.labels
    }

    #[inline]
    #[must_use]
    pub fn hot(&self, series: u32) -> &Hot {
        &self.hot[series as usize / PIECE][series as usize % PIECE]
    }

    #[must_use]
    pub fn cold(&self, series: u32) -> &Cold {
        &self.cold[series as usize / PIECE][series as usize % PIECE]
    }

    /// The state of `series`, mutable: the part that every write uses, and the rarely used rest.
    #[inline]
    pub fn entry(&mut self, series: u32) -> (&mut Hot, &mut Cold) {
        let piece = series as usize / PIECE;
        let at = series as usize % PIECE;
        (&mut self.hot[piece][at], &mut self.cold[piece][at])
    }

    /// The series that followed `previous` in the last write, if its labels are exactly `bytes`.
    #[inline]
    #[must_use]
    pub fn follow(&self, previous: u32, bytes: &[u8]) -> Option<u32> {
        let (next, guess) = self.successor(previous, bytes.len())?;
        self.labels.is(guess.label_place, bytes).then_some(next)
    }

    /// The series that followed `previous` in the last write, if its labels are those of `bytes` in
    /// any order.
    pub fn follow_unsorted(
        &self,
        previous: u32,
        bytes: &[u8],
        sorted: &mut Vec<u8>,
    ) -> Option<u32> {
        let (next, guess) = self.successor(previous, bytes.len())?;
        sort_fields(bytes, sorted).ok()?;
        self.labels.is(guess.label_place, sorted).then_some(next)
    }

    /// The series that followed `previous` in the last write, if its labels have `label_len` bytes.
    #[inline(always)]
    fn successor(&self, previous: u32, label_len: usize) -> Option<(u32, &Hot)> {
        if previous == NO_SUCCESSOR {
            return None;
        }
        let next = self.hot(previous).next;
        // There is no such entry if the successor is unknown, or was evicted and freed.
        let guess = self.hot.get(next as usize / PIECE)?.get(next as usize % PIECE)?;
        (guess.label_len as usize == label_len).then_some((next, guess))
    }

    /// Remembers that the series `next` came after the series `previous` in a write, to predict the
    /// order of the next write.
    #[inline]
    pub fn remember(&mut self, previous: u32, next: u32) {
        if previous != NO_SUCCESSOR {
            self.entry(previous).0.next = next;
        }
    }

    fn hash(&self, bytes: &[u8]) -> u32 {
        (self.seed.hash_one(bytes) >> 32) as u32
    }

    /// The series whose canonical labels are `bytes`.
    #[must_use]
    pub fn find(&self, bytes: &[u8]) -> Option<u32> {
        self.find_hashed(bytes, self.hash(bytes))
    }

    /// Like [`Self::find`], with the hash of `bytes` computed in advance by a [`Lookahead`].
    #[inline]
    pub(crate) fn find_hashed(&self, bytes: &[u8], hash: u32) -> Option<u32> {
        let same = |entry: &(u32, u32)| entry.0 == hash && self.has_labels(entry.1, bytes);
        self.by_hash.find(spread(hash), same).map(|entry| entry.1)
    }

    /// Adds a series, which must not be in the table.
    ///
    /// # Panics
    /// If no series number is left ([`Self::has_ordinals`]).
    pub fn insert(&mut self, canonical: &[u8], shard: ShardId, kind: ValueKind) -> SeriesOrdinal {
        debug_assert!(self.find(canonical).is_none());
        let labels = self.labels.push(canonical);
        let ordinal = self.push(Hot::new(labels.place, labels.len), Cold::new(shard, kind));
        let hash = self.hash(canonical);
        self.by_hash.insert_unique(spread(hash), (hash, ordinal), |entry| spread(entry.0));
        SeriesOrdinal(ordinal)
    }

    fn push(&mut self, hot: Hot, cold: Cold) -> u32 {
        let ordinal = self.end;
        assert!(ordinal < ORDINALS_MAX, "callers check that ordinals are left");

        if (ordinal as usize).is_multiple_of(PIECE) {
            // The first chunk of entries grows as needed, since most namespaces are small.
            let room = if ordinal == self.first { 0 } else { PIECE };
            self.hot.push(Vec::with_capacity(room));
            self.cold.push(Vec::with_capacity(room));
        }

        let piece = ordinal as usize / PIECE;
        self.hot[piece].push(hot);
        self.cold[piece].push(cold);
        self.end += 1;
        ordinal
    }

    /// Whether enough series numbers are left for a new series, and for an eviction to renumber all
    /// series once more.
    #[must_use]
    pub fn has_ordinals(&self) -> bool {
        self.end < ORDINALS_MAX - PIECE as u32
            && self.count() < ORDINALS_MAX - PIECE as u32 - self.end
    }

    /// The sum of all series' label bytes. They take less memory than that.
    #[must_use]
    pub const fn label_bytes(&self) -> u64 {
        self.labels.label_bytes()
    }

    /// The numbers of at most [`SERIES_COUNTED_MAX`] series, picked from the whole table. Estimates
    /// use only these, since a scan of all series would hold up writes.
    fn some_series(&self) -> impl ExactSizeIterator<Item = u32> {
        let all = u64::from(self.end - self.first);
        let steps = 0..all.min(SERIES_COUNTED_MAX) as u32;
        // A large prime as the stride picks no series twice. Unlike a regular stride, it does not
        // pick the same metric of every scrape target.
        steps.map(move |step| self.first + (u64::from(step) * 0xffff_fffb % all) as u32)
    }

    /// Scales a sum over [`Self::some_series`] to all series.
    fn of_all(&self, sum: u64) -> u64 {
        sum * u64::from(self.end - self.first) / self.some_series().len().max(1) as u64
    }

    /// Estimated bytes of memory of the compressed sample streams that take no more samples.
    #[must_use]
    pub fn closed_bytes(&self) -> u64 {
        self.of_all(self.some_series().map(|series| self.cold(series).closed_bytes()).sum())
    }

    /// The estimated number of series that still get samples: their last sample is at most
    /// [`ACTIVE_NS`] before those of the most recent series. The samples' own times decide, so a
    /// backfill counts as scrapes do.
    #[must_use]
    pub fn active_count(&self) -> u64 {
        let last = self.some_series().filter_map(|series| self.hot(series).last_of_open());
        let mut times_ns: Vec<i64> = last.map(|(ts_ns, _)| ts_ns).collect();
        times_ns.sort_unstable();
        // Take the 90th percentile as the present, since the newest sample may be from a wrong
        // clock.
        let Some(recent_ns) = times_ns.get(times_ns.len() * 9 / 10) else { return 0 };
        let ended = times_ns.partition_point(|ts_ns| *ts_ns < recent_ns.saturating_sub(ACTIVE_NS));
        self.of_all((times_ns.len() - ended) as u64)
    }

    /// The memory that the table will soon allocate: the next chunk of series entries, and a
    /// doubled hash table, each if the current one is at least 7/8 full.
    #[must_use]
    pub fn growth_bytes(&self) -> u64 {
        let is_near = |len: usize, capacity: usize| len >= capacity / 8 * 7;
        let piece = self.hot.last().filter(|piece| is_near(piece.len(), piece.capacity()));
        let entries = piece.map_or(0, |piece| PIECE.min(2 * piece.capacity()));

        let mut bytes = entries * (size_of::<Hot>() + size_of::<Cold>());
        if is_near(self.by_hash.len(), self.by_hash.capacity()) {
            bytes += 2 * self.by_hash.allocation_size();
        }
        bytes as u64
    }

    /// Bytes of memory of series entries, labels and the hash table; samples are counted
    /// separately.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let entries: usize =
            self.hot.iter().map(|p| p.capacity() * size_of::<Hot>()).sum::<usize>()
                + self.cold.iter().map(|p| p.capacity() * size_of::<Cold>()).sum::<usize>();
        entries as u64 + self.labels.memory_bytes() + self.by_hash.allocation_size() as u64
    }
}

/// Expands a stored 32-bit hash to 64 bits. The hash table takes the position from the low bits and
/// a tag from the high bits, so both must vary.
#[inline]
const fn spread(hash: u32) -> u64 {
    (hash as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
