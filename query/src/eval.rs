//! The last stage of a query: combines partial results into the final result.
//!
//! Nodes are evaluated once each, in the plan's order. The evaluation pauses regularly (see
//! [`slices`]). [`Evaluation::step`] runs it until the next pause, so that the core can do other
//! work in between.

use crate::annotation::Annotations;
use crate::error::QueryError;
use crate::fragment::{Counting, Partial, SAMPLE_BYTES, SampleCounts};
use crate::matrix::{Data, Row};
use crate::plan::division::Demand;
use crate::plan::node::Op;
use crate::plan::{Plan, QueryParams, ValueType};
use crate::pool::Pool;
use crate::work::{Context, ROW_CELLS};
use m3_metric::slices;
use m3_metric::value::{Element, Series, Value};
use operand::{Divided, Operand};
use operate::Operation;
use parallel::SORT_PARTS_MIN;
use result::{owned, series_of, sorted_series};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;

mod leaf;
mod operand;
mod operate;
mod parallel;
mod result;
mod window;

/// An evaluation in progress.
pub struct Evaluation {
    work: Pin<Box<dyn Future<Output = Result<QueryOutput, QueryError>>>>,
    live: Rc<Cell<u64>>,
    description: Option<Description>,
}

/// For tracing: the operation that an evaluation has just finished, and on how many cores it ran.
type Description = Rc<Cell<Option<String>>>;

/// The state of an evaluation.
struct Evaluator {
    plan: Plan,
    partials: Vec<Vec<Partial>>,
    /// For each plan node, its result and the number of samples in it, until its consumer takes it.
    slots: Vec<Option<(Operand, u64)>>,
    /// The total number of samples in `slots`.
    live: Rc<Cell<u64>>,
    live_max: u64,
    context: Context,
    /// The annotations about deltas.
    deltas: Annotations,
    pool: Rc<Pool>,
    /// Among how many cores large operations are divided.
    parts: usize,
    /// For each plan node, what its consumer needs of the result. Empty unless the query is large.
    demands: Vec<Demand>,
    /// The plan nodes to skip because their subexpression repeats an earlier one. The top node of
    /// such a subexpression has a copy of the earlier result, and the nodes below it have `None`.
    repeated: BTreeMap<usize, Option<Operand>>,
    description: Option<Description>,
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
    /// The entries of `warnings` that are about delta metrics.
    pub delta_warnings: Vec<String>,
    /// The entries of `infos` that are about delta metrics.
    pub delta_infos: Vec<String>,
    /// The samples that each step used; empty unless counting was requested.
    pub counts: Vec<SampleCounts>,
    /// The peak number of samples in intermediate results on the core that ran the query.
    pub samples_held_max: u64,
}

impl Evaluation {
    /// An evaluation of `plan`. For each of the plan's selectors (fragments), `partials` holds the
    /// results of all cores, in order of the cores.
    #[must_use]
    pub fn new(plan: Plan, partials: Vec<Vec<Partial>>) -> Self {
        Self::with_pool(plan, partials, Rc::new(Pool::in_order()), false)
    }

    /// Like [`Self::new`], but a call of [`Self::step`] may leave jobs in `pool`, which the caller
    /// must run before the next call.
    ///
    /// To go faster, large queries may process series in another order than that of their labels
    /// ([`Pool::has_reordered`]). A [`QueryError::Execution`] may then be spurious, or have another
    /// text than an evaluation in label order would give.
    #[must_use]
    pub fn with_pool(
        plan: Plan,
        partials: Vec<Vec<Partial>>,
        pool: Rc<Pool>,
        is_traced: bool,
    ) -> Self {
        assert_eq!(partials.len(), plan.fragments.len(), "every fragment was evaluated");
        let slots = plan.nodes.iter().map(|_| None).collect();
        let QueryParams { delays_names, keeps_metric_names, .. } = plan.params;
        let context = Context { delays_names, keeps_metric_names, ..Context::default() };

        let live = Rc::default();
        let description = is_traced.then(Rc::default);
        let evaluator = Evaluator {
            plan,
            partials,
            slots,
            live: Rc::clone(&live),
            live_max: 0,
            context,
            deltas: Annotations::default(),
            pool,
            parts: 1,
            demands: Vec::new(),
            repeated: BTreeMap::new(),
            description: description.clone(),
        };
        Self { work: Box::pin(evaluator.run()), live, description }
    }

    /// For a traced evaluation: the operation that the last [`Self::step`] finished, and on how
    /// many cores it ran.
    #[must_use]
    pub fn take_description(&self) -> Option<String> {
        self.description.as_ref()?.take()
    }

    /// Estimated bytes of the intermediate results.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.live.get().saturating_mul(SAMPLE_BYTES)
    }

    /// Works for at most about a millisecond.
    ///
    /// # Panics
    /// If the evaluation has ended.
    pub fn step(&mut self) -> Step {
        slices::resume(self.work.as_mut()).map_or(Step::Yield, Step::Done)
    }
}

impl Evaluator {
    async fn run(mut self) -> Result<QueryOutput, QueryError> {
        self.choose_parts().await;
        let has_repeats = self.plan.nodes.iter().any(|node| node.original.is_some());

        for at in 0..self.plan.nodes.len() {
            let repeated = self.repeated.remove(&at);
            let is_copy = repeated.is_some();
            let mut data = match repeated {
                Some(None) => continue,
                Some(Some(copy)) => copy,
                None => self.evaluate(at).await?,
            };
            if has_repeats {
                Box::pin(self.copy_to_repeats(at, &mut data)).await;
            }
            self.describe(|| self.plan.nodes[at].op.describe(), is_copy).await;

            let samples = data.samples().await;
            self.live.update(|live| live.saturating_add(samples));
            self.live_max = self.live_max.max(self.live.get());
            if self.live.get() > self.plan.params.samples_max {
                return Err(QueryError::TooManySamples);
            }

            self.slots[at] = Some((data, samples));
            self.context.spend(usize::try_from(samples).unwrap_or(usize::MAX)).await;
        }

        let last = self.plan.nodes.len() - 1;
        let ranges_of = |divided: &Divided, pool: &Pool| pool.parts_for(divided.sort_cost());
        let value = match self.take(last) {
            Operand::Divided(divided) if ranges_of(&divided, &self.pool) >= SORT_PARTS_MIN => {
                debug_assert!(!self.plan.params.instant, "an instant's result needs its order");
                let ranges = ranges_of(&divided, &self.pool);
                Value::Matrix(
                    Box::pin(sorted_series(
                        divided,
                        self.plan.nodes[last].grid,
                        ranges,
                        &self.pool,
                    ))
                    .await?,
                )
            }
            result => self.value(result.into_whole().await?).await,
        };
        self.describe(|| Some("build the result".to_owned()), false).await;
        Ok(self.output(value))
    }

    /// Evaluates one operation of the plan, whose inputs are already evaluated.
    async fn evaluate(&mut self, at: usize) -> Result<Operand, QueryError> {
        let data = match self.plan.nodes[at].op {
            Op::Leaf { fragment, repeats, renamed } => {
                if self.parts > 1
                    && !repeats
                    && let Some(divided) =
                        Box::pin(self.divided_leaf(at, fragment, renamed)).await?
                {
                    return Ok(divided);
                }
                self.leaf(at, fragment, repeats.then_some(self.plan.nodes[at].grid.count), renamed)
                    .await?
            }
            Op::RawLeaf { fragment } => self.raw_leaf(fragment).await,
            _ => {
                let args = self.plan.nodes[at].args.clone();
                let inputs = Vec::from_iter(args.into_iter().map(|arg| self.take(arg)));
                if let Some(by) = inputs.iter().find_map(Operand::partitioning).cloned() {
                    return Box::pin(self.apply_divided(at, inputs, by)).await;
                }

                let mut whole = Vec::with_capacity(inputs.len());
                for input in inputs {
                    whole.push(input.into_whole().await?);
                }
                Operation::of(&self.plan, at).apply(whole, &mut self.context).await?
            }
        };
        Ok(Operand::Whole(data))
    }

    /// Copies the `result` of node `original` to the later subexpressions that are equal to it, so
    /// that they are not evaluated. Does nothing once the query has annotations (warnings or
    /// infos): each occurrence must then be evaluated, to raise them with its own position in the
    /// query.
    async fn copy_to_repeats(&mut self, original: usize, result: &mut Operand) {
        if !self.context.annotations.is_empty() {
            return;
        }

        for (at, node) in
            self.plan.nodes.iter().enumerate().filter(|(_, node)| node.original == Some(original))
        {
            let mut inputs = node.args.clone();
            while let Some(input) = inputs.pop() {
                let node = &self.plan.nodes[input];
                if let Op::Leaf { fragment, .. } | Op::RawLeaf { fragment } = node.op {
                    Partial::free_all(std::mem::take(&mut self.partials[fragment]), &self.pool)
                        .await;
                }
                inputs.extend(&node.args);
                self.repeated.insert(input, None);
            }
            self.repeated.insert(at, Some(result.copy(&self.pool).await));
        }
    }

    /// If the evaluation is traced, publishes the description of the finished node and pauses, so
    /// that the caller can measure how long the node took.
    async fn describe(&self, what: impl FnOnce() -> Option<String>, is_copy: bool) {
        let Some(description) = &self.description else { return };
        let cores = self.pool.take_cores_used();
        let Some(what) = what() else { return };

        description.set(Some(match cores {
            _ if is_copy => format!("{what}, copied from an equal subexpression"),
            0 | 1 => format!("{what}, on 1 core"),
            _ => format!("{what}, on {cores} cores"),
        }));
        slices::pause().await;
    }

    /// Takes the result of an input operation. Each result is used only once, so it is moved out.
    fn take(&mut self, node: usize) -> Operand {
        let (data, samples) = self.slots[node].take().expect("inputs come before their consumer");
        self.live.update(|live| live.saturating_sub(samples));
        data
    }

    /// The series that have samples, sorted by labels.
    async fn matrix(&mut self, series: impl ExactSizeIterator<Item = Option<Series>>) -> Value {
        let mut all = Vec::with_capacity(series.len());
        for one in series {
            let samples = one.as_ref().map_or(0, Series::weight) as usize;
            all.extend(one);
            self.context.spend(2 * samples + ROW_CELLS).await;
        }

        slices::sort_by(&mut all, |a, b| a.labels.cmp(&b.labels)).await;
        Value::Matrix(all)
    }

    async fn value(&mut self, data: Data) -> Value {
        let last = self.plan.nodes.len() - 1;
        let grid = self.plan.nodes[last].grid;
        let time_ms = self.plan.params.start_ms;
        let instant = self.plan.params.instant;

        match (data, self.plan.value_type) {
            (Data::Text(text), _) => Value::String { time_ms, text: text.to_string() },
            (Data::Scalar(values), _) if instant => {
                Value::Scalar { time_ms, value: values.first().copied().unwrap_or(f64::NAN) }
            }
            (Data::Scalar(values), _) => {
                let points = values.into_iter().enumerate().map(|(i, v)| (grid.time(i), v));
                Value::Matrix(vec![Series { points: points.collect(), ..Series::default() }])
            }
            (Data::Matrix(rows), ValueType::InstantVector) if instant => {
                let elements = slices::filter_map(rows, |row| {
                    let (step, value) = row.samples().next()?;
                    let histogram = row.histogram(step).map(|found| Box::new((**found).clone()));
                    let value = if histogram.is_some() { 0.0 } else { value };
                    Some(Element { labels: row.labels, time_ms, value, histogram })
                });
                Value::Vector(elements.await)
            }
            (Data::Matrix(rows), _) => {
                let series = |row: Row| (!row.is_empty()).then(|| series_of(row, grid));
                self.matrix(rows.into_iter().map(series)).await
            }
            (Data::Raw(rows), _) => {
                let series = rows.into_iter().map(|row| Series {
                    labels: row.labels,
                    points: row.times_ms.into_iter().zip(row.values).collect(),
                    histograms: owned(row.histograms),
                });
                self.matrix(series.map(Some)).await
            }
        }
    }

    fn output(&mut self, value: Value) -> QueryOutput {
        let last = self.plan.nodes.last().expect("a plan has a result");
        let (delta_warnings, delta_infos) = self.deltas.texts(self.plan.text.as_deref());
        let mut annotations: Annotations = std::mem::take(&mut self.context.annotations);
        annotations.merge(std::mem::take(&mut self.deltas));
        let (warnings, infos) = annotations.texts(self.plan.text.as_deref());
        let counts = match last.counting {
            Counting::No => Vec::new(),
            _ => self.context.counts.take(last.grid.count),
        };
        let samples_held_max = self.live_max;
        QueryOutput {
            value,
            warnings,
            infos,
            delta_warnings,
            delta_infos,
            counts,
            samples_held_max,
        }
    }
}
