//! Decides which points of a series of deltas count at a step, and how much time they cover.
//!
//! A *writer* (a process that sends the series) exports at regular times, and omits the intervals
//! without events. A cumulative counter would have a sample at each export, and its rate would be
//! the growth between the window's first and last sample. So with exports every 60 s, a window of
//! 75 s counts one interval of 60 s, whether it contains one point or two.

use crate::number::seconds;
use crate::resolution::{Resolutions, VALID_FOR, resolution_ms};
use crate::window::starts_along;
use m3_metric::deltas::{INSTANT_MS, interval_ms};
use std::collections::VecDeque;
use std::ops::Range;

/// An export may be early or late by its interval divided by this number: by 3 s in 60 s.
const JITTER_PART: i64 = 20;
/// How many of a writer's last points are examined to see how regular its exports are.
const RECENT_POINTS: usize = 8;
/// A point that is due is awaited for the length of its interval, but at most this long. This must
/// be less than the age at which query results are cached.
const ARRIVES_WITHIN_MS: i64 = 60_000;
/// If points without a stored interval are evenly spaced, and at most this far apart, their spacing
/// is taken as their interval. A longer gap may well consist of omitted intervals.
const INFERRED_MAX_MS: i64 = 120_000;
/// The longest time assumed between two exports of a writer. The bound ensures that a step needs no
/// point older than [`IDLE_MAX`](m3_metric::deltas::IDLE_MAX).
const PERIOD_MAX_MS: i64 = 3_600_000;
/// After the intervals of two points have overlapped, the series is assumed to have several writers
/// for this many intervals, but at most for [`PERIOD_MAX_MS`].
const WRITER_STAYS_FOR: i64 = 4;
/// With several writers, points fade in and out at a window's edges. The fade lasts for the export
/// interval divided by this number.
const RAMP_PART: i64 = 4;
/// In a window of at least this many intervals, one point more or less is not worth an annotation.
const MANY_INTERVALS: i64 = 10;
/// The export interval that is assumed where the points do not show one. Most senders use this
/// interval, or one that divides it.
const USUAL_INTERVAL_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug)]
struct Point {
    time_ms: i64,
    /// The length of the time whose events the point counts. Zero if it is unknown, and
    /// [`INSTANT_MS`] if the sender gave no start, or a start equal to the point's time.
    interval_ms: i64,
    /// The time between two exports of the point's writer. It equals `interval_ms` unless that is
    /// irregular.
    period_ms: i64,
    /// If several writers share the series at this point, the longest of their intervals; otherwise
    /// zero.
    writers_ms: i64,
    /// Whether the point is the sum of a downsampling window. `interval_ms` is then the resolution.
    is_downsampled: bool,
}

impl Point {
    const fn has_interval(&self) -> bool {
        self.interval_ms > INSTANT_MS && !self.is_downsampled
    }

    const fn jitter_ms(&self) -> i64 {
        self.interval_ms / JITTER_PART
    }

    /// Whether the interval that this delta counts events for begins at the time of `earlier`, give
    /// or take jitter.
    const fn follows(&self, earlier: &Self) -> bool {
        let gap_ms = self.time_ms.saturating_sub(earlier.time_ms);
        self.has_interval() && gap_ms.abs_diff(self.interval_ms) <= self.jitter_ms().unsigned_abs()
    }

    /// Whether `earlier` lies inside the interval that this delta counts events for, which shows
    /// that another process sent it.
    const fn overlaps(&self, earlier: &Self) -> bool {
        let gap_ms = self.time_ms.saturating_sub(earlier.time_ms);
        self.has_interval() && gap_ms < self.interval_ms - self.jitter_ms()
    }

    const fn has_interval_of(&self, other: &Self) -> bool {
        self.interval_ms.abs_diff(other.interval_ms) <= self.jitter_ms().unsigned_abs()
    }

    /// Whether this delta's interval spans several scheduled exports without events, back to one of
    /// the `earlier` deltas. The OpenTelemetry Collector's spanmetrics connector sends such
    /// intervals: after four exports without events, the next delta of a 60 s schedule has an
    /// interval of 300 s.
    fn is_stretched(&self, earlier: &[Self]) -> bool {
        // An interval below twice the usual one may just belong to a late export.
        if !self.has_interval() || self.interval_ms + self.jitter_ms() < 2 * USUAL_INTERVAL_MS {
            return false;
        }

        let from_ms = self.time_ms.saturating_sub(self.interval_ms + self.jitter_ms());
        let since = &earlier[earlier.partition_point(|point| point.time_ms < from_ms)..];
        let mut followed = since.iter().take_while(|point| self.follows(point)).peekable();
        self.interval_ms > PERIOD_MAX_MS
            || followed.peek().is_some() && !followed.any(|point| self.has_interval_of(point))
    }

    /// Whether this delta's interval may be shorter than the time between its sender's exports.
    /// That happens if the sender flushes early, or if it starts an interval at the first event, as
    /// the Node.js SDK does. `before` is the previous delta.
    fn is_irregular(&self, before: &Self) -> bool {
        let gap_ms = self.time_ms.saturating_sub(before.time_ms);
        if !self.has_interval() || self.interval_ms >= USUAL_INTERVAL_MS || gap_ms > PERIOD_MAX_MS {
            return false;
        }

        let rest_ms = gap_ms % self.interval_ms;
        let is_on_schedule = rest_ms.min(self.interval_ms - rest_ms) <= self.jitter_ms();
        let omits_exports = is_on_schedule && self.interval_ms % 1000 == 0;
        !self.has_interval_of(before) || !(self.follows(before) || omits_exports)
    }
}

/// The times and intervals of the points of one series of deltas: either of its floats or of its
/// histograms.
pub(super) struct Timeline(Vec<Point>);

/// The points that count at a step, by their positions in a [`Timeline`].
#[derive(Clone, Debug)]
pub(super) struct Cover {
    /// The points that count in full.
    pub(super) whole: Range<usize>,
    /// The length of the time whose events these points count. A rate is their sum divided by it.
    pub(super) length_ms: i64,
    /// The export interval if the series has a single writer with known intervals; otherwise zero.
    pub(super) interval_ms: i64,
    /// All points that count: [`Self::whole`], and the points on either side that count in part.
    edges: Range<usize>,
    /// The time in which points count. The weight of a point that counts in part is 0 at the nearer
    /// end of this range, and rises linearly to 1 at a distance of `ramp_ms`.
    times_ms: Range<i64>,
    ramp_ms: i64,
}

impl Cover {
    /// Counts all the deltas with the indexes `whole` in full, as covering the `length_ms` before
    /// `end_ms`.
    fn of(whole: Range<usize>, end_ms: i64, length_ms: i64) -> Self {
        let edges = whole.clone();
        let times_ms = end_ms.saturating_sub(length_ms)..end_ms;
        Self { whole, length_ms, interval_ms: 0, edges, times_ms, ramp_ms: 0 }
    }

    pub(super) fn all(&self) -> Range<usize> {
        self.edges.clone()
    }

    /// The indexes of the deltas at the window's edges, of which only a fraction counts.
    pub(super) fn edges(&self) -> impl Iterator<Item = usize> + use<> {
        (self.edges.start..self.whole.start).chain(self.whole.end..self.edges.end)
    }

    /// The indexes of the deltas of which at least half counts for the window.
    pub(super) fn counted(&self, timeline: &Timeline) -> impl Iterator<Item = usize> {
        self.all().filter(|at| self.weight(timeline, *at) >= 0.5)
    }

    pub(super) fn weight(&self, timeline: &Timeline, at: usize) -> f64 {
        let time_ms = timeline.0[at].time_ms;
        let inside_ms = match at {
            _ if at < self.whole.start => time_ms.saturating_sub(self.times_ms.start),
            _ if at >= self.whole.end => self.times_ms.end.saturating_sub(time_ms),
            _ => return 1.0,
        };
        seconds(inside_ms) / seconds(self.ramp_ms)
    }

    /// For `deriv`: what one event in the delta with index `at` adds to the slope of a least
    /// squares line through the counter's running totals. There is one total at the start of the
    /// covered time, and one at the end of each export interval. Requires a nonzero
    /// [`Self::interval_ms`].
    pub(super) fn slope_weight(&self, timeline: &Timeline, at: usize) -> f64 {
        let length = seconds(self.length_ms);
        let count = (length / seconds(self.interval_ms)).round().max(1.0);
        let inside = seconds(timeline.0[at].time_ms.saturating_sub(self.times_ms.start));
        let number = (inside / length * count).round().clamp(1.0, count);
        6.0 * number * (count + 1.0 - number) / ((count + 1.0) * (count + 2.0) * length)
    }
}

impl Timeline {
    /// Builds the timeline of a series of deltas at `times_ms`: for each, the interval that it
    /// counts events for. `starts` pairs a delta's time with its stored start timestamp, which
    /// encodes that interval; deltas without a start are not listed.
    pub(super) fn new(
        times_ms: impl Iterator<Item = i64> + Clone,
        starts: &[(i64, i64)],
        resolutions: Resolutions<'_>,
    ) -> Self {
        let mut points: Vec<Point> = Vec::new();
        for (time_ms, start_ms) in times_ms.clone().zip(starts_along(starts, times_ms)) {
            let resolution =
                if resolutions.is_empty() { 0 } else { resolution_ms(resolutions, time_ms) };
            let is_downsampled = resolution > 0;
            let interval_ms =
                if is_downsampled { resolution } else { interval_ms(start_ms, time_ms) };
            let mut point =
                Point { time_ms, interval_ms, period_ms: 0, writers_ms: 0, is_downsampled };

            // If the point has no stored interval, infer one if it and the two points before it are
            // evenly spaced, at most `INFERRED_MAX_MS` apart. Within that limit, this also applies
            // to downsampled points that are further apart than their resolution, because their
            // sender exports less often than that.
            if !point.has_interval()
                && let Some([first, second]) = points.last_chunk()
            {
                let gap_ms = second.time_ms.saturating_sub(first.time_ms);
                let regular = Point { interval_ms: gap_ms, is_downsampled: false, ..point };
                if (resolution + 1..=INFERRED_MAX_MS).contains(&gap_ms) && regular.follows(second) {
                    point = Point { interval_ms: time_ms - second.time_ms, ..regular };
                }
            }
            points.push(point);
        }

        find_periods(&mut points);
        find_writers(&mut points);
        Self(points)
    }

    /// The number of points at or before `time_ms`.
    fn until(&self, time_ms: i64) -> usize {
        self.0.partition_point(|point| point.time_ms <= time_ms)
    }

    /// The time of the last point up to `end_ms`.
    pub(super) fn last_ms(&self, end_ms: i64) -> Option<i64> {
        self.0[..self.until(end_ms)].last().map(|point| point.time_ms)
    }

    pub(super) fn is_downsampled_at(&self, end_ms: i64) -> bool {
        self.0[..self.until(end_ms)].last().is_some_and(|point| point.is_downsampled)
    }

    /// The points in the window `(end_ms - range_ms, end_ms]`, in both PromQL dialects.
    ///
    /// A downsampled point is the sum of the resolution before its time. So for such points the
    /// window is moved back to end at a multiple of the resolution, and its first point counts only
    /// with the part that is inside. For example, 90 s at a resolution of 60 s count one point in
    /// full and half of the point before. That gives the right rate for a range of any length.
    pub(super) fn window(&self, end_ms: i64, range_ms: i64) -> Cover {
        let high = self.until(end_ms);
        let last = self.0[..high].last().filter(|last| last.is_downsampled);
        let end_ms = end_ms.saturating_sub(last.map_or(0, |of| end_ms.rem_euclid(of.interval_ms)));
        let start_ms = end_ms.saturating_sub(range_ms);
        let low = self.until(start_ms).min(high);

        let mut cover = Cover::of(low..high, end_ms, range_ms);
        if let Some(first) = self.0[low..high].first().filter(|first| first.is_downsampled)
            && first.time_ms.saturating_sub(start_ms) < first.interval_ms
        {
            cover.whole.start += 1;
            cover.ramp_ms = first.interval_ms;
        }
        cover
    }

    /// For `irate` and `idelta`: selects only the last delta in `window`, which covers the time
    /// since the delta before it, or its resolution if it is downsampled. `None` if that length is
    /// unknown, because the window has just one raw delta.
    pub(super) fn last_of(&self, window: &Cover) -> Option<Cover> {
        let high = window.all().end;
        let (last, length_ms) = match &self.0[window.all()] {
            [] => return Some(window.clone()),
            [.., last] if last.is_downsampled => {
                let silence_ms = window.times_ms.end.saturating_sub(last.time_ms);
                if silence_ms >= last.interval_ms.saturating_mul(VALID_FOR) {
                    return Some(Cover::of(high..high, window.times_ms.end, last.interval_ms));
                }
                (last, last.interval_ms)
            }
            [.., before, last] => (last, last.time_ms.saturating_sub(before.time_ms)),
            [_] => return None,
        };
        Some(Cover::of(high - 1..high, last.time_ms, length_ms))
    }

    /// Whether the sum of the deltas in `window` may differ much from what a cumulative counter
    /// would extrapolate, because `range_ms` is far from a multiple of the sender's export
    /// interval. For example, 90 s contain either one or two deltas of 60 s, but never one and a
    /// half.
    pub(super) fn is_cut_by(&self, window: &Cover, range_ms: i64) -> bool {
        let Some([before, last]) = self.0[..window.all().end].last_chunk() else { return false };
        let silence_ms = window.times_ms.end.saturating_sub(last.time_ms);
        let gap_ms = last.time_ms.saturating_sub(before.time_ms);
        let has_regular_gaps = matches!(&self.0[..window.all().end], [.., first, _, _]
            if gap_ms > last.interval_ms && before.time_ms.saturating_sub(first.time_ms) == gap_ms);

        let interval_ms = match last.interval_ms {
            _ if last.is_downsampled && has_regular_gaps && silence_ms < gap_ms => gap_ms,
            _ if silence_ms >= range_ms.saturating_add(last.interval_ms) => return false,
            _ if last.follows(before) => last.interval_ms,
            _ if before.time_ms <= last.time_ms.saturating_sub(INFERRED_MAX_MS.max(range_ms)) => {
                return false;
            }
            ..=INSTANT_MS => USUAL_INTERVAL_MS,
            _ if last.overlaps(before) => last.interval_ms,
            _ => return false,
        };

        let rest_ms = range_ms % interval_ms;
        let is_multiple = rest_ms.min(interval_ms - rest_ms) * JITTER_PART <= range_ms / 2;
        range_ms / MANY_INTERVALS < interval_ms && !is_multiple
    }

    /// Whether a delta that its sender should have exported by `end_ms` may be missing only because
    /// it has yet to arrive.
    pub(super) fn awaits_point(&self, end_ms: i64, now_ms: i64) -> bool {
        let points = &self.0[..self.until(end_ms)];
        let Some(last) = points.last() else { return false };
        let silence_ms = end_ms.saturating_sub(last.time_ms);
        if last.is_downsampled {
            return silence_ms < last.interval_ms.saturating_mul(VALID_FOR);
        }

        // A sender omits deltas without events. So expect another delta only if the last two came
        // in consecutive intervals, and exactly one is overdue.
        let Some([before, _]) = points.last_chunk() else { return false };
        if !last.follows(before) || silence_ms / last.period_ms != 1 {
            return false;
        }

        let due_ms = last.time_ms.saturating_add(last.period_ms);
        end_ms - due_ms < lateness_max_ms(points) || is_recent(due_ms, last, now_ms)
    }

    /// Whether several processes send deltas to the series, one of which exports less often than
    /// every `range_ms`. The events of the faster ones are then averaged over that longer interval.
    pub(super) fn has_slower_writer(&self, end_ms: i64, range_ms: i64) -> bool {
        let last = self.0[..self.until(end_ms)].last();
        last.is_some_and(|last| last.writers_ms > range_ms)
    }

    /// Selects the deltas of as many whole export intervals as fit into the window, but at least
    /// one. `None` if the last delta has no known interval, or if the window begins with
    /// downsampled deltas.
    pub(super) fn intervals(&self, end_ms: i64, range_ms: i64, now_ms: i64) -> Option<Cover> {
        let start_ms = end_ms.saturating_sub(range_ms);
        let high = self.until(end_ms);
        let last = self.0[..high].last().filter(|last| last.has_interval())?;
        if self.0[self.until(start_ms).min(high - 1)].is_downsampled {
            return None;
        }

        Some(match last.writers_ms {
            0 => self.of_one_writer(start_ms..end_ms, now_ms),
            interval_ms => self.of_several_writers(end_ms, range_ms, interval_ms),
        })
    }

    /// Selects the deltas that count for a window, if several processes send the series. The time
    /// that they cover is a multiple of the senders' longest export interval, `interval_ms`, so
    /// that it has the same number of each sender's deltas wherever it lies. The weights of deltas
    /// rise and fall gradually at its edges, so that jitter cannot move a whole delta in or out.
    fn of_several_writers(&self, end_ms: i64, range_ms: i64, interval_ms: i64) -> Cover {
        let length_ms = (range_ms / interval_ms).max(1) * interval_ms;
        let ramp_ms = (interval_ms / RAMP_PART).max(1);
        let start_ms = end_ms.saturating_sub(length_ms);
        let times_ms = start_ms.saturating_sub(ramp_ms)..end_ms;

        let whole = self.until(start_ms)..self.until(end_ms.saturating_sub(ramp_ms));
        let edges = self.until(times_ms.start)..self.until(end_ms);
        Cover { whole, length_ms, interval_ms: 0, edges, times_ms, ramp_ms }
    }

    /// Selects the deltas that count for `window`, if one process sends the series. They cover the
    /// time from its first export in the window to its last, including exports that were omitted
    /// for lack of events.
    fn of_one_writer(&self, window: Range<i64>, now_ms: i64) -> Cover {
        let mut high = self.until(window.end);
        let last = self.0[high - 1];
        let before = high.checked_sub(2).map(|at| self.0[at]);

        let interval_ms = last.period_ms;
        let silence_ms = window.end.saturating_sub(last.time_ms);
        let mut to_ms = window.end - silence_ms % interval_ms;

        // If several senders align their timestamps to the export interval, their deltas add up in
        // one sample. While that sample is recent, some senders may still be missing from it, so it
        // is left out.
        let is_incomplete = to_ms == last.time_ms
            && last.time_ms % last.interval_ms.max(1000) == 0
            && is_recent(last.time_ms, &last, now_ms);
        if let Some(before) = before.filter(|before| is_incomplete && last.follows(before)) {
            high -= 1;
            to_ms = before.time_ms;
        } else if self.awaits_point(window.end, now_ms) {
            to_ms = last.time_ms;
        }

        let low = self.until(window.start).min(high);
        let export_ms = self.0[low..high].first().map_or(to_ms, |first| first.time_ms);
        let first_ms = export_ms.saturating_sub(window.start).saturating_sub(1).max(0);
        let mut from_ms = export_ms.saturating_sub(first_ms / interval_ms * interval_ms);
        let mut low = self.until(from_ms).min(high);

        let period_min_ms = interval_ms - interval_ms / JITTER_PART;
        if to_ms.saturating_sub(from_ms) < period_min_ms {
            // An early flush can have an interval of a few milliseconds, too short for a rate. Add
            // earlier intervals.
            let length_min_ms = period_min_ms.min(window.end.saturating_sub(window.start));
            (low, from_ms) = self.reach_back(high, to_ms, length_min_ms, interval_ms);
        }

        let length_ms = to_ms.saturating_sub(from_ms).max(1);
        Cover { interval_ms, ..Cover::of(low..high, to_ms, length_ms) }
    }

    /// Goes back from `to_ms` over the adjacent intervals of the points before index `high`, until
    /// they add up to `length_min_ms`. Returns the index of the earliest point taken, and the start
    /// of its interval. If there is a gap first, the start is `period_ms` before `to_ms`.
    fn reach_back(
        &self,
        high: usize,
        to_ms: i64,
        length_min_ms: i64,
        period_ms: i64,
    ) -> (usize, i64) {
        let mut low = high;
        let mut from_ms = to_ms;

        while to_ms.saturating_sub(from_ms) < length_min_ms {
            let ends_there = |point: &&Point| {
                point.has_interval() && point.time_ms >= from_ms.saturating_sub(point.jitter_ms())
            };
            let Some(point) = self.0[..low].last().filter(ends_there) else {
                return (low, to_ms.saturating_sub(period_ms));
            };
            from_ms = from_ms.saturating_sub(point.interval_ms);
            low -= 1;
        }
        (low, from_ms)
    }
}

/// The last [`RECENT_POINTS`] of `points`, newest first, within [`PERIOD_MAX_MS`] of the newest.
fn recent(points: &[Point]) -> impl Iterator<Item = &Point> {
    let since_ms = points.last().map_or(0, |last| last.time_ms.saturating_sub(PERIOD_MAX_MS));
    points.iter().rev().take_while(move |point| point.time_ms >= since_ms).take(RECENT_POINTS)
}

/// How late the export after the last of the deltas `points` may be, judging by the recent jitter.
/// Zero for a sender whose timestamps are whole seconds at equal intervals.
fn lateness_max_ms(points: &[Point]) -> i64 {
    let Some(last) = points.last() else { return 0 };
    let has_jitter = recent(points).any(|point| point.time_ms % 1000 != 0);
    let jitter_ms = if has_jitter { last.jitter_ms() } else { 0 };

    let limit_ms = last.period_ms / 2;
    let deviations = recent(points).map(|point| (point.interval_ms - last.period_ms).abs());
    let deviation_ms = deviations.filter(|ms| *ms < limit_ms).max().unwrap_or(0);
    jitter_ms.max((2 * deviation_ms).min(limit_ms))
}

/// The longest of the recent intervals that lead up to the last of the deltas `points` without a
/// gap. It is the best estimate of the time between the sender's exports, since an early flush only
/// shortens an interval. `None` if there is a gap just before the last delta.
fn longest_interval_ms(points: &[Point]) -> Option<i64> {
    let pairs = recent(points).zip(recent(points).skip(1));
    let adjacent = pairs.take_while(|(later, earlier)| later.follows(earlier));
    adjacent.map(|(later, earlier)| later.interval_ms.max(earlier.interval_ms)).max()
}

/// Sets each point's `period_ms`, the time between its writer's exports. That is normally the
/// point's interval. For an irregular interval, the adjacent earlier intervals give the period, or
/// else it is [`USUAL_INTERVAL_MS`]. An interval that spans omitted exports is shortened to
/// [`USUAL_INTERVAL_MS`], on the assumption that its events happened at its end.
fn find_periods(points: &mut [Point]) {
    // Go backwards, so that each point is compared with earlier intervals that are still unchanged.
    for at in (0..points.len()).rev() {
        let mut point = points[at];
        let earlier = &points[..at];
        point.period_ms = point.interval_ms;

        if point.is_stretched(earlier) {
            point.period_ms = USUAL_INTERVAL_MS;
            point.interval_ms = USUAL_INTERVAL_MS;
        } else if let Some(before) = earlier.last().filter(|before| point.is_irregular(before)) {
            let gap_ms = point.time_ms.saturating_sub(before.time_ms);
            let longest_ms = longest_interval_ms(&points[..=at]).unwrap_or(USUAL_INTERVAL_MS);
            point.period_ms = longest_ms.min(USUAL_INTERVAL_MS);
            point.interval_ms = gap_ms.clamp(point.interval_ms, USUAL_INTERVAL_MS);
        }
        points[at] = point;
    }
}

/// Finds where the intervals of deltas overlap, which shows that several processes send the series.
/// There it sets `writers_ms` to the longest export interval among those senders.
fn find_writers(points: &mut [Point]) {
    // Each writer's interval and the time until which it is assumed to be active, longest first.
    let mut writers: VecDeque<(i64, i64)> = VecDeque::new();

    for at in 1..points.len() {
        let point = points[at];
        while writers.pop_front_if(|(_, until_ms)| *until_ms < point.time_ms).is_some() {}

        if point.overlaps(&points[at - 1]) {
            let stays_ms = (WRITER_STAYS_FOR * point.interval_ms).min(PERIOD_MAX_MS);
            while writers.pop_back_if(|(ms, _)| *ms <= point.interval_ms).is_some() {}
            writers.push_back((point.interval_ms, point.time_ms.saturating_add(stays_ms)));
        }
        points[at].writers_ms = writers.front().map_or(0, |(ms, _)| point.interval_ms.max(*ms));
    }
}

/// Whether a delta with the timestamp `time_ms`, from the same sender as `like`, may still be on
/// its way.
fn is_recent(time_ms: i64, like: &Point, now_ms: i64) -> bool {
    now_ms.abs_diff(time_ms) < like.interval_ms.min(ARRIVES_WITHIN_MS).unsigned_abs()
}
