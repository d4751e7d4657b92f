//! Evaluates each kind of plan node.

use super::window::WindowTask;
use crate::aggregate;
use crate::binary::{self, of_scalars};
use crate::error::QueryError;
use crate::fragment::Counting;
use crate::functions::histogram::HistogramTask;
use crate::functions::info::InfoTask;
use crate::functions::labels::{LabelTask, compare_by_labels};
use crate::functions::{MapFunction, MapTask, VectorScalarTask, any_present, only_sample};
use crate::matrix::{Data, Grid, RawRow, Row};
use crate::names::{self, DropNames};
use crate::number::{go_max, go_min, nan_first, seconds};
use crate::operator::BinaryOp;
use crate::plan::node::Op;
use crate::plan::{Plan, ValueType};
use crate::window::ScalarArg;
use crate::work::{Context, Pieces, ROW_CELLS};
use m3_metric::{Labels, slices};

const SORT_WARNING: &str =
    "sort is ineffective for range queries since results are always ordered by labels";

/// A node of the plan with what it needs to run on any core.
#[derive(Clone)]
pub(super) struct Operation {
    pub(super) op: Op,
    pub(super) grid: Grid,
    /// The evaluation times of the node's first input.
    source_grid: Grid,
    counting: Counting,
}

impl Operation {
    pub(super) fn of(plan: &Plan, at: usize) -> Self {
        let node = &plan.nodes[at];
        let source_grid = node.args.first().map_or(node.grid, |arg| plan.nodes[*arg].grid);
        Self { op: node.op.clone(), grid: node.grid, source_grid, counting: node.counting }
    }

    /// Evaluates any operation of the plan but a selector, whose result comes from the cores.
    pub(super) async fn apply(
        self,
        inputs: Vec<Data>,
        cx: &mut Context,
    ) -> Result<Data, QueryError> {
        let Self { op, grid, source_grid, counting } = self;
        let input_count = inputs.len();
        let mut inputs = inputs.into_iter();
        let mut next = || inputs.next().expect("the planner gave every input");
        let times_ms = (0..grid.count).map(|step| grid.time(step));

        Ok(match op {
            Op::Empty(ValueType::Scalar) => Data::Scalar(Vec::new()),
            Op::Empty(_) | Op::Nothing => Data::Matrix(Vec::new()),
            Op::Number(value) => Data::Scalar(vec![value; grid.count]),
            Op::Text(text) => Data::Text(text),
            Op::Time => Data::Scalar(times_ms.map(seconds).collect()),
            Op::Leaf { .. } | Op::RawLeaf { .. } => unreachable!("a leaf comes from the cores"),
            Op::Points => points(next(), source_grid, cx).await,
            Op::Window(call) => {
                let source = next();
                let args = inputs.map(|a| ScalarArg::Steps(a.into_scalar())).collect();
                WindowTask::new(call, counting, source, source_grid, args).run(cx).await?
            }
            Op::AbsentOverTime(labels) | Op::Absent(labels) => {
                absent(next().into_rows(), labels, grid).await
            }
            Op::DropNames => DropNames { rows: next().into_rows() }.run(cx).await?,
            Op::Negate => negate(next(), grid, cx).await?,
            Op::ScalarBinary(op) => scalar_binary(op, next(), next()),
            Op::ScalarExtreme { max } => {
                let pick = if max { go_max } else { go_min };
                let pairs = next().into_scalar().into_iter().zip(next().into_scalar());
                Data::Scalar(pairs.map(|(a, b)| pick(a, b)).collect())
            }
            Op::VectorScalar(call) => {
                let mut sides = [next(), next()];
                if call.scalar_left {
                    sides.reverse();
                }
                let [vector, scalar] = sides;
                let task = VectorScalarTask::new(call, vector.into_rows(), scalar.into_scalar());
                task.run(cx).await?
            }
            Op::Binary(call) => {
                binary::evaluate(&call, next().into_rows(), next().into_rows(), cx).await?
            }
            Op::Aggregate(call) => {
                let param = (input_count > 1).then(&mut next);
                let rows = next().into_rows();
                let marked = names::marked(&call, &rows).await;
                let mut data = aggregate::evaluate(&call, rows, param, cx).await?;
                names::mark(&mut data, marked).await;
                data
            }
            Op::Map(function) => {
                let rows = next().into_rows();
                let args = inputs.map(Data::into_scalar).collect();
                MapTask { function, rows, args, grid }.run(cx).await?
            }
            Op::DateNow(part) => {
                unlabelled(times_ms.map(|ms| part.of(ms.div_euclid(1000))).collect())
            }
            Op::ToVector => unlabelled(next().into_scalar()),
            Op::ToScalar => Data::Scalar(only_sample(next().into_rows(), grid.count).await),
            Op::Sort { descending } => sort(next().into_rows(), descending).await,
            Op::SortByLabel { names, descending } => {
                sort_by_labels(next().into_rows(), &names, descending).await
            }
            Op::SortInRange { warning, keeps_histograms } => {
                if let Some(pos) = warning {
                    cx.annotations.warn(SORT_WARNING, pos);
                }
                if keeps_histograms {
                    next()
                } else {
                    Data::Matrix(floats(next().into_rows()).await)
                }
            }
            Op::Label(change) => LabelTask { change, rows: next().into_rows() }.run(cx).await?,
            Op::Info(call) => {
                let rows = next().into_rows();
                InfoTask::new(call, rows, next().into_rows()).await.run(cx).await?
            }
            Op::Histogram(call) => {
                let mut inputs: Vec<Data> = inputs.collect();
                let rows = inputs.pop().map(Data::into_rows).unwrap_or_default();
                let args = inputs.into_iter().map(Data::into_scalar).collect();
                HistogramTask::new(call, grid, rows, args, cx.delays_names).await.run(cx).await?
            }
        })
    }
}

async fn sort_by_labels(mut rows: Vec<Row>, names: &[String], descending: bool) -> Data {
    slices::sort_by(&mut rows, |a, b| {
        let order = compare_by_labels(names, &a.labels, &b.labels);
        if descending { order.reverse() } else { order }
    })
    .await;
    Data::Matrix(rows)
}

/// A result of one series without labels.
fn unlabelled(values: Vec<f64>) -> Data {
    let mut row = Row::new(Labels::default());
    for (step, value) in values.into_iter().enumerate() {
        row.push(step, value);
    }
    Data::Matrix(if row.values.is_empty() { Vec::new() } else { vec![row] })
}

async fn points(data: Data, grid: Grid, cx: &mut Context) -> Data {
    match data {
        Data::Matrix(rows) => {
            let raw = rows.into_iter().map(|mut row| {
                let histograms = row.take_histograms();
                let histograms = histograms.iter().map(|(s, found)| (grid.time(*s), found.clone()));
                let histograms = histograms.collect();
                let (times_ms, values) = row.samples().map(|(s, v)| (grid.time(s), v)).unzip();
                RawRow { labels: row.labels, times_ms, values, histograms }
            });
            let mut all = Vec::with_capacity(raw.len());
            for row in raw {
                cx.spend(2 * row.len() + ROW_CELLS).await;
                all.extend((row.len() > 0).then_some(row));
            }
            Data::Raw(all)
        }
        other => other,
    }
}

/// A series with the value 1 at the steps where no input series has a sample.
async fn absent(rows: Vec<Row>, labels: Labels, grid: Grid) -> Data {
    let mut row = Row::new(labels);
    for (step, found) in any_present(rows, grid.count).await.into_iter().enumerate() {
        if !found {
            row.push(step, 1.0);
        }
    }
    Data::Matrix(if row.values.is_empty() { Vec::new() } else { vec![row] })
}

async fn negate(data: Data, grid: Grid, cx: &mut Context) -> Result<Data, QueryError> {
    Ok(match data {
        Data::Scalar(values) => Data::Scalar(values.into_iter().map(|v| -v).collect()),
        other => {
            let rows = other.into_rows();
            let args = Vec::new();
            MapTask { function: MapFunction::Negate, rows, args, grid }.run(cx).await?
        }
    })
}

fn scalar_binary(op: BinaryOp, left: Data, right: Data) -> Data {
    let pairs = left.into_scalar().into_iter().zip(right.into_scalar());
    Data::Scalar(pairs.map(|(a, b)| of_scalars(op, a, b)).collect())
}

/// The series without their histogram samples, which have no order.
async fn floats(mut rows: Vec<Row>) -> Vec<Row> {
    slices::for_each(&mut rows, Row::keep_floats).await;
    slices::retain(&mut rows, |row| !row.is_empty()).await;
    rows
}

/// `sort` and `sort_desc` of an instant vector: drops histograms, and orders the floats by value.
/// NaN comes last in both directions.
async fn sort(rows: Vec<Row>, descending: bool) -> Data {
    let mut rows = floats(rows).await;
    slices::sort_by(&mut rows, |a, b| {
        let a = a.at(0);
        let b = b.at(0);
        if a.is_nan() || b.is_nan() || descending { nan_first(b, a) } else { nan_first(a, b) }
    })
    .await;
    Data::Matrix(rows)
}
