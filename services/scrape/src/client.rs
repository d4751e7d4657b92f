//! The requests of a job or a discovery, with redirects and OAuth 2.0.
//!
//! Always holds: a redirect to another host, or from HTTPS to HTTP, gets no credentials and none of
//! the configured headers. The caller bounds the time.

use crate::error::ScrapeError;
use crate::memory::Allowance;
use crate::oauth2::Token;
use m3_config::Connection;
use m3_config::scrape::HttpClient;
use m3_http::client::{ClientRequest, ClientResponse, Url};
use m3_io::time::Monotonic;
use m3_io::yield_now;
use m3_remotes::endpoint::{Endpoint, EndpointError, EndpointFactory};

const REDIRECTS_MAX: usize = 10;
/// The bytes that are decompressed between two yields.
const BYTES_AT_ONCE: usize = 512 << 10;
/// A body beyond this gets capacity for its whole limit, so that it is not copied again. Only the
/// filled pages take memory.
const LARGE_BYTES: usize = 4 << 20;

pub(crate) struct Client {
    config: HttpClient,
    endpoints: EndpointFactory,
    /// For redirects that get no credentials.
    anonymous: EndpointFactory,
    token: Token,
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
            token: Token::new(),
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
            let renewed = Box::pin(self.token.get(oauth2, request.deadline)).await;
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
                    if status == 401 {
                        // The token may have been revoked.
                        self.token.forget();
                    }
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
