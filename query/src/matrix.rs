//! Intermediate results: a grid of evaluation times, and rows over it.
//!
//! A cell without a sample holds the bits of the stale marker. Selectors drop stale markers before
//! anything is computed, so no sample can be mistaken for an absent one, and every other NaN keeps
//! its payload. A row stores only the span from its first to its last sample, so short-lived series
//! stay small in a long query.
//!
//! A cell with a native histogram holds [`HISTOGRAM`], and the histogram is stored next to the
//! cells. So code that only checks for presence treats both kinds alike, and rows of floats pay
//! nothing.

use crate::error::QueryError;
use crate::literal::Literal;
use foldhash::quality::RandomState;
use m3_metric::labels::TEMPORALITY;
use m3_metric::sample::{STALE_NAN_BITS, is_stale};
use m3_metric::slices::{self, Pace};
use m3_metric::{Histogram, Labels};
use std::collections::HashMap;
use std::sync::Arc;

mod histogram;

pub(crate) use histogram::{HISTOGRAM, Histograms, Sample, is_histogram};

/// The value of a cell that has no sample.
pub(crate) const ABSENT: f64 = f64::from_bits(STALE_NAN_BITS);

/// Whether a cell has no sample.
#[inline]
pub(crate) const fn is_absent(value: f64) -> bool {
    is_stale(value)
}

/// Whether a value is [`ABSENT`] or [`HISTOGRAM`], which differ in the last bit.
#[inline]
pub(crate) const fn is_reserved(value: f64) -> bool {
    value.to_bits() | 1 == HISTOGRAM.to_bits()
}

/// Makes sure that a computed value is not reserved, whatever its bits are.
#[inline]
pub(crate) const fn present(value: f64) -> f64 {
    if is_reserved(value) { f64::NAN } else { value }
}

/// Evaluation times: `count` of them, `step_ms` apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grid {
    pub(crate) start_ms: i64,
    pub(crate) step_ms: i64,
    pub(crate) count: usize,
}

impl Grid {
    /// The times from `start_ms` to at most `end_ms`.
    pub(crate) fn new(start_ms: i64, end_ms: i64, step_ms: i64) -> Self {
        let step_ms = step_ms.max(1);
        let count = if end_ms < start_ms {
            0
        } else {
            (end_ms.saturating_sub(start_ms) / step_ms).saturating_add(1)
        };
        Self { start_ms, step_ms, count: usize::try_from(count).unwrap_or(usize::MAX) }
    }

    pub(crate) const fn single(time_ms: i64) -> Self {
        Self { start_ms: time_ms, step_ms: 1, count: 1 }
    }

    #[inline]
    pub(crate) fn time(&self, index: usize) -> i64 {
        let index = i64::try_from(index).unwrap_or(i64::MAX);
        self.start_ms.saturating_add(index.saturating_mul(self.step_ms))
    }

    /// The last time; the first if there is none.
    pub(crate) fn end_ms(&self) -> i64 {
        self.time(self.count.saturating_sub(1))
    }

    pub(crate) const fn earlier(self, offset_ms: i64) -> Self {
        Self { start_ms: self.start_ms.saturating_sub(offset_ms), ..self }
    }
}

/// A time range. A window includes its end and excludes its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interval {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

/// One series over a grid.
#[derive(Clone, Debug, PartialEq, Default)]
pub(crate) struct Row {
    pub(crate) labels: Labels,
    /// The step of `values[0]`.
    pub(crate) first: usize,
    pub(crate) values: Vec<f64>,
    /// One for each cell that holds [`HISTOGRAM`].
    pub(crate) histograms: Histograms,
    /// Whether the metric name is still to be dropped, see [`crate::names`].
    pub(crate) drops_name: bool,
}

impl Row {
    pub(crate) const fn new(labels: Labels) -> Self {
        Self {
            labels,
            first: 0,
            values: Vec::new(),
            histograms: Histograms::NONE,
            drops_name: false,
        }
    }

    /// The cell of `step`.
    #[inline]
    pub(crate) fn at(&self, step: usize) -> f64 {
        step.checked_sub(self.first).and_then(|i| self.values.get(i)).copied().unwrap_or(ABSENT)
    }

    /// Appends a sample; steps must ascend.
    #[inline]
    pub(crate) fn push(&mut self, step: usize, value: f64) {
        self.push_cell(step, present(value));
    }

    /// Like [`Self::push`], for a value that is known not to be reserved.
    #[inline]
    pub(crate) fn push_cell(&mut self, step: usize, value: f64) {
        if self.values.is_empty() {
            self.first = step;
        } else if self.values.len() != step - self.first {
            assert!(self.values.len() < step - self.first, "steps ascend");
            self.values.resize(step - self.first, ABSENT);
        }
        self.values.push(value);
    }

    /// Steps and values of the samples.
    pub(crate) fn samples(&self) -> impl Iterator<Item = (usize, f64)> + '_ {
        let first = self.first;
        self.values
            .iter()
            .enumerate()
            .filter(|(_, v)| !is_absent(**v))
            .map(move |(i, &v)| (first + i, v))
    }

    /// How many samples there are; a histogram counts for several.
    pub(crate) fn len(&self) -> usize {
        self.values.iter().filter(|v| !is_absent(**v)).count() + self.histograms.weight()
    }

    /// Whether no step has a sample.
    pub(crate) fn is_empty(&self) -> bool {
        self.values.iter().all(|v| is_absent(*v))
    }

    /// Maps each float by `f` of step and value; `None` removes it. Histograms are removed.
    pub(crate) fn map(&mut self, mut f: impl FnMut(usize, f64) -> Option<f64>) {
        self.keep_floats();
        let first = self.first;
        for (i, value) in self.values.iter_mut().enumerate() {
            if !is_absent(*value) {
                *value = f(first + i, *value).map_or(ABSENT, present);
            }
        }
    }

    /// The steps this row may have samples at.
    pub(crate) fn span(&self) -> std::ops::Range<usize> {
        self.first..self.first + self.values.len()
    }

    /// Repeats the only sample over `count` steps.
    pub(crate) fn repeat(&mut self, count: usize) {
        if let Some(&value) = self.values.first() {
            self.values.clear();
            self.values.resize(count, value);
            self.histograms.repeat(count);
        }
    }
}

/// One series with its own times, whose windows are cut at the root.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RawRow {
    pub(crate) labels: Labels,
    pub(crate) times_ms: Vec<i64>,
    pub(crate) values: Vec<f64>,
    /// The native histograms with their timestamps, which are not in `times_ms`.
    pub(crate) histograms: Vec<(i64, Arc<Histogram>)>,
}

impl RawRow {
    /// The times of all samples, first those of the floats.
    pub(crate) fn times(&self) -> impl Iterator<Item = i64> {
        self.times_ms.iter().copied().chain(self.histograms.iter().map(|(time_ms, _)| *time_ms))
    }

    /// How many samples there are; a histogram counts for several.
    pub(crate) fn len(&self) -> usize {
        self.values.len() + self.histograms.iter().map(|(_, h)| h.weight()).sum::<usize>()
    }
}

/// What a node of the plan evaluates to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Data {
    /// One number per step.
    Scalar(Vec<f64>),
    Text(Literal),
    /// Rows over the node's grid.
    Matrix(Vec<Row>),
    /// Series with their own times.
    Raw(Vec<RawRow>),
}

impl Data {
    /// Samples held.
    pub(crate) async fn samples(&self) -> u64 {
        match self {
            Self::Scalar(values) => values.len() as u64,
            Self::Text(_) => 0,
            Self::Matrix(rows) => slices::sum(rows.iter().map(|row| row.len() as u64)).await,
            Self::Raw(rows) => slices::sum(rows.iter().map(|row| row.len() as u64)).await,
        }
    }

    pub(crate) fn into_scalar(self) -> Vec<f64> {
        match self {
            Self::Scalar(values) => values,
            _ => unreachable!("the parser checked types"),
        }
    }

    pub(crate) fn into_rows(self) -> Vec<Row> {
        match self {
            Self::Matrix(rows) => rows,
            _ => unreachable!("the parser checked types"),
        }
    }

    pub(crate) fn into_text(self) -> Literal {
        match self {
            Self::Text(text) => text,
            _ => unreachable!("the parser checked types"),
        }
    }
}

/// The labels that describe the values; they are dropped when values change.
pub(crate) const METADATA: [&str; 4] = ["__name__", TEMPORALITY, "__type__", "__unit__"];

pub(crate) fn is_metadata(name: &str) -> bool {
    METADATA.contains(&name)
}

/// `labels` without the metric's name and kind.
pub(crate) fn without_metadata(labels: &Labels) -> Labels {
    if labels.iter().any(|(name, _)| is_metadata(name)) {
        labels.filtered(|name| !is_metadata(name))
    } else {
        labels.clone()
    }
}

/// Merges rows with equal labels; two samples at one step are an error, as in Prometheus.
pub(crate) async fn merge_equal(rows: Vec<Row>) -> Result<Vec<Row>, QueryError> {
    let mut seen: HashMap<&Labels, usize, RandomState> =
        HashMap::with_capacity_and_hasher(rows.len(), RandomState::default());
    let target = slices::collect(rows.iter().map(|row| {
        let next = seen.len();
        *seen.entry(&row.labels).or_insert(next)
    }))
    .await;

    if seen.len() == rows.len() {
        return Ok(rows);
    }

    let mut out: Vec<Row> = Vec::with_capacity(seen.len());
    drop(seen);
    let mut pace = Pace::default();
    for (row, target) in rows.into_iter().zip(target) {
        pace.count_series(row.values.len()).await;
        if target == out.len() {
            out.push(row);
        } else {
            overlay(&mut out[target], &row)?;
        }
    }

    Ok(out)
}

fn overlay(under: &mut Row, over: &Row) -> Result<(), QueryError> {
    if over.values.is_empty() {
        return Ok(());
    }
    if under.values.is_empty() {
        under.first = over.first;
        under.values.clone_from(&over.values);
        under.histograms = over.histograms.clone();
        under.drops_name = over.drops_name;
        return Ok(());
    }

    let first = under.first.min(over.first);
    let end = under.span().end.max(over.span().end);
    let mut values = Vec::with_capacity(end - first);
    for step in first..end {
        let a = under.at(step);
        let b = over.at(step);
        values.push(match (is_absent(a), is_absent(b)) {
            (false, false) => return Err(QueryError::same_labelset()),
            (true, _) => b,
            _ => a,
        });
    }

    under.first = first;
    under.values = values;
    under.histograms.extend(&over.histograms);
    Ok(())
}

/// Bytes whose order is the order of label sets, so that sorting reads each set once.
pub(crate) fn sort_key(labels: &Labels) -> Vec<u8> {
    let mut key = Vec::with_capacity(labels.as_bytes().len());
    for (name, value) in labels.iter() {
        for text in [name, value] {
            key.extend_from_slice(text.as_bytes());
            // The smallest byte ends a string, so that a prefix sorts first.
            key.push(0);
        }
    }
    key
}

#[cfg(test)]
mod tests;
