//! The keys of a `prometheus.yml` that have no effect here.
//!
//! The node starts with them and names them in a warning, so that it can share a file with a
//! Prometheus during a migration. For the same reason it rejects what that would reject.

mod flags;

pub use flags::{Flag, FlagError};

use crate::findings::{bad_value, push_once};
use crate::rules::items;
use crate::sites::fields::Fields;
use crate::yaml::{Node, Tree};
use crate::{Config, ConfigError, relabel};
use m3_metric::promql_duration::parse_ms;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const NO_FAILURE_LOG: &str = "failed scrapes are in /api/v1/targets and the node's log";
const NO_TSDB: &str = "it tunes Prometheus' own storage";

pub(super) struct Unfollowed {
    pub(super) key: &'static str,
    /// Why it has no effect, or what takes its place.
    advice: &'static str,
    check: fn(&str, &Tree) -> Result<(), ConfigError>,
}

const fn unfollowed(key: &'static str, advice: &'static str) -> Unfollowed {
    Unfollowed { key, advice, check: |_, _| Ok(()) }
}

pub(super) const UNFOLLOWED: &[Unfollowed] = &[
    Unfollowed {
        key: "remote_write",
        advice: "nothing is sent there: use coordinator.writeForwarding.promRemoteWrite.targets",
        check: check_remotes,
    },
    Unfollowed {
        key: "remote_read",
        advice: "nothing is read from there: use coordinator.rpc.remotes",
        check: check_remotes,
    },
    Unfollowed {
        key: "storage.tsdb.chunk_encoding.floats",
        advice: NO_TSDB,
        check: |key, tree| match tree.text() {
            Some("" | "xor" | "xor2") => Ok(()),
            _ => Err(bad_value(tree, key, "xor or xor2")),
        },
    },
    unfollowed("storage.tsdb.stale_series_compaction_threshold", NO_TSDB),
    unfollowed("storage.tsdb.out_of_order_time_window", "samples may arrive in any order"),
    unfollowed("global.query_log_file", "slow queries are in the node's log"),
    unfollowed("global.scrape_failure_log_file", NO_FAILURE_LOG),
    unfollowed("runtime.gogc", "there is no garbage collector: see memory.limit"),
];

impl Unfollowed {
    pub(super) fn note(&self, config: &mut Config, tree: &Tree) -> Result<(), ConfigError> {
        (self.check)(self.key, tree)?;
        push_once(&mut config.unsupported_keys, &format!("{} ({})", self.key, self.advice));
        Ok(())
    }
}

fn check_remotes(key: &str, tree: &Tree) -> Result<(), ConfigError> {
    let mut names = Vec::new();
    for item in items(key, tree)? {
        let fields = Fields::new(key.to_owned(), item)?;
        fields.text("url")?.ok_or_else(|| fields.error("", "it needs a url"))?;
        match fields.text("name")? {
            Some(name) if names.contains(&name) => {
                return Err(fields.error("name", "it is used twice"));
            }
            name => names.extend(name),
        }

        check_headers(&fields)?;

        let messages = ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"];
        fields.parsed("protobuf_message", &messages.join(" or "), |name| {
            messages.contains(&name).then_some(())
        })?;
        relabel::read_list(fields.list("write_relabel_configs")?)?;
        fields.map("queue_config")?.iter().try_for_each(check_queue)?;
    }
    Ok(())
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

/// Applies Prometheus' checks to the keys whose readers accept more than it does.
pub(super) fn check_shared(key: &str, tree: &Tree) -> Result<(), ConfigError> {
    match (key, &tree.node) {
        ("tracing", Node::Map(_)) => check_tracing(&Fields::new(key.to_owned(), tree)?),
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

fn check_tracing(fields: &Fields<'_>) -> Result<(), ConfigError> {
    // M3 has a section of the same name, with other keys.
    if ["client_type", "endpoint", "sampling_fraction"].iter().all(|key| fields.get(key).is_none())
    {
        return Ok(());
    }

    fields.text("endpoint")?.ok_or_else(|| fields.error("", "it needs an endpoint"))?;
    fields.parsed("compression", "gzip", |name| matches!(name, "" | "gzip").then_some(()))?;
    check_headers(fields)
}

fn check_queue(queue: &Fields<'_>) -> Result<(), ConfigError> {
    let count = |key| {
        queue.parsed(key, "a number above 0", |text| text.parse::<std::num::NonZeroU64>().ok())
    };
    count("capacity")?;
    count("max_samples_per_send")?;

    let shards = count("min_shards")?.zip(count("max_shards")?);
    let backoffs = duration(queue, "min_backoff")?.zip(duration(queue, "max_backoff")?);
    if shards.is_some_and(|(min, max)| min > max) || backoffs.is_some_and(|(min, max)| min > max) {
        return Err(queue.error("", "a minimum is above its maximum"));
    }
    Ok(())
}

/// A duration as Prometheus writes it. Zero stands for the default.
pub(super) fn duration(fields: &Fields<'_>, key: &str) -> Result<Option<Duration>, ConfigError> {
    let ms = fields
        .parsed(key, "a duration with a unit, as in 15s or 1m30s", |text| parse_ms(text).ok())?;
    Ok(ms.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.unsigned_abs())))
}

/// Parses a size as Prometheus does: it needs a unit, and `KB` is the same as `KiB`.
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
