//! The start of a node's bucket. No step here sends a request, so an outage delays no start.

use super::CorePlan;
use super::control_plane::ControlPlane;
use super::core::Core;
use super::error::StartError;
use super::snapshot::Snapshots;
use m3_backup::Origin;
use m3_backup::origin::DirectoryId;
use m3_bucket::claimant::Holder;
use m3_bucket::directory::Record;
use m3_bucket::store::ObjectStore;
use m3_bucket::{BucketError, CACHE_DIR};
use m3_io::{file, time};
use m3_shard::block::{BlockName, RandomId};
use m3_shard::{CoreStore, register};
use m3_state::settings::Settings;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// A core's access to the bucket, if the node has one.
pub(super) fn open(plan: &CorePlan) -> Option<Rc<ObjectStore>> {
    let settings = &plan.shared.settings;
    let setup = Arc::clone(settings.bucket.as_ref()?);
    let cores = plan.shared.storage.shards.core_count;
    Some(ObjectStore::new(
        setup,
        &settings.config.data_dir,
        plan.port.core(),
        cores,
        settings.memory_limit,
    ))
}

/// Removes the disk cache of the bucket's data that the last run has left. It is unusable, since
/// its index was only in memory.
pub(super) async fn remove_cache(data_dir: &Path) {
    let cache = data_dir.join(CACHE_DIR);
    if file::exists(&cache).await.unwrap_or(false)
        && let Err(error) = file::remove_all(&cache).await
    {
        tracing::warn!(%error, "cannot remove the last run's cache of the bucket");
    }
}

/// Protects the objects in the bucket after a loss of the commit log directory. Called if the
/// commit log shows no earlier run, and before the cores write new registers (lists of expected
/// files).
///
/// If the old registers are gone too, the node cannot notice that a stub (the local index of an
/// object) is missing. Then only the claims (lists of needed objects) of earlier runs may keep that
/// object from garbage collection. So the node forgets those runs, and leaves the removal of their
/// claims to the operator.
pub(super) async fn keep_claims_if_unchecked(data_dir: &Path) -> Result<(), BucketError> {
    let Some(mut record) = Record::read(data_dir).await?.filter(|record| !record.runs.is_empty())
    else {
        return Ok(());
    };
    let log_dir = data_dir.join("commitlog");
    if file::exists(&log_dir).await? && !register::read_all(&log_dir).await?.is_empty() {
        return Ok(());
    }

    tracing::warn!(
        "the commit log is gone, so it is not known whether stubs are missing. The claims of \
         earlier runs stay until m3ring bucket forget removes them"
    );
    record.runs.clear();
    record.write(data_dir).await
}

/// Clears the flag by which `m3ring bucket download` has stopped uploads. Called on a node that has
/// started without a bucket, so that it uploads again if a bucket is configured later.
async fn end_download(data_dir: &Path) -> Result<(), BucketError> {
    let Some(mut record) = Record::read(data_dir).await?.filter(|record| record.is_downloading)
    else {
        return Ok(());
    };
    record.is_downloading = false;
    record.downloaded.clear();
    record.write(data_dir).await
}

/// Fails if no bucket is configured although the node has stubs (local indexes of objects in a
/// bucket), whose samples it then could not read.
pub(super) async fn check_stubs(settings: &Settings, store: &CoreStore) -> Result<(), StartError> {
    let mut names = store.namespaces().flat_map(|namespace| namespace.volumes().all());
    if settings.bucket.is_some() || !names.any(BlockName::is_stub) {
        return Ok(());
    }

    let record = Record::read(&settings.config.data_dir).await.ok().flatten();
    Err(StartError::NeedsBucket(record.map_or_else(|| "a bucket".to_owned(), |record| record.url)))
}

/// Uploads old blocks to the bucket and maintains them there, for as long as the node runs. Returns
/// only if no bucket is configured.
pub(super) async fn run_bucket(core: &Core, control_plane: &ControlPlane, snapshots: &Snapshots) {
    let config = &core.shared.settings.config;
    let Some(setup) = &core.shared.settings.bucket else {
        if let Err(error) = end_download(&config.data_dir).await {
            tracing::warn!(%error, "cannot record the end of the download from the bucket");
        }
        return;
    };

    while config.discovery.is_cluster() && control_plane.cluster_id().is_none() {
        time::sleep(setup.timing.check_every).await;
    }
    let cluster = control_plane.cluster_id().map(|id| RandomId(id.0));

    let run = async || {
        let directory = snapshots.claim_directory(true).await;
        let directory = directory.ok_or(io::Error::other("the data directory has no id"))?;
        // Add the host and the path to the node's name, since all standalone nodes have the same id
        // by default.
        let Origin { node, host, path, .. } =
            Origin::of(&DirectoryId::default(), &config.data_dir, &config.host.id);
        let holder = Holder { directory, node: format!("{node} at {host}:{path}"), cluster };
        core.coordinator.run_bucket(holder).await
    };
    while let Err(error) = Box::pin(run()).await {
        tracing::error!(%error, "cannot begin to use the bucket; uploads wait");
        time::sleep(setup.timing.retry_after).await;
    }
}
