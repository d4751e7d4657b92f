//! The settings that must be the same on all nodes of a cluster, since a sample or a query must be
//! treated the same by whichever node receives it. Namespaces and downsampling rules are not
//! checked here: nodes that differ in them do not use each other.

use super::quoting::json;
use super::ruler::ALERTMANAGERS;
use super::structured::{EXTERNAL_LABELS, STRUCTURED};
use super::{Config, SETTINGS};
use m3_metric::murmur3::murmur3_32;
use std::collections::BTreeMap;

/// The key prefixes of the settings that must be equal on all nodes that store samples.
const OF_REPLICAS: &[&str] = &[
    "alerting.",
    "blocks.bucket.url",
    "global.evaluation_interval",
    "global.rule_query_offset",
    "ruler.alertmanagers",
    "coordinator.writeForwarding.promRemoteWrite.interval",
    "coordinator.writeForwarding.promRemoteWrite.targets",
];
/// The key prefixes of the settings that must be equal on all nodes that serve writes and queries.
const OF_COORDINATORS: &[&str] = &[
    "coordinator.carbon.step",
    "coordinator.lookbackDuration",
    "coordinator.query.defaultEngine",
    "coordinator.query.dialect",
    "coordinator.query.keepMetricNames",
    "coordinator.query.prometheus.delayedNameRemoval",
    "coordinator.query.prometheus.startTimestamps",
    "coordinator.rpc.remotes",
    "coordinator.statsd.cumulativeCounters",
    "coordinator.statsd.flushInterval",
    "coordinator.tagOptions.",
    "ha.",
    "limits.label",
    "otlp.",
    "tenants.activeWindow",
    "tenants.enforce",
    "tenants.header",
    "tenants.label",
    "tenants.max",
];

/// The name under which the list of Alertmanagers is compared. Release 0.3.0 prints the same list
/// differently, so under the setting's own key it would seem to differ. Only an empty list is
/// compared under that key too.
const ENTRIES: &str = "the entries of alerting.alertmanagers";

impl Config {
    /// A hash of each setting that must be equal across the cluster and that this node's role uses,
    /// by its key. `rules` is a text that represents the relabeling rules. No hash includes a
    /// secret.
    #[must_use]
    pub fn shared_digests(&self, rules: String) -> BTreeMap<String, u32> {
        if self.role.is_aggregator() {
            return BTreeMap::new();
        }
        let of_role = if self.role.coordinates() { OF_COORDINATORS } else { &[] };
        let of_shards = if self.role.has_shards() { OF_REPLICAS } else { &[] };
        let prefixes = [of_role, of_shards].concat();
        let is_shared = |key: &str| {
            prefixes.iter().any(|prefix| key.starts_with(prefix)) && !key.ends_with("ListenAddress")
        };

        let plain = SETTINGS.iter().filter(|setting| is_shared(setting.names[0]));
        let plain = plain.map(|setting| match setting.names[0] {
            // Without a label, the header names a tenant on no node.
            key @ "tenants.header" if self.tenants.label.is_empty() => (key, false.to_string()),
            key => (key, setting.value(self)),
        });
        let lists = STRUCTURED.iter().filter(|setting| is_shared(setting.key));
        let lists = lists.map(|setting| (setting.key, (setting.print)(self).unwrap_or_default()));
        let lists = lists.flat_map(|(key, text)| match key {
            ALERTMANAGERS if text.is_empty() => vec![(key, String::new()), (ENTRIES, text)],
            ALERTMANAGERS => vec![(ENTRIES, text)],
            _ => vec![(key, text)],
        });
        let rules = self.role.coordinates().then_some(("relabel.configFile", rules));

        // External labels must be equal on all nodes too. Otherwise a rule group's alerts would
        // change their labels when another node takes over the group.
        let sends_alerts = self.role.has_shards() && !self.ruler.alertmanagers().is_empty();
        let labels = sends_alerts.then(|| (EXTERNAL_LABELS, json(&self.external_labels)));

        let all = plain.chain(lists).chain(rules).chain(labels);
        all.map(|(key, value)| (key.to_owned(), murmur3_32(0, value.as_bytes()))).collect()
    }
}
