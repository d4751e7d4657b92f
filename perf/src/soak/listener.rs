//! An HTTP/1.1 server for what the nodes of a soak test call: targets, a webhook and a bucket.
//!
//! Each connection has its own thread. The server is never stopped, and ends with the process.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

const HEADERS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 256 << 20;

pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    query: String,
    pub(super) range: Option<String>,
    pub(super) body: Vec<u8>,
}

impl Request {
    /// A query parameter of the URL. Only `%2F` is decoded, since the keys of a bucket need no
    /// other escape.
    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        let mut pairs =
            self.query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(given, _)| *given == name).map(|(_, value)| value.replace("%2F", "/"))
    }

    fn read(from: &mut BufReader<&TcpStream>) -> io::Result<Self> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if from.read_until(b'\n', &mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }

        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        parsed.parse(&head).map_err(io::Error::other)?;
        let header = |name: &str| {
            let found = parsed.headers.iter().find(|one| one.name.eq_ignore_ascii_case(name))?;
            Some(String::from_utf8_lossy(found.value).into_owned())
        };

        let length = header("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
        if length > BODY_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut body = vec![0; length];
        from.read_exact(&mut body)?;

        let url = parsed.path.unwrap_or_default();
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        Ok(Self {
            method: parsed.method.unwrap_or_default().to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            range: header("range"),
            body,
        })
    }
}

pub(super) struct Response {
    pub(super) status: u16,
    /// The header lines, each ending in `\r\n`.
    pub(super) headers: String,
    pub(super) body: Vec<u8>,
}

impl Response {
    pub(super) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: String::new(), body: body.into() }
    }
}

pub(super) fn serve(
    address: &str,
    respond: impl Fn(Request) -> Response + Send + Sync + 'static,
) -> Result<(), String> {
    let listener = TcpListener::bind(address).map_err(|e| format!("--listen {address}: {e}"))?;
    let respond = Arc::new(respond);

    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let respond = Arc::clone(&respond);
            // An error only ends its connection, which the client notices.
            std::thread::spawn(move || serve_connection(&stream, &*respond));
        }
    });
    Ok(())
}

fn serve_connection(mut to: &TcpStream, respond: &impl Fn(Request) -> Response) -> io::Result<()> {
    let mut from = BufReader::new(to);
    loop {
        let request = Request::read(&mut from)?;
        let has_body = request.method != "HEAD";
        let Response { status, headers, body } = respond(request);

        let length = body.len();
        let head = format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {length}\r\n\r\n");
        to.write_all(&[head.as_bytes(), if has_body { &body } else { &[] }].concat())?;
    }
}
