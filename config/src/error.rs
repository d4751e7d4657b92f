//! Configuration errors and their locations.

use crate::listeners::HOST_VARIABLE;
use m3_io::without_path;
use m3_metric::go_regex::RegexError;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Where a setting was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// In a file, at a line number that starts at 1.
    File { file: PathBuf, line: u64 },
    /// On the command line, as this flag.
    Flag(String),
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file, line } => write!(f, "{}:{line}", file.display()),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}

/// An invalid configuration. A misplaced password hash can turn up as a key, as a value or in the
/// parser's message, so those are printed [`without_hashes`].
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}: {}", .file.display(), without_path(.reason))]
    Read { file: PathBuf, reason: io::Error },
    #[error("{location}: not YAML: {}", without_hashes(.reason))]
    Yaml { location: Location, reason: String },
    #[error(
        "{location}: the variable {name} is not set; set it, or give a default as in \
         ${{{name}:default}}"
    )]
    Variable { location: Location, name: String },
    #[error("{location}: unknown key {}; {}", without_hashes(.key), hint(.nearest.as_deref()))]
    UnknownKey { location: Location, key: String, nearest: Option<String> },
    /// A key which shows that the file is meant for another program.
    #[error("{location}: unknown key {key}; this is {words}")]
    NotOurs { location: Location, key: String, words: &'static str },
    #[error("{location}: {} is {:?}, expected {}", without_hashes(.key), without_hashes(.value), without_hashes(.expected))]
    BadValue { location: Location, key: String, value: String, expected: String },
    /// An invalid rule, mapping or entry of the web configuration. `rule` names it.
    #[error("{location}: {}: {}", without_hashes(.rule), without_hashes(.words))]
    Rule { location: Location, rule: String, words: String },
    #[error(
        "the API and /metrics cannot both listen on {0}: give one of coordinator.listenAddress \
         (--http.listen) and coordinator.metrics.prometheus.listenAddress (--metrics.listen) \
         another port"
    )]
    SameAddress(SocketAddr),
    #[error("the variable {HOST_VARIABLE} is {0:?}, expected an IP address, as in 0.0.0.0 or ::")]
    ListenHost(String),
    #[error("http.corsOrigin (--web.cors.origin) is not a regular expression: {0}")]
    CorsOrigin(RegexError),
    #[error(
        "retention (--retention) is for a standalone node. In a cluster all replicas need the same \
         one, so it belongs to the namespace: give it to m3ring placement init --retention"
    )]
    RetentionInCluster,
    #[error(
        "retentionSize (--retention.size) is for a standalone node. Replicas would delete different \
         blocks, and repair would bring them back: shorten the namespace's retention, or add a bucket"
    )]
    RetentionSizeInCluster,
    #[error(
        "import.prometheus is for a standalone node, since the rules of other nodes would not wait \
         for it: remove it, and use m3ring import prometheus before you add the rules"
    )]
    ImportInCluster,
    #[error(
        "ha.clusterLabels and ha.replicaLabels must each name at least one label, and no label may \
         be in both"
    )]
    HaLabels,
    #[error(
        "set either otlp.promote_resource_attributes, or otlp.promote_all_resource_attributes with \
         an optional otlp.ignore_resource_attributes"
    )]
    OtlpPromotion,
    #[error(
        "tenants.label is {0:?}. It must be the name of the label whose values are the tenants, \
         which tenants.file needs too, such as tenant: letters, digits and _, and not __name__"
    )]
    TenantLabel(String),
    #[error(
        "{variable} names the proxy for {url}, and must be a URL with http://, as in \
         http://proxy:3128. To reach that site directly, add its host to NO_PROXY"
    )]
    Proxy { variable: String, url: String },
    #[error(
        "db.hostID.resolver is environment, but the variable {0:?} of db.hostID.envVarName is not set"
    )]
    HostVariable(String),
    #[error(
        "ruler.externalUrl is {0:?}, and Alertmanager would reject every alert with it: give a \
         whole URL, as in https://m3ring.example.com"
    )]
    ExternalUrl(String),
    #[error(
        "global.external_labels has an empty name, and Alertmanager would reject every alert with it"
    )]
    EmptyExternalLabel,
    #[error("the node has no name: db.hostID.resolver is {0}, and what it finds is empty")]
    EmptyHostId(String),
    #[error(
        "the role is {0}, but the node belongs to no cluster: name its etcd in db.discovery, or \
         leave the role out"
    )]
    RoleWithoutCluster(String),
    #[error(
        "db.discovery.config.service.zone is {zone:?}, but etcdClusters has only {zones:?}: add \
         the etcd of this zone there"
    )]
    NoEtcdInZone { zone: String, zones: Vec<String> },
    #[error(
        "the node is to belong to a cluster, but no etcd is named: give its addresses as \
         db.discovery.m3dbCluster.endpoints, as in [\"127.0.0.1:2379\"]"
    )]
    NoEtcd,
    #[error(
        "TLS to etcd is incomplete: give caCrtPath, and both crtPath and keyPath if etcd requires \
         a client certificate"
    )]
    IncompleteEtcdTls,
    #[error("the login to etcd is incomplete: give both auth.username and auth.passwordFile")]
    IncompleteEtcdLogin,
    #[error(
        "the etcd endpoint {0} needs TLS, but no CA is given: set tls.caCrtPath beside the \
         endpoints, for a public CA to the system's list, as in /etc/ssl/certs/ca-certificates.crt"
    )]
    EtcdWithoutCa(String),
    #[error(
        "the etcd endpoint {0} would get the password in clear text, although tls is set: write it \
         with https://, or remove tls"
    )]
    EtcdClearText(String),
}

fn hint(nearest: Option<&str>) -> String {
    nearest.map_or("m3ring config lists all keys".to_owned(), |key| format!("did you mean {key}?"))
}

/// Replaces password hashes in crypt's format: `$2y$10$…`, `$apr1$…$…`, `$6$…$…`.
pub fn without_hashes(mut text: &str) -> String {
    /// The shortest text that counts as a hash, so that a replacement such as `$1$2$3` is left
    /// alone.
    const HASH_BYTES_MIN: usize = 20;

    let mut cleaned = String::with_capacity(text.len());
    while let Some(start) = text.find('$') {
        let (before, rest) = text.split_at(start);
        let is_of_hash = |c: char| c.is_ascii_alphanumeric() || "$./+=".contains(c);
        let (word, after) = rest.split_at(rest.find(|c| !is_of_hash(c)).unwrap_or(rest.len()));
        let is_hash = word.len() >= HASH_BYTES_MIN && word.matches('$').count() >= 3;
        cleaned.extend([before, if is_hash { "<hash>" } else { word }]);
        text = after;
    }

    cleaned + text
}
