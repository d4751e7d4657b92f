//! The labels of a namespace's series in memory. Labels that a target's series share are stored
//! once.
//!
//! Most of a series' label bytes are those that service discovery gives to all series of its
//! target. So the first series of a target is kept whole and is the *base* of the others. They
//! keep only the labels that the base lacks, and where to find the rest in it (decision 0037).
//!
//! A record in the arena, with numbers in little endian:
//!
//! ```text
//! whole:   u32 WHOLE, the label bytes
//! other:   u32 the place of its base, then until all label bytes are there:
//!          u16 own, u16 from, u16 shared, `own` bytes; `shared` bytes of the base at `from` follow
//! ```
//!
//! Always holds: ranges consist of whole labels. A base is whole, and no older than the last
//! [`LabelStore::begin_generation`] before the records that name it.

mod pick;

pub use pick::LabelPicker;

use crate::arena::{LabelArena, LabelOffset};
use foldhash::fast::FixedState;
use m3_metric::labels::{compare_names, equal_labels_len, fields};
use std::borrow::Cow;
use std::hash::BuildHasher;

/// The base offset of a record that has no base.
const WHOLE: u32 = u32::MAX;
/// Targets whose bases are remembered. The series of a target come within moments of each other,
/// so this has to cover only the scrapes that a sender has in flight.
const TARGETS: usize = 1024;
/// The label by which Prometheus tells the targets of a job apart. Series without it count as one
/// target.
const TARGET_LABEL: &[u8] = b"instance";
/// Few records of series that have a base are longer.
const USUAL_RECORD_BYTES: usize = 128;

/// The location of a series' labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LabelRef {
    pub place: LabelOffset,
    /// The number of label bytes.
    pub len: u32,
}

/// The series that a target's later series are stored relative to.
#[derive(Clone, Copy)]
struct Base {
    target: u64,
    labels: LabelRef,
}

/// The labels of one namespace on one core.
#[derive(Default)]
pub(crate) struct LabelStore {
    arena: LabelArena,
    /// Indexed by the hash of the target; a collision replaces the entry.
    bases: Vec<Option<Base>>,
    record: Vec<u8>,
    /// Label bytes of the series from before [`Self::begin_generation`], and of those since.
    old_bytes: u64,
    new_bytes: u64,
    /// The most label bytes that a series has had.
    longest_bytes: u32,
}

impl LabelStore {
    /// Stores canonical label bytes.
    pub(crate) fn push(&mut self, canonical: &[u8]) -> LabelRef {
        let len = u32::try_from(canonical.len()).expect("label blocks are bounded");
        self.new_bytes += u64::from(len);
        self.longest_bytes = self.longest_bytes.max(len);
        self.bases.resize(TARGETS, None);

        let target = target_of(canonical);
        let slot = target as usize % TARGETS;
        if let Some(base) = self.bases[slot].filter(|base| base.target == target) {
            let bytes = &record(&self.arena, base.labels.place).1[..base.labels.len as usize];
            if write_record(canonical, base.labels.place, bytes, &mut self.record) {
                return LabelRef { place: self.arena.push(&[&self.record]), len };
            }
        }

        let labels = LabelRef { place: self.arena.push(&[&WHOLE.to_le_bytes(), canonical]), len };
        self.bases[slot] = Some(Base { target, labels });
        labels
    }

    /// The label bytes.
    #[inline]
    pub(crate) fn get(&self, labels: LabelRef) -> Cow<'_, [u8]> {
        if let Some(whole) = self.whole(labels) {
            return Cow::Borrowed(whole);
        }
        let mut out = Vec::with_capacity(labels.len as usize);
        self.append_to(labels, &mut out);
        Cow::Owned(out)
    }

    #[inline]
    pub(crate) fn append_to(&self, labels: LabelRef, out: &mut Vec<u8>) {
        if let Some(whole) = self.whole(labels) {
            return out.extend_from_slice(whole);
        }
        for (own, shared) in self.ranges(labels) {
            out.extend_from_slice(own);
            out.extend_from_slice(shared);
        }
    }

    /// Whether the label bytes at `place` equal `bytes`, which must have the same length.
    #[inline]
    pub(crate) fn is(&self, place: LabelOffset, mut bytes: &[u8]) -> bool {
        let labels = LabelRef { place, len: bytes.len() as u32 };
        if let Some(whole) = self.whole(labels) {
            return whole == bytes;
        }
        let mut comes_next = |range: &[u8]| bytes.split_off(..range.len()) == Some(range);
        self.ranges(labels).all(|(own, shared)| comes_next(own) && comes_next(shared))
    }

    /// The label bytes, if they are kept whole.
    #[inline(always)]
    fn whole(&self, labels: LabelRef) -> Option<&[u8]> {
        let (base, bytes) = record(&self.arena, labels.place);
        (base == WHOLE).then(|| &bytes[..labels.len as usize])
    }

    /// The label bytes of a series with a base, as alternating own and shared ranges.
    #[inline(always)]
    fn ranges(&self, labels: LabelRef) -> impl Iterator<Item = (&[u8], &[u8])> {
        let (base, mut rest) = record(&self.arena, labels.place);
        let base = record(&self.arena, LabelOffset(base)).1;
        let mut left = labels.len as usize;
        std::iter::from_fn(move || {
            let head = rest.first_chunk::<6>().filter(|_| left > 0)?;
            let number = |at: usize| usize::from(u16::from_le_bytes([head[at], head[at + 1]]));
            let own;
            (own, rest) = rest[head.len()..].split_at(number(0));
            let shared = &base[number(2)..][..number(4)];
            left -= own.len() + shared.len();
            Some((own, shared))
        })
    }

    /// The memory that reading these labels touches first. This call does not touch it.
    pub(crate) fn first_bytes(&self, labels: LabelRef) -> &[u8] {
        let record = self.arena.from(labels.place);
        &record[..record.len().min(USUAL_RECORD_BYTES)]
    }

    /// About the memory that is read after [`Self::first_bytes`].
    pub(crate) fn further_bytes(&self, labels: LabelRef) -> &[u8] {
        let (base, own) = record(&self.arena, labels.place);
        let bytes = if base == WHOLE { own } else { record(&self.arena, LabelOffset(base)).1 };
        &bytes[..bytes.len().min(labels.len as usize)]
    }

    /// Starts a generation: later records do not refer to earlier ones.
    pub(crate) fn begin_generation(&mut self) {
        self.arena.begin_generation();
        self.bases.clear();
        self.old_bytes += std::mem::take(&mut self.new_bytes);
    }

    /// Removes the previous generation. Dropping the result frees it.
    pub(crate) fn take_old(&mut self) -> Vec<Vec<u8>> {
        self.old_bytes = 0;
        self.arena.take_old()
    }

    /// The sum of all series' label bytes, as the commit log or a query has them.
    pub(crate) const fn label_bytes(&self) -> u64 {
        self.old_bytes + self.new_bytes
    }

    /// An upper bound on the label bytes of `count` different series.
    pub(crate) fn label_bytes_max(&self, count: usize) -> u64 {
        self.label_bytes().min(count as u64 * u64::from(self.longest_bytes))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let own = self.bases.capacity() * size_of::<Option<Base>>() + self.record.capacity();
        self.arena.memory_bytes() + own as u64
    }
}

/// The base that a record names, and the rest of it with whatever follows.
#[inline(always)]
fn record(arena: &LabelArena, place: LabelOffset) -> (u32, &[u8]) {
    let (base, rest) = arena.from(place).split_first_chunk().expect("a record has a head");
    (u32::from_le_bytes(*base), rest)
}

/// A hash of the series' target.
fn target_of(canonical: &[u8]) -> u64 {
    let label = fields(canonical).find(|label| label.name == TARGET_LABEL);
    FixedState::default().hash_one(label.map_or(&[][..], |label| label.value))
}

/// Encodes a series relative to `base` into `record`. False if that saves less than a third, or if
/// a length does not fit.
fn write_record(canonical: &[u8], place: LabelOffset, base: &[u8], record: &mut Vec<u8>) -> bool {
    if canonical.len().max(base.len()) > usize::from(u16::MAX) {
        return false;
    }

    record.clear();
    record.extend_from_slice(&place.0.to_le_bytes());

    let mut rest = canonical;
    let mut base_rest = base;
    while !rest.is_empty() {
        let own;
        (own, base_rest) = next_in_common(rest, base_rest);
        let shared = equal_labels_len(&rest[own..], base_rest);
        for number in [own, base.len() - base_rest.len(), shared] {
            record.extend_from_slice(&(number as u16).to_le_bytes());
        }
        record.extend_from_slice(&rest[..own]);
        rest = &rest[own + shared..];
        base_rest = &base_rest[shared..];
    }

    record.len() <= canonical.len() * 2 / 3
}

/// The bytes of `labels` before the first label that `base` has too, and the base from there on.
fn next_in_common<'a>(labels: &[u8], mut base: &'a [u8]) -> (usize, &'a [u8]) {
    let mut own = 0;
    let mut others = fields(base);
    let mut other = others.next();

    for label in fields(labels) {
        while let Some(one) = other {
            let order = compare_names(one.name, label.name);
            if order.is_gt() {
                break;
            }
            if order.is_eq() && one.value == label.value {
                return (own, base);
            }

            base = &base[one.bytes.len()..];
            other = others.next();
            if order.is_eq() {
                break;
            }
        }
        own += label.bytes.len();
    }

    (own, base)
}

#[cfg(test)]
mod tests;
