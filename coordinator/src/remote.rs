//! The other sites that reads and searches fan out to (decision 0044).
//!
//! `site` is what the node implements for each. `fan_out` sends the requests of one read, `merge`
//! makes one series of those that several sites have, and [`wire`] encodes pushed-down fragments.
//! `details` and `external` adapt remote read to m3ring and to Prometheus.

pub(crate) mod details;
mod external;
pub(crate) mod fan_out;
pub(crate) mod merge;
mod site;
pub mod wire;

pub use crate::error::RemoteError;
pub use details::is_marker as is_site_marker;
pub use external::ExternalLabels;
pub use site::{
    RemoteCall, RemoteFuture, RemoteLimits, RemoteReply, RemoteSearch, RemoteSite, SearchTarget,
    SeriesQuery,
};

use m3_io::time::{self, Monotonic};
use m3_metric::go_regex::Captures;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, MatchOp, Matcher};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// After a site has declined to evaluate fragments, it is asked only for raw series for this long.
const RAW_ONLY_FOR: Duration = Duration::from_secs(60);

/// What happens to a read if a remote fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorBehavior {
    /// The read fails.
    #[default]
    Fail,
    /// The read goes on without the remote, with a warning.
    Warn,
}

/// Which sites a kind of read asks; M3's `filter`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Filter {
    LocalOnly,
    RemoteOnly,
    #[default]
    AllowAll,
    AllowNone,
}

/// The filters of all kinds of reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    /// For queries, remote read, federation and series searches.
    pub read: Filter,
    /// For searches of label names and values.
    pub complete_tags: Filter,
}

/// The series that one site is responsible for: those with one of these values of a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owns {
    /// The label's name, which is the same for all remotes.
    pub label: String,
    /// At least one. No two remotes have the same value.
    pub values: Vec<String>,
}

/// The settings of a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteOptions {
    pub name: String,
    /// For the status; without credentials.
    pub url: String,
    pub error_behavior: ErrorBehavior,
    pub owns: Option<Owns>,
    /// The longest time that a request may take, if that is less than its read has left.
    pub timeout: Option<Duration>,
}

/// One core's counters for a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteStats {
    pub options: RemoteOptions,
    pub requests: u64,
    pub failures: u64,
    pub received_bytes: u64,
    /// The last error with its time, in nanoseconds since the epoch.
    pub last_error: Option<(i64, String)>,
    /// In nanoseconds since the epoch.
    pub last_success_ns: Option<i64>,
}

/// Another site with its settings.
pub struct Remote {
    pub(crate) options: RemoteOptions,
    site: Box<dyn RemoteSite>,
    stats: RefCell<RemoteStats>,
    /// Until this time the site is asked for raw series in place of partial results.
    pub(crate) raw_only_until: Cell<Option<Monotonic>>,
}

impl Remote {
    #[must_use]
    pub fn new(options: RemoteOptions, site: Box<dyn RemoteSite>) -> Self {
        let stats = RemoteStats { options: options.clone(), ..RemoteStats::default() }.into();
        Self { options, site, stats, raw_only_until: Cell::new(None) }
    }

    /// Notes how a request has ended.
    fn count(&self, received_bytes: u64, error: Option<&RemoteError>) {
        let mut stats = self.stats.borrow_mut();
        stats.received_bytes = stats.received_bytes.saturating_add(received_bytes);

        match error {
            None => stats.last_success_ns = Some(time::wall_ns()),
            Some(RemoteError::Unsupported) => {
                self.raw_only_until.set(Some(time::now().plus(RAW_ONLY_FOR)));
            }
            Some(error) => {
                stats.failures += 1;
                stats.last_error = Some((time::wall_ns(), error.to_string()));
            }
        }
    }
}

/// The remotes of one core, in the order of the configuration.
#[derive(Default)]
pub struct Remotes {
    pub remotes: Vec<Remote>,
    pub filters: Filters,
    /// The metrics that this site's rules write. Their series are read from this site even if their
    /// labels say that a remote owns them.
    pub rule_metrics: RefCell<Arc<RuleMetrics>>,
}

/// Names of metrics, each with the labels of the tenants whose rules write it.
pub type RuleMetrics = BTreeMap<String, BTreeSet<Labels>>;

impl Remotes {
    pub(crate) fn is_rule_result(&self, series: &Labels) -> bool {
        let metrics = self.rule_metrics.borrow();
        let tenants = series.get(METRIC_NAME).and_then(|name| metrics.get(name));
        let is_owner =
            |tenant: &Labels| tenant.iter().all(|(name, own)| series.get(name) == Some(own));
        tenants.into_iter().flatten().any(is_owner)
    }

    /// Whether a selector's metric name, or its regular expression for the name, matches a metric
    /// that this site's rules write ([`Self::rule_metrics`]).
    pub(crate) fn selects_rule_metric(&self, selector: &[Matcher]) -> bool {
        let metrics = self.rule_metrics.borrow();
        let of_name = |op| selector.iter().find(|one| one.name == METRIC_NAME && one.op == op);
        if let Some(matcher) = of_name(MatchOp::Equal) {
            let is_selected = |tenant: &Labels| {
                let mut equal = selector.iter().filter(|one| one.op == MatchOp::Equal);
                equal.all(|one| tenant.get(&one.name).is_none_or(|value| value == one.value))
            };
            return metrics.get(&matcher.value).into_iter().flatten().any(is_selected);
        }

        let pattern = of_name(MatchOp::Regex).filter(|_| !metrics.is_empty());
        let regex =
            pattern.and_then(|one| m3_query::pattern::compile(&one.value, Captures::Drop).ok());
        let budget = m3_metric::go_regex::Budget::default();
        regex.is_some_and(|regex| {
            metrics.keys().any(|name| regex.is_match(name, &budget) != Ok(false))
        })
    }

    pub(crate) fn stats(&self) -> Vec<RemoteStats> {
        self.remotes.iter().map(|remote| remote.stats.borrow().clone()).collect()
    }
}
