//! Reads the header `Retry-After` (RFC 9110, section 10.2.3).

use jiff::fmt::rfc2822::DateTimeParser;
use std::time::Duration;

/// The pause that `Retry-After` asks for at `now_ns`, by seconds or by a date.
#[must_use]
pub fn retry_after(text: &str, now_ns: i64) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = DateTimeParser::new().parse_timestamp(text).ok()?;
    u64::try_from(until.as_nanosecond() - i128::from(now_ns)).ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::{Duration, retry_after};

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let pause = |text| retry_after(text, 1_700_000_000 * 1_000_000_000);
        assert_eq!(pause("7"), Some(Duration::from_secs(7)));
        assert_eq!(pause("Tue, 14 Nov 2023 22:13:30 GMT"), Some(Duration::from_secs(10)));
        assert_eq!(pause("Tue, 14 Nov 2023 22:13:00 GMT"), None);
        assert_eq!(pause("soon"), None);
    }
}
