//! Why a template cannot be parsed or expanded.

use super::{DEPTH_MAX, ELSES_MAX, QUERIES_MAX, TEXT_BYTES_MAX, WIDTH_MAX, WORK_MAX};
use m3_metric::go_regex::{RegexError, TooExpensive};
use m3_metric::promql_duration::BadDuration;

/// A problem and its place. Lines count from the start of the template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: {name}:{line}: {problem}")]
pub struct TemplateError {
    pub name: String,
    pub line: usize,
    pub problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("{0}")]
    Syntax(String),
    #[error("each if, range, with, define and block needs exactly one {{{{end}}}}")]
    Unbalanced,
    #[error("break and continue are only allowed inside range")]
    OutsideRange,
    #[error("function {0:?} not defined")]
    UnknownFunction(String),
    #[error("undefined variable {0:?}")]
    UnknownVariable(String),
    #[error("template {0:?} not defined")]
    UnknownTemplate(String),
    #[error("template {0:?} is defined twice")]
    DefinedTwice(String),
    #[error("type {kind} has no field or method {name} that takes these arguments")]
    UnknownField { kind: &'static str, name: String },
    #[error("only functions and methods take arguments")]
    NotCallable,
    #[error("error calling {0}: {1}")]
    Call(&'static str, Box<Problem>),
    #[error("wrong number of arguments: expected {expected}, got {got}")]
    ArgumentCount { expected: usize, got: usize },
    #[error("expected {expected}, got {got}")]
    Type { expected: &'static str, got: &'static str },
    #[error("cannot compare {0} with {1}; use the same type, such as 1.0 for a float64")]
    Comparison(&'static str, &'static str),
    #[error("index {0} is out of range")]
    Index(i64),
    #[error("{0:?} is not a number")]
    Number(String),
    #[error("{0} is not a Unix time between the years 1678 and 2262")]
    Time(String),
    #[error("the vector has no elements; put the query into `with`")]
    EmptyVector,
    #[error(transparent)]
    Duration(#[from] BadDuration),
    #[error(transparent)]
    Regex(#[from] RegexError),
    #[error("{0}")]
    Query(String),
    #[error("the template or a text that it makes exceeds the limit of {TEXT_BYTES_MAX} bytes")]
    TooLong,
    #[error("nesting exceeds the limit of {DEPTH_MAX} levels")]
    TooDeep,
    #[error("the template exceeds the limit of {ELSES_MAX} times `else if` or `else with`")]
    TooManyElses,
    #[error("the template exceeds the limit of {QUERIES_MAX} different queries")]
    TooManyQueries,
    #[error("a width or precision exceeds the limit of {WIDTH_MAX}")]
    TooWide,
    #[error("the template exceeds the limit of {WORK_MAX} steps; loop over less data")]
    TooExpensive,
}

impl Problem {
    pub(crate) fn is_too_expensive(&self) -> bool {
        match self {
            Self::Call(_, inner) => inner.is_too_expensive(),
            other => *other == Self::TooExpensive,
        }
    }
}

impl From<TooExpensive> for Problem {
    fn from(_: TooExpensive) -> Self {
        Self::TooExpensive
    }
}
