//! Quantiles, fractions and the spread of a histogram's observations.
//!
//! Within a bucket, observations are assumed to be spread evenly: on a logarithmic scale in
//! exponential buckets, and on a linear one in the zero bucket and in custom buckets.

use crate::number::add_compensated;
use m3_metric::Histogram;
use m3_metric::histogram::Bucket;

/// How observations of NaN, which are in no bucket, affected a quantile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuantileNote {
    /// The quantile lies among the NaN observations.
    IsNan,
    /// The quantile is higher than without the NaN observations.
    IsSkewed,
}

/// The value below which the share `q` of the observations lies.
pub(crate) fn quantile(q: f64, histogram: &Histogram) -> (f64, Option<QuantileNote>) {
    if q < 0.0 {
        return (f64::NEG_INFINITY, None);
    }
    if q > 1.0 {
        return (f64::INFINITY, None);
    }
    if histogram.count == 0.0 || q.is_nan() {
        return (f64::NAN, None);
    }

    // The shorter way to the bucket is the more precise one, but NaN is at the far end.
    let has_nan = histogram.sum.is_nan();
    let is_forward = has_nan || q < 0.5;
    let rank = histogram.count * if is_forward { q } else { 1.0 - q };
    let (mut bucket, seen) = if is_forward {
        find(histogram.buckets(), rank)
    } else {
        find(histogram.buckets().rev(), rank)
    };

    if histogram.is_custom() {
        if bucket.lower == f64::NEG_INFINITY {
            if bucket.upper <= 0.0 {
                return (bucket.upper, None);
            }
            bucket.lower = 0.0;
        } else if bucket.upper == f64::INFINITY {
            return (bucket.lower, None);
        }
    } else if bucket.lower < 0.0 && bucket.upper > 0.0 {
        bucket = one_sided(histogram, bucket);
    }

    let seen = if seen > histogram.count { histogram.count } else { seen };
    if seen < rank {
        return if has_nan { (f64::NAN, Some(QuantileNote::IsNan)) } else { (bucket.upper, None) };
    }

    let rank = if is_forward { rank - (seen - bucket.count) } else { seen - rank };
    let is_skewed = has_nan && histogram.buckets().map(|b| b.count).sum::<f64>() < histogram.count;
    let note = is_skewed.then_some(QuantileNote::IsSkewed);
    (at_share(histogram, bucket, rank / bucket.count), note)
}

/// The bucket in which the cumulative count reaches `rank`, and that count.
fn find(buckets: impl Iterator<Item = Bucket>, rank: f64) -> (Bucket, f64) {
    let mut last = Bucket::default();
    let mut seen = 0.0;
    for bucket in buckets.filter(|bucket| bucket.count != 0.0) {
        seen += bucket.count;
        last = bucket;
        if seen >= rank {
            break;
        }
    }

    (last, seen)
}

/// Clips a bucket around zero to one side, if all other observations of the histogram are on that
/// side.
fn one_sided(histogram: &Histogram, bucket: Bucket) -> Bucket {
    match (histogram.negative.is_empty(), histogram.positive.is_empty()) {
        (true, false) => Bucket { lower: 0.0, ..bucket },
        (false, true) => Bucket { upper: 0.0, ..bucket },
        _ => bucket,
    }
}

/// The value below which the share `share` of a bucket lies.
fn at_share(histogram: &Histogram, bucket: Bucket, share: f64) -> f64 {
    let Bucket { lower, upper, .. } = bucket;
    if histogram.is_custom() || (lower <= 0.0 && upper >= 0.0) {
        return lower + (upper - lower) * share;
    }

    let low = lower.abs().log2();
    let high = upper.abs().log2();
    if lower > 0.0 {
        (low + (high - low) * share).exp2()
    } else {
        -(high + (low - high) * (1.0 - share)).exp2()
    }
}

/// The share of a bucket's width that lies below `value`, which is inside of it.
pub(super) fn share_below(bucket: &Bucket, value: f64, is_linear: bool) -> f64 {
    let Bucket { lower, upper, .. } = *bucket;
    if is_linear {
        return (value - lower) / (upper - lower);
    }
    let low = lower.abs().log2();
    let high = upper.abs().log2();
    let at = value.abs().log2();
    if value > 0.0 { (at - low) / (high - low) } else { 1.0 - (at - high) / (low - high) }
}

/// The share of the observations between `lower` and `upper`, and whether some were NaN, which are
/// in no range.
pub(crate) fn fraction(lower: f64, upper: f64, histogram: &Histogram) -> (f64, bool) {
    if histogram.count == 0.0 || lower.is_nan() || upper.is_nan() {
        return (f64::NAN, false);
    }
    if lower >= upper {
        return (0.0, false);
    }

    let mut all = histogram.count;
    if histogram.sum.is_nan() {
        all = histogram.buckets().map(|bucket| bucket.count).sum();
    }

    let below = |value: f64| {
        let rank = below(histogram, value).unwrap_or(all);
        if rank > all { all } else { rank }
    };
    ((below(upper) - below(lower)) / histogram.count, all < histogram.count)
}

/// How many observations lie below `value`; `None` if all do.
fn below(histogram: &Histogram, value: f64) -> Option<f64> {
    let mut rank = 0.0;
    for mut bucket in histogram.buckets() {
        let is_around_zero = bucket.lower <= 0.0 && bucket.upper >= 0.0;
        if is_around_zero {
            bucket = one_sided(histogram, bucket);
        }
        if bucket.lower >= value {
            return Some(rank);
        }
        if bucket.upper > value {
            if bucket.lower == f64::NEG_INFINITY {
                return Some(bucket.count);
            }
            let is_linear = histogram.is_custom() || is_around_zero;
            return Some(rank + bucket.count * share_below(&bucket, value, is_linear));
        }

        rank += bucket.count;
    }

    None
}

/// The variance, as if all observations were in the middle of their buckets.
pub(crate) fn variance(histogram: &Histogram) -> f64 {
    let mean = histogram.sum / histogram.count;
    let mut sum = 0.0;
    let mut lost = 0.0;
    for Bucket { lower, upper, count, .. } in histogram.buckets().filter(|b| b.count != 0.0) {
        let middle = if histogram.is_custom() {
            f64::midpoint(upper, lower)
        } else if lower <= 0.0 && upper >= 0.0 {
            0.0
        } else {
            (upper * lower).sqrt().copysign(upper)
        };
        let distance = middle - mean;
        (sum, lost) = add_compensated(count * distance * distance, sum, lost);
    }

    (sum + lost) / histogram.count
}
