//! What cores send each other for write forwarding.

use super::Message;
use crate::rpc::RpcError;
use m3_dbnode::forward::{BacklogRequest, SampleSet, TargetId, TenantSpan};
use m3_dbnode::request::{CoreRequest, ForwardSamples, LateSamplesRequest};
use m3_io::ReplyTo;

/// A message between cores about forwarding.
pub enum ForwardMessage {
    /// Close the windows that end by this time. From core 0 to all.
    Close(i64, ReplyTo<()>),
    Send(CoreRequest<ForwardSamples>),
    Late(LateSamplesRequest, ReplyTo<Vec<SampleSet>>),
    Backlogs(BacklogRequest, ReplyTo<Option<Vec<TenantSpan>>>),
    Probe(TargetId, ReplyTo<Result<(), RpcError>>),
}

impl From<ForwardMessage> for Message {
    fn from(message: ForwardMessage) -> Self {
        Self::Forward(Box::new(message))
    }
}
