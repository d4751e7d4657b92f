//! Sample timestamps as text: Unix seconds with a fraction, or RFC 3339.
#![warn(clippy::arithmetic_side_effects)]

use m3_metric::Timestamp;
use m3_metric::calendar::{DAY_SECONDS, days_in_month, days_since_1970};
use m3_metric::time::NS_PER_S;

/// Reads Unix seconds with a fraction, exact to the nanosecond, or RFC 3339. `None` if the text is
/// neither, or nanoseconds cannot hold it.
#[must_use]
pub fn parse_exact(text: &str) -> Option<Timestamp> {
    if let Some(exact) = parse_decimal(text) {
        return Some(exact);
    }
    if let Ok(seconds) = text.parse::<f64>() {
        return seconds_to_ns(seconds).map(Timestamp);
    }
    parse_rfc3339(text).and_then(|ns| i64::try_from(ns).ok()).map(Timestamp)
}

/// Reads `-12.345` without rounding: a float has too few digits for nanoseconds of today.
fn parse_decimal(text: &str) -> Option<Timestamp> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !plain(whole) || !plain(fraction) || fraction.len() > 9 {
        return None;
    }

    let mut ns = whole.parse::<i64>().ok()?.checked_mul(NS_PER_S)?;
    let mut place = NS_PER_S;
    for digit in fraction.bytes() {
        place /= 10;
        ns = ns.checked_add(i64::from(digit.checked_sub(b'0')?).checked_mul(place)?)?;
    }

    Some(Timestamp(if negative { ns.saturating_neg() } else { ns }))
}

/// Reads RFC 3339 as nanoseconds since the epoch: `2024-05-06T09:08:09.0015+02:00`. A leap second
/// is the one before it.
#[expect(clippy::arithmetic_side_effects, reason = "all numbers have at most four digits")]
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<i128> {
    let (date_time, rest) = text.split_at_checked(19)?;
    let bytes = date_time.as_bytes();
    let marks = [bytes[4], bytes[7], bytes[13], bytes[16]];
    if marks != *b"--::" || !matches!(bytes[10], b'T' | b't' | b' ') {
        return None;
    }

    let number = |range| parse_digits(date_time.get(range)?);
    let year = number(0..4)?;
    let month = number(5..7)?;
    let day = number(8..10)?;
    let hour = number(11..13)?;
    let minute = number(14..16)?;
    let second = number(17..19)?;
    let is_date = (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day);
    if !is_date || hour > 23 || minute > 59 || second > 60 {
        return None;
    }

    let (fraction_ns, zone) = match rest.strip_prefix('.') {
        Some(rest) => parse_fraction(rest)?,
        None => (0, rest),
    };
    let of_day = hour * 3600 + minute * 60 + second.min(59) - parse_zone(zone)?;
    let seconds = days_since_1970(year, month, day) * DAY_SECONDS + of_day;
    Some(i128::from(seconds) * i128::from(NS_PER_S) + i128::from(fraction_ns))
}

/// Parses fractional digits into nanoseconds, truncating, and returns the rest.
fn parse_fraction(text: &str) -> Option<(i64, &str)> {
    let end = text.find(|digit: char| !digit.is_ascii_digit())?;
    let (digits, rest) = text.split_at(end);
    let kept = &digits[..end.min(9)];
    (end > 0).then_some((parse_digits(&format!("{kept:0<9}"))?, rest))
}

/// Seconds that a zone is ahead of UTC: `Z`, `+02:00`, or `+0200`, as some programs write it.
#[expect(clippy::arithmetic_side_effects, reason = "all numbers have two digits")]
fn parse_zone(text: &str) -> Option<i64> {
    let (sign, minutes_at) = match text.as_bytes() {
        [b'Z' | b'z'] => return Some(0),
        [b'+', _, _, b':', _, _] => (1, 4),
        [b'-', _, _, b':', _, _] => (-1, 4),
        [b'+', _, _, _, _] => (1, 3),
        [b'-', _, _, _, _] => (-1, 3),
        _ => return None,
    };
    let minutes = parse_digits(text.get(minutes_at..)?)?;
    let hours = parse_digits(text.get(1..3)?)?;
    (hours <= 23 && minutes <= 59).then_some(sign * (hours * 3600 + minutes * 60))
}

/// A number of ASCII digits alone: the parser of the standard library also takes a sign.
fn parse_digits(text: &str) -> Option<i64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// `seconds` in nanoseconds. `None` if it is NaN or does not fit.
#[must_use]
pub fn seconds_to_ns(seconds: f64) -> Option<i64> {
    let ns = seconds * 1e9;
    #[allow(clippy::cast_possible_truncation, reason = "the range was checked")]
    (ns.is_finite() && ns.abs() < 9.2e18).then(|| ns.round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_of_samples_are_exact() {
        for (text, want) in [
            ("1534952005", Some(1_534_952_005_000_000_000)),
            ("1534952005.5", Some(1_534_952_005_500_000_000)),
            ("1534952005.123456789", Some(1_534_952_005_123_456_789)),
            ("-0.000000001", Some(-1)),
            ("1.5e9", Some(1_500_000_000_000_000_000)),
            ("2020-01-01T00:00:00Z", Some(1_577_836_800_000_000_000)),
            ("9223372037", None),
            ("1e30", None),
            (".", None),
            ("", None),
            ("x", None),
        ] {
            assert_eq!(parse_exact(text), want.map(Timestamp), "{text}");
        }
    }

    #[test]
    fn rfc_3339_is_read_as_it_is_defined() {
        for (text, want) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1969-12-31 23:59:59.5z", -500_000_000),
            ("2016-12-31T23:59:60Z", 1_483_228_799_000_000_000),
            ("2024-02-29t00:00:00-23:59", 1_709_251_140_000_000_000),
            ("2024-02-29T00:00:00.1234567899+00:00", 1_709_164_800_123_456_789),
            ("2024-02-29T01:00:00+0100", 1_709_164_800_000_000_000),
        ] {
            assert_eq!(parse_rfc3339(text), Some(want), "{text}");
        }
        for text in [
            "2023-02-29T00:00:00Z",
            "2024-00-01T00:00:00Z",
            "2024-13-01T00:00:00Z",
            "2024-01-00T00:00:00Z",
            "2024-01-01T24:00:00Z",
            "2024-01-01T00:60:00Z",
            "2024-01-01T00:00:61Z",
            "2024-01-01T00:00:00",
            "2024-01-01T00:00:00.Z",
            "2024-01-01T00:00:00.5",
            "2024-01-01T00:00:00+24:00",
            "2024-01-01T00:00:00+01:0",
            "2024-01-01T00:00:00ZZ",
            "2024-01-01T+1:00:00Z",
            "+024-01-01T00:00:00Z",
            "2024/01/01T00:00:00Z",
            "2024-01-01T00:00:0\u{20ac}",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
