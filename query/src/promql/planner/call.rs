//! Plans function calls.

use super::super::{AggregateOp, At, DurationExpr, Expr, ExprKind, Pos, VectorSelector};
use super::constant::is_step_invariant;
use super::labels::{absent_labels, info, label_join, label_replace, texts};
use super::{Buckets, Lookup, Planner, Windows, bare, names};
use crate::error::QueryError;
use crate::fold::Grouping;
use crate::fragment::{Aggregation, SeriesWork};
use crate::functions::histogram::{HistogramCall, HistogramFunction};
use crate::matrix::Grid;
use crate::plan::Leaf;
use crate::plan::node::Op;
use crate::window::RangeFunction;

impl Planner {
    pub(super) fn call(
        &mut self,
        expr: &Expr,
        name: &str,
        args: &[Expr],
        grid: Grid,
    ) -> Result<usize, QueryError> {
        if let Some(leaf) = self.call_leaf(expr, grid)? {
            return Ok(leaf);
        }

        let outer = self.buckets;
        self.buckets = match name {
            _ if outer == Buckets::Used => outer,
            "histogram_count" | "histogram_sum" | "histogram_avg" => Buckets::Unused,
            _ if name.starts_with("histogram_") => Buckets::Used,
            _ => outer,
        };

        let node = self.call_node(expr, name, args, grid);
        self.buckets = outer;
        node
    }

    fn call_node(
        &mut self,
        expr: &Expr,
        name: &str,
        args: &[Expr],
        grid: Grid,
    ) -> Result<usize, QueryError> {
        if let Some(function) = names::range_function(name) {
            return self.window(function, args, grid);
        }

        let args: Vec<&Expr> = args.iter().map(bare).collect();
        match name {
            "absent_over_time" => self.absent_over_time(&args, grid),
            "sort" | "sort_desc" | "sort_by_label" | "sort_by_label_desc" => {
                self.sort(expr.pos, name, &args, grid)
            }
            "histogram_quantile" | "histogram_fraction" | "histogram_quantiles" => {
                self.histogram(name, &args, grid)
            }
            "info" => self.info(&args, grid),
            _ => {
                let (op, inputs) = plain_call(name, &args)?;
                self.over(op, &args[..inputs], grid)
            }
        }
    }

    pub(super) fn call_leaf(
        &mut self,
        expr: &Expr,
        grid: Grid,
    ) -> Result<Option<usize>, QueryError> {
        let leaf = self.leaf(expr, grid)?;
        Ok(leaf.map(|leaf| self.plan.add_leaf(leaf, None, grid)))
    }

    /// Plans each of `args`, and adds a node that applies `op` to them. The operation is boxed
    /// because this function recurses, so each level of a deep query must use little stack.
    #[allow(clippy::boxed_local, reason = "see above")]
    fn over(&mut self, op: Box<Op>, args: &[&Expr], grid: Grid) -> Result<usize, QueryError> {
        let mut inputs = Vec::with_capacity(args.len());
        for arg in args {
            inputs.push(self.node(arg, grid)?);
        }
        Ok(self.plan.add(*op, inputs, grid))
    }

    /// Plans a range function that cannot be pushed down to the cores that store the series: one
    /// over a subquery, or with scalar arguments that may differ between steps.
    fn window(
        &mut self,
        function: RangeFunction,
        args: &[Expr],
        grid: Grid,
    ) -> Result<usize, QueryError> {
        let args: Vec<&Expr> = args.iter().map(bare).collect();
        let mut inputs = Vec::new();
        let mut found = None;
        for arg in &args {
            match &arg.kind {
                ExprKind::Matrix { .. } | ExprKind::Subquery { .. } => {
                    found = Some(self.source(arg, grid)?);
                }
                _ => inputs.push(self.node(arg, grid)?),
            }
        }

        let Some(Windows { source, lookup, range_ms }) = found else {
            let text = "expected type range vector in call to a range function";
            return Err(QueryError::BadData(text.to_owned()));
        };

        // `pos` is the place in the query text that annotations name. For a subquery argument it is
        // left empty, to match Prometheus, which loses that position.
        let pos = match args.first() {
            Some(first) if !matches!(first.kind, ExprKind::Subquery { .. }) => first.pos,
            _ => Pos::default(),
        };
        inputs.insert(0, source);

        let call = self.range_call(function, range_ms, lookup, grid, pos);
        Ok(self.plan.add(Op::Window(call), inputs, grid))
    }

    /// Plans a range vector argument (a matrix selector or a subquery) whose windows are evaluated
    /// on the core that runs the query.
    fn source(&mut self, arg: &Expr, grid: Grid) -> Result<Windows, QueryError> {
        if let ExprKind::Matrix { selector, range } = &arg.kind {
            let range_ms = self.positive(range)?;
            let Lookup { mut lookup, repeats } = self.place(selector, grid)?;
            if repeats {
                lookup = Grid { step_ms: 0, count: grid.count, ..lookup };
            }
            let source = self.raw_leaf(selector, lookup, range_ms, grid);
            return Ok(Windows { source, lookup, range_ms });
        }
        self.subquery(arg, grid)
    }

    fn absent_over_time(&mut self, args: &[&Expr], grid: Grid) -> Result<usize, QueryError> {
        let Some(arg) = args.first() else {
            let text = "expected 1 argument(s) in call to \"absent_over_time\", got 0";
            return Err(QueryError::BadData(text.to_owned()));
        };

        let presence = match &arg.kind {
            ExprKind::Matrix { .. } => {
                let leaf = self.range_leaf("present_over_time", &[(*arg).clone()], grid)?;
                let mut leaf = leaf.expect("a matrix selector is a leaf");
                // Only presence matters, so all series form one group.
                leaf.drops_name = false;
                let grouping = Grouping::default();
                let pos = Pos::default();
                let aggregation = Aggregation { op: AggregateOp::Group, k: 0, grouping, pos };
                self.plan.add_leaf(leaf, Some(aggregation), grid)
            }
            _ => {
                let Windows { source, lookup, range_ms } = self.source(arg, grid)?;
                let function = RangeFunction::Last;
                let pos = Pos::default();
                let call = self.range_call(function, range_ms, lookup, grid, pos);
                self.plan.add(Op::Window(call), vec![source], grid)
            }
        };

        let labels = absent_labels(arg);
        Ok(self.plan.add(Op::AbsentOverTime(labels), vec![presence], grid))
    }

    fn sort(
        &mut self,
        pos: Pos,
        name: &str,
        args: &[&Expr],
        grid: Grid,
    ) -> Result<usize, QueryError> {
        let descending = name.ends_with("_desc");
        let is_by_label = name.starts_with("sort_by_label");

        let op = if grid.count != 1 {
            // Sorting has an effect only in an instant query. A range query gets a warning, unless
            // the arguments are the same at every step, as with an `@` modifier.
            let warning = (!args.iter().all(|a| is_step_invariant(a))).then_some(pos);
            Op::SortInRange { warning, keeps_histograms: is_by_label }
        } else if is_by_label {
            let names = texts(&args[1..]).iter().map(|name| name.as_label().to_owned()).collect();
            Op::SortByLabel { names, descending }
        } else {
            Op::Sort { descending }
        };
        self.over(Box::new(op), &args[..1], grid)
    }

    /// `info`: its info series are looked up at the time of the first argument's selector.
    fn info(&mut self, args: &[&Expr], grid: Grid) -> Result<usize, QueryError> {
        let matchers = match args.get(1).map(|a| &a.kind) {
            Some(ExprKind::Vector(selector)) => selector.matchers.as_slice(),
            _ => &[],
        };
        let (call, matchers) = info(matchers)?;
        let base = self.node(args[0], grid)?;
        let mut outer = Vec::new();
        let selector = first_selector(args[0], &mut outer);
        let mut at = selector.and_then(|s| s.at);
        let mut offset_ms = self.offset(selector.and_then(|s| s.offset.as_ref()))?;

        for (outer_at, outer_offset) in outer.into_iter().rev() {
            if at.is_some() {
                break;
            }
            offset_ms = offset_ms.saturating_add(self.offset(outer_offset)?);
            at = outer_at;
        }

        let place = Lookup::new(at.map(|at| self.at(at)), grid).earlier(offset_ms);
        let Lookup { lookup, repeats } = place;
        let lookback_ms = self.lookback_ms();
        let leaf = Leaf {
            matchers,
            work: SeriesWork::Timestamp { lookup, lookback_ms, keeps_name: true },
            repeats,
            drops_name: false,
            open_end: at.is_none() && self.is_open_end(offset_ms != 0, grid),
            only_totals: self.buckets == Buckets::Unused,
        };
        let infos = self.plan.add_leaf(leaf, None, grid);
        Ok(self.plan.add(Op::Info(call), vec![base, infos], grid))
    }

    fn histogram(&mut self, name: &str, args: &[&Expr], grid: Grid) -> Result<usize, QueryError> {
        let (function, scalars, vector) = match (name, args) {
            ("histogram_quantile", [q, vector]) => (HistogramFunction::Quantile, vec![*q], *vector),
            ("histogram_fraction", [lower, upper, vector]) => {
                (HistogramFunction::Fraction, vec![*lower, *upper], *vector)
            }
            (_, [vector, label, quantiles @ ..]) => {
                let label = texts(&[label]).pop().unwrap_or_default().to_string();
                (HistogramFunction::Quantiles { label }, quantiles.to_vec(), *vector)
            }
            _ => {
                let text = format!("missing arguments in call to \"{name}\"");
                return Err(QueryError::BadData(text));
            }
        };

        let quantile_pos = scalars.iter().map(|s| s.pos).collect();
        let call = HistogramCall { function, vector_pos: vector.pos, quantile_pos };
        let mut inputs = scalars;
        inputs.push(vector);
        self.over(Box::new(Op::Histogram(call)), &inputs, grid)
    }
}

/// The first selector of an expression; `outer` receives the modifiers of the subqueries around it.
fn first_selector<'e>(
    expr: &'e Expr,
    outer: &mut Vec<(Option<At>, Option<&'e DurationExpr>)>,
) -> Option<&'e VectorSelector> {
    match &expr.kind {
        ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => Some(selector),
        ExprKind::Subquery { expr, offset, at, .. } => {
            outer.push((*at, offset.as_ref()));
            let found = first_selector(expr, outer);
            if found.is_none() {
                outer.pop();
            }
            found
        }
        ExprKind::Call { args, .. } => args.iter().find_map(|a| first_selector(a, outer)),
        ExprKind::Aggregate { expr, param, .. } => first_selector(expr, outer)
            .or_else(|| param.as_deref().and_then(|p| first_selector(p, outer))),
        ExprKind::Paren(expr) | ExprKind::Unary { expr, .. } => first_selector(expr, outer),
        ExprKind::Binary { first, rest } => first_selector(first, outer)
            .or_else(|| rest.iter().find_map(|o| first_selector(&o.operand, outer))),
        ExprKind::Number(_) | ExprKind::String(_) => None,
    }
}

/// The operation for the function `name`, and how many of its leading `args` are evaluated as the
/// operation's inputs. Any further arguments are string literals, which the operation contains.
#[inline(never)]
fn plain_call(name: &str, args: &[&Expr]) -> Result<(Box<Op>, usize), QueryError> {
    let op = match name {
        "time" => Op::Time,
        "absent" => Op::Absent(args.first().map(|a| absent_labels(a)).unwrap_or_default()),
        "vector" => Op::ToVector,
        "scalar" => Op::ToScalar,
        "max_of" => Op::ScalarExtreme { max: true },
        "min_of" => Op::ScalarExtreme { max: false },
        "label_replace" => {
            let change = label_replace(&texts(&args[1..]))?;
            return Ok((Box::new(Op::Label(change)), 1));
        }
        "label_join" => {
            let change = label_join(&texts(&args[1..]))?;
            return Ok((Box::new(Op::Label(change)), 1));
        }
        // The result is empty: the argument is not a selector, or start timestamps are disabled. A
        // selector with start timestamps enabled is planned elsewhere.
        "start_timestamp" => Op::Nothing,
        _ => match (names::date_part(name), names::map_function(name)) {
            (Some(part), _) if args.is_empty() => Op::DateNow(part),
            (_, Some(function)) => Op::Map(function),
            _ => {
                let text = format!("function {name}() is not supported yet");
                return Err(QueryError::Execution(text));
            }
        },
    };
    Ok((Box::new(op), args.len()))
}
