//! The settings of OTLP.

use super::{ConfigError, HaConfig};
use m3_formats::otlp::{DeltaPolicy, Options, Translation};
use std::net::SocketAddr;

pub(super) const DELTA_POLICIES: &[&str] = &["auto", "store", "reject"];
/// The default translation strategy. It translates ordinary names like Prometheus' default
/// strategy. Unlike Prometheus, it accepts a point with an attribute whose name has no ASCII letter
/// or digit, because existing senders rely on that.
const AUTO_STRATEGY: &str = "auto";
/// The default of `otlp.instanceAttributes`: `instance` is built from the host and process id that
/// an SDK reports.
const AUTO_INSTANCE: &str = "auto";
/// The default, and Prometheus' translation strategies.
pub(super) const STRATEGIES: &[&str] = &[
    AUTO_STRATEGY,
    "UnderscoreEscapingWithSuffixes",
    "UnderscoreEscapingWithoutSuffixes",
    "NoUTF8EscapingWithSuffixes",
    "NoTranslation",
];

/// The keys below `otlp`, as they are written. Lists are kept as comma-separated text. [`Options`]
/// explains the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtlpConfig {
    pub grpc_listen: Option<SocketAddr>,
    pub(super) deltas: String,
    pub(super) strategy: String,
    pub(super) prefixes_underscore: bool,
    pub(super) keeps_underscores: bool,
    pub(super) promoted: String,
    pub(super) promotes_all: bool,
    pub(super) ignored: String,
    pub(super) instance_attributes: String,
    pub(super) keeps_identifying: bool,
    pub(super) promotes_scopes: bool,
    pub(super) converts_histograms: bool,
}

impl Default for OtlpConfig {
    fn default() -> Self {
        Self {
            grpc_listen: None,
            deltas: DELTA_POLICIES[0].to_owned(),
            strategy: AUTO_STRATEGY.to_owned(),
            prefixes_underscore: true,
            keeps_underscores: true,
            promoted: String::new(),
            promotes_all: false,
            ignored: String::new(),
            instance_attributes: AUTO_INSTANCE.to_owned(),
            keeps_identifying: false,
            promotes_scopes: false,
            converts_histograms: false,
        }
    }
}

impl OtlpConfig {
    /// Rejects a list of resource attributes that would have no effect: attributes to promote to
    /// labels if all are promoted anyway, or attributes to ignore if not all are promoted.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let unused = if self.promotes_all { &self.promoted } else { &self.ignored };
        if unused.is_empty() { Ok(()) } else { Err(ConfigError::OtlpPromotion) }
    }

    /// The options for decoding OTLP requests. They tell the decoder not to keep the start
    /// timestamps of data points.
    #[must_use]
    pub fn options(&self) -> Options {
        let names = |list| HaConfig::names(list).map(str::to_owned).collect();
        let is_auto = self.strategy == AUTO_STRATEGY;
        let identifies_processes = self.instance_attributes == AUTO_INSTANCE;
        let instance_attributes = if identifies_processes { "" } else { &self.instance_attributes };

        Options {
            translation: Translation {
                escapes: is_auto || self.strategy.starts_with("UnderscoreEscaping"),
                adds_suffixes: is_auto || self.strategy.ends_with("WithSuffixes"),
                prefixes_underscore: self.prefixes_underscore,
                keeps_underscores: self.keeps_underscores,
                follows_prometheus: !is_auto,
            },
            promoted: names(&self.promoted),
            promotes_all: self.promotes_all,
            ignored: names(&self.ignored),
            instance_attributes: names(instance_attributes),
            identifies_processes,
            keeps_identifying: self.keeps_identifying,
            promotes_scopes: self.promotes_scopes,
            converts_histograms: self.converts_histograms,
            keeps_starts: false,
            is_never_retried: false,
            deltas: match self.deltas.as_str() {
                "store" => DeltaPolicy::Store,
                "reject" => DeltaPolicy::Reject,
                _ => DeltaPolicy::Auto,
            },
        }
    }
}
