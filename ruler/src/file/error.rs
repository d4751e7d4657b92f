//! What can be wrong with a rule file.

use std::fmt;

use m3_metric::promql_duration::BadDuration;
use m3_query::promql::ParseError;
use m3_yaml::ErrorKind;

use crate::limits::{ERROR_CHARS_MAX, INTERVAL_MS_MIN};

/// The errors of a text, at least one. Each is shown on its own line.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", .problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct FileError {
    pub problems: Vec<Problem>,
}

impl FileError {
    /// Whether the text exceeds a limit, and may be valid otherwise.
    #[must_use]
    pub fn is_limit(&self) -> bool {
        self.problems.iter().all(|problem| matches!(problem.reason, Reason::Limit { .. }))
    }
}

/// An error or a warning, and where it is.
#[derive(Clone, Debug, PartialEq)]
pub struct Problem {
    /// Counted from 1.
    pub line: usize,
    /// The group and rule, as in `group "node", rule 2 "Down"`. Empty outside of groups.
    pub place: String,
    pub reason: Reason,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.place.is_empty() { "" } else { ": " };
        let reason = self.reason.to_string();
        write!(f, "line {}: {}{separator}{reason:.ERROR_CHARS_MAX$}", self.line, self.place)
    }
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Reason {
    #[error("invalid YAML: {0}")]
    Yaml(String),
    #[error("exceeds the limit of {max} {what}")]
    Limit { what: &'static str, max: usize },
    #[error("{what} must be {expected}")]
    Expected { what: String, expected: &'static str },
    #[error("the key {0:?} appears twice")]
    RepeatedKey(String),
    #[error("unknown key {key:?}; expected one of: {known}")]
    UnknownKey { key: String, known: &'static str },
    #[error("{0} is missing or empty")]
    Missing(&'static str),
    #[error("set only one of {0}")]
    Conflict(&'static str),
    #[error("another group in this file has the same name")]
    RepeatedGroup,
    #[error("{key}: {source}; write a duration like 30s or 1h30m")]
    Duration { key: String, source: BadDuration },
    #[error("interval must be at least {INTERVAL_MS_MIN}ms")]
    ShortInterval,
    #[error("invalid expr: {}", .0.with_hint())]
    Expression(ParseError),
    #[error("invalid template in {name:?}: {message}")]
    Template { name: String, message: String },
    #[error("{0} is only allowed in alerting rules")]
    OnlyForAlerts(&'static str),
    #[error("{name:?} is not allowed as a name in {key}")]
    Name { key: String, name: String },
    #[error("{key} is not supported: {why}")]
    Unsupported { key: String, why: &'static str },
    #[error("{key} is a setting of {product} and is ignored")]
    Ignored { key: String, product: &'static str },
    #[error("only the first YAML document is read")]
    FurtherDocument,
}

impl Reason {
    pub(super) fn at(self, line: usize) -> Problem {
        Problem { line, place: String::new(), reason: self }
    }
}

impl From<m3_yaml::Error> for Problem {
    fn from(error: m3_yaml::Error) -> Self {
        let reason = match error.kind {
            ErrorKind::Syntax(reason) => Reason::Yaml(reason),
            ErrorKind::Limit { what, max } => Reason::Limit { what, max },
            ErrorKind::Expected { what, expected } => {
                Reason::Expected { what: what.into(), expected }
            }
            ErrorKind::RepeatedKey(key) => Reason::RepeatedKey(key),
        };
        reason.at(error.line)
    }
}
