//! Aggregates values without a timestamp, as StatsD sends them, until the next flush assigns one.
//! Values that have a timestamp keep it.
//!
//! Unlike the samples of series, these values are not stored anywhere else, so their summaries
//! cannot be recomputed. An id is the canonical label bytes that its samples are stored under
//! ([`Labels::as_bytes`]).
//!
//! Several kinds may share one id. The samples of a timer also get the label `agg`. Of the other
//! kinds only one is stored under the id itself, preferring a counter to a gauge to a set; the rest
//! get the label [`KIND_LABEL`].
//!
//! Always holds: the number and size of metrics stay within [`Limits`]. An idle metric expires. The
//! order of a flush depends only on the order of the values.
#![warn(clippy::arithmetic_side_effects)]

mod cardinality;
mod corrections;
mod replicated;
mod timer;
mod timestamped;

pub use cardinality::MEMBERS_EXACT_MAX;
pub use corrections::lower_to_later;
pub use replicated::MetricSamples;

use cardinality::Cardinality;
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use m3_metric::{Labels, Span};
use std::hash::BuildHasher;
use std::ops::Range;
use timer::Timer;
use timestamped::Timestamped;

/// The label that tells metrics of one name and several kinds apart.
pub const KIND_LABEL: &str = "metric_type";
/// How long the total of a counter with timestamped values is kept, if there is room: their clients
/// may send only once in several hours.
const TIMESTAMPED_IDLE: Span = Span::from_s(86_400);
/// Most timestamped values that a counter keeps after they were flushed.
const TIMESTAMPED_KEPT_MAX: usize = 1024;

/// Memory limits of an [`Untimed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Concurrent metrics. Until the next flush a timer may take up to 40 KiB and a set up to 100
    /// KiB for its values, but no more than about 24 bytes per value.
    pub ids: usize,
    /// Bytes of all metrics' labels. A timer's labels count once for each of its samples.
    pub label_bytes: usize,
    /// Timestamped values that are pending or kept, about 24 bytes each.
    pub timestamped: usize,
    /// How long an id without new values is kept. Until then a gauge and a counter total repeat
    /// their value.
    pub idle: Span,
}

impl Default for Limits {
    fn default() -> Self {
        Self { ids: 100_000, label_bytes: 64 << 20, timestamped: 1 << 18, idle: Span::from_s(300) }
    }
}

/// How counters are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counters {
    /// The cumulative total, which PromQL's `rate` and `increase` expect. It starts with a sample
    /// of zero, and restarts after the counter was idle.
    #[default]
    Total,
    /// The sum since the previous sample.
    Sum,
}

/// Why a value is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("more than {max} metrics at a time")]
    Full { max: usize },
    #[error("names and tags of all metrics have more than {max} bytes")]
    Long { max: usize },
    #[error("more than {max} timestamped values at once; send them more slowly")]
    TooManyTimestamped { max: usize },
    #[error("a counter value is too far out of order; send values in timestamp order")]
    Late,
    #[error(
        "a counter that is stored as a total cannot decrease; send a gauge, or have the sum of \
         each interval stored (coordinator.statsd.cumulativeCounters: false)"
    )]
    Negative,
    #[error("the value is not a finite number")]
    NotFinite,
}

/// The aggregates of all metrics since the last flush.
pub struct Untimed {
    limits: Limits,
    counters: Counters,
    /// Indices into `metrics` by the hash of the id.
    places: HashTable<usize>,
    hasher: RandomState,
    metrics: Vec<Option<Metric>>,
    free: Vec<usize>,
    /// The label bytes of all metrics.
    label_bytes: usize,
    /// The number of timestamped values in all metrics.
    timestamped: usize,
    /// The number of timestamped values that are not flushed yet.
    unflushed: usize,
    /// The metrics that have unflushed timestamped values.
    unflushed_metrics: Vec<usize>,
}

struct Metric {
    id: Labels,
    /// The labels of the metric's samples, if they differ from the id.
    series: Option<Labels>,
    state: State,
    /// As [`Limits::label_bytes`] counts them.
    label_bytes: usize,
    /// Whether it has a value since the last flush.
    is_fresh: bool,
    /// The end of the last flush that it had a new value for.
    seen_ns: i64,
}

enum State {
    /// The count, and whether a sample has reported it.
    Counter(f64, bool),
    TimestampedCounter(Box<Timestamped>),
    /// The value, and whether it was ever set rather than changed.
    Gauge(f64, bool),
    TimestampedGauge(Box<Timestamped>),
    Timer(Box<Timer>),
    Set(Box<Cardinality>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Counter,
    TimestampedCounter,
    Gauge,
    TimestampedGauge,
    Set,
    Timer,
}

impl Kind {
    /// The kinds that are stored under the id itself, in order of precedence.
    const PLAIN: [Self; 5] =
        [Self::Counter, Self::TimestampedCounter, Self::Gauge, Self::TimestampedGauge, Self::Set];

    /// The value of [`KIND_LABEL`]. Kinds with the same value share their samples' labels.
    const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::TimestampedCounter => "dated_counter",
            Self::Gauge | Self::TimestampedGauge => "gauge",
            Self::Set => "set",
            Self::Timer => "timer",
        }
    }
}

impl State {
    const fn kind(&self) -> Kind {
        match self {
            Self::Counter(..) => Kind::Counter,
            Self::TimestampedCounter(_) => Kind::TimestampedCounter,
            Self::Gauge(..) => Kind::Gauge,
            Self::TimestampedGauge(_) => Kind::TimestampedGauge,
            Self::Timer(_) => Kind::Timer,
            Self::Set(_) => Kind::Set,
        }
    }
}

impl Default for Untimed {
    fn default() -> Self {
        Self::new(Limits::default(), Counters::default())
    }
}

impl Untimed {
    #[must_use]
    pub fn new(limits: Limits, counters: Counters) -> Self {
        Self {
            limits,
            counters,
            places: HashTable::new(),
            hasher: RandomState::default(),
            metrics: Vec::new(),
            free: Vec::new(),
            label_bytes: 0,
            timestamped: 0,
            unflushed: 0,
            unflushed_metrics: Vec::new(),
        }
    }

    /// The number of metrics.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Whether so many timestamped values are pending that [`Self::flush_timestamped`] is due.
    #[must_use]
    pub const fn has_many_timestamped(&self) -> bool {
        self.unflushed > self.limits.timestamped / 8
    }

    /// Adds an increment to a counter. A sampled one is scaled by the caller.
    pub fn counter(&mut self, id: &[u8], value: f64) -> Result<(), ValueError> {
        self.check_increment(value)?;
        match self.state(id, Kind::Counter, value, |_| State::Counter(0.0, false))? {
            State::Counter(sum, _) if (*sum + value).is_finite() => *sum += value,
            _ => return Err(ValueError::NotFinite),
        }
        Ok(())
    }

    /// Adds a timestamped increment to a counter.
    pub fn counter_at(&mut self, id: &[u8], time_ns: i64, value: f64) -> Result<(), ValueError> {
        self.check_increment(value)?;
        self.timestamped(id, Kind::TimestampedCounter, value, |timestamped| {
            let is_past = timestamped.is_past(time_ns);
            if !is_past {
                timestamped.add(time_ns, value);
            }
            if is_past { Err(ValueError::Late) } else { Ok(()) }
        })
    }

    fn check_increment(&self, value: f64) -> Result<(), ValueError> {
        let falls = value < 0.0 && self.counters == Counters::Total;
        if falls { Err(ValueError::Negative) } else { Ok(()) }
    }

    /// Sets a gauge, or changes it by `value`.
    pub fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) -> Result<(), ValueError> {
        let new = |_: &Labels| State::Gauge(0.0, false);
        if let State::Gauge(last, is_set) = self.state(id, Kind::Gauge, value, new)? {
            *last = if is_delta { *last + value } else { value };
            *is_set |= !is_delta;
        }
        Ok(())
    }

    /// Adds a timestamped value of a gauge. Later flushes do not repeat it.
    pub fn gauge_at(&mut self, id: &[u8], time_ns: i64, value: f64) -> Result<(), ValueError> {
        self.timestamped(id, Kind::TimestampedGauge, value, |timestamped| {
            timestamped.set(time_ns, value);
            Ok(())
        })
    }

    /// Adds measurements to a timer. `weight` is how many each stands for: 10 at a rate of 0.1.
    pub fn timer(&mut self, id: &[u8], values: &[f64], weight: u32) -> Result<(), ValueError> {
        if !values.iter().all(|value| value.is_finite()) {
            return Err(ValueError::NotFinite);
        }
        let new = |id: &Labels| State::Timer(Box::new(Timer::new(id)));
        if let State::Timer(timer) = self.state(id, Kind::Timer, 0.0, new)? {
            values.iter().for_each(|value| timer.add(*value, weight));
        }
        Ok(())
    }

    pub fn set(&mut self, id: &[u8], member: &[u8]) -> Result<(), ValueError> {
        if let State::Set(all) = self.state(id, Kind::Set, 0.0, |_| State::Set(Box::default()))? {
            all.add(member);
        }
        Ok(())
    }

    /// Updates the timestamped values of a metric.
    fn timestamped(
        &mut self,
        id: &[u8],
        kind: Kind,
        value: f64,
        change: impl FnOnce(&mut Timestamped) -> Result<(), ValueError>,
    ) -> Result<(), ValueError> {
        if self.timestamped >= self.limits.timestamped {
            return Err(ValueError::TooManyTimestamped { max: self.limits.timestamped });
        }

        let place = self.place(id, kind, value, |_| match kind {
            Kind::TimestampedCounter => State::TimestampedCounter(Box::default()),
            _ => State::TimestampedGauge(Box::default()),
        })?;
        let metric = self.metrics[place].as_mut().expect("places are those of metrics");
        let (State::TimestampedCounter(timestamped) | State::TimestampedGauge(timestamped)) =
            &mut metric.state
        else {
            return Ok(());
        };

        let before = timestamped.len();
        let is_first = !timestamped.is_changed();
        change(timestamped)?;
        self.timestamped =
            self.timestamped.saturating_add(timestamped.len()).saturating_sub(before);
        self.unflushed = self.unflushed.saturating_add(1);
        if is_first {
            self.unflushed_metrics.push(place);
        }
        Ok(())
    }

    /// The state of `id` as a metric of this kind, created by `new` if there is none.
    fn state(
        &mut self,
        id: &[u8],
        kind: Kind,
        value: f64,
        new: impl FnOnce(&Labels) -> State,
    ) -> Result<&mut State, ValueError> {
        let place = self.place(id, kind, value, new)?;
        Ok(&mut self.metrics[place].as_mut().expect("places are those of metrics").state)
    }

    fn place(
        &mut self,
        id: &[u8],
        kind: Kind,
        value: f64,
        new: impl FnOnce(&Labels) -> State,
    ) -> Result<usize, ValueError> {
        if !value.is_finite() {
            return Err(ValueError::NotFinite);
        }

        let hash = self.hasher.hash_one(id);
        let place = match self.find(hash, id, kind) {
            Some(place) => place,
            None => self.add(id, hash, new)?,
        };
        self.metrics[place].as_mut().expect("places are those of metrics").is_fresh = true;
        Ok(place)
    }

    fn find(&self, hash: u64, id: &[u8], kind: Kind) -> Option<usize> {
        let is_it = |place: &usize| {
            let metric = self.metrics[*place].as_ref();
            metric.is_some_and(|it| it.state.kind() == kind && it.id.as_bytes() == id)
        };
        self.places.find(hash, is_it).copied()
    }

    #[cold]
    fn add(
        &mut self,
        id: &[u8],
        hash: u64,
        new: impl FnOnce(&Labels) -> State,
    ) -> Result<usize, ValueError> {
        if self.places.len() >= self.limits.ids {
            return Err(ValueError::Full { max: self.limits.ids });
        }

        let id = Labels::from_canonical(id);
        let state = new(&id);
        let more = if let State::Timer(timer) = &state { timer.label_bytes() } else { 0 };
        let label_bytes = id.as_bytes().len().saturating_add(more);
        let of_all = self.label_bytes.saturating_add(label_bytes);
        if of_all > self.limits.label_bytes {
            return Err(ValueError::Long { max: self.limits.label_bytes });
        }

        self.label_bytes = of_all;
        let place = self.free.pop().unwrap_or_else(|| {
            self.metrics.push(None);
            self.metrics.len().saturating_sub(1)
        });
        let key = id.clone();
        let metric =
            Metric { id, series: None, state, label_bytes, is_fresh: true, seen_ns: i64::MIN };
        self.metrics[place] = Some(metric);

        let metrics = &self.metrics;
        let hasher = &self.hasher;
        self.places.insert_unique(hash, place, |place| {
            metrics[*place].as_ref().map_or(0, |metric| hasher.hash_one(metric.id.as_bytes()))
        });
        self.tell_apart(hash, &key);
        Ok(place)
    }

    /// Gives the metrics that share `id` distinct labels. One that already has its own keeps them.
    fn tell_apart(&mut self, hash: u64, id: &Labels) {
        let mut plain = None;
        for kind in Kind::PLAIN {
            let Some(place) = self.find(hash, id.as_bytes(), kind) else { continue };
            let Some(metric) = &mut self.metrics[place] else { continue };
            if *plain.get_or_insert(kind.name()) == kind.name() || metric.series.is_some() {
                continue;
            }

            let series = with_kind(id, kind);
            let bytes = series.as_bytes().len();
            metric.series = Some(series);
            metric.label_bytes = metric.label_bytes.saturating_add(bytes);
            self.label_bytes = self.label_bytes.saturating_add(bytes);
        }
    }

    /// Passes the samples of an interval (labels, time and value) to `each`, and starts the next
    /// interval. The samples are: a counter's value according to [`Counters`]; a gauge's last
    /// value; M3's default aggregations of a timer, with the label `agg`; a set's number of
    /// members. Gauges and totals keep their value. The others are reset and have no sample without
    /// new values.
    ///
    /// Flushes `count` metrics starting at index `from`, so that the caller can yield in between.
    /// Returns the index to continue at, if there are more. [`Self::flush_timestamped`] flushes the
    /// timestamped values.
    pub fn flush(
        &mut self,
        interval: &Range<i64>,
        from: usize,
        count: usize,
        mut each: impl FnMut(&Labels, i64, f64),
    ) -> Option<usize> {
        let begin_ns = interval.start;
        let end_ns = interval.end;
        let to = from.saturating_add(count).min(self.metrics.len());
        let has_room = self.has_room();

        for place in from..to {
            self.expire(place, end_ns, has_room);
            let Some(metric) = &mut self.metrics[place] else { continue };
            let labels = metric.series.as_ref().unwrap_or(&metric.id);

            match &mut metric.state {
                State::Gauge(value, _) => each(labels, end_ns, *value),
                State::Counter(total, is_known) if self.counters == Counters::Total => {
                    if !std::mem::replace(is_known, true) {
                        each(labels, begin_ns, 0.0);
                    }
                    each(labels, end_ns, *total);
                }
                _ if !metric.is_fresh => {}
                State::Counter(sum, _) => each(labels, end_ns, std::mem::take(sum)),
                State::Timer(timer) => {
                    timer.flush(&mut |labels: &Labels, value| each(labels, end_ns, value));
                }
                State::Set(members) => each(labels, end_ns, members.take()),
                State::TimestampedCounter(_) | State::TimestampedGauge(_) => {}
            }
            metric.is_fresh = false;
        }

        (to < self.metrics.len()).then_some(to)
    }

    /// Passes the samples of new timestamped values to `each`, metric by metric, until there are
    /// `count`. Returns whether there are more.
    pub fn flush_timestamped(
        &mut self,
        count: usize,
        mut each: impl FnMut(&Labels, i64, f64),
    ) -> bool {
        let mut given = 0_usize;
        let keep = self.timestamped_kept();

        while given < count
            && let Some(place) = self.unflushed_metrics.pop()
        {
            let Some(metric) = &mut self.metrics[place] else { continue };
            let labels = metric.series.as_ref().unwrap_or(&metric.id);
            let mut each = |time_ns, value| {
                given = given.saturating_add(1);
                each(labels, time_ns, value);
            };

            let (before, after) = match &mut metric.state {
                State::TimestampedCounter(timestamped) => {
                    (timestamped.len(), timestamped.flush(self.counters, keep, &mut each))
                }
                State::TimestampedGauge(timestamped) => {
                    (timestamped.len(), timestamped.flush(Counters::Sum, 0, &mut each))
                }
                _ => continue,
            };
            self.timestamped = self.timestamped.saturating_sub(before).saturating_add(after);
        }

        let has_more = !self.unflushed_metrics.is_empty();
        if !has_more {
            self.unflushed = 0;
        }
        has_more
    }

    fn has_room(&self) -> bool {
        self.places.len() < self.limits.ids / 2
    }

    /// How many timestamped values each counter keeps after they were flushed.
    fn timestamped_kept(&self) -> usize {
        let ids = self.places.len().max(1);
        (self.limits.timestamped / 2).checked_div(ids).unwrap_or(0).min(TIMESTAMPED_KEPT_MAX)
    }

    /// Removes a metric that has been idle for too long at the end of an interval.
    #[inline]
    fn expire(&mut self, place: usize, end_ns: i64, has_room: bool) {
        let Some(metric) = &mut self.metrics[place] else { return };
        let is_patient = has_room && metric.state.kind() == Kind::TimestampedCounter;
        let idle = if is_patient { TIMESTAMPED_IDLE } else { self.limits.idle };
        if metric.is_fresh {
            metric.seen_ns = end_ns;
        } else if end_ns.saturating_sub(metric.seen_ns) >= idle.0 {
            self.remove(place);
        }
    }

    fn remove(&mut self, place: usize) {
        let Some(metric) = self.metrics[place].take() else { return };
        self.label_bytes = self.label_bytes.saturating_sub(metric.label_bytes);
        if let State::TimestampedCounter(timestamped) | State::TimestampedGauge(timestamped) =
            &metric.state
        {
            self.timestamped = self.timestamped.saturating_sub(timestamped.len());
        }

        let hash = self.hasher.hash_one(metric.id.as_bytes());
        if let Ok(found) = self.places.find_entry(hash, |found| *found == place) {
            found.remove();
        }
        self.free.push(place);
    }
}

/// `id` with [`KIND_LABEL`] added. If the client uses that label itself, underscores are appended
/// to the name.
fn with_kind(id: &Labels, kind: Kind) -> Labels {
    let mut name = KIND_LABEL.to_owned();
    while id.get(&name).is_some() {
        name.push('_');
    }
    let mut builder = id.to_builder();
    builder.set(&name, kind.name());
    builder.finish()
}

#[cfg(test)]
mod tests;
