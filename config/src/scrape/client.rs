//! Reads Prometheus' `http_config`: how a job or a discovery sends its requests.

use super::{flag_or_true, pairs};
use crate::sites::connection::{OF_SCRAPES, RESERVED_HEADERS, is_token, read_secret};
use crate::sites::fields::Fields;
use crate::{ClientTls, ConfigError, Connection, Login, Secret};
use m3_http::client::Url;
use std::collections::BTreeMap;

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
    "proxy_from_environment",
    "proxy_url",
    "tls_config",
];
const OAUTH2_KEYS: &[&str] = &[
    "client_id",
    "client_secret",
    "client_secret_file",
    "endpoint_params",
    "grant_type",
    "no_proxy",
    "proxy_from_environment",
    "proxy_url",
    "scopes",
    "tls_config",
    "token_url",
];

#[derive(Clone, Debug, PartialEq)]
pub struct HttpClient {
    pub connection: Connection,
    pub follows_redirects: bool,
    pub oauth2: Option<Box<OAuth2>>,
    http_proxy: Option<Url>,
    https_proxy: Option<Url>,
    /// The hosts that are reached directly, besides this machine. With `None`, not even that is.
    no_proxy: Option<String>,
}

/// The grant of client credentials (RFC 6749, 4.4).
#[derive(Clone, Debug, PartialEq)]
pub struct OAuth2 {
    pub token_url: Url,
    pub form: BTreeMap<String, String>,
    /// It logs in with the client's id and secret.
    pub client: HttpClient,
}

impl HttpClient {
    #[must_use]
    pub fn proxy_of(&self, url: &Url) -> Option<&Url> {
        let proxy = if url.is_tls { &self.https_proxy } else { &self.http_proxy };
        let Some(exceptions) = &self.no_proxy else { return proxy.as_ref() };

        let env =
            |name: &str| Some(if name == "no_proxy" { exceptions.clone() } else { String::new() });
        m3_s3::proxy_variable(&url.to_string(), &env).and(proxy.as_ref())
    }

    pub(crate) fn read(fields: &Fields<'_>, env: m3_s3::Env<'_>) -> Result<Self, ConfigError> {
        let logins = ["authorization", "basic_auth", "bearer_token", "bearer_token_file", "oauth2"];
        if let [first, second, ..] =
            Vec::from_iter(logins.iter().filter(|key| fields.get(key).is_some()))[..]
        {
            return Err(fields.error(second, format!("give either {first} or {second}")));
        }
        fields.flag("enable_http2")?;

        // Relabeling may choose the scheme, so `tls_config` is no mistake beside `http`.
        let mut connection = Connection::read_as(&OF_SCRAPES, fields, std::iter::empty())?;
        if let Some(tls) = fields.map("tls_config")? {
            read_other_tls_keys(&tls, &mut connection.tls)?;
        }
        if let Some(headers) = fields.map("http_headers")? {
            read_headers(&headers, &mut connection)?;
        }

        let oauth2 = fields.section("oauth2", OAUTH2_KEYS)?;
        let mut client = Self {
            connection,
            follows_redirects: flag_or_true(fields, "follow_redirects")?,
            oauth2: oauth2.map(|fields| OAuth2::read(&fields, env).map(Box::new)).transpose()?,
            http_proxy: fields.url("proxy_url")?,
            https_proxy: fields.url("proxy_url")?,
            no_proxy: fields.text("no_proxy")?.map(str::to_owned),
        };
        if client.no_proxy.is_some() && client.http_proxy.is_none() {
            return Err(fields.error("no_proxy", "it needs a proxy_url"));
        }
        if fields.flag("proxy_from_environment")? {
            client.read_proxy_variables(fields, env)?;
        }
        Ok(client)
    }

    fn read_proxy_variables(
        &mut self,
        fields: &Fields<'_>,
        env: m3_s3::Env<'_>,
    ) -> Result<(), ConfigError> {
        if self.http_proxy.is_some() {
            return Err(fields.error("proxy_url", "give either this or proxy_from_environment"));
        }

        let variable = |name: &str| {
            env(name).or_else(|| env(&name.to_lowercase())).filter(|text| !text.is_empty())
        };
        for (name, proxy) in
            [("HTTP_PROXY", &mut self.http_proxy), ("HTTPS_PROXY", &mut self.https_proxy)]
        {
            let Some(address) = variable(name) else { continue };
            let scheme = if address.contains("://") { "" } else { "http://" };
            let url = format!("{scheme}{address}").parse::<Url>();
            *proxy =
                Some(url.map_err(|why| {
                    fields.error("proxy_from_environment", format!("{name}: {why}"))
                })?);
        }
        self.no_proxy = Some(variable("NO_PROXY").unwrap_or_default());
        Ok(())
    }
}

impl OAuth2 {
    fn read(fields: &Fields<'_>, env: m3_s3::Env<'_>) -> Result<Self, ConfigError> {
        const GRANT: &str = "client_credentials";
        fields.parsed("grant_type", GRANT, |word| (word == GRANT).then_some(()))?;
        let Some((id, token_url)) = fields.text("client_id")?.zip(fields.url("token_url")?) else {
            return Err(fields.error("", "it needs a client_id and a token_url"));
        };

        let mut form = pairs(fields, "endpoint_params")?;
        form.entry("grant_type".to_owned()).or_insert_with(|| GRANT.to_owned());
        let scopes = fields.texts("scopes")?;
        form.extend((!scopes.is_empty()).then(|| ("scope".to_owned(), scopes.join(" "))));

        let secret = read_secret(fields, "client_secret", "client_secret_file")?;
        let mut client = HttpClient::read(fields, env)?;
        client.connection.login = Some(Login::OAuth2Client {
            id: id.to_owned(),
            secret: secret.unwrap_or(Secret::Text(String::new())),
        });
        Ok(Self { token_url, form, client })
    }
}

fn read_other_tls_keys(fields: &Fields<'_>, tls: &mut ClientTls) -> Result<(), ConfigError> {
    let both = "since scrapes offer TLS 1.2 and 1.3";
    let is_old = |word: &str| ["TLS10", "TLS11", "TLS12"].contains(&word).then_some(());
    fields.parsed("min_version", &format!("at most TLS12, {both}"), is_old)?;
    fields
        .parsed("max_version", &format!("TLS13, {both}"), |word| (word == "TLS13").then_some(()))?;

    let text = |key: &str| match fields.text(key)? {
        Some(_) if fields.get(&format!("{key}_file")).is_some() => {
            Err(fields.error(key, format!("give either {key} or {key}_file")))
        }
        text => Ok(text.map(str::to_owned)),
    };
    if text("cert")?.is_some() != text("key")?.is_some() {
        return Err(fields.error("", "a client certificate needs both cert and key"));
    }
    tls.ca = text("ca")?;
    tls.inline_identity = text("cert")?.zip(text("key")?);
    Ok(())
}

fn read_headers(headers: &Fields<'_>, connection: &mut Connection) -> Result<(), ConfigError> {
    for name in headers.entries().iter().map(|entry| &entry.key) {
        let mut reserved =
            RESERVED_HEADERS.iter().chain(&["accept", "accept-encoding", "authorization"]);
        if !is_token(name) || reserved.any(|reserved| name.eq_ignore_ascii_case(reserved)) {
            return Err(headers.error(name, "the name is reserved, or not that of a header"));
        }

        let Some(header) = headers.section(name, &["values", "secrets", "files"])? else {
            continue;
        };
        for value in [header.texts("values")?, header.texts("secrets")?].concat() {
            if value.contains(char::is_control) {
                return Err(header.error("", "a value has a line break or a control character"));
            }
            connection.headers.push((name.clone(), value));
        }
        for file in header.list("files")? {
            connection.header_files.push((name.clone(), file.directory().join(file.describe())));
        }
    }
    Ok(())
}
