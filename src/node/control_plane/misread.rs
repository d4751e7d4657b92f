//! Finds the data that an earlier version stored under a misread name.
//!
//! Earlier versions read an unquoted `010` as `10`, and `y` as `true`, in settings that are text.
//! Some of those name stored data: the data directory, the node's ID, the cluster's environment and
//! zone, the destination of backups, and forwarding targets.
//!
//! Invariant: a misread name stays in use if data are stored under it and none under the name as it
//! is written, with a warning that says what to write. Nothing is renamed, so nodes of both
//! versions agree during a rolling upgrade. A name in quotes was never misread.

use super::cluster_store::{copy_path, options};
use super::membership::Membership;
use super::offline::was_standalone;
use super::{ControlError, forwarded};
use crate::data_dir::has_node_data;
use crate::node::{CoreFailure, NodeError};
use m3_backup::origin::DirectoryId;
use m3_backup::{Access, Catalog, Store};
use m3_cluster::admin::read_placement;
use m3_cluster::kv::etcd::EtcdKv;
use m3_cluster::kv::file::FileKv;
use m3_cluster::kv::{ClusterId, identity};
use m3_cluster::{Error, Kv, Scope, Service};
use m3_config::Config;
use m3_dbnode::forward::target_id;
use m3_io::driver::Driver;
use m3_io::{file, runtime, time};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ETCD_RETRY_AFTER: Duration = Duration::from_secs(2);

/// Gives `config` the names of `misread` under which this machine has data, and adds the warnings.
/// Returns whether that settles all names.
pub(crate) fn keep_local_names(config: &mut Config, misread: &Config) -> bool {
    let search = async {
        // The other names are looked up in the data directory, so it comes first.
        if config.data_dir != misread.data_dir {
            let mut dir = config.data_dir.display().to_string();
            let names = (&mut dir, &*misread.data_dir.to_string_lossy());
            let has_data = async |dir: &str| Ok(has_node_data(Path::new(dir)));
            choose("dataDir", names, &mut config.misread_names, has_data).await?;
            config.data_dir = PathBuf::from(dir);
        }

        let names = (&mut config.backup.to, &*misread.backup.to);
        let has_data = async |to: &str| Ok(has_backups(to));
        choose("backup.to", names, &mut config.misread_names, has_data).await?;
        search_directory(config, misread).await
    };
    // The startup reports a directory that cannot be read, and a runtime that cannot start.
    !matches!(runtime::run_here(Driver::Epoll, search), Ok(Ok(false)))
}

/// Like [`keep_local_names`], for a node that starts. If its directory does not show its cluster
/// and its ID, it asks etcd.
pub(crate) fn keep_names(config: &mut Config, misread: &Config) -> Result<(), NodeError> {
    let differs =
        config.host.id != misread.host.id || config.discovery.scope() != misread.discovery.scope();
    if keep_local_names(config, misread) || !differs || was_standalone(&config.data_dir) {
        return Ok(());
    }
    let searched = runtime::run_here(Driver::Epoll, search_etcd(config, misread))?;
    searched.map_err(|error| NodeError::Core(CoreFailure(error.into())))
}

/// Replaces `name` by `misread` if only that one has data.
async fn choose(
    setting: &str,
    (name, misread): (&mut String, &str),
    warnings: &mut Vec<String>,
    has_data: impl AsyncFn(&str) -> Result<bool, Error>,
) -> Result<(), Error> {
    if name == misread || !has_data(misread).await? {
        return Ok(());
    }

    let cause = format!("{setting} is {name}, which earlier versions read as {misread}");
    if has_data(name).await? {
        warnings.push(format!(
            "{cause}. Both names have data, and {name} is used. Write {name:?} or {misread:?}, in \
             quotes, to say which one you mean"
        ));
    } else {
        warnings.push(format!(
            "{cause}. Data are stored under that name, so it stays in use. Write {misread:?}, in \
             quotes, wherever a configuration has {name} for it"
        ));
        misread.clone_into(name);
    }
    Ok(())
}

/// A misread destination is a number or a boolean, and so a directory that needs no credentials.
fn has_backups(to: &str) -> bool {
    let catalog = Store::open(to, Access::Read, &|_| None).and_then(|store| Catalog::read(&store));
    catalog.is_ok_and(|catalog| !catalog.backups.is_empty())
}

/// Chooses the names that the data directory records. Returns whether etcd has nothing to add.
async fn search_directory(config: &mut Config, misread: &Config) -> Result<bool, Error> {
    let Some(own) = open(&config.data_dir.join("kv").join("store.kv")).await? else {
        return Ok(!config.discovery.is_cluster());
    };
    let warnings = &mut config.misread_names;

    let targets = config.sites.forwarding.targets.iter_mut();
    for (target, earlier) in targets.zip(&misread.sites.forwarding.targets) {
        let has_progress =
            async |name: &str| Ok(own.get(&forwarded::key(target_id(name))).await?.is_some());
        let names = (&mut target.name, &*earlier.name);
        choose("the name of a forwarding target", names, warnings, has_progress).await?;
        if target.is_named && target.name == earlier.name {
            target.key.clone_from(&earlier.key);
        }
    }

    let member = Membership::load(&own).await?;
    let backed_up = DirectoryId::read(&config.data_dir).ok().flatten().and_then(|id| id.node);
    let is_own = async |id: &str| match &member {
        Some(member) => Ok(member.node == id),
        None => {
            Ok(backed_up.as_deref() == Some(id) || is_placed(&own, &Scope::default(), id).await?)
        }
    };
    choose("db.hostID", (&mut config.host.id, &misread.host.id), warnings, is_own).await?;

    // A node ignores a corrupt copy too.
    let copy = open(&copy_path(config)).await.ok().flatten();
    let cluster = member.and_then(|member| member.cluster);
    let Some(copy) = copy.filter(|_| cluster.is_some()) else {
        return Ok(!config.discovery.is_cluster());
    };
    choose_scope(config, misread, &copy, cluster).await?;
    Ok(true)
}

/// Opens a store if it exists, without creating its directory.
async fn open(path: &Path) -> Result<Option<FileKv>, Error> {
    match file::exists(path).await {
        Ok(true) => FileKv::open(path).await.map(Some),
        _ => Ok(None),
    }
}

/// Chooses the names that etcd has, for a new coordinator or a node that has lost its disk. A guess
/// would be recorded in the data directory and could start a second cluster, so it waits for etcd.
async fn search_etcd(config: &mut Config, misread: &Config) -> Result<(), ControlError> {
    let own = open(&config.data_dir.join("kv").join("store.kv")).await?;
    let member = match &own {
        Some(own) => Membership::load(own).await?,
        None => None,
    };
    let etcd = EtcdKv::connect(options(&config.discovery, None).await?);

    loop {
        let search = async {
            choose_scope(config, misread, &etcd, member.as_ref().and_then(|of| of.cluster)).await?;
            if member.is_some() {
                return Ok(());
            }
            let scope = config.discovery.scope();
            let names = (&mut config.host.id, &*misread.host.id);
            let has_id = async |id: &str| is_placed(&etcd, &scope, id).await;
            choose("db.hostID", names, &mut config.misread_names, has_id).await
        };
        let Err(error) = search.await else { return Ok(()) };
        tracing::warn!(
            %error,
            "waiting for etcd, because earlier versions read the unquoted env, zone or host ID \
             differently, and the cluster may use either name. With quotes the node does not wait"
        );
        time::sleep(ETCD_RETRY_AFTER).await;
    }
}

/// Chooses the environment and the zone by the documents of etcd, or of its copy. `cluster` is the
/// one that the data directory belongs to.
async fn choose_scope(
    config: &mut Config,
    misread: &Config,
    kv: &dyn Kv,
    cluster: Option<ClusterId>,
) -> Result<(), Error> {
    let Config { discovery, misread_names: warnings, .. } = config;

    let has_cluster = async |environment: &str| {
        let found = identity::find(kv, environment, None).await?;
        Ok(found.is_some() && (cluster.is_none() || cluster == found))
    };
    let names = (&mut discovery.environment, &*misread.discovery.environment);
    choose("the cluster's env", names, warnings, has_cluster).await?;

    let has_documents = async |zone: &str| {
        let scope = Scope { environment: discovery.environment.clone(), zone: zone.to_owned() };
        for key in [scope.placement_key(Service::M3db), scope.setting_key(""), scope.own_key("")] {
            if !kv.list(&key).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let names = (&mut discovery.zone, &*misread.discovery.zone);
    choose("the cluster's zone", names, warnings, has_documents).await
}

/// Whether the placement of the storage nodes or of the aggregators has the instance `id`.
async fn is_placed(kv: &dyn Kv, scope: &Scope, id: &str) -> Result<bool, Error> {
    for service in [Service::M3db, Service::M3aggregator] {
        let key = scope.placement_key(service);
        if let Some(stored) = kv.get(&key).await?
            && read_placement(&key, &stored)?.instances.contains_key(id)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
