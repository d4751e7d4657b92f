//! The spellings of times and intervals, and days on which clocks change.

use super::*;
use m3_metric::calendar::DateTime;

/// Wednesday, 2024-04-03 04:05:06 UTC.
const NOW_MS: i64 = 1_712_117_106_000;

fn utc(ms: i64) -> String {
    DateTime::from_seconds(ms / 1_000).to_string()
}

#[test]
fn times_in_all_spellings() {
    for (spellings, expected) in [
        ("now|NOW|1712117106|now+0s", "2024-04-03T04:05:06"),
        ("-90min|-1h30min|now - 5400 seconds|-2hours+30MINUTES", "2024-04-03T02:35:06"),
        ("-1mon|-30d|-4w2days", "2024-03-04T04:05:06"),
        ("+1y", "2025-04-03T04:05:06"),
        ("today|midnight|wednesday|apr3|April 03|00:00", "2024-04-03T00:00:00"),
        ("20140307|140307|03/07/14|3/7/2014|07.03.14", "2014-03-07T00:00:00"),
        ("18:12_20140307|18:12 140307|6:12pm 03/07/14|18:12_07.03.14", "2014-03-07T18:12:00"),
        ("noon yesterday|12:00 tue|9am tuesday+3h|teatime-28h", "2024-04-02T12:00:00"),
        ("8pm tomorrow", "2024-04-04T20:00:00"),
        ("thursday", "2024-03-28T00:00:00"),
        ("12/31/99", "1999-12-31T00:00:00"),
        ("0|+0", "1970-01-01T00:00:00"),
        ("20141399", "1970-08-22T02:49:59"),
    ] {
        for text in spellings.split('|') {
            assert_eq!(
                utc(parse_time(text, NOW_MS, &Zone::default()).unwrap()),
                expected,
                "{text}"
            );
        }
    }
}

#[test]
fn invalid_times_are_rejected() {
    let error = |text| parse_time(text, NOW_MS, &Zone::default()).unwrap_err();
    for text in ["", "xx", "-5m", "-", "now-", "25:00", "1:5", "1:é", "feb30", "may", "13/1/20"] {
        assert_eq!(error(text), TimeError::Time { text: text.into() });
    }
    for text in ["1712117106000", "-99999999999999999999y", "+8000y", "99999999999999999999"] {
        assert_eq!(error(text), TimeError::OutOfRange { text: text.into() });
    }
}

#[test]
fn intervals() {
    for (text, seconds) in [
        ("0s", 0),
        ("+5MIN", 300),
        ("-1hr", -3_600),
        ("1hour 30minutes", 5_400),
        ("-1h30min", -1_800),
        ("2weeks", 1_209_600),
    ] {
        assert_eq!(parse_interval(text), Ok(seconds * 1_000), "{text}");
    }
    for text in ["", "5", "5m", "min", "1.5h", "1h?", "1é"] {
        assert_eq!(parse_interval(text), Err(TimeError::Interval { text: text.into() }));
    }
}

#[test]
fn dates_are_local_to_the_zone() {
    let berlin = Zone::parse("europe/berlin").unwrap();
    let angeles = Zone::parse("America/Los_Angeles").unwrap();
    for (zone, text, expected) in [
        (&berlin, "today", "2024-04-02T22:00:00"),
        (&angeles, "today", "2024-04-02T07:00:00"),
        (&berlin, "-1h", "2024-04-03T03:05:06"),
        (&berlin, "01:30_20240331", "2024-03-31T00:30:00"),
        (&berlin, "02:30_20240331", "2024-03-31T01:30:00"),
        (&berlin, "03:30_20240331", "2024-03-31T01:30:00"),
        (&berlin, "02:30_20241027", "2024-10-27T01:30:00"),
        (&berlin, "20500701", "2050-06-30T22:00:00"),
    ] {
        assert_eq!(utc(parse_time(text, NOW_MS, zone).unwrap()), expected, "{text}");
    }

    let kolkata = Zone::parse("Asia/Kolkata").unwrap();
    assert_eq!(utc(kolkata.start_of(NOW_MS, Unit::Hour)), "2024-04-03T03:30:00");
    assert_eq!(utc(berlin.start_of(NOW_MS, Unit::Week)), "2024-03-31T22:00:00");
    assert_eq!(utc(berlin.start_of_week(NOW_MS, 7)), "2024-03-30T23:00:00");
    assert_eq!(utc(berlin.start_of(NOW_MS, Unit::Year)), "2023-12-31T23:00:00");
    assert!(Zone::parse("../Mars").is_err());
}
