//! Splits the lines of the text format and of OpenMetrics.
//!
//! [`crate::prometheus_text`] takes whatever a script may push. A scrape has a content type, and
//! fails where Prometheus' would, so that `up` is the same.

use super::classic::{Bucket, ClassicHistogram};
use super::keys::{self, Key, TEXT_BYTES_MAX, checked_text, unquoted, write_label};
use super::metadata::{Attribute, Metadata};
use super::{Options, PIECE_BYTES, Piece, Syntax, UNDATED};
use crate::prometheus_text::{NAN_BITS, braces};
use crate::sink::Rejection;
use crate::text::is_metric_byte;
use crate::{FormatError, number};
use m3_metric::histogram::BUCKETS_MAX;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Exemplar, ResetHint, Timestamp};
use memchr::{memchr, memrchr};

pub(super) struct Reader<'a> {
    rest: &'a [u8],
    line: u64,
    is_openmetrics: bool,
    has_ended: bool,
    options: Options,
    /// The name in the last `TYPE` line, and the flags of keys that follow from it.
    family: &'a [u8],
    flags: u8,
    /// The histogram that is being converted, with its series and time.
    classic: Option<(Vec<u8>, Option<i64>, ClassicHistogram)>,
}

/// What follows the series in a line.
struct Point {
    value: f64,
    time_ms: Option<i64>,
    exemplar: Option<Exemplar>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(body: &'a [u8], syntax: Syntax, options: Options) -> Self {
        let is_openmetrics = syntax == Syntax::OpenMetrics;
        Self {
            rest: body,
            line: 0,
            is_openmetrics,
            has_ended: !is_openmetrics,
            options,
            family: &[],
            flags: if is_openmetrics { keys::IS_STRICT } else { 0 },
            classic: None,
        }
    }

    pub(super) fn read(
        &mut self,
        piece: &mut Piece,
        metadata: &mut Metadata<'a>,
    ) -> Result<bool, FormatError> {
        let rest_after = self.rest.len().saturating_sub(PIECE_BYTES);
        piece.keys.reserve(self.rest.len() - rest_after);

        while self.rest.len() > rest_after && !piece.is_full() {
            self.read_line(piece, metadata).map_err(|rejection| match rejection {
                Rejection::Part(why) => FormatError::Line { line: self.line, why },
                Rejection::Request(error) => error,
            })?;
        }
        if !self.rest.is_empty() {
            return Ok(true);
        }

        if !self.has_ended {
            let why = "OpenMetrics must end with # EOF".into();
            return Err(FormatError::Line { line: self.line, why });
        }
        self.finish_classic(piece);
        Ok(false)
    }

    /// Takes the line that ends at the first line break from `from` on.
    #[inline]
    fn take_line(&mut self, text: &'a [u8], from: usize) -> &'a [u8] {
        let end = memchr(b'\n', &text[from..]).map_or(text.len(), |at| from + at);
        self.rest = text.get(end + 1..).unwrap_or_default();
        &text[..end]
    }

    fn read_line(
        &mut self,
        piece: &mut Piece,
        metadata: &mut Metadata<'a>,
    ) -> Result<(), Rejection> {
        self.line += 1;
        let text = self.after_blanks(self.rest);
        let line = self.take_line(text, 0);
        match line {
            [] if !self.is_openmetrics => return Ok(()),
            [b'#', comment @ ..] => {
                self.finish_classic(piece);
                return self.read_comment(comment, metadata);
            }
            _ => {}
        }

        let (series, mut point) = self.split_sample(line, text)?;
        point.time_ms = point.time_ms.filter(|_| self.options.honors_timestamps);
        if self.options.converts_classic_histograms
            && self.flags & keys::OF_HISTOGRAM != 0
            && self.add_classic(series, &point, piece)?
            && !self.options.keeps_classic_histograms
        {
            return Ok(());
        }

        piece.push(self.flags, series, point.time_ms, point.value);
        if point.exemplar.is_some() {
            piece.push_exemplars(point.exemplar);
        }
        Ok(())
    }

    /// Splits a `line`, with which `text` begins.
    #[inline]
    fn split_sample(
        &mut self,
        line: &'a [u8],
        text: &'a [u8],
    ) -> Result<(&'a [u8], Point), Rejection> {
        let end = match memrchr(b'}', line) {
            Some(_) if self.is_openmetrics && memchr(b'#', line).is_some() => series_len(line),
            Some(brace) => brace + 1,
            None => name_len(text),
        };
        let (series, rest) = line.split_at(end);
        if self.is_openmetrics {
            return Ok((series, openmetrics_point(rest)?));
        }

        text_point(rest).map(|point| (series, point)).or_else(|_| {
            // Prometheus accepts a line break inside a label's value.
            let end = series_len(text);
            let (series, rest) = self.take_line(text, end).split_at(end);
            Ok((series, text_point(rest)?))
        })
    }

    fn after_blanks(&self, text: &'a [u8]) -> &'a [u8] {
        if self.is_openmetrics { text } else { skip_blanks(text) }
    }

    fn read_comment(
        &mut self,
        comment: &'a [u8],
        metadata: &mut Metadata<'a>,
    ) -> Result<(), Rejection> {
        let is_openmetrics = self.is_openmetrics;
        let is_separator = |byte: &u8| *byte == b' ' || *byte == b'\t' && !is_openmetrics;
        let words = comment.split_first().filter(|(first, _)| is_separator(first));
        let words = words.map_or(&[][..], |(_, rest)| self.after_blanks(rest));
        if is_openmetrics && words == b"EOF" {
            self.has_ended = true;
            return if self.rest.is_empty() { Ok(()) } else { Err("data follows # EOF".into()) };
        }

        let keyword = words.first_chunk().filter(|_| words.get(4).is_some_and(is_separator));
        let attribute = match keyword {
            Some(b"TYPE") => Attribute::Type,
            Some(b"HELP") if is_openmetrics => Attribute::OpenMetricsHelp,
            Some(b"HELP") => Attribute::TextHelp,
            Some(b"UNIT") if is_openmetrics => Attribute::Unit,
            _ if is_openmetrics => return Err(expected("HELP, TYPE, UNIT or EOF", comment)),
            _ => return Ok(()),
        };

        let (family, rest) = split_family(self.after_blanks(&words[5..]))?;
        let text = match rest {
            _ if self.after_blanks(rest).is_empty() && !is_openmetrics => &[],
            [first, text @ ..] if *first == b' ' || !is_openmetrics => text,
            _ => return Err(expected("a space after the name", rest)),
        };

        let is_suffix = || family.strip_suffix(text).is_some_and(|rest| rest.ends_with(b"_"));
        match attribute {
            Attribute::Type => self.set_type(family, text)?,
            Attribute::Unit if !text.is_empty() && !is_suffix() => {
                return Err(expected("the unit with which the name ends", text));
            }
            _ => {}
        }
        metadata.push(attribute, family, text);
        Ok(())
    }

    fn set_type(&mut self, family: &'a [u8], name: &[u8]) -> Result<(), Rejection> {
        self.family = family;
        self.flags &= keys::IS_STRICT;
        match name {
            b"histogram" => self.flags |= keys::OF_HISTOGRAM,
            b"summary" => self.flags |= keys::OF_SUMMARY,
            b"counter" | b"gauge" => {}
            b"untyped" if !self.is_openmetrics => {}
            b"unknown" | b"info" | b"stateset" | b"gaugehistogram" if self.is_openmetrics => {}
            _ => return Err(expected("a type such as counter or gauge", name)),
        }
        Ok(())
    }

    /// Adds a sample to the histogram that is being converted. Returns whether it is part of one.
    fn add_classic(
        &mut self,
        text: &[u8],
        point: &Point,
        piece: &mut Piece,
    ) -> Result<bool, Rejection> {
        let labels = Key { flags: self.flags & keys::IS_STRICT, text }.read()?;
        let mut series = vec![b'{'];
        let mut suffix = None;
        let mut bound = None;
        for (name, value) in &labels {
            match name.as_str() {
                METRIC_NAME => suffix = value.as_bytes().strip_prefix(self.family),
                "le" => bound = number::parse(value.as_bytes()).filter(|bound| !bound.is_nan()),
                _ => write_label(&mut series, name.as_bytes(), value.as_bytes()),
            }
        }
        if !matches!((suffix, bound), (Some(b"_count" | b"_sum"), _) | (Some(b"_bucket"), Some(_)))
        {
            return Ok(false);
        }

        write_label(&mut series, METRIC_NAME.as_bytes(), self.family);
        series.push(b'}');
        if self.classic.as_ref().is_some_and(|(current, ..)| *current != series) {
            self.finish_classic(piece);
        }

        let (.., classic) =
            self.classic.get_or_insert((series, point.time_ms, ClassicHistogram::default()));
        match (suffix, bound) {
            (Some(b"_count"), _) => classic.count = Some(point.value),
            (Some(b"_bucket"), _) if classic.buckets.len() == BUCKETS_MAX => {
                return Err(format!("a histogram has more than {BUCKETS_MAX} buckets").into());
            }
            (Some(b"_bucket"), Some(bound)) => {
                classic.buckets.push(Bucket {
                    bound,
                    value: point.value,
                    exemplar: point.exemplar.clone(),
                });
            }
            _ => classic.sum = point.value,
        }
        Ok(true)
    }

    #[inline]
    fn finish_classic(&mut self, piece: &mut Piece) {
        if let Some((series, time_ms, classic)) = self.classic.take() {
            // As in Prometheus, counts that contradict each other cost only this sample.
            let _ = classic.push_converted(&series, time_ms, ResetHint::Unknown, piece);
        }
    }
}

#[cold]
fn expected(what: &str, found: &[u8]) -> Rejection {
    crate::prometheus_text::expected(what, &String::from_utf8_lossy(&found[..found.len().min(240)]))
}

const fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn skip_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| is_blank(byte)).count()..]
}

/// Names are half of a response, so they are read 16 bytes at a time. That needs comparisons
/// without branches in place of [`is_metric_byte`].
fn name_len(text: &[u8]) -> usize {
    let (chunks, rest) = text.as_chunks::<16>();
    for (number, chunk) in chunks.iter().enumerate() {
        let mut ends = [0_u8; 16];
        for (end, byte) in ends.iter_mut().zip(chunk) {
            let is_letter = (byte | 0x20).wrapping_sub(b'a') < 26;
            let is_digit_or_colon = byte.wrapping_sub(b'0') <= 10;
            *end = if is_letter | is_digit_or_colon | (*byte == b'_') { 0 } else { u8::MAX };
        }

        if let ends @ 1.. = u128::from_le_bytes(ends) {
            return 16 * number + ends.trailing_zeros() as usize / 8;
        }
    }
    16 * chunks.len() + rest.iter().take_while(|byte| is_metric_byte(**byte)).count()
}

/// The length of the name and the labels with which `text` begins.
fn series_len(text: &[u8]) -> usize {
    let name = name_len(text);
    if !skip_blanks(&text[name..]).starts_with(b"{") {
        return name;
    }
    let end =
        unquoted(&text[..text.len().min(TEXT_BYTES_MAX)]).find(|(_, byte)| b"}\n".contains(byte));
    end.filter(|(_, byte)| *byte == b'}').map_or(name, |(at, _)| at + 1)
}

/// Splits a comment after the name of its family.
fn split_family(text: &[u8]) -> Result<(&[u8], &[u8]), Rejection> {
    let end = match text.first() {
        Some(b'"') => unquoted(text).nth(1).map_or(text.len(), |(at, _)| at),
        _ => name_len(text),
    };
    match text.split_at(end) {
        ([b'"', name @ .., b'"'], rest) => Ok((name, rest)),
        ([] | [b'"' | b'0'..=b'9', ..], _) => Err(expected("the name of a metric", text)),
        split => Ok(split),
    }
}

#[inline]
fn value_of(word: &[u8]) -> Result<f64, Rejection> {
    match number::parse(word) {
        Some(value) if !value.is_nan() => Ok(value),
        Some(_) if word.len() == "NaN".len() => Ok(f64::from_bits(NAN_BITS)),
        _ => Err(expected("a number as value", word)),
    }
}

#[inline]
fn text_point(text: &[u8]) -> Result<Point, Rejection> {
    // Nearly every line has only one space and a value.
    if let Some(value) = text.strip_prefix(b" ").and_then(number::parse_short) {
        return Ok(Point { value, time_ms: None, exemplar: None });
    }

    let mut words = text.split(is_blank).filter(|word| !word.is_empty());
    let value = value_of(words.next().unwrap_or_default())?;
    let Some(time) = words.next() else {
        return Ok(Point { value, time_ms: None, exemplar: None });
    };

    let digits = str::from_utf8(time).ok().filter(|_| time[0].is_ascii_digit());
    match (digits.and_then(|digits| digits.parse().ok()), words.next()) {
        (None, _) => Err(expected("a time in milliseconds", time)),
        (_, Some(more)) => Err(expected("the end of the line", more)),
        (time_ms, None) => Ok(Point { value, time_ms, exemplar: None }),
    }
}

fn openmetrics_point(text: &[u8]) -> Result<Point, Rejection> {
    let Some(at) = text.array_windows().position(|bytes| bytes == b" # {") else {
        return openmetrics_numbers(text);
    };
    let point = openmetrics_numbers(&text[..at])?;

    let exemplar = &text[at + " # ".len()..];
    let (labels, numbers) = exemplar.split_at(series_len(exemplar));
    let Point { value, time_ms, .. } = openmetrics_numbers(numbers)?;
    if labels.contains(&0) {
        return Err(expected("the labels of an exemplar without a NUL", labels));
    }

    // The placeholder keeps a quoted word from being taken for the name of a metric.
    let mut pairs = vec![(METRIC_NAME.to_owned(), String::new())];
    braces(&mut pairs, &mut &checked_text(labels, true)?[1..])?;
    let pairs = pairs[1..].iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let time = time_ms.map_or(UNDATED, Timestamp::from_ms_saturating);
    Ok(Point { exemplar: Exemplar::new(pairs, time, value), ..point })
}

/// Reads a value and an optional time, each after one space.
fn openmetrics_numbers(text: &[u8]) -> Result<Point, Rejection> {
    let numbers = text.strip_prefix(b" ").ok_or_else(|| expected("a space and a value", text))?;
    let mut words = numbers.splitn(2, |byte| *byte == b' ');
    let value = value_of(words.next().unwrap_or_default())?;

    let time_ms = |word| match number::parse(word) {
        Some(seconds) if seconds.is_finite() => Ok((seconds * 1000.0) as i64),
        _ => Err(expected("a time in seconds", word)),
    };
    Ok(Point { value, time_ms: words.next().map(time_ms).transpose()?, exemplar: None })
}

#[cfg(test)]
mod tests {
    use super::{is_metric_byte, name_len};

    #[test]
    fn a_name_ends_at_any_other_byte_in_any_position() {
        for byte in 0..=u8::MAX {
            for at in 0..40 {
                let mut text = [b'a'; 40];
                text[at] = byte;
                let expected = if is_metric_byte(byte) { text.len() } else { at };
                assert_eq!(name_len(&text), expected, "{byte} at {at}");
            }
        }
    }
}
