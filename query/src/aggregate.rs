//! Aggregations at the root, over the rows that the cores have returned.

use crate::annotation::{Note, Notes, Pos};
use crate::error::QueryError;
use crate::fold::{Fold, Grouping, Groups};
use crate::histogram::describe;
use crate::matrix::{Data, Row, is_absent, is_histogram};
use crate::number::{decimal, general, go_max, go_min, nan_first, quantile, xxh64};
use crate::operator::AggregateOp;
use crate::rank::prefer;
use crate::work::{Context, Pieces, ROW_CELLS};
use m3_metric::{Labels, slices};

/// Largest and smallest parameter that Prometheus accepts as a 64-bit integer.
const INTEGER_MAX: f64 = 9_223_372_036_854_774_784.0;
const INTEGER_MIN: f64 = -9_223_372_036_854_775_808.0;
/// The rows whose samples at one step are read without a pause.
const ROWS_AT_ONCE: usize = 1024;
/// The most values that a quantile sorts without a pause, which is faster: a few milliseconds.
const SORTED_AT_ONCE_MAX: usize = 1 << 18;
/// Reading one sample of a row misses the cache, which costs as much as touching this many cells.
pub(crate) const VISIT_CELLS: usize = 16;

/// An aggregation in a plan.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AggregateCall {
    pub(crate) op: AggregateOp,
    pub(crate) grouping: Grouping,
    /// The position of the parameter.
    pub(crate) param_pos: Pos,
    /// The position that other annotations name.
    pub(crate) pos: Pos,
    pub(crate) steps: usize,
}

/// The parameter at each step.
struct Param {
    values: Vec<f64>,
    min: f64,
    max: f64,
    nan: bool,
}

impl Param {
    fn new(values: Vec<f64>) -> Self {
        let nan = values.iter().any(|v| v.is_nan());
        let constant = values.windows(2).all(|p| p[0].to_bits() == p[1].to_bits());
        let (min, max) = match values.first() {
            Some(&value) if constant => (value, value),
            _ => (
                values.iter().fold(f64::MAX, |a, b| go_min(a, *b)),
                values.iter().fold(-f64::MAX, |a, b| go_max(a, *b)),
            ),
        };
        Self { values, min, max, nan }
    }
}

/// Aggregates `rows`; `param` is the evaluated parameter, if any.
pub(crate) async fn evaluate(
    call: &AggregateCall,
    mut rows: Vec<Row>,
    param: Option<Data>,
    cx: &mut Context,
) -> Result<Data, QueryError> {
    if Fold::can(call.op) {
        return Ok(Data::Matrix(fold(call, rows, cx).await.finish(call.pos, cx).await));
    }
    if call.op == AggregateOp::CountValues {
        let label = param.map(Data::into_text).unwrap_or_default();
        let Some(label) = label.as_str().filter(|label| !label.is_empty()) else {
            let text = format!("invalid label name {}", label.quoted());
            return Err(QueryError::Execution(text));
        };

        let task = CountValues {
            steps: call.steps,
            rows,
            grouping: call.grouping.clone().with_label(label),
            label: label.to_owned(),
            groups: Groups::default(),
            out: Vec::new(),
        };
        return task.run(cx).await;
    }

    let param = Param::new(param.map(Data::into_scalar).unwrap_or_default());
    if !check(call, &param, cx)? {
        return Ok(Data::Matrix(Vec::new()));
    }

    if !matches!(call.op, AggregateOp::Limitk | AggregateOp::LimitRatio)
        && rows.iter().any(|row| !row.histograms.is_empty())
    {
        let mut notes = Notes::default();
        notes.add(Note::IgnoredInGroup);
        cx.annotations.note(notes, call.op.name(), call.pos);
        slices::for_each(&mut rows, Row::keep_floats).await;
    }

    let mut groups = Groups::default();
    let mut group = Vec::new();
    let mut group_of = Vec::with_capacity(rows.len());
    for row in &rows {
        groups.reserve(1).await;
        call.grouping.select(row.labels.as_bytes(), &mut group);
        group_of.push(groups.number(&group));
        cx.spend(ROW_CELLS).await;
    }
    let groups = groups.into_labels().await;
    let count = groups.len();

    if call.op == AggregateOp::Quantile {
        let mut members = vec![Vec::new(); count];
        slices::for_each(0..rows.len(), |row| members[group_of[row]].push(row)).await;
        let task = Quantile {
            steps: call.steps,
            rows,
            members,
            q: param.values,
            out: slices::collect(groups.into_iter().map(Row::new)).await,
            buffer: Vec::new(),
        };
        return task.run(cx).await;
    }

    slices::drop_all(groups).await;
    let chosen = slices::collect(rows.iter().map(|r| Row::new(r.labels.clone()))).await;
    let task = Choose {
        op: call.op,
        steps: call.steps,
        rows,
        group_of,
        groups: vec![Vec::new(); count],
        param: param.values,
        chosen,
        order: Vec::new(),
    };
    task.run(cx).await
}

/// Checks the parameter; `false` means that the result is empty for any rows.
fn check(call: &AggregateCall, param: &Param, cx: &mut Context) -> Result<bool, QueryError> {
    let fail = |text: String| Err(QueryError::Execution(text));
    match call.op {
        AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk => {
            if param.max < 1.0 {
                return Ok(false);
            }
            if param.nan {
                return fail("Parameter value is NaN".to_owned());
            }
            if param.min <= INTEGER_MIN {
                let value = general(param.min, None);
                return fail(format!("Scalar value {value} underflows int64"));
            }
            if param.max >= INTEGER_MAX {
                let value = general(param.max, None);
                return fail(format!("Scalar value {value} overflows int64"));
            }
        }
        AggregateOp::LimitRatio => {
            if param.max == 0.0 && param.min == 0.0 {
                return Ok(false);
            }
            if param.nan {
                return fail("Ratio value is NaN".to_owned());
            }

            for (bad, value, cap) in
                [(param.max > 1.0, param.max, "1"), (param.min < -1.0, param.min, "-1")]
            {
                if bad {
                    let value = general(value, None);
                    let text = format!(
                        "ratio value should be between -1 and 1, got {value}, capping to {cap}"
                    );
                    cx.annotations.warn(&text, call.param_pos);
                }
            }
        }
        _ => {
            if param.nan {
                cx.annotations.quantile_out_of_range(f64::NAN, call.param_pos);
            }
            if param.max > 1.0 {
                cx.annotations.quantile_out_of_range(param.max, call.param_pos);
            }
            if param.min < 0.0 {
                cx.annotations.quantile_out_of_range(param.min, call.param_pos);
            }
        }
    }
    Ok(true)
}

pub(crate) async fn fold(call: &AggregateCall, rows: Vec<Row>, cx: &mut Context) -> Fold {
    let mut fold = Fold::new(call.op, call.grouping.clone());
    for row in rows {
        fold.reserve().await;
        fold.add(&row);
        cx.spend(row.values.len() + row.histograms.weight() + ROW_CELLS).await;
    }
    fold
}

/// The quantile of the values of one step, if there are any.
pub(crate) async fn quantile_of(q: f64, values: &mut Vec<f64>) -> Option<f64> {
    if values.len() > SORTED_AT_ONCE_MAX {
        slices::sort_by(values, |a, b| nan_first(*a, *b)).await;
    }
    (!values.is_empty()).then(|| quantile(q, values))
}

struct Quantile {
    steps: usize,
    rows: Vec<Row>,
    members: Vec<Vec<usize>>,
    q: Vec<f64>,
    out: Vec<Row>,
    buffer: Vec<f64>,
}

impl Pieces for Quantile {
    fn count(&self) -> usize {
        self.steps
    }

    async fn piece(&mut self, step: usize, cx: &mut Context) -> Result<usize, QueryError> {
        let q = self.q.get(step).copied().unwrap_or(f64::NAN);
        for (members, out) in self.members.iter().zip(&mut self.out) {
            self.buffer.clear();
            for some in members.chunks(ROWS_AT_ONCE) {
                let values = some.iter().map(|row| self.rows[*row].at(step));
                self.buffer.extend(values.filter(|v| !is_absent(*v)));
                cx.spend(some.len() * VISIT_CELLS).await;
            }
            if let Some(value) = quantile_of(q, &mut self.buffer).await {
                out.push(step, value);
            }
        }

        Ok(0)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        let mut out = std::mem::take(&mut self.out);
        slices::retain(&mut out, |row| !row.values.is_empty()).await;
        slices::drop_all(self.rows.drain(..)).await;
        slices::drop_all(self.members.drain(..)).await;
        Ok(Data::Matrix(out))
    }
}

struct CountValues {
    steps: usize,
    rows: Vec<Row>,
    label: String,
    grouping: Grouping,
    groups: Groups,
    out: Vec<Row>,
}

impl Pieces for CountValues {
    fn count(&self) -> usize {
        self.steps
    }

    async fn piece(&mut self, step: usize, cx: &mut Context) -> Result<usize, QueryError> {
        for row in &self.rows {
            let value = row.at(step);
            if is_absent(value) {
                continue;
            }

            cx.spend(4 * ROW_CELLS).await;
            self.groups.reserve(1).await;
            let mut labels = row.labels.to_builder();
            let text = match row.histogram(step) {
                Some(histogram) if is_histogram(value) => describe(histogram),
                _ => decimal(value),
            };
            labels.set(&self.label, &text);

            let group = self.groups.number(self.grouping.group(&labels.finish()).as_bytes());
            if group == self.out.len() {
                self.out.push(Row::new(self.groups.labels[group].clone()));
            }

            let out = &mut self.out[group];
            if out.span().end == step + 1 && !out.values.is_empty() {
                *out.values.last_mut().expect("not empty") += 1.0;
            } else {
                out.push(step, 1.0);
            }
        }
        Ok(self.rows.len() * VISIT_CELLS)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        slices::drop_all(self.rows.drain(..)).await;
        slices::drop_all(std::mem::take(&mut self.groups).into_labels().await).await;
        Ok(Data::Matrix(std::mem::take(&mut self.out)))
    }
}

/// `topk`, `bottomk`, `limitk` and `limit_ratio`: a selection of samples with their labels
/// unchanged.
struct Choose {
    op: AggregateOp,
    steps: usize,
    rows: Vec<Row>,
    group_of: Vec<usize>,
    /// The candidates of each group at the current step.
    groups: Vec<Vec<(f64, usize)>>,
    param: Vec<f64>,
    chosen: Vec<Row>,
    /// The rows of the last step in order of rank.
    order: Vec<usize>,
}

impl Choose {
    async fn choose(&mut self, step: usize, k: usize, cx: &mut Context) {
        let largest = self.op == AggregateOp::Topk;
        self.order.clear();

        for group in &mut self.groups {
            if matches!(self.op, AggregateOp::Topk | AggregateOp::Bottomk) {
                let order = |a: &(f64, usize), b: &(f64, usize)| {
                    prefer(largest, a.0, b.0).then(a.1.cmp(&b.1))
                };
                if group.len() > k {
                    group.select_nth_unstable_by(k, order);
                    group.truncate(k);
                }
                slices::sort_by(group, order).await;
            } else {
                group.truncate(k);
            }
            for (value, row) in group.drain(..) {
                self.chosen[row].push_from(&self.rows[row], step, value);
                self.order.push(row);
                cx.spend(VISIT_CELLS).await;
            }
        }
    }
}

impl Pieces for Choose {
    fn count(&self) -> usize {
        self.steps
    }

    async fn piece(&mut self, step: usize, cx: &mut Context) -> Result<usize, QueryError> {
        let param = self.param.get(step).copied().unwrap_or(0.0);
        let ratio = self.op == AggregateOp::LimitRatio;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates")]
        let k = if ratio { usize::MAX } else { param as usize };
        if k == 0 {
            return Ok(1);
        }

        for (rows, first) in self.rows.chunks(ROWS_AT_ONCE).zip((0..).step_by(ROWS_AT_ONCE)) {
            for (row, at) in rows.iter().zip(first..) {
                let value = row.at(step);
                if !is_absent(value) && (!ratio || is_sampled(&row.labels, param)) {
                    self.groups[self.group_of[at]].push((value, at));
                }
            }
            cx.spend(rows.len() * if ratio { ROW_CELLS } else { VISIT_CELLS }).await;
        }

        self.choose(step, k, cx).await;
        Ok(0)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        slices::drop_all(self.rows.drain(..)).await;
        slices::drop_all(self.groups.drain(..)).await;

        let mut chosen = std::mem::take(&mut self.chosen);
        if self.steps == 1 {
            let order = std::mem::take(&mut self.order);
            let ranked = order.into_iter().map(|row| std::mem::take(&mut chosen[row]));
            let ranked = slices::collect(ranked).await;
            slices::drop_all(chosen).await;
            return Ok(Data::Matrix(ranked));
        }
        slices::retain(&mut chosen, |row| !row.values.is_empty()).await;
        Ok(Data::Matrix(chosen))
    }
}

/// Whether `limit_ratio` selects a series: its hash as a fraction is below the ratio, or not below
/// one plus a negative ratio.
fn is_sampled(labels: &Labels, ratio: f64) -> bool {
    let ratio = ratio.clamp(-1.0, 1.0);
    let mut bytes = Vec::with_capacity(labels.as_bytes().len());
    for (name, value) in labels.iter() {
        for text in [name, value] {
            let length = text.len().to_le_bytes();
            if text.len() < 255 {
                bytes.push(length[0]);
            } else {
                bytes.push(255);
                bytes.extend_from_slice(&length[..3]);
            }
            bytes.extend_from_slice(text.as_bytes());
        }
    }

    #[allow(clippy::cast_precision_loss, reason = "as Prometheus converts")]
    let offset = xxh64(&bytes) as f64 / u64::MAX as f64;
    if ratio > 0.0 { offset < ratio } else { ratio < 0.0 && offset >= 1.0 + ratio }
}
