//! Decoding of write bodies, and the status and text that report a write's outcome.
//!
//! All formats share one entry point: the route names the [`m3_formats::Format`], and
//! [`BodyReader`] decodes the body into a [`m3_metric::WriteBatch`] with a decoder of
//! [`m3_formats`].
//!
//! Suggested reading order: [`reader`], [`negotiate`], [`tag_map`].

pub mod negotiate;
pub mod reader;
pub mod tag_map;

use m3_metric::WriteOutcome;
pub use reader::{Body, BodyReader};

/// The status code of a write with this outcome. If a retry can help any sample, it is one that
/// every client retries: 503 at the memory limit, otherwise 500. Failing that it is 429 if a limit
/// was reached, which some clients treat as final, or 400.
#[must_use]
pub const fn status_of(outcome: &WriteOutcome) -> u16 {
    if outcome.is_whole() {
        200
    } else if outcome.unavailable.count > 0 {
        503
    } else if outcome.retryable.count > 0 {
        500
    } else if outcome.exhausted.count > 0 {
        429
    } else {
        400
    }
}

/// M3's text for this outcome: counts and the last error of each class.
#[must_use]
pub fn text_of(outcome: &WriteOutcome) -> String {
    let WriteOutcome { bad, retryable, unavailable, exhausted, .. } = outcome;
    let mut parts = Vec::new();
    let count = outcome.retryable_count().saturating_add(exhausted.count);
    if count > 0 {
        let last = [unavailable, exhausted, retryable].into_iter().find_map(|c| c.last.as_deref());
        let last = last.unwrap_or_default();
        parts.push(format!("retryable_errors: count={count}, last={last}"));
    }

    if bad.count > 0 {
        let last = bad.last.as_deref().unwrap_or_default();
        parts.push(format!("bad_request_errors: count={}, last={last}", bad.count));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests;
