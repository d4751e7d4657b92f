//! Keeps web pages of other origins from changing anything (cross-site request forgery), and says
//! which of them may read.
//!
//! A browser sends requests for any page, also to a loopback address and with saved passwords. It
//! says where they are from in `Sec-Fetch-Site`, though only to HTTPS and loopback URLs, and in
//! `Origin`, though not for every GET. No page can set either header. Other clients send neither.

use super::admission::has_password;
use super::{Admission, Listener, local};
use crate::api::{ApiError, ErrorKind};
use crate::cors::Cors;
use crate::message::{Method, Request};
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex, RegexError};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The entry that allows every origin.
const ANY: &str = "*";

/// The value of `http.allowedOrigins`: origins, spelled as browsers send them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedOrigins(Vec<String>);

impl AllowedOrigins {
    /// Parses a comma-separated list; `None` if an entry is no origin.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let read = |entry: &str| if entry == ANY { Some(ANY.to_owned()) } else { normalize(entry) };
        entries.map(read).collect::<Option<_>>().map(Self)
    }

    fn contains(&self, origin: Option<&str>) -> bool {
        self.0.iter().any(|allowed| allowed == ANY || Some(allowed.as_str()) == origin)
    }
}

impl fmt::Display for AllowedOrigins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// An origin in lower case and without its scheme's default port; `None` if `text` is none.
fn normalize(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    let (scheme, host) = text.strip_suffix('/').unwrap_or(&text).split_once("://")?;
    let default_port = match scheme {
        "http" => ":80",
        "https" => ":443",
        _ => return None,
    };
    let host = host.trim_end_matches(default_port);
    let is_of_host = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    (!host.is_empty() && host.chars().all(is_of_host)).then(|| format!("{scheme}://{host}"))
}

/// The value of `http.corsOrigin`: the origins whose pages may read.
#[derive(Debug, Default)]
pub struct CorsOrigins(Option<Regex>);

impl CorsOrigins {
    /// The pattern for which responses name no origin, but `*`.
    pub const ANY: &str = ".*";

    pub fn parse(pattern: &str) -> Result<Self, RegexError> {
        let compile = || Regex::new(pattern, Anchor::Whole, Captures::Drop);
        (pattern != Self::ANY).then(compile).transpose().map(Self)
    }
}

/// The checks of one listener.
#[derive(Debug)]
pub struct OriginCheck {
    allowed: AllowedOrigins,
    readers: CorsOrigins,
    listen: SocketAddr,
}

impl OriginCheck {
    #[must_use]
    pub const fn new(allowed: AllowedOrigins, readers: CorsOrigins, listen: SocketAddr) -> Self {
        Self { allowed, readers, listen }
    }

    /// The pages that may read the response to `request`.
    #[must_use]
    pub fn cors(&self, request: &Request) -> Cors {
        let Some(pattern) = &self.readers.0 else { return Cors::AnyOrigin };
        let may_read = |origin: &&str| pattern.is_match(origin, &Budget::default()) == Ok(true);
        let origin = request.headers.get("origin").filter(may_read);
        origin.map_or(Cors::SameOrigin, |origin| Cors::Origin(origin.to_owned()))
    }

    /// Whether a request comes directly from this machine, and not for a page of another origin.
    /// Such a page could otherwise read what only administrators may, such as a debug dump.
    #[must_use]
    pub fn is_local(&self, request: &Request) -> bool {
        let is_trusted =
            |origin| !self.is_foreign(request, origin) || self.allowed.contains(origin);
        local::is_direct(request)
            && request.headers.get("origin").is_none_or(|origin| is_trusted(Some(origin)))
    }

    /// Checks a request after its authentication.
    ///
    /// # Errors
    /// It may change something, and a browser sends it for a page of another origin.
    pub fn check(&self, listener: Listener, request: &Request) -> Result<(), ApiError> {
        let origin = request.headers.get("origin");
        if !self.is_foreign(request, origin) || self.allowed.contains(origin) {
            return Ok(());
        }

        let wanted = Admission::wanted(listener, request);
        // A browser adds saved passwords by itself, but a page has to know a token.
        let has_token = request.user.is_some() && !has_password(request);
        if has_token || !wanted.is_some_and(|wanted| wanted.may_change(request.method)) {
            return Ok(());
        }

        let origin = origin.unwrap_or("unknown");
        let words = format!(
            "cross-origin request rejected: a web page of another origin ({origin}) may not change \
             anything on this node. If you trust it, add its origin to http.allowedOrigins"
        );
        Err(ApiError::new(ErrorKind::Forbidden, words))
    }

    /// Whether a browser sends the request for a page that is not known to be this node's.
    fn is_foreign(&self, request: &Request, origin: Option<&str>) -> bool {
        let header = |name| request.headers.get(name);
        match (header("sec-fetch-site"), origin) {
            (_, Some(origin)) if self.is_rebound(origin) => true,
            // With none, the user has typed the URL.
            (Some(site), _) => !["same-origin", "none"].contains(&site),
            (None, Some(origin)) => {
                // A proxy may replace Host. No page of another origin can send X-Forwarded-Host,
                // because the response to its preflight does not allow that header.
                let forwarded = header("x-forwarded-host").and_then(|all| all.split(',').next());
                !header("host").into_iter().chain(forwarded).any(|host| is_at(origin, host))
            }
            // A link or an image.
            (None, None) => {
                matches!(request.method, Method::Get | Method::Head)
                    && (header("referer").is_some()
                        || header("user-agent").is_some_and(|agent| agent.starts_with("Mozilla/")))
            }
        }
    }

    /// Whether a page has reached a loopback listener under a DNS name. Whoever owns a name can
    /// point it there after the page has loaded (DNS rebinding). A proxy has another port.
    fn is_rebound(&self, origin: &str) -> bool {
        let Some(host) = origin.strip_prefix("http://") else { return false };
        let (name, port) = host.rsplit_once(':').unwrap_or((host, "80"));
        let is_fixed = name.rsplit('.').next() == Some("localhost")
            || name.starts_with('[')
            || name.parse::<IpAddr>().is_ok();
        self.listen.ip().is_loopback() && port.parse() == Ok(self.listen.port()) && !is_fixed
    }
}

/// Whether `origin` has the host and port in the value of a `Host` header. The scheme is not known
/// behind a proxy.
fn is_at(origin: &str, host: &str) -> bool {
    let Some((scheme, _)) = origin.split_once("://") else { return false };
    let own = normalize(&format!("{scheme}://{}", host.trim()));
    own.is_some() && own == normalize(origin)
}
