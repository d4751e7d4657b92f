//! An HTTP/1.1 client for one server, on one core.
//!
//! A request takes an idle connection or opens one, and the body of its response is read in pieces.
//! Redirects are not followed, because they would take the credentials elsewhere. The caller bounds
//! the time, by dropping the future.
//!
//! Always holds: a connection is reused only after its response was read to the end. Dropping a
//! request or a response before that closes the connection, which cancels the server's work. There
//! is no task and no timer.

mod url;

pub use url::{Url, UrlError, escape};

use crate::wire::response::{Progress, ResponseError, ResponseHead, ResponseReader};
use m3_io::net::tls::Connector;
use m3_io::net::{Rotation, TcpStream};
use m3_io::time::{self, Monotonic};
use std::cell::RefCell;
use std::io;
use std::time::Duration;

/// Idle connections that a client keeps.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// How long a connection may have been idle when it is reused. Load balancers and NAT gateways drop
/// idle connections after a minute or more, some of them silently.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// Bytes of one read from a connection.
const READ_BYTES: usize = 64 << 10;

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Connect(io::Error),
    #[error("the connection failed: {0}")]
    Connection(io::Error),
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

/// The connections of one core to one server.
#[derive(Debug)]
pub struct Client {
    url: Url,
    rotation: RefCell<Rotation>,
    /// Each with the time when it became idle, the latest last.
    idle: RefCell<Vec<(TcpStream, Monotonic)>>,
}

impl Client {
    #[must_use]
    pub fn new(url: Url) -> Self {
        Self { url, rotation: RefCell::default(), idle: RefCell::default() }
    }

    #[must_use]
    pub const fn url(&self) -> &Url {
        &self.url
    }

    /// Sends a request and reads the head of its response. A new connection must be established
    /// within `connect_timeout`, and uses `tls` if the URL is `https`.
    pub async fn send(
        &self,
        request: ClientRequest<'_>,
        tls: Option<&Connector>,
        connect_timeout: Duration,
    ) -> Result<ClientResponse<'_>, ClientError> {
        if let Some(stream) = self.take_idle() {
            match self.exchange(stream, request).await {
                // The server may have closed the connection meanwhile, silently or with a 408.
                Err(ClientError::Connection(_) | ClientError::Response(ResponseError::Missing)) => {
                }
                Ok(response) if response.head.status == 408 => {}
                other => return other,
            }
        }
        let mut rotation = self.rotation.take();
        let tls = tls.filter(|_| self.url.is_tls);
        let connected = rotation.connect(self.url.address(), tls, connect_timeout).await;
        self.rotation.replace(rotation);
        self.exchange(connected.map_err(ClientError::Connect)?, request).await
    }

    fn take_idle(&self) -> Option<TcpStream> {
        let (mut idle, now) = (self.idle.borrow_mut(), time::now());
        idle.retain(|(_, since)| now.since(*since) < IDLE_MAX);
        std::iter::from_fn(|| idle.pop()).map(|(stream, _)| stream).find(|s| !s.is_peer_closed())
    }

    async fn exchange(
        &self,
        stream: TcpStream,
        request: ClientRequest<'_>,
    ) -> Result<ClientResponse<'_>, ClientError> {
        let (written, _) = stream.write_all(self.encode(request)).await;
        let mut response = ClientResponse {
            head: ResponseHead::default(),
            client: self,
            stream,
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
        let mut head = format!("{method} {} HTTP/1.1\r\n", self.url.target(path));
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            head.extend(["Host: ", self.url.authority(), "\r\n"]);
        }
        for (name, value) in headers {
            head.extend([*name, ": ", *value, "\r\n"]);
        }
        if method != "GET" || !body.is_empty() {
            head.extend(["Content-Length: ", itoa::Buffer::new().format(body.len()), "\r\n"]);
        }
        [head.as_bytes(), b"\r\n", body].concat()
    }
}

/// A response whose body has yet to be read.
#[derive(Debug)]
pub struct ClientResponse<'a> {
    pub head: ResponseHead,
    client: &'a Client,
    stream: TcpStream,
    reader: ResponseReader,
    buffer: Vec<u8>,
    received_bytes: u64,
}

impl ClientResponse<'_> {
    /// Appends the next piece of the body to `out`, decompressed if it is gzip. Returns `false`,
    /// and appends nothing, once the body is complete.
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
        (read, self.buffer) = self.stream.read(std::mem::take(&mut self.buffer)).await;
        self.received_bytes += read.map_err(ClientError::Connection)? as u64;
        self.reader.push(&self.buffer);
        Ok(())
    }
}

impl Drop for ClientResponse<'_> {
    fn drop(&mut self) {
        let mut idle = self.client.idle.borrow_mut();
        if self.reader.is_reusable() && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((self.stream.clone(), time::now()));
        }
    }
}
