//! Untimed metrics that several nodes aggregate, of which one stores each interval.
//!
//! Intervals overlap there, since values take time to arrive. So each has an [`Untimed`] of its
//! own, and a further one keeps what outlasts an interval: totals, gauges and the labels that tell
//! kinds apart. A node may have missed earlier intervals, so a [`MetricSamples`] says what it has
//! assumed, and can be rebased on the value in storage.

use super::{Counters, Kind, State, Untimed, ValueError};
use m3_metric::{Labels, Span};
use std::hash::BuildHasher;

/// The samples of one series for an interval.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricSamples {
    pub labels: Labels,
    /// Time in nanoseconds and value, which is relative to `base`. Times ascend; never empty.
    samples: Vec<(i64, f64)>,
    /// The earlier value that the samples continue from; `None` if they do not depend on one.
    base: Option<f64>,
    /// Whether nothing is known of earlier values.
    is_new: bool,
    kind: Kind,
    place: usize,
}

impl MetricSamples {
    /// Whether the values came with their own timestamps.
    #[must_use]
    pub const fn is_timestamped(&self) -> bool {
        matches!(self.kind, Kind::TimestampedCounter | Kind::TimestampedGauge)
    }

    /// Whether the samples' values are relative to an earlier value of the series (the base), as
    /// for a counter's running total or a gauge that was changed by `+1` instead of being set.
    #[must_use]
    pub const fn has_base(&self) -> bool {
        self.base.is_some()
    }

    /// Whether the samples are the total of a counter whose increments have no timestamps.
    #[must_use]
    pub fn is_total(&self) -> bool {
        self.has_base() && self.kind == Kind::Counter
    }

    /// Whether the earlier value that the samples continue from (the base) must be read from
    /// storage, even on the node that stored the previous flush interval.
    #[must_use]
    pub const fn lacks_base(&self) -> bool {
        self.has_base() && (self.is_new || self.is_timestamped())
    }

    /// The time of the first sample.
    #[must_use]
    pub fn first_ns(&self) -> i64 {
        self.samples.first().map_or(i64::MAX, |(time_ns, _)| *time_ns)
    }

    /// The samples to store, as time and absolute value. A counter's running total that has no
    /// known earlier value starts with a zero at `begin_ns`.
    pub fn samples(&self, begin_ns: i64) -> impl Iterator<Item = (i64, f64)> {
        let is_start = self.is_new && self.has_base() && self.kind == Kind::Counter;
        let absolute = |(time_ns, value): &(i64, f64)| {
            (*time_ns, self.base.map_or(*value, |base| base + value))
        };
        is_start.then_some((begin_ns, 0.0)).into_iter().chain(self.samples.iter().map(absolute))
    }
}

impl Untimed {
    /// Sets how long an id without new values is kept.
    pub const fn set_idle(&mut self, idle: Span) {
        self.limits.idle = idle;
    }

    /// The first step of closing a flush interval: registers the metrics of `interval` in `self`,
    /// which keeps the state that outlasts intervals, such as totals.
    ///
    /// One call handles `count` metrics from index `from`. Returns the index for the next call, or
    /// `None` after the last metric.
    pub fn adopt(
        &mut self,
        interval: &Self,
        (from, count): (usize, usize),
        mut reject: impl FnMut(ValueError),
    ) -> Option<usize> {
        let to = from.saturating_add(count).min(interval.metrics.len());
        for metric in interval.metrics[from.min(to)..to].iter().flatten() {
            let empty = match metric.state {
                State::Counter(..) => State::Counter(0.0, false),
                State::TimestampedCounter(_) => State::TimestampedCounter(Box::default()),
                State::Gauge(..) => State::Gauge(0.0, false),
                State::TimestampedGauge(_) => State::TimestampedGauge(Box::default()),
                State::Set(_) => State::Set(Box::default()),
                // A timer has no state that outlasts an interval, and its labels cannot collide
                // with those of another kind of metric, so it need not be registered.
                State::Timer(_) => continue,
            };
            if let Err(why) = self.place(metric.id.as_bytes(), empty.kind(), 0.0, |_| empty) {
                reject(why);
            }
        }

        (to < interval.metrics.len()).then_some(to)
    }

    /// The second step of closing a flush interval, after [`Self::adopt`]: applies the values of
    /// `interval` to the metrics of `self`, and passes each metric's id and samples to `each`.
    ///
    /// The samples are those that [`Self::flush`] and [`Self::flush_timestamped`] would produce,
    /// without timers. Returns the `from` for the next call, or `None` after the last metric.
    pub fn close(
        &mut self,
        (interval, end_ns): (&mut Self, i64),
        (from, count): (usize, usize),
        mut reject: impl FnMut(ValueError),
        mut each: impl FnMut(&Labels, MetricSamples),
    ) -> Option<usize> {
        let to = from.saturating_add(count).min(self.metrics.len());
        let has_room = self.has_room();
        let keep = self.timestamped_kept();
        let is_total = self.counters == Counters::Total;

        for place in from..to {
            let is_new = self.metrics[place].as_ref().is_some_and(|it| it.seen_ns == i64::MIN);
            self.expire(place, end_ns, has_room);
            let Some(metric) = &mut self.metrics[place] else { continue };
            metric.is_fresh = false;

            let kind = metric.state.kind();
            let mut samples = Vec::new();

            let base = match (&mut metric.state, interval.state_of(&metric.id, kind)) {
                (State::Counter(total, _), new) if is_total => {
                    let sum = if let Some(State::Counter(sum, _)) = new { *sum } else { 0.0 };
                    Some(advance(total, (end_ns, sum), &mut samples))
                }
                (State::Gauge(last, _), Some(State::Gauge(value, true))) => {
                    *last = *value;
                    samples.push((end_ns, *value));
                    None
                }
                (State::Gauge(last, _), new) => {
                    let change = if let Some(State::Gauge(by, _)) = new { *by } else { 0.0 };
                    Some(advance(last, (end_ns, change), &mut samples))
                }
                (_, Some(State::Counter(sum, _))) => {
                    samples.push((end_ns, *sum));
                    None
                }
                (_, Some(State::Set(members))) => {
                    samples.push((end_ns, members.take()));
                    None
                }
                (State::TimestampedCounter(kept), Some(State::TimestampedCounter(new))) => {
                    let before = kept.len();
                    let absorbed = kept.absorb(new, &mut reject);
                    let base = is_total.then_some(absorbed);
                    let after = kept.flush(self.counters, keep, |time_ns, value| {
                        samples.push((time_ns, value - base.unwrap_or(0.0)));
                    });
                    self.timestamped =
                        self.timestamped.saturating_sub(before).saturating_add(after);
                    base
                }
                (_, Some(State::TimestampedGauge(new))) => {
                    new.flush(Counters::Sum, 0, |time_ns, value| samples.push((time_ns, value)));
                    None
                }
                _ => None,
            };

            if !samples.is_empty() {
                let labels = metric.series.as_ref().unwrap_or(&metric.id).clone();
                each(&metric.id, MetricSamples { labels, samples, base, is_new, kind, place });
            }
        }

        (to < self.metrics.len()).then_some(to)
    }

    /// The last step of closing a flush interval, where `self` is that interval: passes the samples
    /// of its timers to `each`. Returns the `from` for the next call, or `None` after the last
    /// metric.
    pub fn close_timers(
        &mut self,
        end_ns: i64,
        (from, count): (usize, usize),
        mut each: impl FnMut(&Labels, MetricSamples),
    ) -> Option<usize> {
        let to = from.saturating_add(count).min(self.metrics.len());
        for (place, metric) in self.metrics[..to].iter_mut().enumerate().skip(from) {
            let Some(metric) = metric else { continue };
            let State::Timer(timer) = &mut metric.state else { continue };
            timer.flush(&mut |labels: &Labels, value| {
                let labels = labels.clone();
                let samples = vec![(end_ns, value)];
                let kind = Kind::Timer;
                let of = MetricSamples { labels, samples, base: None, is_new: true, kind, place };
                each(&metric.id, of);
            });
        }

        (to < self.metrics.len()).then_some(to)
    }

    /// Makes `of`, a result of the last [`Self::close`], continue from `stored`, the value found in
    /// storage, instead of the value that this node assumed.
    ///
    /// The running value of the counter or gauge is corrected too, for later intervals.
    pub fn rebase(&mut self, of: &mut MetricSamples, stored: f64) {
        if !of.has_base() || !stored.is_finite() {
            return;
        }

        of.base = Some(stored);
        of.is_new = false;

        let state = self.metrics.get_mut(of.place).and_then(Option::as_mut).map(|it| &mut it.state);
        if let (Some(State::Counter(value, _) | State::Gauge(value, _)), [(_, change)]) =
            (state, of.samples.as_slice())
        {
            *value = stored + change;
        }
    }

    fn state_of(&mut self, id: &Labels, kind: Kind) -> Option<&mut State> {
        let place = self.find(self.hasher.hash_one(id.as_bytes()), id.as_bytes(), kind)?;
        self.metrics[place].as_mut().map(|metric| &mut metric.state)
    }
}

/// Changes a running value and records the change as a sample. Returns the value before.
fn advance(value: &mut f64, (time_ns, change): (i64, f64), samples: &mut Vec<(i64, f64)>) -> f64 {
    let change = if (*value + change).is_finite() { change } else { 0.0 };
    samples.push((time_ns, change));
    std::mem::replace(value, *value + change)
}
