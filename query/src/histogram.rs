//! Arithmetic, comparison and functions of native histograms.
//!
//! Two histograms are converted to a common layout before they are combined: the coarser schema,
//! the wider zero bucket, the bounds that both have. Sums use compensated summation for each count.

mod layout;
mod quantile;
mod reset;
mod sum;
mod text;
mod trim;

pub(crate) use quantile::{QuantileNote, fraction, quantile, variance};
pub(crate) use reset::{is_reset, is_same};
pub(crate) use sum::{Accumulator, Incompatible, Sum};
pub(crate) use text::describe;
pub(crate) use trim::trim;

use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::{Histogram, ResetHint, is_stale};
use std::borrow::Cow;

/// Whether the histogram is a stale marker.
pub(crate) const fn is_end(histogram: &Histogram) -> bool {
    is_stale(histogram.sum)
}

/// Adds up histograms, without stale markers. `None` if there are none, or if some have exponential
/// buckets and others custom ones.
pub fn sum_of_deltas<'a>(all: impl Iterator<Item = &'a Histogram>) -> Option<Histogram> {
    let live = all.filter(|histogram| !is_end(histogram));
    let (bare, others): (Vec<_>, Vec<_>) = live.partition(|one| {
        one.schema != SCHEMA_CUSTOM && one.positive.is_empty() && one.negative.is_empty()
    });

    // SDKs send a histogram that has only a zero bucket with scale 0. Give it the finest scale of
    // the others, or the sum would be reduced to scale 0.
    let schemas = others.iter().map(|one| one.schema).filter(|schema| *schema != SCHEMA_CUSTOM);
    let schema = schemas.max();
    let bare = bare
        .into_iter()
        .map(|one| Cow::Owned(Histogram { schema: schema.unwrap_or(one.schema), ..one.clone() }));

    let mut parts = others.iter().map(|one| Cow::Borrowed(*one)).chain(bare);
    let mut sum = Sum::new(parts.next()?.as_ref());
    for histogram in parts {
        sum.add(&histogram, 1.0).ok()?;
    }
    Some(sum.finish())
}

/// Multiplies all counts and the sum by `factor`.
pub(crate) fn scaled(histogram: &Histogram, factor: f64) -> Histogram {
    let mut scaled = changed(histogram, |count| count * factor);
    if factor < 0.0 {
        scaled.reset_hint = ResetHint::Gauge;
    }
    scaled
}

/// Divides everything by `divisor`. After a division by zero the buckets are meaningless.
pub(crate) fn divided(histogram: &Histogram, divisor: f64) -> Histogram {
    let mut divided = changed(histogram, |count| count / divisor);
    if divisor == 0.0 {
        divided.positive.clear();
        divided.negative.clear();
    } else if divisor < 0.0 {
        divided.reset_hint = ResetHint::Gauge;
    }
    divided
}

pub(crate) fn changed(histogram: &Histogram, change: impl Fn(f64) -> f64) -> Histogram {
    let side = |side: &[(i32, f64)]| {
        let changed = side.iter().map(|(index, count)| (*index, change(*count)));
        changed.filter(|(_, count)| *count != 0.0).collect()
    };
    Histogram {
        schema: histogram.schema,
        reset_hint: histogram.reset_hint,
        zero_threshold: histogram.zero_threshold,
        zero_count: change(histogram.zero_count),
        count: change(histogram.count),
        sum: change(histogram.sum),
        positive: side(&histogram.positive),
        negative: side(&histogram.negative),
        bounds: histogram.bounds.clone(),
    }
}

#[cfg(test)]
mod tests;
