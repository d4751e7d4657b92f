//! The status of remotes and forwarding targets: the response of `/api/v1/status/sites`.
//!
//! Every core counts its own requests. The status of a node merges those of its cores, and the
//! status of a cluster those of its nodes, by the name of the remote or target. Times are Unix
//! seconds.

use crate::problems::{Problem, Topic};
use m3_coordinator::forward::{DELTAS, NAMELESS, TargetStats};
use m3_coordinator::remote::{ErrorBehavior, RemoteStats};
use m3_metric::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A failure that is older than this many seconds is no longer reported as a problem, since no
/// request has been made to the site since.
const FAILURE_AGE_S_MAX: f64 = 300.0;
/// A forwarding target is reported as lagging if its lag exceeds this many seconds plus
/// [`LAG_INTERVALS`] forwarding intervals.
const LAG_S_MAX: f64 = 60.0;
/// The normal lag of forwarding, in intervals: a window of samples is sent two intervals after it
/// begins, and gets one more interval to arrive.
const LAG_INTERVALS: f64 = 3.0;

/// The other sites, in the order of the configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sites {
    pub remotes: Vec<RemoteStatus>,
    pub targets: Vec<TargetStatus>,
    /// What needs attention.
    pub problems: Vec<String>,
}

/// A site that reads fan out to.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RemoteStatus {
    pub name: String,
    pub url: String,
    pub error_behavior: String,
    /// The label whose values the remote is responsible for, with those values.
    pub owns: Option<BTreeMap<String, Vec<String>>>,
    pub requests: u64,
    pub failures: u64,
    pub received_bytes: u64,
    #[serde(flatten)]
    pub health: Health,
}

/// A receiver of forwarded samples.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetStatus {
    pub name: String,
    pub url: String,
    /// The selector of the forwarded series; `None` if all series are forwarded.
    pub selector: Option<String>,
    /// All samples before this time have been sent, except for late ones and backlogs.
    pub forwarded_until: Option<f64>,
    pub lag_seconds: Option<f64>,
    /// The tenants that the target has throttled, each with the start of its backlog.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub backlogs: BTreeMap<String, f64>,
    pub samples: u64,
    pub rejected_samples: u64,
    pub last_rejection: Option<String>,
    pub last_rejection_at: Option<f64>,
    /// The number of samples for which the target's response does not say whether it has stored
    /// them.
    pub unconfirmed_samples: u64,
    /// When the target was last sent series without a metric name, which it may drop.
    pub last_nameless_at: Option<f64>,
    /// When the target was last sent OTLP delta series, if it is not an m3ring and may misread
    /// them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_deltas_at: Option<f64>,
    pub requests: u64,
    pub retries: u64,
    pub sent_bytes: u64,
    #[serde(flatten)]
    pub health: Health,
}

/// How the latest requests to a site have ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Health {
    pub state: SiteState,
    pub last_error: Option<String>,
    pub last_error_at: Option<f64>,
    pub last_success_at: Option<f64>,
}

/// The outcome of the last request to a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteState {
    #[default]
    Unused,
    Up,
    Failing,
}

fn seconds(ns: i64) -> f64 {
    Timestamp(ns).to_ms() as f64 / 1e3
}

/// The later of two times.
fn later(one: Option<f64>, other: Option<f64>) -> Option<f64> {
    if other > one { other } else { one }
}

impl Health {
    fn new(last_error: Option<&(i64, String)>, last_success_ns: Option<i64>) -> Self {
        Self {
            state: SiteState::Unused,
            last_error: last_error.map(|(_, text)| text.clone()),
            last_error_at: last_error.map(|(ns, _)| seconds(*ns)),
            last_success_at: last_success_ns.map(seconds),
        }
    }

    fn merge(&mut self, other: Self) {
        if other.last_error_at > self.last_error_at {
            self.last_error = other.last_error;
            self.last_error_at = other.last_error_at;
        }
        self.last_success_at = later(self.last_success_at, other.last_success_at);
    }

    /// Updates `state` from the times of the last successful and the last failed request to the
    /// site `name`. Returns a problem message if the last request has failed, and is recent.
    fn evaluate(&mut self, kind: &str, name: &str, now_s: f64) -> Option<String> {
        self.state = match (self.last_error_at, self.last_success_at) {
            (None, None) => SiteState::Unused,
            (failed, succeeded) if failed < succeeded => SiteState::Up,
            _ => SiteState::Failing,
        };
        let is_recent = now_s - self.last_error_at? <= FAILURE_AGE_S_MAX;
        let error = self.last_error.as_ref().filter(|_| self.state == SiteState::Failing)?;
        is_recent.then(|| format!("the last request to the {kind} {name} failed: {error}"))
    }
}

impl From<&RemoteStats> for RemoteStatus {
    fn from(stats: &RemoteStats) -> Self {
        let options = &stats.options;
        let error_behavior = match options.error_behavior {
            ErrorBehavior::Fail => "fail",
            ErrorBehavior::Warn => "warn",
        };

        Self {
            name: options.name.clone(),
            url: options.url.clone(),
            error_behavior: error_behavior.to_owned(),
            owns: options.owns.clone().map(|owns| BTreeMap::from([(owns.label, owns.values)])),
            requests: stats.requests,
            failures: stats.failures,
            received_bytes: stats.received_bytes,
            health: Health::new(stats.last_error.as_ref(), stats.last_success_ns),
        }
    }
}

impl From<&TargetStats> for TargetStatus {
    fn from(stats: &TargetStats) -> Self {
        let backlogs = stats.backlogs.iter().map(|(of, span)| (of.name.clone(), seconds(span.0)));
        Self {
            name: stats.name.clone(),
            url: stats.url.clone(),
            selector: Some(stats.selector.clone()).filter(|text| !text.is_empty()),
            forwarded_until: stats.forwarded_until_ns.map(seconds),
            lag_seconds: None,
            backlogs: backlogs.collect(),
            samples: stats.samples,
            rejected_samples: stats.rejected_samples,
            last_rejection: stats.last_rejection.as_ref().map(|(_, text)| text.clone()),
            last_rejection_at: stats.last_rejection.as_ref().map(|(ns, _)| seconds(*ns)),
            unconfirmed_samples: stats.unconfirmed_samples,
            last_nameless_at: stats.last_nameless_ns.map(seconds),
            last_deltas_at: stats.last_deltas_ns.map(seconds),
            requests: stats.requests,
            retries: stats.retries,
            sent_bytes: stats.sent_bytes,
            health: Health::new(stats.last_error.as_ref(), stats.last_success_ns),
        }
    }
}

impl TargetStatus {
    /// The age at `now_ns`, in seconds, of the oldest samples that have yet to be forwarded; `None`
    /// if it is unknown.
    #[must_use]
    pub fn lag_s(&self, now_ns: i64) -> Option<f64> {
        let oldest_s = self.backlogs.values().copied().fold(self.forwarded_until?, f64::min);
        let lag_s = (seconds(now_ns) - oldest_s).max(0.0);
        Some((lag_s * 1e3).round() / 1e3)
    }
}

impl Sites {
    /// The status of the remote sites and forwarding targets, from the counters of one core.
    #[must_use]
    pub fn new(remotes: &[RemoteStats], targets: &[TargetStats]) -> Self {
        Self {
            remotes: remotes.iter().map(Into::into).collect(),
            targets: targets.iter().map(Into::into).collect(),
            problems: Vec::new(),
        }
    }

    /// A problem for each forwarding target that has recently been sent series which it may drop or
    /// misread: those without a metric name, or with delta temporality.
    pub fn series_problems(&self, now_ns: i64) -> impl Iterator<Item = Problem> {
        let is_recent = move |at: f64| seconds(now_ns) - at <= FAILURE_AGE_S_MAX;
        self.targets.iter().flat_map(move |target| {
            let name = &target.name;
            let kinds = [
                (target.last_nameless_at, "nameless", NAMELESS),
                (target.last_deltas_at, "deltas", DELTAS),
            ];
            let recent = kinds.into_iter().filter(move |(at, ..)| at.is_some_and(is_recent));
            recent.map(move |(_, kind, text)| Problem {
                topic: Topic::Sites,
                subject: format!("{kind} {name}"),
                text: format!("the target {name} {text}"),
            })
        })
    }

    /// A problem for each forwarding target to which a core of `node` has recently been unable to
    /// send.
    pub fn node_problems(
        node: &str,
        targets: &[TargetStats],
        now_ns: i64,
    ) -> impl Iterator<Item = Problem> {
        targets.iter().filter_map(move |TargetStats { name, node_error, .. }| {
            let (at_ns, why) = node_error.as_ref()?;
            (seconds(now_ns - at_ns) <= FAILURE_AGE_S_MAX).then(|| Problem {
                topic: Topic::Sites,
                subject: format!("{node} to {name}"),
                text: format!("node {node} cannot forward to the target {name}: {why}"),
            })
        })
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.remotes.is_empty() && self.targets.is_empty()
    }

    /// Merges the counters of several cores or nodes.
    pub fn merged(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for part in parts {
            part.remotes.into_iter().for_each(|remote| all.add_remote(remote));
            part.targets.into_iter().for_each(|target| all.add_target(target));
        }
        all
    }

    fn add_remote(&mut self, other: RemoteStatus) {
        let Some(remote) = self.remotes.iter_mut().find(|remote| remote.name == other.name) else {
            return self.remotes.push(other);
        };
        remote.requests += other.requests;
        remote.failures += other.failures;
        remote.received_bytes += other.received_bytes;
        remote.health.merge(other.health);
    }

    fn add_target(&mut self, other: TargetStatus) {
        let Some(target) = self.targets.iter_mut().find(|target| target.name == other.name) else {
            return self.targets.push(other);
        };

        // Nodes learn at different times how far forwarding has come, so the highest timestamp is
        // the right one.
        target.forwarded_until = later(target.forwarded_until, other.forwarded_until);
        for (tenant, from_s) in other.backlogs {
            let known_s = target.backlogs.entry(tenant).or_insert(from_s);
            *known_s = known_s.min(from_s);
        }

        target.samples += other.samples;
        target.rejected_samples += other.rejected_samples;
        if other.last_rejection_at > target.last_rejection_at {
            target.last_rejection = other.last_rejection;
            target.last_rejection_at = other.last_rejection_at;
        }
        target.unconfirmed_samples += other.unconfirmed_samples;
        target.last_nameless_at = later(target.last_nameless_at, other.last_nameless_at);
        target.last_deltas_at = later(target.last_deltas_at, other.last_deltas_at);
        target.requests += other.requests;
        target.retries += other.retries;
        target.sent_bytes += other.sent_bytes;
        target.health.merge(other.health);
    }

    /// Computes, as of `now_ns`, whether each remote site and forwarding target is up, and how far
    /// forwarding lags behind. Adds a problem for each that fails or lags. `interval` is the
    /// forwarding interval.
    pub fn evaluate(&mut self, interval: Duration, now_ns: i64) {
        let now_s = seconds(now_ns);
        for remote in &mut self.remotes {
            self.problems.extend(remote.health.evaluate("remote", &remote.name, now_s));
        }

        let lag_s_max = LAG_INTERVALS.mul_add(interval.as_secs_f64(), LAG_S_MAX);
        for target in &mut self.targets {
            target.lag_seconds = target.lag_s(now_ns);
            let name = &target.name;
            self.problems.extend(target.health.evaluate("target", name, now_s));
            if target.last_rejection_at.is_some_and(|at| now_s - at <= FAILURE_AGE_S_MAX) {
                // Nodes of earlier releases report only their last error.
                let error = target.last_rejection.as_ref().or(target.health.last_error.as_ref());
                let error = error.map_or("", String::as_str);
                self.problems.push(format!("samples for the target {name} were skipped: {error}"));
            }
            if let Some(lag_s) = target.lag_seconds.filter(|lag_s| *lag_s > lag_s_max) {
                let oldest = target.backlogs.iter().min_by(|a, b| a.1.total_cmp(b.1));
                let whose = oldest.map_or_else(String::new, |(tenant, _)| {
                    format!(" for tenant {tenant:?}: raise its ingestion_rate at the target")
                });
                self.problems.push(format!("forwarding to {name} is {lag_s:.0} s behind{whose}"));
            }
        }
    }
}
