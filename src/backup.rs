//! The node's scheduled backups, and the steps that they share with `m3ring backup`.
//!
//! The crate `m3_backup` does the work. This module has the parts that depend on the node.

use m3_backup::origin::DirectoryId;
use m3_backup::{
    Access, BackupError, BackupInfo, BackupReport, BackupRetention, Catalog, OTHER_DIRECTORIES,
    Origin, Store, TAKEN_BY, Throttle,
};
use m3_config::{BackupConfig, Config};
use m3_dbnode::snapshots::{MANIFEST_FILE, Manifest, SNAPSHOTS_DIR};
use m3_io::helper::{self, ReadLock};
use m3_io::{blocking, time};
use m3_s3::Env;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const SNAPSHOT_BYTES_MAX: u64 = 1 << 20;

/// Why a snapshot was not backed up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotBackupError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(
        "the node that responded does not run on {}: give the configuration of the node that does \
         with -f, or its address with --http.listen",
        .0.display()
    )]
    OtherNode(PathBuf),
    #[error("the manifest of the snapshot {name} is invalid: {source}")]
    Manifest { name: String, source: serde_json::Error },
}

/// Which backups pruning keeps.
pub(crate) const fn keep(config: &BackupConfig) -> BackupRetention {
    BackupRetention { count: config.keep, age: config.keep_for }
}

/// The snapshots that interrupted backups have left behind. They hold on to disk space.
#[must_use]
pub(crate) fn abandoned(config: &Config) -> Vec<String> {
    let dir = config.data_dir.join(SNAPSHOTS_DIR);
    let is_abandoned = |name: &String| {
        let snapshot = dir.join(name);
        snapshot.join(TAKEN_BY).is_file() && helper::is_unlocked(&snapshot.join(MANIFEST_FILE))
    };
    let names = blocking::list_dir(&dir).unwrap_or_default().into_iter().map(|entry| entry.name);
    names.filter(is_abandoned).collect()
}

/// Stores the snapshot `name` of the node's data directory.
pub(crate) fn store_snapshot(
    config: &Config,
    store: &Store,
    name: &str,
    env: Env<'_>,
) -> Result<BackupReport, SnapshotBackupError> {
    let dir = config.data_dir.join(SNAPSHOTS_DIR).join(name);
    // The lock shows other backups that the snapshot is in use, whichever container they run in.
    let _in_use = ReadLock::take(&dir.join(MANIFEST_FILE)).map_err(|error| match error.kind() {
        ErrorKind::NotFound => SnapshotBackupError::OtherNode(config.data_dir.clone()),
        _ => error.into(),
    })?;

    // Without write access there is no marker, and an interrupted backup needs manual cleanup.
    let _ = helper::write_file(&dir.join(TAKEN_BY), format!("{}\n", std::process::id()).as_bytes());
    let about = blocking::read_file(dir.join(MANIFEST_FILE), SNAPSHOT_BYTES_MAX)?;
    let about: Manifest = serde_json::from_slice(&about)
        .map_err(|error| SnapshotBackupError::Manifest { name: name.to_owned(), source: error })?;
    let info = backup_info(config, &config.data_dir, about.begun_ns);
    Ok(m3_backup::take(store, &dir, info, &Throttle::new(config.backup.bytes_per_second), env)?)
}

pub(crate) fn backup_info(config: &Config, data_dir: &Path, taken_ns: i64) -> BackupInfo {
    let id = DirectoryId::of(data_dir, &config.host.id);
    let origin = Origin::of(&id, data_dir, &config.host.id);
    let program = env!("CARGO_PKG_VERSION").to_owned();
    let with_objects = config.backup.with_objects;
    BackupInfo {
        taken_ns,
        program,
        id,
        origin,
        with_objects,
        missing_blocks: Vec::new(),
        lacks_log: false,
    }
}

/// The time of this data directory's newest backup at the configured destination, if there is
/// one that can be read.
#[must_use]
pub(crate) fn last(config: &Config, env: Env<'_>) -> Option<i64> {
    let own = DirectoryId::read(&config.data_dir).ok()??;
    let store = Store::open(&config.backup.to, Access::Read, env).ok()?;
    let catalog = Catalog::read(&store).ok()?;
    catalog.of(&catalog.directory_of(&own)).last().map(|backup| backup.taken_ns)
}

/// Stores the snapshot `name` at the configured destination, and removes this data directory's old
/// backups there. A failure to remove them is only logged.
pub(crate) fn store_scheduled(
    config: &Config,
    name: &str,
    env: Env<'_>,
) -> Result<BackupReport, SnapshotBackupError> {
    // Links and mounts may have changed since the start.
    m3_backup::check_destination(&config.data_dir, &config.backup.to)?;

    let store = Store::open(&config.backup.to, Access::Change, env)?;
    let taken = store_snapshot(config, &store, name, env)?;
    let pruned = Catalog::read(&store).and_then(|catalog| {
        let keep = keep(&config.backup);
        let buckets = m3_backup::BucketAccess { env, configured: &config.bucket.url };
        m3_backup::prune(&store, &catalog, &taken.directory, keep, time::wall_ns(), buckets)
    });

    for line in pruned.iter().flat_map(|done| &done.claims_left) {
        tracing::warn!("{line}");
    }
    match pruned {
        Ok(done) if done.removed.is_empty() && done.notes.is_empty() => {}
        Ok(done) => {
            let removed = done.removed.join(", ");
            let notes = done.notes.join("; ");
            tracing::info!(removed, notes, "old backups are removed");
        }
        Err(error) => tracing::warn!(%error, "cannot remove old backups"),
    }
    Ok(taken)
}

/// The warnings about a new backup.
pub(crate) fn warnings(taken: &BackupReport) -> Vec<String> {
    let about = |files: &[String], what: &str| -> Vec<String> {
        files.iter().map(|file| format!("{file} {what}")).collect()
    };
    let mut lines = [
        about(&taken.repaired, "was corrupt in earlier backups, and is repaired"),
        about(&taken.corrupt, "is corrupt in the data directory, and so in the backup"),
        about(
            &taken.quarantined,
            "was quarantined by the node; an older backup may have it intact",
        ),
        taken.lost_objects.iter().map(|why| format!("{why}; the backup lacks it")).collect(),
    ]
    .concat();

    if taken.foreign_backups > 0 {
        lines.push(format!(
            "the destination has {} backups of other data directories than this one ({}). They \
             stay until m3ring backup remove removes them. {OTHER_DIRECTORIES}",
            taken.foreign_backups, taken.directory
        ));
    }
    lines
}
