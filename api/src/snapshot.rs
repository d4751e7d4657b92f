//! Prometheus' snapshot endpoint.

use super::AdminHandler;
use m3_http::api::{ApiError, Reply, SnapshotCall};
use m3_state::message::{NodeMessage, SnapshotFailure};

impl AdminHandler {
    pub(super) async fn snapshot(&self, call: SnapshotCall) -> Result<Reply, ApiError> {
        match call {
            SnapshotCall::Make { skips_head } => {
                let made =
                    self.core.call_first_core(|back| NodeMessage::Snapshot(skips_head, back));
                let name = made.await?.map_err(reject)?;
                // A name has nothing that JSON escapes.
                Ok(Reply::Data(format!("{{\"name\":\"{name}\"}}")))
            }
            SnapshotCall::Remove(name) => {
                let message = |back| NodeMessage::RemoveSnapshot(name.clone(), back);
                if self.core.call_first_core(message).await?.map_err(reject)? {
                    return Ok(Reply::Done);
                }
                Err(ApiError::not_found(format!("there is no snapshot {name:?}")))
            }
        }
    }
}

fn reject(why: SnapshotFailure) -> ApiError {
    match why {
        SnapshotFailure::TooMany => ApiError::conflict(why.to_string()),
        SnapshotFailure::Stopping | SnapshotFailure::Core(_) | SnapshotFailure::Io(_) => {
            ApiError::internal(why.to_string())
        }
    }
}
