//! What is done with the documents of a data directory while this process runs no node.

use super::common::{copy_path, options};
use super::membership::Membership;
use crate::config::Config;
use m3_cluster::Error;
use m3_cluster::kv::cache;
use m3_cluster::kv::file::FileKv;
use m3_io::driver::Driver;
use m3_io::{blocking, runtime};
use std::path::Path;

/// `m3ring kv restore`: writes the node's copy of the cluster's documents into an etcd that has
/// lost them. The node may run meanwhile. Returns what to show.
///
/// # Errors
/// Why etcd does not have them now.
pub fn restore_kv(config: &Config) -> Result<String, String> {
    if !config.discovery.is_cluster() {
        return Err("the configuration names no etcd: give that of a cluster's node with -f, and \
                    its directory with --data-dir"
            .to_owned());
    }
    let (path, etcd) = (copy_path(config), config.discovery.endpoints.join(", "));
    let work = async {
        match cache::restore(&path, options(&config.discovery, None).await?).await {
            Ok(count) => {
                Ok(format!("restored {count} documents of {} to {etcd}\n", path.display()))
            }
            Err(Error::OtherCluster { known, found }) if found == Some(known) => Err(format!(
                "etcd ({etcd}) has the documents of cluster {known} already, and nothing was \
                 changed: only one that has lost them is restored"
            )),
            Err(error) => Err(error.to_string()),
        }
    };
    runtime::run_here(Driver::Epoll, work).map_err(|error| error.to_string())?
}

/// Whether a node that was in no cluster has run in this directory. What cannot be read counts as
/// no: the start reports it.
#[must_use]
pub fn was_alone(data_dir: &Path) -> bool {
    if !blocking::list_dir(data_dir.join("commitlog")).is_ok_and(|files| !files.is_empty()) {
        return false;
    }
    let membership = async {
        let kv = FileKv::open(data_dir.join("kv").join("store.kv")).await?;
        Membership::load(&kv).await
    };
    matches!(runtime::run_here(Driver::Epoll, membership), Ok(Ok(None)))
}
