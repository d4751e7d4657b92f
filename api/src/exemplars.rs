//! Exemplars: storing those of a write alongside its samples, and querying them.

use super::CallHandler;
use super::error::reject;
use super::read::{fetch_of, notes_of};
use m3_coordinator::request::ExemplarsRequest;
use m3_dbnode::request::{Destination, Origin};
use m3_http::api::{ApiError, ExemplarsCall, Reply};
use m3_io::task::{JoinHandle, spawn_join};
use m3_metric::WriteBatch;
use m3_shard::exemplars::LateExemplarPolicy;
use std::rc::Rc;

/// The exemplars of a write that are being stored; `None` if it has none.
pub(super) struct StoredExemplars(Option<JoinHandle<u64>>);

impl StoredExemplars {
    /// Waits until they are durable, and returns their number.
    pub(super) async fn count(self) -> u64 {
        match self.0 {
            Some(stored) => stored.await,
            None => 0,
        }
    }
}

impl CallHandler {
    /// Takes the exemplars out of a batch and starts storing them. The samples are stored
    /// concurrently, so that one commit log sync covers both. Aggregated series have no exemplars.
    pub(super) fn store_exemplars(
        &self,
        to: Destination,
        batch: &mut WriteBatch,
    ) -> StoredExemplars {
        let exemplars = batch.exemplars.take();
        if exemplars.is_empty() || to.origin == Origin::AggregateOnly {
            return StoredExemplars(None);
        }
        let coordinator = Rc::clone(&self.coordinator);

        // Samples may arrive in any order, and so may their exemplars.
        let policy = LateExemplarPolicy::Accept;
        let stored = async move {
            coordinator.writer.write_exemplars(to.namespace, policy, exemplars).await
        };
        StoredExemplars(Some(spawn_join(stored)))
    }

    pub(super) async fn exemplars(&self, call: ExemplarsCall) -> Result<Reply, ApiError> {
        let ExemplarsCall { text, start_ms, end_ms, options } = call;
        let request = ExemplarsRequest { text, start_ms, end_ms, fetch: fetch_of(options) };
        let output = self.coordinator.searcher.exemplars(&request).await.map_err(reject)?;
        Ok(Reply::Exemplars { series: output.series, notes: notes_of(output.notes) })
    }
}
