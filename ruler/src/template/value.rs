//! The values of a template, their fields, and how Go prints them.

use super::{Context, Problem, TEXT_BYTES_MAX, floats, shortest, time};
use m3_metric::value::Element;
use m3_metric::{Histogram, Labels, go_duration};
use std::rc::Rc;

#[derive(Clone, Debug)]
pub(super) enum Value<'a> {
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(Rc<str>),
    /// The initial `.`.
    Alert(&'a Context<'a>),
    Labels(&'a Labels),
    Sample(&'a Element),
    Vector(Rc<[&'a Element]>),
    Histogram(&'a Histogram),
    /// The map that `args` makes, and how deeply such maps are nested in it.
    Args(Rc<[Value<'a>]>, usize),
    /// Nanoseconds since the epoch.
    Time(i64),
    /// Nanoseconds.
    Duration(i64),
    /// The result of `toDuration`, which is true even if it is zero.
    DurationPointer(i64),
    /// A month or a weekday: a number that prints as its name.
    Named(i64, &'static str),
}

/// A text of at most [`TEXT_BYTES_MAX`] bytes.
#[derive(Default)]
pub(super) struct Output(pub(super) String);

impl Output {
    pub(super) fn push(&mut self, text: &str) -> Result<(), Problem> {
        if self.0.len() + text.len() > TEXT_BYTES_MAX {
            return Err(Problem::TooLong);
        }
        self.0.push_str(text);
        Ok(())
    }

    /// Appends `value` as Go's `%v` writes it.
    pub(super) fn print(&mut self, value: &Value<'_>) -> Result<(), Problem> {
        match value {
            Value::Nil => self.push("<nil>"),
            Value::Bool(value) => self.push(&value.to_string()),
            Value::Int(value) => self.push(&value.to_string()),
            Value::Float(value) => self.push(&shortest(*value)),
            Value::Text(text) => self.push(text),
            Value::Named(_, name) => self.push(name),
            Value::Time(ns) => self.push(&time::format(*ns, time::DEFAULT_LAYOUT)),
            Value::Duration(ns) | Value::DurationPointer(ns) => {
                self.push(&go_duration::format(*ns))
            }
            Value::Histogram(histogram) => self.print_histogram(histogram),
            Value::Alert(_) | Value::Sample(_) => {
                let fields = super::syntax::VARIABLES.iter();
                let fields = fields.filter_map(|(_, name)| value.field(name, &[]).ok());
                self.print_all("{", fields.map(|field| (Value::Nil, field)), "}")
            }
            Value::Vector(_) => self.print_all("[", value.entries()?, "]"),
            Value::Labels(_) | Value::Args(..) => self.print_all("map[", value.entries()?, "]"),
        }
    }

    fn print_all<'a>(
        &mut self,
        open: &str,
        entries: impl Iterator<Item = Entry<'a>>,
        close: &str,
    ) -> Result<(), Problem> {
        self.push(open)?;
        for (at, (key, value)) in entries.enumerate() {
            self.push(if at > 0 { " " } else { "" })?;
            if let Value::Text(key) = key {
                self.push(&format!("{key}:"))?;
            }
            self.print(&value)?;
        }
        self.push(close)
    }

    fn print_histogram(&mut self, histogram: &Histogram) -> Result<(), Problem> {
        let Histogram { count, sum, .. } = histogram;
        self.push(&format!("{{count:{}, sum:{}", shortest(*count), shortest(*sum)))?;
        for bucket in histogram.buckets() {
            let open = if bucket.has_lower { '[' } else { '(' };
            let close = if bucket.has_upper { ']' } else { ')' };
            let bounds = format!("{},{}", shortest(bucket.lower), shortest(bucket.upper));
            self.push(&format!(", {open}{bounds}{close}:{}", shortest(bucket.count)))?;
        }
        self.push("}")
    }
}

/// A key or index, and its value.
type Entry<'a> = (Value<'a>, Value<'a>);

pub(super) fn text<'a>(text: impl AsRef<str>) -> Value<'a> {
    Value::Text(text.as_ref().into())
}

impl<'a> Value<'a> {
    /// The name of the type in messages.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) | Self::Named(..) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Alert(_) => "alert",
            Self::Labels(_) => "map[string]string",
            Self::Sample(_) => "sample",
            Self::Vector(_) => "query result",
            Self::Histogram(_) => "histogram",
            Self::Args(..) => "map[string]interface {}",
            Self::Time(_) => "time.Time",
            Self::Duration(_) | Self::DurationPointer(_) => "time.Duration",
        }
    }

    pub(super) const fn mismatch(&self, expected: &'static str) -> Problem {
        Problem::Type { expected, got: self.kind() }
    }

    /// The work of one pass over the value. Functions that pass over a vector charge for it.
    pub(super) fn work(&self) -> usize {
        match self {
            Self::Text(text) => 16 * text.len(),
            Self::Labels(labels) => labels.as_bytes().len(),
            Self::Sample(sample) => sample.labels.as_bytes().len(),
            Self::Args(values, _) => 100 * values.len(),
            _ => 0,
        }
    }

    pub(super) fn len(&self) -> Result<usize, Problem> {
        match self {
            Self::Text(text) => Ok(text.len()),
            Self::Labels(labels) => Ok(labels.iter().count()),
            Self::Vector(samples) => Ok(samples.len()),
            Self::Args(values, _) => Ok(values.len()),
            other => Err(other.mismatch("a string, map or query result")),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value) | Self::Duration(value) | Self::Named(value, _) => *value != 0,
            Self::Float(value) => *value != 0.0,
            other => other.len() != Ok(0),
        }
    }

    pub(super) fn as_text(&self) -> Result<&str, Problem> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.mismatch("a string")) }
    }

    pub(super) const fn as_int(&self) -> Result<i64, Problem> {
        match self {
            Self::Int(value)
            | Self::Duration(value)
            | Self::DurationPointer(value)
            | Self::Named(value, _) => Ok(*value),
            other => Err(other.mismatch("an integer")),
        }
    }

    /// A number, a string with one, or the seconds of a duration.
    pub(super) fn to_float(&self) -> Result<f64, Problem> {
        match self {
            Self::Float(value) => Ok(*value),
            Self::Int(value) => Ok(*value as f64),
            Self::Duration(ns) | Self::DurationPointer(ns) => Ok(*ns as f64 / 1e9),
            Self::Text(text) => {
                floats::parse(text).ok_or_else(|| Problem::Number(text.to_string()))
            }
            other => Err(other.mismatch("a number")),
        }
    }

    pub(super) fn as_vector(&self) -> Result<&[&'a Element], Problem> {
        if let Self::Vector(all) = self { Ok(all) } else { Err(self.mismatch("a query result")) }
    }

    pub(super) const fn as_sample(&self) -> Result<&'a Element, Problem> {
        if let Self::Sample(sample) = self { Ok(*sample) } else { Err(self.mismatch("a sample")) }
    }

    /// What `range` iterates over. Maps are sorted by key.
    pub(super) fn entries(&self) -> Result<Box<dyn Iterator<Item = Entry<'a>> + '_>, Problem> {
        let indexes = (0..).map(Self::Int);
        Ok(match self {
            Self::Nil => Box::new(std::iter::empty()),
            Self::Int(count) => Box::new(indexes.zip((0..*count).map(Self::Int))),
            Self::Vector(all) => Box::new(indexes.zip(all.iter().copied().map(Self::Sample))),
            Self::Labels(all) => Box::new(all.iter().map(|(key, value)| (text(key), text(value)))),
            Self::Args(values, _) => {
                let mut all: Vec<_> = (0..).map(|at| format!("arg{at}")).zip(&**values).collect();
                all.sort_by(|a, b| a.0.cmp(&b.0));
                Box::new(all.into_iter().map(|(key, value)| (text(key), value.clone())))
            }
            other => return Err(other.mismatch("a map, query result or integer")),
        })
    }

    /// Reads a field or a key, or calls a method.
    pub(super) fn field(&self, name: &str, args: &[Self]) -> Result<Self, Problem> {
        let unknown = || Problem::UnknownField { kind: self.kind(), name: name.to_owned() };
        Ok(match (self, name) {
            (Self::Time(ns), _) => time::time_method(*ns, name, args).ok_or_else(unknown)?,
            (Self::Duration(ns) | Self::DurationPointer(ns), _) => {
                time::duration_method(*ns, name, args).ok_or_else(unknown)?
            }
            _ if !args.is_empty() => return Err(Problem::NotCallable),
            (Self::Nil, _) => Self::Nil,
            (Self::Labels(labels), _) => text(labels.get(name).unwrap_or_default()),
            (Self::Args(values, _), _) => {
                let at = name.strip_prefix("arg").and_then(|at| at.parse::<usize>().ok());
                at.and_then(|at| values.get(at)).cloned().unwrap_or(Self::Nil)
            }
            (Self::Alert(alert), "Labels") => Self::Labels(alert.labels),
            (Self::Alert(alert), "ExternalLabels") => Self::Labels(alert.external_labels),
            (Self::Alert(alert), "ExternalURL") => text(alert.external_url),
            (Self::Alert(alert), "Value") => {
                alert.histogram.map_or(Self::Float(alert.value), Self::Histogram)
            }
            (Self::Sample(sample), "Labels") => Self::Labels(&sample.labels),
            (Self::Sample(sample), "Value") => {
                sample.histogram.as_deref().map_or(Self::Float(sample.value), Self::Histogram)
            }
            (Self::Histogram(histogram), "Count") => Self::Float(histogram.count),
            (Self::Histogram(histogram), "Sum") => Self::Float(histogram.sum),
            (Self::Histogram(histogram), "ZeroCount") => Self::Float(histogram.zero_count),
            (Self::Histogram(histogram), "ZeroThreshold") => Self::Float(histogram.zero_threshold),
            (Self::Histogram(histogram), "Schema") => Self::Int(histogram.schema.into()),
            (Self::Histogram(_) | Self::Named(..), "String") => text(self.printed()?),
            _ => return Err(unknown()),
        })
    }

    pub(super) fn printed(&self) -> Result<String, Problem> {
        let mut output = Output::default();
        output.print(self)?;
        Ok(output.0)
    }
}
