//! Converts OTLP's histograms to native histograms.
//!
//! Exponential ones have the same buckets, but OTLP numbers a bucket by its lower bound and
//! Prometheus by its upper one. Scales that are finer than any schema are downscaled.
#![warn(clippy::arithmetic_side_effects)]

use super::messages::{ExponentialBuckets, ExponentialPoint, HistogramPoint};
use crate::histogram::set_schema;
use m3_metric::histogram::{Buckets, SCHEMA_CUSTOM};
use m3_metric::{Histogram, HistogramError};

/// Prometheus' default zero threshold.
const ZERO_THRESHOLD: f64 = 1e-128;

/// Converts a point to a native histogram.
///
/// # Errors
/// The point is not a valid histogram, or its buckets are too coarse or too many.
pub(super) fn of_exponential(point: &ExponentialPoint) -> Result<Histogram, HistogramError> {
    let threshold = point.zero_threshold;
    let mut histogram = Histogram {
        zero_threshold: if threshold > 0.0 { threshold } else { ZERO_THRESHOLD },
        zero_count: number(point.zero_count),
        count: number(point.count),
        sum: point.sum.unwrap_or_default(),
        positive: buckets(point.positive.as_ref())?,
        negative: buckets(point.negative.as_ref())?,
        ..Histogram::default()
    };
    set_schema(&mut histogram, point.scale.into());
    histogram.check()?;
    histogram.check_count()?;
    Ok(histogram)
}

/// Converts a point with explicit bounds to a native histogram with custom buckets.
pub(super) fn of_explicit(point: &HistogramPoint) -> Result<Histogram, HistogramError> {
    // A point without buckets has all observations in the implicit one.
    let counts =
        if point.bucket_counts.is_empty() { &[point.count][..] } else { &point.bucket_counts };
    let filled = (0..).zip(counts).filter(|(_, count)| **count > 0);
    let histogram = Histogram {
        schema: SCHEMA_CUSTOM,
        count: number(point.count),
        sum: point.sum.unwrap_or_default(),
        positive: filled.map(|(index, count)| (index, number(*count))).collect(),
        bounds: point.bounds.strip_suffix(&[f64::INFINITY]).unwrap_or(&point.bounds).to_vec(),
        ..Histogram::default()
    };
    histogram.check()?;
    histogram.check_count()?;
    Ok(histogram)
}

fn buckets(given: Option<&ExponentialBuckets>) -> Result<Buckets, HistogramError> {
    let Some(ExponentialBuckets { offset, counts }) = given else { return Ok(Buckets::new()) };
    let first = i64::from(*offset).saturating_add(1);
    let filled = (first..).zip(counts).filter(|(_, count)| **count > 0);
    let bucket = |(index, count): (i64, &u64)| Some((i32::try_from(index).ok()?, number(*count)));
    filled.map(bucket).collect::<Option<_>>().ok_or(HistogramError::Order)
}

#[allow(clippy::cast_precision_loss, reason = "counts are doubles")]
const fn number(count: u64) -> f64 {
    count as f64
}
