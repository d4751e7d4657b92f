//! Timestamps as text: Unix seconds with a fraction, RFC 3339, Prometheus' extreme literals, `now`.
#![warn(clippy::arithmetic_side_effects)]

use m3_formats::time::parse_rfc3339;
use m3_metric::Timestamp;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};

/// Prometheus' minimum time as its clients write it.
pub const MIN_LITERAL: &str = "-292273086-05-16T16:47:06Z";
/// Prometheus' maximum time as its clients write it.
pub const MAX_LITERAL: &str = "292277025-08-18T07:12:54.999999999Z";

/// Parses a timestamp into milliseconds since the epoch, clamped to [`TIME_MS_MIN`] and
/// [`TIME_MS_MAX`]. `None` if the text is not a timestamp.
#[must_use]
pub fn parse_ms(text: &str, now: Timestamp) -> Option<i64> {
    match text {
        MIN_LITERAL => return Some(TIME_MS_MIN),
        MAX_LITERAL => return Some(TIME_MS_MAX),
        "now" => return Some(now.to_ms()),
        _ => {}
    }

    if let Ok(seconds) = text.parse::<f64>() {
        if !seconds.is_finite() {
            return None;
        }
        // The number is split first: the product of a large number would lose its milliseconds.
        let whole = seconds.trunc();
        let ms = (whole * 1000.0) + ((seconds - whole) * 1000.0).round();
        #[allow(clippy::cast_possible_truncation, reason = "casts of floats saturate")]
        return Some((ms as i64).clamp(TIME_MS_MIN, TIME_MS_MAX));
    }

    parse_rfc3339(text)
        .map(|ns| ns.div_euclid(1_000_000))
        .map(|ms| i64::try_from(ms).unwrap_or(i64::MAX).clamp(TIME_MS_MIN, TIME_MS_MAX))
}

#[cfg(test)]
mod tests;
