//! `db.discovery` and `db.client`: the node's cluster, and its consistency levels.
//!
//! M3 has a short form (`m3dbCluster`) and a long one (`config.service`, with a list of etcd
//! clusters by zone). Invariant: loading converts the long form into the short one, so no other
//! code has to know both.

use super::ConfigError;
use m3_cluster::Scope;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// A standalone node, which has an embedded KV store.
pub(super) const STANDALONE: &str = "m3db_single_node";
/// A cluster node, whose KV store is etcd.
pub(super) const CLUSTER: &str = "m3db_cluster";
/// M3's long form.
pub(super) const LONG: &str = "config";

/// Which cluster the node belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    /// [`STANDALONE`] or [`CLUSTER`]. During loading it may also be [`LONG`], or empty if no file
    /// has set it.
    pub(super) kind: String,
    /// The environment, which is part of the keys in etcd.
    pub environment: String,
    /// The zone, which is part of the keys in etcd.
    pub zone: String,
    /// Addresses of etcd's members.
    pub endpoints: Vec<String>,
    pub tls: EtcdTls,
    pub login: EtcdLogin,
    /// The `etcdClusters` of M3's long form; used only during loading.
    pub(super) clusters: Vec<EtcdCluster>,
    /// The number of nodes in which M3 would embed etcd; used only during loading.
    pub(super) seeds: usize,
}

/// Files for TLS to etcd; if none is set, the connection is unencrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct EtcdTls {
    /// The node's certificate.
    #[serde(rename = "crtPath")]
    pub certificate: Option<PathBuf>,
    /// The private key of the node's certificate.
    #[serde(rename = "keyPath")]
    pub key: Option<PathBuf>,
    /// The CA that signs etcd's certificates.
    #[serde(rename = "caCrtPath")]
    pub authority: Option<PathBuf>,
}

/// An etcd user. The password is in a file, because users with read permission can see the
/// configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct EtcdLogin {
    /// Empty if etcd requires no authentication.
    pub username: String,
    pub password_file: Option<PathBuf>,
}

/// An entry of `etcdClusters`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct EtcdCluster {
    zone: String,
    endpoints: Vec<String>,
    tls: Option<EtcdTls>,
    auth: EtcdLogin,
    // These keys tune M3's etcd client, and are ignored.
    keep_alive: Ignored,
    auto_sync_interval: Ignored,
    dial_timeout: Ignored,
}

/// A value that is accepted and ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ignored;

impl<'de> Deserialize<'de> for Ignored {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

impl Default for DiscoveryConfig {
    fn default() -> Self {
        Self {
            kind: STANDALONE.to_owned(),
            environment: "default_env".to_owned(),
            zone: "embedded".to_owned(),
            endpoints: Vec::new(),
            tls: Default::default(),
            login: EtcdLogin::default(),
            clusters: Vec::new(),
            seeds: 0,
        }
    }
}

impl DiscoveryConfig {
    /// Whether the node belongs to a cluster.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        self.kind == CLUSTER
    }

    /// The environment and zone that prefix the keys in the KV store.
    #[must_use]
    pub fn scope(&self) -> Scope {
        if !self.is_cluster() {
            return Scope::default();
        }
        Scope { environment: self.environment.clone(), zone: self.zone.clone() }
    }

    /// Converts M3's long form of these settings (`config.service`, with etcd clusters by zone)
    /// into its short one (`m3dbCluster`), and validates the result.
    ///
    /// Returns true if the configuration asks for an etcd that is embedded in several nodes, as M3
    /// offers; m3ring does not support that.
    pub(super) fn normalize(&mut self) -> Result<bool, ConfigError> {
        let clusters = std::mem::take(&mut self.clusters);
        let seeds = std::mem::take(&mut self.seeds);

        // A single M3 node with an embedded etcd corresponds to a standalone node.
        let is_own_seed = seeds == 1;
        let is_long = matches!(self.kind.as_str(), "" | LONG);
        if is_long && !clusters.is_empty() && !is_own_seed {
            let zones: Vec<_> = clusters.iter().map(|cluster| cluster.zone.clone()).collect();
            let own = clusters.into_iter().find(|cluster| cluster.zone == self.zone);
            let own = own.ok_or(ConfigError::NoEtcdInZone { zone: self.zone.clone(), zones })?;
            self.kind = CLUSTER.to_owned();
            self.endpoints = own.endpoints;
            self.tls = own.tls.unwrap_or_default();
            self.login = own.auth;
        } else if is_long {
            self.kind = STANDALONE.to_owned();
        }

        if self.is_cluster() && self.endpoints.is_empty() {
            return Err(ConfigError::NoEtcd);
        }

        let EtcdTls { certificate, key, authority } = &self.tls;
        if certificate.is_some() != key.is_some() || (key.is_some() && authority.is_none()) {
            return Err(ConfigError::IncompleteEtcdTls);
        }
        if self.login.username.is_empty() != self.login.password_file.is_none() {
            return Err(ConfigError::IncompleteEtcdLogin);
        }

        if self.is_cluster() {
            self.check_schemes()?;
        }
        Ok(self.is_cluster() && seeds > 1)
    }

    /// Rejects an `https://` endpoint without a CA certificate, and an `http://` endpoint that
    /// would get the password in clear text although TLS is configured.
    fn check_schemes(&self) -> Result<(), ConfigError> {
        let with = |scheme| self.endpoints.iter().find(|endpoint| endpoint.starts_with(scheme));
        let has_tls = self.tls.authority.is_some();
        if let Some(endpoint) = with("https://").filter(|_| !has_tls) {
            return Err(ConfigError::EtcdWithoutCa(endpoint.clone()));
        }

        let has_password = self.login.password_file.is_some();
        if let Some(endpoint) = with("http://").filter(|_| has_tls && has_password) {
            return Err(ConfigError::EtcdClearText(endpoint.clone()));
        }
        Ok(())
    }
}

/// Consistency levels and timeouts of requests to replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// How many replicas must have a sample before its write is acknowledged.
    pub write_level: String,
    /// How many replicas must respond to a query.
    pub read_level: String,
    /// When a query reads the samples of a second replica: with `journal` only if the first may
    /// lack some, and with `raw` always.
    pub read_merge: String,
    pub write_timeout: Duration,
    /// How long a part of a query waits for another node.
    pub fetch_timeout: Duration,
}

impl Default for ClientConfig {
    /// M3's defaults.
    fn default() -> Self {
        Self {
            write_level: "majority".to_owned(),
            read_level: "unstrict_majority".to_owned(),
            read_merge: "journal".to_owned(),
            write_timeout: Duration::from_secs(10),
            fetch_timeout: Duration::from_secs(15),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;
    use std::path::PathBuf;

    fn load(text: &str) -> Result<Config, String> {
        let env = [("ID", "b"), ("NODE", "9100"), ("API", "7301"), ("METRICS", "7303")];
        crate::testing::load_with(&["-f", "n.yml"], &[("n.yml", text)], &env)
    }

    #[test]
    fn one_file_is_enough_for_three_nodes() {
        let config = load(
            r#"
db:
  hostID: { resolver: environment, envVarName: ID }
  listenAddress: 127.0.0.1:${NODE}
  discovery: { type: m3db_cluster, m3dbCluster: { env: default_env, endpoints: ["127.0.0.1:2379"] } }
coordinator: { listenAddress: "127.0.0.1:${API}", metrics: { prometheus: { listenAddress: "127.0.0.1:${METRICS}" } } }
"#,
        );

        let config = config.unwrap();
        assert!(config.discovery.is_cluster());
        assert_eq!(config.discovery.endpoints, ["127.0.0.1:2379"]);
        assert_eq!(config.host.id, "b");
        assert_eq!(config.node_listen.to_string(), "127.0.0.1:9100");
        assert_eq!(config.http_listen.to_string(), "127.0.0.1:7301");
        assert_eq!((config.ignored_keys_line(), config.unsupported_keys_line()), (None, None));
    }

    /// The file of a node of M3's cluster, with an etcd in each of two zones.
    const LONG: &str = r"
db:
  hostID: {resolver: config, value: n1}
  discovery:
    config:
      service:
        env: production
        zone: east
        service: m3db
        cacheDir: /var/lib/m3kv
        etcdClusters:
          - zone: west
            endpoints: [far:2379]
          - zone: east
            endpoints: [etcd0:2379, 'https://etcd1:2379']
            keepAlive: {enabled: true, period: 10s}
            dialTimeout: 10s
            auth: {username: m3, passwordFile: /secret}
            tls: {crtPath: /tls/node.crt, keyPath: /tls/node.key, caCrtPath: /tls/ca.crt}
  client:
    writeConsistencyLevel: all
    readConsistencyLevel: one
    shardsLeavingCountTowardsConsistency: false
    writeTimeout: 3s
";

    #[test]
    fn the_long_form_is_equivalent_to_the_short_one() {
        let config = load(LONG).unwrap();
        let found = &config.discovery;
        assert_eq!((&*found.environment, &*found.zone), ("production", "east"));
        assert_eq!(found.endpoints, ["etcd0:2379", "https://etcd1:2379"]);
        assert_eq!(found.tls.key, Some(PathBuf::from("/tls/node.key")));
        assert_eq!((&*config.client.write_level, &*config.client.read_level), ("all", "one"));
        assert_eq!(config.client.write_timeout.as_secs(), 3);
        assert_eq!(config.unsupported_keys, ["db.client.shardsLeavingCountTowardsConsistency"]);

        let again = load(&config.text()).unwrap();
        assert_eq!((&again.discovery, &again.client), (found, &config.client));
    }

    #[test]
    fn an_invalid_cluster_configuration_is_rejected() {
        let wrong = |from: &str, to: &str| load(&LONG.replace(from, to)).unwrap_err();
        let error = wrong("zone: east\n        service", "zone: south\n        service");
        assert!(error.contains("\"south\"") && error.contains("[\"west\", \"east\"]"), "{error}");
        assert!(wrong("keyPath: /tls/node.key, ", "").contains("give caCrtPath, and both"));
        assert!(wrong("username: m3, ", "").contains("give both auth.username"));
        assert!(wrong("endpoints: [far", "endpoint: [far").contains("did you mean endpoints?"));
        assert!(wrong("Level: one", "Level: some").contains("expected one of none, one, unstrict"));

        let error = load("db: {discovery: {type: m3db_cluster}}").unwrap_err();
        assert!(error.contains("no etcd is named"), "{error}");
        let error = load("db: {discovery: {m3dbCluster: {endpoints: [etcd0]}}}").unwrap_err();
        assert!(error.contains("hosts and ports, as in"), "{error}");

        // As in M3, the section `m3dbCluster` has no effect without `type: m3db_cluster`.
        let untyped = load("db: {discovery: {m3dbCluster: {endpoints: ['etcd0:2379']}}}").unwrap();
        assert!(!untyped.discovery.is_cluster());
    }

    #[test]
    fn an_endpoint_gets_no_clear_text_if_tls_is_configured() {
        let tls = LONG.lines().find(|line| line.contains("tls:")).unwrap();
        let error = load(&LONG.replace(tls, "")).unwrap_err();
        assert!(error.contains("https://etcd1:2379 needs TLS"), "{error}");
        let plain = LONG.replace("https://", "http://");
        let error = load(&plain).unwrap_err();
        assert!(error.contains("http://etcd1:2379 would get the password"), "{error}");
        load(&plain.replace(tls, "")).unwrap();
    }

    /// M3 would start an embedded etcd on each seed node. m3ring does not, so it warns of the key.
    #[test]
    fn seed_nodes_cause_a_warning() {
        let seeds = "    config:\n      seedNodes: {initialCluster: [{hostID: a}, {hostID: b}]}";
        let config = load(&LONG.replace("    config:", seeds)).unwrap();
        assert!(config.discovery.is_cluster());
        assert!(config.unsupported_keys_line().unwrap().contains("db.discovery.config.seedNodes"));
    }
}
