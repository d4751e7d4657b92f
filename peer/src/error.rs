//! Why a request has no response, and why a connection does not become a link.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use m3_io::time::Monotonic;

use crate::connection::EndReason;
use crate::frame::FrameError;
use crate::greeting::NodeIdentity;

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("no node has the name {node}")]
    Unknown { node: Arc<str> },
    /// The node is known to be down, so the request was not sent.
    #[error("node {node} has been down for {:.1} s: {why}", down_for.as_secs_f64())]
    Down { node: Arc<str>, since: Monotonic, down_for: Duration, why: Arc<str> },
    /// The request may have had its effect.
    #[error("the link to node {node} ended before the response came: {why}")]
    Lost { node: Arc<str>, why: Arc<str> },
    /// The request may have had its effect.
    #[error("node {node} did not respond within {:.1} s", after.as_secs_f64())]
    Timeout { node: Arc<str>, after: Duration },
    /// `text` is the other node's reason. The `code` is 0 if its release sends none.
    #[error("node {node} rejected the request: {text}")]
    Rejected { node: Arc<str>, code: u8, text: String },
    #[error("a request of {bytes} bytes is more than the {max} that node {node} accepts")]
    TooLong { node: Arc<str>, bytes: usize, max: usize },
    /// The request was for another incarnation than the node's present one, `incarnation`.
    #[error("node {node} has been restarted")]
    Restarted { node: Arc<str>, incarnation: u64 },
    /// This core has as many links as it may, and all are in use.
    #[error("this core has the {max} links to other nodes that it may have (links_max)")]
    TooManyLinks { max: usize },
}

impl LinkError {
    /// Whether the request certainly had no effect: it was not sent, or was rejected.
    #[must_use]
    pub fn is_without_effect(&self) -> bool {
        !matches!(self, Self::Lost { .. } | Self::Timeout { .. })
    }
}

/// Why a connection does not become a link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Ended(#[from] EndReason),
    #[error("the TLS handshake with {host} failed: {error}")]
    Tls { host: String, error: Box<dyn std::error::Error> },
    #[error("{address} did not respond within {:.1} s", after.as_secs_f64())]
    Timeout { address: String, after: Duration },
    #[error(
        "node {} belongs to cluster {}, node {} to cluster {}",
        peer.node, peer.cluster, me.node, me.cluster
    )]
    OtherCluster { me: NodeIdentity, peer: NodeIdentity },
    #[error("the node at that address has the id {found}, not {expected}")]
    OtherNode { found: Arc<str>, expected: Arc<str> },
    #[error("node {} has {} cores and no core {core}", me.node, me.cores)]
    NoSuchCore { me: NodeIdentity, core: u16 },
    #[error(
        "node {me} speaks versions {} to {} of frames, node {peer} versions {} to {}: upgrade one \
         release at a time",
        ours.start(), ours.end(), theirs.start(), theirs.end()
    )]
    NoCommonVersion {
        me: Arc<str>,
        ours: RangeInclusive<u8>,
        peer: Arc<str>,
        theirs: RangeInclusive<u8>,
    },
    #[error("it chose version {0} of frames")]
    UnknownVersion(u8),
    #[error(transparent)]
    Outdated(#[from] OutdatedRelease),
}

/// The node with this id runs a release from before the previous one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {0} runs a release that is too old to work beside this one: upgrade all nodes through \
     release 4205cfd, or stop all nodes and upgrade them together"
)]
pub struct OutdatedRelease(pub Arc<str>);

/// The reason for which this end closes the connection; the other end is sent its text.
impl From<HandshakeError> for EndReason {
    fn from(error: HandshakeError) -> Self {
        Self::Stopped(error.to_string().into())
    }
}
