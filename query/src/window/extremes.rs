//! Minima and maxima of a moving window, without a branch that depends on the values.
//!
//! Windows that overlap are divided at a pivot. The extreme from each sample up to the pivot is
//! kept, and that of the samples after it grows with the window. When the window's start reaches
//! the pivot, its end becomes the next one. So each sample is compared twice at most.
//!
//! Always holds: NaN is the result only if a window has nothing else, and of 0 and -0 the earlier
//! one is.

/// Samples that are compared side by side, with SIMD.
const LANES: usize = 8;

/// The state between the windows of one series. Their starts and ends do not decrease.
#[derive(Debug, Default)]
pub(super) struct Extremes {
    /// The extremes of the last 1, 2, ... samples before `pivot`.
    earlier: Vec<f64>,
    pivot: usize,
    /// The extreme of the samples `pivot..end`.
    later: f64,
    end: usize,
    /// The samples from the window's start up to this one are NaN.
    number: usize,
}

/// The extreme of no samples.
const fn none<const IS_MAX: bool>() -> f64 {
    if IS_MAX { f64::NEG_INFINITY } else { f64::INFINITY }
}

/// `value` if it is beyond `best`, which is not NaN.
#[inline]
fn beyond<const IS_MAX: bool>(best: f64, value: f64) -> f64 {
    if if IS_MAX { value > best } else { value < best } { value } else { best }
}

#[inline]
fn extreme_after<const IS_MAX: bool>(best: f64, values: &[f64]) -> f64 {
    values.iter().fold(best, |best, value| beyond::<IS_MAX>(best, *value))
}

impl Extremes {
    /// Begins another series.
    pub(super) const fn clear(&mut self) {
        self.pivot = 0;
        self.end = 0;
        self.number = 0;
    }

    /// The extreme of `values[low..high]`, which is not empty.
    #[inline]
    pub(super) fn of_overlapping<const IS_MAX: bool>(
        &mut self,
        values: &[f64],
        (low, high): (usize, usize),
    ) -> f64 {
        if low >= self.pivot {
            let mut best = none::<IS_MAX>();
            self.earlier.clear();
            self.earlier.extend(values[low..high].iter().rev().map(move |&value| {
                best =
                    if if IS_MAX { value >= best } else { value <= best } { value } else { best };
                best
            }));
            self.pivot = high;
            self.end = high;
            self.later = none::<IS_MAX>();
        }

        self.later = extreme_after::<IS_MAX>(self.later, &values[self.end..high]);
        self.end = high;
        let best = beyond::<IS_MAX>(self.earlier[self.pivot - 1 - low], self.later);
        self.or_nan(best, values, (low, high))
    }

    /// Like [`Self::of_overlapping`], but compares all samples of the window.
    #[inline]
    pub(super) fn of_separate<const IS_MAX: bool>(
        &mut self,
        values: &[f64],
        (low, high): (usize, usize),
    ) -> f64 {
        let window = &values[low..high];
        let in_lanes = (window.len() >= 2 * LANES).then(|| in_lanes::<IS_MAX>(window));
        // Lanes do not tell which zero came first.
        let best = in_lanes.filter(|best| *best != 0.0);
        let best = best.unwrap_or_else(|| extreme_after::<IS_MAX>(none::<IS_MAX>(), window));
        self.or_nan(best, values, (low, high))
    }

    /// `best`, or the window's last value if all of them are NaN.
    #[inline]
    fn or_nan(&mut self, best: f64, values: &[f64], (low, high): (usize, usize)) -> f64 {
        if best.is_finite() {
            return best;
        }
        self.number = self.number.max(low);
        self.number += values[self.number..high].iter().take_while(|v| v.is_nan()).count();
        if self.number == high { values[high - 1] } else { best }
    }
}

fn in_lanes<const IS_MAX: bool>(values: &[f64]) -> f64 {
    let (chunks, rest) = values.as_chunks::<LANES>();
    let mut lanes = [none::<IS_MAX>(); LANES];
    for chunk in chunks {
        for (best, value) in lanes.iter_mut().zip(chunk) {
            *best = beyond::<IS_MAX>(*best, *value);
        }
    }
    extreme_after::<IS_MAX>(extreme_after::<IS_MAX>(none::<IS_MAX>(), &lanes), rest)
}

#[cfg(test)]
mod tests {
    use super::Extremes;
    use m3_testing::Random;

    #[test]
    fn extremes_are_those_of_a_scan_to_the_bit() {
        let mut random = Random::new("extremes_are_those_of_a_scan_to_the_bit");
        let all = [f64::NAN, f64::NEG_INFINITY, -0.0, 0.0, -1.0, 2.5, 7.0, f64::INFINITY];

        for _ in 0..1_000 {
            let kinds = &all[..1 + random.below(all.len())];
            let values: Vec<f64> = (0..200).map(|_| random.of(kinds)).collect();
            let [mut a, mut b, mut c, mut d] = [(); 4].map(|()| Extremes::default());
            let mut low = 0;
            let mut high = 1;
            let advance = random.of(&[2, 5, 40]);

            while high <= values.len() {
                let scan = |is_beyond: fn(f64, f64) -> bool| {
                    let next =
                        |best: f64, v| if is_beyond(v, best) || best.is_nan() { v } else { best };
                    values[low..high].iter().copied().reduce(next).unwrap().to_bits()
                };
                let max = scan(|a, b| a > b);
                let min = scan(|a, b| a < b);
                let window = (low, high);
                assert_eq!(a.of_overlapping::<true>(&values, window).to_bits(), max);
                assert_eq!(b.of_separate::<true>(&values, window).to_bits(), max);
                assert_eq!(c.of_overlapping::<false>(&values, window).to_bits(), min);
                assert_eq!(d.of_separate::<false>(&values, window).to_bits(), min);

                high += random.below(advance);
                low = (low + random.below(advance)).min(high - 1);
            }
        }
    }
}
