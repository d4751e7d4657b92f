//! Parses large inputs on the core's thread pool, since the parsers cannot yield.
//!
//! A core does one at a time, which leaves the other threads of its pool to the disk.

use super::{Context, reject};
use m3_dbnode::memory::release_all;
use m3_http::api::ApiError;
use m3_io::{panics, run_blocking, spawn_join};
use std::sync::Arc;

/// The memory of the most nodes that the YAML parser accepts.
const YAML_BYTES_MAX: u64 = 32 << 20;
/// The memory for a byte of YAML without anchors.
const YAML_GROWTH: u64 = 64;

impl Context {
    pub(super) async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = self.offloads.acquire(1).await;
        let budget = Arc::clone(self.shared.storage.memory.budget());
        let work = move || {
            let result = panics::catch(work);
            // An idle thread would keep its free memory.
            release_all();
            budget.read_again();
            result
        };

        // The work goes on if its request is dropped, so a task holds the permit.
        let done = spawn_join(async move {
            let _permit = permit;
            run_blocking(work).await
        });
        done.await.map_err(|panicked| ApiError::internal(panicked.to_string()))
    }

    /// Even short rules may be costly: aliases multiply their nodes, and patterns are compiled.
    pub(super) async fn parse_rules<Y: AsRef<[u8]> + Send + 'static, T: Send + 'static>(
        &self,
        yaml: Y,
        parse: impl FnOnce(Y) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let text = yaml.as_ref();
        let bytes = if text.contains(&b'&') { u64::MAX } else { YAML_GROWTH * text.len() as u64 };
        let admitted = self.shared.storage.memory.admit_document(bytes.min(YAML_BYTES_MAX));
        let reservation = admitted.map_err(|no_memory| reject(no_memory.into()))?;

        let work = move || {
            let _reservation = reservation;
            parse(yaml)
        };
        self.offload(work).await?
    }
}
