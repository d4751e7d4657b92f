//! A request as its handler sees it, and the response that the handler returns.
//!
//! A [`Request`] belongs to its connection, which reuses it for one request after the other. The
//! handler borrows it, takes out what it wants to keep (`std::mem::take`), and leaves the other
//! memory for the next request.
//!
//! Always holds: the path and the parameters are percent-decoded; header names compare without
//! regard to case.

use m3_io::net::TcpStream;
use m3_metric::User;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A request's method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Method {
    #[default]
    Get,
    /// The handler sees HEAD unchanged; the server omits the body.
    Head,
    Post,
    Put,
    Delete,
    /// Handled by the server.
    Options,
    Patch,
}

impl Method {
    /// The method named `name`, if the server knows it.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "GET" => Self::Get,
            "HEAD" => Self::Head,
            "POST" => Self::Post,
            "PUT" => Self::Put,
            "DELETE" => Self::Delete,
            "OPTIONS" => Self::Options,
            "PATCH" => Self::Patch,
            _ => return None,
        })
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Head => "HEAD",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Delete => "DELETE",
            Self::Options => "OPTIONS",
            Self::Patch => "PATCH",
        }
    }
}

/// Headers in the order of arrival, in one reused buffer.
#[derive(Clone, Debug, Default)]
pub struct Headers {
    text: String,
    /// Where each name and each value ends in `text`.
    ends: Vec<(u32, u32)>,
}

impl Headers {
    /// Has room for `count` headers whose names and values take `bytes`.
    pub(crate) fn with_capacity(count: usize, bytes: usize) -> Self {
        Self { text: String::with_capacity(bytes), ends: Vec::with_capacity(count) }
    }

    /// Removes all headers and keeps the memory.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// Frees the memory, and with it the headers, if it exceeds `bytes_max` bytes.
    fn release_memory(&mut self, bytes_max: usize) {
        if self.text.capacity() > bytes_max {
            *self = Self::default();
        }
    }

    /// Adds a header. Bytes of the value beyond ASCII that are not UTF-8 are replaced.
    pub fn push(&mut self, name: &str, value: &[u8]) {
        self.text.push_str(name);
        let name_end = self.text.len();
        self.text.push_str(&String::from_utf8_lossy(value));
        let ends = (name_end, self.text.len());
        let narrow = |end: usize| u32::try_from(end).expect("a head is bounded far below 4 GiB");
        self.ends.push((narrow(ends.0), narrow(ends.1)));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut start = 0;
        self.ends.iter().map(move |&(name_end, value_end)| {
            let pair = (
                &self.text[start..name_end as usize],
                &self.text[name_end as usize..value_end as usize],
            );
            start = value_end as usize;
            pair
        })
    }

    /// The first value of `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        // A request is searched for dozens of names, so only the value that is found becomes text.
        let mut start = 0;
        let (name_end, value_end) = self.ends.iter().find(|(name_end, value_end)| {
            let start = std::mem::replace(&mut start, *value_end as usize);
            self.text.as_bytes()[start..*name_end as usize].eq_ignore_ascii_case(name.as_bytes())
        })?;
        Some(&self.text[*name_end as usize..*value_end as usize])
    }

    /// The first value of `name` that is not empty, as M3 reads its headers.
    #[must_use]
    pub fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }
}

/// Parameters in the order of arrival; a name may repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Params(Vec<(String, String)>);

impl Params {
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Frees the strings, and the list if it takes more than `bytes_max` bytes.
    fn release_memory(&mut self, bytes_max: usize) {
        self.0.clear();
        self.0.shrink_to(bytes_max / size_of::<(String, String)>());
    }

    pub fn push(&mut self, name: String, value: String) {
        self.0.push((name, value));
    }

    /// Puts `first` in front, as a form's values precede the URL's.
    pub fn prepend(&mut self, mut first: Self) {
        first.0.append(&mut self.0);
        self.0 = first.0;
    }

    pub fn append(&mut self, mut last: Self) {
        self.0.append(&mut last.0);
    }

    /// Removes the parameters with these names, and returns them.
    pub fn take(&mut self, names: &[&str]) -> Vec<(String, String)> {
        self.0.extract_if(.., |(name, _)| names.contains(&name.as_str())).collect()
    }

    /// The first value of `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// The first value of `name`, unless it is empty: Go does not tell absent from empty.
    #[must_use]
    pub fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// All values of `name`.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(n, v)| (n.as_str(), v.as_str()))
    }
}

/// An HTTP request.
#[derive(Debug, Default)]
pub struct Request {
    pub method: Method,
    /// The path, percent-decoded.
    pub path: String,
    /// Parameters of the URL, and of a form once [`crate::api::form::merge`] was called.
    pub query: Params,
    pub headers: Headers,
    /// The complete body, without its content encoding.
    pub body: Vec<u8>,
    /// The client's address, if the socket knows it.
    pub peer: Option<SocketAddr>,
    pub is_http_1_0: bool,
    /// Whether the client is on the node's machine, and acts for nobody else. The handler sets it.
    pub is_local: bool,
    /// The authenticated user; `None` if authentication is off.
    pub user: Option<Arc<User>>,
    /// The request's connection, to see whether the client still waits.
    pub connection: Option<TcpStream>,
    /// The time since the previous response on the connection; zero for its first request.
    pub idle: Duration,
}

impl Request {
    /// Frees what path, parameters and headers hold beyond `bytes_max` bytes each, once the request
    /// is answered. Otherwise a connection would keep the memory of its largest request forever.
    pub(crate) fn release_memory(&mut self, bytes_max: usize) {
        if self.path.capacity() > bytes_max {
            self.path = String::new();
        }
        self.query.release_memory(bytes_max);
        self.headers.release_memory(bytes_max);
    }

    /// Resolves when the client has disconnected, and never for a request without a socket. Race a
    /// long query against this and respond with `canceled`.
    pub fn client_gone(&self) -> impl Future<Output = ()> + use<> {
        let connection = self.connection.clone();
        async move {
            match connection {
                Some(connection) => connection.peer_closed().await,
                None => std::future::pending().await,
            }
        }
    }
}

/// Whether more of a body may follow, or why it ends early.
pub type NextChunk<'a> = Pin<Box<dyn Future<Output = Result<bool, String>> + 'a>>;

/// The rest of a response's body. The server asks for a chunk when it has sent the one before, so a
/// slow client slows the work down.
pub trait BodyStream {
    /// Appends the next chunk to `out`.
    fn next<'a>(&'a mut self, out: &'a mut Vec<u8>) -> NextChunk<'a>;
}

impl std::fmt::Debug for dyn BodyStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BodyStream")
    }
}

/// An HTTP response.
#[derive(Debug, Default)]
pub struct Response {
    pub status: u16,
    /// The headers. The server adds length, connection and CORS.
    pub headers: Vec<(&'static str, HeaderValue)>,
    pub body: Vec<u8>,
    /// What follows `body`, if the response is streamed.
    pub rest: Option<Box<dyn BodyStream>>,
    /// The route's name in the server's counters; empty if unknown.
    pub route: &'static str,
    pub guard: TransferGuard,
}

/// Dropped when a body is transferred, or its connection is closed.
pub type TransferGuard = Option<Box<dyn std::any::Any>>;

/// A header's value: mostly a constant.
pub type HeaderValue = std::borrow::Cow<'static, str>;

impl Response {
    /// A response without headers and body.
    #[must_use]
    pub fn new(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    #[must_use]
    pub fn with_body(status: u16, content_type: &'static str, body: Vec<u8>) -> Self {
        Self {
            status,
            headers: vec![("Content-Type", HeaderValue::Borrowed(content_type))],
            body,
            ..Self::default()
        }
    }

    /// Adds a header. Line breaks in the value would end the header section, so they become spaces.
    pub fn push_header(&mut self, name: &'static str, value: impl Into<HeaderValue>) {
        let value = value.into();
        let breaks = |c: char| c.is_control() && c != '\t';
        let value = if value.contains(breaks) { value.replace(breaks, " ").into() } else { value };
        self.headers.push((name, value));
    }

    /// The first value of header `name`.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v.as_ref())
    }
}

#[cfg(test)]
mod tests;
