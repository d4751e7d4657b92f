//! Which cores a shard loads.
//!
//! A node orders its series by their hash modulo 64 and gives each core a stretch of that order
//! (`ShardMap::place` in `m3_shard`). A shard is the hash modulo the number of shards. So shards
//! load the same cores if they are equal modulo the greatest common divisor of the two numbers;
//! such shards form a *range*. With an odd number of shards there is one range, and every shard
//! loads all cores alike.

/// The modulus by which a node orders its series.
const RANGES_MAX: u32 = 64;

/// The ranges of a placement's shards.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranges {
    /// A power of two.
    count: u32,
}

impl Ranges {
    pub(super) const fn of(shards: u32) -> Self {
        Self { count: 1 << (shards | RANGES_MAX).trailing_zeros() }
    }

    pub(super) const fn count(self) -> usize {
        self.count as usize
    }

    pub(super) const fn of_shard(self, shard: u32) -> usize {
        (shard % self.count) as usize
    }
}

/// How an instance's shards are spread over the ranges.
pub(super) struct Spread {
    /// A binary tree of counts. Entry 1 covers all ranges, the halves of entry `i` are `2i` and
    /// `2i + 1`, and the second half of the entries are the single ranges.
    counts: Vec<i32>,
}

impl Spread {
    pub(super) fn new(ranges: Ranges) -> Self {
        Self { counts: vec![0; 2 * ranges.count()] }
    }

    pub(super) fn total(&self) -> u64 {
        self.counts[1].unsigned_abs().into()
    }

    pub(super) fn add(&mut self, range: usize, shards: i32) {
        let mut at = self.counts.len() / 2 + range;
        while at > 0 {
            self.counts[at] += shards;
            at /= 2;
        }
    }

    /// The ranges in which this instance has shards, first those in which it is fullest and
    /// `taker` is emptiest. The number of cores is not known, so stretches of every width count,
    /// and narrow ones count more, since one shard is a larger part of them.
    pub(super) fn ranges_to_give(&self, taker: &Self) -> Vec<usize> {
        let first = self.counts.len() / 2;
        let mut surplus = vec![0_i64; self.counts.len()];
        for at in 2..self.counts.len() {
            let own = i64::from(self.counts[at] - taker.counts[at]) << at.ilog2();
            surplus[at] = surplus[at / 2] + own;
        }
        let mut ranges: Vec<usize> = (0..first).filter(|at| self.counts[first + at] > 0).collect();
        ranges.sort_by_key(|range| -surplus[first + range]);
        ranges
    }
}
