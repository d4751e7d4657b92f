//! The data that functions take and return: lists of series with evenly spaced values.
//!
//! Times are milliseconds since the epoch. NaN is Graphite's null.

pub mod names;
mod tags;

pub use tags::Tags;

use crate::error::{Result, check};
use crate::limits::POINTS;
use crate::syntax;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use m3_metric::slices;
use std::sync::Arc;

/// The tag that holds a stored label called `name`.
pub(crate) const EXPORTED_NAME: &str = "exported_name";

/// From the start up to, but without, the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Range {
    pub start_ms: i64,
    pub end_ms: i64,
}

impl Range {
    pub fn duration_ms(self) -> i64 {
        self.end_ms.saturating_sub(self.start_ms)
    }

    /// Later by `ms`.
    pub fn shifted(self, ms: i64) -> Self {
        Self { start_ms: self.start_ms.saturating_add(ms), end_ms: self.end_ms.saturating_add(ms) }
    }

    /// With a start that is earlier by `ms`.
    pub fn extended(self, ms: i64) -> Self {
        Self { start_ms: self.start_ms.saturating_sub(ms), ..self }
    }
}

/// The times of a series' values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    pub start_ms: i64,
    pub step_ms: i64,
    pub count: usize,
}

impl Grid {
    /// Checks `count` against the limit. A negative count means no steps.
    pub fn new(start_ms: i64, step_ms: i64, count: i64) -> Result<Self> {
        let count = usize::try_from(count.max(0)).unwrap_or(usize::MAX);
        check(&POINTS, count)?;
        Ok(Self { start_ms, step_ms, count })
    }

    /// When the step `index` starts.
    pub fn time_ms(self, index: usize) -> i64 {
        self.start_ms.saturating_add(self.step_ms.saturating_mul(index as i64))
    }

    pub fn end_ms(self) -> i64 {
        self.time_ms(self.count)
    }
}

/// A part of a path, counted from 0 or backward from -1, or the name of a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeOrTag {
    Node(i64),
    Tag(String),
}

#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    pub tags: Tags,
    /// What stands for this series in the name of an aggregate: the glob that fetched it, or the
    /// name that a function gave it.
    pub path_expression: Arc<str>,
    pub start_ms: i64,
    /// Positive.
    pub step_ms: i64,
    pub values: Vec<f64>,
    pub x_files_factor: f64,
}

impl Series {
    /// A series whose path expression and only tag are its name.
    pub fn new(name: impl Into<String>, start_ms: i64, step_ms: i64, values: Vec<f64>) -> Self {
        let name = name.into();
        let mut tags = Tags::default();
        tags.set("name", &name);

        Self {
            path_expression: name.as_str().into(),
            name,
            tags,
            start_ms,
            step_ms,
            values,
            x_files_factor: 0.0,
        }
    }

    /// A stored series, without values. Its name is `path;tag=value;...`, where the path is the
    /// metric name if it has no nodes.
    pub fn from_labels(labels: &Labels) -> Self {
        let mut nodes = Vec::with_capacity(8);
        let mut name = String::with_capacity(labels.as_bytes().len());
        let mut tags = Tags::default();
        for (label, value) in labels.iter() {
            match node_number(label) {
                Some(number) => nodes.push((number, value)),
                None if label == METRIC_NAME => name.push_str(value),
                // The tag `name` is the path, so a label of that name needs another.
                None if label == "name" => tags.set(EXPORTED_NAME, value),
                None => tags.set(label, value),
            }
        }

        // Labels are sorted as text, which puts `__g10__` before `__g2__`.
        nodes.sort_unstable_by_key(|(number, _)| *number);
        for (index, (_, node)) in nodes.into_iter().enumerate() {
            if index == 0 {
                name.clear();
            } else {
                name.push('.');
            }
            name.push_str(node);
        }

        let path_bytes = name.len();
        for (tag, value) in tags.iter() {
            name.extend([";", tag, "=", value]);
        }

        tags.set("name", &name[..path_bytes]);
        Self {
            name,
            tags,
            path_expression: Arc::default(),
            start_ms: 0,
            step_ms: 1,
            values: Vec::new(),
            x_files_factor: 0.0,
        }
    }

    /// Sets the name and the path expression, as a function does that computes new values.
    pub fn set_name(&mut self, name: impl Into<String>) {
        self.name = name.into();
        self.path_expression = self.name.as_str().into();
    }

    pub fn grid(&self) -> Grid {
        Grid { start_ms: self.start_ms, step_ms: self.step_ms, count: self.values.len() }
    }

    /// When the step `index` starts.
    pub fn time_ms(&self, index: usize) -> i64 {
        self.grid().time_ms(index)
    }

    pub fn end_ms(&self) -> i64 {
        self.grid().end_ms()
    }

    pub fn is_all_null(&self) -> bool {
        self.values.iter().all(|value| value.is_nan())
    }

    /// The first path in the name, without tags: `a.b` in `scale(a.b;dc=x,2)`.
    pub fn first_path(&self) -> &str {
        fn untagged(name: &str) -> &str {
            name.split_once(';').map_or(name, |(path, _)| path)
        }
        let whole = untagged(&self.name);
        if is_plain(whole) {
            return whole;
        }

        // Parentheses in a stored path, as in `win.Disk(C).free`, are no call.
        let parsed = syntax::first_path(&self.name).map_or(whole, untagged);
        let is_stored = |stored: &&str| {
            let continues = stored.strip_prefix(parsed).is_some_and(|rest| rest.starts_with('('));
            let is_whole = *stored == whole && whole.contains('(') && !whole.ends_with(')');
            is_whole || continues && self.name.contains(stored)
        };
        self.tags.get("name").filter(is_stored).unwrap_or(parsed)
    }

    /// The nodes and tags, joined by dots; a missing one is empty. It ends early once it is longer
    /// than a name may be.
    pub fn key(&self, parts: &[NodeOrTag]) -> String {
        let path = self.first_path();
        let mut key = String::new();
        for (index, part) in parts.iter().enumerate() {
            let part = match part {
                NodeOrTag::Node(node) => nth_node(path, *node),
                NodeOrTag::Tag(tag) => self.tags.get(tag),
            };
            key.extend([if index == 0 { "" } else { "." }, part.unwrap_or("")]);
            if key.len() > crate::limits::NAME_BYTES.max {
                break;
            }
        }

        key
    }

    /// The memory that it takes. With its share of the path expression.
    pub fn bytes(&self) -> usize {
        let shared = self.path_expression.len() / Arc::strong_count(&self.path_expression);
        size_of::<Self>()
            + self.name.len()
            + shared
            + self.tags.bytes()
            + 8 * self.values.capacity()
    }
}

/// Which node of a path the label `__gN__` holds.
pub fn node_number(label: &str) -> Option<usize> {
    label.strip_prefix("__g")?.strip_suffix("__")?.parse().ok()
}

/// Whether `text` has no character with a meaning in a target, so that it is its own first path.
pub(crate) fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:".contains(&byte))
}

/// Negative numbers count from the end.
pub(crate) fn nth_node(path: &str, node: i64) -> Option<&str> {
    match usize::try_from(node) {
        Ok(node) => path.split('.').nth(node),
        Err(_) => path.rsplit('.').nth(usize::try_from(!node).ok()?),
    }
}

#[derive(Clone, Debug, Default)]
pub struct SeriesList {
    pub series: Vec<Series>,
    /// A function has chosen the order. Otherwise the response is sorted by name.
    pub is_sorted: bool,
}

impl SeriesList {
    pub async fn sort_by_name_unless_sorted(&mut self) {
        if !self.is_sorted {
            slices::sort_by(&mut self.series, |a, b| a.name.cmp(&b.name)).await;
        }
    }

    pub fn bytes(&self) -> usize {
        self.series.iter().map(Series::bytes).sum()
    }
}

impl From<Vec<Series>> for SeriesList {
    fn from(series: Vec<Series>) -> Self {
        Self { series, is_sorted: false }
    }
}
