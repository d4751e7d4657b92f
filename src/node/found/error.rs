//! Why `m3ring cluster found` fails.

use crate::data_dir::DataDirError;
use crate::node::control_plane::founding::FoundingError;
use crate::node::error::StartError;
use m3_io::IoError;
use m3_shard::block::BlockError;
use m3_shard::commitlog::LogFailed;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(super) enum FoundError {
    #[error(
        "the configuration names no etcd: give the one that the node will have in the cluster with \
         -f, with db.discovery.type: m3db_cluster"
    )]
    NoEtcd,
    #[error("the configuration is that of a coordinator, which stores nothing: add a section db")]
    Coordinator,
    #[error("the configuration is that of an aggregator: a cluster is founded by a storage node")]
    Aggregator,
    #[error(
        "other nodes cannot connect to {endpoint}: give the address at which they reach this \
         machine, as in --endpoint HOST:{port}"
    )]
    Wildcard { endpoint: String, port: u16 },
    #[error(
        "other machines cannot reach this node at {endpoint}: give its address in the network with \
         --endpoint. For a cluster on one machine, change db.listenAddress from {listen} to a \
         loopback address"
    )]
    Loopback { endpoint: String, listen: SocketAddr },
    #[error(
        "{} has no data of a standalone node: name its directory with --data-dir (dataDir in a \
         file). Empty nodes become a cluster with m3ring placement init",
        .0.display()
    )]
    NoData(PathBuf),
    #[error(
        "{} belongs to user {uid}, who could not change the files that root writes: run the \
         command as that user",
        .dir.display()
    )]
    AsRoot { dir: PathBuf, uid: u32 },
    #[error("a node or another command is running on {}: stop it first", .0.display())]
    Running(PathBuf),
    #[error(
        "cannot compact {}: {reason}. No sample is lost, and the command can be repeated. If a \
         file is corrupt, m3ring inspect verify names it: move it out of the data directory",
        .file.display()
    )]
    Compact { file: PathBuf, reason: BlockError },
    #[error("{0}. No sample is lost, and the command can be repeated")]
    File(#[from] io::Error),
    #[error(
        "the endpoint is {endpoint}, but the node listens on {listen} (db.listenAddress): leave \
         --endpoint out"
    )]
    OtherPort { endpoint: String, listen: SocketAddr },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Founding(#[from] FoundingError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Log(#[from] LogFailed),
    #[error(transparent)]
    Io(#[from] IoError),
}
