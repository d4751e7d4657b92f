//! Prometheus' notation for the series of tests: `up{job="a"} 1 2+3x4 _ stale {{count:1 sum:2}}`.

use crate::template::shortest;
use m3_metric::histogram::{Buckets, SCHEMA_CUSTOM};
use m3_metric::{Histogram, Labels, LabelsBuilder, MatchOp, ResetHint, STALE_NAN_BITS, btree};
use m3_query::promql::{ParseError, parse_any_selector};
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

/// The values of one series, and those of one test. A histogram counts by its weight.
pub const VALUES_MAX: usize = 10_000_000;
/// The longest run of empty buckets that is written out.
const SHOWN_GAP_MAX: u32 = 1_000;

const HINTS: [(&str, ResetHint); 4] = [
    ("unknown", ResetHint::Unknown),
    ("reset", ResetHint::Reset),
    ("not_reset", ResetHint::NoReset),
    ("gauge", ResetHint::Gauge),
];

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NotationError {
    #[error("invalid series: {0}")]
    Series(#[from] ParseError),
    #[error("the label {0:?} must appear once, and with =")]
    Label(String),
    #[error("invalid value {0:?}; expected 1, 1x3, 1+2x3, _, _x3, stale or {{{{count:1 sum:2}}}}")]
    Value(String),
    #[error(
        "invalid or repeated {0:?} in a histogram; the keys are schema, count, sum, z_bucket, \
         z_bucket_w, buckets, offset, n_buckets, n_offset, custom_values and counter_reset_hint"
    )]
    Field(String),
    #[error("the increment of a histogram needs the same custom_values, and no lower schema")]
    Increment,
    #[error("the series exceed the limit of {VALUES_MAX} values")]
    TooLong,
}

/// One value of a series.
#[derive(Clone, Debug, PartialEq)]
pub enum Sample {
    Float(f64),
    /// With whether its reset hint is given.
    Histogram(Box<Histogram>, bool),
}

/// `None` is a gap.
pub type Item = Option<Sample>;

/// How many values `item` counts as toward the limit [`VALUES_MAX`].
pub(super) fn weight(item: &Item) -> usize {
    if let Some(Sample::Histogram(histogram, _)) = item { histogram.weight() } else { 1 }
}

/// Parses labels that are followed by values.
pub fn parse_series(line: &str) -> Result<(Labels, Vec<Item>), NotationError> {
    let line = line.trim_start();
    let (_, mut values) = split_word(line);
    // A space may stand between a name and its labels.
    if values.starts_with('{') && !values.starts_with("{{") {
        values = split_word(values).1;
    }
    Ok((parse_labels(&line[..line.len() - values.len()])?, parse_values(values)?))
}

/// Parses `up{job="a"}`. An empty text has no labels.
pub fn parse_labels(text: &str) -> Result<Labels, NotationError> {
    let mut builder = LabelsBuilder::default();
    let mut names = BTreeSet::new();
    for matcher in parse_any_selector(if text.trim().is_empty() { "{}" } else { text })? {
        if matcher.op != MatchOp::Equal || !names.insert(matcher.name.clone()) {
            return Err(NotationError::Label(matcher.name));
        }
        builder.set(&matcher.name, &matcher.value);
    }
    Ok(builder.finish())
}

pub fn parse_values(text: &str) -> Result<Vec<Item>, NotationError> {
    let mut items = Vec::new();
    let mut total = 0;
    let mut rest = text.trim_start();

    while !rest.is_empty() {
        let (word, tail) = split_word(rest);
        let Run { mut item, step, count } = parse_run(word)?;
        for _ in 0..count {
            total += weight(&item);
            if total.max(count) > VALUES_MAX {
                return Err(NotationError::TooLong);
            }

            items.push(item.clone());
            match (&mut item, &step) {
                (Some(Sample::Float(value)), Step::Float(more)) => *value += more,
                (Some(Sample::Histogram(sum, _)), Step::Histogram(more, sign)) => {
                    add(sum, more, *sign)?;
                }
                _ => {}
            }
        }
        rest = tail;
    }
    Ok(items)
}

/// Splits at the first white space outside of quotes, braces and brackets.
fn split_word(text: &str) -> (&str, &str) {
    let mut quote = None;
    let mut depth = 0_i64;
    let mut is_escaped = false;
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(_), _) if is_escaped => is_escaped = false,
            (Some('"' | '\''), '\\') => is_escaped = true,
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'' | '`') => quote = Some(c),
            (None, '{' | '[') => depth += 1,
            (None, '}' | ']') => depth -= 1,
            (None, _) if c.is_whitespace() && depth == 0 => {
                return (&text[..at], text[at..].trim_start());
            }
            _ => {}
        }
    }
    (text, "")
}

/// The values of one word, such as `1+2x3`.
struct Run {
    item: Item,
    step: Step,
    count: usize,
}

enum Step {
    None,
    Float(f64),
    /// With its sign.
    Histogram(Histogram, f64),
}

fn parse_run(word: &str) -> Result<Run, NotationError> {
    let invalid = || NotationError::Value(word.to_owned());
    let (body, times) = match word.rsplit_once('x') {
        Some((body, times)) => (body, Some(times.parse::<usize>().map_err(|_| invalid())?)),
        None => (word, None),
    };
    if body == "_" {
        return Ok(Run { item: None, step: Step::None, count: times.unwrap_or(1) });
    }

    let mut step = Step::None;
    let first = if let Some(body) = body.strip_prefix("{{") {
        let (first, rest) = body.split_once("}}").ok_or_else(invalid)?;
        let (first, mut is_hinted) = parse_histogram(first)?;
        if !rest.is_empty() {
            let more = rest.strip_prefix("+{{").or(rest.strip_prefix("-{{"));
            let more = more.and_then(|more| more.strip_suffix("}}")).ok_or_else(invalid)?;
            let (more, is_more_hinted) = parse_histogram(more)?;
            is_hinted = is_more_hinted;
            step = Step::Histogram(more, if rest.starts_with('-') { -1.0 } else { 1.0 });
        }
        Sample::Histogram(Box::new(first), is_hinted)
    } else {
        let mut signs = body.match_indices(['+', '-']).map(|(at, _)| at);
        let sign = signs.find(|at| *at > 0 && !body[..*at].ends_with(['e', 'E']));
        let (first, more) = body.split_at(sign.unwrap_or(body.len()));
        if !more.is_empty() {
            step = Step::Float(more.parse().map_err(|_| invalid())?);
        }
        Sample::Float(match first {
            "stale" => f64::from_bits(STALE_NAN_BITS),
            number => number.parse().map_err(|_| invalid())?,
        })
    };

    if times.is_none() && !matches!(step, Step::None) {
        return Err(invalid());
    }
    Ok(Run { item: Some(first), step, count: times.unwrap_or(0).saturating_add(1) })
}

/// Parses a native histogram in promtool's notation `{{count:1 sum:2}}`, given without the braces.
/// The returned flag says whether the text sets `counter_reset_hint`.
fn parse_histogram(text: &str) -> Result<(Histogram, bool), NotationError> {
    let mut fields = Fields(BTreeMap::new());
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (key, tail) = rest.split_once(':').ok_or_else(|| NotationError::Field(rest.into()))?;
        let (value, tail) = split_word(tail.trim_start());
        if fields.0.insert(key, value).is_some() {
            return Err(NotationError::Field(key.to_owned()));
        }
        rest = tail;
    }

    let hint = fields.take("counter_reset_hint", |given| {
        HINTS.iter().find(|(name, _)| *name == given).map(|(_, hint)| Some(*hint))
    })?;
    let histogram = Histogram {
        schema: fields.number("schema")?,
        reset_hint: hint.unwrap_or_default(),
        zero_threshold: fields.number("z_bucket_w")?,
        zero_count: fields.number("z_bucket")?,
        count: fields.number("count")?,
        sum: fields.number("sum")?,
        positive: fields.buckets("buckets", "offset")?,
        negative: fields.buckets("n_buckets", "n_offset")?,
        bounds: fields.list("custom_values")?,
    };
    match fields.0.into_keys().next() {
        Some(unknown) => Err(NotationError::Field(unknown.to_owned())),
        None => Ok((histogram, hint.is_some())),
    }
}

/// The fields of a histogram that have not been read yet.
struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl Fields<'_> {
    fn take<T: Default>(
        &mut self,
        key: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<T, NotationError> {
        let Some(value) = self.0.remove(key) else { return Ok(T::default()) };
        parse(value).ok_or_else(|| NotationError::Field(format!("{key}:{value}")))
    }

    fn number<T: Default + FromStr>(&mut self, key: &str) -> Result<T, NotationError> {
        self.take(key, |number| number.parse().ok())
    }

    fn list(&mut self, key: &str) -> Result<Vec<f64>, NotationError> {
        self.take(key, |list| {
            let numbers = list.strip_prefix('[')?.strip_suffix(']')?.split_whitespace();
            numbers.map(|number| number.parse().ok()).collect()
        })
    }

    fn buckets(&mut self, key: &str, offset_key: &str) -> Result<Buckets, NotationError> {
        let indexes = self.number(offset_key)?..=i32::MAX;
        Ok(indexes.zip(self.list(key)?).filter(|(_, count)| *count != 0.0).collect())
    }
}

/// Adds the histogram `more`, multiplied by `sign`, to `sum`. Fails if the buckets of `more` are
/// coarser than those of `sum`, or have other custom bounds.
fn add(sum: &mut Histogram, more: &Histogram, sign: f64) -> Result<(), NotationError> {
    let halvings = i32::from(more.schema) - i32::from(sum.schema);
    if !(0..32).contains(&halvings) || sum.bounds != more.bounds {
        return Err(NotationError::Increment);
    }

    for (side, more) in [(&mut sum.positive, &more.positive), (&mut sum.negative, &more.negative)] {
        let mut counts: BTreeMap<i32, f64> = btree::map(side.drain(..));
        for (index, count) in more {
            *counts.entry((index.saturating_sub(1) >> halvings) + 1).or_default() += count * sign;
        }
        side.extend(counts.into_iter().filter(|(_, count)| *count != 0.0));
    }

    sum.reset_hint = match (sum.reset_hint, more.reset_hint) {
        (a, b) if a == b => a,
        (ResetHint::Gauge, _) | (_, ResetHint::Gauge) => ResetHint::Gauge,
        _ => ResetHint::Unknown,
    };
    sum.zero_threshold = sum.zero_threshold.max(more.zero_threshold);
    sum.zero_count += more.zero_count * sign;
    sum.count += more.count * sign;
    sum.sum += more.sum * sign;
    Ok(())
}

/// Formats a histogram in promtool's notation, such as `{{count:1 sum:2}}`. Different histograms
/// give different texts.
pub(super) fn format_histogram(histogram: &Histogram) -> String {
    let numbers = [
        ("schema", f64::from(histogram.schema)),
        ("count", histogram.count),
        ("sum", histogram.sum),
        ("z_bucket", histogram.zero_count),
        ("z_bucket_w", histogram.zero_threshold),
    ];
    let numbers = numbers.into_iter().filter(|(_, value)| *value != 0.0);
    let mut fields: Vec<_> =
        numbers.map(|(key, value)| format!("{key}:{}", shortest(value))).collect();

    if histogram.schema == SCHEMA_CUSTOM {
        let bounds: Vec<_> = histogram.bounds.iter().copied().map(shortest).collect();
        fields.push(format!("custom_values:[{}]", bounds.join(" ")));
    }
    let hint = HINTS[1..].iter().find(|(_, hint)| *hint == histogram.reset_hint);
    fields.extend(hint.map(|(name, _)| format!("counter_reset_hint:{name}")));

    for (prefix, side) in [("", &histogram.positive), ("n_", &histogram.negative)] {
        let side: Buckets = side.iter().copied().filter(|(_, count)| *count != 0.0).collect();
        let Some(&(offset, first)) = side.first() else { continue };
        let mut counts = shortest(first);
        for pair in side.windows(2) {
            counts += &match pair[1].0.abs_diff(pair[0].0).saturating_sub(1) {
                gap @ ..=SHOWN_GAP_MAX => " 0".repeat(gap as usize),
                gap => format!(" ({gap} empty)"),
            };
            counts += &format!(" {}", shortest(pair[1].1));
        }
        fields.extend((offset != 0).then(|| format!("{prefix}offset:{offset}")));
        fields.push(format!("{prefix}buckets:[{counts}]"));
    }
    format!("{{{{{}}}}}", fields.join(" "))
}
