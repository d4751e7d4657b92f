//! How OTLP deltas are stored (decision 0073).
//!
//! A series of deltas has the label [`TEMPORALITY`](crate::labels::TEMPORALITY). The nanoseconds
//! within the millisecond of a point's timestamp identify the export that the point came with, so
//! points of different writers do not overwrite each other.
//! [`Details::start_ms`](crate::Details::start_ms) holds the length of the point's interval instead
//! of its start. The length is usually the same for all points, and so compresses to nothing.

use crate::labels::{DELTA, TEMPORALITY};
use crate::time::NS_PER_MS;
use crate::{Histogram, MatchOp, Matcher, Span, Timestamp};

/// After its last point, a series of deltas counts as zero for this long instead of absent, since
/// senders omit intervals without events.
pub const IDLE_MAX: Span = Span::from_s(3 * 3600);
/// The interval that is stored for a point without a start time, or whose start equals its time.
pub const INSTANT_MS: i64 = 1;
/// A stored `start_ms` below this value (about a year) is the length of an interval. A higher value
/// is a start time since the epoch, which remote write may deliver.
const INTERVAL_MAX_MS: i64 = 1 << 35;
/// An interval within 1% of a whole number of seconds is rounded to that number, since timers
/// jitter.
const JITTER_PART: i64 = 100;

/// One writer's point. Reads add up the points of a millisecond.
#[derive(Clone, Debug, PartialEq)]
pub struct DeltaPoint {
    pub time: Timestamp,
    /// The point's `start_ms` as it is stored: usually the length of its interval.
    pub start_ms: i64,
    /// Meaningless for a native histogram.
    pub value: f64,
    pub histogram: Option<Histogram>,
}

/// Matches the series that store OTLP metrics of delta temporality.
#[must_use]
pub fn matcher() -> Matcher {
    Matcher::new(MatchOp::Equal, TEMPORALITY, DELTA)
}

/// The nanoseconds of `time` within its millisecond. In the timestamp of an OTLP delta point they
/// identify the request that the point came with, so that points of different senders do not
/// overwrite each other. They are zero for an imported sum of all deltas of a millisecond, and for
/// nearly all samples that are not deltas.
#[must_use]
#[inline]
pub const fn export_of(time: Timestamp) -> i64 {
    time.0.rem_euclid(NS_PER_MS)
}

/// The interval length to store for a delta from `start_ms` to `time_ms`. A `start_ms` of zero
/// means unknown, and gives [`INSTANT_MS`]. Jitter is rounded away: 60,020 ms become 60,000 ms, but
/// 1,500 ms stay.
#[must_use]
pub fn stored_interval_ms(start_ms: i64, time_ms: i64) -> i64 {
    let exact_ms = time_ms.saturating_sub(start_ms);
    if start_ms <= 0 || !(INSTANT_MS..INTERVAL_MAX_MS - 1000).contains(&exact_ms) {
        return INSTANT_MS;
    }

    let rounded_ms = (exact_ms + 500) / 1000 * 1000;
    if (rounded_ms - exact_ms).abs() * JITTER_PART <= exact_ms { rounded_ms } else { exact_ms }
}

/// Whether the `start_ms` that is stored with a sample holds the length of an OTLP delta's
/// interval, rather than a start time or nothing.
#[must_use]
pub const fn is_interval(start_ms: i64) -> bool {
    0 < start_ms && start_ms < INTERVAL_MAX_MS
}

/// The length of a delta's interval, given its stored `start_ms`, which may be a length or a start
/// time. Zero if the point has neither, because it was imported or stored by an earlier release.
#[must_use]
pub fn interval_ms(start_ms: i64, time_ms: i64) -> i64 {
    match start_ms {
        ..=0 => 0,
        _ if is_interval(start_ms) => start_ms,
        _ => stored_interval_ms(start_ms, time_ms),
    }
}

/// The millisecond that decides to which downsampling window a delta belongs. A delta counts the
/// events before its time, so a point at exactly 12:01:00 belongs to the window that ends then. A
/// point without an interval belongs to the window that begins then, where earlier releases have
/// counted it.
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
