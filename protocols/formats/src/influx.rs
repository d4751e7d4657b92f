//! Influx line protocol: `weather,location=us temperature=82,humidity=71i 1465839830100400200`.
//!
//! Each field becomes a series, as in M3: its name is `<measurement>_<field>`, the tags are its
//! labels, and bytes that are invalid in classic Prometheus names become `_`. Booleans are 1 and 0.
//! String fields are skipped and counted.
//!
//! A name that would become all underscores, or collide with another in its line, is left
//! unchanged: Prometheus now accepts any name.
//!
//! A line is accepted or rejected as a whole. Clients expect the other lines to be stored, so
//! [`decode`] counts the rejected ones instead of failing.
//!
//! Always holds: every line is in the batch, or counted, or holds no number.
//!
//! Format: Influx' "Line protocol reference", versions 1 and 2. Errors have the texts of its own
//! parser, which clients look for.
#![warn(clippy::arithmetic_side_effects)]

mod plain;

use crate::naming::{Output, Spelling};
use crate::sink::{CommonLabels, Rejection, Sink, check_len};
use crate::text::{is_label_byte, is_metric_byte, split_at_quote};
use crate::{DecodeLimits, FormatError};
use m3_metric::labels::METRIC_NAME;
use m3_metric::time::NS_PER_S;
use m3_metric::{LabelError, RejectedSamples, Timestamp};
use plain::PlainLines;
use std::borrow::Cow;

/// Characters of a bad line that its error shows, and of the reason.
const SHOWN_CHARS: usize = 200;

/// The unit of the timestamps of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Precision {
    ns: i64,
    /// Whether the request names the unit. If not, it is nanoseconds, unless a timestamp would then
    /// be in the first seconds of 1970 and is current in another unit.
    is_given: bool,
}

impl Default for Precision {
    fn default() -> Self {
        Self { ns: 1, is_given: false }
    }
}

/// A timestamp without a unit is in seconds from here on, and in nanoseconds below.
const SECONDS_FROM: u64 = 100_000_000;
/// A timestamp without a unit is in milliseconds from here on (1973; as seconds, the year 5138).
const MS_FROM: u64 = 1_000 * SECONDS_FROM;
/// A timestamp without a unit is in microseconds from here on.
const US_FROM: u64 = 1_000 * MS_FROM;
/// A timestamp without a unit is in nanoseconds from here on.
const NS_FROM: u64 = 1_000 * US_FROM;

impl Precision {
    pub fn parse(text: &str) -> Result<Self, FormatError> {
        let ns = match text {
            "" | "auto" => return Ok(Self::default()),
            "n" | "ns" | "nanosecond" => 1,
            "u" | "us" | "\u{b5}" | "\u{b5}s" | "microsecond" => 1_000,
            "ms" | "millisecond" => 1_000_000,
            "s" | "second" => NS_PER_S,
            "m" => 60 * NS_PER_S,
            "h" => 3600 * NS_PER_S,
            _ => return Err(FormatError::Precision(text.to_owned())),
        };
        Ok(Self { ns, is_given: true })
    }

    /// The time of a line with the timestamp `text`, which may be empty.
    fn time(self, text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
        if text.is_empty() {
            return Ok(now);
        }
        let number: i64 = text.parse().map_err(|_| "bad timestamp")?;
        let ns = number.checked_mul(self.unit_of(number)).ok_or(
            "time outside range: years 1677 to 2262 can be stored; is the precision right?",
        )?;
        Ok(Timestamp(ns))
    }

    /// The length in nanoseconds of the unit of `timestamp`. If the request gives no precision, the
    /// unit is guessed from the timestamp's magnitude.
    const fn unit_of(self, timestamp: i64) -> i64 {
        match timestamp.unsigned_abs() {
            _ if self.is_given => self.ns,
            SECONDS_FROM..MS_FROM => NS_PER_S,
            MS_FROM..US_FROM => 1_000_000,
            US_FROM..NS_FROM => 1_000,
            _ => 1,
        }
    }
}

/// What a request held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Samples in the batch.
    pub samples: u64,
    /// String fields, which cannot be stored.
    pub texts: u64,
    /// Rejected lines. The reason is that of the first, with Influx' text and the line number.
    pub rejected: RejectedSamples,
}

impl Contents {
    fn reject(&mut self, line: &str, number: u64, why: &str) {
        self.rejected.count = self.rejected.count.saturating_add(1);
        self.rejected.last.get_or_insert_with(|| {
            let line = shorten(line);
            let why = shorten(why);
            format!("unable to parse '{line}': {why} (line {number})")
        });
    }
}

/// Decodes `body` into `batch`, which is cleared first. Lines without a timestamp get `now`, in
/// whole units of `precision`.
///
/// # Errors
/// The request is too large. The batch is then empty.
pub fn decode<'a>(
    body: &[u8],
    precision: Precision,
    now: Timestamp,
    limits: DecodeLimits,
    batch: impl Into<Output<'a>>,
) -> Result<Contents, FormatError> {
    let mut sink = Sink::new(batch, limits);
    check_len(body, limits)?;

    let now = Timestamp(now.0.saturating_sub(now.0.checked_rem_euclid(precision.ns).unwrap_or(0)));
    let mut reader = LineReader { precision, now, ..LineReader::default() };
    let mut contents = Contents::default();
    let mut rest = body;
    let mut number = 1_u64;
    let mut plain = sink.key_without_labels().map(|key| PlainLines::new(key, precision, now));

    while !rest.is_empty() {
        if let Some(after) = plain.as_mut().and_then(|plain| plain.read(rest, &mut sink)) {
            rest = after;
            number = number.saturating_add(1);
            continue;
        }

        let stop = memchr::memchr2(b'\n', b'"', rest).unwrap_or(rest.len());
        let has_quote = rest.get(stop) == Some(&b'"');
        let (line, after) = rest.split_at(if has_quote { line_end(rest) } else { stop });
        let at = number;
        number = number.saturating_add(1);
        if has_quote {
            // A string field may span several lines.
            let inside = line.iter().filter(|byte| **byte == b'\n').count() as u64;
            number = number.saturating_add(inside);
        }

        rest = after.get(1..).unwrap_or_default();
        let Ok(text) = std::str::from_utf8(line) else {
            contents.reject(&String::from_utf8_lossy(line), at, "it is not UTF-8");
            continue;
        };

        let text = text.trim_matches([' ', '\t', '\0', '\r']);
        if text.is_empty() || text.starts_with('#') {
            continue;
        }

        let before = sink.mark();
        let read =
            reader.read(text, &mut sink).and_then(|()| reader.write(&mut sink, &mut contents));
        match read {
            Ok(()) => {}
            Err(Rejection::Part(why)) => {
                sink.back_to(before);
                contents.reject(text, at, &why);
            }
            Err(Rejection::Request(why)) => {
                sink.abandon();
                return Err(why);
            }
        }
    }

    contents.samples = sink.samples().0;
    Ok(contents)
}

/// The beginning of a long text.
fn shorten(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]).into(),
        None => text.into(),
    }
}

/// Where the line at the front of `body` ends: at a newline that is not inside quoted text.
fn line_end(body: &[u8]) -> usize {
    let plain = memchr::memchr(b'\n', body).unwrap_or(body.len());
    let mut is_fields = false;
    let mut is_text = false;
    let mut is_escaped = false;
    let mut before = 0;

    for (at, &byte) in body.iter().enumerate() {
        match byte {
            b'\n' if !is_text => return at,
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b' ' if !is_text => is_fields = true,
            b'"' if is_text => is_text = false,
            b'"' => is_text = is_fields && before == b'=',
            _ => {}
        }
        before = byte;
    }

    // A quote that is never closed spoils its own line, not all lines after it.
    if is_text { plain } else { body.len() }
}

/// A field of a line.
#[derive(Clone, Copy)]
struct Field<'a> {
    /// The name as it was sent.
    name: &'a str,
    /// `None` is a string.
    value: Option<f64>,
    /// Whether the name is left unescaped.
    keeps_name: bool,
}

/// Reads lines, one after the other, with reused memory.
#[derive(Default)]
struct LineReader<'a> {
    precision: Precision,
    now: Timestamp,
    tags: CommonLabels,
    fields: Vec<Field<'a>>,
    timestamp: Timestamp,
    /// `<measurement>_`, and then a field's name.
    name: String,
}

impl<'a> LineReader<'a> {
    fn read(&mut self, line: &'a str, sink: &mut Sink<'_>) -> Result<(), Rejection> {
        let mut rest = line;
        self.measurement(&mut rest)?;
        self.name.push('_');

        let tags = rest;
        rest = self.common(tags, sink)?;
        rest = rest.trim_start_matches([' ', '\t', '\0']);
        if rest.is_empty() {
            return Err("missing fields".into());
        }

        self.fields.clear();
        loop {
            self.fields.push(field(&mut rest)?);
            let Some(after) = rest.strip_prefix(',') else { break };
            rest = after;
        }

        if !sink.needs_labels() && self.fields.iter().all(|field| field.value.is_none()) {
            // When series are identified by fingerprints alone, tags are not parsed: a fingerprint
            // that the node already knows proves them valid. A line with only string fields gives
            // no sample and so no fingerprint, so its tags are validated here.
            self.all_tags(tags)?;
        }

        self.keep_apart();
        self.timestamp = self.precision.time(rest.trim_matches([' ', '\t', '\0']), self.now)?;
        Ok(())
    }

    /// Parses the measurement, which prefixes the names of the line's series.
    fn measurement(&mut self, rest: &mut &'a str) -> Result<(), Rejection> {
        self.name.clear();
        let (plain, after) =
            rest.split_at(rest.bytes().take_while(|byte| is_metric_byte(*byte)).count());
        if after.starts_with(',') && plain.starts_with(|c: char| !c.is_ascii_digit()) {
            self.name.push_str(plain);
            *rest = after;
            return Ok(());
        }

        let measurement = unescape(take_until(rest, b", "), b", ");
        if measurement.is_empty() {
            return Err("missing measurement".into());
        }

        if would_vanish(&measurement) {
            self.name.push_str(&measurement);
        } else {
            push_name(&mut self.name, &measurement, is_metric_byte);
        }
        Ok(())
    }

    /// Reads the tags at the front of `text`, which all fields of the line share, and returns the
    /// rest of the line. If the sink needs only fingerprints and no labels, tags without escapes
    /// are hashed without being parsed.
    fn common(&mut self, text: &'a str, sink: &mut Sink<'_>) -> Result<&'a str, Rejection> {
        // With an escape, only parsing the tags finds their end.
        let stop = memchr::memchr2(b' ', b'\\', text.as_bytes()).map(|at| text.split_at(at));
        let plain = stop.filter(|(_, after)| after.starts_with(' '));
        if let Some((tags, after)) = plain {
            sink.set_common_bytes(Spelling::Influx, &[], tags.as_bytes());
            if !sink.needs_labels() {
                return Ok(after);
            }
        }

        let rest = self.all_tags(text)?;
        if plain.is_none() {
            sink.set_common_bytes(Spelling::Canonical, &[], self.tags.as_bytes());
        }
        Ok(rest)
    }

    /// Parses all tags, and returns the rest.
    fn all_tags(&mut self, text: &'a str) -> Result<&'a str, Rejection> {
        let mut rest = text;
        match self.tags(&mut rest, false)? {
            Err(LabelError::Duplicate { .. }) => {
                rest = text;
                self.tags(&mut rest, true)??;
            }
            sealed => sealed?,
        }
        Ok(rest)
    }

    /// Reads the tags at the front of `rest`. With `keeps_names`, names outside of ASCII stay as
    /// they are.
    fn tags(
        &mut self,
        rest: &mut &'a str,
        keeps_names: bool,
    ) -> Result<Result<(), LabelError>, Rejection> {
        self.tags.clear();
        while let Some(after) = rest.strip_prefix(',') {
            *rest = after;
            self.tag(rest, keeps_names)?;
        }
        Ok(self.tags.seal())
    }

    fn tag(&mut self, rest: &mut &'a str, keeps_names: bool) -> Result<(), Rejection> {
        let key = take_until(rest, b"=, ");
        if key.is_empty() {
            return Err("missing tag key".into());
        }

        let value = rest.strip_prefix('=').map(|after| {
            *rest = after;
            tag_value(rest)
        });
        let value = value.transpose()?.filter(|value| !value.is_empty());
        let value = value.ok_or("missing tag value")?;
        let mut name = String::new();
        let key = unescape(key, b",= ");
        let name = if is_label_name(&key) || keeps_names && !key.is_ascii() {
            &*key
        } else {
            push_name(&mut name, &key, is_label_byte);
            &name
        };

        if name == METRIC_NAME {
            return Err("the tag __name__ is reserved for the name of the metric".into());
        }

        self.tags.push(name, &value);
        Ok(())
    }

    /// Finds the fields whose names would collide once invalid characters become `_`, such as `a.b`
    /// and `a-b`, and marks them to keep their original names. A name without invalid characters
    /// needs no mark, since it does not change.
    fn keep_apart(&mut self) {
        let is_plain = |field: &Field<'_>| field.name.bytes().all(is_metric_byte);
        if self.fields.iter().all(is_plain) {
            return;
        }

        let mut names = Vec::with_capacity(self.fields.len());
        for (at, field) in self.fields.iter().enumerate().filter(|(_, field)| field.value.is_some())
        {
            let mut name = String::new();
            push_tail(&mut name, &unescape(field.name, b",= "), is_metric_byte);
            names.push((name, at));
        }

        names.sort_unstable();
        for equal in names.chunk_by(|a, b| a.0 == b.0).filter(|equal| equal.len() > 1) {
            for (_, at) in equal {
                if let Some(field) = self.fields.get_mut(*at) {
                    field.keeps_name = !is_plain(field);
                }
            }
        }
    }

    /// Writes the fields of the current line.
    fn write(&mut self, sink: &mut Sink<'_>, contents: &mut Contents) -> Result<(), Rejection> {
        let start = self.name.len();
        for Field { name, value, keeps_name } in &self.fields {
            let Some(value) = value else {
                contents.texts = contents.texts.saturating_add(1);
                continue;
            };

            self.name.truncate(start);
            let name = unescape(name, b",= ");
            if *keeps_name || would_vanish(&name) {
                self.name.push_str(&name);
            } else {
                push_tail(&mut self.name, &name, is_metric_byte);
            }

            let own = [(METRIC_NAME, self.name.as_str())];
            sink.add(&self.tags, &own, self.timestamp, *value)?;
        }

        Ok(())
    }
}

/// Reads one field.
fn field<'a>(rest: &mut &'a str) -> Result<Field<'a>, Rejection> {
    let key = take_until(rest, b"=, ");
    let Some(after) = rest.strip_prefix('=') else { return Err("invalid field format".into()) };
    if key.is_empty() {
        return Err("missing field key".into());
    }

    *rest = after;
    if let Some(text) = rest.strip_prefix('"') {
        (_, *rest) = split_at_quote(text).ok_or("unbalanced quotes")?;
        if !rest.is_empty() && !rest.starts_with([',', ' ', '\t']) {
            return Err("invalid field format".into());
        }
        return Ok(Field { name: key, value: None, keeps_name: false });
    }

    let value = take_until(rest, b", ");
    Ok(Field { name: key, value: Some(number(value)?), keeps_name: false })
}

/// The value of a field that is not text: `1.5`, `-3i`, `7u`, `t`, `FALSE`.
fn number(text: &str) -> Result<f64, &'static str> {
    let (digits, unit) = match text.as_bytes() {
        [] => return Err("missing field value"),
        [_, .., unit @ (b'i' | b'u')] => (text.get(..text.len().saturating_sub(1)), Some(unit)),
        _ => (Some(text), None),
    };
    let digits = digits.unwrap_or_default();
    let is_number =
        digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E'));

    if !is_number {
        return match text {
            "t" | "T" | "true" | "True" | "TRUE" => Ok(1.0),
            "f" | "F" | "false" | "False" | "FALSE" => Ok(0.0),
            _ if text.starts_with(['t', 'T', 'f', 'F']) => Err("invalid boolean"),
            _ => Err("invalid number"),
        };
    }

    #[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
    let value = match unit {
        Some(b'i') => digits.parse::<i64>().ok().map(|value| value as f64),
        Some(_) => digits.parse::<u64>().ok().map(|value| value as f64),
        None => digits.parse::<f64>().ok().filter(|value| value.is_finite()),
    };
    value.ok_or("invalid number")
}

/// Takes everything before the first byte of `ends` that has no backslash before it.
fn take_until<'a, const N: usize>(rest: &mut &'a str, ends: &[u8; N]) -> &'a str {
    let mut before = 0;
    let end = rest.bytes().position(|byte| {
        let is_end = ends.map(|end| end == byte) != [false; N] && before != b'\\';
        before = byte;
        is_end
    });
    let (taken, after) = rest.split_at(end.unwrap_or(rest.len()));
    *rest = after;
    taken
}

/// Takes the value of a tag from the front of `rest`.
///
/// A backslash at the end of a value escapes the comma after it, so in `path=C:\,host=a` the tag
/// `host` would become part of the value. That is rejected, as Influx does. If the client has
/// doubled the backslash, as in `path=C:\\,host=a`, the value is `C:\`.
fn tag_value<'a>(rest: &mut &'a str) -> Result<Cow<'a, str>, &'static str> {
    let all = *rest;
    let value = take_until(rest, b", ");
    if !value.contains('\\') || !value.contains('=') {
        return Ok(unescape(value, b",= "));
    }

    let ends = value.bytes().enumerate().filter(|(_, byte)| matches!(byte, b',' | b' '));
    for (at, byte) in ends {
        let (before, after) = value.split_at(at);
        let name = after.get(1..).unwrap_or_default();
        let end = name.bytes().position(|byte| matches!(byte, b',' | b' ' | b'=' | b'\\'));
        let is_name = end.is_some_and(|end| end > 0 && name.as_bytes().get(end) == Some(&b'='));
        if !is_name {
            continue;
        }

        let slashes = before.len().saturating_sub(before.trim_end_matches('\\').len());
        if slashes.is_multiple_of(2) {
            *rest = all.get(at..).unwrap_or_default();
            let meant = before.len().saturating_sub(slashes / 2);
            return Ok(unescape(before.get(..meant).unwrap_or_default(), b",= "));
        }
        if byte == b',' {
            return Err("invalid tag format");
        }
    }

    Ok(unescape(value, b",= "))
}

/// Removes the backslashes before bytes of `escaped`; any other backslash is literal.
fn unescape<'a>(text: &'a str, escaped: &[u8]) -> Cow<'a, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let next = rest.peek().and_then(|next| u8::try_from(*next).ok());
        if c != '\\' || !next.is_some_and(|next| escaped.contains(&next)) {
            out.push(c);
        }
    }

    Cow::Owned(out)
}

/// Whether a non-ASCII name would become all underscores, and so collide with others of its length.
fn would_vanish(name: &str) -> bool {
    !name.is_ascii() && !name.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

fn is_label_name(text: &str) -> bool {
    text.bytes().all(is_label_byte) && !text.starts_with(|c: char| c.is_ascii_digit())
}

/// Appends `text` as a name, with `_` for each invalid byte.
fn push_name(out: &mut String, text: &str, may_stand: impl Fn(u8) -> bool + Copy) {
    match text.as_bytes().first() {
        Some(b'0'..=b'9') => {
            out.push('_');
            push_tail(out, text.get(1..).unwrap_or_default(), may_stand);
        }
        _ => push_tail(out, text, may_stand),
    }
}

/// Like [`push_name`], for the rest of a name, which may begin with a digit.
fn push_tail(out: &mut String, text: &str, may_stand: impl Fn(u8) -> bool + Copy) {
    if text.bytes().all(may_stand) {
        out.push_str(text);
    } else {
        out.extend(text.bytes().map(|byte| if may_stand(byte) { char::from(byte) } else { '_' }));
    }
}

#[cfg(test)]
mod tests;
