//! The HTTP side of other sites: the remotes that reads fan out to, and the targets that writes are
//! forwarded to. The coordinator decides what is sent; this module knows how.
//!
//! Suggested reading order: `endpoint` (addresses and headers), `credentials`, `target`; `site`,
//! `response` (limits), `read`, `search`.
//!
//! Always holds: a response is used only if it is complete, its memory is charged to its query as
//! it arrives, and no error shows a secret. Every core has its own connections.

mod credentials;
mod endpoint;
mod read;
mod response;
mod search;
mod site;
mod target;

pub use credentials::CredentialsError;

use crate::config::{ForwardingConfig, RemoteConfig, ShadowConfig, SitesConfig, TargetConfig};
use m3_coordinator::forward::{
    Backoff, ForwardSettings, ForwardTarget, Shadow, ShadowHash, TargetSettings,
};
use m3_coordinator::remote::{Filters, Remote, RemoteOptions, Remotes};
use site::HttpSite;
use std::rc::Rc;
use target::HttpTarget;

/// A remote or a target whose credentials or certificates are unusable.
#[derive(Debug, thiserror::Error)]
#[error("{kind} {name}: {error}")]
pub struct SiteError {
    kind: &'static str,
    name: String,
    error: CredentialsError,
}

/// Reads the files that remotes and targets name, so that a mistake shows at the start.
pub fn check_files(sites: &SitesConfig) -> Result<(), SiteError> {
    let remotes = sites.remotes.iter().map(|one| ("remote", &one.name, &one.connection));
    let targets = sites.forwarding.targets.iter();
    let targets = targets.map(|one| ("forwarding target", &one.name, &one.connection));
    remotes.chain(targets).try_for_each(|(kind, name, connection)| {
        credentials::check(connection).map_err(|error| SiteError {
            kind,
            name: name.clone(),
            error,
        })
    })
}

/// One core's remotes; `None` if reads need neither a remote nor a filter.
#[must_use]
pub fn remotes(sites: &SitesConfig) -> Option<Remotes> {
    let remote = |config: &RemoteConfig| {
        let options = RemoteOptions {
            name: config.name.clone(),
            url: config.urls[0].to_string(),
            error_behavior: config.error_behavior,
            owns: config.owns.clone(),
            timeout: config.timeout,
        };
        Remote::new(options, Box::new(HttpSite::new(config)))
    };
    let filters = sites.filters();
    let is_used = !sites.remotes.is_empty() || filters != Filters::default();
    is_used.then(|| Remotes { remotes: sites.remotes.iter().map(remote).collect(), filters })
}

/// The settings of write forwarding.
#[must_use]
pub fn forward_settings(config: &ForwardingConfig) -> ForwardSettings {
    let target = |target: &TargetConfig| TargetSettings {
        name: target.name.clone(),
        url: target.url.to_string(),
        selector: target.selector.clone(),
        matchers: target.matchers.clone(),
        shadow: target.shadow.map(|ShadowConfig { percent, is_murmur3 }| {
            let hash = if is_murmur3 { ShadowHash::Murmur3 } else { ShadowHash::Xxhash };
            Shadow { percent, hash }
        }),
        no_retry: target.no_retry,
    };
    ForwardSettings {
        interval: config.interval,
        concurrency_max: config.concurrency_max,
        backoff: Backoff {
            initial: config.backoff_initial,
            factor: config.backoff_factor,
            max: config.backoff_max,
        },
        targets: config.targets.iter().map(target).collect(),
    }
}

/// One core's clients of the targets, in the order of the configuration.
#[must_use]
pub fn forward_clients(config: &ForwardingConfig) -> Vec<Rc<dyn ForwardTarget>> {
    let client = |target| Rc::new(HttpTarget::new(target, config.timeout)) as Rc<dyn ForwardTarget>;
    config.targets.iter().map(client).collect()
}
