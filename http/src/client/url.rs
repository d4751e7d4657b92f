//! The URLs of other servers.
//!
//! Always holds: no part of a [`Url`] has a space or a control character, so it cannot break a
//! request's head. Its `Display` and `Debug` show neither the login nor the query, which may be
//! secrets.

use crate::wire::target::decode;
use std::fmt::{self, Write as _};
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// An `http` or `https` URL, or that of a SOCKS5 proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    pub is_tls: bool,
    /// The user and the password before the host, as `user:password`.
    pub login: Option<String>,
    /// The host, and the port if one is given.
    authority: String,
    /// `HOST:PORT`. Unlike the authority, it has the zone of an IPv6 address.
    address: String,
    /// Empty, or begins with a slash.
    path: String,
    /// Empty, or begins with a question mark.
    query: String,
    transport: Transport,
}

#[derive(Clone, PartialEq, Eq)]
enum Transport {
    Tcp,
    Socks,
    /// Connections go to this socket, whatever the host is.
    Unix(PathBuf),
}

/// Why a text is not a URL. It does not quote the text, which may have a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("it must begin with http:// or https://")]
    Scheme,
    #[error("it needs a host name or an IP address, as in http://eu.example.org:7201")]
    Host,
    #[error("its port must be a number from 1 to 65535")]
    Port,
    #[error("control characters, a final space, and % in a login must be escaped, as in %20")]
    Escape,
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (is_tls, rest) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            _ => return Err(UrlError::Scheme),
        };
        if rest.contains(char::is_control) || rest.ends_with(' ') {
            return Err(UrlError::Escape);
        }

        let rest = rest.split_once('#').map_or(rest, |(before, _)| before);
        let (rest, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let (rest, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, authority) = match rest.rsplit_once('@') {
            Some((login, authority)) => {
                let login = decode(login.as_bytes(), false).map_err(|_| UrlError::Escape)?;
                (Some(if login.contains(':') { login } else { login + ":" }), authority)
            }
            None => (None, rest),
        };

        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, Some(port).filter(|port| !port.is_empty())),
            None => (authority, None),
        };
        let (host, zoned_host) = ascii_hosts(host).ok_or(UrlError::Host)?;
        let number = match port {
            Some(port) => port.parse().ok().filter(|port: &u16| *port > 0).ok_or(UrlError::Port)?,
            None if is_tls => 443,
            None => 80,
        };

        Ok(Self {
            is_tls,
            login,
            authority: port.map_or_else(|| host.clone(), |port| format!("{host}:{port}")),
            address: format!("{zoned_host}:{number}"),
            path: escape_unprintable(path),
            query: escape_unprintable(query),
            transport: Transport::Tcp,
        })
    }
}

/// Validates `host`, and returns it in two ASCII forms: for the `Host` header, and for connecting.
/// They differ only in that the second keeps the zone of an IPv6 address.
fn ascii_hosts(host: &str) -> Option<(String, String)> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    let Some(literal) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) else {
        let name =
            if host.is_ascii() { host.to_owned() } else { idna::domain_to_ascii(host).ok()? };
        return is_name(&name).then(|| (name.clone(), name));
    };

    // RFC 6874 escapes the percent sign before a zone, but people rarely do.
    let Some((address, zone)) = literal.split_once('%') else {
        return literal.parse::<Ipv6Addr>().ok().map(|_| (host.to_owned(), host.to_owned()));
    };
    let zone = zone.strip_prefix("25").filter(|zone| !zone.is_empty()).unwrap_or(zone);
    let is_valid = address.parse::<Ipv6Addr>().is_ok() && is_name(zone);
    is_valid.then(|| (format!("[{address}]"), format!("[{address}%{zone}]")))
}

/// Percent-encodes spaces and characters beyond ASCII, as browsers and Go do.
fn escape_unprintable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '!'..='~' => escaped.push(character),
            _ => escaped.push_str(&escape(character.encode_utf8(&mut [0; 4]))),
        }
    }
    escaped
}

impl Url {
    /// Parses the URL of a proxy, whose scheme may also be `socks5` or `socks5h`.
    pub fn of_proxy(text: &str) -> Result<Self, UrlError> {
        const SOCKS_PORT: u16 = 1080;
        let Some(("socks5" | "socks5h", rest)) = text.split_once("://") else {
            return text.parse();
        };

        let mut url: Self = format!("http://{rest}").parse()?;
        if url.authority != url.address {
            url.address = format!("{}:{SOCKS_PORT}", url.host());
        }
        Ok(Self { transport: Transport::Socks, ..url })
    }

    /// The same URL on the server that listens on a Unix domain socket.
    #[must_use]
    pub fn through_socket(self, path: PathBuf) -> Self {
        Self { transport: Transport::Unix(path), ..self }
    }

    #[must_use]
    pub fn socket(&self) -> Option<&Path> {
        match &self.transport {
            Transport::Unix(path) => Some(path),
            Transport::Tcp | Transport::Socks => None,
        }
    }

    pub(super) fn is_socks(&self) -> bool {
        self.transport == Transport::Socks
    }

    /// The URL without its path and query.
    #[must_use]
    pub fn origin(&self) -> Self {
        Self { path: String::new(), query: String::new(), ..self.clone() }
    }

    /// Whether its [`Self::origin`] is that of `other`.
    #[must_use]
    pub fn has_origin_of(&self, other: &Self) -> bool {
        self.is_tls == other.is_tls
            && self.authority == other.authority
            && self.address == other.address
            && self.login == other.login
            && self.transport == other.transport
    }

    /// The path and the query, as in a request.
    #[must_use]
    pub fn path_and_query(&self) -> String {
        self.target("")
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        let port = self.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        port.expect("an address ends with a port")
    }

    /// The value of the header `Host`.
    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    /// `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The name or the IP address, without the port.
    #[must_use]
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(host, _)| host)
    }

    /// The URL with its query, which `Display` omits, but still without its login.
    #[must_use]
    pub fn with_query(&self) -> String {
        format!("{self}{}", self.query)
    }

    /// The URL that a redirect from this one leads to.
    pub fn join(&self, location: &str) -> Result<Self, UrlError> {
        let scheme = if self.is_tls { "https" } else { "http" };
        let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let has_scheme =
            location.split(['/', '?']).next().is_some_and(|first| first.ends_with(':'));
        let base = match location.as_bytes() {
            _ if has_scheme => String::new(),
            [b'/', b'/', ..] => format!("{scheme}:"),
            [b'/', ..] => format!("{scheme}://{}", self.authority),
            [b'?', ..] => self.to_string(),
            _ => format!("{scheme}://{}{directory}/", self.authority),
        };

        let url: Self = format!("{base}{location}").parse()?;
        let path = without_dot_segments(&url.path);
        if has_scheme || location.starts_with("//") {
            return Ok(Self { path, transport: self.transport.clone(), ..url });
        }
        Ok(Self { path, query: url.query, ..self.clone() })
    }

    /// The request target for `below`, a path with an optional query, appended to this URL's path.
    /// If `below` is empty, it is the target of this URL itself.
    pub(super) fn target(&self, below: &str) -> String {
        let Self { path, query, .. } = self;
        if below.is_empty() {
            return format!("{}{query}", if path.is_empty() { "/" } else { path });
        }

        let separator = match (query.is_empty(), below.contains('?')) {
            (true, _) => "",
            (false, true) => "&",
            (false, false) => "?",
        };
        let own = query.trim_start_matches('?');
        format!("{}{below}{separator}{own}", path.trim_end_matches('/'))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.transport {
            Transport::Socks => "socks5",
            _ if self.is_tls => "https",
            _ => "http",
        };
        write!(f, "{scheme}://{}{}", self.authority, self.path)
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Percent-encodes a part of a path, or the value of a parameter.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            write!(escaped, "%{byte:02X}").expect("writing to a String succeeds");
        }
    }
    escaped
}

/// Decodes a name or a value of a form. `None` if it is malformed.
#[must_use]
pub fn unescape(text: &str) -> Option<String> {
    decode(text.as_bytes(), true).ok()
}

/// Resolves `.` and `..` in a path that is empty or absolute (RFC 3986, section 5.2.4).
fn without_dot_segments(path: &str) -> String {
    let mut resolved = String::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => resolved.truncate(resolved.rfind('/').unwrap_or(0)),
            _ => resolved.extend(["/", segment]),
        }
    }

    if path.ends_with("/.") || path.ends_with("/..") {
        resolved.push('/');
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_and_shows_no_secret() {
        let url: Url = "HTTPS://me:p%40ss@[::1]/m3/?token=x#top".parse().unwrap();
        assert_eq!((url.address(), url.login.as_deref()), ("[::1]:443", Some("me:p@ss")));
        assert_eq!(format!("{url} {url:?}"), "https://[::1]/m3/ https://[::1]/m3/");
        assert_eq!(url.target(""), "/m3/?token=x");
        assert_eq!(url.target("/api?a=b"), "/m3/api?a=b&token=x");
        let url: Url = "http://eu:7201".parse().unwrap();
        assert_eq!([url.target(""), url.target("/api")], ["/", "/api"]);
    }

    #[test]
    fn a_redirect_resolves_dot_segments() {
        let url: Url = "http://eu/a/b".parse().unwrap();
        for (location, target) in
            [("../m", "/m"), ("./m?a=/..", "/a/m?a=/.."), (".", "/a/"), ("/../../m/", "/m/")]
        {
            assert_eq!(url.join(location).unwrap().target(""), target, "{location}");
        }
    }

    #[test]
    fn a_url_may_have_the_forms_that_go_accepts() {
        for (text, address, authority, target) in [
            ("http://eu:/m", "eu:80", "eu", "/m"),
            ("http://[fe80::1%eth0]:1", "[fe80::1%eth0]:1", "[fe80::1]:1", "/"),
            ("https://[fe80::1%25eth0]", "[fe80::1%eth0]:443", "[fe80::1]", "/"),
            ("http://eu/a b/é?c=d e", "eu:80", "eu", "/a%20b/%C3%A9?c=d%20e"),
            ("http://bücher.test:1", "xn--bcher-kva.test:1", "xn--bcher-kva.test:1", "/"),
        ] {
            let url: Url = text.parse().unwrap();
            assert_eq!((url.address(), url.authority()), (address, authority));
            assert_eq!(url.path_and_query(), target);
        }

        assert_eq!(Url::of_proxy("socks5h://u:p@gate").unwrap().address(), "gate:1080");
        assert_eq!(Url::of_proxy("socks5://gate:80").unwrap().to_string(), "socks5://gate:80");
    }

    #[test]
    fn only_a_relative_redirect_keeps_the_login() {
        let url: Url = "http://me:secret@eu/a".parse().unwrap();
        assert_eq!(url.join("/b").unwrap().login, url.login);
        assert_eq!(url.join("//eu/b").unwrap().login, None);
    }

    #[test]
    fn an_invalid_url_is_rejected() {
        for (text, error) in [
            ("eu:7201", UrlError::Scheme),
            ("http://:1", UrlError::Host),
            ("http://::1", UrlError::Host),
            ("http://eu:0", UrlError::Port),
            ("http://eu/a\r\nb", UrlError::Escape),
        ] {
            assert_eq!(text.parse::<Url>(), Err(error), "{text}");
        }
    }
}
