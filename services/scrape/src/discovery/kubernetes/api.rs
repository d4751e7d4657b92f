//! The requests of one watch to its API server.

use super::watch::{LIST_TIMEOUT, PAGES_MAX, WATCHES_MAX};
use crate::environment::Environment;
use crate::error::TokenError;
use crate::token::Token;
use m3_config::scrape::kubernetes::{Access, ApiServer, read_kubeconfig};
use m3_config::{ConfigError, read_file};
use m3_http::client::{ClientRequest, ClientResponse};
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::time::{self, Monotonic};
use m3_kubernetes::{Batch, Reader, ResponseError, Status};
use m3_remotes::endpoint::{Endpoint, EndpointError, EndpointFactory, short_body};
use std::path::Path;
use std::time::Duration;

/// The timeout of a request, including its whole response. Watch requests ask the server to end
/// them sooner than this.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error(
        "the node does not run in a pod, since KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT \
         are not set: give an api_server or a kubeconfig_file"
    )]
    NotInCluster,
    #[error("{0}")]
    Kubeconfig(String),
    #[error(transparent)]
    Request(#[from] EndpointError),
    #[error(transparent)]
    OAuth2(#[from] TokenError),
    #[error("status {}: {:.300}", .status.code, .status.message)]
    Rejected { status: Status, retry_after: Duration },
    #[error(transparent)]
    Response(ResponseError),
    #[error("no complete response within {REQUEST_TIMEOUT:?}")]
    Timeout,
    #[error("the server has ended the watch at once")]
    Ended,
    #[error(
        "the list does not end within {PAGES_MAX} pages and {LIST_TIMEOUT:?}, or repeats a page"
    )]
    Endless,
    #[error(
        "the objects need more than {} MiB, which is a tenth of memory.limit: raise that, or \
         narrow the discoveries with namespaces and selectors", .0 >> 20
    )]
    NoMemory(usize),
    #[error(
        "the discoveries with selectors or servers of their own outside operator.trustedNamespaces \
         need more than {} MiB: raise memory.limit, or narrow them", .0 >> 20
    )]
    NoMemoryForUntrusted(usize),
    #[error("the node has {WATCHES_MAX} watches: let the jobs discover in all namespaces at once")]
    TooManyWatches,
}

impl From<ResponseError> for ApiError {
    fn from(error: ResponseError) -> Self {
        match error {
            ResponseError::Status(status) => Self::Rejected { status, retry_after: Duration::ZERO },
            other => Self::Response(other),
        }
    }
}

impl ApiError {
    pub(super) const fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected { status, .. } => Some(status.code),
            _ => None,
        }
    }

    /// Whether the error is likely to go away by itself, as during a restart of the API server.
    pub(super) const fn is_transient(&self) -> bool {
        matches!(self.status(), Some(401 | 408 | 410 | 429 | 500..))
            || matches!(
                self,
                Self::Request(EndpointError::Client(_))
                    | Self::OAuth2(_)
                    | Self::Timeout
                    | Self::Ended
            )
    }
}

/// Reads a kubeconfig file. Blocks.
fn load_kubeconfig(path: &Path) -> Result<Access, ConfigError> {
    let text = read_file(path).map_err(|reason| ConfigError::Read { file: path.into(), reason })?;
    read_kubeconfig(path, &text, &|name| std::env::var(name).ok())
}

/// Validates a kubeconfig file. Blocks.
pub fn check_kubeconfig(path: &Path) -> Result<(), ConfigError> {
    load_kubeconfig(path).map(drop)
}

/// A connection to an API server.
pub(super) struct Api {
    endpoint: Endpoint,
    token: Option<Token>,
}

impl Api {
    /// Prepares a connection. Each call reads the kubeconfig file again, so a new token in that
    /// file takes effect when the watch reconnects after a rejection.
    pub(super) async fn new(server: &ApiServer) -> Result<Self, ApiError> {
        let Access { url, client } = match server {
            ApiServer::Given(access) => (**access).clone(),
            ApiServer::InCluster => Access::in_cluster(&|name| std::env::var(name).ok())
                .ok_or(ApiError::NotInCluster)?,
            ApiServer::Kubeconfig(path) => {
                let subject = path.display().to_string();
                let path = path.clone();
                let load = move || load_kubeconfig(&path).map_err(|error| error.to_string());
                let loaded = external::run(&subject, FILE_TIMEOUT, load).await;
                loaded.map_err(|error| error.to_string()).flatten().map_err(ApiError::Kubeconfig)?
            }
        };

        let endpoints = EndpointFactory::new(&client.connection);
        Ok(Self {
            endpoint: endpoints.endpoint(&url, client.proxy_of(&url)),
            token: client.oauth2.as_deref().map(Token::new),
        })
    }

    /// Sends a GET request, and returns the response with its body still unread if the status
    /// is 200. The caller must enforce the timeout.
    pub(super) async fn get(&self, path: &str) -> Result<ClientResponse<'_>, ApiError> {
        let deadline = time::now().plus(REQUEST_TIMEOUT);
        let mut response = match &self.token {
            None => self.send(path, None, deadline).await?,
            Some(token) => {
                let header = Box::pin(token.header()).await?;
                let response = self.send(path, Some(&header), deadline).await?;
                if response.head.status == 401 {
                    // This only fetches a new token for the next attempt. The request is not
                    // repeated here.
                    Box::pin(token.instead_of(&header)).await;
                }
                response
            }
        };
        if response.head.status == 200 {
            return Ok(response);
        }

        let seconds = response.head.headers.get("retry-after").and_then(|text| text.parse().ok());
        let retry_after = Duration::from_secs(seconds.unwrap_or(0)).min(RETRY_AFTER_MAX);
        let body = short_body(&mut response).await;
        let message = match serde_json::from_slice::<Status>(&body) {
            Ok(status) => status.message,
            Err(_) => String::from_utf8_lossy(&body).trim().to_owned(),
        };
        let status = Status { code: response.head.status, message };
        Err(ApiError::Rejected { status, retry_after })
    }

    async fn send(
        &self,
        path: &str,
        authorization: Option<&str>,
        deadline: Monotonic,
    ) -> Result<ClientResponse<'_>, EndpointError> {
        let mut headers = vec![("Accept", "application/json")];
        headers.extend(authorization.map(|value| ("Authorization", value)));
        let request = ClientRequest { method: "GET", path, headers: &headers, body: &[] };
        Box::pin(self.endpoint.send(request, deadline)).await
    }
}

/// The body of a response, which is parsed on a helper thread.
pub(super) struct Body<'a> {
    response: ClientResponse<'a>,
    /// The parser. `None` while it is moved to the helper thread.
    reader: Option<Reader>,
}

impl<'a> Body<'a> {
    pub(super) const fn new(response: ClientResponse<'a>, reader: Reader) -> Self {
        Self { response, reader: Some(reader) }
    }

    /// Reads at least `bytes_min` more bytes, or up to the end of the body, and returns the objects
    /// that they complete. Returns `None` after the end.
    pub(super) async fn next(
        &mut self,
        env: &Environment,
        bytes_min: usize,
    ) -> Result<Option<Batch>, ApiError> {
        let mut bytes = Vec::new();
        while bytes.len() < bytes_min
            && self.response.read(&mut bytes).await.map_err(EndpointError::from)?
        {}
        if bytes.is_empty() {
            return Ok(None);
        }

        let mut reader = self.reader.take().expect("no call was interrupted");
        let (batch, reader) = env.offload(move || (reader.read(&bytes), reader)).await;
        self.reader = Some(reader);
        Ok(Some(batch?))
    }

    pub(super) fn into_reader(self) -> Reader {
        self.reader.expect("no call was interrupted")
    }
}
