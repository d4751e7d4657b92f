//! Writes times in UTC by a layout of Go, which shows how `Mon Jan 2 15:04:05 MST 2006` would look.

use crate::go_layout::{MONTHS, WEEKDAYS, is_fraction, tokens};
use m3_metric::calendar::DateTime;

#[derive(Clone, Copy, Debug)]
enum Element {
    Letter(char),
    Text(fn(&DateTime) -> &'static str),
    /// A number, its least width, and what fills that.
    Number(fn(&DateTime) -> i64, usize, char),
    /// The separator and the digits of a second's fraction, and whether its last zeros are dropped.
    Fraction(char, usize, bool),
}

const fn hour_of_12(time: &DateTime) -> i64 {
    (time.hour() + 11) % 12 + 1
}

fn element(token: &str) -> Element {
    let first = token.chars().next().unwrap_or_default();
    match token {
        "January" => Element::Text(|time| MONTHS[time.month as usize - 1]),
        "Jan" => Element::Text(|time| &MONTHS[time.month as usize - 1][..3]),
        "Monday" => Element::Text(|time| WEEKDAYS[time.weekday as usize]),
        "Mon" => Element::Text(|time| &WEEKDAYS[time.weekday as usize][..3]),
        "PM" => Element::Text(|time| if time.hour() < 12 { "AM" } else { "PM" }),
        "pm" => Element::Text(|time| if time.hour() < 12 { "am" } else { "pm" }),
        "MST" => Element::Text(|_| "UTC"),
        "-07:00:00" => Element::Text(|_| "+00:00:00"),
        "-07:00" => Element::Text(|_| "+00:00"),
        "-0700" => Element::Text(|_| "+0000"),
        "-07" => Element::Text(|_| "+00"),
        "2006" => Element::Number(|time| time.year, 4, '0'),
        "002" => Element::Number(|time| time.yearday, 3, '0'),
        "01" => Element::Number(|time| time.month, 2, '0'),
        "02" => Element::Number(|time| time.day, 2, '0'),
        "03" => Element::Number(hour_of_12, 2, '0'),
        "04" => Element::Number(|time| time.minute(), 2, '0'),
        "05" => Element::Number(|time| time.second % 60, 2, '0'),
        "06" => Element::Number(|time| time.year % 100, 2, '0'),
        "15" => Element::Number(|time| time.hour(), 2, '0'),
        "_2" => Element::Number(|time| time.day, 2, ' '),
        "1" => Element::Number(|time| time.month, 1, '0'),
        "2" => Element::Number(|time| time.day, 1, '0'),
        "3" => Element::Number(hour_of_12, 1, '0'),
        "4" => Element::Number(|time| time.minute(), 1, '0'),
        "5" => Element::Number(|time| time.second % 60, 1, '0'),
        _ if is_fraction(token) => {
            Element::Fraction(first, (token.len() - 1).min(9), token.ends_with('9'))
        }
        // Also `Z07:00` and its like, which are `Z` in UTC.
        _ => Element::Letter(first),
    }
}

#[derive(Clone, Debug)]
pub(super) struct Layout(Vec<Element>);

impl Layout {
    pub(super) fn parse(text: &str) -> Self {
        Self(tokens(text).map(element).collect())
    }

    pub(super) fn push(&self, out: &mut String, ms: i64) {
        let time = DateTime::from_seconds(ms.div_euclid(1000));
        for element in &self.0 {
            match *element {
                Element::Letter(letter) => out.push(letter),
                Element::Text(text) => out.push_str(text(&time)),
                Element::Number(number, width, fill) => {
                    let mut buffer = itoa::Buffer::new();
                    let digits = buffer.format(number(&time));
                    out.extend(std::iter::repeat_n(fill, width.saturating_sub(digits.len())));
                    out.push_str(digits);
                }
                Element::Fraction(separator, len, is_trimmed) => {
                    let mut buffer = itoa::Buffer::new();
                    // The leading 1 keeps the zeros after it.
                    let digits = &buffer.format((1000 + ms.rem_euclid(1000)) * 1_000_000)[1..=len];
                    let digits = if is_trimmed { digits.trim_end_matches('0') } else { digits };
                    if !digits.is_empty() {
                        out.push(separator);
                        out.push_str(digits);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Layout;

    #[test]
    fn times_are_written_as_go_writes_them() {
        for (layout, ms, want) in [
            ("2006-01-02T15:04:05.999Z07:00", 1_709_211_909_050, "2024-02-29T13:05:09.05Z"),
            ("2006-01-02T15:04:05.999Z07:00", 0, "1970-01-01T00:00:00Z"),
            ("02.01.06 15:04:05,000000 -0700", -1, "31.12.69 23:59:59,999000 +0000"),
            ("Mon Jan _2 3:4:5 PM MST", 0, "Thu Jan  1 12:0:0 AM UTC"),
            (
                "Monday, January 2 03pm é 002_2006",
                46_800_000,
                "Thursday, January 1 01pm é 001_1970",
            ),
        ] {
            let mut out = String::new();
            Layout::parse(layout).push(&mut out, ms);
            assert_eq!(out, want);
        }
    }
}
