//! PromQL: its syntax tree is here; the modules below parse, check, print and plan it.
//!
//! [`parse`] turns a text into an [`Expr`], whose nodes know their positions in the text, and
//! [`plan`] turns that into a [`Plan`](crate::Plan). Suggested reading order: `lexer`, `parser`,
//! `matcher`, `chain`, `check`, [`functions`], `printer`, `planner`.
//!
//! Always holds: this module depends on the types of the evaluation, never the reverse.

use m3_metric::Matcher;

pub use crate::annotation::Pos;
pub use crate::extended::Edges;
pub use crate::literal::Literal;
pub use crate::operator::{AggregateOp, BinaryOp, Cardinality, Matching};
pub use crate::plan::ValueType;
pub use selectors::Combined;

mod chain;
mod check;
mod duration;
mod error;
pub mod functions;
mod hints;
mod lexer;
mod matcher;
mod number;
mod parser;
mod planner;
mod pretty;
mod printer;
mod quote;
mod selectors;
#[cfg(test)]
mod tests;
mod token;

pub use chain::Operation;
pub(crate) use chain::group;
pub use duration::DurationError;
pub use error::{Location, ParseError};
pub use matcher::LabelMatcher;
pub use parser::{parse, parse_any_selector, parse_selector, parse_with_notation};
pub use planner::plan;
pub use pretty::{pretty, sort_matchers};
pub use quote::quote;

/// An expression and its position in the text.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    pub pos: Pos,
    pub kind: ExprKind,
}

/// The kinds of expression.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// `1.5`, `0x1f`, `Inf`; also a duration literal in the place of a number (`5m` is 300).
    Number(f64),
    /// `"text"`
    String(Literal),
    /// `metric{a="b"} offset 5m @ 12`
    Vector(VectorSelector),
    /// `metric[5m]`: a selector and its window in milliseconds.
    Matrix {
        /// The selector, with its offset and `@`.
        selector: VectorSelector,
        range: DurationExpr,
    },
    /// `expr[1h:5m]`
    Subquery {
        /// What is evaluated at every inner step.
        expr: Box<Expr>,
        range: DurationExpr,
        /// The inner step; `None` means the default evaluation interval.
        step: Option<DurationExpr>,
        offset: Option<DurationExpr>,
        at: Option<At>,
    },
    /// `rate(x[5m])`; the parser has checked the arguments against the table of functions.
    Call {
        /// The function's name as in the table.
        name: &'static str,
        name_pos: Pos,
        args: Vec<Expr>,
    },
    /// `sum by (a) (x)`
    Aggregate {
        op: AggregateOp,
        expr: Box<Expr>,
        /// `topk`'s k, `quantile`'s q, `count_values`' label.
        param: Option<Box<Expr>>,
        /// The labels of `by` or `without`, as written.
        grouping: Vec<String>,
        /// Whether `grouping` is a `without`.
        without: bool,
    },
    /// `-x`, `+x`
    Unary { negative: bool, expr: Box<Expr> },
    /// `a + on (x) group_left (y) b - c`: a chain of operators. If one of them is `^`, all are.
    Binary {
        first: Box<Expr>,
        /// The operators with the operands after them; at least one.
        rest: Vec<Operation>,
    },
    /// `(x)`
    Paren(Box<Expr>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct VectorSelector {
    /// The position of the selector itself (without offset and `@`).
    pub pos: Pos,
    /// All matchers; a metric name before the braces becomes a `__name__` matcher at the front.
    pub matchers: Vec<LabelMatcher>,
    /// The metric name, if it was written before the braces or as a quoted string inside.
    pub metric_name: Option<Literal>,
    /// `offset`; may be negative.
    pub offset: Option<DurationExpr>,
    /// `@`.
    pub at: Option<At>,
    /// `anchored` or `smoothed`.
    pub edges: Option<Edges>,
}

impl VectorSelector {
    /// The matchers to apply to series.
    #[must_use]
    pub fn to_matchers(&self) -> Vec<Matcher> {
        self.matchers.iter().map(LabelMatcher::to_matcher).collect()
    }
}

/// The `@` modifier.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum At {
    /// `@ 1609746000.5`, in milliseconds.
    Ms(i64),
    /// `@ start()`
    Start,
    /// `@ end()`
    End,
}

/// A duration: a literal, or an expression over the query's `step()` and `range()`.
#[derive(Clone, Debug, PartialEq)]
pub enum DurationExpr {
    /// Milliseconds, with sign.
    Ms(i64),
    /// An expression to be evaluated once the query's start, end and step are known.
    Computed(Box<DurationNode>, Pos),
}

/// A node of a duration expression; leaves are in seconds, as numbers in PromQL are.
#[derive(Clone, Debug, PartialEq)]
pub enum DurationNode {
    /// A number or duration literal, in seconds.
    Seconds(f64),
    /// `step()`
    Step,
    /// `range()`
    Range,
    /// `-x`
    Negate(Box<DurationNode>),
    /// `x + y - z`, `* / % ^`: a chain as in [`ExprKind::Binary`].
    Binary(Box<DurationNode>, Vec<(BinaryOp, DurationNode)>),
    /// `min(x, y)`
    Min(Box<DurationNode>, Box<DurationNode>),
    /// `max(x, y)`
    Max(Box<DurationNode>, Box<DurationNode>),
    /// A duration in seconds that was written with a unit, such as `5m`. Only
    /// [`parse_with_notation`] produces this node.
    WithUnit(f64),
    /// `(x)`. Only [`parse_with_notation`] produces this node.
    Paren(Box<DurationNode>),
}
