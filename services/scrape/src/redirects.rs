//! Follows a request's redirects, and decides where its credentials may go.
//!
//! Always holds: once a redirect has led away from the first host and its subdomains, or from HTTPS
//! to HTTP, no later one is trusted.

use m3_http::client::{Url, UrlError};
use m3_http::wire::response::ResponseHead;
use std::net::IpAddr;

pub const REDIRECTS_MAX: usize = 10;

pub struct Redirects<'a> {
    first: &'a Url,
    last: Option<Url>,
    has_left_host: bool,
    has_left_tls: bool,
}

impl<'a> Redirects<'a> {
    #[must_use]
    pub const fn new(first: &'a Url) -> Self {
        Self { first, last: None, has_left_host: false, has_left_tls: false }
    }

    /// Where the next request goes.
    #[must_use]
    pub fn url(&self) -> &Url {
        self.last.as_ref().unwrap_or(self.first)
    }

    /// Whether the next request gets credentials and secret headers.
    #[must_use]
    pub const fn is_trusted(&self) -> bool {
        !self.has_left_host && !self.has_left_tls
    }

    pub(crate) const fn has_left_tls(&self) -> bool {
        self.has_left_tls
    }

    /// Whether `response` is a redirect. If so, its location is the next URL.
    pub fn follow(&mut self, response: &ResponseHead) -> Result<bool, UrlError> {
        let (301..=303 | 307 | 308, Some(location)) =
            (response.status, response.headers.get("location"))
        else {
            return Ok(false);
        };

        let next = self.url().join(location)?;
        self.has_left_host |= !is_within(next.host(), self.first.host());
        self.has_left_tls |= self.url().is_tls && !next.is_tls;
        self.last = Some(next);
        Ok(true)
    }
}

/// Whether `host` is `domain` or one of its subdomains.
fn is_within(host: &str, domain: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let domain = domain.to_ascii_lowercase();
    let is_name = |host: &str| host.parse::<IpAddr>().is_err();
    let is_subdomain = host.strip_suffix(&domain).is_some_and(|rest| rest.ends_with('.'));
    host == domain || is_subdomain && is_name(&host) && is_name(&domain)
}
