//! The result of a query's read, put together from responses and cached pieces in any order.
//!
//! It keeps only the bytes that were asked for, which may be a sixteenth of their pieces, and
//! allocates a range when its first bytes arrive.

use crate::cache::PIECE_BYTES;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;

pub(crate) struct Assembly<'a> {
    /// Their starts and their ends ascend. Neighbors may overlap.
    ranges: &'a [Range<u64>],
    bytes: RefCell<Vec<Vec<u8>>>,
    /// The pieces that [`Self::add_piece`] was given.
    pieces: RefCell<BTreeSet<u64>>,
}

impl<'a> Assembly<'a> {
    pub(crate) fn new(ranges: &'a [Range<u64>]) -> Self {
        debug_assert!(ranges.is_sorted_by_key(|range| range.end), "the ranges ascend");
        let bytes = RefCell::new(vec![Vec::new(); ranges.len()]);
        Self { ranges, bytes, pieces: RefCell::default() }
    }

    pub(crate) fn has_piece(&self, piece: u64) -> bool {
        self.pieces.borrow().contains(&piece)
    }

    pub(crate) fn add_piece(&self, piece: u64, bytes: &[u8]) {
        self.pieces.borrow_mut().insert(piece);
        self.add(piece * PIECE_BYTES, bytes);
    }

    /// Copies the object's `bytes` at `offset` into the ranges that they overlap.
    pub(crate) fn add(&self, offset: u64, bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        let first = self.ranges.partition_point(|range| range.end <= offset);
        let mut all = self.bytes.borrow_mut();
        let later = self.ranges[first..].iter().zip(&mut all[first..]);

        for (range, out) in later.take_while(|(range, _)| range.start < end) {
            if out.is_empty() {
                *out = vec![0; (range.end - range.start) as usize];
            }
            let common = range.start.max(offset)..range.end.min(end);
            let from = |base: u64| (common.start - base) as usize..(common.end - base) as usize;
            out[from(range.start)].copy_from_slice(&bytes[from(offset)]);
        }
    }

    pub(crate) fn finish(self) -> Vec<Vec<u8>> {
        self.bytes.into_inner()
    }
}
