//! Rule filters, which select the series that a rule applies to: `app:nginx* zone:{a,b} env:!test`.
//!
//! All conditions have to hold, and a series without one of the labels never matches, not even
//! where the pattern is negated. [`Pattern`] says what patterns there are.
#![warn(clippy::arithmetic_side_effects)]

mod pattern;

pub(crate) use pattern::Candidates;
pub use pattern::{BadPattern, Pattern};

use m3_metric::Labels;
use std::fmt;
use std::str::FromStr;

/// Bytes of a filter's text.
pub const FILTER_BYTES_MAX: usize = 8192;

/// Conditions on labels, all of which have to hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    text: String,
    /// Sorted by label name, without duplicates, never empty.
    conditions: Vec<Condition>,
}

/// A condition on the value of one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub name: String,
    pub pattern: Pattern,
}

/// Why a series does not match a filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("the series has no label {name}")]
    Missing { name: String },
    #[error("{name} is {value:?}, which {pattern:?} does not match")]
    Differs { name: String, value: String, pattern: String },
}

impl Filter {
    /// Whether all conditions hold.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.first_failure(labels).is_none()
    }

    /// The first condition that does not hold, in the order of names.
    #[must_use]
    pub fn mismatch(&self, labels: &Labels) -> Option<Mismatch> {
        self.first_failure(labels).map(|(condition, value)| {
            let name = condition.name.clone();
            match value.map(str::to_owned) {
                None => Mismatch::Missing { name },
                Some(value) => {
                    Mismatch::Differs { name, value, pattern: condition.pattern.to_string() }
                }
            }
        })
    }

    /// Both sides are sorted by name, so one pass finds all labels.
    fn first_failure<'a>(&self, labels: &'a Labels) -> Option<(&Condition, Option<&'a str>)> {
        let mut rest = labels.iter();
        self.conditions.iter().find_map(|condition| {
            let reached = rest.find(|(name, _)| *name >= condition.name.as_str());
            let value = reached.filter(|(name, _)| *name == condition.name).map(|(_, value)| value);
            // The search may consume a label that the next condition needs, but only if this one
            // fails.
            let holds = value.is_some_and(|value| condition.pattern.matches(value));
            (!holds).then_some((condition, value))
        })
    }

    /// The conditions, sorted by label name.
    #[must_use]
    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }
}

/// Prints the original text.
impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Why a filter cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFilter {
    #[error("the filter is empty; `__name__:*` matches all metrics")]
    Empty,
    #[error("the filter has {0} bytes, at most {FILTER_BYTES_MAX}")]
    TooLong(usize),
    #[error("invalid filter {0}: expecting tag pattern pairs, as in app:nginx*")]
    NoPair(String),
    #[error(
        "invalid filter: duplicate tag {0} found; one pattern can have several values: {0}:{{a,b}}"
    )]
    Duplicate(String),
    #[error("invalid filter for tag {name}: {error}")]
    Pattern { name: String, error: BadPattern },
}

impl FromStr for Filter {
    type Err = BadFilter;

    fn from_str(text: &str) -> Result<Self, BadFilter> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(BadFilter::TooLong(text.len()));
        }

        let mut conditions = Vec::new();
        for word in text.split_whitespace() {
            let pair = word.split_once(':').filter(|(name, pattern)| {
                !name.is_empty() && !pattern.is_empty() && !pattern.contains(':')
            });
            let (name, pattern) = pair.ok_or_else(|| BadFilter::NoPair(word.to_owned()))?;
            let name = name.to_owned();
            match pattern.parse() {
                Ok(pattern) => conditions.push(Condition { name, pattern }),
                Err(error) => return Err(BadFilter::Pattern { name, error }),
            }
        }

        conditions.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some([first, _]) = conditions.array_windows().find(|[a, b]| a.name == b.name) {
            return Err(BadFilter::Duplicate(first.name.clone()));
        }
        if conditions.is_empty() {
            return Err(BadFilter::Empty);
        }

        Ok(Self { text: text.trim().to_owned(), conditions })
    }
}

#[cfg(test)]
mod tests;
