//! The coordinator's errors as M3's and Prometheus' texts and status codes.

use m3_coordinator::CoordinatorError;
use m3_coordinator::error::RemoteError;
use m3_http::api::{ApiError, NO_MEMORY_RETRY_S};
use m3_query::QueryError;

/// `Retry-After` seconds for a node that is stopping or unreachable.
const STOPPING_RETRY_S: u32 = 5;

/// Converts an error for the client.
pub(super) fn reject(error: CoordinatorError) -> ApiError {
    match error {
        CoordinatorError::Query(error) => reject_query(&error),
        CoordinatorError::Selector(text) => ApiError::bad_parameter("match[]", &text),
        CoordinatorError::Invalid(text) => ApiError::bad_data(text),
        CoordinatorError::Graphite(error) => ApiError::bad_data(error.to_string()),
        CoordinatorError::NoSuchPolicy(policy) => ApiError::no_such_policy(&policy),
        CoordinatorError::Timeout => ApiError::timeout(error.to_string()),
        CoordinatorError::Memory(no_memory) => ApiError::exhausted(no_memory.text),
        CoordinatorError::Stopping | CoordinatorError::Unavailable(_) => {
            ApiError::unavailable(error.to_string(), STOPPING_RETRY_S)
        }
        CoordinatorError::Remote { error: ref cause, .. } => match cause {
            RemoteError::Timeout => ApiError::timeout(error.to_string()),
            // The same request would be rejected again.
            RemoteError::Status { status: 400 | 422, .. } | RemoteError::TooLarge(_) => {
                ApiError::execution(error.to_string())
            }
            _ => ApiError::unavailable(error.to_string(), STOPPING_RETRY_S),
        },
        CoordinatorError::Panicked(_)
        | CoordinatorError::BrokenStream
        | CoordinatorError::Block(_)
        | CoordinatorError::IncompleteExport(_)
        | CoordinatorError::Consistency(_)
        | CoordinatorError::NodeFailed { .. }
        | CoordinatorError::Deletion(_) => ApiError::internal(error.to_string()),
    }
}

/// Converts an error for a sender of samples. Transient errors get a status that every sender
/// retries.
pub(super) fn reject_write(error: CoordinatorError) -> ApiError {
    match error {
        CoordinatorError::Memory(no_memory) => {
            ApiError::unavailable(no_memory.text, NO_MEMORY_RETRY_S)
        }
        other => reject(other),
    }
}

fn reject_query(error: &QueryError) -> ApiError {
    match error {
        QueryError::Parse(_) | QueryError::BadData(_) => {
            ApiError::bad_parameter("query", &error.to_string())
        }
        QueryError::Execution(_) | QueryError::TooManySamples => {
            ApiError::execution(error.to_string())
        }
    }
}
