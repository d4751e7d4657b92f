//! The time that a cell stands for: a Unix time, a spreadsheet's serial number, or a date.

use super::date::{self, Date, Written};
use super::number;
use crate::import::record::is_storable;
use m3_metric::calendar::{DAY_SECONDS, days_in_month, days_since_1970};
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use std::ops::Range;
use std::sync::Arc;

const DAY_MS: i64 = DAY_SECONDS * 1000;
/// The seconds from 1989 to 2262. A number without a unit must be such a time in one of the units.
/// That leaves out dates written as one number, such as 20260304 and 202603041200.
const LIKELY_SECONDS: Range<i128> = 600_000_000..9_223_372_036;
/// A likely time in too fine a unit is before this.
const SECONDS_OF_1971: i128 = 365 * 86_400;
/// The serial numbers of the days from 1982 to 2119.
const LIKELY_SERIALS: Range<i128> = 30_000..80_000;
/// The serial number of 1970-01-01.
const SERIAL_OF_1970: i128 = 25_569;

/// Words that make another zone of GMT.
const SEASON_WORDS: [&str; 4] = ["daylight", "summer", "standard", "dst"];

/// A time zone: how many milliseconds it is ahead of UTC at a time in milliseconds.
#[derive(Clone)]
pub struct Zone(Arc<dyn Fn(i64) -> i64 + Send + Sync>);

impl std::fmt::Debug for Zone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Zone")
    }
}

impl Zone {
    pub fn new(offset_ms: impl Fn(i64) -> i64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(offset_ms))
    }

    pub(super) fn fixed(offset_s: i64) -> Self {
        Self::new(move |_| offset_s * 1000)
    }

    /// The offset of a local time.
    fn offset_ms(&self, local_ms: i64) -> Result<i64, TimeError> {
        let [before, after] = [-DAY_MS, DAY_MS].map(|shift| self.0(local_ms + shift));
        match [before, after].map(|offset| self.0(local_ms - offset) == offset) {
            [true, true] if before != after => Err(TimeError::Repeated),
            [true, _] => Ok(before),
            [_, true] => Ok(after),
            _ => Err(TimeError::Skipped),
        }
    }
}

/// The zone in the name of a time column, as in `Time (UTC)`, `Time (UTC+2)` and `Time (CET)`.
pub(super) struct NamedZone {
    pub(super) column: String,
    offset_s: i64,
    /// False for a name such as CET, which people also use while clocks show summer time.
    is_fixed: bool,
}

impl NamedZone {
    pub(super) fn find(column: &str) -> Option<Self> {
        let is_start = |at: &usize| !column[..*at].ends_with(char::is_alphanumeric);
        column.char_indices().map(|(at, _)| at).filter(is_start).find_map(|at| {
            let rest = column[at..].split([')', ']', '_', ',']).next()?;
            let word = rest.split(|c: char| !c.is_alphabetic()).next()?;
            let is_fixed = ["utc", "gmt"].iter().any(|name| word.eq_ignore_ascii_case(name));
            // In lower case, `est` is more likely an estimate.
            if !is_fixed && (word.len() < 3 || word.contains(char::is_lowercase)) {
                return None;
            }

            let with_offset = date::parse_offset(&rest.replace(' ', ""));

            // `UTC+2h` and Windows' `GMT Daylight Time` are not UTC.
            let is_modified = rest.contains(|c: char| c.is_ascii_digit())
                || SEASON_WORDS.iter().any(|season| rest.to_lowercase().contains(season));
            if is_fixed && is_modified && with_offset.is_none() {
                return None;
            }

            let offset_s = with_offset.or_else(|| date::parse_offset(word))?;
            Some(Self { column: column.to_owned(), offset_s, is_fixed })
        })
    }

    /// The zone, if the name leaves no doubt about it.
    pub(super) fn zone(&self) -> Option<Zone> {
        self.is_fixed.then(|| Zone::fixed(self.offset_s))
    }

    /// Whether the name can mean `zone` at this time.
    pub(super) fn agrees_with(&self, zone: &Zone, ms: i64) -> bool {
        let days: &[i64] = if self.is_fixed { &[0] } else { &[0, 91, 182, 273] };
        days.iter().any(|days| zone.0(ms - days * DAY_MS) == self.offset_s * 1000)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum TimeFormat {
    /// A date, or a Unix time whose size shows its unit.
    #[default]
    Any,
    Date,
    /// A Unix time in a unit of so many nanoseconds.
    Unix(i64),
    /// Days since 1899-12-30.
    Serial,
    /// A layout of Go.
    Layout(String),
}

impl TimeFormat {
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        Ok(match name {
            "rfc3339" => Self::Date,
            "unix_s" => Self::Unix(NS_PER_S),
            "unix_ms" => Self::Unix(NS_PER_MS),
            "unix_us" => Self::Unix(1000),
            "unix_ns" => Self::Unix(1),
            "excel" => Self::Serial,
            _ => match name.strip_prefix("custom:") {
                Some(layout) if layout.contains("06") => Self::Layout(layout.to_owned()),
                _ => {
                    return Err(
                        "use unix_s, unix_ms, unix_us, unix_ns, rfc3339, excel, or a layout \
                                of Go such as custom:2006-01-02 15:04:05"
                            .to_owned(),
                    );
                }
            },
        })
    }
}

/// The order of the parts of a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Dmy,
    Mdy,
    Ymd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeError {
    Invalid,
    /// A number that is no likely time in any unit.
    NoUnit,
    /// A number that is in 1970 in the given unit, and a likely time in a coarser one.
    OtherUnit,
    LikelySerial,
    /// A number in scientific notation, of which a spreadsheet has dropped digits.
    Rounded,
    OutOfRange,
    NoOrder {
        has_dots: bool,
    },
    ShortYear,
    /// The date needs another order than the file has.
    OtherOrder,
    NoZone,
    /// The local time occurs twice, because clocks were put back.
    Repeated,
    /// The local time does not occur, because clocks were put forward.
    Skipped,
}

/// Whether the cell is a time, if perhaps an ambiguous one.
pub(super) fn is_time(cell: &str, format: &TimeFormat) -> bool {
    use TimeError::{Invalid, LikelySerial, NoUnit, Rounded};
    !matches!(parse(cell, format, &mut None, None), Err(Invalid | NoUnit | LikelySerial | Rounded))
}

/// Reads a time as nanoseconds since 1970. Sets `order` if it is unknown and the date shows it.
pub(super) fn parse(
    cell: &str,
    format: &TimeFormat,
    order: &mut Option<Order>,
    zone: Option<&Zone>,
) -> Result<i64, TimeError> {
    let (local_ns, offset_s) = match (format, decimal(cell)) {
        (TimeFormat::Layout(layout), _) => local(date::parse_layout(layout, cell), order)?,
        (TimeFormat::Any, Some(number)) => (unix_ns(number)?, Some(0)),
        (TimeFormat::Unix(unit), Some(number)) => {
            let ns = number * i128::from(*unit) / ONE;
            if ns / ONE < SECONDS_OF_1971 && unix_ns(number).is_ok() {
                return Err(TimeError::OtherUnit);
            }
            (ns, Some(0))
        }
        (TimeFormat::Serial, Some(number)) => (serial_ns(number), None),
        (TimeFormat::Any | TimeFormat::Unix(_), None)
            if cell.contains(['E', 'e']) && number::is_number(cell) =>
        {
            return Err(TimeError::Rounded);
        }
        (TimeFormat::Any | TimeFormat::Date, None) => local(date::parse(cell), order)?,
        _ => return Err(TimeError::Invalid),
    };

    let narrow = |ns: i128| {
        let ns = i64::try_from(ns).ok().filter(|ns| is_storable(ns.div_euclid(NS_PER_MS)));
        ns.ok_or(TimeError::OutOfRange)
    };
    let offset_ms = match offset_s {
        Some(seconds) => seconds * 1000,
        None => {
            zone.ok_or(TimeError::NoZone)?.offset_ms(narrow(local_ns)?.div_euclid(NS_PER_MS))?
        }
    };
    narrow(local_ns - i128::from(offset_ms * NS_PER_MS))
}

/// What [`decimal`] returns for 1.
const ONE: i128 = 1_000_000_000;

/// Reads a number without rounding, in billionths.
fn decimal(cell: &str) -> Option<i128> {
    let digits = cell.strip_prefix('-').unwrap_or(cell);
    let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
    let is_plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_plain(whole) || !is_plain(fraction) {
        // A spreadsheet may have put separators of thousands into a Unix time.
        let is_grouped = cell.bytes().all(|byte| !byte.is_ascii_alphabetic() && byte != b'-');
        let number = is_grouped.then(|| number::parse(cell, &mut None).ok())??;
        return (number.fract() == 0.0 && (1e8..9e15).contains(&number))
            .then(|| number as i128 * ONE);
    }

    let billionths = fraction.bytes().chain(std::iter::repeat(b'0')).take(9);
    let whole = i128::from(whole.parse::<i64>().ok()?);
    let number = billionths.fold(whole, |sum, digit| sum * 10 + i128::from(digit - b'0'));
    Some(if digits.len() < cell.len() { -number } else { number })
}

fn unix_ns(number: i128) -> Result<i128, TimeError> {
    let in_each_unit = [1, 1000, 1_000_000, ONE].map(|per_second| number / per_second);
    match in_each_unit.into_iter().find(|ns| LIKELY_SECONDS.contains(&(ns / ONE))) {
        Some(ns) => Ok(ns),
        None if LIKELY_SERIALS.contains(&(number / ONE)) => Err(TimeError::LikelySerial),
        None => Err(TimeError::NoUnit),
    }
}

/// A serial number is a rounded fraction of a day, so it gives the nearest second.
fn serial_ns(number: i128) -> i128 {
    let ns = (number - SERIAL_OF_1970 * ONE) * i128::from(DAY_SECONDS);
    (ns + ONE / 2).div_euclid(ONE) * ONE
}

/// The nanoseconds of a date's local time, and its offset.
fn local(
    written: Option<Written>,
    order: &mut Option<Order>,
) -> Result<(i128, Option<i64>), TimeError> {
    let Written { date, of_day_ns, offset_s } = written.ok_or(TimeError::Invalid)?;
    let days = match (date, *order) {
        (Date::Known(parts), _) => days_of(parts).ok_or(TimeError::Invalid)?,
        (Date::Short(_), None) => return Err(TimeError::ShortYear),
        (Date::Short([day, month, year]), Some(Order::Dmy))
        | (Date::Short([month, day, year]), Some(Order::Mdy))
        | (Date::Short([year, month, day]), Some(Order::Ymd)) => {
            days_of([date::full_year(year), month, day]).ok_or(TimeError::OtherOrder)?
        }
        (Date::YearLast { parts: [a, b, year], has_dots }, known) => {
            match (days_of([year, b, a]), days_of([year, a, b]), known) {
                (None, None, _) => return Err(TimeError::Invalid),
                (Some(days), _, Some(Order::Dmy)) | (_, Some(days), Some(Order::Mdy)) => days,
                (_, _, Some(_)) => return Err(TimeError::OtherOrder),
                (Some(days), Some(_), None) if a == b => days,
                (Some(_), Some(_), None) => return Err(TimeError::NoOrder { has_dots }),
                (Some(days), None, None) | (None, Some(days), None) => {
                    *order = Some(if a > b { Order::Dmy } else { Order::Mdy });
                    days
                }
            }
        }
    };
    Ok((i128::from(days * DAY_SECONDS) * ONE + i128::from(of_day_ns), offset_s))
}

fn days_of([year, month, day]: [i64; 3]) -> Option<i64> {
    let is_date = (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day);
    is_date.then(|| days_since_1970(year, month, day))
}
