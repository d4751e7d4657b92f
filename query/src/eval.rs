//! The last stage of a query: combines partial results into the final result.
//!
//! Nodes are evaluated once each, in the plan's order. A node over many rows is processed in
//! pieces, and [`Evaluation::step`] stops between pieces after about a millisecond, so that the
//! core can do other work.

use crate::annotation::Annotations;
use crate::error::QueryError;
use crate::fragment::{Body, Counting, Partial, SAMPLE_BYTES, SampleCounts};
use crate::matrix::{Data, Grid, RawRow, Row, sort_key};
use crate::names;
use crate::plan::{Plan, QueryParams, ValueType};
use crate::work::{Context, Start, Task};
use m3_metric::value::{Element, Series, Value};
use m3_metric::{Histogram, Labels};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

mod leaf;
mod operate;
mod window;

use leaf::{LeafShape, LeafTask};

/// Cells touched by one step; about a millisecond.
const CELLS_PER_STEP: usize = 200_000;

/// An evaluation in progress.
pub struct Evaluation {
    plan: Plan,
    partials: Vec<Vec<Partial>>,
    /// Results that wait for their consumer, and how many samples each holds.
    slots: Vec<Option<(Data, u64)>>,
    task: Option<Task>,
    next: usize,
    live: u64,
    live_max: u64,
    context: Context,
    /// The rows of the current aggregation whose names are to be dropped.
    marked: HashSet<Labels>,
    /// Result rows that are not converted to series yet.
    rows: std::vec::IntoIter<Row>,
    series: Vec<Series>,
}

/// The outcome of a step.
#[derive(Debug)]
pub enum Step {
    /// There is more to do.
    Yield,
    /// The evaluation has ended.
    Done(Result<QueryOutput, QueryError>),
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryOutput {
    /// For a range query a matrix, with series sorted by labels.
    pub value: Value,
    /// Warnings, at most ten.
    pub warnings: Vec<String>,
    /// Infos, at most ten.
    pub infos: Vec<String>,
    /// The samples that each step used; empty unless counting was requested.
    pub counts: Vec<SampleCounts>,
    /// The peak number of samples held at the root.
    pub samples_held_max: u64,
}

impl Evaluation {
    /// An evaluation of `plan`. `partials` holds for each fragment the results of all cores, in
    /// order of the cores.
    #[must_use]
    pub fn new(plan: Plan, partials: Vec<Vec<Partial>>) -> Self {
        assert_eq!(partials.len(), plan.fragments.len(), "every fragment was evaluated");
        let slots = plan.nodes.iter().map(|_| None).collect();
        let QueryParams { delays_names, keeps_metric_names, .. } = plan.params;
        let context = Context { delays_names, keeps_metric_names, ..Context::default() };

        Self {
            plan,
            partials,
            slots,
            task: None,
            next: 0,
            live: 0,
            live_max: 0,
            context,
            marked: HashSet::new(),
            rows: Vec::new().into_iter(),
            series: Vec::new(),
        }
    }

    /// Estimated bytes of the intermediate results.
    #[must_use]
    pub const fn held_bytes(&self) -> u64 {
        self.live.saturating_mul(SAMPLE_BYTES)
    }

    /// Works for about a millisecond.
    pub fn step(&mut self) -> Step {
        match self.advance() {
            Ok(false) => Step::Yield,
            Ok(true) => Step::Done(self.output()),
            Err(error) => Step::Done(Err(error)),
        }
    }

    /// Evaluates nodes until all are done (`true`) or the time is up.
    fn advance(&mut self) -> Result<bool, QueryError> {
        let mut cells = CELLS_PER_STEP;
        while self.next < self.plan.nodes.len() {
            let data = match &mut self.task {
                Some(task) => task.run(&mut self.context, &mut cells)?,
                None => match self.begin(self.next)? {
                    Start::Done(data) => Some(data),
                    Start::Task(task) => {
                        self.task = Some(task);
                        continue;
                    }
                },
            };
            let Some(mut data) = data else { return Ok(false) };

            self.task = None;
            if !self.marked.is_empty() {
                names::mark(&mut data, &std::mem::take(&mut self.marked));
            }

            let samples = data.samples();
            self.live = self.live.saturating_add(samples);
            self.live_max = self.live_max.max(self.live);
            if self.live > self.plan.params.samples_max {
                return Err(QueryError::TooManySamples);
            }

            cells = cells.saturating_sub(usize::try_from(samples).unwrap_or(usize::MAX));
            self.slots[self.next] = Some((data, samples));
            self.next += 1;
            if self.next == self.plan.nodes.len() {
                self.take_rows();
            }
        }

        Ok(self.shape(&mut cells))
    }

    /// Takes the result of an input; every node has one consumer.
    fn take(&mut self, node: usize) -> Data {
        let (data, samples) = self.slots[node].take().expect("inputs come before their consumer");
        self.live = self.live.saturating_sub(samples);
        data
    }

    /// Whether the result is a matrix built from rows.
    fn is_from_rows(&self) -> bool {
        !self.plan.params.instant && self.plan.value_type == ValueType::InstantVector
    }

    fn take_rows(&mut self) {
        if self.is_from_rows() {
            let rows = self.take(self.plan.nodes.len() - 1).into_rows();
            self.series.reserve(rows.len());
            self.rows = rows.into_iter();
        }
    }

    /// Converts rows to series until all are converted (`true`) or the time is up.
    fn shape(&mut self, cells: &mut usize) -> bool {
        let Some(grid) = self.plan.nodes.last().map(|node| node.grid) else { return true };
        while *cells > 0 {
            let Some(row) = self.rows.next() else { return true };
            *cells = cells.saturating_sub(row.values.len() * 2 + 8);
            if !row.is_empty() {
                self.series.push(series_of(row, grid));
            }
        }
        false
    }

    /// Merges the rows of all cores. If `renamed`, the rows have lost labels that distinguished
    /// them, and rows with equal labels are merged, from whichever core.
    fn leaf(&mut self, fragment: usize, repeat: Option<usize>, renamed: bool) -> Start {
        let planned = &self.plan.fragments[fragment];
        let samples_max = self.plan.params.samples_max;
        let marks = renamed && planned.options.keeps_names;
        let strips = !planned.work.strip.is_empty();
        let merges = strips || renamed && !marks;
        let shape = LeafShape { merges, marks, repeat, samples_max };

        let pos = planned
            .work
            .aggregation
            .as_ref()
            .map(|aggregation| aggregation.pos)
            .unwrap_or_default();

        let mut rows: Vec<Row> = Vec::new();
        let mut folds = VecDeque::new();
        for partial in self.partials.get_mut(fragment).map(std::mem::take).unwrap_or_default() {
            self.context.annotations.merge(partial.annotations);
            self.context.counts.merge(planned.options.counting, &partial.counts, repeat);
            match partial.body {
                Body::Rows(more) => rows.extend(more),
                Body::Fold(fold) => folds.push_back(fold),
                Body::Raw(_) => {}
            }
        }

        Start::task(LeafTask::new(shape, pos, folds, rows))
    }

    fn raw_leaf(&mut self, fragment: usize) -> Data {
        let counting = self.plan.fragments[fragment].options.counting;
        let mut rows: Vec<RawRow> = Vec::new();
        for partial in self.partials.get_mut(fragment).map(std::mem::take).unwrap_or_default() {
            self.context.annotations.merge(partial.annotations);
            self.context.counts.merge(counting, &partial.counts, None);
            if let Body::Raw(more) = partial.body {
                rows.extend(more);
            }
        }

        rows.sort_by_cached_key(|row| sort_key(&row.labels));
        Data::Raw(rows)
    }

    fn output(&mut self) -> Result<QueryOutput, QueryError> {
        let last = self.plan.nodes.len() - 1;
        let grid = self.plan.nodes[last].grid;
        let data = if self.is_from_rows() { Data::Matrix(Vec::new()) } else { self.take(last) };
        let time_ms = self.plan.params.start_ms;
        let instant = self.plan.params.instant;

        let value = match (data, self.plan.value_type) {
            (Data::Text(text), _) => Value::String { time_ms, text: text.to_string() },
            (Data::Scalar(values), _) if instant => {
                Value::Scalar { time_ms, value: values.first().copied().unwrap_or(f64::NAN) }
            }
            (Data::Scalar(values), _) => {
                let points = values.into_iter().enumerate().map(|(i, v)| (grid.time(i), v));
                Value::Matrix(vec![Series { points: points.collect(), ..Series::default() }])
            }
            (Data::Matrix(rows), ValueType::InstantVector) if instant => {
                let elements = rows.into_iter().filter_map(|row| {
                    let (step, value) = row.samples().next()?;
                    let histogram = row.histogram(step).map(|found| Box::new((**found).clone()));
                    let value = if histogram.is_some() { 0.0 } else { value };
                    Some(Element { labels: row.labels, time_ms, value, histogram })
                });
                Value::Vector(elements.collect())
            }
            (Data::Matrix(_), _) => sorted(std::mem::take(&mut self.series)),
            (Data::Raw(rows), _) => {
                let series = rows.into_iter().map(|row| Series {
                    labels: row.labels,
                    points: row.times_ms.into_iter().zip(row.values).collect(),
                    histograms: owned(row.histograms),
                });
                sorted(series.collect())
            }
        };

        let annotations: Annotations = std::mem::take(&mut self.context.annotations);
        let (warnings, infos) = annotations.texts(self.plan.text.as_deref());
        let counts = match self.plan.nodes[last].counting {
            Counting::No => Vec::new(),
            _ => self.context.counts.take(grid.count),
        };
        let samples_held_max = self.live_max;
        Ok(QueryOutput { value, warnings, infos, counts, samples_held_max })
    }
}

fn series_of(mut row: Row, grid: Grid) -> Series {
    let histograms = row.take_histograms();
    let histograms = histograms.iter().map(|(step, found)| (grid.time(*step), found.clone()));
    let histograms = owned(histograms.collect());
    let mut points = Vec::with_capacity(row.values.len());
    points.extend(row.samples().map(|(step, v)| (grid.time(step), v)));
    Series { labels: row.labels, points, histograms }
}

fn owned(histograms: Vec<(i64, Arc<Histogram>)>) -> Vec<(i64, Histogram)> {
    histograms.into_iter().map(|(time, found)| (time, Arc::unwrap_or_clone(found))).collect()
}

fn sorted(mut series: Vec<Series>) -> Value {
    series.sort_by_cached_key(|s| sort_key(&s.labels));
    Value::Matrix(series)
}
