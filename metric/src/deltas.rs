//! How deltas are stored (decision 0073).
//!
//! A series of deltas has the label [`TEMPORALITY`](crate::labels::TEMPORALITY). The nanoseconds
//! of a point within its millisecond identify the export that it came with, and
//! [`Details::start_ms`](crate::Details::start_ms) has the length of its interval. Unlike the
//! start, the length is the same for all points, and so takes no space.

use crate::labels::{DELTA, TEMPORALITY};
use crate::time::NS_PER_MS;
use crate::{Histogram, MatchOp, Matcher, Span, Timestamp};

/// Senders omit intervals without events, so a series without points counts as zero for this long.
pub const IDLE_MAX: Span = Span::from_s(3 * 3600);
/// The stored interval of a point without a start, or whose start is its time.
pub const INSTANT_MS: i64 = 1;
/// A stored start up to this is a length of about a year. A later one is a time, which remote write
/// may deliver.
const INTERVAL_MAX_MS: i64 = 1 << 35;
/// An interval within 1/N of whole seconds is taken for those, since timers jitter.
const JITTER_PART: i64 = 100;

/// One writer's point. Reads add up the points of a millisecond.
#[derive(Clone, Debug, PartialEq)]
pub struct DeltaPoint {
    pub time: Timestamp,
    /// As it is stored.
    pub start_ms: i64,
    /// Meaningless for a native histogram.
    pub value: f64,
    pub histogram: Option<Histogram>,
}

/// Matches the series of deltas.
#[must_use]
pub fn matcher() -> Matcher {
    Matcher::new(MatchOp::Equal, TEMPORALITY, DELTA)
}

/// The nanoseconds by which a point is after its millisecond. They are zero for the sum of a
/// millisecond, which an import has delivered, and for nearly all samples that are no deltas.
#[must_use]
#[inline]
pub const fn export_of(time: Timestamp) -> i64 {
    time.0.rem_euclid(NS_PER_MS)
}

/// What is stored as the start of a point that counts from `start_ms`, or from an unknown time if
/// that is zero.
#[must_use]
pub fn stored_interval_ms(start_ms: i64, time_ms: i64) -> i64 {
    let exact_ms = time_ms.saturating_sub(start_ms);
    if start_ms <= 0 || !(INSTANT_MS..INTERVAL_MAX_MS - 1000).contains(&exact_ms) {
        return INSTANT_MS;
    }

    let rounded_ms = (exact_ms + 500) / 1000 * 1000;
    if (rounded_ms - exact_ms).abs() * JITTER_PART <= exact_ms { rounded_ms } else { exact_ms }
}

/// Whether a stored start is the length of a delta's interval.
#[must_use]
pub const fn is_interval(start_ms: i64) -> bool {
    0 < start_ms && start_ms < INTERVAL_MAX_MS
}

/// The length of a point's interval by its stored start. Zero for a point without one, which was
/// imported or stored by an earlier release.
#[must_use]
pub fn interval_ms(start_ms: i64, time_ms: i64) -> i64 {
    match start_ms {
        ..=0 => 0,
        _ if is_interval(start_ms) => start_ms,
        _ => stored_interval_ms(start_ms, time_ms),
    }
}

/// The millisecond that decides to which window of downsampling a point belongs. A point at the
/// end of a window has counted the time before. One without an interval stays in the next window,
/// where earlier releases have added it up.
#[must_use]
pub const fn counted_ms(start_ms: i64, time_ms: i64) -> i64 {
    if is_interval(start_ms) { time_ms.saturating_sub(1) } else { time_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn an_interval_is_stored_without_its_jitter() {
        let stored = |length_ms| stored_interval_ms(NOW_MS - length_ms, NOW_MS);
        assert_eq!([59_997, 60_020, 1003].map(stored), [60_000, 60_000, 1000]);
        assert_eq!([250, 1500, 7300].map(stored), [250, 1500, 7300]);
        assert_eq!([0, -5, NOW_MS, NOW_MS - 1].map(stored), [INSTANT_MS; 4]);
    }

    #[test]
    fn a_start_may_be_a_length_or_a_time() {
        let starts = [0, 60_000, NOW_MS - 30_000];
        assert_eq!(starts.map(|start_ms| interval_ms(start_ms, NOW_MS)), [0, 60_000, 30_000]);
    }
}
