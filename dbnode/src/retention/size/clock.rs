//! The clock by which `retentionSize` decides which samples are the newest.
//!
//! It advances with the node's uptime, and follows a jump of the wall clock only after the jump has
//! lasted for an hour or two. Downtime between two runs looks like a jump, and is treated as one.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A jump is accepted after one or two of these periods of uptime.
pub const CLOCK_PERIOD: Duration = Duration::from_secs(3600);
/// If the wall clock goes back by up to this much, it is an ordinary correction. A larger step
/// restarts the period.
const STEP_BACK_NS_MAX: i64 = 60 * m3_metric::time::NS_PER_S;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SteadyClock {
    trusted_ns: i64,
    /// The lowest wall clock of this period, advanced by the uptime since it was read.
    candidate_ns: i64,
    /// The uptime in this period.
    period_ns: i64,
}

impl SteadyClock {
    #[must_use]
    pub const fn new(now_ns: i64) -> Self {
        Self { trusted_ns: now_ns, candidate_ns: now_ns, period_ns: 0 }
    }

    /// The state of this clock after the node has run for a further `uptime`, at the end of which
    /// the wall clock shows `wall_ns`.
    #[must_use]
    pub fn advanced(self, uptime: Duration, wall_ns: i64) -> Self {
        let uptime_ns = i64::try_from(uptime.as_nanos()).unwrap_or(i64::MAX);
        let trusted_ns = self.trusted_ns.saturating_add(uptime_ns);
        let candidate_ns = self.candidate_ns.saturating_add(uptime_ns);
        let period_ns = self.period_ns.saturating_add(uptime_ns);

        if candidate_ns.saturating_sub(wall_ns) > STEP_BACK_NS_MAX {
            return Self { trusted_ns, candidate_ns: wall_ns, period_ns: 0 };
        }
        if period_ns < CLOCK_PERIOD.as_nanos() as i64 {
            return Self { trusted_ns, candidate_ns: candidate_ns.min(wall_ns), period_ns };
        }

        // Take the median. The trusted time then moves only if the wall clock was ahead of it, or
        // behind it, for the whole period.
        let mut times_ns = [trusted_ns, candidate_ns, wall_ns];
        times_ns.sort_unstable();
        Self { trusted_ns: times_ns[1], candidate_ns: wall_ns, period_ns: 0 }
    }

    /// The time by this clock, which ignores brief jumps of the wall clock, but never later than
    /// `wall_ns`. A later time could put the deletion cutoff in the future, and writes before the
    /// cutoff are rejected.
    #[must_use]
    pub fn now_ns(&self, wall_ns: i64) -> i64 {
        self.trusted_ns.min(wall_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const MINUTE_NS: i64 = MINUTE.as_nanos() as i64;
    const DAY_NS: i64 = 1440 * MINUTE_NS;

    /// How far a `SteadyClock` is off in each minute of five hours, if the wall clock is off by
    /// `wall_error_ns(minute)`.
    fn errors_ns(wall_error_ns: impl Fn(i64) -> i64) -> Vec<i64> {
        let mut clock = SteadyClock::new(0);
        let error_ns = |minute: i64| {
            let wall_ns = minute * MINUTE_NS + wall_error_ns(minute);
            clock = clock.advanced(MINUTE, wall_ns);
            clock.now_ns(wall_ns) - minute * MINUTE_NS
        };
        (1..=300).map(error_ns).collect()
    }

    #[test]
    fn a_jump_of_less_than_an_hour_leaves_no_trace() {
        for jump_ns in [3 * DAY_NS, -20_000 * DAY_NS] {
            for start in 1..=120 {
                let wall_ns = |minute| jump_ns * i64::from((start..start + 59).contains(&minute));
                let expected = Vec::from_iter((1..=300).map(|minute| wall_ns(minute).min(0)));
                assert_eq!(errors_ns(wall_ns), expected, "{jump_ns} at {start}");
            }
        }
    }

    #[test]
    fn a_jump_that_lasts_is_accepted_in_its_second_hour() {
        for start in 1..=120 {
            let errors_ns = errors_ns(|minute| DAY_NS * i64::from(minute >= start));
            let accepted = 1 + errors_ns.iter().position(|ns| *ns != 0).unwrap() as i64;
            assert!((60..=120).contains(&(accepted - start)), "{start}: {accepted}");
            assert_eq!(errors_ns.last(), Some(&DAY_NS));
        }
    }
}
