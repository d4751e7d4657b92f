//! Floats as integers: `value = mantissa / 10^exponent`, plus an error in units in the last place.
//!
//! Printed and counted values are decimals, which this module recovers exactly. A sum of decimals
//! is within a few floats of a decimal, because each addition rounds, so its distance is small too.

use super::bits::width;

/// Powers of ten that floats hold exactly.
const POWERS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16,
    1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
];

/// From here on, mantissas may not fit their type.
const MANTISSA_END: f64 = 4e18;

/// How many values choose the exponent of a column.
const SAMPLE_LEN: usize = 32;

/// The power of ten `exponent`, if there is one.
pub(super) fn power(exponent: u8) -> Option<f64> {
    POWERS.get(usize::from(exponent)).copied()
}

/// The position of the float with these bits among all floats: neighbors differ by one.
pub(super) const fn position(bits: u64) -> i64 {
    let signed = bits as i64;
    signed ^ ((signed >> 63) as u64 >> 1) as i64
}

/// The inverse of [`position`].
pub(super) const fn bits_at(position: i64) -> u64 {
    (position ^ ((position >> 63) as u64 >> 1) as i64) as u64
}

/// The mantissa nearest to a value, and how many floats lie between the decimal and the value.
/// `None` for NaN and what is too large.
#[inline]
pub(super) fn split(bits: u64, power: f64) -> Option<(i64, i64)> {
    let scaled = f64::from_bits(bits) * power;
    if scaled.abs() < MANTISSA_END {
        let mantissa = round(scaled);
        let decimal = (mantissa as f64 / power).to_bits();
        Some((mantissa, position(bits).wrapping_sub(position(decimal))))
    } else {
        None
    }
}

/// The nearest integer. `f64::round` is a call on processors without an instruction for it.
#[inline]
fn round(value: f64) -> i64 {
    (value + 0.5_f64.copysign(value)) as i64
}

/// The exponent whose mantissas and distances look shortest together. `None` if all values are
/// NaN or too large.
pub(super) fn exponent(bits: &[u64]) -> Option<u8> {
    let step = bits.len().div_ceil(SAMPLE_LEN);
    let mut best = None;

    for (exponent, power) in (0..).zip(POWERS) {
        // A further digit takes 3.3 bits.
        let digits_cost = 33 * usize::from(exponent);
        if best.is_some_and(|(least, _)| digits_cost >= least) {
            break;
        }

        let mut count = 0;
        let mut distance_bits = 0;
        for &value in bits.iter().step_by(step) {
            if let Some((_, distance)) = split(value, power) {
                count += 1;
                distance_bits += width(distance.unsigned_abs());
            }
        }

        if count == 0 {
            break;
        }

        let cost = distance_bits * 10 / count + digits_cost;
        if best.is_none_or(|(least, _)| cost < least) {
            best = Some((cost, exponent));
        }
        if distance_bits == 0 {
            break;
        }
    }

    best.map(|(_, exponent)| exponent)
}
