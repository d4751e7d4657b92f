//! The parts of a StatsD line.
//!
//! After the name and a colon comes a part, `value|type|field|...`, in which several values of one
//! type may be packed (`1:2:3|ms`). A colon after the type or after the rate begins another part.
//! Fields that are not known are skipped: DogStatsD gets new ones from time to time.
#![warn(clippy::arithmetic_side_effects)]

use super::Kind;
use crate::lines::cut;
use crate::number;
use m3_metric::go_regex::TooExpensive;
use m3_metric::{LabelError, Timestamp};

/// Why a StatsD line is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error("a line is `name:value|type`")]
    Shape,
    #[error("the type is none of c, m, g, ms, h, d and s")]
    Kind,
    #[error("the value is not a finite number")]
    Value,
    #[error("the sample rate is not above 0 and at most 1, as in @0.1")]
    Rate,
    #[error("name and tags must be UTF-8")]
    NotUtf8,
    #[error("the name is too long for so many parts; pack values of one type, as in 1:2:3|ms")]
    TooManyParts,
    #[error("name and tags give invalid labels: {0}")]
    Labels(LabelError),
    #[error(transparent)]
    Mappings(TooExpensive),
}

/// Values of one type, with their options.
#[derive(Clone, Copy, Debug)]
pub(super) struct ValueGroup<'a> {
    /// Numbers with colons between them; of a set, its member.
    pub(super) values: &'a [u8],
    pub(super) kind: Kind,
    /// Whether the values are milliseconds.
    pub(super) is_in_ms: bool,
    /// Above 0 and at most 1.
    pub(super) rate: f64,
    /// `name:value` pairs with commas between them.
    pub(super) tags: &'a [u8],
    /// The timestamp of a counter's or gauge's values, if the client sent one.
    pub(super) time: Option<Timestamp>,
    /// Whether the part has a field that only DogStatsD clients send. For them `-5` is a gauge's
    /// value, for StatsD clients it is a change.
    pub(super) is_dogstatsd: bool,
}

/// A multiplier and a divisor for values. Both are needed because 0.001 is not exact as a double.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Scale {
    pub(super) times: f64,
    pub(super) by: f64,
}

/// The aggregate of a part's values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) count: u64,
    /// For a counter: the sum.
    pub(super) sum: f64,
    /// For a gauge: the final value, or the change if `is_delta`.
    pub(super) gauge: f64,
    pub(super) is_delta: bool,
}

impl ValueGroup<'_> {
    /// Reads all values, scaled, into `numbers`. The member of a set is no number.
    pub(super) fn read(&self, scale: Scale, numbers: &mut Vec<f64>) -> Result<Summary, LineError> {
        numbers.clear();
        let mut all = Summary { count: 0, sum: 0.0, gauge: 0.0, is_delta: true };
        if self.kind == Kind::Set {
            all.count = 1;
            return if self.values.is_empty() { Err(LineError::Value) } else { Ok(all) };
        }

        for text in self.values.split(|byte| *byte == b':') {
            let value = number::parse(text).ok_or(LineError::Value)? * scale.times / scale.by;
            let has_sign = !self.is_dogstatsd && matches!(text.first(), Some(b'+' | b'-'));
            all.count = all.count.saturating_add(1);
            all.sum += value;
            all.gauge = if has_sign { all.gauge + value } else { value };
            all.is_delta &= has_sign;
            if !(value.is_finite() && all.sum.is_finite() && all.gauge.is_finite()) {
                return Err(LineError::Value);
            }

            numbers.push(value);
        }

        Ok(all)
    }
}

/// The parts of a line, until one is bad.
pub(super) struct ValueGroups<'a> {
    rest: Option<&'a [u8]>,
}

impl<'a> ValueGroups<'a> {
    /// The name of a line, and what follows it.
    pub(super) fn of(line: &'a [u8]) -> Result<(&'a [u8], Self), LineError> {
        let (mut name, mut rest) =
            cut(line, b':').filter(|(name, _)| !name.is_empty()).ok_or(LineError::Shape)?;

        // Tags in brackets may have colons.
        let is_open = memchr::memrchr2(b'[', b']', name).is_some_and(|at| name[at] == b'[');
        if is_open
            && let Some((_, after)) = cut(rest, b']').filter(|(tags, _)| !tags.contains(&b'|'))
            && let Some((_, values)) = cut(after, b':').filter(|(more, _)| !more.contains(&b'|'))
        {
            let name_len = line.len().saturating_sub(values.len()).saturating_sub(1);
            name = &line[..name_len];
            rest = values;
        }
        Ok((name, Self { rest: Some(rest) }))
    }

    fn read(&mut self, text: &'a [u8]) -> Result<ValueGroup<'a>, LineError> {
        let (values, rest) = cut(text, b'|').ok_or(LineError::Shape)?;
        let (kind, mut end, mut rest) = word(rest);
        let (kind, is_in_ms) = match kind {
            b"c" | b"m" => (Kind::Counter, false),
            b"g" => (Kind::Gauge, false),
            b"ms" => (Kind::Timer, true),
            b"h" | b"d" => (Kind::Timer, false),
            b"s" => (Kind::Set, false),
            _ => return Err(LineError::Kind),
        };

        let rate = 1.0;
        let tags = [].as_slice();
        let time = None;
        let is_dogstatsd = false;
        let mut part = ValueGroup { values, kind, is_in_ms, rate, tags, time, is_dogstatsd };

        while end == Some(b'|') {
            let field;
            if rest.first() == Some(&b'@') {
                (field, end, rest) = word(rest);
                let rate = number::parse(&field[1..]);
                part.rate = rate
                    .filter(|rate| rate.is_normal() && *rate > 0.0 && *rate <= 1.0)
                    .ok_or(LineError::Rate)?;
                continue;
            }

            (field, end, rest) = match cut(rest, b'|') {
                Some((field, after)) => (field, Some(b'|'), after),
                None => (rest, None, &[][..]),
            };

            part.is_dogstatsd |= match field {
                [b'#', tags @ ..] => {
                    part.tags = tags;
                    true
                }
                [b'T', time @ ..] => {
                    part.time = read_time(time);
                    part.time.is_some()
                }
                // The container, data from outside and the cardinality that Datadog's agent uses.
                field => [&b"c:"[..], b"e:", b"card:"].iter().any(|key| field.starts_with(key)),
            };
        }

        self.rest = (end == Some(b':')).then_some(rest);
        Ok(part)
    }
}

impl<'a> Iterator for ValueGroups<'a> {
    type Item = Result<ValueGroup<'a>, LineError>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = self.rest.take()?;
        Some(self.read(text))
    }
}

/// Parses a Unix timestamp.
fn read_time(text: &[u8]) -> Option<Timestamp> {
    let is_plain = text.iter().all(u8::is_ascii_digit);
    let whole = is_plain.then(|| std::str::from_utf8(text).ok()?.parse().ok())??;
    number::time(whole).filter(|time| time.0 > 0)
}

/// Bytes up to a `|` or a `:`, which of them it was, and what follows.
fn word(text: &[u8]) -> (&[u8], Option<u8>, &[u8]) {
    let len = memchr::memchr2(b'|', b':', text).unwrap_or(text.len());
    let rest = text.get(len.saturating_add(1)..).unwrap_or_default();
    (&text[..len], text.get(len).copied(), rest)
}
