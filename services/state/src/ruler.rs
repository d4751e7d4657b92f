//! What cores tell each other about recording and alerting rules.

mod files;

pub use files::{Namespace, RuleFilesError, check_complete, read_files};

use m3_http::api::ApiError;
use m3_http::api::ruler::RulerCall;
use m3_http::client::Url;
use m3_io::ReplyTo;
use m3_metric::{Labels, LabelsBuilder};
use m3_ruler::compiled::CompiledGroup;
use m3_ruler::group::Listing;
use m3_ruler::schedule::group_hash;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The labels of a user; empty for the operator.
pub type Tenant = BTreeMap<String, String>;

pub type Groups = BTreeMap<GroupId, Arc<CompiledGroup>>;

#[must_use]
pub fn to_labels(pairs: &BTreeMap<String, String>) -> Labels {
    let mut labels = LabelsBuilder::default();
    for (name, value) in pairs {
        labels.set(name, value);
    }
    labels.finish()
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId {
    pub tenant: Tenant,
    /// The path of the group's file, or its namespace in the configuration API.
    pub file: String,
    pub name: String,
}

impl GroupId {
    /// The same on all nodes. Users can choose names whose hashes are equal.
    #[must_use]
    pub fn hash(&self) -> u64 {
        group_hash(&to_labels(&self.tenant), &self.file, &self.name)
    }
}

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

/// The counters of one core.
#[derive(Clone, Debug, Default)]
pub struct RulerStats {
    /// The groups that the core evaluates.
    pub groups: Vec<(GroupId, GroupStats)>,
    /// By the URL of the Alertmanager.
    pub queues: BTreeMap<String, QueueStats>,
    /// Alerts that could not be relabeled.
    pub invalid_alerts: u64,
    /// Whether the last reload of the rule files failed; core 0 has it.
    pub are_files_bad: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct GroupStats {
    pub rules: u64,
    pub interval_ms: i64,
    pub evaluations: u64,
    pub failures: u64,
    pub partial: u64,
    pub iterations: u64,
    pub missed: u64,
    pub filled: u64,
    pub last_ms: i64,
    pub last_duration_ms: i64,
    pub last_samples: u64,
}

/// Counts of alerts.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueStats {
    pub sent: u64,
    pub errors: u64,
    pub dropped: u64,
    pub length: u64,
}
