//! Turns a syntax tree into a plan.
//!
//! Offsets, `@` and subqueries are resolved into grids of times here. What the cores can compute, a
//! selector with its range function and its aggregation, becomes a leaf.

use super::{
    AggregateOp, At, BinaryOp, DurationExpr, Edges, Expr, ExprKind, Matching, Operation, Pos,
    ValueType, VectorSelector, group,
};
use crate::aggregate::AggregateCall;
use crate::binary::BinaryCall;
use crate::error::QueryError;
use crate::extended::WindowOutput;
use crate::fold::{Fold, Grouping};
use crate::fragment::{Aggregation, SeriesWork, metric_of_selector};
use crate::functions::VectorScalarCall;
use crate::matrix::Grid;
use crate::plan::node::Op;
use crate::plan::{Leaf, Plan, PlanBuilder, QueryParams};
use crate::window::{RangeCall, RangeFunction};
use m3_metric::Matcher;

mod call;
mod constant;
mod extended;
mod labels;
mod names;

/// Up to this k, `topk` and `bottomk` run on the cores; beyond it, sending all rows is as cheap.
const PUSHED_K_MAX: f64 = 64.0;

/// Plans `expr`.
///
/// # Errors
/// `BadData` for a range query of a range vector, or a duration expression without a positive
/// value. `Execution` for a feature that is not implemented. `TooManySamples` when a subquery has
/// more steps than samples are allowed.
pub fn plan(expr: Expr, params: QueryParams) -> Result<Plan, QueryError> {
    let value_type = expr.value_type();
    let vector_or_scalar = matches!(value_type, ValueType::InstantVector | ValueType::Scalar);
    if !params.instant && !vector_or_scalar {
        return Err(QueryError::BadData(format!(
            "invalid expression type \"{}\" for range query, must be Scalar or instant Vector",
            value_type.name()
        )));
    }

    let grid = if params.instant {
        Grid::single(params.start_ms)
    } else {
        Grid::new(params.start_ms, params.end_ms, params.step_ms)
    };
    let plan = PlanBuilder::new(params);
    let mut planner = Planner { plan, fetch_end_ms: 0, buckets: Buckets::Unknown };
    planner.fetch_end_ms = planner.query_end_ms();

    let root = planner.node(&expr, grid)?;
    if value_type == ValueType::InstantVector {
        planner.without_names(root, grid);
    }
    Ok(planner.plan.finish(value_type))
}

/// The expression without parentheses around it.
fn bare(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

struct Planner {
    plan: PlanBuilder,
    /// The end of the range that selectors fetch, before their own offsets.
    fetch_end_ms: i64,
    /// Whether the enclosing expression needs the buckets of native histograms.
    buckets: Buckets,
}

/// Whether the buckets of native histograms are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Buckets {
    /// The buckets may be in the result.
    Unknown,
    /// Only counts and sums matter.
    Unused,
    Used,
}

/// One side of a binary operator.
#[derive(Clone, Copy)]
struct Side {
    node: usize,
    value_type: ValueType,
    pos: Pos,
}

/// The times at which a selector looks up samples.
#[derive(Clone, Copy)]
struct Lookup {
    lookup: Grid,
    /// Whether the only lookup serves several steps.
    repeats: bool,
}

impl Lookup {
    /// Looks up at the steps of `grid`, or once at `at_ms` for all of them.
    const fn new(at_ms: Option<i64>, grid: Grid) -> Self {
        match at_ms {
            Some(at_ms) => Self { lookup: Grid::single(at_ms), repeats: grid.count != 1 },
            None => Self { lookup: grid, repeats: false },
        }
    }

    const fn earlier(self, offset_ms: i64) -> Self {
        Self { lookup: self.lookup.earlier(offset_ms), ..self }
    }
}

/// The windows over a subquery or a selector: where their samples come from, and where they are.
struct Windows {
    source: usize,
    /// The ends of the windows.
    lookup: Grid,
    range_ms: i64,
}

impl Planner {
    /// Plans `expr` on `grid`; returns the node's number.
    fn node(&mut self, expr: &Expr, grid: Grid) -> Result<usize, QueryError> {
        if grid.count == 0 {
            return Ok(self.plan.add(Op::Empty(expr.value_type()), vec![], grid));
        }
        if let Some(value) = self.constant(expr) {
            return Ok(self.plan.add(Op::Number(value), vec![], grid));
        }

        match &expr.kind {
            ExprKind::Number(value) => Ok(self.plan.add(Op::Number(*value), vec![], grid)),
            ExprKind::String(text) => Ok(self.plan.add(Op::Text(text.clone()), vec![], grid)),
            ExprKind::Paren(inner) => self.node(inner, grid),
            ExprKind::Vector(_) => Ok(self.call_leaf(expr, grid)?.expect("a selector is a leaf")),
            ExprKind::Matrix { selector, range } => {
                let range_ms = self.positive(range)?;
                if let Some(edges) = selector.edges {
                    return self.extended_matrix(selector, edges, expr.pos, range_ms, grid);
                }
                let Lookup { lookup, .. } = self.place(selector, grid)?;
                Ok(self.raw_leaf(selector, lookup, range_ms, grid))
            }
            ExprKind::Subquery { .. } => {
                let Windows { source, .. } = self.subquery(expr, grid)?;
                let source = self.without_names(source, self.plan.grid(source));
                Ok(self.plan.add(Op::Points, vec![source], grid))
            }
            ExprKind::Call { name, args, .. } => self.call(expr, name, args, grid),
            ExprKind::Aggregate { op, expr: inner, param, grouping, without } => {
                let grouping = Grouping::new(grouping, *without);
                let is_ranked = matches!(op, AggregateOp::Topk | AggregateOp::Bottomk);
                let pos = if is_ranked { expr.pos } else { inner.pos };
                let param = param.as_deref().map(bare);
                let aggregation = Aggregation { op: *op, k: 0, grouping, pos };
                self.aggregate(aggregation, bare(inner), param, grid)
            }
            ExprKind::Unary { negative: false, expr: inner } => self.node(inner, grid),
            ExprKind::Unary { expr: inner, .. } => {
                let inner = self.node(inner, grid)?;
                Ok(self.plan.add(Op::Negate, vec![inner], grid))
            }
            ExprKind::Binary { first, rest } => self.chain(first, rest, grid),
        }
    }

    #[inline(never)]
    fn chain(&mut self, first: &Expr, rest: &[Operation], grid: Grid) -> Result<usize, QueryError> {
        let from_right = rest.iter().any(|operation| operation.op.groups_from_right());
        let uses = |op: BinaryOp| op.is_trim() || matches!(op, BinaryOp::Eql | BinaryOp::Neq);
        let outer = self.buckets;
        if rest.iter().any(|operation| uses(operation.op)) {
            self.buckets = Buckets::Used;
        }

        let first = self.side(first, grid)?;
        let operand = |planner: &mut Self, operation| planner.operand(operation, grid);
        let combine = |planner: &mut Self, left, operation, right| {
            Ok(planner.operation(left, operation, right, grid))
        };
        let node = group(self, first, rest, from_right, operand, combine);
        self.buckets = outer;
        node.map(|side| side.node)
    }

    fn operand<'o>(
        &mut self,
        operation: &'o Operation,
        grid: Grid,
    ) -> Result<(&'o Operation, Side), QueryError> {
        Ok((operation, self.side(&operation.operand, grid)?))
    }

    fn side(&mut self, expr: &Expr, grid: Grid) -> Result<Side, QueryError> {
        let node = self.node(expr, grid)?;
        Ok(Side { node, value_type: expr.value_type(), pos: expr.pos })
    }

    fn operation(&mut self, left: Side, operation: &Operation, right: Side, grid: Grid) -> Side {
        let pos = Pos { start: left.pos.start, end: right.pos.end };
        let Operation { op, return_bool, .. } = *operation;
        let is_scalar = [left, right].map(|side| side.value_type == ValueType::Scalar);
        let op = match is_scalar {
            [true, true] => Op::ScalarBinary(op),
            [false, false] => {
                let matching = operation.matching.clone();
                let matching = matching.unwrap_or_else(|| Matching::unmodified(op));
                Op::Binary(BinaryCall {
                    op,
                    return_bool,
                    matching,
                    steps: grid.count,
                    pos,
                    is_partial: false,
                    is_broadcast: false,
                })
            }
            [scalar_left, _] => {
                Op::VectorScalar(VectorScalarCall { op, return_bool, scalar_left, pos })
            }
        };

        let is_scalar = is_scalar == [true, true];
        let value_type = if is_scalar { ValueType::Scalar } else { ValueType::InstantVector };
        Side { node: self.plan.add(op, vec![left.node, right.node], grid), value_type, pos }
    }

    /// Adds the delayed name removal over `node`.
    fn without_names(&mut self, node: usize, grid: Grid) -> usize {
        if !self.delays_names() {
            return node;
        }
        self.plan.add(Op::DropNames, vec![node], grid)
    }

    /// Plans `aggregation` over `inner`, pushed down to the cores as far as the result stays the
    /// same.
    fn aggregate(
        &mut self,
        mut aggregation: Aggregation,
        inner: &Expr,
        param: Option<&Expr>,
        grid: Grid,
    ) -> Result<usize, QueryError> {
        let k = param.and_then(|p| self.constant(p));
        let is_ranked =
            aggregation.is_ranked() && k.is_some_and(|k| (1.0..=PUSHED_K_MAX).contains(&k));
        let call = AggregateCall {
            op: aggregation.op,
            grouping: aggregation.grouping.clone(),
            param_pos: param.map(|p| p.pos).unwrap_or_default(),
            pos: aggregation.pos,
            steps: grid.count,
        };

        let mut args = Vec::new();
        if let Some(param) = param {
            args.push(self.node(param, grid)?);
        }

        if (is_ranked || Fold::merges(aggregation.op))
            && let Some(leaf) = self.leaf(inner, grid)?
            && (!leaf.drops_name || is_name_fixed(&leaf.matchers) || self.delays_names())
        {
            if !is_ranked {
                return Ok(self.plan.add_leaf(leaf, Some(aggregation), grid));
            }
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "1..=64")]
            let k = k.unwrap_or(0.0) as usize;
            aggregation.k = k;
            args.push(self.plan.add_leaf(leaf, Some(aggregation), grid));
        } else {
            args.push(self.node(inner, grid)?);
        }
        Ok(self.plan.add(Op::Aggregate(call), args, grid))
    }

    /// The work of `expr` if all of it can be done series by series.
    fn leaf(&mut self, expr: &Expr, grid: Grid) -> Result<Option<Leaf>, QueryError> {
        if grid.count == 0 {
            return Ok(None);
        }
        match &expr.kind {
            ExprKind::Vector(selector) if selector.edges == Some(Edges::Smoothed) => {
                let edges = Edges::Smoothed;
                let wanted = WindowOutput::Value;
                self.extended_leaf(selector, edges, expr.pos, wanted, 0, grid).map(Some)
            }
            ExprKind::Vector(selector) => {
                let Lookup { lookup, repeats } = self.place(selector, grid)?;
                let work = SeriesWork::Instant { lookup, lookback_ms: self.lookback_ms() };
                Ok(Some(self.leaf_of(selector, work, repeats, grid)))
            }
            ExprKind::Call { name: name @ ("timestamp" | "start_timestamp"), args, .. } => {
                self.time_leaf(name, args, grid)
            }
            ExprKind::Call { name: name @ "default_rollup", args, .. } => {
                extended::check(name, args)?;
                let arg = args.first().map(|arg| &bare(arg).kind);
                let Some(ExprKind::Matrix { selector, range }) = arg else { return Ok(None) };
                // A selector with a lookback of its own: other functions skip stale markers.
                let lookback_ms = self.positive(range)?.saturating_add(self.edge_ms());
                let Lookup { lookup, repeats } = self.place(selector, grid)?;
                let work = SeriesWork::Instant { lookup, lookback_ms };
                Ok(Some(self.leaf_of(selector, work, repeats, grid)))
            }
            ExprKind::Call { name, args, .. } => self.range_leaf(name, args, grid),
            _ => Ok(None),
        }
    }

    /// `timestamp` or `start_timestamp` of a selector.
    fn time_leaf(&self, name: &str, args: &[Expr], grid: Grid) -> Result<Option<Leaf>, QueryError> {
        let is_start = name == "start_timestamp";
        if is_start && !self.plan.params().uses_starts {
            return Ok(None);
        }
        let Some(ExprKind::Vector(selector)) = args.first().map(|arg| &bare(arg).kind) else {
            return Ok(None);
        };

        let Lookup { lookup, repeats } = self.place(selector, grid)?;
        let lookback_ms = self.lookback_ms();
        let work = if is_start {
            SeriesWork::Start { lookup, lookback_ms }
        } else {
            SeriesWork::Timestamp { lookup, lookback_ms, keeps_name: false }
        };
        let leaf = self.leaf_of(selector, work, repeats, grid);
        Ok(Some(Leaf { drops_name: true, ..leaf }))
    }

    fn range_leaf(
        &mut self,
        name: &str,
        args: &[Expr],
        grid: Grid,
    ) -> Result<Option<Leaf>, QueryError> {
        extended::check(name, args)?;
        let Some(function) = names::range_function(name) else { return Ok(None) };
        let mut scalars = Vec::new();
        let mut window = None;
        for arg in args.iter().map(bare) {
            match &arg.kind {
                ExprKind::Matrix { selector, range } => window = Some((selector, range)),
                _ => match self.constant(arg) {
                    Some(value) => scalars.push(value),
                    None => return Ok(None),
                },
            }
        }

        let Some((selector, range)) = window else { return Ok(None) };
        let range_ms = self.positive(range)?;
        let pos = args.first().map(|a| bare(a).pos).unwrap_or_default();
        if let Some(edges) = selector.edges {
            let wanted = WindowOutput::Result(function);
            return self.extended_leaf(selector, edges, pos, wanted, range_ms, grid).map(Some);
        }

        let Lookup { mut lookup, mut repeats } = self.place(selector, grid)?;
        if function == RangeFunction::PredictLinear && repeats {
            // The window is fixed, but the time that the prediction starts from moves.
            lookup = Grid { step_ms: 0, count: grid.count, ..lookup };
            repeats = false;
        }

        let call = self.range_call(function, range_ms, lookup, grid, pos);
        let work = SeriesWork::Range { call, args: scalars };
        let leaf = self.leaf_of(selector, work, repeats, grid);
        let only_totals = leaf.only_totals && function != RangeFunction::Changes;
        let keeps_name = function.keeps_name()
            || self.plan.params().keeps_metric_names && function.keeps_meaning();
        Ok(Some(Leaf { drops_name: !keeps_name, only_totals, ..leaf }))
    }

    /// The samples of all windows of `lookup`, to be cut at the root.
    fn raw_leaf(
        &mut self,
        selector: &VectorSelector,
        lookup: Grid,
        range_ms: i64,
        grid: Grid,
    ) -> usize {
        let start_ms = lookup.start_ms.saturating_sub(range_ms).saturating_sub(self.edge_ms());
        let work = SeriesWork::Raw { start_ms, end_ms: lookup.end_ms(), range_ms };
        let leaf = self.leaf_of(selector, work, false, grid);
        self.plan.add_leaf(Leaf { only_totals: false, ..leaf }, None, grid)
    }

    /// A leaf whose work keeps the metrics' names.
    fn leaf_of(
        &self,
        selector: &VectorSelector,
        work: SeriesWork,
        repeats: bool,
        grid: Grid,
    ) -> Leaf {
        Leaf {
            matchers: selector.to_matchers(),
            work,
            repeats,
            drops_name: false,
            open_end: self.open_end(selector, grid),
            only_totals: self.buckets == Buckets::Unused,
        }
    }

    fn place(&self, selector: &VectorSelector, grid: Grid) -> Result<Lookup, QueryError> {
        let offset_ms = self.offset(selector.offset.as_ref())?;
        let at = selector.at.map(|at| self.at(at));
        Ok(Lookup::new(at, grid).earlier(offset_ms))
    }

    fn delays_names(&self) -> bool {
        self.plan.params().delays_names
    }

    /// Whether the last step of a selector on `grid` misses a sample of exactly its time.
    fn open_end(&self, selector: &VectorSelector, grid: Grid) -> bool {
        selector.at.is_none() && self.is_open_end(selector.offset.is_some(), grid)
    }

    /// M3 does this without an offset too; here an acknowledged sample is visible at its own time.
    fn is_open_end(&self, has_offset: bool, grid: Grid) -> bool {
        let is_shifted = has_offset || self.fetch_end_ms != self.query_end_ms();
        self.plan.params().closed_windows && is_shifted && grid.end_ms() == self.fetch_end_ms
    }

    fn query_end_ms(&self) -> i64 {
        if self.plan.params().instant {
            self.plan.params().start_ms
        } else {
            self.plan.params().end_ms
        }
    }

    /// Plans the inner expression of a subquery.
    fn subquery(&mut self, expr: &Expr, grid: Grid) -> Result<Windows, QueryError> {
        let ExprKind::Subquery { expr: inner, range, step, offset, at } = &expr.kind else {
            unreachable!("the caller matched a subquery");
        };

        let range_ms = self.positive(range)?;
        let step_ms = match step {
            Some(step) => self.positive(step)?,
            None => self.plan.params().default_step_ms,
        }
        .max(1);

        let offset_ms = self.offset(offset.as_ref())?;
        let ends = match at.map(|at| self.at(at)) {
            Some(at) => Grid { start_ms: at, step_ms: 0, count: grid.count },
            None => grid,
        }
        .earlier(offset_ms);

        // Inner steps are multiples of the step, the first one after the left edge.
        let edge = ends.start_ms.saturating_sub(range_ms).saturating_sub(self.edge_ms());
        let mut start_ms = edge / step_ms * step_ms;
        if start_ms <= edge {
            start_ms = start_ms.saturating_add(step_ms);
        }

        let inner_grid = Grid::new(start_ms, ends.end_ms(), step_ms);
        if inner_grid.count as u64 > self.plan.params().samples_max {
            return Err(QueryError::TooManySamples);
        }

        let outer_end_ms = self.fetch_end_ms;
        let end_ms = at.map_or(outer_end_ms, |at| self.at(at));
        self.fetch_end_ms = end_ms.saturating_sub(offset_ms);

        // Resets must be found between the steps too, for which buckets are needed.
        let outer_buckets = std::mem::replace(&mut self.buckets, Buckets::Used);
        let inner = self.node(inner, inner_grid);
        self.buckets = outer_buckets;
        self.fetch_end_ms = outer_end_ms;
        Ok(Windows { source: inner?, lookup: ends, range_ms })
    }

    /// How much further left a window reaches to include its edge: times are whole milliseconds.
    fn edge_ms(&self) -> i64 {
        i64::from(self.plan.params().closed_windows)
    }

    fn lookback_ms(&self) -> i64 {
        self.plan.params().lookback_ms.saturating_add(self.edge_ms())
    }

    fn range_call(
        &self,
        function: RangeFunction,
        range_ms: i64,
        lookup: Grid,
        eval: Grid,
        pos: Pos,
    ) -> RangeCall {
        RangeCall { function, range_ms, edge_ms: self.edge_ms(), lookup, eval, pos }
    }

    fn at(&self, at: At) -> i64 {
        match at {
            At::Ms(ms) => ms,
            At::Start => self.plan.params().start_ms,
            At::End => self.plan.params().end_ms,
        }
    }

    fn steps(&self) -> (i64, i64) {
        if self.plan.params().instant {
            return (0, 0);
        }
        (
            self.plan.params().step_ms,
            self.plan.params().end_ms.saturating_sub(self.plan.params().start_ms),
        )
    }

    fn offset(&self, offset: Option<&DurationExpr>) -> Result<i64, QueryError> {
        let (step, range) = self.steps();
        let offset = offset.map(|o| o.eval(step, range)).transpose();
        offset.map(Option::unwrap_or_default).map_err(|e| QueryError::BadData(e.to_string()))
    }

    fn positive(&self, duration: &DurationExpr) -> Result<i64, QueryError> {
        let (step, range) = self.steps();
        duration.eval_positive(step, range).map_err(|e| QueryError::BadData(e.to_string()))
    }
}

/// Whether the metric's name is the same for all series, so that dropping it keeps them apart.
fn is_name_fixed(matchers: &[Matcher]) -> bool {
    metric_of_selector(matchers).is_some()
}

#[cfg(test)]
mod tests;
