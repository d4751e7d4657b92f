//! An HTTP client in the simulated world: one connection, one request at a time.

use m3_io::net::TcpStream;
use m3_io::time;
use serde_json::Value;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: Vec<u8>,
}

impl Response {
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {self}"))
    }

    #[track_caller]
    pub fn assert_status(&self, status: u16) {
        assert_eq!(self.status, status, "{}", self.text());
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.text().trim())
    }
}

/// No response arrived, so the client does not know whether the request took effect.
#[derive(Debug)]
pub struct NoResponse;

/// A client with at most one open connection.
#[derive(Debug)]
pub struct Client {
    addr: SocketAddr,
    stream: Option<TcpStream>,
}

impl Client {
    /// A client of the node at `addr`, which connects at its first request.
    #[must_use]
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, stream: None }
    }

    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn close(&mut self) {
        self.stream = None;
    }

    pub async fn get(&mut self, path: &str) -> Result<Response, NoResponse> {
        self.send("GET", path, &[], b"").await
    }

    pub async fn post(&mut self, path: &str, body: &[u8]) -> Result<Response, NoResponse> {
        self.send("POST", path, &[], body).await
    }

    /// Sends a remote write.
    pub async fn write(
        &mut self,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, NoResponse> {
        self.send("POST", "/api/v1/prom/remote/write", headers, body).await
    }

    /// Sends a request and waits some seconds for its response.
    pub async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, NoResponse> {
        let mut request = format!("{method} {path} HTTP/1.1\r\nHost: m3ring\r\n");
        for (name, value) in headers {
            request.push_str(&format!("{name}: {value}\r\n"));
        }
        request.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
        let mut request = request.into_bytes();
        request.extend_from_slice(body);
        let response = time::timeout(RESPONSE_TIMEOUT, self.exchange(request)).await;
        response.ok().flatten().ok_or(NoResponse).inspect_err(|_| self.close())
    }

    async fn exchange(&mut self, request: Vec<u8>) -> Option<Response> {
        let stream = match &self.stream {
            Some(stream) => stream.clone(),
            None => TcpStream::connect(self.addr).await.ok()?,
        };
        self.stream = None;
        stream.write_all(request).await.0.ok()?;

        let (head, body) = read_message(&stream).await?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let is_last = head.to_ascii_lowercase().contains("connection: close");
        self.stream = (!is_last).then_some(stream);
        Some(Response { status, body })
    }
}

/// The head and the body of the next request or response; `None` if the connection ends first.
pub async fn read_message(stream: &TcpStream) -> Option<(String, Vec<u8>)> {
    let mut buf = Vec::with_capacity(4096);
    let head_end = loop {
        if let Some(end) = buf.windows(4).position(|four| four == b"\r\n\r\n") {
            break end + 4;
        }
        buf = more(stream, buf).await?;
    };

    let head = String::from_utf8_lossy(&buf[..head_end]).into_owned();
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().ok())?
    });
    let end = head_end + length.unwrap_or(0);
    assert!(end <= RESPONSE_BYTES_MAX, "a message of {end} bytes");

    while buf.len() < end {
        buf = more(stream, buf).await?;
    }

    Some((head, buf[head_end..end].to_vec()))
}

async fn more(stream: &TcpStream, mut buf: Vec<u8>) -> Option<Vec<u8>> {
    if buf.len() == buf.capacity() {
        buf.reserve(buf.len().max(4096));
    }
    let (read, buf) = stream.read(buf).await;
    matches!(read, Ok(1..)).then_some(buf)
}
