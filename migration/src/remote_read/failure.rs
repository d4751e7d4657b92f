//! Why a remote read has failed, and what may help.
//!
//! Servers agree on no status for a read that is too large: Prometheus and M3 respond 400, Mimir
//! 422, and proxies 413. So the text decides too.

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

    /// A response with a status other than 2xx.
    pub(super) fn of_status(status: u16, text: &str) -> Self {
        let (cause, advice) = match (status, Cause::of_text(text)) {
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
