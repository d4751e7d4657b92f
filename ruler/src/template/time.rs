//! The methods of Go's `time.Time` and `time.Duration`, and its layouts of times.
//!
//! Times are in UTC, also after `.Local`, so that all nodes expand a template alike.

use super::value::{Value, text};
use super::{Problem, shortest};
use m3_metric::calendar::{DAY_SECONDS, DateTime, days_since_1970};
use m3_metric::go_duration;
use m3_metric::time::{NS_PER_MS, NS_PER_S};

pub(super) const DEFAULT_LAYOUT: &str = "2006-01-02 15:04:05.999999999 -0700 MST";
const RFC_3339: &str = "2006-01-02T15:04:05.999999999Z07:00";

const DAY_NS: i64 = DAY_SECONDS * NS_PER_S;
#[rustfmt::skip]
const MONTHS: [&str; 12] = [
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
];
const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/// The parts of a layout. Each comes before those that it begins with.
#[rustfmt::skip]
const LAYOUT_PARTS: [&str; 34] = [
    "January", "Jan", "Monday", "Mon", "MST", "2006", "_2006", "002", "__2", "_2", "01", "02", "03",
    "04", "05", "06", "15", "1", "2", "3", "4", "5", "PM", "pm", "-070000", "-07:00:00", "-0700",
    "-07:00", "-07", "Z070000", "Z07:00:00", "Z0700", "Z07:00", "Z07",
];

/// The time of a Unix timestamp, cut to milliseconds.
pub(super) fn from_seconds<'a>(seconds: f64) -> Result<Value<'a>, Problem> {
    let ns = seconds * 1e9;
    if ns.abs() <= i64::MAX as f64 {
        Ok(Value::Time(ns as i64 / NS_PER_MS * NS_PER_MS))
    } else {
        Err(Problem::Time(shortest(seconds)))
    }
}

/// `None` if there is no such method, or if its result is out of range.
pub(super) fn time_method<'a>(ns: i64, name: &str, args: &[Value<'a>]) -> Option<Value<'a>> {
    use Value::{Bool, Duration, Int, Named, Text, Time};
    let date = DateTime::from_seconds(ns.div_euclid(NS_PER_S));
    Some(match (name, args) {
        ("Format", [Text(layout)]) => text(format(ns, layout)),
        ("String", []) => text(format(ns, DEFAULT_LAYOUT)),
        ("MarshalText", []) => text(format(ns, RFC_3339)),
        ("MarshalJSON", []) => text(format!("\"{}\"", format(ns, RFC_3339))),
        ("GoString", []) => {
            let day = format(ns, "2006, time.January, 2");
            let clock = format!("{}, {}", date.hour(), format(ns, "4, 5"));
            text(format!("time.Date({day}, {clock}, {}, time.UTC)", ns.rem_euclid(NS_PER_S)))
        }
        ("UTC" | "Local", []) => Time(ns),
        ("In", [Text(location)]) if **location == *"UTC" => Time(ns),
        ("Location", []) => text("UTC"),
        ("IsZero" | "IsDST", []) => Bool(false),
        ("Unix", []) => Int(ns.div_euclid(NS_PER_S)),
        ("UnixMilli", []) => Int(ns.div_euclid(NS_PER_MS)),
        ("UnixMicro", []) => Int(ns.div_euclid(1_000)),
        ("UnixNano", []) => Int(ns),
        ("Year", []) => Int(date.year),
        ("Month", []) => Named(date.month, MONTHS[date.month as usize - 1]),
        ("Weekday", []) => Named(date.weekday, WEEKDAYS[date.weekday as usize]),
        ("YearDay", []) => Int(date.yearday),
        ("Day", []) => Int(date.day),
        ("Hour", []) => Int(date.hour()),
        ("Minute", []) => Int(date.minute()),
        ("Second", []) => Int(date.second % 60),
        ("Nanosecond", []) => Int(ns.rem_euclid(NS_PER_S)),
        ("Add", [span]) => Time(ns.checked_add(nanoseconds(span)?)?),
        ("Sub", [Time(other)]) => Duration(ns.saturating_sub(*other)),
        ("Before", [Time(other)]) => Bool(ns < *other),
        ("After", [Time(other)]) => Bool(ns > *other),
        ("Equal", [Time(other)]) => Bool(ns == *other),
        ("Compare", [Time(other)]) => Int(ns.cmp(other) as i64),
        ("AddDate", [Int(years), Int(months), Int(days)]) => {
            let small = |count: &i64| i32::try_from(*count).ok().map(i64::from);
            let months = (date.year + small(years)?) * 12 + date.month - 1 + small(months)?;
            let day = date.day + small(days)?;
            let days = days_since_1970(months.div_euclid(12), months.rem_euclid(12) + 1, day);
            Time(days.checked_mul(DAY_NS)?.checked_add(ns.rem_euclid(DAY_NS))?)
        }
        ("Truncate" | "Round", [unit]) => {
            // Go counts the multiples from the year 1.
            let origin = i128::from(days_since_1970(1, 1, 1)) * i128::from(DAY_NS);
            let multiple = to_multiple(i128::from(ns) - origin, unit, name == "Round")?;
            Time((origin + multiple).try_into().ok()?)
        }
        _ => return None,
    })
}

/// `None` if there is no such method, or if its result is out of range.
pub(super) fn duration_method<'a>(ns: i64, name: &str, args: &[Value<'a>]) -> Option<Value<'a>> {
    let count = |unit: i64| Value::Float((ns / unit) as f64 + (ns % unit) as f64 / unit as f64);
    Some(match (name, args) {
        ("String", []) => text(go_duration::format(ns)),
        ("Hours", []) => count(3_600 * NS_PER_S),
        ("Minutes", []) => count(60 * NS_PER_S),
        ("Seconds", []) => count(NS_PER_S),
        ("Milliseconds", []) => Value::Int(ns / NS_PER_MS),
        ("Microseconds", []) => Value::Int(ns / 1_000),
        ("Nanoseconds", []) => Value::Int(ns),
        ("Abs", []) => Value::Duration(ns.saturating_abs()),
        ("Truncate" | "Round", [unit]) => {
            Value::Duration(to_multiple(ns.into(), unit, name == "Round")?.try_into().ok()?)
        }
        _ => return None,
    })
}

/// A duration, or a whole constant such as `1e9`.
fn nanoseconds(span: &Value<'_>) -> Option<i64> {
    match span {
        Value::Float(ns) if ns.fract() == 0.0 => Some(*ns as i64),
        other => other.as_int().ok(),
    }
}

/// The nearest multiple of `unit`, or the next one toward zero.
fn to_multiple(ns: i128, unit: &Value<'_>, is_nearest: bool) -> Option<i128> {
    let unit = i128::from(nanoseconds(unit)?.max(1));
    let half = if is_nearest { unit / 2 * ns.signum() } else { 0 };
    Some((ns + half) / unit * unit)
}

/// Writes a time in the way that `layout` writes 2006-01-02 15:04:05 -0700.
pub(super) fn format(ns: i64, layout: &str) -> String {
    let date = DateTime::from_seconds(ns.div_euclid(NS_PER_S));
    let mut output = String::new();
    let mut rest = layout;

    while let Some(first) = rest.chars().next() {
        let comes_next = |part: &&str| {
            // "Month" and "Janet" are plain words.
            rest.strip_prefix(*part).is_some_and(|after| {
                !matches!(*part, "Jan" | "Mon")
                    || !after.starts_with(|c: char| c.is_ascii_lowercase())
            })
        };
        let used = if let Some(part) = LAYOUT_PARTS.into_iter().find(comes_next) {
            output += &format_part(date, part);
            part.len()
        } else if let Some(digits) = fraction_digits(rest) {
            let fraction = format!("{first}{:09}", ns.rem_euclid(NS_PER_S));
            let fraction = &fraction[..=digits.min(9)];
            let trimmed = fraction.trim_end_matches(['0', first]);
            output += if rest[1..].starts_with('9') { trimmed } else { fraction };
            digits + 1
        } else {
            output.push(first);
            first.len_utf8()
        };
        rest = &rest[used..];
    }
    output
}

/// The number of digits, if `layout` begins with a fraction such as `.000` or `,999`.
fn fraction_digits(layout: &str) -> Option<usize> {
    let digits = layout.strip_prefix(['.', ','])?;
    let digit = digits.chars().next().filter(|c| matches!(c, '0' | '9'))?;
    let after = digits.trim_start_matches(digit);
    (!after.starts_with(|c: char| c.is_ascii_digit())).then_some(digits.len() - after.len())
}

fn format_part(date: DateTime, part: &str) -> String {
    let month = MONTHS[date.month as usize - 1];
    let weekday = WEEKDAYS[date.weekday as usize];
    let width = part.len();
    let number = |value: i64| {
        if part.starts_with('_') { format!("{value:width$}") } else { format!("{value:0width$}") }
    };

    match part {
        "January" => month.to_owned(),
        "Jan" => month[..3].to_owned(),
        "Monday" => weekday.to_owned(),
        "Mon" => weekday[..3].to_owned(),
        "2006" => number(date.year),
        "_2006" => format!("_{}", date.year),
        "06" => number(date.year % 100),
        "1" | "01" => number(date.month),
        "2" | "02" | "_2" => number(date.day),
        "002" | "__2" => number(date.yearday),
        "15" => number(date.hour()),
        "3" | "03" => number((date.hour() + 11) % 12 + 1),
        "4" | "04" => number(date.minute()),
        "5" | "05" => number(date.second % 60),
        "PM" | "pm" if date.hour() >= 12 => part.to_owned(),
        "PM" => "AM".to_owned(),
        "pm" => "am".to_owned(),
        "MST" => "UTC".to_owned(),
        zone if zone.starts_with('Z') => "Z".to_owned(),
        zone => zone.replace("-07", "+00"),
    }
}
