//! Buffers out-of-order samples until they are folded into their series' streams.
//!
//! A sample is appended to a list of its series, without a search. The list is sorted only when
//! that is needed, and of equal times the last one wins. When a series has many such samples they
//! are folded: the streams that they fall into are decoded, merged with them and encoded again.
//! A fold waits for [`LATE_PER_STREAM`] samples for each stream that it may rewrite, so its cost
//! per sample depends neither on how late they are nor on the length of the series (decision 0050).

#[cfg(test)]
mod tests;

use crate::blocks::Blocks;
use crate::cells::Cells;
use crate::codec::CorruptStream;
use crate::runs::{Runs, prevailing};
use crate::series::{ClosedStream, Cold, Hot, State};
use crate::series_map::SeriesMap;
use std::ops::Range;

/// A fold is considered whenever a series has a multiple of this many out-of-order samples.
pub const FOLD_COUNT: usize = 256;
/// Number of out-of-order samples that triggers a fold in any series: a quarter of a MiB.
pub const FOLD_COUNT_MAX: usize = 16 << 10;
/// A fold needs this many out-of-order samples for each stream in their time range. For example,
/// samples that span 10 streams are folded once there are at least 320.
const LATE_PER_STREAM: usize = 32;
/// Samples of a stream that a fold writes.
const PAGE_SAMPLES: usize = 256;
/// A list is sorted once lookups have scanned this many times its length. By then they have taken
/// about as long as sorting does.
const SCANS_PER_SORT: usize = 8;

/// The out-of-order samples of one namespace on one core.
#[derive(Default)]
pub struct OutOfOrder {
    by_series: SeriesMap<PendingSamples>,
}

/// The out-of-order samples of one series: times in ns and value bits.
#[derive(Default)]
struct PendingSamples {
    /// Never empty. Of equal times the last one wins.
    samples: Vec<(i64, u64)>,
    /// The length of a prefix whose times ascend strictly.
    sorted: u32,
    /// Samples that lookups have scanned since the last sort.
    scanned: u32,
    blocks: BlockSet,
}

/// A set of block numbers within a span of 32. Inserting a number outside the span clears the set.
#[derive(Default)]
struct BlockSet {
    first: i32,
    bits: u32,
}

impl BlockSet {
    /// Adds `block`, and returns whether the set lacked it. The set covers only 32 consecutive
    /// numbers and is cleared by one outside them, so a block can be reported as new more than
    /// once.
    #[inline]
    fn insert(&mut self, block: i32) -> bool {
        let bit = 1_u32.checked_shl(block.wrapping_sub(self.first) as u32).unwrap_or_else(|| {
            *self = Self { first: block.wrapping_sub(16), bits: 0 };
            1 << 16
        });
        let is_new = self.bits & bit == 0;
        self.bits |= bit;
        is_new
    }
}

/// Sorts samples by time, and keeps the last of equal times.
fn sort_and_dedup(samples: &mut Vec<(i64, u64)>) {
    if samples.is_sorted_by(|a, b| a.0 < b.0) {
        return;
    }

    samples.sort_by_key(|(ts_ns, _)| *ts_ns);
    samples.dedup_by(|later, earlier| {
        let is_same = later.0 == earlier.0;
        if is_same {
            earlier.1 = prevailing(earlier.1, later.1);
        }
        is_same
    });
}

impl PendingSamples {
    fn find(&mut self, ts_ns: i64) -> Option<u64> {
        let mut sorted = (self.sorted as usize).max(1);
        let pairs = self.samples[sorted - 1..].array_windows();
        sorted += pairs.take_while(|[a, b]| a.0 < b.0).count();
        self.sorted = sorted as u32;
        self.scanned += (self.samples.len() - sorted) as u32;
        if self.scanned as usize > SCANS_PER_SORT * self.samples.len() {
            self.sort();
        }

        let (sorted, others) = self.samples.split_at(self.sorted as usize);
        if let Some((_, bits)) = others.iter().rfind(|(ts, _)| *ts == ts_ns) {
            return Some(*bits);
        }

        // Skips the binary search if `ts_ns` is after all sorted samples. That is the usual case,
        // since even late samples mostly arrive in order among themselves.
        sorted.last().filter(|(last_ns, _)| ts_ns <= *last_ns)?;
        sorted.binary_search_by_key(&ts_ns, |(ts, _)| *ts).ok().map(|at| sorted[at].1)
    }

    fn sort(&mut self) {
        sort_and_dedup(&mut self.samples);
        self.sorted = self.samples.len() as u32;
        self.scanned = 0;
    }

    /// Returns whether any sample is left.
    fn retain(&mut self, is_kept: impl Fn(i64) -> bool) -> bool {
        self.samples.retain(|(ts_ns, _)| is_kept(*ts_ns));
        (self.sorted, self.blocks) = Default::default();
        !self.samples.is_empty()
    }
}

/// What the caller has to do after it has added an out-of-order sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pushed {
    /// Whether this may be the series' first sample in its block, so that the caller must list the
    /// series as active there.
    pub is_new_block: bool,
    /// Whether the caller should check [`OutOfOrder::is_fold_due`].
    pub may_fold: bool,
}

impl OutOfOrder {
    /// Keeps an out-of-order sample of block `block`.
    #[inline]
    pub fn push(&mut self, series: u32, block: i32, ts_ns: i64, bits: u64) -> Pushed {
        let waiting = self.by_series.entry(series).get_or_insert_default();
        waiting.samples.push((ts_ns, bits));
        let may_fold = waiting.samples.len().is_multiple_of(FOLD_COUNT);
        Pushed { is_new_block: waiting.blocks.insert(block), may_fold }
    }

    /// Whether `series` has enough out-of-order samples to make it worthwhile to merge (fold) them
    /// into its compressed `streams`, which re-encodes the streams that they overlap.
    #[must_use]
    pub fn is_fold_due(&self, series: u32, streams: &[ClosedStream]) -> bool {
        let count = self.samples(series).len();
        let widen = |(from, to): (i64, i64), ts_ns: i64| (from.min(ts_ns), to.max(ts_ns));
        let range_ns = self.times(series).fold((i64::MAX, i64::MIN), widen);
        count >= (overlapping(streams, range_ns).len() * LATE_PER_STREAM).min(FOLD_COUNT_MAX)
    }

    fn samples(&self, series: u32) -> &[(i64, u64)] {
        self.by_series.get(series).map_or(&[], |waiting| &waiting.samples)
    }

    /// The value of an out-of-order sample.
    #[inline]
    pub fn find(&mut self, series: u32, ts_ns: i64) -> Option<u64> {
        self.by_series.get_mut(series)?.find(ts_ns)
    }

    /// The number of out-of-order samples that have not been merged into compressed streams yet.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.by_series.values().map(|waiting| waiting.samples.len() as u64).sum()
    }

    /// Adds the out-of-order samples of `series` in `from_ns..=to_ns` to `out`.
    pub fn read(&self, series: u32, (from_ns, to_ns): (i64, i64), out: &mut Runs) {
        let Some(PendingSamples { samples, .. }) = self.by_series.get(series) else { return };
        let within = samples.iter().filter(|(ts, _)| *ts >= from_ns && *ts <= to_ns);
        let mut within: Vec<_> = within.copied().collect();
        sort_and_dedup(&mut within);
        within.iter().for_each(|(ts_ns, bits)| out.push(*ts_ns, *bits));
    }

    /// Appends the out-of-order samples of `series` to `out`, in order of time.
    pub fn copy(&mut self, series: u32, out: &mut Vec<(i64, u64)>) {
        if let Some(waiting) = self.by_series.get_mut(series) {
            waiting.sort();
            out.extend_from_slice(&waiting.samples);
        }
    }

    /// Drops the out-of-order samples of `series`.
    pub fn remove(&mut self, series: u32) {
        self.by_series.remove(series);
    }

    /// Deletes the out-of-order samples of `series` whose timestamps satisfy `is_gone`. Returns the
    /// newest remaining one.
    pub fn delete(&mut self, series: u32, is_gone: impl Fn(i64) -> bool) -> Option<(i64, u64)> {
        if !self.by_series.get_mut(series)?.retain(|ts_ns| !is_gone(ts_ns)) {
            self.remove(series);
        }
        // Of equal timestamps `max_by_key` returns the last, which is the write that wins.
        self.samples(series).iter().copied().max_by_key(|(ts_ns, _)| *ts_ns)
    }

    #[inline]
    #[must_use]
    pub fn has(&self, series: u32) -> bool {
        self.by_series.get(series).is_some()
    }

    /// The times of the samples of `series`, in any order and maybe repeated.
    pub fn times(&self, series: u32) -> impl Iterator<Item = i64> + '_ {
        self.samples(series).iter().map(|(ts_ns, _)| *ts_ns)
    }

    /// Moves the out-of-order samples of `series` to the series `to`, which has none.
    pub fn rename(&mut self, series: u32, to: u32) {
        if let Some(waiting) = self.by_series.remove(series) {
            debug_assert!(!self.has(to), "a new ordinal has no samples");
            *self.by_series.entry(to) = Some(waiting);
        }
    }

    /// Merges the out-of-order samples of `series` into its encoded streams, by decoding and
    /// encoding again the streams that they fall into.
    pub(crate) fn fold(
        &mut self,
        series: u32,
        (hot, cold): (&mut Hot, &mut Cold),
        cells: &mut Cells,
        blocks: &Blocks,
        buffers: &mut FoldBuffers,
    ) -> Result<(), CorruptStream> {
        let Some(mut waiting) = self.by_series.remove(series) else { return Ok(()) };
        waiting.sort();

        let mut rest = &waiting.samples[..];
        if let Some(&(ts_ns, bits)) = rest.last() {
            if cold.open_from_ns() <= ts_ns {
                hot.close(cold, cells);
            }
            hot.overwrite(ts_ns, bits);
        }

        while let Some(&(first_ns, _)) = rest.first() {
            let block = blocks.number_of(first_ns);
            let last_ns = blocks.bounds(first_ns).1;
            let of_block = &rest[..rest.partition_point(|(ts_ns, _)| *ts_ns <= last_ns)];
            let streams = cold.parts(State::Current);
            let (replaced, count) = next_group(streams, of_block);
            let merged = buffers.merge(&streams[replaced.clone()], &rest[..count])?;
            let pages = merged.chunks(PAGE_SAMPLES).map(|page| ClosedStream::encode(block, page));
            cold.replace_parts(replaced, pages);
            rest = &rest[count..];
        }

        Ok(())
    }

    /// Drops samples before `limit_ns`.
    pub fn expire(&mut self, limit_ns: i64) {
        self.by_series.retain(|waiting| waiting.retain(|ts_ns| ts_ns >= limit_ns));
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let samples = self.by_series.values().map(|waiting| waiting.samples.capacity() as u64);
        samples.sum::<u64>() * 16 + self.by_series.memory_bytes()
    }
}

/// The positions of the `streams` that overlap `from_ns..=to_ns`.
fn overlapping(streams: &[ClosedStream], (from_ns, to_ns): (i64, i64)) -> Range<usize> {
    let first = streams.partition_point(|stream| stream.last_ts_ns < from_ns);
    first..first + streams[first..].partition_point(|stream| stream.first_ts_ns <= to_ns)
}

/// The next group to merge and re-encode: a range of indexes into `streams`, and how many of the
/// first of the sorted out-of-order samples `late` go into these streams. The group ends before the
/// first stream that no late sample falls into, so that this stream need not be rewritten.
fn next_group(streams: &[ClosedStream], late: &[(i64, u64)]) -> (Range<usize>, usize) {
    let spanned = overlapping(streams, (late[0].0, late[late.len() - 1].0));
    for at in spanned.clone() {
        let before = late.partition_point(|(ts_ns, _)| *ts_ns < streams[at].first_ts_ns);
        if late[before].0 > streams[at].last_ts_ns {
            return (spanned.start..at, before);
        }
    }
    (spanned, late.len())
}

/// The memory that folds reuse.
#[derive(Default)]
pub(crate) struct FoldBuffers {
    stored: Runs,
    merged: Vec<(i64, u64)>,
}

impl FoldBuffers {
    /// Merges the samples of `streams` with the sorted samples `late`, in order of time. For equal
    /// timestamps the late sample wins.
    fn merge(
        &mut self,
        streams: &[ClosedStream],
        mut late: &[(i64, u64)],
    ) -> Result<&[(i64, u64)], CorruptStream> {
        let Self { stored, merged } = self;
        merged.clear();
        merged.shrink_to(FOLD_COUNT_MAX);

        for stream in streams {
            stored.clear();
            stream.read((i64::MIN, i64::MAX), stored)?;
            merged.reserve(stored.times().len());

            for (ts_ns, mut bits) in stored.samples() {
                while let [next, after @ ..] = late
                    && next.0 <= ts_ns
                {
                    if next.0 < ts_ns {
                        merged.push(*next);
                    } else {
                        bits = prevailing(bits, next.1);
                    }
                    late = after;
                }
                merged.push((ts_ns, bits));
            }
        }

        merged.extend_from_slice(late);
        Ok(merged)
    }
}
