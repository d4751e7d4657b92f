//! The part of a time before its offset: `now`, a timestamp, or a time of day and a day.

use super::{Unit, Zone, split_number};
use m3_metric::calendar::{DateTime, days_in_month, days_since_1970};

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// `text` is in lower case and has no separators.
pub(super) fn parse(text: &str, now_ms: i64, zone: &Zone) -> Option<i64> {
    if text.is_empty() || text == "now" {
        return Some(now_ms);
    }
    if let Some((seconds, "")) = split_number(text)
        && compact_date(text).is_none()
    {
        return Some(seconds.saturating_mul(1_000));
    }

    let (minutes, rest) = time_of_day(text).unwrap_or((0, text));
    let day = day(rest, zone.day_of(now_ms))?;
    Some(zone.to_utc(day * Unit::Day.ms() + minutes * Unit::Minute.ms()))
}

/// Splits off a time of day, in minutes since midnight.
fn time_of_day(text: &str) -> Option<(i64, &str)> {
    for (word, hour) in [("midnight", 0), ("noon", 12), ("teatime", 16)] {
        if let Some(rest) = text.strip_prefix(word) {
            return Some((hour * 60, rest));
        }
    }

    let (hour, rest) = split_number(text).filter(|(hour, _)| *hour < 24)?;
    let (minute, rest) = match rest.strip_prefix(':') {
        Some(rest) => {
            let (minute, rest) = rest.split_at_checked(2)?;
            (whole_number(minute).filter(|minute| *minute < 60)?, rest)
        }
        None if rest.starts_with("am") || rest.starts_with("pm") => (0, rest),
        None => return None,
    };

    // Both graphite-web and M3 simply add 12 hours, so 12pm is midnight and 12am is noon.
    Some(match rest.strip_prefix("pm") {
        Some(rest) => ((hour + 12) % 24 * 60 + minute, rest),
        None => (hour * 60 + minute, rest.strip_prefix("am").unwrap_or(rest)),
    })
}

/// The day that `text` names. Days are counted from 1970.
fn day(text: &str, today: i64) -> Option<i64> {
    let position_in = |names: &[&str]| {
        (0_i64..).zip(names).find_map(|(index, name)| text.starts_with(name).then_some(index))
    };
    let after_letters = text.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
    let calendar = DateTime::from_days(today, 0);

    match text {
        "" | "today" => return Some(today),
        "yesterday" => return Some(today - 1),
        "tomorrow" => return Some(today + 1),
        _ => {}
    }

    if let Some([month, day, year]) = three_numbers(text, '/') {
        date(year, month, day)
    } else if let Some([day, month, year]) = three_numbers(text, '.') {
        date(year, month, day)
    } else if let Some(month) = position_in(&MONTHS) {
        date(calendar.year, month + 1, whole_number(after_letters)?)
    } else if let (Some(weekday), "") = (position_in(&WEEKDAYS), after_letters) {
        Some(today - (calendar.weekday - weekday).rem_euclid(7))
    } else {
        compact_date(text)
    }
}

/// `YYYYMMDD`, or M3's `YYMMDD`.
fn compact_date(text: &str) -> Option<i64> {
    let number = whole_number(text)?;
    let year = number / 10_000;
    let is_date = text.len() == 6 || (text.len() == 8 && year > 1900);
    date(year, number / 100 % 100, number % 100).filter(|_| is_date)
}

fn date(year: i64, month: i64, day: i64) -> Option<i64> {
    let year = match year {
        0..70 => year + 2000,
        70..100 => year + 1900,
        1900..=9999 => year,
        _ => return None,
    };
    let exists = (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day);
    exists.then(|| days_since_1970(year, month, day))
}

fn whole_number(text: &str) -> Option<i64> {
    split_number(text).and_then(|(number, rest)| rest.is_empty().then_some(number))
}

fn three_numbers(text: &str, separator: char) -> Option<[i64; 3]> {
    let mut numbers = text.splitn(3, separator).map(whole_number);
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}
