//! Dates and times of day as people write them, and in the layouts of Go's `time.Parse`.
//!
//! This only takes a text apart. What is left open, such as the order of day and month or the time
//! zone, is decided in [`super::time`].

use crate::go_layout::{MONTHS, WEEKDAYS, is_fraction, tokens};
use m3_metric::time::NS_PER_S;

/// Abbreviations that have one meaning, with their hours ahead of UTC. CST, IST and BST have many.
const ZONES: [(&str, i64); 14] = [
    ("z", 0),
    ("utc", 0),
    ("gmt", 0),
    ("cet", 1),
    ("cest", 2),
    ("eet", 2),
    ("eest", 3),
    ("jst", 9),
    ("est", -5),
    ("edt", -4),
    ("mst", -7),
    ("mdt", -6),
    ("pst", -8),
    ("pdt", -7),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Date {
    /// Year, month and day.
    Known([i64; 3]),
    /// Day and month in either order, and the year.
    YearLast { parts: [i64; 3], has_dots: bool },
    /// Three numbers of up to two digits.
    Short([i64; 3]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) date: Date,
    pub(super) of_day_ns: i64,
    /// How far the time is ahead of UTC, if the text says so.
    pub(super) offset_s: Option<i64>,
}

/// Reads a date, which a time of day and a zone may follow.
pub(super) fn parse(text: &str) -> Option<Written> {
    let mut text = Cursor(text.as_bytes());
    if text.name(&WEEKDAYS).is_some() {
        text.skip(b" ,.");
    }

    let (date, of_day_ns) = if text.digits() == 8 && text.0.get(8) == Some(&b'T') {
        let date = Date::Known([text.fixed(4)?, text.fixed(2)?, text.fixed(2)?]);
        text.skip(b"T");
        (date, of_day_ns([text.fixed(2)?, text.fixed(2)?, text.fixed(2)?], text.fraction())?)
    } else {
        let date = text.date()?;
        text.skip(b" ,Tt_:");
        text.word("at ");
        (date, if text.digits() > 0 { text.clock()? } else { 0 })
    };

    text.skip(b" ");
    let offset_s = if text.0.is_empty() { None } else { Some(text.zone()?) };

    // Go and JavaScript add the zone's name to its offset.
    let is_name = |name: &[u8]| name.iter().all(|c| c.is_ascii_alphabetic() || b" ()".contains(c));
    let is_whole = text.0.is_empty() || text.0.starts_with(b" ") && is_name(text.0);
    is_whole.then_some(Written { date, of_day_ns, offset_s })
}

/// Whether the text is a time of day alone.
pub(super) fn is_clock(text: &str) -> bool {
    let mut text = Cursor(text.as_bytes());
    text.clock().is_some()
}

/// Reads `UTC`, `+02:00` and the like as seconds ahead of UTC.
pub(super) fn parse_offset(text: &str) -> Option<i64> {
    let mut text = Cursor(text.as_bytes());
    text.zone().filter(|_| text.0.is_empty())
}

/// The year that two digits stand for, as in Go and POSIX.
pub(super) const fn full_year(short: i64) -> i64 {
    short + if short >= 69 { 1900 } else { 2000 }
}

fn of_day_ns([hour, minute, second]: [i64; 3], fraction_ns: i64) -> Option<i64> {
    // A leap second is the one before it.
    let seconds = hour * 3600 + minute * 60 + second.min(59);
    (hour < 24 && minute < 60 && second <= 60).then_some(seconds * NS_PER_S + fraction_ns)
}

fn hour_of_half(hour: i64, is_afternoon: Option<bool>) -> Option<i64> {
    match is_afternoon {
        None => Some(hour),
        Some(is_afternoon) => (hour <= 12).then_some(hour % 12 + 12 * i64::from(is_afternoon)),
    }
}

/// Reads `text` by a layout of Go, which shows how 2006-01-02 15:04:05 -07:00 is written.
pub(super) fn parse_layout(layout: &str, text: &str) -> Option<Written> {
    let mut text = Cursor(text.as_bytes());
    let mut date = [0, 1, 1];
    let mut clock = [0; 3];
    let mut fraction_ns = 0;
    let mut is_afternoon = None;
    let mut offset_s = None;

    for token in tokens(layout) {
        match token {
            "2006" => date[0] = text.fixed(4)?,
            "06" => date[0] = full_year(text.fixed(2)?),
            "January" | "Jan" => date[1] = text.name(&MONTHS)?,
            "Monday" | "Mon" => text.name(&WEEKDAYS).map(drop)?,
            "01" | "1" => date[1] = text.short()?,
            "02" | "2" | "_2" => {
                text.skip(b" ");
                date[2] = text.short()?;
            }
            "15" | "03" | "3" => clock[0] = text.short()?,
            "04" | "4" => clock[1] = text.short()?,
            "05" | "5" => {
                clock[2] = text.short()?;
                fraction_ns = text.fraction();
            }
            _ if is_fraction(token) => fraction_ns = fraction_ns.max(text.fraction()),
            "PM" | "pm" => is_afternoon = Some(text.half()?),
            " " => text.skip(b" "),
            zone if zone == "MST" || zone.ends_with(['7', '0']) && zone.len() > 2 => {
                offset_s = Some(text.zone()?);
            }
            literal => {
                text.0 = text.0.strip_prefix(literal.as_bytes())?;
                if literal == "Z" {
                    offset_s = Some(0);
                }
            }
        }
    }

    clock[0] = hour_of_half(clock[0], is_afternoon)?;
    let of_day_ns = of_day_ns(clock, fraction_ns).filter(|_| text.0.is_empty())?;
    Some(Written { date: Date::Known(date), of_day_ns, offset_s })
}

/// A part of a date.
#[derive(Clone, Copy)]
enum Part {
    Year(i64),
    Month(i64),
    /// Up to two digits.
    Number(i64),
}

/// The rest of a text.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    fn skip(&mut self, any_of: &[u8]) {
        self.0 = &self.0[self.0.iter().take_while(|byte| any_of.contains(byte)).count()..];
    }

    /// Takes `word` in any case, if it is next.
    fn word(&mut self, word: &str) -> bool {
        let split = self.0.split_at_checked(word.len());
        let rest = split.filter(|(next, _)| next.eq_ignore_ascii_case(word.as_bytes()));
        rest.map(|(_, rest)| self.0 = rest).is_some()
    }

    fn digits(&self) -> usize {
        self.0.iter().take_while(|byte| byte.is_ascii_digit()).count()
    }

    fn letters(&self) -> usize {
        self.0.iter().take_while(|byte| byte.is_ascii_alphabetic()).count()
    }

    /// Takes exactly `len` digits, at most nine.
    fn fixed(&mut self, len: usize) -> Option<i64> {
        let (digits, rest) = self.0.split_at_checked(len)?;
        let add = |sum, digit: &u8| Some(sum * 10 + i64::from(char::from(*digit).to_digit(10)?));
        let number = digits.iter().try_fold(0, add)?;
        self.0 = rest;
        Some(number)
    }

    /// Takes one or two digits.
    fn short(&mut self) -> Option<i64> {
        self.fixed(2).or_else(|| self.fixed(1))
    }

    /// Takes one of `names` or its abbreviation, and returns its number from 1.
    fn name(&mut self, names: &[&str]) -> Option<i64> {
        let (word, rest) = self.0.split_at(Some(self.letters()).filter(|len| *len >= 3)?);
        let begins = |name: &&str| {
            name.as_bytes().get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        let at = names.iter().position(begins)?;
        self.0 = rest;
        Some(at as i64 + 1)
    }

    fn part(&mut self) -> Option<Part> {
        match self.digits() {
            0 => self.name(&MONTHS).map(Part::Month),
            4 => self.fixed(4).map(Part::Year),
            len @ (1 | 2) => {
                let number = self.fixed(len)?;
                let _ = ["st", "nd", "rd", "th"].into_iter().any(|suffix| self.word(suffix));
                Some(Part::Number(number))
            }
            _ => None,
        }
    }

    fn date(&mut self) -> Option<Date> {
        use Part::{Month, Number, Year};
        let first = self.part()?;
        let has_dots = self.0.starts_with(b".");
        self.skip(b"-/., ");

        let second = self.part()?;
        self.skip(b"-/., ");

        Some(match (first, second, self.part()?) {
            (Year(year), Month(month) | Number(month), Number(day))
            | (Number(day), Month(month), Year(year))
            | (Month(month), Number(day), Year(year)) => Date::Known([year, month, day]),
            // With a month's name, spreadsheets put a year of two digits last.
            (Month(month), Number(day), Number(year))
            | (Number(day), Month(month), Number(year)) => {
                Date::Known([full_year(year), month, day])
            }
            (Number(a), Number(b), Year(year)) => Date::YearLast { parts: [a, b, year], has_dots },
            (Number(a), Number(b), Number(c)) => Date::Short([a, b, c]),
            _ => return None,
        })
    }

    /// Takes a fraction of a second if one is next, and returns its nanoseconds.
    fn fraction(&mut self) -> i64 {
        let [b'.' | b',', rest @ ..] = self.0 else { return 0 };
        let len = Cursor(rest).digits();
        if len > 0 {
            self.0 = &rest[len..];
        }
        let kept = len.min(9);
        Cursor(rest).fixed(kept).unwrap_or(0) * 10_i64.pow(9 - kept as u32)
    }

    /// Takes AM or PM, and says whether it is PM.
    fn half(&mut self) -> Option<bool> {
        let mut any = |words: [&str; 2]| words.into_iter().any(|word| self.word(word));
        if any(["pm", "p.m."]) { Some(true) } else { any(["am", "a.m."]).then_some(false) }
    }

    fn clock(&mut self) -> Option<i64> {
        let hour = self.short()?;
        let minute = self.word(":").then(|| self.fixed(2))??;
        let (second, fraction_ns) =
            if self.word(":") { (self.fixed(2)?, self.fraction()) } else { (0, 0) };
        // Recent browsers put a narrow space before AM and PM.
        let _ = self.word(" ") || self.word("\u{202f}");
        of_day_ns([hour_of_half(hour, self.half())?, minute, second], fraction_ns)
    }

    fn zone(&mut self) -> Option<i64> {
        let (name, rest) = self.0.split_at(self.letters());
        if !name.is_empty() {
            let known = ZONES.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
            let hours = known?.1;
            self.0 = rest;
            if hours != 0 || !matches!(rest, [b'+' | b'-', ..]) {
                return Some(hours * 3600);
            }
        }

        let sign = if self.word("-") { -1 } else { self.word("+").then_some(1)? };
        let hours = self.short()?;
        let mut next = || if self.word(":") || self.digits() > 0 { self.fixed(2) } else { Some(0) };
        let minutes = next()?;
        let seconds = next()?;
        let is_valid = hours < 24 && minutes < 60 && seconds < 60;
        is_valid.then_some(sign * (hours * 3600 + minutes * 60 + seconds))
    }
}
