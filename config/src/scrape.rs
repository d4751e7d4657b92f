//! Prometheus' `scrape_configs` and `scrape_config_files`, with their defaults under `global`.
//!
//! Unlike other settings they are read again while the node runs ([`crate::Reloaded`]).

pub(crate) mod client;
pub(crate) mod discovery;
mod job;
pub mod kubernetes;
#[cfg(test)]
mod tests;

pub use client::{Assertion, HttpClient, OAuth2};
pub use discovery::{Discovery, DnsConfig, DnsKind, TargetGroup};
pub(crate) use job::check_globals;
pub use job::{Job, Limits, is_legacy_name};

use crate::globs::expand_glob;
use crate::prometheus::{NO_FAILURE_LOG, duration};
use crate::quoting::json;
use crate::sites::connection::HIDDEN;
use crate::sites::fields::Fields;
use crate::yaml::{self, Entry, Node, Tree};
use crate::{Config, ConfigError};
use m3_http::client::Url;
use m3_metric::murmur3::murmur3_32;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const JOBS: &str = "scrape_configs";
pub(super) const JOB_FILES: &str = "scrape_config_files";
/// The keys under `global` that are defaults for the scrape job keys of the same names.
pub(super) const GLOBAL_KEYS: &[&str] = &[
    "global.always_scrape_classic_histograms",
    "global.body_size_limit",
    "global.convert_classic_histograms_to_nhcb",
    "global.extra_scrape_metrics",
    "global.keep_dropped_targets",
    "global.label_limit",
    "global.label_name_length_limit",
    "global.label_value_length_limit",
    "global.metric_name_escaping_scheme",
    "global.metric_name_validation_scheme",
    "global.sample_limit",
    "global.scrape_interval",
    "global.scrape_native_histograms",
    "global.scrape_protocols",
    "global.scrape_timeout",
    "global.target_limit",
];

#[derive(Clone, Debug, PartialEq)]
pub struct ScrapeConfig {
    pub jobs: Jobs,
    /// Scrapes that one core runs at a time.
    pub concurrency: usize,
    /// The node's memory for scrapes that are not stored yet.
    pub buffer_bytes: usize,
}

impl Default for ScrapeConfig {
    fn default() -> Self {
        Self { jobs: Jobs::default(), concurrency: 64, buffer_bytes: 64 << 20 }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Jobs {
    /// The jobs, whose names are unique.
    pub all: Vec<Arc<Job>>,
    /// The patterns of `scrape_config_files`.
    pub files: Vec<PathBuf>,
    /// The patterns without wildcards whose file does not exist.
    pub missing_files: Vec<PathBuf>,
    /// Notes about the unset variables in these files.
    unset_variables: Vec<String>,
    /// Whether `scrape_configs` or `scrape_config_files` is present, even if it is empty.
    pub is_configured: bool,
}

impl Jobs {
    /// Reads the scrape jobs from `trees`, the parsed configuration files. `config` has the other
    /// settings of those files.
    pub(super) fn read(
        trees: &[Tree],
        config: &Config,
        env: &impl Fn(&str) -> Option<String>,
        read_file: &impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Self, ConfigError> {
        let newest_first =
            |key: &'static str| trees.iter().rev().filter_map(move |tree| tree.child(&[key]));
        let globals = newest_first("global").map(|tree| Fields::new("global".to_owned(), tree));
        let globals = globals.collect::<Result<Vec<_>, _>>()?;
        check_globals(&globals, config)?;

        let mut lists = Vec::from_iter(newest_first(JOBS).next().cloned());
        let patterns = newest_first(JOB_FILES).next();
        let is_configured = !lists.is_empty() || patterns.is_some();
        let files =
            patterns.map_or(Ok(Vec::new()), |list| discovery::read_patterns(JOB_FILES, list))?;

        let mut missing_files = Vec::new();
        let mut unset_variables = Vec::new();
        for pattern in &files {
            let unreadable =
                |file: &Path, reason| ConfigError::Read { file: file.to_owned(), reason };
            for path in expand_glob(pattern).map_err(|reason| unreadable(pattern, reason))? {
                let text = match read_file(&path) {
                    // As in Prometheus, a missing file is not an error.
                    Err(error) if error.kind() == io::ErrorKind::NotFound && path == *pattern => {
                        missing_files.push(path);
                        continue;
                    }
                    read => read.map_err(|reason| unreadable(&path, reason))?,
                };
                let tree = yaml::parse(&path, &text, env, &|_| false, &mut unset_variables)?;
                Fields::new(JOB_FILES.to_owned(), &tree)?.check_keys(&[JOBS], false)?;
                lists.extend(tree.child(&[JOBS]).cloned());
            }
        }

        let mut all: Vec<Arc<Job>> = Vec::new();
        for list in &lists {
            for item in crate::rules::items(JOBS, list)? {
                let fields = Fields::new(JOBS.to_owned(), item)?.with_paths_from(item.directory());
                let job = Job::read(&fields, &globals, env)?;
                if all.iter().any(|other| other.name == job.name) {
                    return Err(
                        fields.error("job_name", format!("another job is named {:?}", job.name))
                    );
                }
                all.push(Arc::new(job));
            }
        }
        Ok(Self { all, files, missing_files, unset_variables, is_configured })
    }

    /// Warnings about the scrape jobs: each key that has no effect here, with the reason, and each
    /// unset environment variable.
    pub fn unfollowed_keys(&self) -> impl Iterator<Item = String> + use<> {
        let has = |key: &str, is_idle: fn(&Json) -> bool| {
            self.all.iter().any(|job| is_idle(&job.document[key]))
        };
        let failure_log = has("scrape_failure_log_file", Json::is_string)
            .then(|| format!("{JOBS}.scrape_failure_log_file ({NO_FAILURE_LOG})"));
        let http2 = has("enable_http2", |value| value == true)
            .then(|| format!("{JOBS}.enable_http2 (scrapes use HTTP/1.1)"));
        failure_log.into_iter().chain(http2).chain(self.unset_variables.clone())
    }

    pub(super) fn print(&self) -> Option<String> {
        self.is_configured.then(|| json(&Vec::from_iter(self.all.iter().map(|job| &job.document))))
    }
}

impl Job {
    /// A hash of the job's keys on which the nodes of a cluster must agree. It leaves out file
    /// paths, credentials and proxies, which may differ between nodes.
    #[must_use]
    pub fn digest(&self) -> u32 {
        digest_of("", &self.document)
    }
}

/// Hashes the `value` of the setting `key`, ignoring the order of keys, targets and discoveries.
/// Leaves out keys without a value, and file paths and HTTP client settings, which may differ
/// between nodes.
fn digest_of(key: &str, value: &Json) -> u32 {
    let is_local = |name: &str| {
        !matches!(key, "labels" | "params")
            && (client::KEYS.contains(&name) || name == "files" || name.ends_with("_file"))
    };
    let seed = match value {
        Json::Object(entries) => {
            let shared = entries.iter().filter(|(name, value)| !is_local(name) && !value.is_null());
            shared.map(|(name, value)| digest_of(name, value)).fold(0, u32::wrapping_add)
        }
        Json::Array(items)
            if key == "targets" || key.ends_with("_sd_configs") || key == "static_configs" =>
        {
            items.iter().map(|item| digest_of("", item)).fold(0, u32::wrapping_add)
        }
        Json::Array(items) => {
            items.iter().fold(0, |seed, item| murmur3_32(seed, &digest_of("", item).to_le_bytes()))
        }
        Json::String(text) => murmur3_32(0, text.as_bytes()),
        plain => murmur3_32(0, plain.to_string().as_bytes()),
    };
    murmur3_32(seed, key.as_bytes())
}

/// Whether the value of `key` is a number or a boolean, so that `yes` and `1_000` must not be kept
/// as text.
fn is_number_or_flag(key: &str) -> bool {
    const BEGINNINGS: [&str; 7] =
        ["always_", "convert_", "enable_", "follow_", "honor_", "insecure_", "track_"];
    const KEYS: [&str; 6] = [
        "extra_scrape_metrics",
        "keep_dropped_targets",
        "modulus",
        "port",
        "proxy_from_environment",
        "scrape_native_histograms",
    ];
    KEYS.contains(&key)
        || key.ends_with("_limit")
        || BEGINNINGS.iter().any(|one| key.starts_with(one))
}

/// Converts the value of `key` to JSON for display, with secrets hidden and relative paths
/// resolved.
pub(super) fn document(key: &str, tree: &Tree) -> Json {
    const SECRETS: [&str; 7] = [
        "bearer_token",
        "client_certificate_key",
        "client_secret",
        "credentials",
        "key",
        "password",
        "secrets",
    ];

    match &tree.node {
        Node::Null => Json::Null,
        Node::List(items) => items.iter().map(|item| document(key, item)).collect(),
        Node::Map(entries) if key == "proxy_connect_header" => {
            let hidden = |entry: &Entry| (entry.key.clone(), document("secrets", &entry.value));
            entries.iter().map(hidden).collect()
        }
        Node::Map(entries) => {
            let has_own_names = matches!(key, "labels" | "params");
            let value =
                |entry: &Entry| document(if has_own_names { "" } else { &entry.key }, &entry.value);
            entries.iter().map(|entry| (entry.key.clone(), value(entry))).collect()
        }
        Node::Scalar(text) if text.is_empty() => Json::from(""),
        Node::Scalar(_) if SECRETS.contains(&key) => HIDDEN.into(),
        Node::Scalar(text) if key.ends_with("url") || key == "api_server" && text.contains('@') => {
            Url::of_proxy(text).map_or(Json::Null, |url| url.to_string().into())
        }
        Node::Scalar(text) if key == "files" || key.ends_with("_file") => {
            tree.directory().join(&**text).to_string_lossy().into()
        }
        Node::Scalar(text) => {
            let canonical = tree.resolved().filter(|_| is_number_or_flag(key));
            let plain = serde_json::from_str::<Json>(canonical.as_deref().unwrap_or(text));
            let plain = plain.ok().filter(|_| !tree.is_text());
            plain
                .filter(|plain| plain.is_boolean() || plain.is_u64())
                .unwrap_or_else(|| Json::from(&**text))
        }
    }
}

/// Reads a boolean whose default is true.
fn flag_or_true(fields: &Fields<'_>, key: &str) -> Result<bool, ConfigError> {
    Ok(fields.get(key).is_none() || fields.flag(key)?)
}

/// A map of texts.
fn pairs(fields: &Fields<'_>, key: &str) -> Result<BTreeMap<String, String>, ConfigError> {
    let Some(map) = fields.map(key)? else { return Ok(BTreeMap::new()) };
    let pair = |entry: &Entry| match entry.key.as_str() {
        "" => Err(map.error("", "a name is empty")),
        name => Ok((name.to_owned(), map.text(name)?.unwrap_or_default().to_owned())),
    };
    map.entries().iter().map(pair).collect()
}
