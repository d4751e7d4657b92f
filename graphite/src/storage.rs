//! What evaluation needs from the node: series, searches, memory, and a chance to be interrupted.

use crate::error::Result;
use crate::glob::Glob;
use crate::series::{Grid, Range};
use m3_metric::{Labels, Matcher, slices};
use std::pin::{Pin, pin};

pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Which series a fetch or a search is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    Path(Glob),
    /// The union of disjoint selectors, or all series if there is no selector.
    Labels(Vec<Vec<Matcher>>),
}

pub struct Fetch<'a> {
    pub selection: &'a Selection,
    /// Chooses the namespace and the series.
    pub range: Range,
    /// The steps of a series whose namespace has the given resolution. The value of a step is the
    /// last sample in `[t, t + step)`.
    pub grid: &'a dyn Fn(i64) -> Result<Grid>,
    pub output: Output,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Series,
    /// The same series as [`Output::Series`], without values.
    Labels,
    /// One row for the series that agree in the labels `by`. Storage may decline, and return the
    /// series.
    Groups {
        operation: Operation,
        by: Vec<String>,
    },
}

/// An aggregation that storage can compute. It skips nulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    Sum,
    Min,
    Max,
    Average,
    Count,
}

/// Rows come in any order. The caller accounts for their memory.
#[derive(Clone, Debug)]
pub enum Fetched {
    Series(Vec<Row>),
    /// Rows have only the labels of the grouping. A group without values may be missing.
    Groups(Vec<Row>),
}

impl Fetched {
    pub(crate) fn into_rows(self) -> Vec<Row> {
        let (Self::Series(rows) | Self::Groups(rows)) = self;
        rows
    }
}

#[derive(Clone, Debug)]
pub struct Row {
    pub labels: Labels,
    pub start_ms: i64,
    pub step_ms: i64,
    /// One for each step of the grid, with NaN as null.
    pub values: Vec<f64>,
}

/// The node, as one request sees it.
pub trait Storage {
    /// The resolution of the namespace that a fetch of `range` prefers. It is positive.
    fn step_ms(&self, range: Range) -> Result<i64>;

    fn fetch<'a>(&'a self, fetch: &'a Fetch<'a>) -> LocalFuture<'a, Result<Fetched>>;

    /// The labels of at most `limit` series.
    fn series<'a>(
        &'a self,
        selection: &'a Selection,
        range: Range,
        limit: usize,
    ) -> LocalFuture<'a, Result<Vec<Labels>>>;

    fn label_names<'a>(
        &'a self,
        selection: &'a Selection,
        range: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>>;

    fn label_values<'a>(
        &'a self,
        selection: &'a Selection,
        label: &'a str,
        range: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>>;

    /// Counts `bytes` against the request's memory limit.
    fn reserve(&self, bytes: usize) -> Result<()>;

    fn release(&self, bytes: usize);

    /// Lets other tasks run. Fails if the request has timed out or is canceled.
    fn yield_now(&self) -> LocalFuture<'_, Result<()>>;
}

impl dyn Storage + '_ {
    /// Runs a computation of [`slices`], and lets other tasks run at its pauses.
    pub async fn in_slices<F: Future>(&self, work: F) -> Result<F::Output> {
        let mut work = pin!(work);
        loop {
            if let Some(output) = slices::resume(work.as_mut()) {
                return Ok(output);
            }
            self.yield_now().await?;
        }
    }
}
