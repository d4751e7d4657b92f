//! The settings of the translation.

use super::names::Translation;

/// The OTLP settings. Attributes are named as in OTLP: `deployment.environment`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub translation: Translation,
    /// Attributes of resources that become labels of all their series.
    pub promoted: Vec<String>,
    /// Whether all attributes of resources become labels, except those in `ignored`.
    pub promotes_all: bool,
    pub ignored: Vec<String>,
    /// Attributes that form `instance` if a resource has no `service.instance.id`.
    pub instance_attributes: Vec<String>,
    /// Whether `instance` is `HOST:PID` for an SDK's resource without `service.instance.id`. If so,
    /// `instance_attributes` are not used.
    pub identifies_processes: bool,
    /// Whether `target_info` also has the attributes that `job` and `instance` come from.
    pub keeps_identifying: bool,
    /// Whether the instrumentation scope becomes labels of every series. Otherwise these labels are
    /// added only where two scopes would write the same series.
    pub promotes_scopes: bool,
    /// Whether a histogram with explicit bounds becomes a native one with custom buckets.
    pub converts_histograms: bool,
    /// Whether samples keep their start timestamps.
    pub keeps_starts: bool,
    pub deltas: DeltaPolicy,
    /// Whether the sender never retries a request. An equal request is then from another replica,
    /// and its deltas add up.
    pub is_never_retried: bool,
}

/// What happens to points of delta temporality.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeltaPolicy {
    /// Like `Store`, unless start timestamps are kept. Then counters and classic histograms get no
    /// label, and each of their points is stored as a cumulative counter that was just reset.
    #[default]
    Auto,
    /// Stores deltas in series with the label `__temporality__="delta"`.
    Store,
    Reject,
}

impl Options {
    pub(super) fn promotes(&self, attribute: &str) -> bool {
        let is_in = |list: &[String]| list.iter().any(|name| name == attribute);
        if self.promotes_all { !is_in(&self.ignored) } else { is_in(&self.promoted) }
    }
}
