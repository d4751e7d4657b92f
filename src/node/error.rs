//! Why a node or one of its cores does not start.

use super::complete_marker::MarkerError;
use super::control_plane::ControlError;
use crate::data_dir::DataDirError;
use m3_io::{CoreId, IoError};
use m3_listeners::ListenError;
use std::io;
use std::path::PathBuf;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Io(#[from] IoError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(
        "the data directory {} cannot be used: {reason}; choose another with --data-dir or give \
         this user permission to write there",
        path.display()
    )]
    Directory { path: PathBuf, reason: io::Error },
    #[error("{0} cores are more than the {max} a node can have", max = u16::MAX)]
    TooManyCores(usize),
    #[error("no random numbers: {0}")]
    Random(io::Error),
    #[error(transparent)]
    Core(CoreFailure),
}

/// The first error with which a core failed to start.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct CoreFailure(pub(super) StartError);

/// Why a core does not serve.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    /// Another core could not start and reports why, or the node is stopping.
    #[error("another core has stopped")]
    Closed,
    #[error("the core is closing")]
    Closing,
    #[error("core {0} began with the message {1:?}, not a catalog")]
    UnexpectedMessage(CoreId, &'static str),
    #[error("cannot listen for stop signals: {0}")]
    Signals(io::Error),
    #[error("core {0} cannot list the block files: {1}")]
    ListBlocks(CoreId, io::Error),
    #[error(
        "the data directory has blocks in {0}: give that as --bucket (blocks.bucket.url in a \
         file). To end the use of a bucket, run m3ring bucket download on the node first"
    )]
    NeedsBucket(String),
    #[error("core {0} cannot read the commit log: {1}")]
    Replay(CoreId, io::Error),
    #[error("core {0} cannot release old segments: {1}")]
    Recycle(CoreId, io::Error),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Marker(#[from] MarkerError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Io(#[from] IoError),
}
