//! `m3ring backup` and `m3ring restore`.
//!
//! A running node creates a snapshot, which is stored and then removed. The data directory of a
//! stopped node is stored as it is, under its lock.

mod namespace;
mod report;

use super::args::{Invocation, UsageError};
use super::{Outcome, client, env, inspect, show};
use crate::backup::{abandoned, backup_info, keep, store_snapshot};
use m3_backup::origin::DirectoryId;
use m3_backup::{
    Access, BackupReport, BucketAccess, Catalog, Pruned, RestoreRequest, Store, Throttle,
};
use m3_client::Node;
use m3_config::{Config, ConfigError};
use m3_dbnode::snapshots::{MANIFEST_FILE, SNAPSHOTS_DIR};
use m3_io::blocking::LOCK_FILE;
use m3_io::helper::{self, ReadLock};
use m3_io::time;
use m3_s3::RequestError;
use serde_json::Value;
use std::error::Error;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const SNAPSHOT_ENDPOINT: &str = "/api/v1/admin/tsdb/snapshot";

#[derive(Debug, thiserror::Error)]
#[error("there is nothing in {}: name the node's data directory with --data-dir", .0.display())]
struct NoData(PathBuf);

#[derive(Debug, thiserror::Error)]
#[error(
    "{0} is no subcommand of backup, which has list, verify, prune and remove. To back up into a \
     new directory of that name, write ./{0}"
)]
struct NoSubcommand(String);

/// The subcommands, and the words that people try instead of them.
const VERBS: &str = "list verify prune remove attach check clean cleanup create delete expire \
    forget gc help info init ls make new now purge restore rm run show start status take";

/// Rejects a destination that is more likely a mistyped subcommand.
fn check_not_a_verb(to: &str) -> Result<(), NoSubcommand> {
    let is_word = to.chars().all(|c| c.is_ascii_alphabetic());
    let is_verb = VERBS.split(' ').any(|verb| verb == to)
        || m3_config::nearest(to, VERBS.split(' ').take(4)).is_some();

    if is_word && is_verb && helper::metadata(Path::new(to)).is_err() {
        return Err(NoSubcommand(to.to_owned()));
    }
    Ok(())
}

/// Loads the configuration and starts the log. Also returns the location of the backups, which is
/// the first argument of the command.
fn prepare(invocation: &Invocation) -> Result<(Config, &str), ConfigError> {
    let config = invocation.config()?;
    m3_telemetry::log::start(&config);
    Ok((config, &invocation.args[0]))
}

pub(super) fn create(invocation: &Invocation) -> Outcome {
    let (mut config, to) = prepare(invocation)?;
    check_not_a_verb(to)?;
    config.backup.with_objects |= invocation.has("with-objects");
    let (taken, missing) = take(&config, to)?;
    show(&report::taken(&taken, &missing, to))?;
    Ok(taken.is_intact() && missing.is_empty())
}

/// Loads the configuration, starts the log, and opens the backups for reading. Their location is
/// the first argument, or else `backup.to`. `command` is named in the usage error.
fn open_for_reading(
    invocation: &Invocation,
    command: &'static str,
) -> Result<(Config, Store), Box<dyn Error>> {
    let config = invocation.config()?;
    m3_telemetry::log::start(&config);

    let to = invocation.optional(0).unwrap_or(&config.backup.to);
    if to.is_empty() {
        return Err(UsageError::Arguments(command).into());
    }
    let store = Store::open(to, Access::Read, &env)?;
    Ok((config, store))
}

pub(super) fn list(invocation: &Invocation) -> Outcome {
    let (_, store) = open_for_reading(invocation, "backup list")?;
    let catalog = Catalog::read(&store)?;
    super::report(&report::list_document(&catalog), &report::list(&catalog));
    Ok(true)
}

pub(super) fn verify(invocation: &Invocation) -> Outcome {
    let (config, store) = open_for_reading(invocation, "backup verify")?;
    let name = invocation.optional(1);
    let found = m3_backup::verify(&store, name, &Throttle::default(), buckets(&config))?;
    show(&report::verified(&found))?;
    Ok(found.corrupt.is_empty())
}

pub(super) fn prune(invocation: &Invocation) -> Outcome {
    let (config, to) = prepare(invocation)?;
    let named = invocation.optional(1);
    let store = Store::open(to, Access::Remove, &env)?;
    let catalog = Catalog::read(&store)?;
    let has_data = named.is_none() && m3_backup::has_data(&config.data_dir)?;
    let own = has_data.then(|| DirectoryId::read(&config.data_dir)).transpose()?;
    let own = own.map(|own| own.map(|own| catalog.directory_of(&own)));
    let directory = catalog.directory_to_prune(named, own.as_ref().map(Option::as_deref))?;
    let keep = keep(&config.backup);
    let now_ns = time::wall_ns();
    show_pruned(&m3_backup::prune(&store, &catalog, &directory, keep, now_ns, buckets(&config))?)
}

pub(super) fn remove(invocation: &Invocation) -> Outcome {
    let (config, to) = prepare(invocation)?;
    let store = Store::open(to, Access::Remove, &env)?;
    show_pruned(&m3_backup::remove(&store, &invocation.args[1], buckets(&config))?)
}

fn buckets(config: &Config) -> BucketAccess<'_> {
    BucketAccess { env: &env, configured: &config.bucket.url }
}

fn show_pruned(done: &Pruned) -> Outcome {
    show(&report::pruned(done))?;
    Ok(done.claims_left.is_empty())
}

pub(super) fn restore(invocation: &Invocation) -> Outcome {
    let (config, from) = prepare(invocation)?;
    let store = Store::open(from, Access::Read, &env)?;
    let dir = &config.data_dir;
    let only = invocation.flag("namespace");
    m3_backup::check_apart(dir, from)?;

    let name = invocation.optional(1);
    let accepts_partial = invocation.has("partial");
    let bucket = Some(config.bucket.url.as_str()).filter(|url| !url.is_empty());
    let wanted = RestoreRequest { name, is_selective: only.is_some(), accepts_partial, bucket };
    let choose = |dir: &Path| Ok(namespace::choose(dir, only.unwrap_or_default())?);
    let restored = m3_backup::restore(&store, wanted, dir, choose, &env)?;
    crate::upgrade::mark_as_new(dir);
    show(&report::restored(&restored, dir, only))
}

/// Backs up the configured data directory, whether or not a node runs on it. Also returns
/// descriptions of the files that are missing from a stopped node's directory. For a running node
/// that list is empty, since the node marks missing files in its snapshot.
fn take(config: &Config, to: &str) -> Result<(BackupReport, Vec<String>), Box<dyn Error>> {
    let dir = &config.data_dir;
    crate::data_dir::check(dir)?;
    if !m3_backup::has_data(dir)? {
        return Err(NoData(dir.clone()).into());
    }

    m3_backup::check_destination(dir, to)?;
    let lock_file = dir.join(LOCK_FILE);
    // Creating the lock file may fail in a read-only directory. If the file is then missing, no
    // node runs there, since a node would have created it.
    let _ = helper::ensure_file(&lock_file);
    let _lock = match ReadLock::take(&lock_file) {
        Ok(None) => {
            let store = Store::open(to, Access::Change, &env)?;
            return Ok((take_running(config, &store)?, Vec::new()));
        }
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        taken => taken?,
    };

    let store = Store::open(to, Access::Change, &env)?;
    let path = dir.canonicalize()?;
    // Log this, since a backup job may by mistake still name the directory that the node was moved
    // from.
    tracing::info!("no node runs on {}: its files are backed up as they are", path.display());

    // A manual snapshot is backed up under the identity of the data directory that contains it.
    let above = path.parent().filter(|parent| parent.ends_with(SNAPSHOTS_DIR));
    let above = above.and_then(Path::parent).filter(|_| path.join(MANIFEST_FILE).is_file());
    let mut missing = inspect::missing_files(dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "it is not known whether files are missing");
        inspect::MissingFiles::default()
    });
    // The check above cannot notice that all of `commitlog/` is missing, since the list of expected
    // files is in there too. A directory with a key-value store has been used by a node, and so
    // must have a commit log.
    let has = |name: &str| helper::metadata(&dir.join(name)).is_ok();
    if has("kv/store.kv") && !has("commitlog") {
        missing.lines.push("all namespaces may lack samples: there is no commitlog/".to_owned());
        missing.includes_log = true;
    }
    let mut info = backup_info(config, above.unwrap_or(dir), time::wall_ns());
    info.missing_blocks = missing.blocks;
    info.lacks_log = missing.includes_log;

    Ok((m3_backup::take(&store, dir, info, &Throttle::default(), &env)?, missing.lines))
}

/// Requests a snapshot from the running node, and backs it up.
fn take_running(config: &Config, store: &Store) -> Result<BackupReport, Box<dyn Error>> {
    let node = client::node(config)?;
    helper::give_way();
    for left in abandoned(config) {
        if let Err(error) = remove_snapshot(&node, &left) {
            tracing::warn!(%error, "cannot remove the snapshot of an earlier backup");
        }
    }

    let name = create_snapshot(&node)?;
    let taken = store_snapshot(config, store, &name, &env);
    if let Err(error) = remove_snapshot(&node, &name) {
        tracing::warn!(%error, name, "a snapshot is left in the data directory");
    }
    Ok(taken?)
}

/// Creates a snapshot on the node and returns its name.
fn create_snapshot(node: &Node) -> Result<String, RequestError> {
    let wanted = "request a snapshot from the node";
    let response = node.call("POST", SNAPSHOT_ENDPOINT, wanted)?;

    let response: Value = serde_json::from_str(&response).unwrap_or_default();
    let name = response["data"]["name"].as_str().filter(|name| m3_backup::is_name(name));
    name.map(str::to_owned).ok_or_else(|| node.failed(wanted, "its response has no name"))
}

fn remove_snapshot(node: &Node, name: &str) -> Result<(), RequestError> {
    node.call("DELETE", &format!("{SNAPSHOT_ENDPOINT}/{name}"), "remove the snapshot").map(drop)
}
