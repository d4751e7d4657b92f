//! Why a remote read has failed, and what may help.
//!
//! Servers agree on no status for a read that is too large: Prometheus and M3 respond 400, Mimir
//! 422, and proxies 413. So the text decides too, unless the server states a code.

use m3_metric::ErrorCode;
use serde_json::Value;
use std::io;

/// Characters of a server's text that are shown.
const TEXT_CHARS_MAX: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The same request may succeed later.
    Transient,
    /// The server took too long. It may succeed later, and more likely with a shorter range.
    Slow,
    /// A shorter range may succeed.
    TooLarge,
    /// The stream has an unknown encoding, or a cut of it would go unnoticed.
    UnusableStream,
    /// The server has no such endpoint.
    UnknownPath,
    Permanent,
}

impl Cause {
    /// What a server's message says, if anything.
    pub(super) fn of_text(text: &str) -> Option<Self> {
        let text = text.to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
        if has(&["rate limit", "too many requests", "outstanding requests"]) {
            Some(Self::Transient)
        } else if has(&["deadline exceeded", "timeout", "timed out"]) {
            Some(Self::Slow)
        } else {
            has(&["limit", "exceed", "too many", "too large"]).then_some(Self::TooLarge)
        }
    }

    /// What the error of an m3ring node says, by its code and Prometheus' `errorType`.
    fn of_code(status: u16, code: ErrorCode, body: &str) -> Option<Self> {
        let document: Value = serde_json::from_str(body).unwrap_or_default();
        match (status, code) {
            // The import has validated its request, so it is a limit that rejects it.
            (400 | 422 | 429, ErrorCode::Other) => Some(Self::TooLarge),
            _ => (document["errorType"] == "timeout").then_some(Self::Slow),
        }
    }
}

#[derive(Debug)]
pub struct Failure {
    pub(super) cause: Cause,
    pub(super) why: String,
}

impl Failure {
    pub(super) fn new(cause: Cause, why: impl Into<String>) -> Self {
        Self { cause, why: why.into() }
    }

    /// A response with a status other than 2xx. `code` is its header [`ErrorCode::HEADER`].
    pub(super) fn of_status(status: u16, code: Option<&str>, text: &str) -> Self {
        let stated = match code {
            Some(_) => Cause::of_code(status, ErrorCode::of_response(code, text), text),
            None => Cause::of_text(text),
        };

        let (cause, advice) = match (status, stated) {
            (300..=399, _) => (Cause::Permanent, ". Name the URL that it redirects to"),
            (401 | 403, _) => (
                Cause::Permanent,
                ". Set M3RING_SOURCE_TOKEN, or M3RING_SOURCE_USER and M3RING_SOURCE_PASSWORD; name \
                 a tenant with --source-header 'X-Scope-OrgID: TENANT'",
            ),
            (404 | 405 | 501, _) => (Cause::UnknownPath, ""),
            (413, _) => (Cause::TooLarge, ""),
            (408 | 504, _) => (Cause::Slow, ""),
            // M3 also limits what all queries of the last seconds have read.
            (429, Some(Cause::TooLarge)) => (Cause::Slow, ""),
            (429, _) => (Cause::Transient, ""),
            (_, Some(cause)) => (cause, ""),
            (500.., None) => (Cause::Transient, ""),
            (_, None) => (Cause::Permanent, ""),
        };
        Self::new(cause, format!("it responds {status} {:?}{advice}", one_line(text)))
    }

    /// A request without a response.
    pub(super) fn of_request(error: &ureq::Error) -> Self {
        use ureq::{Error, Timeout};
        match error {
            Error::Timeout(Timeout::Connect | Timeout::Resolve) => {
                Self::new(Cause::Transient, error.to_string())
            }
            Error::Timeout(_) => Self::new(Cause::Slow, error.to_string()),
            // This is how TLS reports a certificate that is not trusted.
            Error::Io(inner) if inner.kind() != io::ErrorKind::InvalidData => {
                Self::new(Cause::Transient, inner.to_string())
            }
            Error::Io(_) | Error::Rustls(_) => {
                let advice = "For a private authority, set M3RING_SOURCE_CA_FILE";
                Self::new(Cause::Permanent, format!("{error}. {advice}"))
            }
            _ => Self::new(Cause::Transient, error.to_string()),
        }
    }

    pub(super) fn of_body(error: &io::Error) -> Self {
        Self::new(Cause::Transient, format!("the response breaks off: {error}"))
    }
}

/// The beginning of a server's text, without what would control a terminal.
pub(super) fn one_line(text: &str) -> String {
    let shown = |c: char| if c.is_control() { ' ' } else { c };
    text.trim().chars().take(TEXT_CHARS_MAX).map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_a_node_are_told_apart_without_their_texts() {
        let cause = |status, code, kind: &str| {
            let body = format!(r#"{{"errorType":"{kind}","error":"a limit, a timeout"}}"#);
            Failure::of_status(status, Some(code), &body).cause
        };

        assert_eq!(cause(400, "other", "bad_data"), Cause::TooLarge);
        assert_eq!(cause(400, "no_policy", "bad_data"), Cause::Permanent);
        assert_eq!(cause(429, "other", "too_many_requests"), Cause::Slow);
        assert_eq!(cause(503, "other", "timeout"), Cause::Slow);
        assert_eq!(cause(503, "other", "unavailable"), Cause::Transient);
    }
}
