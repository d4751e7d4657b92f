//! A node's role in a cluster. As in M3, it follows from the sections of the configuration: `db`
//! stores shards, and `coordinator` serves writes and queries. An aggregator has a file of its own
//! kind (`aggregator`).
//!
//! Invariant: a standalone node does both, whatever sections its files have.

use super::findings::bad_value;
use super::listeners::{API_KEY, STORAGE_PORT, on_loopback};
use super::structured::STORAGE_LISTEN;
use super::values::read_address;
use super::yaml::{Node, Tree};
use super::{Config, ConfigError, DiscoveryConfig, HostId, Setting, schema};
use std::net::SocketAddr;

pub(super) const AUTO: &str = "auto";
const ALL: &str = "all";
const STORAGE: &str = "storage";
const COORDINATOR: &str = "coordinator";
pub(super) const AGGREGATOR: &str = "aggregator";
/// The values of the setting `role`.
pub(super) const WORDS: &[&str] = &[AUTO, ALL, STORAGE, COORDINATOR, AGGREGATOR];

/// Where a coordinator without `db` finds its cluster.
const CLUSTERS: &str = "coordinator.clusters";
/// The host ID of every coordinator. It is not a valid host name, so no coordinator is mistaken for
/// a replica.
const COORDINATOR_ID: &str = "(coordinator)";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// One of [`WORDS`].
    pub(super) word: String,
    /// Whether the node is in a cluster only because its file has M3's `coordinator.clusters`, or
    /// an aggregator's `kvClient`.
    pub is_by_clusters: bool,
}

impl Default for Role {
    fn default() -> Self {
        Self { word: AUTO.to_owned(), is_by_clusters: false }
    }
}

impl Role {
    /// The role in effect, which is never `auto`.
    #[must_use]
    pub fn name(&self) -> &str {
        if self.word == AUTO { ALL } else { &self.word }
    }

    /// Whether the node belongs to the aggregator tier, and has shards of its placement.
    #[must_use]
    pub fn is_aggregator(&self) -> bool {
        self.word == AGGREGATOR
    }

    /// Whether the node stores samples.
    #[must_use]
    pub fn has_shards(&self) -> bool {
        self.word != COORDINATOR
    }

    /// Whether the node takes writes and queries from clients.
    #[must_use]
    pub fn coordinates(&self) -> bool {
        self.word != STORAGE
    }
}

impl Config {
    /// Makes the node standalone, even though `coordinator.clusters` or `kvClient` names a cluster.
    pub fn make_standalone(&mut self) {
        self.role = Role::default();
        self.discovery = DiscoveryConfig::default();
        self.host = HostId::default();
    }
}

/// The sections of all files and flags.
#[derive(Default)]
pub(super) struct Sections {
    files: Vec<Tree>,
    /// The preferred keys of the settings that flags give.
    flags: Vec<&'static str>,
    has_coordinator: bool,
}

impl Sections {
    pub(super) fn add_file(&mut self, tree: Tree) {
        self.has_coordinator |= schema::has_coordinator(&tree);
        self.files.push(tree);
    }

    /// Records a setting that a flag gives. If the setting exists only under `coordinator`, the
    /// flag counts as having that section.
    pub(super) fn add_flag(&mut self, setting: &Setting) {
        self.has_coordinator |= setting.names.iter().all(|name| name.starts_with("coordinator."));
        self.flags.push(setting.names[0]);
    }

    /// Whether some file has the section `coordinator`, or is M3's separate file for a coordinator.
    pub(super) fn has_coordinator_file(&self) -> bool {
        self.files.iter().any(schema::has_coordinator)
    }

    /// Whether a flag or a file gives the setting that has this key.
    pub(super) fn has_setting(&self, key: &str) -> bool {
        let names = Setting::of_key(key).map_or(&[][..], |setting| setting.names);
        let is_given = |name: &&str| self.files.iter().any(|file| below(file, name).is_some());
        names.iter().any(|name| self.flags.contains(name)) || names.iter().any(is_given)
    }

    /// The value of a key in the last file that has it.
    pub(super) fn find(&self, key: &str) -> Option<&Tree> {
        let apart = key.strip_prefix("coordinator.").or(key.strip_prefix("m3aggregator."));
        self.files.iter().rev().find_map(|file| below(file, key).or_else(|| below(file, apart?)))
    }

    /// Makes the node a coordinator of the cluster in `coordinator.clusters`, if it has no `db`.
    pub(super) fn find_cluster(&self, config: &mut Config) -> Result<(), ConfigError> {
        let is_by_clusters = config.role.word == AUTO && self.find("db").is_none();
        if !is_by_clusters && config.role.has_shards() {
            return Ok(());
        }
        let Some(Tree { node: Node::List(clusters), .. }) = self.find(CLUSTERS) else {
            return Ok(());
        };

        let client = clusters.first().and_then(|cluster| below(cluster, "client"));
        let has_etcd = |client: &&Tree| below(client, "config.service.etcdClusters").is_some();
        let Some(client) = client.filter(has_etcd) else { return Ok(()) };
        for entry in client.entries() {
            let prefix = if entry.key == "config" { "db.discovery." } else { "db.client." };
            schema::apply_in(config, prefix, entry)?;
        }

        config.role = Role { word: COORDINATOR.to_owned(), is_by_clusters };
        config.unsupported_keys.retain(|key| key != CLUSTERS);

        // The other keys are reported as unsupported: namespaces come from etcd, and only the first
        // cluster is used.
        let unread = clusters[0].entries().iter().filter(|entry| entry.key != "client");
        config.unsupported_keys.extend(unread.map(|entry| format!("{CLUSTERS}[0].{}", entry.key)));
        config.unsupported_keys.extend((1..clusters.len()).map(|at| format!("{CLUSTERS}[{at}]")));
        Ok(())
    }

    /// Decides the role, once it is known whether there is a cluster.
    pub(super) fn choose_role(&self, config: &mut Config) -> Result<(), ConfigError> {
        let role = &mut config.role;
        if !config.discovery.is_cluster() {
            if role.is_by_clusters {
                config.make_standalone();
            } else if ![AUTO, ALL].contains(&role.word.as_str()) {
                return Err(ConfigError::RoleWithoutCluster(role.word.clone()));
            }
            debug_assert!(
                config.role.has_shards() && config.role.coordinates(),
                "a standalone node both stores and coordinates"
            );
            return Ok(());
        }

        if role.word == AUTO {
            role.word = if self.has_coordinator { ALL } else { STORAGE }.to_owned();
        }
        if !role.has_shards() {
            config.host = HostId { id: COORDINATOR_ID.to_owned(), ..HostId::default() };
        }

        if !role.coordinates() && !self.has_coordinator {
            config.http_listen = self.storage_listen()?;
            config.given_addresses.extend(self.find(STORAGE_LISTEN).map(|_| API_KEY));
            config.unsupported_keys.retain(|key| key != STORAGE_LISTEN);
        } else if role.has_shards() && self.find(STORAGE_LISTEN).is_some() {
            // Earlier releases ignored this key on a node that also coordinates, so existing files
            // may have an invalid or occupied address in it. That is only a warning, and does not
            // prevent the start.
            let taken = [config.http_listen, config.metrics_listen, config.node_listen];
            let is_free = |addr: &SocketAddr| taken.iter().all(|one| one.port() != addr.port());
            config.probes_listen = self.storage_listen().ok().filter(is_free);
            if config.probes_listen.is_some() {
                config.unsupported_keys.retain(|key| key != STORAGE_LISTEN);
            }
        }
        Ok(())
    }

    fn storage_listen(&self) -> Result<SocketAddr, ConfigError> {
        let Some(given) = self.find(STORAGE_LISTEN) else {
            return Ok(on_loopback(STORAGE_PORT));
        };
        let expected = "an IP address and a port, as in 0.0.0.0:9002";
        let wrong = || bad_value(given, STORAGE_LISTEN, expected);
        read_address(&given.describe()).ok_or_else(wrong)
    }
}

/// The value at a dotted path.
pub(super) fn below<'a>(tree: &'a Tree, key: &str) -> Option<&'a Tree> {
    key.split('.').try_fold(tree, |tree, name| tree.child(&[name]))
}
