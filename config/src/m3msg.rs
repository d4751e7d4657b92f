//! The settings of the m3msg listener.

use super::ConfigError;
use super::findings::bad_value;
use super::rules::items;
use super::yaml::Tree;
use m3_metric::StoragePolicy;
use std::net::SocketAddr;

/// M3's TLS modes. The listener has no TLS, so it stays closed with `enforced`.
pub(super) const TLS_MODES: &[&str] = &["disabled", "permissive", "enforced"];
pub(super) const POLICIES: &str = "a list of resolution:retention, as in [10s:2d]";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct M3msgConfig {
    pub listen: Option<SocketAddr>,
    pub tls_mode: String,
    /// The storage policies whose messages are acknowledged without being stored.
    pub blackhole_policies: Vec<StoragePolicy>,
}

impl Default for M3msgConfig {
    fn default() -> Self {
        Self { listen: None, tls_mode: TLS_MODES[0].to_owned(), blackhole_policies: Vec::new() }
    }
}

pub(super) fn read_policies(key: &str, tree: &Tree) -> Result<Vec<StoragePolicy>, ConfigError> {
    let read = |item: &Tree| item.describe().parse().map_err(|_| bad_value(item, key, POLICIES));
    items(key, tree)?.iter().map(read).collect()
}
