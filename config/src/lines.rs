//! The settings of the line protocols, carbon and StatsD: listeners, rules and mappings.

use super::findings::bad_value;
use super::rules::items;
use super::yaml::{Located, Tree};
use super::{ConfigError, document};
use m3_aggregator::Aggregation;
use m3_formats::carbon::rules::{RuleDocument, Rules};
use m3_formats::statsd::mapping::{
    DefaultsDocument, MappingDocument, MappingError, Mappings, MappingsDocument,
};
use m3_metric::StoragePolicy;
use std::net::SocketAddr;
use std::time::Duration;

/// The address for carbon if `carbon.ingester` is present without one. The port is M3's.
pub(super) const CARBON_LISTEN: SocketAddr = super::listeners::on_loopback(7204);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct CarbonConfig {
    pub listen: Option<SocketAddr>,
    pub pickle_listen: Option<SocketAddr>,
    /// Whether malformed paths are cleaned up instead of rejected.
    pub cleanup: bool,
    /// The rules that choose the namespaces of samples.
    pub rules: Vec<RuleDocument>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StatsdConfig {
    pub listen: Option<SocketAddr>,
    /// Time between two values of a metric.
    pub flush_every: Duration,
    /// How long a metric without new values is kept.
    pub expire_after: Duration,
    /// Whether a counter's samples are cumulative, rather than the sum of one interval.
    pub cumulative_counters: bool,
    /// The aggregated namespace for the values; `None` is the unaggregated one.
    pub policy: Option<StoragePolicy>,
    /// Mappings from metric names to labels.
    pub mappings: Vec<MappingDocument>,
    /// Defaults for the mappings.
    pub defaults: DefaultsDocument,
}

impl CarbonConfig {
    /// Whether there is a listener.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.listen.is_some() || self.pickle_listen.is_some()
    }

    /// The compiled rules, which loading has validated.
    #[must_use]
    pub fn read_rules(&self) -> Rules {
        Rules::new(&self.rules).expect("the configuration was checked when it was loaded")
    }
}

impl Default for StatsdConfig {
    fn default() -> Self {
        Self {
            listen: None,
            flush_every: Duration::from_secs(10),
            expire_after: Duration::from_secs(300),
            cumulative_counters: true,
            policy: None,
            mappings: Vec::new(),
            defaults: DefaultsDocument::default(),
        }
    }
}

impl StatsdConfig {
    /// The compiled mappings, which loading has validated.
    #[must_use]
    pub fn read_mappings(&self) -> Mappings {
        self.check_mappings().expect("the configuration was checked when it was loaded")
    }

    pub(super) fn check_mappings(&self) -> Result<Mappings, MappingError> {
        let defaults = self.defaults.clone();
        let mappings = self.mappings.clone();
        Mappings::new(&MappingsDocument { defaults, mappings })
    }
}

/// Reads and checks the rules below `key`.
pub(super) fn read_rules(key: &str, tree: &Tree) -> Result<Vec<RuleDocument>, ConfigError> {
    let items = items(key, tree)?;
    let documents: Vec<RuleDocument> = document::read_items(key, items)?;
    let rules = Rules::new(&documents);
    let rules = rules.map_err(|error| wrong(key, items, error.rule, error.why.to_string()))?;
    for aggregated in rules.aggregations() {
        let known = aggregated.kind.parse::<Aggregation>();
        known
            .map_err(|error| bad_value(tree, key, &format!("rules that can be used ({error})")))?;
    }

    Ok(documents)
}

/// Reads the mappings below `key` and validates them together with the defaults.
pub(super) fn read_mappings(
    config: &mut StatsdConfig,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    let items = items(key, tree)?;
    config.mappings = document::read_items(key, items)?;
    let checked = config.check_mappings();
    checked.map(drop).map_err(|error| wrong(key, items, error.mapping, error.why.to_string()))
}

pub(super) fn read_defaults(
    config: &mut StatsdConfig,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    config.defaults = document::read(tree, || key.to_owned())?;
    let checked = config.check_mappings();
    checked.map(drop).map_err(|error| bad_value(tree, key, &format!("other mappings: {error}")))
}

/// An error in the list entry `number`, counted from 1.
fn wrong(key: &str, items: &[Tree], number: usize, why: impl ToString) -> ConfigError {
    let location = items[number - 1].location();
    ConfigError::Rule { location, rule: format!("{key}, entry {number}"), words: why.to_string() }
}
