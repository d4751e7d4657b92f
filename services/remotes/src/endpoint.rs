//! The servers of one remote or target, with the headers and credentials of all their requests.
//!
//! Requests go to one server until it fails, and then to the next. A server that was too slow for
//! a request counts as failed, because one that hangs still accepts connections.

use super::credentials::{Credentials, CredentialsCache, CredentialsError, basic, prepare};
use m3_config::Connection;
use m3_http::client::{Client, ClientError, ClientRequest, ClientResponse, Proxy, Url};
use m3_io::net::dns;
use m3_io::time::{self, Monotonic};
use m3_io::{join_all, spawn};
use std::cell::Cell;
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

const USER_AGENT: &str = concat!("m3ring/", env!("CARGO_PKG_VERSION"));
/// How long a server may take to accept a connection, with the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection to a scrape target stays open, as in Prometheus. It is longer than
/// usual scrape intervals.
const TARGET_IDLE_MAX: Duration = Duration::from_secs(300);
/// The most bytes that are read of a body which is needed only for an error message, or not at all.
const SHORT_BODY_BYTES_MAX: usize = 16 << 10;
/// The timeout for reading a body which is needed only for an error message, or not at all.
const SHORT_BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// Characters of another server's error or warning that are passed on.
const MESSAGE_CHARS_MAX: usize = 1024;

/// Why no server has responded.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Client(#[from] ClientError),
}

pub struct Endpoint {
    /// At least one.
    servers: Vec<Client>,
    /// The index of the server that is tried first.
    preferred: Cell<usize>,
    credentials: Rc<CredentialsCache>,
}

/// Makes many endpoints with the same settings. They share one copy of the certificates.
pub struct EndpointFactory {
    plain: Rc<CredentialsCache>,
    with_tls: Rc<CredentialsCache>,
}

impl EndpointFactory {
    #[must_use]
    pub fn new(connection: &Connection) -> Self {
        let cache = |is_tls| Rc::new(CredentialsCache::new(connection.clone(), is_tls));
        Self { plain: cache(false), with_tls: cache(true) }
    }

    #[must_use]
    pub fn endpoint(&self, url: &Url, proxy: Option<&Url>) -> Endpoint {
        let is_tls = url.is_tls || proxy.is_some_and(|proxy| proxy.is_tls);
        let credentials = Rc::clone(if is_tls { &self.with_tls } else { &self.plain });
        let client = client(url, proxy, &credentials.connection).with_idle_time(TARGET_IDLE_MAX);
        Endpoint { servers: vec![client], preferred: Cell::new(0), credentials }
    }
}

fn client(url: &Url, proxy: Option<&Url>, connection: &Connection) -> Client {
    let of_url = |url: &Url| Proxy {
        url: url.clone(),
        authorization: url.login.as_deref().map(basic),
        connect_headers: connection.connect_headers.clone(),
    };
    Client::new(url.clone(), proxy.map(of_url))
}

/// Whether other credentials or certificates might have changed the result of a request.
fn may_be_rejection(sent: &Result<ClientResponse<'_>, ClientError>) -> bool {
    match sent {
        // Besides the usual 4xx, some servers react to bad credentials with a redirect to a login
        // page, or with 500.
        Ok(response) => matches!(response.head.status, 302 | 303 | 307 | 400..=404 | 500),
        // This is how TLS reports an alert or a certificate that is not trusted.
        Err(ClientError::Connect(error) | ClientError::Connection(error)) => {
            error.kind() == io::ErrorKind::InvalidData
        }
        Err(_) => false,
    }
}

/// Periodically resolves `addresses` and reads the credential files, to keep both cached. Ends when
/// the endpoint that owns `credentials` is dropped.
async fn keep_prepared(addresses: Vec<String>, credentials: Weak<CredentialsCache>) {
    while let Some(connection) = credentials.upgrade().map(|cache| cache.connection.clone()) {
        join_all(addresses.iter().map(|address| dns::prepare(address))).await;
        // An error is ignored here, since a request that needs the files reports it.
        let _ = prepare(&connection).await;
        time::sleep(dns::PREPARE_EVERY).await;
    }
}

/// A guard for one request to one server. Unless it is marked as successful, dropping it makes the
/// endpoint prefer the next server. That includes a request that is canceled by a timeout.
struct Attempt<'a> {
    endpoint: &'a Endpoint,
    server: usize,
    is_successful: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Endpoint { servers, preferred, .. } = self.endpoint;
        if self.is_successful {
            preferred.set(self.server);
        } else if preferred.get() == self.server {
            preferred.set((self.server + 1) % servers.len());
        }
    }
}

impl Endpoint {
    /// Makes a long-lived endpoint, and starts a task that resolves its host names and reads its
    /// files in advance. Its first request may come just when DNS or a mount has failed, for
    /// example to send the alert about that failure.
    pub fn new(urls: &[Url], connection: &Connection) -> Self {
        let proxies = connection.proxies.iter().map(|(_, proxy)| proxy);
        let is_tls = urls.iter().chain(proxies).any(|url| url.is_tls);
        let client = |url: &Url| {
            let proxy = connection.proxies.iter().find(|(of, _)| of == url);
            client(url, proxy.map(|(_, proxy)| proxy), connection)
        };

        let servers = Vec::from_iter(urls.iter().map(client));
        let credentials = Rc::new(CredentialsCache::new(connection.clone(), is_tls));
        let addresses = servers.iter().map(|server| server.first_hop().address().to_owned());
        spawn(keep_prepared(addresses.collect(), Rc::downgrade(&credentials)));
        Self { servers, preferred: Cell::new(0), credentials }
    }

    /// The URL of the first of this endpoint's servers.
    #[must_use]
    pub fn url(&self) -> &Url {
        self.servers[0].url()
    }

    /// Sends `request` to the first server that is available, and returns the response with its
    /// body still unread. `deadline` is used only to divide the time for connecting among the
    /// servers; the caller must enforce it.
    pub async fn send(
        &self,
        request: ClientRequest<'_>,
        deadline: Monotonic,
    ) -> Result<ClientResponse<'_>, EndpointError> {
        let credentials = self.credentials.current().await?;
        let sent = self.send_with(&credentials, request, deadline).await;
        if !may_be_rejection(&sent) {
            return Ok(sent?);
        }

        // A token or a certificate may have been rotated since its file was read.
        let retry = async {
            let renewed = self.credentials.instead_of(&credentials).await?;
            Some(self.send_with(&renewed, request, deadline).await)
        };
        Ok(Box::pin(retry).await.unwrap_or(sent)?)
    }

    async fn send_with(
        &self,
        credentials: &Credentials,
        request: ClientRequest<'_>,
        deadline: Monotonic,
    ) -> Result<ClientResponse<'_>, ClientError> {
        let mut server = self.preferred.get();
        let mut untried = self.servers.len() as u32;

        loop {
            let client = &self.servers[server];
            let login = client.url().login.as_deref().map(basic);
            let authorization = credentials.authorization.as_deref().or(login.as_deref());
            let headers = self.headers_of(request.headers, &credentials.headers, authorization);
            let request = ClientRequest { headers: &headers, ..request };
            let connect_timeout = (deadline.since(time::now()) / untried).min(CONNECT_TIMEOUT);
            let mut attempt = Attempt { endpoint: self, server, is_successful: false };
            let sent = client.send(request, credentials.tls.as_ref(), connect_timeout).await;
            attempt.is_successful = sent.as_ref().is_ok_and(|sent| sent.head.status < 502);
            untried -= 1;
            if attempt.is_successful || untried == 0 {
                return sent;
            }

            server = (server + 1) % self.servers.len();
        }
    }

    /// All headers of a request. The request's `own` headers override the `configured` ones, which
    /// override the defaults. As in Prometheus, a configured `Accept` is sent in addition to the
    /// request's own.
    fn headers_of<'a>(
        &self,
        own: &[(&'a str, &'a str)],
        configured: &'a [(String, String)],
        authorization: Option<&'a str>,
    ) -> Vec<(&'a str, &'a str)> {
        let lacks = |all: &[(&str, &str)], name: &str| {
            !all.iter().any(|(of, _)| of.eq_ignore_ascii_case(name))
        };
        let configured = configured.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let adds_accept = self.credentials.connection.is_of_prometheus;
        let mut headers = Vec::with_capacity(own.len() + configured.len() + 2);
        headers.extend_from_slice(own);
        let is_added =
            |name: &str| lacks(own, name) || adds_accept && name.eq_ignore_ascii_case("accept");
        headers.extend(configured.filter(|(name, _)| is_added(name)));

        let authorization = authorization.map(|value| ("Authorization", value));
        for header in authorization.into_iter().chain([("User-Agent", USER_AGENT)]) {
            if lacks(&headers, header.0) {
                headers.push(header);
            }
        }
        headers
    }
}

/// Reads the beginning of a body, within limits on size and time. If the whole body is read, the
/// connection can be reused.
pub async fn short_body(response: &mut ClientResponse<'_>) -> Vec<u8> {
    let mut body = Vec::new();
    let read = async {
        while body.len() < SHORT_BODY_BYTES_MAX && response.read(&mut body).await.unwrap_or(false) {
        }
    };
    // A timeout is ignored, since the caller can make do with the HTTP status and a partial body.
    let _ = time::timeout(SHORT_BODY_TIMEOUT, read).await;
    body
}

/// What a response whose status is not 2xx says about the error.
pub async fn error_message(response: &mut ClientResponse<'_>) -> String {
    if (300..400).contains(&response.head.status) {
        return "redirects are not followed: configure the URL that it leads to".to_owned();
    }

    let body = short_body(response).await;
    let json = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    match one_line(json["error"].as_str().unwrap_or(&text)) {
        message if message.is_empty() => "the response has no explanation".to_owned(),
        message => message,
    }
}

/// Cuts another server's message to a limited length and replaces its control characters, so that
/// it fits into a log line or a header.
pub(super) fn one_line(text: &str) -> String {
    let chars = text.trim().chars().take(MESSAGE_CHARS_MAX);
    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}
