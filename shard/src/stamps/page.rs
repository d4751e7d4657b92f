//! Consecutive stamps of a series, each encoded as its difference to the one before.
//!
//! A stamp is the change of the interval between samples and the change of the stamp, as varints.
//! In a backlog that makes two or three bytes.

use super::Stamp;
use crate::column::bits::{unzigzag, zigzag};
use m3_metric::labels::{read_varint, write_varint};

/// A page with so many bytes is full. A search decodes it from its beginning.
const FULL_BYTES: usize = 120;
/// The first allocation, which spares a page its smallest steps of growth.
const FIRST_BYTES: usize = 32;
/// What an insertion usually adds at most.
const INSERTED_BYTES: usize = 16;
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
        let mut page = Self::new(stamp);
        page.bytes.reserve_exact(self.bytes.len() + INSERTED_BYTES);
        let mut cursor = self.begin();

        if let Some(before) = cursor.onward().take_while(|at| at.stamp.ts_ns < stamp.ts_ns).last() {
            page = Self {
                first: self.first,
                last: before.stamp,
                interval_ns: before.interval_ns,
                ..page
            };
            page.bytes.extend_from_slice(&self.bytes[..self.bytes.len() - before.rest.len()]);
            page.push(stamp);
            cursor = before;
        }

        // Only the next two stamps have other differences now.
        let mut rest: &[u8] = &[];
        for later in cursor.onward().filter(|at| at.stamp.ts_ns > stamp.ts_ns).take(2) {
            page.push(later.stamp);
            rest = later.rest;
        }
        if !rest.is_empty() {
            page.bytes.extend_from_slice(rest);
            page = Self { last: self.last, interval_ns: self.interval_ns, ..page };
        }

        *self = page;
        (self.bytes.len() > FULL_BYTES + INSERTED_BYTES).then(|| self.split())
    }

    /// Removes and returns the earlier half.
    fn split(&mut self) -> Self {
        let all = Vec::from_iter(self.stamps());
        let (earlier, later) = all.split_at(all.len() / 2);
        *self = Self::of(later);
        Self::of(earlier)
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
        self.begin().onward().map(|cursor| cursor.stamp)
    }

    fn begin(&self) -> Cursor<'_> {
        Cursor { stamp: self.first, interval_ns: 0, rest: &self.bytes }
    }
}

/// One stamp of a page, and what decodes those after it.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    stamp: Stamp,
    interval_ns: i64,
    rest: &'a [u8],
}

impl Cursor<'_> {
    /// This stamp and all later ones.
    fn onward(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |cursor| {
            (!cursor.rest.is_empty()).then(|| cursor.advanced())
        })
    }

    #[inline]
    fn advanced(mut self) -> Self {
        let mut number = || read_varint(&mut self.rest).expect("a page has whole stamps");
        self.interval_ns = self.interval_ns.wrapping_add(match number() {
            IN_NANOSECONDS => unzigzag(number()),
            change => unzigzag(change - 1) * MILLISECOND_NS,
        });
        self.stamp.ts_ns = self.stamp.ts_ns.wrapping_add(self.interval_ns);
        self.stamp.stamp_ms = self.stamp.stamp_ms.wrapping_add(unzigzag(number()));
        self
    }
}
