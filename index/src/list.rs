//! Posting lists: the ordinals of the series with one label, append-only.
//!
//! A [`List`] is three words, stored with its label: the run of consecutive ordinals that is
//! growing, and the number of a tail with all earlier runs. Senders write the series of a target
//! together, so most labels are those of the series before. Their run stays *open*: it ends with
//! the index, and a new series does not touch it. A label with one series has no tail.
//! A tail begins as runs in varints (two bytes for a typical scattered ordinal) and becomes a
//! bitmap when it is long, or sooner if that is not much larger: a search need not decode it.
//!
//! Always holds: runs ascend and neither touch nor overlap. The growing run is the last one.

use crate::slab::Slab;
use m3_metric::labels::{read_varint, write_varint};
use roaring::RoaringBitmap;
use std::ops::Range;

/// Most bytes of runs in a tail before it becomes a bitmap. Decoding that many takes about ten
/// microseconds.
const ENCODED_BYTES_MAX: usize = 4096;
/// A tail with fewer bytes of runs decodes in about a microsecond, and stays as it is.
const ENCODED_BYTES_MIN: usize = 256;
/// A longer one becomes a bitmap if that takes at most so many times its memory.
const BITMAP_GROWTH_MAX: usize = 3;
const NO_TAIL: u32 = u32::MAX;
/// In place of the end of an open run.
const OPEN: u32 = u32::MAX;
/// Bytes of a bitmap container without its ordinals, including the allocator's overhead.
const CONTAINER_BYTES: usize = 56;
/// A container with more ordinals has a bit for each of its 65,536.
const ARRAY_ORDINALS_MAX: u32 = 4096;

/// The ordinals of one label.
#[derive(Clone, Copy, Debug)]
pub(crate) struct List {
    start: u32,
    end: u32,
    tail: u32,
}

/// The runs of a list before the growing one.
enum Tail {
    /// For each run, `(gap to the previous run << 1) | (more than one ordinal)`, then its length
    /// minus two if it has more than one.
    Encoded {
        bytes: Vec<u8>,
        end: u32,
        ordinals: u32,
    },
    Bitmap {
        bitmap: Box<RoaringBitmap>,
        window: Window,
    },
}

/// The last container of a bitmap, to estimate its size.
#[derive(Default)]
struct Window {
    key: u32,
    ordinals: u32,
}

/// The tails of every list.
#[derive(Default)]
pub(crate) struct Tails {
    /// The first ordinal of the index.
    first: u32,
    /// One more than its last ordinal.
    end: u32,
    slab: Slab<Tail>,
    owned_bytes: usize,
}

/// The parts of a list, for a search.
pub(crate) struct ListParts<'a> {
    pub(crate) bitmap: Option<&'a RoaringBitmap>,
    pub(crate) runs: Runs<'a>,
}

/// The runs of a list that are not in a bitmap, ascending.
pub(crate) struct Runs<'a> {
    encoded: &'a [u8],
    end: u32,
    last: Option<Range<u32>>,
}

impl List {
    /// An empty list whose first ordinal will be `ordinal`.
    pub(crate) fn before(ordinal: u32) -> Self {
        Self { start: ordinal, end: ordinal, tail: NO_TAIL }
    }
}

impl Tails {
    /// For lists without ordinals before `first`.
    pub(crate) fn starting_at(first: u32) -> Self {
        Self { first, end: first, ..Self::default() }
    }

    /// The ordinals of the index.
    pub(crate) const fn ordinals(&self) -> Range<u32> {
        self.first..self.end
    }

    /// Adds the next ordinal to the index, and so to all open lists.
    pub(crate) const fn advance(&mut self) {
        self.end += 1;
    }

    /// Has a closed list include the ordinals from the next one on.
    #[inline]
    pub(crate) fn open(&mut self, list: &mut List) {
        debug_assert_ne!(list.end, OPEN);
        if list.end != self.end {
            let run = list.start..list.end;
            self.push_run(list, run);
            list.start = self.end;
        }
        list.end = OPEN;
    }

    /// Ends an open list before the next ordinal.
    #[inline]
    pub(crate) fn close(&self, list: &mut List) {
        debug_assert_eq!(list.end, OPEN);
        list.end = self.end;
    }

    /// The ordinals of a list, if they form a single run.
    #[inline]
    pub(crate) fn single_run(&self, list: List) -> Option<Range<u32>> {
        (list.tail == NO_TAIL).then(|| self.last_run(list))
    }

    #[inline]
    fn last_run(&self, list: List) -> Range<u32> {
        list.start..list.end.min(self.end)
    }

    fn push_run(&mut self, list: &mut List, run: Range<u32>) {
        if list.tail == NO_TAIL {
            let bytes = Vec::with_capacity(8);
            self.owned_bytes += bytes.capacity();
            list.tail = self.slab.push(Tail::Encoded { bytes, end: self.first, ordinals: 0 });
        }

        let tail = self.slab.at_mut(list.tail);
        match tail {
            Tail::Encoded { bytes, end, ordinals } => {
                let before = bytes.capacity();
                if bytes.len() + 16 > before {
                    // Grows by half, not double: there are many lists, and most stay short.
                    bytes.reserve_exact((before / 2).max(16));
                }

                encode_run(bytes, run.start - *end, run.end - run.start);
                *end = run.end;
                *ordinals += run.end - run.start;
                self.owned_bytes += bytes.capacity() - before;

                if is_better_as_bitmap(bytes.len(), *ordinals, run.end - self.first) {
                    self.owned_bytes -= bytes.capacity();
                    let runs = Runs { encoded: bytes, end: self.first, last: None };
                    let (bitmap, window, bytes) = bitmap_of(runs);
                    self.owned_bytes += bytes;
                    *tail = Tail::Bitmap { bitmap, window };
                }
            }
            Tail::Bitmap { bitmap, window } => {
                self.owned_bytes += window.grow(&run);
                if window.ordinals > ARRAY_ORDINALS_MAX {
                    // An append would first search the container's 8 KiB for its last ordinal.
                    bitmap.insert_range(run);
                } else {
                    append_run(bitmap, run);
                }
            }
        }
    }

    pub(crate) fn parts(&self, list: List) -> ListParts<'_> {
        let last = Some(self.last_run(list));
        if list.tail == NO_TAIL {
            return ListParts { bitmap: None, runs: Runs { encoded: &[], end: 0, last } };
        }
        match self.slab.at(list.tail) {
            Tail::Encoded { bytes, .. } => {
                let runs = Runs { encoded: bytes, end: self.first, last };
                ListParts { bitmap: None, runs }
            }
            Tail::Bitmap { bitmap, .. } => {
                ListParts { bitmap: Some(bitmap), runs: Runs { encoded: &[], end: 0, last } }
            }
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.slab.memory_bytes() + self.owned_bytes
    }
}

impl Iterator for Runs<'_> {
    type Item = Range<u32>;

    #[inline]
    fn next(&mut self) -> Option<Range<u32>> {
        if self.encoded.is_empty() {
            return self.last.take();
        }
        let head = self.varint();
        let length = if head & 1 == 1 { self.varint() + 2 } else { 1 };

        #[allow(clippy::cast_possible_truncation, reason = "a gap and a length of ordinals")]
        let start = self.end + (head >> 1) as u32;
        #[allow(clippy::cast_possible_truncation, reason = "a gap and a length of ordinals")]
        let end = start + length as u32;
        self.end = end;
        Some(start..end)
    }
}

impl Runs<'_> {
    #[inline]
    fn varint(&mut self) -> u64 {
        let first = self.encoded[0];
        if first < 0x80 {
            self.encoded = &self.encoded[1..];
            return u64::from(first);
        }
        read_varint(&mut self.encoded).expect("a tail is whole varints")
    }
}

/// Whether a tail should become a bitmap. Its `bytes` of runs have `ordinals` of the first `span`.
/// The bitmap's containers, one for each 65,536 ordinals, must be worth their memory.
#[inline]
fn is_better_as_bitmap(bytes: usize, ordinals: u32, span: u32) -> bool {
    let containers_bytes = (span >> 16) as usize * CONTAINER_BYTES;
    let bitmap_bytes = containers_bytes + 2 * ordinals as usize;
    let is_cheap = bytes > ENCODED_BYTES_MIN && bitmap_bytes <= bytes * BITMAP_GROWTH_MAX;
    is_cheap || bytes > ENCODED_BYTES_MAX.max(containers_bytes / 2)
}

fn encode_run(bytes: &mut Vec<u8>, gap: u32, length: u32) {
    write_varint(bytes, u64::from(gap) << 1 | u64::from(length > 1));
    if length > 1 {
        write_varint(bytes, u64::from(length) - 2);
    }
}

fn bitmap_of(runs: Runs<'_>) -> (Box<RoaringBitmap>, Window, usize) {
    let mut bitmap = RoaringBitmap::new();
    let mut window = Window { key: u32::MAX, ordinals: 0 };
    let mut bytes = size_of::<RoaringBitmap>();
    for run in runs {
        bytes += window.grow(&run);
        append_run(&mut bitmap, run);
    }
    (Box::new(bitmap), window, bytes)
}

/// Appends a run above everything else in `bitmap`.
pub(crate) fn append_run(bitmap: &mut RoaringBitmap, run: Range<u32>) {
    /// From this length on, a range costs less than its ordinals one by one.
    const RANGE_MIN: u32 = 16;
    if run.end - run.start < RANGE_MIN {
        bitmap.append(run).expect("runs ascend");
    } else {
        bitmap.insert_range(run);
    }
}

impl Window {
    /// The approximate number of bytes by which the bitmap grows when `run` is appended.
    fn grow(&mut self, run: &Range<u32>) -> usize {
        let mut grown = 0;
        let mut start = run.start;
        while start < run.end {
            let key = start >> 16;
            let end = run.end.min((key << 16).saturating_add(1 << 16));
            if key != self.key {
                *self = Self { key, ordinals: 0 };
                grown += CONTAINER_BYTES;
            }

            let before = container_bytes(self.ordinals);
            self.ordinals += end - start;
            grown += container_bytes(self.ordinals) - before;
            start = end;
        }

        grown
    }
}

/// Bytes of a container's ordinals: two each, until a bitmap of 8 KiB is smaller.
fn container_bytes(ordinals: u32) -> usize {
    (ordinals as usize * 2).min(8192)
}

#[cfg(test)]
mod tests;
