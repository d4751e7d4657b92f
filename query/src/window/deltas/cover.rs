//! Which points of a series of deltas count at a step, and for how much time.
//!
//! A writer exports at regular times, and omits the intervals without events. A cumulative counter
//! would have a sample at each of those times, and its rate would be the growth between the first
//! and the last one in the window. So a window of 75 s over exports every 60 s counts one interval,
//! whether it has one point or two.

use crate::number::seconds;
use crate::resolution::{Resolutions, VALID_FOR, resolution_ms};
use crate::window::starts_along;
use m3_metric::deltas::{INSTANT_MS, interval_ms};
use std::collections::VecDeque;
use std::ops::Range;

/// An export may be early or late by 1/N of its interval.
const JITTER_PART: i64 = 20;
/// So many of a writer's last points show how regular its exports are.
const RECENT_POINTS: usize = 8;
/// A point may be on its way for its interval, and at most so long. It must be less than the time
/// after which results are cached.
const ARRIVES_WITHIN_MS: i64 = 60_000;
/// Points without an interval that are regularly spaced have that one, if it is no longer than
/// this. Longer gaps may well be omitted intervals.
const INFERRED_MAX_MS: i64 = 120_000;
/// No writer is taken to export less often, so that a step needs no point from before
/// [`IDLE_MAX`](m3_metric::deltas::IDLE_MAX).
const PERIOD_MAX_MS: i64 = 3_600_000;
/// A writer that has overlapped another is taken to be there for so many of its intervals, and for
/// at most [`PERIOD_MAX_MS`].
const WRITER_STAYS_FOR: i64 = 4;
/// The weight of several writers' points rises and falls over 1/N of their interval.
const RAMP_PART: i64 = 4;
/// In a window of so many intervals, one point more or less matters little.
const MANY_INTERVALS: i64 = 10;
/// The interval of most senders, or a multiple of it.
const USUAL_INTERVAL_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug)]
struct Point {
    time_ms: i64,
    /// Zero if it is unknown, and [`INSTANT_MS`] if there is none.
    interval_ms: i64,
    /// The time between its writer's exports, which is its interval unless that is irregular.
    period_ms: i64,
    /// The longest interval of the writers up to here, if there are several; otherwise zero.
    writers_ms: i64,
    /// Whether it is the sum of a window, whose length is the interval.
    is_downsampled: bool,
}

impl Point {
    const fn has_interval(&self) -> bool {
        self.interval_ms > INSTANT_MS && !self.is_downsampled
    }

    const fn jitter_ms(&self) -> i64 {
        self.interval_ms / JITTER_PART
    }

    /// Whether its interval begins at the time of `earlier`.
    const fn follows(&self, earlier: &Self) -> bool {
        let gap_ms = self.time_ms.saturating_sub(earlier.time_ms);
        self.has_interval() && gap_ms.abs_diff(self.interval_ms) <= self.jitter_ms().unsigned_abs()
    }

    /// Whether its interval includes the time of `earlier`, which is another writer's then.
    const fn overlaps(&self, earlier: &Self) -> bool {
        let gap_ms = self.time_ms.saturating_sub(earlier.time_ms);
        self.has_interval() && gap_ms < self.interval_ms - self.jitter_ms()
    }

    const fn has_interval_of(&self, other: &Self) -> bool {
        self.interval_ms.abs_diff(other.interval_ms) <= self.jitter_ms().unsigned_abs()
    }

    /// Whether its interval reaches back over exports without events, to one of the `earlier`
    /// points. The Collector's spanmetrics connector stamps them so.
    fn is_stretched(&self, earlier: &[Self]) -> bool {
        // An export that is only late has less.
        if !self.has_interval() || self.interval_ms + self.jitter_ms() < 2 * USUAL_INTERVAL_MS {
            return false;
        }

        let from_ms = self.time_ms.saturating_sub(self.interval_ms + self.jitter_ms());
        let since = &earlier[earlier.partition_point(|point| point.time_ms < from_ms)..];
        let mut followed = since.iter().take_while(|point| self.follows(point)).peekable();
        self.interval_ms > PERIOD_MAX_MS
            || followed.peek().is_some() && !followed.any(|point| self.has_interval_of(point))
    }

    /// Whether its interval may be only a part of its writer's period: it ends with a flush, or
    /// begins with its first event, as in the SDK of Node.js.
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

/// The times of a series' floats, or of its histograms.
pub(super) struct Timeline(Vec<Point>);

/// The points that count at a step, by their positions in a [`Timeline`].
#[derive(Clone, Debug)]
pub(super) struct Cover {
    /// The points that count in full.
    pub(super) whole: Range<usize>,
    /// The time in which the events were counted.
    pub(super) length_ms: i64,
    /// The interval of the only writer; otherwise zero.
    pub(super) interval_ms: i64,
    /// The ends of the points before and after [`Self::whole`] that count in part.
    edges: Range<usize>,
    /// The weights are zero at both ends of this time, and one from `ramp_ms` within it on.
    times_ms: Range<i64>,
    ramp_ms: i64,
}

impl Cover {
    /// Points that all count in full, for the time that ends at `end_ms`.
    fn of(whole: Range<usize>, end_ms: i64, length_ms: i64) -> Self {
        let edges = whole.clone();
        let times_ms = end_ms.saturating_sub(length_ms)..end_ms;
        Self { whole, length_ms, interval_ms: 0, edges, times_ms, ramp_ms: 0 }
    }

    pub(super) fn all(&self) -> Range<usize> {
        self.edges.clone()
    }

    /// The points that count in part.
    pub(super) fn edges(&self) -> impl Iterator<Item = usize> + use<> {
        (self.edges.start..self.whole.start).chain(self.whole.end..self.edges.end)
    }

    /// The points that count for the most part.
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

    /// What an event adds to the slope of a least squares fit through the running totals, which
    /// has one total for each interval and one before those. Only with [`Self::interval_ms`].
    pub(super) fn slope_weight(&self, timeline: &Timeline, at: usize) -> f64 {
        let length = seconds(self.length_ms);
        let count = (length / seconds(self.interval_ms)).round().max(1.0);
        let inside = seconds(timeline.0[at].time_ms.saturating_sub(self.times_ms.start));
        let number = (inside / length * count).round().clamp(1.0, count);
        6.0 * number * (count + 1.0 - number) / ((count + 1.0) * (count + 2.0) * length)
    }
}

impl Timeline {
    /// `starts` are the stored starts of those points that have one.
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

            // A sender that exports less often than the resolution has one point in some windows.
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

    /// The number of points up to a time.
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

    /// The points of a window, which is open on the left in both dialects.
    ///
    /// A downsampled point is the sum of the time before it. So a window ends with the last whole
    /// one and gets a part of its first, and a range of any length has the right rate.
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

    /// The last point of a `window`, for the time since the one before; `None` if that is unknown.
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

    /// Whether the sum of a `window` may be far from what a cumulative counter extrapolates.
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

    /// Whether a point that is due by `end_ms` may be missing only because it has yet to arrive.
    pub(super) fn awaits_point(&self, end_ms: i64, now_ms: i64) -> bool {
        let points = &self.0[..self.until(end_ms)];
        let Some(last) = points.last() else { return false };
        let silence_ms = end_ms.saturating_sub(last.time_ms);
        if last.is_downsampled {
            return silence_ms < last.interval_ms.saturating_mul(VALID_FOR);
        }

        // Only a series that had events in its last two intervals is likely to have more.
        let Some([before, _]) = points.last_chunk() else { return false };
        if !last.follows(before) || silence_ms / last.period_ms != 1 {
            return false;
        }

        let due_ms = last.time_ms.saturating_add(last.period_ms);
        end_ms - due_ms < lateness_max_ms(points) || is_recent(due_ms, last, now_ms)
    }

    /// Whether one of several writers exports less often than the range. The events of the others
    /// are then spread over more time than counters of their own would show.
    pub(super) fn has_slower_writer(&self, end_ms: i64, range_ms: i64) -> bool {
        let last = self.0[..self.until(end_ms)].last();
        last.is_some_and(|last| last.writers_ms > range_ms)
    }

    /// The whole intervals in a window, and at least one. `None` if the points have no intervals,
    /// or if some are downsampled.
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

    /// Any time that is a multiple of the interval has equally many points of each writer. Its
    /// edges are soft, so that jitter does not move a whole point in or out.
    fn of_several_writers(&self, end_ms: i64, range_ms: i64, interval_ms: i64) -> Cover {
        let length_ms = (range_ms / interval_ms).max(1) * interval_ms;
        let ramp_ms = (interval_ms / RAMP_PART).max(1);
        let start_ms = end_ms.saturating_sub(length_ms);
        let times_ms = start_ms.saturating_sub(ramp_ms)..end_ms;

        let whole = self.until(start_ms)..self.until(end_ms.saturating_sub(ramp_ms));
        let edges = self.until(times_ms.start)..self.until(end_ms);
        Cover { whole, length_ms, interval_ms: 0, edges, times_ms, ramp_ms }
    }

    /// The time from the writer's first export in the `window` to its last.
    fn of_one_writer(&self, window: Range<i64>, now_ms: i64) -> Cover {
        let mut high = self.until(window.end);
        let last = self.0[high - 1];
        let before = high.checked_sub(2).map(|at| self.0[at]);

        let interval_ms = last.period_ms;
        let silence_ms = window.end.saturating_sub(last.time_ms);
        let mut to_ms = window.end - silence_ms % interval_ms;

        // Replicas that stamp whole intervals share a point, to which each adds when it sends.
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
            // The interval of a flush may be a few milliseconds, which is no time for an average.
            let length_min_ms = period_min_ms.min(window.end.saturating_sub(window.start));
            (low, from_ms) = self.reach_back(high, to_ms, length_min_ms, interval_ms);
        }

        let length_ms = to_ms.saturating_sub(from_ms).max(1);
        Cover { interval_ms, ..Cover::of(low..high, to_ms, length_ms) }
    }

    /// The first point and the start of the fewest intervals before `to_ms` that together are
    /// `length_min_ms` long. They have only points before `high`.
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

/// The last of some `points` that show how their writer exports, newest first.
fn recent(points: &[Point]) -> impl Iterator<Item = &Point> {
    let since_ms = points.last().map_or(0, |last| last.time_ms.saturating_sub(PERIOD_MAX_MS));
    points.iter().rev().take_while(move |point| point.time_ms >= since_ms).take(RECENT_POINTS)
}

/// How long after it is due the export that follows `points` may be made. A writer that stamps
/// whole seconds at equal intervals is never late.
fn lateness_max_ms(points: &[Point]) -> i64 {
    let Some(last) = points.last() else { return 0 };
    let has_jitter = recent(points).any(|point| point.time_ms % 1000 != 0);
    let jitter_ms = if has_jitter { last.jitter_ms() } else { 0 };

    let limit_ms = last.period_ms / 2;
    let deviations = recent(points).map(|point| (point.interval_ms - last.period_ms).abs());
    let deviation_ms = deviations.filter(|ms| *ms < limit_ms).max().unwrap_or(0);
    jitter_ms.max((2 * deviation_ms).min(limit_ms))
}

/// The longest of the recent intervals that lead to the last of `points` without a gap, since a
/// flush only shortens them. `None` if there is a gap before that one.
fn longest_interval_ms(points: &[Point]) -> Option<i64> {
    let pairs = recent(points).zip(recent(points).skip(1));
    let adjacent = pairs.take_while(|(later, earlier)| later.follows(earlier));
    adjacent.map(|(later, earlier)| later.interval_ms.max(earlier.interval_ms)).max()
}

/// Sets the period of each point. An irregular interval says nothing about it, so the intervals
/// before it decide. Without those it is the usual one, and the events are taken to be in its last.
fn find_periods(points: &mut [Point]) {
    // Backwards, so that each point is compared with intervals as they were sent.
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

/// Marks the points at which several writers share the series.
fn find_writers(points: &mut [Point]) {
    // The intervals of the writers, longest first, each with the time until which it is there.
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

/// Whether a point of the same writer as `like` may still be on its way if its time is `time_ms`.
fn is_recent(time_ms: i64, like: &Point, now_ms: i64) -> bool {
    now_ms.abs_diff(time_ms) < like.interval_ms.min(ARRIVES_WITHIN_MS).unsigned_abs()
}
