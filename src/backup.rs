//! `m3ring backup` and `m3ring restore`: the commands, and backups that the node makes itself.
//!
//! A running node is asked for a snapshot, which is stored and removed again. The directory of one
//! that is stopped is stored as it is, under its lock. The crate `m3_backup` does the work; here is
//! what needs to know a node.

mod part;

use crate::config::{BackupAction, BackupConfig, Config};
use crate::health;
use m3_backup::node::{Login, Node};
use m3_backup::{Access, BackupError, Keep, Moment, Pace, Store, TAKEN_BY, Taken};
use m3_dbnode::snapshots::{MANIFEST_FILE, Manifest, SNAPSHOTS_DIR};
use m3_io::helper::{self, NewFile};
use m3_io::{IoError, blocking, time};
use m3_metric::Timestamp;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

/// Bytes of a file with certificates, and of what a snapshot says about itself.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// What became of the backups since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct BackupStats {
    /// The moment of the last one, in nanoseconds since the epoch; 0 if there is none.
    pub last_ns: i64,
    /// Those that failed.
    pub failures: u64,
    /// Bytes that were stored.
    pub bytes: u64,
    /// How long all took.
    pub took: Duration,
}

/// Answers variables of the environment.
pub type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Does what `action` says. Returns what to show, and whether everything is in order.
///
/// # Errors
/// It could not be done.
pub fn run(
    config: &Config,
    action: &BackupAction,
    env: Env<'_>,
) -> Result<(String, bool), BackupError> {
    let open = |place: &str, access| Store::open(place, access, env);
    match action {
        BackupAction::Take(to) => {
            let taken = take(config, to, env)?;
            Ok((told(&taken, to), taken.damaged.is_empty()))
        }
        BackupAction::List(to) => Ok((list(&open(to, Access::Read)?)?, true)),
        BackupAction::Verify(to, name) => {
            let store = open(to, Access::Read)?;
            let found = m3_backup::verify(&store, name.as_deref(), &Pace::default())?;
            let mut text = String::new();
            found.damaged.iter().for_each(|line| text.push_str(&format!("{line}\n")));
            let (backups, files, bad) = (found.backups, found.files, found.damaged.len());
            let bytes = found.bytes;
            let _ = writeln!(
                text,
                "{backups} backups: {files} files with {bytes} bytes were read, {bad} are damaged"
            );
            Ok((text, bad == 0))
        }
        BackupAction::Prune(to) => {
            let store = open(to, Access::Change)?;
            let done = m3_backup::prune(&store, keep(&config.backup), time::wall_ns())?;
            let mut text = String::new();
            done.removed.iter().for_each(|name| text.push_str(&format!("removed {name}\n")));
            let (kept, files, bytes) = (done.kept, done.files, done.bytes);
            let _ =
                writeln!(text, "{kept} backups are left, {files} files ({bytes} bytes) were freed");
            Ok((text, true))
        }
        BackupAction::Restore { from, name, namespace } => {
            let store = open(from, Access::Read)?;
            let (dir, part) = (&config.data_dir, namespace.as_deref());
            let choose = |dir: &Path| part::choose(dir, part.unwrap_or_default());
            let done = m3_backup::restore(&store, name.as_deref(), dir, part, choose)?;
            let what = part.map_or_else(String::new, |part| format!("the namespace {part} of "));
            let text = format!(
                "restored {what}{} into {}: {} files, {} bytes, with all samples that were stored \
                 before {}\n",
                done.name,
                dir.display(),
                done.files,
                done.bytes,
                Timestamp(done.taken_ns)
            );
            Ok((text, true))
        }
    }
}

/// Which backups stay.
const fn keep(config: &BackupConfig) -> Keep {
    Keep { count: config.keep, age: config.keep_for }
}

/// What a person is told of a new backup.
fn told(taken: &Taken, to: &str) -> String {
    let Taken { name, files, bytes, new_files, new_bytes, damaged } = taken;
    let mut text = String::new();
    for file in damaged {
        let _ = writeln!(text, "{file} is damaged in the data directory, and so in the backup");
    }
    let _ = writeln!(
        text,
        "backup {name} in {to}: {files} files with {bytes} bytes, of which {new_files} with \
         {new_bytes} bytes are new"
    );
    text
}

fn list(store: &Store) -> Result<String, BackupError> {
    let mut text = String::new();
    let names = store.backups()?;
    for name in &names {
        let _ = match store.manifest(name) {
            Ok(manifest) => {
                let (files, bytes) = (manifest.files.len(), manifest.bytes());
                writeln!(text, "{name}  {files} files  {bytes} bytes")
            }
            Err(error) => writeln!(text, "{name}  {error}"),
        };
    }
    let _ = writeln!(text, "{} backups", names.len());
    Ok(text)
}

/// Makes a backup of the configured data directory, beside its node or without one.
fn take(config: &Config, to: &str, env: Env<'_>) -> Result<Taken, BackupError> {
    let dir = &config.data_dir;
    let is_there = blocking::list_dir(dir).is_ok_and(|entries| !entries.is_empty());
    if !is_there {
        return Err(BackupError::Wrong(format!(
            "there is nothing in {}: name the node's data directory with --data-dir",
            dir.display()
        )));
    }
    crate::data_dir::check(dir).map_err(BackupError::Wrong)?;
    check_apart(dir, to)?;
    match blocking::lock_dir(dir) {
        Ok(_lock) => {
            let store = Store::open(to, Access::Change, env)?;
            m3_backup::take(&store, dir, &moment(time::wall_ns()), &Pace::default())
        }
        Err(IoError::DirLocked { .. }) => {
            let store = Store::open(to, Access::Change, env)?;
            let node = node(config, env)?;
            helper::give_way();
            for left in abandoned(config) {
                if let Err(error) = node.remove_snapshot(&left) {
                    tracing::warn!(%error, "the snapshot of an earlier backup stays");
                }
            }
            let name = node.snapshot()?;
            let taken = store_snapshot(config, &store, &name);
            let removed = node.remove_snapshot(&name);
            let taken = taken?;
            if let Err(error) = removed {
                tracing::warn!(%error, name, "a snapshot is left in the data directory");
            }
            Ok(taken)
        }
        Err(error) => Err(BackupError::Wrong(error.to_string())),
    }
}

/// The snapshots that were made for backups which did not end. Each would keep its bytes.
#[must_use]
pub fn abandoned(config: &Config) -> Vec<String> {
    let dir = config.data_dir.join(SNAPSHOTS_DIR);
    let is_abandoned = |name: &String| {
        let Ok(by) = blocking::read_file(dir.join(name).join(TAKEN_BY), 32) else { return false };
        let by = String::from_utf8_lossy(&by).trim().to_owned();
        // This process has none yet, so one with its number is of an earlier process.
        let is_running = blocking::read_file(format!("/proc/{by}/comm"), 64).is_ok();
        by == std::process::id().to_string() || !is_running
    };
    let names = blocking::list_dir(&dir).unwrap_or_default().into_iter().map(|entry| entry.name);
    names.filter(is_abandoned).collect()
}

/// Stores the snapshot `name` of the node's data directory.
///
/// # Errors
/// As [`m3_backup::take`].
pub fn store_snapshot(config: &Config, store: &Store, name: &str) -> Result<Taken, BackupError> {
    let dir = config.data_dir.join(SNAPSHOTS_DIR).join(name);
    // Whoever may only read there has to remove it by hand if this ends early.
    let _ = NewFile::create(&dir.join(TAKEN_BY)).and_then(|mut file| {
        writeln!(file, "{}", std::process::id())?;
        file.finish()
    });
    let about = blocking::read_file(dir.join(MANIFEST_FILE), FILE_BYTES_MAX)?;
    let about: Manifest = serde_json::from_slice(&about).map_err(|error| {
        BackupError::Wrong(format!("the snapshot {name} cannot be understood: {error}"))
    })?;
    m3_backup::take(
        store,
        &dir,
        &moment(about.begun_ns),
        &Pace::new(config.backup.bytes_per_second),
    )
}

fn moment(taken_ns: i64) -> Moment {
    Moment { taken_ns, program: env!("CARGO_PKG_VERSION").to_owned() }
}

/// A backup inside the data directory would be part of the next one, and be lost with it.
fn check_apart(dir: &Path, to: &str) -> Result<(), BackupError> {
    let dir = dir.canonicalize()?;
    // Of a place that is not there yet, whatever is there above it counts.
    let to_path = std::path::absolute(to)?;
    let above = to_path.ancestors().find_map(|path| path.canonicalize().ok());
    if to.contains("://") || !above.is_some_and(|above| above.starts_with(&dir)) {
        return Ok(());
    }
    Err(BackupError::Wrong(format!(
        "{to} is inside the data directory {}: choose a place outside, best on another disk",
        dir.display()
    )))
}

/// The running node of this configuration, and who asks it.
pub(crate) fn node(config: &Config, env: Env<'_>) -> Result<Node, BackupError> {
    let env = |name: &str| env(name).filter(|value| !value.is_empty());
    let ca = env("M3RING_CA_FILE");
    let scheme = if ca.is_some() { "https" } else { "http" };
    let url = env("M3RING_URL");
    let url = url.unwrap_or_else(|| format!("{scheme}://{}", health::own(config.http_listen)));
    let ca = ca.map(|path| blocking::read_file(path, FILE_BYTES_MAX)).transpose()?;
    let login = match (env("M3RING_TOKEN"), env("M3RING_USER")) {
        (Some(token), _) => Login::Bearer(token),
        (None, Some(user)) => Login::Basic(user, env("M3RING_PASSWORD").unwrap_or_default()),
        (None, None) => Login::None,
    };
    Node::new(&url, ca.as_deref(), login)
}

/// The moment of the newest backup at the configured destination, if there is one that can be read.
#[must_use]
pub fn last(config: &BackupConfig, env: Env<'_>) -> Option<i64> {
    let store = Store::open(&config.to, Access::Read, env).ok()?;
    let newest = store.find(None).and_then(|name| store.manifest(&name));
    newest.ok().map(|manifest| manifest.taken_ns)
}

/// Stores the snapshot `name` at the configured destination, and removes old backups there.
///
/// # Errors
/// There is no new backup. That old ones cannot be removed is only logged.
pub fn store_scheduled(config: &Config, name: &str, env: Env<'_>) -> Result<Taken, BackupError> {
    let store = Store::open(&config.backup.to, Access::Change, env)?;
    let taken = store_snapshot(config, &store, name)?;
    match m3_backup::prune(&store, keep(&config.backup), time::wall_ns()) {
        Ok(done) if done.removed.is_empty() => {}
        Ok(done) => tracing::info!(removed = done.removed.join(", "), "old backups are removed"),
        Err(error) => tracing::warn!(%error, "old backups stay"),
    }
    Ok(taken)
}
