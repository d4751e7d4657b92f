//! Keeps the objects of a namespace from reading what belongs to the node or to other namespaces.
//!
//! Without this, whoever may create a ServiceMonitor could have the node's token sent to a pod.

use super::OperatorConfig;
use crate::scrape::kubernetes::ApiServer;
use crate::scrape::{Discovery, HttpClient, Job};
use std::path::{Path, PathBuf};

/// The operator names the job of an object `KIND/NAMESPACE/NAME`, sometimes with a number after it.
const KINDS: [&str; 4] = ["serviceMonitor", "podMonitor", "probe", "scrapeConfig"];
/// Each namespace of a Kubernetes discovery counts as one, since it needs connections of its own.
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

/// Checks the job of an object in a namespace that is not trusted. Other jobs are those of
/// `additionalScrapeConfigs`, which the administrator writes.
pub(super) fn restrict(job: &mut Job, config: &OperatorConfig) -> Result<(), Forbidden> {
    let mut parts = job.name.split('/');
    let Some(namespace) = parts.next().filter(|kind| KINDS.contains(kind)).and(parts.next()) else {
        return Ok(());
    };
    if config.trusted_namespaces.split(',').any(|name| [namespace, "*"].contains(&name.trim())) {
        return Ok(());
    }

    // The first discovery is the static one.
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
                // The node's token goes only to the server that has issued it.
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

/// The namespace from which the operator has copied a certificate or a key. It names the file
/// `NUMBER_NAMESPACE_NAME_KEY`, and a namespace has no underscore.
fn owner_of<'a>(path: &'a Path, config: &OperatorConfig) -> Option<&'a str> {
    let directory = path.parent()?;
    // The operator's directories may be mounted together elsewhere.
    let root = config.file.as_deref().and_then(Path::parent).and_then(Path::parent);
    if directory != Path::new(CERTIFICATES) && directory != root?.join("certs") {
        return None;
    }

    let (number, rest) = path.file_name()?.to_str()?.split_once('_')?;
    number.parse::<u8>().ok()?;
    Some(rest.split_once('_')?.0)
}
