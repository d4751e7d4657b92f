//! Sums and means of histograms.

use super::{divided, scaled};
use crate::number::add_compensated;
use m3_metric::wire::{Reader, Wire, WireError, read_layout, read_side, record, write_layout};
use m3_metric::{Histogram, ResetHint};

/// One histogram has exponential buckets, the other has custom buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Incompatible;

/// A sum with its compensation term.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Number {
    value: f64,
    lost: f64,
}

record!(Number { value, lost });

impl Number {
    const fn new(value: f64) -> Self {
        Self { value, lost: 0.0 }
    }

    fn add(&mut self, value: f64) {
        (self.value, self.lost) = add_compensated(value, self.value, self.lost);
    }

    pub(super) fn take(&mut self, other: Self) {
        self.add(other.value);
        self.add(other.lost);
    }

    fn total(self) -> f64 {
        self.value + self.lost
    }

    pub(super) fn is_zero(self) -> bool {
        self.total() == 0.0
    }

    fn change(&mut self, change: impl Fn(f64) -> f64) {
        *self = Self { value: change(self.value), lost: change(self.lost) };
    }
}

/// One side's buckets, by ascending index.
pub(super) type Side = Vec<(i32, Number)>;

/// What happened when a histogram was added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Added {
    /// The counter reset hints conflict.
    pub(crate) collides: bool,
    /// The custom bounds differed, and only the common ones are left.
    pub(crate) is_reconciled: bool,
}

/// A sum of histograms.
#[derive(Clone, Debug)]
pub(crate) struct Sum {
    /// The layout and the reset hint; the counts are not used.
    pub(super) shape: Histogram,
    pub(super) zero_count: Number,
    count: Number,
    sum: Number,
    pub(super) positive: Side,
    pub(super) negative: Side,
}

impl Wire for Sum {
    fn write(&self, out: &mut Vec<u8>) {
        write_layout(&self.shape, out);
        [self.zero_count, self.count, self.sum].iter().for_each(|number| number.write(out));
        self.positive.write(out);
        self.negative.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let shape = read_layout(from)?;
        let (zero_count, (count, sum)) = Wire::read(from)?;
        let positive = read_side(&shape, from)?;
        let negative = read_side(&shape, from)?;
        Ok(Self { shape, zero_count, count, sum, positive, negative })
    }
}

impl Sum {
    pub(crate) fn new(first: &Histogram) -> Self {
        let side = |side: &[(i32, f64)]| {
            side.iter().map(|(index, count)| (*index, Number::new(*count))).collect()
        };
        Self {
            shape: Histogram {
                schema: first.schema,
                reset_hint: first.reset_hint,
                zero_threshold: first.zero_threshold,
                bounds: first.bounds.clone(),
                ..Histogram::default()
            },
            zero_count: Number::new(first.zero_count),
            count: Number::new(first.count),
            sum: Number::new(first.sum),
            positive: side(&first.positive),
            negative: side(&first.negative),
        }
    }

    /// Adds `factor` times `other`.
    pub(crate) fn add(&mut self, other: &Histogram, factor: f64) -> Result<Added, Incompatible> {
        let shape = &self.shape;
        if shape.is_custom() != other.is_custom() {
            return Err(Incompatible);
        }

        #[allow(clippy::float_cmp, reason = "layouts are equal or they are not")]
        let is_aligned = shape.schema == other.schema
            && shape.zero_threshold == other.zero_threshold
            && shape.bounds == other.bounds;
        let collides = self.take_hint(other.reset_hint);

        if is_aligned {
            self.accumulate(other, factor);
        } else {
            let mut other = Self::new(other);
            self.align(&mut other);
            self.accumulate(&other.finish(), factor);
        }
        Ok(Added { collides, is_reconciled: !is_aligned && other.is_custom() })
    }

    /// A sum with a gauge is a gauge, and one with an unknown hint has an unknown hint.
    fn take_hint(&mut self, other: ResetHint) -> bool {
        use ResetHint::{Gauge, Unknown};
        let ours = self.shape.reset_hint;
        let is_equal = self.shape.reset_hint == other;
        self.shape.reset_hint = match (ours, other) {
            _ if is_equal => ours,
            (Gauge, _) | (_, Gauge) => Gauge,
            _ => Unknown,
        };
        !is_equal && !matches!((ours, other), (Gauge | Unknown, _) | (_, Gauge | Unknown))
    }

    fn accumulate(&mut self, other: &Histogram, factor: f64) {
        self.zero_count.add(other.zero_count * factor);
        self.count.add(other.count * factor);
        self.sum.add(other.sum * factor);

        for (side, other) in
            [(&mut self.positive, &other.positive), (&mut self.negative, &other.negative)]
        {
            // Most often both have the same buckets.
            let same = side.iter().zip(other).take_while(|(a, b)| a.0 == b.0).count();
            for ((_, number), (_, count)) in side.iter_mut().zip(&other[..same]) {
                number.add(count * factor);
            }

            let len = side.len();
            let mut at = same;
            for (index, count) in &other[same..] {
                while at < len && side[at].0 < *index {
                    at += 1;
                }
                if at < len && side[at].0 == *index {
                    side[at].1.add(count * factor);
                } else {
                    side.push((*index, Number::new(count * factor)));
                }
            }

            if side.len() > len {
                // Two ascending runs, which this sort merges.
                side.sort_by_key(|(index, _)| *index);
            }
        }
    }

    /// The number of observations so far.
    pub(crate) fn count(&self) -> f64 {
        self.count.total()
    }

    /// Changes all counts, and the sum.
    pub(crate) fn change(&mut self, change: impl Fn(f64) -> f64 + Copy) {
        [&mut self.zero_count, &mut self.count, &mut self.sum]
            .into_iter()
            .for_each(|number| number.change(change));
        let buckets = self.positive.iter_mut().chain(&mut self.negative);
        buckets.for_each(|(_, number)| number.change(change));
    }

    /// The histogram, without the buckets that have become empty.
    pub(crate) fn finish(self) -> Histogram {
        let side = |side: Side| {
            let totals = side.into_iter().map(|(index, number)| (index, number.total()));
            totals.filter(|(_, count)| *count != 0.0).collect()
        };
        Histogram {
            zero_count: self.zero_count.total(),
            count: self.count.total(),
            sum: self.sum.total(),
            positive: side(self.positive),
            negative: side(self.negative),
            ..self.shape
        }
    }
}

/// Accumulates many histograms into their sum or their mean.
#[derive(Clone, Debug)]
pub(crate) struct Accumulator {
    sum: Sum,
    len: f64,
    /// Whether `sum` is the mean so far, because the sum would be out of range.
    is_mean: bool,
    /// Whether any hint said "reset", and whether any said "no reset".
    has_reset: bool,
    has_no_reset: bool,
}

record!(Accumulator { sum, len, is_mean, has_reset, has_no_reset });

impl Accumulator {
    pub(crate) fn new(first: &Histogram) -> Self {
        Self {
            sum: Sum::new(first),
            len: 1.0,
            is_mean: false,
            has_reset: first.reset_hint == ResetHint::Reset,
            has_no_reset: first.reset_hint == ResetHint::NoReset,
        }
    }

    fn see(&mut self, hint: ResetHint) {
        self.has_reset |= hint == ResetHint::Reset;
        self.has_no_reset |= hint == ResetHint::NoReset;
    }

    /// How many samples it counts for in the limits.
    pub(crate) const fn weight(&self) -> usize {
        4 + self.sum.positive.len() + self.sum.negative.len()
    }

    /// Whether the counter reset hints conflict.
    pub(crate) const fn collides(&self) -> bool {
        self.has_reset && self.has_no_reset
    }

    /// Adds a histogram; returns whether custom bounds were dropped for it. If a `mean` is wanted,
    /// the sum may exceed the range of floats.
    pub(crate) fn add(&mut self, other: &Histogram, mean: bool) -> Result<bool, Incompatible> {
        self.see(other.reset_hint);
        let is_mean = mean && self.make_room(other, 1.0);
        self.len += 1.0;
        let added = if is_mean {
            self.sum.add(&divided(other, self.len), 1.0)
        } else {
            self.sum.add(other, 1.0)
        };
        added.map(|added| added.is_reconciled)
    }

    /// Switches from a sum to a running mean if adding `other`, which stands for `more` histograms,
    /// would overflow. Returns whether it is a mean, which is then scaled to make room for `other`.
    fn make_room(&mut self, other: &Histogram, more: f64) -> bool {
        let count = self.sum.count.total();
        let sum = self.sum.sum.total();
        let fits = |sum: f64| !sum.is_infinite();
        if !self.is_mean && fits(count + other.count) && fits(sum + other.sum) {
            return false;
        }

        self.become_mean();
        let share = self.len / (self.len + more);
        self.sum.change(|count| count * share);
        true
    }

    fn become_mean(&mut self) {
        if !self.is_mean {
            let len = self.len;
            self.sum.change(|count| count / len);
            self.is_mean = true;
        }
    }

    pub(crate) fn merge(&mut self, other: Self, mean: bool) -> Result<bool, Incompatible> {
        self.has_reset |= other.has_reset;
        self.has_no_reset |= other.has_no_reset;

        let len = other.len;
        let was_mean = other.is_mean;
        if was_mean {
            self.become_mean();
        }

        let mut more = other.sum.finish();
        if mean && self.make_room(&more, len) {
            let all = self.len + len;
            more = if was_mean { scaled(&more, len / all) } else { divided(&more, all) };
        }

        self.len += len;
        self.sum.add(&more, 1.0).map(|added| added.is_reconciled)
    }

    /// The sum, or the mean.
    pub(crate) fn finish(mut self, mean: bool) -> Histogram {
        if mean && !self.is_mean {
            let len = self.len;
            self.sum.change(|count| count / len);
        }
        self.sum.finish()
    }
}
