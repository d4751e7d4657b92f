//! The settings of tenants, and the reader of their overrides file.
//!
//! An unknown key is an error, since a misspelled limit would be no limit. Keys that Mimir has for
//! other purposes are listed as ignored, so that its files can be used as they are.

use super::values::{read_duration, read_size};
use super::yaml::{self, Entry, Located, Node, SettingErrors, Tree};
use super::{ConfigError, nearest};
use m3_cluster::tenants::{Limit, Overrides, Section};
use m3_metric::labels::METRIC_NAME;
use m3_metric::promql_duration;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ENFORCE: &str = "enforce";
/// Mimir's other sections of the file.
const FOREIGN_SECTIONS: [&str; 4] = [
    "distributor_limits",
    "ingester_limits",
    "ingester_stream_chunks_when_using_blocks",
    "multi_kv_config",
];
/// The beginnings of Mimir's other keys, separated by spaces.
const FOREIGN_KEYS: &str = "accept_ha_ active_series_ alertmanager_ align_queries_ blocked_ cache_ \
    cardinality_ compactor_block_upload_ compactor_in_ compactor_max_ compactor_partial_ \
    compactor_split_ compactor_tenant_ compactor_upload_ cost_attribution_ creation_grace_ \
    drop_labels enable enforce_metadata_ ha_ ignore_ooo_ ingest_storage_ ingestion_artificial_ \
    ingestion_burst_factor ingestion_partitions_ ingestion_rate_strategy ingestion_tenant_ label \
    limited_queries max_active_ max_cache_ max_cost_ max_estimated_ max_exemplars_ \
    max_fetched_chunk max_global_exemplars_ max_global_metadata_per_metric max_label \
    max_metadata_length max_native_ max_partial_ max_queriers_ max_query_expression_ \
    max_query_into_ max_query_lookback max_query_parallelism max_series_query_ metric_relabel \
    name_validation_ native_histograms_ ooo_ otel_ out_of_order_ past_grace_ prom query_ingesters_ \
    query_sharding_ reduce_native_ request_ results_cache_ ruler_alert ruler_evaluation_ \
    ruler_max_independent_ ruler_max_rule_evaluation_ ruler_max_rule_groups_per_tenant_by_ \
    ruler_max_rules_per_rule_group_by_ ruler_min_ ruler_protected_ ruler_recording_ ruler_sync_ \
    ruler_tenant_ s3_sse_ separate_metrics_ service_overload_ split_ store_gateway_ subquery_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantsConfig {
    /// Empty if the node does not distinguish tenants.
    pub label: String,
    pub has_header: bool,
    pub file: Option<PathBuf>,
    pub is_enforced: bool,
    pub max: usize,
    pub active_window: Duration,
}

impl Default for TenantsConfig {
    fn default() -> Self {
        Self {
            label: String::new(),
            has_header: true,
            file: None,
            is_enforced: true,
            max: 10_000,
            active_window: Duration::from_secs(20 * 60),
        }
    }
}

impl TenantsConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let label = &self.label;
        let is_unused = label.is_empty() && self.file.is_none();
        let is_name = label.starts_with(|first: char| !first.is_ascii_digit())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');

        if is_unused || is_name && label != METRIC_NAME {
            return Ok(());
        }
        Err(ConfigError::TenantLabel(label.clone()))
    }
}

/// A valid overrides file.
#[derive(Debug, Default)]
pub struct OverridesFile {
    /// `None` if the file has no value, not even `{}`. The label is not set.
    pub content: Option<Overrides>,
    /// Mimir's keys that have no effect.
    pub ignored: BTreeSet<String>,
}

impl OverridesFile {
    /// `file` is the name of `text` in errors.
    pub fn parse(file: &Path, text: &str) -> Result<Self, ConfigError> {
        Self::of_tree(&yaml::parse_verbatim(file, text)?)
    }

    pub(super) fn of_tree(tree: &Tree) -> Result<Self, ConfigError> {
        let mut parsed = Self::default();
        let mut content = Overrides::default();
        let mut enforce = None;

        for entry in entries_of("the file", tree)? {
            match entry.key.as_str() {
                "defaults" => content.defaults = parsed.read_section(entry)?,
                "overrides" => {
                    for tenant in entries_of("overrides", &entry.value)? {
                        check_tenant(tenant)?;
                        content.overrides.insert(tenant.key.clone(), parsed.read_section(tenant)?);
                    }
                }
                ENFORCE => enforce = Some(read_flag(entry)?),
                key if FOREIGN_SECTIONS.contains(&key) => parsed.ignored.extend([key.to_owned()]),
                _ => return Err(unknown_key(entry, &["defaults", "overrides", ENFORCE])),
            }
        }

        content.defaults.enforce = content.defaults.enforce.or(enforce);
        parsed.content = has_value(tree).then_some(content);
        Ok(parsed)
    }

    fn read_section(&mut self, of: &Entry) -> Result<Section, ConfigError> {
        let mut section = Section::default();
        for entry in entries_of(&of.key, &of.value)? {
            let key = &entry.key;
            if let Some(limit) = Limit::of_key(key) {
                section.limits.insert(key.clone(), read_limit(limit, &entry.value)?);
            } else if key == ENFORCE {
                section.enforce = Some(read_flag(entry)?);
            } else if FOREIGN_KEYS.split(' ').any(|prefix| key.starts_with(prefix)) {
                self.ignored.insert(key.clone());
            } else {
                let known = Limit::ALL.iter().map(|limit| limit.key()).chain([ENFORCE]);
                return Err(unknown_key(entry, &Vec::from_iter(known)));
            }
        }
        Ok(section)
    }
}

/// False for a file that was cut off before its first value.
fn has_value(tree: &Tree) -> bool {
    let value = if let [only] = tree.entries() { &only.value } else { tree };
    !matches!(value.node, Node::Null)
}

/// Rejects the names that are meant for all tenants, and would apply to none.
fn check_tenant(tenant: &Entry) -> Result<(), ConfigError> {
    if !["defaults", "*"].contains(&tenant.key.as_str()) {
        return Ok(());
    }
    Err(ConfigError::Rule {
        location: tenant.location(),
        rule: format!("{} is listed as a tenant", tenant.key),
        words: "put the limits of all tenants under defaults, at the top level".to_owned(),
    })
}

fn entries_of<'a>(key: &str, value: &'a Tree) -> Result<&'a [Entry], ConfigError> {
    match value.node {
        Node::Null | Node::Map(_) => Ok(value.entries()),
        Node::Scalar(_) | Node::List(_) => Err(value.bad_value(key, "keys with values")),
    }
}

fn read_flag(Entry { key, value, .. }: &Entry) -> Result<bool, ConfigError> {
    value.canonical().parse().map_err(|_| value.bad_value(key, "true or false"))
}

fn read_limit(limit: Limit, value: &Tree) -> Result<f64, ConfigError> {
    let text = value.canonical();
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0);
    let whole = number.filter(|number| number.fract() == 0.0);

    let (read, expected) = match limit {
        Limit::Rate => (number, "samples per second, or 0 for no limit"),
        Limit::QueryWeight => {
            (number.filter(|weight| (0.01..=1000.0).contains(weight)), "a number from 0.01 to 1000")
        }
        Limit::QueryMemory => {
            let bytes = whole.or_else(|| Some(read_size(&text)? as f64));
            (bytes, "a size such as 512MiB, or 0 for no limit")
        }
        Limit::QueryLength | Limit::Retention => {
            let seconds = promql_duration::parse_ms(&text).ok().map(|ms| ms as f64 / 1e3);
            let seconds = seconds.or_else(|| Some(read_duration(&text)?.as_secs_f64()));
            (seconds, "a duration with a unit such as 30d, or 0 for no limit")
        }
        _ => (whole, "a whole number, or 0 for no limit"),
    };
    read.ok_or_else(|| value.bad_value(limit.key(), expected))
}

fn unknown_key(entry: &Entry, known: &[&str]) -> ConfigError {
    let words = match nearest(&entry.key, known.iter().copied()) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("expected one of {}", known.join(", ")),
    };
    let rule = format!("unknown key {}", entry.key);
    ConfigError::Rule { location: entry.location(), rule, words }
}

#[cfg(test)]
mod tests;
