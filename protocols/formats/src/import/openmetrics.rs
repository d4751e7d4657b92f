//! OpenMetrics files with timestamps, as `promtool tsdb create-blocks-from openmetrics` reads them.
//!
//! Unlike a pushed page ([`crate::prometheus_text`]), a file must give every sample a time, so that
//! a second import changes nothing, and must end in `# EOF`, which shows that it is complete.

use super::record::{Fault, Step, is_storable, value_of, with_line};
use super::rows::{NOTE_ROUNDED, Rows};
use crate::number::bound_text;
use crate::prometheus_text::{expected, read_series};
use crate::sink::CommonLabels;
use crate::time;
use m3_metric::time::NS_PER_MS;

/// As seconds, times from here on are after the year 30000. They are milliseconds, as in
/// Prometheus' text format.
const MS_FROM: i64 = 1_000_000_000_000;
const NO_END: &str = "the last line is not \"# EOF\", with which OpenMetrics ends: if nothing is \
                      missing, append it";

const NOTE_BOUNDS: &str = "values of le and quantile are written as Prometheus 3 stores them, as in \
                           1.0 for 1; without # TYPE lines they stay as they are";

#[derive(Default)]
pub(super) struct Parser {
    labels: CommonLabels,
    /// The text of the last series and its label bytes. The next line usually has the same.
    text: String,
    series: Vec<u8>,
    /// The label that has a number in the current family: `le` or `quantile`.
    bound_label: Option<&'static str>,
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
                Some(comment) => {
                    self.read_type(comment);
                    Ok(())
                }
                // What is left of a sample's last number would look valid.
                None if !has_end => Err(Fault::corrupt(NO_END)),
                None => self.sample(line, rows),
            }
        })
    }

    pub(super) fn finish(&self) -> Result<(), Fault> {
        if self.is_ended { Ok(()) } else { Err(Fault::corrupt(NO_END)) }
    }

    fn read_type(&mut self, comment: &str) {
        let Some(family) = comment.strip_prefix("TYPE ") else { return };
        self.text.clear();
        self.bound_label = match family.split_ascii_whitespace().last() {
            Some("histogram") => Some("le"),
            Some("summary") => Some("quantile"),
            _ => None,
        };
    }

    /// Writes the bound among the sealed labels as Prometheus 3 stores it.
    fn normalize_bound(&mut self, rows: &mut Rows) {
        let Some(label) = self.bound_label else { return };
        let Some((_, given)) = self.labels.iter().find(|(name, _)| *name == label) else { return };
        let Some(bound) = given.parse().ok().map(bound_text).filter(|text| text != given) else {
            return;
        };

        let mut labels = CommonLabels::default();
        for (name, value) in self.labels.iter() {
            labels.push(name, if name == label { &bound } else { value });
        }
        self.labels = labels;
        rows.note(NOTE_BOUNDS);
    }

    fn sample(&mut self, line: &str, rows: &mut Rows) -> Result<(), Fault> {
        let is_value = |rest: &&str| rest.starts_with(' ') && !rest.trim_start().starts_with('{');
        let rest = match line.strip_prefix(&self.text).filter(is_value) {
            Some(rest) => rest,
            None => {
                self.text.clear();
                let (text, rest) = read_series(&mut self.labels, line)?;
                self.labels.seal().map_err(|why| Fault::rejected(1, &why))?;
                self.normalize_bound(rows);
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

#[cfg(test)]
mod tests {
    use super::bound_text;

    #[test]
    fn bounds_are_written_as_openmetrics_says() {
        let canonical = "0.0 1.0 -1.0 0.25 0.0001 1e-05 100000.0 1e+06 1.048576e+06 +Inf -Inf NaN";
        for text in canonical.split(' ') {
            assert_eq!(bound_text(text.parse().unwrap()), text);
        }
    }
}
