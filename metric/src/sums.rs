//! Sums of floats that keep their rounding error.

/// The number of partial sums that are computed in parallel, by SIMD.
pub const LANES: usize = 4;

/// The rounded sum of two floats, and exactly what the rounding omitted.
#[inline]
#[must_use]
pub fn exact_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let of_b = sum - a;
    (sum, (a - (sum - of_b)) + (b - of_b))
}

/// The sum of `values` and its rounding error, with SIMD. `None` if the sum is not finite.
#[inline]
#[must_use]
pub fn finite_sum(values: &[f64]) -> Option<(f64, f64)> {
    let (chunks, last) = values.as_chunks::<LANES>();
    let mut sums = [0.0; LANES];
    let mut rests = [0.0; LANES];
    for chunk in chunks {
        for ((sum, rest), value) in sums.iter_mut().zip(&mut rests).zip(chunk) {
            let (next, lost) = exact_sum(*sum, *value);
            *sum = next;
            *rest += lost;
        }
    }

    let mut sum = 0.0;
    let mut rest = rests.iter().sum::<f64>();
    for value in sums.iter().chain(last) {
        let (next, lost) = exact_sum(sum, *value);
        sum = next;
        rest += lost;
    }

    (sum + rest).is_finite().then_some((sum, rest))
}
