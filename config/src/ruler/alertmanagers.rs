//! Reads `alerting.alertmanagers`, whose entries are Prometheus' `alertmanager_config`.

use crate::quoting::json;
use crate::relabel::{print_list, read_list};
use crate::rules::items;
use crate::sites::connection::{Connection, PROMETHEUS};
use crate::sites::fields::Fields;
use crate::values::{print_duration, read_duration};
use crate::yaml::Tree;
use crate::{Config, ConfigError};
use m3_coordinator::relabel::RuleConfig;
use m3_http::client::{Url, UrlError};
use serde_json::json;
use std::time::Duration;

/// Prometheus' defaults.
const TIMEOUT: Duration = Duration::from_secs(10);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

const KEYS: &[&str] = &[
    "static_configs",
    "dns_sd_configs",
    "scheme",
    "path_prefix",
    "timeout",
    "api_version",
    "alert_relabel_configs",
    "basic_auth",
    "authorization",
    "bearer_token",
    "bearer_token_file",
    "tls_config",
    "proxy_url",
    "headers",
    // These two have no effect.
    "enable_http2",
    "follow_redirects",
];

/// Alertmanagers that are reached in the same way.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertmanagerConfig {
    /// The base URLs of `static_configs`.
    pub urls: Vec<Url>,
    pub dns: Vec<DnsConfig>,
    scheme: String,
    path_prefix: String,
    pub timeout: Duration,
    pub connection: Connection,
    pub proxy: Option<Url>,
    /// Valid relabeling rules for the alerts that go to these Alertmanagers.
    pub alert_relabeling: Vec<RuleConfig>,
}

/// One name of `dns_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    pub name: String,
    pub kind: DnsKind,
    pub refresh_interval: Duration,
}

/// The type of the DNS records, with the port if they have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsKind {
    Srv,
    A(u16),
    Aaaa(u16),
    Mx(u16),
    Ns(u16),
}

impl AlertmanagerConfig {
    fn new() -> Self {
        Self {
            urls: Vec::new(),
            dns: Vec::new(),
            scheme: "http".to_owned(),
            path_prefix: String::new(),
            timeout: TIMEOUT,
            connection: Connection::default(),
            proxy: None,
            alert_relabeling: Vec::new(),
        }
    }

    pub(super) fn of_url(url: &Url) -> Self {
        Self { urls: vec![url.clone()], ..Self::new() }
    }

    /// The base URL of the Alertmanager at `HOST:PORT`.
    pub fn url_of(&self, address: &str) -> Result<Url, UrlError> {
        if address.contains(['/', '@', '?', '#']) {
            return Err(UrlError::Host);
        }
        let url = format!("{}://{address}/{}", self.scheme, self.path_prefix.trim_matches('/'));
        url.trim_end_matches('/').parse()
    }

    fn read(fields: &Fields<'_>) -> Result<Self, ConfigError> {
        fields.check_keys(KEYS, false)?;
        fields.parsed("api_version", "v2", |word| (word == "v2").then_some(()))?;

        let mut config = Self::new();
        let scheme = |word: &str| ["http", "https"].contains(&word).then(|| word.to_owned());
        config.scheme = fields.parsed("scheme", "http or https", scheme)?.unwrap_or(config.scheme);
        config.path_prefix = fields.text("path_prefix")?.unwrap_or_default().to_owned();
        config.timeout = duration(fields, "timeout")?.unwrap_or(TIMEOUT);
        config.proxy = fields.url("proxy_url")?;
        config.alert_relabeling = read_list(fields.list("alert_relabel_configs")?)?;
        if config.proxy.as_ref().is_some_and(|proxy| proxy.is_tls) {
            return Err(fields.error("proxy_url", "it must begin with http://"));
        }

        let any = config.url_of("alertmanager");
        let any = any.map_err(|why| fields.error("path_prefix", why.to_string()))?;
        config.connection = Connection::read_as(&PROMETHEUS, fields, [&any].into_iter())?;

        for item in fields.list("static_configs")? {
            let group = Fields::new(fields.key("static_configs"), item)?;
            group.check_keys(&["targets", "labels"], false)?;
            for target in group.list("targets")? {
                let words = "expected HOST:PORT; scheme and path_prefix have the rest of the URL";
                let url = config.url_of(target.text().unwrap_or_default());
                config.urls.push(url.map_err(|_| group.error("targets", words))?);
            }
        }
        for item in fields.list("dns_sd_configs")? {
            config.dns.extend(read_dns(&Fields::new(fields.key("dns_sd_configs"), item)?)?);
        }
        Ok(config)
    }
}

fn duration(fields: &Fields<'_>, key: &str) -> Result<Option<Duration>, ConfigError> {
    let positive = |text: &str| read_duration(text).filter(|span| !span.is_zero());
    fields.parsed(key, "a duration with a unit, as in 10s", positive)
}

pub(crate) fn read_dns(fields: &Fields<'_>) -> Result<Vec<DnsConfig>, ConfigError> {
    fields.check_keys(&["names", "type", "port", "refresh_interval"], false)?;
    let refresh_interval = duration(fields, "refresh_interval")?.unwrap_or(REFRESH_INTERVAL);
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

pub(crate) fn read_alertmanagers(
    config: &mut Config,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    let read = |item: &Tree| {
        let fields = Fields::new(key.to_owned(), item)?.with_paths_from(item.directory());
        AlertmanagerConfig::read(&fields)
    };
    config.ruler.alertmanagers = items(key, tree)?.iter().map(read).collect::<Result<_, _>>()?;
    Ok(())
}

pub(crate) fn print_alertmanagers(config: &Config) -> Option<String> {
    let dns = |one: &DnsConfig| {
        let (kind, port) = match one.kind {
            DnsKind::Srv => ("SRV", None),
            DnsKind::A(port) => ("A", Some(port)),
            DnsKind::Aaaa(port) => ("AAAA", Some(port)),
            DnsKind::Mx(port) => ("MX", Some(port)),
            DnsKind::Ns(port) => ("NS", Some(port)),
        };
        let interval = print_duration(one.refresh_interval);
        json!({ "names": [one.name], "type": kind, "port": port, "refresh_interval": interval })
    };
    let print = |one: &AlertmanagerConfig| {
        let entry = json!({
            "static_configs": [{ "targets": Vec::from_iter(one.urls.iter().map(Url::address)) }],
            "dns_sd_configs": Vec::from_iter(one.dns.iter().map(dns)),
            "scheme": one.scheme,
            "path_prefix": one.path_prefix,
            "timeout": print_duration(one.timeout),
            "proxy_url": one.proxy.as_ref().map(Url::to_string),
            "alert_relabel_configs": print_list(&one.alert_relabeling),
        });
        one.connection.print_as(&PROMETHEUS, entry)
    };

    let all: Vec<_> = config.ruler.alertmanagers.iter().map(print).collect();
    (!all.is_empty()).then(|| json(&all))
}
