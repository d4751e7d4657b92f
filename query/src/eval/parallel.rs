//! Evaluates a node on several cores, each with a part of the series (decision 0070).
//!
//! Always holds: it fails if one core alone would. It may also fail otherwise, or with another
//! text, so the caller then evaluates the query again on one core.

use super::Evaluator;
use super::operand::{Divided, Operand, Part, count_samples};
use super::operate::Operation;
use crate::aggregate::{self, AggregateCall, VISIT_CELLS, quantile_of};
use crate::error::QueryError;
use crate::fold::{Fold, FoldPart, Partitioning};
use crate::fragment::{Body, Counting, Partial};
use crate::matrix::{Data, Row};
use crate::plan::division::Division;
use crate::plan::node::Op;
use crate::pool::transpose;
use crate::work::{Context, ROW_CELLS, copy_rows};
use m3_metric::slices;
use std::sync::Arc;

/// Each core gets a copy of the scalars, and has buffers for all steps.
const STEPS_MAX: usize = 20_000;
/// Fewer cores gain too little from sorting a result together.
pub(super) const SORT_PARTS_MIN: usize = 3;

type RowsResult = Result<Vec<Row>, QueryError>;

/// What one core gets of an input.
enum Input {
    Scalar(Vec<f64>),
    Rows(Part),
    /// The rows that every core needs.
    Broadcast(Arc<Vec<Row>>),
}

impl Evaluator {
    /// Decides among how many cores large operations are divided.
    pub(super) async fn choose_parts(&mut self) {
        let partials = || self.partials.iter().flatten();
        let cells = partials().map(Partial::cost).sum();
        let parts = self.pool.parts_for(cells);
        if !self.pool.is_large(cells)
            || self.plan.params.delays_names
            || self.plan.steps_max() > STEPS_MAX
        {
            return;
        }

        // The sums of native histograms, and their warnings, depend on the order of the series.
        for partial in partials() {
            if partial.has_histograms().await {
                return;
            }
        }
        self.parts = parts;
        self.plan.choose_broadcasts(parts, |fragment| Partial::row_count(&self.partials[fragment]));
        self.demands = self.plan.demands();
    }

    /// How the consumer of a node wants its rows.
    fn partitioning_for(&self, at: usize) -> Partitioning {
        Partitioning::new(self.demands[at].division.key(), self.parts)
    }

    /// As [`Self::leaf`], or `None` if that is the better choice.
    pub(super) async fn divided_leaf(
        &mut self,
        at: usize,
        fragment: usize,
        renamed: bool,
    ) -> Result<Option<Operand>, QueryError> {
        let partials = &self.partials[fragment];
        let demand = &self.demands[at];
        let are_folds = partials.iter().all(|partial| matches!(partial.body, Body::Fold(_)));
        let are_rows = partials.iter().all(|partial| matches!(partial.body, Body::Rows(_)));
        let is_result = at == self.plan.nodes.len() - 1;
        let stays_divided = !demand.needs_order && (!is_result || self.parts >= SORT_PARTS_MIN);
        let is_large = self.pool.parts_for(partials.iter().map(Partial::cost).sum()) > 1;
        if !is_large || !(are_folds || are_rows && stays_divided) {
            return Ok(None);
        }

        let mut lists = Vec::new();
        let mut folds = Vec::new();
        for body in self.take_bodies(fragment, None) {
            match body {
                Body::Rows(rows) => lists.push(rows),
                Body::Fold(fold) => folds.push(fold),
                Body::Raw(_) => unreachable!("the kinds were checked"),
            }
        }
        if are_folds {
            return self.finish_folds(at, folds).await.map(Some);
        }

        let may_collide = renamed || !self.plan.fragments[fragment].work.strip.is_empty();
        if is_result {
            // Sorting repartitions the rows anyway.
            let samples = slices::sum(lists.iter().flatten().map(|row| row.len() as u64)).await;
            let parts = vec![Part { pieces: lists, may_collide }];
            return Ok(Some(Operand::Divided(Divided {
                parts,
                by: Partitioning::new(None, 1),
                samples,
            })));
        }

        let parts = lists.into_iter().map(Part::from).collect();
        let divided = Divided::exchange(parts, self.partitioning_for(at), may_collide, &self.pool);
        Ok(Some(Operand::Divided(divided.await)))
    }

    /// Evaluates a node of which an input is divided by `present`.
    pub(super) async fn apply_divided(
        &mut self,
        at: usize,
        mut inputs: Vec<Operand>,
        present: Partitioning,
    ) -> Result<Operand, QueryError> {
        let mut operation = Operation::of(&self.plan, at);
        let by = match Division::of(&operation.op) {
            Division::Series => present,
            Division::Groups(key) => Partitioning::new(Some(key), self.parts),
            Division::Never => unreachable!("its inputs need their order, and so are whole"),
        };

        match &mut operation.op {
            Op::Aggregate(call) if Fold::merges(call.op) => {
                let parts = inputs.remove(0).into_parts(&by, &self.pool).await;
                return self.fold(at, call.clone(), parts).await;
            }
            Op::Aggregate(call) if call.grouping.is_single() => {
                let parts = inputs.remove(1).into_parts(&by, &self.pool).await;
                let q = inputs.remove(0).into_whole().await?;
                return self.quantile(call, q, parts).await.map(Operand::Whole);
            }
            Op::Binary(call) => call.is_partial = true,
            _ => {}
        }

        let changes_labels = matches!(operation.op, Op::Label(_));
        let mut divided = self.apply_to_parts(operation, inputs, by).await?;
        if changes_labels {
            divided =
                Divided::exchange(divided.parts, self.partitioning_for(at), true, &self.pool).await;
        }
        Ok(Operand::Divided(divided))
    }

    async fn apply_to_parts(
        &mut self,
        operation: Operation,
        inputs: Vec<Operand>,
        by: Partitioning,
    ) -> Result<Divided, QueryError> {
        let broadcast = match &operation.op {
            Op::Binary(call) if call.is_broadcast => call.lookup_side(),
            _ => None,
        };

        let mut of_inputs = Vec::new();
        for (side, input) in inputs.into_iter().enumerate() {
            of_inputs.push(match input {
                small if broadcast == Some(side) => {
                    let rows = Arc::new(small.into_whole().await?.into_rows());
                    (0..self.parts).map(|_| Input::Broadcast(Arc::clone(&rows))).collect()
                }
                Operand::Whole(Data::Scalar(values)) => {
                    (0..self.parts).map(|_| Input::Scalar(values.clone())).collect()
                }
                vector => {
                    vector.into_parts(&by, &self.pool).await.into_iter().map(Input::Rows).collect()
                }
            });
        }

        let apply = async move |inputs: Vec<Input>, cx: &mut Context| {
            let mut all = Vec::new();
            for input in inputs {
                all.push(match input {
                    Input::Scalar(values) => Data::Scalar(values),
                    Input::Broadcast(rows) => {
                        Data::Matrix(copy_rows(&rows, |row| row.values.len()).await)
                    }
                    Input::Rows(part) => Data::Matrix(part.into_rows().await?),
                });
            }
            Ok(operation.apply(all, cx).await?.into_rows())
        };
        self.rows_on_cores(transpose(of_inputs), by, apply).await
    }

    async fn fold(
        &mut self,
        at: usize,
        call: AggregateCall,
        parts: Vec<Part>,
    ) -> Result<Operand, QueryError> {
        let fold = async move |part: Part, cx: &mut Context| {
            Ok(aggregate::fold(&call, part.into_rows().await?, cx).await)
        };
        let folds = self.on_cores(parts, fold).await?;
        self.finish_folds(at, folds).await
    }

    /// Merges folds of floats into rows. Only histograms have annotations, which need a position.
    async fn finish_folds(&mut self, at: usize, folds: Vec<Fold>) -> Result<Operand, QueryError> {
        let pos = Default::default();
        let result = if self.pool.parts_for(folds.iter().map(Fold::merge_cost).sum()) == 1 {
            let fold = Fold::merge_all(folds).await;
            Operand::Whole(Data::Matrix(fold.finish(pos, &mut self.context).await))
        } else {
            let by = self.partitioning_for(at);
            let parts = Fold::divide(folds, by.clone(), &self.pool).await;
            let finish = async move |part: FoldPart, cx: &mut Context| {
                Ok(part.merge().await.finish(pos, cx).await)
            };
            Operand::Divided(self.rows_on_cores(parts, by, finish).await?)
        };
        if !self.demands[at].needs_order {
            return Ok(result);
        }

        // That is the order of a leaf. Any other node whose order matters has only one group.
        let mut rows = result.into_whole().await?.into_rows();
        slices::sort_by(&mut rows, |a, b| a.labels.cmp(&b.labels)).await;
        Ok(Operand::Whole(Data::Matrix(rows)))
    }

    /// The quantile of all series. Each core takes some of the steps.
    async fn quantile(
        &mut self,
        call: &AggregateCall,
        q: Data,
        parts: Vec<Part>,
    ) -> Result<Data, QueryError> {
        // Without rows, this only adds the warnings about the parameter.
        aggregate::evaluate(call, Vec::new(), Some(q.clone()), &mut self.context).await?;
        let steps = call.steps;
        let steps_each = steps.div_ceil(self.parts);

        let by_steps = async move |part: Part, cx: &mut Context| {
            let mut values = vec![Vec::new(); steps];
            for row in part.into_rows().await? {
                row.samples().for_each(|(step, value)| values[step].push(value));
                cx.spend(2 * row.values.len() + ROW_CELLS).await;
            }
            let take = |some: &mut [Vec<f64>]| some.iter_mut().map(std::mem::take).collect();
            Ok(Vec::from_iter(values.chunks_mut(steps_each).map(take)))
        };
        let values = transpose(self.on_cores(parts, by_steps).await?);

        let q = q.into_scalar();
        let shares =
            q.chunks(steps_each).zip(values).map(|(q, of_parts)| Steps { q: q.to_vec(), of_parts });
        let results = self.pool.map(shares.collect(), Steps::quantiles).await;

        let mut row = Row::default();
        for (step, value) in results.into_iter().flatten().enumerate() {
            value.into_iter().for_each(|value| row.push(step, value));
        }
        Ok(Data::Matrix(if row.is_empty() { Vec::new() } else { vec![row] }))
    }

    /// As [`Self::on_cores`], for work whose rows stay in their part.
    async fn rows_on_cores<T: Send + 'static>(
        &mut self,
        inputs: Vec<T>,
        by: Partitioning,
        work: impl AsyncFnOnce(T, &mut Context) -> RowsResult + Clone + Send + 'static,
    ) -> Result<Divided, QueryError> {
        let counted = async move |input, cx: &mut Context| {
            let rows = work(input, cx).await?;
            Ok((count_samples(&rows).await, Part::from(rows)))
        };
        let (samples, parts): (Vec<_>, _) =
            self.on_cores(inputs, counted).await?.into_iter().unzip();
        Ok(Divided { parts, by, samples: samples.into_iter().sum() })
    }

    /// Runs `work` for each input on a core, and adds its annotations and counts to the query's.
    async fn on_cores<T: Send + 'static, U: Send + 'static>(
        &mut self,
        inputs: Vec<T>,
        work: impl AsyncFnOnce(T, &mut Context) -> Result<U, QueryError> + Clone + Send + 'static,
    ) -> Result<Vec<U>, QueryError> {
        let keeps_metric_names = self.context.keeps_metric_names;
        let with_context = async move |input| {
            let mut cx = Context { keeps_metric_names, ..Context::default() };
            (work(input, &mut cx).await, cx)
        };

        let mut outputs = Vec::new();
        for (output, cx) in self.pool.map(inputs, with_context).await {
            self.context.annotations.merge(cx.annotations);
            self.context.counts.merge(Counting::BySteps, &cx.counts, None);
            outputs.push(output?);
        }
        Ok(outputs)
    }
}

/// Consecutive steps of a quantile.
struct Steps {
    q: Vec<f64>,
    /// For each part of the series, its values at each step.
    of_parts: Vec<Vec<Vec<f64>>>,
}

impl Steps {
    async fn quantiles(self) -> Vec<Option<f64>> {
        let mut cx = Context::default();
        let mut results = Vec::new();
        for (q, pieces) in self.q.into_iter().zip(transpose(self.of_parts)) {
            let mut values = pieces.concat();
            cx.spend(values.len() * VISIT_CELLS).await;
            results.push(quantile_of(q, &mut values).await);
        }
        results
    }
}
