//! Reads where a job finds its targets, and where the node finds its Alertmanagers.

use super::client::{self, HttpClient};
use super::kubernetes::{self, KubernetesConfig};
use super::{duration, pairs};
use crate::ConfigError;
use crate::findings::bad_value;
use crate::rules::items;
use crate::sites::fields::Fields;
use crate::values::read_duration;
use crate::yaml::{self, Entry, Tree};
use m3_http::client::Url;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const KEYS: &[&str] = &[
    "static_configs",
    "file_sd_configs",
    "dns_sd_configs",
    "http_sd_configs",
    "kubernetes_sd_configs",
];
/// Prometheus' default.
const HTTP_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Prometheus' default.
const DNS_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The parts of error messages that differ between scrape jobs and Alertmanagers.
pub(crate) struct Hints {
    /// The key that sets the URL's path: `metrics_path` or `path_prefix`.
    pub path_key: &'static str,
    /// The alternative to suggest if a kind of discovery is not supported.
    pub alternative: &'static str,
}

pub(super) const OF_JOBS: Hints = Hints {
    path_key: "metrics_path",
    alternative: "let an agent such as Prometheus scrape this job and send it by remote write",
};

#[derive(Clone, Debug, PartialEq)]
pub enum Discovery {
    Static(Vec<TargetGroup>),
    /// The files that match a pattern.
    Files(PathBuf),
    Dns(DnsConfig),
    Http {
        url: Url,
        refresh_interval: Duration,
        client: Box<HttpClient>,
    },
    Kubernetes(KubernetesConfig),
}

/// One name of `dns_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    pub name: String,
    pub kind: DnsKind,
    pub refresh_interval: Duration,
}

/// The type of the DNS records. Types whose records have no port carry the configured port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsKind {
    Srv,
    A(u16),
    Aaaa(u16),
    Mx(u16),
    Ns(u16),
}

/// Targets with common labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetGroup {
    pub addresses: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

impl TargetGroup {
    fn read(fields: &Fields<'_>) -> Result<Self, ConfigError> {
        fields.check_keys(&["targets", "labels"], false)?;
        Ok(Self { addresses: fields.texts("targets")?, labels: pairs(fields, "labels")? })
    }

    /// Reads a list of groups in YAML. `file` is its name in errors.
    pub fn of_yaml(file: &Path, text: &str) -> Result<Vec<Self>, ConfigError> {
        let tree = yaml::parse_any_length(file, text)?;
        let read = |item| Self::read(&Fields::new("group".to_owned(), item)?);
        items("the file", &tree)?.iter().map(read).collect()
    }

    /// Reads a list of groups in JSON, where Go writes `null` for what is empty.
    pub fn of_json(bytes: &[u8]) -> serde_json::Result<Vec<Self>> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields, expecting = "a group with targets and labels")]
        struct Group {
            #[serde(alias = "Targets")]
            targets: Option<Vec<String>>,
            #[serde(alias = "Labels")]
            labels: Option<BTreeMap<String, Option<String>>>,
        }

        let groups = serde_json::from_slice::<Option<Vec<Group>>>(bytes)?.unwrap_or_default();
        let convert = |group: Group| {
            let labels =
                group.labels.into_iter().flatten().filter_map(|(name, value)| Some((name, value?)));
            Self { addresses: group.targets.unwrap_or_default(), labels: labels.collect() }
        };
        Ok(groups.into_iter().map(convert).collect())
    }
}

/// Reads all service discovery configurations of a scrape job or an Alertmanager entry. The first
/// in the result always holds the `static_configs`, and may be empty.
pub(crate) fn read_all(
    job: &Fields<'_>,
    Hints { path_key, alternative }: &Hints,
    env: m3_s3::Env<'_>,
) -> Result<Vec<Discovery>, ConfigError> {
    let is_other =
        |entry: &&Entry| entry.key.ends_with("_sd_configs") && !KEYS.contains(&&*entry.key);
    if let Some(other) = job.entries().iter().find(is_other) {
        let words = format!(
            "this discovery is not supported. Use static_configs, file_sd_configs, \
             dns_sd_configs, http_sd_configs or kubernetes_sd_configs, or {alternative}"
        );
        return Err(job.error(&other.key, words));
    }

    let mut groups = Vec::new();
    for fields in job.items("static_configs")? {
        let group = TargetGroup::read(&fields)?;
        if job.list("relabel_configs")?.is_empty()
            && group.addresses.iter().any(|one| one.contains('/'))
        {
            let words =
                format!("expected HOST:PORT; scheme and {path_key} have the rest of the URL");
            return Err(fields.error("targets", words));
        }
        groups.push(group);
    }
    let mut all = vec![Discovery::Static(groups)];

    for fields in job.items("file_sd_configs")? {
        all.extend(read_files(&fields)?.into_iter().map(Discovery::Files));
    }
    for fields in job.items("dns_sd_configs")? {
        fields.list("names")?.first().ok_or_else(|| fields.error("", "it needs names"))?;
        all.extend(read_dns(&fields)?.into_iter().map(Discovery::Dns));
    }
    for fields in job.items("http_sd_configs")? {
        fields.check_keys(&[&["url", "refresh_interval"], client::KEYS].concat(), false)?;
        all.push(Discovery::Http {
            url: fields.url("url")?.ok_or_else(|| fields.error("", "it needs a url"))?,
            refresh_interval: duration(&fields, "refresh_interval")?
                .unwrap_or(HTTP_REFRESH_INTERVAL),
            client: Box::new(HttpClient::read(&fields, env)?),
        });
    }
    for fields in job.items("kubernetes_sd_configs")? {
        all.extend(kubernetes::read(&fields, env)?.into_iter().map(Discovery::Kubernetes));
    }
    Ok(all)
}

fn read_dns(fields: &Fields<'_>) -> Result<Vec<DnsConfig>, ConfigError> {
    fields.check_keys(&["names", "type", "port", "refresh_interval"], false)?;
    let positive = |text: &str| read_duration(text).filter(|span| !span.is_zero());
    let interval =
        fields.parsed("refresh_interval", "a duration with a unit, as in 10s", positive)?;
    let refresh_interval = interval.unwrap_or(DNS_REFRESH_INTERVAL);
    let port = fields.parsed("port", "a port", |text| text.parse().ok())?;
    let kind = match (&*fields.text("type")?.unwrap_or("SRV").to_uppercase(), port) {
        ("SRV", _) => DnsKind::Srv,
        ("A", Some(port)) => DnsKind::A(port),
        ("AAAA", Some(port)) => DnsKind::Aaaa(port),
        ("MX", Some(port)) => DnsKind::Mx(port),
        ("NS", Some(port)) => DnsKind::Ns(port),
        _ => return Err(fields.error("type", "expected SRV, or A, AAAA, MX or NS with a port")),
    };

    let config = |name: &Tree| match name.text() {
        None | Some("") => Err(fields.error("names", "expected DNS names")),
        Some(name) => Ok(DnsConfig { name: name.to_owned(), kind, refresh_interval }),
    };
    fields.list("names")?.iter().map(config).collect()
}

fn read_files(fields: &Fields<'_>) -> Result<Vec<PathBuf>, ConfigError> {
    fields.check_keys(&["files", "refresh_interval"], false)?;
    // `refresh_interval` is only validated. Prometheus uses it as a fallback for missed changes;
    // here the files are read every few seconds anyway.
    duration(fields, "refresh_interval")?;

    let list = fields.get("files");
    let patterns = list.map_or(Ok(Vec::new()), |list| read_patterns(&fields.key("files"), list))?;
    let has_format = |pattern: &PathBuf| {
        let extension = pattern.extension().unwrap_or_default();
        ["json", "yml", "yaml"].iter().any(|known| extension.eq_ignore_ascii_case(known))
    };
    if patterns.is_empty() || !patterns.iter().all(has_format) {
        return Err(fields.error("files", "expected paths that end in .json, .yml or .yaml"));
    }
    Ok(patterns)
}

pub(super) fn read_patterns(key: &str, list: &Tree) -> Result<Vec<PathBuf>, ConfigError> {
    let is_valid = |text: &&str| {
        !text.is_empty() && text.rsplit_once('/').is_none_or(|(parent, _)| !parent.contains('*'))
    };
    let pattern = |item: &Tree| match item.text().filter(is_valid) {
        Some(text) => Ok(item.directory().join(text)),
        None => Err(bad_value(item, key, "a path, with * only in its last part")),
    };
    items(key, list)?.iter().map(pattern).collect()
}
