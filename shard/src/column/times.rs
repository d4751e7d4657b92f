//! Encodes columns of sample timestamps.
//!
//! Timestamps are stored as offsets from the first one, in the coarsest unit that represents them
//! all exactly: seconds, milliseconds, microseconds or nanoseconds. A fixed scrape interval then
//! takes almost no space, and an interval with jitter takes only that of the jitter. The
//! nanoseconds of delta series are irregular, so they may be stored apart from the milliseconds.

use m3_metric::time::NS_PER_MS;
use std::ops::Range;

use super::bits::{Source, write_varint, zigzag};
use super::{CorruptColumn, PAGE_LEN, page_from, sequence, write_pages};

/// Nanoseconds in the units that a column may have. The first byte is the index.
const UNITS_NS: [i64; 4] = [1_000_000_000, 1_000_000, 1_000, 1];
/// The first byte of a column whose pages have milliseconds, and then the nanoseconds after those.
const SPLIT: u8 = 4;
/// The binary search for a time range stops at this many pages, which are then simply decoded.
const OMITTED_PAGES_MIN: usize = 4;

/// Appends the encoded column of times to `out`: nanoseconds since the epoch, ascending.
///
/// # Panics
///
/// If `times_ns` is empty.
pub fn encode(times_ns: &[i64], out: &mut Vec<u8>) {
    assert!(!times_ns.is_empty(), "a column has times");
    let fits = |unit: i64| times_ns.iter().all(|time| time % unit == 0);
    let (kind, unit) = (0..).zip(UNITS_NS).find(|&(_, unit)| fits(unit)).expect("1 ns always fits");
    out.push(kind);

    let first = times_ns[0] / unit;
    write_varint(zigzag(first), out);

    write_pages(times_ns.len(), out, |page, out| {
        let mut numbers = [0; PAGE_LEN];
        let times = &times_ns[page * PAGE_LEN..];
        let count = times.len().min(PAGE_LEN);
        for (number, time) in numbers[..count].iter_mut().zip(times) {
            *number = (time / unit).wrapping_sub(first);
        }
        sequence::encode(&numbers[..count], true, out);
    });
}

/// Like [`encode`], but stores milliseconds and nanosecond remainders separately if that takes less
/// space.
pub fn encode_smallest(times_ns: &[i64], out: &mut Vec<u8>) {
    let begin = out.len();
    encode(times_ns, out);
    if times_ns.iter().all(|time| time % NS_PER_MS == 0) {
        return;
    }

    let mut split = vec![SPLIT];
    let first = times_ns[0] / NS_PER_MS;
    write_varint(zigzag(first), &mut split);
    write_pages(times_ns.len(), &mut split, |page, out| {
        let times = times_ns[page * PAGE_LEN..].iter().take(PAGE_LEN);
        let (whole, rest): (Vec<_>, Vec<_>) =
            times.map(|time| (time / NS_PER_MS - first, time % NS_PER_MS)).unzip();
        sequence::encode(&whole, true, out);
        sequence::encode(&rest, false, out);
    });

    if split.len() < out.len() - begin {
        out.truncate(begin);
        out.append(&mut split);
    }
}

/// Decodes a column of `count` times, and appends them to `out`.
///
/// Fails if the bytes are not a column of `count` times. Some times may have been appended to `out`
/// by then.
pub fn decode(bytes: &[u8], count: usize, out: &mut Vec<i64>) -> Result<(), CorruptColumn> {
    decode_range(bytes, count, 0..count, out)
}

/// Like [`decode`], for the times at the positions `range`.
pub(super) fn decode_range(
    bytes: &[u8],
    count: usize,
    range: Range<usize>,
    out: &mut Vec<i64>,
) -> Result<(), CorruptColumn> {
    assert!(range.end <= count, "the range is in the column");
    let mut source = Source(bytes);
    let head = Head::read(&mut source)?;
    let time_of = head.time_of();
    let mut numbers = [0; PAGE_LEN];

    let first_page = range.start / PAGE_LEN;
    let mut pages = Source(page_from(source.0, count.max(1), first_page)?);
    for start in (first_page * PAGE_LEN..range.end).step_by(PAGE_LEN) {
        let numbers = &mut numbers[..PAGE_LEN.min(count - start)];
        head.read_page(&mut pages, numbers)?;
        let wanted = range.start.saturating_sub(start)..numbers.len().min(range.end - start);
        out.extend(numbers[wanted].iter().map(time_of));
    }
    Ok(())
}

/// What precedes the pages.
#[derive(Clone, Copy)]
struct Head {
    unit: i64,
    first: i64,
    is_split: bool,
}

impl Head {
    fn read(source: &mut Source) -> Result<Self, CorruptColumn> {
        let kind = source.byte()?;
        let is_split = kind == SPLIT;
        let unit = if is_split { Some(&NS_PER_MS) } else { UNITS_NS.get(usize::from(kind)) };
        Ok(Self { unit: *unit.ok_or(CorruptColumn)?, first: source.signed()?, is_split })
    }

    /// Decodes the numbers of a page, which [`Self::time_of`] turns into times.
    #[inline]
    fn read_page(self, pages: &mut Source, numbers: &mut [i64]) -> Result<(), CorruptColumn> {
        sequence::decode(pages, numbers)?;
        if self.is_split { self.join(pages, numbers) } else { Ok(()) }
    }

    /// Turns the millisecond offsets in `numbers` into timestamps, by adding the nanosecond
    /// remainders that come next in `pages`.
    #[cold]
    fn join(self, pages: &mut Source, numbers: &mut [i64]) -> Result<(), CorruptColumn> {
        let mut rests = [0; PAGE_LEN];
        sequence::decode(pages, &mut rests[..numbers.len()])?;
        for (number, rest) in numbers.iter_mut().zip(rests) {
            *number = number.wrapping_add(self.first).wrapping_mul(self.unit).wrapping_add(rest);
        }
        Ok(())
    }

    fn time_of(self) -> impl Fn(&i64) -> i64 + Copy {
        let (first, unit) = if self.is_split { (0, 1) } else { (self.first, self.unit) };
        move |number: &i64| number.wrapping_add(first).wrapping_mul(unit)
    }
}

/// Like [`decode`], but may leave out pages without a time in `range_ns`. Returns the number of
/// times before the first that it appends.
pub fn decode_within(
    bytes: &[u8],
    count: usize,
    (from_ns, to_ns): (i64, i64),
    out: &mut Vec<i64>,
) -> Result<usize, CorruptColumn> {
    let mut source = Source(bytes);
    let head = Head::read(&mut source)?;
    let time_of = head.time_of();
    let mut numbers = [0; PAGE_LEN];

    // The last page that begins at or before the range, by bisection.
    let mut begin = 0;
    let mut end = count.div_ceil(PAGE_LEN);
    while end - begin > OMITTED_PAGES_MIN && head.first.wrapping_mul(head.unit) < from_ns {
        let middle = begin.midpoint(end);
        let numbers = &mut numbers[..PAGE_LEN.min(count - middle * PAGE_LEN)];
        head.read_page(&mut Source(page_from(source.0, count, middle)?), numbers)?;
        if time_of(&numbers[0]) <= from_ns { begin = middle } else { end = middle }
    }

    let mut pages = Source(page_from(source.0, count.max(1), begin)?);
    for start in (begin * PAGE_LEN..count).step_by(PAGE_LEN) {
        let numbers = &mut numbers[..PAGE_LEN.min(count - start)];
        head.read_page(&mut pages, numbers)?;
        out.extend(numbers.iter().map(time_of));
        if out.last().is_some_and(|last_ns| *last_ns > to_ns) {
            break;
        }
    }

    Ok(begin * PAGE_LEN)
}
