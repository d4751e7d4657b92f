//! Prometheus' text format and OpenMetrics: what `/metrics` pages hold, sent to
//! `/api/v1/import/prometheus`.
//!
//! ```text
//! # TYPE http_requests counter
//! http_requests_total{code="200"} 1027 1395066363000
//! ```
//!
//! A time in the text format is a whole number of milliseconds, in OpenMetrics it is in seconds.
//! The two cannot be confused: as milliseconds, [`SECONDS_BELOW`] is a day in January 1970.
//!
//! A malformed body is rejected as a whole, with the line number. A series that only has invalid
//! labels is skipped and counted.
//!
//! An OpenMetrics exposition ends in `# EOF`. Another exposition may follow, as when scripts
//! concatenate the output of several exporters; anything else after the end is ignored.
//!
//! Format: "Exposition formats" of Prometheus' documentation, version 0.0.4 with the quoted names
//! of version 1.0.0; OpenMetrics 1.0.
#![warn(clippy::arithmetic_side_effects)]

use crate::metadata::{Families, MetricType, shorten};
use crate::naming::{Output, Spelling};
use crate::sink::{CommonLabels, Rejection, Sink, check_len};
use crate::text::{is_label_byte, is_metric_byte, split_at_quote};
use crate::{Contents, DecodeLimits, FormatError, time};
use m3_metric::labels::METRIC_NAME;
use m3_metric::quote::quote;
use m3_metric::{Exemplar, Timestamp};
use std::borrow::Cow;

/// Whole numbers below this are seconds, others milliseconds.
const SECONDS_BELOW: u64 = 1 << 31;
/// Characters of bad text that an error shows.
const SHOWN_CHARS: usize = 60;
/// The value `NaN` as Prometheus stores it.
pub(crate) const NAN_BITS: u64 = 0x7ff8_0000_0000_0001;

/// Decodes `body` into `batch`, which is cleared first. Samples without a timestamp get `now`.
/// Returns the counts and the metric metadata.
///
/// # Errors
/// The body is too large or malformed. The batch is then empty.
pub fn decode<'a>(
    body: &[u8],
    now: Timestamp,
    limits: DecodeLimits,
    batch: impl Into<Output<'a>>,
) -> Result<(Contents, Families), FormatError> {
    let mut sink = Sink::new(batch, limits);
    check_len(body, limits)?;

    let mut parser = Parser { now, ..Parser::default() };
    let mut rest = body;
    let mut number = 0_u64;
    let mut is_ended = false;

    while !rest.is_empty() {
        let (line, after) = rest.split_at(memchr::memchr(b'\n', rest).unwrap_or(rest.len()));
        rest = after.get(1..).unwrap_or_default();
        number = number.saturating_add(1);

        let read = std::str::from_utf8(line)
            .map_err(|_| Rejection::from("text must be UTF-8"))
            .and_then(|line| parser.line(line.trim_matches([' ', '\t', '\r']), &mut sink));

        match read {
            Ok(Line::Empty) => {}
            Ok(read) => is_ended = read == Line::End,
            Err(Rejection::Part(_)) if is_ended => break,
            Err(rejection) => {
                sink.abandon();
                return Err(match rejection {
                    Rejection::Part(why) => FormatError::Line { line: number, why },
                    Rejection::Request(why) => why,
                });
            }
        }
    }

    parser.contents.samples = sink.samples().0;
    Ok((parser.contents, parser.families))
}

/// An error that says what was expected and what was found.
pub(crate) fn expected(what: &str, found: &str) -> Rejection {
    let shown: String = found.chars().take(SHOWN_CHARS).collect();
    let shown = if found.is_empty() { "the end of the line".to_owned() } else { quote(&shown) };
    format!("expected {what}, found {shown}").into()
}

/// What a line was.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Line {
    /// Nothing, or a comment.
    Empty,
    /// A part of the exposition.
    Content,
    /// The end of the exposition.
    End,
}

/// The parser state of an exposition.
#[derive(Default)]
struct Parser {
    now: Timestamp,
    labels: CommonLabels,
    contents: Contents,
    families: Families,
}

impl Parser {
    fn line(&mut self, line: &str, sink: &mut Sink<'_>) -> Result<Line, Rejection> {
        if let Some(comment) = line.strip_prefix('#') {
            return self.comment(comment);
        }
        if line.is_empty() {
            return Ok(Line::Empty);
        }

        let (series, mut rest) = if sink.needs_labels() {
            read_series(&mut self.labels, line)?
        } else {
            guess_series(line)
        };
        sink.set_common_bytes(Spelling::Text, &[], series.as_bytes());
        skip_blanks(&mut rest);

        let value = take_while(&mut rest, is_word_byte);
        let value = number(value).ok_or_else(|| expected("a number as value", value))?;
        skip_blanks(&mut rest);

        let timestamp = match take_while(&mut rest, |byte| is_word_byte(byte) && byte != b'#') {
            "" => self.now,
            text => instant(text).ok_or_else(|| expected("a time", text))?,
        };
        skip_blanks(&mut rest);

        let exemplar = rest.strip_prefix('#');
        if exemplar.is_some() {
            self.contents.exemplars = self.contents.exemplars.saturating_add(1);
        } else if !rest.is_empty() {
            return Err(expected("the end of the line", rest));
        }

        let added = match self.labels.seal() {
            Ok(()) => {
                // A bad exemplar is no reason to reject its sample.
                if let Some(exemplar) = exemplar.and_then(|text| read_exemplar(text, timestamp)) {
                    sink.add_exemplar(&self.labels, &[], exemplar);
                }
                sink.add(&self.labels, &[], timestamp, value)
            }
            Err(why) => Err(why.into()),
        };

        match added {
            Ok(()) => {}
            Err(Rejection::Part(why)) => self.contents.rejected.add(1, why),
            Err(request) => return Err(request),
        }
        Ok(Line::Content)
    }

    /// Reads `HELP`, `TYPE`, `UNIT` and `EOF`; other comments mean nothing.
    fn comment(&mut self, comment: &str) -> Result<Line, Rejection> {
        let mut rest = comment;
        skip_blanks(&mut rest);

        let word = take_while(&mut rest, is_word_byte);
        if word == "EOF" && rest.is_empty() {
            return Ok(Line::End);
        }
        if !matches!(word, "HELP" | "TYPE" | "UNIT") {
            return Ok(Line::Empty);
        }

        skip_blanks(&mut rest);
        let family = match quoted(&mut rest)? {
            Some(name) => name,
            None => Cow::Borrowed(take_while(&mut rest, is_word_byte)),
        };
        if family.is_empty() {
            return Err(expected("the name of a metric", rest));
        }

        skip_blanks(&mut rest);
        let Some(entry) = self.families.entry(&family) else { return Ok(Line::Content) };
        match word {
            "HELP" => entry.help = unescape(shorten(rest)).into_owned(),
            "UNIT" => entry.unit = shorten(rest).to_owned(),
            _ => {
                entry.metric_type =
                    MetricType::from_name(rest).ok_or_else(|| expected("a type", rest))?;
            }
        }
        Ok(Line::Content)
    }
}

/// Collects the labels of a series.
pub(crate) trait LabelList {
    /// Whether labels must have commas between them.
    const NEEDS_COMMAS: bool;

    fn clear(&mut self);
    fn push(&mut self, name: &str, value: &str);
    fn has(&self, name: &str) -> bool;
}

impl LabelList for CommonLabels {
    const NEEDS_COMMAS: bool = true;

    fn clear(&mut self) {
        self.clear();
    }

    fn push(&mut self, name: &str, value: &str) {
        self.push(name, value);
    }

    fn has(&self, name: &str) -> bool {
        self.has(name)
    }
}

/// Reads the labels of a line. Returns their text, and what follows.
pub(crate) fn read_series<'a>(
    labels: &mut impl LabelList,
    line: &'a str,
) -> Result<(&'a str, &'a str), Rejection> {
    labels.clear();
    let mut rest = line;
    let name = take_while(&mut rest, is_metric_byte);
    if !name.is_empty() {
        labels.push(METRIC_NAME, name);
    }
    if let Some(after) = rest.trim_start_matches([' ', '\t']).strip_prefix('{') {
        rest = after;
        braces(labels, &mut rest)?;
    }
    if !labels.has(METRIC_NAME) || name.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(expected("the name of a metric", line));
    }

    Ok(line.split_at(line.len().saturating_sub(rest.len())))
}

/// Splits a line into the text of its series and the rest, like [`read_series`], but by searching
/// for the last `}` instead of parsing. On a line with an exemplar that is the wrong brace. The
/// text then matches no known series, so the request is decoded again with full parsing.
fn guess_series(mut line: &str) -> (&str, &str) {
    match memchr::memrchr(b'}', line.as_bytes()) {
        Some(brace) => line.split_at(brace.saturating_add(1)),
        None => (take_while(&mut line, is_metric_byte), line),
    }
}

/// Reads labels up to the closing brace.
pub(crate) fn braces<L: LabelList>(labels: &mut L, rest: &mut &str) -> Result<(), Rejection> {
    loop {
        skip_blanks(rest);
        if let Some(after) = rest.strip_prefix('}') {
            *rest = after;
            return Ok(());
        }

        let start = *rest;
        let (name, is_quoted) = match quoted(rest)? {
            Some(name) => (name, true),
            None => (Cow::Borrowed(take_while(rest, is_label_byte)), false),
        };
        if name.is_empty() || !is_quoted && name.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(expected("the name of a label or }", start));
        }

        skip_blanks(rest);
        if let Some(after) = rest.strip_prefix('=') {
            *rest = after;
            skip_blanks(rest);
            let value = quoted(rest)?.ok_or_else(|| expected("a value in quotes", rest))?;
            labels.push(&name, &value);
        } else if is_quoted && !labels.has(METRIC_NAME) {
            // A name with unusual characters is written inside the braces.
            labels.push(METRIC_NAME, &name);
        } else {
            return Err(expected("= after the name of a label", rest));
        }

        skip_blanks(rest);
        match rest.strip_prefix(',') {
            Some(after) => *rest = after,
            None if rest.starts_with('}') || !L::NEEDS_COMMAS => {}
            None => return Err(expected(", or } after a label", rest)),
        }
    }
}

/// Parses what follows the `#` of a sample: labels, a value, and an optional timestamp.
fn read_exemplar(text: &str, of_sample: Timestamp) -> Option<Exemplar> {
    let mut rest = text;
    skip_blanks(&mut rest);
    rest = rest.strip_prefix('{')?;
    let mut labels = CommonLabels::default();
    braces(&mut labels, &mut rest).ok()?;
    skip_blanks(&mut rest);

    let value = number(take_while(&mut rest, is_word_byte))?;
    skip_blanks(&mut rest);
    let timestamp = if rest.is_empty() { of_sample } else { instant(rest.trim_end())? };
    Exemplar::new(labels.iter(), timestamp, value)
}

fn number(text: &str) -> Option<f64> {
    let value: f64 = text.parse().ok()?;
    Some(if value.is_nan() { f64::from_bits(NAN_BITS) } else { value })
}

/// Reads a time: seconds if it is small or a fraction, else milliseconds.
#[must_use]
pub fn instant(text: &str) -> Option<Timestamp> {
    match text.parse::<i64>() {
        Ok(ms) if ms.unsigned_abs() >= SECONDS_BELOW => Timestamp::from_ms(ms),
        _ if text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')) => {
            time::parse_exact(text)
        }
        _ => None,
    }
}

/// Reads text in quotes, if the next byte is one.
fn quoted<'a>(rest: &mut &'a str) -> Result<Option<Cow<'a, str>>, Rejection> {
    let Some(text) = rest.strip_prefix('"') else { return Ok(None) };
    let first = memchr::memchr2(b'"', b'\\', text.as_bytes());
    if let Some((inside, after)) = first.and_then(|end| text.split_at_checked(end))
        && let Some(after) = after.strip_prefix('"')
    {
        *rest = after;
        return Ok(Some(Cow::Borrowed(inside)));
    }

    let (inside, after) = split_at_quote(text).ok_or_else(|| expected("a closing quote", rest))?;
    *rest = after;
    Ok(Some(unescape(inside)))
}

/// Replaces `\\`, `\"` and `\n`; any other backslash is literal.
pub(crate) fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let escaped = match (c, rest.as_str().chars().next()) {
            ('\\', Some('n')) => Some('\n'),
            ('\\', Some(next @ ('\\' | '"'))) => Some(next),
            _ => None,
        };
        if escaped.is_some() {
            rest.next();
        }
        out.push(escaped.unwrap_or(c));
    }

    Cow::Owned(out)
}

/// Takes the bytes for which `belongs` holds; it must not split characters.
fn take_while<'a>(rest: &mut &'a str, belongs: impl Fn(u8) -> bool) -> &'a str {
    let end = rest.bytes().position(|byte| !belongs(byte)).unwrap_or(rest.len());
    let (taken, after) = rest.split_at(end);
    *rest = after;
    taken
}

fn skip_blanks(rest: &mut &str) {
    *rest = rest.trim_start_matches([' ', '\t']);
}

const fn is_word_byte(byte: u8) -> bool {
    !matches!(byte, b' ' | b'\t')
}

#[cfg(test)]
mod tests;
