//! Counter reset detection and equality of histograms.

use super::sum::Sum;
use m3_metric::histogram::Buckets;
use m3_metric::{Histogram, ResetHint};

/// Whether there is a counter reset between `previous` and `current`: some count has decreased, or
/// the layout has changed in a way that only a reset allows.
#[allow(clippy::float_cmp, reason = "thresholds are equal or they are not")]
pub(crate) fn is_reset(current: &Histogram, previous: &Histogram) -> bool {
    match current.reset_hint {
        ResetHint::Reset => return true,
        ResetHint::NoReset => return false,
        ResetHint::Unknown | ResetHint::Gauge => {}
    }

    if current.count < previous.count {
        return true;
    }
    if current.schema > previous.schema
        || current.is_custom() != previous.is_custom()
        || current.zero_threshold < previous.zero_threshold
    {
        return true;
    }

    if current.schema == previous.schema
        && current.zero_threshold == previous.zero_threshold
        && current.bounds == previous.bounds
    {
        return has_fallen(current, previous);
    }

    let mut before = Sum::new(previous);
    if current.is_custom() {
        let mut now = Sum::new(current);
        now.align(&mut before);
        return has_fallen(&now.finish(), &before.finish());
    }

    before.widen(current.zero_threshold);
    if before.shape.zero_threshold != current.zero_threshold {
        return true;
    }
    before.reduce(current.schema);
    has_fallen(current, &before.finish())
}

/// Whether any count of two histograms of one layout has fallen. No bucket is empty.
fn has_fallen(current: &Histogram, previous: &Histogram) -> bool {
    let side = |current: &Buckets, previous: &Buckets| {
        let mut rest = current.iter();
        previous.iter().any(|(index, count)| {
            let found = rest.find(|(other, _)| other >= index);
            found.is_none_or(|(other, now)| other != index || now < count)
        })
    };
    current.zero_count < previous.zero_count
        || side(&current.positive, &previous.positive)
        || side(&current.negative, &previous.negative)
}

/// Whether two histograms have the same layout and the same counts, to the bit.
#[allow(clippy::float_cmp, reason = "they are the same or they are not")]
pub(crate) fn is_same(a: &Histogram, b: &Histogram) -> bool {
    let side = |a: &Buckets, b: &Buckets| {
        a.len() == b.len()
            && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && a.1.to_bits() == b.1.to_bits())
    };
    a.schema == b.schema
        && a.count.to_bits() == b.count.to_bits()
        && a.sum.to_bits() == b.sum.to_bits()
        && a.zero_threshold == b.zero_threshold
        && a.zero_count.to_bits() == b.zero_count.to_bits()
        && a.bounds == b.bounds
        && side(&a.positive, &b.positive)
        && side(&a.negative, &b.negative)
}
