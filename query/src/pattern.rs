//! Regular expressions in queries, compiled.
//!
//! Always holds: a pattern must match the whole text, and `.` matches a newline.

use m3_metric::go_regex::{Anchor, Captures, Regex, RegexError};
use m3_metric::{MatchOp, Matcher};

/// A pattern with more wildcards may be too large to compile.
const SIMPLE_DOTS_MAX: usize = 64;

/// An invalid regular expression, with Go's error text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {0}")]
pub struct PatternError(pub RegexError);

/// Compiles a pattern in Go's syntax, for matchers and `label_replace`.
pub fn compile(pattern: &str, captures: Captures) -> Result<Regex, PatternError> {
    Regex::new(pattern, Anchor::Whole, captures).map_err(PatternError)
}

/// Whether a matcher holds for a label that is absent.
pub fn matches_empty(matcher: &Matcher) -> Result<bool, PatternError> {
    Ok(match matcher.op {
        MatchOp::Equal => matcher.value.is_empty(),
        MatchOp::NotEqual => !matcher.value.is_empty(),
        MatchOp::Regex => pattern_matches_empty(&matcher.value)?,
        MatchOp::NotRegex => !pattern_matches_empty(&matcher.value)?,
    })
}

fn pattern_matches_empty(pattern: &str) -> Result<bool, PatternError> {
    // Compiling a pattern takes longer than the rest of a small query.
    let compiled = || Ok(compile(pattern, Captures::Drop)?.is_match_unlimited(""));
    simple_matches_empty(pattern).map_or_else(compiled, Ok)
}

/// Whether a pattern of words, `.`, `.*`, `.+`, alternatives and groups without nesting matches the
/// empty text. `None` for any other pattern, which may be invalid.
fn simple_matches_empty(pattern: &str) -> Option<bool> {
    // Whether an earlier alternative matches, and whether this one does so far.
    let mut any = false;
    let mut this = true;
    let mut outside = None;
    let mut dots = 0;
    let mut bytes = pattern.bytes().peekable();

    while let Some(byte) = bytes.next() {
        match byte {
            b'|' => (any, this) = (any || this, true),
            b'(' if outside.is_none() => (outside, any, this) = (Some((any, this)), false, true),
            b')' => (any, this) = outside.take().map(|out| (out.0, out.1 && (any || this)))?,
            b'.' if dots < SIMPLE_DOTS_MAX => {
                dots += 1;
                this &= bytes.next_if(|next| matches!(next, b'*' | b'+')) == Some(b'*');
            }
            b'\\' => this = bytes.next().filter(|next| br".-/|\".contains(next)).map(|_| false)?,
            b'.' | b'+' | b'*' | b'?' | b'(' | b'[' | b'{' | b'^' | b'$' => return None,
            _ => this = false,
        }
    }

    outside.is_none().then_some(any || this)
}

#[cfg(test)]
mod tests;
