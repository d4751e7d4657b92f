//! What a group needs from its surroundings: queries, writes, notifications and a stopwatch.

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::value::Value;
use m3_metric::{Histogram, Labels, STALE_NAN_BITS};
use serde::{Serialize, Serializer};

use crate::index::RuleIndex;
use crate::inputs::LateInputs;
use crate::scraped::Scraping;
use crate::status::{label_map, rfc3339};

#[expect(async_fn_in_trait, reason = "a group stays on one core, so its futures need not be Send")]
pub trait Backend {
    /// Runs an instant query. A range selector gives a matrix.
    async fn query(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError>;

    /// Runs an instant query that reads back what rules have written, such as `ALERTS`. It reads
    /// only this site's data, and the tenant's query limits do not apply.
    async fn query_state(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        self.query(expr, time_ms).await
    }

    /// Returns once the samples are durable and visible to queries. A sample replaces an earlier
    /// one of the same series and time. If some samples are rejected, the others are stored.
    async fn write(&self, samples: &[Sample]) -> Result<(), BackendError>;

    /// Queues alerts for the Alertmanagers. External labels have not been added.
    fn notify(&self, notifications: Vec<Notification>);

    /// Queues resolved alerts of one rule. A resolved alert is left out if alert relabeling gives
    /// it the same labels as an alert that still fires, because it would resolve that alert too. An
    /// alert counts as firing if its last sample in `ALERTS` is at most `age_ms` old.
    async fn notify_resolved(&self, notifications: Vec<Notification>, _age_ms: i64) {
        self.notify(notifications);
    }

    /// A hash of the labels with which an alert is sent, after external labels and relabeling. Two
    /// alerts with the same hash are one alert to every Alertmanager. `None` if external labels and
    /// relabeling can never give two different alerts the same labels.
    fn sent_identity(&self, _labels: &Labels) -> Option<u64> {
        None
    }

    /// The index of the rules of all loaded groups.
    fn rules(&self) -> Arc<RuleIndex> {
        Arc::default()
    }

    fn late_inputs(&self) -> Option<&LateInputs> {
        None
    }

    fn scraping(&self) -> Option<&Scraping> {
        None
    }

    /// While the history of a Prometheus is being imported, the time from which the imported data
    /// is complete; older samples may still be missing. `None` if no import is running.
    fn imported_since_ms(&self) -> Option<i64> {
        None
    }

    /// If this node has imported the data of a Prometheus, the time at which it found that
    /// Prometheus stopped. Prometheus has evaluated the rules until then.
    fn prometheus_stopped_ms(&self) -> Option<i64> {
        None
    }

    /// Whether another node may have evaluated this rule group at the evaluation time `turn_ms` or
    /// later, for example while this node was cut off from the cluster.
    fn may_be_replaced(&self, _turn_ms: i64) -> bool {
        false
    }

    /// Runs `queries` at the same time if it can, and returns their results in order. Cancels them
    /// and returns `None` if they take longer than the milliseconds given.
    async fn concurrently<F: Future>(&self, queries: Vec<F>, _: i64) -> Option<Vec<F::Output>> {
        let mut results = Vec::new();
        for query in queries {
            results.push(query.await);
        }
        Some(results)
    }

    /// Yields to other tasks if the group has used up its time slice. Work such as expanding
    /// templates can take long, and has no other point at which it yields.
    async fn pause(&self) {}

    /// Runs long `work` that cannot yield. A node's backend moves it to another thread, so that it
    /// blocks no other task; the default runs it in place.
    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    /// The uptime of the node, from a monotonic clock.
    fn now_ms(&self) -> i64;

    /// The Unix time at which the node started. Adding it to an uptime from [`Self::now_ms`] gives
    /// a time that can be compared with those of queries and samples.
    fn start_ms(&self) -> i64 {
        0
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The request itself is at fault: an error of PromQL, an invalid sample, or a limit.
    #[error("{0}")]
    Rejected(String),
    /// The same request may succeed later: no quorum, a timeout, overload.
    #[error("{0}")]
    Unavailable(String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct QueryResult {
    pub value: Value,
    /// Describes the data that the query could not read. The value is partial unless this is empty.
    pub missing: Vec<String>,
    /// A warning, set if the query treats OTLP delta samples as if they were a cumulative counter.
    pub delta_warning: Option<String>,
}

/// A sample that a rule writes.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    pub labels: Labels,
    pub time_ms: i64,
    /// The value or a stale marker. Zero if the sample is a histogram.
    pub value: f64,
    pub histogram: Option<Box<Histogram>>,
}

impl Sample {
    pub(crate) fn float(labels: Labels, time_ms: i64, value: f64) -> Self {
        Self { labels, time_ms, value, histogram: None }
    }

    pub(crate) fn stale(labels: Labels, time_ms: i64) -> Self {
        Self::float(labels, time_ms, f64::from_bits(STALE_NAN_BITS))
    }
}

/// A firing or resolved alert. A list of them serializes to the body of Alertmanager's
/// `POST /api/v2/alerts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Notification {
    #[serde(serialize_with = "serialize_labels")]
    pub labels: Labels,
    pub annotations: BTreeMap<String, String>,
    #[serde(rename = "startsAt", serialize_with = "serialize_time")]
    pub starts_at_ms: i64,
    /// When it was resolved, or when it expires unless it is sent again.
    #[serde(rename = "endsAt", serialize_with = "serialize_time")]
    pub ends_at_ms: i64,
    #[serde(rename = "generatorURL", skip_serializing_if = "String::is_empty")]
    pub generator_url: String,
    /// The time of the group's first evaluation that could change the alert's state. The notifier
    /// checks whether another node may have led the group since then. Zero if no query result has
    /// confirmed the alert since it was restored, or since a gap in scraping or evaluation.
    #[serde(skip)]
    pub next_turn_ms: i64,
    /// The resend delay or the group's interval, whichever is longer. See [`crate::expiry`].
    #[serde(skip)]
    pub period_ms: i64,
}

fn serialize_labels<S: Serializer>(labels: &Labels, serializer: S) -> Result<S::Ok, S::Error> {
    label_map(labels).serialize(serializer)
}

fn serialize_time<S: Serializer>(time_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&rfc3339(*time_ms))
}
