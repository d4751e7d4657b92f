//! The file with the tenants' overrides (`tenants.file`): read at the start, reloaded while the
//! node runs, and shared with the cluster through etcd, like the rules in a configuration.
//!
//! The node's local store keeps the last valid contents of the file. So a node starts although its
//! file has become invalid, and a restart with an unchanged file does not replace newer limits from
//! another node.

use super::ControlPlane;
use super::offline::lacks_key;
use m3_cluster::Kv;
use m3_cluster::tenants::{Overrides, Tenancy};
use m3_config::tenants::{OverridesFile, TenantsConfig};
use m3_config::watch::{Rejection, WatchedFile, poll_file};
use m3_config::{Config, ConfigError, FILE_BYTES_MAX};
use m3_io::mesh::Port;
use m3_io::{Gate, blocking, external, run_blocking};
use m3_state::message::NodeMessage;
use m3_status::problems::{Problems, Topic};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::cell::Cell;
use std::path::{Path, PathBuf};

/// The key of the [`LastValid`] file.
const LAST_VALID_KEY: &str = "_m3ring/tenant-overrides";
/// The most bytes of the limits as JSON, which must fit into one request to etcd.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// A problem is reported if the node's file is not in force for more polls than this. A shorter
/// difference is normal while a new file is rolled out.
const DIFFERING_POLLS_MAX: u32 = 3;

/// Why the overrides file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OverridesError {
    #[error("tenants.file: {0}")]
    Io(#[from] std::io::Error),
    #[error("{} is not UTF-8: {source}", .path.display())]
    NotUtf8 { path: PathBuf, source: std::str::Utf8Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{} is empty; to remove all limits, write {{}} into it", .0.display())]
    Empty(PathBuf),
    #[error(
        "the limits in tenants.file take {0} bytes without aliases, and {DOCUMENT_BYTES_MAX} are \
         allowed: move common values to defaults"
    )]
    TooLarge(usize),
    #[error(transparent)]
    Kv(#[from] m3_cluster::Error),
}

impl OverridesError {
    /// Whether this error would prevent a node on `data_dir` from starting: the file is not merely
    /// empty, and the node has no earlier valid file. May be called while the node runs.
    pub(crate) fn prevents_start(&self, data_dir: &Path) -> bool {
        !matches!(self, Self::Empty(_)) && lacks_key(data_dir, LAST_VALID_KEY)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LastValid {
    file: Overrides,
    /// Whether the node has already published this file to its cluster, or need not publish it.
    is_shared: bool,
}

/// The state of the node's file.
pub(super) struct TenantsFile {
    config: TenantsConfig,
    watched: WatchedFile<Vec<u8>>,
    is_bad: Cell<bool>,
    /// [`LastValid::is_shared`] as it is stored; `None` if the file is not stored yet.
    is_saved_as_shared: Cell<Option<bool>>,
}

impl TenantsFile {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            config: config.tenants.clone(),
            watched: WatchedFile::default(),
            is_bad: Cell::default(),
            is_saved_as_shared: Cell::default(),
        }
    }
}

fn parse(path: &Path, bytes: &[u8]) -> Result<OverridesFile, OverridesError> {
    let not_utf8 = |source| OverridesError::NotUtf8 { path: path.to_owned(), source };
    let file = OverridesFile::parse(path, std::str::from_utf8(bytes).map_err(not_utf8)?)?;

    if file.content.is_none() {
        return Err(OverridesError::Empty(path.to_owned()));
    }
    match json!(file.content).to_string().len() {
        ..=DOCUMENT_BYTES_MAX => Ok(file),
        bytes => Err(OverridesError::TooLarge(bytes)),
    }
}

fn ignored_keys_line(file: &OverridesFile) -> Option<String> {
    let keys = Vec::from_iter(file.ignored.iter().map(String::as_str)).join(", ");
    (!keys.is_empty()).then(|| format!("these keys of tenants.file have no effect: {keys}"))
}

/// Validates the `tenants.file` of `config`. Returns a line that lists the file's keys that have no
/// effect, if there are any.
pub(crate) fn check_overrides(config: &Config) -> Result<Option<String>, OverridesError> {
    let Some(path) = &config.tenants.file else { return Ok(None) };
    let bytes = blocking::read_file(path, FILE_BYTES_MAX as u64)?;
    Ok(ignored_keys_line(&parse(path, &bytes)?))
}

impl ControlPlane {
    /// The tenants' limits in force. A node that has no tenant label configured uses the label in
    /// the cluster's shared limits, so that all replicas apply the same retention.
    pub(super) fn tenancy(&self) -> Option<Tenancy> {
        let config = &self.tenants.config;
        let mut file = self.configured.overrides.in_force().unwrap_or_default();
        if !config.label.is_empty() {
            file.label.clone_from(&config.label);
        }
        (!file.label.is_empty()).then(|| Tenancy::new(file, config.is_enforced))
    }

    /// Whether the last reload of the overrides file has failed.
    pub(in crate::node) const fn are_overrides_bad(&self) -> bool {
        self.tenants.is_bad.get()
    }

    /// Reads the overrides file at the start. An invalid or unreadable file is an error only if the
    /// node has never had a valid one. An empty file is never an error here.
    pub(super) async fn load_overrides(&self) -> Result<(), OverridesError> {
        let Some(path) = &self.tenants.config.file else { return Ok(()) };
        let stored = self.kv.get(LAST_VALID_KEY).await?;
        let last = stored.and_then(|one| serde_json::from_slice::<LastValid>(&one.value).ok());
        if let Some(LastValid { file, is_shared }) = &last {
            self.configured.overrides.own.replace(Some(json!(file)));
            self.configured.overrides.is_shared.set(*is_shared);
            self.tenants.is_saved_as_shared.set(Some(*is_shared));
        }

        let loaded = match external::read_file(path, FILE_BYTES_MAX as u64).await {
            Ok(bytes) => self.adopt_overrides(path, bytes).await,
            Err(error) => Err(error.into()),
        };
        // The error is not logged here: the first reload reports it.
        self.tenants.is_bad.set(loaded.is_err());
        if last.is_none() && !matches!(loaded, Err(OverridesError::Empty(_))) {
            loaded?;
        }

        self.save_overrides().await;
        Ok(())
    }

    /// Parses `bytes` as the new contents of this node's overrides file. Returns whether its limits
    /// have to be applied.
    async fn adopt_overrides(&self, path: &Path, bytes: Vec<u8>) -> Result<bool, OverridesError> {
        let name = path.to_owned();
        let parsed = run_blocking(move || parse(&name, &bytes)).await?;
        if let Some(line) = ignored_keys_line(&parsed) {
            tracing::warn!("{line}");
        }

        let label = self.tenants.config.label.clone();
        let file = json!(Overrides { label, ..parsed.content.unwrap_or_default() });
        let section = &self.configured.overrides;
        // If the cluster currently uses the limits from another node's file, any edit of this
        // node's file puts this file's limits into force again, even an edit of a comment.
        let is_edited = self.tenants.watched.has_been_read();
        let is_reapplied = is_edited && section.is_overridden();
        if section.own.borrow().as_ref() == Some(&file) && !is_reapplied {
            return Ok(false);
        }

        // A node may join a cluster with an outdated file. So the first file that it ever reads is
        // treated as if it had already been published to etcd, and applies only if the cluster has
        // no limits yet.
        let is_first = section.own.replace(Some(file)).is_none() && !is_edited;
        section.is_shared.set(is_first);
        self.tenants.is_saved_as_shared.set(None);
        tracing::info!(file = %path.display(), "read the limits of tenants");
        Ok(true)
    }

    /// Saves the last valid contents of the tenants' overrides file in the node's local store, if
    /// they have changed. After an error the next reload tries again.
    async fn save_overrides(&self) {
        let section = &self.configured.overrides;
        let is_shared = section.is_shared.get();
        if self.tenants.is_saved_as_shared.get() == Some(is_shared) {
            return;
        }

        let Some(own) = section.own.borrow().clone() else { return };
        let file = Overrides::deserialize(own).expect("the node has a valid file");
        let document = json!(LastValid { file, is_shared }).to_string();
        if self.kv.set(LAST_VALID_KEY, document.into_bytes()).await.is_ok() {
            self.tenants.is_saved_as_shared.set(Some(is_shared));
        }
    }

    async fn reload_overrides(&self, path: &Path, port: &Port<NodeMessage>) -> Result<(), String> {
        let read = async || {
            let bytes = external::read_file(path, FILE_BYTES_MAX as u64).await;
            bytes.map_err(|error| OverridesError::from(error).to_string())
        };

        let apply = async |bytes: &Vec<u8>| {
            let adopted = self.adopt_overrides(path, bytes.clone()).await;
            // Only a standalone node applies the limits directly. In a cluster they are published
            // to etcd, and all nodes, this one too, adopt them from there.
            if self.cluster_store.is_none() {
                let _turn = self.turn.acquire(1).await;
                self.is_behind.update(|is_behind| is_behind || matches!(adopted, Ok(true)));
                self.follow(port).await.map_err(|error| Rejection::Transient(error.to_string()))?;
            }
            adopted.map(drop).map_err(|error| Rejection::Invalid(error.to_string()))
        };
        self.tenants.watched.reload(read, apply).await
    }

    /// Keeps reloading the overrides file until `stop` closes. Reports a problem while the file is
    /// not in force.
    pub(in crate::node) async fn watch_overrides(
        &self,
        port: &Port<NodeMessage>,
        problems: &Problems,
        stop: &Gate,
    ) {
        let Some(path) = &self.tenants.config.file else { return };
        let section = &self.configured.overrides;
        let node = &self.admin.host_id;
        let mut differing_polls = 0;

        let reload = async || {
            let result = self.reload_overrides(path, port).await;
            self.tenants.is_bad.set(result.is_err());
            self.save_overrides().await;

            differing_polls = if section.is_overridden() { differing_polls + 1 } else { 0 };
            let why = match &result {
                Err(error) => Some(error.as_str()),
                Ok(()) if differing_polls <= DIFFERING_POLLS_MAX => None,
                Ok(()) if section.is_shared.get() => {
                    Some("another node has a newer one. Copy that, or edit this one to apply it")
                }
                Ok(()) => Some("it cannot be written to etcd"),
            };
            let problem = |why| {
                format!("node {node} does not use its tenants.file, and keeps the limits: {why}")
            };
            problems.set(Topic::Tenants, &format!("file of {node}"), why.map(problem));
            result
        };
        poll_file(path, stop, reload, async |_| {}).await;
    }
}
