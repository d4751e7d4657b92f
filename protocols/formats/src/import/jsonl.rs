//! VictoriaMetrics' JSON lines: a series with its samples on each line.
//!
//! ```text
//! {"metric":{"__name__":"up","job":"api"},"values":[1],"timestamps":[1700000000000]}
//! ```
//!
//! `null` is a staleness marker, the only NaN that VictoriaMetrics stores. The parser is our own
//! because `vmctl` does not write JSON: it has bare `NaN` and `+Inf`, and Go's escapes in strings.
//!
//! An export of ours has `histograms` in place of `values` for native histograms, and ends in a
//! line with `error` if it failed.

use super::record::{Fault, Step, is_storable, shown, value_of, with_line};
use super::rows::Rows;
use crate::sink::CommonLabels;
use m3_metric::histogram::{Buckets, ResetHint};
use m3_metric::limits::LABELS_PER_SERIES_MAX;
use m3_metric::{Histogram, STALE_NAN_BITS};
use std::borrow::Cow;
use std::ops::Range;

/// As milliseconds these are in early 1970, and as seconds between 2001 and 2262.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..9_223_372_036;

#[derive(Default)]
pub(super) struct Parser {
    labels: CommonLabels,
    series: Vec<u8>,
    times_ms: Vec<i64>,
    values: Vec<f64>,
}

impl Parser {
    pub(super) fn read(&mut self, text: &[u8], is_last: bool, rows: &mut Rows) -> Step {
        with_line(text, is_last, |line, _| self.line(line, rows))
    }

    fn line(&mut self, line: &str, rows: &mut Rows) -> Result<(), Fault> {
        if line.is_empty() {
            return Ok(());
        }

        let Self { labels, series, times_ms, values } = self;
        labels.clear();
        times_ms.clear();
        values.clear();

        let mut json = Json(line);
        let mut histograms = Vec::new();
        let mut missing = [Some("metric"), Some("values"), Some("timestamps")];

        json.object(|json, key| {
            let place = match key {
                "metric" => 0,
                "values" | "histograms" => 1,
                "timestamps" => 2,
                "error" => {
                    let why = shown(&json.string()?);
                    return Err(Fault::corrupt(format!("the export failed here: {why}")));
                }
                _ => {
                    rows.note(&format!("the key {} is ignored", shown(key)));
                    return json.skip();
                }
            };
            match missing[place].take().map(|_| key) {
                Some("metric") => json.labels(labels),
                Some("values") => json.list(|json| json.value().map(|value| values.push(value))),
                Some("timestamps") => json.list(|json| json.time().map(|ms| times_ms.push(ms))),
                Some(_) => json.list(|json| json.histogram().map(|one| histograms.push(one))),
                None => Err(Fault::malformed(format!("{key:?} repeats what the line has already"))),
            }
        })?;

        if !json.0.is_empty() {
            return Err(json.expected("the end of the line"));
        }
        if let Some(key) = missing.into_iter().flatten().next() {
            return Err(Fault::malformed(format!(
                "the key {key:?} is missing: a line has \"metric\", \"values\" and \"timestamps\""
            )));
        }

        let count = values.len() + histograms.len();
        let times = times_ms.len();
        if count != times {
            return Err(Fault::malformed(format!(
                "there are {count} values, but {times} timestamps"
            )));
        }

        let written = labels.seal().and_then(|()| labels.write(&[], series));
        written.map_err(|why| Fault::rejected(count, &why))?;
        if histograms.is_empty() {
            rows.push(series, times_ms, values);
        } else {
            rows.push_histograms(series, times_ms.iter().copied().zip(histograms).collect());
        }
        Ok(())
    }
}

/// Adds the labels of a text that is a JSON object.
pub(super) fn read_labels(text: &str, labels: &mut CommonLabels) -> Result<(), Fault> {
    let mut json = Json(text);
    json.labels(labels)?;
    if json.0.is_empty() { Ok(()) } else { Err(json.expected("the end of the labels")) }
}

/// The rest of a line.
struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    fn expected(&self, what: &str) -> Fault {
        let found =
            if self.0.is_empty() { "the end of the line".to_owned() } else { shown(self.0) };
        Fault::malformed(format!("expected {what}, found {found}"))
    }

    /// Takes the ASCII character `mark` if it is next.
    fn take(&mut self, mark: u8) -> bool {
        self.0 = self.0.trim_ascii_start();
        let is_next = self.0.as_bytes().first() == Some(&mark);
        if is_next {
            self.0 = &self.0[1..];
        }
        is_next
    }

    /// Reads items between `open` and `close`.
    fn items(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        if !self.take(open) {
            return Err(self.expected(if open == b'{' { "an object" } else { "a list" }));
        }

        while !self.take(close) {
            item(self)?;
            if !self.take(b',') && self.0.as_bytes().first() != Some(&close) {
                return Err(self.expected(&format!(", or {}", char::from(close))));
            }
        }

        Ok(())
    }

    fn list(&mut self, item: impl FnMut(&mut Self) -> Result<(), Fault>) -> Result<(), Fault> {
        self.items(*b"[]", item)
    }

    fn object(
        &mut self,
        mut member: impl FnMut(&mut Self, &str) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.items(*b"{}", |json| {
            let key = json.string()?;
            if !json.take(b':') {
                return Err(json.expected(": after a key"));
            }
            json.0 = json.0.trim_ascii_start();
            member(json, &key)
        })
    }

    fn labels(&mut self, labels: &mut CommonLabels) -> Result<(), Fault> {
        let mut count = 0;
        self.object(|json, name| {
            let value = json.string()?;
            count += usize::from(!value.is_empty());
            // One more than the limit gets the series rejected, and the others would take memory.
            if count <= LABELS_PER_SERIES_MAX + 1 {
                labels.push(name, &value);
            }
            Ok(())
        })
    }

    /// Reads a number or a word, which may be in quotes.
    fn word(&mut self) -> Result<Cow<'a, str>, Fault> {
        if self.0.starts_with('"') {
            return self.string();
        }
        let is_end =
            |byte: u8| !byte.is_ascii_alphanumeric() && !matches!(byte, b'+' | b'-' | b'.');
        let (word, rest) = self.0.split_at(self.0.bytes().position(is_end).unwrap_or(self.0.len()));
        self.0 = rest;
        Ok(Cow::Borrowed(word))
    }

    fn value(&mut self) -> Result<f64, Fault> {
        let start = Self(self.0);
        match &*self.word()? {
            "null" | "Null" => Ok(f64::from_bits(STALE_NAN_BITS)),
            word => value_of(word.as_bytes()).ok_or_else(|| start.expected("a number as value")),
        }
    }

    fn integer<T: std::str::FromStr>(&mut self, what: &str) -> Result<T, Fault> {
        let start = Self(self.0);
        self.word()?.parse().map_err(|_| start.expected(what))
    }

    fn histogram(&mut self) -> Result<Histogram, Fault> {
        use ResetHint::{Gauge, NoReset, Reset, Unknown};
        let mut one = Histogram { count: f64::NAN, ..Histogram::default() };

        self.object(|json, key| {
            match key {
                "schema" => one.schema = json.integer("a schema")?,
                "reset_hint" => {
                    let hint =
                        [Unknown, Reset, NoReset, Gauge].into_iter().nth(json.integer("a hint")?);
                    one.reset_hint =
                        hint.ok_or_else(|| Fault::malformed("reset_hint is over 3"))?;
                }
                "count" => one.count = json.value()?,
                "sum" => one.sum = json.value()?,
                "zero_threshold" => one.zero_threshold = json.value()?,
                "zero_count" => one.zero_count = json.value()?,
                "positive" => json.buckets(&mut one.positive)?,
                "negative" => json.buckets(&mut one.negative)?,
                "bounds" => json.list(|json| json.value().map(|bound| one.bounds.push(bound)))?,
                _ => return Err(Fault::malformed(format!("a histogram has no {}", shown(key)))),
            }
            Ok(())
        })?;

        one.check().map_err(|why| Fault::malformed(why.to_string()))?;
        Ok(one)
    }

    /// Reads pairs of an index and a count.
    fn buckets(&mut self, buckets: &mut Buckets) -> Result<(), Fault> {
        self.list(|json| {
            let start = Self(json.0);
            let mut index = None;
            let mut counts = 0;
            json.list(|json| {
                let Some(index) = index else {
                    return json.integer("a bucket's index").map(|read| index = Some(read));
                };
                counts += 1;
                buckets.extend(Some((index, json.value()?)).filter(|(_, count)| *count != 0.0));
                Ok(())
            })?;
            if counts == 1 { Ok(()) } else { Err(start.expected("a bucket as [index,count]")) }
        })
    }

    fn time(&mut self) -> Result<i64, Fault> {
        let start = Self(self.0);
        let word = self.word()?;
        let whole = |ms: &f64| ms.fract() == 0.0;
        let ms = word.parse().ok().or_else(|| word.parse().ok().filter(whole).map(|ms| ms as i64));
        match ms.filter(|ms| is_storable(*ms)) {
            Some(ms) if LIKELY_SECONDS.contains(&ms) => Err(Fault::malformed(format!(
                "the timestamp {ms} looks like seconds: timestamps are milliseconds since 1970"
            ))),
            Some(ms) => Ok(ms),
            None => Err(start.expected("a timestamp in whole milliseconds since 1970")),
        }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, Fault> {
        if !self.take(b'"') {
            return Err(self.expected("a string in quotes"));
        }

        let mut unescaped = Vec::new();
        loop {
            let Some(end) = memchr::memchr2(b'"', b'\\', self.0.as_bytes()) else {
                return Err(Self("").expected("a closing quote"));
            };

            let plain = &self.0[..end];
            let is_last = self.0.as_bytes()[end] == b'"';
            self.0 = &self.0[end + 1..];
            if is_last && unescaped.is_empty() {
                return Ok(Cow::Borrowed(plain));
            }

            unescaped.extend_from_slice(plain.as_bytes());
            if is_last {
                let text = String::from_utf8(unescaped).map(Cow::Owned);
                return text.map_err(|_| Fault::malformed("a string's escapes are not UTF-8"));
            }

            let start = Self(self.0);
            self.escape(&mut unescaped).ok_or_else(|| start.expected("an escape after \\"))?;
        }
    }

    /// Reads what follows a backslash, in JSON or in Go.
    fn escape(&mut self, out: &mut Vec<u8>) -> Option<()> {
        let (kind, rest) = self.0.split_at_checked(1)?;
        self.0 = rest;

        let code = match kind.as_bytes()[0] {
            same @ (b'"' | b'\\' | b'/' | b'\'') => same.into(),
            b'a' => 7,
            b'b' => 8,
            b't' => 9,
            b'n' => 10,
            b'v' => 11,
            b'f' => 12,
            b'r' => 13,
            b'x' => {
                out.push(self.hex(2)? as u8);
                return Some(());
            }
            b'U' => self.hex(8)?,
            b'u' => match self.hex(4)? {
                high @ 0xd800..0xdc00 => {
                    self.0 = self.0.strip_prefix("\\u")?;
                    let low = self.hex(4)?.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
                    0x1_0000 + ((high - 0xd800) << 10) + low
                }
                code => code,
            },
            _ => return None,
        };

        out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
        Some(())
    }

    fn hex(&mut self, len: usize) -> Option<u32> {
        let (digits, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        digits.chars().try_fold(0, |code, digit| Some(code << 4 | digit.to_digit(16)?))
    }

    /// Skips a value of any kind, without recursion.
    fn skip(&mut self) -> Result<(), Fault> {
        let mut depth = 0_usize;
        loop {
            if self.take(b'{') || self.take(b'[') {
                depth += 1;
            } else if depth > 0 && (self.take(b'}') || self.take(b']')) {
                depth -= 1;
            } else if depth == 0 || !(self.take(b',') || self.take(b':')) {
                let before = self.0.len();
                self.word()?;
                if self.0.len() == before {
                    return Err(self.expected("a value"));
                }
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}
