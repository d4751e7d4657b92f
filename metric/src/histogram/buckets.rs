//! The buckets of a histogram with their bounds.

use super::{Histogram, SCHEMA_CUSTOM};

/// One bucket: how many observations lie between two bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Bucket {
    pub lower: f64,
    pub upper: f64,
    /// Whether the lower bound is inclusive.
    pub has_lower: bool,
    /// Whether the upper bound is inclusive.
    pub has_upper: bool,
    pub count: f64,
}

impl Histogram {
    /// The approximate memory of the histogram in float samples, which is how it counts in limits.
    #[must_use]
    pub const fn weight(&self) -> usize {
        4 + self.positive.len() + self.negative.len() + self.bounds.len() / 2
    }

    /// Whether the buckets have custom bounds.
    #[must_use]
    pub const fn is_custom(&self) -> bool {
        self.schema == SCHEMA_CUSTOM
    }

    /// The upper bound of bucket `index`, by its distance from zero.
    #[must_use]
    pub fn bound(&self, index: i32) -> f64 {
        if !self.is_custom() {
            return exponential_bound(index, self.schema);
        }
        match usize::try_from(index) {
            Ok(index) => self.bounds.get(index).copied().unwrap_or(f64::INFINITY),
            Err(_) => f64::NEG_INFINITY,
        }
    }

    /// An entry of `positive` with its bounds.
    #[must_use]
    pub fn positive_bucket(&self, (index, count): (i32, f64)) -> Bucket {
        Bucket {
            lower: self.bound(index.saturating_sub(1)),
            upper: self.bound(index),
            has_lower: self.is_custom() && index == 0,
            has_upper: true,
            count,
        }
    }

    /// An entry of `negative` with its bounds.
    #[must_use]
    pub fn negative_bucket(&self, (index, count): (i32, f64)) -> Bucket {
        Bucket {
            lower: -self.bound(index),
            upper: -self.bound(index.saturating_sub(1)),
            has_lower: true,
            has_upper: false,
            count,
        }
    }

    /// The bucket around zero.
    #[must_use]
    pub const fn zero_bucket(&self) -> Bucket {
        Bucket {
            lower: -self.zero_threshold,
            upper: self.zero_threshold,
            has_lower: true,
            has_upper: true,
            count: self.zero_count,
        }
    }

    /// All buckets in ascending order. One that reaches into the zero bucket begins at its edge.
    pub fn buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> + '_ {
        let edge = self.zero_threshold;
        let negative = self.negative.iter().rev().map(move |entry| {
            let bucket = self.negative_bucket(*entry);
            Bucket { upper: if bucket.upper > -edge { -edge } else { bucket.upper }, ..bucket }
        });
        let zero = (self.zero_count > 0.0).then(|| self.zero_bucket());
        let positive = self.positive.iter().map(move |entry| {
            let bucket = self.positive_bucket(*entry);
            let reaches_in = bucket.lower > 0.0 && bucket.lower < edge;
            Bucket { lower: if reaches_in { edge } else { bucket.lower }, ..bucket }
        });
        negative.chain(zero).chain(positive)
    }
}

/// 2^(2^-2), 2^(2^-3) and so on to 2^(2^-8).
const ROOTS: [f64; 7] = [
    1.189_207_115_002_721,
    1.090_507_732_665_257_7,
    1.044_273_782_427_413_8,
    1.021_897_148_654_116_6,
    1.010_889_286_051_700_5,
    1.005_429_901_112_802_7,
    1.002_711_275_050_202_5,
];

/// `2^(index / 2^schema)`, rounded as Prometheus has it, so that both print the same digits.
fn exponential_bound(index: i32, schema: i8) -> f64 {
    let index = i64::from(index);
    if schema < 0 {
        let exponent = index << schema.unsigned_abs();
        // Infinity is the bound of the bucket after the one that holds the largest number.
        return if exponent == 1024 { f64::MAX } else { scaled(1.0, exponent) };
    }

    let whole = index >> schema;
    let part = index & ((1 << schema) - 1);
    let part = part << (8 - schema);
    let mut fraction = if part & 128 == 0 { 0.5 } else { 0.707_106_781_186_547_5 };
    for (at, root) in ROOTS.iter().enumerate() {
        if part & (64 >> at) != 0 {
            fraction *= root;
        }
    }

    if part == 0 && whole == 1024 { f64::MAX } else { scaled(fraction, whole + 1) }
}

/// `fraction * 2^exponent`, in two steps because a power of two may be out of range by itself.
fn scaled(fraction: f64, exponent: i64) -> f64 {
    let exponent = i32::try_from(exponent.clamp(-2_044, 2_044)).unwrap_or_default();
    let half = exponent / 2;
    fraction * 2_f64.powi(half) * 2_f64.powi(exponent - half)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_follow_from_the_schema() {
        assert_eq!(exponential_bound(0, 3), 1.0);
        assert_eq!(exponential_bound(-1, 0), 0.5);
        assert_eq!(exponential_bound(1, 1).to_string(), "1.414213562373095");
        assert_eq!(exponential_bound(3, -2), 4096.0);
        assert_eq!(exponential_bound(-5, 2), 0.420_448_207_626_857_2);

        for schema in 0..=8 {
            let last = 1024 << schema;
            assert_eq!(exponential_bound(last, schema), f64::MAX);
            assert_eq!(exponential_bound(last + 1, schema), f64::INFINITY);
            assert_eq!(exponential_bound(i32::MIN, schema), 0.0);
        }

        assert_eq!(exponential_bound(64, -4), f64::MAX);
        assert_eq!(exponential_bound(65, -4), f64::INFINITY);
    }

    #[test]
    fn buckets_ascend() {
        let histogram = Histogram {
            zero_threshold: 0.75,
            zero_count: 1.0,
            positive: vec![(0, 2.0), (2, 3.0)],
            negative: vec![(0, 4.0), (1, 5.0)],
            ..Histogram::default()
        };
        let found: Vec<_> = histogram.buckets().map(|b| (b.lower, b.upper, b.count)).collect();

        assert_eq!(
            found,
            [
                (-2.0, -1.0, 5.0),
                (-1.0, -0.75, 4.0),
                (-0.75, 0.75, 1.0),
                (0.75, 1.0, 2.0),
                (2.0, 4.0, 3.0)
            ]
        );
    }
}
