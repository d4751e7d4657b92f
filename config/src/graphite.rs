//! The settings of Graphite queries: M3's keys below `coordinator.carbon`, without the ingester's.

use super::Config;
use super::findings::{bad_value, push_once, warn_of};
use super::values::{Word, print_duration, read_duration};
use super::yaml::{Node, Tree};
use std::time::Duration;

pub(super) const LIMITS_FIND: &str = "coordinator.carbon.limitsFind";
pub(super) const LIMITS_RENDER: &str = "coordinator.carbon.limitsRender";
/// Describes the valid values of those two keys.
pub(super) const LIMITS: &str = "a map with perQuery: {maxFetchedSeries, maxFetchedDocs, \
                                 maxFetchedRange, requireExhaustive}";

#[derive(Clone, Debug, PartialEq)]
pub struct GraphiteConfig {
    /// The step of unaggregated data.
    pub step: Duration,
    /// Whether every aggregated namespace has all series.
    pub has_all_data: bool,
    /// Whether find lists a node that is a leaf and a branch twice.
    pub finds_both: bool,
    /// Whether JSON has the points of a series of only nulls.
    pub renders_all_nulls: bool,
    pub engine: m3_graphite::Settings,
    pub find_limits: GraphiteLimits,
    pub render_limits: GraphiteLimits,
}

impl Default for GraphiteConfig {
    fn default() -> Self {
        Self {
            // The flush interval of StatsD, and the usual interval of carbon's senders.
            step: Duration::from_secs(10),
            has_all_data: false,
            finds_both: false,
            renders_all_nulls: false,
            engine: m3_graphite::Settings::default(),
            find_limits: GraphiteLimits::default(),
            render_limits: GraphiteLimits::default(),
        }
    }
}

/// Limits of a fetch. `None` leaves the limit of all queries in effect, and zero is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GraphiteLimits {
    pub series_max: Option<u64>,
    pub docs_max: Option<u64>,
    pub range_max: Option<Duration>,
    pub require_exhaustive: Option<bool>,
}

impl GraphiteLimits {
    /// Sets the limit `name`, and returns whether `text` is valid; `None` if there is no such
    /// limit.
    fn set(&mut self, name: &str, text: &str) -> Option<bool> {
        fn put<T>(field: &mut Option<T>, value: Option<T>) -> bool {
            *field = value;
            field.is_some()
        }
        Some(match name {
            "maxFetchedSeries" => put(&mut self.series_max, text.parse().ok()),
            "maxFetchedDocs" => put(&mut self.docs_max, text.parse().ok()),
            "maxFetchedRange" => put(&mut self.range_max, read_duration(text)),
            "requireExhaustive" => put(&mut self.require_exhaustive, Word::read(text)),
            _ => return None,
        })
    }

    /// The limits as YAML; `None` if none is set.
    pub(super) fn print(&self) -> Option<String> {
        let fields = [
            self.series_max.map(|count| format!("maxFetchedSeries: {count}")),
            self.docs_max.map(|count| format!("maxFetchedDocs: {count}")),
            self.range_max.map(|range| format!("maxFetchedRange: {}", print_duration(range))),
            self.require_exhaustive.map(|flag| format!("requireExhaustive: {flag}")),
        ];
        let fields: Vec<_> = fields.into_iter().flatten().collect();
        (!fields.is_empty()).then(|| format!("{{perQuery: {{{}}}}}", fields.join(", ")))
    }
}

/// Reads the limits below `key`. Anything else there causes a warning instead of an error, because
/// existing files may have any.
pub(super) fn read_limits(config: &mut Config, key: &str, tree: &Tree) -> GraphiteLimits {
    let mut limits = GraphiteLimits::default();
    let warnings = &mut config.unsupported_keys;
    let is_map = |tree: &Tree| matches!(tree.node, Node::Map(_) | Node::Null);
    if !is_map(tree) {
        warn_of(warnings, key, &bad_value(tree, key, LIMITS));
    }

    for section in tree.entries() {
        if section.key != "perQuery" || !is_map(&section.value) {
            push_once(warnings, &format!("{key}.{}", section.key));
            continue;
        }
        for entry in section.value.entries() {
            let key = format!("{key}.perQuery.{}", entry.key);
            match limits.set(&entry.key, &entry.value.canonical()) {
                Some(true) => {}
                Some(false) => {
                    let expected = "a value like those of coordinator.limits.perQuery";
                    warn_of(warnings, &key, &bad_value(&entry.value, &key, expected));
                }
                None => push_once(warnings, &key),
            }
        }
    }

    limits
}
