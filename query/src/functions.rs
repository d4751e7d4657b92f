//! Functions of instant vectors, applied to each sample.

use crate::annotation::{Notes, Pos};
use crate::binary::{changes_meaning, combine, compute, holds};
use crate::error::QueryError;
use crate::histogram::scaled;
use crate::matrix::{Data, Grid, Row, Sample, is_histogram, merge_equal};
use crate::number::{civil, go_max, go_min, seconds, to_integer};
use crate::operator::BinaryOp;
use crate::work::{Context, Pieces};
use m3_metric::Histogram;
use m3_metric::calendar::{DateTime, days_in_month};
use m3_metric::slices::{self, Pace};

pub(crate) mod histogram;
pub(crate) mod info;
pub(crate) mod labels;

/// A function from one value to one value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MapFunction {
    /// A plain function of floats.
    Plain(fn(f64) -> f64),
    /// `ceil` or `floor`.
    Whole(fn(f64) -> f64),
    /// `round(v, nearest)`; the argument may be missing.
    Round,
    /// `clamp(v, min, max)`
    Clamp,
    /// `clamp_min(v, min)`
    ClampMin,
    /// `clamp_max(v, max)`
    ClampMax,
    /// A part of the date that the value represents.
    Date(DatePart),
    /// `timestamp(v)` of something that is not a selector: the evaluation time.
    EvalTime,
    /// `-v`
    Negate,
    /// A number that describes a native histogram.
    OfHistogram(fn(&Histogram) -> f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DatePart {
    Minute,
    Hour,
    DayOfWeek,
    DayOfMonth,
    DayOfYear,
    DaysInMonth,
    Month,
    Year,
}

impl DatePart {
    /// The part of the date `seconds` after the epoch.
    pub(crate) fn of(self, seconds: i64) -> f64 {
        let DateTime { year, month, day, weekday, yearday, second } = civil(seconds);
        let part = match self {
            Self::Minute => second / 60 % 60,
            Self::Hour => second / 3_600,
            Self::DayOfWeek => weekday,
            Self::DayOfMonth => day,
            Self::DayOfYear => yearday,
            Self::DaysInMonth => days_in_month(year, month),
            Self::Month => month,
            Self::Year => year,
        };

        #[allow(clippy::cast_precision_loss, reason = "as Prometheus converts")]
        let part = part as f64;
        part
    }
}

/// Applies a [`MapFunction`] to all rows.
pub(crate) struct MapTask {
    pub(crate) function: MapFunction,
    pub(crate) rows: Vec<Row>,
    /// The scalar arguments at each step.
    pub(crate) args: Vec<Vec<f64>>,
    pub(crate) grid: Grid,
}

impl MapTask {
    fn apply(&self, row: &mut Row) {
        let arg = |i: usize, step: usize| self.args[i].get(step).copied().unwrap_or(f64::NAN);
        let clamp = |v: f64, min: f64, max: f64| {
            (max >= min || max.is_nan() || min.is_nan()).then(|| go_max(min, go_min(max, v)))
        };

        match self.function {
            MapFunction::Plain(f) | MapFunction::Whole(f) => row.map(|_, v| Some(f(v))),
            MapFunction::Negate if !row.histograms.is_empty() => {
                row.map_samples(|_, sample| {
                    Some(match sample {
                        Sample::Float(value) => Sample::Float(-value),
                        Sample::Histogram(histogram) => Sample::from(scaled(&histogram, -1.0)),
                    })
                });
            }
            MapFunction::Negate => row.map(|_, v| Some(-v)),
            MapFunction::Round => row.map(|step, v| {
                let inverse = 1.0 / if self.args.is_empty() { 1.0 } else { arg(0, step) };
                Some((v * inverse + 0.5).floor() / inverse)
            }),
            MapFunction::Clamp => row.map(|step, v| clamp(v, arg(0, step), arg(1, step))),
            MapFunction::ClampMin => {
                row.map(|step, v| clamp(v, arg(0, step), f64::INFINITY));
            }
            MapFunction::ClampMax => {
                row.map(|step, v| clamp(v, f64::NEG_INFINITY, arg(0, step)));
            }
            MapFunction::Date(part) => row.map(|_, v| Some(part.of(to_integer(v)))),
            MapFunction::EvalTime => {
                row.map_samples(|step, _| Some(Sample::Float(seconds(self.grid.time(step)))))
            }
            MapFunction::OfHistogram(f) => row.map_samples(|_, sample| match sample {
                Sample::Float(_) => None,
                Sample::Histogram(histogram) => Some(Sample::Float(f(&histogram))),
            }),
        }
    }
}

impl Pieces for MapTask {
    fn count(&self) -> usize {
        self.rows.len()
    }

    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError> {
        let mut row = std::mem::take(&mut self.rows[index]);
        let cost = row.values.len() + row.histograms.weight();
        self.apply(&mut row);
        if !(cx.keeps_metric_names && self.function.keeps_meaning()) {
            row.drop_name(cx.delays_names);
        }
        self.rows[index] = row;
        Ok(cost)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        let mut rows = std::mem::take(&mut self.rows);
        slices::retain(&mut rows, |row| !row.is_empty()).await;
        merge_equal(rows).await.map(Data::Matrix)
    }
}

/// A binary operator between a vector and a scalar.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct VectorScalarCall {
    pub(crate) op: BinaryOp,
    pub(crate) return_bool: bool,
    pub(crate) scalar_left: bool,
    pub(crate) pos: Pos,
}

/// Applies a [`VectorScalarCall`] to all rows.
pub(crate) struct VectorScalarTask {
    call: VectorScalarCall,
    rows: Vec<Row>,
    scalar: Vec<f64>,
    notes: Notes,
}

impl VectorScalarTask {
    pub(crate) fn new(call: VectorScalarCall, rows: Vec<Row>, scalar: Vec<f64>) -> Self {
        Self { call, rows, scalar, notes: Notes::default() }
    }

    /// The operator on a row that may have histograms.
    fn apply_mixed(&mut self, index: usize) {
        let VectorScalarCall { op, return_bool, scalar_left, .. } = self.call;
        let scalar = &self.scalar;
        let notes = &mut self.notes;
        self.rows[index].map_samples(|step, sample| {
            let other = Sample::Float(scalar.get(step).copied().unwrap_or(f64::NAN));
            let (left, right) = if scalar_left { (&other, &sample) } else { (&sample, &other) };
            let (result, held) = combine(op, left, right, notes)?;
            if return_bool {
                return Some(Sample::Float(if held { 1.0 } else { 0.0 }));
            }
            held.then_some(if op.is_comparison() { sample } else { result })
        });
    }
}

impl Pieces for VectorScalarTask {
    fn count(&self) -> usize {
        self.rows.len()
    }

    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError> {
        let VectorScalarCall { op, return_bool, scalar_left, .. } = self.call;
        if op.is_trim() || !self.rows[index].histograms.is_empty() {
            self.apply_mixed(index);
        } else {
            let scalar = &self.scalar;
            self.rows[index].map(|step, value| {
                let other = scalar.get(step).copied().unwrap_or(f64::NAN);
                let (left, right) = if scalar_left { (other, value) } else { (value, other) };
                if !op.is_comparison() {
                    return Some(compute(op, left, right));
                }
                // A filter keeps the vector's value, on whichever side it is.
                let held = holds(op, left, right);
                if return_bool { Some(if held { 1.0 } else { 0.0 }) } else { held.then_some(value) }
            });
        }

        let row = &mut self.rows[index];
        if changes_meaning(op) || return_bool {
            row.drop_name(cx.delays_names);
        }
        Ok(row.values.len() + row.histograms.weight())
    }

    async fn finish(&mut self, cx: &mut Context) -> Result<Data, QueryError> {
        cx.annotations.note(self.notes, self.call.op.symbol(), self.call.pos);
        let mut rows = std::mem::take(&mut self.rows);
        slices::retain(&mut rows, |row| !row.is_empty()).await;
        merge_equal(rows).await.map(Data::Matrix)
    }
}

/// For each step, whether any row has a sample.
pub(crate) async fn any_present(rows: Vec<Row>, steps: usize) -> Vec<bool> {
    let mut found = vec![false; steps];
    let mut pace = Pace::default();
    for row in rows {
        pace.count_series(row.values.len()).await;
        row.samples().for_each(|(step, _)| found[step] = true);
    }
    found
}

/// `scalar(v)`: the value of the only float at each step, otherwise NaN.
pub(crate) async fn only_sample(rows: Vec<Row>, steps: usize) -> Vec<f64> {
    let mut counts = vec![0u32; steps];
    let mut values = vec![f64::NAN; steps];
    let mut pace = Pace::default();
    for row in rows {
        pace.count_series(row.values.len()).await;
        for (step, value) in row.samples().filter(|(_, value)| !is_histogram(*value)) {
            counts[step] = counts[step].saturating_add(1);
            values[step] = if counts[step] == 1 { value } else { f64::NAN };
        }
    }
    values
}

#[cfg(test)]
mod tests;
