//! Why the control plane cannot open its store, or apply or publish a change.

use crate::node::complete_marker::MarkerError;
use m3_io::net::tls::TlsError;
use m3_io::without_path;
use m3_state::message::NotAdopted;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum ControlError {
    #[error(transparent)]
    Kv(#[from] m3_cluster::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Overrides(#[from] super::tenants::OverridesError),
    #[error(transparent)]
    Marker(#[from] MarkerError),
    #[error(transparent)]
    Options(#[from] EtcdOptionsError),
    #[error(transparent)]
    NotAdopted(#[from] NotAdopted),
    #[error(
        "the data directory is that of node {found:?}, and this node is {own:?}: give each node \
         its own with --data-dir, or correct db.hostID"
    )]
    OtherNode { found: String, own: String },
    #[error(
        "the data directory has samples of a standalone node: make it the first member of a new \
         cluster with m3ring cluster found and this configuration, or give an empty directory with \
         --data-dir, or start it standalone (db.discovery.type: m3db_single_node)"
    )]
    WasStandalone,
    #[error(
        "the data directory is that of an aggregator: start with --role aggregator, or give an \
         empty directory with --data-dir"
    )]
    WasAggregator,
    #[error(
        "the data directory is that of a storage node or a coordinator, and the role is \
         aggregator: give an empty directory with --data-dir, or correct the role"
    )]
    WasNoAggregator,
    #[error(
        "the data directory is that of node {node:?} of a cluster, and has only some of its \
         samples: start with db.discovery.type: m3db_cluster, or give another directory with \
         --data-dir"
    )]
    WasInCluster { node: String },
    #[error(
        "etcd has no cluster, and a coordinator founds none: start a storage node, or run m3ring \
         kv restore if etcd has lost its data"
    )]
    NoCluster,
    #[error(
        "etcd has older documents than this node: {in_etcd} namespaces have had a number there, \
         and {own} here. Was it restored from a backup? Nothing is deleted here for that"
    )]
    OlderNumbers { in_etcd: u32, own: u32 },
    #[error(
        "etcd gives the number of this node's namespace {name} to {other}, so it was restored to \
         another history. Start this node with an empty data directory"
    )]
    NumberReused { name: String, other: String },
    #[error("none is on disk, or the node is bootstrapping")]
    NoCheckpoint,
    #[error("a core has stopped")]
    ViewNotSent,
    #[error("a core has stopped and did not get the change; it holds after a restart")]
    CatalogNotSent,
    #[error("the node is stopping")]
    Stopping,
}

/// Why the endpoints, TLS files or login of etcd cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum EtcdOptionsError {
    #[error(transparent)]
    Endpoints(#[from] m3_cluster::Error),
    #[error("the login to etcd: cannot read {}: {}", .path.display(), without_path(.reason))]
    Password { path: PathBuf, reason: io::Error },
    #[error("TLS to etcd: cannot read {}: {}", .path.display(), without_path(.reason))]
    TlsFile { path: PathBuf, reason: io::Error },
    #[error("TLS to etcd: {0}")]
    Tls(TlsError),
}
