//! What cores tell each other about recording and alerting rules.

use m3_http::api::ApiError;
use m3_http::api::ruler::RulerCall;
use m3_http::client::Url;
use m3_io::ReplyTo;
use m3_ruler::compiled::CompiledGroup;
use m3_ruler::group::Listing;
use m3_ruler::id::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type Groups = BTreeMap<GroupId, Arc<CompiledGroup>>;

pub enum RulerMessage {
    /// From core 0 to all.
    Assign(Arc<Assignment>),
    /// Return the state of those of these groups that the core evaluates. From core 0 to all.
    Status(Arc<StatusRequest>, ReplyTo<Vec<(GroupId, Listing)>>),
    /// To core 0.
    Call(RulerCall, ReplyTo<Result<RulerReply, ApiError>>),
}

pub struct StatusRequest {
    pub groups: BTreeSet<GroupId>,
    /// The names of the rules whose alerts are wanted; `None` for all.
    pub alerts_of: Option<BTreeSet<String>>,
}

/// What a node is to evaluate, and where it sends alerts.
#[derive(Debug, Default, PartialEq)]
pub struct Assignment {
    /// All groups, whichever node leads them.
    pub groups: Arc<Groups>,
    /// For each core, the groups that it evaluates.
    pub by_core: Vec<BTreeSet<GroupId>>,
    /// Base URLs, each with the index of its entry in the configuration.
    pub alertmanagers: Vec<(usize, Url)>,
    /// Whether evaluation waits for the backlog that senders have after the node's downtime.
    pub awaits_backlog: bool,
}

pub struct RulerReply {
    pub status: u16,
    pub content_type: &'static str,
    pub body: String,
}
