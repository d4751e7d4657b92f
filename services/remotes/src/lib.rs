//! The HTTP side of other sites: the remotes that reads fan out to, and the targets that writes are
//! forwarded to. The coordinator decides what is sent; this crate knows how.
//!
//! Suggested reading order: `endpoint` (addresses and headers), `credentials`, `target`, `relay`;
//! `site`, `profile`, `response` (limits), `read`, `search`.
//!
//! Always holds: a response is used only if it is complete, its memory is charged to its query as
//! it arrives, and no error shows a secret. Every core has its own connections.

mod credentials;
pub mod dns;
pub mod endpoint;
mod profile;
mod read;
mod relay;
mod response;
mod search;
mod site;
mod target;
mod throttled;

pub use credentials::{
    CredentialsError, check as check_credentials, prepare as prepare_credentials, read_secret,
};
pub use profile::Profile;
pub use relay::Relay;
pub use search::selector_text;
pub use site::RemoteCheck;
pub use throttled::throttled_header;

use m3_config::{
    Config, ForwardingConfig, HaConfig, RemoteConfig, ShadowConfig, SitesConfig, TargetConfig,
};
use m3_coordinator::forward::{ForwardSettings, ForwardTarget, Shadow, ShadowHash, TargetSettings};
use m3_coordinator::remote::{Filters, Remote, RemoteOptions, Remotes};
use m3_io::Backoff;
use sha2::{Digest, Sha256};
use site::HttpSite;
use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use target::HttpTarget;

/// In the response to a forwarded write: the sites that the receiver's samples reach.
pub const FORWARDS_TO: &str = "M3-Forwards-To";
/// In the response to a forwarded write: how many samples are rejected. All others are stored.
pub const SAMPLES_REJECTED: &str = "M3-Samples-Rejected";

/// Identifies a cluster, or one run of a standalone node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteId(pub u64);

impl SiteId {
    /// Derives a site's id by hashing `unique`, a text that no other site has.
    #[must_use]
    pub fn of(unique: &str) -> Self {
        Self(u64::from_be_bytes(*Sha256::digest(unique).first_chunk().expect("it has 32 bytes")))
    }
}

impl fmt::Display for SiteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A remote or a target whose credentials or certificates are unusable.
#[derive(Debug, thiserror::Error)]
#[error("{kind} {name}: {error}")]
pub struct SiteError {
    kind: &'static str,
    name: String,
    error: CredentialsError,
}

/// Reads the secret and certificate files of remote sites, forwarding targets and Alertmanagers, so
/// that a mistake shows early.
pub fn check_files(Config { sites, ruler, .. }: &Config) -> Result<(), SiteError> {
    let alertmanagers = Vec::from_iter(ruler.alertmanagers().iter().map(|one| one.connection()));
    let numbers: Vec<_> = (1..=alertmanagers.len()).map(|number| number.to_string()).collect();
    let alertmanagers = alertmanagers.iter().zip(&numbers);
    let alertmanagers =
        alertmanagers.map(|(one, number)| ("alerting.alertmanagers, entry", number, one));

    let remotes = sites.remotes.iter().map(|one| ("remote", &one.name, &one.connection));
    let targets = sites.forwarding.targets.iter();
    let targets = targets.map(|one| ("forwarding target", &one.name, &one.connection));
    remotes.chain(targets).chain(alertmanagers).try_for_each(|(kind, name, connection)| {
        // As in Prometheus, a password file may be missing at the start, so it is not checked here.
        // Requests report it later.
        let reduced = connection.is_of_prometheus.then(|| connection.without_credentials());
        credentials::check(reduced.as_ref().unwrap_or(connection)).map_err(|error| SiteError {
            kind,
            name: name.clone(),
            error,
        })
    })
}

/// One core's clients for the other sites (data centers) that queries also read from. `None` if
/// there are no such sites, and `coordinator.filter` has its defaults.
#[must_use]
pub fn remotes(sites: &SitesConfig, ha: &HaConfig) -> Option<Remotes> {
    let remote = |config: &RemoteConfig| {
        let options = RemoteOptions {
            name: config.name.clone(),
            url: config.urls[0].to_string(),
            error_behavior: config.error_behavior,
            owns: config.owns.clone(),
            timeout: config.timeout,
        };
        Remote::new(options, Box::new(HttpSite::new(config, ha)))
    };

    let filters = sites.filters();
    let is_used = !sites.remotes.is_empty() || filters != Filters::default();
    is_used.then(|| Remotes {
        remotes: sites.remotes.iter().map(remote).collect(),
        filters,
        rule_metrics: Default::default(),
    })
}

/// The settings of write forwarding.
#[must_use]
pub fn forward_settings(config: &ForwardingConfig) -> ForwardSettings {
    let target = |target: &TargetConfig| TargetSettings {
        name: target.name.clone(),
        key: target.key.clone(),
        is_unnamed: !target.is_named,
        url: target.url.to_string(),
        selector: target.selector.clone(),
        matchers: target.matchers.clone(),
        shadow: target.shadow.map(|ShadowConfig { percent, is_murmur3 }| {
            let hash = if is_murmur3 { ShadowHash::Murmur3 } else { ShadowHash::Xxhash };
            Shadow { percent, hash }
        }),
        no_retry: target.no_retry,
        has_partial_writes: target.has_partial_writes,
    };
    ForwardSettings {
        interval: config.interval,
        concurrency_max: config.concurrency_max,
        backoff: Backoff::new(config.backoff_initial, config.backoff_max)
            .with_factor(config.backoff_factor),
        targets: config.targets.iter().map(target).collect(),
    }
}

/// One core's HTTP clients for the servers to which writes are forwarded, in the order of the
/// configuration.
#[must_use]
pub fn forward_clients(
    config: &ForwardingConfig,
    site: &Rc<Cell<SiteId>>,
) -> Vec<Rc<dyn ForwardTarget>> {
    let client =
        |target| Rc::new(HttpTarget::new(target, config.timeout, site)) as Rc<dyn ForwardTarget>;
    config.targets.iter().map(client).collect()
}
