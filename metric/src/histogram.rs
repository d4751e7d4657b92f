//! Native histograms: counts in buckets that follow from a schema, or in buckets with named bounds.
//!
//! Counts are floats, because functions make fractions of them. Integer counts up to 2^53 stay
//! exact. Empty buckets are left out. The bytes of [`Histogram::encode`] are the canonical form:
//! equal histograms have equal bytes.
//!
//! The semantics are those of Prometheus' specification of native histograms, version 1.

use crate::labels::{read_varint, write_varint};

mod buckets;

pub use buckets::Bucket;

/// The schema whose buckets have named upper bounds.
pub const SCHEMA_CUSTOM: i8 = -53;
/// The finest exponential schema: each bucket is 2^(1/256) times as wide as the one before it.
pub const SCHEMA_MAX: i8 = 8;
/// The coarsest exponential schema: each bucket is 65,536 times as wide as the one before it.
pub const SCHEMA_MIN: i8 = -4;
/// Buckets of one histogram, both sides together. Clients keep to 160.
pub const BUCKETS_MAX: usize = 4096;

/// What is known about a reset between a histogram and the one before it in its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ResetHint {
    /// Unknown: the counts must be compared.
    #[default]
    Unknown = 0,
    /// The counter was reset.
    Reset = 1,
    /// The counter was not reset.
    NoReset = 2,
    /// A gauge histogram, whose counts may fall.
    Gauge = 3,
}

/// One side's buckets: index and count, by ascending index. No count is zero.
///
/// In an exponential schema `s` the bucket with index `i` holds values `v` with
/// `2^((i-1)/2^s) < |v| <= 2^(i/2^s)`. With custom bounds it holds values up to `bounds[i]` that
/// are above `bounds[i - 1]`, and the one after the last bound the rest.
pub type Buckets = Vec<(i32, f64)>;

/// A native histogram.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// The resolution: [`SCHEMA_MIN`] to [`SCHEMA_MAX`], or [`SCHEMA_CUSTOM`].
    pub schema: i8,
    pub reset_hint: ResetHint,
    /// Values up to so far from zero are in the zero bucket.
    pub zero_threshold: f64,
    pub zero_count: f64,
    /// The number of all observations; also of those that are NaN and so in no bucket.
    pub count: f64,
    /// The sum of all observations.
    pub sum: f64,
    /// The buckets of positive values; all buckets with custom bounds.
    pub positive: Buckets,
    /// The buckets of negative values.
    pub negative: Buckets,
    /// With [`SCHEMA_CUSTOM`] the upper bounds of the buckets, ascending and finite.
    pub bounds: Vec<f64>,
}

/// Why a histogram is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum HistogramError {
    /// The bytes were not written by [`Histogram::encode`].
    #[error("malformed histogram")]
    Malformed,
    #[error("histogram schema {0}: use {SCHEMA_MIN} to {SCHEMA_MAX}, or {SCHEMA_CUSTOM}")]
    Schema(i8),
    #[error("histogram with {0} buckets, at most {BUCKETS_MAX} are allowed")]
    Buckets(usize),
    /// Also for bucket indexes or bounds that are out of range.
    #[error("histogram buckets or bounds are not in ascending order")]
    Order,
    /// A count is negative or NaN.
    #[error("histogram with a bucket count of {0}")]
    Count(f64),
    #[error(
        "{buckets} observations found in buckets, but the Count field is {count}: histogram's \
         observation count should equal the number of observations found in the buckets (in \
         absence of NaN)"
    )]
    Sum { buckets: f64, count: f64 },
    #[error("histogram with custom bounds has a zero bucket or negative buckets")]
    Custom,
}

impl Histogram {
    /// Validates the histogram, except for what [`Self::check_count`] checks.
    pub fn check(&self) -> Result<(), HistogramError> {
        let is_custom = self.schema == SCHEMA_CUSTOM;
        if !is_custom && !(SCHEMA_MIN..=SCHEMA_MAX).contains(&self.schema) {
            return Err(HistogramError::Schema(self.schema));
        }

        let buckets = self.positive.len().saturating_add(self.negative.len());
        let largest = buckets.max(self.bounds.len());
        if largest > BUCKETS_MAX {
            return Err(HistogramError::Buckets(largest));
        }

        let ascends = |side: &Buckets| side.windows(2).all(|pair| pair[0].0 < pair[1].0);
        if !ascends(&self.positive) || !ascends(&self.negative) {
            return Err(HistogramError::Order);
        }

        if is_custom {
            self.check_custom()?;
        } else if !self.bounds.is_empty() {
            return Err(HistogramError::Order);
        }

        let counts = || self.positive.iter().chain(&self.negative).map(|(_, count)| *count);
        let is_bad = |count: &f64| count.is_nan() || *count < 0.0;
        if let Some(bad) = counts().chain([self.zero_count, self.count]).find(is_bad) {
            return Err(HistogramError::Count(bad));
        }

        Ok(())
    }

    /// Checks that the buckets have as many observations as there are. Histograms with integer
    /// counts must; those that a query calculated may have lost some.
    pub fn check_count(&self) -> Result<(), HistogramError> {
        let counts = self.positive.iter().chain(&self.negative).map(|(_, count)| *count);
        let found = counts.sum::<f64>() + self.zero_count;
        // NaN is in no bucket, and makes the sum NaN. Floats may be off in the last digits.
        let rounding = found.abs() * 1e-9;
        let is_whole = if self.sum.is_nan() {
            found <= self.count + rounding
        } else {
            (found - self.count).abs() <= rounding
        };

        if is_whole {
            Ok(())
        } else {
            Err(HistogramError::Sum { buckets: found, count: self.count })
        }
    }

    fn check_custom(&self) -> Result<(), HistogramError> {
        if self.zero_count != 0.0 || self.zero_threshold != 0.0 || !self.negative.is_empty() {
            return Err(HistogramError::Custom);
        }

        let are_bounds = self.bounds.iter().all(|bound| bound.is_finite())
            && self.bounds.windows(2).all(|pair| pair[0] < pair[1]);
        let last = i32::try_from(self.bounds.len()).unwrap_or(i32::MAX);
        let is_known = |(index, _): &(i32, f64)| (0..=last).contains(index);
        if are_bounds && self.positive.iter().all(is_known) {
            Ok(())
        } else {
            Err(HistogramError::Order)
        }
    }

    /// Appends the canonical bytes: the reset hint with a flag for integer counts, the schema, the
    /// numbers, then the buckets of each side and the bounds, each prefixed with its length.
    /// Integers are varints, floats little endian.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let counts = self.positive.iter().chain(&self.negative).map(|(_, count)| *count);
        let is_integral = counts.chain([self.zero_count, self.count]).all(is_integer);
        out.push(self.reset_hint as u8 | u8::from(is_integral) << 2);
        out.push(self.schema.cast_unsigned());

        let count = |out: &mut Vec<u8>, count: f64| {
            if is_integral {
                #[allow(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "checked"
                )]
                write_varint(out, count as u64);
            } else {
                out.extend_from_slice(&count.to_le_bytes());
            }
        };

        out.extend_from_slice(&self.zero_threshold.to_le_bytes());
        out.extend_from_slice(&self.sum.to_le_bytes());
        count(out, self.zero_count);
        count(out, self.count);

        for side in [&self.positive, &self.negative] {
            write_varint(out, side.len() as u64);
            let mut before = 0;
            for (index, of_bucket) in side {
                let step = i64::from(*index) - before;
                write_varint(out, (step << 1 ^ step >> 63).cast_unsigned());
                before = i64::from(*index);
                count(out, *of_bucket);
            }
        }

        write_varint(out, self.bounds.len() as u64);
        self.bounds.iter().for_each(|bound| out.extend_from_slice(&bound.to_le_bytes()));
    }

    /// Whether all counts are integers that floats hold exactly.
    #[must_use]
    pub fn has_integer_counts(&self) -> bool {
        let counts = self.positive.iter().chain(&self.negative).map(|(_, count)| *count);
        counts.chain([self.zero_count, self.count]).all(is_integer)
    }

    /// Whether the histogram can be sent with integer counts, whose buckets must add up.
    #[must_use]
    pub fn is_of_integers(&self) -> bool {
        self.has_integer_counts() && self.check_count().is_ok()
    }

    /// Reads what [`Self::encode`] wrote, from the front of `bytes`.
    ///
    /// # Errors
    /// The bytes are not canonical, or hold what [`Self::check`] rejects.
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, HistogramError> {
        let read = Self::read(bytes).ok_or(HistogramError::Malformed)?;
        read.check()?;
        Ok(read)
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (&[flags, schema], rest) = bytes.split_first_chunk()?;
        *bytes = rest;

        let is_integral = flags & 4 != 0;
        let reset_hint = match flags & !4 {
            0 => ResetHint::Unknown,
            1 => ResetHint::Reset,
            2 => ResetHint::NoReset,
            3 => ResetHint::Gauge,
            _ => return None,
        };

        let count = |bytes: &mut &[u8]| {
            if is_integral {
                read_varint(bytes).ok().map(|count| count as f64)
            } else {
                float(bytes)
            }
        };

        let zero_threshold = float(bytes)?;
        let sum = float(bytes)?;
        let zero_count = count(bytes)?;
        let all = count(bytes)?;

        let mut side = || {
            let len = length(bytes)?;
            let mut buckets = Vec::with_capacity(len);
            let mut before = 0_i64;
            for _ in 0..len {
                let step = read_varint(bytes).ok()?;
                let step = (step >> 1).cast_signed() ^ -(step & 1).cast_signed();
                before = before.checked_add(step)?;
                buckets.push((i32::try_from(before).ok()?, count(bytes)?));
            }

            Some(buckets)
        };

        let positive = side()?;
        let negative = side()?;
        let bounds = (0..length(bytes)?).map(|_| float(bytes)).collect::<Option<_>>()?;

        Some(Self {
            schema: schema.cast_signed(),
            reset_hint,
            zero_threshold,
            zero_count,
            count: all,
            sum,
            positive,
            negative,
            bounds,
        })
    }
}

/// Whether a count is an integer that a float holds exactly.
fn is_integer(count: f64) -> bool {
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    (0.0..=EXACT_MAX).contains(&count) && count.fract() == 0.0 && !count.is_sign_negative()
}

fn length(bytes: &mut &[u8]) -> Option<usize> {
    usize::try_from(read_varint(bytes).ok()?).ok().filter(|len| *len <= BUCKETS_MAX)
}

fn float(bytes: &mut &[u8]) -> Option<f64> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(f64::from_le_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latencies() -> Histogram {
        Histogram {
            schema: 3,
            zero_threshold: 1e-128,
            zero_count: 2.0,
            count: 17.0,
            sum: 18.4,
            positive: vec![(-3, 4.0), (0, 1.0), (900, 8.0)],
            negative: vec![(5, 2.0)],
            ..Histogram::default()
        }
    }

    fn again(histogram: &Histogram) -> Result<Histogram, HistogramError> {
        let mut bytes = Vec::new();
        histogram.encode(&mut bytes);
        let mut rest = bytes.as_slice();
        let read = Histogram::decode(&mut rest)?;
        assert!(rest.is_empty());
        Ok(read)
    }

    #[test]
    fn encoding_round_trips() {
        let fractions = Histogram { zero_count: 1.5, count: 16.5, ..latencies() };
        let custom = Histogram {
            schema: SCHEMA_CUSTOM,
            reset_hint: ResetHint::Gauge,
            count: 3.0,
            positive: vec![(0, 1.0), (2, 2.0)],
            bounds: vec![-1.0, 0.5],
            ..Histogram::default()
        };

        for histogram in [latencies(), fractions, custom, Histogram::default()] {
            assert_eq!(again(&histogram), Ok(histogram));
        }
    }

    #[test]
    fn invalid_histograms_are_rejected() {
        use HistogramError::*;
        let wrong = |change: fn(&mut Histogram)| {
            let mut histogram = latencies();
            change(&mut histogram);
            again(&histogram).unwrap_err()
        };
        assert_eq!(wrong(|h| h.schema = 9), Schema(9));

        let few = Histogram { count: 18.0, ..latencies() };
        assert_eq!(few.check_count(), Err(Sum { buckets: 17.0, count: 18.0 }));
        assert_eq!(again(&few), Ok(few), "a query may have made it");
        assert_eq!(wrong(|h| h.positive.swap(0, 1)), Order);
        assert_eq!(wrong(|h| h.zero_count = -1.0), Count(-1.0));
        assert_eq!(wrong(|h| h.schema = SCHEMA_CUSTOM), Custom);
        assert_eq!(wrong(|h| h.bounds.push(1.0)), Order);

        let mut nan = latencies();
        nan.sum = f64::NAN;
        nan.count = 18.0;
        assert!(again(&nan).is_ok(), "one observation is NaN");

        for cut in 0..20 {
            let mut bytes = Vec::new();
            latencies().encode(&mut bytes);
            assert_eq!(Histogram::decode(&mut &bytes[..cut]), Err(Malformed));
        }
    }
}
