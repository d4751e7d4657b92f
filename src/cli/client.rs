//! The client by which a command reaches the running node: address, TLS and credentials.
//!
//! The node's own configuration is enough. `M3RING_*` environment variables override parts of it.

use super::commands::LISTEN;
use super::{env, health};
use m3_access::{WebError, WebFile};
use m3_client::{Login, Node, NodeRequest};
use m3_config::Config;
use m3_io::blocking;
use m3_io::net::tls::client::Client;
use m3_io::net::tls::{Options, TlsError};
use m3_s3::RequestError;
use m3_state::message::AcceptedLoss;
use m3_status::sites::Sites;
use m3_status::status::Status;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Maximum size of a file with certificates or a key.
const PEM_BYTES_MAX: u64 = 1 << 20;
/// Begins the names of the variables with the credentials for the node.
const NODE: &str = "M3RING";

#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(
        "M3RING_URL is {0:?}, expected the address of a node's HTTP API with http:// or https://, \
         as in http://db1:7201"
    )]
    BadUrl(String),
    #[error("{0}_CERT_FILE needs {0}_CA_FILE, too")]
    NoCa(&'static str),
    #[error("set both {0}_CERT_FILE and {0}_KEY_FILE, or neither")]
    IncompleteIdentity(&'static str),
    #[error("a certificate cannot be used: {0}")]
    Certificate(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the node's response is not {what}: {reason}")]
    Malformed { what: &'static str, reason: String },
    #[error(
        "the node is standalone: db.discovery names no cluster. m3ring cluster found makes it the \
         first member of one"
    )]
    Standalone,
    #[error(
        "the cluster has no aggregator tier: create one with m3ring placement init --service \
         m3aggregator"
    )]
    NoTier,
}

#[derive(Deserialize)]
struct StatusResponse<T> {
    data: T,
}

/// The `data` of a status endpoint's response.
pub(super) fn status_data<T: DeserializeOwned>(
    json: &str,
    what: &'static str,
) -> Result<T, ClientError> {
    let response: StatusResponse<T> = serde_json::from_str(json)
        .map_err(|error| ClientError::Malformed { what, reason: error.to_string() })?;
    Ok(response.data)
}

/// The status of the cluster, as `node` sees it.
pub(super) fn cluster_status(node: &Node) -> Result<Status, ClientError> {
    let json = node.read("/api/v1/status/cluster", "get the cluster's status from the node")?;
    status_data::<Option<Status>>(&json, "a cluster status")?.ok_or(ClientError::Standalone)
}

/// Has `node` give up the samples that it has lost.
pub(super) fn accept_loss(node: &Node) -> Result<AcceptedLoss, ClientError> {
    let wanted = "accept the loss";
    let request = NodeRequest::admin("POST", "/api/v1/admin/cluster/accept_loss", "", wanted);
    status_data(&node.accept(wanted, node.exchange(request)?)?, "an accepted loss")
}

/// The status of the remotes and forwarding targets of `node`.
pub(super) fn sites(node: &Node) -> Result<Sites, ClientError> {
    let json = node.read("/api/v1/status/sites", "get the status of other sites from the node")?;
    status_data(&json, "a status of sites")
}

/// An environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    env(name).filter(|value| !value.is_empty())
}

/// `M3RING_URL`, which overrides the address in the configuration.
pub(super) fn url() -> Option<String> {
    variable("M3RING_URL")
}

/// Whether both `--http.listen` and `M3RING_URL` name a node.
pub(super) fn has_two_addresses(config: &Config) -> bool {
    url().is_some() && config.flag_keys.contains(&LISTEN)
}

/// A client for the node that runs with `config`.
pub(super) fn node(config: &Config) -> Result<Node, ClientError> {
    // A user who cannot read the node's key can still connect through the environment variables.
    let file = config.web_config_file.as_deref().and_then(|path| {
        let warn =
            |error: &WebError| tracing::warn!(%error, "the node's TLS settings are not used");
        WebFile::open(path).inspect_err(warn).ok()
    });

    let rules = file.as_ref().map(WebFile::rules);
    let tls = tls_clients(NODE, rules.as_ref().and_then(|rules| rules.tls_options()))?;
    let scheme = if tls.is_empty() { "http" } else { "https" };
    if has_two_addresses(config) {
        eprintln!("m3ring: --http.listen is ignored: the command goes to the node at M3RING_URL");
    }

    let url = match url() {
        Some(url) if !Node::is_url(&url) => return Err(ClientError::BadUrl(url)),
        Some(url) => url,
        None => {
            // Only through loopback may a command administer the node without credentials.
            let mut addresses = config.api_addresses().map(health::local_address);
            let local = addresses.find(|addr| addr.ip().is_loopback());
            format!("{scheme}://{}", local.unwrap_or(config.http_listen))
        }
    };
    Ok(Node::new(&url, tls, login(NODE)))
}

/// The credentials in the variables whose names begin with `prefix`.
pub(super) fn login(prefix: &str) -> Login {
    let variable = |name: &str| variable(&format!("{prefix}_{name}"));
    match (variable("TOKEN"), variable("USER")) {
        (Some(token), _) => Login::Bearer(token),
        (None, Some(user)) => Login::Basic(user, variable("PASSWORD").unwrap_or_default()),
        (None, None) => Login::None,
    }
}

/// The ways to connect with TLS, in the order in which they are tried. The node's own certificate
/// comes last, so that it is presented only where one is required.
pub(super) fn tls_clients(
    prefix: &'static str,
    own: Option<&Options>,
) -> Result<Vec<Client>, ClientError> {
    let read = |name: &str| {
        variable(&format!("{prefix}_{name}"))
            .map(|path| blocking::read_file(path, PEM_BYTES_MAX))
            .transpose()
    };
    let ca = read("CA_FILE")?;
    let cert = read("CERT_FILE")?;
    let key = read("KEY_FILE")?;
    let signers = ca.as_deref().or(own.map(|own| &own.certificates[..]));

    let clients = match (signers, cert, key) {
        (None, None, None) => Vec::new(),
        (Some(signers), Some(cert), Some(key)) => vec![Client::trusting_as(signers, &cert, &key)],
        (Some(signers), None, None) => {
            let as_node = own.map(|own| Client::trusting_as(signers, &own.certificates, &own.key));
            std::iter::once(Client::trusting(signers)).chain(as_node).collect()
        }
        (None, Some(_), Some(_)) => return Err(ClientError::NoCa(prefix)),
        _ => return Err(ClientError::IncompleteIdentity(prefix)),
    };
    Ok(clients.into_iter().collect::<Result<_, _>>()?)
}
