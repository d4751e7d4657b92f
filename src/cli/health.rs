//! `m3ring health`: checks whether a running node is healthy, for an image without a shell.
//!
//! A blocking GET of `/health` or `/ready` over a plain socket, without a runtime. A node keeps its
//! last good web configuration while the files on disk are broken, so the files are only a hint:
//! the check uses whichever of HTTP and HTTPS the node speaks, and does not verify its certificate.
//!
//! Invariant: the check ends within [`TIMEOUT`] and reads at most [`HEAD_BYTES_MAX`] bytes of a
//! response, whatever listens there.

use super::args::Invocation;
use super::{Outcome, client, show};
use m3_access::WebFile;
use m3_io::external;
use m3_io::net::tls::Options;
use m3_io::net::tls::client::{Client, is_client_rejected};
use m3_io::time::{self, Monotonic};
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// Time limit for connecting and responding, together.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long the check waits for the web configuration, which may be on a mount that hangs.
const FILES_WAIT_MAX: Duration = Duration::from_secs(1);

/// The status line must end within this many bytes of the response.
const HEAD_BYTES_MAX: usize = 4096;

/// The status line with which a TLS listener responds to plain HTTP.
const NEEDS_TLS: &str = "HTTP/1.0 400 Bad Request";

/// How a healthy node has responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Healthy {
    /// With status 200, at this address.
    Responded(SocketAddr),
    /// By demanding a client certificate that the check does not have. That counts as healthy,
    /// because the threads that serve requests also do the handshakes.
    DemandedCertificate(SocketAddr),
}

impl fmt::Display for Healthy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Responded(addr) => write!(f, "the node on {addr} is healthy"),
            Self::DemandedCertificate(addr) => write!(
                f,
                "the node on {addr} is up, going by its TLS handshake alone: it requires a client \
                 certificate, and --web.config.file does not lead to the one that the node uses"
            ),
        }
    }
}

/// Why a node is not healthy.
#[derive(Debug, thiserror::Error)]
enum HealthError {
    #[error("no response from {addr}{path}: {source}")]
    NoResponse { addr: SocketAddr, path: &'static str, source: io::Error },
    #[error("{addr}{path} responded with {line:?} instead of 200")]
    NotOk { addr: SocketAddr, path: &'static str, line: String },
}

pub(super) fn run(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    if client::url().is_some() {
        eprintln!("m3ring: M3RING_URL is ignored: give another node's address with --http.listen");
    }

    // Ignore errors of the web configuration file, and assume no TLS then. A running node stays
    // healthy if the file becomes invalid, so the health check must not fail for that.
    let open = |path: PathBuf| external::run_and_wait(FILES_WAIT_MAX, move || WebFile::open(&path));
    let file = config.web_config_file.clone().and_then(open).and_then(Result::ok);
    let tls = file.as_ref().and_then(|file| file.rules().tls_options());
    let path = if invocation.has("ready") { "/ready" } else { "/health" };
    show(&format!("{}\n", check(config.http_listen, path, tls)?))
}

/// Checks the node that listens on `listen`, an address from the configuration; for an unspecified
/// address, this machine's own. `tls` is what the node is believed to use.
fn check(
    listen: SocketAddr,
    path: &'static str,
    tls: Option<&Options>,
) -> Result<Healthy, HealthError> {
    let addr = local_address(listen);
    let deadline = time::now().plus(TIMEOUT);
    let plain = || status_line(addr, path, None, deadline);
    let secured = || {
        let client = Client::for_probe(tls).map_err(io::Error::other)?;
        status_line(addr, path, Some(&client), deadline)
    };

    // Try the likely protocol first, because the node counts and logs an attempt with the wrong
    // one.
    let response = match if tls.is_some() { secured() } else { plain() } {
        Ok(line) if tls.is_none() && line == NEEDS_TLS => secured(),
        Err(error) if tls.is_some() && !is_client_rejected(&error) => {
            plain().ok().filter(|line| line != NEEDS_TLS).ok_or(error)
        }
        response => response,
    };

    let line = match response {
        Ok(line) => line,
        Err(error) if is_client_rejected(&error) => return Ok(Healthy::DemandedCertificate(addr)),
        Err(source) => return Err(HealthError::NoResponse { addr, path, source }),
    };
    let mut words = line.split(' ');
    let is_http = words.next().is_some_and(|version| version.starts_with("HTTP/1."));
    if is_http && words.next() == Some("200") {
        return Ok(Healthy::Responded(addr));
    }

    Err(HealthError::NotOk { addr, path, line })
}

/// The address by which this machine reaches a server that listens on `listen`.
pub(super) fn local_address(listen: SocketAddr) -> SocketAddr {
    // Use IPv4 even for [::]: such a listener accepts IPv4 too, and the machine may have no IPv6.
    let ip = if listen.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { listen.ip() };
    SocketAddr::new(ip, listen.port())
}

/// A connection, with TLS or without.
trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// The error message in the JSON body of a response. The body is so short that a node sends it
/// together with the head, so no further read is needed.
fn reason(response: &[u8]) -> Option<String> {
    let (_, body) = str::from_utf8(response).ok()?.split_once("\r\n\r\n")?;
    let document: serde_json::Value = serde_json::from_str(body).ok()?;
    document["error"].as_str().map(str::to_owned)
}

/// Sends a GET request for `path`, and returns the status line of the response. If the body has a
/// JSON error message, that is appended to the line.
fn status_line(
    addr: SocketAddr,
    path: &str,
    tls: Option<&Client>,
    deadline: Monotonic,
) -> io::Result<String> {
    let left = || {
        let left = deadline.since(time::now());
        if left.is_zero() { Err(io::Error::from(io::ErrorKind::TimedOut)) } else { Ok(left) }
    };
    let socket = TcpStream::connect_timeout(&addr, left()?)?;
    socket.set_write_timeout(Some(left()?))?;

    // The read timeout is needed already: with TLS, writing the request performs the handshake,
    // which reads.
    socket.set_read_timeout(Some(left()?))?;

    let own = socket.try_clone()?;
    let mut stream: Box<dyn Stream> = match tls {
        Some(client) => Box::new(client.connect(&addr.ip().to_string(), own)?),
        None => Box::new(own),
    };
    let request = format!("GET {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;

    let mut head = [0; HEAD_BYTES_MAX];
    let mut len = 0;

    loop {
        if let Some(end) = head[..len].iter().position(|&byte| byte == b'\n') {
            let line = String::from_utf8_lossy(head[..end].trim_ascii_end()).into_owned();
            return Ok(match reason(&head[..len]) {
                Some(reason) => format!("{line}: {reason}"),
                None => line,
            });
        }
        if len == head.len() {
            let text =
                format!("no status line in the first {HEAD_BYTES_MAX} bytes of the response");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }

        socket.set_read_timeout(Some(left()?))?;
        match stream.read(&mut head[len..]) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => len += read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            // A blocking socket reports a timeout as `WouldBlock`, whose text would mislead the
            // user.
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Err(e) => return Err(e),
        }
    }
}

#[cfg(test)]
mod tests;
