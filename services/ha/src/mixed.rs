//! Recognizes a counter that has the samples of two sources, such as both replicas of a pair.

/// So many samples in a row that rise and fall in turn are from two sources.
const MIXED_SAMPLES: usize = 8;

/// Whether a counter falls at every second sample for a while, although the even samples by
/// themselves do not, and neither do the odd ones. Restarts look different.
#[must_use]
pub fn is_mixed(points: &[(i64, f64)]) -> bool {
    points.windows(MIXED_SAMPLES).any(|run| {
        let falls = run.array_windows().filter(|[a, b]| b.1 < a.1).count();
        let each_rises = run.array_windows().all(|[a, _, c]| a.1 <= c.1);
        falls >= MIXED_SAMPLES / 2 && each_rises && run[0].1 < run[MIXED_SAMPLES - 2].1
    })
}

#[cfg(test)]
mod tests {
    use super::is_mixed;

    #[test]
    fn two_scrapes_of_a_counter_are_told_from_restarts_and_gauges() {
        let is_mixed =
            |values: [u8; 9]| is_mixed(&Vec::from_iter((0..).zip(values.map(f64::from))));
        assert!(is_mixed([13, 10, 23, 20, 33, 30, 43, 40, 53]));
        assert!(is_mixed([1, 100, 2, 101, 3, 102, 4, 103, 5]));
        assert!(!is_mixed([1, 2, 3, 4, 5, 6, 7, 8, 9]));
        assert!(!is_mixed([5, 9, 0, 4, 8, 0, 3, 7, 0]));
        assert!(!is_mixed([1, 0, 1, 0, 1, 0, 1, 0, 1]));
    }
}
