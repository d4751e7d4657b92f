//! Parse errors, with Prometheus' texts.

use super::Pos;
use crate::error::QueryError;
use std::fmt;

/// The position of an error, as its message shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// Line and column, from 1; columns count bytes, as in Prometheus.
    At { line: u32, column: u32 },
    /// Unknown, because the text is empty.
    Unknown,
    /// None: the message concerns the whole parameter.
    Whole,
}

/// Why a text is not PromQL. Displayed as in Prometheus: `1:5: parse error: unclosed left
/// parenthesis`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}{message}")]
pub struct ParseError {
    /// The offending bytes.
    pub pos: Pos,
    /// The start of `pos` as line and column.
    pub place: Location,
    pub message: String,
    /// What to write instead, if the text looks like MetricsQL or has a variable of Grafana.
    pub hint: Option<String>,
}

impl ParseError {
    #[must_use]
    pub fn new(text: &str, pos: Pos, message: impl Into<String>) -> Self {
        let place = if text.is_empty() { Location::Unknown } else { location_of(text, pos.start) };
        Self { pos, place, message: message.into(), hint: None }
    }

    /// Prometheus' text, and then the hint.
    #[must_use]
    pub fn with_hint(&self) -> String {
        self.hint.as_ref().map_or_else(|| self.to_string(), |hint| format!("{self}; {hint}"))
    }

    /// An error about a whole parameter, shown without a position.
    #[must_use]
    pub fn whole(message: impl Into<String>) -> Self {
        Self { pos: Pos::default(), place: Location::Whole, message: message.into(), hint: None }
    }
}

fn location_of(text: &str, start: u32) -> Location {
    let before = &text.as_bytes()[..(start as usize).min(text.len())];
    let line_start = before.iter().rposition(|&b| b == b'\n').map_or(0, |at| at + 1);
    let line = 1 + before.iter().filter(|&&b| b == b'\n').count();
    Location::At { line: as_u32(line), column: as_u32(before.len() - line_start + 1) }
}

/// Converts a count, which the limit on the text's length keeps far below `u32::MAX`.
fn as_u32(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

/// The prefix of a parse error's text.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At { line, column } => write!(f, "{line}:{column}: parse error: "),
            Self::Unknown => f.write_str("unknown position: parse error: "),
            Self::Whole => Ok(()),
        }
    }
}

impl From<ParseError> for QueryError {
    fn from(error: ParseError) -> Self {
        Self::Parse(error.with_hint())
    }
}
