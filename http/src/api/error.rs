//! API errors: an [`ApiError`] has a message, and a kind that determines the status code.

use m3_formats::FormatError;
use m3_io::budget::Budget;
use m3_metric::{ErrorCode, StoragePolicy};

/// Seconds after which a client that was rejected at the memory limit may try again.
pub const NO_MEMORY_RETRY_S: u32 = 5;

/// The kinds of API errors, with Prometheus' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid: 400.
    BadData,
    /// The body cannot be decompressed: 400.
    Encoding,
    /// The query failed while it ran: 422.
    Execution,
    /// The client disconnected: 499.
    Canceled,
    /// The query timed out: 503, as in Prometheus.
    Timeout,
    /// An internal error: 500.
    Internal,
    /// Credentials are missing or wrong: 401.
    Unauthorized,
    /// The caller lacks a permission: 403.
    Forbidden,
    /// 404.
    NotFound,
    /// The resource exists already, or was changed concurrently: 409.
    Conflict,
    /// A query limit is reached, and a retry may succeed: 429.
    Exhausted,
    /// A temporary failure: 503, which every client retries.
    Unavailable,
    /// The content type or encoding is unknown: 415.
    Unsupported,
    /// The body is over the limit: 413.
    TooLarge,
    /// The path does not allow this method: 405.
    Method,
}

impl ErrorKind {
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::BadData | Self::Encoding => 400,
            Self::Execution => 422,
            Self::Canceled => 499,
            Self::Internal => 500,
            Self::Unauthorized => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::Conflict => 409,
            Self::Exhausted => 429,
            Self::Timeout | Self::Unavailable => 503,
            Self::Unsupported => 415,
            Self::TooLarge => 413,
            Self::Method => 405,
        }
    }

    /// Prometheus' `errorType`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Execution => "execution",
            Self::Canceled => "canceled",
            Self::Timeout => "timeout",
            Self::Internal => "internal",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::Exhausted => "too_many_requests",
            Self::Unavailable => "unavailable",
            Self::BadData
            | Self::Encoding
            | Self::Conflict
            | Self::Unsupported
            | Self::TooLarge
            | Self::Method => "bad_data",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({})", .kind.name())]
pub struct ApiError {
    pub kind: ErrorKind,
    /// The cause, where programs need more than the kind.
    pub code: ErrorCode,
    /// What was wrong and what would be right.
    pub message: String,
    /// For [`ErrorKind::Method`]: the methods that the path allows.
    pub allow: Option<&'static str>,
    /// Seconds after which a retry makes sense.
    pub retry_after_s: Option<u32>,
}

impl ApiError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let code = ErrorCode::Other;
        Self { kind, code, message: message.into(), allow: None, retry_after_s: None }
    }

    #[must_use]
    pub fn with_code(self, code: ErrorCode) -> Self {
        Self { code, ..self }
    }

    pub fn bad_data(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::BadData, message)
    }

    /// For a request with the header `Dry-Run` that would take effect nevertheless.
    #[must_use]
    pub fn no_dry_run() -> Self {
        Self::bad_data(
            "this endpoint has no dry run, and nothing was changed: remove the header Dry-Run to \
             make the change",
        )
    }

    /// An invalid parameter, with Prometheus' text.
    #[must_use]
    pub fn bad_parameter(name: &str, why: &str) -> Self {
        Self::bad_data(format!("invalid parameter \"{name}\": {why}"))
    }

    /// The error of an endpoint that cannot show only the series which a request may see.
    pub fn covers_all_series() -> Self {
        Self::bad_data(
            "this endpoint covers all series and cannot be restricted, but the request may see \
             only some of them: M3-Restrict-By-Tags-JSON, extra_label, extra_filters or \
             coordinator.query.restrictTags restricts it",
        )
    }

    pub fn execution(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Execution, message)
    }

    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Timeout, message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, message)
    }

    /// Not serving now; a retry may succeed after `retry_after_s` seconds.
    pub fn unavailable(message: impl Into<String>, retry_after_s: u32) -> Self {
        Self { retry_after_s: Some(retry_after_s), ..Self::new(ErrorKind::Unavailable, message) }
    }

    /// Rejects a write at the memory limit: 503 with `Retry-After`. `what` describes the write.
    #[must_use]
    pub fn no_memory(what: &str, budget: &Budget) -> Self {
        Self::unavailable(budget.rejection(what), NO_MEMORY_RETRY_S)
    }

    /// A limit is reached, and a retry may succeed: 429 with `Retry-After`.
    pub fn exhausted(message: impl Into<String>) -> Self {
        Self { retry_after_s: Some(NO_MEMORY_RETRY_S), ..Self::new(ErrorKind::Exhausted, message) }
    }

    /// No namespace has this storage policy, with M3's text.
    #[must_use]
    pub fn no_such_policy(policy: &StoragePolicy) -> Self {
        Self::bad_data(format!("could not find namespace for storage policy: {policy}"))
            .with_code(ErrorCode::NoPolicy)
    }
}

impl From<FormatError> for ApiError {
    fn from(error: FormatError) -> Self {
        let kind = match error {
            FormatError::Corrupt { .. } => ErrorKind::Encoding,
            _ if error.is_too_large() => ErrorKind::TooLarge,
            _ => ErrorKind::BadData,
        };
        Self::new(kind, error.to_string())
    }
}

#[cfg(test)]
mod tests;
