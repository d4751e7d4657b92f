//! The regular expressions in arguments and tag expressions. They have Go's syntax, as in M3.

use m3_metric::go_regex::{Captures, SyntaxError, compile_cost, translate};
use m3_metric::limits::PATTERNS_COST_MAX;
use regex::Regex;
use regex_syntax::hir::Hir;

/// An upper estimate of a compiled expression's memory for each unit of its cost.
const BYTES_PER_COST: usize = 100;

/// A unit of cost is about a microsecond, and a point of work about a nanosecond.
const WORK_PER_COST: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error("it exceeds the limit of {PATTERNS_COST_MAX} on the cost of patterns")]
    TooCostly,
    #[error("it is too large or nested too deeply")]
    TooLarge,
}

/// What it takes to compile expressions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost(pub(crate) usize);

impl Cost {
    /// With the cost of `pattern` added.
    pub(crate) fn plus(self, pattern: &str) -> Result<Self, PatternError> {
        match compile_cost(pattern).saturating_add(self.0 as u64) {
            cost if cost > PATTERNS_COST_MAX => Err(PatternError::TooCostly),
            cost => Ok(Self(cost as usize)),
        }
    }

    pub(crate) fn bytes(self) -> usize {
        self.0.saturating_mul(BYTES_PER_COST)
    }

    pub(crate) fn work(self) -> usize {
        self.0 * WORK_PER_COST
    }
}

/// The result is not anchored.
pub(crate) fn compile(pattern: &str, captures: Captures) -> Result<Regex, PatternError> {
    Regex::new(&translate(pattern, captures)?).map_err(|_| PatternError::TooLarge)
}

/// Compiles a pattern that must match the start of a text. [`parse`] must have accepted it, since a
/// pattern such as `a)(b` is valid only within parentheses.
pub(crate) fn compile_prefix(pattern: &str) -> Result<Regex, PatternError> {
    compile(&format!("^(?s:{pattern})"), Captures::Drop)
}

/// The syntax tree, which is much cheaper than a compiled expression.
pub(crate) fn parse(pattern: &str) -> Result<Hir, PatternError> {
    regex_syntax::parse(&translate(pattern, Captures::Drop)?).map_err(|_| PatternError::TooLarge)
}
