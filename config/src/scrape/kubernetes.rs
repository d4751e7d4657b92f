//! Reads `kubernetes_sd_configs`.

mod kubeconfig;
#[cfg(test)]
mod tests;

pub use kubeconfig::read_kubeconfig;

use super::client::{self, HttpClient};
use crate::sites::fields::Fields;
use crate::{ClientTls, ConfigError, Connection, Login, Secret};
use m3_http::client::Url;
use m3_metric::btree;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

/// Where Kubernetes mounts the token, the certificate and the namespace of a pod.
pub const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const KEYS: &[&str] =
    &["api_server", "attach_metadata", "kubeconfig_file", "namespaces", "role", "selectors"];

/// An entry of `kubernetes_sd_configs`, for one of its namespaces.
#[derive(Clone, Debug, PartialEq)]
pub struct KubernetesConfig {
    pub server: ApiServer,
    pub role: Role,
    pub namespace: Namespace,
    pub selectors: BTreeMap<Role, Selector>,
    pub attached: Attached,
    /// Whether an object outside the trusted namespaces has chosen this discovery's API server or
    /// selectors. The discovery then needs its own copies of objects, whose memory has a lower
    /// limit.
    pub is_untrusted: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ApiServer {
    /// The API server of the cluster in whose pod the node runs.
    InCluster,
    Given(Box<Access>),
    Kubeconfig(PathBuf),
}

/// How an API server is reached.
#[derive(Clone, Debug, PartialEq)]
pub struct Access {
    pub url: Url,
    pub client: HttpClient,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Pod,
    Service,
    Endpoints,
    EndpointSlice,
    Node,
    Ingress,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Namespace {
    All,
    /// The namespace of the pod in which the node runs.
    Own,
    Named(String),
}

/// A label selector and a field selector. The API server validates and applies both. An empty
/// selector matches all objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    pub label: String,
    pub field: String,
}

/// The keys of `attach_metadata`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attached {
    pub node: bool,
    pub namespace: bool,
    pub deployment: bool,
    pub job: bool,
    pub cronjob: bool,
}

impl Role {
    const ALL: [Self; 6] =
        [Self::Pod, Self::Service, Self::Endpoints, Self::EndpointSlice, Self::Node, Self::Ingress];

    const fn name(self) -> &'static str {
        match self {
            Self::Pod => "pod",
            Self::Service => "service",
            Self::Endpoints => "endpoints",
            Self::EndpointSlice => "endpointslice",
            Self::Node => "node",
            Self::Ingress => "ingress",
        }
    }

    /// The roles that the `selectors` of a discovery with this role may name.
    fn selectable(self) -> Vec<Self> {
        match self {
            Self::Pod => vec![Self::Pod, Self::Node],
            Self::Endpoints | Self::EndpointSlice => vec![Self::Pod, Self::Service, self],
            Self::Service | Self::Node | Self::Ingress => vec![self],
        }
    }

    fn read(fields: &Fields<'_>, allowed: &[Self]) -> Result<Self, ConfigError> {
        let names = Vec::from_iter(allowed.iter().map(|role| role.name())).join(", ");
        let find = |word: &str| allowed.iter().copied().find(|role| role.name() == word);
        let role = fields.parsed("role", &format!("one of {names}"), find)?;
        role.ok_or_else(|| fields.error("", format!("it needs a role, one of {names}")))
    }
}

impl Access {
    /// Access to the API server from inside a pod. `None` if the environment variables that name
    /// the server are not set.
    #[must_use]
    pub fn in_cluster(env: m3_s3::Env<'_>) -> Option<Self> {
        let host = env("KUBERNETES_SERVICE_HOST")?;
        let port = env("KUBERNETES_SERVICE_PORT")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };

        let file = |name| Secret::File(Path::new(SERVICE_ACCOUNT).join(name));
        let connection = Connection {
            login: Some(Login::Bearer(file("token"))),
            tls: ClientTls { ca: Some(file("ca.crt")), ..ClientTls::default() },
            is_of_prometheus: true,
            ..Connection::default()
        };
        Some(Self {
            url: format!("https://{host}:{port}").parse().ok()?,
            client: HttpClient::direct(connection),
        })
    }
}

impl fmt::Display for ApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InCluster => f.write_str("the cluster's API server"),
            Self::Given(access) => write!(f, "the API server {}", access.url),
            Self::Kubeconfig(path) => write!(f, "the API server of {}", path.display()),
        }
    }
}

/// Reads one entry of `kubernetes_sd_configs`, and returns a separate discovery for each of its
/// namespaces, so that a missing permission in one namespace does not stop the others.
pub(super) fn read(
    fields: &Fields<'_>,
    env: m3_s3::Env<'_>,
) -> Result<Vec<KubernetesConfig>, ConfigError> {
    fields.check_keys(&[KEYS, client::KEYS].concat(), false)?;
    let role = Role::read(fields, &Role::ALL)?;
    let server = read_server(fields, env)?;
    let selectors = read_selectors(fields, role)?;
    let attached = read_attached(fields, role)?;

    let mut namespaces = read_namespaces(fields, &server)?;
    if role == Role::Node || namespaces.is_empty() || namespaces.contains(&Namespace::All) {
        namespaces = BTreeSet::from([Namespace::All]);
    }

    let config = |namespace| KubernetesConfig {
        server: server.clone(),
        role,
        namespace,
        selectors: selectors.clone(),
        attached,
        is_untrusted: false,
    };
    Ok(namespaces.into_iter().map(config).collect())
}

fn read_server(fields: &Fields<'_>, env: m3_s3::Env<'_>) -> Result<ApiServer, ConfigError> {
    let client = HttpClient::read(fields, env)?;
    let kubeconfig = fields.file("kubeconfig_file")?;
    let Some(address) = fields.text("api_server")? else {
        let plain = Connection { is_of_prometheus: true, ..Connection::default() };
        if client != HttpClient::direct(plain) {
            return Err(fields.error("", "credentials, tls_config and proxies need an api_server"));
        }
        return Ok(kubeconfig.map_or(ApiServer::InCluster, ApiServer::Kubeconfig));
    };

    if kubeconfig.is_some() {
        return Err(fields.error("api_server", "give either this or kubeconfig_file"));
    }
    let url = url_of(address, false).map_err(|why| fields.error("api_server", why))?;
    Ok(ApiServer::Given(Box::new(Access { url, client })))
}

/// Like Kubernetes' own clients, this accepts an address without a scheme.
fn url_of(address: &str, is_tls_by_default: bool) -> Result<Url, String> {
    let default = if is_tls_by_default { "https://" } else { "http://" };
    let scheme = if address.contains("://") { "" } else { default };
    format!("{scheme}{address}").parse::<Url>().map_err(|why| why.to_string())
}

fn read_namespaces(
    fields: &Fields<'_>,
    server: &ApiServer,
) -> Result<BTreeSet<Namespace>, ConfigError> {
    let Some(section) = fields.section("namespaces", &["names", "own_namespace"])? else {
        return Ok(BTreeSet::new());
    };

    let named =
        |name: String| if name.is_empty() { Namespace::All } else { Namespace::Named(name) };
    let mut all = btree::set(section.texts("names")?.into_iter().map(named));
    if section.flag("own_namespace")? {
        if *server != ApiServer::InCluster {
            let words = "it is the pod's namespace, so remove api_server and kubeconfig_file";
            return Err(section.error("own_namespace", words));
        }
        all.insert(Namespace::Own);
    }
    Ok(all)
}

fn read_selectors(
    fields: &Fields<'_>,
    role: Role,
) -> Result<BTreeMap<Role, Selector>, ConfigError> {
    let mut all = BTreeMap::new();
    for item in fields.items("selectors")? {
        item.check_keys(&["role", "label", "field"], false)?;
        let selector = Selector {
            label: item.text("label")?.unwrap_or_default().to_owned(),
            field: item.text("field")?.unwrap_or_default().to_owned(),
        };
        if all.insert(Role::read(&item, &role.selectable())?, selector).is_some() {
            return Err(item.error("role", "another selector has it: join both with a comma"));
        }
    }
    Ok(all)
}

/// Reads `attach_metadata`. As in Prometheus, keys that do not apply to the discovery's `role` are
/// ignored.
fn read_attached(fields: &Fields<'_>, role: Role) -> Result<Attached, ConfigError> {
    let keys = ["node", "namespace", "deployment", "job", "cronjob"];
    let Some(section) = fields.section("attach_metadata", &keys)? else {
        return Ok(Attached::default());
    };

    let has_pods = matches!(role, Role::Pod | Role::Endpoints | Role::EndpointSlice);
    Ok(Attached {
        node: section.flag("node")? && has_pods,
        namespace: section.flag("namespace")? && role != Role::Node,
        deployment: section.flag("deployment")? && has_pods,
        job: section.flag("job")? && has_pods,
        cronjob: section.flag("cronjob")? && has_pods,
    })
}
