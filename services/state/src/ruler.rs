//! What cores tell each other about recording and alerting rules.

use m3_config::ruler::AlertmanagerConfig;
use m3_http::api::ApiError;
use m3_http::api::ruler::RulerCall;
use m3_http::client::Url;
use m3_io::ReplyTo;
use m3_ruler::group::Listing;
use m3_ruler::id::GroupId;
use m3_ruler::index::RuleIndex;
use m3_ruler::inputs::Lags;
use std::collections::BTreeSet;
use std::sync::Arc;

pub use m3_ruler::index::Groups;

pub type GroupLags = Vec<(GroupId, Lags)>;

pub enum RulerMessage {
    /// From core 0 to all.
    Assign(Arc<Assignment>),
    /// Return the status of the listed groups, as far as the core evaluates them. From core 0 to
    /// all.
    Status(Arc<StatusRequest>, ReplyTo<Vec<(GroupId, Listing)>>),
    /// Return the lags of the listed groups, as far as the core evaluates them. From core 0.
    OwnLags(BTreeSet<GroupId>, ReplyTo<GroupLags>),
    /// Return the lags of these groups from their leaders. To core 0.
    Lags(BTreeSet<GroupId>, ReplyTo<GroupLags>),
    /// Handle an API call about rules. To core 0.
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
    pub index: Arc<RuleIndex>,
    /// For each core, the groups that it evaluates.
    pub by_core: Vec<BTreeSet<GroupId>>,
    /// The entries of `alerting.alertmanagers`: the node's own, and then the Prometheus operator's.
    pub entries: Arc<[AlertmanagerConfig]>,
    /// The URL of each discovered Alertmanager, with the index of its entry in `entries`.
    pub alertmanagers: Vec<(usize, Url)>,
    /// For how long the node was down before it started, if it has had rules before.
    pub downtime_ms: Option<i64>,
    pub peers: PeersBacklog,
}

/// What the other nodes know of the senders' backlog after an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeersBacklog {
    #[default]
    Unknown,
    Arriving,
    /// Some peer has had no outage, or has finished waiting for the backlog.
    Absent,
}

pub struct RulerReply {
    pub status: u16,
    pub content_type: &'static str,
    pub body: String,
}
