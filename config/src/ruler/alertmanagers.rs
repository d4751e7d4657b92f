//! Reads `alerting.alertmanagers`, whose entries are Prometheus' `alertmanager_config`. They have
//! the discoveries and the client settings of a scrape job.

use crate::quoting::json;
use crate::relabel::read_list;
use crate::rules::items;
use crate::scrape::discovery::{self, Hints};
use crate::scrape::{Discovery, HttpClient, OAuth2, client, document};
use crate::sites::connection::{Connection, HIDDEN};
use crate::sites::fields::Fields;
use crate::values::{print_duration, read_duration};
use crate::yaml::Tree;
use crate::{ClientTls, Config, ConfigError};
use m3_coordinator::relabel::RuleConfig;
use m3_http::client::{Url, UrlError};
use serde_json::Value as Json;
use std::time::Duration;

pub(crate) const KEY: &str = "alerting.alertmanagers";
/// The endpoint for alerts, below the path prefix.
const ALERTS_PATH: &str = "/api/v2/alerts";
/// Prometheus' default.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The keys besides those of the client and of discovery.
const KEYS: &[&str] = &[
    "scheme",
    "path_prefix",
    "timeout",
    "api_version",
    "relabel_configs",
    "alert_relabel_configs",
    "headers",
];
const HINTS: Hints =
    Hints { path_key: "path_prefix", alternative: "name each Alertmanager in --alertmanager" };

/// One entry of `alerting.alertmanagers`, or one URL of `--alertmanager`.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertmanagerConfig {
    /// The endpoint for alerts, if the entry stands for a URL of `--alertmanager`.
    pub url: Option<Url>,
    pub discoveries: Vec<Discovery>,
    pub scheme: &'static str,
    /// The path of the endpoint for alerts.
    pub path: String,
    pub timeout: Duration,
    /// `None` for a URL of `--alertmanager`.
    client: Option<HttpClient>,
    /// Valid relabeling rules for what the discoveries find.
    pub target_relabeling: Vec<RuleConfig>,
    /// Valid relabeling rules for the alerts that go to these Alertmanagers.
    pub alert_relabeling: Vec<RuleConfig>,
    /// The entry as `m3ring config` prints it, without secrets.
    document: Json,
}

/// The endpoint for alerts of the Alertmanager at `HOST:PORT`.
pub fn alerts_url(scheme: &str, address: &str, path: &str) -> Result<Url, UrlError> {
    if address.contains(['/', '@', '?', '#']) {
        return Err(UrlError::Host);
    }

    // As in Go, an address without a host stands for this machine.
    let host = if address.starts_with(':') { "localhost" } else { "" };
    format!("{scheme}://{host}{address}/{}", path.trim_start_matches('/')).parse()
}

impl AlertmanagerConfig {
    pub(super) fn of_url(base: &Url) -> Self {
        let shown = base.to_string();
        let query = &base.with_query()[shown.len()..];
        // Users often give the whole URL, as `/api/v1/alertmanagers` shows it.
        let prefix = shown.trim_end_matches('/').trim_end_matches(ALERTS_PATH);
        let mut url: Url =
            format!("{prefix}{ALERTS_PATH}{query}").parse().unwrap_or_else(|_| base.clone());
        url.login.clone_from(&base.login);

        Self {
            url: Some(url),
            discoveries: Vec::new(),
            scheme: if base.is_tls { "https" } else { "http" },
            path: ALERTS_PATH.to_owned(),
            timeout: TIMEOUT,
            client: None,
            target_relabeling: Vec::new(),
            alert_relabeling: Vec::new(),
            document: Json::Null,
        }
    }

    /// The headers, the credentials and the TLS settings of all requests.
    #[must_use]
    pub fn connection(&self) -> Connection {
        self.client.as_ref().map(|client| client.connection.clone()).unwrap_or_default()
    }

    #[must_use]
    pub fn proxy_of(&self, url: &Url) -> Option<&Url> {
        self.client.as_ref()?.proxy_of(url)
    }

    #[must_use]
    pub fn follows_redirects(&self) -> bool {
        self.client.as_ref().is_none_or(|client| client.follows_redirects)
    }

    #[must_use]
    pub fn oauth2(&self) -> Option<&OAuth2> {
        self.client.as_ref()?.oauth2.as_deref()
    }

    pub(crate) fn read(key: &str, tree: &Tree, env: m3_s3::Env<'_>) -> Result<Self, ConfigError> {
        let fields = Fields::new(key.to_owned(), tree)?.with_paths_from(tree.directory());
        let discoveries = discovery::read_all(&fields, &HINTS, env)?;
        fields.check_keys(&[KEYS, client::KEYS, discovery::KEYS].concat(), false)?;
        fields.parsed("api_version", "v2", |word| (word == "v2").then_some(()))?;

        let scheme = |word: &str| {
            ["http", "https"].into_iter().find(|scheme| scheme.eq_ignore_ascii_case(word))
        };
        let scheme = fields.parsed("scheme", "http or https", scheme)?.unwrap_or("http");
        let positive = |text: &str| read_duration(text).filter(|span| !span.is_zero());
        let timeout = fields.parsed("timeout", "a duration with a unit, as in 10s", positive)?;
        let timeout = timeout.unwrap_or(TIMEOUT);
        let prefix = fields.text("path_prefix")?.unwrap_or_default();
        let (prefix, query) = prefix.split_at(prefix.find('?').unwrap_or(prefix.len()));
        let parts = prefix.split('/').filter(|part| !matches!(*part, "" | "."));
        let path =
            String::from_iter(parts.flat_map(|part| ["/", part]).chain([ALERTS_PATH, query]));

        let config = Self {
            url: None,
            discoveries,
            scheme,
            // If `path_prefix` already ends in `/api/v2/alerts`, that is not added a second time.
            path: path.replace(&ALERTS_PATH.repeat(2), ALERTS_PATH),
            timeout,
            client: Some(HttpClient::read(&fields, env)?),
            target_relabeling: read_list(fields.list("relabel_configs")?)?,
            alert_relabeling: read_list(fields.list("alert_relabel_configs")?)?,
            document: document_of(tree, scheme, timeout),
        };
        config.check(&fields)?;
        Ok(config)
    }

    fn check(&self, fields: &Fields<'_>) -> Result<(), ConfigError> {
        alerts_url(self.scheme, "alertmanager", &self.path)
            .map_err(|why| fields.error("path_prefix", why.to_string()))?;

        // Addresses are checked only without relabeling, which might change them. Any other invalid
        // address is found later: that Alertmanager is left out, and reported as a problem.
        for group in
            fields.items("static_configs")?.iter().filter(|_| self.target_relabeling.is_empty())
        {
            if group.texts("targets")?.iter().any(|address| address.contains('/')) {
                return Err(
                    group.error("targets", format!("expected HOST:PORT: {}", UrlError::Host))
                );
            }
        }
        Ok(())
    }

    /// The keys that have no effect, each with the reason.
    pub(crate) fn unfollowed_keys(&self) -> impl Iterator<Item = String> {
        let is_plain = self.scheme == "http" && self.target_relabeling.is_empty();
        let tls = (is_plain && self.connection().tls != ClientTls::default()).then(|| {
            format!("{KEY}.tls_config (alerts are sent in clear text unless scheme is https)")
        });
        let http2 = (self.document["enable_http2"] == true)
            .then(|| format!("{KEY}.enable_http2 (alerts are sent by HTTP/1.1)"));
        tls.into_iter().chain(http2)
    }
}

fn document_of(tree: &Tree, scheme: &str, timeout: Duration) -> Json {
    let mut entry = document("", tree);
    entry["scheme"] = scheme.into();
    entry["timeout"] = print_duration(timeout).into();
    if let Some(headers) = entry.get_mut("headers").and_then(Json::as_object_mut) {
        headers.values_mut().for_each(|value| *value = HIDDEN.into());
    }
    entry
}

/// Reads the list `alerting.alertmanagers` from the last of the configuration files `trees` that
/// has one.
pub(crate) fn read_alertmanagers(
    trees: &[Tree],
    env: m3_s3::Env<'_>,
) -> Result<Vec<AlertmanagerConfig>, ConfigError> {
    let list = trees.iter().rev().find_map(|tree| {
        tree.child(&[KEY]).or_else(|| tree.child(&["alerting"])?.child(&["alertmanagers"]))
    });
    let Some(list) = list else { return Ok(Vec::new()) };
    items(KEY, list)?.iter().map(|item| AlertmanagerConfig::read(KEY, item, env)).collect()
}

pub(crate) fn print_alertmanagers(config: &Config) -> Option<String> {
    let all = Vec::from_iter(config.ruler.alertmanagers.iter().map(|one| &one.document));
    (!all.is_empty()).then(|| json(&all))
}
