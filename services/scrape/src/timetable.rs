//! When a target is due: at a fixed offset in each interval, which follows from its id. A scrape
//! that begins on time has that timestamp on every node.

use m3_state::scrape::Target;

/// Offsets are multiples of this, so that a core wakes once for several targets.
const OFFSET_STEP_MS: i64 = 250;
/// The least number of distinct offsets in an interval. A short interval gets smaller steps than
/// [`OFFSET_STEP_MS`], so that its targets are still spread evenly.
const OFFSETS_MIN: i64 = 60;

#[derive(Clone, Copy)]
pub(crate) struct Timetable {
    pub interval_ms: i64,
    offset_ms: i64,
}

impl Timetable {
    pub(crate) fn of(target: &Target) -> Self {
        Self::new(target.id, target.interval.as_millis() as i64)
    }

    fn new(id: u64, interval_ms: i64) -> Self {
        let step_ms = (interval_ms / OFFSETS_MIN).clamp(1, OFFSET_STEP_MS);
        let offset_ms = (id % interval_ms.unsigned_abs()).cast_signed() / step_ms * step_ms;
        Self { interval_ms, offset_ms }
    }

    /// The last time up to `now_ms` at which the target was due.
    const fn latest_ms(self, now_ms: i64) -> i64 {
        now_ms - (now_ms - self.offset_ms).rem_euclid(self.interval_ms)
    }

    pub(crate) const fn is_due_at(self, time_ms: i64) -> bool {
        self.latest_ms(time_ms) == time_ms
    }

    /// When the scrape after the one at `last_ms` is due. The result is in the past if the last
    /// scrape took longer than the interval.
    pub(crate) const fn next_due_ms(self, last_ms: Option<i64>, now_ms: i64) -> i64 {
        let interval_ms = self.interval_ms;
        let latest_ms = self.latest_ms(now_ms);

        match last_ms {
            // The last scrape has taken longer than its interval.
            Some(last_ms) if last_ms + interval_ms <= latest_ms => latest_ms,
            // The last scrape was due at `last_ms`, but its timer fired early, so that time is
            // still slightly in the future. It is skipped, or that scrape would be repeated.
            Some(last_ms) if last_ms == latest_ms + interval_ms => last_ms + interval_ms,
            _ => latest_ms + interval_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Timetable;

    #[test]
    fn the_offset_follows_from_the_id_in_steps() {
        for (id, interval_ms, offset_ms) in [
            (0, 15_000, 0),
            (2_249, 15_000, 2_000),
            (17_250, 15_000, 2_250),
            (u64::MAX, 60_000, 51_500),
            (999, 1_000, 992),
            (13, 10, 3),
        ] {
            let timetable = Timetable::new(id, interval_ms);
            assert_eq!(timetable.offset_ms, offset_ms, "{id} every {interval_ms} ms");
            assert!(timetable.is_due_at(offset_ms + 7 * interval_ms));
            assert!(!timetable.is_due_at(offset_ms + 1));
        }
    }

    #[test]
    fn the_next_scrape_is_neither_repeated_nor_skipped() {
        let timetable = Timetable::new(2_000, 15_000);
        for (case, last_ms, now_ms, due_ms) in [
            ("the first scrape", None, 20_000, 32_000),
            ("a start just when it is due", None, 17_000, 32_000),
            ("a start before 1970", None, -20_000, -13_000),
            ("a punctual scrape", Some(17_000), 17_040, 32_000),
            ("a scrape without delay", Some(17_000), 17_000, 32_000),
            ("a clock behind the timer", Some(17_000), 16_999, 32_000),
            ("a scrape that took its whole interval", Some(17_000), 32_000, 32_000),
            ("a pause of several intervals", Some(17_000), 70_000, 62_000),
            ("a late scrape with its real time", Some(25_000), 33_000, 47_000),
            ("a clock that was set back", Some(917_000), 20_000, 32_000),
        ] {
            assert_eq!(timetable.next_due_ms(last_ms, now_ms), due_ms, "{case}");
        }
    }
}
