//! A [`Backend`] that keeps its samples in memory and queries them with the real engine.

use super::notation::{self, Item, NotationError};
use crate::backend::{Backend, BackendError, Notification, QueryResult, Sample};
use m3_metric::go_regex::{Captures, Regex};
use m3_metric::histogram::Buckets;
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels, MatchOp, Matcher, ResetHint};
use m3_query::{Evaluation, FragmentEval, QueryError, QueryParams, Samples, Selection, Step};
use m3_query::{pattern, promql};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

/// Runs a future that only waits for a [`MemoryBackend`], or yields.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

#[derive(Debug, Default)]
pub struct MemoryBackend {
    /// The step of subqueries without one, if it is not the engine's default.
    default_step_ms: Option<i64>,
    series: RefCell<BTreeMap<Labels, Series>>,
    regexes: RefCell<BTreeMap<String, Regex>>,
    notifications: RefCell<Vec<Notification>>,
}

/// Times ascend, and no float has the time of a histogram.
#[derive(Debug, Default)]
struct Series {
    times_ms: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<(i64, Histogram)>,
}

impl MemoryBackend {
    #[must_use]
    pub fn with_default_step(step_ms: i64) -> Self {
        Self { default_step_ms: Some(step_ms), ..Self::default() }
    }

    /// Stores a series such as `up{job="a"} 1 0x3`, with its first value at `start_ms`.
    pub fn load(&self, line: &str, start_ms: i64, interval_ms: i64) -> Result<(), NotationError> {
        let (labels, items) = notation::parse_series(line)?;
        for (step, item) in (0..).zip(&items) {
            self.insert_item(&labels, start_ms + step * interval_ms, item);
        }
        Ok(())
    }

    pub(super) fn insert_item(&self, labels: &Labels, time_ms: i64, item: &Item) {
        match item {
            Some(notation::Sample::Float(value)) => self.insert(labels, time_ms, *value, None),
            Some(notation::Sample::Histogram(histogram, _)) => {
                self.insert(labels, time_ms, 0.0, Some(histogram));
            }
            None => {}
        }
    }

    /// Stores a sample, in place of one with the same time.
    pub fn insert(&self, labels: &Labels, time_ms: i64, value: f64, histogram: Option<&Histogram>) {
        let mut all = self.series.borrow_mut();
        let Series { times_ms, values, histograms } = all.entry(labels.clone()).or_default();
        let floats = within(times_ms, |ms| *ms, time_ms, time_ms);
        let others = within(histograms, |(ms, _)| *ms, time_ms, time_ms);

        let histogram = histogram.cloned().map(|mut histogram| {
            let float_before_ms = times_ms[..floats.start].last();
            let before =
                histograms[..others.start].last().filter(|(ms, _)| Some(ms) > float_before_ms);
            set_reset_hint(before.map(|(_, before)| before), &mut histogram);
            (time_ms, histogram)
        });
        times_ms.splice(floats.clone(), histogram.is_none().then_some(time_ms));
        values.splice(floats, histogram.is_none().then_some(value));
        histograms.splice(others, histogram);
    }

    /// The notifications since the last call.
    pub fn take_notifications(&self) -> Vec<Notification> {
        self.notifications.take()
    }

    /// Runs an instant query.
    pub fn evaluate(&self, expr: &str, time_ms: i64) -> Result<Value, QueryError> {
        let mut params = QueryParams { instant: true, ..QueryParams::range(time_ms, time_ms, 1) };
        params.default_step_ms = self.default_step_ms.unwrap_or(params.default_step_ms);
        let plan = promql::plan(promql::parse(expr)?, params)?.with_text(expr);

        let mut partials = Vec::new();
        for fragment in plan.fragments() {
            let Selection { matchers, start_ms, end_ms, .. } = &fragment.selection;
            let mut evaluation = FragmentEval::new(fragment);
            for (labels, series) in &*self.series.borrow() {
                if self.matches(matchers, labels)? {
                    evaluation.push(labels.as_bytes(), &series.between(*start_ms, *end_ms))?;
                }
            }
            partials.push(vec![evaluation.finish()]);
        }

        let mut evaluation = Evaluation::new(plan, partials);
        loop {
            if let Step::Done(result) = evaluation.step() {
                return result.map(|output| output.value);
            }
        }
    }

    fn matches(&self, matchers: &[Matcher], labels: &Labels) -> Result<bool, QueryError> {
        for Matcher { name, op, value } in matchers {
            let actual = labels.get(name).unwrap_or_default();
            let is_match = match op {
                MatchOp::Equal => actual == value,
                MatchOp::NotEqual => actual != value,
                MatchOp::Regex => self.matches_regex(value, actual)?,
                MatchOp::NotRegex => !self.matches_regex(value, actual)?,
            };
            if !is_match {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn matches_regex(&self, pattern: &str, text: &str) -> Result<bool, QueryError> {
        let mut regexes = self.regexes.borrow_mut();
        if !regexes.contains_key(pattern) {
            let regex = pattern::compile(pattern, Captures::Drop);
            let regex = regex.map_err(|error| QueryError::BadData(error.to_string()))?;
            regexes.insert(pattern.to_owned(), regex);
        }
        Ok(regexes[pattern].is_match_unlimited(text))
    }
}

impl Backend for MemoryBackend {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        match self.evaluate(expr, time_ms) {
            Ok(value) => Ok(QueryResult { value, missing: Vec::new(), delta_warning: None }),
            Err(error) => Err(BackendError::Rejected(error.to_string())),
        }
    }

    async fn write(&self, samples: &[Sample]) -> Result<(), BackendError> {
        for Sample { labels, time_ms, value, histogram } in samples {
            self.insert(labels, *time_ms, *value, histogram.as_deref());
        }
        Ok(())
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.notifications.borrow_mut().extend(notifications);
    }

    fn now_ms(&self) -> i64 {
        0
    }
}

impl Series {
    fn between(&self, start_ms: i64, end_ms: i64) -> Samples<'_> {
        let floats = within(&self.times_ms, |ms| *ms, start_ms, end_ms);
        Samples {
            histograms: &self.histograms[within(&self.histograms, |(ms, _)| *ms, start_ms, end_ms)],
            ..Samples::of_floats(&self.times_ms[floats.clone()], &self.values[floats])
        }
    }
}

/// The positions of the samples from `start_ms` up to and including `end_ms`.
fn within<T>(
    samples: &[T],
    time_ms: fn(&T) -> i64,
    start_ms: i64,
    end_ms: i64,
) -> std::ops::Range<usize> {
    let start = samples.partition_point(|sample| time_ms(sample) < start_ms);
    start..samples.partition_point(|sample| time_ms(sample) <= end_ms).max(start)
}

/// Sets the counter reset hint of `next` as Prometheus' storage would, given the previous sample
/// `before`. Prometheus keeps consecutive counter histograms without a reset in one chunk, and
/// reports "no reset" only within a chunk. In all other cases the hint is "unknown".
pub fn set_reset_hint(before: Option<&Histogram>, next: &mut Histogram) {
    if next.reset_hint == ResetHint::Gauge {
        return;
    }

    let goes_on = before.is_some_and(|before| {
        let has_all = |before: &Buckets, next: &Buckets| {
            before.iter().all(|(index, count)| {
                next.iter().any(|(other, more)| other == index && more >= count)
            })
        };
        before.reset_hint != ResetHint::Gauge
            && next.reset_hint != ResetHint::Reset
            && before.schema == next.schema
            && before.zero_threshold == next.zero_threshold
            && before.bounds == next.bounds
            && before.count <= next.count
            && before.zero_count <= next.zero_count
            && has_all(&before.positive, &next.positive)
            && has_all(&before.negative, &next.negative)
    });
    next.reset_hint = if goes_on { ResetHint::NoReset } else { ResetHint::Unknown };
}
