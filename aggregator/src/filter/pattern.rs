//! M3's patterns for the values of labels.
//!
//! | pattern | matches |
//! |---|---|
//! | `nginx` | that value |
//! | `*` | every value |
//! | `nginx*`, `*nginx`, `ngi*x` | what begins so, ends so, or both |
//! | `*gin*` | what contains it; it can have no other special character |
//! | `?` | any byte |
//! | `[a-z0-9]`, `[abc]`, `[!abc]` | a byte in these ranges, one of these, none of these |
//! | `{abc,de}` | one of these texts; of several that fit, the longest |
//! | `!` in front | what the rest does not match |
//!
//! `*` in any other position is rejected, as in M3.
#![warn(clippy::arithmetic_side_effects)]

use std::fmt;
use std::str::FromStr;

/// A pattern for one label's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    text: String,
    is_negated: bool,
    shape: Shape,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Shape {
    Any,
    Contains(String),
    Whole(Vec<Piece>),
    /// A prefix and a suffix. They may overlap in a value, as in M3.
    Ends(Vec<Piece>, Vec<Piece>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    AnyByte,
    /// First and last byte of each range.
    Bytes {
        ranges: Vec<(u8, u8)>,
        is_negated: bool,
    },
    OneOf(Vec<String>),
}

/// The values that a pattern can match at most, for indexing rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Candidates<'a> {
    /// Only these values.
    Values(Vec<&'a str>),
    /// Only values with this prefix.
    Prefix(&'a str),
    Any,
}

const INVALID: &str = "invalid filter pattern defined";

/// Why a pattern cannot be parsed. Each variant holds the pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPattern {
    #[error(
        "{INVALID}: {0:?}: * may appear once, or at the beginning and at the end: a*, *a, a*b, *a*"
    )]
    Stars(String),
    #[error("{INVALID}: {0:?}: a pattern between two * cannot contain ?, [ or {{")]
    Nested(String),
    /// A bracket is empty or unclosed, or a range descends.
    #[error("{INVALID}: {0:?}: brackets are [a-z], [abc], [!abc] and {{one,two}}")]
    Bracket(String),
    #[error("{INVALID}: {0:?}: it is empty; * matches every value")]
    Empty(String),
}

impl FromStr for Pattern {
    type Err = BadPattern;

    fn from_str(text: &str) -> Result<Self, BadPattern> {
        let (is_negated, rest) = text.strip_prefix('!').map_or((false, text), |rest| (true, rest));
        if rest.is_empty() {
            return Err(BadPattern::Empty(text.to_owned()));
        }

        let read = |part| pieces(part).ok_or_else(|| BadPattern::Bracket(text.to_owned()));
        let mut parts = rest.split('*');

        let shape = match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(whole), None, ..) => Shape::Whole(read(whole)?),
            (Some(""), Some(""), None, _) => Shape::Any,
            (Some(start), Some(end), None, _) => Shape::Ends(read(start)?, read(end)?),
            (Some(""), Some(inner), Some(""), None) if !inner.is_empty() => {
                if inner.contains(['?', '[', '{']) {
                    return Err(BadPattern::Nested(text.to_owned()));
                }
                Shape::Contains(inner.to_owned())
            }
            _ => return Err(BadPattern::Stars(text.to_owned())),
        };
        Ok(Self { text: text.to_owned(), is_negated, shape })
    }
}

/// Prints the original text.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Pattern {
    #[must_use]
    pub fn matches(&self, value: &str) -> bool {
        let matches = match &self.shape {
            Shape::Any => true,
            Shape::Contains(inner) => value.contains(inner.as_str()),
            Shape::Whole(pieces) => after(pieces, value.as_bytes()).is_some_and(<[u8]>::is_empty),
            Shape::Ends(start, end) => {
                after(start, value.as_bytes()).is_some() && before(end, value.as_bytes()).is_some()
            }
        };
        matches != self.is_negated
    }

    pub(crate) fn reach(&self) -> Candidates<'_> {
        match &self.shape {
            _ if self.is_negated => Candidates::Any,
            Shape::Whole(pieces) => match pieces.as_slice() {
                [Piece::Text(text)] => Candidates::Values(vec![text]),
                [Piece::OneOf(texts)] => {
                    Candidates::Values(texts.iter().map(String::as_str).collect())
                }
                [Piece::Text(text), ..] => Candidates::Prefix(text),
                _ => Candidates::Any,
            },
            Shape::Ends(start, _) => match start.as_slice() {
                [Piece::Text(text), ..] => Candidates::Prefix(text),
                _ => Candidates::Any,
            },
            Shape::Any | Shape::Contains(_) => Candidates::Any,
        }
    }
}

/// The rest of `value` after `pieces`, if it begins with them.
fn after<'a>(pieces: &[Piece], value: &'a [u8]) -> Option<&'a [u8]> {
    pieces.iter().try_fold(value, |rest, piece| match piece {
        Piece::Text(text) => rest.strip_prefix(text.as_bytes()),
        Piece::OneOf(texts) => {
            let fits = |text: &&String| rest.starts_with(text.as_bytes());
            let longest = texts.iter().filter(fits).max_by_key(|text| text.len())?;
            rest.strip_prefix(longest.as_bytes())
        }
        _ => rest.split_first().filter(|(byte, _)| piece.has(**byte)).map(|(_, rest)| rest),
    })
}

/// What is left of `value` in front of `pieces`, if it ends with them.
fn before<'a>(pieces: &[Piece], value: &'a [u8]) -> Option<&'a [u8]> {
    pieces.iter().rev().try_fold(value, |rest, piece| match piece {
        Piece::Text(text) => rest.strip_suffix(text.as_bytes()),
        Piece::OneOf(texts) => {
            let fits = |text: &&String| rest.ends_with(text.as_bytes());
            let longest = texts.iter().filter(fits).max_by_key(|text| text.len())?;
            rest.strip_suffix(longest.as_bytes())
        }
        _ => rest.split_last().filter(|(byte, _)| piece.has(**byte)).map(|(_, rest)| rest),
    })
}

impl Piece {
    /// Whether a piece for a single byte matches `byte`.
    fn has(&self, byte: u8) -> bool {
        match self {
            Self::Bytes { ranges, is_negated } => {
                ranges.iter().any(|(first, last)| (*first..=*last).contains(&byte)) != *is_negated
            }
            _ => true,
        }
    }
}

/// Splits a pattern without `*` at its brackets. `None` if a bracket is invalid.
fn pieces(text: &str) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut rest = text;

    while let Some(special) = rest.find(['?', '[', '{']) {
        let (plain, from) = rest.split_at(special);
        if !plain.is_empty() {
            pieces.push(Piece::Text(plain.to_owned()));
        }

        let (piece, behind) = if let Some(behind) = from.strip_prefix('?') {
            (Piece::AnyByte, behind)
        } else if let Some(behind) = from.strip_prefix('[') {
            let (inner, behind) = behind.split_once(']')?;
            (bytes(inner)?, behind)
        } else {
            let (inner, behind) = from.strip_prefix('{')?.split_once('}')?;
            let texts: Vec<_> =
                inner.split(',').filter(|text| !text.is_empty()).map(str::to_owned).collect();
            (Piece::OneOf(Some(texts).filter(|texts| !texts.is_empty())?), behind)
        };
        pieces.push(piece);
        rest = behind;
    }

    if !rest.is_empty() {
        pieces.push(Piece::Text(rest.to_owned()));
    }
    Some(pieces)
}

/// Parses the text between `[` and `]`: either ranges or single bytes.
fn bytes(inner: &str) -> Option<Piece> {
    let (is_negated, inner) = inner.strip_prefix('!').map_or((false, inner), |rest| (true, rest));
    if inner.is_empty() {
        return None;
    }

    let inner = inner.as_bytes();
    let ranges = if inner.get(1) == Some(&b'-') {
        let range = |part: &[u8]| match part {
            [first, b'-', last] if first <= last => Some((*first, *last)),
            _ => None,
        };
        inner.chunks(3).map(range).collect::<Option<Vec<_>>>()?
    } else {
        inner.iter().map(|byte| (*byte, *byte)).collect()
    };
    Some(Piece::Bytes { ranges, is_negated })
}
