//! Aggregates of every run of a fixed number of values, in bounded time for each result.
//!
//! Nothing is ever subtracted from a running result. So a huge or infinite value affects only the
//! windows that contain it, and rounding errors do not add up along a series.

use crate::call::Call;
use crate::error::Result;
use crate::reduce::{Reducer, meets_factor};

/// Up to this length, an hour at a step of 10 seconds, each window is added up from its first value
/// to its last. That gives the same bits as M3 and graphite-web, so averages also round as theirs.
const DIRECT_POINTS_MAX: usize = 360;
/// How many neighboring windows are added up at once, in vector registers.
const LANES: usize = 16;
/// How many results are computed between two chances to yield, unless a window is longer.
const PIECE_POINTS: usize = 8_192;
/// The most temporary memory that any aggregation needs for each value of a piece.
const SCRATCH_BYTES_PER_POINT: usize = 40;

#[derive(Clone, Copy)]
pub(super) struct Window {
    /// Positive.
    pub(super) points: usize,
    /// The median of an even number of values is the higher one, as in M3.
    pub(super) reducer: Reducer,
    /// A result is null unless the window has at least `factor` times `total` values.
    pub(super) total: usize,
    pub(super) factor: f64,
}

impl Window {
    /// Replaces `values`, which fill at least one window, with the result of each window.
    /// `reserved_bytes` is the temporary memory that the call has reserved so far.
    pub(super) async fn slide(
        self,
        call: &Call<'_>,
        values: &mut Vec<f64>,
        reserved_bytes: &mut usize,
    ) -> Result<()> {
        let overlap = self.points - 1;
        let piece = self.points.max(PIECE_POINTS);
        let bytes = values.len().min(piece + overlap) * SCRATCH_BYTES_PER_POINT;
        if bytes > *reserved_bytes {
            call.reserve(bytes - *reserved_bytes)?;
            *reserved_bytes = bytes;
        }

        let work_per_point = match self.reducer {
            Reducer::Median | Reducer::Percentile(_) => 32,
            Reducer::Average | Reducer::Sum if self.points <= DIRECT_POINTS_MAX => {
                2 + self.points / LANES
            }
            _ => 2,
        };

        let count = values.len() - overlap;
        for start in (0..count).step_by(piece) {
            let end = count.min(start + piece);
            call.work((end + overlap - start) * work_per_point).await?;
            let results = self.results(&values[start..end + overlap]);
            values[start..end].copy_from_slice(&results);
        }

        values.truncate(count);
        values.shrink_to_fit();
        Ok(())
    }

    pub(super) fn results(self, values: &[f64]) -> Vec<f64> {
        let mut results = self.aggregates(values);
        let (head, entering) = values.split_at(self.points - 1);
        let mut present = head.iter().filter(|value| !value.is_nan()).count();
        let mut checked = 0;
        let mut is_enough = false;

        for ((result, last), first) in results.iter_mut().zip(entering).zip(values) {
            present += usize::from(!last.is_nan());
            // The number rarely changes, and checking it takes a division.
            if present != checked {
                checked = present;
                is_enough = meets_factor(present, self.total, self.factor);
            }

            *result = match self.reducer {
                _ if !is_enough => f64::NAN,
                Reducer::Average => *result / present as f64,
                Reducer::AverageZero => *result / self.points as f64,
                Reducer::Count => present as f64,
                _ => *result,
            };
            present -= usize::from(!first.is_nan());
        }

        results
    }

    /// For averages these are the sums. For counts and empty windows they mean nothing.
    fn aggregates(self, values: &[f64]) -> Vec<f64> {
        let points = self.points;
        let same = |value: f64| value;
        let or = |first: f64, second: f64| if first.is_nan() { second } else { first };

        match self.reducer {
            Reducer::Count => vec![0.0; values.len() + 1 - points],
            Reducer::Average | Reducer::AverageZero | Reducer::Sum => sums(values, points),
            Reducer::Min => fold(values, points, f64::INFINITY, same, f64::min, same),
            Reducer::Max => fold(values, points, f64::NEG_INFINITY, same, f64::max, same),
            Reducer::Multiply => fold(values, points, 1.0, same, |a, b| a * b, same),
            Reducer::First => fold(values, points, f64::NAN, same, or, same),
            Reducer::Last => fold(values, points, f64::NAN, same, |a, b| or(b, a), same),
            Reducer::Range => {
                let merge = |a: [f64; 2], b: [f64; 2]| [a[0].min(b[0]), a[1].max(b[1])];
                fold(values, points, [f64::NAN; 2], |v| [v; 2], merge, |[min, max]| max - min)
            }
            Reducer::Diff => {
                // The first value, and the sum of the others.
                let merge = |a: [f64; 2], b: [f64; 2]| match a[0].is_nan() {
                    true => b,
                    false => [a[0], a[1] + or(b[0], 0.0) + b[1]],
                };
                let finish = |[first, others]: [f64; 2]| first - others;
                fold(values, points, [f64::NAN, 0.0], |value| [value, 0.0], merge, finish)
            }
            Reducer::Stddev => {
                fold(values, points, Spread::default(), Spread::of, Spread::merge, Spread::stddev)
            }
            Reducer::Median => ranked(values, points, |count| count / 2),
            Reducer::Percentile(percent) => ranked(values, points, |count| {
                ((percent / 100.0 * (count + 1) as f64).ceil() as usize).clamp(1, count) - 1
            }),
        }
    }
}

fn sums(values: &[f64], points: usize) -> Vec<f64> {
    if points > DIRECT_POINTS_MAX {
        // A sum and its rounding error. Without the error, the result would depend on where the
        // window lies in its block, and the derivative of a constant's average would not be 0.
        let merge = |[a, a_error]: [f64; 2], [b, b_error]: [f64; 2]| {
            let sum = a + b;
            let b_part = sum - a;
            [sum, a_error + (b_error + ((a - (sum - b_part)) + (b - b_part)))]
        };
        let finish = |[sum, error]: [f64; 2]| if error.is_finite() { sum + error } else { sum };
        return fold(values, points, [0.0; 2], |value| [value, 0.0], merge, finish);
    }

    let count = values.len() + 1 - points;
    let mut sums = Vec::with_capacity(values.len() + LANES);
    sums.extend(values.iter().map(|value| if value.is_nan() { 0.0 } else { *value }));
    sums.extend([0.0; LANES]);

    for start in (0..count).step_by(LANES) {
        let mut lanes = [0.0; LANES];
        for addends in sums[start..start + points + LANES - 1].windows(LANES) {
            lanes.iter_mut().zip(addends).for_each(|(sum, addend)| *sum += addend);
        }
        // Later windows start after these places.
        sums[start..start + LANES].copy_from_slice(&lanes);
    }

    sums.truncate(count);
    sums
}

/// Aggregates with an associative `merge`, for which `empty` is neutral.
///
/// The values are cut into blocks as long as a window. Each window is then the tail of one block
/// and the head of the next, so three merges for each value give all results (van Herk's method).
fn fold<State: Copy>(
    values: &[f64],
    points: usize,
    empty: State,
    of: impl Fn(f64) -> State,
    merge: impl Fn(State, State) -> State,
    finish: impl Fn(State) -> f64,
) -> Vec<f64> {
    let count = values.len() + 1 - points;
    let state = |value: f64| if value.is_nan() { empty } else { of(value) };
    let mut results = Vec::with_capacity(count);
    let mut tails = vec![empty; points.min(count)];

    for start in (0..count).step_by(points) {
        let (block, next) = values[start..].split_at(points);
        let mut tail = empty;
        for (index, value) in block.iter().enumerate().rev() {
            tail = merge(state(*value), tail);
            if let Some(slot) = tails.get_mut(index) {
                *slot = tail;
            }
        }

        results.push(finish(tail));
        let mut head = empty;
        results.extend(tails[1..].iter().zip(next).map(|(tail, value)| {
            head = merge(head, state(*value));
            finish(merge(*tail, head))
        }));
    }

    results
}

/// What a standard deviation needs, in a form that is accurate for large values (Chan's method).
#[derive(Clone, Copy, Default)]
struct Spread {
    count: f64,
    /// One of the values. The mean is relative to it, so that it keeps its small digits.
    origin: f64,
    mean: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
}

impl Spread {
    fn of(value: f64) -> Self {
        let squares = if value.is_finite() { 0.0 } else { f64::NAN };
        Self { count: 1.0, origin: value, mean: 0.0, squares }
    }

    fn merge(self, other: Self) -> Self {
        if self.count == 0.0 || other.count == 0.0 {
            return if self.count == 0.0 { other } else { self };
        }
        let count = self.count + other.count;
        let distance = (other.origin - self.origin) + (other.mean - self.mean);
        let change = distance * (other.count / count);
        let squares = self.squares + other.squares + distance * change * self.count;
        Self { count, origin: self.origin, mean: self.mean + change, squares }
    }

    fn stddev(self) -> f64 {
        (self.squares / self.count).sqrt()
    }
}

/// The value of each window that sorting would put at `index(count)`, where `count` is the number
/// of its values and not 0.
///
/// All values are sorted once. A Fenwick tree counts which of their ranks are in the window.
fn ranked(values: &[f64], points: usize, index: impl Fn(usize) -> usize) -> Vec<f64> {
    let mut sorted: Vec<(f64, usize)> =
        values.iter().copied().zip(0..).filter(|(value, _)| !value.is_nan()).collect();
    sorted.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));

    // Ranks start at 1, and a null has 0.
    let mut ranks = vec![0_u32; values.len()];
    for ((_, position), rank) in sorted.iter().zip(1..) {
        ranks[*position] = rank;
    }

    let mut tree = RankSet { counts: vec![0; (sorted.len() + 1).next_power_of_two()], len: 0 };
    let (head, entering) = ranks.split_at(points - 1);
    head.iter().for_each(|rank| tree.add(*rank, 1));

    let result = |(last, first): (&u32, &u32)| {
        tree.add(*last, 1);
        let value = if tree.len == 0 { f64::NAN } else { sorted[tree.nth(index(tree.len))].0 };
        tree.add(*first, -1);
        value
    };
    entering.iter().zip(&ranks).map(result).collect()
}

struct RankSet {
    /// Its length is a power of two.
    counts: Vec<i32>,
    len: usize,
}

impl RankSet {
    /// Inserts with 1 and removes with -1. Ignores the rank 0.
    fn add(&mut self, rank: u32, change: i32) {
        if rank == 0 {
            return;
        }
        self.len = self.len.saturating_add_signed(change as isize);
        let mut node = rank as usize;
        while let Some(count) = self.counts.get_mut(node) {
            *count += change;
            node += 1 << node.trailing_zeros();
        }
    }

    /// The rank, less 1, that has `index` smaller ones in the set.
    fn nth(&self, index: usize) -> usize {
        let mut node = 0;
        let mut rest = index as i32;
        for bit in (0..self.counts.len().ilog2()).rev() {
            let count = self.counts[node | 1 << bit];
            let is_skipped = count <= rest;
            node |= usize::from(is_skipped) << bit;
            rest -= if is_skipped { count } else { 0 };
        }
        node
    }
}
