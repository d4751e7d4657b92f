//! Queries of exemplars.

use super::ReadHandler;
use super::error::reject;
use super::read::{fetch_of, notes_of};
use m3_coordinator::request::ExemplarsRequest;
use m3_http::api::{ApiError, ExemplarsCall, Reply};

impl ReadHandler {
    pub(super) async fn exemplars(&self, call: ExemplarsCall) -> Result<Reply, ApiError> {
        let ExemplarsCall { text, start_ms, end_ms, options } = call;
        let request = ExemplarsRequest { text, start_ms, end_ms, fetch: fetch_of(options) };
        let output = self.core.coordinator.searcher.exemplars(&request).await.map_err(reject)?;
        Ok(Reply::Exemplars { series: output.series, notes: notes_of(output.notes) })
    }
}
