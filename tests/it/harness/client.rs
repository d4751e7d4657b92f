//! A blocking HTTP client of a node, which reports what has failed.

use super::{PATIENCE, REMOTE_WRITE, until, write_body};
use serde_json::Value as Json;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// Headers in order, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, chunks joined, still compressed if it was sent so.
    pub body: Vec<u8>,
}

impl Response {
    /// A header by its name in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Json {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{} {}: {error}", self.status, self.text()))
    }

    /// Returns itself if the status is `status`, otherwise panics.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }
}

/// A blocking HTTP/1.1 client on one kept connection.
#[derive(Debug)]
pub struct Client {
    addr: SocketAddr,
    /// The `Authorization` header of each request.
    proof: Option<String>,
    /// The `X-Scope-OrgID` header of each request.
    tenant: Option<String>,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    /// A client of `addr`; it connects at the first request.
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, proof: None, tenant: None, connection: None }
    }

    /// Sends this `X-Scope-OrgID` header with each request.
    pub fn of_tenant(mut self, tenant: &str) -> Self {
        self.tenant = Some(tenant.to_owned());
        self
    }

    /// Sends this `Authorization` header with each request.
    pub fn authorized(mut self, proof: &str) -> Self {
        self.proof = Some(proof.to_owned());
        self
    }

    #[track_caller]
    pub fn get(&mut self, path: &str) -> Response {
        self.send("GET", path, &[], b"")
    }

    #[track_caller]
    pub fn post_form(&mut self, path: &str, form: &[(&str, &str)]) -> Response {
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        self.send("POST", path, &headers, encode_form(form).as_bytes())
    }

    #[track_caller]
    pub fn post_json(&mut self, path: &str, body: &str) -> Response {
        self.send("POST", path, &[("Content-Type", "application/json")], body.as_bytes())
    }

    /// Posts a [`Self::change`].
    #[track_caller]
    pub fn post_change(&mut self, path: &str, body: &str) {
        self.change("POST", path, body);
    }

    /// Sends a change of namespaces, rules or a placement that must succeed. On a busy machine a
    /// node may respond before it has adopted the change, or before a namespace is ready.
    #[track_caller]
    pub fn change(&mut self, method: &str, path: &str, body: &str) {
        let json = [("Content-Type", "application/json")];
        let response = until(path, PATIENCE, || {
            let response = self.send(method, path, &json, body.as_bytes());
            (!response.text().contains("not yet ready")).then_some(response)
        });
        let is_stored = response.status < 300 || response.text().contains("is stored in etcd");
        assert!(is_stored, "{method} {path}: {} {}", response.status, response.text());
    }

    /// Remote write of a compressed body, as [`write_body`] makes it.
    #[track_caller]
    pub fn remote_write(&mut self, body: &[u8]) -> Response {
        self.try_remote_write(body).unwrap_or_else(|error| panic!("remote write: {error}"))
    }

    /// Remote write 2.0 of a compressed body.
    #[track_caller]
    pub fn remote_write2(&mut self, body: &[u8]) -> Response {
        let kind = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
        self.send("POST", "/api/v1/write", &[("Content-Type", kind)], body)
    }

    /// Remote write to a node that may be down.
    pub fn try_remote_write(&mut self, body: &[u8]) -> io::Result<Response> {
        self.try_send("POST", "/api/v1/prom/remote/write", &REMOTE_WRITE, body)
    }

    /// An instant query at a time in seconds.
    #[track_caller]
    pub fn query(&mut self, query: &str, time: f64) -> Response {
        self.post_form("/api/v1/query", &[("query", query), ("time", &time.to_string())])
    }

    /// The response to an instant query that must succeed, at a time in milliseconds.
    #[track_caller]
    pub fn instant(&mut self, query: &str, ms: i64) -> Json {
        self.query(query, ms as f64 / 1e3).expect(200).json()
    }

    /// The value of the first series of [`Self::instant`]; null if there is none.
    #[track_caller]
    pub fn value(&mut self, query: &str, ms: i64) -> Json {
        self.instant(query, ms)["data"]["result"][0]["value"][1].clone()
    }

    /// [`Self::value`] as a number; 0 if there is none.
    #[track_caller]
    pub fn number(&mut self, query: &str, ms: i64) -> f64 {
        self.value(query, ms).as_str().map_or(0.0, |text| text.parse().unwrap())
    }

    /// Remote write of the series that has only this name.
    #[track_caller]
    pub fn write(&mut self, name: &str, samples: &[(i64, f64)]) -> Response {
        self.remote_write(&write_body(&[(&[("__name__", name)], samples)]))
    }

    #[track_caller]
    pub fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        self.try_send(method, path, headers, body)
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// A request and its response, or why there is none. A failed connection is not used again.
    pub fn try_send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {}\r\n", self.addr);
        if let Some(proof) = &self.proof {
            head.push_str(&format!("Authorization: {proof}\r\n"));
        }
        if let Some(tenant) = &self.tenant {
            head.push_str(&format!("X-Scope-OrgID: {tenant}\r\n"));
        }

        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }

        if !body.is_empty() || method == "POST" || method == "PUT" {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        self.write_raw(&[head.as_bytes(), body].concat())?;
        self.read_response(method == "HEAD")
    }

    pub fn write_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        let sent = self.connected()?.get_mut().write_all(bytes);
        if sent.is_err() {
            self.connection = None;
        }
        sent
    }

    /// Reads one response; `is_head` means that it has no body, whatever its headers say.
    pub fn read_response(&mut self, is_head: bool) -> io::Result<Response> {
        let read = read_response(self.connected()?, is_head);
        let close = |response: &Response| response.header("connection") == Some("close");
        if read.as_ref().map_or(true, close) {
            self.connection = None;
        }
        read
    }

    fn connected(&mut self) -> io::Result<&mut BufReader<TcpStream>> {
        if self.connection.is_none() {
            let stream = TcpStream::connect_timeout(&self.addr, PATIENCE)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.set_write_timeout(Some(PATIENCE))?;
            self.connection = Some(BufReader::with_capacity(64 << 10, stream));
        }
        Ok(self.connection.as_mut().unwrap())
    }
}

/// Reads one response; `is_head` means that it has no body, whatever its headers say.
pub fn read_response(from: &mut impl BufRead, is_head: bool) -> io::Result<Response> {
    let malformed = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text.to_owned());
    let first = read_line(from)?;
    let status = first.split(' ').nth(1).and_then(|code| code.parse().ok());
    let status = status.ok_or_else(|| malformed(&first))?;
    let mut headers = Vec::new();
    loop {
        let line = read_line(from)?;
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':').ok_or_else(|| malformed(&line))?;
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }

    let mut response = Response { status, headers, body: Vec::new() };
    if is_head || status == 204 || status == 304 || status < 200 {
        return Ok(response);
    }

    if response.header("transfer-encoding").is_some_and(|value| value.contains("chunked")) {
        loop {
            let line = read_line(from)?;
            let len = usize::from_str_radix(line.split(';').next().unwrap_or("").trim(), 16);
            let len = len.map_err(|_| malformed(&line))?;
            let start = response.body.len();
            response.body.resize(start + len, 0);
            from.read_exact(&mut response.body[start..])?;

            let end = read_line(from)?;
            if !end.is_empty() {
                return Err(malformed("a chunk does not end with CRLF"));
            }
            if len == 0 {
                return Ok(response);
            }
        }
    }

    match response.header("content-length") {
        Some(len) => {
            let len = len.parse().map_err(|_| malformed(len))?;
            response.body.resize(len, 0);
            from.read_exact(&mut response.body)?;
        }
        None => {
            from.read_to_end(&mut response.body)?;
        }
    }
    Ok(response)
}

fn read_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    from.read_until(b'\n', &mut line)?;
    if line.pop() != Some(b'\n') {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    String::from_utf8(line).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// A form, or a query string.
pub fn encode_form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// Percent-encodes everything but letters, digits and `-_.~`.
pub fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }

    out
}
