//! The fast path for lines of known series: only names, times and values are read.
//!
//! It takes lines that have no escape, no string field and no name that has to be translated. A
//! line usually has the measurement, the field keys and the timestamp of the line before it, so
//! those are compared instead of parsed and hashed.
//!
//! Always holds: a line gives the samples and names that [`super::LineReader`] gives, or is left to
//! it. As there, the tags are not validated: only those of a known name are used.

use super::{Precision, number};
use crate::naming::{NamePart, Spelling};
use crate::sink::Sink;
use crate::text::is_metric_byte;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{FingerprintKey, Timestamp};

/// Digits that a double holds exactly.
const EXACT_DIGITS_MAX: usize = 15;
const POWERS_OF_TEN: [f64; EXACT_DIGITS_MAX + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];

/// A field of the last line.
struct Field<'a> {
    /// The key with its `=`.
    key: &'a [u8],
    name: NamePart,
    value: f64,
}

/// A line with more fields is not plain, since each one is remembered.
const FIELDS_MAX: usize = 4096;

/// Reads plain lines, and remembers the parts of the last one.
pub(super) struct PlainLines<'a> {
    key: &'a FingerprintKey,
    precision: Precision,
    now: Timestamp,
    measurement: &'a [u8],
    /// Fields of `measurement`, by position.
    fields: Vec<Field<'a>>,
    /// The end of a line from after its last value, with the newline, and the time that it means.
    ending: (&'a [u8], Timestamp),
    /// Scratch buffers for the name of a metric, and for its label.
    scratch: (String, Vec<u8>),
}

impl<'a> PlainLines<'a> {
    pub(super) fn new(key: &'a FingerprintKey, precision: Precision, now: Timestamp) -> Self {
        Self {
            key,
            precision,
            now,
            measurement: Default::default(),
            fields: Vec::new(),
            ending: (b"\n", now),
            scratch: Default::default(),
        }
    }

    /// Adds the samples of the line at the front of `body` and returns the rest. `None` if the line
    /// is not plain; then nothing was added.
    pub(super) fn read(&mut self, body: &'a [u8], sink: &mut Sink<'_>) -> Option<&'a [u8]> {
        let (measurement, rest) = split_name(body);
        if measurement.first()?.is_ascii_digit() || !matches!(rest.first()?, b',' | b' ') {
            return None;
        }

        if measurement != self.measurement {
            self.measurement = measurement;
            self.fields.clear();
        }

        let (tags, rest) = rest.split_at(memchr::memchr3(b' ', b'\\', b'\n', rest)?);
        let mut rest = rest.strip_prefix(b" ")?;
        let mut count = 0;
        loop {
            if !self.fields.get(count).is_some_and(|field| begins_with(rest, field.key)) {
                self.learn_field(count, rest)?;
            }
            let field = self.fields.get_mut(count)?;
            (field.value, rest) = value(rest.get(field.key.len()..)?)?;
            count = count.saturating_add(1);
            let [b',', after @ ..] = rest else { break };
            rest = after;
        }

        let (timestamp, rest) = self.time(rest)?;
        let common = NamePart::common(self.key, Spelling::Influx, &[], tags)?;
        let fields = self.fields.get(..count)?.iter().map(|field| (field.name, field.value));
        sink.add_named(common, timestamp, fields)?;
        Some(rest)
    }

    /// Makes the key at the front of `text` that of the field at position `at`.
    #[inline(never)]
    fn learn_field(&mut self, at: usize, text: &'a [u8]) -> Option<()> {
        let (key, rest) = split_name(text);
        if key.is_empty() || rest.first() != Some(&b'=') || at >= FIELDS_MAX {
            return None;
        }

        let (metric, label) = &mut self.scratch;
        metric.clear();
        metric.push_str(str::from_utf8(self.measurement).ok()?);
        metric.push('_');
        metric.push_str(str::from_utf8(key).ok()?);

        let name = NamePart::own(self.key, &[(METRIC_NAME, metric)], label)?;
        let field = Field { key: text.get(..=key.len())?, name, value: 0.0 };
        match self.fields.get_mut(at) {
            Some(place) => *place = field,
            None => self.fields.push(field),
        }
        Some(())
    }

    /// Reads what follows the last value of a line. Returns its time and the next lines.
    fn time(&mut self, text: &'a [u8]) -> Option<(Timestamp, &'a [u8])> {
        if !begins_with(text, self.ending.0) {
            let ending = text.get(..=memchr::memchr(b'\n', text)?)?;
            let timestamp = match ending {
                [b' ', timestamp @ .., b'\n'] => str::from_utf8(timestamp).ok()?,
                [b'\n'] => "",
                _ => return None,
            };
            self.ending = (ending, self.precision.time(timestamp, self.now).ok()?);
        }
        Some((self.ending.1, text.get(self.ending.0.len()..)?))
    }
}

/// Splits `text` after the bytes that are valid in a metric name.
#[inline]
fn split_name(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| is_metric_byte(**byte)).count())
}

/// Like `starts_with`, without a call for the usual lengths.
#[inline(always)]
fn begins_with(text: &[u8], prefix: &[u8]) -> bool {
    fn has_same_ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk() && a.last_chunk::<N>() == b.last_chunk()
    }
    text.get(..prefix.len()).is_some_and(|text| match prefix.len() {
        4..8 => has_same_ends::<4>(text, prefix),
        8..=16 => has_same_ends::<8>(text, prefix),
        17..=32 => has_same_ends::<16>(text, prefix),
        _ => text == prefix,
    })
}

/// Appends the digits at the front of `text` to `number`, which may wrap. Returns the rest.
#[inline(always)]
fn take_digits<'a>(mut text: &'a [u8], number: &mut i64) -> &'a [u8] {
    while let [digit @ b'0'..=b'9', rest @ ..] = text {
        *number = number.wrapping_mul(10).wrapping_add(i64::from(digit & 15));
        text = rest;
    }
    text
}

/// Reads the value at the front of `text`, and returns the rest.
#[inline(always)]
#[allow(clippy::cast_precision_loss, reason = "the digits are counted")]
fn value(text: &[u8]) -> Option<(f64, &[u8])> {
    let mut digits = 0;
    let rest = take_digits(text, &mut digits);
    let count = text.len().wrapping_sub(rest.len());
    if !(1..=EXACT_DIGITS_MAX).contains(&count) {
        return any_value(text);
    }

    match rest {
        [b'i' | b'u', after @ ..] => Some((digits as f64, after)),
        [b',' | b' ' | b'\n', ..] => Some((digits as f64, rest)),
        [b'.', fraction @ ..] => {
            let rest = take_digits(fraction, &mut digits);
            let places = fraction.len().wrapping_sub(rest.len());
            let is_exact = count.saturating_add(places) <= EXACT_DIGITS_MAX;
            if is_exact && matches!(rest, [b',' | b' ' | b'\n', ..]) {
                // Both numbers are exact, so their quotient is rounded correctly.
                return Some((digits as f64 / POWERS_OF_TEN.get(places)?, rest));
            }
            any_value(text)
        }
        _ => any_value(text),
    }
}

/// Like [`value`], for any number or boolean.
#[inline(never)]
fn any_value(text: &[u8]) -> Option<(f64, &[u8])> {
    let (value, rest) = text.split_at(memchr::memchr3(b',', b' ', b'\n', text)?);
    Some((number(str::from_utf8(value).ok()?).ok()?, rest))
}
