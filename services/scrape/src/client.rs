//! The HTTP client of a scrape job or a discovery, with redirects and OAuth 2.0.
//!
//! Always holds: after a redirect to another host or from HTTPS to HTTP, requests carry no
//! credentials and no secret headers. The caller must enforce the timeout.

use crate::error::ScrapeError;
use crate::memory::Allowance;
use crate::redirects::{REDIRECTS_MAX, Redirects};
use crate::token::Token;
use m3_config::scrape::HttpClient;
use m3_http::client::{ClientRequest, ClientResponse, Url};
use m3_io::time::{self, Monotonic};
use m3_io::yield_now;
use m3_remotes::endpoint::{Endpoint, EndpointError, EndpointFactory, short_body};
use std::time::Duration;

/// To how many servers one target keeps a connection: its own server, and one that it redirects to.
const SERVERS_KEPT_MAX: usize = 2;
/// How long the body of a redirect or an error is awaited, so that its connection can be reused.
const UNUSED_BODY_WAIT: Duration = Duration::from_millis(100);
/// The bytes that are decompressed between two yields.
const BYTES_AT_ONCE: usize = 512 << 10;
/// Once a body exceeds this size, its buffer grows to the body size limit at once, so that it is
/// not copied again. That is cheap, because untouched pages take no physical memory.
const LARGE_BYTES: usize = 4 << 20;

pub(crate) struct Client {
    config: HttpClient,
    endpoints: EndpointFactory,
    /// Makes endpoints without credentials, for redirects to untrusted URLs.
    anonymous: EndpointFactory,
    token: Option<Token>,
}

/// The connections of one target or discovery, from one request to the next.
#[derive(Default)]
pub(crate) struct Connections {
    /// Each endpoint, and whether its requests carry credentials. The first is the target's own
    /// server.
    endpoints: Vec<(Endpoint, bool)>,
}

pub(crate) struct Request<'a> {
    pub url: &'a Url,
    pub headers: &'a [(&'a str, &'a str)],
    pub deadline: Monotonic,
    pub usual_bytes: usize,
    /// The size in bytes at which a body is rejected, and the name of that limit for the error
    /// message.
    pub limit: (usize, &'static str),
}

pub(crate) struct Page {
    pub content_type: String,
    pub body: Vec<u8>,
}

impl Client {
    pub(crate) fn new(config: &HttpClient) -> Self {
        Self {
            config: config.clone(),
            endpoints: EndpointFactory::new(&config.connection),
            anonymous: EndpointFactory::new(&config.connection.without_credentials()),
            token: config.oauth2.as_deref().map(Token::new),
        }
    }

    /// Sends a GET request and reads the response, following redirects. If the server rejects an
    /// OAuth 2.0 token, it retries once with a new one. `connections` must not be used with another
    /// client.
    pub(crate) async fn get(
        &self,
        connections: &mut Connections,
        request: &Request<'_>,
        memory: &mut Allowance,
    ) -> Result<Page, ScrapeError> {
        let Some(token) = &self.token else {
            return self.follow(connections, request, None, memory).await;
        };

        let with_token = async {
            let header = token.header().await?;
            let page = self.follow(connections, request, Some(&header), memory).await;
            if matches!(page, Err(ScrapeError::Status(401 | 403)))
                && let Some(other) = token.instead_of(&header).await
            {
                return self.follow(connections, request, Some(&other), memory).await;
            }
            page
        };
        Box::pin(with_token).await
    }

    /// Sends the request, and follows its redirects.
    async fn follow(
        &self,
        connections: &mut Connections,
        request: &Request<'_>,
        token: Option<&str>,
        memory: &mut Allowance,
    ) -> Result<Page, ScrapeError> {
        let mut redirects = Redirects::new(request.url);
        for _ in 0..REDIRECTS_MAX {
            let is_trusted = redirects.is_trusted();
            let endpoint = self.endpoint(connections, redirects.url(), is_trusted);
            let mut headers = request.headers.to_vec();
            headers.extend(token.filter(|_| is_trusted).map(|value| ("Authorization", value)));

            let path = &redirects.url().path_and_query();
            let get = ClientRequest { method: "GET", path, headers: &headers, body: &[] };
            let mut response = endpoint.send(get, request.deadline).await?;
            let status = response.head.status;
            if status == 200 {
                return read_page(&mut response, request, memory).await;
            }

            let _ = Box::pin(time::timeout(UNUSED_BODY_WAIT, short_body(&mut response))).await;
            if !self.config.follows_redirects || !redirects.follow(&response.head)? {
                return Err(self.rejection(status, &redirects));
            }
        }
        Err(ScrapeError::Redirects(REDIRECTS_MAX))
    }

    fn endpoint<'a>(
        &self,
        connections: &'a mut Connections,
        url: &Url,
        is_trusted: bool,
    ) -> &'a Endpoint {
        let kept = &mut connections.endpoints;
        let fits = |(endpoint, has_credentials): &(Endpoint, bool)| {
            *has_credentials == is_trusted && endpoint.url().has_origin_of(url)
        };
        if let Some(index) = kept.iter().position(fits) {
            return &kept[index].0;
        }

        let factory = if is_trusted { &self.endpoints } else { &self.anonymous };
        kept.truncate(SERVERS_KEPT_MAX - 1);
        kept.reserve_exact(1);
        kept.push((factory.endpoint(&url.origin(), self.config.proxy_of(url)), is_trusted));
        &kept[kept.len() - 1].0
    }

    fn rejection(&self, status: u16, redirects: &Redirects<'_>) -> ScrapeError {
        match status {
            401 | 403 if !redirects.is_trusted() => ScrapeError::Anonymous {
                status,
                url: format!("{:.200}", redirects.url().to_string()),
            },
            502..=504 if self.config.proxy_of(redirects.url()).is_some() => {
                ScrapeError::Proxy(status)
            }
            _ => ScrapeError::Status(status),
        }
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
