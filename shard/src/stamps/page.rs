//! Consecutive stamps of a series, each encoded as its difference to the one before.
//!
//! A stamp is the change of the interval between samples and the change of the stamp, as varints.
//! In a backlog that makes two or three bytes.

use super::Stamp;
use crate::column::bits::{unzigzag, zigzag};
use m3_metric::labels::{read_varint, write_varint};

/// A page with so many bytes is full. An insertion decodes and encodes all of them.
const FULL_BYTES: usize = 120;
/// The first allocation, which spares a page its smallest steps of growth.
const FIRST_BYTES: usize = 32;
const MILLISECOND_NS: i64 = 1_000_000;
/// Precedes a change of the interval in nanoseconds. Any other number is one more than a change in
/// milliseconds.
const IN_NANOSECONDS: u64 = 0;

/// At least one stamp. Times ascend.
pub(super) struct Page {
    first: Stamp,
    last: Stamp,
    /// The time between the last two samples.
    interval_ns: i64,
    /// All stamps but the first.
    bytes: Vec<u8>,
}

impl Page {
    pub(super) const fn new(first: Stamp) -> Self {
        Self { first, last: first, interval_ns: 0, bytes: Vec::new() }
    }

    fn of(stamps: &[Stamp]) -> Self {
        let mut page = Self::new(stamps[0]);
        stamps[1..].iter().for_each(|stamp| page.push(*stamp));
        page
    }

    pub(super) const fn first_ns(&self) -> i64 {
        self.first.ts_ns
    }

    pub(super) const fn last_ns(&self) -> i64 {
        self.last.ts_ns
    }

    pub(super) const fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }

    /// Adds or replaces a stamp. A full page is split, and returns its earlier part.
    #[inline]
    pub(super) fn set(&mut self, stamp: Stamp) -> Option<Self> {
        if stamp.ts_ns <= self.last.ts_ns {
            return self.insert(stamp);
        }
        if self.bytes.len() >= FULL_BYTES {
            return Some(std::mem::replace(self, Self::new(stamp)));
        }
        self.push(stamp);
        None
    }

    fn insert(&mut self, stamp: Stamp) -> Option<Self> {
        let mut all = Vec::with_capacity(self.bytes.len() / 2 + 2);
        all.extend(self.stamps());
        match all.binary_search_by_key(&stamp.ts_ns, |held| held.ts_ns) {
            Ok(at) => all[at] = stamp,
            Err(at) => all.insert(at, stamp),
        }

        let is_full = self.bytes.len() >= FULL_BYTES;
        let (earlier, later) = all.split_at(if is_full { all.len() / 2 } else { 0 });
        *self = Self::of(later);
        is_full.then(|| Self::of(earlier))
    }

    #[inline]
    fn push(&mut self, stamp: Stamp) {
        debug_assert!(stamp.ts_ns > self.last.ts_ns, "times ascend");
        if self.bytes.is_empty() {
            self.bytes.reserve(FIRST_BYTES);
        }

        let interval_ns = stamp.ts_ns.wrapping_sub(self.last.ts_ns);
        let change_ns = interval_ns.wrapping_sub(self.interval_ns);
        if change_ns % MILLISECOND_NS == 0 {
            write_varint(&mut self.bytes, zigzag(change_ns / MILLISECOND_NS) + 1);
        } else {
            write_varint(&mut self.bytes, IN_NANOSECONDS);
            write_varint(&mut self.bytes, zigzag(change_ns));
        }
        write_varint(&mut self.bytes, zigzag(stamp.stamp_ms.wrapping_sub(self.last.stamp_ms)));

        self.interval_ns = interval_ns;
        self.last = stamp;
    }

    pub(super) fn stamps(&self) -> impl Iterator<Item = Stamp> + '_ {
        let mut rest = self.bytes.as_slice();
        let mut interval_ns = 0_i64;

        std::iter::successors(Some(self.first), move |before| {
            if rest.is_empty() {
                return None;
            }
            let mut number = || read_varint(&mut rest).expect("a page has whole stamps");
            interval_ns = interval_ns.wrapping_add(match number() {
                IN_NANOSECONDS => unzigzag(number()),
                change => unzigzag(change - 1) * MILLISECOND_NS,
            });

            let ts_ns = before.ts_ns.wrapping_add(interval_ns);
            Some(Stamp { ts_ns, stamp_ms: before.stamp_ms.wrapping_add(unzigzag(number())) })
        })
    }
}
