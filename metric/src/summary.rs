//! A summary of consecutive samples of a series, from which the usual range functions can be
//! computed without the samples (decision 0086).

use crate::is_stale;
use crate::sums::finite_sum;

/// Samples with a larger magnitude get no summary. With them, whether a window's sum overflows
/// could depend on the order of the additions.
const MAGNITUDE_MAX: f64 = 1e100;

/// Replaces consecutive float samples of a series, in a range window that contains all of them.
/// Stale markers count only in [`Self::stored`].
///
/// The samples 3, 5, 1, 4 give the `sum` 13 and the `drops` 5, so the counter has increased by
/// `last - first + drops`, which is 6.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    pub first_ms: i64,
    pub last_ms: i64,
    pub first: f64,
    pub last: f64,
    /// If the samples have both 0 and -0, `min` and `max` use the earlier of the two.
    pub min: f64,
    pub max: f64,
    /// The sum, and its rounding error.
    pub sum: (f64, f64),
    /// The sum of the values just before each counter reset, that is, of the values that a lower
    /// value follows.
    pub drops: f64,
    /// The number of samples without stale markers; at least 1.
    pub count: u32,
    pub stored: u32,
}

impl Summary {
    /// Summarizes the samples. `None` if there are only stale markers, or if a value is NaN or has
    /// a magnitude above 1e100.
    ///
    /// # Panics
    /// If the numbers of times and values differ.
    #[must_use]
    pub fn of(times_ms: &[i64], values: &[f64]) -> Option<Self> {
        assert_eq!(times_ms.len(), values.len(), "each value has its time");
        if let Some(summary) = Self::of_numbers(times_ms, values) {
            return Some(summary);
        }

        let stored = u32::try_from(values.len()).ok()?;
        let samples = times_ms.iter().zip(values).filter(|(_, value)| !is_stale(**value));
        let (times_ms, values): (Vec<i64>, Vec<f64>) = samples.unzip();
        Some(Self { stored, ..Self::of_numbers(&times_ms, &values)? })
    }

    fn of_numbers(times_ms: &[i64], values: &[f64]) -> Option<Self> {
        let first = *values.first()?;
        let count = u32::try_from(values.len()).ok()?;
        let sum = finite_sum(values)?;

        let mut min = first;
        let mut max = first;
        let mut last = first;
        let mut drops = 0.0;
        for &value in values {
            if value < last {
                drops += last;
                min = if value < min { value } else { min };
            } else if value > max {
                max = value;
            }
            last = value;
        }

        (-MAGNITUDE_MAX <= min && max <= MAGNITUDE_MAX).then_some(Self {
            first_ms: times_ms[0],
            last_ms: times_ms[times_ms.len() - 1],
            first,
            last,
            min,
            max,
            sum,
            drops,
            count,
            stored: count,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Summary;
    use crate::STALE_NAN_BITS;

    const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

    #[test]
    fn stale_markers_count_only_as_stored() {
        let summary = Summary::of(&[1, 2, 3, 4, 5, 6, 7], &[STALE, 3., 5., STALE, 1., 4., STALE]);
        let wanted = Summary {
            first_ms: 2,
            last_ms: 6,
            first: 3.0,
            last: 4.0,
            min: 1.0,
            max: 5.0,
            sum: (13.0, 0.0),
            drops: 5.0,
            count: 4,
            stored: 7,
        };
        assert_eq!(summary, Some(wanted));
    }

    #[test]
    fn samples_that_are_not_ordinary_numbers_have_no_summary() {
        assert_eq!(Summary::of(&[], &[]), None);
        assert_eq!(Summary::of(&[1], &[STALE]), None);
        for odd in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, f64::MIN] {
            assert_eq!(Summary::of(&[1, 2, 3], &[1.0, odd, 2.0]), None, "{odd}");
        }
    }
}
