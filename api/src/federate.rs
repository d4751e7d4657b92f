//! `/federate`: the newest sample of every series that matches, for another Prometheus to scrape.

use super::ReadHandler;
use super::error::reject;
use super::read::{fetch_of, notes_of};
use m3_coordinator::CoordinatorError;
use m3_coordinator::request::{ReadRequest, Selection};
use m3_http::api::{ApiError, MetadataCall, Reply};
use m3_metric::labels::METRIC_NAME;
use m3_metric::sample::is_stale;
use m3_metric::value::{Element, Series};
use m3_metric::{Labels, slices};
use m3_query::QueryError;
use m3_query::promql::parse_any_selector;

impl ReadHandler {
    pub(super) async fn federate(&self, call: MetadataCall) -> Result<Reply, ApiError> {
        let lookback_ms = call
            .options
            .lookback_ms
            .unwrap_or(self.core.shared.settings.config.query.lookback_ms());
        let start_ms = call.end_ms.saturating_sub(lookback_ms);
        let end_ms = call.end_ms;

        // Unlike Prometheus' other endpoints, `/federate` accepts a selector whose matchers all
        // match the empty value, such as `{job=~".*"}`.
        let mut requests = Vec::new();
        for text in &call.selectors {
            let matchers = parse_any_selector(text)
                .map_err(|error| ApiError::bad_parameter("match[]", &error.to_string()))?;
            requests.push(ReadRequest {
                selection: Selection::Matchers(matchers),
                start_ms,
                end_ms,
            });
        }

        let read = self.core.coordinator.engine.read(&requests, &fetch_of(call.options)).await;
        let (outputs, mut notes) = read.map_err(|error| match error {
            CoordinatorError::Query(QueryError::Parse(error)) => {
                ApiError::bad_parameter("match[]", &error.to_string())
            }
            other => reject(other),
        })?;
        self.warn_of_deltas("federation", &outputs, &mut notes);

        let external = Vec::from_iter(self.core.shared.settings.config.federated_labels());
        let newest = |Series { labels, points, mut histograms }: Series| {
            let labels = with_external(labels, &external);
            let point = points.last().copied();
            let histogram = histograms
                .pop()
                .filter(|(time_ms, _)| point.is_none_or(|(earlier_ms, _)| earlier_ms < *time_ms));

            // A stale series is left out.
            if let Some((time_ms, histogram)) = histogram {
                let histogram = (!is_stale(histogram.sum)).then(|| Box::new(histogram));
                return histogram.map(|one| Element {
                    labels,
                    time_ms,
                    value: 0.0,
                    histogram: Some(one),
                });
            }

            let (time_ms, value) = point.filter(|(_, value)| !is_stale(*value))?;
            Some(Element { labels, time_ms, value, histogram: None })
        };

        let samples = m3_io::in_slices(async {
            let series = slices::concat(outputs.into_iter().map(|output| output.series).collect());
            let mut samples = slices::filter_map(series.await, newest).await;
            slices::sort_by(&mut samples, |a, b| {
                let by_name = a.labels.get(METRIC_NAME).cmp(&b.labels.get(METRIC_NAME));
                by_name.then_with(|| a.labels.cmp(&b.labels)).then(b.time_ms.cmp(&a.time_ms))
            })
            .await;

            // Several selectors may match one series, and external labels may make two equal.
            slices::dedup_by(&mut samples, |one, other| one.labels == other.labels).await;
            samples
        })
        .await;
        Ok(Reply::Exposition { samples, notes: notes_of(notes) })
    }
}

/// Adds those of the `external` labels that a series lacks.
fn with_external(labels: Labels, external: &[(&String, &String)]) -> Labels {
    if external.is_empty() {
        return labels;
    }

    let mut all = labels.to_builder();
    for (name, value) in external.iter().filter(|(name, _)| labels.get(name).is_none()) {
        all.set(name, value);
    }
    all.finish()
}
