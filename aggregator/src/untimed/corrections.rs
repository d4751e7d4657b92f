//! Corrects the totals of a counter that two nodes have stored for the same intervals.

use m3_metric::{Span, Timestamp};

/// The corrections that keep a counter from decreasing: for each sample above a later one, its time
/// in nanoseconds and the lowest later value. For example, in 9, 25, 19, the 25 becomes 19.
///
/// Samples are not compared across a gap of `expiry` or more, since the counter may have restarted
/// from zero there.
#[must_use]
pub fn lower_to_later(points_ms: &[(i64, f64)], expiry: Span) -> Vec<(i64, f64)> {
    let mut lowered = Vec::new();
    let mut later_ns = i64::MAX;
    let mut least = f64::INFINITY;
    for (ms, value) in points_ms.iter().rev().filter(|(_, value)| value.is_finite()) {
        let time_ns = Timestamp::from_ms_saturating(*ms).0;
        if later_ns.saturating_sub(time_ns) >= expiry.0 || *value <= least {
            least = *value;
        } else {
            lowered.push((time_ns, least));
        }
        later_ns = time_ns;
    }

    lowered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lowered(points_s: &[(i64, f64)]) -> Vec<(i64, f64)> {
        let points_ms =
            Vec::from_iter(points_s.iter().map(|(s, value)| (s.saturating_mul(1000), *value)));
        let all = lower_to_later(&points_ms, Span::from_s(20)).into_iter().rev();
        all.map(|(ns, value)| (ns / 1_000_000_000, value)).collect()
    }

    #[test]
    fn totals_above_a_later_one_are_lowered_to_it() {
        assert_eq!(lowered(&[(0, 0.0), (2, 9.0), (4, 9.0), (6, 30.0)]), []);
        let totals = [(0, 9.0), (2, 25.0), (4, 21.0), (6, 19.0), (8, 30.0)];
        assert_eq!(lowered(&totals), [(2, 19.0), (4, 19.0)]);
    }

    #[test]
    fn a_total_that_has_expired_may_start_again() {
        assert_eq!(lowered(&[(0, 9.0), (2, 25.0), (22, 0.0), (24, 3.0)]), []);
    }
}
