//! Operations on the documents of a data directory, for commands that run no node.

use super::cluster_store::{NUMBERS, copy_path, options};
use super::error::EtcdOptionsError;
use super::membership::Membership;
use m3_cluster::kv::file::FileKv;
use m3_cluster::kv::restore::{RestoreSource, restore};
use m3_cluster::kv::{Change, ClusterId};
use m3_cluster::{Error, Kv, Scope};
use m3_config::Config;
use m3_dbnode::catalog::NUMBERS_KEY;
use m3_io::driver::Driver;
use m3_io::{IoError, blocking, file, runtime};
use std::path::{Path, PathBuf};

/// The advice if the placement cannot be restored. It names the endpoint because
/// `m3ring placement init` would also create a namespace with a retention, in a cluster that had
/// none.
const NO_PLACEMENT: &str = "The directory has no copy of the placement. Start the nodes, and create \
    it exactly as it was with POST /api/v1/services/m3db/placement/init\n";

/// Why `m3ring kv restore` did not write the documents.
#[derive(Debug, thiserror::Error)]
pub enum RestoreKvError {
    #[error(
        "the configuration names no etcd: give that of a cluster's node with -f, and its directory \
         with --data-dir"
    )]
    NoEtcd,
    #[error(
        "{} is not the data directory of a cluster's node: name one with --data-dir",
        .0.display()
    )]
    NotOfCluster(PathBuf),
    #[error(
        "etcd ({etcd}) has all changes of cluster {cluster} that this data directory has, and \
         nothing was changed. If m3ring cluster status says that etcd lacks changes, use the \
         directory of a node that it names"
    )]
    UpToDate { etcd: String, cluster: ClusterId },
    #[error(transparent)]
    Options(#[from] EtcdOptionsError),
    #[error(transparent)]
    Kv(#[from] Error),
    #[error(transparent)]
    Runtime(#[from] IoError),
}

/// `m3ring kv restore`: writes the node's copy of the cluster's documents into an etcd that has
/// lost them, or was restored from an older snapshot. The node may run meanwhile. Returns the text
/// to print.
pub fn restore_kv(config: &Config) -> Result<String, RestoreKvError> {
    if !config.discovery.is_cluster() {
        return Err(RestoreKvError::NoEtcd);
    }

    let path = copy_path(config);
    let etcd = config.discovery.endpoints.join(", ");

    let work = async {
        let (source, advice) = match file::exists(&path).await {
            Ok(false) => (read_settings(config).await?, NO_PLACEMENT),
            _ => (RestoreSource::read(&path).await?, ""),
        };
        match restore(source, options(&config.discovery, None).await?).await {
            Ok(count) => {
                let dir = config.data_dir.display();
                Ok(format!("restored {count} documents of {dir} to {etcd}\n{advice}"))
            }
            Err(Error::OtherCluster { known, found }) if found == Some(known) => {
                Err(RestoreKvError::UpToDate { etcd, cluster: known })
            }
            Err(error) => Err(error.into()),
        }
    };
    runtime::run_here(Driver::Epoll, work)?
}

/// Reads the namespaces and rules from the local store, for a data directory that has no copy of
/// etcd, such as one restored from a backup of an earlier release.
async fn read_settings(config: &Config) -> Result<RestoreSource, RestoreKvError> {
    let path = config.data_dir.join("kv").join("store.kv");
    let scope = config.discovery.scope();

    let read = async {
        if !file::exists(&path).await.unwrap_or(true) {
            return Ok(None);
        }

        let kv = FileKv::open(&path).await?;
        let Some(id) = Membership::load(&kv).await?.and_then(|found| found.cluster) else {
            return Ok(None);
        };

        let prefix = Scope::default().setting_key("");
        let settings = kv.list(&prefix).await?.into_iter();
        let settings =
            settings.map(|(key, stored)| (scope.setting_key(&key[prefix.len()..]), stored));
        let numbers = kv.get(NUMBERS_KEY).await?.map(|stored| (scope.own_key(NUMBERS), stored));
        let documents =
            settings.chain(numbers).map(|(key, stored)| Change::set(key, &*stored.value));
        RestoreSource::of(&scope.environment, id, documents.collect()).map(Some)
    };

    let source: Result<_, Error> = read.await;
    source?.ok_or_else(|| RestoreKvError::NotOfCluster(config.data_dir.clone()))
}

/// Whether a standalone node has run in this directory. Returns `false` if the directory cannot be
/// read, and leaves it to the startup to report that error.
#[must_use]
pub fn was_standalone(data_dir: &Path) -> bool {
    if !blocking::list_dir(data_dir.join("commitlog")).is_ok_and(|files| !files.is_empty()) {
        return false;
    }
    let membership = async {
        let kv = FileKv::open(data_dir.join("kv").join("store.kv")).await?;
        Membership::load(&kv).await
    };
    matches!(runtime::run_here(Driver::Epoll, membership), Ok(Ok(None)))
}

/// Whether the node's local store is known not to have `key`. Returns `false` if the store cannot
/// be read, and leaves it to the startup to report that error.
pub(super) fn lacks_key(data_dir: &Path, key: &str) -> bool {
    let path = data_dir.join("kv").join("store.kv");
    let stored = async {
        // Check first, since opening a missing store would create its directory.
        if !file::exists(&path).await.unwrap_or(true) {
            return Ok(None);
        }
        FileKv::open(&path).await?.get(key).await
    };
    matches!(runtime::run_here(Driver::Epoll, stored), Ok(Ok(None)))
}
