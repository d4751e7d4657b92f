//! Handles the keys of a `prometheus.yml` that have no effect here, and values beyond the node's
//! bounds.
//!
//! The node starts despite them and names them in a warning, so that it can share a file with a
//! Prometheus during a migration. For the same reason it rejects what Prometheus would reject.

mod flags;
pub(crate) mod remotes;
#[cfg(test)]
mod tests;

pub use flags::{Flag, FlagError, UnfollowedFlag, flag_values, omitted_receivers};

use crate::findings::{bad_value, push_once};
use crate::sites::fields::Fields;
use crate::values::RETENTION_BYTES_MIN;
use crate::yaml::{Node, Tree};
use crate::{Config, ConfigError, Setting, Sources};
use m3_metric::promql_duration::parse_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const NO_FAILURE_LOG: &str = "failed scrapes are in /api/v1/targets and the node's log";
const NO_TSDB: &str = "it tunes Prometheus' own storage";
const ANY_ORDER: &str = "samples may arrive in any order";

/// The sections of a `prometheus.yml` whose keys may be settings.
const SECTIONS: [&str; 3] = ["global.", "otlp.", "storage."];
/// The settings for which Prometheus takes zero to mean the default.
const ZERO_IS_DEFAULT: [&str; 2] = ["coordinator.lookbackDuration", "global.evaluation_interval"];

/// The flags of Prometheus that the node was started with, and the flags and keys that it ignores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The last value of each flag, by its name without dashes.
    pub flags: BTreeMap<&'static str, String>,
    /// The flags that have no effect, each with the reason.
    pub unfollowed_flags: Vec<String>,
    /// The ignored keys and flags that affect which data is stored or who has access, each with the
    /// reason.
    pub problems: Vec<String>,
}

impl Findings {
    pub(super) fn add_flags(&mut self, sources: &Sources) {
        self.flags.clone_from(&sources.prometheus_flags);
        for UnfollowedFlag { text, is_problem } in &sources.unfollowed_flags {
            push_once(&mut self.unfollowed_flags, text);
            if *is_problem {
                push_once(&mut self.problems, text);
            }
        }
    }
}

/// Reports each of Prometheus' flags for retention whose effect may surprise: one that a file or
/// one of the node's own flags overrides, and one that applies although Prometheus would ignore it.
/// Prometheus ignores both flags if its file has the section `storage.tsdb.retention`.
pub(super) fn report_retention_flags(sources: &Sources, trees: &[Tree], config: &mut Config) {
    let (time, size) = config.default_retention;
    let sections = trees
        .iter()
        .filter_map(|tree| tree.child(&["storage"])?.child(&["tsdb"])?.child(&["retention"]));
    let sections = Vec::from_iter(sections.filter(|section| !section.entries().is_empty()));

    for (setting, _) in &sources.retention_flags {
        let key = setting.names[0];
        let (kind, is_overridden) = match key {
            "retention" => ("time", config.retention != time),
            _ => ("size", config.retention_size != size),
        };
        let flag = format!("--storage.tsdb.retention.{kind}");

        if is_overridden {
            let text = format!("{flag} ({key}: {} overrides it)", setting.value(config));
            push_once(&mut config.prometheus.unfollowed_flags, &text);
        } else if sections.iter().any(|section| section.child(&[kind]).is_none()) {
            let text = format!(
                "storage.tsdb.retention (in Prometheus it cancels {flag}, which applies here: \
                 remove that flag, or add {kind} to the section)"
            );
            push_once(&mut config.unsupported_keys, &text);
        }
    }
}

pub(super) struct Unfollowed {
    pub(super) key: &'static str,
    /// Why the key has no effect, or what to use instead.
    advice: &'static str,
    check: fn(&str, &Tree) -> Result<(), ConfigError>,
}

const fn unfollowed(key: &'static str, advice: &'static str) -> Unfollowed {
    Unfollowed { key, advice, check: |_, _| Ok(()) }
}

pub(super) const UNFOLLOWED: &[Unfollowed] = &[
    Unfollowed {
        key: "storage.tsdb.chunk_encoding.floats",
        advice: NO_TSDB,
        check: |key, tree| match tree.text() {
            Some("" | "xor" | "xor2") => Ok(()),
            _ => Err(bad_value(tree, key, "xor or xor2")),
        },
    },
    unfollowed("storage.tsdb.stale_series_compaction_threshold", NO_TSDB),
    unfollowed("storage.tsdb.out_of_order_time_window", ANY_ORDER),
    // Prometheus prints this internal duplicate of the previous key, and accepts it as input.
    unfollowed("storage.tsdb.outofordertimewindow", ANY_ORDER),
    unfollowed("global.query_log_file", "slow queries are in the node's log"),
    unfollowed("global.scrape_failure_log_file", NO_FAILURE_LOG),
    unfollowed("runtime.gogc", "there is no garbage collector: see memory.limit"),
];

impl Unfollowed {
    pub(super) fn note(&self, config: &mut Config, tree: &Tree) -> Result<(), ConfigError> {
        (self.check)(self.key, tree)?;
        if !matches!(tree.text(), Some("" | "0" | "0s")) {
            push_once(&mut config.unsupported_keys, &format!("{} ({})", self.key, self.advice));
        }
        Ok(())
    }
}

/// For a value that Prometheus accepts but that is beyond the node's bounds, returns the value to
/// use instead and a note that says so.
fn nearest_valid(setting: &Setting, text: &str) -> Option<(String, String)> {
    let is_default = ZERO_IS_DEFAULT.contains(&setting.names[0]) && parse_ms(text) == Ok(0);
    let nearest =
        if is_default { setting.value(&Config::default()) } else { setting.nearest_bound(text)? };

    let why = format!("{nearest} applies, since the node takes {}", setting.expected());
    Some((nearest, why))
}

/// Adapts a value that is written under one of Prometheus' keys: one that only Prometheus accepts
/// is replaced by the nearest valid value, with a warning.
pub(super) fn adapt(config: &mut Config, setting: &Setting, key: &str, value: &Tree) -> Tree {
    let mut adapted = value.clone();
    if !SECTIONS.iter().any(|section| key.starts_with(section)) {
        return adapted;
    }

    let Some(text) = value.text() else { return adapted };
    if text.is_empty() && key == "otlp.translation_strategy" {
        adapted.node = Node::Null;
    } else if let Some((nearest, why)) = nearest_valid(setting, text) {
        push_once(&mut config.unsupported_keys, &format!("{key}: {text} ({why})"));
        adapted.node = Node::Scalar(nearest.into());
    }
    adapted
}

fn check_headers(fields: &Fields<'_>) -> Result<(), ConfigError> {
    for header in fields.map("headers")?.iter().flat_map(Fields::entries) {
        let name = header.key.to_ascii_lowercase();
        if name == "authorization" || name.starts_with("x-prometheus-remote-") {
            return Err(fields.error("headers", format!("{name} is reserved")));
        }
    }
    Ok(())
}

/// Rejects values that Prometheus would reject, for the keys where the node's own parsing is more
/// lenient.
pub(super) fn check_shared(key: &str, tree: &Tree) -> Result<(), ConfigError> {
    match (key, &tree.node) {
        (remotes::READ | remotes::WRITE, _) => remotes::check(key, tree),
        ("tracing", Node::Map(_)) if is_tracing(key, tree) => {
            check_tracing(&Fields::new(key.to_owned(), tree)?)
        }
        (
            "otlp.promote_resource_attributes" | "otlp.ignore_resource_attributes",
            Node::List(items),
        ) => {
            let mut seen = BTreeSet::from([""]);
            let invalid =
                items.iter().find(|item| !seen.insert(item.text().unwrap_or_default().trim()));
            invalid.map_or(Ok(()), |item| {
                Err(bad_value(item, key, "distinct names that are not empty"))
            })
        }
        _ => Ok(()),
    }
}

/// Whether this is Prometheus' section `tracing`. M3 has one of the same name, with other keys.
pub(super) fn is_tracing(key: &str, tree: &Tree) -> bool {
    let is_set = |name: &&str| tree.child(&[name]).is_some_and(|value| value.text() != Some(""));
    key == "tracing" && ["client_type", "endpoint", "sampling_fraction"].iter().any(is_set)
}

fn check_tracing(fields: &Fields<'_>) -> Result<(), ConfigError> {
    fields.text("endpoint")?.ok_or_else(|| fields.error("", "it needs an endpoint"))?;
    fields.parsed("compression", "gzip", |name| matches!(name, "" | "gzip").then_some(()))?;
    check_headers(fields)
}

/// A duration as Prometheus writes it. Zero stands for the default.
pub(super) fn duration(fields: &Fields<'_>, key: &str) -> Result<Option<Duration>, ConfigError> {
    let ms = fields
        .parsed(key, "a duration with a unit, as in 15s or 1m30s", |text| parse_ms(text).ok())?;
    Ok(ms.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.unsigned_abs())))
}

/// Parses a limit on disk space in Prometheus' format. A nonzero value below the node's minimum is
/// raised to it, not rejected: the value has a unit, so it is no accident. Raising it changes
/// nothing in practice, since even the minimum is less than any node needs.
pub(super) fn read_retention_size(text: &str) -> Option<u64> {
    read_size(text).map(|bytes| if bytes == 0 { 0 } else { bytes.max(RETENTION_BYTES_MIN) })
}

/// Parses a size as Prometheus does: every number needs a unit, and `KB` is the same as `KiB`. A
/// bare `0` and an empty text are accepted too, as zero.
pub(super) fn read_size(text: &str) -> Option<u64> {
    let mut rest = if text == "0" { "" } else { text };
    let mut bytes = 0.0;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let prefix;
        (prefix, rest) = after.split_once('B')?;
        let prefixes = ["", "K", "M", "G", "T", "P", "E"];
        let power = prefixes.iter().position(|known| *known == prefix.trim_end_matches('i'))?;
        bytes += number.parse::<f64>().ok()? * 1024_f64.powi(power as i32);
    }
    Some(bytes as u64)
}
