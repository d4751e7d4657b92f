//! An HTTP/1.1 client for one server, on one core.
//!
//! A request takes an idle connection or opens one, and the body of its response is read in pieces.
//! Redirects are not followed, because they would take the credentials elsewhere. The caller bounds
//! the time, by dropping the future.
//!
//! Always holds: a connection is reused only after its response was read to the end, and only with
//! the same TLS settings. Dropping a request or a response before that closes the connection, which
//! cancels the server's work. There is no timer, and a task only for a tunnel through a proxy with
//! TLS.

mod retry_after;
mod socks;
#[cfg(test)]
mod tests;
mod url;

pub use retry_after::retry_after;
pub use socks::SocksError;
pub use url::{Url, UrlError, escape, unescape};

use crate::wire::response::{Progress, ResponseError, ResponseHead, ResponseReader};
use m3_io::boxed;
use m3_io::net::tls::Connector;
use m3_io::net::{Rotation, TcpStream, secure};
use m3_io::time::{self, Monotonic};
use std::cell::RefCell;
use std::fmt;
use std::io;
use std::time::Duration;

/// Idle connections that a client keeps by default.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// How long a connection may have been idle when it is reused, by default. Load balancers drop idle
/// connections after a minute or more, some of them silently.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// The time between TCP's probes of an idle connection, as in Go.
const PROBE_EVERY: Duration = Duration::from_secs(15);
/// Bytes of one read from a connection.
const READ_BYTES: usize = 64 << 10;
/// The room that is allocated for the head of a request. A scrape's takes about 400 bytes.
const USUAL_HEAD_BYTES: usize = 512;

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Connect(io::Error),
    #[error("the connection failed: {0}")]
    Connection(io::Error),
    #[error("the proxy {proxy} responded to CONNECT with status {status}")]
    Proxy { proxy: String, status: u16 },
    #[error("the proxy {proxy}: {why}")]
    Socks { proxy: String, why: SocksError },
    #[error(transparent)]
    Response(#[from] ResponseError),
}

/// A request. It must be idempotent: it is sent again if an idle connection turns out to be closed.
#[derive(Clone, Copy, Debug)]
pub struct ClientRequest<'a> {
    pub method: &'a str,
    /// The path and query below the client's URL, percent-encoded; empty for the URL itself.
    pub path: &'a str,
    /// Valid names, and values without line breaks. The client adds `Content-Length`, and `Host`
    /// unless it is among them.
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
}

/// An HTTP or SOCKS5 proxy. It has no `Debug`, which would show its credentials.
pub struct Proxy {
    pub url: Url,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
    /// Further headers of a CONNECT request.
    pub connect_headers: Vec<(String, String)>,
}

/// The connections of one core to one server.
pub struct Client {
    url: Url,
    proxy: Option<Box<Proxy>>,
    rotation: RefCell<Rotation>,
    /// The idle connections, each with the time when it became idle, the latest last.
    idle: RefCell<Vec<(Connection, Monotonic)>>,
    idle_max: usize,
    idle_time_max: Duration,
}

#[derive(Clone, Debug)]
struct Connection {
    stream: TcpStream,
    /// The settings with which it was opened.
    tls: Option<Connector>,
}

impl Connection {
    /// Whether the connection was opened with the current TLS settings. If not, it must not be
    /// reused: after a certificate was renewed, the server must see the new one.
    fn has_settings(&self, tls: Option<&Connector>) -> bool {
        self.tls.as_ref().zip(tls).is_none_or(|(own, current)| own.is_same(current))
    }
}

impl Proxy {
    /// The `Proxy-Authorization` header line; empty without credentials.
    fn header(&self) -> String {
        let line = |value| format!("Proxy-Authorization: {value}\r\n");
        self.authorization.as_ref().map(line).unwrap_or_default()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.url)
    }
}

impl Client {
    #[must_use]
    pub fn new(url: Url, proxy: Option<Proxy>) -> Self {
        // A Unix domain socket is on this machine, so no proxy applies.
        let proxy = proxy.filter(|_| url.socket().is_none()).map(Box::new);
        Self {
            url,
            proxy,
            rotation: RefCell::default(),
            idle: RefCell::default(),
            idle_max: IDLE_CONNECTIONS_MAX,
            idle_time_max: IDLE_MAX,
        }
    }

    /// Reuses connections that were idle for up to `idle_time_max`.
    #[must_use]
    pub fn with_idle_time(self, idle_time_max: Duration) -> Self {
        Self { idle_time_max, ..self }
    }

    /// Keeps up to `idle_max` idle connections.
    #[must_use]
    pub fn with_idle_connections(self, idle_max: usize) -> Self {
        Self { idle_max, ..self }
    }

    #[must_use]
    pub const fn url(&self) -> &Url {
        &self.url
    }

    /// The server that connections go to: the proxy, if there is one.
    #[must_use]
    pub fn first_hop(&self) -> &Url {
        self.proxy.as_ref().map_or(&self.url, |proxy| &proxy.url)
    }

    /// Sends a request and reads the head of its response. A new connection must be established
    /// within `connect_timeout`, and uses `tls` if the URL or the proxy's is `https`.
    pub async fn send(
        &self,
        request: ClientRequest<'_>,
        tls: Option<&Connector>,
        connect_timeout: Duration,
    ) -> Result<ClientResponse<'_>, ClientError> {
        if let Some(connection) = self.take_idle(tls) {
            match self.exchange(connection, self.encode(request)).await {
                // Retry on a new connection. The server may have closed the idle one, silently or
                // with a 408, or its last response may have been longer than its declared length.
                Err(
                    ClientError::Connection(_)
                    | ClientError::Response(ResponseError::Missing | ResponseError::NotHttp(_)),
                ) => {}
                Ok(response) if response.head.status == 408 => {}
                other => return other,
            }
        }

        let stream = self.connect(tls, connect_timeout).await?;
        let connection = Connection { stream, tls: tls.cloned() };
        let response = self.exchange(connection, self.encode(request)).await?;
        // Keep using the address that worked. Otherwise the series of a target with two addresses
        // would alternate between two hosts.
        if response.head.status < 500 {
            self.rotation.borrow_mut().keep_last();
        }
        Ok(response)
    }

    /// Opens a connection to the server or its proxy. With a SOCKS proxy, or an `https` server
    /// behind any proxy, it is a tunnel through the proxy.
    async fn connect(
        &self,
        tls: Option<&Connector>,
        within: Duration,
    ) -> Result<TcpStream, ClientError> {
        let deadline = time::now().plus(within);
        let stream = match (self.url.socket(), &self.proxy) {
            (Some(path), _) => TcpStream::connect_unix(path).await.map_err(ClientError::Connect)?,
            (None, proxy) => {
                let stream = self.connect_first_hop(tls, within).await;
                let stream = stream.map_err(ClientError::Connect)?;
                match proxy {
                    Some(proxy) if self.url.is_tls || proxy.url.is_socks() => {
                        Box::pin(self.open_tunnel(stream, proxy)).await?
                    }
                    _ => return Ok(stream),
                }
            }
        };

        let tls = tls.filter(|_| self.url.is_tls);
        secure(&stream, self.url.address(), tls, deadline).await.map_err(ClientError::Connect)?;
        Ok(stream)
    }

    async fn connect_first_hop(
        &self,
        tls: Option<&Connector>,
        within: Duration,
    ) -> io::Result<TcpStream> {
        let first = self.first_hop();
        let mut rotation = self.rotation.take();
        let connected =
            rotation.connect(first.address(), tls.filter(|_| first.is_tls), within).await;
        self.rotation.replace(rotation);

        let stream = connected?;
        stream.keep_alive(PROBE_EVERY)?;
        Ok(stream)
    }

    /// Has `proxy` connect `stream` to the server, by SOCKS5 or by `CONNECT`, and returns the
    /// tunnel.
    async fn open_tunnel(
        &self,
        stream: TcpStream,
        proxy: &Proxy,
    ) -> Result<TcpStream, ClientError> {
        if proxy.url.is_socks() {
            let opened = socks::connect(&stream, &proxy.url, &self.url).await;
            opened.map_err(|why| ClientError::Socks { proxy: proxy.url.to_string(), why })?;
            return Ok(stream);
        }

        let to = self.url.address();
        let mut head = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{}", proxy.header());
        for (name, value) in &proxy.connect_headers {
            head.extend([name.as_str(), ": ", value.as_str(), "\r\n"]);
        }
        head.push_str("\r\n");

        let connection = Connection { stream: stream.clone(), tls: None };
        let mut response = self.exchange(connection, head.into_bytes()).await?;
        // Reset the reader, so that dropping the response does not put the tunnel among the idle
        // connections.
        response.reader = ResponseReader::default();
        let status = response.head.status;
        if !(200..300).contains(&status) {
            return Err(ClientError::Proxy { proxy: proxy.url.to_string(), status });
        }
        stream.into_plain().map_err(ClientError::Connect)
    }

    fn take_idle(&self, tls: Option<&Connector>) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        let now = time::now();
        idle.retain(|(one, since)| now.since(*since) < self.idle_time_max && one.has_settings(tls));

        let mut latest_first = std::iter::from_fn(|| idle.pop()).map(|(connection, _)| connection);
        latest_first.find(|connection| connection.stream.is_reusable())
    }

    async fn exchange(
        &self,
        connection: Connection,
        request: Vec<u8>,
    ) -> Result<ClientResponse<'_>, ClientError> {
        let (written, _) = connection.stream.write_all(request).await;
        let mut response = ClientResponse {
            head: ResponseHead::default(),
            client: self,
            connection,
            reader: ResponseReader::default(),
            buffer: Vec::new(),
            received_bytes: 0,
        };

        // A server may reject a request and close without reading it. Its response says why.
        match (response.read_head().await, written) {
            (Ok(()), _) => Ok(response),
            (Err(_), Err(error)) => Err(ClientError::Connection(error)),
            (Err(error), Ok(())) => Err(error),
        }
    }

    fn encode(&self, request: ClientRequest<'_>) -> Vec<u8> {
        let ClientRequest { method, path, headers, body } = request;
        let target = self.url.target(path);
        let forwards = |proxy: &&Proxy| !self.url.is_tls && !proxy.url.is_socks();
        let mut head = String::with_capacity(USUAL_HEAD_BYTES + body.len());
        match self.proxy.as_deref().filter(forwards) {
            None => head.extend([method, " ", &target, " HTTP/1.1\r\n"]),
            Some(proxy) => {
                let server = self.url.authority();
                head.extend([
                    method,
                    " http://",
                    server,
                    &target,
                    " HTTP/1.1\r\n",
                    &proxy.header(),
                ]);
            }
        }

        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            head.extend(["Host: ", self.url.authority(), "\r\n"]);
        }

        for (name, value) in headers {
            head.extend([*name, ": ", *value, "\r\n"]);
        }

        if method != "GET" || !body.is_empty() {
            head.extend(["Content-Length: ", itoa::Buffer::new().format(body.len()), "\r\n"]);
        }
        head.push_str("\r\n");

        let mut message = head.into_bytes();
        message.extend_from_slice(body);
        message
    }
}

/// A response whose body has yet to be read.
#[derive(Debug)]
pub struct ClientResponse<'a> {
    pub head: ResponseHead,
    client: &'a Client,
    connection: Connection,
    reader: ResponseReader,
    buffer: Vec<u8>,
    received_bytes: u64,
}

impl ClientResponse<'_> {
    /// Appends the next piece of the body to `out`, decompressed if it is gzip. Returns `false`,
    /// and appends nothing, once the body is complete.
    #[boxed]
    pub async fn read(&mut self, out: &mut Vec<u8>) -> Result<bool, ClientError> {
        loop {
            match self.reader.body(out)? {
                Progress::Piece => return Ok(true),
                Progress::Starved => self.receive().await?,
                Progress::Done => return Ok(false),
            }
        }
    }

    /// The bytes that have arrived on the connection for this response.
    #[must_use]
    pub const fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    async fn read_head(&mut self) -> Result<(), ClientError> {
        loop {
            self.receive().await?;
            if let Some(head) = self.reader.head()? {
                self.head = head;
                return Ok(());
            }
        }
    }

    async fn receive(&mut self) -> Result<(), ClientError> {
        self.buffer.clear();
        self.buffer.reserve(READ_BYTES);
        let read;
        (read, self.buffer) = self.connection.stream.read(std::mem::take(&mut self.buffer)).await;
        self.received_bytes += read.map_err(ClientError::Connection)? as u64;
        self.reader.push(&self.buffer);
        Ok(())
    }
}

impl Drop for ClientResponse<'_> {
    fn drop(&mut self) {
        let mut idle = self.client.idle.borrow_mut();
        if self.reader.is_reusable() && idle.len() < self.client.idle_max {
            // Allocate room for just one more connection. Most clients belong to scrape targets,
            // which never have a second one.
            idle.reserve_exact(1);
            idle.push((self.connection.clone(), time::now()));
        }
    }
}
