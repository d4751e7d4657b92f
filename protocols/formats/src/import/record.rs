//! What the parsers of all formats share: the result of an attempt at one record, and its errors.

use crate::number;
use crate::prometheus_text::NAN_BITS;
use crate::sink::Rejection;
use m3_metric::quote::quote;
use m3_metric::{LabelError, Timestamp};

/// Editors put it before a file, so concatenated files have it before any line.
pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Characters of bad text that an error shows.
const SHOWN_CHARS: usize = 60;

/// What a reader needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Another call.
    More,
    /// More bytes, or to be told that there are none.
    NeedsInput,
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The record is not of the format.
    Malformed,
    /// The record is of the format, but its labels are invalid or over a limit.
    Rejected { samples: u64 },
    /// The input is truncated, or nothing after this place can be read.
    Corrupt,
    /// The input is ambiguous, of another format, or over a limit.
    Unsuitable,
}

impl ErrorKind {
    /// Whether the rest of the input is not read.
    #[must_use]
    pub const fn is_fatal(self) -> bool {
        matches!(self, Self::Corrupt | Self::Unsuitable)
    }
}

/// An error whose place the reader adds.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: ErrorKind,
    pub(super) why: String,
}

impl Fault {
    pub(super) fn malformed(why: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Malformed, why: why.into() }
    }

    pub(super) fn corrupt(why: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Corrupt, why: why.into() }
    }

    pub(super) fn unsuitable(why: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unsuitable, why: why.into() }
    }

    pub(super) fn rejected(samples: usize, why: &LabelError) -> Self {
        Self { kind: ErrorKind::Rejected { samples: samples as u64 }, why: why.to_string() }
    }
}

impl From<Rejection> for Fault {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Part(why) => Self::malformed(why),
            Rejection::Request(why) => Self::malformed(why.to_string()),
        }
    }
}

/// The result of an attempt at the record that a text begins with.
pub(super) enum Step {
    /// The record has this many bytes.
    Done(usize, Result<(), Fault>),
    /// The record's end has not arrived.
    Incomplete,
    /// The record can be read only with the text that follows it.
    Lookahead,
}

/// Passes the first line of `text` to `read`, without blanks around it.
pub(super) fn with_line(
    text: &[u8],
    is_last: bool,
    read: impl FnOnce(&str, bool) -> Result<(), Fault>,
) -> Step {
    let (len, has_end) = match memchr::memchr(b'\n', text) {
        Some(end) => (end + 1, true),
        None if is_last => (text.len(), false),
        None => return Step::Incomplete,
    };
    let line = &text[..len];
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line).trim_ascii();
    let line = std::str::from_utf8(line).map_err(|_| Fault::malformed("the text is not UTF-8"));
    Step::Done(len, line.and_then(|line| read(line, has_end)))
}

/// Reads a sample's value. Every NaN is the one that Prometheus stores.
pub(super) fn value_of(text: &[u8]) -> Option<f64> {
    number::parse(text).map(|value| if value.is_nan() { f64::from_bits(NAN_BITS) } else { value })
}

/// Whether storage can hold this time.
pub(super) fn is_storable(ms: i64) -> bool {
    Timestamp::from_ms(ms).is_some()
}

/// The beginning of `text` in quotes, for an error.
pub(super) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => quote(&text[..end]) + "...",
        None => quote(text),
    }
}
