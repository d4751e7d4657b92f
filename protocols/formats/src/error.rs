//! Errors that reject a whole request body. Their texts are sent to the client.

use crate::json_write::JsonWriteError;
use std::borrow::Cow;

/// Why a request body cannot be decoded. None of its samples are stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// Decompression failed. `why` is the decompressor's message, if it has one.
    #[error("{encoding}: corrupt input{}", suffix(": ", .why.as_ref()))]
    Corrupt { encoding: &'static str, why: Option<String> },
    #[error("request body too large: {bytes} bytes, at most {limit}")]
    BodyTooLarge { bytes: usize, limit: usize },
    /// `bytes` is a lower bound, or `None` if decompression stopped at the limit.
    #[error("decompressed body too large: {}", size_over(*.bytes, *.limit))]
    ContentTooLarge { bytes: Option<usize>, limit: usize },
    #[error("JSON document too large: {bytes} bytes, at most {limit}; {hint}")]
    JsonTooLarge { bytes: usize, limit: usize, hint: &'static str },
    /// `part` names one element of the request, with its article.
    #[error("{part} of {bytes} bytes: at most {limit}")]
    PartTooLarge { part: &'static str, bytes: usize, limit: usize },
    #[error(
        "the labels of all series of the request take more than {limit} bytes: send fewer samples \
         at once"
    )]
    LabelsTooLarge { limit: usize },
    #[error("the histograms of the request take too much memory: send fewer at once")]
    HistogramsTooLarge,
    #[error("too many {what}: at most {limit}")]
    TooMany { what: &'static str, limit: usize },
    /// `at` is the offset in the decompressed body, if known.
    #[error("malformed {message}: {why}{}", suffix(" at byte ", *.at))]
    Message { message: &'static str, why: Cow<'static, str>, at: Option<usize> },
    /// Lines are numbered from 1.
    #[error("line {line}: {why}")]
    Line { line: u64, why: Cow<'static, str> },
    #[error("invalid precision {0:?} (use n, ns, u, us, ms, s, m or h)")]
    Precision(String),
    #[error("a series is too long to be fingerprinted")]
    SeriesTooLong,
    #[error(transparent)]
    JsonWrite(#[from] JsonWriteError),
}

impl FormatError {
    /// Whether the request exceeds a limit, so that a smaller one would be accepted.
    #[must_use]
    pub const fn is_too_large(&self) -> bool {
        matches!(
            self,
            Self::BodyTooLarge { .. }
                | Self::ContentTooLarge { .. }
                | Self::JsonTooLarge { .. }
                | Self::PartTooLarge { .. }
                | Self::LabelsTooLarge { .. }
                | Self::HistogramsTooLarge
                | Self::TooMany { .. }
        )
    }
}

fn suffix(separator: &str, detail: Option<impl std::fmt::Display>) -> String {
    detail.map(|detail| format!("{separator}{detail}")).unwrap_or_default()
}

fn size_over(bytes: Option<usize>, limit: usize) -> String {
    match bytes {
        Some(bytes) => format!("{bytes} bytes, at most {limit}"),
        None => format!("at most {limit} bytes"),
    }
}
