//! Prometheus' `remote_write` and `remote_read`. Both are validated as Prometheus would, and are
//! reported as problems while they are ignored.
//!
//! Invariant: `remote_write` becomes forwarding only with `remoteWrite: forward`, and only if the
//! receiver then gets the same series that Prometheus would send.

use super::{check_headers, duration};
use crate::findings::push_once;
use crate::rules::items;
use crate::sites::connection::PROMETHEUS;
use crate::sites::fields::Fields;
use crate::yaml::{Node, Tree};
use crate::{Config, ConfigError, Connection, TargetConfig, relabel, sites};

pub(crate) const WRITE: &str = "remote_write";
pub(crate) const READ: &str = "remote_read";
/// The values of the setting `remoteWrite`; the first is the default.
pub(crate) const MODES: &[&str] = &["report", "ignore", "forward"];

const TARGETS: &str = "coordinator.writeForwarding.promRemoteWrite.targets";
/// The keys of `remote_write` that forwarding supports.
const FOLLOWED_KEYS: &[&str] = &[
    "authorization",
    "basic_auth",
    "bearer_token",
    "bearer_token_file",
    "headers",
    "name",
    "tls_config",
    "url",
];
/// The keys of `remote_write` that change how samples are sent, but not their series.
const TUNING_KEYS: &[&str] = &[
    "enable_http2",
    "failed_request_logging",
    "follow_redirects",
    "metadata_config",
    "protobuf_message",
    "queue_config",
    "remote_timeout",
    "round_robin_dns",
    "send_exemplars",
    "send_native_histograms",
];

/// Handles Prometheus' `remote_write` and `remote_read`. With `--remote-write=forward`, each
/// `remote_write` entry becomes a server to which the node forwards samples; otherwise the section
/// is reported as ignored. `remote_read` is always reported as ignored. Call this once all other
/// settings are known.
pub(crate) fn apply(trees: &[Tree], config: &mut Config) -> Result<(), ConfigError> {
    let entries = |key| match trees.iter().rev().find_map(|tree| tree.child(&[key])) {
        Some(list) => items(key, list),
        None => Ok(&[][..]),
    };

    if !entries(READ)?.is_empty() {
        let text = format!("{READ} (nothing is read from there: use coordinator.rpc.remotes)");
        push_once(&mut config.unsupported_keys, &text);
        config.prometheus.problems.push(text);
    }

    let writes = entries(WRITE)?;
    if config.remote_write == "forward" {
        writes.iter().try_for_each(|entry| forward(entry, config))?;
    } else if !writes.is_empty() {
        let text = format!(
            "{WRITE} (nothing is sent there: choose --remote-write=forward or \
             --remote-write=ignore, or use {TARGETS})"
        );
        push_once(&mut config.unsupported_keys, &text);
        config.prometheus.problems.extend((config.remote_write != "ignore").then_some(text));
    }
    Ok(())
}

fn forward(entry: &Tree, config: &mut Config) -> Result<(), ConfigError> {
    let fields = Fields::new(WRITE.to_owned(), entry)?.with_paths_from(entry.directory());
    let unable = |key, why| {
        let words = format!("--remote-write=forward cannot follow it, since {why}: use {TARGETS}");
        Err(fields.error(key, words))
    };

    if config.external_labels.values().any(|value| !value.is_empty()) {
        return unable("", "forwarding does not add global.external_labels");
    }
    for key in fields.entries().iter().map(|entry| entry.key.as_str()) {
        let is_empty = fields.list(key).is_ok_and(<[Tree]>::is_empty)
            || matches!(fields.flag(key), Ok(false))
            || key == "http_headers"
                && fields.map(key)?.is_some_and(|map| map.entries().is_empty());
        if TUNING_KEYS.contains(&key) {
            let note = format!("{WRITE}.{key} (forwarding has its own settings)");
            push_once(&mut config.unsupported_keys, &note);
        } else if !FOLLOWED_KEYS.contains(&key) && !is_empty {
            return unable(key, "forwarding has no such key");
        }
    }

    let note = format!(
        "the defaults of {WRITE} (forwarding also sends native histograms, and follows no redirect)"
    );
    push_once(&mut config.unsupported_keys, &note);

    let url = fields.url("url")?.ok_or_else(|| fields.error("", "it needs a url"))?;
    let connection = Connection::read_as(&PROMETHEUS, &fields, std::iter::once(&url))?;
    let target = TargetConfig::new(fields.text("name")?, url, connection);
    sites::add_target(&mut config.sites.forwarding.targets, target, &fields)
}

pub(super) fn check(key: &str, tree: &Tree) -> Result<(), ConfigError> {
    let mut names = Vec::new();
    for item in items(key, tree)? {
        let fields = Fields::new(key.to_owned(), item)?;
        // An empty `url` is accepted, since templates produce it and Prometheus starts with it.
        if !matches!(item.child(&["url"]), Some(Tree { node: Node::Scalar(_), .. })) {
            return Err(fields.error("", "it needs a url"));
        }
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
