//! What standalone nodes and clusters share: the settings, and the sinks of values and samples.

use m3_aggregator::untimed::{Counters, Limits, Untimed, ValueError};
use m3_coordinator::rpc::StatsdStream;
use m3_formats::statsd::Sink;
use m3_metric::{Labels, RejectedSamples, SeriesRef, Span, Timestamp, WriteBatch};

/// A flush yields after this many metrics. A timer has 12 samples.
pub(super) const METRICS_PER_BATCH: usize = 1000;

/// How the values that a node receives are aggregated.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub stream: StatsdStream,
    pub interval: Span,
    /// How long a metric without new values is kept.
    pub idle: Span,
}

impl Settings {
    /// An aggregator without metrics.
    pub(super) fn untimed(&self) -> Untimed {
        let counters = if self.stream.is_cumulative { Counters::Total } else { Counters::Sum };
        Untimed::new(Limits { idle: self.idle, ..Limits::default() }, counters)
    }
}

/// A sink into this core's metrics, which counts rejected values.
pub(super) struct LocalSink<'a> {
    untimed: &'a mut Untimed,
    pub(super) rejected: RejectedSamples,
}

impl<'a> LocalSink<'a> {
    pub(super) fn new(untimed: &'a mut Untimed) -> Self {
        Self { untimed, rejected: RejectedSamples::default() }
    }

    fn note(&mut self, taken: Result<(), ValueError>) {
        if let Err(why) = taken {
            self.rejected.add(1, why.to_string());
        }
    }
}

impl Sink for LocalSink<'_> {
    fn counter(&mut self, id: &[u8], value: f64) {
        let taken = self.untimed.counter(id, value);
        self.note(taken);
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        let taken = self.untimed.counter_at(id, time.0, value);
        self.note(taken);
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        let taken = self.untimed.gauge_at(id, time.0, value);
        self.note(taken);
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        let taken = self.untimed.gauge(id, value, is_delta);
        self.note(taken);
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        // A float that is too large becomes the largest integer.
        let taken = self.untimed.timer(id, values, weight.round() as u32);
        self.note(taken);
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        let taken = self.untimed.set(id, member);
        self.note(taken);
    }
}

/// Chooses a sink for each value.
pub(super) trait Route {
    /// The sink for a value of the metric `id`.
    fn sink(&mut self, id: &[u8]) -> &mut dyn Sink;
}

/// A sink that passes each value to the one that its [`Route`] chooses.
pub(super) struct RoutingSink<R>(pub(super) R);

impl<R: Route> Sink for RoutingSink<R> {
    fn counter(&mut self, id: &[u8], value: f64) {
        self.0.sink(id).counter(id, value);
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.0.sink(id).counter_at(id, time, value);
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.0.sink(id).gauge_at(id, time, value);
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        self.0.sink(id).gauge(id, value, is_delta);
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        self.0.sink(id).timer(id, values, weight);
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        self.0.sink(id).set(id, member);
    }
}

/// Adds samples to `batch`. Consecutive samples of one series share its labels.
pub(super) fn add(batch: &mut WriteBatch) -> impl FnMut(&Labels, i64, f64) {
    let mut last = None;
    move |labels, time_ns, value| {
        let known =
            last.filter(|series: &SeriesRef| series.labels_in(&batch.buffer) == labels.as_bytes());
        last = known.or_else(|| batch.series(labels));
        if let Some(series) = last {
            batch.append(series, Timestamp(time_ns), value);
        }
    }
}
