//! Reads Prometheus' `http_config`: how a job or a discovery sends its requests.

mod oauth2;

pub use oauth2::{Assertion, OAuth2};

use super::flag_or_true;
use crate::sites::connection::{PROMETHEUS, RESERVED_HEADERS, is_token};
use crate::sites::fields::Fields;
use crate::{ConfigError, Connection};
use m3_http::client::Url;
use std::path::Path;

pub(crate) const KEYS: &[&str] = &[
    "authorization",
    "basic_auth",
    "bearer_token",
    "bearer_token_file",
    "enable_http2",
    "follow_redirects",
    "http_headers",
    "no_proxy",
    "oauth2",
    "proxy_connect_header",
    "proxy_from_environment",
    "proxy_url",
    "tls_config",
];

/// Headers that Go's client, and so Prometheus, does not send to another host after a redirect.
const SENSITIVE_HEADERS: [&str; 5] =
    ["cookie", "cookie2", "proxy-authenticate", "proxy-authorization", "www-authenticate"];

#[derive(Clone, Debug, PartialEq)]
pub struct HttpClient {
    pub connection: Connection,
    pub follows_redirects: bool,
    pub oauth2: Option<Box<OAuth2>>,
    http_proxy: Option<Url>,
    https_proxy: Option<Url>,
    /// The hosts that bypass the proxy, in addition to localhost. With `None`, even localhost goes
    /// through the proxy.
    no_proxy: Option<String>,
    has_proxy_from_environment: bool,
}

impl HttpClient {
    /// A client without a proxy and without OAuth 2.0.
    pub(super) const fn direct(connection: Connection) -> Self {
        Self {
            connection,
            follows_redirects: true,
            oauth2: None,
            http_proxy: None,
            https_proxy: None,
            no_proxy: None,
            has_proxy_from_environment: false,
        }
    }

    pub(super) fn set_proxy(&mut self, proxy: Url) {
        self.http_proxy = Some(proxy.clone());
        self.https_proxy = Some(proxy);
    }

    /// All files that the client reads, such as certificates and secrets.
    pub(crate) fn paths(&self) -> Vec<&Path> {
        let mut paths = self.connection.paths();
        if let Some(oauth2) = &self.oauth2 {
            paths.extend(oauth2.client.paths());
            paths.extend(oauth2.assertion.iter().filter_map(|assertion| assertion.key.path()));
        }
        paths
    }

    pub(crate) fn reads_environment(&self) -> bool {
        self.has_proxy_from_environment
            || self.oauth2.as_ref().is_some_and(|oauth2| oauth2.client.reads_environment())
    }

    #[must_use]
    pub fn proxy_of(&self, url: &Url) -> Option<&Url> {
        let proxy = if url.is_tls { &self.https_proxy } else { &self.http_proxy };
        let Some(exceptions) = &self.no_proxy else { return proxy.as_ref() };

        // In Go, unlike curl, `.example.org` and `*.example.org` match only subdomains, and not
        // `example.org` itself.
        let is_only_below = |entry: &str| {
            let domain = entry.trim_start_matches('*').strip_prefix('.');
            let domain = domain.and_then(|domain| domain.split(':').next());
            domain.is_some_and(|domain| domain.eq_ignore_ascii_case(url.host()))
        };
        let entries = exceptions.split(',').flat_map(str::split_whitespace);
        let entries = entries.filter(|entry| !is_only_below(entry));
        let exceptions = Vec::from_iter(entries).join(",");

        let env =
            |name: &str| Some(if name == "no_proxy" { exceptions.clone() } else { String::new() });
        m3_s3::proxy_variable(&url.origin().to_string(), &env).and(proxy.as_ref())
    }

    pub(crate) fn read(fields: &Fields<'_>, env: m3_s3::Env<'_>) -> Result<Self, ConfigError> {
        let logins = ["authorization", "basic_auth", "bearer_token", "bearer_token_file", "oauth2"];
        if let [first, second, ..] =
            Vec::from_iter(logins.iter().filter(|key| fields.get(key).is_some()))[..]
        {
            return Err(fields.error(second, format!("give either {first} or {second}")));
        }
        fields.flag("enable_http2")?;

        // `read_as` gets no URLs to check `tls_config` against. Relabeling may change the scheme,
        // so `tls_config` is valid even with `scheme: http`.
        let mut connection = Connection::read_as(&PROMETHEUS, fields, std::iter::empty())?;
        if let Some(headers) = fields.map("http_headers")? {
            read_headers(&headers, &mut connection)?;
        }
        if let Some(headers) = fields.map("proxy_connect_header")? {
            connection.connect_headers = read_connect_headers(&headers)?;
        }

        let proxy = fields.text("proxy_url")?.map(Url::of_proxy).transpose();
        let proxy = proxy.map_err(|why| fields.error("proxy_url", why.to_string()))?;
        let oauth2 = fields.section("oauth2", oauth2::KEYS)?;
        let mut client = Self {
            follows_redirects: flag_or_true(fields, "follow_redirects")?,
            oauth2: oauth2.map(|fields| OAuth2::read(&fields, env).map(Box::new)).transpose()?,
            no_proxy: fields.text("no_proxy")?.map(str::to_owned),
            ..Self::direct(connection)
        };
        if let Some(proxy) = proxy {
            client.set_proxy(proxy);
        }
        if client.no_proxy.is_some() && client.http_proxy.is_none() {
            return Err(fields.error("no_proxy", "it needs a proxy_url"));
        }
        if fields.flag("proxy_from_environment")? {
            client.read_proxy_variables(fields, env)?;
        }
        Ok(client)
    }

    pub(super) fn read_proxy_variables(
        &mut self,
        fields: &Fields<'_>,
        env: m3_s3::Env<'_>,
    ) -> Result<(), ConfigError> {
        if self.http_proxy.is_some() {
            return Err(fields.error("proxy_url", "give either this or proxy_from_environment"));
        }

        let filled = |name: &str| env(name).filter(|text| !text.is_empty());
        let variable = |name: &str| filled(name).or_else(|| filled(&name.to_lowercase()));
        for (name, proxy) in
            [("HTTP_PROXY", &mut self.http_proxy), ("HTTPS_PROXY", &mut self.https_proxy)]
        {
            let Some(address) = variable(name) else { continue };
            let scheme = if address.contains("://") { "" } else { "http://" };
            let url = Url::of_proxy(&format!("{scheme}{address}"));
            *proxy =
                Some(url.map_err(|why| {
                    fields.error("proxy_from_environment", format!("{name}: {why}"))
                })?);
        }
        self.no_proxy = Some(variable("NO_PROXY").unwrap_or_default());
        self.has_proxy_from_environment = true;
        Ok(())
    }
}

fn read_headers(headers: &Fields<'_>, connection: &mut Connection) -> Result<(), ConfigError> {
    for name in headers.entries().iter().map(|entry| &entry.key) {
        check_name(headers, name, &["accept-encoding", "authorization"])?;
        let Some(header) = headers.section(name, &["values", "secrets", "files"])? else {
            continue;
        };

        for value in [header.texts("values")?, header.texts("secrets")?].concat() {
            check_value(headers, name, &value)?;
            connection.headers.push((name.clone(), value));
        }
        if !SENSITIVE_HEADERS.iter().any(|sensitive| name.eq_ignore_ascii_case(sensitive)) {
            let values = header.texts("values")?.into_iter();
            connection.public_headers.extend(values.map(|value| (name.clone(), value)));
        }
        for file in header.list("files")? {
            connection.header_files.push((name.clone(), file.directory().join(file.describe())));
        }
    }
    Ok(())
}

fn read_connect_headers(headers: &Fields<'_>) -> Result<Vec<(String, String)>, ConfigError> {
    let mut all = Vec::new();
    for name in headers.entries().iter().map(|entry| &entry.key) {
        check_name(headers, name, &["host"])?;
        for value in headers.texts(name)? {
            check_value(headers, name, &value)?;
            all.push((name.clone(), value));
        }
    }
    Ok(all)
}

fn check_name(headers: &Fields<'_>, name: &str, reserved: &[&str]) -> Result<(), ConfigError> {
    let mut reserved = RESERVED_HEADERS.iter().chain(reserved);
    if !is_token(name) || reserved.any(|reserved| name.eq_ignore_ascii_case(reserved)) {
        return Err(headers.error(name, "the name is reserved, or not that of a header"));
    }
    Ok(())
}

fn check_value(headers: &Fields<'_>, name: &str, value: &str) -> Result<(), ConfigError> {
    if value.contains(|character: char| character.is_control() && character != '\t') {
        return Err(headers.error(name, "a value has a line break or a control character"));
    }
    Ok(())
}
