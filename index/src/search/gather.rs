//! Unions of many lists, and tests of whether a list intersects a set.
//!
//! A union collects runs while they are few, and sets bits once they are many. Bitmaps are only
//! referenced, so a union of one long list copies nothing.

use crate::list::{ListParts, Runs, append_run};
use roaring::{MultiOps, RoaringBitmap};
use std::cell::{Cell, OnceCell};
use std::ops::Range;

/// A union under construction.
pub(crate) struct UnionBuilder<'a> {
    /// All series of the index.
    all: Range<u32>,
    runs: Vec<Range<u32>>,
    /// One bit per series of the index, once there are many runs; empty before.
    bits: Vec<u8>,
    bitmaps: Vec<&'a RoaringBitmap>,
}

/// A finished union: what was collected, and references to long lists of the index.
pub(crate) struct Union<'a> {
    own: RoaringBitmap,
    bitmaps: Vec<&'a RoaringBitmap>,
}

/// A set of series, prepared to be tested against many lists.
pub(crate) struct SeriesFilter<'a> {
    set: &'a RoaringBitmap,
    /// From the first series of `set` up to after its last one, within the index.
    span: Range<u32>,
    /// One bit per series of `span`. It is made when many runs have been tested.
    bits: OnceCell<Vec<u8>>,
    tested: Cell<u32>,
    tested_without_bits_max: u32,
}

/// A union keeps its runs in a list as long as there are at most one for this many series: sorting
/// a run costs about as much as clearing and reading the bits of that many series.
const SERIES_PER_RUN: usize = 512;
/// Runs that are always kept in a list.
const RUNS_MIN: usize = 64;
/// Runs of up to this many series are tested bit by bit, longer ones through the set.
const RUN_BITS_MAX: u32 = 2048;
/// So many runs are tested through the set before its bits are worth making.
const RUNS_WITHOUT_BITS_MAX: u32 = 256;
/// Up to this many bitmaps are intersected one by one; more are united first.
const BITMAPS_APART_MAX: usize = 4;
/// Looking one series up in a bitmap costs about as much as uniting or intersecting so many.
const SERIES_PER_LOOKUP: u64 = 16;

impl<'a> UnionBuilder<'a> {
    /// A union for an index with the series `all`.
    pub(crate) fn new(all: Range<u32>) -> Self {
        Self { all, runs: Vec::new(), bits: Vec::new(), bitmaps: Vec::new() }
    }

    #[inline]
    pub(crate) fn add(&mut self, list: ListParts<'a>) {
        self.bitmaps.extend(list.bitmap);
        self.add_runs(list.runs);
    }

    #[inline]
    fn add_runs(&mut self, runs: Runs<'_>) {
        for run in runs {
            if !self.bits.is_empty() {
                set(&mut self.bits, self.all.start, run);
                continue;
            }

            self.runs.push(run);
            if self.runs.len() > RUNS_MIN + self.all.len() / SERIES_PER_RUN {
                self.bits = vec![0; self.all.len().div_ceil(8)];
                let first = self.all.start;
                self.runs.drain(..).for_each(|run| set(&mut self.bits, first, run));
            }
        }
    }

    pub(crate) fn finish(mut self) -> Union<'a> {
        let own = if self.bits.is_empty() {
            self.runs.sort_unstable_by_key(|run| run.start);
            let mut own = RoaringBitmap::new();
            // A series has only one value of a name, so the runs of different values never overlap.
            self.runs.into_iter().for_each(|run| append_run(&mut own, run));
            own
        } else {
            RoaringBitmap::from_lsb0_bytes(self.all.start, &self.bits)
        };
        Union { own, bitmaps: self.bitmaps }
    }
}

impl Union<'_> {
    pub(crate) fn len(&self) -> u64 {
        self.own.len() + self.bitmaps.iter().map(|bitmap| bitmap.len()).sum::<u64>()
    }

    /// The series that are both here and in `left`.
    pub(crate) fn and(self, left: &RoaringBitmap) -> RoaringBitmap {
        let lookups = left.len().saturating_mul(self.bitmaps.len() as u64);
        if self.bitmaps.len() > 1 && lookups < self.len() / SERIES_PER_LOOKUP {
            let all = || self.bitmaps.iter().copied().chain([&self.own]);
            return left.iter().filter(|series| all().any(|one| one.contains(*series))).collect();
        }

        let Self { own, bitmaps } = self.with_few_bitmaps();
        bitmaps.iter().fold(&own & left, |all, bitmap| all | (*bitmap & left))
    }

    /// Removes everything here from `left`.
    pub(crate) fn take_from(self, left: &mut RoaringBitmap) {
        let Self { own, bitmaps } = self.with_few_bitmaps();
        *left -= &own;
        bitmaps.iter().for_each(|bitmap| *left -= *bitmap);
    }

    pub(crate) fn into_owned(self) -> RoaringBitmap {
        let Self { own, bitmaps } = self.with_few_bitmaps();
        bitmaps.into_iter().fold(own, |all, bitmap| all | bitmap)
    }

    fn with_few_bitmaps(self) -> Self {
        if self.bitmaps.len() <= BITMAPS_APART_MAX {
            return self;
        }
        Self { own: self.bitmaps.into_iter().chain([&self.own]).union(), bitmaps: Vec::new() }
    }
}

impl<'a> SeriesFilter<'a> {
    /// Prepares `set`, for an index with the series `all`.
    pub(crate) fn new(set: &'a RoaringBitmap, all: Range<u32>) -> Self {
        // The caller's set may come from a later state of the index, or have series of another.
        let start = set.min().map_or(all.end, |first| first.max(all.start));
        let end = set.max().map_or(start, |last| last.saturating_add(1).min(all.end));
        Self {
            set,
            span: start..end,
            bits: OnceCell::new(),
            tested: Cell::new(0),
            tested_without_bits_max: RUNS_WITHOUT_BITS_MAX,
        }
    }

    /// Like [`Self::new`], for one part of a listing. Each part would make the bits again, so they
    /// are made only when the lookups have cost as much.
    pub(crate) fn for_part(set: &'a RoaringBitmap, all: Range<u32>) -> Self {
        let lookups = (set.len() / SERIES_PER_LOOKUP) as u32;
        Self { tested_without_bits_max: lookups.max(RUNS_WITHOUT_BITS_MAX), ..Self::new(set, all) }
    }

    #[cold]
    fn to_bits(&self) -> Vec<u8> {
        let mut bits = vec![0; self.span.len().div_ceil(8)];
        let mut ordinals = self.set.range(self.span.clone());
        while let Some(run) = ordinals.next_range() {
            set(&mut bits, self.span.start, *run.start()..run.end() + 1);
        }
        bits
    }

    /// Whether any series of the list is in the set.
    pub(crate) fn meets(&self, mut list: ListParts<'_>) -> bool {
        list.runs.any(|run| self.meets_run(&run))
            || list.bitmap.is_some_and(|bitmap| !bitmap.is_disjoint(self.set))
    }

    #[inline]
    pub(crate) fn meets_run(&self, run: &Range<u32>) -> bool {
        let run = run.start.max(self.span.start)..run.end.min(self.span.end);
        if run.is_empty() {
            return false;
        }

        self.tested.set(self.tested.get().saturating_add(1));
        if run.end - run.start > RUN_BITS_MAX || self.tested.get() <= self.tested_without_bits_max {
            return self.set.range(run).next().is_some();
        }

        let run = &(run.start - self.span.start..run.end - self.span.start);
        let bits = self.bits.get_or_init(|| self.to_bits());
        let bits = &bits[run.start as usize / 8..(run.end as usize).div_ceil(8)];
        let (low, high) = edges(run);
        match bits {
            [] => false,
            [only] => only & low & high != 0,
            [first, middle @ .., last] => {
                first & low != 0
                    || last & high != 0
                    || middle.iter().fold(0, |all, byte| all | byte) != 0
            }
        }
    }
}

/// The bits of `run` in its first and its last byte.
#[inline]
fn edges(run: &Range<u32>) -> (u8, u8) {
    (0xff << (run.start % 8), 0xff >> (7 - (run.end - 1) % 8))
}

/// Sets the bits of `run`; the first bit is that of series `origin`.
#[inline]
fn set(bits: &mut [u8], origin: u32, run: Range<u32>) {
    let run = run.start - origin..run.end - origin;
    let first = run.start as usize / 8;
    let last = (run.end - 1) as usize / 8;
    let (low, high) = edges(&run);
    if first == last {
        bits[first] |= low & high;
        return;
    }

    bits[first] |= low;
    bits[first + 1..last].fill(0xff);
    bits[last] |= high;
}
