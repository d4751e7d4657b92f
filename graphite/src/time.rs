//! Times and intervals as Graphite and M3 spell them. All results are in milliseconds.
//!
//! A time is a reference and an optional offset, as in `noon yesterday-2h`. Case, spaces, commas
//! and underscores are ignored. Where the two disagree, a time means what it does in graphite-web:
//! a day without a time is its midnight, and the sign in `-1h30min` applies to both parts.

mod reference;
mod zone;

pub use zone::Zone;

/// The end of the year 9999. No time or interval is larger in magnitude, so that adding a few of
/// them cannot overflow.
pub const MS_MAX: i64 = 253_402_300_799_000;
/// How much of an invalid text an error repeats.
const QUOTED_CHARACTERS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error(
        "invalid time {text:?}; write now, an offset such as -5min, seconds since 1970, \
         HH:MM_YYYYMMDD, MM/DD/YY, or words such as \"noon yesterday\""
    )]
    Time { text: String },
    #[error(
        "invalid interval {text:?}; write a whole number and one of the units s, min, h, d, w, \
         mon and y, as in 5min"
    )]
    Interval { text: String },
    #[error("{text:?} is beyond the limit, the year 9999; timestamps are in seconds")]
    OutOfRange { text: String },
    #[error("unknown time zone {name:?}; write a name such as UTC or Europe/Berlin")]
    Zone { name: String },
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_CHARACTERS_MAX).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Unit {
    /// Only the start of `text` counts, so `h`, `hr` and `hours` are equal. `m` is ambiguous.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let units = [
            ("s", Self::Second),
            ("min", Self::Minute),
            ("h", Self::Hour),
            ("d", Self::Day),
            ("w", Self::Week),
            ("mon", Self::Month),
            ("y", Self::Year),
        ];
        units.into_iter().find_map(|(prefix, unit)| {
            text.get(..prefix.len())?.eq_ignore_ascii_case(prefix).then_some(unit)
        })
    }

    /// In an interval, a month has 30 days and a year 365.
    #[must_use]
    pub const fn ms(self) -> i64 {
        match self {
            Self::Second => 1_000,
            Self::Minute => 60_000,
            Self::Hour => 3_600_000,
            Self::Day => 86_400_000,
            Self::Week => 7 * Self::Day.ms(),
            Self::Month => 30 * Self::Day.ms(),
            Self::Year => 365 * Self::Day.ms(),
        }
    }
}

/// Parses `from`, `until` or a function's argument. Dates and times of day are local to `zone`.
pub fn parse_time(text: &str, now_ms: i64, zone: &Zone) -> Result<i64, TimeError> {
    let compact = text.trim().replace([' ', ',', '_'], "").to_ascii_lowercase();
    let (reference, offset) = compact.split_at(compact.find(['+', '-']).unwrap_or(compact.len()));
    let ms = if compact.is_empty() {
        None
    } else if let (true, Ok(seconds)) = (reference.is_empty(), offset.parse::<i64>()) {
        // M3 reads a signed number without a unit as a timestamp.
        Some(seconds.saturating_mul(1_000))
    } else {
        let offset_ms = if offset.is_empty() { Some(0) } else { sum_of_terms(offset, true) };
        let reference_ms = reference::parse(reference, now_ms.clamp(-MS_MAX, MS_MAX), zone);
        reference_ms.zip(offset_ms).map(|(reference, offset)| reference.saturating_add(offset))
    };
    in_range(ms.ok_or_else(|| TimeError::Time { text: shortened(text) })?, text)
}

/// Parses an interval such as `5min`, `-1d` or `1h30min`. As in M3, a sign applies only to the term
/// after it: `-1h30min` is minus 30 minutes.
pub fn parse_interval(text: &str) -> Result<i64, TimeError> {
    let ms = sum_of_terms(text.trim(), false);
    in_range(ms.ok_or_else(|| TimeError::Interval { text: shortened(text) })?, text)
}

fn in_range(ms: i64, text: &str) -> Result<i64, TimeError> {
    let is_in_range = (-MS_MAX..=MS_MAX).contains(&ms);
    is_in_range.then_some(ms).ok_or_else(|| TimeError::OutOfRange { text: shortened(text) })
}

/// Adds up one or more terms. With `keeps_sign`, one without a sign has that of the one before.
fn sum_of_terms(mut text: &str, keeps_sign: bool) -> Option<i64> {
    let mut sum = 0_i64;
    let mut is_negative = false;

    loop {
        let unsigned = text.strip_prefix(['+', '-']);
        if unsigned.is_some() || !keeps_sign {
            is_negative = text.starts_with('-');
        }

        let (count, rest) = split_number(unsigned.unwrap_or(text))?;
        let ms = count.saturating_mul(Unit::parse(rest)?.ms());
        if ms > MS_MAX {
            return Some(i64::MAX);
        }

        sum = sum.saturating_add(if is_negative { -ms } else { ms });
        text = rest.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
        text = text.trim_start_matches([' ', ',']);
        if text.is_empty() {
            return Some(sum);
        }
    }
}

/// Splits off the digits at the start of `text`. A number that is too large becomes `i64::MAX`.
fn split_number(text: &str) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    (!digits.is_empty()).then(|| (digits.parse().unwrap_or(i64::MAX), rest))
}

#[cfg(test)]
mod tests;
