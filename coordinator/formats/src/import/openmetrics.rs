//! OpenMetrics files with timestamps, as `promtool tsdb create-blocks-from openmetrics` reads them.
//!
//! Unlike a pushed page ([`crate::prometheus_text`]), a file must give every sample a time, so that
//! a second import changes nothing, and must end in `# EOF`, which shows that it is complete.

use super::record::{Fault, Step, is_storable, value_of, with_line};
use super::rows::{NOTE_ROUNDED, Rows};
use crate::prometheus_text::{expected, read_series};
use crate::sink::CommonLabels;
use crate::time;
use m3_metric::time::NS_PER_MS;

/// As seconds, times from here on are after the year 30000. They are milliseconds, as in
/// Prometheus' text format.
const MS_FROM: i64 = 1_000_000_000_000;
const NO_END: &str = "the last line is not \"# EOF\", with which OpenMetrics ends: if nothing is \
                      missing, append it";

#[derive(Default)]
pub(super) struct Parser {
    labels: CommonLabels,
    /// The text of the last series and its label bytes. The next line usually has the same.
    text: String,
    series: Vec<u8>,
    /// Whether no sample has followed the last `# EOF`. Files may be concatenated.
    is_ended: bool,
}

impl Parser {
    pub(super) fn read(&mut self, text: &[u8], is_last: bool, rows: &mut Rows) -> Step {
        with_line(text, is_last, |line, has_end| {
            if line.is_empty() {
                return Ok(());
            }
            let comment = line.strip_prefix('#').map(str::trim_ascii_start);
            self.is_ended = comment == Some("EOF");
            match comment {
                Some(_) => Ok(()),
                // What is left of a sample's last number would look valid.
                None if !has_end => Err(Fault::corrupt(NO_END)),
                None => self.sample(line, rows),
            }
        })
    }

    pub(super) fn finish(&self) -> Result<(), Fault> {
        if self.is_ended { Ok(()) } else { Err(Fault::corrupt(NO_END)) }
    }

    fn sample(&mut self, line: &str, rows: &mut Rows) -> Result<(), Fault> {
        let is_value = |rest: &&str| rest.starts_with(' ') && !rest.trim_start().starts_with('{');
        let rest = match line.strip_prefix(&self.text).filter(is_value) {
            Some(rest) => rest,
            None => {
                self.text.clear();
                let (text, rest) = read_series(&mut self.labels, line)?;
                let written =
                    self.labels.seal().and_then(|()| self.labels.write(&[], &mut self.series));
                written.map_err(|why| Fault::rejected(1, &why))?;
                self.text.push_str(text);
                rest
            }
        };
        let (rest, exemplar) = rest.split_once('#').map_or((rest, None), |(a, b)| (a, Some(b)));
        let mut words = rest.split_ascii_whitespace();
        let value = words.next().unwrap_or_default();
        let value =
            value_of(value.as_bytes()).ok_or_else(|| expected("a number as value", value))?;
        let time = words.next().unwrap_or_default();
        let ns = time_ns(time).ok_or_else(|| expected("a time in seconds since 1970", time))?;
        if let Some(more) = words.next() {
            return Err(expected("the end of the line", more).into());
        }
        if exemplar.is_some() {
            rows.note("exemplars are not imported");
        }
        // A time that went through a float is a fraction of a microsecond off.
        let ms = ns.saturating_add(500).div_euclid(NS_PER_MS);
        if ns.abs_diff(ms * NS_PER_MS) > 500 {
            rows.note(NOTE_ROUNDED);
        }
        rows.push(&self.series, &[ms], &[value]);
        Ok(())
    }
}

fn time_ns(text: &str) -> Option<i64> {
    let ns = match text.parse::<i64>() {
        Ok(ms) if ms >= MS_FROM => ms.checked_mul(NS_PER_MS)?,
        _ if text.contains(':') => return None,
        _ => time::parse_exact(text)?.0,
    };
    is_storable(ns.div_euclid(NS_PER_MS)).then_some(ns)
}
