//! The settings of recording and alerting rules, under the keys that Prometheus has for them.

mod alertmanagers;
#[cfg(test)]
mod tests;

pub use alertmanagers::{AlertmanagerConfig, alerts_url};
pub(super) use alertmanagers::{KEY as ALERTMANAGERS, print_alertmanagers, read_alertmanagers};

use super::findings::bad_value;
use super::rules::items;
use super::yaml::Tree;
use super::{Config, ConfigError};
use m3_coordinator::relabel::RuleConfig;
use m3_http::client::Url;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq)]
pub struct RulerConfig {
    /// The patterns of `rule_files`.
    pub(super) rule_files: Vec<PathBuf>,
    /// The patterns of `--rules`.
    pub(super) more_files: Vec<PathBuf>,
    /// The entries of `alerting.alertmanagers`.
    pub(super) alertmanagers: Vec<AlertmanagerConfig>,
    /// The URLs of `--alertmanager`.
    pub(super) more_alertmanagers: Vec<Url>,
    /// Valid relabeling rules for all alerts.
    pub alert_relabeling: Vec<RuleConfig>,
    pub query_offset: Duration,
    /// Empty means the machine's name with the port of the API.
    pub external_url: String,
    pub resend_delay: Duration,
    pub outage_tolerance: Duration,
    /// Groups that one core evaluates at a time.
    pub concurrency: usize,
}

impl Default for RulerConfig {
    fn default() -> Self {
        Self {
            rule_files: Vec::new(),
            more_files: Vec::new(),
            alertmanagers: Vec::new(),
            more_alertmanagers: Vec::new(),
            alert_relabeling: Vec::new(),
            query_offset: Duration::from_secs(30),
            external_url: String::new(),
            resend_delay: Duration::from_secs(60),
            outage_tolerance: Duration::from_secs(3600),
            concurrency: 4,
        }
    }
}

impl RulerConfig {
    /// The patterns of all rule files.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        [&self.rule_files[..], &self.more_files].concat()
    }

    /// The rule file patterns from the flag `--rules`. A missing file is an error for this flag,
    /// but not for the key `rule_files`.
    #[must_use]
    pub fn required_files(&self) -> &[PathBuf] {
        &self.more_files
    }

    /// All Alertmanagers: those from the configuration files, and then those from the command line.
    #[must_use]
    pub fn alertmanagers(&self) -> Vec<AlertmanagerConfig> {
        let of_flags = self.more_alertmanagers.iter().map(AlertmanagerConfig::of_url);
        self.alertmanagers.iter().cloned().chain(of_flags).collect()
    }
}

pub(super) fn read_rule_files(
    config: &mut Config,
    key: &str,
    tree: &Tree,
) -> Result<(), ConfigError> {
    config.ruler.rule_files = rule_patterns(key, tree)?;
    Ok(())
}

pub(super) fn rule_patterns(key: &str, tree: &Tree) -> Result<Vec<PathBuf>, ConfigError> {
    let pattern = |item: &Tree| match item.text() {
        None => Err(bad_value(item, key, "a path, as in rules/*.yml")),
        Some(text) => Ok(item.directory().join(text)),
    };
    let filled = items(key, tree)?.iter().filter(|item| item.text() != Some(""));
    filled.map(pattern).collect()
}

/// Rejects the settings with which Alertmanager would reject every alert.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    if config.ruler.alertmanagers().is_empty() {
        return Ok(());
    }
    if config.external_labels.contains_key("") {
        return Err(ConfigError::EmptyExternalLabel);
    }

    let url = &config.ruler.external_url;
    if is_link_base(url) { Ok(()) } else { Err(ConfigError::ExternalUrl(url.clone())) }
}

/// Whether `url` is valid as the base of the links in alerts: appending a path to it must give an
/// absolute URL or an absolute path.
fn is_link_base(url: &str) -> bool {
    let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    if url.contains(char::is_control) || !url.split('%').skip(1).all(is_escape) {
        return false;
    }
    if url.is_empty() || url.starts_with('/') {
        return true;
    }

    let Some((scheme, rest)) = url.split_once(':') else { return false };
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));

    let authority = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?']).next());
    let authority = authority.unwrap_or_default();
    let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let port = host.rsplit(']').next().and_then(|rest| rest.rsplit_once(':'));
    let is_host = match host.split_once(']') {
        Some((address, rest)) => address.starts_with('[') && rest.chars().take(1).all(|c| c == ':'),
        None => !host.contains(['[', '%']),
    };

    is_scheme
        && !authority.contains([' ', '#', '\\', '^', '`', '{', '|', '}'])
        && is_host
        && login.is_ascii()
        && port.is_none_or(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()))
}
