//! Keeps the monitoring objects of one Kubernetes namespace from reading files that belong to the
//! node or to other namespaces.
//!
//! Without this, anyone who may create a `ServiceMonitor` could have the node's service account
//! token sent to their own pod.

use super::OperatorConfig;
use crate::scrape::kubernetes::ApiServer;
use crate::scrape::{Discovery, HttpClient, Job};
use std::path::{Path, PathBuf};

/// The operator names the job of an object `KIND/NAMESPACE/NAME`, sometimes with a number after it.
const KINDS: [&str; 4] = ["serviceMonitor", "podMonitor", "probe", "scrapeConfig"];
/// The most discoveries of a job from an untrusted namespace. A Kubernetes discovery counts once
/// for each namespace that it selects, since each needs its own connections.
const DISCOVERIES_MAX: usize = 100;
/// Where the operator expects the certificates and keys of all namespaces.
const CERTIFICATES: &str = "/etc/prometheus/certs";

#[derive(Debug, thiserror::Error)]
pub(super) enum Forbidden {
    #[error(
        "objects of the namespace {namespace} must not read {}: use a secret of that namespace, \
         or add it to operator.trustedNamespaces", .path.display()
    )]
    File { namespace: String, path: PathBuf },
    #[error(
        "objects of the namespace {0} must not read the node's environment: use proxyUrl, or add \
         it to operator.trustedNamespaces"
    )]
    Environment(String),
    #[error(
        "objects of the namespace {0} can have {DISCOVERIES_MAX} discoveries or namespaces: select \
         all namespaces, or add it to operator.trustedNamespaces"
    )]
    TooMany(String),
}

/// Restricts a job that comes from an object in an untrusted namespace, and fails if it names
/// something forbidden. Jobs whose names do not have the form `KIND/NAMESPACE/NAME` come from
/// `additionalScrapeConfigs`, which the administrator writes, and are not restricted.
pub(super) fn restrict(job: &mut Job, config: &OperatorConfig) -> Result<(), Forbidden> {
    let mut parts = job.name.split('/');
    let Some(namespace) = parts.next().filter(|kind| KINDS.contains(kind)).and(parts.next()) else {
        return Ok(());
    };
    if config.trusted_namespaces.split(',').any(|name| [namespace, "*"].contains(&name.trim())) {
        return Ok(());
    }

    // A job's first service discovery always holds its `static_configs`, and does not count against
    // the limit.
    if job.discoveries.len() > 1 + DISCOVERIES_MAX {
        return Err(Forbidden::TooMany(namespace.to_owned()));
    }

    let forbidden =
        |path: &Path| Forbidden::File { namespace: namespace.to_owned(), path: path.to_owned() };
    let mut clients = vec![&job.client];
    for discovery in &job.discoveries {
        match discovery {
            Discovery::Static(_) | Discovery::Dns(_) => {}
            Discovery::Files(pattern) => return Err(forbidden(pattern)),
            Discovery::Http { client, .. } => clients.push(client),
            Discovery::Kubernetes(kubernetes) => match &kubernetes.server {
                // Discovery in the node's own Kubernetes cluster is allowed, since the node's token
                // is sent only to the API server that has issued it.
                ApiServer::InCluster => {}
                ApiServer::Given(access) => clients.push(&access.client),
                ApiServer::Kubeconfig(path) => return Err(forbidden(path)),
            },
        }
    }

    if clients.iter().any(|client| client.reads_environment()) {
        return Err(Forbidden::Environment(namespace.to_owned()));
    }
    let mut paths = clients.into_iter().flat_map(HttpClient::paths);
    if let Some(path) = paths.find(|path| owner_of(path, config) != Some(namespace)) {
        return Err(forbidden(path));
    }

    job.may_use_sockets = false;
    for discovery in &mut job.discoveries {
        if let Discovery::Kubernetes(kubernetes) = discovery {
            kubernetes.is_untrusted =
                kubernetes.server != ApiServer::InCluster || !kubernetes.selectors.is_empty();
        }
    }
    Ok(())
}

/// The namespace from which the operator has copied the certificate or key at `path`; `None` for
/// any other file. The operator names such files `NUMBER_NAMESPACE_NAME_KEY`, and a namespace's
/// name has no underscore.
fn owner_of<'a>(path: &'a Path, config: &OperatorConfig) -> Option<&'a str> {
    let directory = path.parent()?;
    // The operator's directories may all be mounted under another root than `/etc/prometheus`.
    let root = config.file.as_deref().and_then(Path::parent).and_then(Path::parent);
    if directory != Path::new(CERTIFICATES) && directory != root?.join("certs") {
        return None;
    }

    let (number, rest) = path.file_name()?.to_str()?.split_once('_')?;
    number.parse::<u8>().ok()?;
    Some(rest.split_once('_')?.0)
}
