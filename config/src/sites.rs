//! The other sites: `coordinator.rpc`, `coordinator.filter` and `coordinator.writeForwarding`.
//!
//! Invariants: an entry with only M3's keys, and with values that M3 accepts, never prevents a
//! start: if it cannot work, it is left out with a warning. No error, warning or dump shows a
//! secret. After loading, names are unique and no two remotes own the same series.

pub(crate) mod connection;
pub(crate) mod fields;
#[cfg(test)]
mod tests;

pub use connection::{ClientTls, Connection, Login, Secret};

use super::findings::{push_once, warn_of};
use super::quoting::json;
use super::rules::items;
use super::values::{print_duration, read_duration};
use super::yaml::{Located, Node, Tree};
use super::{Config, ConfigError};
use fields::Fields;
use m3_coordinator::forward::ForwardSettings;
use m3_coordinator::remote::{ErrorBehavior, Filter, Filters, Owns};
use m3_http::client::Url;
use m3_index::Matchers;
use m3_metric::{Labels, Matcher};
use m3_query::promql::parse_any_selector;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::time::Duration;

/// The most entries in `remotes`, and the most in `targets`.
const SITES_MAX: usize = 64;
/// The timeout of a request to a target, as in M3.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) const BEHAVIORS: &[&str] = &["auto", "fail", "warn"];
pub(super) const FILTERS: &[&str] = &["allow_all", "local_only", "remote_only", "allow_none"];

const REMOTE_KEYS_OF_M3: &[&str] = &["name", "remoteListenAddresses", "errorBehavior"];
const REMOTE_KEYS: &[&str] = &["url", "remoteReadUrl", "owns", "timeout", "headers"];
const TARGET_KEYS_OF_M3: &[&str] = &["url", "method", "headers", "noRetry", "shadow"];
const TARGET_KEYS: &[&str] = &["name", "selector", "partialWrites"];

#[derive(Clone, Debug, PartialEq)]
pub struct SitesConfig {
    /// Whether `listen` and `remotes` apply.
    pub is_enabled: bool,
    pub listen: Option<SocketAddr>,
    pub remotes: Vec<RemoteConfig>,
    /// M3's older form of one remote; used only during loading.
    pub(super) unnamed: Option<RemoteConfig>,
    /// One of [`BEHAVIORS`].
    pub(super) error_behavior: String,
    /// One of [`FILTERS`], like the next two.
    pub(super) read_filter: String,
    pub(super) write_filter: String,
    pub(super) tags_filter: String,
    pub forwarding: ForwardingConfig,
}

/// A site that reads fan out to.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteConfig {
    pub name: String,
    /// The base URLs of its coordinators; at least one.
    pub urls: Vec<Url>,
    /// Its remote read endpoint, if that is not at a usual path.
    pub read_url: Option<Url>,
    pub error_behavior: ErrorBehavior,
    /// Whether the remote has no `errorBehavior` of its own, so that
    /// `coordinator.rpc.errorBehavior` applies. Used only during loading.
    inherits_behavior: bool,
    pub owns: Option<Owns>,
    pub timeout: Option<Duration>,
    pub connection: Connection,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ForwardingConfig {
    pub targets: Vec<TargetConfig>,
    pub interval: Duration,
    /// How long one request to a target may take.
    pub timeout: Duration,
    pub concurrency_max: usize,
    pub backoff_initial: Duration,
    pub backoff_factor: f64,
    pub backoff_max: Duration,
}

/// A remote write endpoint that samples are forwarded to.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetConfig {
    pub name: String,
    /// The key under which the progress of forwarding to this target is stored.
    pub key: String,
    /// Whether `name` was configured. Otherwise it is the target's URL.
    pub is_named: bool,
    pub url: Url,
    pub method: String,
    /// The text of `matchers`; empty for all series.
    pub selector: String,
    pub matchers: Vec<Matcher>,
    pub shadow: Option<ShadowConfig>,
    pub no_retry: bool,
    /// Whether the target stores the valid samples of a request even if it responds with an error.
    pub has_partial_writes: bool,
    pub connection: Connection,
}

/// M3's `shadow`: only a fixed fraction of the series is forwarded, chosen by their hashes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ShadowConfig {
    /// The fraction of the series, from 0 to 1, although M3 calls it a percent.
    pub percent: f64,
    /// Whether series are chosen by murmur3 rather than xxhash.
    pub is_murmur3: bool,
}

impl Default for SitesConfig {
    fn default() -> Self {
        let ForwardSettings { interval, concurrency_max, backoff, .. } = ForwardSettings::default();
        Self {
            is_enabled: true,
            listen: None,
            remotes: Vec::new(),
            unnamed: None,
            error_behavior: BEHAVIORS[0].to_owned(),
            read_filter: FILTERS[0].to_owned(),
            write_filter: FILTERS[1].to_owned(),
            tags_filter: FILTERS[0].to_owned(),
            forwarding: ForwardingConfig {
                targets: Vec::new(),
                interval,
                timeout: FORWARD_TIMEOUT,
                concurrency_max,
                backoff_initial: backoff.initial,
                backoff_factor: backoff.factor,
                backoff_max: backoff.max,
            },
        }
    }
}

impl SitesConfig {
    #[must_use]
    pub fn filters(&self) -> Filters {
        Filters { read: filter(&self.read_filter), complete_tags: filter(&self.tags_filter) }
    }

    /// Whether `coordinator.filter.write` lets the node store what clients write.
    #[must_use]
    pub fn accepts_writes(&self) -> bool {
        matches!(filter(&self.write_filter), Filter::LocalOnly | Filter::AllowAll)
    }

    /// Finds selectors that keep series from being forwarded to the site (data center) that owns
    /// them, meaning that queries read those series only from there. If their writer fails over to
    /// this site, its samples never reach the owning site, and later no query shows them. Returns
    /// an identifier and a message for each such problem.
    #[must_use]
    pub fn unforwarded_owned(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for remote in &self.remotes {
            let Some(Owns { label, values }) = &remote.owns else { continue };
            let is_there = |target: &&TargetConfig| {
                target.name == remote.name
                    || remote.urls.iter().any(|url| url.address() == target.url.address())
            };
            let there: Vec<_> = self.forwarding.targets.iter().filter(is_there).collect();
            let is_sent = |value: &str| there.iter().any(|target| target.selects(label, value));
            let Some(value) = values.iter().find(|value| !there.is_empty() && !is_sent(value))
            else {
                continue;
            };

            let text = format!(
                "the remote {} owns {label}={value:?}, but the selector of the target {} leaves \
                 these series out. If their writer fails over to this site, no query shows its \
                 samples later: remove the selector",
                remote.name, there[0].name
            );
            all.push((format!("selector {}", remote.name), text));
        }
        all
    }

    /// Chooses the HTTP proxy for each URL of another site from the proxy environment variables, as
    /// backups do.
    pub(super) fn choose_proxies(&mut self, env: m3_s3::Env<'_>) -> Result<(), ConfigError> {
        for remote in &mut self.remotes {
            remote.connection.choose_proxies(remote.urls.iter().chain(&remote.read_url), env)?;
        }
        // Forwarding targets that come from Prometheus' `remote_write` ignore the proxy variables,
        // as they do in Prometheus.
        let targets = self.forwarding.targets.iter_mut();
        for target in targets.filter(|target| !target.connection.is_of_prometheus) {
            target.connection.choose_proxies(std::iter::once(&target.url), env)?;
        }
        Ok(())
    }

    /// Applies the settings that concern all remotes (the other sites that queries read from). Also
    /// replaces zero timeouts and backoffs of write forwarding by their defaults.
    pub(super) fn apply_defaults(&mut self) {
        self.remotes.splice(..0, self.unnamed.take());
        make_unique(self.remotes.iter_mut().map(|remote| &mut remote.name));
        for remote in &mut self.remotes {
            match (std::mem::take(&mut remote.inherits_behavior), self.error_behavior.as_str()) {
                (true, "fail") => remote.error_behavior = ErrorBehavior::Fail,
                (true, "warn") => remote.error_behavior = ErrorBehavior::Warn,
                _ => {}
            }
        }

        if !self.is_enabled {
            self.listen = None;
            self.remotes = Vec::new();
        }

        let given = &mut self.forwarding;
        let default = Self::default().forwarding;
        for (given, default) in [
            (&mut given.timeout, default.timeout),
            (&mut given.backoff_initial, default.backoff_initial),
            (&mut given.backoff_max, default.backoff_max),
        ] {
            if given.is_zero() {
                *given = default;
            }
        }
    }
}

impl TargetConfig {
    /// Whether the target's selector can match series in which `label` has `value`.
    fn selects(&self, label: &str, value: &str) -> bool {
        let of_label: Vec<_> = self.matchers.iter().filter(|m| m.name == label).cloned().collect();
        let labels = Labels::from_pairs([(label, value)]).ok();
        let compiled = Matchers::compile(&of_label).ok();
        compiled.zip(labels).is_none_or(|(matchers, labels)| matchers.matches(labels.as_bytes()))
    }

    /// Whether the series with `labels` matches this target's selector, and so is forwarded to it.
    #[must_use]
    pub fn forwards(&self, labels: &Labels) -> bool {
        Matchers::compile(&self.matchers).is_ok_and(|all| all.matches(labels.as_bytes()))
    }
}

fn filter(word: &str) -> Filter {
    match word {
        "local_only" => Filter::LocalOnly,
        "remote_only" => Filter::RemoteOnly,
        "allow_none" => Filter::AllowNone,
        _ => Filter::AllowAll,
    }
}

/// Appends `#2`, `#3` and so on to names that repeat, which M3 allows.
fn make_unique<'a>(names: impl Iterator<Item = &'a mut String>) {
    let mut seen: Vec<String> = Vec::new();
    for name in names {
        let given = name.clone();
        let mut number = 1;
        while seen.contains(name) {
            number += 1;
            *name = format!("{given}#{number}");
        }
        seen.push(name.clone());
    }
}

/// Reads a list of remote sites or forwarding targets. `read` gets each entry, and the entries that
/// were read before it. An invalid entry that uses only keys which M3 also has is left out with a
/// warning; any other invalid entry is an error.
fn read_entries<T>(
    (key, tree): (&str, &Tree),
    (keys_of_m3, own_keys): (&[&'static str], &[&'static str]),
    warnings: &mut Vec<String>,
    read: fn(&Fields<'_>, &[T]) -> Result<T, ConfigError>,
) -> Result<Vec<T>, ConfigError> {
    let mut all = Vec::new();
    for (index, item) in items(key, tree)?.iter().enumerate() {
        let fields = Fields::new(format!("{key}[{index}]"), item)?;
        let own_keys = [own_keys, connection::KEYS].concat();
        let is_of_m3 = item.child(&own_keys).is_none();
        let known = [keys_of_m3, &own_keys].concat();
        for unknown in fields.check_keys(&known, is_of_m3)? {
            push_once(warnings, &unknown);
        }

        // An invalid `errorBehavior` is an error even in an entry with only M3's keys, since M3
        // rejects it too.
        error_behavior(&fields)?;

        let entry = match all.len() {
            SITES_MAX => Err(fields.error("", format!("at most {SITES_MAX} entries are allowed"))),
            _ => read(&fields, &all),
        };
        match entry {
            Ok(entry) => all.push(entry),
            Err(error) if is_of_m3 => warn_of(warnings, &format!("{key}[{index}]"), &error),
            Err(error) => return Err(error),
        }
    }

    Ok(all)
}

pub(super) fn read_remotes(config: &mut Config, key: &str, tree: &Tree) -> Result<(), ConfigError> {
    let keys = (REMOTE_KEYS_OF_M3, REMOTE_KEYS);
    let warnings = &mut config.unsupported_keys;
    config.sites.remotes = read_entries((key, tree), keys, warnings, read_remote)?;
    Ok(())
}

/// Reads `coordinator.rpc.remoteListenAddresses`, which M3 takes as a remote named `default`.
pub(super) fn read_unnamed(config: &mut Config, key: &str, tree: &Tree) -> Result<(), ConfigError> {
    let urls = items(key, tree)?.iter().map(|item| address(key, item, false));
    let urls = urls.collect::<Result<Vec<_>, _>>().unwrap_or_else(|error| {
        warn_of(&mut config.unsupported_keys, key, &error);
        Vec::new()
    });

    config.sites.unnamed = (!urls.is_empty()).then(|| RemoteConfig {
        name: "default".to_owned(),
        urls,
        read_url: None,
        error_behavior: ErrorBehavior::Warn,
        inherits_behavior: true,
        owns: None,
        timeout: None,
        connection: Connection::default(),
    });
    Ok(())
}

/// Reads an entry of `remoteListenAddresses`: M3's `HOST:PORT`, or a URL.
fn address(key: &str, item: &Tree, is_tls: bool) -> Result<Url, ConfigError> {
    let text = item.describe();
    // M3's files may have gRPC's prefix `dns:///`, which means all addresses of the host.
    let text = text.trim_start_matches("dns:///");
    let scheme = match (text.contains("://"), is_tls) {
        (true, _) => "",
        (false, true) => "https://",
        (false, false) => "http://",
    };

    format!("{scheme}{text}").parse().map_err(|error| ConfigError::Rule {
        location: item.location(),
        rule: key.to_owned(),
        words: format!("an address is neither HOST:PORT nor a URL: {error}"),
    })
}

fn error_behavior(fields: &Fields<'_>) -> Result<Option<ErrorBehavior>, ConfigError> {
    fields.parsed("errorBehavior", "fail or warn", |word| match word {
        "fail" => Some(ErrorBehavior::Fail),
        "warn" => Some(ErrorBehavior::Warn),
        _ => None,
    })
}

fn read_remote(fields: &Fields<'_>, before: &[RemoteConfig]) -> Result<RemoteConfig, ConfigError> {
    const ADDRESSES: &str = "remoteListenAddresses";
    let url = fields.url("url")?;
    // An entry without `url` is in M3's format. Its `errorBehavior` defaults to `warn` as in M3, so
    // that M3's files mean the same here.
    let default = if url.is_some() { ErrorBehavior::Fail } else { ErrorBehavior::Warn };
    let mut urls = Vec::from_iter(url);
    for item in fields.list(ADDRESSES)? {
        urls.push(address(&fields.key(ADDRESSES), item, fields.get("tls").is_some())?);
    }

    let Some(first) = urls.first() else {
        let words = "it needs a url, as in http://eu.example.org:7201, or remoteListenAddresses";
        return Err(fields.error("", words));
    };

    let name = fields.text("name")?.map_or_else(|| first.to_string(), str::to_owned);
    if fields.get("url").is_some() && before.iter().any(|other| other.name == name) {
        return Err(fields.error("name", format!("another remote is named {name:?}")));
    }

    let read_url = fields.url("remoteReadUrl")?;
    let positive = |text: &str| read_duration(text).filter(|span| !span.is_zero());
    let given = error_behavior(fields)?;
    Ok(RemoteConfig {
        name,
        connection: Connection::read(fields, urls.iter().chain(&read_url))?,
        urls,
        read_url,
        error_behavior: given.unwrap_or(default),
        inherits_behavior: given.is_none(),
        owns: read_owns(fields, before)?,
        timeout: fields.parsed("timeout", "a duration with a unit, as in 10s", positive)?,
    })
}

fn read_owns(fields: &Fields<'_>, before: &[RemoteConfig]) -> Result<Option<Owns>, ConfigError> {
    let Some(tree) = fields.get("owns") else { return Ok(None) };
    let wrong = || fields.error("owns", "expected one label with its values, as in {dc: [eu]}");
    let [entry] = tree.entries() else { return Err(wrong()) };
    let given = match &entry.value.node {
        Node::List(items) => &items[..],
        _ => std::slice::from_ref(&entry.value),
    };
    let mut values = Vec::new();

    for item in given {
        match &item.node {
            Node::Scalar(value) if values.contains(&value.to_string()) => {}
            Node::Scalar(value) if !value.is_empty() => values.push(value.to_string()),
            _ => return Err(wrong()),
        }
    }

    let label = entry.key.clone();
    if label.is_empty() || values.is_empty() {
        return Err(wrong());
    }

    for RemoteConfig { name, owns, .. } in before {
        let Some(other) = owns else { continue };
        if other.label != label {
            let used = &other.label;
            let words = format!("all remotes must use the same label, and {name} uses {used}");
            return Err(fields.error("owns", words));
        }
        if let Some(value) = values.iter().find(|value| other.values.contains(value)) {
            let words = format!("{name} owns {label}={value:?} too; a value can have one owner");
            return Err(fields.error("owns", words));
        }
    }

    Ok(Some(Owns { label, values }))
}

pub(super) fn read_targets(config: &mut Config, key: &str, tree: &Tree) -> Result<(), ConfigError> {
    let keys = (TARGET_KEYS_OF_M3, TARGET_KEYS);
    let warnings = &mut config.unsupported_keys;
    let mut targets = read_entries((key, tree), keys, warnings, read_target)?;

    // Forwarding progress is stored under a target's `key`. Targets with the same URL are told
    // apart by their selector, sampled percentage (`shadow`) and headers, so that the key does not
    // depend on their order in the file.
    let names: Vec<_> = targets.iter().map(|target| target.name.clone()).collect();
    for target in &mut targets {
        target.key.clone_from(&target.name);
        if names.iter().filter(|name| **name == target.name).count() > 1 {
            let TargetConfig { selector, shadow, connection, .. } = &*target;
            let share = shadow.map(|shadow| (shadow.percent, shadow.is_murmur3));
            target.key = format!("{} {selector} {share:?} {:?}", target.name, connection.headers);
        }
    }

    make_unique(targets.iter_mut().map(|target| &mut target.key));
    make_unique(targets.iter_mut().map(|target| &mut target.name));
    config.sites.forwarding.targets = targets;
    Ok(())
}

fn read_target(fields: &Fields<'_>, before: &[TargetConfig]) -> Result<TargetConfig, ConfigError> {
    let words = "it needs a url, as in http://eu.example.org:7201/api/v1/write";
    let url = fields.url("url")?.ok_or_else(|| fields.error("", words))?;
    let name = fields.text("name")?;
    if let Some(name) = name.filter(|name| before.iter().any(|other| other.name == *name)) {
        return Err(fields.error("name", format!("another target is named {name:?}")));
    }

    let selector = fields.text("selector")?;
    let matchers = selector.map(parse_any_selector).transpose().map_err(|error| {
        let words = format!("{error}; expected a series selector, as in '{{job=\"api\"}}'");
        fields.error("selector", words)
    })?;
    let method = fields.parsed("method", "POST, PUT, PATCH or GET", |word| {
        ["POST", "PUT", "PATCH", "GET"].into_iter().find(|known| known.eq_ignore_ascii_case(word))
    })?;

    let shadow = read_shadow(fields)?;
    let connection = Connection::read(fields, std::iter::once(&url))?;
    Ok(TargetConfig {
        method: method.unwrap_or("POST").to_owned(),
        selector: selector.unwrap_or_default().to_owned(),
        matchers: matchers.unwrap_or_default(),
        shadow,
        no_retry: fields.flag("noRetry")?,
        has_partial_writes: fields.flag("partialWrites")?,
        ..TargetConfig::new(name, url, connection)
    })
}

impl TargetConfig {
    /// A forwarding target without a selector, which gets all series.
    pub(super) fn new(name: Option<&str>, url: Url, connection: Connection) -> Self {
        Self {
            name: name.map_or_else(|| url.to_string(), str::to_owned),
            key: String::new(),
            is_named: name.is_some(),
            url,
            method: "POST".to_owned(),
            selector: String::new(),
            matchers: Vec::new(),
            shadow: None,
            no_retry: false,
            has_partial_writes: false,
            connection,
        }
    }
}

/// Adds a forwarding target, without changing the keys under which the existing targets' progress
/// is stored. `fields` gives the location for errors.
pub(super) fn add_target(
    targets: &mut Vec<TargetConfig>,
    target: TargetConfig,
    fields: &Fields<'_>,
) -> Result<(), ConfigError> {
    let name = &target.name;
    if targets.iter().any(|other| other.name == *name || other.key == *name) {
        return Err(fields.error("name", format!("another target is named {name:?}")));
    }
    if targets.len() == SITES_MAX {
        return Err(fields.error("", format!("at most {SITES_MAX} targets are allowed")));
    }

    targets.push(TargetConfig { key: name.clone(), ..target });
    Ok(())
}

fn read_shadow(fields: &Fields<'_>) -> Result<Option<ShadowConfig>, ConfigError> {
    let Some(shadow) = fields.section("shadow", &["percent", "hash"])? else { return Ok(None) };
    let share = |text: &str| text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    let percent = shadow.parsed("percent", "a share from 0 to 1, as in 0.25", share)?;
    let is_murmur3 = shadow.parsed("hash", "xxhash or murmur3", |word| {
        ["xxhash", "murmur3"].contains(&word).then_some(word == "murmur3")
    })?;
    Ok(Some(ShadowConfig {
        percent: percent.unwrap_or_default(),
        is_murmur3: is_murmur3.unwrap_or_default(),
    }))
}

/// Formats a list of entries as JSON, leaving out fields that are null; `None` if the list is
/// empty.
fn print_entries(entries: impl Iterator<Item = Json>) -> Option<String> {
    fn without_nulls(mut value: Json) -> Json {
        if let Json::Object(fields) = &mut value {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(|value| *value = without_nulls(value.take()));
        }
        value
    }
    let entries: Vec<Json> = entries.map(without_nulls).collect();
    (!entries.is_empty()).then(|| json(&entries))
}

pub(super) fn print_remotes(config: &Config) -> Option<String> {
    print_entries(config.sites.remotes.iter().map(|remote| {
        let urls: Vec<String> = remote.urls.iter().map(Url::to_string).collect();
        let is_fail = remote.error_behavior == ErrorBehavior::Fail;
        remote.connection.print(json!({
            "name": remote.name,
            "url": urls[0],
            "remoteListenAddresses": (urls.len() > 1).then(|| &urls[1..]),
            "remoteReadUrl": remote.read_url.as_ref().map(Url::to_string),
            "errorBehavior": if is_fail { "fail" } else { "warn" },
            "owns": remote.owns.as_ref().map(|owns| json!({ owns.label.as_str(): owns.values })),
            "timeout": remote.timeout.map(print_duration),
        }))
    }))
}

pub(super) fn print_targets(config: &Config) -> Option<String> {
    print_entries(config.sites.forwarding.targets.iter().map(|target| {
        let shadow = target.shadow.map(|ShadowConfig { percent, is_murmur3 }| {
            json!({ "percent": percent, "hash": if is_murmur3 { "murmur3" } else { "xxhash" } })
        });
        target.connection.print(json!({
            "name": target.is_named.then_some(&target.name),
            "url": target.url.to_string(),
            "method": target.method,
            "selector": (!target.selector.is_empty()).then_some(&target.selector),
            "shadow": shadow,
            "noRetry": target.no_retry,
            "partialWrites": target.has_partial_writes.then_some(true),
        }))
    }))
}
