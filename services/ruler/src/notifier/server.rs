//! The requests to one Alertmanager, with its credentials and redirects.

use m3_config::ruler::AlertmanagerConfig;
use m3_http::client::{ClientRequest, ClientResponse, Url, UrlError};
use m3_io::time::{self, Monotonic};
use m3_remotes::endpoint::{Endpoint, EndpointError, error_message};
use m3_remotes::{CredentialsError, prepare_credentials};
use m3_scrape::{REDIRECTS_MAX, Redirects, Token, TokenError};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("no response in {0:?}")]
    Timeout(Duration),
    #[error("status {status}: {text}")]
    Status { status: u16, text: String },
    #[error("stopped after {REDIRECTS_MAX} redirects")]
    Redirects,
    #[error("a redirect has an invalid URL: {0}")]
    Location(#[from] UrlError),
    #[error("the response has over {0} bytes")]
    TooLarge(usize),
    #[error("invalid response: {0}")]
    Json(#[from] serde_json::Error),
}

pub(super) struct Server {
    config: AlertmanagerConfig,
    url: Url,
    endpoint: Endpoint,
    token: Option<Token>,
}

fn endpoint_of(config: &AlertmanagerConfig, url: &Url, has_credentials: bool) -> Endpoint {
    let own = config.connection();
    let mut connection = if has_credentials { own } else { own.without_credentials() };
    connection.proxies.extend(config.proxy_of(url).map(|proxy| (url.clone(), proxy.clone())));
    Endpoint::new(std::slice::from_ref(url), &connection)
}

impl Server {
    pub(super) fn new(url: &Url, config: &AlertmanagerConfig) -> Self {
        Self {
            config: config.clone(),
            url: url.clone(),
            endpoint: endpoint_of(config, url, true),
            token: config.oauth2().map(Token::new),
        }
    }

    /// Reads and caches the secret and certificate files that requests to this Alertmanager need.
    pub(super) async fn prepare(&self) -> Result<(), CredentialsError> {
        if let Some(oauth2) = self.config.oauth2() {
            prepare_credentials(&oauth2.client.connection).await?;
        }
        prepare_credentials(&self.config.connection()).await
    }

    /// Sends `request`, following redirects, and calls `read` with the response if its status is
    /// 2xx.
    pub(super) async fn send<T>(
        &self,
        mut request: ClientRequest<'_>,
        read: impl AsyncFnOnce(&mut ClientResponse<'_>) -> Result<T, SendError>,
    ) -> Result<T, SendError> {
        let deadline = time::now().plus(self.config.timeout);
        let mut redirects = Redirects::new(&self.url);
        let mut moved = None;

        for _ in 0..REDIRECTS_MAX {
            let endpoint = moved.as_ref().unwrap_or(&self.endpoint);
            let token = self.token.as_ref().filter(|_| redirects.is_trusted());
            let mut response = Box::pin(send_once(endpoint, token, request, deadline)).await?;

            let status = response.head.status;
            if (200..300).contains(&status) {
                return read(&mut response).await;
            }
            // Only 307 and 308 are followed. Other redirects drop the request's body, and so the
            // alerts.
            let keeps_body = matches!(status, 307 | 308) && self.config.follows_redirects();
            if !keeps_body || !redirects.follow(&response.head)? {
                return Err(SendError::Status { status, text: error_message(&mut response).await });
            }

            drop(response);
            moved = Some(endpoint_of(&self.config, redirects.url(), redirects.is_trusted()));
            request.path = "";
        }
        Err(SendError::Redirects)
    }
}

async fn send_once<'a>(
    endpoint: &'a Endpoint,
    token: Option<&Token>,
    request: ClientRequest<'_>,
    deadline: Monotonic,
) -> Result<ClientResponse<'a>, SendError> {
    let Some(token) = token else { return Ok(endpoint.send(request, deadline).await?) };
    let send_with = async |header: &str| {
        let headers = &[request.headers, &[("Authorization", header)]].concat();
        endpoint.send(ClientRequest { headers, ..request }, deadline).await
    };

    let header = token.header().await?;
    let response = send_with(&header).await?;
    if matches!(response.head.status, 401 | 403)
        && let Some(other) = token.instead_of(&header).await
    {
        drop(response);
        return Ok(send_with(&other).await?);
    }
    Ok(response)
}
