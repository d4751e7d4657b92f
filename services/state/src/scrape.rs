//! What cores tell each other about scraping.

use m3_config::operator::Output;
use m3_config::scrape::{Job, Jobs};
use m3_coordinator::relabel::Rules;
use m3_formats::scrape::Options;
use m3_http::api::ApiError;
use m3_http::api::scrape::ScrapeCall;
use m3_http::client::Url;
use m3_io::ReplyTo;
use m3_io::budget::Budget;
use m3_metric::family::FamilyMetadata;
use m3_metric::{Labels, Timestamp};
use m3_ruler::hash_tree::HashTree;
use m3_ruler::scraped::Scraping;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub enum ScrapeMessage {
    /// From core 0 to all.
    Assign(Arc<Assignment>),
    /// Return the state of the core's targets, by their ids. From core 0 to all.
    Status(ReplyTo<Vec<(u64, Arc<TargetStatus>)>>),
    /// Handle an API call, and return the body of the response. To core 0, like the variants below.
    Call(ScrapeCall, ReplyTo<Result<Vec<u8>, ApiError>>),
    /// Read the scrape jobs again, and return whether any file configures scraping.
    Reload(ReplyTo<Result<bool, String>>),
    /// Return the jobs that are in force.
    Jobs(ReplyTo<Jobs>),
    /// Return what the node takes from `operator.configFile`.
    Operator(ReplyTo<Arc<Output>>),
    /// Record that this many buffered scrapes are lost because the node stops.
    Lost(u64, ReplyTo<()>),
}

/// A job with its compiled rules.
#[derive(Debug)]
pub struct Pool {
    pub job: Arc<Job>,
    /// A hash of the job's name and definition, on which the nodes with the same job agree.
    pub digest: u64,
    /// The labels that a target has unless its discovery sets them.
    pub default_labels: BTreeMap<String, String>,
    pub target_rules: Rules,
    pub metric_rules: Rules,
}

#[derive(Clone, Debug)]
pub struct Target {
    /// A hash of the job's name, the labels and the URL, on which all nodes agree.
    pub id: u64,
    pub pool: Arc<Pool>,
    /// The index of the job's discovery that has found it.
    pub discovery: usize,
    /// The labels that its series get.
    pub labels: Arc<Labels>,
    pub url_text: String,
    /// The URL to scrape, or the error with which every scrape fails without sending a request.
    pub url: Result<Url, String>,
    pub interval: Duration,
    pub timeout: Duration,
    pub options: Options,
}

/// What a node is to scrape.
#[derive(Debug)]
pub struct Assignment {
    /// The names of the node's jobs, including those without targets.
    pub jobs: BTreeSet<String>,
    /// All targets that the node has discovered, by their ids, including those that other nodes
    /// scrape.
    pub targets: Arc<HashTree<Arc<Target>>>,
    /// The ids of the targets that were added, removed or changed since the previous assignment.
    pub changed: BTreeSet<u64>,
    /// The ids of the targets whose labels equal those of another target. Each maps to the time
    /// within which all targets with those labels are scraped once.
    pub twins: Arc<BTreeMap<u64, Duration>>,
    /// For each core, the targets that it scrapes.
    pub by_core: Vec<BTreeSet<u64>>,
    /// The targets that other storage nodes had discovered when they last responded.
    pub of_peers: BTreeMap<Arc<str>, Arc<BTreeSet<u64>>>,
    /// The node's memory for responses that are larger than their targets' previous ones.
    pub growth: Arc<Budget>,
    /// By job, the uptime of the last change after which all its targets were new.
    pub replaced_ms: BTreeMap<String, i64>,
    /// What rules need to know.
    pub scraping: Scraping,
}

/// The outcome of a target's last scrape.
#[derive(Clone, Debug, Default)]
pub struct TargetStatus {
    pub time: Option<Timestamp>,
    pub duration: Duration,
    /// The value of `up`. `None` before the first scrape, and after a failure that may be this
    /// node's and not the target's.
    pub is_up: Option<bool>,
    pub error: String,
    /// Why some of the samples are not stored.
    pub write_error: Option<String>,
    /// The peer that has scraped the target on behalf of this node, if any.
    pub through: Option<Arc<str>>,
    pub families: Arc<[FamilyMetadata]>,
}
