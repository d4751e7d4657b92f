//! `</` and `>/`: the observations on one side of a value.
//!
//! The part of a bucket that is kept follows from the assumed distribution within it. The sum is
//! estimated from the midpoints of what is left.

use super::quantile::share_below;
use m3_metric::Histogram;
use m3_metric::histogram::{Bucket, Buckets};

/// The observations below `value`, or those above it.
pub(crate) fn trim(histogram: &Histogram, value: f64, below: bool) -> Histogram {
    let cut = Cut { value, below, is_linear: histogram.is_custom() };
    let mut all = Totals::default();

    let mut side = |entries: &Buckets, is_positive: bool| -> Buckets {
        let kept = entries.iter().map(|entry| {
            let bucket = if is_positive {
                histogram.positive_bucket(*entry)
            } else {
                histogram.negative_bucket(*entry)
            };
            (entry.0, all.keep(bucket.count, cut.of_bucket(&bucket, is_positive)))
        });
        kept.filter(|(_, count)| *count != 0.0).collect()
    };
    let positive = side(&histogram.positive, true);
    let negative = side(&histogram.negative, false);
    let mut zero_count = histogram.zero_count;

    if zero_count > 0.0 {
        let mut zero = histogram.zero_bucket();
        match (histogram.negative.is_empty(), histogram.positive.is_empty()) {
            (true, false) => zero.lower = 0.0,
            (false, true) => zero.upper = 0.0,
            _ => {}
        }
        zero_count = all.keep(zero_count, cut.of_zero_bucket(&zero));
    }

    if !all.is_trimmed {
        return histogram.clone();
    }

    Histogram {
        zero_count,
        positive,
        negative,
        count: all.count,
        sum: all.sum,
        bounds: histogram.bounds.clone(),
        ..*histogram
    }
}

/// The remainder of a bucket, and its midpoint.
#[derive(Clone, Copy, Default)]
struct Remainder {
    count: f64,
    middle: f64,
}

#[derive(Default)]
struct Totals {
    count: f64,
    sum: f64,
    is_trimmed: bool,
}

impl Totals {
    #[allow(clippy::float_cmp, reason = "a bucket is whole or it is not")]
    fn keep(&mut self, before: f64, Remainder { count, middle }: Remainder) -> f64 {
        self.is_trimmed |= count != before;
        self.count += count;
        self.sum += middle * count;
        count
    }
}

/// Where to cut, and which side is kept.
struct Cut {
    value: f64,
    below: bool,
    is_linear: bool,
}

impl Cut {
    /// What is left of a bucket.
    fn of_bucket(&self, bucket: &Bucket, is_positive: bool) -> Remainder {
        let Bucket { lower, upper, count, .. } = *bucket;
        let value = self.value;
        let is_kept = if self.below { upper <= value } else { lower >= value };
        if is_kept {
            return Remainder { count, middle: self.middle(lower, upper, is_positive) };
        }
        if !(lower < value && value < upper) {
            return Remainder::default();
        }
        if lower == f64::NEG_INFINITY || upper == f64::INFINITY {
            return self.of_endless(bucket);
        }

        let under = count * share_below(bucket, value, self.is_linear);
        if self.below {
            Remainder { count: under, middle: self.middle(lower, value, is_positive) }
        } else {
            Remainder { count: count - under, middle: self.middle(value, upper, is_positive) }
        }
    }

    /// The remainder of an unbounded bucket, whose observations may be anywhere in it. One that
    /// extends down from a positive bound is assumed to begin at zero.
    fn of_endless(&self, bucket: &Bucket) -> Remainder {
        let Bucket { lower, upper, count, .. } = *bucket;
        let value = self.value;
        if lower > f64::NEG_INFINITY {
            return if self.below {
                Remainder::default()
            } else {
                Remainder { count, middle: value }
            };
        }

        let begins_at_zero = upper > 0.0 && upper < f64::INFINITY;
        match self.below {
            true if begins_at_zero && value > 0.0 => {
                Remainder { count: count * value / upper, middle: value / 2.0 }
            }
            true if upper <= 0.0 => Remainder { count, middle: value },
            false if begins_at_zero && value >= 0.0 => Remainder {
                count: count * (1.0 - value / upper),
                middle: f64::midpoint(value, upper),
            },
            _ => Remainder::default(),
        }
    }

    fn of_zero_bucket(&self, bucket: &Bucket) -> Remainder {
        let Bucket { lower, upper, count, .. } = *bucket;
        let value = self.value;
        let whole = Remainder { count, middle: f64::midpoint(lower, upper) };
        let (from, to) = if self.below { (lower, value) } else { (value, upper) };
        match self.below {
            true if value <= lower => Remainder::default(),
            true if value >= upper => whole,
            false if value <= lower => whole,
            false if value >= upper => Remainder::default(),
            _ => {
                let count = count * ((to - from) / (upper - lower));
                Remainder { count, middle: f64::midpoint(from, to) }
            }
        }
    }

    /// The middle of an interval, on the scale of its buckets.
    fn middle(&self, lower: f64, upper: f64, is_positive: bool) -> f64 {
        match (lower.is_infinite(), upper.is_infinite()) {
            (true, true) => 0.0,
            (true, false) if upper > 0.0 => upper / 2.0,
            (true, false) => upper,
            (false, true) => lower,
            (false, false) if self.is_linear => f64::midpoint(lower, upper),
            (false, false) => {
                let middle = (lower * upper).abs().sqrt();
                if is_positive { middle } else { -middle }
            }
        }
    }
}
