//! Parses targets. The language is the union of M3's and graphite-web's.
//!
//! `parser` reads the text and turns pipes into nested calls. `resolve` then fills in the variables
//! of templates, which are written after the paths that use them, and parses the paths. So the tree
//! contains neither pipes nor templates, and its depth is at most [`DEPTH_MAX`].

mod parser;
mod resolve;
mod words;

use crate::glob::{self, Glob};
use m3_metric::limits::{PATTERNS_COST_MAX, QUERY_BYTES_MAX, QUERY_SELECTORS_MAX};
use std::fmt;

pub use words::first_path;

/// Applies both before and after variables are filled in.
pub const TARGET_BYTES_MAX: usize = QUERY_BYTES_MAX;
/// Levels of calls. Each pipe adds one.
pub const DEPTH_MAX: usize = 64;
pub const PATHS_MAX: usize = QUERY_SELECTORS_MAX;
/// Variables that are defined at one place of a target.
pub const VARIABLES_MAX: usize = 100;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// M3's `compileEscapeAllNotOnlyQuotes`: in a string, a backslash is kept only before a digit.
    /// Otherwise it is dropped only before the string's own quote.
    pub escape_all: bool,
    /// The request's `template[name]=value`, which override the arguments of `template()`.
    pub template: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// Where it starts in the target, in characters from 1.
    pub position: usize,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    Path(Glob),
    Call(Call),
    /// May be infinite, but is never NaN.
    Number(f64),
    Text(String),
    Bool(bool),
    None,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub name: String,
    /// In the order in which they were written.
    pub args: Vec<Argument>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Argument {
    pub name: Option<String>,
    pub value: Expr,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {position}: {problem}")]
pub struct SyntaxError {
    /// In characters, from 1.
    pub position: usize,
    pub problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("expected {expected}, but found {found:?}")]
    Unexpected { expected: &'static str, found: char },
    #[error("expected {expected}, but the target ends")]
    UnexpectedEnd { expected: &'static str },
    #[error("the string is not closed; end it with {quote}")]
    UnclosedString { quote: char },
    #[error("expected a path or a function call, but found a constant")]
    NotSeries,
    #[error(transparent)]
    Glob(glob::Problem),
    #[error("a tag after a path must have the form ;tag=value")]
    Tag,
    #[error("the value of a template's variable must be a string or a number")]
    VariableValue,
    #[error(
        "template() needs a target and values for its variables, as in template(a.$1, \"b\") \
         or in the parameter template[1]=b"
    )]
    NoVariables,
    #[error("the target exceeds the limit of {TARGET_BYTES_MAX} bytes")]
    TooLong,
    #[error("nested calls and pipes exceed the limit of {DEPTH_MAX} levels")]
    TooDeep,
    #[error("the target exceeds the limit of {PATHS_MAX} paths")]
    TooManyPaths,
    #[error("the template exceeds the limit of {VARIABLES_MAX} variables")]
    TooManyVariables,
    #[error("the target exceeds the limit of {PATTERNS_COST_MAX} on the cost of patterns")]
    TooComplex,
}

impl Problem {
    fn at(self, position: usize) -> SyntaxError {
        SyntaxError { position, problem: self }
    }
}

/// Parses a target. The result is a path or a call.
pub fn parse(target: &str, options: &Options) -> Result<Expr, SyntaxError> {
    if target.len() > TARGET_BYTES_MAX {
        return Err(Problem::TooLong.at(1));
    }
    resolve::resolve(&parser::parse(target, options.escape_all)?, &options.template)
}

/// Writes the expression as a target, without spaces.
impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Path(glob) => write!(f, "{glob}"),
            Kind::Number(number) => write!(f, "{number}"),
            Kind::Text(text) if text.contains('\'') => {
                write!(f, "\"{}\"", text.replace('"', "\\\""))
            }
            Kind::Text(text) => write!(f, "'{text}'"),
            Kind::Bool(value) => write!(f, "{value}"),
            Kind::None => f.write_str("None"),
            Kind::Call(call) => {
                write!(f, "{}(", call.name)?;
                for (index, Argument { name, value }) in call.args.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    match name {
                        Some(name) => write!(f, "{name}={value}")?,
                        None => write!(f, "{value}")?,
                    }
                }
                f.write_str(")")
            }
        }
    }
}

#[cfg(test)]
mod tests;
