//! Errors of a core's storage.

use crate::memory::NoMemory;
use m3_index::IndexError;
use m3_io::file::ReplaceError;
use m3_io::panics::Panicked;
use m3_metric::go_regex::TooExpensive;
use m3_shard::commitlog::LogRejection;
use std::io;

/// Why a read failed. Texts are carried as strings because this error is sent between nodes.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FetchError {
    /// More series matched than may be fetched.
    #[error("the query matches more series than it may fetch")]
    TooManySeries,
    #[error("{0}")]
    Query(m3_query::QueryError),
    /// A matcher does not compile, or is too expensive.
    #[error("{0}")]
    Matcher(String),
    #[error("the read timed out")]
    Timeout,
    /// The caller stopped waiting for the response.
    #[error("the read was canceled")]
    Canceled,
    /// The node's memory limit is reached.
    #[error("{0}")]
    Memory(NoMemory),
    /// The request exceeds a limit on series or samples; the text names the limit.
    #[error("{0}")]
    Limit(String),
    /// The read panicked, without changing anything.
    #[error("the read panicked: {}", .0.text)]
    Panicked(Panicked),
    /// The node is exiting because a write left its store inconsistent.
    #[error("the node is exiting")]
    Exiting,
    #[error("a stream in memory cannot be decoded")]
    Undecodable,
    /// A block file was removed during the read, which has to start over.
    #[error("{0}")]
    FileGone(String),
    /// A block file cannot be read; the text names it and says why.
    #[error("{0}")]
    Block(String),
    /// The bucket does not respond, or lacks an object that the read cannot do without.
    #[error("{0}")]
    Bucket(String),
}

impl From<IndexError> for FetchError {
    fn from(error: IndexError) -> Self {
        Self::Matcher(error.to_string())
    }
}

impl From<TooExpensive> for FetchError {
    fn from(error: TooExpensive) -> Self {
        Self::Matcher(error.to_string())
    }
}

/// Why samples were not deleted from memory.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    #[error(transparent)]
    Matcher(#[from] IndexError),
    #[error(transparent)]
    Log(#[from] LogRejection),
    /// The node is exiting, or a stream cannot be decoded.
    #[error(transparent)]
    Store(#[from] FetchError),
    /// Shards were to be freed, and the placement has changed.
    #[error("the node serves some of the shards again")]
    Served,
    #[error(transparent)]
    Save(#[from] SaveError),
}

/// Why a core did not join a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("timed out waiting for file removals to finish: the disk is full or very slow")]
    Busy,
    #[error(transparent)]
    Log(#[from] LogRejection),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why a replica's state file was not written.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error(transparent)]
    Log(#[from] LogRejection),
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    Replace(#[from] ReplaceError),
}
