//! Maps timestamps to the blocks of a namespace, across changes of the block size.
//!
//! Block numbers ascend with time. A new block size applies from the end of the last block that has
//! a sample, so stored samples stay in their blocks: a change costs nothing, cannot fail halfway
//! and is invisible to reads. Re-encoding everything instead would take seconds per million series
//! and would have to be correct at every point in between. After a restart the commit log is
//! replayed into blocks of the new size.
//!
//! Always holds: the numbers of one era follow those of the era before it without a gap, so two
//! times have the same number if and only if they lie in the same block.

use m3_metric::Span;
use std::ops::Range;

/// A range of time in which all blocks have one size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Era {
    /// The start of the era; it ends where the next one begins.
    from_ns: i64,
    block: Span,
    /// What is added to `time / size` so that numbers follow those of the era before.
    shift: i64,
}

impl Era {
    const fn number_of(self, ts_ns: i64) -> i64 {
        ts_ns.div_euclid(self.block.0) + self.shift
    }

    /// Where the block `number` of this era ends and a block of the size `next` may begin; `None`
    /// on overflow.
    fn end_ns(self, number: i64, next: Span) -> Option<i64> {
        let end_ns = (number + 1 - self.shift).checked_mul(self.block.0)?;
        let into_next = end_ns.rem_euclid(next.0);
        if into_next == 0 { Some(end_ns) } else { end_ns.checked_add(next.0 - into_next) }
    }
}

/// The blocks of one namespace on one core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocks {
    /// Stored separately, because nearly every sample falls into the latest era.
    latest: Era,
    /// Earlier eras, ascending. Each had a sample when it ended, so they never outnumber the blocks
    /// with samples.
    earlier: Vec<Era>,
    /// The time range and number of the most recently written block.
    written: (Range<i64>, i32),
}

impl Blocks {
    /// Blocks of size `block` for all time.
    ///
    /// # Panics
    /// If the size is under a minute: numbers are kept in an `i32`.
    #[must_use]
    pub(crate) fn new(block: Span) -> Self {
        assert!(block >= Span::from_s(60), "block numbers are kept in an i32");
        let latest = Era { from_ns: i64::MIN, block, shift: 0 };
        Self { latest, earlier: Vec::new(), written: (0..0, 0) }
    }

    #[inline]
    #[must_use]
    #[allow(clippy::cast_possible_truncation, reason = "2^64 ns are 3.1e8 minutes")]
    pub(crate) fn number_of(&self, ts_ns: i64) -> i32 {
        if ts_ns >= self.latest.from_ns {
            return self.latest.number_of(ts_ns) as i32;
        }
        self.era_of(ts_ns).number_of(ts_ns) as i32
    }

    /// Like [`Self::number_of`], for a write. Avoids the division if the previous write was in the
    /// same block.
    #[inline(always)]
    pub(crate) fn number_of_next(&mut self, ts_ns: i64) -> i32 {
        if !self.written.0.contains(&ts_ns) {
            let (first_ns, last_ns) = self.bounds(ts_ns);
            self.written = (first_ns..last_ns, self.number_of(ts_ns));
        }
        self.written.1
    }

    /// The first and the last instant of the block that holds `ts_ns`.
    #[must_use]
    pub(crate) fn bounds(&self, ts_ns: i64) -> (i64, i64) {
        let is_latest = ts_ns >= self.latest.from_ns;
        let era = if is_latest { self.latest } else { self.era_of(ts_ns) };
        let after = self.earlier.iter().chain([&self.latest]).find(|e| e.from_ns > ts_ns);
        let number = ts_ns.div_euclid(era.block.0);
        let start_ns = number.saturating_mul(era.block.0).max(era.from_ns);
        let next_ns = number.saturating_add(1).checked_mul(era.block.0);
        let last_ns = next_ns.map_or(i64::MAX, |next| next - 1);
        (start_ns, after.map_or(last_ns, |after| last_ns.min(after.from_ns - 1)))
    }

    #[cold]
    fn era_of(&self, ts_ns: i64) -> Era {
        let found = self.earlier.iter().rev().find(|era| ts_ns >= era.from_ns);
        *found.expect("the first era begins with time")
    }

    /// Changes the size to `block` after `last`, the last block that has a sample.
    ///
    /// # Panics
    /// If the size is under a minute.
    pub(crate) fn resize(&mut self, block: Span, last: Option<i32>) {
        let Some(last) = last.map(i64::from) else {
            *self = Self::new(block);
            return;
        };
        assert!(block >= Span::from_s(60), "block numbers are kept in an i32");
        self.written = (0..0, 0);

        // Eras without a sample never took effect.
        while self.latest.number_of(self.latest.from_ns) > last
            && let Some(before) = self.earlier.pop()
        {
            self.latest = before;
        }

        if self.latest.block == block {
            return;
        }
        let Some(from_ns) = self.latest.end_ns(last, block) else { return };
        let first = self.latest.number_of(from_ns - 1) + 1;
        let shift = first - from_ns.div_euclid(block.0);
        self.earlier.push(self.latest);
        self.latest = Era { from_ns, block, shift };
    }
}

#[cfg(test)]
mod tests {
    use super::Blocks;
    use m3_metric::Span;

    const MINUTE: i64 = 60_000_000_000;

    fn minutes(count: i64) -> Span {
        Span(count * MINUTE)
    }

    /// Where blocks begin in these minutes, and that numbers ascend by one from block to block.
    fn starts(blocks: &Blocks, minutes: std::ops::Range<i64>) -> Vec<i64> {
        let mut starts = Vec::new();
        for minute in minutes {
            let before = minute * MINUTE - 1;
            let here = minute * MINUTE;
            let step = blocks.number_of(here) - blocks.number_of(before);
            assert!((0..=1).contains(&step), "minute {minute}: a step of {step}");
            assert_eq!(blocks.number_of(here), blocks.number_of(here + MINUTE - 1));
            if step == 1 {
                starts.push(minute);
            }
        }

        starts
    }

    #[test]
    fn a_new_size_holds_behind_the_last_block_with_samples() {
        let mut blocks = Blocks::new(minutes(20));
        let last = blocks.number_of(50 * MINUTE);
        blocks.resize(minutes(7), Some(last));
        assert_eq!(blocks.number_of(50 * MINUTE), last);
        assert_eq!(starts(&blocks, 1..85), [20, 40, 60, 63, 70, 77, 84]);
        // Larger again, with a sample in a small block.
        blocks.resize(minutes(30), Some(blocks.number_of(65 * MINUTE)));
        assert_eq!(starts(&blocks, 1..130), [20, 40, 60, 63, 70, 77, 84, 90, 120]);
    }

    #[test]
    fn a_size_that_nothing_was_written_in_leaves_no_trace() {
        let mut blocks = Blocks::new(minutes(20));
        let last = Some(blocks.number_of(-50 * MINUTE));
        let before = blocks.clone();
        for size in [7, 30, 1440] {
            blocks.resize(minutes(size), last);
        }

        blocks.resize(minutes(20), last);
        assert_eq!(blocks, before);
        blocks.resize(minutes(7), None);
        assert_eq!(blocks, Blocks::new(minutes(7)));
    }

    #[test]
    fn bounds_are_where_the_number_changes() {
        let mut blocks = Blocks::new(minutes(20));
        blocks.resize(minutes(7), Some(blocks.number_of(50 * MINUTE)));
        blocks.resize(minutes(30), Some(blocks.number_of(65 * MINUTE)));

        for minute in -40..200 {
            let (start, last) = blocks.bounds(minute * MINUTE);
            let number = blocks.number_of(minute * MINUTE);
            assert!((start..=last).contains(&(minute * MINUTE)));
            assert_eq!([start, last].map(|ts| blocks.number_of(ts)), [number, number]);
            assert_eq!(blocks.number_of(start - 1), number - 1, "minute {minute}");
            assert_eq!(blocks.number_of(last + 1), number + 1, "minute {minute}");
        }
    }

    #[test]
    fn the_edges_of_time_have_blocks() {
        for ts in [i64::MIN, i64::MIN + 1, -1, 0, i64::MAX - 1, i64::MAX] {
            let mut blocks = Blocks::new(minutes(1));
            let number = blocks.number_of(ts);
            blocks.resize(minutes(1440), Some(number));
            assert_eq!(blocks.number_of(ts), number);
            assert!(blocks.number_of(i64::MIN) <= number);
            assert!(blocks.number_of(i64::MAX) >= number);
            let (start, last) = blocks.bounds(ts);
            assert!(start <= ts && ts <= last);
        }
    }
}
