//! The URLs of other servers.
//!
//! Always holds: no part of a [`Url`] has a space or a control character, so it cannot break a
//! request's head. Its `Display` and `Debug` show neither the login nor the query, which may be
//! secrets.

use crate::wire::target::decode;
use std::fmt::{self, Write as _};
use std::str::FromStr;

/// An `http` or `https` URL.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    pub is_tls: bool,
    /// The user and the password before the host, as `user:password`.
    pub login: Option<String>,
    /// The host, and the port if one is given.
    authority: String,
    /// `HOST:PORT`.
    address: String,
    /// Empty, or begins with a slash.
    path: String,
    /// Empty, or begins with a question mark.
    query: String,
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
    #[error("spaces, % and characters beyond ASCII must be escaped, as in %20")]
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
        if !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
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
            Some((host, port)) => (host, port.parse().ok().filter(|port: &u16| *port > 0)),
            None => (authority, Some(if is_tls { 443 } else { 80 })),
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
        };
        if host.is_empty() || !is_host {
            return Err(UrlError::Host);
        }

        let address = format!("{host}:{}", port.ok_or(UrlError::Port)?);
        let authority = authority.into();
        let path = path.into();
        let query = query.into();
        Ok(Self { is_tls, login, authority, address, path, query })
    }
}

impl Url {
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

    /// The URL without its login.
    #[must_use]
    pub fn with_query(&self) -> String {
        format!("{self}{}", self.query)
    }

    /// The URL that a redirect from this one leads to.
    pub fn join(&self, location: &str) -> Result<Self, UrlError> {
        let scheme = if self.is_tls { "https" } else { "http" };
        let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let base = match location.as_bytes() {
            _ if location.split(['/', '?']).next().is_some_and(|first| first.ends_with(':')) => {
                String::new()
            }
            [b'/', b'/', ..] => format!("{scheme}:"),
            [b'/', ..] => format!("{scheme}://{}", self.authority),
            [b'?', ..] => self.to_string(),
            _ => format!("{scheme}://{}{directory}/", self.authority),
        };

        let url: Self = format!("{base}{location}").parse()?;
        Ok(Self { path: without_dot_segments(&url.path), ..url })
    }

    /// The request target of `below`, a path with an optional query that is appended to the URL's.
    /// An empty one stands for the URL itself.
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
        let scheme = if self.is_tls { "https" } else { "http" };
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
