//! Compensated sums and means of windows.
//!
//! If windows overlap, a sum is the difference of two prefix sums. These are kept as pairs of
//! floats, of which the second holds the rounding error of the first, so the difference is as exact
//! as a compensated sum of the window's samples. Where it might not be, because the window is tiny
//! compared to what precedes it, there is no sum and the caller adds the samples.

use crate::number::{add_compensated, float};
use m3_metric::sums::{LANES, exact_sum, finite_sum};

/// A window's sum is taken from the prefix sums only if it is at least this fraction of the largest
/// prefix sum. A pair of floats has about 105 bits, a million additions may spoil 23, and the
/// result needs 55. That leaves 27 bits, or a factor of about 10^8.
const SHARE_MIN: f64 = 1e-8;
/// Additions after which a pair is renormalized. In between, no addition has to wait for the
/// rounding error of the previous one.
const RENORMALIZED_EVERY: usize = 16;

/// The prefix sums of a series.
#[derive(Debug, Default)]
pub(super) struct Sums {
    /// Entry `i` is the sum of the first `i` samples, with its rounding error.
    before: Vec<(f64, f64)>,
    /// The smallest magnitude of a window's sum that the prefix sums give accurately.
    least: f64,
}

impl Sums {
    pub(super) fn clear(&mut self) {
        self.before.clear();
    }

    /// Computes the prefix sums of a series. None are kept if the total is not finite.
    pub(super) fn prepare(&mut self, values: &[f64]) {
        let mut sum = 0.0_f64;
        let mut rest = 0.0;
        let mut largest = 0.0_f64;
        self.before.clear();
        self.before.resize(values.len() + 1, (0.0, 0.0));

        for (sums, values) in
            self.before[1..].chunks_mut(RENORMALIZED_EVERY).zip(values.chunks(RENORMALIZED_EVERY))
        {
            for (to, value) in sums.iter_mut().zip(values) {
                let (next, lost) = exact_sum(sum, *value);
                sum = next;
                rest += lost;
                largest = if sum.abs() > largest { sum.abs() } else { largest };
                *to = (sum, rest);
            }
            (sum, rest) = exact_sum(sum, rest);
        }

        if !(sum + rest).is_finite() {
            self.before.clear();
        }
        self.least = largest * SHARE_MIN;
    }

    /// The sum of the samples `low..high`, and its rounding error. `None` if there are no prefix
    /// sums, or if the result would be inaccurate.
    #[inline]
    pub(super) fn between(&self, low: usize, high: usize) -> Option<(f64, f64)> {
        let from = self.before.get(low)?;
        let to = self.before.get(high)?;
        let (sum, lost) = exact_sum(to.0, -from.0);
        let (sum, rest) = exact_sum(sum, lost + (to.1 - from.1));
        (sum.abs() >= self.least).then_some((sum, rest))
    }
}

pub(super) fn sum(values: &[f64]) -> f64 {
    if let Some((total, rest)) = sum_in_lanes(values) {
        return total + rest;
    }
    let (total, c) = values.iter().fold((0.0, 0.0), |(s, c), v| add_compensated(*v, s, c));
    if total.is_infinite() { total } else { total + c }
}

/// The mean: sum divided by count, or a running mean once the sum would overflow.
pub(super) fn average(values: &[f64]) -> f64 {
    if let Some((total, rest)) = sum_in_lanes(values) {
        return total / float(values.len()) + rest / float(values.len());
    }

    let mut total = values[0];
    let mut c = 0.0;
    for (i, &value) in values.iter().enumerate().skip(1) {
        let (next, next_c) = add_compensated(value, total, c);
        if next.is_infinite() {
            return running_mean(&values[i..], total / float(i), c / float(i), i);
        }
        total = next;
        c = next_c;
    }

    let count = float(values.len());
    total / count + c / count
}

fn running_mean(values: &[f64], mut mean: f64, mut c: f64, seen: usize) -> f64 {
    for (i, &value) in values.iter().enumerate() {
        let count = float(seen + i + 1);
        let q = (count - 1.0) / count;
        (mean, c) = add_compensated(value / count, q * mean, q * c);
    }
    mean + c
}

/// The sum of a long window and its rounding error, from several sums side by side, with SIMD.
/// `None` for a short window, and if the sum is not finite.
#[inline]
fn sum_in_lanes(values: &[f64]) -> Option<(f64, f64)> {
    if values.len() < 8 * LANES { None } else { finite_sum(values) }
}

/// The mean of `count` samples whose sum is the sum of `terms`. There are fewer terms than samples
/// where summaries stand for some of the samples.
pub(super) fn average_of_terms(terms: &[f64], count: usize) -> f64 {
    match finite_sum(terms) {
        Some((total, rest)) => total / float(count) + rest / float(count),
        None => average(terms) * (float(terms.len()) / float(count)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Sums, sum};
    use m3_testing::Random;

    #[test]
    fn sums_are_those_of_the_samples() {
        let mut random = Random::or_seed("sums_are_those_of_the_samples", 3);
        let mut sums = Sums::default();
        let mut found = 0;

        for _ in 0..500 {
            let scale = 10_f64.powi(random.below(40_i32) - 20);
            let mut value = || match random.below(40) {
                0 => 1e15 * scale,
                1 => -1e15 * scale,
                _ => f64::from(random.below(1_000_000)) * 0.001 * scale,
            };
            let values: Vec<f64> = (0..200).map(|_| value()).collect();
            sums.prepare(&values);

            for low in 0..values.len() {
                let high = (low + 30).min(values.len());
                let expected = sum(&values[low..high]);
                let Some((total, rest)) = sums.between(low, high) else { continue };
                found += 1;
                assert!(
                    (total + rest - expected).abs() <= expected.abs() * f64::EPSILON,
                    "{total} + {rest} is not {expected}: {low}..{high} of {values:?}"
                );
            }
        }

        assert!(found > 50_000, "{found}");
    }

    #[test]
    fn what_is_not_finite_has_none() {
        let mut sums = Sums::default();
        for odd in [f64::NAN, f64::INFINITY, f64::MAX] {
            sums.prepare(&[1.0, odd, odd, 1.0]);
            assert_eq!(sums.between(0, 1), None);
        }
    }
}
