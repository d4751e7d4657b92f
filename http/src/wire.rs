//! The HTTP/1.1 wire format: heads, targets, bodies. No I/O.
//!
//! Suggested reading order: [`head`], [`target`], [`body`], [`multipart`]; [`response`], for the
//! client.
//!
//! Always holds: a request whose end is ambiguous is rejected and its connection closed, so that a
//! proxy and this server cannot disagree about where the next request begins.
//!
//! Format: RFC 9110 and RFC 9112; multipart forms, RFC 7578.

pub mod body;
pub mod head;
pub mod multipart;
pub mod response;
pub mod target;

/// Why an HTTP request cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("malformed request: {0}")]
    BadRequest(&'static str),
    /// A `%` without two hexadecimal digits, or escapes that decode to invalid UTF-8.
    #[error("invalid URL escape \"{0}\"")]
    BadEscape(String),
    #[error("request headers too long: at most {limit} bytes, including the request line")]
    HeadTooLong { limit: usize },
    #[error("too many headers: at most {limit} are allowed")]
    TooManyHeaders { limit: usize },
    #[error("request body too large: at most {limit} bytes")]
    BodyTooLong { limit: usize },
    #[error("unknown method {0:?}")]
    UnknownMethod(String),
    #[error("unknown transfer coding {0:?}: only chunked is known")]
    UnknownCoding(String),
    #[error("unknown expectation {0:?}: only 100-continue is known")]
    UnknownExpectation(String),
    #[error("unsupported HTTP version: use 1.0 or 1.1")]
    Version,
}

impl WireError {
    /// The status code of the rejection.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::BadRequest(_) | Self::BadEscape(_) => 400,
            Self::HeadTooLong { .. } | Self::TooManyHeaders { .. } => 431,
            Self::BodyTooLong { .. } => 413,
            Self::UnknownMethod(_) | Self::UnknownCoding(_) => 501,
            Self::UnknownExpectation(_) => 417,
            Self::Version => 505,
        }
    }
}
