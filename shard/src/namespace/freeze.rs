//! Freezes samples in memory so that they can be flushed to block files.
//!
//! A freeze starts a new generation without touching any sample: existing samples belong to the old
//! generation, later ones to the new. Each series applies it lazily, at its next write or when the
//! flush reaches it. A flush copies the frozen samples, a few thousand series at a time, and
//! another thread encodes them. They stay in memory until the following flush, so that queries of
//! recent data need no disk.
//!
//! Always holds: between two freezes every series is copied once, and every series' flushed samples
//! are dropped once ([`crate::flush`] ensures this).

use super::{NamespaceStore, WARMED_AT_ONCE};
use crate::block::{Content, LabelsHash};
use crate::blocks::Blocks;
use crate::codec::{CorruptStream, Start};
use crate::column::histograms::Page;
use crate::details::DetailRun;
use crate::histograms::read_page;
use crate::runs::Runs;
use crate::series::State;
use crate::stamps::{Stamp, Stamps};
use std::ops::Range;

/// The most blocks that are merged into one file: 14 days of one hour each.
pub const BLOCKS_PER_FILE_MAX: i64 = 336;

/// Frozen samples of some series, copied out of the store, so that another thread can work on them.
#[derive(Debug, Default)]
pub struct FrozenBatch {
    /// Labels and streams.
    bytes: Vec<u8>,
    streams: Vec<(Start, Range<usize>)>,
    late: Vec<(i64, u64)>,
    histograms: Vec<Page>,
    details: Vec<DetailRun>,
    stamps: Vec<Stamp>,
    series: Vec<FrozenSeries>,
}

/// One series of a [`FrozenBatch`], as ranges of its parts.
#[derive(Debug)]
struct FrozenSeries {
    labels: Range<usize>,
    streams: Range<usize>,
    late: Range<usize>,
    histograms: Range<usize>,
    details: Range<usize>,
    stamps: Range<usize>,
}

impl NamespaceStore {
    /// Sets the samples written so far aside (freezes them) for a flush, in constant time. Call
    /// this together with marking the same point in the commit log (its cut), without a yield in
    /// between, and only after [`Self::drop_written`] was called for all series.
    pub fn freeze(&mut self) {
        debug_assert!(self.deferred.is_none(), "deferred writes are stored before a freeze");
        debug_assert!(
            self.eviction.is_none() || self.is_collected(),
            "no series is yet to move at a freeze"
        );

        self.is_odd = !self.is_odd;
        self.searches.clear();
        self.unflushed[0] = std::mem::take(&mut self.unflushed[1]);
        self.late.rotate_left(1);
        self.histograms.rotate_left(1);

        // The rotation has turned the buffers of the oldest flush into those for new samples. They
        // are cleared, since they may still have entries of evicted series.
        self.histograms[State::Current as usize].clear();
        self.details.rotate_left(1);
        self.details[State::Current as usize].clear();
        self.stamps.rotate_left(1);
        self.stamps[State::Current as usize] = Stamps::default();
        self.logged_before = self.table.ordinals().end;
        self.freeze_footprint();
        self.repeated_label_bytes = 0;
        self.saved_label_bytes = 0;
        debug_assert!(
            self.late[State::Current as usize].count() == 0,
            "dropped since the last one"
        );
    }

    /// Whether a block that the range touches may have samples that are in no block file: it has
    /// got samples since the last flush began. While that flush `is_running`, the samples that it
    /// is writing count too.
    #[must_use]
    pub fn has_unflushed(&self, (from_ns, to_ns): (i64, i64), is_running: bool) -> bool {
        let blocks = self.blocks.number_of(from_ns)..=self.blocks.number_of(to_ns);
        let mut unflushed = self.unflushed[usize::from(!is_running)..].iter().flatten();
        unflushed.any(|block| blocks.contains(block))
    }

    /// The kinds of data, such as native histograms or start timestamps, that the samples set aside
    /// (frozen) for the current flush may contain.
    #[must_use]
    pub fn frozen_content(&self) -> Content {
        let frozen = State::Frozen as usize;
        // A replica never uses the encoding that stores the milliseconds and nanoseconds of
        // timestamps apart: its files may be copied to nodes of the previous release, which cannot
        // read them.
        if !self.volumes.is_replica() && self.details[frozen].has_intervals() {
            Content::SplitTimes
        } else if !self.stamps[frozen].is_empty() {
            Content::Stamps
        } else if !self.details[frozen].is_empty() {
            Content::Details
        } else if !self.histograms[frozen].is_empty() {
            Content::Histograms
        } else {
            Content::Floats
        }
    }

    /// Copies to `out` the samples of `series` that are set aside (frozen) for the current flush.
    pub fn copy_frozen(&mut self, series: &[u32], out: &mut FrozenBatch) {
        for some in series.chunks(WARMED_AT_ONCE) {
            self.warm_frozen(some);
            some.iter().for_each(|series| self.copy_frozen_series(*series, out));
        }
    }

    fn copy_frozen_series(&mut self, series: u32, out: &mut FrozenBatch) {
        let (hot, cold) = self.table.entry(series);
        if hot.is_behind(self.is_odd) {
            hot.freeze(cold, &mut self.cells);
        }

        let streams = out.streams.len();
        let late = out.late.len();
        for part in cold.parts(State::Frozen) {
            let begin = out.bytes.len();
            out.bytes.extend_from_slice(part.bytes());
            out.streams.push((part.start(), begin..out.bytes.len()));
        }

        self.late[State::Frozen as usize].copy(series, &mut out.late);
        if out.streams.len() == streams && out.late.len() == late {
            return;
        }

        self.frozen_flush.copied += 1;
        let histograms = out.histograms.len();
        self.histograms[State::Frozen as usize].copy(series, &mut out.histograms);

        let details = out.details.len();
        out.details.extend(self.details[State::Frozen as usize].of(series));
        if self.volumes.is_replica() {
            // If a replica has several start times for one sample, the latest must win. The last
            // entry wins when they are decoded, so they are sorted.
            out.details[details..].sort_by_key(|run| run.details.start_ms);
        }

        let stamps = out.stamps.len();
        out.stamps.extend(self.stamps[State::Frozen as usize].of(series, (i64::MIN, i64::MAX)));

        let begin = out.bytes.len();
        self.append_labels(series, &mut out.bytes);
        out.series.push(FrozenSeries {
            labels: begin..out.bytes.len(),
            streams: streams..out.streams.len(),
            late: late..out.late.len(),
            histograms: histograms..out.histograms.len(),
            details: details..out.details.len(),
            stamps: stamps..out.stamps.len(),
        });
    }

    /// Drops the samples of `series` that the flush before the last one wrote, and with `frozen`
    /// those of the last one, too. Returns the bytes freed.
    ///
    /// The caller guarantees that the last flush has ended.
    pub fn drop_written(&mut self, series: u32, frozen: bool) -> u64 {
        let states = if frozen { &State::ALL[..2] } else { &State::ALL[..1] };
        if self.late[..states.len()].iter().any(|late| late.has(series)) {
            self.remember_last_value(series);
            self.late[..states.len()].iter_mut().for_each(|late| late.remove(series));
        }

        let (_, cold) = self.table.entry(series);
        let histograms = self.histograms[..states.len()].iter_mut();
        let details = self.details[..states.len()].iter_mut();
        let stamps = self.stamps[..states.len()].iter_mut();
        cold.drop_written(frozen)
            + stamps.map(|held| held.remove_all(series)).sum::<u64>()
            + histograms.map(|held| held.remove(series)).sum::<u64>()
            + details.map(|held| held.remove(series)).sum::<u64>()
    }

    /// The first and the last instant of the block that holds `ts_ns`.
    #[must_use]
    pub fn block_bounds(&self, ts_ns: i64) -> (i64, i64) {
        self.blocks.bounds(ts_ns)
    }

    /// The blocks of a file whose first and last timestamp are `span_ns`: several if consecutive
    /// blocks were merged into the file. A file that does not align with the current block size
    /// counts as one block.
    pub fn blocks_of(&self, span_ns: (i64, i64)) -> impl Iterator<Item = (i64, i64)> {
        let count = self.block_count(span_ns);
        let first = if count == 1 { span_ns } else { self.block_bounds(span_ns.0) };
        let next = |block: &(i64, i64)| block.1.checked_add(1).map(|ns| self.block_bounds(ns));
        std::iter::successors(Some(first), next).take(count as usize)
    }

    /// The number of blocks that [`Self::blocks_of`] returns for a file with this time range.
    pub(super) fn block_count(&self, (first_ns, last_ns): (i64, i64)) -> i32 {
        let count = self.blocks.number_of(last_ns) - self.blocks.number_of(first_ns) + 1;
        let is_period = (2..=BLOCKS_PER_FILE_MAX).contains(&i64::from(count))
            && self.block_bounds(first_ns).0 == first_ns
            && self.block_bounds(last_ns).1 == last_ns;
        if is_period { count } else { 1 }
    }

    /// The blocks by which the samples are divided into files.
    #[must_use]
    pub(crate) const fn blocks(&self) -> &Blocks {
        &self.blocks
    }
}

impl FrozenBatch {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Empties the batch, and keeps its memory for reuse.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.streams.clear();
        self.late.clear();
        self.histograms.clear();
        self.details.clear();
        self.stamps.clear();
        self.series.clear();
    }

    /// The approximate size of the batch in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        let histograms = self.histograms.iter().map(|page| page.bytes.len());
        let details = self.details.len() * size_of::<DetailRun>() + size_of_val(&self.stamps[..]);
        self.bytes.len() + self.late.len() * 16 + histograms.sum::<usize>() + details
    }

    /// Calls `each` with the labels and the samples of every series.
    pub fn decode(
        &self,
        mut each: impl FnMut((&[u8], LabelsHash), &Runs),
    ) -> Result<(), CorruptStream> {
        let mut runs = Runs::default();
        runs.want_details(true);

        let labels: Vec<_> = self.series.iter().map(|of| &self.bytes[of.labels.clone()]).collect();
        let hashed = labels.iter().copied().zip(LabelsHash::of_each(&labels));

        for (series, labels) in self.series.iter().zip(hashed) {
            runs.clear();
            for (start, bytes) in &self.streams[series.streams.clone()] {
                runs.push_closed(*start, &self.bytes[bytes.clone()], (i64::MIN, i64::MAX))?;
            }

            runs.end();
            self.late[series.late.clone()].iter().for_each(|(ts, bits)| runs.push(*ts, *bits));
            runs.end();
            for page in &self.histograms[series.histograms.clone()] {
                read_page(page, (i64::MIN, i64::MAX), &mut runs)?;
            }

            runs.push_details(self.details[series.details.clone()].iter().copied());
            runs.push_stamps(self.stamps[series.stamps.clone()].iter().copied());
            runs.finalize();
            each(labels, &runs);
        }

        Ok(())
    }
}
