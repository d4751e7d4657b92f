//! What cores send each other for downsampling.

use super::Message;
use crate::CoordinatorError;
use crate::rpc::{Recomputed, RpcError};
use m3_dbnode::downsample::{RollupShare, WindowJob};
use m3_dbnode::request::{CoreRequest, SumWindows};
use m3_io::{Gone, ReplyTo};
use m3_metric::Span;
use std::sync::Arc;

/// A message between cores about windows.
pub enum WindowsMessage {
    /// Close the windows that end by this time. From core 0 to all.
    Close(Span, i64, ReplyTo<()>),
    Sum(CoreRequest<SumWindows>),
    /// Combine these shares of a job, and store their values with this stamp. From core 0 to all.
    Combine(Vec<RollupShare>, Arc<WindowJob>, i64, ReplyTo<Result<(), WindowsError>>),
    /// Return whether the core may compute windows without the other member of its pair.
    InSync(ReplyTo<bool>),
    /// Return the core's late-windows file.
    Late(ReplyTo<Vec<u8>>),
    /// To core 0.
    Recompute(WindowJob, ReplyTo<Result<Recomputed, WindowsError>>),
}

/// Why windows are computed or forwarded later.
#[derive(Debug, thiserror::Error)]
pub enum WindowsError {
    #[error(transparent)]
    Rpc(#[from] RpcError),
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    #[error("the node has closed no window yet")]
    NothingClosed,
    #[error("another node is taking over the windows")]
    NotLeader,
    #[error("windows that were never computed come first")]
    Behind,
    #[error("running sums wait for the other side of the switch to or from the aggregator tier")]
    OtherSide,
    #[error("{node}: {why}")]
    NodeFailed { node: Arc<str>, why: String },
    #[error(
        "{shards} shards lack a majority of replicas; these nodes are down, recovering, behind \
         with their clocks, or have other rules or forwarding targets: {unusable}"
    )]
    NoMajority { shards: u32, unusable: String },
    #[error("no storage node that is up has this target; add it to their configuration")]
    NoForwarder,
    #[error(
        "only {stored} of {nodes} nodes have stored the backlog of a throttled tenant: see that \
         all have this release, this target and free disk space"
    )]
    BacklogNotStored { stored: usize, nodes: usize },
    #[error("replicas have values with a later stamp; see that the clocks are synchronized")]
    Superseded,
    /// Too few replicas stored the values; the text has their reasons.
    #[error("{0}")]
    NotStored(String),
}

impl From<Gone> for WindowsError {
    fn from(gone: Gone) -> Self {
        Self::Coordinator(gone.into())
    }
}

impl From<WindowsMessage> for Message {
    fn from(message: WindowsMessage) -> Self {
        Self::Windows(Box::new(message))
    }
}
