//! Dates and times of day in the proleptic Gregorian calendar, UTC, without leap seconds: the only
//! date arithmetic in the project, on which all date formats build.
//!
//! Always holds: years have no bounds but those of 64 bits of days; nothing panics.

pub const DAY_SECONDS: i64 = 86_400;

/// Days in 400 years, after which the calendar repeats itself.
const ERA_DAYS: i64 = 146_097;
/// Days from 0000-03-01, where an era begins, to 1970-01-01.
const EPOCH_DAYS: i64 = 719_468;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateTime {
    /// The year; 0 is the one before 1.
    pub year: i64,
    /// 1 ..= 12
    pub month: i64,
    /// 1 ..= 31
    pub day: i64,
    /// 0 ..= 6, Sunday first
    pub weekday: i64,
    /// 1 ..= 366
    pub yearday: i64,
    /// 0 ..= 86399
    pub second: i64,
}

impl DateTime {
    /// The moment `seconds` after 1970-01-01T00:00:00Z.
    #[must_use]
    pub const fn from_seconds(seconds: i64) -> Self {
        Self::from_days(seconds.div_euclid(DAY_SECONDS), seconds.rem_euclid(DAY_SECONDS))
    }

    /// Second number `second` of the day `days` after 1970-01-01. Days are within the range that
    /// 64 bits of seconds have.
    #[must_use]
    pub const fn from_days(days: i64, second: i64) -> Self {
        // Years are counted from March, so that the leap day is the last of its year.
        let shifted = days + EPOCH_DAYS;
        let of_era = shifted.rem_euclid(ERA_DAYS);
        let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
        let from_march = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let month_from_march = (5 * from_march + 2) / 153;
        let day = from_march - (153 * month_from_march + 2) / 5 + 1;
        let january_on = month_from_march >= 10;
        let month = if january_on { month_from_march - 9 } else { month_from_march + 3 };
        let year = year_of_era + shifted.div_euclid(ERA_DAYS) * 400 + january_on as i64;
        let yearday = days - days_since_1970(year, 1, 1) + 1;
        Self { year, month, day, weekday: (days + 4).rem_euclid(7), yearday, second }
    }

    /// 0 ..= 23
    #[must_use]
    pub const fn hour(self) -> i64 {
        self.second / 3_600
    }

    /// 0 ..= 59
    #[must_use]
    pub const fn minute(self) -> i64 {
        self.second / 60 % 60
    }
}

/// `2024-02-29T23:59:59`, without a zone.
impl std::fmt::Display for DateTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { year, month, day, second, .. } = self;
        let hour = self.hour();
        let minute = self.minute();
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{:02}", second % 60)
    }
}

/// Days from 1970-01-01 to a date; negative before.
#[must_use]
pub const fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let january_on = month <= 2;
    let year = year - january_on as i64;
    let month_from_march = if january_on { month + 9 } else { month - 3 };
    let from_march = (153 * month_from_march + 2) / 5 + day - 1;
    let year_of_era = year.rem_euclid(400);
    let of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + from_march;
    year.div_euclid(400) * ERA_DAYS + of_era - EPOCH_DAYS
}

/// Days of month `month` (1 ..= 12).
#[must_use]
pub const fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        4 | 6 | 9 | 11 => 30,
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_dates_follow_each_other() {
        // One step a day through five centuries with each kind of leap year, counted plainly.
        let mut year = 1599;
        let mut month = 12;
        let mut day = 31;
        let mut yearday = 365;

        for days in days_since_1970(year, month, day)..=days_since_1970(2101, 1, 1) {
            let at = DateTime::from_days(days, 0);
            assert_eq!((at.year, at.month, at.day, at.yearday), (year, month, day, yearday));
            assert_eq!(days_since_1970(year, month, day), days);

            day += 1;
            yearday += 1;
            if day > days_in_month(year, month) {
                month += 1;
                day = 1;
            }
            if month > 12 {
                year += 1;
                month = 1;
                yearday = 1;
            }
        }

        assert_eq!(year, 2101);
    }

    #[test]
    fn moments_have_their_date_and_weekday() {
        for (seconds, text, weekday) in [
            (0, "1970-01-01T00:00:00", 4),
            (-1, "1969-12-31T23:59:59", 3),
            (1_709_164_799, "2024-02-28T23:59:59", 3),
            (1_709_164_800, "2024-02-29T00:00:00", 4),
            (784_111_777, "1994-11-06T08:49:37", 0),
            (-62_167_219_200, "0000-01-01T00:00:00", 6),
        ] {
            let at = DateTime::from_seconds(seconds);
            assert_eq!((at.to_string().as_str(), at.weekday), (text, weekday), "{seconds}");
        }
        for edge in [i64::MIN, i64::MAX] {
            let at = DateTime::from_seconds(edge);
            assert_eq!(days_since_1970(at.year, at.month, at.day), edge.div_euclid(DAY_SECONDS));
        }
    }
}
