//! `/api/v1/metadata`: type, help and unit of the metrics that a caller may see.

use super::ReadHandler;
use super::error::reject;
use m3_coordinator::request::{FetchOptions, SearchRequest, Selectors};
use m3_http::api::{ApiError, Reply};
use m3_metric::Caller;
use m3_metric::family::{FamilyFilter, VisibleSeries};
use m3_metric::labels::METRIC_NAME;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_state::message::NodeMessage;

impl ReadHandler {
    pub(super) async fn families(
        &self,
        mut wanted: FamilyFilter,
        caller: Caller,
    ) -> Result<Reply, ApiError> {
        if let Some(restriction) = &caller.restriction {
            let matchers = restriction.matchers.clone();
            let tenants = caller.tenants.clone();
            let request = SearchRequest {
                selectors: Selectors::Matchers(Vec::new()),
                start_ms: TIME_MS_MIN,
                end_ms: TIME_MS_MAX,
                fetch: FetchOptions {
                    timeout: self.core.shared.settings.config.query.timeout,
                    caller,
                    ..FetchOptions::default()
                },
            };

            let found =
                self.core.coordinator.searcher.label_values(METRIC_NAME.to_owned(), request).await;
            let metrics = found.map_err(reject)?.names.into_iter().collect();
            wanted.seen = Some(VisibleSeries { metrics, matchers, tenants });
        }

        let message = |back| NodeMessage::FindFamilies(wanted, back);
        Ok(Reply::Data(self.core.call_first_core(message).await?))
    }
}
