//! The requests of a job or a discovery, with redirects and OAuth 2.0.
//!
//! Always holds: a redirect to another host, or from HTTPS to HTTP, gets no credentials and none of
//! the configured headers. The caller bounds the time.

use crate::error::ScrapeError;
use crate::memory::Allowance;
use m3_config::Connection;
use m3_config::scrape::{HttpClient, OAuth2};
use m3_http::client::{ClientRequest, ClientResponse, Url, escape};
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, yield_now};
use m3_remotes::endpoint::{Endpoint, EndpointError, EndpointFactory, short_body};
use serde_json::Value as Json;
use std::cell::RefCell;
use std::time::Duration;

const REDIRECTS_MAX: usize = 10;
/// The bytes that are decompressed between two yields.
const BYTES_AT_ONCE: usize = 512 << 10;
/// A body beyond this gets capacity for its whole limit, so that it is not copied again. Only the
/// filled pages take memory.
const LARGE_BYTES: usize = 4 << 20;
/// A token is renewed this long before it expires.
const TOKEN_MARGIN: Duration = Duration::from_secs(10);

pub(crate) struct Client {
    config: HttpClient,
    endpoints: EndpointFactory,
    /// For redirects that get no credentials.
    anonymous: EndpointFactory,
    /// The value of `Authorization`, and until when it is used.
    token: RefCell<Option<(String, Monotonic)>>,
    renewal: Semaphore,
}

pub(crate) struct Request<'a> {
    pub url: &'a Url,
    pub headers: &'a [(&'a str, &'a str)],
    pub deadline: Monotonic,
    pub usual_bytes: usize,
    /// The size at which a body is rejected, and the name of that limit.
    pub limit: (usize, &'static str),
}

pub(crate) struct Page {
    pub content_type: String,
    pub body: Vec<u8>,
}

impl Client {
    pub(crate) fn new(config: &HttpClient) -> Self {
        let anonymous = Connection { tls: config.connection.tls.clone(), ..Connection::default() };
        Self {
            config: config.clone(),
            endpoints: EndpointFactory::new(&config.connection),
            anonymous: EndpointFactory::new(&anonymous),
            token: RefCell::new(None),
            renewal: Semaphore::new(1),
        }
    }

    /// Keeps its connection from one request to the next.
    pub(crate) fn endpoint(&self, url: &Url) -> Endpoint {
        self.endpoints.endpoint(url, self.config.proxy_of(url))
    }

    /// Gets a page. `first` is the endpoint of the request's URL.
    pub(crate) async fn get(
        &self,
        first: &Endpoint,
        request: &Request<'_>,
        memory: &mut Allowance,
    ) -> Result<Page, ScrapeError> {
        let mut token = None;
        if let Some(oauth2) = &self.config.oauth2 {
            let renewed = Box::pin(self.token(oauth2, request.deadline)).await;
            token = Some(renewed.map_err(|error| ScrapeError::OAuth2(error.into()))?);
        }

        let mut redirected: Option<(Url, Endpoint)> = None;
        let mut is_trusted = true;
        for _ in 0..REDIRECTS_MAX {
            let (url, endpoint) =
                redirected.as_ref().map_or((request.url, first), |(url, to)| (url, to));
            let mut headers = request.headers.to_vec();
            headers.extend(
                token.as_deref().filter(|_| is_trusted).map(|value| ("Authorization", value)),
            );

            let get = ClientRequest { method: "GET", path: "", headers: &headers, body: &[] };
            let mut response = endpoint.send(get, request.deadline).await?;
            let next = match (response.head.status, response.head.headers.get("location")) {
                (200, _) => return read_page(&mut response, request, memory).await,
                (301..=303 | 307 | 308, Some(location)) if self.config.follows_redirects => {
                    url.join(location)?
                }
                (status, _) => {
                    // The token may have been revoked.
                    self.token.borrow_mut().take_if(|_| status == 401);
                    return Err(ScrapeError::Status(status));
                }
            };
            drop(response);

            is_trusted &= next.host() == url.host() && (next.is_tls || !url.is_tls);
            let factory = if is_trusted { &self.endpoints } else { &self.anonymous };
            let endpoint = factory.endpoint(&next, self.config.proxy_of(&next));
            redirected = Some((next, endpoint));
        }
        Err(ScrapeError::Redirects(REDIRECTS_MAX))
    }

    async fn token(&self, oauth2: &OAuth2, deadline: Monotonic) -> Result<String, ScrapeError> {
        let _turn = self.renewal.acquire(1).await;
        if let Some((token, _)) =
            self.token.borrow().as_ref().filter(|(_, until)| time::now() < *until)
        {
            return Ok(token.clone());
        }

        let pairs =
            oauth2.form.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
        let form = Vec::from_iter(pairs).join("&");
        let headers = &[
            ("Content-Type", "application/x-www-form-urlencoded"),
            ("Accept", "application/json"),
        ];
        let post = ClientRequest { method: "POST", path: "", headers, body: form.as_bytes() };
        let endpoint = Self::new(&oauth2.client).endpoint(&oauth2.token_url);
        let mut response = endpoint.send(post, deadline).await?;
        if !(200..300).contains(&response.head.status) {
            return Err(ScrapeError::Status(response.head.status));
        }

        let grant: Json =
            serde_json::from_slice(&short_body(&mut response).await).unwrap_or_default();
        let token =
            grant["access_token"].as_str().filter(|token| !token.contains(char::is_control));
        let token = format!("Bearer {}", token.ok_or(ScrapeError::NoToken)?);
        let seconds = &grant["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let valid_for =
            seconds.map_or(Duration::MAX, Duration::from_secs).saturating_sub(TOKEN_MARGIN);

        self.token.replace(Some((token.clone(), time::now().plus(valid_for))));
        Ok(token)
    }
}

async fn read_page(
    response: &mut ClientResponse<'_>,
    request: &Request<'_>,
    memory: &mut Allowance,
) -> Result<Page, ScrapeError> {
    let (limit, key) = request.limit;
    let mut body = Vec::with_capacity(request.usual_bytes + request.usual_bytes / 8);
    let mut charged = 0;

    while response.read(&mut body).await.map_err(EndpointError::from)? {
        if body.len() >= limit {
            return Err(ScrapeError::BodySize { key, limit });
        }
        memory.charge(body.len() - charged)?;

        if body.len() > LARGE_BYTES && body.capacity() - body.len() < BYTES_AT_ONCE {
            body.reserve_exact(limit + BYTES_AT_ONCE - body.len());
        }
        if body.len() / BYTES_AT_ONCE > charged / BYTES_AT_ONCE {
            yield_now().await;
        }
        charged = body.len();
    }

    let content_type = response.head.headers.get("content-type").unwrap_or_default();
    Ok(Page { content_type: format!("{content_type:.200}"), body })
}
