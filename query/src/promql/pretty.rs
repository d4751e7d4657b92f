//! Lays a query out over several lines, as Prometheus' `format_query` does.
//!
//! An expression that fits a line stays on one. Otherwise its parts get lines of their own, each
//! indented one level more than what contains it. A chain of operators is laid out like the tree it
//! stands for: the first operands are the deepest.

use super::printer::{
    info_labels, is_name, write_aggregation, write_info_labels, write_operator, write_subquery_end,
};
use super::{Expr, ExprKind, Operation, VectorSelector};
use std::fmt::{self, Display, Write, from_fn};

/// Bytes of an expression that stays on one line.
const LINE_BYTES_MAX: usize = 100;
/// The deepest indentation. A chain of 10,000 operators has 10,000 levels, so without a limit its
/// text would grow quadratically.
const INDENT_LEVELS_MAX: usize = 64;

/// The text of `expr` over as many lines as it needs, with the matchers of each selector sorted.
#[must_use]
pub fn pretty(mut expr: Expr) -> String {
    sort_matchers(&mut expr);
    let mut out = String::new();
    lay_out(&mut out, &expr, 0, true);
    out
}

/// Sorts the matchers of each selector, as Prometheus does when it prints an expression.
pub fn sort_matchers(expr: &mut Expr) {
    let sort = |selector: &mut VectorSelector| {
        let mut matchers = std::mem::take(&mut selector.matchers);
        matchers.sort_by_cached_key(|one| (!is_name(selector, one), one.to_string()));
        selector.matchers = matchers;
    };
    match &mut expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => {}
        ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => sort(selector),
        ExprKind::Subquery { expr, .. } | ExprKind::Unary { expr, .. } => sort_matchers(expr),
        ExprKind::Paren(expr) => sort_matchers(expr),
        ExprKind::Call { args, .. } => args.iter_mut().for_each(sort_matchers),
        ExprKind::Aggregate { expr, param, .. } => {
            param.iter_mut().for_each(|param| sort_matchers(param));
            sort_matchers(expr);
        }
        ExprKind::Binary { first, rest } => {
            sort_matchers(first);
            rest.iter_mut().for_each(|operation| sort_matchers(&mut operation.operand));
        }
    }
}

/// A writer that fails when the text no longer fits a line.
struct Line(usize);

impl Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 = self.0.checked_sub(text.len()).ok_or(fmt::Error)?;
        Ok(())
    }
}

fn fits(text: impl Display) -> bool {
    write!(Line(LINE_BYTES_MAX), "{text}").is_ok()
}

fn push(out: &mut String, text: impl Display) {
    write!(out, "{text}").expect("writing to a String succeeds");
}

fn indent(out: &mut String, level: usize) {
    const SPACES: &str = match str::from_utf8(&[b' '; 2 * INDENT_LEVELS_MAX]) {
        Ok(spaces) => spaces,
        Err(_) => "",
    };
    out.push_str(&SPACES[..2 * level.min(INDENT_LEVELS_MAX)]);
}

/// Appends `expr` at indentation `level`. Its first line is indented only if `indented`, which is
/// false where other text precedes it on the line.
fn lay_out(out: &mut String, expr: &Expr, level: usize, indented: bool) {
    let begin = |out: &mut String| indent(out, if indented { level } else { 0 });
    match &expr.kind {
        // Prometheus does not indent a subquery that fits.
        ExprKind::Subquery { .. } if fits(expr) => push(out, expr),
        ExprKind::Subquery { expr, range, step, offset, at } => {
            lay_out(out, expr, level, indented);
            let step = step.as_ref();
            let offset = offset.as_ref();
            push(out, from_fn(|f| write_subquery_end(f, range, step, *at, offset)));
        }
        ExprKind::Unary { negative, expr } => {
            begin(out);
            out.push(if *negative { '-' } else { '+' });
            lay_out(out, expr, level, false);
        }
        ExprKind::Number(_)
        | ExprKind::String(_)
        | ExprKind::Vector(_)
        | ExprKind::Matrix { .. } => {
            begin(out);
            push(out, expr);
        }
        _ if fits(expr) => {
            begin(out);
            push(out, expr);
        }
        ExprKind::Binary { first, rest } => {
            if rest[0].op.groups_from_right() {
                lay_out_from_right(out, first, rest, level, indented);
            } else {
                lay_out_from_left(out, first, rest, level, indented);
            }
        }
        ExprKind::Call { name, args, .. } => {
            begin(out);
            push(out, format_args!("{name}(\n"));

            for (index, arg) in args.iter().enumerate() {
                out.push_str(if index > 0 { ",\n" } else { "" });
                match info_labels(name, index, arg) {
                    Some(labels) => {
                        indent(out, level + 1);
                        push(out, from_fn(|f| write_info_labels(f, labels)));
                    }
                    None => lay_out(out, arg, level + 1, true),
                }
            }

            end(out, level);
        }
        ExprKind::Aggregate { op, expr, param, grouping, without } => {
            begin(out);
            push(out, from_fn(|f| write_aggregation(f, *op, grouping, *without)));
            out.push_str("(\n");
            if let Some(param) = param {
                lay_out(out, param, level + 1, true);
                out.push_str(",\n");
            }
            lay_out(out, expr, level + 1, true);
            end(out, level);
        }
        ExprKind::Paren(inner) => {
            begin(out);
            out.push_str("(\n");
            lay_out(out, inner, level + 1, true);
            end(out, level);
        }
    }
}

/// The closing parenthesis, on its own line.
fn end(out: &mut String, level: usize) {
    out.push('\n');
    indent(out, level);
    out.push(')');
}

/// The operator on its own line, between its operands.
fn push_operator(out: &mut String, operation: &Operation, level: usize) {
    out.push('\n');
    indent(out, level);
    push(out, from_fn(|f| write_operator(f, operation)));
    out.push('\n');
}

/// `((a + b) + c) + d`: the left side of each operator is a level deeper than that of the next.
fn lay_out_from_left(
    out: &mut String,
    first: &Expr,
    rest: &[Operation],
    level: usize,
    indented: bool,
) {
    // Count how many leading operators, with their operands, fit on one line with `first`.
    let mut line = Line(LINE_BYTES_MAX);
    let mut joined = 0;
    if write!(line, "{first}").is_ok() {
        joined = rest.iter().take_while(|operation| write!(line, "{operation}").is_ok()).count();
    }

    let deepest = level + rest.len() - joined;
    if joined == 0 {
        lay_out(out, first, deepest, indented);
    } else {
        indent(out, if indented { deepest } else { 0 });
        push(out, first);
        rest[..joined].iter().for_each(|operation| push(out, operation));
    }

    for (index, operation) in rest[joined..].iter().enumerate() {
        let level = deepest - index - 1;
        push_operator(out, operation, level);
        lay_out(out, &operation.operand, level + 1, true);
    }
}

/// `a ^ (b ^ (c ^ d))`: the right side of each operator is a level deeper.
fn lay_out_from_right(
    out: &mut String,
    first: &Expr,
    rest: &[Operation],
    level: usize,
    indented: bool,
) {
    let mut operand = first;
    for (index, operation) in rest.iter().enumerate() {
        let level = level + index;
        let whole = from_fn(|f| {
            write!(f, "{operand}")?;
            rest[index..].iter().try_for_each(|operation| operation.fmt(f))
        });
        if fits(&whole) {
            indent(out, level);
            return push(out, whole);
        }

        lay_out(out, operand, level + 1, indented || index > 0);
        push_operator(out, operation, level);
        operand = &operation.operand;
    }

    lay_out(out, operand, level + rest.len(), true);
}
