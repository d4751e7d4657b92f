//! Why the coordinator rejects a request or fails. Each protocol maps this to its own errors.

use crate::rpc::Cause;
use m3_dbnode::error::FetchError;
use m3_dbnode::memory::NoMemory;
use m3_index::IndexError;
use m3_io::Gone;
use m3_io::panics::Panicked;
use m3_metric::{ErrorCode, StoragePolicy};
use m3_query::QueryError;
use std::sync::Arc;

/// Why the coordinator rejects a request or fails.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CoordinatorError {
    /// The request is wrong or exceeds a limit; the text says what would be right.
    #[error("{0}")]
    Invalid(String),
    /// A selector does not parse; the text says where.
    #[error("{0}")]
    Selector(String),
    /// The query does not parse, or failed while it ran.
    #[error("{0}")]
    Query(#[from] QueryError),
    /// A Graphite request is wrong or exceeds a limit.
    #[error("{0}")]
    Graphite(m3_graphite::Error),
    /// No namespace has this storage policy.
    #[error("could not find namespace for storage policy: {0}")]
    NoSuchPolicy(StoragePolicy),
    /// The request took longer than it may.
    #[error("query timed out in expression evaluation")]
    Timeout,
    /// The node's memory limit is reached; a later attempt may succeed.
    #[error("{0}")]
    Memory(#[from] NoMemory),
    /// The node is stopping or about to end.
    #[error("the node is stopping")]
    Stopping,
    /// The work panicked; it changed nothing.
    #[error("{0}")]
    Panicked(Panicked),
    /// A stream in memory does not decode.
    #[error("a stream in memory does not decode")]
    BrokenStream,
    /// A block file cannot be read; the text names it and says why.
    #[error("a block file cannot be read: {0}")]
    Block(String),
    /// A read for an export has this warning.
    #[error(
        "the export would be incomplete: {0}. Restore the samples or accept their loss, or export \
         the times before and after a corrupt block"
    )]
    IncompleteExport(String),
    /// Too few replicas can be reached for the consistency level of a request; the text is M3's.
    #[error("{0}")]
    Consistency(String),
    /// The request needs more of the cluster than can be reached; the text says what.
    #[error("{0}")]
    Unavailable(String),
    /// Another node did not respond. The read restarts without it.
    #[error("{why}")]
    NodeFailed { node: Arc<str>, why: String, cause: Cause },
    /// Series could not be deleted; the text says why. Some samples may be deleted.
    #[error("the deletion is not complete: {0}; it can be repeated")]
    Deletion(String),
    /// Another site failed, and its `errorBehavior` is `fail`.
    #[error("remote site {name}: {error}")]
    Remote { name: String, error: RemoteError },
}

/// Why another site has no result for a request. The texts contain no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// No connection could be made, or it broke before the response was complete.
    #[error("{0}")]
    Unreachable(String),
    /// The response was not complete in time.
    #[error("no complete response in time")]
    Timeout,
    /// The site responded with an error.
    #[error("status {status}: {message}")]
    Status { status: u16, code: ErrorCode, message: String },
    /// The response does not decode; the text says why.
    #[error("invalid response: {0}")]
    Malformed(String),
    /// The response exceeds a limit; the text names it.
    #[error("the response is too large: {0}")]
    TooLarge(String),
    /// The site does not evaluate fragments.
    #[error("the site does not evaluate fragments")]
    Unsupported,
}

/// A core that does not respond has closed.
impl From<Gone> for CoordinatorError {
    fn from(Gone: Gone) -> Self {
        Self::Stopping
    }
}

impl From<IndexError> for CoordinatorError {
    fn from(error: IndexError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl From<FetchError> for CoordinatorError {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Query(error) => Self::Query(error),
            FetchError::Matcher(text) => Self::Invalid(text),
            FetchError::Limit(text) => Self::Invalid(text),
            FetchError::TooManySeries => {
                Self::Invalid("query exceeded limit: too many series".to_owned())
            }
            FetchError::Timeout | FetchError::Canceled => Self::Timeout,
            FetchError::Memory(no_memory) => Self::Memory(no_memory),
            FetchError::Undecodable => Self::BrokenStream,
            FetchError::Block(text) | FetchError::FileGone(text) => Self::Block(text),
            FetchError::Bucket(text) => Self::Unavailable(text),
            FetchError::Panicked(panicked) => Self::Panicked(panicked),
            FetchError::Exiting => Self::Stopping,
        }
    }
}
