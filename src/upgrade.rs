//! Keeps an upgrade from cutting senders off unnoticed.
//!
//! Up to release 0.4.0, a node without addresses listened on all interfaces, and took writes
//! whatever its flags were. A node with a data directory of that time does not start on the
//! narrower defaults, since its senders would lose their samples. Its owner has to choose.

use crate::data_dir;
use m3_config::{Config, ListenerKind, prometheus};
use m3_io::helper;
use std::path::{Path, PathBuf};

/// An empty file in a data directory that was never served with the earlier defaults. All releases
/// ignore names that begin with a dot.
const MARKER: &str = ".safe-defaults";

#[derive(Debug, thiserror::Error)]
#[error(
    "{} is from a release that by default {}",
    .dir.display(),
    Vec::from_iter(.changes.iter().map(ToString::to_string)).join(". It also ")
)]
pub(crate) struct UpgradeError {
    dir: PathBuf,
    changes: Vec<ChangedDefault>,
}

#[derive(Debug, thiserror::Error)]
enum ChangedDefault {
    #[error(
        "listened on all interfaces, and this one would accept only local clients. To keep the \
         access as it was, add: {0} --web.enable-admin-api. Leave out --web.enable-admin-api \
         unless other machines must delete and administer without credentials. If all clients are \
         on this machine, give the address 127.0.0.1 instead"
    )]
    Api(String),
    #[error(
        "took Carbon's samples on all interfaces, and this one would take them only on the API's \
         host. To keep that, add to the configuration: coordinator: {{carbon: {{ingester: \
         {{listenAddress: 0.0.0.0:7204}}}}}}"
    )]
    Carbon,
    #[error(
        "accepted writes, and with --config.file this one rejects them as Prometheus does. If \
         something sends samples, add: {0}. Otherwise add: {refusal}. Remote reloads need \
         --web.enable-lifecycle",
        refusal = .0.replace("--web.", "--no-web.")
    )]
    Receivers(String),
}

/// Fails if the data directory is from an earlier release, and a changed default could cut off a
/// sender.
pub(crate) fn check(config: &Config) -> Result<(), UpgradeError> {
    let dir = &config.data_dir;
    let changes = changed_defaults(config);
    if changes.is_empty() || !data_dir::has_node_data(dir) || is_marked(dir) {
        return Ok(());
    }
    Err(UpgradeError { dir: dir.clone(), changes })
}

fn changed_defaults(config: &Config) -> Vec<ChangedDefault> {
    let mut changes = Vec::new();
    let is_api_narrower = config.has_default_address(ListenerKind::API);
    let is_carbon_narrower = config.has_default_address(ListenerKind::Carbon)
        && config.carbon.listen.is_some_and(|addr| !addr.ip().is_unspecified());
    if is_api_narrower {
        changes.push(ChangedDefault::Api(config.how_to_open_api()));
    } else if is_carbon_narrower {
        changes.push(ChangedDefault::Carbon);
    }

    // A local sender may still write, unless it logs in.
    let may_have_senders = is_api_narrower
        || config.web_config_file.is_some()
        || config.api_addresses().any(|addr| !addr.ip().is_loopback());
    let omitted = prometheus::omitted_receivers(config);
    if may_have_senders && !omitted.is_empty() {
        changes.push(ChangedDefault::Receivers(omitted.join(" ")));
    }
    changes
}

fn is_marked(dir: &Path) -> bool {
    helper::metadata(&dir.join(MARKER)).is_ok()
}

/// Records that this release has created or restored the data directory.
pub(crate) fn mark_as_new(dir: &Path) {
    let marked = helper::write_file(&dir.join(MARKER), b"").and_then(|()| helper::sync_dir(dir));
    if let Err(error) = marked {
        tracing::warn!(%error, "a later start will need a listen address");
    }
}
