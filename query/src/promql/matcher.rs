//! Matchers as they are written, whose texts need not be UTF-8.

use crate::literal::Literal;
use m3_metric::{MatchOp, Matcher};
use std::fmt;

/// A matcher as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelMatcher {
    pub op: MatchOp,
    pub name: Literal,
    /// The value or the pattern; a pattern is always UTF-8.
    pub value: Literal,
}

impl LabelMatcher {
    /// The matcher to apply to series. A name or value that is not UTF-8 becomes a matcher on the
    /// empty label name, which no series has: it equals no value and differs from all.
    #[must_use]
    pub fn to_matcher(&self) -> Matcher {
        let is_text = self.name.as_str().is_some() && self.value.as_str().is_some();
        let name = if is_text { self.name.as_label() } else { "" };
        let value = self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned);
        Matcher::new(self.op, name, value)
    }
}

impl fmt::Display for LabelMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.name, self.op.symbol(), self.value.quoted())
    }
}
